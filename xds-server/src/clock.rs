//! The only place where the server reads the wall and monotonic clocks.

use std::time::{SystemTime, UNIX_EPOCH};
use tidegate_controller::Now;
use tidegate_domain::{Mono, Wall};

pub(crate) fn wall() -> Wall {
    let since = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default();
    Wall(i64::try_from(since.as_millis()).unwrap_or(i64::MAX))
}

/// `CLOCK_MONOTONIC`, which all processes on a host share, so tests can compare their timestamps.
pub(crate) fn mono() -> Mono {
    let now =
        nix::time::clock_gettime(nix::time::ClockId::CLOCK_MONOTONIC).unwrap_or(nix::sys::time::TimeSpec::new(0, 0));
    let seconds = u64::try_from(now.tv_sec()).unwrap_or(0);
    let nanos = u64::try_from(now.tv_nsec()).unwrap_or(0);
    Mono(seconds * 1_000_000_000 + nanos)
}

/// Reads both clocks.
pub(crate) fn now() -> Now {
    Now { mono: mono(), wall: wall() }
}
