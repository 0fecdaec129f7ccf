//! The objects whose replica numbers the agent writes: Deployments, HorizontalPodAutoscalers and KEDA ScaledObjects.

use crate::capacity::Scheduling;
use crate::object::{Entry, Kind, Labels, Projection, saturate};
use crate::resources::{PodSpec, Requirements, Resources};
use kube::ResourceExt;
use kube::core::DynamicObject;
use serde::de::DeserializeOwned;
use serde_json::Value;
use std::fmt;

pub(crate) const FIELD_MANAGER: &str = "tidegate";
pub(crate) const TERM: &str = "tidegate/term";
pub(crate) const GENERATION: &str = "tidegate/generation";
/// Marks a pause as the agent's, so that it never removes an operator's.
pub(crate) const PAUSED_BY_AGENT: &str = "tidegate/paused";
pub(crate) const PAUSED_REPLICAS: &str = "autoscaling.keda.sh/paused-replicas";
const PAUSED: &str = "autoscaling.keda.sh/paused";
const LAST_APPLIED: &str = "kubectl.kubernetes.io/last-applied-configuration";
/// KEDA's default for `maxReplicaCount`.
const KEDA_MAX_DEFAULT: u32 = 100;

#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord)]
pub enum ScalableKind {
    /// `apps/v1`.
    #[default]
    Deployment,
    /// `autoscaling/v2`.
    HorizontalPodAutoscaler,
    /// `keda.sh/v1alpha1`.
    ScaledObject,
}

impl ScalableKind {
    pub(crate) const fn resource(self) -> Kind {
        match self {
            Self::Deployment => Kind::new("apps", "v1", "deployments"),
            Self::HorizontalPodAutoscaler => Kind::new("autoscaling", "v2", "horizontalpodautoscalers"),
            Self::ScaledObject => Kind::new("keda.sh", "v1alpha1", "scaledobjects"),
        }
    }

    /// The field of `spec` that the agent writes.
    #[must_use]
    pub fn field(self) -> &'static str {
        match self {
            Self::Deployment => "replicas",
            Self::HorizontalPodAutoscaler => "minReplicas",
            Self::ScaledObject => "minReplicaCount",
        }
    }
}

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

/// A Deployment or autoscaler whose replica count the agent can write.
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
    /// The field's owners, other than the agent.
    pub managers: Vec<Manager>,
    /// The manifest last given to a client-side apply sets the field.
    pub in_last_applied: bool,
}

impl fmt::Display for Scalable {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:?} {}/{}", self.kind, self.namespace, self.name)
    }
}

impl Scalable {
    pub(crate) fn of(kind: ScalableKind, object: &DynamicObject) -> Self {
        let annotation = |name: &str| object.annotations().get(name).map(String::as_str);
        let number = |name: &str| annotation(name).and_then(|text| text.parse().ok()).unwrap_or(0);
        let spec = |field: &str| object.data["spec"][field].as_u64().map(saturate);
        let (default, max) = match kind {
            ScalableKind::Deployment => (1, None),
            ScalableKind::HorizontalPodAutoscaler => (1, spec("maxReplicas")),
            ScalableKind::ScaledObject => (0, spec("maxReplicaCount").or(Some(KEDA_MAX_DEFAULT))),
        };
        let pause = match (annotation(PAUSED_REPLICAS), annotation(PAUSED_BY_AGENT), annotation(PAUSED)) {
            (Some("0"), Some(_), _) => Pause::Agent,
            (Some(_), _, _) | (_, _, Some("true")) => Pause::Other,
            _ => Pause::None,
        };
        let field = format!("f:{}", kind.field());
        let managers = object.managed_fields().iter().filter_map(|entry| {
            entry.fields_v1.as_ref()?.0["f:spec"].get(&field)?;
            let name = entry.manager.clone().filter(|name| name != FIELD_MANAGER)?;
            Some(Manager { name, applies: entry.operation.as_deref() == Some("Apply") })
        });
        let last_applied = annotation(LAST_APPLIED).and_then(|text| serde_json::from_str::<Value>(text).ok());
        Self {
            kind,
            namespace: object.namespace().unwrap_or_default(),
            name: object.name_any(),
            uid: object.uid().unwrap_or_default(),
            version: object.resource_version().and_then(|text| text.parse().ok()).unwrap_or(0),
            spec_generation: object.metadata.generation,
            value: spec(kind.field()).unwrap_or(default),
            max,
            fence: Fence { term: number(TERM), generation: number(GENERATION) },
            pause,
            managers: managers.collect(),
            in_last_applied: last_applied.is_some_and(|manifest| manifest["spec"][kind.field()].is_number()),
        }
    }
}

