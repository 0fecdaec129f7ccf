//! Small values that several test modules need.

use proptest::test_runner::{Config, TestRng, TestRunner};
use std::panic::Location;
use tidegate_domain::*;

/// A runner that behaves like `proptest!`: it follows `PROPTEST_RNG_SEED`, and saves failing cases for the caller's file.
#[track_caller]
pub(crate) fn runner(cases: u32, max_shrink_iters: u32) -> TestRunner {
    let source_file = Some(Location::caller().file());
    TestRunner::new(Config { cases, max_shrink_iters, source_file, ..Config::default() })
}

/// A runner for a planner that is broken on purpose. It saves no case, and ignores `PROPTEST_RNG_SEED`, because the cases
/// of another seed might miss the defect.
pub(crate) fn mutation_runner(cases: u32, max_shrink_iters: u32) -> TestRunner {
    let config = Config { cases, failure_persistence: None, max_shrink_iters, ..Config::default() };
    TestRunner::new_with_rng(config.clone(), TestRng::deterministic_rng(config.rng_algorithm))
}

/// A group's statistics for the first service in a region, from each edge's (requests, failures).
pub(crate) fn edge_stats(region: RegionIx, group: GroupIx, edges: &[(u64, u64)]) -> TrafficStats {
    let rates = || edges.iter().filter(|e| e.0 > 0).map(|(issued, errors)| TrafficStats::rate(*issued, *errors));
    let count = |matches: fn(&Bps) -> bool| rates().filter(matches).count() as u32;
    TrafficStats {
        service: ServiceIx(0),
        region,
        group,
        edges: count(|_| true),
        degraded: count(|rate| (TrafficStats::DEGRADED_RATE..TrafficStats::FAILING_RATE).contains(rate)),
        failing: count(|rate| *rate >= TrafficStats::FAILING_RATE),
        verdicts: edges.iter().filter(|(issued, errors)| *errors >= 20 && errors * 2 >= *issued).count() as u32,
        succeeding: count(|rate| *rate < TrafficStats::FAILING_RATE),
        issued: edges.iter().map(|e| e.0).sum(),
        errors: edges.iter().map(|e| e.1).sum(),
    }
}

pub(crate) fn failing_if(fails: bool) -> TargetState {
    if fails { TargetState::Failing } else { TargetState::Ok }
}

/// The share of the split's demand that is shed, in basis points.
pub(crate) fn shed_bps(split: &ClassSplit) -> u64 {
    if let Serving::Routed { shed } = split.serving { shed.get().into() } else { 0 }
}

pub(crate) fn paused_until(until: Option<Wall>) -> AutomationSwitch {
    AutomationSwitch::Paused { reason: "test".to_owned(), by: Principal::default(), until }
}
