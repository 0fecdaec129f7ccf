//! Faults of one workload. Each raises an alarm with the object and the fix, and the source keeps serving.

use super::workload::{ALL, PODS, REACTION_TIME, Spec, View, requests};
use super::{A, B, Fleet};
use crate::kubernetes::fixture::{Cluster, MANIFESTS, deployment, object, service};
use anyhow::{Result, ensure};
use serde_json::json;
use tidegate_harness::kubernetes::FakeNodes;

const ABSENT: Spec = Spec { namespace_in_b: false, ..Spec::named("undeployed") };
const READ_ONLY: Spec = Spec::named("read-only");
const QUOTA: Spec = Spec { permitted: "DE", ..Spec::named("capped") };
const PENDING: Spec = Spec::named("pending");
const BROKEN: Spec = Spec { extra: "readyTimeout: 15s", ..Spec::named("broken") };
const FENCED: Spec = Spec::named("fenced");
const UNREADY: Spec = Spec::named("unready");
pub(super) const SPECS: &[Spec] = &[ABSENT, READ_ONLY, QUOTA, PENDING, BROKEN, FENCED, UNREADY];

pub(super) async fn missing_objects_block_a_drain_until_deployed(fleet: &Fleet, clusters: [&Cluster; 2]) -> Result<()> {
    let workload = fleet.workload(ABSENT);
    workload.until_problem(B, "permission", &["may not list deployments.apps in namespace undeployed", "Role"]).await?;
    let ns = clusters[B].namespace(ABSENT.name, &[]).await?;
    workload.serve(clusters).await?;
    let load = workload.load();
    workload.until_problem(B, "missing", &["Deployment undeployed/api does not exist", "deploy it"]).await?;
    workload.until_problem(B, "missing", &["Service undeployed/api does not exist", "deploy it"]).await?;
    let refused = fleet.testbed.tidegate(&["drain", "one", "--service", ABSENT.name, "--reason", "test"]);
    ensure!(refused.as_ref().is_err_and(|error| error.to_string().contains("undeployed/eu")), "{refused:?}");

    ns.create(&[deployment("api", 0), service("api")]).await?;
    workload.until_problem(B, "missing", &["Service undeployed/api has no external address"]).await?;
    workload.add_gateway(clusters[B]).await?;
    workload.until_no_problem().await?;
    workload.drain().await?;
    workload.until_moved_to(B).await?;
    workload.expect_no_failure(load).await
}

pub(super) async fn missing_patch_permission_shows_before_any_write(
    fleet: &Fleet,
    clusters: [&Cluster; 2],
) -> Result<()> {
    let workload = fleet.workload(READ_ONLY);
    let role = std::fs::read_to_string(format!("{MANIFESTS}/workload-role.yaml"))?;
    let ns = clusters[B].existing(READ_ONLY.name);
    ns.kubectl_with_input("apply -f -", &role.replace(", patch]", "]")).await?;
    workload.deploy_with(clusters[B], &[]).await?;
    workload.serve(clusters).await?;
    ns.create(&[deployment("api", 0)]).await?;
    let texts = ["may not patch deployments.apps in namespace read-only", "Role"];
    let denied = workload.until_problem(B, "permission", &texts).await?;
    ensure!(denied.pools[B].state == "blocked" && denied.has(B, 0), "{denied:?}");
    ns.kubectl_with_input("apply -f -", &role).await?;
    workload.until_no_problem().await
}

pub(super) async fn quota_sheds_what_it_blocks(fleet: &Fleet, clusters: [&Cluster; 2]) -> Result<()> {
    let (workload, ns) = (fleet.workload(QUOTA), clusters[A].existing(QUOTA.name));
    let quota = object("v1", "ResourceQuota", "small", &json!({"hard": {"pods": PODS / 2}}));
    workload.deploy_with(clusters[A], &[quota]).await?;
    ns.kubectl("wait resourcequota/small --for=jsonpath={.status.used} --timeout=150s").await?;
    ns.create(&[deployment("api", 0)]).await?;
    workload.until_problem(A, "quota", &["Deployment capped/api", "raise the ResourceQuota"]).await?;
    workload.until("half is shed", |view| view.has(A, PODS / 2) && view.shed_percent() == 50).await?;
    ns.patch("resourcequota/small", &json!({"spec": {"hard": {"pods": PODS}}})).await?;
    workload.until_served_by(A).await?;
    workload.until_no_problem().await
}

