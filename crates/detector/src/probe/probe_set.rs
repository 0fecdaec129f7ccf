//! The schedule and per-target state for one kind of probe: health checks or user paths. The state machine combines the
//! two.

use crate::probe::list::ProbeList;
use crate::probe::schedule::Schedule;
use crate::probe::target::{ProbeKind, Target};
use crate::probe::tracker::{Outcome, ProbeTimeouts, TargetTracker, Tuning};
use std::collections::BTreeMap;
use tidegate_domain::{HealthCheck, Millis, Mono, ProbeFailure, TargetState};

/// One target's state for one kind of probe.
#[derive(Debug)]
pub(crate) struct ProbeSlot {
    /// `None` if the target gets no probes of this kind.
    check: Option<HealthCheck>,
    /// The target is an address of an edge.
    is_edge: bool,
    pub(crate) tracker: TargetTracker,
    /// When the probe in flight started.
    pub(crate) running: Option<Mono>,
    /// A probe was due while that one was in flight.
    pub(crate) has_missed_start: bool,
    /// Probes that started earlier have been counted as timed out, whatever they return.
    pub(crate) abandoned_before: Mono,
    /// Number of probes started under the current list.
    pub(crate) probes: usize,
    /// Cause of the latest failure.
    pub(crate) cause: Option<ProbeFailure>,
}

impl ProbeSlot {
    /// How long the next probe may take.
    pub(crate) fn timeouts(&self, tuning: &Tuning) -> ProbeTimeouts {
        self.check.as_ref().map(|check| self.tracker.timeouts(check, tuning)).unwrap_or_default()
    }
    /// As [`TargetTracker::is_late`].
    pub(crate) fn is_late(&self) -> Option<bool> {
        self.tracker.is_late(self.check.as_ref()?)
    }
    /// As [`TargetTracker::record_connect`].
    pub(crate) fn record_connect(&mut self, opened_us: u64, tuning: &Tuning) -> bool {
        self.check.as_ref().is_some_and(|check| self.tracker.record_connect(opened_us, check, tuning))
    }
    /// As [`TargetTracker::record_skipped`].
    pub(crate) fn record_skipped(&mut self) {
        if let Some(check) = &self.check {
            self.tracker.record_skipped(check);
        }
    }
    /// Records a result. Returns true if the target was failing and no longer is.
    pub(crate) fn record(&mut self, outcome: Outcome, tuning: &Tuning) -> bool {
        let failed = self.tracker.state() == TargetState::Failing;
        let changed = self.check.as_ref().is_some_and(|check| self.tracker.record(outcome, check, tuning));
        failed && changed
    }
}

/// All targets by their index in the list.
#[derive(Debug, Default)]
pub(crate) struct ProbeSet {
    pub(crate) schedule: Schedule,
    pub(crate) slots: Vec<ProbeSlot>,
}

impl ProbeSet {
    /// Builds the probe set for a new list. A target that is in both lists with the same check keeps its state.
    pub(crate) fn switch(&self, kind: ProbeKind, old: &ProbeList, new: &ProbeList, now: Mono) -> Self {
        let by_name: BTreeMap<&str, usize> =
            old.targets.iter().enumerate().map(|(i, t)| (t.endpoint.as_str(), i)).collect();
        let slot = |target: &Target| {
            let check = match kind {
                _ if !target.assigned => None,
                ProbeKind::Health => Some(HealthCheck { user_path: None, ..target.check.clone() }),
                ProbeKind::UserPath => target.check.user_path_check(),
            };
            let before = by_name.get(target.endpoint.as_str()).copied();
            let before = before.filter(|i| is_same(kind, &old.targets[*i], target) && check == self.slots[*i].check);
            let tracker = before.map_or_else(TargetTracker::default, |i| self.slots[i].tracker);
            let cause = before.and_then(|i| self.slots[i].cause);
            ProbeSlot {
                check,
                is_edge: target.is_edge(),
                tracker,
                running: None,
                has_missed_start: false,
                abandoned_before: Mono(0),
                probes: 0,
                cause,
            }
        };
        let slots: Vec<ProbeSlot> = new.targets.iter().map(slot).collect();
        let intervals: Vec<Option<Millis>> = slots.iter().map(|s| s.check.as_ref().map(|c| c.interval)).collect();
        Self { schedule: Schedule::new(&intervals, now), slots }
    }

    /// The targets from which the vantage draws conclusions about itself. Edges are left out: all addresses of an edge
    /// fail together, and in a small fleet they outnumber the endpoints, so one dead edge would look like a stall.
    fn without_edges(&self) -> impl Iterator<Item = &ProbeSlot> {
        self.slots.iter().filter(|slot| !slot.is_edge)
    }

    /// The shortest interval among probed targets other than edges.
    pub(crate) fn shortest_interval(&self) -> Option<Millis> {
        self.without_edges().filter_map(|slot| slot.check.as_ref()).map(|check| check.interval).min()
    }

    /// Records how long each probe in flight has taken so far.
    pub(crate) fn record_waits(&mut self, now: Mono, tuning: &Tuning) {
        for slot in &mut self.slots {
            if let Some(started) = slot.running {
                slot.tracker.record_wait(now.since(started), tuning);
            }
        }
    }

    /// Whether three quarters of the targets that were answering, and more than one, are late at the same time.
    pub(crate) fn is_stalled(&self) -> bool {
        let mut answering = 0_usize;
        let mut late = 0_usize;
        for is_late in self.without_edges().filter_map(ProbeSlot::is_late) {
            answering += 1;
            late += usize::from(is_late);
        }
        late > 1 && late * 4 >= answering * 3
    }

    /// Clears slow and failing states. Returns whether there were any.
    pub(crate) fn forget(&mut self) -> bool {
        let mut any_cleared = false;
        for slot in &mut self.slots {
            any_cleared |= slot.tracker.forget();
        }
        any_cleared
    }
}

/// Whether both have the same address and, for a user path, the same header, which [`ProbeSlot::check`] does not hold.
fn is_same(kind: ProbeKind, a: &Target, b: &Target) -> bool {
    let header = |t: &Target| t.check.user_path.as_ref().and_then(|user| user.header.clone());
    (&a.host, a.port) == (&b.host, b.port) && (kind == ProbeKind::Health || header(a) == header(b))
}
