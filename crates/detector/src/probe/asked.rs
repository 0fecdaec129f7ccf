//! What is asked of the targets in one way: their health checks, or their user paths.
//!
//! Owns the schedule of that and a judge for each target. Refuses to say what the two come to together: the machine does.

use crate::probe::judge::{Judge, Outcome, Tuning};
use crate::probe::list::{List, Target};
use crate::probe::schedule::Schedule;
use std::collections::BTreeMap;
use tidegate_domain::{Cause, Check, Millis, Mono, TargetState};

/// What a probe asks of its target.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Asked {
    /// Its health check.
    Health,
    /// What people do: [`Check::user_path`].
    UserPath,
}

impl Asked {
    /// The word in logs.
    #[must_use]
    pub fn as_str(self) -> &'static str {
        match self {
            Self::Health => "health check",
            Self::UserPath => "user path",
        }
    }
}

/// One target, asked in this way.
#[derive(Debug)]
pub(crate) struct Slot {
    /// None: it is not asked so.
    check: Option<Check>,
    pub(crate) judge: Judge,
    pub(crate) running: bool,
    pub(crate) probes: usize,
    /// How its newest failure ended.
    pub(crate) cause: Option<Cause>,
}

impl Slot {
    /// How long the next probe may take.
    pub(crate) fn timeout(&self, tuning: &Tuning) -> Millis {
        self.check.as_ref().map_or(Millis(0), |check| self.judge.timeout(check, tuning))
    }
    /// As [`Judge::reached`].
    pub(crate) fn reached(&mut self, opened_us: u64, tuning: &Tuning) -> bool {
        self.check.as_ref().is_some_and(|check| self.judge.reached(opened_us, check, tuning))
    }
    /// As [`Judge::not_asked`].
    pub(crate) fn not_asked(&mut self) {
        if let Some(check) = &self.check {
            self.judge.not_asked(check);
        }
    }
    /// Takes a result; whether it was failing and is no more.
    pub(crate) fn take(&mut self, outcome: Outcome, tuning: &Tuning) -> bool {
        let failed = self.judge.state() == TargetState::Failing;
        let changed = self.check.as_ref().is_some_and(|check| self.judge.take(outcome, check, tuning));
        failed && changed
    }
}

/// All targets by their index in the list.
#[derive(Debug, Default)]
pub(crate) struct Line {
    pub(crate) schedule: Schedule,
    pub(crate) slots: Vec<Slot>,
}

impl Line {
    /// This line for the next list. A target that stands in both and is asked the same keeps what is known of it.
    pub(crate) fn switch(&self, asked: Asked, old: &List, new: &List, now: Mono) -> Self {
        let by_name: BTreeMap<&str, usize> =
            old.targets.iter().enumerate().map(|(i, t)| (t.endpoint.as_str(), i)).collect();
        let slot = |target: &Target| {
            let check = match asked {
                Asked::Health => Some(Check { user_path: None, ..target.check.clone() }),
                Asked::UserPath => target.check.of_user_path(),
            };
            let check = check.filter(|_| target.assigned);
            let before = by_name.get(target.endpoint.as_str()).copied();
            let before = before.filter(|i| is_same(asked, &old.targets[*i], target) && check == self.slots[*i].check);
            let judge = before.map_or_else(Judge::default, |i| self.slots[i].judge);
            Slot { check, judge, running: false, probes: 0, cause: before.and_then(|i| self.slots[i].cause) }
        };
        let slots: Vec<Slot> = new.targets.iter().map(slot).collect();
        let intervals: Vec<Option<Millis>> = slots.iter().map(|s| s.check.as_ref().map(|c| c.interval)).collect();
        Self { schedule: Schedule::new(&intervals, now), slots }
    }

    /// Of those that are asked.
    pub(crate) fn shortest_interval(&self) -> Option<Millis> {
        self.slots.iter().filter_map(|slot| slot.check.as_ref()).map(|check| check.interval).min()
    }

    /// What was found against targets is forgotten; whether there was anything.
    pub(crate) fn forget(&mut self) -> bool {
        self.slots.iter_mut().filter_map(|slot| slot.judge.forget().then_some(())).count() > 0
    }
}

/// Whether both stand at one place, and what [`Slot::check`] leaves out is the same too.
fn is_same(asked: Asked, a: &Target, b: &Target) -> bool {
    let header = |t: &Target| t.check.user_path.as_ref().and_then(|user| user.header.clone());
    (&a.host, a.port) == (&b.host, b.port) && (asked == Asked::Health || header(a) == header(b))
}
