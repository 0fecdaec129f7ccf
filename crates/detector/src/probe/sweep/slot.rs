//! One swept endpoint's state for one kind of probe.

use crate::probe::machine::{ProbeResult, SkipReason};
use crate::probe::sweep::queues::Ticket;
use crate::probe::target::ProbeKind;
use crate::probe::tracker::{ProbeTimeouts, TargetTracker, Tuning};
use std::time::Duration;
use tidegate_domain::{HealthCheck, Millis, Mono, ProbeFailure, TargetState};

/// Added to the timeouts until an endpoint has answered once. Nothing is known yet about its distance, and a swept
/// endpoint gets too few probes to correct a wrong result soon.
const FIRST_ANSWER_ALLOWANCE: Millis = Millis(300);

/// The end of a probe that was sent.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct SweepAnswer {
    pub ended: ProbeResult,
    /// Time from the start to the answer.
    pub took: Duration,
    /// Time to establish the connection, if it opened.
    pub opened: Option<Duration>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Phase {
    /// Waits for its turn in the sweep.
    Idle,
    Queued(Ticket),
    /// A probe is in flight since this time.
    Running(Mono),
}

#[derive(Debug, Clone, Copy)]
pub(super) struct Slot {
    /// The endpoint's position in the list.
    pub(super) position: u32,
    pub(super) kind: ProbeKind,
    pub(super) phase: Phase,
    pub(super) tracker: TargetTracker,
    /// One interval after the start of the last probe.
    pub(super) due: Mono,
    /// Cause of the latest failure.
    pub(super) cause: Option<ProbeFailure>,
    /// The results that a suspect still needs. One passed probe does not clear an endpoint that fails every other one.
    pub(super) owed: u8,
    /// Counts the probes, and wraps.
    pub(super) attempt: u8,
    has_timed_out: bool,
}

impl Slot {
    pub(super) fn new(kind: ProbeKind) -> Self {
        Self {
            position: 0,
            kind,
            phase: Phase::Idle,
            tracker: TargetTracker::default(),
            due: Mono(0),
            cause: None,
            owed: 0,
            attempt: 0,
            has_timed_out: false,
        }
    }

    pub(super) fn is_failing(&self) -> bool {
        self.tracker.state() == TargetState::Failing
    }

    /// The cause to report. An endpoint that is only slow has none.
    pub(super) fn reported_cause(&self) -> Option<ProbeFailure> {
        if self.tracker.fails() { self.cause } else { None }
    }

    pub(super) fn timeouts(&self, check: &HealthCheck, tuning: &Tuning) -> ProbeTimeouts {
        let ProbeTimeouts { connect, answer } = self.tracker.timeouts(check, tuning);
        let allowance = if self.tracker.has_answered() { 0 } else { FIRST_ANSWER_ALLOWANCE.0 };
        ProbeTimeouts { connect: Millis(connect.0 + allowance), answer: Millis(answer.0 + allowance) }
    }

    /// Records a probe's result, or returns why it says nothing about the endpoint.
    pub(super) fn record(
        &mut self,
        answer: SweepAnswer,
        check: &HealthCheck,
        tuning: &Tuning,
    ) -> Result<ProbeResult, SkipReason> {
        let SweepAnswer { ended, took, opened } = answer;
        let opened_us = opened.map(|opened| u64::try_from(opened.as_micros()).unwrap_or(u64::MAX));
        let too_far = opened_us.is_some_and(|opened_us| self.tracker.record_connect(opened_us, check, tuning));
        if ended == ProbeResult::Timeout {
            // A first timeout never decides alone, even if the check asks for only one failure.
            let is_first = !self.has_timed_out && !self.tracker.has_answered();
            self.has_timed_out = true;
            if too_far || (is_first && check.unhealthy_after <= 1) {
                return Err(SkipReason::TooFar);
            }
        }
        self.cause = ended.cause(opened.is_some()).or(self.cause);
        self.tracker.record(ended.outcome(took), check, tuning);
        let is_confirmed = self.is_failing() && !self.tracker.answers_again();
        self.owed = if is_confirmed { 0 } else { self.owed.saturating_sub(1) };
        Ok(ended)
    }

    /// The phase that follows a recorded result.
    pub(super) fn next_phase(&self, check: &HealthCheck) -> Phase {
        if self.owed > 0 {
            Phase::Queued(Ticket::FollowUp(self.due))
        } else if !self.tracker.is_settled(check) {
            let answers_again = self.tracker.answers_again();
            Phase::Queued(if answers_again { Ticket::Recovery(self.due) } else { Ticket::FollowUp(self.due) })
        } else if self.tracker.state() == TargetState::Ok {
            Phase::Idle
        } else {
            Phase::Queued(Ticket::Recheck(self.due))
        }
    }
}
