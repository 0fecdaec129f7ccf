//! Managed volumes. Every server follows each workload's record, so that it knows the holder and can grant leases. The
//! leader also changes the record, under the workload's migration lock.

mod leases;
pub(crate) mod metrics;
pub(crate) mod render;
mod worker;

pub(crate) use leases::service;

use crate::app::App;
use crate::runtime::lock;
use std::collections::BTreeMap;
use std::sync::{Arc, Mutex};
use std::time::Duration;
use tidegate_api::{ApiError, Code};
use tidegate_controller::{Input, VolumeHolder};
use tidegate_domain::{DeploymentName, Fleet};
use tidegate_volumes::{Facts, Request, VolumeRecord};
use tokio::sync::watch;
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
    /// Why the record cannot be read or written.
    store_error: Option<String>,
}

#[derive(Debug, Default)]
pub(crate) struct Volumes {
    records: watch::Sender<Records>,
    statuses: Mutex<BTreeMap<DeploymentName, Status>>,
    workers: Mutex<BTreeMap<DeploymentName, Arc<Mutex<Worker>>>>,
}

impl Volumes {
    pub(crate) fn records(&self) -> watch::Receiver<Records> {
        self.records.subscribe()
    }

    /// What blocks the workload `NAMESPACE/NAME`.
    pub(crate) fn blocker(&self, workload: &str) -> Option<String> {
        lock(&self.statuses).iter().find(|(name, _)| name.to_string() == workload)?.1.blocked.clone()
    }

    /// Describes each move that would be left half done if `new` replaced `old`.
    pub(crate) fn interrupted_moves(&self, old: &Fleet, new: &Fleet) -> Vec<String> {
        let describe = |workload| {
            let to = self.records.borrow().get(workload)?.migration.as_ref()?.to.clone();
            Some(format!(
                "the volumes of {workload} are moving to {to}; without `volumes` the move stops, which can leave it \
                 without pods. Wait for the move, or end it with `tidegate migrate {workload} --abort --reason WHY`"
            ))
        };
        managed(old).filter(|workload| !managed(new).any(|kept| kept == *workload)).filter_map(describe).collect()
    }

    pub(crate) fn publish(&self, workload: &DeploymentName, record: Option<&VolumeRecord>) {
        self.records.send_if_modified(|all| {
            let changed = all.get(workload).map(Arc::as_ref) != record;
            match record.filter(|_| changed) {
                Some(record) => drop(all.insert(workload.clone(), Arc::new(record.clone()))),
                None if changed => drop(all.remove(workload)),
                None => {}
            }
            changed
        });
    }
}

/// The workloads whose volumes `fleet` manages.
fn managed(fleet: &Fleet) -> impl Iterator<Item = &DeploymentName> {
    fleet.kubernetes.placements.iter().filter(|p| p.volumes.is_some()).map(|p| &p.deployment)
}

/// Carries out an operator's request, or with `dry_run` only checks it. Returns the resulting record.
pub(crate) async fn request(
    app: &Arc<App>,
    workload: &DeploymentName,
    request: &Request,
    dry_run: bool,
) -> Result<(VolumeRecord, Facts), Box<ApiError>> {
    let worker = lock(&app.volumes.workers).get(workload).cloned().ok_or_else(|| {
        let why = format!("the volumes of `{}` are not managed", workload.to_string().escape_debug());
        ApiError::new(Code::NotFound, why, "`tidegate volumes` lists the workloads")
    })?;
    let app = Arc::clone(app);
    let request = request.clone();
    let done = tokio::task::spawn_blocking(move || lock(&worker).request(&app, &request, dry_run)).await;
    done.map_err(|error| ApiError::new(Code::Internal, error.to_string(), "check the server log"))?
}

/// Runs a worker for each configured workload, and passes the holders to the controller.
pub(crate) async fn run(app: Arc<App>) -> anyhow::Result<()> {
    let mut tasks = BTreeMap::new();
    let mut records = app.volumes.records();
    let mut sent = BTreeMap::new();
    loop {
        let model = app.model.load_full();
        let configured: Vec<_> = model.iter().flat_map(|model| managed(&model.fleet)).collect();
        tasks.retain(|name, _| configured.contains(&name));
        lock(&app.volumes.workers).retain(|name, _| configured.contains(&name));
        for name in configured {
            tasks.entry(name.clone()).or_insert_with(|| {
                let worker = Arc::new(Mutex::new(Worker::new(&app, name)));
                lock(&app.volumes.workers).insert(name.clone(), Arc::clone(&worker));
                AbortOnDropHandle::new(tokio::spawn(work(Arc::clone(&app), worker)))
            });
        }
        anyhow::ensure!(!tasks.values().any(AbortOnDropHandle::is_finished), "a volume coordinator has failed");
        let holder = |(name, record): (&DeploymentName, &Arc<VolumeRecord>)| {
            let cluster = record.holder.clone();
            let bytes = record.bytes();
            let stopped = record.is_stopped();
            (name.clone(), VolumeHolder { cluster, bytes, stopped })
        };
        let holders: BTreeMap<_, _> = records.borrow_and_update().iter().map(holder).collect();
        if holders != sent {
            sent.clone_from(&holders);
            app.inputs.send(Input::Volumes(holders)).await?;
        }
        let _ = tokio::time::timeout(CONFIGURATION_INTERVAL, records.changed()).await;
    }
}

async fn work(app: Arc<App>, worker: Arc<Mutex<Worker>>) {
    loop {
        let app = Arc::clone(&app);
        let worker = Arc::clone(&worker);
        let Ok(pause) = tokio::task::spawn_blocking(move || lock(&worker).tick(&app)).await else { return };
        tokio::time::sleep(pause).await;
    }
}
