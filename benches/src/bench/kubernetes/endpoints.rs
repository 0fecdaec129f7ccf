//! Benchmark rows with `reach: pods`, where Envoy has every pod's address.

use super::setup::{Bench, DEPLOYMENTS, POD_NETWORK, POD_PORT, TIMEOUT, WARM_LABEL};
use super::setup::{fleet, manifest, names, wait_for_ready_pods};
use super::{ENDPOINT_CHANGE, ENDPOINTS};
use crate::bench::row;
use crate::schema::BenchRow;
use anyhow::{Context, Result, ensure};
use futures::{StreamExt, TryStreamExt};
use k8s_openapi::api::core::v1::Pod;
use k8s_openapi::api::discovery::v1::EndpointSlice;
use kube::ResourceExt;
use kube::api::{ListParams, Patch, PatchParams, PostParams};
use serde_json::json;
use std::collections::HashSet;
use std::net::Ipv4Addr;
use std::ops::Range;
use std::time::{Duration, Instant};
use tidegate_harness::backend::{self, Backend};
use tidegate_harness::deployment::TestDeployment;
use tidegate_harness::kubernetes::{Cluster, FakeNodes, Rates, open_backend_spec};
use tidegate_harness::wait::until_some;
use tokio::sync::watch;
use tokio::task::JoinSet;

/// The EndpointSlice controller's default.
const SLICE_SIZE: u32 = 100;
const OBSERVE_ONLY: &str = "scaledBy: nobody";

/// Answers for every pod address at once. Only safe inside the benchmark's network namespace.
struct PodServer {
    _listener: JoinSet<()>,
    _backend: Backend,
    _dir: tempfile::TempDir,
}

impl PodServer {
    async fn start() -> Result<Self> {
        let (dir, mut listener) = (tempfile::tempdir()?, JoinSet::new());
        let backend = backend::start(open_backend_spec(dir.path())).await?;
        let socket = tokio::net::TcpListener::bind((Ipv4Addr::UNSPECIFIED, POD_PORT)).await?;
        listener.spawn(backend.serve_on(socket, "pod".to_owned()));
        Ok(Self { _listener: listener, _backend: backend, _dir: dir })
    }
}

struct EnvoyAdmin {
    http: reqwest::Client,
    base: String,
}

impl EnvoyAdmin {
    fn of(deployment: &TestDeployment) -> Result<Self> {
        let base = format!("http://{}", deployment.topology.proxy("envoy").context("no Envoy")?.admin);
        Ok(Self { http: reqwest::Client::builder().no_proxy().build()?, base })
    }

    async fn get(&self, path: &str) -> Result<String> {
        Ok(self.http.get(format!("{}{path}", self.base)).send().await?.text().await?)
    }

    /// Counts the healthy hosts of all clusters. Envoy's main thread serves this request, so any update visible here
    /// has been applied and acknowledged.
    async fn healthy_hosts(&self) -> Result<u64> {
        let text = self.get("/stats?type=Gauges&filter=membership_healthy").await?;
        Ok(text.lines().filter_map(|line| line.rsplit_once(": ")?.1.parse::<u64>().ok()).sum())
    }

    async fn wait_for_hosts(&self, enough: impl Fn(u64) -> bool) -> Result<u64> {
        until_some("Envoy has the endpoints", TIMEOUT, || async {
            self.healthy_hosts().await.ok().filter(|n| enough(*n))
        })
        .await
    }

    async fn healthy_addresses(&self) -> Result<HashSet<String>> {
        let text = self.get("/clusters").await?;
        let healthy = text.lines().filter_map(|line| line.strip_suffix("::health_flags::healthy"));
        Ok(healthy.filter_map(|host| Some(host.rsplit_once("::")?.1.split_once(':')?.0.to_owned())).collect())
    }
}

