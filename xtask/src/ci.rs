//! `cargo xtask ci`: everything that must pass before a change lands. The quickest checks come first, so that a
//! mistake is reported after minutes and not after the tests.

mod cache;

use crate::build::Compiler;
use crate::run::target_dir;
use crate::setup::{self, Purpose};
use crate::shell::{root, run, tools};
use crate::steps::{timed, together};
use crate::{test, tidy};
use anyhow::Result;
use cache::Cache;
use std::path::PathBuf;

const PYTHON_SOURCES: &str = "tests/e2e/real_apps/python";

#[derive(Debug, clap::Args)]
pub(crate) struct Options {
    /// Keep compiled third-party crates in this directory, for the next run in a fresh checkout.
    #[arg(long, value_name = "DIR")]
    cache: Option<PathBuf>,
}

pub(crate) fn ci(options: &Options) -> Result<()> {
    timed("all of CI", || run_steps(options))
}

fn run_steps(options: &Options) -> Result<()> {
    let cache_dir = options.cache.as_ref().map(std::path::absolute).transpose()?;
    let cache = cache_dir.map(|dir| Cache::new(dir, root().join(target_dir()).join("debug")));
    setup::before_build()?;
    together(
        || timed("formatting", || run("cargo", &["fmt", "--all", "--", "--check"])),
        || timed("tidy", tidy::tidy),
    )?;
    if let Some(cache) = &cache
        && let Err(error) = timed("restoring the cache", || cache.restore())
    {
        eprintln!("cache: not restored, so this run will be slower: {error:#}");
    }
    let plan = test::Plan::new(&test::Options::default(), Compiler::Clippy)?;
    // The setup mostly waits for downloads.
    let (build, ()) = together(|| timed("the build with Clippy", || plan.build.build()), set_up_and_lint_scripts)?;
    if let Some(cache) = &cache
        && let Err(error) = timed("saving the cache", || cache.save(&build.third_party_files))
    {
        eprintln!("cache: not saved, so the next run will be slower: {error:#}");
    }
    test::run_built(&plan)
}

fn set_up_and_lint_scripts() -> Result<()> {
    timed("setup, beside the build,", || setup::setup(Purpose::Tests, false))?;
    timed("ruff, beside the build,", lint_python)?;
    timed("tsc and eslint, beside the build,", || run("npm", &["run", "--silent", "--prefix", "console", "check"]))
}

fn lint_python() -> Result<()> {
    let ruff = tools().join("ruff/bin/ruff").display().to_string();
    run(&ruff, &["check", "--no-cache", "--quiet", PYTHON_SOURCES])?;
    run(&ruff, &["format", "--no-cache", "--quiet", "--check", PYTHON_SOURCES])
}
