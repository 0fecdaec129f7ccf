//! A sliding window of each edge's request counts per site, as input for the planner.
//!
//! Sites and endpoints that are not in the fleet are ignored. `outliers` selects the endpoints that are reported
//! separately.

use crate::observe::config_diff::AffectedRequests;
use crate::observe::error_runs::ErrorRuns;
use crate::observe::names::NameIndex;
use crate::observe::outliers::{self, OutlierSplit};
use crate::observe::sample::{RequestCounts, Site};
use crate::observe::streaks::FailureStreaks;
use crate::observe::{canary, sorted};
use crate::protocol::input::{ClassLoad, LoadEvent};
use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::slice;
use tidegate_domain::{
    ClassIx, EndpointIx, EndpointTraffic, Fleet, GroupIx, Millis, Mono, Outlier, RegionIx, TrafficStats,
};
use tidegate_planner::canary::RequestStats;

/// Maximum reports kept per edge. An edge that reports more often gets a shorter window.
const REPORTS_MAX: usize = 32;
/// Maximum edges tracked.
const EDGES_MAX: usize = 20_000;

/// Reports are requested every second. One that covers more than this is late, because the edge was stalled.
const LATE: Millis = Millis(1_250);

/// An endpoint's errors are current for this long, which is two reports.
const CURRENT_ERRORS: Millis = Millis(2_000);
/// After most requests to a site failed, the errors of its last endpoints to recover may be in the window for this long.
const AFTERMATH: Millis = Millis(2 * TrafficStats::WINDOW.0);

/// Selects the rows to sum.
#[derive(Debug, Clone, Copy)]
pub(crate) enum RowSelector<'a> {
    /// A site, excluding these endpoints.
    Rest(Site, &'a [EndpointIx]),
    /// One endpoint.
    Endpoint(Site, EndpointIx),
}

/// One edge's report. All lists are sorted by key, as `sorted` requires.
#[derive(Debug, Clone)]
struct Report {
    at: Mono,
    late: bool,
    stats: RequestStats,
    classes: Vec<(ClassIx, RequestStats)>,
    sites: Vec<(Site, RequestCounts)>,
    endpoints: Vec<((Site, EndpointIx), RequestCounts)>,
}

impl Report {
    fn counts(&self, selector: RowSelector<'_>) -> Option<RequestCounts> {
        let endpoint = |site: Site, endpoint: EndpointIx| sorted::get(&self.endpoints, &(site, endpoint)).copied();
        match selector {
            RowSelector::Endpoint(site, one) => endpoint(site, one),
            RowSelector::Rest(site, without) => {
                let whole_site = *sorted::get(&self.sites, &site)?;
                let excluded = without.iter().filter_map(|e| endpoint(site, *e));
                Some(excluded.fold(whole_site, RequestCounts::without))
            }
        }
    }
}

/// One edge's totals for a site or an endpoint, accumulated newest report first.
#[derive(Debug, Clone, Copy, Default)]
struct WindowTotals {
    sum: RequestCounts,
    /// Sum of the latest unbroken run of bad reports, and when the run began.
    run: RequestCounts,
    since: Option<Mono>,
    /// Whether a good report has ended the run.
    ended: bool,
    /// Whether the newest report is fresh and shows responses. An edge that has ejected the site gets none.
    answered: bool,
}

impl WindowTotals {
    fn add(&mut self, row: RequestCounts, at: Mono, is_latest: bool) {
        self.sum.add(row);
        self.answered |= is_latest && row.issued > row.errors.saturating_mul(2);
        if self.ended || row.issued == 0 {
            return;
        }
        self.ended = TrafficStats::rate(row.issued, row.errors) < TrafficStats::ERROR_RUN_RATE;
        if !self.ended {
            self.run.add(row);
            self.since = Some(at);
        }
    }

    /// Returns the latest run of bad reports if it is long and large enough. An edge sends little to a site that it has
    /// ejected, so over the whole window earlier successes would hide the failures.
    fn run(&self, now: Mono) -> Option<RequestCounts> {
        let lasted = self.since.is_some_and(|since| since + TrafficStats::ERROR_RUN <= now);
        (lasted && self.run.issued >= TrafficStats::SAMPLES_MIN).then_some(self.run)
    }
}

