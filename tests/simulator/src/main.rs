//! `cargo xtask simulate`: runs scenarios over many seeds, or traces one seed.
//!
//! # Recorded results
//!
//! `fleets`, its variants, `many-services` and `shallow-check` ran with 0.3.0, and the others with 0.2.0 or earlier. N
//! is in parentheses, and the command is `cargo xtask simulate --scenario NAME --seeds 0..N`, in virtual time. Rows
//! without N come from `--scenario all --seeds 0..1000`, which passed every seed, but ran without the 2 s wait for a
//! shared slowdown. Times are maxima unless marked.
//!
//! - `mesh-5` (376); `mesh-10` (76). Target: no live member declared down. Result: none in 2,005; 405 node-hours.
//! - `mesh-killed` (100); `mesh-far` (76). Target: all see a death, p99: 5.5 s; 8 s. Result: 4,712 ms; 5,067 ms.
//! - `mesh-split`; `split` (60). Target: converged in 10 s. Result: 9,750 ms; 9,100 ms.
//! - `prober-faults` (1,000); `machine-stall` (100). Target: no wrong verdict or move. Result: none.
//! - `provider-and-prober` (100); `two-providers`; `dead-and-cut`. Target: verdict, p99: 4 s. Result: 1,456 ms;
//!   2,727 ms; 2,477 ms.
//! - `clock-and-crash`; `service-down`. Target: verdict in 4 s. Result: 1,746 ms; 1,222 ms.
//! - `far`; `scale` (1). Target: verdict in 5 s. Result: 3,873 ms; 1,233 ms.
//! - `scale` (1). Target: 1.5 kB/s per member; 10 kB/s after a loss. Result: 1.07 kB/s; 7.6 kB/s.
//! - `two-clouds` (30); `three-clouds` (30). Target: traffic has left in 4 s. Result: 1,449 ms; 1,419 ms.
//! - `fleets` (30,000). Target: the same, and no failing seed. Result: no seed fails. Max 6,977 ms: a second outage or
//!   weak evidence extends the deadline.
//! - `many-services` (1): 10,000 services. Target: no violation. Result: none. Verdict in 941 ms.
//! - `fleets-with-edges` (10,000). Target: no forbidden DNS answer, and none emptied by health. Result: none in
//!   7,961,475 answers.
//! - `fleets-readiness` (2,000). Target: no protected loss fails. Result: none of 815.
//! - `path-failure`; `path-near`. Target: only that group moves, in 5 s. Result: 3,106 ms; 3,514 ms.
//! - `api-trouble`. Target: detected in 20 s. Result: 18,375 ms.
//! - `gray`; `gray-30`; `gray-45`. Target: less weight in 10 s. Result: 1,913; 2,144; 1,785 ms.
//! - `endpoint-lies`. Target: removed in 10 s. Result: 4,490 ms.
//! - `shallow-check` (30). Target: less weight in 10 s; empty in 15 s. Result: 3,868 ms; every seed, also if 60% of a
//!   provider's requests fail.
//!
//! In `fleets-with-edges`, a dead edge stayed in a name's answers for 1 s (median), and for 22 s at most.
//!
//! Some scenarios tolerate one or two false findings per seed, none of which moved any weight.

use anyhow::{Context, Result, bail, ensure};
use clap::Parser;
use std::io::{self, ErrorKind, Write};
use std::ops::Range;
use std::path::{Path, PathBuf};
use std::process::ExitCode;
use std::time::Instant;
use tidegate_simulator::fleets::{self, Generator};
use tidegate_simulator::run::{self, AggregateFailure, Outcome};
use tidegate_simulator::scenario::Scenario;
use tidegate_simulator::{LEGEND, SHIPPED, coverage, databases, kubernetes, model};

#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;

/// Runs scenarios in virtual time. Exits with 0 if all checks pass, otherwise 1.
#[derive(Debug, Parser)]
#[command(name = "cargo xtask simulate")]
struct Cli {
    /// A built-in scenario, a file path, or `all`, which spreads the seeds over the built-in scenarios not marked
    /// `alone`.
    #[arg(long, default_value = "all")]
    scenario: String,
    /// Seed range `A..B`, excluding B. Defaults to 0..20, or one seed per scenario if there are more.
    #[arg(long, value_parser = seeds)]
    seeds: Option<Range<u64>>,
    /// Print a second-by-second trace of the first seed.
    #[arg(long)]
    trace: bool,
    /// List the built-in scenarios.
    #[arg(long)]
    list: bool,
}

