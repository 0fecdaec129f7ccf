//! Fleets without a quorum of providers: two clouds, three with one lost, and one cloud.

use crate::fixtures::edge_stats;
use crate::support::*;
use crate::world::World;
use tidegate_domain::*;
use tidegate_planner::{health, why};

const TWO_CLOUDS: &[&str] = &["aws/a", "gcp/a"];
const THREE_CLOUDS: &[&str] = &["aws/a", "azure/a", "gcp/a"];
const ONE_CLOUD: &[&str] = &["aws/a", "aws/b", "aws/c"];

/// The services `web` and `api` with two endpoints in each region. Earlier regions are cheaper.
fn fleet(regions: &[&str], probers_each: usize, references: bool) -> Fleet {
    let mut builder = three_areas().group("edge", "DE", "europe");
    for (cost, location) in (1..).zip(regions) {
        builder = builder.region(location, "DE", "europe", 100, cost * 100);
        for n in 0..probers_each {
            builder = builder.vantage(&format!("{}-{n}", location.replace('/', "-")), location);
        }
    }
    for service in ["web", "api"] {
        builder =
            builder.service(service).class("all", Permitted::Anywhere, 0, &[("edge", 10)]).endpoints_everywhere(2);
    }
    let mut fleet = builder.build();
    fleet.references.retain(|_| references);
    fleet
}

/// A signal about `web` in the region, from the edges or from the health query.
fn signal(fleet: &Fleet, location: &str, from_edges: bool, failing: bool) -> SiteSignal {
    SiteSignal {
        partly_failing: false,
        has_errors: from_edges && failing,
        region: region(fleet, location),
        service: ServiceIx(0),
        group: from_edges.then_some(GroupIx(0)),
        failing,
    }
}

/// Kills a region with its probers, and runs one cycle in which the edges' requests to it fail.
fn lose(w: &mut World, location: &str) {
    w.dead.push(region(&w.fleet, location));
    let failing = signal(&w.fleet, location, true, true);
    w.tick_with(500, |input| input.view.signals = vec![failing]);
}

fn spill(w: &World) -> Vec<String> {
    w.split("web/all", "edge").spill.iter().flatten().map(|r| w.fleet.regions[r.at()].name.to_string()).collect()
}

#[test]
fn every_small_fleet_leaves_a_dead_region_without_an_alarm() {
    let shapes: [&[&str]; 4] = [TWO_CLOUDS, THREE_CLOUDS, ONE_CLOUD, &["aws/a", "aws/b"]];
    for (regions, probers, references) in
        shapes.iter().flat_map(|r| [1, 2, 6].map(|p| [(r, p, true), (r, p, false)])).flatten()
    {
        let case = format!("{regions:?} with {probers} probers each, references: {references}");
        let mut w = World::with_short_dwell(fleet(regions, probers, references));
        assert_eq!(health::unhandled_losses(&w.fleet).next(), None, "{case}");
        assert_eq!(w.share("web/all", "edge", "aws/a"), 10_000, "{case}");
        lose(&mut w, "aws/a");
        w.run(1_000);
        assert_eq!(
            [w.share("web/all", "edge", regions[1]), w.share("api/all", "edge", regions[1])],
            [10_000; 2],
            "{case}"
        );
        let moved = w.plan().clone();
        w.run(90_000);
        assert_eq!((w.plan(), w.report().alarms.as_slice()), (&moved, &[][..]), "{case}");
        assert_eq!(w.health(regions[1]), Health::Healthy, "{case}");
        w.dead.clear();
        w.run(60_000);
        assert_eq!((w.share("web/all", "edge", "aws/a"), w.state.paths.len()), (10_000, 0), "{case}");
    }
}

#[test]
fn unreachable_cloud_gets_a_finding_and_no_verdict() {
    let mut w = World::settled(fleet(TWO_CLOUDS, 2, true));
    lose(&mut w, "aws/a");
    assert_eq!(w.state.providers.iter().map(|p| p.0).collect::<Vec<_>>(), [Health::Unknown, Health::Healthy]);
    let [finding] = &why::findings(&w.state, &w.fleet)[..] else { panic!("one finding for both services") };
    assert_eq!(finding.name, "from edge to aws/a");
    assert_eq!(finding.evidence, "2 of 2 probers near these clients see it failing; this affects web, api");
    w.repeat_cycle();
}

