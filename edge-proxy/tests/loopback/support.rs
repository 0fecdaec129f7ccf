//! A control plane, backends and an edge on loopback.

use crate::resources as xds;
use bytes::Bytes;
use edge_proxy::{Args, Edge};
use http_body_util::{BodyExt, Full};
use hyper::body::Incoming;
use hyper::{Request, Response};
use hyper_util::rt::TokioIo;
use serde_json::Value;
use std::collections::BTreeMap;
use std::future::Future;
use std::net::SocketAddr;
use std::path::Path;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex};
use std::time::Duration;
use tidegate_identity::TlsArgs;
use tidegate_process::log::LogFormat;
use tidegate_proto::v1::RequestRow;
use tidegate_xds::TypeUrl;
use tidegate_xds::server::lrs::{self, ClusterLoad, LoadConfig, LoadObserver};
use tidegate_xds::server::{AdmitAll, Engine, EngineConfig, NodeInfo, Resource, Snapshot, Variant};
use tokio::net::{TcpListener, TcpStream};
use tokio::task::JoinSet;
use tokio::time::timeout;
use tokio_stream::wrappers::TcpListenerStream;

/// Timeout for an expected event.
pub(crate) const SOON: Duration = Duration::from_secs(10);
pub(crate) const EU: &str = "payroll/eu";

/// Waits until `holds` returns true. Panics with `what` on timeout.
pub(crate) async fn until<F: Future<Output = bool>>(what: &str, mut holds: impl FnMut() -> F) {
    let attempt = || {
        let check = holds();
        async move { check.await.then_some(()) }
    };
    tidegate_wait::until_some(what, SOON, attempt).await.unwrap();
}

/// How a backend handles a request.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum BackendBehavior {
    Answer,
    Status(u16),
    /// Answers with HTTP status 200 and this `grpc-status` header.
    GrpcStatus(u16),
    /// Reads the request and never answers.
    Hang,
    /// Reads the request and ends the connection.
    Close,
    /// Answers after this many milliseconds.
    Slow(u64),
}

pub(crate) struct Backend {
    pub(crate) address: SocketAddr,
    pub(crate) gets: Arc<AtomicU64>,
    pub(crate) posts: Arc<AtomicU64>,
    pub(crate) last_headers: Arc<Mutex<hyper::HeaderMap>>,
    behavior: Arc<Mutex<BackendBehavior>>,
    task: tokio::task::JoinHandle<()>,
}

impl Backend {
    pub(crate) async fn start(behavior: BackendBehavior) -> Self {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let address = listener.local_addr().unwrap();
        let (gets, posts) = (Arc::new(AtomicU64::new(0)), Arc::new(AtomicU64::new(0)));
        let (last_headers, behavior) = (Arc::new(Mutex::new(hyper::HeaderMap::new())), Arc::new(Mutex::new(behavior)));
        let shared = (gets.clone(), posts.clone(), last_headers.clone(), behavior.clone());
        let service = hyper::service::service_fn(move |request: Request<Incoming>| {
            let (gets, posts, last_headers, behavior) = &shared;
            let count = if request.method() == "POST" { posts } else { gets };
            count.fetch_add(1, Ordering::SeqCst);
            last_headers.lock().unwrap().clone_from(request.headers());
            serve(request, *behavior.lock().unwrap(), address)
        });
        let task = tokio::spawn(async move {
            // Aborting this task also closes its connections, like a killed process.
            let mut connections = JoinSet::new();
            loop {
                let socket = TokioIo::new(listener.accept().await.unwrap().0);
                connections.spawn(hyper::server::conn::http1::Builder::new().serve_connection(socket, service.clone()));
            }
        });
        Self { address, gets, posts, last_headers, behavior, task }
    }

    pub(crate) async fn healthy() -> Self {
        Self::start(BackendBehavior::Answer).await
    }

    pub(crate) fn count(&self) -> u64 {
        self.gets.load(Ordering::SeqCst)
    }

    pub(crate) fn set_behavior(&self, behavior: BackendBehavior) {
        *self.behavior.lock().unwrap() = behavior;
    }

    /// Closes the listening socket and every connection.
    pub(crate) fn kill(&self) {
        self.task.abort();
    }
}

impl Drop for Backend {
    fn drop(&mut self) {
        self.task.abort();
    }
}

