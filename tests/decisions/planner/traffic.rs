//! Passive health checks: when a region fails them, what follows and when it is retried. Also covers draining gray
//! regions in steps.

use crate::fixtures::{edge_stats, failing_if, paused_until};
use crate::support::*;
use crate::world::World;
use proptest::prelude::*;
use std::collections::BTreeMap;
use tidegate_domain::*;
use tidegate_planner::why;

const ALL: u64 = 1_000;

/// Statistics of a group's three edges: 1,000 requests each, of which `per_mille` failed.
fn row(fleet: &Fleet, group_name: &str, location: &str, per_mille: [u64; 3]) -> TrafficStats {
    edge_stats(region(fleet, location), group(fleet, group_name), &per_mille.map(|errors| (ALL, errors)))
}

/// Statistics of `edge-de` with these per-mille error rates in the AWS region and the Azure region.
fn aws_and_azure(w: &World, aws: u64, azure: u64) -> [TrafficStats; 2] {
    [row(&w.fleet, "edge-de", AWS, [aws; 3]), row(&w.fleet, "edge-de", AZURE, [azure; 3])]
}

/// Runs one cycle with these statistics.
fn tick(w: &mut World, ms: u64, traffic: &[TrafficStats]) -> CycleOutput {
    let output = w.tick_with(ms, |input| input.view.traffic = traffic.to_vec()).clone();
    assert_eq!(w.repeat_cycle().state.passive_failures, output.state.passive_failures);
    output
}

/// Ticks every 500 ms for `ms`, with these statistics.
fn run(w: &mut World, ms: u64, traffic: &[TrafficStats]) {
    (0..ms / 500).for_each(|_| drop(tick(w, 500, traffic)));
}

const AWS: &str = "aws/eu-central-1";
const AZURE: &str = "azure/westeurope";

#[test]
fn passive_failure_needs_most_edges_and_a_healthy_sibling() {
    type Rows<'a> = &'a [(&'a str, &'a str, [u64; 3])];
    let rows: [(&str, Rows, Health); 12] = [
        ("all requests fail", &[("edge-de", AWS, [ALL; 3]), ("edge-de", AZURE, [0; 3])], Health::Down),
        ("half of the requests fail", &[("edge-de", AWS, [500; 3]), ("edge-de", AZURE, [49; 3])], Health::Down),
        ("twelve per cent", &[("edge-de", AWS, [120; 3]), ("edge-de", AZURE, [0; 3])], Health::Degraded),
        ("five per cent", &[("edge-de", AWS, [50; 3]), ("edge-de", AZURE, [0; 3])], Health::Degraded),
        ("four per cent", &[("edge-de", AWS, [40; 3]), ("edge-de", AZURE, [0; 3])], Health::Healthy),
        ("one edge of three", &[("edge-de", AWS, [ALL, 0, 0]), ("edge-de", AZURE, [0; 3])], Health::Healthy),
        ("two of three", &[("edge-de", AWS, [ALL, ALL, 0]), ("edge-de", AZURE, [0; 3])], Health::Down),
        ("every region fails", &[("edge-de", AWS, [ALL; 3]), ("edge-de", AZURE, [ALL; 3])], Health::Healthy),
        ("another group sees it healthy", &[("edge-de", AWS, [ALL; 3]), ("edge-us", AWS, [0; 3])], Health::Healthy),
        ("both groups", &[("edge-de", AWS, [ALL; 3]), ("edge-us", AWS, [ALL; 3])], Health::Down),
        ("nothing else is measured", &[("edge-de", AWS, [ALL; 3])], Health::Down),
        ("nothing", &[], Health::Healthy),
    ];
    for (case, rows, expected) in rows {
        let mut w = World::settled(payroll());
        let traffic: Vec<TrafficStats> = rows.iter().map(|(g, p, e)| row(&w.fleet, g, p, *e)).collect();
        tick(&mut w, 500, &traffic);
        assert_eq!(w.health(AWS), expected, "{case}");
        // Only probe votes can take a region or provider down.
        assert!(w.state.regions.iter().chain(&w.state.providers).all(|h| h.0 != Health::Down), "{case}");
    }
    // A single edge, or only a few failures, is noise.
    for change in
        [|t: &mut TrafficStats| (t.edges, t.failing) = (1, 1), |t: &mut TrafficStats| (t.issued, t.errors) = (40, 4)]
    {
        let mut w = World::settled(payroll());
        let mut suspect = row(&w.fleet, "edge-de", AWS, [120; 3]);
        change(&mut suspect);
        let healthy = row(&w.fleet, "edge-de", AZURE, [0; 3]);
        tick(&mut w, 500, &[suspect, healthy]);
        assert_eq!(w.health(AWS), Health::Healthy);
    }
}

