//! A fake of Velero with its CSI data mover, for the claims of one namespace. It follows Velero's source in its phases,
//! labels, queue and expiry, and keeps the data in a real bucket. Its timers are shortened by [`TIME_SCALE`], and it
//! notices a finished transfer at once, where Velero polls every 10 s.
//!
//! It passes the same contract as the real one. Its handling of taints is taken from Velero's source.

mod deletion;
mod kopia;
mod restore;

use super::fake_storage::FakeStorage;
use super::objects::{
    BACKUP, CLAIM, DELETION, Kind, LOCATION, POLL, RESTORE, UPLOAD, is_finished, name, text, timestamp,
};
use super::s3::Bucket;
use crate::clock::ticks;
use crate::kubernetes::Cluster;
use anyhow::{Context, Result, ensure};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::Time;
use k8s_openapi::jiff::Timestamp;
use kopia::Tree;
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::{Duration, Instant};
use tokio::sync::{RwLock, oneshot};

/// A minute of Velero's takes a second.
const TIME_SCALE: u32 = 60;
/// Velero considers a sync only this often, however short a location's `backupSyncPeriod` is.
const SYNC_TICK: Duration = Duration::from_secs(60);
const DEFAULT_TTL_SECONDS: u64 = 30 * 24 * 3_600;
/// The error of a transfer that has seen its `cancel`.
const CANCELED: &str = "canceled";
const BACKUP_LABEL: &str = "velero.io/backup-name";
/// The object that makes a backup visible to other clusters, below `backups/NAME/`.
const METADATA: &str = "velero-backup.json";

/// A claim in a backup.
#[derive(Serialize, Deserialize)]
struct SavedClaim {
    claim: Value,
    /// `None` if its data was not uploaded.
    index: Option<Index>,
}

/// What was uploaded of a volume.
#[derive(Serialize, Deserialize)]
struct Index {
    directories: Vec<String>,
    /// SHA-256 by path.
    checksums: BTreeMap<String, String>,
}

/// The prefix of the keys of a backup's data.
pub(super) fn data_prefix(backup: &str) -> String {
    format!("kopia/{backup}/")
}

fn claims_key(backup: &str) -> String {
    format!("claims/{backup}.json")
}

/// A backup's place in the queue, which it keeps until it has its snapshots. Uploads of several backups may overlap.
struct Turn {
    /// Closes when the backup before it has ended its turn.
    ahead: Option<oneshot::Receiver<()>>,
    _own: oneshot::Sender<()>,
}

#[derive(Clone)]
pub(super) struct FakeVelero {
    storage: FakeStorage,
    /// No upload or download gets past `Accepted` while this is held for writing.
    pub transfers: Arc<RwLock<()>>,
    /// Closes when the newest backup has ended its [`Turn`].
    queue: Arc<std::sync::Mutex<Option<oneshot::Receiver<()>>>>,
    /// By claim: the files of its last backup.
    previous: Arc<std::sync::Mutex<BTreeMap<String, Tree>>>,
}

impl FakeVelero {
    pub(super) fn new(storage: FakeStorage) -> Self {
        Self { storage, transfers: Arc::default(), queue: Arc::default(), previous: Arc::default() }
    }

    pub(super) async fn run(self) {
        let (objects, is_new) = (&self.storage.objects, |object: &Value| object["status"]["phase"].is_null());
        tokio::join!(
            objects.for_each(LOCATION, |_| true, |location| self.clone().follow_location(location)),
            objects.for_each(BACKUP, is_new, |backup| self.clone().backup(backup, self.enqueue())),
            objects.for_each(RESTORE, is_new, |restore| self.clone().restore(restore)),
            objects.for_each(DELETION, is_new, |request| self.clone().process_deletion(request)),
            self.collect_garbage(),
        );
    }

