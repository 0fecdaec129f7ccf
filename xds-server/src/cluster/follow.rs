//! What the others wrote, and this server's turn to drive.
//!
//! Owns the watching and the reading. Refuses to decide whose turn it is: that is the controller's.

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

/// Without a word of the store it is looked at so often.
const LOOK: Duration = Duration::from_millis(500);
/// A driver that ends says so, if the store answers within this time; else its silence tells.
const RESIGN: Duration = Duration::from_secs(1);
/// Whoever lives has signed the roster anew within this time.
const SIGNED: Duration = Duration::from_secs(3);
/// Of what the journal holds already, so many entries are told at the most.
const PAST: u64 = 1_000;

/// What the server's own parts do for who follows the store.
pub trait Home: Send + Sync + 'static {
    /// The server among its others.
    fn peers(&self) -> &Peers;
    /// The host names that it serves.
    fn names(&self) -> &Names;
    /// The term under which it drives; none: it follows.
    fn term(&self) -> Option<u64>;
    /// Whether it has published the writer routes that the store holds now: they change within a generation. Blocks.
    fn routes_are_current(&self) -> bool;
    /// Makes the documents of a configuration ready: names and texts.
    ///
    /// # Errors
    /// When this program cannot use them.
    fn candidate(&self, documents: Vec<(String, String)>) -> Result<Candidate>;
    /// Is given the journal's entries in their order. One may come twice, and one may stand where this server thought that its own
    /// would.
    fn told(&self, entries: &[Entry]);
}

/// What was read of the store last.
#[derive(Debug, Default)]
pub struct Followed {
    /// The configuration that was made ready last, by the root of its documents: most writes do not touch it.
    ready: Mutex<Option<(Option<BlobHash>, Candidate)>>,
    /// The journal was told up to this entry.
    told: Mutex<u64>,
    /// The store's revision that wrote the driver's row, as it was seen last by one that follows; one that drives keeps the highest.
    driver: AtomicU64,
    /// What others wrote is being read.
    reads: AtomicBool,
    /// Why the term could not be taken, as the log has it; empty: it could.
    untaken: Mutex<String>,
    /// What was seen is to be read anew.
    anew: Notify,
}

impl Followed {
    /// Whether what others wrote is being read: it is on its way here.
    pub(crate) fn reads(&self) -> bool {
        self.reads.load(Ordering::Relaxed)
    }
}

impl Peers {
    /// What the server was started with.
    pub fn ready(&self, root: Option<BlobHash>, candidate: Candidate) {
        *self.followed.ready.lock().unwrap_or_else(PoisonError::into_inner) = Some((root, candidate));
    }

    /// This server has lost its term: what stands is read anew.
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

/// Refuses a store that was put back from an older copy under running servers: what it has forgotten may be a drain, or a narrower law.
/// `stands` is its generation, none in an empty store, and `served` the one that edges were told; `driver` is the revision of the
/// driver's row, 0 where there is none, and `seen` the one of before. A store that was restored from a backup is ahead of all of it.
pub(crate) fn not_older(stands: Option<u64>, served: u64, driver: u64, seen: u64) -> Result<(), ReadError> {
    let what = match stands {
        Some(stands) if stands < served => format!("it holds generation {stands}, and edges were told {served}"),
        Some(stands) if stands == served && (1..seen).contains(&driver) => {
            format!("its driver's row is of revision {driver}, and was of {seen} before")
        }
        Some(_) | None => return Ok(()),
    };
    Err(ReadError::Older { what })
}

/// What this server knows of the store: the generation that edges were told, and the revision of the driver's row.
#[derive(Debug, Clone, Copy)]
struct Known {
    served: u64,
    driver: u64,
}
impl Known {
    /// To be asked before the store is: by then it has kept all of this.
    fn by(home: &impl Home) -> Self {
        let Peers { followed, .. } = home.peers();
        Self { served: home.peers().told(), driver: followed.driver.load(Ordering::Relaxed) }
    }
}

/// What stood in the store under these names, ready to be taken.
fn read(home: &impl Home, names: &Stands, known: Known) -> Result<Loaded> {
    let store = &*home.peers().store;
    let (driver, _) = names.driver()?;
    let loaded = thread::scope(|scope| -> Result<Loaded> {
        // Asked behind the names: the addresses were kept before these, and are there when it is published here.
        scope.spawn(|| home.names().read());
        Ok(persist::load_of(store, names, candidate(home, names)?, env!("CARGO_PKG_VERSION"))?)
    })?;
    not_older(loaded.committed.as_ref().map(|plan| plan.generation), known.served, driver, known.driver)?;
    Ok(loaded)
}

/// Tells what the journal holds beyond what was told; of a long past only its end. Blocks.
///
/// # Errors
/// When the store does not answer, or an entry is damaged: what was not told is told the next time.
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

/// Takes over where what was `seen` still holds. Blocks.
pub fn lead(home: &impl Home, seen: Claim, me: &Identity) -> Led {
    let Peers { store, followed, .. } = home.peers();
    let known = Known::by(home);
    let led = persist::take_over(&**store, seen, me, || read(home, &Stands::read(&**store)?, known));
    let why = if let Led::Unavailable { words } = &led { words.clone() } else { String::new() };
    // It is tried twice a second, and told once.
    let told = replace(&mut *followed.untaken.lock().unwrap_or_else(PoisonError::into_inner), why.clone()) == why;
    match &led {
        Led::Taken { term, loaded } => {
            tracing::info!(term, "this server drives");
            // From here on nobody else writes the journal: what was is told before anything of this term.
            if let Err(error) = tell_up_to(home, loaded.end.sequence) {
                tracing::warn!("events of before this term are missing here: {error:#}");
            }
        }
        Led::Unavailable { words } if !told => tracing::warn!("the term cannot be taken: {words}"),
        Led::Refused | Led::Unavailable { .. } => {}
    }
    led
}

/// Servers that live and could not read this build's layout of the store. One that lives signs the roster once a second: where a row says
/// so, this waits to see whether it is renewed.
///
/// # Errors
/// When the store does not answer.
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

/// This server ends: it leaves the roster, and whoever sees the driver's row gone takes over at once.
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
        Ok(Ok(Ok(()))) => tracing::info!(term, "this server has left the others"),
        _ => tracing::warn!(term, "the store does not answer: the others notice when they have missed this server"),
    }
}

