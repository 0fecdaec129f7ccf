//! I/O layer of the ADS server: a tower service for tonic's router, and the response body that runs one session. The
//! body is polled only when the connection can accept more, so a client that stops reading holds only its stream state
//! and at most one message's frames.

use std::collections::VecDeque;
use std::convert::Infallible;
use std::fmt;
use std::future::{Future, Ready, ready};
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll};
use std::time::Duration;

use bytes::Bytes;
use http_body::Frame;
use tokio::time::{Instant, Sleep, sleep_until};
use tokio_stream::Stream;
use tokio_stream::wrappers::WatchStream;
use tonic::Status;
use tonic::body::Body;
use tonic::server::NamedService;
use tonic::transport::server::{TcpConnectInfo, TlsConnectInfo};

use super::admission::PeerInfo;
use super::engine::{Shared, StreamSignal};
use super::inbound::Inbound;
use super::request::Protocol;
use super::session::Session;
use super::stream_state::StreamError;

/// Requests handled before responses are built. A reconnecting client requests all its types in one burst, and ordering
/// between types is correct only once all are known.
const REQUESTS_PER_POLL: usize = 64;

/// Period over which streams are closed when another server has a newer generation.
const REDIRECT_SPREAD: Duration = Duration::from_millis(500);

/// `envoy.service.discovery.v3.AggregatedDiscoveryService`.
#[derive(Clone)]
pub struct AdsService {
    shared: Arc<Shared>,
}

impl fmt::Debug for AdsService {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("AdsService").finish_non_exhaustive()
    }
}

impl AdsService {
    pub(crate) fn new(shared: Arc<Shared>) -> Self {
        Self { shared }
    }

    fn open(&self, request: http::Request<Body>) -> http::Response<Body> {
        let protocol = match request.uri().path().rsplit('/').next() {
            Some("DeltaAggregatedResources") => Protocol::Delta,
            Some("StreamAggregatedResources") => Protocol::Sotw,
            _ => return Status::unimplemented("no such method").into_http(),
        };
        if self.shared.draining() {
            return Status::unavailable("shutting down").into_http();
        }
        if self.shared.current.load().is_none() {
            return Status::unavailable("not ready: no configuration has been published yet").into_http();
        }
        let peer = peer_of(request.extensions());
        let session = match Session::new(Arc::clone(&self.shared), peer) {
            Ok(session) => session,
            Err(error) => return status_of(error).into_http(),
        };
        let body = AdsBody {
            session,
            inbound: Inbound::new(request.into_body(), protocol, self.shared.config.limits.request_bytes_max),
            signal: WatchStream::new(self.shared.signal.subscribe()),
            frames: VecDeque::new(),
            is_idle: false,
            timer: None,
            planned_close: None,
            end: None,
            done: false,
            shared: Arc::clone(&self.shared),
        };
        let mut response = http::Response::new(Body::new(body));
        let headers = response.headers_mut();
        headers.insert(http::header::CONTENT_TYPE, http::HeaderValue::from_static("application/grpc"));
        response
    }
}

pub(super) fn peer_of(extensions: &http::Extensions) -> PeerInfo {
    if let Some(peer) = extensions.get::<PeerInfo>() {
        return peer.clone();
    }
    let tls = extensions.get::<TlsConnectInfo<TcpConnectInfo>>().map(TlsConnectInfo::get_ref);
    let tcp = tls.or_else(|| extensions.get::<TcpConnectInfo>());
    PeerInfo { address: tcp.and_then(TcpConnectInfo::remote_addr), identity: None }
}

impl NamedService for AdsService {
    const NAME: &'static str = "envoy.service.discovery.v3.AggregatedDiscoveryService";
}

impl tower::Service<http::Request<Body>> for AdsService {
    type Response = http::Response<Body>;
    type Error = Infallible;
    type Future = Ready<Result<Self::Response, Infallible>>;

    fn poll_ready(&mut self, _: &mut Context<'_>) -> Poll<Result<(), Infallible>> {
        Poll::Ready(Ok(()))
    }

    fn call(&mut self, request: http::Request<Body>) -> Self::Future {
        ready(Ok(self.open(request)))
    }
}

/// When the server will close a stream, and why. An earlier close compares less.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
struct PlannedClose {
    at: Instant,
    reason: &'static str,
}

struct AdsBody {
    session: Session,
    inbound: Inbound,
    signal: WatchStream<StreamSignal>,
    /// Remaining frames of the message being written.
    frames: VecDeque<Bytes>,
    /// The session had no response to send, and has had no input since.
    is_idle: bool,
    timer: Option<Pin<Box<Sleep>>>,
    planned_close: Option<PlannedClose>,
    /// The status to send as trailers, once the remaining frames are written.
    end: Option<Status>,
    done: bool,
    shared: Arc<Shared>,
}

impl AdsBody {
    /// Returns the period over which this and other streams are to be closed, and the reason. `None` if it stays open.
    fn close_window(&self, signal: &StreamSignal) -> Option<(Duration, &'static str)> {
        // Streams are numbered in the order in which they opened.
        let stream_number = self.session.stream;
        if let Some(spread) = signal.draining {
            return Some((spread, "shutting down; reconnect"));
        }
        if stream_number <= signal.redirect_up_to {
            return Some((REDIRECT_SPREAD, "another server has a newer configuration; reconnect"));
        }
        // A client with an override is receiving a canary configuration. It stays, because this server is watching it.
        let rebalanced = signal.rebalanced.contains(&stream_number) && !self.session.has_override();
        rebalanced.then_some((signal.rebalance_spread, "other servers have fewer subscribers; reconnect"))
    }

