//! Tests a draining location against a running Envoy: it gets no new requests, keeps its open streams and is still
//! reported. Skipped, with a message, if Envoy is not installed.

use super::envoy::{at, envoy_installed, params};
use super::fixture::{AWS_DE, AZURE_NL, EDGE_DE, EU, PER_REGION, fleet, plan, routed};
use super::live::{EnvoyProcess, RegionBackend, http_request, launch, send, until};
use crate::bootstrap::{Source, envoy, files};
use crate::translate;
use crate::values::any;
use envoy_types::pb::envoy::config::cluster::v3::cluster::EdsClusterConfig;
use envoy_types::pb::envoy::config::core::v3::{ConfigSource, PathConfigSource, config_source::ConfigSourceSpecifier};
use envoy_types::pb::envoy::service::discovery::v3::DiscoveryResponse;
use envoy_types::pb::envoy::service::load_stats::v3::load_reporting_service_server::{
    LoadReportingService, LoadReportingServiceServer,
};
use envoy_types::pb::envoy::service::load_stats::v3::{LoadStatsRequest, LoadStatsResponse};
use envoy_types::pb::google::protobuf::{Any, Duration as WireDuration};
use prost::Message;
use std::collections::BTreeMap;
use std::io::{BufRead, BufReader, Read};
use std::net::{SocketAddr, TcpStream};
use std::path::Path;
use std::sync::atomic::Ordering;
use std::sync::{Arc, Mutex};
use tidegate_domain::{ClassSplit, Fleet};
use tidegate_xds::message;
use tonic::{Request, Response, Status, Streaming};

const HOST: &str = "host: payroll.example\r\nx-residency: eu\r\n";

/// The number of reports so far, and the newest (issued, in progress) counts of class `eu` by region.
type Report = (usize, BTreeMap<String, (u64, u64)>);

#[derive(Clone, Default)]
struct Reports(Arc<Mutex<Report>>);

#[tonic::async_trait]
impl LoadReportingService for Reports {
    type StreamLoadStatsStream = tokio_stream::wrappers::ReceiverStream<Result<LoadStatsResponse, Status>>;

    async fn stream_load_stats(
        &self,
        request: Request<Streaming<LoadStatsRequest>>,
    ) -> Result<Response<Self::StreamLoadStatsStream>, Status> {
        let (out, responses) = tokio::sync::mpsc::channel(1);
        let every = message!(WireDuration { seconds: 0, nanos: 100_000_000 });
        let settings = message!(LoadStatsResponse { send_all_clusters: true, load_reporting_interval: Some(every) });
        out.try_send(Ok(settings)).map_err(|_| Status::internal("full"))?;
        let (mut requests, reports) = (request.into_inner(), self.clone());
        tokio::spawn(async move {
            while let Ok(Some(report)) = requests.message().await {
                let clusters = report.cluster_stats.iter().filter(|c| c.cluster_name == "payroll/eu");
                let mut seen = BTreeMap::new();
                for row in clusters.flat_map(|c| &c.upstream_locality_stats) {
                    let region = row.locality.clone().unwrap_or_default().region;
                    let sum: &mut (u64, u64) = seen.entry(region).or_default();
                    *sum = (sum.0 + row.total_issued_requests, sum.1 + row.total_requests_in_progress);
                }
                let mut newest = reports.0.lock().expect("not poisoned");
                *newest = (newest.0 + 1, seen);
            }
            drop(out);
        });
        Ok(Response::new(tokio_stream::wrappers::ReceiverStream::new(responses)))
    }
}

impl Reports {
    /// A region's counts in the report after next, whose whole period lies after this call.
    fn next(&self, region: &str) -> (u64, u64) {
        let read = || self.0.lock().expect("not poisoned").clone();
        let now = read().0;
        let (_, rows) = until("two reports", || Some(read()).filter(|r| r.0 >= now + 2));
        rows.get(region).copied().unwrap_or_default()
    }
}

