//! Watches and reads what other servers write to the store, and takes over leadership when the controller asks for it.

use crate::backup::layout;
use crate::cluster::names::HostResolver;
use crate::cluster::service::Peers;
use crate::runtime::lock;
use anyhow::{Result, ensure};
use std::mem::{discriminant, replace, take};
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, Mutex};
use std::thread;
use std::time::Duration;
use tidegate_controller::history::JournalReadError;
use tidegate_controller::persist::{self, HeadPoller, HeadSnapshot};
use tidegate_controller::{
    CampaignResult, Candidate, Input, LeaderClaim, LoadedState, ServerIdentity, StoreState, history, keys,
};
use tidegate_domain::Fleet;
use tidegate_store::record::{BlobHash, Entry};
use tidegate_store::{StoreError, Watch};
use tokio::sync::{Notify, mpsc};

/// Store polling interval in the absence of watch events.
const POLL_INTERVAL: Duration = Duration::from_millis(500);
/// Timeout for resigning at shutdown. If it expires, other servers notice the missing heartbeats instead.
const RESIGN_TIMEOUT: Duration = Duration::from_secs(1);
/// Maximum number of past journal entries emitted.
const MAX_BACKLOG: u64 = 1_000;

/// The parts of the server that following the store depends on.
pub trait ServerContext: Send + Sync + 'static {
    fn peers(&self) -> &Peers;
    fn names(&self) -> &HostResolver;
    /// The current term if this server is the leader.
    fn term(&self) -> Option<u64>;
    /// Whether the writer routes in the store are published here. They can change within a generation. Blocks.
    fn routes_are_current(&self) -> bool;
    /// Whether the token keys in the store are published here. They can also change within a generation. Blocks.
    fn token_keys_are_current(&self) -> bool;
    /// Reads the stored token keys that `fleet` needs. Blocks.
    fn load_token_keys(&self, fleet: &Fleet);
    /// Builds a candidate from configuration file names and contents. Fails if this version cannot use them.
    fn candidate(&self, documents: Vec<(String, String)>) -> Result<Candidate>;
    /// Receives journal entries in order. An entry may be repeated, or may replace one that this server expected to
    /// write.
    fn on_journal_entries(&self, entries: &[Entry]);
}

/// State from the last read of the store.
#[derive(Debug, Default)]
pub struct FollowerState {
    /// The last candidate built, keyed by the root hash of its documents. Cached because most writes do not change it.
    candidate: Mutex<Option<(Option<BlobHash>, Candidate)>>,
    /// Sequence number of the last journal entry emitted.
    emitted: Mutex<u64>,
    /// Store revision of the leader's row: the last seen on a follower, the highest seen on the leader.
    leader_revision: AtomicU64,
    /// Whether a read of other servers' writes is in progress.
    pub(super) reading: AtomicBool,
    /// The last logged error from trying to become leader; empty after success.
    takeover_error: Mutex<String>,
    /// Requests a full reload from the store.
    reload: Notify,
}

impl Peers {
    /// Caches a candidate, such as the one the server started with.
    pub fn cache_candidate(&self, root: Option<BlobHash>, candidate: Candidate) {
        *lock(&self.followed.candidate) = Some((root, candidate));
    }

    /// Reloads the state from the store after this server loses leadership.
    pub fn request_reload(&self) {
        self.followed.reload.notify_one();
    }
}

fn candidate(server: &impl ServerContext, head: &HeadSnapshot) -> Result<Candidate> {
    let peers = server.peers();
    let root = head.documents()?;
    let cached = lock(&peers.followed.candidate).clone();
    if let Some((cached_root, candidate)) = cached
        && (cached_root == root || root.is_none())
    {
        return Ok(candidate);
    }
    let documents = match root {
        Some(root) => persist::documents_of(&*peers.store, root)?,
        None => Vec::new(),
    };
    let texts = documents.into_iter().map(|(name, text)| (name, String::from_utf8_lossy(&text).into_owned()));
    let candidate = server.candidate(texts.collect())?;
    peers.cache_candidate(root, candidate.clone());
    Ok(candidate)
}

/// Rejects a store that was rolled back to an older copy under running servers, because it may have lost a drain or a
/// stricter residency rule.
///
/// `stored` is the store's generation (`None` if empty) and `served` the one published to edges. `leader` is the
/// revision of the leader's row (0 if absent) and `seen` its previous revision. A store restored from a Tidegate backup
/// is ahead of all of these.
pub(crate) fn not_older(stored: Option<u64>, served: u64, leader: u64, seen: u64) -> Result<(), JournalReadError> {
    let what = match stored {
        Some(stored) if stored < served => format!("it has generation {stored}, but edges were sent {served}"),
        Some(stored) if stored == served && (1..seen).contains(&leader) => {
            format!("the leader's row has revision {leader}, but had {seen} before")
        }
        Some(_) | None => return Ok(()),
    };
    Err(JournalReadError::RolledBack { what })
}

