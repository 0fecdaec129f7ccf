//! Flapping: the hold-down of endpoints and regions, and the bound on moves that undo each other (I19).

use crate::support::*;
use crate::world::World;
use tidegate_domain::*;
use tidegate_planner::why;

const AWS: &str = "aws/eu-central-1";
const AZURE: &str = "azure/westeurope";
const GCP: &str = "gcp/europe-west4";

/// Three providers with one region and two probers each, and an outside site. AWS is the cheapest.
fn three_regions(demand: u64) -> World {
    let mut builder = three_areas()
        .region(AWS, "DE", "europe", 500, 100)
        .region(AZURE, "NL", "europe", 500, 120)
        .region(GCP, "NL", "europe", 500, 140)
        .outside("outside/frankfurt", "DE", "europe")
        .group("edge-de", "DE", "europe")
        .service("payroll")
        .class("eu", only(&["DE", "NL"]), 0, &[("edge-de", demand)])
        .endpoints_everywhere(2);
    for (i, location) in [AWS, AZURE, GCP, "outside/frankfurt"].repeat(2).into_iter().enumerate() {
        builder = builder.vantage(&format!("prober-{i}"), location);
    }
    let mut fleet = builder.build();
    (fleet.rules.min_dwell, fleet.classes[0].provider_share_max) = (Millis(1_000), Bps::FULL);
    World::steady(fleet)
}

fn endpoints(w: &World, locations: &[&str]) -> Vec<usize> {
    locations.iter().flat_map(|l| endpoints_in(&w.fleet, region(&w.fleet, l))).map(EndpointIx::at).collect()
}

/// One cycle in which each prober sees `state(prober)` for the `affected` endpoints, and the `dead` ones failing.
fn tick(w: &mut World, affected: &[usize], dead: &[usize], state: impl Fn(usize) -> TargetState) {
    let sees = |v: VantageIx, e: EndpointIx| match e.at() {
        e if dead.contains(&e) => TargetState::Failing,
        e if affected.contains(&e) => state(v.at()),
        _ => TargetState::Ok,
    };
    w.tick_with(500, |input| input.view.reports = view_of(&input.fleet, input.now, sees).reports);
    w.repeat_cycle();
}

/// Fails the endpoints for 3 s, and returns how long they then take to be healthy.
fn outage(w: &mut World, affected: &[usize], dead: &[usize]) -> u64 {
    (0..6).for_each(|_| tick(w, affected, dead, |_| TargetState::Failing));
    tick(w, affected, dead, |_| TargetState::Ok);
    let start = w.clock;
    while w.state.endpoints[affected[0]].health != Health::Healthy {
        tick(w, affected, dead, |_| TargetState::Ok);
        assert!(w.clock - start < 300_000);
    }
    w.clock - start
}

/// As with real probers, the votes split at each change, and failures look intermittent for 4 s before they are reported.
#[test]
fn flapping_endpoint_or_region_is_put_back_once_in_six_flaps() {
    use TargetState::{Failing, Ok, Slow};
    for (count, kind) in [(1, "endpoint"), (2, "region")] {
        let mut w = three_regions(100);
        let flapping = &endpoints(&w, &[AWS])[..count];
        let is_routed = |w: &World| {
            let split = w.split("payroll/eu", "edge-de");
            let listed = split.receivers().chain(split.spill.concat()).any(|r| r == region(&w.fleet, AWS));
            listed && !w.plan().excluded_endpoints.contains(&flapping[0].into())
        };
        let mut put_back = 0;
        for step in (0..32).cycle().take(6 * 32) {
            let was_routed = is_routed(&w);
            tick(&mut w, flapping, &[], |prober| match step {
                0 | 8 if prober < 4 => Ok,
                0..=8 => Failing,
                9..24 => Ok,
                _ => Slow,
            });
            put_back += u32::from(!was_routed && is_routed(&w));
        }
        assert_eq!(put_back, 1, "{kind}");
        let found = why::findings(&w.state, &w.fleet);
        let held: Vec<_> = found.iter().filter(|f| f.status == "held down").collect();
        assert_eq!(held.iter().map(|f| f.kind).collect::<Vec<_>>(), [kind]);
        assert!(held[0].evidence.ends_with("pass checks for 18.0 s, not 4.5 s"), "{}", held[0].evidence);
        w.run(20_000);
        assert!(is_routed(&w) && why::findings(&w.state, &w.fleet).is_empty(), "{kind}");
    }
}

