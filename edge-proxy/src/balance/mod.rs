//! Load balancing: locality weights, endpoint selection, and the verdicts that keep requests from failing places.
//!
//! Candidates are filtered by the class's permitted countries when the cluster is built, so no retry, spill or
//! fail-open can reach beyond them.

mod affinity;
mod backends;
mod cluster;
mod error_budget;
mod host;
mod pick;
mod sequence;
mod verdicts;

pub(crate) use backends::pick_cluster;
pub(crate) use cluster::{Cluster, ClusterRuntime};
pub(crate) use host::Host;
pub(crate) use pick::{PickError, Picked, TriedUpstreams};
pub(crate) use sequence::Sequence;
pub(crate) use verdicts::Judges;

use std::cell::Cell;
use std::hash::{BuildHasher, RandomState};

/// A fast non-cryptographic random number (xorshift). Each thread has its own seed.
pub(crate) fn random() -> u64 {
    thread_local! {
        static STATE: Cell<u64> = Cell::new(RandomState::new().hash_one(std::thread::current().id()) | 1);
    }
    STATE.with(|state| {
        let mut x = state.get();
        x ^= x << 13;
        x ^= x >> 7;
        x ^= x << 17;
        state.set(x);
        x.wrapping_mul(0x2545_F491_4F6C_DD1D)
    })
}

/// A random number below `bound`, which must not be 0.
pub(crate) fn random_below(bound: u64) -> u64 {
    // Read the random number as a fraction of 2^64, and take that fraction of `bound`.
    u64::try_from((u128::from(random()) * u128::from(bound)) >> 64).unwrap_or(0)
}
