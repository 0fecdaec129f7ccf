//! The server's cost and carbon I/O. Passes feed readings and eviction notices to the controller, persists cost state
//! and history, and renders the cost API (`docs/how-to/cost.md`).
//!
//! Every server runs its own, leader or not. The main loop never waits for a provider or a disk.

mod books;
mod export;
mod health;
mod meter;
mod metrics;
mod notices;
mod told;
mod what_if;

pub(crate) use export::Span;
pub(crate) use notices::role_for;
pub(crate) use told::{explain, report};
pub(crate) use what_if::Suppose;

use anyhow::{Context, Result, anyhow, ensure};
use meter::Meter;
use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex, MutexGuard, OnceLock, PoisonError};
use std::time::Duration;
use tidegate_controller::{Input, Model, Now};
use tidegate_domain::{Fact, Reading, Signal};
use tidegate_feeds::{Batch, Feeds, History, HistorySettings, Settings};
use tidegate_store::record::KeptBooks;
use tokio::sync::{Semaphore, mpsc};
use tokio::task::JoinError;

/// Interval between polls of the controller's snapshot. No tick is shorter.
const LOOK: Duration = Duration::from_millis(100);
/// Cost state is saved after this many evaluations, which bounds what a crash loses.
const KEEP_EVERY: u64 = 5;

/// Cost-related server flags.
#[derive(Debug, Clone, clap::Args)]
#[group(id = "market")]
pub(crate) struct Flags {
    /// File of kind Signals, listing the price, carbon, demand and eviction feeds that this server polls.
    #[arg(long, value_name = "FILE")]
    pub signals: Option<PathBuf>,
    /// Directory for this server's cost state and history; do not share it between servers. Defaults to a location next
    /// to the store directory.
    #[arg(long, value_name = "DIR")]
    pub cost_dir: Option<PathBuf>,
}

#[derive(Debug)]
struct Opened {
    server: String,
    dir: Option<PathBuf>,
    feeds: Feeds,
    history: HistorySettings,
}

/// Shared by the server's tasks. It has no feeds and persists nothing until it is [opened](Self::open).
#[derive(Debug)]
pub(crate) struct Market {
    inputs: mpsc::Sender<Input>,
    now: fn() -> Now,
    opened: OnceLock<Opened>,
    /// Opened on first use, so that a fleet without prices creates no directory.
    history: OnceLock<History>,
    /// The latest reading of each subject and figure, excluding notices.
    newest: Mutex<BTreeMap<(String, &'static str), Reading>>,
    meter: Mutex<Meter>,
    /// Error from the last write, if it failed.
    unkept: Mutex<Option<String>>,
    /// Limits expensive queries to one at a time.
    computing: Arc<Semaphore>,
    /// Limits exports to one at a time.
    exporting: Semaphore,
}

impl Market {
    /// `inputs` is the controller's input queue.
    #[must_use]
    pub(crate) fn new(inputs: mpsc::Sender<Input>, now: fn() -> Now) -> Self {
        let (opened, history, newest, meter, unkept) = Default::default();
        let (computing, exporting) = (Arc::new(Semaphore::new(1)), Semaphore::new(1));
        Self { inputs, now, opened, history, newest, meter, unkept, computing, exporting }
    }

    /// Runs a query that may take seconds. Queries run one at a time, so they use at most one core.
    ///
    /// # Errors
    /// Fails if `work` panics.
    pub(crate) async fn in_turn<T: Send + 'static>(
        &self,
        work: impl FnOnce() -> T + Send + 'static,
    ) -> Result<T, JoinError> {
        let turn = Arc::clone(&self.computing).acquire_owned().await;
        tokio::task::spawn_blocking(move || {
            // The work holds the permit, because it continues after the client disconnects.
            let _turn = turn;
            work()
        })
        .await
    }

    /// Starts the feeds. Call once. `store` is the store's directory, if any. Returns the saved cost state, which the
    /// controller must receive together with the store's contents, and the receiver for [`Self::run`].
    ///
    /// # Errors
    /// Fails if the feeds file is invalid or there is no directory for the history. Damaged cost state is logged and
    /// set aside instead.
    pub(crate) fn open(
        &self,
        flags: &Flags,
        server: &str,
        store: Option<&Path>,
    ) -> Result<(Option<Input>, mpsc::Receiver<Batch>)> {
        let settings = flags.signals.as_deref().map(Settings::load).transpose()?.unwrap_or_default();
        let beside = |store: &Path| Some(store.with_file_name(format!("{}-cost", store.file_name()?.display())));
        let dir = flags.cost_dir.clone().or_else(|| store.and_then(beside));
        ensure!(dir.is_some() || flags.signals.is_none(), "--signals requires --cost-dir DIR with this store, for cost state and history");
        let (feeds, batches) = Feeds::start(&settings.feeds).map_err(|trouble| anyhow!("feeds: {trouble}"))?;
        let kept = dir.as_deref().and_then(books::read);
        *lock(&self.meter) = kept.as_ref().map(Meter::after).unwrap_or_default();
        self.opened.get_or_init(|| Opened { server: server.to_owned(), dir, feeds, history: settings.history });
        // A disk problem with cost records must not block failover. Opening is retried for each record.
        if flags.signals.is_some()
            && let Err(error) = self.history()
        {
            tracing::warn!("cost history is unavailable for now: {error:#}");
        }
        Ok((kept.map(Input::Books), batches))
    }

