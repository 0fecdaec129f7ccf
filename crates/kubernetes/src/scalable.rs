//! The objects whose replica numbers the agent writes: Deployments, StatefulSets, workloads of declared kinds,
//! HorizontalPodAutoscalers and KEDA ScaledObjects.

use crate::capacity::Scheduling;
use crate::kinds::{DEPLOYMENTS, HPAS, SCALED_OBJECTS, STATEFUL_SETS, ScalableKind, at};
use crate::mounts::Mounts;
use crate::object::{Entry, Kind, Labels, Projection, items, parse, saturate};
use crate::resources::{PodSpec, Requirements, Resources};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::ManagedFieldsEntry;
use kube::ResourceExt;
use kube::core::DynamicObject;
use serde_json::Value;
use std::collections::BTreeMap;
use std::fmt;
use std::sync::Arc;

pub(crate) const FIELD_MANAGER: &str = "tidegate";
pub(crate) const TERM: &str = "tidegate/term";
pub(crate) const GENERATION: &str = "tidegate/generation";
/// The owner's count, from before the agent changed it.
pub(crate) const ORIGINAL: &str = "tidegate/original";
/// The count that the agent last wrote, or [`RELEASED`].
pub(crate) const WRITTEN: &str = "tidegate/written";
pub(crate) const RELEASED: &str = "released";
/// Marks a pause as the agent's, so that it never removes an operator's. It holds the [`PAUSED_REPLICAS`] that the agent
/// replaced, or `true` if there was none.
pub(crate) const PAUSED_BY_AGENT: &str = "tidegate/paused";
pub(crate) const PAUSED_REPLICAS: &str = "autoscaling.keda.sh/paused-replicas";
/// Set to `true` on a workload by its owner, to keep the agent from changing its count.
pub(crate) const PAUSE_SCALING: &str = "tidegate/pause-scaling";
const PAUSED: &str = "autoscaling.keda.sh/paused";
const PAUSED_SCALE_OUT: &str = "autoscaling.keda.sh/paused-scale-out";
const LAST_APPLIED: &str = "kubectl.kubernetes.io/last-applied-configuration";
/// KEDA's default for `maxReplicaCount`.
const KEDA_MAX_DEFAULT: u32 = 100;

/// A plan's fencing token. A later plan compares greater.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct Fence {
    /// The leader's term.
    pub term: u64,
    /// The plan's generation.
    pub generation: u64,
}

/// Another field manager that owns the replica count.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Manager {
    /// Its name in `managedFields`.
    pub name: String,
    /// It uses server-side apply, so its next sync restores its own value.
    pub applies: bool,
    /// It sets the count directly, as `kubectl scale` and `kubectl edit` do, and not from a manifest.
    pub by_hand: bool,
}

impl Manager {
    fn of(entry: &ManagedFieldsEntry) -> Self {
        let name = entry.manager.clone().unwrap_or_default();
        let applies = entry.operation.as_deref() == Some("Apply");
        let edits = matches!(name.as_str(), "kubectl-edit" | "kubectl-patch" | "k9s");
        // Autoscalers use the scale subresource too.
        let is_autoscaler = name == "kube-controller-manager" || name.starts_with("keda");
        let by_hand = edits || (entry.subresource.as_deref() == Some("scale") && !is_autoscaler);
        Self { name, applies, by_hand }
    }

    /// Whether its ownership shows that a manifest has the present count. That of a GitOps tool does not, because the
    /// tool may have copied the count from the live object.
    fn states_the_count(&self) -> bool {
        self.applies && matches!(self.name.as_str(), "helm" | "kubectl")
    }
}

/// The agent's last write to an object, according to the object's annotations.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub enum LastWrite {
    /// There was none, or it came from an agent of 0.2.0 or earlier.
    #[default]
    Unrecorded,
    /// It left the object with this count.
    Count(u32),
    /// It gave the count back to the object's owner.
    Released,
}

/// The pause annotations of a ScaledObject.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub enum Pause {
    #[default]
    None,
    /// Paused at 0 replicas by the agent.
    Agent,
    /// Paused by someone else.
    Other,
}

