//! The fake CSI driver's provisioner, attacher and snapshotter. Volumes and snapshots are directories, and the clusters
//! of one provider see the same ones. Only a volume without subdirectories can be snapshotted.

use super::evidence::{StepKind, StepLog};
use super::fake_csi::DRIVER;
use super::objects::{
    ATTACHMENT, CLAIM, Objects, POLL, SNAPSHOT, SNAPSHOT_CLASS, SNAPSHOT_CONTENT, STORAGE_CLASS, VOLUME, name, text,
    timestamp,
};
use crate::clock::now_ns;
use anyhow::{Context, Result};
use serde_json::{Value, json};
use std::collections::BTreeMap;
use std::path::{Path, PathBuf};

pub(super) const SELECTED_NODE: &str = "volume.kubernetes.io/selected-node";

/// The contents of a volume, by file name.
type Files = BTreeMap<String, Vec<u8>>;

/// Reads a volume. Its only changing file is appended to, so the result is the volume at one point in time.
fn read_files(dir: &Path) -> Result<Files> {
    let read = |entry: std::io::Result<std::fs::DirEntry>| {
        let entry = entry?;
        Ok((entry.file_name().to_string_lossy().into_owned(), std::fs::read(entry.path())?))
    };
    std::fs::read_dir(dir).with_context(|| dir.display().to_string())?.map(read).collect()
}

fn write_files(dir: &Path, files: &Files) -> Result<()> {
    std::fs::create_dir_all(dir)?;
    Ok(files.iter().try_for_each(|(name, bytes)| std::fs::write(dir.join(name), bytes))?)
}

#[derive(Clone)]
pub(super) struct FakeStorage {
    pub objects: Objects,
    /// The provider's volumes and snapshots, by handle.
    pub disks: PathBuf,
    pub log: StepLog,
}

impl FakeStorage {
    /// Runs the provisioner and the snapshotter.
    pub(super) async fn run(self) {
        // Like real CSI provisioners, this one leaves a claim with a selector alone.
        let is_new = |claim: &Value| claim["spec"]["volumeName"].is_null() && claim["spec"]["selector"].is_null();
        let is_garbage = |volume: &Value| {
            volume["status"]["phase"] == "Released" && volume["spec"]["persistentVolumeReclaimPolicy"] == "Delete"
        };
        tokio::join!(
            self.objects.for_each(CLAIM, is_new, |claim| self.clone().provision(claim)),
            self.objects.for_each(VOLUME, is_garbage, |volume| self.clone().reclaim(volume)),
            self.objects.for_each(SNAPSHOT, |_| true, |snapshot| self.clone().snapshot(snapshot)),
        );
    }

    pub(super) async fn run_attacher(self) {
        self.objects.for_each(ATTACHMENT, |_| true, |attachment| self.clone().attach(attachment)).await;
    }

    /// The directory of a bound claim.
    pub(super) async fn directory(&self, claim: &Value) -> Result<PathBuf> {
        let volume = self.objects.get(VOLUME, text(claim, "/spec/volumeName")).await?;
        Ok(self.disks.join(text(&volume, "/spec/csi/volumeHandle")))
    }

    /// Whether the claim's class allows its volume to be created now. Fails if there is no such class.
    pub(super) async fn has_consumer(&self, claim: &Value) -> Result<bool> {
        let class = self.objects.get(STORAGE_CLASS, text(claim, "/spec/storageClassName")).await?;
        Ok(class["volumeBindingMode"] == "Immediate" || claim["metadata"]["annotations"][SELECTED_NODE].is_string())
    }

    async fn provision(self, first: Value) -> Result<()> {
        let began_ns = now_ns();
        loop {
            let current = self.objects.find(CLAIM, name(&first)).await?;
            let Some(claim) = current.filter(|claim| claim["metadata"]["uid"] == first["metadata"]["uid"]) else {
                return Ok(());
            };
            if self.has_consumer(&claim).await.unwrap_or(false)
                && let Ok(files) = self.initial_files(&claim).await
            {
                self.create_volume(&claim, |dir| write_files(dir, &files)).await?;
                if let Some(source) = claim["spec"]["dataSource"]["name"].as_str() {
                    self.log.record(StepKind::Clone, source, "Completed", began_ns);
                }
                return Ok(());
            }
            tokio::time::sleep(POLL).await;
        }
    }

    /// Fails while the claim's data source is not ready.
    async fn initial_files(&self, claim: &Value) -> Result<Files> {
        let Some(source) = claim["spec"]["dataSource"]["name"].as_str() else { return Ok(Files::new()) };
        let snapshot = self.objects.get(SNAPSHOT, source).await?;
        let content = snapshot["status"]["boundVolumeSnapshotContentName"].as_str().context("not ready")?;
        let content = self.objects.get(SNAPSHOT_CONTENT, content).await?;
        read_files(&self.disks.join(text(&content, "/status/snapshotHandle")))
    }

