//! The harness clock: nanoseconds since boot, so that timestamps from different processes on one host are comparable.
//! Wall time is avoided because a clock step would shift a fault relative to its requests.

use nix::time::{ClockId, clock_gettime};
use std::time::Duration;

/// Nanoseconds since boot, including suspend (CLOCK_BOOTTIME).
#[must_use]
pub fn now_ns() -> u64 {
    read_ns(ClockId::CLOCK_BOOTTIME)
}

/// Nanoseconds since boot, excluding suspend (CLOCK_MONOTONIC). Servers timestamp events with this clock.
pub(crate) fn monotonic_ns() -> u64 {
    read_ns(ClockId::CLOCK_MONOTONIC)
}

fn read_ns(clock: ClockId) -> u64 {
    clock_gettime(clock).map_or(0, |time| Duration::from(time).as_nanos() as u64)
}

/// Milliseconds from `from` to `to`, negative where `to` is earlier.
pub fn ms_between(from: u64, to: u64) -> i64 {
    let (from, to) = (i128::from(from), i128::from(to));
    i64::try_from((to - from) / 1_000_000).unwrap_or(i64::MAX)
}

/// An interval that does not fire in a burst to catch up after a late tick.
pub(crate) fn ticks(period: Duration) -> tokio::time::Interval {
    let mut ticks = tokio::time::interval(period);
    ticks.set_missed_tick_behavior(tokio::time::MissedTickBehavior::Delay);
    ticks
}
