//! Drills: predicts each one, measures it while it runs, switches its databases over, and stores its report.
//!
//! The controller starts and ends a drill's drain, and needs nothing from here to do so. This subsystem follows on the
//! leader. It stores its measurements every few seconds, so that the next leader continues the same report.

mod record;
mod switchovers;

pub(crate) use switchovers::{DrillDatabases, Switchover, SwitchoverStart, describe_refusal};
pub(crate) use tidegate_incidents::drills::DrillHistory;

use crate::runtime::{EvacuationWatch, ModelWatch, clock, lock};
use std::collections::BTreeMap;
use std::pin::pin;
use std::sync::{Arc, Mutex};
use std::time::Duration;
use tidegate_api::evacuations::EvacuationItem;
use tidegate_api::{self as api, ApiError, Code, DrillPhase};
use tidegate_controller::{DrillForecast, Model};
use tidegate_domain::{Drain, Millis, Mono};
use tidegate_incidents::drills::{Sample, Tracker, histories, micros, price};
use tidegate_store::record::Location;
use tidegate_store::{Store, StoreError, off_runtime};

/// Interval between samples of a running drill, and therefore the precision of its times.
const SAMPLE_INTERVAL: Duration = Duration::from_millis(200);
/// Interval between writes of a report whose phase has not changed.
const SAVE_INTERVAL: Millis = Millis(2_000);
/// Interval at which a follower reads when each location was last drilled.
const FOLLOW_INTERVAL: Millis = Millis(10_000);
/// The same interval from the start of a drill until its report is final.
const FOLLOW_DRILL_INTERVAL: Millis = Millis(1_000);
/// A request waits this long for the task, which is busy for longer only during a switchover.
const BUSY_TIMEOUT: Duration = Duration::from_secs(5);
/// A report must fit in one store value, so it names at most this many of the things that were not drilled.
const NOT_DRILLED_MAX: usize = 100;

const NOT_DETECTION: &str = "A drill tests evacuation, not detection. The location stays up and its traffic leaves in \
                             steps, so this does not show that probers would notice its loss, or that the control plane \
                             would survive it.";

pub(crate) struct Drills {
    store: Arc<dyn Store>,
    model: ModelWatch,
    evacuations: EvacuationWatch,
    /// Held while a drill starts too, so that the task does not take that drill for another cell's.
    progress: tokio::sync::Mutex<Progress>,
    /// By location.
    histories: Mutex<BTreeMap<String, DrillHistory>>,
}

#[derive(Default)]
struct Progress {
    /// The term in which this server, as the leader, read the reports. `None` on a follower.
    term: Option<u64>,
    read_at: Option<Mono>,
    running: Option<Tracker>,
    /// The newest drill that has a report.
    newest_id: u64,
    /// Whether that report was not final when it was read.
    was_unfinished: bool,
}

/// A request for a drill, and its prediction.
pub(crate) struct NewDrill<'a> {
    /// The snapshot from before the drill.
    pub(crate) model: Arc<Model>,
    pub(crate) request: &'a api::DrillRequest,
    pub(crate) by: &'a str,
    pub(crate) forecast: DrillForecast,
}

impl Drills {
    pub(crate) fn new(store: Arc<dyn Store>, model: ModelWatch, evacuations: EvacuationWatch) -> Self {
        Self { store, model, evacuations, progress: tokio::sync::Mutex::default(), histories: Mutex::default() }
    }

    /// What the drills of this provider or region have shown.
    pub(crate) fn history(&self, location: &str) -> DrillHistory {
        lock(&self.histories).get(location).cloned().unwrap_or_default()
    }

    /// Describes a failed drill of this provider or region, or of one that overlaps with it. They share receivers, and
    /// the proxies' reports alone would take a drill's 404s for proof that those work.
    pub(crate) fn failure(&self, location: &str) -> Option<String> {
        let histories = lock(&self.histories);
        let mut overlapping = histories.iter().filter(|(drilled, _)| overlap(drilled, location));
        overlapping.find_map(|(drilled, history)| {
            let failure = history.failure.as_ref()?;
            Some(format!("{failure}; fix the cause, and complete another drill of {drilled}"))
        })
    }

