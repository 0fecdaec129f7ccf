//! Many seeds, a mutation for each checker, and scenarios that would take days or luck with real components.

use super::check::{Mutation, Rule};
use super::controller::{ControllerAction, CrashPoint, Trap};
use super::scenario::DbFaultKind;
use super::world::{World, id};
use super::{Outcome, Report, Scenario, run, run_all};
use crate::units::SECOND;
use std::collections::BTreeSet;
use tidegate_domain::{DatabaseRecord, Epoch, MemberSet};
use tidegate_failover::core::{FailoverTrigger, TRANSITIONS};

const SHIPPED: &str = include_str!("../../scenarios/databases/promotion.yaml");
const SYNC: &str = "{ members: 3, writesWaitFor: 1, controllers: 1 }";
const ASYNC: &str = "{ members: 3, writesWaitFor: 0, controllers: 1 }";
const TWO_CONTROLLERS: &str = "{ members: 3, writesWaitFor: 1, controllers: 2 }";
const KILLED: &str = "{ at: 30s, lasts: 40s, what: kill, of: primary }";
const GONE: &str = "{ at: 30s, what: kill, of: primary }";
const SWITCHOVER: &str = "{ at: 30s, lasts: 10s, what: switchover, of: standby }";

fn scenario_with(shape: &str, faults: &[&str]) -> Scenario {
    let faults = faults.join(", ");
    let spec =
        format!("about: a, shapes: [{shape}], delay: 1ms..5ms, faults: [{faults}], expect: {{ wholeWithin: 30s }}");
    let text = format!("{{ apiVersion: tidegate/v1, kind: DatabaseScenario, name: a, spec: {{ {spec} }} }}");
    Scenario::parse(&text).unwrap()
}

/// Runs a scenario and asserts that no rule is violated.
fn run_clean(scenario: &Scenario, seed: u64, trap: Option<Trap>) -> (Outcome, DatabaseRecord) {
    let mut world = World::new(&scenario.spec, seed, true);
    world.trap = trap;
    let World { outcome, store, trap: unsprung, .. } = world.play(&scenario.spec);
    assert!(outcome.broken.is_empty() && unsprung.is_none(), "seed {seed}, {trap:?}:\n{}", outcome.lines.join("\n"));
    (outcome, store.current.record)
}

fn for_some_seeds(shapes: &[&str], faults: &[&str], holds: impl Fn(&Outcome, &DatabaseRecord) -> bool) {
    let scenario = scenario_with(&shapes.join(", "), faults);
    for seed in 0..6 {
        let (outcome, record) = run_clean(&scenario, seed, None);
        assert!(holds(&outcome, &record), "seed {seed}: {record:?}\n{}", outcome.lines.join("\n"));
    }
}

#[test]
fn hundred_seeds_pass_and_cover_every_fault_kind() {
    let scenario = Scenario::parse(SHIPPED).unwrap();
    let outcomes = run_all(&scenario, &(0..100).collect::<Vec<_>>());
    let report = Report { scenario: &scenario, named: "promotion", outcomes: &outcomes };
    assert!(report.holds(), "{report}");
    let met: BTreeSet<&DbFaultKind> = outcomes.iter().flat_map(|outcome| &outcome.injected).collect();
    assert_eq!(met.len(), DbFaultKind::Switchover as usize + 1, "{met:?}");
}

#[test]
fn one_seed_is_one_trace() {
    let scenario = Scenario::parse(SHIPPED).unwrap();
    let hashes = |trace| (0..6).map(|seed| run(&scenario, seed, trace).hash).collect::<Vec<_>>();
    assert_eq!(hashes(false), hashes(true));
    assert_eq!(BTreeSet::from_iter(hashes(false)).len(), 6);
}

