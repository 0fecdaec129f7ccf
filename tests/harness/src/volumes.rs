//! The scenarios that move a workload's volume between two clusters.
//!
//! Real: the control planes, kubelets and pods, the CSI protocol, all of Tidegate, the S3 server and the data. Fake:
//! Velero, and the CSI driver with its provisioner and snapshotter. Tests can also use the real [`Programs`].
//!
//! The checks compare the client's acknowledgements with the files in both clusters. The [`cases`] use the same
//! testbed, and run only as tests.
//!
//! | Scenario | What happens | What must hold |
//! |---|---|---|
//! | `volume-move` | `tidegate migrate` moves a StatefulSet from AWS to GCP | No acknowledged record is lost, checksums match, and the old volume is kept. The write pause is at most 5 s longer than the final backup, its sync and the restore; `--untimed` waives that, as the tests do |
//! | `volume-failover` | Backups are pointed at a forbidden region. The server is down for two leases. Then the holder is cut off from all but the bucket and a local client, makes backups of its own, returns, and is scaled up by hand | The forbidden bucket stays empty, and writes outlast the server. There is one history, the old writer stops before the new one starts and never writes again, and the loss is within the printed bound |
//! | `volume-faults` | A Deployment's moves meet a missing storage class, a full bucket, a missing bucket and a corrupt backup. The only server is killed and restarted in every phase. The last move uses VolumeSnapshots | Each error names its cause, every interrupted move resumes, no record is lost, and all old volumes are kept |

pub(crate) mod app;
pub mod cases;
mod cluster;
mod contract;
mod diagnostics;
mod evidence;
mod failover;
pub(crate) mod fake_csi;
mod fake_storage;
mod fake_velero;
mod faults;
mod objects;
mod observer;
mod planned;
mod real_programs;
mod s3;
mod samples;
mod testbed;
mod velero;
pub(crate) mod workload;

use crate::deployment::DeploymentOptions;
use crate::fleet_builder::FleetBuilder;
use crate::fleet_dir::FleetConfig;
use crate::fleet_dir::clusters::{RECEIVER, SOURCE, two_regions};
use crate::kubernetes::real_node;
use crate::network::Network;
use crate::schema::ScenarioRow;
use crate::timeline::{Icon, Timeline};
use anyhow::{Context, Result, bail};
use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::time::Duration;
use testbed::VolumeTestbed;
use tidegate_domain::{Jurisdiction, Millis, Permitted};

/// Subdirectory of a run, with one result file per scenario.
pub(crate) const FOLDER: &str = "volumes";
/// The name of the workload, its Service and its traffic class.
const APP: &str = "ledger";
const LOCATION_NAME: &str = "eu";
const BUCKET: &str = "payroll-eu";
/// A bucket in a region that the class forbids.
const FORBIDDEN_BUCKET: &str = "payroll-be";
const FORBIDDEN_REGION: &str = "gcp/europe-west1";
/// As in [`TWO_PROVIDERS`].
const BACKUP_EVERY: Duration = Duration::from_secs(4);
const LEASE: Duration = Duration::from_secs(5);
/// Limit of every wait, of which the longest is a whole move with the fake Velero.
const TIMEOUT: Duration = Duration::from_secs(120);
/// Limit of a wait for the real Velero.
const REAL_TIMEOUT: Duration = Duration::from_secs(600);

/// Which Velero, snapshot controller and CSI sidecars run. The driver and its attacher are always fakes.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Programs {
    /// Tasks of the harness.
    Fake,
    /// Pods with the [`crate::interop`] image.
    Real,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum VolumeScenario {
    Move,
    Failover,
    Faults,
}

impl VolumeScenario {
    pub(crate) const ALL: [Self; 3] = [Self::Move, Self::Failover, Self::Faults];

    pub(crate) fn name(self) -> &'static str {
        match self {
            Self::Move => "volume-move",
            Self::Failover => "volume-failover",
            Self::Faults => "volume-faults",
        }
    }

    fn headline(self) -> &'static str {
        match self {
            Self::Move => "A pod moves to another cloud with its volume, while a client appends records",
            Self::Failover => "The pod's cluster is cut off and keeps running, and still there is one history",
            Self::Faults => "Buckets, backups and the leader fail during moves, and no record is lost",
        }
    }

    fn file(self, runs: &Path) -> PathBuf {
        runs.join(FOLDER).join(format!("{}.json", self.name()))
    }
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Workload {
    /// With a storage class that waits for the first consumer.
    StatefulSet,
    /// The same with two replicas, each of which has two claims.
    Replicated,
    /// With a storage class that binds at once, so that both clusters begin with a bound claim.
    Deployment,
}

