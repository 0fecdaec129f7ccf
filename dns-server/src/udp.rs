//! Answers UDP queries on one address. It has a thread with a blocking socket, which needs fewer system calls for each
//! query than a task would.

use crate::responder::Responder;
use anyhow::Context;
use nix::errno::Errno;
use nix::sys::socket::{MsgFlags, MultiHeaders, SockaddrStorage, recvmmsg, sendto};
use std::io::IoSliceMut;
use std::net::{SocketAddr, UdpSocket};
use std::num::NonZeroU32;
use std::os::fd::AsRawFd;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;
use tidegate_detector::gossip::task::Clock;
use tidegate_dns::rate_limit::{Admission, RateLimiter};
use tidegate_dns::{Transport, UDP_PAYLOAD_MAX};

/// The most queries that one system call receives.
const BATCH: usize = 16;
/// A longer query is cut short, and so gets FORMERR.
const QUERY_MAX: usize = UDP_PAYLOAD_MAX as usize;
/// The kernel drops queries while this buffer is full. It also caps the size, at `net.core.rmem_max`.
const RECEIVE_BUFFER: usize = 1 << 20;
/// How often an idle thread checks whether it must stop.
const STOP_CHECK: Duration = Duration::from_millis(250);

pub(crate) fn bind(address: SocketAddr) -> std::io::Result<UdpSocket> {
    let socket = UdpSocket::bind(address)?;
    socket.set_read_timeout(Some(STOP_CHECK))?;
    socket2::SockRef::from(&socket).set_recv_buffer_size(RECEIVE_BUFFER)?;
    Ok(socket)
}

/// Stops the thread when the task that owns it is dropped.
struct StopOnDrop(Arc<AtomicBool>);

impl Drop for StopOnDrop {
    fn drop(&mut self) {
        self.0.store(true, Ordering::Relaxed);
    }
}

/// Answers queries until it is dropped. A `rate_limit` of zero means none.
pub(crate) async fn serve(socket: UdpSocket, responder: Arc<Responder>, rate_limit: u32) -> anyhow::Result<()> {
    let stop = Arc::new(AtomicBool::new(false));
    let _stop_on_drop = StopOnDrop(Arc::clone(&stop));
    let limiter = NonZeroU32::new(rate_limit).map(|rate| RateLimiter::new(rate, fastrand::u64(..)));
    tokio::task::spawn_blocking(move || answer_until(&stop, &socket, &responder, limiter)).await?
}

fn answer_until(
    stop: &AtomicBool,
    socket: &UdpSocket,
    responder: &Responder,
    mut limiter: Option<RateLimiter>,
) -> anyhow::Result<()> {
    let clock = Clock::start();
    let mut batch = Batch::new();
    let mut response = Vec::new();
    while !stop.load(Ordering::Relaxed) {
        match batch.receive(socket) {
            Ok(()) => {}
            Err(Errno::EAGAIN | Errno::EINTR | Errno::ENOMEM | Errno::ENOBUFS) => continue,
            Err(error) => return Err(error).context("cannot receive UDP queries"),
        }
        let now = clock.now();
        for (datagram, buffer) in batch.datagrams.iter().zip(&batch.buffers) {
            let Some(source) = datagram.source else { continue };
            let transport = match limiter.as_mut().map(|limiter| limiter.admit(source.ip(), now)) {
                None | Some(Admission::Answer) => Transport::Udp,
                Some(Admission::Truncate) => {
                    responder.metrics.limit_truncated.inc();
                    Transport::LimitedUdp
                }
                Some(Admission::Drop) => {
                    responder.metrics.limit_dropped.inc();
                    continue;
                }
            };
            responder.respond(&buffer[..datagram.length], source.ip(), transport, &mut response);
            if !response.is_empty() {
                // A forged source may be unreachable, so an error is neither logged nor allowed to affect the other
                // responses. That is why they are not sent as a batch, which would end at its first error.
                // A full send buffer drops the response too, because waiting would stop every query.
                let _ = sendto(socket.as_raw_fd(), &response, &SockaddrStorage::from(source), MsgFlags::MSG_DONTWAIT);
            }
        }
    }
    Ok(())
}

/// The queries from one system call.
struct Batch {
    headers: MultiHeaders<SockaddrStorage>,
    buffers: [[u8; QUERY_MAX]; BATCH],
    /// Indexed like `buffers`.
    datagrams: Vec<Datagram>,
}

struct Datagram {
    length: usize,
    source: Option<SocketAddr>,
}

impl Batch {
    fn new() -> Self {
        let headers = MultiHeaders::preallocate(BATCH, None);
        Self { headers, buffers: [[0; QUERY_MAX]; BATCH], datagrams: Vec::with_capacity(BATCH) }
    }

    /// Waits for one query, and takes any others that have already arrived.
    fn receive(&mut self, socket: &UdpSocket) -> nix::Result<()> {
        self.datagrams.clear();
        let mut slices = self.buffers.each_mut().map(|buffer| [IoSliceMut::new(buffer)]);
        let received = recvmmsg(socket.as_raw_fd(), &mut self.headers, &mut slices, MsgFlags::MSG_WAITFORONE, None)?;
        for message in received {
            let source = message.address.as_ref().and_then(socket_address);
            self.datagrams.push(Datagram { length: message.bytes, source });
        }
        Ok(())
    }
}

fn socket_address(address: &SockaddrStorage) -> Option<SocketAddr> {
    let v4 = address.as_sockaddr_in().map(|address| SocketAddr::from(*address));
    v4.or_else(|| address.as_sockaddr_in6().map(|address| SocketAddr::from(*address)))
}