/// The generation published to edges and the last seen revision of the leader's row.
#[derive(Debug, Clone, Copy)]
struct KnownRevisions {
    served: u64,
    leader_revision: u64,
}
impl KnownRevisions {
    /// Call before reading the store, so that the store is guaranteed to be at least this recent.
    fn capture(server: &impl ServerContext) -> Self {
        let served = server.peers().latest_published();
        Self { served, leader_revision: server.peers().followed.leader_revision.load(Ordering::Relaxed) }
    }
}

/// Loads the stored state that `head` refers to.
fn read(server: &impl ServerContext, head: &HeadSnapshot, known: KnownRevisions) -> Result<LoadedState> {
    let store = &*server.peers().store;
    let (leader, _) = head.leader()?;
    let loaded = thread::scope(|scope| -> Result<LoadedState> {
        // The leader stores addresses before the plan, so reading them after `head` finds all that the plan needs.
        scope.spawn(|| server.names().read());
        Ok(persist::load_of(store, head, candidate(server, head)?, env!("CARGO_PKG_VERSION"))?)
    })?;
    not_older(loaded.committed.as_ref().map(|plan| plan.generation), known.served, leader, known.leader_revision)?;
    server.load_token_keys(&loaded.candidate.fleet);
    Ok(loaded)
}

/// Emits journal entries not emitted yet, limited to the most recent. Blocks. After a failure, the next call retries
/// them.
pub fn emit_journal(server: &impl ServerContext) -> Result<()> {
    emit_up_to(server, history::end(&*server.peers().store)?.sequence)
}

fn emit_up_to(server: &impl ServerContext, end: u64) -> Result<()> {
    let Peers { store, followed, .. } = server.peers();
    let mut emitted = lock(&followed.emitted);
    let from = (*emitted).max(end.saturating_sub(MAX_BACKLOG));
    if from < end {
        server.on_journal_entries(&history::entries(&**store, from, end, history::SLICE_MAX)?);
    }
    *emitted = end;
    Ok(())
}

/// Loads the state on which this server would lead. It leads only on its own layout, and migrates the store to that
/// once no server of an earlier layout is left. So a leader need not hold back what older servers cannot read.
fn read_as_leader(server: &impl ServerContext, known: KnownRevisions) -> Result<LoadedState> {
    let peers = server.peers();
    let head = HeadSnapshot::read(&*peers.store)?;
    if head.layout()? == Some(keys::CURRENT_LAYOUT) {
        return read(server, &head, known);
    }
    let older = peers.older_servers()?;
    ensure!(older.is_empty(), "servers of an earlier release still use the store: {}", older.join(", "));
    // A server that cannot use the stored state must not shut out the release that can.
    read(server, &head, known)?;
    layout::migrate(&*peers.store)?;
    read(server, &HeadSnapshot::read(&*peers.store)?, known)
}

/// Becomes leader if `claim` is still valid. Blocks.
pub fn lead(server: &impl ServerContext, claim: LeaderClaim, me: &ServerIdentity) -> CampaignResult {
    let Peers { store, followed, .. } = server.peers();
    let known = KnownRevisions::capture(server);
    let result = persist::take_over(&**store, claim, me, || read_as_leader(server, known));
    let why = if let CampaignResult::Unavailable { message } = &result { message.clone() } else { String::new() };
    // This is retried twice a second, so log each error only once.
    let previous_error = replace(&mut *lock(&followed.takeover_error), why.clone());
    let is_new_error = previous_error != why;
    match &result {
        CampaignResult::Won { term, loaded } => {
            tracing::info!(term, "this server is now the leader");
            // No other server writes the journal from now on. Emit earlier entries before any of this term.
            if let Err(error) = emit_up_to(server, loaded.end.sequence) {
                tracing::warn!("events from earlier terms are missing on this server: {error:#}");
            }
        }
        CampaignResult::Unavailable { message } if is_new_error => tracing::warn!("cannot become leader: {message}"),
        CampaignResult::Lost | CampaignResult::Unavailable { .. } => {}
    }
    result
}

/// Leaves the member list at shutdown. A leader also removes its row, so that another server takes over at once.
pub async fn resign(server: Arc<impl ServerContext>) {
    if !server.peers().store.is_shared() {
        return;
    }
    let term = server.term();
    let resigning = tokio::task::spawn_blocking(move || -> Result<(), StoreError> {
        if let Some(term) = term {
            persist::resign(&*server.peers().store, term)?;
        }
        server.peers().leave()
    });
    match tokio::time::timeout(RESIGN_TIMEOUT, resigning).await {
        Ok(Ok(Ok(()))) => tracing::info!(term, "left the member list"),
        _ => tracing::warn!(term, "the store does not answer: other servers will notice the missing heartbeats"),
    }
}

