//! Carries out a workload's [`VolumeOrder`]: the seal, the marks on its claims, the fence, and then the backup or
//! restore.
//!
//! The *seal* is the newest order that this cluster has seen, stored in a Lease. Older orders are ignored. The *marks*
//! are a label that names a claim's workload, and an annotation with the epoch under which it may be written.
//!
//! Each pass reads the objects from the API and takes the next step, so a restarted agent continues where it stopped.

mod admission;
mod api;
mod backups;
mod last_node;
mod nodes;
mod proof;
mod restore;
mod seal;
mod snapshots;
mod unmount;
mod velero;

pub use seal::SealError;

use crate::capacity::Capacity;
use crate::claims::{Claim, Storage, Volume};
use crate::client::Client;
use crate::cluster::{Cluster, VolumeSettings, has_view};
use crate::mounts::Mounts;
use crate::object::Projection;
use crate::pods::Pod;
use crate::problems::shorten;
use crate::scalable::Workload;
use crate::store::ListState;
use crate::watch::Watch;
use api::{Api, Result, StepError, fail};
use arc_swap::ArcSwapOption;
use backups::Backup;
use serde_json::json;
use std::sync::Arc;
use std::time::{Duration, Instant};
use tidegate_proto::v1::task_report::State;
use tidegate_proto::v1::volume_order::Task;
use tidegate_proto::v1::{BackupTask, BucketAddress, FenceStep, TaskReport, VolumeClaim, VolumeOrder, VolumeReport};
use tidegate_volumes::marks::{EPOCH_ANNOTATION, WORKLOAD_LABEL};
use tokio::sync::{Notify, watch};
use tokio_util::task::AbortOnDropHandle;
use unmount::{FenceView, Fencer, fence_step};
use velero::Access;

/// A running task is polled after a fiftieth of its age, within these limits.
const POLL_MIN: Duration = Duration::from_millis(100);
const POLL_MAX: Duration = Duration::from_secs(1);
/// Once all data is copied, Velero ends the task within seconds, and the writers may be waiting for that.
const POLL_MAX_WHEN_COPIED: Duration = Duration::from_millis(250);
/// Also the time for which the backup location's check is reused.
const POLL_IDLE: Duration = Duration::from_secs(3);
/// A restarting API server is unavailable, and then refuses requests until its caches are filled.
const ERROR_GRACE: Duration = Duration::from_secs(10);
/// The most PersistentVolumes in a report.
const VOLUMES_REPORTED_MAX: usize = 16;
/// Google allows six snapshots of a persistent disk in an hour.
const GOOGLE_DISK_DRIVER: &str = "pd.csi.storage.gke.io";
const GOOGLE_SNAPSHOTS_PER_HOUR: u32 = 6;

/// The order, and the watched state on which it depends. A change starts a pass at once.
#[derive(Debug, Clone, Default, PartialEq)]
struct Input {
    order: VolumeOrder,
    /// `None` if the workload does not exist, or is not known yet.
    mounts: Option<Mounts>,
    /// Only compared, so that a change of a claim or its volume causes the claims to be marked again.
    claims: Vec<WatchedClaim>,
    /// Only compared, so that a restore begins as soon as Velero has synced its backup. Writes are paused until then.
    has_backup_to_restore: bool,
    /// The workload has no pods and wants none.
    stopped: bool,
    /// Everything above is from complete lists.
    listed: bool,
}

#[derive(Debug, Clone, PartialEq)]
struct WatchedClaim {
    claim: Arc<Claim>,
    /// Deleting the claim would delete its volume.
    needs_retain: bool,
}

#[derive(Debug, Clone, Default, PartialEq)]
struct Output {
    /// `None` until the API has answered.
    report: Option<VolumeReport>,
    /// The order whose seal and marks are in place.
    prepared: Option<VolumeOrder>,
}

/// Carries out the orders of one workload until it is dropped.
#[derive(Debug)]
pub(crate) struct Volumes {
    input: watch::Sender<Input>,
    output: watch::Receiver<Output>,
    context: Arc<Context>,
    task: Option<AbortOnDropHandle<()>>,
    publish: watch::Sender<Output>,
}