/// The whole time, and the part of it until Kubernetes has changed an EndpointSlice.
pub(super) async fn change(bench: &Bench<'_>, cluster: &Cluster) -> Result<[BenchRow; 2]> {
    let (pods, changes) = (bench.size(12_000), bench.size(100));
    bench.note(&format!(
        "{ENDPOINT_CHANGE}: one Service selects all {pods} pods; from the write of a pod's status until Envoy's \
         statistics show that it has applied the update; {changes} pods, one after the other"
    ));
    let all = manifest("all").replace("selector: { app: all }", &format!("selector: {{ {WARM_LABEL}: 'true' }}"));
    cluster.control_plane.apply(&all).await?;
    let _pods = PodServer::start().await?;
    let deployment =
        bench.deploy(&fleet(&["all".to_owned()], pods - changes, "pods", OBSERVE_ONLY)?, cluster, false).await?;
    wait_for_ready_pods(&deployment, pods).await?;
    let (envoy, api) = (EnvoyAdmin::of(&deployment)?, cluster.api::<Pod>());
    envoy.wait_for_hosts(|hosts| hosts >= pods.into()).await?;
    let victims = api.list(&ListParams::default().limit(changes)).await?.items;
    let address = |pod: &Pod| pod.status.as_ref().and_then(|status| status.pod_ip.clone()).unwrap_or_default();
    let addresses = envoy.healthy_addresses().await?;
    ensure!(victims.iter().all(|pod| addresses.contains(&address(pod))), "Envoy does not hold every chosen pod");
    let unready = Patch::Strategic(json!({
        "metadata": { "annotations": { FakeNodes::UNREADY_ANNOTATION: "true" } },
        "status": { "conditions": [{ "type": "Ready", "status": "False" }] },
    }));
    let (sender, mut in_slices) = watch::channel(0);
    let mut watchers = JoinSet::new();
    watchers.spawn(cluster.service("all").watch_ready(move |ready| _ = sender.send_replace(ready)).await?);
    wait_for_slices(&mut in_slices, pods).await?;
    let mut samples = Vec::new();
    let mut kubernetes_samples = Vec::new();
    for (pod, remaining) in victims.iter().zip((0..pods).rev()) {
        // Random pauses keep the changes out of step with the agent's and the server's timers.
        tokio::time::sleep(Duration::from_millis(rand::random_range(0..400))).await;
        let (before, begun) = (envoy.healthy_hosts().await?, Instant::now());
        api.patch_status(&pod.name_any(), &PatchParams::default(), &unready).await?;
        // Polling Envoy starts only afterwards, so that it does not slow down the EndpointSlice controller.
        wait_for_slices(&mut in_slices, remaining).await?;
        kubernetes_samples.push(begun.elapsed().as_millis() as f64);
        envoy.wait_for_hosts(|hosts| hosts < before).await?;
        samples.push(begun.elapsed().as_millis() as f64);
    }
    let expected: HashSet<String> = &addresses - &victims.iter().map(address).collect();
    ensure!(envoy.healthy_addresses().await? == expected, "Envoy did not drop exactly the unready pods");
    deployment.close().await;
    Ok([
        p99_row(ENDPOINT_CHANGE.to_owned(), samples),
        p99_row(format!("{ENDPOINT_CHANGE}.kubernetes"), kubernetes_samples),
    ])
}

async fn wait_for_slices(ready: &mut watch::Receiver<usize>, pods: u32) -> Result<()> {
    let reached = tokio::time::timeout(TIMEOUT, ready.wait_for(|ready| *ready == pods as usize)).await;
    reached.with_context(|| format!("the EndpointSlices do not list {pods} ready pods"))??;
    Ok(())
}

fn p99_row(id: String, samples: Vec<f64>) -> BenchRow {
    let row = row(id, samples, "ms", None);
    BenchRow { value: row.p99.unwrap_or(row.value), ..row }
}

