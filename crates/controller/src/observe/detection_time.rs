//! Measures detection latency: from when enough observers first agreed on a failure until the verdict.
//!
//! Used only for metrics, never for decisions. Ineligible vantages are ignored, because the last report of a dead
//! prober says nothing about the next outage.

use crate::protocol::effect::Detected;
use std::collections::{BTreeMap, BTreeSet};
use tidegate_domain::{
    Accused, Blame, EndpointIx, Fleet, Health, Mono, PathFrom, ProviderIx, RegionIx, ServiceIx, State, TargetState,
    Traffic, VantageIx, VantageReport, Verdict, View, VoteKind,
};
use tidegate_planner::health::{REGION_DOWN_PERCENT, assigned, near, not_eligible};

/// When a vantage began reporting a target as unhealthy, having been eligible to vote ever since.
#[derive(Debug, Clone, Copy)]
struct Accusation {
    /// First report of any unhealthy state.
    ill: Mono,
    /// First report of failing.
    failing: Option<Mono>,
}

/// A service in a region, or one endpoint of it.
type Part = (ServiceIx, RegionIx, Option<EndpointIx>);

/// When each observer first reported each failure.
#[derive(Debug, Default)]
pub(crate) struct Accusers {
    /// By vantage, by target index.
    vantages: Vec<BTreeMap<usize, Accusation>>,
    /// When at least two edges first saw the site as slow, returning errors or failing.
    edges: BTreeMap<Part, Mono>,
}

impl Accusers {
    /// Replaces a vantage's previous report. Its history is reset if it fell silent, restarted or was ineligible to
    /// vote.
    pub(crate) fn take(&mut self, fleet: &Fleet, before: Option<&VantageReport>, new: &VantageReport) {
        if self.vantages.len() <= new.vantage.at() {
            self.vantages.resize_with(new.vantage.at() + 1, BTreeMap::new);
        }
        let known = &mut self.vantages[new.vantage.at()];
        let fit = |r: &VantageReport| not_eligible(fleet, Some(r), new.arrived).is_none();
        if !before.is_some_and(|b| b.incarnation == new.incarnation && fit(b)) || !fit(new) {
            known.clear();
        }
        if !fit(new) {
            return;
        }
        let is_ill = |t: &TargetState| matches!(t, TargetState::Failing | TargetState::Slow | TargetState::UserPath);
        known.retain(|at, _| new.targets.get(*at).is_some_and(is_ill));
        for (at, state) in new.targets.iter().enumerate().filter(|(_, t)| is_ill(t)) {
            let stands = known.entry(at).or_insert(Accusation { ill: new.arrived, failing: None });
            let failing = *state == TargetState::Failing;
            stands.failing = if failing { stands.failing.or(Some(new.arrived)) } else { None };
        }
    }

    /// Starts over for a new fleet, dating each failure from the arrival of these reports.
    pub(crate) fn turn(&mut self, fleet: &Fleet, reports: &[Option<VantageReport>]) {
        *self = Self::default();
        reports.iter().flatten().for_each(|r| self.take(fleet, None, r));
    }

    /// Records the edge measurements in a cycle's view.
    pub(crate) fn look(&mut self, view: &View, now: Mono) {
        let mut against: BTreeMap<Part, u32> = BTreeMap::new();
        let places = view.traffic.iter().map(|t| (None, t));
        for (endpoint, t) in places.chain(view.endpoints.iter().map(|e| (Some(e.endpoint), &e.traffic))) {
            let Traffic { service, region, erring, failing, slow, .. } = *t;
            *against.entry((service, region, endpoint)).or_default() += erring + failing + slow;
        }
        against.retain(|_, edges| *edges >= 2);
        self.edges.retain(|part, _| against.contains_key(part));
        for part in against.into_keys() {
            self.edges.entry(part).or_insert(now);
        }
    }

    /// When the vantage began reporting the endpoint as unhealthy.
    fn of_endpoint(&self, vantage: VantageIx, endpoint: usize, health: Health) -> Option<Mono> {
        let stands = self.vantages.get(vantage.at())?.get(&endpoint)?;
        if health == Health::Down { stands.failing } else { Some(stands.ill) }
    }
    /// When the vantage began reporting enough unhealthy endpoints to fail the region.
    fn of_region(&self, fleet: &Fleet, vantage: VantageIx, region: RegionIx, health: Health) -> Option<Mono> {
        let own = || fleet.endpoints.iter().enumerate().filter(|(_, e)| e.region == region);
        let mut since: Vec<Mono> = own().filter_map(|(at, _)| self.of_endpoint(vantage, at, health)).collect();
        since.sort_unstable();
        let enough = (own().count() as u64 * REGION_DOWN_PERCENT).div_ceil(100);
        since.get(usize::try_from(enough).ok()?.checked_sub(1)?).copied()
    }
    /// When the vantage began reporting a verdict's subject as unhealthy.
    fn of(&self, fleet: &Fleet, vantage: VantageIx, accused: Accused, health: Health) -> Option<Mono> {
        match accused {
            Accused::Endpoint(e) => self.of_endpoint(vantage, e.at(), health),
            Accused::Region(r) => self.of_region(fleet, vantage, r, health),
            Accused::Provider(p) => {
                let bears = |r: &RegionIx| fleet.endpoints.iter().any(|e| e.region == *r);
                // In a large fleet a vantage probes only some regions, often one, and reports on the provider from
                // those.
                let probes = |r: &RegionIx| assigned(fleet, *r).contains(&vantage);
                let regions = (0..fleet.regions.len()).map(RegionIx::from).filter(|r| fleet.provider_of(*r) == p);
                let regions: Vec<RegionIx> = regions.filter(bears).filter(probes).collect();
                let since = regions.iter().filter_map(|r| self.of_region(fleet, vantage, *r, health));
                nth(since.collect(), regions.len().min(2))
            }
        }
    }

