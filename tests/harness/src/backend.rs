//! A region's backends: one process with one address per endpoint and real capacity limits.
//!
//! Each request occupies one of a few workers for a fixed time. Excess requests queue, and get a 503 if the wait is
//! too long. Requests that violate residency are rejected and recorded. Only application-level faults are injected here:
//! errors on all requests or on data requests only, gray failure, and a changed health path.

use crate::clock::now_ns;
use crate::grpc;
use crate::kube_client::ServiceRef;
use crate::raw::{BackendLine, LineWriter, ServedRequest};
use crate::tls::{Acceptor, Certificates, Stream};
use bytes::Bytes;
use futures::StreamExt;
use http::{Method, Request, Response, StatusCode};
use http_body_util::combinators::UnsyncBoxBody;
use http_body_util::{BodyExt, Full, StreamBody};
use hyper::body::{Frame, Incoming};
use hyper_util::rt::{TokioExecutor, TokioIo, TokioTimer};
use rand::SeedableRng;
use rand::rngs::StdRng;
use rand::seq::index::sample;
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};
use std::convert::Infallible;
use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, Mutex};
use std::time::Duration;
use tokio::io::{AsyncBufReadExt, AsyncWriteExt, BufReader};
use tokio::net::{TcpListener, TcpStream, UnixListener, UnixStream};
use tokio::time::{Instant, sleep, sleep_until};

/// Request header with the residency class.
pub(crate) const CLASS_HEADER: &str = "x-residency-class";
/// Request header with the unique request id.
pub(crate) const ID_HEADER: &str = "x-stage-id";
/// Request header naming the proxy that forwarded the request. See also [`BASELINE_PROXY`].
pub(crate) const PROXY_HEADER: &str = "x-stage-proxy";
/// Response header naming the endpoint.
pub(crate) const ENDPOINT_HEADER: &str = "x-stage-endpoint";
/// Body of the response to a request that called a Service without a ready pod.
pub(crate) const CALL_FAILED: &str = "a called Service has no ready pod\n";
/// Extra latency of `/slow`.
const SLOW: Duration = Duration::from_millis(120);
/// Percentage of data requests that fail during a gray failure. They are chosen at random, so occasionally three fail
/// in a row and the endpoint is ejected.
const GRAY_FAILURE_PERCENT: u64 = 12;
/// One in this many data requests is slow during a gray failure. Safe requests hit the 250 ms per-try timeout and are
/// retried elsewhere. Of those that complete here, mostly POSTs, over 1% are slow, so the p99 equals the slow latency.
const GRAY_SLOW_EVERY: u64 = 12;
/// Latency of those slow requests: about 20 × the p99 of a healthy region.
const GRAY_SLOW: Duration = Duration::from_millis(420);
/// Maximum wait for a worker before responding with 503.
const QUEUE_WAIT: Duration = Duration::from_millis(500);
/// Name prefix of baseline proxies, which share no workers with the other proxies.
pub const BASELINE_PROXY: &str = "anchor";

/// Configuration of a backend process, passed as a JSON file.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct BackendSpec {
    /// For example `aws/us-east-1`.
    pub region: String,
    /// For example `US`.
    pub jurisdiction: String,
    /// Name and address of each endpoint.
    pub endpoints: BTreeMap<String, SocketAddr>,
    /// Permitted jurisdictions per class. An empty set permits all.
    pub classes: BTreeMap<String, BTreeSet<String>>,
    /// Number of requests processed concurrently.
    pub workers: usize,
    /// Processing time per request.
    pub service_ms: u64,
    /// Raw output file.
    pub raw: PathBuf,
    /// Unix socket that accepts the commands of `send_command`.
    pub control: PathBuf,
    /// Makes this a cluster's fake gateway: it answers 503 while the Service has no ready pod.
    pub gateway_of: Option<ServiceRef>,
    /// Services that every data request calls. While one has no ready pod, data requests get a 503. Health checks
    /// still pass, as those of a frontend usually do.
    pub calls: Vec<ServiceRef>,
    /// Requires mTLS on every connection.
    pub tls: Option<Certificates>,
}

