//! The prober's state machine: events in, effects out, no I/O.
//!
//! A target has at most one probe of each kind in flight per list, and at most [`RUNNING_MAX`] operations run at once.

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

/// Maximum concurrent probes, reference connections and DNS lookups. Excess probes are skipped and counted; references
/// and lookups wait for the next round.
pub const RUNNING_MAX: usize = 2_048;
/// Interval at which an unchanged report is confirmed.
pub const CONFIRM_EVERY: Millis = Millis(250);
/// Maximum interval between ticks, so that pauses of the caller are noticed.
const TURN: Millis = Millis(100);
/// The tick interval while there is no list. It stays below the pause threshold, so the first list does not start with
/// a pause.
const IDLE_TURN: Millis = Millis(250);
const REFERENCES_EVERY: Millis = Millis(1_000);
const REFERENCE_TIMEOUT: Millis = Millis(800);
/// The round length when the list assigns nothing to this vantage.
const IDLE_ROUND: Millis = Millis(1_000);

/// How a probe ended.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Ended {
    /// A good answer.
    Ok,
    /// Connection refused.
    Refused,
    /// Connection reset or host unreachable.
    Connect,
    /// No complete answer before the timeout.
    Timeout,
    /// The TLS handshake failed.
    Tls,
    /// An HTTP status that indicates an unhealthy endpoint.
    Status(u16),
    /// The gRPC health service reported that it is not serving.
    NotServing,
    /// An answer in another protocol, or none.
    Protocol,
}
impl Ended {
    /// The label used in metrics and logs.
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
    /// The cause of a failure. `opened` is whether a connection was established.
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

/// Reason a probe was not sent or its result was discarded.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Skip {
    /// The target's name cannot be used in a request.
    BadName,
    /// The vantage lacks a local resource: an address of that family, a port or a file descriptor.
    Own,
    /// The target's host name has no address yet.
    Unresolved,
    /// The target's last probe is still in flight.
    StillRunning,
    /// [`RUNNING_MAX`] is reached.
    TooMany,
    /// The result straddles a pause.
    Voided,
    /// The first probe's timeout was too short for the distance. The next one allows for it.
    TooFar,
}
impl Skip {
    /// The metric label.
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

/// An input to a prober. Every [`Effect::Probe`], [`Effect::Reference`] and [`Effect::Resolve`] must be answered by
/// exactly one event, or its slot in [`RUNNING_MAX`] leaks.
#[derive(Debug, Clone)]
pub enum Event {
    /// Starts due work and emits reports. Other events only update state and may bring the deadline forward. Feed all
    /// ready events and then one tick, so that many results produce one report.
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
        /// Actual start time, on the same clock as `now`.
        started: Mono,
        /// How it ended.
        ended: Ended,
        /// Time from the start to the answer.
        took: Duration,
        /// Time to establish the connection, if it opened. Measures the distance to the target.
        opened: Option<Duration>,
    },
    /// A probe could not be sent. This says nothing about the target.
    NotAsked {
        /// As in the effect.
        list: u64,
        /// As in the effect.
        target: usize,
        /// As in the effect.
        asked: Asked,
        /// The reason.
        why: Skip,
    },
    /// A connection to a reference has ended.
    Reference {
        /// As in the effect.
        list: u64,
        /// As in the effect.
        index: usize,
        /// Start time, on the same clock as `now`.
        started: Mono,
        /// Whether it opened.
        reached: bool,
    },
    /// A DNS lookup has ended.
    Resolved {
        /// As in the effect.
        host: String,
        /// Empty if the lookup failed, in which case the previous addresses are kept.
        addresses: Vec<IpAddr>,
    },
}

/// An action or notification from a prober.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Effect {
    /// Probe a target of [`Prober::list`], with a fresh connection.
    Probe {
        /// Number of the list; goes back with the result.
        list: u64,
        /// Index in the list.
        target: usize,
        /// The kind of probe; goes back with the result.
        asked: Asked,
        /// The destination.
        to: SocketAddr,
        /// Total timeout.
        timeout: Millis,
        /// The scheduled start, for measuring lateness.
        planned: Mono,
    },
    /// Open a TCP connection to a reference of [`Prober::list`].
    Reference {
        /// Number of the list; goes back with the result.
        list: u64,
        /// Index in the list.
        index: usize,
        /// The destination.
        to: SocketAddr,
        /// Connect timeout.
        timeout: Millis,
    },
    /// Resolve a host name.
    Resolve {
        /// The name.
        host: String,
    },
    /// Publish this report. It replaces all earlier ones.
    Report(OwnReport),
    /// Notification: a result was recorded.
    Counted {
        /// Index in the list.
        target: usize,
        /// The kind of probe.
        asked: Asked,
        /// How it ended.
        ended: Ended,
        /// The target's new state, where the result changed it.
        changed: Option<TargetState>,
    },
    /// Notification: a probe was skipped or its result discarded.
    Skipped(Asked, Skip),
    /// Notification: no event arrived for longer than [`crate::probe::PAUSE`], so results in flight are discarded.
    Paused,
}

/// A vantage's state machine. Each event carries the time, which must be monotonic.
#[derive(Debug)]
pub struct Prober {
    tuning: Tuning,
    list: Arc<List>,
    /// Incremented per list, so results for an earlier list are dropped. 0 before the first.
    list_number: u64,
    /// The shortest interval among assigned targets.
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
    /// Creates a prober with no list. It probes and reports nothing until it gets one.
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

    /// The current list, which the indexes in the last call's effects refer to.
    #[must_use]
    pub fn list(&self) -> &Arc<List> {
        &self.list
    }

    /// Handles an event. Run the returned effects in order, before the next event.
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

    /// When the next [`Event::Tick`] is due; a past time means now. `None` before the first event.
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

    /// The reported state of a target. Only the health check can make it failing; a bad user path alone makes it gray.
    fn state(&self, target: usize) -> TargetState {
        let of = |line: &Line| line.slots[target].judge.state();
        match (of(&self.health), of(&self.user_path)) {
            (TargetState::Ok, TargetState::Slow | TargetState::Failing) => TargetState::UserPath,
            (health, _) => health,
        }
    }

    /// The cause of a target's failures. A target that is only slow has none.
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

    /// Clears slow and failing states once enough references are reachable, because they may reflect the vantage's own
    /// lost connectivity. Otherwise it would vote against healthy targets until each recovered. The vantage reports
    /// self-doubt until all are probed again.
    fn come_back(&mut self, told: Reached, now: Mono) {
        if told == Reached::AsBefore {
            return;
        }
        // Non-short-circuiting `|`: both sets must be cleared.
        if self.health.forget() | self.user_path.forget() {
            self.own.doubt(now, self.round);
            self.changed = true;
        } else if told == Reached::Again {
            self.own.void(now);
        }
    }

    /// Switches to a new list. A target that is in both with the same check keeps its state.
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

    /// Starts reference checks and DNS lookups, up to the concurrency limit.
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

    /// Releases a finished probe's slot. Returns whether it was in flight for the current list.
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
            // The user path failed along with the whole endpoint, so reset it and evaluate it again.
            self.user_path.slots[target].judge.forget();
        }
        let changed = Some(self.state(target)).filter(|now| *now != before);
        self.changed |= changed.is_some();
        Effect::Counted { target, asked, ended, changed }
    }

    /// Reports changes at once, and confirms an unchanged report four times a second.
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
