//! The gate in front of a real PostgreSQL.

use anyhow::{Context, Result};
use replica_agent::clock;
use replica_agent::gate::{Gate, GateSettings, GateState, OpenPorts};
use std::collections::BTreeMap;
use std::net::TcpListener;
use std::sync::Arc;
use std::time::Instant;
use tidegate_domain::{Epoch, EpochStamp, Incarnation, MemberId, MemberSet, Millis, SyncMode};
use tidegate_e2e::skip;
use tidegate_failover::core::LeaseTimes;
use tidegate_failover::core::agent::{self, Agent, GateAccess, Lease};
use tidegate_harness::databases::postgres::connect;
use tidegate_harness::databases::{Postgres, TIMEOUT, bin};
use tokio_postgres::{Client, Config, NoTls};

struct GateFixture {
    postgres: Postgres,
    agent: Agent,
    state: Arc<GateState>,
    port: u16,
    _open: OpenPorts,
}
impl GateFixture {
    /// Starts a primary with a ten-minute lease. Returns `None` if PostgreSQL is not installed.
    async fn new() -> Result<Option<Self>> {
        if bin().is_none() {
            skip("no PostgreSQL: run `cargo xtask setup`")?;
            return Ok(None);
        }
        let postgres = Postgres::start().await?;
        let stamp = EpochStamp { incarnation: Incarnation(1), epoch: Epoch(5) };
        let sync = SyncMode { quorum: 0, standbys: MemberSet::NONE };
        let settings = agent::AgentSettings { me: MemberId(0), times: LeaseTimes::DEFAULT, sync };
        let (mut agent, _) = Agent::start(settings, stamp, agent::PostgresRole::Primary(stamp), clock::now());
        agent.lease = Some(Lease { stamp, until: clock::now() + Millis(600_000) });
        let state = Arc::new(GateState::new(agent.clone()));
        let settings = GateSettings {
            socket: postgres.socket(),
            sessions_max: 10,
            threads: 1,
            own_roles: Vec::new(),
            trusts_network: false,
            tls: None,
            member: None,
        };
        let listener = TcpListener::bind("127.0.0.1:0")?;
        let port = listener.local_addr()?.port();
        let gate = Arc::new(Gate::new(settings, Arc::clone(&state)));
        let open = gate.open(&BTreeMap::from([(GateAccess::Writer, listener)]))?;
        Ok(Some(Self { postgres, agent, state, port, _open: open }))
    }
    async fn client(&self) -> Result<Client> {
        connect(Config::new().host("127.0.0.1").port(self.port)).await
    }
}

