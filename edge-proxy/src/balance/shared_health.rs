//! Health state shared by all classes of an edge: failures per address, and responsiveness per locality.
//!
//! A dead endpoint is dead for every class it serves, so only one class should have to discover that. Failures specific
//! to one class (its data or code) are counted separately; [`super::Host`] keeps both counts. Entries last only while a
//! cluster uses them.

use super::host::Health;
use super::silence::SilenceDetector;
use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::sync::{Arc, Mutex, PoisonError, Weak};

/// Service and region.
type Site = (String, String);

/// Shared by all clusters of an edge.
#[derive(Debug, Default)]
pub(crate) struct SharedHealth {
    addresses: Mutex<BTreeMap<SocketAddr, Weak<Health>>>,
    sites: Mutex<BTreeMap<Site, Weak<SilenceDetector>>>,
}

impl SharedHealth {
    pub(crate) fn address(&self, address: SocketAddr) -> Arc<Health> {
        get_or_create(&self.addresses, address)
    }

    pub(crate) fn site(&self, service: &str, region: &str) -> Arc<SilenceDetector> {
        get_or_create(&self.sites, (service.to_owned(), region.to_owned()))
    }

    /// Removes entries that no cluster uses.
    pub(crate) fn sweep(&self) {
        self.addresses.lock().unwrap_or_else(PoisonError::into_inner).retain(|_, known| known.strong_count() > 0);
        self.sites.lock().unwrap_or_else(PoisonError::into_inner).retain(|_, known| known.strong_count() > 0);
    }
}

/// Returns the existing value while it is still referenced, or else a new one.
fn get_or_create<K: Ord, V: Default>(known: &Mutex<BTreeMap<K, Weak<V>>>, key: K) -> Arc<V> {
    let mut known = known.lock().unwrap_or_else(PoisonError::into_inner);
    let slot = known.entry(key).or_default();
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
        let (one, two) = (health.address(at), health.address(at));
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
