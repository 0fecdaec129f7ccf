//! Maps hashes to identities, and tracks which members are old enough to be known to everyone.
//!
//! A cache miss falls back to foca's member list.

use crate::gossip::identity::Id;
use std::collections::BTreeMap;
use tidegate_domain::{Millis, Mono};

/// Time after which every node knows a new member. Fifteen retransmissions by each node take two seconds.
const PROPAGATION_TIME: Millis = Millis(10_000);
/// Time per member for a new node to learn the whole membership.
const LEARN_TIME_PER_MEMBER: Millis = Millis(600);
/// Capacity of the cache. When full it is cleared and refilled on demand.
const CAPACITY: usize = 8_192;

/// Each identity by its hash, with the time at which this node first saw it.
#[derive(Debug, Default)]
pub(crate) struct IdentityCache(BTreeMap<u64, (Id, Mono)>);

impl IdentityCache {
    /// Resolves a hash, falling back to a search of foca's members.
    pub(crate) fn find(&mut self, hash: u64, search: &dyn Fn(u64) -> Option<Id>, now: Mono) -> Option<Id> {
        if let Some((id, _)) = self.0.get(&hash) {
            return Some(id.clone());
        }
        let id = search(hash)?;
        self.learn(hash, &id, now);
        Some(id)
    }

    /// Records a live member.
    pub(crate) fn mark_up(&mut self, id: &Id, now: Mono) {
        let hash = id.hash();
        if !self.0.contains_key(&hash) {
            self.learn(hash, id, now);
        }
    }

    /// Removes an identity that has been superseded.
    pub(crate) fn remove(&mut self, id: &Id) {
        self.0.remove(&id.hash());
    }

    /// Returns the hash of `id` if every other node can resolve it.
    pub(crate) fn resolvable_hash(&mut self, id: &Id, now: Mono) -> Option<u64> {
        let hash = id.hash();
        match self.0.get(&hash) {
            Some((_, since)) => (now.since(*since) >= PROPAGATION_TIME).then_some(hash),
            None => {
                self.learn(hash, id, now);
                None
            }
        }
    }

    /// Whether this member has been up long enough to know all others. It receives sixty on joining, and the rest ping
    /// it in turn.
    pub(crate) fn knows_all(&self, hash: u64, now: Mono) -> bool {
        let member_count = u64::try_from(self.0.len()).unwrap_or(u64::MAX);
        let learn_time = Millis(LEARN_TIME_PER_MEMBER.0.saturating_mul(member_count)).max(PROPAGATION_TIME);
        self.0.get(&hash).is_some_and(|(_, since)| now.since(*since) >= learn_time)
    }

    #[cfg(test)]
    pub(crate) fn known(&self) -> usize {
        self.0.len()
    }

    fn learn(&mut self, hash: u64, id: &Id, now: Mono) {
        if self.0.len() >= CAPACITY {
            self.0.clear();
        }
        self.0.insert(hash, (id.clone(), now));
    }
}
