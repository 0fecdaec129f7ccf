//! Three real PostgreSQL servers with their agents, a real etcd, and the real server that drives their failover.

use anyhow::{Context, Result, ensure};
use nix::sys::signal::Signal;
use std::time::Duration;
use tidegate_stage::databases::{Cell, Ground, Load, MACHINE, Part, Plan, left_out};

/// Plays a story under load, and looks afterwards whether every acknowledged row is there.
async fn played(story: impl AsyncFnOnce(&mut Cell, &Load) -> Result<()>) -> Result<()> {
    if !Cell::is_possible() {
        return left_out("it takes PostgreSQL and etcd: `cargo xtask setup` brings them");
    }
    let mut cell = Cell::start(Ground::on_loopback()?, &Plan::default()).await?;
    let load = cell.load();
    load.goes_on_for(Duration::from_secs(1)).await?;
    story(&mut cell, &load).await.with_context(|| cell.words())?;
    assert_eq!(load.lost(&cell.writer().await?).await?, []);
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_primary_s_machine_dies_and_no_acknowledged_write_is_lost() -> Result<()> {
    played(async |cell, load| {
        cell.members[0].kill(MACHINE).await;
        let first = load.first(|ack| ack.door != 0).await?;
        cell.members[0].start()?;
        ensure!(cell.steady().await? == first.door);
        ensure!(cell.tidegate(&["replicas"]).await?.contains("steady · epoch 2"));
        Ok(())
    })
    .await
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn while_the_store_is_away_writes_go_on() -> Result<()> {
    played(async |cell, load| {
        cell.store.freeze(0);
        load.goes_on_for(Duration::from_secs(12)).await?;
        cell.store.thaw(0);
        ensure!(cell.steady().await? == 0 && load.failed() == 0);
        Ok(())
    })
    .await
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_agent_that_sleeps_wakes_up_beside_a_standby() -> Result<()> {
    played(async |cell, load| {
        cell.members[0].signal(&[Part::Agent], Signal::SIGSTOP);
        let first = load.first(|ack| ack.door != 0).await?;
        ensure!(cell.members[0].postgres().is_empty(), "it still ran when another member served");
        cell.members[0].signal(&[Part::Agent], Signal::SIGCONT);
        ensure!(cell.steady().await? == first.door);
        Ok(())
    })
    .await
}
