//! The only place where the server reads the wall and monotonic clocks.
//!
//! The wall time is the system clock's, except while that is disputed; see [`TrustedTime`].

use super::lock;
use super::trusted_time::{Reading, TrustedTime};
use nix::time::{ClockId, clock_gettime};
use std::sync::Mutex;
use std::time::{SystemTime, UNIX_EPOCH};
use tidegate_api::conditions::{Condition, Kind};
use tidegate_controller::Now;
use tidegate_domain::{Millis, Mono, Wall};

/// There is one for the process, like the clock that it corrects, so that every subsystem has the same time.
static TRUSTED: Mutex<TrustedTime> = Mutex::new(TrustedTime::new());

/// The time by which intents, tokens and history expire.
pub(crate) fn wall() -> Wall {
    let mut trusted = lock(&TRUSTED);
    trusted.at(reading())
}

/// Compares this server's clock with the present system time of every other live server. `None` means a server
/// that does not answer.
pub(crate) fn compare_with(others: &[Option<Wall>]) {
    let mut trusted = lock(&TRUSTED);
    trusted.compare(reading(), others);
}

/// The alarm while the system clock is disputed.
pub(crate) fn dispute() -> Option<Condition> {
    let mut trusted = lock(&TRUSTED);
    let ahead_ms = trusted.disputed_by(reading())?;
    let direction = if ahead_ms > 0 { "ahead" } else { "behind" };
    let seconds = (ahead_ms.unsigned_abs() + 500) / 1_000;
    let message = format!(
        "this server's clock is {seconds} s {direction} and is not trusted: drains and pauses expire by elapsed time, \
         and no history is pruned for its age"
    );
    Some(Condition::failed(Kind::ClocksApart, message))
}

fn reading() -> Reading {
    Reading { system: system_wall(), elapsed: boot_time() }
}

/// Like [`now`], with the system clock as it is. Servers and probers compare these, to find the one that is wrong.
pub(crate) fn system_now() -> Now {
    Now { mono: mono(), wall: system_wall() }
}

fn system_wall() -> Wall {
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

/// The time `by` before `at`.
pub(crate) fn earlier(at: Mono, by: Millis) -> Mono {
    Mono(at.0.saturating_sub(by.0.saturating_mul(1_000_000)))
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
