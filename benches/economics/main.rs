//! `cargo xtask bench economics`: measures how close the controller comes to the hindsight optimum, against pass/fail
//! gates (`docs/how-to/backtest.md`).

mod adversary;
mod designed;
mod gates;
mod payback;
mod ratios;
mod scaling;
mod speed;
mod training_model;

use clap::{Parser, ValueEnum};
use gates::Gates;
use std::path::PathBuf;
use std::process::ExitCode;
use tidegate_backtest::{BacktestError, Options, Policy, Report, Traces};

/// The same allocator as the CLI.
#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;

#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum)]
enum BenchSection {
    /// All days of the traces. On the tuning traces, also compares the results with the design model's.
    Whole,
    /// The first two thirds of the longest file and the first half of every other.
    Tuning,
    /// The held-out days.
    Rest,
    /// Checks that decisions do not depend on future data, and that cheaper forbidden regions stay unused.
    Conduct,
    /// Compares payback windows. It has no gates, and runs only if it is named.
    Payback,
    /// Adversarial prices.
    Adversaries,
    /// Times a 45-day backtest of 200 services, and Rego evaluation.
    Speed,
    /// Compares the time and memory of a year of hourly prices with those of a month.
    Scaling,
}

#[derive(Debug, Parser)]
#[command(bin_name = "cargo xtask bench economics")]
struct Cli {
    /// A folder of traces; without it a month is generated.
    #[arg(long, value_name = "DIR")]
    traces: Option<PathBuf>,
    /// Apply the limits for held-out data to all days. This is the default, except for the two traces used for tuning.
    #[arg(long)]
    unseen: bool,
    /// Treat spot as available where a trace counts at least this many instances.
    #[arg(long, default_value_t = 1)]
    need: u32,
    /// Seed for generated traces, synthetic prices and the sampling of short runs. Try several to see how much the
    /// tails vary.
    #[arg(long, default_value_t = 1)]
    seed: u64,
    /// Run only these parts, comma-separated.
    #[arg(long, value_delimiter = ',')]
    only: Vec<BenchSection>,
    /// Write the tables and every cell to this file.
    #[arg(long, value_name = "FILE")]
    json: Option<PathBuf>,
    /// Write an HTML page with plots to this file.
    #[arg(long, value_name = "FILE")]
    html: Option<PathBuf>,
    /// Fail if a gate is missed.
    #[arg(long)]
    strict: bool,
    /// Only run a backtest on this file, as a child process of the scaling part.
    #[arg(long, hide = true)]
    measure: Option<PathBuf>,
    /// Passed by Cargo.
    #[arg(long, hide = true)]
    bench: bool,
}

fn main() -> ExitCode {
    // `cargo test --all-targets` starts it too, with the arguments of tests.
    if std::env::args().all(|arg| arg != "--bench") {
        return ExitCode::SUCCESS;
    }
    let Err(error) = run(&Cli::parse()) else { return ExitCode::SUCCESS };
    eprintln!("economics: {error}");
    if let Some(BacktestError::Input { hint, .. }) = error.downcast_ref() {
        eprintln!("next: {hint}");
    }
    ExitCode::FAILURE
}

fn run(cli: &Cli) -> Result<(), Box<dyn std::error::Error>> {
    if let Some(file) = &cli.measure {
        return scaling::run_measured(file);
    }
    let traces = cli.traces.as_deref().map_or_else(|| Ok(Traces::generated(cli.seed)), Traces::read)?;
    if traces.availability.is_empty() {
        return Err("no spot availability trace was found; replay feed exports with `tidegate backtest`".into());
    }
    let (policy, options) = (Policy::shipped()?, Options { fleet: None, sweep: true, need: cli.need, seed: cli.seed });
    let designed = designed::matches(&traces.availability);
    let unseen = cli.unseen || (cli.traces.is_some() && !designed);
    let (mut gates, mut tables, mut studies) = (Gates::default(), Vec::new(), Vec::new());
    let selected =
        |part: &BenchSection| (cli.only.is_empty() && *part != BenchSection::Payback) || cli.only.contains(part);
    for part in BenchSection::value_variants().iter().copied().filter(selected) {
        eprintln!("economics: {part:?}");
        let generates = matches!(part, BenchSection::Adversaries | BenchSection::Speed | BenchSection::Scaling);
        let recorded = cli.traces.is_some() && !generates;
        gates.source = if recorded { "recorded" } else { "generated" };
        match part {
            BenchSection::Tuning | BenchSection::Rest if unseen => {}
            BenchSection::Whole | BenchSection::Tuning | BenchSection::Rest => {
                let study = ratios::study(&traces, part, &options, &policy)?;
                if part == BenchSection::Whole && !unseen && designed {
                    ratios::reference(&study, &mut gates);
                }
                tables.push(ratios::check_gates(&study, unseen || part == BenchSection::Rest, &mut gates));
                studies.push(study);
            }
            BenchSection::Conduct => ratios::check_invariants(&traces, &options, &policy, &mut gates)?,
            BenchSection::Payback => tables.push(payback::table(&traces, &options, &policy)?),
            BenchSection::Adversaries => tables.push(adversary::all(&policy, &mut gates)?),
            BenchSection::Speed => speed::all(&mut gates)?,
            BenchSection::Scaling => scaling::all(&mut gates)?,
        }
    }
    traces.notes.iter().for_each(|note| println!("{note}"));
    tables.insert(0, gates.table());
    tables.iter().for_each(|table| println!("{table}"));
    let report = Report::of(&traces, &policy, studies);
    let write =
        |file: &PathBuf, text: String| std::fs::write(file, text).map_err(|e| format!("{}: {e}", file.display()));
    let json = || serde_json::json!({ "tables": tables, "report": report }).to_string();
    cli.json.iter().try_for_each(|file| write(file, json()))?;
    cli.html.iter().try_for_each(|file| write(file, report.html(&tables)))?;
    if cli.strict && gates.missed > 0 { Err("not every gate is met".into()) } else { Ok(()) }
}
