//! Recovery from all-down and from a capacity shortage. Recovery must not cause shedding, and shed load must return
//! promptly, highest priority first.

use crate::fixtures::{runner, shed_bps};
use crate::support::*;
use crate::world::World;
use proptest::prelude::*;
use tidegate_domain::*;
use tidegate_planner::{lint, why};

/// The shed share of each split that sheds.
fn shed(w: &World) -> Vec<(String, u64)> {
    let all = w.plan().splits.iter().filter(|s| shed_bps(s) > 0);
    all.map(|s| (format!("{} {}", w.fleet.class_name(s.class), s.group.0), shed_bps(s))).collect()
}

/// All endpoints fail for six seconds. Each then recovers after its entry in `delays`, in ms.
fn all_down_and_back(w: &mut World, delays: &[u64], mut each: impl FnMut(&World, Vec<lint::Violation>)) {
    for _ in 0..60 {
        let violations = w.tick_failing(100, |_| true);
        each(w, violations);
    }
    for t in 0..150 {
        let violations = w.tick_failing(100, |e| delays[e % delays.len()] > t * 100);
        each(w, violations);
    }
}

#[test]
fn the_end_of_an_all_down_sheds_nothing() {
    // Delays by endpoint: two per region, AWS first, and the last 300 ms after the first.
    let spread: Vec<u64> = (0..18).map(|e| e * 300 / 17).collect();
    let mut schedules = vec![spread.clone()];
    schedules.push(spread.iter().rev().copied().collect());
    schedules.push((0..18).map(|e| (e * 7 % 18) * 17).collect());
    for delays in schedules {
        let mut w = World::settled(shipped());
        let before = w.weights();
        let mut changed = 0;
        all_down_and_back(&mut w, &delays, |w, violations| {
            assert!(violations.is_empty(), "at {}: {violations:#?}", w.clock);
            assert_eq!(shed(w), Vec::new(), "at {}", w.clock);
            changed += usize::from(w.weights() != before);
        });
        assert_eq!(w.weights(), before);
        assert_eq!(changed, 0, "nothing needs to move when everything comes back at once");
        assert_eq!(w.report().alarms, []);
    }
}

#[test]
fn the_hold_after_an_all_down_is_bounded() {
    for (other_flaps, factor) in [(true, 2), (false, 0)] {
        let mut w = World::settled(shipped());
        w.run_failing(6_000, |_| true);
        // Only one region recovers, and it cannot hold everything. Another flaps or stays dead.
        let [back, other] =
            ["azure/westeurope", "gcp/europe-west4"].map(|r| endpoints_in(&w.fleet, region(&w.fleet, r)));
        let began = w.clock;
        let mut alive = None;
        while shed(&w).is_empty() && w.clock < began + 30_000 {
            let turn = usize::from((w.clock / 2_000).is_multiple_of(2));
            let responds = |e| back.contains(&e) || (other_flaps && e == other[turn]);
            assert_eq!(w.tick_failing(100, |e| !responds(e.into())), []);
            let healthy = w.state.endpoints[back[0].at()].health == Health::Healthy;
            alive = alive.or(healthy.then_some(w.clock));
            if shed(&w).is_empty() {
                assert_eq!(w.share("payroll/eu", "edge-de", "azure/westeurope"), 4000, "the earlier weights stay");
                let alarm = Alarm::AllDown { class: class(&w.fleet, "payroll/eu") };
                assert!(w.clock < 8_000 || w.report().alarms.contains(&alarm), "{:?}", w.report().alarms);
            }
        }
        let held = w.clock - alive.unwrap();
        assert!(held.abs_diff(w.fleet.rules.up_after.0 * factor) <= 500, "held for {held} ms");
        assert_eq!(w.share("payroll/eu", "edge-de", "azure/westeurope"), 10_000);
    }
}

