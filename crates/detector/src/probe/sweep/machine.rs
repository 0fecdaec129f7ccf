//! The sweep's state machine: it decides which endpoint to probe next, and records the results. It does no I/O.
//!
//! Three lanes share the rate and the connections, so that a lost provider's endpoints cannot take all of either.
//!
//! | Lane | Probes | Guaranteed share |
//! |---|---|---|
//! | Urgent | Suspects, and endpoints whose result is not settled | A half |
//! | Sweep | All other endpoints, in turn | A quarter |
//! | Recheck | Endpoints that are failing or slow | A quarter |

use crate::probe::hash::hash_name;
use crate::probe::list::ProbeList;
use crate::probe::machine::{ProbeResult, SkipReason};
use crate::probe::selfcheck::Trust;
use crate::probe::sweep::queues::{Queues, Ticket};
use crate::probe::sweep::results::SweepResults;
use crate::probe::sweep::slot::{Phase, Slot, SweepAnswer};
use crate::probe::sweep_list::SweepList;
use crate::probe::target::{ProbeKind, Target};
use crate::probe::tracker::{ProbeTimeouts, Tuning};
use std::fmt;
use std::ops::Range;
use std::sync::Arc;
use tidegate_domain::{Millis, Mono, Probing, Revision, TargetState};
use tidegate_proto::v1;

/// The most probes that a sweep has in flight, on a host with enough file descriptors.
pub const SWEEP_CONNECTIONS_MAX: usize = 2_048;
const TICK_INTERVAL: Millis = Millis(20);
/// Starts that were missed longer ago are not made up for. An overloaded prober therefore sweeps more slowly.
const BURST: Millis = Millis(40);
/// After a longer gap between two calls, a timeout may be the prober's own fault.
const LATE: Millis = Millis(100);
/// No probe starts for this long after the host ran out of file descriptors.
const EXHAUSTED_PAUSE: Millis = Millis(1_000);
/// The most slots that one turn of the sweep passes over, because they are queued or were probed just before.
const SKIPS_MAX: usize = 256;
/// The most suspects that wait for the list of their revision.
const EARLY_SUSPECTS_MAX: usize = 2_000;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Lane {
    Urgent,
    Sweep,
    Recheck,
}

/// The lanes take these turns, both for starts and for connections.
const TURNS: [Lane; 4] = [Lane::Urgent, Lane::Sweep, Lane::Urgent, Lane::Recheck];

/// A probe to send, on a fresh connection. It must go back to [`Sweeper::record`] exactly once.
#[derive(Clone)]
pub struct SweepProbe {
    pub kind: ProbeKind,
    /// They do not cover the lookup of a host name.
    pub timeouts: ProbeTimeouts,
    /// Differs between successive probes, so that they can rotate over a host name's addresses.
    pub attempt: u8,
    list: Arc<SweepList>,
    position: usize,
    lane: Lane,
    started: Mono,
}

impl SweepProbe {
    /// The index among the endpoints of the fleet for which the probe was started.
    #[must_use]
    pub fn endpoint(&self) -> u32 {
        self.list.endpoints[self.position].index
    }

    /// The target as it would be in a list of its own.
    #[must_use]
    pub fn target(&self) -> Target {
        self.list.target(self.position)
    }
}

impl fmt::Debug for SweepProbe {
    /// Leaves out the list, which is huge.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("SweepProbe").field("endpoint", &self.endpoint()).field("kind", &self.kind).finish()
    }
}

/// Sweeps one prober's share of a fleet. Each call carries the time, which must be monotonic.
#[derive(Debug)]
pub struct Sweeper {
    tuning: Tuning,
    connections_max: usize,
    revision: Option<Revision>,
    list: Arc<SweepList>,
    /// In the order of the list. A user path follows its endpoint's health check.
    slots: Vec<Slot>,
    /// For each position in the list, the slot of its health check.
    health_slots: Vec<u32>,
    queues: Queues,
    results: SweepResults,
    /// The slot that the sweep considers next.
    cursor: usize,
    /// That slot's place in the order of any list.
    cursor_order: u64,
    /// Nanoseconds between two starts.
    spacing_ns: u64,
    next_start: Mono,
    turn: usize,
    /// Probes in flight, by lane.
    running: [usize; 3],
    /// Falls with each suspect, so that the newest goes first.
    suspect_rank: u64,
    /// The suspects of another revision, newest first. A server names them long before a large new list is loaded.
    early_suspects: v1::Suspects,
    /// The last recheck passed. Many endpoints may be back then, so rechecks get the turns that nobody else needs.
    is_recovering: bool,
    trust: Trust,
    /// Probes that started earlier cannot fail an endpoint.
    trusted_since: Mono,
    /// Probes that started earlier cannot fail an endpoint by a timeout.
    punctual_since: Mono,
    last_call: Option<Mono>,
    next_tick: Mono,
}

