//! A sliding window of each edge's request counts and latencies per site, as input for the planner.
//!
//! Sites and endpoints that are not in the fleet are ignored. `apart` selects the endpoints that are reported
//! separately as outliers.

use crate::observe::baseline::{self, Key, Timed, Times};
use crate::observe::config_diff::Requests;
use crate::observe::names::Names;
use crate::observe::outliers::{self, Apart};
use crate::observe::sample::{Row, Site};
use crate::observe::{canary, sorted};
use crate::protocol::input::LoadIn;
use std::collections::{BTreeMap, BTreeSet, VecDeque};
use tidegate_domain::{Blame, ClassIx, EndpointIx, EndpointTraffic, Fleet, GroupIx, Health, Millis, Mono, Traffic};
use tidegate_planner::trial::Fare;

/// Maximum reports kept per edge. An edge that reports more often gets a shorter window.
const REPORTS_MAX: usize = 32;
/// Maximum edges tracked.
const EDGES_MAX: usize = 20_000;

/// Selects the rows to sum.
#[derive(Debug, Clone, Copy)]
pub(crate) enum Part<'a> {
    /// A site, excluding these endpoints.
    Rest(Site, &'a [EndpointIx]),
    /// One endpoint.
    Endpoint(Site, EndpointIx),
}

/// One edge's report. All lists are sorted by key, as `sorted` requires.
#[derive(Debug, Clone)]
struct Report {
    at: Mono,
    fare: Fare,
    classes: Vec<(ClassIx, Fare)>,
    places: Vec<(Site, Row)>,
    endpoints: Vec<((Site, EndpointIx), Row)>,
}

impl Report {
    fn of(&self, part: Part<'_>) -> Option<Row> {
        let endpoint = |site: Site, endpoint: EndpointIx| sorted::get(&self.endpoints, &(site, endpoint)).copied();
        match part {
            Part::Endpoint(site, one) => endpoint(site, one),
            Part::Rest(site, without) => {
                let gone = without.iter().filter_map(|e| endpoint(site, *e));
                Some(gone.fold(*sorted::get(&self.places, &site)?, Row::without))
            }
        }
    }
}

/// One edge's totals for a site or an endpoint, accumulated newest report first.
#[derive(Debug, Clone, Copy, Default)]
struct Seen {
    sum: Row,
    /// Sum of the latest unbroken run of bad reports, and when the run began.
    run: Row,
    since: Option<Mono>,
    /// Whether a good report has ended the run.
    ended: bool,
    /// Whether the newest report is fresh and shows responses. An edge that has ejected the site gets none.
    answered: bool,
}

impl Seen {
    fn add(&mut self, row: Row, at: Mono, is_news: bool) {
        self.sum.add(row);
        self.answered |= is_news && row.issued > row.errors.saturating_mul(2);
        if self.ended || row.issued == 0 {
            return;
        }
        self.ended = Traffic::rate(row.issued, row.errors) < Traffic::RUN_ERRING;
        if !self.ended {
            self.run.add(row);
            self.since = Some(at);
        }
    }

    /// Returns the latest run of bad reports if it is long and large enough. An edge sends little to a site that it has
    /// ejected, so over the whole window earlier successes would hide the failures.
    fn run(&self, now: Mono) -> Option<Row> {
        let stood = self.since.is_some_and(|since| since + Traffic::RUN <= now);
        (stood && self.run.issued >= Traffic::SAMPLES_MIN).then_some(self.run)
    }
}

#[derive(Debug, Clone)]
pub(crate) struct Edge {
    group: GroupIx,
    reports: VecDeque<Report>,
}

impl Edge {
    /// Sums the window for one site or endpoint.
    fn seen(&self, part: Part<'_>, now: Mono) -> Seen {
        let mut seen = Seen::default();
        for (report, is_news) in self.newest_first(now) {
            if let Some(row) = report.of(part) {
                seen.add(row, report.at, is_news);
            }
        }
        seen
    }

    /// Sums the window for every site.
    fn places(&self, now: Mono) -> Vec<(Site, Seen)> {
        let mut all = Vec::new();
        for (report, is_news) in self.newest_first(now) {
            let rows = report.places.iter().copied();
            sorted::merge(&mut all, rows, |_, seen: &mut Seen, row| seen.add(row, report.at, is_news));
        }
        all
    }

