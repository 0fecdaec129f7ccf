//! One request to a backend, over HTTP/1.1 or HTTP/2.

mod http1;

use crate::added_headers::AddedHeaders;
use crate::balance::{Cluster, Host};
use crate::pool::{self, Multiplexed};
use crate::transport::Transport;
use bytes::Bytes;
use http::{Request, Uri, header};
use http1::Http1Request;
use pingora::http::RequestHeader;
use pingora::protocols::Stream;
use pingora::protocols::http::HttpTask;
use pingora::{Error, ErrorType, OrErr, Result};
use std::future::poll_fn;
use std::task::{Context, Poll, Waker};
use std::time::Duration;
use tidegate_identity::traffic::BackendTls;
use tokio::time::timeout;

pub(crate) struct Upstream {
    session: Session,
    /// The connection came from the pool, so the backend may have closed it meanwhile.
    pub(crate) reused: bool,
}

enum Session {
    Http1(Http1Request),
    /// The stream exists once the head is sent.
    Http2(Multiplexed, Option<(Http2Body, Http2Response)>),
}

/// What [`Upstream::next`] waited for.
pub(crate) enum Progress {
    /// A part of the response.
    Response(Result<HttpTask>),
    /// The queued part of the request body was sent, or could not be.
    Sent(Result<()>),
}

/// Opens a new connection to `host`.
pub(crate) async fn open_transport(cluster: &Cluster, host: &Host) -> Option<Transport> {
    let endpoint = host.address;
    let spec = &cluster.spec;
    let connected = pool::connect(endpoint, cluster.hostname(host), spec).await;
    // Ejection limits how often this is logged.
    if let Err(error) = &connected
        && let Some(why) = BackendTls::rejection(error)
        && !host.is_ejected()
    {
        tracing::warn!(class = spec.class, %endpoint, "cannot connect: {why}");
    }
    connected.ok()
}

impl Upstream {
    /// Takes a pooled connection to `host` or opens one. Returns `None` if that fails or times out.
    pub(crate) async fn connect(cluster: &Cluster, host: &Host, now_ms: u64) -> Option<Self> {
        let pool = &host.pool;
        let spec = &cluster.spec;
        let http2 = |connection, reused| Self { session: Session::Http2(connection, None), reused };
        let pooled = || {
            if spec.http2 {
                pool.take_http2(spec, now_ms).map(|connection| http2(connection, true))
            } else {
                pool.take_http1(spec, now_ms).map(Self::resume)
            }
        };
        if let Some(upstream) = pooled() {
            return Some(upstream);
        }
        let open = async {
            if !spec.http2 {
                return Self::open(cluster, host).await;
            }
            // One request at a time opens a connection. Those that waited for it then find it in the pool.
            let _opening = pool.opening.lock().await;
            if let Some(upstream) = pooled() {
                return Some(upstream);
            }
            let connection = Multiplexed::start(open_transport(cluster, host).await?).await.ok()?;
            pool.put_http2(spec, connection.clone(), now_ms);
            Some(http2(connection, false))
        };
        Box::pin(timeout(spec.connect_timeout, open)).await.ok()?
    }

    /// Opens a connection to `host` that no other request shares.
    pub(crate) async fn connect_privately(cluster: &Cluster, host: &Host) -> Option<Self> {
        Box::pin(timeout(cluster.spec.connect_timeout, Self::open(cluster, host))).await.ok()?
    }

    async fn open(cluster: &Cluster, host: &Host) -> Option<Self> {
        let transport = open_transport(cluster, host).await?;
        let session = if cluster.spec.http2 {
            Session::Http2(Multiplexed::start(transport).await.ok()?, None)
        } else {
            Session::Http1(Http1Request::new(Box::new(transport)))
        };
        Some(Self { session, reused: false })
    }

    /// Sends another request on a connection from [`Self::into_reusable`].
    pub(crate) fn resume(stream: Stream) -> Self {
        Self { session: Session::Http1(Http1Request::new(stream)), reused: true }
    }

    /// The HTTP/1.1 connection, if another request may follow on it. The exchange must be complete.
    pub(crate) async fn into_reusable(self) -> Option<Stream> {
        let Session::Http1(request) = self.session else { return None };
        let mut session = request.into_session()?;
        session.respect_keepalive();
        session.reuse().await
    }

    /// Sends the request line and headers. `head` must have an origin-form target and a `Host` header.
    pub(crate) async fn send_head(
        &mut self,
        head: &RequestHeader,
        added: &AddedHeaders,
        has_body: bool,
        uses_tls: bool,
    ) -> Result<()> {
        match &mut self.session {
            Session::Http1(request) => request.send_head(head, added, has_body).await,
            Session::Http2(connection, stream) => {
                let request = http2_request(head, added, uses_tls)
                    .or_err(ErrorType::InvalidHTTPHeader, "the request has no HTTP/2 form")?;
                let sent = connection.sender.send_request(request, !has_body);
                let (response, writer) = sent.or_err(REFUSED, "the connection is closing")?;
                *stream = Some((Http2Body { writer, queued: None }, Http2Response::Awaited(response)));
                Ok(())
            }
        }
    }

    /// Sends a part of the body or queues it, because a backend may read no more until we read its response.
    /// [`Upstream::next`] reports when a queued part is sent. On HTTP/1, that fails after `limit`.
    pub(crate) async fn send_body(&mut self, data: Bytes, end: bool, limit: Duration) -> Result<()> {
        match &mut self.session {
            Session::Http1(request) => request.send_body(&data, end, limit).await,
            Session::Http2(_, stream) => {
                if let Some((body, _)) = stream {
                    body.queued = Some((data, end));
                }
                Ok(())
            }
        }
    }

