//! The server's cost and carbon I/O. Passes feed readings and eviction notices to the controller, persists cost state
//! and history, and renders the cost API (`docs/how-to/cost.md`).
//!
//! Every server polls its own feeds and saves its own cost state, whether or not it leads. All of this runs outside the
//! main loop, so that a slow provider or disk cannot delay a failover.
//!
//! The cost state is a local file because it changes on every tick. After a start, a server uses list prices until a
//! feed answers, but waits for spot prices and price files. Replay proves that a plan followed the recorded evidence;
//! only a backtest checks the evidence itself.
//!
//! The state is saved every five minutes by default and on SIGTERM. A crash also loses the current hour's cost records.
//! While a price is stale, those records and the monthly total use the last known price, and `PAID` does not advance.
//! The saving is that of the server that answers. A server without `books` takes the layout at its start as the home.

mod cost_state;
mod export;
mod health;
mod meter;
mod metrics;
mod notices;
mod render;
mod unread;
mod watchers;
mod what_if;

pub(crate) use export::Span;
pub(crate) use notices::{instance_role, role_for};
pub(crate) use render::{explain, report, withheld_moves};
pub(crate) use what_if::WhatIfQuery;

use crate::runtime::{InputSender, ModelWatch, lock};
use anyhow::{Context, Result, ensure};
use meter::Meter;
use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex, OnceLock};
use std::time::Duration;
use tidegate_controller::{Input, Model, Now};
use tidegate_domain::{FeedFact, FeedReading, FeedValue, Fleet, Quote, Wall};
use tidegate_feeds::{Feed, Feeds, History, HistorySettings, ReadingBatch, Settings};
use tidegate_store::record::SavedCostState;
use tokio::sync::{Semaphore, mpsc};
use tokio::task::JoinError;

/// Interval between polls of the controller's snapshot. No configured tick of cost evaluation is shorter, so the
/// meter sees nearly every evaluation.
const POLL_INTERVAL: Duration = Duration::from_millis(100);
/// Interval between attempts to end a notice that a feed has withdrawn.
const WITHDRAWAL_INTERVAL: Duration = Duration::from_secs(1);
/// Cost state is saved after this many evaluations, which bounds what a crash loses.
const SAVE_EVERY: u64 = 5;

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

impl Flags {
    /// Reads the --signals file, if there is one.
    pub(crate) fn settings(&self) -> Result<Settings> {
        Ok(self.signals.as_deref().map(Settings::load).transpose()?.unwrap_or_default())
    }
}

/// The data that one write covers.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Persist {
    /// The cost records of an hour that has ended.
    Costs,
    /// Those records, and the cost state.
    CostsAndState,
    /// All of that, and the records of the current partial hour.
    AtShutdown,
}

#[derive(Debug)]
struct Opened {
    server: String,
    dir: Option<PathBuf>,
    declared: Vec<Feed>,
    /// When the feeds started, and so before any of their readings.
    started: Wall,
    feeds: Feeds,
    history: HistorySettings,
}

/// Shared by the server's tasks. It has no feeds and persists nothing until it is [opened](Self::open).
#[derive(Debug)]
pub(crate) struct Market {
    inputs: InputSender,
    now: fn() -> Now,
    opened: OnceLock<Opened>,
    /// Opened on first use, so that a fleet without prices creates no directory.
    history: OnceLock<History>,
    /// The latest reading of each subject and figure, excluding notices.
    newest: Mutex<BTreeMap<(String, &'static str), FeedReading>>,
    meter: Mutex<Meter>,
    /// Error from the last write, if it failed.
    write_error: Mutex<Option<String>>,
    watchers: Mutex<watchers::Watchers>,
    notice_history: Mutex<BTreeMap<String, notices::NoticeHistory>>,
    /// Limits expensive queries to one at a time.
    computing: Arc<Semaphore>,
    /// Limits exports to one at a time.
    exporting: Semaphore,
}

impl Market {
    /// `inputs` is the controller's input queue.
    #[must_use]
    pub(crate) fn new(inputs: InputSender, now: fn() -> Now) -> Self {
        Self {
            inputs,
            now,
            opened: OnceLock::new(),
            history: OnceLock::new(),
            newest: Mutex::default(),
            meter: Mutex::default(),
            write_error: Mutex::default(),
            watchers: Mutex::default(),
            notice_history: Mutex::default(),
            computing: Arc::new(Semaphore::new(1)),
            exporting: Semaphore::new(1),
        }
    }

    /// Runs a query that may take seconds. Queries run one at a time, so they use at most one core.
    pub(crate) async fn run_exclusive<T: Send + 'static>(
        &self,
        work: impl FnOnce() -> T + Send + 'static,
    ) -> Result<T, JoinError> {
        let permit = Arc::clone(&self.computing).acquire_owned().await;
        tokio::task::spawn_blocking(move || {
            // When a client disconnects, its request is dropped but this thread runs on. If the request held the
            // permit, the next query would start beside it, so the thread holds it.
            let _permit = permit;
            work()
        })
        .await
    }

