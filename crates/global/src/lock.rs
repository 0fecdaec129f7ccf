//! Locks with fencing tokens. They need neither leases nor synchronised clocks.
//!
//! A lock has two keys. `locks/of/NAME` is its record, which every heartbeat rewrites. `locks/token/NAME` changes only
//! with the owner, so that guarded writes do not conflict with heartbeats.
//!
//! INVARIANT: once a lock has been taken again, released or restored, no write under an earlier [`Guard`] succeeds. An
//! owner may learn of this late, so a resource outside the store must itself refuse lower tokens.

use crate::{GlobalStore, incarnation, incarnation_is};
use serde::{Deserialize, Serialize};
use std::collections::BTreeSet;
use std::fmt;
use std::sync::Arc;
use std::time::Duration;
use tidegate_domain::{Incarnation, Millis, Mono, Wall};
use tidegate_store::{Clock, Compare, Condition, Op, Row, StoreError, Txn, TxnOutcome};

/// How often to call [`Lock::acquire`] or [`Lock::observe`].
pub const HEARTBEAT_INTERVAL: Duration = Duration::from_millis(500);
/// How often a contender that waits for the lock reads it. The timeout starts only when it sees the last heartbeat.
const WAITING_INTERVAL: Duration = Duration::from_millis(200);
/// A lock may be taken over when its record has been seen unchanged for this long.
pub const TAKEOVER_TIMEOUT: Millis = Millis(2_500);
/// Key prefix of everything that locks store.
pub const LOCKS: &str = "locks/";
const RECORDS: &str = "locks/of/";
const TOKENS: &str = "locks/token/";
/// The tokens of an incarnation start at its number times this. Incarnations count tenths of a second, and no lock is
/// taken this often in one.
const TOKENS_PER_INCARNATION: u64 = 10_000;

/// The stored state of a lock.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct LockRecord {
    /// `None` after a release. The name is only for display: the token identifies the owner.
    pub owner: Option<String>,
    /// Rises whenever the lock is taken.
    pub token: u64,
    /// The sites that may hold the guarded resource. `None` after a restore, when any site may.
    pub possible_holders: Option<BTreeSet<String>>,
    /// When the resource last moved, in UTC milliseconds.
    pub last_move_ms: Option<i64>,
    pub heartbeat: u64,
    /// The store's incarnation when the token was issued.
    incarnation: u64,
}

#[derive(Serialize, Deserialize)]
#[serde(tag = "format")]
enum Stored {
    #[serde(rename = "1")]
    First(LockRecord),
}

impl LockRecord {
    /// Decodes a lock's row as of the store's `current` incarnation. Without a row, the lock is free.
    fn decode(name: &str, row: Option<&Row>, current: Incarnation) -> Result<Self, StoreError> {
        let mut record = match row.map(|row| serde_json::from_slice(&row.value)) {
            Some(Ok(Stored::First(record))) => record,
            Some(Err(error)) => {
                let hint = "use the newest build that wrote it, or restore a backup of the global store";
                return Err(StoreError::Corrupt { file: format!("the lock `{name}`"), what: error.to_string(), hint });
            }
            None => {
                let possible_holders = Some(BTreeSet::new());
                Self { owner: None, token: 0, possible_holders, last_move_ms: None, heartbeat: 0, incarnation: 0 }
            }
        };
        if record.incarnation != current.0 {
            // The record is from before a restore, and the resource may have moved since the backup.
            record.possible_holders = None;
        }
        Ok(record)
    }

    fn put(&self, name: &str) -> Op {
        let bytes = serde_json::to_vec(&Stored::First(self.clone())).expect("a record has no map keys or floats");
        Op::put(format!("{RECORDS}{name}"), bytes)
    }
}

/// Every lock that has been taken, by name. Blocks.
pub fn list(store: &dyn GlobalStore) -> Result<Vec<(String, LockRecord)>, StoreError> {
    let current = incarnation(store)?;
    let decode = |(key, row): (String, Row)| {
        let name = &key[RECORDS.len()..];
        Ok((name.to_owned(), LockRecord::decode(name, Some(&row), current)?))
    };
    store.range(RECORDS)?.into_iter().map(decode).collect()
}

/// The right to write under one token.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Guard {
    token: u64,
    compares: [Compare; 2],
}

