//! Runs the controller in virtual time, with probers that always report healthy, a store that commits instantly, and
//! feeds.
//!
//! A case holds all of its readings in advance, and a controller that saw one early would look better than it is. The
//! controller accepts only an [`AvailableReading`], which a reading becomes only once it is available.

use crate::case::Case;
use crate::{BacktestError, Policy};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use tidegate_controller::{Candidate, Controller, Effect, IncomingReport, Input, LoadedState, Now, WriteResult, keys};
use tidegate_domain::{
    AvailableReading, Bps, ClassIx, FeedFact, FeedReading, GroupIx, Millis, Mono, MoveKind, Plan, PolicyMask, Reason,
    RttClass, Serving, TargetState, VantageHealth, Wall, Weight,
};

/// Weights from some moment on.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Step {
    /// Time since the start of the case.
    pub at: Millis,
    /// Empty if the class is not served.
    pub weights: Vec<Weight>,
    /// Share of requests shed.
    pub shed: Bps,
    pub kind: MoveKind,
    /// Continues the previous step's ramp; together they count as one move.
    pub continues: bool,
    /// The controller's reason.
    pub cause: Option<Reason>,
}

/// The record that marks the end of the journal. Its hash covers every decision so far, with all its input and output.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct JournalEnd {
    /// Time since the start of the case.
    pub at: Millis,
    pub bytes: Vec<u8>,
}

/// The controller's output.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct Replay {
    /// By split: the initial weights, then every published change.
    pub paths: BTreeMap<(ClassIx, GroupIx), Vec<Step>>,
    /// The end of the journal after each write.
    pub journal: Vec<JournalEnd>,
    /// The policy's answers.
    pub mask: PolicyMask,
    /// Number of policy evaluations that were not cached.
    pub evaluations: usize,
    /// The first failure of the economics rule.
    pub policy_error: Option<String>,
    /// Plans that the linter refused.
    pub refused: u64,
    /// Rejected readings, by reason.
    pub rejected_readings: BTreeMap<&'static str, u64>,
}

impl Replay {
    /// Number of writes up to `time` that differ byte for byte from `other`'s, and the total.
    #[must_use]
    pub fn differs_until(&self, other: &Self, time: Millis) -> (usize, usize) {
        let own = self.journal_until(time);
        let others = other.journal_until(time);
        let total = own.len().max(others.len());
        let differing = (0..total).filter(|at| own.get(*at) != others.get(*at)).count();
        (differing, total)
    }

    fn journal_until(&self, time: Millis) -> &[JournalEnd] {
        &self.journal[..self.journal.partition_point(|write| write.at <= time)]
    }
}

/// Replays a whole case.
pub fn replay(case: &Case, policy: &Policy) -> Result<Replay, BacktestError> {
    let mut runner = ReplayRunner::start(case, policy)?;
    // Prices are delivered at the next tick, eviction notices immediately.
    let notices = case.readings.iter().filter(|r| matches!(r.fact, FeedFact::Eviction { .. }));
    let notices = notices.map(|r| r.available_at - case.start);
    let times: BTreeSet<Millis> = (0..case.ticks).map(|tick| case.time(tick)).chain(notices).collect();
    let mut rest = case.readings.as_slice();
    for time in times.range(..case.time(case.ticks)) {
        let (due, later) = rest.split_at(rest.partition_point(|r| r.available_at <= case.start + *time));
        runner.advance(*time, due);
        rest = later;
    }
    Ok(runner.finish())
}

/// The RTT class that a prober would report: the number of bits in the milliseconds, up to 14.
pub(crate) fn class_of(rtt: Millis) -> RttClass {
    RttClass((u64::BITS - rtt.0.leading_zeros()).min(14) as u8)
}

/// A running controller, for callers that generate readings step by step.
#[derive(Debug)]
pub struct ReplayRunner<'a> {
    case: &'a Case,
    controller: Controller,
    reports: Vec<IncomingReport>,
    /// Milliseconds by which the server starts before the case. Its first plan starts a dwell time, which would hold
    /// back the controller while the baselines may move at once. The lead lets that time pass.
    lead: u64,
    /// Milliseconds since the server started.
    clock: u64,
    /// The ramps in progress.
    ramps: BTreeSet<(ClassIx, GroupIx, MoveKind)>,
    done: Replay,
}

