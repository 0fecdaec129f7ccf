//! The I/O around one workload's coordinator. Every call blocks on the global store.

use super::Status;
use crate::app::App;
use crate::databases::require_leader;
use crate::runtime::clock::boot_time;
use crate::runtime::{clock, lock};
use std::sync::Arc;
use std::time::{Duration, Instant};
use tidegate_api::{ApiError, Code};
use tidegate_controller::{Input, Model, Now};
use tidegate_domain::{DeploymentName, Name, Wall};
use tidegate_global::lock::{Guard, HEARTBEAT_INTERVAL, Lock, LockState};
use tidegate_store::StoreError;
use tidegate_volumes::{Coordinator, Facts, LOCK_PREFIX, Phase, RecordStore, Request, Step, Stored, VolumeRecord};

/// The interval between steps while writes are paused, and otherwise.
const URGENT: Duration = Duration::from_millis(40);
const RELAXED: Duration = Duration::from_millis(250);
/// How long a request waits for the lock, which covers a takeover.
const LOCK_TIMEOUT: Duration = Duration::from_secs(4);

#[derive(Debug)]
pub(super) struct Worker {
    workload: DeploymentName,
    coordinator: Coordinator,
    lock: Lock,
    /// The lock's guard, and the time of its last heartbeat.
    held: Option<(Guard, Instant)>,
}

/// The workload's facts, or `None` if `model` no longer has it.
pub(super) fn facts(app: &App, model: &Model, workload: &DeploymentName, incarnation: u64) -> Option<Facts> {
    let report = |cluster: &Name| app.discovery.live_report(&(cluster.clone(), workload.clone()));
    model.volume_facts(workload, report, incarnation, || Now { mono: boot_time(), wall: clock::wall() })
}

impl Worker {
    pub(super) fn new(app: &App, workload: &DeploymentName) -> Self {
        let name = format!("{LOCK_PREFIX}{workload}");
        let lock = Lock::new(Arc::clone(&app.global), &name, &app.flags.name, Arc::new(boot_time));
        Self { workload: workload.clone(), coordinator: Coordinator::default(), lock, held: None }
    }

    /// Takes one step, and returns the time until the next.
    pub(super) fn tick(&mut self, app: &App) -> Duration {
        let mut status = Status::default();
        let pause = self.step(app, &mut status).unwrap_or_else(|error| {
            status.store_error = Some(error.to_string());
            RELAXED
        });
        let before = lock(&app.volumes.statuses).insert(self.workload.clone(), status.clone()).unwrap_or_default();
        if let Some(why) = status.blocked.filter(|_| before.blocked.is_none()) {
            self.journal(app, "blocked", why);
        }
        pause
    }

    fn step(&mut self, app: &App, status: &mut Status) -> Result<Duration, StoreError> {
        let Some((model, stored, facts)) = self.read(app)? else { return Ok(RELAXED) };
        let mut step = self.coordinator.step(stored.record.as_ref(), &facts);
        status.blocked = step.blocked.take();
        let phase = stored.current().map_or(Phase::Serving, |record| record.phase);
        if !model.may_coordinate() || (step.record.is_none() && phase == Phase::Serving) {
            self.held = None;
            self.lock.release()?;
            if phase != Phase::Serving {
                // The wait for a dead leader's lock overlaps the election.
                self.lock.observe()?;
            }
        } else if self.hold()?.is_ok() && self.commit(app, &stored, step)? {
            return Ok(Duration::from_millis(1));
        }
        Ok(if phase > Phase::Copying { URGENT } else { RELAXED })
    }

    fn read(&self, app: &App) -> Result<Option<(Arc<Model>, Stored, Facts)>, StoreError> {
        let stored = RecordStore { store: &*app.global, workload: &self.workload.to_string() }.read()?;
        app.volumes.publish(&self.workload, stored.current());
        let Some(model) = app.model.load_full() else { return Ok(None) };
        Ok(facts(app, &model, &self.workload, stored.incarnation).map(|facts| (model, stored, facts)))
    }

    /// Takes or keeps the lock. The inner error is its owner.
    fn hold(&mut self) -> Result<Result<(), String>, StoreError> {
        if self.held.as_ref().is_none_or(|(_, at)| at.elapsed() >= HEARTBEAT_INTERVAL) {
            self.held = None;
            match self.lock.acquire()? {
                LockState::Held(guard, _) => self.held = Some((guard, Instant::now())),
                LockState::Taken(record) => return Ok(Err(record.owner.unwrap_or_default())),
            }
        }
        Ok(Ok(()))
    }

    /// Stores the step under the lock, and only then lets agents see it. Returns whether anything was written.
    fn commit(&mut self, app: &App, before: &Stored, step: Step) -> Result<bool, StoreError> {
        let (Some(next), Some((guard, _))) = (step.record, &self.held) else { return Ok(false) };
        let records = RecordStore { store: &*app.global, workload: &self.workload.to_string() };
        if records.write(before, next.clone(), Some(guard))?.is_none() {
            return Ok(false);
        }
        app.volumes.publish(&self.workload, Some(&next));
        if let Some(event) = step.event {
            self.journal(app, next.phase.as_str(), event);
        }
        if before.current().is_none_or(|old| old.holder != next.holder) {
            self.lock.record([next.holder].into(), next.moved_ms.map(Wall))?;
        }
        Ok(true)
    }

    fn journal(&self, app: &App, finding: &str, evidence: String) {
        if app.model.load().as_ref().is_some_and(|model| model.is_leader) {
            let about = format!("volumes {}", self.workload);
            let finding = finding.to_owned();
            // It fails only during shutdown.
            let _ = app.inputs.blocking_send(Input::Finding { about, finding, evidence });
        }
    }

    pub(super) fn request(
        &mut self,
        app: &App,
        request: &Request,
        dry_run: bool,
    ) -> Result<(VolumeRecord, Facts), Box<ApiError>> {
        let refused = |why: String| ApiError::new(Code::MigrationRefused, why, "nothing was changed");
        let unavailable = |error: StoreError| {
            let remedy = "`tidegate volumes` shows whether the request took effect";
            ApiError::new(Code::StoreUnavailable, error.to_string(), remedy)
        };
        let deadline = Instant::now() + LOCK_TIMEOUT;
        loop {
            let read = self.read(app).map_err(unavailable)?;
            let (model, stored, facts) = read.ok_or_else(|| refused("the workload has been removed".to_owned()))?;
            require_leader(&model)?;
            let record = stored.current().filter(|_| model.may_coordinate());
            let record = record.ok_or_else(|| refused("the holder is not known yet; see `tidegate volumes`".into()))?;
            let step = Coordinator::request(record, &facts, request).map_err(refused)?;
            let next = step.record.clone().unwrap_or_else(|| record.clone());
            let held = if dry_run { Ok(()) } else { self.hold().map_err(unavailable)? };
            if dry_run || self.commit(app, &stored, step).map_err(unavailable)? {
                return Ok((next, facts));
            }
            if Instant::now() >= deadline {
                let why = held.err().map_or("the record keeps changing".to_owned(), |by| format!("{by} has the lock"));
                let remedy = "try again, or send the request to the server that `tidegate locks` names";
                return Err(ApiError::new(Code::MigrationRefused, why, remedy).retryable().into());
            }
            #[expect(clippy::disallowed_methods, reason = "runs on a blocking thread")]
            std::thread::sleep(URGENT);
        }
    }
}
