//! Backups and restores by Velero's CSI data mover.
//!
//! Velero reports `Completed` even if it has copied no data, so each claim needs its own DataUpload or DataDownload.
//!
//! Sparse files stay sparse, and other blocks of zeros become holes too. A directory's modification time can change, as
//! can a time far in the future, such as the year 2300.
//!
//! Other workloads' copies lengthen a move's write pause. So does a download of an abandoned move, which Velero can
//! take an hour to cancel if its node is lost.
//!
//! Writes are paused until the target finds the backup. Velero looks at most once a minute, and with the default
//! `backupSyncPeriod` it may skip a turn. If Velero restarts during a backup, its VolumeSnapshot stays until that
//! failed backup is deleted. GKE Autopilot needs Velero 1.17 or later without host paths, and it is not known whether
//! the node agent runs there.

use super::api::{Api, Result, StepError, fail};
use super::backups::{BACKUPS, NO_EXPIRY, SERIES, series};
use super::restore::Restore;
use super::{Context, done, running};
use crate::claims::Claim;
use crate::object::{Kind, items, text};
use crate::problems::MESSAGE_BYTES_MAX;
use serde_json::{Value, json};
use std::time::Duration;
use tidegate_proto::v1::{BackupTask, TaskReport, VolumeClaim, VolumeOrder};
use tidegate_volumes::marks::WORKLOAD_LABEL;
use tidegate_volumes::{Address, LOCATION_FIX};

const LOCATIONS: Kind = Kind::new("velero.io", "v1", "backupstoragelocations");
const RESTORES: Kind = Kind::new("velero.io", "v1", "restores");
const UPLOADS: Kind = Kind::new("velero.io", "v2alpha1", "datauploads");
const DOWNLOADS: Kind = Kind::new("velero.io", "v2alpha1", "datadownloads");
/// Velero shortens values beyond 63 characters, but a task's name is a DNS label.
const BACKUP_LABEL: &str = "velero.io/backup-name";
const RESTORE_LABEL: &str = "velero.io/restore-name";
/// An annotation on a claim that was not bound when its Restore ended: the name of that Restore.
const RESTORED: &str = "tidegate/restored";
/// The phase of a Backup or Restore while its transfers run.
const TRANSFERRING: &str = "WaitingForPluginOperations";
/// Writes are paused while the target waits to see a backup. Velero syncs at most once a minute.
const SYNC_TIMEOUT: Duration = Duration::from_secs(180);
/// Counted from the start of the restore, like [`SYNC_TIMEOUT`].
const NODE_AGENT_TIMEOUT: Duration = Duration::from_secs(300);
/// Velero's default for `csiSnapshotTimeout`. It waits that long for a snapshot that keeps failing, and starts no other
/// backup meanwhile. The time until a snapshot is ready to use has another limit, in the node agent.
const SNAPSHOT_TIMEOUT_MS: u64 = 600_000;
/// Parts of the messages with which a transfer fails at that other limit.
const PREPARE_TIMEOUT_CAUSES: [&str; 2] = ["timeout on preparing", "error wait volume snapshot ready"];
const RESOURCES: [&str; 2] = ["persistentvolumeclaims", "persistentvolumes"];
/// The keys of a location's `config` with which the plugins for AWS, Azure and GCP take a store's URL.
const URL_KEYS: [&str; 3] = ["s3Url", "storageAccountURI", "storeEndpoint"];

fn phase(object: &Value) -> &str {
    object["status"]["phase"].as_str().unwrap_or("New")
}

fn duration(millis: u64) -> String {
    format!("{millis}ms")
}

/// The claim of a DataUpload or DataDownload.
fn claim_of(transfer: &Value) -> &str {
    let spec = &transfer["spec"];
    spec["sourcePVC"].as_str().or(spec["targetVolume"]["pvc"].as_str()).unwrap_or_default()
}

/// The use of a backup location: a restore reads it, and a backup writes it.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Access {
    Read,
    Write,
}

