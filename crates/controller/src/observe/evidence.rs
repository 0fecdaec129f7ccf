//! One edge's recent reports, and the evidence that they give on a site or an endpoint.
//!
//! The evidence on a place is its requests of the last few seconds. While the place has a [`Tally`], it is the requests
//! since the failures began.

use crate::observe::names::NameIndex;
use crate::observe::sample::{RequestCounts, Site};
use crate::observe::{canary, sorted};
use crate::protocol::input::{ClassLoad, EndpointLoads, Judgement};
use std::collections::{BTreeMap, VecDeque};
use std::slice;
use std::time::Duration;
use tidegate_balance::{Opinion, Results, Tally};
use tidegate_domain::{ClassIx, EndpointIx, Fleet, GroupIx, Millis, Mono, RegionIx, ServiceIx, TrafficStats};
use tidegate_planner::canary::RequestStats;

/// Maximum reports kept per edge. An edge that reports more often gets a shorter window.
const REPORTS_MAX: usize = 32;
/// Reports are requested every second. One that covers more than this is late, because the edge was stalled.
const LATE: Millis = Millis(1_250);
/// An edge that sends a service fewer requests than this in a window gives no verdict by counts.
const QUIET: u64 = 10;
const WINDOW: Duration = Duration::from_millis(TrafficStats::WINDOW.0);
const ERROR_RUN: Duration = Duration::from_millis(TrafficStats::ERROR_RUN.0);

/// A site, or one of its endpoints.
pub(super) type Place = (Site, Option<EndpointIx>);

/// One place in one report.
#[derive(Debug, Clone, Copy, Default)]
struct Row {
    counts: RequestCounts,
    /// For a site, this leaves out the requests that still wait.
    successes: u64,
    /// For an endpoint, as if it were alone in its site.
    judgement: Option<Judgement>,
}

impl Row {
    fn new(mut counts: RequestCounts, successful: Option<u64>, judgement: Option<Judgement>) -> Self {
        if judgement.is_some_and(|judgement| judgement.are_errors_isolated && judgement.failing == 0) {
            counts.isolated = counts.errors;
        }
        Self { counts, successes: successful.unwrap_or(counts.successes().issued), judgement }
    }

    /// Adds the row of another class. All classes of a service share one judge.
    fn add(&mut self, other: Self) {
        self.counts.add(other.counts);
        self.successes = self.successes.saturating_add(other.successes);
        self.judgement = self.judgement.or(other.judgement);
    }

    fn results(self) -> Results {
        let opinion = match self.judgement {
            None => Opinion::None,
            Some(Judgement { endpoints, failing, .. }) if failing >= endpoints.max(1) => Opinion::Failing,
            Some(_) => Opinion::Serving,
        };
        let successes = self.successes.saturating_add(self.counts.isolated);
        Results { successes, failures: self.counts.failures(), opinion }
    }
}

/// One edge's report. All lists are sorted by key, as `sorted` requires.
#[derive(Debug, Clone)]
pub(super) struct Report {
    at: Mono,
    late: bool,
    pub(super) stats: RequestStats,
    pub(super) classes: Vec<(ClassIx, RequestStats)>,
    pub(super) sites: Vec<(Site, RequestCounts)>,
    endpoints: Vec<((Site, EndpointIx), RequestCounts)>,
}

impl Report {
    /// The counts of a place, `without` some of its endpoints.
    fn counts(&self, (site, endpoint): Place, without: &[EndpointIx]) -> Option<RequestCounts> {
        let of_endpoint = |endpoint: EndpointIx| sorted::get(&self.endpoints, &(site, endpoint)).copied();
        let whole = endpoint.map_or_else(|| sorted::get(&self.sites, &site).copied(), of_endpoint)?;
        Some(without.iter().copied().filter_map(of_endpoint).fold(whole, RequestCounts::without))
    }
}

/// What one edge knows about one place.
#[derive(Debug, Clone, Copy, Default)]
pub(super) struct Evidence {
    pub(super) counts: RequestCounts,
    /// The newest report is fresh and shows responses. An edge that has ejected the place gets none.
    pub(super) answered: bool,
    /// The failures have gone on for so long that they count however few they are.
    pub(super) is_lasting: bool,
    /// The evidence needs no second edge.
    pub(super) has_verdict: bool,
}

impl Evidence {
    fn add(&mut self, counts: RequestCounts, is_latest: bool) {
        self.counts.add(counts);
        self.answered |= is_latest && counts.issued > counts.errors.saturating_mul(2);
    }

    pub(super) fn is_significant(&self) -> bool {
        self.is_lasting || self.counts.issued >= TrafficStats::SAMPLES_MIN
    }
}

#[derive(Debug, Clone)]
pub(super) struct Edge {
    pub(super) group: GroupIx,
    reports: VecDeque<Report>,
    /// Only the places that have had failures.
    tallies: BTreeMap<Place, Tally>,
    /// The number of endpoints on which the edge had a verdict, at its last report on each site. Zeros are left out.
    pub(super) failing_endpoints: BTreeMap<Site, u64>,
}