impl Sweeper {
    /// Creates a sweeper with no list, which has at most `connections_max` probes in flight. The name of the `vantage`
    /// decides where its sweep begins, so that the probers of a region reach an endpoint at different times.
    #[must_use]
    pub fn new(vantage: &str, tuning: Tuning, connections_max: usize) -> Self {
        Self {
            tuning,
            connections_max: connections_max.max(TURNS.len()),
            revision: None,
            list: Arc::default(),
            slots: Vec::new(),
            health_slots: Vec::new(),
            queues: Queues::default(),
            results: SweepResults::default(),
            cursor: 0,
            cursor_order: hash_name(vantage),
            spacing_ns: 1,
            next_start: Mono(0),
            turn: 0,
            running: [0; 3],
            suspect_rank: u64::MAX,
            early_suspects: v1::Suspects::default(),
            is_recovering: false,
            trust: Trust::Trusted,
            trusted_since: Mono(0),
            punctual_since: Mono(0),
            last_call: None,
            next_tick: Mono(0),
        }
    }

    /// The revision that [`Sweeper::results`] refer to. `None` unless the list has a sweep.
    #[must_use]
    pub fn revision(&self) -> Option<Revision> {
        self.revision
    }

    #[must_use]
    pub fn results(&self) -> &SweepResults {
        &self.results
    }

    /// When [`Sweeper::tick`] is next due; a past time means now. `None` unless the list has a sweep.
    #[must_use]
    pub fn next_deadline(&self) -> Option<Mono> {
        self.revision.map(|_| self.next_tick)
    }

    /// Follows a new list. Unchanged endpoints keep their state, their place in a queue and their probe in flight, and
    /// the sweep goes on where it was.
    pub fn set_list(&mut self, list: &ProbeList) {
        self.revision = list.sweep.as_ref().map(|_| list.revision);
        let sweep = list.sweep.clone().unwrap_or_default();
        let rate = Probing::sweep_rate(sweep.budget, list.full_rate());
        self.spacing_ns = 1_000_000_000_u64.div_ceil(u64::from(rate));
        if !Arc::ptr_eq(&self.list, &sweep) {
            self.switch(sweep);
        }
        let early = std::mem::take(&mut self.early_suspects);
        self.suspect(&early);
    }

    /// Takes over [`Prober::trust`](crate::probe::Prober::trust). Only a trusted prober starts probes and records
    /// failures.
    pub fn set_trust(&mut self, trust: Trust, now: Mono) {
        if trust == self.trust {
            return;
        }
        self.trust = trust;
        self.trusted_since = now;
        if trust == Trust::CutOff {
            self.forget_failures();
        }
    }

    /// Queues endpoints that others see fail, ahead of earlier suspects. Those of another revision wait for its list.
    /// Those that this prober does not sweep are ignored.
    pub fn suspect(&mut self, suspects: &v1::Suspects) {
        if self.revision.is_none_or(|revision| suspects.revision != revision.0) {
            self.keep_for_later(suspects);
            return;
        }
        for endpoint in suspects.endpoints.iter().rev() {
            let Some(position) = self.list.position_of_index(*endpoint) else { continue };
            // The failure may be from an outage that has ended. The user path waits until the endpoint has recovered.
            let health_slot = self.slots_of(position).start;
            if self.slots[health_slot].is_failing() {
                self.suspect_slot(health_slot, position);
                continue;
            }
            for at in self.slots_of(position).rev() {
                self.suspect_slot(at, position);
            }
        }
    }

    fn keep_for_later(&mut self, suspects: &v1::Suspects) {
        let earlier = std::mem::replace(&mut self.early_suspects, suspects.clone());
        if earlier.revision == suspects.revision {
            self.early_suspects.endpoints.extend(earlier.endpoints);
        }
        self.early_suspects.endpoints.truncate(EARLY_SUSPECTS_MAX);
    }

    /// Returns the probes to start now.
    pub fn tick(&mut self, now: Mono) -> Vec<SweepProbe> {
        self.detect_lateness(now);
        self.next_tick = now + TICK_INTERVAL;
        let mut probes = Vec::new();
        if self.trust != Trust::Trusted {
            return probes;
        }
        self.next_start = self.next_start.max(Mono(now.0.saturating_sub(BURST.0 * 1_000_000)));
        while self.next_start <= now {
            let Some((lane, at)) = self.choose(now) else { break };
            probes.push(self.start(lane, at, now));
            self.turn = (self.turn + 1) % TURNS.len();
            self.next_start = Mono(self.next_start.0 + self.spacing_ns);
        }
        probes
    }

