//! The conformance checks that every backend of the store must pass. A check panics on failure.
//! Only tests depend on this crate.

use std::fmt;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::{Duration, Instant};
use tidegate_domain::{Millis, Mono};
use tidegate_store::{
    BLOB_MAX, Batch, BlobHash, Clock, Compare, Condition, OPS_MAX, Op, Store, StoreError, TXN_MAX, Txn, Urgency,
    VALUE_MAX, Watch, WatchEndedError,
};

/// A clock that advances only when a test moves it.
#[derive(Debug, Clone, Default)]
pub struct ManualClock(Arc<AtomicU64>);
impl ManualClock {
    pub fn advance(&self, time: Millis) {
        self.0.fetch_add(time.0 * 1_000_000, Ordering::SeqCst);
    }
    /// Returns the clock to inject.
    #[must_use]
    pub fn clock(&self) -> Clock {
        let time = Arc::clone(&self.0);
        Arc::new(move || Mono(time.load(Ordering::SeqCst)))
    }
}

/// Backend-specific controls for the checks.
pub trait ConformanceEnv {
    /// How long the effects of a change may take to become visible. Zero means before the call returns.
    fn timeout(&self) -> Duration;
    /// Compacts to the newest 32 revisions, for stores that do not compact by themselves.
    fn compact(&self);
}
impl ConformanceEnv for ManualClock {
    fn timeout(&self) -> Duration {
        Duration::ZERO
    }
    fn compact(&self) {}
}

pub type Check = fn(&dyn Store, &dyn ConformanceEnv);

/// All checks by name. Each needs an empty store with no other writers that keeps 16 to 64 revisions, by itself or
/// through [`ConformanceEnv::compact`].
pub const CHECKS: &[(&str, Check)] = &[
    ("revisions rise only with changes", revisions),
    ("a failed compare cancels the whole transaction", compares),
    ("exactly one racing writer wins", races),
    ("ranges are ordered prefixes", ranges),
    ("several keys are read at one revision", multi_key_reads),
    ("limits are refused and change nothing", limits),
    ("watches see every change once, in order", watches),
    ("a watch resumes where another ended", resumed),
    ("compacted history is reported", compaction),
    ("a slow reader is notified", lagging),
    ("blobs are found by content", blobs),
    ("a snapshot ignores later writes", snapshots),
];

#[track_caller]
fn must<T>(result: Result<T, StoreError>) -> T {
    match result {
        Ok(value) => value,
        Err(e) => fail(&e),
    }
}
#[track_caller]
fn fail(e: &dyn fmt::Display) -> ! {
    panic!("the store failed: {e}")
}
fn put(store: &dyn Store, key: &str, value: &str) -> u64 {
    must(store.txn(Txn::of(vec![Op::put(key, value)]))).revision
}

/// Polls until `condition` holds, within the backend's timeout.
#[track_caller]
fn eventually(env: &dyn ConformanceEnv, what: &str, mut condition: impl FnMut() -> bool) {
    let end = Instant::now() + env.timeout();
    while !condition() {
        assert!(Instant::now() < end, "{what}: not within {:?}", env.timeout());
        std::thread::yield_now();
    }
}
/// Waits for the watch's next batch.
#[track_caller]
fn next(watch: &mut Watch, env: &dyn ConformanceEnv) -> Result<Batch, WatchEndedError> {
    let mut result = Ok(None);
    eventually(env, "the watch yields a result", || {
        result = watch.try_next();
        result != Ok(None)
    });
    result.map(|batch| batch.unwrap_or_else(|| fail(&"the watch yielded nothing")))
}
/// Keys of a batch, each with the revision that wrote it.
type WatchedKeys = Vec<(String, Option<u64>)>;
#[track_caller]
fn next_keys(watch: &mut Watch, env: &dyn ConformanceEnv) -> (u64, WatchedKeys) {
    match next(watch, env) {
        Ok(batch) => (batch.revision, batch.changes.into_iter().map(|(k, row)| (k, row.map(|r| r.modified))).collect()),
        Err(e) => fail(&e),
    }
}

fn revisions(store: &dyn Store, _: &dyn ConformanceEnv) {
    let start = must(store.revision());
    let first = put(store, "a", "1");
    let second = put(store, "a", "2");
    assert!(start < first && first < second);
    let row = must(store.get("a"));
    let found = row.map(|r| (r.value, r.created, r.modified, r.version, r.lease));
    assert_eq!(found, Some((b"2".to_vec(), first, second, 2, None)));
    let nothing = must(store.txn(Txn::of(vec![Op::delete("b")])));
    assert_eq!((nothing.revision, nothing.succeeded), (second, true), "deleting a missing key changes nothing");
    let both = must(store.txn(Txn::of(vec![Op::delete("a"), Op::put("b", "3")])));
    assert_eq!(must(store.get("b")).map(|r| r.modified), Some(both.revision));
    assert_eq!(must(store.revision()), both.revision, "one transaction, one revision");
    assert_eq!(must(store.get("a")), None);
    let fourth = put(store, "a", "4");
    let again = must(store.get("a")).map(|r| (r.created, r.version));
    assert_eq!(again, Some((fourth, 1)), "a recreated key restarts at version 1");
}

