//! Kills, pauses and partitions three synchronous members, their store and their servers, while sessions keep
//! committing.

use crate::databases::fault_test::{DATABASE_PERMITS, FaultTest, LEASE, SECOND, switch_over};
use anyhow::{Result, ensure};
use nix::sys::signal::Signal::{SIGCONT, SIGSTOP};
use tidegate_e2e::skip_unsupported;
use tidegate_harness::databases::MemberProcess::{Agent, Postgres, Watchdog};
use tidegate_harness::databases::{ALL_PROCESSES, DatabaseTestbed, Host, TestDatabaseSpec, now_ns, stall_fsync};

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn no_acknowledged_write_is_lost_whichever_process_is_killed() -> Result<()> {
    FaultTest::run(TestDatabaseSpec { store_members: 3, ..TestDatabaseSpec::default() }, async |test| {
        let leader = test.db.store.leader().await?;
        test.old().kill(ALL_PROCESSES).await;
        test.db.store.kill(leader).await;
        test.fails_over().await?;
        test.db.restart_store(&[leader]).await?;
        test.recover("the death of the primary's machine and of etcd's leader").await?;
        for parts in [&[Agent][..], &[Watchdog], &[Agent, Watchdog]] {
            test.old().kill(parts).await;
            test.fails_over().await?;
            ensure!(test.old().postgres().is_empty(), "PostgreSQL outlives {parts:?}");
            test.recover(&format!("the death of {parts:?}")).await?;
        }
        test.old().kill(&[Postgres]).await;
        test.recover("the death of PostgreSQL").await?;
        let standby = test.standbys()[0];
        test.db.members[standby].kill(ALL_PROCESSES).await;
        test.db.servers[0].kill().await;
        test.undisturbed(LEASE).await
    })
    .await
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn paused_primary_resumes_as_standby() -> Result<()> {
    FaultTest::run(TestDatabaseSpec::default(), async |test| {
        for parts in [&[Agent][..], &[Agent, Watchdog], &[Postgres], ALL_PROCESSES] {
            test.old().signal(parts, SIGSTOP);
            test.fails_over().await?;
            let watchdog_running = !parts.contains(&Watchdog) && parts.contains(&Agent);
            ensure!(!watchdog_running || test.old().postgres().is_empty(), "the old PostgreSQL outlived the failover");
            test.old().signal(parts, SIGCONT);
            test.recover(&format!("a pause of {parts:?}")).await?;
        }
        let stall = stall_fsync(&test.db.testbed, &test.db.members[test.primary].data()).await?;
        test.fails_over().await?;
        drop(stall);
        test.recover("commits that hang").await?;
        let signal = |signal| {
            test.db.members[test.primary].signal(&[Watchdog], signal);
            test.db.members[test.standbys()[0]].signal(ALL_PROCESSES, signal);
            test.db.servers[0].signal(signal);
        };
        signal(SIGSTOP);
        test.undisturbed(LEASE).await?;
        signal(SIGCONT);
        test.undisturbed(2 * SECOND).await
    })
    .await
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn writes_continue_during_store_outage() -> Result<()> {
    FaultTest::run(TestDatabaseSpec::default(), async |test| {
        test.db.store.freeze(0);
        test.undisturbed(2 * LEASE).await?;
        test.db.store.thaw(0);
        test.undisturbed(2 * SECOND).await
    })
    .await
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn partitioned_primary_serves_only_while_safe() -> Result<()> {
    let _permit = DATABASE_PERMITS.acquire().await?;
    let testbed = DatabaseTestbed::with_namespaces()?;
    if !testbed.can_cut() {
        return skip_unsupported("partitions need network namespaces");
    }
    FaultTest::run_on(testbed.clone(), TestDatabaseSpec::default(), async |test| {
        testbed.cut(test.old().host, &[Host::Store(0)])?;
        test.undisturbed(LEASE + SECOND).await?;
        testbed.heal(test.old().host)?;
        test.recover("a partition from the store").await?;

        testbed.cut(test.old().host, &test.standbys().into_iter().map(Host::Member).collect::<Vec<_>>())?;
        let (cut, standby) = (now_ns(), test.standbys()[0]);
        test.db.wait_for("the standbys lag", |line| line.members[standby].lag_ms > Some(3000)).await?;
        let alone = test.load.acks().into_iter().find(|ack| ack.member == test.primary && ack.sent_ns > cut);
        ensure!(alone.is_none(), "acknowledged without a standby: {alone:?}");
        testbed.heal(test.old().host)?;
        test.recover("a partition from the standbys").await?;

        // Clients and standbys can still reach it, so only the seal stops it acknowledging writes.
        testbed.cut(test.old().host, &[Host::Store(0), Host::Control])?;
        test.fails_over().await?;
        testbed.heal(test.old().host)?;
        test.recover("a partition from the store and the server").await?;

        let (old, before, _job) = (test.primary, test.old().diverged("rows"), test.old().local_job().await?);
        testbed.black_hole(test.old().host)?;
        test.fails_over().await?;
        testbed.heal(test.old().host)?;
        test.recover("a full partition").await?;
        ensure!(test.db.members[old].diverged("rows") > before, "the rows of its local job are not reported");
        let count = async |i: usize| {
            let rows = test.db.members[i].superuser().await?.query("select id from written where id < 0", &[]).await?;
            anyhow::Ok(rows.len())
        };
        ensure!(count(old).await? == count(test.primary).await?, "the old primary kept its diverged rows");
        Ok(())
    })
    .await
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn failover_survives_loss_of_coordinator_and_candidate() -> Result<()> {
    FaultTest::run(TestDatabaseSpec { servers: 2, ..TestDatabaseSpec::default() }, async |test| {
        let coordinator = fencing(test).await?;
        test.db.servers[coordinator].kill().await;
        test.fails_over().await?;
        test.recover("the death of the server that fenced").await?;

        let coordinator = fencing(test).await?;
        test.db.servers[coordinator].signal(SIGSTOP);
        let new_primary = test.fails_over().await?;
        let epoch = test.db.coordinator().await?.1.epoch;
        test.db.servers[coordinator].signal(SIGCONT);
        test.recover("a stale coordinator resuming").await?;
        let after = (test.primary, test.db.coordinator().await?.1.epoch);
        ensure!(after == (new_primary, epoch), "the stale coordinator continued its failover");

        test.kill_primary_and_candidate().await?;
        // It may be the only standby that holds the last acknowledged write.
        test.db
            .wait_for("the candidate is fenced too", |line| line.phase == "blocked" && line.epoch >= epoch + 2)
            .await?;
        Ok(())
    })
    .await
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn primary_that_cannot_persist_its_seal_is_still_stopped() -> Result<()> {
    FaultTest::run(TestDatabaseSpec::default(), async |test| {
        let in_the_way = test.old().file("state").join("seen.new");
        std::fs::create_dir(&in_the_way)?;
        let target = &test.db.members[test.standbys()[0]].name;
        // The old primary stops without handing over its log. If only the other standby has the last write, that one is
        // promoted instead of the target, and the command says so.
        if let Err(error) = switch_over(&test.db, target, "its disk fails").await {
            ensure!(error.to_string().contains("did not become primary; another member is serving"), "{error:#}");
        }
        test.fails_over().await?;
        ensure!(test.old().postgres().is_empty(), "PostgreSQL still ran when another member served");
        Ok(std::fs::remove_dir(in_the_way)?)
    })
    .await
}

/// Kills the primary and returns the index of the server that started fencing it.
async fn fencing(test: &mut FaultTest) -> Result<usize> {
    test.old().kill(ALL_PROCESSES).await;
    test.db.wait_for("fencing has started", |line| line.phase == "fencing").await?;
    Ok(test.db.coordinator().await?.0)
}
