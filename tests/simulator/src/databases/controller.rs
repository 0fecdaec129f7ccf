//! Simulates the process around the real [`Driver`]: read the record, compute a step, store it, run its effects.
//!
//! All controllers coordinate at once. This is harsher than real servers, where only one does except during a takeover.

use super::check::Mutation;
use super::member::{self, STORE_TIMEOUT};
use super::scenario::What;
use super::store::{self, Kept};
use super::world::{Event, World, id};
use crate::units::{MILLI, Nanos};
use std::collections::BTreeMap;
use tidegate_domain::{Health, Jurisdiction, Loss, MemberId, Members, MilliRps, Millis, Mono, Stamp};
use tidegate_failover::core::agent::Word;
use tidegate_failover::core::driver::{Driver, Known, Seen};
use tidegate_failover::core::{Act, Cue, Effect, Limits, Proxies, Replica, Times};

/// Interval between reads of the record, and so between polls of an agent whose answer is needed.
const LOOK: Nanos = 200 * MILLI;
/// Interval between polls of other agents.
const CALM: Millis = Millis(1000);
/// Timeout of a request to an agent.
const ANSWER: Millis = Millis(1500);

pub(super) struct Controller {
    driver: Driver,
    /// Start time of the store call in flight.
    calling: Option<Nanos>,
    /// The step being stored, and the effects that follow it.
    keeping: Option<(Cue, Vec<Effect>)>,
    /// When each agent was last polled, and whether its answer is pending.
    asked: BTreeMap<MemberId, (Mono, bool)>,
    proxies: Proxies,
}

impl Controller {
    pub(super) fn new(times: Times, now: Mono) -> Self {
        let (driver, proxies) = (Driver::new(times, Limits::DEFAULT, now), Proxies { all: 1, ..Proxies::default() });
        Self { driver, calling: None, keeping: None, asked: BTreeMap::new(), proxies }
    }
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Order {
    Hear,
    Seal(Stamp),
    HandOver(Stamp),
    Promote(Stamp),
}

/// An externally visible action of a controller.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Deed {
    Keep(Cue),
    Ask(MemberId, Order),
    Cut(Stamp),
    Route(Stamp, MemberId),
}

/// A point at which a controller can be stopped.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum CrashPoint {
    Before(Deed),
    After(Deed),
}

/// A fault injected into the first controller that reaches a point.
#[derive(Debug, Clone, Copy)]
pub(super) struct Trap {
    pub(super) point: CrashPoint,
    pub(super) what: What,
    pub(super) lasts: Nanos,
}

pub(super) enum Input {
    Look,
    Read(u64, Box<Kept>),
    Kept(u64, Option<Box<Kept>>),
    Told(MemberId, Mono, Word, Option<Replica>),
    /// A message that is decided but not yet sent, so a pause can come in between.
    Send(Deed, usize, Box<Event>),
    /// The proxy has confirmed this action.
    Confirmed(Deed),
}

impl World {
    fn controller(&mut self, host: usize) -> &mut Controller {
        &mut self.controllers[host - self.members.len()]
    }

    pub(super) fn start_controller(&mut self, host: usize) {
        let short = self.mutation == Some(Mutation::ShortWait);
        let times = if short { Times { lease: Millis(1), guard: Millis(0), ..Times::DEFAULT } } else { Times::DEFAULT };
        *self.controller(host) = Controller::new(times, self.mono(host));
        if self.mutation == Some(Mutation::NoLagLimit) {
            let limits = Limits { lag: Millis(3_600_000), ..Limits::DEFAULT };
            self.controller(host).driver = Driver::new(times, limits, self.mono(host));
        }
        let first = self.millis(1..200);
        self.post(first, host, Event::Controller(Input::Look));
    }

    pub(super) fn at_controller(&mut self, host: usize, input: Input) {
        let now = self.mono(host);
        let controller = self.controller(host);
        match input {
            Input::Look => self.look(host),
            Input::Read(call, _) | Input::Kept(call, _) if controller.calling != Some(call) => {}
            Input::Kept(_, None) => controller.calling = None,
            Input::Read(_, kept) => self.step(host, kept),
            Input::Kept(_, Some(kept)) => {
                let Some((cue, effects)) = controller.keeping.take() else { return };
                self.pass(host, CrashPoint::After(Deed::Keep(cue)));
                self.act(host, &effects);
                self.step(host, kept);
            }
            Input::Told(member, asked, word, replica) => {
                if controller.asked.get(&member) == Some(&(asked, true)) {
                    controller.asked.insert(member, (asked, false));
                    controller.driver.heard(member, word.answer(asked, now, replica), word.alive);
                }
            }
            Input::Send(deed, to, message) => {
                if self.pass(host, CrashPoint::Before(deed)) {
                    return self.decide(host, deed, to, *message);
                }
                self.send(host, to, *message);
                if !matches!(deed, Deed::Keep(_)) {
                    self.pass(host, CrashPoint::After(deed));
                }
            }
            Input::Confirmed(Deed::Cut(stamp)) => {
                controller.proxies = Proxies { all: 1, stamp, cut: 1, cut_at: now, led: 0 }
            }
            Input::Confirmed(Deed::Route(stamp, _)) => {
                controller.proxies = Proxies { stamp, led: 1, ..controller.proxies }
            }
            Input::Confirmed(Deed::Keep(_) | Deed::Ask(..)) => {}
        }
    }

