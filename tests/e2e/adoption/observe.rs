//! An observing fleet writes nothing, by the audit logs of two real API servers.

use crate::kubernetes::fixture::{deployment, eventually, service};
use anyhow::{Context, Result, ensure};
use serde_json::Value;
use std::fs;
use std::path::{Path, PathBuf};
use tidegate_api::{Splits, Workloads};
use tidegate_e2e::{NO_KUBERNETES, Process, Testbed, program, skip};
use tidegate_harness::fleet_builder::FleetBuilder;
use tidegate_harness::kubernetes::{self, ControlPlane, FakeGateway, FakeNodes, NodeOptions, Rates};

const AGENT: &str = "system:serviceaccount:default:agent";

/// A cluster with the Deployment `api`, and an account for the agent that may do anything.
struct AuditedCluster {
    gateway: Option<FakeGateway>,
    _nodes: FakeNodes,
    plane: ControlPlane,
    kubeconfig: PathBuf,
    log: PathBuf,
}

impl AuditedCluster {
    async fn start(dir: PathBuf, replicas: u32) -> Result<Self> {
        let mut plane = ControlPlane::start(&dir, Rates::Raised).await?;
        let log = plane.audit(AGENT).await?;
        let nodes = FakeNodes::start(&plane, NodeOptions::default()).await?;
        plane.kubectl(&["create", "serviceaccount", "agent"]).await?;
        plane
            .kubectl(&["create", "clusterrolebinding", "agent", "--clusterrole=cluster-admin", "--user", AGENT])
            .await?;
        for object in [deployment("api", replicas), service("api")] {
            plane.kubectl_with_input(&["create", "-f", "-"], &object.to_string()).await?;
        }
        plane.kubectl(&["rollout", "status", "deployment/api", "--timeout=180s"]).await?;
        let gateway = Some(FakeGateway::start(&plane, "default", "api").await?);
        let kubeconfig = plane.service_account_kubeconfig("default", "agent").await?;
        Ok(Self { gateway, _nodes: nodes, plane, kubeconfig, log })
    }

    fn start_agent(&self, testbed: &Testbed, name: &str) -> Result<Process> {
        let args = [
            format!("--server=http://{}", testbed.xds),
            format!("--cluster={name}"),
            format!("--kubeconfig={}", self.kubeconfig.display()),
            "--rehearse-pods".to_owned(),
        ];
        Process::start(&program("cluster-agent")?, &args, &testbed.file(&format!("agent-{name}.log")))
    }

    /// The URIs of the agent's requests other than reads, dry runs included. Fails while it has made no request.
    fn writes(&self) -> Result<Vec<String>> {
        let text = fs::read_to_string(&self.log)?;
        let (whole_lines, _) = text.rsplit_once('\n').context("the audit log is empty")?;
        let mut writes = Vec::new();
        for line in whole_lines.lines() {
            let event: Value = serde_json::from_str(line)?;
            if !matches!(event["verb"].as_str(), Some("get" | "list" | "watch")) {
                writes.push(event["requestURI"].to_string());
            }
        }
        Ok(writes)
    }

    async fn replicas(&self) -> Result<u32> {
        Ok(self.plane.kubectl(&["get", "deployment/api", "-o", "jsonpath={.spec.replicas}"]).await?.parse()?)
    }
}

fn replace(file: &Path, from: &str, to: &str) -> Result<()> {
    let text = fs::read_to_string(file)?;
    ensure!(text.contains(from), "{} has no `{from}`", file.display());
    Ok(fs::write(file, text.replace(from, to))?)
}

async fn start_observing() -> Result<Testbed> {
    Testbed::edited(false, None, |fleet, at| {
        let service = format!(
            "{{ listener: {{ name: public, address: {}, port: {} }}, domains: [api.test], routes: [{{ prefix: / }}], \
             healthCheck: {{ http: {{ path: /healthz }}, interval: 1s, timeout: 1s, unhealthyAfter: 4 }}, \
             classes: [{{ name: eu, permitted: [DE, NL], demand: {{ edge-de: 40 rps }} }}] }}",
            at.listener.ip(),
            at.listener.port()
        );
        let placement = "{ target: { namespace: default, deployment: api, service: api }, perPod: 10 rps, \
                         scaledBy: tidegate, startTime: 1s, scaleDownAfter: 1s }";
        let mut documents = FleetBuilder::default();
        documents.document("Cluster", "a", "{ region: one/a, podsMax: 100 }");
        documents.document("Cluster", "b", "{ region: two/b, podsMax: 100 }");
        documents.document("Service", "api", service);
        documents.document("Placement", "api/eu", placement);
        fs::write(fleet.join("api.yaml"), documents.text())?;
        replace(&fleet.join("places.yaml"), "  settle:", "  mode: observe\n  reportFresh: 10s\n  settle:")
    })
    .await
}

