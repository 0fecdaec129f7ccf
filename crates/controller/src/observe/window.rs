//! Sums the edges' evidence by client group, as input for the planner.
//!
//! Sites and endpoints that are not in the fleet are ignored. `outliers` selects the endpoints that are reported
//! separately.

use crate::observe::config_diff::AffectedRequests;
use crate::observe::evidence::{Edge, Evidence, Place, Report};
use crate::observe::names::NameIndex;
use crate::observe::outliers::{self, OutlierSplit};
use crate::observe::sample::{RequestCounts, Site};
use crate::observe::sorted;
use crate::protocol::input::LoadEvent;
use std::collections::{BTreeMap, BTreeSet};
use tidegate_balance::Opinion;
use tidegate_domain::{EndpointIx, EndpointTraffic, Fleet, GroupIx, Mono, Outlier, ServiceIx, TrafficStats};
use tidegate_planner::canary::RequestStats;

/// Maximum edges tracked.
const EDGES_MAX: usize = 20_000;

/// Recent reports by edge, indexed by the current fleet and cleared when it changes.
#[derive(Debug, Clone, Default)]
pub(crate) struct TrafficWindow {
    edges: BTreeMap<String, Edge>,
    /// The outliers that were ejected at the last cycle.
    ejected: BTreeMap<Site, Vec<EndpointIx>>,
}

impl TrafficWindow {
    pub(crate) fn follow(&mut self, outliers: &[Outlier]) {
        self.ejected.clear();
        for Outlier { endpoint, failure } in outliers.iter().filter(|outlier| outlier.is_ejected()) {
            self.ejected.entry((failure.service, failure.region)).or_default().push(*endpoint);
        }
    }

    pub(crate) fn record(&mut self, fleet: &Fleet, names: &NameIndex, load: &LoadEvent, now: Mono) {
        let LoadEvent::Reported { edge, group, classes, endpoints, .. } = load else { return };
        let Some(group) = names.group(group) else { return };
        if self.edges.len() >= EDGES_MAX && !self.edges.contains_key(edge) {
            return;
        }
        let known = self.edges.entry(edge.clone()).or_insert_with(|| Edge::new(group));
        known.group = group;
        known.record(fleet, names, classes, endpoints, now);
    }

    fn reports_of(&self, edge: &str, now: Mono) -> impl Iterator<Item = &Report> {
        self.edges.get(edge).into_iter().flat_map(move |edge| edge.window(now))
    }

    /// Returns one edge's request statistics over all sites.
    pub(crate) fn request_stats(&self, edge: &str, now: Mono) -> RequestStats {
        let mut sum = RequestStats::default();
        self.reports_of(edge, now).for_each(|r| sum.append(r.stats));
        sum
    }

    /// Returns one edge's request statistics by class name.
    pub(crate) fn request_stats_by_class(
        &self,
        fleet: &Fleet,
        edge: &str,
        now: Mono,
    ) -> BTreeMap<String, RequestStats> {
        let mut all = BTreeMap::<String, RequestStats>::new();
        let each = self.reports_of(edge, now).flat_map(|r| &r.classes);
        each.for_each(|(class, stats)| all.entry(fleet.class_name(*class)).or_default().append(*stats));
        all
    }

    /// Counts an edge's matching requests in the window.
    pub(crate) fn issued(&self, edge: &str, which: AffectedRequests, now: Mono) -> u64 {
        let issued = |report: &Report| match which {
            AffectedRequests::Class(class) => sorted::get(&report.classes, &class).map(|stats| stats.issued),
            AffectedRequests::Site(site) => sorted::get(&report.sites, &site).map(|row| row.issued),
        };
        self.reports_of(edge, now).filter_map(issued).fold(0, u64::saturating_add)
    }

    /// The number of endpoints on which an edge has a verdict, by the names of the service and the region.
    pub(crate) fn failing_endpoints(&self, fleet: &Fleet, edge: &str) -> BTreeMap<(String, String), u64> {
        let sites = self.edges.get(edge).into_iter().flat_map(|edge| &edge.failing_endpoints);
        let named = |((service, region), failing): (&Site, &u64)| {
            let service = fleet.services[service.at()].name.to_string();
            ((service, fleet.regions[region.at()].name.to_string()), *failing)
        };
        sites.map(named).collect()
    }

    /// Drops reports that have left the window.
    pub(crate) fn expire(&mut self, now: Mono) {
        self.edges.retain(|_, edge| edge.expire(now));
    }

