//! The fake Velero's Restores and DataDownloads.

use super::kopia::Tree;
use super::{
    BACKUP_LABEL, FakeVelero, Index, SavedClaim, TIME_SCALE, bucket, claims_key, data_prefix, duration, failed,
    finalizing, includes_claims, invalid, outcome, portable,
};
use crate::kubernetes::Cluster;
use crate::volumes::fake_storage::SELECTED_NODE;
use crate::volumes::objects::{BACKUP, CLAIM, DOWNLOAD, NODE, POLL, RESTORE, name, text, timestamp};
use crate::volumes::s3::Bucket;
use crate::wait::until;
use anyhow::{Context, Result, ensure};
use serde_json::{Value, json};
use std::time::{Duration, Instant};

/// The default of the node agent's `--data-mover-prepare-timeout`.
const PREPARE_TIMEOUT: Duration = Duration::from_mins(30);
const RESTORE_LABEL: &str = "velero.io/restore-name";
const DROPPED_ANNOTATIONS: [&str; 5] = [
    "pv.kubernetes.io/bind-completed",
    "pv.kubernetes.io/bound-by-controller",
    "volume.kubernetes.io/storage-provisioner",
    "volume.beta.kubernetes.io/storage-provisioner",
    SELECTED_NODE,
];

/// A Restore that has passed validation.
struct Job<'a> {
    restore: &'a Value,
    backup: Value,
    bucket: Bucket,
}

impl FakeVelero {
    pub(super) async fn restore(self, restore: Value) -> Result<()> {
        let objects = &self.storage.objects;
        let validate = async {
            let wanted = text(&restore, "/spec/backupName");
            let backup = objects.get(BACKUP, wanted).await.context("Error retrieving backup")?;
            let bucket = bucket(&self.location_of(&backup).await?)?;
            anyhow::Ok(Job { restore: &restore, backup, bucket })
        };
        let status = match validate.await {
            Ok(job) => self.run_restore(&job).await.unwrap_or_else(|error| failed(&error)),
            Err(error) => invalid(&error),
        };
        objects.set_status(RESTORE, name(&restore), status).await.map(drop)
    }

    async fn run_restore(&self, job: &Job<'_>) -> Result<Value> {
        let (objects, own) = (&self.storage.objects, name(job.restore));
        objects.set_status(RESTORE, own, json!({ "phase": "InProgress", "startTimestamp": timestamp() })).await?;
        let saved = job.bucket.get(&claims_key(name(&job.backup))).await.context("error downloading backup")?;
        let mut saved: Vec<SavedClaim> = serde_json::from_slice(&saved).context("error parsing backup contents")?;
        saved.retain(|_| includes_claims(&job.restore["spec"]));
        let (mut downloads, mut warnings) = (Vec::new(), 0);
        for SavedClaim { claim, index } in &saved {
            if objects.find(CLAIM, name(claim)).await?.is_some() {
                warnings += 1;
                continue;
            }
            // Without data, the claim gets an empty volume and the restore still succeeds.
            let index = index.as_ref().filter(|_| job.restore["spec"]["restorePVs"] != false);
            if let Some(index) = index {
                let spec = json!({
                    "backupStorageLocation": job.backup["spec"]["storageLocation"],
                    "operationTimeout": job.backup["spec"]["csiSnapshotTimeout"].as_str().unwrap_or("10m0s"),
                    "snapshotID": name(&job.backup),
                    "sourceNamespace": Cluster::NAMESPACE,
                    "targetVolume": { "namespace": Cluster::NAMESPACE, "pvc": name(claim), "pv": "" },
                });
                downloads.push((self.create_transfer(DOWNLOAD, job.restore, RESTORE_LABEL, spec).await?, index));
            }
            objects.create(CLAIM, restored_claim(claim, job, index.is_some())).await?;
        }
        self.set_phase(RESTORE, own, "WaitingForPluginOperations").await?;
        let mut errors = 0;
        for (download, index) in &downloads {
            let result = self.download(job, download, index).await;
            errors += u32::from(!self.finish_transfer(DOWNLOAD, download, result).await?);
        }
        self.set_phase(RESTORE, own, finalizing(errors)).await?;
        let mut status = outcome("restore", downloads.len().try_into()?, errors);
        status["warnings"] = json!((warnings > 0).then_some(warnings));
        status["progress"] = json!({ "totalItems": saved.len(), "itemsRestored": saved.len() });
        Ok(status)
    }