/// Groups `edge-0`, `edge-1`, … in Germany, and one service.
fn many_groups(count: usize) -> Fleet {
    let names: Vec<String> = (0..count).map(|i| format!("edge-{i}")).collect();
    let locations = names.iter().fold(payroll_regions(), |b, name| b.group(name, "DE", "europe"));
    let demand: Vec<(&str, u64)> = names.iter().map(|name| (name.as_str(), 10)).collect();
    let service = locations.service("payroll").class("eu", only(&["DE", "NL"]), 0, &demand).endpoints_everywhere(2);
    payroll_vantages(service).build()
}

/// Statistics of a group whose edges each sent `requests`, of which `errors` failed.
fn small_sample(fleet: &Fleet, group: usize, location: &str, requests: u64, errors: &[u64]) -> TrafficStats {
    let edges: Vec<(u64, u64)> = errors.iter().map(|errors| (requests, *errors)).collect();
    edge_stats(region(fleet, location), GroupIx::from(group), &edges)
}

/// Thirty groups of three edges send twenty requests each, and 6% fail. By chance, some group sees almost no errors.
#[test]
fn chance_successes_do_not_prevent_a_passive_failure() {
    let mut w = World::settled(many_groups(30));
    let (settled, mut found, mut seed) = (w.state.clone(), 0, 1_u64);
    let mut fails = |_| {
        seed = seed.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1_442_695_040_888_963_407);
        u64::from((seed >> 33) % 100 < 6)
    };
    for _ in 0..40 {
        let mut traffic = vec![small_sample(&w.fleet, 0, AZURE, 20, &[0; 3])];
        for group in 0..30 {
            let errors = [0; 3].map(|_| (0..20).map(&mut fails).sum::<u64>());
            traffic.push(small_sample(&w.fleet, group, AWS, 20, &errors));
        }
        w.state = settled.clone();
        tick(&mut w, 500, &traffic);
        found += u32::from(w.health(AWS) == Health::Degraded);
    }
    println!("found in {found} of 40 windows");
    assert!(found >= 34, "{found} of 40");
}

/// Errors seen by only one group are a problem of its path, however many edges it has, so the other groups stay.
#[test]
fn significantly_healthier_group_prevents_a_passive_failure() {
    for (failing, requests, healthy, spared) in
        [(20, 20, 20, true), (5, 20, 20, false), (3, 20, 60, true), (3, 20, 20, false), (10, 20, 20, true)]
    {
        let mut w = World::settled(many_groups(2));
        let traffic = [
            small_sample(&w.fleet, 0, AWS, requests, &[failing; 9]),
            small_sample(&w.fleet, 1, AWS, healthy, &[0; 3]),
            small_sample(&w.fleet, 0, AZURE, 20, &[0; 3]),
        ];
        tick(&mut w, 500, &traffic);
        assert_eq!(w.health(AWS) == Health::Healthy, spared, "{failing} of {requests}, and none of {healthy}");
    }
}

#[test]
fn failing_region_is_left_at_once_with_a_reason() {
    let mut w = World::settled(payroll());
    assert!(w.share("payroll/eu", "edge-de", AWS) > 0);
    let traffic = [row(&w.fleet, "edge-de", AWS, [ALL, ALL, 800]), row(&w.fleet, "edge-de", AZURE, [0; 3])];
    let out = tick(&mut w, 500, &traffic);
    let r = region(&w.fleet, AWS);
    for s in &w.plan().splits {
        assert_eq!(s.share(r), Bps::ZERO);
    }
    let m = out.report.moves.iter().find(|m| m.share.get() > 0).unwrap();
    assert_eq!(m.kind, MoveKind::Safety);
    assert_eq!(why::reason_message(&m.cause, &w.fleet), "3 of 3 edges see 93.33 % of their requests fail there");
    let found = &why::findings(&w.state, &w.fleet)[0];
    assert_eq!((found.kind, found.name.as_str(), found.status), ("place", "payroll in aws/eu-central-1", "failing"));
}

#[test]
fn passive_failure_lasts_a_minute_and_doubles_on_relapse() {
    let mut w = World::settled(payroll());
    let bad = aws_and_azure(&w, ALL, 0);
    for hold in [60_000, 120_000, 240_000] {
        tick(&mut w, 500, &bad);
        let start = w.clock;
        assert_eq!(w.health(AWS), Health::Down);
        while w.health(AWS) != Health::Healthy {
            tick(&mut w, 500, &bad[1..]);
            assert!(w.clock < start + 500_000);
        }
        // The recovery delay comes on top of the hold time.
        let took = w.clock - start;
        assert!((hold + 4_000..=hold + 5_000).contains(&took), "{took} ms, not {hold}");
    }
    // After a long healthy period, the failure is dropped.
    w.clock += 1_000_000;
    tick(&mut w, 500, &[]);
    assert!(w.state.passive_failures.is_empty());
}

