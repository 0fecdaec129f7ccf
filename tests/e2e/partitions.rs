//! Partitions, pauses and kills each member of a real three-member etcd while clients compare-and-set, read and hold
//! leases through the store. Their history must be linearizable.

use crate::etcd_faults::take_office;
use crate::linear::{Done, Record, Seen, Value, holds, with_a_lost_write, with_a_stale_read};
use anyhow::{Context, Result, bail, ensure};
use std::collections::BTreeMap;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;
use tidegate_e2e::parts::{Chance, alone};
use tidegate_e2e::stand::PATIENCE;
use tidegate_e2e::{left_out, until};
use tidegate_harness::etcd::{Apart, Cut};
use tidegate_store::{Changed, Condition, Held, Op, Store, StoreError, Txn};
use tidegate_store_etcd::{Etcd, Place};

const CLIENTS: usize = 5;
const CONTENDERS: usize = 3;
const KEYS: u64 = 6;
/// Delay between one client's calls. More concurrency makes the linearizability check slower.
const PACE: Duration = Duration::from_millis(15);

/// State shared by all clients.
#[derive(Default)]
struct Run {
    record: Record,
    stop: AtomicBool,
    /// Calls that got a response.
    answered: AtomicU64,
    /// Writes with an unknown outcome.
    doubts: AtomicU64,
    /// The client that currently believes it holds the lock, and how often the lock was taken.
    office: Mutex<(Option<Arc<Held>>, u64)>,
}

impl Run {
    /// Whether the faults had an effect: a write's response was lost, and the lock changed hands.
    fn reached(&self) -> bool {
        self.doubts.load(Ordering::Relaxed) > 0 && self.office.lock().unwrap_or_else(PoisonError::into_inner).1 > 3
    }

    fn goes_on(&self) -> bool {
        std::thread::park_timeout(PACE);
        !self.stop.load(Ordering::Relaxed)
    }

    fn read(&self, store: &dyn Store, key: &str, process: usize) -> Result<Option<Value>> {
        self.record.ask(key, process);
        let answer = store.get(key);
        let value = match &answer {
            Ok(None) => None,
            Ok(Some(row)) => Some(u64::from_be_bytes(row.value.as_slice().try_into()?)),
            Err(error) if error.retry() => {
                self.record.tell(key, process, Done::Nothing);
                return Ok(None);
            }
            Err(error) => bail!("{error}"),
        };
        self.record.tell(key, process, Done::Read(value));
        self.answered.fetch_add(1, Ordering::Relaxed);
        Ok(Some(value))
    }

    /// Compare-and-sets `from` to `to`. With an unknown outcome the call stays open until the next read, since the
    /// store guarantees that a write not visible to that read never applies.
    fn swap(&self, store: &dyn Store, key: &str, process: usize, (from, to): (Value, u64)) -> Result<()> {
        let stands = from.map_or(Condition::Absent, |value| Condition::Value(value.to_be_bytes().to_vec()));
        self.record.ask(key, process);
        let done = match store.txn(Txn::of(vec![Op::put(key, to.to_be_bytes())]).when(key, stands)) {
            Ok(outcome) => Done::Swap(from, to, outcome.succeeded),
            Err(StoreError::Unavailable { changed: Changed::No, .. }) => Done::Nothing,
            Err(StoreError::Unavailable { changed: Changed::Perhaps, .. }) => {
                self.doubts.fetch_add(1, Ordering::Relaxed);
                while self.read(store, key, process + CLIENTS)?.is_none() {}
                Done::Perhaps(from, to)
            }
            Err(error) => bail!("{error}"),
        };
        self.record.tell(key, process, done);
        self.answered.fetch_add(u64::from(matches!(done, Done::Swap(..))), Ordering::Relaxed);
        Ok(())
    }

    /// Reads and sets keys until stopped.
    fn client(&self, store: &dyn Store, process: usize, mut chance: Chance) -> Result<()> {
        let mut number = 0;
        while self.goes_on() {
            let key = format!("key/{}", chance.below(KEYS));
            let Some(from) = self.read(store, &key, process)? else { continue };
            if chance.below(3) > 0 {
                number += 1;
                self.swap(store, &key, process, (from, number * 100 + process as u64))?;
            }
        }
        Ok(())
    }

