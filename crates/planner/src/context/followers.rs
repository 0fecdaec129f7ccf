//! Limits the load of a workload to what its followers support.
//!
//! A workload, the leader, calls its followers inside its own cluster. Each cluster therefore serves only as much as
//! its scarcest part, and a follower with several leaders has only those pods for one that the others do not use.
//!
//! Weights are by region. Of two clusters in one region, one gets no traffic while a follower has no ready pod there.
//! Otherwise it gets its share by the target's ready pods, even if a follower is scarcer. `limited by ready pods`
//! counts only those of the target's pods that its followers support. If a follower is missing, never becomes ready,
//! mounts a volume claim or belongs to another controller, the traffic stays where it is served.

use super::PlanningContext;
use super::pods::{Assume, Backing, Counted, LOAD_PER_MILLI_RPS, Load, Supply};
use super::supply::is_forbidden;
use tidegate_domain::{
    EndpointIx, Fleet, FollowerSize, Health, Jurisdiction, Leader, MilliRps, PathFailure, Placement, PlacementIx,
    PoolIx, PoolStatus, ProblemKind, RegionIx,
};

/// The whole of a cluster's free capacity, in a unit so fine that rounding never adds up to a pod.
const ALL_FREE_CAPACITY: u128 = 1_000_000_000_000;

/// Converts between the load of a leader and the pods of one part of its application.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Proportion {
    pub(crate) size: FollowerSize,
    leader_per_pod: MilliRps,
}

impl Proportion {
    pub(crate) fn of(fleet: &Fleet, leader: Leader) -> Self {
        let per_pod = fleet.kubernetes.placements[leader.placement.at()].per_pod();
        Self { size: leader.size, leader_per_pod: per_pod.unwrap_or(MilliRps(1)) }
    }

    /// The proportion of the leader's own pods.
    pub(crate) fn of_leader(fleet: &Fleet, placement: PlacementIx) -> Self {
        Self::of(fleet, Leader { placement, size: FollowerSize::Ratio(FollowerSize::RATIO_UNIT) })
    }

    /// The pods that `load` needs.
    pub(crate) fn pods_for(self, load: Load) -> u32 {
        let rate = u64::try_from(load.div_ceil(LOAD_PER_MILLI_RPS)).unwrap_or(u64::MAX);
        self.size.pods_for(MilliRps(rate), self.leader_per_pod)
    }

    /// The most load for which `pods` are enough.
    pub(crate) fn load_for(self, pods: u32) -> Load {
        let pods = Load::from(pods);
        let rate = match self.size {
            FollowerSize::PerPod(per_pod) => pods * Load::from(per_pod.0),
            FollowerSize::Ratio(ratio) => {
                let leader_pods = pods * Load::from(FollowerSize::RATIO_UNIT) / Load::from(ratio.max(1));
                leader_pods * Load::from(self.leader_per_pod.0)
            }
        };
        rate.saturating_mul(LOAD_PER_MILLI_RPS)
    }
}

/// The pool of a leader or of a follower, as seen from the other one's pool in the same cluster.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Link {
    pub(crate) pool: PoolIx,
    /// Always that of the follower's pods to the leader's load.
    pub(crate) proportion: Proportion,
}

/// The pools that follow `pool` in its cluster.
pub(crate) fn follower_pools(fleet: &Fleet, pool: PoolIx) -> Vec<Link> {
    let own = fleet.kubernetes.pools[pool.at()];
    let links = fleet.followers_of(own.placement).filter_map(|(follower, size)| {
        let proportion = Proportion::of(fleet, Leader { placement: own.placement, size });
        Some(Link { pool: fleet.pool_in(follower, own.cluster)?, proportion })
    });
    links.collect()
}

/// The pools that `pool` follows in its cluster, without those that the configuration keeps from getting traffic.
pub(crate) fn leader_pools(fleet: &Fleet, pool: PoolIx) -> Vec<Link> {
    let cluster = fleet.kubernetes.pools[pool.at()].cluster;
    let links = fleet.placement_of(pool).leaders().iter().filter_map(|leader| {
        let pool = fleet.pool_in(leader.placement, cluster)?;
        fleet.kubernetes.pools[pool.at()].endpoint?;
        Some(Link { pool, proportion: Proportion::of(fleet, *leader) })
    });
    links.collect()
}

/// The workloads that may no longer run in a country because one of their followers may not.
///
/// The configuration gives such a workload no endpoint there. An operator's deny, however, narrows a class afterwards,
/// and with it every follower that the class shares.
pub(super) fn displaced_leaders(fleet: &Fleet) -> impl Iterator<Item = (&Placement, Jurisdiction)> {
    fleet.pools().filter_map(move |(index, pool)| {
        let region = fleet.cluster_of(index).region;
        let has_followers = pool.endpoint.is_some() && fleet.followers_of(pool.placement).next().is_some();
        let is_displaced = has_followers && !fleet.permits_application(pool.placement, region);
        is_displaced.then(|| (fleet.placement_of(index), fleet.regions[region.at()].jurisdiction))
    })
}

