//! The only place where the server reads the wall and monotonic clocks.

use nix::time::{ClockId, clock_gettime};
use std::time::{SystemTime, UNIX_EPOCH};
use tidegate_controller::Now;
use tidegate_domain::{Mono, Wall};

pub(crate) fn wall() -> Wall {
    let since = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default();
    Wall(i64::try_from(since.as_millis()).unwrap_or(i64::MAX))
}

/// `CLOCK_MONOTONIC`, which all processes on a host share, so tests can compare their timestamps.
pub(crate) fn mono() -> Mono {
    let now = clock_gettime(ClockId::CLOCK_MONOTONIC).unwrap_or(nix::sys::time::TimeSpec::new(0, 0));
    let seconds = u64::try_from(now.tv_sec()).unwrap_or(0);
    let nanos = u64::try_from(now.tv_nsec()).unwrap_or(0);
    Mono(seconds * 1_000_000_000 + nanos)
}

/// Reads both clocks.
pub(crate) fn now() -> Now {
    Now { mono: mono(), wall: wall() }
}

/// `CLOCK_BOOTTIME`, which like a lease keeps running during suspend. Returns zero on failure, so that no wait ever
/// ends.
pub(crate) fn boot_time() -> Mono {
    let Ok(now) = clock_gettime(ClockId::CLOCK_BOOTTIME) else { return Mono(0) };
    let Ok(seconds) = u64::try_from(now.tv_sec()) else { return Mono(0) };
    let Ok(nanos) = u64::try_from(now.tv_nsec()) else { return Mono(0) };
    Mono(seconds.saturating_mul(1_000_000_000).saturating_add(nanos))
}
