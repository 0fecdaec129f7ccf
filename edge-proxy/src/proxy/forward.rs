//! Forwards one request: admits it, picks endpoints, and decides after each failed attempt whether to retry.

use super::attempt::{Attempt, RetryPermit};
use super::exchange::{Exchange, RESIDENCY_CHECK_INTERVAL, Stop};
use super::{Ending, ListenerProxy, LocalReply, headers};
use crate::balance::{Cluster, Outcome, PickError, TriedUpstreams};
use crate::model::Forward;
use crate::retry::{self, Failure};
use crate::shared::Shared;
use crate::upstream;
use bytes::Bytes;
use pingora::protocols::Stream;
use pingora::protocols::http::ServerSession;
use pingora::protocols::http::v1::server::HttpSession;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use tokio::io::{AsyncReadExt, copy, split};
use tokio::time::{Instant, sleep};

/// Counts a request or stream against its cluster's circuit breaker until dropped.
struct Admission {
    cluster: Arc<Cluster>,
    is_stream: bool,
}

impl Drop for Admission {
    fn drop(&mut self) {
        self.cluster.runtime.in_flight(self.is_stream).fetch_sub(1, Ordering::Relaxed);
    }
}

/// The state of one request across its attempts.
pub(super) struct Forwarding<'a> {
    proxy: &'a ListenerProxy,
    route: &'a Forward,
    tried: TriedUpstreams,
    retries: u32,
    /// Budget reserved for the next attempt, if that is a retry.
    permit: Option<RetryPermit>,
    /// A request gets one uncounted retry if its pooled connection turns out to be closed. True once that is used.
    stale_used: bool,
    /// When the route's timeout expires. It starts once the request is fully sent.
    deadline: Option<Instant>,
}

/// The result of an attempt that did not end in a local reply.
enum Step {
    Retry,
    Finished(Ending),
    Upgraded(Stream, Bytes),
}

impl<'a> Forwarding<'a> {
    pub(super) async fn run(
        proxy: &'a ListenerProxy,
        session: &mut ServerSession,
        route: &'a Forward,
    ) -> Result<Ending, LocalReply> {
        let expects_continue = headers::prepare_request(session, route)?;
        let tried = TriedUpstreams::default();
        let mut this = Self { proxy, route, tried, retries: 0, permit: None, stale_used: false, deadline: None };
        let admission = this.admit()?;
        if admission.cluster.spec.http2 && session.is_upgrade_req() {
            return Err(LocalReply::refusal(403, "upgrade", "WebSockets need backends that speak HTTP/1.1"));
        }
        if expects_continue && session.write_continue_response().await.is_err() {
            return Ok(Ending::Aborted);
        }
        session.enable_retry_buffering();
        loop {
            let mut attempt = this.pick()?;
            match this.attempt(session, &mut attempt).await? {
                Step::Retry => {}
                Step::Finished(ending) => return Ok(ending),
                Step::Upgraded(backend, early) => {
                    return Ok(Ending::Upgraded(Box::new(Tunnel { backend, early, attempt, _admission: admission })));
                }
            }
        }
    }

    /// The request's current cluster. A retry must use the latest residency rules and split.
    fn cluster(&self) -> Result<Arc<Cluster>, LocalReply> {
        self.proxy.shared.cluster(&self.route.cluster).ok_or_else(|| {
            LocalReply::refusal(503, "no-place", format!("the endpoints of class `{}` are not known", self.route.class))
        })
    }

    fn admit(&self) -> Result<Admission, LocalReply> {
        let (cluster, is_stream) = (self.cluster()?, self.route.is_stream);
        if cluster.should_shed() {
            cluster.runtime.dropped.fetch_add(1, Ordering::Relaxed);
            self.proxy.shared.metrics.shed.with_label_values(&[&self.route.class]).inc();
            let message = "shed because the remaining capacity is insufficient. Try again in 5 seconds";
            return Err(LocalReply::refusal(503, "shed", message));
        }
        let limit = if is_stream { cluster.spec.streams_max } else { cluster.spec.requests_max };
        let before = cluster.runtime.in_flight(is_stream).fetch_add(1, Ordering::Relaxed);
        let admission = Admission { cluster, is_stream };
        if before >= limit {
            admission.cluster.runtime.dropped.fetch_add(1, Ordering::Relaxed);
            let message = "too many requests are under way here. Try again in 5 seconds";
            return Err(LocalReply::refusal(503, "overflow", message));
        }
        Ok(admission)
    }