    /// Schedules the close that `signal` asks for, unless an earlier one is planned. A signal that asks for none
    /// cancels the planned one.
    fn plan_close(&mut self, signal: &StreamSignal) {
        let Some((spread, reason)) = self.close_window(signal) else {
            self.planned_close = None;
            return;
        };
        let close = PlannedClose { at: Instant::now() + close_offset(spread, self.session.stream), reason };
        self.planned_close = Some(match self.planned_close {
            Some(planned) => planned.min(close),
            None => close,
        });
    }

    /// Handles all ready input. Returns whether some was left for the next poll.
    fn take_input(&mut self, cx: &mut Context<'_>) -> Result<bool, Status> {
        while let Poll::Ready(Some(signal)) = Pin::new(&mut self.signal).poll_next(cx) {
            self.is_idle = false;
            self.session.on_signal().map_err(status_of)?;
            self.plan_close(&signal);
        }
        for _ in 0..REQUESTS_PER_POLL {
            match self.inbound.poll_next(cx) {
                Poll::Pending => return Ok(false),
                Poll::Ready(None) => return Err(Status::ok("")),
                Poll::Ready(Some(Err(status))) => return Err(status),
                Poll::Ready(Some(Ok(request))) => {
                    self.is_idle = false;
                    self.session.on_request(&request).map_err(status_of)?;
                }
            }
        }
        Ok(true)
    }

    fn check_deadlines(&mut self, cx: &mut Context<'_>) -> Result<(), Status> {
        let now = Instant::now();
        if let Some(close) = self.planned_close
            && close.at <= now
        {
            return Err(Status::unavailable(close.reason));
        }
        if self.session.first_request_overdue() {
            return Err(Status::deadline_exceeded("timed out waiting for the first request"));
        }
        if self.session.freshness_timed_out() {
            return Err(Status::unavailable("this server's configuration may be older than yours; try another server"));
        }
        let session_deadline = self.session.deadline_in_ms().map(|ms| now + Duration::from_millis(ms));
        let close_deadline = self.planned_close.map(|close| close.at);
        let earliest = [close_deadline, session_deadline].into_iter().flatten().min();
        let Some(at) = earliest else {
            self.timer = None;
            return Ok(());
        };
        let mut timer = Box::pin(sleep_until(at));
        // Polling the timer registers the waker. If it has already expired, ask for another poll instead.
        if timer.as_mut().poll(cx).is_ready() {
            cx.waker().wake_by_ref();
        }
        self.timer = Some(timer);
        Ok(())
    }

    fn advance(&mut self, cx: &mut Context<'_>) -> Result<(), Status> {
        let more = self.take_input(cx)?;
        // h2 also wakes this task whenever it grants send capacity. Without input or a timer, nothing can be due.
        if self.is_idle && self.timer.is_none() {
            return Ok(());
        }
        if let Some(response) = self.session.next_response().map_err(status_of)? {
            self.frames = response.frames(&self.shared.config.identifier).into();
            self.is_idle = false;
            return Ok(());
        }
        self.is_idle = true;
        self.check_deadlines(cx)?;
        if more {
            cx.waker().wake_by_ref();
        }
        Ok(())
    }
}

impl http_body::Body for AdsBody {
    type Data = Bytes;
    type Error = Status;

    fn poll_frame(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Option<Result<Frame<Bytes>, Status>>> {
        let this = &mut *self;
        if this.done {
            return Poll::Ready(None);
        }
        if this.frames.is_empty()
            && this.end.is_none()
            && let Err(status) = this.advance(cx)
        {
            this.end = Some(status);
        }
        if let Some(frame) = this.frames.pop_front() {
            if this.frames.is_empty() {
                // An emptied deque keeps its allocation. Free it, because most streams are idle most of the time.
                this.frames = VecDeque::new();
            }
            return Poll::Ready(Some(Ok(Frame::data(frame))));
        }
        let Some(status) = this.end.take() else { return Poll::Pending };
        this.done = true;
        let mut trailers = http::HeaderMap::new();
        match status.add_header(&mut trailers) {
            Ok(()) => Poll::Ready(Some(Ok(Frame::trailers(trailers)))),
            Err(status) => Poll::Ready(Some(Err(status))),
        }
    }
}

pub(super) fn status_of(error: StreamError) -> Status {
    match error {
        StreamError::InvalidArgument(m) => Status::invalid_argument(m),
        StreamError::ResourceExhausted(m) => Status::resource_exhausted(m),
        StreamError::Unavailable(m) => Status::unavailable(m),
        StreamError::Denied(m) => Status::permission_denied(m),
        StreamError::Unauthenticated(m) => Status::unauthenticated(m),
    }
}

/// Offset of a stream within `spread`. Multiples of the golden ratio are evenly distributed whichever streams remain
/// open.
fn close_offset(spread: Duration, stream: u64) -> Duration {
    /// 2^64 divided by the golden ratio.
    const GOLDEN_STEP: u64 = 0x9E37_79B9_7F4A_7C15;
    // The top 32 bits of the product are a fraction of 2^32. Take that fraction of `spread`.
    let fraction = stream.wrapping_mul(GOLDEN_STEP) >> 32;
    let offset_nanos = (spread.as_nanos() * u128::from(fraction)) >> 32;
    Duration::from_nanos(offset_nanos as u64)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn shutdown_is_spread_evenly() {
        let spread = Duration::from_secs(8);
        let mut buckets = [0; 8];
        for stream in 1..=800 {
            buckets[close_offset(spread, stream).as_secs() as usize] += 1;
        }
        assert!(buckets.iter().all(|&n| (95..=105).contains(&n)), "{buckets:?}");
    }
}
