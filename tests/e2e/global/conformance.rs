//! What every backend of the global store must do. Time is simulated, so no check waits.

use anyhow::{Context, Result, bail, ensure};
use std::collections::BTreeSet;
use std::sync::Arc;
use tidegate_domain::{Millis, Wall};
use tidegate_global::backup::{self, GlobalBackupError};
use tidegate_global::lock::{self, Guard, Lock, LockState, TAKEOVER_TIMEOUT};
use tidegate_global::{GlobalStore, incarnation};
use tidegate_store::record::{BackupHeader, database_key};
use tidegate_store::{Condition, Op, StoreError, Txn, VALUE_MAX};
use tidegate_store_conformance::ManualClock;

pub(super) type Handle = Arc<dyn GlobalStore>;
/// Opens a new handle on the store under a prefix.
type Open<'a> = &'a dyn Fn(&str) -> Result<Handle>;

/// Runs every check. Blocks.
pub(super) fn run(open: Open<'_>) -> Result<()> {
    reads_return_what_was_written(open).context("reads")?;
    transaction_applies_only_if_every_compare_holds(open).context("compares")?;
    one_of_several_racing_contenders_takes_a_lock(open).context("race")?;
    silent_owner_loses_its_lock_and_its_writes(open).context("takeover")?;
    restore_voids_guards_and_lifts_tokens(open).context("restore")
}

fn put(key: &str, value: &str) -> Txn {
    Txn::of(vec![Op::put(key, value)])
}

fn reads_return_what_was_written(open: Open<'_>) -> Result<()> {
    let (store, neighbour) = (open("/reads")?, open("/reads-2")?);
    ensure!(store.get("a/1")?.is_none() && store.range("")?.is_empty());
    let large: Vec<u8> = (0..=u8::MAX).cycle().take(VALUE_MAX).collect();
    let odd = "a/ü ?#%/../x";
    let ops = vec![Op::put("a/2", ""), Op::put(odd, "odd"), Op::put("a/1", large.clone()), Op::put("ab", "other")];
    let revision = store.txn(Txn::of(ops))?.revision;
    let rows = store.range("a/")?;
    let found: Vec<_> = rows.iter().map(|(key, row)| (key.as_str(), &row.value[..], row.modified)).collect();
    ensure!(found == [("a/1", &large[..], revision), ("a/2", &[], revision), (odd, b"odd", revision)]);
    ensure!(store.get(odd)?.as_ref() == Some(&rows[2].1) && store.get("a")?.is_none());
    ensure!(store.range("")?.len() == 4 && neighbour.range("")?.is_empty());
    ensure!(store.txn(Txn::of(vec![Op::delete("ab"), Op::delete("never")]))?.revision > revision);
    ensure!(store.get("ab")?.is_none());
    let twice = store.txn(Txn::of(vec![Op::delete("a/1"), Op::delete("a/1")]));
    ensure!(matches!(twice, Err(StoreError::Invalid { .. })), "{twice:?}");
    Ok(())
}

fn transaction_applies_only_if_every_compare_holds(open: Open<'_>) -> Result<()> {
    let store = open("/compares")?;
    let revision = store.txn(put("key", "value"))?.revision;
    for (i, (key, condition, holds)) in [
        ("key", Condition::Absent, false),
        ("key", Condition::Present, true),
        ("key", Condition::Modified(revision), true),
        ("key", Condition::Modified(revision + 1), false),
        ("key", Condition::Value("value".into()), true),
        ("key", Condition::Value("other".into()), false),
        ("none", Condition::Absent, true),
        ("none", Condition::Present, false),
        ("none", Condition::Modified(revision), false),
        ("none", Condition::Value(Vec::new()), false),
    ]
    .into_iter()
    .enumerate()
    {
        let txn = put(&i.to_string(), "").when("key", Condition::Present).when(key, condition.clone());
        let outcome = (store.txn(txn)?.succeeded, store.get(&i.to_string())?.is_some());
        ensure!(outcome == (holds, holds), "{key} {condition:?}: {outcome:?}");
    }
    let same_value = || store.txn(put("key", "value").when("key", Condition::Modified(revision)));
    ensure!(same_value()?.succeeded && !same_value()?.succeeded, "writing the same value must change the revision");
    Ok(())
}

fn held(lock: &mut Lock) -> Result<Guard> {
    match lock.acquire()? {
        LockState::Held(guard, _) => Ok(guard),
        LockState::Taken(record) => bail!("the lock is taken: {record:?}"),
    }
}

fn is_taken_by(lock: &mut Lock, owner: &str) -> Result<bool> {
    Ok(matches!(lock.acquire()?, LockState::Taken(record) if record.owner.as_deref() == Some(owner)))
}