    /// Creates a volume that is reserved for `claim`. `fill` creates its directory. Kubernetes binds the two.
    pub(super) async fn create_volume(&self, claim: &Value, fill: impl FnOnce(&Path) -> Result<()>) -> Result<()> {
        let (spec, uid) = (&claim["spec"], text(claim, "/metadata/uid"));
        let class = self.objects.get(STORAGE_CLASS, text(spec, "/storageClassName")).await?;
        let handle = format!("vol-{}", crate::random_hex(6));
        fill(&self.disks.join(&handle))?;
        let volume = json!({
            "metadata": {
                "name": format!("pvc-{uid}"),
                "labels": spec["selector"]["matchLabels"],
                "annotations": { "pv.kubernetes.io/provisioned-by": DRIVER },
            },
            "spec": {
                "capacity": spec["resources"]["requests"],
                "accessModes": spec["accessModes"],
                "storageClassName": spec["storageClassName"],
                "persistentVolumeReclaimPolicy": class["reclaimPolicy"],
                "claimRef": reference(claim),
                "csi": { "driver": DRIVER, "volumeHandle": handle },
            },
        });
        self.objects.create(VOLUME, volume).await.map(drop)
    }

    /// Every node can reach the directories, so there is nothing to do. Deleting the object completes the detach.
    async fn attach(self, attachment: Value) -> Result<()> {
        self.objects.set_status(ATTACHMENT, name(&attachment), json!({ "attached": true })).await.map(drop)
    }

    async fn reclaim(self, volume: Value) -> Result<()> {
        std::fs::remove_dir_all(self.disks.join(text(&volume, "/spec/csi/volumeHandle")))?;
        self.objects.delete(VOLUME, name(&volume)).await
    }

    /// Makes a snapshot ready, and applies its deletion policy once it is deleted.
    async fn snapshot(self, snapshot: Value) -> Result<()> {
        let (own, began_ns) = (name(&snapshot), now_ns());
        let content = match self.bind_content(&snapshot).await {
            Ok(content) => content,
            Err(error) => {
                let error = json!({ "message": format!("{error:#}"), "time": timestamp() });
                return self
                    .objects
                    .set_status(SNAPSHOT, own, json!({ "readyToUse": false, "error": error }))
                    .await
                    .map(drop);
            }
        };
        let status = json!({
            "readyToUse": true,
            "boundVolumeSnapshotContentName": name(&content),
            "creationTime": timestamp(),
            "restoreSize": content["status"]["restoreSize"].to_string(),
        });
        self.objects.set_status(SNAPSHOT, own, status).await?;
        self.log.record(StepKind::Snapshot, own, "Completed", began_ns);
        while !matches!(self.objects.find(SNAPSHOT, own).await, Ok(None)) {
            tokio::time::sleep(POLL * 20).await;
        }
        let current = self.objects.find(SNAPSHOT_CONTENT, name(&content)).await?;
        if current.is_some_and(|content| content["spec"]["deletionPolicy"] == "Delete") {
            std::fs::remove_dir_all(self.disks.join(text(&content, "/status/snapshotHandle")))?;
            self.objects.delete(SNAPSHOT_CONTENT, name(&content)).await?;
        }
        Ok(())
    }

    /// Takes the snapshot, or finds the existing one that it imports. Returns its VolumeSnapshotContent.
    async fn bind_content(&self, snapshot: &Value) -> Result<Value> {
        let spec = &snapshot["spec"];
        let (content, handle) = if let Some(existing) = spec["source"]["volumeSnapshotContentName"].as_str() {
            let find = || self.objects.get(SNAPSHOT_CONTENT, existing);
            let content = crate::wait::until("the content exists", POLL * 200, find).await?;
            let owner = &content["spec"]["volumeSnapshotRef"];
            let is_own = ["name", "namespace"].iter().all(|key| owner[key] == snapshot["metadata"][key]);
            anyhow::ensure!(is_own, "VolumeSnapshotContent {existing} is bound to a different snapshot");
            let handle = text(&content, "/spec/source/snapshotHandle").to_owned();
            (content, handle)
        } else {
            let class = self.objects.get(SNAPSHOT_CLASS, text(spec, "/volumeSnapshotClassName")).await?;
            let claim = self.objects.get(CLAIM, text(spec, "/source/persistentVolumeClaimName")).await?;
            let (volume, handle) = (self.directory(&claim).await?, format!("snap-{}", crate::random_hex(6)));
            write_files(&self.disks.join(&handle), &read_files(&volume)?)?;
            let content = json!({
                "metadata": { "name": format!("snapcontent-{}", text(snapshot, "/metadata/uid")) },
                "spec": {
                    "driver": DRIVER,
                    "deletionPolicy": class["deletionPolicy"],
                    "source": { "volumeHandle": volume.file_name().map(|name| name.to_string_lossy()) },
                    "volumeSnapshotClassName": name(&class),
                    "volumeSnapshotRef": reference(snapshot),
                },
            });
            (self.objects.create(SNAPSHOT_CONTENT, content).await?, handle)
        };
        let size: usize = read_files(&self.disks.join(&handle))?.values().map(Vec::len).sum();
        let status = json!({ "readyToUse": true, "snapshotHandle": handle, "restoreSize": size });
        self.objects.set_status(SNAPSHOT_CONTENT, name(&content), status).await
    }
}

fn reference(object: &Value) -> Value {
    let metadata = &object["metadata"];
    json!({ "namespace": metadata["namespace"], "name": metadata["name"], "uid": metadata["uid"] })
}
