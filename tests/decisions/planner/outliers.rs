//! Outlier detection: which endpoints are ejected and for how long, and that their region keeps its traffic.

use crate::fixtures::edge_stats;
use crate::support::*;
use crate::world::World;
use proptest::prelude::*;
use std::collections::{BTreeMap, BTreeSet};
use tidegate_domain::*;
use tidegate_planner::why;

const AWS: &str = "aws/eu-central-1";

/// The example fleet with this many endpoints per region.
fn fleet(endpoints: usize) -> Fleet {
    let mut fleet = payroll();
    for location in fleet.endpoints.clone().into_iter().step_by(2) {
        fleet.endpoints.extend((2..endpoints).map(|i| Endpoint {
            name: name(&format!("{}-more-{i}", location.name)),
            host: format!("{}{i}", location.host),
            ..location.clone()
        }));
    }
    fleet
}

/// The statistics of three edges for a region, from each edge's (requests, failures).
fn row(fleet: &Fleet, location: &str, edges: [(u64, u64); 3]) -> TrafficStats {
    edge_stats(region(fleet, location), group(fleet, "edge-de"), &edges)
}

/// Sets the edge statistics of one endpoint in AWS's first region, and of its siblings together. Other regions are
/// healthy.
fn measure(w: &mut World, at: usize, own: [(u64, u64); 3], siblings: [(u64, u64); 3]) -> EndpointIx {
    let endpoint = endpoints_in(&w.fleet, region(&w.fleet, AWS))[at];
    w.endpoints.push(EndpointTraffic { endpoint, traffic: row(&w.fleet, AWS, own) });
    w.traffic = vec![row(&w.fleet, AWS, siblings), row(&w.fleet, "azure/westeurope", [(900, 0); 3])];
    endpoint
}

fn health(w: &World, endpoint: EndpointIx) -> Health {
    w.state.endpoints[endpoint.at()].health
}

/// Asserts that the weights and all region and provider verdicts are unchanged by an outlier.
fn assert_region_unchanged(w: &World, before: &Plan) {
    assert_eq!(w.plan().splits, before.splits);
    assert!(w.state.passive_failures.is_empty());
    assert!(w.state.regions.iter().chain(&w.state.providers).all(|h| h.0 == Health::Healthy), "{:?}", w.state.regions);
}

#[test]
fn endpoint_is_ejected_only_when_clearly_worse_than_siblings() {
    let healthy = [(300, 0); 3];
    let cases = [
        ("all requests fail", [(100, 100); 3], healthy, Health::Down),
        ("each edge ejected it after three failures", [(3, 3); 3], healthy, Health::Down),
        ("a third fails", [(100, 30); 3], healthy, Health::Degraded),
        ("four per cent", [(100, 4); 3], healthy, Health::Healthy),
        ("few enough errors to be chance", [(10, 1), (10, 1), (10, 2)], healthy, Health::Healthy),
        ("one edge of three", [(100, 60), (100, 0), (100, 0)], healthy, Health::Healthy),
        ("one edge alone", [(100, 100), (0, 0), (0, 0)], healthy, Health::Healthy),
        ("two edges", [(100, 100), (100, 100), (0, 0)], healthy, Health::Down),
        ("its siblings have errors too", [(100, 30); 3], [(300, 30); 3], Health::Degraded),
        ("its siblings are not measured", [(100, 100); 3], [(0, 0); 3], Health::Healthy),
    ];
    for (case, own, siblings, expected) in cases {
        let mut w = World::steady(fleet(4));
        let before = w.plan().clone();
        let endpoint = measure(&mut w, 1, own, siblings);
        w.tick(500);
        assert_eq!(health(&w, endpoint), expected, "{case}");
        if siblings[0].1 > 0 {
            // The failure is then attributed to the region.
            assert_eq!((w.state.outliers.len(), w.state.passive_failures.len()), (0, 1), "{case}");
            continue;
        }
        let excluded = if expected == Health::Healthy { vec![] } else { vec![endpoint] };
        assert_eq!(w.plan().excluded_endpoints, excluded, "{case}");
        assert_region_unchanged(&w, &before);
    }
}

