//! Impaired provider APIs: how they are detected, which moves they block, and that those moves resume afterwards.

use crate::support::*;
use crate::world::World;
use proptest::prelude::*;
use tidegate_domain::*;
use tidegate_planner::{DrainError, drain_check, health, why};

/// The example fleet with all three provider APIs probed, and the demo's timings.
fn fleet_with_apis() -> Fleet {
    let mut fleet = payroll();
    for cloud in ["aws", "azure", "gcp"] {
        fleet = FleetBuilder { fleet }.api(cloud).build();
    }
    fleet.rules.min_dwell = Millis(20_000);
    fleet
}

fn findings(w: &World) -> Vec<String> {
    let found = why::findings(&w.state, &w.fleet);
    found.iter().map(|f| format!("{} {} {}: {}", f.kind, f.name, f.status, f.evidence)).collect()
}

/// Shares of every split in the regions of one cloud.
fn cloud_weights(w: &World, cloud: &str) -> Vec<Vec<Weight>> {
    let own = |x: &&Weight| w.fleet.provider_of(x.region) == provider(&w.fleet, cloud);
    w.plan().splits.iter().map(|s| s.weights.iter().filter(own).copied().collect()).collect()
}

fn waits_for_api(w: &World, class_name: &str, group_name: &str) -> bool {
    w.split_report(class_name, group_name).waits.iter().any(|r| matches!(r, Reason::ApiImpaired { .. }))
}

#[test]
fn impaired_api_blocks_economic_moves_until_recovered() {
    let mut w = World::steady(fleet_with_apis());
    w.break_api("azure");
    w.tick(500);
    let expected = "api azure in trouble: 6 of 6 eligible probers outside it, of 6 in all, see it failing";
    assert_eq!(findings(&w), [expected]);
    let before = cloud_weights(&w, "azure");
    w.make_cheap("azure/westeurope");
    w.run(60_000);
    assert_eq!(cloud_weights(&w, "azure"), before, "the shares stay while the API is impaired");
    assert!(waits_for_api(&w, "payroll/eu", "edge-de"));
    w.api_failing.clear();
    w.run(4_500);
    assert_eq!(cloud_weights(&w, "azure"), before, "healthy, but not for long enough");
    w.run(120_000);
    assert!(findings(&w).is_empty());
    assert_eq!(w.provider_share("payroll/eu", "edge-de", "azure"), 6_000);
}

#[test]
fn impaired_api_refuses_new_drains_and_holds_active_ones() {
    let mut w = World::steady(fleet_with_apis());
    w.break_api("aws");
    w.tick(500);
    let before = cloud_weights(&w, "aws");
    let drain = w.drain(1, Scope::Region(region(&w.fleet, "aws/eu-central-1")));
    let (input, _) = w.last.clone().unwrap();
    let refused = drain_check(&w.fleet, &w.mask, &w.state, &input.view, &drain, at(w.clock)).unwrap_err();
    let message = refused.to_string();
    assert!(matches!(refused, DrainError::Held { .. }) && message.contains("the API of aws is impaired"), "{message}");
    w.run(30_000);
    assert_eq!(cloud_weights(&w, "aws"), before);
    assert!(waits_for_api(&w, "payroll/eu", "edge-de"));
    // An operator override lets the drain continue.
    w.override_api("aws", false, 600_000);
    w.run(60_000);
    assert_eq!(w.share("payroll/eu", "edge-de", "aws/eu-central-1"), 0);
}

#[test]
fn ramp_pauses_during_impairment_and_resumes() {
    let mut w = World::steady(fleet_with_apis());
    w.drain(1, Scope::Provider(provider(&w.fleet, "aws")));
    while w.provider_share("payroll/eu", "edge-de", "aws") == 6_000 {
        w.tick(500);
    }
    let (half, ramps) = (cloud_weights(&w, "aws"), w.state.ramps.len());
    assert!(w.provider_share("payroll/eu", "edge-de", "aws") > 0 && ramps > 0);
    w.break_api("aws");
    w.run(60_000);
    assert_eq!(cloud_weights(&w, "aws"), half);
    assert_eq!(w.state.ramps.len(), ramps, "the ramps are paused, not ended");
    w.api_failing.clear();
    w.run(60_000);
    assert_eq!(w.provider_share("payroll/eu", "edge-de", "aws"), 0);
}

#[test]
fn impaired_api_does_not_block_safety_moves() {
    let mut w = World::steady(fleet_with_apis());
    w.break_api("aws");
    w.run(5_000);
    w.dead.push(region(&w.fleet, "aws/eu-central-1"));
    w.run(3_000);
    assert_eq!(w.share("payroll/eu", "edge-de", "aws/eu-central-1"), 0, "the outage moves the traffic anyway");
    let mut w = World::steady(fleet_with_apis());
    let before = w.share("payroll/eu", "edge-de", "aws/eu-central-1");
    w.break_api("aws");
    w.run(5_000);
    w.kill("azure");
    w.kill("gcp");
    w.run(5_000);
    let now = w.share("payroll/eu", "edge-de", "aws/eu-central-1");
    assert!(before < 10_000 && now == 10_000, "the surviving region takes the load: {now}");
}

