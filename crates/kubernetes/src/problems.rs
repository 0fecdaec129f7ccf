//! The text of every problem that the agent reports.
//!
//! Each message names the object and the fix. None holds a changing count, a time or a pod name, because servers write every
//! change of a message to the journal.

use crate::kinds::ScalableKind;
use crate::object::ApiKind;
use crate::pods::StartFailure;
use crate::scalable::{PAUSE_SCALING, PAUSED_REPLICAS, Scalable, TERM};
use tidegate_proto::v1::WorkloadProblem;
use tidegate_proto::v1::workload_problem::Kind;

pub(crate) const MESSAGE_BYTES_MAX: usize = 400;
const RBAC: &str = "deploy/kubernetes";

pub(crate) fn shorten(mut message: String) -> String {
    message.truncate(message.floor_char_boundary(MESSAGE_BYTES_MAX));
    message
}

fn problem(kind: Kind, message: String) -> WorkloadProblem {
    WorkloadProblem { kind: kind.into(), message: shorten(message) }
}

/// Puts the most serious first, which is the order of the kinds, and drops duplicates.
pub fn sort(problems: &mut Vec<WorkloadProblem>) {
    problems.sort_by(|a, b| (a.kind, &a.message).cmp(&(b.kind, &b.message)));
    problems.dedup();
}

pub(crate) fn missing(kind: &str, namespace: &str, name: &str) -> WorkloadProblem {
    let fix = "deploy it to this cluster, or correct its name in Tidegate's configuration";
    problem(Kind::Missing, format!("{kind} {namespace}/{name} does not exist: {fix}"))
}

pub(crate) fn missing_resource(resource: ApiKind<'_>) -> WorkloadProblem {
    let fix = "install its CustomResourceDefinition and controller, or correct the WorkloadKind";
    problem(
        Kind::Missing,
        format!("the cluster does not serve {} in version {}: {fix}", resource.qualified(), resource.version),
    )
}

pub(crate) fn missing_selector(workload: &Scalable, path: &str) -> WorkloadProblem {
    let cause = format!("{workload} has no label selector at `{path}`, so its pods are unknown");
    problem(Kind::Missing, format!("{cause}: correct `selectorPath` of its WorkloadKind"))
}

pub(crate) fn not_selected(workload: &Scalable, service: &str) -> WorkloadProblem {
    let cause =
        format!("Service {service} does not select the pods of {workload}, so scaling it would add no capacity");
    problem(Kind::Missing, format!("{cause}: name the Deployment that serves in the Placement's `target`"))
}

pub(crate) fn missing_template(workload: &Scalable) -> WorkloadProblem {
    let cause = format!("{workload} has no pod template at `{}`", workload.kind.template_path());
    let effect = "so its volumes, quotas, budgets and headroom are not checked";
    problem(
        Kind::Warning,
        format!("{cause}, {effect}: put the template there, or correct `templatePath` of its WorkloadKind"),
    )
}

pub(crate) fn no_members(namespace: &str, selector: &str) -> WorkloadProblem {
    let fix = "deploy the followers to this cluster, or correct their `labels`";
    problem(Kind::Missing, format!("no further Deployment in namespace {namespace} matches `{selector}`: {fix}"))
}

/// Several label selectors match the Deployment `name`.
#[must_use]
pub fn overlapping_selectors(namespace: &str, name: &str, selectors: &[&str]) -> WorkloadProblem {
    let cause = format!("Deployment {namespace}/{name} matches several label selectors, so it is not scaled down");
    let fix = "name it as a follower in each Placement, or change its labels";
    problem(Kind::Conflict, format!("{cause}: {fix}. Selectors: {}", selectors.join(" ")))
}

/// Someone has given the Deployment `name` more replicas than the other members of its label selector have.
#[must_use]
pub fn member_keeps_count(namespace: &str, name: &str) -> WorkloadProblem {
    let cause = format!("Deployment {namespace}/{name} keeps a count that Tidegate did not set, above its selector's");
    problem(Kind::Warning, format!("{cause}: scale it to the planned count, or name it as a follower of its own"))
}

pub(crate) fn follower_has_volumes(workload: &Scalable) -> WorkloadProblem {
    let cause = format!("{workload} mounts a volume claim, and a follower's data does not move, so it is not scaled");
    problem(Kind::WriteRefused, format!("{cause}: remove the volume, or take it out of the Placement's `followers`"))
}

/// The workload's owner has paused its scaling.
#[must_use]
pub fn scaling_paused(workload: &Scalable) -> WorkloadProblem {
    let cause = format!("{workload} has the annotation {PAUSE_SCALING}, so it is not scaled, even in an outage");
    problem(Kind::WriteRefused, format!("{cause}: remove the annotation to resume"))
}