#[test]
fn only_edge_ejects_an_endpoint_that_fails_most_of_its_requests() {
    let alone = |counts| [counts, (0, 0), (0, 0)];
    let cases = [
        ("all requests fail", (100, 100), (30, 0), false, true),
        ("half of them fail", (40, 20), (30, 0), false, true),
        ("less than half", (100, 49), (30, 0), false, false),
        ("few errors", (19, 19), (30, 0), false, false),
        ("its siblings have errors too", (100, 100), (30, 3), false, false),
        ("one session may cause them", (100, 100), (30, 0), true, false),
    ];
    for (case, own, siblings, is_sticky, is_ejected) in cases {
        let mut fleet = fleet(4);
        fleet.services[0].upstream.affinity =
            is_sticky.then(|| Affinity { name: "x-user".to_owned(), cookie_lifetime: None });
        let mut w = World::steady(fleet);
        let before = w.plan().clone();
        let endpoint = measure(&mut w, 1, alone(own), alone(siblings));
        w.tick(500);
        let (excluded, expected) =
            if is_ejected { (vec![endpoint], Health::Degraded) } else { (vec![], Health::Healthy) };
        assert_eq!((&w.plan().excluded_endpoints, health(&w, endpoint)), (&excluded, expected), "{case}");
        assert_region_unchanged(&w, &before);
    }
}

#[test]
fn ejection_is_reported_with_its_evidence() {
    let mut w = World::settled(fleet(4));
    let endpoint = measure(&mut w, 1, [(100, 30); 3], [(300, 0); 3]);
    let verdicts = w.tick(500).verdicts.clone();
    let found = why::findings(&w.state, &w.fleet);
    let expected = (1, "endpoint", w.fleet.endpoints[endpoint.at()].name.as_str(), "erring");
    assert_eq!((found.len(), found[0].kind, found[0].name.as_str(), found[0].status), expected);
    let verdict = verdicts.iter().find(|v| v.subject == Subject::Endpoint(endpoint)).unwrap();
    let evidence = verdict.evidence(&w.fleet, &found);
    assert!(evidence.starts_with("it is erring: 3 of 3 edges see 30 % of their requests fail there"), "{evidence}");
    let sibling = Subject::Endpoint(endpoints_in(&w.fleet, region(&w.fleet, AWS))[0]);
    let verdict = verdicts.iter().find(|v| v.subject == sibling).unwrap();
    assert!(!verdict.evidence(&w.fleet, &found).contains("erring"));
}

#[test]
fn ejection_lasts_a_minute_and_doubles_on_relapse() {
    for failed in [30, 100] {
        let mut w = World::steady(fleet(4));
        let before = w.plan().clone();
        for hold in [60_000, 120_000, 240_000] {
            let endpoint = measure(&mut w, 2, [(100, failed); 3], [(300, 0); 3]);
            w.tick(500);
            let start = w.clock;
            w.endpoints.clear();
            while !w.plan().excluded_endpoints.is_empty() {
                assert_eq!(w.plan().excluded_endpoints, [endpoint]);
                w.tick(500);
                assert_region_unchanged(&w, &before);
                assert!(w.clock < start + 500_000);
            }
            let took = w.clock - start;
            // An endpoint that was Down also has the recovery delay.
            assert!((hold..=hold + 5_500).contains(&took), "{took} ms, not {hold}");
            assert_eq!(health(&w, endpoint), Health::Healthy);
        }
        w.clock += 1_000_000;
        w.tick(500);
        assert!(w.state.outliers.is_empty());
    }
}

#[test]
fn at_most_two_of_four_endpoints_are_ejected() {
    let mut w = World::settled(fleet(4));
    let healthy = [(300, 0); 3];
    let first = measure(&mut w, 0, [(100, 30); 3], healthy);
    let second = measure(&mut w, 1, [(100, 100); 3], healthy);
    w.tick(500);
    assert_eq!(w.plan().excluded_endpoints, [first, second]);
    w.endpoints.clear();
    let third = measure(&mut w, 2, [(100, 100); 3], healthy);
    w.tick(500);
    assert_eq!(w.plan().excluded_endpoints, [first, second]);
    assert_eq!(health(&w, third), Health::Healthy);
}

/// An endpoint with intermittent errors is better than none.
#[test]
fn outlier_serves_again_when_its_siblings_are_dead() {
    let mut w = World::settled(fleet(2));
    let endpoint = measure(&mut w, 0, [(100, 30); 3], [(300, 0); 3]);
    w.tick(500);
    assert_eq!(w.plan().excluded_endpoints, [endpoint]);
    w.endpoints.clear();
    let sibling = endpoints_in(&w.fleet, region(&w.fleet, AWS))[1];
    for _ in 0..6 {
        assert!(w.tick_failing(500, |e| e == sibling.at()).is_empty());
        assert!(!w.plan().excluded_endpoints.contains(&endpoint) || !w.plan().excluded_endpoints.contains(&sibling));
    }
    assert_eq!((w.plan().excluded_endpoints.as_slice(), health(&w, endpoint)), (&[sibling][..], Health::Healthy));
}

