//! Turns gossip, load reports and xDS client events into controller inputs.

use crate::cluster::Peers;
use crate::discovery::Discovery;
use crate::flags::Serve;
use crate::impact::ImpactTracker;
use crate::restarts::ProxyRestarts;
use crate::runtime::{InputSender, ModelWatch, clock, progress_interval};
use anyhow::Result;
use arc_swap::ArcSwap;
use prometheus::IntCounter;
use std::collections::BTreeMap;
use std::sync::Arc;
use tidegate_controller::{
    ClassLoad, EndpointLoad, EndpointLoads, IncomingReport, Input, Judgement, LoadEvent, RegionLoad, persist,
};
use tidegate_detector::gossip::task::{self, Clock, GossipOptions, RunningGossip, Snapshot};
use tidegate_detector::gossip::{GossipAddress, GossipOutput, KeyFile, Keyring, Role, Signing};
use tidegate_domain::{Millis, Name};
use tidegate_proto::load::{CERTIFICATE_ENDS, FAILING_ENDPOINTS, ISOLATED_ERRORS, RESPONSE_MS, SAVE_ERROR};
use tidegate_proto::v1::{PeerCertificate, PeerSaveError};
use tidegate_store::Store;
use tidegate_translate::names::EndpointAddressIndex;
use tidegate_translate::request_stats::STATS_CLUSTER;
use tidegate_xds::server::lrs::{ClusterLoad, LoadObserver, LocalityLoad, MetricLoad};
use tidegate_xds::server::{Event, NodeInfo};
use tokio::sync::{mpsc, watch};

/// The most characters of a proxy's own error message that an alarm repeats.
const SAVE_ERROR_CHARS_MAX: usize = 300;

/// Joins the gossip as a non-probing member. Also returns this process's incarnation number.
pub(crate) async fn join(
    flags: &Serve,
    store: Arc<dyn Store>,
    keys: (KeyFile, Keyring),
    signing: Signing,
    seeds: &[GossipAddress],
) -> Result<(u64, RunningGossip)> {
    let name = Name::new(&flags.name)?;
    let bind = flags.gossip;
    let advertise = flags.advertised;
    let server = flags.name.clone();
    let wall_ms = u64::try_from(clock::wall().0).unwrap_or(0);
    let number =
        move || persist::number_start(&*store, &server, |last| tidegate_detector::gossip::next_start(last, wall_ms));
    let incarnation = tokio::task::spawn_blocking(number).await?.unwrap_or_else(|error| {
        tracing::warn!(
            "cannot store the incarnation number; using the wall clock, which must not have moved backwards: {error}"
        );
        wall_ms
    });
    let seeds = seeds.iter().filter_map(GossipAddress::known).collect();
    let start = GossipOptions { name, incarnation, bind, advertise, seeds, keys, role: Role::Observer, signing };
    Ok((incarnation, task::start(start, Clock::start()).await?))
}

/// Forwards reports to the main loop and keeps the gossip member's latest state in `published`.
pub(crate) async fn listen(
    inputs: InputSender,
    published: Arc<ArcSwap<Snapshot>>,
    mut outputs: mpsc::Receiver<GossipOutput>,
    mut snapshot: watch::Receiver<Snapshot>,
) {
    let mut last_sent: Option<Vec<String>> = None;
    loop {
        tokio::select! {
            output = outputs.recv() => match output {
                Some(GossipOutput::Report(report)) => {
                    if inputs.send(Input::Report(to_controller_report(report))).await.is_err() {
                        return;
                    }
                }
                Some(GossipOutput::MemberUp(name)) => tracing::info!(member = %name, "member reachable"),
                Some(GossipOutput::MemberDown(name)) => tracing::warn!(member = %name, "member unreachable"),
                None => return,
            },
            changed = snapshot.changed() => {
                if changed.is_err() {
                    return;
                }
                let now = snapshot.borrow_and_update().clone();
                let members: Vec<String> = now.members.iter().map(|m| m.name.to_string()).collect();
                published.store(Arc::new(now));
                // The counters change constantly, so send an input only when membership changes.
                let is_new = last_sent.as_ref() != Some(&members);
                last_sent = Some(members.clone());
                if is_new && inputs.send(Input::Members(members)).await.is_err() {
                    return;
                }
            }
        }
    }
}

