//! Measures detection latency: from when enough observers first agreed on a failure until the verdict.
//!
//! Used only for metrics, never for decisions. Ineligible vantages are ignored, because the last report of a dead
//! prober says nothing about the next outage.

use crate::protocol::effect::DetectionLatency;
use std::collections::{BTreeMap, BTreeSet};
use tidegate_domain::{
    EdgeVerdict, EndpointIx, Fleet, Health, Mono, Observations, PassiveFailure, PathFrom, PlannerState, ProviderIx,
    RegionIx, ServiceIx, Subject, TargetState, TrafficStats, VantageIx, VantageReport, Verdict, VoteKind,
};
use tidegate_planner::health::{REGION_DOWN_PERCENT, assigned, not_eligible, probers_near};

/// When a vantage began reporting a target as unhealthy, having been eligible to vote ever since.
#[derive(Debug, Clone, Copy)]
struct FailureOnset {
    /// First report of any unhealthy state.
    unhealthy: Mono,
    /// First report of failing.
    failing: Option<Mono>,
}

/// A service in a region, or one endpoint of it.
type EdgeTarget = (ServiceIx, RegionIx, Option<EndpointIx>);

/// When each observer first reported each failure.
#[derive(Debug, Default)]
pub(crate) struct FailureOnsets {
    /// By vantage, by target index.
    vantages: Vec<BTreeMap<usize, FailureOnset>>,
    /// When at least two edges first saw the site as returning errors or failing.
    edges: BTreeMap<EdgeTarget, Mono>,
}

impl FailureOnsets {
    /// Like [`Self::record_at`], for a report whose results are all as old as the report.
    fn record(&mut self, fleet: &Fleet, before: Option<&VantageReport>, new: &VantageReport) {
        self.record_at(fleet, before, new, new.arrived);
    }

    /// Replaces a vantage's previous report, and dates its new failures `now`. Its history is reset if it fell silent,
    /// restarted or was ineligible to vote.
    pub(crate) fn record_at(&mut self, fleet: &Fleet, before: Option<&VantageReport>, new: &VantageReport, now: Mono) {
        if self.vantages.len() <= new.vantage.at() {
            self.vantages.resize_with(new.vantage.at() + 1, BTreeMap::new);
        }
        let onsets = &mut self.vantages[new.vantage.at()];
        let eligible = |r: &VantageReport| not_eligible(fleet, Some(r), new.arrived).is_none();
        if !eligible(new) {
            onsets.clear();
            return;
        }
        let continues = before.is_some_and(|old| old.incarnation == new.incarnation && eligible(old));
        if !continues {
            onsets.clear();
        }
        let is_unhealthy =
            |t: &TargetState| matches!(t, TargetState::Failing | TargetState::Slow | TargetState::UserPath);
        onsets.retain(|at, _| new.targets.get(*at).is_some_and(is_unhealthy));
        for (at, state) in new.targets.iter().enumerate().filter(|(_, t)| is_unhealthy(t)) {
            let onset = onsets.entry(at).or_insert(FailureOnset { unhealthy: now, failing: None });
            let failing = *state == TargetState::Failing;
            onset.failing = if failing { onset.failing.or(Some(now)) } else { None };
        }
    }

    /// Starts over for a new fleet, dating each failure from the arrival of these reports.
    pub(crate) fn reset(&mut self, fleet: &Fleet, reports: &[Option<VantageReport>]) {
        *self = Self::default();
        reports.iter().flatten().for_each(|r| self.record(fleet, None, r));
    }

    /// Records the edge measurements in a cycle's view.
    pub(crate) fn record_edges(&mut self, view: &Observations, now: Mono) {
        let mut complaints: BTreeMap<EdgeTarget, u32> = BTreeMap::new();
        let sites = view.traffic.iter().map(|traffic| (None, traffic));
        for (endpoint, traffic) in sites.chain(view.endpoints.iter().map(|e| (Some(e.endpoint), &e.traffic))) {
            let TrafficStats { service, region, degraded, failing, .. } = *traffic;
            *complaints.entry((service, region, endpoint)).or_default() += degraded + failing;
        }
        complaints.retain(|_, edges| *edges >= 2);
        self.edges.retain(|target, _| complaints.contains_key(target));
        for target in complaints.into_keys() {
            self.edges.entry(target).or_insert(now);
        }
    }

