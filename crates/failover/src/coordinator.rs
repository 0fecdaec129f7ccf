//! The failover coordinator's loop: read the record, compute the next step, persist it, then run its effects.
//!
//! Any number of coordinators may run at once. A step counts only for the one whose write succeeds, and every effect is
//! idempotent.

use crate::calls::{Agents, CallError};
use crate::core::coordinator::{Coordinator, CoordinatorInput, MemberInfo};
use crate::core::{
    AgentStatus, FailoverAction, FailoverEffect, FailoverLimits, FailoverStep, FailoverTransition, LeaseTimes,
    OperatorRequest, RequestDeclinedError,
};
use crate::poll::{PollSchedule, poll_interval};
use crate::record_store::{DatabaseRecordError, DatabaseRecordStore, StoredDatabaseRecord};
use crate::wire::{AgentCommand, AgentResponse};
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;
use tidegate_domain::{CandidateRejection, DatabaseRecord, FailoverBlocker, Health, MemberId, MemberSet, Mono, Wall};
use tokio::sync::{mpsc, oneshot, watch};
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep};

/// Interval between reads of the record when idle.
const POLL_INTERVAL: Duration = Duration::from_millis(200);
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

/// A snapshot of a database's state, for readers.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct DatabaseSnapshot {
    /// The record as last read. `None` before the first read.
    pub record: Option<DatabaseRecord>,
    /// The error, if the record cannot be read now.
    pub read_error: Option<String>,
    /// Why a primary that is down is not being failed over.
    pub held: Option<FailoverBlocker>,
    /// The primary's latest heartbeat, by its own clock.
    pub alive: Option<Wall>,
    /// Each configured member's verdict and its agent's last answer.
    pub members: BTreeMap<MemberId, (Health, Option<AgentStatus>)>,
    /// The reasons that each standby could not be promoted if the primary stopped now.
    pub outlook: Vec<(MemberId, Vec<CandidateRejection>)>,
    /// Whether automatic failover is paused.
    pub paused: bool,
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
    /// Timing settings, which must match the agents'.
    pub times: LeaseTimes,
    /// Limits that a promotion must meet.
    pub limits: FailoverLimits,
    /// A clock that keeps running while the host is suspended.
    pub clock: fn() -> Mono,
}

type PendingResponses = JoinSet<(MemberId, Mono, Result<AgentResponse, CallError>)>;

/// Calls in flight, and the polling schedule.
#[derive(Default)]
struct AgentPolls {
    responses: PendingResponses,
    schedule: PollSchedule,
}

impl CoordinatorTask {
    /// Runs until the sender of [`Self::input`] is dropped.
    pub async fn run(mut self) {
        let mut coordinator = Coordinator::new(self.times, self.limits, (self.clock)());
        let (mut polls, mut held) = (AgentPolls::default(), None);
        loop {
            let wake = match self.records.with(DatabaseRecordStore::read).await {
                Ok(stored) => {
                    coordinator.read(&stored.record, stored.store, (self.clock)());
                    self.step(&mut coordinator, stored, &mut polls, &mut held).await
                }
                Err(error) => {
                    tracing::warn!("cannot read the database record; failover is waiting: {error}");
                    self.snapshot.send_modify(|snapshot| snapshot.read_error = Some(error.to_string()));
                    None
                }
            };
            let now = (self.clock)();
            let left = wake
                .map_or(POLL_INTERVAL, |at| Duration::from_nanos(at.0.saturating_sub(now.0) + 1).min(POLL_INTERVAL));
            let left = left.min(polls.schedule.next(Instant::now()).unwrap_or(POLL_INTERVAL));
            tokio::select! {
                Some(request) = self.requests.recv() => self.serve(&mut coordinator, request).await,
                Some(answer) = polls.responses.join_next() => {
                    if let Ok((member, sent, response)) = answer {
                        polls.schedule.ended(member, &response);
                        self.on_agent_reply(&mut coordinator, member, sent, response);
                    }
                }
                changed = self.input.changed() => if changed.is_err() { return },
                () = sleep(left) => {}
            }
        }
    }

    /// Handles a request. Its effects run in the next iteration of the loop, which derives them from the record.
    async fn serve(&self, coordinator: &mut Coordinator, request: FailoverRequest) {
        let mut outcome = Err(FailoverRequestError::Store(DatabaseRecordError::Conflict));
        for _ in 0..MAX_ATTEMPTS {
            if request.reply.is_closed()
                || !matches!(outcome, Err(FailoverRequestError::Store(DatabaseRecordError::Conflict)))
            {
                break;
            }
            outcome = self.grant(coordinator, &request).await;
        }
        // The change is persisted even if the caller has gone.
        let _ = request.reply.send(outcome);
    }

    async fn grant(
        &self,
        coordinator: &mut Coordinator,
        request: &FailoverRequest,
    ) -> Result<DatabaseRecord, FailoverRequestError> {
        let stored = self.records.with(DatabaseRecordStore::read).await.map_err(FailoverRequestError::Store)?;
        let (input, now) = (self.input.borrow().clone(), (self.clock)());
        coordinator.read(&stored.record, stored.store, now);
        let step =
            coordinator.with_query(&stored.record, stored.store, &input, now, |query| query.grant(request.command));
        let FailoverStep { transition, record, .. } = step.map_err(FailoverRequestError::Declined)?;
        match record {
            Some(next) if !request.dry_run => Ok(self
                .persist(coordinator, stored, next, transition)
                .await
                .map_err(FailoverRequestError::Store)?
                .record),
            preview => Ok(preview.unwrap_or(stored.record)),
        }
    }

