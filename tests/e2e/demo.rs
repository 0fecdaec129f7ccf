//! Runs the demo's Kubernetes scenarios headless. Their invariants must hold, and their raw files must reproduce the
//! summary. The default one also provides the data for the Grafana dashboards' queries.

use crate::grafana::{DNS_DASHBOARD, Prometheus};
use anyhow::{Context, Result, ensure};
use serde_json::Value;
use std::path::Path;
use std::time::Duration;
use tidegate_e2e::extras::exclusive_host;
use tidegate_e2e::process::envoy;
use tidegate_e2e::{NO_ENVOY, NO_KUBERNETES, scenarios, skip, skip_unsupported};

/// The default demo takes under four minutes on an idle machine.
const LIMIT: Duration = Duration::from_secs(400);

/// Runs the demo in `dir`, requires its own checks to pass, and returns its first summary row. Returns `None` if the
/// test is skipped because the machine was starved.
pub(crate) async fn run_scenario(args: &[&str], dir: &Path) -> Result<Option<Value>> {
    let Some(summary) = scenarios::demo(args, dir, LIMIT).await? else { return Ok(None) };
    let recomputed = scenarios::verify(dir).await?;
    ensure!(summary == recomputed, "the raw files give a different summary:\n{summary:#}\n{recomputed:#}");
    ensure!(summary["ok"] == true && summary["faults"] == serde_json::json!([]), "{summary:#}");
    summary["stories"].get(0).cloned().context("no scenario ran").map(Some)
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn default_demo_moves_pods_and_keeps_the_eu_class_out_of_belgium() -> Result<()> {
    if envoy().is_none() {
        return skip(NO_ENVOY);
    }
    if !tidegate_harness::kubernetes::is_installed() {
        return skip(NO_KUBERNETES);
    }
    let (_host_lock, dir) = (exclusive_host().await, tempfile::tempdir()?);
    let prometheus = Prometheus::start(&dir.path().join("runs/payroll-kubernetes/targets.json"))?;
    let row = run_scenario(&["--untimed"], dir.path()).await;
    let dashboards = match prometheus {
        Some(prometheus) => prometheus.check_dashboards(|uid| uid != DNS_DASHBOARD).await,
        None => Ok(()),
    };
    // A failed demo comes first, because it may be why queries have no data.
    let row = row.with_context(|| format!("the demo failed; the dashboards' result is {dashboards:?}"))?;
    let Some(row) = row else { return Ok(()) };
    ensure!(row["name"] == "payroll-kubernetes" && row["skipped"].is_null(), "{row:#}");
    ensure!(row["forbidden_requests"] == 0 && row["double_posts"] == 0, "{row:#}");
    ensure!(row["money"]["belgium_others"] == 0 && row["money"]["moves"] == 1, "{row:#}");
    ensure!(row["lost_rows"] == 0, "{row:#}");
    ensure!(dir.path().join("runs/edge-lost/outcome.json").exists(), "the default demo left out `edge-lost`");
    dashboards
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn drain_moves_real_pods_without_a_failed_request() -> Result<()> {
    if envoy().is_none() {
        return skip(NO_ENVOY);
    }
    let (_host_lock, dir) = (exclusive_host().await, tempfile::tempdir()?);
    let Some(row) = run_scenario(&["--scenario", "pods-move"], dir.path()).await? else { return Ok(()) };
    if let Some(reason) = row["skipped"].as_str() {
        return skip_unsupported(reason);
    }
    ensure!(row["requests"].as_u64() > Some(0), "{row:#}");
    ensure!(row["failed_get"] == 0 && row["failed_post"] == 0 && row["shed"] == 0, "{row:#}");
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn payroll_run_survives_a_lost_cloud_and_pays_every_employee_once() -> Result<()> {
    if !tidegate_harness::kubernetes::is_installed() {
        return skip(NO_KUBERNETES);
    }
    if tidegate_harness::databases::bin().is_none() {
        return skip("PostgreSQL is not installed");
    }
    let _host_lock = exclusive_host().await;
    let dir = tempfile::tempdir()?;
    let Some(row) = run_scenario(&["--scenario", "payroll-run"], dir.path()).await? else { return Ok(()) };
    ensure!(row["name"] == "payroll-run" && row["skipped"].is_null(), "{row:#}");
    let outcome: Value = serde_json::from_slice(&std::fs::read(dir.path().join("runs/payroll-run/outcome.json"))?)?;
    ensure!(outcome["paid_once"] == 12_000, "{outcome:#}");
    ensure!(outcome["reported_countries"] == serde_json::json!(["DE", "NL"]), "{outcome:#}");
    Ok(())
}