    /// Sums the window for each endpoint of `sites`, which must be sorted.
    fn endpoints(&self, sites: &[Site], now: Mono) -> Vec<((Site, EndpointIx), Row)> {
        let mut all = Vec::new();
        for report in self.window(now) {
            let asked = report.endpoints.iter().filter(|((site, _), _)| sites.binary_search(site).is_ok());
            sorted::merge(&mut all, asked.copied(), |_, sum: &mut Row, row| sum.add(row));
        }
        all
    }

    fn window(&self, now: Mono) -> impl DoubleEndedIterator<Item = &Report> {
        self.reports.iter().filter(move |r| r.at + Traffic::WINDOW >= now)
    }

    /// Yields each report with whether it is both the newest and fresh.
    fn newest_first(&self, now: Mono) -> impl Iterator<Item = (&Report, bool)> {
        self.window(now).rev().enumerate().map(move |(i, r)| (r, i == 0 && r.at + Traffic::FRESH >= now))
    }
}

/// The combined measurements of a group's edges for one site.
#[derive(Debug, Clone, Copy, Default)]
struct Told {
    /// Baseline latency in microseconds. `None` until looked up.
    usual_us: Option<Option<u64>>,
    words: Option<Traffic>,
}

/// Recent reports by edge, indexed by the current fleet and cleared when it changes.
#[derive(Debug, Clone, Default)]
pub(crate) struct Window {
    edges: BTreeMap<String, Edge>,
    times: Times,
}

impl Window {
    /// Adds an edge's report.
    pub(crate) fn take(&mut self, fleet: &Fleet, names: &Names, load: &LoadIn, now: Mono) {
        let LoadIn::Reported { edge, group, classes, endpoints, .. } = load else { return };
        let Some(group) = names.group(group) else { return };
        if self.edges.len() >= EDGES_MAX && !self.edges.contains_key(edge) {
            return;
        }
        let mut places: Vec<(Site, Row)> = Vec::new();
        for of in classes {
            let Some(service) = names.service_of(&of.class) else { continue };
            for place in &of.places {
                let Some(region) = names.region(&place.region) else { continue };
                places.push(((service, region), Row::new(place.issued, place.errors, place.timed, place.took)));
            }
        }
        // Endpoint indexes are valid for one revision only.
        let single = endpoints.rows.iter().filter(|_| endpoints.revision == fleet.revision).filter_map(|of| {
            let known = fleet.endpoints.get(of.endpoint.at())?;
            let site = (known.service, known.region);
            Some(((site, of.endpoint), Row::new(of.issued, of.errors, of.timed, of.took)))
        });
        let (places, endpoints) = (sorted::folded(places, Row::add), sorted::folded(single.collect(), Row::add));
        let fare = canary::fare(classes);
        let classes =
            classes.iter().filter_map(|of| Some((names.class(&of.class)?, canary::fare(std::slice::from_ref(of)))));
        let classes = sorted::folded(classes.collect(), Fare::then);
        let known = self.edges.entry(edge.clone()).or_insert_with(|| Edge { group, reports: VecDeque::new() });
        known.group = group;
        known.reports.push_back(Report { at: now, fare, classes, places, endpoints });
        if known.reports.len() > REPORTS_MAX {
            known.reports.pop_front();
        }
    }

    /// Returns one edge's request statistics over all sites.
    pub(crate) fn fare(&self, edge: &str, now: Mono) -> Fare {
        let mut sum = Fare::default();
        self.edges.get(edge).into_iter().flat_map(|e| e.window(now)).for_each(|r| sum.then(r.fare));
        sum
    }

    /// Returns one edge's request statistics by class name.
    pub(crate) fn fares(&self, fleet: &Fleet, edge: &str, now: Mono) -> BTreeMap<String, Fare> {
        let mut all = BTreeMap::<String, Fare>::new();
        let each = self.edges.get(edge).into_iter().flat_map(|e| e.window(now)).flat_map(|r| &r.classes);
        each.for_each(|(class, fare)| all.entry(fleet.class_name(*class)).or_default().then(*fare));
        all
    }

    /// Counts an edge's matching requests in the window.
    pub(crate) fn issued(&self, edge: &str, which: Requests, now: Mono) -> u64 {
        let of = |report: &Report| match which {
            Requests::Of(class) => sorted::get(&report.classes, &class).map(|fare| fare.issued),
            Requests::To(site) => sorted::get(&report.places, &site).map(|row| row.issued),
        };
        self.edges.get(edge).into_iter().flat_map(|e| e.window(now)).filter_map(of).fold(0, u64::saturating_add)
    }

