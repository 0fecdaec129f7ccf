//! One attempt against one endpoint. Its counters and permits are released on drop, however it ends.

use super::LocalReply;
use crate::access_log::Destination;
use crate::balance::{Cluster, ClusterRuntime, Host, Outcome, TriedUpstreams};
use crate::metrics::RegionMeters;
use crate::shared::Shared;
use std::sync::Arc;
use std::sync::atomic::{AtomicU8, Ordering};
use std::time::Duration;

/// How often an open request or session checks that its backend is still permitted, and not down.
pub(crate) const BACKEND_CHECK_INTERVAL: Duration = Duration::from_secs(1);
/// A stream is closed once its endpoint has been down and silent for this long. A shorter pause, such as a restart or one
/// blocked worker, leaves it open.
const DEAD_AFTER: Duration = Duration::from_secs(4);

/// Counts a request or stream against its cluster's circuit breaker until dropped.
pub(crate) struct Admission {
    pub(crate) cluster: Arc<Cluster>,
    is_stream: bool,
}

impl Admission {
    pub(crate) fn take(shared: &Shared, cluster: Arc<Cluster>, is_stream: bool) -> Result<Self, LocalReply> {
        if cluster.should_shed() {
            cluster.runtime.dropped.fetch_add(1, Ordering::Relaxed);
            shared.metrics.shed.with_label_values(&[&cluster.spec.class]).inc();
            let message = "shed because the remaining capacity is insufficient. Try again in 5 seconds";
            return Err(LocalReply::refusal(503, "shed", message));
        }
        let limit = if is_stream { cluster.spec.streams_max } else { cluster.spec.requests_max };
        let before = cluster.runtime.in_flight(is_stream).fetch_add(1, Ordering::Relaxed);
        let admission = Self { cluster, is_stream };
        if before >= limit {
            admission.cluster.runtime.dropped.fetch_add(1, Ordering::Relaxed);
            let message = "too many requests are under way here. Try again in 5 seconds";
            return Err(LocalReply::refusal(503, "overflow", message));
        }
        Ok(admission)
    }
}

impl Drop for Admission {
    fn drop(&mut self) {
        self.cluster.runtime.in_flight(self.is_stream).fetch_sub(1, Ordering::Relaxed);
    }
}

/// One retry reserved from the budget.
#[derive(Debug)]
pub(crate) struct RetryPermit(Arc<ClusterRuntime>);

impl RetryPermit {
    pub(crate) fn take(cluster: &Cluster) -> Option<Self> {
        let runtime = Arc::clone(&cluster.runtime);
        runtime.begin_retry(cluster.spec.budget).then(|| Self(runtime))
    }
}

impl Drop for RetryPermit {
    fn drop(&mut self) {
        self.0.end_retry();
    }
}

// The values of `Attempt::result`.
const UNSET: u8 = 0;
const GOOD: u8 = 1;
const FAILED: u8 = 2;

/// An attempt in flight.
#[derive(Debug)]
pub(crate) struct Attempt {
    pub(crate) cluster: Arc<Cluster>,
    pub(crate) locality: usize,
    pub(crate) host: Arc<Host>,
    permit: Option<RetryPermit>,
    stream: bool,
    pub(crate) began_ms: u64,
    /// When the request was fully sent.
    sent_ms: Option<u64>,
    /// Time from `sent_ms` to the response headers. `None` if either did not happen, or this process stalled.
    took_ms: Option<u64>,
    /// Still waiting for the response headers.
    waiting: bool,
    /// `UNSET`, `GOOD` or `FAILED`. The last write wins.
    result: AtomicU8,
}

impl Attempt {
    pub(crate) fn begin(
        shared: &Shared,
        cluster: Arc<Cluster>,
        locality: usize,
        host: Arc<Host>,
        stream: bool,
        permit: Option<RetryPermit>,
    ) -> Self {
        host.enter();
        cluster.localities[locality].meters.enter(stream);
        cluster.localities[locality].load.begin(&host.load);
        let began_ms = shared.now_ms();
        cluster.localities[locality].hang.begin(began_ms);
        Self {
            cluster,
            locality,
            host,
            permit,
            stream,
            began_ms,
            sent_ms: None,
            took_ms: None,
            waiting: true,
            result: AtomicU8::new(UNSET),
        }
    }

