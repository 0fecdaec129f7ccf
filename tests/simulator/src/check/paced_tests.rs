//! Each of I9, I10, I13 and I16 trips on a mutation of a decision that passes.

use super::*;
use crate::fixtures::{example_fleet, path_failure, reports};
use std::sync::Arc;
use tidegate_domain::{
    AutomationSwitch, EndpointHealth, FreezeWindow, Millis, Observations, Permitted, PolicyMask, Principal, ShortFault,
    VantageReport, Wall, Weight,
};

const NOW: Mono = Mono(10_000_000_000_000);
const NONE: [&str; 0] = [];
const WALL: Wall = Wall(1_700_000_000_000);

/// The example fleet with a class permitted anywhere, since a forbidden region would force a move.
fn fleet() -> Fleet {
    let mut fleet = example_fleet();
    fleet.classes[CLASS.at()].permitted = Permitted::Anywhere;
    fleet
}

/// An input in which every vantage is eligible and sees everything healthy.
fn input(fleet: &Fleet, now: Mono) -> CycleInput {
    let reports = reports(fleet, now, &vec![TargetState::Ok; fleet.endpoints.len()]);
    let view = Observations { reports, wall: WALL, ..Observations::default() };
    let fleet = Arc::new(fleet.clone());
    CycleInput { fleet, mask: Arc::new(PolicyMask::default()), state: PlannerState::default(), view, now }
}

const CLASS: ClassIx = ClassIx(0);
const GROUP: GroupIx = GroupIx(0);

/// One class split over two regions, with `second` basis points in the second.
fn plan(second: u64) -> Plan {
    let weight = |region: u16, share: u64| Weight { region: RegionIx(region), share: Bps::clamped(share) };
    let mut weights = vec![weight(0, 10_000 - second), weight(1, second)];
    weights.retain(|w| w.share > Bps::ZERO);
    let serving = Serving::Routed { shed: Bps::ZERO };
    let split = ClassSplit { class: CLASS, group: GROUP, serving, weights, spill: Vec::new() };
    Plan { splits: vec![split], ..Plan::default() }
}

fn kinds(kind: MoveKind) -> MoveKinds {
    MoveKinds::from([((CLASS, GROUP), kind)])
}

fn after(ms: u64) -> Mono {
    NOW + Millis(ms)
}

/// A state in which the class's endpoints in the first region are down.
fn outage(fleet: &Fleet) -> PlannerState {
    let service = fleet.classes[CLASS.at()].service;
    let health = |e: &tidegate_domain::Endpoint| {
        let health = if (e.service, e.region) == (service, RegionIx(0)) { Health::Down } else { Health::Healthy };
        EndpointHealth { health, since: NOW, ..EndpointHealth::default() }
    };
    PlannerState { endpoints: fleet.endpoints.iter().map(health).collect(), ..PlannerState::default() }
}

/// The violations for a 20 % step on `input`, during an outage that justifies a safety move.
fn step_violations(paced: &mut PacingChecker, input: &CycleInput, kind: MoveKind) -> Vec<String> {
    paced.decided(input, &outage(&input.fleet), (&plan(0), &plan(2_000)), &kinds(kind)).err().unwrap_or_default()
}

/// The same for a class that has never moved.
fn first_step(input: &CycleInput, kind: MoveKind) -> Vec<String> {
    step_violations(&mut PacingChecker::default(), input, kind)
}

/// The violations for any change of plans by a class that has never moved.
fn first_decision(input: &CycleInput, plans: (&Plan, &Plan), kinds: &MoveKinds) -> Vec<String> {
    PacingChecker::default().decided(input, &outage(&input.fleet), plans, kinds).err().unwrap_or_default()
}

fn assert_one(messages: &[String], invariant: &str, fragment: &str) {
    assert_eq!(messages.len(), 1, "{messages:?}");
    assert!(messages[0].starts_with(invariant) && messages[0].contains(fragment), "{messages:?}");
}

#[test]
fn a_good_step_of_any_kind_passes() {
    let fleet = fleet();
    for kind in MoveKind::ALL {
        assert_eq!(first_step(&input(&fleet, NOW), kind), NONE, "{kind:?}");
    }
    // Steps of one economic move do not wait for the dwell time.
    let mut ramp = PacingChecker::default();
    for step in 0..4 {
        let at = input(&fleet, after(step * fleet.rules.settle.0));
        assert_eq!(step_violations(&mut ramp, &at, MoveKind::Economic), NONE);
    }
}

