//! The failover coordinator's loop: read the record, compute the next step, persist it, then run its effects.
//!
//! Any number of coordinators may run at once. A step counts only for the one whose write succeeds, and every effect is
//! idempotent.

use crate::calls::{Agents, CallError};
use crate::core::coordinator::CoordinatorInput;
use crate::core::group::{PROGRESS, Transition};
use crate::core::{OperatorRequest, RequestDeclinedError};
use crate::poll::PollSchedule;
use crate::protocol::{FailoverProtocol, Moment};
use crate::record_store::{DatabaseRecordError, DatabaseRecordStore, StoredDatabaseRecord};
use crate::snapshot::DatabaseSnapshot;
use crate::wire::{AgentCommand, AgentResponse, MemberAudit};
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;
use tidegate_domain::{DatabaseRecord, FailoverPhase, MemberId, Millis, Mono};
use tokio::sync::{mpsc, oneshot, watch};
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep};

/// Interval between reads of the record when idle.
const POLL_INTERVAL: Duration = Duration::from_millis(200);
/// How long a record in the phase `Fencing` is used before it is read again.
const FENCING_READ_MAX_AGE: Millis = Millis(300);
/// Maximum attempts for an operator request, which is re-evaluated if the primary renews its lease in between.
const MAX_ATTEMPTS: usize = 5;

/// A persisted step, for the journal.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct TransitionEvent {
    /// The record after the step.
    pub record: DatabaseRecord,
    pub message: &'static str,
}

/// An operator's request to the coordinator.
#[derive(Debug)]
pub struct FailoverRequest {
    pub command: OperatorRequest,
    /// Preview only.
    pub dry_run: bool,
    /// Receives the resulting record. The request is skipped if the receiver has gone.
    pub reply: oneshot::Sender<Result<DatabaseRecord, FailoverRequestError>>,
}

/// Why a request failed.
#[derive(Debug)]
pub enum FailoverRequestError {
    /// The state machine rejected it. Nothing has changed.
    Declined(RequestDeclinedError),
    /// The record could not be read or written.
    Store(DatabaseRecordError),
}

/// The dependencies of one database's failover coordinator.
#[derive(Debug)]
pub struct CoordinatorTask {
    pub records: DatabaseRecordStore,
    pub agents: Arc<Agents>,
    /// Configuration and health from outside. The coordinator stops when the sender is dropped.
    pub input: watch::Receiver<CoordinatorInput>,
    pub requests: mpsc::Receiver<FailoverRequest>,
    /// Persisted steps, for the journal. If the channel is full, a step is only logged.
    pub transitions: mpsc::Sender<TransitionEvent>,
    pub snapshot: watch::Sender<DatabaseSnapshot>,
    /// The state machine for the database's engine.
    pub protocol: Box<dyn FailoverProtocol>,
    /// A clock that keeps running while the host is suspended.
    pub clock: fn() -> Mono,
}

/// The member that was called, the time at which the call was sent, and its result.
type FinishedCall = (MemberId, Mono, Result<AgentResponse, CallError>);

/// A record in the phase `Fencing`, and when it was read.
///
/// That phase needs several rounds of calls to every agent. A read of a distant store before each step would take much
/// longer than the calls. An outdated record does no harm: a step is stored only if the record is unchanged, and agents
/// refuse commands under an earlier stamp.
struct FencingRead {
    stored: StoredDatabaseRecord,
    at: Mono,
}

/// Calls in flight, and the polling schedule.
#[derive(Default)]
struct AgentPolls {
    responses: JoinSet<FinishedCall>,
    schedule: PollSchedule,
    audits: BTreeMap<MemberId, MemberAudit>,
    /// The write of a MySQL primary's position, if one is in flight.
    progress: JoinSet<()>,
    /// Cleared before every write of the record.
    fencing_read: Option<FencingRead>,
    last_read: Option<StoredDatabaseRecord>,
}

