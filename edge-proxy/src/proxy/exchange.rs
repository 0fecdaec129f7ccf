//! Moves one attempt's request and response between the client and a backend, in both directions at once, and enforces
//! its timeouts.
//!
//! Pingora has no call that flushes an unfinished HTTP/1 response with a `Content-Length`. Reading from the client does
//! that, so up to 16 KiB of such a response wait while the backend holds up the upload.

use super::attempt::{Attempt, BACKEND_CHECK_INTERVAL, RetryPermit};
use super::blame::{self, Blame};
use super::{headers, http1_write, record};
use crate::added_headers::AddedHeaders;
use crate::model::Forward;
use crate::retry::{self, Failure};
use crate::shared::Shared;
use crate::upstream::{self, Progress, Upstream};
use bytes::Bytes;
use http::{HeaderName, HeaderValue};
use pingora::http::ResponseHeader;
use pingora::prelude::tokio_timeout;
use pingora::protocols::http::{HttpTask, ServerSession};
use pingora::{Error, ErrorType};
use std::time::Duration;
use tidegate_proto::reason;
use tokio::time::{Instant, sleep_until};

/// How long a peer may read nothing where the route sets no limit, but the edge cannot see whether it is still there.
pub(super) const STREAM_IDLE_MAX: Duration = Duration::from_secs(300);
/// A client that gave up and one that only closed its sending side both look like the end of the input. The second
/// does so right after its request, so an end within this time does not cancel the request.
const HALF_CLOSE_WITHIN: Duration = Duration::from_millis(250);

/// Why an exchange ended early.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Stop {
    /// The client left.
    Client,
    MalformedBody,
    /// No data passed in either direction for the route's idle timeout.
    Idle,
    /// The backend's region is no longer permitted for the class.
    Forbidden,
    /// The response has begun, and its endpoint is down and silent.
    EndpointDown,
    /// The route's timeout expired.
    Deadline,
    /// The request is overdue at a failing endpoint, and will be sent elsewhere.
    Stuck,
    Backend(Failure),
}

impl Stop {
    /// The access log's `reason`.
    pub(super) fn reason(self) -> &'static str {
        match self {
            Self::Client => reason::CLIENT_RESET,
            Self::MalformedBody => reason::MALFORMED,
            Self::Idle => reason::IDLE_TIMEOUT,
            Self::Forbidden => reason::DRAINED,
            Self::EndpointDown => reason::ENDPOINT_DOWN,
            Self::Deadline | Self::Stuck | Self::Backend(Failure::PerTryTimeout) => reason::TIMEOUT,
            Self::Backend(Failure::Connect | Failure::Reset | Failure::Status(_)) => reason::BACKEND_RESET,
        }
    }
}

/// How far the request has been sent.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Upload {
    Open,
    /// The client has sent everything, but the last part is still queued.
    Ending,
    Sent,
    /// The backend stopped reading. It may still respond, for example with 413.
    Refused,
}

pub(super) struct Exchange<'a> {
    shared: &'a Shared,
    route: &'a Forward,
    pub(super) session: &'a mut ServerSession,
    pub(super) attempt: &'a mut Attempt,
    pub(super) upstream: Upstream,
    upload: Upload,
    /// When the route's timeout, or its wait for response headers, expires. Both start when the request is sent.
    pub(super) deadline: Option<Instant>,
    /// When the backend must have responded, or have read the queued part of the body.
    attempt_deadline: Option<Instant>,
    /// The head of the final response has arrived.
    responding: bool,
    /// A pause of any length is normal in this response.
    may_pause: bool,
    /// How long the response's next part had been awaited when the exchange stopped. Zero if it stopped in a write.
    last_silence: Duration,
    last_upload: Instant,
    next_backend_check: Instant,
    /// Whether the request could still be retried if its connection were reset.
    pub(super) may_resend: bool,
    /// The retry that was reserved before the exchange stopped with [`Stop::Stuck`].
    pub(super) resend_permit: Option<RetryPermit>,
    /// The `grpc-status` of the response's trailers.
    pub(super) grpc_status: Option<u32>,
}

