//! Lets an outage scale up pools in which someone else keeps changing the replica count.
//!
//! Such a pool is normally left alone. Its pods may be removed again at any moment, so an outage turns to it last.

use super::PlanningContext;
use super::followers::leader_pools;
use super::pods::Supply;
use tidegate_domain::{PlacementIx, PoolIx, PoolStatus, ProblemKind, WorkloadRole};

impl PlanningContext<'_> {
    /// Makes the pools scalable that an outage needs and that only a conflict blocks.
    pub(super) fn override_conflicts(&mut self) {
        if !self.safety_on {
            return;
        }
        let fleet = self.q.fleet;
        let in_conflict = fleet.pools().map(|(pool, _)| pool).filter(|pool| has_only_conflict(self.pool_supply(*pool)));
        let usable = in_conflict.filter(|pool| !self.is_unusable_follower(*pool) && !self.has_closed_gateway(*pool));
        let needed: Vec<PoolIx> = usable.filter(|pool| self.outage_needs(*pool)).collect();
        for pool in needed {
            self.pods.supply[pool.at()].fixed = None;
        }
    }

    fn pool_supply(&self, pool: PoolIx) -> &Supply {
        &self.pods.supply[pool.at()]
    }

    fn outage_needs(&self, pool: PoolIx) -> bool {
        if self.q.fleet.placement_of(pool).is_follower() {
            return leader_pools(self.q.fleet, pool).iter().any(|leader| self.outage_needs(leader.pool));
        }
        let placement = self.q.fleet.kubernetes.pools[pool.at()].placement;
        let pools = || self.q.fleet.pools_of(placement);
        let is_down = |pool: &PoolIx| self.pool_supply(*pool).fixed == Some(PoolStatus::Down);
        let is_shedding = self.is_shedding(placement);
        if self.has_traffic(pool) {
            return is_shedding || pools().any(|other| is_down(&other));
        }
        let others = || pools().filter(|other| *other != pool && self.pool_supply(*other).fixed.is_none());
        if others().any(|other| self.is_starting(other)) {
            return false;
        }
        let can_grow = |other: PoolIx| self.pool_supply(other).obtainable() > self.pool_supply(other).claimed;
        let has_lost_pods = pools().filter(is_down).any(|lost| self.must_be_replaced(lost));
        is_shedding || (has_lost_pods && !others().any(can_grow))
    }

    fn is_shedding(&self, placement: PlacementIx) -> bool {
        let takes_traffic = self.q.fleet.kubernetes.placements[placement.at()].per_pod().is_some();
        takes_traffic && self.q.state.plan.as_ref().is_some_and(|plan| self.sheds(plan, placement))
    }

    fn has_traffic(&self, pool: PoolIx) -> bool {
        let placement = self.q.fleet.kubernetes.pools[pool.at()].placement;
        self.pods.carrying[self.pod_cell(placement, self.q.fleet.cluster_of(pool).region)]
    }

    /// Whether the pool has pods on their way, or had them in the last cycle.
    fn is_starting(&self, pool: PoolIx) -> bool {
        let supply = self.pool_supply(pool);
        let was_starting = self.q.state.pools.get(pool.at()).is_some_and(|state| state.progress.is_some());
        !supply.stalled && (was_starting || supply.wanted.is_some_and(|wanted| wanted > supply.ready))
    }

    /// Whether the pods of a pool that is down should start elsewhere.
    fn must_be_replaced(&self, pool: PoolIx) -> bool {
        match self.q.fleet.placement_of(pool).role {
            WorkloadRole::Server { .. } | WorkloadRole::Follower { .. } => self.has_traffic(pool),
            WorkloadRole::Worker { safe_to_run_twice, .. } => safe_to_run_twice && self.pool_supply(pool).claimed > 0,
        }
    }
}

fn has_only_conflict(supply: &Supply) -> bool {
    let other_blockers = [ProblemKind::Missing, ProblemKind::Permission, ProblemKind::WriteRefused];
    supply.fixed == Some(PoolStatus::Blocked) && !other_blockers.iter().any(|kind| supply.observed.has(*kind))
}