    pub(crate) fn meters(&self) -> &Arc<RegionMeters> {
        &self.cluster.localities[self.locality].meters
    }

    pub(crate) fn destination(&self) -> Destination {
        Destination { cluster: Arc::clone(&self.cluster), locality: self.locality, host: Arc::clone(&self.host) }
    }

    /// Makes later attempts prefer other endpoints and providers.
    pub(crate) fn add_to(&self, tried: &mut TriedUpstreams) {
        tried.hosts.push(self.host.address);
        tried.providers.push(Arc::clone(&self.cluster.localities[self.locality].provider));
    }

    /// Records that the request was fully sent, which starts the backend's response time.
    pub(crate) fn sent(&mut self, shared: &Shared) {
        self.sent_ms.get_or_insert_with(|| shared.now_ms());
    }

    pub(crate) fn headers_received(&mut self, shared: &Shared) {
        if self.waiting {
            self.waiting = false;
            let detector = &self.cluster.localities[self.locality].hang;
            let now_ms = shared.now_ms();
            self.took_ms = match self.sent_ms {
                Some(sent_ms) if shared.stall.counts(self.began_ms, now_ms) => Some(now_ms.saturating_sub(sent_ms)),
                Some(_) | None => None,
            };
            detector.answered(self.began_ms, now_ms);
            detector.end();
        }
    }

    pub(crate) fn take_permit(&mut self) -> Option<RetryPermit> {
        self.permit.take()
    }

    /// Whether the class may still be served in this attempt's region, under the latest rules.
    pub(crate) fn is_permitted(&self, shared: &Shared) -> bool {
        let locality = &self.cluster.localities[self.locality];
        shared.cluster(&self.cluster.spec.name).is_some_and(|latest| {
            latest.spec.permits(&locality.jurisdiction) && !latest.spec.forbidden_regions.contains(&*locality.region)
        })
    }

    /// Whether an established stream should be closed, so that its client reconnects elsewhere. `silence` is how long
    /// the backend's next bytes have been awaited.
    pub(crate) fn is_dead(&self, shared: &Shared, silence: Duration) -> bool {
        silence >= DEAD_AFTER
            && shared.cluster(&self.cluster.spec.name).is_some_and(|latest| latest.down_time(&self.host) >= DEAD_AFTER)
    }

    /// Records response headers that are no failure. They do not yet reset the endpoint's consecutive failures, or one
    /// that breaks off every body would never be ejected.
    pub(crate) fn began_well(&self) {
        self.result.store(GOOD, Ordering::Relaxed);
        if let Some(took_ms) = self.took_ms {
            self.cluster.localities[self.locality].load.answered(&self.host.load, took_ms);
        }
    }

    /// Records that the backend sent no complete response.
    pub(crate) fn failed(&self, shared: &Shared) {
        self.ended(shared, Outcome::NoResponse);
        self.meters().failed.inc();
    }

    /// Records the outcome for the endpoint. It does not count towards ejection if this process stalled meanwhile.
    pub(crate) fn ended(&self, shared: &Shared, outcome: Outcome) {
        self.result.store(if outcome == Outcome::Good { GOOD } else { FAILED }, Ordering::Relaxed);
        let Some(rules) = &self.cluster.spec.ejection else { return };
        let now_ms = shared.now_ms();
        if !shared.stall.counts(self.began_ms, now_ms) {
            return;
        }
        let caused_ejection = self.host.record(outcome, rules, now_ms);
        if !caused_ejection {
            return;
        }
        self.meters().ejections.inc();
        let locality = &self.cluster.localities[self.locality];
        let class = &self.cluster.spec.class;
        let region = &locality.region;
        let endpoint = self.host.address;
        tracing::warn!(%class, %region, %endpoint, "endpoint ejected after consecutive failures");
        self.meters().set_ejected(locality.hosts.iter().filter(|h| h.is_ejected()).count());
        self.cluster.refresh();
        shared.on_ejected(endpoint);
    }
}

impl Drop for Attempt {
    fn drop(&mut self) {
        self.host.leave();
        if self.waiting {
            self.cluster.localities[self.locality].hang.end();
        }
        self.meters().leave(self.stream);
        let result = self.result.load(Ordering::Relaxed);
        let is_good = if result == UNSET { None } else { Some(result == GOOD) };
        self.cluster.localities[self.locality].load.end(&self.host.load, is_good);
    }
}