    /// Validates a location at every tick, and syncs its backups at those at which its period has passed.
    async fn follow_location(self, first: Value) -> Result<()> {
        let (objects, own) = (&self.storage.objects, name(&first));
        let mut tick = ticks(SYNC_TICK / TIME_SCALE);
        let mut synced_at: Option<Instant> = None;
        loop {
            tick.tick().await;
            let Some(location) = objects.find(LOCATION, own).await? else { return Ok(()) };
            let problem = bucket(&location)?.list("metadata/").await.err();
            let status = json!({
                "phase": if problem.is_some() { "Unavailable" } else { "Available" },
                "message": problem.map(|error| format!("BackupStorageLocation \"{own}\" is unavailable: {error:#}")),
                "lastValidationTime": timestamp(),
            });
            let location = objects.set_status(LOCATION, own, status).await?;
            let period = duration(&location, "backupSyncPeriod", 60) / TIME_SCALE;
            let is_due = synced_at.is_none_or(|at| at.elapsed() >= period);
            if is_due && self.sync(&location).await.is_ok() {
                synced_at = Some(Instant::now());
            }
        }
    }

    /// Creates the Backups that only the bucket has, and deletes the stored ones that it lacks.
    async fn sync(&self, location: &Value) -> Result<()> {
        ensure!(location["status"]["phase"] == "Available", "unavailable");
        let (objects, bucket) = (&self.storage.objects, bucket(location)?);
        let (known, keys) = (objects.list(BACKUP, "").await?, bucket.list("backups/").await?);
        let key_of = |backup: &Value| format!("backups/{}/{METADATA}", name(backup));
        for key in keys.iter().filter(|key| !known.iter().any(|backup| key_of(backup) == **key)) {
            let saved: Value = serde_json::from_slice(&bucket.get(key).await?)?;
            if !is_finished(&saved) {
                continue;
            }
            let mut backup = json!({ "metadata": portable(&saved), "spec": saved["spec"], "status": saved["status"] });
            backup["spec"]["storageLocation"] = name(location).into();
            backup["metadata"]["labels"]["velero.io/storage-location"] = name(location).into();
            objects.create(BACKUP, backup).await?;
        }
        for backup in known.iter().filter(|backup| backup["spec"]["storageLocation"] == name(location)) {
            let is_stored = matches!(text(backup, "/status/phase"), "Completed" | "PartiallyFailed");
            if is_stored && !keys.contains(&key_of(backup)) {
                objects.delete(BACKUP, name(backup)).await?;
            }
        }
        objects.set_status(LOCATION, name(location), json!({ "lastSyncedTime": timestamp() })).await.map(drop)
    }

    async fn set_phase(&self, kind: Kind, name: &str, phase: &str) -> Result<Value> {
        self.storage.objects.set_status(kind, name, json!({ "phase": phase })).await
    }

    /// The location of a backup, if it is available.
    async fn location_of(&self, backup: &Value) -> Result<Value> {
        let wanted = backup["spec"]["storageLocation"].as_str().unwrap_or("default");
        let location = self.storage.objects.get(LOCATION, wanted).await?;
        ensure!(location["status"]["phase"] == "Available", "BackupStorageLocation {wanted} is in Unavailable status");
        Ok(location)
    }

    /// The bucket of a backup, if its location is available and may be written.
    async fn writable_bucket(&self, backup: &Value) -> Result<Bucket> {
        let location = self.location_of(backup).await?;
        ensure!(location["spec"]["accessMode"] != "ReadOnly", "the location is in read-only mode");
        bucket(&location)
    }

    /// Takes the next place in the queue. This happens before a backup's task starts, because tasks overtake each other.
    fn enqueue(&self) -> Turn {
        let (own, ended) = oneshot::channel();
        Turn { ahead: crate::lock(&self.queue).replace(ended), _own: own }
    }

    async fn backup(self, backup: Value, mut turn: Turn) -> Result<()> {
        let own = name(&backup);
        let queued = self.set_phase(BACKUP, own, "Queued").await;
        // Even a backup that is gone waits, or the next one would start beside the one ahead.
        if let Some(ahead) = turn.ahead.take() {
            let _closed = ahead.await;
        }
        queued?;
        self.set_phase(BACKUP, own, "ReadyToStart").await?;
        let status = match self.writable_bucket(&backup).await {
            Ok(bucket) => self.run_backup(&backup, &bucket, turn).await.unwrap_or_else(|error| failed(&error)),
            Err(error) => invalid(&error),
        };
        self.storage.objects.set_status(BACKUP, own, status).await.map(drop)
    }

