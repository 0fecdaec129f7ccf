//! Both agents, and then the leader, are killed at each step of one move. Kubernetes objects stall the move there.

use super::workload::{ALL, PODS, Spec, View};
use super::{A, B, Fleet, Options};
use crate::kubernetes::fixture::{Cluster, deployment, eventually, object};
use anyhow::{Context, Result, ensure};
use serde_json::json;
use std::time::Duration;
use tidegate_harness::etcd::Etcd;
use tidegate_harness::kubernetes::FakeNodes;

const SPEC: Spec = Spec::named("killed");
/// Longer than `scaleDownAfter` and `settle` together.
const STEP_TIME: Duration = Duration::from_secs(2);

pub(crate) async fn move_survives_kills_at_each_step(clusters: [&Cluster; 2]) -> Result<()> {
    let dir = tempfile::tempdir()?;
    let etcd = Etcd::on_loopback(dir.path(), 1, None).await?;
    let options = Options { etcd: Some(etcd.store_url("/kills").into()), workloads: &[SPEC], ..Options::default() };
    let mut fleet = Fleet::start(clusters, options).await?;
    let [source, receiver] = clusters.map(|cluster| cluster.existing(SPEC.name));
    let (workload, mut slow) = (fleet.workload(SPEC), deployment("api", 0));
    slow["spec"]["template"]["metadata"]["annotations"] = json!({FakeNodes::UNREADY_ANNOTATION: "true"});
    workload.serve(clusters).await?;
    workload.deploy_with(clusters[B], &[slow]).await?;
    let budget = json!({"minAvailable": PODS / 2, "selector": {"matchLabels": {"app": "api"}}});
    source.create(&[object("policy/v1", "PodDisruptionBudget", "api", &budget)]).await?;
    let mut stream = workload.request("/stream").timeout(Duration::from_hours(1)).send().await?.error_for_status()?;
    let load = workload.load();
    workload.drain().await?;

    let starting = |view: &View| view.served_by(A) && view.pools[B].replicas == PODS;
    kill_all_at(&mut fleet, "the scale-up", starting).await?;

    let release = format!("{}-", FakeNodes::UNREADY_ANNOTATION);
    let pod = receiver.kubectl("get pods -o jsonpath={.items[0].metadata.name}").await?;
    receiver.kubectl(&format!("annotate pod {pod} {release}")).await?;
    let shifting = |view: &View| view.shares[B].abs_diff(ALL / PODS as u16) <= 1 && view.has(A, PODS);
    kill_all_at(&mut fleet, "the shift", shifting).await?;

    receiver.kubectl(&format!("annotate pods --all {release}")).await?;
    kill_all_at(&mut fleet, "the drain", |view| view.served_by(B) && view.has(A, PODS)).await?;
    fleet.workload(SPEC).until("a waits for the open request", |view| view.pools[A].state == "awaiting_drain").await?;
    stream.chunk().await?.context("the stream has ended")?;

    drop(stream);
    kill_all_at(&mut fleet, "the scale-down", |view| view.served_by(B) && view.has(A, PODS / 2)).await?;
    fleet.workload(SPEC).until("a waits for its PDB", |view| view.pools[A].state == "awaiting_budget").await?;

    source.kubectl("delete poddisruptionbudget api").await?;
    fleet.workload(SPEC).until_moved_to(B).await?;
    let (written, term) = (source.get("deployment/api").await?, fleet.status().await?.term);
    ensure!(written["metadata"]["annotations"]["tidegate/term"] == term.to_string().as_str(), "term {term}: {written}");
    fleet.workload(SPEC).until_no_problem().await?;
    fleet.workload(SPEC).expect_no_failure(load).await?;
    fleet.check_journal().await
}

/// Waits for the step, kills and restarts everything, and checks that the new leader is at the same step.
async fn kill_all_at(fleet: &mut Fleet, step: &str, reached: impl Fn(&View) -> bool) -> Result<()> {
    fleet.workload(SPEC).until(&format!("{step} is reached"), &reached).await?;
    for cluster in [A, B] {
        fleet.agents[cluster].sigkill()?;
        fleet.until_cluster(cluster, "agent_unreachable").await?;
        fleet.restart_agent(cluster)?;
    }
    for cluster in [A, B] {
        fleet.until_cluster(cluster, "ok").await?;
    }
    fleet.workload(SPEC).holds(STEP_TIME, &format!("new agents stay at {step}"), &reached).await?;

    let (term, first_leads) = (fleet.status().await?.term, fleet.api == fleet.testbed.api);
    let leader = if first_leads { &mut fleet.testbed.server } else { &mut fleet.testbed.others[0].process };
    leader.sigkill()?;
    fleet.api = if first_leads { fleet.testbed.others[0].api } else { fleet.testbed.api };
    eventually(async || {
        let status = fleet.status().await?;
        ensure!(status.term > term && status.leader.as_ref().is_some_and(|leader| leader.here), "{status:?}");
        Ok(())
    })
    .await?;
    if first_leads {
        fleet.testbed.restart_server()?;
    } else {
        fleet.testbed.restart_other(0)?;
    }
    fleet.workload(SPEC).holds(STEP_TIME, &format!("a new leader stays at {step}"), &reached).await
}
