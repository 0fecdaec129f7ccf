//! Opens and closes listening sockets as the control plane directs, and accepts connections.
//!
//! Each listener has its own proxy and shutdown signal, so one can be removed without affecting the others. Connections
//! over a fixed limit are refused, to avoid running out of file descriptors.

use crate::accept::{Peer, Source};
use crate::access_log::{Entry, HttpFields};
use crate::limits::ConnectionAdmission;
use crate::model::{ListenerSpec, Protocol, ServiceListener};
use crate::proxy::Client;
use crate::proxy::connection::{self, Drain};
use crate::shared::Shared;
use crate::{accept, tcp};
use arc_swap::ArcSwap;
use std::collections::BTreeMap;
use std::io::{self, ErrorKind};
use std::net::SocketAddr;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;
use tidegate_proto::limits::{ADDRESS, CLIENT_CONNECTIONS};
use tokio::net::{TcpListener, TcpSocket, TcpStream};
use tokio::sync::watch;
use tokio::time::{Instant, timeout_at};
use tokio_util::task::TaskTracker;

/// Maximum concurrent client connections across all listeners.
const CONNECTIONS_MAX: usize = 20_000;
const BACKLOG: u32 = 4_096;
/// How long a connection beyond its client's limit stays open: enough for a distant client's handshake and one request.
const EXCESS_LIFETIME: Duration = Duration::from_secs(2);

struct RunningListener {
    /// The configured address. It differs from `bound` if its port is 0.
    wanted: SocketAddr,
    bound: SocketAddr,
    /// `true` stops the listener. `false` ends its current connections after their requests, but keeps it listening.
    stop: watch::Sender<bool>,
    proxy: Proxy,
}

pub(crate) struct Listeners {
    shared: Arc<Shared>,
    overrides: BTreeMap<String, SocketAddr>,
    /// Use `SO_REUSEPORT`, so a predecessor or replacement process can listen on the same addresses.
    reuse_port: bool,
    running: Mutex<BTreeMap<String, RunningListener>>,
    connections: Arc<AtomicUsize>,
    pub(crate) tasks: TaskTracker,
}

/// A socket that is bound but not yet served. Connections wait in its accept queue.
pub(crate) struct BoundSocket {
    spec: ListenerSpec,
    address: SocketAddr,
    listener: TcpListener,
}

impl BoundSocket {
    pub(crate) fn name(&self) -> &str {
        &self.spec.name
    }
}

impl Listeners {
    pub(crate) fn new(shared: Arc<Shared>, overrides: BTreeMap<String, SocketAddr>, reuse_port: bool) -> Self {
        Self {
            shared,
            overrides,
            reuse_port,
            running: Mutex::default(),
            connections: Arc::default(),
            tasks: TaskTracker::new(),
        }
    }

    fn wanted(&self, spec: &ListenerSpec) -> SocketAddr {
        self.overrides.get(&spec.name).copied().unwrap_or(spec.address)
    }

    /// Binds the listeners that are not bound yet, and returns an error message for each failure. Nothing is served
    /// until [`Listeners::reconcile`].
    pub(crate) fn bind(
        &self,
        wanted: &BTreeMap<String, ListenerSpec>,
        waiting: &[BoundSocket],
    ) -> (Vec<BoundSocket>, Vec<String>) {
        let running = self.running.lock().unwrap_or_else(PoisonError::into_inner);
        let mut bound = Vec::new();
        let mut unbound = Vec::new();
        for spec in wanted.values() {
            let address = self.wanted(spec);
            let waits = waiting.iter().any(|socket| socket.name() == spec.name && socket.address == address);
            if waits || running.get(&spec.name).is_some_and(|r| r.wanted == address) {
                continue;
            }
            match bind(address, self.reuse_port).and_then(|socket| socket.listen(BACKLOG)) {
                Ok(listener) => bound.push(BoundSocket { spec: spec.clone(), address, listener }),
                Err(error) => unbound.push(bind_error(spec, address, &error)),
            }
        }
        (bound, unbound)
    }

