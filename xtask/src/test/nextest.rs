//! Calls cargo-nextest on test executables that are already built.

use super::lanes::Lane;
use crate::build::{BuildPlan, Scope};
use crate::run::target_dir;
use crate::shell::{command, output, output_of, root};
use anyhow::{Context, Result};
use serde_json::{Map, Value};
use std::fs;
use std::io::{BufRead, BufReader, Write};
use std::process::{ExitStatus, Stdio};
use std::sync::{Mutex, PoisonError};
use std::time::{Duration, Instant};

const PROGRESS_INTERVAL: Duration = Duration::from_secs(30);

#[derive(Debug)]
pub(super) struct Test {
    pub(super) package: String,
    /// The path within its executable, such as `databases::failover::paused_primary_resumes_as_standby`.
    pub(super) name: String,
    /// Whether it is marked `#[ignore]`.
    pub(super) ignored: bool,
}

#[derive(Debug)]
pub(super) struct FinishedRun {
    pub(super) status: ExitStatus,
    /// Each test's result and output, as JUnit XML.
    pub(super) junit: String,
}

#[derive(Debug)]
pub(super) struct Nextest {
    /// Flags that name the built executables, so that nextest does not call cargo again.
    build_flags: Vec<String>,
    /// The programs that were built, separated by spaces, unless all were.
    built_programs: Option<String>,
}

impl Nextest {
    pub(super) fn find_binaries(plan: &BuildPlan) -> Result<Self> {
        let binaries = list_binaries(plan)?.to_string();
        let packages = output("cargo", &["metadata", "--format-version", "1", "--no-deps"])?;
        let build_flags = vec![file_flag("binaries-metadata", &binaries)?, file_flag("cargo-metadata", &packages)?];
        let built_programs = match &plan.scope {
            Scope::Workspace => None,
            Scope::Only { programs, .. } => Some(Vec::from_iter(programs.iter().copied()).join(" ")),
        };
        Ok(Self { build_flags, built_programs })
    }

    /// Every test in the built executables.
    pub(super) fn list(&self) -> Result<Vec<Test>> {
        let mut args = vec!["nextest", "list", "--run-ignored", "all", "--message-format", "json"];
        args.extend(self.build_flags.iter().map(String::as_str));
        let list: Value = serde_json::from_str(&output("cargo-nextest", &args)?)?;
        let executables = list["rust-suites"].as_object().context("nextest listed no executables")?;
        let mut tests = Vec::new();
        for executable in executables.values() {
            let package = executable["package-name"].as_str().context("nextest named no package")?;
            for (name, case) in executable["testcases"].as_object().into_iter().flatten() {
                tests.push(Test { package: package.to_owned(), name: name.clone(), ignored: case["ignored"] == true });
            }
        }
        Ok(tests)
    }

    /// Runs the lane's share of the tests that match `filterset` and whose name contains `filter`.
    pub(super) fn run(
        &self,
        lane: Lane,
        filterset: &str,
        filter: &str,
        progress: &Mutex<Progress>,
    ) -> Result<FinishedRun> {
        // nextest writes its report here even if the target directory is elsewhere.
        let junit_file = root().join("target/nextest").join(lane.profile()).join("junit.xml");
        if junit_file.exists() {
            fs::remove_file(&junit_file).with_context(|| junit_file.display().to_string())?;
        }
        let mut nextest = command("nice", &["-n", lane.niceness(), "cargo-nextest", "nextest", "run"]);
        // One lane may be empty. The caller checks that the two together ran every selected test.
        nextest.args(["--profile", lane.profile(), "--color", "never", "--no-tests", "pass"]);
        nextest.args(&self.build_flags).args(["--filterset", &lane.filterset(filterset)]);
        if !filter.is_empty() {
            nextest.arg(filter);
        }
        // A held incident prints its address while the test runs. nextest would show it only afterwards.
        if std::env::var_os("TIDEGATE_HOLD_INCIDENT").is_some() {
            nextest.arg("--no-capture");
        }
        // With this variable, a test that lacks a service which `setup` installs fails instead of being skipped.
        nextest.env("TIDEGATE_REAL_PARTS", "required");
        if let Some(programs) = &self.built_programs {
            nextest.env("TIDEGATE_BUILT_PROGRAMS", programs);
        }
        let mut child = nextest.stderr(Stdio::piped()).spawn().context("`cargo-nextest` could not be started")?;
        let log = child.stderr.take().context("nextest has no error output")?;
        show_progress(BufReader::new(log), progress)?;
        let status = child.wait()?;
        let junit = fs::read_to_string(junit_file).with_context(|| format!("nextest wrote no report ({status})"))?;
        Ok(FinishedRun { status, junit })
    }
}

/// nextest's list of the test executables. It takes two calls if some are of libraries and some are not.
fn list_binaries(plan: &BuildPlan) -> Result<Value> {
    let list = ["nextest", "list", "--list-type", "binaries-only", "--message-format", "json"];
    let mut executables = Map::new();
    let mut summary = Value::Null;
    for selection in plan.test_selections() {
        summary = serde_json::from_str(&output_of(plan.command("cargo-nextest", &list).args(selection))?)?;
        executables.append(summary["rust-binaries"].as_object_mut().context("nextest listed no executables")?);
    }
    summary["rust-binaries"] = executables.into();
    Ok(summary)
}

/// Saves `json` in the target directory, and returns the flag `name` with that file as its value.
fn file_flag(name: &str, json: &str) -> Result<String> {
    let path = root().join(target_dir()).join(format!("{name}.json"));
    fs::write(&path, json).with_context(|| path.display().to_string())?;
    Ok(format!("--{name}={}", path.display()))
}

/// Copies nextest's log, except the lines that call tests passed.
///
/// Rust's test harness has no way to skip a test that has started, so such a test exits successfully and nextest counts
/// it as passed. Only the [report](super::report) can tell the two apart.
fn show_progress(log: impl BufRead, progress: &Mutex<Progress>) -> Result<()> {
    for line in log.split(b'\n') {
        let line = line?;
        let line = String::from_utf8_lossy(&line);
        let status = line.trim_start();
        if status.starts_with("PASS [") {
            progress.lock().unwrap_or_else(PoisonError::into_inner).count_one();
        } else if !status.starts_with("Summary [") {
            print_log(&line);
        }
    }
    Ok(())
}

/// Counts the finished tests of both lanes.
#[derive(Debug)]
pub(super) struct Progress {
    selected: usize,
    finished: usize,
    began: Instant,
    last_shown: Instant,
}

impl Progress {
    pub(super) fn new(selected: usize) -> Self {
        Self { selected, finished: 0, began: Instant::now(), last_shown: Instant::now() }
    }

    fn count_one(&mut self) {
        self.finished += 1;
        if self.last_shown.elapsed() >= PROGRESS_INTERVAL {
            let seconds = self.began.elapsed().as_secs();
            print_log(&format!("{} of {} tests are done after {seconds} s", self.finished, self.selected));
            self.last_shown = Instant::now();
        }
    }
}

/// Prints to standard error. `eprintln!` would panic if the reader has gone away, and leave nextest running.
fn print_log(line: &str) {
    let _ = writeln!(std::io::stderr(), "{line}");
}
