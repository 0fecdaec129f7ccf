//! What cluster agents have observed and rehearsed.

use std::collections::BTreeMap;
use tidegate_domain::{Millis, Mono, PoolKey, PoolObservation};

/// The reports of all cluster agents.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct CapacityEvidence {
    /// A pool that its agent has not reported is absent.
    pub pools: BTreeMap<PoolKey, PoolEvidence>,
}

/// The last report about one workload in one cluster.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct PoolEvidence {
    /// When the cluster's API last answered the agent.
    pub observed: Mono,
    /// The counts, limits and problems that the planner sees too.
    pub observation: PoolObservation,
    /// When the pool last gained a kind of problem, other than a warning.
    pub problems_since: Mono,
    /// When this server first saw the present images.
    pub images_since: Mono,
    /// When it last had a ready pod, or when this server first saw it.
    pub ready_at: Mono,
    /// `None` until the agent has reported them.
    pub prerequisites: Option<Prerequisites>,
}

/// The checks that an agent makes only for readiness.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Prerequisites {
    /// At least this many ready pods have the workload's current template.
    pub ready_current: u32,
    /// The image of each container in the template, by `WORKLOAD/CONTAINER`.
    pub images: BTreeMap<String, String>,
    /// The age of the newest ready pod.
    pub pod_age: Millis,
    /// The limits of the ResourceQuotas that apply to the pods.
    pub quotas: Vec<QuotaCharge>,
    /// The state of the KEDA ScaledObject. `None` for other scalers, where the agent sets the replicas itself.
    pub autoscaler: Option<Outcome>,
    /// The dry run of the agent's writes. If it failed, that applies only to counts above `accepted_replicas`.
    pub scale_up: Option<Rehearsal>,
    /// The highest count that this dry run showed the API to accept.
    pub accepted_replicas: u32,
    /// The dry run of a pod's creation, if the agent runs with `--rehearse-pods`.
    pub pod_creation: Option<Rehearsal>,
}

/// One limit of a ResourceQuota, which all workloads of the namespace share. Amounts are in thousandths.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct QuotaCharge {
    pub quota: String,
    /// Such as `requests.cpu`.
    pub resource: String,
    pub remaining: u64,
    pub per_pod: u64,
}

/// A dry run.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Rehearsal {
    pub at: Mono,
    pub outcome: Outcome,
}

/// The result of one check.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Outcome {
    Passed,
    Failed { problem: String, fix: String },
    Unknown { reason: String },
}
