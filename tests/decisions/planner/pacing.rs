//! Which moves wait for which. Moves or flapping elsewhere delay neither a drain nor an economic move; activity at
//! their destination does, for a bounded time.

use crate::support::*;
use crate::world::World;
use tidegate_domain::*;

/// Fails for one second in every `period`.
fn flickers(clock: u64, period: u64) -> bool {
    clock % period < 1_000
}

#[test]
fn flapping_endpoint_does_not_starve_a_drain() {
    for (location, elsewhere) in [("gcp/asia-southeast1", true), ("azure/westeurope", false)] {
        let mut w = World::settled(payroll());
        let flapping = endpoints_in(&w.fleet, region(&w.fleet, location))[0].at();
        let tick = |w: &mut World| {
            let fails = flickers(w.clock + 250, 8_000);
            assert_eq!(w.tick_failing(250, |e| e == flapping && fails), []);
            // Without a hold-down, as when many endpoints take turns.
            w.state.endpoints[flapping].recoveries = 0;
        };
        (0..80).for_each(|_| tick(&mut w));
        w.drain(1, Scope::Provider(provider(&w.fleet, "aws")));
        let requested_at = w.clock;
        let (mut waited, mut began) = (false, None);
        while w.provider_share("payroll/eu", "edge-de", "aws") > 0 && w.clock < requested_at + 120_000 {
            tick(&mut w);
            let reasons = &w.split_report("payroll/eu", "edge-de").waits;
            waited |= reasons.iter().any(|r| matches!(r, Reason::Unsettled { .. }));
            let moved = w.provider_share("payroll/eu", "edge-de", "aws") < 6_000;
            began = began.or(moved.then_some(w.clock - requested_at));
        }
        // If its destination is flapping, the drain waits and reports that, but not forever.
        assert_eq!(waited, !elsewhere, "{location}");
        let most = if elsewhere { 250 } else { 3 * w.fleet.rules.settle.0 + 250 };
        assert!(began.is_some_and(|ms| ms <= most), "{location}: began after {began:?}");
        assert_eq!(w.provider_share("payroll/eu", "edge-de", "aws"), 0, "{location}");
    }
}

#[test]
fn unrelated_failing_region_does_not_block_economic_moves() {
    for half_dead in [true, false] {
        let mut w = World::with_short_dwell(payroll());
        let location = region(&w.fleet, "gcp/asia-southeast1");
        let third = w.fleet.endpoints[endpoints_in(&w.fleet, location)[0].at()].clone();
        w.fleet.endpoints.push(Endpoint { name: name("third"), host: "10.9.9.9".to_owned(), ..third });
        w.run(5_000);
        let endpoints = endpoints_in(&w.fleet, location);
        let tick = |w: &mut World| {
            let fails = flickers(w.clock + 250, 6_000);
            // Two of three endpoints are dead, and so is the region. The third responds throughout.
            let dead = |e: usize| match half_dead {
                true => endpoints[..2].iter().any(|o| o.at() == e),
                false => endpoints[0].at() == e && fails,
            };
            assert_eq!(w.tick_failing(250, dead), []);
        };
        (0..40).for_each(|_| tick(&mut w));
        w.make_cheap("azure/westeurope");
        (0..160).for_each(|_| tick(&mut w));
        assert!(w.share("payroll/eu", "edge-de", "azure/westeurope") >= 6_000, "half dead: {half_dead}");
    }
}

#[test]
fn economic_move_avoids_regions_that_a_shed_class_could_use() {
    let mut w = World::with_short_dwell(payroll());
    let low = class(&w.fleet, "payroll/open");
    w.demand = ["edge-de", "edge-us"].map(|g| (low, group(&w.fleet, g), rps(4_000))).to_vec();
    w.run(10_000);
    assert!(w.report().alarms.iter().any(|a| matches!(a, Alarm::Shedding { .. })), "{:?}", w.report().alarms);
    w.make_cheap("azure/westeurope");
    let before = w.share("payroll/eu", "edge-de", "azure/westeurope");
    w.run(60_000);
    assert_eq!(w.share("payroll/eu", "edge-de", "azure/westeurope"), before);
    assert!(w.split_report("payroll/eu", "edge-de").waits.contains(&Reason::SafetyFirst));
    w.demand.clear();
    w.run(120_000);
    assert_eq!(w.share("payroll/eu", "edge-de", "azure/westeurope"), 6_000);
}

