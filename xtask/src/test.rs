//! `cargo xtask test`: builds every tier of tests, and runs the selected ones under cargo-nextest.

mod interop;
mod nextest;
mod report;
mod suites;

use crate::run::cargo;
use crate::setup::{self, Purpose};
use anyhow::{Context, Result, ensure};
use nextest::Nextest;
use report::Report;
use std::io::Write;
use suites::Selection;

#[derive(Debug, Default, clap::Args)]
#[command(after_help = suites::help())]
pub(crate) struct Options {
    /// Run only the tests whose name contains this. Without `--suite`, all that `--all` runs are searched.
    filter: Option<String>,
    /// Also run the slow suites, apart from `interop`.
    #[arg(long, conflicts_with = "suite")]
    all: bool,
    /// Run one slow suite.
    #[arg(long, value_name = "NAME")]
    suite: Option<String>,
}

impl Options {
    fn selection(&self) -> Result<Selection> {
        if let Some(name) = &self.suite {
            return Ok(Selection::Suite(suites::named(name)?));
        }
        if self.all || self.filter.is_some() { Ok(Selection::Everything) } else { Ok(Selection::DefaultTier) }
    }
}

/// Builds all programs and the tests of every tier.
pub(crate) fn build() -> Result<()> {
    cargo("build", &["--bins", "--tests"]).context("the workspace does not build")
}

pub(crate) fn test(options: &Options) -> Result<()> {
    let selection = options.selection()?;
    let purpose = if matches!(selection, Selection::DefaultTier) { Purpose::Tests } else { Purpose::SlowSuites };
    setup::setup(purpose, false)?;
    if matches!(selection, Selection::Suite(suite) if suite.needs_go()) {
        interop::install()?;
    }
    build()?;
    let nextest = Nextest::find_binaries()?;
    let all_tests = nextest.list()?;
    suites::check_names(&all_tests)?;

    let filter = options.filter.as_deref().unwrap_or_default();
    let selected = all_tests.iter().filter(|test| selection.contains(test) && test.name.contains(filter));
    let (ignored, runnable): (Vec<_>, Vec<_>) = selected.partition(|test| test.ignored);
    ensure!(
        !runnable.is_empty() || ignored.is_empty(),
        "`{filter}` matches only tests that are marked #[ignore]: run them with `cargo test -p PACKAGE -- --ignored {filter}`"
    );
    ensure!(!runnable.is_empty(), "`{filter}` matches no test in {selection}: check its spelling");

    // nextest does not run the examples in documentation.
    if options.filter.is_none() && options.suite.is_none() {
        cargo("test", &["--doc", "--quiet"])?;
    }
    let run = nextest.run(&selection.filterset(), filter, runnable.len())?;
    let report = Report::new(&run.junit, &ignored)?;
    // A reader that has gone away, such as `head`, must not change the result of the tests.
    let _ = writeln!(std::io::stdout(), "{report}");
    ensure!(run.status.success(), "the tests failed");
    let finished = report.finished();
    ensure!(finished == runnable.len(), "{} tests were selected, but {finished} ran", runnable.len());
    ensure!(!report.all_were_skipped(), "every selected test was skipped, so nothing was checked");
    Ok(())
}