    /// Drops what has left the window.
    pub(crate) fn forget(&mut self, now: Mono) {
        for edge in self.edges.values_mut() {
            while edge.reports.front().is_some_and(|r| r.at + Traffic::WINDOW < now) {
                edge.reports.pop_front();
            }
        }
        self.edges.retain(|_, e| !e.reports.is_empty());
    }

    /// Updates the latency baselines of sites that pass their passive health checks.
    pub(crate) fn learn(&mut self, blamed: &[Blame], now: Mono) {
        if !self.times.is_due(now) {
            return;
        }
        let stands = |b: &&Blame| matches!(b.health, Health::Degraded | Health::Down);
        let bad: BTreeSet<Site> = blamed.iter().filter(stands).map(|b| (b.service, b.region)).collect();
        let mut groups: BTreeMap<GroupIx, Vec<(Site, Timed)>> = BTreeMap::new();
        for edge in self.edges.values() {
            let well = edge.places(now).into_iter().filter(|(site, _)| !bad.contains(site));
            sorted::merge(groups.entry(edge.group).or_default(), well, |_, sum: &mut Timed, seen| {
                let (requests, took) = seen.sum.timed;
                *sum = (sum.0.saturating_add(requests), sum.1.saturating_add(took));
            });
        }
        let keyed = |(group, sums): (GroupIx, Vec<(Site, Timed)>)| {
            sums.into_iter().map(move |((service, region), timed)| ((group, service, region), timed))
        };
        self.times.learn(&groups.into_iter().flat_map(keyed).collect(), now);
    }

    /// Clears the window for a new fleet, keeping the latency baselines.
    pub(crate) fn turn(&mut self, old: &Fleet, new: &Fleet) {
        let mut times = std::mem::take(&mut self.times);
        times.turn(old, new);
        *self = Self { times, ..Self::default() };
    }

    /// Returns traffic summed over each group's edges, per site and per outlier endpoint.
    pub(crate) fn traffic(&self, now: Mono) -> (Vec<Traffic>, Vec<EndpointTraffic>) {
        let mut sums = self.words(now);
        let pools = self.pools(&outliers::suspicious(sums.values()), now);
        let (mut single, mut left, mut parted) = (Vec::new(), EndpointTraffic::ALL_MAX, BTreeMap::new());
        for (site, pools) in pools {
            let found = outliers::worse(&pools).filter(|found| found.len() <= left);
            let Some((found, Apart { rest, rows })) =
                found.and_then(|f| Some((f.len(), self.told_apart(site, &f, now)?)))
            else {
                continue;
            };
            left -= found;
            single.extend(rows);
            parted.insert(site, rest);
        }
        if !parted.is_empty() {
            sums.retain(|(site, _), _| !parted.contains_key(site));
            sums.extend(
                parted.into_iter().flat_map(|(site, rest)| rest.into_iter().map(move |t| ((site, t.group), t))),
            );
        }
        single.sort_unstable();
        (sums.into_values().collect(), single)
    }

    /// Sums traffic per site and group.
    fn words(&self, now: Mono) -> BTreeMap<(Site, GroupIx), Traffic> {
        let mut groups: BTreeMap<GroupIx, Vec<(Site, Told)>> = BTreeMap::new();
        for edge in self.edges.values() {
            let rows = groups.entry(edge.group).or_default();
            sorted::merge(rows, edge.places(now), |(service, region), told: &mut Told, seen| {
                let key = (edge.group, service, region);
                let usual_us = *told.usual_us.get_or_insert_with(|| self.times.known(key));
                count(&mut told.words, word(key, &seen, usual_us, Traffic::SAMPLES_MIN, now));
            });
        }
        let keyed = |(group, rows): (GroupIx, Vec<(Site, Told)>)| {
            rows.into_iter().filter_map(move |(site, told)| Some(((site, group), told.words?)))
        };
        groups.into_iter().flat_map(keyed).collect()
    }