impl Volumes {
    pub(crate) fn new(cluster: &Cluster, namespace: &str, name: &str) -> Self {
        let context = Context {
            client: cluster.client.clone(),
            settings: cluster.settings.clone(),
            namespace: namespace.to_owned(),
            name: name.to_owned(),
            storage: Storage::watch(cluster, namespace),
            backups: cluster.watch(&cluster.settings.velero_namespace),
            node_agents: nodes::watch_node_agents(cluster),
            capacity: Arc::clone(&cluster.capacity),
            workload: ArcSwapOption::empty(),
            fence_view: ArcSwapOption::empty(),
            changed: Arc::clone(&cluster.changed),
        };
        let (publish, output) = watch::channel(Output::default());
        Self { input: watch::Sender::default(), output, context: Arc::new(context), task: None, publish }
    }

    /// Follows the nodes' volumes and the `pods` of `pod_group`, for as long as the order has a fence step.
    pub(crate) fn watch_fence(&self, cluster: &Cluster, order: &VolumeOrder, pod_group: &str, pods: &Watch<Pod>) {
        let is_needed = fence_step(order) != FenceStep::Unspecified;
        self.context.fence_view.store(is_needed.then(|| Arc::new(FenceView::new(cluster, pod_group, pods))));
    }

    /// `pods` counts the workload's pods; `None` unless they and the workload are being watched.
    pub(crate) fn update(&mut self, order: &VolumeOrder, workload: Option<Arc<Workload>>, pods: Option<u32>) {
        let storage = &self.context.storage;
        let mounts = workload.as_ref().map(|workload| workload.mounts.clone());
        let listed = pods.is_some() && storage.states().iter().all(|(_, state)| has_view(state));
        let claims = mounts.iter().flat_map(|mounts| storage.claims(mounts));
        let input = Input {
            order: order.clone(),
            claims: claims.map(|claim| WatchedClaim { needs_retain: storage.needs_retain(&claim), claim }).collect(),
            has_backup_to_restore: self.context.has_backup_to_restore(order),
            stopped: pods == Some(0) && workload.as_ref().is_some_and(|workload| workload.scalable.value == 0),
            listed,
            mounts,
        };
        self.context.workload.store(workload);
        self.input.send_if_modified(|current| {
            let is_changed = *current != input;
            *current = input;
            is_changed
        });
        self.task.get_or_insert_with(|| {
            let executor = Executor::new(Arc::clone(&self.context), self.publish.clone());
            AbortOnDropHandle::new(tokio::spawn(executor.run(self.input.subscribe())))
        });
    }

    /// The replica count of `order`, once it may be written.
    pub(crate) fn replicas(&self, order: &VolumeOrder) -> Option<u32> {
        let is_prepared = self.output.borrow().prepared.as_ref() == Some(order);
        if is_prepared { order.replicas } else { None }
    }

    pub(crate) fn report(&self, writer_nodes: Vec<String>) -> Option<VolumeReport> {
        let mut report = self.output.borrow().report.clone()?;
        for (kind, state) in self.context.storage.states() {
            if let ListState::Denied(verb) = state {
                report.problem = api::denied(verb, kind);
            }
        }
        Some(VolumeReport { writer_nodes, storage_classes: self.context.storage.class_names(), ..report })
    }
}

/// Everything that a step needs besides its input.
#[derive(Debug)]
struct Context {
    client: Client,
    settings: VolumeSettings,
    namespace: String,
    name: String,
    storage: Storage,
    backups: Arc<Watch<Backup>>,
    node_agents: Arc<Watch<Pod>>,
    capacity: Arc<ArcSwapOption<Capacity>>,
    workload: ArcSwapOption<Workload>,
    fence_view: ArcSwapOption<FenceView>,
    changed: Arc<Notify>,
}

impl std::fmt::Display for Context {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "{}/{}", self.namespace, self.name)
    }
}

fn running(message: String) -> TaskReport {
    TaskReport { message, ..TaskReport::default() }
}

fn done(claims: Vec<VolumeClaim>) -> TaskReport {
    TaskReport { state: State::Done.into(), claims, ..TaskReport::default() }
}

fn task_name(task: &Task) -> &str {
    match task {
        Task::Backup(task) => &task.name,
        Task::Restore(task) => &task.name,
    }
}

