//! Forwards one request: admits it, picks endpoints, and decides after each failed attempt whether to retry.
//!
//! Envoy differs in these cases:
//!
//! - A backend rejects an upload early and closes. Envoy: its response, or 503 if the close is noticed first.
//!   `edge-proxy`: its response.
//! - A backend stops reading an upload. Envoy: waits for up to 5 min. `edge-proxy`: 504 after the per-try timeout, or
//!   else the route's timeout. Without either: 5 min for HTTP/1.1 backends, no limit for HTTP/2.
//!
//! A backend that closes the connection without responding causes a 502, where Envoy sends 503.

use super::attempt::{Admission, Attempt, RetryPermit};
use super::blame::{self, Blame};
use super::cors;
use super::exchange::{Exchange, STREAM_IDLE_MAX, Stop};
use super::headers::{self, SessionKey};
use super::http1_write;
use super::judged;
use super::private_connection::{self, PrivateConnection};
use super::tunnel::Tunnel;
use super::{Client, Ending, LocalReply, RequestContext};
use crate::balance::{Cluster, PickError, Picked, TriedUpstreams, pick_cluster};
use crate::model::Forward;
use crate::retry::{self, Failure, Reach};
use crate::upstream::Upstream;
use bytes::{Bytes, BytesMut};
use http::header;
use pingora::protocols::Stream;
use pingora::protocols::http::ServerSession;
use std::sync::Arc;
use std::time::Duration;
use tidegate_balance::{self as balance, Request};
use tidegate_proto::reason;
use tokio::time::Instant;

/// The state of one request across its attempts.
pub(super) struct Forwarding<'a, 'r> {
    client: &'a Client,
    route: &'a Forward,
    context: &'a mut RequestContext<'r>,
    /// The backend that was picked among the route's. Retries stay with it.
    cluster_name: &'a str,
    session_key: Option<SessionKey>,
    /// A body of unknown length on a route with a size limit, which is read before any of it is sent.
    whole_body: Option<Bytes>,
    /// The request may sign in its connection, which must then serve no other client.
    signs_in: bool,
    /// The client's own connection to the endpoint that was picked for the next attempt.
    private_stream: Option<Stream>,
    tried: TriedUpstreams,
    retries: u32,
    /// The part of `retries` that followed an error response.
    error_retries: u32,
    /// Budget reserved for the next attempt, if that is a retry.
    permit: Option<RetryPermit>,
    /// A request gets one uncounted retry if its pooled connection turns out to be closed. True once that is used.
    stale_retry_used: bool,
    /// When the route's timeout expires. It starts once the request is fully sent.
    deadline: Option<Instant>,
}

/// The result of an attempt that did not end in a local reply.
enum Step {
    Retry,
    Finished(Ending),
    Upgraded(Stream, Bytes),
}

impl<'a, 'r> Forwarding<'a, 'r> {
    pub(super) fn new(client: &'a Client, route: &'a Forward, context: &'a mut RequestContext<'r>) -> Self {
        Self {
            client,
            route,
            context,
            cluster_name: &route.cluster,
            session_key: None,
            whole_body: None,
            signs_in: false,
            private_stream: None,
            tried: TriedUpstreams::default(),
            retries: 0,
            error_retries: 0,
            permit: None,
            stale_retry_used: false,
            deadline: None,
        }
    }

    pub(super) async fn run(&mut self, session: &mut ServerSession) -> Result<Ending, LocalReply> {
        let added = &mut self.context.request_headers;
        let expects_continue =
            headers::prepare_request(session, added, self.route, &self.client.peer, self.context.trusted)?;
        self.signs_in = private_connection::signs_in(session.req_header());
        if let Some(affinity) = &self.route.affinity {
            self.session_key = headers::session_key(session.req_header(), added, affinity);
        }
        self.cluster_name = pick_cluster(self.route, self.session_key.as_ref().map(|key| key.value.as_slice()));
        let body_max = self.route.body_max;
        let declared_length = if body_max.is_some() { content_length(session) } else { None };
        if let Some(limit) = body_max
            && let Some(length) = declared_length
            && length > limit
        {
            return Err(too_large(session));
        }
        let admission = Admission::take(&self.client.shared, self.cluster()?, self.route.is_stream)?;
        if admission.cluster.spec.http2 && session.is_upgrade_req() {
            return Err(LocalReply::refusal(403, "upgrade", "WebSockets need backends that speak HTTP/1.1"));
        }
        if expects_continue {
            let written = http1_write::within(Some(STREAM_IDLE_MAX), session.write_continue_response()).await;
            if written.is_err() {
                return Ok(Ending::Aborted(reason::CLIENT_RESET));
            }
        }
        match body_max {
            // Without a declared length, only reading the whole body shows whether it is within the limit.
            Some(limit) if declared_length.is_none() && !session.is_body_empty() => {
                let idle_timeout = self.route.idle_timeout.unwrap_or(STREAM_IDLE_MAX);
                self.whole_body = Some(Box::pin(read_body(session, limit, idle_timeout)).await?)
            }
            _ => session.enable_retry_buffering(),
        }
        // The rules may have changed while the client's body was awaited.
        let has_waited = expects_continue || self.whole_body.is_some();
        let mut cluster = if has_waited { self.cluster()? } else { Arc::clone(&admission.cluster) };
        let session_key = self.session_key.as_ref().map(|key| key.value.as_slice());
        let request = judged::request(session.req_header(), session_key, self.context.client_address);
        loop {
            let mut attempt = self.begin_attempt(cluster, request)?;
            match self.attempt(session, &mut attempt).await? {
                Step::Retry => cluster = self.cluster()?,
                Step::Finished(ending) => return Ok(ending),
                Step::Upgraded(backend, early_bytes) => {
                    let idle_timeout = self.route.idle_timeout;
                    let tunnel = Tunnel { backend, early_bytes, idle_timeout, attempt, _admission: admission };
                    return Ok(Ending::Upgraded(Box::new(tunnel)));
                }
            }
        }
    }

