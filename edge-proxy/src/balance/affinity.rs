//! Session affinity by weighted rendezvous hashing. Every edge picks the same endpoint for a key, the shares follow the
//! weights, and a change moves only the keys that it has to.
//!
//! Envoy differs in these cases:
//!
//! - A request with session affinity gets a 5xx. Envoy: retries it among the regions that have weight. `edge-proxy`:
//!   also retries it in a spill region.
//! - The request that gets a new affinity cookie, on a route with `backendRefs`. Envoy: picks its backend at random, so
//!   the session may change backends once. `edge-proxy`: picks by the new cookie.

const FNV_OFFSET_BASIS: u64 = 0xcbf2_9ce4_8422_2325;

/// The index of the candidate that `key` prefers. A candidate is an index, a stable name and a weight.
pub(super) fn preferred<N: AsRef<[u8]>>(
    key: &[u8],
    candidates: impl Iterator<Item = (usize, N, u64)>,
) -> Option<usize> {
    let seed = hash(FNV_OFFSET_BASIS, key);
    let score = |(index, name, weight): (usize, N, u64)| {
        // Map the hash to a number strictly between 0 and 1, using the 52 bits that an `f64` holds exactly. With the
        // score below, a candidate's chance of scoring highest is proportional to its weight.
        let top_bits = hash(seed, name.as_ref()) >> 12;
        let uniform = (top_bits as f64 + 0.5) / (1_u64 << 52) as f64;
        (index, weight as f64 / -uniform.ln())
    };
    candidates.map(score).max_by(|(_, a), (_, b)| a.total_cmp(b)).map(|(index, _)| index)
}

/// FNV-1a with the finaliser of SplitMix64. The standard library's hash may differ between two releases of the edge.
fn hash(seed: u64, bytes: &[u8]) -> u64 {
    let mut x = bytes.iter().fold(seed, |x, byte| (x ^ u64::from(*byte)).wrapping_mul(0x0100_0000_01b3));
    x = (x ^ (x >> 30)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
    x = (x ^ (x >> 27)).wrapping_mul(0x94d0_49bb_1331_11eb);
    x ^ (x >> 31)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn shares_follow_the_weights_and_a_removal_moves_only_its_own_keys() {
        let all = [(0, "aws", 60), (1, "azure", 30), (2, "gcp", 10)];
        let mut counts = [0_u64; 3];
        for key in (0..10_000).map(|n| format!("user-{n}")) {
            let pick = |count: usize| preferred(key.as_bytes(), all.into_iter().take(count)).unwrap();
            counts[pick(3)] += 1;
            assert!(pick(3) == 2 || pick(2) == pick(3), "{key}");
        }
        assert!(counts.iter().zip(all).all(|(count, (.., weight))| count.abs_diff(weight * 100) < 200), "{counts:?}");
    }
}
