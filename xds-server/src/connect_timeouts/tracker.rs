//! Decides when a measurement replaces a connect timeout.

use super::measure::{Measurements, Path};
use std::collections::BTreeMap;
use tidegate_domain::{Millis, Mono};
use tidegate_translate::ConnectTimeouts;

/// A timeout rises once every measurement has needed more for this long.
const RAISE_AFTER: Millis = Millis(120_000);
/// A timeout falls once every measurement has needed less for this long.
const LOWER_AFTER: Millis = Millis(3_600_000);
/// For this long after its first measurement, a timeout falls at once. The first probes of a process are its slowest.
const WARM_UP: Millis = Millis(300_000);
/// Nothing changes for this long after an outage.
const AFTER_OUTAGE: Millis = Millis(2_000);
/// The least time between two changes.
const BETWEEN_CHANGES: Millis = Millis(1_000);

/// An unbroken series of measurements on one side of a timeout.
#[derive(Debug, Clone, Copy)]
struct Drift {
    from_ms: u64,
    /// The measurement that is nearest to `from_ms`.
    to_ms: u64,
    since: Mono,
}

impl Drift {
    fn is_upward(self) -> bool {
        self.to_ms > self.from_ms
    }

    /// Adds the series `next`, which has one measurement, or starts again with it.
    fn continued(self, next: Self) -> Self {
        if self.from_ms != next.from_ms || self.is_upward() != next.is_upward() {
            return next;
        }
        let to_ms = if self.is_upward() { self.to_ms.min(next.to_ms) } else { self.to_ms.max(next.to_ms) };
        Self { to_ms, ..self }
    }

    fn has_lasted(self, now: Mono) -> bool {
        let wait = if self.is_upward() { RAISE_AFTER } else { LOWER_AFTER };
        now >= self.since + wait
    }
}

/// The leader's memory of its recent measurements.
#[derive(Debug, Default)]
pub(super) struct Tracker {
    drifts: BTreeMap<Path, Drift>,
    warm_up_ends: BTreeMap<Path, Mono>,
    unchanged_until: Mono,
}

impl Tracker {
    /// Returns the timeouts that should replace `current`, if any.
    pub(super) fn observe(
        &mut self,
        current: &ConnectTimeouts,
        measured: &Measurements,
        has_outage: bool,
        now: Mono,
    ) -> Option<ConnectTimeouts> {
        let earlier_drifts = std::mem::take(&mut self.drifts);
        let mut next = current.clone();
        for (path, &needed_ms) in measured {
            let Some(active_ms) = current.get(&path.area, &path.region) else {
                self.warm_up_ends.insert(path.clone(), now + WARM_UP);
                next.set(&path.area, &path.region, needed_ms);
                continue;
            };
            let is_warming_up = self.warm_up_ends.get(path).is_some_and(|end| now < *end);
            if is_warming_up && needed_ms < active_ms {
                next.set(&path.area, &path.region, needed_ms);
            } else if needed_ms != active_ms {
                let latest = Drift { from_ms: active_ms, to_ms: needed_ms, since: now };
                let drift = earlier_drifts.get(path).map_or(latest, |drift| drift.continued(latest));
                if drift.has_lasted(now) {
                    next.set(&path.area, &path.region, drift.to_ms);
                }
                self.drifts.insert(path.clone(), drift);
            }
        }
        if has_outage {
            self.unchanged_until = now + AFTER_OUTAGE;
        }
        if now < self.unchanged_until || next == *current {
            return None;
        }
        self.unchanged_until = now + BETWEEN_CHANGES;
        Some(next)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// One path, measured once a second.
    #[derive(Default)]
    struct Fixture {
        tracker: Tracker,
        current: ConnectTimeouts,
        now: Mono,
        has_outage: bool,
    }

    impl Fixture {
        fn with_stored(ms: u64) -> Self {
            let mut fixture = Self::default();
            fixture.current.set("europe", "aws/a", ms);
            fixture
        }

        /// Measures `needed_ms` for `seconds`, and returns the timeout afterwards.
        fn measure(&mut self, needed_ms: u64, seconds: u64) -> Option<u64> {
            let path = Path { area: "europe".to_owned(), region: "aws/a".to_owned() };
            let measured = Measurements::from([(path, needed_ms)]);
            for _ in 0..seconds {
                self.now = self.now + Millis(1_000);
                if let Some(next) = self.tracker.observe(&self.current, &measured, self.has_outage, self.now) {
                    self.current = next;
                }
            }
            self.current.get("europe", "aws/a")
        }
    }

    #[test]
    fn new_path_follows_its_lowest_measurement_at_once() {
        let mut fixture = Fixture::default();
        assert_eq!(fixture.measure(500, 1), Some(500));
        assert_eq!(fixture.measure(250, 1), Some(250));
        assert_eq!(fixture.measure(500, 60), Some(250));
    }

    #[test]
    fn timeout_rises_after_minutes_and_falls_after_an_hour() {
        let mut fixture = Fixture::with_stored(250);
        assert_eq!(fixture.measure(500, 100), Some(250));
        assert_eq!(fixture.measure(1_000, 30), Some(500));
        assert_eq!(fixture.measure(250, 3_500), Some(500));
        assert_eq!(fixture.measure(250, 200), Some(250));
    }

    #[test]
    fn measurements_on_the_border_of_two_steps_change_nothing() {
        for stored in [250, 500] {
            let mut fixture = Fixture::with_stored(stored);
            for _ in 0..40 {
                assert_eq!(fixture.measure(250, 60), Some(stored));
                assert_eq!(fixture.measure(500, 60), Some(stored));
            }
        }
    }

    #[test]
    fn change_waits_for_the_end_of_an_outage() {
        let mut fixture = Fixture { has_outage: true, ..Fixture::with_stored(250) };
        assert_eq!(fixture.measure(750, 600), Some(250));
        fixture.has_outage = false;
        assert_eq!(fixture.measure(750, 1), Some(250));
        assert_eq!(fixture.measure(750, 1), Some(750));
    }
}
