//! Copies the bytes of a TCP session or WebSocket between a client and a backend, and logs the session when it ends.
//!
//! An orderly close tells the other side that it has received everything. So a session that is cut, by either side or
//! by the edge, ends with a reset of both connections.

use super::attempt::{Attempt, BACKEND_CHECK_INTERVAL};
use crate::access_log::Entry;
use crate::shared::Shared;
use crate::transport::{Transport, flush_both};
use bytes::Bytes;
use std::io;
use std::pin::Pin;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::task::{Context, Poll, ready};
use std::time::Duration;
use tidegate_proto::reason;
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf, copy, copy_bidirectional, split};
use tokio::time::sleep;

pub(crate) struct Pipe<'a> {
    pub(crate) shared: &'a Shared,
    pub(crate) attempt: &'a Attempt,
    pub(crate) idle_timeout: Option<Duration>,
    pub(crate) kind: PipeKind,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum PipeKind {
    /// One direction stays open after the other has ended. A verdict does not end it, because it may be a database's
    /// session with a write under way.
    Tcp,
    WebSocket,
}

/// The client's or the backend's connection.
pub(crate) struct PipeEnd {
    pub(crate) transport: Transport,
    /// Bytes that were already read from it.
    pub(crate) early_bytes: Bytes,
}

impl From<Transport> for PipeEnd {
    fn from(transport: Transport) -> Self {
        Self { transport, early_bytes: Bytes::new() }
    }
}

/// Writes the entry when dropped, so that a session is also logged if its task is cancelled.
struct PendingEntry<'a> {
    shared: &'a Shared,
    entry: Entry<'a>,
}

impl Drop for PendingEntry<'_> {
    fn drop(&mut self) {
        self.entry.write(&self.shared.access_logs);
    }
}

impl Pipe<'_> {
    /// Runs until the session ends, nothing moves for the idle timeout, or the backend is forbidden or dead.
    pub(crate) async fn run(&self, client: PipeEnd, backend: PipeEnd, entry: Entry<'_>) {
        let shared = self.shared;
        let mut pending = PendingEntry { shared, entry: Entry { reason: Some(reason::DRAINED), ..entry } };
        let from_client = Activity::new(shared.now_ms());
        let from_backend = Activity::new(shared.now_ms());
        let mut client = Side::new(client, shared, &from_client, &mut pending.entry.bytes_received);
        let mut backend = Side::new(backend, shared, &from_backend, &mut pending.entry.bytes_sent);
        let outcome = tokio::select! {
            () = self.transfer(&mut client, &mut backend) => None,
            cut = self.must_end(&from_client, &from_backend) => Some(cut),
        };
        let outcome = if client.has_failed {
            Some(reason::CLIENT_RESET)
        } else if backend.has_failed {
            Some(reason::BACKEND_RESET)
        } else {
            outcome
        };
        pending.entry.reason = outcome;
        if outcome != Some(reason::DRAINED) {
            flush_both(&mut client, &mut backend).await;
        }
        // As in Envoy, an idle session is closed in order. But it is also idle if one side has stopped reading.
        let is_delivered = *client.bytes_read == backend.bytes_written && *backend.bytes_read == client.bytes_written;
        let is_cut = match outcome {
            None => false,
            Some(reason::IDLE_TIMEOUT) => !is_delivered,
            Some(_) => true,
        };
        // A reset would discard the end of a complete transfer, which a slow reader has yet to receive.
        let is_drained = outcome == Some(reason::DRAINED);
        client.is_cut = is_drained || (is_cut && !client.is_shut_down);
        backend.is_cut = is_drained || (is_cut && !backend.is_shut_down);
    }

    /// Each side records its own errors.
    async fn transfer(&self, client: &mut Side<'_>, backend: &mut Side<'_>) {
        if self.kind == PipeKind::Tcp {
            let _ = copy_bidirectional(client, backend).await;
            return;
        }
        let (mut from_client, mut to_client) = split(client);
        let (mut from_backend, mut to_backend) = split(backend);
        tokio::select! {
            _ = copy(&mut from_client, &mut to_backend) => {}
            _ = copy(&mut from_backend, &mut to_client) => {}
        }
    }

    /// Waits until the edge must end the session, and returns the reason.
    async fn must_end(&self, client: &Activity, backend: &Activity) -> &'static str {
        while self.attempt.is_permitted(self.shared) {
            let now_ms = self.shared.now_ms();
            if self.kind == PipeKind::WebSocket && self.attempt.is_dead(self.shared, backend.awaited_for(now_ms)) {
                return reason::ENDPOINT_DOWN;
            }
            let idle = client.unread_for(now_ms).min(backend.unread_for(now_ms));
            if self.idle_timeout.is_some_and(|limit| idle >= limit) {
                return reason::IDLE_TIMEOUT;
            }
            sleep(BACKEND_CHECK_INTERVAL).await;
        }
        reason::DRAINED
    }
}