impl BackendSpec {
    /// Whether `class` may be served here. A request of unknown class is permitted only where every class is.
    pub(crate) fn permits(&self, class: &str) -> bool {
        let allows = |set: &BTreeSet<String>| set.is_empty() || set.contains(&self.jurisdiction);
        self.classes.get(class).map_or_else(|| self.classes.values().all(allows), allows)
    }
}

/// Admits requests at the rate of its workers. The rate is computed rather than slept, so that a host that wakes the
/// process late does not lower the region's capacity.
#[derive(Debug)]
pub(crate) struct WorkerPool {
    /// When the next request is due. Waiting requests queue for the lock, and leave the queue if they are cancelled.
    due: tokio::sync::Mutex<Instant>,
    workers: u32,
    service: Duration,
}

impl WorkerPool {
    pub(crate) fn new(spec: &BackendSpec) -> Self {
        let workers = u32::try_from(spec.workers.max(1)).unwrap_or(u32::MAX);
        Self { due: Instant::now().into(), workers, service: Duration::from_millis(spec.service_ms.max(1)) }
    }

    /// Occupies a worker for the service time. Returns false if none is free within [`QUEUE_WAIT`].
    pub(crate) async fn work(&self) -> bool {
        let arrived = Instant::now();
        let mut due = self.due.lock().await;
        // A worker needs a millisecond between requests.
        let spacing = (self.service + Duration::from_millis(1)) / self.workers;
        // Idle workers all start at once.
        let wait = due.saturating_duration_since(arrived).saturating_sub(spacing * (self.workers - 1));
        if wait > QUEUE_WAIT {
            return false;
        }
        if arrived + wait > Instant::now() {
            sleep_until(arrived + wait).await;
        }
        *due = arrived.max(*due) + spacing;
        drop(due);
        sleep(self.service).await;
        true
    }
}

#[derive(Debug)]
struct BackendState {
    spec: BackendSpec,
    lines: Arc<LineWriter>,
    tls: Option<Acceptor>,
    returns_errors: AtomicBool,
    /// Data requests get a 503 while the health path stays healthy.
    shallow: AtomicBool,
    gray: AtomicBool,
    no_ready_pod: AtomicBool,
    /// Whether each of [`BackendSpec::calls`] has a ready pod.
    called_are_ready: Vec<AtomicBool>,
    /// Data requests received since the gray failure began.
    gray_requests: AtomicU64,
    health: Mutex<String>,
    tidegate_workers: WorkerPool,
    baseline_workers: WorkerPool,
    connections: BTreeMap<String, AtomicU64>,
    health_checks: BTreeMap<String, AtomicU64>,
}

type Body = UnsyncBoxBody<Bytes, Infallible>;

/// Serves until SIGTERM or SIGINT.
pub(crate) async fn serve(spec: BackendSpec) -> anyhow::Result<()> {
    let Backend { shared, mut tasks } = start(spec).await?;
    let shutdown = tidegate_process::shutdown_signal()?;
    tokio::select! {
        () = shutdown => {}
        _ = tasks.join_next() => {}
    }
    write_counts(&shared, &mut BTreeMap::new());
    Ok(())
}

/// A backend inside this process. Dropping it closes its listeners and connections.
#[derive(Debug)]
pub struct Backend {
    shared: Arc<BackendState>,
    tasks: tokio::task::JoinSet<()>,
}

impl Backend {
    /// Serves one more endpoint for as long as the future is polled.
    pub fn serve_on(&self, listener: TcpListener, endpoint: String) -> impl Future<Output = ()> + use<> {
        accept(listener, endpoint, Arc::clone(&self.shared))
    }
}

