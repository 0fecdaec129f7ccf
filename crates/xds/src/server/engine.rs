//! What all streams share: the current publication, the status book, the limits. Owns publishing; refuses to serve
//! anything before the first publication.

use std::collections::BTreeSet;
use std::fmt;
use std::sync::atomic::{AtomicU64, AtomicUsize, Ordering};
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use arc_swap::ArcSwapOption;
use tokio::sync::{Notify, watch};

use super::admission::{Admission, Observer};
use super::body::AdsService;
use super::snapshot::{Published, Snapshot};
use super::status::{NodeStatus, StatusBook};
use crate::TypeUrl;

/// What a client may cost. Every limit ends the stream that breaks it, and no other.
#[derive(Debug, Clone)]
pub struct Limits {
    /// A request message, in bytes.
    pub request_bytes_max: usize,
    /// A response message's resources and removed names, in bytes. More is split into several responses; a single
    /// resource above it cannot be published. The default leaves room below gRPC's usual 4 MiB.
    pub response_bytes_max: usize,
    /// Names and initial versions in one request.
    pub names_max: usize,
    /// Names per stream and type that are subscribed but do not exist.
    pub unknown_names_max: usize,
    /// Requests that may come at once on one stream.
    pub requests_burst: u32,
    /// Requests per second, over time, on one stream.
    pub requests_per_second: u32,
    /// How long a new stream that has not asked for listeners and routes is spared removals of clusters, in
    /// milliseconds: it may still be about to ask.
    pub removal_grace_ms: u64,
    /// Streams at one time, those that have not said who they are included.
    pub streams_max: usize,
    /// How long a new stream may wait with its first request, in milliseconds.
    pub first_request_ms: u64,
    /// How long a stream waits for [`Engine::vouch`], in milliseconds.
    pub doubt_ms: u64,
    /// Nodes that have gone and are still listed.
    pub gone_nodes_max: usize,
}

impl Default for Limits {
    fn default() -> Self {
        Self {
            request_bytes_max: 4 << 20,
            response_bytes_max: (4 << 20) - (64 << 10),
            names_max: 50_000,
            unknown_names_max: 10_000,
            requests_burst: 2_000,
            requests_per_second: 500,
            removal_grace_ms: 250,
            streams_max: 20_000,
            first_request_ms: 10_000,
            doubt_ms: 1_000,
            gone_nodes_max: 1_024,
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

/// How to make an [`Engine`].
pub struct EngineConfig {
    /// `control_plane.identifier` in every response: this server's name.
    pub identifier: String,
    /// Limits.
    pub limits: Limits,
    /// The clock for ages and rates.
    pub clock: Arc<dyn Clock>,
    /// Who is served what.
    pub admission: Arc<dyn Admission>,
    /// Who is told.
    pub observer: Arc<dyn Observer>,
}

impl fmt::Debug for EngineConfig {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("EngineConfig").field("identifier", &self.identifier).finish_non_exhaustive()
    }
}

/// Why a snapshot was not published. What was published before stands; the same call fails again.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum PublishError {
    /// The generation is below the published one.
    #[error("generation {offered} is below the published {published}")]
    Backwards {
        /// What was offered.
        offered: u64,
        /// What stands.
        published: u64,
    },
    /// No variant at all: serving it would take everything from everybody.
    #[error("the snapshot has no variant")]
    Empty,
    /// A resource does not fit into a response.
    #[error("resource {name} is {bytes} bytes; a response takes {max}")]
    TooLarge {
        /// Its name.
        name: String,
        /// Its encoded size.
        bytes: usize,
        /// The limit.
        max: usize,
    },
}

/// How far a generation has come.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Progress {
    /// Connected subscribers that have accepted all of it that they want.
    pub acked: usize,
    /// Ids of the connected subscribers that have not.
    pub outstanding: Vec<String>,
}

impl Progress {
    /// Nobody is outstanding (which is also so when nobody is connected).
    #[must_use]
    pub fn is_complete(&self) -> bool {
        self.outstanding.is_empty()
    }
}