    /// Forwards readings and persists cost state and cost records. Never returns.
    pub(crate) async fn run(
        self: Arc<Self>,
        mut batches: mpsc::Receiver<Batch>,
        model: impl Fn() -> Option<Arc<Model>>,
    ) {
        let hear = async {
            while let Some(Batch { feed, readings }) = batches.recv().await {
                for reading in &readings {
                    match (figure(&reading.fact), model()) {
                        (Some(key), _) => drop(lock(&self.newest).insert(key, reading.clone())),
                        (None, Some(model)) => self.heard(&model, &feed, reading).await,
                        (None, None) => {}
                    }
                }
                self.take(readings).await;
            }
        };
        let look = async {
            let (mut revision, mut metered, mut kept) = (None, 0, 0);
            loop {
                tokio::time::sleep(LOOK).await;
                let Some(model) = model() else { continue };
                // Resend readings, or a new pool would wait up to an hour for its feed's next poll.
                if revision.replace(model.fleet.revision).is_some_and(|was| was != model.fleet.revision) {
                    let again = lock(&self.newest).values().cloned().collect();
                    self.tell(again).await;
                }
                if std::mem::replace(&mut metered, model.economy.weighings) != metered {
                    let books = metered >= kept + KEEP_EVERY;
                    kept = if books { metered } else { kept };
                    self.keep(model, books, false).await;
                }
            }
        };
        tokio::join!(hear, look);
    }

    /// Saves the cost state and the current partial hour at shutdown.
    pub(crate) async fn close(self: &Arc<Self>, model: Option<Arc<Model>>) {
        if let Some(model) = model.filter(|model| model.economy.weighings > 0) {
            self.keep(model, true, true).await;
        }
        self.flush().await;
    }

    /// The history logs failures and shows them in its status.
    async fn flush(&self) {
        if let Some(history) = self.history.get() {
            let _ = tokio::time::timeout(Duration::from_secs(2), history.flush()).await;
        }
    }

    async fn take(&self, readings: Vec<Reading>) {
        if let Some(history) = self.history.get() {
            history.record_readings(&readings);
        }
        self.tell(readings).await;
    }

    async fn tell(&self, readings: Vec<Reading>) {
        // Clamp the arrival time in case the clock moved backwards since they arrived.
        let now = (self.now)().wall;
        let here = |r: Reading| Reading { available_at: r.available_at.min(now), ..r }.arrive(now).ok();
        let _ = self.inputs.send(Input::Readings(readings.into_iter().filter_map(here).collect())).await;
    }

    async fn keep(self: &Arc<Self>, model: Arc<Model>, books: bool, last: bool) {
        let this = Arc::clone(self);
        let work = move || {
            let now = (this.now)();
            let sheets = model.sheets(None, now);
            // Held until the end to serialize writes.
            let mut meter = lock(&this.meter);
            let mut ended = meter.book(&model.fleet, model.economy.weighings, &sheets, now.wall);
            if last {
                ended.extend(meter.end(now.wall));
            }
            let recorded = this.history().map(|history| history.record_costs(&ended));
            if books {
                let kept = KeptBooks { fleet: Arc::clone(&model.fleet), books: Arc::clone(&model.economy.books) };
                let fault =
                    this.dir().and_then(|dir| books::write(dir, &kept)).and(recorded).err().map(|e| format!("{e:#}"));
                let before = std::mem::replace(&mut *lock(&this.unkept), fault.clone());
                if let (None, Some(fault)) = (before, fault) {
                    tracing::warn!("{fault}; cost evaluation continues");
                }
            }
        };
        if let Err(error) = tokio::task::spawn_blocking(work).await {
            *lock(&self.unkept) = Some(error.to_string());
        }
    }

    fn dir(&self) -> Result<&Path> {
        let dir = self.opened.get().and_then(|opened| opened.dir.as_deref());
        dir.context("cost state is lost on restart and no history is recorded: start the server with --cost-dir DIR")
    }

    fn history(&self) -> Result<&History> {
        if let Some(history) = self.history.get() {
            return Ok(history);
        }
        let (dir, opened) = (self.dir()?.join("history"), self.opened.get().context("it is not opened")?);
        let history = History::open(&opened.history, &dir, &opened.server).map_err(|trouble| anyhow!("{trouble}"))?;
        Ok(self.history.get_or_init(|| history))
    }
}

/// The subject and figure of a fact; `None` for an eviction notice.
fn figure(fact: &Fact) -> Option<(String, &'static str)> {
    match fact {
        Fact::Region(region, Signal::OnDemand(_)) => Some((region.to_string(), "the on-demand price")),
        Fact::Region(region, Signal::Spot(_)) => Some((region.to_string(), "the spot price")),
        Fact::Region(region, Signal::Available(_)) => Some((region.to_string(), "the availability")),
        Fact::Region(region, Signal::Carbon(..)) => Some((region.to_string(), "the carbon intensity")),
        Fact::Demand { class, group, .. } => Some((format!("{class} at {group}"), "the demand")),
        Fact::Eviction { .. } => None,
    }
}

fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}

#[cfg(test)]
mod tests {
    use super::*;
    use tidegate_domain::{Mono, Wall};

    #[tokio::test]
    async fn an_asker_that_hangs_up_keeps_its_turn_until_its_work_ends() {
        let market = Market::new(mpsc::channel(1).0, || Now { mono: Mono(0), wall: Wall(0) });
        let (end, ended) = std::sync::mpsc::channel::<()>();
        assert!(tokio::time::timeout(Duration::ZERO, market.in_turn(move || ended.recv())).await.is_err());
        assert_eq!(market.computing.available_permits(), 0);
        drop(end);
        assert_eq!(market.in_turn(|| 7).await.unwrap(), 7);
    }
}