/// Starts serving in this process.
pub async fn start(spec: BackendSpec) -> anyhow::Result<Backend> {
    let lines = Arc::new(LineWriter::append(&spec.raw)?);
    let (region, jurisdiction) = (spec.region.clone(), spec.jurisdiction.clone());
    lines.write(&BackendLine::Started { t_ns: now_ns(), region, jurisdiction, pid: std::process::id() });
    let counters = || spec.endpoints.keys().map(|k| (k.clone(), AtomicU64::new(0))).collect::<BTreeMap<_, _>>();
    let worker_pool = || WorkerPool::new(&spec);
    let shared = Arc::new(BackendState {
        lines,
        tls: spec.tls.as_ref().map(Certificates::acceptor).transpose()?,
        returns_errors: AtomicBool::new(false),
        shallow: AtomicBool::new(false),
        gray: AtomicBool::new(false),
        no_ready_pod: AtomicBool::new(spec.gateway_of.is_some()),
        called_are_ready: spec.calls.iter().map(|_| AtomicBool::new(false)).collect(),
        gray_requests: AtomicU64::new(0),
        health: Mutex::new("/healthz".to_owned()),
        tidegate_workers: worker_pool(),
        baseline_workers: worker_pool(),
        connections: counters(),
        health_checks: counters(),
        spec,
    });
    let mut tasks = tokio::task::JoinSet::new();
    for (endpoint, address) in &shared.spec.endpoints {
        let listener = TcpListener::bind(address).await.map_err(|e| anyhow::anyhow!("{endpoint} on {address}: {e}"))?;
        tasks.spawn(accept(listener, endpoint.clone(), Arc::clone(&shared)));
    }
    let _ = std::fs::remove_file(&shared.spec.control);
    let control = UnixListener::bind(&shared.spec.control)?;
    tasks.spawn(serve_commands(control, Arc::clone(&shared)));
    tasks.spawn(count_connections(Arc::clone(&shared)));
    if let Some(service) = &shared.spec.gateway_of {
        let shared = Arc::clone(&shared);
        let follow = service.watch_ready(move |ready| shared.no_ready_pod.store(ready == 0, Ordering::Relaxed)).await?;
        tasks.spawn(follow);
    }
    for (index, service) in shared.spec.calls.iter().enumerate() {
        let shared = Arc::clone(&shared);
        let report = move |ready: usize| shared.called_are_ready[index].store(ready > 0, Ordering::Relaxed);
        tasks.spawn(service.watch_ready(report).await?);
    }
    Ok(Backend { shared, tasks })
}

async fn accept(listener: TcpListener, endpoint: String, shared: Arc<BackendState>) {
    let mut connections = tokio::task::JoinSet::new();
    loop {
        while connections.try_join_next().is_some() {}
        let Ok((socket, _)) = listener.accept().await else {
            sleep(Duration::from_millis(5)).await;
            continue;
        };
        let _ = socket.set_nodelay(true);
        if let Some(n) = shared.connections.get(&endpoint) {
            n.fetch_add(1, Ordering::Relaxed);
        }
        connections.spawn(serve_connection(socket, endpoint.clone(), Arc::clone(&shared)));
    }
}

async fn serve_connection(socket: TcpStream, endpoint: String, shared: Arc<BackendState>) {
    let accepted = match &shared.tls {
        Some(tls) => tls.accept(socket).await,
        None => Some((Box::new(socket) as Box<dyn Stream>, "")),
    };
    let Some((stream, caller)) = accepted else { return };
    let service = hyper::service::service_fn(move |request: Request<Incoming>| {
        let (endpoint, shared, is_grpc) = (endpoint.clone(), Arc::clone(&shared), grpc::is_call(request.headers()));
        async move {
            let mut answer = handle_request(request, &endpoint, caller, &shared).await;
            if is_grpc {
                answer = response(StatusCode::OK, &endpoint, grpc::reply(answer.status()).boxed_unsync());
                answer.headers_mut().insert("content-type", http::HeaderValue::from_static(grpc::MEDIA_TYPE));
            }
            Ok::<_, Infallible>(answer)
        }
    });
    let mut http = hyper_util::server::conn::auto::Builder::new(TokioExecutor::new());
    http.http1().timer(TokioTimer::new());
    let _ = http.serve_connection(TokioIo::new(stream), service).await;
}