#[test]
fn failback_happens_after_the_impairment_ends() {
    let mut w = World::steady(fleet_with_apis());
    let then = w.weights();
    w.dead.push(region(&w.fleet, "aws/eu-central-1"));
    w.run(65_000);
    w.break_api("aws");
    w.run(5_000);
    w.dead.clear();
    w.run(300_000);
    assert_eq!(w.share("payroll/eu", "edge-de", "aws/eu-central-1"), 0, "failback is not a safety move");
    assert!(waits_for_api(&w, "payroll/eu", "edge-de"), "{:?}", w.report().splits[0].waits);
    w.api_failing.clear();
    w.run(180_000);
    assert_eq!(w.weights(), then, "the earlier shares are restored");
}

#[test]
fn operator_override_beats_probes_until_it_expires() {
    let mut w = World::settled(payroll());
    assert_eq!(findings(&w), Vec::<String>::new());
    w.override_api("gcp", true, 30_000);
    w.run(29_500);
    assert_eq!(findings(&w), ["api gcp in trouble: ann marked it as impaired: their status page"]);
    w.tick(500);
    assert!(findings(&w).is_empty(), "without probes, it ends with the override");
    let mut w = World::settled(fleet_with_apis());
    w.break_api("gcp");
    w.override_api("gcp", false, 30_000);
    w.run(29_500);
    assert!(findings(&w).is_empty());
    w.tick(500);
    assert_eq!(findings(&w).len(), 1, "the probes count again");
}

#[test]
fn long_impairment_schedules_and_raises_an_alarm() {
    let mut w = World::settled(fleet_with_apis());
    w.break_api("gcp");
    w.tick(500);
    let alarm = Alarm::ApiImpaired { provider: provider(&w.fleet, "gcp") };
    let due = at(w.clock) + w.fleet.rules.unknown_alarm;
    assert!(!w.report().alarms.contains(&alarm));
    assert!(w.output().wake.is_some_and(|at| at <= due));
    w.run(w.fleet.rules.unknown_alarm.0);
    assert_eq!(w.report().alarms, std::slice::from_ref(&alarm));
    assert!(why::alarm_message(&alarm, &w.fleet).starts_with("the API of gcp has been impaired"));
}

#[test]
fn large_fleet_probes_api_from_seven_vantages_in_three_providers() {
    let mut fleet = payroll();
    for i in 0..8 {
        fleet = FleetBuilder { fleet }.vantage(&format!("more-{i}"), "azure/eastus").build();
    }
    let aws = provider(&fleet, "aws");
    let probers = health::api_probers(&fleet, aws);
    let hosts: Vec<ProviderIx> = probers.iter().map(|v| fleet.provider_of(fleet.vantages[v.at()].region)).collect();
    assert_eq!(probers.len(), health::PROBE_FROM);
    assert!(!hosts.contains(&aws));
    assert_eq!(hosts.iter().collect::<std::collections::BTreeSet<_>>().len(), 3);
    assert_eq!(health::api_probers(&payroll(), aws).len(), 6, "a small fleet uses every outside vantage");
}

#[test]
fn first_plan_ignores_api_impairments() {
    let mut fleet = fleet_with_apis();
    fleet.rules.min_serving_regions = 2;
    for class in &mut fleet.classes {
        class.provider_share_max = Bps::FULL;
    }
    let baseline = World::settled(fleet.clone()).weights();
    let mut w = World::new(fleet);
    w.override_api("aws", true, 3_600_000);
    w.run(7_000);
    assert_eq!(w.weights(), baseline);
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(512))]
    /// Without an override: half of the six outside vantages are eligible, and two thirds of those, from two providers,
    /// see it failing.
    #[test]
    fn api_is_impaired_only_by_an_outside_quorum(seen in prop::collection::vec(0_u8..3, 8)) {
        let mut w = World::settled(fleet_with_apis());
        let aws = provider(&w.fleet, "aws");
        let all = || (0..w.fleet.vantages.len()).map(VantageIx::from);
        let outside = |v: &VantageIx| w.fleet.provider_of(w.fleet.vantages[v.at()].region) != aws;
        let failing: Vec<VantageIx> = all().filter(|v| seen[v.at()] == 1).collect();
        let silent: Vec<VantageIx> = all().filter(|v| seen[v.at()] == 2).collect();
        let eligible = all().filter(outside).filter(|v| !silent.contains(v)).count();
        let against: Vec<VantageIx> = failing.iter().copied().filter(outside).collect();
        let provider_of = |v: &VantageIx| w.fleet.provider_of(w.fleet.vantages[v.at()].region);
        let providers = against.iter().map(provider_of).collect::<std::collections::BTreeSet<_>>().len();
        let expected = eligible * 2 >= 6 && !against.is_empty() && against.len() * 3 >= eligible * 2 && providers >= 2;
        w.clock += 500;
        w.api_failing = failing.iter().map(|v| (*v, aws)).collect();
        let mut input = w.input();
        for v in silent {
            input.view.reports[v.at()] = None;
        }
        let assessment = health::evaluate(&input.fleet, &input.mask, &input.view, &w.state, input.now);
        prop_assert_eq!(!assessment.apis.is_empty(), expected, "{:?}", assessment.apis);
        // Evaluating again gives the same result, and no endpoint is Down.
        let state = PlannerState { apis: assessment.apis.clone(), endpoints: assessment.endpoints.clone(), regions: assessment.regions.clone(), providers: assessment.providers.clone(), ..w.state.clone() };
        let again = health::evaluate(&input.fleet, &input.mask, &input.view, &state, input.now);
        prop_assert_eq!(&again.apis, &assessment.apis);
        prop_assert!(assessment.endpoints.iter().all(|e| e.health != Health::Down));
    }
}
