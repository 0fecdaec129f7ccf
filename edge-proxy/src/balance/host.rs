//! Per-endpoint state: requests in flight, consecutive failures and ejection.
//!
//! It persists across assignments while the address stays in the cluster. Results from a period in which this process
//! stalled are not recorded, since they say nothing about the endpoint.

use crate::load::RequestCounts;
use crate::model::Ejection;
use crate::pool::Pool;
use std::net::SocketAddr;
use std::sync::atomic::{AtomicBool, AtomicU32, AtomicU64, Ordering};
use std::sync::{Arc, Mutex, PoisonError};

/// After this many failures in a row, a host's few open requests no longer mean that it has room.
const ERRORS_IN_A_ROW: u32 = 5;

/// Result of an attempt, for outlier detection.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Outcome {
    /// Any answer below 500.
    Good,
    /// 500, 501, 505 and above: an error from the application.
    ServerError,
    /// 502 to 504: the endpoint, or whatever is behind it, cannot serve.
    Gateway,
    /// A timeout or a failed connection.
    NoResponse,
}

#[derive(Debug, Default)]
struct Failures {
    /// Consecutive failures of either kind.
    server: u32,
    /// Consecutive failures other than [`Outcome::ServerError`].
    gateway: u32,
    /// Number of consecutive ejections.
    ejections: u32,
    /// When the latest ejection began, if an error response caused it.
    ejected_for_response_ms: Option<u64>,
    readmitted_ms: u64,
    /// Just readmitted: a single failure ejects it again.
    probation: bool,
}

/// Failure counts and ejection deadline of one address.
#[derive(Debug, Default)]
pub(crate) struct Health {
    /// When the ejection ends, or 0 if the address is not ejected.
    ejected_until_ms: AtomicU64,
    /// False while there are no failures to reset, so that a success need not take the lock.
    has_failures: AtomicBool,
    failures: Mutex<Failures>,
}

/// One endpoint of one cluster.
#[derive(Debug)]
pub(crate) struct Host {
    pub(crate) address: SocketAddr,
    in_flight: AtomicU32,
    /// Health as seen by this class.
    own: Health,
    /// Health shared by all classes, so a dead endpoint is ejected after three failures in total rather than three per
    /// class.
    common: Arc<Health>,
    /// Request counts for load reports.
    pub(crate) load: Arc<RequestCounts>,
    pub(crate) pool: Pool,
}

impl Host {
    pub(crate) fn new(address: SocketAddr, common: Arc<Health>, load: Arc<RequestCounts>) -> Self {
        Self { address, in_flight: AtomicU32::new(0), own: Health::default(), common, load, pool: Pool::default() }
    }

    pub(crate) fn in_flight(&self) -> u32 {
        self.in_flight.load(Ordering::Relaxed)
    }

    pub(crate) fn enter(&self) {
        self.in_flight.fetch_add(1, Ordering::Relaxed);
    }

    pub(crate) fn leave(&self) {
        self.in_flight.fetch_sub(1, Ordering::Relaxed);
    }

    pub(crate) fn is_ejected(&self) -> bool {
        self.own.is_ejected() || self.common.is_ejected()
    }

    /// Whether its latest requests all failed. A 500 ejects nothing by default, so such a host can stay in use.
    pub(crate) fn keeps_failing(&self) -> bool {
        self.own.keeps_failing()
    }

    /// Whether it has completed a request since its last failure. An overloaded host does that even after its ejection.
    pub(crate) fn has_just_succeeded(&self) -> bool {
        [&self.own, &*self.common].iter().all(|health| !health.has_failures.load(Ordering::Relaxed))
    }

    /// Records a result at `now_ms`. Returns true if it caused an ejection.
    pub(crate) fn record(&self, outcome: Outcome, rules: &Ejection, now_ms: u64) -> bool {
        let outcome = if rules.counts_responses || outcome == Outcome::NoResponse { outcome } else { Outcome::Good };
        let was_ejected = self.is_ejected();
        let own = self.own.record(outcome, rules, now_ms);
        let common = self.common.record(outcome, rules, now_ms);
        !was_ejected && (own || common)
    }

