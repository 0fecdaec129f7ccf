//! Faults of a follower. Each raises an alarm with the object and the fix, and a drain leaves the source serving.

use super::workload::{PODS, REACTION_TIME, Spec, Workload, requests};
use super::{A, B, Fleet, Options};
use crate::kubernetes::fixture::{Cluster, deployment, object};
use anyhow::{Result, ensure};
use serde_json::{Value, json};
use tidegate_harness::kubernetes::{FakeGateway, FakeNodes};

const FOLLOWER: &str = "followers: [{ deployment: cart }]";
const MISSING: Spec = Spec { extra: FOLLOWER, ..Spec::named("no-cart") };
const UNREADY: Spec = Spec { extra: "followers: [{ deployment: cart, readyTimeout: 15s }]", ..Spec::named("unready") };
const MOUNTING: Spec = Spec { extra: FOLLOWER, ..Spec::named("mounting") };
const CONTROLLED: Spec = Spec { extra: FOLLOWER, ..Spec::named("controlled") };

pub(crate) async fn on_one_fleet(clusters: [&Cluster; 2]) -> Result<()> {
    let workloads = [MISSING, UNREADY, MOUNTING, CONTROLLED];
    let fleet = Fleet::start(clusters, Options { workloads: &workloads, ..Options::default() }).await?;
    concurrently!(
        missing_follower_blocks_the_move_until_deployed(&fleet, clusters),
        follower_that_never_becomes_ready_gets_no_traffic(&fleet, clusters),
        follower_with_a_volume_stays(&fleet, clusters),
        follower_of_another_controller_is_not_scaled(&fleet, clusters),
    )?;
    fleet.check_journal().await
}

async fn missing_follower_blocks_the_move_until_deployed(fleet: &Fleet, clusters: [&Cluster; 2]) -> Result<()> {
    let workload = fleet.workload(MISSING);
    serve_with(workload, clusters, &[deployment("cart", 0)]).await?;
    let receiver = workload.deploy(clusters[B]).await?;
    let load = workload.load();
    fleet.until_alarm(&["Deployment no-cart/cart does not exist", "deploy it"]).await?;
    try_drain(workload)?;
    expect_source_serves(workload, clusters, &receiver).await?;

    clusters[B].existing(MISSING.name).create(&[deployment("cart", 0)]).await?;
    workload.until_no_problem().await?;
    fleet.tidegate(&drain_command(workload)).await?;
    workload.until_moved_to(B).await?;
    ensure!(follower_status(workload, clusters[B]).await?["readyReplicas"] == PODS);
    workload.expect_no_failure(load).await
}

async fn follower_that_never_becomes_ready_gets_no_traffic(fleet: &Fleet, clusters: [&Cluster; 2]) -> Result<()> {
    let workload = fleet.workload(UNREADY);
    let mut unready = deployment("cart", 0);
    unready["spec"]["template"]["metadata"]["annotations"] = json!({ FakeNodes::UNREADY_ANNOTATION: "true" });
    serve_with(workload, clusters, &[deployment("cart", 0)]).await?;
    let receiver = workload.deploy_with(clusters[B], &[deployment("api", 0), unready]).await?;
    let load = workload.load();
    workload.drain().await?;
    fleet.until_alarm(&["Deployment unready/cart did not become ready", "kubectl -n unready describe"]).await?;
    expect_source_serves(workload, clusters, &receiver).await?;
    workload.expect_no_failure(load).await
}

async fn follower_with_a_volume_stays(fleet: &Fleet, clusters: [&Cluster; 2]) -> Result<()> {
    let workload = fleet.workload(MOUNTING);
    serve_with(workload, clusters, &follower_with_volume(PODS)).await?;
    let objects = [follower_with_volume(0), vec![deployment("api", 0)]].concat();
    let receiver = workload.deploy_with(clusters[B], &objects).await?;
    let load = workload.load();
    fleet.until_alarm(&["Deployment mounting/cart", "mounts", "followers"]).await?;
    try_drain(workload)?;
    expect_source_serves(workload, clusters, &receiver).await?;
    expect_follower_unscaled(workload, clusters[B]).await?;
    workload.expect_no_failure(load).await
}

