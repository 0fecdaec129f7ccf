//! Partitions, pauses and kills each member of a real three-member etcd while clients compare-and-set and read
//! through the store. Their history must be linearizable.

use crate::linearizability::{
    CallResult, HistoryRecorder, KeyHistory, Value, is_linearizable, with_a_lost_write, with_a_stale_read,
};
use anyhow::{Context, Result, bail, ensure};
use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::Duration;
use tidegate_e2e::extras::{SeededRng, exclusive_host};
use tidegate_e2e::{skip_unsupported, until_value};
use tidegate_harness::etcd::{NamespacedEtcd, PartitionScope};
use tidegate_store::{Condition, Op, Store, StoreError, Txn, WriteEffect};
use tidegate_store_etcd::{Etcd, EtcdLocation};

const CLIENTS: usize = 5;
const KEYS: u64 = 6;
/// Delay between one client's calls. More concurrency makes the linearizability check slower.
const PACE: Duration = Duration::from_millis(15);

/// State shared by all clients.
#[derive(Default)]
struct Run {
    record: HistoryRecorder,
    stop: AtomicBool,
    /// Calls that got a response.
    answered: AtomicU64,
    /// Writes with an unknown outcome.
    unknown_outcomes: AtomicU64,
}

impl Run {
    /// Whether the faults had an effect: a write's response was lost.
    fn faults_had_effect(&self) -> bool {
        self.unknown_outcomes.load(Ordering::Relaxed) > 0
    }

    fn keep_running(&self) -> bool {
        std::thread::park_timeout(PACE);
        !self.stop.load(Ordering::Relaxed)
    }

    fn read(&self, store: &dyn Store, key: &str, process: usize) -> Result<Option<Value>> {
        self.record.invoke(key, process);
        let response = store.get(key);
        let value = match &response {
            Ok(None) => None,
            Ok(Some(row)) => Some(u64::from_be_bytes(row.value.as_slice().try_into()?)),
            Err(error) if error.retry() => {
                self.record.complete(key, process, CallResult::NoEffect);
                return Ok(None);
            }
            Err(error) => bail!("{error}"),
        };
        self.record.complete(key, process, CallResult::Read(value));
        self.answered.fetch_add(1, Ordering::Relaxed);
        Ok(Some(value))
    }

    /// Compare-and-sets `from` to `to`. With an unknown outcome the call stays open until the next read, since the
    /// store guarantees that a write not visible to that read never applies.
    fn swap(&self, store: &dyn Store, key: &str, process: usize, (from, to): (Value, u64)) -> Result<()> {
        let condition = from.map_or(Condition::Absent, |value| Condition::Value(value.to_be_bytes().to_vec()));
        self.record.invoke(key, process);
        let done = match store.txn(Txn::of(vec![Op::put(key, to.to_be_bytes())]).when(key, condition)) {
            Ok(outcome) => CallResult::Swap(from, to, outcome.succeeded),
            Err(StoreError::Unavailable { changed: WriteEffect::No, .. }) => CallResult::NoEffect,
            Err(StoreError::Unavailable { changed: WriteEffect::Perhaps, .. }) => {
                self.unknown_outcomes.fetch_add(1, Ordering::Relaxed);
                while self.read(store, key, process + CLIENTS)?.is_none() {}
                CallResult::Indeterminate(from, to)
            }
            Err(error) => bail!("{error}"),
        };
        self.record.complete(key, process, done);
        self.answered.fetch_add(u64::from(matches!(done, CallResult::Swap(..))), Ordering::Relaxed);
        Ok(())
    }

    /// Reads and sets keys until stopped.
    fn client(&self, store: &dyn Store, process: usize, mut rng: SeededRng) -> Result<()> {
        let mut number = 0;
        while self.keep_running() {
            let key = format!("key/{}", rng.below(KEYS));
            let Some(from) = self.read(store, &key, process)? else { continue };
            // The pause makes the write, rather than a read, often the first call to meet a fault.
            if rng.below(3) > 0 && self.keep_running() {
                number += 1;
                self.swap(store, &key, process, (from, number * 100 + process as u64))?;
            }
        }
        Ok(())
    }
}

