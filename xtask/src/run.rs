//! The verbs that build and run: test, ci, demo, bench.

use crate::shell::{output, run};
use crate::{failures, prober, setup, tidy, upgrade};
use anyhow::{Context, Result, bail};
use std::path::Path;

/// Everything, with what programs leave out on a bare machine. One set of features for all verbs: another would build
/// the programs anew.
pub(crate) const ALL: &[&str] = &["--workspace", "--features", "xds-server/etcd,replica-agent/etcd"];

fn cargo(verb: &str, rest: &[&str]) -> Result<()> {
    run("cargo", &[&[verb], ALL, rest].concat())
}

/// Programs, edge included, as tests and the demo run them.
fn build() -> Result<()> {
    cargo("build", &["--all-targets"]).context("the workspace does not build")
}

/// The programs alone.
fn build_programs() -> Result<()> {
    cargo("build", &["--bins"]).context("the programs do not build")
}

/// Not by `cargo run`: for one package it would choose other features, and build the dependencies anew.
fn stage(args: &[&str]) -> Result<()> {
    build_programs()?;
    let target = std::env::var("CARGO_TARGET_DIR").unwrap_or_else(|_| "target".to_owned());
    run(&format!("{target}/debug/tidegate-stage"), args)
}

/// Flags of the demo that name a file or folder.
const DEMO_PATHS: &[&str] = &["--json", "--runs", "--links"];
/// The same of benches, where `--runs` is a number.
const BENCH_PATHS: &[&str] = &["--json", "--runs-dir", "--targets", "--plots", "--traces", "--html"];
/// The same of simulations, where it may be the name of a scenario too.
const SIMULATE_PATHS: &[&str] = &["--scenario"];

/// Programs run elsewhere than where the person stands (`cargo bench` in its package): paths are made whole first. What is none, by
/// `is_path`, stays as it is.
fn whole(args: &[String], paths: &[&str], is_path: fn(&Path) -> bool) -> Result<Vec<String>> {
    let whole = |path: &str| -> Result<String> {
        if !is_path(Path::new(path)) {
            return Ok(path.to_owned());
        }
        Ok(std::path::absolute(Path::new(path)).with_context(|| path.to_owned())?.display().to_string())
    };
    let mut all = Vec::new();
    let mut path_next = false;
    for arg in args {
        let joined = arg.split_once('=').filter(|(flag, _)| paths.contains(flag));
        all.push(match joined {
            Some((flag, path)) => format!("{flag}={}", whole(path)?),
            None if path_next => whole(arg)?,
            None => arg.clone(),
        });
        path_next = paths.contains(&arg.as_str());
    }
    Ok(all)
}

pub(crate) fn demo(args: &[String]) -> Result<()> {
    setup::setup(false)?;
    let args = whole(args, DEMO_PATHS, |_| true)?;
    let mut all = vec!["demo"];
    all.extend(args.iter().map(String::as_str));
    stage(&all)
}

/// Needs nothing but Rust: virtual time has no parts.
pub(crate) fn simulate(args: &[String]) -> Result<()> {
    let args = whole(args, SIMULATE_PATHS, Path::is_file)?;
    let mut all = vec![
        "run",
        "--quiet",
        "--profile",
        "simulate",
        "--package",
        "tidegate-simulator",
        "--bin",
        "tidegate-simulate",
        "--",
    ];
    all.extend(args.iter().map(String::as_str));
    run("cargo", &all)
}

pub(crate) fn verify_run(dir: &str) -> Result<()> {
    let dir = std::path::absolute(dir).with_context(|| dir.to_owned())?;
    stage(&["verify-run", &dir.to_string_lossy()])
}

pub(crate) fn test(filter: Option<&str>) -> Result<()> {
    test_and(filter, || {})
}

/// `beside` is called when the first test has begun.
fn test_and(filter: Option<&str>, beside: impl FnOnce()) -> Result<()> {
    setup::setup(false)?;
    build()?;
    let mut args = vec!["--no-fail-fast"];
    args.extend(filter);
    // The tests that need real parts refuse to pass silently when these are missing.
    let all = [&["test"], ALL, &args].concat();
    failures::run_tests(&all, &[("TIDEGATE_REAL_PARTS", "required")], beside)
}

/// The rooms' doors for fuzzers are compiled with the lints, as the fuzz targets have them: without what tests have besides.
const FUZZING: &str = "edge-proxy/fuzzing,health-prober/fuzzing,replica-agent/fuzzing,\
    tidegate-gossip/fuzzing,tidegate-peers/fuzzing,tidegate-xds/fuzzing";

