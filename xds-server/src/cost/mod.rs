//! A server's side of money and carbon: feeds and notices into its controller, books and history onto its disk, and what readers
//! are told of all that (`docs/cost.md`).
//!
//! Refuses to decide, and to let the loop wait for a provider or a disk. Every server has its own, whether it drives or not.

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

/// The controller's picture is looked at so often; no tick is shorter.
const LOOK: Duration = Duration::from_millis(100);
/// Books are written after so many weighings: what a crash loses of them.
const KEEP_EVERY: u64 = 5;

/// The server's flags.
#[derive(Debug, Clone, clap::Args)]
#[group(id = "market")]
pub(crate) struct Flags {
    /// File of the kind Signals: the feeds of prices, carbon, demand and evictions that this server polls.
    #[arg(long, value_name = "FILE")]
    pub signals: Option<PathBuf>,
    /// Where this server alone keeps the books of weighing and its history; beside the store's directory if nothing is said.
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

/// Shared by the server's tasks. Until it is [opened](Self::open) it has no feeds and keeps nothing.
#[derive(Debug)]
pub(crate) struct Market {
    inputs: mpsc::Sender<Input>,
    now: fn() -> Now,
    opened: OnceLock<Opened>,
    /// Opened when there is something to keep: a fleet without prices leaves no folder behind.
    history: OnceLock<History>,
    /// The newest reading of each subject and figure, notices apart.
    newest: Mutex<BTreeMap<(String, &'static str), Reading>>,
    meter: Mutex<Meter>,
    /// Why the last write failed.
    unkept: Mutex<Option<String>>,
    /// Held by the one answer that is being computed.
    computing: Arc<Semaphore>,
    /// And by the one export that is being made.
    exporting: Semaphore,
}

impl Market {
    /// `inputs` leads to the controller.
    #[must_use]
    pub(crate) fn new(inputs: mpsc::Sender<Input>, now: fn() -> Now) -> Self {
        let (opened, history, newest, meter, unkept) = Default::default();
        let (computing, exporting) = (Arc::new(Semaphore::new(1)), Semaphore::new(1));
        Self { inputs, now, opened, history, newest, meter, unkept, computing, exporting }
    }

    /// Computes an answer that may take seconds, one at a time: however many ask, they take one core from the loop.
    ///
    /// # Errors
    /// When `work` has panicked.
    pub(crate) async fn in_turn<T: Send + 'static>(
        &self,
        work: impl FnOnce() -> T + Send + 'static,
    ) -> Result<T, JoinError> {
        let turn = Arc::clone(&self.computing).acquire_owned().await;
        tokio::task::spawn_blocking(move || {
            // It goes with the work, which does not end when its asker hangs up.
            let _turn = turn;
            work()
        })
        .await
    }

    /// Starts the feeds; once. `store` is the store's directory, if it has one. Gives the books of before, which the controller
    /// must get together with its store, and what [`Self::run`] takes.
    ///
    /// # Errors
    /// The file of feeds has faults, or their history has no place. Damaged books are none: they are logged and set aside.
    pub(crate) fn open(
        &self,
        flags: &Flags,
        server: &str,
        store: Option<&Path>,
    ) -> Result<(Option<Input>, mpsc::Receiver<Batch>)> {
        let settings = flags.signals.as_deref().map(Settings::load).transpose()?.unwrap_or_default();
        let beside = |store: &Path| Some(store.with_file_name(format!("{}-cost", store.file_name()?.display())));
        let dir = flags.cost_dir.clone().or_else(|| store.and_then(beside));
        ensure!(dir.is_some() || flags.signals.is_none(), "--signals needs --cost-dir DIR here, for books and history");
        let (feeds, batches) = Feeds::start(&settings.feeds).map_err(|trouble| anyhow!("feeds: {trouble}"))?;
        let kept = dir.as_deref().and_then(books::read);
        *lock(&self.meter) = kept.as_ref().map(Meter::after).unwrap_or_default();
        self.opened.get_or_init(|| Opened { server: server.to_owned(), dir, feeds, history: settings.history });
        // Failover must not wait for a disk of cost records. It is tried again with each record.
        if flags.signals.is_some()
            && let Err(error) = self.history()
        {
            tracing::warn!("no history is kept for now: {error:#}");
        }
        Ok((kept.map(Input::Books), batches))
    }

    /// Hands readings on and keeps books and costs, for ever.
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
                // A new pool would else wait for its feed's next poll, which may be an hour away.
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

    /// Writes the books and the hour that is begun, when the server ends.
    pub(crate) async fn close(self: &Arc<Self>, model: Option<Arc<Model>>) {
        if let Some(model) = model.filter(|model| model.economy.weighings > 0) {
            self.keep(model, true, true).await;
        }
        self.flush().await;
    }

    /// What fails here is logged by the history, and shown in its status.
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
        // They are here, also if the clock was set back since they came.
        let now = (self.now)().wall;
        let here = |r: Reading| Reading { available_at: r.available_at.min(now), ..r }.arrive(now).ok();
        let _ = self.inputs.send(Input::Readings(readings.into_iter().filter_map(here).collect())).await;
    }

    async fn keep(self: &Arc<Self>, model: Arc<Model>, books: bool, last: bool) {
        let this = Arc::clone(self);
        let work = move || {
            let now = (this.now)();
            let sheets = model.sheets(None, now);
            // Held to the end, so that two never write at once.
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
                    tracing::warn!("{fault}; weighing goes on");
                }
            }
        };
        if let Err(error) = tokio::task::spawn_blocking(work).await {
            *lock(&self.unkept) = Some(error.to_string());
        }
    }

    fn dir(&self) -> Result<&Path> {
        let dir = self.opened.get().and_then(|opened| opened.dir.as_deref());
        dir.context("a restart loses the books, and there is no history: start the server with --cost-dir DIR")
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

/// Of whom it is and what; none: a notice, which is no standing figure.
fn figure(fact: &Fact) -> Option<(String, &'static str)> {
    match fact {
        Fact::Region(region, Signal::OnDemand(_)) => Some((region.to_string(), "the price on demand")),
        Fact::Region(region, Signal::Spot(_)) => Some((region.to_string(), "the spot price")),
        Fact::Region(region, Signal::Available(_)) => Some((region.to_string(), "the availability")),
        Fact::Region(region, Signal::Carbon(..)) => Some((region.to_string(), "the carbon")),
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
