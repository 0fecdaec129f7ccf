//! The `Store` trait that every backend implements, and the transaction types.

use crate::error::{StoreError, UnavailableReason, WriteEffect};
use crate::record::{BLOB_MAX, BlobHash, Row};
use crate::watch::Watch;
use std::collections::BTreeSet;
use std::fmt;
use std::sync::Arc;

/// The longest key in bytes.
pub const KEY_MAX: usize = 512;
/// Maximum value size in bytes. Larger data must be stored as blobs.
pub const VALUE_MAX: usize = 64 * 1024;
/// Maximum operations, and maximum compares, in one transaction.
pub const OPS_MAX: usize = 100;
/// Maximum bytes of keys and values in one transaction. Every backend accepts this much with its default settings.
pub const TXN_MAX: usize = 1024 * 1024;

/// Whether a write must go through on a full disk.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Urgency {
    /// Refused while the disk is full.
    Ordinary,
    /// Records a safety move, so it may use the reserve: disk space that the store sets aside for such writes.
    Safety,
}

/// A condition on a key.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Compare {
    pub key: String,
    pub condition: Condition,
}
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Condition {
    /// The key does not exist.
    Absent,
    /// The key exists.
    Present,
    /// The key was last written by this revision.
    Modified(u64),
    /// The key has exactly this value.
    Value(Vec<u8>),
}
impl Condition {
    pub(crate) fn holds(&self, row: Option<&Row>) -> bool {
        match (self, row) {
            (Self::Absent, None) | (Self::Present, Some(_)) => true,
            (Self::Modified(revision), Some(row)) => row.modified == *revision,
            (Self::Value(value), Some(row)) => &row.value == value,
            (Self::Absent, Some(_)) | (Self::Present | Self::Modified(_) | Self::Value(_), None) => false,
        }
    }
}

/// One write of a transaction.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Op {
    /// Creates or replaces the key.
    Put { key: String, value: Vec<u8> },
    /// Deletes the key, if it exists.
    Delete { key: String },
}
impl Op {
    #[must_use]
    pub fn put(key: impl Into<String>, value: impl Into<Vec<u8>>) -> Self {
        Self::Put { key: key.into(), value: value.into() }
    }
    #[must_use]
    pub fn delete(key: impl Into<String>) -> Self {
        Self::Delete { key: key.into() }
    }
    pub(crate) fn key(&self) -> &str {
        match self {
            Self::Put { key, .. } | Self::Delete { key } => key,
        }
    }
    pub(crate) fn bytes(&self) -> usize {
        match self {
            Self::Put { key, value } => key.len() + value.len(),
            Self::Delete { key } => key.len(),
        }
    }
}

