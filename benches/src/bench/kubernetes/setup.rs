//! The clusters, fleets and waits that the rows of `bench kubernetes` share.

use crate::bench::{BenchOptions, BenchRunner};
use anyhow::{Context, Result, ensure};
use std::cell::Cell;
use std::net::Ipv4Addr;
use std::path::PathBuf;
use std::time::{Duration, Instant};
use tidegate_harness::deployment::{DeploymentOptions, TestDeployment};
use tidegate_harness::fleet_dir::FleetConfig;
use tidegate_harness::fleet_dir::clusters::{RECEIVER, cluster_document, placement_document, two_regions};
use tidegate_harness::kubernetes::{Cluster, ControlPlane, NodeOptions, Rates, workload_manifest};
use tidegate_harness::timeline::Timeline;
use tidegate_harness::wait::until_some;
use tokio::sync::watch;
use tokio::task::JoinSet;

pub(super) const CLUSTER: &str = "gcp-nl-1";
/// A /15 that RFC 2544 reserves for benchmarks.
pub(super) const POD_NETWORK: Ipv4Addr = Ipv4Addr::new(198, 18, 0, 0);
pub(super) const POD_PORT: u16 = 8081;
/// The pods of every row are divided evenly among this many Deployments.
pub(super) const DEPLOYMENTS: u32 = 10;
/// A label of every pod in the warm cluster.
pub(super) const WARM_LABEL: &str = "warm";
/// Far beyond every target, so that a miss is reported with its value.
pub(super) const TIMEOUT: Duration = Duration::from_secs(300);

/// The names of the classes, and of their Deployments and Services.
pub(super) fn names() -> Vec<String> {
    (0..DEPLOYMENTS).map(|i| format!("app{i}")).collect()
}

pub(super) struct Bench<'a> {
    pub timeline: &'a Timeline,
    base: PathBuf,
    directories: Cell<u32>,
    scale_down: u32,
    /// Samples per timed row.
    pub runs: u32,
}

impl<'a> Bench<'a> {
    pub(super) fn new(runner: &'a BenchRunner, options: &BenchOptions) -> Self {
        let (timeline, base) = (&runner.timeline, runner.base.clone());
        Self { timeline, base, directories: Cell::new(0), scale_down: options.scale_down, runs: options.runs() }
    }

    pub(super) fn note(&self, text: &str) {
        self.timeline.always(text);
    }

    /// `full`, scaled down for this run and rounded up to a multiple of [`DEPLOYMENTS`].
    pub(super) fn size(&self, full: u32) -> u32 {
        (full / self.scale_down).next_multiple_of(DEPLOYMENTS)
    }

    pub(super) fn directory(&self, kind: &str) -> PathBuf {
        self.base.join(format!("{:02}-{kind}", self.directories.replace(self.directories.get() + 1)))
    }

    pub(super) async fn cluster(&self, rates: Rates, manifests: &str) -> Result<Cluster> {
        let control_plane = ControlPlane::start(&self.directory("cluster"), rates).await?;
        Cluster::new(CLUSTER, RECEIVER, control_plane, manifests).await
    }

    /// A cluster without pods, and with a fake node for each hundred that it is to hold.
    pub(super) async fn cold_cluster(&self, rates: Rates, pods: u32) -> Result<Cluster> {
        let manifests: Vec<_> = names().iter().map(|name| manifest(name)).collect();
        let mut cluster = self.cluster(rates, &manifests.join("---\n")).await?;
        cluster.add_fake_nodes(nodes(pods.div_ceil(100) + 1, 110)).await?;
        Ok(cluster)
    }

    /// A cluster with 12,000 ready pods.
    pub(super) async fn warm_cluster(&self) -> Result<Cluster> {
        let (pods, begun) = (self.size(12_000), Instant::now());
        self.note(&format!(
            "starting {pods} pods, which is not measured. To save time, each Deployment names one large fake node, \
             so the scheduler is bypassed."
        ));
        let pinned = |(i, name): (usize, &String)| {
            manifest(name)
                .replace("      containers:", &format!("      nodeName: fake-{i}\n      containers:"))
                .replace("metadata: { labels: {", &format!("metadata: {{ labels: {{ {WARM_LABEL}: 'true',"))
                .replace("cpu: 100m", "cpu: 10m")
        };
        let manifests: Vec<_> = names().iter().enumerate().map(pinned).collect();
        let mut cluster = self.cluster(Rates::Raised, &manifests.join("---\n")).await?;
        cluster.add_fake_nodes(nodes(DEPLOYMENTS, pods)).await?;
        // One Deployment at a time, so that the controllers do not fall behind.
        let each = pods / DEPLOYMENTS;
        for name in names() {
            cluster.scale(&name, each).await?;
            let ready = || async {
                tokio::time::sleep(Duration::from_millis(250)).await;
                cluster.replicas().await.ok().filter(|(wanted, ready)| wanted == ready)
            };
            until_some("the pods are ready", TIMEOUT, ready).await?;
        }
        ReadyEndpoints::watch(&cluster).await?.reach(pods).await?;
        self.note(&format!("  ready after {} s", begun.elapsed().as_secs()));
        Ok(cluster)
    }

