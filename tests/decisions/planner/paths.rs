//! Path failures: whose weights move, whose stay, when the failure ends, and that a single prober moves nothing.

use crate::fixtures::edge_stats;
use crate::support::{group, payroll, provider, region, vantage};
use crate::world::World;
use proptest::prelude::*;
use tidegate_domain::*;
use tidegate_planner::{health, why};

/// Makes a region unreachable for these probers.
fn blind(w: &mut World, probers: &[&str], location: &str) {
    let r = region(&w.fleet, location);
    w.blind = probers.iter().map(|v| (vantage(&w.fleet, v), r)).collect();
}

fn shares(w: &World, group_name: &str) -> Vec<Vec<Weight>> {
    let g = group(&w.fleet, group_name);
    w.plan().splits.iter().filter(|s| s.group == g).map(|s| s.weights.clone()).collect()
}

#[test]
fn near_probers_are_chosen_by_jurisdiction_then_area() {
    let mut fleet = payroll();
    let names = |fleet: &Fleet, g: &str| -> Vec<String> {
        let near = health::probers_near(fleet, group(fleet, g));
        near.iter().map(|v| fleet.vantages[v.at()].name.to_string()).collect()
    };
    assert_eq!(names(&fleet, "edge-de"), ["aws-1", "outside-1", "outside-2"]);
    assert_eq!(names(&fleet, "edge-us"), ["aws-2", "azure-2", "gcp-2"]);
    // With no prober in the group's jurisdiction, those in its area are used.
    let edge = group(&fleet, "edge-de");
    fleet.groups[edge.at()].jurisdiction = Jurisdiction::new("FR").unwrap();
    assert_eq!(names(&fleet, "edge-de"), ["aws-1", "azure-1", "gcp-1", "outside-1", "outside-2"]);
}

#[test]
fn path_failure_moves_only_that_sides_clients_in_one_step() {
    let mut w = World::settled(payroll());
    let others = shares(&w, "edge-us");
    assert!(w.share("payroll/eu", "edge-de", "aws/eu-central-1") > 0);
    blind(&mut w, &["outside-1", "outside-2"], "aws/eu-central-1");
    w.tick(500);
    for class in ["payroll/eu", "payroll/us", "payroll/apac", "payroll/open"] {
        assert_eq!(w.share(class, "edge-de", "aws/eu-central-1"), 0, "{class}");
    }
    assert_eq!(shares(&w, "edge-us"), others);
    let (r, state) = (region(&w.fleet, "aws/eu-central-1"), &w.state);
    assert_eq!(state.regions[r.at()].0, Health::Healthy, "there is no global verdict");
    let text =
        "not reached from here: 2 of 2 probers near these clients see it failing, 5 of 5 elsewhere see it healthy";
    let eu = w.report().moves.iter().find(|m| w.fleet.class_name(m.class) == "payroll/eu").unwrap();
    assert_eq!((eu.kind, why::reason_message(&eu.cause, &w.fleet).as_str()), (MoveKind::Safety, text));
    let found: Vec<String> = why::findings(state, &w.fleet).into_iter().map(|f| f.name).collect();
    assert_eq!(found, ["from edge-de to aws/eu-central-1", "from outside to aws/eu-central-1"]);
    // The plan stays stable while the failure lasts.
    let original = w.plan().clone();
    w.run(30_000);
    assert_eq!(*w.plan(), original);
}

#[test]
fn path_failure_ends_after_recovery_delay_and_weight_ramps_back() {
    let mut w = World::with_short_dwell(payroll());
    w.run(30_000);
    let before = w.share("payroll/eu", "edge-de", "aws/eu-central-1");
    blind(&mut w, &["outside-1", "outside-2"], "aws/eu-central-1");
    w.run(65_000);
    w.blind.clear();
    w.tick(500);
    let healthy = w.clock;
    assert!(!w.state.paths.is_empty());
    let mut most = 0;
    while w.clock < healthy + 120_000 {
        let was = w.share("payroll/eu", "edge-de", "aws/eu-central-1");
        w.tick(500);
        let is = w.share("payroll/eu", "edge-de", "aws/eu-central-1");
        most = most.max(is.saturating_sub(was));
        assert_eq!(w.state.paths.is_empty(), w.clock >= healthy + 4_500, "{} ms", w.clock - healthy);
        assert!(is == 0 || w.clock >= healthy + 4_500);
    }
    assert_eq!(w.share("payroll/eu", "edge-de", "aws/eu-central-1"), before);
    assert!(most <= 3_400, "each step is within the share cap: {most}");
}