/// A Deployment that a label selector matches in one cluster, and not in another.
#[derive(Debug, Clone, Copy)]
pub(crate) struct MissingMember<'a> {
    pub(crate) name: &'a str,
    /// The pool that has it.
    pub(crate) found_in: PoolIx,
}

/// One part of an application in one cluster: the leader or a follower.
#[derive(Clone, Copy)]
struct Part<'a> {
    supply: &'a Supply,
    proportion: Proportion,
    /// The pods that its other leaders use.
    taken: u32,
}

impl Part<'_> {
    /// How much of the cluster's free capacity it needs to support `load`, out of [`ALL_FREE_CAPACITY`]. Each part
    /// counts that capacity in its own pods, which differ in size.
    fn capacity_needed(&self, load: Load) -> u128 {
        let supply = self.supply;
        let needed = self.proportion.pods_for(load).saturating_add(self.taken);
        let more = needed.saturating_sub(supply.claimed);
        if more == 0 || supply.fixed.is_some() {
            return 0;
        }
        let free = supply.cluster_max.saturating_add(supply.reclaimable).saturating_sub(supply.claimed);
        (u128::from(more) * ALL_FREE_CAPACITY).checked_div(u128::from(free)).unwrap_or(ALL_FREE_CAPACITY + 1)
    }
}

/// The most load for which all `parts` fit in their cluster together.
///
/// Each part alone could grow into all the free capacity. A goal that counted on this would fill the cluster with the
/// first part and leave no space for the others.
fn joint_limit(parts: &[Part]) -> Load {
    let alone = parts.iter().map(|part| part.proportion.load_for(part.supply.obtainable()));
    let fits = |rate: Load| {
        let needed = parts.iter().map(|part| part.capacity_needed(rate * LOAD_PER_MILLI_RPS));
        needed.sum::<u128>() <= ALL_FREE_CAPACITY
    };
    let mut low: Load = 0;
    let mut high = alone.min().unwrap_or(0) / LOAD_PER_MILLI_RPS;
    while low < high {
        let middle = low + (high - low).div_ceil(2);
        if fits(middle) {
            low = middle;
        } else {
            high = middle - 1;
        }
    }
    low * LOAD_PER_MILLI_RPS
}

