//! Tracks whether each edge's latest requests to a service in a region succeeded, and what the health query reports.
//!
//! The health query is an operator's PromQL query (`--health-query`) whose result names failing regions and services.
//!
//! Unlike the statistics in `window`, these signals need no minimum number of requests and react within one report. They
//! only confirm or contradict a prober, show whether its fault made requests fail, or bring back an ejected outlier.

use crate::observe::names::NameIndex;
use crate::observe::reports::Reports;
use crate::protocol::input::{ClassLoad, QueriedFailure};
use std::collections::{BTreeMap, BTreeSet};
use tidegate_domain::{
    EndpointIx, Fleet, GroupIx, Millis, Mono, Outlier, RegionIx, ServiceIx, SiteSignal, TrafficStats,
};

type Site = (RegionIx, ServiceIx);

/// The upper bound on successes when an edge does not count them. Sums saturate, so they stay at this value.
const SUCCESSES_UNKNOWN: u64 = u64::MAX;
/// A report shows a clear share of errors if at least one of this many requests failed.
const CLEAR_SHARE_ONE_IN: u64 = 50;
/// A site has stalled if it left at least this many requests unanswered, and none succeeded for [`STALL_TIME`].
const STALL_REQUESTS_MIN: u64 = 3;
const STALL_TIME: Millis = Millis(3_000);

/// The requests since an edge's last success at a site.
#[derive(Debug, Clone, Copy)]
struct Unanswered {
    since: Mono,
    requests: u64,
}

/// One edge's latest requests to one site.
#[derive(Debug, Clone, Copy, Default)]
struct Outcome {
    /// Requests in flight at the last report.
    open: u64,
    /// Most requests of the last report succeeded.
    succeeding: bool,
    /// When the last report with any requests arrived, if some of them failed or most of them hung.
    failed_at: Option<Mono>,
    /// When the last report with a clear share of errors arrived, if that was within one window.
    errors_at: Option<Mono>,
    unanswered: Option<Unanswered>,
}

#[derive(Debug, Clone, Copy, Default)]
struct Counts {
    issued: u64,
    errors: u64,
    open: u64,
    /// An upper bound on the successes, or [`SUCCESSES_UNKNOWN`].
    successful: u64,
}

impl Outcome {
    /// The outcome after one more report.
    fn next(self, counts: Counts, now: Mono) -> Self {
        let Counts { issued, errors, open, successful } = counts;
        // Requests that were open at the last report or issued since, and are not open any more.
        let finished = issued.saturating_add(self.open).saturating_sub(open);
        // A request that its client abandoned finishes without an error, so the count of successes is a limit too.
        let succeeded = finished.saturating_sub(errors).min(successful);
        // Hanging requests show only in `issued`, and those from an earlier report only among the results. The larger
        // number misses neither kind.
        let attempts = issued.max(succeeded.saturating_add(errors));
        let succeeding = succeeded > attempts / 2;
        let failed_at = match attempts {
            // An edge sends nothing to a site that it has ejected, so silence is no recovery. The last failure is kept
            // for one window.
            0 => self.failed_at.filter(|at| now <= *at + TrafficStats::WINDOW),
            _ => (errors > 0 || !succeeding).then_some(now),
        };
        let errors_at = if errors > 0 && errors.saturating_mul(CLEAR_SHARE_ONE_IN) >= attempts {
            Some(now)
        } else {
            self.errors_at.filter(|at| now <= *at + TrafficStats::WINDOW)
        };
        // Envoy counts a success when the response begins, and a stream stays open long after that.
        let has_response = if successful == SUCCESSES_UNKNOWN { succeeded > 0 } else { successful > 0 };
        let requests = issued.saturating_sub(errors);
        let unanswered = match self.unanswered {
            _ if has_response => None,
            Some(earlier) => Some(Unanswered { requests: earlier.requests.saturating_add(requests), ..earlier }),
            None => (requests > 0).then_some(Unanswered { since: now, requests }),
        };
        Self { open, succeeding, failed_at, errors_at, unanswered }
    }
    fn has_stalled(self, now: Mono) -> bool {
        let is_long = |run: Unanswered| run.requests >= STALL_REQUESTS_MIN && run.since + STALL_TIME <= now;
        self.open > 0 && self.unanswered.is_some_and(is_long)
    }
    fn is_worse_than(self, earlier: Self) -> bool {
        (self.is_failing() && !earlier.is_failing()) || (self.errors_at.is_some() && earlier.errors_at.is_none())
    }
    fn is_failing(self) -> bool {
        !self.succeeding && self.failed_at.is_some()
    }
}

