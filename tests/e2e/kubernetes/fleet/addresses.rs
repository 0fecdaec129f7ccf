//! Requests go only to addresses that a workload still holds, and only to pods in permitted countries.

use super::workload::{ALL, PODS, Spec, View, Workload, requests};
use super::{A, B, Fleet, Options, measured};
use crate::kubernetes::fixture::{Cluster, POD_PORT, deployment, eventually, object, service};
use anyhow::{Context, Result, ensure};
use serde_json::{Value, json};
use std::collections::BTreeSet;
use std::net::SocketAddr;
use tidegate_e2e::{Backend, NO_ENVOY, process, skip, skip_unsupported};
use tidegate_harness::kubernetes::FakeNodes;

const RECREATED: Spec = Spec { unhealthy_after: 8, ..Spec::named("recreated") };
const REASSIGNED: Spec = Spec::named("reassigned");
const RELEASED: Spec = Spec { unhealthy_after: 8, ..Spec::named("released") };
const HYBRID: Spec = Spec { permitted: "DE", ..Spec::named("hybrid") };
const BEHIND: Spec = Spec { permitted: "DE", ..Spec::named("behind") };
/// The node of cluster `a` whose region label the test changes. Only the classes that permit just DE notice.
const FAR_NODE: &str = "fake-1";

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn requests_follow_held_addresses_node_countries_and_measured_load() -> Result<()> {
    if process::envoy().is_none() {
        return skip(NO_ENVOY);
    }
    if !nix::unistd::geteuid().is_root() {
        return skip_unsupported("fake pods answer HTTP only as root");
    }
    let Some((a, b)) = Cluster::start_two().await? else { return Ok(()) };
    let clusters = [&a, &b];
    let with_pods = Options { reach_pods: true, workloads: &[RECREATED, REASSIGNED, HYBRID], ..Options::default() };
    let workloads = &[RELEASED, BEHIND, measured::SURVIVOR, measured::UNSCALED];
    let with_gateways = Options { workloads, ..Options::default() };
    let (pods, gateways) =
        futures::try_join!(Fleet::start(clusters, with_pods), Fleet::start(clusters, with_gateways))?;
    measured::stop_scaling(&gateways).await?;
    concurrently!(
        address_of_a_deleted_pod_gets_no_requests(&pods, clusters),
        unready_pod_keeps_its_address_until_another_pod_has_it(&pods, &a),
        address_that_a_gateway_gave_up_gets_no_requests(&gateways, clusters),
        pods_on_a_node_abroad_and_their_gateway_get_no_requests(&pods, &gateways, &a),
        measured::only_load_that_does_not_fit_is_shed(&gateways, &a),
        measured::overload_moves_to_spare_pods_or_raises_an_alarm(&gateways, clusters),
    )?;
    pods.check_journal().await?;
    gateways.check_journal().await
}

/// The pods that answer 20 requests through the proxy at `listener`. An answer that names no pod is `-`.
async fn answering_pods(workload: Workload<'_>, listener: SocketAddr) -> Result<BTreeSet<String>> {
    let mut names = BTreeSet::new();
    for _ in 0..20 {
        let request = workload.fleet.http.get(format!("http://{listener}/"));
        let request = request.header("host", format!("{}.test", workload.spec.name)).header("x-class", "eu");
        let response = request.send().await?;
        if response.status().is_success() {
            let name = response.headers().get("x-stage-endpoint").map_or(Ok("-"), |name| name.to_str())?;
            names.insert(name.to_owned());
        }
    }
    Ok(names)
}