fn one_of_several_racing_contenders_takes_a_lock(open: Open<'_>) -> Result<()> {
    let clock = ManualClock::default();
    // The contenders share a name, as servers of two groups may.
    let contender = |_| Ok(Lock::new(open("/race")?, "lock", "server-1", clock.clock()));
    let mut locks: Vec<Lock> = (0..4).map(contender).collect::<Result<_>>()?;
    for round in 1..=5 {
        let states: Result<Vec<_>, _> = std::thread::scope(|scope| {
            let threads: Vec<_> = locks.iter_mut().map(|lock| scope.spawn(|| lock.acquire())).collect();
            threads.into_iter().map(|thread| thread.join().expect("no panic")).collect()
        });
        let token = |state| if let LockState::Held(guard, _) = state { Some(guard.token()) } else { None };
        let tokens: Vec<u64> = states?.into_iter().filter_map(token).collect();
        ensure!(tokens == [round], "round {round}: {tokens:?}");
        locks.iter_mut().try_for_each(Lock::release)?;
    }
    Ok(())
}

fn silent_owner_loses_its_lock_and_its_writes(open: Open<'_>) -> Result<()> {
    let (store, clock) = (open("/takeover")?, ManualClock::default());
    let mut a = Lock::new(Arc::clone(&store), "volume", "a", clock.clock());
    let mut b = Lock::new(open("/takeover")?, "volume", "b", clock.clock());
    let writes = |guard: &Guard| anyhow::Ok(guard.over(Arc::clone(&store)).txn(put("guarded", ""))?.succeeded);
    let (first, sites) = (held(&mut a)?, BTreeSet::from(["aws".to_owned()]));
    ensure!(a.record(sites.clone(), Some(Wall(7)))?);
    for _ in 0..3 {
        clock.advance(TAKEOVER_TIMEOUT);
        ensure!(held(&mut a)? == first && is_taken_by(&mut b, "a")? && writes(&first)?, "heartbeats keep the lock");
    }
    clock.advance(Millis(TAKEOVER_TIMEOUT.0 - 1));
    ensure!(is_taken_by(&mut b, "a")?, "the timeout has not passed");
    clock.advance(Millis(1));
    let second = held(&mut b)?;
    ensure!(second.token() > first.token() && writes(&second)? && !writes(&first)?);
    ensure!(!a.record(BTreeSet::new(), None)? && is_taken_by(&mut a, "b")?);
    let [(name, record)] = &lock::list(&*store)?[..] else { bail!("not one lock") };
    ensure!(name == "volume" && record.possible_holders == Some(sites) && record.last_move_ms == Some(7));
    b.release()?;
    ensure!(!writes(&second)? && held(&mut a)?.token() > second.token());
    Ok(())
}

fn restore_voids_guards_and_lifts_tokens(open: Open<'_>) -> Result<()> {
    let (old, clock, made) = (open("/backed-up")?, ManualClock::default(), Wall(1_800_000_000_000));
    let lock = |store: &Handle, name| Lock::new(Arc::clone(store), name, "a", clock.clock());
    old.txn(Txn::of(vec![Op::put(database_key("payroll"), "record"), Op::put("journal/1", "")]))?;
    let (mut owner, mut file) = (lock(&old, "early"), Vec::new());
    held(&mut owner)?;
    owner.release()?;
    ensure!(backup::write(&*old, &BackupHeader { at: made, version: String::new() }, &mut file)? == 1);
    let mut highest = held(&mut owner)?.token();
    for (i, prefix) in (1..).zip(["/restored", "/restored-again"]) {
        let (new, now) = (open(prefix)?, made + Millis(i * 1_000));
        let before = held(&mut lock(&new, "running"))?;
        ensure!(backup::restore(&file[..file.len() - 1], &*new, now).is_err() && incarnation(&*new)?.0 == 0);
        ensure!(backup::restore(&file[..], &*new, now)? == 1);
        ensure!(matches!(backup::restore(&file[..], &*new, now), Err(GlobalBackupError::NotEmpty)));
        ensure!(new.get(&database_key("payroll"))?.is_some() && new.get("journal/1")?.is_none());
        ensure!(!new.txn(before.apply(put("guarded", "")))?.succeeded);
        let mut tokens = Vec::new();
        for name in ["early", "first-taken-after-the-backup"] {
            let LockState::Held(guard, record) = lock(&new, name).acquire()? else { bail!("{name} is taken") };
            ensure!(guard.token() > highest && record.possible_holders.is_none(), "{record:?}");
            ensure!(new.txn(guard.apply(put("guarded", "")))?.succeeded);
            tokens.push(guard.token());
        }
        highest = tokens.into_iter().fold(highest, u64::max);
    }
    Ok(())
}
