//! The machine: events in, effects out. No clock, no socket, no runtime.
//!
//! One owner of the list, the schedules, every target's judges, the names and the vantage's doubt. Of each kind a target
//! has at most one probe in flight per list, and no more than [`RUNNING_MAX`] of anything run at once.

use crate::gossip::OwnReport;
use crate::probe::asked::{Asked, Line};
use crate::probe::judge::{Outcome, Tuning};
use crate::probe::list::List;
use crate::probe::names::Names;
use crate::probe::schedule::Start;
use crate::probe::selfcheck::{Reached, SelfCheck};
use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;
use std::time::Duration;
use tidegate_domain::{Cause, Millis, Mono, TargetState};

/// Probes, reference connections and look-ups that run at once. A probe beyond it is skipped and counted; a
/// reference or a look-up waits for the next round.
pub const RUNNING_MAX: usize = 2_048;
/// A report that has not changed is confirmed after so long.
pub const CONFIRM_EVERY: Millis = Millis(250);
/// A tick is asked for at least this often, so that the machine notices pauses of whoever drives it.
const TURN: Millis = Millis(100);
/// The same while there is no list: no result can straddle a pause, and the next list must not meet one.
const IDLE_TURN: Millis = Millis(250);
const REFERENCES_EVERY: Millis = Millis(1_000);
const REFERENCE_TIMEOUT: Millis = Millis(800);
/// The round of a list that gives this vantage nothing to probe.
const IDLE_ROUND: Millis = Millis(1_000);

/// How a probe ended.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Ended {
    /// A good answer.
    Ok,
    /// No connection: nobody listens.
    Refused,
    /// No connection: reset, unreachable.
    Connect,
    /// No whole answer within the time-out.
    Timeout,
    /// No TLS session.
    Tls,
    /// An answer with an HTTP status that says the endpoint is not well.
    Status(u16),
    /// A health service's word that it is not.
    NotServing,
    /// An answer in another protocol, or none.
    Protocol,
}
impl Ended {
    /// The word in metrics and logs.
    #[must_use]
    pub fn as_str(self) -> &'static str {
        match self {
            Self::Ok => "ok",
            Self::Refused | Self::Connect => "connect",
            Self::Timeout => "timeout",
            Self::Tls => "tls",
            Self::Status(_) | Self::NotServing => "status",
            Self::Protocol => "protocol",
        }
    }
    /// Why it was no good answer; `opened`: there was a connection.
    #[must_use]
    pub fn cause(self, opened: bool) -> Option<Cause> {
        Some(match self {
            Self::Ok => return None,
            Self::Refused => Cause::Refused,
            Self::Connect => Cause::Unreachable,
            Self::Timeout if opened => Cause::NoAnswer,
            Self::Timeout => Cause::NoConnection,
            Self::Tls => Cause::Tls,
            Self::Status(status) => Cause::Status(status),
            Self::NotServing => Cause::NotServing,
            Self::Protocol => Cause::Protocol,
        })
    }
}

/// Why a start or a result came to nothing.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Skip {
    /// The target's name fits no question.
    BadName,
    /// The vantage's machine lacks what it takes to ask: an address of that kind, a port, a file.
    Own,
    /// The target's host name has no address yet.
    Unresolved,
    /// The target's last probe is still in flight.
    StillRunning,
    /// [`RUNNING_MAX`] is reached.
    TooMany,
    /// The result straddles a pause.
    Voided,
    /// The first probe had no time for so long a way; the next one has.
    TooFar,
}
impl Skip {
    /// The word in metrics.
    #[must_use]
    pub fn as_str(self) -> &'static str {
        match self {
            Self::BadName => "bad_name",
            Self::Own => "own_fault",
            Self::Unresolved => "unresolved",
            Self::StillRunning => "still_running",
            Self::TooMany => "too_many",
            Self::Voided => "voided",
            Self::TooFar => "too_far",
        }
    }
}

