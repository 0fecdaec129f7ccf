//! Clocks: one for leases that keeps running during suspend, and the wall clock.

use nix::time::{ClockId, clock_gettime};
use std::time::{SystemTime, UNIX_EPOCH};
use tidegate_domain::{Mono, Wall};

/// Reads `CLOCK_BOOTTIME`, which all processes on a host share.
#[must_use]
pub fn now() -> Mono {
    let read = clock_gettime(ClockId::CLOCK_BOOTTIME).ok();
    let nanos = read.and_then(|at| {
        let seconds = u64::try_from(at.tv_sec()).ok()?;
        seconds.checked_mul(1_000_000_000)?.checked_add(u64::try_from(at.tv_nsec()).ok()?)
    });
    // If the clock cannot be read, treat every lease as expired.
    Mono(nanos.unwrap_or(u64::MAX))
}

/// The time of day.
#[must_use]
pub fn wall() -> Wall {
    let since = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default();
    Wall(i64::try_from(since.as_millis()).unwrap_or(i64::MAX))
}
