//! Simulates the process around the real [`Coordinator`]: read the record, compute a step, store it, run its effects.
//!
//! All controllers coordinate at once. This is harsher than real servers, where only one does except during a takeover.

use super::check::Mutation;
use super::member::{self, STORE_TIMEOUT};
use super::scenario::DbFaultKind;
use super::store::{self, StoredRecord};
use super::world::{Event, World, id};
use crate::units::{MILLI, Nanos};
use std::collections::BTreeMap;
use tidegate_domain::{DataLoss, EpochStamp, Health, Jurisdiction, MemberId, MemberSet, MilliRps, Millis, Mono};
use tidegate_failover::core::agent::AgentReport;
use tidegate_failover::core::coordinator::{Coordinator, CoordinatorInput, MemberInfo};
use tidegate_failover::core::{
    FailoverAction, FailoverEffect, FailoverLimits, FailoverTrigger, LeaseTimes, ProxyConfirmations, ReplicaStatus,
};

/// Interval between reads of the record, and so between polls of an agent whose answer is needed.
const POLL_INTERVAL: Nanos = 200 * MILLI;
/// Interval between polls of other agents.
const IDLE_POLL_INTERVAL: Millis = Millis(1000);
/// Timeout of a request to an agent.
const REQUEST_TIMEOUT: Millis = Millis(1500);

pub(super) struct Controller {
    coordinator: Coordinator,
    /// Start time of the store call in flight.
    calling: Option<Nanos>,
    /// The step being stored, and the effects that follow it.
    storing: Option<(FailoverTrigger, Vec<FailoverEffect>)>,
    /// When each agent was last polled, and whether its answer is pending.
    polled: BTreeMap<MemberId, (Mono, bool)>,
    proxies: ProxyConfirmations,
}

impl Controller {
    pub(super) fn new(times: LeaseTimes, limits: FailoverLimits, now: Mono) -> Self {
        let coordinator = Coordinator::new(times, limits, now);
        let proxies = ProxyConfirmations { all: 1, ..ProxyConfirmations::default() };
        Self { coordinator, calling: None, storing: None, polled: BTreeMap::new(), proxies }
    }
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum AgentCommand {
    Status,
    Seal(EpochStamp),
    HandOver(EpochStamp),
    Promote(EpochStamp),
}

/// An externally visible action of a controller.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum ControllerAction {
    Store(FailoverTrigger),
    Request(MemberId, AgentCommand),
    Cut(EpochStamp),
    Route(EpochStamp, MemberId),
}

/// A point at which a controller can be stopped.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum CrashPoint {
    Before(ControllerAction),
    After(ControllerAction),
}

/// A fault injected into the first controller that reaches a point.
#[derive(Debug, Clone, Copy)]
pub(super) struct Trap {
    pub(super) point: CrashPoint,
    pub(super) what: DbFaultKind,
    pub(super) lasts: Nanos,
}

pub(super) enum Input {
    Poll,
    Read(u64, Box<StoredRecord>),
    Stored(u64, Option<Box<StoredRecord>>),
    Response(MemberId, Mono, AgentReport, Option<ReplicaStatus>),
    /// A message that is decided but not yet sent, so a pause can come in between.
    Send(ControllerAction, usize, Box<Event>),
    /// The proxy has confirmed this action.
    Confirmed(ControllerAction),
}

impl World {
    fn controller(&mut self, host: usize) -> &mut Controller {
        &mut self.controllers[host - self.members.len()]
    }

    pub(super) fn start_controller(&mut self, host: usize) {
        let (mut times, mut limits) = (LeaseTimes::DEFAULT, FailoverLimits::DEFAULT);
        if self.mutation == Some(Mutation::ShortWait) {
            (times.lease, times.watchdog) = (Millis(1), Millis(0));
        }
        if self.mutation == Some(Mutation::NoLagLimit) {
            limits.lag = Millis(3_600_000);
        }
        *self.controller(host) = Controller::new(times, limits, self.mono(host));
        let first = self.millis(1..200);
        self.post(first, host, Event::Controller(Input::Poll));
    }

