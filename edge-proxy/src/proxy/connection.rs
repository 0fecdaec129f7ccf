//! Serves one client connection: detects HTTP/2, and reads HTTP/1 request heads within a time and size limit.
//!
//! Pingora limits only each single read, so a client that sends a byte now and then could hold a connection for ever.
//! Heads are therefore read here, and Pingora parses them once they are complete.
//!
//! Envoy differs in these cases:
//!
//! | Case | Envoy | `edge-proxy` |
//! |---|---|---|
//! | A withdrawn edge gets a request that matches no route | Keeps the connection | Ends it |
//! | The proxy's own response to a gRPC call | A gRPC status | An HTTP status, which clients map to a gRPC status |
//!
//! - An HTTP/1 client closes its sending side after its request. Envoy sends no response, because it takes this for a
//!   client that left, and has no setting for it. `edge-proxy`: responds, if the client closes within 250 ms of its
//!   request. A later close cancels the request, as does one during a response on a route with `timeout: none`.
//! - A response without a length to an HTTP/1.0 client is cut. Envoy: closes in order, so the body looks complete.
//!   `edge-proxy`: resets the connection.

use super::headers::FIELDS_MAX;
use super::{Client, on_heap};
use crate::access_log::{Entry, HttpFields};
use crate::model::{HttpSettings, ServiceListener};
use crate::transport::{Transport, read_more};
use bytes::{Buf, BytesMut};
use http::{StatusCode, header};
use memchr::{memchr, memchr_iter};
use pingora::apps::ServerApp;
use pingora::protocols::Stream;
use pingora::protocols::http::{ReusableHttpStream, ServerSession};
use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;
use tidegate_proto::reason;
use tokio::io::AsyncWriteExt;
use tokio::sync::watch;
use tokio::time::{Instant, sleep, timeout, timeout_at};
use tokio_util::sync::CancellationToken;

/// How long a new connection may stay silent.
const FIRST_REQUEST_MAX: Duration = Duration::from_secs(60);
/// How long unread input is discarded before a close.
const DISCARD_MAX: Duration = Duration::from_secs(1);
/// Delay between the start of a drain and closing idle connections. A newly opened connection has this long to send its
/// first request, and a keep-alive connection in use gets `Connection: close` first.
const LINGER: Duration = Duration::from_millis(200);
const HTTP2_PREFACE: &[u8] = b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n";

/// Ends a set of connections after their current requests.
#[derive(Default)]
pub(crate) struct Drain {
    stopping: watch::Sender<bool>,
    close_idle: CancellationToken,
}

/// One connection's view of a [`Drain`].
pub(crate) struct DrainSignals {
    /// Lets requests in flight finish, but allows no more after them.
    stopping: watch::Receiver<bool>,
    /// Ends the wait for a next request.
    close_idle: CancellationToken,
}

impl Drain {
    pub(crate) fn signals(&self) -> DrainSignals {
        DrainSignals { stopping: self.stopping.subscribe(), close_idle: self.close_idle.child_token() }
    }

    pub(crate) async fn start(self) {
        self.stopping.send_replace(true);
        sleep(LINGER).await;
        self.close_idle.cancel();
    }
}

/// Serves requests until the connection ends.
pub(crate) async fn serve(client: Client, mut transport: Box<Transport>, drain: DrainSignals) {
    let DrainSignals { stopping, close_idle } = drain;
    let mut close_idle = pin!(close_idle.cancelled());
    let mut idle = pin!(sleep(FIRST_REQUEST_MAX.min(client.accepted.idle_timeout)));
    let mut buffer = BytesMut::new();
    // Read until the bytes either are the HTTP/2 preface or differ from it.
    while buffer.len() < HTTP2_PREFACE.len() && HTTP2_PREFACE.starts_with(&buffer) {
        tokio::select! {
            biased;
            read = read_more(&mut transport, &mut buffer) => if !matches!(read, Ok(1..)) { return },
            () = &mut close_idle => return,
            () = &mut idle => return,
        }
    }
    if buffer.starts_with(HTTP2_PREFACE) {
        let stream = Box::new(transport.into_http2(buffer.freeze()));
        Box::pin(serve_http2(client, stream, stopping)).await;
        return;
    }
    let mut stream: Stream = transport;
    loop {
        while !skip_empty_lines(&mut buffer) {
            buffer = BytesMut::new();
            // Moving a registered timer to a later time is cheaper than a new timer for each request.
            idle.as_mut().reset(Instant::now() + client.accepted.idle_timeout);
            tokio::select! {
                biased;
                read = read_more(&mut stream, &mut buffer) => if !matches!(read, Ok(1..)) { return },
                () = &mut close_idle => return,
                () = &mut idle => return,
            }
        }
        let Some(reusable) = on_heap(|| serve_http1(&client, stream, buffer, &stopping)).await else { return };
        let (next, pipelined) = reusable.into_parts();
        stream = next;
        buffer = pipelined.unwrap_or_default();
    }
}

