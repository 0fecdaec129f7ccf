//! A fake of Velero with its CSI data mover, for the claims of one namespace. It follows Velero's phases and labels,
//! and keeps the data in a real bucket. It does not expire backups, and reacts at once where Velero polls.

mod restore;

use super::evidence::CopyKind;
use super::fake_storage::{FakeStorage, read_files};
use super::objects::{BACKUP, CLAIM, Kind, LOCATION, POLL, RESTORE, UPLOAD, name, text, timestamp};
use super::s3::Bucket;
use crate::clock::now_ns;
use crate::kubernetes::Cluster;
use anyhow::{Context, Result, ensure};
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::{Duration, Instant};

const BACKUP_LABEL: &str = "velero.io/backup-name";
/// The object that makes a backup visible to other clusters, below `backups/NAME/`.
const METADATA: &str = "velero-backup.json";

/// A claim in a backup.
#[derive(Serialize, Deserialize)]
struct SavedClaim {
    claim: Value,
    /// SHA-256 by file name. `None` if its data was not uploaded.
    checksums: Option<BTreeMap<String, String>>,
}

/// The prefix of the keys of a backup's data.
pub(super) fn data_prefix(backup: &str) -> String {
    format!("kopia/{backup}/")
}

fn claims_key(backup: &str) -> String {
    format!("claims/{backup}.json")
}

#[derive(Clone)]
pub(super) struct FakeVelero {
    pub storage: FakeStorage,
    /// No upload or download gets past `Accepted` while a scenario holds this for writing.
    pub transfers: Arc<tokio::sync::RwLock<()>>,
}

impl FakeVelero {
    pub(super) async fn run(self) {
        let (objects, is_new) = (&self.storage.objects, |object: &Value| object["status"]["phase"].is_null());
        tokio::join!(
            objects.for_each(LOCATION, |_| true, |location| self.clone().follow_location(location)),
            objects.for_each(BACKUP, is_new, |backup| self.clone().backup(backup)),
            objects.for_each(RESTORE, is_new, |restore| self.clone().restore(restore)),
        );
    }

    /// Validates a location, and syncs its backups, at the intervals that it specifies.
    async fn follow_location(self, first: Value) -> Result<()> {
        let (objects, own) = (&self.storage.objects, name(&first));
        let (mut validate_at, mut sync_at) = (Instant::now(), Instant::now());
        while let Some(mut location) = objects.find(LOCATION, own).await? {
            if Instant::now() >= validate_at {
                validate_at = Instant::now() + duration(&location, "validationFrequency", 60);
                let problem = bucket(&location)?.list("metadata/").await.err();
                let status = json!({
                    "phase": if problem.is_some() { "Unavailable" } else { "Available" },
                    "message": problem.map(|error| format!("BackupStorageLocation \"{own}\" is unavailable: {error:#}")),
                    "lastValidationTime": timestamp(),
                });
                location = objects.set_status(LOCATION, own, status).await?;
            }
            if Instant::now() >= sync_at {
                sync_at = Instant::now() + duration(&location, "backupSyncPeriod", 60);
                // The next sync tries again.
                let _ = self.sync(&location).await;
            }
            tokio::time::sleep_until(validate_at.min(sync_at).into()).await;
        }
        Ok(())
    }

