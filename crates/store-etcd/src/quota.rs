//! Tracks etcd's quota. At its quota etcd rejects all writes, so the last part is reserved for safety moves.

use tidegate_store::{Op, Txn, Urgency};

/// Percentage of the quota reserved for safety moves.
const RESERVE_PERCENT: u64 = 15;

/// Database usage as last reported by a member.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(crate) struct QuotaUsage {
    /// Bytes in use. Space freed by compaction is reused before the file grows.
    pub(crate) used: u64,
    /// The quota in bytes, or 0 if unknown.
    pub(crate) quota: u64,
}
impl QuotaUsage {
    pub(crate) fn full_reserve(self) -> u64 {
        self.quota / 100 * RESERVE_PERCENT
    }
    /// The remaining reserve.
    pub(crate) fn reserve(self) -> u64 {
        self.quota.saturating_sub(self.used).min(self.full_reserve())
    }
    pub(crate) fn only_reserve_left(self) -> bool {
        self.reserve() < self.full_reserve()
    }
    /// Whether the transaction must be rejected for lack of space. Deletes and compares need none.
    pub(crate) fn refuses(self, txn: &Txn) -> bool {
        let writes = txn.ops.iter().any(|op| matches!(op, Op::Put { .. }));
        writes && txn.urgency == Urgency::Ordinary && self.only_reserve_left()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_last_part_of_the_quota_is_for_safety_moves() {
        let put = Txn::of(vec![Op::put("a", "1")]);
        let delete = Txn::of(vec![Op::delete("a")]);
        for (used, quota, reserve, refuses) in [
            (850, 1_000, 150, false),
            (851, 1_000, 149, true),
            (2_000, 1_000, 0, true),
            (0, 1_000, 150, false),
            (u64::MAX, 0, 0, false),
        ] {
            let usage = QuotaUsage { used, quota };
            assert_eq!((usage.reserve(), usage.refuses(&put)), (reserve, refuses), "{usage:?}");
            assert!(!usage.refuses(&put.clone().urgent()) && !usage.refuses(&delete), "{usage:?}");
        }
    }
}
