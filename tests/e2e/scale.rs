//! A fleet of 4,500 endpoints, which is too large to probe all of them at the full rate.

use anyhow::{Result, anyhow, ensure};
use nix::sched::{CloneFlags, unshare};
use std::process::Command;
use std::time::Duration;
use tidegate_e2e::extras::exclusive_host;
use tidegate_e2e::{NO_ENVOY, skip, skip_unsupported};
use tidegate_harness::large_fleet::{FleetSize, LargeFleet};
use tidegate_harness::paths::tool;

/// Unoptimised probers manage only a few probes.
const SIZE: FleetSize =
    FleetSize { services: 45, subscribers: 5, probe_budget: 100, probe_interval: Duration::from_secs(2) };

/// Runs `test` on a new fleet, in a network namespace of its own. A namespace belongs to a thread and to whatever that
/// thread starts, so the test gets its own thread and runtime.
fn with_fleet(test: impl AsyncFnOnce(&mut LargeFleet) -> Result<()> + Send + 'static) -> Result<()> {
    if tool("envoy").is_none() {
        return skip(NO_ENVOY);
    }
    let thread = std::thread::spawn(move || -> Result<()> {
        if let Err(error) = unshare(CloneFlags::CLONE_NEWNET) {
            return skip_unsupported(&format!("a network namespace needs root: {error}"));
        }
        ensure!(Command::new("ip").args(["link", "set", "lo", "up"]).status()?.success(), "loopback does not come up");
        let runtime = tokio::runtime::Builder::new_multi_thread().worker_threads(2).enable_all().build()?;
        runtime.block_on(start_and_run(test))
    });
    thread.join().map_err(|_| anyhow!("the test panicked"))?
}

async fn start_and_run(test: impl AsyncFnOnce(&mut LargeFleet) -> Result<()>) -> Result<()> {
    let _host_lock = exclusive_host().await;
    let dir = tempfile::tempdir()?;
    let mut fleet = LargeFleet::start(dir.path(), SIZE).await?;
    test(&mut fleet).await
}

#[test]
fn lost_provider_fails_over_and_returns_and_its_decisions_replay() -> Result<()> {
    with_fleet(async |fleet: &mut LargeFleet| -> Result<()> {
        let before = fleet.envoy_work().await?;
        let failover = fleet.lose_provider(0).await?;
        let after = fleet.envoy_work().await?;
        ensure!(after.assignments >= before.assignments + SIZE.services, "Envoy went from {before:?} to {after:?}");
        fleet.restore_provider(0).await?;
        let replayed = fleet.replay_decisions().await?;
        ensure!(replayed.contains(&failover.generation), "{failover} is not among {replayed:?}");
        Ok(())
    })
}

#[test]
fn dead_swept_endpoint_is_removed_until_it_recovers_even_across_a_server_restart() -> Result<()> {
    with_fleet(async |fleet: &mut LargeFleet| -> Result<()> {
        let service = 7;
        let endpoint = fleet.unsampled_endpoint_in_use(service).await?;
        let traffic = fleet.send_traffic(service);
        let removal = fleet.lose_endpoint(&endpoint).await?;
        drop(traffic);

        fleet.restart_server().await?;
        let removed_since = fleet.removed_since(&endpoint).await?;
        ensure!(removed_since == removal.generation, "it came back, until generation {removed_since}: {removal}");

        fleet.restore_endpoint(&endpoint).await?;
        let replayed = fleet.replay_decisions().await?;
        ensure!(replayed.contains(&removal.generation), "{removal} is not among {replayed:?}");
        Ok(())
    })
}

#[test]
fn lost_provider_fails_over_while_probers_cannot_reach_the_grpc_port() -> Result<()> {
    with_fleet(async |fleet: &mut LargeFleet| -> Result<()> {
        fleet.cut_probers_off_from_grpc().await?;
        let failover = fleet.lose_provider(1).await?;
        ensure!(failover.verdict_ms.is_some(), "traffic left without a verdict on the provider: {failover}");
        Ok(())
    })
}
