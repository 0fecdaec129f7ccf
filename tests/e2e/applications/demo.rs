//! Runs the demo's scenario `application-move` headless.

use anyhow::{Result, ensure};
use tidegate_e2e::extras::exclusive_host;
use tidegate_e2e::process::envoy;
use tidegate_e2e::{NO_ENVOY, NO_KUBERNETES, skip};

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn application_and_external_database_survive_the_loss_of_a_cloud() -> Result<()> {
    if envoy().is_none() {
        return skip(NO_ENVOY);
    }
    if !tidegate_harness::kubernetes::is_installed() {
        return skip(NO_KUBERNETES);
    }
    if tidegate_harness::databases::bin().is_none() {
        return skip("PostgreSQL is not installed");
    }
    let _host_lock = exclusive_host().await;
    let dir = tempfile::tempdir()?;
    let Some(row) = crate::demo::run_scenario(&["--scenario", "application-move"], dir.path()).await? else {
        return Ok(());
    };
    ensure!(row["name"] == "application-move" && row["skipped"].is_null(), "{row:#}");
    ensure!(row["requests"].as_u64() > Some(0) && row["lost_outside_outages"] == 0, "{row:#}");
    Ok(())
}
