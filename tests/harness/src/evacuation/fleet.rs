//! Starts the fleet with its clients.

use super::config::{self, CLASS, HOST, PLACES, RATE};
use super::pods::finish_runs;
use crate::backend::CLASS_HEADER;
use crate::batch::BatchTestbed;
use crate::databases::{ALL_PROCESSES, DatabaseTestbed, Region, TIMEOUT, TestDatabase, TestDatabaseSpec, WriteLoad};
use crate::deployment::{DeploymentOptions, TestDeployment};
use crate::disk::SmallDisk;
use crate::fleet_builder::{document, file};
use crate::kubernetes::{Cluster, workload_manifest};
use crate::paths::Paths;
use crate::timeline::Timeline;
use crate::topology::{DATA_PORT, OUTSIDE};
use crate::wait::until_every;
use anyhow::{Context, Result, ensure};
use nix::sys::signal::Signal;
use serde_json::json;
use std::net::SocketAddr;
use std::path::Path;
use std::time::Duration;
use tokio::task::JoinSet;

pub(super) const POLL_INTERVAL: Duration = Duration::from_millis(500);
/// Moves the database's hosts above the deployment's addresses.
const DATABASE_OCTET_OFFSET: u8 = 120;
const MEMBERS: [&str; PLACES.len()] = ["pg-a", "pg-b", "pg-c"];
const FIRST_PODS: u32 = 2;
/// Each proxy has one stream of each length, besides the load generator's endless one.
const STREAM_LENGTHS_S: [u64; 4] = [7, 11, 17, 29];

pub(super) struct Disks {
    pub edge: SmallDisk,
    pub server: SmallDisk,
    pub members: Vec<SmallDisk>,
}

/// Dropping it kills its processes.
pub(super) struct EvacuationFleet {
    /// The clients of streams, and the containers of Jobs.
    _tasks: JoinSet<()>,
    pub writes: WriteLoad,
    pub testbed: BatchTestbed,
    // Unmounted before the database removes its directory.
    pub disks: Disks,
    pub database: TestDatabase,
}

impl Drop for EvacuationFleet {
    /// PostgreSQL's processes are found by their directory, which has no path once it is unmounted.
    fn drop(&mut self) {
        for member in &self.database.members {
            member.signal(ALL_PROCESSES, Signal::SIGKILL);
        }
    }
}

impl EvacuationFleet {
    /// Raw files and logs go to `dir`.
    pub(super) async fn start(is_cell: bool, dir: &Path) -> Result<Self> {
        let timeline = Timeline::new(true);
        let deployment = prepare(dir, &timeline)?;
        let hosts = DatabaseTestbed::shifted_beside(&deployment, DATABASE_OCTET_OFFSET)?;
        redirect_logs(&deployment.paths, dir)?;
        redirect_logs(&hosts.paths, dir)?;
        let mount = |at: &Path, mebibytes| SmallDisk::mount(at, mebibytes)?.context("cannot mount a tmpfs");
        let disks = Disks {
            edge: mount(&deployment.paths.file("state-edge"), 4)?,
            server: mount(&deployment.paths.file("disk"), 256)?,
            members: MEMBERS.iter().map(|name| mount(&hosts.paths.file(name), 256)).collect::<Result<_>>()?,
        };
        let regions = PLACES.map(|place| Region { name: place.region, jurisdiction: place.country });
        let spec = TestDatabaseSpec { regions: regions.to_vec(), ..TestDatabaseSpec::default() };
        let class = format!("payroll/{CLASS}");
        let clusters = config::clusters();
        let (testbed, database) = tokio::try_join!(
            BatchTestbed::on(deployment, &clusters),
            TestDatabase::start_unmanaged(hosts, &spec, &class)
        )?;
        let mut tasks = open_streams(&testbed.tidegate)?;
        for cluster in &testbed.clusters {
            tasks.spawn(finish_runs(cluster.api()));
        }
        let mut fleet = Self { _tasks: tasks, writes: database.load(), testbed, disks, database };
        fleet.start_tidegate(is_cell, &timeline).await?;
        Ok(fleet)
    }