#[test]
fn too_few_near_probers_move_no_traffic() {
    let rows: [(&str, &[&str]); 4] = [
        ("one prober near", &["outside-1"]),
        ("one near and one far", &["outside-1", "gcp-1"]),
        ("one cloud's probers, too few of which are near any clients", &["azure-1", "azure-2"]),
        ("nobody", &[]),
    ];
    for (case, probers) in rows {
        let mut w = World::settled(payroll());
        let original = w.plan().clone();
        blind(&mut w, probers, "aws/eu-central-1");
        w.run(5_000);
        assert_eq!(*w.plan(), original, "{case}");
    }
    // A failure from one cloud is reported, but moves no traffic.
    let mut w = World::settled(payroll());
    blind(&mut w, &["azure-1", "azure-2"], "aws/eu-central-1");
    w.tick(500);
    assert_eq!(why::findings(&w.state, &w.fleet)[0].name, "from azure to aws/eu-central-1");
}

#[test]
fn side_that_reaches_no_region_keeps_its_weights() {
    let mut w = World::settled(payroll());
    let original = w.plan().clone();
    let near = health::probers_near(&w.fleet, group(&w.fleet, "edge-de"));
    // Too few regions for the probers to be excluded, but every region of the class is unreachable.
    let locations = ["aws/eu-central-1", "azure/westeurope", "gcp/europe-west4", "gcp/europe-west1"];
    w.blind = locations.iter().flat_map(|p| near.iter().map(|v| (*v, region(&w.fleet, p)))).collect();
    w.run(5_000);
    let eu = |p: &Plan| p.splits.iter().find(|s| w.fleet.class_name(s.class) == "payroll/eu").cloned();
    assert_eq!(eu(w.plan()), eu(&original));
}

#[test]
fn linter_rejects_weight_on_an_unreachable_region() {
    let mut w = World::settled(payroll());
    let original = w.state.plan.clone();
    blind(&mut w, &["outside-1", "outside-2"], "aws/eu-central-1");
    w.planner = |input| {
        let mut output = tidegate_planner::cycle(input);
        output.state.plan.clone_from(&input.state.plan);
        output.report.moves.clear();
        output
    };
    let violations = w.try_tick(500);
    assert_eq!(w.state.plan, original);
    let is_reported = violations.iter().any(|v| v.message.contains("is unreachable from this group but has weight"));
    assert!(is_reported, "{violations:#?}");
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(64))]

    /// For any set of lost paths: the linter finds no violation, each path failure satisfies an independent statement
    /// of the rule, and a region loses weight only in splits that cannot reach it or when something is Down.
    #[test]
    fn path_failure_requires_all_conditions(
        lost in prop::collection::btree_set((0_u16..8, 0_u16..9), 0..30), steps in prop::collection::vec(any::<u8>(), 1..6),
    ) {
        let mut w = World::settled(payroll());
        for step in steps {
            let sight = |(v, r): &(u16, u16)| (v + r + u16::from(step)).is_multiple_of(3);
            w.blind = lost.iter().filter(|l| !sight(l)).map(|(v, r)| (VantageIx(*v), RegionIx(*r))).collect();
            let violations = w.try_tick(500);
            prop_assert!(violations.is_empty(), "{violations:#?}");
            let (input, output) = w.last.as_ref().unwrap();
            let excluded: Vec<VantageIx> = output.state.cut_off.iter().map(|c| c.vantage).collect();
            let blind = |v: VantageIx, r: RegionIx| w.blind.contains(&(v, r));
            for path in output.state.paths.iter().filter(|p| p.since == input.now) {
                let near = match path.from {
                    PathFrom::Group(g) => health::probers_near(&w.fleet, g),
                    PathFrom::Provider(p) => (0..8).map(VantageIx)
                        .filter(|v| w.fleet.provider_of(w.fleet.vantages[v.at()].region) == p).collect(),
                };
                let votes = |v: &VantageIx| w.fleet.vantages[v.at()].region != path.to && !excluded.contains(v);
                let (near, far): (Vec<VantageIx>, Vec<VantageIx>) = (0..8).map(VantageIx).filter(votes)
                    .partition(|v| near.contains(v));
                let failing = near.iter().filter(|v| blind(**v, path.to)).count();
                let healthy = far.iter().filter(|v| !blind(**v, path.to)).count();
                prop_assert!(failing >= 2 && failing * 3 >= near.len() * 2 && healthy * 3 >= far.len() * 2, "{path:?}");
                prop_assert!(output.state.regions[path.to.at()].0 != Health::Down);
            }
            // Only the splits on the failing side lose weight.
            for m in output.report.moves.iter().filter(|m| matches!(m.cause, Reason::Unreachable { .. })) {
                let side = output.state.paths.iter().any(|p| p.from == PathFrom::Group(m.group));
                prop_assert!(side, "{m:?}");
            }
        }
    }
}