fn serve_reports() -> (tokio::runtime::Runtime, Reports, SocketAddr) {
    let runtime = tokio::runtime::Builder::new_multi_thread().worker_threads(1).enable_all().build().expect("starts");
    let reports = Reports::default();
    let listener = runtime.block_on(tokio::net::TcpListener::bind("127.0.0.1:0")).expect("a port");
    let address = listener.local_addr().expect("bound");
    let server = tonic::transport::Server::builder().add_service(LoadReportingServiceServer::new(reports.clone()));
    runtime.spawn(server.serve_with_incoming(tokio_stream::wrappers::TcpListenerStream::new(listener)));
    (runtime, reports, address)
}

fn write_resource_file(dir: &Path, name: &str, resources: Vec<Any>) {
    let type_url = resources[0].type_url.clone();
    let response = message!(DiscoveryResponse { version_info: "1".to_owned(), resources, type_url });
    let new = dir.join("new");
    std::fs::write(&new, response.encode_to_vec()).expect("written");
    std::fs::rename(new, dir.join(name)).expect("moved");
}

/// Puts the plan's assignments where Envoy watches, one file each.
fn publish(dir: &Path, fleet: &Fleet, eu: ClassSplit) {
    let mut plan = plan(fleet);
    plan.splits[0] = eu;
    for (i, (_, assignment)) in translate(fleet, &plan).expect("translates")[EDGE_DE.at()].endpoints.iter().enumerate()
    {
        write_resource_file(dir, &format!("eds-{i}.pb"), vec![any(assignment)]);
    }
}

fn start(dir: &Path, fleet: &Fleet, load: SocketAddr) -> (EnvoyProcess, SocketAddr, SocketAddr) {
    let resources = &translate(fleet, &plan(fleet)).expect("translates")[EDGE_DE.at()];
    for (name, content) in files(resources) {
        std::fs::write(dir.join(name), content).expect("written");
    }
    let by_file = |i: usize| {
        message!(EdsClusterConfig {
            service_name: String::new(),
            eds_config: Some(message!(ConfigSource {
                config_source_specifier: Some(ConfigSourceSpecifier::PathConfigSource(message!(PathConfigSource {
                    path: dir.join(format!("eds-{i}.pb")).display().to_string()
                }))),
                resource_api_version: 2
            })),
        })
    };
    let clusters = resources.clusters.iter().enumerate().map(|(i, (_, cluster))| {
        let mut cluster = cluster.clone();
        cluster.eds_cluster_config = Some(by_file(i));
        any(&cluster)
    });
    write_resource_file(dir, crate::bootstrap::CLUSTERS_FILE, clusters.collect());
    let mut config = envoy(&params(Source::Servers { servers: vec![at("127.0.0.1", load.port())], tls: None }));
    config["dynamic_resources"] = envoy(&params(Source::Files(dir.display().to_string())))["dynamic_resources"].take();
    launch(dir, &config)
}

/// Health flags of the hosts at a port, from Envoy's admin page.
fn health_flags(admin: SocketAddr, port: u16) -> Option<String> {
    let (_, body) = http_request(admin, "GET", "/clusters", "host: admin\r\n")?;
    let line = format!("payroll/eu::127.0.0.1:{port}::health_flags::");
    body.lines().find_map(|l| l.strip_prefix(&line).map(str::to_owned))
}