#[test]
fn only_edges_outlier_serves_again_when_its_sibling_fails_requests() {
    let alone = |counts| [counts, (0, 0), (0, 0)];
    let mut w = World::steady(fleet(2));
    let endpoint = measure(&mut w, 0, alone((100, 100)), alone((3, 0)));
    w.tick(500);
    assert_eq!(w.plan().excluded_endpoints, [endpoint]);
    w.endpoints.clear();
    // The first errors may be those of the endpoint itself.
    for (after_ms, errors, excluded) in [(5_500, 95, vec![endpoint]), (500, 89, vec![endpoint]), (500, 90, vec![])] {
        w.traffic[0] = row(&w.fleet, AWS, alone((100, errors)));
        w.tick(after_ms);
        assert_eq!(w.plan().excluded_endpoints, excluded, "{errors}% fail");
    }
}

#[test]
fn outlier_serves_again_when_its_sibling_completes_nothing() {
    for edges in [1, 3] {
        let seen = |counts| [0, 1, 2].map(|edge| if edge < edges { counts } else { (0, 0) });
        let mut w = World::steady(fleet(2));
        let endpoint = measure(&mut w, 0, seen((100, 100)), seen((30, 0)));
        w.tick(500);
        assert_eq!(w.plan().excluded_endpoints, [endpoint]);
        for _ in 0..12 {
            w.tick_with(500, |input| input.view.needed_outliers = vec![endpoint]);
        }
        assert_eq!(w.plan().excluded_endpoints, [], "{edges} edges");
    }
}

#[test]
fn only_edge_leaves_a_region_whose_last_live_endpoint_fails_its_requests() {
    let mut w = World::steady(fleet(2));
    let aws = region(&w.fleet, AWS);
    let dead = endpoints_in(&w.fleet, aws)[1];
    let alone = |counts| [counts, (0, 0), (0, 0)];
    w.traffic = vec![row(&w.fleet, AWS, alone((100, 100))), row(&w.fleet, "azure/westeurope", alone((50, 0)))];
    for _ in 0..120 {
        assert!(w.tick_failing(500, |e| e == dead.at()).is_empty());
    }
    assert_eq!(w.share("payroll/eu", "edge-de", AWS), 0);
}

#[test]
fn dead_sibling_does_not_keep_an_endpoint_that_serves_nothing() {
    for (errors, is_ejected) in [(90, true), (89, false)] {
        let mut w = World::settled(fleet(3));
        let dead = endpoints_in(&w.fleet, region(&w.fleet, AWS))[2];
        (0..6).for_each(|_| assert!(w.tick_failing(500, |e| e == dead.at()).is_empty()));
        let endpoint = measure(&mut w, 0, [(100, errors); 3], [(300, 0); 3]);
        assert!(w.tick_failing(500, |e| e == dead.at()).is_empty());
        let excluded = if is_ejected { vec![endpoint, dead] } else { vec![dead] };
        assert_eq!(w.plan().excluded_endpoints, excluded, "{errors}% fail");
    }
}

#[test]
fn outlier_also_seen_by_probers_returns_when_they_see_it_healthy() {
    let mut w = World::settled(fleet(4));
    let endpoint = measure(&mut w, 1, [(100, 100); 3], [(300, 0); 3]);
    assert!(w.tick_failing(500, |e| e == endpoint.at()).is_empty());
    w.endpoints.clear();
    assert!(w.tick_failing(500, |e| e == endpoint.at()).is_empty());
    assert!(w.state.outliers.is_empty() && health(&w, endpoint) == Health::Down);
    let start = w.clock;
    while health(&w, endpoint) == Health::Down {
        w.tick(500);
    }
    assert!(w.clock - start <= 5_500, "only the recovery delay applies, not the ejection time");
}

/// The observations of one tick in AWS's first region. Statistics are each edge's (requests, failures).
#[derive(Debug)]
struct Round {
    /// The endpoints that have statistics of their own.
    rows: BTreeMap<usize, Vec<(u64, u64)>>,
    /// The statistics of the other endpoints together.
    rest: Vec<(u64, u64)>,
    /// The endpoints that fail their probes.
    dead: BTreeSet<usize>,
}

