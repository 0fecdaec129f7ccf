//! Two clusters, an S3 server and Tidegate, with the steps and checks that the volume scenarios share.

use super::app::Client;
use super::cluster::VolumeCluster;
use super::evidence::{History, Record, StepLog};
use super::objects::{VOLUME, text};
use super::s3::S3Server;
use super::{APP, BUCKET, FORBIDDEN_BUCKET, Servers, Setup, TIMEOUT, Workload, samples};
use crate::clock::now_ns;
use crate::deployment::{DeploymentOptions, TestDeployment};
use crate::fleet_dir;
use crate::schema::VolumeMeasures;
use crate::timeline::{Icon, Timeline};
use crate::topology::ControlPlane;
use crate::wait::until;
use anyhow::{Context, Result, bail, ensure};
use std::cell::RefCell;
use std::collections::BTreeSet;
use std::net::SocketAddr;
use std::path::PathBuf;
use tidegate_api::{Document, VolumeLine, Volumes};
use tokio::process::Command;

/// The last octet of the S3 server's address.
pub(super) const S3_ADDRESS: u8 = 230;
/// A file of random bytes beside the records.
pub(super) const ARCHIVE: &str = "archive";
const KUBERNETES_FILE: &str = "kubernetes.yaml";

pub(super) struct VolumeTestbed<'a> {
    pub setup: Setup,
    pub timeline: &'a Timeline,
    pub log: StepLog,
    violations: RefCell<Vec<String>>,
    pub clusters: [VolumeCluster; 2],
    pub s3: S3Server,
    pub tidegate: TestDeployment,
}

impl<'a> VolumeTestbed<'a> {
    /// Returns once the workload runs in the first cluster. Tidegate does not run yet.
    pub(super) async fn prepare(setup: Setup, options: DeploymentOptions, timeline: &'a Timeline) -> Result<Self> {
        let servers = if setup.servers == Servers::Single { ControlPlane::Single } else { ControlPlane::EachProvider };
        let options = DeploymentOptions { runs: options.runs, servers, subscribers: 0, ..DeploymentOptions::default() };
        let mut tidegate = TestDeployment::prepare(options, setup.fleet()?, timeline)?;
        ensure!(tidegate.network.name() != "loopback", "real pods need network namespaces, which could not be created");
        tidegate.topology.proxies.retain(|proxy| proxy.name == "edge");
        // With TLS, the edge accepts only a loopback admin address. It has a network namespace of its own.
        tidegate.topology.proxies[0].admin.set_ip([127, 0, 0, 1].into());
        tidegate.policy.push((KUBERNETES_FILE.to_owned(), setup.documents(&tidegate.network)));
        tidegate.secure(&setup.clusters.map(|plan| plan.name)).await?;
        let log = StepLog::create(&tidegate.options.runs.join("steps.jsonl"))?;
        let s3 =
            S3Server::start(tidegate.cluster_host("s3", S3_ADDRESS)?, &tidegate.paths, &[BUCKET, FORBIDDEN_BUCKET]);
        let s3 = s3.await?;
        let [first, second] = setup.clusters.map(|plan| VolumeCluster::start(&tidegate, &setup, plan, &s3.url, &log));
        let clusters: [VolumeCluster; 2] = tokio::try_join!(first, second)?.into();
        clusters[0].scale(setup.workload.replicas()).await?;
        clusters[0].ready_pod().await?;
        let volumes = clusters[0].volumes().await?;
        for volume in &volumes {
            let archive: Vec<u8> = (0..1 << 18).flat_map(|_| rand::random::<u64>().to_le_bytes()).collect();
            std::fs::write(volume.join(ARCHIVE), archive)?;
        }
        if setup.workload == Workload::Replicated {
            samples::create(&volumes[0]).await?;
        }
        timeline.note(&format!("`{APP}` runs in {}, before Tidegate starts", setup.clusters[0].name));
        Ok(Self { setup, timeline, log, violations: RefCell::default(), clusters, s3, tidegate })
    }

    /// Returns once the workload runs in the first cluster, and Tidegate has taken it over and backed it up.
    pub(super) async fn start(setup: Setup, options: DeploymentOptions, timeline: &'a Timeline) -> Result<Self> {
        let mut this = Self::prepare(setup, options, timeline).await?;
        let tidegate = &mut this.tidegate;
        for own in &this.clusters {
            tidegate.attach_with_witness(&own.cluster, own.plan.witness(&tidegate.network))?;
        }
        match setup.servers {
            Servers::Single | Servers::OnEtcd => tidegate.start_without_load(timeline).await?,
            Servers::Cells => tidegate.start_cells_without_load().await?,
        }
        if let Err(error) = this.await_status("the first backup", |status| status.backup.is_some()).await {
            bail!("{error:#}\n{}", this.diagnostics().await);
        }
        Ok(this)
    }

