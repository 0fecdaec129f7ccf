//! A shared store that is full, and whose client can crash at any write.

use std::sync::Arc;
use std::sync::atomic::{AtomicI64, Ordering};
use tidegate_store::{
    BlobHash, Compare, Row, Snapshot, Store, StoreError, StoreHealth, Txn, TxnOutcome, UnavailableReason, Urgency,
    Watch, WriteEffect,
};

#[derive(Debug)]
pub(super) struct FullStore {
    store: Arc<dyn Store>,
    /// Writes that still take effect. The last one is not acknowledged.
    pub(super) writes_left: AtomicI64,
}

fn crashed() -> StoreError {
    StoreError::unavailable(UnavailableReason::Closed, "crashed", WriteEffect::Perhaps)
}

impl FullStore {
    pub(super) fn new(store: &Arc<dyn Store>, writes: i64) -> Arc<Self> {
        Arc::new(Self { store: Arc::clone(store), writes_left: AtomicI64::new(writes) })
    }

    fn write<T>(&self, write: impl FnOnce() -> Result<T, StoreError>) -> Result<T, StoreError> {
        match self.writes_left.fetch_sub(1, Ordering::SeqCst) {
            ..=0 => Err(crashed()),
            1 => write().and(Err(crashed())),
            _ => write(),
        }
    }
}

impl Store for FullStore {
    fn txn(&self, txn: Txn) -> Result<TxnOutcome, StoreError> {
        match txn.urgency {
            Urgency::Ordinary => Err(StoreError::Full { works: "only the reserve is left" }),
            Urgency::Safety => self.write(|| self.store.txn(txn)),
        }
    }
    fn remove_blobs(&self, hashes: &[BlobHash], when: &[Compare]) -> Result<u64, StoreError> {
        self.write(|| self.store.remove_blobs(hashes, when))
    }
    fn is_shared(&self) -> bool {
        true
    }
    fn revision(&self) -> Result<u64, StoreError> {
        self.store.revision()
    }
    fn get(&self, key: &str) -> Result<Option<Row>, StoreError> {
        // Every stage begins with a read, so a crashed worker touches the archive no more.
        if self.writes_left.load(Ordering::SeqCst) <= 0 {
            return Err(crashed());
        }
        self.store.get(key)
    }
    fn get_all(&self, keys: &[&str]) -> Result<Vec<Option<Row>>, StoreError> {
        self.store.get_all(keys)
    }
    fn range(&self, prefix: &str) -> Result<(u64, Vec<(String, Row)>), StoreError> {
        self.store.range(prefix)
    }
    fn watch(&self, prefix: &str, from: u64) -> Result<Watch, StoreError> {
        self.store.watch(prefix, from)
    }
    fn put_blob(&self, bytes: &[u8], urgency: Urgency) -> Result<BlobHash, StoreError> {
        self.store.put_blob(bytes, urgency)
    }
    fn get_blob(&self, hash: BlobHash) -> Result<Option<Vec<u8>>, StoreError> {
        self.store.get_blob(hash)
    }
    fn snapshot(&self) -> Result<Box<dyn Snapshot>, StoreError> {
        self.store.snapshot()
    }
    fn health(&self) -> StoreHealth {
        self.store.health()
    }
}