#[test]
fn draining_location_gets_no_new_requests_but_keeps_and_reports_streams() {
    if !envoy_installed() {
        return;
    }
    let mut fleet = fleet();
    fleet.services[0].listener.port = 0;
    let backends: Vec<Arc<RegionBackend>> = (0..fleet.regions.len()).map(|_| Arc::default()).collect();
    let ports: Vec<u16> = backends.iter().enumerate().map(|(i, p)| p.start(i)).collect();
    for (i, endpoint) in fleet.endpoints.iter_mut().enumerate() {
        (endpoint.host, endpoint.port) = ("127.0.0.1".to_owned(), ports[i / PER_REGION]);
    }
    let (_runtime, reports, load) = serve_reports();
    let dir = tempfile::tempdir().expect("a directory");
    let both = routed(EU, EDGE_DE, &[(AWS_DE, 5000), (AZURE_NL, 5000)], vec![]);
    publish(dir.path(), &fleet, both.clone());
    let (_running, admin, edge) = start(dir.path(), &fleet, load);
    let (aws, azure) = (&backends[AWS_DE.at()], &backends[AZURE_NL.at()]);
    let count = || aws.requests.load(Ordering::SeqCst);

    let mut streams: Vec<TcpStream> = (0..8).map(|_| open_stream(edge)).collect();
    let open_streams = until("streams at both", || Some(reports.next("aws/eu-central-1").1).filter(|n| *n > 0));
    publish(dir.path(), &fleet, routed(EU, EDGE_DE, &[(AZURE_NL, 10_000)], vec![]));
    until("Envoy drains it", || health_flags(admin, ports[0]).filter(|flags| flags.contains("eds")));
    let before = count();
    for method in ["GET", "POST"].repeat(50) {
        let (head, body) = http_request(edge, method, "/", HOST).expect("an answer");
        assert!(head.starts_with("HTTP/1.1 200") && body == "1", "{head} {body}");
    }
    assert_eq!(reports.next("aws/eu-central-1"), (0, open_streams), "only the open streams are reported");
    // All other hosts are dead. Neither retries nor ejection may send traffic to the draining location.
    azure.dead.store(true, Ordering::SeqCst);
    for method in ["GET", "POST"].repeat(30) {
        assert_eq!(status(edge, method), "HTTP/1.1 503 Service Unavailable", "{method}");
    }
    assert!(azure.requests.load(Ordering::SeqCst) > 53, "100 successful requests, plus the failed attempts");
    publish(dir.path(), &fleet, routed(EU, EDGE_DE, &[], vec![]));
    until("Envoy drains both", || health_flags(admin, ports[1]).filter(|flags| flags.contains("eds")));
    for method in ["GET", "POST"].repeat(10) {
        assert_eq!(status(edge, method), "HTTP/1.1 503 Service Unavailable", "{method}");
    }
    assert_eq!(count(), before, "no request went to the draining location");
    assert!(streams.iter_mut().all(flows), "every stream is still open");
    assert_eq!(reports.next("aws/eu-central-1"), (0, open_streams));
    aws.end.store(true, Ordering::SeqCst);
    until("nothing open is reported", || Some(()).filter(|()| reports.next("aws/eu-central-1") == (0, 0)));
    // Control: a restored location must get traffic, or the counts above prove nothing.
    publish(dir.path(), &fleet, both);
    until("traffic to the restored location", || http_request(edge, "GET", "/", HOST).filter(|(_, body)| body == "0"));
    assert!(count() > before);
}

/// The status line of a response. Does not wait for the close, which Envoy delays by a second after a refusal.
fn status(edge: SocketAddr, method: &str) -> String {
    let stream = send(edge, &format!("{method} / HTTP/1.1\r\n{HOST}content-length: 0\r\n\r\n")).expect("sent");
    let mut line = String::new();
    BufReader::new(stream).read_line(&mut line).expect("an answer");
    line.trim_end().to_owned()
}

fn open_stream(edge: SocketAddr) -> TcpStream {
    let mut stream = send(edge, &format!("GET /stream HTTP/1.1\r\n{HOST}\r\n")).expect("sent");
    assert!(flows(&mut stream));
    stream
}

/// Whether the stream still delivers data once its buffers are drained.
fn flows(stream: &mut TcpStream) -> bool {
    stream.set_nonblocking(true).expect("set");
    let mut all = [0; 65_536];
    while stream.read(&mut all).is_ok_and(|n| n > 0) {}
    stream.set_nonblocking(false).expect("set");
    stream.read(&mut all).is_ok_and(|n| n > 0)
}