/// Clients that had nothing, and took what is not the newest, are sent on at such intervals.
const LEFT_MS: u64 = 5_000;

/// What another server is known to serve.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct Elsewhere {
    /// Its generation; 0: nobody else is known to serve anything.
    pub tag: u64,
    /// It has been newer than what is published here for longer than that should take to come here.
    pub lasts: bool,
}

/// A bound on what clients can have been told elsewhere.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct Vouched {
    /// It holds for the streams up to this number.
    pub streams: u64,
    /// When these had opened, no server had published a generation above this.
    pub tag: u64,
}

#[derive(Debug, Clone, Default)]
pub(crate) struct Signal {
    pub(crate) seq: u64,
    pub(crate) draining: Option<Duration>,
    elsewhere: Elsewhere,
    /// None: this is the only server.
    vouched: Option<Vouched>,
    /// Streams up to this number are to go where something newer is served; 0: none.
    pub(crate) leaves: u64,
    /// When that was said.
    leaves_ms: u64,
    /// Streams that are to make room, and over which time.
    pub(crate) spared: Arc<BTreeSet<u64>>,
    pub(crate) spared_over: Duration,
}

pub(crate) struct Shared {
    pub(crate) config: EngineConfig,
    pub(crate) current: ArcSwapOption<Published>,
    pub(crate) signal: watch::Sender<Signal>,
    pub(crate) book: StatusBook,
    /// A stream waits to be vouched for.
    pub(crate) doubt: Notify,
    publishing: Mutex<()>,
    streams: AtomicU64,
    /// Streams open now.
    pub(crate) open: AtomicUsize,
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

    /// None: this is the only server.
    pub(crate) fn vouched(&self) -> Option<Vouched> {
        self.signal.borrow().vouched
    }

    /// What is served elsewhere, if it is newer than what is published here.
    pub(crate) fn newer(&self) -> Option<Elsewhere> {
        let elsewhere = self.signal.borrow().elsewhere;
        let own = self.current.load().as_ref().map_or(0, |p| p.tag);
        (elsewhere.tag > own).then_some(elsewhere)
    }
}

