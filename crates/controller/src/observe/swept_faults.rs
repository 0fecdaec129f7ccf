//! Withholds the faults that a prober's sweep found during a region's outage, until they are known to have outlasted it.
//!
//! The sample shows a region's return within seconds. The prober's budget may need minutes to probe every endpoint that
//! it saw fail there, and those old results would remove endpoints that answer again. A withheld fault counts as no
//! result, so its endpoint returns with the region.
//!
//! A prober sends only changes, so nothing arrives for an endpoint that stays dead. Its fault counts again when a proxy
//! or another prober sees it fail, or when the prober has had time to probe all its faults again.

use crate::observe::suspects::is_region_down;
use std::collections::{BTreeMap, BTreeSet};
use tidegate_domain::{EndpointIx, Fleet, Health, Millis, Mono, PlannerState, Probing, TargetState};

/// A prober gives at least one probe in this many to the endpoints that it sees failing or slow.
const PROBES_PER_RECHECK: u64 = 4;
/// Time allowed for a prober's result to reach a verdict.
const REPORT_DELAY: Millis = Millis(2_000);

fn is_fault(state: TargetState) -> bool {
    !matches!(state, TargetState::Unseen | TargetState::Ok)
}

/// The swept endpoints that one prober reports as failing or slow.
#[derive(Debug, Default)]
pub(crate) struct SweptFaults {
    /// The faults that count as votes, and since when.
    counted: BTreeMap<EndpointIx, Mono>,
    withheld: BTreeSet<EndpointIx>,
    /// When a withheld fault last ended. While they keep ending, the prober is still working through them.
    last_ended: Mono,
}

impl SweptFaults {
    /// Carries the faults over to another fleet.
    pub(crate) fn reindexed(&self, new_index: impl Fn(EndpointIx) -> Option<EndpointIx>) -> Self {
        let counted = self.counted.iter().filter_map(|(endpoint, since)| Some((new_index(*endpoint)?, *since)));
        let withheld = self.withheld.iter().filter_map(|endpoint| new_index(*endpoint));
        Self { counted: counted.collect(), withheld: withheld.collect(), last_ended: self.last_ended }
    }

    /// The endpoints whose results must count as unseen.
    pub(crate) fn withheld(&self) -> &BTreeSet<EndpointIx> {
        &self.withheld
    }

    /// Takes in the prober's result for an endpoint.
    pub(crate) fn record(&mut self, endpoint: EndpointIx, state: TargetState, now: Mono) {
        if !is_fault(state) {
            self.counted.remove(&endpoint);
            if self.withheld.remove(&endpoint) {
                self.last_ended = now;
            }
        } else if !self.withheld.contains(&endpoint) {
            self.counted.entry(endpoint).or_insert(now);
        }
    }

    /// Drops the faults that the prober's complete results no longer have. `states` is indexed by endpoint.
    pub(crate) fn keep_only(&mut self, states: &[TargetState]) {
        let remains = |endpoint: &EndpointIx| states.get(endpoint.at()).is_some_and(|state| is_fault(*state));
        self.counted.retain(|endpoint, _| remains(endpoint));
        self.withheld.retain(remains);
    }

    /// Withholds the faults that began with the outage of a region that is Down, or during it. Returns whether there
    /// were any.
    pub(crate) fn withhold(&mut self, fleet: &Fleet, state: &PlannerState) -> bool {
        if !state.regions.iter().any(|(health, _)| *health == Health::Down) {
            return false;
        }
        // The sweep finds the first failures of an outage before the sample has confirmed it.
        let sample_times = fleet.probing.sample.iter().map(|at| fleet.check_of(*at).full_rate_detection_time());
        let sample_time = sample_times.max().unwrap_or_default();
        let withheld_before = self.withheld.len();
        self.counted.retain(|endpoint, since| {
            let region = fleet.endpoints[endpoint.at()].region;
            let Some((Health::Down, down_since)) = state.regions.get(region.at()) else { return true };
            let is_older_than_outage = *since + sample_time + REPORT_DELAY < *down_since;
            if !is_older_than_outage {
                self.withheld.insert(*endpoint);
            }
            is_older_than_outage
        });
        self.withheld.len() > withheld_before
    }

    /// Counts a withheld fault again. Returns whether the endpoint had one.
    pub(crate) fn confirm(&mut self, endpoint: EndpointIx, now: Mono) -> bool {
        let was_withheld = self.withheld.remove(&endpoint);
        if was_withheld {
            self.counted.insert(endpoint, now);
        }
        was_withheld
    }

    /// Counts the faults that have outlasted a whole round of rechecks since their region's return, and returns them.
    pub(crate) fn confirm_lasting(&mut self, fleet: &Fleet, state: &PlannerState, now: Mono) -> Vec<EndpointIx> {
        if self.withheld.is_empty() {
            return Vec::new();
        }
        let round = self.recheck_round(fleet);
        let has_lasted = |endpoint: &EndpointIx| {
            let region = fleet.endpoints[endpoint.at()].region;
            let returned = state.regions.get(region.at()).map_or(Mono(0), |(_, since)| *since);
            let check = fleet.check_of(*endpoint);
            // The first recheck may not be due for an interval, and it only begins the streak of passes.
            let streak = Millis(check.interval.0 * (u64::from(check.healthy_after) + 1));
            !is_region_down(state, region) && returned.max(self.last_ended) + round + streak + REPORT_DELAY <= now
        };
        let lasting: Vec<EndpointIx> = self.withheld.iter().copied().filter(has_lasted).collect();
        for endpoint in &lasting {
            self.confirm(*endpoint, now);
        }
        lasting
    }

    /// The longest time that the prober needs to probe each of its faults once.
    fn recheck_round(&self, fleet: &Fleet) -> Millis {
        let full_rate = fleet.full_rate_probes(&fleet.probing.sample);
        let rate = Probing::sweep_rate(fleet.probing.budget_or_default(), full_rate);
        let faults = (self.counted.len() + self.withheld.len()) as u64;
        Millis(faults * PROBES_PER_RECHECK * 1_000 / u64::from(rate))
    }
}