    /// Whether a part of the body is still queued.
    pub(crate) fn is_sending(&self) -> bool {
        match &self.session {
            Session::Http1(request) => request.is_sending(),
            Session::Http2(_, stream) => stream.as_ref().is_some_and(|(body, _)| body.queued.is_some()),
        }
    }

    pub(crate) fn is_http2(&self) -> bool {
        matches!(self.session, Session::Http2(..))
    }

    /// Waits for the next part of the response, and sends the queued body meanwhile. This is cancel-safe.
    pub(crate) async fn next(&mut self) -> Progress {
        match &mut self.session {
            Session::Http1(request) => request.next().await,
            Session::Http2(_, Some((body, response))) => tokio::select! {
                biased;
                sent = body.flush(), if body.queued.is_some() => {
                    body.queued = None;
                    Progress::Sent(sent.or_err(ErrorType::WriteError, "cannot send the request body"))
                }
                task = response.next() => Progress::Response(task.map_err(http2_error)),
            },
            Session::Http2(_, None) => {
                Progress::Response(Error::e_explain(ErrorType::InternalError, "no request was sent"))
            }
        }
    }

    /// Whether the backend has accepted a protocol upgrade.
    pub(crate) fn is_upgraded(&self) -> bool {
        matches!(&self.session, Session::Http1(request) if request.is_upgraded())
    }

    /// The connection after an upgrade, and the bytes that arrived together with the backend's 101.
    pub(crate) async fn into_tunnel(self) -> Option<(Stream, Bytes)> {
        let Session::Http1(request) = self.session else { return None };
        let mut session = request.into_session()?;
        let early = buffered(session.read_body_bytes()).await?;
        Some((session.into_inner(), early))
    }
}

/// The bytes that `read` returns without waiting, or `None` if it fails.
pub(crate) async fn buffered(read: impl Future<Output = Result<Option<Bytes>>>) -> Option<Bytes> {
    tokio::select! {
        biased;
        read = tokio::task::unconstrained(read) => read.ok().map(Option::unwrap_or_default),
        () = std::future::ready(()) => Some(Bytes::new()),
    }
}

/// The error of a request that an HTTP/2 backend has certainly not processed.
pub(crate) const REFUSED: ErrorType = ErrorType::ConnectRefused;

fn http2_error(error: h2::Error) -> Box<Error> {
    // A backend has not processed a stream that it refuses, or that its graceful GOAWAY leaves out.
    let refusal = if error.is_go_away() { h2::Reason::NO_ERROR } else { h2::Reason::REFUSED_STREAM };
    let is_refused = error.is_remote() && error.reason() == Some(refusal);
    Error::because(if is_refused { REFUSED } else { ErrorType::H2Error }, "cannot read the response", error)
}

fn http2_request(head: &RequestHeader, added: &AddedHeaders, uses_tls: bool) -> http::Result<Request<()>> {
    let mut headers = head.headers.clone();
    let host = headers.remove(header::HOST);
    for (name, value) in added.fields() {
        headers.append(name, value.clone());
    }
    let uri = Uri::builder().scheme(if uses_tls { "https" } else { "http" });
    let uri = uri.authority(host.as_ref().map_or(&[][..], |host| host.as_bytes()));
    let uri = uri.path_and_query(head.uri.path_and_query().map_or("/", |target| target.as_str())).build()?;
    let mut request = Request::builder().method(head.method.clone()).uri(uri).body(())?;
    *request.headers_mut() = headers;
    Ok(request)
}

/// The receiving half of an HTTP/2 stream.
enum Http2Response {
    Awaited(h2::client::ResponseFuture),
    Open(h2::RecvStream),
}

impl Http2Response {
    /// This is cancel-safe.
    async fn next(&mut self) -> std::result::Result<HttpTask, h2::Error> {
        match self {
            Self::Awaited(response) => {
                let (head, mut body) = response.await?.into_parts();
                // A stream that was reset has also ended, and that must not look like a complete response.
                let no_data = |body: &mut h2::RecvStream| {
                    matches!(body.poll_data(&mut Context::from_waker(Waker::noop())), Poll::Ready(None))
                };
                let end = body.is_end_stream() && no_data(&mut body);
                *self = Self::Open(body);
                Ok(HttpTask::Header(Box::new(head.into()), end))
            }
            Self::Open(body) => match body.data().await.transpose()? {
                Some(data) => {
                    body.flow_control().release_capacity(data.len())?;
                    Ok(HttpTask::Body(Some(data), false))
                }
                None => Ok(HttpTask::Trailer(body.trailers().await?.map(Box::new))),
            },
        }
    }
}

/// The sending half of an HTTP/2 stream.
struct Http2Body {
    writer: h2::SendStream<Bytes>,
    /// Unsent bytes, and whether they end the body.
    queued: Option<(Bytes, bool)>,
}

impl Http2Body {
    /// Sends the queued bytes as flow control allows. This is cancel-safe.
    async fn flush(&mut self) -> std::result::Result<(), h2::Error> {
        let Some((data, end)) = &mut self.queued else { return Ok(()) };
        loop {
            self.writer.reserve_capacity(data.len());
            while self.writer.capacity() == 0 && !data.is_empty() {
                poll_fn(|cx| self.writer.poll_capacity(cx)).await.ok_or(h2::Reason::STREAM_CLOSED)??;
            }
            let part = data.split_to(self.writer.capacity().min(data.len()));
            self.writer.send_data(part, *end && data.is_empty())?;
            if data.is_empty() {
                return Ok(());
            }
        }
    }
}
