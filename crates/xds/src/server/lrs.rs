//! Server for `envoy.service.load_stats.v3.LoadReportingService` (LRS).
//!
//! Requests all clusters, enforces limits and sums each locality's priorities. Envoy omits a locality from a report if
//! it had no counts in the period, or is no longer in the cluster's assignment.

use crate::message;
use std::collections::BTreeMap;
use std::fmt;
use std::net::{IpAddr, SocketAddr};
use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::task::{Context, Poll};
use std::time::Duration;

use envoy_types::pb::envoy::config::core::v3::{Address, Node, address, socket_address};
use envoy_types::pb::envoy::config::endpoint::v3::{ClusterStats, EndpointLoadMetricStats, UpstreamEndpointStats};
use envoy_types::pb::envoy::service::load_stats::v3::load_reporting_service_server::{
    LoadReportingService, LoadReportingServiceServer,
};
use envoy_types::pb::envoy::service::load_stats::v3::{LoadStatsRequest, LoadStatsResponse};
use envoy_types::pb::google::protobuf::Duration as WireDuration;
use envoy_types::pb::google::protobuf::value::Kind;
use tokio::sync::{OwnedSemaphorePermit, Semaphore, mpsc};
use tokio::task::AbortHandle;
use tokio::time::{Instant, timeout};
use tokio_stream::Stream;
use tokio_stream::wrappers::ReceiverStream;
use tonic::{Request, Response, Status, Streaming};

use super::abandoned::Abandoned;
use super::admission::{Admission, NodeInfo};
use super::body::{peer_of, status_of};
use super::resource::NAME_BYTES_MAX;

/// Timeout for a new stream's first request.
const FIRST_REQUEST: Duration = Duration::from_secs(10);
/// Maximum metrics kept per locality in a report.
pub const METRICS_MAX: usize = 32;

/// Counts of one locality of one cluster over a report's interval.
#[derive(Debug, Clone, Default, PartialEq)]
pub struct LocalityLoad {
    /// `locality.region`
    pub region: String,
    /// `locality.zone`
    pub zone: String,
    /// Requests issued in the interval.
    pub issued: u64,
    /// Requests that succeeded in the interval.
    pub successful: u64,
    /// Requests that failed with an endpoint error in the interval.
    pub errors: u64,
    /// Requests and streams unfinished at the end of the interval.
    pub in_progress: u64,
    /// Metrics of the requests that finished in the interval, by name. Only the first [`METRICS_MAX`] are kept.
    pub metrics: Vec<MetricLoad>,
    /// Per-endpoint counts, if the edge reports them. In the edge's order, once for each priority an endpoint is in.
    pub endpoints: Vec<EndpointLoad>,
}

/// Counts of one endpoint over a report's interval.
#[derive(Debug, Clone, PartialEq)]
pub struct EndpointLoad {
    pub address: SocketAddr,
    /// Requests issued in the interval.
    pub issued: u64,
    /// Requests that succeeded in the interval.
    pub successful: u64,
    /// Requests that failed with an endpoint error in the interval.
    pub errors: u64,
    /// See [`LocalityLoad::metrics`].
    pub metrics: Vec<MetricLoad>,
}

/// A named request metric for a locality or endpoint.
#[derive(Debug, Clone, Default, PartialEq)]
pub struct MetricLoad {
    /// `load_metric_stats.metric_name`
    pub name: String,
    /// Number of requests measured.
    pub finished: u64,
    /// Sum of the values. Always finite and non-negative.
    pub total: f64,
}

/// One cluster of a report.
#[derive(Debug, Clone, Default, PartialEq)]
pub struct ClusterLoad {
    pub cluster: String,
    /// Sorted by region and zone, one entry each, with priorities summed.
    pub localities: Vec<LocalityLoad>,
    /// Requests that the edge dropped in the interval; the protocol counts them per cluster.
    pub dropped: u64,
    /// The errors that are requests which their clients abandoned, where those were derived from the counts.
    pub abandoned: u64,
    /// The period that the counts cover.
    pub interval: Duration,
}

