//! One process's clocks, with offset, drift and wall-clock steps. Converts between virtual time and process time. Only
//! the wall clock can go backwards.

use crate::units::{MILLI, Nanos};

/// Drift is in parts per million.
const MILLION: i128 = 1_000_000;

#[derive(Debug, Clone, Copy, Default)]
pub(crate) struct Clock {
    /// The monotonic reading when the run began.
    began: Nanos,
    /// The reading at `since`, when the drift last changed.
    reading_at_since: Nanos,
    since: Nanos,
    /// Drift in parts per million. Negative means slow.
    drift_ppm: i32,
    /// Total wall-clock steps in milliseconds.
    stepped_ms: i64,
}

impl Clock {
    /// A clock that reads `began` when the run begins.
    pub(crate) fn new(began: Nanos) -> Self {
        Self { began, reading_at_since: began, ..Self::default() }
    }

    /// The monotonic reading at virtual time `now`.
    pub(crate) fn mono(&self, now: Nanos) -> Nanos {
        let passed = i128::from(now.saturating_sub(self.since)) * (MILLION + i128::from(self.drift_ppm)) / MILLION;
        self.reading_at_since + u64::try_from(passed).unwrap_or(0)
    }

    /// The first virtual time at which the monotonic clock reads at least `mono`.
    pub(crate) fn when(&self, mono: Nanos) -> Nanos {
        let (missing, pace) =
            (i128::from(mono.saturating_sub(self.reading_at_since)), MILLION + i128::from(self.drift_ppm));
        self.since + u64::try_from((missing * MILLION + pace - 1) / pace).unwrap_or(0)
    }

    /// The wall clock at `now`, in milliseconds since the run began.
    pub(crate) fn wall_ms(&self, now: Nanos) -> i64 {
        i64::try_from((self.mono(now) - self.began) / MILLI).unwrap_or(i64::MAX) + self.stepped_ms
    }

    /// Steps the wall clock.
    pub(crate) fn step(&mut self, ms: i64) {
        self.stepped_ms += ms;
    }

    /// Adds `ppm` parts per million of drift to both clocks from `now` on.
    pub(crate) fn drift(&mut self, ppm: i32, now: Nanos) {
        (self.reading_at_since, self.since) = (self.mono(now), now);
        self.drift_ppm += ppm;
    }
}

#[cfg(test)]
mod tests {
    use super::Clock;
    use crate::units::{MILLI, SECOND};

    #[test]
    fn drift_is_continuous_and_invertible() {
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
