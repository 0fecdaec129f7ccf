//! Tests the pod and gateway addresses, counts and limits that an agent reports.

use crate::kubernetes::fake_server::FakeServer;
use crate::kubernetes::fixture::{Cluster, MANIFESTS, NODES, deployment, object, service};
use anyhow::{Result, ensure};
use serde_json::json;
use std::collections::BTreeSet;
use std::time::{SystemTime, UNIX_EPOCH};
use tidegate_harness::kubernetes::FakeNodes;
use tidegate_identity::ca::{CA, CertificateAuthority};
use tidegate_identity::{ComponentId, ComponentRole, Identity, TlsArgs};
use tidegate_proto::v1::workload_problem::Kind;
use tidegate_proto::v1::{DesiredWorkload, Scaler, ServicePort};

pub(crate) async fn pod_addresses_reach_every_server_over_mtls(cluster: &Cluster) -> Result<()> {
    let (pki, now) = (cluster.paths.file("pki"), SystemTime::now().duration_since(UNIX_EPOCH)?.as_secs() as i64);
    let issuer = CertificateAuthority::init(&pki, "test.example", now, 2)?;
    let (server_pem, agent_pem, ca) = (pki.join("server.pem"), pki.join("agent.pem"), pki.join(CA));
    let server = ComponentId { role: ComponentRole::Server, name: "s".into() };
    issuer.issue(&server, &["127.0.0.1".into()], now, 1, &server_pem)?;
    issuer.issue(&ComponentId { role: ComponentRole::Cluster, name: "test".into() }, &[], now, 1, &agent_pem)?;
    let access = TlsArgs { tls_cert: Some(server_pem), tls_ca: Some(ca.clone()), ..TlsArgs::default() };
    let identity = Identity::open(&access, ComponentRole::Server, None)?;
    let (leader, follower) = (FakeServer::start(identity.as_ref()).await?, FakeServer::start(identity.as_ref()).await?);
    let (cert, ca) = (format!("--tls-cert={}", agent_pem.display()), format!("--tls-ca={}", ca.display()));
    let mut agent = cluster.agent_with(&["--server", &leader.url, "--server", &follower.url, &cert, &ca])?;
    agent.until_page("/readyz", "no server is connected").await?;

    let ns = cluster.namespace("pods", &[deployment("api", 0), service("api")]).await?;
    let workload = DesiredWorkload { port: "80".into(), ..ns.workload("api", Scaler::Tidegate, Some(3)) };
    follower.send(0, 0, &[DesiredWorkload { replicas: None, ..workload.clone() }]);
    leader.send(1, 1, &[workload]);
    let all = leader.until("api", |w| (w.report.ready, w.report.running) == (3, 3)).await?;
    ensure!(all.report.problems.is_empty(), "{all:?}");
    let pods = ns.kubectl("get pods -o jsonpath={.items[*].status.podIP}").await?;
    let expected: BTreeSet<_> = pods.split(' ').map(|ip| format!("{ip}:8080").parse()).collect::<Result<_, _>>()?;
    ensure!(all.addresses == expected, "{all:?}");
    leader.until_view("the certificate", |view| view.peer.as_deref() == Some("cluster/test")).await?;
    leader.until_view("capacity", |view| view.header.free.is_some_and(|free| free.nodes == NODES)).await?;
    follower.until("api", |w| w.addresses == expected).await?;

    follower.go_down();
    agent.until_metric("servers_connected 1").await?;
    let pod = ns.kubectl("get pods -o jsonpath={.items[0].metadata.name}").await?;
    ns.kubectl(&format!("annotate pod {pod} {}=true", FakeNodes::UNREADY_ANNOTATION)).await?;
    let fewer = leader.until("api", |w| w.report.ready == 2).await?;
    ensure!(fewer.addresses.len() == 2 && fewer.resets == 1, "{fewer:?}");
    follower.send(0, 0, &[]);
    follower.until("api", |w| w.addresses == fewer.addresses && w.resets == 1).await?;

    agent.until_page("/readyz", "200 OK").await?;
    agent.until_page("/healthz", "200 OK").await?;
    agent.until_metric(r#"pods{deployment="api",namespace="pods",state="ready"} 2"#).await?;
    agent.terminate().await?;
    ensure!(ns.get("deployment/api").await?["spec"]["replicas"] == 3);
    Ok(())
}

pub(crate) async fn gateway_addresses_follow_the_service(cluster: &Cluster) -> Result<()> {
    let ns = cluster.namespace("behind", &[deployment("api", 2), service("api")]).await?;
    let ports = json!([{"name": "http", "port": 80}, {"name": "https", "port": 443}]);
    let ingress = cluster.namespace("ingress", &[object("v1", "Service", "gateway", &json!({"ports": ports}))]).await?;
    ingress.kubectl("delete rolebinding tidegate-workloads").await?;
    ingress.kubectl(&format!("apply -f {MANIFESTS}/gateway-role.yaml")).await?;
    let (_agent, server) = cluster.agent().await?;
    let gateway = Some(ServicePort { namespace: "ingress".into(), name: "gateway".into(), port: "https".into() });
    server.send(1, 1, &[DesiredWorkload { gateway, ..ns.workload("api", Scaler::Nobody, Some(9)) }]);
    let none = server.until_problem("api", Kind::Missing, "Service ingress/gateway has no external address").await?;
    ensure!(none.addresses.is_empty(), "{none:?}");

    let reported = async |address: &str| {
        let expected = BTreeSet::from([address.parse()?]);
        server.until("api", |w| w.addresses == expected && w.report.ready == 2 && w.report.problems.is_empty()).await
    };
    ingress.patch("service/gateway", &json!({"spec": {"type": "LoadBalancer", "externalIPs": ["192.0.2.1"]}})).await?;
    reported("192.0.2.1:443").await?;
    for (entry, address) in
        [(json!({"ip": "2001:db8::1"}), "[2001:db8::1]:443"), (json!({"hostname": "localhost"}), "127.0.0.1:443")]
    {
        let status = json!({"status": {"loadBalancer": {"ingress": [entry]}}});
        ingress.patch("service/gateway --subresource=status", &status).await?;
        ensure!(reported(address).await?.report.replicas == 2, "replicas were written despite `scaledBy: nobody`");
    }
    Ok(())
}

pub(crate) async fn worker_reports_budgets_and_volume_claims(cluster: &Cluster) -> Result<()> {
    let mut stateful = deployment("stateful", 0);
    stateful["spec"]["template"]["spec"]["volumes"] =
        json!([{"name": "v", "persistentVolumeClaim": {"claimName": "v"}}]);
    let budget = |name, min_available: u32| {
        let spec = json!({"minAvailable": min_available, "selector": {"matchLabels": {"app": "mailer"}}});
        object("policy/v1", "PodDisruptionBudget", name, &spec)
    };
    let ns = cluster.namespace("workers", &[deployment("mailer", 4), stateful, budget("loose", 1)]).await?;
    let (_agent, server) = cluster.agent().await?;
    server.send(0, 0, &["mailer", "stateful"].map(|name| ns.worker(name, Scaler::Nobody, None)));
    let mailer = server.until("mailer", |w| w.report.ready == 4 && w.report.disruptions_allowed == Some(3)).await?;
    ensure!(mailer.addresses.is_empty() && !mailer.report.has_volume_claims, "{mailer:?}");
    ns.create(&[budget("tight", 3)]).await?;
    server.until("mailer", |w| w.report.disruptions_allowed == Some(1)).await?;
    server.until("stateful", |w| w.report.has_volume_claims && w.report.disruptions_allowed.is_none()).await?;
    // The agent may not read volumes or classes here, which matters only with a volume order.
    let spec = json!({"accessModes": ["ReadWriteOnce"], "resources": {"requests": {"storage": "1k"}}});
    ns.create(&[object("v1", "PersistentVolumeClaim", "v", &spec)]).await?;
    let report = server.until("stateful", |w| w.report.claims.iter().any(|claim| claim.bytes == 1000)).await?.report;
    ensure!(report.problems.is_empty() && report.volumes.is_none(), "{report:?}");
    Ok(())
}