impl Edge {
    pub(super) fn new(group: GroupIx) -> Self {
        Self { group, reports: VecDeque::new(), tallies: BTreeMap::new(), failing_endpoints: BTreeMap::new() }
    }

    pub(super) fn record(
        &mut self,
        fleet: &Fleet,
        names: &NameIndex,
        classes: &[ClassLoad],
        endpoints: &EndpointLoads,
        now: Mono,
    ) {
        let late = classes.iter().any(|class| class.interval > LATE);
        // A stalled edge times out on responses that were waiting for it, and then sends its backlog in one burst.
        // Neither says anything about a region, so errors are dropped from a late report and the next.
        let was_stalled = late || self.reports.back().is_some_and(|previous| previous.late);
        let site_rows = site_rows(names, classes);
        let endpoint_rows = endpoint_rows(fleet, endpoints, &site_rows);
        for (site, row) in &site_rows {
            match row.judgement.map_or(0, |judgement| judgement.failing) {
                0 => self.failing_endpoints.remove(site),
                failing => self.failing_endpoints.insert(*site, failing),
            };
        }
        let mut take = |place: Place, mut row: Row| {
            if was_stalled {
                row.counts = row.counts.successes();
            }
            if let Some(tally) = Tally::after(self.tallies.remove(&place), row.results(), elapsed(now)) {
                self.tallies.insert(place, tally);
            }
            row.counts
        };
        let sites = site_rows.into_iter().map(|(site, row)| (site, take((site, None), row))).collect();
        let endpoints =
            endpoint_rows.into_iter().map(|(key @ (site, one), row)| (key, take((site, Some(one)), row))).collect();
        let stats = canary::request_stats(classes);
        let by_class =
            |load: &ClassLoad| Some((names.class(&load.class)?, canary::request_stats(slice::from_ref(load))));
        let classes = sorted::folded(classes.iter().filter_map(by_class).collect(), RequestStats::append);
        self.reports.push_back(Report { at: now, late, stats, classes, sites, endpoints });
        if self.reports.len() > REPORTS_MAX {
            self.reports.pop_front();
        }
    }

    /// Drops what has left the window. Returns whether any report remains.
    pub(super) fn expire(&mut self, now: Mono) -> bool {
        self.reports.retain(|report| report.at + TrafficStats::WINDOW >= now);
        self.tallies.retain(|_, tally| !tally.has_lapsed(elapsed(now)));
        !self.reports.is_empty()
    }

    pub(super) fn window(&self, now: Mono) -> impl DoubleEndedIterator<Item = &Report> {
        self.reports.iter().filter(move |report| report.at + TrafficStats::WINDOW >= now)
    }

    /// Yields each report with whether it is both the newest and fresh.
    fn newest_first(&self, now: Mono) -> impl Iterator<Item = (&Report, bool)> {
        self.window(now).rev().enumerate().map(move |(i, r)| (r, i == 0 && r.at + TrafficStats::FRESH >= now))
    }

    /// The window's requests to a place, `without` some of its endpoints.
    pub(super) fn recent(&self, place: Place, without: &[EndpointIx], now: Mono) -> Evidence {
        let mut evidence = Evidence::default();
        for (report, is_latest) in self.newest_first(now) {
            if let Some(counts) = report.counts(place, without) {
                evidence.add(counts, is_latest);
            }
        }
        evidence
    }

    /// Whether the newest report shows a completed request to the site, `without` some of its endpoints.
    pub(super) fn gets_responses(&self, site: Site, without: &[EndpointIx]) -> bool {
        let counts = self.reports.back().and_then(|report| report.counts((site, None), without));
        counts.is_some_and(|counts| counts.completed > 0)
    }

    fn tally(&self, place: Place, now: Mono) -> Option<&Tally> {
        self.tallies.get(&place).filter(|tally| tally.is_current(WINDOW, elapsed(now)))
    }

    /// Whether the place has failed lately, and has not made up for that with successes.
    pub(super) fn suspects(&self, place: Place, now: Mono) -> bool {
        self.tally(place, now).is_some()
    }

    pub(super) fn evidence(&self, place: Place, now: Mono) -> Evidence {
        let recent = self.recent(place, &[], now);
        let Some(tally) = self.tally(place, now) else { return recent };
        let ((service, _), endpoint) = place;
        // Its siblings show at once that an endpoint is at fault. Only time shows that of a site.
        let period = if endpoint.is_some() { Duration::ZERO } else { WINDOW };
        // A quiet service has few requests anywhere, and one user's reloads could be most of them.
        let sent = self.sent_to(service, now);
        // While detours serve the users, only a lasting verdict is worth a change of the plan.
        let is_detoured = tally.opinion() == Opinion::Failing && recent.counts.issued.saturating_mul(2) <= sent;
        let has_verdict_by_counts = tally.has_verdict_by_counts(period) && sent >= QUIET && !is_detoured;
        let has_verdict = tally.has_lasting_verdict() || has_verdict_by_counts;
        let is_lasting = has_verdict || (tally.keeps_failing(WINDOW) && sent >= TrafficStats::SAMPLES_MIN);
        let age = elapsed(now).saturating_sub(tally.began());
        let is_significant = is_lasting || (age >= ERROR_RUN && tally.requests() >= TrafficStats::SAMPLES_MIN);
        let is_window_enough = age > WINDOW && recent.is_significant() && recent.counts.failures() > 0;
        let counts = match is_significant && !is_window_enough {
            true => RequestCounts::new(tally.requests(), tally.failures()),
            false => recent.counts,
        };
        Evidence { counts, is_lasting, has_verdict, ..recent }
    }