/// Serves streams until the connection ends. Both a drain and a request on a recycling route start a GOAWAY.
async fn serve_http2(mut client: Client, stream: Stream, mut stopping: watch::Receiver<bool>) {
    let (go_away, going_away) = watch::channel(false);
    client.go_away = Some(go_away.clone());
    let client = Arc::new(client);
    let mut serving = client.process_new(stream, &going_away);
    let drain_starts = async { drop(stopping.wait_for(|is_stopping| *is_stopping).await) };
    tokio::select! {
        biased;
        () = drain_starts => {}
        _ = &mut serving => return,
    }
    go_away.send_replace(true);
    serving.await;
}

/// Serves the request that starts with `buffer`. Returns the connection if another may follow.
async fn serve_http1(
    client: &Client,
    mut stream: Stream,
    mut buffer: BytesMut,
    stopping: &watch::Receiver<bool>,
) -> Option<ReusableHttpStream> {
    let (listener, settings) = client.settings();
    if let Err(status) = read_head(&mut stream, &mut buffer, &settings).await {
        return Box::pin(reject(client, &listener, stream, status)).await;
    }
    let mut session = ServerSession::new_http1(stream);
    session.set_pipelining_enabled(true);
    session.set_pipelined_prefix(escape_target(buffer));
    if !matches!(session.read_request().await, Ok(true)) {
        let ServerSession::H1(session) = session else { return None };
        return Box::pin(reject(client, &listener, session.into_inner(), StatusCode::BAD_REQUEST)).await;
    }
    if *stopping.borrow() {
        session.set_keepalive(None);
    }
    client.serve_request(session, &listener, &settings).await
}

/// Removes the empty lines that some clients send after a body. Returns whether anything remains.
fn skip_empty_lines(buffer: &mut BytesMut) -> bool {
    buffer.advance(buffer.iter().take_while(|byte| matches!(byte, b'\r' | b'\n')).count());
    !buffer.is_empty()
}

/// Reads until `buffer` holds a whole request head. Fails with the status to respond with.
async fn read_head(stream: &mut Stream, buffer: &mut BytesMut, settings: &HttpSettings) -> Result<(), StatusCode> {
    let mut searched: usize = 0;
    // Most heads arrive in one read, and need no timer.
    let mut deadline = None;
    // The empty line may have begun in the last two bytes of the previous read.
    while !has_whole_head(buffer, searched.saturating_sub(2), settings.head_max)? {
        searched = buffer.len();
        let deadline = *deadline.get_or_insert_with(|| Instant::now() + settings.headers_timeout);
        match timeout_at(deadline, read_more(stream, buffer)).await {
            Ok(Ok(1..)) => {}
            Ok(_) => return Err(StatusCode::BAD_REQUEST),
            Err(_) => return Err(StatusCode::REQUEST_TIMEOUT),
        }
    }
    Ok(())
}

/// Whether a head ends at or after the offset `from`. Fails if it cannot be a head within the limits.
fn has_whole_head(buffer: &[u8], from: usize, bytes_max: usize) -> Result<bool, StatusCode> {
    match head_length(buffer, from) {
        Some(length) if length <= bytes_max => {
            let lines = memchr_iter(b'\n', &buffer[..length]).count();
            // The request line and the empty line are no fields.
            if lines > FIELDS_MAX + 2 { Err(StatusCode::REQUEST_HEADER_FIELDS_TOO_LARGE) } else { Ok(true) }
        }
        _ if buffer.len() > bytes_max => Err(StatusCode::REQUEST_HEADER_FIELDS_TOO_LARGE),
        _ if !may_be_http(buffer) => Err(StatusCode::BAD_REQUEST),
        _ => Ok(false),
    }
}

/// The length up to and including the first empty line, searching from the offset `from`.
fn head_length(buffer: &[u8], from: usize) -> Option<usize> {
    let mut line_ends = memchr_iter(b'\n', &buffer[from..]).map(|offset| from + offset);
    line_ends.find_map(|at| match buffer[at..] {
        [b'\n', b'\n', ..] => Some(at + 2),
        [b'\n', b'\r', b'\n', ..] => Some(at + 3),
        _ => None,
    })
}