impl PlanningContext<'_> {
    /// Marks a follower as carrying traffic wherever one of its leaders does, and lists the shared followers.
    pub(super) fn link_followers(&mut self) {
        let fleet = self.q.fleet;
        for (index, placement) in fleet.kubernetes.placements.iter().enumerate() {
            if placement.leaders().len() > 1 {
                self.pods.shared_followers.push(index.into());
            }
            for leader in placement.leaders() {
                for region in self.all_regions() {
                    let is_carrying = self.pods.carrying[self.pod_cell(leader.placement, region)];
                    let cell = self.pod_cell(index.into(), region);
                    self.pods.carrying[cell] |= is_carrying;
                }
            }
        }
    }

    /// The Deployments that the selector of `pool` matches only in other permitted clusters. Their last reports count,
    /// because a cluster that is lost sends no more. A selector that matches nothing is left to its agent to report.
    pub(crate) fn missing_members(&self, pool: PoolIx) -> Vec<MissingMember<'_>> {
        let fleet = self.q.fleet;
        let members_of = |pool: PoolIx| {
            let observed = self.q.view.pods.pools.get(pool.at())?;
            let is_known = !observed.members.is_empty() && !is_forbidden(fleet, self.q.mask, pool);
            is_known.then_some(&observed.members)
        };
        if !self.is_reported(pool) {
            return Vec::new();
        }
        let Some(own) = members_of(pool) else { return Vec::new() };
        let mut missing = Vec::new();
        for found_in in fleet.pools_of(fleet.kubernetes.pools[pool.at()].placement) {
            let absent = members_of(found_in).into_iter().flatten().filter(|name| !own.contains(name));
            missing.extend(absent.map(|name| MissingMember { name, found_in }));
        }
        missing
    }

    /// Whether the pool is a follower's, and no load may count on it however many of its pods are ready.
    pub(super) fn is_unusable_follower(&self, pool: PoolIx) -> bool {
        // Calls to a follower pass no proxy, so nothing could keep them from its pods on a forbidden node.
        let observed = self.q.view.pods.pools.get(pool.at());
        let has_forbidden_pods = observed.is_some_and(|observed| observed.has(ProblemKind::Forbidden));
        // A cluster that has traffic keeps it, because a new Deployment always reaches some cluster first.
        let is_incomplete = !self.pool_carries(pool) && self.lacks_serving_member(pool);
        self.q.fleet.placement_of(pool).is_follower() && (has_forbidden_pods || is_incomplete)
    }

    /// Whether the pool lacks a Deployment that the application has where it is served, so that its load may not rise.
    ///
    /// A lost cluster soon has no traffic, and its last report grows old. What it had then still counts if a cluster
    /// that reports has it too, and could take the load. Otherwise a part of the application is better than none.
    fn lacks_serving_member(&self, pool: PoolIx) -> bool {
        if self.q.fleet.placement_of(pool).is_optional {
            return false;
        }
        let missing = self.missing_members(pool);
        missing.iter().any(|member| {
            let replaces = |other: &MissingMember| other.name == member.name && !self.is_lost(other.found_in);
            let serves = self.pool_carries(member.found_in) && !self.has_failed(member.found_in);
            serves || (self.is_lost(member.found_in) && missing.iter().any(replaces))
        })
    }

    /// Whether a follower's cluster is silent or down. Probes find that out before its last report is too old.
    fn is_lost(&self, pool: PoolIx) -> bool {
        self.has_failed(pool) || !self.is_reported(pool)
    }

    /// Whether a leader in a follower's cluster is down or, as a fleet without a quorum sees an outage, unreachable.
    pub(super) fn has_failed(&self, pool: PoolIx) -> bool {
        let fleet = self.q.fleet;
        let region = fleet.cluster_of(pool).region;
        let fails = |endpoint: EndpointIx| {
            let service = fleet.endpoints[endpoint.at()].service;
            let is_cut = |group: usize| PathFailure::blocking(&self.q.health.paths, group.into(), service, region);
            self.health_of(endpoint) == Health::Down || (0..self.groups).any(|group| is_cut(group).is_some())
        };
        let leaders = leader_pools(fleet, pool);
        let mut endpoints = leaders.iter().filter_map(|leader| fleet.kubernetes.pools[leader.pool.at()].endpoint);
        endpoints.any(fails) || self.region_is_down(region)
    }

    fn is_reported(&self, pool: PoolIx) -> bool {
        self.q.view.pods.pools.get(pool.at()).is_some_and(|observed| observed.fresh)
    }

    pub(super) fn pool_carries(&self, pool: PoolIx) -> bool {
        let fleet = self.q.fleet;
        self.pods.carrying[self.pod_cell(fleet.kubernetes.pools[pool.at()].placement, fleet.cluster_of(pool).region)]
    }

    /// Gives each pool that has followers its [`Backing`]. The supply of every pool must be complete.
    pub(super) fn find_backing(&mut self) {
        let fleet = self.q.fleet;
        for (pool, _) in fleet.pools().filter(|(_, pool)| pool.endpoint.is_some()) {
            self.pods.supply[pool.at()].backing = self.backing_of(pool);
        }
    }

    fn backing_of(&self, pool: PoolIx) -> Option<Backing> {
        let fleet = self.q.fleet;
        let links = follower_pools(fleet, pool);
        if links.is_empty() {
            return None;
        }
        let leader = fleet.kubernetes.pools[pool.at()].placement;
        let region = fleet.cluster_of(pool).region;
        let own = Proportion::of_leader(fleet, leader);
        // The parts that limit the load now, and those that limit it once every obtainable pod is ready.
        let mut parts = vec![Part { supply: &self.pods.supply[pool.at()], proportion: own, taken: 0 }];
        let mut goal_parts = parts.clone();
        let mut load_max = Load::MAX;
        for link in links {
            if self.lacks_serving_member(link.pool) {
                load_max = self.pods.active_loads[self.pod_cell(leader, region)];
            }
            let follower = fleet.kubernetes.pools[link.pool.at()].placement;
            let supply = &self.pods.supply[link.pool.at()];
            let taken = self.taken_by_others(follower, leader, region, |_| 0).min(supply.claimed);
            let part = Part { supply, proportion: link.proportion, taken };
            if self.follower_limits(link.pool, leader, Counted::Ready) {
                parts.push(part);
            }
            if self.follower_limits(link.pool, leader, Counted::Obtainable) {
                goal_parts.push(part);
            }
        }
        let supported = parts.iter().map(|part| part.proportion.load_for(part.supply.ready)).min()?;
        let ready = supported.min(load_max);
        let obtainable = joint_limit(&goal_parts).min(load_max).max(ready);
        let followers = || parts[1..].iter().map(|part| part.supply);
        Some(Backing {
            ready,
            obtainable,
            ready_pods: u32::try_from(ready / own.load_for(1).max(1)).unwrap_or(u32::MAX),
            obtainable_pods: own.pods_for(obtainable),
            lacks_follower: followers().any(|supply| supply.observed.ready == 0),
            has_unobserved_follower: followers().any(|supply| !supply.observed.fresh),
            has_pinned_follower: followers().any(|supply| supply.fixed == Some(PoolStatus::Pinned)),
        })
    }

    /// The pods of `follower` in `region` that its leaders other than `leader` use. `load_of` gives the load of a
    /// backend there. The load of the active plan counts too, because proxies are still sending it.
    fn taken_by_others(
        &self,
        follower: PlacementIx,
        leader: PlacementIx,
        region: RegionIx,
        load_of: impl Fn(usize) -> Load,
    ) -> u32 {
        let fleet = self.q.fleet;
        let mut taken = 0_u32;
        for other in fleet.kubernetes.placements[follower.at()].leaders() {
            if other.placement == leader || self.serving_pools(other.placement, region).next().is_none() {
                continue;
            }
            let active = self.pods.active_loads[self.pod_cell(other.placement, region)];
            let load = load_of(self.backends.of_placement(other.placement)).max(active);
            let on_pods = load.saturating_sub(self.listed_capacity(other.placement, region));
            taken = taken.saturating_add(Proportion::of(fleet, *other).pods_for(on_pods));
        }
        taken
    }

    /// The load up to which shared followers let the weights of `backend` rise in `region`, now or in a goal, while
    /// each other backend has the load there that `load_of` gives.
    pub(crate) fn shared_limit(
        &self,
        backend: usize,
        region: RegionIx,
        goal: bool,
        load_of: impl Fn(usize) -> Load,
    ) -> Load {
        if self.pods.shared_followers.is_empty() || self.pod_limit(backend, region, goal) == Load::MAX {
            return Load::MAX;
        }
        let Some(placement) = self.backends.placement(backend) else { return Load::MAX };
        let fleet = self.q.fleet;
        let counted = if goal || self.q.assume != Assume::ReadyPods { Counted::Obtainable } else { Counted::Ready };
        let mut limit = Load::MAX;
        for follower in self.pods.shared_followers.iter().copied() {
            let leaders = fleet.kubernetes.placements[follower.at()].leaders();
            let Some(leader) = leaders.iter().find(|leader| leader.placement == placement) else { continue };
            let pools = fleet.pools_of(follower).filter(|pool| fleet.cluster_of(*pool).region == region);
            if !pools.clone().any(|pool| self.follower_limits(pool, placement, counted)) {
                continue;
            }
            let pods = pools.map(|pool| self.pods.supply[pool.at()].count(counted)).fold(0, u32::saturating_add);
            let left = pods.saturating_sub(self.taken_by_others(follower, placement, region, &load_of));
            limit = limit.min(Proportion::of(fleet, *leader).load_for(left));
        }
        // As with a workload's own pods, a falling count must not cause shedding.
        let active = self.pods.active_loads[self.pod_cell(placement, region)];
        limit.saturating_add(self.listed_capacity(placement, region)).max(active)
    }

    /// The load that the listed endpoints beside a workload's pods take. They do not call its followers.
    pub(crate) fn listed_capacity(&self, placement: PlacementIx, region: RegionIx) -> Load {
        let listed = self.pods.listed[self.pod_cell(placement, region)];
        Proportion::of_leader(self.q.fleet, placement).load_for(listed)
    }

    /// The pools of a workload in `region` that may get traffic.
    pub(crate) fn serving_pools(&self, placement: PlacementIx, region: RegionIx) -> impl Iterator<Item = PoolIx> {
        let fleet = self.q.fleet;
        fleet.pools_of(placement).filter(move |pool| {
            fleet.kubernetes.pools[pool.at()].endpoint.is_some() && fleet.cluster_of(*pool).region == region
        })
    }

    /// The pools in which a follower has no ready pod. The workload's own pods there may pass every probe, and still
    /// fail every request.
    pub(crate) fn incomplete_pools(&self) -> Vec<PoolIx> {
        let supplies = self.pods.supply.iter().enumerate();
        supplies.filter(|(_, supply)| supply.lacks_follower()).map(|(pool, _)| pool.into()).collect()
    }

    /// The (backend, region) pairs that have no traffic, and could serve none because a follower has no ready pod.
    pub(super) fn incomplete_locations(&self) -> Vec<(usize, RegionIx)> {
        let fleet = self.q.fleet;
        let can_serve = |pool: PoolIx| {
            let supply = &self.pods.supply[pool.at()];
            supply.observed.ready > 0 && !supply.lacks_follower()
        };
        let mut locations = Vec::new();
        for pool in self.incomplete_pools() {
            let placement = fleet.kubernetes.pools[pool.at()].placement;
            let region = fleet.cluster_of(pool).region;
            let cell = self.pod_cell(placement, region);
            let is_in_use = self.pods.carrying[cell] || self.pods.listed[cell] > 0;
            if !is_in_use && !self.serving_pools(placement, region).any(can_serve) {
                locations.push((self.backends.of_placement(placement), region));
            }
        }
        locations
    }
}
