//! Repository automation: `cargo xtask --help`.
//!
//! Depends on no workspace crate, so it builds on a bare machine and can install what the others need.

mod bench;
mod build;
mod ci;
mod install;
mod package;
mod prober;
mod programs;
mod quick_demo;
mod run;
mod setup;
mod shell;
mod steps;
mod test;
mod tidy;
mod timings;
mod upgrade;

use clap::builder::PossibleValuesParser;
use clap::{Parser, Subcommand};
use std::process::ExitCode;

#[derive(Debug, Parser)]
#[command(name = "cargo xtask", about = "Builds, tests and demonstrates Tidegate")]
struct Cli {
    #[command(subcommand)]
    verb: Verb,
}

#[derive(Debug, Subcommand)]
enum Verb {
    /// Installs the build and test dependencies beyond Rust, and explains each.
    Setup {
        /// Only list what is missing.
        #[arg(long)]
        dry_run: bool,
    },
    /// Runs a demo. With --quick it builds four programs and runs `tidegate demo`, which needs no root.
    ///
    /// Otherwise it runs scenarios with Envoy, Kubernetes and PostgreSQL. By default a cloud dies with its edge; then a
    /// region fails, prices jump, and pods and traffic move. Arguments such as --verbose go to `tidegate-stage demo`.
    Demo {
        #[arg(trailing_var_arg = true, allow_hyphen_values = true)]
        args: Vec<String>,
    },
    /// Runs the default tier of tests: every unit, property and simulator test, and some with real processes.
    Test(test::Options),
    /// Runs everything that must pass before a change lands: first formatting, repository checks and lints, then the
    /// default tier of tests.
    Ci(ci::Options),
    /// Runs the repository checks: crate dependencies, import cycles, size limits, leftover macros, error pages and licences.
    Tidy,
    /// Runs a benchmark. Arguments after the name go to it.
    Bench {
        #[arg(value_parser = PossibleValuesParser::new(bench::NAMES))]
        name: String,
        #[arg(trailing_var_arg = true, allow_hyphen_values = true)]
        args: Vec<String>,
    },
    /// Runs scenarios in virtual time over many seeds: `--scenario NAME|FILE|all --seeds A..B`, `--trace`, `--list`.
    Simulate {
        #[arg(trailing_var_arg = true, allow_hyphen_values = true)]
        args: Vec<String>,
    },
    /// Recomputes a demo's summary from its raw files alone.
    VerifyRun { dir: String },
    /// Regenerates the configuration's JSON schema and the OpenAPI document.
    Schemas,
    /// Rebuilds the web console's bundle in `console/dist`.
    Console,
    /// Builds optimised programs and installs them in ~/.cargo/bin.
    Install(install::Options),
    /// Builds a tarball, a Debian package and an OCI image archive in `target/package`.
    Package(package::Options),
}

fn main() -> ExitCode {
    match run(Cli::parse().verb) {
        Ok(()) => ExitCode::SUCCESS,
        Err(error) => {
            eprintln!("xtask: {error:#}");
            ExitCode::FAILURE
        }
    }
}

fn run(verb: Verb) -> anyhow::Result<()> {
    match verb {
        Verb::Setup { dry_run } => setup::setup(setup::Purpose::SlowSuites, dry_run),
        Verb::Demo { args } if args.iter().any(|arg| arg == quick_demo::FLAG) => quick_demo::run(&args),
        Verb::Demo { args } => run::demo(&args),
        Verb::Test(options) => test::test(&options),
        Verb::Ci(options) => ci::ci(&options),
        Verb::Tidy => tidy::tidy(),
        Verb::Bench { name, args } => bench::bench(&name, &args),
        Verb::Simulate { args } => run::simulate(&args),
        Verb::VerifyRun { dir } => run::verify_run(&dir),
        Verb::Schemas => run::schemas(),
        Verb::Console => run::console(),
        Verb::Install(options) => install::install(&options),
        Verb::Package(options) => package::package(options),
    }
}