    /// Fills a new volume and binds it to the claim. Returns the number of bytes.
    async fn download(&self, job: &Job<'_>, own: &str, index: &Index) -> Result<usize> {
        let (objects, began) = (&self.storage.objects, Instant::now());
        let claim = loop {
            // Like Velero, this does not look at `cancel` meanwhile.
            let download = objects.get(DOWNLOAD, own).await?;
            let claim = objects.get(CLAIM, text(&download, "/spec/targetVolume/pvc")).await?;
            if self.storage.has_consumer(&claim).await.context("error to expose snapshot")? {
                break claim;
            }
            let is_early = began.elapsed() < duration(&download, "operationTimeout", 600);
            ensure!(is_early, "error to expose snapshot: error to wait target PVC consumed");
            tokio::time::sleep(POLL).await;
        };
        if let Some(node) = claim["metadata"]["annotations"][SELECTED_NODE].as_str() {
            until("timeout on preparing data download", PREPARE_TIMEOUT / TIME_SCALE, || self.schedule(node)).await?;
        }
        self.begin_transfer(DOWNLOAD, own).await?;
        let mut tree = Tree { directories: index.directories.clone(), ..Tree::default() };
        for (path, checksum) in &index.checksums {
            let key = format!("{}{}/{path}", data_prefix(name(&job.backup)), name(&claim));
            let bytes = job.bucket.get(&key).await.context("data path restore failed")?;
            ensure!(crate::sha256_hex(&bytes) == *checksum, "data path restore failed: invalid checksum of {path}");
            tree.files.insert(path.clone(), bytes);
        }
        let is_sparse = job.restore["spec"]["uploaderConfig"]["writeSparseFiles"] == true;
        self.storage.create_volume(&claim, |dir| tree.write(dir, is_sparse)).await?;
        let is_bound = || async {
            ensure!(objects.get(CLAIM, name(&claim)).await?["status"]["phase"] == "Bound", "not bound");
            Ok(())
        };
        until("error to wait restore PV bound", POLL * 1_200, is_bound).await?;
        Ok(tree.size())
    }

    /// Fails if a download's pod could not be scheduled. It is pinned to the claim's `node`, and tolerates no taint.
    async fn schedule(&self, node: &str) -> Result<()> {
        let node = self.storage.objects.get(NODE, node).await?;
        let mut taints = node["spec"]["taints"].as_array().into_iter().flatten();
        let taint = taints.find(|taint| taint["effect"] != "PreferNoSchedule");
        ensure!(taint.is_none(), "the node has the untolerated taint {}", json!(taint));
        Ok(())
    }
}

/// The claim to create. With `has_data`, a selector keeps provisioners away until the data mover has a volume for it.
fn restored_claim(saved: &Value, job: &Job<'_>, has_data: bool) -> Value {
    let (mut metadata, mut spec) = (portable(saved), saved["spec"].clone());
    metadata["labels"][BACKUP_LABEL] = name(&job.backup).into();
    metadata["labels"][RESTORE_LABEL] = name(job.restore).into();
    if let Some(annotations) = metadata["annotations"].as_object_mut() {
        annotations.retain(|key, _| !DROPPED_ANNOTATIONS.contains(&key.as_str()));
    }
    spec["volumeName"] = Value::Null;
    if has_data {
        spec["selector"]["matchLabels"]["velero.io/dynamic-pv-restore"] = crate::random_hex(8).into();
    }
    json!({ "metadata": metadata, "spec": spec })
}
