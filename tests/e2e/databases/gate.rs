//! The gate in front of a real PostgreSQL.

use anyhow::{Context, Result};
use replica_agent::clock;
use replica_agent::gate::{Desk, Gate, Open, Settings};
use std::collections::BTreeMap;
use std::net::TcpListener;
use std::sync::Arc;
use std::time::Instant;
use tidegate_domain::{Epoch, Incarnation, MemberId, Members, Millis, Stamp, SyncMode};
use tidegate_failover::core::Times;
use tidegate_failover::core::agent::{self, Agent, Door, Lease};
use tidegate_harness::databases::postgres::connect;
use tidegate_harness::databases::{PATIENCE, Postgres, bin, left_out};
use tokio_postgres::{Client, Config, NoTls};

struct Stand {
    postgres: Postgres,
    agent: Agent,
    desk: Arc<Desk>,
    port: u16,
    _open: Open,
}
impl Stand {
    /// Starts a primary with a ten-minute lease. Returns `None` if PostgreSQL is not installed.
    async fn new() -> Result<Option<Self>> {
        if bin().is_none() {
            left_out("no PostgreSQL in /usr/lib/postgresql: run `cargo xtask setup`")?;
            return Ok(None);
        }
        let postgres = Postgres::start().await?;
        let stamp = Stamp { incarnation: Incarnation(1), epoch: Epoch(5) };
        let sync = SyncMode { quorum: 0, of: Members::NONE };
        let set = agent::Settings { me: MemberId(0), times: Times::DEFAULT, sync };
        let (mut agent, _) = Agent::start(set, stamp, agent::Postgres::Primary(stamp), clock::now());
        agent.lease = Some(Lease { stamp, until: clock::now() + Millis(600_000) });
        let desk = Arc::new(Desk::new(agent.clone()));
        let set = Settings {
            socket: postgres.socket(),
            sessions_max: 10,
            threads: 1,
            own_roles: Vec::new(),
            trusts_network: false,
            tls: None,
        };
        let listener = TcpListener::bind("127.0.0.1:0")?;
        let port = listener.local_addr()?.port();
        let gate = Arc::new(Gate::new(set, Arc::clone(&desk)));
        let open = gate.open(&BTreeMap::from([(Door::Writer, listener)]))?;
        Ok(Some(Self { postgres, agent, desk, port, _open: open }))
    }
    async fn client(&self) -> Result<Client> {
        connect(Config::new().host("127.0.0.1").port(self.port)).await
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn statements_large_answers_and_cancels_pass_the_gate() -> Result<()> {
    let Some(mut stand) = Stand::new().await? else { return Ok(()) };
    let client = stand.client().await?;
    client.batch_execute("create table t (n int, filling text)").await?;
    let filled = "insert into t select n, repeat('x', 1000) from generate_series(1, 20000) n";
    assert_eq!(client.execute(filled, &[]).await?, 20_000);
    let rows = client.query("select n, filling from t order by n", &[]).await?;
    assert_eq!((rows.len(), rows[19_999].get::<_, i32>(0)), (20_000, 20_000), "20 MB in order");
    let cancel = client.cancel_token();
    let asleep = tokio::spawn(async move { client.batch_execute("select pg_sleep(60)").await });
    let watcher = stand.postgres.client().await?;
    let sleeps = "select 1 from pg_stat_activity where wait_event = 'PgSleep'";
    while watcher.query(sleeps, &[]).await?.is_empty() {
        tokio::task::yield_now().await;
    }
    cancel.cancel_query(NoTls).await?;
    assert_eq!(asleep.await?.unwrap_err().code().context("a code")?.code(), "57014");
    // A cancel sends two signals and the second may arrive late, so use a new session.
    let client = stand.client().await?;
    // The lease is dropped while a statement is running. Its client must not be told that it committed.
    stand.agent.lease = None;
    let write = client.batch_execute("insert into t values (0); select pg_sleep(60)");
    let cut = async {
        while watcher.query(sleeps, &[]).await?.is_empty() {
            tokio::task::yield_now().await;
        }
        stand.desk.show(&stand.agent);
        anyhow::Ok(())
    };
    let (write, cut) = tokio::time::timeout(PATIENCE, async { tokio::join!(write, cut) }).await?;
    cut?;
    assert_eq!(write.unwrap_err().code().context("a code")?.code(), "57P01");
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_commit_whose_wait_for_standbys_is_cancelled_is_no_success() -> Result<()> {
    let Some(stand) = Stand::new().await? else { return Ok(()) };
    let (client, watcher) = (stand.client().await?, stand.postgres.client().await?);
    watcher.batch_execute("create table t (n int)").await?;
    watcher.batch_execute("alter system set synchronous_standby_names = 'nobody'").await?;
    // The checkpointer propagates the synchronous standby setting to the backends.
    watcher.batch_execute("select pg_reload_conf(); checkpoint").await?;
    let write = async {
        for _ in 0..100_000 {
            client.batch_execute("insert into t values (0)").await?;
        }
        Ok::<(), tokio_postgres::Error>(())
    };
    let cancel = async {
        while watcher.query("select from pg_stat_activity where wait_event = 'SyncRep'", &[]).await?.is_empty() {
            tokio::task::yield_now().await;
        }
        client.cancel_token().cancel_query(NoTls).await
    };
    let both = async { tokio::join!(write, cancel) };
    let (write, cancel) = tokio::time::timeout(PATIENCE, both).await?;
    cancel?;
    assert_eq!(write.unwrap_err().code().context("a code")?.code(), "08007");
    Ok(())
}

/// Prints query latency with and without the gate. The two alternate so that background load affects both equally.
#[tokio::test]
#[ignore = "a measurement: `cargo test --release -p tidegate-databases -- --ignored --nocapture the_gate_costs`"]
async fn the_gate_costs_less_than_it_may() -> Result<()> {
    const QUERIES: usize = 20_000;
    const WARM: usize = 2_000;
    let stand = Stand::new().await?.context("PostgreSQL is required")?;
    let ways = [("bare socket", stand.postgres.client().await?), ("through the gate", stand.client().await?)];
    let select = [ways[0].1.prepare("select 1").await?, ways[1].1.prepare("select 1").await?];
    let mut took = [Vec::with_capacity(QUERIES), Vec::with_capacity(QUERIES)];
    for round in 0..QUERIES * 2 + WARM {
        let way = round % 2;
        let begun = Instant::now();
        ways[way].1.query_one(&select[way], &[]).await?;
        if round >= WARM {
            took[way].push(begun.elapsed().as_nanos() / 1000);
        }
    }
    took.iter_mut().for_each(|took| took.sort_unstable());
    for ((name, _), took) in ways.iter().zip(&took) {
        println!("{name}: p50 {} µs, p99 {} µs over {QUERIES} queries", took[QUERIES / 2], took[QUERIES * 99 / 100]);
    }
    let [bare, gate] = took.map(|took| took[QUERIES / 2]);
    assert!(gate <= bare + 60, "the gate adds {} µs at the median", gate - bare);
    Ok(())
}
