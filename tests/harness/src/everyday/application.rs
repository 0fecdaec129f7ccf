//! One side's backends. They have a limit, queue beyond it, and record each request that reaches them.

use super::episode::Cloud;
use crate::backend::{BackendSpec, ID_HEADER, WorkerPool};
use crate::lock;
use anyhow::{Context, Result};
use bytes::Bytes;
use http::{Method, Request, Response, StatusCode};
use http_body_util::{BodyExt, Full};
use hyper::body::Incoming;
use hyper_util::rt::TokioIo;
use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::sync::{Arc, Mutex};
use std::time::Duration;
use tokio::net::{TcpListener, TcpSocket};
use tokio::sync::watch;
use tokio::task::JoinSet;

pub(super) const HEALTH_PATH: &str = "/healthz";
pub(super) const READ_PATH: &str = "/";
pub(super) const WRITE_PATH: &str = "/orders";
pub(super) const BROKEN_PATH: &str = "/broken";
/// Together these allow 125 requests a second.
const WORKERS: usize = 2;
const SERVICE_MS: u64 = 15;
const SLOW_DELAY: Duration = Duration::from_millis(1_500);

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Symptom {
    /// The process is dead: connections close, and new ones are refused.
    Refuses,
    Hangs,
    Slow,
    FailsRequests,
    FailsWrites,
    FailsHealthCheck(StatusCode),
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
            let server =
                Server { backend, workers, symptoms: self.symptoms.subscribe(), arrivals: Arc::clone(&self.arrivals) };
            task.spawn(Arc::new(server).run());
        }
    }

    pub(super) fn stop(&self, backend: Backend) {
        lock(&self.running).remove(&backend);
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

    /// Fails if a backend could not listen, which would otherwise count against its proxy.
    pub(super) fn check_running(&self) -> Result<()> {
        lock(&self.running).values_mut().filter_map(JoinSet::try_join_next).try_for_each(|ended| ended?)
    }
}

struct Server {
    backend: Backend,
    workers: WorkerPool,
    symptoms: watch::Receiver<Symptoms>,
    arrivals: Arc<Mutex<Vec<Arrival>>>,
}

impl Server {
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

    async fn respond(self: Arc<Self>, request: Request<Incoming>) -> Result<Response<Full<Bytes>>> {
        let (head, body) = request.into_parts();
        body.collect().await?;
        if let Some(id) = head.headers.get(ID_HEADER) {
            lock(&self.arrivals).push(Arrival { request: id.to_str()?.parse()?, cloud: self.backend.cloud });
        }
        self.wait_until(|symptoms| !symptoms.contains(&Symptom::Hangs)).await?;
        let symptoms = self.symptoms.borrow().of(self.backend);
        if symptoms.contains(&Symptom::Slow) {
            tokio::time::sleep(SLOW_DELAY).await;
        }
        let status = match head.uri.path() {
            HEALTH_PATH => health_status(&symptoms),
            READ_PATH | WRITE_PATH => self.work(&head.method, &symptoms).await,
            BROKEN_PATH => StatusCode::INTERNAL_SERVER_ERROR,
            _ => StatusCode::NOT_FOUND,
        };
        Ok(Response::builder().status(status).body(Full::from(self.backend.cloud.provider()))?)
    }

    async fn work(&self, method: &Method, symptoms: &[Symptom]) -> StatusCode {
        if symptoms.contains(&Symptom::FailsRequests) || !self.workers.work().await {
            StatusCode::SERVICE_UNAVAILABLE
        } else if method == Method::POST && symptoms.contains(&Symptom::FailsWrites) {
            StatusCode::INTERNAL_SERVER_ERROR
        } else {
            StatusCode::OK
        }
    }
}

fn health_status(symptoms: &[Symptom]) -> StatusCode {
    for symptom in symptoms {
        if let Symptom::FailsHealthCheck(status) = symptom {
            return *status;
        }
    }
    StatusCode::OK
}