pub(crate) fn missing_port(namespace: &str, service: &str, port: &str) -> WorkloadProblem {
    let cause =
        if port.is_empty() { "does not have exactly one TCP port" } else { &format!("has no TCP port `{port}`") };
    let fix = "set `port` in Tidegate's configuration to the name or number of one of its ports";
    problem(Kind::Missing, format!("Service {namespace}/{service} {cause}: {fix}"))
}

pub(crate) fn missing_address(namespace: &str, service: &str) -> WorkloadProblem {
    let fix = "give it `type: LoadBalancer` or `externalIPs`, or set the Cluster's `gateway` or `reach: pods`";
    problem(Kind::Missing, format!("Service {namespace}/{service} has no external address: {fix}"))
}

pub(crate) fn unresolved(namespace: &str, service: &str, hostname: &str) -> WorkloadProblem {
    let fix = "check the load balancer and the agent's DNS";
    problem(Kind::Missing, format!("hostname {hostname} of Service {namespace}/{service} does not resolve: {fix}"))
}

pub(crate) fn missing_autoscaler(kind: &ScalableKind, deployment: &Scalable) -> WorkloadProblem {
    let fix = "create one, or change the Placement's `scaledBy`";
    problem(Kind::Missing, format!("no {kind} targets {deployment}: {fix}"))
}

pub(crate) fn missing_keda(deployment: &Scalable) -> WorkloadProblem {
    let fix = "install KEDA, or change the Placement's `scaledBy`";
    problem(Kind::Missing, format!("{deployment} has no ScaledObject, and the cluster has no such resource: {fix}"))
}

pub(crate) fn denied(verb: &str, resource: ApiKind<'_>, namespace: &str) -> WorkloadProblem {
    let is_built_in = ["", "apps", "autoscaling", "discovery.k8s.io", "keda.sh", "policy"].contains(&resource.group);
    let resource = resource.qualified();
    let fix = if is_built_in {
        format!("create the namespace's Role and RoleBinding from {RBAC}")
    } else {
        "list the kind under the agent chart's `workloadKinds`, and the namespace under `namespaces`".to_owned()
    };
    problem(Kind::Permission, format!("the agent may not {verb} {resource} in namespace {namespace}: {fix}"))
}

pub(crate) fn headroom_unknown(verb: &str, resource: ApiKind<'_>) -> WorkloadProblem {
    let resource = resource.qualified();
    let fix = format!("apply the ClusterRole of {RBAC}/rbac.yaml");
    problem(Kind::Warning, format!("the agent may not {verb} {resource} cluster-wide, so headroom is unknown: {fix}"))
}

pub(crate) fn outdated(resource: ApiKind<'_>, namespace: &str) -> WorkloadProblem {
    let resource = resource.qualified();
    let fix = "see the agent's log and the API server's load";
    let cause = format!("the API keeps failing to list {resource} for namespace {namespace}");
    problem(Kind::Missing, format!("{cause}, so this report may be outdated: {fix}"))
}

/// `condition` is the message of `ReplicaFailure`, which names a pod and current use; only the quota's name is taken.
pub(crate) fn pods_refused(deployment: &Scalable, condition: &str) -> WorkloadProblem {
    let Scalable { namespace, name, .. } = deployment;
    let kind = deployment.kind.to_string().to_ascii_lowercase();
    let quota = |marker| condition.split_once(marker).and_then(|(_, rest)| rest.split([',', ':']).next());
    let cause = match (quota("exceeded quota: "), quota("failed quota: ")) {
        (Some(quota), _) => format!("ResourceQuota {namespace}/{quota} is exhausted; raise it"),
        (_, Some(quota)) => format!("ResourceQuota {namespace}/{quota} requires requests or limits; set them"),
        _ => format!("admission refuses them; fix the cause in `kubectl -n {namespace} get {kind} {name} -o yaml`"),
    };
    problem(Kind::Quota, format!("{deployment} cannot create pods (ReplicaFailure): {cause}"))
}

pub(crate) fn unschedulable(deployment: &Scalable) -> WorkloadProblem {
    let fix = "add nodes, or relax the pods' requests, node selector, affinity or tolerations";
    problem(Kind::Unschedulable, format!("pods of {deployment} fit on no node: {fix}"))
}