impl Context {
    fn claims_api(&self) -> Api<'_> {
        Api::new(&self.client, Claim::KIND, Some(&self.namespace))
    }

    fn volumes_api(&self) -> Api<'_> {
        Api::new(&self.client, Volume::KIND, None)
    }

    /// Bypasses the watch, which may not have delivered a claim that was just restored.
    async fn read_claims(&self, mounts: &Mounts) -> Result<Vec<Claim>> {
        let all = self.claims_api().list("").await?;
        Ok(all.iter().map(Claim::of).filter(|claim| mounts.contains(&claim.name)).collect())
    }

    /// Labels exactly the mounted claims, gives them their epoch and retains their volumes.
    async fn mark(&self, order: &VolumeOrder, mounts: &Mounts) -> Result<()> {
        // Only the holder, the cluster with the newest data, raises its claims to its epoch. While
        // a restore is under way its claims do not have that data yet, so they keep their epoch, or get 0.
        let is_holder = order.holder == self.settings.cluster;
        let is_restoring = matches!(order.task, Some(Task::Restore(_)));
        let epoch_min = if is_holder && !is_restoring { order.holder_epoch } else { 0 };
        let all: Vec<Claim> = self.claims_api().list("").await?.iter().map(Claim::of).collect();
        for claim in all.iter().filter(|claim| !claim.deleting) {
            if !mounts.contains(&claim.name) {
                // Backups select claims by the label, so a claim that is not mounted loses it. But `mounts` is also
                // empty if the workload is missing, and its claims keep the label then, so that they stay fenced.
                if !mounts.is_empty() && claim.has_label(WORKLOAD_LABEL, &self.name) {
                    let metadata = json!({"resourceVersion": claim.version, "labels": {WORKLOAD_LABEL: null}});
                    self.claims_api().patch(&claim.name, &json!({"metadata": metadata})).await?;
                }
                continue;
            }
            if let Some(other) = claim.other_workload(&self.name) {
                let fix = format!("give each workload its own claims, or remove the label {WORKLOAD_LABEL}");
                return fail(format!("claim {} is managed for workload {other}: {fix}", claim.name));
            }
            let epoch = claim.epoch.unwrap_or(0).max(epoch_min);
            if claim.epoch != Some(epoch) || !claim.has_label(WORKLOAD_LABEL, &self.name) {
                let metadata = json!({
                    "resourceVersion": claim.version,
                    "labels": {WORKLOAD_LABEL: self.name},
                    "annotations": {EPOCH_ANNOTATION: epoch.to_string()},
                });
                self.claims_api().patch(&claim.name, &json!({"metadata": metadata})).await?;
            }
            if self.storage.needs_retain(claim) {
                let patch = json!({"spec": {"persistentVolumeReclaimPolicy": "Retain"}});
                self.volumes_api().patch(&claim.volume, &patch).await?;
            }
        }
        Ok(())
    }

    async fn back_up(&self, order: &VolumeOrder, task: &BackupTask, mounts: &Mounts) -> Result<TaskReport> {
        let claims = self.read_claims(mounts).await?;
        let claims: Vec<_> = claims.iter().map(|claim| self.storage.report(claim, mounts)).collect();
        if claims.is_empty() {
            return fail(format!("{self} has no claims to back up: start it once, or remove `volumes`"));
        }
        for VolumeClaim { name, pinned: why_immovable, bound, .. } in &claims {
            if !why_immovable.is_empty() {
                return fail(format!("claim {name} {why_immovable}: change that, or remove `volumes`"));
            } else if !bound {
                let fix = format!("see `kubectl -n {} describe pvc {name}`", self.namespace);
                return fail(format!("claim {name} is not bound, so it cannot be backed up: {fix}"));
            }
        }
        if task.snapshots {
            self.take_snapshots(order, task, claims).await
        } else {
            self.velero_backup(order, task, claims).await
        }
    }
}

/// The last check of the backup location, and what it was compared with.
struct LocationCheck {
    backup_location: String,
    bucket: String,
    expected: Option<BucketAddress>,
    at: Instant,
}

struct Executor {
    context: Arc<Context>,
    publish: watch::Sender<Output>,
    output: Output,
    /// The input for which the claims have been marked.
    marked: Option<Input>,
    fencer: Fencer,
    location_checked: Option<LocationCheck>,
    /// Where the backup location pointed when it was last read.
    address: Option<BucketAddress>,
    /// The latest task's report. A result is final.
    task_report: TaskReport,
    task_started: Instant,
    failing_since: Option<Instant>,
    /// The recovery point that was the newest when old backups were last deleted.
    deleted_after: Option<String>,
}

impl Executor {
    fn new(context: Arc<Context>, publish: watch::Sender<Output>) -> Self {
        Self {
            context,
            publish,
            output: Output::default(),
            marked: None,
            fencer: Fencer::default(),
            location_checked: None,
            address: None,
            task_report: TaskReport::default(),
            task_started: Instant::now(),
            failing_since: None,
            deleted_after: None,
        }
    }