/// What can happen to a prober. Every [`Effect::Probe`], [`Effect::Reference`] and [`Effect::Resolve`] is owed
/// exactly one event in return, whatever became of it, else its place among [`RUNNING_MAX`] is never free again.
#[derive(Debug, Clone)]
pub enum Event {
    /// A deadline has come, or nothing has. Only a tick starts anything and tells anything; the other events
    /// are taken in, and bring the deadline forward where they matter. So what is ready is fed first, then one
    /// tick, and a hundred results at once make one report.
    Tick,
    /// A new list, to be used from now on.
    List(Arc<List>),
    /// A probe has ended.
    Probed {
        /// As in the effect.
        list: u64,
        /// As in the effect.
        target: usize,
        /// As in the effect.
        asked: Asked,
        /// When it really began, by the clock of `now`.
        started: Mono,
        /// How it ended.
        ended: Ended,
        /// From the beginning to the answer.
        took: Duration,
        /// From the beginning to the open connection, where it opened: how far the target is.
        opened: Option<Duration>,
    },
    /// A probe could not be asked for at all. It says nothing of the target.
    NotAsked {
        /// As in the effect.
        list: u64,
        /// As in the effect.
        target: usize,
        /// As in the effect.
        asked: Asked,
        /// Why not.
        why: Skip,
    },
    /// A connection to a reference has ended.
    Reference {
        /// As in the effect.
        list: u64,
        /// As in the effect.
        index: usize,
        /// When it began, by the clock of `now`.
        started: Mono,
        /// Whether it opened.
        reached: bool,
    },
    /// A look-up has ended.
    Resolved {
        /// As in the effect.
        host: String,
        /// What was found; empty when it failed: the last set is kept.
        addresses: Vec<IpAddr>,
    },
}

/// What a prober wants done, or wants known.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Effect {
    /// Probe a target of [`Prober::list`], with a fresh connection.
    Probe {
        /// Number of the list; goes back with the result.
        list: u64,
        /// Index in the list.
        target: usize,
        /// What of it; goes back with the result.
        asked: Asked,
        /// Where to.
        to: SocketAddr,
        /// How long it may take in all.
        timeout: Millis,
        /// When it should have started: `now` minus this is its lateness.
        planned: Mono,
    },
    /// Open a TCP connection to a reference of [`Prober::list`].
    Reference {
        /// Number of the list; goes back with the result.
        list: u64,
        /// Index in the list.
        index: usize,
        /// Where to.
        to: SocketAddr,
        /// How long it may take.
        timeout: Millis,
    },
    /// Look a host name up.
    Resolve {
        /// The name.
        host: String,
    },
    /// Tell the others; the newest report replaces all before it.
    Report(OwnReport),
    /// To be known: a result was taken.
    Counted {
        /// Index in the list.
        target: usize,
        /// What was asked.
        asked: Asked,
        /// How it ended.
        ended: Ended,
        /// The target's new state, where the result changed it.
        changed: Option<TargetState>,
    },
    /// To be known: a start or a result of a probe came to nothing.
    Skipped(Asked, Skip),
    /// To be known: nobody drove the machine for longer than [`crate::probe::PAUSE`]; what is in flight does not count.
    Paused,
}

/// A vantage's whole mind. Time enters with each event and never steps back.
#[derive(Debug)]
pub struct Prober {
    tuning: Tuning,
    list: Arc<List>,
    /// Counts lists: a result of an earlier list is dropped. 0: there was none yet.
    list_number: u64,
    /// The shortest interval of the list's own targets.
    round: Millis,
    health: Line,
    user_path: Line,
    names: Names,
    own: SelfCheck,
    running: usize,
    references_at: Mono,
    confirm_at: Mono,
    changed: bool,
}

impl Prober {
    /// A prober without a list: it probes nothing and tells nothing.
    #[must_use]
    pub fn new(tuning: Tuning) -> Self {
        Self {
            tuning,
            list: Arc::default(),
            list_number: 0,
            round: IDLE_ROUND,
            health: Line::default(),
            user_path: Line::default(),
            names: Names::default(),
            own: SelfCheck::default(),
            running: 0,
            references_at: Mono(0),
            confirm_at: Mono(0),
            changed: false,
        }
    }

    /// The list in use: what the indexes of the last call's effects mean.
    #[must_use]
    pub fn list(&self) -> &Arc<List> {
        &self.list
    }