    async fn persist(
        &self,
        coordinator: &mut Coordinator,
        from: StoredDatabaseRecord,
        next: DatabaseRecord,
        transition: Option<&FailoverTransition>,
    ) -> Result<StoredDatabaseRecord, DatabaseRecordError> {
        let stored = self.records.with(move |records| records.update(&from, next)).await?;
        let message = transition.map_or("", |transition| transition.message);
        tracing::info!(epoch = %stored.record.stamp.epoch, phase = ?stored.record.phase, "{message}");
        let _ = self.transitions.try_send(TransitionEvent { record: stored.record.clone(), message });
        coordinator.read(&stored.record, stored.store, (self.clock)());
        // Update the snapshot before replying, so that the caller does not see the old record.
        self.snapshot.send_modify(|snapshot| snapshot.record = Some(stored.record.clone()));
        Ok(stored)
    }

    fn on_agent_reply(
        &self,
        coordinator: &mut Coordinator,
        member: MemberId,
        sent: Mono,
        response: Result<AgentResponse, CallError>,
    ) {
        match response {
            Ok(AgentResponse { status, replica }) => {
                coordinator.responded(member, status.into_status(sent, (self.clock)(), replica), status.alive);
            }
            Err(why) => {
                tracing::debug!(%member, why = why.to_string(), "an agent did not answer");
                coordinator.missed_response(member);
            }
        }
    }

    /// Takes steps until none is left. Returns when the next one may be due.
    async fn step(
        &self,
        coordinator: &mut Coordinator,
        mut stored: StoredDatabaseRecord,
        polls: &mut AgentPolls,
        held: &mut Option<FailoverBlocker>,
    ) -> Option<Mono> {
        loop {
            let input = self.input.borrow().clone();
            let step = coordinator.step(&stored.record, stored.store, &input, (self.clock)());
            let FailoverStep { transition, record, effects, wake, held: why } = step;
            if let Some(why) = why.as_ref().filter(|why| held.as_ref() != Some(*why)) {
                tracing::error!("the primary is down and is left alone, since no standby could replace it: {why}");
            }
            *held = why;
            self.publish_snapshot(coordinator, &stored, held.as_ref(), &input);
            let Some(next) = record else {
                self.run_effects(&stored.record, effects, &input, polls);
                return wake;
            };
            match self.persist(coordinator, stored, next, transition).await {
                Ok(persisted) => {
                    stored = persisted;
                    self.run_effects(&stored.record, effects, &input, polls);
                }
                // Another coordinator wrote, or the primary renewed its lease.
                Err(DatabaseRecordError::Conflict) => return Some((self.clock)()),
                Err(error) => {
                    tracing::warn!("a failover step could not be persisted: {error}");
                    return wake;
                }
            }
        }
    }

    fn publish_snapshot(
        &self,
        coordinator: &Coordinator,
        stored: &StoredDatabaseRecord,
        held: Option<&FailoverBlocker>,
        input: &CoordinatorInput,
    ) {
        let (record, now) = (&stored.record, (self.clock)());
        let member = |info: &MemberInfo| {
            (info.id, (coordinator.health(record, info.id, info.health, now), coordinator.last_status(info.id)))
        };
        self.snapshot.send_replace(DatabaseSnapshot {
            record: Some(record.clone()),
            read_error: None,
            held: held.cloned(),
            alive: coordinator.alive(),
            members: input.members.iter().map(member).collect(),
            outlook: coordinator.with_query(record, stored.store, input, now, |query| query.outlook()),
            paused: input.paused,
        });
    }

    fn run_effects(
        &self,
        record: &DatabaseRecord,
        effects: Vec<FailoverEffect>,
        input: &CoordinatorInput,
        polls: &mut AgentPolls,
    ) {
        let mut commands: BTreeMap<MemberId, AgentCommand> = BTreeMap::new();
        let mut send = |members: MemberSet, command| commands.extend(members.iter().map(|member| (member, command)));
        for FailoverEffect { stamp, action } in effects {
            match action {
                FailoverAction::QueryEpochs(members) => send(members, AgentCommand::Status),
                FailoverAction::Seal(members) => send(members, AgentCommand::Seal(stamp)),
                FailoverAction::HandOver(members) => send(members, AgentCommand::HandOver(stamp)),
                FailoverAction::Promote(member) => send(MemberSet::only(member), AgentCommand::Promote(stamp)),
                // Every server derives the routes from the record.
                FailoverAction::CutRoutes | FailoverAction::Route(_) => {}
                // Agents rebuild by themselves when they find that they are not replicating.
                FailoverAction::Rebuild(_) => {}
            }
        }
        for info in &input.members {
            let command = commands.get(&info.id).copied().unwrap_or(AgentCommand::Status);
            if polls.schedule.take(info.id, command, poll_interval(record, info.id), Instant::now()) {
                let (agents, member, sent) = (Arc::clone(&self.agents), info.id, (self.clock)());
                polls.responses.spawn(async move { (member, sent, agents.command(member, command).await) });
            }
        }
    }
}