    /// Takes the lock whenever it is free, and holds it for a while.
    fn contender(&self, store: &Arc<Etcd>) -> Result<()> {
        let office = || self.office.lock().unwrap_or_else(PoisonError::into_inner);
        while self.goes_on() {
            // If the store does not respond, any granted lease simply expires.
            let Ok(Some(held)) = take_office(store) else { continue };
            let held = Arc::new(held);
            {
                let mut now = office();
                let other = now.0.as_ref().is_some_and(|other| other.lives());
                ensure!(!other || !held.lives(), "two clients hold the lock, both with a live lease");
                *now = (Some(Arc::clone(&held)), now.1 + 1);
            }
            for _ in 0..20 {
                self.goes_on();
            }
            let mut now = office();
            now.0.take_if(|own| Arc::ptr_eq(own, &held));
            drop(now);
            if let Some(held) = Arc::into_inner(held) {
                // If this fails, the lease expires.
                let _ = held.release();
            }
        }
        Ok(())
    }
}

fn open(etcd: &Apart, first: usize) -> Result<Arc<Etcd>> {
    let mut place: Place = etcd.place("/order").parse()?;
    place.access.insecure_plaintext = true;
    place.members.rotate_left(first % 3);
    Ok(Arc::new(Etcd::open(place)?))
}

/// Waits until `calls` more calls have been answered.
async fn go_on(run: &Run, calls: u64) -> Result<()> {
    let since = run.answered.load(Ordering::Relaxed);
    until("calls are answered", PATIENCE, || async {
        let answered = run.answered.load(Ordering::Relaxed) - since;
        ensure!(answered >= calls, "{answered}");
        Ok(())
    })
    .await
}

/// Repeats the faults until they affect the clients, since a write is rarely in flight at the moment a member is lost.
async fn many_faults(etcd: &mut Apart, run: &Run) -> Result<()> {
    for _ in 0..6 {
        faults(etcd, run).await?;
        if run.reached() {
            return Ok(());
        }
    }
    bail!("the faults did not reach the clients")
}

/// Partitions each member in both ways, pauses it and kills it. Then does the same to the current leader.
async fn faults(etcd: &mut Apart, run: &Run) -> Result<()> {
    for i in [0, 1, 2, etcd.leader().await?] {
        for from in [Cut::Members, Cut::Everybody] {
            etcd.cut(i, from)?;
            go_on(run, 150).await.with_context(|| format!("member {i} was cut off from {from:?}"))?;
            etcd.heal(i)?;
            etcd.leader().await?;
        }
        etcd.freeze(i);
        go_on(run, 150).await.with_context(|| format!("member {i} was paused"))?;
        etcd.thaw(i);
        go_on(run, 50).await?;
        etcd.kill(i).await;
        go_on(run, 150).await.with_context(|| format!("member {i} was killed"))?;
        etcd.start_again(i)?;
        etcd.leader().await?;
    }
    Ok(())
}

fn judge(all: &BTreeMap<String, Seen>) -> Result<usize> {
    let (mut calls, mut mutations) = (0, 0);
    for (key, seen) in all {
        ensure!(holds(seen), "the history of {key} is not linearizable: {seen:?}");
        calls += seen.len() / 2;
        for broken in [with_a_lost_write(seen), with_a_stale_read(seen)].into_iter().flatten() {
            ensure!(!holds(&broken), "a history that was broken on purpose passes");
            mutations += 1;
        }
    }
    ensure!(mutations >= all.len(), "only {mutations} of the histories could be broken on purpose");
    Ok(calls)
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn whatever_befalls_the_members_what_clients_see_has_an_order() -> Result<()> {
    let _machine = alone().await;
    let dir = tempfile::tempdir()?;
    let mut etcd = match Apart::start(dir.path(), 3).await? {
        Ok(etcd) => etcd,
        Err(why) => return left_out(&format!("members cannot be cut off from each other here: {why}")),
    };
    let run = Arc::new(Run::default());
    let mut clients = Vec::new();
    for process in 0..CLIENTS {
        let (run, store) = (Arc::clone(&run), open(&etcd, process)?);
        clients.push(std::thread::spawn(move || run.client(&*store, process, Chance::new())));
    }
    for first in 0..CONTENDERS {
        let (run, store) = (Arc::clone(&run), open(&etcd, first)?);
        clients.push(std::thread::spawn(move || run.contender(&store)));
    }
    let befell = many_faults(&mut etcd, &run).await;
    run.stop.store(true, Ordering::Relaxed);
    let ended = tokio::task::spawn_blocking(|| -> Result<()> {
        clients.into_iter().try_for_each(|c| c.join().map_err(|_| anyhow::anyhow!("a client panicked"))?)
    });
    ended.await??;
    befell.with_context(|| etcd.last_words())?;
    let run = Arc::into_inner(run).context("a client lives on")?;
    let (doubts, taken) = (run.doubts.into_inner(), run.office.into_inner().unwrap_or_else(PoisonError::into_inner).1);
    let calls = judge(&run.record.end())?;
    println!(
        "{calls} calls are linearizable, including {doubts} writes with unknown outcome; the lock was taken {taken} times"
    );
    Ok(())
}