fn entry<T>(object: &DynamicObject, group: &str, value: T) -> Entry<T> {
    let resource_version = object.resource_version().unwrap_or_default();
    Entry { key: object.name_any(), group: group.to_owned(), resource_version, value }
}

/// The Deployment that an autoscaler targets; empty if it targets another kind.
fn target(object: &DynamicObject) -> &str {
    let target = &object.data["spec"]["scaleTargetRef"];
    let is_deployment = target["kind"].as_str().is_none_or(|kind| kind == "Deployment" || kind.is_empty());
    target["name"].as_str().filter(|_| is_deployment).unwrap_or_default()
}

#[derive(Debug, PartialEq)]
pub(crate) struct Hpa(pub(crate) Scalable);

impl Projection for Hpa {
    type Raw = DynamicObject;
    const KIND: Kind = ScalableKind::HorizontalPodAutoscaler.resource();

    fn project(raw: DynamicObject) -> Entry<Self> {
        entry(&raw, target(&raw), Self(Scalable::of(ScalableKind::HorizontalPodAutoscaler, &raw)))
    }
}

#[derive(Debug, PartialEq)]
pub(crate) struct ScaledObject(pub(crate) Scalable);

impl Projection for ScaledObject {
    type Raw = DynamicObject;
    const KIND: Kind = ScalableKind::ScaledObject.resource();

    fn project(raw: DynamicObject) -> Entry<Self> {
        entry(&raw, target(&raw), Self(Scalable::of(ScalableKind::ScaledObject, &raw)))
    }
}

/// A Deployment's pod template.
#[derive(Debug, PartialEq)]
pub(crate) struct Template {
    pub(crate) labels: Labels,
    pub(crate) scheduling: Scheduling,
    pub(crate) limits: Resources,
    pub(crate) priority_class: String,
    pub(crate) has_volume_claims: bool,
    pub(crate) has_pre_stop: bool,
}

fn parse<T: DeserializeOwned + Default>(value: &Value) -> T {
    T::deserialize(value).unwrap_or_default()
}

fn items(list: &Value) -> impl Iterator<Item = &Value> {
    list.as_array().into_iter().flatten()
}

impl Template {
    pub(crate) fn of(template: &Value) -> Self {
        let spec = &template["spec"];
        let size: PodSpec = parse(spec);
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
            has_pre_stop: items(&spec["containers"]).any(|container| container["lifecycle"]["preStop"].is_object()),
        }
    }
}

#[derive(Debug, PartialEq)]
pub(crate) struct Deployment {
    pub(crate) scalable: Scalable,
    pub(crate) template: Template,
    /// The message of the condition `ReplicaFailure`: the only sign that pods are refused.
    pub(crate) replica_failure: Option<String>,
}

impl Projection for Deployment {
    type Raw = DynamicObject;
    const KIND: Kind = ScalableKind::Deployment.resource();

    fn project(raw: DynamicObject) -> Entry<Self> {
        let failure = items(&raw.data["status"]["conditions"])
            .find(|c| c["type"] == "ReplicaFailure" && c["status"] == "True" && c["reason"] == "FailedCreate");
        let deployment = Self {
            scalable: Scalable::of(ScalableKind::Deployment, &raw),
            template: Template::of(&raw.data["spec"]["template"]),
            replica_failure: failure.map(|condition| parse(&condition["message"])),
        };
        entry(&raw, &raw.name_any(), deployment)
    }
}
