//! Runs of CronJobs on real control planes with fake nodes, for the tests, the demo and the benchmark.
//!
//! A run counts as started in a cluster once that cluster's API server has shown a pod of its Job.

mod faults;
mod jobs;
mod pager;
mod pod_log;
mod setup;

pub use jobs::ScheduledRun;
pub use pod_log::PodLog;
pub use setup::{BatchPlan, ClusterPlan, EEMSHAVEN, EVERY_MINUTE, FRANKFURT, LEAP_DAY, Setup, Store};

use crate::deployment::{DeploymentOptions, TestDeployment};
use crate::fleet_dir::FleetConfig;
use crate::kubernetes::{Cluster, ControlPlane, NodeOptions};
use crate::process::{log_tails, output};
use crate::timeline::Timeline;
use crate::wait::until;
use crate::{network, topology};
use anyhow::{Context, Result, ensure};
use futures::future::try_join_all;
use pager::FakeAlertmanager;
use std::path::Path;
use std::time::Duration;
use tidegate_api::runs::{BatchLine, RunLine, Runs};
use tokio::process::Command;

/// Long enough for a CronJob's next minute on a busy machine.
pub const TIMEOUT: Duration = Duration::from_secs(150);
/// The last octet of the first control plane's address.
const FIRST_CLUSTER_ADDRESS: u8 = 200;
/// Enough for the benchmark's 1,200 pods.
const NODES: usize = 12;
const BATCH_POLICY: &str = include_str!("../../../deploy/kubernetes/batch-policy.yaml");
const BATCH_ROLE: &str = include_str!("../../../deploy/kubernetes/batch-role.yaml");

/// Clusters with their agents, and servers, probers and one backend in each region. It has no proxies.
#[derive(Debug)]
pub struct BatchTestbed {
    pub pods: PodLog,
    alertmanager: FakeAlertmanager,
    /// In the order of [`Setup::clusters`]. Methods name a cluster by its index here.
    pub clusters: Vec<Cluster>,
    pub tidegate: TestDeployment,
}

impl BatchTestbed {
    /// Returns once the fleet is healthy. The control planes log to `dir`.
    pub async fn start(setup: &Setup, dir: &Path, timeline: &Timeline) -> Result<Self> {
        Self::start_with(setup, setup.fleet()?, dir, timeline).await
    }

    /// Like [`Self::start`], with an edited [`Setup::fleet`].
    pub async fn start_with(setup: &Setup, config: FleetConfig, dir: &Path, timeline: &Timeline) -> Result<Self> {
        let mut flags = config.server_flags.clone();
        let mut this = Self::prepare(setup, config, dir, timeline).await?;
        flags.push(format!("--alertmanager=http://{}", this.alertmanager.address));
        for cluster in &this.clusters {
            this.tidegate.attach(cluster).await?;
        }
        this.tidegate.start_backends(None)?;
        this.tidegate.start_references()?;
        match setup.store {
            Store::Embedded | Store::Etcd => this.tidegate.start_control(&flags, timeline).await?,
            Store::Cells => this.tidegate.start_cells_with_local_stores(&flags).await?,
        }
        Ok(this)
    }

    /// Starts the clusters with their CronJobs, but no part of Tidegate.
    pub async fn prepare(setup: &Setup, config: FleetConfig, dir: &Path, timeline: &Timeline) -> Result<Self> {
        let servers = match setup.store {
            Store::Embedded => topology::ControlPlane::Single,
            Store::Etcd | Store::Cells => topology::ControlPlane::EachProvider,
        };
        let options = DeploymentOptions {
            runs: dir.to_owned(),
            loopback: !setup.uses_namespaces,
            servers,
            ..DeploymentOptions::default()
        };
        Self::on(TestDeployment::prepare(options, config, timeline)?, setup).await
    }

    /// Like [`Self::prepare`], on the network of a deployment that the caller has prepared.
    pub(crate) async fn on(tidegate: TestDeployment, setup: &Setup) -> Result<Self> {
        let plans = setup.clusters.iter().zip(FIRST_CLUSTER_ADDRESS..);
        let clusters = try_join_all(plans.map(|(plan, last)| start_cluster(&tidegate, setup, plan, last))).await?;
        let alertmanager = FakeAlertmanager::start(tidegate.network.address(network::HOST)).await?;
        Ok(Self { pods: PodLog::watch(&clusters), alertmanager, clusters, tidegate })
    }

    pub async fn close(self) {
        self.tidegate.close().await;
    }

    /// Runs `tidegate` as an admin, and returns its standard output.
    pub async fn cli(&self, args: &[&str]) -> Result<String> {
        let apis = self.tidegate.topology.servers.iter().map(|server| server.api);
        let mut command = Command::from(self.tidegate.paths.cli(apis, &self.tidegate.secrets.token_file)?);
        output(command.args(args).arg("--insecure-plaintext")).await
    }

    pub async fn runs(&self) -> Result<Runs> {
        self.tidegate.server.get("/v1/runs").await
    }

    pub async fn batch(&self, name: &str) -> Result<BatchLine> {
        let batches = self.runs().await?.batches;
        batches.into_iter().find(|batch| batch.name == name).with_context(|| format!("{name} is not listed"))
    }

    /// Waits until the server's view of the run satisfies `holds`.
    pub async fn await_run(&self, job: &str, holds: impl Fn(&RunLine) -> bool) -> Result<RunLine> {
        until(&format!("the server's view of {job}"), TIMEOUT, || async {
            let runs = self.runs().await?.runs;
            let run = runs.into_iter().find(|run| run.job == job).context("it is not listed")?;
            ensure!(holds(&run), "{run:?}");
            Ok(run)
        })
        .await
    }

    /// The names of the firing alerts that page and mention `job`, as a server last sent them.
    pub fn pages(&self, job: &str) -> Vec<String> {
        self.alertmanager.pages_about(job)
    }

    /// The server's view, the clusters' Jobs and the end of each log, for the message of a failure.
    pub async fn diagnostics(&self) -> String {
        let mut parts = vec![format!("{:#?}", self.runs().await)];
        for cluster in &self.clusters {
            let list = ["get", "cronjobs,jobs", "-n", Cluster::NAMESPACE, "--request-timeout=5s"];
            let listed = cluster.control_plane.kubectl(&list).await.unwrap_or_else(|error| error.to_string());
            parts.push(format!("{}:\n{listed}", cluster.name));
        }
        parts.push(log_tails(self.tidegate.running().values()));
        parts.join("\n")
    }
}

async fn start_cluster(
    tidegate: &TestDeployment,
    setup: &Setup,
    plan: &ClusterPlan,
    last_octet: u8,
) -> Result<Cluster> {
    let host = tidegate.cluster_host(plan.name, last_octet)?;
    let control_plane = ControlPlane::start_on(host, &tidegate.options.runs.join(plan.name), setup.rates).await?;
    let mut cluster = Cluster::new(plan.name, plan.region, control_plane, &setup.manifests()).await?;
    cluster.control_plane.apply(BATCH_POLICY).await?;
    let apply = ["apply", "--server-side", "-n", Cluster::NAMESPACE, "-f", "-"];
    cluster.control_plane.kubectl_with_input(&apply, BATCH_ROLE).await?;
    cluster.add_fake_nodes(NodeOptions { count: NODES, ..NodeOptions::default() }).await?;
    Ok(cluster)
}
