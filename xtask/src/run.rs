//! The commands that build and run something: demo, simulate and schemas.

use crate::programs::PROGRAMS;
use crate::setup::{self, Purpose};
use crate::shell::{output, root, run};
use anyhow::{Context, Result};
use std::path::Path;

/// The whole workspace, with the code of scenarios and benchmarks. Other features would cause a rebuild.
pub(crate) const ALL: &[&str] = &["--workspace", crate::build::SLOW];

/// Runs a cargo command on the whole workspace.
pub(crate) fn cargo(verb: &str, rest: &[&str]) -> Result<()> {
    run("cargo", &[&[verb], ALL, rest].concat())
}

/// Builds the programs that scenarios run, which excludes the simulator.
fn build_programs() -> Result<()> {
    let programs = PROGRAMS.map(|program| ["--bin", program]);
    cargo("build", &[programs.as_flattened(), &["--bin", "tidegate-stage"]].concat())
        .context("the programs do not build")
}

pub(crate) fn target_dir() -> String {
    std::env::var("CARGO_TARGET_DIR").unwrap_or_else(|_| "target".to_owned())
}

/// Runs the harness. `cargo run` would choose the features of that one package, and rebuild the dependencies.
pub(crate) fn harness(args: &[&str]) -> Result<()> {
    build_programs()?;
    run(&format!("{}/debug/tidegate-stage", target_dir()), args)
}

/// Flags of the demo that name a file or folder.
const DEMO_PATHS: &[&str] = &["--json", "--runs", "--links"];
/// Flags of benchmarks that name a file or folder. Here `--runs` is a number.
pub(crate) const BENCH_PATHS: &[&str] = &[
    "--json",
    "--runs-dir",
    "--targets",
    "--plots",
    "--traces",
    "--html",
    "--baseline",
    "--report-times",
    "--go-peer",
];
/// Flags of the simulator that may name a file. The value may also be a scenario's name.
const SIMULATE_PATHS: &[&str] = &["--scenario"];

/// Makes the values of the flags in `paths` absolute, because programs run in another directory than the caller's. Values
/// that `is_path` rejects stay unchanged.
pub(crate) fn absolute_paths(args: &[String], paths: &[&str], is_path: fn(&Path) -> bool) -> Result<Vec<String>> {
    let absolute_paths = |path: &str| -> Result<String> {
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
            Some((flag, path)) => format!("{flag}={}", absolute_paths(path)?),
            None if path_next => absolute_paths(arg)?,
            None => arg.clone(),
        });
        path_next = paths.contains(&arg.as_str());
    }
    Ok(all)
}

pub(crate) fn demo(args: &[String]) -> Result<()> {
    setup::setup(Purpose::Demo, false)?;
    let with_volumes = args.iter().any(|arg| arg == "--all" || arg.contains("volume-"));
    if with_volumes {
        setup::seaweedfs()?;
    }
    if with_volumes || args.iter().any(|arg| arg.ends_with("pods-move")) {
        setup::container_runtime(false);
    }
    if args.iter().any(|arg| arg == "--all" || arg.ends_with("mysql-failover")) {
        setup::mysql(false)?;
    }
    // The default demo includes `edge-lost`.
    let names_scenarios = args.iter().any(|arg| ["--scenario", "--short"].iter().any(|flag| arg.starts_with(flag)));
    if !names_scenarios || args.iter().any(|arg| arg.ends_with("edge-lost")) {
        setup::dns::unpack(setup::dns::FOR_DEMO, false);
    }
    let with_cells = ["--all", "cell-isolated", "cell-restored", "global-store-down", "drain-conflict"];
    if args.iter().any(|arg| with_cells.iter().any(|name| arg.ends_with(name))) {
        setup::consul()?;
    }
    let args = absolute_paths(args, DEMO_PATHS, |_| true)?;
    let mut all = vec!["demo"];
    all.extend(args.iter().map(String::as_str));
    harness(&all)
}

/// Runs the simulator, which needs nothing but Rust.
pub(crate) fn simulate(args: &[String]) -> Result<()> {
    let args = absolute_paths(args, SIMULATE_PATHS, Path::is_file)?;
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
    harness(&["verify-run", &dir.to_string_lossy()])
}

/// Rebuilds the console's bundle, which the server embeds.
pub(crate) fn console() -> Result<()> {
    setup::console_tools(false)?;
    run("npm", &["run", "--prefix", "console", "build"])
}

pub(crate) fn schemas() -> Result<()> {
    build_programs()?;
    run("sh", &["-c", "target/debug/tidegate config schema > config/schemas/tidegate-v1.json"])?;
    cargo("build", &["--example", "openapi", "--features", "xds-server/openapi"])?;
    let document = output(&format!("{}/debug/examples/openapi", target_dir()), &[])?;
    std::fs::write(root().join("docs/openapi.json"), document).context("docs/openapi.json")
}

#[cfg(test)]
mod tests {
    use super::{BENCH_PATHS, DEMO_PATHS, SIMULATE_PATHS, absolute_paths};
    use std::path::Path;

    #[test]
    fn path_arguments_become_absolute() {
        let args = ["--json", "out.json", "--runs=raw", "--all", "--json"].map(str::to_owned);
        let here = std::env::current_dir().expect("a folder");
        let here = here.display();
        let want = ["--json", &format!("{here}/out.json"), &format!("--runs={here}/raw"), "--all", "--json"];
        assert_eq!(absolute_paths(&args, DEMO_PATHS, |_| true).unwrap(), want);
        let count = ["--runs", "3"].map(str::to_owned);
        assert_eq!(absolute_paths(&count, BENCH_PATHS, |_| true).unwrap(), count);
        // Tests run in the folder of their package.
        let scenarios = ["--scenario", "Cargo.toml", "--scenario=src/main.rs", "--scenario", "gray"].map(str::to_owned);
        let (file, joined) = (format!("{here}/Cargo.toml"), format!("--scenario={here}/src/main.rs"));
        let want = ["--scenario", &file, &joined, "--scenario", "gray"];
        assert_eq!(
            absolute_paths(&scenarios, SIMULATE_PATHS, Path::is_file).unwrap(),
            want,
            "scenario names are unchanged"
        );
    }
}
