//! Clients that find their edge through a resolver, and pollers of the authoritative servers. All record what they see.
//!
//! A client keeps an answer for exactly its TTL, even if the edge fails, and uses its first address. It sends requests
//! at a fixed rate and never retries.

use super::fleet::{CLIENT_RATE, EU_CLASS, EU_CLASS_COUNT, EdgeGroup, LISTENER_PORT, OPEN_CLASS};
use crate::backend::CLASS_HEADER;
use crate::clock::{now_ns, ticks};
use crate::dns::hierarchy::NameServer;
use crate::dns::query::resolve;
use crate::dns::recording::{Client, Outage, RecordedAnswer, RecordedRequest};
use crate::dns::{Answer, Recording, host_of, name_of};
use crate::load::{classify, refusal};
use crate::lock;
use crate::raw::RequestOutcome;
use crate::wait::until_every;
use anyhow::{Context, Result, ensure};
use std::future::ready;
use std::net::Ipv4Addr;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex};
use std::time::Duration;
use tokio::task::JoinSet;
use tokio::time::Instant;
use tokio::time::error::Elapsed;

/// A little longer than the route's timeout, so that a live proxy always responds first.
const REQUEST_TIMEOUT: Duration = Duration::from_millis(2_500);
/// The resolution of the time at which an authoritative server's answers change.
pub const POLL_INTERVAL: Duration = Duration::from_millis(20);
/// Times come from the records, so the waits can look at them rarely.
const CHECK_INTERVAL: Duration = Duration::from_millis(200);
const WAIT_LIMIT: Duration = Duration::from_secs(60);

/// Running clients and pollers. Dropping it ends them.
#[derive(Debug)]
pub struct Traffic {
    shared: Arc<Shared>,
    tasks: JoinSet<()>,
}

#[derive(Debug)]
struct Shared {
    recording: Mutex<Recording>,
    is_stopping: AtomicBool,
    http: reqwest::Client,
}

impl Traffic {
    /// Adds to `recording`, which describes the edges.
    pub(super) fn new(recording: Recording) -> Result<Self> {
        let http = crate::http_client(REQUEST_TIMEOUT)?;
        let shared = Shared { recording: Mutex::new(recording), is_stopping: AtomicBool::new(false), http };
        Ok(Self { shared: Arc::new(shared), tasks: JoinSet::new() })
    }

    /// Starts a client for each class behind one resolver. Their starts are spread over `ttl`.
    pub(super) fn add_clients(&mut self, resolver: &str, address: Ipv4Addr, ttl: Duration) {
        let mut recording = lock(&self.shared.recording);
        for (number, class) in (0_u32..).zip(super::fleet::classes()) {
            let delay = ttl * (number % EU_CLASS_COUNT) / EU_CLASS_COUNT;
            let client = Client { resolver: resolver.to_owned(), class };
            let task = ClientTask {
                index: recording.clients.len(),
                client: client.clone(),
                resolver: address,
                shared: Arc::clone(&self.shared),
            };
            recording.clients.push(client);
            self.tasks.spawn(task.run(delay));
        }
    }

    /// Starts polling `server` for the name of [`EU_CLASS`].
    pub(super) fn add_poller(&mut self, server: NameServer) {
        lock(&self.shared.recording).authorities.push(server.name.clone());
        let shared = Arc::clone(&self.shared);
        self.tasks.spawn(async move {
            let mut ticks = ticks(POLL_INTERVAL);
            while !shared.is_stopping.load(Ordering::Relaxed) {
                ticks.tick().await;
                let result = resolve(server.address, &name_of(EU_CLASS)).await;
                shared.record_answer(&server.name, EU_CLASS, &result);
            }
        });
    }

    pub(super) fn record_outage(&self, outage: Outage) {
        lock(&self.shared.recording).outage = Some(outage);
    }

    /// Waits until `group` serves every client of an EU class.
    pub async fn await_clients_at(&self, group: EdgeGroup) -> Result<()> {
        self.wait(&format!("{} serves the EU clients", group.name), |recording| {
            for (index, client) in recording.clients.iter().enumerate() {
                let serving = recording.serving_group(index);
                let is_expected = serving == Some(group.name) || (client.class == OPEN_CLASS && serving.is_some());
                ensure!(is_expected, "{client:?} was last served by {serving:?}");
            }
            Ok(())
        })
        .await
    }

    /// Waits until the surviving authoritative servers answer without the dead cloud. Returns the milliseconds from the
    /// outage until they did.
    pub async fn await_answers_change(&self) -> Result<i64> {
        let changed = |recording: &Recording| recording.answers_change_ms().context("they have not changed");
        self.wait("the authoritative answers leave the dead cloud", changed).await
    }

