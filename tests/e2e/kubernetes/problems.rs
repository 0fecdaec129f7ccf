//! Bad input: each problem names its object, and clears when it is fixed.

use crate::kubernetes::fixture::{Cluster, MANIFESTS, deployment, object, service};
use anyhow::{Result, ensure};
use serde_json::{Value, json};
use tidegate_proto::v1::workload_problem::Kind;
use tidegate_proto::v1::{DesiredWorkload, Scaler};

pub(crate) async fn missing_objects_are_named(cluster: &Cluster) -> Result<()> {
    let mut abrupt = deployment("abrupt", 0);
    abrupt["spec"]["template"]["spec"]["containers"][0]["lifecycle"] = Value::Null;
    let ns = cluster.namespace("missing", &[abrupt, service("abrupt")]).await?;
    let (_agent, server) = cluster.agent().await?;
    let forbidden = DesiredWorkload { forbidden: true, ..ns.workload("banned", Scaler::Hpa, Some(0)) };
    let elsewhere = DesiredWorkload { namespace: "absent".into(), deployment: "elsewhere".into(), ..forbidden.clone() };
    let abrupt = DesiredWorkload { port: "grpc".into(), ..ns.workload("abrupt", Scaler::Hpa, Some(1)) };
    server.send(1, 1, &[ns.workload("api", Scaler::Tidegate, Some(1)), abrupt, forbidden, elsewhere]);
    for (name, kind, text) in [
        ("api", Kind::Missing, "Deployment missing/api does not exist: deploy it"),
        ("api", Kind::Missing, "Service missing/api does not exist: deploy it"),
        ("abrupt", Kind::Missing, "Service missing/abrupt has no TCP port `grpc`: set `port`"),
        ("abrupt", Kind::Missing, "no HorizontalPodAutoscaler targets Deployment missing/abrupt: create one"),
        ("abrupt", Kind::Warning, "Deployment missing/abrupt has no preStop hook"),
    ] {
        server.until_problem(name, kind, text).await?;
    }
    for name in ["banned", "elsewhere"] {
        let first = server.until(name, |_| true).await?;
        ensure!(first.report.problems.is_empty(), "{first:?}");
    }
    ns.create(&[deployment("api", 0), service("api")]).await?;
    server.until("api", |w| w.report.ready == 1 && w.report.problems.is_empty()).await?;
    Ok(())
}

pub(crate) async fn missing_permissions_are_named(cluster: &Cluster) -> Result<()> {
    let ns = cluster.namespace("denied", &[deployment("api", 0), service("api"), deployment("stray", 1)]).await?;
    ns.kubectl("delete role tidegate-workloads").await?;
    let (_agent, server) = cluster.agent().await?;
    let stray = DesiredWorkload { forbidden: true, ..ns.worker("stray", Scaler::Tidegate, None) };
    server.send(1, 1, &[ns.workload("api", Scaler::Tidegate, Some(2)), stray]);
    let text = "may not list endpointslices.discovery.k8s.io in namespace denied: create";
    let denied = server.until_problem("api", Kind::Permission, text).await?;
    ensure!(!denied.has_problem(Kind::Missing, ""), "{denied:?}");
    server.until("stray", |w| w.report.running == 1 && w.has_problem(Kind::Permission, "list deployments")).await?;

    let role = std::fs::read_to_string(format!("{MANIFESTS}/workload-role.yaml"))?;
    ns.kubectl_with_input("apply -f -", &role.replace(", patch]", "]")).await?;
    server.until_problem("api", Kind::Permission, "may not patch deployments.apps in namespace denied").await?;
    ns.kubectl_with_input("apply -f -", &role).await?;
    server.until("api", |w| w.report.ready == 2 && w.report.problems.is_empty()).await?;
    Ok(())
}

pub(crate) async fn pods_that_cannot_start_are_explained(cluster: &Cluster) -> Result<()> {
    cluster.nodes.break_image("registry.invalid/typo");
    let mut huge = deployment("huge", 0);
    huge["spec"]["template"]["spec"]["containers"][0]["resources"]["requests"]["cpu"] = json!("100");
    let ns = cluster.namespace("stuck", &[huge, deployment("typo", 0), deployment("crash", 0)]).await?;
    let quota = object("v1", "ResourceQuota", "small", &json!({"hard": {"requests.cpu": "250m"}}));
    let limited = cluster.namespace("limited", &[quota, deployment("api", 0)]).await?;
    limited.kubectl("wait resourcequota/small --for=jsonpath={.status.used} --timeout=150s").await?;
    let (_agent, server) = cluster.agent().await?;
    let [huge, typo, crash] = ["huge", "typo", "crash"].map(|name| ns.worker(name, Scaler::Tidegate, Some(1)));
    server.send(1, 1, &[huge, typo, crash, limited.worker("api", Scaler::Tidegate, Some(5))]);

    server.until_problem("huge", Kind::Unschedulable, "pods of Deployment stuck/huge fit on no node").await?;
    server
        .until("huge", |w| (w.report.unschedulable, w.report.running, w.report.node_headroom) == (1, 0, Some(0)))
        .await?;
    server.until_problem("typo", Kind::NotStarting, "`app` of Deployment stuck/typo cannot pull its image").await?;
    server.until_problem("api", Kind::Quota, "ResourceQuota limited/small is exhausted").await?;
    server.until("api", |w| (w.report.replicas, w.report.ready, w.report.replicas_max) == (5, 2, Some(2))).await?;

    // Fake nodes run no container, so the test writes a kubelet's status.
    server.until("crash", |w| w.report.ready == 1).await?;
    let pod = ns.kubectl("get pods -l app=crash -o name").await?;
    let status = json!({"name": "app", "ready": false, "state": {"waiting": {"reason": "CrashLoopBackOff"}}});
    ns.patch(&format!("{} --subresource=status", pod.trim()), &json!({"status": {"containerStatuses": [status]}}))
        .await?;
    server.until_problem("crash", Kind::NotStarting, "`app` of Deployment stuck/crash keeps crashing").await?;
    Ok(())
}
