//! Clusters, workloads and the pods that a loss would have to start.

use serde::{Deserialize, Serialize};
use tidegate_domain::{Fleet, Millis, PodStart};

/// `GET /v1/clusters`.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
pub struct Clusters {
    /// `tidegate/v1`.
    pub api_version: String,
    /// Clusters, sorted by name.
    pub clusters: Vec<ClusterLine>,
}

/// One Kubernetes cluster.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
pub struct ClusterLine {
    pub name: String,
    /// `provider/region`.
    pub region: String,
    /// The cluster's country.
    pub jurisdiction: String,
    /// `gateway` or `pods`.
    pub reach: String,
    /// `ok`, `api_unreachable` or `agent_unreachable`.
    pub state: String,
    /// The time since its API last answered, or since this server began to wait for it.
    pub api_age_ms: u64,
    /// Error reported by the agent if the API is unreachable; otherwise empty.
    pub api_error: String,
    /// Agent version; empty if no agent has connected.
    pub agent_version: String,
    /// Configured pod limit.
    pub pods_max: u32,
    /// Desired replicas in this cluster.
    pub wanted: u32,
    /// Ready pods of the configured workloads, as last reported.
    pub ready: u32,
    /// Absent while the agent cannot list nodes and pods.
    pub free: Option<FreeCapacity>,
}

/// Unrequested capacity of the ready, schedulable nodes.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
pub struct FreeCapacity {
    /// Number of ready, schedulable nodes.
    pub nodes: u32,
    /// Free pod slots.
    pub pods: u32,
    /// Free CPU in millicores.
    pub cpu_millis: u64,
    /// Free memory in bytes.
    pub memory_bytes: u64,
}

/// `GET /v1/workloads`.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
pub struct Workloads {
    /// `tidegate/v1`.
    pub api_version: String,
    /// Workloads, sorted by name, with the followers after all others.
    pub workloads: Vec<WorkloadLine>,
}

/// One Deployment across clusters.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
pub struct WorkloadLine {
    /// The name of its Placement. A follower's is that of its first leader and its own, such as `shop/eu+cart`.
    pub name: String,
    /// Classes whose residency rules apply to it.
    pub classes: Vec<String>,
    /// The Deployment's namespace.
    pub namespace: String,
    /// The Deployment's name, `rollouts.argoproj.io/web` for a declared kind, or `{tier=backend}` for a label selector.
    pub deployment: String,
    /// `tidegate`, `hpa`, `keda` or `nobody`.
    pub scaled_by: String,
    /// Description of how it is sized.
    pub sizing: String,
    /// Conditions that its traffic moves are waiting for.
    pub waits: Vec<String>,
    /// The clusters that may run it, and the forbidden ones that are watched.
    pub clusters: Vec<PodPoolLine>,
    /// The names of the workloads that it follows.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub follows: Vec<String>,
    /// The names of the workloads that follow it.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub followers: Vec<String>,
}

/// One workload in one cluster. Observed counts are the last reported ones.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
pub struct PodPoolLine {
    pub cluster: String,
    /// `provider/region`.
    pub region: String,
    /// Residency permits the workload there.
    pub permitted: bool,
    /// The replicas, or the autoscaler's floor, that Tidegate wants; null if it leaves them alone.
    pub wanted: Option<u32>,
    /// The Deployment's `spec.replicas`.
    pub replicas: u32,
    /// Ready pods.
    pub ready: u32,
    /// Pods that fit on no node.
    pub unschedulable: u32,
    /// Pods that are shutting down.
    pub terminating: u32,
    /// Known addresses of its pods or gateway.
    pub addresses: u32,
    /// Pods needed for its present traffic, or a worker's share of its replicas.
    pub serving: u32,
    /// Further pods needed for traffic that is about to arrive.
    pub incoming: u32,
    /// Further pods needed as standby.
    pub standby: u32,
    /// `steady`, `starting`, `stalled`, `observed`, `pinned`, `blocked`, `unreachable`, `down`, `forbidden`,
    /// `awaiting_move`, `awaiting_demand`, `awaiting_drain`, `awaiting_budget`, `paused`, `scaling_down`,
    /// `holds_volumes`, `no_volumes`, `wants_volumes` or `kept_for_drill`.
    pub state: String,
    /// The state, explained.
    pub reason: String,
    /// Current problems, each with its fix.
    pub problems: Vec<ProblemLine>,
    /// The Deployments that a label selector matches. Each is given `wanted`, and the counts are those of the scarcest.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub members: Vec<String>,
}

/// One problem of a workload in a cluster.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
pub struct ProblemLine {
    /// `missing`, `permission`, `quota`, `unschedulable`, `not_starting`, `conflict`, `write_refused`, `stalled`,
    /// `none_ready`, `forbidden`, `unplaced`, or `warning`, which raises no alarm.
    pub kind: String,
    /// Names the object and the fix.
    pub message: String,
}

/// The pods that one workload would have to start in one cluster after a loss.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
pub struct PodStartLine {
    pub workload: String,
    pub cluster: String,
    /// Pods that are ready there already.
    pub ready: u32,
    /// Pods that must start.
    pub pods: u32,
    /// An estimate from the declared start rate and start time, detection included.
    pub takes_ms: u64,
    /// The workload's `moveWithin`.
    pub move_within_ms: Option<u64>,
    /// False if the estimate exceeds `moveWithin`.
    pub fits: bool,
}

impl PodStartLine {
    /// Converts `starts` to API lines.
    #[must_use]
    pub fn all(fleet: &Fleet, starts: &[PodStart]) -> Vec<Self> {
        let line = |start: &PodStart| {
            let placement = fleet.placement_of(start.pool);
            Self {
                workload: placement.name.clone(),
                cluster: fleet.cluster_of(start.pool).name.to_string(),
                ready: start.ready,
                pods: start.pods,
                takes_ms: start.duration.0,
                move_within_ms: placement.move_within.map(|limit| limit.0),
                fits: placement.move_within.is_none_or(|limit| start.duration <= limit),
            }
        };
        starts.iter().map(line).collect()
    }
}

impl std::fmt::Display for PodStartLine {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        let Self { workload, cluster, ready, pods, .. } = self;
        let noun = if *pods == 1 { "pod" } else { "pods" };
        let takes = Millis(self.takes_ms);
        write!(f, "{workload} must start {pods} {noun} in {cluster} ({ready} ready there), about {takes}")?;
        let Some(limit) = self.move_within_ms else { return Ok(()) };
        write!(f, ": {} moveWithin ({})", if self.fits { "fits" } else { "exceeds" }, Millis(limit))
    }
}
