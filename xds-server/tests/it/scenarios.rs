//! End-to-end scenarios in virtual time: probes every 500 ms, 40 ms of gossip delay and 20 ms per write.

use crate::wire;
use crate::world::*;
use std::collections::BTreeSet;
use std::sync::Arc;
use tidegate_controller::{Input, OperatorCommand, StoreState};
use tidegate_domain::*;

/// Maximum time from a failure to the published plan that leaves the dead cloud.
const MOVED_MS: u64 = 1_100;
/// The same limit when probes fail by their 400 ms timeout.
const MOVED_HUNG_MS: u64 = 1_500;

/// The example with a dwell time short enough for a test.
fn quick() -> tidegate_controller::Candidate {
    payroll(&[("minDwell: 30min", "minDwell: 20s")])
}

/// The example plus a second service with one endpoint in each of three regions.
fn two_services() -> tidegate_controller::Candidate {
    const SECOND: &str = "apiVersion: tidegate/v1
kind: Service
name: wages
spec:
  listener: { name: public, address: 0.0.0.0, port: 10000, trustedHops: [10.0.9.0/24] }
  domains: [wages.example]
  routes: [{ prefix: /, timeout: 2s, perTryTimeout: 250ms, retries: 3 }]
  healthCheck: { http: { path: /healthz }, interval: 500ms, timeout: 400ms, unhealthyAfter: 2, healthyAfter: 3 }
  classes:
    - name: all
      permitted: [anywhere]
      match: { header: { name: x-class, value: all } }
      clientCanSet: true
      priority: 0
      demand: { edge-de: 10 rps }
      providerShareMax: 60 %
      migrationCost: $0
  endpoints:
    - { region: aws/eu-central-1, host: 127.0.11.21, port: 8080 }
    - { region: azure/westeurope, host: 127.0.21.21, port: 8080 }
    - { region: gcp/europe-west1, host: 127.0.31.21, port: 8080 }
---
";
    let first = "apiVersion: tidegate/v1\nkind: Service\nname: payroll\n";
    payroll(&[(first, &format!("{SECOND}{first}"))])
}

/// Final checks of every scenario: everything is recorded and replays, and no snapshot contained a forbidden endpoint.
fn final_checks(w: &World) {
    checks::all_invariants(w).unwrap();
    for p in &w.published {
        wire::check_residency(&p.fleet, &p.plan).unwrap();
    }
    assert!(w.published.is_sorted_by(|a, b| a.generation < b.generation), "without a restart, every generation is new");
    assert_eq!((w.model().store, w.model().refused), (StoreState::Healthy, 0));
}

#[test]
fn provider_down() {
    for (fail_ms, limit) in [(0, MOVED_MS), (400, MOVED_HUNG_MS)] {
        // Try every offset within a probe interval.
        for offset in [0, 100, 200, 300, 400] {
            let mut w = World::settled(quick());
            assert_eq!(w.share("payroll/eu", "edge-de", "aws"), 6000);
            w.fail_ms = fail_ms;
            w.run(1_000 + offset);
            w.kill("aws");
            let took = w.until_empty(4_000, "aws");
            println!("provider down, fails after {fail_ms} ms, offset {offset} ms: moved after {took} ms");
            assert!(took <= limit, "{took} ms after the fault (fails after {fail_ms} ms, offset {offset} ms)");
            assert_eq!(w.share("payroll/eu", "edge-de", "gcp/europe-west1"), 0);
            let verdict = w.notifications.iter().rfind(|t| t.1.kind == "verdict" && t.1.about == "aws").unwrap();
            assert!(w.clock - verdict.0 <= 2 * STEP_MS, "a verdict reaches the plan within one store round trip");
            final_checks(&w);
        }
    }
}

#[test]
fn two_providers() {
    let mut w = World::settled(quick());
    w.kill("aws");
    w.kill("azure");
    let took = w.until(6_000, "both empty", |w| w.carried("aws") + w.carried("azure") == 0);
    println!("two providers: moved after {took} ms");
    // Reports from the dead clouds' probers count until they go stale after 3 s.
    assert!(took <= 3_200, "{took} ms");
    for split in w.plan().splits.iter().filter(|s| w.fleet().classes[s.class.at()].priority == 0) {
        assert!(!sheds(split), "high class shed: {split:?}");
    }
    final_checks(&w);
}