impl Guard {
    #[must_use]
    pub fn token(&self) -> u64 {
        self.token
    }

    /// Makes `txn` fail unless this token is still the lock's.
    #[must_use]
    pub fn apply(&self, mut txn: Txn) -> Txn {
        txn.compares.retain(|compare| !self.compares.contains(compare));
        txn.compares.extend(self.compares.clone());
        txn
    }

    /// A handle on `store` that applies this guard to every transaction.
    #[must_use]
    pub fn over(&self, store: Arc<dyn GlobalStore>) -> Arc<dyn GlobalStore> {
        Arc::new(Guarded(store, self.clone()))
    }
}

#[derive(Debug)]
struct Guarded(Arc<dyn GlobalStore>, Guard);

impl GlobalStore for Guarded {
    fn get(&self, key: &str) -> Result<Option<Row>, StoreError> {
        self.0.get(key)
    }
    fn range(&self, prefix: &str) -> Result<Vec<(String, Row)>, StoreError> {
        self.0.range(prefix)
    }
    fn txn(&self, txn: Txn) -> Result<TxnOutcome, StoreError> {
        self.0.txn(self.1.apply(txn))
    }
}

/// The outcome of [`Lock::acquire`].
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum LockState {
    Held(Guard, LockRecord),
    /// Another contender has the lock.
    Taken(LockRecord),
}

/// One contender for a lock. Every call blocks on the store for a bounded time.
pub struct Lock {
    store: Arc<dyn GlobalStore>,
    name: String,
    owner: String,
    clock: Clock,
    held: Option<Holding>,
    /// The record at the last read.
    seen: Option<Sighting>,
}

/// A lock that this contender holds, as far as it knows.
#[derive(Debug, Clone)]
struct Holding {
    guard: Guard,
    record: LockRecord,
}

/// The last read of a lock's record, and when this contender first read that revision.
struct Sighting {
    found: Observation,
    since: Mono,
    read_took: Duration,
}

impl fmt::Debug for Lock {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Lock").field("name", &self.name).field("held", &self.held).finish_non_exhaustive()
    }
}

/// One read of a lock.
#[derive(Clone)]
struct Observation {
    record: LockRecord,
    /// `None` if the lock has no record.
    modified: Option<u64>,
    incarnation: Incarnation,
    may_take: bool,
}

impl Lock {
    #[must_use]
    pub fn new(store: Arc<dyn GlobalStore>, name: &str, owner: &str, clock: Clock) -> Self {
        Self { store, name: name.to_owned(), owner: owner.to_owned(), clock, held: None, seen: None }
    }

    /// Sends a heartbeat if the lock is held, and otherwise takes it if it is free or its owner has gone silent. After
    /// an error, an earlier guard may still be valid.
    pub fn acquire(&mut self) -> Result<LockState, StoreError> {
        // Rewriting the record without a change is the heartbeat.
        self.rewrite(|_| {})?;
        // The takeover succeeds only if the record is still unchanged, so it needs no further read. If it ends in an
        // error, the wait restarts as after a failed read.
        let now = (self.clock)();
        if let Some(timed_out) = self.seen.take_if(|seen| now >= seen.since + TAKEOVER_TIMEOUT)
            && self.held.is_none()
        {
            self.take(timed_out.found)?;
        }
        if self.held.is_none() {
            let found = self.read()?;
            if !found.may_take {
                return Ok(LockState::Taken(found.record));
            }
            self.take(found)?;
        }
        match self.held.clone() {
            Some(Holding { guard, record }) => Ok(LockState::Held(guard, record)),
            // The write failed, because the lock changed after it was read.
            None => Ok(LockState::Taken(self.observe()?)),
        }
    }

    /// The pause until the next call of [`Self::acquire`], after one that succeeded. With it, a contender takes over
    /// when the timeout ends, and not up to one interval and one read later.
    #[must_use]
    pub fn pause(&self) -> Duration {
        // A slow read means that the store has stalled, perhaps for the owner too. It then gets a whole interval to
        // send its heartbeat.
        let seen = self.seen.as_ref().filter(|seen| self.held.is_none() && seen.read_took < HEARTBEAT_INTERVAL);
        let Some(seen) = seen else { return HEARTBEAT_INTERVAL };
        let timeout_ends = seen.since + TAKEOVER_TIMEOUT;
        let left = time_between((self.clock)(), timeout_ends);
        let fits_another_read = left >= WAITING_INTERVAL + seen.read_took;
        if fits_another_read { WAITING_INTERVAL } else { left }
    }