fn compares(store: &dyn Store, _: &dyn ConformanceEnv) {
    let written = put(store, "head", "1");
    let cases = [
        (Condition::Absent, "head", false),
        (Condition::Absent, "none", true),
        (Condition::Present, "head", true),
        (Condition::Present, "none", false),
        (Condition::Modified(written), "head", true),
        (Condition::Modified(written + 1), "head", false),
        (Condition::Modified(0), "none", false),
        (Condition::Value(b"1".to_vec()), "head", true),
        (Condition::Value(b"2".to_vec()), "head", false),
        (Condition::Value(vec![]), "none", false),
    ];
    for (condition, key, expected) in cases {
        let before = must(store.revision());
        let label = format!("{condition:?} of `{key}`");
        let outcome = must(store.txn(Txn::of(vec![]).when(key, condition)));
        assert_eq!((outcome.succeeded, outcome.revision), (expected, before), "{label}");
    }
    let failing = Txn::of(vec![Op::put("x", "1"), Op::delete("head")])
        .when("head", Condition::Present)
        .when("head", Condition::Modified(written + 9));
    assert!(!must(store.txn(failing)).succeeded);
    assert_eq!(must(store.get("x")), None, "a failed transaction has no effect");
    assert!(must(store.get("head")).is_some());
}

fn races(store: &dyn Store, _: &dyn ConformanceEnv) {
    const WRITES_PER_THREAD: u64 = 8;
    let count = |row: Option<&tidegate_store::Row>| row.map_or(0, |r| r.value.len() as u64);
    let add_one = || loop {
        let row = must(store.get("count"));
        let condition = row.as_ref().map_or(Condition::Absent, |r| Condition::Modified(r.modified));
        let more = vec![b'+'; count(row.as_ref()) as usize + 1];
        if must(store.txn(Txn::of(vec![Op::put("count", more)]).when("count", condition))).succeeded {
            return;
        }
    };
    std::thread::scope(|scope| {
        for _ in 0..4 {
            scope.spawn(|| (0..WRITES_PER_THREAD).for_each(|_| add_one()));
        }
    });
    let row = must(store.get("count"));
    assert_eq!((count(row.as_ref()), row.map(|r| r.version)), (4 * WRITES_PER_THREAD, Some(4 * WRITES_PER_THREAD)));
}

fn ranges(store: &dyn Store, _: &dyn ConformanceEnv) {
    let mut last = 0;
    for key in ["b/2", "a/1", "b/10", "b", "c", "b/1", "b0"] {
        last = put(store, key, key);
    }
    let (revision, rows) = must(store.range("b/"));
    let keys: Vec<&str> = rows.iter().map(|(k, _)| k.as_str()).collect();
    assert_eq!((revision, keys), (last, vec!["b/1", "b/10", "b/2"]));
    assert_eq!(must(store.range("")).1.len(), 7);
    assert_eq!(must(store.range("zz")).1.len(), 0);
    for hundred in 0..6 {
        let ops = (0..OPS_MAX).map(|i| Op::put(format!("many/{:03}", hundred * OPS_MAX + i), "")).collect();
        must(store.txn(Txn::of(ops)));
    }
    let many: Vec<String> = must(store.range("many/")).1.into_iter().map(|(k, _)| k).collect();
    assert_eq!(many, (0..6 * OPS_MAX).map(|i| format!("many/{i:03}")).collect::<Vec<_>>(), "more than one page");
}

fn multi_key_reads(store: &dyn Store, _: &dyn ConformanceEnv) {
    const ROUNDS: usize = 200;
    must(store.txn(Txn::of(vec![Op::put("a", "0"), Op::put("b", "0")])));
    let written = must(store.get("a"));
    assert_eq!(must(store.get_all(&["b", "none", "a"])), [written.clone(), None, written]);
    assert_eq!(must(store.get_all(&[])), []);
    let many = vec!["a"; OPS_MAX + 1];
    assert!(matches!(store.get_all(&many), Err(StoreError::Invalid { .. })));
    assert_eq!(must(store.get_all(&many[1..])).len(), OPS_MAX);
    // Both keys are written atomically, so a reader never sees them differ.
    std::thread::scope(|scope| {
        let writer = scope.spawn(|| {
            for n in 0..ROUNDS {
                let value = n.to_string();
                must(store.txn(Txn::of(vec![Op::put("a", value.clone()), Op::put("b", value)])));
            }
        });
        while !writer.is_finished() {
            let rows = must(store.get_all(&["a", "b"]));
            assert_eq!(rows[0], rows[1]);
        }
    });
}