    async fn start_tidegate(&mut self, is_cell: bool, timeline: &Timeline) -> Result<()> {
        let deployment = &mut self.testbed.tidegate;
        for cluster in &self.testbed.clusters {
            add_workload(cluster).await?;
            deployment.attach(cluster).await?;
        }
        let mut flags = self.database.coordinator_flags();
        if is_cell {
            let servers = [format!("http://{}", deployment.topology.servers[0].ads)];
            let cell = json!({"providers": ["aws", "azure", "gcp"], "clientGroups": ["edge-de"], "servers": servers});
            deployment.policy.push(file("cells.yaml", &[document("Cell", "main", &cell)]));
            flags.push("--cell=main".to_owned());
            flags.push(format!("--global-store={}", self.database.members[0].store));
            flags.push(format!("--store={}", deployment.paths.file("disk/store").display()));
        }
        deployment.start_backends(None)?;
        deployment.start_references()?;
        deployment.start_control(&flags, timeline).await?;
        deployment.start_proxies(timeline).await?;
        deployment.start_load("load", OUTSIDE, deployment.proxies()).await?;
        self.database.managed_by(deployment.server.clone()).await
    }

    pub(super) async fn await_healthy(&self) -> Result<()> {
        self.database.steady().await?;
        self.testbed.tidegate.await_edges().await?;
        until_every(POLL_INTERVAL, "the fleet is healthy", 2 * TIMEOUT, || async {
            let status = self.testbed.tidegate.server.status().await?;
            // On a busy host the whole service can count as slow, which moves no traffic.
            let is_up = status.unhealthy.iter().all(|subject| subject.what.starts_with("service "));
            ensure!(is_up && status.drains.is_empty(), "{:?} {:?}", status.unhealthy, status.drains);
            Ok(())
        })
        .await
    }

    /// Counts the acknowledged rows that the primary lacks.
    pub(super) async fn lost_rows(&self) -> Result<usize> {
        let read = || async { self.writes.lost(&self.database.writer().await?).await };
        Ok(until_every(POLL_INTERVAL, "the primary's rows are read", TIMEOUT, read).await?.len())
    }
}

fn prepare(dir: &Path, timeline: &Timeline) -> Result<TestDeployment> {
    let options = DeploymentOptions {
        runs: dir.to_owned(),
        subscribers: 0,
        rate: RATE,
        more_sites: DatabaseTestbed::shifted_sites(DATABASE_OCTET_OFFSET),
        envoy_drain_s: crate::envoy::DOCUMENTED_DRAIN_S,
        ..DeploymentOptions::default()
    };
    let config = config::fleet()?;
    let default_rules = config.fleet.rules.clone();
    let mut deployment = TestDeployment::prepare(options, config, timeline)?;
    ensure!(deployment.loopback_reason.is_none(), "partitions need network namespaces: run as root");
    ensure!(deployment.envoy.is_some(), "Envoy was not found: run `cargo xtask setup`");
    // The harness shortens the dwell time, and lays out a second client group in the US.
    deployment.fleet.rules = default_rules;
    deployment.fleet.groups.truncate(1);
    deployment.topology.proxies.retain(|proxy| ["envoy", "edge"].contains(&proxy.name.as_str()));
    Ok(deployment)
}

/// The working directories do not outlast the next round, but the logs of a failed one must.
fn redirect_logs(paths: &Paths, dir: &Path) -> Result<()> {
    std::fs::create_dir_all(dir.join("logs"))?;
    std::fs::remove_dir(paths.file("logs"))?;
    Ok(std::os::unix::fs::symlink(dir.join("logs").canonicalize()?, paths.file("logs"))?)
}

async fn add_workload(cluster: &Cluster) -> Result<()> {
    let manifest = workload_manifest(Cluster::NAMESPACE, CLASS, DATA_PORT);
    let (_existing_namespace, workload) = manifest.split_once("---\n").context("the manifest has no workload")?;
    cluster.control_plane.kubectl_with_input(&["create", "-f", "-"], workload).await?;
    cluster.scale(CLASS, FIRST_PODS).await
}

fn open_streams(deployment: &TestDeployment) -> Result<JoinSet<()>> {
    let mut streams = JoinSet::new();
    for proxy in deployment.proxies() {
        for seconds in STREAM_LENGTHS_S {
            streams.spawn(hold_streams(crate::http_client(Duration::from_secs(seconds))?, proxy.address));
        }
    }
    Ok(streams)
}

/// Opens one stream after another. The client's timeout ends each.
async fn hold_streams(http: reqwest::Client, proxy: SocketAddr) {
    loop {
        let request = http.get(format!("http://{proxy}/stream")).header("host", HOST).header(CLASS_HEADER, CLASS);
        if let Ok(response) = request.send().await {
            let _ = response.bytes().await;
        }
        tokio::time::sleep(POLL_INTERVAL).await;
    }
}