    /// Starts the feeds. Call once. `store` is the store's directory, if any. Returns the saved cost state, which the
    /// controller must receive together with the store's contents, and the receiver for [`Self::run`]. Damaged cost
    /// state is logged and set aside.
    pub(crate) fn open(
        &self,
        flags: &Flags,
        settings: Settings,
        server: &str,
        store: Option<&Path>,
    ) -> Result<(Option<Input>, mpsc::Receiver<ReadingBatch>)> {
        let dir = flags.cost_dir.clone().or_else(|| store.and_then(default_dir));
        ensure!(
            dir.is_some() || flags.signals.is_none(),
            "--signals requires --cost-dir DIR with this store, for cost state and history"
        );
        let started = (self.now)().wall;
        let (feeds, batches) = Feeds::start(&settings.feeds);
        let saved = dir.as_deref().and_then(cost_state::read);
        *lock(&self.meter) = saved.as_ref().map(Meter::after).unwrap_or_default();
        self.opened.get_or_init(|| Opened {
            server: server.to_owned(),
            dir,
            declared: settings.feeds,
            started,
            feeds,
            history: settings.history,
        });
        if flags.signals.is_some() {
            // Readings are recorded only once the history is open, which would otherwise wait for the first evaluation.
            // Opening it does no I/O, so an unusable history store cannot delay the start.
            self.history()?;
        }
        Ok((saved.map(Input::CostState), batches))
    }

    /// The input that marks the figures of unread price files as stale. At startup, the controller must receive it before
    /// its first cost evaluation.
    pub(crate) fn unread_figures(&self, fleet: &Fleet, quotes: &[Quote]) -> Input {
        let now = (self.now)().wall;
        let Some(opened) = self.opened.get() else { return Input::Readings(Vec::new()) };
        let readings = unread::expired_defaults(&opened.declared, fleet, quotes, opened.started.min(now));
        Input::Readings(readings.into_iter().filter_map(|reading| reading.arrive(now).ok()).collect())
    }

    /// Forwards readings and persists cost state and cost records. Never returns.
    pub(crate) async fn run(self: Arc<Self>, batches: mpsc::Receiver<ReadingBatch>, models: ModelWatch) {
        tokio::join!(self.receive_batches(batches, &models), self.follow_model(&models), self.restore_figures());
    }

    /// Takes from the history what price files and carbon feeds gave before a restart, in case they fail now.
    async fn restore_figures(&self) {
        let (Some(opened), Some(history)) = (self.opened.get(), self.history.get()) else { return };
        let mut readings = unread::last_good(&opened.declared, history, opened.started).await;
        readings.extend(unread::last_carbon(&opened.declared, history, opened.started).await);
        readings.retain(|reading| {
            let Some(key) = figure(&reading.fact) else { return false };
            *lock(&self.newest).entry(key).or_insert_with(|| reading.clone()) == *reading
        });
        self.forward(readings).await;
    }

    /// Passes the feeds' readings to the controller, and ends the notices that they withdraw.
    async fn receive_batches(&self, mut batches: mpsc::Receiver<ReadingBatch>, models: &ModelWatch) {
        let mut withdrawn = BTreeSet::new();
        loop {
            if let Some(model) = models.latest() {
                self.apply_withdrawals(&model, &mut withdrawn).await;
            }
            let Ok(batch) = tokio::time::timeout(WITHDRAWAL_INTERVAL, batches.recv()).await else { continue };
            let Some(ReadingBatch { feed, readings }) = batch else { break };
            if let Some(endpoint) = notices::withdrawn_endpoint(&readings) {
                withdrawn.insert(endpoint.to_owned());
                continue;
            }
            for reading in &readings {
                if let FeedFact::Eviction { endpoint } = &reading.fact {
                    // A withdrawal that is still waiting is for an earlier notice, and must not end this one.
                    withdrawn.remove(endpoint);
                }
                if let Some(key) = figure(&reading.fact) {
                    lock(&self.newest).insert(key, reading.clone());
                } else if let Some(model) = models.latest() {
                    self.journal_feed_notice(&model, &feed, reading).await;
                }
            }
            self.ingest(readings).await;
        }
    }

    /// Records the cost of each new evaluation, and sends the readings again when the configuration changes.
    async fn follow_model(self: &Arc<Self>, models: &ModelWatch) {
        let mut revision = None;
        // The numbers of the last evaluation that was metered, and of the last whose cost state was saved.
        let mut metered = 0;
        let mut saved = 0;
        loop {
            tokio::time::sleep(POLL_INTERVAL).await;
            let Some(model) = models.latest() else { continue };
            // The controller rejects readings for pools that its fleet lacks. A pool that a new revision adds would
            // have no price until its feed's next poll, up to an hour later, so the latest readings are sent again.
            let previous = revision.replace(model.fleet.revision);
            if previous.is_some_and(|previous| previous != model.fleet.revision) {
                let _ = self.inputs.send(self.unread_figures(&model.fleet, &model.economy.quotes)).await;
                let again = lock(&self.newest).values().cloned().collect();
                self.forward(again).await;
            }
            if model.economy.evaluations == metered {
                continue;
            }
            metered = model.economy.evaluations;
            if metered >= saved + SAVE_EVERY {
                saved = metered;
                self.persist(model, Persist::CostsAndState).await;
            } else {
                self.persist(model, Persist::Costs).await;
            }
        }
    }