async fn serve(
    request: Request<Incoming>,
    behavior: BackendBehavior,
    address: SocketAddr,
) -> Result<Response<Full<Bytes>>, std::io::Error> {
    let path = request.uri().path().to_owned();
    let body = request.into_body().collect().await.map_err(std::io::Error::other)?.to_bytes();
    let answer = |status: u16| {
        let text = format!("{address} {path} {}", body.len());
        Ok(Response::builder().status(status).body(Full::new(Bytes::from(text))).unwrap())
    };
    match behavior {
        BackendBehavior::Answer => answer(200),
        BackendBehavior::Status(status) => answer(status),
        BackendBehavior::GrpcStatus(status) => {
            Ok(Response::builder().header("grpc-status", status).body(Full::new(Bytes::new())).unwrap())
        }
        BackendBehavior::Hang => std::future::pending().await,
        BackendBehavior::Close => Err(std::io::Error::other("closed on purpose")),
        BackendBehavior::Slow(ms) => {
            tokio::time::sleep(Duration::from_millis(ms)).await;
            answer(200)
        }
    }
}

/// Sums of load reports.
#[derive(Default)]
pub(crate) struct Loads {
    tries: Mutex<(BTreeMap<String, ReportedLoad>, u64)>,
    requests: Mutex<Vec<RequestRow>>,
}

/// Summed load reports for one region.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(crate) struct ReportedLoad {
    pub(crate) issued: u64,
    pub(crate) successful: u64,
    pub(crate) errors: u64,
    /// Requests in flight in the latest report.
    pub(crate) open: u64,
    /// Number of timed successful responses, and their total time.
    pub(crate) timed: u64,
    pub(crate) took_ms: u64,
}

impl LoadObserver for Loads {
    fn reported(&self, node: &Arc<NodeInfo>, _: u64, clusters: Vec<ClusterLoad>) {
        assert_eq!(node.region, "edge-de");
        let mut all = self.tries.lock().unwrap();
        for cluster in clusters {
            assert_eq!(cluster.cluster, EU);
            all.1 += cluster.dropped;
            for locality in cluster.localities {
                let load = all.0.entry(locality.region).or_default();
                load.issued += locality.issued;
                load.successful += locality.successful;
                load.errors += locality.errors;
                load.open = locality.in_progress;
                for metric in locality.metrics.iter().filter(|metric| metric.name == tidegate_proto::load::RESPONSE_MS)
                {
                    load.timed += metric.finished;
                    load.took_ms += metric.total as u64;
                }
            }
        }
    }

    fn described(&self, node: &Arc<NodeInfo>, _: u64, metadata: &BTreeMap<String, String>) {
        assert!(node.client_features.iter().any(|feature| feature == tidegate_proto::requests::FEATURE_METADATA));
        if let Some(text) = metadata.get(tidegate_proto::requests::METADATA_KEY) {
            self.requests.lock().unwrap().extend(tidegate_proto::requests::decode(text));
        }
    }
}

impl Loads {
    pub(crate) fn of(&self, region: &str) -> ReportedLoad {
        self.tries.lock().unwrap().0.get(region).copied().unwrap_or_default()
    }
    pub(crate) fn dropped(&self) -> u64 {
        self.tries.lock().unwrap().1
    }
    /// The requests of clients, and how many of them failed.
    pub(crate) fn requests(&self) -> (u64, u64) {
        let rows = self.requests.lock().unwrap();
        (rows.iter().map(|row| row.requests).sum(), rows.iter().map(|row| row.failed).sum())
    }
}

/// A control plane: the real protocol engine with resources made by hand.
pub(crate) struct Server {
    pub(crate) engine: Engine,
    pub(crate) address: SocketAddr,
    /// Summed load reports, by region.
    pub(crate) loads: Arc<Loads>,
    tag: AtomicU64,
    resources: Mutex<BTreeMap<(TypeUrl, String), Resource>>,
    task: tokio::task::JoinHandle<()>,
}

impl Drop for Server {
    fn drop(&mut self) {
        self.engine.shutdown(Duration::ZERO);
        self.task.abort();
    }
}

