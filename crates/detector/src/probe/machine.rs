//! The prober's state machine: events in, effects out, no I/O.
//!
//! A target has at most one probe of each kind in flight per list, and at most [`RUNNING_MAX`] operations run at once.
//!
//! A probe that has connected waits for its whole timeout, which may be longer than the interval. The network can fail
//! meanwhile. So when the next health check is due and the first is overdue, the prober only opens a connection. If
//! that fails, both count as failed, and the outage shows as early as it would without the wait.

use crate::gossip::OwnReport;
use crate::probe::dns_cache::DnsCache;
use crate::probe::list::ProbeList;
use crate::probe::probe_set::ProbeSet;
use crate::probe::schedule::Start;
use crate::probe::selfcheck::{ConnectivityChange, SelfCheck, Trust};
use crate::probe::target::ProbeKind;
use crate::probe::tracker::{Outcome, ProbeTimeouts, Tuning};
use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;
use std::time::Duration;
use tidegate_domain::observation::NO_ADDRESS;
use tidegate_domain::{Millis, Mono, ProbeFailure, TargetState};

/// Maximum concurrent probes, reference connections and DNS lookups. Excess probes are skipped and counted; references
/// and lookups wait for the next round.
pub const RUNNING_MAX: usize = 2_048;
/// Interval at which an unchanged report is confirmed.
pub const CONFIRM_EVERY: Millis = Millis(250);
/// Maximum interval between ticks, so that pauses of the caller are noticed.
const TICK_INTERVAL: Millis = Millis(100);
/// The tick interval while there is no list. It stays below the pause threshold, so the first list does not start with
/// a pause.
const IDLE_TICK_INTERVAL: Millis = Millis(250);
const REFERENCES_EVERY: Millis = Millis(1_000);
const REFERENCE_TIMEOUT: Millis = Millis(800);
/// The round length when the list assigns nothing to this vantage.
const IDLE_ROUND: Millis = Millis(1_000);

/// How a probe ended.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum ProbeResult {
    /// A healthy answer.
    Ok,
    Refused,
    /// Connection reset or host unreachable.
    Connect,
    /// No complete answer before the timeout.
    Timeout,
    Tls,
    /// An HTTP status that indicates an unhealthy endpoint.
    Status(u16),
    /// The gRPC health service reported that it is not serving.
    NotServing,
    /// An answer in another protocol, or none.
    Protocol,
}
impl ProbeResult {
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
    pub fn cause(self, opened: bool) -> Option<ProbeFailure> {
        Some(match self {
            Self::Ok => return None,
            Self::Refused => ProbeFailure::Refused,
            Self::Connect => ProbeFailure::Unreachable,
            Self::Timeout if opened => ProbeFailure::NoAnswer,
            Self::Timeout => ProbeFailure::NoConnection,
            Self::Tls => ProbeFailure::Tls,
            Self::Status(status) => ProbeFailure::Status(status),
            Self::NotServing => ProbeFailure::NotServing,
            Self::Protocol => ProbeFailure::Protocol,
        })
    }
    /// The input for a target's tracker, for a probe that took this long.
    pub(crate) fn outcome(self, took: Duration) -> Outcome {
        match self {
            Self::Ok => Outcome::Answered { rtt_us: u64::try_from(took.as_micros()).unwrap_or(u64::MAX) },
            Self::Timeout => Outcome::Silent,
            Self::Refused | Self::Connect | Self::Tls | Self::Protocol => Outcome::Failed,
            Self::Status(_) | Self::NotServing => Outcome::Failed,
        }
    }
}

