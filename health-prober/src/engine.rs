//! The probe loop: one task that runs [`Prober`] with a clock, sockets and a resolver, and records metrics. All
//! decisions are made by the state machine.

use crate::local_errors::{AddressFamilies, is_name_denied, log_descriptor_shortage};
use crate::metrics::Metrics;
use crate::probe::{Connection, Connectors, ProbeRequest, TimedResult, backend_settings, connect, connectors, probe};
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;
use tidegate_detector::gossip::OwnReport;
use tidegate_detector::gossip::task::Clock;
use tidegate_detector::probe::{Effect, Event, ProbeKind, ProbeList, Prober, SkipReason, Target, Trust, Tuning};
use tidegate_domain::{Millis, Mono, TargetState};
use tidegate_identity::traffic::{BackendSettings, BackendTls};
use tokio::net::TcpStream;
use tokio::sync::watch;
use tokio::task::JoinSet;
use tokio::time::{sleep, timeout};

/// Ticks are batched into steps of this length, trading at most this much lateness for fewer wakeups.
const STEP: Millis = Millis(4);
/// Long enough for a resolver to try each of its servers twice.
const LOOKUP_TIMEOUT: Duration = Duration::from_secs(30);

/// The time from `now` to the first multiple of [`STEP`] at or after `deadline`.
fn time_until_step(deadline: Mono, now: Mono) -> Duration {
    let step_ns = STEP.0 * 1_000_000;
    let wake_ns = deadline.0.div_ceil(step_ns) * step_ns;
    Duration::from_nanos(wake_ns.saturating_sub(now.0))
}

/// Returns a task that probes the latest of `lists` until it is dropped, for a program that probes without gossip.
///
/// `report` is called after every change, and four times a second without one. Its states are indexed like the list
/// with the same revision.
pub fn probe_lists(
    lists: watch::Receiver<Option<Arc<ProbeList>>>,
    report: Box<dyn FnMut(OwnReport) + Send>,
) -> anyhow::Result<impl Future<Output = ()> + Send> {
    let sinks = EngineSinks { report, lateness: Box::new(|_| {}) };
    let metrics = Arc::new(Metrics::new()?);
    let engine = Engine::new(Clock::start(), Tuning::default(), metrics, connectors()?, sinks);
    Ok(engine.run(lists))
}

/// Callbacks for reports and start lateness.
pub(crate) struct EngineSinks {
    pub(crate) report: Box<dyn FnMut(OwnReport) + Send>,
    /// Microseconds between the planned and the real start of every probe.
    pub(crate) lateness: Box<dyn FnMut(u64) + Send>,
}

pub(crate) struct Engine {
    clock: Clock,
    metrics: Arc<Metrics>,
    sinks: EngineSinks,
    tls: Connectors,
    /// TLS clients that verify a target's certificate, shared by the targets with equal settings. Each is created on
    /// first use. `None` records that the settings are unusable.
    verifying_clients: BTreeMap<BackendSettings, Option<BackendTls>>,
    prober: Prober,
    /// Health check requests by target index. `None` if the target's name cannot be used in a request.
    requests: Vec<Option<ProbeRequest>>,
    /// The same for user paths. Also `None` if the target has none.
    user_paths: Vec<Option<ProbeRequest>>,
    /// Time of the last report, if that marked this vantage as unreliable.
    unreliable_since: Option<Mono>,
    /// Operations in flight, each producing one event. The state machine bounds their number.
    running: JoinSet<Event>,
    trust: watch::Sender<Trust>,
}

impl Engine {
    pub(crate) fn new(
        clock: Clock,
        tuning: Tuning,
        metrics: Arc<Metrics>,
        tls: Connectors,
        sinks: EngineSinks,
    ) -> Self {
        Self {
            clock,
            metrics,
            sinks,
            tls,
            verifying_clients: BTreeMap::new(),
            prober: Prober::new(tuning),
            requests: Vec::new(),
            user_paths: Vec::new(),
            unreliable_since: None,
            running: JoinSet::new(),
            trust: watch::Sender::new(Trust::Unreliable),
        }
    }

    /// The result of the self-check, for the sweep.
    pub(crate) fn trust(&self) -> watch::Receiver<Trust> {
        self.trust.subscribe()
    }

    #[cfg(test)]
    pub(crate) fn metrics(&self) -> Arc<Metrics> {
        Arc::clone(&self.metrics)
    }

    /// Probes the current list until dropped.
    pub(crate) async fn run(mut self, mut lists: watch::Receiver<Option<Arc<ProbeList>>>) {
        // The state machine takes a long gap between two events for a stall of this process. So it gets no event until
        // the first list has arrived, however long that takes.
        drop(lists.wait_for(Option::is_some).await);
        // Waiting marked that list as seen, but the loop has yet to pick it up.
        lists.mark_changed();
        loop {
            let now = self.clock.now();
            let next = self.prober.next_deadline().unwrap_or(now);
            let wait = time_until_step(next, now);
            tokio::select! {
                Some(done) = self.running.join_next(), if !self.running.is_empty() => {
                    if let Ok(event) = done {
                        self.feed(event);
                    }
                }
                Ok(()) = lists.changed() => {
                    let list = lists.borrow_and_update().clone();
                    if let Some(list) = list {
                        self.switch(list);
                    }
                }
                () = sleep(wait) => {}
            }
            while let Some(done) = self.running.try_join_next() {
                if let Ok(event) = done {
                    self.feed(event);
                }
            }
            self.feed(Event::Tick);
            let trust = self.prober.trust();
            self.trust.send_if_modified(|known| std::mem::replace(known, trust) != trust);
        }
    }

