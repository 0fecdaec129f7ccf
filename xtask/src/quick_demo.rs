//! `cargo xtask demo --quick`: builds the four programs that `tidegate demo` needs, and runs it.

use crate::install::{self, TUTORIAL_PROGRAMS};
use crate::setup;
use anyhow::{Context, Result};
use clap::Parser;
use std::os::unix::process::CommandExt;
use std::process::Command;

pub(crate) const FLAG: &str = "--quick";

/// Builds four programs without optimisation, and runs `tidegate demo`.
// These repeat the flags of `tidegate demo`, so that a wrong one is refused before the build and not after it.
#[derive(Debug, Parser)]
#[command(bin_name = "cargo xtask demo --quick", no_binary_name = true)]
struct Flags {
    /// Keep the fleet and its console running afterwards.
    #[arg(long)]
    stay: bool,
    /// Port of the proxy.
    #[arg(long)]
    port: Option<u16>,
    /// Port of the operator API and the console.
    #[arg(long, value_name = "PORT")]
    api_port: Option<u16>,
}

pub(crate) fn run(args: &[String]) -> Result<()> {
    let flags: Vec<&String> = args.iter().filter(|arg| *arg != FLAG).collect();
    Flags::parse_from(&flags);
    setup::compilers()?;
    eprintln!("Building {} without optimisation.", TUTORIAL_PROGRAMS.join(", "));
    let programs = install::build("quick", &TUTORIAL_PROGRAMS)?;
    let cli = programs.get("tidegate").context("Cargo did not build `tidegate`")?;
    let dir = cli.parent().context("`tidegate` is in no directory")?;
    eprintln!("To run the programs by name, add {} to PATH.\n", dir.display());
    // The demo replaces this process, so that it gets the signals and sets the exit code.
    let error = Command::new(cli).arg("demo").args(flags).exec();
    Err(error).with_context(|| format!("cannot run {}", cli.display()))
}