pub(crate) fn not_starting(deployment: &Scalable, failure: &StartFailure) -> WorkloadProblem {
    let (container, cause) = match failure {
        StartFailure::Image(name) => (name, "cannot pull its image: check the image name and the pull secrets"),
        StartFailure::Config(name) => (name, "cannot be created: check that its ConfigMaps and Secrets exist here"),
        StartFailure::Crash(name) => (name, "keeps crashing: see `kubectl logs --previous`"),
    };
    problem(Kind::NotStarting, format!("container `{container}` of {deployment} {cause}"))
}

pub(crate) fn no_pre_stop(deployment: &Scalable) -> WorkloadProblem {
    let fix = "add `lifecycle.preStop.sleep` of a few seconds";
    problem(Kind::Warning, format!("{deployment} has no preStop hook, so a stopping pod may drop requests: {fix}"))
}

pub(crate) fn deletes_claims(stateful_set: &Scalable) -> WorkloadProblem {
    let cause = format!("scaling {stateful_set} down would delete its claims, so the agent does not scale it");
    problem(Kind::WriteRefused, format!("{cause}: set `persistentVolumeClaimRetentionPolicy.whenScaled` to Retain"))
}

/// RBAC denies the agent's patch.
#[must_use]
pub fn write_denied(object: &Scalable) -> WorkloadProblem {
    denied("patch", object.kind.resource(), &object.namespace)
}

/// The API refused the agent's patch with `reason`.
#[must_use]
pub fn write_refused(object: &Scalable, reason: &str) -> WorkloadProblem {
    problem(Kind::WriteRefused, format!("the API refuses to scale {object}; correct the rule that it names: {reason}"))
}

/// The object was last written for a newer plan than the agent's.
#[must_use]
pub fn stale_term(object: &Scalable) -> WorkloadProblem {
    let fix = format!(
        "check that the agent reaches the current leader. If the servers' state was reset, remove the annotation {TERM}"
    );
    problem(Kind::WriteRefused, format!("{object} was last scaled under a newer term or generation: {fix}"))
}

/// The only connected leader is older than one that the agent has obeyed.
#[must_use]
pub fn stale_leader() -> WorkloadProblem {
    let cause = "the connected leader has an older term or generation than the agent has obeyed";
    let fix = "check that --server lists every server. If the servers' state was reset, restart the agent";
    problem(Kind::WriteRefused, format!("{cause}: {fix}"))
}

/// `managers` keep undoing the agent's writes.
#[must_use]
pub fn conflict(object: &Scalable, managers: &[String]) -> WorkloadProblem {
    let other =
        if managers.is_empty() { "another client" } else { &format!("field manager `{}`", managers.join("`, `")) };
    let fix = format!("remove `{}` from its manifest, or set `scaledBy: nobody`", object.kind.field());
    let effect = "so the agent has stopped, except in an outage";
    problem(Kind::Conflict, format!("{other} keeps undoing writes to {object}, {effect}: {fix}"))
}

/// Someone has lowered the count by hand, below what the plan needs.
#[must_use]
pub fn lowered_by_hand(object: &Scalable) -> WorkloadProblem {
    let effect = "The agent raises it again only if an outage needs the pods";
    let fix = "scale it back, or set `scaledBy: nobody`";
    problem(Kind::Conflict, format!("{object} was scaled by hand below its planned count: {fix}. {effect}"))
}

/// `controller` decides the object's count, so the agent leaves it alone.
#[must_use]
pub fn controlled(object: &Scalable, controller: &str) -> WorkloadProblem {
    let fix = "declare that controller's kind as a WorkloadKind and name it instead, or set `scaledBy: nobody`";
    problem(
        Kind::WriteRefused,
        format!("{object} is controlled by {controller}, so the agent does not scale it: {fix}"),
    )
}

/// The object is at the floor of `original`, which it had before the agent scaled it.
#[must_use]
pub fn keeps_original(object: &Scalable, original: u32) -> WorkloadProblem {
    let field = object.kind.field();
    let fix = "to allow fewer, set the Placement's `minReplicas`, or `keepOriginal: false`";
    problem(Kind::Warning, format!("{object} is not scaled below its original `{field}` of {original}: {fix}"))
}

/// The agent has taken the object below `original`, as it does in a forbidden cluster. That floor starts no pods.
#[must_use]
pub fn below_original(object: &Scalable, original: u32) -> WorkloadProblem {
    let fix = "scale it up yourself, or set the Placement's `minReplicas`, or `keepOriginal: false`";
    problem(Kind::Warning, format!("{object} has fewer replicas than its original {original}: {fix}"))
}

