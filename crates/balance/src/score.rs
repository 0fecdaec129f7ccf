//! The case against one place: failures raise its points, answers lower them, and enough points are a verdict.
//!
//! Below a verdict nothing changes, so ordinary traffic keeps testing a suspect. After one, the place gets only trials.

use crate::rules::Rules;
use crate::usual::POINTS_MAX;
use crate::witnesses::Witness;
use std::time::Duration;

/// A verdict ends if no failure renews it for this long after its trial was due. A new verdict within this time of the
/// last one's end is a relapse, and waits as long as that one did.
const LAPSE: Duration = Duration::from_secs(30);
/// Beyond this, the oldest witness is forgotten, though not its points.
const WITNESSES_MAX: usize = 64;

#[derive(Debug, Clone, Copy)]
pub(crate) struct Conviction {
    given_at: Duration,
    pub(crate) trial_at: Duration,
    lapses_at: Duration,
    /// The place's latest result was an answer.
    pub(crate) has_answered: bool,
}

#[derive(Debug, Default)]
pub(crate) struct Score {
    points: u32,
    witnesses: Vec<Witness>,
    /// When the newest request that was answered in time had been sent.
    answered: Option<Duration>,
    conviction: Option<Conviction>,
    /// When the first verdict was given, if the later ones were relapses.
    fault_began: Duration,
    acquitted_at: Option<Duration>,
}

impl Score {
    pub(crate) fn conviction(&self) -> Option<Conviction> {
        self.conviction
    }

    pub(crate) fn witnesses(&self) -> &[Witness] {
        &self.witnesses
    }

    pub(crate) fn is_clean(&self) -> bool {
        self.points == 0
    }

    pub(crate) fn was_failing_since(&self, time: Duration) -> bool {
        self.conviction.is_some() || self.acquitted_at.is_some_and(|at| at >= time)
    }

    /// Counts a failure. It needs to be `is_independent` only to reach a verdict, not to renew one.
    pub(crate) fn accuse(&mut self, witness: Witness, is_independent: bool, rules: &Rules, now: Duration) {
        let sent = witness.attempt.sent;
        let is_disproved = witness.failure.yields_to_an_answer() && self.answered.is_some_and(|later| later > sent);
        if is_disproved {
            return;
        }
        match self.conviction {
            Some(conviction) => {
                self.points = rules.points();
                // Requests that were already under way at the verdict do not postpone the trial.
                let current = if sent >= conviction.given_at {
                    self.renewed(conviction.given_at, rules, now)
                } else {
                    conviction
                };
                self.conviction = Some(Conviction { has_answered: false, ..current });
            }
            None if is_independent => self.add(witness, rules, now),
            None => {}
        }
    }

    fn add(&mut self, witness: Witness, rules: &Rules, now: Duration) {
        if self.witnesses.len() == WITNESSES_MAX {
            self.witnesses.remove(0);
        }
        self.witnesses.push(witness);
        self.points = self.points.saturating_add(witness.points).min(rules.points());
        if self.points < rules.points() {
            return;
        }
        let is_relapse = self.acquitted_at.is_some_and(|at| now < at + LAPSE);
        if !is_relapse {
            self.fault_began = now;
        }
        self.conviction = Some(self.renewed(now, rules, now));
    }

    fn renewed(&self, given_at: Duration, rules: &Rules, now: Duration) -> Conviction {
        let trial_at = now + self.wait(rules, now);
        Conviction { given_at, trial_at, lapses_at: trial_at + LAPSE, has_answered: false }
    }

    fn wait(&self, rules: &Rules, now: Duration) -> Duration {
        now.saturating_sub(self.fault_began).min(rules.wait_max).max(rules.wait_min)
    }

    /// Counts a timely answer to a request that was `sent` then. If that closes the case without a verdict, it returns
    /// the witnesses, whose failures were evidently not the place's fault.
    pub(crate) fn credit(&mut self, sent: Duration, now: Duration) -> Vec<Witness> {
        self.answered = self.answered.max(Some(sent));
        if self.is_clean() {
            return Vec::new();
        }
        let is_disproved =
            |witness: &mut Witness| witness.failure.yields_to_an_answer() && witness.attempt.sent <= sent;
        let disproved: u32 = self.witnesses.extract_if(.., is_disproved).map(|witness| witness.points).sum();
        let mut relief = 1;
        if let Some(conviction) = &mut self.conviction {
            conviction.has_answered = true;
            // A good trial weighs as much as a failure, and the next trial follows at once.
            if sent >= conviction.given_at {
                relief = POINTS_MAX;
                conviction.trial_at = now;
            }
        }
        self.points = self.points.saturating_sub(disproved + relief);
        if !self.is_clean() {
            return Vec::new();
        }
        let dismissed = if self.conviction.is_none() { std::mem::take(&mut self.witnesses) } else { Vec::new() };
        self.close(now);
        dismissed
    }

    /// Lets no other trial begin while this one is under way, or has ended without a result.
    pub(crate) fn begin_trial(&mut self, rules: &Rules, now: Duration) {
        let wait = self.wait(rules, now);
        if let Some(conviction) = &mut self.conviction {
            conviction.trial_at = now + wait;
        }
    }

    pub(crate) fn expire(&mut self, now: Duration) {
        if self.conviction.is_some_and(|conviction| now >= conviction.lapses_at) {
            self.close(now);
        }
    }

    pub(crate) fn close(&mut self, now: Duration) {
        self.points = 0;
        self.witnesses.clear();
        if self.conviction.take().is_some() {
            self.acquitted_at = Some(now);
        }
    }
}