    /// Whether its time out for error responses is over at `now_ms`, and nothing else keeps it out.
    pub(crate) fn is_due_after_errors(&self, now_ms: u64) -> bool {
        let both = [&self.own, &*self.common];
        let is_due = both.iter().all(|health| health.ejected_until_ms.load(Ordering::Relaxed) <= now_ms);
        is_due && both.iter().any(|health| health.is_ejected_for_response())
    }

    /// Cuts an ejection for error responses to `length_ms`. Trying such a host again is quick, while one that did not
    /// respond could hold many requests until they time out.
    pub(crate) fn shorten_ejection(&self, length_ms: u64) {
        self.own.shorten_ejection(length_ms);
        self.common.shorten_ejection(length_ms);
    }

    /// Readmits the host once its ejection has expired.
    pub(crate) fn tick(&self, now_ms: u64) {
        self.own.tick(now_ms);
        self.common.tick(now_ms);
    }
}

impl Health {
    fn is_ejected(&self) -> bool {
        self.ejected_until_ms.load(Ordering::Relaxed) != 0
    }

    fn is_ejected_for_response(&self) -> bool {
        let failures = self.failures.lock().unwrap_or_else(PoisonError::into_inner);
        self.is_ejected() && failures.ejected_for_response_ms.is_some()
    }

    fn keeps_failing(&self) -> bool {
        let in_a_row = || self.failures.lock().unwrap_or_else(PoisonError::into_inner).server;
        self.has_failures.load(Ordering::Relaxed) && in_a_row() >= ERRORS_IN_A_ROW
    }

    fn record(&self, outcome: Outcome, rules: &Ejection, now_ms: u64) -> bool {
        if outcome == Outcome::Good && !self.has_failures.load(Ordering::Relaxed) {
            return false;
        }
        let mut failures = self.failures.lock().unwrap_or_else(PoisonError::into_inner);
        match outcome {
            Outcome::Good => {
                failures.server = 0;
                failures.gateway = 0;
                failures.probation = false;
                self.has_failures.store(false, Ordering::Relaxed);
                return false;
            }
            Outcome::ServerError => {
                failures.server = failures.server.saturating_add(1);
                failures.gateway = 0;
            }
            Outcome::Gateway | Outcome::NoResponse => {
                failures.server = failures.server.saturating_add(1);
                failures.gateway += 1;
            }
        }
        self.has_failures.store(true, Ordering::Relaxed);
        let trips = |count: u32, limit: Option<u32>| {
            limit.is_some_and(|limit| count >= limit || (count > 0 && failures.probation))
        };
        let should_eject =
            trips(failures.server, rules.consecutive_5xx) || trips(failures.gateway, rules.consecutive_gateway);
        if self.is_ejected() || !should_eject {
            return false;
        }
        // Each full interval since readmission reduces the ejection count by one.
        let interval = u64::try_from(rules.interval.as_millis()).unwrap_or(u64::MAX).max(1);
        let decay = now_ms.saturating_sub(failures.readmitted_ms) / interval;
        failures.ejections = failures.ejections.saturating_sub(u32::try_from(decay).unwrap_or(u32::MAX)) + 1;
        let duration = rules.base.saturating_mul(failures.ejections).min(rules.max_duration);
        let until = now_ms.saturating_add(u64::try_from(duration.as_millis()).unwrap_or(u64::MAX));
        self.ejected_until_ms.store(until.max(1), Ordering::Relaxed);
        failures.ejected_for_response_ms = (outcome != Outcome::NoResponse).then_some(now_ms);
        failures.server = 0;
        failures.gateway = 0;
        true
    }

    fn shorten_ejection(&self, length_ms: u64) {
        let failures = self.failures.lock().unwrap_or_else(PoisonError::into_inner);
        if let Some(began_ms) = failures.ejected_for_response_ms {
            let until = began_ms.saturating_add(length_ms);
            self.ejected_until_ms.fetch_min(until.max(1), Ordering::Relaxed);
        }
    }