    /// Returns the final status, unless the backup fails as a whole. `turn` is its place at the head of the queue.
    async fn run_backup(&self, backup: &Value, bucket: &Bucket, turn: Turn) -> Result<Value> {
        let (objects, own, spec) = (&self.storage.objects, name(backup), &backup["spec"]);
        let key = format!("backups/{own}/{METADATA}");
        let expiration = Timestamp::now().checked_add(duration(backup, "ttl", DEFAULT_TTL_SECONDS))?;
        let started = json!({ "phase": "InProgress", "startTimestamp": timestamp(), "expiration": Time(expiration) });
        let started = objects.set_status(BACKUP, own, started).await?;
        ensure!(!bucket.list(&key).await?.contains(&key), "backup already exists in object storage");
        let labels = spec["labelSelector"]["matchLabels"].as_object().into_iter().flatten();
        let labels: Vec<String> = labels.map(|(key, value)| format!("{key}={}", text(value, ""))).collect();
        let claims = if includes_claims(spec) { objects.list(CLAIM, &labels.join(",")).await? } else { Vec::new() };
        let moves_data = spec["snapshotMoveData"] == true && spec["snapshotVolumes"] != false;
        let mut snapshots = BTreeMap::new();
        for claim in &claims {
            if moves_data && claim["status"]["phase"] == "Bound" {
                snapshots.insert(name(claim).to_owned(), self.snapshot(claim).await?);
            }
        }
        bucket.put(&key, serde_json::to_vec(&started)?).await.context("error putting the backup's metadata")?;
        self.set_phase(BACKUP, own, "WaitingForPluginOperations").await?;
        drop(turn);

        let mut saved = Vec::new();
        let mut errors = 0;
        for claim in claims {
            let mut index = None;
            if let Some(tree) = snapshots.get(name(&claim)) {
                index = self.upload(backup, name(&claim), tree, bucket).await?;
                errors += u32::from(index.is_none());
            }
            saved.push(SavedClaim { claim, index });
        }
        let mut finished = self.set_phase(BACKUP, own, finalizing(errors)).await?;
        let mut status = outcome("backup", snapshots.len().try_into()?, errors);
        status["progress"] = json!({ "totalItems": saved.len(), "itemsBackedUp": saved.len() });
        for time in ["startTimestamp", "expiration"] {
            status[time] = started["status"][time].clone();
        }
        finished["status"] = status.clone();
        bucket.put(&claims_key(own), serde_json::to_vec(&saved)?).await?;
        bucket.put(&key, serde_json::to_vec(&finished)?).await?;
        Ok(status)
    }

    /// Reads a claim's volume. Its changing file is only appended to, so the result is the volume at one point in time.
    async fn snapshot(&self, claim: &Value) -> Result<Tree> {
        let volume = self.storage.directory(claim).await?;
        let mut all = crate::lock(&self.previous);
        let previous = all.entry(name(claim).to_owned()).or_default();
        *previous = Tree::read(&volume, previous)?;
        Ok(previous.clone())
    }

    /// Copies one claim's files under a DataUpload. Returns `None` if that failed.
    async fn upload(&self, backup: &Value, claim: &str, tree: &Tree, bucket: &Bucket) -> Result<Option<Index>> {
        let spec = json!({
            "backupStorageLocation": backup["spec"]["storageLocation"],
            "operationTimeout": backup["spec"]["csiSnapshotTimeout"].as_str().unwrap_or("10m0s"),
            "snapshotType": "CSI",
            "sourceNamespace": Cluster::NAMESPACE,
            "sourcePVC": claim,
        });
        let upload = self.create_transfer(UPLOAD, backup, BACKUP_LABEL, spec).await?;
        let copy = async {
            self.begin_transfer(UPLOAD, &upload).await?;
            for (path, bytes) in &tree.files {
                let key = format!("{}{claim}/{path}", data_prefix(name(backup)));
                bucket.put(&key, bytes.to_vec()).await.context("data path backup failed")?;
            }
            anyhow::Ok(tree.size())
        };
        let checksums = tree.files.iter().map(|(path, bytes)| (path.clone(), crate::sha256_hex(bytes))).collect();
        let index = Index { directories: tree.directories.clone(), checksums };
        Ok(self.finish_transfer(UPLOAD, &upload, copy.await).await?.then_some(index))
    }

