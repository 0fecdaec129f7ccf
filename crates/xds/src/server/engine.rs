//! State shared by all streams: the published snapshot, node status and limits. Nothing is served before the first
//! snapshot is published.
//!
//! A `tag` is the caller's generation of a snapshot, which is comparable between servers. A `seq` counts this process's
//! publications, of which several may have the same tag. Streams are numbered from 1 in the order in which they open.

use std::collections::BTreeSet;
use std::fmt;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use arc_swap::ArcSwapOption;
use envoy_types::pb::envoy::service::status::v3::client_status_discovery_service_server::ClientStatusDiscoveryServiceServer;
use tokio::sync::{Notify, Semaphore, watch};

use super::admission::{Admission, NoObserver, Observer};
use super::body::AdsService;
use super::csds::ClientStatusService;
use super::snapshot::{Published, Snapshot};
use super::status::{NodeStatus, StatusRegistry, StreamSummary};
use super::stream_state::Synced;
use crate::TypeUrl;

/// Per-client resource limits. Exceeding one closes only the offending stream.
#[derive(Debug, Clone)]
pub struct Limits {
    /// Maximum request size, in bytes.
    pub request_bytes_max: usize,
    /// Maximum bytes of resources and removed names per response. Larger updates are split, and a larger resource is
    /// sent alone. The default stays below gRPC's usual 4 MiB. A state-of-the-world CDS or LDS response and a CSDS
    /// response cannot be split, so they fail instead.
    pub response_bytes_max: usize,
    /// Maximum size of one resource, in bytes. A route configuration lists every service of its listener, so it can be
    /// far larger than a usual response.
    pub resource_bytes_max: usize,
    /// Maximum names and initial versions in one request.
    pub names_max: usize,
    /// Maximum subscribed names that do not exist, per stream and type.
    pub unknown_names_max: usize,
    /// Request burst allowed on one stream.
    pub requests_burst: u32,
    /// Sustained requests per second on one stream.
    pub requests_per_second: u32,
    /// How long cluster removals are withheld from a new stream that has not yet requested listeners and routes, in
    /// milliseconds. It may be about to request them.
    pub removal_grace_ms: u64,
    /// Maximum concurrent streams, including those that have not identified themselves.
    pub streams_max: usize,
    /// Timeout for a new stream's first request, in milliseconds.
    pub first_request_ms: u64,
    /// How long a stream waits for [`Engine::confirm_freshness`], in milliseconds.
    pub freshness_wait_ms: u64,
    /// Maximum disconnected nodes kept in the status list.
    pub disconnected_nodes_max: usize,
    /// Silence on a connection after which the server sends an HTTP/2 ping, in milliseconds. The connection is closed
    /// if no answer comes within half of that.
    pub keepalive_ms: u64,
}

impl Default for Limits {
    fn default() -> Self {
        Self {
            request_bytes_max: 16 << 20,
            response_bytes_max: (4 << 20) - (64 << 10),
            resource_bytes_max: 1 << 30,
            names_max: 200_000,
            unknown_names_max: 10_000,
            requests_burst: 2_000,
            requests_per_second: 500,
            removal_grace_ms: 250,
            streams_max: 20_000,
            first_request_ms: 10_000,
            freshness_wait_ms: 1_000,
            disconnected_nodes_max: 1_024,
            keepalive_ms: 10_000,
        }
    }
}

/// A monotonic clock.
pub trait Clock: Send + Sync + 'static {
    /// Milliseconds since some fixed moment of this process.
    fn now_ms(&self) -> u64;
}

/// Tokio's clock (which tests can pause).
#[derive(Debug, Clone)]
pub struct TokioClock(tokio::time::Instant);

impl Default for TokioClock {
    fn default() -> Self {
        Self(tokio::time::Instant::now())
    }
}

impl Clock for TokioClock {
    fn now_ms(&self) -> u64 {
        u64::try_from(self.0.elapsed().as_millis()).unwrap_or(u64::MAX)
    }
}

pub struct EngineConfig {
    /// `control_plane.identifier` in every response: this server's name.
    pub identifier: String,
    pub limits: Limits,
    /// The clock for ages and rates.
    pub clock: Arc<dyn Clock>,
    /// Decides which subscribers are served, and which variant.
    pub admission: Arc<dyn Admission>,
    /// Receives stream events.
    pub observer: Arc<dyn Observer>,
}

impl EngineConfig {
    /// A configuration with the default limits, tokio's clock and no observer.
    #[must_use]
    pub fn new(identifier: &str, admission: Arc<dyn Admission>) -> Self {
        let clock = Arc::new(TokioClock::default());
        let observer = Arc::new(NoObserver);
        Self { identifier: identifier.to_owned(), limits: Limits::default(), clock, admission, observer }
    }
}