#[derive(Debug, Clone)]
pub(crate) struct Edge {
    group: GroupIx,
    reports: VecDeque<Report>,
    streaks: FailureStreaks,
    error_runs: ErrorRuns,
}

impl Edge {
    /// Sums the window for one site or endpoint.
    fn totals(&self, selector: RowSelector<'_>, now: Mono) -> WindowTotals {
        let mut totals = WindowTotals::default();
        for (report, is_latest) in self.newest_first(now) {
            if let Some(row) = report.counts(selector) {
                totals.add(row, report.at, is_latest);
            }
        }
        totals
    }

    /// Whether the newest report shows a completed request.
    fn gets_responses(&self, selector: RowSelector<'_>) -> bool {
        let counts = self.reports.back().and_then(|report| report.counts(selector));
        counts.is_some_and(|counts| counts.completed > 0)
    }

    /// Sums the window for every site.
    fn sites(&self, now: Mono) -> Vec<(Site, WindowTotals)> {
        let mut all = Vec::new();
        for (report, is_latest) in self.newest_first(now) {
            let rows = report.sites.iter().copied();
            sorted::merge(&mut all, rows, |_, totals: &mut WindowTotals, row| totals.add(row, report.at, is_latest));
        }
        all
    }

    /// Sums the window for each endpoint of `sites`, which must be sorted.
    fn endpoints(&self, sites: &[Site], now: Mono) -> Vec<((Site, EndpointIx), RequestCounts)> {
        let mut all = Vec::new();
        for report in self.window(now) {
            let wanted = report.endpoints.iter().filter(|((site, _), _)| sites.binary_search(site).is_ok());
            sorted::merge(&mut all, wanted.copied(), |_, sum: &mut RequestCounts, row| sum.add(row));
        }
        all
    }

    fn window(&self, now: Mono) -> impl DoubleEndedIterator<Item = &Report> {
        self.reports.iter().filter(move |r| r.at + TrafficStats::WINDOW >= now)
    }

    /// Yields each report with whether it is both the newest and fresh.
    fn newest_first(&self, now: Mono) -> impl Iterator<Item = (&Report, bool)> {
        self.window(now).rev().enumerate().map(move |(i, r)| (r, i == 0 && r.at + TrafficStats::FRESH >= now))
    }
}

/// Recent reports by edge, indexed by the current fleet and cleared when it changes.
#[derive(Debug, Clone, Default)]
pub(crate) struct TrafficWindow {
    edges: BTreeMap<String, Edge>,
    /// When a report last showed that most requests to the site failed, at several endpoints.
    mostly_failed_at: BTreeMap<Site, Mono>,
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
        let mut sites: Vec<(Site, RequestCounts)> = Vec::new();
        for class in classes {
            let Some(service) = names.service_of(&class.class) else { continue };
            for load in &class.regions {
                let Some(region) = names.region(&load.region) else { continue };
                let counts = RequestCounts::new(load.issued, load.errors);
                sites.push(((service, region), RequestCounts { completed: load.successful.unwrap_or(0), ..counts }));
            }
        }
        // Endpoint indexes are valid for one revision only.
        let rows = if endpoints.revision == fleet.revision { endpoints.rows.as_slice() } else { &[] };
        let rows = rows.iter().filter_map(|row| {
            let known = fleet.endpoints.get(row.endpoint.at())?;
            let site = (known.service, known.region);
            Some(((site, row.endpoint), RequestCounts::new(row.issued, row.errors)))
        });
        let mut sites = sorted::folded(sites, RequestCounts::add);
        let mut endpoints = sorted::folded(rows.collect(), RequestCounts::add);
        let stats = canary::request_stats(classes);
        let by_class =
            |load: &ClassLoad| Some((names.class(&load.class)?, canary::request_stats(slice::from_ref(load))));
        let late = classes.iter().any(|class| class.interval > LATE);
        let classes = sorted::folded(classes.iter().filter_map(by_class).collect(), RequestStats::append);
        let new_edge = || Edge {
            group,
            reports: VecDeque::new(),
            streaks: FailureStreaks::default(),
            error_runs: ErrorRuns::default(),
        };
        let known = self.edges.entry(edge.clone()).or_insert_with(new_edge);
        known.group = group;
        // A stalled edge times out on responses that were waiting for it, and then sends its backlog in one burst.
        // Neither says anything about a region, so errors are dropped from a late report and the next.
        if late || known.reports.back().is_some_and(|previous| previous.late) {
            for (_, counts) in &mut sites {
                *counts = counts.successes();
            }
            for (_, counts) in &mut endpoints {
                *counts = counts.successes();
            }
        }
        for (site, _) in sites.iter().filter(|(_, counts)| counts.errors > counts.issued / 2) {
            // One bad endpoint can fail most of a quiet edge's requests, so a shared fault must show at several.
            let first = endpoints.partition_point(|((other, _), _)| other < site);
            let of_site = endpoints.iter().skip(first).take_while(|((other, _), _)| other == site);
            if of_site.filter(|(_, counts)| counts.errors > 0).count() > 1 {
                self.mostly_failed_at.insert(*site, now);
            }
        }
        known.streaks.record(&sites, now);
        known.error_runs.record(&sites, now);
        known.reports.push_back(Report { at: now, late, stats, classes, sites, endpoints });
        if known.reports.len() > REPORTS_MAX {
            known.reports.pop_front();
        }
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

