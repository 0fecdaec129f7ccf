//! Latency as a passive health signal: when a region counts as slow, what follows, and that it is never Down.

use crate::support::*;
use crate::world::World;
use tidegate_domain::*;
use tidegate_planner::why;

const AWS: &str = "aws/eu-central-1";
const AZURE: &str = "azure/westeurope";

/// Statistics of one group's edges: 1,000 requests each, taking 410 ms instead of 20 ms at the edges that find it slow.
#[derive(Clone, Copy)]
struct Row {
    group: &'static str,
    region: &'static str,
    edges: u32,
    slow: u32,
    degraded: u32,
    failing: u32,
    errors: u64,
}

fn row(location: &'static str, slow: u32) -> Row {
    Row { group: "edge-de", region: location, edges: 3, slow, degraded: 0, failing: 0, errors: 0 }
}

fn traffic(fleet: &Fleet, rows: &[Row]) -> Vec<TrafficStats> {
    let stats = |r: &Row| TrafficStats {
        service: ServiceIx(0),
        region: region(fleet, r.region),
        group: group(fleet, r.group),
        edges: r.edges,
        degraded: r.degraded,
        failing: r.failing,
        succeeding: r.edges - r.failing,
        issued: u64::from(r.edges) * 1_000,
        errors: r.errors,
        slow: r.slow,
        slow_requests: u64::from(r.slow) * 1_000,
        slow_duration: Millis(u64::from(r.slow) * 410_000),
        slow_baseline: Millis(u64::from(r.slow) * 20_000),
    };
    rows.iter().map(stats).collect()
}

fn tick(w: &mut World, ms: u64, rows: &[Row]) -> CycleOutput {
    let output = w.tick_with(ms, |input| input.view.traffic = traffic(&input.fleet, rows)).clone();
    w.repeat_cycle();
    output
}

#[test]
fn region_is_slow_only_if_most_edges_agree_and_a_sibling_is_fast() {
    let us = |slow| Row { group: "edge-us", ..row(AWS, slow) };
    let fast = row(AZURE, 0);
    let alone = Row { edges: 1, ..row(AWS, 1) };
    let mixed = |errors| Row { degraded: 1, errors, ..row(AWS, 1) };
    let (degraded, healthy) = (Health::Degraded, Health::Healthy);
    let cases: [(&str, Vec<Row>, Health); 12] = [
        ("all", vec![row(AWS, 3), fast], degraded),
        ("two of three", vec![row(AWS, 2), fast], degraded),
        ("one of three", vec![row(AWS, 1), fast], healthy),
        ("one edge alone", vec![alone, fast], healthy),
        ("two edges, one of which finds it slow", vec![Row { edges: 2, ..row(AWS, 1) }, fast], healthy),
        ("everywhere", vec![row(AWS, 3), row(AZURE, 3)], healthy),
        ("a sibling has errors", vec![row(AWS, 3), Row { degraded: 3, errors: 300, ..row(AZURE, 0) }], healthy),
        ("fast for another group", vec![row(AWS, 3), us(1), fast], healthy),
        ("slow for both groups", vec![row(AWS, 3), us(2), fast], degraded),
        ("nothing else is measured", vec![row(AWS, 3)], degraded),
        ("one slow, one with errors", vec![mixed(60), fast], degraded),
        ("one slow, one with a failure or two", vec![mixed(4), fast], healthy),
    ];
    for (case, rows, expected) in cases {
        let mut w = World::settled(payroll());
        tick(&mut w, 500, &rows);
        assert_eq!(w.health(AWS), expected, "{case}");
        assert!(w.state.regions.iter().chain(&w.state.providers).all(|h| h.0 != Health::Down), "{case}");
    }
}

