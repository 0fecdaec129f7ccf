//! Sums the proxies' statistics by site and by endpoint, and names the problem that a sum shows.

use std::collections::BTreeMap;
use tidegate_domain::{
    Bps, EndpointIx, Health, Observations, PathFailure, PathFrom, PlannerState, RegionIx, ServiceIx, TrafficStats,
};

/// A single edge's report never makes anything Down.
pub(crate) const EDGES_MIN: u32 = 2;
/// Minimum number of failed requests. A few failures among few requests are noise.
pub const ERRORS_MIN: u64 = 5;
/// A shared slowdown causes timeouts, but a region with this error rate has a problem of its own.
pub(crate) const OUTAGE_RATE: Bps = Bps::clamped(9_000);
/// The error rate that starts the wait for a shared slowdown. It is low so that the wait overlaps with detection.
const FIRST_SIGNS_RATE: Bps = Bps::clamped(100);

/// Statistics from all edges by service and region, excluding endpoints that have their own rows.
pub(crate) type RegionStats = BTreeMap<(ServiceIx, RegionIx), EdgeStats>;
/// Statistics from all edges for individual endpoints.
pub(crate) type EndpointStats = BTreeMap<EndpointIx, EdgeStats>;

/// Statistics from all edges for one service in one region, or for one endpoint.
#[derive(Debug, Clone, Copy, Default)]
pub(crate) struct EdgeStats {
    pub(crate) edges: u32,
    degraded: u32,
    failing: u32,
    verdicts: u32,
    succeeding: u32,
    pub(crate) issued: u64,
    pub(crate) errors: u64,
    /// Most edges of some group see significantly fewer errors than the rest, so the region is not the cause.
    errors_contradicted: bool,
    /// The region shares a slowdown with all others, or may turn out to.
    pub(crate) is_excused: bool,
}

/// The problem that edges report for a region or endpoint, and how many report it.
pub(crate) struct EdgeProblem {
    pub(crate) health: Health,
    pub(crate) affected: u32,
}

impl EdgeStats {
    fn add(&mut self, row: &TrafficStats) {
        self.edges = self.edges.saturating_add(row.edges);
        self.degraded = self.degraded.saturating_add(row.degraded);
        self.failing = self.failing.saturating_add(row.failing);
        self.verdicts = self.verdicts.saturating_add(row.verdicts);
        self.succeeding = self.succeeding.saturating_add(row.succeeding);
        self.issued = self.issued.saturating_add(row.issued);
        self.errors = self.errors.saturating_add(row.errors);
    }
    /// Compares one group's edges, which are included in this sum, with all the others. The difference must be
    /// significant, because among many groups a few requests will always succeed somewhere by chance.
    fn compare_group(&mut self, row: &TrafficStats) {
        let others = (self.issued.saturating_sub(row.issued), self.errors.saturating_sub(row.errors));
        let healthy = !is_majority(row.degraded.saturating_add(row.failing), row.edges);
        self.errors_contradicted |= healthy && TrafficStats::is_low_outlier((row.issued, row.errors), others);
    }
    pub(crate) fn rate(&self) -> Bps {
        TrafficStats::rate(self.issued, self.errors)
    }
    /// Whether most requests succeed overall, so that it is at worst degraded.
    pub(crate) fn gets_through(&self) -> bool {
        self.edges >= EDGES_MIN && self.rate() < TrafficStats::FAILING_RATE && !self.admits_down()
    }
    /// Whether the edges' results are consistent with a Down verdict: of the edges that sent enough requests, at most
    /// half are currently succeeding. Also true if no edge sent enough requests.
    pub(crate) fn admits_down(&self) -> bool {
        !is_majority(self.succeeding, self.edges)
    }
    /// Whether it has errors that may grow into a problem.
    pub(crate) fn has_first_signs(&self) -> bool {
        self.errors > 1 && self.rate() >= FIRST_SIGNS_RATE
    }
    /// Whether its error rate is low enough to take over traffic.
    pub(crate) fn is_healthy(&self) -> bool {
        self.edges > 0 && self.rate() < TrafficStats::DEGRADED_RATE && !self.has_verdict()
    }
    fn has_verdict(&self) -> bool {
        is_majority(self.verdicts, self.edges) && !self.errors_contradicted
    }
    /// The problem that these statistics show on their own, if any.
    pub(crate) fn problem(&self) -> Option<EdgeProblem> {
        let is_confirmed = self.edges >= EDGES_MIN && self.errors >= ERRORS_MIN;
        let with_errors = self.degraded.saturating_add(self.failing);
        let shows_errors = |affected: u32, rate: Bps| {
            is_confirmed && !self.errors_contradicted && is_majority(affected, self.edges) && self.rate() >= rate
        };
        let is_outage = self.rate() >= OUTAGE_RATE && self.issued >= TrafficStats::SAMPLES_MIN;
        if self.is_excused && !is_outage {
            None
        } else if shows_errors(self.failing, TrafficStats::FAILING_RATE) {
            Some(EdgeProblem { health: Health::Down, affected: self.failing })
        } else if self.has_verdict() || shows_errors(with_errors, TrafficStats::DEGRADED_RATE) {
            Some(EdgeProblem { health: Health::Degraded, affected: with_errors })
        } else {
            None
        }
    }
}

fn is_majority(count: u32, total: u32) -> bool {
    u64::from(count) * 2 > u64::from(total)
}

/// Aggregates edge statistics by region and by endpoint. Skips groups with a failed or suspected path to the region,
/// since their errors say nothing about the region itself.
pub(crate) fn measured(view: &Observations, before: &PlannerState) -> (RegionStats, EndpointStats) {
    let lost = |t: &TrafficStats| {
        let here = (PathFrom::Group(t.group), t.region);
        PathFailure::blocking(&before.paths, t.group, t.service, t.region).is_some()
            || before.suspected_paths.iter().any(|p| (p.from, p.to) == here)
    };
    let regions = view.traffic.iter().map(|t| ((t.service, t.region), t));
    let endpoints = view.endpoints.iter().map(|row| (row.endpoint, &row.traffic));
    (summed(regions.filter(|(_, t)| !lost(t))), summed(endpoints.filter(|(_, t)| !lost(t))))
}

/// Sums all groups for each key, and notes whether any group contradicts the rest.
pub(crate) fn summed<'a, K: Ord>(rows: impl Iterator<Item = (K, &'a TrafficStats)> + Clone) -> BTreeMap<K, EdgeStats> {
    let mut sums: BTreeMap<K, EdgeStats> = BTreeMap::new();
    for (key, row) in rows.clone() {
        sums.entry(key).or_default().add(row);
    }
    for (key, row) in rows {
        if let Some(sum) = sums.get_mut(&key) {
            sum.compare_group(row);
        }
    }
    sums
}
