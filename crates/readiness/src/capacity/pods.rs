//! Judges whether new pods of a workload would start in a cluster.
//!
//! Only a ready pod of the current template proves that. A dry run of a pod's creation can disprove it, but pulls no
//! image and mounts no Secret.
//!
//! The item has one of three states:
//!
//! - Verified: a pod of the current template is ready, and the Service lists it.
//! - Failed: pods have been unable to start, or to find a node, for 20 s; or a dry run of a pod is refused.
//! - Unverified: the cluster runs no pod of the workload, or a rollout has none of the new template ready yet.
//!
//! The agent cannot read Secrets. The dry run of a pod comes from the agent's account. A rule that depends on who
//! creates a pod may treat it differently.

use super::evidence::{CapacityEvidence, PoolEvidence, Prerequisites};
use super::receivers::Receiver;
use super::report::{failed, no_checks, unverified, worst};
use crate::loss::Loss;
use tidegate_api::readiness::ItemState;
use tidegate_domain::{Fleet, Millis, Mono, Placement, PoolIx, ProblemKind};

/// Kubernetes' default `progressDeadlineSeconds`.
const ROLLOUT_TIME: Millis = Millis(600_000);
/// A single pod that is replaced is ready again within this time.
const RESTART_TIME: Millis = Millis(20_000);

/// `None` if no pod has to start, and none is known to be unable to.
pub(super) fn judge(fleet: &Fleet, receiver: &Receiver, report: &PoolEvidence, now: Mono) -> Option<ItemState> {
    let unschedulable = if fleet.cluster_of(receiver.pool).node_autoscaling {
        // Pods wait like this while their node starts.
        report.doubt(ProblemKind::Unschedulable)
    } else {
        report.failure(ProblemKind::Unschedulable, now)
    };
    let problem = worst([report.failure(ProblemKind::NotStarting, now), unschedulable]);
    if fleet.placement_of(receiver.pool).is_fixed() && report.observation.ready == 0 {
        let unready = "it has no ready pod there, and Tidegate does not scale it";
        let fix = "start it in that cluster, because the application needs it";
        return Some(if now.since(report.ready_at) < RESTART_TIME {
            unverified(unready)
        } else {
            failed(unready, fix)
        });
    }
    if receiver.scales_to.is_none() {
        return if receiver.falls_short { problem } else { None };
    }
    let Some(prerequisites) = &report.prerequisites else { return problem.or_else(|| Some(no_checks())) };
    let creation = prerequisites.pod_creation.as_ref();
    let finding = worst([
        problem,
        creation.and_then(|rehearsal| rehearsal.staleness(now).or_else(|| rehearsal.outcome.finding())),
        // New pods may be put on the same forbidden nodes, where they get no traffic.
        report.doubt(ProblemKind::Forbidden),
        missing_standby(fleet.placement_of(receiver.pool), report, prerequisites),
    ]);
    if finding.is_some() {
        return finding;
    }
    let mut evidence = "a pod of the current template is ready".to_owned();
    let mut oldest = report.observed;
    if let Some(rehearsal) = creation {
        evidence.push_str(", and a dry run shows that another would be admitted");
        oldest = oldest.min(rehearsal.at);
    }
    evidence.push_str("; a Secret or image that was deleted since that pod started would not show");
    Some(ItemState::Verified { evidence, age_ms: now.since(oldest).max(prerequisites.pod_age).0 })
}

/// A container that has another version than in a lost cluster, so that the failover would change the release.
pub(super) fn different_image(
    loss: &Loss,
    pool: PoolIx,
    report: &PoolEvidence,
    evidence: &CapacityEvidence,
    now: Mono,
) -> Option<ItemState> {
    let fleet = loss.fleet;
    let own = &report.prerequisites.as_ref()?.images;
    for other in fleet.pools_of(fleet.kubernetes.pools[pool.at()].placement) {
        let cluster = fleet.cluster_of(other);
        let Some(lost) = evidence.pools.get(&fleet.pool_key(other)) else { continue };
        let is_rolling_out = now.since(report.images_since.max(lost.images_since)) < ROLLOUT_TIME;
        if !loss.includes(cluster.region) || is_rolling_out {
            continue;
        }
        for (container, image) in lost.prerequisites.iter().flat_map(|lost| &lost.images) {
            if let Some(here) = own.get(container)
                && !is_same_version(here, image)
            {
                let problem = format!("{container} has the image {here} here, but {image} in {}", cluster.name);
                return Some(unverified(format!("{problem}; deploy the same release to both")));
            }
        }
    }
    None
}

/// Compares the digests if both have one, and otherwise the tags. Each cloud may have its own registry.
fn is_same_version(one: &str, other: &str) -> bool {
    fn tag(image: &str) -> Option<&str> {
        let name = image.split('@').next()?.rsplit('/').next()?;
        Some(name.split_once(':').map_or("latest", |(_, tag)| tag))
    }
    match (one.split_once('@'), other.split_once('@')) {
        (Some((_, digest)), Some((_, other_digest))) => digest == other_digest,
        _ => tag(one) == tag(other),
    }
}

/// A Deployment that the pool's label selector matches only in another permitted cluster. An agent sees only its own
/// cluster, so its report shows no problem. This is no failure, because a new Deployment always reaches one cluster first.
pub(super) fn missing_member(
    fleet: &Fleet,
    pool: PoolIx,
    report: &PoolEvidence,
    evidence: &CapacityEvidence,
) -> Option<ItemState> {
    let index = fleet.kubernetes.pools[pool.at()].placement;
    let namespace = &fleet.placement_of(pool).deployment.namespace;
    for other in fleet.pools_of(index) {
        let cluster = fleet.cluster_of(other);
        let Some(elsewhere) = evidence.pools.get(&fleet.pool_key(other)) else { continue };
        let mut members = elsewhere.observation.members.iter();
        if let Some(member) = members.find(|member| !report.observation.members.contains(member))
            && fleet.permits_application(index, cluster.region)
        {
            let problem =
                format!("Deployment {namespace}/{member} matches its labels in {}, but not here", cluster.name);
            return Some(unverified(format!("{problem}; deploy it here with the same labels")));
        }
    }
    None
}

fn missing_standby(placement: &Placement, report: &PoolEvidence, prerequisites: &Prerequisites) -> Option<ItemState> {
    let observation = &report.observation;
    let unproved = "nothing proves that its image, Secrets and ConfigMaps are there";
    let reason = if prerequisites.ready_current > 0 && observation.ready > 0 {
        return None;
    } else if prerequisites.ready_current > 0 {
        "its pods are ready, but its Service lists none; check the Service's selector".to_owned()
    } else if placement.volumes.is_some() {
        format!("a workload with volumes runs no standby pod, so {unproved}")
    } else if observation.replicas == 0 {
        format!("it runs no pod there, so {unproved}; set the Placement's `minReplicas` to 1")
    } else {
        "no pod of the current template is known to be ready; see `kubectl rollout status`".to_owned()
    };
    Some(unverified(reason))
}