async fn follower_of_another_controller_is_not_scaled(fleet: &Fleet, clusters: [&Cluster; 2]) -> Result<()> {
    let workload = fleet.workload(CONTROLLED);
    serve_with(workload, clusters, &[deployment("cart", 0)]).await?;
    // The owner must exist, or the garbage collector would delete the Deployment.
    let namespace = clusters[B].existing(CONTROLLED.name);
    namespace.kubectl("create configmap operator").await?;
    let owner = namespace.get("configmap/operator").await?;
    let mut owned = deployment("cart", 0);
    owned["metadata"]["ownerReferences"] = json!([{
        "apiVersion": "v1", "kind": "ConfigMap", "name": "operator", "uid": owner["metadata"]["uid"], "controller": true,
    }]);
    let receiver = workload.deploy_with(clusters[B], &[deployment("api", 0), owned]).await?;
    let load = workload.load();
    fleet.until_alarm(&["Deployment controlled/cart is controlled by", "operator", "scaledBy: nobody"]).await?;
    try_drain(workload)?;
    expect_source_serves(workload, clusters, &receiver).await?;
    expect_follower_unscaled(workload, clusters[B]).await?;
    workload.expect_no_failure(load).await
}

/// Deploys the application to cluster `a` with the objects of its follower, and waits until it serves.
async fn serve_with(workload: Workload<'_>, clusters: [&Cluster; 2], follower: &[Value]) -> Result<()> {
    clusters[A].existing(workload.spec.name).create(follower).await?;
    workload.serve(clusters).await?;
    // A follower that no cluster has does not delay the first requests.
    clusters[A].existing(workload.spec.name).kubectl("rollout status deployment/cart --timeout=90s").await.map(drop)
}

/// The Deployment `cart` with a claim that is bound, so that its pods can be scheduled.
fn follower_with_volume(replicas: u32) -> Vec<Value> {
    let size = json!({"storage": "1Gi"});
    let volume = json!({"capacity": size, "accessModes": ["ReadWriteMany"], "hostPath": {"path": "/carts"}});
    let claim = json!({"resources": {"requests": size}, "accessModes": ["ReadWriteMany"], "volumeName": "carts"});
    let mut cart = deployment("cart", replicas);
    cart["spec"]["template"]["spec"]["volumes"] =
        json!([{"name": "data", "persistentVolumeClaim": {"claimName": "carts"}}]);
    vec![
        object("v1", "PersistentVolume", "carts", &volume),
        object("v1", "PersistentVolumeClaim", "carts", &claim),
        cart,
    ]
}

fn drain_command(workload: Workload<'_>) -> String {
    format!("drain one --service {} --reason test", workload.spec.name)
}

/// Asks for a drain that cannot finish. The server may refuse it, but must then name the application.
fn try_drain(workload: Workload<'_>) -> Result<()> {
    let command = drain_command(workload);
    if let Err(refusal) = workload.fleet.testbed.tidegate(&command.split(' ').collect::<Vec<_>>()) {
        ensure!(refusal.to_string().contains(&format!("{}/eu", workload.spec.name)), "{refusal:#}");
    }
    Ok(())
}

async fn expect_source_serves(workload: Workload<'_>, clusters: [&Cluster; 2], receiver: &FakeGateway) -> Result<()> {
    workload.holds(REACTION_TIME, "the source serves", |view| view.served_by(A)).await?;
    ensure!(requests(receiver) == 0, "the receiver got requests");
    let status = follower_status(workload, clusters[A]).await?;
    ensure!(status["readyReplicas"] == PODS, "the source's follower has {status}");
    Ok(())
}

/// Every change of the spec raises the generation, so this covers the whole case.
async fn expect_follower_unscaled(workload: Workload<'_>, cluster: &Cluster) -> Result<()> {
    let cart = cluster.existing(workload.spec.name).get("deployment/cart").await?;
    ensure!(cart["metadata"]["generation"] == 1, "the follower was changed: {cart:#}");
    Ok(())
}

async fn follower_status(workload: Workload<'_>, cluster: &Cluster) -> Result<Value> {
    let mut cart = cluster.existing(workload.spec.name).get("deployment/cart").await?;
    Ok(cart["status"].take())
}
