//! Computes what followers support and need, independently of the planner.
//!
//! Loads have the unit of [`super::limits`], and tables of them are indexed by `backend * regions + region`.

use super::Lint;
use tidegate_domain::{ClassIx, FollowerSize, Leader, PlacementIx, PoolIx, ProblemKind, RegionIx};

const MILLI_RPS: u128 = 100_000_000;
const RATIO_UNIT: u128 = FollowerSize::RATIO_UNIT as u128;

/// The load that one of the leader's own pods takes.
fn leader_pod_load(lint: &Lint, leader: PlacementIx) -> u128 {
    let per_pod = lint.fleet.kubernetes.placements[leader.at()].per_pod();
    per_pod.map_or(1, |rate| u128::from(rate.0.max(1))) * MILLI_RPS
}

/// The leader's load that `pods` of a follower support.
fn supported(lint: &Lint, leader: Leader, pods: u128) -> u128 {
    match leader.size {
        FollowerSize::PerPod(rate) => pods.saturating_mul(u128::from(rate.0) * MILLI_RPS),
        FollowerSize::Ratio(ratio) => {
            let leader_pods = pods * RATIO_UNIT / u128::from(ratio.max(1));
            leader_pods.saturating_mul(leader_pod_load(lint, leader.placement))
        }
    }
}

/// The pods of a follower that the leader's `load` needs.
fn needed(lint: &Lint, leader: Leader, load: u128) -> u128 {
    match leader.size {
        FollowerSize::PerPod(rate) => load.div_ceil(u128::from(rate.0.max(1)) * MILLI_RPS),
        FollowerSize::Ratio(ratio) => {
            let leader_pods = load.div_ceil(leader_pod_load(lint, leader.placement));
            (leader_pods * u128::from(ratio)).div_ceil(RATIO_UNIT)
        }
    }
}

/// The ready pods of a follower. With `proven`, only those that a current report shows, and that the plan keeps.
fn ready(lint: &Lint, pool: PoolIx, proven: bool) -> u128 {
    let Some(observed) = lint.input.view.pods.pools.get(pool.at()) else { return 0 };
    if !proven {
        return u128::from(observed.ready);
    }
    let region = lint.fleet.cluster_of(pool).region;
    let classes = &lint.fleet.placement_of(pool).classes;
    let is_permitted = classes.iter().all(|c| lint.fleet.permits(*c, region) && lint.allowed_at_all(*c, region));
    if !observed.fresh || !is_permitted || may_be_unusable(lint, pool) {
        return 0;
    }
    let planned = lint.input.state.plan.as_ref().and_then(|plan| plan.replicas_of(pool));
    u128::from(observed.ready.min(planned.unwrap_or(u32::MAX)))
}

/// Whether a follower has pods on a forbidden node, or its label selector matches a Deployment only in another cluster.
fn may_be_unusable(lint: &Lint, pool: PoolIx) -> bool {
    if lint.input.view.pods.pools.get(pool.at()).is_some_and(|observed| observed.has(ProblemKind::Forbidden)) {
        return true;
    }
    let members = |pool: PoolIx| lint.input.view.pods.pools.get(pool.at()).into_iter().flat_map(|o| &o.members);
    let mut anywhere = lint.fleet.pools_of(lint.fleet.kubernetes.pools[pool.at()].placement).flat_map(members);
    anywhere.any(|name| members(pool).all(|own| own != name))
}

/// Whether the pods of a follower's `pool` may be disregarded: it is optional, or it has none and the traffic of `leader`
/// has no other cluster to go to that certainly has some.
fn is_excused(lint: &Lint, pool: PoolIx, leader: PlacementIx) -> bool {
    let fleet = lint.fleet;
    if lint.input.view.pods.pools.get(pool.at()).is_some_and(|observed| observed.has(ProblemKind::Forbidden)) {
        return false;
    }
    if fleet.placement_of(pool).is_optional {
        return true;
    }
    if ready(lint, pool, true) > 0 {
        return false;
    }
    let classes = &fleet.kubernetes.placements[leader.at()].classes;
    let mut earlier = lint.input.state.plan.iter().flat_map(|plan| &plan.splits);
    let was_shed = earlier.any(|split| classes.contains(&split.class) && super::shed(split) > 0);
    let mut others = fleet.pools_of(fleet.kubernetes.pools[pool.at()].placement);
    was_shed || !others.any(|other| ready(lint, other, true) > 0 && is_open(lint, other))
}

/// Whether every leader is healthy, reachable and undrained in the region of a follower's `pool`.
fn is_open(lint: &Lint, pool: PoolIx) -> bool {
    let region = lint.fleet.cluster_of(pool).region;
    let is_cut = lint.cut.iter().any(|(_, to, _)| *to == region);
    !is_cut
        && lint.fleet.placement_of(pool).classes.iter().all(|class| {
            let site = lint.site(*class, region);
            site.total > 0 && site.healthy == site.total && !lint.is_drained(*class, region)
        })
}