/// A `Recreate` release never becomes ready, and another tenant listens at an old pod's address.
async fn address_of_a_deleted_pod_gets_no_requests(fleet: &Fleet, clusters: [&Cluster; 2]) -> Result<()> {
    let workload = fleet.workload(RECREATED);
    let ns = clusters[A].existing(RECREATED.name);
    let mut recreated = deployment("api", 0);
    recreated["spec"]["strategy"] = json!({"type": "Recreate"});
    ns.create(&[recreated, service("api")]).await?;
    workload.until_served_by(A).await?;
    clusters[B].existing(RECREATED.name).create(&[deployment("api", 0), service("api")]).await?;
    let edge = fleet.testbed.edge().await?;
    let ips = ns.kubectl("get pods -o jsonpath={.items[*].status.podIP}").await?;

    let never_ready = json!({"metadata": {"annotations": {FakeNodes::UNREADY_ANNOTATION: "true"}}});
    ns.patch("deployment/api", &json!({"spec": {"template": never_ready}})).await?;
    let mut other_tenant = Vec::new();
    for ip in ips.split(' ') {
        let address = SocketAddr::new(ip.parse()?, POD_PORT);
        other_tenant.push(eventually(async || Backend::start("billing", address).await).await?);
    }
    workload.until("the old addresses are withdrawn", |view| view.pools[A].addresses == 0).await?;
    for listener in [fleet.listener, edge.listener] {
        eventually(async || {
            let pods = answering_pods(workload, listener).await?;
            ensure!(!pods.contains("-"), "the other tenant answers through {listener}");
            Ok(())
        })
        .await?;
    }
    // The other tenant would pass the probes, so the traffic moves only if they do not reach it either.
    workload.until_served_by(B).await
}

/// The pod stays in the EndpointSlice, as one on a dead node does.
async fn unready_pod_keeps_its_address_until_another_pod_has_it(fleet: &Fleet, cluster: &Cluster) -> Result<()> {
    let workload = fleet.workload(REASSIGNED);
    let ns = cluster.existing(REASSIGNED.name);
    ns.create(&[deployment("api", 0), service("api")]).await?;
    workload.until_served_by(A).await?;
    ns.kubectl(&format!("annotate pods --all {}=true", FakeNodes::UNREADY_ANNOTATION)).await?;
    let keeps_all = |view: &View| view.pools[A].ready == 0 && view.pools[A].addresses == PODS;
    workload.until("unready pods keep their addresses", keeps_all).await?;

    let ip = ns.kubectl("get pods -o jsonpath={.items[0].status.podIP}").await?;
    // No kubelet runs this pod, so the test can set its status.
    let spec = json!({"schedulerName": "none", "containers": [{"name": "app", "image": "registry.invalid/billing"}]});
    let billing = cluster.namespace("billing", &[object("v1", "ServiceAccount", "app", &Value::Null)]).await?;
    let mut pod = object("v1", "Pod", "billing", &spec);
    pod["spec"]["serviceAccountName"] = json!("app");
    billing.create(&[pod]).await?;
    let status = json!({"podIP": ip, "podIPs": [{"ip": ip}], "conditions": [{"type": "Ready", "status": "True"}]});
    billing.patch("pod/billing --subresource=status", &json!({"status": status})).await?;
    workload.until("the reassigned address is withdrawn", |view| view.pools[A].addresses == PODS - 1).await?;
    eventually(async || {
        let hosts = fleet.http.get(format!("http://{}/clusters", fleet.admin)).send().await?.text().await?;
        ensure!(!hosts.contains(&format!("::{ip}:{POD_PORT}::")), "Envoy still has {ip}");
        Ok(())
    })
    .await
}

/// The load balancer keeps answering, as it would for the next Service that gets its address.
async fn address_that_a_gateway_gave_up_gets_no_requests(fleet: &Fleet, clusters: [&Cluster; 2]) -> Result<()> {
    let workload = fleet.workload(RELEASED);
    let released = workload.deploy(clusters[A]).await?;
    workload.until_served_by(A).await?;
    workload.deploy(clusters[B]).await?;
    let no_address = json!({"status": {"loadBalancer": {"ingress": null}}});
    clusters[A].existing(RELEASED.name).patch("service/api --subresource=status", &no_address).await?;
    workload.until_served_by(B).await?;
    let received = requests(&released);
    ensure!(!answering_pods(workload, fleet.listener).await?.is_empty());
    ensure!(requests(&released) == received && workload.view().await?.pools[A].addresses == 0);
    Ok(())
}