fn to_controller_report(report: tidegate_detector::gossip::ReceivedReport) -> IncomingReport {
    let tidegate_detector::gossip::ReceivedReport {
        vantage,
        incarnation,
        sequence,
        revision_short,
        own: local_health,
        states,
        rtt,
        causes,
        is_signed,
    } = report;
    IncomingReport {
        is_signed,
        vantage: vantage.to_string(),
        incarnation,
        sequence,
        revision: revision_short,
        local_health,
        targets: states,
        rtt,
        causes,
    }
}

/// Forwards load reports to the main loop and to other servers. Reports are dropped when the queue is full; the next
/// arrives in a second.
#[derive(Debug)]
pub(crate) struct LoadForwarder {
    pub(crate) loads: mpsc::Sender<Input>,
    pub(crate) addresses: Arc<ArcSwap<EndpointAddressIndex>>,
    pub(crate) peers: Arc<Peers>,
    pub(crate) impact: Arc<ImpactTracker>,
    pub(crate) discovery: Arc<Discovery>,
}

impl LoadForwarder {
    fn judge_pods(&self, load: &ClusterLoad) {
        for locality in load.localities.iter().filter(|locality| judgement(&locality.metrics).is_none()) {
            self.discovery.record_load(&load.cluster, locality);
        }
    }

    fn send(&self, load: LoadEvent) {
        self.peers.record_load(&load);
        if self.loads.try_send(Input::Load(load)).is_err() {
            tracing::debug!("load report dropped: queue full");
        }
    }
}

fn metric<'a>(metrics: &'a [MetricLoad], name: &str) -> Option<&'a MetricLoad> {
    metrics.iter().find(|metric| metric.name == name)
}

/// Number of successful responses and their total duration.
fn times(metrics: &[MetricLoad]) -> (u64, Millis) {
    // The cast saturates.
    metric(metrics, RESPONSE_MS).map_or((0, Millis(0)), |m| (m.finished, Millis(m.total as u64)))
}

fn judgement(metrics: &[MetricLoad]) -> Option<Judgement> {
    let endpoints = metric(metrics, FAILING_ENDPOINTS)?;
    let are_errors_isolated = metric(metrics, ISOLATED_ERRORS).is_some();
    Some(Judgement { endpoints: endpoints.finished, failing: endpoints.total as u64, are_errors_isolated })
}

/// Extracts a cluster's load for known endpoints.
fn endpoints<'a>(
    addresses: &'a EndpointAddressIndex,
    load: &'a ClusterLoad,
) -> impl Iterator<Item = EndpointLoad> + 'a {
    load.localities.iter().flat_map(|l| &l.endpoints).filter_map(|e| {
        let endpoint = addresses.endpoint(&load.cluster, e.address)?;
        let is_failing = metric(&e.metrics, FAILING_ENDPOINTS).is_some();
        Some(EndpointLoad { endpoint, issued: e.issued, errors: e.errors, is_failing })
    })
}

fn region_load(load: LocalityLoad) -> RegionLoad {
    let (timed, took) = times(&load.metrics);
    let judgement = judgement(&load.metrics);
    let LocalityLoad { region, issued, errors, in_progress: open, successful, .. } = load;
    RegionLoad { region, issued, errors, open, timed, took, successful: Some(successful), judgement }
}

impl LoadObserver for LoadForwarder {
    fn opened(&self, node: &Arc<NodeInfo>, stream: u64) {
        self.send(LoadEvent::Opened { edge: node.id.clone(), stream });
    }

    fn expects_answers(&self, cluster: &str) -> bool {
        self.addresses.load().expects_answers(cluster)
    }

    /// Envoy clusters and localities are named after classes and regions (`translate::names`).
    fn reported(&self, node: &Arc<NodeInfo>, stream: u64, mut clusters: Vec<ClusterLoad>) {
        // Envoy also reports its own exports of statistics, which are not traffic.
        clusters.retain(|load| load.cluster != STATS_CLUSTER);
        let addresses = self.addresses.load();
        let rows = clusters.iter().flat_map(|load| endpoints(&addresses, load)).collect();
        let endpoints = EndpointLoads { revision: addresses.revision, rows };
        for load in clusters.iter().filter(|load| addresses.has_comparable_pods(&load.cluster)) {
            self.judge_pods(load);
        }
        self.impact.record_abandoned(&node.client_features, &clusters);
        let classes = clusters.into_iter().map(|load| ClassLoad {
            class: load.cluster,
            interval: Millis(u64::try_from(load.interval.as_millis()).unwrap_or(u64::MAX)),
            dropped: load.dropped,
            regions: load.localities.into_iter().map(region_load).collect(),
        });
        let classes: Vec<ClassLoad> = classes.collect();
        self.impact.record_tries(&node.client_features, &classes);
        let edge = node.id.clone();
        let group = node.region.clone();
        self.send(LoadEvent::Reported { edge, group, stream, classes, endpoints });
    }

