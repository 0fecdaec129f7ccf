//! The evidence by which the CLI decides which counts it may hand back to their owners.

use serde::{Deserialize, Serialize};

/// `GET /v1/hand-back`.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
pub struct HandBackEvidence {
    /// `tidegate/v1`.
    pub api_version: String,
    pub clusters: Vec<HandBackCluster>,
    /// The fleet's `WorkloadKind`s.
    pub kinds: Vec<HandBackKind>,
    /// `NAMESPACE/NAME` of each CronJob whose runs Tidegate starts.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub cron_jobs: Vec<String>,
}

/// One cluster of the fleet.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
pub struct HandBackCluster {
    pub name: String,
    /// The UID of its namespace `kube-system`. Null unless an agent has reported it to this server process.
    pub id: Option<String>,
    pub is_agent_connected: bool,
    pub workloads: Vec<HandBackWorkload>,
}

/// One workload in one cluster.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
pub struct HandBackWorkload {
    pub namespace: String,
    /// The object's name, `rollouts.argoproj.io/web` for a declared kind, or `{tier=backend}` for a label selector.
    pub name: String,
    pub is_stateful_set: bool,
    /// Why it may not get more pods. Null if it may.
    pub raise_blocker: Option<HandBackBlocker>,
    /// Why it may not lose pods. Null if it may.
    pub lower_blocker: Option<HandBackBlocker>,
}

/// A custom resource that runs pods.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
pub struct HandBackKind {
    pub group: String,
    pub version: String,
    pub resource: String,
    pub kind: String,
    pub replicas_path: String,
}

/// Why a count stays as it is.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
#[serde(rename_all = "snake_case")]
pub enum HandBackBlocker {
    Serving,
    Unmeasured,
    Forbidden,
    Fenced,
    RunsOnce,
    HoldsData,
    NotInFleet,
    Paused,
    Unrecorded,
}

impl HandBackBlocker {
    #[must_use]
    pub fn message(self) -> &'static str {
        match self {
            Self::Serving => "it serves traffic",
            Self::Unmeasured => "nothing shows that its pods are idle",
            Self::Forbidden => "residency forbids this cluster",
            Self::Fenced => "its volumes are fenced to one cluster",
            Self::RunsOnce => "this worker may not run twice",
            Self::HoldsData => "its pods hold data",
            Self::NotInFleet => "the fleet does not place it here",
            Self::Paused => "it has the annotation tidegate/pause-scaling",
            Self::Unrecorded => "its original count was not recorded",
        }
    }
}