    /// The stored reports, newest first.
    pub(crate) async fn reports(&self) -> Result<Vec<api::DrillReport>, Box<ApiError>> {
        let records =
            off_runtime(Arc::clone(&self.store), record::read_all).await.map_err(|error| unavailable(&error))?;
        Ok(records.into_iter().map(|record| record.report).collect())
    }

    pub(crate) async fn report(&self, id: u64) -> Result<Option<api::DrillReport>, Box<ApiError>> {
        let record = off_runtime(Arc::clone(&self.store), move |store| record::read(store, id)).await;
        Ok(record.map_err(|error| unavailable(&error))?.map(|record| record.report))
    }

    /// The report of a drill before it starts, with its prediction. Fails if a requested switchover is not possible.
    pub(crate) async fn predict(
        &self,
        new: &NewDrill<'_>,
        databases: &dyn DrillDatabases,
    ) -> Result<api::DrillReport, Box<ApiError>> {
        let NewDrill { model, request, by, forecast } = new;
        let chosen = switchovers::choose(databases, &request.location, request.databases).await?;
        let predicted = api::DrillFigures {
            evacuation_ms: Some(forecast.evacuation.0),
            pods_started: forecast.pods,
            // A drill is refused unless the other locations can take all of the demand.
            failed_requests: 0,
            write_pause_ms: switchovers::last_pause(&self.reports().await?, &chosen.moved),
            cost_micros: micros(forecast.cost),
        };
        let started = clock::wall();
        let not_drilled = forecast.skipped.iter().cloned().chain(chosen.skipped).collect();
        let mut report = api::DrillReport {
            location: request.location.clone(),
            service: request.service.clone(),
            by: (*by).to_owned(),
            reason: request.reason.trim().to_owned(),
            started_ms: started.0,
            until_ms: (started + Millis(request.for_ms)).0,
            predicted: Some(predicted),
            databases: chosen.moved,
            ..blank_report(model, not_drilled)
        };
        if !forecast.moves_traffic {
            report.notes.push(format!("No traffic has to move, because {} has none.", request.location));
        }
        Ok(report)
    }

    /// Awaits `submit`, which starts the drill in the controller and returns its ID, and then measures that drill.
    pub(crate) async fn start(
        &self,
        before: Arc<Model>,
        mut report: api::DrillReport,
        submit: impl Future<Output = Result<u64, Box<ApiError>>>,
    ) -> Result<api::DrillReport, Box<ApiError>> {
        let unfinished = || {
            let why = "the last drill's traffic or databases are still moving";
            Box::new(ApiError::new(Code::DrillRefused, why, "wait until `tidegate drill list` shows its outcome"))
        };
        let mut progress = tokio::time::timeout(BUSY_TIMEOUT, self.progress.lock()).await.map_err(|_| unfinished())?;
        self.follow_store(&mut progress, &before).await.map_err(|error| unavailable(&error))?;
        if progress.running.is_some() {
            return Err(unfinished());
        }
        let baseline = take_sample(before, &report, None).await;
        report.id = submit.await?;
        if let Some(drill) = self.model.latest().as_deref().and_then(Model::drill) {
            report.started_ms = drill.at.0;
            report.until_ms = drill.until.unwrap_or(drill.at).0;
        }
        progress.newest_id = report.id;
        progress.running = Some(Tracker::begin(report.clone(), baseline));
        if let Err(error) = self.save(&mut progress).await {
            tracing::warn!("the drill has started, but its report is not stored yet: {error}");
        }
        Ok(report)
    }

    /// Never returns.
    pub(crate) async fn run(self: Arc<Self>, databases: Arc<dyn DrillDatabases>) {
        loop {
            tokio::time::sleep(SAMPLE_INTERVAL).await;
            let mut progress = self.progress.lock().await;
            // Other tasks already warn about an unavailable store, and the next round tries again.
            if let Err(error) = self.advance(&mut progress, &*databases).await {
                tracing::debug!("cannot update the report of a drill: {error}");
            }
        }
    }

