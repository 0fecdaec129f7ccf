//! Predictions are compared with the losses that they predict.
//!
//! Each test draws one broken prerequisite of its fleet. `PROPTEST_RNG_SEED` changes the draw, and `TIDEGATE_CASE`
//! names a case instead. `cargo xtask bench readiness` plays them all.

use anyhow::{Context, Result, ensure};
use std::time::Duration;
use tidegate_e2e::extras::{SeededRng, exclusive_host};
use tidegate_e2e::{scenarios, skip, skip_unsupported};
use tidegate_harness::readiness::{CASES, Case, FleetKind, play, restart_every_part};

const DEMO_LIMIT: Duration = Duration::from_secs(600);

fn choose(fleet: FleetKind, seed: u64) -> Result<&'static Case> {
    if let Ok(name) = std::env::var("TIDEGATE_CASE") {
        return CASES.iter().find(|case| case.name == name).with_context(|| format!("there is no case `{name}`"));
    }
    let broken: Vec<&Case> = CASES.iter().filter(|case| case.fleet == fleet && case.breaks_prerequisite()).collect();
    Ok(broken[seed as usize % broken.len()])
}

async fn play_one(fleet: FleetKind) -> Result<()> {
    let seed = SeededRng::new()?.below(u32::MAX.into());
    let case = choose(fleet, seed)?;
    if case.fleet != fleet {
        return skip_unsupported("TIDEGATE_CASE names a case of another fleet");
    }
    match fleet.unsupported()? {
        Some(reason) if fleet == FleetKind::Dns => return skip_unsupported(&reason),
        Some(reason) => return skip(&reason),
        None => {}
    }
    eprintln!("playing {}", case.name);
    let _host_lock = exclusive_host().await;
    let dir = tempfile::tempdir()?;
    let outcome = play(case, seed, dir.path()).await?;
    ensure!(outcome.problems.is_empty(), "{outcome}");
    eprintln!("{outcome}");
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn broken_prerequisite_among_three_servers_is_not_called_protected() -> Result<()> {
    play_one(FleetKind::Servers).await
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn broken_standby_cluster_is_not_called_protected() -> Result<()> {
    play_one(FleetKind::Cluster).await
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn broken_database_standby_is_not_called_protected() -> Result<()> {
    play_one(FleetKind::Database).await
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn broken_edge_or_dns_server_is_not_called_protected() -> Result<()> {
    play_one(FleetKind::Dns).await
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn rolling_restart_of_servers_store_probers_and_proxy_raises_no_alarm() -> Result<()> {
    if let Some(reason) = FleetKind::Servers.unsupported()? {
        return skip(&reason);
    }
    let _host_lock = exclusive_host().await;
    let dir = tempfile::tempdir()?;
    let outcome = restart_every_part(FleetKind::Servers, dir.path()).await?;
    ensure!(outcome.alarms.is_empty(), "{outcome}");
    Ok(())
}

/// The scenario itself fails unless a foreign node, a truncated archive and an edited report are each caught.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn demo_reports_a_broken_standby_drills_and_catches_tampering() -> Result<()> {
    if let Some(reason) = FleetKind::Drill.unsupported()? {
        return skip(&reason);
    }
    let _host_lock = exclusive_host().await;
    let dir = tempfile::tempdir()?;
    let Some(summary) = scenarios::demo(&["--scenario", "drill"], dir.path(), DEMO_LIMIT).await? else { return Ok(()) };
    ensure!(summary == scenarios::verify(dir.path()).await?, "the raw files give a different summary");
    let row = &summary["stories"][0];
    ensure!(row["name"] == "drill" && row["requests"].as_u64() > Some(0), "{row:#}");
    ensure!(row["failed_get"] == 0 && row["failed_post"] == 0 && row["shed"] == 0, "{row:#}");
    Ok(())
}
