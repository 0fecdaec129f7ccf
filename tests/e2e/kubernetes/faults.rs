//! Agent tests that disturb a whole cluster: a missing ClusterRole, an API server outage and a very large Service.

use crate::kubernetes::fake_server::FakeServer;
use crate::kubernetes::fixture::{Agent, Cluster, MANIFESTS, deployment, object, service};
use anyhow::{Context, Result, ensure};
use serde_json::{Value, json};
use std::collections::BTreeSet;
use std::net::{Ipv4Addr, SocketAddr};
use std::time::Instant;
use tidegate_proto::v1::workload_problem::Kind;
use tidegate_proto::v1::{DesiredWorkload, Scaler};

pub(crate) async fn missing_cluster_role_hides_only_headroom(cluster: &Cluster) -> Result<()> {
    cluster.plane.kubectl(&["delete", "clusterrolebinding", "tidegate-cluster-agent"]).await?;
    let ns = cluster.namespace("narrow", &[deployment("api", 0)]).await?;
    let (_agent, server) = cluster.agent().await?;
    server.send(1, 1, &[ns.worker("api", Scaler::Tidegate, Some(2))]);
    server.until("api", |w| w.report.ready == 2).await?;
    let narrow = server.until_problem("api", Kind::Warning, "may not list nodes cluster-wide").await?;
    ensure!(narrow.report.node_headroom.is_none() && !narrow.has_problem(Kind::Permission, ""), "{narrow:?}");

    cluster.plane.kubectl(&["apply", "-f", &format!("{MANIFESTS}/rbac.yaml")]).await?;
    let wide = server.until("api", |w| w.report.node_headroom > Some(0)).await?;
    ensure!(wide.report.problems.is_empty() && wide.report.ready == 2, "{wide:?}");
    Ok(())
}

/// Checks an agent across an API server outage: it keeps its view, then applies only the newest desired state.
pub(crate) struct AgentInOutage {
    agent: Agent,
    server: FakeServer,
    addresses: BTreeSet<SocketAddr>,
    late: Option<(Agent, FakeServer)>,
}

impl AgentInOutage {
    /// Nodes may be marked unready after a slow restart; the hand-written endpoints of `manual` are not.
    fn state(cluster: &Cluster, replicas: u32) -> [DesiredWorkload; 2] {
        let ns = cluster.existing("outage");
        [ns.workload("api", Scaler::Tidegate, Some(replicas)), ns.workload("manual", Scaler::Nobody, None)]
    }

    pub(crate) async fn before(cluster: &Cluster) -> Result<Self> {
        cluster.namespace("outage", &[deployment("api", 0), service("api"), manual_service(), slice(0)]).await?;
        let (agent, server) = cluster.agent().await?;
        server.send(1, 1, &Self::state(cluster, 3));
        let addresses = server.until("api", |w| w.report.ready == 3).await?.addresses;
        Ok(Self { agent, server, addresses, late: None })
    }

    pub(crate) async fn during(&mut self, cluster: &Cluster) -> Result<()> {
        let Self { agent, server, .. } = &*self;
        server.until_view("the API's age", |view| view.header.api_age_ms > Some(2000)).await?;
        server.send(1, 2, &Self::state(cluster, 1));
        agent.until_metric("generation 2").await?;
        agent.until_page("/readyz", "no recent answer").await?;
        server.send(1, 3, &Self::state(cluster, 5));
        let during = server.until("api", |_| true).await?;
        ensure!(during.addresses == self.addresses && during.report.ready == 3, "{during:?}");

        // An agent that starts during the outage has no data, and must not report an empty workload.
        let (_, late) = self.late.insert(cluster.agent().await?);
        late.send(0, 0, &Self::state(cluster, 5));
        late.until_view("heartbeats alone", |view| view.reports >= 3 && view.workloads.is_empty()).await?;
        late.until_view("no age", |view| view.header.api_age_ms.is_none() && view.header.free.is_none()).await?;
        Ok(())
    }

    pub(crate) async fn after(self) -> Result<()> {
        let Self { agent, server, addresses, late } = self;
        let after = server.until("api", |w| w.report.ready == 5).await?;
        ensure!(after.addresses.is_superset(&addresses), "{after:?}");
        ensure!(server.until("manual", |_| true).await?.ready_min == Some(1000), "endpoints vanished in the relist");
        late.as_ref().context("no outage")?.1.until("api", |w| w.addresses == after.addresses).await?;
        agent.until_metric(r#"writes_total{result="ok"} 2"#).await?;
        let log = agent.log();
        ensure!(!log.contains("kind=Permission") && !log.contains("outage/api does not exist"), "false alarm: {log}");
        Ok(())
    }
}

fn manual_service() -> Value {
    object("v1", "Service", "manual", &json!({"ports": [{"name": "http", "port": 80}]}))
}

/// A thousand endpoints of the Service `manual`.
fn slice(index: u32) -> Value {
    let endpoint = |n: u32| {
        let pod = json!({"kind": "Pod", "name": format!("api-{n}"), "uid": format!("{n:036}")});
        json!({"addresses": [Ipv4Addr::from_bits(0x0a00_0000 + n)], "targetRef": pod})
    };
    json!({
        "apiVersion": "discovery.k8s.io/v1",
        "kind": "EndpointSlice",
        "metadata": {"name": format!("manual-{index}"), "labels": {"kubernetes.io/service-name": "manual"}},
        "addressType": "IPv4",
        "ports": [{"name": "http", "port": 8080}],
        "endpoints": (index * 1000..(index + 1) * 1000).map(endpoint).collect::<Vec<_>>(),
    })
}

pub(crate) async fn hundred_thousand_endpoints_fit_in_memory(cluster: &Cluster) -> Result<()> {
    let objects: Vec<Value> = (0..100).map(slice).chain([manual_service()]).collect();
    let ns = cluster.namespace("large", &objects).await?;
    let (started, (agent, server)) = (Instant::now(), cluster.agent().await?);
    server.send(0, 0, &[ns.workload("manual", Scaler::Nobody, None)]);
    let first = server.until("manual", |_| true).await?;
    let listed = started.elapsed();
    ensure!(first.report.ready == 100_000, "a partial list was reported: {}", first.report.ready);

    let unready = json!([{"op": "add", "path": "/endpoints/7/conditions", "value": {"ready": false}}]);
    ns.kubectl(&format!("patch endpointslice/manual-42 --type=json -p {unready}")).await?;
    let changed = server.until("manual", |w| w.report.ready == 99_999).await?;
    ensure!(changed.addresses.len() == 99_999 && changed.resets == 1);
    let peak = agent.peak_memory_mib()?;
    eprintln!("100,000 endpoints: reported after {listed:.1?}, peak memory {peak} MiB");
    ensure!(peak < 200, "{peak} MiB");
    Ok(())
}