/// Where a BackupStorageLocation points.
pub(super) fn address(location: &Value) -> Address {
    let spec = &location["spec"];
    let config = &spec["config"];
    // A location with several URLs matches no declared one, because which of them counts depends on the plugin.
    let urls: Vec<&str> =
        URL_KEYS.iter().filter_map(|key| config[key].as_str()).filter(|url| !url.is_empty()).collect();
    Address {
        provider: text(&spec["provider"]).trim_start_matches("velero.io/").to_owned(),
        account: text(&config["storageAccount"]),
        urls: vec![urls.join(" ").trim_end_matches('/').to_owned()],
        bucket: text(&spec["objectStorage"]["bucket"]),
        prefix: text(&spec["objectStorage"]["prefix"]).trim_matches('/').to_owned(),
    }
}

/// Why `location` cannot be used, as a phrase that follows its name.
fn location_problem(location: Option<&Value>, order: &VolumeOrder, access: Access) -> Option<String> {
    let Some(location) = location else {
        return Some("does not exist: install Velero and create it, or correct `backupLocation.name`".to_owned());
    };
    let found = address(location);
    let bucket = &order.bucket;
    let difference = order.address.clone().and_then(|expected| Address::from(expected).difference(&found));
    if found.bucket != *bucket {
        let fix = "correct the location or `backupLocation.bucket`";
        Some(format!("points to bucket `{}`, but residency was checked for `{bucket}`: {fix}", found.bucket))
    } else if let Some(difference) = difference {
        Some(format!("has {difference}: {LOCATION_FIX}"))
    } else if phase(location) != "Available" {
        // Its message holds request IDs, which would change the report at each of Velero's checks.
        Some("is not Available: see its `status.message`, and check that Velero runs".to_owned())
    } else if matches!(location["spec"]["backupSyncPeriod"].as_str(), Some("0" | "0s")) {
        Some("does not sync backups from other clusters: set its `backupSyncPeriod` to 30s".to_owned())
    } else if access == Access::Write && location["spec"]["accessMode"] == "ReadOnly" {
        Some("is read-only: set its `accessMode` to ReadWrite".to_owned())
    } else {
        None
    }
}

/// Velero puts the root cause last, after more context than a report has space for. So the cause is cut at its start.
fn with_end_of(start: &str, cause: &str) -> String {
    const CUT: &str = "...";
    if start.len() + cause.len() <= MESSAGE_BYTES_MAX {
        return format!("{start}{cause}");
    }
    let space = MESSAGE_BYTES_MAX.saturating_sub(start.len() + CUT.len());
    format!("{start}{CUT}{}", &cause[cause.ceil_char_boundary(cause.len() - space)..])
}

/// Whether a DataUpload or DataDownload has ended.
fn has_ended(transfer: &Value) -> bool {
    matches!(phase(transfer), "Completed" | "Failed" | "Canceled")
}

/// Judges a Backup or Restore with its transfers. `None` means that the data of all `claims` has been copied.
fn progress(kind: &str, object: &Value, transfers: &[Value], claims: &[VolumeClaim]) -> Result<Option<TaskReport>> {
    let name = text(&object["metadata"]["name"]);
    let status = &object["status"];
    let state = phase(object);
    let fix = format!("see `velero {} describe {name} --details`", kind.to_lowercase());
    // A failure has the cause. The other transfers may have been canceled because of it.
    let first_in = |wanted: &str| transfers.iter().find(|transfer| phase(transfer) == wanted);
    if let Some(transfer) = first_in("Failed").or_else(|| first_in("Canceled")) {
        let claim = claim_of(transfer);
        let state = phase(transfer);
        let cause = text(&transfer["status"]["message"]);
        let fix = if PREPARE_TIMEOUT_CAUSES.iter().any(|known| cause.contains(known)) {
            format!("a large disk needs a longer --data-mover-prepare-timeout of the node agent; {fix}")
        } else {
            fix
        };
        return fail(with_end_of(&format!("the copy of claim {claim} is {state} ({fix}): "), &cause));
    }
    // This includes the phases between a first error and `PartiallyFailed`, which can last as long as the copy.
    if state.contains("Failed") || state == "Deleting" {
        let causes = items(&status["validationErrors"]).chain([&status["failureReason"]]).filter_map(Value::as_str);
        return fail(causes.fold(format!("{kind} {name} is {state} ({fix})"), |all, cause| format!("{all}: {cause}")));
    }
    if state != "Completed" {
        let message = match state {
            "New" => format!("waiting until Velero starts {kind} {name}"),
            _ => format!("{kind} {name} is {state}"),
        };
        return Ok(Some(running(message)));
    }
    let copied = |name: &str| transfers.iter().any(|one| claim_of(one) == name && phase(one) == "Completed");
    match claims.iter().find(|claim| !copied(&claim.name)) {
        Some(claim) => fail(format!(
            "{kind} {name} completed without the data of claim {}: run Velero with --features=EnableCSI and its node \
             agent, and {fix}",
            claim.name
        )),
        None => Ok(None),
    }
}

