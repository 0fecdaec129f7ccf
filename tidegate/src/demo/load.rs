//! The demo's clients. They send at a fixed rate, never retry, and record what each request got.

use crate::dev::backend::{GREETING, NUMBER_HEADER};
use crate::failure::Failure;
use crate::init::{ORDER_PATH, PUBLIC_PATH};
use futures::StreamExt;
use futures::stream::FuturesOrdered;
use std::time::Duration;
use tidegate_identity::error_chain;
use tokio::sync::mpsc;
use tokio::task::JoinSet;
use tokio::time::{Instant, MissedTickBehavior};

/// Half of these requests are orders.
pub(super) const REQUESTS_PER_SECOND: u32 = 50;
const REQUEST_TIMEOUT: Duration = Duration::from_secs(10);
/// Finished requests that the scenario has not read yet. The clients pause while the queue is full.
const QUEUE_MAX: usize = 4096;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum RequestKind {
    /// Restricted to the permitted countries.
    Order,
    /// May be served anywhere.
    Public,
}

impl RequestKind {
    pub(super) fn of(number: usize) -> Self {
        if number.is_multiple_of(2) { Self::Order } else { Self::Public }
    }
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) enum Outcome {
    /// The region that the answer names.
    ServedBy(String),
    Failed(String),
}

#[derive(Debug, Clone)]
pub(super) struct Request {
    pub(super) number: usize,
    pub(super) sent: Instant,
    pub(super) finished: Instant,
    pub(super) outcome: Outcome,
}

impl Request {
    pub(super) fn is_order(&self) -> bool {
        RequestKind::of(self.number) == RequestKind::Order
    }

    pub(super) fn is_served_by(&self, region: &str) -> bool {
        matches!(&self.outcome, Outcome::ServedBy(server) if server == region)
    }
}

/// Dropping this stops the clients.
pub(super) struct Load {
    client: ProxyClient,
    tasks: JoinSet<()>,
}

impl Load {
    pub(super) fn new(port: u16) -> Result<Self, Failure> {
        // The requests are plain HTTP, so a machine without CA certificates will do.
        let builder = reqwest::Client::builder().tls_certs_only([]).no_proxy().retry(reqwest::retry::never());
        let http = builder.timeout(REQUEST_TIMEOUT).build();
        let http = http.map_err(|error| Failure::new(format!("cannot create an HTTP client: {error}"), ""))?;
        Ok(Self { client: ProxyClient { http, port }, tasks: JoinSet::new() })
    }

    /// Starts sending. Finished requests arrive in the order in which they were sent. Once the receiver is dropped, the
    /// load goes on without numbers, so that the backends' logs stop growing.
    pub(super) fn start(&mut self) -> mpsc::Receiver<Request> {
        let (sender, receiver) = mpsc::channel(QUEUE_MAX);
        self.tasks.spawn(self.client.clone().send_steadily(sender));
        receiver
    }
}

#[derive(Clone)]
struct ProxyClient {
    http: reqwest::Client,
    port: u16,
}

impl ProxyClient {
    async fn send_steadily(self, finished: mpsc::Sender<Request>) {
        let mut ticks = tokio::time::interval(Duration::from_secs(1) / REQUESTS_PER_SECOND);
        ticks.set_missed_tick_behavior(MissedTickBehavior::Skip);
        let mut in_flight = FuturesOrdered::new();
        let mut number = 0;
        loop {
            tokio::select! {
                _ = ticks.tick() => {
                    in_flight.push_back(self.send(number, !finished.is_closed()));
                    number += 1;
                }
                Some(request) = in_flight.next() => {
                    let _ = finished.send(request).await;
                }
            }
        }
    }

    async fn send(&self, number: usize, is_recorded: bool) -> Request {
        let path = match RequestKind::of(number) {
            RequestKind::Order => ORDER_PATH,
            RequestKind::Public => PUBLIC_PATH,
        };
        let mut request = self.http.get(format!("http://127.0.0.1:{}{path}", self.port));
        if is_recorded {
            request = request.header(NUMBER_HEADER, number);
        }
        let sent = Instant::now();
        let outcome = outcome_of(request).await.unwrap_or_else(|error| Outcome::Failed(error_chain(&error)));
        Request { number, sent, finished: Instant::now(), outcome }
    }
}

async fn outcome_of(request: reqwest::RequestBuilder) -> reqwest::Result<Outcome> {
    let response = request.send().await?;
    let status = response.status();
    let body = response.text().await?;
    Ok(match body.trim_end().strip_prefix(GREETING) {
        Some(region) if status.is_success() => Outcome::ServedBy(region.to_owned()),
        Some(_) | None => Outcome::Failed(format!("HTTP {status}")),
    })
}
