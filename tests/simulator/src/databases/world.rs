//! Hosts, processes and the network in virtual time.
//!
//! A paused process gets its events when it resumes. A killed one never gets events addressed to its previous
//! incarnation.

use super::check::{Checks, Mutation};
use super::controller::{Controller, Trap};
use super::faults::Faults;
use super::member::Member;
use super::scenario::{DbFaultKind, MemberProcess, Shape, Spec};
use super::store::Store;
use super::wal::Wal;
use super::{Outcome, controller, faults, member, postgres, store, watchdog};
use crate::clock::Clock;
use crate::trace::Trace;
use crate::units::{MILLI, Nanos, SECOND, Span};
use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};
use std::cmp::Reverse;
use std::collections::BinaryHeap;
use std::ops::Range;
use tidegate_domain::{Lsn, MemberId, Mono, WalPosition, Wall};
use tidegate_failover::core::{FailoverLimits, LeaseTimes};

/// Latency between two processes on one host.
const LOCAL: Nanos = MILLI / 10;
/// Unix milliseconds at which every run begins.
const BEGIN: i64 = 1_800_000_000_000;

/// An event, tagged with the process that handles it.
pub(super) enum Event {
    Agent(member::Input),
    Watchdog(watchdog::Input),
    Postgres(postgres::Input),
    Controller(controller::Input),
    Store(store::Input),
    Fault(faults::Input),
}

impl Event {
    /// The index of the process on its host. Controllers and the store have a host to themselves; faults need no
    /// process.
    fn process(&self) -> Option<usize> {
        match self {
            Self::Agent(_) | Self::Controller(_) | Self::Store(_) => Some(MemberProcess::Agent as usize),
            Self::Watchdog(_) => Some(MemberProcess::Watchdog as usize),
            Self::Postgres(_) => Some(MemberProcess::Postgres as usize),
            Self::Fault(_) => None,
        }
    }
}

#[derive(Default)]
pub(super) struct Process {
    /// Number of active faults that have killed it.
    pub(super) killed: u32,
    pub(super) paused: u32,
    pub(super) incarnation: u32,
    pub(super) held: Vec<Event>,
}

impl Process {
    pub(super) fn runs(&self) -> bool {
        self.killed == 0 && self.paused == 0
    }

    /// Starts a new incarnation, dropping all pending events.
    pub(super) fn end(&mut self) {
        self.incarnation += 1;
        self.held.clear();
    }
}

#[derive(Default)]
pub(super) struct Host {
    pub(super) clock: Clock,
    pub(super) processes: [Process; 3],
    pub(super) active_faults: Vec<DbFaultKind>,
}

/// The incarnation of an agent or controller that is waiting for a response.
#[derive(Clone, Copy)]
pub(super) struct Caller {
    pub(super) host: usize,
    incarnation: u32,
}

/// Events ordered by time, then by posting order. They are large, so the heap holds slot indexes.
#[derive(Default)]
struct Queue {
    due: BinaryHeap<Reverse<(Nanos, u64, usize)>>,
    slots: Vec<Option<(usize, u32, Event)>>,
    free: Vec<usize>,
    posted: u64,
}

pub(super) struct World {
    pub(super) now: Nanos,
    pub(super) rng: StdRng,
    pub(super) trace: Trace,
    pub(super) shape: Shape,
    /// The members, one spare, the controllers, then the store.
    pub(super) hosts: Vec<Host>,
    pub(super) members: Vec<Member>,
    pub(super) controllers: Vec<Controller>,
    pub(super) store: Store,
    pub(super) wal: Wal,
    pub(super) faults: Faults,
    pub(super) checks: Checks,
    pub(super) outcome: Outcome,
    pub(super) mutation: Option<Mutation>,
    pub(super) trap: Option<Trap>,
    delay: Span,
    queue: Queue,
}

/// The member on this host.
pub(super) fn id(host: usize) -> MemberId {
    MemberId(host as u8)
}

impl World {
    /// A database just initialised on its first member. Nothing runs yet.
    pub(super) fn new(spec: &Spec, seed: u64, trace_lines: bool) -> Self {
        let shape = spec.shapes[(seed % spec.shapes.len() as u64) as usize];
        let (mut rng, mut wal) = (StdRng::seed_from_u64(seed), Wal::default());
        let drift = LeaseTimes::DEFAULT.drift_ppm as i32;
        let host = |_| {
            let mut clock = Clock::new(rng.random_range(SECOND..1_000_000 * SECOND));
            clock.drift(rng.random_range(-drift..=drift), 0);
            Host { clock, ..Host::default() }
        };
        let hosts = (0..usize::from(shape.members) + usize::from(shape.controllers) + 2).map(host).collect();
        let mut members: Vec<Member> = (0..=shape.members).map(|_| Member::default()).collect();
        members[0].data_dir.tip = Some(wal.initdb(WalPosition { timeline: 1, lsn: Lsn(1 << 24) }));
        Self {
            now: 0,
            rng,
            trace: Trace::new(trace_lines),
            shape,
            hosts,
            members,
            controllers: (0..shape.controllers)
                .map(|_| Controller::new(LeaseTimes::DEFAULT, FailoverLimits::DEFAULT, Mono(0)))
                .collect(),
            store: Store::bootstrap(shape),
            wal,
            faults: Faults::default(),
            checks: Checks::default(),
            outcome: Outcome { seed, synchronous: shape.writes_wait_for > 0, ..Outcome::default() },
            mutation: None,
            trap: None,
            delay: spec.delay,
            queue: Queue::default(),
        }
    }

