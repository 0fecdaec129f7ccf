//! The scenario `volume-failover`, and the steps and checks of every failover.

use super::app::Client;
use super::evidence::{History, StepKind};
use super::objects::{BACKUP, EVENT, UPLOAD, text};
use super::testbed::{S3_ADDRESS, VolumeTestbed};
use super::{BACKUP_EVERY, FORBIDDEN_BUCKET, FORBIDDEN_REGION, LEASE, LOCATION_NAME, Setup, TIMEOUT};
use crate::clock::{ms_between, now_ns};
use crate::schema::{FailoverLoss, VolumeMeasures};
use crate::timeline::Icon;
use crate::wait::until;
use anyhow::{Context, Result, ensure};
use serde_json::{Value, json};
use std::path::PathBuf;
use tidegate_api::VolumeLine;

impl VolumeTestbed<'_> {
    pub(super) async fn failover(&mut self) -> Result<VolumeMeasures> {
        let ((from, to), client) = (self.holder_and_other().await?, self.client("failover")?);
        let (source, target) = (self.setup.clusters[from], self.setup.clusters[to]);
        client.await_writes(source.name).await?;
        self.refuse_forbidden_bucket(from).await?;
        self.outlast_the_server(&client, from).await?;
        let (old, epoch) = (self.clusters[from].volumes().await?, self.await_backup().await?);
        let local = self.client_of("local", self.clusters[from].ready_pod().await?)?;

        let cut_ns = now_ns();
        self.timeline.zero(cut_ns);
        self.cut_off(from)?;
        local.await_writes(source.name).await?;
        let early = self.back_up_by_hand(from, "during-partition").await?;
        let status = self.await_serving(to).await?;
        client.await_writes(target.name).await?;
        self.show(&["volumes"]).await?;
        self.check(&format!("the epoch rose from {epoch} to {}", status.epoch), status.epoch > epoch);

        self.tidegate.network.isolate_node(source.last, None)?;
        self.timeline.log(Icon::Act, "the partition heals");
        self.scale_up_by_hand(from).await?;
        let late = self.back_up_by_hand(from, "after-partition").await?;
        client.await_writes(target.name).await?;
        let restores = self.log.since(StepKind::Restore, cut_ns);
        let [restore] = &restores[..] else { anyhow::bail!("expected one restore: {restores:?}") };
        let claim =
            format!("{} restored {}, and neither of {}'s newer backups", target.name, restore.name, source.name);
        let is_older = self.log.find(StepKind::Backup, &restore.name)?.began_ns < cut_ns;
        self.check(&claim, is_older && early < restore.began_ns && late > restore.ended_ns);
        let stored = self.s3.bucket(FORBIDDEN_BUCKET)?.list("").await?;
        self.check(&format!("the bucket in {FORBIDDEN_REGION} is empty"), stored.is_empty());
        self.check_kept(from, &old).await?;
        self.check_one_history(&[&client, &local], &old, to, &status).await
    }

    /// Drops the packets of cluster `i`, which keeps running.
    pub(super) fn cut_off(&self, i: usize) -> Result<()> {
        let plan = self.setup.clusters[i];
        self.tidegate.network.isolate_node(plan.last, Some(S3_ADDRESS))?;
        self.timeline.log(Icon::Fault, &format!("{} is cut off from all but the bucket and local clients", plan.name));
        Ok(())
    }

    /// Tries to send backups to a forbidden region: by the configuration, and by repointing the holder's location.
    async fn refuse_forbidden_bucket(&self, holder: usize) -> Result<()> {
        self.timeline.log(Icon::Fault, &format!("the configuration names a bucket in {FORBIDDEN_REGION}"));
        let forbidden = Setup { bucket: (FORBIDDEN_BUCKET, FORBIDDEN_REGION), ..self.setup };
        let expected = format!("backups would be stored in `{FORBIDDEN_REGION}`");
        self.check_error(self.reload(forbidden).await.map(|()| String::new()), &[&expected]);

        let point_at = async |bucket: &str| {
            let patch = json!({ "spec": { "objectStorage": { "bucket": bucket } } }).to_string();
            let command =
                ["patch", "-n", "velero", "backupstoragelocation", LOCATION_NAME, "--type=merge", "-p", &patch];
            self.clusters[holder].kubectl(&command).await
        };
        // Tidegate cannot stop a backup that is between the agent's check of the location and Velero's use of it.
        // Holding one that is past both ensures that there is none.
        let hold = self.clusters[holder].velero.hold_transfers().await?;
        let is_held = || async {
            let uploads = self.clusters[holder].objects.list(UPLOAD, "").await?;
            uploads.iter().any(|upload| upload["status"]["phase"] == "Accepted").then_some(()).context("none yet")
        };
        until("a backup begins", TIMEOUT, is_held).await?;
        point_at(FORBIDDEN_BUCKET).await?;
        drop(hold);
        self.timeline.log(Icon::Fault, "someone points Velero's BackupStorageLocation at that bucket");
        self.await_status("a backup is refused", |status| {
            status.risks.iter().any(|risk| risk.contains(FORBIDDEN_BUCKET))
        })
        .await?;
        // That may have been the held backup. The next one is due within an interval, and must store nothing either.
        tokio::time::sleep(BACKUP_EVERY).await;
        self.show(&["volumes"]).await?;
        point_at(self.setup.bucket.0).await.map(drop)
    }

    /// Waits until Tidegate has recorded a backup that finished after this call. Returns the epoch.
    pub(super) async fn await_backup(&self) -> Result<u64> {
        let since_ns = now_ns();
        let is_new = |name: &str| self.log.since(StepKind::Backup, since_ns).iter().any(|event| event.name == name);
        Ok(self.await_status("a new backup", |status| status.backup.as_deref().is_some_and(is_new)).await?.epoch)
    }

    async fn outlast_the_server(&mut self, client: &Client, holder: usize) -> Result<()> {
        self.kill_server().await;
        let (killed_ns, seconds) = (now_ns(), LEASE.as_secs());
        self.timeline.log(Icon::Fault, &format!("the only server is killed for two leases of {seconds} s"));
        let has_outlasted = || async {
            let last = client.acknowledged().pop().context("no write")?;
            ensure!(last.written_ns > killed_ns + 2 * seconds * 1_000_000_000, "the last write was {last:?}");
            Ok(())
        };
        until("writes go on without a server", TIMEOUT, has_outlasted).await?;
        let pods = self.clusters[holder].pods().await?;
        let restarts: Vec<_> = pods.iter().map(|pod| &pod["status"]["containerStatuses"][0]["restartCount"]).collect();
        self.check("writes went on, because the other cluster's agent confirmed the lease", restarts == [&json!(0)]);
        self.restart_server()
    }

    /// A copy of the newest Backup that cluster `i` has taken, under another name and ready to be created.
    pub(super) async fn copy_of_newest_backup(&self, i: usize, new_name: &str) -> Result<Value> {
        let cluster = self.setup.clusters[i].name;
        let newest = self.log.since(StepKind::Backup, 0).into_iter().rfind(|event| event.cluster == cluster);
        let newest = self.clusters[i].objects.get(BACKUP, &newest.context("no backup to repeat")?.name).await?;
        let metadata = &newest["metadata"];
        let metadata =
            json!({ "name": new_name, "labels": metadata["labels"], "annotations": metadata["annotations"] });
        Ok(json!({ "metadata": metadata, "spec": newest["spec"] }))
    }

    /// Repeats the newest of Tidegate's Backups in cluster `i` under another name. Returns when the other cluster saw it.
    async fn back_up_by_hand(&self, i: usize, new_name: &str) -> Result<u64> {
        let cluster = self.setup.clusters[i].name;
        self.clusters[i].objects.create(BACKUP, self.copy_of_newest_backup(i, new_name).await?).await?;
        let synced = || async { self.log.find(StepKind::Sync, new_name) };
        let synced = until("the other cluster sees the backup", TIMEOUT, synced).await?;
        ensure!(synced.phase == "Completed", "{synced:?}");
        self.timeline
            .log(Icon::Fault, &format!("{cluster} makes the backup `{new_name}`, and {} sees it", synced.cluster));
        Ok(synced.ended_ns)
    }

    /// Scales the old holder up with its agent dead, so that only `csi-gate` blocks it.
    async fn scale_up_by_hand(&mut self, i: usize) -> Result<()> {
        let cluster = self.setup.clusters[i].name;
        let is_empty = || async { self.clusters[i].pods().await?.is_empty().then_some(()).context("it has a pod") };
        until("the old cluster is scaled down", TIMEOUT, is_empty).await?;
        let agent = [format!("agent {cluster}")];
        self.tidegate.kill(&agent).await;
        self.clusters[i].scale(1).await?;
        self.timeline
            .log(Icon::Fault, &format!("someone kills the agent of {cluster}, and scales the workload up there"));
        let refusal = until("the kubelet reports the gate's refusal", TIMEOUT, || async {
            let pod = self.clusters[i].pods().await?.pop().context("no pod")?;
            let mut events = self.clusters[i].objects.list(EVENT, "").await?;
            events.retain(|event| event["involvedObject"]["uid"] == pod["metadata"]["uid"]);
            let mut messages = events.iter().map(|event| text(event, "/message"));
            Ok(messages.find(|message| message.contains("FailedPrecondition")).context("none yet")?.to_owned())
        });
        self.check(&format!("its pod cannot mount the volume: {}", refusal.await?), true);
        self.tidegate.restart(&agent)
    }

    /// Compares the old holder's volumes with those of cluster `to`. `status` is from after the failover.
    pub(super) async fn check_one_history(
        &self,
        clients: &[&Client],
        old: &[PathBuf],
        to: usize,
        status: &VolumeLine,
    ) -> Result<VolumeMeasures> {
        let bound_ms = status.last.as_ref().and_then(|last| last.loss_ms);
        let bound_ms = bound_ms.context("Tidegate states no bound on the loss")?;
        let holder = self.setup.clusters[to].name;
        let acknowledged: Vec<_> = clients.iter().flat_map(|client| client.acknowledged()).collect();
        let new = self.clusters[to].volumes().await?;
        let mut abandoned = Vec::new();
        let mut continued = Vec::new();
        for (old, new) in old.iter().zip(&new) {
            let (old, new) = (History::read(old)?, History::read(new)?);
            let added = new.beyond(&old);
            let shared = new.records.len() - added.len();
            let claim = format!("there is one history: {shared} restored records, and then only those of {holder}");
            self.check(&claim, shared > 0 && added.iter().all(|record| record.cluster == holder));
            abandoned.extend_from_slice(old.beyond(&new));
            continued.extend_from_slice(added);
        }
        let last_ns = History::read_all(old)?.records.iter().map(|record| record.written_ns).max();
        let last_ns = last_ns.context("no old record")?;
        let first_ns = continued.iter().map(|record| record.written_ns).min().context("no new record")?;
        let gap_ms = ms_between(last_ns, first_ns);
        self.check(&format!("the old writer's last write was {gap_ms} ms before the new writer's first"), gap_ms > 0);
        let lost = self.lost_records(&acknowledged, &new)?;
        let lost_ms = ms_between(abandoned.iter().map(|record| record.written_ns).min().unwrap_or(last_ns), last_ns);
        let claim =
            format!("{} acknowledged records were lost: {lost_ms} ms of writes, of at most {bound_ms} ms", lost.len());
        self.check(&claim, lost_ms.unsigned_abs() <= bound_ms);
        self.check(
            "every lost record is still in an old volume",
            lost.iter().all(|id| abandoned.iter().any(|kept| kept.id == *id)),
        );
        let failover = Some(FailoverLoss { lost_ms, bound_ms, writer_gap_ms: gap_ms });
        Ok(VolumeMeasures { acknowledged_records: acknowledged.len(), lost_records: lost.len(), failover, pause: None })
    }
}