fn seeds(text: &str) -> Result<Range<u64>, String> {
    let bad = || format!("invalid seed range `{text}`: write it like `0..100`, with the end above the start");
    let (from, to) = text.split_once("..").ok_or_else(bad)?;
    let (from, to): (u64, u64) = (from.parse().map_err(|_| bad())?, to.parse().map_err(|_| bad())?);
    if from < to { Ok(from..to) } else { Err(bad()) }
}

/// Directory of the built-in database scenarios, which only run when named.
const DATABASES: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/scenarios/databases");

/// The scenarios in a folder, by name.
fn built_in(folder: &'static str) -> Result<Vec<PathBuf>> {
    let mut all: Vec<PathBuf> = std::fs::read_dir(folder)
        .context(folder)?
        .filter_map(|e| e.ok().map(|e| e.path()))
        .filter(|p| p.extension().is_some_and(|e| e == "yaml"))
        .collect();
    all.sort();
    ensure!(!all.is_empty(), "{folder} holds no scenario");
    Ok(all)
}

fn chosen(name: &str) -> Result<Vec<PathBuf>> {
    if name == "all" {
        let mut all = Vec::new();
        for file in built_in(SHIPPED)? {
            if !Scenario::read(&file)?.spec.alone {
                all.push(file);
            }
        }
        return Ok(all);
    }
    let by_name = |folder| Path::new(folder).join(format!("{name}.yaml"));
    if let Some(path) = [PathBuf::from(name), by_name(SHIPPED), by_name(DATABASES)].into_iter().find(|p| p.is_file()) {
        return Ok(vec![path]);
    }
    let files = [built_in(SHIPPED)?, built_in(DATABASES)?].concat();
    let stems = files.iter().filter_map(|file| file.file_stem()?.to_str());
    let names: Vec<&str> = stems
        .chain([fleets::NAME, fleets::WITH_EDGES, fleets::READINESS])
        .chain(kubernetes::SCENARIOS.iter().map(|scenario| scenario.name))
        .collect();
    bail!("no file or scenario named `{name}`; built-in scenarios: {}", names.join(", "))
}

/// Default number of seeds.
const SEEDS: u64 = 20;

/// The requested seeds, or by default enough to cover all `n` scenarios.
fn seed_range(requested: Option<&Range<u64>>, n: u64) -> Range<u64> {
    requested.cloned().unwrap_or(0..SEEDS.max(n))
}

/// The seeds that scenario `i` of `n` runs.
fn seeds_for(seeds: &Range<u64>, i: u64, n: u64) -> Vec<u64> {
    seeds.clone().filter(|s| s % n == i).collect()
}

/// A message listing the scenarios that got no seed, and the range that would cover them. `None` if all ran.
fn skipped_message(names: &[String], seeds: &Range<u64>, n: u64) -> Option<String> {
    let (count, names, from) = (names.len(), names.join(", "), seeds.start);
    let to = from.saturating_add(n);
    (count > 0).then(|| {
        format!("{count} of {n} scenarios got no seed and did not run (`--seeds {from}..{to}` runs all): {names}")
    })
}

/// Maximum number of failing seeds printed in detail.
const DETAILED_FAILURES: usize = 5;

/// Whether all checks passed.
fn holds(aggregate: &[AggregateFailure], outcomes: &[Outcome]) -> bool {
    aggregate.is_empty() && outcomes.iter().all(|o| o.broken.is_empty())
}

fn print_results(
    out: &mut impl Write,
    scenario: &Scenario,
    named: &str,
    (aggregate, outcomes): (&[AggregateFailure], &[Outcome]),
) -> io::Result<()> {
    writeln!(out, "{}", run::line(&scenario.name, outcomes))?;
    for broken in outcomes.iter().filter(|o| !o.broken.is_empty()).take(DETAILED_FAILURES) {
        writeln!(out, "  seed {} of `{}`:", broken.seed, scenario.name)?;
        for failure in &broken.broken {
            writeln!(out, "    {failure}")?;
        }
        writeln!(out, "    {}", run::rerun_hint(named, broken.seed))?;
    }
    let rest: Vec<String> =
        outcomes.iter().filter(|o| !o.broken.is_empty()).skip(DETAILED_FAILURES).map(|o| o.seed.to_string()).collect();
    if !rest.is_empty() {
        writeln!(out, "  and seeds {}", rest.join(", "))?;
    }
    for failure in aggregate {
        writeln!(out, "  all seeds of `{}` together: {}", scenario.name, failure.what)?;
        if let Some(seed) = failure.worst {
            writeln!(out, "    {}", run::rerun_hint(named, seed))?;
        }
    }
    Ok(())
}

