//! Many seeds over all shipped scenarios, as `cargo xtask simulate` deals them out, and one of each that is played alone.

use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicUsize, Ordering};
use tidegate_simulator::run::{self, Outcome, Together};
use tidegate_simulator::scenario::Scenario;
use tidegate_simulator::units::SECOND;

/// As in the program.
#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;

/// Too dear to be dealt out: so much is changed in the file that one seed takes seconds. What is expected stays.
const LIGHTER: &[(&str, &[(&str, &str)])] = &[
    // One of its three splits.
    ("split", &[("lasts: 10min", "lasts: 2min"), ("    - { at: 240s", "    # "), ("    - { at: 420s", "    # ")]),
    // Thirty vantages and a tenth of the endpoints, over the same places; it ends before all is well again.
    ("scale", &[("lasts: 2min", "lasts: 90s"), ("200, outside: 8, endpoints: 2000", "30, outside: 3, endpoints: 200")]),
];

fn files() -> Vec<PathBuf> {
    let all = std::fs::read_dir(tidegate_simulator::SHIPPED).unwrap().filter_map(|e| Some(e.ok()?.path()));
    let mut files: Vec<PathBuf> = all.filter(|f| f.extension().is_some_and(|e| e == "yaml")).collect();
    files.sort();
    files
}

/// A hundred where the whole is tested; where a person waits for `cargo test`, one of each scenario.
fn seeds(scenarios: usize) -> u64 {
    let all = std::env::var_os("TIDEGATE_REAL_PARTS").is_some_and(|v| v == "required");
    if all { 100.max(scenarios as u64) } else { scenarios as u64 }
}

fn holds(scenario: &Scenario, outcomes: &[Outcome]) {
    println!("{}", run::line(&scenario.name, outcomes));
    assert_eq!(run::over_all(scenario, outcomes), Vec::<Together>::new(), "`{}`", scenario.name);
    for outcome in outcomes {
        assert_eq!(outcome.broken, Vec::<String>::new(), "`{}`, seed {}", scenario.name, outcome.seed);
    }
}

fn judge(scenario: &Scenario, outcomes: &[Outcome]) {
    holds(scenario, outcomes);
    for outcome in outcomes {
        let (name, seed, injected) = (&scenario.name, outcome.seed, outcome.injected());
        assert!(injected >= 3, "`{name}`, seed {seed}: {injected} faults");
        // Short runs are for many seeds: then each is full of faults.
        let lasts = scenario.spec.lasts.0;
        assert!(lasts >= 600 * SECOND || injected * 15 * SECOND >= lasts, "`{name}`, seed {seed}: {injected} faults");
    }
}

#[test]
fn every_scenario_holds_over_its_seeds() {
    let mut scenarios: Vec<Scenario> = files().iter().map(|f| Scenario::read(f).unwrap()).collect();
    scenarios.retain(|s| !s.spec.alone);
    // Most play one seed each: the cores take turns among scenarios.
    let next = AtomicUsize::new(0);
    let cores = std::thread::available_parallelism().map_or(1, usize::from);
    std::thread::scope(|scope| {
        for _ in 0..cores {
            scope.spawn(|| {
                while let Some((i, scenario)) = scenarios.iter().enumerate().nth(next.fetch_add(1, Ordering::Relaxed)) {
                    let candidate = run::fleet(scenario).unwrap();
                    // Seeds that no other test plays.
                    let mine = (1_000..1_000 + seeds(scenarios.len())).filter(|s| *s as usize % scenarios.len() == i);
                    let outcomes: Vec<Outcome> =
                        mine.map(|seed| run::run(scenario, &candidate, seed, false).unwrap()).collect();
                    judge(scenario, &outcomes);
                }
            });
        }
    });
}

/// Seeds that found a fault which no other test meets.
const FOUND: &[(&str, u64)] = &[
    // On its way back a class put 66 % on one provider, where 60 % are allowed.
    ("follows", 7),
    // A living member was called down.
    ("mesh-10", 509),
    // The edges that saw a place fail were subscribed to a server that did not drive.
    ("examples/bad-night", 1),
    // A server that had pinged a prober for somebody else was taken to know it, and could read none of its reports.
    ("outlive", 5884),
];

#[test]
fn seeds_that_once_found_a_fault_hold() {
    for (name, seed) in FOUND {
        let scenario = Scenario::read(&Path::new(tidegate_simulator::SHIPPED).join(format!("{name}.yaml"))).unwrap();
        let outcome = run::run(&scenario, &run::fleet(&scenario).unwrap(), *seed, false).unwrap();
        holds(&scenario, &[outcome]);
    }
}

fn lighter(file: &Path, changes: &[(&str, &str)]) -> Scenario {
    let mut text = std::fs::read_to_string(file).unwrap();
    for (from, to) in changes {
        assert!(text.contains(from), "{}: no `{from}`", file.display());
        text = text.replace(from, to);
    }
    Scenario::parse(&text, file).unwrap()
}

#[test]
fn every_scenario_that_is_played_alone_holds_in_a_lighter_form() {
    for file in files() {
        let whole = Scenario::read(&file).unwrap();
        let name = whole.name.as_str();
        if !whole.spec.alone {
            continue;
        }
        let changes = LIGHTER.iter().find(|(of, _)| *of == name);
        let (_, changes) =
            changes.unwrap_or_else(|| panic!("`{name}` is played by no test: say what makes it lighter"));
        let scenario = lighter(&file, changes);
        let outcome = run::run(&scenario, &run::fleet(&scenario).unwrap(), 1_000, false).unwrap();
        // What it is about has happened: a place was lost and found so, or a split healed.
        let found = outcome.losses.iter().filter(|l| l.found.is_some()).count() + outcome.met.iter().flatten().count();
        assert_eq!((outcome.faults, found), (1, 1), "`{name}`");
        holds(&scenario, &[outcome]);
    }
}
