//! Runs the volume scenarios and cases on real kubelets and a real S3 server. Their own checks must hold.

use anyhow::{Context, Result, ensure};
use serde_json::Value;
use std::time::Duration;
use tidegate_e2e::extras::exclusive_host;
use tidegate_e2e::{scenarios, skip, skip_unsupported};
use tidegate_harness::volumes::Programs;
use tidegate_harness::volumes::cases::Case;

const LIMIT: Duration = Duration::from_secs(600);

/// The result of skipping the test, if this machine cannot run it.
fn skipped() -> Option<Result<()>> {
    if !tidegate_harness::volumes::is_installed() {
        return Some(skip("containerd, the kubelet or SeaweedFS is missing: run `cargo xtask setup` on Debian"));
    }
    tidegate_harness::volumes::unsupported().map(|reason| skip_unsupported(&reason))
}

pub(crate) async fn play(case: Case, programs: Programs) -> Result<()> {
    if let Some(result) = skipped() {
        return result;
    }
    let _host_lock = exclusive_host().await;
    let dir = tempfile::tempdir()?;
    let result = case.play(programs, dir.path()).await;
    result.with_context(|| format!("the logs are kept in {}", dir.keep().display()))
}

/// Runs `names` on one pair of clusters, and passes their results to `check`.
async fn run(names: &[&str], check: impl Fn(&[Value]) -> bool) -> Result<()> {
    if let Some(result) = skipped() {
        return result;
    }
    let (_host_lock, dir) = (exclusive_host().await, tempfile::tempdir()?);
    let args: Vec<&str> = names.iter().flat_map(|name| ["--scenario", name]).chain(["--untimed"]).collect();
    let Some(summary) = scenarios::demo(&args, dir.path(), LIMIT).await? else { return Ok(()) };
    ensure!(summary == scenarios::verify(dir.path()).await?, "the run's files give a different summary");
    let results: Vec<Value> = (0..names.len()).map(|i| summary["stories"][i]["volumes"].clone()).collect();
    let has_records = results.iter().all(|result| result["acknowledged_records"].as_u64() > Some(0));
    ensure!(has_records && check(&results), "{summary:#}");
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn move_loses_no_record_and_failover_keeps_one_history() -> Result<()> {
    run(&["volume-move", "volume-failover"], |results| {
        results[0]["lost_records"] == 0 && results[1]["failover"]["writer_gap_ms"].as_i64() > Some(0)
    })
    .await
}

#[cfg(feature = "slow")]
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn storage_faults_and_leader_kills_lose_no_record() -> Result<()> {
    run(&["volume-faults"], |results| results[0]["lost_records"] == 0).await
}

#[cfg(feature = "slow")]
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn two_replicas_move_return_and_fail_over_with_the_gate() -> Result<()> {
    play(Case::WithGate, Programs::Fake).await
}

#[cfg(feature = "slow")]
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn two_replicas_move_return_and_fail_over_by_attestation_without_the_gate() -> Result<()> {
    play(Case::WithoutGate, Programs::Fake).await
}

#[cfg(feature = "slow")]
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn move_can_be_aborted_outlasts_its_leader_and_reports_a_forbidden_copy() -> Result<()> {
    play(Case::Operations, Programs::Fake).await
}

#[cfg(feature = "slow")]
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn broken_gate_is_reported_and_last_backup_outlives_a_blocked_failover() -> Result<()> {
    play(Case::Retention, Programs::Fake).await
}

#[cfg(feature = "slow")]
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn volume_moves_and_fails_over_between_cells() -> Result<()> {
    play(Case::Cells, Programs::Fake).await
}

#[cfg(feature = "slow")]
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn fake_velero_keeps_the_contract() -> Result<()> {
    play(Case::Contract, Programs::Fake).await
}