async fn handle_request(
    request: Request<Incoming>,
    endpoint: &str,
    caller: &str,
    shared: &BackendState,
) -> Response<Body> {
    let path = request.uri().path().to_owned();
    let returns_errors = shared.returns_errors.load(Ordering::Relaxed) || shared.no_ready_pod.load(Ordering::Relaxed);
    let header = |name: &str| request.headers().get(name).and_then(|v| v.to_str().ok()).unwrap_or("").to_owned();
    let (class, id, proxy) = (header(CLASS_HEADER), header(ID_HEADER), header(PROXY_HEADER));
    let method = request.method().clone();
    let is_probe = proxy.is_empty() && method == Method::GET && !matches!(path.as_str(), "/" | "/slow" | "/stream");
    if is_probe || path == grpc::HEALTH_METHOD {
        // An HTTP/2 response that precedes the end of its request resets the stream.
        let _ = request.into_body().collect().await;
        return health_response(&path, endpoint, returns_errors, shared);
    }
    let record = |status: StatusCode, forbidden: bool| {
        shared.lines.write(&BackendLine::Request(ServedRequest {
            t_ns: now_ns(),
            endpoint: endpoint.to_owned(),
            class: class.clone(),
            method: method.to_string(),
            id: id.clone(),
            proxy: proxy.clone(),
            status: status.as_u16(),
            forbidden,
            caller: caller.to_owned(),
        }));
    };
    // Residency is checked on the headers, regardless of how much of the body arrives.
    let permitted = shared.spec.permits(&class);
    if !permitted {
        record(StatusCode::MISDIRECTED_REQUEST, true);
    }
    let finish = |status: StatusCode, text: &'static str| {
        record(status, false);
        text_response(status, endpoint, text)
    };
    if request.into_body().collect().await.is_err() {
        return text_response(StatusCode::BAD_REQUEST, endpoint, "body cut short\n");
    }
    if !permitted {
        return text_response(StatusCode::MISDIRECTED_REQUEST, endpoint, "this class may not be here\n");
    }
    if returns_errors || shared.shallow.load(Ordering::Relaxed) {
        return finish(StatusCode::SERVICE_UNAVAILABLE, "erring\n");
    }
    if !shared.called_are_ready.iter().all(|is_ready| is_ready.load(Ordering::Relaxed)) {
        return finish(StatusCode::SERVICE_UNAVAILABLE, CALL_FAILED);
    }
    if let Some((status, wait)) = gray(shared, path != "/stream") {
        // Record first: this future is dropped if the proxy abandons the request.
        record(status, false);
        sleep(wait).await;
        return text_response(status, endpoint, "gray\n");
    }
    if path == "/stream" {
        record(StatusCode::OK, false);
        return stream(endpoint, Arc::clone(&shared.lines));
    }
    if !work(shared, &proxy).await {
        return finish(StatusCode::SERVICE_UNAVAILABLE, "no worker free\n");
    }
    if path == "/slow" {
        sleep(SLOW).await;
    }
    finish(StatusCode::OK, "ok\n")
}

fn health_response(path: &str, endpoint: &str, returns_errors: bool, shared: &BackendState) -> Response<Body> {
    if let Some(n) = shared.health_checks.get(endpoint) {
        n.fetch_add(1, Ordering::Relaxed);
    }
    let known = path == grpc::HEALTH_METHOD || *crate::lock(&shared.health) == path;
    let status = match (returns_errors, known) {
        (true, _) => StatusCode::SERVICE_UNAVAILABLE,
        (false, true) => StatusCode::OK,
        (false, false) => StatusCode::NOT_FOUND,
    };
    text_response(status, endpoint, "")
}

/// Status and delay injected by a gray failure, or `None` if the request is unaffected. A request is delayed only if
/// `may_delay` is set.
fn gray(shared: &BackendState, may_delay: bool) -> Option<(StatusCode, Duration)> {
    if !shared.gray.load(Ordering::Relaxed) {
        return None;
    }
    let n = shared.gray_requests.fetch_add(1, Ordering::Relaxed);
    let status = if fails_when_gray(n) { StatusCode::INTERNAL_SERVER_ERROR } else { StatusCode::OK };
    let wait = if may_delay && is_slow_when_gray(n) { GRAY_SLOW } else { Duration::ZERO };
    (status != StatusCode::OK || !wait.is_zero()).then_some((status, wait))
}

/// Whether the `n`-th data request fails during a gray failure. [`GRAY_FAILURE_PERCENT`] in each hundred do.
fn fails_when_gray(n: u64) -> bool {
    let mut rng = StdRng::seed_from_u64(n / 100);
    sample(&mut rng, 100, GRAY_FAILURE_PERCENT as usize).iter().any(|failing| failing as u64 == n % 100)
}

fn is_slow_when_gray(n: u64) -> bool {
    n % GRAY_SLOW_EVERY == GRAY_SLOW_EVERY / 2
}