#[test]
fn finding_needs_two_sources_and_no_successful_requests() {
    // Probers in the other cloud, what the edges report, what the query reports, and whether the traffic leaves.
    for (probers, edges_fail, query_fails, leaves) in [
        (1, None, false, false),
        (1, Some(true), false, true),
        (1, None, true, true),
        (1, Some(false), true, false),
        (2, None, false, true),
        (2, Some(false), false, false),
    ] {
        let mut w = World::settled(fleet(TWO_CLOUDS, probers, true));
        w.kill("aws");
        let query = query_fails.then(|| signal(&w.fleet, "aws/a", false, true));
        let signals: Vec<_> = query.into_iter().chain(edges_fail.map(|f| signal(&w.fleet, "aws/a", true, f))).collect();
        w.tick_with(500, |input| input.view.signals = signals);
        assert_eq!(w.share("web/all", "edge", "aws/a") == 0, leaves, "{probers} {edges_fail:?} {query_fails}");
    }
}

#[test]
fn some_failed_requests_move_traffic_only_if_every_prober_agrees() {
    for (failing_probers, partly_failing, leaves) in [(2, true, true), (2, false, false), (1, true, false)] {
        let mut w = World::settled(fleet(TWO_CLOUDS, 1, false));
        let signal = SiteSignal { partly_failing, ..signal(&w.fleet, "aws/a", true, false) };
        w.tick_with(500, |input| {
            input.view.signals = vec![signal];
            for report in input.view.reports.iter_mut().flatten().rev().take(failing_probers) {
                let in_region = input.fleet.endpoints.iter().map(|endpoint| endpoint.region == signal.region);
                report.targets =
                    in_region.map(|fails| if fails { TargetState::Failing } else { TargetState::Ok }).collect();
            }
        });
        assert_eq!(w.share("web/all", "edge", "aws/a") == 0, leaves, "{failing_probers} {partly_failing}");
    }
}

#[test]
fn one_prober_alone_moves_only_a_small_share() {
    // The capacity of aws/a leaves 5% or 40% of one class to gcp/a.
    for (capacity, leaves) in [(24_375, true), (20_000, false)] {
        let mut fleet = fleet(TWO_CLOUDS, 1, true);
        fleet.regions[0].capacity = MilliRps(capacity);
        let mut w = World::settled(fleet);
        let uses_gcp = |w: &World| ["web/all", "api/all"].iter().any(|class| w.share(class, "edge", "gcp/a") > 0);
        assert!(uses_gcp(&w), "{capacity}");
        w.kill("gcp");
        w.run(1_000);
        assert_eq!(uses_gcp(&w), !leaves, "{capacity}");
    }
}

#[test]
fn traffic_stays_in_a_region_that_recovers_just_after_its_standby() {
    for does_aws_recover in [true, false] {
        let mut w = World::settled(fleet(TWO_CLOUDS, 1, true));
        // Requests to these regions fail, and so do the probes from the other cloud.
        let tick = |w: &mut World, failing: &[&str]| {
            let signals: Vec<_> = failing.iter().map(|location| signal(&w.fleet, location, true, true)).collect();
            let other_prober = |signal: &SiteSignal| VantageIx::from(1 - signal.region.at());
            w.blind = signals.iter().map(|signal| (other_prober(signal), signal.region)).collect();
            w.tick_with(500, |input| input.view.signals = signals);
        };
        (0..4).for_each(|_| tick(&mut w, TWO_CLOUDS));
        tick(&mut w, &["aws/a"]);
        assert_eq!(w.share("web/all", "edge", "aws/a"), 10_000);
        for _ in 0..40 {
            tick(&mut w, if does_aws_recover { &[] } else { &["aws/a"] });
            assert!(!does_aws_recover || w.share("web/all", "edge", "aws/a") == 10_000, "at {} ms", w.clock);
        }
        assert_eq!(w.share("web/all", "edge", "aws/a") > 0, does_aws_recover);
    }
}

#[test]
fn edges_and_health_query_move_nothing_without_a_prober() {
    let mut w = World::settled(fleet(TWO_CLOUDS, 1, true));
    let (before, signals) = (w.plan().clone(), [false, true].map(|edges| signal(&w.fleet, "aws/a", edges, true)));
    w.tick_with(500, |input| input.view.signals = signals.to_vec());
    assert_eq!(*w.plan(), before);
}

