//! Each checker passes on a correct run, and fires when the run is wrong in the way that it watches for.

use crate::fixtures::{assert_mentions, one_fault, play, scenario_with, unmet, world_at};
use crate::units::SECOND;
use crate::world::World;
use std::sync::Arc;
use tidegate_controller::AlarmLine;
use tidegate_domain::{Alarm, Bps, ClassIx, Mono, Plan, RegionIx, ServiceIx, Serving};

const AWS_DIES: &str = "at: 10s, lasts: 60s, what: down, of: aws, how: refuse";

/// A run in which the server is frozen while AWS dies, for `pause`.
fn with_frozen_server(pause: &str) -> Vec<String> {
    let faults = format!("[{{ at: 1s, lasts: {pause}, what: pause, of: server }}, {{ {AWS_DIES} }}]");
    play(&scenario_with(&format!("lasts: 25s, faults: {faults}, expect: {{ failoverWithin: 4s }}")), 1).broken
}

#[test]
fn failover_checker_detects_late_and_missing_moves() {
    let outcome = play(&one_fault("20s", AWS_DIES, "failoverWithin: 4s"), 1);
    assert_eq!((outcome.broken, outcome.failovers.len()), (vec![], 1));
    assert_mentions(&with_frozen_server("15s"), "left aws/eu-central-1 after");
    assert_mentions(&with_frozen_server("60s"), "left aws/eu-central-1 never");
}

#[test]
fn failover_checker_expects_no_move_without_live_permitted_region() {
    let faults = ["aws", "azure", "gcp"].map(|p| format!("{{ at: 10s, lasts: 60s, what: down, of: {p} }}")).join(", ");
    let scenario = scenario_with(&format!("lasts: 20s, faults: [{faults}], expect: {{ failoverWithin: 4s }}"));
    assert_eq!(play(&scenario, 1).broken, Vec::<String>::new());
}

#[test]
fn page_checker_accepts_only_alarms_about_real_failures() {
    let (class, service) = (ClassIx(0), ServiceIx(0));
    let frozen = "at: 10s, lasts: 9s, what: stall, of: everything, delay: 600ms";
    let slowed = "at: 10s, lasts: 9s, what: stall, of: everything, delay: 100ms";
    let (all_down, hold) = (Alarm::AllDown { class }, Alarm::MassFailureHold { service });
    let unknown = Alarm::LongUnknown { region: RegionIx(0) };
    for (fault, seconds, alarm, is_false) in [
        (AWS_DIES, 12, &all_down, true),
        (AWS_DIES, 12, &hold, false),
        (AWS_DIES, 30, &hold, true),
        (frozen, 12, &all_down, false),
        (frozen, 12, &unknown, false),
        (slowed, 12, &all_down, true),
        (slowed, 12, &unknown, true),
    ] {
        let mut world = world_at(&one_fault("40s", fault, "falsePages: 0"), 1, seconds * SECOND);
        assert_eq!(unmet(&world), "", "{fault}");
        let line = AlarmLine { alarm: alarm.clone(), text: "forged".to_owned(), since: Mono(0) };
        let outcomes = &mut world.monitor.outcomes;
        let truth = (&outcomes.truth, &world.monitor.requests);
        let pages = outcomes.pages.as_mut().unwrap();
        if alarm == &hold {
            pages.observe(&world.fleet, truth, std::slice::from_ref(&line), world.now - 10 * SECOND);
            assert_eq!(pages.unmet(), [""; 0], "a hold pages only after ten seconds");
        }
        pages.observe(&world.fleet, truth, &[line], world.now);
        assert_eq!(unmet(&world).contains("false page: forged"), is_false, "{fault}: {alarm:?} at {seconds} s");
    }
}

#[test]
fn page_checker_reads_the_leaders_alarms() {
    let faults = ["aws", "azure", "gcp"].map(|p| format!("{{ at: 10s, lasts: 60s, what: down, of: {p}, how: err }}"));
    let keys = format!("lasts: 20s, faults: [{}], expect: {{ falsePages: 0 }}", faults.join(", "));
    let mut world = world_at(&scenario_with(&keys), 1, 16 * SECOND);
    assert_eq!(unmet(&world), "");
    world.monitor.outcomes.truth = super::GroundTruth::new(&world.fleet);
    world.run_until(18 * SECOND).unwrap();
    assert!(unmet(&world).contains("false page: "), "{}", unmet(&world));
}

/// Publishes the current plan with a change.
fn forge(world: &mut World, change: fn(&mut Plan)) {
    let mut plan = (*world.monitor.plan.clone().unwrap()).clone();
    change(&mut plan);
    world.monitor.plan(&world.fleet, &Arc::new(plan), world.now);
}

fn shed_half(plan: &mut Plan) {
    plan.splits[0].serving = Serving::Routed { shed: Bps::clamped(5_000) };
}

#[test]
fn settling_checker_detects_late_moves_and_moves_in_stalls() {
    let stall = "at: 31s, lasts: 3s, what: stall, of: everything, delay: 1ms";
    let remove_endpoint: fn(&mut Plan) = |plan| plan.excluded_endpoints.push(0.into());
    for (fault, seconds, change, fragment) in [
        (AWS_DIES, 34, shed_half as fn(&mut Plan), None),
        (AWS_DIES, 36, shed_half, Some("unsettled: payroll/eu at edge-de moved")),
        (stall, 33, shed_half, Some("moved by a stall: payroll/eu at edge-de moved")),
        (stall, 36, remove_endpoint, Some("was removed")),
    ] {
        let mut world = world_at(&one_fault("40s", fault, "settledWithin: 25s"), 1, seconds * SECOND);
        assert_eq!(unmet(&world), "", "{fault}");
        forge(&mut world, change);
        let message = unmet(&world);
        assert!(fragment.map_or(message.is_empty(), |fragment| message.contains(fragment)), "{fault}: {message}");
    }
}

#[test]
fn prediction_checker_detects_wrong_promises_and_wrong_warnings() {
    let scenario = one_fault("20s", AWS_DIES, "wrongPredictions: 0");
    let outcome = play(&scenario, 1);
    assert_eq!((outcome.broken, outcome.predictions), (vec![], 2));
    let mut world = world_at(&scenario, 1, 9 * SECOND);
    let before = world.monitor.plan.clone();
    world.run_until(15 * SECOND).unwrap();
    world.monitor.plan = before;
    world.run_until(17 * SECOND).unwrap();
    assert!(unmet(&world).contains("`status` predicted no gap for losing aws"), "{}", unmet(&world));
    let tampered = |change: fn(&mut super::predictions::Prediction)| {
        let mut world = world_at(&scenario, 1, 15 * SECOND);
        change(&mut world.monitor.outcomes.predictions.as_mut().unwrap().pending.as_mut().unwrap().2[1]);
        world.run_until(17 * SECOND).unwrap();
        unmet(&world)
    };
    let warning = tampered(|prediction| prediction.gaps.push("forged".to_owned()));
    assert!(warning.contains("`config check` predicted a gap (forged) for losing aws, but 0 of"), "{warning}");
    let amount = tampered(|prediction| shed_half(prediction.plan.as_mut().unwrap()));
    assert!(amount.contains("of 10,000 unserved for losing aws, but 0 of"), "{amount}");
}