impl<'a> Exchange<'a> {
    pub(super) fn new(
        shared: &'a Shared,
        route: &'a Forward,
        session: &'a mut ServerSession,
        attempt: &'a mut Attempt,
        upstream: Upstream,
        deadline: Option<Instant>,
    ) -> Self {
        // Pingora's default of 60 s would cut a quiet upload.
        session.set_read_timeout(None);
        // On HTTP/1, `relay_response` applies this limit.
        if session.is_http2() {
            session.set_write_timeout(route.idle_timeout);
        }
        let now = Instant::now();
        Self {
            shared,
            route,
            session,
            attempt,
            upstream,
            upload: Upload::Open,
            deadline,
            attempt_deadline: None,
            responding: false,
            may_pause: false,
            last_silence: Duration::ZERO,
            last_upload: now,
            next_backend_check: now + BACKEND_CHECK_INTERVAL,
            may_resend: false,
            resend_permit: None,
            grpc_status: None,
        }
    }

    pub(super) fn is_request_sent(&self) -> bool {
        self.upload == Upload::Sent
    }

    /// Sends the request until the backend responds. Returns the response head, and whether there is no body.
    /// `whole_body` is the request's body, if that has already been read.
    pub(super) async fn send_request(
        &mut self,
        added: &AddedHeaders,
        whole_body: Option<Bytes>,
    ) -> Result<(Box<ResponseHeader>, bool), Stop> {
        let has_body = !self.session.is_body_empty();
        let uses_tls = self.attempt.cluster.spec.tls.is_some();
        let limit = self.stall_limit();
        // Unlike Tokio's `timeout`, this makes a timer only if the write has to wait.
        let in_time =
            tokio_timeout(limit, self.upstream.send_head(self.session.req_header(), added, has_body, uses_tls)).await;
        match in_time {
            Ok(sent) => sent.map_err(|error| backend_failure(&error))?,
            Err(_) => return Err(Stop::Backend(Failure::PerTryTimeout)),
        }
        if !has_body {
            self.upload = Upload::Ending;
            self.sent(Ok(()));
        } else if self.session.body_bytes_read() > 0 || self.session.is_body_done() {
            // An earlier attempt has already read this part from the client.
            self.send_body(whole_body.or_else(|| self.session.get_retry_buffer())).await;
        }
        loop {
            match self.next().await? {
                HttpTask::Header(head, end) if !head.status.is_informational() || self.upstream.is_upgraded() => {
                    self.responding = true;
                    self.attempt_deadline = None;
                    self.attempt.headers_received(self.shared);
                    return Ok((head, end));
                }
                // Skip interim responses. A 101 that did not upgrade the connection is a failure.
                HttpTask::Header(head, _) if head.status != 101 => {}
                _ => return Err(Stop::Backend(Failure::Reset)),
            }
        }
    }

    /// Passes the response to the client, and the rest of the request to the backend. An upgrade ends after its head.
    pub(super) async fn relay_response(
        &mut self,
        mut head: Box<ResponseHeader>,
        end: bool,
        added_headers: &[(HeaderName, HeaderValue)],
    ) -> Result<(), Stop> {
        headers::prepare_response(&mut head, self.route, self.session.req_header().version, end);
        for (name, value) in added_headers {
            // A parsed name and value are always valid.
            let _ = head.append_header(name.clone(), value);
        }
        if self.upstream.is_upgraded() {
            let write = self.session.write_response_header(head);
            return http1_write::within(Some(STREAM_IDLE_MAX), write).await.map_err(|_| Stop::Client);
        }
        self.may_pause = blame::is_message_stream(&head);
        if self.route.timeout.is_none() {
            self.deadline = None;
        }
        let mut task = HttpTask::Header(head, end);
        loop {
            let is_last = task.is_end();
            let written = match &mut *self.session {
                ServerSession::H1(session) => {
                    http1_write::within(self.route.idle_timeout, http1_write::task(session, task)).await
                }
                session => session.response_duplex_vec(vec![task]).await.map(drop),
            };
            written.map_err(|_| Stop::Client)?;
            if is_last {
                return Ok(());
            }
            let waiting_since = Instant::now();
            let next = self.next().await;
            task = next.inspect_err(|_| self.last_silence = waiting_since.max(self.last_upload).elapsed())?;
            if let HttpTask::Trailer(Some(trailers)) = &task {
                self.grpc_status = record::grpc_status(trailers);
            }
        }
    }

