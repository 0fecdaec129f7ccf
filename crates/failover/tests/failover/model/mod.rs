//! A bounded model checker that explores every order of events over the production failover and agent state machines.
//!
//! Properties:
//! - **G**: two gates are never open at once.
//! - **I1a**: no gate forwards under an epoch after one did under a newer epoch.
//! - **I1c**: a commit made under an epoch after a newer epoch's commit is never acknowledged.
//! - **LOST**: with synchronous replication, the latest primary has every acknowledged write.
//! - **I2**: no two members open a gate under the same epoch.
//! - From every state, a primary can serve again.
//!
//! `cargo test -p tidegate-failover --test failover model -- --nocapture --skip exhaustive::` prints the bounds and the
//! shortest trace to each violation. The module `exhaustive` searches wider bounds and longer traces.
//!
//! The default bounds are one coordinator, one failover, one synchronous write and no crash. A lease lasts two steps of
//! the model's clock, and any message may be late or lost. Lag and the watchdog are left to the simulator.

mod disks;
mod events;
mod exhaustive;
mod mutations;
mod search;
mod world;

use disks::DiskFault;
use mutations::Mutation::{self, *};
use search::{Outcome, search, walk};
use std::time::Instant;
use world::{Bounds, Restores, World};

/// Two members, one failover and one synchronous write.
const TWO: Bounds = Bounds {
    nodes: 2,
    coordinators: 1,
    epoch_max: 2,
    crashes: 0,
    writes: 1,
    quorum: 1,
    membership_changes: 0,
    restores: Restores::Never,
    disk_fault: None,
    disconnections: 0,
    confirmations: true,
    proxy: false,
    switchovers: false,
    mutations: &[],
};
const THREE: Bounds = Bounds { nodes: 3, ..TWO };
/// A database without a gate, with asynchronous replication.
const PROXY: Bounds = Bounds { proxy: true, writes: 2, quorum: 0, confirmations: false, ..TWO };

fn run(name: &str, bounds: &Bounds, max_states: usize) -> Outcome {
    #[allow(clippy::disallowed_methods, reason = "the clock only measures how long the search took")]
    let begun = Instant::now();
    let outcome = search(bounds, max_states);
    let Outcome { states, depth, complete, .. } = outcome;
    let all = if complete { "all" } else { "the first" };
    eprintln!("{name}: {all} {states} states, depth {depth}, {:.1} s", begun.elapsed().as_secs_f32());
    if let Some(violation) = &outcome.violation {
        eprintln!("  {}{}", violation.property, violation.trace);
    }
    outcome
}

fn assert_properties(all: &[(&str, Bounds)]) {
    for (name, bounds) in all {
        let outcome = run(name, bounds, 30_000_000);
        assert!(outcome.violation.is_none(), "{name}: {}", outcome.violation.unwrap().trace);
        assert!(outcome.complete, "{name}: the bounds are too wide");
        assert_eq!(outcome.stuck, None, "{name}: no primary can ever serve again");
    }
}

#[test]
fn two_members_keep_the_properties() {
    assert_properties(&[
        ("a crash", Bounds { crashes: 1, ..TWO }),
        ("two coordinators", Bounds { coordinators: 2, ..TWO }),
        ("two failovers", Bounds { epoch_max: 3, ..TWO }),
        ("two asynchronous writes", Bounds { writes: 2, quorum: 0, ..TWO }),
        ("a restore", Bounds { restores: Restores::Once, writes: 0, ..TWO }),
        ("a switchover, asynchronous writes", Bounds { switchovers: true, quorum: 0, ..TWO }),
        ("proxies instead of a gate", PROXY),
    ]);
}

#[test]
fn three_members_keep_the_properties() {
    assert_properties(&[
        ("three members", THREE),
        ("two membership changes", Bounds { membership_changes: 2, writes: 0, ..THREE }),
    ]);
}

const RESTORED_DISK: Bounds = Bounds { disk_fault: Some(DiskFault::Restored), confirmations: false, ..TWO };
const DEPARTURE: Bounds = Bounds { disconnections: 1, ..RESTORED_DISK };
const EMPTIED_DISK: Bounds = Bounds { disk_fault: Some(DiskFault::Emptied), ..TWO };

/// A replaced disk may have held the last copy of a write, and the database must then stay blocked. So these searches
/// do not require that a primary can serve again.
fn assert_nothing_is_lost(all: &[(&str, Bounds)]) {
    for (name, bounds) in all {
        let outcome = run(name, bounds, 30_000_000);
        assert!(outcome.violation.is_none(), "{name}: {}", outcome.violation.unwrap().trace);
        assert!(outcome.complete, "{name}: the bounds are too wide");
        let has_failed_over = |w: &World| w.replaced.is_some() && w.opened[2].is_some();
        assert!(walk(bounds, 500, has_failed_over).is_ok_and(|count| count > 0), "{name}: no failover completes");
    }
}

#[test]
fn replaced_disk_loses_no_acknowledged_write() {
    assert_nothing_is_lost(&[("a restored disk and a disconnection", DEPARTURE), ("an emptied disk", EMPTIED_DISK)]);
}

/// Three members, two coordinators, a crash and a restore in one run.
const ALL_AT_ONCE: Bounds = Bounds { coordinators: 2, crashes: 1, restores: Restores::Once, ..THREE };