impl fmt::Debug for EngineConfig {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("EngineConfig").field("identifier", &self.identifier).finish_non_exhaustive()
    }
}

/// Reason a snapshot was not published. The previous snapshot stays active, and retrying the same call fails again.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum PublishError {
    /// The generation is below the published one.
    #[error("generation {offered} is older than the published generation {published}")]
    Backwards { offered: u64, published: u64 },
    /// The snapshot has no variants. Serving it would remove every resource from every client.
    #[error("the snapshot has no variant")]
    Empty,
    /// A resource exceeds [`Limits::resource_bytes_max`].
    #[error("resource {name} is {bytes} bytes, but the limit is {max} bytes; split its service or its listener")]
    TooLarge { name: String, bytes: usize, max: usize },
}

/// ACK progress of a generation.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Progress {
    /// Connected subscribers that have accepted everything they subscribe to.
    pub acked: usize,
    /// Ids of the connected subscribers that have not.
    pub outstanding: Vec<String>,
}

impl Progress {
    pub(super) fn count(&mut self, node: &str, acked: bool) {
        if acked {
            self.acked += 1;
        } else {
            self.outstanding.push(node.to_owned());
        }
    }

    /// True when no subscriber is outstanding, including when none is connected.
    #[must_use]
    pub fn is_complete(&self) -> bool {
        self.outstanding.is_empty()
    }
}

/// Interval at which clients that started empty and accepted a stale snapshot are disconnected, so they try another
/// server.
const REDIRECT_INTERVAL_MS: u64 = 5_000;

/// The generation another server is known to serve.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct PeerGeneration {
    /// Its generation, or 0 if no other server is known to serve anything.
    pub tag: u64,
    /// It has been ahead of this server for longer than propagation should take.
    pub lag_persists: bool,
}

/// Upper bound on the generation that clients may have received from other servers.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct FreshnessBound {
    /// The bound applies to streams up to this number.
    pub streams: u64,
    /// No server had published a higher generation when those streams opened.
    pub tag: u64,
}

/// Broadcast to all streams. Each change wakes them.
#[derive(Debug, Clone, Default)]
pub(crate) struct StreamSignal {
    pub(crate) seq: u64,
    /// During a shutdown, the period over which the streams are closed.
    pub(crate) draining: Option<Duration>,
    peer_generation: PeerGeneration,
    /// `None` if this is the only server.
    freshness: Option<FreshnessBound>,
    /// Streams up to this number must reconnect to a server with a newer generation. 0 means none.
    pub(crate) redirect_up_to: u64,
    /// When the redirect was decided.
    redirected_at_ms: u64,
    /// Streams to close for rebalancing, and the period to spread that over.
    pub(crate) rebalanced: Arc<BTreeSet<u64>>,
    pub(crate) rebalance_spread: Duration,
}

pub(crate) struct Shared {
    pub(crate) config: EngineConfig,
    pub(crate) current: ArcSwapOption<Published>,
    pub(crate) signal: watch::Sender<StreamSignal>,
    pub(crate) statuses: StatusRegistry,
    /// Notified when a stream is waiting for freshness confirmation.
    pub(crate) freshness_needed: Notify,
    /// See [`Engine::set_extensions_outdated`].
    pub(crate) extensions_outdated: AtomicBool,
    publishing: Mutex<()>,
    streams: AtomicU64,
    /// One permit for each stream that may still be opened.
    pub(crate) slots: Arc<Semaphore>,
}

impl Shared {
    pub(crate) fn next_stream(&self) -> u64 {
        self.streams.fetch_add(1, Ordering::Relaxed) + 1
    }

    pub(crate) fn now_ms(&self) -> u64 {
        self.config.clock.now_ms()
    }

    pub(crate) fn draining(&self) -> bool {
        self.signal.borrow().draining.is_some()
    }

    /// `None` if this is the only server.
    pub(crate) fn freshness(&self) -> Option<FreshnessBound> {
        self.signal.borrow().freshness
    }

    /// Another server's generation, if it is newer than the one published here.
    pub(crate) fn newer(&self) -> Option<PeerGeneration> {
        let peer = self.signal.borrow().peer_generation;
        let own = self.current.load().as_ref().map_or(0, |p| p.tag);
        (peer.tag > own).then_some(peer)
    }
}

/// The ADS server. Clones are cheap and share state.
#[derive(Clone)]
pub struct Engine {
    shared: Arc<Shared>,
}