/// How many of a group's edges have each outcome at one site.
#[derive(Debug, Clone, Copy, Default)]
struct EdgeTally {
    failing: u32,
    succeeding: u32,
    /// The succeeding ones that also have a clear share of errors.
    with_errors: u32,
    /// Some edge, failing or succeeding, has a clear share of errors.
    has_errors: bool,
}

impl EdgeTally {
    fn signal(self, site: Site, group: Option<GroupIx>) -> SiteSignal {
        let (region, service) = site;
        let failing = self.failing > self.succeeding;
        let partly_failing = !failing && self.failing + self.with_errors > self.succeeding - self.with_errors;
        SiteSignal { region, service, group, failing, partly_failing, has_errors: self.has_errors }
    }
}

#[derive(Debug)]
struct Edge {
    group: GroupIx,
    at: Mono,
    sites: BTreeMap<Site, Outcome>,
}

/// Indexed by the current fleet, and cleared when it changes.
#[derive(Debug, Default)]
pub(crate) struct Signals {
    edges: BTreeMap<String, Edge>,
    /// The last result of the health query.
    queried: Vec<QueriedFailure>,
    queried_at: Mono,
    /// The outliers of the last cycle, sorted. Those that have returned are included, so that they are not ejected again
    /// during the same stall.
    outliers: Vec<EndpointIx>,
}

impl Signals {
    /// Records a load report. Returns the sites in which the edge began to fail.
    pub(crate) fn record(
        &mut self,
        fleet: &Fleet,
        names: &NameIndex,
        edge: &str,
        group: &str,
        classes: &[ClassLoad],
        now: Mono,
    ) -> Vec<Site> {
        let Some(group) = names.group(group) else { return Vec::new() };
        let before = self.edges.remove(edge).map(|edge| edge.sites).unwrap_or_default();
        let mut counts: BTreeMap<Site, Counts> = before.keys().map(|site| (*site, Counts::default())).collect();
        for (class, load) in classes.iter().flat_map(|class| class.regions.iter().map(move |load| (class, load))) {
            let Some(region) = names.region(&load.region) else { continue };
            let Some(service) = names.service_of(&class.class) else { continue };
            let sum = counts.entry((region, service)).or_default();
            sum.issued = sum.issued.saturating_add(load.issued);
            sum.errors = sum.errors.saturating_add(load.errors);
            sum.open = sum.open.saturating_add(load.open);
            // Envoy counts no successes for TCP sessions.
            let successful = if fleet.services[service.at()].listener.settings.tcp { None } else { load.successful };
            sum.successful = sum.successful.saturating_add(successful.unwrap_or(SUCCESSES_UNKNOWN));
        }
        let previous = |site: &Site| before.get(site).copied().unwrap_or_default();
        let sites = counts.into_iter().map(|(site, counts)| (site, previous(&site).next(counts, now)));
        let sites: BTreeMap<Site, Outcome> =
            sites.filter(|(_, o)| o.open > 0 || o.succeeding || o.failed_at.is_some()).collect();
        let began = sites.iter().filter(|(site, outcome)| outcome.is_worse_than(previous(site)));
        let began: Vec<Site> = began.map(|(site, _)| *site).collect();
        self.edges.insert(edge.to_owned(), Edge { group, at: now, sites });
        began
    }

    /// Drops an edge's failures, so that they confirm no prober. Returns whether it had any.
    pub(crate) fn forget_failures(&mut self, edge: &str) -> bool {
        let Some(edge) = self.edges.get_mut(edge) else { return false };
        let had_failures = edge.sites.values().any(|outcome| outcome.is_failing() || outcome.errors_at.is_some());
        for outcome in edge.sites.values_mut() {
            outcome.failed_at = None;
            outcome.errors_at = None;
        }
        had_failures
    }