    pub(super) async fn close(self) {
        self.tidegate.close().await;
    }

    pub(super) fn check(&self, claim: &str, holds: bool) {
        self.timeline.log(if holds { Icon::Passed } else { Icon::Failed }, claim);
        if !holds {
            self.violations.borrow_mut().push(format!("not true: {claim}"));
        }
    }

    /// Checks that `result` is an error with all of `fragments`.
    pub(super) fn check_error(&self, result: Result<String>, fragments: &[&str]) {
        let error = result.err().map(|error| format!("{error:#}")).unwrap_or_default();
        let holds = fragments.iter().all(|fragment| error.contains(fragment));
        let found = if holds { String::new() } else { format!("; it is {error:?}") };
        self.check(&format!("it fails, and the error has {fragments:?}{found}"), holds);
    }

    pub(super) fn take_violations(&self) -> Vec<String> {
        self.violations.take()
    }

    /// Starts a client whose requests go through the edge proxy.
    pub(super) fn client(&self, name: &str) -> Result<Client> {
        self.client_of(name, self.tidegate.topology.proxy("edge").context("no edge")?.address)
    }

    pub(super) fn client_of(&self, name: &str, to: SocketAddr) -> Result<Client> {
        Client::start(name, to, &self.tidegate.topology.host, APP)
    }

    /// Runs `tidegate`. If it fails, the error has all its output.
    pub(super) async fn cli(&self, args: &[&str]) -> Result<String> {
        let apis = self.tidegate.topology.servers.iter().map(|server| server.api);
        let mut command = Command::from(self.tidegate.paths.cli(apis, &self.tidegate.secrets.token_file)?);
        command.args(args);
        let done = tokio::time::timeout(self.setup.timeout(), command.kill_on_drop(true).output())
            .await
            .context("`tidegate` hangs")??;
        let printed = String::from_utf8_lossy(&[done.stderr, done.stdout].concat()).into_owned();
        // A dry run that would change something exits with 3.
        ensure!(done.status.code() == Some(if args.contains(&"--dry-run") { 3 } else { 0 }), "{printed}");
        Ok(printed)
    }

    /// Runs `tidegate`, and prints the command and its output.
    pub(super) async fn show(&self, args: &[&str]) -> Result<String> {
        self.timeline.log(Icon::Act, &format!("tidegate {}", args.join(" ")));
        let result = self.cli(args).await;
        self.timeline.block(&result.as_ref().map_or_else(ToString::to_string, Clone::clone));
        result
    }

    pub(super) async fn migrate(&self, to: usize, flags: &[&str]) -> Result<String> {
        let (workload, to) = (format!("payroll/{APP}"), self.setup.clusters[to].name);
        self.show(&[&["migrate", &workload, "--to", to, "--reason", "demo"], flags].concat()).await
    }

    /// Waits until Tidegate would accept a move to cluster `to`, or with `wanted` false, refuse it.
    pub(super) async fn await_movable(&self, to: usize, wanted: bool) -> Result<()> {
        let args = ["migrate", "payroll/ledger", "--to", self.setup.clusters[to].name, "--reason", "demo", "--dry-run"];
        until("the agents report the change", self.setup.timeout(), || async {
            let result = self.cli(&args).await;
            ensure!(result.is_ok() == wanted, "{result:?}");
            Ok(())
        })
        .await
    }

    pub(super) async fn status(&self) -> Result<VolumeLine> {
        self.tidegate.server.get::<Volumes>("/v1/volumes").await?.volumes.pop().context("no workload has volumes")
    }

    pub(super) async fn await_status(&self, what: &str, holds: impl Fn(&VolumeLine) -> bool) -> Result<VolumeLine> {
        until(what, self.setup.timeout(), || async {
            let status = self.status().await?;
            ensure!(holds(&status), "{status:?}");
            Ok(status)
        })
        .await
    }

    /// Waits until cluster `i` is the holder and no move is under way.
    pub(super) async fn await_serving(&self, i: usize) -> Result<VolumeLine> {
        self.await_status(&format!("{} serves", self.setup.clusters[i].name), |status| self.is_serving(status, i)).await
    }

    pub(super) fn is_serving(&self, status: &VolumeLine, i: usize) -> bool {
        status.phase == "serving" && status.holder.as_deref() == Some(self.setup.clusters[i].name)
    }

    /// The index of the holder, and that of the other cluster.
    pub(super) async fn holder_and_other(&self) -> Result<(usize, usize)> {
        let is_first = self.status().await?.holder.as_deref() == Some(self.setup.clusters[0].name);
        Ok(if is_first { (0, 1) } else { (1, 0) })
    }