impl Workload {
    /// Its key in a Placement's `target`.
    fn key(self) -> &'static str {
        if self == Self::Deployment { "deployment" } else { "statefulSet" }
    }

    fn replicas(self) -> usize {
        if self == Self::Replicated { 2 } else { 1 }
    }

    /// The names of a pod's volumes.
    fn mounts(self) -> &'static [&'static str] {
        if self == Self::Replicated { &app::MOUNTS } else { &app::MOUNTS[..1] }
    }

    /// The claims of every pod's first volume, followed by those of its second.
    fn claims(self) -> &'static [&'static str] {
        match self {
            Self::StatefulSet => &["data-ledger-0"],
            Self::Replicated => &["data-ledger-0", "data-ledger-1", "journal-ledger-0", "journal-ledger-1"],
            Self::Deployment => &["data"],
        }
    }
}

/// The state of `csi-gate` on a cluster's node.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Gate {
    Working,
    /// The watchdog runs only once a scenario starts it.
    WithoutWatchdog,
    /// The kubelet calls the driver itself. The cluster is set up for `fencing: unmount`.
    Absent,
}

impl Gate {
    /// The socket that the kubelet calls.
    fn endpoint(self) -> &'static str {
        if self == Self::Absent { fake_csi::DRIVER_SOCKET } else { fake_csi::GATE_SOCKET }
    }
}

/// Tidegate's servers.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Servers {
    Single,
    /// One in each provider, which share an etcd.
    OnEtcd,
    /// One cell in each provider, with an etcd as their global store.
    Cells,
}

#[derive(Debug, Clone, Copy)]
struct ClusterPlan {
    name: &'static str,
    region: &'static str,
    /// The last octet of its address. Its pods get the next fifty.
    last: u8,
    gate: Gate,
}

impl ClusterPlan {
    fn witness(self, network: &Network) -> SocketAddr {
        (network.address(self.last), 8403).into()
    }
}

/// The clusters and the configuration of one deployment. The workload starts in the first cluster.
#[derive(Debug, Clone, Copy)]
struct Setup {
    clusters: [ClusterPlan; 2],
    workload: Workload,
    /// Keys of the Placement's `volumes`.
    schedule: &'static str,
    /// The backup location's bucket and its region.
    bucket: (&'static str, &'static str),
    snapshots: bool,
    servers: Servers,
    programs: Programs,
}

const GERMANY: ClusterPlan = ClusterPlan { name: "aws-de-1", region: SOURCE, last: 100, gate: Gate::Working };
const NETHERLANDS: ClusterPlan = ClusterPlan { name: "gcp-nl-1", region: RECEIVER, last: 170, gate: Gate::Working };
const TWO_PROVIDERS: Setup = Setup {
    clusters: [GERMANY, NETHERLANDS],
    workload: Workload::StatefulSet,
    schedule: "backupEvery: 4s, failoverAfter: 5s, lossMax: 60s",
    bucket: (BUCKET, RECEIVER),
    snapshots: false,
    servers: Servers::Single,
    programs: Programs::Fake,
};
const ONE_PROVIDER: Setup = Setup {
    clusters: [ClusterPlan { name: "gcp-us-1", region: "gcp/us-east4", ..GERMANY }, NETHERLANDS],
    workload: Workload::Deployment,
    schedule: "backupEvery: 1h, failoverAfter: 10min, lossMax: 2h",
    ..TWO_PROVIDERS
};

impl Setup {
    /// Limit of a wait that includes Velero's work.
    fn timeout(&self) -> Duration {
        if self.programs == Programs::Real { REAL_TIMEOUT } else { TIMEOUT }
    }

    /// The fleet without its clusters, whose addresses are not known yet.
    fn fleet(&self) -> Result<FleetConfig> {
        let mut config = two_regions(&[APP.to_owned()], 50)?;
        config.keep_demand = true;
        let fleet = &mut config.fleet;
        fleet.endpoints.clear();
        for region in &mut fleet.regions {
            region.vantage_only = self.clusters.iter().all(|cluster| cluster.region != region.name.to_string());
        }
        let countries = ["DE", "NL", "US"].map(Jurisdiction::new).into_iter();
        fleet.classes[0].permitted = Permitted::Only(countries.collect::<Result<_, _>>()?);
        (fleet.rules.settle, fleet.rules.min_serving_regions) = (Millis(3_000), 1);
        Ok(config)
    }

