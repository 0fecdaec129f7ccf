//! Tests the detection latency metric: measured from when enough eligible observers agreed.

use crate::world::*;
use std::collections::BTreeSet;
use tidegate_domain::*;

fn settled() -> World {
    let mut w = World::settled(payroll(&[]));
    w.run(20_000);
    assert!(w.detected.is_empty(), "nothing healthy was reported down: {:?}", w.detected);
    w
}

fn vantage(w: &World, name: &str) -> usize {
    w.fleet().vantages.iter().position(|v| v.name.as_str() == name).unwrap()
}

fn latencies<'a>(w: &'a World, kind: &'a str, found: &'a str, by: &'a str) -> impl Iterator<Item = Millis> + 'a {
    w.detected.iter().filter(move |d| (d.kind, d.found, d.by) == (kind, found, by)).map(|d| d.after)
}

#[test]
fn latency_counts_from_when_two_providers_agree() {
    let mut w = settled();
    w.kill("aws");
    let died = w.clock;
    w.until_empty(4_000, "aws");
    let took = Millis(w.clock - died);
    for kind in ["provider", "region", "endpoint"] {
        let after = latencies(&w, kind, "down", "probers").max();
        assert!(after.is_some_and(|after| after < took), "{kind} {after:?} of {took}");
    }
    // After it recovers, its next outage is measured separately.
    let (first, regions) = (w.detected.len(), latencies(&w, "region", "down", "probers").count());
    w.dead.clear();
    w.run(30_000);
    assert_eq!(w.detected.len(), first);
    w.kill("aws");
    w.run(5_000);
    assert_eq!(latencies(&w, "region", "down", "probers").count(), 2 * regions);
}

#[test]
fn last_report_of_a_dead_vantage_does_not_affect_the_next_outage() {
    let mut w = settled();
    let (faulty, aws) = (vantage(&w, "outside-1"), w.region("aws/us-east-1"));
    w.blind.insert(faulty, BTreeSet::from([aws]));
    w.run(5_000);
    w.silent.insert(faulty);
    w.run(120_000);
    assert!(w.detected.is_empty(), "{:?}", w.detected);
    w.kill("aws");
    w.run(5_000);
    for kind in ["provider", "region", "endpoint"] {
        let slowest = latencies(&w, kind, "down", "probers").max();
        assert!(slowest.is_some_and(|after| after < Millis(2_000)), "{kind}: {slowest:?}");
    }
}

/// The vantage is wrong for a long time before the real outage.
#[test]
fn single_vantage_does_not_start_the_clock() {
    let mut w = settled();
    let (faulty, aws) = (vantage(&w, "outside-1"), w.region("aws/us-east-1"));
    w.blind.insert(faulty, BTreeSet::from([aws]));
    w.run(60_000);
    w.kill("aws");
    w.run(5_000);
    let slowest = latencies(&w, "region", "down", "probers").max();
    assert!(slowest.is_some_and(|after| after < Millis(2_000)), "{slowest:?}");
}

#[test]
fn outage_interrupted_by_unknown_is_detected_once() {
    let mut w = settled();
    w.kill("aws");
    w.run(20_000);
    let regions = latencies(&w, "region", "down", "probers").count();
    assert!(regions > 0);
    // Almost all vantages fall silent, then return.
    w.silent = (2..8).collect();
    w.run(10_000);
    let unknown = |w: &World| w.model().state.regions.iter().any(|r| r.0 == Health::Unknown);
    assert!(unknown(&w));
    w.silent.clear();
    w.run(10_000);
    assert!(!unknown(&w));
    assert_eq!(latencies(&w, "region", "down", "probers").count(), regions, "{:?}", w.detected);
}

#[test]
fn edge_detections_are_labelled_separately() {
    let (region, soon) = ("aws/eu-central-1", Millis(10_000));
    for (per_mille, found) in [(1_000, "down"), (120, "gray")] {
        let mut w = settled();
        w.edges = true;
        w.run(10_000);
        let at = w.region(region);
        w.error_rates.insert(at, per_mille);
        w.run(12_000);
        let site_latencies: Vec<Millis> = latencies(&w, "place", found, "edges").collect();
        assert!(site_latencies.len() == 1 && site_latencies[0] < soon, "{found}: {:?}", w.detected);
        assert_eq!(w.detected.iter().filter(|d| d.by == "probers").count(), 0, "{:?}", w.detected);
    }
}

#[test]
fn lost_path_is_measured() {
    let mut w = settled();
    let at = w.region("aws/us-east-1");
    // Only the vantages near the German clients lose the path.
    let fleet = w.fleet();
    let group = fleet.group(&Name::new("edge-de").unwrap()).unwrap();
    for v in tidegate_planner::health::probers_near(&fleet, group) {
        w.blind.insert(v.at(), BTreeSet::from([at]));
    }
    w.run(10_000);
    assert!(w.model().findings().iter().any(|f| f.kind == "path"), "{:?}", w.model().findings());
    let paths: Vec<Millis> = latencies(&w, "path", "down", "probers").collect();
    assert!(!paths.is_empty() && paths.iter().all(|after| *after < Millis(3_000)), "{:?}", w.detected);
}
