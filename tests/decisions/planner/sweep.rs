//! Endpoints outside the sample, on which the sweep has no verdict.

use crate::support::*;
use crate::world::World;
use tidegate_domain::*;

const AWS: RegionIx = RegionIx(0);
/// The second of the four endpoints in [`AWS`].
const SWEPT: EndpointIx = EndpointIx(1);

/// Three regions with four endpoints each, of which the first is in the sample. AWS is the cheapest.
fn swept_fleet() -> Fleet {
    let mut fleet = three_areas()
        .region("aws/eu-central-1", "DE", "europe", 800, 100)
        .region("azure/germanywest", "DE", "europe", 800, 150)
        .region("gcp/europe-west3", "DE", "europe", 800, 200)
        .outside("outside/frankfurt", "DE", "europe")
        .group("edge-de", "DE", "europe")
        .service("shop")
        .class("eu", only(&["DE"]), 0, &[("edge-de", 400)])
        .endpoints_everywhere(4)
        .vantage("aws-1", "aws/eu-central-1")
        .vantage("azure-1", "azure/germanywest")
        .vantage("gcp-1", "gcp/europe-west3")
        .vantage("outside-1", "outside/frankfurt")
        .vantage("outside-2", "outside/frankfurt")
        .build();
    fleet.probing.sample = vec![EndpointIx(0), EndpointIx(4), EndpointIx(8)];
    fleet
}

/// Runs three seconds of checked cycles. The probers have no result for any swept endpoint but [`SWEPT`].
fn run_with_swept(w: &mut World, state: TargetState) {
    for _ in 0..6 {
        w.tick_with(500, |input| {
            for report in input.view.reports.iter_mut().flatten() {
                for (index, target) in report.targets.iter_mut().enumerate() {
                    if input.fleet.probing.is_swept(index.into()) {
                        *target = TargetState::Unseen;
                    }
                }
                report.targets[SWEPT.at()] = state;
            }
        });
    }
}

fn excluded(w: &World) -> &[EndpointIx] {
    &w.state.plan.as_ref().unwrap().excluded_endpoints
}

#[test]
fn unswept_endpoints_take_traffic_in_an_outage() {
    let mut w = World::new(swept_fleet());
    run_with_swept(&mut w, TargetState::Unseen);
    assert_eq!(w.share("shop/eu", "edge-de", "aws/eu-central-1"), 10_000);
    assert!(w.report().alarms.is_empty(), "{:?}", w.report().alarms);

    w.dead = vec![AWS];
    run_with_swept(&mut w, TargetState::Unseen);
    // The sampled endpoint alone could take only 160 of the 400 requests per second.
    assert_eq!(w.share("shop/eu", "edge-de", "azure/germanywest"), 10_000);
    assert!(w.report().alarms.is_empty(), "{:?}", w.report().alarms);
    w.repeat_cycle();
}

#[test]
fn excluded_swept_endpoint_stays_excluded_without_results() {
    let mut w = World::new(swept_fleet());
    run_with_swept(&mut w, TargetState::Ok);
    assert!(excluded(&w).is_empty());
    run_with_swept(&mut w, TargetState::Failing);
    assert_eq!(excluded(&w), [SWEPT]);
    run_with_swept(&mut w, TargetState::Unseen);
    assert_eq!(excluded(&w), [SWEPT]);
    assert_eq!(w.share("shop/eu", "edge-de", "aws/eu-central-1"), 10_000);
}

fn health_of(w: &World, endpoint: EndpointIx) -> Health {
    w.state.endpoints[endpoint.at()].health
}

#[test]
fn outage_moves_traffic_after_the_results_of_the_sweep_have_expired() {
    let mut w = World::settled(swept_fleet());
    run_with_swept(&mut w, TargetState::Unseen);
    w.dead = vec![AWS];
    run_with_swept(&mut w, TargetState::Unseen);
    assert_eq!(w.share("shop/eu", "edge-de", "azure/germanywest"), 10_000);
    assert!(w.report().alarms.is_empty(), "{:?}", w.report().alarms);
}

#[test]
fn old_results_of_the_sweep_do_not_outvote_an_outage() {
    let mut w = World::settled(swept_fleet());
    w.dead = vec![AWS];
    run_with_swept(&mut w, TargetState::Ok);
    let verdict = w.state.endpoints[SWEPT.at()];
    assert_eq!((verdict.health, verdict.healthy_since), (Health::Down, None));
}

#[test]
fn return_with_the_region_is_no_flap_of_a_swept_endpoint() {
    for old_result in [TargetState::Unseen, TargetState::Ok] {
        let mut w = World::new(swept_fleet());
        run_with_swept(&mut w, old_result);
        w.dead = vec![AWS];
        run_with_swept(&mut w, old_result);
        w.dead.clear();
        for _ in 0..4 {
            run_with_swept(&mut w, old_result);
        }
        assert_ne!(health_of(&w, SWEPT), Health::Down);
        run_with_swept(&mut w, TargetState::Failing);
        assert_eq!(health_of(&w, SWEPT), Health::Down);
        assert!(!w.state.endpoints[SWEPT.at()].is_held_down(), "{old_result:?}");
    }
}

#[test]
fn unswept_endpoints_return_with_their_region() {
    let mut w = World::new(swept_fleet());
    run_with_swept(&mut w, TargetState::Unseen);
    w.dead = vec![AWS];
    run_with_swept(&mut w, TargetState::Unseen);
    assert_eq!(health_of(&w, SWEPT), Health::Down);
    w.dead.clear();
    for _ in 0..4 {
        run_with_swept(&mut w, TargetState::Unseen);
    }
    w.dead = vec![RegionIx(1), RegionIx(2)];
    run_with_swept(&mut w, TargetState::Unseen);
    assert_eq!(w.share("shop/eu", "edge-de", "aws/eu-central-1"), 10_000);
}

#[test]
fn unswept_endpoints_return_although_probers_see_the_return_at_different_times() {
    // Each bit is a prober for which the region's sample fails for longer.
    for late_probers in 0..32_u32 {
        let mut w = World::new(swept_fleet());
        run_with_swept(&mut w, TargetState::Unseen);
        w.dead = vec![AWS];
        run_with_swept(&mut w, TargetState::Unseen);
        w.dead.clear();
        for _ in 0..6 {
            w.tick_with(500, |input| {
                for (prober, report) in input.view.reports.iter_mut().flatten().enumerate() {
                    for (index, target) in report.targets.iter_mut().enumerate() {
                        if input.fleet.probing.is_swept(index.into()) {
                            *target = TargetState::Unseen;
                        }
                    }
                    if late_probers & (1 << prober) != 0 {
                        report.targets[0] = TargetState::Failing;
                    }
                }
            });
        }
        for _ in 0..8 {
            run_with_swept(&mut w, TargetState::Unseen);
        }
        w.dead = vec![RegionIx(1), RegionIx(2)];
        run_with_swept(&mut w, TargetState::Unseen);
        assert_eq!(w.share("shop/eu", "edge-de", "aws/eu-central-1"), 10_000, "late probers {late_probers:05b}");
    }
}