/// Why nothing of the store can be used, as `status` shows it.
fn fault(error: &anyhow::Error) -> StoreState {
    let words = format!("{error:#}");
    match error.downcast_ref::<ReadError>() {
        Some(ReadError::Older { .. }) => StoreState::Older { words },
        _ => StoreState::Unavailable { words },
    }
}

/// Tells the loop what other servers write, for as long as there is a loop.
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
        // Other words for the same are no news.
        let changed = discriminant(&found) != discriminant(&store);
        if changed {
            match &found {
                StoreState::Well => tracing::info!("the store answers again"),
                StoreState::Full { words } | StoreState::Unavailable { words } | StoreState::Older { words } => {
                    tracing::warn!("what other servers write cannot be used: {words}; what stands goes on");
                }
            }
            store = found.clone();
        }
        // Whoever has lost its term takes the store for well, or has since heard of a look that failed before: it is told either way.
        if changed || lost {
            news.insert(0, Input::Looked(found));
        }
        for input in news {
            if inputs.send(input).await.is_err() {
                return;
            }
        }
        // After the plan, which edges wait for. A store that answers is well, whatever is wrong with an entry.
        if store == StoreState::Well && (lost || home.term().is_none()) {
            let telling = Arc::clone(&home);
            match tokio::task::spawn_blocking(move || tell_journal(&*telling)).await {
                Ok(Ok(())) => {}
                Ok(Err(error)) => tracing::debug!("the journal's end cannot be told: {error:#}"),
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

/// What is new, as inputs; where that cannot be read, who drives all the same: an older program does not know all that a newer one
/// writes, and must not take that one for dead. One that drives knows its own writes, but `anew`: it may have lost its term just now.
fn look(home: &impl Home, mut heads: Heads, anew: bool) -> (Result<Vec<Input>>, Option<Input>, Heads) {
    let follows = || anew || home.term().is_none();
    let Peers { store, followed, .. } = home.peers();
    let known = Known::by(home);
    let news = heads.news(&**store, follows, |names| {
        followed.reads.store(true, Ordering::Relaxed);
        read(home, names, known)
    });
    followed.reads.store(false, Ordering::Relaxed);
    // One that drives does not read what stands: should it lose its term, it must still know that the store has gone back.
    let before = if follows() { 0 } else { followed.driver.load(Ordering::Relaxed) };
    for input in news.iter().flatten() {
        if let Input::Driver { revision, .. } = input {
            followed.driver.store(before.max(*revision), Ordering::Relaxed);
        }
    }
    let driver = news.is_err().then(|| persist::driver(&**store).ok()).flatten();
    (news, driver.map(|(revision, driver)| Input::Driver { revision, driver }), heads)
}

/// Returns when `key` changes. A watch that cannot be had, or ended, is opened anew; meanwhile the regular look finds it all.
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
