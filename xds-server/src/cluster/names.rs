//! Host name resolution shared by all servers of a store.
//!
//! The leader resolves names and stores the results before publishing with them. Followers read them from the store, so
//! all servers serve the same addresses. A failed or empty lookup changes nothing. Each name has at most one lookup in
//! flight, so a dead resolver cannot accumulate threads.

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::net::{IpAddr, ToSocketAddrs};
use std::sync::Arc;
use std::time::Duration;
use tidegate_controller::{Now, persist};
use tidegate_domain::{Millis, Mono};
use tidegate_store::Store;
use tokio::sync::{Mutex, Semaphore, oneshot, watch};
use tokio::time::timeout;

/// How long to wait for lookups. Later results are still used.
const LOOKUP_WAIT: Duration = Duration::from_secs(2);
/// Maximum concurrent lookups. A hung lookup holds its slot until the system times it out, after about 30 s.
const MAX_CONCURRENT_LOOKUPS: usize = 64;
/// How long an unused name is kept. A new configuration's names are resolved before it becomes active.
const UNUSED_TTL: Millis = Millis(60_000);

/// Addresses by lowercase host name.
type Addresses = BTreeMap<String, Vec<IpAddr>>;

#[derive(Debug, Default)]
struct Name {
    /// The last successful result.
    addresses: Vec<IpAddr>,
    /// When the name was last requested.
    wanted: Mono,
}

/// Resolved names and lookups in flight.
#[derive(Debug, Default)]
struct HostCache {
    names: BTreeMap<String, Name>,
    /// Names with a lookup in flight.
    in_flight: BTreeSet<String>,
}

impl HostCache {
    /// Returns the `hosts` (with ports) that need a lookup now, and marks them as in flight.
    fn start_lookups(&mut self, hosts: &BTreeMap<String, u16>, now: Mono) -> Vec<(String, u16)> {
        for host in hosts.keys() {
            self.names.entry(host.clone()).or_default().wanted = now;
        }
        self.forget(now);
        let mut due = Vec::new();
        for (host, port) in hosts {
            let is_new = self.in_flight.insert(host.clone());
            if is_new {
                due.push((host.clone(), *port));
            }
        }
        due
    }

    /// Records a lookup result.
    fn learn(&mut self, host: &str, addresses: Vec<IpAddr>) {
        self.in_flight.remove(host);
        if !addresses.is_empty()
            && let Some(name) = self.names.get_mut(host)
        {
            name.addresses = addresses;
        }
    }

    /// Merges addresses resolved by another server.
    fn read(&mut self, found: Addresses, now: Mono) {
        for (host, addresses) in found {
            let name = self.names.entry(host).or_default();
            name.wanted = now;
            if !addresses.is_empty() {
                name.addresses = addresses;
            }
        }
        self.forget(now);
    }

    /// Drops the names that have not been requested for [`UNUSED_TTL`].
    fn forget(&mut self, now: Mono) {
        self.names.retain(|_, name| now.since(name.wanted) < UNUSED_TTL);
    }

    fn known(&self) -> Addresses {
        let found = self.names.iter().filter(|(_, name)| !name.addresses.is_empty());
        found.map(|(host, name)| (host.clone(), name.addresses.clone())).collect()
    }
}

/// The addresses that this server last wrote to the store.
#[derive(Debug, Default)]
struct StoredAddresses {
    term: u64,
    addresses: Addresses,
    /// Whether the last write failed and was logged.
    error_logged: bool,
}

/// A server's host name resolver and cache.
#[derive(Debug)]
pub struct HostResolver {
    store: Arc<dyn Store>,
    clock: fn() -> Now,
    cache: watch::Sender<HostCache>,
    slots: Semaphore,
    stored: Mutex<StoredAddresses>,
}

impl HostResolver {
    #[must_use]
    pub fn new(store: Arc<dyn Store>, clock: fn() -> Now) -> Self {
        let cache = watch::Sender::new(HostCache::default());
        let slots = Semaphore::new(MAX_CONCURRENT_LOOKUPS);
        Self { store, clock, cache, slots, stored: Mutex::default() }
    }

