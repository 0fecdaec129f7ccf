//! Sends an episode's requests on schedule, whether or not earlier ones have been answered. Nothing is sent twice.

use super::application::{DELAY_HEADER, ERROR_HEADER, PAUSE_HEADER};
use super::episode::Episode;
use super::traffic::{self, ClientRequest, RequestKind};
use crate::backend::ID_HEADER;
use crate::lock;
use anyhow::Result;
use futures::{StreamExt, TryStreamExt, stream};
use http::Method;
use http::header::COOKIE;
use std::convert::Infallible;
use std::net::SocketAddr;
use std::sync::{Arc, Mutex};
use std::time::Duration;
use tokio::sync::oneshot;
use tokio::task::{JoinHandle, JoinSet};
use tokio::time::{Instant, sleep, sleep_until};

/// A request that takes longer has failed.
pub(super) const TIMEOUT: Duration = Duration::from_secs(5);
/// The same for a kind of request whose user expects to wait.
const SLOW_TIMEOUT: Duration = Duration::from_secs(60);
const UPLOAD_CHUNKS: u32 = 20;
/// The requests of the history that are open at once. The smallest fleet serves them without a queue.
const HISTORY_CONCURRENCY: usize = 2;

/// Dropping it stops the clients.
#[derive(Debug)]
pub(super) struct Clients {
    stop: oneshot::Sender<()>,
    task: JoinHandle<()>,
    /// The requests that have been sent. A request's id is its index.
    log: Arc<Mutex<Vec<ClientRequest>>>,
}

impl Clients {
    pub(super) fn start(episode: &Episode, proxy: SocketAddr, began: Instant) -> Result<Self> {
        Ok(Self::start_with(episode, crate::http_client(TIMEOUT)?, format!("http://{proxy}"), began))
    }

    pub(super) fn start_with(episode: &Episode, http: reqwest::Client, origin: String, began: Instant) -> Self {
        let (stop, stopped) = oneshot::channel();
        let log = Arc::default();
        let sender = Sender { http, origin, began, log: Arc::clone(&log) };
        Self { stop, task: tokio::spawn(sender.run(episode.clone(), stopped)), log }
    }

    /// The id that the next request will have.
    pub(super) fn next_id(&self) -> usize {
        lock(&self.log).len()
    }

    /// The requests before the oldest that is still open, in the order of their ids.
    pub(super) fn finished(&self) -> Vec<ClientRequest> {
        lock(&self.log).iter().take_while(|request| request.ended.is_some()).cloned().collect()
    }

    /// Waits for the open requests, and returns all requests in the order of their ids. Slow kinds would prolong every
    /// episode, so they are cancelled and stay open in the result.
    pub(super) async fn finish(self) -> Result<Vec<ClientRequest>> {
        drop(self.stop);
        self.task.await?;
        Ok(std::mem::take(&mut lock(&self.log)))
    }
}

/// Shows a proxy the application's usual requests, which one in production would know. They are not recorded.
pub(super) async fn send_history(episode: &Episode, proxy: SocketAddr) -> Result<()> {
    let http = crate::http_client(TIMEOUT)?;
    let origin = format!("http://{proxy}");
    let requests: Vec<reqwest::RequestBuilder> =
        traffic::history(episode).iter().map(|request| build(&http, &origin, request)).collect();
    let sending = stream::iter(requests).map(fetch).buffer_unordered(HISTORY_CONCURRENCY);
    let _statuses: Vec<u16> = sending.try_collect().await?;
    Ok(())
}

struct Sender {
    http: reqwest::Client,
    origin: String,
    began: Instant,
    log: Arc<Mutex<Vec<ClientRequest>>>,
}

impl Sender {
    async fn run(self, episode: Episode, mut stopped: oneshot::Receiver<()>) {
        let mut quick = JoinSet::new();
        let mut slow = JoinSet::new();
        for (id, request) in traffic::schedule(episode).enumerate() {
            tokio::select! {
                () = sleep_until(self.began + request.at) => {}
                _ = &mut stopped => break,
            }
            let responses = if request.kind.is_slow() { &mut slow } else { &mut quick };
            let built = build(&self.http, &self.origin, &request).header(ID_HEADER, id);
            lock(&self.log).push(request);
            let log = Arc::clone(&self.log);
            let began = self.began;
            responses.spawn(async move {
                let status = fetch(built).await.ok();
                let mut log = lock(&log);
                log[id].status = status;
                log[id].ended = Some(began.elapsed());
            });
        }
        quick.join_all().await;
        slow.shutdown().await;
    }
}

fn build(http: &reqwest::Client, origin: &str, request: &ClientRequest) -> reqwest::RequestBuilder {
    let method = if request.kind.is_write() { Method::POST } else { Method::GET };
    let mut built = http.request(method, format!("{origin}{}", request.path));
    if let Some(user) = request.user {
        built = built.header(COOKIE, format!("session={user:032x}"));
    }
    if request.kind.is_slow() {
        built = built.timeout(SLOW_TIMEOUT);
    }
    if request.is_error {
        built = built.header(ERROR_HEADER, "true");
    }
    if !request.pause.is_zero() {
        built = built.header(PAUSE_HEADER, request.pause.as_millis().to_string());
    }
    if request.kind == RequestKind::Upload {
        return built.body(upload(request.duration));
    }
    if !request.duration.is_zero() {
        built = built.header(DELAY_HEADER, request.duration.as_millis().to_string());
    }
    if request.kind.is_write() { built.body("one order") } else { built }
}

fn upload(duration: Duration) -> reqwest::Body {
    let chunks = stream::iter(0..UPLOAD_CHUNKS).then(move |_| async move {
        sleep(duration / UPLOAD_CHUNKS).await;
        Ok::<_, Infallible>(vec![0_u8; 1_024])
    });
    reqwest::Body::wrap_stream(chunks)
}

/// Returns the status of a complete response.
async fn fetch(request: reqwest::RequestBuilder) -> reqwest::Result<u16> {
    let response = request.send().await?;
    let status = response.status().as_u16();
    response.bytes().await?;
    Ok(status)
}
