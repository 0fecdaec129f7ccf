//! The scenario `volume-faults`. One client writes throughout.

use super::app::Client;
use super::cluster::STORAGE_CLASS_NAME;
use super::evidence::StepKind;
use super::objects::{DOWNLOAD, STORAGE_CLASS};
use super::testbed::{ARCHIVE, VolumeTestbed};
use super::velero::corrupt_file;
use super::{BUCKET, Setup, TIMEOUT};
use crate::clock::now_ns;
use crate::schema::VolumeMeasures;
use crate::timeline::Icon;
use crate::wait::until;
use anyhow::{Context, Result, ensure};
use nix::sys::signal::Signal;
use std::collections::BTreeSet;
use std::time::Instant;

const PHASES: [&str; 7] = ["copying", "stopping", "fencing", "final_backup", "restoring", "starting", "routing"];

impl VolumeTestbed<'_> {
    pub(super) async fn faults(&mut self) -> Result<VolumeMeasures> {
        let client = self.client("faults")?;
        client.await_writes(self.setup.clusters[0].name).await?;
        self.missing_storage_class(&client).await?;
        self.full_bucket(&client).await?;
        self.missing_bucket(&client).await?;
        self.corrupt_backup(&client).await?;
        self.kill_in_every_phase(&client).await?;
        self.move_by_snapshots(&client).await
    }

    /// Checks the error of a move out of the first cluster, and that the workload goes on there.
    async fn check_failed_move(&self, client: &Client, result: Result<String>, fragments: &[&str]) -> Result<()> {
        self.check_error(result, fragments);
        self.await_serving(0).await?;
        self.check_nothing_lost(client, 0).await.map(drop)
    }

    async fn missing_storage_class(&self, client: &Client) -> Result<()> {
        self.timeline.log(Icon::Fault, "the target has no such storage class");
        self.clusters[1].objects.delete(STORAGE_CLASS, STORAGE_CLASS_NAME).await?;
        self.await_movable(1, false).await?;
        self.check_failed_move(
            client,
            self.migrate(1, &["--wait"]).await,
            &["gcp-nl-1 has no StorageClass `standard`"],
        )
        .await?;
        self.clusters[1].create_storage_class().await?;
        self.await_movable(1, true).await
    }

    async fn full_bucket(&self, client: &Client) -> Result<()> {
        let set_quota =
            async |megabytes| self.s3.set_quota(BUCKET, megabytes).await?.then_some(()).context("unchanged");
        until("the bucket is over its quota", TIMEOUT, || set_quota(1)).await?;
        self.timeline.log(Icon::Fault, "the bucket is full");
        self.check_failed_move(
            client,
            self.migrate(1, &["--wait"]).await,
            &["is Failed", "PutObject, StatusCode: 500"],
        )
        .await?;
        set_quota(100_000).await
    }

    async fn missing_bucket(&self, client: &Client) -> Result<()> {
        self.timeline.log(Icon::Fault, "the bucket is deleted");
        self.s3.bucket(BUCKET)?.delete().await?;
        self.await_movable(1, false).await?;
        self.check_failed_move(
            client,
            self.migrate(1, &["--wait"]).await,
            &["BackupStorageLocation velero/eu is not Available"],
        )
        .await?;
        self.s3.bucket(BUCKET)?.create().await?;
        self.await_movable(1, true).await
    }

    async fn corrupt_backup(&self, client: &Client) -> Result<()> {
        let (target, bucket) = (&self.clusters[1], self.s3.bucket(BUCKET)?);
        let hold = target.velero.hold_transfers().await?;
        let corrupt = async {
            let begun = || async { target.objects.list(DOWNLOAD, "").await?.pop().context("no DataDownload") };
            let download = until("the restore begins", TIMEOUT, begun).await?;
            corrupt_file(&bucket, &download, ARCHIVE).await?;
            self.timeline.log(Icon::Fault, "one bit of the final backup flips in the bucket");
            drop(hold);
            anyhow::Ok(())
        };
        let (result, corrupted) = tokio::join!(self.migrate(1, &["--wait"]), corrupt);
        corrupted?;
        self.check_failed_move(client, result, &["the copy of claim data is Failed", "invalid checksum"]).await?;
        // This move stopped the pod, and probes fail until it is back.
        self.await_movable(1, true).await?;
        let events = self.cli(&["events", "--last", "100"]).await?;
        self.check("nothing was declared down while the pod restarted", !events.contains(" to down "));
        Ok(())
    }

    /// Moves there and back, and again if polling has missed a short phase.
    async fn kill_in_every_phase(&mut self, client: &Client) -> Result<()> {
        let (mut left, mut volumes) = (BTreeSet::from(PHASES), Vec::new());
        while volumes.len() < 2 || !left.is_empty() {
            ensure!(volumes.len() < 6, "the leader was never caught in {left:?}");
            let (from, to) = self.holder_and_other().await?;
            let old = self.clusters[from].volumes().await?;
            self.await_movable(to, true).await?;
            self.migrate(to, &[]).await?;
            self.kill_until_moved(to, &mut left).await?;
            self.check_nothing_lost(client, to).await?;
            self.check_checksums(&old, to).await?;
            volumes.push((from, old));
        }
        self.check(&format!("the leader was killed in {}", PHASES.join(", ")), true);
        for (cluster, old) in &volumes {
            self.check_kept(*cluster, old).await?;
        }
        Ok(())
    }

    /// Kills and restarts the server whenever it reports one of the phases that are `left`.
    async fn kill_until_moved(&mut self, to: usize, left: &mut BTreeSet<&str>) -> Result<()> {
        let (mut progressed, edge) = (Instant::now(), ["edge".to_owned()]);
        loop {
            let status = self.status().await;
            ensure!(progressed.elapsed() < TIMEOUT, "the move does not resume: {status:?}");
            match status {
                Ok(status) if left.remove(status.phase.as_str()) => {
                    self.kill_server().await;
                    self.timeline
                        .log(Icon::Fault, &format!("the leader is killed in `{}`, and restarts", status.phase));
                    self.restart_server()?;
                    self.tidegate.signal(&edge, Signal::SIGCONT);
                    progressed = Instant::now();
                }
                // `routing` is over at once unless a proxy is slow to acknowledge the new route.
                Ok(status) if status.phase == "restoring" && left.iter().eq(&["routing"]) => {
                    self.tidegate.signal(&edge, Signal::SIGSTOP);
                }
                Ok(status) if self.is_serving(&status, to) => {
                    self.tidegate.signal(&edge, Signal::SIGCONT);
                    return Ok(());
                }
                _ => {}
            }
            tokio::time::sleep(std::time::Duration::from_millis(2)).await;
        }
    }

    async fn move_by_snapshots(&self, client: &Client) -> Result<VolumeMeasures> {
        self.timeline.log(Icon::Act, "both clusters, which are in one provider, get a VolumeSnapshotClass");
        self.reload(Setup { snapshots: true, ..self.setup }).await?;
        let ((from, to), began_ns) = (self.holder_and_other().await?, now_ns());
        let old = self.clusters[from].volumes().await?;
        self.migrate(to, &["--wait"]).await?;
        let [clones, restores] = [StepKind::Clone, StepKind::Restore].map(|kind| self.log.since(kind, began_ns).len());
        self.check("the new volume came from a VolumeSnapshot, not from Velero", (clones, restores) == (1, 0));
        self.check_checksums(&old, to).await?;
        self.check_kept(from, &old).await?;
        self.check_nothing_lost(client, to).await
    }
}
