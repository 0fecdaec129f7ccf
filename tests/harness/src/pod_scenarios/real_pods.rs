//! The scenario `pods-move`: a drain moves ten real pods between two clusters with real kubelets, under load.

use crate::backend::BackendSpec;
use crate::deployment::{DeploymentOptions, TestDeployment};
use crate::fleet_dir::FleetConfig;
use crate::fleet_dir::clusters::{RECEIVER, SOURCE, cluster_document, placement_document, two_regions};
use crate::kubernetes::{Cluster, ControlPlane, Rates, real_node};
use crate::runner::ScenarioRunner;
use crate::scenarios::pods::{PODS_MOVE, PodStep};
use crate::scenarios::{DemoScenario, Step};
use crate::schema::ScenarioRow;
use crate::timeline::Timeline;
use crate::topology::{self, DATA_PORT};
use crate::wait::until_some;
use anyhow::{Context, Result, ensure};
use serde_json::json;
use std::path::Path;
use std::time::Duration;
use tidegate_domain::Millis;

/// File in which a run that skipped this scenario records the reason.
pub(crate) const SKIPPED_FILE: &str = "pods-move.skipped";

const FROM: &str = "aws-de-1";
const TO: &str = "gcp-nl-1";
const APP: &str = "web";
const PODS: u32 = 10;
/// Capacity of one pod, in requests per second.
const PER_POD: u64 = 10;
/// Requests per second per proxy. Two proxies stay below the declared demand, so measured demand adds no pods.
const RATE: u64 = 40;

/// The summary row of a run that skipped this scenario.
pub(crate) fn skipped_row(runs: &Path) -> Option<ScenarioRow> {
    let skipped = Some(std::fs::read_to_string(runs.join(SKIPPED_FILE)).ok()?);
    Some(ScenarioRow { name: PODS_MOVE.to_owned(), skipped, ..ScenarioRow::default() })
}

/// Runs the scenario and leaves it running. Returns `None` if this host cannot run it.
pub(crate) async fn run<'a>(
    defaults: &DeploymentOptions,
    timeline: &'a Timeline,
) -> Result<Option<ScenarioRunner<'a>>> {
    let on_loopback = defaults.loopback.then(|| "real pods need network namespaces, not --loopback".to_owned());
    if let Some(reason) = on_loopback.or_else(real_node::unsupported) {
        std::fs::write(defaults.runs.join(SKIPPED_FILE), reason)?;
        return Ok(None);
    }
    timeline.title("Tidegate", "The two clusters, their pods, the proxies and the requests are all real.");
    let sysctls = real_node::sysctls();
    let (runs, servers, config) = (defaults.runs.join(PODS_MOVE), topology::ControlPlane::Single, fleet()?);
    let options = DeploymentOptions { runs, servers, baseline: false, links: None, rate: RATE, ..defaults.clone() };
    let mut tidegate = TestDeployment::prepare(options, config.clone(), timeline)?;
    ensure!(tidegate.network.name() != "loopback", "real pods need network namespaces, which could not be created");
    let (from, to) =
        (start_cluster(&tidegate, FROM, SOURCE, 100, PODS), start_cluster(&tidegate, TO, RECEIVER, 170, 0));
    let clusters: [Cluster; 2] = tokio::try_join!(from, to)?.into();
    for cluster in &clusters {
        tidegate.attach(cluster).await?;
    }
    tidegate.start_all(&config, timeline).await?;
    tidegate.write_metadata(&[PODS_MOVE])?;
    let server = tidegate.server.clone();
    let mut runner = ScenarioRunner::new(tidegate, timeline).await?;
    runner.clusters = clusters.into();
    let pods_move = scenario();
    tokio::select! {
        () = runner.run(&pods_move) => {}
        never = crate::runner::follow_pods(&server, timeline) => match never {},
    }
    let now = real_node::sysctls();
    let changed: Vec<_> = sysctls.iter().filter(|(path, value)| now.get(*path) != Some(value)).collect();
    let differences = if changed.is_empty() { String::new() } else { format!(", except {changed:?}") };
    runner.check_strictly(
        &format!("the machine's {} sysctls are unchanged{differences}", sysctls.len()),
        changed.is_empty(),
    );
    runner.replay_all().await;
    Ok(Some(runner))
}

fn scenario() -> DemoScenario {
    let has = |cluster, count: u32| {
        Step::Pods(PodStep::Has { cluster, deployment: APP, pods: count as usize..=count as usize })
    };
    let show = || Step::Pods(PodStep::Kubectl("get pods -o wide"));
    let steps = vec![
        has(FROM, PODS),
        has(TO, 0),
        show(),
        Step::Before,
        Step::Act("an operator drains AWS"),
        Step::Drain("aws"),
        Step::DrainDone("aws", Duration::from_secs(120)),
        has(TO, PODS),
        has(FROM, 0),
        Step::Watch(Duration::from_secs(2)),
        Step::After,
        show(),
    ];
    let headline = "A drain moves ten real pods to another cluster, and no request fails";
    DemoScenario::new(PODS_MOVE, headline, steps)
}