#[test]
fn traffic_moves_only_to_a_region_that_is_seen_healthy() {
    let mut w = World::settled(fleet(TWO_CLOUDS, 2, true));
    let before = w.plan().clone();
    // The clouds cannot reach each other, and the server hears both.
    let gcp = region(&w.fleet, "gcp/a");
    let succeeding = [0, 1].map(|s| SiteSignal { service: ServiceIx(s), ..signal(&w.fleet, "aws/a", true, false) });
    w.blind = (0..4).map(|v| (VantageIx(v), if v < 2 { gcp } else { region(&w.fleet, "aws/a") })).collect();
    w.tick_with(500, |input| input.view.signals = succeeding.to_vec());
    assert_eq!((w.plan(), w.report().alarms.as_slice()), (&before, &[][..]), "requests succeed, so nobody is paged");
    w.tick(500);
    assert_eq!(w.weights(), before.splits.iter().map(|s| s.weights.clone()).collect::<Vec<_>>());
    assert!(matches!(w.report().alarms[0], Alarm::AllDown { .. }));
}

#[test]
fn second_lost_cloud_is_left_and_the_first_stays_out() {
    for references in [true, false] {
        let mut w = World::settled(fleet(THREE_CLOUDS, 2, references));
        w.kill("aws");
        w.run(70_000);
        assert_eq!(
            [w.health("aws/a"), w.health("azure/a"), w.health("gcp/a")],
            [Health::Down, Health::Healthy, Health::Healthy]
        );
        assert_eq!((spill(&w), w.report().alarms.len()), (vec!["gcp/a".to_owned()], 0));
        lose(&mut w, "azure/a");
        assert_eq!((w.share("web/all", "edge", "gcp/a"), spill(&w), w.report().alarms.len()), (10_000, vec![], 0));
        assert_eq!((w.health("aws/a"), w.state.providers[0].0), (Health::Down, Health::Down));
    }
}

#[test]
fn silence_keeps_a_dead_region_out_of_the_spill_order_and_pages_nobody() {
    let mut w = World::settled(fleet(THREE_CLOUDS, 2, true));
    w.kill("aws");
    w.run(5_000);
    let before = w.plan().clone();
    w.tick_with(500, |input| input.view.reports.fill(None));
    assert_eq!((w.plan(), w.report().alarms.as_slice()), (&before, &[][..]));
}

#[test]
fn failing_endpoint_is_down_when_its_neighbours_agree_with_the_others() {
    for (regions, references, expected) in [
        (TWO_CLOUDS, true, Health::Down),
        (TWO_CLOUDS, false, Health::Down),
        (ONE_CLOUD, true, Health::Down),
        // No prober reaches another provider.
        (ONE_CLOUD, false, Health::Unknown),
    ] {
        let mut w = World::settled(fleet(regions, 1, references));
        w.run_failing(1_000, |e| e == 0);
        assert_eq!((w.state.endpoints[0].health, w.state.providers[0].0), (expected, Health::Healthy), "{regions:?}");
        assert_eq!(w.plan().excluded_endpoints.len(), usize::from(expected == Health::Down));
    }
}

#[test]
fn one_failing_service_leaves_a_region_of_a_single_cloud() {
    let mut w = World::settled(fleet(ONE_CLOUD, 1, false));
    w.run_failing(500, |e| e < 2);
    assert_eq!([w.share("web/all", "edge", "aws/a"), w.share("api/all", "edge", "aws/a")], [0, 10_000]);
}

#[test]
fn flapping_cloud_is_held_down_unless_it_is_needed() {
    let mut w = World::settled(fleet(TWO_CLOUDS, 2, true));
    let mut returns = 0;
    for _ in 0..6 {
        w.kill("aws");
        w.run(8_000);
        w.dead.clear();
        w.run(8_000);
        returns += usize::from(w.state.paths.is_empty());
    }
    assert_eq!(returns, 1);
    assert!(why::findings(&w.state, &w.fleet)[0].evidence.ends_with("held down until it has been reached for 18.0 s"));
    lose(&mut w, "gcp/a");
    assert_eq!(w.share("web/all", "edge", "aws/a"), 10_000);
}

/// Runs cycles in which the probes of the matching endpoints time out.
fn time_out(w: &mut World, ms: u64, matches: impl Fn(&Endpoint) -> bool) {
    for _ in 0..ms / 500 {
        w.tick_with(500, |input| {
            for (i, _) in (0..).zip(&input.fleet.endpoints).filter(|(_, e)| matches(e)) {
                for report in input.view.reports.iter_mut().flatten() {
                    report.targets[i as usize] = TargetState::Failing;
                    report.causes.push((i, ProbeFailure::NoAnswer));
                }
            }
        });
    }
}

