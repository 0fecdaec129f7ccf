//! A low-discrepancy sequence: over any run of requests, each share is met to within a few requests.
//!
//! The fractional parts of n × (the golden ratio) fill the unit interval more evenly than random numbers. A share of p
//! gets n × p ± O(log n) of n requests, whereas random draws would be off by about √(n × p). Each step costs one
//! addition.

use std::sync::atomic::{AtomicU64, Ordering};

/// 2^64 divided by the golden ratio, made odd.
const STEP: u64 = 0x9E37_79B9_7F4A_7C15;

/// Shared by all threads, so the distribution is even across the whole process.
#[derive(Debug)]
pub(crate) struct Sequence(AtomicU64);

impl Default for Sequence {
    /// Starts at a random position, so that edges started together are not in lockstep.
    fn default() -> Self {
        Self(AtomicU64::new(super::random()))
    }
}

impl Sequence {
    /// The next position in `0..total`; 0 when `total` is 0.
    pub(crate) fn next_below(&self, total: u64) -> u64 {
        let at = self.0.fetch_add(STEP, Ordering::Relaxed);
        // Read `at` as a fraction of 2^64, and take that fraction of `total`.
        u64::try_from((u128::from(at) * u128::from(total)) >> 64).unwrap_or(0)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    proptest! {
        #[test]
        fn every_share_is_kept_within_a_few_requests(
            start in any::<u64>(),
            weights in prop::collection::vec(1_u64..10_000, 1..9),
            n in 1_u64..20_000,
        ) {
            let total: u64 = weights.iter().sum();
            let sequence = Sequence(AtomicU64::new(start));
            let mut got = vec![0_u64; weights.len()];
            for _ in 0..n {
                let mut at = sequence.next_below(total);
                let index = weights.iter().position(|w| { let here = at < *w; at = at.saturating_sub(*w); here });
                got[index.expect("within the total")] += 1;
            }
            for (got, weight) in got.iter().zip(&weights) {
                let expected = n as f64 * *weight as f64 / total as f64;
                prop_assert!((*got as f64 - expected).abs() <= 8.0, "{got} instead of {expected} of {n}");
            }
        }
    }

    #[test]
    fn every_fifth_request_is_spread_as_evenly_as_all() {
        let sequence = Sequence(AtomicU64::new(7));
        let mut hits = 0;
        for n in 0..50_000 {
            let at = sequence.next_below(10_000);
            hits += u32::from(n % 5 == 0 && at < 6_000);
        }
        assert!((5_950..=6_050).contains(&hits), "{hits} of 10,000 instead of 6,000");
    }
}