    pub(super) fn store_host(&self) -> usize {
        self.hosts.len() - 1
    }

    pub(super) fn controller_hosts(&self) -> Range<usize> {
        self.members.len()..self.store_host()
    }

    pub(super) fn process(&mut self, host: usize, part: MemberProcess) -> &mut Process {
        &mut self.hosts[host].processes[part as usize]
    }

    pub(super) fn runs(&self, host: usize, part: MemberProcess) -> bool {
        self.hosts[host].processes[part as usize].runs()
    }

    pub(super) fn has(&self, host: usize, what: DbFaultKind) -> bool {
        self.hosts[host].active_faults.contains(&what)
    }

    pub(super) fn mono(&self, host: usize) -> Mono {
        Mono(self.hosts[host].clock.mono(self.now))
    }

    pub(super) fn wall(&self, host: usize) -> Wall {
        Wall(BEGIN + self.hosts[host].clock.wall_ms(self.now))
    }

    /// Virtual time until this host's clock reads `at`.
    pub(super) fn until(&self, host: usize, at: Mono) -> Nanos {
        self.hosts[host].clock.when(at.0).saturating_sub(self.now)
    }

    pub(super) fn draw(&mut self, span: Span) -> Nanos {
        self.rng.random_range(span.from..=span.to)
    }

    pub(super) fn millis(&mut self, range: Range<u64>) -> Nanos {
        self.rng.random_range(range.start * MILLI..range.end * MILLI)
    }

    pub(super) fn note(&mut self, host: usize, text: impl FnOnce() -> String) {
        let controllers = self.controller_hosts();
        self.trace.note(self.now, || match host {
            _ if host < controllers.start => format!("member {host}: {}", text()),
            _ if host < controllers.end => format!("controller {}: {}", host - controllers.start, text()),
            _ => format!("store: {}", text()),
        });
    }

    /// Schedules `event` on `host` after a delay.
    pub(super) fn post(&mut self, after: Nanos, host: usize, event: Event) {
        let incarnation = event.process().map_or(0, |process| self.hosts[host].processes[process].incarnation);
        let queue = &mut self.queue;
        let slot = queue.free.pop().unwrap_or_else(|| {
            queue.slots.push(None);
            queue.slots.len() - 1
        });
        queue.slots[slot] = Some((host, incarnation, event));
        queue.posted += 1;
        queue.due.push(Reverse((self.now + after, queue.posted, slot)));
    }

    /// Sends to another process on the same host, in order and without loss.
    pub(super) fn send_local(&mut self, host: usize, event: Event) {
        self.post(LOCAL, host, event);
    }

    pub(super) fn reaches(&self, from: usize, to: usize) -> bool {
        let cut = |a: usize, b: usize| {
            self.has(a, DbFaultKind::CutOff)
                || (b == self.store_host() && self.has(a, DbFaultKind::CutFromStore))
                || (b < self.members.len() && self.has(a, DbFaultKind::CutFromMembers))
        };
        !cut(from, to) && !cut(to, from)
    }

    /// Sends over the network, which may reorder messages.
    pub(super) fn send(&mut self, from: usize, to: usize, event: Event) {
        if self.reaches(from, to) {
            let slow = self.has(from, DbFaultKind::SlowNetwork) || self.has(to, DbFaultKind::SlowNetwork);
            let delay =
                if slow && self.rng.random_ratio(1, 3) { self.millis(100..6000) } else { self.draw(self.delay) };
            self.post(delay, to, event);
        }
    }

    pub(super) fn caller(&self, host: usize) -> Caller {
        Caller { host, incarnation: self.hosts[host].processes[MemberProcess::Agent as usize].incarnation }
    }

    /// A connection does not outlive the process that opened it.
    pub(super) fn reply(&mut self, from: usize, to: Caller, event: Event) {
        if self.caller(to.host).incarnation == to.incarnation {
            self.send(from, to.host, event);
        }
    }

    /// Processes all events up to `end`.
    pub(super) fn run_until(&mut self, end: Nanos) {
        while let Some(Reverse((at, _, slot))) = self.queue.due.peek().copied().filter(|next| next.0.0 <= end) {
            self.queue.due.pop();
            self.queue.free.push(slot);
            self.now = at;
            if let Some((host, incarnation, event)) = self.queue.slots[slot].take() {
                self.deliver(host, incarnation, event);
            }
        }
        self.now = end;
        self.trace.event(end, "posted", 0, &self.queue.posted.to_be_bytes());
    }

    fn deliver(&mut self, host: usize, incarnation: u32, event: Event) {
        if let Some(process) = event.process().map(|process| &mut self.hosts[host].processes[process]) {
            if process.killed > 0 || process.incarnation != incarnation {
                return;
            }
            if process.paused > 0 {
                return process.held.push(event);
            }
        }
        match event {
            Event::Agent(input) => self.at_agent(host, input),
            Event::Watchdog(input) => self.at_watchdog(host, input),
            Event::Postgres(input) => self.at_postgres(host, input),
            Event::Controller(input) => self.at_controller(host, input),
            Event::Store(input) => self.at_store(input),
            Event::Fault(input) => self.at_fault(host, input),
        }
    }
}