#[test]
fn timeouts_in_every_region_are_a_stall_for_ten_seconds() {
    for regions in [TWO_CLOUDS, THREE_CLOUDS, ONE_CLOUD] {
        let mut w = World::settled(fleet(regions, 2, true));
        let (before, first) = (w.plan().clone(), region(&w.fleet, "aws/a"));
        time_out(&mut w, 6_000, |_| true);
        time_out(&mut w, 1_000, |e| e.region == first);
        assert_eq!((w.plan(), w.report().alarms.as_slice()), (&before, &[][..]), "{regions:?}");
        w.run(1_000);
        time_out(&mut w, 12_000, |_| true);
        assert!(matches!(w.report().alarms[0], Alarm::AllDown { .. }), "{regions:?}");
    }
}

#[test]
fn errors_of_an_outage_do_not_outlast_it() {
    for regions in [TWO_CLOUDS, THREE_CLOUDS] {
        let mut w = World::settled(fleet(regions, 2, true));
        let stats =
            |w: &World, location, errors| edge_stats(region(&w.fleet, location), GroupIx(0), &[(100, errors); 3]);
        w.traffic = vec![stats(&w, "aws/a", 20), stats(&w, regions[1], 0)];
        w.tick(500);
        assert_eq!(w.state.passive_failures.len(), 1, "the edges notice first");
        w.traffic[0] = stats(&w, "aws/a", 100);
        w.kill("aws");
        w.run(5_000);
        // The statistics lag behind the repair.
        w.dead.clear();
        w.run(4_000);
        w.traffic.clear();
        w.run(1_500);
        assert_eq!((w.health("aws/a"), w.state.passive_failures.len()), (Health::Healthy, 0), "{regions:?}");
    }
}

#[test]
fn class_fails_open_to_the_living_region_of_a_down_provider() {
    let mut fleet = fleet(&["aws/a", "aws/b", "aws/c", "azure/a", "gcp/a"], 1, true);
    fleet.regions[3..].iter_mut().for_each(|region| region.jurisdiction = country("NL"));
    fleet.classes[0].permitted = only(&["DE"]);
    let mut w = World::settled(fleet);
    w.dead = ["aws/a", "aws/b"].map(|location| region(&w.fleet, location)).to_vec();
    w.run(2_000);
    assert_eq!((w.state.providers[0].0, w.share("web/all", "edge", "aws/c")), (Health::Down, 10_000));
}

#[test]
fn unreachable_cloud_pages_when_the_other_is_drained() {
    let mut w = World::settled(fleet(TWO_CLOUDS, 2, true));
    w.drain(1, Scope::Provider(provider(&w.fleet, "gcp")));
    lose(&mut w, "aws/a");
    assert!(matches!(w.report().alarms[0], Alarm::AllDown { .. }));
}

#[test]
fn break_glass_moves_nothing_into_an_unreachable_cloud() {
    let mut w = World::settled(fleet(TWO_CLOUDS, 2, true));
    lose(&mut w, "aws/a");
    w.drain(1, Scope::Provider(provider(&w.fleet, "gcp")));
    w.intents.drains[0].break_glass = true;
    w.run(15_000);
    assert_eq!(w.share("web/all", "edge", "gcp/a"), 10_000);
}

#[test]
fn errors_in_every_cloud_do_not_excuse_one_that_hangs() {
    let mut w = World::steady(fleet(THREE_CLOUDS, 2, true));
    w.traffic = THREE_CLOUDS.iter().map(|r| edge_stats(region(&w.fleet, r), GroupIx(0), &[(100, 10); 3])).collect();
    w.run(5_000);
    let first = region(&w.fleet, "aws/a");
    w.tick_seeing(500, |v, e| if v.0 > 3 && e.region == first { TargetState::Failing } else { TargetState::Ok });
    assert_eq!((w.health("aws/a"), w.state.slowdowns[0].is_confirmed()), (Health::Unknown, true));
    time_out(&mut w, 1_000, |e| e.region == first);
    assert_eq!(w.share("web/all", "edge", "aws/a"), 0);
}

/// `api` runs in one region, so it cannot show a stall by itself.
#[test]
fn stall_of_most_services_excuses_a_service_in_one_region() {
    let mut fleet = fleet(TWO_CLOUDS, 2, true);
    let first = region(&fleet, "aws/a");
    fleet.endpoints.retain(|e| e.service == ServiceIx(0) || e.region == first);
    let mut w = World::steady(fleet).with_onsets();
    let plan = w.plan().clone();
    time_out(&mut w, 5_000, |_| true);
    assert_eq!(w.plan(), &plan);
}

