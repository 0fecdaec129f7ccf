//! Starts a fleet on which predictions are tested, and runs the CLI against it.

use super::config::{self, CLASS, ClusterPlan, FleetKind, RATE};
use crate::databases::{DatabaseTestbed, TestDatabase, TestDatabaseSpec, WriteLoad};
use crate::deployment::dns::{DnsDeployment, DnsOptions};
use crate::deployment::{DeploymentOptions, TestDeployment};
use crate::fleet_dir;
use crate::kubernetes::{self, Cluster, NodeOptions, Rates, workload_manifest};
use crate::process::log_tails;
use crate::raw::{LoadLine, SentRequest, read_lines};
use crate::timeline::Timeline;
use crate::topology::{ControlPlane, DATA_PORT, OUTSIDE};
use crate::volumes::workload::VolumeWorkload;
use crate::wait::until_every;
use anyhow::{Context, Result, ensure};
use std::path::Path;
use std::time::Duration;
use tokio::process::Command;

/// Time allowed for anything that must happen.
pub(super) const TIMEOUT: Duration = Duration::from_secs(90);
/// Several fleets run side by side, so waits poll rarely.
pub(super) const POLL_INTERVAL: Duration = Duration::from_millis(250);
/// The only proxy.
pub(super) const PROXY: &str = "edge";
/// The server's `--archive-dir`, in the working directory.
pub(super) const ARCHIVE_DIR: &str = "archive";
/// Small enough that another client can fill it in a few seconds.
const ETCD_QUOTA: &str = "--quota-backend-bytes=33554432";

/// A database under write load.
pub(super) struct LoadedDatabase {
    pub load: WriteLoad,
    pub database: TestDatabase,
}

/// Dropping it kills its processes.
pub(super) struct ReadinessFleet {
    pub kind: FleetKind,
    pub clusters: Vec<Cluster>,
    pub volumes: Option<VolumeWorkload>,
    pub database: Option<LoadedDatabase>,
    // Declared last, because it owns the network of the others.
    pub deployment: TestDeployment,
}

/// The result of a command of `tidegate`.
pub(super) struct CommandOutput {
    pub code: Option<i32>,
    pub stdout: String,
    pub stderr: String,
}

impl CommandOutput {
    pub(super) fn printed(&self) -> String {
        format!("{}{}", self.stdout, self.stderr)
    }
}

impl ReadinessFleet {
    /// Starts everything, with raw files in `runs`.
    pub(super) async fn start(kind: FleetKind, runs: &Path) -> Result<Self> {
        let timeline = Timeline::new(true);
        match kind {
            FleetKind::Dns => {
                let options = DnsOptions { resolvers: vec![crate::dns::DnsProgram::Unbound], ..DnsOptions::default() };
                let mut dns = DnsDeployment::start(options, runs).await?;
                dns.is_resolver_declared = true;
                dns.deployment.policy.push(kind.control_plane_file());
                dns.declare_edges().await?;
                Ok(Self::around(kind, dns.deployment))
            }
            FleetKind::Volumes => {
                let (deployment, workload) = VolumeWorkload::start(runs, kind.control_plane_file(), &timeline).await?;
                let mut fleet = Self::around(kind, deployment);
                fleet.volumes = Some(workload);
                Ok(fleet)
            }
            FleetKind::Servers | FleetKind::Cluster | FleetKind::Database | FleetKind::Drill => {
                let mut fleet = Self::around(kind, prepare(kind, runs, &timeline)?);
                match fleet.start_all(&timeline).await {
                    Ok(()) => Ok(fleet),
                    Err(error) => Err(error.context(fleet.diagnostics().await)),
                }
            }
        }
    }

    fn around(kind: FleetKind, deployment: TestDeployment) -> Self {
        Self { kind, clusters: Vec::new(), volumes: None, database: None, deployment }
    }

    async fn start_all(&mut self, timeline: &Timeline) -> Result<()> {
        let mut flags = vec![format!("--archive-dir={}", self.deployment.paths.file(ARCHIVE_DIR).display())];
        if self.kind == FleetKind::Servers {
            self.deployment.secure(&[]).await?;
        }
        if self.kind == FleetKind::Drill {
            // The journal is then archived in segments of a few seconds.
            flags.push("--retention-age=1m".to_owned());
        }
        let starts = self.kind.clusters().iter().map(|plan| start_cluster(&self.deployment, *plan));
        let (clusters, database) = tokio::try_join!(futures::future::try_join_all(starts), start_database(self.kind))?;
        self.clusters = clusters;
        flags.extend(database.iter().flat_map(TestDatabase::coordinator_flags));

        let deployment = &mut self.deployment;
        for cluster in &self.clusters {
            deployment.attach(cluster).await?;
        }
        for agent in &mut deployment.agents {
            agent.args.push("--rehearse-pods".to_owned());
        }
        deployment.start_backends(None)?;
        deployment.start_references()?;
        deployment.start_control(&flags, timeline).await?;
        deployment.start_proxies(timeline).await?;
        deployment.start_load("load", OUTSIDE, deployment.proxies()).await?;
        if let Some(mut database) = database {
            database.managed_by(deployment.server.clone()).await?;
            self.database = Some(LoadedDatabase { load: database.load(), database });
        }
        Ok(())
    }

