//! `cargo xtask test`: builds the selected tests, and runs them under cargo-nextest.

mod interop;
mod lanes;
mod nextest;
mod plan;
mod programs;
mod report;
mod sources;
mod suites;

use crate::build::{Compiler, Scope};
use crate::setup::{self, Purpose};
use crate::shell::{run_command, run_with};
use crate::steps::{timed, together};
use anyhow::{Result, ensure};
use lanes::Lane;
use nextest::{Nextest, Progress};
pub(crate) use plan::Plan;
use report::Report;
use std::io::Write;
use std::sync::Mutex;
use suites::Selection;

#[derive(Debug, Default, clap::Args)]
#[command(after_help = suites::help())]
pub(crate) struct Options {
    /// Build and run only the tests whose name contains this. Without `--suite`, all that `--all` runs are searched.
    filter: Option<String>,
    /// Also run the slow suites, apart from `interop`, and check the doc comments.
    #[arg(long, conflicts_with = "suite")]
    all: bool,
    /// Run one slow suite.
    #[arg(long, value_name = "NAME")]
    suite: Option<String>,
    /// Compile with Clippy and fail on its warnings. This shares its build with `cargo xtask ci`.
    #[arg(long)]
    lint: bool,
}

impl Options {
    fn selection(&self) -> Result<Selection> {
        if let Some(name) = &self.suite {
            return Ok(Selection::Suite(suites::named(name)?));
        }
        if self.all || self.filter.is_some() { Ok(Selection::Everything) } else { Ok(Selection::DefaultTier) }
    }
}

pub(crate) fn test(options: &Options) -> Result<()> {
    let compiler = if options.lint { Compiler::Clippy } else { Compiler::Rustc };
    let plan = Plan::new(options, compiler)?;
    if plan.needs_services {
        setup::before_build()?;
    } else {
        setup::compilers()?;
    }
    // The setup mostly waits for downloads.
    together(|| timed("the build", || plan.build.build()), || timed("setup, beside the build,", || set_up(&plan)))?;
    run_built(&plan)?;
    if options.all {
        timed("rustdoc", rustdoc)?;
    }
    Ok(())
}

fn set_up(plan: &Plan) -> Result<()> {
    if !plan.needs_services {
        return setup::cargo_nextest();
    }
    let purpose = if plan.build.slow { Purpose::SlowSuites } else { Purpose::Tests };
    setup::setup(purpose, false)?;
    if matches!(plan.selection, Selection::Suite(suite) if suite.needs_go()) {
        interop::install()?;
    }
    Ok(())
}

/// Cargo checks every dependency again for this, so it is not part of the default tier.
fn rustdoc() -> Result<()> {
    let args = ["doc", "--workspace", "--all-features", "--no-deps", "--quiet"];
    run_with("cargo", &args, &[("RUSTDOCFLAGS", "-D warnings")])
}

/// Runs the selected tests, once they are built.
pub(crate) fn run_built(plan: &Plan) -> Result<()> {
    let selection = plan.selection;
    let filter = plan.filter.as_str();
    let nextest = Nextest::find_binaries(&plan.build)?;
    let built_tests = nextest.list()?;
    plan.check_against(&built_tests)?;

    let selected = built_tests.iter().filter(|test| plan.selects(&test.package, &test.name));
    let (ignored, runnable): (Vec<_>, Vec<_>) = selected.partition(|test| test.ignored);
    ensure!(
        !runnable.is_empty() || ignored.is_empty(),
        "`{filter}` matches only tests that are marked #[ignore]: run them with `cargo test -p PACKAGE -- --ignored {filter}`"
    );
    ensure!(!runnable.is_empty(), "`{filter}` matches no test in {selection}: check its spelling");

    // nextest does not run the examples in documentation.
    if plan.build.scope == Scope::Workspace {
        let mut cargo = plan.build.command("cargo", &["test", "--doc"]);
        cargo.args(plan.build.workspace());
        timed("the examples in doc comments", || run_command(&mut cargo))?;
    }
    let filterset = selection.filterset();
    let progress = Mutex::new(Progress::new(runnable.len()));
    let (foreground, background) = together(
        || timed("the tests that wait", || nextest.run(Lane::Foreground, &filterset, filter, &progress)),
        || {
            timed("the tests that compute, beside them,", || {
                nextest.run(Lane::Background, &filterset, filter, &progress)
            })
        },
    )?;
    let report = Report::new(&[&foreground.junit, &background.junit], &ignored)?;
    // A reader that has gone away, such as `head`, must not change the result of the tests.
    let _ = writeln!(std::io::stdout(), "{report}");
    ensure!(foreground.status.success() && background.status.success(), "the tests failed");
    let finished = report.finished();
    ensure!(finished == runnable.len(), "{} tests were selected, but {finished} ran", runnable.len());
    ensure!(!report.all_were_skipped(), "every selected test was skipped, so nothing was checked");
    if matches!(selection, Selection::Suite(suite) if suite.forbids_skips()) {
        ensure!(!report.has_skips(), "{selection} passes only if no test is skipped: see the reasons above");
    }
    Ok(())
}