#[test]
fn hold_ends_when_live_regions_can_carry_everything() {
    let mut w = World::settled(shipped());
    w.run_failing(6_000, |_| true);
    // Two of three clouds recover, and they can hold everything.
    let gcp = provider(&w.fleet, "gcp");
    let fleet = w.fleet.clone();
    let dead = |e: usize| fleet.provider_of(fleet.endpoints[e].region) == gcp;
    for _ in 0..60 {
        assert_eq!(w.tick_failing(100, dead), []);
        assert_eq!(shed(&w), Vec::new());
    }
    for s in &w.plan().splits {
        assert!(s.weights.iter().all(|x| w.fleet.provider_of(x.region) != gcp), "{}", w.fleet.class_name(s.class));
    }
}

#[test]
fn shed_load_returns_within_a_settle_period_highest_priority_first() {
    let mut w = World::settled(shipped());
    w.demand = vec![
        (class(&w.fleet, "payroll/us"), GroupIx(1), rps(150)),
        (class(&w.fleet, "payroll/apac"), GroupIx(0), rps(150)),
        (class(&w.fleet, "payroll/open"), GroupIx(0), rps(150)),
    ];
    w.run(20_000);
    assert_eq!(shed(&w), Vec::new());
    w.kill("aws");
    w.run(3_000);
    let low = shed(&w);
    assert!(low.iter().all(|s| s.0.starts_with("payroll/open")), "{low:?}");
    // One more region of each cloud fails. High-priority classes are shed too, and the low one keeps only the region
    // that no other may use.
    w.dead.extend(["azure/westeurope", "gcp/us-east4"].map(|r| region(&w.fleet, r)));
    w.run(12_000);
    assert!(shed(&w).iter().any(|s| !s.0.starts_with("payroll/open")), "{:?}", shed(&w));
    let open = w.plan().splits.iter().filter(|s| s.class == class(&w.fleet, "payroll/open"));
    let belgium = region(&w.fleet, "gcp/europe-west1");
    for s in open {
        let refused = s.serving == Serving::Routed { shed: Bps::FULL };
        assert!(refused || s.weights.iter().all(|x| x.region == belgium), "{s:?}");
    }
    // Everything recovers.
    w.dead.clear();
    let mut healthy_at = None;
    let began = w.clock;
    let mut high_since = None;
    while w.clock < began + 40_000 && !(shed(&w).is_empty() && high_since.is_some()) {
        w.tick(100);
        let healthy = w.state.endpoints.iter().all(|e| e.health == Health::Healthy);
        healthy_at = healthy_at.or(healthy.then_some(w.clock));
        let high = shed(&w).iter().any(|s| !s.0.starts_with("payroll/open"));
        if !high {
            high_since = high_since.or(Some(w.clock));
        }
    }
    let (healthy_at, high, all) = (healthy_at.unwrap(), high_since.unwrap(), w.clock);
    assert!(high <= all);
    let late = all.saturating_sub(healthy_at);
    assert!(late <= w.fleet.rules.settle.0, "shed for {late} ms after everything was healthy");
    w.run(60_000);
    assert_eq!(shed(&w), Vec::new());
}

#[test]
fn a_provider_that_comes_back_changes_the_plan_once() {
    let mut w = World::settled(shipped());
    let aws = provider(&w.fleet, "aws");
    let fleet = w.fleet.clone();
    let in_aws = |e: usize| fleet.provider_of(fleet.endpoints[e].region) == aws;
    w.run_failing(68_000, in_aws);
    let mut plan = w.plan().clone();
    let mut messages = Vec::new();
    // Its six endpoints recover one every 150 ms.
    for t in 0..120 {
        assert_eq!(w.tick_failing(100, |e| in_aws(e) && 150 * (e as u64) > t * 100), []);
        if *w.plan() != plan {
            messages.push(why::change_message(&plan, w.plan(), &w.fleet));
            plan = w.plan().clone();
        }
    }
    let regions = "aws/eu-central-1, aws/us-east-1, aws/ap-southeast-1";
    assert_eq!(messages, [format!("adds to the spill order: {regions}")]);
    assert_eq!(why::change_message(&plan, &plan, &w.fleet), "");
}

