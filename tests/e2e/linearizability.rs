//! Linearizability checker for compare-and-set and read histories on a single key, using the Wing-Gong-Lowe algorithm.
//! It is independent of the store's backend.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Mutex, PoisonError};
use todc_utils::{Action, History, Specification, WGLChecker};

/// A key's value: absent, or a number that is written only once.
pub(crate) type Value = Option<u64>;

/// Result of a call.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum CallResult {
    /// The call was issued. Its result is recorded with the response.
    Pending,
    /// A read that returned this value.
    Read(Value),
    /// A compare-and-set from the first value to the second, and whether it succeeded.
    Swap(Value, u64, bool),
    /// A compare-and-set with an unknown outcome.
    Indeterminate(Value, u64),
    /// The call definitely had no effect.
    NoEffect,
}

/// Models a key as the set of values it may hold. After a lost response there are several, until the next read.
struct Key;
impl Specification for Key {
    type State = BTreeSet<Value>;
    type Operation = CallResult;

    fn init() -> Self::State {
        BTreeSet::from([None])
    }

    fn apply(done: &CallResult, possible: &Self::State) -> (bool, Self::State) {
        let next = match done {
            CallResult::Pending => return (false, possible.clone()),
            CallResult::NoEffect => possible.clone(),
            CallResult::Read(value) => possible.iter().copied().filter(|v| v == value).collect(),
            CallResult::Swap(from, to, true) => possible.iter().filter(|v| *v == from).map(|_| Some(*to)).collect(),
            CallResult::Swap(from, _, false) => possible.iter().copied().filter(|v| v != from).collect(),
            CallResult::Indeterminate(from, to) => {
                let written = possible.iter().filter(|v| *v == from).map(|_| Some(*to));
                possible.iter().copied().chain(written).collect()
            }
        };
        (!next.is_empty(), next)
    }
}

/// One key's calls and responses in observed order, each with its process.
pub(crate) type KeyHistory = Vec<(usize, Action<CallResult>)>;

/// The calls of all clients, by key.
#[derive(Debug, Default)]
pub(crate) struct HistoryRecorder(Mutex<BTreeMap<String, KeyHistory>>);

impl HistoryRecorder {
    fn note(&self, key: &str, process: usize, action: Action<CallResult>) {
        let mut all = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        all.entry(key.to_owned()).or_default().push((process, action));
    }
    /// Records a call. Must precede sending it.
    pub(crate) fn invoke(&self, key: &str, process: usize) {
        self.note(key, process, Action::Call(CallResult::Pending));
    }
    /// Records a result, once the response has arrived or the call can no longer take effect.
    pub(crate) fn complete(&self, key: &str, process: usize, done: CallResult) {
        self.note(key, process, Action::Response(done));
    }
    pub(crate) fn end(self) -> BTreeMap<String, KeyHistory> {
        self.0.into_inner().unwrap_or_else(PoisonError::into_inner)
    }
}

/// Whether there is an order in which each call takes effect at one instant between its invocation and its response.
pub(crate) fn is_linearizable(history: &KeyHistory) -> bool {
    history.is_empty() || WGLChecker::<Key>::is_linearizable(History::from_actions(history.clone()))
}

/// Mutates the history to drop an acknowledged write that was later read, as if the store had lost it. Returns `None`
/// if there is no such write.
pub(crate) fn with_a_lost_write(history: &KeyHistory) -> Option<KeyHistory> {
    let was_read = |value: u64| history.iter().any(|(_, a)| *a == Action::Response(CallResult::Read(Some(value))));
    let lost = |(_, a): &(usize, Action<CallResult>)| matches!(a, Action::Response(CallResult::Swap(_, to, true)) if was_read(*to));
    let at = history.iter().position(lost)?;
    let mut broken = history.clone();
    broken[at].1 = Action::Response(CallResult::NoEffect);
    Some(broken)
}

/// Mutates the history so that one read returns a stale value, as a deposed leader might.
pub(crate) fn with_a_stale_read(history: &KeyHistory) -> Option<KeyHistory> {
    let reads = history.iter().enumerate().filter_map(|(at, (_, a))| match a {
        Action::Response(CallResult::Read(value)) => Some((at, *value)),
        Action::Response(_) | Action::Call(_) => None,
    });
    let reads: Vec<(usize, Value)> = reads.collect();
    let (last, old) = (reads.last()?, reads.first()?);
    let mut broken = history.clone();
    broken[last.0].1 = Action::Response(CallResult::Read(old.1));
    (last.1 != old.1).then_some(broken)
}

#[test]
fn checker_rejects_non_linearizable_histories() {
    use Action::{Call, Response};
    use CallResult::{Indeterminate, NoEffect, Pending, Read, Swap};
    let one = |process, done| [(process, Call(Pending)), (process, Response(done))];
    let row = |all: &[CallResult]| -> KeyHistory { all.iter().flat_map(|done| one(0, *done)).collect() };
    let first = Swap(None, 1, true);
    for (all, expected) in [
        (vec![Read(None), first, Read(Some(1)), Swap(None, 2, false), Swap(Some(1), 3, true), Read(Some(3))], true),
        (vec![first, Read(None)], false),
        (vec![first, Swap(None, 2, true)], false),
        (vec![first, Swap(Some(1), 2, false)], false),
        (vec![first, Indeterminate(Some(1), 2), Read(Some(2)), Read(Some(2))], true),
        (vec![first, Indeterminate(Some(1), 2), Read(Some(1)), Read(Some(1))], true),
        // The first read after an indeterminate write settles its outcome. Later reads must agree.
        (vec![first, Indeterminate(Some(1), 2), Read(Some(1)), Read(Some(2))], false),
        (vec![first, Indeterminate(Some(1), 2), Read(Some(2)), Read(Some(1))], false),
        (vec![first, NoEffect, Read(Some(1))], true),
    ] {
        assert_eq!(is_linearizable(&row(&all)), expected, "{all:?}");
    }
    // Two concurrent calls may take effect in either order, but not in both.
    let both = |reads: [u64; 2]| -> KeyHistory {
        let mut history = one(0, first).to_vec();
        history.extend([(1, Call(Pending)), (2, Call(Pending))]);
        history.extend([(1, Response(Swap(Some(1), 2, true))), (2, Response(Swap(Some(2), 3, true)))]);
        history.extend(reads.iter().flat_map(|value| one(0, Read(Some(*value)))));
        history
    };
    assert!(is_linearizable(&both([3, 3])) && !is_linearizable(&both([3, 2])) && !is_linearizable(&both([2, 2])));
    let valid = both([3, 3]);
    assert!(with_a_lost_write(&valid).is_some_and(|broken| !is_linearizable(&broken)));
}
