//! Watches and reads what other servers write to the store, and takes over leadership when the controller asks for it.

use crate::cluster::names::Names;
use crate::cluster::shell::Peers;
use anyhow::Result;
use prost::Message;
use std::collections::BTreeMap;
use std::mem::{discriminant, replace, take};
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, Mutex, PoisonError};
use std::thread;
use std::time::Duration;
use tidegate_controller::history::ReadError;
use tidegate_controller::persist::{self, Heads, Stands};
use tidegate_controller::{Candidate, Claim, Identity, Input, Led, Loaded, StoreState, history, keys};
use tidegate_proto::v1::ServerRow;
use tidegate_store::record::{BlobHash, Entry, Row};
use tidegate_store::{Store, StoreError, Watch, off_runtime};
use tokio::sync::{Notify, mpsc};

/// Store polling interval in the absence of watch events.
const LOOK: Duration = Duration::from_millis(500);
/// Timeout for resigning at shutdown. If it expires, other servers notice the missing heartbeats instead.
const RESIGN: Duration = Duration::from_secs(1);
/// Every live server renews its member list entry within this time.
const SIGNED: Duration = Duration::from_secs(3);
/// Maximum number of past journal entries emitted.
const PAST: u64 = 1_000;

/// The parts of the server that following the store depends on.
pub trait Home: Send + Sync + 'static {
    /// This server's view of its peers.
    fn peers(&self) -> &Peers;
    /// The resolved host names.
    fn names(&self) -> &Names;
    /// The current term if this server is the leader.
    fn term(&self) -> Option<u64>;
    /// Whether the writer routes in the store are published here. They can change within a generation. Blocks.
    fn routes_are_current(&self) -> bool;
    /// Builds a candidate from configuration file names and contents.
    ///
    /// # Errors
    /// Fails if this version cannot use them.
    fn candidate(&self, documents: Vec<(String, String)>) -> Result<Candidate>;
    /// Receives journal entries in order. An entry may be repeated, or may replace one that this server expected to
    /// write.
    fn told(&self, entries: &[Entry]);
}

/// State from the last read of the store.
#[derive(Debug, Default)]
pub struct Followed {
    /// The last candidate built, keyed by the root hash of its documents. Cached because most writes do not change it.
    ready: Mutex<Option<(Option<BlobHash>, Candidate)>>,
    /// Sequence number of the last journal entry emitted.
    told: Mutex<u64>,
    /// Store revision of the leader's row: the last seen on a follower, the highest seen on the leader.
    driver: AtomicU64,
    /// Whether a read of other servers' writes is in progress.
    reads: AtomicBool,
    /// The last logged error from trying to become leader; empty after success.
    untaken: Mutex<String>,
    /// Requests a full reload from the store.
    anew: Notify,
}

impl Followed {
    /// Whether a read of other servers' writes is in progress.
    pub(crate) fn reads(&self) -> bool {
        self.reads.load(Ordering::Relaxed)
    }
}

impl Peers {
    /// Caches a candidate, such as the one the server started with.
    pub fn ready(&self, root: Option<BlobHash>, candidate: Candidate) {
        *self.followed.ready.lock().unwrap_or_else(PoisonError::into_inner) = Some((root, candidate));
    }

    /// Reloads the state from the store after this server loses leadership.
    pub fn read_anew(&self) {
        self.followed.anew.notify_one();
    }
}

fn candidate(home: &impl Home, names: &Stands) -> Result<Candidate> {
    let (peers, root) = (home.peers(), names.documents()?);
    let held = peers.followed.ready.lock().unwrap_or_else(PoisonError::into_inner).clone();
    if let Some((of, candidate)) = held
        && (of == root || root.is_none())
    {
        return Ok(candidate);
    }
    let documents = root.map(|root| persist::documents_of(&*peers.store, root)).transpose()?.unwrap_or_default();
    let texts = documents.into_iter().map(|(name, text)| (name, String::from_utf8_lossy(&text).into_owned()));
    let candidate = home.candidate(texts.collect())?;
    peers.ready(root, candidate.clone());
    Ok(candidate)
}

/// Rejects a store that was rolled back to an older copy under running servers, because it may have lost a drain or a
/// stricter residency rule.
///
/// `stands` is the store's generation (`None` if empty) and `served` the one published to edges. `driver` is the
/// revision of the leader's row (0 if absent) and `seen` its previous revision. A store restored from a Tidegate backup
/// is ahead of all of these.
pub(crate) fn not_older(stands: Option<u64>, served: u64, driver: u64, seen: u64) -> Result<(), ReadError> {
    let what = match stands {
        Some(stands) if stands < served => format!("it has generation {stands}, but edges were sent {served}"),
        Some(stands) if stands == served && (1..seen).contains(&driver) => {
            format!("the leader's row has revision {driver}, but had {seen} before")
        }
        Some(_) | None => return Ok(()),
    };
    Err(ReadError::Older { what })
}