/// Two of a region's three endpoints die, and they are all that one service has there. The region stays healthy, so the
/// service must be reported separately.
#[test]
fn service_down_in_one_region_is_reported() {
    let mut w = World::settled(two_services());
    let (target, fleet) = (w.region("aws/eu-central-1"), w.fleet());
    let payroll = ServiceIx::from(fleet.services.iter().position(|s| s.name.as_str() == "payroll").unwrap());
    let reported = |w: &World, found: &[Finding]| {
        let unhealthy = tidegate_api::render::unhealthy(&fleet, &w.model().verdicts, found, w.now().mono);
        unhealthy.into_iter().map(|u| (u.what, u.health, u.evidence)).collect::<Vec<_>>()
    };
    assert_eq!(reported(&w, &[]), []);
    let dies = |e: &Endpoint| e.region == target && e.service == payroll;
    w.gone = (0..fleet.endpoints.len()).map(EndpointIx::from).filter(|e| dies(&fleet.endpoints[e.at()])).collect();
    w.until(4_000, "payroll has left", |w| w.share("payroll/eu", "edge-de", "aws/eu-central-1") == 0);
    assert_eq!(w.model().state.regions[target.at()].0, Health::Healthy);
    let lost = reported(&w, &w.model().findings());
    assert_eq!(lost.len(), 1, "{lost:?}");
    assert_eq!((lost[0].0.as_str(), lost[0].1.as_str()), ("place payroll in aws/eu-central-1", "down"));
    assert!(lost[0].2.contains(") see it failing"), "{lost:?}");
    // The edges' finding on the other service is listed too, and this service is not repeated.
    let found = |service: &str, status| Finding {
        kind: "place",
        site: fleet.service_named(service).map(|service| (service, target)),
        name: format!("{service} in aws/eu-central-1"),
        status,
        since: Mono(0),
        evidence: format!("{service} {status}"),
    };
    let both = reported(&w, &[found("payroll", "failing"), found("wages", "erring")]);
    let names: Vec<(&str, &str)> = both.iter().map(|(what, health, _)| (what.as_str(), health.as_str())).collect();
    assert_eq!(names, [("place payroll in aws/eu-central-1", "down"), ("place wages in aws/eu-central-1", "degraded")]);
    assert!(both[0].2.ends_with("payroll is failing: payroll failing"), "{both:?}");
    // A down region hides its services.
    w.dead.insert(target);
    w.until(6_000, "region down", |w| w.model().state.regions[target.at()].0 == Health::Down);
    let all = reported(&w, &[found("payroll", "failing")]);
    assert!(all.len() == 1 && all[0].0 == "region aws/eu-central-1", "{all:?}");
    final_checks(&w);
}

#[test]
fn all_down_by_a_wrong_health_check_keeps_the_weights() {
    let mut w = World::settled(quick());
    let plan_before = w.plan();
    w.wrong_path = true;
    let took = w.until(6_000, "alarm", |w| w.model().alarms.iter().any(|a| matches!(a.alarm, Alarm::AllDown { .. })));
    println!("all down: alarm after {took} ms");
    assert!(took <= 4_000, "{took} ms to the alarm");
    w.run(60_000);
    assert_same_weights(&w.plan(), &plan_before);
    w.wrong_path = false;
    w.run(20_000);
    assert_same_weights(&w.plan(), &plan_before);
    assert!(w.model().alarms.is_empty(), "{:?}", w.model().alarms);
    assert!(w.published.iter().all(|p| weights(&p.plan) == weights(&plan_before)), "the weights never changed");
    final_checks(&w);
}

fn sheds(split: &ClassSplit) -> bool {
    matches!(split.serving, Serving::Routed { shed } if shed > Bps::ZERO)
}
/// The texts of the findings that were announced after the first `skip` notifications.
fn findings(w: &World, skip: usize) -> Vec<&str> {
    w.notifications[skip..].iter().filter(|t| t.1.kind == "finding").map(|t| t.1.text.as_str()).collect()
}
fn weights(plan: &Plan) -> Vec<Vec<Weight>> {
    plan.splits.iter().map(|s| s.weights.clone()).collect()
}
#[track_caller]
fn assert_same_weights(now: &Plan, then: &Plan) {
    assert_eq!(weights(now), weights(then));
}