    /// Sums traffic per endpoint of `sites`, which must be sorted, over the edges with enough samples there.
    fn pools(&self, sites: &[Site], now: Mono) -> BTreeMap<Site, BTreeMap<EndpointIx, outliers::Pool>> {
        let mut all: Vec<((Site, EndpointIx), outliers::Pool)> = Vec::new();
        for edge in self.edges.values().filter(|_| !sites.is_empty()) {
            let (places, rows) = (edge.places(now), edge.endpoints(sites, now));
            let heard = rows.chunk_by(|a, b| a.0.0 == b.0.0).filter_map(|own| {
                let site = own.first()?.0.0;
                if sorted::get(&places, &site)?.sum.issued < Traffic::SAMPLES_MIN {
                    return None;
                }
                let usual_us = self.times.known((edge.group, site.0, site.1));
                Some(own.iter().map(move |(at, row)| (*at, (*row, usual_us))))
            });
            sorted::merge(&mut all, heard.flatten(), |_, pool: &mut outliers::Pool, (row, usual_us)| {
                let slow = baseline::slow(usual_us, row.timed).is_some();
                pool.add(row, row.timed.0 >= Traffic::SAMPLES_MIN, slow);
            });
        }
        let mut pools: BTreeMap<Site, BTreeMap<EndpointIx, outliers::Pool>> = BTreeMap::new();
        for ((site, endpoint), pool) in all {
            pools.entry(site).or_default().insert(endpoint, pool);
        }
        pools
    }

    /// Splits a site's traffic into the outliers `found` and the rest.
    fn told_apart(&self, site: Site, found: &[EndpointIx], now: Mono) -> Option<Apart> {
        let enough = |e: &&Edge| e.seen(Part::Rest(site, &[]), now).sum.issued >= Traffic::SAMPLES_MIN;
        let (mut rest, mut rows, mut edges) = (BTreeMap::new(), BTreeMap::new(), 0);
        for edge in self.edges.values().filter(enough) {
            edges += 1;
            let key = (edge.group, site.0, site.1);
            let usual_us = self.times.known(key);
            let say = |part, enough| word(key, &edge.seen(part, now), usual_us, enough, now);
            count(rest.entry(edge.group).or_default(), say(Part::Rest(site, found), Traffic::SAMPLES_MIN));
            for endpoint in found {
                // An endpoint has enough samples if its site does.
                count(rows.entry((*endpoint, edge.group)).or_default(), say(Part::Endpoint(site, *endpoint), 1));
            }
        }
        // An outlier means nothing without enough data on the other endpoints.
        let rest: Vec<Traffic> = rest.into_values().flatten().collect();
        let heard: u32 = rest.iter().map(|t| t.edges).sum();
        let row =
            |((endpoint, _), traffic): (_, Option<Traffic>)| Some(EndpointTraffic { endpoint, traffic: traffic? });
        (heard as usize * 2 > edges).then(|| Apart { rest, rows: rows.into_iter().filter_map(row).collect() })
    }
}

/// Returns one edge's traffic row, if it has enough samples.
fn word(key: Key, seen: &Seen, usual_us: Option<u64>, enough: u64, now: Mono) -> Option<Traffic> {
    let (group, service, region) = key;
    let Row { issued, errors, .. } = seen.run(now).unwrap_or(seen.sum);
    if issued < enough {
        return None;
    }
    let rate = Traffic::rate(issued, errors);
    let slow = baseline::slow(usual_us, seen.sum.timed).filter(|_| rate < Traffic::ERRING);
    Some(Traffic {
        service,
        region,
        group,
        edges: 1,
        erring: u32::from(rate >= Traffic::ERRING && rate < Traffic::FAILING),
        failing: u32::from(rate >= Traffic::FAILING),
        answered: u32::from(seen.answered),
        issued,
        errors,
        slow: u32::from(slow.is_some()),
        slow_requests: slow.map_or(0, |s| s.requests),
        slow_took: slow.map_or(Millis(0), |s| s.took),
        slow_usual: slow.map_or(Millis(0), |s| s.usual),
    })
}

/// Adds one edge's traffic row to a sum.
fn count(sum: &mut Option<Traffic>, word: Option<Traffic>) {
    let Some(word) = word else { return };
    let Some(sum) = sum else {
        *sum = Some(word);
        return;
    };
    sum.edges = sum.edges.saturating_add(word.edges);
    sum.erring = sum.erring.saturating_add(word.erring);
    sum.failing = sum.failing.saturating_add(word.failing);
    sum.answered = sum.answered.saturating_add(word.answered);
    sum.issued = sum.issued.saturating_add(word.issued);
    sum.errors = sum.errors.saturating_add(word.errors);
    sum.slow = sum.slow.saturating_add(word.slow);
    sum.slow_requests = sum.slow_requests.saturating_add(word.slow_requests);
    sum.slow_took = Millis(sum.slow_took.0.saturating_add(word.slow_took.0));
    sum.slow_usual = Millis(sum.slow_usual.0.saturating_add(word.slow_usual.0));
}

#[cfg(test)]
#[path = "window_tests.rs"]
mod tests;