#[test]
fn failure_also_seen_by_probers_ends_when_they_see_it_healthy() {
    let mut w = World::settled(payroll());
    let bad = aws_and_azure(&w, ALL, 0);
    tick(&mut w, 500, &bad);
    assert_eq!(w.state.passive_failures.len(), 1);
    w.dead = vec![region(&w.fleet, AWS)];
    tick(&mut w, 500, &bad);
    assert!(w.state.passive_failures.is_empty() && w.health(AWS) == Health::Down);
    w.dead.clear();
    let start = w.clock;
    while w.health(AWS) == Health::Down {
        tick(&mut w, 500, &bad[1..]);
    }
    assert_eq!(w.clock - start, 5_000, "only the recovery delay applies, not the hold time");
}

/// A third of the edges' requests to the AWS region fail, and a varying subset of the probers sees it failing too.
#[test]
fn region_with_one_third_errors_is_neither_down_nor_unknown() {
    let mut changes = 0;
    let mut w = World::settled(payroll());
    let third = aws_and_azure(&w, 330, 0);
    let mut was = Health::Healthy;
    for round in 0..120_usize {
        // None, half or three quarters of the probers see it failing, but never all but one.
        let failing = |v: VantageIx| v.at() % 4 < [0, 2, 3][round % 3];
        let here = region(&w.fleet, AWS);
        w.tick_with(500, |CycleInput { fleet, view, now, .. }| {
            let sees = |v, e: EndpointIx| failing_if(fleet.endpoints[e.at()].region == here && failing(v));
            (view.traffic, view.reports) = (third.to_vec(), view_of(fleet, *now, sees).reports);
        });
        let is = w.health(AWS);
        assert!(matches!(is, Health::Healthy | Health::Degraded), "round {round}: {is:?}");
        assert_eq!(w.state.regions[here.at()].0, is, "round {round}");
        changes += u32::from(is != was);
        was = is;
    }
    assert_eq!(changes, 1);
    // A strong vote makes it Down, even though requests got through just before.
    w.dead = vec![region(&w.fleet, AWS)];
    tick(&mut w, 500, &third);
    assert_eq!(w.health(AWS), Health::Down);
}

/// The probers agree that more than half of the service is down, but the edges' requests still succeed.
#[test]
fn successful_edge_requests_sustain_the_mass_failure_hold() {
    let lost = ["aws/eu-central-1", "azure/germanywest"];
    for (failing, held) in [(0, true), (490, true), (500, false), (ALL, false)] {
        let mut w = World::settled(two_services());
        w.dead = lost.iter().map(|p| region(&w.fleet, p)).collect();
        let traffic: Vec<TrafficStats> = lost.iter().map(|p| row(&w.fleet, "edge-de", p, [failing; 3])).collect();
        let mut on_hold = false;
        for _ in 0..6 {
            let out = tick(&mut w, 500, &traffic);
            on_hold |= out.report.alarms.contains(&Alarm::MassFailureHold { service: ServiceIx(0) });
        }
        let down = lost.iter().filter(|p| w.health(p) == Health::Down).count();
        assert_eq!((down, on_hold), if held { (0, true) } else { (2, false) }, "{failing} per mille");
        // Once edges stop sending there, they no longer contradict the probers.
        run(&mut w, 3_000, &[]);
        assert!(lost.iter().all(|p| w.health(p) == Health::Down));
    }
}

/// A wrong check shows in one region first, and traffic leaves it. Then the others fail it too, while requests succeed.
#[test]
fn check_that_fails_everywhere_at_once_brings_the_earlier_weights_back() {
    let all = ["aws/eu-central-1", "azure/germanywest", "gcp/europe-west3"];
    for (rest_after, errors, services, restored) in
        [(0, 0, 1, true), (5_000, 0, 1, false), (0, 20, 1, false), (0, 0, 2, true)]
    {
        let mut w = World::settled(two_services());
        let traffic = all.map(|name| row(&w.fleet, "edge-de", name, [if name == all[0] { errors } else { 0 }; 3]));
        let traffic = [traffic, traffic.map(|row| TrafficStats { service: ServiceIx(1), ..row })].concat();
        let earlier = w.share("a/eu", "edge-de", all[0]);
        let fail_in = |w: &mut World, ms: u64, names: &[&str]| {
            let fleet = w.fleet.clone();
            let fails =
                |e: &Endpoint| e.service.at() < services && names.iter().any(|name| region(&fleet, name) == e.region);
            for _ in 0..ms / 500 {
                w.tick_with(500, |input| {
                    input.view.traffic.clone_from(&traffic);
                    let targets =
                        input.view.reports.iter_mut().flatten().flat_map(|r| r.targets.iter_mut().enumerate());
                    targets
                        .filter(|(e, _)| fails(&fleet.endpoints[*e]))
                        .for_each(|(_, state)| *state = TargetState::Failing);
                });
            }
        };
        fail_in(&mut w, 500 + rest_after, &all[..1]);
        assert!(earlier > 0 && w.share("a/eu", "edge-de", all[0]) == 0);
        fail_in(&mut w, 3_000, &all);
        // A region that failed seconds earlier, or failed requests, had an outage of its own.
        assert_eq!(
            w.share("a/eu", "edge-de", all[0]),
            if restored { earlier } else { 0 },
            "{rest_after} ms, {errors}, {services}"
        );
    }
}

