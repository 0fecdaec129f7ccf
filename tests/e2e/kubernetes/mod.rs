//! Tests against two real control planes with fake nodes, the shipped RBAC and the shipped admission policy.
//!
//! The cases in `fleet` run all of Tidegate. The others run `cluster-agent` against fake servers. A control plane is
//! expensive, so the cases of a test share the two: each has its own namespace, and they run concurrently.
//! `TIDEGATE_CASES=text,text` runs only the cases, and groups of cases, whose names contain one of the texts.

/// Runs the cases concurrently, and reports every failure.
macro_rules! concurrently {
    ($($($path:ident)::+ ($($arg:expr),*)),+ $(,)?) => {
        crate::kubernetes::run([$((stringify!($($path)::+), futures::FutureExt::boxed_local($($path)::+($($arg),*)))),+]).await
    };
}

mod discovery;
pub(crate) mod fake_server;
mod faults;
#[cfg(feature = "slow")]
mod fence;
pub(crate) mod fixture;
pub(crate) mod fleet;
mod gitops;
#[cfg(feature = "slow")]
mod harness;
pub(crate) mod helm;
mod policy;
mod problems;
mod scaling;
#[cfg(feature = "slow")]
mod volume_agent;
mod webhooks;

use anyhow::{Result, ensure};
use fixture::Cluster;
use futures::future::{LocalBoxFuture, join_all};
use std::time::{Duration, Instant};
use tidegate_e2e::skip_unsupported;

async fn run<const N: usize>(cases: [(&str, LocalBoxFuture<'_, Result<()>>); N]) -> Result<()> {
    let filter = std::env::var("TIDEGATE_CASES").unwrap_or_default();
    if !filter.is_empty() {
        skip_unsupported(&format!("TIDEGATE_CASES leaves out the cases that do not match `{filter}`"))?;
    }
    let chosen = cases.into_iter().filter(|(name, _)| filter.split(',').any(|text| name.contains(text)));
    let results = join_all(chosen.map(async |(name, case)| {
        let (started, result) = (Instant::now(), case.await);
        let outcome = result.as_ref().map_or_else(|error| format!("FAILED: {error:#}"), |()| "ok".to_owned());
        eprintln!("{name} ({:.0?}): {outcome}", started.elapsed());
        result.err().map(|_| name)
    }));
    let failed: Vec<&str> = results.await.into_iter().flatten().collect();
    ensure!(failed.is_empty(), "{failed:?}");
    Ok(())
}

async fn agent_alone(a: &Cluster, b: &Cluster) -> Result<()> {
    concurrently!(
        discovery::pod_addresses_reach_every_server_over_mtls(a),
        discovery::gateway_addresses_follow_the_service(b),
        discovery::worker_reports_budgets_and_volume_claims(a),
        problems::missing_objects_are_named(b),
        problems::missing_permissions_are_named(a),
        problems::pods_that_cannot_start_are_explained(b),
        policy::agent_account_is_fenced_and_limited_to_replicas(a),
        scaling::only_the_newest_leader_is_obeyed(b),
        scaling::fight_with_gitops_is_stopped(a),
        scaling::hpa_gets_a_floor(b),
        scaling::keda_gets_a_floor_or_a_pause(a),
    )
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn agent_discovers_and_scales_workloads_within_its_permissions() -> Result<()> {
    let Some((a, b)) = Cluster::start_two().await? else { return Ok(()) };
    concurrently!(agent_alone(&a, &b))
}

#[cfg(feature = "slow")]
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn owners_keep_their_counts_and_their_tools() -> Result<()> {
    let Some((a, b)) = Cluster::start_two().await? else { return Ok(()) };
    concurrently!(
        fleet::ownership::owners_on_one_fleet([&a, &b]),
        gitops::syncs_that_follow_the_recipes_undo_nothing(&b),
        gitops::helm_upgrades_a_deployment_without_replicas(&b),
        gitops::removed_placement_gives_the_minimum_back(&a),
        webhooks::writes_pass_a_mutating_webhook(&a),
    )
}

#[cfg(feature = "slow")]
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn workloads_move_and_survive_faults() -> Result<()> {
    let Some((mut a, b)) = Cluster::start_two().await? else { return Ok(()) };
    let shared = concurrently!(
        fleet::services_on_one_fleet([&a, &b]),
        fleet::kills::move_survives_kills_at_each_step([&a, &b]),
        fleet::moves::envoy_follows_pods_through_churn_and_a_move([&a, &b]),
        fleet::outages::outage_sheds_by_priority([&a, &b]),
        fleet::outages::restarted_server_keeps_the_addresses_of_an_absent_agent([&a, &b]),
    );
    // These disturb a whole cluster.
    let last = concurrently!(
        fleet::outages::api_outage_changes_nothing(&mut a, &b, Duration::from_secs(20)),
        faults::missing_cluster_role_hides_only_headroom(&b),
        faults::hundred_thousand_endpoints_fit_in_memory(&b),
    );
    shared.and(last)
}

#[cfg(feature = "slow")]
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "takes three minutes; another test has the same case with an outage of 20 s"]
async fn api_outage_of_two_minutes_changes_nothing() -> Result<()> {
    let Some((mut a, b)) = Cluster::start_two().await? else { return Ok(()) };
    fleet::outages::api_outage_changes_nothing(&mut a, &b, Duration::from_mins(2)).await
}

#[cfg(feature = "slow")]
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn withheld_and_unmanaged_pods_are_reported_and_keep_running() -> Result<()> {
    let Some((a, b)) = Cluster::start_two().await? else { return Ok(()) };
    fleet::residency::restore_and_report_stop_no_pod([&a, &b]).await
}
