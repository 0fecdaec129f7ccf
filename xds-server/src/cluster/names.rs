//! Addresses of host names, as all servers of a store hand them out.
//!
//! Owns what is known and what is being asked. The server that drives looks names up, and keeps what it found in the store
//! before anything is published with it; the others read it there, so that all say the same. A failed or empty answer
//! changes nothing. Refuses to ask for a name that is still being asked for: a resolver that is dead must not gather threads.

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

/// Answers are waited for so long. Later ones count all the same.
const PATIENCE: Duration = Duration::from_secs(2);
/// So many look-ups run at once. One that hangs has its place until the system gives it up, after half a minute or so.
const AT_ONCE: usize = 64;
/// A name that nobody wants any more is forgotten after so long: one of a new configuration is wanted before that stands.
const REMEMBERED: Millis = Millis(60_000);

/// By host name in lower case.
type Addresses = BTreeMap<String, Vec<IpAddr>>;

#[derive(Debug, Default)]
struct Name {
    /// The last good answer.
    addresses: Vec<IpAddr>,
    /// When somebody wanted it last.
    wanted: Mono,
}

/// What is known, and what is being asked.
#[derive(Debug, Default)]
struct Book {
    names: BTreeMap<String, Name>,
    /// Names whose answer is not there yet.
    asked: BTreeSet<String>,
}

impl Book {
    /// Of `hosts`, each with a port, those to be asked for now: they count as asked until they are answered.
    fn ask(&mut self, hosts: &BTreeMap<String, u16>, now: Mono) -> Vec<(String, u16)> {
        for host in hosts.keys() {
            self.names.entry(host.clone()).or_default().wanted = now;
        }
        self.forget(now);
        let due = hosts.iter().filter(|(host, _)| self.asked.insert((*host).clone()));
        due.map(|(host, port)| (host.clone(), *port)).collect()
    }

    /// Takes an answer.
    fn learn(&mut self, host: &str, addresses: Vec<IpAddr>) {
        self.asked.remove(host);
        if let Some(name) = self.names.get_mut(host).filter(|_| !addresses.is_empty()) {
            name.addresses = addresses;
        }
    }

    /// Takes what another server has found.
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

/// What this server has put into the store.
#[derive(Debug, Default)]
struct Kept {
    term: u64,
    addresses: Addresses,
    /// The store did not take the last of it, and the log says so.
    told: bool,
}

/// The host names of a server.
#[derive(Debug)]
pub struct Names {
    store: Arc<dyn Store>,
    clock: fn() -> Now,
    book: watch::Sender<Book>,
    places: Semaphore,
    kept: Mutex<Kept>,
}

impl Names {
    /// Knows nothing yet, and asks nobody.
    #[must_use]
    pub fn new(store: Arc<dyn Store>, clock: fn() -> Now) -> Self {
        let (book, places) = (watch::Sender::new(Book::default()), Semaphore::new(AT_ONCE));
        Self { store, clock, book, places, kept: Mutex::default() }
    }

    /// The addresses of all names that were wanted lately and have any, by name in lower case.
    #[must_use]
    pub fn known(&self) -> BTreeMap<String, Vec<IpAddr>> {
        self.book.borrow().known()
    }

    /// Reads what the server that drives has found. A store that does not answer changes nothing. Blocks.
    pub fn read(&self) {
        let found = persist::resolved(&*self.store);
        if !found.is_empty() {
            let now = (self.clock)().mono;
            self.book.send_modify(|book| book.read(found, now));
        }
    }

    /// For a start, before anything is published: what was kept, and the answers for those of `hosts` that were not. Blocks for the
    /// store.
    pub async fn start(self: &Arc<Self>, mut hosts: BTreeMap<String, u16>) {
        self.read();
        let known = self.known();
        hosts.retain(|host, _| !known.contains_key(host));
        self.look_up(&hosts).await;
    }

    /// Looks up `hosts`, names in lower case and each with a port, and waits for the answers, for two seconds at most. What comes later
    /// is known from then on.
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
            tracing::warn!(?silent, "host names without an answer in 2 s; the last addresses stay");
        }
    }

    /// Asks for one name as soon as there is a place, and takes the answer.
    async fn ask(&self, host: &str, port: u16) {
        // It is never closed.
        let _place = self.places.acquire().await;
        let found = resolve(host, port).await.unwrap_or_else(|why| {
            tracing::warn!(host, %why, "host name not resolved; the last addresses stay");
            Vec::new()
        });
        self.book.send_modify(|book| book.learn(host, found));
    }

    /// Puts what is known into the store, for the servers that follow and for the next start, unless this server has put it there
    /// already. For the one that drives, under its `term`. A failure costs no more than that: the next call tries again.
    pub async fn keep(&self, term: u64) {
        let mut kept = self.kept.lock().await;
        let known = self.known();
        if known == kept.addresses && (term == kept.term || known.is_empty()) {
            return;
        }
        let (store, found) = (Arc::clone(&self.store), known.clone());
        // Who has the store alone need not fear that another one drives by now.
        let of = store.is_shared().then_some(term);
        let written = tokio::task::spawn_blocking(move || persist::keep_resolved(&*store, &found, of)).await;
        match written {
            Ok(Ok(())) => *kept = Kept { term, addresses: known, told: false },
            Ok(Err(error)) if !std::mem::replace(&mut kept.told, true) => {
                tracing::warn!("addresses of host names are not kept, for other servers nor the next start: {error}");
            }
            Ok(Err(_)) | Err(_) => {}
        }
    }
}

/// Asks the system's resolver, which cannot be told to stop: on a thread of its own, since those of the runtime are the store's too.
async fn resolve(host: &str, port: u16) -> io::Result<Vec<IpAddr>> {
    let (name, (tell, told)) = (host.to_owned(), oneshot::channel());
    let ask = move || {
        let found = (name.as_str(), port).to_socket_addrs();
        let found = found.map(|all| all.map(|address| address.ip()).collect::<BTreeSet<IpAddr>>());
        // Whoever asked may have gone.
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
        assert_eq!(next, [("b.example".to_owned(), 80)], "the resolver still has the other question");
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
        // Nobody asked for an hour, because the process stood still; it is wanted all the same.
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
        // Nothing is written twice under one term; under a new one another server may have written meanwhile.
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
        assert!(persist::resolved(&*store).is_empty(), "more than it can hold");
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