impl fmt::Debug for Engine {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Engine").field("config", &self.shared.config).field("tag", &self.tag()).finish()
    }
}

impl Engine {
    /// Creates an engine. It rejects streams until the first snapshot is published.
    #[must_use]
    pub fn new(config: EngineConfig) -> Self {
        let shared = Shared {
            slots: Arc::new(Semaphore::new(config.limits.streams_max.min(Semaphore::MAX_PERMITS))),
            config,
            current: ArcSwapOption::empty(),
            signal: watch::Sender::new(StreamSignal::default()),
            statuses: StatusRegistry::default(),
            freshness_needed: Notify::new(),
            extensions_outdated: AtomicBool::new(false),
            publishing: Mutex::new(()),
            streams: AtomicU64::new(0),
        };
        Self { shared: Arc::new(shared) }
    }

    /// Replaces the whole snapshot, under the caller's generation `tag`, and wakes the streams. On error the previous
    /// snapshot stays active.
    ///
    /// Publishing the same tag again (for instance after a change outside the plan) counts as a newer version of it.
    pub fn publish(&self, mut snapshot: Snapshot, tag: u64) -> Result<(), PublishError> {
        if snapshot.variants.is_empty() {
            return Err(PublishError::Empty);
        }
        let max = self.shared.config.limits.resource_bytes_max;
        let resources = snapshot.variants.values().flatten().flat_map(|t| &t.resources);
        if let Some(big) = resources.into_iter().find(|r| r.encoded().len() > max) {
            return Err(PublishError::TooLarge { name: big.name().to_string(), bytes: big.encoded().len(), max });
        }
        let _one_at_a_time = self.shared.publishing.lock().unwrap_or_else(PoisonError::into_inner);
        let old = self.shared.current.load_full();
        let empty = Snapshot::default();
        let seq = match &old {
            Some(old) if tag < old.tag => return Err(PublishError::Backwards { offered: tag, published: old.tag }),
            Some(old) => old.seq + 1,
            None => 1,
        };
        let (changed, removed) = snapshot.reconcile(old.as_ref().map_or(&empty, |o| &o.snapshot));
        self.shared.current.store(Some(Arc::new(Published { snapshot, tag, seq })));
        self.shared.signal.send_modify(|signal| signal.seq = seq);
        tracing::debug!(tag, seq, changed, removed, "published");
        Ok(())
    }

    /// A gRPC server builder that closes the connections of vanished clients, whose streams would otherwise never ACK.
    #[must_use]
    pub fn transport(&self) -> tonic::transport::Server {
        let interval = Duration::from_millis(self.shared.config.limits.keepalive_ms);
        let builder = tonic::transport::Server::builder();
        builder.http2_keepalive_interval(Some(interval)).http2_keepalive_timeout(Some(interval / 2))
    }

    /// The CSDS service, for [`Self::transport`].
    #[must_use]
    pub fn status_service(&self) -> ClientStatusDiscoveryServiceServer<ClientStatusService> {
        ClientStatusService::server(Arc::clone(&self.shared))
    }

    /// The ADS service, for [`Self::transport`].
    #[must_use]
    pub fn service(&self) -> AdsService {
        AdsService::new(Arc::clone(&self.shared))
    }

    /// The current publication.
    #[must_use]
    pub fn published(&self) -> Option<Arc<Published>> {
        self.shared.current.load_full()
    }

    /// The published generation; `None` while not ready.
    #[must_use]
    pub fn tag(&self) -> Option<u64> {
        self.published().map(|p| p.tag)
    }

    /// One entry per stream, plus the last known status of disconnected nodes.
    #[must_use]
    pub fn nodes(&self) -> Vec<NodeStatus> {
        self.shared.statuses.nodes(self.shared.now_ms())
    }