/// The server. Cheap to clone; all clones are one.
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
    /// An engine that has nothing to serve yet, and refuses streams until it has.
    #[must_use]
    pub fn new(config: EngineConfig) -> Self {
        let shared = Shared {
            config,
            current: ArcSwapOption::empty(),
            signal: watch::Sender::new(Signal::default()),
            book: StatusBook::default(),
            doubt: Notify::new(),
            publishing: Mutex::new(()),
            streams: AtomicU64::new(0),
            open: AtomicUsize::new(0),
        };
        Self { shared: Arc::new(shared) }
    }

    /// Swaps in a whole snapshot under the caller's generation `tag`, and wakes the streams.
    ///
    /// Publishing the same tag again (for instance after a change outside the plan) is taken as a newer version of it.
    ///
    /// # Errors
    /// [`PublishError`]; what was published before stands.
    pub fn publish(&self, mut snapshot: Snapshot, tag: u64) -> Result<(), PublishError> {
        if snapshot.variants.is_empty() {
            return Err(PublishError::Empty);
        }
        let max = self.shared.config.limits.response_bytes_max;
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
        self.shared.signal.send_modify(|s| s.seq = seq);
        tracing::debug!(tag, seq, changed, removed, "published");
        Ok(())
    }

    /// The gRPC service, for `tonic::transport::Server::builder().add_service(..)`.
    #[must_use]
    pub fn service(&self) -> AdsService {
        AdsService::new(Arc::clone(&self.shared))
    }

    /// What is published.
    #[must_use]
    pub fn published(&self) -> Option<Arc<Published>> {
        self.shared.current.load_full()
    }

    /// The published generation; `None` while not ready.
    #[must_use]
    pub fn tag(&self) -> Option<u64> {
        self.published().map(|p| p.tag)
    }

    /// One entry per stream, and the last that is known of nodes that went.
    #[must_use]
    pub fn nodes(&self) -> Vec<NodeStatus> {
        self.shared.book.nodes(self.shared.now_ms())
    }

    /// Rises whenever [`Self::nodes`] has more to tell than that everything has grown older.
    #[must_use]
    pub fn changes(&self) -> u64 {
        self.shared.book.changes()
    }

    /// Streams now open and admitted.
    #[must_use]
    pub fn connected(&self) -> usize {
        self.shared.book.live_count()
    }

    /// How many connected subscribers have accepted, for each of their types, the content that was current at `tag`
    /// or a newer one; also those for which nothing changed.
    #[must_use]
    pub fn acked_by_all(&self, tag: u64) -> Progress {
        let current = self.published();
        let (acked, outstanding) = self.shared.book.progress(|(synced_tag, synced_seq)| match &current {
            Some(p) if p.tag == tag => synced_seq >= p.seq,
            _ => synced_tag >= tag,
        });
        Progress { acked, outstanding }
    }

    /// Of the connected subscribers that are served the resource `name`, how many have accepted all of its type as it was in
    /// publication `seq` ([`Published::seq`]) or later.
    #[must_use]
    pub fn holders(&self, type_url: TypeUrl, name: &str, seq: u64) -> Progress {
        let current = self.published();
        let (acked, outstanding) = self.shared.book.holders(type_url, seq, |variant| {
            let tables = current.as_ref().and_then(|p| p.snapshot.variants.get(variant));
            tables.is_some_and(|tables| tables[type_url.index()].position(name).is_some())
        });
        Progress { acked, outstanding }
    }

    /// Says what another server serves. While that is newer than what is published here, a client that has something already is told
    /// nothing, for that might be older than what it has. If it lasts, open streams end, and only clients that have nothing
    /// yet are served, for a while. To be said again and again as long as it is so.
    pub fn elsewhere(&self, served: Elsewhere) {
        let newer = served.lasts && served.tag > self.tag().unwrap_or(0);
        let (opened, now_ms) = (self.shared.streams.load(Ordering::Relaxed), self.shared.now_ms());
        self.shared.signal.send_if_modified(|s| {
            let (leaves, at) = if !newer {
                (0, 0)
            } else if s.leaves == 0 || s.leaves_ms + LEFT_MS <= now_ms {
                (opened, now_ms)
            } else {
                (s.leaves, s.leaves_ms)
            };
            let news = (s.elsewhere, s.leaves) != (served, leaves);
            (s.elsewhere, s.leaves, s.leaves_ms) = (served, leaves, at);
            news
        });
    }

    /// From the first call on, a client that comes with any resource is told nothing until it is vouched for: hashes do not say
    /// which is newer, and Envoy takes whatever it is sent. After [`Limits::doubt_ms`] one that holds other content is sent on, and
    /// one that names [`crate::REFUSES_OLDER`] is served.
    pub fn vouch(&self, vouched: Vouched) {
        self.shared.signal.send_modify(|s| s.vouched = Some(vouched));
    }

    /// Returns when a client waits for [`Self::vouch`]. For one caller.
    pub async fn doubted(&self) {
        self.shared.doubt.notified().await;
    }

    /// The number of the newest stream.
    #[must_use]
    pub fn streams(&self) -> u64 {
        self.shared.streams.load(Ordering::Relaxed)
    }

    /// Ends the open streams of these numbers, spread evenly over `spread`: other servers have fewer. Each call replaces the one before:
    /// who is not named any more stays. A client that is served something alone stays too, as long as it is: somebody watches it here.
    pub fn spare(&self, streams: BTreeSet<u64>, spread: Duration) {
        self.shared.signal.send_if_modified(|s| {
            let news = *s.spared != streams;
            if news {
                (s.spared, s.spared_over) = (Arc::new(streams), spread);
            }
            news
        });
    }

    /// Refuses new streams and ends the open ones, spread evenly over `spread`, so that the clients do not all come to
    /// another server at one moment. Responses under way are finished first.
    pub fn shutdown(&self, spread: Duration) {
        self.shared.signal.send_modify(|s| s.draining = Some(spread));
    }
}