/// Receives edges' load reports. Called on the stream's task, so it must not block.
pub trait LoadObserver: Send + Sync + 'static {
    /// A stream was admitted; nothing is reported yet.
    fn opened(&self, _node: &Arc<NodeInfo>, _stream: u64) {}
    /// Whether every healthy request to the cluster gets its response headers soon, and is then counted as a success.
    fn expects_answers(&self, _cluster: &str) -> bool {
        false
    }
    /// A report arrived. It lists only the clusters that have counts.
    fn reported(&self, node: &Arc<NodeInfo>, stream: u64, clusters: Vec<ClusterLoad>);
    /// The text values in the node metadata of that report. Empty if it has none.
    fn described(&self, _node: &Arc<NodeInfo>, _stream: u64, _metadata: &BTreeMap<String, String>) {}
    /// An admitted stream ended.
    fn disconnected(&self, _node: &Arc<NodeInfo>, _stream: u64) {}
}

/// Per-reporter resource limits. Exceeding one closes only the offending stream.
#[derive(Debug, Clone)]
pub struct LoadLimits {
    /// Maximum report size, in bytes.
    pub report_bytes_max: usize,
    /// Clusters in one report.
    pub clusters_max: usize,
    /// Localities (times priorities) in one cluster of a report.
    pub localities_max: usize,
    /// Endpoints kept per report. The rest count only towards their localities.
    pub endpoints_max: usize,
    /// Reports within one second.
    pub reports_per_second: u32,
    /// Concurrent streams.
    pub streams_max: usize,
}

impl Default for LoadLimits {
    fn default() -> Self {
        Self {
            report_bytes_max: 32 << 20,
            clusters_max: 100_000,
            localities_max: 1_024,
            endpoints_max: 120_000,
            reports_per_second: 20,
            streams_max: 20_000,
        }
    }
}

pub struct LoadConfig {
    /// How often edges are asked to report.
    pub interval: Duration,
    pub limits: LoadLimits,
    /// Decides who may report, in the same way as for subscribers.
    pub admission: Arc<dyn Admission>,
    pub observer: Arc<dyn LoadObserver>,
}

impl LoadConfig {
    /// Reports every second, within the default limits.
    #[must_use]
    pub fn new(admission: Arc<dyn Admission>, observer: Arc<dyn LoadObserver>) -> Self {
        Self { interval: Duration::from_secs(1), limits: LoadLimits::default(), admission, observer }
    }
}

impl fmt::Debug for LoadConfig {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("LoadConfig")
            .field("interval", &self.interval)
            .field("limits", &self.limits)
            .finish_non_exhaustive()
    }
}

/// The gRPC service, for `tonic::transport::Server::builder().add_service(..)`.
#[must_use]
pub fn service(config: LoadConfig) -> LoadReportingServiceServer<LoadReports> {
    let bytes = config.limits.report_bytes_max;
    let slots = Arc::new(Semaphore::new(config.limits.streams_max.min(Semaphore::MAX_PERMITS)));
    let reports = LoadReports { config: Arc::new(config), slots, opened: AtomicU64::new(0) };
    LoadReportingServiceServer::new(reports).max_decoding_message_size(bytes)
}

/// `envoy.service.load_stats.v3.LoadReportingService`; see [`service`].
#[derive(Debug)]
pub struct LoadReports {
    config: Arc<LoadConfig>,
    /// One permit for each stream that may still be opened.
    slots: Arc<Semaphore>,
    /// The number of streams admitted so far.
    opened: AtomicU64,
}

/// An admitted stream.
struct Reporter {
    config: Arc<LoadConfig>,
    node: Arc<NodeInfo>,
    stream: u64,
    /// Start of the current one-second window.
    window_start: Instant,
    reports_in_window: u32,
    /// Only for Envoy. Other clients count abandoned requests themselves.
    abandoned: Option<Abandoned>,
    _slot: OwnedSemaphorePermit,
}

impl Drop for Reporter {
    fn drop(&mut self) {
        self.config.observer.disconnected(&self.node, self.stream);
    }
}

