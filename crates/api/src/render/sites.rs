//! Finds the services that are unhealthy in one region, which that region's own verdict need not show.

use crate::UnhealthyKind;
use std::collections::{BTreeMap, BTreeSet};
use tidegate_domain::{EndpointIx, Finding, Fleet, Health, Mono, RegionIx, ServiceIx, Subject, Verdict};

/// A service in a region.
type Site = (RegionIx, ServiceIx);

/// Unhealthy services not covered by their region's entry: those with all endpoints down there, and those that edges
/// or probers report as failing or slow.
pub(super) fn unhealthy(
    fleet: &Fleet,
    verdicts: &[Verdict],
    found: &[Finding],
    now: Mono,
) -> Vec<crate::UnhealthySubject> {
    let entry = |name: &str, health: Health, since: Mono, evidence: String| crate::UnhealthySubject {
        kind: UnhealthyKind::Site,
        what: format!("place {name}"),
        health: health.as_str().to_owned(),
        for_ms: now.since(since).0,
        evidence,
    };
    let site_name = |(region, service): Site| {
        format!("{} in {}", fleet.services[service.at()].name, fleet.regions[region.at()].name)
    };
    let mut all = Vec::new();
    let mut listed_services = BTreeSet::new();
    for (site, verdict) in lost_services(fleet, verdicts) {
        all.push(entry(&site_name(site), Health::Down, verdict.since, verdict.evidence(fleet, found)));
        listed_services.insert(site);
    }
    let listed_regions = regions_with(verdicts, &[Health::Down, Health::Degraded]);
    let mut degraded = degraded_services(fleet, verdicts);
    for finding in found {
        let Some((service, region)) = finding.site else { continue };
        if !listed_services.contains(&(region, service)) && !listed_regions.contains(&region) {
            all.push(entry(&finding.name, Health::Degraded, finding.since, finding.evidence.clone()));
            degraded.remove(&(region, service));
        }
    }
    for (site, verdict) in degraded {
        all.push(entry(&site_name(site), Health::Degraded, verdict.since, verdict.evidence(fleet, found)));
    }
    all
}

/// The regions whose verdict is one of `healths`.
fn regions_with(verdicts: &[Verdict], healths: &[Health]) -> BTreeSet<RegionIx> {
    let region = |verdict: &Verdict| match verdict.subject {
        Subject::Region(region) if healths.contains(&verdict.health) => Some(region),
        Subject::Provider(_) | Subject::Region(_) | Subject::Endpoint(_) => None,
    };
    verdicts.iter().filter_map(region).collect()
}

/// The services that have all endpoints down in a region that is not down itself. Each comes with the verdict of the
/// endpoint that failed last, because the whole service has been down there since then.
fn lost_services<'a>(fleet: &Fleet, verdicts: &'a [Verdict]) -> BTreeMap<Site, &'a Verdict> {
    let is_down = |verdict: &Verdict| verdict.health == Health::Down;
    let mut lost = affected_sites(fleet, verdicts, is_down, |verdict| !is_down(verdict));
    let down_regions = regions_with(verdicts, &[Health::Down]);
    lost.retain(|(region, _), _| !down_regions.contains(region));
    lost
}

/// The services that probers see degraded in a region, with no healthy endpoint there. Regions that are degraded or
/// down themselves are left out. The proxies may report nothing, for example if Envoy's responses break off.
#[must_use]
pub fn degraded_services<'a>(fleet: &Fleet, verdicts: &'a [Verdict]) -> BTreeMap<Site, &'a Verdict> {
    let is_degraded = |verdict: &Verdict| verdict.health == Health::Degraded && verdict.is_by_probers();
    let mut degraded = affected_sites(fleet, verdicts, is_degraded, |verdict| verdict.health == Health::Healthy);
    let unhealthy_regions = regions_with(verdicts, &[Health::Down, Health::Degraded]);
    degraded.retain(|(region, _), _| !unhealthy_regions.contains(region));
    degraded
}

/// The sites with an endpoint that `is_affected`, and none that `clears_site`. Each comes with the verdict of the
/// endpoint that was affected last.
fn affected_sites<'a>(
    fleet: &Fleet,
    verdicts: &'a [Verdict],
    is_affected: impl Fn(&Verdict) -> bool,
    clears_site: impl Fn(&Verdict) -> bool,
) -> BTreeMap<Site, &'a Verdict> {
    let site = |e: EndpointIx| (fleet.endpoints[e.at()].region, fleet.endpoints[e.at()].service);
    let mut affected = BTreeMap::new();
    for verdict in verdicts.iter().filter(|verdict| is_affected(verdict)) {
        let Subject::Endpoint(endpoint) = verdict.subject else { continue };
        let last = affected.entry(site(endpoint)).or_insert(verdict);
        if verdict.since > last.since {
            *last = verdict;
        }
    }
    for verdict in verdicts.iter().filter(|verdict| clears_site(verdict)) {
        if affected.is_empty() {
            break;
        }
        if let Subject::Endpoint(endpoint) = verdict.subject {
            affected.remove(&site(endpoint));
        }
    }
    affected
}