#[test]
fn timeouts_of_one_endpoint_do_not_excuse_a_cloud_that_hangs() {
    let mut w = World::steady(fleet(TWO_CLOUDS, 2, true)).with_onsets();
    let (first, last) = (region(&w.fleet, "aws/a"), w.fleet.endpoints.last().unwrap().name.clone());
    time_out(&mut w, 1_500, |e| e.region == first || e.name == last);
    assert_eq!(w.share("web/all", "edge", "aws/a"), 0);
}

#[test]
fn replacing_every_address_raises_no_alarm() {
    let mut w = World::settled(fleet(THREE_CLOUDS, 2, true));
    let old = w.fleet.clone();
    w.fleet.endpoints.iter_mut().for_each(|e| e.port += 1);
    w.state = tidegate_planner::remap_state(&old, &w.state, &w.fleet);
    for probed in 0..=old.endpoints.len() {
        let state = |e: &Endpoint| {
            if old.endpoints[..probed].iter().any(|o| o.name == e.name) { TargetState::Ok } else { TargetState::Unseen }
        };
        assert_eq!(w.tick_seeing(50, |_, e| state(e)).report.alarms, [], "{probed} endpoints probed");
    }
}

#[test]
fn services_that_share_a_region_leave_it_when_each_loses_endpoints() {
    let mut fleet = fleet(THREE_CLOUDS, 2, true);
    fleet.regions[0].capacity = rps(30);
    let mut w = World::settled(fleet);
    let load = |w: &World| ["web/all", "api/all"].iter().map(|c| u32::from(w.share(c, "edge", "aws/a"))).sum::<u32>();
    assert_eq!(load(&w), 20_000);
    // Half of 80 % of 30 rps is 12 rps, which either service's 10 rps would fit alone.
    w.run_failing(2_000, |e| e == 0 || e == 6);
    assert_eq!(load(&w), 12_000);
    w.repeat_cycle();
}

#[test]
fn loss_is_unhandled_without_a_surviving_vantage_server_or_store_majority() {
    let unhandled = |edit: &dyn Fn(&mut Fleet)| {
        let mut fleet = fleet(THREE_CLOUDS, 1, false);
        edit(&mut fleet);
        health::unhandled_losses(&fleet).next()
    };
    let placed = |servers: &[u16], store: &[u16]| {
        let regions = |all: &[u16]| all.iter().copied().map(RegionIx).collect();
        unhandled(&|f| {
            f.control_plane =
                Some(ControlPlane { servers: regions(servers), store: regions(store), locations: Vec::new() })
        })
    };
    assert!(unhandled(&|f| f.vantages.truncate(1)).unwrap().starts_with("if aws fails, no prober would be left"));
    assert!(placed(&[1], &[]).unwrap().starts_with("if azure fails, no server would be left"));
    assert!(placed(&[0, 2], &[0, 2, 2]).unwrap().starts_with("if gcp fails, only 1 of 3 store members"));
    assert_eq!(placed(&[0, 2], &[0, 1, 2]), None);
}

/// With one cloud lost, an endpoint that the remaining prober sees failing gets no verdict.
#[test]
fn failing_endpoint_without_a_verdict_is_no_substitute_for_a_drained_one() {
    let mut w = World::settled(fleet(TWO_CLOUDS, 1, false));
    lose(&mut w, "aws/a");
    let site = (region(&w.fleet, "gcp/a"), ServiceIx(0));
    let failing = w.fleet.endpoints.iter().position(|e| (e.region, e.service) == site).unwrap();
    let signals = vec![signal(&w.fleet, "gcp/a", true, true)];
    let fail = |input: &mut CycleInput| {
        input.view.reports.iter_mut().flatten().for_each(|report| report.targets[failing] = TargetState::Failing);
        input.view.signals.clone_from(&signals);
    };
    w.tick_with(5_000, fail);
    assert_eq!(w.report().alarms, []);
    let (input, _) = w.last.clone().unwrap();
    let drain = w.drain(1, Scope::Endpoint((failing + 1).into()));
    let refused = tidegate_planner::drain_check(&w.fleet, &w.mask, &w.state, &input.view, &drain, input.now);
    assert!(refused.unwrap_err().to_string().contains("no other endpoint of web in gcp/a"));
    // The drain may have come first.
    w.tick_with(500, fail);
    assert!(matches!(w.report().alarms[..], [Alarm::AllDown { .. }]), "{:?}", w.report().alarms);
}

