//! Bounds the history in the store by age and size, after copying it to an archive (`docs/concepts/storage.md`).
//!
//! 1. The leader *seals* the journal into segments, by recording their extent in the store.
//! 2. Every server writes each sealed segment to its own archive, syncs it and reads it back.
//! 3. The leader *prunes* the oldest segment once it is over a limit and every server has it, by moving the *cut*.
//! 4. The leader deletes what lies before the cut, except what live state refers to.
//!
//! Each step can be repeated after a crash, and the leader's writes are fenced by its term. None of them touches the
//! journal's end, so they never conflict with a decision.
//!
//! The current plan, the active configuration and its rollback target, drains, pauses and database records are always
//! kept, on top of the size limit.
//!
//! etcd needs a defragmentation only to return the space after a large backlog has been pruned.

mod contents;
mod garbage;
mod pins;
mod reader;
mod settings;
mod state;
mod worker;

pub(crate) use settings::{Flags, initialise};
pub(crate) use state::cut;

use crate::runtime::{ModelWatch, clock, lock};
use anyhow::Result;
use prometheus::IntGauge;
use std::path::PathBuf;
use std::sync::{Arc, Mutex};
use std::time::Duration;
use tidegate_api::conditions::{Condition, Kind};
use tidegate_store::archive::Archive;
use tidegate_store::{HealthMode, Store};
use worker::{Step, Worker};

/// Pause between steps when there is nothing to do.
const POLL_INTERVAL: Duration = Duration::from_secs(5);
/// Pause after a failure. It is longer, because each attempt reads a whole segment.
const RETRY_INTERVAL: Duration = Duration::from_secs(20);
/// A step that takes this long is reported as a problem, because a hung disk returns no error.
const STALLED_AFTER: Duration = Duration::from_secs(120);

/// State shared by the retention task, commits and the API.
#[derive(Debug)]
pub(crate) struct Retention {
    archive: Archive,
    pub(crate) pins: Arc<pins::Pins>,
    cached: Mutex<Option<reader::CachedFile>>,
    /// Why history is not being archived or pruned.
    problem: Mutex<Option<String>>,
}

impl Retention {
    pub(crate) fn new(archive_dir: PathBuf) -> Self {
        let archive = Archive::new(archive_dir);
        Self { archive, pins: Arc::default(), cached: Mutex::default(), problem: Mutex::default() }
    }

    /// The line for `tidegate check` while retention is failing.
    pub(crate) fn warning(&self) -> Option<Condition> {
        let hint = "the store grows until this is fixed, but failover works; see `tidegate explain runbook archive`";
        lock(&self.problem).clone().map(|found| Condition::warning(Kind::RetentionFailing, found).with_fix(hint))
    }
}

/// The metrics that retention sets.
#[derive(Debug)]
pub(crate) struct RetentionGauges {
    pub(crate) failing: IntGauge,
    pub(crate) limit_bytes: IntGauge,
    pub(crate) sealed_bytes: IntGauge,
}

/// This server's retention work, and the components that it depends on.
#[derive(Debug)]
pub(crate) struct RetentionTask {
    pub(crate) retention: Arc<Retention>,
    pub(crate) server_name: String,
    pub(crate) flags: Flags,
    pub(crate) store: Arc<dyn Store>,
    pub(crate) model: ModelWatch,
    pub(crate) gauges: RetentionGauges,
}

impl RetentionTask {
    /// Runs until shutdown.
    pub(crate) async fn run(self) -> Result<()> {
        let mut worker = self.worker();
        loop {
            let term = self.model.leader_term();
            worker.is_clock_disputed = clock::dispute().is_some();
            let mut running = tokio::task::spawn_blocking(move || (worker.step(term, clock::now()), worker));
            let finished = match tokio::time::timeout(STALLED_AFTER, &mut running).await {
                Ok(finished) => finished,
                Err(_) => {
                    let why = format!("a step has not finished for {STALLED_AFTER:?}: check the archive's disk");
                    self.set_problem(Some(why));
                    running.await
                }
            };
            let (step, returned) = finished?;
            worker = returned;
            // An unavailable store has its own alarm.
            if self.store.health().mode != HealthMode::Down {
                self.report(&step);
            }
            if !step.progressed {
                tokio::time::sleep(if step.error.is_some() { RETRY_INTERVAL } else { POLL_INTERVAL }).await;
            }
        }
    }

    fn worker(&self) -> Worker {
        Worker::new(&self.server_name, Arc::clone(&self.store), Arc::clone(&self.retention), self.flags.clone())
    }

    /// Publishes a step's outcome to the log, the metrics and the checks.
    fn report(&self, step: &Step) {
        let waiting = (!step.waiting_for.is_empty()).then(|| {
            let servers = step.waiting_for.join(", ");
            format!("pruning waits for {servers} to archive the oldest history")
        });
        self.set_problem(step.error.clone().or(waiting));
        let int = |bytes| i64::try_from(bytes).unwrap_or(i64::MAX);
        self.gauges.limit_bytes.set(step.setting.map_or(0, |setting| int(setting.max_bytes)));
        self.gauges.sealed_bytes.set(int(step.sealed_bytes));
    }

    fn set_problem(&self, problem: Option<String>) {
        self.gauges.failing.set(i64::from(problem.is_some()));
        let mut last = lock(&self.retention.problem);
        match &problem {
            _ if problem == *last => {}
            Some(problem) => tracing::warn!("retention is held up: {problem}"),
            None => tracing::info!("retention works again"),
        }
        *last = problem;
    }
}

#[cfg(test)]
pub(crate) mod tests;
