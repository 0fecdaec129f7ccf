//! One attempt against one endpoint. Its counters and permits are released on drop, however it ends.

use crate::balance::{Cluster, ClusterRuntime, Host, Outcome};
use crate::metrics::RegionMeters;
use crate::shared::Shared;
use std::sync::Arc;
use std::sync::atomic::{AtomicU8, Ordering};

/// One retry reserved from the budget.
#[derive(Debug)]
pub(super) struct RetryPermit(Arc<ClusterRuntime>);

impl RetryPermit {
    pub(super) fn take(cluster: &Cluster) -> Option<Self> {
        let runtime = Arc::clone(&cluster.runtime);
        runtime.begin_retry(cluster.spec.budget).then(|| Self(runtime))
    }
}

impl Drop for RetryPermit {
    fn drop(&mut self) {
        self.0.end_retry();
    }
}

const GOOD: u8 = 1;
const FAILED: u8 = 2;

/// An attempt in flight.
#[derive(Debug)]
pub(super) struct Attempt {
    pub(super) cluster: Arc<Cluster>,
    pub(super) locality: usize,
    pub(super) host: Arc<Host>,
    permit: Option<RetryPermit>,
    stream: bool,
    began_ms: u64,
    /// When the request was fully sent.
    sent_ms: Option<u64>,
    /// Time from `sent_ms` to the response headers. `None` if either did not happen, or this process stalled.
    took_ms: Option<u64>,
    /// Still waiting for the response headers.
    waiting: bool,
    /// Unset, `GOOD` or `FAILED`. The last write wins.
    result: AtomicU8,
}

impl Attempt {
    pub(super) fn begin(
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
        cluster.localities[locality].silence.begin(began_ms);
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
            result: AtomicU8::new(0),
        }
    }

    pub(super) fn meters(&self) -> &Arc<RegionMeters> {
        &self.cluster.localities[self.locality].meters
    }

    /// Records that the request was fully sent, which starts the backend's response time.
    pub(super) fn sent(&mut self, shared: &Shared) {
        self.sent_ms.get_or_insert_with(|| shared.now_ms());
    }

    pub(super) fn headers_received(&mut self, shared: &Shared) {
        if std::mem::replace(&mut self.waiting, false) {
            let (detector, now_ms) = (&self.cluster.localities[self.locality].silence, shared.now_ms());
            let sent_ms = self.sent_ms.filter(|_| shared.stall.counts(self.began_ms, now_ms));
            self.took_ms = sent_ms.map(|sent_ms| now_ms.saturating_sub(sent_ms));
            detector.answered(self.began_ms, now_ms);
            detector.end();
        }
    }

    pub(super) fn take_permit(&mut self) -> Option<RetryPermit> {
        self.permit.take()
    }

    /// Whether the class may still be served in this attempt's region, under the latest rules.
    pub(super) fn is_permitted(&self, shared: &Shared) -> bool {
        let locality = &self.cluster.localities[self.locality];
        shared.cluster(&self.cluster.spec.name).is_some_and(|latest| {
            latest.spec.permits(&locality.jurisdiction) && !latest.spec.forbidden_regions.contains(&*locality.region)
        })
    }

    /// Records that the backend sent no complete response.
    pub(super) fn failed(&self, shared: &Shared) {
        self.ended(shared, Outcome::Gateway);
        self.meters().failed.inc();
    }

    /// Records the outcome for the endpoint. It does not count towards ejection if this process stalled meanwhile.
    pub(super) fn ended(&self, shared: &Shared, outcome: Outcome) {
        self.result.store(if outcome == Outcome::Good { GOOD } else { FAILED }, Ordering::Relaxed);
        if let (Outcome::Good, Some(took_ms)) = (outcome, self.took_ms) {
            self.cluster.localities[self.locality].load.answered(&self.host.load, took_ms);
        }
        let Some(rules) = &self.cluster.spec.ejection else { return };
        let now_ms = shared.now_ms();
        if !shared.stall.counts(self.began_ms, now_ms) || !self.host.record(outcome, rules, now_ms) {
            return;
        }
        self.meters().ejections.inc();
        let locality = &self.cluster.localities[self.locality];
        let (class, region, endpoint) = (&self.cluster.spec.class, &locality.region, self.host.address);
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
            self.cluster.localities[self.locality].silence.end();
        }
        self.meters().leave(self.stream);
        let result = self.result.load(Ordering::Relaxed);
        self.cluster.localities[self.locality].load.end(&self.host.load, (result != 0).then_some(result == GOOD));
    }
}