    /// Explains why `spec` cannot be bound. A port that one of the `current` listeners uses counts as available,
    /// because it becomes free when that listener is replaced.
    pub(crate) fn unavailable(&self, spec: &ListenerSpec, current: &BTreeMap<String, ListenerSpec>) -> Option<String> {
        let address = self.wanted(spec);
        let error = bind(address, self.reuse_port).err()?;
        let is_ours =
            |own: SocketAddr| own == address || (own.port() == address.port() && error.kind() == ErrorKind::AddrInUse);
        let will_be_freed = current.values().any(|own| is_ours(self.wanted(own)));
        if will_be_freed { None } else { Some(bind_error(spec, address, &error)) }
    }

    /// Starts and stops listeners to match `wanted`.
    pub(crate) fn reconcile(&self, wanted: &BTreeMap<String, ListenerSpec>, bound: Vec<BoundSocket>) {
        let mut running = self.running.lock().unwrap_or_else(PoisonError::into_inner);
        for BoundSocket { spec, address, listener } in bound {
            match self.start(&spec, address, listener) {
                Ok(new) => {
                    tracing::info!(listener = spec.name, address = %new.bound, "listening");
                    if let Some(old) = running.insert(spec.name.clone(), new) {
                        retire(&old);
                    }
                }
                Err(error) => tracing::error!(listener = spec.name, %error, "cannot start the listener"),
            }
        }
        running.retain(|name, listener| {
            let keep = wanted.contains_key(name);
            if !keep {
                tracing::info!(listener = name, "stopped listening");
                retire(listener);
            }
            keep
        });
    }

    /// Applies changed settings to the running listeners among `specs`.
    pub(crate) fn update_settings<'a>(&self, specs: impl Iterator<Item = &'a ListenerSpec>) {
        let running = self.running.lock().unwrap_or_else(PoisonError::into_inner);
        for spec in specs {
            let Some(new) = spec.service() else { continue };
            let Some(listener) = running.get(&spec.name) else { continue };
            let Proxy::Service(settings) = &listener.proxy else { continue };
            let old = settings.swap(Arc::clone(new));
            if !old.accepts_like(new) {
                // Keep listening, but end the connections that were accepted under the old settings.
                listener.stop.send_replace(false);
            }
        }
    }

    /// Bound address of each listener.
    pub(crate) fn addresses(&self) -> BTreeMap<String, SocketAddr> {
        let running = self.running.lock().unwrap_or_else(PoisonError::into_inner);
        running.iter().map(|(name, r)| (name.clone(), r.bound)).collect()
    }

    /// The earliest expiry of the running listeners' certificates, in seconds since 1970.
    pub(crate) fn certificate_expiry(&self) -> Option<i64> {
        let service = |listener: &RunningListener| match &listener.proxy {
            Proxy::Service(settings) => Some(settings.load_full()),
            Proxy::Database(_) => None,
        };
        let running = self.running.lock().unwrap_or_else(PoisonError::into_inner);
        let services: Vec<Arc<ServiceListener>> = running.values().filter_map(service).collect();
        // Changed files are read again, which must not hold up a change of listeners.
        drop(running);
        services.iter().filter_map(|service| service.tls.as_ref()?.expiry()).min()
    }

    /// Stops accepting once the accept queue is empty. Connections close after their current request.
    pub(crate) fn stop_all(&self) {
        let all = std::mem::take(&mut *self.running.lock().unwrap_or_else(PoisonError::into_inner));
        all.values().for_each(retire);
        self.tasks.close();
    }

    fn start(&self, spec: &ListenerSpec, wanted: SocketAddr, listener: TcpListener) -> io::Result<RunningListener> {
        let bound = listener.local_addr()?;
        let proxy = match spec.service() {
            Some(service) => Proxy::Service(Arc::new(ArcSwap::new(Arc::clone(service)))),
            None => Proxy::Database(spec.name.as_str().into()),
        };
        let (stop, stopping) = watch::channel(false);
        let accept = AcceptLoop {
            proxy: proxy.clone(),
            stopping,
            drain: Drain::default(),
            shared: Arc::clone(&self.shared),
            connections: Arc::clone(&self.connections),
            tasks: self.tasks.clone(),
        };
        self.tasks.spawn(accept.run(listener));
        Ok(RunningListener { wanted, bound, stop, proxy })
    }
}

