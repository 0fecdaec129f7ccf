//! Clients of a real database behind a real Envoy and a real edge, each connected to a different server.

use crate::databases::fault_test::{DATABASE_PERMITS, switch_over};
use anyhow::{Context, Result, ensure};
use nix::sys::signal::Signal;
use std::net::SocketAddr;
use tidegate_api::DatabaseLine;
use tidegate_e2e::process::envoy;
use tidegate_e2e::{Process, skip, until};
use tidegate_harness::databases::proxy::{Routes, start_edge, start_envoy};
use tidegate_harness::databases::{
    ALL_PROCESSES, DatabaseTestbed, TIMEOUT, TestDatabase, TestDatabaseSpec, WriteLoad, app, now_ns,
};
use tokio::net::TcpStream;
use tokio_postgres::error::SqlState;
use tokio_postgres::{Client, NoTls};

const ENVOY: usize = 0;
const EDGE: usize = 1;

struct Proxied {
    proxies: [Process; 2],
    routes: [Routes; 2],
    /// Writes through both proxies.
    load: WriteLoad,
    /// The server that Envoy is connected to.
    follower: usize,
    db: TestDatabase,
}

impl Proxied {
    /// Waits until a row sent after `since_ns` is acknowledged through each proxy. Returns the milliseconds that took.
    async fn writes_after(&self, since_ns: u64) -> Result<[u64; 2]> {
        let first = |proxy| self.load.first(move |ack| ack.member == proxy && ack.sent_ns > since_ns);
        Ok([first(ENVOY).await?, first(EDGE).await?].map(|ack| (ack.acked_ns - since_ns) / 1_000_000))
    }

    async fn await_route_acks(&self) -> Result<DatabaseLine> {
        self.db.wait_for("both proxies acknowledge", |line| line.routes.concat().contains("by 2 of 2 proxies")).await
    }
}

/// Runs a scenario, then checks that every row acknowledged through a proxy exists.
async fn run_scenario(scenario: impl AsyncFnOnce(&mut Proxied) -> Result<()>) -> Result<()> {
    let _permit = DATABASE_PERMITS.acquire().await?;
    let testbed = DatabaseTestbed::on_loopback()?;
    if !TestDatabase::is_available() || envoy().is_none() {
        return skip("PostgreSQL, etcd and Envoy are required: run `cargo xtask setup`");
    }
    let routes = [Routes::free(&testbed)?, Routes::free(&testbed)?];
    let spec = TestDatabaseSpec { servers: 2, routes: Some(routes[ENVOY]), ..TestDatabaseSpec::default() };
    let db = TestDatabase::start(testbed, &spec).await?;
    let follower = 1 - until("a server is coordinator", TIMEOUT, || db.coordinator()).await?.0;
    let envoy = start_envoy(&db.testbed, &db.servers[follower]).await?;
    let edge = start_edge(&db.testbed, &db.servers[1 - follower], routes[EDGE])?;
    let mut all =
        Proxied { proxies: [envoy, edge], routes, load: WriteLoad::start(routes.map(|r| r.writer)), follower, db };
    let outcome = async {
        all.writes_after(0).await?;
        all.await_route_acks().await?;
        scenario(&mut all).await?;
        let lost = all.load.lost(&session(routes[ENVOY].writer).await?).await?;
        ensure!(lost.is_empty(), "lost: {lost:?}");
        Ok(())
    };
    outcome.await.with_context(|| all.db.logs() + &all.db.testbed.log("envoy-1") + &all.db.testbed.log("edge-1"))
}

async fn session(route: SocketAddr) -> Result<Client> {
    until("a client is accepted", TIMEOUT, || app(route)).await
}

async fn reads_at_a_standby(route: SocketAddr) -> Result<()> {
    until("a reader reaches a standby", TIMEOUT, || async {
        ensure!(app(route).await?.query_one("select pg_is_in_recovery()", &[]).await?.get::<_, bool>(0));
        Ok(())
    })
    .await
}

/// A proxy picks a standby for each connection, and a cancel request is a connection of its own.
async fn cancels_reach_their_standby(route: SocketAddr) -> Result<()> {
    reads_at_a_standby(route).await?;
    for _ in 0..6 {
        let client = session(route).await?;
        let cancel = async {
            // The statement holds this lock once it runs.
            until("the statement runs", TIMEOUT, || async {
                let held = "select from pg_locks where locktype = 'advisory'";
                Ok(app(route).await?.query_one(held, &[]).await?)
            })
            .await?;
            anyhow::Ok(client.cancel_token().cancel_query(NoTls).await?)
        };
        let (slept, cancelled) =
            tokio::join!(client.batch_execute("select pg_advisory_xact_lock(1), pg_sleep(30)"), cancel);
        cancelled?;
        ensure!(slept.is_err_and(|error| error.code() == Some(&SqlState::QUERY_CANCELED)), "the cancel was lost");
    }
    Ok(())
}