/// A workload or autoscaler whose replica count the agent can write.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Scalable {
    pub kind: ScalableKind,
    pub namespace: String,
    pub name: String,
    /// Distinguishes a re-created object from its predecessor.
    pub uid: String,
    /// `resourceVersion`, which grows with every change of the object.
    pub version: u64,
    /// `metadata.generation`.
    pub spec_generation: Option<i64>,
    /// The value of [`ScalableKind::field`].
    pub value: u32,
    /// An autoscaler's maximum.
    pub max: Option<u32>,
    /// The annotations of the agent's last write.
    pub fence: Fence,
    /// Always [`Pause::None`] except for a ScaledObject.
    pub pause: Pause,
    /// The count at which someone else has paused it, even if the agent's pause has replaced that.
    pub owners_pause: Option<String>,
    /// The annotation `tidegate/pause-scaling` has any value but `false`, so that `True` or `yes` is not ignored.
    pub is_scaling_paused: bool,
    /// The field's owners, other than the agent.
    pub managers: Vec<Manager>,
    /// The agent's field manager owns the field.
    pub held: bool,
    /// The manifest last given to a client-side apply sets the field.
    pub in_last_applied: bool,
    /// The annotation `tidegate/original`.
    pub recorded_original: Option<u32>,
    /// The annotation `tidegate/written`.
    pub last_write: LastWrite,
    /// The object that controls this one, as `KIND NAME`.
    pub controller: Option<String>,
    /// A ScaledObject's condition `Ready`. `None` until KEDA has set it.
    pub is_ready: Option<bool>,
    /// The reason of that condition.
    pub ready_reason: String,
    /// A setting of a ScaledObject with which KEDA may keep the workload below its minimum.
    pub defeats_minimum: Option<&'static str>,
}

impl fmt::Display for Scalable {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} {}/{}", self.kind, self.namespace, self.name)
    }
}

impl Scalable {
    pub(crate) fn of(kind: &ScalableKind, object: &DynamicObject) -> Self {
        let annotation = |name: &str| object.annotations().get(name).map(String::as_str);
        let number = |name: &str| annotation(name).and_then(|text| text.parse().ok()).unwrap_or(0);
        let spec = |field: &str| object.data["spec"][field].as_u64().map(saturate);
        let (default, max) = match kind {
            ScalableKind::Deployment | ScalableKind::StatefulSet | ScalableKind::Declared(_) => (1, None),
            ScalableKind::HorizontalPodAutoscaler => (1, spec("maxReplicas")),
            ScalableKind::ScaledObject => (0, spec("maxReplicaCount").or(Some(KEDA_MAX_DEFAULT))),
        };
        let pause = match (annotation(PAUSED_REPLICAS), annotation(PAUSED_BY_AGENT), annotation(PAUSED)) {
            (Some("0"), Some(_), _) => Pause::Agent,
            (Some(_), _, _) | (_, _, Some("true")) => Pause::Other,
            _ => Pause::None,
        };
        let owners_pause = match pause {
            Pause::Agent => annotation(PAUSED_BY_AGENT).filter(|replaced| *replaced != "true"),
            Pause::None | Pause::Other => annotation(PAUSED_REPLICAS),
        };
        let pointer: String = kind.field().split('.').flat_map(|key| ["/f:", key]).collect();
        let owns_field = |entry: &&ManagedFieldsEntry| {
            entry.fields_v1.as_ref().is_some_and(|fields| fields.0.pointer(&pointer).is_some())
        };
        let mut managers: Vec<Manager> = object.managed_fields().iter().filter(owns_field).map(Manager::of).collect();
        let held = managers.iter().any(|manager| manager.name == FIELD_MANAGER);
        managers.retain(|manager| manager.name != FIELD_MANAGER);
        let last_write = match annotation(WRITTEN) {
            Some(RELEASED) => LastWrite::Released,
            Some(text) => text.parse().map_or(LastWrite::Unrecorded, LastWrite::Count),
            None => LastWrite::Unrecorded,
        };
        let controller = object.owner_references().iter().find(|owner| owner.controller == Some(true));
        let last_applied = annotation(LAST_APPLIED).and_then(|text| serde_json::from_str::<Value>(text).ok());
        let defeats_minimum = if annotation(PAUSED_SCALE_OUT) == Some("true") {
            Some(PAUSED_SCALE_OUT)
        } else {
            spec("idleReplicaCount").map(|_| "idleReplicaCount")
        };
        let ready = items(&object.data["status"]["conditions"]).find(|condition| condition["type"] == "Ready");
        Self {
            kind: kind.clone(),
            namespace: object.namespace().unwrap_or_default(),
            name: object.name_any(),
            uid: object.uid().unwrap_or_default(),
            version: object.resource_version().and_then(|text| text.parse().ok()).unwrap_or(0),
            spec_generation: object.metadata.generation,
            value: at(&object.data, kind.field()).as_u64().map_or(default, saturate),
            max,
            fence: Fence { term: number(TERM), generation: number(GENERATION) },
            pause,
            owners_pause: owners_pause.map(str::to_owned),
            is_scaling_paused: annotation(PAUSE_SCALING).is_some_and(|value| !value.eq_ignore_ascii_case("false")),
            managers,
            held,
            in_last_applied: last_applied.is_some_and(|manifest| at(&manifest, kind.field()).is_number()),
            recorded_original: annotation(ORIGINAL).and_then(|text| text.parse().ok()),
            last_write,
            controller: controller.map(|owner| format!("{} {}", owner.kind, owner.name)),
            defeats_minimum,
            is_ready: ready.map(|condition| condition["status"] == "True"),
            ready_reason: ready.map(|condition| parse(&condition["reason"])).unwrap_or_default(),
        }
    }