/// Two of three equal regions fail every request. Passive checks alone make neither Down; both are drained in steps.
#[test]
fn passive_checks_never_remove_most_of_a_service_at_once() {
    let mut w = World::steady(two_services());
    let (one, two, healthy) = ("aws/eu-central-1", "azure/germanywest", "gcp/europe-west3");
    let traffic = [(one, ALL), (two, ALL), (healthy, 0)].map(|(p, e)| row(&w.fleet, "edge-de", p, [e; 3]));
    let remaining = |w: &World| w.share("a/eu", "edge-de", one) + w.share("a/eu", "edge-de", two);
    let (cap, start, mut was) = (w.fleet.rules.share_cap.get(), w.clock, remaining(&w));
    assert!(was > cap);
    while was > 0 {
        let out = tick(&mut w, 500, &traffic);
        assert!(w.state.endpoints.iter().all(|e| e.health != Health::Down), "two of three at once");
        assert!(out.report.alarms.is_empty(), "nothing is held: {:?}", out.report.alarms);
        let is = remaining(&w);
        assert!(is <= was && was - is <= cap, "{was} to {is}");
        was = is;
        assert!(w.clock - start <= 25_000, "{was} left");
    }
}

/// Two regions. The AWS one has 60% of the capacity and carries 60% of the traffic.
fn six_to_four() -> World {
    let builder = three_areas()
        .region(AWS, "DE", "europe", 600, 100)
        .region(AZURE, "NL", "europe", 400, 120)
        .outside("outside/frankfurt", "DE", "europe")
        .outside("elsewhere/paris", "FR", "europe")
        .group("edge-de", "DE", "europe")
        .service("payroll")
        .class("eu", only(&["DE", "NL"]), 0, &[("edge-de", 300)])
        .endpoints_everywhere(2)
        .vantage("aws-1", AWS)
        .vantage("azure-1", AZURE)
        .vantage("outside-1", "outside/frankfurt")
        .vantage("elsewhere-1", "elsewhere/paris");
    let mut fleet = builder.build();
    fleet.classes[0].provider_share_max = Bps::clamped(6000);
    let w = World::steady(fleet);
    assert_eq!(w.share("payroll/eu", "edge-de", AWS), 6_000);
    w
}

/// All probes succeed. Whether all requests fail or only an eighth, the first step is immediate and the second follows
/// after the settle time.
#[test]
fn region_with_most_of_a_service_is_drained_in_steps() {
    for per_mille in [ALL, 600, 120] {
        let mut w = six_to_four();
        let bad = aws_and_azure(&w, per_mille, 0);
        let (start, mut steps) = (w.clock, Vec::new());
        while w.clock < start + 40_000 {
            let was = w.share("payroll/eu", "edge-de", AWS);
            let out = tick(&mut w, 500, &bad);
            let is = w.share("payroll/eu", "edge-de", AWS);
            assert_eq!(w.health(AWS), Health::Degraded, "{per_mille} per mille");
            assert!(out.report.alarms.is_empty(), "{per_mille} per mille: {:?}", out.report.alarms);
            if is != was {
                assert_eq!(out.report.moves[0].kind, MoveKind::Voluntary);
                let why = why::reason_message(&out.report.moves[0].cause, &w.fleet);
                assert!(why.starts_with("3 of 3 edges see "), "{why}");
                steps.push((w.clock - start, is));
            }
        }
        assert_eq!(steps, [(500, 2_600), (10_500, 0)], "{per_mille} per mille");
    }
}

/// Like the previous test, until a strong probe vote also finds it failing. The remaining traffic then moves at once.
#[test]
fn strong_probe_vote_moves_the_remaining_traffic_at_once() {
    let mut w = six_to_four();
    let bad = aws_and_azure(&w, ALL, 0);
    tick(&mut w, 500, &bad);
    assert_eq!(w.share("payroll/eu", "edge-de", AWS), 2_600);
    w.dead = vec![region(&w.fleet, AWS)];
    run(&mut w, 1_000, &bad);
    assert_eq!((w.health(AWS), w.share("payroll/eu", "edge-de", AWS)), (Health::Down, 0));
}