/// Headroom ignores pod affinity, so the planner asks for these pods and only the scheduler refuses them.
pub(super) async fn unschedulable_pods_get_no_traffic(fleet: &Fleet, clusters: [&Cluster; 2]) -> Result<()> {
    let (workload, mut picky) = (fleet.workload(PENDING), deployment("api", 0));
    let term = json!({"labelSelector": {"matchLabels": {"app": "cache"}}, "topologyKey": "kubernetes.io/hostname"});
    picky["spec"]["template"]["spec"]["affinity"] =
        json!({"podAffinity": {"requiredDuringSchedulingIgnoredDuringExecution": [term]}});
    workload.serve(clusters).await?;
    let (receiver, load) = (workload.deploy_with(clusters[B], &[picky]).await?, workload.load());
    workload.drain().await?;
    workload.until_problem(B, "unschedulable", &["pods of Deployment pending/api fit on no node", "affinity"]).await?;
    workload.holds(REACTION_TIME, "the source serves", |view| view.served_by(A)).await?;
    ensure!(requests(&receiver) == 0);
    clusters[B].existing(PENDING.name).create(&[deployment("cache", 1)]).await?;
    workload.until_moved_to(B).await?;
    workload.until_no_problem().await?;
    workload.expect_no_failure(load).await
}

pub(super) async fn broken_image_abandons_the_move(fleet: &Fleet, clusters: [&Cluster; 2]) -> Result<()> {
    let (workload, mut broken) = (fleet.workload(BROKEN), deployment("api", 0));
    clusters[B].nodes.break_image("registry.invalid/broken");
    broken["spec"]["template"]["spec"]["containers"][0]["image"] = json!("registry.invalid/broken");
    workload.serve(clusters).await?;
    let (receiver, load) = (workload.deploy_with(clusters[B], &[broken]).await?, workload.load());
    workload.drain().await?;
    let texts = ["Deployment broken/api cannot pull its image", "check the image name"];
    workload.until_problem(B, "not_starting", &texts).await?;
    workload.until_problem(B, "stalled", &["Deployment broken/api did not become ready", "kubectl -n broken"]).await?;
    workload.until("the broken pods are removed", |view| view.has(B, 0)).await?;
    workload.holds(REACTION_TIME, "the source serves", |view| view.served_by(A)).await?;
    ensure!(requests(&receiver) == 0);
    workload.expect_no_failure(load).await
}

pub(super) async fn stale_term_writes_nothing(fleet: &Fleet, clusters: [&Cluster; 2]) -> Result<()> {
    let (workload, mut newer) = (fleet.workload(FENCED), deployment("api", 0));
    newer["metadata"]["annotations"] = json!({"tidegate/term": (fleet.status().await?.term + 1).to_string()});
    workload.serve(clusters).await?;
    workload.deploy_with(clusters[B], &[newer]).await?;
    let load = workload.load();
    workload.drain().await?;
    let texts = ["Deployment fenced/api was last scaled under a newer term", "remove the annotation tidegate/term"];
    workload.until_problem(B, "write_refused", &texts).await?;
    let unwritten = |view: &View| view.served_by(A) && view.pools[B].replicas == 0;
    workload.holds(REACTION_TIME, "nothing is written", unwritten).await?;
    clusters[B].existing(FENCED.name).kubectl("annotate deployment/api tidegate/term-").await?;
    workload.until_moved_to(B).await?;
    workload.expect_no_failure(load).await
}

pub(super) async fn no_ready_pod_moves_nothing_while_probes_succeed(
    fleet: &Fleet,
    clusters: [&Cluster; 2],
) -> Result<()> {
    let (workload, ns) = (fleet.workload(UNREADY), clusters[A].existing(UNREADY.name));
    workload.serve_regardless(clusters).await?;
    workload.deploy(clusters[B]).await?;
    let load = workload.load();
    workload.until_no_problem().await?;
    ns.kubectl(&format!("annotate pods --all {}=true", FakeNodes::UNREADY_ANNOTATION)).await?;
    workload.until_problem(A, "none_ready", &["no ready pod of Deployment unready/api", "kubectl get nodes"]).await?;
    let intact = |view: &View| (view.shares[A], view.shed, view.pools[A].replicas) == (ALL, 0, PODS);
    workload.holds(REACTION_TIME, "nothing moves", |view| intact(view) && view.has(B, 0)).await?;
    ns.kubectl(&format!("annotate pods --all {}-", FakeNodes::UNREADY_ANNOTATION)).await?;
    workload.until_no_problem().await?;
    workload.expect_no_failure(load).await
}
