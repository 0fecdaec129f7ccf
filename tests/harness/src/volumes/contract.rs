//! What Tidegate relies on in Velero. The same checks run against the real one and the fake, so that the fake stays true.
//!
//! Tidegate itself does not run. The first cluster has the workload, and the second restores its claim.

use super::fake_storage::SELECTED_NODE;
use super::objects::{BACKUP, CLAIM, DELETION, DOWNLOAD, Kind, Objects, RESTORE, UPLOAD, is_finished, name, text};
use super::testbed::VolumeTestbed;
use super::{APP, BUCKET, LOCATION_NAME, samples};
use crate::kubernetes::Cluster;
use crate::wait::until;
use anyhow::{Context, Result, ensure};
use k8s_openapi::jiff::Timestamp;
use serde_json::{Value, json};

const CLAIM_NAME: &str = "data-ledger-0";
const BACKUP_PHASES: [&str; 6] =
    ["Queued", "ReadyToStart", "InProgress", "WaitingForPluginOperations", "Finalizing", "Completed"];
const CENTURY_HOURS: i64 = 876_000;
const RESTORE_LABEL: &str = "velero.io/restore-name";

/// A Backup like Tidegate's.
fn backup(own: &str) -> Value {
    let spec = json!({
        "includedNamespaces": [Cluster::NAMESPACE],
        "includedResources": ["persistentvolumeclaims", "persistentvolumes"],
        "labelSelector": { "matchLabels": { "app": APP } },
        "snapshotMoveData": true,
        "defaultVolumesToFsBackup": false,
        "storageLocation": LOCATION_NAME,
        "ttl": format!("{CENTURY_HOURS}h"),
    });
    json!({ "metadata": { "name": own, "labels": { "a": "label" }, "annotations": { "an": "annotation" } }, "spec": spec })
}

/// A Restore like Tidegate's.
fn restore(own: &str, backup: &str) -> Value {
    let spec = json!({
        "includedNamespaces": [Cluster::NAMESPACE],
        "includedResources": ["persistentvolumeclaims", "persistentvolumes"],
        "backupName": backup,
        "restorePVs": true,
        "uploaderConfig": { "writeSparseFiles": true },
    });
    json!({ "metadata": { "name": own }, "spec": spec })
}

fn phase(object: &Value) -> &str {
    text(object, "/status/phase")
}

async fn uploads(objects: &Objects, backup: &str) -> Result<Vec<Value>> {
    objects.list(UPLOAD, &format!("velero.io/backup-name={backup}")).await
}

async fn downloads(objects: &Objects, restore: &str) -> Result<Vec<Value>> {
    objects.list(DOWNLOAD, &format!("{RESTORE_LABEL}={restore}")).await
}

