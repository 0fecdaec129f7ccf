//! Load reports over loopback.

use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;
use tidegate_xds::message;

use envoy_types::pb::envoy::config::core::v3::{Address, Locality, SocketAddress, address, socket_address};
use envoy_types::pb::envoy::config::endpoint::v3::{
    ClusterStats, EndpointLoadMetricStats, UpstreamEndpointStats, UpstreamLocalityStats,
};
use envoy_types::pb::envoy::service::load_stats::v3::load_reporting_service_client::LoadReportingServiceClient;
use envoy_types::pb::envoy::service::load_stats::v3::{LoadStatsRequest, LoadStatsResponse};
use tidegate_xds::client::{
    ClientConfig, ClusterTotals, EndpointTotals, LoadReporter, LoadSource, LocalityTotals, MetricTotals, NodeIdentity,
};
use tidegate_xds::server::lrs::{
    ClusterLoad, EndpointLoad, LoadConfig, LoadObserver, LocalityLoad, METRICS_MAX, MetricLoad, service,
};
use tidegate_xds::server::{Admission, AdmissionError, AdmitAll, NodeInfo, Variant};
use tokio::net::TcpListener;
use tokio::sync::mpsc;
use tokio::time::timeout;
use tokio_stream::wrappers::{ReceiverStream, TcpListenerStream};
use tonic::{Code, Status, Streaming};

use crate::support::{SOON, node, variant};

#[derive(Debug, PartialEq)]
enum LoadEvent {
    Opened(String),
    Reported(String, Vec<ClusterLoad>),
    Disconnected(String),
}

struct ForwardingObserver(mpsc::UnboundedSender<LoadEvent>);

impl LoadObserver for ForwardingObserver {
    fn opened(&self, node: &Arc<NodeInfo>, _: u64) {
        let _ = self.0.send(LoadEvent::Opened(node.id.clone()));
    }
    fn reported(&self, node: &Arc<NodeInfo>, _: u64, clusters: Vec<ClusterLoad>) {
        let _ = self.0.send(LoadEvent::Reported(node.id.clone(), clusters));
    }
    fn disconnected(&self, node: &Arc<NodeInfo>, _: u64) {
        let _ = self.0.send(LoadEvent::Disconnected(node.id.clone()));
    }
}

struct DenyAll;

impl Admission for DenyAll {
    fn admit(&self, _: &NodeInfo) -> Result<Variant, AdmissionError> {
        Err(AdmissionError::Permission("no such group".to_owned()))
    }
}

type Events = mpsc::UnboundedReceiver<LoadEvent>;

/// Starts a server that admits every node.
async fn serve(change: impl FnOnce(&mut LoadConfig)) -> (SocketAddr, Events) {
    let (reported, events) = mpsc::unbounded_channel();
    let mut config = LoadConfig::new(Arc::new(AdmitAll(variant())), Arc::new(ForwardingObserver(reported)));
    change(&mut config);
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let address = listener.local_addr().unwrap();
    let server = tonic::transport::Server::builder().add_service(service(config));
    tokio::spawn(server.serve_with_incoming(TcpListenerStream::new(listener)));
    (address, events)
}

type Opened = (mpsc::Sender<LoadStatsRequest>, Result<Streaming<LoadStatsResponse>, Status>);

async fn open(address: SocketAddr, first: LoadStatsRequest) -> Opened {
    let mut client = LoadReportingServiceClient::connect(format!("http://{address}")).await.unwrap();
    let (out, requests) = mpsc::channel(64);
    out.send(first).await.unwrap();
    let responses = timeout(SOON, client.stream_load_stats(ReceiverStream::new(requests))).await.unwrap();
    (out, responses.map(tonic::Response::into_inner))
}

fn hello() -> LoadStatsRequest {
    message!(LoadStatsRequest { node: node("edge-1"), cluster_stats: Vec::new() })
}

fn row(region: &str, priority: u32, issued: u64, open: u64) -> UpstreamLocalityStats {
    message!(UpstreamLocalityStats {
        locality: Some(message!(Locality { region: region.into() })),
        priority,
        total_issued_requests: issued,
        total_requests_in_progress: open
    })
}

fn report(rows: Vec<UpstreamLocalityStats>) -> LoadStatsRequest {
    let interval = message!(envoy_types::pb::google::protobuf::Duration { seconds: 1, nanos: 500_000_000 });
    let cluster = message!(ClusterStats {
        cluster_name: "pay/eu".into(),
        upstream_locality_stats: rows,
        total_dropped_requests: 3,
        load_report_interval: Some(interval)
    });
    message!(LoadStatsRequest { node: None, cluster_stats: vec![cluster] })
}