#[test]
fn host_stall_moves_nothing() {
    for stall in [500, 2_000, 3_500, 10_000] {
        let mut w = World::settled(quick());
        let published = w.published.len();
        w.stalled = true;
        w.run(stall);
        w.stalled = false;
        w.run(30_000);
        assert_eq!(w.published.len(), published, "{stall} ms");
        assert!(w.model().alarms.is_empty());
        final_checks(&w);
    }
}

#[test]
fn recovery_ramps_slowly_after_dwell_time() {
    let mut w = World::settled(payroll(&[("minDwell: 30min", "minDwell: 80s")]));
    let before = weights(&w.plan());
    w.kill("aws");
    w.until_empty(4_000, "aws");
    let left = w.clock;
    w.run(65_000);
    w.dead.clear();
    let mut shares = vec![(w.clock, w.share("payroll/eu", "edge-de", "aws"))];
    while w.clock < left + 150_000 {
        w.run(100);
        let share = w.share("payroll/eu", "edge-de", "aws");
        if share != shares.last().unwrap().1 {
            shares.push((w.clock, share));
        }
    }
    let steps: Vec<u16> = shares.iter().map(|s| s.1).collect();
    assert_eq!(steps, [0, 3400, 6000]);
    assert!(shares[1].0 - left >= 80_000, "dwell time: {} ms", shares[1].0 - left);
    assert!((10_000..11_500).contains(&(shares[2].0 - shares[1].0)), "settle: {shares:?}");
    assert_eq!(weights(&w.plan()), before);
    final_checks(&w);
}

#[test]
fn operator_drain_takes_two_steps_and_a_restore_brings_it_back() {
    let mut w = World::settled(quick());
    let requested_at = w.clock;
    let answer = w.command(drain("aws")).unwrap();
    assert!(w.clock - requested_at <= 3 * STEP_MS, "answered once recorded");
    assert!(answer.messages.iter().any(|s| s.starts_with("step 2 after 10.0 s")), "{:?}", answer.messages);
    assert_eq!(w.share("payroll/eu", "edge-de", "aws"), 2600);
    let took = w.until(15_000, "eu drained", |w| w.share("payroll/eu", "edge-de", "aws") == 0);
    assert!((9_900..=11_000).contains(&took), "{took} ms");
    w.until(40_000, "all drained", |w| w.carried("aws") == 0);
    assert_eq!(weights(&w.plan()), weights(answer.plans.as_ref().map(|p| &*p.1).unwrap()), "matches the preview");
    w.run(60_000);
    assert_eq!(w.carried("aws"), 0);
    w.command(restore("aws")).unwrap();
    w.until(60_000, "back", |w| w.share("payroll/eu", "edge-de", "aws") == 6000);
    let other = w.command(drain("azure")).unwrap();
    assert_ne!(other.id, answer.id);
    w.until(60_000, "azure drained", |w| w.carried("azure") == 0);
    assert!(w.command(drain("aws")).and(w.command(drain("gcp"))).is_err(), "a drain of everything is refused");
    final_checks(&w);
}

#[test]
fn cheapest_forbidden_region_gets_no_traffic() {
    let free = ("costPerMillion: $0.18", "costPerMillion: $0");
    let mut w = World::settled(payroll(&[free]));
    w.kill("aws");
    w.run(20_000);
    let belgium = w.region("gcp/europe-west1");
    let seen = |w: &World, class: &str| {
        let fleet = w.fleet();
        let uses_belgium = |p: &&Published| {
            p.plan.splits.iter().any(|s| fleet.class_name(s.class) == class && s.share(belgium) > Bps::ZERO)
        };
        w.published.iter().filter(uses_belgium).count()
    };
    for class in ["payroll/eu", "payroll/us", "payroll/us-ca", "payroll/apac"] {
        assert_eq!(seen(&w, class), 0, "{class}");
    }
    assert!(seen(&w, "payroll/open") > 0, "Belgium serves its own class all along");
    final_checks(&w);
    // Control: without the rule, the same failure moves traffic to Belgium, so the zeros above are meaningful.
    let mut control = World::settled(payroll(&[free, ("permitted: [DE, NL]", "permitted: [DE, NL, BE]")]));
    control.kill("aws");
    control.run(20_000);
    assert!(seen(&control, "payroll/eu") > 0);
}

