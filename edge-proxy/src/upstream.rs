//! Backend connections and per-attempt timers: connect, response header and whole-request timeouts.
//!
//! Pingora has only a per-read timeout, which would also cut a stream that is briefly idle. So each connection keeps a
//! duplicate socket handle that a timer can shut down. The timer and the response race on one compare-and-set, so a
//! timer never closes a connection that has returned to the pool.

use async_trait::async_trait;
use nix::sys::socket::{setsockopt, sockopt};
use pingora::connectors::L4Connect;
use pingora::protocols::GetProxyDigest;
use pingora::protocols::l4::socket::SocketAddr;
use pingora::protocols::l4::stream::Stream;
use pingora::protocols::raw_connect::ProxyDigest;
use pingora::{Error, ErrorType, Result};
use std::io::ErrorKind;
use std::net::{Shutdown, TcpStream as StdTcpStream};
use std::os::fd::AsFd;
use std::sync::Arc;
use std::sync::atomic::{AtomicU8, Ordering};
use std::time::Duration;
use tokio::net::TcpStream;
use tokio::task::JoinHandle;
use tokio::time::Instant;

/// Opens connections with a timeout.
#[derive(Debug)]
pub(crate) struct Dialer {
    pub(crate) timeout: Duration,
}

/// A duplicate handle to a connection's socket.
struct SecondHandle(StdTcpStream);

#[async_trait]
impl L4Connect for Dialer {
    async fn connect(&self, address: &SocketAddr) -> Result<Stream> {
        let SocketAddr::Inet(address) = address else {
            return Error::e_explain(ErrorType::ConnectError, "only IP addresses are connected to");
        };
        let socket = match tokio::time::timeout(self.timeout, TcpStream::connect(address)).await {
            Ok(Ok(socket)) => socket,
            Ok(Err(error)) => {
                let kind = match error.kind() {
                    ErrorKind::ConnectionRefused => ErrorType::ConnectRefused,
                    ErrorKind::HostUnreachable | ErrorKind::NetworkUnreachable => ErrorType::ConnectNoRoute,
                    ErrorKind::TimedOut => ErrorType::ConnectTimedout,
                    _ => ErrorType::ConnectError,
                };
                return Err(Error::because(kind, "connecting", error));
            }
            Err(late) => return Err(Error::because(ErrorType::ConnectTimedout, "connecting", late)),
        };
        let second = socket.as_fd().try_clone_to_owned();
        let second = second.map_err(|e| Error::because(ErrorType::SocketError, "cannot duplicate the socket", e))?;
        let head = pingora::http::ResponseHeader::build(200, None)?;
        let mut stream = Stream::from(socket);
        stream.set_proxy_digest(ProxyDigest::new(Box::new(head), Some(Box::new(SecondHandle(second.into())))));
        Ok(stream)
    }
}

/// Sets `TCP_USER_TIMEOUT`, so the OS closes the connection if the peer accepts no data for `time`. This is needed
/// because Pingora keeps reading after a write times out, and no response timer runs until the request is fully sent.
pub(crate) fn bound_writes(connection: &ProxyDigest, time: Duration) -> std::io::Result<()> {
    let Some(handle) = second_handle(connection) else { return Ok(()) };
    let millis = u32::try_from(time.as_millis()).unwrap_or(u32::MAX);
    Ok(setsockopt(&handle.0, sockopt::TcpUserTimeout, &millis)?)
}

/// Whether the connection was closed by that timeout.
pub(crate) fn timed_out(error: &Error) -> bool {
    let cause = error.cause.as_ref().and_then(|c| c.downcast_ref::<std::io::Error>());
    cause.is_some_and(|e| e.kind() == ErrorKind::TimedOut)
}

fn second_handle(connection: &ProxyDigest) -> Option<&SecondHandle> {
    connection.user_data.as_ref().and_then(|d| d.downcast_ref::<SecondHandle>())
}

const WAITING: u8 = 0;
const ANSWERING: u8 = 1;
const DONE: u8 = 2;
const HEAD_LATE: u8 = 3;
const REQUEST_LATE: u8 = 4;

/// Which timer expired.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum ExpiredTimer {
    /// The response headers did not arrive within the per-try timeout.
    Head,
    /// The whole request took too long.
    Request,
}

/// The timers of one attempt. Dropping this stops them.
#[derive(Debug, Default)]
pub(crate) struct AttemptTimers {
    state: Arc<AtomicU8>,
    task: Option<JoinHandle<()>>,
}

impl AttemptTimers {
    /// Starts the timers on a connection. Does nothing if there is no deadline.
    pub(crate) fn start(
        &mut self,
        connection: Option<&Arc<ProxyDigest>>,
        head: Option<Instant>,
        request: Option<Instant>,
    ) {
        let Some(first) = head.into_iter().chain(request).min() else { return };
        let Some(connection) = connection.map(Arc::clone) else { return };
        let state = Arc::clone(&self.state);
        let run = async move {
            let end = |from: u8, to: u8| {
                let first = state.compare_exchange(from, to, Ordering::AcqRel, Ordering::Acquire).is_ok();
                if let (true, Some(handle)) = (first, second_handle(&connection)) {
                    // Fails only if the connection is already closed.
                    let _ = handle.0.shutdown(Shutdown::Both);
                }
                first
            };
            tokio::time::sleep_until(first).await;
            let late = if request == Some(first) { REQUEST_LATE } else { HEAD_LATE };
            if end(WAITING, late) {
                return;
            }
            if let Some(request) = request {
                tokio::time::sleep_until(request).await;
                end(ANSWERING, REQUEST_LATE);
            }
        };
        self.task = Some(tokio::spawn(run));
    }

    pub(crate) fn is_started(&self) -> bool {
        self.task.is_some()
    }

    /// Records that the response headers arrived. Returns false if a timer has already closed the connection.
    pub(crate) fn headers_received(&self) -> bool {
        self.state.compare_exchange(WAITING, ANSWERING, Ordering::AcqRel, Ordering::Acquire).is_ok()
            || self.state.load(Ordering::Acquire) < HEAD_LATE
    }

    /// Records that the response is complete, or no longer subject to the timeout.
    pub(crate) fn done(&self) {
        let _ = self.state.compare_exchange(ANSWERING, DONE, Ordering::AcqRel, Ordering::Acquire);
    }

    pub(crate) fn expired(&self) -> Option<ExpiredTimer> {
        match self.state.load(Ordering::Acquire) {
            HEAD_LATE => Some(ExpiredTimer::Head),
            REQUEST_LATE => Some(ExpiredTimer::Request),
            _ => None,
        }
    }
}

impl Drop for AttemptTimers {
    fn drop(&mut self) {
        if let Some(task) = self.task.take() {
            task.abort();
        }
    }
}
