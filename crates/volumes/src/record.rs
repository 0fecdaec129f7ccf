//! The stored state of one workload's volumes. Times are UTC milliseconds. Clocks can jump or differ between servers,
//! so no fencing rule depends on them.

use crate::facts::Cause;
use crate::fence::Fence;
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};
use tidegate_domain::{Fencing, Millis, Wall};
use tidegate_proto::v1::{BucketAddress, VolumeClaim};

/// Recovery points that are remembered. A failover tries the older ones if the newest cannot be restored.
pub(crate) const BACKUPS_MAX: usize = 3;

/// Everything that a new coordinator needs to continue.
#[derive(Debug, Clone, PartialEq, Eq, Hash, Default, Serialize, Deserialize)]
pub struct VolumeRecord {
    /// The store's incarnation when the record was created.
    pub incarnation: u64,
    /// Rises with every change by a coordinator, so that agents can ignore an older order.
    pub revision: u64,
    /// The fencing token. It only rises, and at most one cluster writes in each.
    pub epoch: u64,
    /// The cluster that has the newest data.
    pub holder: String,
    /// The last epoch in which the holder was allowed to write. It may write now if this equals `epoch`.
    pub holder_epoch: u64,
    pub phase: Phase,
    /// When the phase began.
    pub since_ms: i64,
    /// The fencing that is in force. It follows the configuration only when that is safe.
    #[serde(default, with = "StoredFencing", skip_serializing_if = "is_default")]
    pub fencing: Fencing,
    pub fence: Fence,
    /// The holder's claims, as last reported.
    pub claims: Vec<Claim>,
    /// By claim: the handle of the holder's volume that has the data. It is kept while a recovery point has the claim.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub volumes: BTreeMap<String, String>,
    /// Where backups are stored: as declared, or else as the holder first reported.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub address: Option<Address>,
    /// The recovery points of the holder's history, newest first. The bucket may hold newer backups that a deposed
    /// writer uploaded, so only these are ever restored.
    pub backups: Vec<Backup>,
    /// Identifies this record's backups, by when it ordered the first. The bucket may hold others of the same workload
    /// name: those of another fleet, or the last copies from before the store was lost. They are never deleted.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub backup_series: Option<i64>,
    /// The backup or restore that an agent is running.
    pub task: Option<Task>,
    pub next_backup_ms: i64,
    /// When the holder's disks were recently snapshotted. Empty unless their provider limits that.
    #[serde(default, skip_serializing_if = "BTreeSet::is_empty")]
    pub snapshots_ms: BTreeSet<i64>,
    /// Why the last scheduled backup failed.
    pub backup_error: Option<String>,
    /// Present in every phase but [`Phase::Serving`].
    pub migration: Option<Migration>,
    pub last: Option<Outcome>,
    /// When the holder last changed.
    pub moved_ms: Option<i64>,
}

#[derive(Serialize, Deserialize)]
#[serde(remote = "Fencing", rename_all = "snake_case")]
enum StoredFencing {
    Lease,
    Unmount,
}

/// The steps of a move, in order. A failover skips those that need the source.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Default, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Phase {
    #[default]
    Serving,
    /// A first backup is taken while the workload runs. Without a task, the move waits until it may stop the writers.
    Copying,
    /// Only with [`Fencing::Unmount`]: the source and the target begin to refuse new pods. Running ones still write.
    Closing,
    Stopping,
    /// The epoch has risen, and it is not proven yet that the source cannot write.
    Fencing,
    FinalBackup,
    Restoring,
    /// The target is the holder, and may have written.
    Starting,
    Routing,
}

impl Phase {
    #[must_use]
    pub fn as_str(self) -> &'static str {
        match self {
            Self::Serving => "serving",
            Self::Copying => "copying",
            Self::Closing => "closing",
            Self::Stopping => "stopping",
            Self::Fencing => "fencing",
            Self::FinalBackup => "final_backup",
            Self::Restoring => "restoring",
            Self::Starting => "starting",
            Self::Routing => "routing",
        }
    }
}

/// A PersistentVolumeClaim. The fields are those of [`VolumeClaim`].
#[derive(Debug, Clone, PartialEq, Eq, Hash, Default, Serialize, Deserialize)]
pub struct Claim {
    pub name: String,
    pub bytes: u64,
    pub storage_class: String,
    pub bound: bool,
    pub pinned: String,
    pub access_modes: Vec<String>,
    pub driver: String,
    pub snapshot_handle: String,
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub volume_handle: String,
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub replaces: String,
}

impl From<&VolumeClaim> for Claim {
    fn from(claim: &VolumeClaim) -> Self {
        let VolumeClaim {
            name,
            bytes,
            storage_class,
            bound,
            pinned,
            access_modes,
            driver,
            snapshot_handle,
            volume_handle,
            replaces,
        } = claim.clone();
        Self {
            name,
            bytes,
            storage_class,
            bound,
            pinned,
            access_modes,
            driver,
            snapshot_handle,
            volume_handle,
            replaces,
        }
    }
}