/// Whether the report has entries containing these fragments, in this order.
fn timeline_contains(line: &DatabaseLine, fragments: &[&str]) -> bool {
    let mut entries = line.timeline.iter();
    fragments.iter().all(|fragment| entries.any(|entry| entry.text.contains(fragment)))
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn loss_of_region_and_primary_appears_in_one_report() -> Result<()> {
    run_scenario(async |all| {
        until("the plan predicts the promotion", TIMEOUT, || async {
            let plan = all.db.tidegate(&["plan", "--lose", "aws"]).await?;
            ensure!(plan.contains("payroll loses its primary pg-a; pg-b or pg-c would be promoted"), "{plan}");
            Ok(())
        })
        .await?;
        let idle = [session(all.routes[ENVOY].writer).await?, session(all.routes[EDGE].writer).await?];
        // Pause rather than kill it: its sockets stay open, so only the proxies can end the sessions.
        all.db.members[0].signal(ALL_PROCESSES, Signal::SIGSTOP);
        all.db.fleet.endpoints[0].kill().await;
        let lost_ns = now_ns();
        all.db.wait_for("it is fenced", |line| line.epoch > 1).await?;
        let fenced_ns = now_ns();
        let [envoy, edge] = all.writes_after(fenced_ns).await?.map(|ms| ms + (fenced_ns - lost_ns) / 1_000_000);
        eprintln!("first commit after {envoy} ms through Envoy, {edge} ms through the edge");
        let cut = || async { idle.iter().all(Client::is_closed).then_some(()).context("one is open") };
        until("sessions to the old primary are cut", TIMEOUT, cut).await?;
        for routes in all.routes {
            reads_at_a_standby(routes.reader).await?;
        }
        let failover = ["is fencing", "fence: lease-waited-out", "the writer route leads to", "is rebuilding"];
        let is_complete = |line: &DatabaseLine| {
            timeline_contains(line, &failover)
                && timeline_contains(line, &["to down"])
                && timeline_contains(line, &["safety (", "edges accepted"])
        };
        all.db.wait_for("the report is complete", is_complete).await?;
        let report = all.db.tidegate(&["explain", "database", "payroll"]).await?;
        ensure!(report.contains("traffic, generation") && report.contains("is routed"), "{report}");
        eprintln!("{report}");
        Ok(())
    })
    .await
}

#[cfg(feature = "slow")]
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn hung_proxy_does_not_block_switchover_and_catches_up() -> Result<()> {
    run_scenario(async |all| {
        all.db.wait_for("pg-b is promotable", |line| line.serves && line.outlook.is_empty()).await?;
        all.proxies[ENVOY].signal(Signal::SIGSTOP)?;
        switch_over(&all.db, "pg-b", "practice").await?;
        let routed = |line: &DatabaseLine| timeline_contains(line, &["is routed", "is rebuilding"]);
        let line = all.db.wait_for("the routing phase ends", routed).await?;
        // The total is two, or one once the server has dropped Envoy.
        ensure!(timeline_contains(&line, &["leads to pg-b; acknowledged by 1 of"]), "{line:?}");
        all.proxies[ENVOY].signal(Signal::SIGCONT)?;
        all.writes_after(now_ns()).await?;
        let acks: Vec<u64> = all.load.acks().iter().filter(|ack| ack.member == EDGE).map(|ack| ack.acked_ns).collect();
        let pause_ms = acks.windows(2).map(|two| (two[1] - two[0]) / 1_000_000).max().unwrap_or(0);
        eprintln!("writes through the edge paused for {pause_ms} ms");
        eprintln!("{}", all.db.tidegate(&["explain", "database", "payroll"]).await?);
        all.await_route_acks().await.map(drop)
    })
    .await
}

#[cfg(feature = "slow")]
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn sessions_survive_server_loss_and_writer_route_is_not_loaded_from_disk() -> Result<()> {
    run_scenario(async |all| {
        for routes in all.routes {
            cancels_reach_their_standby(routes.reader).await?;
        }
        let open_session = session(all.routes[ENVOY].writer).await?;
        let saved = all.db.testbed.folder().join("edge-1/last-known-good");
        until("the edge has its state on disk", TIMEOUT, || async { Ok(saved.metadata()?) }).await?;
        for server in &mut all.db.servers {
            server.kill().await;
        }
        all.writes_after(now_ns()).await?;
        all.proxies[EDGE].kill().await;
        all.proxies[EDGE] = start_edge(&all.db.testbed, &all.db.servers[1 - all.follower], all.routes[EDGE])?;
        reads_at_a_standby(all.routes[EDGE].reader).await?;
        ensure!(TcpStream::connect(all.routes[EDGE].writer).await.is_err(), "a writer route was loaded from disk");
        all.db.servers.iter_mut().try_for_each(|server| server.start())?;
        all.await_route_acks().await?;
        // Wait past Envoy's drain time. If a new server had briefly removed the route, the session would be closed by
        // now.
        all.writes_after(now_ns() + 2_000_000_000).await?;
        Ok(open_session.batch_execute("insert into written values (1)").await?)
    })
    .await
}