/// A transaction: if every compare holds, all operations happen under one revision; else none.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Txn {
    pub compares: Vec<Compare>,
    /// At most [`OPS_MAX`], no key twice.
    pub ops: Vec<Op>,
    /// Whether a full disk refuses it.
    pub urgency: Urgency,
}
impl Txn {
    /// An ordinary transaction without conditions.
    #[must_use]
    pub fn of(ops: Vec<Op>) -> Self {
        Self { compares: Vec::new(), ops, urgency: Urgency::Ordinary }
    }
    /// Adds a condition.
    #[must_use]
    pub fn when(mut self, key: impl Into<String>, condition: Condition) -> Self {
        self.compares.push(Compare { key: key.into(), condition });
        self
    }
    /// Marks it as the record of a safety move.
    #[must_use]
    pub fn urgent(mut self) -> Self {
        self.urgency = Urgency::Safety;
        self
    }
    /// Checks the limits and that no key appears twice. Every backend calls this first.
    pub fn check(&self) -> Result<(), StoreError> {
        if self.ops.len() > OPS_MAX || self.compares.len() > OPS_MAX {
            return Err(StoreError::invalid(format!("a transaction of more than {OPS_MAX} operations")));
        }
        let bytes: usize = self.ops.iter().map(Op::bytes).sum();
        if bytes > TXN_MAX {
            return Err(StoreError::invalid(format!("a transaction of {bytes} bytes (limit {TXN_MAX})")));
        }
        let mut seen = BTreeSet::new();
        for op in &self.ops {
            check_key(op.key())?;
            if !seen.insert(op.key()) {
                return Err(StoreError::invalid(format!("the key `{}` twice in one transaction", op.key())));
            }
            if let Op::Put { key, value } = op
                && value.len() > VALUE_MAX
            {
                let what = format!("a value of {} bytes under `{key}` (limit {VALUE_MAX}); use a blob", value.len());
                return Err(StoreError::invalid(what));
            }
        }
        Ok(())
    }
}
fn check_key(key: &str) -> Result<(), StoreError> {
    if key.is_empty() || key.len() > KEY_MAX {
        return Err(StoreError::invalid(format!("a key of {} bytes (allowed: 1 to {KEY_MAX})", key.len())));
    }
    Ok(())
}
/// Checks that a read has at most [`OPS_MAX`] keys. Every backend calls this first.
pub fn check_keys(keys: &[&str]) -> Result<(), StoreError> {
    if keys.len() > OPS_MAX {
        return Err(StoreError::invalid(format!("a read of {} keys (limit {OPS_MAX})", keys.len())));
    }
    Ok(())
}
/// Checks that a blob is at most [`BLOB_MAX`] bytes. Every backend calls this before storing one.
pub fn check_blob(bytes: &[u8]) -> Result<(), StoreError> {
    if bytes.len() > BLOB_MAX {
        return Err(StoreError::invalid(format!("a blob of {} bytes (limit {BLOB_MAX}); chunk it", bytes.len())));
    }
    Ok(())
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct TxnOutcome {
    /// The revision of the write, or the store's current revision if nothing was written.
    pub revision: u64,
    /// Whether the compares held.
    pub succeeded: bool,
}

/// Store health and usage.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct StoreHealth {
    pub mode: HealthMode,
    /// Size of the database file in bytes. For a remote store, at the member that answers.
    pub file_bytes: u64,
    /// The size of the keys, values and new blobs written since the store was opened. Only the embedded store counts it.
    pub written_bytes: u64,
    /// The size limit. 0 if it is unknown or only the disk limits it.
    pub quota_bytes: u64,
    /// Current size of the reserve. For a remote store, the remaining quota set aside for safety moves.
    pub reserve_bytes: u64,
    /// Bytes that the reserve should hold.
    pub reserve_wanted: u64,
    /// Open watches. For a remote store, those of this process.
    pub watches: u64,
    /// The last failure, if any.
    pub last_error: Option<String>,
}
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum HealthMode {
    /// Everything works.
    Good,
    /// The disk is full. Reads work, and so do safety writes while the reserve lasts.
    Full,
    /// Nothing works until the disk, or the remote store, answers again.
    Down,
}
impl fmt::Display for HealthMode {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Good => "good",
            Self::Full => "full",
            Self::Down => "down",
        })
    }
}

/// The members of a replicated store. The embedded store has none.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct StoreSurvey {
    /// The members that vote.
    pub members: Vec<StoreMember>,
    /// Describes an alarm with which the store refuses writes.
    pub alarm: Option<String>,
    /// Describes each member whose version is not supported.
    pub outdated: Vec<String>,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub struct StoreMember {
    pub name: String,
    /// The `HOST:PORT` that it advertises, or empty.
    pub address: String,
    pub state: MemberState,
}

/// Whether a member counts towards the quorum. Each string gives the reason.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum MemberState {
    Up,
    Down(String),
    /// Its state could not be read.
    Unknown(String),
    /// This process has no address for it, and so could not use it either.
    Unlisted(String),
}

