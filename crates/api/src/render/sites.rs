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
    degraded.retain(|(region, _), _| !listed_regions.contains(region));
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
    let down_regions = regions_with(verdicts, &[Health::Down]);
    let sites = affected_sites(fleet, verdicts, |verdict| verdict.health == Health::Down).into_iter();
    let lost = sites.filter(|((region, _), found)| found.living == 0 && !down_regions.contains(region));
    lost.map(|(site, found)| (site, found.latest)).collect()
}

/// The services of which probers see at least half of a region's living endpoints degraded, which is when the planner
/// moves traffic. The proxies may report nothing, for example if Envoy's responses break off.
#[must_use]
pub fn degraded_services<'a>(fleet: &Fleet, verdicts: &'a [Verdict]) -> BTreeMap<Site, &'a Verdict> {
    let is_degraded = |verdict: &Verdict| verdict.health == Health::Degraded && verdict.is_by_probers();
    let sites = affected_sites(fleet, verdicts, is_degraded).into_iter();
    let degraded = sites.filter(|(_, found)| found.affected * 2 >= found.living);
    degraded.map(|(site, found)| (site, found.latest)).collect()
}

struct AffectedSite<'a> {
    /// The verdict of the endpoint that was affected last.
    latest: &'a Verdict,
    affected: usize,
    /// The endpoints that are not down.
    living: usize,
}

/// The sites with an endpoint that `is_affected`.
fn affected_sites<'a>(
    fleet: &Fleet,
    verdicts: &'a [Verdict],
    is_affected: impl Fn(&Verdict) -> bool,
) -> BTreeMap<Site, AffectedSite<'a>> {
    let site = |e: EndpointIx| (fleet.endpoints[e.at()].region, fleet.endpoints[e.at()].service);
    let mut sites = BTreeMap::new();
    for verdict in verdicts.iter().filter(|verdict| is_affected(verdict)) {
        let Subject::Endpoint(endpoint) = verdict.subject else { continue };
        let found = sites.entry(site(endpoint)).or_insert(AffectedSite { latest: verdict, affected: 0, living: 0 });
        found.affected += 1;
        if verdict.since > found.latest.since {
            found.latest = verdict;
        }
    }
    if sites.is_empty() {
        return sites;
    }
    for verdict in verdicts.iter().filter(|verdict| verdict.health != Health::Down) {
        if let Subject::Endpoint(endpoint) = verdict.subject
            && let Some(found) = sites.get_mut(&site(endpoint))
        {
            found.living += 1;
        }
    }
    sites
}
