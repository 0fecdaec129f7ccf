//! Starts a cluster's Velero. Only this file knows that it is a fake: scenarios use its objects and the bucket.

use super::fake_storage::FakeStorage;
use super::fake_velero::{FakeVelero, data_prefix};
use super::objects::{LOCATION, Objects, text};
use super::s3::Bucket;
use super::{BUCKET, LOCATION_NAME};
use anyhow::{Context, Result};
use serde_json::{Value, json};
use tokio::sync::RwLockWriteGuard;
use tokio::task::JoinSet;

/// The value that the how-to recommends.
const SYNC_PERIOD: &str = "30s";

/// A running Velero. Dropping it stops it.
pub(super) struct Velero {
    objects: Objects,
    fake: FakeVelero,
    _task: JoinSet<()>,
}

impl Velero {
    /// Starts Velero with one location, in a cluster that has its node, Velero's namespace and the CRDs.
    pub(super) async fn start(storage: &FakeStorage, s3_url: &str) -> Result<Self> {
        let objects = storage.objects.clone();
        let fake = FakeVelero::new(storage.clone());
        let mut task = JoinSet::new();
        task.spawn(fake.clone().run());
        let spec = json!({
            "provider": "aws",
            "objectStorage": { "bucket": BUCKET },
            "config": { "s3Url": s3_url },
            "backupSyncPeriod": SYNC_PERIOD,
            "validationFrequency": "1s",
        });
        objects.create(LOCATION, json!({ "metadata": { "name": LOCATION_NAME }, "spec": spec })).await?;
        Ok(Self { objects, fake, _task: task })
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

    /// Keeps uploads and downloads in the phase `Accepted`, until the result is dropped. Only the fake can do this.
    pub(super) async fn hold_transfers(&self) -> RwLockWriteGuard<'_, ()> {
        self.fake.transfers.write().await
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
