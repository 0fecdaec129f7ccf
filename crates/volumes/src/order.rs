//! Derives from a record what one cluster must do.

use crate::location::expected;
use crate::record::{BACKUPS_MAX, Phase, VolumeRecord};
use tidegate_domain::VolumeSettings;
use tidegate_proto::v1::volume_order::Task;
use tidegate_proto::v1::{BackupTask, RestoreTask, VolumeOrder};

/// The order for `cluster`. Without a record, the agent only reports. A `forbidden` cluster runs no pod.
#[must_use]
pub fn order(record: Option<&VolumeRecord>, settings: &VolumeSettings, cluster: &str, forbidden: bool) -> VolumeOrder {
    let location = &settings.backup_location;
    let backup_location = location.name.clone();
    let bucket = location.bucket.clone();
    let address = expected(record, location, cluster).map(Into::into);
    let report_only = VolumeOrder { backup_location, bucket, address, ..VolumeOrder::default() };
    let Some(record) = record else { return report_only };
    let paused = (Phase::Stopping..Phase::Starting).contains(&record.phase);
    let runs = record.holder == cluster && !paused && !forbidden;
    VolumeOrder {
        incarnation: record.incarnation,
        revision: record.revision,
        epoch: record.epoch,
        holder: record.holder.clone(),
        holder_epoch: record.holder_epoch,
        replicas: Some(if runs { settings.replicas } else { 0 }),
        task: task(record, settings, cluster),
        claims: record.claims.iter().map(Into::into).collect(),
        recovery_points: record.backups.iter().map(|backup| backup.name.clone()).collect(),
        backup_series: record.backup_series,
        delete_older_than_ms: (!forbidden && may_delete_backups(record, settings)).then_some(settings.keep_for.0),
        fence_step: record.fence_step(cluster, runs).into(),
        ..report_only
    }
}

/// Rule 14. A forbidden bucket or a replaced volume is a `backup_error` too. A new holder or an accepted volume begins
/// with fewer recovery points, and the earlier backups stay until there is a full set again.
fn may_delete_backups(record: &VolumeRecord, settings: &VolumeSettings) -> bool {
    let has_all_recovery_points = record.backups_in(&settings.backup_location.bucket).count() == BACKUPS_MAX;
    record.phase == Phase::Serving && record.backup_error.is_none() && has_all_recovery_points
}

fn task(record: &VolumeRecord, settings: &VolumeSettings, cluster: &str) -> Option<Task> {
    let name = record.task.as_ref()?.name.clone();
    let timeout_ms = settings.copy_timeout.0;
    // From `Starting` on, a task is a scheduled backup of the new holder. That must go to the bucket, even if the move
    // used snapshots.
    let snapshots =
        record.migration.as_ref().is_some_and(|migration| migration.snapshots) && record.phase < Phase::Starting;
    if record.phase != Phase::Restoring {
        let backup = BackupTask { name, snapshots, keep_ms: settings.keep_for.0, timeout_ms };
        return (record.holder == cluster).then_some(Task::Backup(backup));
    }
    let incoming = record.migration.as_ref().filter(|migration| migration.to == cluster)?;
    let source = incoming.source.as_ref()?;
    let backup = source.name.clone();
    let claims = source.claims.iter().map(Into::into).collect();
    Some(Task::Restore(RestoreTask { name, backup, snapshots, claims, timeout_ms }))
}