#[test]
fn endpoint_is_excluded_only_in_regions_the_plan_uses() {
    let mut w = World::settled(shipped());
    let one = endpoints_in(&w.fleet, region(&w.fleet, "azure/westeurope"))[0];
    let before = w.plan().clone();
    w.run_failing(2_000, |e| e == one.at());
    assert_eq!(w.plan().excluded_endpoints, [one]);
    let out = why::change_message(&before, w.plan(), &w.fleet);
    assert_eq!(out, "removes from routing: payroll-azure-westeurope-0");
    // A drained region gets no traffic, so its endpoints do not affect the plan.
    let scope = Scope::Region(region(&w.fleet, "azure/westeurope"));
    w.drain(1, scope);
    w.run_failing(60_000, |e| e == one.at());
    assert_eq!(w.plan().excluded_endpoints, []);
}

#[test]
fn excluded_endpoint_stays_excluded_while_unknown() {
    let mut w = World::settled(shipped());
    let pair = endpoints_in(&w.fleet, region(&w.fleet, "azure/westeurope"));
    let (one, other) = (pair[0], pair[1]);
    w.run_failing(2_000, |e| e == one.at());
    assert_eq!(w.plan().excluded_endpoints, [one]);
    // It responds to every second prober only, so there is no quorum for a minute.
    for _ in 0..600 {
        assert_eq!(w.tick_failing_per_prober(100, |v, e| e == one.at() && v % 2 == 0), []);
        assert_eq!(w.plan().excluded_endpoints, [one], "at {} ms", w.clock);
    }
    // The other endpoint now fails for all probers. The region must keep at least one.
    for _ in 0..20 {
        assert_eq!(w.tick_failing_per_prober(100, |v, e| e == other.at() || (e == one.at() && v % 2 == 0)), []);
    }
    assert_eq!(w.plan().excluded_endpoints, [other]);
    w.run_failing(10_000, |_| false);
    assert_eq!(w.plan().excluded_endpoints, []);
}

/// Random all-downs with partial and staggered recoveries: the linter never finds a violation, no class is shed while a
/// lower-priority one is served, and shedding ends soon after everything is healthy.
#[test]
fn recovery_from_all_down_respects_shed_order() {
    let demand = prop::collection::vec(0_u64..220, 5);
    let schedules = prop::collection::vec(prop_oneof![0_u64..600, 0_u64..30_000, Just(60_000)], 18);
    let again = prop::collection::vec((0_usize..18, 0_u64..30_000), 0..6);
    let fails = prop::collection::vec(0_u64..6_000, 3);
    type Scenario = (Vec<u64>, Vec<u64>, Vec<(usize, u64)>, Vec<u64>);
    let scenario = |(demand, schedules, again, fails): Scenario| {
        let mut w = World::settled(shipped());
        let classes = ["eu", "us-ca", "us", "apac", "open"].map(|c| class(&w.fleet, &format!("payroll/{c}")));
        w.fleet.classes[classes[2].at()].priority = 1;
        w.demand = classes.iter().zip(&demand).flat_map(|(c, d)| [(*c, GroupIx(0), rps(*d))]).collect();
        w.run(15_000);
        let fleet = w.fleet.clone();
        let start = w.clock;
        for t in (0..55_000_u64).step_by(250) {
            let dead = |e: usize| {
                let cloud = fleet.provider_of(fleet.endpoints[e].region).at();
                let failed = t >= fails[cloud] && t < (6_000 + schedules[e]).min(45_000);
                failed || again.iter().any(|(x, at)| *x == e && (6_000 + at..9_000 + at).contains(&t) && t < 45_000)
            };
            let violations = w.tick_failing(250, dead);
            if let Some(violation) = violations.first() {
                return Err(TestCaseError::fail(format!("{violation} at {} ms", w.clock - start)));
            }
        }
        w.tick_failing(5_000, |_| false);
        let sum: u64 = demand.iter().sum();
        let left = shed(&w);
        if sum < 350 && !left.is_empty() {
            return Err(TestCaseError::fail(format!("still shed: {left:?}")));
        }
        Ok(())
    };
    runner(96, 100).run(&(demand, schedules, again, fails), scenario).unwrap();
}
