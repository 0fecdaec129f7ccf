//! The discovered addresses of one pool: those to publish, and a sample of them to probe.

use std::collections::BTreeSet;
use std::hash::{DefaultHasher, Hash, Hasher};
use std::net::SocketAddr;
use std::sync::Arc;
use tidegate_domain::{Millis, Mono, PoolAddresses};

/// Probes rotate over at most this many addresses of a pool.
const SAMPLE_MAX: usize = 32;
/// When no pod is ready any more, the largest set of addresses seen within this period is published.
const FALLBACK_PERIOD: Millis = Millis(60_000);

/// The addresses that an agent reports for one pool.
///
/// The published set is not emptied while pods exist. Kubernetes reports no ready pod when it loses contact with its
/// nodes, though the pods still serve; the last addresses then stay, and probes decide.
#[derive(Debug, Default)]
pub struct AddressSet {
    reported: BTreeSet<SocketAddr>,
    published: Arc<PoolAddresses>,
    fallback: Option<Fallback>,
}

/// The largest set of addresses that was published recently.
#[derive(Debug)]
struct Fallback {
    addresses: Arc<PoolAddresses>,
    at: Mono,
}

/// A change of the reported addresses.
#[derive(Debug, Clone, Default)]
pub struct AddressChange {
    /// `added` replaces all earlier addresses.
    pub reset: bool,
    pub added: Vec<SocketAddr>,
    pub removed: Vec<SocketAddr>,
    /// The pool's ready pods.
    pub ready: u32,
    /// The pool is scaled to zero and its last pod has exited, so other pods may have its addresses by now.
    pub vacated: bool,
}

impl AddressSet {
    /// Applies a change. Returns whether the published addresses changed.
    pub fn apply(&mut self, change: AddressChange, now: Mono) -> bool {
        if change.reset {
            self.reported.clear();
        }
        let touched = change.reset || !change.added.is_empty() || !change.removed.is_empty();
        for address in &change.removed {
            self.reported.remove(address);
        }
        self.reported.extend(change.added);
        let before = Arc::clone(&self.published);
        if change.vacated && self.reported.is_empty() {
            // The sample stays, so that probes still give a verdict.
            self.published = Arc::new(PoolAddresses { sample: before.sample.clone(), ..PoolAddresses::default() });
            self.fallback = None;
            return self.published != before;
        }
        if !touched && change.ready == before.ready {
            return false;
        }
        let largest = match self.fallback.take() {
            Some(known) if known.addresses.ready > before.ready && now.since(known.at) < FALLBACK_PERIOD => known,
            Some(_) | None => Fallback { addresses: Arc::clone(&before), at: now },
        };
        let fallback = Arc::clone(&largest.addresses);
        self.fallback = Some(largest);
        let same_pods_none_ready = change.ready == 0 && fallback.all.iter().eq(&self.reported);
        self.published = if self.reported.is_empty() || same_pods_none_ready {
            fallback
        } else {
            let all: Vec<SocketAddr> = self.reported.iter().copied().collect();
            Arc::new(PoolAddresses { sample: sample(&all), all, ready: change.ready })
        };
        self.published != before
    }

    #[must_use]
    pub fn reported(&self) -> usize {
        self.reported.len()
    }

    #[must_use]
    pub fn published(&self) -> &Arc<PoolAddresses> {
        &self.published
    }
}

/// The addresses with the lowest hashes: spread over the pool, and stable while other pods come and go.
fn sample(all: &[SocketAddr]) -> Vec<SocketAddr> {
    let rank = |address: &SocketAddr| {
        let mut hasher = DefaultHasher::new();
        address.hash(&mut hasher);
        (hasher.finish(), *address)
    };
    let mut ranked: Vec<(u64, SocketAddr)> = all.iter().map(rank).collect();
    if ranked.len() > SAMPLE_MAX {
        ranked.select_nth_unstable(SAMPLE_MAX);
        ranked.truncate(SAMPLE_MAX);
    }
    ranked.sort_unstable();
    ranked.into_iter().map(|(_, address)| address).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn pods(range: std::ops::Range<u16>) -> Vec<SocketAddr> {
        range.map(|port| SocketAddr::from(([10, 0, 0, 1], port))).collect()
    }

    fn ready_pods(count: u16) -> AddressSet {
        let mut set = AddressSet::default();
        let change = AddressChange { reset: true, added: pods(0..count), ready: count.into(), ..Default::default() };
        set.apply(change, Mono(0));
        set
    }

    #[test]
    fn all_addresses_return_when_readiness_falls_to_zero_in_steps() {
        let mut set = ready_pods(10);
        let at = |seconds: u64| Mono(0) + Millis(3_600_000 + seconds * 1_000);
        assert!(set.apply(AddressChange { removed: pods(0..9), ready: 1, ..Default::default() }, at(0)));
        assert_eq!(set.published().all, pods(9..10));
        set.apply(AddressChange { removed: pods(9..10), ready: 0, ..Default::default() }, at(5));
        assert_eq!(set.published().all, pods(0..10));
        assert!(!set.apply(AddressChange::default(), at(600)), "the fallback stays while nothing is ready");
        set.apply(AddressChange { added: pods(20..21), ready: 1, ..Default::default() }, at(601));
        assert_eq!(set.published().all, pods(20..21));
    }

    #[test]
    fn addresses_of_a_deployment_without_pods_are_withdrawn() {
        let mut set = ready_pods(10);
        set.apply(AddressChange { removed: pods(0..10), ..Default::default() }, Mono(1));
        assert_eq!(set.published().all.len(), 10);
        assert!(set.apply(AddressChange { vacated: true, ..Default::default() }, Mono(2)));
        set.apply(AddressChange { reset: true, ..Default::default() }, Mono(3));
        assert_eq!((set.published().all.len(), set.published().sample.len()), (0, 10));
    }

    #[test]
    fn sample_is_bounded_and_unchanged_when_other_pods_leave() {
        let mut set = ready_pods(5_000);
        let before = set.published().sample.clone();
        assert_eq!(before.len(), SAMPLE_MAX);
        let removed: Vec<SocketAddr> = pods(0..2_000).into_iter().filter(|pod| !before.contains(pod)).collect();
        set.apply(AddressChange { removed, ready: 3_000, ..Default::default() }, Mono(1));
        assert_eq!(set.published().sample, before);
    }
}
