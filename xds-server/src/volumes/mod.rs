//! Managed volumes: the I/O around the state machine of `tidegate-volumes`.
//!
//! Each workload has a record in the global store, which names the cluster that holds its volumes. Every server reads
//! it continually, because each routes traffic to that holder and sends orders to the cluster agents that are connected
//! to it. Only the leader starts or advances a move. It writes under the workload's lock, so that a server that still
//! takes itself for the leader cannot advance the same move.

mod gates;
mod holders;
mod leases;
mod metrics;
mod outlook;
pub(crate) mod render;
pub(crate) mod unlisted;
mod worker;

use crate::runtime::lock_task::{Contender, LockTask};
use crate::runtime::{InputSender, ModelWatch, clock, lock};
use gates::Gates;
use std::collections::BTreeMap;
use std::fmt::Debug;
use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant};
use tidegate_api::{ApiError, Code};
use tidegate_controller::{Input, Model, Now};
use tidegate_domain::{DeploymentName, Fleet, Name, PoolKey};
use tidegate_global::GlobalStore;
use tidegate_proto::v1::WorkloadReport;
use tidegate_volumes::{Facts, LOCK_PREFIX, Request, VolumeRecord};
use tokio::sync::watch;
use tokio::task::JoinError;
use tokio_util::task::AbortOnDropHandle;
use worker::Worker;

/// Interval between checks for added and removed workloads.
const CONFIGURATION_INTERVAL: Duration = Duration::from_millis(250);

/// The records by workload, as this server last read them.
pub(crate) type Records = BTreeMap<DeploymentName, Arc<VolumeRecord>>;

/// The result of a worker's last step.
#[derive(Debug, Clone, Default)]
struct Status {
    blocked: Option<String>,
    /// Identifies the migration that was in progress before the step.
    migration_began_ms: Option<i64>,
    /// Why the record cannot be read or written.
    store_error: Option<String>,
}

impl Status {
    /// Why the workload is blocked, if the step still describes `record`. A request or another server may have begun a
    /// migration since, and the blocker that this overcomes must not be shown as its own.
    fn blocker(&self, record: Option<&VolumeRecord>) -> Option<String> {
        if self.migration_began_ms == migration_began_ms(record) { self.blocked.clone() } else { None }
    }
}

fn migration_began_ms(record: Option<&VolumeRecord>) -> Option<i64> {
    Some(record?.migration.as_ref()?.began_ms)
}

/// The cluster agents' reports on workloads.
pub(crate) trait WorkloadReports: Debug + Send + Sync {
    /// A pool's report, if its agent is connected and has sent one.
    fn live(&self, pool: &PoolKey) -> Option<WorkloadReport>;
    /// A pool's last report, however old it is.
    fn last_known(&self, pool: &PoolKey) -> Option<WorkloadReport>;
}

/// The server components that managed volumes depend on.
#[derive(Debug, Clone)]
pub(crate) struct VolumeDependencies {
    /// Holds the records and the locks.
    pub(crate) global: Arc<dyn GlobalStore>,
    /// The owner's name in locks.
    pub(crate) server_name: String,
    pub(crate) model: ModelWatch,
    pub(crate) inputs: InputSender,
    pub(crate) reports: Arc<dyn WorkloadReports>,
    pub(crate) gates: Arc<Gates>,
}

impl VolumeDependencies {
    /// The coordinator's inputs for a workload, or `None` if `model` does not have it.
    fn facts(&self, model: &Model, workload: &DeploymentName, incarnation: u64) -> Option<Facts> {
        let report = |cluster: &Name| self.reports.live(&(cluster.clone(), workload.clone()));
        let now = || Now { mono: clock::boot_time(), wall: clock::wall() };
        let mut facts = model.volume_facts(workload, report, incarnation, now)?;
        for (name, cluster) in &mut facts.clusters {
            let Some(volumes) = cluster.report.as_ref().and_then(|report| report.volumes.as_ref()) else { continue };
            let pod_nodes = volumes.restore_nodes.iter().flat_map(|nodes| &nodes.pod_nodes);
            cluster.gates = self.gates.problems(name, pod_nodes.chain(&volumes.writer_nodes), Instant::now());
        }
        Some(facts)
    }
}

/// The workers' results, which the API and the cluster agents' streams read.
#[derive(Debug, Default)]
struct Observed {
    records: watch::Sender<Records>,
    statuses: Mutex<BTreeMap<DeploymentName, Status>>,
}

impl Observed {
    /// Sets a workload's record. Readers are woken only if it has changed.
    fn publish(&self, workload: &DeploymentName, record: Option<&VolumeRecord>) {
        self.records.send_if_modified(|all| {
            if all.get(workload).map(Arc::as_ref) == record {
                return false;
            }
            match record {
                Some(record) => all.insert(workload.clone(), Arc::new(record.clone())),
                None => all.remove(workload),
            };
            true
        });
    }
}

/// The managed volumes of all workloads.
#[derive(Debug)]
pub(crate) struct Volumes {
    deps: VolumeDependencies,
    observed: Arc<Observed>,
    workers: Mutex<BTreeMap<DeploymentName, LockTask<Worker>>>,
}

impl Volumes {
    /// Starts nothing until [`Self::run`].
    pub(crate) fn new(deps: VolumeDependencies) -> Self {
        Self { deps, observed: Arc::default(), workers: Mutex::default() }
    }

