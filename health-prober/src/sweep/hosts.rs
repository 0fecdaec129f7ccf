//! Resolves the host names of swept endpoints.
//!
//! A name is looked up only when it is about to be probed, because refreshing all of them would outnumber the probes.
//! The cache has at most one entry for each name in the list. A failed lookup keeps the previous addresses.

use crate::local_errors::AddressFamilies;
use std::collections::{BTreeMap, BTreeSet};
use std::net::{IpAddr, ToSocketAddrs};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;
use tokio::sync::Semaphore;
use tokio::time::{Instant, timeout};

/// The same as for the sample's names.
const RESOLVE_EVERY: Duration = Duration::from_secs(5);
/// A probe waits this long for a lookup. A later answer serves the next probe.
const LOOKUP_WAIT: Duration = Duration::from_secs(1);
/// Each lookup in flight takes a thread.
const LOOKUPS_MAX: usize = 64;

#[derive(Debug)]
struct Entry {
    addresses: Vec<IpAddr>,
    refresh_at: Instant,
}

#[derive(Debug, Clone)]
pub(super) struct HostCache {
    entries: Arc<Mutex<BTreeMap<String, Entry>>>,
    lookups: Arc<Semaphore>,
}

impl HostCache {
    pub(super) fn new() -> Self {
        Self { entries: Arc::default(), lookups: Arc::new(Semaphore::new(LOOKUPS_MAX)) }
    }

    /// Drops all names but these.
    pub(super) fn retain<'a>(&self, hosts: impl Iterator<Item = &'a str>) {
        let mut entries = self.entries();
        if entries.is_empty() {
            return;
        }
        let wanted: BTreeSet<&str> = hosts.collect();
        entries.retain(|host, _| wanted.contains(host.as_str()));
    }

    /// The address to probe. Successive attempts rotate over a name's addresses.
    pub(super) async fn address(&self, host: &str, attempt: usize) -> Option<IpAddr> {
        if let Ok(ip) = host.parse() {
            return Some(ip);
        }
        if self.begin_refresh(host) {
            let _ = timeout(LOOKUP_WAIT, self.look_up(host.to_owned())).await;
        }
        self.cached(host, attempt)
    }

    fn entries(&self) -> MutexGuard<'_, BTreeMap<String, Entry>> {
        self.entries.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn cached(&self, host: &str, attempt: usize) -> Option<IpAddr> {
        let entries = self.entries();
        let addresses = &entries.get(host)?.addresses;
        addresses.get(attempt % addresses.len().max(1)).copied()
    }

    /// Whether the caller must look `host` up. Other callers use the previous addresses meanwhile, if there are any.
    fn begin_refresh(&self, host: &str) -> bool {
        let now = Instant::now();
        let mut entries = self.entries();
        let entry = entries.entry(host.to_owned()).or_insert(Entry { addresses: Vec::new(), refresh_at: now });
        if entry.refresh_at > now && !entry.addresses.is_empty() {
            return false;
        }
        entry.refresh_at = now + RESOLVE_EVERY;
        true
    }

    async fn look_up(&self, host: String) {
        let Ok(permit) = Arc::clone(&self.lookups).acquire_owned().await else { return };
        let cache = self.clone();
        let resolve = move || {
            // The thread holds the permit, because it goes on after the probe has stopped waiting.
            let _permit = permit;
            let Ok(found) = (host.as_str(), 0_u16).to_socket_addrs() else { return };
            let mut addresses: Vec<IpAddr> = found.map(|address| address.ip()).collect();
            // Reading the interfaces is slow, and matters only where there is a family to choose.
            if addresses.iter().any(IpAddr::is_ipv6) {
                addresses = AddressFamilies::now().pick(addresses);
            }
            if let Some(entry) = cache.entries().get_mut(&host) {
                entry.addresses = addresses;
            }
        };
        let _ = tokio::task::spawn_blocking(resolve).await;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn cache_holds_only_the_names_of_the_list() {
        let cache = HostCache::new();
        assert_eq!(cache.address("127.0.0.2", 0).await, Some(IpAddr::from([127, 0, 0, 2])));
        assert!(cache.entries().is_empty());

        assert!(cache.begin_refresh("localhost"));
        cache.look_up("localhost".to_owned()).await;
        cache.retain(["localhost"].into_iter());
        assert!(cache.cached("localhost", 0).is_some_and(|ip| ip.is_loopback()));

        cache.retain(["other.example"].into_iter());
        assert!(cache.entries().is_empty());
    }
}
