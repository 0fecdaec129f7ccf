//! Withholds the faults that a prober's sweep found during a region's outage, until they are known to have outlasted it.
//!
//! The sample shows a region's return within seconds. The prober's budget may need minutes to probe every endpoint that
//! it saw fail there, and those old results would remove endpoints that answer again. A withheld fault counts as no
//! result, so its endpoint returns with the region.
//!
//! A prober sends only changes, so nothing arrives for an endpoint that stays dead. Its fault counts again when the
//! prober has had time to probe it again: as a suspect, or in a round of all its faults.
//!
//! While a region's sample fails for a prober, the region's swept endpoints count as failing for it too.
//!
//! A return with the region is no flap. Endpoints that failed before the outage stay down.

use crate::observe::suspects::is_region_down;
use std::collections::BTreeMap;
use tidegate_domain::{EndpointIx, Fleet, Health, HealthCheck, Millis, Mono, PlannerState, Probing, TargetState};

/// A prober gives at least one probe in this many to the endpoints that it sees failing or slow.
const PROBES_PER_RECHECK: u64 = 4;
/// Time allowed for a prober's result to reach a verdict.
const REPORT_DELAY: Millis = Millis(2_000);

fn is_fault(state: TargetState) -> bool {
    !matches!(state, TargetState::Unseen | TargetState::Ok)
}

/// The longest time from a request to probe a healthy suspect until its fault has ended here.
fn time_to_clear(check: &HealthCheck) -> Millis {
    let spacing = check.interval.max(check.timeout);
    Millis(spacing.0 * u64::from(check.healthy_after) + REPORT_DELAY.0)
}

/// The swept endpoints that one prober reports as failing or slow.
#[derive(Debug, Default)]
pub(crate) struct SweptFaults {
    /// The faults that count as votes, and since when.
    counted: BTreeMap<EndpointIx, Mono>,
    /// The other faults, and when the prober was first asked to probe each as a suspect.
    withheld: BTreeMap<EndpointIx, Option<Mono>>,
    /// When a withheld fault last ended. While they keep ending, the prober is still working through them.
    last_ended: Mono,
}

impl SweptFaults {
    /// Carries the faults over to another fleet.
    pub(crate) fn reindexed(&self, new_index: impl Fn(EndpointIx) -> Option<EndpointIx>) -> Self {
        let counted = self.counted.iter().filter_map(|(endpoint, since)| Some((new_index(*endpoint)?, *since)));
        let withheld = self.withheld.keys().filter_map(|endpoint| Some((new_index(*endpoint)?, None)));
        Self { counted: counted.collect(), withheld: withheld.collect(), last_ended: self.last_ended }
    }

    /// The endpoints whose results must count as unseen.
    pub(crate) fn withheld(&self) -> &BTreeMap<EndpointIx, Option<Mono>> {
        &self.withheld
    }

    /// Takes in the prober's result for an endpoint.
    pub(crate) fn record(&mut self, endpoint: EndpointIx, state: TargetState, now: Mono) {
        if !is_fault(state) {
            self.counted.remove(&endpoint);
            if self.withheld.remove(&endpoint).is_some() {
                self.last_ended = now;
            }
        } else if !self.withheld.contains_key(&endpoint) {
            self.counted.entry(endpoint).or_insert(now);
        }
    }

    /// Drops the faults that the prober's complete results no longer have. `states` is indexed by endpoint.
    pub(crate) fn keep_only(&mut self, states: &[TargetState]) {
        let remains = |endpoint: &EndpointIx| states.get(endpoint.at()).is_some_and(|state| is_fault(*state));
        self.counted.retain(|endpoint, _| remains(endpoint));
        self.withheld.retain(|endpoint, _| remains(endpoint));
        // Complete results begin a new stream or revision, so earlier requests may have been lost.
        for requested in self.withheld.values_mut() {
            *requested = None;
        }
    }

    /// Withholds the faults that began with the outage of a region that is Down, or during it. Returns whether there
    /// were any.
    pub(crate) fn withhold(&mut self, fleet: &Fleet, state: &PlannerState) -> bool {
        if !state.regions.iter().any(|(health, _)| *health == Health::Down) {
            return false;
        }
        // A probe during an outage says nothing about the time after it.
        for (endpoint, requested) in &mut self.withheld {
            if is_region_down(state, fleet.endpoints[endpoint.at()].region) {
                *requested = None;
            }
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
                self.withheld.insert(*endpoint, None);
            }
            is_older_than_outage
        });
        self.withheld.len() > withheld_before
    }

    /// Notes that the prober was asked to probe the endpoint at once. A repeated request does not restart the wait.
    pub(crate) fn note_request(&mut self, endpoint: EndpointIx, now: Mono) {
        if let Some(requested) = self.withheld.get_mut(&endpoint) {
            *requested = requested.or(Some(now));
        }
    }

    /// Counts and returns the faults that have outlasted the probes of a suspect, or a whole round of rechecks since
    /// their region's return.
    pub(crate) fn confirm_lasting(&mut self, fleet: &Fleet, state: &PlannerState, now: Mono) -> Vec<EndpointIx> {
        if self.withheld.is_empty() {
            return Vec::new();
        }
        let round = self.recheck_round(fleet);
        let has_lasted = |endpoint: EndpointIx, requested: Option<Mono>| {
            let region = fleet.endpoints[endpoint.at()].region;
            let returned = state.regions.get(region.at()).map_or(Mono(0), |(_, since)| *since);
            let check = fleet.check_of(endpoint);
            // The first recheck may not be due for an interval, and it only begins the streak of passes.
            let streak = Millis(check.interval.0 * (u64::from(check.healthy_after) + 1));
            let has_outlasted_round = returned.max(self.last_ended) + round + streak + REPORT_DELAY <= now;
            let has_outlasted_request = requested.is_some_and(|at| at + time_to_clear(check) <= now);
            !is_region_down(state, region) && (has_outlasted_round || has_outlasted_request)
        };
        let lasting = self.withheld.iter().filter(|(endpoint, requested)| has_lasted(**endpoint, **requested));
        let lasting: Vec<EndpointIx> = lasting.map(|(endpoint, _)| *endpoint).collect();
        for endpoint in &lasting {
            self.withheld.remove(endpoint);
            self.counted.insert(*endpoint, now);
        }
        lasting
    }

    /// The longest time that the prober needs to probe each of its faults once.
    fn recheck_round(&self, fleet: &Fleet) -> Millis {
        let full_rate = fleet.full_rate_probes(&fleet.probing.sample);
        let rate = Probing::sweep_rate(fleet.health_probe_budget(), full_rate);
        let faults = (self.counted.len() + self.withheld.len()) as u64;
        Millis(faults * PROBES_PER_RECHECK * 1_000 / u64::from(rate))
    }
}
