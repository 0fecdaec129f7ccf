//! A cluster's Velero, real or fake. Scenarios use only its objects and the bucket, apart from two faults.

use super::fake_velero::{FakeVelero, data_prefix};
use super::objects::{LOCATION, Objects, text};
use super::s3::Bucket;
use super::{BUCKET, LOCATION_NAME, TIMEOUT};
use crate::wait::until;
use anyhow::{Context, Result, ensure};
use serde_json::{Value, json};
use tokio::sync::RwLockWriteGuard;

/// The value that the how-to recommends.
const SYNC_PERIOD: &str = "30s";

pub(super) struct Velero {
    pub objects: Objects,
    pub fake: Option<FakeVelero>,
}

impl Velero {
    /// Creates the only BackupStorageLocation, and waits until Velero has reached its bucket.
    pub(super) async fn create_location(&self, s3_url: &str) -> Result<()> {
        let spec = json!({
            "provider": "aws",
            "objectStorage": { "bucket": BUCKET },
            "config": { "s3Url": s3_url, "s3ForcePathStyle": "true", "region": "local" },
            "backupSyncPeriod": SYNC_PERIOD,
        });
        self.objects.create(LOCATION, json!({ "metadata": { "name": LOCATION_NAME }, "spec": spec })).await?;
        until("Velero's location is available", TIMEOUT, || async {
            let location = self.objects.get(LOCATION, LOCATION_NAME).await?;
            ensure!(location["status"]["phase"] == "Available", "{}", location["status"]);
            Ok(())
        })
        .await
    }

    /// Keeps Velero from finding further backups of other clusters. A move to this cluster then waits in `restoring`.
    pub(super) async fn pause_sync(&self) -> Result<()> {
        self.set_sync_period("1000h").await
    }

    pub(super) async fn resume_sync(&self) -> Result<()> {
        self.set_sync_period(SYNC_PERIOD).await
    }

    async fn set_sync_period(&self, period: &str) -> Result<()> {
        let patch = json!({ "spec": { "backupSyncPeriod": period } });
        self.objects.patch(LOCATION, LOCATION_NAME, patch).await.map(drop)
    }

    /// Keeps uploads and downloads in the phase `Accepted`, until the result is dropped.
    pub(super) async fn hold_transfers(&self) -> Result<RwLockWriteGuard<'_, ()>> {
        let fake = self.fake.as_ref().context("only the fake Velero can hold its transfers")?;
        Ok(fake.transfers.write().await)
    }
}

/// Flips one bit of `file` in the backup that a DataDownload reads. This depends on the fake's keys in the bucket.
pub(super) async fn corrupt_file(bucket: &Bucket, download: &Value, file: &str) -> Result<()> {
    let keys = bucket.list(&data_prefix(text(download, "/spec/snapshotID"))).await?;
    let key = keys.iter().find(|key| key.ends_with(file)).context("the backup has no data")?;
    let mut bytes = bucket.get(key).await?.to_vec();
    bytes[0] ^= 1;
    bucket.put(key, bytes).await
}