    fn switch(&mut self, list: Arc<ProbeList>) {
        let request = list.targets.iter().map(|t| ProbeRequest::new(&t.check.kind, &t.check.options, &t.host, t.port));
        self.requests = request.collect();
        let request = |t: &Target| ProbeRequest::of_user_path(t.check.user_path.as_ref()?, &t.host, t.port);
        self.user_paths = list.targets.iter().map(request).collect();
        // A list that differs only in the addresses sampled for its targets has the same TLS settings, so the clients
        // stay.
        if !self.prober.list().is_resampled(&list) {
            self.verifying_clients.clear();
            tracing::info!(revision = %list.revision, targets = list.targets.len(), "probing a new list");
        }
        self.feed(Event::List(list));
    }

    fn feed(&mut self, event: Event) {
        let now = self.clock.now();
        for effect in self.prober.handle(event, now) {
            self.effect(effect, now);
        }
    }

    /// The cached TLS client for `settings`, or `None` if none can be created from them.
    fn verifying_client(&mut self, settings: BackendSettings) -> Option<BackendTls> {
        let create = |settings: &BackendSettings| BackendTls::new(settings.clone()).ok();
        self.verifying_clients.entry(settings).or_insert_with_key(create).clone()
    }

    fn effect(&mut self, effect: Effect, now: Mono) {
        match effect {
            Effect::Probe { list, target, kind, to, timeouts, planned } => {
                let requests = if kind == ProbeKind::Health { &self.requests } else { &self.user_paths };
                let not_sent = move |why| Event::NotSent { list, target, kind, why };
                let Some(request) = requests.get(target).cloned().flatten() else {
                    self.running.spawn(std::future::ready(not_sent(SkipReason::BadName)));
                    return;
                };
                let settings = backend_settings(&self.prober.list().targets[target], &request);
                let verifying_client = settings.and_then(|settings| self.verifying_client(settings));
                let late_ns = now.0.saturating_sub(planned.0);
                self.metrics.lateness.observe(Duration::from_nanos(late_ns).as_secs_f64());
                (self.sinks.lateness)(late_ns / 1_000);
                let tls = self.tls.with(verifying_client);
                let clock = self.clock;
                self.running.spawn(async move {
                    let started = clock.now();
                    let TimedResult { ended: outcome, at: finished_at, opened } =
                        match probe(request, to, tls, timeouts, clock).await {
                            Ok(result) => result,
                            Err(why) => return not_sent(why),
                        };
                    let since_start = |at: Mono| Duration::from_nanos(at.0.saturating_sub(started.0));
                    let took = since_start(finished_at);
                    let opened = opened.map(since_start);
                    Event::Probed { list, target, kind, started, ended: outcome, took, opened }
                });
            }
            Effect::Connect { list, target, to, timeout } => {
                self.running.spawn(async move {
                    let failure = match connect(to, timeout).await {
                        Ok(Connection::Failed(failure)) => Some(failure),
                        Ok(Connection::Open(_)) | Err(_) => None,
                    };
                    Event::Connected { list, target, started: now, failure }
                });
            }
            Effect::Reference { list, index, to, timeout: limit } => {
                self.running.spawn(async move {
                    let opened = timeout(Duration::from_millis(limit.0), TcpStream::connect(to)).await;
                    if let Ok(Err(error)) = &opened {
                        log_descriptor_shortage(error);
                    }
                    Event::Reference { list, index, started: now, reached: matches!(opened, Ok(Ok(_))) }
                });
            }
            Effect::Resolve { host } => {
                self.running.spawn(async move {
                    let found = timeout(LOOKUP_TIMEOUT, tokio::net::lookup_host((host.as_str(), 0))).await;
                    if matches!(&found, Ok(Err(error)) if is_name_denied(error)) {
                        return Event::NameDenied { host: host.clone() };
                    }
                    let found = found.ok().and_then(Result::ok);
                    let usable =
                        found.map(|all| AddressFamilies::now().pick(all.map(|address| address.ip()).collect()));
                    Event::Resolved { addresses: usable.unwrap_or_default(), host }
                });
            }
            Effect::Report(report) => self.report(report),
            Effect::Counted { target, kind, ended: outcome, changed } => {
                self.metrics.of(kind).with_label_values(&[outcome.as_str()]).inc();
                if let Some(state) = changed {
                    let endpoint = &self.prober.list().targets[target].endpoint;
                    tracing::info!(%endpoint, ?state, by = kind.as_str(), why = outcome.as_str(), "target");
                }
            }
            Effect::Skipped(kind, why) => self.metrics.of(kind).with_label_values(&[why.as_str()]).inc(),
            Effect::Paused => {
                tracing::warn!("the probe loop stalled for over 500 ms; discarding probes in flight");
                self.metrics.pauses.inc();
            }
        }
    }

    fn report(&mut self, report: OwnReport) {
        let labels = [
            (TargetState::Unseen, "unseen"),
            (TargetState::Ok, "ok"),
            (TargetState::Slow, "slow"),
            (TargetState::UserPath, "user_path"),
            (TargetState::Failing, "failing"),
        ];
        for (state, label) in &labels {
            let count = report.states.iter().filter(|s| *s == state).count();
            self.metrics.targets.with_label_values(&[label]).set(i64::try_from(count).unwrap_or(i64::MAX));
        }
        let now = self.clock.now();
        if let Some(since) = self.unreliable_since {
            self.metrics.self_doubt_seconds.inc_by(now.since(since).0 as f64 / 1_000.0);
        }
        self.unreliable_since = report.own.unreliable.then_some(now);
        self.metrics.self_doubt.set(i64::from(report.own.unreliable));
        let reached = i64::from(report.own.references_reached);
        if reached != self.metrics.references.get() {
            tracing::info!(reached, "the number of reachable references changed");
        }
        self.metrics.references.set(reached);
        (self.sinks.report)(report);
    }
}
