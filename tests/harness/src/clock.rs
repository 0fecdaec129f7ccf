//! The harness clock: nanoseconds since boot, so that timestamps from different processes on one host are comparable.
//! Wall time is avoided because a clock step would shift a fault relative to its requests.

use nix::time::{ClockId, clock_gettime};

/// Nanoseconds since boot, sleep included (CLOCK_BOOTTIME).
#[must_use]
pub fn now_ns() -> u64 {
    let Ok(t) = clock_gettime(ClockId::CLOCK_BOOTTIME) else { return 0 };
    let seconds = u64::try_from(t.tv_sec()).unwrap_or(0);
    seconds * 1_000_000_000 + u64::try_from(t.tv_nsec()).unwrap_or(0)
}

/// Nanoseconds since boot, excluding suspend (CLOCK_MONOTONIC). Servers timestamp events with this clock.
pub(crate) fn monotonic_ns() -> u64 {
    let Ok(t) = clock_gettime(ClockId::CLOCK_MONOTONIC) else { return 0 };
    let seconds = u64::try_from(t.tv_sec()).unwrap_or(0);
    seconds * 1_000_000_000 + u64::try_from(t.tv_nsec()).unwrap_or(0)
}

/// Milliseconds from `from` to `to`, negative where `to` is earlier.
pub(crate) fn ms_between(from: u64, to: u64) -> i64 {
    let (from, to) = (i128::from(from), i128::from(to));
    i64::try_from((to - from) / 1_000_000).unwrap_or(i64::MAX)
}