/// Whether an incomplete head can still become a request. TLS and other protocols need not wait for the timeout.
fn may_be_http(buffer: &[u8]) -> bool {
    let request_line = buffer.iter().position(|byte| *byte == b'\n').map(|end| buffer[..end].trim_ascii_end());
    let has_version = |line: &[u8]| line.ends_with(b" HTTP/1.1") || line.ends_with(b" HTTP/1.0");
    buffer.first().is_none_or(u8::is_ascii_alphabetic) && request_line.is_none_or(has_version)
}

/// Percent-encodes the characters that some clients leave raw in a URL and that Pingora's parser rejects.
fn escape_target(buffer: BytesMut) -> BytesMut {
    let needs_escape = |byte: &u8| matches!(byte, b'"' | b'<' | b'>' | b'`');
    let (line, rest) = buffer.split_at(memchr(b'\n', &buffer).unwrap_or(0));
    if !line.iter().any(needs_escape) {
        return buffer;
    }
    let escape = |byte: &u8| if needs_escape(byte) { format!("%{byte:02X}").into_bytes() } else { vec![*byte] };
    line.iter().flat_map(escape).chain(rest.iter().copied()).collect()
}

/// Responds to a request that could not be read, and closes the connection.
async fn reject(
    client: &Client,
    listener: &ServiceListener,
    mut stream: Stream,
    status: StatusCode,
) -> Option<ReusableHttpStream> {
    client.shared.metrics.answered("-", status.as_u16());
    let reason = if status == StatusCode::REQUEST_TIMEOUT { reason::IDLE_TIMEOUT } else { reason::MALFORMED };
    let http = Some(HttpFields { head: None, status: status.as_u16(), grpc_status: None });
    Entry { reason: Some(reason), http, ..Entry::new(listener, &client.peer) }.write(&client.shared.access_logs);
    let response = format!("HTTP/1.1 {status}\r\ncontent-length: 0\r\nconnection: close\r\n\r\n");
    if let Ok(Ok(())) = timeout(DISCARD_MAX, stream.write_all(response.as_bytes())).await {
        close_gently(stream).await;
    }
    None
}

/// Ends a request whose response is missing or incomplete.
pub(super) async fn abort(session: ServerSession) {
    let ends_with_close = session.response_written().is_some_and(|head| {
        let is_framed =
            head.headers.contains_key(header::CONTENT_LENGTH) || head.headers.contains_key(header::TRANSFER_ENCODING);
        !is_framed && !head.status.is_informational()
    });
    match session {
        // Only a reset tells an HTTP/1.0 client that a body without a length is incomplete.
        ServerSession::H1(session) if ends_with_close => {
            let Some(mut transport) = Transport::from_stream(session.into_inner()) else { return };
            let _ = timeout(DISCARD_MAX, transport.flush()).await;
            transport.reset_on_drop();
        }
        mut session => session.shutdown().await,
    }
}

/// Closes a connection on which the client may still be sending. Closing with unread input sends a reset, which can
/// destroy the response before the client has read it.
pub(super) async fn close_gently(mut stream: Stream) {
    let discard = async {
        AsyncWriteExt::shutdown(&mut stream).await?;
        tokio::io::copy(&mut stream, &mut tokio::io::sink()).await
    };
    let _ = timeout(DISCARD_MAX, discard).await;
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn head_ends_at_the_first_empty_line() {
        assert_eq!(head_length(b"GET / HTTP/1.1\r\nhost: a\r\n\r\nbody\r\n\r\n", 0), Some(27));
        assert_eq!(head_length(b"GET / HTTP/1.1\nhost: a\n\n", 0), Some(24));
        assert_eq!(head_length(b"GET / HTTP/1.1\r\nhost: a\r\n\r", 0), None);
    }

    #[test]
    fn head_may_have_100_fields() {
        let head = |fields: usize| format!("GET / HTTP/1.1\r\n{}\r\nbody\n", "a: 1\r\n".repeat(fields));
        assert_eq!(has_whole_head(head(100).as_bytes(), 0, 4096), Ok(true));
        assert_eq!(has_whole_head(head(101).as_bytes(), 0, 4096), Err(StatusCode::REQUEST_HEADER_FIELDS_TOO_LARGE));
    }

    #[test]
    fn only_the_request_line_is_escaped() {
        let escaped = escape_target(BytesMut::from(&b"GET /?q=\"<a>\" HTTP/1.1\r\netag: \"1\"\r\n\r\n"[..]));
        assert_eq!(&escaped[..], b"GET /?q=%22%3Ca%3E%22 HTTP/1.1\r\netag: \"1\"\r\n\r\n");
    }
}
