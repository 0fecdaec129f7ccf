//! The inputs of a coordinator's step, besides the record.

use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use tidegate_domain::{Millis, Mono, VolumeSettings, Wall};
use tidegate_proto::v1::{VolumeReport, WorkloadReport};

/// The configuration and the observations of one workload.
#[derive(Debug, Clone)]
pub struct Facts {
    /// `NAMESPACE/NAME`.
    pub workload: String,
    pub settings: VolumeSettings,
    /// Time allowed for pods to stop or start, and for the fence to be proven.
    pub ready_timeout: Millis,
    /// The least time between a move and an economic one.
    pub min_dwell: Millis,
    /// By name: the clusters that may run the workload, and the forbidden ones.
    pub clusters: BTreeMap<String, ClusterFacts>,
    /// Why residency forbids the bucket now, if it does.
    pub bucket_forbidden: Option<String>,
    /// Where the planner wants the volumes.
    pub advice: Option<Advice>,
    /// The cluster that the proxies route to, once they have all acknowledged it.
    pub routed_to: Option<String>,
    /// The store's current incarnation.
    pub incarnation: u64,
    pub wall: Wall,
    /// Must be read after the record and the reports. The wait for the fence counts from this time, so with an earlier
    /// one it would begin before the seal, and could end while a lease is still valid.
    pub now: Mono,
}

#[derive(Debug, Clone, Default)]
pub struct ClusterFacts {
    /// The agent's report, if it is current.
    pub report: Option<WorkloadReport>,
    /// Residency permits the cluster and the locations of its snapshots.
    pub permitted: bool,
    /// Why the workload may not be moved there, although it is permitted.
    pub closed: Option<String>,
    /// Probes find it down, and its agent is silent.
    pub down: bool,
    /// The URL at which nodes can reach its agent as a witness. Empty if it is none.
    pub witness: String,
    /// Volumes move by VolumeSnapshots between clusters that have the same scope.
    pub snapshot_scope: Option<String>,
    pub node_autoscaling: bool,
    /// By node: the problem that its `csi-gate` reports, which is empty if it has none. A silent one has no entry.
    pub gates: BTreeMap<String, String>,
}

/// The planner's choice of another cluster.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Advice {
    /// The holder when the planner ran.
    pub from: String,
    pub to: String,
    pub cause: Cause,
}

impl Facts {
    /// The current report of a cluster whose agent manages volumes.
    #[must_use]
    pub fn report(&self, cluster: &str) -> Option<(&WorkloadReport, &VolumeReport)> {
        let report = self.clusters.get(cluster)?.report.as_ref()?;
        Some((report, report.volumes.as_ref()?))
    }

    pub(crate) fn permits(&self, cluster: &str) -> bool {
        self.clusters.get(cluster).is_some_and(|facts| facts.permitted)
    }

    /// The witnesses that the configuration gives to `holder`, with their URLs: the agents of the other permitted
    /// clusters.
    pub(crate) fn witnesses(&self, holder: &str) -> BTreeMap<String, String> {
        let others = self.clusters.iter().filter(|(name, c)| *name != holder && c.permitted && !c.witness.is_empty());
        others.map(|(name, cluster)| (name.clone(), cluster.witness.clone())).collect()
    }
}

/// Why a move was started.
#[derive(Debug, Clone, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Cause {
    Outage,
    Residency,
    Drain,
    Cost,
    /// With the operator's name and reason.
    Operator(String),
}

impl Cause {
    #[must_use]
    pub fn describe(&self) -> &str {
        match self {
            Self::Outage => "the cluster is down",
            Self::Residency => "residency forbids the cluster",
            Self::Drain => "the region is drained",
            Self::Cost => "the target is cheaper",
            Self::Operator(reason) => reason,
        }
    }
}