    /// Waits until every client is served again after the outage.
    pub async fn await_recovery(&self) -> Result<()> {
        self.wait("every client is served again", |recording| {
            let mut resolvers: Vec<&str> = recording.clients.iter().map(|client| client.resolver.as_str()).collect();
            resolvers.dedup();
            for resolver in resolvers {
                ensure!(recording.recovery_ms(resolver).is_some(), "a client of {resolver} is not");
            }
            Ok(())
        })
        .await
    }

    async fn wait<T>(&self, what: &str, condition: impl Fn(&Recording) -> Result<T>) -> Result<T> {
        let check = || ready(condition(&lock(&self.shared.recording)));
        until_every(CHECK_INTERVAL, what, WAIT_LIMIT, check).await.with_context(|| self.newest_records())
    }

    fn newest_records(&self) -> String {
        let recording = lock(&self.shared.recording);
        let answers: Vec<_> = recording.answers.iter().rev().take(4).collect();
        let unserved: Vec<_> = recording.unserved_requests().into_iter().rev().take(8).collect();
        format!("the newest answers are {answers:?}, and the newest unserved requests {unserved:#?}")
    }

    /// Stops sending, waits for the requests in flight, and returns all records.
    pub async fn stop(self) -> Recording {
        self.shared.is_stopping.store(true, Ordering::Relaxed);
        self.tasks.join_all().await;
        std::mem::take(&mut *lock(&self.shared.recording))
    }
}

impl Shared {
    fn record_answer(&self, source: &str, class: &str, result: &Result<Answer>) {
        let answer = RecordedAnswer {
            t_ns: now_ns(),
            source: source.to_owned(),
            class: class.to_owned(),
            addresses: result.as_ref().map(|answer| answer.addresses.clone()).unwrap_or_default(),
            error: result.as_ref().err().map(|error| format!("{error:#}")),
            is_timeout: result.as_ref().is_err_and(anyhow::Error::is::<Elapsed>),
        };
        lock(&self.recording).answers.push(answer);
    }
}

#[derive(Debug, Clone)]
struct ClientTask {
    /// Position in [`Recording::clients`].
    index: usize,
    client: Client,
    resolver: Ipv4Addr,
    shared: Arc<Shared>,
}

/// The result of a request.
struct Response {
    outcome: RequestOutcome,
    detail: String,
}

impl ClientTask {
    async fn run(self, delay: Duration) {
        tokio::time::sleep(delay).await;
        let mut ticks = ticks(Duration::from_millis(1_000 / CLIENT_RATE));
        let mut requests = JoinSet::new();
        let mut address = None;
        let mut expires = Instant::now();
        while !self.shared.is_stopping.load(Ordering::Relaxed) {
            ticks.tick().await;
            let begun_ns = now_ns();
            if Instant::now() >= expires {
                let result = resolve(self.resolver, &host_of(&self.client.class)).await;
                self.shared.record_answer(&self.client.resolver, &self.client.class, &result);
                address = result.as_ref().ok().and_then(|answer| answer.addresses.first().copied());
                if let (Ok(answer), Some(_)) = (&result, address) {
                    expires = Instant::now() + answer.ttl;
                }
            }
            requests.spawn(self.clone().request(address, begun_ns));
        }
        requests.join_all().await;
    }

    async fn request(self, address: Option<Ipv4Addr>, begun_ns: u64) {
        let failure = |error: anyhow::Error| Response { outcome: RequestOutcome::Failed, detail: format!("{error:#}") };
        let Response { outcome, detail } = self.send(address).await.unwrap_or_else(failure);
        let request = RecordedRequest { client: self.index, begun_ns, done_ns: now_ns(), address, outcome, detail };
        lock(&self.shared.recording).requests.push(request);
    }

    async fn send(&self, address: Option<Ipv4Addr>) -> Result<Response> {
        let address = address.context("the host did not resolve")?;
        let class = self.client.class.as_str();
        let request = self.shared.http.get(format!("http://{address}:{LISTENER_PORT}/"));
        // Proxies select the class by the host. The backends check residency by this header.
        let response = request.header("host", host_of(class)).header(CLASS_HEADER, class).send().await?;
        let status = response.status().as_u16();
        let refusal = refusal(response.headers());
        response.bytes().await?;
        Ok(Response { outcome: classify(status, "", &refusal, false), detail: format!("{status} {refusal}") })
    }
}