    /// Creates a DataUpload or DataDownload, and returns its name.
    async fn create_transfer(&self, kind: Kind, owner: &Value, label: &str, spec: Value) -> Result<String> {
        let own = name(owner);
        let reference = json!({
            "apiVersion": "velero.io/v1", "kind": owner["kind"], "name": own, "uid": owner["metadata"]["uid"], "controller": true,
        });
        let metadata =
            json!({ "generateName": format!("{own}-"), "labels": { label: own }, "ownerReferences": [reference] });
        let transfer = json!({ "metadata": metadata, "spec": spec, "status": { "phase": "Accepted" } });
        Ok(name(&self.storage.objects.create(kind, transfer).await?).to_owned())
    }

    async fn begin_transfer(&self, kind: Kind, own: &str) -> Result<()> {
        let _allowed = self.transfers.read().await;
        self.set_phase(kind, own, "Prepared").await?;
        let status = json!({ "phase": "InProgress", "startTimestamp": timestamp() });
        let transfer = self.storage.objects.set_status(kind, own, status).await?;
        ensure!(transfer["spec"]["cancel"] != true, CANCELED);
        Ok(())
    }

    /// Records the bytes that were copied, or the error. Returns whether the transfer completed.
    async fn finish_transfer(&self, kind: Kind, own: &str, result: Result<usize>) -> Result<bool> {
        let mut status = match &result {
            Ok(bytes) => json!({ "phase": "Completed", "progress": { "totalBytes": bytes, "bytesDone": bytes } }),
            Err(error) if error.to_string() == CANCELED => json!({ "phase": "Canceled" }),
            Err(error) => json!({ "phase": "Failed", "message": format!("{error:#}") }),
        };
        status["completionTimestamp"] = timestamp();
        self.storage.objects.set_status(kind, own, status).await?;
        Ok(result.is_ok())
    }
}

fn bucket(location: &Value) -> Result<Bucket> {
    Bucket::new(text(location, "/spec/config/s3Url"), text(location, "/spec/objectStorage/bucket"))
}

/// The metadata that is kept when an object is copied to another cluster.
fn portable(object: &Value) -> Value {
    let metadata = &object["metadata"];
    json!({ "name": metadata["name"], "labels": metadata["labels"], "annotations": metadata["annotations"] })
}

/// Whether the filters of a Backup or Restore let the workloads' claims through.
fn includes_claims(spec: &Value) -> bool {
    let allows = |key: &str, names: &[&str]| {
        spec[key].as_array().is_none_or(|list| list.iter().any(|item| item == "*" || names.contains(&text(item, ""))))
    };
    allows("includedNamespaces", &[Cluster::NAMESPACE])
        && allows("includedResources", &["persistentvolumeclaims", "pvc"])
}

/// A Go duration in the spec, such as `1m30s`, and at least [`POLL`].
fn duration(object: &Value, field: &str, default_seconds: u64) -> Duration {
    let given = object["spec"][field].as_str().and_then(|text| text.parse::<k8s_openapi::jiff::SignedDuration>().ok());
    given.map_or(Duration::from_secs(default_seconds), |given| given.unsigned_abs().max(POLL))
}

fn invalid(error: &anyhow::Error) -> Value {
    json!({ "phase": "FailedValidation", "validationErrors": [format!("{error:#}")] })
}

fn failed(error: &anyhow::Error) -> Value {
    json!({ "phase": "Failed", "failureReason": format!("{error:#}"), "completionTimestamp": timestamp() })
}

fn finalizing(errors: u32) -> &'static str {
    if errors > 0 { "FinalizingPartiallyFailed" } else { "Finalizing" }
}

/// The final status of a `backup` or `restore`. As in Velero, the cause of a partial failure is not in it.
fn outcome(what: &str, attempted: u32, errors: u32) -> Value {
    json!({
        "phase": if errors > 0 { "PartiallyFailed" } else { "Completed" },
        "completionTimestamp": timestamp(),
        "errors": (errors > 0).then_some(errors),
        format!("{what}ItemOperationsAttempted"): attempted,
        format!("{what}ItemOperationsCompleted"): attempted - errors,
        format!("{what}ItemOperationsFailed"): (errors > 0).then_some(errors),
    })
}