async fn next_event(from: &mut Events) -> LoadEvent {
    timeout(SOON, from.recv()).await.expect("in time").expect("an event")
}

async fn end(stream: &mut Streaming<LoadStatsResponse>) -> Code {
    loop {
        match timeout(SOON, stream.message()).await.expect("in time") {
            Ok(Some(_)) => {}
            Ok(None) => return Code::Ok,
            Err(status) => return status.code(),
        }
    }
}

#[tokio::test]
async fn requests_all_clusters_and_sums_priorities() {
    let (address, mut events) = serve(|c| c.interval = Duration::from_millis(250)).await;
    let (out, responses) = open(address, hello()).await;
    let mut responses = responses.unwrap();
    let settings = timeout(SOON, responses.message()).await.unwrap().unwrap().unwrap();
    let every = settings.load_reporting_interval.unwrap();
    assert!(settings.send_all_clusters && settings.clusters.is_empty() && settings.report_endpoint_granularity);
    assert_eq!((every.seconds, every.nanos), (0, 250_000_000));
    assert_eq!(next_event(&mut events).await, LoadEvent::Opened("edge-1".into()));
    out.send(report(vec![row("b", 1, 5, 1), row("a", 0, 1, 0), row("b", 0, 2, 3)])).await.unwrap();
    let load = |name: &str, issued, in_progress| LocalityLoad {
        region: name.into(),
        issued,
        in_progress,
        ..Default::default()
    };
    let (localities, interval) = (vec![load("a", 1, 0), load("b", 7, 4)], Duration::from_millis(1500));
    let cluster = ClusterLoad { cluster: "pay/eu".into(), localities, dropped: 3, abandoned: 0, interval };
    assert_eq!(next_event(&mut events).await, LoadEvent::Reported("edge-1".into(), vec![cluster]));
    drop(out);
    assert_eq!(end(&mut responses).await, Code::Ok);
    assert_eq!(next_event(&mut events).await, LoadEvent::Disconnected("edge-1".into()));
}

#[tokio::test]
async fn metrics_are_summed_by_name_and_bounded() {
    let (address, mut events) = serve(|_| ()).await;
    let (out, _responses) = open(address, hello()).await;
    assert_eq!(next_event(&mut events).await, LoadEvent::Opened("edge-1".into()));
    let stat = |name: &str, finished, total| {
        message!(EndpointLoadMetricStats {
            metric_name: name.into(),
            num_requests_finished_with_metric: finished,
            total_metric_value: total,
        })
    };
    let with =
        |priority, stats| message!(UpstreamLocalityStats { load_metric_stats: stats, ..row("a", priority, 0, 0) });
    let long = "x".repeat(4_000);
    let many = (0..METRICS_MAX).map(|i| stat(&i.to_string(), 1, 0.5)).collect();
    let first = vec![stat("ms", 2, 30.5), stat(&long, 1, 1.0)];
    let third = vec![stat("ms", 1, f64::NAN), stat("ms", 1, f64::INFINITY), stat("ms", 1, -0.5), stat("ms", 1, 9.5)];
    out.send(report(vec![with(0, first), with(1, many), with(2, third)])).await.unwrap();
    let LoadEvent::Reported(_, clusters) = next_event(&mut events).await else { panic!("no report") };
    let metrics = &clusters[0].localities[0].metrics;
    assert_eq!(metrics[0], MetricLoad { name: "ms".into(), finished: 3, total: 40.0 });
    assert_eq!(metrics.len(), METRICS_MAX, "the excess metric and the overlong name are omitted");
    // Invalid values are skipped, and a sum that overflows saturates.
    out.send(report(vec![with(0, vec![stat("ms", 1, f64::MAX), stat("ms", 1, f64::MAX)])])).await.unwrap();
    let LoadEvent::Reported(_, clusters) = next_event(&mut events).await else { panic!("no report") };
    let largest = MetricLoad { name: "ms".into(), finished: 2, total: f64::MAX };
    assert_eq!(clusters[0].localities[0].metrics, [largest]);
}

