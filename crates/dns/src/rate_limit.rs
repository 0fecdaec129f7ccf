//! Response rate limiting. The source of a UDP query can be forged, so without a limit the server would amplify an
//! attack on that address.

use std::net::IpAddr;
use std::num::NonZeroU32;
use tidegate_domain::Mono;

/// The table has 2^16 buckets, and never grows. Networks that hash to the same bucket share its limit, so a flood from
/// many networks can neither use up memory nor reset the count of another.
const BUCKET_BITS: u32 = 16;
const SECOND_NS: u64 = 1_000_000_000;

/// How to respond to a query.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Admission {
    Answer,
    /// Send an empty, truncated response. A real resolver in the network then retries over TCP.
    Truncate,
    Drop,
}

/// Limits the responses to each /24 of IPv4 and each /56 of IPv6. A network may use one second's worth at once.
#[derive(Debug)]
pub struct RateLimiter {
    buckets: Vec<Bucket>,
    /// The time in which a bucket regains one response.
    cost_ns: u64,
    multiplier: u64,
}

#[derive(Debug, Clone, Copy, Default)]
struct Bucket {
    /// When the bucket will have regained all its responses.
    full_at_ns: u64,
    dropped_last: bool,
}

impl RateLimiter {
    /// `seed` must be random, so that nobody can tell which networks share a bucket.
    #[must_use]
    pub fn new(per_second: NonZeroU32, seed: u64) -> Self {
        let cost_ns = SECOND_NS / u64::from(per_second.get());
        Self { buckets: vec![Bucket::default(); 1 << BUCKET_BITS], cost_ns, multiplier: seed | 1 }
    }

    /// Counts one response to `source`. Over the limit, it alternates between dropping and truncating.
    pub fn admit(&mut self, source: IpAddr, now: Mono) -> Admission {
        let index = network(source).wrapping_mul(self.multiplier) >> (u64::BITS - BUCKET_BITS);
        let bucket = &mut self.buckets[index as usize];
        let full_at_ns = bucket.full_at_ns.max(now.0) + self.cost_ns;
        if full_at_ns <= now.0 + SECOND_NS {
            bucket.full_at_ns = full_at_ns;
            return Admission::Answer;
        }
        bucket.dropped_last = !bucket.dropped_last;
        if bucket.dropped_last { Admission::Drop } else { Admission::Truncate }
    }
}

/// The address's network as a number. A /56 leaves the top bit free to tell the families apart.
fn network(address: IpAddr) -> u64 {
    match address.to_canonical() {
        IpAddr::V4(address) => u64::from(address.to_bits() >> 8),
        IpAddr::V6(address) => (1 << 63) | ((address.to_bits() >> 72) as u64),
    }
}

#[cfg(test)]
mod tests {
    use super::Admission::{Answer, Drop, Truncate};
    use super::*;
    use tidegate_domain::Millis;

    fn limiter(per_second: u32) -> RateLimiter {
        RateLimiter::new(NonZeroU32::new(per_second).unwrap(), 0x9e37_79b9_7f4a_7c15)
    }

    #[test]
    fn excess_is_dropped_and_truncated_in_turn_until_the_bucket_refills() {
        let mut limiter = limiter(2);
        let mut admit = |ms: u64| limiter.admit("192.0.2.1".parse().unwrap(), Mono(0) + Millis(ms));
        assert_eq!([0; 6].map(&mut admit), [Answer, Answer, Drop, Truncate, Drop, Truncate]);
        assert_eq!([499, 500, 500].map(&mut admit), [Drop, Answer, Truncate]);
        assert_eq!([60_000; 3].map(&mut admit), [Answer, Answer, Drop]);
    }

    #[test]
    fn limit_applies_to_a_whole_network_and_no_other() {
        for [first, neighbour, outsider] in [
            ["192.0.2.1", "192.0.2.254", "192.0.3.1"],
            ["192.0.2.1", "::ffff:192.0.2.9", "::ffff:198.51.100.1"],
            ["2001:db8:0:100::1", "2001:db8:0:1ff::2", "2001:db8:0:200::1"],
        ] {
            let mut limiter = limiter(1);
            let results = [first, neighbour, outsider].map(|source| limiter.admit(source.parse().unwrap(), Mono(0)));
            assert_eq!(results, [Answer, Drop, Answer], "{first}");
        }
    }
}
