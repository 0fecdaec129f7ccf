//! A plain or TLS connection, in the form that Pingora's sessions need.
//!
//! Pingora's own stream holds a 64 KiB read buffer for its whole life, and its TLS cannot verify SPIFFE IDs or reload
//! CAs. This one holds no buffer while it is idle.

use async_trait::async_trait;
use bytes::{Buf, Bytes, BytesMut};
use pingora::protocols::raw_connect::ProxyDigest;
use pingora::protocols::{
    ALPN, GetProxyDigest, GetSocketDigest, GetTimingDigest, Peek, Shutdown, SocketDigest, Ssl, Stream, TimingDigest,
    UniqueID,
};
use socket2::SockRef;
use std::io;
use std::mem::MaybeUninit;
use std::os::fd::AsRawFd;
use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::task::{Context, Poll, Waker, ready};
use std::time::Duration;
use tokio::io::{AsyncRead, AsyncWrite, AsyncWriteExt, ReadBuf};
use tokio::net::TcpStream;
use tokio_rustls::TlsStream;

/// Small writes are collected up to this size, which is also the largest TLS record.
const COLLECT_MAX: usize = 16 * 1024;
/// How long a peer that reads nothing can delay the close of its connection.
const CLOSE_MAX: Duration = Duration::from_secs(1);

#[derive(Debug)]
enum Socket {
    Plain(TcpStream),
    Tls(Box<TlsStream<TcpStream>>),
}

/// Calls a poll method on whichever stream a [`Socket`] holds.
macro_rules! on_socket {
    ($socket:expr, $method:ident($($argument:expr),*)) => {
        match &mut $socket {
            Socket::Plain(stream) => Pin::new(stream).$method($($argument),*),
            Socket::Tls(stream) => Pin::new(&mut **stream).$method($($argument),*),
        }
    };
}

#[derive(Debug)]
pub(crate) struct Transport {
    socket: Socket,
    /// Written, but not yet sent, so that a response's head and body need one system call.
    collected: BytesMut,
    /// Something was written since the last flush. TLS has a buffer of its own.
    needs_flush: bool,
    /// `Some` exactly on an HTTP/2 connection. It holds the bytes that were read to detect the protocol, until they
    /// have been read again.
    http2_start: Option<Bytes>,
    /// On HTTP/2: whether other tasks have had their turn since the last flush.
    has_yielded: bool,
    /// A flush before a read failed. That read does not report the error.
    has_failed_write: bool,
    /// See [`Self::queue_writes`]. Pingora's session lends its stream only as a shared reference.
    queues_writes: AtomicBool,
    /// A write has been queued since the last complete flush.
    has_queue: bool,
}

impl Transport {
    pub(crate) fn plain(socket: TcpStream) -> Self {
        Self::new(Socket::Plain(socket))
    }

    pub(crate) fn tls(stream: impl Into<TlsStream<TcpStream>>) -> Self {
        Self::new(Socket::Tls(Box::new(stream.into())))
    }

    fn new(socket: Socket) -> Self {
        Self {
            socket,
            collected: BytesMut::new(),
            needs_flush: false,
            http2_start: None,
            has_yielded: false,
            has_failed_write: false,
            queues_writes: AtomicBool::new(false),
            has_queue: false,
        }
    }

    /// Marks this connection as HTTP/2. `start` is read again first.
    pub(crate) fn into_http2(self, start: Bytes) -> Self {
        Self { http2_start: Some(start), ..self }
    }

    /// Takes a connection back from Pingora. Returns `None` for another kind of stream, which the edge never makes.
    pub(crate) fn from_stream(stream: Stream) -> Option<Self> {
        stream.into_any().downcast::<Self>().ok().map(|transport| *transport)
    }

    /// Looks at a connection that Pingora holds.
    pub(crate) fn of(stream: &Stream) -> Option<&Self> {
        stream.as_any().downcast_ref()
    }

    /// While this is on, a write that would have to wait is queued instead, and later reads send it. The queue has no
    /// limit, so the caller must write no more until [`Self::has_queue`] is false.
    pub(crate) fn queue_writes(&self, is_on: bool) {
        self.queues_writes.store(is_on, Ordering::Relaxed);
    }

    pub(crate) fn has_queue(&self) -> bool {
        self.has_queue
    }

    pub(crate) fn has_failed_write(&self) -> bool {
        self.has_failed_write
    }

    /// Makes the peer see a reset instead of an orderly close. Unsent bytes are discarded.
    pub(crate) fn reset_on_drop(&self) {
        let _ = SockRef::from(self.tcp()).set_linger(Some(Duration::ZERO));
    }

    fn tcp(&self) -> &TcpStream {
        match &self.socket {
            Socket::Plain(socket) => socket,
            Socket::Tls(stream) => stream.get_ref().0,
        }
    }

    fn write_or_collect(&mut self, cx: &mut Context<'_>, data: &[u8]) -> Poll<io::Result<usize>> {
        self.needs_flush = true;
        if self.collected.len() + data.len() > COLLECT_MAX {
            ready!(self.send_collected(cx))?;
        }
        if data.len() >= COLLECT_MAX {
            return on_socket!(self.socket, poll_write(cx, data));
        }
        if self.collected.is_empty() {
            self.collected.reserve(data.len().max(2048));
        }
        self.collected.extend_from_slice(data);
        Poll::Ready(Ok(data.len()))
    }

