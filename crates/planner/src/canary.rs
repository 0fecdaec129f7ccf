//! Detects whether a canary edge's requests get worse while it runs a new configuration.
//!
//! The edge is compared with its own earlier statistics and never with other edges, since each has different users.

use tidegate_domain::{Bps, Millis};

/// Minimum requests in a window for the statistics to be meaningful.
const REQUESTS_MIN: u64 = 20;
/// Fewer failures than this are treated as noise.
const FAILED_MIN: u64 = 5;
/// The error rate must have grown by this many basis points, and to more than twice its earlier value.
const RATE_INCREASE_MIN: u16 = 100;
/// The latest part of a period, for which no requests are expected yet. A report arrives a second after the period that
/// it covers, and only complete reports count, so without this allowance a healthy edge would seem to lose requests.
const REPORT_DELAY: Millis = Millis(2_500);
/// Traffic has collapsed if the edge passes on fewer than one in this many of the expected requests.
const COLLAPSE_FACTOR: u64 = 4;

/// Request statistics of one edge over a period.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct RequestStats {
    /// All requests, including those that the edge shed.
    pub issued: u64,
    /// Requests that failed or were shed.
    pub failed: u64,
    /// The length of the period.
    pub period: Millis,
}

impl RequestStats {
    /// Adds the statistics of the following period.
    pub fn append(&mut self, next: Self) {
        self.issued = self.issued.saturating_add(next.issued);
        self.failed = self.failed.saturating_add(next.failed);
        self.period = Millis(self.period.0.saturating_add(next.period.0));
    }
    /// Whether there are enough requests for the statistics to be meaningful.
    #[must_use]
    pub fn is_significant(&self) -> bool {
        self.issued >= REQUESTS_MIN
    }
    fn error_rate(&self) -> Bps {
        Bps::clamped(self.failed.saturating_mul(10_000) / self.issued.max(1))
    }
}

/// Describes a regression in `now` compared with `before`, as a sentence without a full stop. `since` is how long the
/// edge has had the configuration.
#[must_use]
pub fn regression(before: &RequestStats, now: &RequestStats, since: Millis) -> Option<String> {
    error_regression(before, now).or_else(|| traffic_regression(before, now, since))
}

/// Describes a clear rise of the error rate.
#[must_use]
pub fn error_regression(before: &RequestStats, now: &RequestStats) -> Option<String> {
    let old_rate = before.error_rate();
    let rate = now.error_rate();
    let rate_max = (old_rate.get() + RATE_INCREASE_MIN).max(old_rate.get().saturating_mul(2));
    if now.failed < FAILED_MIN || rate.get() <= rate_max {
        return None;
    }
    let failed = now.failed;
    let issued = now.issued;
    Some(format!("{failed} of {issued} requests failed ({rate}), compared with {old_rate} before"))
}

/// Describes a collapse of traffic: far fewer requests than the earlier rate predicts for the time `since`.
fn traffic_regression(before: &RequestStats, now: &RequestStats, since: Millis) -> Option<String> {
    let reported_ms = since.0.saturating_sub(REPORT_DELAY.0);
    let expected = before.issued.saturating_mul(reported_ms) / before.period.0.max(1);
    let is_predictable = before.is_significant() && expected >= REQUESTS_MIN;
    let has_collapsed = now.issued.saturating_mul(COLLAPSE_FACTOR) < expected;
    (is_predictable && has_collapsed)
        .then(|| format!("{} requests were passed on, but {expected} were expected", now.issued))
}

/// Describes a rise in the error rate of a single class, however small. Among many classes one is always slightly worse
/// or idle, so at least a quarter of its requests must fail, and a fall in traffic does not count.
#[must_use]
pub fn class_regression(before: &RequestStats, now: &RequestStats) -> Option<String> {
    if now.failed.saturating_mul(4) < now.issued {
        return None;
    }
    error_regression(before, now)
}

/// Whether `count` responses of one status class are clearly more than the `expected` ones, among `requests`.
///
/// Redirects and client errors are part of normal traffic. So the excess must be beyond chance and a quarter's growth, and
/// must be a twentieth of the requests.
#[must_use]
pub fn is_status_regression(count: u64, expected: u64, requests: u64) -> bool {
    let tolerated = expected.saturating_add(expected / 4).saturating_add(3 * expected.isqrt());
    count.saturating_sub(tolerated) >= FAILED_MIN.max(requests / 20)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn stats(issued: u64, failed: u64, ms: u64) -> RequestStats {
        RequestStats { issued, failed, period: Millis(ms) }
    }

    #[test]
    fn regression_is_a_higher_error_rate_or_missing_requests() {
        for (before, now, since, is_worse) in [
            (stats(200, 0, 5_000), stats(200, 0, 5_000), 7_000, false),
            (stats(200, 0, 5_000), stats(40, 4, 1_000), 3_000, false),
            (stats(200, 0, 5_000), stats(40, 5, 1_000), 3_000, true),
            // No worse than before.
            (stats(200, 20, 5_000), stats(200, 30, 5_000), 7_000, false),
            (stats(200, 20, 5_000), stats(200, 60, 5_000), 7_000, true),
            // The rate must grow by at least 1%: a few more failures among many requests are noise.
            (stats(2_000, 1, 5_000), stats(2_000, 15, 5_000), 7_000, false),
            // No requests get through, so none can fail.
            (stats(200, 0, 5_000), stats(0, 0, 0), 2_900, false),
            (stats(200, 0, 5_000), stats(0, 0, 0), 3_100, true),
            (stats(200, 0, 5_000), stats(60, 0, 4_000), 7_000, false),
            // There was little traffic before, so silence means nothing.
            (stats(10, 0, 5_000), stats(0, 0, 0), 60_000, false),
            (stats(0, 0, 0), stats(10, 9, 1_000), 3_000, true),
        ] {
            let found = regression(&before, &now, Millis(since));
            assert_eq!(found.is_some(), is_worse, "{before:?} {now:?} after {since} ms: {found:?}");
        }
    }
}