/// Judges a restore while no node agent runs. Velero would wait for one until `copyTimeout`, with the writers stopped. A
/// download that has begun is resumed by a restarted agent, so it is not given up.
fn without_node_agent(downloads: &[Value], age: Duration) -> Result<Option<TaskReport>> {
    const CAUSE: &str = "Velero's node agent runs on no node: start it";
    if downloads.iter().all(has_ended) {
        return Ok(None);
    }
    if age > NODE_AGENT_TIMEOUT && downloads.iter().all(|download| phase(download) == "New") {
        return fail(format!("no download has begun, because {CAUSE}"));
    }
    Ok(Some(running(format!("waiting, because {CAUSE}"))))
}

/// Velero learns a claim's size only when it starts to copy it, by default one claim at a time. So the total stays
/// unknown until the last transfer has started.
fn with_bytes(mut report: TaskReport, transfers: &[Value]) -> TaskReport {
    let bytes = |transfer: &Value, field: &str| transfer["status"]["progress"][field].as_u64();
    let is_copied = |transfer: &&Value| phase(transfer) == "Completed";
    let has_size = |transfer: &Value| is_copied(&transfer) || bytes(transfer, "totalBytes").is_some();
    report.bytes_done = transfers.iter().filter_map(|transfer| bytes(transfer, "bytesDone")).sum();
    if transfers.iter().all(has_size) {
        report.bytes_total = transfers.iter().filter_map(|transfer| bytes(transfer, "totalBytes")).sum();
    } else if report.message.ends_with(TRANSFERRING) {
        let copied = transfers.iter().filter(is_copied).count();
        report.message = format!("Velero has copied {copied} of {} claims", transfers.len());
    }
    report
}