    /// Whether the present count is one that the agent wrote.
    #[must_use]
    pub fn has_agents_value(&self) -> bool {
        self.held || self.last_write == LastWrite::Count(self.value)
    }

    /// Whether the agent has written the count, and has not released it since.
    #[must_use]
    pub fn is_claimed(&self) -> bool {
        self.held || matches!(self.last_write, LastWrite::Count(_))
    }

    /// Whether someone set the present count directly, and not from a manifest.
    #[must_use]
    pub fn is_set_by_hand(&self) -> bool {
        // The scale subresource omits a count of 0, so scaling to 0 leaves the field without any manager.
        let is_scaled_to_zero = self.kind.is_workload() && self.value == 0 && self.managers.is_empty() && !self.held;
        is_scaled_to_zero || self.managers.iter().any(|manager| manager.by_hand)
    }

    /// The owner's count. `None` if an earlier agent replaced it without a record: the present count may then be that
    /// of an outage, and must not be taken for the owner's.
    #[must_use]
    pub fn original(&self) -> Option<u32> {
        if !self.kind.is_workload() {
            // Any minimum that someone else sets replaces the recorded one.
            let is_owners = !self.has_agents_value() || self.managers.iter().any(Manager::states_the_count);
            return if is_owners { Some(self.value) } else { self.recorded_original };
        }
        let is_owners = match self.last_write {
            _ if self.held => false,
            LastWrite::Unrecorded => self.fence.term == 0,
            LastWrite::Count(_) => false,
            LastWrite::Released => true,
        };
        if is_owners { Some(self.value) } else { self.recorded_original }
    }
}

pub(crate) fn entry<T>(object: &DynamicObject, group: &str, value: T) -> Entry<T> {
    let resource_version = object.resource_version().unwrap_or_default();
    Entry { key: object.name_any(), group: group.to_owned(), resource_version, value }
}

/// The object that the reference in `spec.FIELD` names, as `KIND/NAME`.
pub(crate) fn target(object: &DynamicObject, field: &str) -> String {
    let target = &object.data["spec"][field];
    let kind = target["kind"].as_str().filter(|kind| !kind.is_empty()).unwrap_or("Deployment");
    format!("{kind}/{}", target["name"].as_str().unwrap_or_default())
}

#[derive(Debug, PartialEq)]
pub(crate) struct Hpa(pub(crate) Scalable);

impl Projection for Hpa {
    type Raw = DynamicObject;
    const KIND: Kind = HPAS;