    fn pick(&mut self) -> Result<Attempt, LocalReply> {
        let (shared, cluster) = (&self.proxy.shared, self.cluster()?);
        let (locality, host) = cluster.pick(&self.tried, shared.now_ms()).map_err(|error| match error {
            PickError::Empty => LocalReply::refusal(503, "no-place", "no permitted location can serve this class now"),
            PickError::Full => LocalReply::refusal(503, "overflow", "every backend is at its limit"),
        })?;
        if self.tried.hosts.is_empty() {
            cluster.localities[locality].meters.picked.inc();
        }
        Ok(Attempt::begin(shared, cluster, locality, host, self.route.timeout.is_none(), self.permit.take()))
    }

    async fn attempt(&mut self, session: &mut ServerSession, attempt: &mut Attempt) -> Result<Step, LocalReply> {
        let ListenerProxy { shared, pool, .. } = self.proxy;
        let Some(upstream) = pool.connect(attempt.host.address, &attempt.cluster.spec).await else {
            return self.retry_or_fail(session, attempt, Failure::Connect);
        };
        let mut exchange = Exchange::new(shared, self.route, session, attempt, upstream, self.deadline);
        let head = exchange.send_request().await;
        self.deadline = exchange.deadline;
        let (head, end) = match head {
            Ok(response) => response,
            Err(stop) => {
                let reused = exchange.upstream.reused;
                pool.release(exchange.upstream, false).await;
                return self.no_response(session, attempt, stop, reused);
            }
        };
        let status = head.status.as_u16();
        exchange.attempt.meters().answered(status);
        if status < 500 {
            exchange.attempt.ended(shared, Outcome::Good);
        } else if self.failed(exchange.session, exchange.attempt, Failure::Status(status)) {
            pool.release(exchange.upstream, false).await;
            return Ok(Step::Retry);
        }
        self.proxy.close_if_draining(exchange.session);
        let relayed = exchange.relay_response(head, end).await;
        let complete = relayed.is_ok() && exchange.is_request_sent();
        let upstream = exchange.upstream;
        if relayed.is_ok() && upstream.is_upgraded() {
            let tunnel = upstream.into_tunnel().await;
            return Ok(
                tunnel.map_or(Step::Finished(Ending::Aborted), |(backend, early)| Step::Upgraded(backend, early))
            );
        }
        pool.release(upstream, complete).await;
        if let Err(Stop::Backend(_) | Stop::Deadline) = relayed {
            attempt.failed(shared);
        }
        Ok(Step::Finished(if relayed.is_ok() { Ending::Complete } else { Ending::Aborted }))
    }

    /// Handles an attempt that ended before its response headers.
    fn no_response(
        &mut self,
        session: &mut ServerSession,
        attempt: &mut Attempt,
        stop: Stop,
        reused: bool,
    ) -> Result<Step, LocalReply> {
        let is_repeatable = retry::is_safe(&session.req_header().method) && !session.retry_buffer_truncated();
        match stop {
            Stop::Client => Ok(Step::Finished(Ending::Aborted)),
            Stop::MalformedBody => {
                // The rest of the body must not be read as another request.
                session.set_keepalive(None);
                Err(LocalReply::malformed("the request body is malformed"))
            }
            Stop::Idle => Err(LocalReply::failure(408, "the request body did not arrive in time")),
            Stop::Forbidden => Err(LocalReply::refusal(503, "no-place", "the backend's region is no longer permitted")),
            Stop::Deadline => {
                attempt.failed(&self.proxy.shared);
                Err(LocalReply::failure(504, "the backend timed out"))
            }
            // A pooled connection that the backend had closed says nothing about its health.
            Stop::Backend(Failure::Reset) if reused && is_repeatable && !self.stale_used => {
                (self.stale_used, self.permit) = (true, attempt.take_permit());
                Ok(Step::Retry)
            }
            Stop::Backend(failure) => self.retry_or_fail(session, attempt, failure),
        }
    }