impl Reporter {
    fn on_report(&mut self, mut report: LoadStatsRequest) -> Result<(), Status> {
        let config = &self.config;
        if report.node.as_ref().is_some_and(|node| !node.id.is_empty() && node.id != self.node.id) {
            return Err(Status::invalid_argument("node.id changed on an open stream"));
        }
        if self.window_start.elapsed() >= Duration::from_secs(1) {
            self.window_start = Instant::now();
            self.reports_in_window = 0;
        }
        self.reports_in_window += 1;
        if self.reports_in_window > config.limits.reports_per_second {
            return Err(Status::resource_exhausted("too many load reports within a second"));
        }
        let wanted = |cluster: &str| config.observer.expects_answers(cluster);
        let abandoned = self.abandoned.as_mut().map(|state| state.add_to_errors(&mut report.cluster_stats, wanted));
        let mut clusters = read(report.cluster_stats, &config.limits)?;
        for (cluster, count) in clusters.iter_mut().zip(abandoned.unwrap_or_default()) {
            cluster.abandoned = count;
        }
        config.observer.reported(&self.node, self.stream, clusters);
        config.observer.described(&self.node, self.stream, &text_metadata(report.node));
        Ok(())
    }
}

fn text_metadata(node: Option<Node>) -> BTreeMap<String, String> {
    let mut texts = BTreeMap::new();
    for (key, value) in node.and_then(|node| node.metadata).unwrap_or_default().fields {
        if let Some(Kind::StringValue(text)) = value.kind {
            texts.insert(key, text);
        }
    }
    texts
}

pub(super) fn read(stats: Vec<ClusterStats>, limits: &LoadLimits) -> Result<Vec<ClusterLoad>, Status> {
    let count = stats.len();
    let max = limits.clusters_max;
    if count > max {
        return Err(Status::invalid_argument(format!("{count} clusters in a report; the limit is {max}")));
    }
    let mut endpoints_left = limits.endpoints_max;
    stats.into_iter().map(|stats| cluster(stats, limits, &mut endpoints_left)).collect()
}

fn cluster(stats: ClusterStats, limits: &LoadLimits, endpoints_left: &mut usize) -> Result<ClusterLoad, Status> {
    let count = stats.upstream_locality_stats.len();
    let max = limits.localities_max;
    if count > max || stats.cluster_name.len() > NAME_BYTES_MAX {
        let text =
            format!("cluster exceeds the limits: {count} localities, name of {} bytes", stats.cluster_name.len());
        return Err(Status::invalid_argument(text));
    }
    let mut by_locality: BTreeMap<(String, String), LocalityLoad> = BTreeMap::new();
    for row in stats.upstream_locality_stats {
        let locality = row.locality.unwrap_or_default();
        if locality.region.len() > NAME_BYTES_MAX || locality.zone.len() > NAME_BYTES_MAX {
            return Err(Status::invalid_argument("the name of a locality is too long"));
        }
        let sum = by_locality.entry((locality.region, locality.zone)).or_default();
        sum.issued = sum.issued.saturating_add(row.total_issued_requests);
        sum.successful = sum.successful.saturating_add(row.total_successful_requests);
        sum.errors = sum.errors.saturating_add(row.total_error_requests);
        sum.in_progress = sum.in_progress.saturating_add(row.total_requests_in_progress);
        add_metrics(&mut sum.metrics, row.load_metric_stats);
        let endpoints = row.upstream_endpoint_stats.into_iter().filter_map(endpoint).take(*endpoints_left);
        let before = sum.endpoints.len();
        sum.endpoints.extend(endpoints);
        *endpoints_left -= sum.endpoints.len() - before;
    }
    let localities =
        by_locality.into_iter().map(|((region, zone), sum)| LocalityLoad { region, zone, ..sum }).collect();
    let interval = stats.load_report_interval.map(period).unwrap_or_default();
    // Shed requests are listed under a category. Envoy 1.40 and gRPC also count them in the total, but earlier versions
    // of Envoy do not.
    let shed = stats.dropped_requests.iter().map(|category| category.dropped_count).fold(0, u64::saturating_add);
    let dropped = stats.total_dropped_requests.max(shed);
    Ok(ClusterLoad { cluster: stats.cluster_name, localities, dropped, abandoned: 0, interval })
}