/// The generation published to edges and the last seen revision of the leader's row.
#[derive(Debug, Clone, Copy)]
struct Known {
    served: u64,
    driver: u64,
}
impl Known {
    /// Call before reading the store, so that the store is guaranteed to be at least this recent.
    fn by(home: &impl Home) -> Self {
        let Peers { followed, .. } = home.peers();
        Self { served: home.peers().told(), driver: followed.driver.load(Ordering::Relaxed) }
    }
}

/// Loads the stored state that `names` refers to.
fn read(home: &impl Home, names: &Stands, known: Known) -> Result<Loaded> {
    let store = &*home.peers().store;
    let (driver, _) = names.driver()?;
    let loaded = thread::scope(|scope| -> Result<Loaded> {
        // Read addresses after `names`: they were stored first, so they are available when the plan is published here.
        scope.spawn(|| home.names().read());
        Ok(persist::load_of(store, names, candidate(home, names)?, env!("CARGO_PKG_VERSION"))?)
    })?;
    not_older(loaded.committed.as_ref().map(|plan| plan.generation), known.served, driver, known.driver)?;
    Ok(loaded)
}

/// Emits journal entries not emitted yet, limited to the most recent. Blocks.
///
/// # Errors
/// Fails if the store is unavailable or an entry is damaged. The next call retries the missed entries.
pub fn tell_journal(home: &impl Home) -> Result<()> {
    tell_up_to(home, history::end(&*home.peers().store)?.sequence)
}

fn tell_up_to(home: &impl Home, end: u64) -> Result<()> {
    let Peers { store, followed, .. } = home.peers();
    let mut told = followed.told.lock().unwrap_or_else(PoisonError::into_inner);
    let from = (*told).max(end.saturating_sub(PAST));
    if from < end {
        home.told(&history::entries(&**store, from, end, history::SLICE_MAX)?);
    }
    *told = end;
    Ok(())
}

/// Becomes leader if the claim in `seen` is still valid. Blocks.
pub fn lead(home: &impl Home, seen: Claim, me: &Identity) -> Led {
    let Peers { store, followed, .. } = home.peers();
    let known = Known::by(home);
    let led = persist::take_over(&**store, seen, me, || read(home, &Stands::read(&**store)?, known));
    let why = if let Led::Unavailable { words } = &led { words.clone() } else { String::new() };
    // This is retried twice a second, so log each error only once.
    let told = replace(&mut *followed.untaken.lock().unwrap_or_else(PoisonError::into_inner), why.clone()) == why;
    match &led {
        Led::Taken { term, loaded } => {
            tracing::info!(term, "this server is now the leader");
            // No other server writes the journal from now on. Emit earlier entries before any of this term.
            if let Err(error) = tell_up_to(home, loaded.end.sequence) {
                tracing::warn!("events from earlier terms are missing on this server: {error:#}");
            }
        }
        Led::Unavailable { words } if !told => tracing::warn!("cannot become leader: {words}"),
        Led::Refused | Led::Unavailable { .. } => {}
    }
    led
}

/// Lists live servers that could not read this build's store layout. A live server renews its row once a second, so
/// this waits to see which old rows are renewed.
///
/// # Errors
/// Fails if the store is unavailable.
pub async fn behind(store: &Arc<dyn Store>) -> Result<Vec<String>, StoreError> {
    let rows = || {
        off_runtime(Arc::clone(store), |store| {
            let old = |(_, row): (String, Row)| {
                let signed = ServerRow::decode(row.value.as_slice()).ok()?;
                (signed.layout < keys::LAYOUT_NOW).then_some((signed.name, row.modified))
            };
            Ok(store.range(keys::SERVERS)?.1.into_iter().filter_map(old).collect::<BTreeMap<_, _>>())
        })
    };
    let before = rows().await?;
    if before.is_empty() {
        return Ok(Vec::new());
    }
    tokio::time::sleep(SIGNED).await;
    let after = rows().await?;
    Ok(after.into_iter().filter(|(name, signed)| before.get(name) != Some(signed)).map(|(name, _)| name).collect())
}

/// Leaves the member list at shutdown. A leader also removes its row, so that another server takes over at once.
pub async fn resign(home: Arc<impl Home>) {
    if !home.peers().store.is_shared() {
        return;
    }
    let term = home.term();
    let resigning = tokio::task::spawn_blocking(move || -> Result<(), StoreError> {
        term.map_or(Ok(()), |term| persist::resign(&*home.peers().store, term))?;
        home.peers().leave()
    });
    match tokio::time::timeout(RESIGN, resigning).await {
        Ok(Ok(Ok(()))) => tracing::info!(term, "left the member list"),
        _ => tracing::warn!(term, "the store does not answer: other servers will notice the missing heartbeats"),
    }
}

