//! Failures that have no Down verdict because too few probers can vote. `status`, `check` and the alerts share
//! these definitions.

use std::collections::BTreeSet;
use tidegate_api::UnhealthySubject;
use tidegate_api::render::counted;
use tidegate_controller::Model;
use tidegate_domain::{EndpointIx, Health, Mono, RegionIx, ServiceIx, Subject};
use tidegate_planner::health::Failures;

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
    let failures = Failures::of(fleet, &model.state, &model.reports, model.cycled);
    let excluded: BTreeSet<&EndpointIx> = model.plan.iter().flat_map(|plan| &plan.excluded_endpoints).collect();
    let is_routed = |endpoint: &EndpointIx| {
        let region = region_health(model, fleet.endpoints[endpoint.at()].region);
        matches!(region, Health::Healthy | Health::Degraded) && !excluded.contains(endpoint)
    };
    let failing: BTreeSet<EndpointIx> = failures.unconfirmed().filter(is_routed).collect();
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