    fn retry_or_fail(
        &mut self,
        session: &ServerSession,
        attempt: &Attempt,
        failure: Failure,
    ) -> Result<Step, LocalReply> {
        if self.failed(session, attempt, failure) {
            return Ok(Step::Retry);
        }
        Err(match failure {
            Failure::Connect => LocalReply::failure(503, "could not connect to any backend"),
            Failure::PerTryTimeout => LocalReply::failure(504, "the backend timed out"),
            Failure::Reset | Failure::Status(_) => {
                LocalReply::failure(502, "the backend closed the connection without responding")
            }
        })
    }

    /// Records a failed attempt and returns whether to retry.
    fn failed(&mut self, session: &ServerSession, attempt: &Attempt, failure: Failure) -> bool {
        match failure {
            Failure::Status(502..=504) => attempt.ended(&self.proxy.shared, Outcome::Gateway),
            Failure::Status(_) => attempt.ended(&self.proxy.shared, Outcome::ServerError),
            Failure::Connect | Failure::Reset | Failure::PerTryTimeout => attempt.failed(&self.proxy.shared),
        }
        // The body can be resent only if all of it was buffered.
        let is_allowed = retry::may_retry(&session.req_header().method, self.route.retry_on, failure);
        if !is_allowed || session.retry_buffer_truncated() || !self.reserve_retry(&attempt.cluster, failure) {
            return false;
        }
        self.tried.hosts.push(attempt.host.address);
        self.tried.providers.push(Arc::clone(&attempt.cluster.localities[attempt.locality].provider));
        true
    }

    fn reserve_retry(&mut self, cluster: &Cluster, failure: Failure) -> bool {
        let (metrics, class) = (&self.proxy.shared.metrics, self.route.class.as_str());
        let denied = |why: &str| {
            metrics.retries_denied.with_label_values(&[class, why]).inc();
            false
        };
        if self.retries >= self.route.retries {
            return denied("count");
        }
        if self.deadline.is_some_and(|deadline| Instant::now() >= deadline) {
            return denied("deadline");
        }
        let Some(permit) = RetryPermit::take(cluster) else { return denied("budget") };
        self.permit = Some(permit);
        self.retries += 1;
        let kind = match failure {
            Failure::Connect => "connect",
            Failure::Reset => "reset",
            Failure::PerTryTimeout => "per_try_timeout",
            Failure::Status(_) => "status",
        };
        metrics.retries.with_label_values(&[class, kind]).inc();
        true
    }
}

/// The backend's side of an open WebSocket.
pub(super) struct Tunnel {
    backend: Stream,
    /// Bytes that arrived together with the backend's 101.
    early: Bytes,
    attempt: Attempt,
    _admission: Admission,
}

impl Tunnel {
    /// Copies bytes in both directions until either side closes, or the backend's region becomes forbidden.
    pub(super) async fn relay(self: Box<Self>, shared: &Shared, mut session: HttpSession) {
        let Self { backend, early, attempt, _admission } = *self;
        let Some(client_early) = upstream::buffered(session.read_body_bytes()).await else { return };
        let ((from_client, mut to_client), (from_backend, mut to_backend)) =
            (split(session.into_inner()), split(backend));
        let mut from_client = AsyncReadExt::chain(&client_early[..], from_client);
        let mut from_backend = AsyncReadExt::chain(&early[..], from_backend);
        let forbidden = async {
            while attempt.is_permitted(shared) {
                sleep(RESIDENCY_CHECK_INTERVAL).await;
            }
        };
        tokio::select! {
            _ = copy(&mut from_client, &mut to_backend) => {}
            _ = copy(&mut from_backend, &mut to_client) => {}
            () = forbidden => {}
        }
    }
}