impl VolumeTestbed<'_> {
    pub(super) async fn check_contract(&self) -> Result<()> {
        let volume = self.clusters[0].volumes().await?.remove(0);
        samples::create(&volume).await?;
        self.check_validation().await?;
        self.check_queue_and_phases().await?;
        self.check_backups().await?;
        samples::change_unnoticeably(&volume)?;
        self.run_to_end(self.source(), BACKUP, backup("newest")).await?;
        self.check_existing_claim_is_skipped().await?;
        self.check_sync().await?;
        self.check_abandoned_download().await?;
        self.check_restore().await?;
        self.check_deletion().await
    }

    fn source(&self) -> &Objects {
        &self.clusters[0].objects
    }

    fn target(&self) -> &Objects {
        &self.clusters[1].objects
    }

    async fn await_object(&self, objects: &Objects, kind: Kind, own: &str, holds: fn(&Value) -> bool) -> Result<Value> {
        until(&format!("{} {own} gets ahead", kind.2), self.setup.timeout(), || async {
            let object = objects.get(kind, own).await?;
            ensure!(holds(&object), "{}", object["status"]);
            Ok(object)
        })
        .await
    }

    async fn await_gone(&self, objects: &Objects, kind: Kind, own: &str) -> Result<()> {
        until(&format!("{} {own} is gone", kind.2), self.setup.timeout(), || async {
            let found = objects.find(kind, own).await?;
            ensure!(found.is_none(), "{}", json!(found)["status"]);
            Ok(())
        })
        .await
    }

    async fn run_to_end(&self, objects: &Objects, kind: Kind, object: Value) -> Result<Value> {
        let created = objects.create(kind, object).await?;
        self.await_object(objects, kind, name(&created), is_finished).await
    }

    async fn check_validation(&self) -> Result<()> {
        let mut nowhere = backup("nowhere");
        nowhere["spec"]["storageLocation"] = "missing".into();
        for (kind, object) in [(BACKUP, nowhere), (RESTORE, restore("unknown", "missing"))] {
            let ended = self.run_to_end(self.source(), kind, object).await?;
            let cause = text(&ended, "/status/validationErrors/0");
            let claim = format!("a {} that names something missing fails validation: {cause}", kind.2);
            self.check(&claim, phase(&ended) == "FailedValidation" && cause.contains("missing"));
        }
        Ok(())
    }

    /// Creates the backup `first`, and at once the backup `empty`, which matches no claim.
    async fn check_queue_and_phases(&self) -> Result<()> {
        let mut empty = backup("empty");
        empty["spec"]["labelSelector"]["matchLabels"]["app"] = "none".into();
        let changes = std::sync::Mutex::new(Vec::new());
        let note = |backup: Value, _is_deleted: bool| crate::lock(&changes).push(backup);
        let has_seen = |own: &'static str| {
            let is_end = move |backup: &Value| name(backup) == own && is_finished(backup);
            let changes = &changes;
            until(own, self.setup.timeout(), move || async move {
                crate::lock(changes).iter().any(is_end).then_some(()).context("the backup has not ended")
            })
        };
        let run = async {
            // That backup exists already, so the watch has begun once it shows.
            has_seen("nowhere").await?;
            self.source().create(BACKUP, backup("first")).await?;
            self.source().create(BACKUP, empty).await?;
            has_seen("first").await?;
            has_seen("empty").await
        };
        tokio::select! {
            () = self.source().watch(BACKUP, note) => {}
            result = run => result?,
        }

        let changes = crate::lock(&changes);
        let mut phases: Vec<&str> = changes.iter().filter(|backup| name(backup) == "first").map(phase).collect();
        phases.retain(|phase| !phase.is_empty());
        phases.dedup();
        self.check(&format!("a backup passes through {phases:?}"), phases == BACKUP_PHASES);
        let position =
            |own: &str, wanted: &str| changes.iter().position(|one| name(one) == own && phase(one) == wanted);
        let is_after = position("empty", "InProgress") > position("first", "WaitingForPluginOperations");
        self.check("the next one starts only once it has its snapshots", is_after);
        Ok(())
    }

    async fn check_backups(&self) -> Result<()> {
        let first = self.source().get(BACKUP, "first").await?;
        let began: Timestamp = text(&first, "/status/startTimestamp").parse()?;
        let expiry: Timestamp = text(&first, "/status/expiration").parse()?;
        let hours = expiry.duration_since(began).as_hours();
        self.check(&format!("it expires after its `ttl`: {hours} hours"), hours.abs_diff(CENTURY_HOURS) <= 1);

        let found = uploads(self.source(), "first").await?;
        let [upload] = &found[..] else { anyhow::bail!("expected one DataUpload: {}", json!(found)) };
        let progress = &upload["status"]["progress"];
        let has_bytes = progress["totalBytes"].as_u64() > Some(0) && progress["bytesDone"] == progress["totalBytes"];
        let is_complete = upload["spec"]["sourcePVC"] == CLAIM_NAME && phase(upload) == "Completed";
        self.check(&format!("its DataUpload names the claim and the size: {progress}"), is_complete && has_bytes);

        let empty = self.source().get(BACKUP, "empty").await?;
        let has_no_data = uploads(self.source(), "empty").await?.is_empty();
        self.check("a backup that has copied nothing is Completed too", phase(&empty) == "Completed" && has_no_data);
        Ok(())
    }

    async fn check_existing_claim_is_skipped(&self) -> Result<()> {
        let ended = self.run_to_end(self.source(), RESTORE, restore("skipped", "newest")).await?;
        let labels = &self.source().get(CLAIM, CLAIM_NAME).await?["metadata"]["labels"];
        let is_skipped = downloads(self.source(), "skipped").await?.is_empty() && labels[RESTORE_LABEL].is_null();
        self.check("a restore skips a claim that exists, and is Completed", phase(&ended) == "Completed" && is_skipped);
        Ok(())
    }

    async fn check_sync(&self) -> Result<()> {
        let synced = self.await_object(self.target(), BACKUP, "newest", |_| true).await?;
        let metadata = &synced["metadata"];
        let is_marked = metadata["labels"]["a"] == "label" && metadata["annotations"]["an"] == "annotation";
        let claim = "the other cluster finds the backup once it is Completed, with its labels and annotations";
        self.check(claim, phase(&synced) == "Completed" && is_marked);
        Ok(())
    }

    /// Starts a Restore in the target, and returns its DataDownload once that waits for the claim's node.
    async fn begin_restore(&self, own: &str) -> Result<Value> {
        self.target().create(RESTORE, restore(own, "newest")).await?;
        let claim = self.await_object(self.target(), CLAIM, CLAIM_NAME, |_| true).await?;
        let is_unplaced = claim["metadata"]["annotations"][SELECTED_NODE].is_null();
        let is_labelled = claim["metadata"]["labels"][RESTORE_LABEL] == own;
        self.check("the restored claim has the Restore's name in a label, and no node", is_labelled && is_unplaced);
        let download = downloads(self.target(), own).await?.pop().context("the claim has no DataDownload")?;
        self.await_object(self.target(), DOWNLOAD, name(&download), |download| phase(download) == "Accepted").await
    }

    /// While a download waits for a node, Velero does not see that it is canceled.
    async fn check_abandoned_download(&self) -> Result<()> {
        let download = self.begin_restore("abandoned").await?;
        self.target().patch(DOWNLOAD, name(&download), json!({ "spec": { "cancel": true } })).await?;
        // A whole backup takes far longer than a cancellation.
        self.run_to_end(self.source(), BACKUP, backup("meanwhile")).await?;
        let later = self.target().get(DOWNLOAD, name(&download)).await?;
        self.check("a canceled download keeps waiting for its claim's node", phase(&later) == "Accepted");
        self.target().delete(CLAIM, CLAIM_NAME).await?;
        let ended = self.await_object(self.target(), DOWNLOAD, name(&download), |one| phase(one) != "Accepted").await?;
        self.check("it fails once the claim is deleted", phase(&ended) == "Failed");
        self.await_gone(self.target(), CLAIM, CLAIM_NAME).await
    }

    async fn check_restore(&self) -> Result<()> {
        let download = self.begin_restore("whole").await?;
        self.target()
            .patch(CLAIM, CLAIM_NAME, json!({ "metadata": { "annotations": { SELECTED_NODE: "node" } } }))
            .await?;
        let ended = self.await_object(self.target(), RESTORE, "whole", is_finished).await?;
        let download = self.target().get(DOWNLOAD, name(&download)).await?;
        let is_copied = download["spec"]["targetVolume"]["pvc"] == CLAIM_NAME && phase(&download) == "Completed";
        self.check("with a node, the download and the restore complete", is_copied && phase(&ended) == "Completed");
        // Velero finalizes one Restore at a time, and waits for up to ten minutes until its claims exist.
        let abandoned = self.await_object(self.target(), RESTORE, "abandoned", is_finished).await?;
        self.check("the abandoned restore has ended too", phase(&abandoned) == "PartiallyFailed");

        self.await_object(self.target(), CLAIM, CLAIM_NAME, |claim| phase(claim) == "Bound").await?;
        let findings = samples::examine(&self.clusters[1].volumes().await?[0]).await?;
        let preserved: Vec<&str> = findings.iter().filter(|one| one.is_preserved).map(|one| one.kind).collect();
        self.check(&format!("of the sample files, it preserves {preserved:?}"), preserved == ["sparse"]);
        Ok(())
    }

    async fn check_deletion(&self) -> Result<()> {
        let mut expiring = backup("expiring");
        expiring["spec"]["ttl"] = "1s".into();
        self.source().create(BACKUP, expiring).await?;
        self.target().get(BACKUP, "first").await?;
        self.source()
            .create(DELETION, json!({ "metadata": { "name": "first" }, "spec": { "backupName": "first" } }))
            .await?;
        self.await_gone(self.source(), DELETION, "first").await?;
        for own in ["first", "expiring"] {
            self.await_gone(self.source(), BACKUP, own).await?;
            self.await_gone(self.target(), BACKUP, own).await?;
            let stored = self.s3.bucket(BUCKET)?.list(&format!("backups/{own}/")).await?;
            self.check(&format!("the backup `{own}` has left the bucket and both clusters"), stored.is_empty());
        }
        Ok(())
    }
}