impl Server {
    pub(crate) async fn start() -> Self {
        let admission = Arc::new(AdmitAll(Variant::new("all")));
        let engine = Engine::new(EngineConfig::new("gate-1", admission.clone()));
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let address = listener.local_addr().unwrap();
        let service = engine.service();
        let loads = Arc::new(Loads::default());
        let mut config = LoadConfig::new(admission, Arc::clone(&loads) as _);
        config.interval = Duration::from_millis(100);
        let reports = lrs::service(config);
        let task = tokio::spawn(async move {
            let server = tonic::transport::Server::builder().add_service(service).add_service(reports);
            server.serve_with_incoming(TcpListenerStream::new(listener)).await.unwrap();
        });
        Self { engine, address, loads, tag: AtomicU64::new(0), resources: Mutex::default(), task }
    }

    /// Starts a server that has published the payroll service with these localities.
    pub(crate) async fn with_payroll(localities: &[xds::TestLocality]) -> Self {
        let server = Self::start().await;
        server.payroll(localities);
        server.publish();
        server
    }

    /// Like [`Self::with_payroll`], with only the class `eu` in the routes and with these timeouts.
    pub(crate) async fn with_timeouts(localities: &[xds::TestLocality], timeouts: xds::RouteTimeouts) -> Self {
        let server = Self::start().await;
        server.payroll(localities);
        server.set("public", &xds::routes("public", &[EU], &[], timeouts));
        server.publish();
        server
    }

    /// Like [`Self::with_timeouts`], with routes that limit only the wait for response headers.
    pub(crate) async fn with_default_routes(localities: &[xds::TestLocality], headers_ms: u64) -> Self {
        let server = Self::start().await;
        server.payroll(localities);
        server.set("public", &xds::default_routes("public", EU, headers_ms));
        server.publish();
        server
    }

    pub(crate) fn set<M: prost::Message + prost::Name>(&self, name: &str, message: &M) {
        let resource = Resource::from_message(name, message).unwrap();
        self.resources.lock().unwrap().insert((resource.type_url(), name.to_owned()), resource);
    }

    pub(crate) fn unset(&self, type_url: TypeUrl, name: &str) {
        self.resources.lock().unwrap().remove(&(type_url, name.to_owned()));
    }

    pub(crate) fn publish(&self) -> u64 {
        let variant = Variant::new("all");
        let mut builder = Snapshot::builder();
        builder.variant(&variant);
        for resource in self.resources.lock().unwrap().values() {
            builder.insert(&variant, resource.clone());
        }
        let tag = self.tag.fetch_add(1, Ordering::SeqCst) + 1;
        self.engine.publish(builder.build(), tag).unwrap();
        tag
    }

    /// Publishes, and waits until the edge has accepted it.
    pub(crate) async fn publish_and_wait(&self) {
        let tag = self.publish();
        until("the edge accepts the publication", || async {
            let progress = self.engine.acked_by_all(tag);
            progress.acked == 1 && progress.is_complete()
        })
        .await;
    }

    /// The default fleet: class eu, permitted in DE and NL, across these localities.
    pub(crate) fn payroll(&self, localities: &[xds::TestLocality]) {
        self.set(EU, &xds::cluster(EU, &["DE", "NL"]));
        self.set(EU, &xds::assignment(EU, localities, 0));
        self.set("public", &xds::listener("public", "127.0.0.1:9".parse().unwrap()));
        self.set("public", &xds::routes("public", &[EU], &["payroll/us"], xds::TIMES));
    }
}

pub(crate) fn args(server: SocketAddr, state: &Path) -> Args {
    Args {
        node: "edge-1".into(),
        group: "edge-de".into(),
        insecure_plaintext: false,
        accept_older: false,
        reuse_port: false,
        servers: vec![format!("http://{server}")],
        tls: TlsArgs::default(),
        state_dir: state.to_owned(),
        admin: "127.0.0.1:0".parse().unwrap(),
        metrics: None,
        listen_overrides: vec![("public".into(), "127.0.0.1:0".parse().unwrap())],
        log_format: LogFormat::Text,
        worker_threads: Some(2),
        drain_grace: Duration::from_secs(5),
    }
}

/// Starts an edge and waits until it serves.
pub(crate) async fn edge(server: &Server, state: &Path) -> Edge {
    let edge = Edge::start(&args(server.address, state)).await.unwrap();
    until("the edge is ready", || async { get(edge.admin_addr(), "/ready", &[]).await.status == 200 }).await;
    until("the edge listens", || async { edge.listeners().contains_key("public") }).await;
    edge
}

/// Like [`edge`], with a new state directory that must outlive the edge.
pub(crate) async fn fresh_edge(server: &Server) -> (tempfile::TempDir, Edge) {
    let state = tempfile::tempdir().unwrap();
    let edge = edge(server, state.path()).await;
    (state, edge)
}