impl From<&Claim> for VolumeClaim {
    fn from(claim: &Claim) -> Self {
        let Claim {
            name,
            bytes,
            storage_class,
            bound,
            pinned,
            access_modes,
            driver,
            snapshot_handle,
            volume_handle,
            replaces,
        } = claim.clone();
        Self {
            name,
            bytes,
            storage_class,
            bound,
            pinned,
            access_modes,
            driver,
            snapshot_handle,
            volume_handle,
            replaces,
        }
    }
}

/// Where a bucket is. The fields are those of [`BucketAddress`].
#[derive(Debug, Clone, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct Address {
    pub provider: String,
    pub account: String,
    pub urls: Vec<String>,
    pub bucket: String,
    pub prefix: String,
}

impl From<BucketAddress> for Address {
    fn from(BucketAddress { provider, account, urls, bucket, prefix }: BucketAddress) -> Self {
        Self { provider, account, urls, bucket, prefix }
    }
}

impl From<Address> for BucketAddress {
    fn from(Address { provider, account, urls, bucket, prefix }: Address) -> Self {
        Self { provider, account, urls, bucket, prefix }
    }
}

/// A completed backup of all claims.
#[derive(Debug, Clone, PartialEq, Eq, Hash, Default, Serialize, Deserialize)]
pub struct Backup {
    pub name: String,
    pub bucket: String,
    /// It contains every write that was acknowledged before this time.
    pub point_ms: i64,
    pub claims: Vec<Claim>,
    /// The time from its order until it was complete. 0 if that is not known.
    #[serde(default, skip_serializing_if = "is_default")]
    pub duration_ms: u64,
    /// The size of its files. 0 if that is not known.
    #[serde(default, skip_serializing_if = "is_default")]
    pub bytes: u64,
    /// It stays until Tidegate orders its deletion. Otherwise Velero deletes it after `keepFor`.
    #[serde(default, skip_serializing_if = "is_default")]
    pub is_kept: bool,
}

impl Backup {
    pub(crate) fn completed(&self) -> Wall {
        Wall(self.point_ms) + Millis(self.duration_ms)
    }
}

fn is_default<T: Default + PartialEq>(value: &T) -> bool {
    *value == T::default()
}

#[derive(Debug, Clone, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct Task {
    pub name: String,
    pub bucket: String,
    /// When it was ordered.
    pub since_ms: i64,
}

/// A move or failover in progress.
#[derive(Debug, Clone, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct Migration {
    pub from: String,
    pub to: String,
    pub cause: Cause,
    /// Set for a failover: the most that it may lose, by the configuration or a break-glass.
    pub loss_max_ms: Option<u64>,
    /// An admin's statement that the source's nodes are off. It takes the place of the source's proof.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub attestation: Option<String>,
    /// Uses VolumeSnapshots instead of Velero.
    pub snapshots: bool,
    pub began_ms: i64,
    /// When the source was ordered to stop, or fenced.
    pub stopped_ms: Option<i64>,
    /// When the fence was proven.
    pub fenced_ms: Option<i64>,
    /// The backup that is being restored.
    pub source: Option<Backup>,
    /// A failover's restore of `source` has failed once already.
    #[serde(default, skip_serializing_if = "is_default")]
    pub is_retry: bool,
    /// The names of the recovery points that a failover could not restore, newest first.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub failed_backups: Vec<String>,
    /// For a failover: at most this period of writes is lost.
    pub loss_ms: Option<u64>,
    /// The time spent on the final backup and on restoring.
    pub copy_ms: u64,
}

impl Migration {
    /// Whether it restores a backup without the source's help, and so may lose writes.
    pub(crate) fn is_failover(&self) -> bool {
        self.loss_max_ms.is_some()
    }
}

/// A finished migration.
#[derive(Debug, Clone, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct Outcome {
    pub migration: Migration,
    pub ended_ms: i64,
    /// Why it was abandoned. The source is then the holder still.
    pub error: Option<String>,
}

impl VolumeRecord {
    /// The size of all claims.
    #[must_use]
    pub fn bytes(&self) -> u64 {
        self.claims.iter().fold(0, |sum, claim| sum.saturating_add(claim.bytes))
    }

    /// Whether Tidegate has stopped the holder's pods, or is waiting for their first start.
    #[must_use]
    pub fn is_stopped(&self) -> bool {
        let is_planned = self.migration.as_ref().is_some_and(|migration| !migration.is_failover());
        self.phase == Phase::Starting || (is_planned && (Phase::Stopping..Phase::Starting).contains(&self.phase))
    }

    /// The recovery points in `bucket`, newest first.
    pub fn backups_in<'a>(&'a self, bucket: &'a str) -> impl Iterator<Item = &'a Backup> {
        self.backups.iter().filter(move |backup| backup.bucket == bucket)
    }

    /// Enters `phase`, and forgets the task of the previous one.
    pub(crate) fn enter(&mut self, phase: Phase, now: Wall) {
        self.phase = phase;
        self.since_ms = now.0;
        self.task = None;
    }

    pub(crate) fn time_in_phase(&self, now: Wall) -> Millis {
        now - Wall(self.since_ms)
    }
}
