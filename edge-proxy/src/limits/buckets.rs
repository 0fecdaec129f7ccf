//! Token buckets in a table of a fixed size.
//!
//! A bucket is stored as the time at which it will be full again, so it needs no refilling. A key can be only in the few
//! slots of one row. A new key replaces the fullest bucket there, which is the one whose loss changes least: a client that
//! is being refused stays, however many others pass through.

use crate::model::Rate;
use std::hash::{BuildHasher, Hash, RandomState};
use std::sync::{Mutex, OnceLock, PoisonError};
use std::time::Duration;

const SLOTS_PER_ROW: usize = 8;
const NANOS_PER_SECOND: u64 = 1_000_000_000;

#[derive(Debug, Clone, Copy, Default)]
struct Slot {
    /// The hash of the key and the rate. With the rate in it, a changed limit starts with full buckets.
    fingerprint: u64,
    full_at_ns: u64,
}

type Row = Mutex<[Slot; SLOTS_PER_ROW]>;

#[derive(Debug)]
pub(super) struct Buckets {
    /// Allocated on first use.
    rows: OnceLock<Vec<Row>>,
    row_count: usize,
    /// Randomly keyed, so that a client cannot choose addresses that share another client's row.
    hasher: RandomState,
}

impl Buckets {
    pub(super) fn new(capacity: usize) -> Self {
        Self { rows: OnceLock::new(), row_count: capacity.div_ceil(SLOTS_PER_ROW), hasher: RandomState::new() }
    }

    /// Takes a token from the bucket of `key`. Returns false if it has none. `now` counts from any fixed start.
    pub(super) fn take(&self, key: &impl Hash, rate: Rate, now: Duration) -> bool {
        let now_ns = u64::try_from(now.as_nanos()).unwrap_or(u64::MAX);
        let token_ns = (NANOS_PER_SECOND / u64::from(rate.per_second)).max(1);
        let burst_ns = token_ns * u64::from(rate.burst);

        let fingerprint = self.hasher.hash_one((key, rate));
        let rows = self.rows.get_or_init(|| (0..self.row_count).map(|_| Row::default()).collect());
        let mut row = rows[fingerprint as usize % rows.len()].lock().unwrap_or_else(PoisonError::into_inner);
        let slot = slot_for(&mut row, fingerprint);

        let full_at_ns = slot.full_at_ns.max(now_ns).saturating_add(token_ns);
        let has_token = full_at_ns - now_ns <= burst_ns;
        if has_token {
            slot.full_at_ns = full_at_ns;
        }
        has_token
    }
}

/// The slot with this fingerprint. If there is none, a full bucket replaces the fullest one.
fn slot_for(row: &mut [Slot; SLOTS_PER_ROW], fingerprint: u64) -> &mut Slot {
    if let Some(at) = row.iter().position(|slot| slot.fingerprint == fingerprint) {
        return &mut row[at];
    }
    let fullest = (0..SLOTS_PER_ROW).min_by_key(|at| row[*at].full_at_ns).unwrap_or(0);
    row[fullest] = Slot { fingerprint, full_at_ns: 0 };
    &mut row[fullest]
}

#[cfg(test)]
mod tests {
    use super::*;

    const RATE: Rate = Rate { per_second: 10, burst: 3 };

    /// How many of 100 requests at the same moment pass.
    fn passing(buckets: &Buckets, key: u32, rate: Rate, now_ms: u64) -> usize {
        let mut passed = 0;
        for _ in 0..100 {
            let has_passed = buckets.take(&key, rate, Duration::from_millis(now_ms));
            passed += usize::from(has_passed);
        }
        passed
    }

    #[test]
    fn bucket_allows_its_burst_and_then_its_rate() {
        let buckets = Buckets::new(64);
        assert_eq!(passing(&buckets, 1, RATE, 0), 3);
        assert_eq!(passing(&buckets, 1, RATE, 99), 0);
        assert_eq!(passing(&buckets, 1, RATE, 200), 2, "refused requests take nothing");
        assert_eq!(passing(&buckets, 2, RATE, 200), 3, "another key has its own bucket");
        assert_eq!(passing(&buckets, 1, RATE, 60_000), 3, "a pause saves no more than the burst");
    }

    #[test]
    fn full_table_refuses_no_new_key_and_keeps_the_empty_bucket() {
        let buckets = Buckets::new(64);
        assert_eq!(passing(&buckets, 0, RATE, 0), 3);
        for key in 1..10_000_u32 {
            assert!(buckets.take(&key, RATE, Duration::ZERO), "{key}");
        }
        assert_eq!(passing(&buckets, 0, RATE, 0), 0);
        assert_eq!(buckets.rows.get().unwrap().len() * SLOTS_PER_ROW, 64);
    }

    #[test]
    fn changed_rate_does_not_inherit_a_debt() {
        let buckets = Buckets::new(64);
        assert_eq!(passing(&buckets, 1, Rate { per_second: 1, burst: 50 }, 0), 50);
        assert_eq!(passing(&buckets, 1, Rate { per_second: u32::MAX, burst: u32::MAX }, 0), 100);
    }
}