    /// Reads the record without taking the lock. The time for which it is seen unchanged counts towards a takeover.
    pub fn observe(&mut self) -> Result<LockRecord, StoreError> {
        Ok(self.read()?.record)
    }

    /// Stores who may hold the resource, and the time of its move if there was one. Returns false if the lock is not
    /// held. After an error, call it again before acting on the change.
    pub fn record(&mut self, possible_holders: BTreeSet<String>, moved: Option<Wall>) -> Result<bool, StoreError> {
        self.rewrite(|record| {
            record.possible_holders = Some(possible_holders);
            record.last_move_ms = moved.map(|at| at.0).or(record.last_move_ms);
        })?;
        Ok(self.held.is_some())
    }

    /// Frees the lock if it is held, so that nobody waits for the timeout. After an error, they may have to.
    pub fn release(&mut self) -> Result<(), StoreError> {
        let Some(Holding { guard, record }) = self.held.take() else { return Ok(()) };
        let ops = vec![LockRecord { owner: None, ..record }.put(&self.name), Op::delete(self.token_key())];
        self.store.txn(guard.apply(Txn::of(ops).urgent())).map(drop)
    }

    fn token_key(&self) -> String {
        format!("{TOKENS}{}", self.name)
    }

    /// Changes the record of a held lock and raises its heartbeat, or finds that the lock is lost.
    fn rewrite(&mut self, change: impl FnOnce(&mut LockRecord)) -> Result<(), StoreError> {
        let Some(Holding { guard, mut record }) = self.held.clone() else { return Ok(()) };
        change(&mut record);
        record.heartbeat += 1;
        let outcome = self.store.txn(guard.apply(Txn::of(vec![record.put(&self.name)]).urgent()))?;
        self.held = outcome.succeeded.then_some(Holding { guard, record });
        Ok(())
    }

    fn read(&mut self) -> Result<Observation, StoreError> {
        // A failed read restarts the wait, because the owner may not have reached the store either.
        let seen = self.seen.take();
        let read_began = (self.clock)();
        let incarnation = incarnation(&*self.store)?;
        let row = self.store.get(&format!("{RECORDS}{}", self.name))?;
        let record = LockRecord::decode(&self.name, row.as_ref(), incarnation)?;
        let modified = row.map(|row| row.modified);
        let read_ended = (self.clock)();
        let since = match seen {
            Some(seen) if seen.found.modified == modified => seen.since,
            _ => read_ended,
        };
        let owner_is_silent = read_began >= since + TAKEOVER_TIMEOUT;
        let may_take = record.owner.is_none() || owner_is_silent;
        let found = Observation { record, modified, incarnation, may_take };
        self.seen = Some(Sighting { found: found.clone(), since, read_took: time_between(read_began, read_ended) });
        Ok(found)
    }

    fn take(&mut self, found: Observation) -> Result<(), StoreError> {
        let Observation { record, modified, incarnation, .. } = found;
        let incarnation_floor = incarnation.0.saturating_mul(TOKENS_PER_INCARNATION);
        let token = record.token.max(incarnation_floor) + 1;
        let record = LockRecord { owner: Some(self.owner.clone()), token, incarnation: incarnation.0, ..record };
        let ops = vec![record.put(&self.name), Op::put(self.token_key(), token.to_string())];
        let unchanged = modified.map_or(Condition::Absent, Condition::Modified);
        let mut txn = Txn::of(ops).when(format!("{RECORDS}{}", self.name), unchanged).urgent();
        txn.compares.push(incarnation_is(incarnation));
        let outcome = self.store.txn(txn)?;
        let own = Compare { key: self.token_key(), condition: Condition::Modified(outcome.revision) };
        let guard = Guard { token, compares: [own, incarnation_is(incarnation)] };
        self.held = outcome.succeeded.then_some(Holding { guard, record });
        Ok(())
    }
}