/// Converts a read error to the store state shown by `status`.
fn store_state(error: &anyhow::Error) -> StoreState {
    let message = format!("{error:#}");
    match error.downcast_ref::<JournalReadError>() {
        Some(JournalReadError::RolledBack { .. }) => StoreState::RolledBack { message },
        _ => StoreState::Unavailable { message },
    }
}

/// Forwards other servers' writes to the main loop until it exits. Fails if a later release migrates the store.
pub async fn watch(server: Arc<impl ServerContext>, inputs: mpsc::Sender<Input>) -> Result<()> {
    let mut heads = HeadPoller::default();
    let mut leader_watch = None;
    let mut plan_watch = None;
    let mut store = StoreState::Healthy;
    let mut reload = true;
    loop {
        let reloading = take(&mut reload);
        let context = Arc::clone(&server);
        let polled = tokio::task::spawn_blocking(move || poll_store(&*context, heads, reloading)).await?;
        heads = polled.heads;
        let (mut updates, found) = match polled.updates {
            Ok(updates) => (updates, StoreState::Healthy),
            Err(error) if matches!(error.downcast_ref(), Some(JournalReadError::NewerLayout { .. })) => {
                return Err(error.context("exiting, and edges keep their current configuration"));
            }
            Err(error) => (Vec::new(), store_state(&error)),
        };
        // A different message for the same state is not a change.
        let changed = discriminant(&found) != discriminant(&store);
        if changed {
            match &found {
                StoreState::Healthy => tracing::info!("the store answers again"),
                StoreState::Full { message }
                | StoreState::Unavailable { message }
                | StoreState::RolledBack { message } => {
                    tracing::warn!("cannot use other servers' writes: {message}; keeping the current state");
                }
            }
            store = found.clone();
        }
        // After losing leadership, the controller may assume a healthy store or hold a stale failure, so always send
        // the state.
        if changed || reloading {
            updates.insert(0, Input::StoreHealth(found));
        }
        for input in updates {
            if inputs.send(input).await.is_err() {
                return Ok(());
            }
        }
        // Do this after the plan, which edges are waiting for. A damaged entry does not make the store unhealthy.
        if store == StoreState::Healthy && (reloading || server.term().is_none()) {
            let emitter = Arc::clone(&server);
            if let Err(error) = tokio::task::spawn_blocking(move || emit_journal(&*emitter)).await? {
                tracing::debug!("cannot emit the latest journal entries: {error:#}");
            }
        }
        let peers = server.peers();
        tokio::select! {
            () = key_changed(peers, &mut leader_watch, keys::LEADER) => {}
            () = key_changed(peers, &mut plan_watch, keys::PLAN) => {}
            () = peers.followed.reload.notified() => {
                heads.forget();
                reload = true;
            }
            () = tokio::time::sleep(POLL_INTERVAL) => {}
        }
    }
}

/// The result of one poll of the store.
struct StorePoll {
    /// The store's new contents.
    updates: Result<Vec<Input>>,
    /// The poller, for the next poll.
    heads: HeadPoller,
}

/// Reads what is new in the store. The leader skips its own writes unless `reload` is set, which means it may just
/// have lost leadership.
fn poll_store(server: &impl ServerContext, mut heads: HeadPoller, reload: bool) -> StorePoll {
    let follows = || reload || server.term().is_none();
    let Peers { store, followed, .. } = server.peers();
    let known = KnownRevisions::capture(server);
    let updates = heads.poll_inputs(&**store, follows, |head| {
        followed.reading.store(true, Ordering::Relaxed);
        read(server, head, known)
    });
    followed.reading.store(false, Ordering::Relaxed);
    // The leader does not reload the state, so it keeps the highest revision to detect a rollback after losing
    // leadership.
    let before = if follows() { 0 } else { followed.leader_revision.load(Ordering::Relaxed) };
    for input in updates.iter().flatten() {
        if let Input::Leader { revision, .. } = input {
            followed.leader_revision.store(before.max(*revision), Ordering::Relaxed);
        }
    }
    StorePoll { updates, heads }
}

/// Returns when `key` changes. A failed or ended watch is reopened on the next call, and polling covers the gap.
async fn key_changed(peers: &Peers, watch: &mut Option<Watch>, key: &'static str) {
    if watch.is_none() {
        let store = Arc::clone(&peers.store);
        let open = move || -> Result<Watch, StoreError> { store.watch(key, store.revision()? + 1) };
        *watch = tokio::task::spawn_blocking(open).await.ok().and_then(Result::ok);
    }
    let Some(open) = watch else { return std::future::pending().await };
    if open.next().await.is_err() {
        *watch = None;
    }
}