    /// Creates the Backups that only the bucket has, and deletes the completed ones that it lacks.
    async fn sync(&self, location: &Value) -> Result<()> {
        ensure!(location["status"]["phase"] == "Available", "unavailable");
        let (objects, bucket) = (&self.storage.objects, bucket(location)?);
        let (known, keys) = (objects.list(BACKUP, "").await?, bucket.list("backups/").await?);
        let key_of = |backup: &Value| format!("backups/{}/{METADATA}", name(backup));
        for key in keys.iter().filter(|key| !known.iter().any(|backup| key_of(backup) == **key)) {
            let saved: Value = serde_json::from_slice(&bucket.get(key).await?)?;
            if !matches!(text(&saved, "/status/phase"), "Completed" | "PartiallyFailed" | "Failed") {
                continue;
            }
            let mut backup = json!({ "metadata": portable(&saved), "spec": saved["spec"], "status": saved["status"] });
            backup["spec"]["storageLocation"] = name(location).into();
            backup["metadata"]["labels"]["velero.io/storage-location"] = name(location).into();
            objects.create(BACKUP, backup).await?;
            self.storage.log.record(CopyKind::Sync, name(&saved), text(&saved, "/status/phase"), now_ns(), 0);
        }
        for backup in known.iter().filter(|backup| backup["spec"]["storageLocation"] == name(location)) {
            if backup["status"]["phase"] == "Completed" && !keys.contains(&key_of(backup)) {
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

    async fn backup(self, backup: Value) -> Result<()> {
        let (own, began_ns) = (name(&backup), now_ns());
        self.set_phase(BACKUP, own, "Queued").await?;
        self.set_phase(BACKUP, own, "ReadyToStart").await?;
        let location = self.location_of(&backup).await.and_then(|location| {
            ensure!(location["spec"]["accessMode"] != "ReadOnly", "the location is in read-only mode");
            Ok(location)
        });
        let status = match location {
            Ok(location) => self.run_backup(&backup, &bucket(&location)?).await.unwrap_or_else(|error| failed(&error)),
            Err(error) => invalid(&error),
        };
        let phase = text(&status, "/phase").to_owned();
        self.storage.objects.set_status(BACKUP, own, status).await?;
        self.storage.log.record(CopyKind::Backup, own, &phase, began_ns, 0);
        Ok(())
    }

    /// Returns the final status, unless the backup fails as a whole.
    async fn run_backup(&self, backup: &Value, bucket: &Bucket) -> Result<Value> {
        let (objects, own, spec) = (&self.storage.objects, name(backup), &backup["spec"]);
        let key = format!("backups/{own}/{METADATA}");
        let started = json!({ "phase": "InProgress", "startTimestamp": timestamp() });
        let started = objects.set_status(BACKUP, own, started).await?;
        ensure!(!bucket.list(&key).await?.contains(&key), "backup already exists in object storage");
        let labels = spec["labelSelector"]["matchLabels"].as_object().into_iter().flatten();
        let labels: Vec<String> = labels.map(|(key, value)| format!("{key}={}", text(value, ""))).collect();
        let claims = if includes_claims(spec) { objects.list(CLAIM, &labels.join(",")).await? } else { Vec::new() };
        let moves_data = spec["snapshotMoveData"] == true && spec["snapshotVolumes"] != false;
        bucket.put(&key, serde_json::to_vec(&started)?).await.context("error putting the backup's metadata")?;
        self.set_phase(BACKUP, own, "WaitingForPluginOperations").await?;
        let (mut saved, mut attempted, mut errors) = (Vec::new(), 0, 0);
        for claim in claims {
            let mut checksums = None;
            if moves_data && claim["status"]["phase"] == "Bound" {
                checksums = self.upload(backup, &claim, bucket).await?;
                (attempted, errors) = (attempted + 1, errors + u32::from(checksums.is_none()));
            }
            saved.push(SavedClaim { claim, checksums });
        }
        let mut finished = self.set_phase(BACKUP, own, finalizing(errors)).await?;
        let mut status = outcome("backup", attempted, errors);
        status["progress"] = json!({ "totalItems": saved.len(), "itemsBackedUp": saved.len() });
        status["startTimestamp"] = started["status"]["startTimestamp"].clone();
        finished["status"] = status.clone();
        bucket.put(&claims_key(own), serde_json::to_vec(&saved)?).await?;
        bucket.put(&key, serde_json::to_vec(&finished)?).await?;
        Ok(status)
    }

    /// Copies one claim under a DataUpload. Returns its checksums, or `None` if the DataUpload failed.
    async fn upload(&self, backup: &Value, claim: &Value, bucket: &Bucket) -> Result<Option<BTreeMap<String, String>>> {
        let files = read_files(&self.storage.directory(claim).await?)?;
        let spec = json!({
            "backupStorageLocation": backup["spec"]["storageLocation"],
            "operationTimeout": backup["spec"]["csiSnapshotTimeout"].as_str().unwrap_or("10m0s"),
            "snapshotType": "CSI",
            "sourceNamespace": Cluster::NAMESPACE,
            "sourcePVC": name(claim),
        });
        let upload = self.create_transfer(UPLOAD, backup, BACKUP_LABEL, spec).await?;
        let copy = async {
            self.begin_transfer(UPLOAD, &upload).await?;
            for (file, bytes) in &files {
                let key = format!("{}{}/{file}", data_prefix(name(backup)), name(claim));
                bucket.put(&key, bytes.clone()).await.context("data path backup failed")?;
            }
            Ok(files.values().map(Vec::len).sum())
        };
        let checksums = files.iter().map(|(file, bytes)| (file.clone(), crate::sha256_hex(bytes))).collect();
        Ok(self.finish_transfer(UPLOAD, &upload, copy.await).await?.then_some(checksums))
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
        ensure!(transfer["spec"]["cancel"] != true, "canceled");
        Ok(())
    }

    /// Records the bytes that were copied, or the error. Returns whether the transfer completed.
    async fn finish_transfer(&self, kind: Kind, own: &str, result: Result<usize>) -> Result<bool> {
        let objects = &self.storage.objects;
        let mut status = match &result {
            Ok(bytes) => json!({ "phase": "Completed", "progress": { "totalBytes": bytes, "bytesDone": bytes } }),
            Err(_) if objects.get(kind, own).await?["spec"]["cancel"] == true => json!({ "phase": "Canceled" }),
            Err(error) => json!({ "phase": "Failed", "message": format!("{error:#}") }),
        };
        status["completionTimestamp"] = timestamp();
        objects.set_status(kind, own, status).await?;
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
