//! Kills, pauses and partitions three synchronous members, their store and their servers, while sessions keep
//! committing.

use crate::databases::trial::{CELLS, LEASE, SECOND, Trial};
use anyhow::{Context, Result, ensure};
use nix::sys::signal::Signal::{SIGCONT, SIGSTOP};
use tidegate_harness::databases::Part::{Agent, Guard, Postgres};
use tidegate_harness::databases::{DATABASE, Ground, Host, MACHINE, PATIENCE, Plan, now_ns, stall_fsync, until};

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn whatever_is_killed_no_acknowledged_write_is_lost() -> Result<()> {
    Trial::run(Plan { store_members: 3, ..Plan::default() }, async |t| {
        let leader = t.cell.store.leader().await?;
        t.old().kill(MACHINE).await;
        t.cell.store.kill(leader).await;
        t.fails_over().await?;
        t.cell.restart_store(&[leader]).await?;
        t.recover("the death of the primary's machine and of etcd's leader").await?;
        for parts in [&[Agent][..], &[Guard], &[Agent, Guard]] {
            t.old().kill(parts).await;
            t.fails_over().await?;
            ensure!(t.old().postgres().is_empty(), "PostgreSQL outlives {parts:?}");
            t.recover(&format!("the death of {parts:?}")).await?;
        }
        t.old().kill(&[Postgres]).await;
        t.recover("the death of PostgreSQL").await?;
        let standby = t.standbys()[0];
        t.cell.members[standby].kill(MACHINE).await;
        t.cell.servers[0].kill().await;
        t.undisturbed(LEASE).await
    })
    .await
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn whatever_is_paused_wakes_up_as_a_standby() -> Result<()> {
    Trial::run(Plan::default(), async |t| {
        for parts in [&[Agent][..], &[Agent, Guard], &[Postgres], MACHINE] {
            t.old().signal(parts, SIGSTOP);
            t.fails_over().await?;
            let guarded = !parts.contains(&Guard) && parts.contains(&Agent);
            ensure!(!guarded || t.old().postgres().is_empty(), "PostgreSQL still ran when another member served");
            t.old().signal(parts, SIGCONT);
            t.recover(&format!("a pause of {parts:?}")).await?;
        }
        let stall = stall_fsync(&t.cell.ground, &t.cell.members[t.primary].data()).await?;
        t.fails_over().await?;
        drop(stall);
        t.recover("commits that hang").await?;
        let signal = |signal| {
            t.cell.members[t.primary].signal(&[Guard], signal);
            t.cell.members[t.standbys()[0]].signal(MACHINE, signal);
            t.cell.servers[0].signal(signal);
        };
        signal(SIGSTOP);
        t.undisturbed(LEASE).await?;
        signal(SIGCONT);
        t.undisturbed(2 * SECOND).await
    })
    .await
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn while_the_store_is_away_writes_go_on() -> Result<()> {
    Trial::run(Plan::default(), async |t| {
        t.cell.store.freeze(0);
        t.undisturbed(2 * LEASE).await?;
        t.cell.store.thaw(0);
        t.undisturbed(2 * SECOND).await
    })
    .await
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_primary_that_is_cut_off_serves_only_while_that_is_safe() -> Result<()> {
    let _turn = CELLS.acquire().await?;
    let ground = Ground::apart()?;
    if !ground.can_cut() {
        // No setup step can grant permission to create namespaces.
        eprintln!("skipped: partitions need network namespaces");
        return Ok(());
    }
    Trial::run_on(ground.clone(), Plan::default(), async |t| {
        ground.cut(t.old().host, &[Host::Store(0)])?;
        t.undisturbed(LEASE + SECOND).await?;
        ground.heal(t.old().host)?;
        t.recover("a cut from the store").await?;

        ground.cut(t.old().host, &t.standbys().into_iter().map(Host::Member).collect::<Vec<_>>())?;
        let (cut, standby) = (now_ns(), t.standbys()[0]);
        t.cell.wait_for("the standbys lag", |line| line.members[standby].lag_ms > Some(3000)).await?;
        let alone = t.load.acks().into_iter().find(|ack| ack.door == t.primary && ack.sent_ns > cut);
        ensure!(alone.is_none(), "acknowledged without a standby: {alone:?}");
        ground.heal(t.old().host)?;
        t.recover("a cut from the standbys").await?;

        // Clients and standbys can still reach it, so only the seal stops it acknowledging writes.
        ground.cut(t.old().host, &[Host::Store(0), Host::Control])?;
        t.fails_over().await?;
        ground.heal(t.old().host)?;
        t.recover("a cut from store and server").await?;

        let (old, before, _job) = (t.primary, t.old().diverged("rows"), t.old().local_job().await?);
        ground.black_hole(t.old().host)?;
        t.fails_over().await?;
        ground.heal(t.old().host)?;
        t.recover("a cut from everything").await?;
        ensure!(t.cell.members[old].diverged("rows") > before, "the rows of its local job are not reported");
        let count = async |i: usize| {
            let rows = t.cell.members[i].superuser().await?.query("select id from written where id < 0", &[]).await?;
            anyhow::Ok(rows.len())
        };
        ensure!(count(old).await? == count(t.primary).await?, "the old primary keeps rows of its own");
        Ok(())
    })
    .await
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_failover_outlives_its_server_and_its_candidate() -> Result<()> {
    Trial::run(Plan { servers: 2, ..Plan::default() }, async |t| {
        let driver = fencing(t).await?;
        t.cell.servers[driver].kill().await;
        t.fails_over().await?;
        t.recover("the death of the server that fenced").await?;

        let driver = fencing(t).await?;
        t.cell.servers[driver].signal(SIGSTOP);
        let heir = t.fails_over().await?;
        let epoch = t.cell.driver().await?.1.epoch;
        t.cell.servers[driver].signal(SIGCONT);
        t.recover("a server that woke up late").await?;
        ensure!(
            (t.primary, t.cell.driver().await?.1.epoch) == (heir, epoch),
            "the stale coordinator continued its failover"
        );

        // PostgreSQL runs this after starting the new timeline and before accepting writes.
        let hold =
            "alter system set recovery_end_command = 'if mkdir ../../held; then touch ../promoting; sleep 10; fi'";
        for i in t.standbys() {
            let standby = t.cell.members[i].superuser().await?;
            standby.batch_execute(hold).await?;
            standby.batch_execute("select pg_reload_conf()").await?;
        }
        t.old().kill(MACHINE).await;
        let held = || async { t.cell.members.iter().position(|m| m.file("promoting").exists()).context("nobody") };
        let candidate = until("a candidate is half promoted", PATIENCE, held).await?;
        t.cell.members[candidate].kill(MACHINE).await;
        // It may be the only standby that holds the last acknowledged write.
        t.cell
            .wait_for("the candidate is fenced too", |line| line.phase == "blocked" && line.epoch >= epoch + 2)
            .await?;
        Ok(())
    })
    .await
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_primary_that_cannot_keep_its_seal_is_stopped_all_the_same() -> Result<()> {
    Trial::run(Plan::default(), async |t| {
        let in_the_way = t.old().file("state").join("seen.new");
        std::fs::create_dir(&in_the_way)?;
        let heir = &t.cell.members[t.standbys()[0]].name;
        t.cell.tidegate(&["switchover", DATABASE, "--to", heir, "--reason", "its disk fails"]).await?;
        t.fails_over().await?;
        ensure!(t.old().postgres().is_empty(), "PostgreSQL still ran when another member served");
        Ok(std::fs::remove_dir(in_the_way)?)
    })
    .await
}

/// Kills the primary and returns the index of the server that started fencing it.
async fn fencing(t: &mut Trial) -> Result<usize> {
    t.old().kill(MACHINE).await;
    t.cell.wait_for("fencing has started", |line| line.phase == "fencing").await?;
    Ok(t.cell.driver().await?.0)
}
