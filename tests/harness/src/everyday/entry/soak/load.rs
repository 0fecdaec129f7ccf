//! The requests, DNS queries and inserts. Nothing is sent twice, and connections outlast the rounds.

use super::fleet::SoakFleet;
use crate::clock::ticks;
use crate::databases::app;
use crate::dns::hierarchy::NameServer;
use crate::dns::{name_of, query};
use crate::everyday::clients::{Clients, TIMEOUT};
use crate::everyday::entry::configuration::{LABEL, name_servers};
use crate::everyday::entry::users::origin;
use crate::everyday::episode::{Cloud, Episode, FleetKind, Proxy, Traffic};
use anyhow::{Context, Result, ensure};
use futures::future::join_all;
use std::cell::Cell;
use std::fmt;
use std::net::SocketAddr;
use std::time::Duration;
use tokio::time::{Instant, timeout};

/// Requests per second.
const NEW_USERS_RATE: u32 = 10;
const RATE_PER_PROXY: u32 = 25;
const QUERY_INTERVAL: Duration = Duration::from_millis(40);
const INSERT_INTERVAL: Duration = Duration::from_millis(200);
/// Shorter than the recovery, so that no connection that a fault broke unnoticed is first used at rest.
const IDLE_TIMEOUT: Duration = Duration::from_secs(5);
const IDS_PER_WRITER: i64 = 1_000_000_000;

/// A request, a query or an insert.
pub(super) struct Attempt {
    /// When it was sent, since the round began.
    pub at: Duration,
    pub error: Option<String>,
}

#[derive(Debug, Default, Clone, Copy)]
pub struct Tally {
    pub sent: usize,
    pub failed: usize,
}

impl Tally {
    pub(super) fn add(&mut self, attempt: &Attempt) {
        self.sent += 1;
        self.failed += usize::from(attempt.error.is_some());
    }
}

impl fmt::Display for Tally {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(out, "{} of {}", self.failed, self.sent)
    }
}

pub(super) fn steady(seed: u64, rate: u32) -> Episode {
    Episode { seed, fleet: FleetKind::DnsName, backends: 2, rate, traffic: Traffic::Plain, events: Vec::new() }
}

pub(super) struct Load<'a> {
    fleet: &'a SoakFleet,
    seed: u64,
    pools: Vec<(Proxy, reqwest::Client)>,
    writers: Vec<Writer>,
}

impl<'a> Load<'a> {
    pub(super) fn new(fleet: &'a SoakFleet, seed: u64) -> Result<Self> {
        let mut load = Self { fleet, seed, pools: Vec::new(), writers: Vec::new() };
        for cloud in Cloud::PERMITTED {
            let proxy = fleet.entry.options.proxy_in(cloud);
            load.pools.push((proxy, fleet.entry.client_of_edge(cloud)?.pool_idle_timeout(IDLE_TIMEOUT).build()?));
            load.writers.push(Writer {
                proxy,
                route: fleet.writer_route(cloud),
                session: None,
                last_id: cloud as i64 * IDS_PER_WRITER,
                acknowledged: Vec::new(),
            });
        }
        Ok(load)
    }

    /// Sends until `round` ends. It then waits for every answer, so that the next fault meets no request of this rest.
    pub(super) async fn during<T>(
        &mut self,
        began: Instant,
        round: impl Future<Output = T>,
    ) -> Result<(T, Vec<Attempt>)> {
        let mut ways = vec!["DNS".to_owned()];
        let mut clients = vec![self.fleet.entry.clients(&steady(self.seed, NEW_USERS_RATE), began)?];
        for (proxy, pool) in &self.pools {
            ways.push(proxy.to_string());
            clients.push(Clients::start_with(&steady(self.seed, RATE_PER_PROXY), pool.clone(), origin(), began));
        }
        let has_ended = Cell::new(false);
        let playing = async {
            let result = round.await;
            has_ended.set(true);
            result
        };
        let writing = join_all(self.writers.iter_mut().map(|writer| writer.run(began, &has_ended)));
        let servers = name_servers(&self.fleet.entry.testbed.network);
        let asking = join_all(servers.iter().map(|server| ask_directly(server, began, &has_ended)));
        let (result, inserts, queries) = tokio::join!(playing, writing, asking);

        let mut attempts: Vec<Attempt> = inserts.into_iter().chain(queries).flatten().collect();
        let finished = join_all(clients.into_iter().map(Clients::finish)).await;
        for (way, requests) in ways.iter().zip(finished) {
            for request in requests? {
                let answer = request.status.map_or_else(|| "no response".to_owned(), |status| status.to_string());
                let error = request.has_failed().then(|| format!("{:?} through {way}: {answer}", request.kind));
                attempts.push(Attempt { at: request.at, error });
            }
        }
        Ok((result, attempts))
    }

    /// Checks that the primary has every row that was acknowledged.
    pub(super) async fn check_rows(&self) -> Result<()> {
        let primary = self.fleet.database.writer().await?;
        for Writer { proxy, acknowledged, .. } in &self.writers {
            let expected = acknowledged.len();
            ensure!(expected > 0, "no insert through {proxy} succeeded");
            let stored = primary.query("select id from written where id = any($1)", &[acknowledged]).await?.len();
            ensure!(stored == expected, "the primary has {stored} of the {expected} rows written through {proxy}");
        }
        Ok(())
    }
}

/// The users share a caching resolver, which asks once in each TTL. That is too rare to show a leak in a DNS server.
async fn ask_directly(server: &NameServer, began: Instant, has_ended: &Cell<bool>) -> Vec<Attempt> {
    let name = name_of(LABEL);
    let mut attempts = Vec::new();
    let mut ticks = ticks(QUERY_INTERVAL);
    while !has_ended.get() {
        ticks.tick().await;
        let at = began.elapsed();
        let error = match query::resolve(server.address, &name).await {
            Ok(answer) if answer.addresses.is_empty() => Some(format!("Query to {}: no address", server.name)),
            Ok(_) => None,
            Err(error) => Some(format!("Query to {}: {error:#}", server.name)),
        };
        attempts.push(Attempt { at, error });
    }
    attempts
}

struct Writer {
    proxy: Proxy,
    route: SocketAddr,
    session: Option<tokio_postgres::Client>,
    last_id: i64,
    acknowledged: Vec<i64>,
}

impl Writer {
    async fn run(&mut self, began: Instant, has_ended: &Cell<bool>) -> Vec<Attempt> {
        let mut attempts = Vec::new();
        let mut ticks = ticks(INSERT_INTERVAL);
        while !has_ended.get() {
            ticks.tick().await;
            let at = began.elapsed();
            let inserted = self.insert().await;
            let error = inserted.err().map(|error| format!("Insert through {}: {error:#}", self.proxy));
            attempts.push(Attempt { at, error });
        }
        attempts
    }

    /// A failure ends the session.
    async fn insert(&mut self) -> Result<()> {
        let session = match self.session.take() {
            Some(session) => session,
            None => app(self.route).await?,
        };
        self.last_id += 1;
        let statement = format!("insert into written values ({})", self.last_id);
        timeout(TIMEOUT, session.batch_execute(&statement)).await.context("no response")??;
        self.acknowledged.push(self.last_id);
        self.session = Some(session);
        Ok(())
    }
}