    /// Records how a probe ended, or why it was not sent. Returns the result if it counted, and otherwise the reason.
    pub fn record(
        &mut self,
        probe: &SweepProbe,
        answer: Result<SweepAnswer, SkipReason>,
        now: Mono,
    ) -> Result<ProbeResult, SkipReason> {
        self.detect_lateness(now);
        let running = &mut self.running[probe.lane as usize];
        *running = running.saturating_sub(1);
        let (position, at) = self.slot_awaiting(probe).ok_or(SkipReason::Voided)?;
        let answer = answer.and_then(|answer| self.check_trust(probe.started, answer));
        let list = Arc::clone(&self.list);
        let check = list.check(position, probe.kind);
        let slot = &mut self.slots[at];
        let was_failing = slot.is_failing();
        let counted = answer.and_then(|answer| slot.record(answer, check, &self.tuning));
        let retry = Phase::Queued(Ticket::FollowUp(slot.due));
        let phase = match counted {
            Ok(_) => slot.next_phase(check),
            Err(SkipReason::Voided | SkipReason::TooFar | SkipReason::Exhausted) => retry,
            Err(_) => {
                // The endpoint cannot be probed from here. It is tried until its old result has lapsed.
                slot.tracker.record_skipped(check);
                if slot.tracker.state() == TargetState::Unseen { Phase::Idle } else { retry }
            }
        };
        let has_recovered = was_failing && !slot.is_failing();
        self.set_phase(at, phase);
        if counted == Err(SkipReason::Exhausted) {
            self.next_start = self.next_start.max(now + EXHAUSTED_PAUSE);
        }
        if probe.lane == Lane::Recheck {
            self.is_recovering = was_failing && counted == Ok(ProbeResult::Ok);
        }
        self.align_user_path(position, has_recovered && probe.kind == ProbeKind::Health);
        self.publish(position);
        counted
    }

    fn detect_lateness(&mut self, now: Mono) {
        if self.last_call.is_some_and(|last| now.since(last) > LATE) {
            self.punctual_since = now;
        }
        self.last_call = Some(now);
    }

    /// Rejects a failure that may be the prober's own.
    fn check_trust(&self, started: Mono, answer: SweepAnswer) -> Result<SweepAnswer, SkipReason> {
        let was_trusted = self.trust == Trust::Trusted && started >= self.trusted_since;
        let counts = match answer.ended {
            ProbeResult::Ok => true,
            ProbeResult::Timeout => was_trusted && started >= self.punctual_since,
            _ => was_trusted,
        };
        if counts { Ok(answer) } else { Err(SkipReason::Voided) }
    }

    /// The position and the slot that wait for `probe`. `None` if a newer list has changed or dropped the endpoint.
    fn slot_awaiting(&self, probe: &SweepProbe) -> Option<(usize, usize)> {
        let position = if Arc::ptr_eq(&self.list, &probe.list) {
            probe.position
        } else {
            self.list.position_of_same(&probe.list, probe.position)?
        };
        let at = self.slots_of(position).find(|at| self.slots[*at].kind == probe.kind)?;
        (self.slots[at].phase == Phase::Running(probe.started)).then_some((position, at))
    }

    fn slots_of(&self, position: usize) -> Range<usize> {
        let end = self.health_slots.get(position + 1).map_or(self.slots.len(), |next| *next as usize);
        self.health_slots[position] as usize..end
    }

    fn set_phase(&mut self, at: usize, phase: Phase) {
        if let Phase::Queued(ticket) = self.slots[at].phase {
            self.queues.remove(ticket, at);
        }
        if let Phase::Queued(ticket) = phase {
            self.queues.insert(ticket, at);
        }
        self.slots[at].phase = phase;
    }

    fn suspect_slot(&mut self, at: usize, position: usize) {
        let slot = &mut self.slots[at];
        let check = self.list.check(position, slot.kind);
        slot.owed = if slot.is_failing() { check.healthy_after } else { check.unhealthy_after };
        let is_under_way = matches!(slot.phase, Phase::Running(_) | Phase::Queued(Ticket::FollowUp(_)));
        if !is_under_way {
            self.suspect_rank -= 1;
            self.set_phase(at, Phase::Queued(Ticket::Suspect(self.suspect_rank)));
        }
    }

    /// Gives the turn to its lane, or to the first other lane that can use it.
    fn choose(&mut self, now: Mono) -> Option<(Lane, usize)> {
        let owner = TURNS[self.turn];
        let others = if self.is_recovering {
            [Lane::Urgent, Lane::Recheck, Lane::Sweep]
        } else {
            [Lane::Urgent, Lane::Sweep, Lane::Recheck]
        };
        let mut lanes = std::iter::once(owner).chain(others.into_iter().filter(|lane| *lane != owner));
        lanes.find_map(|lane| Some((lane, self.next_in(lane, now)?)))
    }

