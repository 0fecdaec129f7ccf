//! `cargo xtask bench upgrade`: runs each earlier release next to this version in one control plane.
//!
//! This file builds the older version in its own worktree. The checks are in `tests/e2e/upgrade.rs`.

use crate::run::ALL;
use crate::shell::{command, output, root, run, run_with};
use anyhow::{Context, Result, bail, ensure};
use std::fs;
use std::io::{BufRead, BufReader};
use std::path::{Path, PathBuf};
use std::process::Stdio;

struct Release {
    version: &'static str,
    commit: &'static str,
    /// Whether its probers sign their reports when they have certificates.
    signs_reports: bool,
}

/// A release is identified by its commit. A clone may have no tags, and the programs of 0.2.0 print `0.1.0`.
const RELEASES: [Release; 3] = [
    Release { version: "0.1.0", commit: "3ed9be9f818d31b0e032eebdeb02c2acebe928bb", signs_reports: false },
    Release { version: "0.2.0", commit: "bef1a7164be25126d90afdfe5c414bfa77d859bf", signs_reports: false },
    Release { version: "0.3.0", commit: "42b15ad7600060d627f86f0fed7092992be07e4f", signs_reports: true },
];
/// The programs that the tests run in both versions. They use only this version's CLI.
const PROGRAMS: [&str; 3] = ["xds-server", "health-prober", "edge-proxy"];
const PLAIN_TEST: &str = "upgrade::mixed_versions_run_without_failed_requests";
/// This test needs to know whether the older probers sign their reports, which is known only for a release.
const SIGNING_TEST: &str = "upgrade::mixed_versions_run_with_signed_and_unsigned_reports";
/// Only the latest release is sure to open a store that this version has written to.
const ENVOY_TEST: &str = "upgrade::mixed_versions_take_turns_serving_an_envoy_under_load";
/// Each test prints this after its last check.
const COMPLETED: &str = "the upgrade completed";

pub(crate) fn bench(args: &[String]) -> Result<()> {
    let commits = revisions(args)?.into_iter().map(resolve).collect::<Result<Vec<_>>>()?;
    for commit in &commits {
        let summary = output("git", &["log", "-1", "--format=%h %ad %s", "--date=short", commit])?;
        println!("upgrading from {}", summary.trim());
        let programs = older(commit, "debug", &PROGRAMS)?;
        run("cargo", &[&["build"], ALL, &["--bins"]].concat())?;
        let release = RELEASES.iter().find(|release| release.commit == commit);
        run_test(PLAIN_TEST, &programs, release).with_context(|| format!("the upgrade from {commit} failed"))?;
        if RELEASES.last().is_some_and(|latest| latest.commit == commit) {
            run_test(ENVOY_TEST, &programs, release)
                .with_context(|| format!("Envoy failed between this version and {commit}"))?;
        }
        if release.is_some() {
            run_test(SIGNING_TEST, &programs, release)
                .with_context(|| format!("the upgrade from {commit} failed with mTLS"))?;
        }
    }
    Ok(())
}

/// The Git revisions to upgrade from: the one that `--from` names, or else every release.
fn revisions(args: &[String]) -> Result<Vec<&str>> {
    match args {
        [] => Ok(RELEASES.iter().map(|release| release.commit).collect()),
        [flag, from] if flag == "--from" => match RELEASES.iter().find(|release| release.version == from) {
            Some(release) => Ok(vec![release.commit]),
            None => Ok(vec![from]),
        },
        _ => bail!("`cargo xtask bench upgrade` takes --from VERSION or --from REV, and nothing else"),
    }
}

/// The full ID of the commit that `revision` names.
fn resolve(revision: &str) -> Result<String> {
    let Ok(commit) = output("git", &["rev-parse", "--verify", "--quiet", &format!("{revision}^{{commit}}")]) else {
        let versions = RELEASES.map(|release| release.version).join(", ");
        bail!(
            "`{revision}` is neither a release ({versions}) nor a commit of this clone: name one with --from, or fetch \
             the history with `git fetch --unshallow`"
        );
    };
    Ok(commit.trim().to_owned())
}

/// Runs `test` against the older programs in the directory `before`, which may be those of a `release`.
fn run_test(test: &str, before: &Path, release: Option<&Release>) -> Result<()> {
    let signs_reports = release.is_some_and(|release| release.signs_reports);
    let selection = ["--test", "e2e", "--", test, "--exact", "--include-ignored", "--nocapture"];
    let args = [&["test"], ALL, &selection].concat();
    eprintln!("$ cargo {}", args.join(" "));
    let mut cargo = command("cargo", &args)
        .env("TIDEGATE_REAL_PARTS", "required")
        .env("TIDEGATE_BEFORE", before)
        .env("TIDEGATE_BEFORE_SIGNS", signs_reports.to_string())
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
    run("git", &["worktree", "add", "--force", "--detach", &shown, commit])?;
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

    fn from(revision: &str) -> [String; 2] {
        ["--from".to_owned(), revision.to_owned()]
    }

    #[test]
    fn every_release_is_selected_unless_from_names_a_version_or_revision() {
        assert_eq!(revisions(&[]).unwrap(), [RELEASES[0].commit, RELEASES[1].commit, RELEASES[2].commit]);
        assert!(revisions(&from("0.1.0")).unwrap()[0].starts_with("3ed9be9"));
        assert!(revisions(&from("0.2.0")).unwrap()[0].starts_with("bef1a716"));
        assert!(revisions(&from("0.3.0")).unwrap()[0].starts_with("42b15ad7"));
        assert_eq!(revisions(&from("HEAD^")).unwrap(), ["HEAD^"]);
        assert!(revisions(&["0.2.0".to_owned()]).is_err());
    }

    #[test]
    fn run_fails_if_the_test_is_skipped_or_not_selected() {
        let test = PLAIN_TEST;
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
        for test in [PLAIN_TEST, SIGNING_TEST] {
            let (module, function) = test.split_once("::").unwrap();
            let source = fs::read_to_string(root().join(format!("tests/e2e/{module}.rs"))).unwrap();
            assert!(source.contains(&format!("async fn {function}(")));
            assert!(source.contains(&format!("println!(\"{COMPLETED}\")")));
        }
    }
}
