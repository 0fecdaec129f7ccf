//! Derives from a record what one cluster must do.

use crate::location::expected;
use crate::record::{Phase, VolumeRecord};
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
        delete_before_ms: if runs { delete_before(record, settings) } else { None },
        fence_step: record.fence_step(cluster, runs).into(),
        ..report_only
    }
}

/// The time before which backups are no longer needed (rule 14). It follows the newest backup instead of the clock, so
/// nothing more is deleted once backups stop. A forbidden bucket or a replaced volume is a `backup_error` too.
fn delete_before(record: &VolumeRecord, settings: &VolumeSettings) -> Option<i64> {
    if record.phase != Phase::Serving || record.backup_error.is_some() {
        return None;
    }
    let newest = record.backups_in(&settings.backup_location.bucket).next()?;
    Some(newest.point_ms.saturating_sub_unsigned(settings.keep_for.0))
}

fn task(record: &VolumeRecord, settings: &VolumeSettings, cluster: &str) -> Option<Task> {
    let name = record.task.as_ref()?.name.clone();
    let timeout_ms = settings.copy_timeout.0;
    // From `Starting` on, a task is a scheduled backup of the new holder. That must go to the bucket, even if the move
    // used snapshots.
    let snapshots =
        record.migration.as_ref().is_some_and(|migration| migration.snapshots) && record.phase < Phase::Starting;
    if record.phase != Phase::Restoring {
        let backup = BackupTask { name, snapshots, keep_ms: settings.keep_for.0, timeout_ms, keep_until_deleted: true };
        return (record.holder == cluster).then_some(Task::Backup(backup));
    }
    let incoming = record.migration.as_ref().filter(|migration| migration.to == cluster)?;
    let source = incoming.source.as_ref()?;
    let backup = source.name.clone();
    let claims = source.claims.iter().map(Into::into).collect();
    Some(Task::Restore(RestoreTask { name, backup, snapshots, claims, timeout_ms }))
}
