//! Runs the cell scenarios: three cells with their own etcd, real proxies, and Consul or a stretched etcd as the global
//! store. Their checks must hold, and their raw files must reproduce the summary.

mod global_store;

use anyhow::{Result, ensure};
use std::time::Duration;
use tidegate_e2e::extras::exclusive_host;
use tidegate_e2e::process::envoy;
use tidegate_e2e::{NO_ENVOY, scenarios, skip, skip_unsupported};
use tidegate_harness::consul::Consul;

const LIMIT: Duration = Duration::from_secs(300);

/// Runs `names` on one deployment. Two at once would overload two cores.
async fn hold(names: &[&str]) -> Result<()> {
    if envoy().is_none() {
        return skip(NO_ENVOY);
    }
    if Consul::program().is_none() {
        return skip("Consul is required: run `cargo xtask setup`");
    }
    if !nix::unistd::geteuid().is_root() {
        return skip_unsupported("cells need root");
    }
    let _host_lock = exclusive_host().await;
    let (dir, args) = (tempfile::tempdir()?, Vec::from_iter(names.iter().flat_map(|name| ["--scenario", name])));
    let Some(summary) = scenarios::demo(&args, dir.path(), LIMIT).await? else { return Ok(()) };
    let again = scenarios::verify(dir.path()).await?;
    ensure!(summary == again, "the raw files give a different summary:\n{summary:#}\n{again:#}");
    for (i, name) in names.iter().enumerate() {
        let row = &summary["stories"][i];
        ensure!(row["name"] == *name && row["requests"].as_u64() > Some(0), "{row:#}");
        ensure!(["forbidden_requests", "over_limit_ms", "lost_outside_outages"].iter().all(|k| row[k] == 0), "{row:#}");
    }
    Ok(())
}

#[cfg(feature = "slow")]
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn cells_survive_partitions_and_the_loss_of_the_global_store() -> Result<()> {
    hold(&["drain-conflict", "cell-isolated", "global-store-down"]).await
}

#[cfg(feature = "slow")]
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn restored_and_evicted_cells_join_again() -> Result<()> {
    hold(&["cell-restored"]).await
}

#[cfg(feature = "slow")]
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn migration_to_cells_and_back_fails_no_request() -> Result<()> {
    hold(&["cell-migration"]).await
}