/// The Service selects the pods of `api` on one node, and a pod of the Deployment `far` on [`FAR_NODE`].
fn pods_on_both_nodes() -> [Value; 2] {
    let mut near = deployment("api", 0);
    near["spec"]["template"]["spec"]["nodeName"] = json!("fake-0");
    let mut far = deployment("api", 1);
    far["metadata"]["name"] = json!("far");
    far["spec"]["selector"]["matchLabels"]["track"] = json!("far");
    far["spec"]["template"]["metadata"]["labels"]["track"] = json!("far");
    far["spec"]["template"]["spec"]["nodeName"] = json!(FAR_NODE);
    [near, far]
}

async fn pods_on_a_node_abroad_and_their_gateway_get_no_requests(
    pods: &Fleet,
    gateways: &Fleet,
    cluster: &Cluster,
) -> Result<()> {
    let direct = pods.workload(HYBRID);
    let behind = gateways.workload(BEHIND);
    let ns = cluster.existing(HYBRID.name);
    ns.create(&[&pods_on_both_nodes()[..], &[service("api")]].concat()).await?;
    let gateway = behind.deploy_with(cluster, &pods_on_both_nodes()).await?;
    let until_far_pod_answers = async |expected: bool| {
        eventually(async || {
            let names = answering_pods(direct, pods.listener).await?;
            let answers = names.iter().any(|name| name.starts_with("far-"));
            ensure!(!names.is_empty() && answers == expected, "{names:?}");
            Ok(())
        })
        .await
    };
    let until_gateway_answers = async |expected: bool| {
        eventually(async || {
            let before = requests(&gateway);
            answering_pods(behind, gateways.listener).await?;
            let received = requests(&gateway) - before;
            ensure!((received > 0) == expected, "the gateway got {received} requests");
            Ok(())
        })
        .await
    };
    let label = async |value: &str| {
        ns.kubectl(&format!("label node {FAR_NODE} --overwrite topology.kubernetes.io/region{value}")).await
    };
    until_far_pod_answers(true).await?;
    behind.until("the gateway has the traffic", |view| view.shares[A] == ALL).await?;
    until_gateway_answers(true).await?;

    label("=b").await?;
    let node = format!("{FAR_NODE} (NL)");
    let view = direct.until_problem(A, "forbidden", &["Deployment hybrid/api", "get no traffic", &node]).await?;
    ensure!(view.pools[A].addresses <= view.pools[A].replicas, "the far pod has an address: {view:?}");
    until_far_pod_answers(false).await?;
    eventually(async || {
        let page = pods.testbed.get("/metrics").await?;
        let alarm = |line: &str| line.starts_with("tidegate_workload_problems{") && line.contains("kind=\"forbidden\"");
        ensure!(page.lines().any(alarm) && page.contains("\ntidegate_cluster_api_age_milliseconds{"), "{page}");
        Ok(())
    })
    .await?;
    behind.until_problem(A, "forbidden", &["Deployment behind/api", "gateway gets no traffic", &node]).await?;
    behind.until("the gateway is withdrawn", |view| view.pools[A].addresses == 0).await?;
    until_gateway_answers(false).await?;

    for unknown in ["=basement", "-"] {
        label(unknown).await?;
        let warns = |view: &View| matches!(&view.pools[A].problems[..], [problem] if problem.kind == "warning");
        let view = direct.until("an unknown country only warns", warns).await?;
        let warning = view.pools[A].problems.first().context("no problem")?;
        ensure!(warning.message.ends_with(FAR_NODE), "{warning:?}");
        until_far_pod_answers(true).await?;
        until_gateway_answers(true).await?;
    }
    Ok(())
}
