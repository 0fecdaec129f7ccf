//! The two parts of a vantage's report in a fleet with a sweep: the gossiped sample, and the streamed results of the
//! other endpoints.
//!
//! Merging them visits every endpoint. Changes that move no traffic are therefore collected, and merged together.

use crate::observe::swept_faults::SweptFaults;
use crate::observe::target_mapping::TargetMapping;
use crate::protocol::input::IncomingSweep;
use std::collections::BTreeMap;
use tidegate_domain::{
    EndpointIx, Fleet, Millis, Mono, PlannerState, ProbeFailure, RttClass, TargetState, VantageReport,
};

/// The round trip of a swept endpoint.
pub(crate) const NOT_MEASURED: RttClass = RttClass(15);
/// Swept results count as unseen once their stream has been silent for this long. A prober sends a message every
/// second, and reconnects within five.
pub(crate) const SWEEP_TTL: Millis = Millis(10_000);
/// Round trips, causes and the first results of healthy endpoints are merged after this long at the latest.
pub(crate) const BATCH_DELAY: Millis = Millis(5_000);

/// When the changes that can wait are merged. The time is the same for all vantages, so the endpoints that they found
/// become Healthy in one cycle. The next decision then stores one time for all of them, which compresses better.
fn next_batch(now: Mono) -> Mono {
    let batches = now.since(Mono(0)).0 / BATCH_DELAY.0;
    Mono(0) + Millis((batches + 1) * BATCH_DELAY.0)
}

/// The contents of a gossiped report. Each list is sorted by the fleet's target index.
#[derive(Debug, Default, PartialEq, Eq)]
pub(crate) struct SampleResults {
    states: Vec<(u32, TargetState)>,
    rtt: Vec<(u32, RttClass)>,
    causes: Vec<(u32, ProbeFailure)>,
}

impl SampleResults {
    pub(crate) fn mapped(
        mapping: &TargetMapping,
        states: &[TargetState],
        rtt: &[RttClass],
        causes: &[(u32, ProbeFailure)],
    ) -> Self {
        Self {
            states: mapping.apply_to_pairs(states),
            rtt: mapping.apply_to_pairs(rtt),
            causes: mapping.apply_sparse(causes),
        }
    }

    fn covers(&self, target: u32) -> bool {
        self.states.binary_search_by_key(&target, |(at, _)| *at).is_ok()
    }
}

/// The results of a prober's newest sweep stream.
#[derive(Debug, Default)]
struct SweptResults {
    stream: u64,
    /// By endpoint. Empty before the first message.
    states: Vec<TargetState>,
    causes: BTreeMap<u32, ProbeFailure>,
    /// When the last message arrived. `None` once the results have expired. They are not deleted, because a stream that
    /// was only delayed continues with changes to them.
    heard: Option<Mono>,
}

/// The latest results of one vantage.
#[derive(Debug, Default)]
pub(crate) struct ReportParts {
    pub(crate) sample: SampleResults,
    swept: SweptResults,
    faults: SweptFaults,
    /// When the changes since the last merge must reach the planner.
    merge_at: Option<Mono>,
}

impl ReportParts {
    /// Carries the results over to the fleet `new`. They count until the prober reports on that revision.
    pub(crate) fn reindexed(&self, mapping: &TargetMapping, new: &Fleet) -> Self {
        let sample = SampleResults {
            states: mapping.apply_sparse(&self.sample.states),
            rtt: mapping.apply_sparse(&self.sample.rtt),
            causes: mapping.apply_sparse(&self.sample.causes),
        };
        let causes: Vec<(u32, ProbeFailure)> = self.swept.causes.iter().map(|(at, cause)| (*at, *cause)).collect();
        let swept = SweptResults {
            states: mapping.apply(&self.swept.states, new.endpoints.len(), TargetState::Unseen),
            causes: mapping.apply_sparse(&causes).into_iter().collect(),
            ..self.swept
        };
        let faults = self.faults.reindexed(|endpoint| mapping.endpoint(endpoint));
        Self { sample, swept, faults, merge_at: self.merge_at }
    }

    /// Replaces the sample. Returns whether a state changed, in which case the caller must merge.
    pub(crate) fn replace_sample(&mut self, sample: SampleResults, now: Mono) -> bool {
        let has_new_states = sample.states != self.sample.states;
        if sample != self.sample {
            self.merge_by(next_batch(now));
        }
        self.sample = sample;
        has_new_states
    }