fn limits(store: &dyn Store, _: &dyn ConformanceEnv) {
    put(store, "a", "1");
    let many = (0..=OPS_MAX).map(|i| Op::put(format!("k{i}"), "")).collect();
    let large_values =
        |values: usize| (0..values).map(|i| Op::put(format!("k{i:02}"), vec![0; VALUE_MAX - 3])).collect();
    let values_per_txn = TXN_MAX / VALUE_MAX;
    let cases = vec![
        Txn::of(many),
        Txn::of(vec![Op::put("k", ""), Op::delete("k")]),
        Txn::of(vec![Op::put("", "x")]),
        Txn::of(vec![Op::put("k".repeat(600), "x")]),
        Txn::of(vec![Op::put("k", vec![0; VALUE_MAX + 1])]),
        Txn::of(large_values(values_per_txn + 1)),
    ];
    for txn in cases {
        let Err(e) = store.txn(txn.clone()) else {
            fail(&format!("accepted an invalid transaction of {} operations", txn.ops.len()))
        };
        assert!(matches!(e, StoreError::Invalid { .. }) && !e.retry(), "{e}");
    }
    assert!(must(store.txn(Txn::of(large_values(values_per_txn)))).succeeded);
    let full: Vec<Op> = (0..OPS_MAX).map(|i| Op::put(format!("k{i}"), "")).collect();
    let conditions = (0..OPS_MAX).fold(Txn::of(full), |t, i| t.when(format!("none{i}"), Condition::Absent));
    let last = must(store.txn(conditions));
    assert!(last.succeeded);
    assert!(store.put_blob(&vec![0; BLOB_MAX + 1], Urgency::Ordinary).is_err());
    assert_eq!(must(store.revision()), last.revision);
}

fn watches(store: &dyn Store, env: &dyn ConformanceEnv) {
    let first = put(store, "p/1", "a");
    put(store, "q/1", "b");
    let mut watch = must(store.watch("p/", first));
    let ops = vec![Op::put("p/2", "c"), Op::put("q/2", "d"), Op::delete("p/1")];
    let third = must(store.txn(Txn::of(ops))).revision;
    put(store, "q/3", "e");
    let fifth = put(store, "p/3", "f");
    assert_eq!(next_keys(&mut watch, env), (first, vec![("p/1".to_owned(), Some(first))]));
    assert_eq!(next_keys(&mut watch, env), (third, vec![("p/2".to_owned(), Some(third)), ("p/1".to_owned(), None)]));
    assert_eq!(next_keys(&mut watch, env), (fifth, vec![("p/3".to_owned(), Some(fifth))]));
    assert_eq!(watch.try_next(), Ok(None));
    let mut later = must(store.watch("", fifth + 2));
    put(store, "a", "6");
    let seventh = put(store, "a", "7");
    assert_eq!(next_keys(&mut later, env).0, seventh, "the watch skips revisions before the requested one");
}

fn resumed(store: &dyn Store, env: &dyn ConformanceEnv) {
    let first = put(store, "a", "1");
    let mut watch = must(store.watch("", first));
    assert_eq!(next_keys(&mut watch, env).0, first);
    drop(watch);
    let missed: Vec<u64> = (0..5).map(|i| put(store, "a", &i.to_string())).collect();
    let (at, rows) = must(store.range(""));
    assert_eq!((Some(&at), rows.len()), (missed.last(), 1));
    let mut resumed_watch = must(store.watch("", first + 1));
    let mut after = must(store.watch("", at + 1));
    let next = put(store, "b", "");
    for revision in missed.into_iter().chain([next]) {
        assert_eq!(next_keys(&mut resumed_watch, env).0, revision);
    }
    assert_eq!(next_keys(&mut after, env).0, next, "a watch that starts after a range read misses nothing");
}

fn compaction(store: &dyn Store, env: &dyn ConformanceEnv) {
    let written: Vec<u64> = (0..70).map(|i| put(store, "a", &i.to_string())).collect();
    env.compact();
    let Err(StoreError::Compacted { oldest }) = store.watch("", written[0]) else { fail(&"history is not bounded") };
    assert!(oldest > written[0] && oldest <= written[54], "oldest is {oldest} of {written:?}");
    let mut watch = must(store.watch("", oldest));
    for revision in written.iter().filter(|r| **r >= oldest) {
        assert_eq!(next_keys(&mut watch, env).0, *revision);
    }
    assert_eq!(watch.try_next(), Ok(None));
    assert_eq!(store.watch("", oldest - 1).err(), Some(StoreError::Compacted { oldest }));
}