    /// When the vantage began reporting the endpoint as unhealthy.
    fn of_endpoint(&self, vantage: VantageIx, endpoint: usize, health: Health) -> Option<Mono> {
        let onset = self.vantages.get(vantage.at())?.get(&endpoint)?;
        if health == Health::Down { onset.failing } else { Some(onset.unhealthy) }
    }
    /// When the vantage began reporting enough unhealthy endpoints to fail the region.
    fn of_region(&self, fleet: &Fleet, vantage: VantageIx, region: RegionIx, health: Health) -> Option<Mono> {
        let endpoints = deciding_endpoints(fleet, region);
        let since = endpoints.iter().filter_map(|at| self.of_endpoint(vantage, *at, health)).collect();
        let enough = (endpoints.len() as u64 * REGION_DOWN_PERCENT).div_ceil(100);
        nth_earliest(since, usize::try_from(enough).ok()?)
    }
    /// When the vantage began reporting a verdict's subject as unhealthy.
    fn of_subject(&self, fleet: &Fleet, vantage: VantageIx, subject: Subject, health: Health) -> Option<Mono> {
        match subject {
            Subject::Endpoint(e) => self.of_endpoint(vantage, e.at(), health),
            Subject::Region(r) => self.of_region(fleet, vantage, r, health),
            Subject::Provider(p) => {
                let has_endpoints = |r: &RegionIx| !deciding_endpoints(fleet, *r).is_empty();
                // In a large fleet a vantage probes only some regions, often one, and reports on the provider from
                // those.
                let probes = |r: &RegionIx| assigned(fleet, *r).contains(&vantage);
                let regions = (0..fleet.regions.len()).map(RegionIx::from).filter(|r| fleet.provider_of(*r) == p);
                let regions: Vec<RegionIx> = regions.filter(has_endpoints).filter(probes).collect();
                let since = regions.iter().filter_map(|r| self.of_region(fleet, vantage, *r, health));
                nth_earliest(since.collect(), regions.len().min(2))
            }
        }
    }

    /// When vantages in two providers first agreed on the verdict.
    fn agreed(&self, fleet: &Fleet, verdict: &Verdict) -> Option<Mono> {
        let agrees = |kind: VoteKind| kind == VoteKind::Down || (verdict.health == Health::Degraded && kind.is_gray());
        let mut first: BTreeMap<ProviderIx, Mono> = BTreeMap::new();
        for vote in verdict.votes.iter().filter(|v| agrees(v.kind)) {
            let Some(since) = self.of_subject(fleet, vote.vantage, verdict.subject, verdict.health) else { continue };
            let provider = fleet.provider_of(fleet.vantages[vote.vantage.at()].region);
            first.entry(provider).and_modify(|f| *f = since.min(*f)).or_insert(since);
        }
        nth_earliest(first.into_values().collect(), 2)
    }

    /// When two vantages at the path's source first failed to reach the region.
    fn not_reached(&self, fleet: &Fleet, from: PathFrom, to: RegionIx) -> Option<Mono> {
        let at_source = |v: &VantageIx| match from {
            PathFrom::Group(g) => probers_near(fleet, g).contains(v),
            PathFrom::Provider(p) => fleet.provider_of(fleet.vantages[v.at()].region) == p,
        };
        let all = (0..fleet.vantages.len()).map(VantageIx::from).filter(at_source);
        nth_earliest(all.filter_map(|v| self.of_region(fleet, v, to, Health::Down)).collect(), 2)
    }

    /// Returns the detection latency when a live subject becomes down or gray. `from` is its previous health. `alive`
    /// holds the subjects whose last known health was not down, and is updated here.
    pub(crate) fn verdict_latency(
        &self,
        alive: &mut BTreeSet<Subject>,
        fleet: &Fleet,
        verdict: &Verdict,
        from: Health,
        state: &PlannerState,
    ) -> Option<DetectionLatency> {
        let subject = verdict.subject;
        // Returning from Unknown to the same state is not a new detection.
        let is_new_failure = match verdict.health {
            Health::Down => alive.remove(&subject),
            Health::Degraded => {
                alive.insert(subject);
                from == Health::Healthy
            }
            Health::Healthy => {
                alive.insert(subject);
                false
            }
            Health::Unknown => false,
        };
        if !is_new_failure {
            return None;
        }
        let found = health_label(verdict.health)?;
        let after = verdict.since.since(self.agreed(fleet, verdict)?);
        if is_by_edges(fleet, verdict, state) {
            return None;
        }
        Some(DetectionLatency { kind: subject.kind(), found, by: "probers", after })
    }

