//! `tidegate-stage`: runs the demo, the benchmarks and their helper processes, and verifies recorded runs.

#[cfg(feature = "slow")]
mod bench;
#[cfg(feature = "slow")]
mod schema;

use anyhow::{Context, Result};
use clap::{Parser, Subcommand};
// Only `plan.rs` uses it. It cannot be a development dependency, because those cannot be optional.
#[cfg(feature = "slow")]
use criterion as _;
use std::process::ExitCode;
use tidegate_harness::args::Subcommands;
use tokio::signal::unix::{SignalKind, signal};

#[derive(Debug, Parser)]
#[command(
    name = "tidegate-stage",
    version,
    about = "Runs outage scenarios on real processes and measures their impact"
)]
struct Cli {
    #[command(subcommand)]
    verb: Verb,
}

#[derive(Debug, Subcommand)]
enum Verb {
    #[command(flatten)]
    Harness(Subcommands),
    /// Run a benchmark.
    #[cfg(feature = "slow")]
    Bench(bench::BenchOptions),
}

/// Runs the program. Exits with 0 on success, 1 on a failed or inconclusive check or other failure, and 2 on a usage error.
fn main() -> ExitCode {
    let cli = Cli::parse();
    let runtime = tokio::runtime::Builder::new_multi_thread().worker_threads(2).enable_all().build();
    let Ok(runtime) = runtime else {
        eprintln!("cannot start the async runtime: no threads available");
        return ExitCode::FAILURE;
    };
    let done = runtime.block_on(async {
        let is_helper = matches!(&cli.verb, Verb::Harness(verb) if verb.is_helper());
        tokio::select! {
            // Only the main process has children to stop, so the hidden subcommands do not wait for a signal here.
            Ok(()) = interrupted(), if !is_helper => {
                tidegate_harness::demo::STAY_RESULT.get().copied().context("interrupted; shutting everything down")
            }
            done = run(cli.verb) => done,
        }
    });
    match done {
        Ok(true) => ExitCode::SUCCESS,
        Ok(false) => ExitCode::FAILURE,
        Err(e) => {
            eprintln!("tidegate-stage: {e:#}");
            ExitCode::FAILURE
        }
    }
}

/// Completes on Ctrl-C, SIGTERM or SIGHUP. The last arrives when the terminal is closed.
async fn interrupted() -> std::io::Result<()> {
    let (shutdown, mut hangup) = (tidegate_process::shutdown_signal()?, signal(SignalKind::hangup())?);
    tokio::select! {
        () = shutdown => Ok(()),
        _ = hangup.recv() => Ok(()),
    }
}

async fn run(verb: Verb) -> Result<bool> {
    match verb {
        Verb::Harness(verb) => tidegate_harness::args::run(verb).await,
        #[cfg(feature = "slow")]
        Verb::Bench(options) => bench::bench(options).await,
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use clap::CommandFactory;

    #[test]
    fn cli_definition_is_valid() {
        Cli::command().debug_assert();
    }
}