    pub(super) fn at_controller(&mut self, host: usize, input: Input) {
        let now = self.mono(host);
        let controller = self.controller(host);
        match input {
            Input::Poll => self.poll(host),
            Input::Read(call, _) | Input::Stored(call, _) if controller.calling != Some(call) => {}
            Input::Stored(_, None) => controller.calling = None,
            Input::Read(_, stored) => self.step(host, stored),
            Input::Stored(_, Some(stored)) => {
                let Some((trigger, effects)) = controller.storing.take() else { return };
                self.reach_crash_point(host, CrashPoint::After(ControllerAction::Store(trigger)));
                self.act(host, &effects);
                self.step(host, stored);
            }
            Input::Response(member, polled, status, replica) => {
                if controller.polled.get(&member) == Some(&(polled, true)) {
                    controller.polled.insert(member, (polled, false));
                    controller.coordinator.responded(member, status.into_status(polled, now, replica), status.alive);
                }
            }
            Input::Send(action, to, message) => {
                if self.reach_crash_point(host, CrashPoint::Before(action)) {
                    return self.queue_send(host, action, to, *message);
                }
                self.send(host, to, *message);
                if !matches!(action, ControllerAction::Store(_)) {
                    self.reach_crash_point(host, CrashPoint::After(action));
                }
            }
            Input::Confirmed(ControllerAction::Cut(stamp)) => {
                controller.proxies = ProxyConfirmations { all: 1, stamp, cut: 1, cut_at: now, switched: 0 }
            }
            Input::Confirmed(ControllerAction::Route(stamp, _)) => {
                controller.proxies = ProxyConfirmations { stamp, switched: 1, ..controller.proxies }
            }
            Input::Confirmed(ControllerAction::Store(_) | ControllerAction::Request(..)) => {}
        }
    }

    fn poll(&mut self, host: usize) {
        self.post(POLL_INTERVAL, host, Event::Controller(Input::Poll));
        let (now, mono) = (self.now, self.mono(host));
        // A host without an agent refuses the connection at once.
        let refuses = |member: &usize| self.members[*member].agent.is_none() && self.reaches(host, *member);
        let refusing: MemberSet = (0..self.members.len()).filter(refuses).map(id).collect();
        let Controller { coordinator, polled, calling, .. } = self.controller(host);
        for (member, (at, awaited)) in polled {
            if *awaited && (*at + REQUEST_TIMEOUT <= mono || refusing.contains(*member)) {
                *awaited = false;
                coordinator.missed_response(*member);
            }
        }
        if calling.is_none_or(|since| since + STORE_TIMEOUT <= now) {
            *calling = Some(now);
            self.send(host, self.store_host(), Event::Store(store::Input::Read(self.caller(host), now)));
        }
    }

    fn coordinator_input(&mut self, host: usize) -> CoordinatorInput {
        let info = |member: usize| {
            let forbidden = self.has(member, DbFaultKind::Forbid);
            Some(MemberInfo {
                id: id(member),
                jurisdiction: Jurisdiction::new(if forbidden { "US" } else { "DE" }).ok()?,
                permitted: !forbidden || self.mutation == Some(Mutation::NoResidency),
                promotable: true,
                health: Health::Healthy,
                capacity: Some(MilliRps(0)),
            })
        };
        let members = (0..self.members.len()).filter(|member| self.is_configured(*member)).filter_map(info).collect();
        let proxies = self.controller(host).proxies;
        CoordinatorInput { members, load: Some(MilliRps(0)), proxies, ..CoordinatorInput::default() }
    }

