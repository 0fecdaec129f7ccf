//! Sums of requests, and the figures and states that the API makes of them.
//!
//! Requests are counted by these rules:
//!
//! - A request counts once, by its final response. One that succeeds on a retry is a success.
//! - A status of 500 or more is a failure. That includes the proxy's own 503 or 504 when every endpoint is down, the
//!   request is shed, or it times out. So is a gRPC status that corresponds to one, such as `UNAVAILABLE` or
//!   `INTERNAL`.
//! - A backend's 3xx or 4xx is a success. Their numbers are shown beside the success rate.
//! - Redirects and 4xx refusals by the proxy do not count, but the fleet's refusals are shown too.
//! - A request whose client leaves before any response is a failure if it was overdue, and otherwise does not count. A
//!   request that never reaches a proxy is not seen.
//! - Latency is the mean time to the end of a backend's response, with retries. Routes without a timeout are not timed.
//! - A request belongs to the region of its last try. So a region whose failures are all retried elsewhere looks
//!   healthy here. A note then names the services whose tries fail.

use std::cmp::Reverse;
use tidegate_api::render::requests as thresholds;
use tidegate_api::{ImpactLine, RequestFigures};
use tidegate_domain::Millis;
use tidegate_proto::v1::RequestRow;

/// The numbers of a [`RequestRow`].
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Counts {
    pub requests: u64,
    pub failed: u64,
    pub tries: u64,
    pub timed: u64,
    pub took_ms: u64,
    pub redirects: u64,
    pub client_errors: u64,
    /// The requests that left the plan because of a verdict on connections, on reads and on writes.
    pub detours: [u64; 3],
}

impl Counts {
    pub fn of(row: &RequestRow) -> Self {
        let RequestRow { requests, failed, tries, timed, took_ms, redirects, client_errors, .. } = *row;
        let detours = [row.detours_for_connections, row.detours_for_reads, row.detours_for_writes];
        Self { requests, failed, tries, timed, took_ms, redirects, client_errors, detours }
    }

    pub fn into_row(self, class: String, region: String) -> RequestRow {
        let Self { requests, failed, tries, timed, took_ms, redirects, client_errors, detours } = self;
        let [detours_for_connections, detours_for_reads, detours_for_writes] = detours;
        RequestRow {
            class,
            region,
            requests,
            failed,
            tries,
            timed,
            took_ms,
            redirects,
            client_errors,
            proxy: String::new(),
            detours_for_connections,
            detours_for_reads,
            detours_for_writes,
            changing_listeners: None,
        }
    }

    pub fn add(&mut self, other: Self) {
        self.requests = self.requests.saturating_add(other.requests);
        self.failed = self.failed.saturating_add(other.failed);
        self.tries = self.tries.saturating_add(other.tries);
        self.timed = self.timed.saturating_add(other.timed);
        self.took_ms = self.took_ms.saturating_add(other.took_ms);
        self.redirects = self.redirects.saturating_add(other.redirects);
        self.client_errors = self.client_errors.saturating_add(other.client_errors);
        for (sum, count) in self.detours.iter_mut().zip(other.detours) {
            *sum = sum.saturating_add(count);
        }
    }

    /// The share that failed, in basis points.
    pub(super) fn error_bps(self) -> u16 {
        thresholds::service("", self.requests, self.failed).error_bps
    }

    /// Whether so many failed that `status` would list them.
    pub(super) fn is_failing(self) -> bool {
        !thresholds::failing(vec![thresholds::service("", self.requests, self.failed)]).is_empty()
    }

    /// The figures for counts that cover `period`.
    pub(super) fn figures(self, period: Millis) -> RequestFigures {
        // Envoy reads its counters one by one, so a failure may arrive one export before its request.
        let failed = self.failed.min(self.requests);
        let succeeded = u128::from(self.requests - failed);
        let success_bps = (succeeded * 10_000).checked_div(u128::from(self.requests));
        // Proxies time only the responses of backends, so any other request may be a failure of the proxy's own.
        let untimed = self.requests.saturating_sub(self.timed);
        RequestFigures {
            requests: self.requests,
            failed,
            tries: self.tries,
            redirects: (self.redirects > 0).then_some(self.redirects),
            client_errors: (self.client_errors > 0).then_some(self.client_errors),
            refused: None,
            milli_rps: self.requests.saturating_mul(1_000_000) / period.0.max(1_000),
            success_bps: success_bps.map(|bps| bps as u16),
            mean_latency_ms: self.took_ms.saturating_add(self.timed / 2).checked_div(self.timed),
            failed_by_backends: failed.saturating_sub(untimed),
        }
    }

    pub(super) fn line(self, name: &str, period: Millis) -> ImpactLine {
        let figures = self.figures(period);
        ImpactLine { name: name.to_owned(), state: state(&figures).to_owned(), figures }
    }
}

fn state(figures: &RequestFigures) -> &'static str {
    if figures.requests == 0 {
        return "idle";
    }
    let judged = thresholds::service("", figures.requests, figures.failed);
    if thresholds::is_outage(&judged) {
        "outage"
    } else if thresholds::failing(vec![judged]).is_empty() {
        "ok"
    } else {
        "failing"
    }
}

/// Sorts by state, then by success rate, then the busiest first. Idle lines come last, and equal ones keep their order.
pub(super) fn sort_worst_first(lines: &mut [ImpactLine]) {
    lines.sort_by_key(|line| {
        let success_bps = line.figures.success_bps.unwrap_or(u16::MAX);
        (!line.is_outage(), !line.is_failing(), success_bps, Reverse(line.figures.requests))
    });
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn one_failure_is_never_rounded_away() {
        let counts = Counts { requests: 1_000_000, failed: 1, tries: 0, timed: 4, took_ms: 50, ..Counts::default() };
        let figures = counts.figures(Millis(10_000));
        assert_eq!(figures.success_bps, Some(9_999));
        assert_eq!(figures.mean_latency_ms, Some(13));
        assert_eq!(figures.milli_rps, 100_000_000);
    }

    #[test]
    fn only_timed_failures_are_put_down_to_backends() {
        let by_backends = |timed| {
            let counts = Counts { requests: 100, failed: 40, timed, ..Counts::default() };
            counts.figures(Millis(1_000)).failed_by_backends
        };
        assert_eq!([0, 60, 70, 100, 103].map(by_backends), [0, 0, 10, 40, 40]);
    }
}