/// After the first step, the receiver shows similar errors, so there is no second step.
#[test]
fn drain_stops_when_the_receiver_fails_too() {
    let mut w = six_to_four();
    let first = aws_and_azure(&w, ALL, 0);
    tick(&mut w, 500, &first);
    assert_eq!(w.share("payroll/eu", "edge-de", AWS), 2_600);
    let (follows, mut reported) = (aws_and_azure(&w, ALL, 600), false);
    for _ in 0..60 {
        let out = tick(&mut w, 500, &follows);
        assert!(w.share("payroll/eu", "edge-de", AWS) >= 2_600, "{:?}", out.report.moves);
        reported |= out.report.alarms.contains(&Alarm::FailureFollowed { service: ServiceIx(0) });
    }
    assert!(reported, "an alarm is raised");
}

#[test]
fn gray_region_is_drained_in_steps_and_gains_nothing() {
    let mut w = World::steady(payroll());
    let (bad, start) = (aws_and_azure(&w, 120, 0), w.clock);
    w.assert_leaves_in_steps(AWS, "3 of 3 edges see 12 % of their requests fail there", |w| run(w, 500, &bad));
    println!("60 % of a class left the gray region after {} ms", w.clock - start);
    assert!(w.fleet.endpoints.iter().zip(&w.state.endpoints).all(|(e, h)| {
        h.health == Health::Healthy || (e.region == region(&w.fleet, AWS) && h.health == Health::Degraded)
    }));
}

#[test]
fn safety_pause_stops_draining_a_gray_region() {
    let mut w = World::steady(payroll());
    let bad = aws_and_azure(&w, 120, 0);
    let was = w.share("payroll/eu", "edge-de", AWS);
    w.intents.automation.safety = paused_until(None);
    for _ in 0..40 {
        let out = tick(&mut w, 500, &bad);
        assert_eq!(w.share("payroll/eu", "edge-de", AWS), was, "{:?}", out.report.moves);
    }
    w.intents.automation.safety = AutomationSwitch::On;
    run(&mut w, 20_000, &bad);
    assert_eq!(w.share("payroll/eu", "edge-de", AWS), 0, "the traffic moves once the switch is on again");
}

#[test]
fn freeze_and_paused_ramps_keep_traffic_only_in_a_region_that_serves_most_requests() {
    let freeze: fn(&mut World) = |w| {
        let window = FreezeWindow { from: Wall(0), until: Wall(i64::MAX / 2), reason: "pay day".to_owned() };
        w.fleet.rules.freeze.push(window);
    };
    for hold in [freeze, |w| w.intents.ramps_paused = true] {
        for (per_mille, left) in [(990, 0), (120, 6_000)] {
            let mut w = six_to_four();
            hold(&mut w);
            let bad = aws_and_azure(&w, per_mille, 0);
            run(&mut w, 15_000, &bad);
            assert_eq!(w.share("payroll/eu", "edge-de", AWS), left, "{per_mille} per mille");
        }
    }
}

/// Writes are not retried, so nothing shows that another region would serve them.
#[test]
fn verdict_of_the_only_edge_moves_traffic_to_a_region_that_no_request_has_tested() {
    let mut w = six_to_four();
    let failing = edge_stats(region(&w.fleet, AWS), group(&w.fleet, "edge-de"), &[(100, 100)]);
    run(&mut w, 15_000, &[TrafficStats { verdicts: 0, ..failing }]);
    assert_eq!(w.share("payroll/eu", "edge-de", AWS), 6_000);
    run(&mut w, 15_000, &[failing]);
    assert_eq!((w.health(AWS), w.share("payroll/eu", "edge-de", AWS)), (Health::Degraded, 0));
}

/// Statistics with these per-mille error rates in the AWS region, the Azure region and all others.
fn everywhere(w: &World, aws: u64, azure: u64, others: u64) -> Vec<TrafficStats> {
    let at = |p: &str| match p {
        AWS => aws,
        AZURE => azure,
        _ => others,
    };
    w.fleet.regions.iter().map(|r| r.name.to_string()).map(|p| row(&w.fleet, "edge-de", &p, [at(&p); 3])).collect()
}

/// A world in which the AWS region has 12% errors and has just lost its first step. Also returns the class's earlier
/// share there, and the current time.
fn after_a_first_step(baseline: u64) -> (World, u16, u64) {
    let mut w = World::steady(payroll());
    let start = w.share("payroll/eu", "edge-de", AWS);
    let (gray, began) = (everywhere(&w, 120, baseline, baseline), w.clock);
    while w.share("payroll/eu", "edge-de", AWS) == start {
        tick(&mut w, 500, &gray);
        assert!(w.clock < began + 30_000, "no first step");
    }
    assert!(w.share("payroll/eu", "edge-de", AWS) > 0, "a second step must remain");
    let now = w.clock;
    (w, start, now)
}