    /// Calls `visit` for each open stream, in the order of [`Self::nodes`]. The streams' status is locked meanwhile, so
    /// `visit` must be brief and must not call the engine.
    pub fn for_each_stream(&self, visit: impl FnMut(StreamSummary<'_>)) {
        self.shared.statuses.for_each_stream(self.shared.now_ms(), visit);
    }

    /// Counter that increases whenever [`Self::nodes`] changes in anything but ages.
    #[must_use]
    pub fn changes(&self) -> u64 {
        self.shared.statuses.changes()
    }

    /// The number of open streams that have been admitted.
    #[must_use]
    pub fn connected(&self) -> usize {
        self.shared.statuses.live_count()
    }

    /// Counts the connected subscribers that have accepted, for each of their types, the content current at `tag` or
    /// later. Includes those for which nothing changed.
    #[must_use]
    pub fn acked_by_all(&self, tag: u64) -> Progress {
        self.shared.statuses.progress(self.covers(tag))
    }

    /// Whether [`Self::acked_by_all`] would list an id for which `matches` holds. It stops at the first, and copies no
    /// id. `matches` must not call the engine.
    #[must_use]
    pub fn any_outstanding(&self, tag: u64, matches: impl Fn(&str) -> bool) -> bool {
        self.shared.statuses.any_outstanding(self.covers(tag), matches)
    }

    /// Returns a test of whether an accepted publication has the content current at `tag` or later.
    fn covers(&self, tag: u64) -> impl Fn(Synced) -> bool {
        let current = self.published();
        move |synced: Synced| match &current {
            // The current tag may have been published several times, and only its latest publication counts.
            Some(p) if p.tag == tag => synced.seq >= p.seq,
            _ => synced.tag >= tag,
        }
    }

    /// Among the connected subscribers that are served the resource `name`, counts those that have accepted all
    /// resources of its type as of publication `seq` ([`Published::seq`]) or later.
    #[must_use]
    pub fn holders(&self, type_url: TypeUrl, name: &str, seq: u64) -> Progress {
        let current = self.published();
        self.shared.statuses.holders(type_url, seq, |variant| {
            let tables = current.as_ref().and_then(|p| p.snapshot.variants.get(variant));
            tables.is_some_and(|tables| tables[type_url.index()].position(name).is_some())
        })
    }

    /// Reports another server's generation. While that is newer than this server's, clients that already have resources
    /// get no responses, since these could roll them back. If the lag persists, open streams are closed and only empty
    /// clients are served, briefly. Call repeatedly while the condition holds.
    pub fn set_peer_generation(&self, served: PeerGeneration) {
        let is_behind = served.lag_persists && served.tag > self.tag().unwrap_or(0);
        let newest_stream = self.shared.streams.load(Ordering::Relaxed);
        let now_ms = self.shared.now_ms();
        self.shared.signal.send_if_modified(|signal| {
            let redirected_before = signal.redirect_up_to;
            if !is_behind {
                signal.redirect_up_to = 0;
                signal.redirected_at_ms = 0;
            } else if signal.redirect_up_to == 0 || signal.redirected_at_ms + REDIRECT_INTERVAL_MS <= now_ms {
                // Redirect every stream that is open. Those that open later get their turn after the interval.
                signal.redirect_up_to = newest_stream;
                signal.redirected_at_ms = now_ms;
            }
            let modified = signal.peer_generation != served || signal.redirect_up_to != redirected_before;
            signal.peer_generation = served;
            modified
        });
    }

    /// Confirms freshness. After the first call, a client that connects with resources gets no response until a
    /// confirmation covers its stream: content hashes are unordered, and Envoy accepts whatever it is sent. After
    /// [`Limits::freshness_wait_ms`], a client with different content is disconnected, and one that advertises
    /// [`crate::REFUSES_OLDER`] is served.
    pub fn confirm_freshness(&self, bound: FreshnessBound) {
        self.shared.signal.send_modify(|signal| signal.freshness = Some(bound));
    }

    /// Sets whether another server may have newer ECDS resources. They change within a generation, so no client can
    /// tell which version is newer. While this is set, a client that arrives with another version is disconnected.
    pub fn set_extensions_outdated(&self, may_be_outdated: bool) {
        self.shared.extensions_outdated.store(may_be_outdated, Ordering::Relaxed);
    }

    /// Resolves when a client is waiting for [`Self::confirm_freshness`]. Supports a single caller.
    pub async fn freshness_requested(&self) {
        self.shared.freshness_needed.notified().await;
    }

    /// The number of the newest stream.
    #[must_use]
    pub fn streams(&self) -> u64 {
        self.shared.streams.load(Ordering::Relaxed)
    }

    /// Closes the given streams, spread evenly over `spread`, to rebalance onto servers with fewer. Each call replaces
    /// the previous one, so streams no longer listed stay open. A client that is receiving a canary also stays, because
    /// this server is watching it.
    pub fn rebalance(&self, streams: BTreeSet<u64>, spread: Duration) {
        self.shared.signal.send_if_modified(|signal| {
            let modified = *signal.rebalanced != streams;
            if modified {
                signal.rebalanced = Arc::new(streams);
                signal.rebalance_spread = spread;
            }
            modified
        });
    }

    /// Rejects new streams and closes open ones, spread evenly over `spread` so the clients do not all reach another
    /// server at once. Responses in progress are completed first.
    pub fn shutdown(&self, spread: Duration) {
        self.shared.signal.send_modify(|signal| signal.draining = Some(spread));
    }
}