/// Zero if `to` is earlier.
fn time_between(from: Mono, to: Mono) -> Duration {
    Duration::from_nanos(to.0.saturating_sub(from.0))
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::sync::atomic::{AtomicU64, Ordering};
    use tidegate_store::{Memory, Store};

    /// A store whose reads take virtual time.
    #[derive(Debug)]
    struct DistantStore {
        memory: Memory,
        now_ms: AtomicU64,
        get_ms: AtomicU64,
    }

    impl GlobalStore for DistantStore {
        fn get(&self, key: &str) -> Result<Option<Row>, StoreError> {
            self.now_ms.fetch_add(self.get_ms.load(Ordering::SeqCst), Ordering::SeqCst);
            self.memory.get(key)
        }
        fn range(&self, prefix: &str) -> Result<Vec<(String, Row)>, StoreError> {
            Ok(self.memory.range(prefix)?.1)
        }
        fn txn(&self, txn: Txn) -> Result<TxnOutcome, StoreError> {
            self.memory.txn(txn)
        }
    }

    impl DistantStore {
        fn now(&self) -> Mono {
            Mono(0) + Millis(self.now_ms.load(Ordering::SeqCst))
        }
        fn wait(&self, pause: Duration) {
            self.now_ms.fetch_add(pause.as_millis() as u64, Ordering::SeqCst);
        }
    }

    /// The store, the lock's owner, and a contender that has just read the owner's last heartbeat.
    fn contested() -> (Arc<DistantStore>, Lock, Lock) {
        let store =
            Arc::new(DistantStore { memory: Memory::new(8), now_ms: AtomicU64::new(0), get_ms: AtomicU64::new(150) });
        let for_clock = Arc::clone(&store);
        let clock: Clock = Arc::new(move || for_clock.now());
        let global: Arc<dyn GlobalStore> = store.clone();
        let mut owner = Lock::new(Arc::clone(&global), "lock", "owner", Arc::clone(&clock));
        let mut contender = Lock::new(global, "lock", "contender", clock);
        assert!(holds(&mut owner));
        assert!(!holds(&mut contender));
        (store, owner, contender)
    }

    fn holds(lock: &mut Lock) -> bool {
        matches!(lock.acquire().unwrap(), LockState::Held(..))
    }

    #[test]
    fn contender_takes_over_exactly_when_the_timeout_ends() {
        let (store, mut owner, mut contender) = contested();
        let timeout_ends = store.now() + TAKEOVER_TIMEOUT;
        let has_taken_over = (0..20).any(|_| {
            store.wait(contender.pause());
            holds(&mut contender)
        });
        assert!(has_taken_over);
        assert_eq!(store.now(), timeout_ends);
        assert_eq!(contender.pause(), HEARTBEAT_INTERVAL);
        assert!(!holds(&mut owner));
    }

    #[test]
    fn heartbeat_after_the_last_read_keeps_the_lock() {
        let (store, mut owner, mut contender) = contested();
        store.wait(Duration::from_millis(TAKEOVER_TIMEOUT.0));
        assert!(holds(&mut owner));
        assert!(!holds(&mut contender));
        assert!(holds(&mut owner));
    }

    #[test]
    fn owner_gets_a_whole_interval_after_the_store_has_stalled() {
        let (store, _owner, mut contender) = contested();
        store.get_ms.store(TAKEOVER_TIMEOUT.0, Ordering::SeqCst);
        assert!(!holds(&mut contender));
        assert_eq!(contender.pause(), HEARTBEAT_INTERVAL);
    }

    #[test]
    fn stored_bytes_are_stable() {
        let clock: Clock = Arc::new(|| Mono(0));
        let store = crate::over(Arc::new(Memory::new(8)));
        let mut lock = Lock::new(Arc::clone(&store), "database/payroll", "server-1", clock);
        lock.acquire().unwrap();
        assert!(lock.record(["aws".to_owned()].into(), Some(Wall(7))).unwrap());
        let stored = |key| String::from_utf8(store.get(key).unwrap().unwrap().value).unwrap();
        assert_eq!(stored("locks/token/database/payroll"), "1");
        assert_eq!(
            stored("locks/of/database/payroll"),
            r#"{"format":"1","owner":"server-1","token":1,"possible_holders":["aws"],"last_move_ms":7,"heartbeat":1,"incarnation":0}"#
        );
        store.txn(Txn::of(vec![Op::put("locks/of/database/payroll", r#"{"format":"2"}"#)])).unwrap();
        assert!(list(&*store).unwrap_err().to_string().contains("use the newest build"));
    }
}
