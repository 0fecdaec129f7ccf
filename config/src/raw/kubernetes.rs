//! The shape of `Cluster` and `Placement` documents.

use super::{At, DurationText, LoadText, ShareText, StartRateText};
use schemars::JsonSchema;
use serde::Deserialize;

/// A Kubernetes cluster that runs a `cluster-agent`.
#[derive(Debug, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields, rename_all = "camelCase")]
pub(crate) struct ClusterSpec {
    /// `provider/region`; it determines the cluster's country.
    pub(crate) region: At<String>,
    /// The most pods of all Placements together.
    pub(crate) pods_max: At<u32>,
    /// Pods that the cluster starts per second; 20/s, Kubernetes' default rate, where absent.
    pub(crate) start_rate: Option<At<StartRateText>>,
    /// How proxies reach the pods; `gateway` where absent.
    pub(crate) reach: Option<At<ReachSpec>>,
    /// The Service of a gateway that all workloads share. Absent: each workload's own Service is the gateway.
    pub(crate) gateway: Option<At<GatewaySpec>>,
    /// Nodes are added on demand, so pods may be requested beyond the present nodes.
    #[serde(default)]
    pub(crate) node_autoscaling: bool,
}

/// How proxies reach the pods of a cluster.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Deserialize, JsonSchema)]
#[serde(rename_all = "lowercase")]
pub(crate) enum ReachSpec {
    /// Through the load balancer address of a Service.
    Gateway,
    /// At the pods' own addresses, on a flat network.
    Pods,
}

/// A Service with a load balancer address or external IPs.
#[derive(Debug, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields, rename_all = "camelCase")]
pub(crate) struct GatewaySpec {
    /// Its namespace.
    pub(crate) namespace: At<String>,
    /// Its name.
    pub(crate) service: At<String>,
    /// Name or number of its port; needed only if it has several.
    pub(crate) port: Option<At<PortText>>,
}

/// The name or number of a Service's port.
#[derive(Debug, Deserialize)]
#[serde(transparent)]
pub(crate) struct PortText(pub(crate) String);

impl JsonSchema for PortText {
    fn inline_schema() -> bool {
        true
    }
    fn schema_name() -> std::borrow::Cow<'static, str> {
        "PortText".into()
    }
    fn json_schema(_: &mut schemars::SchemaGenerator) -> schemars::Schema {
        schemars::json_schema!({ "type": ["string", "integer"] })
    }
}

/// Where a workload may run and how it is sized. Named `service/class`, or freely for a worker.
#[derive(Debug, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields, rename_all = "camelCase")]
pub(crate) struct PlacementSpec {
    /// The Kubernetes objects, which exist in each cluster beforehand.
    pub(crate) target: TargetSpec,
    /// The clusters that may run it; every permitted one where absent.
    pub(crate) clusters: Option<At<Vec<At<String>>>>,
    /// The load that one pod may be given. Required unless it is a worker.
    pub(crate) per_pod: Option<At<LoadText>>,
    /// The owner of the replica count; `nobody` where absent, which only observes.
    pub(crate) scaled_by: Option<At<ScalerSpec>>,
    /// The least replicas in each permitted cluster.
    pub(crate) min_replicas: Option<At<u32>>,
    /// The share of the largest loss for which pods are kept running elsewhere.
    pub(crate) standby: Option<At<ShareText>>,
    /// The loss of a provider or region must be made up for within this time, or the checks report a gap.
    pub(crate) move_within: Option<At<DurationText>>,
    /// From the creation of a pod until it is ready, for estimates; 10s where absent.
    pub(crate) start_time: Option<At<DurationText>>,
    /// A scale-up is abandoned when no further pod becomes ready for this long; 5min where absent.
    pub(crate) ready_timeout: Option<At<DurationText>>,
    /// A surplus must last this long before the first step down; 60s where absent.
    pub(crate) scale_down_after: Option<At<DurationText>>,
    /// For a worker: the `service/class` whose residency and priority apply.
    pub(crate) class: Option<At<String>>,
    /// For a worker: its replicas in all clusters together.
    pub(crate) replicas: Option<At<u32>>,
    /// For a worker: replacements may start while the originals may still be running.
    pub(crate) safe_to_run_twice: Option<At<bool>>,
}

/// The Kubernetes objects of a workload.
#[derive(Debug, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields, rename_all = "camelCase")]
pub(crate) struct TargetSpec {
    /// Their namespace.
    pub(crate) namespace: At<String>,
    /// The Deployment.
    pub(crate) deployment: At<String>,
    /// The Service that selects its pods. Required unless it is a worker.
    pub(crate) service: Option<At<String>>,
    /// Name or number of the Service's port; needed only if it has several.
    pub(crate) port: Option<At<PortText>>,
}

/// The owner of a Deployment's replica count.
#[derive(Debug, Clone, Copy, Deserialize, JsonSchema)]
#[serde(rename_all = "lowercase")]
pub(crate) enum ScalerSpec {
    /// Tidegate sets `replicas`.
    Tidegate,
    /// Tidegate sets `minReplicas` of the HorizontalPodAutoscaler.
    Hpa,
    /// Tidegate sets `minReplicaCount` of the ScaledObject.
    Keda,
    /// Tidegate writes nothing.
    Nobody,
}