fn run_database(cli: &Cli, scenario: &databases::Scenario, out: &mut impl Write, held: &mut bool) -> Result<()> {
    let (began, seeds) = (Instant::now(), seed_range(cli.seeds.as_ref(), 1));
    let outcomes = if cli.trace {
        vec![databases::run(scenario, seeds.start, true)]
    } else {
        databases::run_all(scenario, &seeds.collect::<Vec<_>>())
    };
    let report = databases::Report { scenario, named: &cli.scenario, outcomes: &outcomes };
    *held = report.holds();
    for outcome in outcomes.iter().filter(|_| cli.trace) {
        writeln!(out, "{}\ntrace {}", outcome.lines.join("\n"), hex::encode(outcome.hash))?;
    }
    let verdict = if *held { "everything held" } else { "BROKEN" };
    Ok(writeln!(out, "{report}in {} s: {verdict}", began.elapsed().as_secs())?)
}

fn run_workloads(cli: &Cli, scenario: &kubernetes::Scenario, out: &mut impl Write, held: &mut bool) -> Result<()> {
    let (began, seeds) = (Instant::now(), seed_range(cli.seeds.as_ref(), 1));
    let seeds: Vec<u64> = seeds.take(if cli.trace || !scenario.seeded { 1 } else { usize::MAX }).collect();
    let outcomes = scenario.run(&seeds);
    for outcome in &outcomes {
        let events = outcome.events.iter().filter(|_| cli.trace).map(String::as_str);
        events.chain(outcome.summary.lines()).try_for_each(|line| writeln!(out, "{line}"))?;
    }
    let broken: Vec<_> = outcomes.iter().filter(|outcome| !outcome.violations.is_empty()).collect();
    for outcome in broken.iter().take(DETAILED_FAILURES) {
        writeln!(out, "  seed {}: {}", outcome.seed, outcome.violations[0])?;
        writeln!(out, "    {}", run::rerun_hint(scenario.name, outcome.seed))?;
    }
    *held = broken.is_empty();
    let replayed: usize = outcomes.iter().map(|outcome| outcome.replayed).sum();
    let verdict = if *held { "everything held".to_owned() } else { format!("{} BROKEN", broken.len()) };
    let (runs, seconds) = (seeds.len(), began.elapsed().as_secs());
    Ok(writeln!(out, "{runs} runs, {replayed} decisions replayed, in {seconds} s: {verdict}")?)
}

fn run_fleets(cli: &Cli, generate: Generator, out: &mut impl Write, held: &mut bool) -> Result<()> {
    let (began, seeds) = (Instant::now(), seed_range(cli.seeds.as_ref(), 1));
    let first = generate(seeds.start);
    let outcomes =
        if cli.trace { vec![first.run(true)] } else { fleets::run_all(generate, &seeds.collect::<Vec<_>>()) };
    *held = holds(&[], &outcomes);
    for outcome in outcomes.iter().filter(|_| cli.trace) {
        writeln!(out, "{}---\n{}\n{LEGEND}\n", first.configuration()?, first.describe())?;
        writeln!(out, "{}\ntrace {}", outcome.lines.join("\n"), hex::encode(outcome.hash))?;
    }
    writeln!(out, "{}", run::line(&cli.scenario, &outcomes))?;
    print_fleet_failures(out, &cli.scenario, generate, &outcomes)?;
    let verdict = if *held { "everything held" } else { "BROKEN" };
    Ok(writeln!(out, "{} fleets in {} s: {verdict}", outcomes.len(), began.elapsed().as_secs())?)
}

fn print_fleet_failures(out: &mut impl Write, name: &str, generate: Generator, outcomes: &[Outcome]) -> io::Result<()> {
    for outcome in outcomes.iter().filter(|o| !o.broken.is_empty()).take(DETAILED_FAILURES) {
        writeln!(out, "  seed {} of `{name}`:", outcome.seed)?;
        outcome.broken.iter().try_for_each(|failure| writeln!(out, "    {failure}"))?;
        generate(outcome.seed).describe().lines().try_for_each(|line| writeln!(out, "      {line}"))?;
        writeln!(out, "    {}", run::rerun_hint(name, outcome.seed))?;
    }
    fleets::violations_by_kind(outcomes).iter().try_for_each(|line| writeln!(out, "  {line}"))
}