/// Applies the fleet, and returns the preview.
fn apply(testbed: &Testbed) -> Result<String> {
    let dir = testbed.file("fleet").display().to_string();
    let output =
        testbed.cli(&["config", "apply", &dir, "--yes", "--yes-remove", "--accept-gap", "--reason", "test"])?;
    let printed = String::from_utf8_lossy(&output.stderr).into_owned();
    ensure!(output.status.success(), "{printed}");
    Ok(printed)
}

async fn await_planned_in(testbed: &Testbed, region: &str) -> Result<()> {
    eventually(async || {
        let all: Splits = testbed.json("/v1/splits").await?;
        let split = all.splits.iter().find(|split| split.class == "api/eu").context("no split")?;
        let has_all = split.weights.iter().any(|weight| weight.region == region && weight.share_bps == 10_000);
        ensure!(has_all && split.shed_bps == 0, "{split:?}");
        Ok(())
    })
    .await
}

/// Waits until the plan would empty the forbidden cluster, whose real pod is still reported.
async fn await_planned_eviction(testbed: &Testbed) -> Result<()> {
    eventually(async || {
        let all: Workloads = testbed.json("/v1/workloads").await?;
        let mut pools = all.workloads.iter().flat_map(|workload| &workload.clusters);
        ensure!(pools.any(|pool| !pool.permitted && pool.wanted == Some(0) && pool.replicas == 1), "{all:?}");
        Ok(())
    })
    .await
}

fn expect_refusal(result: Result<String>, reason: &str) -> Result<()> {
    let error = result.err().context("the command was accepted")?;
    ensure!(format!("{error:#}").contains(reason), "{error:#}");
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn agent_with_full_permissions_writes_nothing_until_the_fleet_acts() -> Result<()> {
    if !kubernetes::is_installed() {
        return skip(NO_KUBERNETES);
    }
    let dir = tempfile::tempdir()?;
    // The demand needs four pods, so a fleet that acted would scale at once.
    let (mut a, b) = futures::try_join!(
        AuditedCluster::start(dir.path().join("a"), 2),
        AuditedCluster::start(dir.path().join("b"), 1)
    )?;
    let mut testbed = start_observing().await?;
    testbed.stop_server().await?;
    let _agents = [a.start_agent(&testbed, "a")?, b.start_agent(&testbed, "b")?];
    // Both agents use their API before they hear from a server.
    eventually(async || a.writes().and(b.writes())).await?;
    testbed.restart_server()?;
    await_planned_in(&testbed, "one/a").await?;
    testbed.get("/readyz").await?;
    expect_refusal(testbed.tidegate(&["drain", "one", "--reason", "test"]), "only observes")?;

    a.gateway = None;
    await_planned_in(&testbed, "two/b").await?;
    a.gateway = Some(FakeGateway::start(&a.plane, "default", "api").await?);
    replace(&testbed.file("fleet/api.yaml"), "[DE, NL]", "[DE]")?;
    apply(&testbed)?;
    await_planned_eviction(&testbed).await?;
    await_planned_in(&testbed, "one/a").await?;
    let writes = [a.writes()?, b.writes()?].concat();
    ensure!(writes.is_empty(), "{writes:#?}");

    replace(&testbed.file("fleet/places.yaml"), "mode: observe", "mode: failover")?;
    let printed = apply(&testbed)?;
    ensure!(printed.contains("forbidden pods: api/eu in b has 1"), "{printed}");
    eventually(async || {
        let writes = a.writes()?;
        for part in ["/deployments/api", "/events", "dryRun"] {
            ensure!(writes.iter().any(|uri| uri.contains(part)), "no {part} in {writes:#?}");
        }
        ensure!(a.replicas().await? == 4);
        ensure!(b.replicas().await? == 0, "the forbidden cluster keeps its pod");
        Ok(())
    })
    .await?;

    let edge = testbed.edge().await?;
    replace(&testbed.file("fleet/places.yaml"), "mode: failover", "mode: observe")?;
    expect_refusal(apply(&testbed), "is connected")?;
    drop(edge);
    eventually(async || expect_refusal(apply(&testbed), "may still serve")).await?;
    testbed.verify_records()
}
