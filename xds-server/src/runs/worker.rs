//! One pass over all batches: read, step, commit, and only then publish. Every call blocks on the store.

use super::conditions::unseen_since;
use super::facts::Sources;
use super::journal::GrantJournal;
use super::records::{Records, check_for_switch, key};
use super::{AttestRequest, BatchState, Orders, RunDependencies, Shared, Snapshot, wire};
use crate::runtime::lock_task::{Contender, LockAttempt, LockUser};
use crate::runtime::{clock, lock, require_leader};
use std::sync::Arc;
use std::time::Duration;
use tidegate_api::{ApiError, Code};
use tidegate_controller::{Input, Model};
use tidegate_domain::{Batch, Incarnation, Mono};
use tidegate_global::lock::Guard;
use tidegate_runs::{Action, AttestError, Attestation, Facts, Record};
use tidegate_store::StoreError;
use tidegate_store::record::AuditRecord;

/// The longest pause between passes. It bounds the delay after a verdict, a timeout or another server's write.
const INTERVAL: Duration = Duration::from_millis(200);
const SEE_RUNS: &str = "`tidegate runs` shows each run and its cluster";

/// This server's part in a pass.
enum Role {
    Reader,
    /// The guard is set in a fleet with cells.
    Writer(Option<Guard>),
}

#[derive(Debug)]
pub(super) struct Worker {
    deps: RunDependencies,
    shared: Arc<Shared>,
    journal: GrantJournal,
    listening_since: Option<Mono>,
    /// The batches that were configured when this leader last retired the records of all others.
    retired_for: Option<Vec<Batch>>,
    /// The term and incarnation in which this leader last checked for a switch of stores. A restore looks like a
    /// switch, and must not leave a second new mark to the next leader.
    checked: Option<(u64, Incarnation)>,
}

impl LockUser for Worker {
    fn step(&mut self, contender: &mut Contender) -> Duration {
        let Some(model) = self.deps.model.latest() else { return INTERVAL };
        self.listening_since.get_or_insert_with(clock::mono);
        let snapshot = Arc::new(self.advance_all(&model, contender));
        self.shared.snapshot.store(Arc::clone(&snapshot));
        let orders = orders(&model, &snapshot);
        let has_changed = *self.shared.orders.borrow() != orders;
        if has_changed {
            self.shared.orders.send_replace(orders);
        }
        if model.is_leader {
            for grant in self.journal.take_new(&model, &snapshot) {
                let record = AuditRecord::RunGranted(Box::new(grant));
                // It fails only during shutdown.
                let _ = self.deps.inputs.blocking_send(Input::Audit { by: "server".to_owned(), record });
            }
        }
        if let Err(error) = self.retire_removed(&model) {
            // A store that fails has its own alarm.
            tracing::debug!("cannot retire the records of removed batches: {error}");
        }
        INTERVAL
    }
}

impl Worker {
    pub(super) fn new(deps: RunDependencies, shared: Arc<Shared>) -> Self {
        Self { deps, shared, journal: GrantJournal::default(), listening_since: None, retired_for: None, checked: None }
    }

    fn advance_all(&mut self, model: &Model, contender: &mut Contender) -> Snapshot {
        let mut snapshot = Snapshot::new();
        let batches = &model.fleet.kubernetes.batches;
        if batches.is_empty() {
            // After a failure, the lock times out.
            let _ = contender.release();
            return snapshot;
        }
        let read = self.read(model, contender);
        let previous = self.shared.snapshot.load_full();
        for batch in batches {
            let advanced = match &read {
                Ok((role, records)) => self.advance(model, batch, role, records).map_err(|error| error.to_string()),
                Err(error) => Err(error.to_string()),
            };
            let mut state = advanced.unwrap_or_else(|error| self.last_known(model, batch, error));
            state.problems = tidegate_runs::problems(&state.record, &state.facts);
            if may_write(model) {
                state.unseen_since_ms = unseen_since(previous.get(batch.name.as_str()), &state.facts);
            }
            snapshot.insert(batch.name.to_string(), state);
        }
        snapshot
    }

    fn read(&mut self, model: &Model, contender: &mut Contender) -> anyhow::Result<(Role, Records)> {
        let role = self.role(model, contender)?;
        let mut records = Records::read(&*self.deps.global)?;
        let current = Some((model.term, records.incarnation));
        if let Some(own) = &self.deps.own
            && may_write(model)
            && self.checked != current
        {
            let cell = model.cell.as_ref().map_or("", |cell| cell.state.name.as_str());
            let is_done = check_for_switch(&**own, &*self.deps.global, cell, clock::wall().0)?;
            anyhow::ensure!(is_done, "a record changed during the check for a switch of the global store");
            self.checked = current;
            records = Records::read(&*self.deps.global)?;
        }
        Ok((role, records))
    }

    fn role(&self, model: &Model, contender: &mut Contender) -> Result<Role, StoreError> {
        if model.cell.is_none() {
            return Ok(if may_write(model) { Role::Writer(None) } else { Role::Reader });
        }
        // A cell that no agent reaches would only keep the others from granting.
        let has_reports = lock(&self.shared.reports).has_fresh(clock::mono());
        if !may_write(model) || !has_reports {
            contender.stand_by()?;
            return Ok(Role::Reader);
        }
        Ok(match contender.acquire_if_due()? {
            LockAttempt::Held(guard) => Role::Writer(Some(guard)),
            LockAttempt::NotHeld { .. } => Role::Reader,
        })
    }