impl CoordinatorTask {
    /// Runs until the sender of [`Self::input`] is dropped.
    pub async fn run(mut self) {
        let mut polls = AgentPolls::default();
        loop {
            let wake = match self.record_for_step(&mut polls).await {
                Ok(stored) => self.step(stored, &mut polls).await,
                Err(error) => {
                    if self.snapshot.borrow().read_error != Some(error.to_string()) {
                        tracing::warn!("cannot read the database record; failover is waiting: {error}");
                    }
                    self.snapshot.send_modify(|snapshot| snapshot.read_error = Some(error.to_string()));
                    None
                }
            };
            let now = (self.clock)();
            let until_wake = wake.map_or(POLL_INTERVAL, |at| Duration::from_nanos(at.0.saturating_sub(now.0) + 1));
            let until_next_call = polls.schedule.next(Instant::now()).unwrap_or(POLL_INTERVAL);
            let pause = POLL_INTERVAL.min(until_wake).min(until_next_call);
            tokio::select! {
                Some(request) = self.requests.recv() => {
                    polls.fencing_read = None;
                    self.serve(request).await;
                }
                Some(finished) = polls.responses.join_next() => {
                    if let Ok(call) = finished {
                        self.note_response(call, &mut polls);
                    }
                }
                changed = self.input.changed() => if changed.is_err() { return },
                () = sleep(pause) => {}
            }
            // Responses that arrived together share one read of the store.
            while let Some(finished) = polls.responses.try_join_next() {
                if let Ok(call) = finished {
                    self.note_response(call, &mut polls);
                }
            }
        }
    }

    fn note_response(&mut self, (member, sent, response): FinishedCall, polls: &mut AgentPolls) {
        polls.schedule.ended(member, &response);
        match &response {
            Ok(response) => drop(polls.audits.insert(member, response.audit.clone())),
            Err(why) => tracing::debug!(%member, why = why.to_string(), "an agent did not answer"),
        }
        self.protocol.responded(member, sent, (self.clock)(), response.ok());
    }

    /// Reads the record, unless a recent [`FencingRead`] has it.
    async fn record_for_step(&mut self, polls: &mut AgentPolls) -> Result<StoredDatabaseRecord, DatabaseRecordError> {
        if let Some(read) = &polls.fencing_read
            && (self.clock)().since(read.at) < FENCING_READ_MAX_AGE
        {
            return Ok(read.stored.clone());
        }
        let stored = self.read(polls.last_read.take()).await?;
        polls.last_read = Some(stored.clone());
        let is_fencing = stored.record.phase == FailoverPhase::Fencing;
        polls.fencing_read = is_fencing.then(|| FencingRead { stored: stored.clone(), at: (self.clock)() });
        Ok(stored)
    }

    async fn read(&mut self, last: Option<StoredDatabaseRecord>) -> Result<StoredDatabaseRecord, DatabaseRecordError> {
        let stored = self.records.with(move |records| records.read_with_notes(last)).await?;
        self.protocol.read(&stored.record, stored.store, (self.clock)());
        Ok(stored)
    }

    /// Handles a request. Its effects run in the next iteration of the loop, which derives them from the record.
    async fn serve(&mut self, request: FailoverRequest) {
        let mut outcome = Err(FailoverRequestError::Store(DatabaseRecordError::Conflict));
        for _ in 0..MAX_ATTEMPTS {
            if request.reply.is_closed() {
                break;
            }
            outcome = self.grant(&request).await;
            let is_conflict = matches!(outcome, Err(FailoverRequestError::Store(DatabaseRecordError::Conflict)));
            if !is_conflict {
                break;
            }
        }
        // The change is persisted even if the caller has gone.
        let _ = request.reply.send(outcome);
    }

    async fn grant(&mut self, request: &FailoverRequest) -> Result<DatabaseRecord, FailoverRequestError> {
        let stored = self.read(None).await.map_err(FailoverRequestError::Store)?;
        let input = self.input.borrow().for_request(request.command);
        let moment = Moment { record: &stored.record, store: stored.store, input: &input, now: (self.clock)() };
        match self.protocol.grant(moment, request.command).map_err(FailoverRequestError::Declined)? {
            Some(next) if !request.dry_run => {
                Ok(self.persist(stored, next).await.map_err(FailoverRequestError::Store)?.record)
            }
            preview => Ok(preview.map_or(stored.record, |(record, _)| record)),
        }
    }

