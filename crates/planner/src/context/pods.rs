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

/// The pods that a capacity is computed from.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Counted {
    Ready,
    Obtainable,
}

/// The capacity of a pool together with its followers in the same cluster: that of the scarcest of them.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Backing {
    /// The load that their ready pods can take.
    pub(crate) ready: Load,
    /// The load that they can take once every obtainable pod is ready.
    pub(crate) obtainable: Load,
    /// The pool's own pods that `ready` keeps fully busy.
    pub(crate) ready_pods: u32,
    /// The pool's own pods that `obtainable` needs.
    pub(crate) obtainable_pods: u32,
    /// A follower has no ready pod, by its last report.
    pub(crate) lacks_follower: bool,
    pub(crate) has_unobserved_follower: bool,
    /// A follower mounts volume claims.
    pub(crate) has_pinned_follower: bool,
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
    /// The same by `podsMax` alone, without the estimate of free room on the nodes.
    pub(crate) declared_max: u32,
    /// While its workload is unserved: idle replicas of lower-priority workloads in the cluster.
    pub(crate) reclaimable: u32,
    /// The most replicas that its own quotas and autoscaler allow.
    pub(crate) own_max: u32,
    pub(crate) ceiling: Ceiling,
    /// Its last scale-up was abandoned, and may not be tried again yet.
    pub(crate) stalled: bool,
    /// Set if it takes traffic and has followers.
    pub(crate) backing: Option<Backing>,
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
    /// The obtainable pods for which its followers can be had too.
    pub(crate) fn usable(&self) -> u32 {
        self.backing.map_or(self.obtainable(), |backing| backing.obtainable_pods)
    }
    pub(crate) fn count(&self, counted: Counted) -> u32 {
        match counted {
            Counted::Ready => self.ready,
            Counted::Obtainable => self.obtainable(),
        }
    }
    /// The load that it can take if one of its pods takes `per_pod`, as far as its followers support that.
    pub(crate) fn capacity(&self, counted: Counted, per_pod: Load) -> Load {
        match (self.backing, counted) {
            (Some(backing), Counted::Ready) => backing.ready,
            (Some(backing), Counted::Obtainable) => backing.obtainable,
            (None, _) => Load::from(self.count(counted)).saturating_mul(per_pod),
        }
    }
    pub(crate) fn lacks_follower(&self) -> bool {
        self.backing.is_some_and(|backing| backing.lacks_follower)
    }
}

/// The pod tables of one planning context. Cells are placement × region.
#[derive(Debug, Default)]
pub(crate) struct Pods {
    /// Indexed by pool.
    pub(crate) supply: Vec<Supply>,
    /// The followers that have more than one leader.
    pub(crate) shared_followers: Vec<PlacementIx>,
    /// By cell: the load that the current plan sends there. Zero for a follower.
    pub(crate) active_loads: Vec<Load>,
    /// By cell: the current plan sends requests there or, for a follower, to one of its leaders there.
    pub(crate) carrying: Vec<bool>,
    /// By cell: listed endpoints that are not down. Each counts as one pod.
    pub(crate) listed: Vec<u32>,
    /// By cell: the load up to which weights may rise now.
    pub(crate) limit: Vec<Load>,
    /// By cell: the load limit once every obtainable pod is ready.
    pub(crate) goal_limit: Vec<Load>,
}

impl Pods {
    /// The ready pods of a workload in a region, as far as its followers support them. None if it has no pool there.
    pub(crate) fn ready_in(&self, fleet: &Fleet, placement: PlacementIx, region: RegionIx) -> Option<u32> {
        let pools = fleet.pools_of(placement).filter(|p| fleet.cluster_of(*p).region == region);
        let supplies = pools.map(|p| &self.supply[p.at()]);
        let ready = supplies.map(|supply| supply.backing.map_or(supply.ready, |backing| backing.ready_pods));
        ready.reduce(u32::saturating_add)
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