    /// Submits the configuration of `setup`.
    pub(super) async fn reload(&self, setup: Setup) -> Result<()> {
        let mut policy = self.tidegate.policy.clone();
        policy.retain(|(path, _)| path != KUBERNETES_FILE);
        policy.push((KUBERNETES_FILE.to_owned(), setup.documents(&self.tidegate.network)));
        let documents = fleet_dir::documents(&self.tidegate.fleet, &policy)?;
        let documents = documents.into_iter().map(|(name, text)| Document { name, text }).collect();
        self.tidegate.server.reload(documents, "demo").await.map(drop)
    }

    pub(super) async fn kill_server(&mut self) {
        self.tidegate.kill(&[self.tidegate.topology.servers[0].name.clone()]).await;
    }

    pub(super) fn restart_server(&mut self) -> Result<()> {
        self.tidegate.restart(&[self.tidegate.topology.servers[0].name.clone()])
    }

    /// Waits until cluster `i` takes the client's writes, and has put a new record into each of its volumes.
    pub(super) async fn await_writes(&self, client: &Client, i: usize) -> Result<()> {
        let since_ns = now_ns();
        client.await_writes(self.setup.clusters[i].name).await?;
        until("every pod writes", TIMEOUT, || async {
            for volume in self.clusters[i].volumes().await? {
                let last = History::read(&volume)?.records.pop();
                let is_new = last.as_ref().is_some_and(|record| record.written_ns > since_ns);
                ensure!(is_new, "the last record in {} is {last:?}", volume.display());
            }
            Ok(())
        })
        .await
    }

    /// The IDs of the `acknowledged` records that `volumes` lack. Each must be in every volume of one pod.
    pub(super) fn lost_records(&self, acknowledged: &[Record], volumes: &[PathBuf]) -> Result<BTreeSet<String>> {
        let mut lost = BTreeSet::new();
        for same_mount in volumes.chunks(self.setup.workload.replicas()) {
            let missing = History::read_all(same_mount)?.missing(acknowledged);
            lost.extend(missing.into_iter().map(|record| record.id.clone()));
        }
        Ok(lost)
    }

    /// Waits until cluster `i` takes the client's writes, and checks that its volumes have every acknowledged record.
    pub(super) async fn check_nothing_lost(&self, client: &Client, i: usize) -> Result<VolumeMeasures> {
        let name = self.setup.clusters[i].name;
        self.await_writes(client, i).await?;
        let acknowledged = client.acknowledged();
        let lost = self.lost_records(&acknowledged, &self.clusters[i].volumes().await?)?.len();
        let (all, found) = (acknowledged.len(), acknowledged.len() - lost);
        self.check(&format!("{found} of {all} acknowledged records are in {name}'s volumes"), lost == 0);
        Ok(VolumeMeasures { acknowledged_records: all, lost_records: lost, ..VolumeMeasures::default() })
    }

    /// Checks that each volume of cluster `to` begins with all that its counterpart among `old` has.
    pub(super) async fn check_checksums(&self, old: &[PathBuf], to: usize) -> Result<()> {
        let new = self.clusters[to].volumes().await?;
        for (old, new) in old.iter().zip(&new) {
            for file in [super::app::RECORDS, ARCHIVE] {
                let (before, mut after) = (std::fs::read(old.join(file))?, std::fs::read(new.join(file))?);
                after.truncate(before.len());
                let ([was, is], bytes) = ([&before, &after].map(|bytes| crate::sha256_hex(bytes)), before.len());
                let claim = format!(
                    "SHA-256 of the {bytes} bytes of `{file}`: {was:.12} at the source, {is:.12} at the target"
                );
                self.check(&claim, was == is && old != new);
            }
        }
        Ok(())
    }

    /// Checks that cluster `i` still has the volumes in `dirs`, and is not about to delete them.
    pub(super) async fn check_kept(&self, i: usize, dirs: &[PathBuf]) -> Result<()> {
        let volumes = self.clusters[i].objects.list(VOLUME, "").await?;
        let is_kept = |dir: &PathBuf| {
            let volume = volumes.iter().find(|volume| dir.ends_with(text(volume, "/spec/csi/volumeHandle")));
            let is_safe = volume.is_some_and(|volume| {
                volume["status"]["phase"] == "Bound" || volume["spec"]["persistentVolumeReclaimPolicy"] == "Retain"
            });
            is_safe && dir.join(ARCHIVE).exists()
        };
        self.check(&format!("{} still has its old volumes", self.setup.clusters[i].name), dirs.iter().all(is_kept));
        Ok(())
    }
}
