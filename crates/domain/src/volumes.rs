//! Workloads whose volumes move with them: their configuration, and what the planner knows about them.

use crate::ids::{PlacementIx, PoolIx, RegionIx};
use crate::time::Millis;

/// The rules for moving a workload's volumes. Such a workload runs in one cluster at a time, its *holder*.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct VolumeSettings {
    /// Replicas in the holder.
    pub replicas: u32,
    pub backup_location: BackupLocation,
    /// Interval between the starts of scheduled backups.
    pub backup_every: Millis,
    /// A backup is deleted once the newest one is this much younger.
    pub keep_for: Millis,
    /// The longest period of writes that a failover may lose without a break-glass.
    pub loss_max: Millis,
    /// How long the holder must be down before a failover.
    pub failover_after: Millis,
    pub fencing: Fencing,
    /// How long a node may write on one renewal. With [`Fencing::Unmount`], how long API servers get to refuse pods.
    pub lease: Millis,
    /// Bytes per second of a backup or restore. Must be positive. Used in estimates only.
    pub copy_rate: u64,
    /// Time allowed for one backup or restore.
    pub copy_timeout: Millis,
}

impl VolumeSettings {
    /// The estimated duration of one backup or restore.
    #[must_use]
    pub fn copy_time(&self, bytes: u64) -> Millis {
        Millis(bytes.saturating_mul(1_000).div_ceil(self.copy_rate.max(1)))
    }

    /// The estimated duration of a planned move: two backups and a restore. The second backup uploads only changes,
    /// but may have to read everything to find them.
    #[must_use]
    pub fn move_time(&self, bytes: u64) -> Millis {
        Millis(self.copy_time(bytes).0.saturating_mul(3))
    }
}

/// How the old holder is kept from writing.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, Default)]
pub enum Fencing {
    /// Nodes write only under the leases that `csi-gate` holds, so one that is cut off stops by itself.
    #[default]
    Lease,
    /// An admission policy refuses new pods, and the holder proves that no node has a volume mounted.
    Unmount,
}

impl Fencing {
    /// Stored records have the position in this list.
    pub const ALL: [Self; 2] = [Self::Lease, Self::Unmount];

    #[must_use]
    pub fn as_str(self) -> &'static str {
        match self {
            Self::Lease => "lease",
            Self::Unmount => "unmount",
        }
    }
}

/// A Velero BackupStorageLocation that has the same name in every cluster.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct BackupLocation {
    pub name: String,
    pub bucket: String,
    /// Every region in which the bucket stores data. Never empty.
    pub regions: Vec<RegionIx>,
    /// `None` if only the bucket is declared.
    pub store: Option<ObjectStore>,
}

/// The rest of a bucket's address. A part that the location must not have is empty.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ObjectStore {
    /// Velero's plugin, such as `azure`.
    pub provider: String,
    /// The Azure storage account.
    pub account: String,
    /// The URLs at which the clusters reach the store.
    pub urls: Vec<String>,
    pub prefix: String,
}

/// A cluster's settings for managed volumes.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct ClusterStorage {
    /// The URL at which the nodes of other clusters reach its agent. Empty if they cannot.
    pub witness: String,
    /// Its VolumeSnapshotClass for moves to clusters that can read its snapshots. If empty, they use Velero too.
    pub snapshot_class: String,
    /// The regions in which its snapshots are stored, besides its own.
    pub snapshot_regions: Vec<RegionIx>,
}

/// Where a workload's volumes are.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct VolumeSite {
    pub placement: PlacementIx,
    /// The only pool that may get traffic.
    pub holder: PoolIx,
    /// The size of all claims.
    pub bytes: u64,
    /// The holder's pods are stopped for a move, or have not become ready after one.
    pub stopped: bool,
}