/// With these bounds, breadth-first search stops before a failover after a restore can complete. Random walks reach
/// that depth, but prove nothing about the paths that they do not take.
#[test]
fn all_at_once_keeps_the_properties_on_long_walks() {
    let is_recovered = |w: &World| w.crashes == 0 && w.record.stamp.incarnation.0 > 1 && w.record.primary.is_some();
    let recovered = walk(&ALL_AT_ONCE, WALKS, is_recovered).unwrap_or_else(|v| panic!("{}{}", v.property, v.trace));
    eprintln!("{recovered} of {WALKS} walks end with a new primary after a crash and a restore");
    assert!(recovered > WALKS / 10);
    assert!(walk(&Bounds { mutations: &[RestoreUnnoticed], ..ALL_AT_ONCE }, WALKS, is_recovered).is_err());
}

const WALKS: usize = 5000;

/// A property that fails when some rules are disabled.
struct Counterexample {
    description: &'static str,
    violates: &'static str,
    mutations: &'static [Mutation],
    /// Bounds within which the shortest counterexample is found quickly.
    bounds: Bounds,
}

const fn broken(
    description: &'static str,
    violates: &'static str,
    mutations: &'static [Mutation],
    bounds: Bounds,
) -> Counterexample {
    Counterexample { description, violates, mutations, bounds }
}

const NO_WRITE: Bounds = Bounds { writes: 0, ..TWO };
const NO_CONFIRMATIONS: Bounds = Bounds { confirmations: false, ..THREE };
const RESTORE: Bounds = Bounds { restores: Restores::Once, writes: 0, ..TWO };

/// Numbered in the order in which they were first found. Where several mutations are listed, any one of their rules
/// alone prevents the violation.
const COUNTEREXAMPLES: &[Counterexample] = &[
    broken("2 a promise is ignored on promotion", "G", &[NothingIsSealed, PromisesAreBroken], NO_WRITE),
    broken("3 a restarted agent forgets its promise", "G", &[RestartForgetsPromise], Bounds { crashes: 1, ..NO_WRITE }),
    broken("4 a lease runs from the response", "G", &[LeaseFromReceipt], NO_WRITE),
    broken("4 a confirmation runs from its receipt", "G", &[ConfirmedFromReceipt], NO_WRITE),
    broken("5 a wait shorter than the lease", "G", &[ShortWait], NO_WRITE),
    broken("5 a promise shorter than the lease it supports", "G", &[ShortPromise], NO_WRITE),
    broken(
        "7 a candidate that the primary never acknowledged",
        "G",
        &[UnacknowledgedMaySucceed],
        Bounds { membership_changes: 1, writes: 0, quorum: 0, ..THREE },
    ),
    broken(
        "8 a member removed without the primary",
        "LOST",
        &[RemovedAtOnce],
        Bounds { membership_changes: 2, ..NO_CONFIRMATIONS },
    ),
    broken("9 only the candidate is read", "LOST", &[OnlyCandidateIsRead], NO_CONFIRMATIONS),
    broken("10 no lease check before the reply", "I1c", &[RelayedBlindly], Bounds { writes: 2, quorum: 0, ..TWO }),
    broken("10 no lease check before the reply, with standbys", "LOST", &[RelayedBlindly], NO_CONFIRMATIONS),
    broken("12 a wait is inherited", "G", &[WaitIsInherited], Bounds { coordinators: 2, ..NO_WRITE }),
    broken(
        "13 a promotion opens the gate",
        "G",
        &[PromotionOpens],
        Bounds { epoch_max: 3, writes: 0, ..NO_CONFIRMATIONS },
    ),
    broken(
        "14 a crashed candidate starts as primary",
        "G",
        &[CandidatesRestart, NothingIsSealed],
        Bounds { crashes: 1, ..NO_WRITE },
    ),
    broken("15 a restore goes unnoticed", "G", &[RestoreUnnoticed], RESTORE),
    broken(
        "16 only some members are queried after a restore",
        "G",
        &[UnreachableAreIgnored],
        Bounds { confirmations: false, ..RESTORE },
    ),
    broken(
        "17 a stop of the restored record's primary counts as a fence",
        "G",
        &[RestoredPrimaryCounts],
        Bounds { confirmations: false, ..RESTORE },
    ),
    broken(
        "18 a wait outlives a restore",
        "I2",
        &[RestoreUnnoticed],
        Bounds { restores: Restores::WhileFencing, coordinators: 2, confirmations: false, ..RESTORE },
    ),
    broken("19 a proxy confirms before it cuts", "I1c", &[ConfirmedBeforeCut], PROXY),
    broken("20 a standby is restored from a backup", "LOST", &[OldCopyIsRead], RESTORED_DISK),
    broken("21 a restored primary reuses WAL positions", "LOST", &[OldPrimaryStarts], RESTORED_DISK),
    broken("22 a candidate is restored after its election", "LOST", &[OldCandidateStarts], RESTORED_DISK),
    broken("23 a departed standby returns and is restored", "LOST", &[DepartedCounts], DEPARTURE),
];

#[test]
fn disabling_any_rule_violates_a_property() {
    assert_counterexamples(COUNTEREXAMPLES);
}

fn assert_counterexamples(rules: &[Counterexample]) {
    for Counterexample { description, violates, mutations, bounds } in rules {
        let outcome = run(description, &Bounds { mutations, ..bounds.clone() }, 3_000_000);
        let property = outcome.violation.map(|violation| violation.property);
        assert_eq!(property, Some(*violates), "{description}");
    }
}
