//! Tests the watchdog with a real PostgreSQL. The test plays the agent.

use crate::databases::trial::CELLS;
use anyhow::{Context, Result, ensure};
use nix::sys::signal::{Signal, kill};
use nix::unistd::Pid;
use replica_agent::clock;
use replica_agent::guard::{News, Order};
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;
use tidegate_domain::{Millis, Mono};
use tidegate_harness::databases::postgres::{alone, connect, init, lent, processes, signal_all};
use tidegate_harness::databases::{Ground, Host, Running, bin, left_out, until};
use tokio::io::{AsyncBufReadExt, AsyncWriteExt, BufReader, Lines};
use tokio::net::UnixStream;
use tokio::net::unix::{OwnedReadHalf, OwnedWriteHalf};
use tokio_postgres::Config;

const PATIENCE: Duration = Duration::from_secs(30);

struct Stand {
    guard: Running,
    ground: Arc<Ground>,
    says: Lines<BufReader<OwnedReadHalf>>,
    hears: OwnedWriteHalf,
}
impl Stand {
    /// Starts a watchdog with an empty database. Returns `None` if PostgreSQL is not installed.
    async fn new() -> Result<Option<Self>> {
        let Some(bin) = bin() else {
            left_out("no PostgreSQL in /usr/lib/postgresql: run `cargo xtask setup`")?;
            return Ok(None);
        };
        let ground = Ground::on_loopback()?;
        init(&ground.folder().join("data")).await?;
        let data = ground.folder().join("data");
        // A process waiting for the disk cannot be killed, which would distort the watchdog's timing.
        alone(&data, "alter system set fsync = off").await?;
        let args = [
            Path::new("guard"),
            Path::new("--data"),
            &data,
            Path::new("--bin"),
            &bin,
            Path::new("--run"),
            ground.folder(),
        ];
        let args = args.map(|arg| arg.display().to_string()).into();
        let guard =
            ground.start_unprivileged("guard", Host::Member(0), &ground.shared_program("replica-agent")?, args)?;
        let socket = ground.folder().join("guard");
        let agent = until("the watchdog listens", PATIENCE, || async { Ok(UnixStream::connect(&socket).await?) }).await?;
        let (says, hears) = agent.into_split();
        let mut stand = Self { ground, guard, says: BufReader::new(says).lines(), hears };
        assert_eq!(stand.news().await?, News::Stopped);
        Ok(Some(stand))
    }
    async fn order(&mut self, order: Order) -> Result<()> {
        Ok(self.hears.write_all(format!("{order}\n").as_bytes()).await?)
    }
    async fn news(&mut self) -> Result<News> {
        let line = tokio::time::timeout(PATIENCE, self.says.next_line()).await??.context("the watchdog disconnected")?;
        line.parse().map_err(anyhow::Error::msg)
    }
    fn processes(&self) -> Vec<i32> {
        processes(self.ground.folder())
    }
    /// Connects and performs one write.
    async fn client(&self) -> Result<tokio_postgres::Client> {
        let folder = self.ground.folder();
        let asked = || async { connect(Config::new().host_path(folder)).await };
        let client = until("PostgreSQL serves", PATIENCE, asked).await?;
        client.batch_execute("create table if not exists t (n int)").await?;
        Ok(client)
    }
    async fn gone(&self) -> Result<Mono> {
        let gone = || async {
            let left = self.processes();
            ensure!(left.is_empty(), "{left:?} still run");
            Ok(clock::now())
        };
        until("no process is left", PATIENCE, gone).await
    }
}

