//! Whether the requests of an edge fare worse while it alone tries a configuration.
//!
//! Owns the comparison of now with before. Refuses to compare edges with each other: each has its own users.

use tidegate_domain::{Bps, Millis};

/// Fewer requests in a window say nothing of an edge.
const ENOUGH: u64 = 20;
/// Fewer failures are chance.
const FAILED_MIN: u64 = 5;
/// The part that fails must have grown by so much, and to more than twice what it was.
const GROWN: u16 = 100;
/// A report comes a second after what it speaks of, and only whole ones count.
const LATE: Millis = Millis(2_500);

/// Requests of one edge over some time.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct Fare {
    /// All of them, with those that the edge shed.
    pub issued: u64,
    /// Those that failed or were shed.
    pub failed: u64,
    /// The time that the counts cover.
    pub over: Millis,
}

impl Fare {
    /// Adds what came after.
    pub fn then(&mut self, next: Self) {
        self.issued = self.issued.saturating_add(next.issued);
        self.failed = self.failed.saturating_add(next.failed);
        self.over = Millis(self.over.0.saturating_add(next.over.0));
    }
    /// Whether these are enough requests to say anything of the edge.
    #[must_use]
    pub fn says_something(&self) -> bool {
        self.issued >= ENOUGH
    }
    fn share(&self) -> Bps {
        Bps::clamped(self.failed.saturating_mul(10_000) / self.issued.max(1))
    }
}

/// What got worse in `now`, the requests of the `since` that the edge has had the configuration, against `before`: a sentence
/// without full stop. None: nothing did.
#[must_use]
pub fn worse(before: &Fare, now: &Fare, since: Millis) -> Option<String> {
    let (was, is) = (before.share(), now.share());
    if now.failed >= FAILED_MIN && is.get() > (was.get() + GROWN).max(was.get().saturating_mul(2)) {
        let (failed, issued) = (now.failed, now.issued);
        return Some(format!("{failed} of {issued} requests failed ({is}), and {was} of them before"));
    }
    let passed = since.0.saturating_sub(LATE.0);
    let expected = before.issued.saturating_mul(passed) / before.over.0.max(1);
    (before.says_something() && expected >= ENOUGH && now.issued.saturating_mul(4) < expected)
        .then(|| format!("{} requests were passed on where {expected} were to be expected", now.issued))
}

/// The same for one class, however small beside the others. Among many one is always a little worse, or idle: a quarter must fail.
#[must_use]
pub fn breaks(before: &Fare, now: &Fare) -> Option<String> {
    worse(before, now, Millis(0)).filter(|_| now.failed.saturating_mul(4) >= now.issued)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn fare(issued: u64, failed: u64, ms: u64) -> Fare {
        Fare { issued, failed, over: Millis(ms) }
    }

    #[test]
    fn worse_is_a_larger_part_that_fails_or_requests_that_do_not_come_through() {
        for (before, now, since, is_worse) in [
            (fare(200, 0, 5_000), fare(200, 0, 5_000), 7_000, false),
            (fare(200, 0, 5_000), fare(40, 4, 1_000), 3_000, false),
            (fare(200, 0, 5_000), fare(40, 5, 1_000), 3_000, true),
            // As bad as it was.
            (fare(200, 20, 5_000), fare(200, 30, 5_000), 7_000, false),
            (fare(200, 20, 5_000), fare(200, 60, 5_000), 7_000, true),
            // 1 % more at the least: a few more in many are chance.
            (fare(2_000, 1, 5_000), fare(2_000, 15, 5_000), 7_000, false),
            // Nothing comes through, and there is nothing to fail.
            (fare(200, 0, 5_000), fare(0, 0, 0), 2_900, false),
            (fare(200, 0, 5_000), fare(0, 0, 0), 3_100, true),
            (fare(200, 0, 5_000), fare(60, 0, 4_000), 7_000, false),
            // Nobody called before: silence is no sign.
            (fare(10, 0, 5_000), fare(0, 0, 0), 60_000, false),
            (fare(0, 0, 0), fare(10, 9, 1_000), 3_000, true),
        ] {
            let found = worse(&before, &now, Millis(since));
            assert_eq!(found.is_some(), is_worse, "{before:?} {now:?} after {since} ms: {found:?}");
        }
    }
}
