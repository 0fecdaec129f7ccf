//! Slow probes: when a region is left for them, and when all regions share the slowdown.

use crate::fixtures::edge_stats;
use crate::support::*;
use crate::world::World;
use tidegate_domain::*;
use tidegate_planner::why;

const AWS: &str = "aws/eu-central-1";
const AZURE: &str = "azure/westeurope";

/// Three edges each send 3,000 requests to AWS, of which `errors` fail, and as many to Azure without an error.
fn errors_in_aws(fleet: &Fleet, errors: u64) -> Vec<TrafficStats> {
    let stats = |location, errors| edge_stats(region(fleet, location), group(fleet, "edge-de"), &[(3_000, errors); 3]);
    vec![stats(AWS, errors), stats(AZURE, 0)]
}

/// The probers see the slowdown in one region at a time, and never in enough of the others for a verdict.
#[test]
fn slowdown_that_all_providers_share_degrades_no_region() {
    let mut w = World::steady(payroll());
    let (weights, regions) = (w.weights(), w.fleet.regions.len());
    for step in 0..60 {
        let slow = |v: VantageIx, r: RegionIx| r.at() == step / 4 % regions || (v.at() + r.at()).is_multiple_of(3);
        w.tick_seeing(500, |v, e| if slow(v, e.region) { TargetState::Slow } else { TargetState::Ok });
        assert!(w.state.endpoints.iter().all(|e| e.health == Health::Healthy));
        assert_eq!(w.repeat_cycle().state.slowdowns, w.state.slowdowns);
    }
    assert_eq!(w.weights(), weights);
    assert_eq!(why::findings(&w.state, &w.fleet)[0].status, "impaired everywhere");
    // Errors count again fifteen seconds later. Until then, only an outage does.
    let (clock, during) = (w.clock, w.state.clone());
    for (after, errors, expected) in [(14_500, 2_000, false), (0, 2_800, true), (15_000, 2_000, true)] {
        w.tick_with(after, |input| input.view.traffic = errors_in_aws(&input.fleet, errors));
        w.repeat_cycle();
        assert_eq!(w.health(AWS) == Health::Down, expected, "after {after} ms");
        (w.clock, w.state) = (clock, during.clone());
    }
}

#[test]
fn first_signs_at_the_edges_wait_for_a_shared_slowdown() {
    for (lead, blamed) in [(1_000, false), (2_500, true)] {
        let mut w = World::steady(payroll()).with_onsets();
        w.traffic = errors_in_aws(&w.fleet, 300);
        w.run(lead);
        w.tick_seeing(500, |_, _| TargetState::Slow);
        assert_eq!(w.state.passive_failures.len(), usize::from(blamed), "{lead} ms earlier");
    }
}

#[test]
fn slow_provider_is_left_although_its_probers_see_everything_slow() {
    let mut w = World::steady(payroll());
    let (fleet, aws) = (w.fleet.clone(), provider(&w.fleet, "aws"));
    for _ in 0..60 {
        w.tick_seeing(500, |v, e| {
            let slow = [e.region, fleet.vantages[v.at()].region].iter().any(|r| fleet.provider_of(*r) == aws);
            if slow { TargetState::Slow } else { TargetState::Ok }
        });
    }
    assert_eq!(w.provider_share("payroll/eu", "edge-de", "aws"), 0);
}

/// AWS is slow for every prober and GCP for one. Azure follows a second later, or never.
#[test]
fn slowdown_gets_two_seconds_to_spread() {
    for spreads in [true, false] {
        let mut w = World::steady(payroll()).with_onsets();
        let fleet = w.fleet.clone();
        for step in 0..12 {
            w.tick_seeing(500, |v, e| {
                let is_in = |cloud| fleet.provider_of(e.region) == provider(&fleet, cloud);
                let slow = is_in("aws") || (is_in("gcp") && v.at() == 0) || (spreads && step >= 2);
                if slow { TargetState::Slow } else { TargetState::Ok }
            });
            assert_eq!(w.health(AWS) == Health::Degraded, !spreads && step >= 4, "step {step}");
            assert_eq!(w.repeat_cycle().state.slowdowns, w.state.slowdowns);
        }
        assert_eq!(why::findings(&w.state, &w.fleet).len(), usize::from(spreads));
    }
}

#[test]
fn slowdown_that_stays_in_two_of_three_providers_is_blamed_on_them_in_the_end() {
    let mut w = World::steady(payroll());
    let (fleet, azure) = (w.fleet.clone(), provider(&w.fleet, "azure"));
    w.tick_seeing(500, |_, _| TargetState::Slow);
    for seconds in (5..=140).step_by(5) {
        w.tick_seeing(
            5_000,
            |_, e| if fleet.provider_of(e.region) == azure { TargetState::Ok } else { TargetState::Slow },
        );
        assert_eq!(w.health(AWS) == Health::Degraded, seconds >= 130, "after {seconds} s");
    }
}

#[test]
fn stall_of_many_services_is_one_finding_only_with_a_sweep() {
    let mut fleet = large(20, 3, 2);
    let impaired = |service| SharedSlowdown { service, since: at(0), until: at(60_000), stalled_until: Mono(0) };
    let slowdowns = (0..20_usize).map(ServiceIx::from).map(impaired).collect();
    let state = PlannerState { slowdowns, ..PlannerState::default() };
    assert_eq!(tidegate_planner::health::slowdown_findings(&state, &fleet).len(), 20);
    fleet.probing.sample = vec![EndpointIx(0)];
    let [finding] = &tidegate_planner::health::slowdown_findings(&state, &fleet)[..] else {
        panic!("one finding for all")
    };
    assert!(finding.evidence.starts_with("responses of 20 services are slow"), "{finding:?}");
}