/// Runs the requested scenarios. `held` tracks whether all checks have passed so far.
fn simulate(cli: &Cli, out: &mut impl Write, held: &mut bool) -> Result<()> {
    if let Some(generate) = fleets::generator(&cli.scenario) {
        return run_fleets(cli, generate, out, held);
    }
    if let Some(scenario) = kubernetes::SCENARIOS.iter().find(|scenario| scenario.name == cli.scenario) {
        return run_workloads(cli, scenario, out, held);
    }
    let files = chosen(&cli.scenario)?;
    if let [file] = files.as_slice()
        && let Some(scenario) = databases::Scenario::read(file)?
    {
        return run_database(cli, &scenario, out, held);
    }
    let (began, n) = (Instant::now(), files.len() as u64);
    let (all, mut skipped) = (seed_range(cli.seeds.as_ref(), n), Vec::new());
    let (mut node_seconds, mut faults, mut verdicts, mut replayed) = (0, 0, 0, 0);
    let (mut stalls, mut host_bursts, mut link_bursts) = (0, 0, 0);
    for (i, file) in files.iter().enumerate() {
        let scenario = Scenario::read(file)?;
        let candidate = run::fleet(&scenario)?;
        coverage::check_coverage(&scenario, &candidate.fleet)?;
        let named = if cli.scenario == "all" { scenario.name.clone() } else { cli.scenario.clone() };
        let seeds = if cli.trace { vec![all.start] } else { seeds_for(&all, i as u64, n) };
        if seeds.is_empty() {
            skipped.push(scenario.name);
            continue;
        }
        writeln!(out, "{}: the network: {}", scenario.name, model::network(&scenario, &candidate.fleet)?)?;
        let outcomes = if cli.trace {
            vec![run::run(&scenario, &candidate, all.start, true)?]
        } else {
            run::run_all(&scenario, &candidate, &seeds)?
        };
        let aggregate = run::aggregate_failures(&scenario, &outcomes);
        *held &= holds(&aggregate, &outcomes);
        for o in outcomes.iter().filter(|_| cli.trace) {
            writeln!(out, "{LEGEND}\n")?;
            o.lines.iter().try_for_each(|line| writeln!(out, "{line}"))?;
            writeln!(out, "{} events, trace {}", o.events, hex::encode(o.hash))?;
        }
        print_results(out, &scenario, &named, (&aggregate, &outcomes))?;
        for o in &outcomes {
            node_seconds += o.node_seconds;
            faults += o.faults;
            stalls += o.stalls;
            host_bursts += o.host_bursts;
            link_bursts += o.link_bursts;
            verdicts += o.verdicts;
            replayed += o.replayed;
        }
    }
    let (hours, seconds) = (node_seconds / 3600, began.elapsed().as_secs());
    let passed = if skipped.is_empty() { "everything held" } else { "the scenarios that ran held" };
    let verdict = if *held { passed } else { "BROKEN" };
    writeln!(
        out,
        "{hours} node-hours of virtual time, {faults} scenario faults, {stalls} process stalls, \
         {host_bursts} host and {link_bursts} link loss bursts, {verdicts} verdicts checked, \
         {replayed} decisions replayed, in {seconds} s: {verdict}"
    )?;
    if let Some(message) = skipped_message(&skipped, &all, n) {
        writeln!(out, "{message}")?;
    }
    Ok(())
}

fn list(out: &mut impl Write) -> Result<()> {
    for file in built_in(SHIPPED)? {
        let scenario = Scenario::read(&file)?;
        let alone = if scenario.spec.alone { " (runs only when named, not with `all`)" } else { "" };
        writeln!(out, "{:<22} {}{alone}", scenario.name, scenario.spec.about)?;
    }
    let generated = [
        (fleets::NAME, fleets::ABOUT),
        (fleets::WITH_EDGES, fleets::ABOUT_WITH_EDGES),
        (fleets::READINESS, fleets::ABOUT_READINESS),
    ];
    for (name, about) in generated {
        writeln!(out, "{name:<22} {about} (runs only when named, not with `all`)")?;
    }
    for scenario in kubernetes::SCENARIOS {
        writeln!(out, "{:<22} {} (runs only when named, not with `all`)", scenario.name, scenario.about)?;
    }
    for file in built_in(DATABASES)? {
        if let Some(scenario) = databases::Scenario::read(&file)? {
            writeln!(out, "{:<22} {} (runs only when named, not with `all`)", scenario.name, scenario.about())?;
        }
    }
    Ok(())
}

