//! Pooled connections to backends, and one request on such a connection, over HTTP/1.1 or HTTP/2.

use crate::model::ClusterSpec;
use bytes::Bytes;
use http::{Uri, Version, header};
use pingora::connectors::{ConnectorOptions, http::Connector};
use pingora::http::RequestHeader;
use pingora::protocols::http::HttpTask;
use pingora::protocols::http::client::HttpSession;
use pingora::protocols::http::v2::client::Http2Session;
use pingora::protocols::{Stream, TcpKeepalive};
use pingora::upstreams::peer::HttpPeer;
use pingora::{Error, ErrorType, OrErr, Result, RetryType};
use std::future::poll_fn;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;
use tokio::net::TcpSocket;
use tokio::time::timeout;

/// Idle connections kept per worker thread, across all backends.
const POOL_SIZE: usize = 1_024;
/// Requests that share one HTTP/2 connection.
const STREAMS_PER_CONNECTION: usize = 100;
/// Unsent bytes that the OS may queue. With its default of megabytes, a slow backend would look like a stalled one.
const UNSENT_MAX: u32 = 128 * 1024;
/// Ends connections to a backend that vanished, which a stream without a timeout would otherwise never notice.
const KEEPALIVE: TcpKeepalive = TcpKeepalive {
    idle: Duration::from_secs(15),
    interval: Duration::from_secs(5),
    count: 3,
    user_timeout: Duration::ZERO,
};

type SocketHook = Arc<dyn Fn(&TcpSocket) -> Result<()> + Send + Sync>;

/// The connection pool of all listeners.
pub(crate) struct Pool {
    connector: Connector,
    prepare_socket: SocketHook,
}

impl Pool {
    pub(crate) fn new(threads: usize) -> Self {
        let prepare_socket = Arc::new(|socket: &TcpSocket| {
            let limited = socket2::SockRef::from(socket).set_tcp_notsent_lowat(UNSENT_MAX);
            limited.or_err(ErrorType::SocketError, "cannot limit the send queue")
        });
        Self { connector: Connector::new(Some(ConnectorOptions::new(POOL_SIZE * threads))), prepare_socket }
    }

    /// Takes a pooled connection or opens one. Returns `None` if that fails or times out.
    pub(crate) async fn connect(&self, address: SocketAddr, cluster: &ClusterSpec) -> Option<Upstream> {
        let mut peer = Box::new(HttpPeer::new(address, false, String::new()));
        peer.options.connection_timeout = Some(cluster.connect_timeout);
        peer.options.idle_timeout = cluster.idle_timeout;
        peer.options.tcp_keepalive = Some(KEEPALIVE);
        peer.options.upstream_tcp_sock_tweak_hook = Some(Arc::clone(&self.prepare_socket));
        if cluster.http2 {
            peer.options.set_http_version(2, 2);
            peer.options.max_h2_streams = STREAMS_PER_CONNECTION;
            // The connection's window exceeds those of all its streams, so a slow client cannot stall the others.
            peer.options.h2_stream_window_size = Some(1 << 20);
            peer.options.h2_connection_window_size = Some(256 << 20);
        }
        let (session, reused) = self.connector.get_http_session(&*peer).await.ok()?;
        Some(Upstream { peer, session, reused, body: None })
    }

    /// Returns the connection to the pool. An HTTP/1.1 connection is closed unless the exchange was `complete`.
    pub(crate) async fn release(&self, upstream: Upstream, complete: bool) {
        let Upstream { peer, session, body, .. } = upstream;
        drop(body);
        if complete || session.as_http2().is_some() {
            self.connector.release_http_session(session, &*peer, peer.options.idle_timeout).await;
        }
    }
}

/// One request to a backend.
pub(crate) struct Upstream {
    peer: Box<HttpPeer>,
    session: HttpSession,
    /// The connection came from the pool, so the backend may have closed it meanwhile.
    pub(crate) reused: bool,
    body: Option<Http2Body>,
}

/// What [`Upstream::next`] waited for.
pub(crate) enum Progress {
    /// A part of the response.
    Response(Result<HttpTask>),
    /// The queued part of the request body was sent, or could not be.
    Sent(Result<()>),
}

