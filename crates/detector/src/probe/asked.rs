//! The schedule and per-target state for one kind of probe: health checks or user paths. The state machine combines the
//! two.

use crate::probe::judge::{Judge, Outcome, Tuning};
use crate::probe::list::{List, Target};
use crate::probe::schedule::Schedule;
use std::collections::BTreeMap;
use tidegate_domain::{Cause, Check, Millis, Mono, TargetState};

/// The kind of a probe.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Asked {
    /// The target's health check.
    Health,
    /// A request like a real user's: [`Check::user_path`].
    UserPath,
}

impl Asked {
    /// The name used in logs.
    #[must_use]
    pub fn as_str(self) -> &'static str {
        match self {
            Self::Health => "health check",
            Self::UserPath => "user path",
        }
    }
}

/// One target's state for one kind of probe.
#[derive(Debug)]
pub(crate) struct Slot {
    /// `None` if the target gets no probes of this kind.
    check: Option<Check>,
    pub(crate) judge: Judge,
    pub(crate) running: bool,
    pub(crate) probes: usize,
    /// Cause of the latest failure.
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
    /// Records a result. Returns true if the target was failing and no longer is.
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
    /// Builds the probe set for a new list. A target that is in both lists with the same check keeps its state.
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

    /// The shortest interval among probed targets.
    pub(crate) fn shortest_interval(&self) -> Option<Millis> {
        self.slots.iter().filter_map(|slot| slot.check.as_ref()).map(|check| check.interval).min()
    }

    /// Clears slow and failing states. Returns whether there were any.
    pub(crate) fn forget(&mut self) -> bool {
        self.slots.iter_mut().filter_map(|slot| slot.judge.forget().then_some(())).count() > 0
    }
}

/// Whether both have the same address and agree on what [`Slot::check`] omits.
fn is_same(asked: Asked, a: &Target, b: &Target) -> bool {
    let header = |t: &Target| t.check.user_path.as_ref().and_then(|user| user.header.clone());
    (&a.host, a.port) == (&b.host, b.port) && (asked == Asked::Health || header(a) == header(b))
}
