//! Client for `envoy.service.load_stats.v3.LoadReportingService` (LRS).
//!
//! Turns running totals into deltas and sends them at the interval the server requests. If a report cannot be sent, its
//! counts go into the next one, which states the longer period. Reports go only to the server the caller selects.

use crate::message;
use std::collections::{BTreeMap, BTreeSet};
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use backon::BackoffBuilder;
use envoy_types::pb::envoy::config::core::v3::{Address, Locality, Node, SocketAddress, address, socket_address};
use envoy_types::pb::envoy::config::endpoint::v3::{
    ClusterStats, EndpointLoadMetricStats, UpstreamEndpointStats, UpstreamLocalityStats,
};
use envoy_types::pb::envoy::service::load_stats::v3::load_reporting_service_client::LoadReportingServiceClient;
use envoy_types::pb::envoy::service::load_stats::v3::{LoadStatsRequest, LoadStatsResponse};
use envoy_types::pb::google::protobuf::value::Kind;
use envoy_types::pb::google::protobuf::{Duration as WireDuration, Struct, Value};
use tokio::sync::{mpsc, watch};
use tokio::task::JoinHandle;
use tokio::time::{Instant, MissedTickBehavior, interval_at, sleep, timeout};
use tokio_stream::wrappers::ReceiverStream;
use tonic::Streaming;

use super::state::NodeIdentity;
use super::task::{ClientConfig, ClientError, endpoint, status_text};

/// Bounds on the interval that a server may ask for.
const INTERVAL_MIN: Duration = Duration::from_millis(100);
const INTERVAL_MAX: Duration = Duration::from_secs(600);
/// Interval used when the server does not specify one.
const INTERVAL: Duration = Duration::from_secs(1);
/// Maximum rows (cluster and locality pairs) per report. Later rows are omitted.
const ROWS_MAX: usize = 100_000;
/// Maximum endpoints per report. Later endpoints count only towards their locality.
const ENDPOINTS_MAX: usize = 120_000;

/// Running request counts for one cluster in one locality.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct LocalityTotals {
    /// `locality.region`
    pub region: String,
    /// `locality.zone`
    pub zone: String,
    /// Total requests sent.
    pub issued: u64,
    /// Requests that succeeded.
    pub successful: u64,
    /// Requests that failed because of the endpoint.
    pub errors: u64,
    /// Requests and streams in flight.
    pub in_progress: u64,
    /// Request metrics, one per name.
    pub metrics: Vec<MetricTotals>,
    pub gauges: Vec<Gauge>,
    /// The same counts per endpoint.
    pub endpoints: Vec<EndpointTotals>,
}

/// Running request counts for one endpoint of a cluster.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct EndpointTotals {
    pub address: SocketAddr,
    /// Total requests sent.
    pub issued: u64,
    /// Requests that succeeded.
    pub successful: u64,
    /// Requests that failed because of the endpoint.
    pub errors: u64,
    pub gauges: Vec<Gauge>,
}

/// A present value, `part` of `all`. It is sent as a metric with any row that has counts, and causes no row itself.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Gauge {
    pub name: &'static str,
    pub part: u64,
    pub all: u64,
}

impl Gauge {
    fn to_metric(self) -> EndpointLoadMetricStats {
        message!(EndpointLoadMetricStats {
            metric_name: self.name.to_owned(),
            num_requests_finished_with_metric: self.all,
            total_metric_value: self.part as f64,
        })
    }
}

/// The running sum of a named request metric for a locality.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct MetricTotals {
    pub name: &'static str,
    /// Total requests measured.
    pub finished: u64,
    /// Sum of the values, in the unit given by the name.
    pub total: u64,
}

/// Totals for one cluster. Localities that are no longer in its assignment are still reported.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct ClusterTotals {
    pub cluster: String,
    /// One entry per locality.
    pub localities: Vec<LocalityTotals>,
    /// Total requests dropped (shed, or over a limit).
    pub dropped: u64,
}

