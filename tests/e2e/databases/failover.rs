//! Kills, pauses and partitions three synchronous members, their store and their servers, while sessions keep
//! committing.

use crate::databases::fault_test::{DATABASE_PERMITS, FaultTest, LEASE, SECOND};
use anyhow::{Context, Result, ensure};
use nix::sys::signal::Signal::{SIGCONT, SIGSTOP};
use tidegate_harness::databases::MemberProcess::{Agent, Postgres, Watchdog};
use tidegate_harness::databases::{
    ALL_PROCESSES, DATABASE, DatabaseTestbed, Host, TIMEOUT, TestDatabaseSpec, now_ns, stall_fsync, until,
};

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn no_acknowledged_write_is_lost_whichever_process_is_killed() -> Result<()> {
    FaultTest::run(TestDatabaseSpec { store_members: 3, ..TestDatabaseSpec::default() }, async |t| {
        let leader = t.db.store.leader().await?;
        t.old().kill(ALL_PROCESSES).await;
        t.db.store.kill(leader).await;
        t.fails_over().await?;
        t.db.restart_store(&[leader]).await?;
        t.recover("the death of the primary's machine and of etcd's leader").await?;
        for parts in [&[Agent][..], &[Watchdog], &[Agent, Watchdog]] {
            t.old().kill(parts).await;
            t.fails_over().await?;
            ensure!(t.old().postgres().is_empty(), "PostgreSQL outlives {parts:?}");
            t.recover(&format!("the death of {parts:?}")).await?;
        }
        t.old().kill(&[Postgres]).await;
        t.recover("the death of PostgreSQL").await?;
        let standby = t.standbys()[0];
        t.db.members[standby].kill(ALL_PROCESSES).await;
        t.db.servers[0].kill().await;
        t.undisturbed(LEASE).await
    })
    .await
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn paused_primary_resumes_as_standby() -> Result<()> {
    FaultTest::run(TestDatabaseSpec::default(), async |t| {
        for parts in [&[Agent][..], &[Agent, Watchdog], &[Postgres], ALL_PROCESSES] {
            t.old().signal(parts, SIGSTOP);
            t.fails_over().await?;
            let watchdog_running = !parts.contains(&Watchdog) && parts.contains(&Agent);
            ensure!(
                !watchdog_running || t.old().postgres().is_empty(),
                "PostgreSQL still ran when another member served"
            );
            t.old().signal(parts, SIGCONT);
            t.recover(&format!("a pause of {parts:?}")).await?;
        }
        let stall = stall_fsync(&t.db.testbed, &t.db.members[t.primary].data()).await?;
        t.fails_over().await?;
        drop(stall);
        t.recover("commits that hang").await?;
        let signal = |signal| {
            t.db.members[t.primary].signal(&[Watchdog], signal);
            t.db.members[t.standbys()[0]].signal(ALL_PROCESSES, signal);
            t.db.servers[0].signal(signal);
        };
        signal(SIGSTOP);
        t.undisturbed(LEASE).await?;
        signal(SIGCONT);
        t.undisturbed(2 * SECOND).await
    })
    .await
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn writes_continue_during_store_outage() -> Result<()> {
    FaultTest::run(TestDatabaseSpec::default(), async |t| {
        t.db.store.freeze(0);
        t.undisturbed(2 * LEASE).await?;
        t.db.store.thaw(0);
        t.undisturbed(2 * SECOND).await
    })
    .await
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn partitioned_primary_serves_only_while_safe() -> Result<()> {
    let _permit = DATABASE_PERMITS.acquire().await?;
    let testbed = DatabaseTestbed::with_namespaces()?;
    if !testbed.can_cut() {
        // No setup step can grant permission to create namespaces.
        eprintln!("skipped: partitions need network namespaces");
        return Ok(());
    }
    FaultTest::run_on(testbed.clone(), TestDatabaseSpec::default(), async |t| {
        testbed.cut(t.old().host, &[Host::Store(0)])?;
        t.undisturbed(LEASE + SECOND).await?;
        testbed.heal(t.old().host)?;
        t.recover("a partition from the store").await?;

        testbed.cut(t.old().host, &t.standbys().into_iter().map(Host::Member).collect::<Vec<_>>())?;
        let (cut, standby) = (now_ns(), t.standbys()[0]);
        t.db.wait_for("the standbys lag", |line| line.members[standby].lag_ms > Some(3000)).await?;
        let alone = t.load.acks().into_iter().find(|ack| ack.member == t.primary && ack.sent_ns > cut);
        ensure!(alone.is_none(), "acknowledged without a standby: {alone:?}");
        testbed.heal(t.old().host)?;
        t.recover("a partition from the standbys").await?;

        // Clients and standbys can still reach it, so only the seal stops it acknowledging writes.
        testbed.cut(t.old().host, &[Host::Store(0), Host::Control])?;
        t.fails_over().await?;
        testbed.heal(t.old().host)?;
        t.recover("a partition from the store and the server").await?;

        let (old, before, _job) = (t.primary, t.old().diverged("rows"), t.old().local_job().await?);
        testbed.black_hole(t.old().host)?;
        t.fails_over().await?;
        testbed.heal(t.old().host)?;
        t.recover("a full partition").await?;
        ensure!(t.db.members[old].diverged("rows") > before, "the rows of its local job are not reported");
        let count = async |i: usize| {
            let rows = t.db.members[i].superuser().await?.query("select id from written where id < 0", &[]).await?;
            anyhow::Ok(rows.len())
        };
        ensure!(count(old).await? == count(t.primary).await?, "the old primary kept its diverged rows");
        Ok(())
    })
    .await
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn failover_survives_loss_of_coordinator_and_candidate() -> Result<()> {
    FaultTest::run(TestDatabaseSpec { servers: 2, ..TestDatabaseSpec::default() }, async |t| {
        let coordinator = fencing(t).await?;
        t.db.servers[coordinator].kill().await;
        t.fails_over().await?;
        t.recover("the death of the server that fenced").await?;

        let coordinator = fencing(t).await?;
        t.db.servers[coordinator].signal(SIGSTOP);
        let new_primary = t.fails_over().await?;
        let epoch = t.db.coordinator().await?.1.epoch;
        t.db.servers[coordinator].signal(SIGCONT);
        t.recover("a stale coordinator resuming").await?;
        ensure!(
            (t.primary, t.db.coordinator().await?.1.epoch) == (new_primary, epoch),
            "the stale coordinator continued its failover"
        );

        // PostgreSQL runs this after starting the new timeline and before accepting writes.
        let hold =
            "alter system set recovery_end_command = 'if mkdir ../../held; then touch ../promoting; sleep 10; fi'";
        for i in t.standbys() {
            let standby = t.db.members[i].superuser().await?;
            standby.batch_execute(hold).await?;
            standby.batch_execute("select pg_reload_conf()").await?;
        }
        t.old().kill(ALL_PROCESSES).await;
        let held = || async { t.db.members.iter().position(|m| m.file("promoting").exists()).context("nobody") };
        let candidate = until("a candidate is half promoted", TIMEOUT, held).await?;
        t.db.members[candidate].kill(ALL_PROCESSES).await;
        // It may be the only standby that holds the last acknowledged write.
        t.db.wait_for("the candidate is fenced too", |line| line.phase == "blocked" && line.epoch >= epoch + 2).await?;
        Ok(())
    })
    .await
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn primary_that_cannot_persist_its_seal_is_still_stopped() -> Result<()> {
    FaultTest::run(TestDatabaseSpec::default(), async |t| {
        let in_the_way = t.old().file("state").join("seen.new");
        std::fs::create_dir(&in_the_way)?;
        let new_primary = &t.db.members[t.standbys()[0]].name;
        t.db.tidegate(&["switchover", DATABASE, "--to", new_primary, "--reason", "its disk fails"]).await?;
        t.fails_over().await?;
        ensure!(t.old().postgres().is_empty(), "PostgreSQL still ran when another member served");
        Ok(std::fs::remove_dir(in_the_way)?)
    })
    .await
}

/// Kills the primary and returns the index of the server that started fencing it.
async fn fencing(t: &mut FaultTest) -> Result<usize> {
    t.old().kill(ALL_PROCESSES).await;
    t.db.wait_for("fencing has started", |line| line.phase == "fencing").await?;
    Ok(t.db.coordinator().await?.0)
}