impl Context {
    pub(super) fn velero(&self, kind: Kind) -> Api<'_> {
        Api::new(&self.client, kind, Some(&self.settings.velero_namespace))
    }

    pub(super) async fn read_location(&self, order: &VolumeOrder) -> Result<Option<Value>> {
        self.velero(LOCATIONS).get(&order.backup_location).await
    }

    async fn check_location(&self, order: &VolumeOrder, access: Access) -> Result<()> {
        self.judge_location(self.read_location(order).await?.as_ref(), order, access)
    }

    pub(super) fn judge_location(&self, location: Option<&Value>, order: &VolumeOrder, access: Access) -> Result<()> {
        let namespace = &self.settings.velero_namespace;
        let name = &order.backup_location;
        let problem = location_problem(location, order, access);
        problem.map_or(Ok(()), |problem| fail(format!("BackupStorageLocation {namespace}/{name} {problem}")))
    }

    /// A Backup or Restore of the workload's claims and volumes.
    fn velero_object(&self, name: &str, mut spec: Value) -> Value {
        spec["includedNamespaces"] = json!([self.namespace]);
        spec["includedResources"] = json!(RESOURCES);
        json!({"metadata": {"name": name, "labels": {WORKLOAD_LABEL: self.name}}, "spec": spec})
    }

    async fn create_backup(&self, order: &VolumeOrder, task: &BackupTask) -> Result<Value> {
        self.check_location(order, Access::Write).await?;
        let spec = json!({
            "labelSelector": {"matchLabels": {WORKLOAD_LABEL: self.name}},
            "snapshotMoveData": true,
            // If the server's default is true, it takes no snapshot of a mounted claim.
            "defaultVolumesToFsBackup": false,
            "storageLocation": order.backup_location,
            "ttl": duration(task.keep_ms),
            "csiSnapshotTimeout": duration(task.timeout_ms.min(SNAPSHOT_TIMEOUT_MS)),
            "itemOperationTimeout": duration(task.timeout_ms),
        });
        let mut backup = self.velero_object(&task.name, spec);
        if let Some(series) = series(order)
            && self.may_delete_backup(&task.name).await?
        {
            backup["spec"]["ttl"] = json!(NO_EXPIRY);
            backup["metadata"]["annotations"] = json!({SERIES: series});
        }
        self.velero(BACKUPS).create("Backup", backup).await
    }

    /// The other uploads of a failed backup are of no use. Each holds a copy of its disk, and delays the next backup. An
    /// agent without the permission cannot cancel them, which is only logged.
    async fn cancel_uploads(&self, uploads: &[Value]) {
        for upload in uploads.iter().filter(|upload| !has_ended(upload)) {
            let name = text(&upload["metadata"]["name"]);
            if let Err(error) = self.velero(UPLOADS).patch(&name, &json!({"spec": {"cancel": true}})).await {
                tracing::warn!(workload = %self, %error, "cannot cancel DataUpload {name}");
            }
        }
    }

    pub(super) async fn velero_backup(
        &self,
        order: &VolumeOrder,
        task: &BackupTask,
        claims: Vec<VolumeClaim>,
    ) -> Result<TaskReport> {
        let backup = match self.velero(BACKUPS).get(&task.name).await? {
            Some(backup) => backup,
            None => self.create_backup(order, task).await?,
        };
        // Read after the Backup, so that they are at least as recent as its phase.
        let uploads = self.velero(UPLOADS).list(&format!("{BACKUP_LABEL}={}", task.name)).await?;
        let progress = progress("Backup", &backup, &uploads, &claims);
        if progress.is_err() {
            self.cancel_uploads(&uploads).await;
        }
        let report = progress?.unwrap_or_else(|| done(claims));
        let is_kept = backup["metadata"]["annotations"][SERIES].is_string();
        Ok(with_bytes(TaskReport { is_kept, ..report }, &uploads))
    }
}

