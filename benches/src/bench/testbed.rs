//! The small deployment that `bench edge` and `bench xds` share: a server, four probers and one backend for every
//! endpoint. It must run inside the benchmark's network namespace, because the backend listens on all addresses.

use super::{BenchRunner, row};
use crate::schema::BenchRow;
use anyhow::{Context, Result};
use bytes::Bytes;
use http::{HeaderMap, HeaderValue, Request, Response, header::CONTENT_TYPE};
use http_body_util::{BodyExt, Either, Full};
use hyper::body::{Body, Incoming};
use hyper_util::rt::{TokioExecutor, TokioIo};
use serde_json::{Value, json};
use std::convert::Infallible;
use std::net::{Ipv4Addr, SocketAddr};
use std::ops::Deref;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;
use tidegate_api::{DrainAnswer, Verdicts};
use tidegate_harness::fleet_builder::{FleetBuilder, ServingRegion};
use tidegate_harness::network::Interconnect;
use tidegate_harness::paths::Paths;
use tidegate_harness::ports::free_address;
use tidegate_harness::process::Process;
use tidegate_harness::programs;
use tidegate_harness::server_api::ApiClient;
use tidegate_harness::testbed::BaseTestbed;
use tidegate_harness::topology::ServerAddresses;
use tidegate_harness::wait::until_some;
use tokio::net::{TcpListener, TcpSocket};
use tokio::task::JoinSet;

pub(super) const GROUP: &str = "edge-de";
/// The serving regions. The first is cheaper, and gets 60% of each class.
pub(super) const REGIONS: [&str; 2] = ["one/a", "two/a"];
const VANTAGES: [&str; 4] = ["one/a", "two/a", "outside/a", "outside/a"];
pub(super) const TIMEOUT: Duration = Duration::from_secs(120);
/// The body of every response: 1 KiB that is also a valid gRPC message.
pub(super) static BODY: [u8; 1024] = {
    let mut body = [0; 1024];
    (body[3], body[4]) = (1019_u16.to_be_bytes()[0], 1019_u16.to_be_bytes()[1]);
    body
};

pub(super) struct BenchTestbed {
    pub at: ServerAddresses,
    pub api: ApiClient,
    /// The listener of all services.
    pub listener: SocketAddr,
    /// The number of requests that the backend has answered.
    pub answered: Arc<AtomicU64>,
    backend_port: u16,
    secrets: programs::Secrets,
    probers: Vec<Process>,
    testbed: BaseTestbed,
    _backend: JoinSet<()>,
}

impl Deref for BenchTestbed {
    type Target = BaseTestbed;
    fn deref(&self) -> &BaseTestbed {
        &self.testbed
    }
}

impl BenchTestbed {
    /// Starts only the backend.
    pub(super) fn new(runner: &BenchRunner, name: &str) -> Result<Self> {
        let paths = Paths::create(runner.base.join(name))?;
        std::fs::create_dir_all(paths.file("fleet"))?;
        let at = ServerAddresses::on_loopback()?;
        let (secrets, backend_port, socket) =
            (programs::secrets(&paths)?, free_address()?.port(), TcpSocket::new_v4()?);
        socket.set_nodelay(true)?;
        socket.bind((Ipv4Addr::UNSPECIFIED, backend_port).into())?;
        let (answered, mut backend) = (Arc::default(), JoinSet::new());
        backend.spawn(serve(socket.listen(4096)?, Arc::clone(&answered)));
        Ok(Self {
            api: ApiClient::new(&[at.api], &secrets.token)?,
            listener: free_address()?,
            testbed: BaseTestbed::open_in(paths, &[], Interconnect::Loopback)?,
            probers: Vec::new(),
            _backend: backend,
            at,
            answered,
            backend_port,
            secrets,
        })
    }

    /// The address of an endpoint. Endpoints alternate between the [`REGIONS`].
    pub(super) fn endpoint(&self, service: u8, endpoint: u8) -> SocketAddr {
        ([127, 1, service, endpoint + 1], self.backend_port).into()
    }