    fn step(&mut self, host: usize, mut stored: Box<StoredRecord>) {
        let (input, call, now) = (self.coordinator_input(host), self.now, self.mono(host));
        let (requests, controller) = (self.operator_requests(), self.controller(host));
        controller.calling = None;
        controller.coordinator.read(&stored.record, stored.incarnation, now);
        let step = controller.coordinator.with_query(&stored.record, stored.incarnation, &input, now, |query| {
            requests.iter().find_map(|request| query.grant(*request).ok()).unwrap_or_else(|| query.step())
        });
        let (Some(row), Some(mut next)) = (step.transition, step.record) else {
            // The initial primary looks lost until its first lease.
            step.held.iter().filter(|_| stored.record.sample.is_some()).for_each(|why| self.count_refusal(why));
            return self.act(host, &step.effects);
        };
        (controller.calling, controller.storing) = (Some(call), Some((row.trigger, step.effects)));
        self.check_residency(&next);
        if let Some(choice) = next.last_promotion.as_mut().filter(|_| self.mutation == Some(Mutation::DeniesLoss)) {
            choice.loss = DataLoss::Nothing;
        }
        stored.record = next;
        let write = Event::Store(store::Input::Write(self.caller(host), call, stored));
        self.queue_send(host, ControllerAction::Store(row.trigger), self.store_host(), write);
    }

    fn act(&mut self, host: usize, effects: &[FailoverEffect]) {
        let mut commands = BTreeMap::new();
        for FailoverEffect { stamp, action } in effects.iter().copied() {
            let mut command_all = |members: MemberSet, command| commands.extend(members.iter().map(|to| (to, command)));
            match action {
                FailoverAction::QueryEpochs(members) => command_all(members, AgentCommand::Status),
                FailoverAction::Seal(members) => command_all(members, AgentCommand::Seal(stamp)),
                FailoverAction::HandOver(members) => command_all(members, AgentCommand::HandOver(stamp)),
                FailoverAction::Promote(member) => {
                    commands.insert(member, AgentCommand::Promote(stamp));
                    if self.mutation == Some(Mutation::RoutesEarly) {
                        self.notify_proxy(host, ControllerAction::Route(stamp, member));
                    }
                }
                FailoverAction::CutRoutes => self.notify_proxy(host, ControllerAction::Cut(stamp)),
                FailoverAction::Route(member) => self.notify_proxy(host, ControllerAction::Route(stamp, member)),
                FailoverAction::Rebuild(_) => {}
            }
        }
        let now = self.mono(host);
        for member in 0..self.members.len() {
            let command = commands.get(&id(member)).copied();
            let is_due =
                |(at, awaited): &(Mono, bool)| !awaited && (command.is_some() || *at + IDLE_POLL_INTERVAL <= now);
            if self.is_configured(member) && self.controller(host).polled.get(&id(member)).is_none_or(is_due) {
                self.controller(host).polled.insert(id(member), (now, true));
                let command = command.unwrap_or(AgentCommand::Status);
                let query = Event::Agent(member::Input::Request(self.caller(host), now, command));
                self.queue_send(host, ControllerAction::Request(id(member), command), member, query);
            }
        }
    }

    /// Has the proxy confirm an action. It always does, and simulated writers bypass it.
    fn notify_proxy(&mut self, host: usize, action: ControllerAction) {
        if let ControllerAction::Route(stamp, member) = action {
            self.check_route(stamp, member);
        }
        self.queue_send(host, action, host, Event::Controller(Input::Confirmed(action)));
    }

    fn queue_send(&mut self, host: usize, action: ControllerAction, to: usize, message: Event) {
        self.post(0, host, Event::Controller(Input::Send(action, to, Box::new(message))));
    }

    /// Passes a crash point. Returns whether a trap stopped the controller there.
    fn reach_crash_point(&mut self, host: usize, point: CrashPoint) -> bool {
        if self.outcome.injected.is_empty() {
            return false;
        }
        self.outcome.points.insert(point);
        let trap = self.trap.take_if(|trap| trap.point == point);
        trap.inspect(|trap| self.inject(host, trap.what, Vec::new(), Some(trap.lasts))).is_some()
    }
}