#[test]
fn capacity_cascade_sheds_only_the_low_class() {
    let raised =
        payroll(&[("demand: { edge-de: 20 rps, edge-us: 20 rps }", "demand: { edge-de: 490 rps, edge-us: 490 rps }")]);
    let mut w = World::settled(raised);
    assert!(w.model().alarms.is_empty(), "everything fits while all regions are up: {:?}", w.model().alarms);
    assert!(!w.model().gaps.is_empty(), "the shedding was predicted");
    w.kill("aws");
    w.until_empty(4_000, "aws");
    w.run(10_000);
    let shed: Vec<String> =
        w.plan().splits.iter().filter(|s| sheds(s)).map(|s| w.fleet().class_name(s.class)).collect();
    assert!(!shed.is_empty() && shed.iter().all(|class| class == "payroll/open"), "{shed:?}");
    for p in &w.published {
        wire::within_limits(&p.fleet, &p.plan).unwrap();
    }
    final_checks(&w);
}

#[test]
fn one_lying_vantage_and_one_blind_group_move_nothing() {
    let mut w = World::settled(quick());
    let published = w.published.len();
    let regions = (0..w.fleet().regions.len()).map(RegionIx::from);
    let aws: BTreeSet<RegionIx> = regions.filter(|r| w.fleet().provider_of(*r) == w.provider("aws")).collect();
    w.blind.insert(2, aws.clone());
    w.run(20_000);
    assert_eq!(w.published.len(), published, "one vantage is wrong");
    // Both Azure probers lose sight of the cloud that serves 60 %.
    w.blind.insert(3, aws);
    w.run(20_000);
    assert_eq!(w.published.len(), published, "one vantage group");
    final_checks(&w);
}

#[test]
fn class_is_served_only_to_groups_in_permitted_jurisdictions() {
    let mut w = World::settled(quick());
    w.kill("azure");
    w.run(10_000);
    for p in &w.published {
        let fleet = &p.fleet;
        let serving = |class: &str, group: &str| {
            let mut splits = p.plan.splits.iter().filter(|s| fleet.class_name(s.class) == class);
            splits.find(|s| fleet.groups[s.group.at()].name.as_str() == group).unwrap().serving
        };
        assert_eq!(serving("payroll/us-ca", "edge-de"), Serving::WrongJurisdiction);
        assert_eq!(serving("payroll/eu", "edge-us"), Serving::WrongJurisdiction);
        assert!(matches!(serving("payroll/us-ca", "edge-us"), Serving::Routed { .. }));
    }
    final_checks(&w);
}

#[test]
fn probers_die_while_a_provider_is_dead() {
    let mut w = World::settled(quick());
    w.kill("aws");
    w.until_empty(4_000, "aws");
    let plan_before = w.plan();
    w.silent.insert(2);
    w.silent.insert(4);
    w.run(30_000);
    assert_same_weights(&w.plan(), &plan_before);
    assert_eq!(w.carried("aws"), 0);
    final_checks(&w);
}

#[test]
fn the_control_plane_dies_then_a_provider_then_it_returns() {
    let mut w = World::settled(quick());
    let (plan_before, last) = (w.plan(), w.generation());
    // While no server is running, edges keep the last published plan.
    w.kill("aws");
    let published = w.published.len();
    w.restart();
    assert_eq!((w.published.len(), w.published[published].generation), (published + 1, last));
    assert_same_weights(&w.plan(), &plan_before);
    let took = w.until_empty(5_000, "aws");
    println!("restarted into an outage: moved after {took} ms");
    assert!(took <= 3_000, "{took} ms after the start");
    assert!(w.published.iter().all(|p| !p.plan.splits.is_empty()), "no empty snapshot");
    w.feed(vec![Input::Tick]);
    checks::all_invariants(&w).unwrap();
    let fleet: Arc<Fleet> = w.fleet();
    assert!(w.published.iter().all(|p| wire::check_residency(&fleet, &p.plan).is_ok()));
    let paused = OperatorCommand::Automation { pause: true, safety: false, economic: true, duration: None };
    assert!(w.command(paused).unwrap().changed);
}

