//! Pod counts by pool: how many it has, could get and needs. `supply` computes the first two, and `capacity` the need.

use tidegate_domain::{Fleet, PlacementIx, PoolObservation, PoolStatus, RegionIx};

/// Load in units of 10⁻⁸ milli-rps, so that demand × basis points × basis points stays exact.
pub(crate) type Load = u128;
pub(crate) const LOAD_PER_MILLI_RPS: Load = 100_000_000;

/// The pods that a run of the planner counts on.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Assume {
    /// Ready pods only. No other plan may be published.
    ReadyPods,
    /// Every obtainable pod, with volumes wherever they are needed: for previews, and for the choice of the cheapest layout.
    PodsStarted,
    /// Like `PodsStarted`, and every move that may begin is made in one step.
    MovesFinished,
}

/// The limit on a pool's replicas that binds first.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Ceiling {
    PodsMax,
    Nodes,
    Quota,
}

/// The current and obtainable pods of one pool.
#[derive(Debug, Clone)]
pub(crate) struct Supply {
    pub(crate) observed: PoolObservation,
    /// The reason the planner cannot scale it, if any.
    pub(crate) fixed: Option<PoolStatus>,
    /// The replicas that the current plan wants.
    pub(crate) wanted: Option<u32>,
    /// The replicas that it has, or is about to have.
    pub(crate) claimed: u32,
    /// Ready pods that may be given traffic.
    pub(crate) ready: u32,
    /// The most replicas that fit in the cluster alongside those assigned to other workloads.
    pub(crate) cluster_max: u32,
    /// While its workload is unserved: idle replicas of lower-priority workloads in the cluster.
    pub(crate) reclaimable: u32,
    /// The most replicas that its own quotas and autoscaler allow.
    pub(crate) own_max: u32,
    pub(crate) ceiling: Ceiling,
    /// Its last scale-up was abandoned, and may not be tried again yet.
    pub(crate) stalled: bool,
}

impl Supply {
    pub(crate) fn max(&self) -> u32 {
        self.cluster_max.saturating_add(self.reclaimable).min(self.own_max)
    }
    /// The pods that a move may count on.
    pub(crate) fn obtainable(&self) -> u32 {
        match self.fixed {
            None if !self.stalled => self.max().max(self.ready),
            None | Some(_) => self.ready,
        }
    }
}

/// The pod tables of one planning context. Cells are placement × region.
#[derive(Debug, Default)]
pub(crate) struct Pods {
    /// Indexed by pool.
    pub(crate) supply: Vec<Supply>,
    /// By cell: the current plan sends requests there.
    pub(crate) carrying: Vec<bool>,
    /// By cell: listed endpoints that are not down. Each counts as one pod.
    pub(crate) listed: Vec<u32>,
    /// By cell: the load up to which weights may rise now.
    pub(crate) limit: Vec<Load>,
    /// By cell: the load limit once every obtainable pod is ready.
    pub(crate) goal_limit: Vec<Load>,
}

impl Pods {
    /// The ready pods of a workload in a region; none if it has no pool there.
    pub(crate) fn ready_in(&self, fleet: &Fleet, placement: PlacementIx, region: RegionIx) -> Option<u32> {
        let pools = fleet.pools_of(placement).filter(|p| fleet.cluster_of(*p).region == region);
        pools.map(|p| self.supply[p.at()].ready).reduce(u32::saturating_add)
    }
}

/// The need of one pool. Each figure includes the one before it.
#[derive(Debug, Clone, Copy, Default)]
pub(crate) struct Need {
    pub(crate) serving: u32,
    pub(crate) planned: u32,
    pub(crate) with_standby: u32,
    /// Its region cannot get the pods for the load that it has.
    pub(crate) short: bool,
}

/// The state of one workload as a whole.
#[derive(Debug, Clone, Copy, Default)]
pub(crate) struct WorkloadStatus {
    /// Some of its load, or of its replicas, is not being served.
    pub(crate) unserved: bool,
    /// Pods are wanted for load that has not moved yet.
    pub(crate) moving: bool,
    /// Even the goal sheds load, or leaves some in a drained region.
    pub(crate) out_of_capacity: bool,
}