/// After an outage, probers see a region recover one after another, and those near some clients may be the last.
#[test]
fn recovering_region_is_not_a_path_failure() {
    for late_ms in [500, 1_500, 3_000] {
        let mut w = World::settled(payroll());
        let location = region(&w.fleet, "azure/westeurope");
        let near: Vec<usize> =
            health::probers_near(&w.fleet, group(&w.fleet, "edge-de")).iter().map(|v| v.at()).collect();
        let inside: Vec<bool> = w.fleet.endpoints.iter().map(|e| e.region == location).collect();
        w.run_failing(5_000, |e| inside[e]);
        for t in 0..200 {
            let late = |v: usize| near.contains(&v) && t * 100 < late_ms;
            assert_eq!(w.tick_failing_per_prober(100, |v, e| inside[e] && late(v)), []);
            let paths = &w.state.paths;
            assert!(paths.is_empty(), "{late_ms} ms late, {} ms after the return: {paths:?}", t * 100);
        }
    }
}

/// Statistics in which a group's edges see `per_mille` of their requests fail in Frankfurt, and none in Amsterdam.
fn failing_requests(fleet: &Fleet, per_mille: u64) -> Vec<TrafficStats> {
    let row = |location, errors| edge_stats(region(fleet, location), group(fleet, "edge-de"), &[(1_000, errors); 3]);
    vec![row("aws/eu-central-1", per_mille), row("azure/westeurope", 0)]
}

/// Errors from a group that cannot reach a region must not count against it, since it still serves other groups.
#[test]
fn errors_from_a_group_with_a_failed_path_cause_no_passive_failure() {
    let mut w = World::settled(payroll());
    let (location, us) = (region(&w.fleet, "aws/eu-central-1"), shares(&w, "edge-us"));
    blind(&mut w, &["outside-1", "outside-2"], "aws/eu-central-1");
    w.tick(500);
    w.traffic = failing_requests(&w.fleet, 1_000);
    for _ in 0..20 {
        w.tick(500);
        let state = &w.state;
        assert_eq!((state.passive_failures.as_slice(), state.regions[location.at()].0), (&[][..], Health::Healthy));
    }
    assert_eq!(shares(&w, "edge-us"), us);
    // The path recovers, so the remaining errors now count against the region.
    w.blind.clear();
    w.run(10_000);
    let PlannerState { paths, passive_failures, .. } = &w.state;
    assert!(paths.is_empty() && passive_failures.len() == 1, "{paths:?} {passive_failures:?}");
}

/// Runs the next cycle without new reports from the `silent` vantages. Their last reports stay in the view.
/// Returns the numbers of failed and of suspected paths to `aws/eu-central-1`.
fn tick_without(w: &mut World, ms: u64, silent: &[&str]) -> (usize, usize) {
    let old = w.last.as_ref().unwrap().0.view.reports.clone();
    w.tick_with(ms, |CycleInput { fleet, view, .. }| {
        silent.iter().map(|v| vantage(fleet, v).at()).for_each(|v| view.reports[v].clone_from(&old[v]));
    });
    let to = region(&w.fleet, "aws/eu-central-1");
    let suspected = w.state.suspected_paths.iter().filter(|p| p.to == to);
    (w.state.paths.iter().filter(|p| p.to == to).count(), suspected.count())
}