#[test]
fn tcp_service_needs_two_surviving_probers() {
    for (probers, handled) in [(1, false), (2, true)] {
        let mut fleet = fleet(TWO_CLOUDS, probers, false);
        fleet.services[1].listener.settings.tcp = true;
        let problem = health::unhandled_losses(&fleet).next();
        assert_eq!(problem.map(|why| why.contains("the TCP service api")), (!handled).then_some(true));
    }
}

#[test]
fn slowness_of_one_service_does_not_hide_a_gray_failure_of_another() {
    let mut w = World::steady(fleet(THREE_CLOUDS, 2, true)).with_onsets();
    let first = region(&w.fleet, "aws/a");
    let is_slow = |e: &Endpoint| e.service == ServiceIx(0) || e.region == first;
    for _ in 0..60 {
        w.tick_seeing(500, |_, e| if is_slow(e) { TargetState::Slow } else { TargetState::Ok });
    }
    assert_eq!([w.share("web/all", "edge", "aws/a"), w.share("api/all", "edge", "aws/a")], [10_000, 0]);
}

/// Runs one cycle in which requests to `web` succeed, and probes fail for those of its endpoints that `fails` selects.
fn fail_checks(w: &mut World, fails: fn(usize) -> bool) {
    w.tick_with(250, |input| {
        input.view.traffic = (0..3).map(|region| edge_stats(RegionIx(region), GroupIx(0), &[(100, 0)])).collect();
        for report in input.view.reports.iter_mut().flatten() {
            for endpoint in (0..6).filter(|endpoint| fails(*endpoint)) {
                report.targets[endpoint] = TargetState::Failing;
            }
        }
    });
}

#[test]
fn first_endpoint_to_show_a_shared_fault_returns_with_the_hold() {
    let mut w = World::settled(fleet(THREE_CLOUDS, 1, true));
    fail_checks(&mut w, |endpoint| endpoint == 0);
    assert_eq!(w.plan().excluded_endpoints, [EndpointIx(0)]);
    (0..20).for_each(|_| fail_checks(&mut w, |_| true));
    assert_eq!(w.plan().excluded_endpoints, []);
}

#[test]
fn last_endpoint_to_recover_from_a_shared_fault_gets_one_more_probe() {
    let mut w = World::settled(fleet(THREE_CLOUDS, 1, true));
    (0..20).for_each(|_| fail_checks(&mut w, |_| true));
    (0..2).for_each(|_| fail_checks(&mut w, |endpoint| endpoint == 0));
    assert_eq!(w.plan().excluded_endpoints, []);
    (0..10).for_each(|_| fail_checks(&mut w, |endpoint| endpoint == 0));
    assert_eq!(w.plan().excluded_endpoints, [EndpointIx(0)]);
}

#[test]
fn only_edge_leaves_a_failing_region_unless_its_requests_fail_elsewhere_too() {
    for (errors_elsewhere, leaves) in [(Some(0), true), (Some(100), false), (None, true)] {
        let mut w = World::settled(fleet(TWO_CLOUDS, 1, false));
        let stats = |location, errors| edge_stats(region(&w.fleet, location), GroupIx(0), &[(100, errors)]);
        let mut traffic = vec![stats("aws/a", 100)];
        traffic.extend(errors_elsewhere.map(|errors| stats("gcp/a", errors)));
        for _ in 0..80 {
            w.tick_with(500, |input| input.view.traffic.clone_from(&traffic));
        }
        assert_eq!(w.share("web/all", "edge", "aws/a") == 0, leaves, "{errors_elsewhere:?}");
    }
}

#[test]
fn probers_that_regain_their_votes_remove_no_serving_endpoint() {
    let mut w = World::settled(fleet(THREE_CLOUDS, 1, false));
    for _ in 0..20 {
        w.tick_with(250, |input| {
            input.view.signals = vec![signal(&input.fleet, "aws/a", true, false)];
            input.view.reports.iter_mut().flatten().for_each(|report| report.targets.fill(TargetState::Failing));
        });
    }
    fail_checks(&mut w, |endpoint| endpoint == 0);
    assert_eq!(w.state.endpoints[0].health, Health::Unknown);
    (0..10).for_each(|_| fail_checks(&mut w, |endpoint| endpoint == 0));
    assert_eq!(w.state.endpoints[0].health, Health::Down);
}