#[test]
fn every_checker_is_tripped_by_a_mutation() {
    let asleep = "{ at: 30s, lasts: 20s, what: pause, of: primary }";
    let agent_asleep = "{ at: 30s, lasts: 20s, what: pause, of: primary, only: [agent] }";
    let agent_dead = "{ at: 30s, lasts: 20s, what: kill, of: primary, only: [agent] }";
    let cut = "{ at: 30s, lasts: 20s, what: cut-off, of: primary }";
    let slow = "{ at: 10s, lasts: 60s, what: slow-network, of: controller }";
    let hurried = "{ at: 30s, lasts: 30s, what: switchover, of: standbys }";
    let starved = "{ at: 10s, lasts: 25s, what: walsender-stopped, of: standbys }";
    let forbidden = "{ at: 10s, lasts: 40s, what: forbid, of: standbys }";
    let behind = "{ at: 25s, lasts: 10s, what: walsender-stopped, of: standbys }";
    let cases: [(Rule, Mutation, &str, &[&str]); 10] = [
        (Rule::I1, Mutation::RelaysBlindly, ASYNC, &[agent_asleep]),
        (Rule::I2, Mutation::NoCompare, TWO_CONTROLLERS, &[slow, hurried]),
        (Rule::I3, Mutation::ShortWait, SYNC, &[asleep]),
        (Rule::I4, Mutation::NoLagLimit, ASYNC, &[starved, KILLED]),
        (Rule::I5, Mutation::RoutesEarly, SYNC, &[KILLED]),
        (Rule::I6, Mutation::NoResidency, SYNC, &[forbidden, KILLED]),
        (Rule::Watchdog, Mutation::NoWatchdog, ASYNC, &[agent_dead]),
        (Rule::Lost, Mutation::WaitsForNobody, SYNC, &[cut]),
        (Rule::Bound, Mutation::DeniesLoss, ASYNC, &[behind, KILLED]),
        (Rule::Recovery, Mutation::NeverRewinds, SYNC, &[cut]),
    ];
    for (rule, mutation, shape, faults) in cases {
        let scenario = scenario_with(shape, faults);
        let mut mutants = (0..100).map(|seed| {
            let mut world = World::new(&scenario.spec, seed, false);
            world.mutation = Some(mutation);
            world.play(&scenario.spec).outcome
        });
        let tripped = mutants.find(|outcome| outcome.broken.iter().any(|(broken, _)| *broken == rule));
        let tripped = tripped.unwrap_or_else(|| panic!("{mutation:?} does not trip {rule:?}"));
        let again = format!("--scenario my.yaml --seeds {}..{} --trace", tripped.seed, tripped.seed + 1);
        run_clean(&scenario, tripped.seed, None);
        let report = Report { scenario: &scenario, named: "my.yaml", outcomes: &[tripped] };
        assert!(!report.holds() && report.to_string().contains(&again), "{report}");
    }
}

#[test]
fn seeds_without_promotion_attempts_fail() {
    let (scenario, outcomes) = (Scenario::parse(SHIPPED).unwrap(), run_all(&scenario_with(SYNC, &[]), &[0, 1]));
    let report = Report { scenario: &scenario, named: "promotion", outcomes: &outcomes };
    assert!(!report.holds() && report.to_string().contains("never attempted: 2 seeds"), "{report}");
}

/// Runs each scenario undisturbed, then once per crash point reached, injecting `what` there.
fn at_every_point(shape: &str, what: DbFaultKind, seconds: u64) {
    // With a single viable standby, the choice does not depend on which received the last record.
    let one_candidate = "{ at: 10s, lasts: 25s, what: walsender-stopped, of: standby }";
    let blocked = "{ when: fencing, at: 0s, lasts: 20s, what: forbid, of: standbys }";
    let candidate_dies = "{ when: promoting, at: 0s, lasts: 20s, what: kill, of: candidate }";
    let (backup, restore) = ("{ at: 10s, what: backup, of: store }", "{ at: 30s, what: restore, of: store }");
    let only_the_primary = "{ at: 10s, what: forbid, of: standbys }";
    let scenarios: [&[&str]; 5] = [
        &[one_candidate, KILLED],
        &[one_candidate, KILLED, blocked],
        &[one_candidate, KILLED, candidate_dies],
        &[SWITCHOVER],
        &[backup, only_the_primary, restore],
    ];
    let end = |(_, record): (Outcome, DatabaseRecord)| {
        (record.stamp, record.phase, record.primary, record.membership, record.sync)
    };
    let (mut tried, mut count) = (BTreeSet::new(), 0);
    for faults in scenarios {
        let scenario = scenario_with(shape, faults);
        let undisturbed = run_clean(&scenario, 0, None);
        for point in undisturbed.0.points.iter().copied() {
            let disturbed = run_clean(&scenario, 0, Some(Trap { point, what, lasts: seconds * SECOND }));
            assert_eq!(end(disturbed), end(undisturbed.clone()), "{point:?} in {faults:?}");
            tried.insert(point);
            count += 1;
        }
    }
    println!("{what:?} at {count} points");
    // `Leased` is written by the agent, so no controller can crash there.
    for trigger in TRANSITIONS.iter().map(|row| row.trigger).filter(|trigger| *trigger != FailoverTrigger::Leased) {
        let around = [CrashPoint::Before, CrashPoint::After].map(|point| point(ControllerAction::Store(trigger)));
        assert!(around.iter().all(|point| tried.contains(point)), "no scenario has the step {trigger:?}");
    }
}