    /// The Cluster and Placement documents.
    fn documents(&self, network: &Network) -> String {
        let snapshots = format!(", snapshots: {{ class: {} }}", cluster::SNAPSHOT_CLASS_NAME);
        let snapshots = if self.snapshots { &snapshots } else { "" };
        let mut fleet = FleetBuilder::default();
        for plan in self.clusters {
            let (region, witness) = (plan.region, plan.witness(network));
            let spec = format!("region: {region}, podsMax: 10, reach: pods, witness: 'https://{witness}'{snapshots}");
            fleet.document("Cluster", plan.name, format!("{{ {spec} }}"));
        }
        let (key, schedule, (bucket, region), lease) =
            (self.workload.key(), self.schedule, self.bucket, LEASE.as_secs());
        let replicas = self.workload.replicas();
        let location = format!("{{ name: {LOCATION_NAME}, bucket: {bucket}, regions: [{region}] }}");
        let spec = format!(
            "\n  target: {{ namespace: payroll, {key}: {APP}, service: {APP} }}\n  \
             perPod: 100 rps\n  scaledBy: tidegate\n  replicas: {replicas}\n  \
             volumes: {{ backupLocation: {location}, {schedule}, lease: {lease}s }}"
        );
        fleet.document("Placement", &format!("payroll/{APP}"), spec);
        fleet.text()
    }
}

/// The reason why this machine cannot run the volume scenarios, if there is one.
#[must_use]
pub fn unsupported() -> Option<String> {
    real_node::unsupported().or_else(|| crate::seaweedfs::program().err().map(|error| error.to_string()))
}

/// Whether the programs that the volume scenarios need are installed.
#[must_use]
pub fn is_installed() -> bool {
    real_node::is_installed() && crate::seaweedfs::program().is_ok()
}

/// Runs `wanted`, and fails if this machine cannot. With `untimed`, a missed time target is only printed.
pub(crate) async fn run(
    wanted: &[VolumeScenario],
    options: &DeploymentOptions,
    untimed: bool,
    timeline: &Timeline,
) -> Result<()> {
    let (faults, stories): (Vec<_>, Vec<_>) = wanted.iter().partition(|scenario| **scenario == VolumeScenario::Faults);
    for (setup, folder, own) in [(TWO_PROVIDERS, "two-providers", stories), (ONE_PROVIDER, "one-provider", faults)] {
        let Some(first) = own.first().map(|scenario: &VolumeScenario| scenario.name()) else { continue };
        let on_loopback = options.loopback.then(|| "real pods need network namespaces".to_owned());
        if let Some(reason) = on_loopback.or_else(unsupported) {
            bail!("{first} cannot run here: {reason}");
        }
        timeline
            .title("Tidegate", "Kubernetes, the pods, the proxy and S3 are real. Velero and the CSI driver are fakes.");
        let runs = options.runs.join(FOLDER).join(folder);
        let mut testbed = VolumeTestbed::start(setup, DeploymentOptions { runs, ..options.clone() }, timeline).await?;
        for scenario in own {
            timeline.title(scenario.name(), scenario.headline());
            let mut row = testbed.run(scenario, untimed).await;
            row.name = scenario.name().to_owned();
            crate::raw::write_json(Some(&scenario.file(&options.runs)), &row)?;
        }
        testbed.close().await;
    }
    Ok(())
}

impl VolumeTestbed<'_> {
    async fn run(&mut self, scenario: VolumeScenario, untimed: bool) -> ScenarioRow {
        let result = match scenario {
            VolumeScenario::Move => self.planned_move(untimed).await,
            VolumeScenario::Failover => self.failover().await,
            VolumeScenario::Faults => self.faults().await,
        };
        let mut row = ScenarioRow { violations: self.tidegate.unexpected_exits(&[]), ..ScenarioRow::default() };
        match result {
            Ok(measures) => row.measures.volumes = Some(measures),
            Err(error) => {
                self.timeline.log(Icon::Failed, &format!("{error:#}\n{}", self.diagnostics().await));
                row.violations.push(format!("{error:#}"));
            }
        }
        row.violations.extend(self.take_violations());
        row
    }
}

/// One row per scenario that has a file under `runs`.
pub(crate) fn rows(runs: &Path) -> Result<Vec<ScenarioRow>> {
    let read =
        |path: PathBuf| serde_json::from_slice(&std::fs::read(&path)?).with_context(|| path.display().to_string());
    VolumeScenario::ALL.into_iter().map(|scenario| scenario.file(runs)).filter(|path| path.exists()).map(read).collect()
}
