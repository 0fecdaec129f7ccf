//! An in-memory store for tests and simulation. It is the reference model for `embedded`, and deliberately an
//! independent implementation.

use crate::api::{
    Compare, HealthMode, Op, Snapshot, Store, StoreHealth, Txn, TxnOutcome, Urgency, check_blob, check_keys,
};
use crate::error::StoreError;
use crate::record::{Batch, BlobHash, Row};
use crate::watch::{Watch, WatchHub};
use std::collections::BTreeMap;
use std::fmt;
use std::sync::{Mutex, MutexGuard, PoisonError};

#[derive(Default)]
struct Inner {
    revision: u64,
    keys: BTreeMap<String, Row>,
    history: Vec<Batch>,
    compacted: u64,
    blobs: BTreeMap<BlobHash, Vec<u8>>,
    hub: WatchHub,
}

/// A store in memory. Ends with the process.
pub struct Memory {
    inner: Mutex<Inner>,
    history: usize,
}
impl fmt::Debug for Memory {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Memory").finish_non_exhaustive()
    }
}

impl Memory {
    /// An empty store that keeps the last `history` revisions for watches.
    #[must_use]
    pub fn new(history: usize) -> Self {
        Self { inner: Mutex::new(Inner::default()), history }
    }
    fn inner(&self) -> MutexGuard<'_, Inner> {
        self.inner.lock().unwrap_or_else(PoisonError::into_inner)
    }
    fn change(&self, inner: &mut Inner, changes: Vec<(String, Option<Row>)>) {
        if changes.is_empty() {
            return;
        }
        inner.revision += 1;
        for (key, row) in &changes {
            match row {
                Some(row) => inner.keys.insert(key.clone(), row.clone()),
                None => inner.keys.remove(key),
            };
        }
        let batch = Batch { revision: inner.revision, changes };
        inner.hub.publish(&batch);
        inner.history.push(batch);
        while inner.history.len() > self.history {
            inner.compacted = inner.history.remove(0).revision;
        }
    }
}

impl Store for Memory {
    fn revision(&self) -> Result<u64, StoreError> {
        Ok(self.inner().revision)
    }
    fn get(&self, key: &str) -> Result<Option<Row>, StoreError> {
        Ok(self.inner().keys.get(key).cloned())
    }
    fn get_all(&self, keys: &[&str]) -> Result<Vec<Option<Row>>, StoreError> {
        check_keys(keys)?;
        let inner = self.inner();
        Ok(keys.iter().map(|key| inner.keys.get(*key).cloned()).collect())
    }
    fn range(&self, prefix: &str) -> Result<(u64, Vec<(String, Row)>), StoreError> {
        let inner = self.inner();
        let hits = inner.keys.iter().filter(|(key, _)| key.starts_with(prefix));
        Ok((inner.revision, hits.map(|(key, row)| (key.clone(), row.clone())).collect()))
    }
    fn txn(&self, txn: Txn) -> Result<TxnOutcome, StoreError> {
        txn.check()?;
        let mut inner = self.inner();
        if !txn.compares.iter().all(|c| c.condition.holds(inner.keys.get(&c.key))) {
            return Ok(TxnOutcome { revision: inner.revision, succeeded: false });
        }
        let next = inner.revision + 1;
        let mut changes = Vec::new();
        for op in txn.ops {
            match op {
                Op::Put { key, value } => {
                    let old = inner.keys.get(&key);
                    let created = old.map_or(next, |r| r.created);
                    let version = old.map_or(1, |r| r.version + 1);
                    changes.push((key, Some(Row { value, created, modified: next, version, lease: None })));
                }
                Op::Delete { key } if inner.keys.contains_key(&key) => changes.push((key, None)),
                Op::Delete { .. } => {}
            }
        }
        self.change(&mut inner, changes);
        Ok(TxnOutcome { revision: inner.revision, succeeded: true })
    }
    fn watch(&self, prefix: &str, from: u64) -> Result<Watch, StoreError> {
        let mut inner = self.inner();
        let from = from.max(1);
        if from <= inner.compacted {
            return Err(StoreError::Compacted { oldest: inner.compacted + 1 });
        }
        let Inner { hub, history, .. } = &mut *inner;
        Ok(hub.add(prefix, from, history))
    }
    fn put_blob(&self, bytes: &[u8], _urgency: Urgency) -> Result<BlobHash, StoreError> {
        check_blob(bytes)?;
        let hash = BlobHash::of(bytes);
        self.inner().blobs.insert(hash, bytes.to_vec());
        Ok(hash)
    }
    fn get_blob(&self, hash: BlobHash) -> Result<Option<Vec<u8>>, StoreError> {
        Ok(self.inner().blobs.get(&hash).cloned())
    }
    fn remove_blobs(&self, hashes: &[BlobHash], when: &[Compare]) -> Result<u64, StoreError> {
        let mut inner = self.inner();
        if !when.iter().all(|c| c.condition.holds(inner.keys.get(&c.key))) {
            return Ok(0);
        }
        let mut deleted = 0;
        for hash in hashes {
            deleted += u64::from(inner.blobs.remove(hash).is_some());
        }
        Ok(deleted)
    }
    fn snapshot(&self) -> Result<Box<dyn Snapshot>, StoreError> {
        let inner = self.inner();
        Ok(Box::new(MemorySnapshot { revision: inner.revision, keys: inner.keys.clone(), blobs: inner.blobs.clone() }))
    }
    fn health(&self) -> StoreHealth {
        let inner = self.inner();
        StoreHealth {
            mode: HealthMode::Good,
            file_bytes: 0,
            written_bytes: 0,
            quota_bytes: 0,
            reserve_bytes: 0,
            reserve_wanted: 0,
            watches: inner.hub.len(),
            last_error: None,
        }
    }
}

/// A snapshot, as a full copy.
struct MemorySnapshot {
    revision: u64,
    keys: BTreeMap<String, Row>,
    blobs: BTreeMap<BlobHash, Vec<u8>>,
}
impl Snapshot for MemorySnapshot {
    fn revision(&self) -> u64 {
        self.revision
    }
    fn rows(&self, after: &str, limit: usize) -> Result<Vec<(String, Row)>, StoreError> {
        let rest = self.keys.iter().filter(|(key, _)| key.as_str() > after);
        Ok(rest.take(limit).map(|(key, row)| (key.clone(), row.clone())).collect())
    }
    fn blobs(&self, after: Option<BlobHash>, limit: usize) -> Result<Vec<(BlobHash, Vec<u8>)>, StoreError> {
        let rest = self.blobs.iter().filter(|(hash, _)| Some(**hash) > after);
        Ok(rest.take(limit).map(|(hash, bytes)| (*hash, bytes.clone())).collect())
    }
    fn blob_hashes(&self, after: Option<BlobHash>, limit: usize) -> Result<Vec<BlobHash>, StoreError> {
        Ok(self.blobs.keys().copied().filter(|hash| Some(*hash) > after).take(limit).collect())
    }
}