/// Returns `None` if the endpoint had no traffic, or its address is not an IP address and port.
fn endpoint(stats: UpstreamEndpointStats) -> Option<EndpointLoad> {
    let issued = stats.total_issued_requests;
    let errors = stats.total_error_requests;
    if issued == 0 && errors == 0 && stats.load_metric_stats.is_empty() {
        return None;
    }
    let mut metrics = Vec::new();
    add_metrics(&mut metrics, stats.load_metric_stats);
    let successful = stats.total_successful_requests;
    Some(EndpointLoad { address: socket(stats.address?)?, issued, successful, errors, metrics })
}

pub(super) fn socket(target: Address) -> Option<SocketAddr> {
    let address::Address::SocketAddress(target) = target.address? else { return None };
    let socket_address::PortSpecifier::PortValue(port) = target.port_specifier? else { return None };
    Some(SocketAddr::new(target.address.parse::<IpAddr>().ok()?, u16::try_from(port).ok()?))
}

/// Sums metrics by name. Skips those over the limits, and negative or non-finite values.
fn add_metrics(sums: &mut Vec<MetricLoad>, stats: Vec<EndpointLoadMetricStats>) {
    for metric in stats.into_iter().filter(|m| m.total_metric_value.is_finite() && m.total_metric_value >= 0.0) {
        if let Some(sum) = sums.iter_mut().find(|m| m.name == metric.metric_name) {
            sum.finished = sum.finished.saturating_add(metric.num_requests_finished_with_metric);
            sum.total = (sum.total + metric.total_metric_value).min(f64::MAX);
        } else if sums.len() < METRICS_MAX && metric.metric_name.len() <= NAME_BYTES_MAX {
            sums.push(MetricLoad {
                name: metric.metric_name,
                finished: metric.num_requests_finished_with_metric,
                total: metric.total_metric_value,
            });
        }
    }
}

/// Converts a protobuf duration. Invalid fields count as zero.
fn period(duration: WireDuration) -> Duration {
    let seconds = u64::try_from(duration.seconds).unwrap_or(0);
    let nanos = u32::try_from(duration.nanos).unwrap_or(0);
    Duration::from_secs(seconds).saturating_add(Duration::from_nanos(u64::from(nanos)))
}

#[tonic::async_trait]
impl LoadReportingService for LoadReports {
    type StreamLoadStatsStream = LoadResponseStream;

    async fn stream_load_stats(
        &self,
        request: Request<Streaming<LoadStatsRequest>>,
    ) -> Result<Response<Self::StreamLoadStatsStream>, Status> {
        let slot = Arc::clone(&self.slots).try_acquire_owned();
        let _slot = slot.map_err(|_| Status::resource_exhausted("too many load report streams"))?;
        let peer = peer_of(request.extensions());
        let mut reports = request.into_inner();
        let first = timeout(FIRST_REQUEST, reports.message())
            .await
            .map_err(|_| Status::deadline_exceeded("timed out waiting for the first request"))??;
        let first = first.ok_or_else(|| Status::invalid_argument("the stream ended without a request"))?;
        let named = first.node.as_ref().filter(|n| !n.id.is_empty() && n.id.len() <= NAME_BYTES_MAX);
        let node = named
            .ok_or_else(|| Status::invalid_argument("the first request on a stream must carry a node with an id"))?;
        let node = Arc::new(NodeInfo::of(node, peer));
        let config = &self.config;
        config.admission.admit(&node).map_err(|denied| status_of(denied.into()))?;
        let stream = self.opened.fetch_add(1, Ordering::Relaxed) + 1;
        config.observer.opened(&node, stream);
        let mut reporter = Reporter {
            config: Arc::clone(config),
            abandoned: node.user_agent.starts_with("envoy/").then(Abandoned::default),
            node,
            stream,
            window_start: Instant::now(),
            reports_in_window: 0,
            _slot,
        };
        if !first.cluster_stats.is_empty() {
            reporter.on_report(first)?;
        }
        let (out, responses) = mpsc::channel(2);
        let nanos = i32::try_from(config.interval.subsec_nanos()).unwrap_or(0);
        let seconds = i64::try_from(config.interval.as_secs()).unwrap_or(i64::MAX);
        let settings = message!(LoadStatsResponse {
            send_all_clusters: true,
            report_endpoint_granularity: true,
            load_reporting_interval: Some(message!(WireDuration { seconds, nanos }))
        });
        let _ = out.try_send(Ok(settings));
        let reader = tokio::spawn(listen(reporter, reports, out)).abort_handle();
        Ok(Response::new(LoadResponseStream { responses: ReceiverStream::new(responses), reader }))
    }
}