impl Upstream {
    /// Sends the request line and headers. `head` must have an origin-form target and a `Host` header.
    pub(crate) async fn send_head(&mut self, mut head: Box<RequestHeader>, has_body: bool) -> Result<()> {
        if let HttpSession::H2(session) = &mut self.session {
            let host = head.remove_header(&header::HOST);
            let uri = Uri::builder().scheme("http").authority(host.as_ref().map_or(&[][..], |host| host.as_bytes()));
            let uri = uri.path_and_query(head.uri.path_and_query().map_or("/", |target| target.as_str())).build();
            head.set_uri(uri.or_err(ErrorType::InvalidHTTPHeader, "the request has no HTTP/2 form")?);
            session.write_request_header(head, !has_body)?;
            self.body = session.take_request_body_writer().map(|writer| Http2Body { writer, queued: None });
            return Ok(());
        }
        head.set_version(Version::HTTP_11);
        if has_body && !head.headers.contains_key(header::CONTENT_LENGTH) {
            head.insert_header(header::TRANSFER_ENCODING, "chunked")?;
        }
        self.session.write_request_header(head).await
    }

    /// Sends a part of the body. HTTP/2 only queues it, and [`Upstream::next`] reports when it is sent: a backend may
    /// withhold its flow-control window until we read its response.
    pub(crate) async fn send_body(&mut self, data: Bytes, end: bool, limit: Duration) -> Result<()> {
        if let Some(body) = &mut self.body {
            body.queued = Some((data, end));
            return Ok(());
        }
        let write = async {
            // An empty chunk would end the body.
            if !data.is_empty() {
                self.session.write_request_body(data, end).await?;
            }
            if end { self.session.finish_request_body().await } else { Ok(()) }
        };
        timeout(limit, write).await.or_err(ErrorType::WriteTimedout, "the backend stopped reading")?
    }

    /// Whether a part of the body is still queued.
    pub(crate) fn is_sending(&self) -> bool {
        self.body.as_ref().is_some_and(|body| body.queued.is_some())
    }

    /// Waits for the next part of the response, and sends the queued body meanwhile. This is cancel-safe.
    pub(crate) async fn next(&mut self) -> Progress {
        match (&mut self.session, &mut self.body) {
            (HttpSession::H1(session), _) => Progress::Response(session.read_response_task().await),
            (HttpSession::H2(session), Some(body)) => tokio::select! {
                task = read_http2(session) => Progress::Response(task),
                sent = body.flush(), if body.queued.is_some() => {
                    body.queued = None;
                    Progress::Sent(sent.or_err(ErrorType::WriteError, "cannot send the request body"))
                }
            },
            _ => Progress::Response(Error::e_explain(ErrorType::InternalError, "no request was sent")),
        }
    }

    /// Whether the backend has accepted a protocol upgrade.
    pub(crate) fn is_upgraded(&self) -> bool {
        self.session.as_http1().is_some_and(|session| session.was_upgraded())
    }

    /// The connection after an upgrade, and the bytes that arrived together with the backend's 101.
    pub(crate) async fn into_tunnel(self) -> Option<(Stream, Bytes)> {
        let HttpSession::H1(mut session) = self.session else { return None };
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

/// Whether an HTTP/2 backend has promised, by GOAWAY or REFUSED_STREAM, that it did not process the request.
pub(crate) fn was_refused(error: &Error) -> bool {
    *error.etype() == ErrorType::H2Error && error.retry == RetryType::Decided(true)
}

async fn read_http2(session: &mut Http2Session) -> Result<HttpTask> {
    if session.response_header().is_none() {
        session.read_response_header().await?;
        let end = session.check_response_end_or_error()?;
        let head = session.response_header().cloned();
        return Ok(head.map_or(HttpTask::Done, |head| HttpTask::Header(Box::new(head), end)));
    }
    match session.read_response_body().await? {
        Some(data) => Ok(HttpTask::Body(Some(data), session.check_response_end_or_error()?)),
        None => Ok(HttpTask::Trailer(session.read_trailers().await?.map(Box::new))),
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