    /// Judges the backend by a response that ended early.
    pub(super) fn blame(&self, stop: Stop) -> Blame {
        let is_response_due = self.is_request_sent() && !self.may_pause;
        let silence_max = if is_response_due { blame::silence_max(self.route) } else { None };
        Blame::of(stop, self.last_silence, silence_max)
    }

    /// Waits for the next part of the response, and forwards the request body meanwhile.
    async fn next(&mut self) -> Result<HttpTask, Stop> {
        let mut now = Instant::now();
        let waiting_since = now;
        loop {
            let idle_deadline = self.idle_deadline(waiting_since);
            let deadlines = [self.attempt_deadline, self.deadline, idle_deadline].into_iter().flatten();
            let wake = deadlines.fold(self.next_backend_check, Ord::min);
            // A client or backend that always has more to send would otherwise keep the timers from being checked.
            if now >= wake {
                // Only a write shows whether a half-closed client is still there, so it cannot wait for ever.
                if self.route.timeout.is_none() && self.is_half_closed() && now >= waiting_since + STREAM_IDLE_MAX {
                    return Err(Stop::Client);
                }
                match self.check_timers(waiting_since, idle_deadline) {
                    Ok(()) => continue,
                    Err(stop) => return self.response_or_stop(stop).await,
                }
            }
            // The backend has priority below, so the client's part of a two-way stream gets its turn here.
            if self.responding && self.upload == Upload::Open && !self.upstream.is_sending() {
                tokio::select! {
                    biased;
                    data = self.session.read_body_or_idle(false) => self.forward(data).await?,
                    () = std::future::ready(()) => {}
                }
            }
            // While no more of the body can be forwarded, the client is only watched for a disconnect. On HTTP/1,
            // watching reads from the socket and would consume body bytes, so it waits until the body is done.
            let only_watch = self.upload != Upload::Open || self.upstream.is_sending();
            let may_read = !only_watch || self.session.is_http2() || self.session.is_body_done();
            tokio::select! {
                // Reading from the client sends what was written to it, so first collect all that the backend has sent.
                biased;
                progress = self.upstream.next() => match progress {
                    Progress::Response(task) => return task.map_err(|error| backend_failure(&error)),
                    Progress::Sent(sent) => self.sent(sent),
                },
                data = self.session.read_body_or_idle(only_watch), if may_read => self.forward(data).await?,
                // The block makes the timer only if nothing above is ready.
                () = async { sleep_until(wake).await } => {}
            }
            now = Instant::now();
        }
    }

    fn idle_deadline(&self, waiting_since: Instant) -> Option<Instant> {
        // A part that is queued for an HTTP/1 backend has a limit of its own, which does not blame the client.
        if self.upstream.is_sending() && !self.upstream.is_http2() {
            return None;
        }
        self.route.idle_timeout.map(|limit| self.last_upload.max(waiting_since) + limit)
    }

    fn is_half_closed(&self) -> bool {
        self.session.as_http1().is_some_and(|session| session.is_half_closed())
    }

    /// Whether the client has closed its sending side, and probably still reads.
    fn awaits_response_half_closed(&self) -> bool {
        // A client that closes a stream after its first bytes has left, and no timeout would end that stream.
        let is_open_stream = self.responding && blame::is_stream(self.route, self.may_pause);
        self.is_half_closed() && !is_open_stream && self.last_upload.elapsed() < HALF_CLOSE_WITHIN
    }

    async fn forward(&mut self, read: pingora::Result<Option<Bytes>>) -> Result<(), Stop> {
        let data = match read {
            Ok(data) => data,
            Err(_) if self.awaits_response_half_closed() => {
                self.session.set_abort_on_close(false);
                return Ok(());
            }
            Err(error) if error.etype().as_str() == "InvalidChunk" => return Err(Stop::MalformedBody),
            Err(_) => return Err(Stop::Client),
        };
        self.send_body(data).await;
        Ok(())
    }

    /// Prefers response headers that have already arrived to a timeout. This process may have been stalled, or the
    /// backend may have rejected an upload without reading it.
    async fn response_or_stop(&mut self, stop: Stop) -> Result<HttpTask, Stop> {
        if self.responding || stop == Stop::Forbidden {
            return Err(stop);
        }
        tokio::select! {
            biased;
            Progress::Response(Ok(task)) = self.upstream.next() => Ok(task),
            () = std::future::ready(()) => Err(stop),
        }
    }