#[test]
fn hold_down_doubles_up_to_a_limit_and_decays() {
    let mut w = three_regions(100);
    let flapping = &endpoints(&w, &[AWS])[..1];
    let delays = [0; 7].map(|_| outage(&mut w, flapping, &[]));
    assert_eq!(delays, [4_500, 18_000, 36_000, 72_000, 144_000, 288_000, 288_000]);
    w.tick(3 * 72_000);
    assert_eq!(outage(&mut w, flapping, &[]), 36_000, "three of five recoveries are forgotten");
    w.tick(3 * 72_000);
    assert_eq!(outage(&mut w, flapping, &[]), 4_500);
}

#[test]
fn last_region_is_not_held_down() {
    // (demand, the dead regions, the second recovery's delay). One region carries 400 requests per second.
    let cases: [(u64, &[&str], u64); 3] = [(100, &[AZURE, GCP], 4_500), (600, &[GCP], 4_500), (100, &[GCP], 18_000)];
    for (demand, dead, expected) in cases {
        let mut w = three_regions(demand);
        let (flapping, dead) = (endpoints(&w, &[AWS]), endpoints(&w, dead));
        assert_eq!(outage(&mut w, &flapping, &[]), 4_500);
        assert_eq!(outage(&mut w, &flapping, &dead), expected, "{demand} rps, {dead:?} dead");
    }
}

#[test]
fn held_region_takes_over_as_soon_as_the_others_are_down() {
    let mut w = three_regions(100);
    let (flapping, others) = (endpoints(&w, &[AWS]), endpoints(&w, &[AZURE, GCP]));
    outage(&mut w, &flapping, &[]);
    tick(&mut w, &flapping, &[], |_| TargetState::Failing);
    w.run(6_000);
    assert_eq!(w.health(AWS), Health::Down);
    (0..2).for_each(|_| tick(&mut w, &[], &others, |_| TargetState::Ok));
    assert_eq!((w.share("payroll/eu", "edge-de", AWS), &w.report().alarms[..]), (10_000, &[][..]));
}

/// AWS is slow for 70 s, which is no short fault, and then fast for 15 s, again and again.
#[test]
fn i19_bounds_reversals_but_never_delays_a_safety_move_or_drain() {
    let mut w = three_regions(100);
    let aws = endpoints(&w, &[AWS]);
    let share = |w: &World| w.share("payroll/eu", "edge-de", AWS);
    let (mut reversals, mut rising, mut waited) = (Vec::new(), None, false);
    for step in 0..1_600 {
        let before = share(&w);
        tick(&mut w, &aws, &[], |_| if step % 170 < 140 { TargetState::Slow } else { TargetState::Ok });
        if share(&w) != before && rising.replace(share(&w) > before) == Some(share(&w) < before) {
            reversals.push(w.clock);
        }
        let is_bound = |r: &Reason| matches!(r, Reason::Assertion { rule } if rule.contains("undo"));
        waited = w.split_report("payroll/eu", "edge-de").waits.iter().any(is_bound);
        if waited && reversals.len() >= 8 {
            break;
        }
    }
    assert!(waited && reversals.len() == 8, "{reversals:?}");
    assert!(reversals.windows(5).all(|five| five[4] - five[0] >= 300_000), "{reversals:?}");

    let bounded = w.state.clone();
    let azure = region(&w.fleet, AZURE);
    assert!(w.share("payroll/eu", "edge-de", AZURE) > 0);
    w.dead = vec![azure];
    w.tick(500);
    assert_eq!(w.share("payroll/eu", "edge-de", AZURE), 0);

    (w.state, w.dead) = (bounded, Vec::new());
    w.drain(1, Scope::Region(azure));
    w.run(35_000);
    assert_eq!(share(&w), 10_000, "the drain undoes the last move away from AWS");
}
