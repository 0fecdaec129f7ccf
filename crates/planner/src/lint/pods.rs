//! Checks the replica counts for residency (I6) and safe scale-down (I17), and computes the load that ready pods allow.

use super::{Lint, LintRule, followers};
use std::collections::BTreeSet;
use tidegate_domain::{CycleInput, Health, PlacementIx, PoolIx, RegionIx};

/// The load that the pods and listed endpoints of `backend` can take in `region`, or `None` if pods do not limit it.
/// With `proven`, counts only those that probes find healthy and that the plan keeps. A cluster takes no more than
/// the workload's followers there support.
pub(super) fn capacity(lint: &Lint, backend: usize, region: RegionIx, proven: bool) -> Option<u128> {
    let fleet = lint.fleet;
    let placement = lint.backends.placement(backend)?;
    let per_pod = fleet.kubernetes.placements[placement.at()].per_pod()?;
    let volumes = fleet.kubernetes.placements[placement.at()].volumes.as_ref();
    if let Some((site, volumes)) = lint.input.view.pods.volume_site(placement).zip(volumes) {
        let pods = if fleet.cluster_of(site.holder).region == region { volumes.replicas } else { 0 };
        return Some(u128::from(pods).saturating_mul(pod_load(per_pod.0)));
    }
    let counts = |e: usize| !proven || lint.health.get(e).is_some_and(|h| h.health == Health::Healthy);
    let by_pool = pools_in(lint, placement, region).filter_map(|pool| {
        let endpoint = fleet.kubernetes.pools[pool.at()].endpoint?;
        let ready = lint.input.view.pods.pools.get(pool.at()).map_or(0, |o| o.reachable());
        let planned_replicas = match &lint.input.state.plan {
            Some(plan) if proven => plan.replicas_of(pool),
            Some(_) | None => None,
        };
        let pods = if counts(endpoint.at()) { u128::from(ready.min(planned_replicas.unwrap_or(u32::MAX))) } else { 0 };
        Some(pods.saturating_mul(pod_load(per_pod.0)).min(followers::capacity(lint, pool, proven)))
    });
    let of_pods = by_pool.reduce(u128::saturating_add)?;
    let listed = listed(lint, placement, region).filter(|e| counts(*e)).count() as u128;
    // Listed endpoints without a proven pod beside them are bounded by the region's capacity alone, as in the planner.
    let may_be_alone = !proven && listed > 0 && capacity(lint, backend, region, true)? <= listed * pod_load(per_pod.0);
    (!may_be_alone).then(|| of_pods.saturating_add(listed * pod_load(per_pod.0)))
}

/// The endpoints that may get no traffic, because another cluster holds their workload's volumes (I18).
pub(super) fn without_volumes(input: &CycleInput) -> BTreeSet<usize> {
    let pools = input
        .fleet
        .pools()
        .filter(|(index, pool)| input.view.pods.volume_site(pool.placement).is_some_and(|site| site.holder != *index));
    pools.filter_map(|(_, pool)| Some(pool.endpoint?.at())).collect()
}

/// Converts milli-rps to the unit of load: milli-rps × basis points × basis points.
fn pod_load(milli_rps: u64) -> u128 {
    u128::from(milli_rps) * 100_000_000
}

fn pools_in<'a>(lint: &Lint<'a>, placement: PlacementIx, region: RegionIx) -> impl Iterator<Item = PoolIx> + use<'a> {
    let fleet = lint.fleet;
    fleet.pools_of(placement).filter(move |pool| fleet.cluster_of(*pool).region == region)
}

/// The listed endpoints that serve alongside a workload's pods in a region.
pub(super) fn listed<'a>(lint: &'a Lint<'a>, placement: PlacementIx, region: RegionIx) -> impl Iterator<Item = usize> {
    let service = lint.backends.service(lint.backends.of_placement(placement));
    lint.endpoints_of(service).iter().copied().filter(move |index| {
        let endpoint = &lint.fleet.endpoints[*index];
        endpoint.region == region && !endpoint.is_discovered()
    })
}

/// Checks every change of the desired replicas. `loads` is indexed by backend × region.
pub(super) fn check(lint: &mut Lint, loads: &[u128]) {
    let fleet = lint.fleet;
    let plan = lint.plan;
    let input = lint.input;
    let sorted = plan.replicas.windows(2).all(|pair| pair[0].pool < pair[1].pool);
    if !sorted || plan.replicas.iter().any(|r| r.pool.at() >= fleet.kubernetes.pools.len()) {
        return lint.report(LintRule::Shape, None, None, "the replicas are unsorted or name an unknown pool");
    }
    let observed = |pool: PoolIx| input.view.pods.pools.get(pool.at()).cloned().unwrap_or_default();
    for wanted in &plan.replicas {
        let placement = fleet.placement_of(wanted.pool);
        let region = fleet.cluster_of(wanted.pool).region;
        let index = fleet.kubernetes.pools[wanted.pool.at()].placement;
        let now = observed(wanted.pool);
        let planned = input.state.plan.as_ref().and_then(|p| p.replicas_of(wanted.pool));
        let before = planned.unwrap_or(now.replicas.min(now.autoscaler_min.unwrap_or(u32::MAX)));
        let permitted = fleet.permits_application(index, region)
            && placement.classes.iter().all(|c| lint.allowed_at_all(*c, region));
        let remaining_by_pool = pools_in(lint, index, region).map(|p| {
            if p == wanted.pool {
                wanted.count
            } else if wanted.count < now.ready {
                // Ready pods may be given up only for ready pods.
                observed(p).ready
            } else {
                plan.replicas_of(p).unwrap_or(0).max(observed(p).ready)
            }
        });
        let listed_endpoints = listed(lint, index, region).count() as u128;
        let remaining = remaining_by_pool.map(u128::from).sum::<u128>() + listed_endpoints;
        let load = loads[lint.backends.of_placement(index) * fleet.regions.len() + region.at()];
        let violation = if !permitted {
            let is_scaled_up = wanted.count > planned.unwrap_or(0);
            is_scaled_up.then_some((LintRule::Permitted, "is scaled up where residency forbids it"))
        } else if wanted.count >= before {
            None
        } else if !now.fresh {
            Some((LintRule::ScaleDown, "is scaled down without a current report"))
        } else if wanted.count < placement.min_replicas {
            Some((LintRule::ScaleDown, "is scaled below its minimum"))
        } else if placement.per_pod().is_some_and(|each| remaining.saturating_mul(pod_load(each.0)) < load) {
            Some((LintRule::ScaleDown, "is scaled below what its traffic needs"))
        } else if u128::from(wanted.count) < followers::pods_in_use(lint, wanted.pool, loads) {
            Some((LintRule::ScaleDown, "is scaled below what the workloads that it follows need"))
        } else {
            None
        };
        if let Some((rule, message)) = violation {
            lint.report(rule, None, Some(region), &format!("{} {message}", fleet.pool_name(wanted.pool)));
        }
    }
}
