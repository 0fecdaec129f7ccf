//! Estimates a move or failover from the last backup's measured duration and size, or else from the claims' capacity.
//!
//! `migrate` estimates the loss from the newest backup, and warns if the target does not list that.
//!
//! The dry run estimates the time and the write pause from the last backup's duration and size, and from `copyRate` for
//! the download.

use crate::checks::expected_loss;
use crate::facts::Facts;
use crate::record::{Backup, Migration, VolumeRecord};
use tidegate_domain::{Fencing, Millis};

/// Velero looks for the backups of other clusters once a minute, however short `backupSyncPeriod` is.
const SYNC_PERIOD: Millis = Millis(60_000);

/// What a migration is expected to take.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Estimate {
    pub duration: Millis,
    /// The part of `duration` in which nothing can be written.
    pub write_pause: Millis,
    /// The period of writes that may be lost.
    pub loss: Millis,
    /// The times come from a measured backup.
    pub is_measured: bool,
}

/// Estimates the migration of `record`, which has just begun. Starting and stopping pods is not included.
#[must_use]
pub fn estimate(record: &VolumeRecord, facts: &Facts) -> Estimate {
    let is_measured = measured_backup(record).is_some();
    let restore = restore_time(record, facts);
    if record.migration.as_ref().is_some_and(Migration::is_failover) {
        let duration = sum(&[record.fence.wait(), restore]);
        let newest = record.backups_in(&facts.settings.backup_location.bucket).next();
        let loss = newest.map(|backup| expected_loss(record, backup, facts)).unwrap_or_default();
        return Estimate { duration, write_pause: duration, loss, is_measured };
    }
    let backup = backup_time(record, facts);
    let uses_snapshots = record.migration.as_ref().is_some_and(|migration| migration.snapshots);
    let sync = if uses_snapshots { Millis(0) } else { SYNC_PERIOD };
    let write_pause = sum(&[backup, sync, restore]);
    let closing = if record.fencing == Fencing::Unmount { record.fence.wait() } else { Millis(0) };
    Estimate { duration: sum(&[backup, closing, write_pause]), write_pause, loss: Millis(0), is_measured }
}

/// The expected duration of a restore. A backup uploads only changes, but a restore downloads every file. So the
/// backup's duration shows only the time that Velero needs in any case, and the download is timed by `copyRate`.
#[must_use]
pub fn restore_time(record: &VolumeRecord, facts: &Facts) -> Millis {
    let measured_bytes = measured_backup(record).map(|backup| backup.bytes).filter(|bytes| *bytes > 0);
    let download = facts.settings.copy_time(measured_bytes.unwrap_or_else(|| record.bytes()));
    download.max(backup_time(record, facts))
}

/// The expected duration of a backup, with its wait in Velero's queue and its snapshots.
fn backup_time(record: &VolumeRecord, facts: &Facts) -> Millis {
    match measured_backup(record) {
        Some(backup) => Millis(backup.duration_ms),
        None => facts.settings.copy_time(record.bytes()),
    }
}

fn measured_backup(record: &VolumeRecord) -> Option<&Backup> {
    record.backups.iter().find(|backup| backup.duration_ms > 0)
}

fn sum(times: &[Millis]) -> Millis {
    Millis(times.iter().fold(0, |total, time| time.0.saturating_add(total)))
}