#[tokio::test]
async fn endpoints_are_reported_by_address_and_bounded() {
    let (address, mut events) = serve(|c| c.limits.endpoints_max = 3).await;
    let (out, _responses) = open(address, hello()).await;
    assert_eq!(next_event(&mut events).await, LoadEvent::Opened("edge-1".into()));
    let at = |host: &str, port: u32| {
        let port_specifier = Some(socket_address::PortSpecifier::PortValue(port));
        let socket = message!(SocketAddress { address: host.into(), port_specifier });
        Some(message!(Address { address: Some(address::Address::SocketAddress(socket)) }))
    };
    let stat = |address, issued, errors| {
        message!(UpstreamEndpointStats { address, total_issued_requests: issued, total_error_requests: errors })
    };
    let with = |region, rows| message!(UpstreamLocalityStats { upstream_endpoint_stats: rows, ..row(region, 0, 9, 0) });
    // Idle endpoints, host names, invalid ports and missing addresses are skipped and do not count towards the limit.
    let first = vec![stat(at("10.0.0.1", 80), 5, 1), stat(at("10.0.0.2", 80), 0, 0), stat(at("a.example", 80), 1, 0)];
    let second = vec![stat(at("::1", 80), 2, 2), stat(at("10.0.0.3", 70_000), 1, 0), stat(None, 1, 0)];
    let third = (1..9).map(|i| stat(at(&format!("10.0.1.{i}"), 80), 1, 0)).collect();
    out.send(report(vec![with("a", first), with("b", second), with("c", third)])).await.unwrap();
    let LoadEvent::Reported(_, clusters) = next_event(&mut events).await else { panic!("no report") };
    let load = |address: &str, issued, errors| EndpointLoad {
        successful: 0,
        address: address.parse().unwrap(),
        issued,
        errors,
        metrics: Vec::new(),
    };
    let reported: Vec<_> = clusters[0].localities.iter().map(|l| l.endpoints.clone()).collect();
    assert_eq!(reported, [[load("10.0.0.1:80", 5, 1)], [load("[::1]:80", 2, 2)], [load("10.0.1.1:80", 1, 0)]]);
}

/// The receiver gets each measurement from the sender exactly once.
#[tokio::test]
async fn metrics_arrive_exactly_once() {
    struct MetricSource(std::sync::Mutex<(u64, u64)>);
    impl LoadSource for MetricSource {
        fn totals(&self) -> Vec<ClusterTotals> {
            let (finished, total) = *self.0.lock().unwrap();
            let metrics = vec![MetricTotals { name: "ms", finished, total }];
            let address = "127.0.0.1:80".parse().unwrap();
            let (issued, errors, successful) = (finished + 1, 1, finished);
            let endpoint = EndpointTotals { address, issued, errors, successful, gauges: Vec::new() };
            let locality =
                LocalityTotals { region: "a".into(), metrics, endpoints: vec![endpoint], ..LocalityTotals::default() };
            vec![ClusterTotals { cluster: "pay/eu".into(), localities: vec![locality], dropped: 0 }]
        }
    }
    let quick = |c: &mut LoadConfig| c.interval = Duration::from_millis(100);
    let (address, mut events) = serve(quick).await;
    let source = Arc::new(MetricSource(std::sync::Mutex::new((3, 60))));
    let (to, server) = tokio::sync::watch::channel(Some(format!("http://{address}")));
    let config = ClientConfig::new(vec![], NodeIdentity { id: "edge-1".into(), ..NodeIdentity::default() });
    let task = LoadReporter::spawn(config, Arc::clone(&source) as _, server).unwrap();
    let (mut sums, mut single) = ((0, 0.0), (0, 0));
    for expected in [(3, 60.0), (5, 860.0)] {
        while sums != expected {
            let LoadEvent::Reported(_, clusters) = next_event(&mut events).await else { continue };
            for load in clusters.iter().flat_map(|c| &c.localities).flat_map(|l| &l.endpoints) {
                single = (single.0 + load.issued, single.1 + load.errors);
            }
            for load in clusters.iter().flat_map(|c| &c.localities).flat_map(|l| &l.metrics) {
                assert_eq!(load.name, "ms");
                sums = (sums.0 + load.finished, sums.1 + load.total);
            }
            assert!(sums.0 <= expected.0, "reported twice");
        }
        assert_eq!(single, (expected.0 + 1, 1), "per-endpoint counts match");
        *source.0.lock().unwrap() = (5, 860);
    }
    drop(to);
    timeout(SOON, task).await.expect("ends with its caller").unwrap();
}

#[tokio::test]
async fn unnamed_or_denied_node_is_rejected() {
    let (address, mut events) = serve(|_| ()).await;
    let (_out, refused) = open(address, report(vec![])).await;
    assert_eq!(refused.unwrap_err().code(), Code::InvalidArgument);
    assert!(events.try_recv().is_err());
    let (address, mut events) = serve(|c| c.admission = Arc::new(DenyAll)).await;
    let (_out, refused) = open(address, hello()).await;
    let refused = refused.unwrap_err();
    assert_eq!((refused.code(), refused.message()), (Code::PermissionDenied, "no such group"));
    assert!(events.try_recv().is_err());
}

