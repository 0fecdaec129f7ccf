//! Decides when a follower's missing pods keep traffic out of its cluster.
//!
//! They do while another cluster has that follower and can take the traffic. Otherwise a part of the application is better
//! than none: the follower may be one that few requests need.
//!
//! If no usable cluster has that follower, or requests would otherwise be shed, a cluster without it serves them. Only
//! a follower that Tidegate is starting from zero is waited for.

use super::PlanningContext;
use super::followers::{follower_pools, leader_pools};
use super::pauses::drains_of_pool;
use super::pods::{Assume, Counted};
use tidegate_domain::{PlacementIx, PoolIx, PoolStatus, RegionIx};

impl PlanningContext<'_> {
    /// Whether the `counted` pods of a follower's `pool` limit the load of `leader` in the same cluster.
    pub(super) fn follower_limits(&self, pool: PoolIx, leader: PlacementIx, counted: Counted) -> bool {
        let fleet = self.q.fleet;
        let supply = &self.pods.supply[pool.at()];
        if supply.fixed == Some(PoolStatus::Forbidden) || self.is_unusable_follower(pool) {
            return true;
        }
        if fleet.placement_of(pool).is_optional {
            return false;
        }
        if supply.count(counted) > 0 {
            return true;
        }
        // Pods that are being started for this traffic are about to serve it properly.
        let is_awaited = counted == Counted::Ready && self.is_starting_from_zero(pool);
        let is_shedding = self.q.state.plan.as_ref().is_some_and(|plan| self.sheds(plan, leader));
        let is_forecast = self.q.assume == Assume::PodsStarted;
        if is_shedding && !is_awaited && !is_forecast {
            return false;
        }
        let mut others = fleet.pools_of(fleet.kubernetes.pools[pool.at()].placement).filter(|other| *other != pool);
        others.any(|other| {
            let runs = self.q.view.pods.pools.get(other.at()).is_some_and(|observed| observed.ready > 0);
            // A forecast must not call a loss harmless if the application would lose a part that it has now.
            let had_pods = (is_forecast || is_awaited) && runs;
            let can_wait = is_awaited && !is_shedding && self.pool_carries(other) && !self.has_failed(other);
            // A cold standby gets its chance once the follower has failed to start here.
            let could_start = supply.stalled && self.is_starting_from_zero(other);
            let has_pods = self.pods.supply[other.at()].count(counted) > 0;
            had_pods || can_wait || ((has_pods || could_start) && self.can_take_traffic(other, leader))
        })
    }

    /// Whether Tidegate scales the pool, and nothing suggests that its first pod will fail to start.
    fn is_starting_from_zero(&self, pool: PoolIx) -> bool {
        let supply = &self.pods.supply[pool.at()];
        let had_pods = self.q.state.pools.get(pool.at()).is_some_and(|state| state.established > 0);
        supply.obtainable() > 0 && !had_pods
    }

    /// Whether `leader` serves in the cluster of a follower's `pool`, or could.
    fn can_take_traffic(&self, pool: PoolIx, leader: PlacementIx) -> bool {
        let fleet = self.q.fleet;
        let mut leaders = leader_pools(fleet, pool).into_iter().map(|link| link.pool);
        let Some(own) = leaders.find(|own| fleet.kubernetes.pools[own.at()].placement == leader) else { return false };
        let is_open = drains_of_pool(self, own).next().is_none() && !fleet.is_single_cluster(leader);
        !self.has_failed(pool) && (is_open || self.pool_carries(own))
    }

    /// Whether Kubernetes is replacing pods of a follower that Tidegate does not scale, within its `readyTimeout`.
    pub(crate) fn is_replacing_follower(&self, leader: PlacementIx, region: RegionIx) -> bool {
        let fleet = self.q.fleet;
        let mut followers = self.serving_pools(leader, region).flat_map(|pool| follower_pools(fleet, pool));
        followers.any(|link| {
            let follower = fleet.placement_of(link.pool);
            let progress = self.q.state.pools.get(link.pool.at()).and_then(|state| state.progress);
            let is_in_time = progress.is_none_or(|(since, _)| self.q.now < since + follower.ready_timeout);
            !follower.is_optional && self.lacks_own_replicas(link.pool) && is_in_time
        })
    }

    /// Whether the pool is a follower's that Tidegate does not scale, and has fewer ready pods than replicas.
    pub(crate) fn lacks_own_replicas(&self, pool: PoolIx) -> bool {
        let supply = &self.pods.supply[pool.at()];
        self.q.fleet.placement_of(pool).is_follower()
            && matches!(supply.fixed, Some(PoolStatus::Observed | PoolStatus::Blocked))
            && supply.observed.ready < supply.observed.replicas
            && !self.is_unusable_follower(pool)
    }
}