/// The load that the scarcest follower supports in the cluster of a leader's `pool`. Unlimited without followers.
pub(super) fn capacity(lint: &Lint, pool: PoolIx, proven: bool) -> u128 {
    let own = lint.fleet.kubernetes.pools[pool.at()];
    let limits = lint.fleet.followers_of(own.placement).filter_map(|(follower, size)| {
        let pool = lint.fleet.pool_in(follower, own.cluster)?;
        if !proven && is_excused(lint, pool, own.placement) {
            return None;
        }
        let pods = ready(lint, pool, proven);
        Some(supported(lint, Leader { placement: own.placement, size }, pods))
    });
    limits.min().unwrap_or(u128::MAX)
}

/// Whether a follower of the pool behind `endpoint` has no ready pod in its cluster.
pub(super) fn is_incomplete(lint: &Lint, endpoint: usize) -> bool {
    let fleet = lint.fleet;
    let Some(own) = fleet.kubernetes.pools.iter().find(|pool| pool.endpoint.is_some_and(|e| e.at() == endpoint)) else {
        return false;
    };
    let mut pools = fleet.followers_of(own.placement).filter_map(|(follower, _)| fleet.pool_in(follower, own.cluster));
    pools.any(|pool| ready(lint, pool, false) == 0 || may_be_unusable(lint, pool))
}

/// Whether a follower of the class's workload has no ready pod in some cluster of `region`.
pub(super) fn lacks_part(lint: &Lint, class: ClassIx, region: RegionIx) -> bool {
    let Some(placement) = lint.backends.placement(lint.backends.of_class(class)) else { return false };
    let pools = serving_pools(lint, placement, region);
    let mut endpoints = pools.iter().filter_map(|pool| lint.fleet.kubernetes.pools[pool.at()].endpoint);
    endpoints.any(|endpoint| is_incomplete(lint, endpoint.at()))
}

/// The pools of a leader in `region` that may get traffic.
fn serving_pools(lint: &Lint, leader: PlacementIx, region: RegionIx) -> Vec<PoolIx> {
    let fleet = lint.fleet;
    let pools = fleet.pools_of(leader).filter(|pool| fleet.kubernetes.pools[pool.at()].endpoint.is_some());
    pools.filter(|pool| fleet.cluster_of(*pool).region == region).collect()
}

/// Whether the leader's service has listed endpoints in `region`. They take load without calling a follower.
fn has_listed(lint: &Lint, leader: PlacementIx, region: RegionIx) -> bool {
    super::pods::listed(lint, leader, region).next().is_some()
}

/// The load of `backend` in `region` that its shared followers support beside their other leaders. `load_at` gives the
/// load of a site. The result is a lower bound with `proven`, and otherwise an upper one.
pub(super) fn shared_capacity(
    lint: &Lint,
    backend: usize,
    region: RegionIx,
    proven: bool,
    load_at: impl Fn(usize) -> u128,
) -> u128 {
    let fleet = lint.fleet;
    let Some(placement) = lint.backends.placement(backend) else { return u128::MAX };
    let mut capacity = u128::MAX;
    for (follower, size) in fleet.followers_of(placement) {
        let leaders = fleet.kubernetes.placements[follower.at()].leaders();
        if leaders.len() == 1 || (!proven && has_listed(lint, placement, region)) {
            continue;
        }
        let pools = fleet.pools_of(follower).filter(|pool| fleet.cluster_of(*pool).region == region);
        if !proven && pools.clone().all(|pool| is_excused(lint, pool, placement)) {
            continue;
        }
        let mut left: u128 = pools.map(|pool| ready(lint, pool, proven)).sum();
        for other in leaders.iter().filter(|other| other.placement != placement) {
            let may_be_elsewhere = !proven && has_listed(lint, other.placement, region);
            if may_be_elsewhere || serving_pools(lint, other.placement, region).is_empty() {
                continue;
            }
            let load = load_at(lint.backends.of_placement(other.placement) * fleet.regions.len() + region.at());
            // The planner rounds its loads down last of all, so it may have counted one more pod for the other leader.
            left = left.saturating_sub(needed(lint, *other, load) + u128::from(proven));
        }
        capacity = capacity.min(supported(lint, Leader { placement, size }, left));
    }
    capacity
}

/// The pods that a follower's `pool` certainly needs for `loads`: those for each leader that has no other place in the
/// region. Zero for any other workload.
pub(super) fn pods_in_use(lint: &Lint, pool: PoolIx, loads: &[u128]) -> u128 {
    let fleet = lint.fleet;
    let cluster = fleet.kubernetes.pools[pool.at()].cluster;
    let region = fleet.cluster_of(pool).region;
    let mut pods = 0;
    for leader in fleet.placement_of(pool).leaders() {
        let [only] = serving_pools(lint, leader.placement, region)[..] else { continue };
        if fleet.kubernetes.pools[only.at()].cluster == cluster && !has_listed(lint, leader.placement, region) {
            let load = loads[lint.backends.of_placement(leader.placement) * fleet.regions.len() + region.at()];
            pods += needed(lint, *leader, load);
        }
    }
    pods
}