    /// The slot that `lane` would probe now, if it has a connection to spare.
    fn next_in(&mut self, lane: Lane, now: Mono) -> Option<usize> {
        let turns = TURNS.iter().filter(|turn| **turn == lane).count();
        if self.running[lane as usize] >= self.connections_max / TURNS.len() * turns {
            return None;
        }
        match lane {
            Lane::Urgent => self.queues.first_urgent(now),
            Lane::Sweep => self.advance(now),
            Lane::Recheck => self.queues.first_recheck(now),
        }
    }

    /// Moves the cursor past the next idle slot that is due, and returns that slot.
    fn advance(&mut self, now: Mono) -> Option<usize> {
        for _ in 0..SKIPS_MAX.min(self.slots.len()) {
            let at = self.cursor;
            self.cursor = (at + 1) % self.slots.len();
            if self.slots[at].phase == Phase::Idle && self.slots[at].due <= now {
                return Some(at);
            }
        }
        None
    }

    fn start(&mut self, lane: Lane, at: usize, now: Mono) -> SweepProbe {
        self.set_phase(at, Phase::Running(now));
        self.running[lane as usize] += 1;
        let slot = &mut self.slots[at];
        let position = slot.position as usize;
        let check = self.list.check(position, slot.kind);
        slot.due = now + check.interval;
        slot.attempt = slot.attempt.wrapping_add(1);
        SweepProbe {
            kind: slot.kind,
            timeouts: slot.timeouts(check, &self.tuning),
            attempt: slot.attempt,
            list: Arc::clone(&self.list),
            position,
            lane,
            started: now,
        }
    }

    /// A user path fails along with its whole endpoint. It needs no probes ahead of the sweep then, and it is evaluated
    /// again when the endpoint has recovered.
    fn align_user_path(&mut self, position: usize, has_recovered: bool) {
        let slots = self.slots_of(position);
        let is_failing = self.slots[slots.start].is_failing();
        for at in slots.skip(1) {
            let user_path = &mut self.slots[at];
            if has_recovered {
                user_path.tracker.forget();
            }
            let due = user_path.due;
            let phase = user_path.phase;
            match phase {
                Phase::Queued(_) if is_failing => self.set_phase(at, Phase::Idle),
                Phase::Idle if has_recovered => self.set_phase(at, Phase::Queued(Ticket::FollowUp(due))),
                Phase::Idle | Phase::Queued(_) | Phase::Running(_) => {}
            }
        }
    }

    /// Copies an endpoint's state to the results. Only the health check can make it failing.
    fn publish(&mut self, position: usize) {
        let slots = &self.slots[self.slots_of(position)];
        let health = &slots[0];
        let is_unhealthy = |slot: &&Slot| matches!(slot.tracker.state(), TargetState::Slow | TargetState::Failing);
        let (state, cause) = match (health.tracker.state(), slots.get(1).filter(is_unhealthy)) {
            (TargetState::Ok, Some(user_path)) => (TargetState::UserPath, user_path.reported_cause()),
            (state @ (TargetState::Unseen | TargetState::Ok), _) => (state, None),
            (state, _) => (state, health.reported_cause()),
        };
        self.results.set(self.list.endpoints[position].index, state, cause);
    }

    /// References take a few seconds to show that the prober is cut off. The failures of those seconds are its own, and
    /// look like the others. The endpoints stay queued, so they are evaluated again first.
    fn forget_failures(&mut self) {
        for slot in &mut self.slots {
            slot.tracker.forget();
        }
        self.publish_all();
    }

    fn publish_all(&mut self) {
        self.results = SweepResults::default();
        for position in 0..self.list.endpoints.len() {
            self.publish(position);
        }
    }

    fn switch(&mut self, list: Arc<SweepList>) {
        if let Some(next) = self.slots.get(self.cursor) {
            self.cursor_order = self.list.endpoints[next.position as usize].order;
        }
        let mut slots: Vec<Slot> = Vec::with_capacity(list.endpoints.len());
        let mut health_slots = Vec::with_capacity(list.endpoints.len());
        for position in 0..list.endpoints.len() {
            let first = slots.len();
            health_slots.push(first as u32);
            match self.list.position_of_same(&list, position) {
                Some(old) => slots.extend_from_slice(&self.slots[self.slots_of(old)]),
                None => slots.extend(list.kinds(position).iter().map(|kind| Slot::new(*kind))),
            }
            for slot in &mut slots[first..] {
                slot.position = position as u32;
            }
        }
        self.queues = Queues::default();
        for (at, slot) in slots.iter().enumerate() {
            if let Phase::Queued(ticket) = slot.phase {
                self.queues.insert(ticket, at);
            }
        }
        let next = list.endpoints.partition_point(|endpoint| endpoint.order < self.cursor_order);
        self.cursor = health_slots.get(next).map_or(0, |at| *at as usize);
        self.slots = slots;
        self.health_slots = health_slots;
        self.list = list;
        self.publish_all();
    }
}
