//! Tests of partial store failures and of storing resolved addresses.

use super::*;
use tidegate_store::{Memory, Row, Snapshot, StoreHealth, TxnOutcome, UnavailableReason, Watch, WriteEffect};

/// A store whose blob reads time out.
#[derive(Debug)]
struct WithoutBlobs(Memory);

impl Store for WithoutBlobs {
    fn get_blob(&self, _: BlobHash) -> Result<Option<Vec<u8>>, StoreError> {
        Err(StoreError::unavailable(UnavailableReason::TimedOut, "no answer in 1s", WriteEffect::No))
    }
    fn revision(&self) -> Result<u64, StoreError> {
        self.0.revision()
    }
    fn get(&self, key: &str) -> Result<Option<Row>, StoreError> {
        self.0.get(key)
    }
    fn get_all(&self, keys: &[&str]) -> Result<Vec<Option<Row>>, StoreError> {
        self.0.get_all(keys)
    }
    fn range(&self, prefix: &str) -> Result<(u64, Vec<(String, Row)>), StoreError> {
        self.0.range(prefix)
    }
    fn txn(&self, txn: Txn) -> Result<TxnOutcome, StoreError> {
        self.0.txn(txn)
    }
    fn watch(&self, prefix: &str, from: u64) -> Result<Watch, StoreError> {
        self.0.watch(prefix, from)
    }
    fn put_blob(&self, bytes: &[u8], urgency: Urgency) -> Result<BlobHash, StoreError> {
        self.0.put_blob(bytes, urgency)
    }
    fn remove_blobs(&self, hashes: &[BlobHash], when: &[tidegate_store::Compare]) -> Result<u64, StoreError> {
        self.0.remove_blobs(hashes, when)
    }
    fn snapshot(&self) -> Result<Box<dyn Snapshot>, StoreError> {
        self.0.snapshot()
    }
    fn health(&self) -> StoreHealth {
        self.0.health()
    }
}

#[test]
fn blob_read_timeout_is_not_reported_as_damage() {
    let store = WithoutBlobs(Memory::new(64));
    let chunked = chunk(b"a plan").unwrap();
    for (_, bytes) in &chunked.blobs {
        store.put_blob(bytes, Urgency::Ordinary).unwrap();
    }
    let timeout = body(&store, chunked.root).unwrap_err();
    assert!(matches!(timeout, JournalReadError::Store(StoreError::Unavailable { .. })), "{timeout}");
    assert_eq!(body(&store.0, chunked.root).unwrap(), b"a plan");
    let missing = body(&store.0, BlobHash([7; 32])).unwrap_err();
    assert!(missing.to_string().contains("restore a copy of the store"), "{missing}");
}

#[test]
fn resolved_addresses_span_several_keys_and_shrink_again() {
    let store = Memory::new(64);
    let addresses = |count: usize| -> BTreeMap<String, Vec<IpAddr>> {
        let name = |n| format!("a-rather-long-host-name-of-an-endpoint-{n}.example");
        (0..count).map(|n| (name(n), vec![[192, 0, 2, 1].into(), [192, 0, 2, 2].into()])).collect()
    };
    for count in [10, 2_000, 10, 0] {
        save_resolved(&store, &addresses(count), None).unwrap();
        assert_eq!(resolved(&store), addresses(count));
    }
    assert!(save_resolved(&store, &addresses(20_000), None).is_err());
}
