//! Three members of a real etcd, each in a network of its own: every one is cut off, made to stand still and killed, while clients
//! compare, set, read and hold leases through the store. What they saw must have an order.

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
/// Between two calls of a client: the more there are at once, the longer their order is looked for.
const PACE: Duration = Duration::from_millis(15);

/// What all clients share.
#[derive(Default)]
struct Run {
    record: Record,
    stop: AtomicBool,
    /// Calls that had their answer.
    answered: AtomicU64,
    /// Writes whose answer was lost.
    doubts: AtomicU64,
    /// Who holds the office now, as far as he knows, and how often it was taken.
    office: Mutex<(Option<Arc<Held>>, u64)>,
}

impl Run {
    /// A write's answer was lost, and the office changed hands.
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

    /// Puts `to` in the place of `from`. Without an answer it is open until the next read here: what that does not show never comes
    /// to be, which is what the store promises.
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

    /// Reads and sets keys until told to stop.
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

    /// Takes the office whenever it is free, and holds it for a while.
    fn contender(&self, store: &Arc<Etcd>) -> Result<()> {
        let office = || self.office.lock().unwrap_or_else(PoisonError::into_inner);
        while self.goes_on() {
            // Where the store does not answer a lease that was granted ends by itself.
            let Ok(Some(held)) = take_office(store) else { continue };
            let held = Arc::new(held);
            {
                let mut now = office();
                let other = now.0.as_ref().is_some_and(|other| other.lives());
                ensure!(!other || !held.lives(), "two hold the office, and both have a lease that lives");
                *now = (Some(Arc::clone(&held)), now.1 + 1);
            }
            for _ in 0..20 {
                self.goes_on();
            }
            let mut now = office();
            now.0.take_if(|own| Arc::ptr_eq(own, &held));
            drop(now);
            if let Some(held) = Arc::into_inner(held) {
                // Else it ends by itself.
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

/// So many calls are answered from now on.
async fn go_on(run: &Run, calls: u64) -> Result<()> {
    let since = run.answered.load(Ordering::Relaxed);
    until("calls are answered", PATIENCE, || async {
        let answered = run.answered.load(Ordering::Relaxed) - since;
        ensure!(answered >= calls, "{answered}");
        Ok(())
    })
    .await
}

/// Again and again, until they have reached the clients: a write is rarely under way where a member is lost.
async fn many_faults(etcd: &mut Apart, run: &Run) -> Result<()> {
    for _ in 0..6 {
        faults(etcd, run).await?;
        if run.reached() {
            return Ok(());
        }
    }
    bail!("the faults did not reach the clients")
}

/// Each member is cut off in both ways, stands still and is killed; the leader too, whoever that is by then.
async fn faults(etcd: &mut Apart, run: &Run) -> Result<()> {
    for i in [0, 1, 2, etcd.leader().await?] {
        for from in [Cut::Members, Cut::Everybody] {
            etcd.cut(i, from)?;
            go_on(run, 150).await.with_context(|| format!("member {i} was cut off from {from:?}"))?;
            etcd.heal(i)?;
            etcd.leader().await?;
        }
        etcd.freeze(i);
        go_on(run, 150).await.with_context(|| format!("member {i} stands still"))?;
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
        ensure!(holds(seen), "what was seen of {key} has no order: {seen:?}");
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
        "{calls} calls have an order, {doubts} writes among them without an answer; the office was taken {taken} times"
    );
    Ok(())
}