#[tokio::test]
async fn limits_end_the_stream_that_breaks_them() {
    let (address, _events) = serve(|c| {
        c.limits.localities_max = 2;
        c.limits.report_bytes_max = 4_096;
        c.limits.reports_per_second = 3;
        c.limits.streams_max = 1;
    })
    .await;

    let many = report(vec![row("a", 0, 1, 1), row("b", 0, 1, 1), row("c", 0, 1, 1)]);
    let mut long = report(vec![row(&"x".repeat(900), 0, 1, 1)]);
    long.cluster_stats = vec![long.cluster_stats[0].clone(); 9];
    let other = message!(LoadStatsRequest { node: node("edge-2"), cluster_stats: vec![] });
    let cases = [
        (vec![many], Code::InvalidArgument),
        (vec![long], Code::OutOfRange),
        (vec![other], Code::InvalidArgument),
        (vec![report(vec![]); 4], Code::ResourceExhausted),
    ];
    for (requests, code) in cases {
        let (out, responses) = open_when_free(address).await;
        let mut responses = responses.unwrap();
        let (_second, refused) = open(address, hello()).await;
        assert_eq!(refused.unwrap_err().code(), Code::ResourceExhausted, "one stream at a time");
        for request in requests {
            out.send(request).await.unwrap();
        }
        assert_eq!(end(&mut responses).await, code);
    }
}

/// Retries, because the previous stream's slot is released shortly after it ends.
async fn open_when_free(address: SocketAddr) -> Opened {
    let retries = async {
        loop {
            if let opened @ (_, Ok(_)) = open(address, hello()).await {
                return opened;
            }
            tokio::task::yield_now().await;
        }
    };
    timeout(SOON, retries).await.expect("in time")
}

/// Totals that the test sets.
#[derive(Default)]
struct Counts(std::sync::Mutex<(u64, u64)>);

impl LoadSource for Counts {
    fn totals(&self) -> Vec<ClusterTotals> {
        let (issued, in_progress) = *self.0.lock().unwrap();
        let locality =
            LocalityTotals { region: "a".into(), zone: "1".into(), issued, in_progress, ..LocalityTotals::default() };
        vec![ClusterTotals { cluster: "pay/eu".into(), localities: vec![locality], dropped: issued }]
    }
}

/// (issued, in progress, dropped) of the next non-empty report.
async fn next_counts(events: &mut Events) -> (u64, u64, u64) {
    loop {
        if let LoadEvent::Reported(_, clusters) = next_event(events).await
            && let Some(cluster) = clusters.first()
        {
            assert!(cluster.interval > Duration::ZERO, "{cluster:?}");
            assert!(cluster.localities.iter().all(|locality| locality.zone == "1"), "{cluster:?}");
            let row = cluster.localities.first().cloned().unwrap_or_default();
            return (row.issued, row.in_progress, cluster.dropped);
        }
    }
}

#[tokio::test]
async fn reporter_follows_server_changes_without_losing_counts() {
    let quick = |c: &mut LoadConfig| c.interval = Duration::from_millis(100);
    let (one, mut events) = serve(quick).await;
    let (two, mut events_two) = serve(quick).await;
    let (dead, _) = serve(|c| c.admission = Arc::new(DenyAll)).await;
    let counts = Arc::new(Counts::default());
    let address = |a: SocketAddr| Some(format!("http://{a}"));
    let (to, server) = tokio::sync::watch::channel(None);
    let mut config = ClientConfig::new(vec![], NodeIdentity { id: "edge-1".into(), ..NodeIdentity::default() });
    config.backoff_min = Duration::from_millis(5);
    let task = LoadReporter::spawn(config, Arc::clone(&counts) as _, server).unwrap();
    *counts.0.lock().unwrap() = (5, 2);
    to.send_replace(address(one));
    assert_eq!(next_event(&mut events).await, LoadEvent::Opened("edge-1".into()));
    assert_eq!(next_counts(&mut events).await, (5, 2, 5));
    assert_eq!(next_counts(&mut events).await, (0, 2, 0), "in-flight requests are reported again");
    // When rejected, the reporter retries until its caller switches servers.
    to.send_replace(address(dead));
    while next_event(&mut events).await != LoadEvent::Disconnected("edge-1".into()) {}
    *counts.0.lock().unwrap() = (9, 0);
    to.send_replace(address(two));
    assert_eq!(next_event(&mut events_two).await, LoadEvent::Opened("edge-1".into()));
    assert_eq!(next_counts(&mut events_two).await, (4, 0, 4));
    assert_eq!(next_counts(&mut events_two).await, (0, 0, 0), "an idle locality is reported once");
    to.send_replace(None);
    while next_event(&mut events_two).await != LoadEvent::Disconnected("edge-1".into()) {}
    drop(to);
    timeout(SOON, task).await.expect("ends with its caller").unwrap();
}