#[test]
fn slow_region_is_drained_in_steps_with_a_reason() {
    let mut w = World::steady(payroll());
    let reason = "3 of 3 edges see 410 ms instead of 20 ms there";
    w.assert_leaves_in_steps(AWS, reason, |w| drop(tick(w, 500, &[row(AWS, 3), row(AZURE, 0)])));
    let found = &why::findings(&w.state, &w.fleet)[0];
    assert_eq!((found.kind, found.name.as_str(), found.status), ("place", "payroll in aws/eu-central-1", "slow"));
    assert_eq!(found.evidence, "3 of 3 edges see 410 ms instead of 20 ms");
}

#[test]
fn slowness_neither_causes_nor_extends_down() {
    let mut w = World::settled(payroll());
    let fails = Row { failing: 3, errors: 3_000, ..row(AWS, 0) };
    tick(&mut w, 500, &[fails, row(AZURE, 0)]);
    assert_eq!(w.health(AWS), Health::Down);
    let seen = w.state.passive_failures[0].last_seen;
    for _ in 0..118 {
        tick(&mut w, 500, &[row(AWS, 3), row(AZURE, 0)]);
        assert_eq!((w.state.passive_failures[0].last_seen, w.state.passive_failures[0].health), (seen, Health::Down));
    }
    for _ in 0..4 {
        tick(&mut w, 500, &[row(AWS, 3), row(AZURE, 0)]);
    }
    let failure = w.state.passive_failures[0];
    assert_eq!((failure.health, failure.relapses), (Health::Degraded, 1), "it is retried, and then found slow");
}

/// Siblings of a failing region are compared by error rate only: one that is slow under the extra load is better.
#[test]
fn failing_region_is_left_for_a_slow_one() {
    let mut w = World::settled(payroll());
    let fails = Row { failing: 3, errors: 3_000, ..row(AWS, 0) };
    tick(&mut w, 500, &[fails, row(AZURE, 3)]);
    assert_eq!(w.health(AWS), Health::Down);
}

#[test]
fn slowness_that_follows_the_traffic_goes_back() {
    // (edges out of three that find the receivers slow after one step, whether the move continues)
    for (slow, continues) in [(3, false), (1, true)] {
        let mut w = World::steady(payroll());
        let locations: Vec<&'static str> = w.fleet.regions.iter().map(|r| &*r.name.to_string().leak()).collect();
        let at = |others: u32| -> Vec<Row> {
            locations.iter().map(|p| row(p, if *p == AWS { 3 } else { others })).collect()
        };
        let (start, began) = (w.share("payroll/eu", "edge-de", AWS), w.clock);
        while w.share("payroll/eu", "edge-de", AWS) == start {
            tick(&mut w, 500, &at(0));
            assert!(w.clock < began + 30_000, "no first step");
        }
        let after_one = w.share("payroll/eu", "edge-de", AWS);
        assert!(after_one > 0, "a second step must remain");
        let mut reported = false;
        for _ in 0..80 {
            let out = tick(&mut w, 500, &at(slow));
            let is = w.share("payroll/eu", "edge-de", AWS);
            assert!(continues || is >= after_one, "it goes no further");
            reported |= out.report.moves.iter().any(|m| matches!(m.cause, Reason::FailureFollowed { .. }));
        }
        assert_eq!(reported, !continues, "the reason is reported");
        assert_eq!(w.share("payroll/eu", "edge-de", AWS), if continues { 0 } else { start });
    }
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
    let errors = |errors| [Row { failing: 3, errors, ..row(AWS, 0) }, row(AZURE, 0)];
    let (clock, during) = (w.clock, w.state.clone());
    for (after, rows, expected) in
        [(14_500, errors(2_000), false), (0, errors(2_800), true), (15_000, errors(2_000), true)]
    {
        tick(&mut w, after, &rows);
        assert_eq!(w.health(AWS) == Health::Down, expected, "after {after} ms");
        (w.clock, w.state) = (clock, during.clone());
    }
}

#[test]
fn first_signs_at_the_edges_wait_for_a_shared_slowdown() {
    for (lead, blamed) in [(1_000, false), (2_500, true)] {
        let mut w = World::steady(payroll()).with_onsets();
        w.traffic = traffic(&w.fleet, &[row(AWS, 3), row(AZURE, 0)]);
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
