//! Connects each engine's state machine to the coordinator's loop.

use crate::core::coordinator::{Coordinator, CoordinatorInput};
use crate::core::group::{GroupAction, GroupQuery, GroupReport, GroupView, Transition};
use crate::core::{FailoverAction, FailoverEffect, FailoverStep, OperatorRequest, RequestDeclinedError, StageTimer};
use crate::snapshot::{DatabaseSnapshot, GroupMember};
use crate::wire::{AgentCommand, AgentResponse};
use std::collections::BTreeMap;
use std::time::Duration;
use tidegate_domain::{
    DatabaseRecord, FailoverBlocker, FailoverPhase, Health, Incarnation, MemberId, MemberSet, Millis, Mono,
};

/// The inputs of one step that come from outside the state machine.
#[derive(Debug, Clone, Copy)]
pub struct Moment<'a> {
    pub(crate) record: &'a DatabaseRecord,
    pub(crate) store: Incarnation,
    pub(crate) input: &'a CoordinatorInput,
    pub(crate) now: Mono,
}

/// The result of one step.
#[derive(Debug)]
pub struct Step {
    pub(crate) transition: Option<Transition>,
    /// Sent once the transition is stored.
    pub(crate) commands: BTreeMap<MemberId, AgentCommand>,
    /// The next time at which the result could change without new facts.
    pub(crate) wake: Option<Mono>,
    /// Why a primary that is down is not being replaced.
    pub(crate) held: Option<FailoverBlocker>,
}

/// The failover rules of one database engine.
pub trait FailoverProtocol: std::fmt::Debug + Send + Sync {
    /// Notes a record that was just read or written.
    fn read(&mut self, record: &DatabaseRecord, store: Incarnation, now: Mono);
    /// Notes the outcome of a call that began at `sent_at` and ended at `now`.
    fn responded(&mut self, member: MemberId, sent_at: Mono, now: Mono, response: Option<AgentResponse>);
    fn step(&self, moment: Moment) -> Step;
    fn grant(&self, moment: Moment, request: OperatorRequest) -> Result<Option<Transition>, RequestDeclinedError>;
    /// The parts of a snapshot that describe the members.
    fn describe(&self, moment: Moment) -> DatabaseSnapshot;
    /// The pause before a member's command is repeated. It is shortest while writers are waiting for that answer.
    fn poll_interval(&self, record: &DatabaseRecord, member: MemberId) -> Duration;
}

fn transition(step: &FailoverStep) -> Option<Transition> {
    Some((step.record.clone()?, step.transition.map_or("", |transition| transition.message)))
}

impl FailoverProtocol for Coordinator {
    fn read(&mut self, record: &DatabaseRecord, store: Incarnation, now: Mono) {
        Self::read(self, record, store, now);
    }

    fn responded(&mut self, member: MemberId, sent_at: Mono, now: Mono, response: Option<AgentResponse>) {
        match response {
            Some(AgentResponse { status, replica, .. }) => {
                Self::responded(self, member, status.into_status(sent_at, now, replica), status.alive);
                if status.draining {
                    self.note_draining(now);
                }
            }
            None => self.missed_response(member),
        }
    }

    fn step(&self, Moment { record, store, input, now }: Moment) -> Step {
        let step = Self::step(self, record, store, input, now);
        let mut commands = BTreeMap::new();
        let mut send = |members: MemberSet, command| commands.extend(members.iter().map(|member| (member, command)));
        for &FailoverEffect { stamp, action } in &step.effects {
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
        Step { transition: transition(&step), commands, wake: step.wake, held: step.held }
    }

    fn grant(&self, moment: Moment, request: OperatorRequest) -> Result<Option<Transition>, RequestDeclinedError> {
        let Moment { record, store, input, now } = moment;
        self.with_query(record, store, input, now, |query| query.grant(request)).map(|step| transition(&step))
    }

    fn describe(&self, Moment { record, store, input, now }: Moment) -> DatabaseSnapshot {
        let members = input.members.iter();
        DatabaseSnapshot {
            alive: self.alive().max(record.notes.alive),
            members: members
                .map(|m| (m.id, (self.health(record, m.id, m.health, now), self.last_status(m.id))))
                .collect(),
            outlook: self.with_query(record, store, input, now, |query| query.outlook()),
            ..DatabaseSnapshot::default()
        }
    }

    fn poll_interval(&self, record: &DatabaseRecord, member: MemberId) -> Duration {
        Duration::from_millis(match record.phase {
            FailoverPhase::Fencing if record.switchover_target.is_some() => 20,
            FailoverPhase::Fencing => 50,
            FailoverPhase::Promoting(_) | FailoverPhase::Blocked(_) => 250,
            _ if record.primary == Some(member) => 500,
            FailoverPhase::Steady | FailoverPhase::Routing | FailoverPhase::Rebuilding => 1000,
        })
    }
}

/// The coordinator of a MySQL group. Like that of PostgreSQL, it starts without knowledge and measures every wait itself.
#[derive(Debug)]
pub struct GroupCoordinator {
    lag_max: Millis,
    timer: Option<StageTimer>,
    reports: BTreeMap<MemberId, GroupReport>,
}

impl GroupCoordinator {
    /// `lag_max` is the largest lag of a switchover's target.
    #[must_use]
    pub fn new(lag_max: Millis) -> Self {
        Self { lag_max, timer: None, reports: BTreeMap::new() }
    }

