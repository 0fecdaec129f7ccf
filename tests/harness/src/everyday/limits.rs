//! Derives the baseline's limits in hindsight, from the healthy requests that it is about to get.
//!
//! Each limit is one above the peak of the first five minutes of that traffic, of which the episode plays the start.
//! No operator knows the traffic so well, so this favours the baseline. The peaks are calculated and not measured, so
//! the benchmark also reports the baseline's detours in episodes without a fault.

use super::application::{SERVICE_TIME, SPACING};
use super::episode::Episode;
use super::traffic::{self, ClientRequest};
use std::time::Duration;

const HORIZON: Duration = Duration::from_secs(300);
/// The time that a request may spend in the proxy and the kernel of a busy machine.
const TRANSIT_TIME: Duration = Duration::from_millis(50);
/// A passing health check resets a server's count of errors. This is the checks' interval, and some lateness.
const CHECK_WINDOW: Duration = Duration::from_millis(550);
/// So does a success. Among this many successes for each server, the one with the errors very likely has one.
const SUCCESSES_PER_SERVER: usize = 4;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct Limits {
    /// This many errors in a row mark a server down.
    pub errors: usize,
    /// With this many requests open in the preferred cloud, further ones go to the standby.
    pub open: usize,
    /// The number of backends for which `open` holds.
    pub backends: u32,
}

/// A request on a healthy fleet.
struct Span {
    start: Duration,
    end: Duration,
    is_error: bool,
}

impl Limits {
    pub(super) fn for_episode(episode: &Episode) -> Self {
        let healthy = Episode { events: Vec::new(), ..episode.clone() };
        Self::for_requests(traffic::schedule(healthy).take_while(|request| request.at < HORIZON), episode.backends)
    }

    fn for_requests(requests: impl Iterator<Item = ClientRequest>, backends: u32) -> Self {
        let mut spans = Vec::new();
        let mut queue_end = Duration::ZERO;
        for request in requests {
            let served = queue_end.max(request.at);
            queue_end = served + SPACING / backends;
            let end = served + SERVICE_TIME + request.duration + request.pause;
            spans.push(Span { start: request.at, end, is_error: request.is_error });
        }
        let starts: Vec<Duration> = spans.iter().map(|span| span.start).collect();
        spans.sort_by_key(|span| span.end);
        let errors = most_errors_in_a_row(&spans, backends as usize);
        Self { errors: errors + 1, open: most_open(&starts, &spans) + 1, backends }
    }
}

/// `starts` is in order, and `spans` in the order of their ends.
fn most_open(starts: &[Duration], spans: &[Span]) -> usize {
    let ended_by = |time: Duration| spans.partition_point(|span| span.end + TRANSIT_TIME <= time);
    starts.iter().enumerate().map(|(earlier, start)| earlier + 1 - ended_by(*start)).max().unwrap_or(0)
}

/// Assumes that all errors of a run reach the same server. `spans` is in the order of their ends.
fn most_errors_in_a_row(spans: &[Span], backends: usize) -> usize {
    let run_from = |first: usize| {
        let deadline = spans[first].end + CHECK_WINDOW;
        let mut successes = 0;
        let run = spans[first..].iter().take_while(|span| {
            successes += usize::from(!span.is_error);
            span.end <= deadline && successes <= SUCCESSES_PER_SERVER * backends
        });
        run.filter(|span| span.is_error).count()
    };
    (0..spans.len()).filter(|index| spans[*index].is_error).map(run_from).max().unwrap_or(0)
}

#[cfg(test)]
mod tests {
    use super::super::traffic::RequestKind;
    use super::*;

    fn request(kind: RequestKind, at_ms: u64) -> ClientRequest {
        ClientRequest::plain(kind, Duration::from_millis(at_ms))
    }

    #[test]
    fn open_limit_is_one_above_the_requests_that_overlap() {
        let report = |at_ms| ClientRequest { duration: Duration::from_secs(3), ..request(RequestKind::Report, at_ms) };
        let requests = [report(0), report(1_000), request(RequestKind::Page, 2_000), report(3_500)];
        assert_eq!(Limits::for_requests(requests.into_iter(), 2).open, 4);
    }

    #[test]
    fn run_of_errors_ends_with_a_health_check_or_with_many_successes() {
        let errors = [0, 250, 500, 750, 1_000].map(|at_ms| request(RequestKind::BrokenPage, at_ms));
        assert_eq!(Limits::for_requests(errors.into_iter(), 2).errors, 4);

        let kind = |at_ms: u64| if at_ms.is_multiple_of(250) { RequestKind::BrokenPage } else { RequestKind::Page };
        let busy = (0..1_000).step_by(10).map(|at_ms| request(kind(at_ms), at_ms));
        assert_eq!(Limits::for_requests(busy, 2).errors, 2);
    }
}