    /// The spec of a Service with one class, which the header `x-class: eu` selects.
    pub(super) fn service(&self, number: u8, domain: &str, endpoints: u8) -> Value {
        let endpoint = |i: u8| {
            let at = self.endpoint(number, i);
            json!({"region": REGIONS[usize::from(i % 2)], "host": at.ip(), "port": at.port()})
        };
        json!({
            "listener": {"name": "public", "address": self.listener.ip(), "port": self.listener.port()},
            "domains": [domain],
            "routes": [{"prefix": "/", "timeout": "20s", "perTryTimeout": "10s", "retries": 2}],
            "healthCheck": {
                "http": {"path": "/healthz"}, "interval": "5s", "timeout": "10s",
                "unhealthyAfter": 3, "healthyAfter": 1,
            },
            "classes": [{
                "name": "eu", "permitted": ["DE"], "match": {"header": {"name": "x-class", "value": "eu"}},
                "clientCanSet": true, "priority": 0, "demand": {GROUP: "1000 rps"}, "providerShareMax": "60 %",
                "migrationCost": "$0",
            }],
            "endpoints": (0..endpoints).map(endpoint).collect::<Vec<_>>(),
        })
    }

    /// Starts the probers and a server, by default this version's, and waits until everything is healthy. The services
    /// are named `s0`, `s1` and so on.
    pub(super) async fn start_server(&mut self, services: &[Value], program: Option<&Path>) -> Result<Process> {
        let gossip = VANTAGES.iter().map(|_| free_address()).collect::<Result<Vec<_>>>()?;
        self.write("fleet/fleet.yaml", self.fleet(services, &gossip))?;
        let mut spec = programs::server(&self.paths, &self.secrets, &self.at, None)?;
        spec.program = program.map_or(spec.program, Path::to_owned);
        let server = self.spawn(&spec)?;
        for (i, gossip) in gossip.iter().enumerate() {
            let (name, metrics, ads) = (format!("vantage-{i}"), free_address()?, self.at.ads);
            let flags = format!("--name {name} --gossip {gossip} --metrics {metrics} --server http://{ads}");
            let files = [("--keyring", &*self.secrets.keyring), ("--state-dir", &self.paths.file(&name))];
            self.probers.push(self.start(&name, "health-prober", &flags, &files)?);
        }
        let healthy = || async {
            tokio::time::sleep(Duration::from_millis(250)).await;
            let all = self.api.get::<Verdicts>("/v1/verdicts").await.ok()?.verdicts;
            (!all.is_empty() && all.iter().all(|verdict| verdict.health == "healthy")).then_some(())
        };
        until_some("every endpoint is healthy", TIMEOUT, healthy).await.with_context(|| server.log_tail())?;
        Ok(server)
    }

    fn fleet(&self, services: &[Value], gossip: &[SocketAddr]) -> String {
        let mut fleet = FleetBuilder::default();
        fleet.areas(&["europe"]);
        fleet.client_group(GROUP, "DE");
        // A drain takes one step, and the next may follow at once. The baseline server only knows `minResidency`.
        let rules = json!({"shareCap": "100 %", "settle": "1ms", "minResidency": "1ms", "upAfter": "1s"});
        fleet.document("Rules", "rules", rules);
        fleet.providers(&["one", "two", "outside"]);
        for (name, cost) in REGIONS.into_iter().zip(["$0.20", "$0.30"]) {
            fleet.region(name, ServingRegion::in_europe("DE", 1_000_000, cost));
        }
        fleet.vantage_region("outside/a", "DE");
        for (i, (region, gossip)) in VANTAGES.iter().zip(gossip).enumerate() {
            fleet.vantage(&format!("vantage-{i}"), region, gossip);
        }
        fleet.loopback_references(self.backend_port);
        for (i, spec) in services.iter().enumerate() {
            fleet.document("Service", &format!("s{i}"), spec);
        }
        fleet.text()
    }