impl<'a> ReplayRunner<'a> {
    /// Runs the controller up to just before the case's first tick, without using any of its readings.
    pub fn start(case: &'a Case, policy: &Policy) -> Result<Self, BacktestError> {
        let fleet = &case.fleet;
        let outcome = policy.evaluate(&case.fleet)?;
        let tick = case.time(1).0;
        let reports = fleet.vantages.iter().zip(&case.rtts).map(|(vantage, rtts)| IncomingReport {
            is_signed: false,
            vantage: vantage.name.to_string(),
            incarnation: 1,
            sequence: 0,
            revision: fleet.revision.short(),
            local_health: VantageHealth { references_reached: 3, reference_networks: 3, unreliable: false },
            targets: vec![TargetState::Ok; fleet.targets()],
            rtt: fleet.endpoints.iter().map(|e| class_of(rtts[e.region.at()])).collect(),
            causes: Vec::new(),
        });
        let lead_ticks = fleet.rules.min_dwell.0.div_ceil(tick) + fleet.rules.up_after.0.div_ceil(tick) + 1;
        let mut runner = Self {
            case,
            controller: Controller::new(),
            reports: reports.collect(),
            lead: lead_ticks * tick,
            clock: 0,
            ramps: BTreeSet::new(),
            done: Replay { mask: outcome.mask, evaluations: outcome.decisions.len(), ..Replay::default() },
        };
        let candidate = Candidate { fleet: Arc::clone(fleet), bundle: Arc::clone(&policy.bundle), sources: Vec::new() };
        runner.step(0, Input::Loaded(Box::new(LoadedState::empty(candidate, "backtest"))));
        (1..lead_ticks).for_each(|n| runner.step(n * tick, Input::Tick));
        Ok(runner)
    }

    /// Runs ramps until `time` from the start, then delivers those readings that are available by then.
    pub fn advance(&mut self, time: Millis, readings: &[FeedReading]) {
        let settle = self.case.fleet.rules.settle.0.max(1_000);
        while !self.ramps.is_empty() && self.clock + settle < self.lead + time.0 {
            self.step(self.clock + settle, Input::Tick);
        }
        let arrived: Vec<AvailableReading> =
            readings.iter().filter_map(|r| r.clone().arrive(self.case.start + time).ok()).collect();
        self.step(self.lead + time.0, Input::Readings(arrived));
    }

    /// The output so far.
    #[must_use]
    pub fn done(&self) -> &Replay {
        &self.done
    }

    fn finish(self) -> Replay {
        let rejected_readings =
            self.controller.economy().rejected.iter().map(|(why, count)| (why.as_str(), *count)).collect();
        Replay { refused: self.controller.model().map_or(0, |model| model.refused), rejected_readings, ..self.done }
    }

    fn step(&mut self, clock: u64, input: Input) {
        self.clock = clock;
        let wall = Wall(self.case.start.0.saturating_sub_unsigned(self.lead)) + Millis(clock);
        let now = Now { mono: Mono(0) + Millis::HOUR + Millis(clock), wall };
        let mut effects = self.controller.handle(input, now);
        for report in &mut self.reports {
            report.sequence += 1;
            effects.extend(self.controller.handle(Input::Report(report.clone()), now));
        }
        effects.extend(self.controller.step(now));
        while !effects.is_empty() {
            for effect in std::mem::take(&mut effects) {
                if let Effect::Persist { number, end_revision, puts, .. } = effect {
                    let (_, bytes) = puts.into_iter().find(|(key, _)| key == keys::END).unwrap_or_default();
                    self.done.journal.push(JournalEnd { at: wall - self.case.start, bytes });
                    let answer = WriteResult::Done { revision: end_revision + 1 };
                    effects.extend(self.controller.handle(Input::Stored { number, answer }, now));
                } else if let Effect::Publish { plan, .. } = effect {
                    self.record_plan(&plan);
                }
            }
            if effects.is_empty() {
                effects = self.controller.step(now);
            }
        }
        if self.done.policy_error.is_none() {
            self.done.policy_error =
                self.controller.economy().policy_answers.iter().find_map(|a| a.result.clone().err());
        }
        if !self.ramps.is_empty() {
            self.note_ramps();
        }
    }

    fn note_ramps(&mut self) {
        self.ramps =
            self.controller.model().iter().flat_map(|m| &m.state.ramps).map(|r| (r.class, r.group, r.kind)).collect();
    }

    /// Adds a step to the path of each split that the published plan changes.
    fn record_plan(&mut self, plan: &Plan) {
        let model = self.controller.model();
        for split in &plan.splits {
            let shed = match split.serving {
                Serving::Routed { shed } => shed,
                Serving::NoRegion => Bps::FULL,
                Serving::WrongJurisdiction => continue,
            };
            let path = self.done.paths.entry((split.class, split.group)).or_default();
            if path.last().is_some_and(|last| last.weights == split.weights && last.shed == shed) {
                continue;
            }
            // Plans made before the case begins are not moves. The last of them is the starting position.
            if self.clock < self.lead {
                path.clear();
            }
            let reported =
                model.iter().flat_map(|m| &m.report.moves).find(|m| (m.class, m.group) == (split.class, split.group));
            // A move without a recorded reason counts as economic. That kind is held to the strictest rules, so a
            // missing reason cannot hide a violation.
            let kind = reported.map_or(MoveKind::Economic, |m| m.kind);
            path.push(Step {
                at: Millis(self.clock.saturating_sub(self.lead)),
                weights: split.weights.clone(),
                shed,
                kind,
                continues: self.ramps.contains(&(split.class, split.group, kind)),
                cause: reported.map(|m| m.cause.clone()),
            });
        }
        self.note_ramps();
    }
}