#[test]
fn i9_a_step_above_the_cap_or_too_soon_or_without_a_record_trips() {
    let fleet = fleet();
    let good = input(&fleet, NOW);
    let (from, to, voluntary) = (plan(0), plan(3_401), kinds(MoveKind::Voluntary));
    let cap = first_decision(&good, (&from, &to), &voluntary);
    assert_one(&cap, "I9", "share cap");
    let safety = first_decision(&good, (&from, &to), &kinds(MoveKind::Safety));
    assert!(safety.is_empty(), "safety moves are not paced: {safety:?}");
    let none = first_decision(&good, (&from, &plan(1)), &MoveKinds::new());
    assert_one(&none, "I9", "records no move");
    let mut paced = PacingChecker::default();
    assert!(step_violations(&mut paced, &good, MoveKind::Safety).is_empty());
    let soon = input(&fleet, after(fleet.rules.settle.0 - 1));
    assert_one(&step_violations(&mut paced.clone(), &soon, MoveKind::Voluntary), "I9", "settled");
    let settled = input(&fleet, after(fleet.rules.settle.0));
    assert_eq!(step_violations(&mut paced, &settled, MoveKind::Voluntary), NONE);
}

#[test]
fn i9_a_safety_move_that_nothing_forces_trips() {
    let fleet = fleet();
    let (good, plans, safety) = (input(&fleet, NOW), (plan(0), plan(2_000)), kinds(MoveKind::Safety));
    let check = |input: &CycleInput, found: &PlannerState, plans: &(Plan, Plan)| {
        PacingChecker::default().decided(input, found, (&plans.0, &plans.1), &safety).err().unwrap_or_default()
    };
    let mut healthy = outage(&fleet);
    healthy.endpoints.iter_mut().for_each(|e| e.health = Health::Healthy);
    assert_one(&check(&good, &healthy, &plans), "I9", "a safety move that nothing forces");
    let mut gray = healthy.clone();
    gray.endpoints.iter_mut().for_each(|e| e.health = Health::Degraded);
    assert_one(&check(&good, &gray, &plans), "I9", "a safety move that nothing forces");
    assert!(check(&good, &outage(&fleet), &plans).is_empty(), "an endpoint is down there");
    let lost = |from| PlannerState { paths: vec![path_failure(from, RegionIx(0), NOW)], ..healthy.clone() };
    assert!(check(&good, &lost(PathFrom::Group(GROUP)), &plans).is_empty(), "this group cannot reach it");
    assert!(!check(&good, &lost(PathFrom::Group(GroupIx(1))), &plans).is_empty(), "only another group is cut off");
    let mut shed = plans.clone();
    shed.0.splits[0].serving = Serving::Routed { shed: Bps::clamped(100) };
    assert!(check(&good, &healthy, &shed).is_empty(), "it was shed");
    let mut crowded = good.clone();
    crowded.view.measured_demand = vec![(CLASS, GROUP, tidegate_domain::MilliRps(u64::from(u32::MAX)))];
    assert!(check(&crowded, &healthy, &plans).is_empty(), "it is over its limit");
    let region = &fleet.regions[0];
    let three_quarters = region.safe_utilisation.of(region.capacity.0) * 3 / 4;
    crowded.view.measured_demand = vec![(CLASS, GROUP, tidegate_domain::MilliRps(three_quarters))];
    assert_one(&check(&crowded, &healthy, &plans), "I9", "a safety move that nothing forces");
    let service = fleet.classes[CLASS.at()].service;
    let here = fleet.endpoints.iter().position(|e| (e.service, e.region) == (service, RegionIx(0)));
    let mut fewer = plans.clone();
    fewer.1.excluded_endpoints = vec![here.unwrap().into()];
    assert!(check(&crowded, &healthy, &fewer).is_empty(), "half of its endpoints are left out");
}

