//! Tests the watchdog with a real PostgreSQL. The test plays the agent.

use crate::databases::fault_test::DATABASE_PERMITS;
use anyhow::{Context, Result, ensure};
use nix::sys::signal::{Signal, kill};
use nix::unistd::Pid;
use replica_agent::clock;
use replica_agent::watchdog::{WatchdogCommand, WatchdogStatus};
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;
use tidegate_domain::{Millis, Mono};
use tidegate_e2e::{Process, skip, until};
use tidegate_harness::databases::postgres::{
    connect, init, processes, run_single_user, signal_all, unprivileged_command,
};
use tidegate_harness::databases::{DatabaseTestbed, Host, bin};
use tokio::io::{AsyncBufReadExt, AsyncWriteExt, BufReader, Lines};
use tokio::net::UnixStream;
use tokio::net::unix::{OwnedReadHalf, OwnedWriteHalf};
use tokio_postgres::Config;

const TIMEOUT: Duration = Duration::from_secs(30);

struct WatchdogFixture {
    watchdog: Process,
    testbed: Arc<DatabaseTestbed>,
    reader: Lines<BufReader<OwnedReadHalf>>,
    writer: OwnedWriteHalf,
}
impl WatchdogFixture {
    /// Starts a watchdog with an empty database. Returns `None` if PostgreSQL is not installed.
    async fn new() -> Result<Option<Self>> {
        let Some(bin) = bin() else {
            skip("no PostgreSQL: run `cargo xtask setup`")?;
            return Ok(None);
        };
        let testbed = DatabaseTestbed::on_loopback()?;
        let data = testbed.folder().join("data");
        init(&bin, &data).await?;
        // A process waiting for the disk cannot be killed, which would distort the watchdog's timing.
        run_single_user(&bin, &data, "alter system set fsync = off").await?;
        let [data, bin, run] = [&data, &bin, testbed.folder()].map(|path: &Path| path.display().to_string());
        let args = ["guard", "--data", &data, "--bin", &bin, "--run", &run].map(str::to_owned).into();
        let watchdog =
            testbed.start_unprivileged("guard", Host::Member(0), &testbed.shared_program("replica-agent")?, args)?;
        let socket = testbed.folder().join("guard");
        let agent =
            until("the watchdog listens", TIMEOUT, || async { Ok(UnixStream::connect(&socket).await?) }).await?;
        let (reader, writer) = agent.into_split();
        let mut fixture = Self { testbed, watchdog, reader: BufReader::new(reader).lines(), writer };
        assert_eq!(fixture.next_status().await?, WatchdogStatus::Stopped);
        Ok(Some(fixture))
    }
    async fn send(&mut self, command: WatchdogCommand) -> Result<()> {
        Ok(self.writer.write_all(format!("{command}\n").as_bytes()).await?)
    }
    async fn next_status(&mut self) -> Result<WatchdogStatus> {
        let line =
            tokio::time::timeout(TIMEOUT, self.reader.next_line()).await??.context("the watchdog disconnected")?;
        line.parse().map_err(anyhow::Error::msg)
    }
    fn processes(&self) -> Vec<i32> {
        processes(self.testbed.folder())
    }
    /// Connects and performs one write.
    async fn client(&self) -> Result<tokio_postgres::Client> {
        let folder = self.testbed.folder();
        let attempt = || async { connect(Config::new().host_path(folder)).await };
        let client = until("PostgreSQL serves", TIMEOUT, attempt).await?;
        client.batch_execute("create table if not exists t (n int)").await?;
        Ok(client)
    }
    async fn gone(&self) -> Result<Mono> {
        let gone = || async {
            let left = self.processes();
            ensure!(left.is_empty(), "{left:?} still run");
            Ok(clock::now())
        };
        until("no process is left", TIMEOUT, gone).await
    }
}

#[tokio::test]
async fn a_primary_is_stopped_within_half_a_second_once_its_agent_is_silent() -> Result<()> {
    let _quiet = DATABASE_PERMITS.acquire_many(2).await?;
    let Some(mut fixture) = WatchdogFixture::new().await? else { return Ok(()) };
    fixture.send(WatchdogCommand::Start(Some(clock::now() + Millis(300)))).await?;
    assert_eq!(fixture.next_status().await?, WatchdogStatus::Running);
    assert_eq!(fixture.next_status().await?, WatchdogStatus::Stopped);
    // Start without a deadline, because recovery time depends on the disk.
    fixture.send(WatchdogCommand::Start(None)).await?;
    assert_eq!(fixture.next_status().await?, WatchdogStatus::Running);
    let client = fixture.client().await?;
    // The agent sends one deadline and then goes silent, while a client writes for as long as it can.
    let until = clock::now() + Millis(1000);
    fixture.send(WatchdogCommand::Allow(until)).await?;
    let mut last = clock::now();
    while client.batch_execute("insert into t values (1)").await.is_ok() {
        last = clock::now();
    }
    let gone = fixture.gone().await?;
    assert_eq!(fixture.next_status().await?, WatchdogStatus::Stopped);
    eprintln!("last write {} after the lease, all gone {} after it", last.since(until), gone.since(until));
    // This limit is part of the fence. A promotion waits only 500 ms for the watchdog after the lease has ended, so a
    // later stop could leave two primaries.
    assert!(gone >= until && gone.since(until) <= Millis(500), "it ran for {} too long", gone.since(until));
    Ok(())
}