    fn project(raw: DynamicObject) -> Entry<Self> {
        entry(&raw, &target(&raw, "scaleTargetRef"), Self(Scalable::of(&ScalableKind::HorizontalPodAutoscaler, &raw)))
    }
}

#[derive(Debug, PartialEq)]
pub(crate) struct ScaledObject(pub(crate) Scalable);

impl Projection for ScaledObject {
    type Raw = DynamicObject;
    const KIND: Kind = SCALED_OBJECTS;

    fn project(raw: DynamicObject) -> Entry<Self> {
        entry(&raw, &target(&raw, "scaleTargetRef"), Self(Scalable::of(&ScalableKind::ScaledObject, &raw)))
    }
}

/// A workload's pod template.
#[derive(Debug, PartialEq)]
pub(crate) struct Template {
    pub(crate) labels: Labels,
    pub(crate) scheduling: Scheduling,
    pub(crate) limits: Resources,
    pub(crate) priority_class: String,
    pub(crate) has_volume_claims: bool,
    pub(crate) has_pre_stop: bool,
    /// By container.
    pub(crate) images: BTreeMap<String, String>,
}

impl Template {
    pub(crate) fn of(template: &Value) -> Self {
        let spec = &template["spec"];
        let size: PodSpec = parse(spec);
        let containers = items(&spec["initContainers"]).chain(items(&spec["containers"]));
        let affinity = &spec["affinity"]["nodeAffinity"]["requiredDuringSchedulingIgnoredDuringExecution"];
        Self {
            labels: parse(&template["metadata"]["labels"]),
            scheduling: Scheduling {
                requests: size.total(Requirements::requests),
                node_selector: parse(&spec["nodeSelector"]),
                tolerations: parse(&spec["tolerations"]),
                affinity: parse(&affinity["nodeSelectorTerms"]),
            },
            limits: size.total(Requirements::limits),
            priority_class: parse(&spec["priorityClassName"]),
            has_volume_claims: items(&spec["volumes"])
                .any(|volume| volume["persistentVolumeClaim"].is_object() || volume["ephemeral"].is_object()),
            images: containers.map(|container| (parse(&container["name"]), parse(&container["image"]))).collect(),
            has_pre_stop: items(&spec["containers"]).any(|container| container["lifecycle"]["preStop"].is_object()),
        }
    }
}

/// A Deployment, a StatefulSet or an object of a declared kind.
#[derive(Debug, PartialEq)]
pub(crate) struct Workload {
    pub(crate) scalable: Scalable,
    /// The object's own labels.
    pub(crate) labels: Labels,
    /// Only for a declared kind. The pods of the others are known by their owners.
    pub(crate) pod_selector: Option<String>,
    /// An object of a declared kind may have none, as a Rollout with `workloadRef` does. `template` is then empty.
    pub(crate) has_template: bool,
    pub(crate) template: Template,
    pub(crate) mounts: Mounts,
    /// The message of a Deployment's condition `ReplicaFailure`: the only sign that pods are refused.
    pub(crate) replica_failure: Option<String>,
    /// At least this many ready pods have the current template.
    pub(crate) ready_current: u32,
}

/// The status does not say which pods are ready, so all those of earlier templates are assumed to be.
fn ready_current(kind: &ScalableKind, workload: &DynamicObject) -> u32 {
    let status = &workload.data["status"];
    // A Rollout has its observed generation as text, and other declared kinds may have none.
    let observed = &status["observedGeneration"];
    let observed = observed.as_i64().or_else(|| observed.as_str()?.parse().ok());
    let is_tracked = observed.is_some() || kind.declared().is_none();
    // Until the controller has seen the latest spec, "updated" may refer to an earlier template.
    if is_tracked && observed < workload.metadata.generation {
        return 0;
    }
    let count = |path: &str| at(&workload.data, path).as_u64().map_or(0, saturate);
    // Only a kind that has its ready pods where a Deployment does is assumed to count its updated pods too.
    let counts_updates = kind.ready_path() == ScalableKind::Deployment.ready_path();
    let outdated =
        if counts_updates { count("status.replicas").saturating_sub(count("status.updatedReplicas")) } else { 0 };
    count(kind.ready_path()).saturating_sub(outdated)
}