/// Settle times carry over to a new leader whose clock has a different origin.
#[test]
fn move_times_survive_a_leader_change() {
    let fleet = fleet();
    let mut paced = PacingChecker::default();
    assert!(step_violations(&mut paced, &input(&fleet, NOW), MoveKind::Safety).is_empty());
    for clock in [Mono(1_000_000_000), Mono(2 * NOW.0)] {
        let check_at = |ms: u64| {
            let mut paced = paced.clone();
            paced.rebase_clock(after(1), clock);
            step_violations(&mut paced, &input(&fleet, clock + Millis(ms)), MoveKind::Voluntary)
        };
        assert_one(&check_at(fleet.rules.settle.0 - 2), "I9", "settled");
        assert_eq!(check_at(fleet.rules.settle.0 - 1), NONE);
    }
    // A move from before the new clock started is forgotten.
    paced.rebase_clock(after(5_000), Mono(1_000_000_000));
    assert_eq!(step_violations(&mut paced, &input(&fleet, Mono(1_000_000_000)), MoveKind::Voluntary), NONE);
}

#[test]
fn i9_and_i16_exempt_only_the_return_after_a_short_fault() {
    let mut fleet = fleet();
    fleet.rules.freeze.push(FreezeWindow { from: WALL, until: WALL + Millis(1), reason: "close".to_owned() });
    let service = fleet.classes[CLASS.at()].service;
    // The first region loses its 80 % to a fault of `length` ms. After `passed` ms more, it has `share`.
    let passes = |length: u64, passed: u64, share: u64, edit: fn(&mut CycleInput, &mut PacingChecker)| {
        let mut paced = PacingChecker::default();
        let away = plan(10_000);
        paced.decided(&input(&fleet, NOW), &outage(&fleet), (&plan(2_000), &away), &kinds(MoveKind::Safety)).unwrap();
        let passing_since = Some(after(length));
        let fault = ShortFault { service, region: RegionIx(0), since: NOW, passing_since, is_harmless: true };
        let found = PlannerState { short_faults: vec![fault], ..PlannerState::default() };
        let mut later = input(&fleet, after(length + passed));
        edit(&mut later, &mut paced);
        paced.decided(&later, &found, (&away, &plan(10_000 - share)), &kinds(MoveKind::Voluntary)).is_ok()
    };
    assert!(passes(3_000, 4_500, 8_000, |_, _| ()));
    assert!(passes(59_000, 29_500, 8_000, |_, _| ()));
    assert!(!passes(3_000, 4_499, 8_000, |_, _| ()), "before `upAfter`");
    assert!(!passes(59_000, 29_499, 8_000, |_, _| ()), "before half of the fault's length");
    assert!(!passes(60_000, 30_000, 8_000, |_, _| ()), "an outage");
    assert!(!passes(3_000, 4_500, 9_000, |_, _| ()), "more than it lost");
    assert!(!passes(3_000, 4_500, 8_000, |input, _| input.view.intents.ramps_paused = true), "a pause");
    assert!(!passes(3_000, 4_500, 8_000, |_, paced| paced.rebase_clock(NOW, NOW)), "a new leader");
}

#[test]
fn i9_too_few_regions_trip() {
    let mut fleet = fleet();
    let (from, to, voluntary) = (plan(2_000), plan(0), kinds(MoveKind::Voluntary));
    assert!(first_decision(&input(&fleet, NOW), (&from, &to), &voluntary).is_empty());
    fleet.rules.min_serving_regions = 2;
    assert_one(&first_decision(&input(&fleet, NOW), (&from, &to), &voluntary), "I9", "1 regions keep traffic");
}

#[test]
fn i9_automation_that_is_off_and_i16_a_freeze_trip() {
    let mut fleet = fleet();
    let mut off = input(&fleet, NOW);
    let economic = AutomationSwitch::Paused { reason: String::new(), by: Principal::default(), until: None };
    off.view.intents.automation.economic = economic;
    assert_one(&first_step(&off, MoveKind::Economic), "I9", "automation is off");
    assert!(first_step(&off, MoveKind::Voluntary).is_empty());
    let until = WALL + Millis(1);
    fleet.rules.freeze.push(FreezeWindow { from: WALL, until, reason: "close".to_owned() });
    let mut frozen = input(&fleet, NOW);
    assert_one(&first_step(&frozen, MoveKind::Economic), "I16", "freeze");
    assert_one(&first_step(&frozen, MoveKind::Voluntary), "I9", "freeze");
    assert!(first_step(&frozen, MoveKind::Safety).is_empty());
    frozen.view.wall = until;
    assert!(first_step(&frozen, MoveKind::Economic).is_empty(), "the freeze has ended");
}