fn lagging(store: &dyn Store, env: &dyn ConformanceEnv) {
    let first = put(store, "a", "x");
    let mut watch = must(store.watch("", first));
    // More than any backend queues.
    let mut written = vec![first];
    while written.len() < 1200 {
        written.push(put(store, "a", "x"));
    }
    let mut reads = 0;
    let end = loop {
        match next(&mut watch, env) {
            Ok(batch) => {
                assert_eq!(batch.revision, written[reads], "no gap before the end");
                reads += 1;
                // Over a network, events may arrive slowly enough that the reader never lags.
                if reads == written.len() && !env.timeout().is_zero() {
                    return;
                }
            }
            Err(end) => break end,
        }
    };
    assert_eq!(end, WatchEndedError::Lagged);
    assert!(reads < written.len());
}

fn blobs(store: &dyn Store, env: &dyn ConformanceEnv) {
    let mut watch = must(store.watch("", must(store.revision()) + 1));
    let large = vec![7; BLOB_MAX];
    let hash = must(store.put_blob(&large, Urgency::Ordinary));
    assert_eq!(must(store.put_blob(&large, Urgency::Safety)), hash);
    assert_eq!(must(store.get_blob(hash)), Some(large));
    let other = must(store.put_blob(b"other", Urgency::Ordinary));
    assert_ne!(other, hash);
    let snapshot = must(store.snapshot());
    let low = hash.min(other);
    let high = hash.max(other);
    assert_eq!(must(snapshot.blob_hashes(None, 1)), [low]);
    assert_eq!(must(snapshot.blob_hashes(Some(low), 9)), [high]);
    let when = |condition| [Compare { key: "a".to_owned(), condition }];
    assert_eq!(must(store.remove_blobs(&[hash], &when(Condition::Present))), 0, "a failed compare removes nothing");
    assert_eq!(must(store.remove_blobs(&[hash, hash], &when(Condition::Absent))), 1);
    assert_eq!(must(store.get_blob(hash)), None);
    assert_eq!(must(store.get_blob(other)), Some(b"other".to_vec()));
    let more = [b"one".to_vec(), b"other".to_vec(), vec![8; BLOB_MAX]].map(|bytes| (BlobHash::of(&bytes), bytes));
    must(store.put_blobs(&more, Urgency::Ordinary));
    let names = [more[2].0, hash, more[0].0, more[2].0];
    let found = [Some(more[2].1.clone()), None, Some(more[0].1.clone()), Some(more[2].1.clone())];
    assert!(must(store.get_blobs(&names)) == found, "blobs are returned in the requested order");
    must(store.remove_blobs(&[more[2].0], &[]));
    assert_eq!(must(store.get_blobs(&[more[2].0])), [None], "a removed blob is gone even after it was read");
    assert_eq!(must(store.range("")).1, vec![], "blobs are not keys");
    let key = put(store, "a", "");
    assert_eq!(next_keys(&mut watch, env).0, key);
}

fn snapshots(store: &dyn Store, _: &dyn ConformanceEnv) {
    for n in 0..300 {
        put(store, &format!("k/{n:03}"), "old");
    }
    let mut hashes: Vec<_> = (0..5_u8).map(|n| must(store.put_blob(&[n], Urgency::Ordinary))).collect();
    hashes.sort();
    let snapshot = must(store.snapshot());
    assert_eq!(snapshot.revision(), must(store.revision()));
    must(store.txn(Txn::of(vec![Op::put("k/000", "new"), Op::delete("k/001"), Op::put("later", "")])));
    must(store.put_blob(b"later", Urgency::Ordinary));
    let mut keys = Vec::new();
    let mut after = String::new();
    loop {
        let page = must(snapshot.rows(&after, 128));
        assert!(page.len() <= 128 && page.iter().all(|(_, row)| row.value == b"old"));
        let Some((last, _)) = page.last() else { break };
        after.clone_from(last);
        keys.extend(page.into_iter().map(|(key, _)| key));
    }
    assert_eq!(keys, (0..300).map(|n| format!("k/{n:03}")).collect::<Vec<_>>());
    let first: Vec<BlobHash> = must(snapshot.blobs(None, 3)).into_iter().map(|(hash, _)| hash).collect();
    let rest: Vec<BlobHash> =
        must(snapshot.blobs(first.last().copied(), 100)).into_iter().map(|(hash, _)| hash).collect();
    assert_eq!([first, rest].concat(), hashes);
}
