//! Checks that the plan changes only shortly after a fault begins or ends. A stall is no reason to change it.

use crate::units::{Length, Nanos, moment};
use tidegate_domain::{Fleet, Plan};

#[derive(Debug)]
pub(super) struct SettlingChecker {
    limit: Nanos,
    /// The plan may change until this time.
    until: Nanos,
    /// Whether a stall has happened since the last other fault.
    stalled: bool,
    violations: Vec<String>,
}

/// Describes the first change that moves traffic. Returning an endpoint to service does not count, because a
/// hold-down delays it on purpose.
fn first_move(fleet: &Fleet, before: &Plan, after: &Plan) -> Option<String> {
    let mut splits = before.splits.iter().zip(&after.splits);
    let moved = splits.find(|(old, new)| (old.serving, &old.weights) != (new.serving, &new.weights));
    let moved =
        moved.map(|(_, s)| format!("{} at {} moved", fleet.class_name(s.class), fleet.groups[s.group.at()].name));
    let removed = after.excluded_endpoints.iter().find(|endpoint| !before.excluded_endpoints.contains(endpoint));
    moved.or_else(|| removed.map(|endpoint| format!("{} was removed", fleet.endpoints[endpoint.at()].name)))
}

impl SettlingChecker {
    /// Moves before `settled` count as startup.
    pub(super) fn new(limit: Nanos, settled: Nanos) -> Self {
        Self { limit, until: settled, stalled: false, violations: Vec::new() }
    }

    pub(super) fn fault_changed(&mut self, is_stall: bool, now: Nanos) {
        self.stalled = is_stall;
        if !is_stall {
            self.until = self.until.max(now + self.limit);
        }
    }

    pub(super) fn published(&mut self, fleet: &Fleet, before: &Plan, after: &Plan, now: Nanos) {
        let Some(change) = first_move(fleet, before, after).filter(|_| now > self.until) else { return };
        let (at, limit) = (moment(now), Length(self.limit));
        self.violations.push(match self.stalled {
            true => format!("{at}: moved by a stall: {change}"),
            false => format!("{at}: unsettled: {change}, although no fault began or ended in the last {limit}"),
        });
    }

    pub(super) fn unmet(&self) -> Option<String> {
        let (first, later) = self.violations.split_first()?;
        Some(format!("{first}; {} more such plan changes followed", later.len()))
    }
}
