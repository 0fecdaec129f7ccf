//! Keeps garbage collection from deleting a blob that a concurrent commit uses.
//!
//! A commit stores its blobs first and its rows second, and a blob that exists is not stored again. A collection could
//! delete it between the two steps. So every commit pins its blobs, and a collection skips all that were pinned since
//! it began. Commits by other servers need a new term, which fences the collection in the store.

use crate::runtime::lock;
use std::collections::BTreeSet;
use std::sync::{Arc, Condvar, Mutex, PoisonError};
use tidegate_store::BlobHash;

#[derive(Debug, Default)]
struct State {
    /// Commits and collections in progress. Pins are dropped when none is left.
    users: usize,
    pinned: BTreeSet<BlobHash>,
    /// Blobs whose deletion is in flight.
    deleting: Vec<BlobHash>,
}

#[derive(Debug, Default)]
pub(crate) struct Pins {
    state: Mutex<State>,
    deleted: Condvar,
}

/// Keeps all pins in place while it lives.
#[derive(Debug)]
pub(crate) struct PinGuard(Arc<Pins>);

impl Pins {
    /// Pins a commit's blobs. Blocks only if one of these very blobs is being deleted, and then for one store request.
    pub(crate) fn pin(self: &Arc<Self>, blobs: &[(BlobHash, Vec<u8>)]) -> PinGuard {
        let mut state = lock(&self.state);
        state.users += 1;
        state.pinned.extend(blobs.iter().map(|(hash, _)| *hash));
        let in_flight = |state: &mut State| blobs.iter().any(|(hash, _)| state.deleting.contains(hash));
        drop(self.deleted.wait_while(state, in_flight).unwrap_or_else(PoisonError::into_inner));
        PinGuard(Arc::clone(self))
    }
}

impl PinGuard {
    /// Calls `delete` with those of `hashes` that no commit has pinned since this guard was created.
    pub(super) fn delete_unpinned<T>(&self, mut hashes: Vec<BlobHash>, delete: impl FnOnce(&[BlobHash]) -> T) -> T {
        let mut state = lock(&self.0.state);
        hashes.retain(|hash| !state.pinned.contains(hash));
        state.deleting.clone_from(&hashes);
        drop(state);
        let result = delete(&hashes);
        lock(&self.0.state).deleting.clear();
        self.0.deleted.notify_all();
        result
    }
}

impl Drop for PinGuard {
    fn drop(&mut self) {
        let mut state = lock(&self.0.state);
        state.users -= 1;
        if state.users == 0 {
            state.pinned.clear();
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::sync::atomic::{AtomicBool, Ordering};
    use std::thread;

    const A: BlobHash = BlobHash([1; 32]);
    const B: BlobHash = BlobHash([2; 32]);
    const C: BlobHash = BlobHash([3; 32]);

    #[test]
    fn collection_skips_blobs_of_overlapping_commits_only() {
        let pins = Arc::new(Pins::default());
        drop(pins.pin(&[(C, vec![])]));
        let earlier = pins.pin(&[(A, vec![])]);
        let collection = pins.pin(&[]);
        drop((earlier, pins.pin(&[(B, vec![])])));
        assert_eq!(collection.delete_unpinned(vec![A, B, C], <[_]>::to_vec), [C]);
    }

    #[test]
    fn commit_waits_only_for_the_deletion_of_its_own_blob() {
        let pins = Arc::new(Pins::default());
        let deleted = AtomicBool::new(false);
        thread::scope(|scope| {
            let commit = pins.pin(&[]).delete_unpinned(vec![A], |_| {
                drop(pins.pin(&[(B, vec![])]));
                let commit = scope.spawn(|| (pins.pin(&[(A, vec![])]), deleted.load(Ordering::SeqCst)));
                while !lock(&pins.state).pinned.contains(&A) {
                    thread::yield_now();
                }
                deleted.store(true, Ordering::SeqCst);
                commit
            });
            assert!(commit.join().unwrap().1);
        });
    }
}