/// Reason a probe was not sent or its result was discarded.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum SkipReason {
    /// The target's name cannot be used in a request.
    BadName,
    /// The vantage lacks a local resource: an address of that family, a port or its TLS files.
    LocalError,
    /// The vantage has run out of file descriptors. That affects every target, so the vantage is unreliable.
    Exhausted,
    /// The target's host name has no address yet.
    Unresolved,
    /// The target's last probe is still in flight.
    StillRunning,
    /// [`RUNNING_MAX`] is reached.
    TooMany,
    /// The probe began before a pause or before connectivity returned.
    Voided,
    /// The first probe's timeout was too short for the distance. The next one allows for it.
    TooFar,
}
impl SkipReason {
    /// The metric label.
    #[must_use]
    pub fn as_str(self) -> &'static str {
        match self {
            Self::BadName => "bad_name",
            Self::LocalError | Self::Exhausted => "own_fault",
            Self::Unresolved => "unresolved",
            Self::StillRunning => "still_running",
            Self::TooMany => "too_many",
            Self::Voided => "voided",
            Self::TooFar => "too_far",
        }
    }
}

/// An input to a prober. Every [`Effect::Probe`], [`Effect::Connect`], [`Effect::Reference`] and [`Effect::Resolve`]
/// must be answered by exactly one event, or its slot in [`RUNNING_MAX`] leaks. The event repeats the effect's `list`,
/// `target`, `kind`, `index` or `host`.
#[derive(Debug, Clone)]
pub enum Event {
    /// Starts due work and emits reports. Other events only update state and may bring the deadline forward. Feed all
    /// ready events and then one tick, so that many results produce one report.
    Tick,
    /// A new list, to be used from now on.
    List(Arc<ProbeList>),
    /// A probe has ended.
    Probed {
        list: u64,
        target: usize,
        kind: ProbeKind,
        /// Actual start time, on the same clock as `now`.
        started: Mono,
        ended: ProbeResult,
        /// Time from the start to the answer.
        took: Duration,
        /// Time to establish the connection, if it opened. Measures the distance to the target.
        opened: Option<Duration>,
    },
    /// An [`Effect::Connect`] has ended.
    Connected {
        list: u64,
        target: usize,
        /// Start time, on the same clock as `now`.
        started: Mono,
        /// `None` if the connection opened, or if a local error prevented the attempt.
        failure: Option<ProbeResult>,
    },
    /// A probe could not be sent. This says nothing about the target.
    NotSent { list: u64, target: usize, kind: ProbeKind, why: SkipReason },
    /// A connection to a reference has ended.
    Reference {
        list: u64,
        index: usize,
        /// Start time, on the same clock as `now`.
        started: Mono,
        /// Whether it opened.
        reached: bool,
    },
    /// A DNS lookup has ended.
    Resolved {
        host: String,
        /// Empty if the lookup failed, in which case the previous addresses are kept.
        addresses: Vec<IpAddr>,
    },
    /// A DNS lookup has ended with the answer that the name does not exist, or has no address.
    NameDenied { host: String },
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
        kind: ProbeKind,
        to: SocketAddr,
        timeouts: ProbeTimeouts,
        /// The scheduled start, for measuring lateness.
        planned: Mono,
    },
    /// Open a TCP connection to a target whose health check is still waiting for its answer, and close it.
    Connect { list: u64, target: usize, to: SocketAddr, timeout: Millis },
    /// Open a TCP connection to a reference of [`Prober::list`].
    Reference {
        /// Number of the list; goes back with the result.
        list: u64,
        /// Index in the list.
        index: usize,
        to: SocketAddr,
        /// Connect timeout.
        timeout: Millis,
    },
    /// Resolve a host name.
    Resolve { host: String },
    /// Publish this report. It replaces all earlier ones.
    Report(OwnReport),
    /// Notification: a result was recorded.
    Counted {
        /// Index in the list.
        target: usize,
        kind: ProbeKind,
        ended: ProbeResult,
        /// The target's new state, where the result changed it.
        changed: Option<TargetState>,
    },
    /// Notification: a probe was skipped or its result discarded.
    Skipped(ProbeKind, SkipReason),
    /// Notification: no event arrived for longer than [`crate::probe::PAUSE`], so results in flight are discarded.
    Paused,
}