    fn tick(&self, now_ms: u64) {
        let until = self.ejected_until_ms.load(Ordering::Relaxed);
        if until == 0 || now_ms < until {
            return;
        }
        let mut failures = self.failures.lock().unwrap_or_else(PoisonError::into_inner);
        // A success during the ejection has already passed the probation.
        failures.probation = self.has_failures.load(Ordering::Relaxed);
        failures.readmitted_ms = now_ms;
        self.ejected_until_ms.store(0, Ordering::Relaxed);
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::time::Duration;

    fn rules() -> Ejection {
        Ejection {
            consecutive_5xx: Some(3),
            consecutive_gateway: Some(3),
            counts_responses: true,
            interval: Duration::from_millis(500),
            base: Duration::from_secs(5),
            max_duration: Duration::from_secs(10),
        }
    }

    fn host() -> Host {
        Host::new("127.0.0.1:1".parse().unwrap(), Arc::default(), Arc::default())
    }

    #[test]
    fn three_consecutive_failures_eject_and_success_resets() {
        let host = host();
        assert!(!host.record(Outcome::Gateway, &rules(), 0));
        assert!(!host.record(Outcome::Gateway, &rules(), 0));
        assert!(!host.record(Outcome::Good, &rules(), 0));
        assert!(!host.record(Outcome::Gateway, &rules(), 0));
        assert!(!host.record(Outcome::ServerError, &rules(), 0));
        assert!(host.record(Outcome::Gateway, &rules(), 0), "the third of any kind");
        assert!(!host.record(Outcome::Gateway, &rules(), 0), "an ejection is reported only once");
    }

    #[test]
    fn ejection_time_grows_to_the_maximum_and_probation_allows_one_failure() {
        let host = host();
        let mut now = 1_000;
        for seconds in [5, 10, 10] {
            for _ in 0..3 {
                if host.record(Outcome::Gateway, &rules(), now) {
                    break;
                }
            }
            assert!(host.is_ejected());
            host.tick(now + seconds * 1_000 - 1);
            assert!(host.is_ejected(), "{seconds}");
            now += seconds * 1_000;
            host.tick(now);
            assert!(!host.is_ejected(), "{seconds}");
            assert!(host.record(Outcome::Gateway, &rules(), now), "one failure on probation is enough");
            now += 10_000;
            host.tick(now);
            assert!(!host.is_ejected());
        }
    }

    #[test]
    fn ejection_is_shared_between_classes_unless_only_one_fails() {
        let common = Arc::<Health>::default();
        let host = || Host::new("127.0.0.1:1".parse().unwrap(), Arc::clone(&common), Arc::default());
        let (eu, us, open) = (host(), host(), host());
        assert!(!eu.record(Outcome::Gateway, &rules(), 0));
        assert!(!us.record(Outcome::Gateway, &rules(), 0));
        assert!(open.record(Outcome::Gateway, &rules(), 0), "the third consecutive failure, across classes");
        assert!(eu.is_ejected() && us.is_ejected() && open.is_ejected());
        for h in [&eu, &us, &open] {
            h.tick(5_000);
            assert!(!h.is_ejected());
            h.record(Outcome::Good, &rules(), 5_000);
        }
        for _ in 0..3 {
            us.record(Outcome::ServerError, &rules(), 6_000);
            eu.record(Outcome::Good, &rules(), 6_000);
        }
        assert!(us.is_ejected() && !eu.is_ejected(), "failures of one class do not affect another");
    }

    #[test]
    fn unenforced_rules_eject_nothing() {
        let host = host();
        let none = Ejection { consecutive_5xx: None, consecutive_gateway: None, ..rules() };
        assert!((0..100).all(|_| !host.record(Outcome::Gateway, &none, 0)));
        let gateway_only = Ejection { consecutive_5xx: None, ..rules() };
        assert!((0..100).all(|_| !host.record(Outcome::ServerError, &gateway_only, 0)));
    }
}