    async fn persist(
        &mut self,
        from: StoredDatabaseRecord,
        (next, message): Transition,
    ) -> Result<StoredDatabaseRecord, DatabaseRecordError> {
        let stored = self.records.with(move |records| records.update(&from, next)).await?;
        tracing::info!(epoch = %stored.record.stamp.epoch, phase = ?stored.record.phase, "{message}");
        let _ = self.transitions.try_send(TransitionEvent { record: stored.record.clone(), message });
        self.protocol.read(&stored.record, stored.store, (self.clock)());
        // Update the snapshot before replying, so that the caller does not see the old record.
        self.snapshot.send_modify(|snapshot| snapshot.record = Some(stored.record.clone()));
        Ok(stored)
    }

    /// Takes steps until none is left. Returns when the next one may be due.
    async fn step(&mut self, mut stored: StoredDatabaseRecord, polls: &mut AgentPolls) -> Option<Mono> {
        loop {
            let input = self.input.borrow().clone();
            let moment = Moment { record: &stored.record, store: stored.store, input: &input, now: (self.clock)() };
            let step = self.protocol.step(moment);
            if let Some(why) = &step.held
                && self.snapshot.borrow().held != step.held
            {
                tracing::error!("the primary is down and is left alone, since no standby could replace it: {why}");
            }
            self.snapshot.send_replace(DatabaseSnapshot {
                record: Some(stored.record.clone()),
                held: step.held,
                paused: input.paused,
                switchover_only: input.switchover_only,
                audits: polls.audits.clone(),
                ..self.protocol.describe(moment)
            });
            let Some(next) = step.transition else {
                self.send(&stored.record, &step.commands, &input, polls);
                return step.wake;
            };
            polls.fencing_read = None;
            if let (record, PROGRESS) = next {
                self.send(&stored.record, &step.commands, &input, polls);
                self.record_progress(stored, record, polls);
                return step.wake;
            }
            match self.persist(stored, next).await {
                Ok(persisted) => {
                    stored = persisted;
                    self.send(&stored.record, &step.commands, &input, polls);
                }
                // Another coordinator wrote, or the primary renewed its lease.
                Err(DatabaseRecordError::Conflict) => return Some((self.clock)()),
                Err(error) => {
                    tracing::warn!("a failover step could not be persisted: {error}");
                    return step.wake;
                }
            }
        }
    }

    /// Stores the primary's position in the background. No command depends on it, and while the loop waited for a slow
    /// store, the agents' reports would expire.
    fn record_progress(&self, from: StoredDatabaseRecord, next: DatabaseRecord, polls: &mut AgentPolls) {
        polls.progress.try_join_next();
        if polls.progress.is_empty() {
            let records = self.records.clone();
            polls.progress.spawn(async move {
                if let Err(error) = records.with(move |records| records.update(&from, next)).await {
                    tracing::debug!("the primary's position was not recorded: {error}");
                }
            });
        }
    }

    /// Sends each member its command when that is due. A member without one is asked for its status.
    fn send(
        &self,
        record: &DatabaseRecord,
        commands: &BTreeMap<MemberId, AgentCommand>,
        input: &CoordinatorInput,
        polls: &mut AgentPolls,
    ) {
        for info in &input.members {
            let command = commands.get(&info.id).copied().unwrap_or(AgentCommand::Status);
            let interval = self.protocol.poll_interval(record, info.id);
            let is_due = polls.schedule.take(info.id, command, interval, Instant::now());
            if is_due {
                let agents = Arc::clone(&self.agents);
                let member = info.id;
                let sent = (self.clock)();
                polls.responses.spawn(async move { (member, sent, agents.command(member, command).await) });
            }
        }
    }
}