#[tokio::test]
async fn paused_backend_is_killed() -> Result<()> {
    let _quiet = DATABASE_PERMITS.acquire_many(2).await?;
    let Some(mut fixture) = WatchdogFixture::new().await? else { return Ok(()) };
    fixture.send(WatchdogCommand::Start(None)).await?;
    assert_eq!(fixture.next_status().await?, WatchdogStatus::Running);
    let client = fixture.client().await?;
    let pid: i32 = client.query_one("select pg_backend_pid()", &[]).await?.get(0);
    kill(Pid::from_raw(pid), Signal::SIGSTOP)?;
    let begun = clock::now();
    fixture.send(WatchdogCommand::Stop).await?;
    assert_eq!(fixture.next_status().await?, WatchdogStatus::Stopped);
    let took = clock::now().since(begun);
    // This limit is part of the fence: the 500 ms that a promotion waits for the watchdog must suffice here too.
    assert!(fixture.processes().is_empty() && took <= Millis(500), "{took}");
    Ok(())
}

#[tokio::test]
async fn postgres_exits_when_watchdog_dies() -> Result<()> {
    let Some(mut fixture) = WatchdogFixture::new().await? else { return Ok(()) };
    fixture.send(WatchdogCommand::Start(None)).await?;
    let client = fixture.client().await?;
    let begun = clock::now();
    fixture.watchdog.signal(Signal::SIGKILL)?;
    let gone = fixture.gone().await?;
    eprintln!("all gone {} after the watchdog", gone.since(begun));
    assert!(client.batch_execute("select 1").await.is_err());
    // This limit is part of the fence. Without a watchdog, nothing stops PostgreSQL at the end of its lease if the
    // agent hangs too.
    assert!(gone.since(begun) <= Millis(2000));
    Ok(())
}

#[tokio::test]
async fn a_stop_right_after_a_start_leaves_nothing_running() -> Result<()> {
    let Some(mut fixture) = WatchdogFixture::new().await? else { return Ok(()) };
    for _ in 0..10 {
        fixture.send(WatchdogCommand::Start(None)).await?;
        fixture.send(WatchdogCommand::Stop).await?;
        assert_eq!(fixture.next_status().await?, WatchdogStatus::Running);
        assert_eq!(fixture.next_status().await?, WatchdogStatus::Stopped);
        assert!(fixture.processes().is_empty());
    }
    Ok(())
}

#[tokio::test]
async fn deadline_that_arrives_after_a_stop_is_ignored() -> Result<()> {
    let Some(mut fixture) = WatchdogFixture::new().await? else { return Ok(()) };
    fixture.send(WatchdogCommand::Allow(clock::now())).await?;
    run_single_user(&bin().context("no PostgreSQL")?, &fixture.testbed.folder().join("data"), "select pg_sleep(0.3)")
        .await?;
    fixture.send(WatchdogCommand::Start(None)).await?;
    assert_eq!(fixture.next_status().await?, WatchdogStatus::Running);
    Ok(())
}

#[tokio::test]
async fn stale_lock_with_reused_pid_does_not_block_startup() -> Result<()> {
    let Some(mut fixture) = WatchdogFixture::new().await? else { return Ok(()) };
    fixture.send(WatchdogCommand::Start(None)).await?;
    assert_eq!(fixture.next_status().await?, WatchdogStatus::Running);
    fixture.client().await?;
    let folder = fixture.testbed.folder().to_owned();
    signal_all(&folder.join("data"), Signal::SIGKILL);
    assert_eq!(fixture.next_status().await?, WatchdogStatus::Stopped);
    let mut other = unprivileged_command(Path::new("sleep"), "KILL").arg("60").kill_on_drop(true).spawn()?;
    for lock in ["data/postmaster.pid", ".s.PGSQL.5432.lock"].map(|name| folder.join(name)) {
        let left = std::fs::read_to_string(&lock)?;
        let (pid, rest) =
            other.id().zip(left.split_once('\n')).map(|(pid, lines)| (pid, lines.1)).context("no lock")?;
        std::fs::write(lock, format!("{pid}\n{rest}"))?;
    }
    fixture.send(WatchdogCommand::Start(None)).await?;
    fixture.client().await?;
    ensure!(other.try_wait()?.is_none(), "the unrelated process was killed");
    Ok(())
}
