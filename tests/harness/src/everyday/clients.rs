//! Sends an episode's requests on schedule, whether or not earlier ones have been answered. Nothing is sent twice.

use super::application::{BROKEN_PATH, READ_PATH, WRITE_PATH};
use super::episode::{Episode, EventKind};
use crate::backend::ID_HEADER;
use crate::lock;
use anyhow::Result;
use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};
use std::collections::BTreeSet;
use std::net::SocketAddr;
use std::sync::{Arc, Mutex};
use std::time::Duration;
use tokio::sync::oneshot;
use tokio::task::{JoinHandle, JoinSet};
use tokio::time::{Instant, sleep_until};

/// A request that takes longer has failed.
pub(super) const TIMEOUT: Duration = Duration::from_secs(5);
const SURGE_FACTOR: u32 = 3;
/// The user of the broken page reloads it this many times at once, and then pauses.
const RELOADS: usize = 3;
const RELOAD_PAUSE_S: u64 = 4;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum RequestKind {
    Read,
    Write,
    BrokenPage,
}

#[derive(Debug, Clone)]
pub(super) struct ClientRequest {
    pub kind: RequestKind,
    /// When it was due, since the clients began.
    pub at: Duration,
    /// `None` without a complete response.
    pub status: Option<u16>,
}

impl ClientRequest {
    /// The broken page is left out, because no proxy can make it succeed.
    pub(super) fn has_failed(&self) -> bool {
        self.kind != RequestKind::BrokenPage && self.status != Some(200)
    }
}

/// The requests that have been sent. A request's id is its index.
#[derive(Debug, Default)]
struct RequestLog {
    requests: Vec<ClientRequest>,
    /// The ids of those that still wait for their response.
    open: BTreeSet<usize>,
}

impl RequestLog {
    fn begin(&mut self, request: ClientRequest) -> usize {
        let id = self.requests.len();
        self.requests.push(request);
        self.open.insert(id);
        id
    }

    fn end(&mut self, id: usize, status: Option<u16>) {
        self.requests[id].status = status;
        self.open.remove(&id);
    }
}

/// Dropping it stops the clients.
#[derive(Debug)]
pub(super) struct Clients {
    stop: oneshot::Sender<()>,
    task: JoinHandle<()>,
    log: Arc<Mutex<RequestLog>>,
}

impl Clients {
    pub(super) fn start(episode: &Episode, proxy: SocketAddr, began: Instant) -> Result<Self> {
        Ok(Self::start_with(episode, crate::http_client(TIMEOUT)?, format!("http://{proxy}"), began))
    }

    pub(super) fn start_with(episode: &Episode, http: reqwest::Client, origin: String, began: Instant) -> Self {
        let (stop, stopped) = oneshot::channel();
        let log = Arc::default();
        let sender = Sender { http, origin, log: Arc::clone(&log) };
        Self { stop, task: tokio::spawn(sender.run(episode.clone(), began, stopped)), log }
    }

    /// The id that the next request will have.
    pub(super) fn next_id(&self) -> usize {
        lock(&self.log).requests.len()
    }

    /// The requests before the oldest that is still open, in the order of their ids.
    pub(super) fn finished(&self) -> Vec<ClientRequest> {
        let log = lock(&self.log);
        let count = log.open.first().copied().unwrap_or(log.requests.len());
        log.requests[..count].to_vec()
    }

    /// Waits for the open requests, and returns all requests in the order of their ids.
    pub(super) async fn finish(self) -> Result<Vec<ClientRequest>> {
        drop(self.stop);
        self.task.await?;
        Ok(std::mem::take(&mut lock(&self.log).requests))
    }
}

#[derive(Clone)]
struct Sender {
    http: reqwest::Client,
    origin: String,
    log: Arc<Mutex<RequestLog>>,
}

impl Sender {
    async fn run(self, episode: Episode, began: Instant, mut stopped: oneshot::Receiver<()>) {
        let mut rng = StdRng::seed_from_u64(episode.seed);
        let mut responses = JoinSet::new();
        for request in (0..).flat_map(|second| schedule(&episode, second, &mut rng)) {
            tokio::select! {
                () = sleep_until(began + request.at) => {}
                _ = &mut stopped => break,
            }
            let kind = request.kind;
            let id = lock(&self.log).begin(request);
            let sender = self.clone();
            responses.spawn(async move {
                let status = sender.send(id, kind).await.ok();
                lock(&sender.log).end(id, status);
            });
        }
        responses.join_all().await;
    }

    async fn send(&self, id: usize, kind: RequestKind) -> reqwest::Result<u16> {
        let request = match kind {
            RequestKind::Read => self.http.get(format!("{}{READ_PATH}", self.origin)),
            RequestKind::Write => self.http.post(format!("{}{WRITE_PATH}", self.origin)).body("one order"),
            RequestKind::BrokenPage => self.http.get(format!("{}{BROKEN_PATH}", self.origin)),
        };
        let response = request.header(ID_HEADER, id).send().await?;
        let status = response.status().as_u16();
        response.bytes().await?;
        Ok(status)
    }
}

/// The requests of one second, at random moments. One in five is a POST.
fn schedule(episode: &Episode, second: u64, rng: &mut StdRng) -> Vec<ClientRequest> {
    let start = Duration::from_secs(second);
    let is_surging = episode.event(EventKind::Surge).is_some_and(|event| event.covers(start));
    let rate = if is_surging { episode.rate * SURGE_FACTOR } else { episode.rate };
    let mut requests = Vec::new();
    for _ in 0..rate {
        let kind = if rng.random_ratio(1, 5) { RequestKind::Write } else { RequestKind::Read };
        let at = start + Duration::from_millis(rng.random_range(0..1_000));
        requests.push(ClientRequest { kind, at, status: None });
    }
    let has_broken_page = episode.event(EventKind::BrokenPage).is_some_and(|event| event.covers(start));
    if has_broken_page && second.is_multiple_of(RELOAD_PAUSE_S) {
        requests.extend(vec![ClientRequest { kind: RequestKind::BrokenPage, at: start, status: None }; RELOADS]);
    }
    requests.sort_by_key(|request| request.at);
    requests
}