    /// The request's current cluster. A retry must use the latest residency rules and split.
    fn cluster(&self) -> Result<Arc<Cluster>, LocalReply> {
        self.client.shared.cluster(self.cluster_name).ok_or_else(|| {
            LocalReply::refusal(503, "no-place", format!("the endpoints of class `{}` are not known", self.route.class))
        })
    }

    fn begin_attempt(&mut self, cluster: Arc<Cluster>, request: Request) -> Result<Attempt, LocalReply> {
        let client = self.client;
        let is_stream = self.route.is_stream;
        let permit = self.permit.take();
        let pick = |cluster: &Cluster, now| self.pick(cluster, &request, now);
        Attempt::begin(&client.shared, cluster, request, is_stream, permit, pick).map_err(|error| match error {
            PickError::Empty => LocalReply::refusal(503, "no-place", "no permitted location can serve this class now"),
            PickError::Full => LocalReply::refusal(503, "overflow", "every backend is at its limit"),
        })
    }

    fn pick(&mut self, cluster: &Cluster, request: &Request, now: Duration) -> Result<Picked, PickError> {
        let is_first_attempt = self.tried.hosts.is_empty();
        let sticky = if is_first_attempt { self.pick_for_client(cluster, request, now) } else { None };
        let picked = match sticky {
            Some(picked) => picked,
            None => cluster.pick(request, &self.tried, now)?,
        };
        if is_first_attempt {
            cluster.localities[picked.locality].meters.picked.inc();
        }
        Ok(picked)
    }

    /// The endpoint at which the client has signed in, or else the one of its session.
    fn pick_for_client(&mut self, cluster: &Cluster, request: &Request, now: Duration) -> Option<Picked> {
        let may_be_signed_in = self.signs_in || !self.context.may_mix_users;
        if may_be_signed_in
            && let Some(kept) =
                self.client.private_connection.take(self.context.client_address, cluster, &self.client.shared)
            && let Some(locality) = cluster.serving_locality_of(&kept.host, request.access)
        {
            self.private_stream = Some(kept.stream);
            return Some(Picked::new(locality, kept.host));
        }
        cluster.pick_for_session(&self.session_key.as_ref()?.value, request, now)
    }

    async fn connect(&mut self, attempt: &Attempt) -> Option<Upstream> {
        match self.private_stream.take() {
            Some(stream) => Some(Upstream::resume(stream)),
            None if self.signs_in => Upstream::connect_privately(&attempt.cluster, &attempt.host).await,
            None => Upstream::connect(&attempt.cluster, &attempt.host, attempt.began_ms).await,
        }
    }

    /// Keeps the connection of a complete exchange for a later request.
    async fn release(&self, upstream: Upstream, attempt: &Attempt, is_private: bool) {
        let Some(stream) = upstream.into_reusable().await else { return };
        let used_ms = self.client.shared.now_ms();
        if !is_private {
            return attempt.host.pool.put_http1(&attempt.cluster.spec, stream, used_ms);
        }
        self.client.private_connection.put(PrivateConnection {
            client_address: self.context.client_address,
            spec: Arc::clone(&attempt.cluster.spec),
            host: Arc::clone(&attempt.host),
            stream,
            used_ms,
        });
    }