/// Source of load totals. Called once per report on the reporter's task, so it must not block.
pub trait LoadSource: Send + Sync + 'static {
    /// Current totals for all clusters. An idle locality or endpoint may be left out. Its totals must then start from
    /// zero when it is listed again.
    fn totals(&self) -> Vec<ClusterTotals>;

    /// Node metadata that can change while a stream is open, and so is sent with every report.
    fn metadata(&self) -> BTreeMap<String, String> {
        BTreeMap::new()
    }

    /// Added to the node's `client_features` on a load report stream.
    fn client_features(&self) -> Vec<String> {
        Vec::new()
    }
}

/// A node that has only this metadata, or `None` if there is none. The stream's first request has named the node.
fn metadata_node(metadata: BTreeMap<String, String>) -> Option<Node> {
    if metadata.is_empty() {
        return None;
    }
    let fields = metadata.into_iter().map(|(key, text)| (key, message!(Value { kind: Some(Kind::StringValue(text)) })));
    Some(message!(Node { metadata: Some(message!(Struct { fields: fields.collect() })) }))
}

/// Totals as of the last report.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
struct ReportedTotals {
    issued: u64,
    successful: u64,
    errors: u64,
    metrics: Vec<MetricTotals>,
    /// The last reported row was non-zero.
    busy: bool,
    endpoints: BTreeMap<SocketAddr, ReportedTotals>,
}

/// State machine that turns running totals into LRS messages. Does no I/O.
#[derive(Debug)]
pub struct LoadReportState {
    node: NodeIdentity,
    /// By cluster, region and zone.
    rows: BTreeMap<(String, String, String), ReportedTotals>,
    dropped: BTreeMap<String, u64>,
    /// Clusters the server requested. `None` means all.
    wanted: Option<BTreeSet<String>>,
    /// The server requested per-endpoint statistics.
    by_endpoint: bool,
}

/// Counter delta. If the counter was reset (its cluster had been removed), the whole value is new.
fn since(now: u64, before: u64) -> u64 {
    now.checked_sub(before).unwrap_or(now)
}

impl LoadReportState {
    /// Creates a state machine that has reported nothing yet.
    #[must_use]
    pub fn new(node: NodeIdentity) -> Self {
        Self { node, rows: BTreeMap::new(), dropped: BTreeMap::new(), wanted: None, by_endpoint: false }
    }

    /// The first request of a stream.
    #[must_use]
    pub fn hello(&self) -> LoadStatsRequest {
        message!(LoadStatsRequest { node: Some(self.node.to_node()), cluster_stats: Vec::new() })
    }

    /// Applies the server's settings and returns the reporting interval.
    pub fn on_response(&mut self, response: LoadStatsResponse) -> Duration {
        self.by_endpoint = response.report_endpoint_granularity;
        self.wanted = (!response.send_all_clusters).then(|| response.clusters.into_iter().collect());
        let requested = response.load_reporting_interval.and_then(|interval| {
            let nanos = u32::try_from(interval.nanos).ok().filter(|nanos| *nanos < 1_000_000_000)?;
            let seconds = u64::try_from(interval.seconds).ok()?;
            Some(Duration::new(seconds, nanos))
        });
        requested.filter(|d| !d.is_zero()).unwrap_or(INTERVAL).clamp(INTERVAL_MIN, INTERVAL_MAX)
    }

    /// Builds a report of the deltas over `period`. An idle locality gets one zero row, so the server learns that its
    /// open requests ended, and is then omitted.
    pub fn report(&mut self, clusters: Vec<ClusterTotals>, period: Duration) -> LoadStatsRequest {
        let period = message!(WireDuration {
            seconds: i64::try_from(period.as_secs()).unwrap_or(i64::MAX),
            nanos: i32::try_from(period.subsec_nanos()).unwrap_or(0),
        });
        let mut remaining = ROWS_MAX;
        let mut endpoints_left = if self.by_endpoint { ENDPOINTS_MAX } else { 0 };
        let mut rows = std::mem::take(&mut self.rows);
        let dropped = std::mem::take(&mut self.dropped);
        let mut cluster_stats = Vec::new();
        for cluster in clusters {
            let is_wanted = self.wanted.as_ref().is_none_or(|wanted| wanted.contains(&cluster.cluster));
            if !is_wanted || remaining == 0 {
                continue;
            }
            let mut stats = message!(ClusterStats {
                total_dropped_requests: since(cluster.dropped, dropped.get(&cluster.cluster).copied().unwrap_or(0)),
                load_report_interval: Some(period)
            });
            self.dropped.insert(cluster.cluster.clone(), cluster.dropped);
            for locality in cluster.localities.into_iter().take(remaining) {
                remaining -= 1;
                let key = (cluster.cluster.clone(), locality.region.clone(), locality.zone.clone());
                let previous = rows.remove(&key).unwrap_or_default();
                let (row, reported) = locality_row(locality, previous, &mut endpoints_left);
                stats.upstream_locality_stats.extend(row);
                self.rows.insert(key, reported);
            }
            if stats.total_dropped_requests > 0 || !stats.upstream_locality_stats.is_empty() {
                stats.cluster_name = cluster.cluster;
                cluster_stats.push(stats);
            }
        }
        message!(LoadStatsRequest { node: None, cluster_stats })
    }
}