/// Converts a read error to the store state shown by `status`.
fn fault(error: &anyhow::Error) -> StoreState {
    let words = format!("{error:#}");
    match error.downcast_ref::<ReadError>() {
        Some(ReadError::Older { .. }) => StoreState::Older { words },
        _ => StoreState::Unavailable { words },
    }
}

/// Forwards other servers' writes to the main loop until it exits.
pub async fn watch(home: Arc<impl Home>, inputs: mpsc::Sender<Input>) {
    let mut heads = Heads::default();
    let (mut driver, mut plan) = (None, None);
    let (mut store, mut anew) = (StoreState::Well, true);
    loop {
        let lost = take(&mut anew);
        let looking = (Arc::clone(&home), heads, lost);
        let (news, driver_seen, seen) =
            match tokio::task::spawn_blocking(move || look(&*looking.0, looking.1, looking.2)).await {
                Ok(looked) => looked,
                Err(_) => return,
            };
        heads = seen;
        let (mut news, found) = match news {
            Ok(news) => (news, StoreState::Well),
            Err(error) => (driver_seen.into_iter().collect(), fault(&error)),
        };
        // A different message for the same state is not a change.
        let changed = discriminant(&found) != discriminant(&store);
        if changed {
            match &found {
                StoreState::Well => tracing::info!("the store answers again"),
                StoreState::Full { words } | StoreState::Unavailable { words } | StoreState::Older { words } => {
                    tracing::warn!("cannot use other servers' writes: {words}; keeping the current state");
                }
            }
            store = found.clone();
        }
        // After losing leadership, the controller may assume a healthy store or hold a stale failure, so always send
        // the state.
        if changed || lost {
            news.insert(0, Input::Looked(found));
        }
        for input in news {
            if inputs.send(input).await.is_err() {
                return;
            }
        }
        // Do this after the plan, which edges are waiting for. A damaged entry does not make the store unhealthy.
        if store == StoreState::Well && (lost || home.term().is_none()) {
            let telling = Arc::clone(&home);
            match tokio::task::spawn_blocking(move || tell_journal(&*telling)).await {
                Ok(Ok(())) => {}
                Ok(Err(error)) => tracing::debug!("cannot emit the latest journal entries: {error:#}"),
                Err(_) => return,
            }
        }
        let peers = home.peers();
        tokio::select! {
            () = told(peers, &mut driver, keys::DRIVER) => {}
            () = told(peers, &mut plan, keys::PLAN) => {}
            () = peers.followed.anew.notified() => {
                heads.forget();
                anew = true;
            }
            () = tokio::time::sleep(LOOK) => {}
        }
    }
}

/// Returns new store contents as inputs. If they are unreadable, still returns the leader's row, so that an older
/// version does not consider a newer leader dead. The leader skips its own writes unless `anew` is set, which means it
/// may just have lost leadership.
fn look(home: &impl Home, mut heads: Heads, anew: bool) -> (Result<Vec<Input>>, Option<Input>, Heads) {
    let follows = || anew || home.term().is_none();
    let Peers { store, followed, .. } = home.peers();
    let known = Known::by(home);
    let news = heads.news(&**store, follows, |names| {
        followed.reads.store(true, Ordering::Relaxed);
        read(home, names, known)
    });
    followed.reads.store(false, Ordering::Relaxed);
    // The leader does not reload the state, so it keeps the highest revision to detect a rollback after losing
    // leadership.
    let before = if follows() { 0 } else { followed.driver.load(Ordering::Relaxed) };
    for input in news.iter().flatten() {
        if let Input::Driver { revision, .. } = input {
            followed.driver.store(before.max(*revision), Ordering::Relaxed);
        }
    }
    let driver = news.is_err().then(|| persist::driver(&**store).ok()).flatten();
    (news, driver.map(|(revision, driver)| Input::Driver { revision, driver }), heads)
}

/// Returns when `key` changes. A failed or ended watch is reopened on the next call, and polling covers the gap.
async fn told(peers: &Peers, watch: &mut Option<Watch>, key: &'static str) {
    if watch.is_none() {
        let store = Arc::clone(&peers.store);
        let open = move || -> Result<Watch, StoreError> { store.watch(key, store.revision()? + 1) };
        *watch = tokio::task::spawn_blocking(open).await.ok().and_then(Result::ok);
    }
    match watch {
        Some(open) => {
            if open.next().await.is_err() {
                *watch = None;
            }
        }
        None => std::future::pending().await,
    }
}