    /// Takes what happened and says what to do. Effects are to be run in order, before the next event.
    pub fn handle(&mut self, event: Event, now: Mono) -> Vec<Effect> {
        let mut effects = Vec::new();
        self.turn(now, &mut effects);
        match event {
            Event::Tick => self.tick(now, &mut effects),
            // Pods come and go all the time: that must not drop the probes in flight, or restart the schedule.
            Event::List(list) if self.list.is_resampled(&list) => self.list = list,
            Event::List(list) => self.switch(list, now),
            Event::Probed { list, target, asked, started, ended, took, opened } => {
                if self.ends(list, target, asked) {
                    effects.push(self.judge((target, asked), started, ended, (took, opened)));
                }
            }
            Event::NotAsked { list, target, asked, why } => {
                if self.ends(list, target, asked) {
                    let before = self.state(target);
                    self.line(asked).slots[target].not_asked();
                    self.changed |= before != self.state(target);
                    effects.push(Effect::Skipped(asked, why));
                }
            }
            Event::Reference { list, index, started, reached } => {
                self.running = self.running.saturating_sub(1);
                if list == self.list_number && self.own.counts(started) {
                    let before = self.own.own();
                    let told = self.own.reference(index, reached);
                    self.come_back(told, now);
                    self.changed |= before != self.own.own();
                }
            }
            Event::Resolved { host, addresses } => {
                self.running = self.running.saturating_sub(1);
                self.names.learn(&host, addresses, now);
            }
        }
        effects
    }

    /// When [`Event::Tick`] is wanted next; a moment that is past means at once. None before the first event.
    #[must_use]
    pub fn next_deadline(&self) -> Option<Mono> {
        let turned = self.own.turned()?;
        if self.list_number == 0 {
            return Some(turned + IDLE_TURN);
        }
        let turn = turned + TURN;
        if self.changed {
            return Some(turned);
        }
        let next = turn.min(self.references_at).min(self.confirm_at);
        Some([&self.health, &self.user_path].into_iter().filter_map(|line| line.schedule.next()).fold(next, Mono::min))
    }

    fn line(&mut self, asked: Asked) -> &mut Line {
        match asked {
            Asked::Health => &mut self.health,
            Asked::UserPath => &mut self.user_path,
        }
    }

    /// What the vantage says of a target: by its health check alone it fails, by its user path alone it is gray.
    fn state(&self, target: usize) -> TargetState {
        let of = |line: &Line| line.slots[target].judge.state();
        match (of(&self.health), of(&self.user_path)) {
            (TargetState::Ok, TargetState::Slow | TargetState::Failing) => TargetState::UserPath,
            (health, _) => health,
        }
    }

    /// Why it is so, where something failed: what is only slow has no cause.
    fn cause(&self, target: usize) -> Option<Cause> {
        let of = |line: &Line| line.slots[target].cause.filter(|_| line.slots[target].judge.fails());
        match self.state(target) {
            TargetState::Unseen | TargetState::Ok => None,
            TargetState::UserPath => of(&self.user_path),
            TargetState::Slow | TargetState::Failing => of(&self.health),
        }
    }

    fn turn(&mut self, now: Mono, effects: &mut Vec<Effect>) {
        let before = self.own.own();
        if self.own.turn(now, self.round) {
            effects.push(Effect::Paused);
        }
        self.changed |= before != self.own.own();
    }

    fn tick(&mut self, now: Mono, effects: &mut Vec<Effect>) {
        for asked in [Asked::Health, Asked::UserPath] {
            for start in self.line(asked).schedule.due(now) {
                let effect = self.start(start, asked);
                effects.push(effect);
            }
        }
        if self.list_number > 0 && self.references_at <= now {
            self.references_at = now + REFERENCES_EVERY;
            self.look_around(now, effects);
        }
        self.tell(now, effects);
    }

    /// Once enough references are reached, what was found against targets before is forgotten: without them it was the
    /// vantage's own cut that it saw, and with its vote restored it would accuse what is well until each target has answered
    /// often enough. Until all have been probed anew it doubts itself.
    fn come_back(&mut self, told: Reached, now: Mono) {
        if told == Reached::AsBefore {
            return;
        }
        // Both forget: one that was found ill must not keep the other from it.
        if self.health.forget() | self.user_path.forget() {
            self.own.doubt(now, self.round);
            self.changed = true;
        } else if told == Reached::Again {
            self.own.void(now);
        }
    }

    /// Takes a new list at once. A target that stands in both with the same check keeps what is known of it.
    fn switch(&mut self, list: Arc<List>, now: Mono) {
        self.health = self.health.switch(Asked::Health, &self.list, &list, now);
        self.user_path = self.user_path.switch(Asked::UserPath, &self.list, &list, now);
        self.round = self.health.shortest_interval().unwrap_or(IDLE_ROUND);
        if self.list.references != list.references {
            self.own.set_references(list.references.iter().map(|r| r.network.clone()).collect());
        }
        self.names.follow(&list, now);
        self.list = list;
        self.list_number += 1;
        self.references_at = now;
        self.changed = true;
    }