fn retire(old: &RunningListener) {
    old.stop.send_replace(true);
}

fn bind(address: SocketAddr, reuse_port: bool) -> std::io::Result<TcpSocket> {
    let socket = if address.is_ipv4() { TcpSocket::new_v4()? } else { TcpSocket::new_v6()? };
    socket.set_reuseaddr(true)?;
    socket.set_reuseport(reuse_port)?;
    // Accepted connections inherit this, so a client that vanished does not hold a stream for ever.
    socket.set_keepalive(true)?;
    socket.bind(address)?;
    Ok(socket)
}

fn bind_error(spec: &ListenerSpec, address: SocketAddr, error: &std::io::Error) -> String {
    format!("listener `{}` cannot be bound to {address}: {error}", spec.name)
}

/// Handler for a listener's connections.
#[derive(Clone)]
enum Proxy {
    Service(Arc<ArcSwap<ServiceListener>>),
    /// The database route of this name.
    Database(Arc<str>),
}

/// The accept loop of one listener.
struct AcceptLoop {
    proxy: Proxy,
    stopping: watch::Receiver<bool>,
    drain: Drain,
    shared: Arc<Shared>,
    connections: Arc<AtomicUsize>,
    tasks: TaskTracker,
}

impl AcceptLoop {
    async fn run(mut self, listener: TcpListener) {
        loop {
            let accepted = tokio::select! {
                accepted = listener.accept() => accepted,
                changed = self.stopping.changed() => {
                    if changed.is_err() || *self.stopping.borrow() {
                        break;
                    }
                    // The settings changed. Drain the current connections; later ones belong to a new `Drain`.
                    self.tasks.spawn(std::mem::take(&mut self.drain).start());
                    continue;
                }
            };
            match accepted {
                Ok((socket, _)) => self.serve(socket),
                Err(error) => {
                    // Usually out of file descriptors. The connection stays queued until one is free.
                    tracing::warn!(%error, "cannot accept a connection");
                    tokio::time::sleep(Duration::from_millis(50)).await;
                }
            }
        }
        self.drain_accept_queue(listener);
        if let Proxy::Service(_) = &self.proxy {
            self.drain.start().await;
        }
    }

    /// Empties the accept queue before closing the socket, which would reset connections that clients consider
    /// established. Bypasses tokio, which may not have seen the newest ones.
    fn drain_accept_queue(&self, listener: TcpListener) {
        let Ok(listener) = listener.into_std() else { return };
        for _ in 0..2 * BACKLOG {
            match listener.accept() {
                Ok((socket, _)) => {
                    if let Ok(socket) = socket.set_nonblocking(true).and_then(|()| TcpStream::from_std(socket)) {
                        self.serve(socket);
                    }
                }
                Err(e) if matches!(e.kind(), ErrorKind::Interrupted | ErrorKind::ConnectionAborted) => {}
                Err(_) => return,
            }
        }
    }

    fn serve(&self, socket: TcpStream) {
        let metrics = &self.shared.metrics;
        if self.connections.fetch_add(1, Ordering::Relaxed) >= CONNECTIONS_MAX {
            self.connections.fetch_sub(1, Ordering::Relaxed);
            metrics.connections_refused.inc();
            return;
        }
        metrics.connections.inc();
        let guard = ConnectionGuard { shared: Arc::clone(&self.shared), connections: Arc::clone(&self.connections) };
        let proxy = self.proxy.clone();
        let drain = self.drain.signals();
        self.tasks.spawn(async move {
            match proxy {
                Proxy::Service(listener) => serve_client(&guard.shared, listener, socket, drain).await,
                Proxy::Database(route) => Box::pin(guard.shared.relays.serve(&route, socket)).await,
            }
            drop(guard);
        });
    }
}

