//! Derives weights from the pods that run, for traffic that Tidegate has not routed yet.
//!
//! Requests are taken to be spread like the ready pods, and a listed endpoint beside them counts as one pod. A service
//! without a Placement has no such measure, and gets an ordinary first plan.
//!
//! The result has no replicas. The next cycle therefore takes over each pool's real count, and treats pods in a
//! forbidden cluster like any that Tidegate did not start: they get no traffic and raise an alarm.

use crate::context::supply::is_forbidden;
use crate::draft::ledger::weights;
use std::cmp::Reverse;
use std::collections::BTreeMap;
use tidegate_domain::{
    Bps, ClassIx, ClassSplit, CycleInput, DisplacedShare, EndpointHealth, Fleet, GroupIx, Health, PlacementIx, Plan,
    PoolState, RegionIx, Serving, Weight,
};

/// The permitted pods of one workload, by region.
struct PodCounts {
    serving: Vec<u64>,
    /// Also those of pools that have failed.
    usual: Vec<u64>,
}

/// Replaces what the state has planned for the chosen classes by the layout of the pods in the view.
pub fn start_from_pods(input: &mut CycleInput, is_chosen: impl Fn(ClassIx) -> bool) {
    let fleet = &*input.fleet;
    let mut plan = input.state.plan.take().unwrap_or_else(|| Plan { fleet: fleet.revision, ..Plan::default() });
    let mut splits: BTreeMap<(ClassIx, GroupIx), ClassSplit> =
        plan.splits.into_iter().map(|split| ((split.class, split.group), split)).collect();
    input.state.before_downs.clear();
    input.state.ramps.retain(|ramp| !is_chosen(ramp.class));
    input.state.detours.retain(|detour| !is_chosen(detour.class));
    input.state.displaced.retain(|share| !is_chosen(share.class));
    for (index, placement) in fleet.kubernetes.placements.iter().enumerate() {
        if placement.per_pod().is_none() {
            continue;
        }
        for class in placement.classes.iter().copied().filter(|class| is_chosen(*class)) {
            let counts = count_pods(input, index.into(), class);
            for group in permitted_groups(fleet, class) {
                let weights = group_weights(fleet, class, group, &counts.serving);
                // A region that has failed gets its share back as after any other outage.
                for Weight { region, share } in group_weights(fleet, class, group, &counts.usual) {
                    if counts.serving[region.at()] == 0 {
                        input.state.displaced.push(DisplacedShare { class, group, region, share });
                    }
                }
                if !weights.is_empty() {
                    let serving = Serving::Routed { shed: Bps::ZERO };
                    splits.insert((class, group), ClassSplit { class, group, serving, weights, spill: Vec::new() });
                }
            }
        }
    }
    input.state.displaced.sort_unstable();
    plan.splits = splits.into_values().collect();
    plan.measured_shed.retain(|entry| !is_chosen(entry.class));
    forget_assumed_pods(input, &mut plan, is_chosen);
    input.state.plan = Some(plan);
}

fn forget_assumed_pods(input: &mut CycleInput, plan: &mut Plan, is_chosen: impl Fn(ClassIx) -> bool) {
    let CycleInput { fleet, state, view, .. } = input;
    let is_affected = |pool| fleet.placement_of(pool).classes.iter().any(|class| is_chosen(*class));
    plan.replicas.retain(|wanted| !is_affected(wanted.pool));
    state.pools.resize(fleet.kubernetes.pools.len(), PoolState::default());
    for (index, pool) in fleet.pools().filter(|(index, _)| is_affected(*index)) {
        let is_empty = view.pods.pools.get(index.at()).is_none_or(|pods| pods.replicas == 0 && pods.ready == 0);
        state.pools[index.at()] = PoolState { idle: is_empty && pool.endpoint.is_some(), ..PoolState::default() };
        if is_empty && let Some(verdict) = pool.endpoint.and_then(|endpoint| state.endpoints.get_mut(endpoint.at())) {
            *verdict = EndpointHealth::default();
        }
    }
}

fn permitted_groups(fleet: &Fleet, class: ClassIx) -> impl Iterator<Item = GroupIx> {
    (0..fleet.groups.len()).map(GroupIx::from).filter(move |group| fleet.permits_group(class, *group))
}

fn count_pods(input: &CycleInput, placement: PlacementIx, class: ClassIx) -> PodCounts {
    let CycleInput { fleet, mask, state, view, .. } = input;
    let mut serving = vec![0_u64; fleet.regions.len()];
    for endpoint in fleet.endpoints_of(fleet.classes[class.at()].service) {
        serving[endpoint.region.at()] += u64::from(!endpoint.is_discovered() && fleet.permits(class, endpoint.region));
    }
    let mut usual = serving.clone();
    for pool in fleet.pools_of(placement).filter(|pool| !is_forbidden(fleet, mask, *pool)) {
        let Some(endpoint) = fleet.kubernetes.pools[pool.at()].endpoint else { continue };
        let Some(observed) = view.pods.pools.get(pool.at()) else { continue };
        let region = fleet.cluster_of(pool).region.at();
        let is_down = state.endpoints.get(endpoint.at()).is_some_and(|verdict| verdict.health == Health::Down);
        // Users reach pods for which Tidegate has no address, but its proxies could not.
        let ready = if fleet.is_observing() { observed.ready } else { observed.reachable() };
        if is_down || ready == 0 {
            usual[region] += u64::from(observed.replicas);
        } else {
            serving[region] += u64::from(ready);
            usual[region] += u64::from(ready);
        }
    }
    if fleet.is_single_cluster(placement) || fleet.is_single_site(class) {
        keep_largest(fleet, &mut serving);
        usual.clone_from(&serving);
    }
    PodCounts { serving, usual }
}

/// Keeps only the region with the most pods, or the cheapest of those.
fn keep_largest(fleet: &Fleet, pods: &mut [u64]) {
    let largest = (0..pods.len()).min_by_key(|at| (Reverse(pods[*at]), fleet.regions[*at].cost_per_million));
    for (at, count) in pods.iter_mut().enumerate() {
        if Some(at) != largest {
            *count = 0;
        }
    }
}

/// A group uses its nearest pods. All groups share the pods that are nearest to none of them.
fn group_weights(fleet: &Fleet, class: ClassIx, group: GroupIx, pods: &[u64]) -> Vec<Weight> {
    let used: Vec<RegionIx> = (0..pods.len()).filter(|at| pods[*at] > 0).map(RegionIx::from).collect();
    let is_nearest =
        |to: GroupIx, region: RegionIx| used.iter().all(|other| fleet.ring(to, region) <= fleet.ring(to, *other));
    let mut amounts = pods.to_vec();
    for &region in &used {
        if !is_nearest(group, region) && permitted_groups(fleet, class).any(|other| is_nearest(other, region)) {
            amounts[region.at()] = 0;
        }
    }
    weights(&amounts)
}