    /// Drops reports that have left the window.
    pub(crate) fn expire(&mut self, now: Mono) {
        for edge in self.edges.values_mut() {
            while edge.reports.front().is_some_and(|r| r.at + TrafficStats::WINDOW < now) {
                edge.reports.pop_front();
            }
        }
        self.edges.retain(|_, e| !e.reports.is_empty());
    }

    /// Returns traffic summed over each group's edges, per site and per outlier endpoint.
    pub(crate) fn traffic(&self, now: Mono) -> (Vec<TrafficStats>, Vec<EndpointTraffic>) {
        let mut sums = self.site_traffic(now);
        let endpoint_totals = self.endpoint_totals(&outliers::suspect_sites(sums.values()), now);
        let mut outlier_rows = Vec::new();
        let mut outliers_left = EndpointTraffic::TOTAL_MAX;
        let mut split_sites = BTreeMap::new();
        for (site, endpoint_totals) in endpoint_totals {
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
            outlier_rows.extend(self.without_recovered(site, rows, now));
            split_sites.insert(site, rest);
        }
        let mut replaced_sites = self.failing_run_traffic(&sums, now);
        let with_runs: BTreeSet<Site> = replaced_sites.keys().copied().collect();
        // Where an outlier explains the errors, the site's rows are those of the other endpoints.
        replaced_sites.extend(split_sites);
        if !replaced_sites.is_empty() {
            sums.retain(|(site, _), _| !replaced_sites.contains_key(site));
            sums.extend(replaced_sites.into_values().flatten().map(|t| (((t.service, t.region), t.group), t)));
        }
        for row in self.streak_traffic(&sums, &with_runs, now) {
            let key = ((row.service, row.region), row.group);
            let mut sum = sums.remove(&key);
            accumulate(&mut sum, Some(row));
            sums.extend(sum.map(|sum| (key, sum)));
        }
        outlier_rows.sort_unstable();
        (sums.into_values().collect(), outlier_rows)
    }

