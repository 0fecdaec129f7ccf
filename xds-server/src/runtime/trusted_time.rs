//! Decides whether to believe the system clock.
//!
//! A clock that jumps ahead for a moment would end every drain and pause for good, and make all history look old. So the
//! time follows the system clock only through small corrections. After a jump it advances by the elapsed time instead,
//! until the clock returns, most servers agree on a time, or a server without peers has waited long enough.
//!
//! A server treats a change of more than 5 s as a jump. It takes the time on which most servers agree, counting those
//! of other cells that it reaches. A lone server accepts a new time after ten minutes. A server that starts with a
//! wrong clock believes it, unless most servers agree on another time.

use tidegate_domain::{Millis, Mono, Wall};

/// Clocks that differ by no more than this agree, and a smaller step of one clock is an ordinary correction.
const TOLERANCE_MS: u64 = 5_000;
/// A server without peers has nobody to ask, so it accepts a new time that has lasted this long.
const ACCEPT_ALONE_AFTER: Millis = Millis(600_000);

/// Both of the host's clocks at one moment.
#[derive(Debug, Clone, Copy)]
pub(super) struct Reading {
    pub(super) system: Wall,
    /// A clock that cannot be set.
    pub(super) elapsed: Mono,
}

impl Reading {
    fn elapsed_ms(self) -> i64 {
        i64::try_from(self.elapsed.since(Mono(0)).0).unwrap_or(i64::MAX)
    }

    /// The origin of a clock that shows `wall` at this moment.
    fn origin_of(self, wall: Wall) -> Origin {
        Origin(wall.0.saturating_sub(self.elapsed_ms()))
    }
}

/// A clock's Unix milliseconds when the elapsed time was zero. It stays the same until that clock is set.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
struct Origin(i64);

impl Origin {
    fn agrees_with(self, other: Self) -> bool {
        self.0.abs_diff(other.0) <= TOLERANCE_MS
    }
}

/// A system clock that differs from the trusted time.
#[derive(Debug, Clone, Copy)]
struct Dispute {
    system: Origin,
    /// When the clock last jumped, or this server last had a peer.
    since: Mono,
}

#[derive(Debug)]
pub(super) struct TrustedTime {
    /// `None` before the first reading, which is accepted.
    origin: Option<Origin>,
    dispute: Option<Dispute>,
}

impl TrustedTime {
    pub(super) const fn new() -> Self {
        Self { origin: None, dispute: None }
    }

    /// The trusted time at this reading.
    pub(super) fn at(&mut self, reading: Reading) -> Wall {
        Wall(self.observe(reading).0.saturating_add(reading.elapsed_ms()))
    }

    /// The milliseconds by which the system clock is ahead of the trusted time, if it is disputed.
    pub(super) fn disputed_by(&mut self, reading: Reading) -> Option<i64> {
        let trusted = self.observe(reading);
        self.dispute.map(|dispute| dispute.system.0.saturating_sub(trusted.0))
    }

    /// Takes the time on which most servers agree, if there is one. `others` has the system time of every other live
    /// server, or `None` for one that does not answer.
    pub(super) fn compare(&mut self, reading: Reading, others: &[Option<Wall>]) {
        self.observe(reading);
        let own = reading.origin_of(reading.system);
        if others.is_empty() {
            if self.dispute.is_some_and(|dispute| reading.elapsed.since(dispute.since) >= ACCEPT_ALONE_AFTER) {
                self.origin = Some(own);
            }
            return;
        }
        if let Some(dispute) = &mut self.dispute {
            dispute.since = reading.elapsed;
        }
        // This server's own clock comes first, so that it is the one followed whenever it is in the majority.
        let answers = others.iter().flatten().map(|wall| reading.origin_of(*wall));
        let clocks: Vec<Origin> = [own].into_iter().chain(answers).collect();
        let servers = others.len() + 1;
        let has_majority =
            |clock: &Origin| clocks.iter().filter(|other| clock.agrees_with(**other)).count() * 2 > servers;
        let Some(agreed) = clocks.iter().copied().find(has_majority) else { return };
        // Measurements of other clocks jitter, so they replace the trusted time only if that is wrong.
        if self.origin.is_none_or(|trusted| !trusted.agrees_with(agreed)) {
            self.origin = Some(agreed);
        }
    }

