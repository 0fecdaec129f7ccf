//! Serves one client connection: detects HTTP/2, and reads HTTP/1 request heads within a time and size limit.
//!
//! Pingora limits only each single read, so a client that sends a byte now and then could hold a connection for ever.
//! Heads are therefore read here, and Pingora parses them once they are complete.

use super::ListenerProxy;
use bytes::{Buf, BytesMut};
use http::StatusCode;
use pingora::apps::ServerApp;
use pingora::protocols::http::ServerSession;
use pingora::protocols::{GetSocketDigest, SocketDigest, Stream, l4};
use std::os::fd::AsRawFd;
use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;
use tokio::sync::watch;
use tokio::time::{sleep, timeout};
use tokio_util::sync::CancellationToken;

/// Largest request line and headers, in bytes. This is Envoy's default.
pub(super) const HEAD_MAX: usize = 60 * 1024;
/// How long a connection may stay open between requests. This is Envoy's default.
pub(super) const IDLE_MAX: Duration = Duration::from_secs(3_600);
/// How long a new connection may stay silent.
const FIRST_REQUEST_MAX: Duration = Duration::from_secs(60);
/// How long unread input is discarded before a close.
const DISCARD_MAX: Duration = Duration::from_secs(1);
const HTTP2_PREFACE: &[u8] = b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n";

/// Serves requests until the connection ends. `stopping` lets requests in flight finish but allows no more after them,
/// and `close_idle` ends the wait for a next request.
pub(crate) async fn serve(
    proxy: Arc<ListenerProxy>,
    socket: TcpStream,
    mut stopping: watch::Receiver<bool>,
    close_idle: CancellationToken,
) {
    let mut close_idle = pin!(close_idle.cancelled());
    let is_http2 = tokio::select! {
        biased;
        detected = timeout(FIRST_REQUEST_MAX, starts_with_preface(&socket)) => detected,
        () = &mut close_idle => return,
    };
    let Ok(Ok(is_http2)) = is_http2 else { return };
    let _ = socket.set_nodelay(true);
    let digest = SocketDigest::from_raw_fd(socket.as_raw_fd());
    let mut stream = l4::stream::Stream::from(socket);
    stream.set_socket_digest(digest);
    let mut stream: Stream = Box::new(stream);
    if is_http2 {
        // Pingora sends GOAWAY when the value changes, so it must also notice a change that has already happened.
        if *stopping.borrow_and_update() {
            stopping.mark_changed();
        }
        proxy.process_new(stream, &stopping).await;
        return;
    }
    let mut buffer = BytesMut::new();
    loop {
        while !skip_empty_lines(&mut buffer) {
            buffer.reserve(1024);
            tokio::select! {
                biased;
                read = timeout(IDLE_MAX, stream.read_buf(&mut buffer)) => if !matches!(read, Ok(Ok(1..))) { return },
                () = &mut close_idle => return,
            }
        }
        let limit = proxy.settings.load().headers_timeout.unwrap_or(IDLE_MAX);
        let head = timeout(limit, read_head(&mut stream, &mut buffer)).await;
        if let Err(status) = head.unwrap_or(Err(StatusCode::REQUEST_TIMEOUT)) {
            return reject(&proxy, stream, status).await;
        }
        let mut session = ServerSession::new_http1(stream);
        session.set_pipelining_enabled(true);
        session.set_pipelined_prefix(escape_target(buffer));
        if !matches!(session.read_request().await, Ok(true)) {
            let ServerSession::H1(session) = session else { return };
            return reject(&proxy, session.into_inner(), StatusCode::BAD_REQUEST).await;
        }
        let Some(reusable) = Box::pin(proxy.serve_request(session, &stopping)).await else { return };
        let (next, pipelined) = reusable.into_parts();
        (stream, buffer) = (next, pipelined.unwrap_or_default());
    }
}

/// Removes the empty lines that some clients send after a body. Returns whether anything remains.
fn skip_empty_lines(buffer: &mut BytesMut) -> bool {
    buffer.advance(buffer.iter().take_while(|byte| matches!(byte, b'\r' | b'\n')).count());
    !buffer.is_empty()
}

async fn starts_with_preface(socket: &TcpStream) -> std::io::Result<bool> {
    let mut start = [0; HTTP2_PREFACE.len()];
    loop {
        let count = socket.peek(&mut start).await?;
        if count == 0 || count == start.len() || !HTTP2_PREFACE.starts_with(&start[..count]) {
            return Ok(start == HTTP2_PREFACE);
        }
        // A peek cannot wait for more bytes than have already arrived.
        sleep(Duration::from_millis(10)).await;
    }
}

/// Reads until `buffer` holds a whole request head. Fails with the status to respond with.
async fn read_head(stream: &mut Stream, buffer: &mut BytesMut) -> Result<(), StatusCode> {
    let mut searched: usize = 0;
    loop {
        match head_length(buffer, searched.saturating_sub(2)) {
            Some(length) if length <= HEAD_MAX => return Ok(()),
            _ if buffer.len() > HEAD_MAX => return Err(StatusCode::REQUEST_HEADER_FIELDS_TOO_LARGE),
            _ if !may_be_http(buffer) => return Err(StatusCode::BAD_REQUEST),
            _ => searched = buffer.len(),
        }
        buffer.reserve(buffer.len().max(1024));
        if !matches!(stream.read_buf(buffer).await, Ok(1..)) {
            return Err(StatusCode::BAD_REQUEST);
        }
    }
}

/// The length up to and including the first empty line, searching from the offset `from`.
fn head_length(buffer: &[u8], from: usize) -> Option<usize> {
    (from..buffer.len()).find_map(|at| match buffer[at..] {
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
    let (line, rest) = buffer.split_at(buffer.iter().position(|byte| *byte == b'\n').unwrap_or(0));
    if !line.iter().any(needs_escape) {
        return buffer;
    }
    let escape = |byte: &u8| if needs_escape(byte) { format!("%{byte:02X}").into_bytes() } else { vec![*byte] };
    line.iter().flat_map(escape).chain(rest.iter().copied()).collect()
}

/// Responds to a request that could not be read, and closes the connection.
async fn reject(proxy: &ListenerProxy, mut stream: Stream, status: StatusCode) {
    proxy.shared.metrics.answered("-", status.as_u16());
    let response = format!("HTTP/1.1 {status}\r\ncontent-length: 0\r\nconnection: close\r\n\r\n");
    if let Ok(Ok(())) = timeout(DISCARD_MAX, stream.write_all(response.as_bytes())).await {
        close_gently(stream).await;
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
    fn only_the_request_line_is_escaped() {
        let escaped = escape_target(BytesMut::from(&b"GET /?q=\"<a>\" HTTP/1.1\r\netag: \"1\"\r\n\r\n"[..]));
        assert_eq!(&escaped[..], b"GET /?q=%22%3Ca%3E%22 HTTP/1.1\r\netag: \"1\"\r\n\r\n");
    }
}
