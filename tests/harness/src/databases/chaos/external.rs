//! Rounds on a database that its owner promotes, with clients that write through a proxy's route.

use super::tally::Tally;
use crate::databases::load::Session;
use crate::databases::proxy::{Routes, start_edge};
use crate::databases::{
    DATABASE, DatabaseTestbed, EUROPE, ExternalPostgres, PRIMARY, STANDBY, TestDatabase, TestDatabaseSpec, WriteLoad,
    app, fleet, now_ns,
};
use crate::fleet_builder::yaml_document;
use crate::process::Process;
use anyhow::{Context, Result};
use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};
use serde_json::json;
use std::net::SocketAddr;
use std::time::Duration;
use tokio::time::sleep;
use tokio_postgres::Client;

/// As long as the restart of a managed database often takes.
const DOWNTIME: Duration = Duration::from_secs(12);

/// What else fails while the writer is down.
#[derive(Debug, Clone, Copy)]
pub enum Meanwhile {
    Nothing,
    ServerRestarts,
    StoreIsDown,
    ProxyRestarts,
}

/// A session that asks the server which member it is.
struct RoutedSession(Client);

impl Session for RoutedSession {
    async fn open(at: SocketAddr) -> Result<(Self, Option<usize>)> {
        let client = app(at).await?;
        let member = client.query_one("show cluster_name", &[]).await?.get::<_, String>(0).parse()?;
        Ok((Self(client), Some(member)))
    }

    async fn run(&mut self, statement: String) -> bool {
        self.0.run(statement).await
    }

    fn has_ended(&self) -> bool {
        self.0.has_ended()
    }
}

/// An external database with the members `a` and `b`, behind `edge-proxy` and under load.
#[derive(Debug)]
pub struct RoutedExternal {
    pub load: WriteLoad,
    pub postgres: ExternalPostgres,
    pub routes: Routes,
    proxy: Process,
    /// When the owner began to promote `b`.
    promoted_ns: Option<u64>,
    /// The servers and their store.
    pub control: TestDatabase<()>,
}

impl RoutedExternal {
    pub async fn start(postgres: ExternalPostgres) -> Result<Self> {
        let testbed = DatabaseTestbed::on_loopback()?;
        let routes = Routes::free(&testbed)?;
        let member = |name: &str, number: usize| json!({ "name": name, "number": number, "region": EUROPE[number].name, "writer": postgres.address(number) });
        let spec = json!({
            "engine": "external",
            "class": "payroll/eu",
            "poll": { "protocol": "postgresql", "user": ExternalPostgres::POLLING_ROLE, "plaintext": true },
            "routes": { "writer": routes.writer, "reader": routes.reader },
            "members": [member("a", PRIMARY), member("b", STANDBY)],
        });
        std::fs::write(fleet::database_file(&testbed), yaml_document("Database", DATABASE, &spec))?;
        let mut control = TestDatabase::without_members(testbed, &TestDatabaseSpec::default(), Vec::new()).await?;
        control.start_servers()?;
        let proxy = start_edge(&control.testbed, &control.servers[0], routes)?;
        let load = WriteLoad::of::<RoutedSession>([routes.writer]);
        let this = Self { load, postgres, routes, proxy, promoted_ns: None, control };
        this.await_writes().await?;
        Ok(this)
    }

    fn writer(&self) -> usize {
        if self.promoted_ns.is_some() { STANDBY } else { PRIMARY }
    }

    /// Waits until the right member acknowledges writes through the route.
    pub async fn await_writes(&self) -> Result<()> {
        let from_ns = now_ns() + 2_000_000_000;
        if let Err(error) = self.load.first(|ack| ack.member == self.writer() && ack.sent_ns > from_ns).await {
            let shown = self.control.coordinator().await;
            return Err(error).with_context(|| format!("{shown:?}\n{}", self.control.testbed.log_tail("server-0")));
        }
        Ok(())
    }

    /// Stops the writer for a while, and promotes nothing.
    pub async fn restart_writer(&mut self, meanwhile: Meanwhile) -> Result<()> {
        self.postgres.kill(self.writer());
        self.begin(meanwhile).await;
        sleep(DOWNTIME / 4).await;
        self.end(meanwhile).await?;
        sleep(DOWNTIME).await;
        self.postgres.restart(self.writer()).await?;
        self.await_writes().await
    }

    /// Kills `a` and promotes `b`. Once the route has followed, `a` returns writable with its old data.
    pub async fn replace_writer(&mut self, meanwhile: Meanwhile) -> Result<()> {
        self.postgres.kill(PRIMARY);
        self.begin(meanwhile).await;
        self.promoted_ns = Some(now_ns());
        self.postgres.promote(STANDBY).await?;
        sleep(DOWNTIME / 4).await;
        self.end(meanwhile).await?;
        self.await_writes().await?;
        self.postgres.restart(PRIMARY).await?;
        self.await_writes().await
    }

    async fn begin(&mut self, meanwhile: Meanwhile) {
        match meanwhile {
            Meanwhile::Nothing => {}
            Meanwhile::ServerRestarts => self.control.servers[0].kill().await,
            Meanwhile::StoreIsDown => self.control.store.kill(0).await,
            Meanwhile::ProxyRestarts => self.proxy.kill().await,
        }
    }

    async fn end(&mut self, meanwhile: Meanwhile) -> Result<()> {
        match meanwhile {
            Meanwhile::Nothing => {}
            Meanwhile::ServerRestarts => self.control.servers[0].start()?,
            Meanwhile::StoreIsDown => self.control.restart_store(&[0]).await?,
            Meanwhile::ProxyRestarts => {
                self.proxy = start_edge(&self.control.testbed, &self.control.servers[0], self.routes)?;
            }
        }
        Ok(())
    }

    /// The rows that `b` acknowledged before its promotion, or `a` after it.
    #[must_use]
    pub fn stale_writes(&self) -> usize {
        let promoted_ns = self.promoted_ns.unwrap_or(u64::MAX);
        let acks = self.load.acks();
        let too_late = acks.iter().filter(|ack| ack.member == PRIMARY && ack.sent_ns > promoted_ns);
        let too_early = acks.iter().filter(|ack| ack.member == STANDBY && ack.acked_ns < promoted_ns);
        too_late.chain(too_early).count()
    }
}

/// The owner replaces the writer in the middle episode. In each other one, the writer only restarts.
pub(super) async fn play(seed: u64, episodes: usize, tally: &mut Tally) -> Result<()> {
    const ALL: [Meanwhile; 4] =
        [Meanwhile::Nothing, Meanwhile::ServerRestarts, Meanwhile::StoreIsDown, Meanwhile::ProxyRestarts];
    let postgres = if seed % 2 == 1 {
        ExternalPostgres::start_with_subscriber().await?
    } else {
        ExternalPostgres::start().await?
    };
    let mut database = RoutedExternal::start(postgres).await?;
    let mut random = StdRng::seed_from_u64(seed);
    for episode in 0..episodes {
        let meanwhile = ALL[random.random_range(0..ALL.len())];
        let result = if episode == episodes / 2 {
            tally.history.push(format!("b replaces a; meanwhile: {meanwhile:?}"));
            tally.promotions += 1;
            database.replace_writer(meanwhile).await
        } else {
            tally.history.push(format!("the writer restarts; meanwhile: {meanwhile:?}"));
            database.restart_writer(meanwhile).await
        };
        tally.acknowledged = database.load.acks().len();
        tally.stale_writes = database.stale_writes();
        result?;
    }
    Ok(())
}