    fn send_all(&mut self, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        // The runtime runs an HTTP/2 connection right after the stream that woke it. Letting the other ready streams
        // go first sends all their frames with one system call.
        if self.http2_start.is_some() && !self.collected.is_empty() && !self.has_yielded {
            self.has_yielded = true;
            cx.waker().wake_by_ref();
            return Poll::Pending;
        }
        ready!(self.send_collected(cx))?;
        self.has_yielded = false;
        let flushed = ready!(on_socket!(self.socket, poll_flush(cx)));
        self.needs_flush = false;
        self.has_queue = false;
        Poll::Ready(flushed)
    }

    fn send_collected(&mut self, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        while !self.collected.is_empty() {
            match ready!(on_socket!(self.socket, poll_write(cx, &self.collected)))? {
                0 => return Poll::Ready(Err(io::ErrorKind::WriteZero.into())),
                count if count == self.collected.len() => self.collected = BytesMut::new(),
                count => self.collected.advance(count),
            }
        }
        Poll::Ready(Ok(()))
    }
}

/// Appends the next bytes to `buffer` and returns their number. Nothing is allocated during the wait.
pub(crate) async fn read_more(stream: &mut (impl AsyncRead + Unpin), buffer: &mut BytesMut) -> io::Result<usize> {
    std::future::poll_fn(|cx| {
        let mut space = [MaybeUninit::uninit(); COLLECT_MAX];
        let mut read = ReadBuf::uninit(&mut space);
        ready!(Pin::new(&mut *stream).poll_read(cx, &mut read))?;
        buffer.extend_from_slice(read.filled());
        Poll::Ready(Ok(read.filled().len()))
    })
    .await
}

/// Waits until a read may find something. On a TLS connection it returns at once, because TLS has a buffer of its own.
pub(crate) async fn readable(stream: &Stream) {
    let Some(transport) = Transport::of(stream) else { return };
    if let Socket::Plain(socket) = &transport.socket {
        // The read that follows reports any error.
        let _ = std::future::poll_fn(|cx| socket.poll_read_ready(cx)).await;
    }
}

/// Sends what a relay has written to both sides. When one side fails, its last bytes may still wait for the other.
pub(crate) async fn flush_both(first: &mut (impl AsyncWrite + Unpin), second: &mut (impl AsyncWrite + Unpin)) {
    let _ = tokio::time::timeout(CLOSE_MAX, async { tokio::join!(first.flush(), second.flush()) }).await;
}

/// Whether the peer has neither closed an unused connection nor sent anything on it.
pub(crate) fn is_quiet(stream: &mut (impl AsyncRead + Unpin)) -> bool {
    let mut cx = Context::from_waker(Waker::noop());
    let mut one_byte = [0];
    Pin::new(stream).poll_read(&mut cx, &mut ReadBuf::new(&mut one_byte)).is_pending()
}

impl AsyncRead for Transport {
    fn poll_read(mut self: Pin<&mut Self>, cx: &mut Context<'_>, into: &mut ReadBuf<'_>) -> Poll<io::Result<()>> {
        if let Some(start) = self.http2_start.as_mut().filter(|start| !start.is_empty()) {
            into.put_slice(&start.split_to(start.len().min(into.remaining())));
            return Poll::Ready(Ok(()));
        }
        // Pingora does not flush a body of known length before its end, but the peer must not wait for a slow one. The
        // next write reports any error.
        if self.needs_flush && self.http2_start.is_none() {
            let flushed = self.as_mut().poll_flush(cx);
            self.has_failed_write |= matches!(flushed, Poll::Ready(Err(_)));
        }
        match on_socket!(self.socket, poll_read(cx, into)) {
            // Many servers end TLS without announcing it. As in plain text, a truncated body is then detected only if
            // it has a length or is chunked.
            Poll::Ready(Err(error)) if error.kind() == io::ErrorKind::UnexpectedEof => Poll::Ready(Ok(())),
            other => other,
        }
    }
}

impl AsyncWrite for Transport {
    fn poll_write(mut self: Pin<&mut Self>, cx: &mut Context<'_>, data: &[u8]) -> Poll<io::Result<usize>> {
        let written = self.write_or_collect(cx, data);
        if written.is_pending() && *self.queues_writes.get_mut() {
            self.collected.extend_from_slice(data);
            self.has_queue = true;
            return Poll::Ready(Ok(data.len()));
        }
        written
    }

    fn poll_flush(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        let flushed = self.send_all(cx);
        if flushed.is_pending() && *self.queues_writes.get_mut() {
            self.has_queue = true;
            return Poll::Ready(Ok(()));
        }
        flushed
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        ready!(self.send_collected(cx))?;
        on_socket!(self.socket, poll_shutdown(cx))
    }
}

#[async_trait]
impl Shutdown for Transport {
    async fn shutdown(&mut self) {
        let _ = tokio::time::timeout(CLOSE_MAX, AsyncWriteExt::shutdown(self)).await;
    }
}

impl UniqueID for Transport {
    fn id(&self) -> i32 {
        self.tcp().as_raw_fd()
    }
}

impl Ssl for Transport {
    fn selected_alpn_proto(&self) -> Option<ALPN> {
        self.http2_start.as_ref().map(|_| ALPN::H2)
    }
}

impl GetTimingDigest for Transport {
    fn get_timing_digest(&self) -> Vec<Option<TimingDigest>> {
        Vec::new()
    }
}

impl GetProxyDigest for Transport {
    fn get_proxy_digest(&self) -> Option<Arc<ProxyDigest>> {
        None
    }
}

impl GetSocketDigest for Transport {
    fn get_socket_digest(&self) -> Option<Arc<SocketDigest>> {
        None
    }
}

impl Peek for Transport {}