    async fn advance(&self, progress: &mut Progress, databases: &dyn DrillDatabases) -> Result<(), StoreError> {
        let Some(model) = self.model.latest() else { return Ok(()) };
        self.follow_store(progress, &model).await?;
        if !model.is_leader {
            return Ok(());
        }
        if progress.running.is_none()
            && let Some(drill) = model.drill().filter(|drill| drill.id != progress.newest_id)
        {
            let report = adopted_report(&model, drill, databases).await;
            let baseline = take_sample(Arc::clone(&model), &report, None).await;
            progress.newest_id = drill.id;
            progress.running = Some(Tracker::begin(report, baseline));
        }
        // This stores the report first. A database must not move before that, or the next leader could not move it back.
        self.measure(progress).await?;
        self.move_next_database(progress, databases).await;
        self.save(progress).await
    }

    /// Takes one sample of the running drill, and stores its report if that is due.
    async fn measure(&self, progress: &mut Progress) -> Result<(), StoreError> {
        let Some(model) = self.model.latest().filter(|model| model.is_leader) else { return Ok(()) };
        let Some(tracker) = &mut progress.running else { return Ok(()) };
        let mut sample = take_sample(model, tracker.report(), tracker.priced_generation()).await;
        sample.unfinished = match self.evacuations.of_drain(tracker.report().id) {
            Some(evacuation) => evacuation.items.iter().find(|item| item.is_unfinished()).map(EvacuationItem::message),
            None => Some("nothing in the location had been observed".to_owned()),
        };
        if !sample.is_running && tracker.report().end.is_none() {
            let ended = off_runtime(Arc::clone(&self.store), record::read_end).await?;
            tracker.end(ended, sample.wall);
        }
        tracker.observe(sample);
        self.save(progress).await
    }

    /// A switchover can wait for minutes, so the drill is measured meanwhile.
    async fn move_next_database(&self, progress: &mut Progress, databases: &dyn DrillDatabases) {
        let Some(tracker) = &progress.running else { return };
        let Some(database) = tracker.next_database().cloned() else { return };
        let report = tracker.report().clone();
        let mut moving = pin!(switchovers::move_database(database, &report, databases, &self.model));
        let moved = loop {
            match tokio::time::timeout(SAMPLE_INTERVAL, &mut moving).await {
                Ok(moved) => break moved,
                // The store may refuse this sample. A later one is stored with everything that it held.
                Err(_) => _ = self.measure(progress).await,
            }
        };
        if let (Some(moved), Some(tracker)) = (moved, &mut progress.running) {
            tracker.update_database(moved, report.phase, clock::wall());
        }
    }

    /// Reads the reports at the start of a term, to continue an unfinished one. A follower reads them now and then.
    async fn follow_store(&self, progress: &mut Progress, model: &Model) -> Result<(), StoreError> {
        let term = model.is_leader.then_some(model.term);
        let now = clock::mono();
        let is_drilling = progress.was_unfinished || model.drill().is_some();
        let interval = if is_drilling { FOLLOW_DRILL_INTERVAL } else { FOLLOW_INTERVAL };
        let is_recent = progress.read_at.is_some_and(|at| model.is_leader || now.since(at) < interval);
        if is_recent && progress.term == term {
            return Ok(());
        }
        let records = off_runtime(Arc::clone(&self.store), record::read_all).await?;
        *lock(&self.histories) = histories(&records);
        let newest = records.into_iter().next();
        let newest_id = newest.as_ref().map_or(0, |record| record.report.id);
        let unfinished = newest.filter(|record| record.report.phase != DrillPhase::Finished);
        let was_unfinished = unfinished.is_some();
        *progress = Progress { term, read_at: Some(now), running: None, newest_id, was_unfinished };
        if model.is_leader {
            progress.running = unfinished.map(|record| Tracker::resume(record, clock::wall()));
        }
        Ok(())
    }

