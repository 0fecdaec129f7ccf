//! Settings and maintenance habits of a database's owner that must not break failover.

use crate::databases::fault_test::{FaultTest, LEASE, SECOND};
use anyhow::{Context, Result, ensure};
use nix::sys::signal::{Signal, kill};
use nix::unistd::Pid;
use tidegate_e2e::until;
use tidegate_harness::databases::postgres::chown_to_postgres;
use tidegate_harness::databases::{ALL_PROCESSES, DATABASE, TIMEOUT, TestDatabaseSpec};

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn session_defaults_and_failing_application_do_not_block_failover() -> Result<()> {
    FaultTest::run(TestDatabaseSpec::default(), async |test| {
        let roles = "alter role postgres set default_transaction_read_only = on; \
            alter role tidegate_standby set statement_timeout = 1";
        test.old().superuser().await?.batch_execute(roles).await?;
        for i in 0..test.db.members.len() {
            test.configure(i, &["default_transaction_isolation = serializable"]).await?;
        }
        test.db.fleet.fail_everywhere().await;
        let standby = test.standbys()[0];
        test.db.wait_for("the regions are down", |line| line.members[standby].health != "healthy").await?;
        test.old().kill(ALL_PROCESSES).await;
        test.fails_over().await.map(drop)
    })
    .await
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn restoring_a_dump_of_the_heartbeat_table_does_not_stop_the_primary() -> Result<()> {
    FaultTest::run(TestDatabaseSpec::default(), async |test| {
        let owner = test.db.members[test.primary].superuser().await?;
        // This is what `pg_restore --clean --single-transaction` does.
        owner.batch_execute("begin; drop table tidegate.heartbeat; drop schema tidegate").await?;
        test.undisturbed(LEASE + SECOND).await?;
        let create =
            "create schema tidegate; create table tidegate.heartbeat (one bool primary key default true, at int8)";
        owner.batch_execute(&format!("{create}; commit")).await?;
        until("heartbeats resume", TIMEOUT, || async { Ok(owner.query_one("table tidegate.heartbeat", &[]).await?) })
            .await?;
        test.undisturbed(SECOND).await
    })
    .await
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn standbys_follow_higher_limits_and_a_hung_postmaster_is_ended() -> Result<()> {
    FaultTest::run(TestDatabaseSpec::default(), async |test| {
        let [large, small] = test.standbys()[..] else { unreachable!() };
        test.configure(large, &["max_connections = 150", "max_prepared_transactions = 5"]).await?;
        test.configure(small, &["max_connections = 100", "max_wal_senders = 12"]).await?;
        test.db.members[large].stop().await;
        test.recover("a restart with higher limits").await?;
        // A member that has just started cannot be promoted for a few seconds.
        let switchover = ["switchover", DATABASE, "--to", &test.db.members[large].name, "--reason", "test"];
        until("the switchover is accepted", TIMEOUT, || test.db.tidegate(&switchover)).await?;
        until("the standby runs with the primary's limits and its own", TIMEOUT, || async {
            let limits = "select current_setting('max_connections') || ' ' || current_setting('max_wal_senders')";
            let limits: String = test.db.members[small].superuser().await?.query_one(limits, &[]).await?.get(0);
            ensure!(limits == "150 12", "{limits}");
            Ok(())
        })
        .await?;
        test.recover("a switchover").await?;
        // Only the postmaster hangs. Sessions that are open, such as the agent's, still commit.
        let lock = std::fs::read_to_string(test.old().data().join("postmaster.pid"))?;
        kill(Pid::from_raw(lock.lines().next().context("no pid")?.parse()?), Signal::SIGSTOP)?;
        until("the agent ends it", TIMEOUT, || async {
            let current = std::fs::read_to_string(test.db.members[large].data().join("postmaster.pid"))?;
            (current.lines().next() != lock.lines().next()).then_some(()).context("it still runs")
        })
        .await?;
        test.recover("a hung postmaster").await?;
        test.old().kill(ALL_PROCESSES).await;
        test.fails_over().await.map(drop)
    })
    .await
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn base_backup_is_not_a_synchronous_standby() -> Result<()> {
    let regions = TestDatabaseSpec::default().regions[..2].to_vec();
    FaultTest::run(TestDatabaseSpec { regions, ..TestDatabaseSpec::default() }, async |test| {
        let (primary, padding) = (test.old().superuser().await?, test.old().data().join("padding"));
        // The copy must last until it is paused.
        std::fs::File::create(&padding)?.set_len(512 << 20)?;
        chown_to_postgres(&padding)?;
        test.db.members[1].kill(ALL_PROCESSES).await;
        std::fs::remove_dir_all(test.db.members[1].data())?;
        test.db.members[1].start()?;
        let copying = "select pid from pg_stat_progress_basebackup where backup_streamed > 0";
        let sender = until("the copy starts", TIMEOUT, || async { Ok(primary.query_one(copying, &[]).await?) }).await?;
        let sender = Pid::from_raw(sender.get(0));
        kill(sender, Signal::SIGSTOP)?;
        let streaming =
            "select sync_state from pg_stat_replication where state = 'streaming' and flush_lsn is not null";
        let state = until("the copy streams WAL", TIMEOUT, || async { Ok(primary.query_one(streaming, &[]).await?) });
        let state = state.await.context("no WAL stream");
        // The copy fails, and starts again without the padding.
        std::fs::remove_file(padding)?;
        kill(sender, Signal::SIGTERM).and_then(|()| kill(sender, Signal::SIGCONT))?;
        ensure!(state?.get::<_, &str>(0) == "async", "the copy acknowledges commits");
        Ok(())
    })
    .await
}