/// The probers elsewhere may have just gone silent, in which case the near ones are cut off rather than the region.
#[test]
fn path_failure_waits_for_confirmation_from_elsewhere() {
    let far = ["aws-2", "azure-1", "azure-2", "gcp-1", "gcp-2"];
    let (group_and_cloud, nothing) = ((2, 0), (0, 0));
    let lost = || {
        let mut w = World::settled(payroll());
        blind(&mut w, &["outside-1", "outside-2"], "aws/eu-central-1");
        w
    };
    // They stay silent, so nothing moves while their last reports count.
    let mut w = lost();
    let original = w.plan().clone();
    for ms in (500..=3_000).step_by(500) {
        assert_eq!(tick_without(&mut w, 500, &far), (0, 2), "{ms} ms");
    }
    assert_eq!(*w.plan(), original);
    // Once their reports are stale no quorum is possible, and two probers are enough for a reachability finding.
    assert_eq!(tick_without(&mut w, 500, &far), (2, 0), "one for each group");
    assert!(w.state.paths.iter().all(|p| p.service.is_some()));
    // Two of five are less than half; three are enough.
    let mut w = lost();
    assert_eq!(tick_without(&mut w, 500, &far), (0, 2));
    assert_eq!(tick_without(&mut w, 500, &far[2..]), (0, 2));
    assert_eq!(tick_without(&mut w, 500, &far[3..]), group_and_cloud);
    assert_eq!(w.share("payroll/eu", "edge-de", "aws/eu-central-1"), 0);
    // New reports from enough probers confirm it, even though one stays silent.
    let mut w = lost();
    assert_eq!(tick_without(&mut w, 500, &far), (0, 2));
    assert_eq!(tick_without(&mut w, 500, &["aws-2"]), group_and_cloud);
    // So many probers lose it that its verdict is Unknown, but the path failure is still found.
    let mut w = World::settled(payroll());
    blind(&mut w, &["aws-2", "azure-2", "gcp-2"], "aws/eu-central-1");
    assert_eq!(tick_without(&mut w, 500, &["azure-1", "gcp-1", "outside-1", "outside-2"]), (0, 1));
    assert_eq!(w.state.regions[region(&w.fleet, "aws/eu-central-1").at()].0, Health::Unknown);
    assert_eq!(tick_without(&mut w, 500, &[]), (1, 0));
    // A suspicion that ends is dropped.
    let mut w = lost();
    assert_eq!(tick_without(&mut w, 500, &far), (0, 2));
    w.blind.clear();
    assert_eq!(tick_without(&mut w, 500, &far), nothing);
    blind(&mut w, &["outside-1", "outside-2"], "aws/eu-central-1");
    assert_eq!(tick_without(&mut w, 500, &far), (0, 2));
}

/// Of the probers elsewhere that have reported since, two thirds from two providers must see it healthy.
#[test]
fn path_failure_is_confirmed_by_a_quorum_of_newer_reports() {
    let near = ["aws-2", "azure-2", "gcp-2"];
    let mut w = World::settled(payroll());
    blind(&mut w, &near, "aws/eu-central-1");
    // Four probers are elsewhere. Two of them are half, but here they are in only one provider.
    assert_eq!(tick_without(&mut w, 500, &["azure-1", "gcp-1"]), (0, 1));
    assert_eq!(tick_without(&mut w, 500, &["outside-2", "gcp-1"]), (1, 0));
    // Six probers are outside the failing side, and two of them lose the region too. Two healthy votes of four are not
    // two thirds, even from two providers; four of six are.
    let mut w = World::settled(payroll());
    let to = "aws/ap-southeast-1";
    blind(&mut w, &["outside-1", "outside-2", "aws-1", "azure-1"], to);
    let side = (PathFrom::Provider(provider(&w.fleet, "outside")), region(&w.fleet, to));
    let found = |w: &World| w.state.paths.iter().any(|p| (p.from, p.to) == side);
    tick_without(&mut w, 500, &["aws-2", "gcp-2"]);
    assert!(!found(&w) && w.state.suspected_paths.iter().any(|p| (p.from, p.to) == side));
    tick_without(&mut w, 500, &[]);
    assert!(found(&w));
}

/// Edges may notice before the probers do, and that must not delay the path failure.
#[test]
fn passive_failure_does_not_delay_a_path_failure() {
    let mut w = World::settled(payroll());
    let location = region(&w.fleet, "aws/eu-central-1");
    w.traffic = failing_requests(&w.fleet, 52);
    w.tick(500);
    assert_eq!(w.state.regions[location.at()].0, Health::Degraded);
    blind(&mut w, &["outside-1", "outside-2"], "aws/eu-central-1");
    w.tick(500);
    let paths = &w.state.paths;
    let side = PathFrom::Group(group(&w.fleet, "edge-de"));
    assert!(paths.iter().any(|p| (p.from, p.to) == (side, location)), "{paths:?}");
    assert_eq!(w.share("payroll/eu", "edge-de", "aws/eu-central-1"), 0);
}
