//! The `cluster-agent` program against real control planes, with the shipped RBAC and admission policy.
//!
//! Nodes and servers are fakes. A control plane is expensive, so cases share one: each has its own namespace, agent
//! and server, and they run concurrently.

mod discovery;
mod fake_server;
mod faults;
mod fixture;
mod policy;
mod problems;
mod scaling;

use anyhow::{Result, ensure};
use fixture::Cluster;
use futures::FutureExt;

macro_rules! cases {
    ($cluster:expr, $($case:path),+ $(,)?) => {
        [$($case($cluster).map(|result| result.map_err(|e| format!("{}: {e:#}", stringify!($case)))).boxed_local()),+]
    };
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn agent_reports_and_scales_workloads() -> Result<()> {
    let Some(cluster) = Cluster::start().await? else { return Ok(()) };
    let cases = cases![
        &cluster,
        discovery::pod_addresses_reach_every_server_over_mtls,
        discovery::gateway_addresses_follow_the_service,
        discovery::worker_reports_budgets_and_volume_claims,
        problems::missing_objects_are_named,
        problems::missing_permissions_are_named,
        problems::pods_that_cannot_start_are_explained,
        policy::agent_account_is_fenced_and_limited_to_replicas,
        scaling::only_the_newest_leader_is_obeyed,
        scaling::fight_with_gitops_is_stopped,
        scaling::hpa_gets_a_floor,
        scaling::keda_gets_a_floor_or_a_pause,
    ];
    let failures: Vec<String> = futures::future::join_all(cases).await.into_iter().filter_map(Result::err).collect();
    ensure!(failures.is_empty(), "{}", failures.join("\n\n"));
    Ok(())
}

/// These cases disturb the whole cluster, so they run in turn.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn agent_survives_cluster_faults() -> Result<()> {
    let Some(mut cluster) = Cluster::start().await? else { return Ok(()) };
    faults::missing_cluster_role_hides_only_headroom(&cluster).await?;
    faults::api_outage_keeps_the_view_and_applies_only_the_newest_state(&mut cluster).await?;
    faults::hundred_thousand_endpoints_fit_in_memory(&cluster).await
}
