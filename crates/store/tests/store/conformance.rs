//! Runs the conformance checks on each backend, and compares the backends on random histories.

use proptest::prelude::*;
use std::sync::Arc;
use tidegate_domain::Millis;
use tidegate_store::{Condition, Embedded, Memory, Op, Options, Store, Txn, Urgency, off_runtime};
use tidegate_store_conformance::{CHECKS, ManualClock};

fn options() -> Options {
    Options { reserve_bytes: 4096, history_revisions: 32, ..Options::default() }
}

fn open(dir: &tempfile::TempDir, clock: &ManualClock) -> Embedded {
    Embedded::open(&dir.path().join("store"), options(), clock.clock()).unwrap()
}

#[test]
fn memory_conforms() {
    for (name, check) in CHECKS {
        println!("{name}");
        let clock = ManualClock::default();
        check(&Memory::new(32), &clock);
    }
}

#[test]
fn embedded_conforms() {
    for (name, check) in CHECKS {
        println!("{name}");
        let (dir, clock) = (tempfile::tempdir().unwrap(), ManualClock::default());
        check(&open(&dir, &clock), &clock);
    }
}

#[test]
fn unshared_store_numbers_revisions_from_one() {
    let (dir, clock) = (tempfile::tempdir().unwrap(), ManualClock::default());
    let stores: [&dyn Store; 2] = [&open(&dir, &clock), &Memory::new(8)];
    for store in stores {
        assert_eq!(store.revision().unwrap(), 0);
        store.put_blob(b"body", Urgency::Ordinary).unwrap();
        assert_eq!(store.txn(Txn::of(vec![Op::put("a", "1")])).unwrap().revision, 1);
        assert_eq!(store.revision().unwrap(), 1);
    }
}

#[test]
fn writes_survive_a_restart() {
    let (dir, clock) = (tempfile::tempdir().unwrap(), ManualClock::default());
    let store = open(&dir, &clock);
    store.txn(Txn::of(vec![Op::put("b", "x"), Op::put("a", "1")])).unwrap();
    let blob = store.put_blob(b"body", Urgency::Ordinary).unwrap();
    drop(store);
    let store = open(&dir, &clock);
    assert_eq!(store.revision().unwrap(), 1);
    assert_eq!(store.get_blob(blob).unwrap(), Some(b"body".to_vec()));
    assert_eq!(store.watch("", 1).unwrap().try_next().unwrap().unwrap().changes.len(), 2, "history outlives a restart");
    assert!(store.get("a").unwrap().is_some());
}

#[test]
fn off_runtime_runs_blocking_calls() {
    let runtime = tokio::runtime::Builder::new_current_thread().build().unwrap();
    let store: Arc<dyn Store> = Arc::new(Memory::new(8));
    let done = runtime.block_on(off_runtime(Arc::clone(&store), |s| s.txn(Txn::of(vec![Op::put("a", "1")]))));
    assert_eq!(done.unwrap().revision, 1);
}

#[derive(Debug, Clone)]
enum Step {
    Txn(Txn),
    AdvanceClock(u64),
    Range(String),
}

fn step() -> impl Strategy<Value = Step> {
    let key = prop::sample::select(vec!["a", "a/1", "a/2", "b", "b/1"]);
    let op = (key.clone(), prop::option::weighted(0.7, 0_u8..4)).prop_map(|(key, value)| match value {
        None => Op::delete(key),
        Some(value) => Op::put(key, [value]),
    });
    let condition = prop_oneof![
        Just(Condition::Absent),
        Just(Condition::Present),
        (0_u64..20).prop_map(Condition::Modified),
        (0_u8..4).prop_map(|v| Condition::Value(vec![v])),
    ];
    let txn = (prop::collection::vec(op, 0..4), prop::option::weighted(0.3, (key.clone(), condition)));
    prop_oneof![
        6 => txn.prop_map(|(ops, when)| match when {
            None => Step::Txn(Txn::of(ops)),
            Some((key, condition)) => Step::Txn(Txn::of(ops).when(key, condition)),
        }),
        1 => (1_u64..900).prop_map(Step::AdvanceClock),
        1 => key.prop_map(|k| Step::Range(k.into())),
    ]
}

/// Runs one step and returns its observable result.
fn run_step(store: &dyn Store, step: &Step) -> String {
    match step {
        Step::Txn(txn) => format!("{:?}", store.txn(txn.clone())),
        Step::AdvanceClock(_) => format!("{:?}", store.revision()),
        Step::Range(prefix) => format!("{:?}", store.range(prefix)),
    }
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(48))]
    #[test]
    fn embedded_matches_the_model(steps in prop::collection::vec(step(), 1..40)) {
        let (dir, clock) = (tempfile::tempdir().unwrap(), ManualClock::default());
        let model = Memory::new(8);
        let options = Options { history_revisions: 8, ..options() };
        let store = Embedded::open(&dir.path().join("store"), options, clock.clock()).unwrap();
        for step in &steps {
            if let Step::AdvanceClock(time) = step {
                clock.advance(Millis(*time));
            }
            prop_assert_eq!(run_step(&store, step), run_step(&model, step));
        }
        for from in 1..50 {
            let drain = |s: &dyn Store| match s.watch("", from) {
                Err(e) => vec![format!("{e}")],
                Ok(mut w) => std::iter::from_fn(|| w.try_next().unwrap()).map(|b| format!("{b:?}")).collect(),
            };
            prop_assert_eq!(drain(&store), drain(&model));
        }
    }
}