fn open(etcd: &NamespacedEtcd, first: usize) -> Result<Arc<Etcd>> {
    let mut location: EtcdLocation = etcd.store_url("/order").parse()?;
    location.access.insecure_plaintext = true;
    location.members.rotate_left(first % 3);
    Ok(Arc::new(Etcd::open(location)?))
}

/// Waits until `calls` more calls have been answered.
async fn await_calls(run: &Run, calls: u64) -> Result<()> {
    let since = run.answered.load(Ordering::Relaxed);
    let answered = || async { Ok(run.answered.load(Ordering::Relaxed) - since) };
    until_value("calls are answered", answered, |answered| answered >= calls).await
}

/// Repeats the faults until they affect the clients, since a fault may meet only reads.
async fn many_faults(etcd: &mut NamespacedEtcd, run: &Run) -> Result<()> {
    for _ in 0..6 {
        faults(etcd, run).await?;
        if run.faults_had_effect() {
            return Ok(());
        }
    }
    bail!("the faults did not reach the clients: {:?} writes had an unknown outcome", run.unknown_outcomes)
}

/// Partitions each member in both ways, pauses it and kills it. Then does the same to the current leader.
async fn faults(etcd: &mut NamespacedEtcd, run: &Run) -> Result<()> {
    for i in [0, 1, 2, etcd.leader().await?] {
        for from in [PartitionScope::Members, PartitionScope::Everybody] {
            etcd.cut(i, from)?;
            await_calls(run, 150).await.with_context(|| format!("member {i} was cut off from {from:?}"))?;
            etcd.heal(i)?;
            etcd.leader().await?;
        }
        etcd.freeze(i);
        await_calls(run, 150).await.with_context(|| format!("member {i} was paused"))?;
        etcd.thaw(i);
        await_calls(run, 50).await?;
        etcd.kill(i).await;
        await_calls(run, 150).await.with_context(|| format!("member {i} was killed"))?;
        etcd.restart(i)?;
        etcd.leader().await?;
    }
    Ok(())
}

fn check_histories(all: &BTreeMap<String, KeyHistory>) -> Result<usize> {
    let (mut calls, mut mutations) = (0, 0);
    for (key, history) in all {
        ensure!(is_linearizable(history), "the history of {key} is not linearizable: {history:?}");
        calls += history.len() / 2;
        for broken in [with_a_lost_write(history), with_a_stale_read(history)].into_iter().flatten() {
            ensure!(!is_linearizable(&broken), "a mutated history passed the check");
            mutations += 1;
        }
    }
    ensure!(mutations >= all.len(), "only {mutations} histories could be mutated");
    Ok(calls)
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn history_is_linearizable_under_member_faults() -> Result<()> {
    let _host_lock = exclusive_host().await;
    let dir = tempfile::tempdir()?;
    let mut etcd = match NamespacedEtcd::start(dir.path(), 3).await? {
        Ok(etcd) => etcd,
        Err(why) => return skip_unsupported(&format!("members cannot be cut off from each other here: {why}")),
    };
    let run = Arc::new(Run::default());
    let mut clients = Vec::new();
    let mut seeds = SeededRng::new()?;
    for process in 0..CLIENTS {
        let rng = seeds.fork();
        let (run, store) = (Arc::clone(&run), open(&etcd, process)?);
        clients.push(std::thread::spawn(move || run.client(&*store, process, rng)));
    }
    let injected = many_faults(&mut etcd, &run).await;
    run.stop.store(true, Ordering::Relaxed);
    let ended = tokio::task::spawn_blocking(|| -> Result<()> {
        clients.into_iter().try_for_each(|c| c.join().map_err(|_| anyhow::anyhow!("a client panicked"))?)
    });
    ended.await??;
    injected.with_context(|| etcd.log_tail())?;
    let run = Arc::into_inner(run).context("a client is still running")?;
    let unknown_outcomes = run.unknown_outcomes.into_inner();
    let calls = check_histories(&run.record.end())?;
    println!("{calls} calls are linearizable ({unknown_outcomes} with unknown outcome)");
    Ok(())
}
