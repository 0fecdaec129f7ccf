//! Timing of planning cycles.

use crate::protocol::input::Now;
use tidegate_domain::{Millis, Mono, Wall};

/// Maximum time between cycles, so that staleness and alarms are noticed.
const CYCLE_INTERVAL: Millis = Millis(1_000);

/// When the last cycle ran and when the next is due.
#[derive(Debug, Default)]
pub(crate) struct Schedule {
    pub(crate) cycled: Mono,
    pub(crate) cycled_at: Wall,
    pub(crate) cycles: u64,
    pub(crate) dirty: bool,
    /// The time at which the planner asked to run again.
    pub(crate) wake: Option<Mono>,
}

impl Schedule {
    pub(crate) fn next_cycle(&self) -> Mono {
        let latest = self.cycled + CYCLE_INTERVAL;
        let Some(wake) = self.wake else { return latest };
        let earliest = self.cycled + Millis(1);
        wake.max(earliest).min(latest)
    }

    pub(crate) fn due(&self, now: Now) -> bool {
        self.dirty || self.next_cycle() <= now.mono
    }

    /// Makes the next step run a cycle.
    pub(crate) fn mark_dirty(&mut self) {
        self.dirty = true;
    }

    pub(crate) fn mark_cycled(&mut self, now: Now) {
        self.dirty = false;
        self.cycled = now.mono;
        self.cycled_at = now.wall;
        self.cycles += 1;
    }
}
