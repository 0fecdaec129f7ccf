//! Runs [`Sweeper`] with a clock, sockets and a resolver.
//!
//! The sweep has a thread of its own, so its handshakes and its large lists never delay a probe of the sample. The
//! thread starts with the first list that has a sweep.

mod hosts;
mod servers;
mod stream;
#[cfg(test)]
mod tests;

pub(crate) use servers::SweepServers;

use crate::feed::Server;
use crate::metrics::Metrics;
use crate::probe::{Connectors, ProbeRequest, backend_settings, connectors, probe};
use anyhow::Context;
use hosts::HostCache;
use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;
use stream::SweepStream;
use tidegate_detector::gossip::task::Clock;
use tidegate_detector::probe::{
    ProbeKind, ProbeList, SWEEP_CONNECTIONS_MAX, SkipReason, SweepAnswer, SweepEncoder, SweepProbe, Sweeper, Target,
    Trust, Tuning,
};
use tidegate_domain::{Millis, Mono, Name};
use tidegate_identity::traffic::{BackendSettings, BackendTls};
use tidegate_proto::v1::Suspects;
use tokio::sync::{mpsc, oneshot, watch};
use tokio::task::JoinSet;
use tokio::time::sleep;

/// Messages with suspects that wait for the next tick. Beyond it, the streams stop reading.
const SUSPECT_MESSAGES_MAX: usize = 64;
/// The tick interval after the fleet has lost its sweep.
const IDLE_TICK_INTERVAL: Duration = Duration::from_millis(250);
/// The first results of healthy endpoints are collected for this long. They move no traffic, and during the first sweep
/// every tick has some.
const HEALTHY_BATCH_TIME: Millis = Millis(500);

/// A prober's sweep, and its streams to the servers.
pub(crate) struct SweepService {
    pub(crate) vantage: Name,
    /// The same number as in the gossiped reports.
    pub(crate) incarnation: u64,
    pub(crate) servers: SweepServers,
    pub(crate) lists: watch::Receiver<Option<Arc<ProbeList>>>,
    pub(crate) trust: watch::Receiver<Trust>,
    pub(crate) tuning: Tuning,
    pub(crate) metrics: Arc<Metrics>,
    /// The most files that the process may have open.
    pub(crate) descriptor_limit: usize,
}

impl SweepService {
    /// Sweeps until it is dropped.
    pub(crate) async fn run(mut self) -> anyhow::Result<()> {
        let has_sweep = |list: &Option<Arc<ProbeList>>| list.as_ref().is_some_and(|list| list.sweep.is_some());
        self.lists.wait_for(has_sweep).await.map(drop).context("the target feed has ended")?;
        let (snapshots, latest) = watch::channel(None);
        let (suspects_tx, suspects) = mpsc::channel(SUSPECT_MESSAGES_MAX);
        let encoder = SweepEncoder::new(self.vantage.to_string(), self.incarnation);
        let new_stream = move |server: Server| SweepStream {
            server,
            encoder: encoder.clone(),
            snapshots: latest.clone(),
            suspects: suspects_tx.clone(),
        };
        let mut streams = JoinSet::new();
        streams.spawn(self.servers.follow(self.lists.clone(), new_stream));
        // The sample must never lack a descriptor because of the sweep.
        let connections_max = SWEEP_CONNECTIONS_MAX.min(self.descriptor_limit / 4);
        let sweep = SweepLoop {
            sweeper: Sweeper::new(self.vantage.as_str(), self.tuning, connections_max),
            clock: Clock::start(),
            lists: self.lists,
            trust: self.trust,
            suspects,
            snapshots,
            published_at: Mono(0),
            metrics: self.metrics,
            tls: connectors()?,
            verifying_clients: BTreeMap::new(),
            hosts: HostCache::new(),
            running: JoinSet::new(),
        };
        run_on_own_thread(sweep).await
    }
}

/// Returns only if the thread fails. Dropping the future ends the thread.
async fn run_on_own_thread(sweep: SweepLoop) -> anyhow::Result<()> {
    let (mut outcome, ended) = oneshot::channel::<anyhow::Error>();
    let run = move || {
        let runtime = match tokio::runtime::Builder::new_current_thread().enable_all().build() {
            Ok(runtime) => runtime,
            Err(error) => {
                let _ = outcome.send(error.into());
                return;
            }
        };
        // As a task, the loop waits in the same queue as its probes. It therefore notices when they run late.
        let task = runtime.spawn(sweep.run());
        runtime.block_on(async {
            tokio::select! {
                _ = task => {}
                () = outcome.closed() => {}
            }
        });
    };
    std::thread::Builder::new().name("sweep".to_owned()).spawn(run).context("cannot start the sweep's thread")?;
    let error = ended.await.unwrap_or_else(|_| anyhow::anyhow!("its thread exited unexpectedly"));
    Err(error.context("the sweep has stopped"))
}