    /// When vantages in two providers first agreed on the verdict.
    fn agreed(&self, fleet: &Fleet, verdict: &Verdict) -> Option<Mono> {
        let agrees = |kind: VoteKind| kind == VoteKind::Down || (verdict.health == Health::Degraded && kind.is_gray());
        let mut first: BTreeMap<ProviderIx, Mono> = BTreeMap::new();
        for vote in verdict.votes.iter().filter(|v| agrees(v.kind)) {
            let Some(since) = self.of(fleet, vote.vantage, verdict.accused, verdict.health) else { continue };
            let provider = fleet.provider_of(fleet.vantages[vote.vantage.at()].region);
            first.entry(provider).and_modify(|f| *f = since.min(*f)).or_insert(since);
        }
        nth(first.into_values().collect(), 2)
    }

    /// When two vantages on that side first failed to reach the region.
    fn not_reached(&self, fleet: &Fleet, from: PathFrom, to: RegionIx) -> Option<Mono> {
        let side = |v: &VantageIx| match from {
            PathFrom::Group(g) => near(fleet, g).contains(v),
            PathFrom::Provider(p) => fleet.provider_of(fleet.vantages[v.at()].region) == p,
        };
        let all = (0..fleet.vantages.len()).map(VantageIx::from).filter(side);
        nth(all.filter_map(|v| self.of_region(fleet, v, to, Health::Down)).collect(), 2)
    }

    /// Emits the detection latency when a live subject becomes down or gray. `from` is its previous health.
    pub(crate) fn note_detected(
        &self,
        lived: &mut BTreeSet<Accused>,
        fleet: &Fleet,
        verdict: &Verdict,
        from: Health,
        state: &State,
    ) -> Option<Detected> {
        let accused = verdict.accused;
        // Returning from Unknown to the same state is not a new detection.
        let new = match verdict.health {
            Health::Down => lived.remove(&accused),
            Health::Degraded => {
                lived.insert(accused);
                from == Health::Healthy
            }
            Health::Healthy => {
                lived.insert(accused);
                false
            }
            Health::Unknown => false,
        };
        let since = self.agreed(fleet, verdict).filter(|_| new && !is_by_edges(fleet, verdict, state));
        let (found, after) = (word(verdict.health)?, verdict.since.since(since?));
        Some(Detected { kind: accused.kind(), found, by: "probers", after })
    }

    /// Emits the detection latency of findings other than prober verdicts: edge findings and paths.
    pub(crate) fn note_found(&self, fleet: &Fleet, previous: &State, state: &State) -> Vec<Detected> {
        let mut found = Vec::new();
        let mut blamed = |kind: &'static str, b: &Blame, endpoint: Option<EndpointIx>, before: Option<&Blame>| {
            let new = before.is_none_or(|old| old.health != b.health && old.health != Health::Down);
            let since = self.edges.get(&(b.service, b.region, endpoint)).filter(|_| new);
            if let (Some(word), Some(since)) = (word(b.health), since) {
                found.push(Detected { kind, found: word, by: "edges", after: b.since.since(*since) });
            }
        };
        for b in &state.blamed {
            let before = previous.blamed.iter().find(|o| (o.service, o.region) == (b.service, b.region));
            blamed("place", b, None, before);
        }
        for o in &state.outliers {
            let before = previous.outliers.iter().find(|old| old.endpoint == o.endpoint);
            blamed("endpoint", &o.blame, Some(o.endpoint), before.map(|old| &old.blame));
        }
        let stood = |from, to| previous.paths.iter().any(|p| (p.from, p.to) == (from, to));
        for p in state.paths.iter().filter(|p| !stood(p.from, p.to)) {
            if let Some(since) = self.not_reached(fleet, p.from, p.to) {
                found.push(Detected { kind: "path", found: "down", by: "probers", after: p.since.since(since) });
            }
        }
        found
    }
}

/// Returns the `n`-th earliest time, counting from 1.
fn nth(mut since: Vec<Mono>, n: usize) -> Option<Mono> {
    since.sort_unstable();
    since.get(n.checked_sub(1)?).copied()
}

/// `down` or `gray`.
fn word(health: Health) -> Option<&'static str> {
    match health {
        Health::Down => Some("down"),
        Health::Degraded => Some("gray"),
        Health::Healthy | Health::Unknown => None,
    }
}

/// Whether the verdict comes from the edges and not from a quorum of probers.
fn is_by_edges(fleet: &Fleet, verdict: &Verdict, state: &State) -> bool {
    let here = |b: &Blame| match verdict.accused {
        Accused::Endpoint(e) => fleet.endpoints[e.at()].region == b.region,
        Accused::Region(r) => r == b.region,
        Accused::Provider(p) => fleet.provider_of(b.region) == p,
    };
    let blamed = state.blamed.iter().chain(state.outliers.iter().map(|o| &o.blame));
    !verdict.is_by_probers() && blamed.filter(|b| word(b.health).is_some()).any(here)
}

#[cfg(test)]
#[path = "detection_time_tests.rs"]
mod tests;