    /// Stores the running drill's report if that is due. Once it is final, deletes the oldest reports.
    async fn save(&self, progress: &mut Progress) -> Result<(), StoreError> {
        let (Some(tracker), Some(term)) = (&mut progress.running, progress.term) else { return Ok(()) };
        let now = clock::mono();
        if !tracker.needs_saving(SAVE_INTERVAL, now) {
            return Ok(());
        }
        let record = tracker.record();
        // A reader of the final report must find the same result in `status`.
        lock(&self.histories).entry(record.report.location.clone()).or_default().add(&record.report);
        off_runtime(Arc::clone(&self.store), move |store| record::write(store, &record, term)).await?;
        tracker.mark_saved(now);
        if tracker.report().phase == DrillPhase::Finished {
            progress.running = None;
            off_runtime(Arc::clone(&self.store), record::prune).await?;
        }
        Ok(())
    }
}

/// The part of a report that does not depend on how the drill was requested.
fn blank_report(model: &Model, mut not_drilled: Vec<String>) -> api::DrillReport {
    if not_drilled.len() > NOT_DRILLED_MAX {
        let more = not_drilled.split_off(NOT_DRILLED_MAX).len();
        not_drilled.push(format!("and {more} more"));
    }
    let mut notes = vec![NOT_DETECTION.to_owned()];
    if let Some(cell) = &model.fleet.local_cell {
        notes.push(format!("This report covers the client groups of cell {cell}. Each other cell has its own."));
    }
    api::DrillReport { api_version: api::VERSION.to_owned(), not_drilled, notes, ..api::DrillReport::default() }
}

/// The report of a drill that has none: another cell started it, or the leader died before it stored one.
async fn adopted_report(model: &Model, drill: &Drain, databases: &dyn DrillDatabases) -> api::DrillReport {
    let location = drill.scope.name(&model.fleet);
    let mut not_drilled = model.skipped_workloads(drill);
    if let Ok(chosen) = switchovers::choose(databases, &location, false).await {
        not_drilled.extend(chosen.skipped);
    }
    let mut report = api::DrillReport {
        id: drill.id,
        location,
        service: drill.service.map(|service| model.fleet.services[service.at()].name.to_string()),
        by: drill.by.0.clone(),
        reason: drill.reason.clone(),
        started_ms: drill.at.0,
        until_ms: drill.until.unwrap_or(drill.at).0,
        ..blank_report(model, not_drilled)
    };
    let late = clock::wall() - drill.at;
    report.notes.push(format!("Another server started this drill. This one began to measure it {late} later."));
    report
}

fn unavailable(error: &StoreError) -> Box<ApiError> {
    let remedy = "try again when `tidegate status` shows that the store is healthy";
    Box::new(ApiError::new(Code::StoreUnavailable, error.to_string(), remedy).retryable())
}

/// Pricing a plan takes long in a large fleet, so it runs on a blocking thread, and once for each generation.
async fn take_sample(model: Arc<Model>, report: &api::DrillReport, priced_generation: Option<u64>) -> Sample {
    let now = clock::now();
    let scope = Location::new(&report.location).ok().and_then(|location| location.scope(&model.fleet));
    let Some(scope) = scope else {
        return Sample { wall: now.wall, cannot_return: true, requests: model.requests, ..Sample::default() };
    };
    let mut sample = Sample::without_price(&model, report.id, scope, now);
    if priced_generation != Some(model.generation) {
        sample.price = tokio::task::spawn_blocking(move || price(&model, scope, now)).await.ok().flatten();
    }
    sample
}

/// Whether two locations are the same, or a provider and one of its regions.
fn overlap(one: &str, other: &str) -> bool {
    let contains = |provider: &str, region: &str| region.split_once('/').is_some_and(|(own, _)| own == provider);
    one == other || contains(one, other) || contains(other, one)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn provider_overlaps_with_its_own_regions_only() {
        assert!(overlap("aws", "aws") && overlap("aws", "aws/a") && overlap("aws/a", "aws"));
        assert!(!overlap("aws/a", "aws/b") && !overlap("aws", "aws-gov/a"));
    }
}
