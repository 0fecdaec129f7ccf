//! Clients of a real database behind a real Envoy and a real edge, each connected to a different server.

use crate::databases::trial::CELLS;
use anyhow::{Context, Result, ensure};
use nix::sys::signal::Signal;
use std::net::SocketAddr;
use tidegate_api::DatabaseLine;
use tidegate_harness::databases::proxy::{Routes, find_envoy, start_edge, start_envoy};
use tidegate_harness::databases::{Cell, Ground, Load, MACHINE, PATIENCE, Plan, Running, app, left_out, now_ns, until};
use tokio::net::TcpStream;
use tokio_postgres::Client;

const ENVOY: usize = 0;
const EDGE: usize = 1;

struct Proxied {
    proxies: [Running; 2],
    routes: [Routes; 2],
    /// Writes through both proxies.
    load: Load,
    /// The server that Envoy is connected to.
    follower: usize,
    cell: Cell,
}

impl Proxied {
    /// Waits until a row sent after `since_ns` is acknowledged through each proxy. Returns the milliseconds that took.
    async fn writes_after(&self, since_ns: u64) -> Result<[u64; 2]> {
        let first = |door| self.load.first(move |ack| ack.door == door && ack.sent_ns > since_ns);
        Ok([first(ENVOY).await?, first(EDGE).await?].map(|ack| (ack.acked_ns - since_ns) / 1_000_000))
    }

    async fn both_hold_the_route(&self) -> Result<DatabaseLine> {
        self.cell.wait_for("both proxies acknowledge", |line| line.routes.concat().contains("by 2 of 2 proxies")).await
    }
}

/// Runs a scenario, then checks that every row acknowledged through a proxy exists.
async fn played(story: impl AsyncFnOnce(&mut Proxied) -> Result<()>) -> Result<()> {
    let _turn = CELLS.acquire().await?;
    let ground = Ground::on_loopback()?;
    if !Cell::is_possible() || find_envoy(&ground).is_none() {
        return left_out("PostgreSQL, etcd and Envoy are required: run `cargo xtask setup`");
    }
    let routes = [Routes::free(&ground)?, Routes::free(&ground)?];
    let cell = Cell::start(ground, &Plan { servers: 2, routes: Some(routes[ENVOY]), ..Plan::default() }).await?;
    let follower = 1 - until("a server is coordinator", PATIENCE, || cell.driver()).await?.0;
    let envoy = start_envoy(&cell.ground, &cell.servers[follower]).await?;
    let edge = start_edge(&cell.ground, &cell.servers[1 - follower], routes[EDGE])?;
    let mut all =
        Proxied { proxies: [envoy, edge], routes, load: Load::start(routes.map(|r| r.writer)), follower, cell };
    let outcome = async {
        all.writes_after(0).await?;
        all.both_hold_the_route().await?;
        story(&mut all).await?;
        let lost = all.load.lost(&session(routes[ENVOY].writer).await?).await?;
        ensure!(lost.is_empty(), "lost: {lost:?}");
        Ok(())
    };
    outcome.await.with_context(|| all.cell.words() + &all.cell.ground.log("envoy-1") + &all.cell.ground.log("edge-1"))
}

async fn session(route: SocketAddr) -> Result<Client> {
    until("a client is let in", PATIENCE, || app(route)).await
}

async fn reads_at_a_standby(route: SocketAddr) -> Result<()> {
    until("a reader reaches a standby", PATIENCE, || async {
        ensure!(app(route).await?.query_one("select pg_is_in_recovery()", &[]).await?.get::<_, bool>(0));
        Ok(())
    })
    .await
}

