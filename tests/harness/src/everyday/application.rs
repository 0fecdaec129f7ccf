//! One side's backends. They have a limit, queue beyond it, and record their symptoms and each request that
//! reaches them.

use super::episode::Cloud;
use super::traffic::{self, BROKEN_PATH};
use crate::backend::{BackendSpec, ID_HEADER, WorkerPool};
use crate::lock;
use anyhow::{Context, Result};
use bytes::Bytes;
use futures::{StreamExt, stream};
use http::header::CONTENT_LENGTH;
use http::request::Parts;
use http::{Method, Request, Response, StatusCode};
use http_body_util::combinators::UnsyncBoxBody;
use http_body_util::{BodyExt, Full, StreamBody};
use hyper::body::{Frame, Incoming};
use hyper_util::rt::TokioIo;
use std::collections::BTreeMap;
use std::io;
use std::net::SocketAddr;
use std::sync::{Arc, Mutex};
use std::time::Duration;
use tokio::net::{TcpListener, TcpSocket};
use tokio::sync::watch;
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep, sleep_until};

pub(super) const HEALTH_PATH: &str = "/healthz";
/// The response takes this many milliseconds.
pub(super) const DELAY_HEADER: &str = "x-stage-delay";
/// The whole backend stops for this many milliseconds.
pub(super) const PAUSE_HEADER: &str = "x-stage-pause";
/// The response is a 500.
pub(super) const ERROR_HEADER: &str = "x-stage-error";
const WORKERS: usize = 2;
const SERVICE_MS: u64 = 15;
pub(super) const SERVICE_TIME: Duration = Duration::from_millis(SERVICE_MS);
/// A busy backend starts a request this often, which allows 125 a second. A worker rests for a millisecond after each.
pub(super) const SPACING: Duration = Duration::from_millis((SERVICE_MS + 1) / WORKERS as u64);
const SLOW_DELAY: Duration = Duration::from_millis(1_500);
/// A body is cut this long after its start, so that the proxy has passed the headers on.
const CUT_DELAY: Duration = Duration::from_millis(20);

type Body = UnsyncBoxBody<Bytes, io::Error>;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Symptom {
    /// The process is dead: connections close, and new ones are refused.
    Refuses,
    /// Health checks hang too.
    Hangs,
    /// Health checks pass.
    HangsRequests,
    Slow,
    /// With 503.
    FailsRequests,
    /// With 500.
    ReturnsErrors,
    FailsWrites,
    /// The connection closes in the middle of a 200.
    CutsBodies,
    FailsHealthCheck(StatusCode),
}

impl Symptom {
    pub(super) fn fails_reads(self) -> bool {
        !matches!(self, Self::Slow | Self::FailsWrites | Self::FailsHealthCheck(_))
    }