    fn query<'a>(&'a self, Moment { record, store, input, now }: Moment<'a>) -> GroupQuery<'a> {
        let view = GroupView { record, input, reports: &self.reports, lag_max: self.lag_max, now };
        GroupQuery { view, store, since: self.timer.map_or(now, |timer| timer.continued(record, store, now).since) }
    }
}

impl FailoverProtocol for GroupCoordinator {
    fn read(&mut self, record: &DatabaseRecord, store: Incarnation, now: Mono) {
        let timer = self.timer.map(|timer| timer.continued(record, store, now));
        self.timer = Some(timer.unwrap_or_else(|| StageTimer::begin(record, store, now)));
    }

    fn responded(&mut self, member: MemberId, sent_at: Mono, _now: Mono, response: Option<AgentResponse>) {
        let Some(AgentResponse { status: agent, group: Some(mut status), .. }) = response else { return };
        // A stopped server reports no UUID, but the others may still name it by that. So its last one is kept,
        // and also whether its replacement would lack some of its rows.
        if status.uuid.is_empty()
            && let Some(before) = self.reports.get(&member)
        {
            status.uuid.clone_from(&before.status.uuid);
            status.has_unshared_rows = before.status.has_unshared_rows;
        }
        self.reports.insert(member, GroupReport { status, seen: agent.seen, sent_at });
    }

    fn step(&self, moment: Moment) -> Step {
        let transition = self.query(moment).step();
        let record = transition.as_ref().map_or(moment.record, |(next, _)| next);
        let command = |(member, action)| {
            let stamp = record.stamp;
            let command = match action {
                GroupAction::Seal => AgentCommand::Seal(stamp),
                GroupAction::TakeOver => AgentCommand::HandOver(stamp),
                GroupAction::Open => AgentCommand::Promote(stamp),
                GroupAction::Join => AgentCommand::Join(stamp),
                GroupAction::Leave => AgentCommand::Leave(stamp),
                GroupAction::Bootstrap => AgentCommand::Bootstrap(stamp),
                GroupAction::Data(command) => AgentCommand::Data(stamp, command),
            };
            (member, command)
        };
        let commands = self.query(Moment { record, ..moment }).actions().into_iter().map(command).collect();
        Step { commands, wake: None, held: self.query(moment).held(), transition }
    }

    fn grant(&self, moment: Moment, request: OperatorRequest) -> Result<Option<Transition>, RequestDeclinedError> {
        self.query(moment).grant(request).map(Some)
    }

    fn describe(&self, moment: Moment) -> DatabaseSnapshot {
        let query = self.query(moment);
        let ids = moment.input.members.iter().map(|info| info.id);
        let view = query.view;
        let unseen_primary = if query.held().is_some() { moment.record.primary } else { None };
        let health = |id| if unseen_primary == Some(id) { Health::Down } else { view.health(id) };
        let member = |id| {
            let report = self.reports.get(&id)?.clone();
            let is_current = view.status(id).is_some();
            let member = GroupMember {
                report,
                is_current,
                lag: view.lag(id),
                errant: view.errant(id),
                data: view.data_verdict(id),
                duplicate: view.duplicate(id),
                needs_clone: view.needs_clone(id),
            };
            Some((id, member))
        };
        DatabaseSnapshot {
            members: ids.clone().map(|id| (id, (health(id), None))).collect(),
            outlook: view.outlook(),
            group: ids.filter_map(member).collect(),
            undeclared: view.undeclared(),
            ..DatabaseSnapshot::default()
        }
    }

    fn poll_interval(&self, record: &DatabaseRecord, _: MemberId) -> Duration {
        Duration::from_millis(match record.phase {
            FailoverPhase::Promoting(_) => 20,
            FailoverPhase::Fencing if record.switchover_target.is_some() => 20,
            FailoverPhase::Fencing => 100,
            FailoverPhase::Steady | FailoverPhase::Routing | FailoverPhase::Rebuilding | FailoverPhase::Blocked(_) => {
                400
            }
        })
    }
}
