//! One attempt against one endpoint. Its counters and permits are released on drop, however it ends.

use super::LocalReply;
use crate::access_log::Destination;
use crate::balance::{Cluster, ClusterRuntime, Host, Picked, TriedUpstreams};
use crate::metrics::RegionMeters;
use crate::model::CountedStatuses;
use crate::retry::Suspicion;
use crate::shared::Shared;
use std::sync::Arc;
use std::sync::atomic::{AtomicU8, Ordering};
use std::time::Duration;
use tidegate_balance::{Access, Aspect, Failure, Judge, Request, Rules};

/// How often an open request or session checks that its backend is still permitted, and not down.
pub(crate) const BACKEND_CHECK_INTERVAL: Duration = Duration::from_secs(1);
/// A stream is closed once its endpoint has been down and silent for this long. A shorter pause, such as a restart or one
/// blocked worker, leaves it open.
const DEAD_AFTER: Duration = Duration::from_secs(4);
/// An overdue read is sent elsewhere only after this long. A shorter pause ends by itself, and the read then runs once.
const RESEND_AFTER: Duration = Duration::from_secs(4);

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
    request: Request,
    is_last_resort: bool,
    /// When the request was fully sent.
    sent_ms: Option<u64>,
    /// When the response's headers arrived.
    answered_ms: Option<u64>,
    /// It has waited longer for them than is usual for its kind. The judge then counts no other failure of it.
    is_overdue: bool,
    /// `UNSET`, `GOOD` or `FAILED`. The last write wins.
    result: AtomicU8,
}

