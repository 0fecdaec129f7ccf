//! Turns the finished ledger into a plan: weights, spill orders and excluded endpoints.

use super::ledger::{Ledger, was_listed, weights};
use crate::context::{Action, Location, LocationStatus, PlanningContext, SplitMode};
use crate::health::PRESUMED_HEALTHY;
use std::collections::BTreeSet;
use tidegate_domain::{
    Bps, ClassIx, ClassSplit, EndpointIx, Health, MoveKind, Plan, PoolIx, RegionIx, Serving, Weight,
};

/// Builds the complete plan from a ledger. A split whose row did not change keeps exactly its current weights.
pub(crate) fn write(cx: &PlanningContext, before: &Ledger, after: &Ledger, rewrite: &[bool]) -> Plan {
    let mut splits = Vec::with_capacity(cx.splits());
    let mut spill_buffer = Vec::with_capacity(cx.regions);
    for (split, rewrite) in rewrite.iter().enumerate() {
        let class = cx.class_of(split);
        let group = cx.group_of(split);
        let closed = |serving| ClassSplit { class, group, serving, weights: Vec::new(), spill: Vec::new() };
        splits.push(match cx.mode[split] {
            SplitMode::WrongJurisdiction => closed(Serving::WrongJurisdiction),
            SplitMode::NoRegion => closed(Serving::NoRegion),
            SplitMode::Open | SplitMode::AllDown => {
                let same = !rewrite
                    && before.row(split) == after.row(split)
                    && before.unplaced[split] == after.unplaced[split];
                let (serving, weights) = match cx.active_split(split) {
                    Some(old) if same => (old.serving, old.weights.clone()),
                    Some(_) | None => shares(cx, after, split),
                };
                let spill = spill(cx, split, &weights, &mut spill_buffer);
                ClassSplit { class, group, serving, weights, spill }
            }
        });
    }
    let mut excluded_endpoints = excluded_endpoints(cx, &splits);
    exclude_incomplete(cx, &mut excluded_endpoints);
    let down_backends = down_backends(cx, &splits);
    Plan { fleet: cx.q.fleet.revision, down_backends, splits, excluded_endpoints, ..Plan::default() }
}

/// The classes of weighted backends whose requests all go to regions that are down, at every client group.
fn down_backends(cx: &PlanningContext, splits: &[ClassSplit]) -> Vec<ClassIx> {
    let fleet = cx.q.fleet;
    let routes = fleet.services.iter().flat_map(|service| &service.routes);
    let weighted: BTreeSet<_> =
        routes.flat_map(|route| &route.options.weighted_backends).map(|backend| &backend.service).collect();
    if weighted.is_empty() {
        return Vec::new();
    }
    let mut down = BTreeSet::new();
    let mut serving = BTreeSet::new();
    for (index, split) in splits.iter().enumerate() {
        for region in split.receivers() {
            let has_failed =
                cx.location(index, region).status == LocationStatus::Down || cx.failed_path(index, region).is_some();
            if has_failed && !cx.is_held(cx.service_of(index)) {
                down.insert(split.class);
            } else {
                serving.insert(split.class);
            }
        }
    }
    down.retain(|class| !serving.contains(class));
    down.retain(|class| weighted.contains(&fleet.services[fleet.classes[class.at()].service.at()].name));
    down.into_iter().collect()
}

/// Converts one split to the form used in the plan.
fn shares(cx: &PlanningContext, ledger: &Ledger, split: usize) -> (Serving, Vec<Weight>) {
    let amounts: Vec<u64> = ledger.row(split).iter().map(|b| u64::from(*b)).collect();
    let mut weights = weights(&amounts);
    if weights.is_empty() {
        // Everything is shed. The weights say where the first request goes once something fits again.
        let live = |r: &&RegionIx| {
            let location = cx.location(split, **r);
            cx.is_candidate(split, **r) && location.drain.is_none() && !location.status.permits(Action::LeaveAtOnce)
        };
        weights.extend(cx.ranked(split).iter().find(live).map(|r| Weight { region: *r, share: Bps::FULL }));
    }
    (Serving::Routed { shed: Bps::clamped(u64::from(ledger.unplaced[split])) }, weights)
}

