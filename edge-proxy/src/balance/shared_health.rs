//! Health state shared by all classes of an edge: failures per address, and responsiveness per locality.
//!
//! A dead endpoint is dead for every class it serves, so only one class should have to discover that. Failures specific
//! to one class (its data or code) are counted separately; [`super::Host`] keeps both counts. Entries last only while a
//! cluster uses them.

use super::hang::HangDetector;
use super::host::Health;
use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::sync::{Arc, Mutex, PoisonError, Weak};

/// Service and region.
type Site = (String, String);

#[derive(Debug, Default)]
struct KnownAddress {
    health: Weak<Health>,
    /// The clusters that have listed the address, sorted. Some may no longer do so.
    clusters: Vec<Arc<str>>,
}

/// Shared by all clusters of an edge.
#[derive(Debug, Default)]
pub(crate) struct SharedHealth {
    addresses: Mutex<BTreeMap<SocketAddr, KnownAddress>>,
    sites: Mutex<BTreeMap<Site, Weak<HangDetector>>>,
}

impl SharedHealth {
    /// The health of an address that `cluster` lists.
    pub(crate) fn address(&self, address: SocketAddr, cluster: &Arc<str>) -> Arc<Health> {
        let mut addresses = self.addresses.lock().unwrap_or_else(PoisonError::into_inner);
        let known = addresses.entry(address).or_default();
        if let Err(at) = known.clusters.binary_search(cluster) {
            known.clusters.insert(at, Arc::clone(cluster));
        }
        get_or_create(&mut known.health)
    }

    /// The names of the clusters that may list the address.
    pub(crate) fn clusters_of(&self, address: SocketAddr) -> Vec<Arc<str>> {
        let addresses = self.addresses.lock().unwrap_or_else(PoisonError::into_inner);
        addresses.get(&address).map(|known| known.clusters.clone()).unwrap_or_default()
    }

    pub(crate) fn site(&self, service: &str, region: &str) -> Arc<HangDetector> {
        let mut sites = self.sites.lock().unwrap_or_else(PoisonError::into_inner);
        get_or_create(sites.entry((service.to_owned(), region.to_owned())).or_default())
    }

    /// Removes entries that no cluster uses.
    pub(crate) fn sweep(&self) {
        let mut addresses = self.addresses.lock().unwrap_or_else(PoisonError::into_inner);
        addresses.retain(|_, known| known.health.strong_count() > 0);
        drop(addresses);
        self.sites.lock().unwrap_or_else(PoisonError::into_inner).retain(|_, known| known.strong_count() > 0);
    }
}

/// Returns the existing value while it is still referenced, or else a new one.
fn get_or_create<V: Default>(slot: &mut Weak<V>) -> Arc<V> {
    if let Some(existing) = slot.upgrade() {
        return existing;
    }
    let created = Arc::new(V::default());
    *slot = Arc::downgrade(&created);
    created
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn entries_are_shared_while_used_and_swept_afterwards() {
        let health = SharedHealth::default();
        let at = SocketAddr::from(([127, 0, 0, 1], 1));
        let one = health.address(at, &Arc::from("b"));
        let two = health.address(at, &Arc::from("a"));
        assert_eq!(health.clusters_of(at).join(","), "a,b");
        assert!(Arc::ptr_eq(&one, &two));
        let site = health.site("payroll", "aws/a");
        assert!(Arc::ptr_eq(&site, &health.site("payroll", "aws/a")));
        assert!(!Arc::ptr_eq(&site, &health.site("other", "aws/a")), "services do not share a detector");
        drop((one, two));
        health.sweep();
        assert!(health.addresses.lock().unwrap().is_empty());
        assert_eq!(health.sites.lock().unwrap().len(), 1, "the site is still held");
    }
}
