//! Runs a prober in virtual time against scripted targets.

use crate::gossip::OwnReport;
use crate::probe::{Effect, Event, ProbeKind, ProbeList, ProbeResult, Prober, Reference, Target, Tuning};
use std::collections::BTreeMap;
use std::net::IpAddr;
use std::sync::Arc;
use std::time::Duration;
use tidegate_domain::{CheckKind, CheckOptions, HealthCheck, Millis, Mono, Revision};

/// The start time, so that the clock is never zero.
const START: Mono = Mono(1_000_000_000);

/// An HTTP check that fails after three probes and recovers after two.
pub(crate) fn http_check() -> HealthCheck {
    let kind = CheckKind::Http { path: "/up".to_owned(), tls: false, host: None };
    let (interval, timeout) = (Millis(50), Millis(1_000));
    HealthCheck {
        kind,
        interval,
        timeout,
        unhealthy_after: 3,
        healthy_after: 2,
        user_path: None,
        options: CheckOptions::default(),
    }
}

pub(crate) fn target(endpoint: &str, interval_ms: u64) -> Target {
    let (interval, timeout) = (Millis(interval_ms), Millis(2 * interval_ms));
    let check = HealthCheck { kind: CheckKind::Tcp, interval, timeout, unhealthy_after: 2, ..http_check() };
    let (endpoint, host) = (endpoint.to_owned(), "10.0.0.1".to_owned());
    Target { endpoint, host, port: 80, check, assigned: true, sample: Vec::new(), tls: None }
}

pub(crate) fn list(revision: u8, targets: Vec<Target>) -> Arc<ProbeList> {
    let reference = |i: u8| Reference { host: format!("192.0.2.{i}"), port: 53, network: format!("n{i}") };
    let references = vec![reference(1), reference(2)];
    Arc::new(ProbeList { revision: Revision([revision; 32]), targets, references, peers: vec![], sweep: None })
}

/// A target's result and latency by name. `None` means it never answers.
type Answer = Box<dyn Fn(&str) -> Option<(ProbeResult, u64)>>;
type Opens = Box<dyn Fn(&str) -> Option<u64>>;

pub(crate) struct World {
    pub(crate) prober: Prober,
    now: Mono,
    pending: BTreeMap<(Mono, usize), Event>,
    count: usize,
    pub(crate) answer: Answer,
    /// The same for user-path probes.
    pub(crate) user_path: Answer,
    /// Milliseconds until a connection opens, if reported.
    pub(crate) opens: Opens,
    pub(crate) reached: bool,
    /// The result of every DNS lookup.
    pub(crate) found: Vec<IpAddr>,
    /// Duration of a lookup in ms.
    pub(crate) lookup_ms: u64,
    /// Emitted effects with their time in milliseconds since the start.
    pub(crate) emitted: Vec<(u64, Effect)>,
}

impl World {
    /// Creates a world in which every target is healthy.
    pub(crate) fn new() -> Self {
        Self {
            prober: Prober::new(Tuning::default()),
            now: START,
            pending: BTreeMap::new(),
            count: 0,
            answer: Box::new(|_| Some((ProbeResult::Ok, 1))),
            user_path: Box::new(|_| Some((ProbeResult::Ok, 20))),
            opens: Box::new(|_| None),
            reached: true,
            found: Vec::new(),
            lookup_ms: 3,
            emitted: Vec::new(),
        }
    }

    pub(crate) fn with(list: Arc<ProbeList>) -> Self {
        let mut world = Self::new();
        world.feed(Event::List(list));
        world
    }

    pub(crate) fn ms(&self) -> u64 {
        self.now.since(START).0
    }

    pub(crate) fn now(&self) -> Mono {
        self.now
    }

    /// Advances the clock without running the prober.
    pub(crate) fn freeze(&mut self, ms: u64) {
        self.now = self.now + Millis(ms);
    }