    /// Replaces the result of the health query. Returns whether it changed.
    pub(crate) fn record_query(&mut self, failing: Vec<QueriedFailure>, now: Mono) -> bool {
        let changed = self.queried != failing;
        self.queried = failing;
        self.queried_at = now;
        changed
    }

    pub(crate) fn expire(&mut self, now: Mono) {
        self.edges.retain(|_, edge| now <= edge.at + TrafficStats::WINDOW);
    }

    pub(crate) fn follow(&mut self, outliers: &[Outlier]) {
        self.outliers = outliers.iter().map(|outlier| outlier.endpoint).collect();
    }

    /// The outliers whose site has stalled for some edge, and serves none.
    ///
    /// If the remaining endpoints hang and clients give up first, Envoy counts no errors. The traffic statistics then look
    /// healthy, or are missing because clients wait.
    pub(crate) fn needed_outliers(&self, fleet: &Fleet, now: Mono) -> Vec<EndpointIx> {
        let is_needed = |outlier: &EndpointIx| {
            let Some(endpoint) = fleet.endpoints.get(outlier.at()) else { return false };
            // A TCP session that stays open is no sign of trouble.
            let is_tcp = fleet.services[endpoint.service.at()].listener.settings.tcp;
            let fresh = self.edges.values().filter(|edge| now <= edge.at + TrafficStats::FRESH);
            let mut outcomes = fresh.filter_map(|edge| edge.sites.get(&(endpoint.region, endpoint.service)));
            !is_tcp && outcomes.clone().any(|o| o.has_stalled(now)) && !outcomes.any(|o| o.succeeding)
        };
        self.outliers.iter().copied().filter(is_needed).collect()
    }

    /// The signals for the sites where one of `reports` shows a failing endpoint, sorted.
    pub(crate) fn view(&self, fleet: &Fleet, reports: &Reports, now: Mono) -> Vec<SiteSignal> {
        let suspects: BTreeSet<Site> = reports.failing_sites().map(|(service, region)| (region, service)).collect();
        if suspects.is_empty() {
            return Vec::new();
        }
        // By site and group. The health query has no group.
        let mut tallies: BTreeMap<(Site, Option<GroupIx>), EdgeTally> = BTreeMap::new();
        for edge in self.edges.values().filter(|edge| now <= edge.at + TrafficStats::FRESH) {
            for (site, outcome) in edge.sites.iter().filter(|(site, _)| suspects.contains(site)) {
                let key = (*site, Some(edge.group));
                if outcome.is_failing() {
                    let tally = tallies.entry(key).or_default();
                    tally.failing += 1;
                    tally.has_errors |= outcome.errors_at.is_some();
                } else if outcome.succeeding {
                    let tally = tallies.entry(key).or_default();
                    tally.succeeding += 1;
                    tally.with_errors += u32::from(outcome.errors_at.is_some());
                    tally.has_errors |= outcome.errors_at.is_some();
                }
            }
        }
        if !self.queried.is_empty() && now <= self.queried_at + TrafficStats::WINDOW {
            for site in suspects.iter().filter(|site| self.fails_query(fleet, **site)) {
                tallies.insert((*site, None), EdgeTally { failing: 1, ..EdgeTally::default() });
            }
        }
        tallies.into_iter().map(|((site, group), tally)| tally.signal(site, group)).collect()
    }