/// A vantage's state machine. Each event carries the time, which must be monotonic.
#[derive(Debug)]
pub struct Prober {
    tuning: Tuning,
    list: Arc<ProbeList>,
    /// Incremented per list, so results for an earlier list are dropped. 0 before the first.
    list_number: u64,
    /// The shortest interval among assigned targets other than edges.
    round: Millis,
    health: ProbeSet,
    user_path: ProbeSet,
    dns: DnsCache,
    self_check: SelfCheck,
    /// Operations in flight, at most [`RUNNING_MAX`].
    running: usize,
    /// When the references are next checked.
    references_at: Mono,
    /// When the report is next repeated, if it does not change.
    confirm_at: Mono,
    /// The report has changed since it was last emitted.
    changed: bool,
    /// Nearly all targets became late together.
    stalled: bool,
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
            health: ProbeSet::default(),
            user_path: ProbeSet::default(),
            dns: DnsCache::default(),
            self_check: SelfCheck::default(),
            running: 0,
            references_at: Mono(0),
            confirm_at: Mono(0),
            changed: false,
            stalled: false,
        }
    }

    /// The current list, which the indexes in the last call's effects refer to.
    #[must_use]
    pub fn list(&self) -> &Arc<ProbeList> {
        &self.list
    }

    /// Whether the vantage can trust a failure that it sees now. The sweep has no self-check of its own, and follows
    /// this one.
    #[must_use]
    pub fn trust(&self) -> Trust {
        match self.self_check.trust() {
            Trust::Trusted if self.stalled => Trust::Unreliable,
            trust => trust,
        }
    }

    /// Handles an event. Run the returned effects in order, before the next event.
    pub fn handle(&mut self, event: Event, now: Mono) -> Vec<Effect> {
        let mut effects = Vec::new();
        self.detect_pause(now, &mut effects);
        match event {
            Event::Tick => self.tick(now, &mut effects),
            // Pods come and go all the time: that must not drop the probes in flight, or restart the schedule.
            Event::List(list) if self.list.is_resampled(&list) => self.list = list,
            Event::List(list) => self.switch(list, now),
            Event::Probed { list, target, kind, started, ended, took, opened } => {
                if self.is_abandoned(list, target, kind, started) {
                    self.running = self.running.saturating_sub(1);
                } else if self.release_slot(list, target, kind) {
                    effects.push(self.record_result(target, kind, started, ended, took, opened));
                    // Waiting for the next scheduled start would delay the verdict on a hung target by an interval.
                    let has_hung = ended == ProbeResult::Timeout && opened.is_some();
                    if has_hung && self.probe_set(kind).slots[target].has_missed_start {
                        effects.push(self.start(Start { target, planned: now }, kind, now));
                    }
                }
            }
            Event::Connected { list, target, started, failure } => {
                self.running = self.running.saturating_sub(1);
                if let Some(failure) = failure
                    && list == self.list_number
                {
                    self.record_lost_connectivity(target, started, failure, now, &mut effects);
                }
            }
            Event::NotSent { list, target, kind, why } => {
                if why == SkipReason::Exhausted {
                    self.changed |= !self.self_check.own().unreliable;
                    self.self_check.distrust(now, self.round);
                }
                if self.release_slot(list, target, kind) {
                    let before = self.state(target);
                    self.probe_set(kind).slots[target].record_skipped();
                    self.changed |= before != self.state(target);
                    effects.push(Effect::Skipped(kind, why));
                }
            }
            Event::Reference { list, index, started, reached } => {
                self.running = self.running.saturating_sub(1);
                if list == self.list_number && self.self_check.counts(started) {
                    let before = self.self_check.own();
                    let change = self.self_check.reference(index, reached);
                    self.on_connectivity_change(change, now);
                    self.changed |= before != self.self_check.own();
                }
            }
            Event::Resolved { host, addresses } => {
                self.running = self.running.saturating_sub(1);
                self.dns.learn(&host, addresses, now);
            }
            Event::NameDenied { host } => {
                self.running = self.running.saturating_sub(1);
                self.dns.learn_denial(&host);
            }
        }
        effects
    }

    /// When the next [`Event::Tick`] is due; a past time means now. `None` before the first event.
    #[must_use]
    pub fn next_deadline(&self) -> Option<Mono> {
        let last_event = self.self_check.last_event()?;
        if !self.has_list() {
            return Some(last_event + IDLE_TICK_INTERVAL);
        }
        let next_tick = last_event + TICK_INTERVAL;
        if self.changed {
            return Some(last_event);
        }
        let next = next_tick.min(self.references_at).min(self.confirm_at);
        let next_starts = [&self.health, &self.user_path].into_iter().filter_map(|set| set.schedule.next());
        Some(next_starts.fold(next, Mono::min))
    }

    fn has_list(&self) -> bool {
        self.list_number > 0
    }

    fn probe_set(&mut self, kind: ProbeKind) -> &mut ProbeSet {
        match kind {
            ProbeKind::Health => &mut self.health,
            ProbeKind::UserPath => &mut self.user_path,
        }
    }

    /// The reported state of a target. Only the health check can make it failing; a bad user path alone makes it gray.
    fn state(&self, target: usize) -> TargetState {
        // Targets of one stall would fail one after another, and the first would look like an outage. Reporting them as
        // slow for one more probe lets the server see that all are affected.
        if self.stalled && self.health.slots[target].is_late() == Some(true) {
            return TargetState::Slow;
        }
        let state_in = |set: &ProbeSet| set.slots[target].tracker.state();
        match (state_in(&self.health), state_in(&self.user_path)) {
            (TargetState::Ok, TargetState::Slow | TargetState::Failing) => TargetState::UserPath,
            (health, _) => health,
        }
    }

    /// The cause of a target's failures. A target that is only slow has none.
    fn cause(&self, target: usize) -> Option<ProbeFailure> {
        let slot = match self.state(target) {
            TargetState::Unseen | TargetState::Ok => return None,
            TargetState::UserPath => &self.user_path.slots[target],
            TargetState::Slow | TargetState::Failing => &self.health.slots[target],
        };
        if slot.tracker.fails() { slot.cause } else { None }
    }

    fn detect_pause(&mut self, now: Mono, effects: &mut Vec<Effect>) {
        let before = self.self_check.own();
        if self.self_check.on_event(now, self.round) {
            effects.push(Effect::Paused);
        }
        self.changed |= before != self.self_check.own();
    }

    fn tick(&mut self, now: Mono, effects: &mut Vec<Effect>) {
        for kind in [ProbeKind::Health, ProbeKind::UserPath] {
            for start in self.probe_set(kind).schedule.due(now) {
                effects.push(self.start(start, kind, now));
            }
        }
        if self.has_list() && self.references_at <= now {
            self.references_at = now + REFERENCES_EVERY;
            self.check_references(now, effects);
        }
        self.emit_report(now, effects);
    }

    /// Clears slow and failing states once enough references are reachable, because they may reflect the vantage's own
    /// lost connectivity. Otherwise it would vote against healthy targets until each recovered. The vantage marks
    /// itself unreliable until all are probed again.
    fn on_connectivity_change(&mut self, change: ConnectivityChange, now: Mono) {
        if change == ConnectivityChange::Unchanged {
            return;
        }
        let cleared_health = self.health.forget();
        let cleared_user_path = self.user_path.forget();
        if cleared_health || cleared_user_path {
            self.self_check.distrust(now, self.round);
            self.changed = true;
        } else if change == ConnectivityChange::Restored {
            self.self_check.void(now);
        }
    }

    /// Switches to a new list. A target that is in both with the same check keeps its state.
    fn switch(&mut self, list: Arc<ProbeList>, now: Mono) {
        self.health = self.health.switch(ProbeKind::Health, &self.list, &list, now);
        self.user_path = self.user_path.switch(ProbeKind::UserPath, &self.list, &list, now);
        self.round = self.health.shortest_interval().unwrap_or(IDLE_ROUND);
        if self.list.references != list.references {
            self.self_check.set_references(list.references.iter().map(|r| r.network.clone()).collect());
        }
        self.dns.follow(&list, now);
        self.list = list;
        self.list_number += 1;
        self.references_at = now;
        self.changed = true;
    }

    fn start(&mut self, start: Start, kind: ProbeKind, now: Mono) -> Effect {
        let list = Arc::clone(&self.list);
        let tuning = self.tuning;
        let running = self.running;
        let target = &list.targets[start.target];
        // Proxies keep an endpoint's last addresses, but clients look an edge up themselves. Without its name they
        // cannot reach it, even if its old address still answers.
        if target.is_edge() && self.dns.is_missing(&target.host) {
            return self.record_result(start.target, kind, now, ProbeResult::Connect, Duration::ZERO, None);
        }
        let probes = self.probe_set(kind).slots[start.target].probes;
        // Successive probes rotate over the target's addresses.
        let sampled = target.sample.get(probes % target.sample.len().max(1)).copied();
        let resolved = || self.dns.address(&target.host, probes).map(|ip| SocketAddr::new(ip, target.port));
        let Some(to) = sampled.or_else(resolved) else {
            return Effect::Skipped(kind, SkipReason::Unresolved);
        };
        if to == NO_ADDRESS {
            return self.record_result(start.target, kind, now, ProbeResult::Refused, Duration::ZERO, None);
        }
        let to = target.probed_address(kind, to);
        let slot = &mut self.probe_set(kind).slots[start.target];
        let timeouts = slot.timeouts(&tuning);
        slot.has_missed_start = slot.running.is_some();
        if let Some(since) = slot.running {
            let is_overdue = kind == ProbeKind::Health && now.since(since) > timeouts.connect;
            if !is_overdue || running >= RUNNING_MAX {
                return Effect::Skipped(kind, SkipReason::StillRunning);
            }
            self.running += 1;
            return Effect::Connect { list: self.list_number, target: start.target, to, timeout: timeouts.connect };
        }
        // A page that hangs holds its slot for long, and must leave room for the health checks.
        let running_max = if kind == ProbeKind::UserPath { RUNNING_MAX / 2 } else { RUNNING_MAX };
        if running >= running_max {
            return Effect::Skipped(kind, SkipReason::TooMany);
        }
        slot.running = Some(now);
        slot.probes += 1;
        self.running += 1;
        Effect::Probe { list: self.list_number, target: start.target, kind, to, timeouts, planned: start.planned }
    }

    /// Counts a failed [`Effect::Connect`], and before it the health check that was waiting when it started.
    fn record_lost_connectivity(
        &mut self,
        target: usize,
        started: Mono,
        failure: ProbeResult,
        now: Mono,
        effects: &mut Vec<Effect>,
    ) {
        let until_now = |since: Mono| Duration::from_millis(now.since(since).0);
        let kind = ProbeKind::Health;
        let slot = &mut self.health.slots[target];
        if let Some(waiting) = slot.running.take_if(|since| *since < started) {
            slot.abandoned_before = started;
            effects.push(self.record_result(target, kind, waiting, ProbeResult::Timeout, until_now(waiting), None));
        }
        effects.push(self.record_result(target, kind, started, failure, until_now(started), None));
    }

    /// Whether [`Self::record_lost_connectivity`] has already counted the probe that began at `started`.
    fn is_abandoned(&mut self, list: u64, target: usize, kind: ProbeKind, started: Mono) -> bool {
        list == self.list_number
            && self.probe_set(kind).slots.get(target).is_some_and(|slot| started < slot.abandoned_before)
    }

    /// Starts reference checks and DNS lookups, up to the concurrency limit.
    fn check_references(&mut self, now: Mono, effects: &mut Vec<Effect>) {
        let list = self.list_number;
        let timeout = REFERENCE_TIMEOUT;
        let known = self.list.references.iter().enumerate().filter_map(|(index, reference)| {
            let ip = self.dns.address(&reference.host, 0)?;
            Some(Effect::Reference { list, index, to: SocketAddr::new(ip, reference.port), timeout })
        });
        let before = effects.len();
        effects.extend(known.take(RUNNING_MAX.saturating_sub(self.running)));
        self.running += effects.len() - before;
        let hosts = self.dns.due(now, RUNNING_MAX.saturating_sub(self.running));
        self.running += hosts.len();
        effects.extend(hosts.into_iter().map(|host| Effect::Resolve { host }));
    }

    /// Releases a finished probe's slot. Returns whether it was in flight for the current list.
    fn release_slot(&mut self, list: u64, target: usize, kind: ProbeKind) -> bool {
        if list != self.list_number {
            self.running = self.running.saturating_sub(1);
            return false;
        }
        let Some(slot) = self.probe_set(kind).slots.get_mut(target).filter(|slot| slot.running.is_some()) else {
            return false;
        };
        slot.running = None;
        self.running = self.running.saturating_sub(1);
        true
    }

    fn record_result(
        &mut self,
        target: usize,
        kind: ProbeKind,
        started: Mono,
        ended: ProbeResult,
        took: Duration,
        opened: Option<Duration>,
    ) -> Effect {
        if !self.self_check.counts(started) {
            return Effect::Skipped(kind, SkipReason::Voided);
        }
        let micros = |time: Duration| u64::try_from(time.as_micros()).unwrap_or(u64::MAX);
        let rtt_us = micros(took);
        let before = self.state(target);
        let tuning = self.tuning;
        let slot = &mut self.probe_set(kind).slots[target];
        let too_far = opened.is_some_and(|opened| slot.record_connect(micros(opened), &tuning));
        if too_far && ended == ProbeResult::Timeout {
            return Effect::Skipped(kind, SkipReason::TooFar);
        }
        slot.cause = ended.cause(opened.is_some()).or(slot.cause);
        let recovered = slot.record(ended.outcome(took), &tuning) && kind == ProbeKind::Health;
        if recovered {
            // The user path failed along with the whole endpoint, so reset it and evaluate it again.
            self.user_path.slots[target].tracker.forget();
        }
        if self.stalled || self.health.slots[target].is_late() == Some(true) {
            self.health.record_waits(started + Millis(rtt_us / 1_000), &tuning);
            let stalled = self.health.is_stalled();
            self.changed |= self.stalled != stalled;
            self.stalled = stalled;
        }
        let after = self.state(target);
        let changed = (after != before).then_some(after);
        self.changed |= changed.is_some();
        Effect::Counted { target, kind, ended, changed }
    }

    /// Reports changes at once, and confirms an unchanged report four times a second.
    fn emit_report(&mut self, now: Mono, effects: &mut Vec<Effect>) {
        let is_due = self.changed || now >= self.confirm_at;
        if !self.has_list() || !is_due {
            return;
        }
        self.changed = false;
        self.confirm_at = now + CONFIRM_EVERY;
        effects.push(Effect::Report(OwnReport {
            revision_short: self.list.revision.short(),
            own: self.self_check.own(),
            states: (0..self.list.targets.len()).map(|target| self.state(target)).collect(),
            rtt: self.health.slots.iter().map(|slot| slot.tracker.rtt_class()).collect(),
            causes: (0..).zip(0..self.list.targets.len()).filter_map(|(at, t)| Some((at, self.cause(t)?))).collect(),
        }));
    }
}