/// Response side of a stream. Dropping it aborts the task that reads the reports.
#[derive(Debug)]
pub struct LoadResponseStream {
    responses: ReceiverStream<Result<LoadStatsResponse, Status>>,
    reader: AbortHandle,
}

impl Stream for LoadResponseStream {
    type Item = Result<LoadStatsResponse, Status>;

    fn poll_next(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Option<Self::Item>> {
        Pin::new(&mut self.responses).poll_next(cx)
    }
}

impl Drop for LoadResponseStream {
    fn drop(&mut self) {
        self.reader.abort();
    }
}

/// Reads reports until the client closes the stream or exceeds a limit.
async fn listen(
    mut reporter: Reporter,
    mut reports: Streaming<LoadStatsRequest>,
    out: mpsc::Sender<Result<LoadStatsResponse, Status>>,
) {
    let read_all = async {
        while let Some(report) = reports.message().await? {
            reporter.on_report(report)?;
        }
        Ok::<_, Status>(())
    };
    if let Err(status) = read_all.await {
        let _ = out.try_send(Err(status));
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use envoy_types::pb::envoy::config::endpoint::v3::cluster_stats::DroppedRequests;
    use prost::Message;

    #[test]
    fn shed_requests_count_once_whether_or_not_the_total_has_them() {
        for total_dropped_requests in [0, 7] {
            let dropped_requests = vec![message!(DroppedRequests { category: "shed".to_owned(), dropped_count: 7 })];
            let stats = message!(ClusterStats { total_dropped_requests, dropped_requests });
            assert_eq!(read(vec![stats], &LoadLimits::default()).unwrap()[0].dropped, 7);
        }
    }

    /// Edges of other versions send these bytes. The edge's own tests check its output against the same files.
    #[test]
    fn decodes_golden_edge_reports() {
        let metrics = || vec![MetricLoad { name: "tidegate.response_ms".to_owned(), finished: 2, total: 430.0 }];
        let address = SocketAddr::from(([192, 0, 2, 7], 8080));
        let endpoint = EndpointLoad { address, issued: 5, successful: 2, errors: 1, metrics: Vec::new() };
        let files = [
            (&include_bytes!("../../../../edge-proxy/golden/load-report")[..], Vec::new()),
            (&include_bytes!("../../../../edge-proxy/golden/load-report-endpoints")[..], vec![endpoint]),
        ];
        for (golden, endpoints) in files {
            let report = LoadStatsRequest::decode(golden).unwrap();
            let locality = LocalityLoad {
                region: "aws/eu-central-1".to_owned(),
                zone: "a".to_owned(),
                issued: 5,
                successful: 2,
                errors: 1,
                in_progress: 1,
                metrics: metrics(),
                endpoints,
            };
            let (cluster, interval) = ("payroll/eu".to_owned(), Duration::from_millis(1_250));
            let expected = ClusterLoad { cluster, localities: vec![locality], dropped: 0, abandoned: 0, interval };
            assert_eq!(read(report.cluster_stats, &LoadLimits::default()).unwrap(), [expected]);
        }
    }
}
