//! Compares a class's share of redirects and client errors during a drill with its share before.
//!
//! Load reports count both as successes, so a region that answers every request with 404 would otherwise pass.

use crate::protocol::input::ProxyStatuses;
use tidegate_domain::TrafficStats;
use tidegate_planner::canary::is_status_regression;

/// Each second, the counts lose one part in this many. Envoy reports statuses only every five seconds, which a shorter
/// memory would take for a rise.
const MEMORY_SECONDS: u64 = 30;
/// A smaller rise can be one user's, unless it is most of the requests.
const RISE_MIN: u64 = 20;
/// Counts are kept in thousandths, so that small ones fade too.
const ONE: u64 = 1_000;

#[derive(Debug, Clone, Copy, Default)]
struct Responses {
    requests: u64,
    redirects: u64,
    client_errors: u64,
}

#[derive(Debug, Default)]
pub(crate) struct StatusShares {
    recent: Responses,
    /// `recent` when the drill began.
    before: Responses,
}

fn add(sum: &mut u64, count: u64) {
    *sum = sum.saturating_add(count.saturating_mul(ONE));
}

impl StatusShares {
    pub(crate) fn add_requests(&mut self, count: u64) {
        add(&mut self.recent.requests, count);
    }

    pub(crate) fn add(&mut self, statuses: &ProxyStatuses) {
        add(&mut self.recent.redirects, statuses.redirects);
        add(&mut self.recent.client_errors, statuses.client_errors);
    }

    /// Call it once a second.
    pub(crate) fn age(&mut self, is_drilling: bool) {
        let Responses { requests, redirects, client_errors } = &mut self.recent;
        for count in [requests, redirects, client_errors] {
            *count -= count.div_ceil(MEMORY_SECONDS);
        }
        if !is_drilling {
            self.before = self.recent;
        }
    }

    /// Describes a status that is clearly more frequent than before.
    pub(crate) fn risen(&self, class: &str) -> Option<String> {
        let Self { recent, before } = self;
        let requests = recent.requests / ONE;
        let statuses =
            [("4xx", recent.client_errors, before.client_errors), ("3xx", recent.redirects, before.redirects)];
        statuses.into_iter().find_map(|(status, count, count_before)| {
            let share_before = TrafficStats::rate(before.requests, count_before);
            // Without enough earlier requests, only a status that most requests get counts.
            let is_known = before.requests >= TrafficStats::SAMPLES_MIN * ONE;
            let usual = if is_known { share_before } else { share_before.max(TrafficStats::FAILING_RATE) };
            let expected = requests.saturating_mul(usual.get().into()) / 10_000;
            let share = TrafficStats::rate(recent.requests, count);
            let rise_min = RISE_MIN.min(requests * 3 / 4).max(requests / 10);
            (count / ONE >= expected + rise_min && is_status_regression(count / ONE, expected, requests))
                .then(|| format!("{share} of the requests of {class} get a {status}, and {share_before} did before"))
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The first second of a drill in which it would end. Each phase has this many requests a second, and this
    /// percentage of 4xx, which arrive every five seconds.
    fn ends_after(before: (u64, u64), during: (u64, u64)) -> Option<u64> {
        let mut shares = StatusShares::default();
        (0..600).find_map(|second| {
            let is_drilling = second > 60;
            let (requests, percent) = if is_drilling { during } else { before };
            shares.add_requests(requests);
            let client_errors = if second % 5 == 0 { requests * 5 * percent / 100 } else { 0 };
            shares.add(&ProxyStatuses { client_errors, ..ProxyStatuses::default() });
            shares.age(is_drilling);
            (is_drilling && shares.risen("web/eu").is_some()).then(|| second - 60)
        })
    }

    #[test]
    fn region_that_answers_only_404_ends_a_drill_at_the_next_report() {
        assert_eq!(ends_after((18, 0), (18, 100)), Some(5));
        assert!(ends_after((0, 0), (18, 100)).is_some());
    }

    #[test]
    fn usual_client_errors_end_no_drill_when_traffic_grows() {
        assert_eq!(ends_after((100, 40), (100, 40)), None);
        assert_eq!(ends_after((100, 40), (300, 40)), None);
        assert_eq!(ends_after((0, 0), (100, 20)), None);
        assert_eq!(ends_after((2, 0), (2, 20)), None, "a few 404s on a quiet service");
    }
}