    fn advance(&self, model: &Model, batch: &Batch, role: &Role, records: &Records) -> anyhow::Result<BatchState> {
        let key = key(batch);
        let mut stored = records.get(&key)?;
        let facts = self.facts(model, batch, records.incarnation.0);
        if let Role::Writer(guard) = role {
            let next = tidegate_runs::step(stored.as_ref(), &facts);
            if stored.as_ref() != Some(&next) && records.write(&*self.deps.global, &key, &next, guard.as_ref())? {
                stored = Some(next);
            }
        }
        Ok(BatchState { record: stored.unwrap_or_default(), facts, ..BatchState::default() })
    }

    /// The previous record with current facts, so that a late run still pages.
    fn last_known(&self, model: &Model, batch: &Batch, error: String) -> BatchState {
        let snapshot = self.shared.snapshot.load_full();
        let record = snapshot.get(batch.name.as_str()).map(|state| state.record.clone()).unwrap_or_default();
        let facts = self.facts(model, batch, record.incarnation);
        BatchState { record, facts, store_error: Some(error), ..BatchState::default() }
    }

    fn facts(&self, model: &Model, batch: &Batch, incarnation: u64) -> Facts {
        let reports = lock(&self.shared.reports);
        let now = clock::now();
        let listening_since = self.listening_since.unwrap_or(now.mono);
        Sources { model, reports: &reports, nodes: &*self.deps.nodes, now, listening_since }.facts(batch, incarnation)
    }

    fn retire_removed(&mut self, model: &Model) -> Result<(), StoreError> {
        let batches = &model.fleet.kubernetes.batches;
        let store = &*self.deps.global;
        if !may_write(model) {
            self.retired_for = None;
        } else if self.retired_for.as_ref() != Some(batches) && Records::read(store)?.retire_removed(store, batches)? {
            self.retired_for = Some(batches.clone());
        }
        Ok(())
    }

    /// It needs no lock, so the leader of any cell takes it. The next step grants the run.
    pub(super) fn attest(&self, request: AttestRequest, dry_run: bool) -> Result<(), Box<ApiError>> {
        let AttestRequest { placement, run, stopped_in, by, reason } = request;
        let model = self.deps.model.require()?;
        require_leader(&model)?;
        if !may_write(&model) {
            return Err(Box::new(ApiError::new(Code::RerunRefused, "this cell is not active", "ask another cell")));
        }
        let batch = model.fleet.kubernetes.batch(&placement).ok_or_else(|| {
            let why = format!("no Placement `{}` has a CronJob", placement.escape_debug());
            ApiError::new(Code::NotFound, why, SEE_RUNS)
        })?;
        let store = &*self.deps.global;
        let records = Records::read(store).map_err(|error| unreadable(&error))?;
        let record = records.get(&key(batch)).map_err(|error| unreadable(&error))?;
        let record = record.ok_or_else(|| ApiError::new(Code::NotFound, "no run is recorded yet", SEE_RUNS))?;
        let facts = self.facts(&model, batch, records.incarnation.0);
        let attestation = Attestation { by, reason, at_ms: facts.now_ms };
        let next = tidegate_runs::attest(&record, &facts, &run, attestation).map_err(|error| {
            let code = if matches!(error, AttestError::UnknownRun(_)) { Code::NotFound } else { Code::RerunRefused };
            ApiError::new(code, error.to_string(), SEE_RUNS)
        })?;
        check_cluster(&record, &run, &stopped_in)?;
        if dry_run {
            return Ok(());
        }
        let error = match records.write(store, &key(batch), &next, None) {
            Ok(true) => return Ok(()),
            Ok(false) => ApiError::new(Code::RerunRefused, "the run's record changed meanwhile", SEE_RUNS).retryable(),
            Err(error) => ApiError::new(Code::OutcomeUnknown, error.to_string(), SEE_RUNS),
        };
        Err(Box::new(error))
    }
}

/// A cell that is joining or removed may not know of a deny. An observing leader writes too, but grants nothing.
fn may_write(model: &Model) -> bool {
    model.is_leader && model.cell.as_ref().is_none_or(|cell| cell.state.may_publish())
}

fn unreadable(error: &dyn std::error::Error) -> ApiError {
    ApiError::new(Code::StoreUnavailable, error.to_string(), "try again when `tidegate runs` shows no store error")
}

/// Refuses an attestation about another cluster, such as one that is repeated after the run has moved.
fn check_cluster(record: &Record, name: &str, stopped_in: &str) -> Result<(), Box<ApiError>> {
    let Some(run) = record.runs.iter().rfind(|run| run.name == name) else { return Ok(()) };
    let Some(holder) = run.holder().map(|grant| grant.choice.cluster.as_str()) else { return Ok(()) };
    if holder == stopped_in {
        return Ok(());
    }
    let why = format!("run {name} is granted to cluster {holder}");
    let fix = format!("make sure that it has stopped there, and pass `--stopped-in {holder}`");
    Err(Box::new(ApiError::new(Code::RerunRefused, why, fix)))
}

fn orders(model: &Model, snapshot: &Snapshot) -> Orders {
    let mut all = Orders::new();
    for batch in &model.fleet.kubernetes.batches {
        let Some(state) = snapshot.get(batch.name.as_str()) else { continue };
        let mut orders = tidegate_runs::orders(&state.record, &state.facts);
        // The record may be outdated, but a narrowing of residency must not wait for the store.
        if state.store_error.is_some() || !may_write(model) {
            orders.retain(|order| matches!(order.action, Action::Suspend));
        }
        for cluster in &model.fleet.kubernetes.clusters {
            let desired = wire::desired(&batch.cron_job, cluster.name.as_str(), &state.record, &orders);
            all.insert((cluster.name.clone(), batch.cron_job.clone()), desired);
        }
    }
    all
}