struct SweepLoop {
    sweeper: Sweeper,
    clock: Clock,
    lists: watch::Receiver<Option<Arc<ProbeList>>>,
    trust: watch::Receiver<Trust>,
    suspects: mpsc::Receiver<Suspects>,
    snapshots: watch::Sender<Option<Arc<stream::Snapshot>>>,
    published_at: Mono,
    metrics: Arc<Metrics>,
    tls: Connectors,
    /// TLS clients that verify an endpoint's certificate. `None` records that the settings are unusable.
    verifying_clients: BTreeMap<BackendSettings, Option<BackendTls>>,
    hosts: HostCache,
    /// Probes in flight. The state machine bounds their number.
    running: JoinSet<(SweepProbe, Result<SweepAnswer, SkipReason>)>,
}

impl SweepLoop {
    /// Everything waits for the next tick. That saves a wakeup for each probe, and puts a tick's changes in one update.
    async fn run(mut self) {
        self.lists.mark_changed();
        loop {
            self.follow_list();
            let now = self.clock.now();
            self.sweeper.set_trust(*self.trust.borrow(), now);
            self.record_answers(now);
            while let Ok(suspects) = self.suspects.try_recv() {
                self.sweeper.suspect(&suspects);
            }
            for planned in self.sweeper.tick(now) {
                self.start(planned);
            }
            self.publish(now);
            let now = self.clock.now();
            let until = |deadline: Mono| Duration::from_nanos(deadline.0.saturating_sub(now.0));
            // Even a loop that is behind must let its probes run.
            let wait = self.sweeper.next_deadline().map_or(IDLE_TICK_INTERVAL, until).max(Duration::from_millis(1));
            sleep(wait).await;
        }
    }

    fn follow_list(&mut self) {
        if !self.lists.has_changed().unwrap_or(false) {
            return;
        }
        let Some(list) = self.lists.borrow_and_update().clone() else { return };
        if let Some(sweep) = &list.sweep
            && self.sweeper.revision() != Some(list.revision)
        {
            self.verifying_clients.clear();
            self.hosts.retain(sweep.hosts());
            tracing::info!(revision = %list.revision, endpoints = sweep.count(), "sweeping a new list");
        }
        self.sweeper.set_list(&list);
    }

    fn record_answers(&mut self, now: Mono) {
        while let Some(done) = self.running.try_join_next() {
            let Ok((planned, answer)) = done else { continue };
            let label = match self.sweeper.record(&planned, answer, now) {
                Ok(ended) => ended.as_str(),
                Err(why) => why.as_str(),
            };
            self.metrics.of(planned.kind).with_label_values(&[label]).inc();
        }
    }

    fn start(&mut self, planned: SweepProbe) {
        let target = planned.target();
        let Some(request) = request_for(&target, planned.kind) else {
            self.running.spawn(std::future::ready((planned, Err(SkipReason::BadName))));
            return;
        };
        let create = |settings: &BackendSettings| BackendTls::new(settings.clone()).ok();
        let settings = backend_settings(&target, &request);
        let verifying = settings.and_then(|key| self.verifying_clients.entry(key).or_insert_with_key(create).clone());
        let tls = self.tls.with(verifying);
        let hosts = self.hosts.clone();
        let clock = self.clock;
        self.running.spawn(async move {
            let Some(ip) = hosts.address(&target.host, usize::from(planned.attempt)).await else {
                return (planned, Err(SkipReason::Unresolved));
            };
            let started = clock.now();
            let to = target.probed_address(planned.kind, SocketAddr::new(ip, target.port));
            let result = probe(request, to, tls, planned.timeouts, clock).await;
            let since_start = |at: Mono| Duration::from_nanos(at.0.saturating_sub(started.0));
            let answer = result.map(|result| SweepAnswer {
                ended: result.ended,
                took: since_start(result.at),
                opened: result.opened.map(since_start),
            });
            (planned, answer)
        });
    }

    /// Whether the results have changes that the streams should get now.
    fn is_publication_due(&self, now: Mono) -> bool {
        let revision = self.sweeper.revision();
        let published = self.snapshots.borrow().clone();
        let Some(published) = published else { return revision.is_some() };
        if revision != Some(published.revision) {
            return true;
        }
        let results = self.sweeper.results();
        if results.digest() == published.results.digest() {
            return false;
        }
        now.since(self.published_at) >= HEALTHY_BATCH_TIME || !results.adds_only_healthy_to(&published.results)
    }

    /// Hands the results to the streams if that is due.
    fn publish(&mut self, now: Mono) {
        if !self.is_publication_due(now) {
            return;
        }
        self.published_at = now;
        let results = self.sweeper.results();
        let snapshot = self.sweeper.revision().map(|revision| stream::Snapshot { revision, results: results.clone() });
        self.snapshots.send_replace(snapshot.map(Arc::new));
    }
}

/// Requests are built for each probe. An endpoint is probed too rarely for a prepared one to be worth its memory.
fn request_for(target: &Target, kind: ProbeKind) -> Option<ProbeRequest> {
    match kind {
        ProbeKind::Health => ProbeRequest::new(&target.check.kind, &target.check.options, &target.host, target.port),
        ProbeKind::UserPath => ProbeRequest::of_user_path(target.check.user_path.as_ref()?, &target.host, target.port),
    }
}
