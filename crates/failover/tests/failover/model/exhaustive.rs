//! Searches that take minutes and gigabytes. Run `cargo xtask test --suite models` when the failover rules change.

use super::mutations::Mutation::{ConfirmationsOpen, NothingIsSealed, RoutesFromDisk, SessionsOutlive};
use super::world::{Bounds, Restores};
use super::{
    ALL_AT_ONCE, Counterexample, EMPTIED_DISK, NO_CONFIRMATIONS, PROXY, RESTORED_DISK, THREE, TWO,
    assert_counterexamples, assert_nothing_is_lost, assert_properties, broken, run,
};
use std::sync::{Mutex, MutexGuard, PoisonError};

/// `cargo test` starts a test on every core. These take turns, because together they could exhaust the memory.
fn reserve_memory() -> MutexGuard<'static, ()> {
    static MEMORY: Mutex<()> = Mutex::new(());
    MEMORY.lock().unwrap_or_else(PoisonError::into_inner)
}

#[test]
fn replaced_disk_of_three_members_loses_no_acknowledged_write() {
    let _memory = reserve_memory();
    assert_nothing_is_lost(&[
        ("three, a restored disk", Bounds { nodes: 3, ..RESTORED_DISK }),
        ("three, an emptied disk", Bounds { nodes: 3, confirmations: false, ..EMPTIED_DISK }),
    ]);
}

#[test]
fn wider_bounds_keep_the_properties() {
    let _memory = reserve_memory();
    assert_properties(&[
        ("three, a crash", Bounds { crashes: 1, ..THREE }),
        ("three, two failovers", Bounds { epoch_max: 3, confirmations: false, ..THREE }),
        ("three, a member joins or leaves, a write", Bounds { membership_changes: 1, ..THREE }),
        ("two coordinators, a crash", Bounds { coordinators: 2, crashes: 1, ..TWO }),
        ("two failovers, a crash", Bounds { epoch_max: 3, crashes: 1, ..TWO }),
        ("a restore, a write", Bounds { restores: Restores::Once, ..TWO }),
        (
            "a restore, two coordinators",
            Bounds { restores: Restores::Once, coordinators: 2, writes: 0, confirmations: false, ..TWO },
        ),
        ("proxies, a crash", Bounds { crashes: 1, ..PROXY }),
    ]);
}

/// With confirmations, these bounds have over 30 million states, so only the first of those are searched.
#[test]
fn restore_after_a_member_joined_keeps_the_properties() {
    let _memory = reserve_memory();
    let joined = Bounds { restores: Restores::Once, membership_changes: 1, writes: 0, ..THREE };
    assert_properties(&[("a restore after a member joined", Bounds { confirmations: false, ..joined })]);
    let outcome = run("the same, with confirmations", &joined, 2_000_000);
    assert!(outcome.violation.is_none());
}

#[test]
fn all_at_once_keeps_the_properties_in_the_first_states() {
    let _memory = reserve_memory();
    let outcome = run("three, two coordinators, a crash, a restore", &ALL_AT_ONCE, 2_000_000);
    assert!(outcome.violation.is_none());
}

/// Counterexamples whose shortest trace is long.
const DEEP_COUNTEREXAMPLES: &[Counterexample] = &[
    broken("1 the lease is waited out, but no member is sealed", "LOST", &[NothingIsSealed], THREE),
    broken("6 confirmations open a gate", "G", &[ConfirmationsOpen], Bounds { epoch_max: 3, writes: 0, ..THREE }),
    broken("11 a session outlives its epoch", "LOST", &[SessionsOutlive], Bounds { epoch_max: 3, ..NO_CONFIRMATIONS }),
    broken("19 a proxy's route comes from its disk", "I1c", &[RoutesFromDisk], Bounds { crashes: 1, ..PROXY }),
];

#[test]
fn disabling_a_rule_with_a_deep_counterexample_violates_a_property() {
    let _memory = reserve_memory();
    assert_counterexamples(DEEP_COUNTEREXAMPLES);
}