    async fn run(mut self, mut inputs: watch::Receiver<Input>) {
        loop {
            let input = inputs.borrow_and_update().clone();
            let result = self.pass(&input).await;
            let delay = self.conclude(result).min(self.fencer.poll_interval());
            self.survey(&input);
            self.publish();
            if let Ok(Err(_)) = tokio::time::timeout(delay, inputs.changed()).await {
                return;
            }
        }
    }

    /// Adds to the report what the watches show. It follows a failed pass too: a forbidden cluster that has lost the
    /// namespace, and so the agent's Role, may still have the volumes.
    fn survey(&mut self, input: &Input) {
        let Some(report) = &mut self.output.report else { return };
        let context = &self.context;
        let order = &input.order;
        report.backups = context.backup_inventory(order, &self.task_report.name);
        report.restore_nodes = context.restore_nodes(order);

        let mounts = input.mounts.clone().unwrap_or_default();
        let is_own = |name: &str| proof::is_own(name, order, &mounts);
        report.persistent_volumes = context.storage.volume_names(&context.namespace, is_own);
        report.persistent_volumes.truncate(VOLUMES_REPORTED_MAX);

        let is_google_disk = |watched: &WatchedClaim| context.storage.has_driver(&watched.claim, GOOGLE_DISK_DRIVER);
        let has_limit = input.claims.iter().any(is_google_disk);
        report.snapshots_per_hour = if has_limit { GOOGLE_SNAPSHOTS_PER_HOUR } else { 0 };
    }

    /// Deletes old backups, once for each new one. A failure must not hold up backups or moves, so it is only logged,
    /// and the next backup brings another attempt.
    async fn delete_outdated_backups(&mut self, order: &VolumeOrder) {
        let newest = order.recovery_points.first().cloned();
        if newest == self.deleted_after || !self.report().backup_problem.is_empty() {
            return;
        }
        let Some(names) = self.context.outdated_backups(order) else { return };
        self.deleted_after = newest;
        if let Err(error) = self.context.delete_backups(&names).await {
            tracing::warn!(workload = %self.context, %error, "cannot delete old backups");
        }
    }

    fn report(&mut self) -> &mut VolumeReport {
        self.output.report.get_or_insert_default()
    }

    fn publish(&self) {
        if *self.publish.borrow() != self.output {
            self.publish.send_replace(self.output.clone());
            self.context.changed.notify_one();
        }
    }

    /// Publishes after each step, because the coordinator or the scaling may be waiting for only that one.
    async fn pass(&mut self, input: &Input) -> Result<()> {
        let context = Arc::clone(&self.context);
        let order = &input.order;
        let seal = seal::store(&context.client, &context.namespace, &context.name, order).await?;
        // An order that is older than the seal, or has revision 0, is not carried out. The report is still updated.
        let obeyed = seal.after(order).is_some();
        let location_problem = self.check_location(order).await;
        let task = if obeyed { order.task.as_ref() } else { None };
        if let Some(name) = task.map(task_name).filter(|name| *name != self.task_report.name) {
            self.task_report = TaskReport { name: name.to_owned(), ..TaskReport::default() };
            self.task_started = Instant::now();
        }
        let seal::Seal { incarnation, revision, epoch, holder, holder_epoch } = seal;
        let previous_report = std::mem::take(self.report());
        *self.report() = VolumeReport {
            incarnation,
            revision,
            epoch,
            holder,
            holder_epoch,
            task: task.map(|_| self.task_report.clone()),
            backup_problem: location_problem.unwrap_or(previous_report.backup_problem),
            address: self.address.clone(),
            ..previous_report
        };
        // `prepared` allows scaling. Withdraw it if the workload mounts other claims than those that were marked,
        // because its pods would start on unfenced volumes.
        let same_mounts = self.marked.as_ref().is_some_and(|marked| marked.mounts == input.mounts);
        if !obeyed || !same_mounts {
            self.marked = None;
            self.output.prepared = None;
        }
        self.publish();
        if !obeyed || !input.listed {
            return Ok(());
        }
        // Any other change of the input also has the claims marked again, but does not withdraw `prepared`.
        if self.marked.as_ref() != Some(input) {
            context.mark(order, &input.mounts.clone().unwrap_or_default()).await?;
            self.marked = Some(input.clone());
        }
        self.fence_and_allow_scaling(input).await;
        self.delete_outdated_backups(order).await;
        let Some(task) = task else { return Ok(()) };
        if self.task_report.state() != State::Running {
            return Ok(());
        }
        let step = match (task, &input.mounts) {
            (_, None) => fail(format!("{context} does not exist in this cluster: deploy it")),
            (Task::Backup(task), Some(mounts)) => context.back_up(order, task, mounts).await,
            (Task::Restore(task), Some(mounts)) => {
                context.restore(order, task, mounts, input.stopped, self.task_started.elapsed()).await
            }
        };
        self.record(step)
    }