    /// Starts Tidegate with a real Envoy, and with an edge if `edges` is set.
    pub(super) async fn deploy(&self, config: &FleetConfig, cluster: &Cluster, edges: bool) -> Result<TestDeployment> {
        let runs = self.directory("run");
        let options =
            DeploymentOptions { runs, loopback: true, edges, subscribers: 0, rate: 20, ..DeploymentOptions::default() };
        let mut deployment = TestDeployment::prepare(options, config.clone(), self.timeline)?;
        ensure!(deployment.envoy.is_some(), "no Envoy: `cargo xtask setup` installs it, or name one in TIDEGATE_ENVOY");
        deployment.attach(cluster).await?;
        deployment.start_all(config, self.timeline).await?;
        deployment.await_edges().await?;
        Ok(deployment)
    }
}

pub(super) fn manifest(name: &str) -> String {
    workload_manifest(Cluster::NAMESPACE, name, POD_PORT)
}

fn nodes(count: u32, pods_per_node: u32) -> NodeOptions {
    let first_address = Ipv4Addr::from(u32::from(POD_NETWORK) + 1);
    NodeOptions { count: count as usize, pods_per_node, first_address, http_port: None }
}

/// A fleet whose classes need `pods` in all. The source has listed endpoints, and the receiver has the cluster.
pub(super) fn fleet(classes: &[String], pods: u32, reach: &str, settings: &str) -> Result<FleetConfig> {
    let mut config = two_regions(classes, u64::from(pods) / classes.len() as u64)?;
    config.keep_demand = true;
    if reach == "pods" {
        // The rows about pod addresses have no outage: all traffic goes to the cluster.
        config.fleet.endpoints.clear();
        config.fleet.regions.iter_mut().for_each(|region| region.vantage_only = region.name.to_string() != RECEIVER);
    }
    let settings = format!("perPod: 1 rps, {settings}");
    let placements: String = classes.iter().map(|class| placement_document(class, &settings)).collect();
    config.with_file("kubernetes.yaml", cluster_document(CLUSTER, RECEIVER, reach) + &placements)
}

/// Waits until the server reports at least `pods` ready pods.
pub(super) async fn wait_for_ready_pods(deployment: &TestDeployment, pods: u32) -> Result<()> {
    until_some("the server counts every pod", TIMEOUT, || async {
        let workloads = deployment.server.workloads().await.ok()?;
        (workloads.iter().flat_map(|w| &w.clusters).map(|pool| pool.ready).sum::<u32>() >= pods).then_some(())
    })
    .await
}

/// Follows the number of ready endpoints in the EndpointSlices of all Services in [`names`].
pub(super) struct ReadyEndpoints {
    counts: watch::Receiver<Vec<usize>>,
    _watchers: JoinSet<()>,
}

impl ReadyEndpoints {
    pub(super) async fn watch(cluster: &Cluster) -> Result<Self> {
        let ((sender, counts), mut watchers) = (watch::channel(vec![0; DEPLOYMENTS as usize]), JoinSet::new());
        for (i, name) in names().iter().enumerate() {
            let sender = sender.clone();
            let report = move |ready| sender.send_modify(|counts| counts[i] = ready);
            watchers.spawn(cluster.service(name).watch_ready(report).await?);
        }
        Ok(Self { counts, _watchers: watchers })
    }

    pub(super) async fn reach(&mut self, pods: u32) -> Result<()> {
        let reached = self.counts.wait_for(|counts| counts.iter().sum::<usize>() >= pods as usize);
        tokio::time::timeout(TIMEOUT, reached).await.context("the pods did not become ready")??;
        Ok(())
    }
}