/// The row for a locality, if it has anything to report.
fn locality_row(
    totals: LocalityTotals,
    before: ReportedTotals,
    remaining: &mut usize,
) -> (Option<UpstreamLocalityStats>, ReportedTotals) {
    let (load_metric_stats, metrics) = metric_deltas(totals.metrics, &before.metrics);
    let (upstream_endpoint_stats, endpoints) = by_endpoint(totals.endpoints, before.endpoints, remaining);
    let mut row = message!(UpstreamLocalityStats {
        total_issued_requests: since(totals.issued, before.issued),
        total_successful_requests: since(totals.successful, before.successful),
        total_error_requests: since(totals.errors, before.errors),
        total_requests_in_progress: totals.in_progress,
        load_metric_stats,
        upstream_endpoint_stats
    });
    let busy = row != UpstreamLocalityStats::default();
    row.load_metric_stats.extend(totals.gauges.into_iter().map(Gauge::to_metric));
    let LocalityTotals { issued, successful, errors, .. } = totals;
    let reported = ReportedTotals { issued, successful, errors, metrics, busy, endpoints };
    let locality = message!(Locality { region: totals.region, zone: totals.zone, sub_zone: String::new() });
    // A locality that has just become idle gets one more row, of zeros.
    let is_due = busy || before.busy;
    let row = is_due.then_some(message!(UpstreamLocalityStats { locality: Some(locality), ..row }));
    (row, reported)
}

/// Returns rows for the endpoints that changed, and the totals now reported for all. In-flight requests appear only in
/// the locality's row. An endpoint over the limit gets no row; its delta is sent later.
fn by_endpoint(
    current: Vec<EndpointTotals>,
    mut before: BTreeMap<SocketAddr, ReportedTotals>,
    remaining: &mut usize,
) -> (Vec<UpstreamEndpointStats>, BTreeMap<SocketAddr, ReportedTotals>) {
    let mut rows = Vec::new();
    let mut reported = BTreeMap::new();
    for endpoint in current {
        // A lower count means the counters were reset, so none of it has been reported.
        let previous = before.remove(&endpoint.address).filter(|old| old.issued <= endpoint.issued).unwrap_or_default();
        if *remaining == 0 {
            reported.insert(endpoint.address, previous);
            continue;
        }
        let row = message!(UpstreamEndpointStats {
            total_issued_requests: since(endpoint.issued, previous.issued),
            total_successful_requests: since(endpoint.successful, previous.successful),
            total_error_requests: since(endpoint.errors, previous.errors),
        });
        if row != UpstreamEndpointStats::default() {
            *remaining -= 1;
            let load_metric_stats = endpoint.gauges.into_iter().map(Gauge::to_metric).collect();
            rows.push(message!(UpstreamEndpointStats {
                address: Some(address(endpoint.address)),
                load_metric_stats,
                ..row
            }));
        }
        let issued = endpoint.issued;
        let successful = endpoint.successful;
        let errors = endpoint.errors;
        let totals = ReportedTotals { issued, successful, errors, ..ReportedTotals::default() };
        reported.insert(endpoint.address, totals);
    }
    (rows, reported)
}

fn address(endpoint: SocketAddr) -> Address {
    let port_specifier = Some(socket_address::PortSpecifier::PortValue(u32::from(endpoint.port())));
    let socket = message!(SocketAddress { address: endpoint.ip().to_string(), port_specifier });
    message!(Address { address: Some(address::Address::SocketAddress(socket)) })
}