/// Whether the error is a broken pipe.
fn is_closed(error: &anyhow::Error) -> bool {
    error.downcast_ref::<io::Error>().is_some_and(|e| e.kind() == ErrorKind::BrokenPipe)
}

fn main() -> ExitCode {
    let cli = Cli::parse();
    let (mut out, mut held) = (io::stdout().lock(), true);
    match if cli.list { list(&mut out) } else { simulate(&cli, &mut out, &mut held) } {
        // A closed pipe is not an error: the results so far decide the exit code.
        Err(error) if !is_closed(&error) => {
            eprintln!("simulate: {error:#}");
            ExitCode::FAILURE
        }
        _ if held => ExitCode::SUCCESS,
        _ => ExitCode::FAILURE,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn default_seeds_cover_all_scenarios_and_skipped_ones_are_named() {
        let requested = |args: &[&str]| Cli::try_parse_from([&["simulate"], args].concat()).unwrap().seeds;
        let idle = |seeds: &Range<u64>, n: u64| (0..n).filter(|i| seeds_for(seeds, *i, n).is_empty()).count();
        for n in [1, 20, 21, 60] {
            let seeds = seed_range(requested(&[]).as_ref(), n);
            assert_eq!((idle(&seeds, n), seeds.end), (0, n.max(20)), "{n} scenarios");
        }
        let few = seed_range(requested(&["--seeds", "7..9"]).as_ref(), 5);
        assert_eq!((few.clone(), idle(&few, 5), idle(&(7..12), 5)), (7..9, 3, 0));
        assert_eq!(skipped_message(&[], &few, 5), None);
        let output = skipped_message(&["gray", "split"].map(str::to_owned), &few, 5).unwrap();
        assert!(output.starts_with("2 of 5 ") && output.contains("--seeds 7..12"), "{output}");
        assert!(output.ends_with("gray, split"), "{output}");
    }

    #[test]
    fn failing_generated_seed_prints_its_fleet_and_faults() {
        let broken = vec!["12.000 s: failover: late".to_owned()];
        let mut out = Vec::new();
        print_fleet_failures(
            &mut out,
            fleets::NAME,
            fleets::GeneratedCase::new,
            &[Outcome { seed: 7, broken, ..Outcome::default() }],
        )
        .unwrap();
        let output = String::from_utf8(out).unwrap();
        for fragment in ["failover: late", "p1/r1 in ", "s1: endpoints", "- { at: ", "--scenario fleets --seeds 7..8"] {
            assert!(output.contains(fragment), "{fragment}: {output}");
        }
    }

    #[test]
    fn failure_output_names_seed_and_repro_command() {
        let text = include_str!("../scenarios/provider-and-prober.yaml");
        let scenario = Scenario::parse(text, Path::new("provider-and-prober.yaml")).unwrap();
        let lost = |ms: u64| run::Detection { lasted: 30_000_000_000, found: Some(ms * 1_000_000) };
        let seed = |seed: u64, ms: u64| Outcome { seed, losses: vec![lost(ms); 6], ..Outcome::default() };
        let broken = Outcome { broken: vec!["1.000 s: panicked".to_owned()], ..seed(5, 900) };
        let outcomes = [seed(3, 900), seed(4, 5_200), broken, seed(6, 5_100)];
        let aggregate = run::aggregate_failures(&scenario, &outcomes);
        assert!(!holds(&aggregate, &outcomes[..2]) && !holds(&[], &outcomes));
        let mut out = Vec::new();
        print_results(&mut out, &scenario, "my.yaml", (&aggregate, &outcomes)).unwrap();
        let output = String::from_utf8(out).unwrap();
        for message in [
            "p99 of 24 losses to their verdicts is 5200 ms, expected within 4000 ms; the slowest, 5200 ms, was in seed 4",
            "again: cargo xtask simulate --scenario my.yaml --seeds 4..5 --trace",
            "again: cargo xtask simulate --scenario my.yaml --seeds 5..6 --trace",
        ] {
            assert!(output.contains(message), "{message}: {output}");
        }
    }
}
