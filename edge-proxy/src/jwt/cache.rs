//! Remembers verified tokens. A client sends the same one many times, and a signature costs more than a whole request.
//!
//! For each service, `edge-proxy` remembers up to 4,096 verified tokens of up to 4 KiB, and checks only their times
//! again. It forgets them when the keys change. Envoy verifies the signature of every request.

use super::Verified;
use std::collections::VecDeque;
use std::fmt;
use std::hash::{BuildHasher, RandomState};
use std::sync::{Arc, Mutex, MutexGuard, OnceLock, PoisonError};

/// A token's hash selects one bucket. Each has its own lock, so threads rarely wait for each other.
const BUCKETS: usize = 1_024;
/// A full bucket forgets its oldest token.
const TOKENS_PER_BUCKET: usize = 4;
/// A longer token is verified at each use.
const TOKEN_BYTES_MAX: usize = 4_096;

type Bucket = VecDeque<Entry>;

struct Entry {
    hash: u64,
    token: Box<[u8]>,
    verified: Arc<Verified>,
}

#[derive(Default)]
pub(super) struct TokenCache {
    hasher: RandomState,
    /// Allocated for the first token, because a fleet can have thousands of services that get none at this proxy.
    buckets: OnceLock<Vec<Mutex<Bucket>>>,
}

/// Shows no entries, because tokens must never reach a log.
impl fmt::Debug for TokenCache {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.debug_struct("TokenCache").finish_non_exhaustive()
    }
}

impl TokenCache {
    pub(super) fn get(&self, token: &[u8]) -> Option<Arc<Verified>> {
        let hash = self.hasher.hash_one(token);
        let bucket = lock(self.buckets.get()?, hash);
        // The hash has a secret key and is compared first, so the time taken reveals nothing about others' tokens.
        let entry = bucket.iter().find(|entry| entry.hash == hash && *entry.token == *token)?;
        Some(Arc::clone(&entry.verified))
    }

    pub(super) fn insert(&self, token: &[u8], verified: Arc<Verified>) {
        if token.len() > TOKEN_BYTES_MAX {
            return;
        }
        let hash = self.hasher.hash_one(token);
        let buckets = self.buckets.get_or_init(|| std::iter::repeat_with(Mutex::default).take(BUCKETS).collect());
        let mut bucket = lock(buckets, hash);
        if bucket.len() == TOKENS_PER_BUCKET {
            bucket.pop_front();
        }
        bucket.push_back(Entry { hash, token: token.into(), verified });
    }
}

fn lock(buckets: &[Mutex<Bucket>], hash: u64) -> MutexGuard<'_, Bucket> {
    buckets[hash as usize % BUCKETS].lock().unwrap_or_else(PoisonError::into_inner)
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::Value;

    #[test]
    fn cache_keeps_the_newest_tokens_within_its_limits() {
        let cache = TokenCache::default();
        let verified = Arc::new(Verified { claims: Value::Null, not_before: 0, expires: 0 });
        for number in 0..20_000_u32 {
            cache.insert(&number.to_be_bytes(), Arc::clone(&verified));
            assert!(cache.get(&number.to_be_bytes()).is_some());
        }
        assert!(Arc::strong_count(&verified) <= BUCKETS * TOKENS_PER_BUCKET + 1);
        let long = [b'a'; TOKEN_BYTES_MAX + 1];
        cache.insert(&long, verified);
        assert!(cache.get(&long).is_none());
    }
}
