//! Opens connections to one endpoint, and keeps the unused ones.

use crate::model::ClusterSpec;
use crate::transport::{self, Transport};
use bytes::Bytes;
use h2::client::SendRequest;
use pingora::protocols::Stream;
use socket2::{SockRef, TcpKeepalive};
use std::collections::VecDeque;
use std::io;
use std::net::SocketAddr;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::task::{Context, Poll, Waker};
use std::time::Duration;
use tokio::net::TcpStream;

/// Unused HTTP/1.1 connections that are kept per endpoint.
const IDLE_MAX: usize = 1_024;
/// Requests that share one HTTP/2 connection.
const STREAMS_PER_CONNECTION: usize = 100;
/// Unsent bytes that the OS may queue. With its default of megabytes, a slow backend would look like a stalled one.
const UNSENT_MAX: u32 = 128 * 1024;
/// Ends connections to a backend that vanished, which a stream without a timeout would otherwise never notice.
const KEEPALIVE: TcpKeepalive =
    TcpKeepalive::new().with_time(Duration::from_secs(15)).with_interval(Duration::from_secs(5)).with_retries(3);

/// Connects to `address`, with TLS if the cluster has it. `hostname` is the name that the address came from, or empty.
pub(crate) async fn connect(address: SocketAddr, hostname: &str, cluster: &ClusterSpec) -> io::Result<Transport> {
    let socket = TcpStream::connect(address).await?;
    socket.set_nodelay(true)?;
    SockRef::from(&socket).set_tcp_keepalive(&KEEPALIVE)?;
    SockRef::from(&socket).set_tcp_notsent_lowat(UNSENT_MAX)?;
    match &cluster.tls {
        None => Ok(Transport::plain(socket)),
        Some(tls) => Box::pin(tls.connect(socket, hostname)).await.map(Transport::tls),
    }
}

/// An HTTP/2 connection. Each request holds a clone.
#[derive(Debug, Clone)]
pub(crate) struct Multiplexed {
    pub(crate) sender: SendRequest<Bytes>,
    /// Its reference count is the number of requests, plus one for the pool.
    users: Arc<()>,
}

impl Multiplexed {
    pub(crate) async fn start(transport: Transport) -> Result<Self, h2::Error> {
        let mut builder = h2::client::Builder::new();
        // The connection's window exceeds those of all its streams, so a slow client cannot stall the others.
        builder.enable_push(false).initial_window_size(1 << 20).initial_connection_window_size(256 << 20);
        let (sender, driver) = builder
            .initial_max_send_streams(STREAMS_PER_CONNECTION)
            .handshake(transport.into_http2(Bytes::new()))
            .await?;
        tokio::spawn(driver);
        Ok(Self { sender, users: Arc::default() })
    }

    fn requests(&self) -> usize {
        Arc::strong_count(&self.users) - 1
    }

    fn is_open(&mut self) -> bool {
        !matches!(self.sender.poll_ready(&mut Context::from_waker(Waker::noop())), Poll::Ready(Err(_)))
    }
}

#[derive(Debug, Default)]
struct Connections {
    /// The settings with which these connections were opened.
    cluster: Option<Arc<ClusterSpec>>,
    /// With the time of their last use, oldest first.
    http1: VecDeque<(Stream, u64)>,
    http2: Vec<(Multiplexed, u64)>,
}

impl Connections {
    fn are_for(&self, cluster: &Arc<ClusterSpec>) -> bool {
        self.cluster.as_ref().is_some_and(|own| Arc::ptr_eq(own, cluster))
    }
}

#[derive(Debug, Default)]
pub(crate) struct Pool {
    connections: Mutex<Connections>,
    /// Held while an HTTP/2 connection is opened, so that a burst of requests shares it.
    pub(crate) opening: tokio::sync::Mutex<()>,
}

impl Pool {
    /// The connections for `cluster`. Those opened with other settings are closed.
    fn lock(&self, cluster: &Arc<ClusterSpec>) -> MutexGuard<'_, Connections> {
        let mut connections = self.connections.lock().unwrap_or_else(PoisonError::into_inner);
        if !connections.are_for(cluster) {
            *connections = Connections { cluster: Some(Arc::clone(cluster)), ..Connections::default() };
        }
        connections
    }

    pub(crate) fn take_http1(&self, cluster: &Arc<ClusterSpec>, now_ms: u64) -> Option<Stream> {
        loop {
            let (mut stream, used_ms) = self.lock(cluster).http1.pop_back()?;
            // In a large fleet, `Self::close_idle` runs seconds late, when the backend may already be closing.
            if is_recent(cluster, used_ms, now_ms) && transport::is_quiet(&mut stream) {
                return Some(stream);
            }
        }
    }

    pub(crate) fn put_http1(&self, cluster: &Arc<ClusterSpec>, stream: Stream, now_ms: u64) {
        // The settings may have changed during this request. `Self::lock` would then close the connections that were
        // opened with the new ones, so take the mutex directly and drop only this stream.
        let mut connections = self.connections.lock().unwrap_or_else(PoisonError::into_inner);
        if connections.are_for(cluster) && connections.http1.len() < IDLE_MAX {
            connections.http1.push_back((stream, now_ms));
        }
    }

    /// A connection with room for another request.
    pub(crate) fn take_http2(&self, cluster: &Arc<ClusterSpec>, now_ms: u64) -> Option<Multiplexed> {
        let mut connections = self.lock(cluster);
        connections.http2.retain_mut(|(connection, _)| connection.is_open());
        let has_room =
            |open: &Multiplexed| open.requests() < STREAMS_PER_CONNECTION.min(open.sender.current_max_send_streams());
        let (connection, used_ms) = connections.http2.iter_mut().find(|(connection, _)| has_room(connection))?;
        *used_ms = now_ms;
        Some(connection.clone())
    }

    pub(crate) fn put_http2(&self, cluster: &Arc<ClusterSpec>, connection: Multiplexed, now_ms: u64) {
        self.lock(cluster).http2.push((connection, now_ms));
    }

    /// Closes the connections that have been unused for the cluster's idle timeout.
    pub(crate) fn close_idle(&self, cluster: &Arc<ClusterSpec>, now_ms: u64) {
        if cluster.idle_timeout.is_none() {
            return;
        }
        let mut connections = self.lock(cluster);
        connections.http1.retain(|(_, used_ms)| is_recent(cluster, *used_ms, now_ms));
        connections.http2.retain_mut(|(connection, used_ms)| {
            if connection.requests() > 0 {
                *used_ms = now_ms;
            }
            is_recent(cluster, *used_ms, now_ms)
        });
    }
}

/// Whether a connection that was last used at `used_ms` is within the cluster's idle timeout.
pub(crate) fn is_recent(cluster: &ClusterSpec, used_ms: u64, now_ms: u64) -> bool {
    cluster.idle_timeout.is_none_or(|limit| Duration::from_millis(now_ms.saturating_sub(used_ms)) < limit)
}