    fn check_timers(&mut self, waiting_since: Instant, idle_deadline: Option<Instant>) -> Result<(), Stop> {
        let now = Instant::now();
        let has_passed = |deadline: Option<Instant>| deadline.is_some_and(|deadline| now >= deadline);
        self.next_backend_check = now + BACKEND_CHECK_INTERVAL;
        self.attempt.check_overdue(self.shared);
        if !self.attempt.is_permitted(self.shared) {
            Err(Stop::Forbidden)
        } else if self.may_be_reopened() && self.attempt.is_dead(self.shared, now - waiting_since) {
            Err(Stop::EndpointDown)
        } else if has_passed(self.deadline) {
            Err(Stop::Deadline)
        } else if has_passed(self.attempt_deadline) {
            Err(Stop::Backend(Failure::PerTryTimeout))
        } else if has_passed(idle_deadline) {
            Err(Stop::Idle)
        } else if self.reserves_resend() {
            Err(Stop::Stuck)
        } else {
            Ok(())
        }
    }

    /// Without a retry to spare, a stuck request keeps waiting, because its endpoint may still answer.
    fn reserves_resend(&mut self) -> bool {
        let is_repeatable = self.may_resend && !self.responding && !self.session.retry_buffer_truncated();
        if !is_repeatable || !self.attempt.is_stuck(self.shared) {
            return false;
        }
        self.resend_permit = RetryPermit::take(&self.attempt.cluster);
        self.resend_permit.is_some()
    }

    /// Whether the response has begun, and its client can ask for it again. Some backends send the headers of a write,
    /// such as a git push, before they have done it. Cutting that would report a failure for a write that lands.
    fn may_be_reopened(&self) -> bool {
        self.responding && (self.may_pause || retry::is_safe(&self.session.req_header().method))
    }

    /// How long the backend may read nothing. The other timers start only once the request is fully sent.
    fn stall_limit(&self) -> Duration {
        let attempt_limit = self.route.per_try_timeout.or(self.route.timeout);
        attempt_limit.into_iter().chain(self.route.idle_timeout).min().unwrap_or(STREAM_IDLE_MAX)
    }

    async fn send_body(&mut self, data: Option<Bytes>) {
        if data.is_none() || self.session.is_body_done() {
            self.upload = Upload::Ending;
        }
        let end = self.upload == Upload::Ending;
        let limit = self.stall_limit();
        let sent = self.upstream.send_body(data.unwrap_or_default(), end, limit).await;
        if !self.upstream.is_sending() {
            self.sent(sent);
        } else if self.upstream.is_http2() {
            // On a route without a timeout, flow control may hold a stream back for any time.
            self.attempt_deadline = self.route.timeout.map(|_| Instant::now() + limit);
        }
    }

    /// Advances the timers after a part of the request was sent, or could not be.
    fn sent(&mut self, result: pingora::Result<()>) {
        let now = Instant::now();
        self.last_upload = now;
        self.attempt_deadline = None;
        match result {
            Ok(()) if self.upload == Upload::Open => return,
            Ok(()) => {
                self.upload = Upload::Sent;
                self.attempt.sent(self.shared);
                // Deadlines are whole seconds after this moment.
                self.next_backend_check = now + BACKEND_CHECK_INTERVAL;
                self.attempt_deadline = self.route.per_try_timeout.map(|limit| now + limit);
            }
            Err(error) => {
                self.upload = Upload::Refused;
                // After a write timeout the attempt expires at once. After another error the backend may still respond.
                self.attempt_deadline = (*error.etype() == ErrorType::WriteTimedout).then_some(now);
            }
        }
        if self.responding {
            self.attempt_deadline = None;
        }
        self.deadline = self.deadline.or(self.time_limit().map(|limit| now + limit));
    }

    /// How long the backend has, now that the request is sent.
    fn time_limit(&self) -> Option<Duration> {
        // A gRPC server sends its headers with its first message, and the call carries a deadline of its own.
        let awaits_headers = !self.responding && !record::is_grpc(self.session.req_header());
        let headers_limit = if awaits_headers { self.route.response_headers_timeout } else { None };
        self.route.timeout.or(headers_limit)
    }
}

fn backend_failure(error: &Error) -> Stop {
    Stop::Backend(if *error.etype() == upstream::REFUSED { Failure::Connect } else { Failure::Reset })
}
