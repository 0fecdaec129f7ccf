//! One request on an HTTP/1.1 connection to a backend.
//!
//! Pingora's session takes a copy of the request head, and holds a read buffer while it waits. Most requests need it
//! only to parse the response. Their head is written here, and the session starts when the backend has responded.

use super::Progress;
use crate::added_headers::AddedHeaders;
use crate::transport::{self, Transport};
use http::{Method, Version, header};
use pingora::http::RequestHeader;
use pingora::protocols::Stream;
use pingora::protocols::http::HttpTask;
use pingora::protocols::http::v1::client::{HttpSession, http_req_header_to_wire};
use pingora::{Error, ErrorType, OrErr, Result};
use std::future::poll_fn;
use std::pin::pin;
use std::task::{Context, Poll};
use std::time::Duration;
use tokio::io::AsyncWriteExt;
use tokio::time::{Instant, timeout_at};

const LINE_END: &[u8] = b"\r\n";

pub(super) struct Http1Request {
    /// The connection, until the session takes it.
    stream: Option<Stream>,
    session: Option<Box<HttpSession>>,
    /// While a part of the body is queued: when the backend must have read it.
    send_deadline: Option<Instant>,
}

impl Http1Request {
    pub(super) fn new(stream: Stream) -> Self {
        Self { stream: Some(stream), session: None, send_deadline: None }
    }

    /// Pingora's session, which the first call starts.
    fn session(&mut self) -> Result<&mut HttpSession> {
        if let Some(stream) = self.stream.take() {
            self.session = Some(Box::new(HttpSession::new(stream)));
        }
        self.session.as_deref_mut().ok_or_else(|| Error::explain(ErrorType::InternalError, "there is no connection"))
    }

    /// Returns `None` if the session has not started, and so no response has arrived.
    pub(super) fn into_session(self) -> Option<Box<HttpSession>> {
        self.session
    }

    pub(super) fn is_upgraded(&self) -> bool {
        self.session.as_ref().is_some_and(|session| session.was_upgraded())
    }

    pub(super) async fn send_head(&mut self, head: &RequestHeader, added: &AddedHeaders, has_body: bool) -> Result<()> {
        if !session_needs_head(head, has_body)
            && let Some(stream) = &mut self.stream
        {
            return write_head(stream, head, added).await;
        }
        let mut head = Box::new(head.clone());
        head.set_version(Version::HTTP_11);
        for (name, value) in added.fields() {
            head.append_header(name, value)?;
        }
        if has_body && !head.headers.contains_key(header::CONTENT_LENGTH) {
            head.insert_header(header::TRANSFER_ENCODING, "chunked")?;
        }
        let session = self.session()?;
        session.write_request_header(head).await.map(drop)
    }

    /// Sends a part of the body, and queues what the backend does not take at once. The backend must read the queued
    /// bytes within `limit`.
    pub(super) async fn send_body(&mut self, data: &[u8], end: bool, limit: Duration) -> Result<()> {
        let session = self.session()?;
        transport_of(session)?.queue_writes(true);
        let written = write_body(session, data, end).await;
        let transport = transport_of(session)?;
        transport.queue_writes(false);
        if written.is_ok() && transport.has_queue() {
            self.send_deadline = Some(Instant::now() + limit);
        }
        written
    }

    pub(super) fn is_sending(&self) -> bool {
        self.send_deadline.is_some()
    }

    /// Waits for the next part of the response, and sends the queued body meanwhile. This is cancel-safe.
    pub(super) async fn next(&mut self) -> Progress {
        let (Some(deadline), Some(session)) = (self.send_deadline, &mut self.session) else {
            return Progress::Response(self.read().await);
        };
        let in_time = timeout_at(deadline, poll_fn(|cx| poll_both_ways(session, cx))).await;
        let in_time = in_time.or_err(ErrorType::WriteTimedout, "the backend stopped reading");
        let progress = in_time.unwrap_or_else(|error| Progress::Sent(Err(error)));
        if matches!(progress, Progress::Sent(_)) {
            self.send_deadline = None;
        }
        progress
    }

    async fn read(&mut self) -> Result<HttpTask> {
        if let Some(stream) = &self.stream {
            transport::readable(stream).await;
        }
        let session = self.session()?;
        session.read_response_task().await
    }
}

fn transport_of(session: &HttpSession) -> Result<&Transport> {
    Transport::of(session.stream()).ok_or_else(|| Error::explain(ErrorType::InternalError, "an unknown connection"))
}

async fn write_body(session: &mut HttpSession, data: &[u8], end: bool) -> Result<()> {
    // An empty chunk would end the body.
    if !data.is_empty() {
        session.write_body(data).await?;
    }
    if end { session.finish_body().await.map(drop) } else { Ok(()) }
}

/// Reading also sends the queue. The read starts again each time, because it borrows the whole session.
fn poll_both_ways(session: &mut HttpSession, cx: &mut Context<'_>) -> Poll<Progress> {
    // A backend that always has more to say must not hold up the upload.
    if let Poll::Ready(sent) = poll_sent(session) {
        return Poll::Ready(Progress::Sent(sent));
    }
    if let Poll::Ready(task) = pin!(session.read_response_task()).poll(cx) {
        return Poll::Ready(Progress::Response(task));
    }
    poll_sent(session).map(Progress::Sent)
}

fn poll_sent(session: &HttpSession) -> Poll<Result<()>> {
    let transport = transport_of(session)?;
    if transport.has_failed_write() {
        return Poll::Ready(Error::e_explain(ErrorType::WriteError, "cannot send the request body"));
    }
    if transport.has_queue() { Poll::Pending } else { Poll::Ready(Ok(())) }
}

/// Whether the head must be changed for HTTP/1.1, or Pingora's session must know it. The session uses it to frame the
/// request's body, to expect no body after `HEAD`, to accept an upgrade, and to decide on reuse.
fn session_needs_head(head: &RequestHeader, has_body: bool) -> bool {
    has_body
        || head.version != Version::HTTP_11
        || head.method == Method::HEAD
        || head.headers.contains_key(header::UPGRADE)
        || head.headers.contains_key(header::CONNECTION)
}

async fn write_head(stream: &mut Stream, head: &RequestHeader, added: &AddedHeaders) -> Result<()> {
    let Some(mut bytes) = http_req_header_to_wire(head) else {
        return Error::e_explain(ErrorType::InvalidHTTPHeader, "the request target has a forbidden byte");
    };
    // The added fields go before the empty line that ends the head.
    bytes.truncate(bytes.len() - LINE_END.len());
    for (name, value) in added.fields() {
        bytes.extend_from_slice(name.as_ref());
        bytes.extend_from_slice(b": ");
        bytes.extend_from_slice(value.as_bytes());
        bytes.extend_from_slice(LINE_END);
    }
    bytes.extend_from_slice(LINE_END);
    stream.write_all(&bytes).await.or_err(ErrorType::WriteError, "cannot send the request head")?;
    stream.flush().await.or_err(ErrorType::WriteError, "cannot send the request head")
}