    fn start(&mut self, start: Start, asked: Asked) -> Effect {
        let (list, tuning, running) = (Arc::clone(&self.list), self.tuning, self.running);
        let target = &list.targets[start.target];
        let probes = self.line(asked).slots[start.target].probes;
        let sampled = target.sample.get(probes % target.sample.len().max(1)).copied();
        let Some(to) =
            sampled.or_else(|| Some(SocketAddr::new(self.names.address(&target.host, probes)?, target.port)))
        else {
            return Effect::Skipped(asked, Skip::Unresolved);
        };
        let slot = &mut self.line(asked).slots[start.target];
        if slot.running {
            return Effect::Skipped(asked, Skip::StillRunning);
        }
        if running >= RUNNING_MAX {
            return Effect::Skipped(asked, Skip::TooMany);
        }
        slot.running = true;
        slot.probes += 1;
        let timeout = slot.timeout(&tuning);
        self.running += 1;
        Effect::Probe { list: self.list_number, target: start.target, asked, to, timeout, planned: start.planned }
    }

    /// References and names, as many as there is room for.
    fn look_around(&mut self, now: Mono, effects: &mut Vec<Effect>) {
        let (list, timeout) = (self.list_number, REFERENCE_TIMEOUT);
        let known = self.list.references.iter().enumerate().filter_map(|(index, reference)| {
            let ip = self.names.address(&reference.host, 0)?;
            Some(Effect::Reference { list, index, to: SocketAddr::new(ip, reference.port), timeout })
        });
        let before = effects.len();
        effects.extend(known.take(RUNNING_MAX.saturating_sub(self.running)));
        self.running += effects.len() - before;
        let hosts = self.names.due(now, RUNNING_MAX.saturating_sub(self.running));
        self.running += hosts.len();
        effects.extend(hosts.into_iter().map(|host| Effect::Resolve { host }));
    }

    /// Frees the place of a probe that came back; whether it was one of this list that was in flight.
    fn ends(&mut self, list: u64, target: usize, asked: Asked) -> bool {
        if list != self.list_number {
            self.running = self.running.saturating_sub(1);
            return false;
        }
        let Some(slot) = self.line(asked).slots.get_mut(target).filter(|slot| slot.running) else { return false };
        slot.running = false;
        self.running = self.running.saturating_sub(1);
        true
    }

    fn judge(
        &mut self,
        (target, asked): (usize, Asked),
        started: Mono,
        ended: Ended,
        (took, opened): (Duration, Option<Duration>),
    ) -> Effect {
        if !self.own.counts(started) {
            return Effect::Skipped(asked, Skip::Voided);
        }
        let micros = |time: Duration| u64::try_from(time.as_micros()).unwrap_or(u64::MAX);
        let rtt_us = micros(took);
        let outcome = match ended {
            Ended::Ok => Outcome::Answered { rtt_us },
            Ended::Timeout => Outcome::Silent,
            Ended::Refused | Ended::Connect | Ended::Tls | Ended::Status(_) | Ended::NotServing | Ended::Protocol => {
                Outcome::Failed
            }
        };
        let (before, tuning) = (self.state(target), self.tuning);
        let slot = &mut self.line(asked).slots[target];
        let too_far = opened.is_some_and(|opened| slot.reached(micros(opened), &tuning));
        if too_far && ended == Ended::Timeout {
            return Effect::Skipped(asked, Skip::TooFar);
        }
        slot.cause = ended.cause(opened.is_some()).or(slot.cause);
        let recovered = slot.take(outcome, &tuning) && asked == Asked::Health;
        if recovered {
            // What failed with the whole endpoint is told already. Its user path is judged anew, and has to fail anew.
            self.user_path.slots[target].judge.forget();
        }
        let changed = Some(self.state(target)).filter(|now| *now != before);
        self.changed |= changed.is_some();
        Effect::Counted { target, asked, ended, changed }
    }

    /// Reports at once when something changed, and says four times a second that all is as it was.
    fn tell(&mut self, now: Mono, effects: &mut Vec<Effect>) {
        if self.list_number == 0 || (!self.changed && now < self.confirm_at) {
            return;
        }
        self.changed = false;
        self.confirm_at = now + CONFIRM_EVERY;
        effects.push(Effect::Report(OwnReport {
            revision_short: self.list.revision.short(),
            own: self.own.own(),
            states: (0..self.list.targets.len()).map(|target| self.state(target)).collect(),
            rtt: self.health.slots.iter().map(|slot| slot.judge.rtt_class()).collect(),
            causes: (0..).zip(0..self.list.targets.len()).filter_map(|(at, t)| Some((at, self.cause(t)?))).collect(),
        }));
    }
}