/// The reads from one connection.
struct Activity {
    last_read_ms: AtomicU64,
    /// A read is waiting for bytes. While the other side is slow to take them, none is.
    is_awaited: AtomicBool,
}

impl Activity {
    fn new(now_ms: u64) -> Self {
        Self { last_read_ms: AtomicU64::new(now_ms), is_awaited: AtomicBool::new(false) }
    }

    fn unread_for(&self, now_ms: u64) -> Duration {
        Duration::from_millis(now_ms.saturating_sub(self.last_read_ms.load(Ordering::Relaxed)))
    }

    fn awaited_for(&self, now_ms: u64) -> Duration {
        if self.is_awaited.load(Ordering::Relaxed) { self.unread_for(now_ms) } else { Duration::ZERO }
    }
}

/// A connection that records its traffic and its errors.
struct Side<'a> {
    end: PipeEnd,
    shared: &'a Shared,
    activity: &'a Activity,
    bytes_read: &'a mut u64,
    bytes_written: u64,
    /// The other side has ended in order, and all its bytes were written here.
    is_shut_down: bool,
    has_failed: bool,
    /// Whether dropping it resets the connection. This starts as true, in case the task is cancelled.
    is_cut: bool,
}

impl<'a> Side<'a> {
    fn new(end: PipeEnd, shared: &'a Shared, activity: &'a Activity, bytes_read: &'a mut u64) -> Self {
        Self {
            end,
            shared,
            activity,
            bytes_read,
            bytes_written: 0,
            is_shut_down: false,
            has_failed: false,
            is_cut: true,
        }
    }

    fn record<T>(&mut self, result: io::Result<T>) -> Poll<io::Result<T>> {
        self.has_failed |= result.is_err();
        Poll::Ready(result)
    }
}

impl Drop for Side<'_> {
    fn drop(&mut self) {
        if self.is_cut {
            self.end.transport.reset_on_drop();
        }
    }
}

impl AsyncRead for Side<'_> {
    fn poll_read(self: Pin<&mut Self>, cx: &mut Context<'_>, into: &mut ReadBuf<'_>) -> Poll<io::Result<()>> {
        let side = self.get_mut();
        let before = into.filled().len();
        if side.end.early_bytes.is_empty() {
            let read = Pin::new(&mut side.end.transport).poll_read(cx, into);
            side.activity.is_awaited.store(read.is_pending(), Ordering::Relaxed);
            let read = ready!(read);
            ready!(side.record(read))?;
        } else {
            let length = side.end.early_bytes.len().min(into.remaining());
            into.put_slice(&side.end.early_bytes.split_to(length));
        }
        let count = into.filled().len() - before;
        // The OS reports a reset only once. If a write got that error, reads then look like an orderly close.
        if count == 0 && side.end.transport.has_failed_write() {
            return side.record(Err(io::ErrorKind::ConnectionReset.into()));
        }
        *side.bytes_read += count as u64;
        side.activity.last_read_ms.store(side.shared.now_ms(), Ordering::Relaxed);
        Poll::Ready(Ok(()))
    }
}

impl AsyncWrite for Side<'_> {
    fn poll_write(mut self: Pin<&mut Self>, cx: &mut Context<'_>, data: &[u8]) -> Poll<io::Result<usize>> {
        let written = ready!(Pin::new(&mut self.end.transport).poll_write(cx, data));
        self.bytes_written += written.as_ref().map_or(0, |count| *count as u64);
        self.record(written)
    }

    fn poll_flush(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        let flushed = ready!(Pin::new(&mut self.end.transport).poll_flush(cx));
        self.record(flushed)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        let closed = ready!(Pin::new(&mut self.end.transport).poll_shutdown(cx));
        self.is_shut_down = closed.is_ok();
        self.record(closed)
    }
}
