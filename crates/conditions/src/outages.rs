//! Failures that no verdict on a location shows: single endpoints, and those on which too few probers can vote.

use std::collections::{BTreeMap, BTreeSet};
use tidegate_api::render::counted;
use tidegate_api::render::readiness::abridged;
use tidegate_api::{UnhealthyKind, UnhealthySubject};
use tidegate_controller::Model;
use tidegate_domain::{Bps, EndpointIx, Health, Millis, Mono, RegionIx, ServiceIx, Subject};
use tidegate_planner::health::Failures;

/// Failures count as lasting from this number and this age on. Until then, probes or a verdict may still explain them.
const LASTING_ERRORS: u64 = 5;
const LASTING_AGE: Millis = Millis(10_000);
/// Maximum endpoints that `status` names. The rest are counted.
const NAMED_MAX: usize = 10;

#[must_use]
pub fn region_health(model: &Model, region: RegionIx) -> Health {
    model.state.regions.get(region.at()).map_or(Health::Unknown, |(health, _)| *health)
}

/// The services and regions that have a path failure and an Unknown endpoint, but no endpoint known to be alive. Regions
/// that are Down are omitted.
#[must_use]
pub fn unreachable_services(model: &Model) -> BTreeSet<(RegionIx, ServiceIx)> {
    if model.state.paths.is_empty() {
        return BTreeSet::new();
    }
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
#[must_use]
pub fn unreachable_regions(model: &Model) -> BTreeSet<RegionIx> {
    let mut regions: BTreeSet<RegionIx> = unreachable_services(model).into_iter().map(|(r, _)| r).collect();
    if regions.is_empty() {
        return regions;
    }
    for (e, verdict) in model.fleet.endpoints.iter().zip(&model.state.endpoints) {
        if matches!(verdict.health, Health::Healthy | Health::Degraded) {
            regions.remove(&e.region);
        }
    }
    regions
}

/// Status entries for the endpoints that stay in routing although every reporting prober sees them failing. A region that
/// is Unknown or Down has its own entry.
#[must_use]
pub fn failing_endpoints(model: &Model, now: Mono) -> Vec<UnhealthySubject> {
    let fleet = &model.fleet;
    let failures = Failures::of(fleet, &model.state, &model.reports, model.cycled);
    let excluded: BTreeSet<&EndpointIx> = model.plan.iter().flat_map(|plan| &plan.excluded_endpoints).collect();
    let is_routed = |endpoint: &EndpointIx| {
        let region = region_health(model, fleet.endpoints[endpoint.at()].region);
        matches!(region, Health::Healthy | Health::Degraded) && !excluded.contains(endpoint)
    };
    let failing: BTreeSet<EndpointIx> = failures.unconfirmed().filter(is_routed).collect();
    if failing.is_empty() {
        return Vec::new();
    }
    let entry = |what: String, since: Mono| UnhealthySubject {
        kind: UnhealthyKind::UnconfirmedEndpoint,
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

/// The endpoints that are down beside a working one of their service and region, each with the time it went down.
#[must_use]
pub fn down_endpoints(model: &Model) -> Vec<(EndpointIx, Mono)> {
    let fleet = &model.fleet;
    let mut down = Vec::new();
    for verdict in model.verdicts.iter().filter(|verdict| verdict.health == Health::Down) {
        if let Subject::Endpoint(endpoint) = verdict.subject {
            down.push((endpoint, verdict.since));
        }
    }
    // The endpoints of a workload stand for whichever pods it has, and it may rightly have none.
    down.retain(|(endpoint, _)| !fleet.endpoints[endpoint.at()].host.is_empty());
    if down.is_empty() {
        return down;
    }
    let mut working = BTreeSet::new();
    for verdict in model.verdicts.iter().filter(|verdict| matches!(verdict.health, Health::Healthy | Health::Degraded))
    {
        if let Subject::Endpoint(endpoint) = verdict.subject {
            working.insert(site_of(model, endpoint));
        }
    }
    down.retain(|(endpoint, _)| working.contains(&site_of(model, *endpoint)));
    down
}

pub(crate) fn site_of(model: &Model, endpoint: EndpointIx) -> (ServiceIx, RegionIx) {
    let endpoint = &model.fleet.endpoints[endpoint.at()];
    (endpoint.service, endpoint.region)
}

/// One entry of the status for all of [`down_endpoints`].
pub(crate) fn down_endpoints_entry(model: &Model, now: Mono) -> Option<UnhealthySubject> {
    let endpoints = &model.fleet.endpoints;
    let down = down_endpoints(model);
    let since = down.iter().map(|(_, since)| *since).min()?;
    let names: Vec<&str> = down.iter().map(|(endpoint, _)| endpoints[endpoint.at()].name.as_str()).collect();
    Some(UnhealthySubject {
        kind: UnhealthyKind::Other,
        what: format!("{} of {} endpoints", down.len(), endpoints.len()),
        health: Health::Down.as_str().to_owned(),
        for_ms: now.since(since).0,
        evidence: abridged(&names, ", "),
    })
}

/// A region that keeps its planned traffic although its latest requests all failed. Proxies then eject its endpoints
/// and use other regions by themselves, so neither a verdict nor the users' errors show it.
#[derive(Debug)]
pub(crate) struct BypassedSite {
    pub(crate) service: ServiceIx,
    pub(crate) region: RegionIx,
    pub(crate) since: Mono,
    pub(crate) evidence: String,
}

pub(crate) fn bypassed_sites(model: &Model, now: Mono) -> Vec<BypassedSite> {
    let fleet = &model.fleet;
    let lasting = model
        .failing_sites
        .iter()
        .filter(|site| site.errors >= LASTING_ERRORS && now.since(site.first_error) >= LASTING_AGE);
    let lasting: BTreeMap<_, _> = lasting.map(|site| ((site.class.clone(), site.region.clone()), site)).collect();
    let Some(plan) = &model.plan else { return Vec::new() };
    if lasting.is_empty() || plan.fleet != fleet.revision {
        return Vec::new();
    }
    let mut planned = BTreeSet::new();
    for split in &plan.splits {
        let used = split.weights.iter().filter(|weight| weight.share > Bps::ZERO);
        planned.extend(used.map(|weight| (split.class, weight.region)));
    }
    let mut all = Vec::new();
    for (class, region) in planned {
        let Some(site) = lasting.get(&(fleet.class_name(class), fleet.regions[region.at()].name.to_string())) else {
            continue;
        };
        let evidence = format!(
            "the last {} tries of {} in {} failed, the latest {} ago, although health checks pass",
            site.errors,
            site.class,
            site.region,
            now.since(site.last_error)
        );
        all.push(BypassedSite {
            service: fleet.classes[class.at()].service,
            region,
            since: site.first_error,
            evidence,
        });
    }
    all
}