    pub(crate) fn records(&self) -> watch::Receiver<Records> {
        self.observed.records.subscribe()
    }

    #[cfg(test)]
    pub(crate) fn publish(&self, workload: &DeploymentName, record: Option<&VolumeRecord>) {
        self.observed.publish(workload, record);
    }

    /// The reason why the workload `NAMESPACE/NAME` is blocked.
    pub(crate) fn blocker(&self, workload: &str) -> Option<String> {
        let records = self.observed.records.borrow();
        let statuses = lock(&self.observed.statuses);
        let (name, status) = statuses.iter().find(|(name, _)| name.to_string() == workload)?;
        status.blocker(records.get(name).map(Arc::as_ref))
    }

    /// Describes each move that would be left half done if `new` replaced `old`.
    pub(crate) fn interrupted_moves(&self, old: &Fleet, new: &Fleet) -> Vec<String> {
        let describe = |workload| {
            let record = self.observed.records.borrow().get(workload).cloned()?;
            let to = &record.migration.as_ref()?.to;
            Some(format!(
                "the volumes of {workload} are moving to {to}; without `volumes` the move stops, which can leave it \
                 without pods. Wait for the move, or end it with `tidegate migrate {workload} --abort --reason WHY`"
            ))
        };
        let removed = managed(old).filter(|workload| !managed(new).any(|kept| kept == *workload));
        removed.filter_map(describe).collect()
    }

    /// Carries out an operator's request, or with `dry_run` only checks it. Returns the resulting record.
    pub(crate) async fn request(
        &self,
        workload: &DeploymentName,
        request: &Request,
        dry_run: bool,
    ) -> Result<(VolumeRecord, Facts), Box<ApiError>> {
        let task = lock(&self.workers).get(workload).cloned().ok_or_else(|| {
            let why = format!("the volumes of `{}` are not managed", workload.to_string().escape_debug());
            ApiError::new(Code::NotFound, why, "`tidegate volumes` lists the workloads")
        })?;
        let request = request.clone();
        let done = task.call(move |worker, contender| worker.request(contender, &request, dry_run)).await;
        done.map_err(|error| ApiError::new(Code::Internal, error.to_string(), "check the server log"))?
    }

    /// Runs a worker for each configured workload, and tells the controller which cluster holds each one's volumes.
    pub(crate) async fn run(self: Arc<Self>) -> anyhow::Result<()> {
        let mut tasks = BTreeMap::new();
        let mut records = self.records();
        let mut sent = BTreeMap::new();
        loop {
            let model = self.deps.model.latest();
            let configured: Vec<_> = model.iter().flat_map(|model| managed(&model.fleet)).collect();
            tasks.retain(|name, _| configured.contains(&name));
            lock(&self.workers).retain(|name, _| configured.contains(&name));
            for name in configured {
                tasks.entry(name.clone()).or_insert_with(|| self.start_worker(name));
            }
            anyhow::ensure!(!tasks.values().any(AbortOnDropHandle::is_finished), "a volume coordinator has failed");
            let holders = holders::holders(&records.borrow_and_update(), model.as_deref(), clock::wall());
            if holders != sent {
                sent.clone_from(&holders);
                self.deps.inputs.send(Input::Volumes(holders)).await?;
            }
            let _ = tokio::time::timeout(CONFIGURATION_INTERVAL, records.changed()).await;
        }
    }

    fn start_worker(&self, workload: &DeploymentName) -> AbortOnDropHandle<JoinError> {
        let lock_name = format!("{LOCK_PREFIX}{workload}");
        let contender = Contender::new(Arc::clone(&self.deps.global), &lock_name, &self.deps.server_name);
        let worker = Worker::new(workload.clone(), self.deps.clone(), Arc::clone(&self.observed));
        let task = LockTask::new(contender, worker);
        lock(&self.workers).insert(workload.clone(), task.clone());
        AbortOnDropHandle::new(tokio::spawn(task.run()))
    }
}

/// The workloads whose volumes `fleet` manages.
fn managed(fleet: &Fleet) -> impl Iterator<Item = &DeploymentName> {
    fleet.kubernetes.placements.iter().filter(|p| p.volumes.is_some()).map(|p| &p.deployment)
}

#[cfg(test)]
mod tests {
    use super::*;
    use tidegate_volumes::{Cause, Migration};

    fn failing_over(began_ms: i64) -> VolumeRecord {
        let migration = Migration {
            from: "de".to_owned(),
            to: "nl".to_owned(),
            cause: Cause::Outage,
            loss_max_ms: Some(1),
            attestation: None,
            snapshots: false,
            began_ms,
            stopped_ms: None,
            fenced_ms: None,
            source: None,
            is_retry: false,
            failed_backups: Vec::new(),
            loss_ms: None,
            copy_ms: 0,
        };
        VolumeRecord { migration: Some(migration), ..VolumeRecord::default() }
    }

    #[test]
    fn blocker_is_not_shown_for_a_migration_that_began_after_its_step() {
        for before in [VolumeRecord::default(), failing_over(1)] {
            let status = Status {
                blocked: Some("too much loss".to_owned()),
                migration_began_ms: migration_began_ms(Some(&before)),
                store_error: None,
            };
            assert_eq!(status.blocker(Some(&before)), status.blocked);
            assert_eq!(status.blocker(Some(&failing_over(2))), None);
        }
    }
}