#[test]
fn no_step_goes_to_a_receiver_with_half_the_error_rate() {
    let mut w = World::steady(payroll());
    let start = w.share("payroll/eu", "edge-de", AWS);
    // The error rate elsewhere is below the failure threshold, but is half of the rate here.
    let alike = everywhere(&w, 90, 49, 49);
    let mut reported = false;
    for _ in 0..40 {
        let out = tick(&mut w, 500, &alike);
        assert_eq!(w.share("payroll/eu", "edge-de", AWS), start);
        let follows = |r: &Reason| matches!(r, Reason::Assertion { rule } if rule.contains("follows the traffic"));
        reported |= out.report.splits.iter().any(|s| s.waits.iter().any(follows));
    }
    assert!(reported);
    let less = everywhere(&w, 90, 40, 40);
    run(&mut w, 2_000, &less);
    assert!(w.share("payroll/eu", "edge-de", AWS) < start);
}

#[test]
fn followed_failure_moves_traffic_back_in_steps_and_alarms() {
    let (mut w, start, from) = after_a_first_step(0);
    let (cap, mut was) = (w.fleet.rules.share_cap.get(), w.share("payroll/eu", "edge-de", AWS));
    // Every receiver shows half of the origin's error rate.
    let follows = everywhere(&w, 120, 60, 60);
    let mut reported = None;
    while was < start {
        let out = tick(&mut w, 500, &follows);
        let is = w.share("payroll/eu", "edge-de", AWS);
        assert!(is >= was && is - was <= cap, "{was} to {is}: back, in steps, and no further away");
        assert!(w.clock - from <= 30_000, "still {was} of {start}");
        if is > was {
            let m = out.report.moves.iter().find(|m| w.fleet.class_name(m.class) == "payroll/eu").unwrap();
            assert_eq!(m.kind, MoveKind::Voluntary);
            reported = Some(why::reason_message(&m.cause, &w.fleet));
        }
        let followed = !w.state.followed_failures.is_empty();
        assert_eq!(out.report.alarms.contains(&Alarm::FailureFollowed { service: ServiceIx(0) }), followed);
        was = is;
    }
    let reported = reported.unwrap();
    assert!(reported.starts_with("the failures in aws/eu-central-1 followed the traffic to "), "{reported}");
    println!("back {} ms after the first step", w.clock - from);
    let found = why::findings(&w.state, &w.fleet).into_iter().find(|f| f.kind == "service").unwrap();
    assert_eq!((found.name.as_str(), found.status), ("payroll", "followed by its problem"));
    assert!(found.evidence.contains("12 % of the requests failed in aws/eu-central-1"), "{}", found.evidence);
    // While that continues, no region is drained for it.
    for _ in 0..400 {
        tick(&mut w, 500, &follows);
        assert_eq!(w.share("payroll/eu", "edge-de", AWS), start);
        assert!(w.state.endpoints.iter().all(|e| e.health == Health::Healthy));
    }
    // Once it ends, its state is dropped.
    let healthy = everywhere(&w, 0, 0, 0);
    run(&mut w, 300_000, &healthy);
    let PlannerState { followed_failures, diversions, passive_failures, .. } = &w.state;
    assert!(followed_failures.is_empty() && diversions.is_empty() && passive_failures.is_empty());
}

#[test]
fn receivers_are_compared_by_excess_over_baseline() {
    // (baseline everywhere, Azure's later rate, the others' later rate, whether the move continues, description)
    let rows = [
        (0, 40, 0, true, "less than half of it"),
        (0, 120, 0, true, "another receiver is healthy, so the failure is Azure's own"),
        (45, 45, 45, true, "the same as the baseline"),
        (45, 100, 100, false, "most of the excess over the baseline"),
        (0, 120, 120, false, "all of it"),
    ];
    for (baseline, azure, others, continues, case) in rows {
        let (mut w, start, from) = after_a_first_step(baseline);
        let traffic = everywhere(&w, 120, azure, others);
        while w.clock < from + 40_000 {
            tick(&mut w, 500, &traffic);
        }
        let is = w.share("payroll/eu", "edge-de", AWS);
        assert_eq!(is, if continues { 0 } else { start }, "{case}");
        assert_eq!(w.state.followed_failures.is_empty(), continues, "{case}");
    }
}

#[test]
fn new_receiver_has_a_grace_period() {
    let (mut w, _, from) = after_a_first_step(0);
    let hot = everywhere(&w, 120, 900, 0);
    while w.health(AZURE) == Health::Healthy {
        tick(&mut w, 500, &hot);
        assert!(w.clock <= from + 10_000, "after the grace period, its failures must count");
    }
    assert!(w.clock > from + 5_500, "{}", w.clock - from);
}