/// Waits until some session is blocked on the wait event `event`.
async fn await_wait_event(watcher: &Client, event: &str) -> Result<(), tokio_postgres::Error> {
    while watcher.query("select from pg_stat_activity where wait_event = $1", &[&event]).await?.is_empty() {
        tokio::task::yield_now().await;
    }
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn gate_forwards_statements_large_results_and_cancels() -> Result<()> {
    let Some(mut fixture) = GateFixture::new().await? else { return Ok(()) };
    let client = fixture.client().await?;
    client.batch_execute("create table t (n int, filling text)").await?;
    let filled = "insert into t select n, repeat('x', 1000) from generate_series(1, 20000) n";
    assert_eq!(client.execute(filled, &[]).await?, 20_000);
    let rows = client.query("select n, filling from t order by n", &[]).await?;
    assert_eq!((rows.len(), rows[19_999].get::<_, i32>(0)), (20_000, 20_000), "20 MB must arrive in order");
    let cancel = client.cancel_token();
    let asleep = tokio::spawn(async move { client.batch_execute("select pg_sleep(60)").await });
    let watcher = fixture.postgres.client().await?;
    await_wait_event(&watcher, "PgSleep").await?;
    cancel.cancel_query(NoTls).await?;
    assert_eq!(asleep.await?.unwrap_err().code().context("no SQLSTATE")?.code(), "57014");
    // A cancel sends two signals and the second may arrive late, so use a new session.
    let client = fixture.client().await?;
    // The lease is dropped while a statement is running. Its client must not be told that it committed.
    fixture.agent.lease = None;
    let write = client.batch_execute("insert into t values (0); select pg_sleep(60)");
    let cut = async {
        await_wait_event(&watcher, "PgSleep").await?;
        fixture.state.publish(&fixture.agent);
        anyhow::Ok(())
    };
    let (write, cut) = tokio::time::timeout(TIMEOUT, async { tokio::join!(write, cut) }).await?;
    cut?;
    assert_eq!(write.unwrap_err().code().context("no SQLSTATE")?.code(), "57P01");
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn commit_with_cancelled_sync_wait_is_not_reported_as_success() -> Result<()> {
    let Some(fixture) = GateFixture::new().await? else { return Ok(()) };
    let watcher = fixture.postgres.client().await?;
    watcher.batch_execute("create table t (n int); alter role postgres set client_min_messages = error").await?;
    watcher.batch_execute("alter system set client_min_messages = error").await?;
    watcher.batch_execute("alter system set synchronous_standby_names = 'nobody'").await?;
    // The checkpointer propagates the synchronous standby setting to the backends.
    watcher.batch_execute("select pg_reload_conf(); checkpoint").await?;
    for (options, level) in
        [("", "notice"), ("-c client_min_messages=ERROR", "warning"), ("--client-min-messages=log", "log")]
    {
        let client = connect(Config::new().host("127.0.0.1").port(fixture.port).options(options)).await?;
        client.batch_execute("reset all").await?;
        assert_eq!(client.query_one("show client_min_messages", &[]).await?.get::<_, &str>(0), level);
        let write = async {
            for _ in 0..100_000 {
                client.batch_execute("insert into t values (0)").await?;
            }
            Ok::<(), tokio_postgres::Error>(())
        };
        let cancel = async {
            await_wait_event(&watcher, "SyncRep").await?;
            client.cancel_token().cancel_query(NoTls).await
        };
        let both = async { tokio::join!(write, cancel) };
        let (write, cancel) = tokio::time::timeout(TIMEOUT, both).await?;
        cancel?;
        assert_eq!(write.unwrap_err().code().context("no SQLSTATE")?.code(), "08007");
    }
    Ok(())
}

/// Prints query latency with and without the gate. The two alternate so that background load affects both equally.
#[tokio::test]
#[ignore = "a measurement: `cargo test --release -p tidegate-e2e -- --ignored --nocapture the_gate_costs`"]
async fn the_gate_costs_at_most_60_us() -> Result<()> {
    const QUERIES: usize = 20_000;
    const WARM: usize = 2_000;
    let fixture = GateFixture::new().await?.context("PostgreSQL is required")?;
    let clients = [("bare socket", fixture.postgres.client().await?), ("through the gate", fixture.client().await?)];
    let select = [clients[0].1.prepare("select 1").await?, clients[1].1.prepare("select 1").await?];
    let mut latencies = [Vec::with_capacity(QUERIES), Vec::with_capacity(QUERIES)];
    for round in 0..QUERIES * 2 + WARM {
        let path = round % 2;
        let begun = Instant::now();
        clients[path].1.query_one(&select[path], &[]).await?;
        if round >= WARM {
            latencies[path].push(begun.elapsed().as_nanos() / 1000);
        }
    }
    latencies.iter_mut().for_each(|latencies| latencies.sort_unstable());
    for ((name, _), latencies) in clients.iter().zip(&latencies) {
        let (p50, p99) = (latencies[QUERIES / 2], latencies[QUERIES * 99 / 100]);
        println!("{name}: p50 {p50} µs, p99 {p99} µs over {QUERIES} queries");
    }
    let [bare, gate] = latencies.map(|latencies| latencies[QUERIES / 2]);
    assert!(gate <= bare + 60, "the gate adds {} µs at the median", gate - bare);
    Ok(())
}