pub(crate) fn ci() -> Result<()> {
    setup::setup(false)?;
    run("cargo", &["fmt", "--all", "--", "--check"])?;
    tidy::tidy()?;
    // Tests with real parts mostly wait: the lints take the time that they leave.
    let mut lints = None;
    let tested = test_and(None, || lints = Some(std::thread::spawn(lint)));
    let linted = lints.map_or_else(lint, |lints| lints.join().unwrap_or_else(|_| bail!("the lints broke off")));
    if let (Err(_), Err(too)) = (&tested, &linted) {
        eprintln!("xtask: {too:#}");
    }
    tested.and(linted.map(|()| eprintln!("clippy and the documentation: no warning")))
}

/// On processors that nobody else wants. What they say is kept for the end.
fn lint() -> Result<()> {
    let idle = |verb: &str, rest: &[&str]| {
        let cargo = ["RUSTDOCFLAGS=-D warnings", "chrt", "--idle", "0", "cargo", verb, "--quiet"];
        output("env", &[&cargo, ALL, rest].concat()).map(drop)
    };
    idle("clippy", &["--features", FUZZING, "--all-targets", "--", "-D", "warnings"])?;
    idle("doc", &["--no-deps"])
}

pub(crate) fn bench(name: &str, args: &[String]) -> Result<()> {
    let args = whole(args, BENCH_PATHS, |_| true)?;
    let rest: Vec<&str> = args.iter().map(String::as_str).collect();
    if name == "economics" {
        // It needs nothing but Rust. An incremental build would not inline small functions from room to room, as a shipped one does.
        let bench = ["bench", "--profile", "simulate", "--package", "tidegate-backtest", "--bench", name, "--"];
        return run("cargo", &[&["--config", "build.incremental=false"][..], &bench, &rest].concat());
    }
    setup::setup(false)?;
    match name {
        "failover" | "stories" => {
            let mut all = vec!["bench", name];
            all.extend(rest);
            stage(&all)
        }
        "detection" => {
            setup::serf()?;
            as_shipped(name, &rest)
        }
        "outlive" | "promotion" | "kubernetes" => as_shipped(name, &rest),
        "plan" => {
            let mut all = vec!["bench", "--package", "tidegate-benches", "--bench", "plan", "--"];
            all.extend(rest);
            run("cargo", &all)
        }
        "prober" => prober::bench(&args),
        "upgrade" => upgrade::bench(&args),
        other => {
            let known = "`failover`, `stories`, `outlive`, `promotion`, `detection`, `kubernetes`, `economics`, `plan`, `prober` and `upgrade`";
            bail!("no bench is called `{other}`; there are {known}")
        }
    }
}

/// With optimized programs: such a bench tells what a member costs, or how many subscribers a server takes in at once.
fn as_shipped(name: &str, args: &[&str]) -> Result<()> {
    cargo("build", &["--release", "--bins"]).context("the programs do not build")?;
    run("target/release/tidegate-stage", &[&["bench", name], args].concat())
}

pub(crate) fn schemas() -> Result<()> {
    build_programs()?;
    run("sh", &["-c", "target/debug/tidegate config schema > config/schemas/tidegate-v1.json"])?;
    run("sh", &["-c", "target/debug/xds-server openapi > docs/openapi.json"])
}

#[cfg(test)]
mod tests {
    use super::{BENCH_PATHS, DEMO_PATHS, SIMULATE_PATHS, whole};
    use std::path::Path;

    #[test]
    fn paths_are_whole_wherever_a_program_runs() {
        let args = ["--json", "out.json", "--runs=raw", "--all", "--json"].map(str::to_owned);
        let here = std::env::current_dir().expect("a folder");
        let here = here.display();
        let want = ["--json", &format!("{here}/out.json"), &format!("--runs={here}/raw"), "--all", "--json"];
        assert_eq!(whole(&args, DEMO_PATHS, |_| true).expect("whole"), want);
        let count = ["--runs", "3"].map(str::to_owned);
        assert_eq!(whole(&count, BENCH_PATHS, |_| true).expect("whole"), count);
        // Tests run in the folder of their package.
        let scenarios = ["--scenario", "Cargo.toml", "--scenario=src/main.rs", "--scenario", "gray"].map(str::to_owned);
        let (file, joined) = (format!("{here}/Cargo.toml"), format!("--scenario={here}/src/main.rs"));
        let want = ["--scenario", &file, &joined, "--scenario", "gray"];
        assert_eq!(whole(&scenarios, SIMULATE_PATHS, Path::is_file).expect("whole"), want, "a name stays a name");
    }
}