fn fleet() -> Result<FleetConfig> {
    let mut config = two_regions(&[APP.to_owned()], u64::from(PODS) * PER_POD)?;
    config.keep_demand = true;
    config.fleet.endpoints.clear();
    // The load's endless stream would keep the old pods running for the whole five-minute grace period.
    config.fleet.services[0].routes.retain(|route| route.prefix != "/stream");
    config.fleet.rules.settle = Millis(3_000);
    let settings =
        format!("perPod: {PER_POD} rps, scaledBy: tidegate, keepOriginal: false, startTime: 5s, scaleDownAfter: 5s");
    let clusters = cluster_document(FROM, SOURCE, "pods") + &cluster_document(TO, RECEIVER, "pods");
    config.with_file("kubernetes.yaml", clusters + &placement_document(APP, &settings))
}

/// Starts a cluster at the address that ends in `last`; its pods get the next sixty.
async fn start_cluster(tidegate: &TestDeployment, name: &str, region: &str, last: u8, pods: u32) -> Result<Cluster> {
    let dir = tidegate.paths.file(name);
    let control_plane = ControlPlane::start_on(tidegate.cluster_host(name, last)?, &dir, Rates::Default).await?;
    let own = tidegate.region(region)?;
    let endpoint = own.endpoints.keys().next().context("the cluster has no endpoint")?.clone();
    let backend = tidegate.backend_spec(&own);
    let raw = std::path::absolute(&backend.raw)?;
    let spec = BackendSpec {
        endpoints: [(endpoint, ([0, 0, 0, 0], DATA_PORT).into())].into(),
        raw: "/requests.jsonl".into(),
        control: "/control.sock".into(),
        ..backend
    };
    std::fs::write(dir.join("backend.json"), serde_json::to_vec(&spec)?)?;
    std::fs::write(&raw, "")?;
    let manifests = manifests(&std::env::current_exe()?, &dir.join("backend.json"), &raw);
    let mut cluster = Cluster::new(name, region, control_plane, &manifests).await?;
    cluster.add_real_node(last + 1..=last + 60).await?;
    cluster.scale(APP, pods).await?;
    let ready = || async {
        tokio::time::sleep(Duration::from_millis(200)).await;
        cluster.replicas().await.ok().filter(|(_, ready)| *ready == pods)
    };
    until_some("the first pods are ready", Duration::from_secs(120), ready).await?;
    Ok(cluster)
}

/// Each pod runs the harness's own backend, mounted from the machine with its libraries, and records its requests.
fn manifests(program: &Path, spec: &Path, raw: &Path) -> String {
    let libraries = ["/lib", "/lib64", "/usr/lib"].map(|dir| (Path::new(dir), dir));
    let mounts = [(program, "/backend"), (spec, "/backend.json"), (raw, "/requests.jsonl")].into_iter();
    let mounts = mounts.chain(libraries).filter(|(from, _)| from.exists()).enumerate().map(|(i, (from, to))| {
        let name = format!("host-{i}");
        let mount = json!({ "name": name, "mountPath": to, "readOnly": from != raw });
        (json!({ "name": name, "hostPath": { "path": from } }), mount)
    });
    let (volumes, mounts): (Vec<_>, Vec<_>) = mounts.unzip();
    let container = json!({
        "name": APP,
        "image": real_node::IMAGE,
        "imagePullPolicy": "Never",
        "command": ["/backend", "backend", "/backend.json"],
        "volumeMounts": mounts,
        "readinessProbe": { "httpGet": { "path": "/healthz", "port": DATA_PORT }, "periodSeconds": 1, "timeoutSeconds": 5 },
        "lifecycle": { "preStop": { "sleep": { "seconds": 2 } } },
    });
    let (metadata, labels) = (json!({ "name": APP, "namespace": Cluster::NAMESPACE }), json!({ "app": APP }));
    let pod = json!({
        "automountServiceAccountToken": false, "dnsPolicy": "Default", "containers": [container], "volumes": volumes,
    });
    let template = json!({ "metadata": { "labels": labels }, "spec": pod });
    let deployment = json!({ "replicas": 0, "selector": { "matchLabels": labels }, "template": template });
    let service = json!({ "selector": labels, "ports": [{ "port": DATA_PORT }] });
    let items = [
        json!({ "apiVersion": "v1", "kind": "Namespace", "metadata": { "name": Cluster::NAMESPACE } }),
        json!({ "apiVersion": "apps/v1", "kind": "Deployment", "metadata": metadata, "spec": deployment }),
        json!({ "apiVersion": "v1", "kind": "Service", "metadata": metadata, "spec": service }),
    ];
    json!({ "apiVersion": "v1", "kind": "List", "items": items }).to_string()
}
