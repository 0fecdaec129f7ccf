//! Runs one seed of every built-in scenario, and the seeds that once found a bug. `cargo xtask simulate` runs long sweeps.

use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicUsize, Ordering};
use tidegate_simulator::fleets::{self, GeneratedCase};
use tidegate_simulator::run::{self, AggregateFailure, Outcome};
use tidegate_simulator::scenario::Scenario;
use tidegate_simulator::units::SECOND;

/// The same allocator as the program.
#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;

/// Edits that shrink the expensive scenarios to a few seconds per seed. Expectations are unchanged.
const SMALLER: &[(&str, &[(&str, &str)])] = &[
    // Keep one of the three splits.
    ("split", &[("lasts: 10min", "lasts: 2min"), ("    - { at: 240s", "    # "), ("    - { at: 420s", "    # ")]),
    // Thirty vantages and a tenth of the endpoints in the same regions. It ends before full recovery.
    ("scale", &[("lasts: 2min", "lasts: 90s"), ("200, outside: 8, endpoints: 2000", "30, outside: 3, endpoints: 200")]),
    // Ten services. So small a fleet has a sweep only with `samplePerRegion`.
    ("many-services", &[("endpoints: 60000, services: 10000", "endpoints: 60, services: 10, samplePerRegion: 5")]),
];

fn files() -> Vec<PathBuf> {
    let all = std::fs::read_dir(tidegate_simulator::SHIPPED).unwrap().filter_map(|e| Some(e.ok()?.path()));
    let mut files: Vec<PathBuf> = all.filter(|f| f.extension().is_some_and(|e| e == "yaml")).collect();
    files.sort();
    files
}

fn play(scenario: &Scenario, seed: u64) -> Outcome {
    run::run(scenario, &run::fleet(scenario).unwrap(), seed, false).unwrap()
}

fn assert_passed(scenario: &Scenario, outcome: &Outcome) {
    let (name, outcomes) = (&scenario.name, std::slice::from_ref(outcome));
    println!("{}", run::line(name, outcomes));
    assert_eq!(run::aggregate_failures(scenario, outcomes), Vec::<AggregateFailure>::new(), "`{name}`");
    assert_eq!(outcome.broken, Vec::<String>::new(), "`{name}`, seed {}", outcome.seed);
}

fn assert_enough_faults(scenario: &Scenario, outcome: &Outcome) {
    let (name, seed, injected) = (&scenario.name, outcome.seed, outcome.injected());
    assert!(injected >= 3, "`{name}`, seed {seed}: {injected} faults");
    // Short scenarios are meant for many seeds, so each must be dense with faults.
    let lasts = scenario.spec.lasts.0;
    assert!(lasts >= 600 * SECOND || injected * 15 * SECOND >= lasts, "`{name}`, seed {seed}: {injected} faults");
}

#[test]
fn every_scenario_holds_for_one_seed() {
    let mut scenarios: Vec<Scenario> = files().iter().map(|f| Scenario::read(f).unwrap()).collect();
    scenarios.retain(|s| !s.spec.alone);
    let next = AtomicUsize::new(0);
    let cores = std::thread::available_parallelism().map_or(1, usize::from);
    std::thread::scope(|scope| {
        for _ in 0..cores {
            scope.spawn(|| {
                while let Some((i, scenario)) = scenarios.iter().enumerate().nth(next.fetch_add(1, Ordering::Relaxed)) {
                    // Seeds that no other test uses.
                    let outcome = play(scenario, 1_000 + i as u64);
                    assert_passed(scenario, &outcome);
                    assert_enough_faults(scenario, &outcome);
                }
            });
        }
    });
}

#[test]
fn generated_fleets_hold() {
    let found_a_bug = [
        56, 77, 91, 102, 146, 172, 247, 264, 358, 393, 1230, 1344, 1594, 2521, 2648, 2697, 3298, 4550, 5313, 6061,
        7005, 7555, 2781, 5146, 6337, 6772, 7912, 9000, 9316, 9357, 9573, 13682, 14868, 19889, 23156, 11400, 17861,
        20361, 24050, 25644, 26076, 5798, 25502, 7_411_286,
    ];
    let outcomes = fleets::run_all(GeneratedCase::new, &(0..24).chain(found_a_bug).collect::<Vec<_>>());
    for Outcome { seed, broken, .. } in &outcomes {
        assert!(broken.is_empty(), "seed {seed}: {broken:#?}\n{}", GeneratedCase::new(*seed).describe());
    }
    let failovers = outcomes.iter().flat_map(|o| &o.failovers).filter(|f| f.found.is_some()).count();
    let predictions: u64 = outcomes.iter().map(|o| o.predictions).sum();
    assert!(failovers >= 10 && predictions >= 10, "{failovers} failovers, {predictions} predictions");
}