/// Returns each metric's delta and the totals now reported. A sum that grew before its request count did is held until
/// the count follows.
fn metric_deltas(new: Vec<MetricTotals>, old: &[MetricTotals]) -> (Vec<EndpointLoadMetricStats>, Vec<MetricTotals>) {
    let mut stats = Vec::new();
    let mut reported = Vec::with_capacity(new.len());
    for metric in new {
        let previous = old.iter().find(|b| b.name == metric.name).copied().unwrap_or_default();
        let finished = since(metric.finished, previous.finished);
        if finished == 0 {
            reported.push(MetricTotals { name: metric.name, ..previous });
            continue;
        }
        stats.push(message!(EndpointLoadMetricStats {
            metric_name: metric.name.to_owned(),
            num_requests_finished_with_metric: finished,
            total_metric_value: since(metric.total, previous.total) as f64,
        }));
        reported.push(metric);
    }
    (stats, reported)
}

/// Task that sends load reports.
///
/// It follows `server`, the address the caller is subscribed to, so the same server knows both an edge's configuration
/// and its load. It waits while there is no server, and retries forever.
pub struct LoadReporter {
    config: ClientConfig,
    state: LoadReportState,
    source: Arc<dyn LoadSource>,
    server: watch::Receiver<Option<String>>,
    reported_at: Instant,
}

impl std::fmt::Debug for LoadReporter {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("LoadReporter").field("config", &self.config).finish_non_exhaustive()
    }
}

impl LoadReporter {
    /// Spawns the reporter, using the node, connector, timeouts and backoff from `config`. The caller joins or aborts
    /// the task, which ends when the sender of `server` is dropped. Fails on an invalid address.
    pub fn spawn(
        config: ClientConfig,
        source: Arc<dyn LoadSource>,
        server: watch::Receiver<Option<String>>,
    ) -> Result<JoinHandle<()>, ClientError> {
        for address in &config.servers {
            endpoint(address, &config)?;
        }
        let state = LoadReportState::new(config.node.clone());
        let reporter = Self { config, state, source, server, reported_at: Instant::now() };
        Ok(tokio::spawn(reporter.run()))
    }

    async fn run(mut self) {
        let backoff = self.config.backoff();
        let mut delays = backoff.build();
        let mut server_watch = self.server.clone();
        loop {
            let Ok(address) = server_watch.wait_for(Option::is_some).await.map(|a| a.clone()) else { return };
            let Some(address) = address else { continue };
            let ended = tokio::select! {
                ended = self.connection(&address) => Some(ended),
                moved = server_changed(&mut server_watch, &address) => match moved {
                    Ok(()) => None,
                    Err(_) => return,
                },
            };
            // Without an ending, the caller has switched servers. Follow it at once.
            let Some((served, reason)) = ended else {
                delays = backoff.build();
                continue;
            };
            tracing::debug!(server = address, reason, "load report stream ended");
            if served {
                delays = backoff.build();
            }
            let pause = delays.next().unwrap_or(self.config.backoff_max).min(self.config.backoff_max);
            tokio::select! {
                () = sleep(pause) => {}
                moved = server_changed(&mut server_watch, &address) => if moved.is_err() { return },
            }
        }
    }

    /// Runs one stream until it ends. Returns whether the server ever responded, and why the stream ended.
    async fn connection(&mut self, address: &str) -> (bool, String) {
        let limit = self.config.connect_timeout;
        let connecting = match endpoint(address, &self.config) {
            Ok(endpoint) => timeout(limit, self.config.connect.to(endpoint)),
            Err(error) => return (false, error.to_string()),
        };
        let channel = match connecting.await {
            Ok(Ok(channel)) => channel,
            Ok(Err(error)) => return (false, error.to_string()),
            Err(_) => return (false, "timed out while connecting".to_owned()),
        };
        let (requests, outgoing) = mpsc::channel(2);
        let mut hello = self.state.hello();
        if let Some(node) = &mut hello.node {
            node.client_features.extend(self.source.client_features());
        }
        let _ = requests.try_send(hello);
        let mut rpc = LoadReportingServiceClient::new(channel);
        match timeout(limit, rpc.stream_load_stats(ReceiverStream::new(outgoing))).await {
            Err(_) => (false, "timed out while opening the stream".to_owned()),
            Ok(Err(status)) => (false, status_text(&status)),
            Ok(Ok(response)) => self.stream(requests, response.into_inner()).await,
        }
    }