    fn described(&self, node: &Arc<NodeInfo>, stream: u64, metadata: &BTreeMap<String, String>) {
        self.impact.record_metadata(&node.id, metadata);
        // Whatever fits in 32 bits is a date that can be shown.
        let ends = metadata.get(CERTIFICATE_ENDS).and_then(|text| text.parse::<u32>().ok());
        let certificate = ends.map(|ends| PeerCertificate { node: node.id.clone(), ends: ends.into() });
        self.peers.set_listener_certificate(stream, certificate);
        let error = metadata.get(SAVE_ERROR).map(|text| text.chars().take(SAVE_ERROR_CHARS_MAX).collect());
        self.peers.set_save_error(stream, error.map(|error| PeerSaveError { node: node.id.clone(), error }));
    }

    fn disconnected(&self, node: &Arc<NodeInfo>, stream: u64) {
        self.peers.set_listener_certificate(stream, None);
        self.peers.set_save_error(stream, None);
        self.send(LoadEvent::Gone { edge: node.id.clone(), stream });
    }
}

/// Turns ACKs into one progress input per burst, and NACKs into inputs.
pub(crate) async fn subscribers(
    mut events: mpsc::Receiver<Event>,
    peers: Arc<Peers>,
    models: ModelWatch,
    inputs: InputSender,
    nacks: IntCounter,
    restarts: Arc<ProxyRestarts>,
) {
    loop {
        let mut burst = Vec::new();
        if events.recv_many(&mut burst, usize::MAX).await == 0 {
            return;
        }
        for event in burst {
            match event {
                Event::Acked(_) => {}
                Event::Nacked(nack) => {
                    // A NACK from the canary edge is expected, so it must not trigger an alert.
                    let is_canary = models.latest().is_some_and(|m| m.is_canary(&nack.answer.node.id));
                    nacks.inc_by(u64::from(!is_canary));
                    let input = Input::Nacked {
                        node: nack.answer.node.id.clone(),
                        resource_type: nack.answer.type_url.short().to_owned(),
                        generation: nack.answer.tag,
                        message: nack.message,
                    };
                    if inputs.send(input).await.is_err() {
                        return;
                    }
                }
                Event::Connected(node, _) => {
                    tracing::info!(node = node.id, group = node.region, agent = node.user_agent, "edge connected");
                    restarts.on_connected(&node);
                }
                Event::Disconnected(node, _) => tracing::info!(node = node.id, "edge disconnected"),
            }
        }
        if let Some(progress) = progress(&peers)
            && inputs.send(progress).await.is_err()
        {
            return;
        }
        let pause = progress_interval(&peers.engine);
        if !pause.is_zero() {
            tokio::time::sleep(pause).await;
        }
    }
}

/// An input for the controller once all servers' edges have acknowledged the published generation. The controller
/// does not act on partial progress, so none is sent.
pub(crate) fn progress(peers: &Peers) -> Option<Input> {
    let generation = peers.engine.tag()?;
    let progress = peers.complete_progress(generation)?;
    let acked = u32::try_from(progress.acked).unwrap_or(u32::MAX);
    Some(Input::Progress { generation, acked, outstanding: progress.outstanding })
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Edges of every version use this metric name.
    #[test]
    fn response_time_metric_is_found_by_name() {
        let metric = |name: &str, total| MetricLoad { name: name.to_owned(), finished: 2, total };
        let load = |metrics| {
            region_load(LocalityLoad { region: "aws/eu-central-1".to_owned(), metrics, ..Default::default() })
        };
        let found = load(vec![metric("other", 7.0), metric("tidegate.response_ms", 430.0)]);
        assert_eq!((found.timed, found.took), (2, Millis(430)));
        let none = load(vec![metric("other", 7.0)]);
        assert_eq!((none.timed, none.took), (0, Millis(0)));
    }
}