impl Workload {
    pub(crate) fn project<T>(kind: &ScalableKind, raw: &DynamicObject, wrap: fn(Self) -> T) -> Entry<T> {
        let failure = items(&raw.data["status"]["conditions"])
            .find(|c| c["type"] == "ReplicaFailure" && c["status"] == "True" && c["reason"] == "FailedCreate");
        let pod_fields = kind.pod_fields(&raw.data);
        let template = &pod_fields["template"];
        let workload = Self {
            scalable: Scalable::of(kind, raw),
            labels: raw.labels().clone(),
            pod_selector: kind.declared().and_then(|declared| declared.pod_selector(&raw.data)),
            has_template: items(&template["spec"]["containers"]).next().is_some(),
            template: Template::of(template),
            mounts: Mounts::of(&raw.name_any(), &pod_fields),
            replica_failure: failure.map(|condition| parse(&condition["message"])),
            ready_current: ready_current(kind, raw),
        };
        entry(raw, &raw.name_any(), wrap(workload))
    }
}

#[derive(Debug, PartialEq)]
pub(crate) struct Deployment(pub(crate) Arc<Workload>);

impl Projection for Deployment {
    type Raw = DynamicObject;
    const KIND: Kind = DEPLOYMENTS;

    fn project(raw: DynamicObject) -> Entry<Self> {
        Workload::project(&ScalableKind::Deployment, &raw, |workload| Self(Arc::new(workload)))
    }
}

#[derive(Debug, PartialEq)]
pub(crate) struct StatefulSet(pub(crate) Arc<Workload>);

impl Projection for StatefulSet {
    type Raw = DynamicObject;
    const KIND: Kind = STATEFUL_SETS;

    fn project(raw: DynamicObject) -> Entry<Self> {
        Workload::project(&ScalableKind::StatefulSet, &raw, |workload| Self(Arc::new(workload)))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::object::project;
    use serde_json::json;

    #[test]
    fn fields_of_a_declared_kind_are_read_at_their_paths() {
        let owned = json!({"f:spec": {"f:pool": {"f:size": {}}}});
        let volumes = json!([{"name": "data", "persistentVolumeClaim": {"claimName": "data"}}]);
        let pool = json!({"size": 4, "selector": {"app": "web"}, "pod": {"spec": {"volumes": volumes}}});
        let metadata = json!({
            "name": "web",
            "namespace": "shop",
            "generation": 3,
            "annotations": {PAUSE_SCALING: "true"},
            "managedFields": [{"manager": FIELD_MANAGER, "fieldsV1": owned}],
        });
        let status = json!({"observedGeneration": "3", "replicas": 4, "up": 2});
        let object = json!({"metadata": metadata, "spec": {"replicas": 9, "pool": pool}, "status": status});
        let raw: DynamicObject = serde_json::from_value(object).unwrap();
        let workload = Workload::project(&crate::kinds::example_kind(), &raw, |workload| workload).value;
        assert_eq!(workload.scalable.to_string(), "Server shop/web");
        assert_eq!(workload.scalable.value, 4);
        assert!(workload.scalable.held && workload.scalable.is_scaling_paused);
        assert_eq!(workload.pod_selector.as_deref(), Some("app=web"));
        assert!(workload.mounts.contains("data"));
        assert_eq!(workload.ready_current, 2);
    }

    #[test]
    fn ready_pods_of_an_earlier_template_are_not_current() {
        let ready_current = |generation: i64, updated: u32, ready: u32| {
            let status =
                json!({"observedGeneration": 2, "replicas": 4, "updatedReplicas": updated, "readyReplicas": ready});
            let deployment = json!({"metadata": {"name": "api", "generation": generation}, "status": status});
            project::<Deployment>(deployment).value.0.ready_current
        };
        assert_eq!(ready_current(2, 4, 3), 3);
        assert_eq!(ready_current(2, 1, 3), 0);
        assert_eq!(ready_current(2, 2, 3), 1);
        assert_eq!(ready_current(3, 4, 4), 0);
    }
}
