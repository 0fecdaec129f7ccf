//! Computes the pods that a follower needs in each cluster: the sum of what its leaders need there.
//!
//! A `ratio` is rounded up. Without a minimum, a follower keeps its original replicas as the target does. It always
//! keeps one pod while the target has any in that cluster.

use crate::context::PlanningContext;
use crate::context::followers::{Link, Proportion, leader_pools};
use crate::context::pods::{Load, Need, WorkloadStatus};
use tidegate_domain::{FollowerSize, PlacementIx, PoolIx, PoolStatus};

/// The load of a workload in one region, for each figure of a [`Need`].
#[derive(Debug, Clone, Copy, Default)]
pub(super) struct RegionLoads {
    pub(super) serving: Load,
    pub(super) planned: Load,
    pub(super) with_standby: Load,
}

/// Writes the need of each of the follower's pools. `loads` is indexed by cell (placement × region) and `workloads` by
/// placement. Both must be complete for the leaders, as must `needs`.
pub(super) fn size(
    cx: &PlanningContext,
    follower: PlacementIx,
    loads: &[RegionLoads],
    workloads: &[WorkloadStatus],
    needs: &mut [Need],
) -> WorkloadStatus {
    let fleet = cx.q.fleet;
    for pool in fleet.pools_of(follower) {
        let supply = &cx.pods.supply[pool.at()];
        let mut total = Need::default();
        for leader in leader_pools(fleet, pool) {
            let need = need_for_leader(cx, leader, loads, needs);
            let standing = standing_pods(cx, leader, supply.claimed > 0);
            total.serving = total.serving.saturating_add(need.serving);
            total.planned = total.planned.saturating_add(need.planned);
            total.with_standby = total.with_standby.saturating_add(need.with_standby.max(standing));
        }
        total.short = total.serving > supply.max();
        needs[pool.at()] = total;
    }
    let mut status = WorkloadStatus::default();
    for leader in fleet.kubernetes.placements[follower.at()].leaders() {
        let of_leader = workloads[leader.placement.at()];
        status.unserved |= of_leader.unserved;
        status.moving |= of_leader.moving;
        status.out_of_capacity |= of_leader.out_of_capacity;
    }
    status
}

/// The follower's pods for the load of one leader's pool.
fn need_for_leader(cx: &PlanningContext, leader: Link, loads: &[RegionLoads], needs: &[Need]) -> Need {
    let fleet = cx.q.fleet;
    let placement = fleet.kubernetes.pools[leader.pool.at()].placement;
    let loads = loads[cx.pod_cell(placement, fleet.cluster_of(leader.pool).region)];
    let serving = cluster_load(cx, leader.pool, loads.serving, |pool| needs[pool.at()].serving);
    let planned = cluster_load(cx, leader.pool, loads.planned, |pool| needs[pool.at()].planned);
    let with_standby = cluster_load(cx, leader.pool, loads.with_standby, |pool| needs[pool.at()].with_standby);
    Need {
        serving: leader.proportion.pods_for(serving),
        planned: leader.proportion.pods_for(planned.max(serving)),
        with_standby: leader.proportion.pods_for(with_standby.max(planned).max(serving)),
        short: false,
    }
}

/// The most of a region's `load` that may reach `pool`, if each pool of the workload has `needed` pods.
///
/// Proxies spread a region's requests over all its ready pods. So a cluster may get as much as its pods can take, and
/// it also gets whatever the rest of the region cannot take.
fn cluster_load(cx: &PlanningContext, pool: PoolIx, load: Load, needed: impl Fn(PoolIx) -> u32) -> Load {
    let fleet = cx.q.fleet;
    let placement = fleet.kubernetes.pools[pool.at()].placement;
    let region = fleet.cluster_of(pool).region;
    let proportion = Proportion::of_leader(fleet, placement);
    let capacity = |pool: PoolIx| proportion.load_for(needed(pool).max(cx.pods.supply[pool.at()].ready));
    let siblings = cx.serving_pools(placement, region).filter(|other| *other != pool);
    let elsewhere = siblings.map(capacity).fold(cx.listed_capacity(placement, region), Load::saturating_add);
    capacity(pool).max(load.saturating_sub(elsewhere)).min(load)
}

/// The follower's pods for a leader's pods that run without load. Their health check may call the follower, so it
/// keeps a pod until the last of them has ended. A ratio also applies to the leader's minimum.
fn standing_pods(cx: &PlanningContext, leader: Link, follower_runs: bool) -> u32 {
    let fleet = cx.q.fleet;
    let supply = &cx.pods.supply[leader.pool.at()];
    if supply.fixed == Some(PoolStatus::Forbidden) {
        return 0;
    }
    let minimum = fleet.placement_of(leader.pool).min_replicas.max(supply.observed.kept_replicas);
    let for_minimum = match leader.proportion.size {
        FollowerSize::PerPod(_) => minimum.min(1),
        FollowerSize::Ratio(_) => {
            let own = Proportion::of_leader(fleet, fleet.kubernetes.pools[leader.pool.at()].placement);
            leader.proportion.pods_for(own.load_for(minimum))
        }
    };
    // No pod is started for the sake of pods that are already ending.
    let leader_runs = supply.claimed > 0 || (follower_runs && supply.observed.running > 0);
    for_minimum.max(u32::from(leader_runs))
}