    async fn attempt(&mut self, session: &mut ServerSession, attempt: &mut Attempt) -> Result<Step, LocalReply> {
        let shared = &self.client.shared;
        self.context.destination = Some(attempt.destination());
        let is_private = self.signs_in || self.private_stream.is_some();
        let Some(upstream) = self.connect(attempt).await else {
            return self.retry_or_fail(session, attempt, Failure::Connect);
        };
        let is_retried = retry::may_retry(&session.req_header().method, self.route.retry_on, Failure::Reset);
        let may_resend = is_retried && self.retries < self.route.retries;
        let mut exchange = Exchange::new(shared, self.route, session, attempt, upstream, self.deadline);
        exchange.may_resend = may_resend;
        let head = exchange.send_request(&self.context.request_headers, self.whole_body.clone()).await;
        self.deadline = exchange.deadline;
        let (mut head, end) = match head {
            Ok(response) => response,
            Err(stop) => {
                let reused = exchange.upstream.reused;
                self.permit = exchange.resend_permit.take();
                return self.no_response(session, attempt, stop, reused);
            }
        };
        let status = head.status.as_u16();
        exchange.attempt.meters().answered(status);
        let is_message_stream = blame::is_message_stream(&head);
        let is_judged_at_end = !blame::is_stream(self.route, is_message_stream);
        if !is_judged_at_end {
            self.context.stream_began = Some(self.context.began.elapsed());
        }
        if status < 500 {
            exchange.attempt.began_well(shared);
            if !is_judged_at_end {
                exchange.attempt.succeeded(shared);
            }
            exchange.attempt.cluster.runtime.error_retries.request_succeeded();
        } else if self.record_failure_and_may_retry(exchange.session, exchange.attempt, Failure::Status(status)) {
            self.error_retries += 1;
            return Ok(Step::Retry);
        } else {
            exchange.attempt.cluster.runtime.error_retries.request_failed(self.error_retries);
        }
        self.client.close_if_draining(exchange.session);
        if let Some(cookie) = self.session_key.as_ref().and_then(|key| key.new_cookie.as_ref()) {
            // The name was validated with the configuration, and the value is a number.
            let _ = head.append_header(header::SET_COOKIE, cookie);
        }
        if self.context.has_cors_policy {
            cors::remove_grants(&mut head);
        }
        let relayed = exchange.relay_response(head, end, &self.context.response_headers).await;
        self.context.grpc_status = exchange.grpc_status;
        // An error status has been counted already. And every deploy cuts all open streams of messages at once, which
        // would eject the endpoint that has just come back.
        if status < 500 && (is_judged_at_end || !is_message_stream) {
            match relayed.map_err(|stop| exchange.blame(stop)) {
                Err(Blame::Backend) => {
                    exchange.attempt.failed(shared, balance::Failure::Broken);
                    self.context.is_broken_off = is_judged_at_end;
                }
                Ok(()) | Err(Blame::Other) if is_judged_at_end => exchange.attempt.succeeded(shared),
                Ok(()) | Err(Blame::Other | Blame::Unknown) => {}
            }
        }
        let complete = relayed.is_ok() && exchange.is_request_sent();
        let upstream = exchange.upstream;
        if relayed.is_ok() && upstream.is_upgraded() {
            return Ok(match upstream.into_tunnel().await {
                Some((backend, early_bytes)) => Step::Upgraded(backend, early_bytes),
                None => Step::Finished(Ending::Aborted(reason::BACKEND_RESET)),
            });
        }
        if complete {
            self.release(upstream, attempt, is_private).await;
        }
        Ok(Step::Finished(match relayed {
            Ok(()) => Ending::Complete,
            Err(stop) => Ending::Aborted(stop.reason()),
        }))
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
            Stop::Client | Stop::EndpointDown => {
                self.context.is_broken_off = attempt.abandoned(&self.client.shared);
                Ok(Step::Finished(Ending::Aborted(stop.reason())))
            }
            Stop::Stuck => {
                attempt.abandoned(&self.client.shared);
                attempt.add_to(&mut self.tried);
                let stays = attempt.has_responsive_sibling(&self.client.shared);
                self.tried.only_region = stays.then(|| Arc::clone(attempt.region()));
                self.count_retry("overdue");
                Ok(Step::Retry)
            }
            Stop::MalformedBody => {
                // The rest of the body must not be read as another request.
                session.set_keepalive(None);
                Err(LocalReply::malformed("the request body is malformed"))
            }
            Stop::Idle if session.is_body_done() => {
                Err(LocalReply::failure(504, stop.reason(), "the backend was silent for too long"))
            }
            Stop::Idle => Err(LocalReply::failure(408, stop.reason(), "the request body did not arrive in time")),
            Stop::Forbidden => Err(LocalReply::refusal(503, "no-place", "the backend's region is no longer permitted")),
            Stop::Deadline => {
                attempt.failed(&self.client.shared, balance::Failure::Broken);
                Err(LocalReply::failure(504, stop.reason(), "the backend timed out"))
            }
            // A pooled connection that the backend had closed says nothing about its health.
            Stop::Backend(Failure::Reset) if reused && is_repeatable && !self.stale_retry_used => {
                self.stale_retry_used = true;
                self.permit = attempt.take_permit();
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
        if self.record_failure_and_may_retry(session, attempt, failure) {
            return Ok(Step::Retry);
        }
        Err(match failure {
            Failure::Connect => LocalReply::failure(503, reason::CONNECT_FAILED, "could not connect to any backend"),
            Failure::PerTryTimeout => LocalReply::failure(504, reason::TIMEOUT, "the backend timed out"),
            Failure::Reset | Failure::Status(_) => {
                LocalReply::failure(502, reason::BACKEND_RESET, "the backend closed the connection without responding")
            }
        })
    }

    /// Records a failed attempt and returns whether to retry.
    fn record_failure_and_may_retry(&mut self, session: &ServerSession, attempt: &Attempt, failure: Failure) -> bool {
        let shared = &self.client.shared;
        match failure {
            Failure::Status(_) => attempt.got_error(shared),
            Failure::Connect => attempt.failed(shared, balance::Failure::Refused),
            Failure::Reset => attempt.failed(shared, balance::Failure::Broken),
            Failure::PerTryTimeout => attempt.failed(shared, balance::Failure::Declared),
        }
        let method = &session.req_header().method;
        let reach = match failure {
            Failure::Status(status) => {
                retry::after_status(method, self.route.retry_on, status, attempt.suspicion(shared))
            }
            Failure::Connect | Failure::Reset | Failure::PerTryTimeout => {
                retry::may_retry(method, self.route.retry_on, failure).then_some(Reach::Anywhere)
            }
        };
        let Some(reach) = reach else { return false };
        attempt.add_to(&mut self.tried);
        let is_last_retry = self.retries + 1 >= self.route.retries;
        let stays = reach == Reach::Region || (reach == Reach::RegionFirst && !is_last_retry);
        self.tried.only_region = stays.then(|| Arc::clone(attempt.region()));
        let has_place = reach != Reach::Region || attempt.cluster.pick_sibling(&self.tried).is_some();
        // The body can be resent only if all of it was buffered.
        has_place && !session.retry_buffer_truncated() && self.reserve_retry(&attempt.cluster, failure)
    }

    fn reserve_retry(&mut self, cluster: &Cluster, failure: Failure) -> bool {
        let metrics = &self.client.shared.metrics;
        let class = self.route.class.as_str();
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
        if matches!(failure, Failure::Status(_)) && !cluster.runtime.error_retries.allows_retry() {
            return denied("budget");
        }
        let Some(permit) = RetryPermit::take(cluster) else { return denied("budget") };
        self.permit = Some(permit);
        let kind = match failure {
            Failure::Connect => "connect",
            Failure::Reset => "reset",
            Failure::PerTryTimeout => "per_try_timeout",
            Failure::Status(_) => "status",
        };
        self.count_retry(kind);
        true
    }

    fn count_retry(&mut self, kind: &str) {
        self.retries += 1;
        self.client.shared.metrics.retries.with_label_values(&[self.route.class.as_str(), kind]).inc();
    }
}

fn content_length(session: &ServerSession) -> Option<usize> {
    let value = session.req_header().headers.get(header::CONTENT_LENGTH)?;
    value.to_str().ok()?.parse().ok()
}

fn too_large(session: &mut ServerSession) -> LocalReply {
    session.set_keepalive(None);
    LocalReply::refusal(413, "too-large", "the request body is too large")
}

async fn read_body(session: &mut ServerSession, limit: usize, idle_timeout: Duration) -> Result<Bytes, LocalReply> {
    let mut body = BytesMut::new();
    while !session.is_body_done() {
        match tokio::time::timeout(idle_timeout, session.read_request_body()).await {
            Ok(Ok(None)) => break,
            Ok(Ok(Some(part))) if body.len() + part.len() <= limit => body.extend_from_slice(&part),
            Ok(Ok(Some(_))) => return Err(too_large(session)),
            Err(_) => {
                session.set_keepalive(None);
                return Err(LocalReply::failure(408, reason::IDLE_TIMEOUT, "the request body did not arrive in time"));
            }
            Ok(Err(_)) => {
                session.set_keepalive(None);
                return Err(LocalReply::malformed("the request body is malformed or incomplete"));
            }
        }
    }
    Ok(body.freeze())
}