impl Attempt {
    /// Picks an endpoint of `cluster` with `pick`, which is given the time.
    pub(crate) fn begin<E>(
        shared: &Shared,
        cluster: Arc<Cluster>,
        request: Request,
        stream: bool,
        permit: Option<RetryPermit>,
        pick: impl FnOnce(&Cluster, Duration) -> Result<Picked, E>,
    ) -> Result<Self, E> {
        let began_ms = shared.now_ms();
        let Picked { locality, host, is_last_resort, detour } = pick(&cluster, Duration::from_millis(began_ms))?;
        host.enter();
        cluster.localities[locality].meters.enter(stream);
        cluster.localities[locality].load.begin(&host.load);
        if let Some(aspect) = detour {
            let verdict = match aspect {
                Aspect::Connections => "connections",
                Aspect::Reads => "reads",
                Aspect::Writes => "writes",
            };
            let labels = [cluster.spec.class.as_str(), &cluster.localities[locality].region, verdict];
            shared.metrics.detours.with_label_values(&labels).inc();
            cluster.localities[locality].load.finished.add_detour(aspect);
        }
        Ok(Self {
            cluster,
            locality,
            host,
            permit,
            stream,
            began_ms,
            request,
            is_last_resort,
            sent_ms: None,
            answered_ms: None,
            is_overdue: false,
            result: AtomicU8::new(UNSET),
        })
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
        self.answered_ms.get_or_insert_with(|| shared.now_ms());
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

    /// Counts the attempt against its endpoint once it has waited longer than is usual for its kind.
    pub(crate) fn check_overdue(&mut self, shared: &Shared) {
        let now_ms = shared.now_ms();
        if self.is_overdue || self.stream || self.answered_ms.is_some() || !shared.stall.counts(self.began_ms, now_ms) {
            return;
        }
        let deadline = self.cluster.judge(|judge| judge.deadline(self.request.kind));
        self.is_overdue = deadline.is_some_and(|deadline| self.waited(now_ms) >= deadline);
        if self.is_overdue {
            self.accuse(shared, Failure::Overdue);
        }
    }

    /// Whether an overdue read waits in vain, and another endpoint could answer it. A slow answer alone never shows
    /// that: it takes a verdict of this proxy or of the probers.
    pub(crate) fn is_stuck(&self, shared: &Shared) -> bool {
        if !self.is_overdue || self.waited(shared.now_ms()) < RESEND_AFTER {
            return false;
        }
        let Some(latest) = shared.cluster(&self.cluster.spec.name) else { return false };
        let is_down = !latest.down_time(&self.host).is_zero();
        let is_hopeless = |judge: &mut Judge| {
            let has_verdict = is_down || judge.verdict(self.host.place, Access::Read).is_some();
            has_verdict && !judge.has_answered_since(&self.judged())
        };
        latest.judge(is_hopeless) && latest.has_alternative(&self.host)
    }

    /// Whether a sibling has answered a read since this one was sent, so that the region as a whole does not hang.
    pub(crate) fn has_responsive_sibling(&self, shared: &Shared) -> bool {
        let Some(latest) = shared.cluster(&self.cluster.spec.name) else { return false };
        latest.has_sibling(self.region(), &|sibling| {
            let there = tidegate_balance::Attempt { place: sibling.place, ..self.judged() };
            latest.judge(|judge| judge.has_answered_since(&there))
        })
    }

    /// What is known about the place of a read that got an error response.
    pub(crate) fn suspicion(&self, shared: &Shared) -> Suspicion {
        let latest = shared.cluster(&self.cluster.spec.name);
        let Some(latest) = latest.filter(|latest| latest.spec.ejection.is_some()) else { return Suspicion::Unjudged };
        let is_down = !latest.down_time(&self.host).is_zero();
        let has_verdict = is_down || latest.judge(|judge| judge.verdict(self.host.place, Access::Read).is_some());
        if has_verdict && latest.has_sibling(self.region(), &|sibling| !sibling.has_failed()) {
            Suspicion::FailingAlone
        } else if has_verdict && latest.has_alternative(&self.host) {
            Suspicion::Failing
        } else if has_verdict || latest.judge(|judge| judge.usually_fails(self.request.kind)) {
            Suspicion::NoBetterPlace
        } else if latest.judge(|judge| judge.rarely_fails(self.request.kind)) {
            Suspicion::Likely
        } else {
            Suspicion::Unproven
        }
    }

    pub(crate) fn region(&self) -> &Arc<str> {
        &self.cluster.localities[self.locality].region
    }

    /// Records that nobody waits for the response any more. Returns whether it was overdue, which makes it a failure.
    pub(crate) fn abandoned(&mut self, shared: &Shared) -> bool {
        self.check_overdue(shared);
        if self.is_overdue {
            self.failed(shared, Failure::Overdue);
        }
        self.is_overdue
    }

    /// Records response headers that are no failure. They do not yet count as an answer, or one that breaks off every
    /// body would never be left.
    pub(crate) fn began_well(&self, shared: &Shared) {
        self.result.store(GOOD, Ordering::Relaxed);
        if let Some(answered_ms) = self.answered_ms
            && let Some(sent_ms) = self.sent_ms
            && shared.stall.counts(self.began_ms, answered_ms)
        {
            self.cluster.localities[self.locality].load.answered(answered_ms.saturating_sub(sent_ms));
        }
    }

    pub(crate) fn succeeded(&self, shared: &Shared) {
        self.result.store(GOOD, Ordering::Relaxed);
        self.host.set_failed(false);
        self.report(shared, |judge, _, now_ms| {
            let waited = self.waited(now_ms);
            if self.is_overdue {
                judge.answered_late(&self.judged(), waited);
            } else {
                judge.answered(&self.judged(), waited, Duration::from_millis(now_ms));
            }
        });
    }

    /// Records a response with a status of 500 or more.
    pub(crate) fn got_error(&self, shared: &Shared) {
        let failure = match self.cluster.spec.ejection.as_ref().map(|ejection| ejection.statuses) {
            Some(CountedStatuses::All) => Some(Failure::Declared),
            Some(CountedStatuses::Unusual) => Some(Failure::Broken),
            None => None,
        };
        self.ended_badly(shared, failure);
    }

    /// Records that the backend sent no complete response.
    pub(crate) fn failed(&self, shared: &Shared, failure: Failure) {
        self.meters().failed.inc();
        self.ended_badly(shared, Some(failure));
    }

    fn ended_badly(&self, shared: &Shared, failure: Option<Failure>) {
        self.result.store(FAILED, Ordering::Relaxed);
        self.host.set_failed(true);
        if self.is_overdue {
            self.report(shared, |judge, _, now_ms| judge.gave_up(&self.judged(), self.waited(now_ms)));
        } else if let Some(failure) = failure {
            self.accuse(shared, failure);
        }
    }

    fn accuse(&self, shared: &Shared, failure: Failure) {
        self.report(shared, |judge, rules, now_ms| {
            judge.failed(&self.judged(), failure, rules, Duration::from_millis(now_ms))
        });
    }

    /// Tells the judge, unless this process stalled meanwhile. The result then says nothing about the endpoint.
    fn report(&self, shared: &Shared, tell: impl FnOnce(&mut Judge, &Rules, u64)) {
        let Some(ejection) = &self.cluster.spec.ejection else { return };
        let now_ms = shared.now_ms();
        if shared.stall.counts(self.began_ms, now_ms) && !self.host.is_retired() {
            self.cluster.judge(|judge| tell(judge, &ejection.rules, now_ms));
        }
    }

    /// How long the backend has taken for its headers, or has had for them until `now_ms`. An upload does not count.
    fn waited(&self, now_ms: u64) -> Duration {
        let until_ms = self.answered_ms.unwrap_or(now_ms);
        Duration::from_millis(self.sent_ms.map_or(0, |sent_ms| until_ms.saturating_sub(sent_ms)))
    }

    fn judged(&self) -> tidegate_balance::Attempt {
        tidegate_balance::Attempt {
            request: self.request,
            place: self.host.place,
            sent: Duration::from_millis(self.sent_ms.unwrap_or(self.began_ms)),
            is_last_resort: self.is_last_resort,
        }
    }
}

impl Drop for Attempt {
    fn drop(&mut self) {
        self.host.leave();
        self.meters().leave(self.stream);
        let result = self.result.load(Ordering::Relaxed);
        let is_good = if result == UNSET { None } else { Some(result == GOOD) };
        self.cluster.localities[self.locality].load.end(&self.host.load, is_good);
    }
}