/// Whether the report has entries containing these fragments, in this order.
fn tells(line: &DatabaseLine, words: &[&str]) -> bool {
    let mut entries = line.timeline.iter();
    words.iter().all(|words| entries.any(|entry| entry.text.contains(words)))
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_place_with_traffic_and_the_primary_is_lost_and_one_report_tells_of_both() -> Result<()> {
    played(async |all| {
        until("the plan foresees it", PATIENCE, || async {
            let plan = all.cell.tidegate(&["plan", "--lose", "aws"]).await?;
            ensure!(plan.contains("payroll loses its primary pg-a; pg-b or pg-c would be promoted"), "{plan}");
            Ok(())
        })
        .await?;
        let idle = [session(all.routes[ENVOY].writer).await?, session(all.routes[EDGE].writer).await?];
        // Pause rather than kill it: its sockets stay open, so only the proxies can end the sessions.
        all.cell.members[0].signal(MACHINE, Signal::SIGSTOP);
        all.cell.fleet.endpoints[0].kill().await;
        let lost_ns = now_ns();
        all.cell.wait_for("it is fenced", |line| line.epoch > 1).await?;
        let fenced_ns = now_ns();
        let [envoy, edge] = all.writes_after(fenced_ns).await?.map(|ms| ms + (fenced_ns - lost_ns) / 1_000_000);
        eprintln!("first commit after {envoy} ms through Envoy, {edge} ms through the edge");
        let cut = || async { idle.iter().all(Client::is_closed).then_some(()).context("one is open") };
        until("sessions to the old primary are cut", PATIENCE, cut).await?;
        for routes in all.routes {
            reads_at_a_standby(routes.reader).await?;
        }
        let whole = |line: &DatabaseLine| {
            tells(line, &["is fencing", "fence: lease-waited-out", "the writer route leads to", "is rebuilding"])
                && tells(line, &["to down"])
                && tells(line, &["safety (", "edges took"])
        };
        all.cell.wait_for("the report is complete", whole).await?;
        let report = all.cell.tidegate(&["explain", "database", "payroll"]).await?;
        ensure!(report.contains("traffic, generation") && report.contains("is routed"), "{report}");
        eprintln!("{report}");
        Ok(())
    })
    .await
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_proxy_that_hangs_holds_up_no_switchover_and_turns_when_it_wakes() -> Result<()> {
    played(async |all| {
        all.cell.wait_for("pg-b is promotable", |line| line.serves && line.outlook.is_empty()).await?;
        all.proxies[ENVOY].signal(Signal::SIGSTOP);
        all.cell.tidegate(&["switchover", "payroll", "--to", "pg-b", "--reason", "practice"]).await?;
        let line = all.cell.wait_for("ROUTING ends", |line| tells(line, &["is routed", "is rebuilding"])).await?;
        // The total is two, or one once the server has dropped Envoy.
        ensure!(tells(&line, &["leads to pg-b; acknowledged by 1 of"]), "{line:?}");
        all.proxies[ENVOY].signal(Signal::SIGCONT);
        all.writes_after(now_ns()).await?;
        let acks: Vec<u64> = all.load.acks().iter().filter(|ack| ack.door == EDGE).map(|ack| ack.acked_ns).collect();
        let pause_ms = acks.windows(2).map(|two| (two[1] - two[0]) / 1_000_000).max().unwrap_or(0);
        eprintln!("writes through the edge paused for {pause_ms} ms");
        eprintln!("{}", all.cell.tidegate(&["explain", "database", "payroll"]).await?);
        all.both_hold_the_route().await.map(drop)
    })
    .await
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn sessions_outlive_all_servers_and_an_edge_that_restarts_alone_has_no_writer_route() -> Result<()> {
    played(async |all| {
        let kept = session(all.routes[ENVOY].writer).await?;
        let saved = all.cell.ground.folder().join("edge-1/last-known-good");
        until("the edge has its state on disk", PATIENCE, || async { Ok(saved.metadata()?) }).await?;
        for server in &mut all.cell.servers {
            server.kill().await;
        }
        all.writes_after(now_ns()).await?;
        all.proxies[EDGE].kill().await;
        all.proxies[EDGE] = start_edge(&all.cell.ground, &all.cell.servers[1 - all.follower], all.routes[EDGE])?;
        reads_at_a_standby(all.routes[EDGE].reader).await?;
        ensure!(TcpStream::connect(all.routes[EDGE].writer).await.is_err(), "a writer route was loaded from disk");
        all.cell.servers.iter_mut().try_for_each(|server| server.start())?;
        all.both_hold_the_route().await?;
        // Wait past Envoy's drain time. If a new server had briefly removed the route, the session would be closed by
        // now.
        all.writes_after(now_ns() + 2_000_000_000).await?;
        Ok(kept.batch_execute("insert into written values (1)").await?)
    })
    .await
}
