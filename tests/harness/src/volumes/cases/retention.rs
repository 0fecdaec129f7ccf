//! A misconfigured gate, the deletion of backups, and a failover that needs `--accept-loss`.

use crate::timeline::Icon;
use crate::volumes::app::Client;
use crate::volumes::evidence::StepKind;
use crate::volumes::objects::BACKUP;
use crate::volumes::testbed::VolumeTestbed;
use crate::volumes::{BUCKET, TIMEOUT};
use crate::wait::until;
use anyhow::{Context, Result, ensure};

/// Every failover would lose more than this `lossMax`, because it first waits for `failoverAfter` and the lease.
pub(super) const SCHEDULE: &str = "backupEvery: 2s, keepFor: 5s, failoverAfter: 5s, lossMax: 5s";
/// As in [`SCHEDULE`].
const KEEP_FOR: &str = "5s";
const GATE_PROBLEM: &str = "csi-gate on node node of gcp-nl-1: no watchdog is running";

impl VolumeTestbed<'_> {
    pub(super) async fn retention(&self, client: &Client) -> Result<()> {
        self.repair_reported_gate().await?;
        let early = self.newest_backup().await?;
        self.await_deleted(&early).await?;

        let old = self.clusters[0].volumes().await?;
        self.cut_off(0)?;
        self.await_blocked("--accept-loss").await?;
        let last = self.newest_backup().await?;
        self.outlast_keep_for().await?;
        self.check(&format!("the last backup, {last}, is still in the bucket"), self.is_stored(&last).await?);

        self.check_error(self.migrate(1, &["--failover"]).await, &["--accept-loss"]);
        self.migrate(1, &["--failover", "--accept-loss", "1h", "--wait"]).await?;
        let restored = self.status().await?.last.and_then(|migration| migration.backup);
        self.check(&format!("it is the one that was restored: {restored:?}"), restored == Some(last));
        self.check_failed_over(&[client], &old, 1).await
    }

    /// The target mounts no volume, so only the gate's own report shows that its watchdog is missing.
    async fn repair_reported_gate(&self) -> Result<()> {
        self.await_alarm(GATE_PROBLEM, true).await?;
        self.check_error(self.migrate(1, &["--wait"]).await, &[GATE_PROBLEM]);
        self.check("no move has begun", self.status().await?.last.is_none());
        self.clusters[1].start_watchdog()?;
        self.timeline.log(Icon::Act, "the target's watchdog is started");
        self.await_alarm("csi-gate", false).await?;
        self.await_movable(1, true).await
    }

    /// Waits until Velero has collected a new backup whose `ttl` is `keepFor`. If Tidegate's older backups expired too,
    /// they would be gone by then.
    async fn outlast_keep_for(&self) -> Result<()> {
        const NAME: &str = "expiring";
        let mut backup = self.copy_of_newest_backup(0, NAME).await?;
        backup["spec"]["ttl"] = KEEP_FOR.into();
        self.clusters[0].objects.create(BACKUP, backup).await?;
        let step = until("the backup ends", TIMEOUT, || async { self.log.find(StepKind::Backup, NAME) }).await?;
        ensure!(step.phase == "Completed", "{step:?}");
        self.await_deleted(NAME).await
    }

    async fn newest_backup(&self) -> Result<String> {
        self.status().await?.backup.context("there is no backup")
    }

    async fn is_stored(&self, backup: &str) -> Result<bool> {
        Ok(!self.s3.bucket(BUCKET)?.list(&format!("backups/{backup}/")).await?.is_empty())
    }

    async fn await_deleted(&self, backup: &str) -> Result<()> {
        let what = format!("the backup {backup} is deleted");
        until(&what, TIMEOUT, || async {
            ensure!(!self.is_stored(backup).await?, "it is in the bucket");
            Ok(())
        })
        .await?;
        self.check(&what, true);
        Ok(())
    }
}
