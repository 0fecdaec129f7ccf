//! A cache of recently read or written blobs. Blobs are immutable, and the members may be far away.

use std::collections::{BTreeMap, VecDeque};
use tidegate_store::record::BlobHash;

/// Cache size in bytes, enough for the plans and fleet of recent decisions.
const CAPACITY_BYTES: usize = 16 * 1024 * 1024;

#[derive(Default)]
pub(crate) struct BlobCache {
    blobs: BTreeMap<BlobHash, Vec<u8>>,
    /// The oldest first.
    order: VecDeque<BlobHash>,
    bytes: usize,
}
impl BlobCache {
    pub(crate) fn get(&self, hash: BlobHash) -> Option<Vec<u8>> {
        self.blobs.get(&hash).cloned()
    }
    pub(crate) fn insert(&mut self, hash: BlobHash, bytes: Vec<u8>) {
        let size = bytes.len();
        if self.blobs.insert(hash, bytes).is_some() {
            return;
        }
        self.order.push_back(hash);
        self.bytes += size;
        while self.bytes > CAPACITY_BYTES
            && let Some(oldest) = self.order.front().copied()
        {
            self.remove(oldest);
        }
    }
    pub(crate) fn remove(&mut self, hash: BlobHash) {
        if let Some(bytes) = self.blobs.remove(&hash) {
            self.bytes -= bytes.len();
            self.order.retain(|cached| *cached != hash);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn oldest_blobs_are_evicted_at_capacity() {
        let mut cache = BlobCache::default();
        let blob = |n: u8| (BlobHash([n; 32]), vec![n; CAPACITY_BYTES / 4]);
        for n in [1, 2, 3, 1, 4, 5] {
            let (hash, bytes) = blob(n);
            cache.insert(hash, bytes);
        }
        let cached: Vec<bool> = (1..=5).map(|n| cache.get(blob(n).0) == Some(blob(n).1)).collect();
        assert_eq!((cached, cache.bytes), (vec![false, true, true, true, true], CAPACITY_BYTES));
        cache.remove(blob(3).0);
        assert_eq!((cache.get(blob(3).0), cache.bytes, cache.order.len()), (None, CAPACITY_BYTES / 4 * 3, 3));
    }
}