/// A key-value store. Every call blocks for a bounded time (see [`off_runtime`]), and acknowledged writes survive a
/// crash.
///
/// After a write fails with [`WriteEffect::Perhaps`], the next read on this handle settles it: if that read does not
/// show the write, it never takes effect.
pub trait Store: fmt::Debug + Send + Sync {
    /// The global revision. It increases with every change of a key and never decreases. It may skip numbers if other
    /// programs use the same etcd.
    fn revision(&self) -> Result<u64, StoreError>;
    fn get(&self, key: &str) -> Result<Option<Row>, StoreError>;
    /// Reads up to [`OPS_MAX`] keys at one revision, in the given order.
    fn get_all(&self, keys: &[&str]) -> Result<Vec<Option<Row>>, StoreError>;
    /// Returns the revision of the read, and then each key that begins with `prefix` with its row, in key order.
    fn range(&self, prefix: &str) -> Result<(u64, Vec<(String, Row)>), StoreError>;
    /// Compares and writes atomically.
    fn txn(&self, txn: Txn) -> Result<TxnOutcome, StoreError>;
    /// Watches keys that begin with `prefix` from revision `from` on, in order and without gaps. Fails with
    /// [`StoreError::Compacted`] if history no longer reaches back to `from`.
    fn watch(&self, prefix: &str, from: u64) -> Result<Watch, StoreError>;
    /// Stores up to [`BLOB_MAX`] bytes under their hash. Idempotent.
    fn put_blob(&self, bytes: &[u8], urgency: Urgency) -> Result<BlobHash, StoreError>;
    /// Stores several blobs, concurrently if the store is remote. After an error, some may be stored.
    fn put_blobs(&self, blobs: &[(BlobHash, Vec<u8>)], urgency: Urgency) -> Result<(), StoreError> {
        blobs.iter().try_for_each(|(_, bytes)| self.put_blob(bytes, urgency).map(|_| ()))
    }
    /// Reads the blob with this hash, and verifies it.
    fn get_blob(&self, hash: BlobHash) -> Result<Option<Vec<u8>>, StoreError>;
    /// Reads several blobs in the given order. A remote store fetches them together.
    fn get_blobs(&self, hashes: &[BlobHash]) -> Result<Vec<Option<Vec<u8>>>, StoreError> {
        hashes.iter().map(|hash| self.get_blob(*hash)).collect()
    }
    /// Deletes these blobs and returns how many it deleted. The store does not track references: the caller finds the
    /// blobs that nothing refers to, and passes compares in `when` that fail if that may have changed. A blob is
    /// deleted only if they hold at that moment. Otherwise it stays, which is not an error.
    fn remove_blobs(&self, hashes: &[BlobHash], when: &[Compare]) -> Result<u64, StoreError>;
    /// Returns a point-in-time view of the whole store, valid while it is held.
    fn snapshot(&self) -> Result<Box<dyn Snapshot>, StoreError>;
    /// Returns the store's health without touching the disk. Never fails.
    fn health(&self) -> StoreHealth;
    /// Asks every member for its state.
    fn survey(&self) -> Result<StoreSurvey, StoreError> {
        Ok(StoreSurvey::default())
    }
    /// Whether other processes may have it open too.
    fn is_shared(&self) -> bool {
        false
    }
}

/// The store's contents at one revision, read in pages while writes continue. Every call blocks.
pub trait Snapshot: Send {
    fn revision(&self) -> u64;
    /// Returns up to `limit` keys after `after`, in order. Pass the empty key to start. Fails with
    /// [`StoreError::Compacted`] if the revision is gone.
    fn rows(&self, after: &str, limit: usize) -> Result<Vec<(String, Row)>, StoreError>;
    /// Returns up to `limit` blobs after `after`, in hash order.
    fn blobs(&self, after: Option<BlobHash>, limit: usize) -> Result<Vec<(BlobHash, Vec<u8>)>, StoreError>;
    /// Like [`Self::blobs`], without their contents.
    fn blob_hashes(&self, after: Option<BlobHash>, limit: usize) -> Result<Vec<BlobHash>, StoreError>;
}

/// Runs blocking work on `store` outside the async runtime. Fails with [`StoreError::Unavailable`] during shutdown.
pub async fn off_runtime<T, F>(store: Arc<dyn Store>, work: F) -> Result<T, StoreError>
where
    T: Send + 'static,
    F: FnOnce(&dyn Store) -> Result<T, StoreError> + Send + 'static,
{
    let done = tokio::task::spawn_blocking(move || work(store.as_ref())).await;
    done.unwrap_or_else(|e| {
        Err(StoreError::unavailable(UnavailableReason::Closed, e.to_string(), WriteEffect::Perhaps))
    })
}