    /// Saves the cost state and the current partial hour at shutdown.
    pub(crate) async fn close(self: &Arc<Self>, model: Option<Arc<Model>>) {
        if let Some(model) = model.filter(|model| model.economy.evaluations > 0) {
            self.persist(model, Persist::AtShutdown).await;
        }
        self.flush().await;
    }

    /// Waits up to 2 s for the history's writes. The history logs its own failures.
    async fn flush(&self) {
        if let Some(history) = self.history.get() {
            let _ = tokio::time::timeout(Duration::from_secs(2), history.flush()).await;
        }
    }

    async fn ingest(&self, readings: Vec<FeedReading>) {
        if let Some(history) = self.history.get() {
            history.record_readings(&readings);
        }
        self.forward(readings).await;
    }

    async fn forward(&self, readings: Vec<FeedReading>) {
        // A reading that is available only in the future is refused. If the clock has been set back since a reading
        // arrived, it would look like one, so its arrival time is lowered to now.
        let now = (self.now)().wall;
        let arrived = |r: FeedReading| FeedReading { available_at: r.available_at.min(now), ..r }.arrive(now).ok();
        let _ = self.inputs.send(Input::Readings(readings.into_iter().filter_map(arrived).collect())).await;
    }

    async fn persist(self: &Arc<Self>, model: Arc<Model>, what: Persist) {
        let this = Arc::clone(self);
        if let Err(error) = tokio::task::spawn_blocking(move || this.write(&model, what)).await {
            *lock(&self.write_error) = Some(error.to_string());
        }
    }

    /// Meters the evaluations since the last call, and writes `what`. Blocks.
    fn write(&self, model: &Model, what: Persist) {
        let now = (self.now)();
        let breakdowns = model.cost_breakdowns(None, now);
        // The write at shutdown can overlap a periodic one, and both use the same temporary file. Holding the meter
        // until the end makes them take turns.
        let mut meter = lock(&self.meter);
        let mut ended = meter.record(&model.fleet, model.economy.evaluations, &breakdowns, now.wall);
        if what == Persist::AtShutdown {
            ended.extend(meter.end(now.wall));
        }
        let recorded = self.history().map(|history| history.record_costs(&ended));
        if what == Persist::Costs {
            return;
        }
        let state =
            SavedCostState { fleet: Arc::clone(&model.fleet), cost_state: Arc::clone(&model.economy.cost_state) };
        let written = self.dir().and_then(|dir| cost_state::write(dir, &state));
        let failure = written.and(recorded).err().map(|error| format!("{error:#}"));
        let before = std::mem::replace(&mut *lock(&self.write_error), failure.clone());
        if let (None, Some(failure)) = (before, failure) {
            tracing::warn!("{failure}; cost evaluation continues");
        }
    }

    fn dir(&self) -> Result<&Path> {
        let dir = self.opened.get().and_then(|opened| opened.dir.as_deref());
        dir.context("cost state is lost on restart and no history is recorded: start the server with --cost-dir DIR")
    }

    fn history(&self) -> Result<&History> {
        let dir = self.dir()?.join("history");
        let opened = self.opened.get().context("cost tracking has not started")?;
        Ok(self.history.get_or_init(|| History::open(&opened.history, &dir, &opened.server)))
    }
}

/// The default of `--cost-dir`: `STORE-cost`, beside the store's directory.
fn default_dir(store: &Path) -> Option<PathBuf> {
    let name = store.file_name()?;
    Some(store.with_file_name(format!("{}-cost", name.display())))
}

/// The subject and figure of a fact; `None` for an eviction notice.
fn figure(fact: &FeedFact) -> Option<(String, &'static str)> {
    match fact {
        FeedFact::Region(region, FeedValue::OnDemand(_)) => Some((region.to_string(), "the on-demand price")),
        FeedFact::Region(region, FeedValue::Spot(_)) => Some((region.to_string(), "the spot price")),
        FeedFact::Region(region, FeedValue::Available(_)) => Some((region.to_string(), "the availability")),
        FeedFact::Region(region, FeedValue::Carbon(..)) => Some((region.to_string(), "the carbon intensity")),
        FeedFact::Demand { class, group, .. } => Some((format!("{class} at {group}"), "the demand")),
        FeedFact::Eviction { .. } => None,
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use tidegate_domain::{Mono, Wall};

    #[tokio::test]
    async fn cancelled_query_holds_permit_until_work_ends() {
        let market = Market::new(mpsc::channel(1).0, || Now { mono: Mono(0), wall: Wall(0) });
        let (end, ended) = std::sync::mpsc::channel::<()>();
        assert!(tokio::time::timeout(Duration::ZERO, market.run_exclusive(move || ended.recv())).await.is_err());
        assert_eq!(market.computing.available_permits(), 0);
        drop(end);
        assert_eq!(market.run_exclusive(|| 7).await.unwrap(), 7);
    }
}