    /// Returns traffic summed over each group's edges, per site and per outlier endpoint.
    pub(crate) fn traffic(&self, now: Mono) -> (Vec<TrafficStats>, Vec<EndpointTraffic>) {
        let lasting: BTreeSet<Place> = self.edges.values().flat_map(|edge| edge.lasting(now)).collect();
        let mut sums = self.site_traffic(&lasting, now);
        let detoured = self.detoured_sites(now);
        for (_, row) in sums.iter_mut().filter(|((site, _), row)| row.verdicts == 0 && detoured.contains(site)) {
            row.degraded = 0;
            row.failing = 0;
        }
        let mut suspects = outliers::suspect_sites(sums.values());
        suspects.extend(lasting.iter().map(|(site, _)| *site));
        let mut outlier_rows = Vec::new();
        let mut outliers_left = EndpointTraffic::TOTAL_MAX;
        let mut split_sites = BTreeMap::new();
        for (site, endpoint_totals) in self.endpoint_totals(&Vec::from_iter(suspects), now) {
            let Some(found) = outliers::find_outliers(&endpoint_totals).filter(|found| found.len() <= outliers_left)
            else {
                continue;
            };
            if self.ejected.get(&site).is_some_and(|ejected| outliers::are_majority(&found, ejected, &endpoint_totals))
            {
                continue;
            }
            let Some(OutlierSplit { rest, rows }) = self.split_outliers(site, &found, now) else { continue };
            outliers_left -= found.len();
            // The errors of a shared fault leave the window at different times. The endpoints that recovered last then
            // stand out, and must not be removed for that.
            let is_suspect =
                |row: &EndpointTraffic| self.edges.values().any(|edge| edge.suspects((site, Some(row.endpoint)), now));
            outlier_rows.extend(rows.into_iter().filter(is_suspect));
            split_sites.insert(site, rest);
        }
        // Where an outlier explains the errors, the site's rows are those of the other endpoints.
        if !split_sites.is_empty() {
            sums.retain(|(site, _), _| !split_sites.contains_key(site));
            sums.extend(split_sites.into_values().flatten().map(|t| (((t.service, t.region), t.group), t)));
        }
        outlier_rows.sort_unstable();
        (sums.into_values().collect(), outlier_rows)
    }

    /// The sites that edges avoid by their own verdict, and at which no edge without a judge has failures. The few errors
    /// that led to the verdict move no weight until it is lasting.
    fn detoured_sites(&self, now: Mono) -> BTreeSet<Site> {
        let opinions: BTreeSet<(Site, Opinion)> = self.edges.values().flat_map(|edge| edge.opinions(now)).collect();
        let avoided = opinions.iter().filter(|(_, opinion)| *opinion == Opinion::Failing).map(|(site, _)| *site);
        avoided.filter(|site| !opinions.contains(&(*site, Opinion::None))).collect()
    }

    /// Sums traffic per site and group.
    ///
    /// Among many edges, a few see `lasting` failures by chance or on a path of their own. So for such a service every
    /// edge counts, however few requests it sent.
    fn site_traffic(&self, lasting: &BTreeSet<Place>, now: Mono) -> BTreeMap<(Site, GroupIx), TrafficStats> {
        let sites = lasting.iter().filter(|(_, endpoint)| endpoint.is_none());
        let in_question: BTreeSet<ServiceIx> = sites.map(|((service, _), _)| *service).collect();
        let mut groups: BTreeMap<GroupIx, Vec<(Site, Option<TrafficStats>)>> = BTreeMap::new();
        for edge in self.edges.values() {
            let rows = groups.entry(edge.group).or_default();
            sorted::merge(rows, edge.sites(now), |site @ (service, _), sum: &mut Option<TrafficStats>, evidence| {
                let samples_min = if in_question.contains(&service) { 1 } else { TrafficStats::SAMPLES_MIN };
                accumulate(sum, edge_traffic(edge.group, site, &evidence, samples_min));
            });
        }
        let keyed = |(group, rows): (GroupIx, Vec<(Site, Option<TrafficStats>)>)| {
            rows.into_iter().filter_map(move |(site, sum)| Some(((site, group), sum?)))
        };
        groups.into_iter().flat_map(keyed).collect()
    }