async fn work(shared: &BackendState, proxy: &str) -> bool {
    if proxy.starts_with(BASELINE_PROXY) { &shared.baseline_workers } else { &shared.tidegate_workers }.work().await
}

fn text_response(status: StatusCode, endpoint: &str, text: &'static str) -> Response<Body> {
    response(status, endpoint, Full::new(Bytes::from_static(text.as_bytes())).boxed_unsync())
}

fn response(status: StatusCode, endpoint: &str, body: Body) -> Response<Body> {
    let mut response = Response::new(body);
    *response.status_mut() = status;
    if let Ok(value) = http::HeaderValue::from_str(endpoint) {
        response.headers_mut().insert(ENDPOINT_HEADER, value);
    }
    response
}

/// Streams and records one byte per second until the peer disconnects.
fn stream(endpoint: &str, lines: Arc<LineWriter>) -> Response<Body> {
    let ticks = tokio::time::interval(Duration::from_secs(1));
    let bytes = futures::stream::unfold(ticks, |mut ticks| async move {
        ticks.tick().await;
        Some((Ok::<_, Infallible>(Frame::data(Bytes::from_static(b"."))), ticks))
    });
    let name = endpoint.to_owned();
    let bytes = bytes.inspect(move |_| lines.write(&BackendLine::Streamed { t_ns: now_ns(), endpoint: name.clone() }));
    response(StatusCode::OK, endpoint, BodyExt::boxed_unsync(StreamBody::new(bytes)))
}

async fn count_connections(shared: Arc<BackendState>) {
    let mut ticks = tokio::time::interval(Duration::from_secs(1));
    let mut last = BTreeMap::new();
    loop {
        ticks.tick().await;
        write_counts(&shared, &mut last);
    }
}

fn write_counts(shared: &BackendState, last: &mut BTreeMap<String, (u64, u64)>) {
    for (endpoint, n) in &shared.connections {
        let seen = shared.health_checks.get(endpoint).map_or(0, |h| h.load(Ordering::Relaxed));
        let now = (n.load(Ordering::Relaxed), seen);
        // Health checks arrive constantly, so write a line only for new connections or when their number has doubled.
        if last.get(endpoint).is_none_or(|l| l.0 != now.0 || now.1 > 2 * l.1) {
            last.insert(endpoint.clone(), now);
            let ((connections, health), mtls) = (now, shared.tls.is_some());
            let line = BackendLine::Accepted { t_ns: now_ns(), endpoint: endpoint.clone(), connections, health, mtls };
            shared.lines.write(&line);
        }
    }
}

async fn serve_commands(listener: UnixListener, shared: Arc<BackendState>) {
    loop {
        let Ok((socket, _)) = listener.accept().await else { continue };
        let (read, mut write) = socket.into_split();
        let mut lines = BufReader::new(read).lines();
        while let Ok(Some(command)) = lines.next_line().await {
            let reply = apply_command(&shared, command.trim());
            if write.write_all(reply.as_bytes()).await.is_err() {
                break;
            }
        }
    }
}

fn apply_command(shared: &BackendState, command: &str) -> &'static str {
    match command.split_once(' ') {
        Some(("erring", on)) => shared.returns_errors.store(on == "on", Ordering::Relaxed),
        Some(("shallow", on)) => shared.shallow.store(on == "on", Ordering::Relaxed),
        Some(("gray", on)) => shared.gray.store(on == "on", Ordering::Relaxed),
        Some(("health", path)) => path.clone_into(&mut crate::lock(&shared.health)),
        _ => return "unknown\n",
    }
    "done\n"
}

/// Sends a command to a running backend and waits for the reply.
pub(crate) async fn send_command(control: &Path, text: &str) -> anyhow::Result<()> {
    let timeout = Duration::from_secs(2);
    let exchange = async {
        let socket = UnixStream::connect(control).await?;
        let (read, mut write) = socket.into_split();
        write.write_all(format!("{text}\n").as_bytes()).await?;
        let reply = BufReader::new(read).lines().next_line().await?;
        anyhow::ensure!(reply.as_deref() == Some("done"), "{} answered {reply:?} to `{text}`", control.display());
        Ok(())
    };
    tokio::time::timeout(timeout, exchange).await.map_err(|_| anyhow::anyhow!("{}: no answer", control.display()))?
}

#[cfg(test)]
mod tests;
