//! Candidates that must not be promoted. Each is refused with its reason, and the database recovers once the cause is
//! gone.

use crate::databases::trial::{CELLS, SECOND, Trial};
use anyhow::{Result, ensure};
use std::time::Instant;
use tidegate_api::ReplicaLine;
use tidegate_harness::databases::postgres::{give, init};
use tidegate_harness::databases::{DATABASE, EUROPE, Ground, MACHINE, PATIENCE, Plan, left_out, until};
use tidegate_harness::disk::SmallDisk;

/// A primary with one asynchronous standby.
fn pair() -> Plan {
    Plan { regions: EUROPE[..2].to_vec(), writes_wait_for: 0, lag_max: Some("3s"), ..Plan::default() }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_standby_that_is_behind_or_has_another_history_is_refused() -> Result<()> {
    Trial::run(pair(), async |t| {
        let standby = t.standbys()[0];
        starve(t).await?;
        t.load.goes_on_for(6 * SECOND).await?;
        t.old().kill(MACHINE).await;
        t.blocked("is missing the last").await?;

        t.cell.members[standby].kill(MACHINE).await;
        t.cell.wait_for("the standby is reported down", |line| line.members[standby].health == "down").await?;
        t.cell.members[standby].start()?;
        t.cell.wait_for("the standby is back", |line| line.members[standby].health == "healthy").await?;
        // Its agent answers before its PostgreSQL has recovered.
        let superuser = until("the standby serves", PATIENCE, || t.cell.members[standby].superuser()).await?;
        let serves = Instant::now();
        let since = |ms: u64| u128::from(ms) < serves.elapsed().as_millis();
        let heard = |m: &ReplicaLine| m.runs == "standby" && m.heard_ms.is_some_and(since);
        t.cell.wait_for("the standby has reported its position again", |line| heard(&line.members[standby])).await?;
        t.blocked("is missing the last").await?;

        superuser.batch_execute("select pg_promote()").await?;
        t.cell.members[standby].stop().await;
        t.cell.members[standby].start()?;
        t.blocked("is on timeline").await?;

        let data = t.cell.members[standby].data();
        t.cell.members[standby].stop().await;
        std::fs::remove_dir_all(&data)?;
        init(&data).await?;
        t.cell.members[standby].start()?;
        t.blocked("a copy of another database").await?;
        let glass = ["promote", DATABASE, "--break-glass", "--loss-bound", "unknown", "--reason", "test"];
        ensure!(t.cell.tidegate(&glass).await.is_err_and(|said| said.to_string().contains("another database")));

        t.cell.members[standby].stop().await;
        std::fs::remove_dir_all(&data)?;
        old_primary_returns(t).await
    })
    .await
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_step_of_the_wall_clock_neither_ends_a_lease_nor_hides_a_lag() -> Result<()> {
    let mut libraries =
        std::fs::read_dir("/usr/lib")?.flatten().map(|dir| dir.path().join("faketime/libfaketimeMT.so.1"));
    let Some(library) = libraries.find(|file| file.is_file()) else {
        return left_out("libfaketime not found: run `cargo xtask setup`");
    };
    Trial::run(pair(), async |t| {
        let folder = t.cell.ground.folder().to_owned();
        let step = |clock: &str, seconds: i32| {
            std::fs::write(folder.join("next"), format!("{seconds:+}\n"))?;
            give(&folder.join("next"))?;
            anyhow::Ok(std::fs::rename(folder.join("next"), folder.join(clock))?)
        };
        let env = |clock: &str| {
            step(clock, 0)?;
            let [library, file] = [&library, &folder.join(clock)].map(|path| path.display().to_string());
            let env = [
                ("LD_PRELOAD", library.as_str()),
                ("FAKETIME_TIMESTAMP_FILE", &file),
                ("FAKETIME_NO_CACHE", "1"),
                ("FAKETIME_DONT_FAKE_MONOTONIC", "1"),
            ];
            anyhow::Ok(env.map(|(name, value)| (name.to_owned(), value.to_owned())).to_vec())
        };
        t.cell.servers[0].kill().await;
        t.cell.servers[0].env = env("server-clock")?;
        t.old().stop().await;
        t.old().env = env("agent-clock")?;
        t.old().start()?;
        t.load.goes_on_for(SECOND).await?;
        t.recover("a start with libfaketime").await?;
        for seconds in [-300, 300] {
            step("agent-clock", seconds)?;
            step("server-clock", -seconds)?;
            t.undisturbed(3 * SECOND).await?;
        }
        // After this step, the standby's last heartbeat is in the future by the wall clock.
        starve(t).await?;
        step("agent-clock", 0)?;
        step("server-clock", 0)?;
        t.undisturbed(6 * SECOND).await?;
        t.old().kill(MACHINE).await;
        t.blocked("is missing the last").await?;
        old_primary_returns(t).await
    })
    .await
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_candidate_with_a_full_disk_is_not_promoted() -> Result<()> {
    let _turn = CELLS.acquire().await?;
    let ground = Ground::on_loopback()?;
    let Some(disk) = SmallDisk::mount(&ground.folder().join("pg-b"), 128)? else { return Ok(()) };
    Trial::run_on(ground.clone(), Plan { writes_wait_for: 1, ..pair() }, async |t| {
        disk.fill("others", u64::MAX)?;
        t.old().kill(MACHINE).await;
        t.blocked("").await?;
        ensure!(ground.log("pg-b agent").contains("No space left"), "its agent does not say why");
        disk.free("others")?;
        t.cell.wait_for("it is promoted once there is free space", |line| line.primary.as_deref() == Some("pg-b")).await?;
        Ok(())
    })
    .await
}

async fn starve(t: &Trial) -> Result<()> {
    t.cell.members[t.primary].starve(&[&t.cell.members[t.standbys()[0]].name]).await
}

/// The old primary is fenced but alone has the last rows, so it is elected like any other candidate.
async fn old_primary_returns(t: &mut Trial) -> Result<()> {
    t.old().start()?;
    ensure!(t.load.goes_on_for(SECOND).await?.door == t.primary);
    Ok(t.old().superuser().await?.batch_execute("alter role tidegate_standby login").await?)
}