#[test]
fn i9_step_at_provider_with_impaired_api_trips() {
    let mut fleet = fleet();
    let provider = fleet.provider_of(RegionIx(1));
    let check = fleet.services[0].check.clone();
    fleet.apis = vec![tidegate_domain::ProviderApi { provider, host: "api".to_owned(), port: 443, check }];
    // Six vantages are outside the provider. Two thirds of them, from two providers, must see it fail.
    let outside: Vec<usize> =
        (0..fleet.vantages.len()).filter(|v| fleet.provider_of(fleet.vantages[*v].region) != provider).collect();
    assert_eq!(outside.len(), 6);
    let seen_by = |count: usize| {
        let mut input = input(&fleet, NOW);
        for (v, report) in input.view.reports.iter_mut().enumerate() {
            let fails = outside[..count].contains(&v);
            let state = if fails { TargetState::Failing } else { TargetState::Ok };
            report.as_mut().unwrap().targets.push(state);
        }
        input
    };
    for kind in [MoveKind::Voluntary, MoveKind::Economic] {
        assert_eq!(first_step(&seen_by(3), kind), NONE, "{kind:?}");
        // Both regions count if they belong to the provider.
        let messages = first_step(&seen_by(4), kind);
        let touched = [RegionIx(0), RegionIx(1)].iter().filter(|r| fleet.provider_of(**r) == provider).count();
        assert_eq!(messages.len(), touched, "{messages:?}");
        assert!(messages.iter().all(|f| f.starts_with("I9") && f.contains("API is impaired")), "{messages:?}");
    }
    assert!(first_step(&seen_by(6), MoveKind::Safety).is_empty(), "safety moves are not paced");
    let api_override = |impaired: bool| {
        let (until, by, reason) = (WALL + Millis(1), Principal::default(), String::new());
        tidegate_domain::ApiOverride { provider, impaired, reason, by, until }
    };
    let mut overridden = seen_by(6);
    overridden.view.intents.api_overrides.push(api_override(false));
    assert!(first_step(&overridden, MoveKind::Voluntary).is_empty(), "an operator override wins");
    let mut overridden = seen_by(0);
    overridden.view.intents.api_overrides.push(api_override(true));
    assert!(!first_step(&overridden, MoveKind::Voluntary).is_empty());
    overridden.view.wall = WALL + Millis(1);
    assert!(first_step(&overridden, MoveKind::Voluntary).is_empty(), "the override has expired");
}

#[test]
fn i10_economic_move_within_dwell_time_trips() {
    let fleet = fleet();
    let dwell = fleet.rules.min_dwell.0;
    for first in MoveKind::ALL {
        let mut paced = PacingChecker::default();
        assert!(step_violations(&mut paced, &input(&fleet, NOW), first).is_empty());
        let soon = input(&fleet, after(dwell - 1));
        assert_one(&step_violations(&mut paced.clone(), &soon, MoveKind::Economic), "I10", "dwell");
        assert!(step_violations(&mut paced.clone(), &soon, MoveKind::Voluntary).is_empty(), "only economic moves wait");
        assert!(step_violations(&mut paced, &input(&fleet, after(dwell)), MoveKind::Economic).is_empty());
    }
}

#[test]
fn i13_economic_move_on_stale_or_bad_reports_trips() {
    let fleet = fleet();
    type Mutation = fn(&mut VantageReport);
    let mutations: [(&str, Mutation); 4] = [
        ("stale", |r| r.arrived = Mono(0)),
        ("cut off", |r| r.local_health.references_reached = 0),
        ("unreliable", |r| r.local_health.unreliable = true),
        ("sees it fail", |r| r.targets.fill(TargetState::Failing)),
    ];
    for (what, mutate) in mutations {
        let mut bad = input(&fleet, NOW);
        // One of the eight vantages is in the gaining region. Mutate five of the other seven.
        let others = fleet.vantages.iter().map(|v| v.region != RegionIx(1)).collect::<Vec<_>>();
        let reports = bad.view.reports.iter_mut().zip(others).filter(|(_, other)| *other).take(5);
        reports.filter_map(|(r, _)| r.as_mut()).for_each(mutate);
        assert_one(&first_step(&bad, MoveKind::Economic), "I13", "recently seen serving");
        assert!(first_step(&bad, MoveKind::Safety).is_empty(), "{what}");
    }
}
