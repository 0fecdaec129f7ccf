//! `cargo xtask bench upgrade`: upgrades a fleet from the last release to this version under load.
//!
//! This file builds that release in its own worktree. The checks are in the [`TESTS`].

use crate::run::ALL;
use crate::shell::{command, root, run, run_with};
use anyhow::{Context, Result, ensure};
use std::fs;
use std::io::{BufRead, BufReader};
use std::path::{Path, PathBuf};
use std::process::Stdio;

/// The commit of 0.4.0. A clone may have no tags.
const LAST_RELEASE: &str = "7f66747f5f8e86874478481f747f4f3906c8de38";
/// The programs that the tests run in both versions.
const PROGRAMS: [&str; 5] = ["xds-server", "health-prober", "edge-proxy", "replica-agent", "tidegate"];
/// Names the directory of the last release's programs. If it is set, they are not built.
const BEFORE: &str = "TIDEGATE_BEFORE";
const TESTS: [&str; 3] = [
    "upgrade::rolling_upgrade_loses_no_request_row_or_lease",
    "upgrade::mixed_servers_outlive_their_leaders_and_the_fleet_can_go_back",
    "applications::install::upgrade::generated_units_are_upgraded_without_failed_requests",
];
/// Each test prints this after its last check.
const COMPLETED: &str = "the upgrade completed";

pub(crate) fn bench(args: &[String]) -> Result<()> {
    ensure!(args.is_empty(), "`cargo xtask bench upgrade` takes no arguments");
    let before = match std::env::var_os(BEFORE) {
        Some(dir) => std::path::absolute(dir)?,
        None => older(LAST_RELEASE, "debug", &PROGRAMS)?,
    };
    run("cargo", &[&["build"], ALL, &["--bins"]].concat())?;
    TESTS.into_iter().try_for_each(|test| run_test(test, &before))
}

/// Runs `test` with the older programs in the directory `before`.
fn run_test(test: &str, before: &Path) -> Result<()> {
    let selection = ["--test", "e2e", "--", test, "--exact", "--include-ignored", "--nocapture"];
    let args = [&["test"], ALL, &selection].concat();
    eprintln!("$ cargo {}", args.join(" "));
    let mut cargo = command("cargo", &args)
        .env("TIDEGATE_REAL_PARTS", "required")
        .env(BEFORE, before)
        .stdout(Stdio::piped())
        .spawn()
        .context("`cargo` could not be started")?;
    let stdout = cargo.stdout.take().context("`cargo` has no output")?;
    let completed = echo_and_check(test, BufReader::new(stdout));
    let status = cargo.wait()?;
    ensure!(status.success(), "`{test}` failed: {status}");
    completed
}

/// Prints the test's output as it arrives, and fails unless the test ran to its end. The exit code cannot show that,
/// because `cargo test` also succeeds when its filter matches nothing, or when the test skips itself.
fn echo_and_check(test: &str, test_output: impl BufRead) -> Result<()> {
    let mut completed = false;
    for line in test_output.lines() {
        let line = line?;
        println!("{line}");
        completed |= line.ends_with(COMPLETED);
    }
    ensure!(completed, "`{test}` did not run: it was skipped, or no test has that name");
    Ok(())
}

/// The directory with that commit's programs, in the `debug` or `release` profile. Builds them if needed.
pub(crate) fn older(commit: &str, profile: &str, programs: &[&str]) -> Result<PathBuf> {
    let home = root().join("target/upgrade").join(commit).join(profile);
    if programs.iter().all(|name| home.join(name).is_file()) {
        return Ok(home);
    }
    let source = root().join("target/upgrade/source");
    let shown = source.display().to_string();
    // Remove the worktree that an interrupted run may have left.
    let _ = command("git", &["worktree", "remove", "--force", &shown]).output();
    run("git", &["worktree", "add", "--force", "--detach", &shown, commit])
        .context("a shallow clone lacks the earlier releases: run `git fetch --unshallow`")?;
    let built = build(&source, &home, profile, programs);
    run("git", &["worktree", "remove", "--force", &shown])?;
    built.map(|()| home)
}

/// Builds in a separate target directory, because cargo uses file times and would confuse the two versions' crates.
fn build(source: &Path, home: &Path, profile: &str, programs: &[&str]) -> Result<()> {
    // Without `proto/codegen`, as in 0.1.0, the etcd client's build script runs `protoc`.
    if !source.join("proto/codegen").is_dir() {
        crate::setup::protoc()?;
    }
    let manifest = source.join("Cargo.toml").display().to_string();
    let target = root().join("target/upgrade/target");
    // Use only features that every version has.
    let mut args =
        vec!["build", "--locked", "--manifest-path", &manifest, "--workspace", "--features", "xds-server/etcd"];
    if profile == "release" {
        args.push("--release");
    }
    args.extend(programs.iter().flat_map(|name| ["--bin", name]));
    // The programs are built once and only run, so debug information and incremental state would be wasted.
    let env = [
        ("CARGO_TARGET_DIR", &*target.to_string_lossy()),
        ("CARGO_PROFILE_DEV_DEBUG", "0"),
        ("CARGO_INCREMENTAL", "0"),
    ];
    run_with("cargo", &args, &env)?;
    fs::create_dir_all(home)?;
    for name in programs {
        let part = home.join(format!("{name}.part"));
        fs::copy(target.join(profile).join(name), &part).with_context(|| format!("the older {name}"))?;
        fs::rename(part, home.join(name))?;
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn run_fails_if_the_test_is_skipped_or_not_selected() {
        let test = TESTS[0];
        let no_match = "running 0 tests\n\ntest result: ok. 0 passed; 0 failed; 0 ignored; 214 filtered out\n";
        assert!(echo_and_check(test, no_match.as_bytes()).is_err());
        let skipped = format!("running 1 test\ntest {test} ... ok\n\ntest result: ok. 1 passed; 0 failed\n");
        assert!(echo_and_check(test, skipped.as_bytes()).is_err());
        let ran = format!("running 1 test\n{COMPLETED}\ntest {test} ... ok\n");
        assert!(echo_and_check(test, ran.as_bytes()).is_ok());
    }

    /// The benchmark runs rarely, so a renamed test would otherwise be noticed late.
    #[test]
    fn selected_tests_exist_and_report_their_completion() {
        for test in TESTS {
            let (module, function) = test.rsplit_once("::").unwrap();
            let file = format!("tests/e2e/{}.rs", module.replace("::", "/"));
            let source = fs::read_to_string(root().join(file)).unwrap();
            assert!(source.contains(&format!("async fn {function}(")));
            assert!(source.contains(&format!("println!(\"{COMPLETED}\")")));
        }
    }
}