    fn sent_to(&self, service: ServiceIx, now: Mono) -> u64 {
        let of_service = |report: &Report| {
            let first = report.sites.partition_point(|(site, _)| *site < (service, RegionIx(0)));
            let rows = report.sites[first..].iter().take_while(|((other, _), _)| *other == service);
            rows.map(|(_, counts)| counts.issued).fold(0, u64::saturating_add)
        };
        self.window(now).map(of_service).fold(0, u64::saturating_add)
    }

    /// The sites that it suspects, each with its own opinion.
    pub(super) fn opinions(&self, now: Mono) -> impl Iterator<Item = (Site, Opinion)> {
        let sites = self.tallies.keys().filter(|(_, endpoint)| endpoint.is_none());
        sites.filter_map(move |place @ (site, _)| Some((*site, self.tally(*place, now)?.opinion())))
    }

    /// The places whose failures are lasting.
    pub(super) fn lasting(&self, now: Mono) -> impl Iterator<Item = Place> {
        self.tallies.keys().copied().filter(move |place| self.evidence(*place, now).is_lasting)
    }

    /// The evidence on every site, sorted.
    pub(super) fn sites(&self, now: Mono) -> Vec<(Site, Evidence)> {
        let mut all = Vec::new();
        for (report, is_latest) in self.newest_first(now) {
            let rows = report.sites.iter().copied();
            sorted::merge(&mut all, rows, |_, evidence: &mut Evidence, counts| evidence.add(counts, is_latest));
        }
        let suspects = self.tallies.keys().filter(|(_, endpoint)| endpoint.is_none());
        let rows = suspects.map(|place @ (site, _)| (*site, self.evidence(*place, now)));
        sorted::merge(&mut all, rows, |_, evidence, better| *evidence = better);
        all
    }

    /// The counts of each endpoint of `sites`, which must be sorted.
    pub(super) fn endpoints(&self, sites: &[Site], now: Mono) -> Vec<((Site, EndpointIx), RequestCounts)> {
        let is_wanted = |site: &Site| sites.binary_search(site).is_ok();
        let mut all = Vec::new();
        for report in self.window(now) {
            let wanted = report.endpoints.iter().filter(|((site, _), _)| is_wanted(site));
            sorted::merge(&mut all, wanted.copied(), |_, sum: &mut RequestCounts, counts| sum.add(counts));
        }
        let lasting = self.lasting(now).filter(|(site, _)| is_wanted(site));
        let rows = lasting.filter_map(|place @ (site, one)| Some(((site, one?), self.evidence(place, now).counts)));
        sorted::merge(&mut all, rows, |_, counts, better| *counts = better);
        all
    }
}

fn elapsed(now: Mono) -> Duration {
    Duration::from_nanos(now.0)
}

fn site_rows(names: &NameIndex, classes: &[ClassLoad]) -> Vec<(Site, Row)> {
    let mut rows = Vec::new();
    for class in classes {
        let Some(service) = names.service_of(&class.class) else { continue };
        for load in &class.regions {
            let Some(region) = names.region(&load.region) else { continue };
            let completed = load.successful.unwrap_or(0);
            let counts = RequestCounts { completed, ..RequestCounts::new(load.issued, load.errors) };
            rows.push(((service, region), Row::new(counts, load.successful, load.judgement)));
        }
    }
    sorted::folded(rows, Row::add)
}

fn endpoint_rows(fleet: &Fleet, endpoints: &EndpointLoads, sites: &[(Site, Row)]) -> Vec<((Site, EndpointIx), Row)> {
    // Endpoint indexes are valid for one revision only.
    let loads = if endpoints.revision == fleet.revision { endpoints.rows.as_slice() } else { &[] };
    let rows = loads.iter().filter_map(|load| {
        let known = fleet.endpoints.get(load.endpoint.at())?;
        let site = (known.service, known.region);
        let of_site = sorted::get(sites, &site).and_then(|row| row.judgement);
        let judgement = of_site.map(|of_site| Judgement { endpoints: 1, failing: load.is_failing.into(), ..of_site });
        Some(((site, load.endpoint), Row::new(RequestCounts::new(load.issued, load.errors), None, judgement)))
    });
    sorted::folded(rows.collect(), Row::add)
}