pub(super) async fn memory(bench: &Bench<'_>) -> Result<Vec<BenchRow>> {
    let many = bench.size(100_000);
    let few = (many / 10).next_multiple_of(DEPLOYMENTS);
    bench.note(&format!(
        "{ENDPOINTS}: peak resident memory with {few} and with {many} endpoints in {DEPLOYMENTS} Services, until one Envoy \
         holds them all. The EndpointSlices are written directly: there are no Pod objects."
    ));
    let without_selector = |name: &String| manifest(name).replace(&format!("  selector: {{ app: {name} }}\n"), "");
    let manifests: Vec<_> = names().iter().map(without_selector).collect();
    let cluster = bench.cluster(Rates::Raised, &manifests.join("---\n")).await?;
    let _pods = PodServer::start().await?;
    write_slices(&cluster, 0..few / DEPLOYMENTS).await?;
    let [agent_few, server_few] = peak_memory(bench, &cluster, few).await?;
    write_slices(&cluster, few / DEPLOYMENTS..many / DEPLOYMENTS).await?;
    let [agent, server] = peak_memory(bench, &cluster, many).await?;
    let rows = [
        ("", agent.max(server), "MiB"),
        (".agent", agent, "MiB"),
        (".server", server, "MiB"),
        (".agent_growth", agent / agent_few, "x"),
        (".server_growth", server / server_few, "x"),
    ];
    Ok(rows.map(|(suffix, value, unit)| row(format!("{ENDPOINTS}{suffix}"), vec![value], unit, None)).into())
}

/// Gives every Service the endpoints with these numbers.
async fn write_slices(cluster: &Cluster, numbers: Range<u32>) -> Result<()> {
    let mut slices: Vec<EndpointSlice> = Vec::new();
    for (service, name) in (0..).zip(names()) {
        let endpoint = |number: u32| {
            let address = Ipv4Addr::from(u32::from(POD_NETWORK) + 1 + number * DEPLOYMENTS + service);
            let uid = format!("00000000-0000-4000-8000-{:012x}", u32::from(address));
            json!({
                "addresses": [address],
                "conditions": { "ready": true, "serving": true, "terminating": false },
                "nodeName": format!("fake-{}", number / 10),
                "targetRef": { "kind": "Pod", "namespace": Cluster::NAMESPACE, "name": format!("{name}-{number}"), "uid": uid },
            })
        };
        for first in numbers.clone().step_by(SLICE_SIZE as usize) {
            slices.push(serde_json::from_value(json!({
                "metadata": { "name": format!("{name}-{first}"), "labels": { "kubernetes.io/service-name": name } },
                "addressType": "IPv4",
                "ports": [{ "name": "http", "port": POD_PORT }],
                "endpoints": (first..numbers.end.min(first + SLICE_SIZE)).map(endpoint).collect::<Vec<_>>(),
            }))?);
        }
    }
    let (api, params) = (cluster.api::<EndpointSlice>(), PostParams::default());
    let writes = futures::stream::iter(&slices).map(|slice| api.create(&params, slice)).buffer_unordered(8);
    Ok(writes.map_ok(drop).try_collect().await?)
}

/// The peak resident memory in MiB of a new agent and a new server.
async fn peak_memory(bench: &Bench<'_>, cluster: &Cluster, endpoints: u32) -> Result<[f64; 2]> {
    let deployment = bench.deploy(&fleet(&names(), endpoints, "pods", OBSERVE_ONLY)?, cluster, false).await?;
    wait_for_ready_pods(&deployment, endpoints).await?;
    EnvoyAdmin::of(&deployment)?.wait_for_hosts(|hosts| hosts >= endpoints.into()).await?;
    deployment.await_edges().await?;
    let peak = |name: &str| {
        let status = std::fs::read_to_string(format!("/proc/{}/status", deployment.pid(name)?)).ok()?;
        let kib = status.lines().find_map(|line| line.strip_prefix("VmHWM:"))?.split_whitespace().next()?;
        Some(kib.parse::<f64>().ok()? / 1024.0)
    };
    let agent = peak(&format!("agent {}", cluster.name)).context("the agent has exited")?;
    let server = peak(&deployment.topology.servers[0].name).context("the server has exited")?;
    bench.note(&format!("  {endpoints} endpoints: agent {agent:.0} MiB, server {server:.0} MiB"));
    deployment.close().await;
    Ok([agent, server])
}