    /// Returns the time from when vantages in two providers saw all of a group's addresses fail, until its verdict.
    pub(crate) fn edge_latency(&self, fleet: &Fleet, verdict: &EdgeVerdict) -> Option<DetectionLatency> {
        let targets = fleet.ingress.target_range(verdict.edge);
        let mut first: BTreeMap<ProviderIx, Mono> = BTreeMap::new();
        for vote in verdict.votes.iter().filter(|vote| vote.kind == VoteKind::Down) {
            let onset = |target| self.of_endpoint(vote.vantage, fleet.first_edge_target() + target, Health::Down);
            let Some(since) = nth_earliest(targets.clone().filter_map(onset).collect(), targets.len()) else {
                continue;
            };
            let provider = fleet.provider_of(fleet.vantages[vote.vantage.at()].region);
            first.entry(provider).and_modify(|f| *f = since.min(*f)).or_insert(since);
        }
        let agreed = nth_earliest(first.into_values().collect(), 2)?;
        Some(DetectionLatency { kind: "group", found: "down", by: "probers", after: verdict.since.since(agreed) })
    }

    /// Returns the detection latencies of edge findings and failed paths.
    pub(crate) fn other_latencies(
        &self,
        fleet: &Fleet,
        previous: &PlannerState,
        state: &PlannerState,
    ) -> Vec<DetectionLatency> {
        let mut found = Vec::new();
        let mut add_passive = |kind, failure: &PassiveFailure, endpoint, before: Option<&PassiveFailure>| {
            let is_new_failure = before.is_none_or(|old| old.health != failure.health && old.health != Health::Down);
            if is_new_failure
                && let Some(label) = health_label(failure.health)
                && let Some(since) = self.edges.get(&(failure.service, failure.region, endpoint))
            {
                found.push(DetectionLatency { kind, found: label, by: "edges", after: failure.since.since(*since) });
            }
        };
        let previous_failures: BTreeMap<(ServiceIx, RegionIx), &PassiveFailure> =
            previous.passive_failures.iter().map(|old| ((old.service, old.region), old)).collect();
        for failure in &state.passive_failures {
            let before = previous_failures.get(&(failure.service, failure.region)).copied();
            add_passive("place", failure, None, before);
        }
        for outlier in &state.outliers {
            let before = previous.outliers.iter().find(|old| old.endpoint == outlier.endpoint);
            add_passive("endpoint", &outlier.failure, Some(outlier.endpoint), before.map(|old| &old.failure));
        }
        let existed = |from, to| previous.paths.iter().any(|path| (path.from, path.to) == (from, to));
        let first_of_each = state.paths.chunk_by(|a, b| (a.from, a.to) == (b.from, b.to)).map(|same| &same[0]);
        for path in first_of_each.filter(|path| !existed(path.from, path.to)) {
            if let Some(since) = self.not_reached(fleet, path.from, path.to) {
                let after = path.since.since(since);
                found.push(DetectionLatency { kind: "path", found: "down", by: "probers", after });
            }
        }
        found
    }
}

/// The indexes of the endpoints that decide the verdict on a region. In a fleet with a sweep, those are its sample.
fn deciding_endpoints(fleet: &Fleet, region: RegionIx) -> Vec<usize> {
    let is_inside = |at: &usize| fleet.endpoints[*at].region == region;
    if fleet.probing.has_sweep() {
        return fleet.probing.sample.iter().map(|endpoint| endpoint.at()).filter(is_inside).collect();
    }
    (0..fleet.endpoints.len()).filter(is_inside).collect()
}

/// Returns the `n`-th earliest time, counting from 1.
fn nth_earliest(mut since: Vec<Mono>, n: usize) -> Option<Mono> {
    since.sort_unstable();
    since.get(n.checked_sub(1)?).copied()
}

fn health_label(health: Health) -> Option<&'static str> {
    match health {
        Health::Down => Some("down"),
        Health::Degraded => Some("gray"),
        Health::Healthy | Health::Unknown => None,
    }
}

/// Whether the verdict comes from the edges and not from a quorum of probers.
fn is_by_edges(fleet: &Fleet, verdict: &Verdict, state: &PlannerState) -> bool {
    let concerns_subject = |failure: &PassiveFailure| match verdict.subject {
        Subject::Endpoint(e) => fleet.endpoints[e.at()].region == failure.region,
        Subject::Region(r) => r == failure.region,
        Subject::Provider(p) => fleet.provider_of(failure.region) == p,
    };
    let passive = state.passive_failures.iter().chain(state.outliers.iter().map(|o| &o.failure));
    !verdict.is_by_probers() && passive.filter(|f| health_label(f.health).is_some()).any(concerns_subject)
}

#[cfg(test)]
#[path = "detection_time_tests.rs"]
mod tests;
