//! The clocks of one process: when they began, how fast they go, and by how much the wall clock was set wrong.
//!
//! Owns the way from virtual time to a process's own and back. Refuses to run backwards: only the wall clock steps.

use crate::units::{MILLI, Nanos};

/// What a clock gains is counted in millionths.
const MILLION: i128 = 1_000_000;

#[derive(Debug, Clone, Copy, Default)]
pub(crate) struct Clock {
    /// What the monotonic clock said when the run began.
    began: Nanos,
    /// What it said at `since`, when its pace changed last.
    then: Nanos,
    since: Nanos,
    /// It gains so many millionths; it loses them where this is below zero.
    gains: i32,
    /// So many milliseconds were added to the wall clock.
    stepped: i64,
}

impl Clock {
    /// One that says `began` when the run begins.
    pub(crate) fn new(began: Nanos) -> Self {
        Self { began, then: began, ..Self::default() }
    }

    /// What the monotonic clock says `now`.
    pub(crate) fn mono(&self, now: Nanos) -> Nanos {
        let passed = i128::from(now.saturating_sub(self.since)) * (MILLION + i128::from(self.gains)) / MILLION;
        self.then + u64::try_from(passed).unwrap_or(0)
    }

    /// The first moment at which the monotonic clock says `mono`, or more.
    pub(crate) fn when(&self, mono: Nanos) -> Nanos {
        let (missing, pace) = (i128::from(mono.saturating_sub(self.then)), MILLION + i128::from(self.gains));
        self.since + u64::try_from((missing * MILLION + pace - 1) / pace).unwrap_or(0)
    }

    /// What the wall clock says `now`, in milliseconds since the run began.
    pub(crate) fn wall_ms(&self, now: Nanos) -> i64 {
        i64::try_from((self.mono(now) - self.began) / MILLI).unwrap_or(i64::MAX) + self.stepped
    }

    /// The wall clock steps.
    pub(crate) fn step(&mut self, ms: i64) {
        self.stepped += ms;
    }

    /// From `now` on both clocks gain so many millionths more than before.
    pub(crate) fn drift(&mut self, more: i32, now: Nanos) {
        (self.then, self.since) = (self.mono(now), now);
        self.gains += more;
    }
}

#[cfg(test)]
mod tests {
    use super::Clock;
    use crate::units::{MILLI, SECOND};

    #[test]
    fn a_clock_that_drifts_goes_on_from_where_it_was_and_is_woken_in_its_own_time() {
        let mut clock = Clock::new(7 * SECOND);
        assert_eq!((clock.mono(3 * SECOND), clock.when(10 * SECOND)), (10 * SECOND, 3 * SECOND));
        clock.drift(1_000, 10 * SECOND);
        assert_eq!(clock.mono(10 * SECOND), 17 * SECOND, "no jump");
        assert_eq!(clock.mono(20 * SECOND), 27 * SECOND + 10 * MILLI, "a thousandth more");
        clock.drift(-51_000, 20 * SECOND);
        assert_eq!(clock.mono(21 * SECOND), 27 * SECOND + 960 * MILLI);
        clock.step(-5_000);
        assert_eq!(clock.wall_ms(21 * SECOND), 20_960 - 5_000);
        for mono in (27 * SECOND + 11 * MILLI..28 * SECOND).step_by(7_654_321) {
            let when = clock.when(mono);
            assert!(clock.mono(when) >= mono && clock.mono(when - 1) < mono, "{mono} at {when}");
        }
    }
}
