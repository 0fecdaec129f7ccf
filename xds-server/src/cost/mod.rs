//! The server's cost and carbon I/O. Passes feed readings and eviction notices to the controller, persists cost state
//! and history, and renders the cost API (`docs/how-to/cost.md`).
//!
//! Every server runs its own, leader or not. The main loop never waits for a provider or a disk.

mod cost_state;
mod export;
mod health;
mod meter;
mod metrics;
mod notices;
mod render;
mod watchers;
mod what_if;

pub(crate) use export::Span;
pub(crate) use notices::{instance_role, role_for};
pub(crate) use render::{explain, report};
pub(crate) use what_if::WhatIfQuery;

use crate::runtime::lock;
use anyhow::{Context, Result, ensure};
use meter::Meter;
use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex, OnceLock};
use std::time::Duration;
use tidegate_controller::{Input, Model, Now};
use tidegate_domain::{FeedFact, FeedReading, FeedValue};
use tidegate_feeds::{Feeds, History, HistorySettings, ReadingBatch, Settings};
use tidegate_store::record::SavedCostState;
use tokio::sync::{Semaphore, mpsc};
use tokio::task::JoinError;

/// Interval between polls of the controller's snapshot. No tick is shorter.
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
    pub(crate) fn new(inputs: mpsc::Sender<Input>, now: fn() -> Now) -> Self {
        let (opened, history, newest, meter, write_error, watchers, notice_history) = Default::default();
        let computing = Arc::new(Semaphore::new(1));
        let exporting = Semaphore::new(1);
        Self {
            inputs,
            now,
            opened,
            history,
            newest,
            meter,
            write_error,
            watchers,
            notice_history,
            computing,
            exporting,
        }
    }

    /// Runs a query that may take seconds. Queries run one at a time, so they use at most one core.
    pub(crate) async fn run_exclusive<T: Send + 'static>(
        &self,
        work: impl FnOnce() -> T + Send + 'static,
    ) -> Result<T, JoinError> {
        let permit = Arc::clone(&self.computing).acquire_owned().await;
        tokio::task::spawn_blocking(move || {
            // The work holds the permit, because it continues after the client disconnects.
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
        server: &str,
        store: Option<&Path>,
    ) -> Result<(Option<Input>, mpsc::Receiver<ReadingBatch>)> {
        let settings = flags.signals.as_deref().map(Settings::load).transpose()?.unwrap_or_default();
        let beside = |store: &Path| Some(store.with_file_name(format!("{}-cost", store.file_name()?.display())));
        let dir = flags.cost_dir.clone().or_else(|| store.and_then(beside));
        ensure!(
            dir.is_some() || flags.signals.is_none(),
            "--signals requires --cost-dir DIR with this store, for cost state and history"
        );
        let (feeds, batches) = Feeds::start(&settings.feeds);
        let saved = dir.as_deref().and_then(cost_state::read);
        *lock(&self.meter) = saved.as_ref().map(Meter::after).unwrap_or_default();
        self.opened.get_or_init(|| Opened { server: server.to_owned(), dir, feeds, history: settings.history });
        if flags.signals.is_some() {
            // Record from the first reading on. This does no I/O, so an unusable store cannot delay the start.
            self.history()?;
        }
        Ok((saved.map(Input::CostState), batches))
    }

    /// Forwards readings and persists cost state and cost records. Never returns.
    pub(crate) async fn run(
        self: Arc<Self>,
        mut batches: mpsc::Receiver<ReadingBatch>,
        model: impl Fn() -> Option<Arc<Model>>,
    ) {
        let receive = async {
            let mut withdrawn = BTreeSet::new();
            loop {
                if let Some(model) = model() {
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
                        withdrawn.remove(endpoint);
                    }
                    match (figure(&reading.fact), model()) {
                        (Some(key), _) => drop(lock(&self.newest).insert(key, reading.clone())),
                        (None, Some(model)) => self.journal_feed_notice(&model, &feed, reading).await,
                        (None, None) => {}
                    }
                }
                self.ingest(readings).await;
            }
        };
        let poll = async {
            let mut revision = None;
            let mut metered = 0;
            let mut saved = 0;
            loop {
                tokio::time::sleep(POLL_INTERVAL).await;
                let Some(model) = model() else { continue };
                // Resend readings, or a new pool would wait up to an hour for its feed's next poll.
                if revision.replace(model.fleet.revision).is_some_and(|was| was != model.fleet.revision) {
                    let again = lock(&self.newest).values().cloned().collect();
                    self.forward(again).await;
                }
                if std::mem::replace(&mut metered, model.economy.evaluations) != metered {
                    let save_state = metered >= saved + SAVE_EVERY;
                    saved = if save_state { metered } else { saved };
                    self.persist(model, save_state, false).await;
                }
            }
        };
        tokio::join!(receive, poll);
    }

    /// Saves the cost state and the current partial hour at shutdown.
    pub(crate) async fn close(self: &Arc<Self>, model: Option<Arc<Model>>) {
        if let Some(model) = model.filter(|model| model.economy.evaluations > 0) {
            self.persist(model, true, true).await;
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
        // Clamp the arrival time in case the clock moved backwards since they arrived.
        let now = (self.now)().wall;
        let here = |r: FeedReading| FeedReading { available_at: r.available_at.min(now), ..r }.arrive(now).ok();
        let _ = self.inputs.send(Input::Readings(readings.into_iter().filter_map(here).collect())).await;
    }

    async fn persist(self: &Arc<Self>, model: Arc<Model>, save_state: bool, ends_hour: bool) {
        let this = Arc::clone(self);
        let work = move || {
            let now = (this.now)();
            let breakdowns = model.cost_breakdowns(None, now);
            // Held until the end to serialize writes.
            let mut meter = lock(&this.meter);
            let mut ended = meter.record(&model.fleet, model.economy.evaluations, &breakdowns, now.wall);
            if ends_hour {
                ended.extend(meter.end(now.wall));
            }
            let recorded = this.history().map(|history| history.record_costs(&ended));
            if save_state {
                let fleet = Arc::clone(&model.fleet);
                let cost_state = Arc::clone(&model.economy.cost_state);
                let written = this.dir().and_then(|dir| cost_state::write(dir, &SavedCostState { fleet, cost_state }));
                let failure = written.and(recorded).err().map(|e| format!("{e:#}"));
                let before = std::mem::replace(&mut *lock(&this.write_error), failure.clone());
                if let (None, Some(failure)) = (before, failure) {
                    tracing::warn!("{failure}; cost evaluation continues");
                }
            }
        };
        if let Err(error) = tokio::task::spawn_blocking(work).await {
            *lock(&self.write_error) = Some(error.to_string());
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