    /// Follows the system clock, or notes that it has jumped. Returns the trusted origin.
    fn observe(&mut self, reading: Reading) -> Origin {
        let system = reading.origin_of(reading.system);
        let trusted = self.origin.unwrap_or(system);
        if system.agrees_with(trusted) {
            self.origin = Some(system);
            self.dispute = None;
            return system;
        }
        if self.dispute.is_none_or(|dispute| !dispute.system.agrees_with(system)) {
            self.dispute = Some(Dispute { system, since: reading.elapsed });
        }
        trusted
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const START_MS: i64 = 1_800_000_000_000;
    const YEAR_MS: i64 = 365 * 86_400_000;

    /// The time on a clock that is `ahead_ms` wrong, this many seconds after the start.
    fn wall(seconds: u32, ahead_ms: i64) -> Wall {
        Wall(START_MS + i64::from(seconds) * 1_000 + ahead_ms)
    }

    fn reading(seconds: u32, ahead_ms: i64) -> Reading {
        Reading { system: wall(seconds, ahead_ms), elapsed: Mono(u64::from(seconds) * 1_000_000_000) }
    }

    fn started() -> TrustedTime {
        let mut time = TrustedTime::new();
        assert_eq!(time.at(reading(0, 0)), wall(0, 0));
        time
    }

    /// Compares with other servers whose clocks are this much ahead, and returns the error of the trusted time.
    fn error_after(time: &mut TrustedTime, seconds: u32, own_ms: i64, others_ms: &[Option<i64>]) -> i64 {
        let others: Vec<_> = others_ms.iter().map(|ahead| ahead.map(|ms| wall(seconds, ms))).collect();
        time.compare(reading(seconds, own_ms), &others);
        time.at(reading(seconds, own_ms)).0 - wall(seconds, 0).0
    }

    #[test]
    fn small_corrections_are_followed() {
        let mut time = started();
        assert_eq!(time.at(reading(1, 900)), wall(1, 900));
        assert_eq!(time.disputed_by(reading(2, -900)), None);
    }

    #[test]
    fn jump_is_ignored_for_as_long_as_no_majority_shares_it() {
        for jump in [2 * YEAR_MS, -YEAR_MS, 60_000] {
            for others in [&[Some(0), Some(0)][..], &[Some(0)], &[None, None], &[Some(jump), None, Some(0)]] {
                let mut time = started();
                assert_eq!(error_after(&mut time, 1, jump, others), 0);
                assert_eq!(error_after(&mut time, 86_400, jump, others), 0);
                assert_eq!(time.disputed_by(reading(86_400, jump)), Some(jump));
                assert_eq!(time.disputed_by(reading(86_401, 0)), None);
            }
        }
    }

    #[test]
    fn time_of_most_servers_is_accepted() {
        let mut time = started();
        assert_eq!(error_after(&mut time, 1, YEAR_MS, &[Some(YEAR_MS + 40), Some(0)]), YEAR_MS);
        assert_eq!(time.disputed_by(reading(1, YEAR_MS)), None);
    }

    #[test]
    fn server_that_starts_with_a_wrong_clock_takes_the_time_of_the_others() {
        let mut time = TrustedTime::new();
        assert_eq!(error_after(&mut time, 0, YEAR_MS, &[Some(0), Some(20)]), 0);
        assert_eq!(time.disputed_by(reading(1, YEAR_MS)), Some(YEAR_MS));
    }

    #[test]
    fn lone_server_accepts_a_time_that_lasts_ten_minutes() {
        let mut time = started();
        assert_eq!(error_after(&mut time, 10, 2 * YEAR_MS, &[]), 0);
        assert_eq!(error_after(&mut time, 100, YEAR_MS, &[]), 0);
        assert_eq!(error_after(&mut time, 699, YEAR_MS, &[]), 0, "the second jump restarts the wait");
        assert_eq!(error_after(&mut time, 700, YEAR_MS, &[]), YEAR_MS);
        assert_eq!(time.disputed_by(reading(700, YEAR_MS)), None);
    }

    #[test]
    fn losing_the_peers_does_not_accept_the_time_that_they_disputed() {
        let mut time = started();
        assert_eq!(error_after(&mut time, 1, YEAR_MS, &[Some(0)]), 0);
        assert_eq!(error_after(&mut time, 3_600, YEAR_MS, &[Some(0)]), 0);
        assert_eq!(error_after(&mut time, 3_601, YEAR_MS, &[]), 0);
    }
}