#[tokio::test]
async fn a_primary_is_stopped_within_half_a_second_once_its_agent_is_silent() -> Result<()> {
    let _quiet = CELLS.acquire_many(2).await?;
    let Some(mut stand) = Stand::new().await? else { return Ok(()) };
    stand.order(Order::Start(Some(clock::now() + Millis(300)))).await?;
    assert_eq!([stand.news().await?, stand.news().await?], [News::Runs, News::Stopped]);
    // Start without a deadline, because recovery time depends on the disk.
    stand.order(Order::Start(None)).await?;
    assert_eq!(stand.news().await?, News::Runs);
    let client = stand.client().await?;
    // The agent sends one deadline and then goes silent, while a client writes for as long as it can.
    let until = clock::now() + Millis(1000);
    stand.order(Order::Allow(until)).await?;
    let mut last = clock::now();
    while client.batch_execute("insert into t values (1)").await.is_ok() {
        last = clock::now();
    }
    let gone = stand.gone().await?;
    assert_eq!(stand.news().await?, News::Stopped);
    eprintln!("last write {} after the lease, all gone {} after it", last.since(until), gone.since(until));
    assert!(gone >= until && gone.since(until) <= Millis(500), "it ran for {} too long", gone.since(until));
    Ok(())
}

#[tokio::test]
async fn a_process_that_stands_still_is_killed() -> Result<()> {
    let _quiet = CELLS.acquire_many(2).await?;
    let Some(mut stand) = Stand::new().await? else { return Ok(()) };
    stand.order(Order::Start(None)).await?;
    assert_eq!(stand.news().await?, News::Runs);
    let client = stand.client().await?;
    let pid: i32 = client.query_one("select pg_backend_pid()", &[]).await?.get(0);
    kill(Pid::from_raw(pid), Signal::SIGSTOP)?;
    let begun = clock::now();
    stand.order(Order::Stop).await?;
    assert_eq!(stand.news().await?, News::Stopped);
    let took = clock::now().since(begun);
    assert!(stand.processes().is_empty() && took <= Millis(500), "{took}");
    Ok(())
}

#[tokio::test]
async fn postgres_goes_with_its_guard() -> Result<()> {
    let Some(mut stand) = Stand::new().await? else { return Ok(()) };
    stand.order(Order::Start(None)).await?;
    let client = stand.client().await?;
    let begun = clock::now();
    stand.guard.signal(Signal::SIGKILL);
    let gone = stand.gone().await?;
    eprintln!("all gone {} after the watchdog", gone.since(begun));
    assert!(client.batch_execute("select 1").await.is_err());
    assert!(gone.since(begun) <= Millis(2000));
    Ok(())
}

#[tokio::test]
async fn a_stop_right_after_a_start_leaves_nothing_running() -> Result<()> {
    let Some(mut stand) = Stand::new().await? else { return Ok(()) };
    for _ in 0..10 {
        stand.order(Order::Start(None)).await?;
        stand.order(Order::Stop).await?;
        assert_eq!([stand.news().await?, stand.news().await?], [News::Runs, News::Stopped]);
        assert!(stand.processes().is_empty());
    }
    Ok(())
}

#[tokio::test]
async fn a_lock_whose_process_is_another_by_now_keeps_no_postgres_from_starting() -> Result<()> {
    let Some(mut stand) = Stand::new().await? else { return Ok(()) };
    stand.order(Order::Start(None)).await?;
    assert_eq!(stand.news().await?, News::Runs);
    stand.client().await?;
    let folder = stand.ground.folder().to_owned();
    signal_all(&folder.join("data"), Signal::SIGKILL);
    assert_eq!(stand.news().await?, News::Stopped);
    let mut other = lent(Path::new("sleep"), "KILL").arg("60").kill_on_drop(true).spawn()?;
    for lock in ["data/postmaster.pid", ".s.PGSQL.5432.lock"].map(|name| folder.join(name)) {
        let left = std::fs::read_to_string(&lock)?;
        let (pid, rest) =
            other.id().zip(left.split_once('\n')).map(|(pid, lines)| (pid, lines.1)).context("no lock")?;
        std::fs::write(lock, format!("{pid}\n{rest}"))?;
    }
    stand.order(Order::Start(None)).await?;
    stand.client().await?;
    ensure!(other.try_wait()?.is_none(), "the other process has ended");
    Ok(())
}