    fn look(&mut self, host: usize) {
        self.post(LOOK, host, Event::Controller(Input::Look));
        let (now, mono) = (self.now, self.mono(host));
        // A host without an agent refuses the connection at once.
        let refuses = |member: &usize| self.members[*member].agent.is_none() && self.reaches(host, *member);
        let refusing: Members = (0..self.members.len()).filter(refuses).map(id).collect();
        let Controller { driver, asked, calling, .. } = self.controller(host);
        for (member, (at, awaited)) in asked {
            if *awaited && (*at + ANSWER <= mono || refusing.has(*member)) {
                *awaited = false;
                driver.unheard(*member);
            }
        }
        if calling.is_none_or(|since| since + STORE_TIMEOUT <= now) {
            *calling = Some(now);
            self.send(host, self.store_host(), Event::Store(store::Input::Read(self.caller(host), now)));
        }
    }

    fn known(&mut self, host: usize) -> Known {
        let seen = |member: usize| {
            let forbidden = self.has(member, What::Forbid);
            Some(Seen {
                id: id(member),
                place: Jurisdiction::new(if forbidden { "US" } else { "DE" }).ok()?,
                permitted: !forbidden || self.mutation == Some(Mutation::NoResidency),
                health: Health::Healthy,
                capacity: Some(MilliRps(0)),
            })
        };
        let members = (0..self.members.len()).filter(|member| self.is_configured(*member)).filter_map(seen).collect();
        Known { members, load: Some(MilliRps(0)), proxies: self.controller(host).proxies, ..Known::default() }
    }

    fn step(&mut self, host: usize, mut kept: Box<Kept>) {
        let (known, call, now) = (self.known(host), self.now, self.mono(host));
        let (wishes, controller) = (self.wishes(), self.controller(host));
        controller.calling = None;
        controller.driver.read(&kept.record, kept.life, now);
        let step = controller.driver.ask(&kept.record, kept.life, &known, now, |question| {
            wishes.iter().find_map(|wish| question.grant(*wish).ok()).unwrap_or_else(|| question.step())
        });
        let (Some(row), Some(mut next)) = (step.row, step.record) else {
            // The initial primary looks lost until its first lease.
            step.held.iter().filter(|_| kept.record.sample.is_some()).for_each(|why| self.count_refusal(why));
            return self.act(host, &step.effects);
        };
        (controller.calling, controller.keeping) = (Some(call), Some((row.cue, step.effects)));
        self.check_residency(&next);
        if let Some(choice) = next.choice.as_mut().filter(|_| self.mutation == Some(Mutation::DeniesLoss)) {
            choice.loss = Loss::Nothing;
        }
        kept.record = next;
        let keep = Event::Store(store::Input::Keep(self.caller(host), call, kept));
        self.decide(host, Deed::Keep(row.cue), self.store_host(), keep);
    }

    fn act(&mut self, host: usize, effects: &[Effect]) {
        let mut orders = BTreeMap::new();
        for Effect { stamp, act } in effects.iter().copied() {
            match act {
                Act::Hear(members) => orders.extend(members.iter().map(|member| (member, Order::Hear))),
                Act::Seal(members) => orders.extend(members.iter().map(|member| (member, Order::Seal(stamp)))),
                Act::HandOver(members) => orders.extend(members.iter().map(|member| (member, Order::HandOver(stamp)))),
                Act::Promote(member) => {
                    orders.insert(member, Order::Promote(stamp));
                    if self.mutation == Some(Mutation::RoutesEarly) {
                        self.tell_proxy(host, Deed::Route(stamp, member));
                    }
                }
                Act::CutRoutes => self.tell_proxy(host, Deed::Cut(stamp)),
                Act::Route(member) => self.tell_proxy(host, Deed::Route(stamp, member)),
                Act::Rebuild(_) => {}
            }
        }
        let now = self.mono(host);
        for member in 0..self.members.len() {
            let order = orders.get(&id(member)).copied();
            let is_due = |(at, awaited): &(Mono, bool)| !awaited && (order.is_some() || *at + CALM <= now);
            if self.is_configured(member) && self.controller(host).asked.get(&id(member)).is_none_or(is_due) {
                self.controller(host).asked.insert(id(member), (now, true));
                let question = Event::Agent(member::Input::Asked(self.caller(host), now, order.unwrap_or(Order::Hear)));
                self.decide(host, Deed::Ask(id(member), order.unwrap_or(Order::Hear)), member, question);
            }
        }
    }

    /// The proxy always applies and confirms. No writer depends on it.
    fn tell_proxy(&mut self, host: usize, deed: Deed) {
        if let Deed::Route(stamp, member) = deed {
            self.check_route(stamp, member);
        }
        self.decide(host, deed, host, Event::Controller(Input::Confirmed(deed)));
    }

    fn decide(&mut self, host: usize, deed: Deed, to: usize, message: Event) {
        self.post(0, host, Event::Controller(Input::Send(deed, to, Box::new(message))));
    }

    /// Passes a crash point. Returns whether a trap stopped the controller there.
    fn pass(&mut self, host: usize, point: CrashPoint) -> bool {
        if self.outcome.injected.is_empty() {
            return false;
        }
        self.outcome.points.insert(point);
        let trap = self.trap.take_if(|trap| trap.point == point);
        trap.inspect(|trap| self.inject(host, trap.what, Vec::new(), Some(trap.lasts))).is_some()
    }
}
