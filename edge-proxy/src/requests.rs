//! Counts requests as their clients saw them: once each, by the final response. `load` counts tries instead.
//!
//! The counts match Envoy's `upstream_rq_completed`, `upstream_rq_5xx` and `upstream_rq_time`, except that gRPC errors
//! and responses that a backend breaks off are failures too. Each load report takes them, and they start again from zero.

use crate::finished_requests::{FinishedRequests, StatusCounts};
use std::collections::BTreeMap;
use std::sync::{Mutex, PoisonError};
use std::time::{Duration, Instant};
use tidegate_proto::v1::RequestRow;

/// Servers take every report for the last second. Counts that piled up for longer than this, while no server was
/// reachable, would look like a burst of traffic, and are discarded.
const REPORT_GAP_MAX: Duration = Duration::from_secs(15);
/// Maximum classes with requests that no endpoint took, between two reports. Further ones are not counted.
const CLASSES_MAX: usize = 100_000;

/// The requests of all classes since the last report.
#[derive(Debug)]
pub(crate) struct ClientRequests {
    /// The redirects and refusals that no endpoint saw.
    pub(crate) own_statuses: StatusCounts,
    /// By class, the failed requests that no endpoint took.
    untried: Mutex<BTreeMap<String, u64>>,
    taken_at: Mutex<Instant>,
}

impl Default for ClientRequests {
    fn default() -> Self {
        Self { own_statuses: StatusCounts::default(), untried: Mutex::default(), taken_at: Mutex::new(Instant::now()) }
    }
}

impl ClientRequests {
    /// Counts a finished request of `class`. `last_try` is `None` if no endpoint was tried, and then only a failure
    /// counts: a redirect or a refusal of the client's mistake says nothing about the service. `took` is set if a
    /// backend's response was relayed on a route that is not for streams.
    pub(crate) fn count(
        &self,
        class: &str,
        last_try: Option<&FinishedRequests>,
        is_failed: bool,
        took: Option<Duration>,
    ) {
        match last_try {
            Some(finished) => finished.add(is_failed, took),
            None if is_failed => self.count_untried(class),
            None => {}
        }
    }

    fn count_untried(&self, class: &str) {
        let mut untried = self.untried.lock().unwrap_or_else(PoisonError::into_inner);
        if let Some(count) = untried.get_mut(class) {
            *count += 1;
        } else if untried.len() < CLASSES_MAX {
            untried.insert(class.to_owned(), 1);
        }
    }

    /// Takes the counts for a report, and adds them to `rows`, which has those of the localities.
    pub(crate) fn take(&self, mut rows: Vec<RequestRow>, now: Instant) -> Vec<RequestRow> {
        let untried = std::mem::take(&mut *self.untried.lock().unwrap_or_else(PoisonError::into_inner));
        for (class, failed) in untried {
            rows.push(RequestRow { class, requests: failed, failed, ..RequestRow::default() });
        }
        let own = self.own_statuses.take();
        if own != RequestRow::default() {
            rows.push(own);
        }
        let previous = std::mem::replace(&mut *self.taken_at.lock().unwrap_or_else(PoisonError::into_inner), now);
        if now.saturating_duration_since(previous) > REPORT_GAP_MAX {
            rows.clear();
        }
        rows
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::load::Loads;
    use tidegate_proto::requests::encode;

    /// Servers of other versions read this text.
    #[test]
    fn each_request_is_reported_once_unless_it_is_old() {
        let loads = Loads::default();
        let requests = ClientRequests::default();
        let now = Instant::now();
        let locality = loads.locality("shop/eu", "aws/a", "");
        locality.finished.add(false, Some(Duration::from_millis(30)));
        locality.finished.add(true, None);
        requests.count("shop/eu", None, true, None);
        requests.count("shop/eu", None, false, None);
        assert_eq!(
            encode(&requests.take(loads.take_finished(), now)),
            "shop/eu\taws/a\t2\t1\t1\t30\t0\t0\t0\t0\t0\nshop/eu\t\t1\t1\t0\t0\t0\t0\t0\t0\t0\n"
        );
        assert!(requests.take(loads.take_finished(), now).is_empty());

        locality.finished.add(true, None);
        assert!(requests.take(loads.take_finished(), now + 2 * REPORT_GAP_MAX).is_empty());
    }
}
