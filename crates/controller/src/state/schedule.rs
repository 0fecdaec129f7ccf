//! Timing of planning cycles.

use crate::protocol::input::Now;
use tidegate_domain::{Millis, Mono, Wall};

/// Maximum time between cycles, so that staleness and alarms are noticed.
const CYCLE_INTERVAL: Millis = Millis(1_000);
/// Up to this many endpoints, every change starts a cycle at once.
const UNPACED_ENDPOINTS: usize = 20_000;
/// Each further this many endpoints add a millisecond to the minimum time between cycles.
const ENDPOINTS_PER_MILLISECOND: usize = 400;

/// When the last cycle ran and when the next is due.
#[derive(Debug, Default)]
pub(crate) struct Schedule {
    pub(crate) cycled: Mono,
    pub(crate) cycled_at: Wall,
    pub(crate) cycles: u64,
    pub(crate) dirty: bool,
    /// The time at which the planner asked to run again.
    pub(crate) wake: Option<Mono>,
    /// Minimum time between cycles. Something changes all the time in a large fleet, and each cycle plans all of it.
    spacing: Millis,
}

impl Schedule {
    pub(crate) fn set_fleet_size(&mut self, endpoints: usize) {
        let spacing = endpoints.saturating_sub(UNPACED_ENDPOINTS) / ENDPOINTS_PER_MILLISECOND;
        self.spacing = Millis(spacing as u64);
    }

    fn is_paced(&self) -> bool {
        self.spacing > Millis(0)
    }

    pub(crate) fn next_cycle(&self) -> Mono {
        let latest = self.cycled + CYCLE_INTERVAL;
        let earliest = self.cycled + self.spacing.max(Millis(1));
        if self.dirty && self.is_paced() {
            return earliest.min(latest);
        }
        let Some(wake) = self.wake else { return latest };
        wake.max(earliest).min(latest)
    }

    pub(crate) fn due(&self, now: Now) -> bool {
        (self.dirty && !self.is_paced()) || self.next_cycle() <= now.mono
    }

    /// Makes a cycle run as soon as the spacing allows.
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

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn change_waits_for_the_spacing_only_in_a_large_fleet() {
        let at = |ms: u64| Now { mono: Mono(0) + Millis(ms), wall: Wall(0) };
        let mut schedule = Schedule::default();
        schedule.set_fleet_size(20_000);
        schedule.mark_cycled(at(5_000));
        schedule.mark_dirty();
        assert!(schedule.due(at(5_000)));
        schedule.set_fleet_size(100_000);
        assert_eq!(schedule.next_cycle(), at(5_200).mono);
        assert!(!schedule.due(at(5_199)) && schedule.due(at(5_200)));
        schedule.mark_cycled(at(5_200));
        assert_eq!(schedule.next_cycle(), at(6_200).mono);
    }
}