    /// Returns a row for each edge that sends a site too few requests to be in `measured`, and sees them all fail.
    ///
    /// Among many edges a few see several failures in a row by chance, so a site is left out if any edge has a success
    /// there. It is also left out if no other region is measured, since the requests may then fail everywhere.
    fn streak_traffic(
        &self,
        measured: &BTreeMap<(Site, GroupIx), TrafficStats>,
        with_runs: &BTreeSet<Site>,
        now: Mono,
    ) -> Vec<TrafficStats> {
        let in_window = |edge: &Edge, site: Site| edge.totals(RowSelector::Rest(site, &[]), now).sum;
        let mut rows: BTreeMap<Site, Vec<TrafficStats>> = BTreeMap::new();
        for edge in self.edges.values() {
            for (site, sum) in edge.streaks.lasting(now) {
                if in_window(edge, site).issued >= TrafficStats::SAMPLES_MIN || with_runs.contains(&site) {
                    continue;
                }
                let totals = WindowTotals { sum, ..WindowTotals::default() };
                let row = edge_traffic(edge.group, site, &totals, 1, now);
                rows.entry(site).or_default().extend(row);
            }
        }
        let has_success = |site: Site| {
            let mut counts = self.edges.values().map(|edge| in_window(edge, site));
            counts.any(|sum| sum.issued > sum.errors)
        };
        rows.retain(|site, _| has_measured_sibling(measured, *site) && !has_success(*site));
        rows.into_values().flatten().collect()
    }

    /// Returns rows by group for each site that fails some requests, and most of them if each edge is counted over its
    /// whole run of errors. They replace the site's rows in `measured`.
    fn failing_run_traffic(
        &self,
        measured: &BTreeMap<(Site, GroupIx), TrafficStats>,
        now: Mono,
    ) -> BTreeMap<Site, Vec<TrafficStats>> {
        let runs = self.edges.values().flat_map(|edge| edge.error_runs.lasting(now));
        // A site that fails every request has a streak instead.
        let partial_runs = runs.filter(|(_, run)| run.errors < run.issued).map(|(site, _)| site);
        let sites: BTreeSet<Site> = partial_runs.filter(|site| has_measured_sibling(measured, *site)).collect();
        let mut failing = BTreeMap::new();
        for site in sites {
            let mut by_group: BTreeMap<GroupIx, Option<TrafficStats>> = BTreeMap::new();
            for edge in self.edges.values() {
                let mut totals = edge.totals(RowSelector::Rest(site, &[]), now);
                if let Some((_, run)) = edge.error_runs.lasting(now).find(|(other, _)| *other == site) {
                    totals = WindowTotals { sum: run, answered: totals.answered, ..WindowTotals::default() };
                }
                let row = edge_traffic(edge.group, site, &totals, TrafficStats::SAMPLES_MIN, now);
                accumulate(by_group.entry(edge.group).or_default(), row);
            }
            let rows: Vec<TrafficStats> = by_group.into_values().flatten().collect();
            let issued = rows.iter().map(|row| row.issued).fold(0, u64::saturating_add);
            let errors = rows.iter().map(|row| row.errors).fold(0, u64::saturating_add);
            if TrafficStats::rate(issued, errors) >= TrafficStats::FAILING_RATE {
                failing.insert(site, rows);
            }
        }
        failing
    }