    /// Whether the last result of the health query names the site, or its whole region.
    fn fails_query(&self, fleet: &Fleet, site: Site) -> bool {
        let (region, service) = site;
        let region = fleet.regions[region.at()].name.to_string();
        let service = fleet.services[service.at()].name.as_str();
        self.queried
            .iter()
            .any(|failure| failure.region == region && failure.service.as_deref().is_none_or(|named| named == service))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::observe::fixtures::{class_load, fleet, region_load};
    use crate::protocol::input::RegionLoad;

    /// Whether the edge is failing after reports of (issued, errors, open), one second apart. `None` if it gives no
    /// signal either way.
    fn failing_after(reports: &[(u64, u64, u64)]) -> Option<bool> {
        let mut outcome = Outcome::default();
        let mut now = Mono(0);
        for &(issued, errors, open) in reports {
            now = now + Millis(1_000);
            outcome = outcome.next(Counts { issued, errors, open, successful: SUCCESSES_UNKNOWN }, now);
        }
        (outcome.succeeding || outcome.is_failing()).then_some(outcome.is_failing())
    }

    #[test]
    fn requests_that_their_clients_abandon_are_not_successes() {
        let hanging = Counts { issued: 100, errors: 0, open: 100, successful: 0 };
        assert!(Outcome::default().next(hanging, Mono(0)).next(hanging, Mono(1)).is_failing());
    }

    #[test]
    fn outlier_is_needed_once_its_site_has_completed_no_request_for_three_seconds() {
        let fleet = fleet();
        let endpoint = &fleet.endpoints[0];
        let class = format!("{}/eu", fleet.services[endpoint.service.at()].name);
        let region = fleet.regions[endpoint.region.at()].name.to_string();
        // Each edge reports the (issued, successful) requests of each second.
        let is_needed = |edges: &[&[(u64, u64)]]| {
            let mut signals = Signals { outliers: vec![EndpointIx(0)], ..Signals::default() };
            let mut now = Mono(0);
            for (edge, seconds) in edges.iter().enumerate() {
                let mut open = 5;
                for (second, &(issued, successful)) in (1..).zip(*seconds) {
                    now = Mono(0) + Millis(second * 1_000);
                    open = open.min(5) + issued - successful;
                    let load = RegionLoad { open, successful: Some(successful), ..region_load(&region, issued, 0) };
                    let classes = [class_load(&class, load)];
                    signals.record(&fleet, &NameIndex::of(&fleet), &edge.to_string(), "edge-de", &classes, now);
                }
            }
            signals.needed_outliers(&fleet, now) == [EndpointIx(0)]
        };
        let hung = (20, 0);
        let served = (20, 20);
        let idle = (0, 0);
        assert!(is_needed(&[&[served, hung, hung, hung, hung]]));
        assert!(is_needed(&[&[(3, 0), idle, idle, idle]]), "three clients wait");
        assert!(!is_needed(&[&[(2, 0), idle, idle, idle]]), "two requests take long");
        assert!(!is_needed(&[&[served, hung, hung, hung]]), "a short stall");
        assert!(!is_needed(&[&[hung, hung, (20, 1), hung, hung]]), "a slow sibling");
        assert!(!is_needed(&[&[hung; 5], &[served; 5]]), "another edge is served");
    }

    #[test]
    fn neither_open_streams_nor_errors_are_a_stall() {
        let has_stalled = |first: Counts| {
            let later = Mono(0) + STALL_TIME;
            let idle = Counts { open: first.open, ..Counts::default() };
            Outcome::default().next(first, Mono(0)).next(idle, later).has_stalled(later)
        };
        assert!(has_stalled(Counts { issued: 3, errors: 0, open: 3, successful: 0 }));
        assert!(!has_stalled(Counts { issued: 3, errors: 0, open: 3, successful: 3 }));
        assert!(!has_stalled(Counts { issued: 4, errors: 3, open: 1, successful: 0 }));
    }

    #[test]
    fn signal_follows_the_latest_requests() {
        let idle = (0, 0, 0);
        assert_eq!(failing_after(&[(1, 0, 0)]), Some(false), "one success");
        assert_eq!(failing_after(&[(100, 0, 0), (1, 1, 0)]), Some(true), "earlier successes do not count");
        assert_eq!(failing_after(&[(100, 30, 0)]), Some(false), "the failure began late in the interval");
        assert_eq!(failing_after(&[(100, 30, 0), idle]), Some(true), "then the edge ejected the site");
        assert_eq!(failing_after(&[(100, 0, 2), (100, 0, 102)]), Some(true), "requests hang without a timeout");
        assert_eq!(failing_after(&[(100, 0, 100), (5, 0, 0)]), Some(false), "they complete after a stall");
        assert_eq!(failing_after(&[(1, 0, 0), idle]), None, "an old success proves nothing");
        assert_eq!(failing_after(&[(1, 1, 0), idle, idle, idle, idle, idle, idle]), None, "nor does an old failure");
    }
}