    /// Addresses of all recently requested names that have any, by lowercase name.
    #[must_use]
    pub fn known(&self) -> BTreeMap<String, Vec<IpAddr>> {
        self.cache.borrow().known()
    }

    /// Reads the leader's results from the store. Changes nothing if the store is unavailable. Blocks.
    pub fn read(&self) {
        let found = persist::resolved(&*self.store);
        if !found.is_empty() {
            let now = (self.clock)().mono;
            self.cache.send_modify(|cache| cache.read(found, now));
        }
    }

    /// Loads stored addresses at startup and resolves the remaining `hosts`. Call before the first publication. Blocks
    /// on the store.
    pub async fn start(self: &Arc<Self>, mut hosts: BTreeMap<String, u16>) {
        self.read();
        let known = self.known();
        hosts.retain(|host, _| !known.contains_key(host));
        self.look_up(&hosts).await;
    }

    /// Resolves `hosts` (lowercase names with ports), waiting at most two seconds. Later results are cached when they
    /// arrive.
    pub async fn look_up(self: &Arc<Self>, hosts: &BTreeMap<String, u16>) {
        let now = (self.clock)().mono;
        let mut due = Vec::new();
        self.cache.send_modify(|cache| due = cache.start_lookups(hosts, now));
        for (host, port) in due {
            let this = Arc::clone(self);
            tokio::spawn(async move { this.resolve_one(&host, port).await });
        }
        let mut cache = self.cache.subscribe();
        let answered = |cache: &HostCache| !cache.in_flight.iter().any(|host| hosts.contains_key(host));
        let late = timeout(LOOKUP_WAIT, cache.wait_for(answered)).await.is_err();
        if late {
            let in_flight = self.cache.borrow().in_flight.clone();
            let silent: Vec<&String> = in_flight.iter().filter(|host| hosts.contains_key(*host)).collect();
            tracing::warn!(?silent, "host names not resolved within 2 s; keeping their last addresses");
        }
    }

    /// Resolves one name as soon as a slot is free, and records the result.
    async fn resolve_one(&self, host: &str, port: u16) {
        // The semaphore is never closed.
        let _slot = self.slots.acquire().await;
        let found = resolve(host, port).await.unwrap_or_else(|why| {
            tracing::warn!(host, %why, "host name not resolved; keeping its last addresses");
            Vec::new()
        });
        self.cache.send_modify(|cache| cache.learn(host, found));
    }

    /// Stores the known addresses for followers and for the next start, unless they are already stored. Called by the
    /// leader with its `term`. After a failure, the next call retries.
    pub async fn persist(&self, term: u64) {
        let mut stored = self.stored.lock().await;
        let known = self.known();
        if known == stored.addresses && (term == stored.term || known.is_empty()) {
            return;
        }
        let store = Arc::clone(&self.store);
        let found = known.clone();
        // A single server needs no term check.
        let checked_term = store.is_shared().then_some(term);
        let written = tokio::task::spawn_blocking(move || persist::save_resolved(&*store, &found, checked_term)).await;
        match written {
            Ok(Ok(())) => *stored = StoredAddresses { term, addresses: known, error_logged: false },
            Ok(Err(error)) if !stored.error_logged => {
                stored.error_logged = true;
                tracing::warn!("cannot store resolved addresses for other servers or the next start: {error}");
            }
            Ok(Err(_)) | Err(_) => {}
        }
    }
}

/// Calls the system resolver. The call cannot be cancelled, so it gets its own thread instead of the blocking pool that
/// the store uses.
async fn resolve(host: &str, port: u16) -> io::Result<Vec<IpAddr>> {
    let name = host.to_owned();
    let (sender, receiver) = oneshot::channel();
    let lookup = move || {
        let found = (name.as_str(), port).to_socket_addrs();
        let found = found.map(|all| all.map(|address| address.ip()).collect::<BTreeSet<IpAddr>>());
        // The receiver may be gone.
        let _ = sender.send(found);
    };
    std::thread::Builder::new().name("resolver".to_owned()).spawn(lookup)?;
    let found = receiver.await.map_err(io::Error::other)??;
    if found.is_empty() { Err(io::Error::other("no addresses returned")) } else { Ok(found.into_iter().collect()) }
}