    /// Applies a message of the sweep, unless its stream has been replaced. Returns the endpoints that began to fail.
    pub(crate) fn apply_sweep(&mut self, fleet: &Fleet, sweep: &IncomingSweep, now: Mono) -> Vec<EndpointIx> {
        let continues = sweep.stream == self.swept.stream;
        let starts = sweep.is_complete && sweep.stream > self.swept.stream;
        if !continues && !starts {
            return Vec::new();
        }
        if sweep.is_complete || self.swept.heard.is_none() {
            self.merge_by(now);
        }
        self.swept.stream = sweep.stream;
        self.swept.heard = Some(now);
        let mut replaced = Vec::new();
        if sweep.is_complete {
            replaced = std::mem::take(&mut self.swept.states);
            self.swept.causes.clear();
        }
        self.swept.states.resize(fleet.endpoints.len(), TargetState::Unseen);

        let mut failures = Vec::new();
        for &(endpoint, state, cause) in &sweep.results {
            let Some(slot) = self.swept.states.get_mut(endpoint as usize) else { continue };
            let before = replaced.get(endpoint as usize).copied().unwrap_or(*slot);
            *slot = state;
            self.faults.record(EndpointIx(endpoint), state, now);
            match cause {
                Some(cause) => self.swept.causes.insert(endpoint, cause),
                None => self.swept.causes.remove(&endpoint),
            };
            if state == TargetState::Failing && before != TargetState::Failing {
                failures.push(EndpointIx(endpoint));
            }
            // An unseen endpoint already has its traffic.
            let can_wait = before == state || (before == TargetState::Unseen && state == TargetState::Ok);
            self.merge_by(if can_wait { next_batch(now) } else { now });
        }
        if sweep.is_complete {
            self.faults.keep_only(&self.swept.states);
        }
        failures
    }

    /// Withholds the faults of regions that are Down. Returns those that count again, because they outlasted an outage.
    pub(crate) fn follow_outages(&mut self, fleet: &Fleet, state: &PlannerState, now: Mono) -> Vec<EndpointIx> {
        let has_withheld = self.faults.withhold(fleet, state);
        // A silent stream would not have shown the end of a fault.
        let is_heard = self.swept.heard.is_some();
        let lasting = if is_heard { self.faults.confirm_lasting(fleet, state, now) } else { Vec::new() };
        if has_withheld || !lasting.is_empty() {
            self.merge_by(now);
        }
        lasting
    }

    /// Notes that the prober was asked to probe these endpoints at once.
    pub(crate) fn note_request(&mut self, endpoints: &[EndpointIx], now: Mono) {
        for endpoint in endpoints {
            self.faults.note_request(*endpoint, now);
        }
    }

    /// Stops counting the results of a silent stream. Old failures would otherwise add up to a quorum.
    pub(crate) fn expire_sweep(&mut self, now: Mono) {
        if self.swept.heard.is_some_and(|at| now.since(at) > SWEEP_TTL) {
            self.swept.heard = None;
            self.merge_by(now);
        }
    }

    fn merge_by(&mut self, latest: Mono) {
        self.merge_at = Some(self.merge_at.map_or(latest, |at| at.min(latest)));
    }

    pub(crate) fn is_merge_due(&self, now: Mono) -> bool {
        self.merge_at.is_some_and(|at| at <= now)
    }

    /// Fills the lists of `report` for all targets of the fleet. Where both parts have a target, as they may just after
    /// a change of revision, gossip has the newer result.
    pub(crate) fn merge(&mut self, fleet: &Fleet, mut report: VantageReport) -> VantageReport {
        self.merge_at = None;
        let mut targets = Vec::with_capacity(fleet.targets());
        let mut causes = self.sample.causes.clone();
        if self.swept.heard.is_some() {
            targets.extend_from_slice(&self.swept.states);
            let withheld = self.faults.withheld();
            for endpoint in withheld.keys() {
                targets[endpoint.at()] = TargetState::Unseen;
            }
            let is_shown = |at: u32| !self.sample.covers(at) && !withheld.contains_key(&EndpointIx(at));
            let swept_causes = self.swept.causes.iter().map(|(at, cause)| (*at, *cause));
            causes.extend(swept_causes.filter(|(at, _)| is_shown(*at)));
            causes.sort_by_key(|(at, _)| *at);
        }
        targets.resize(fleet.targets(), TargetState::Unseen);
        for (at, state) in &self.sample.states {
            targets[*at as usize] = *state;
        }
        let mut rtt = vec![NOT_MEASURED; fleet.targets()];
        for (at, class) in &self.sample.rtt {
            rtt[*at as usize] = *class;
        }
        report.targets = targets;
        report.rtt = rtt;
        report.causes = causes;
        report
    }
}