#[test]
fn all_down_falls_back_to_the_plan_of_the_last_minute() {
    let mut w = World::with_short_dwell(payroll());
    let flapping = endpoints_in(&w.fleet, region(&w.fleet, "gcp/asia-southeast1"))[0].at();
    let tick = |w: &mut World| {
        let fails = flickers(w.clock + 500, 40_000);
        assert_eq!(w.tick_failing(500, |e| e == flapping && fails), []);
    };
    (0..120).for_each(|_| tick(&mut w));
    let old = w.split("payroll/eu", "edge-de").weights.clone();
    w.make_cheap("azure/westeurope");
    (0..400).for_each(|_| tick(&mut w));
    let then = w.split("payroll/eu", "edge-de").weights.clone();
    assert_ne!(old, then, "an economic move changed the shares long ago");
    // One provider fails first, which moves the weights, and then the rest.
    let aws = provider(&w.fleet, "aws");
    let fleet = w.fleet.clone();
    let first = |e: usize| fleet.provider_of(fleet.endpoints[e].region) == aws;
    for t in 0..60 {
        assert_eq!(w.tick_failing(500, |e| t >= 20 || first(e)), []);
    }
    assert_eq!(w.split("payroll/eu", "edge-de").weights, then);
}

#[test]
fn raising_minimum_regions_spreads_the_traffic() {
    let mut fleet = two_services();
    fleet.rules.min_serving_regions = 1;
    let mut w = World::settled(fleet);
    assert_eq!(w.split("a/eu", "edge-de").weights.len(), 1);
    w.fleet.rules.min_serving_regions = 2;
    w.run(60_000);
    assert_eq!(w.split("a/eu", "edge-de").weights.len(), 2);
    assert_eq!(w.split_report("a/eu", "edge-de").waits, []);
}

#[test]
fn restore_works_when_policy_denies_only_economic_moves() {
    let mut w = World::settled(two_services());
    for ((_, _, kind), answer) in &mut w.mask.answers {
        answer.allow = *kind != MoveKind::Economic;
    }
    let location = Scope::Region(region(&w.fleet, "aws/eu-central-1"));
    w.drain(1, location);
    w.run(60_000);
    assert_eq!(w.share("a/eu", "edge-de", "aws/eu-central-1"), 0);
    w.intents.drains.clear();
    w.run(60_000);
    assert_eq!(w.share("a/eu", "edge-de", "aws/eu-central-1"), 0, "it may not return without a restore");
    w.intents.restores.push(Restore { scope: location, service: None, at: w.wall() });
    w.run(60_000);
    assert_eq!(w.share("a/eu", "edge-de", "aws/eu-central-1"), 10_000);
}

/// A provider's share excludes the load that is leaving it. Its other regions take that load, and while they have
/// headroom no other provider exceeds the class's limit.
#[test]
fn load_leaving_a_gray_region_may_stay_with_its_provider() {
    let mut w = World::settled(payroll());
    let gray = region(&w.fleet, "aws/us-east-1");
    let most = |w: &World| {
        let clouds = ["aws", "azure", "gcp"].map(|cloud| w.provider_share("payroll/apac", "edge-us", cloud));
        clouds.into_iter().max().unwrap()
    };
    assert!(w.share("payroll/apac", "edge-us", "aws/us-east-1") >= 3_400, "{:?}", w.split("payroll/apac", "edge-us"));
    for _ in 0..120 {
        w.tick_seeing(500, |_, e| if e.region == gray { TargetState::Slow } else { TargetState::Ok });
        assert!(most(&w) <= 6_000, "at {}: {:?}", w.clock, w.split("payroll/apac", "edge-us"));
    }
    assert_eq!(w.share("payroll/apac", "edge-us", "aws/us-east-1"), 0);
}