    /// Sums traffic per endpoint of `sites`, which must be sorted, over the edges with enough samples there.
    fn endpoint_totals(&self, sites: &[Site], now: Mono) -> BTreeMap<Site, BTreeMap<EndpointIx, RequestCounts>> {
        if sites.is_empty() {
            return BTreeMap::new();
        }
        let mut all: Vec<((Site, EndpointIx), RequestCounts)> = Vec::new();
        for edge in self.edges.values() {
            let site_totals = edge.sites(now);
            let mut rows = edge.endpoints(sites, now);
            rows.retain(|((site, _), _)| sorted::get(&site_totals, site).is_some_and(Evidence::is_significant));
            sorted::merge(&mut all, rows, |_, totals: &mut RequestCounts, row| totals.add(row));
        }
        let mut by_site: BTreeMap<Site, BTreeMap<EndpointIx, RequestCounts>> = BTreeMap::new();
        for ((site, endpoint), totals) in all {
            by_site.entry(site).or_default().insert(endpoint, totals);
        }
        by_site
    }

    /// Splits a site's traffic into the outliers `found` and the rest.
    fn split_outliers(&self, site: Site, found: &[EndpointIx], now: Mono) -> Option<OutlierSplit> {
        let whole = (site, None);
        let busy: Vec<&Edge> = self.edges.values().filter(|e| e.evidence(whole, now).is_significant()).collect();
        // An edge that judges knows better, and a site's trials reach its endpoints at random.
        if busy.iter().any(|edge| edge.failing_endpoints.get(&site).is_some_and(|count| *count > found.len() as u64)) {
            return None;
        }
        let sibling_samples_min = match busy[..] {
            // Siblings that hang have no errors yet. Removing the outliers would send them every request.
            [only] if !only.gets_responses(site, found) => return None,
            [only] => outliers::sibling_samples_min(
                only.recent(whole, &[], now).counts,
                only.recent(whole, found, now).counts,
            ),
            _ => TrafficStats::SAMPLES_MIN,
        };
        let mut rest = BTreeMap::new();
        let mut rows = BTreeMap::new();
        for edge in &busy {
            let others = edge_traffic(edge.group, site, &edge.recent(whole, found, now), sibling_samples_min);
            accumulate(rest.entry(edge.group).or_default(), others);
            for endpoint in found {
                // An endpoint has enough samples if its site does.
                let outlier = edge_traffic(edge.group, site, &edge.evidence((site, Some(*endpoint)), now), 1);
                accumulate(rows.entry((*endpoint, edge.group)).or_default(), outlier);
            }
        }
        // An endpoint is an outlier only in comparison with the others, so most edges must have enough data on those.
        let rest: Vec<TrafficStats> = rest.into_values().flatten().collect();
        let reporting: u32 = rest.iter().map(|t| t.edges).sum();
        if reporting as usize * 2 <= busy.len() {
            return None;
        }
        let row =
            |((endpoint, _), traffic): (_, Option<TrafficStats>)| Some(EndpointTraffic { endpoint, traffic: traffic? });
        Some(OutlierSplit { rest, rows: rows.into_iter().filter_map(row).collect() })
    }
}

/// Returns one edge's traffic row, if it has enough samples.
fn edge_traffic(group: GroupIx, site: Site, evidence: &Evidence, samples_min: u64) -> Option<TrafficStats> {
    let (service, region) = site;
    let RequestCounts { issued, errors, .. } = evidence.counts;
    if issued < samples_min {
        return None;
    }
    let rate = TrafficStats::rate(issued, evidence.counts.failures());
    let is_failing = rate >= TrafficStats::FAILING_RATE;
    let is_degraded = !is_failing && (rate >= TrafficStats::DEGRADED_RATE || evidence.has_verdict);
    Some(TrafficStats {
        service,
        region,
        group,
        edges: 1,
        degraded: is_degraded.into(),
        failing: is_failing.into(),
        verdicts: evidence.has_verdict.into(),
        succeeding: evidence.answered.into(),
        issued,
        errors,
    })
}

/// Adds one edge's traffic row to a sum.
fn accumulate(sum: &mut Option<TrafficStats>, addend: Option<TrafficStats>) {
    let Some(addend) = addend else { return };
    let Some(sum) = sum else {
        *sum = Some(addend);
        return;
    };
    sum.edges = sum.edges.saturating_add(addend.edges);
    sum.degraded = sum.degraded.saturating_add(addend.degraded);
    sum.failing = sum.failing.saturating_add(addend.failing);
    sum.verdicts = sum.verdicts.saturating_add(addend.verdicts);
    sum.succeeding = sum.succeeding.saturating_add(addend.succeeding);
    sum.issued = sum.issued.saturating_add(addend.issued);
    sum.errors = sum.errors.saturating_add(addend.errors);
}

#[cfg(test)]
#[path = "window_tests.rs"]
mod tests;