/// Futures that are not needed between two requests are boxed, which keeps an idle connection small.
async fn serve_client(
    shared: &Arc<Shared>,
    listener: Arc<ArcSwap<ServiceListener>>,
    mut socket: TcpStream,
    drain: connection::DrainSignals,
) {
    let settings = listener.load_full();
    let deadline = Instant::now() + settings.handshake_timeout;
    let Ok(Some(source)) = Box::pin(timeout_at(deadline, accept::source(&mut socket, &settings))).await else { return };
    // Admit before the TLS handshake, so that connections which never finish one count too.
    let admission = match admit(shared, &settings, source) {
        Ok(admission) => admission,
        Err(reason) => return record_refusal(shared, &settings, source, reason),
    };
    let is_excess = admission.as_ref().is_some_and(ConnectionAdmission::is_excess);
    let deadline = if is_excess { Instant::now() + EXCESS_LIFETIME } else { deadline };
    let accepting = Box::pin(timeout_at(deadline, accept::accept(socket, source.address, &settings)));
    let Ok(Some((transport, peer))) = accepting.await else { return };
    match &settings.protocol {
        Protocol::Tcp(own) => Box::pin(tcp::serve(shared, &settings, own, transport, &peer)).await,
        Protocol::Http(own) if is_excess => {
            let client = Client::new(Arc::clone(shared), listener, Arc::clone(own), peer).into_excess();
            let _ = Box::pin(timeout_at(deadline, connection::serve(client, Box::new(transport), drain))).await;
        }
        Protocol::Http(own) => {
            let client = Client::new(Arc::clone(shared), listener, Arc::clone(own), peer);
            connection::serve(client, Box::new(transport), drain).await;
        }
    }
}

/// Counts a connection against its client's limit, if one applies. Fails with the reason for closing it at once.
///
/// An HTTP listener applies its address lists to each request instead, because anyone may request a health URL.
fn admit(
    shared: &Shared,
    listener: &ServiceListener,
    source: Source,
) -> Result<Option<ConnectionAdmission>, &'static str> {
    let limits = &listener.limits;
    let is_tcp = matches!(listener.protocol, Protocol::Tcp(_));
    if is_tcp && !limits.permits(source.address) {
        return Err(ADDRESS);
    }
    let Some(limit) = limits.connections else { return Ok(None) };
    if source.is_load_balancer || limits.hops.contains(source.address) {
        return Ok(None);
    }
    let admission = shared.limiter.connections.admit(&listener.name, limits.client(source.address), limit);
    let admission = admission.ok_or(CLIENT_CONNECTIONS)?;
    if is_tcp && admission.is_excess() {
        return Err(CLIENT_CONNECTIONS);
    }
    Ok(Some(admission))
}

/// Counts and logs a connection that is closed at once.
fn record_refusal(shared: &Shared, listener: &ServiceListener, source: Source, reason: &str) {
    shared.metrics.refusals.with_label_values(&["-", reason]).inc();
    let Some(peer) = Peer::new(source.address, listener) else { return };
    let http = match listener.protocol {
        Protocol::Http(_) => Some(HttpFields { head: None, status: 0, grpc_status: None }),
        Protocol::Tcp(_) => None,
    };
    Entry { reason: Some(reason), http, ..Entry::new(listener, &peer) }.write(&shared.access_logs);
}

/// Keeps a connection counted until it is dropped.
struct ConnectionGuard {
    shared: Arc<Shared>,
    connections: Arc<AtomicUsize>,
}

impl Drop for ConnectionGuard {
    fn drop(&mut self) {
        self.connections.fetch_sub(1, Ordering::Relaxed);
        self.shared.metrics.connections.dec();
    }
}