    /// Starts a program with `words`, which are separated by spaces, followed by the flags that name `files`.
    pub(super) fn start(&self, name: &str, program: &str, words: &str, files: &[(&str, &Path)]) -> Result<Process> {
        let files = files.iter().flat_map(|(flag, path)| [(*flag).to_owned(), path.display().to_string()]);
        let args = words.split_whitespace().map(str::to_owned).chain(files.filter(|arg| !arg.is_empty())).collect();
        let spec = self.paths.process(name, "", self.paths.program(program)?, args).without_colour();
        self.spawn(&spec)
    }

    /// Replaces a file of the run atomically.
    pub(super) fn write(&self, name: &str, contents: impl AsRef<[u8]>) -> Result<PathBuf> {
        let (part, path) = (self.paths.file("file.part"), self.paths.file(name));
        std::fs::write(&part, contents)?;
        std::fs::rename(part, &path)?;
        Ok(path)
    }

    /// Drains one region of one service.
    pub(super) async fn drain(&self, region: &str, service: usize) -> Result<DrainAnswer> {
        let request = json!({"place": region, "service": format!("s{service}"), "grace_ms": 0, "reason": "benchmark"});
        self.api.post("/v1/drains", &request).await
    }

    pub(super) async fn restore(&self, region: &str, service: usize) -> Result<DrainAnswer> {
        let request = json!({"place": region, "service": format!("s{service}"), "reason": "benchmark"});
        self.api.post("/v1/restores", &request).await
    }
}

/// Serves HTTP/1.1 and HTTP/2.
async fn serve(listener: TcpListener, answered: Arc<AtomicU64>) {
    while let Ok((socket, _)) = listener.accept().await {
        let answered = Arc::clone(&answered);
        let service = hyper::service::service_fn(move |request| {
            answered.fetch_add(1, Ordering::Relaxed);
            respond(request)
        });
        let builder = hyper_util::server::conn::auto::Builder::new(TokioExecutor::new());
        tokio::spawn(async move { builder.serve_connection(TokioIo::new(socket), service).await });
    }
}

async fn respond(
    request: Request<Incoming>,
) -> hyper::Result<Response<impl Body<Data = Bytes, Error: Into<BoxError>>>> {
    let (content_type, body) = (request.headers().get(CONTENT_TYPE).cloned(), Full::new(Bytes::from_static(&BODY)));
    request.into_body().collect().await?;
    // Only gRPC calls have a content type.
    let Some(content_type) = content_type else { return Ok(Response::new(Either::Left(body))) };
    let trailers = HeaderMap::from_iter([(http::HeaderName::from_static("grpc-status"), HeaderValue::from(0))]);
    let frames = [hyper::body::Frame::data(Bytes::from_static(&BODY)), hyper::body::Frame::trailers(trailers)];
    let frames = futures::stream::iter(frames.map(Ok::<_, Infallible>));
    let mut response = Response::new(Either::Right(http_body_util::StreamBody::new(frames)));
    response.headers_mut().insert(CONTENT_TYPE, content_type);
    Ok(response)
}

type BoxError = Box<dyn std::error::Error + Send + Sync>;

/// A memory figure from `/proc/PID/status`, such as `VmRSS`, in MiB.
pub(super) fn memory_mib(process: &Process, field: &str) -> Result<f64> {
    Ok(process.memory_kib(field)? as f64 / 1024.0)
}

/// A row whose value is the median of its samples.
pub(super) fn median_row(id: String, samples: &[f64], unit: &str) -> BenchRow {
    let row = row(id, samples.to_vec(), unit, None);
    BenchRow { value: row.p50.unwrap_or(row.value), ..row }
}

/// The row `ID.of_PEER`: the median of the ratios within each round, which cancels changes in the machine's speed.
pub(super) fn ratio_row(id: &str, ours: &[f64], peer: &str, theirs: &[f64]) -> BenchRow {
    let ratios: Vec<f64> = ours.iter().zip(theirs).map(|(ours, theirs)| ours / theirs).collect();
    let row = median_row(format!("{id}.of_{peer}"), &ratios, "x");
    let peer_value = Some(median_row(String::new(), theirs, "").value);
    BenchRow { peer: Some(peer.to_owned()), peer_value, ratio: Some(row.value), ..row }
}