    async fn stream(
        &mut self,
        requests: mpsc::Sender<LoadStatsRequest>,
        mut responses: Streaming<LoadStatsResponse>,
    ) -> (bool, String) {
        let mut every = match responses.message().await {
            Ok(Some(response)) => ticks(self.state.on_response(response)),
            Ok(None) => return (false, "the server closed the stream".to_owned()),
            Err(status) => return (false, status_text(&status)),
        };
        loop {
            tokio::select! {
                message = responses.message() => match message {
                    Ok(Some(response)) => every = ticks(self.state.on_response(response)),
                    Ok(None) => return (true, "the server closed the stream".to_owned()),
                    Err(status) => return (true, status_text(&status)),
                },
                _ = every.tick() => {
                    // If the server is not reading, the counts go into a later report.
                    let Ok(permit) = requests.try_reserve() else { continue };
                    // After a stall, the tick's own time is the one that was missed.
                    let now = Instant::now();
                    let period = now.saturating_duration_since(self.reported_at);
                    self.reported_at = now;
                    let report = self.state.report(self.source.totals(), period);
                    permit.send(message!(LoadStatsRequest { node: metadata_node(self.source.metadata()), ..report }));
                }
            }
        }
    }
}

fn ticks(every: Duration) -> tokio::time::Interval {
    let mut ticks = interval_at(Instant::now() + every, every);
    ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
    ticks
}