/// The regions to which the data plane may fail over on its own: the other permitted, undrained ones, grouped by ring.
/// Those that are known to fail are listed only when nothing else is left, and then last. `order` is scratch space.
fn spill(cx: &PlanningContext, split: usize, weights: &[Weight], order: &mut Vec<RegionIx>) -> Vec<Vec<RegionIx>> {
    order.clear();
    let all_down = cx.mode[split] == SplitMode::AllDown;
    let view = cx.split_view(split);
    let is_recovering = cx.has_recovering_endpoint(cx.service_of(split));
    for region in cx.ranked(split).iter().copied().filter(|region| view.may(*region, MoveKind::Safety)) {
        let location = view.location(region);
        let fit = match location.status {
            LocationStatus::Empty => continue,
            LocationStatus::Down | LocationStatus::Unreachable => false,
            // Losing sight of a region does not bring it back.
            LocationStatus::Unknown if !cx.q.health.awaits_first_quorum(location.first.at()) => {
                was_listed(cx, split, region)
            }
            LocationStatus::Healthy | LocationStatus::Degraded | LocationStatus::Unknown | LocationStatus::Held => {
                !is_recovering || cx.may_join_spill(split, region) || was_listed(cx, split, region)
            }
        };
        let open = location.drain.is_none() && !location.starting;
        if open && (fit || all_down) && !weights.iter().any(|w| w.region == region) {
            order.push(region);
        }
    }
    let fails = |r: &RegionIx| {
        all_down && (view.location(*r).status == LocationStatus::Down || cx.failed_path(split, *r).is_some())
    };
    if all_down {
        order.sort_by_key(fails);
    }
    let is_same_tier = |a: &RegionIx, b: &RegionIx| view.ring(*a) == view.ring(*b) && fails(a) == fails(b);
    order.chunk_by(is_same_tier).map(<[RegionIx]>::to_vec).collect()
}

/// The endpoints to exclude in regions that the plan uses: those that are Down or ejected as outliers while siblings
/// are alive.
///
/// During a mass-failure hold, only endpoints that were already excluded stay so. An endpoint that responds again is
/// not newly excluded. An excluded endpoint stays excluded while it is Unknown. The last endpoint of a region is never
/// excluded.
fn excluded_endpoints(cx: &PlanningContext, splits: &[ClassSplit]) -> Vec<EndpointIx> {
    let before = cx.q.state.plan.as_ref().map(|p| p.excluded_endpoints.as_slice()).unwrap_or_default();
    if cx.all_up && before.is_empty() {
        return Vec::new();
    }
    let mut used = vec![false; cx.backends.count() * cx.regions];
    for s in splits {
        let backend = cx.backends.of_class(s.class);
        for r in s.weights.iter().map(|w| w.region).chain(s.spill.iter().flatten().copied()) {
            used[backend * cx.regions + r.at()] = true;
        }
    }
    let is = |i: usize, health: Health| cx.health_of(i.into()) == health;
    let idle = cx.q.health.idle_endpoints(cx.q.fleet);
    let members = || cx.backends.members(cx.q.fleet).filter(|(i, ..)| !idle.contains(i));
    let mut all = Vec::new();
    for (i, e, backend) in members() {
        if !used[backend * cx.regions + e.region.at()] || is(i, Health::Healthy) {
            continue;
        }
        let was_excluded = before.binary_search(&i.into()).is_ok() && !is_false_alarm(cx, i.into());
        if should_exclude(cx, i.into(), cx.location_of(backend, e.region), was_excluded) {
            all.push(i);
        }
    }
    all.sort_unstable();
    all.dedup();
    // Where no endpoint would remain, those that are not Down stay in.
    if all.iter().any(|i| !is(*i, Health::Down)) {
        let sites = || members().map(|(i, e, backend)| (i, backend * cx.regions + e.region.at()));
        let mut remains = vec![false; used.len()];
        for (i, site) in sites() {
            remains[site] |= all.binary_search(&i).is_err();
        }
        let last: BTreeSet<usize> =
            sites().filter(|(_, site)| used[*site] && !remains[*site]).map(|(i, _)| i).collect();
        all.retain(|i| is(*i, Health::Down) || !last.contains(i));
    }
    all.into_iter().map(Into::into).collect()
}