/// The object's original count should be its floor, but the agent's write has not recorded one.
#[must_use]
pub fn original_unrecorded(object: &Scalable) -> WorkloadProblem {
    let cause = format!("{object} was scaled without a record of its original count, so that is no lasting floor");
    problem(Kind::Warning, format!("{cause}: set the Placement's `minReplicas`, or `keepOriginal: false`"))
}

/// The agent has stopped scaling the object, which still has a count that the agent wrote.
#[must_use]
pub fn left_behind(object: &Scalable, original: Option<u32>) -> WorkloadProblem {
    let field = object.kind.field();
    let before = match original {
        Some(original) => format!("it was {original} before"),
        None => "the original was not recorded".to_owned(),
    };
    let fix = "set it to the count that you want";
    problem(Kind::Warning, format!("`{field}` of {object} is still as Tidegate set it, and {before}: {fix}"))
}

/// The agent could not give the object's count back to its owner.
#[must_use]
pub fn not_released(object: &Scalable) -> WorkloadProblem {
    let field = object.kind.field();
    let cause = format!("the agent could not give up `{field}` of {object}, so a server-side apply may conflict");
    problem(Kind::Warning, format!("{cause}: apply this release's Role and admission policy from {RBAC}"))
}

/// An autoscaler targets a Deployment that Tidegate is configured to scale itself.
#[must_use]
pub fn competing_autoscaler(autoscaler: &Scalable, deployment: &Scalable) -> WorkloadProblem {
    let fix = "set `scaledBy: hpa` (`keda` if KEDA created it), or delete the autoscaler";
    problem(Kind::Conflict, format!("{autoscaler} also scales {deployment}, so the agent does not write: {fix}"))
}

/// A warning if the object's manifest sets the number, so that the next sync would undo a write.
#[must_use]
pub fn set_by_manifest(object: &Scalable) -> Option<WorkloadProblem> {
    // `docs/how-to/gitops.md` has the owner apply the count once under this name. No sync follows.
    let owner = match object.managers.iter().find(|manager| manager.applies && manager.name != "handover") {
        Some(manager) => format!("field manager `{}`", manager.name),
        None if object.in_last_applied => "the last client-side apply".to_owned(),
        None => return None,
    };
    let field = object.kind.field();
    let fix = "remove the field from the manifest, or have the sync ignore it";
    Some(problem(Kind::Warning, format!("{owner} sets `{field}` of {object}, so a sync will undo scaling: {fix}")))
}

/// Zero replicas are wanted, but an autoscaler's floor cannot express that.
#[must_use]
pub fn floor_cannot_empty(autoscaler: &Scalable) -> WorkloadProblem {
    let fix = "use `scaledBy: tidegate` or `keda` to empty an idle cluster";
    problem(Kind::Warning, format!("{autoscaler} keeps at least one pod although none is wanted: {fix}"))
}

/// More replicas are wanted than the autoscaler allows.
#[must_use]
pub fn above_maximum(autoscaler: &Scalable) -> WorkloadProblem {
    problem(Kind::Warning, format!("{autoscaler} allows fewer replicas than are wanted: raise its maximum"))
}

/// Someone else has paused the ScaledObject.
#[must_use]
pub fn paused(autoscaler: &Scalable) -> WorkloadProblem {
    let fix = format!("remove the annotations {PAUSED_REPLICAS} and autoscaling.keda.sh/paused");
    problem(Kind::Warning, format!("{autoscaler} is paused, so its floor has no effect: {fix}"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn quota_message_does_not_change_with_the_pod_or_the_use() {
        let deployment = Scalable { namespace: "shop".into(), name: "api".into(), ..Scalable::default() };
        let message = |pod: &str, used: u32| {
            let condition = format!("pods \"{pod}\" is forbidden: exceeded quota: small, used: pods={used}");
            pods_refused(&deployment, &condition).message
        };
        assert_eq!(message("api-1", 1), message("api-2", 2));
        assert!(message("api-1", 1).contains("ResourceQuota shop/small"));
    }

    #[test]
    fn handover_of_a_count_is_no_manifest() {
        let warning = |name: &str| {
            let manager = crate::scalable::Manager { name: name.to_owned(), applies: true, by_hand: false };
            set_by_manifest(&Scalable { managers: vec![manager], ..Scalable::default() })
        };
        assert!(warning("helm").is_some());
        assert_eq!(warning("handover"), None);
    }

    #[test]
    fn long_message_is_cut_at_a_character_boundary() {
        for padding in ["", "x"] {
            let message = write_refused(&Scalable::default(), &(padding.to_owned() + &"é".repeat(400))).message;
            assert!((399..=400).contains(&message.len()));
        }
    }
}