    /// Runs the prober for `ms`, following its deadlines.
    pub(crate) fn run(&mut self, ms: u64) {
        let until = self.now + Millis(ms);
        loop {
            let deadline = self.prober.next_deadline().unwrap_or(self.now);
            let event = self.pending.first_key_value().map(|((at, _), _)| *at);
            let next = event.map_or(deadline, |at| at.min(deadline)).max(self.now);
            if next > until {
                self.now = until;
                return;
            }
            self.now = next;
            while let Some(first) = self.pending.first_entry().filter(|first| first.key().0 <= next) {
                let event = first.remove();
                self.feed(event);
            }
            self.feed(Event::Tick);
        }
    }

    pub(crate) fn feed(&mut self, event: Event) {
        for effect in self.prober.handle(event, self.now) {
            self.emitted.push((self.ms(), effect.clone()));
            self.perform(effect);
        }
    }

    fn perform(&mut self, effect: Effect) {
        let started = self.now;
        match effect {
            Effect::Probe { list, target, kind, timeouts, .. } => {
                let name = &self.prober.list().targets[target].endpoint;
                let answer = if kind == ProbeKind::Health { &self.answer } else { &self.user_path };
                let Some((ended, ms)) = answer(name) else { return };
                let opened = (self.opens)(name).filter(|opened| *opened <= ms.min(timeouts.connect.0));
                let limit = opened.map_or(timeouts.connect.0, |opened| opened + timeouts.answer.0);
                let (ended, ms) = if ms > limit { (ProbeResult::Timeout, limit) } else { (ended, ms) };
                let took = Duration::from_millis(ms);
                let opened = opened.map(Duration::from_millis);
                self.later(ms, Event::Probed { list, target, kind, started, ended, took, opened });
            }
            Effect::Connect { list, target, timeout, .. } => {
                let name = &self.prober.list().targets[target].endpoint;
                let (failure, ms) = match ((self.opens)(name), (self.answer)(name)) {
                    (None, Some((ProbeResult::Refused, ms))) => (Some(ProbeResult::Refused), ms),
                    (None, Some((_, ms))) if ms > timeout.0 => (Some(ProbeResult::Timeout), timeout.0),
                    (opened, _) => (None, opened.unwrap_or(1)),
                };
                self.later(ms, Event::Connected { list, target, started, failure });
            }
            Effect::Reference { list, index, timeout, .. } => {
                let (reached, ms) = (self.reached, if self.reached { 1 } else { timeout.0 });
                self.later(ms, Event::Reference { list, index, started, reached });
            }
            Effect::Resolve { host } => {
                self.later(self.lookup_ms, Event::Resolved { host, addresses: self.found.clone() })
            }
            Effect::Report(_) | Effect::Counted { .. } | Effect::Skipped(..) | Effect::Paused => {}
        }
    }

    fn later(&mut self, ms: u64, event: Event) {
        self.count += 1;
        self.pending.insert((self.now + Millis(ms), self.count), event);
    }

    /// Drains the emitted effects and returns those that `pick` selects.
    pub(crate) fn take<T>(&mut self, pick: impl Fn(Effect) -> Option<T>) -> Vec<(u64, T)> {
        self.emitted.drain(..).filter_map(|(at, effect)| Some((at, pick(effect)?))).collect()
    }

    /// Drains the emitted effects and returns the newest report.
    pub(crate) fn last_report(&mut self) -> OwnReport {
        self.take_reports().pop().expect("a report").1
    }

    /// The times of the emitted effects that match, without draining them.
    pub(crate) fn times_of(&self, matches: impl Fn(&Effect) -> bool) -> Vec<u64> {
        self.emitted.iter().filter(|(_, effect)| matches(effect)).map(|(at, _)| *at).collect()
    }

    pub(crate) fn take_reports(&mut self) -> Vec<(u64, OwnReport)> {
        self.take(|effect| match effect {
            Effect::Report(report) => Some(report),
            _ => None,
        })
    }
}
