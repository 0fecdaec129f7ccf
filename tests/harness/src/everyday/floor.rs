//! Decides which failures no balancer could have avoided, from the backends' own records of their symptoms.
//!
//! The ideal balancer knows the present state of every backend, but not the future. Capacity is left out.

use super::application::{Backend, Condition};
use super::episode::Cloud;
use super::traffic::ClientRequest;
use std::collections::BTreeMap;
use std::ops::Range;
use std::time::Duration;
use tokio::time::Instant;

/// A request reaches its backend a little after it is due, and may meet a fault that began in between.
const MARGIN: Duration = Duration::from_millis(50);

/// A backend's state from a time on, since the clients began.
#[derive(Debug, Clone, Copy)]
struct State {
    since: Duration,
    serves_reads: bool,
    serves_writes: bool,
}

#[derive(Debug, Default)]
pub(super) struct Floor {
    /// The states of each permitted backend, in order.
    backends: BTreeMap<Backend, Vec<State>>,
    /// The times in which the only proxy was dead.
    proxy_outages: Vec<Range<Duration>>,
}

impl Floor {
    pub(super) fn new(began: Instant, conditions: &[Condition], proxy_outages: &[Range<Instant>]) -> Self {
        let elapsed = |time: Instant| time.saturating_duration_since(began);
        let mut backends: BTreeMap<Backend, Vec<State>> = BTreeMap::new();
        for condition in conditions.iter().filter(|condition| condition.backend.cloud != Cloud::Forbidden) {
            backends.entry(condition.backend).or_default().push(State {
                since: elapsed(condition.since),
                serves_reads: condition.symptoms.iter().all(|symptom| !symptom.fails_reads()),
                serves_writes: condition.symptoms.iter().all(|symptom| !symptom.fails_writes()),
            });
        }
        let proxy_outages = proxy_outages.iter().map(|outage| elapsed(outage.start)..elapsed(outage.end)).collect();
        Self { backends, proxy_outages }
    }

    /// Whether the ideal balancer might have lost this request too.
    pub(super) fn contains(&self, request: &ClientRequest) -> bool {
        let ended = request.ended.unwrap_or(request.at);
        if self.proxy_outages.iter().any(|outage| outage.start <= ended && request.at < outage.end) {
            return true;
        }
        let is_write = request.kind.is_write();
        // A backend decides on a read when it arrives, and on a write when its body has.
        let end = request.at + MARGIN + if is_write { request.duration } else { Duration::ZERO };
        let serves = |state: &State| if is_write { state.serves_writes } else { state.serves_reads };
        let mut has_backend = false;
        let mut is_overtaken = false;
        for states in self.backends.values() {
            let (earlier, later) = states.split_at(states.partition_point(|state| state.since <= request.at));
            if earlier.last().is_some_and(serves) {
                let keeps_serving = later.iter().take_while(|state| state.since <= end).all(serves);
                has_backend |= keeps_serving;
                is_overtaken |= !keeps_serving;
            }
        }
        // A write is never repeated, so it is lost if the backend that it was rightly sent to fails under it.
        !has_backend || (is_write && is_overtaken)
    }
}

#[cfg(test)]
mod tests {
    use super::super::application::Symptom;
    use super::super::traffic::RequestKind;
    use super::*;

    /// One backend in each cloud. Those in `clouds` have the symptom from 10 s to 20 s.
    fn floor(clouds: &[Cloud], symptom: Symptom) -> Floor {
        let began = Instant::now();
        let condition = |cloud: Cloud, second, symptoms| Condition {
            backend: Backend { cloud, address: ([127, 0, 0, 1], 1).into() },
            since: began + Duration::from_secs(second),
            symptoms,
        };
        let all = [Cloud::Preferred, Cloud::Standby, Cloud::Forbidden];
        let mut conditions = Vec::from(all.map(|cloud| condition(cloud, 0, Vec::new())));
        for cloud in clouds {
            conditions.extend([condition(*cloud, 10, vec![symptom]), condition(*cloud, 20, Vec::new())]);
        }
        Floor::new(began, &conditions, &[])
    }

    fn failed(kind: RequestKind, second: u64) -> ClientRequest {
        ClientRequest::answered(kind, second, None)
    }

    #[test]
    fn failure_is_unavoidable_only_while_no_permitted_backend_serves() {
        assert!(!floor(&[Cloud::Preferred], Symptom::Hangs).contains(&failed(RequestKind::Page, 15)));
        let everywhere = floor(&Cloud::PERMITTED, Symptom::FailsRequests);
        let unavoidable = [9, 10, 19, 20].map(|second| everywhere.contains(&failed(RequestKind::Page, second)));
        assert_eq!(unavoidable, [false, true, true, false]);
    }

    #[test]
    fn failing_writes_excuse_no_read_and_slowness_excuses_nothing() {
        let writes = floor(&Cloud::PERMITTED, Symptom::FailsWrites);
        assert!(writes.contains(&failed(RequestKind::Form, 15)));
        assert!(!writes.contains(&failed(RequestKind::Page, 15)));
        assert!(!floor(&Cloud::PERMITTED, Symptom::Slow).contains(&failed(RequestKind::Form, 15)));
    }

    #[test]
    fn upload_is_unavoidable_only_if_the_fault_began_during_it() {
        let floor = floor(&[Cloud::Preferred], Symptom::ReturnsErrors);
        let slow = |kind, second| ClientRequest { duration: Duration::from_secs(4), ..failed(kind, second) };
        assert!(floor.contains(&slow(RequestKind::Upload, 8)));
        assert!(!floor.contains(&slow(RequestKind::Upload, 12)));
        assert!(!floor.contains(&slow(RequestKind::Report, 8)));
    }

    #[test]
    fn dead_proxy_excuses_the_requests_that_were_open_or_sent_meanwhile() {
        let outage = Duration::from_secs(10)..Duration::from_secs(12);
        let floor = Floor { proxy_outages: vec![outage], ..floor(&[], Symptom::Hangs) };
        let unavoidable = [9, 11, 12].map(|second| floor.contains(&failed(RequestKind::Page, second)));
        assert_eq!(unavoidable, [false, true, false]);
        let open = ClientRequest { ended: Some(Duration::from_secs(10)), ..failed(RequestKind::Poll, 2) };
        assert!(floor.contains(&open));
    }
}