/// 80% of requests fail, so the region is Down and all traffic moves at once. The receivers then fail at the same rate.
#[test]
fn failure_that_follows_a_safety_move_spreads_no_further() {
    let mut w = World::steady(payroll());
    let start = w.share("payroll/eu", "edge-de", AWS);
    let bad = everywhere(&w, 800, 0, 0);
    tick(&mut w, 500, &bad);
    assert_eq!((w.health(AWS), w.share("payroll/eu", "edge-de", AWS)), (Health::Down, 0));
    let took: Vec<RegionIx> = w.state.diversions.iter().map(|r| r.to).collect();
    let began = w.clock;
    // A region that received nothing is healthy, and would be the next destination.
    let locations: Vec<String> = w.fleet.regions.iter().map(|r| r.name.to_string()).filter(|p| p != AWS).collect();
    let rate = |p: &str| if took.contains(&region(&w.fleet, p)) { 800 } else { 0 };
    let follows: Vec<TrafficStats> = locations.iter().map(|p| row(&w.fleet, "edge-de", p, [rate(p); 3])).collect();
    assert!(follows.iter().any(|t| t.errors == 0) && follows.iter().any(|t| t.errors > 0));
    let mut paged = false;
    while w.share("payroll/eu", "edge-de", AWS) < start {
        let out = tick(&mut w, 500, &follows);
        paged |= out.report.alarms.contains(&Alarm::FailureFollowed { service: ServiceIx(0) });
        let others =
            w.fleet.endpoints.iter().zip(&w.state.endpoints).filter(|(e, _)| e.region != region(&w.fleet, AWS));
        assert!(others.clone().all(|(_, h)| h.health == Health::Healthy), "after {} ms", w.clock - began);
        assert!(w.clock - began <= 60_000 + w.fleet.rules.min_dwell.0 + 60_000);
    }
    assert!(paged);
    println!("all back {} ms after the safety move", w.clock - began);
}

#[test]
fn followed_failure_ends_when_the_origin_is_healthy() {
    let (mut w, start, from) = after_a_first_step(0);
    let follows = everywhere(&w, 120, 120, 120);
    while w.state.followed_failures.is_empty() {
        tick(&mut w, 500, &follows);
        assert!(w.clock <= from + 10_000);
    }
    // From now on the AWS region is healthy and a receiver is not, so the failure is the receiver's own.
    let own = everywhere(&w, 0, 120, 0);
    run(&mut w, 5_000, &own);
    assert!(w.state.followed_failures.is_empty());
    // That counts once the errors that all regions shared are fifteen seconds old.
    run(&mut w, 10_000, &own);
    assert_eq!(w.health(AZURE), Health::Degraded);
    while w.clock < from + 90_000 {
        tick(&mut w, 500, &own);
    }
    assert!(w.share("payroll/eu", "edge-de", AZURE) == 0 && w.share("payroll/eu", "edge-de", AWS) <= start.max(10_000));
}

#[test]
fn slow_probes_drain_at_most_half_of_a_service() {
    let mut w = World::steady(two_services());
    let healthy = region(&w.fleet, "gcp/europe-west3");
    let before: Vec<RegionIx> = w.plan().splits.iter().flat_map(|s| s.weights.iter().map(|x| x.region)).collect();
    for _ in 0..80 {
        w.tick_seeing(500, |_, e| if e.region == healthy { TargetState::Ok } else { TargetState::Slow });
    }
    // Two of three equal regions are slow. One is drained, and the other keeps its traffic.
    let carries = |r: RegionIx| w.plan().splits.iter().any(|s| s.share(r) > Bps::ZERO);
    let slow = [region(&w.fleet, "aws/eu-central-1"), region(&w.fleet, "azure/germanywest")];
    assert!(before.iter().any(|r| slow.contains(r)), "a slow region must have had traffic");
    let left = slow.iter().filter(|r| before.contains(r) && !carries(**r)).count();
    assert_eq!((left, carries(healthy)), (1, true));
}

/// Regions with the per-mille error rates at their edges, 20 s after the previous view.
type Rows = &'static [(usize, [u64; 3])];

/// Regression test from `passive_failure_requires_all_conditions`. A region has recovered and no longer needs a ramp,
/// and some classes move there in the same cycle. A class that stayed in a gray region for lack of healthy receivers
/// must move there in that cycle too, not only in the next.
#[test]
fn recovered_region_receives_traffic_in_the_same_cycle() {
    // (views, the region that is drained, the region that takes the last step)
    let found: [([Rows; 5], usize, usize); 2] = [
        (
            [
                &[(5, [0, 600, ALL])],
                &[(0, [0, 120, 600])],
                &[(1, [0, 120, 120]), (2, [0, 600, ALL]), (3, [0; 3]), (6, [0, 120, 600])],
                &[(1, [0; 3]), (3, [0; 3]), (7, [120, 0, 120])],
                &[(8, [0, 0, 600])],
            ],
            0,
            5,
        ),
        (
            [
                &[(0, [0; 3]), (3, [0, ALL, 600]), (5, [0, 120, 120])],
                &[(0, [0, 0, 600]), (1, [0; 3])],
                &[(4, [0, 120, 0]), (6, [0, 600, 600])],
                &[(5, [0, 120, 120])],
                &[(6, [0, 0, 120])],
            ],
            5,
            3,
        ),
    ];
    for (views, left, receiver) in found {
        let mut w = World::settled(payroll());
        let locations: Vec<String> = w.fleet.regions.iter().map(|r| r.name.to_string()).collect();
        let share = |w: &World, location: usize| w.share("payroll/open", "edge-de", &locations[location]);
        let mut before = (0, 0);
        for view in views {
            before = (share(&w, left), share(&w, receiver));
            let traffic: Vec<TrafficStats> =
                view.iter().map(|(r, e)| row(&w.fleet, "edge-de", &locations[*r], *e)).collect();
            // Each view is evaluated twice, and the second time must change nothing.
            tick(&mut w, 20_000, &traffic);
        }
        assert!(before.0 > 0 && before.1 == 0, "{before:?}");
        assert_eq!((share(&w, left), share(&w, receiver)), (0, before.0));
    }
}