#[test]
fn a_controller_killed_before_or_after_any_step_or_effect_ends_in_the_same_state() {
    at_every_point(SYNC, DbFaultKind::Kill, 1);
}

#[test]
fn a_second_controller_that_wakes_late_at_any_point_changes_nothing() {
    at_every_point(TWO_CONTROLLERS, DbFaultKind::Pause, 90);
}

#[test]
fn a_primary_that_was_idle_for_an_hour_has_no_lag() {
    let faults = ["{ at: 20s, what: idle, of: primary, then: [{ at: 1h, what: kill, of: same }] }"];
    let (outcome, record) = run_clean(&scenario_with(ASYNC, &faults), 0, None);
    assert!(outcome.longest_pause > 3580 * SECOND && outcome.blocked.is_empty(), "{outcome:?}");
    assert_eq!((record.stamp.epoch, outcome.promotions, outcome.lost), (Epoch(2), 1, 0));
}

#[test]
fn primary_survives_store_outage_with_a_long_dead_agent() {
    let store_fails_after = |time: &str| {
        let then = format!("then: [{{ at: {time}, lasts: 30s, what: kill, of: store }}]");
        let fault = format!("{{ at: 20s, what: kill, of: standby, only: [agent], {then} }}");
        run_clean(&scenario_with(SYNC, &[&fault]), 0, None)
    };
    let (outcome, record) = store_fails_after("48h");
    assert_eq!((record.stamp.epoch, record.membership.acknowledged.len()), (Epoch(1), 2));
    assert!(!outcome.lines.iter().any(|line| line.contains("the gate closes")) && outcome.longest_pause < 2 * SECOND);
    let (early, _) = store_fails_after("1s");
    assert!(early.longest_pause > 25 * SECOND, "writes pause while the dead standby still counts for the quorum");
}

#[test]
fn a_standby_added_during_a_failover_is_not_promoted_and_follows_afterwards() {
    for_some_seeds(&[SYNC, ASYNC], &[GONE, "{ when: fencing, at: 0s..4s, what: add, of: spare }"], |_, record| {
        record.primary != Some(id(3)) && record.membership.acknowledged == (1..=3).map(id).collect::<MemberSet>()
    });
}

#[test]
fn a_standby_removed_during_a_failover_is_missed_only_if_it_may_hold_acknowledged_writes() {
    let swap = "{ when: fencing, at: 0s..4s, what: remove, of: standby, then: [{ at: 0s, what: add, of: spare }] }";
    for_some_seeds(&[SYNC, ASYNC], &[KILLED, swap], |outcome, record| {
        outcome.blocked.contains("too few standbys read") == outcome.synchronous
            && record.membership.acknowledged.len() == 3
    });
}

#[test]
fn a_switchover_to_a_standby_that_is_behind_loses_nothing() {
    let faults = [SWITCHOVER, "{ at: 28s, lasts: 6s, what: behind, of: standbys }"];
    for_some_seeds(&[SYNC, ASYNC], &faults, |outcome, _| outcome.switchovers > 0 && outcome.lost == 0);
}

#[test]
fn clock_step_neither_hides_nor_invents_lag() {
    for (clock, starved_at, refused) in [("back", 12, true), ("back", 27, false), ("forward", 27, false)] {
        let steps = format!("{{ at: 28s, what: clock-{clock}, of: primary }}");
        let starved = format!("{{ at: {starved_at}s, lasts: 20s, what: walsender-stopped, of: standbys }}");
        for_some_seeds(&[ASYNC], &[&steps, &starved, KILLED], |outcome, _| outcome.blocked.is_empty() != refused);
    }
}

#[test]
fn invalid_file_is_rejected_with_its_key() {
    for (right, wrong, message) in [
        ("members: 3", "members: 1", "spec.shapes[0].members: write 2 to 9"),
        ("backup, of: store", "backup, of: primary", "spec.faults[0].of: this fault needs `store`"),
        ("kill, of: primary }", "kill, of: same }", "spec.random[0].among[0].of: `same` is only valid under `then`"),
        ("delay:", "dealy:", "dealy"),
    ] {
        let error = Scenario::parse(&SHIPPED.replacen(right, wrong, 1)).unwrap_err().to_string();
        assert!(error.contains(message), "{error}");
    }
}
