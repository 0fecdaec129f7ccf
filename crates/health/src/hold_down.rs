//! Waives and describes the hold-down of flapping endpoints. The delay itself is part of `transition`.
//!
//! One relapse is forgotten for every 16 times `upAfter` that the endpoint serves.

use crate::transition::PRESUMED_HEALTHY;
use std::collections::{BTreeMap, BTreeSet};
use tidegate_domain::{
    Alarm, Bps, ClassIx, CycleInput, CycleOutput, Endpoint, EndpointHealth, Finding, Fleet, Health, PathFailure,
    PlannerState, RegionIx, Serving,
};

/// The input to plan again from, if `output` holds down endpoints, paths or edges that are needed. An endpoint that
/// serves half of the time is better than none.
///
/// INVARIANT: a hold-down never keeps a class all-down or shed (test `last_region_is_not_held_down`).
#[must_use]
pub fn waived(input: &CycleInput, output: &CycleOutput) -> Option<CycleInput> {
    waived_for(input, output, || unserved_classes(&input.fleet, output))
}

/// The input without the hold-downs of the classes that share a region with one that is shed. A class that is kept out
/// of its own region may take the room that another needs. Only planning again shows whether that is so.
#[must_use]
pub fn waived_for_neighbours(input: &CycleInput, output: &CycleOutput) -> Option<CycleInput> {
    if !output.report.alarms.iter().any(|alarm| matches!(alarm, Alarm::Shedding { .. })) {
        return None;
    }
    waived_for(input, output, || neighbours_of_shed_classes(output))
}

fn neighbours_of_shed_classes(output: &CycleOutput) -> BTreeSet<ClassIx> {
    let splits = || output.state.plan.iter().flat_map(|plan| &plan.splits);
    let shed = splits().filter(|split| matches!(split.serving, Serving::Routed { shed } if shed > Bps::ZERO));
    let full: BTreeSet<RegionIx> = shed.flat_map(|split| &split.weights).map(|weight| weight.region).collect();
    let neighbours = splits().filter(|split| split.receivers().any(|region| full.contains(&region)));
    neighbours.map(|split| split.class).collect()
}

/// Waives the hold-down of what the `needy` classes could use.
fn waived_for(input: &CycleInput, output: &CycleOutput, needy: impl Fn() -> BTreeSet<ClassIx>) -> Option<CycleInput> {
    let fleet = &*input.fleet;
    let mut waived = waived_endpoints(input, output, &needy);
    let has_recovered =
        |p: &&PathFailure| p.healthy_since.is_some_and(|since| since + fleet.rules.up_after <= input.now);
    let unserved = std::cell::LazyCell::new(needy);
    for path in output.state.paths.iter().filter(has_recovered) {
        let serves = |c: &ClassIx| path.service.is_none_or(|s| s == fleet.classes[c.at()].service);
        if unserved.iter().any(|c| serves(c) && fleet.permits(*c, path.to)) {
            let paths = &mut waived.get_or_insert_with(|| input.clone()).state.paths;
            let same = paths.iter_mut().find(|p| (p.from, p.to, p.service) == (path.from, path.to, path.service));
            if let Some(same) = same {
                same.healthy_since = Some(PRESUMED_HEALTHY);
            }
        }
    }
    for target in needed_edge_targets(input, output) {
        let targets = &mut waived.get_or_insert_with(|| input.clone()).state.edges.targets;
        if let Some(health) = targets.get_mut(target) {
            health.healthy_since = Some(PRESUMED_HEALTHY);
        }
    }
    waived
}

/// The addresses that are only held down, of the edges that a DNS name without a usable one could use.
fn needed_edge_targets(input: &CycleInput, output: &CycleOutput) -> Vec<usize> {
    let fleet = &*input.fleet;
    let has_recovered = |target: &usize| {
        let health = &output.state.edges.targets[*target];
        health.is_held_down() && health.healthy_since.is_some_and(|since| since + fleet.rules.up_after <= input.now)
    };
    let mut needed = Vec::new();
    for alarm in &output.report.alarms {
        let Alarm::NameFailsOpen { name } = *alarm else { continue };
        for edge in fleet.ingress.names[name.at()].edges().filter(|edge| fleet.is_eligible(name, *edge)) {
            needed.extend(fleet.ingress.target_range(edge).filter(has_recovered));
        }
    }
    needed
}