fn any_round() -> impl Strategy<Value = Round> {
    let rows = prop::collection::btree_map(0_usize..4, prop::collection::vec((0_u64..120, 0_u64..120), 3), 0..4);
    let rest = prop::collection::vec((0_u64..300, 0_u64..20), 3);
    let dead = prop::collection::btree_set(2_usize..4, 0..3);
    (rows, rest, dead).prop_map(|(rows, rest, dead)| Round { rows, rest, dead })
}

/// Plays the rounds `gap` milliseconds apart. Each new ejection must satisfy an independent statement of the rule, no
/// region or provider may go Down, no region may lose more than half of its endpoints, every plan must pass the linter,
/// and evaluating again must give the same result.
fn check_rounds(rounds: Vec<Round>, gap: u64) -> Result<(), TestCaseError> {
    let mut w = World::settled(fleet(4));
    let own = endpoints_in(&w.fleet, region(&w.fleet, AWS));
    let three = |edges: &[(u64, u64)]| [0, 1, 2].map(|i| (edges[i].0, edges[i].1.min(edges[i].0)));
    for Round { rows, rest, dead } in rounds {
        let rest = row(&w.fleet, AWS, three(&rest));
        w.traffic = if rest.edges > 0 { vec![rest] } else { vec![] };
        let endpoint_row = |(at, edges): (&usize, &Vec<(u64, u64)>)| EndpointTraffic {
            endpoint: own[*at],
            traffic: row(&w.fleet, AWS, three(edges)),
        };
        w.endpoints = rows.iter().map(endpoint_row).filter(|r| r.traffic.edges > 0).collect();
        let before = w.state.outliers.clone();
        let violations = w.tick_failing(gap, |e| dead.iter().any(|d| own[*d].at() == e));
        prop_assert!(violations.is_empty(), "{:?}", violations);
        let unchanged =
            |o: &Outlier| before.iter().any(|b| b.endpoint == o.endpoint && b.failure.health == o.failure.health);
        for o in w.state.outliers.iter().filter(|o| o.is_ejected() && !unchanged(o)) {
            let t = w.endpoints.iter().find(|e| e.endpoint == o.endpoint).unwrap().traffic;
            let affected = t.failing + if o.failure.health == Health::Down { 0 } else { t.degraded };
            let is_confirmed = t.edges >= 2 && affected * 2 > t.edges && t.errors >= 5;
            let is_only_edge = t.edges == 1 && rest.edges == 1 && o.failure.health == Health::Degraded;
            prop_assert!(is_confirmed || (is_only_edge && t.errors >= 20 && t.errors * 2 >= t.issued), "{:?}", t);
            prop_assert!(rest.edges > 0 && rest.errors * 20 < rest.issued, "{:?}", rest);
            prop_assert!(t.errors * rest.issued > 2 * rest.errors * t.issued, "{:?} {:?}", t, rest);
        }
        let left = w.state.outliers.iter().filter(|o| o.is_ejected()).count();
        prop_assert!(left <= 2, "{left} of four");
        let (input, output) = w.last.clone().unwrap();
        let again = tidegate_planner::cycle(&CycleInput { state: output.state.clone(), ..input });
        prop_assert_eq!(&again.state.outliers, &output.state.outliers);
        prop_assert_eq!(again.state.plan, output.state.plan);
        // Two dead endpoints of four do not take a region down, and outlier statistics add nothing to that.
        prop_assert!(w.state.regions.iter().chain(&w.state.providers).all(|h| h.0 != Health::Down));
    }
    Ok(())
}

/// In the second round every endpoint is unhealthy, so the two outliers return. That permits the ejection of the last.
#[test]
fn returning_outliers_count_as_healthy_siblings_at_once() {
    let two_outliers = Round {
        rows: [(0, vec![(0, 0), (1, 1), (29, 7)]), (1, vec![(0, 0), (1, 1), (79, 10)])].into(),
        rest: vec![(0, 0), (0, 0), (187, 0)],
        dead: BTreeSet::new(),
    };
    let others_fail = Round {
        rows: [(3, vec![(0, 0), (1, 1), (5, 5)])].into(),
        rest: vec![(43, 0), (78, 0), (100, 0)],
        dead: [2].into(),
    };
    check_rounds(vec![two_outliers, others_fail], 500).unwrap();
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(128))]

    #[test]
    fn ejection_requires_all_outlier_conditions(
        rounds in prop::collection::vec(any_round(), 1..6),
        gap in 500_u64..40_000,
    ) {
        check_rounds(rounds, gap)?;
    }
}