#[test]
fn generated_fleets_with_edges_hold() {
    let found_a_bug = [282, 835, 2258, 5450, 6478, 7285, 8761];
    let outcomes = fleets::run_all(GeneratedCase::with_edges, &(0..16).chain(found_a_bug).collect::<Vec<_>>());
    for Outcome { seed, broken, .. } in &outcomes {
        assert!(broken.is_empty(), "seed {seed}: {broken:#?}\n{}", GeneratedCase::with_edges(*seed).describe());
    }
    assert!(outcomes.iter().any(|o| o.dns.by_own_probes > 0), "no DNS server used its own probes");
    // A mass-failure hold or a second fault can delay a failover, so only the median is bounded.
    let mut periods: Vec<u64> = outcomes.iter().flat_map(|o| o.dns.dead_edge_periods.iter().copied()).collect();
    let median = run::quantile(&mut periods, 50).expect("no edge in use died");
    assert!(median <= 2 * SECOND, "dead edges stayed in the answers for {periods:?} ns");
}

#[test]
fn readiness_predicts_the_losses_of_generated_fleets() {
    let generate = GeneratedCase::with_broken_prerequisite;
    let outcomes = fleets::run_all(generate, &(0..24).collect::<Vec<_>>());
    for Outcome { seed, broken, .. } in &outcomes {
        assert!(broken.is_empty(), "seed {seed}: {broken:#?}\n{}", generate(*seed).describe());
    }
    assert!(outcomes.iter().any(|o| o.readiness.protected > 0), "no loss was called protected");
    assert!(outcomes.iter().any(|o| o.readiness.warned_and_failed > 0), "no failover failed");
}

/// Seeds that found a bug no other test covers.
const REGRESSION_SEEDS: &[(&str, u64)] = &[
    // While moving back, a class put 66 % on one provider where 60 % is allowed.
    ("follows", 7),
    // A live member was declared down.
    ("mesh-10", 509),
    // The edges that saw a region fail were subscribed to a follower.
    ("examples/bad-night", 1),
    // A server that had pinged a prober indirectly was assumed to know it, and could not read its reports.
    ("outlive", 5884),
];

#[test]
fn regression_seeds_pass() {
    for (name, seed) in REGRESSION_SEEDS {
        let scenario = Scenario::read(&Path::new(tidegate_simulator::SHIPPED).join(format!("{name}.yaml"))).unwrap();
        assert_passed(&scenario, &play(&scenario, *seed));
    }
}

fn shrunk(file: &Path, changes: &[(&str, &str)]) -> Scenario {
    let mut text = std::fs::read_to_string(file).unwrap();
    for (from, to) in changes {
        assert!(text.contains(from), "{}: no `{from}`", file.display());
        text = text.replace(from, to);
    }
    Scenario::parse(&text, file).unwrap()
}

#[test]
fn expensive_scenarios_pass_in_a_smaller_form() {
    for file in files() {
        let full = Scenario::read(&file).unwrap();
        let name = full.name.as_str();
        if !full.spec.alone {
            continue;
        }
        let changes = SMALLER.iter().find(|(listed, _)| *listed == name);
        let (_, changes) = changes.unwrap_or_else(|| panic!("no test runs `{name}`: add a smaller variant for it"));
        let scenario = shrunk(&file, changes);
        let outcome = play(&scenario, 1_000);
        // The scenario's event happened: an outage was detected, or a partition healed.
        let found =
            outcome.losses.iter().filter(|l| l.found.is_some()).count() + outcome.convergences.iter().flatten().count();
        assert_eq!((outcome.faults as usize, found), (scenario.spec.faults.len(), 1), "`{name}`");
        assert_passed(&scenario, &outcome);
    }
}