/// Regression test from `passive_failure_requires_all_conditions`. Errors return in the cycle in which the endpoints
/// recover from a passive failure.
#[test]
fn relapse_during_recovery_counts_in_the_same_cycle() {
    let mut w = World::settled(payroll());
    let locations: Vec<String> = w.fleet.regions.iter().map(|r| r.name.to_string()).collect();
    let views: [Rows; 5] = [&[(0, [0; 3]), (4, [600, ALL, 0])], &[], &[], &[], &[(4, [120, 0, 120])]];
    for view in views {
        let traffic: Vec<TrafficStats> =
            view.iter().map(|(r, e)| row(&w.fleet, "edge-de", &locations[*r], *e)).collect();
        tick(&mut w, 20_000, &traffic);
    }
    assert_eq!(
        w.state.passive_failures.iter().map(|f| (f.health, f.relapses)).collect::<Vec<_>>(),
        [(Health::Degraded, 1)]
    );
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(96))]

    /// For any edge statistics: each new passive failure satisfies an independent statement of the rule, no region or
    /// provider goes Down, and every plan passes the linter.
    #[test]
    fn passive_failure_requires_all_conditions(
        rows in prop::collection::vec(
            prop::collection::btree_map((0_u16..9, 0_u16..2), prop::collection::vec(prop_oneof![Just(0_u64), Just(30), Just(120), Just(600), Just(ALL)], 3), 0..8),
            1..6,
        ),
        gap in 500_u64..30_000,
    ) {
        let mut w = World::settled(payroll());
        for rows in rows {
            let name = |r: u16| w.fleet.regions[usize::from(r)].name.to_string();
            let traffic: Vec<TrafficStats> = rows.iter().map(|((r, g), e)| {
                row(&w.fleet, ["edge-de", "edge-us"][usize::from(*g)], &name(*r), [e[0], e[1], e[2]])
            }).collect();
            let before = w.state.passive_failures.clone();
            tick(&mut w, gap, &traffic);
            let mut by: BTreeMap<RegionIx, Vec<&TrafficStats>> = BTreeMap::new();
            for t in &traffic {
                by.entry(t.region).or_default().push(t);
            }
            let rate = |ts: &[&TrafficStats]| ts.iter().map(|t| t.errors).sum::<u64>() * 10_000 / ts.iter().map(|t| t.issued).sum::<u64>();
            for b in w.state.passive_failures.iter().filter(|b| !before.iter().any(|o| (o.region, o.health) == (b.region, b.health))) {
                if b.health == Health::Healthy {
                    continue;
                }
                let own = &by[&b.region];
                let affected = |t: &TrafficStats| t.failing + if b.health == Health::Down { 0 } else { t.degraded };
                let (n, of) = (own.iter().map(|t| affected(t)).sum::<u32>(), own.iter().map(|t| t.edges).sum::<u32>());
                // A group that sees it healthy must do so by chance: less than four standard deviations below the
                // others' error rate.
                let (issued, errors) = own.iter().fold((0, 0), |sum, t| (sum.0 + t.issued, sum.1 + t.errors));
                let by_chance = |t: &TrafficStats| {
                    let expected = (errors - t.errors) * t.issued / (issued - t.issued).max(1);
                    let under = expected.saturating_sub(t.errors);
                    under * under <= 16 * expected
                };
                let contradicted = own.iter().any(|t| (t.degraded + t.failing) * 2 <= t.edges && !by_chance(t));
                prop_assert!(n * 2 > of && of >= 2 && !contradicted, "{b:?}");
                prop_assert!(rate(own) >= if b.health == Health::Down { 5_000 } else { 500 }, "{b:?}");
                let mut others = by.iter().filter(|(r, _)| **r != b.region).peekable();
                prop_assert!(others.peek().is_none() || others.any(|(_, ts)| rate(ts) < 500), "{b:?}");
            }
            prop_assert!(w.state.regions.iter().chain(&w.state.providers).all(|h| h.0 != Health::Down));
            prop_assert!(w.state.endpoints.iter().any(|h| h.health != Health::Down), "some endpoint must stay up");
        }
    }
}