/// A German locality with one endpoint.
pub(crate) fn aws(weight: u32, endpoint: SocketAddr) -> xds::TestLocality {
    xds::at("aws/eu-central-1", "DE", weight, &[endpoint])
}

/// A Dutch locality with one endpoint.
pub(crate) fn azure(weight: u32, endpoint: SocketAddr) -> xds::TestLocality {
    xds::at("azure/westeurope", "NL", weight, &[endpoint])
}

pub(crate) fn public(edge: &Edge) -> SocketAddr {
    edge.listeners()["public"]
}

#[derive(Debug)]
pub(crate) struct TestResponse {
    pub(crate) status: u16,
    pub(crate) headers: hyper::HeaderMap,
    pub(crate) body: String,
}

impl TestResponse {
    pub(crate) fn header(&self, name: &str) -> &str {
        self.headers.get(name).map_or("", |v| v.to_str().unwrap())
    }
}

pub(crate) async fn send(
    to: SocketAddr,
    method: &str,
    path: &str,
    headers: &[(&str, &str)],
    body: &str,
) -> TestResponse {
    let socket = TcpStream::connect(to).await.unwrap();
    let (mut sender, connection) = hyper::client::conn::http1::handshake(TokioIo::new(socket)).await.unwrap();
    let connection_task = tokio::spawn(connection);
    let got = send_on(&mut sender, method, path, headers, body).await;
    connection_task.abort();
    got
}

pub(crate) type Sender = hyper::client::conn::http1::SendRequest<Full<Bytes>>;

/// Opens a keep-alive connection.
pub(crate) async fn connect(to: SocketAddr) -> Sender {
    let socket = TcpStream::connect(to).await.unwrap();
    let (sender, connection) = hyper::client::conn::http1::handshake(TokioIo::new(socket)).await.unwrap();
    tokio::spawn(connection);
    sender
}

pub(crate) async fn send_on(
    sender: &mut Sender,
    method: &str,
    path: &str,
    headers: &[(&str, &str)],
    body: &str,
) -> TestResponse {
    let mut request = Request::builder().method(method).uri(path);
    if !headers.iter().any(|(k, _)| *k == "host") {
        request = request.header("host", "payroll.example");
    }
    for (key, value) in headers {
        request = request.header(*key, *value);
    }
    let request = request.body(Full::new(Bytes::copy_from_slice(body.as_bytes()))).unwrap();
    timeout(SOON, sender.ready()).await.expect("never ready").unwrap();
    let response = timeout(SOON, sender.send_request(request)).await.expect("no answer").unwrap();
    let (head, body) = response.into_parts();
    let body = timeout(SOON, body.collect()).await.expect("incomplete response body").unwrap().to_bytes();
    let body = String::from_utf8_lossy(&body).into_owned();
    TestResponse { status: head.status.as_u16(), headers: head.headers, body }
}

pub(crate) async fn get(to: SocketAddr, path: &str, headers: &[(&str, &str)]) -> TestResponse {
    send(to, "GET", path, headers, "").await
}

pub(crate) const CLAIM: (&str, &str) = ("x-residency-class", "eu");

/// A GET of class eu.
pub(crate) async fn get_eu(edge: &Edge) -> TestResponse {
    get(public(edge), "/x", &[CLAIM]).await
}

/// Sends `count` GETs of class eu, each of which must get `status`.
pub(crate) async fn assert_gets(edge: &Edge, count: usize, status: u16) {
    for n in 0..count {
        assert_eq!(get_eu(edge).await.status, status, "request {n} of {count}");
    }
}

/// Sum of the samples of a metric whose line contains every one of `parts`.
pub(crate) async fn metric(edge: &Edge, parts: &[&str]) -> u64 {
    metric_at(edge.admin_addr(), parts).await
}

pub(crate) async fn metric_at(admin: SocketAddr, parts: &[&str]) -> u64 {
    let text = get(admin, "/metrics", &[]).await.body;
    let lines = text.lines().filter(|l| !l.starts_with('#') && parts.iter().all(|p| l.contains(p)));
    lines.filter_map(|l| l.rsplit(' ').next()?.parse::<f64>().ok()).sum::<f64>() as u64
}

pub(crate) async fn dump(edge: &Edge) -> Value {
    serde_json::from_str(&get(edge.admin_addr(), "/config_dump", &[]).await.body).unwrap()
}