/// Waits until the caller switches to another server or disconnects.
async fn server_changed(
    server: &mut watch::Receiver<Option<String>>,
    from: &str,
) -> Result<(), watch::error::RecvError> {
    server.wait_for(|now| now.as_deref() != Some(from)).await.map(|_| ())
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The totals of a single cluster `c` with a single locality `a`.
    fn one_locality(locality: LocalityTotals, dropped: u64) -> Vec<ClusterTotals> {
        let localities = vec![LocalityTotals { region: "a".into(), ..locality }];
        vec![ClusterTotals { cluster: "c".into(), localities, dropped }]
    }

    fn totals(issued: u64, in_progress: u64, dropped: u64) -> Vec<ClusterTotals> {
        one_locality(LocalityTotals { issued, successful: issued / 2, in_progress, ..Default::default() }, dropped)
    }

    /// (issued, successful, in progress, dropped) of the one row.
    fn read(report: &LoadStatsRequest) -> Option<(u64, u64, u64, u64)> {
        let cluster = report.cluster_stats.first()?;
        assert_eq!(cluster.cluster_name, "c");
        let row = cluster.upstream_locality_stats.first().cloned().unwrap_or_default();
        let (issued, successful) = (row.total_issued_requests, row.total_successful_requests);
        Some((issued, successful, row.total_requests_in_progress, cluster.total_dropped_requests))
    }

    #[test]
    fn reports_deltas_and_one_idle_row() {
        let mut state = LoadReportState::new(NodeIdentity { id: "e".into(), ..NodeIdentity::default() });
        assert_eq!(state.hello().node.unwrap().id, "e");
        let period = Duration::from_millis(1_500);
        let mut next = |issued, open, dropped| state.report(totals(issued, open, dropped), period);
        let first = next(4, 1, 3);
        let every = first.cluster_stats[0].load_report_interval.unwrap();
        assert_eq!((every.seconds, every.nanos), (1, 500_000_000));
        assert_eq!(read(&first), Some((4, 2, 1, 3)));
        assert_eq!(read(&next(4, 1, 3)), Some((0, 0, 1, 0)), "in-flight requests appear in every report");
        assert_eq!(read(&next(10, 0, 5)), Some((6, 3, 0, 2)));
        assert_eq!(read(&next(10, 0, 5)), Some((0, 0, 0, 0)), "an idle locality is reported once");
        assert_eq!(read(&next(10, 0, 5)), None);
        assert_eq!(read(&next(2, 0, 0)), Some((2, 1, 0, 0)), "counters were reset");
    }

    #[test]
    fn metric_sum_is_reported_once_with_its_request_count() {
        let mut state = LoadReportState::new(NodeIdentity::default());
        let mut next = |finished, total| {
            let metrics = vec![MetricTotals { name: "ms", finished, total }];
            let report = state.report(one_locality(LocalityTotals { metrics, ..Default::default() }, 0), INTERVAL);
            let rows = report.cluster_stats.first().map(|c| c.upstream_locality_stats[0].load_metric_stats.clone());
            rows.unwrap_or_default().first().map(|m| (m.num_requests_finished_with_metric, m.total_metric_value))
        };
        assert_eq!(next(0, 0), None);
        assert_eq!(next(4, 80), Some((4, 80.0)));
        assert_eq!(next(4, 480), None, "the sum grew before the count");
        assert_eq!(next(5, 480), Some((1, 400.0)));
        assert_eq!(next(2, 30), Some((2, 30.0)), "counters were reset");
    }

    #[test]
    fn server_settings_are_clamped_and_applied() {
        let mut state = LoadReportState::new(NodeIdentity::default());
        let mut respond = |seconds, nanos, clusters: &[&str]| {
            state.on_response(message!(LoadStatsResponse {
                clusters: clusters.iter().map(|c| (*c).to_owned()).collect(),
                load_reporting_interval: Some(message!(WireDuration { seconds, nanos }))
            }))
        };
        assert_eq!(respond(2, 0, &[]), Duration::from_secs(2));
        assert_eq!([respond(0, 0, &[]), respond(-1, 0, &[]), respond(1, -5, &[])], [INTERVAL; 3]);
        assert_eq!((respond(0, 1, &[]), respond(i64::MAX, 0, &["d"])), (INTERVAL_MIN, INTERVAL_MAX));
        assert!(state.report(totals(1, 1, 1), INTERVAL).cluster_stats.is_empty(), "only `d` was requested");
    }

    #[test]
    fn endpoint_deltas_are_reported_only_on_request() {
        let mut state = LoadReportState::new(NodeIdentity::default());
        let totals = |counts: &[(u64, u64)]| {
            let one = |(i, (issued, errors)): (usize, &(u64, u64))| EndpointTotals {
                address: SocketAddr::from(([10, 0, 0, u8::try_from(i).unwrap()], 80)),
                issued: *issued,
                successful: issued - errors,
                errors: *errors,
                gauges: Vec::new(),
            };
            let endpoints = counts.iter().enumerate().map(one).collect();
            let issued = counts.iter().map(|c| c.0).sum();
            one_locality(LocalityTotals { issued, endpoints, ..Default::default() }, 0)
        };
        let read = |report: &LoadStatsRequest| -> Vec<(u64, u64)> {
            let rows = report.cluster_stats.iter().flat_map(|c| &c.upstream_locality_stats);
            let endpoints = rows.flat_map(|l| &l.upstream_endpoint_stats);
            endpoints.map(|e| (e.total_issued_requests, e.total_error_requests)).collect()
        };
        assert_eq!(read(&state.report(totals(&[(4, 1), (2, 0)]), INTERVAL)), [], "endpoints were not requested");
        state.on_response(message!(LoadStatsResponse { report_endpoint_granularity: true, send_all_clusters: true }));
        assert_eq!(read(&state.report(totals(&[(4, 1), (2, 0)]), INTERVAL)), [(4, 1), (2, 0)]);
        assert_eq!(read(&state.report(totals(&[(4, 1), (3, 1)]), INTERVAL)), [(1, 1)], "idle endpoints are omitted");
        assert_eq!(read(&state.report(totals(&[(1, 1)]), INTERVAL)), [(1, 1)], "counters were reset");
    }

    #[test]
    fn a_report_is_bounded() {
        let locality = |i: usize| LocalityTotals { region: i.to_string(), issued: 1, ..LocalityTotals::default() };
        let localities = (0..ROWS_MAX + 9).map(locality).collect();
        let cluster = ClusterTotals { cluster: "c".into(), localities, dropped: 0 };
        let report = LoadReportState::new(NodeIdentity::default()).report(vec![cluster], INTERVAL);
        assert_eq!(report.cluster_stats[0].upstream_locality_stats.len(), ROWS_MAX);
    }
}