impl Restore<'_> {
    pub(super) async fn with_velero(&self) -> Result<TaskReport> {
        let context = self.context;
        let name = &self.task.name;
        let Some(restore) = context.velero(RESTORES).get(name).await? else { return self.start_velero().await };
        let downloads = context.velero(DOWNLOADS).list(&format!("{RESTORE_LABEL}={name}")).await?;
        let (created, others) = self.claims(RESTORE_LABEL).await?;
        if let Some(claim) = others.iter().find(|claim| self.includes(&claim.name)) {
            return fail(format!(
                "claim {} was created by something other than Restore {name}, so Velero skips it: stop GitOps tools \
                 from re-creating the claim, and move again",
                claim.name
            ));
        }
        let report = match progress("Restore", &restore, &downloads, &self.task.claims)? {
            Some(report) => {
                let waiting = self.select_nodes(&created).await?;
                let has_no_agent = context.nodes_with_agent().is_some_and(|nodes| nodes.is_empty());
                let stalled = if has_no_agent { without_node_agent(&downloads, self.age)? } else { None };
                stalled.or(waiting).unwrap_or(report)
            }
            None if created.len() < self.task.claims.len() => {
                return fail(format!("a claim that Restore {name} created has been deleted: move again"));
            }
            None => {
                self.hasten_binding(&created).await?;
                self.finish(&created)
            }
        };
        Ok(with_bytes(report, &downloads))
    }

    /// Velero names a claim's volume before it frees that volume. Kubernetes then looks at the claim again only after
    /// up to 15 s, with the writers stopped, or when the claim changes.
    async fn hasten_binding(&self, claims: &[Claim]) -> Result<()> {
        let patch = json!({"metadata": {"annotations": {RESTORED: self.task.name}}});
        for claim in claims.iter().filter(|claim| !claim.bound) {
            self.context.claims_api().patch(&claim.name, &patch).await?;
        }
        Ok(())
    }

    async fn start_velero(&self) -> Result<TaskReport> {
        let context = self.context;
        let name = &self.task.backup;
        context.check_location(self.order, Access::Read).await?;
        // A Restore of a Backup that this cluster does not know yet fails validation, and is not retried.
        let backup = context.velero(BACKUPS).get(name).await?.unwrap_or_default();
        let state = phase(&backup);
        if state.contains("Failed") || state == "Deleting" {
            return fail(format!("Backup {name} is {state}, so it cannot be restored: take a new backup"));
        } else if state != "Completed" && self.age > SYNC_TIMEOUT {
            let fix = "check that it is still in the bucket, and the location's `prefix` and `backupSyncPeriod`";
            return fail(format!("Velero has not synced Backup {name} into this cluster: {fix}"));
        } else if state != "Completed" {
            let fix = "it does that at most once a minute";
            return Ok(running(format!("waiting until Velero has synced Backup {name} into this cluster; {fix}")));
        }
        // A download that waits for its claim's node ignores the cancellation, but fails once the claim is deleted.
        let canceling = self.cancel_abandoned().await?;
        let (_, old_claims) = self.claims(RESTORE_LABEL).await?;
        if let Some(report) = self.retire(&old_claims).await?.or(canceling) {
            return Ok(report);
        }
        self.create_restore().await?;
        Ok(running(format!("waiting until Velero starts Restore {}", self.task.name)))
    }

    async fn create_restore(&self) -> Result<()> {
        let context = self.context;
        let restores = context.velero(RESTORES);
        let timeout = duration(self.task.timeout_ms);
        let spec = json!({"backupName": self.task.backup, "restorePVs": true, "itemOperationTimeout": timeout});
        let plain = context.velero_object(&self.task.name, spec);
        // Otherwise the holes of sparse files are written as zeros, which may not fit in the claim.
        let mut sparse = plain.clone();
        sparse["spec"]["uploaderConfig"] = json!({"writeSparseFiles": true});
        match restores.create("Restore", sparse).await {
            Err(StepError::Refused(why)) if why.contains("uploaderConfig") => {
                tracing::warn!(workload = %context, "Velero is older than 1.13, so sparse files are restored in full");
                restores.create("Restore", plain).await.map(drop)
            }
            result => result.map(drop),
        }
    }

    /// A download finds its claim by name, so one from an abandoned restore could bind older data to the new claim.
    async fn cancel_abandoned(&self) -> Result<Option<TaskReport>> {
        let downloads = self.context.velero(DOWNLOADS);
        let mut report = None;
        for download in downloads.list("").await? {
            let name = text(&download["metadata"]["name"]);
            let spec = &download["spec"];
            let ours =
                spec["targetVolume"]["namespace"] == *self.context.namespace && self.includes(claim_of(&download));
            if ours && !has_ended(&download) {
                if spec["cancel"] != true {
                    downloads.patch(&name, &json!({"spec": {"cancel": true}})).await?;
                }
                report = Some(running(format!(
                    "waiting until Velero has canceled DataDownload {name} of an earlier restore"
                )));
            }
        }
        Ok(report)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn judge(status: &Value, upload: &Value) -> String {
        let claims = [VolumeClaim { name: "data".into(), ..VolumeClaim::default() }];
        let uploads = [json!({"spec": {"sourcePVC": "data"}, "status": upload})];
        match progress("Backup", &json!({"status": status}), &uploads, &claims) {
            Ok(report) => report.map_or("done", |_| "running").to_owned(),
            Err(error) => error.to_string(),
        }
    }

    #[test]
    fn backup_is_done_only_when_completed_with_the_data_of_every_claim() {
        let (completed, none) = (json!({"phase": "Completed"}), Value::Null);
        for phase in ["New", "Queued", "ReadyToStart", "InProgress", "WaitingForPluginOperations", "Finalizing"] {
            assert_eq!(judge(&json!({"phase": phase}), &completed), "running");
        }
        for phase in ["WaitingForPluginOperationsPartiallyFailed", "FinalizingPartiallyFailed", "Deleting"] {
            assert!(judge(&json!({"phase": phase}), &completed).contains(phase));
        }
        assert_eq!(judge(&completed, &completed), "done");
        assert!(judge(&completed, &none).contains("without the data of claim data"));
        assert!(judge(&none, &json!({"phase": "Canceled", "message": "node lost"})).ends_with("node lost"));
        let long = judge(&none, &json!({"phase": "Failed", "message": "érror to wait: ".repeat(40) + "disk full"}));
        assert!(
            long.len() <= MESSAGE_BYTES_MAX && long.ends_with("disk full") && long.contains("claim data"),
            "{long}"
        );
        let slow_snapshot = json!({"phase": "Failed", "message": "timeout on preparing data upload"});
        assert!(judge(&none, &slow_snapshot).contains("--data-mover-prepare-timeout"));
    }

    #[test]
    fn restore_without_a_node_agent_names_it_and_fails_only_if_nothing_has_begun() {
        let judge = |phase: &str, seconds| {
            without_node_agent(&[json!({"status": {"phase": phase}})], Duration::from_secs(seconds))
        };
        assert!(judge("New", 60).unwrap().unwrap().message.contains("node agent"));
        assert!(judge("New", 600).unwrap_err().to_string().contains("node agent"));
        assert!(judge("InProgress", 600).unwrap().is_some());
        assert!(judge("Completed", 600).unwrap().is_none());
    }

    #[test]
    fn total_size_is_reported_only_once_every_transfer_has_one() {
        let copied = json!({"status": {"phase": "Completed", "progress": {"bytesDone": 5, "totalBytes": 5}}});
        let report =
            |other: Value| with_bytes(running(format!("Backup b is {TRANSFERRING}")), &[copied.clone(), other]);
        let early = report(json!({"status": {"phase": "Prepared", "progress": {}}}));
        assert_eq!((early.bytes_total, early.message.as_str()), (0, "Velero has copied 1 of 2 claims"));
        let late = report(json!({"status": {"phase": "InProgress", "progress": {"bytesDone": 1, "totalBytes": 3}}}));
        assert_eq!((late.bytes_done, late.bytes_total), (6, 8));
    }

    fn order(bucket: &str) -> VolumeOrder {
        VolumeOrder { bucket: bucket.into(), ..VolumeOrder::default() }
    }

    #[test]
    fn location_is_compared_with_the_whole_ordered_address() {
        let location = |provider: &str, prefix: &str, config: Value| {
            let spec =
                json!({"provider": provider, "objectStorage": {"bucket": "eu", "prefix": prefix}, "config": config});
            json!({"spec": spec, "status": {"phase": "Available"}})
        };
        let germany = || json!({"storageAccount": "de"});
        let order = VolumeOrder { address: Some(address(&location("azure", "pay", germany())).into()), ..order("eu") };
        let problem = |location: Value| location_problem(Some(&location), &order, Access::Write);
        assert_eq!(problem(location("velero.io/azure", "/pay/", germany())), None);
        let by_url = json!({"storageAccount": "de", "storageAccountURI": "https://us.example/"});
        for (other, difference) in [
            (location("azure", "pay", json!({"storageAccount": "us"})), "account `us` instead of `de`"),
            (location("azure", "pay", by_url), "URL `https://us.example`"),
            (location("azure", "", germany()), "prefix `` instead of `pay`"),
            (location("aws", "pay", germany()), "provider `aws`"),
        ] {
            assert!(problem(other).unwrap().contains(difference), "{difference}");
        }
    }

    #[test]
    fn read_only_location_allows_only_restores() {
        let spec = json!({"objectStorage": {"bucket": "eu"}, "accessMode": "ReadOnly"});
        let mut location = json!({"spec": spec, "status": {"phase": "Available"}});
        assert_eq!(location_problem(Some(&location), &order("eu"), Access::Read), None);
        assert!(location_problem(Some(&location), &order("eu"), Access::Write).unwrap().contains("read-only"));
        assert!(location_problem(Some(&location), &order("us"), Access::Read).unwrap().contains("bucket `eu`"));
        location["spec"]["backupSyncPeriod"] = json!("0s");
        assert!(location_problem(Some(&location), &order("eu"), Access::Read).unwrap().contains("does not sync"));
        location["status"]["phase"] = json!("Unavailable");
        assert!(location_problem(Some(&location), &order("eu"), Access::Read).unwrap().contains("not Available"));
    }
}