    /// The cluster that would receive the workload.
    pub(super) fn receiver(&self) -> Result<&Cluster> {
        let with_volumes = self.volumes.as_ref().map(VolumeWorkload::receiver);
        with_volumes.or(self.clusters.last()).context("the fleet has no cluster")
    }

    /// Runs kubectl on the receiver. The arguments are separated by spaces.
    pub(super) async fn kubectl(&self, args: &str) -> Result<()> {
        let args: Vec<&str> = args.split(' ').collect();
        self.receiver()?.control_plane.kubectl(&args).await.map(drop)
    }

    pub(super) fn database(&self) -> Result<&LoadedDatabase> {
        self.database.as_ref().context("the fleet has no database")
    }

    pub(super) fn database_mut(&mut self) -> Result<&mut TestDatabase> {
        Ok(&mut self.database.as_mut().context("the fleet has no database")?.database)
    }

    /// Checks that each of `names` is a process of the fleet. A misspelt fault would otherwise break nothing.
    pub(super) fn processes(&self, names: &[&str]) -> Result<Vec<String>> {
        for name in names {
            ensure!(self.deployment.running().contains_key(*name), "the fleet has no process `{name}`");
        }
        Ok(names.iter().map(|name| (*name).to_owned()).collect())
    }

    /// Every request that the load generator has completed.
    pub(super) fn requests(&self) -> Result<Vec<SentRequest>> {
        let mut requests = Vec::new();
        for line in read_lines(&self.deployment.options.runs.join("load.jsonl"))? {
            if let LoadLine::Request(request) = line {
                requests.push(request);
            }
        }
        Ok(requests)
    }

    /// Runs `tidegate` in the working directory. The arguments are separated by spaces.
    pub(super) async fn tidegate(&self, args: &str) -> Result<CommandOutput> {
        let paths = &self.deployment.paths;
        let apis = self.deployment.topology.servers.iter().map(|server| server.api);
        let mut command = Command::from(paths.cli(apis, &self.deployment.secrets.token_file)?);
        command.args(args.split(' ')).current_dir(&paths.work).kill_on_drop(true);
        if paths.ca().is_none() {
            command.arg("--insecure-plaintext");
        }
        let output = tokio::time::timeout(2 * TIMEOUT, command.output()).await;
        let output = output.with_context(|| format!("the command `{args}` did not end"))??;
        Ok(CommandOutput {
            code: output.status.code(),
            stdout: String::from_utf8_lossy(&output.stdout).into_owned(),
            stderr: String::from_utf8_lossy(&output.stderr).into_owned(),
        })
    }

    /// The fleet's status, its newest events and the end of every log, to explain a failure.
    pub(super) async fn diagnostics(&self) -> String {
        let mut text = String::new();
        for args in ["status", "events --last 15"] {
            let printed = self.tidegate(args).await.map_or_else(|error| format!("{error:#}"), |run| run.printed());
            text += &format!("tidegate {args}:\n{printed}\n");
        }
        let logged = self.deployment.running().values().filter(|process| !process.spec.name.starts_with("etcd"));
        text + &log_tails(logged.filter(|process| !process.log_tail().is_empty()))
    }
}

fn prepare(kind: FleetKind, runs: &Path, timeline: &Timeline) -> Result<TestDeployment> {
    let options = DeploymentOptions {
        runs: runs.to_owned(),
        loopback: true,
        servers: if kind == FleetKind::Servers { ControlPlane::EachProvider } else { ControlPlane::Single },
        subscribers: 0,
        rate: RATE,
        etcd_flags: &[ETCD_QUOTA],
        ..DeploymentOptions::default()
    };
    let mut deployment = TestDeployment::prepare(options, config::fleet(kind)?, timeline)?;
    // The harness lays out a second client group in the US, which has no demand here.
    deployment.fleet.groups.truncate(1);
    deployment.topology.proxies.retain(|proxy| proxy.name == PROXY);
    fleet_dir::shorten_recovery(&mut deployment.fleet);
    Ok(deployment)
}

async fn start_cluster(deployment: &TestDeployment, plan: ClusterPlan) -> Result<Cluster> {
    let control_plane = kubernetes::ControlPlane::start(&deployment.paths.file(plan.name), Rates::Default).await?;
    let manifest = workload_manifest(Cluster::NAMESPACE, CLASS, DATA_PORT);
    let mut cluster = Cluster::new(plan.name, plan.region, control_plane, &manifest).await?;
    cluster.permit_pod_rehearsal().await?;
    cluster.add_fake_nodes(NodeOptions { count: 1, ..NodeOptions::default() }).await?;
    cluster.scale(CLASS, plan.pods).await?;
    until_every(POLL_INTERVAL, "the first pods are ready", TIMEOUT, || async {
        let (_, ready) = cluster.replicas().await?;
        ensure!(ready == plan.pods, "{ready} are");
        Ok(())
    })
    .await?;
    Ok(cluster)
}

async fn start_database(kind: FleetKind) -> Result<Option<TestDatabase>> {
    let regions = kind.database_regions();
    if regions.is_empty() {
        return Ok(None);
    }
    let spec = TestDatabaseSpec { regions, lag_max: Some("5s"), ..TestDatabaseSpec::asynchronous() };
    let class = format!("payroll/{CLASS}");
    TestDatabase::start_unmanaged(DatabaseTestbed::on_loopback()?, &spec, &class).await.map(Some)
}