fn waived_endpoints(
    input: &CycleInput,
    output: &CycleOutput,
    needy: impl Fn() -> BTreeSet<ClassIx>,
) -> Option<CycleInput> {
    let fleet = &*input.fleet;
    let state = &output.state;
    let endpoints = || fleet.endpoints.iter().zip(&state.endpoints);
    let has_recovered = |h: &EndpointHealth| {
        h.health == Health::Down && h.healthy_since.is_some_and(|since| since + fleet.rules.up_after <= input.now)
    };
    let is_held = |h: &EndpointHealth| has_recovered(h) && h.healthy_since != Some(PRESUMED_HEALTHY);
    if !state.endpoints.iter().any(is_held) {
        return None;
    }
    let unserved = needy();
    let is_needed = |e: &Endpoint| {
        fleet.services[e.service.at()].classes.iter().any(|c| unserved.contains(c) && fleet.permits(*c, e.region))
    };
    // Other services' endpoints can keep a needed endpoint's region or provider Down.
    let down_provider = |e: &Endpoint| is_down(state, e.region).then(|| fleet.provider_of(e.region));
    let needed = endpoints().filter(|(e, h)| has_recovered(h) && is_needed(e));
    let providers: BTreeSet<_> = needed.filter_map(|(e, _)| down_provider(e)).collect();
    let mut waived: Option<CycleInput> = None;
    for (i, (e, _)) in endpoints().enumerate().filter(|(_, (_, h))| is_held(h)) {
        let is_waived = is_needed(e) || down_provider(e).is_some_and(|provider| providers.contains(&provider));
        if !is_waived {
            continue;
        }
        let new_input = waived.get_or_insert_with(|| input.clone());
        if let Some(health) = new_input.state.endpoints.get_mut(i) {
            health.healthy_since = Some(PRESUMED_HEALTHY);
        }
    }
    waived
}

/// The classes that are all-down, shed, or routed to a region that their clients cannot reach.
fn unserved_classes(fleet: &Fleet, output: &CycleOutput) -> BTreeSet<ClassIx> {
    let mut classes = BTreeSet::new();
    for alarm in &output.report.alarms {
        if let Alarm::AllDown { class } | Alarm::Shedding { class, .. } = alarm {
            classes.insert(*class);
        }
    }
    for split in output.state.plan.iter().flat_map(|plan| &plan.splits) {
        let service = fleet.classes[split.class.at()].service;
        let is_cut = |region| PathFailure::blocking(&output.state.paths, split.group, service, region).is_some();
        if split.receivers().any(is_cut) {
            classes.insert(split.class);
        }
    }
    classes
}

fn is_down(state: &PlannerState, region: RegionIx) -> bool {
    state.regions.get(region.at()).is_some_and(|(health, _)| *health == Health::Down)
}

/// One finding for each endpoint that is held down, or a single one for a region that is Down as a whole.
#[must_use]
pub fn findings(state: &PlannerState, fleet: &Fleet) -> Vec<Finding> {
    let finding = |kind, name: String, health: &EndpointHealth| {
        let delay = health.recovery_delay(fleet.rules.up_after);
        let usual = fleet.rules.up_after;
        let evidence =
            format!("it failed again soon after recovering, so it must pass checks for {delay}, not {usual}");
        Finding { kind, site: None, name, status: "held down", since: health.since, evidence }
    };
    let mut found = Vec::new();
    let mut regions = BTreeMap::new();
    for (endpoint, health) in fleet.endpoints.iter().zip(&state.endpoints).filter(|(_, h)| h.is_held_down()) {
        if health.healthy_since == Some(PRESUMED_HEALTHY) {
            continue;
        }
        if is_down(state, endpoint.region) {
            regions.entry(endpoint.region).or_insert(health);
        } else {
            found.push(finding("endpoint", endpoint.name.to_string(), health));
        }
    }
    let regions =
        regions.into_iter().map(|(r, health)| finding("region", fleet.regions[r.at()].name.to_string(), health));
    regions.chain(found).collect()
}
