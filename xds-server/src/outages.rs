//! Failures that have no Down verdict because too few probers can vote, and the losses that those probers would miss.
//! `status`, `check` and the alerts share these definitions.

use std::collections::BTreeSet;
use tidegate_api::UnhealthySubject;
use tidegate_api::render::counted;
use tidegate_controller::Model;
use tidegate_domain::{EndpointIx, Fleet, Health, Mono, RegionIx, ServiceIx, Subject};
use tidegate_planner::health::unhandled_losses;

/// Maximum endpoints that `status` names. The rest are counted.
const NAMED_MAX: usize = 10;

pub(crate) fn region_health(model: &Model, region: RegionIx) -> Health {
    model.state.regions.get(region.at()).map_or(Health::Unknown, |(health, _)| *health)
}

/// The services and regions that have a path failure and an Unknown endpoint, but no endpoint known to be alive. Regions
/// that are Down are omitted.
pub(crate) fn unreachable_services(model: &Model) -> BTreeSet<(RegionIx, ServiceIx)> {
    let paths: BTreeSet<_> = model.state.paths.iter().map(|path| (path.to, path.service)).collect();
    let mut unknown = BTreeSet::new();
    let mut alive = BTreeSet::new();
    for (e, verdict) in model.fleet.endpoints.iter().zip(&model.state.endpoints) {
        // A path without a service fails for all services in the region.
        if paths.contains(&(e.region, None)) || paths.contains(&(e.region, Some(e.service))) {
            match verdict.health {
                Health::Healthy | Health::Degraded => _ = alive.insert((e.region, e.service)),
                Health::Unknown => _ = unknown.insert((e.region, e.service)),
                Health::Down => {}
            }
        }
    }
    unknown.difference(&alive).copied().filter(|(r, _)| region_health(model, *r) != Health::Down).collect()
}

/// The regions with an unreachable service and no endpoint known to be alive. Matches the rule
/// `TidegateRegionUnreachable`.
pub(crate) fn unreachable_regions(model: &Model) -> BTreeSet<RegionIx> {
    let mut regions: BTreeSet<RegionIx> = unreachable_services(model).into_iter().map(|(r, _)| r).collect();
    for (e, verdict) in model.fleet.endpoints.iter().zip(&model.state.endpoints) {
        if matches!(verdict.health, Health::Healthy | Health::Degraded) {
            regions.remove(&e.region);
        }
    }
    regions
}

/// Status entries for the endpoints that stay in routing although every reporting prober sees them failing. A region that
/// is Unknown or Down has its own entry.
pub(crate) fn failing_endpoints(model: &Model, now: Mono) -> Vec<UnhealthySubject> {
    let fleet = &model.fleet;
    let mut failing = tidegate_planner::unconfirmed_failures(fleet, &model.state, &model.reports, model.cycled);
    failing.retain(|e: &EndpointIx| {
        matches!(region_health(model, fleet.endpoints[e.at()].region), Health::Healthy | Health::Degraded)
            && model.plan.as_ref().is_none_or(|plan| !plan.excluded_endpoints.contains(e))
    });
    let entry = |what: String, since: Mono| UnhealthySubject {
        what,
        health: Health::Unknown.as_str().to_owned(),
        for_ms: now.since(since).0,
        evidence: "failing for every reporting prober, but without a quorum; still in routing".to_owned(),
    };
    let verdicts = model.verdicts.iter().filter(|v| matches!(v.subject, Subject::Endpoint(e) if failing.contains(&e)));
    let named = verdicts.clone().take(NAMED_MAX);
    let named = named.map(|v| entry(format!("endpoint {}", fleet.subject_name(v.subject)), v.since));
    let others_since = verdicts.skip(NAMED_MAX).map(|v| v.since).min();
    let others = others_since.map(|since| entry(counted(failing.len() - NAMED_MAX, "more endpoint"), since));
    named.chain(others).collect()
}

/// Describes the losses that the configured probers would detect, but those that can vote now would not.
pub(crate) fn unwatched_losses(model: &Model, now: Mono) -> Vec<String> {
    let fleet = &*model.fleet;
    let mut vantages = Vec::new();
    let mut silent = Vec::new();
    for (index, vantage) in fleet.vantages.iter().enumerate() {
        match model.ineligible_reason(index, now) {
            None => vantages.push(vantage.clone()),
            Some(_) => silent.push(&vantage.name),
        }
    }
    let Some(first) = silent.first() else { return Vec::new() };
    let mut remaining = Fleet { vantages, ..fleet.clone() };
    // A region that is already lost needs no prober, and is no place to fail over to.
    let unreachable = unreachable_regions(model);
    remaining.endpoints.retain(|e| !unreachable.contains(&e.region) && region_health(model, e.region) != Health::Down);
    let who = match silent.len() - 1 {
        0 => format!("prober {first}"),
        more => format!("probers {first} and {more} more"),
    };
    let configured: Vec<String> = unhandled_losses(fleet).collect();
    let new = unhandled_losses(&remaining).filter(|loss| !configured.contains(loss));
    // Each message ends with a remedy after `; `, which is to add a vantage. Here the vantages exist, so it is cut off.
    new.map(|loss| format!("{}, because {who} cannot vote", loss.split("; ").next().unwrap_or(&loss))).collect()
}
