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
const PATIENCE: Duration = Duration::from_secs(2);
/// Maximum concurrent lookups. A hung lookup holds its slot until the system times it out, after about 30 s.
const AT_ONCE: usize = 64;
/// How long an unused name is kept. A new configuration's names are resolved before it becomes active.
const REMEMBERED: Millis = Millis(60_000);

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
struct Book {
    names: BTreeMap<String, Name>,
    /// Names with a lookup in flight.
    asked: BTreeSet<String>,
}

impl Book {
    /// Returns the `hosts` (with ports) that need a lookup now, and marks them as in flight.
    fn ask(&mut self, hosts: &BTreeMap<String, u16>, now: Mono) -> Vec<(String, u16)> {
        for host in hosts.keys() {
            self.names.entry(host.clone()).or_default().wanted = now;
        }
        self.forget(now);
        let due = hosts.iter().filter(|(host, _)| self.asked.insert((*host).clone()));
        due.map(|(host, port)| (host.clone(), *port)).collect()
    }

    /// Records a lookup result.
    fn learn(&mut self, host: &str, addresses: Vec<IpAddr>) {
        self.asked.remove(host);
        if let Some(name) = self.names.get_mut(host).filter(|_| !addresses.is_empty()) {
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

    fn forget(&mut self, now: Mono) {
        self.names.retain(|_, name| now.since(name.wanted) < REMEMBERED);
    }

    fn known(&self) -> Addresses {
        let found = self.names.iter().filter(|(_, name)| !name.addresses.is_empty());
        found.map(|(host, name)| (host.clone(), name.addresses.clone())).collect()
    }
}

/// The addresses that this server last wrote to the store.
#[derive(Debug, Default)]
struct Kept {
    term: u64,
    addresses: Addresses,
    /// Whether the last write failed and was logged.
    told: bool,
}

/// A server's host name resolver and cache.
#[derive(Debug)]
pub struct Names {
    store: Arc<dyn Store>,
    clock: fn() -> Now,
    book: watch::Sender<Book>,
    places: Semaphore,
    kept: Mutex<Kept>,
}

impl Names {
    /// Creates an empty cache.
    #[must_use]
    pub fn new(store: Arc<dyn Store>, clock: fn() -> Now) -> Self {
        let (book, places) = (watch::Sender::new(Book::default()), Semaphore::new(AT_ONCE));
        Self { store, clock, book, places, kept: Mutex::default() }
    }

    /// Addresses of all recently requested names that have any, by lowercase name.
    #[must_use]
    pub fn known(&self) -> BTreeMap<String, Vec<IpAddr>> {
        self.book.borrow().known()
    }

    /// Reads the leader's results from the store. Changes nothing if the store is unavailable. Blocks.
    pub fn read(&self) {
        let found = persist::resolved(&*self.store);
        if !found.is_empty() {
            let now = (self.clock)().mono;
            self.book.send_modify(|book| book.read(found, now));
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
        let (now, mut due) = ((self.clock)().mono, Vec::new());
        self.book.send_modify(|book| due = book.ask(hosts, now));
        for (host, port) in due {
            let this = Arc::clone(self);
            tokio::spawn(async move { this.ask(&host, port).await });
        }
        let mut book = self.book.subscribe();
        let answered = |book: &Book| !book.asked.iter().any(|host| hosts.contains_key(host));
        let late = timeout(PATIENCE, book.wait_for(answered)).await.is_err();
        if late {
            let asked = self.book.borrow().asked.clone();
            let silent: Vec<&String> = asked.iter().filter(|host| hosts.contains_key(*host)).collect();
            tracing::warn!(?silent, "host names not resolved within 2 s; keeping their last addresses");
        }
    }

    /// Resolves one name as soon as a slot is free, and records the result.
    async fn ask(&self, host: &str, port: u16) {
        // The semaphore is never closed.
        let _place = self.places.acquire().await;
        let found = resolve(host, port).await.unwrap_or_else(|why| {
            tracing::warn!(host, %why, "host name not resolved; keeping its last addresses");
            Vec::new()
        });
        self.book.send_modify(|book| book.learn(host, found));
    }

    /// Stores the known addresses for followers and for the next start, unless they are already stored. Called by the
    /// leader with its `term`. After a failure, the next call retries.
    pub async fn keep(&self, term: u64) {
        let mut kept = self.kept.lock().await;
        let known = self.known();
        if known == kept.addresses && (term == kept.term || known.is_empty()) {
            return;
        }
        let (store, found) = (Arc::clone(&self.store), known.clone());
        // A single server needs no term check.
        let of = store.is_shared().then_some(term);
        let written = tokio::task::spawn_blocking(move || persist::keep_resolved(&*store, &found, of)).await;
        match written {
            Ok(Ok(())) => *kept = Kept { term, addresses: known, told: false },
            Ok(Err(error)) if !std::mem::replace(&mut kept.told, true) => {
                tracing::warn!("cannot store resolved addresses for other servers or the next start: {error}");
            }
            Ok(Err(_)) | Err(_) => {}
        }
    }
}

/// Calls the system resolver. The call cannot be cancelled, so it gets its own thread instead of the blocking pool that
/// the store uses.
async fn resolve(host: &str, port: u16) -> io::Result<Vec<IpAddr>> {
    let (name, (tell, told)) = (host.to_owned(), oneshot::channel());
    let ask = move || {
        let found = (name.as_str(), port).to_socket_addrs();
        let found = found.map(|all| all.map(|address| address.ip()).collect::<BTreeSet<IpAddr>>());
        // The receiver may be gone.
        let _ = tell.send(found);
    };
    std::thread::Builder::new().name("resolver".to_owned()).spawn(ask)?;
    let found = told.await.map_err(io::Error::other)??;
    if found.is_empty() { Err(io::Error::other("an empty answer")) } else { Ok(found.into_iter().collect()) }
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

    fn names(store: &Arc<dyn Store>) -> Arc<Names> {
        Arc::new(Names::new(Arc::clone(store), || Now { mono: at(1), wall: Wall(0) }))
    }

    fn store() -> Arc<dyn Store> {
        Arc::new(Memory::new(Arc::new(|| at(1)), 100))
    }

    #[test]
    fn a_name_is_asked_for_once_however_long_the_answer_takes() {
        let mut book = Book::default();
        let (one, both) = (hosts(&["a.example"]), hosts(&["a.example", "b.example"]));
        assert_eq!(book.ask(&one, at(0)).len(), 1);
        let next = book.ask(&both, at(5_000));
        assert_eq!(next, [("b.example".to_owned(), 80)], "the other lookup is still in flight");
        book.learn("a.example", ip(1));
        assert_eq!(book.ask(&both, at(10_000)), [("a.example".to_owned(), 80)]);
    }

    #[test]
    fn an_answer_stays_until_there_is_another_or_nobody_wants_it() {
        let mut book = Book::default();
        let host = hosts(&["a.example"]);
        for (answer, known) in [(ip(1), ip(1)), (Vec::new(), ip(1)), (ip(2), ip(2))] {
            book.ask(&host, at(0));
            book.learn("a.example", answer);
            assert_eq!(book.known()["a.example"], known);
        }
        // The process was suspended for an hour, but the name is still in use.
        book.ask(&host, at(3_600_000));
        assert_eq!(book.known()["a.example"], ip(2));
        book.ask(&hosts(&["b.example"]), at(3_660_000));
        assert!(book.known().is_empty());
    }

    #[tokio::test]
    async fn a_name_that_is_not_found_holds_up_nobody() {
        let names = names(&store());
        names.look_up(&hosts(&["localhost", "no-such-host.invalid"])).await;
        let found = names.known();
        assert!(found.get("localhost").is_some_and(|a| a.iter().all(IpAddr::is_loopback)), "{found:?}");
        assert!(!found.contains_key("no-such-host.invalid"));
    }

    #[tokio::test]
    async fn those_that_follow_know_what_the_driver_found() {
        let store = store();
        let (driver, follower) = (names(&store), names(&store));
        driver.book.send_modify(|book| book.read([("a.example".to_owned(), ip(1))].into(), at(1)));
        follower.read();
        assert!(follower.known().is_empty());
        driver.keep(1).await;
        follower.read();
        assert_eq!(follower.known(), driver.known());
        // Nothing is written twice in one term. In a new term, another server may have written in between.
        let written = store.revision().expect("a store in memory answers");
        driver.keep(1).await;
        assert_eq!(store.revision().expect("it answers"), written);
        driver.keep(2).await;
        assert!(store.revision().expect("it answers") > written);
    }

    #[tokio::test]
    async fn what_the_store_did_not_take_is_still_to_be_kept() {
        let store = store();
        let driver = names(&store);
        let many = (0..30_000).map(|n| (format!("a-rather-long-host-name-{n}.example"), ip(1))).collect();
        driver.book.send_modify(|book| book.read(many, at(1)));
        driver.keep(1).await;
        assert!(persist::resolved(&*store).is_empty(), "too large for the store");
        {
            let kept = driver.kept.lock().await;
            assert!(kept.told && kept.addresses.is_empty(), "the next call tries again");
        }
        driver.book.send_modify(|book| book.names.retain(|name, _| name.ends_with("-7.example")));
        driver.keep(1).await;
        assert_eq!(persist::resolved(&*store), driver.known());
        assert!(!driver.kept.lock().await.told);
    }
}