    /// Sums traffic per site and group.
    fn site_traffic(&self, now: Mono) -> BTreeMap<(Site, GroupIx), TrafficStats> {
        let mut groups: BTreeMap<GroupIx, Vec<(Site, Option<TrafficStats>)>> = BTreeMap::new();
        for edge in self.edges.values() {
            let rows = groups.entry(edge.group).or_default();
            sorted::merge(rows, edge.sites(now), |site, sum: &mut Option<TrafficStats>, totals| {
                accumulate(sum, edge_traffic(edge.group, site, &totals, TrafficStats::SAMPLES_MIN, now));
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
            let rows = edge.endpoints(sites, now);
            let rows_by_site = rows.chunk_by(|((site, _), _), ((next_site, _), _)| site == next_site);
            let reporting = rows_by_site.filter_map(|site_rows| {
                let ((site, _), _) = *site_rows.first()?;
                let has_samples = sorted::get(&site_totals, &site)?.sum.issued >= TrafficStats::SAMPLES_MIN;
                has_samples.then(|| site_rows.iter().copied())
            });
            sorted::merge(&mut all, reporting.flatten(), |_, totals: &mut RequestCounts, row| totals.add(row));
        }
        let mut by_site: BTreeMap<Site, BTreeMap<EndpointIx, RequestCounts>> = BTreeMap::new();
        for ((site, endpoint), totals) in all {
            by_site.entry(site).or_default().insert(endpoint, totals);
        }
        by_site
    }

    /// After most of a site's requests failed, keeps only the rows of outliers that still have errors.
    ///
    /// The errors of a shared fault leave the window at different times. The endpoints that recovered last then stand out,
    /// and must not be removed for that.
    fn without_recovered(&self, site: Site, mut rows: Vec<EndpointTraffic>, now: Mono) -> Vec<EndpointTraffic> {
        if self.mostly_failed_at.get(&site).is_none_or(|at| *at + AFTERMATH < now) {
            return rows;
        }
        let has_current_errors = |endpoint: EndpointIx| {
            let reports = self.edges.values().flat_map(|edge| &edge.reports);
            let current = reports.filter(|report| now < report.at + CURRENT_ERRORS);
            let mut counts = current.filter_map(|report| report.counts(RowSelector::Endpoint(site, endpoint)));
            counts.any(|counts| counts.errors > 0)
        };
        let mut endpoints: BTreeSet<EndpointIx> = rows.iter().map(|row| row.endpoint).collect();
        endpoints.retain(|endpoint| has_current_errors(*endpoint));
        rows.retain(|row| endpoints.contains(&row.endpoint));
        rows
    }

    /// Splits a site's traffic into the outliers `found` and the rest.
    fn split_outliers(&self, site: Site, found: &[EndpointIx], now: Mono) -> Option<OutlierSplit> {
        let whole_site = |edge: &Edge| edge.totals(RowSelector::Rest(site, &[]), now).sum;
        let busy: Vec<&Edge> =
            self.edges.values().filter(|e| whole_site(e).issued >= TrafficStats::SAMPLES_MIN).collect();
        let siblings = RowSelector::Rest(site, found);
        let sibling_samples_min = match busy[..] {
            // Siblings that hang have no errors yet. Removing the outliers would send them every request.
            [only] if !only.gets_responses(siblings) => return None,
            [only] => outliers::sibling_samples_min(whole_site(only), only.totals(siblings, now).sum),
            _ => TrafficStats::SAMPLES_MIN,
        };
        let mut rest = BTreeMap::new();
        let mut rows = BTreeMap::new();
        for edge in &busy {
            let measure =
                |selector, samples_min| edge_traffic(edge.group, site, &edge.totals(selector, now), samples_min, now);
            let others = measure(siblings, sibling_samples_min);
            accumulate(rest.entry(edge.group).or_default(), others);
            for endpoint in found {
                // An endpoint has enough samples if its site does.
                let outlier = measure(RowSelector::Endpoint(site, *endpoint), 1);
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

/// Whether the site's service is measured in another region.
fn has_measured_sibling(measured: &BTreeMap<(Site, GroupIx), TrafficStats>, (service, region): Site) -> bool {
    let first_key = ((service, RegionIx(0)), GroupIx(0));
    let later_rows = measured.range(first_key..).map(|(_, row)| row);
    later_rows.take_while(|row| row.service == service).any(|row| row.region != region)
}

/// Returns one edge's traffic row, if it has enough samples.
fn edge_traffic(
    group: GroupIx,
    site: Site,
    totals: &WindowTotals,
    samples_min: u64,
    now: Mono,
) -> Option<TrafficStats> {
    let (service, region) = site;
    let RequestCounts { issued, errors, .. } = totals.run(now).unwrap_or(totals.sum);
    if issued < samples_min {
        return None;
    }
    let rate = TrafficStats::rate(issued, errors);
    Some(TrafficStats {
        service,
        region,
        group,
        edges: 1,
        degraded: u32::from(rate >= TrafficStats::DEGRADED_RATE && rate < TrafficStats::FAILING_RATE),
        failing: u32::from(rate >= TrafficStats::FAILING_RATE),
        succeeding: u32::from(totals.answered),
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
    sum.succeeding = sum.succeeding.saturating_add(addend.succeeding);
    sum.issued = sum.issued.saturating_add(addend.issued);
    sum.errors = sum.errors.saturating_add(addend.errors);
}

#[cfg(test)]
#[path = "window_tests.rs"]
mod tests;
