//! The fake Velero's DeleteBackupRequests, and its deletion of expired backups.

use super::{BACKUP_LABEL, FakeVelero, claims_key, data_prefix};
use crate::clock::ticks;
use crate::volumes::objects::{BACKUP, DELETION, RESTORE, UPLOAD, is_finished, name, text};
use anyhow::{Result, ensure};
use k8s_openapi::jiff::Timestamp;
use serde_json::{Value, json};
use std::time::Duration;

/// Velero's `--garbage-collection-frequency`, whose default is an hour.
const COLLECTION_INTERVAL: Duration = Duration::from_secs(2);

impl FakeVelero {
    /// A request that has succeeded is removed. One that has failed stays, with its error.
    pub(super) async fn process_deletion(self, request: Value) -> Result<()> {
        let objects = &self.storage.objects;
        let own = name(&request);
        self.set_phase(DELETION, own, "InProgress").await?;
        let Err(error) = self.delete_backup(text(&request, "/spec/backupName")).await else {
            return objects.delete(DELETION, own).await;
        };
        let status = json!({ "phase": "Processed", "errors": [format!("{error:#}")] });
        objects.set_status(DELETION, own, status).await.map(drop)
    }

    /// Deletes every expired backup that this cluster knows, whichever cluster took it. Never returns.
    pub(super) async fn collect_garbage(&self) {
        let mut tick = ticks(COLLECTION_INTERVAL);
        loop {
            tick.tick().await;
            let backups = self.storage.objects.list(BACKUP, "").await.unwrap_or_default();
            for backup in &backups {
                let expiration = text(backup, "/status/expiration").parse::<Timestamp>().ok();
                if expiration.is_some_and(|at| at <= Timestamp::now()) {
                    // After a failure, the next tick tries again.
                    let _ = self.delete_backup(name(backup)).await;
                }
            }
        }
    }

    /// Removes a backup from the bucket, and from this cluster with its uploads and restores.
    async fn delete_backup(&self, own: &str) -> Result<()> {
        let objects = &self.storage.objects;
        let backup = objects.get(BACKUP, own).await?;
        ensure!(is_finished(&backup) || backup["status"]["phase"] == "Deleting", "backup is still in progress");
        let bucket = self.writable_bucket(&backup).await?;
        self.set_phase(BACKUP, own, "Deleting").await?;
        for prefix in [data_prefix(own), claims_key(own), format!("backups/{own}/")] {
            bucket.remove(&prefix).await?;
        }
        for upload in objects.list(UPLOAD, &format!("{BACKUP_LABEL}={own}")).await? {
            objects.delete(UPLOAD, name(&upload)).await?;
        }
        for restore in objects.list(RESTORE, "").await? {
            if restore["spec"]["backupName"] == own {
                objects.delete(RESTORE, name(&restore)).await?;
            }
        }
        objects.delete(BACKUP, own).await
    }
}