    pub(super) fn fails_writes(self) -> bool {
        self == Self::FailsWrites || self.fails_reads()
    }
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Scope {
    Everywhere,
    Cloud(Cloud),
    Backend(SocketAddr),
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Backend {
    pub cloud: Cloud,
    pub address: SocketAddr,
}

/// A client's request that reached a backend.
#[derive(Debug, Clone, Copy)]
pub(super) struct Arrival {
    /// Its index among the clients' requests.
    pub request: usize,
    pub cloud: Cloud,
}

/// A backend's symptoms, until its next record.
#[derive(Debug, Clone)]
pub(super) struct Condition {
    pub backend: Backend,
    pub since: Instant,
    pub symptoms: Vec<Symptom>,
}

/// The active symptoms. Overlapping events may add the same one twice.
#[derive(Debug, Default)]
struct Symptoms(Vec<(Scope, Symptom)>);

impl Symptoms {
    fn of(&self, backend: Backend) -> Vec<Symptom> {
        let scopes = [Scope::Everywhere, Scope::Cloud(backend.cloud), Scope::Backend(backend.address)];
        self.0.iter().filter(|(scope, _)| scopes.contains(scope)).map(|(_, symptom)| *symptom).collect()
    }
}

#[derive(Debug, Default)]
pub(super) struct Application {
    symptoms: watch::Sender<Symptoms>,
    arrivals: Arc<Mutex<Vec<Arrival>>>,
    conditions: Arc<Mutex<Vec<Condition>>>,
    running: Mutex<BTreeMap<Backend, JoinSet<Result<()>>>>,
}

/// Ends a symptom when it is dropped.
#[must_use]
pub(super) struct Injection {
    symptoms: watch::Sender<Symptoms>,
    entry: (Scope, Symptom),
}

impl Drop for Injection {
    fn drop(&mut self) {
        self.symptoms.send_modify(|Symptoms(active)| {
            if let Some(index) = active.iter().position(|entry| *entry == self.entry) {
                active.remove(index);
            }
        });
    }
}

impl Application {
    /// Starts a backend, unless it runs already.
    pub(super) fn start(&self, backend: Backend) {
        let mut running = lock(&self.running);
        let task = running.entry(backend).or_default();
        if task.is_empty() {
            let workers =
                WorkerPool::new(&BackendSpec { workers: WORKERS, service_ms: SERVICE_MS, ..BackendSpec::default() });
            let server = Arc::new(Server {
                backend,
                workers,
                symptoms: self.symptoms.subscribe(),
                paused_until: Mutex::default(),
                arrivals: Arc::clone(&self.arrivals),
                conditions: Arc::clone(&self.conditions),
            });
            task.spawn(Arc::clone(&server).record_conditions());
            task.spawn(server.run());
        }
    }

    pub(super) fn stop(&self, backend: Backend) {
        lock(&self.running).remove(&backend);
        lock(&self.conditions).push(Condition { backend, since: Instant::now(), symptoms: vec![Symptom::Refuses] });
    }

    pub(super) fn backends_in(&self, cloud: Cloud) -> Vec<Backend> {
        lock(&self.running).keys().copied().filter(|backend| backend.cloud == cloud).collect()
    }

    pub(super) fn inject(&self, scope: Scope, symptom: Symptom) -> Injection {
        self.symptoms.send_modify(|Symptoms(active)| active.push((scope, symptom)));
        Injection { symptoms: self.symptoms.clone(), entry: (scope, symptom) }
    }

    pub(super) fn arrivals(&self) -> Vec<Arrival> {
        lock(&self.arrivals).clone()
    }

    pub(super) fn conditions(&self) -> Vec<Condition> {
        lock(&self.conditions).clone()
    }

    /// Fails if a backend could not listen, which would otherwise count against its proxy.
    pub(super) fn check_running(&self) -> Result<()> {
        lock(&self.running).values_mut().filter_map(JoinSet::try_join_next).try_for_each(|ended| ended?)
    }
}

struct Server {
    backend: Backend,
    workers: WorkerPool,
    symptoms: watch::Receiver<Symptoms>,
    paused_until: Mutex<Option<Instant>>,
    arrivals: Arc<Mutex<Vec<Arrival>>>,
    conditions: Arc<Mutex<Vec<Condition>>>,
}

impl Server {
    async fn record_conditions(self: Arc<Self>) -> Result<()> {
        let mut changes = self.symptoms.clone();
        loop {
            let symptoms = changes.borrow_and_update().of(self.backend);
            lock(&self.conditions).push(Condition { backend: self.backend, since: Instant::now(), symptoms });
            changes.changed().await?;
        }
    }

    async fn run(self: Arc<Self>) -> Result<()> {
        loop {
            self.wait_until(|symptoms| !symptoms.contains(&Symptom::Refuses)).await?;
            let socket = TcpSocket::new_v4()?;
            socket.set_reuseaddr(true)?;
            socket.set_nodelay(true)?;
            socket
                .bind(self.backend.address)
                .with_context(|| format!("a backend cannot listen on {}", self.backend.address))?;
            tokio::select! {
                result = self.accept(socket.listen(4096)?) => result?,
                result = self.wait_until(|symptoms| symptoms.contains(&Symptom::Refuses)) => result?,
            }
        }
    }

    async fn wait_until(&self, condition: fn(&[Symptom]) -> bool) -> Result<()> {
        self.symptoms.clone().wait_for(|symptoms| condition(&symptoms.of(self.backend))).await?;
        Ok(())
    }

    /// Dropping the future closes every connection.
    async fn accept(self: &Arc<Self>, listener: TcpListener) -> Result<()> {
        let mut connections = JoinSet::new();
        loop {
            let (socket, _) = listener.accept().await?;
            while connections.try_join_next().is_some() {}
            let server = Arc::clone(self);
            let service = hyper::service::service_fn(move |request| Arc::clone(&server).respond(request));
            connections
                .spawn(hyper::server::conn::http1::Builder::new().serve_connection(TokioIo::new(socket), service));
        }
    }

    async fn respond(self: Arc<Self>, request: Request<Incoming>) -> Result<Response<Body>> {
        let (head, body) = request.into_parts();
        body.collect().await?;
        let arrived = Instant::now();
        if let Some(id) = head.headers.get(ID_HEADER) {
            lock(&self.arrivals).push(Arrival { request: id.to_str()?.parse()?, cloud: self.backend.cloud });
        }
        self.wait_out_pause(&head).await?;
        self.wait_until(|symptoms| !symptoms.contains(&Symptom::Hangs)).await?;
        let path = head.uri.path();
        if path != HEALTH_PATH {
            self.wait_until(|symptoms| !symptoms.contains(&Symptom::HangsRequests)).await?;
        }
        let symptoms = self.symptoms.borrow().of(self.backend);
        if symptoms.contains(&Symptom::Slow) {
            sleep(SLOW_DELAY).await;
        }
        let status = match path {
            HEALTH_PATH => health_status(&symptoms),
            BROKEN_PATH => StatusCode::INTERNAL_SERVER_ERROR,
            _ if traffic::is_served(path) => self.work(&head, &symptoms, arrived).await?,
            _ => StatusCode::NOT_FOUND,
        };
        let text = Bytes::from(self.backend.cloud.provider());
        let response = Response::builder().status(status);
        if path != HEALTH_PATH && status == StatusCode::OK && symptoms.contains(&Symptom::CutsBodies) {
            return Ok(response.header(CONTENT_LENGTH, 2 * text.len()).body(cut_after(text))?);
        }
        Ok(response.body(Full::new(text).map_err(io::Error::other).boxed_unsync())?)
    }

    /// Waits for the pause that this request or an earlier one has started.
    async fn wait_out_pause(&self, head: &Parts) -> Result<()> {
        if let Some(pause) = duration_in(head, PAUSE_HEADER)? {
            *lock(&self.paused_until) = Some(Instant::now() + pause);
        }
        let paused_until = *lock(&self.paused_until);
        if let Some(end) = paused_until {
            sleep_until(end).await;
        }
        Ok(())
    }

    async fn work(&self, head: &Parts, symptoms: &[Symptom], arrived: Instant) -> Result<StatusCode> {
        if symptoms.contains(&Symptom::FailsRequests) || !self.workers.work().await {
            return Ok(StatusCode::SERVICE_UNAVAILABLE);
        }
        let is_failing_write = head.method == Method::POST && symptoms.contains(&Symptom::FailsWrites);
        if is_failing_write || symptoms.contains(&Symptom::ReturnsErrors) {
            return Ok(StatusCode::INTERNAL_SERVER_ERROR);
        }
        // A slow request waits for something else, and holds no worker meanwhile.
        if let Some(delay) = duration_in(head, DELAY_HEADER)? {
            sleep_until(arrived + delay).await;
        }
        Ok(if head.headers.contains_key(ERROR_HEADER) { StatusCode::INTERNAL_SERVER_ERROR } else { StatusCode::OK })
    }
}

fn duration_in(head: &Parts, header: &str) -> Result<Option<Duration>> {
    let Some(value) = head.headers.get(header) else { return Ok(None) };
    Ok(Some(Duration::from_millis(value.to_str()?.parse()?)))
}

/// A body whose error makes the server close the connection.
fn cut_after(start: Bytes) -> Body {
    let cut = stream::once(async {
        sleep(CUT_DELAY).await;
        Err(io::Error::other("the body is cut"))
    });
    StreamBody::new(stream::iter([Ok(Frame::data(start))]).chain(cut)).boxed_unsync()
}

fn health_status(symptoms: &[Symptom]) -> StatusCode {
    for symptom in symptoms {
        if let Symptom::FailsHealthCheck(status) = symptom {
            return *status;
        }
    }
    StatusCode::OK
}