    /// Closing never delays a scale-down. A scale-up waits until the cluster is open, because the workload's controller
    /// backs off once a pod has been refused.
    async fn fence_and_allow_scaling(&mut self, input: &Input) {
        let order = &input.order;
        if order.replicas.unwrap_or(0) == 0 {
            self.output.prepared = Some(order.clone());
            self.publish();
        }
        self.fencer.advance(&self.context, input).await;
        self.report().unmount = self.fencer.report();
        if !self.fencer.is_opening() {
            self.output.prepared = Some(order.clone());
        }
        self.publish();
    }

    /// The new text of `backup_problem`, if a check was due and the API answered.
    async fn check_location(&mut self, order: &VolumeOrder) -> Option<String> {
        if let Some(last) = &self.location_checked
            && last.backup_location == order.backup_location
            && last.bucket == order.bucket
            && last.expected == order.address
            && last.at.elapsed() < POLL_IDLE
        {
            return None;
        }
        self.location_checked = Some(LocationCheck {
            backup_location: order.backup_location.clone(),
            bucket: order.bucket.clone(),
            expected: order.address.clone(),
            at: Instant::now(),
        });
        let location = self.context.read_location(order).await;
        if let Ok(location) = &location {
            self.address = location.as_ref().map(|location| velero::address(location).into());
        }
        match location.and_then(|location| self.context.judge_location(location.as_ref(), order, Access::Write)) {
            Ok(()) => Some(String::new()),
            Err(StepError::Failed(message) | StepError::Refused(message)) => Some(shorten(message)),
            Err(StepError::Outdated | StepError::Unavailable(_)) => None,
        }
    }

    fn errors_persist(&self) -> bool {
        self.failing_since.is_some_and(|since| since.elapsed() >= ERROR_GRACE)
    }

    /// Records a step of the task. Returns the errors after which the task continues.
    fn record(&mut self, step: Result<TaskReport>) -> Result<()> {
        let failed = |message| TaskReport { state: State::Failed.into(), ..running(message) };
        let report = match step {
            Err(StepError::Failed(message)) => failed(message),
            Err(StepError::Refused(message)) if self.errors_persist() => failed(message),
            step => step?,
        };
        let report = TaskReport { name: self.task_report.name.clone(), message: shorten(report.message), ..report };
        if (report.state, &report.message) != (self.task_report.state, &self.task_report.message) {
            let state = report.state().as_str_name();
            tracing::info!(workload = %self.context, task = report.name, state, "{}", report.message);
        }
        self.report().task = Some(report.clone());
        self.task_report = report;
        Ok(())
    }

    fn poll_interval(&mut self) -> Duration {
        let age = self.task_started.elapsed();
        let Some(task) = self.report().task.as_ref().filter(|task| task.state() == State::Running) else {
            return POLL_IDLE;
        };
        let is_copied = task.bytes_total > 0 && task.bytes_done == task.bytes_total;
        (age / 50).clamp(POLL_MIN, if is_copied { POLL_MAX_WHEN_COPIED } else { POLL_MAX })
    }

    /// Reports a pass's error, and returns the time until the next pass.
    fn conclude(&mut self, result: Result<()>) -> Duration {
        let Err(error) = result else {
            self.failing_since = None;
            self.report().problem.clear();
            return self.poll_interval();
        };
        let since = *self.failing_since.get_or_insert_with(Instant::now);
        let definite = matches!(error, StepError::Refused(_) | StepError::Failed(_));
        // Other errors may pass, and are reported only if they persist. They never create the first report, whose zeros
        // would claim that this cluster stores no seal although the API has not answered.
        if definite || (self.errors_persist() && self.output.report.is_some()) {
            let problem = shorten(error.to_string());
            if self.report().problem != problem {
                tracing::warn!(workload = %self.context, "{problem}");
            }
            self.report().problem = problem;
        }
        (since.elapsed() / 4).clamp(POLL_MIN, POLL_IDLE)
    }
}
