//! Per-source rate limit, in bounded memory, for datagrams that fail to decrypt.
//!
//! Addresses that recently sent a valid datagram, or where a member is expected, are exempt. Spoofing a member's
//! address therefore cannot silence it.

use std::collections::BTreeMap;
use std::net::IpAddr;
use tidegate_domain::{Millis, Mono};

/// Burst of failures allowed per address, and the refill per second. A member with the wrong keyring stays below this,
/// so it is accepted as soon as its keyring is fixed.
pub(crate) const BURST: u32 = 64;
pub(crate) const PER_SECOND: u32 = 32;
/// Maximum number of failing addresses tracked. Further addresses share one bucket.
pub(crate) const FAILING_MAX: usize = 1024;
/// Maximum number of trusted addresses; the oldest is evicted. Only our configuration and key holders can add one.
const TRUSTED_MAX: usize = 4096;
/// How long an address stays trusted after a valid datagram, or after a member was expected there.
const TRUSTED_FOR: Millis = Millis(60_000);
/// Minimum interval between sweeps of idle addresses.
const SWEEP: Millis = Millis(1_000);

/// One token, in the unit of [`Bucket::tokens`]. A failed decryption costs one.
const TOKEN: u64 = 1_000;

/// A token bucket.
#[derive(Debug, Clone, Copy)]
struct Bucket {
    /// Thousandths of a token.
    tokens: u64,
    filled: Mono,
}
impl Bucket {
    const FULL: u64 = BURST as u64 * TOKEN;
    fn new(now: Mono) -> Self {
        Self { tokens: Self::FULL, filled: now }
    }
    fn fill(&mut self, now: Mono) {
        // Advance by whole milliseconds, so the remainder carries over.
        let passed = now.since(self.filled);
        let more = passed.0.saturating_mul(u64::from(PER_SECOND));
        self.tokens = self.tokens.saturating_add(more).min(Self::FULL);
        self.filled = self.filled + passed;
    }
}

/// Token buckets and exemptions by source address.
#[derive(Debug)]
pub(crate) struct FloodLimiter {
    failing: BTreeMap<IpAddr, Bucket>,
    trusted: BTreeMap<IpAddr, Mono>,
    /// Shared by addresses that do not fit in `failing`.
    others: Bucket,
    swept: Mono,
}

impl FloodLimiter {
    pub(crate) fn new(now: Mono) -> Self {
        Self { failing: BTreeMap::new(), trusted: BTreeMap::new(), others: Bucket::new(now), swept: now }
    }

    /// Whether to attempt decrypting a datagram from `from`.
    pub(crate) fn may_try(&mut self, from: IpAddr, now: Mono) -> bool {
        if self.trusted.get(&from).is_some_and(|opened| now.since(*opened) < TRUSTED_FOR) {
            return true;
        }
        let has_space = self.failing.len() < FAILING_MAX;
        let bucket = match self.failing.get_mut(&from) {
            Some(bucket) => bucket,
            // An address that has never failed has its full burst.
            None if has_space => return true,
            None => &mut self.others,
        };
        bucket.fill(now);
        bucket.tokens >= TOKEN
    }

    /// Records a failed decryption.
    pub(crate) fn failed(&mut self, from: IpAddr, now: Mono) {
        if self.failing.len() >= FAILING_MAX && now.since(self.swept) >= SWEEP {
            self.swept = now;
            self.failing.retain(|_, bucket| {
                bucket.fill(now);
                bucket.tokens < Bucket::FULL
            });
        }
        let has_own_bucket = self.failing.contains_key(&from) || self.failing.len() < FAILING_MAX;
        let bucket = if has_own_bucket {
            self.failing.entry(from).or_insert_with(|| Bucket::new(now))
        } else {
            &mut self.others
        };
        bucket.fill(now);
        bucket.tokens = bucket.tokens.saturating_sub(TOKEN);
    }

    /// Exempts an address because it sent a valid datagram, belongs to a member, or was announced to. The last case
    /// lets a node that has just started receive replies.
    pub(crate) fn trust(&mut self, from: IpAddr, now: Mono) {
        if self.trusted.len() >= TRUSTED_MAX && !self.trusted.contains_key(&from) {
            let oldest = self.trusted.iter().min_by_key(|(_, at)| **at).map(|(ip, _)| *ip);
            if let Some(oldest) = oldest {
                self.trusted.remove(&oldest);
            }
        }
        self.trusted.insert(from, now);
    }

    #[cfg(test)]
    pub(crate) fn table_sizes(&self) -> (usize, usize) {
        (self.failing.len(), self.trusted.len())
    }
}