/// Adds the pools in which a follower has no ready pod, if another cluster of the region has the whole application.
///
/// Weights are by region, and proxies spread a region's requests over all its ready pods. Without this, such a pool
/// would get its share and fail it.
fn exclude_incomplete(cx: &PlanningContext, excluded: &mut Vec<EndpointIx>) {
    let fleet = cx.q.fleet;
    let before = cx.q.state.plan.as_ref().map(|p| p.excluded_endpoints.as_slice()).unwrap_or_default();
    let healthy_endpoint = |pool: PoolIx| {
        let is_idle = cx.q.health.idle.get(pool.at()).copied().unwrap_or(false);
        let endpoint = fleet.kubernetes.pools[pool.at()].endpoint?;
        (!is_idle && cx.health_of(endpoint) == Health::Healthy).then_some(endpoint)
    };
    for pool in cx.incomplete_pools() {
        let Some(endpoint) = healthy_endpoint(pool) else { continue };
        let is_unobserved = cx.pods.supply[pool.at()].backing.is_some_and(|backing| backing.has_unobserved_follower);
        if is_unobserved && before.binary_search(&endpoint).is_err() {
            continue;
        }
        let is_complete = |other: PoolIx| {
            let is_included =
                healthy_endpoint(other).is_some_and(|endpoint| excluded.binary_search(&endpoint).is_err());
            is_included && !cx.pods.supply[other.at()].lacks_follower()
        };
        let placement = fleet.kubernetes.pools[pool.at()].placement;
        let has_complete_sibling = cx.serving_pools(placement, fleet.cluster_of(pool).region).any(is_complete);
        if has_complete_sibling && let Err(at) = excluded.binary_search(&endpoint) {
            excluded.insert(at, endpoint);
        }
    }
}

/// Whether the endpoint was only the first to fail a check that all others now fail too, while requests succeed.
fn is_false_alarm(cx: &PlanningContext, endpoint: EndpointIx) -> bool {
    let service = cx.q.fleet.endpoints[endpoint.at()].service;
    let Some((_, first_down)) = cx.q.health.undone_services.iter().find(|(undone, _)| *undone == service) else {
        return false;
    };
    cx.safety_on && cx.q.health.endpoints[endpoint.at()].since >= *first_down
}

/// Whether to exclude an endpoint that is not Healthy, given its `location`.
fn should_exclude(cx: &PlanningContext, endpoint: EndpointIx, location: &Location, was_excluded: bool) -> bool {
    let status = location.status;
    let health = cx.health_of(endpoint);
    let is_held = cx.is_held(cx.q.fleet.endpoints[endpoint.at()].service);
    let healthy_since = cx.q.health.endpoints.get(endpoint.at()).and_then(|h| h.healthy_since);
    let responds_again = healthy_since.is_some();
    let acts_on_down = (!is_held && !responds_again)
        || was_excluded
        || cx.q.view.is_endpoint_drained(endpoint)
        || (cx.safety_on && cx.q.view.cost.is_evicted(endpoint));
    let is_ejected = cx.q.health.is_ejected(endpoint) && (!is_held || was_excluded);
    // A class that fails open to a Down region is still served by the endpoints that are Down only with the region.
    // A swept endpoint may be Down there only for want of a result.
    let has_failed =
        || healthy_since != Some(PRESUMED_HEALTHY) && (was_excluded || !cx.q.fleet.probing.is_swept(endpoint));
    let has_spared_sibling = status == LocationStatus::Down && location.spared > 0 && has_failed();
    let has_live_sibling = status.permits(Action::RemoveEndpoints) || has_spared_sibling;
    if has_live_sibling && ((health == Health::Down && acts_on_down) || is_ejected) {
        return true;
    }
    let is_undetermined = health == Health::Unknown || (health == Health::Down && status == LocationStatus::Held);
    was_excluded && is_undetermined && !matches!(status, LocationStatus::Down | LocationStatus::Empty)
}
