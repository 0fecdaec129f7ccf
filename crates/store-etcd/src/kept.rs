//! A cache of recently read or written blobs. Blobs are immutable, and the members may be far away.

use std::collections::{BTreeMap, VecDeque};
use tidegate_store::record::BlobHash;

/// Cache size in bytes, enough for the plans and fleet of recent decisions.
const MOST: usize = 16 * 1024 * 1024;

#[derive(Default)]
pub(crate) struct Kept {
    blobs: BTreeMap<BlobHash, Vec<u8>>,
    /// The oldest first.
    order: VecDeque<BlobHash>,
    bytes: usize,
}
impl Kept {
    pub(crate) fn get(&self, hash: BlobHash) -> Option<Vec<u8>> {
        self.blobs.get(&hash).cloned()
    }
    pub(crate) fn keep(&mut self, hash: BlobHash, bytes: Vec<u8>) {
        let size = bytes.len();
        if self.blobs.insert(hash, bytes).is_some() {
            return;
        }
        self.order.push_back(hash);
        self.bytes += size;
        while self.bytes > MOST
            && let Some(oldest) = self.order.front().copied()
        {
            self.forget(oldest);
        }
    }
    pub(crate) fn forget(&mut self, hash: BlobHash) {
        if let Some(bytes) = self.blobs.remove(&hash) {
            self.bytes -= bytes.len();
            self.order.retain(|kept| *kept != hash);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_newest_stay_within_the_bytes() {
        let mut kept = Kept::default();
        let blob = |n: u8| (BlobHash([n; 32]), vec![n; MOST / 4]);
        for n in [1, 2, 3, 1, 4, 5] {
            let (hash, bytes) = blob(n);
            kept.keep(hash, bytes);
        }
        let there: Vec<bool> = (1..=5).map(|n| kept.get(blob(n).0) == Some(blob(n).1)).collect();
        assert_eq!((there, kept.bytes), (vec![false, true, true, true, true], MOST));
        kept.forget(blob(3).0);
        assert_eq!((kept.get(blob(3).0), kept.bytes, kept.order.len()), (None, MOST / 4 * 3, 3));
    }
}