/// The health check returns 200 while real requests fail: all of them, or one in eight.
#[test]
fn region_with_failing_requests_loses_traffic() {
    for (per_mille, first_ms, empty_ms) in [(1_000, 5_000, 5_000), (125, 5_000, 16_000)] {
        let mut w = World::settled(quick());
        w.edges = true;
        let published = w.published.len();
        w.run(30_000);
        assert_eq!(w.published.len(), published, "healthy regions keep their traffic");
        let target = w.region("aws/eu-central-1");
        let share = |w: &World| w.share("payroll/eu", "edge-de", "aws/eu-central-1");
        let (before, reported) = (share(&w), w.notifications.len());
        assert_eq!(before, 6000, "more than one voluntary step");
        w.error_rates.insert(target, per_mille);
        let first = w.until(first_ms, "first step", |w| share(w) < before);
        let rest = w.until(empty_ms, "nothing left", |w| w.plan().splits.iter().all(|s| s.share(target) == Bps::ZERO));
        println!("{per_mille} per mille fail: first step after {first} ms, nothing left after {} ms", first + rest);
        let status = if per_mille == 1_000 { "failing" } else { "erring" };
        let text = format!("place payroll in aws/eu-central-1 is {status} (");
        assert!(findings(&w, reported).iter().any(|found| found.contains(&text)), "{text}");
        // `status` shows the edges' evidence, not the votes of probers that see the region as healthy.
        let (model, fleet) = (w.model(), w.fleet());
        let unhealthy = tidegate_api::render::unhealthy(&fleet, &model.verdicts, &model.findings(), Mono(0));
        let region = unhealthy.iter().find(|u| u.what == "region aws/eu-central-1");
        let evidence = region.map(|u| u.evidence.clone()).unwrap_or_default();
        let from_edges = evidence.starts_with(&format!("payroll is {status}: ")) && !evidence.contains(" see it ");
        assert!(from_edges, "{unhealthy:?}");
        assert!(w.model().state.regions.iter().all(|r| r.0 != Health::Down), "only probers can declare a region down");
        // Traffic stays away until the hold expires and the ramp retries the region.
        w.run(30_000);
        assert!(w.plan().splits.iter().all(|s| s.share(target) == Bps::ZERO));
        final_checks(&w);
    }
}

/// Two users of a report that takes 2 s raise the mean from 20 ms to 220 ms, wherever they are served.
#[test]
fn changed_mix_of_requests_moves_nothing() {
    let mut w = World::settled(quick());
    w.edges = true;
    w.run(60_000);
    let published = w.published.len();
    let reported = w.notifications.len();
    w.latency_ms.insert(w.region("aws/eu-central-1"), 220);
    w.run(120_000);
    assert_eq!(w.published.len(), published);
    assert_eq!(findings(&w, reported), Vec::<&str>::new());
    final_checks(&w);
}

/// The two probers outside the clouds cannot reach a region. Only the clients near them leave it.
#[test]
fn a_path_failure_moves_the_clients_of_one_side() {
    let mut w = World::settled(quick());
    let target = w.region("aws/eu-central-1");
    let shares = |w: &World, group: &str| -> Vec<Vec<Weight>> {
        let g = w.fleet().group(&Name::new(group).unwrap()).unwrap();
        w.plan().splits.iter().filter(|s| s.group == g).map(|s| s.weights.clone()).collect()
    };
    let others = shares(&w, "edge-us");
    let outside: Vec<usize> =
        (0..w.fleet().vantages.len()).filter(|v| w.fleet().vantages[*v].name.as_str().starts_with("outside")).collect();
    assert_eq!(outside.len(), 2);
    w.blind = outside.iter().map(|v| (*v, BTreeSet::from([target]))).collect();
    let took = w.until(4_000, "left", |w| w.share("payroll/eu", "edge-de", "aws/eu-central-1") == 0);
    println!("path failure: left after {took} ms");
    assert_eq!(shares(&w, "edge-us"), others);
    let reported = |w: &World, text: &str| findings(w, 0).iter().any(|found| found.contains(text));
    assert!(reported(&w, "path from edge-de to aws/eu-central-1 is failing (2 of 2 probers near these clients"));
    w.blind.clear();
    w.until(10_000, "over", |w| reported(w, "path from edge-de to aws/eu-central-1 is no longer failing"));
    w.until(120_000, "back", |w| w.share("payroll/eu", "edge-de", "aws/eu-central-1") == 6000);
    final_checks(&w);
}
