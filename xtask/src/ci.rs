//! `cargo xtask ci`: everything that must pass before a change lands. The quickest checks come first, so that a
//! mistake is reported after minutes and not after the tests.

use crate::run::ALL;
use crate::setup::{self, Purpose};
use crate::shell::{run, run_with};
use crate::{test, tidy};
use anyhow::Result;
use std::time::Instant;

/// The features that expose entry points to fuzz targets. Only the lints compile them.
const FUZZING: &str = "edge-proxy/fuzzing,health-prober/fuzzing,replica-agent/fuzzing,\
    tidegate-detector/fuzzing,tidegate-dns/fuzzing,xds-server/fuzzing,tidegate-xds/fuzzing";

pub(crate) fn ci() -> Result<()> {
    timed("formatting", || run("cargo", &["fmt", "--all", "--", "--check"]))?;
    timed("system packages", || setup::system_packages(Purpose::Tests, false))?;
    timed("tidy", tidy::tidy)?;
    timed("clippy and setup", clippy_during_setup)?;
    timed("rustdoc", rustdoc)?;
    timed("tsc and eslint", || run("npm", &["run", "--silent", "--prefix", "console", "check"]))?;
    timed("the build", test::build)?;
    test::test(&test::Options::default())
}

/// Runs one step and prints its duration, so that a log shows where the time goes.
fn timed(name: &str, step: impl FnOnce() -> Result<()>) -> Result<()> {
    let began = Instant::now();
    step()?;
    eprintln!("ci: {name} passed in {} s", began.elapsed().as_secs());
    Ok(())
}

/// The rest of the setup mostly waits for downloads, so it runs beside the longest lint.
fn clippy_during_setup() -> Result<()> {
    std::thread::scope(|scope| {
        let installing = scope.spawn(|| setup::setup(Purpose::Tests, false));
        let linted = clippy();
        let installed = installing.join().unwrap_or_else(|panic| std::panic::resume_unwind(panic));
        linted.and(installed)
    })
}

/// Lints all targets, which include the slow suites and the benchmarks.
fn clippy() -> Result<()> {
    let flags = ["--quiet", "--features", FUZZING, "--all-targets", "--", "-D", "warnings"];
    run("cargo", &[&["clippy"], ALL, &flags].concat())
}

fn rustdoc() -> Result<()> {
    let flags = ["--quiet", "--features", FUZZING, "--no-deps"];
    run_with("cargo", &[&["doc"], ALL, &flags].concat(), &[("RUSTDOCFLAGS", "-D warnings")])
}