#[cfg(test)]
mod tests {
    use super::*;
    use tidegate_domain::Wall;
    use tidegate_store::Memory;

    fn at(ms: u64) -> Mono {
        Mono(0) + Millis(ms)
    }

    fn hosts(names: &[&str]) -> BTreeMap<String, u16> {
        names.iter().map(|name| ((*name).to_owned(), 80)).collect()
    }

    fn ip(last: u8) -> Vec<IpAddr> {
        vec![[192, 0, 2, last].into()]
    }

    fn resolver(store: &Arc<dyn Store>) -> Arc<HostResolver> {
        Arc::new(HostResolver::new(Arc::clone(store), || Now { mono: at(1), wall: Wall(0) }))
    }

    fn store() -> Arc<dyn Store> {
        Arc::new(Memory::new(100))
    }

    #[test]
    fn name_has_one_lookup_in_flight() {
        let mut cache = HostCache::default();
        let one = hosts(&["a.example"]);
        let both = hosts(&["a.example", "b.example"]);
        assert_eq!(cache.start_lookups(&one, at(0)).len(), 1);
        let next = cache.start_lookups(&both, at(5_000));
        assert_eq!(next, [("b.example".to_owned(), 80)], "the other lookup is still in flight");
        cache.learn("a.example", ip(1));
        assert_eq!(cache.start_lookups(&both, at(10_000)), [("a.example".to_owned(), 80)]);
    }

    #[test]
    fn address_is_cached_until_replaced_or_unused() {
        let mut cache = HostCache::default();
        let host = hosts(&["a.example"]);
        for (answer, known) in [(ip(1), ip(1)), (Vec::new(), ip(1)), (ip(2), ip(2))] {
            cache.start_lookups(&host, at(0));
            cache.learn("a.example", answer);
            assert_eq!(cache.known()["a.example"], known);
        }
        // The process was suspended for an hour, but the name is still in use.
        cache.start_lookups(&host, at(3_600_000));
        assert_eq!(cache.known()["a.example"], ip(2));
        cache.start_lookups(&hosts(&["b.example"]), at(3_660_000));
        assert!(cache.known().is_empty());
    }

    #[tokio::test]
    async fn unresolvable_name_does_not_block_others() {
        let names = resolver(&store());
        names.look_up(&hosts(&["localhost", "no-such-host.invalid"])).await;
        let found = names.known();
        assert!(found.get("localhost").is_some_and(|a| a.iter().all(IpAddr::is_loopback)), "{found:?}");
        assert!(!found.contains_key("no-such-host.invalid"));
    }

    #[tokio::test]
    async fn followers_read_addresses_resolved_by_leader() {
        let store = store();
        let leader = resolver(&store);
        let follower = resolver(&store);
        leader.cache.send_modify(|cache| cache.read([("a.example".to_owned(), ip(1))].into(), at(1)));
        follower.read();
        assert!(follower.known().is_empty());
        leader.persist(1).await;
        follower.read();
        assert_eq!(follower.known(), leader.known());
        // Nothing is written twice in one term. In a new term, another server may have written in between.
        let written = store.revision().unwrap();
        leader.persist(1).await;
        assert_eq!(store.revision().unwrap(), written);
        leader.persist(2).await;
        assert!(store.revision().unwrap() > written);
    }

    #[tokio::test]
    async fn failed_store_write_is_retried() {
        let store = store();
        let leader = resolver(&store);
        let many = (0..30_000).map(|n| (format!("a-rather-long-host-name-{n}.example"), ip(1))).collect();
        leader.cache.send_modify(|cache| cache.read(many, at(1)));
        leader.persist(1).await;
        assert!(persist::resolved(&*store).is_empty(), "too large for the store");
        {
            let stored = leader.stored.lock().await;
            assert!(stored.error_logged && stored.addresses.is_empty(), "the next call tries again");
        }
        leader.cache.send_modify(|cache| cache.names.retain(|name, _| name.ends_with("-7.example")));
        leader.persist(1).await;
        assert_eq!(persist::resolved(&*store), leader.known());
        assert!(!leader.stored.lock().await.error_logged);
    }
}
