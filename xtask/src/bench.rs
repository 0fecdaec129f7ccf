//! `cargo xtask bench`: installs what a benchmark needs, builds it with the right profile, and runs it.

use crate::install::{STAGE, optimised_dir};
use crate::programs::PROGRAMS;
use crate::run::{BENCH_PATHS, absolute_paths, harness, target_dir};
use crate::setup::{self, Purpose};
use crate::shell::{output, root, run, succeeds};
use crate::{prober, timings, upgrade};
use anyhow::{Context, Result, bail};

pub(crate) const NAMES: [&str; 23] = [
    "failover",
    "everyday",
    "soak",
    "stories",
    "latency",
    "outlive",
    "cells",
    "dns",
    "readiness",
    "promotion",
    "mysql",
    "chaos",
    "detection",
    "kubernetes",
    "batch",
    "edge",
    "xds",
    "scale",
    "economics",
    "plan",
    "prober",
    "timings",
    "upgrade",
];
/// The commit whose server `bench xds` compares with.
const XDS_BASELINE: &str = "3ed9be9f818d31b0e032eebdeb02c2acebe928bb";
/// Builds the benchmarks of libraries without `tidegate-stage` and the harness.
const LIBRARY_BENCH: &[&str] = &["bench", "--package", "tidegate-benches", "--no-default-features", "--features=slow"];

pub(crate) fn bench(name: &str, args: &[String]) -> Result<()> {
    let args = absolute_paths(args, BENCH_PATHS, |_| true)?;
    let rest: Vec<&str> = args.iter().map(String::as_str).collect();
    if name == "economics" {
        // Needs nothing but Rust. An incremental build would not inline small functions across crates, as a release build does.
        let bench = ["--profile", "simulate", "--bench", name, "--"];
        let like_release = ["--config", "build.incremental=false", "--config", "profile.simulate.codegen-units=1"];
        return run("cargo", &[&like_release[..], LIBRARY_BENCH, &bench, &rest].concat());
    }
    setup::setup(Purpose::Tests, false)?;
    match name {
        "stories" => harness(&[&["bench", name], &rest[..]].concat()),
        "detection" => {
            setup::serf()?;
            release_bench(name, &rest)
        }
        "failover" | "latency" | "outlive" | "promotion" | "mysql" | "chaos" | "kubernetes" | "batch" | "cells" => {
            release_bench(name, &rest)
        }
        "dns" | "everyday" | "soak" => {
            setup::dns::unpack(setup::dns::FOR_BENCHMARK, false);
            release_bench(name, &rest)
        }
        "readiness" => {
            setup::dns::unpack(setup::dns::FOR_BENCHMARK, false);
            readiness(&rest)
        }
        "scale" => scale(&rest),
        "edge" => {
            setup::proxy_baselines()?;
            release_bench(name, &rest)
        }
        "xds" if rest.iter().any(|arg| arg.starts_with("--baseline")) => release_bench(name, &rest),
        "xds" => {
            let baseline = upgrade::older(XDS_BASELINE, "release", &["xds-server"])?.join("xds-server");
            release_bench(name, &[&["--baseline", &*baseline.to_string_lossy()], &rest[..]].concat())
        }
        "plan" => run("cargo", &[LIBRARY_BENCH, &["--bench", "plan", "--"], &rest].concat()),
        "prober" => prober::bench(&args),
        "timings" => timings::bench(&args),
        "upgrade" => upgrade::bench(&args),
        other => bail!("unknown benchmark `{other}`; choose one of {}", NAMES.join(", ")),
    }
}

/// The row `report-year` is measured by a benchmark of the report's crate, whose result the harness then checks.
fn readiness(args: &[&str]) -> Result<()> {
    if !includes_row(args, "report-year") {
        return release_bench("readiness", args);
    }
    eprintln!("measuring the residency report over a simulated month and year");
    let times = output("cargo", &["bench", "--package", "tidegate-report", "--bench", "report_year"])?;
    let file = root().join(target_dir()).join("report-times.json");
    std::fs::write(&file, times).with_context(|| file.display().to_string())?;
    release_bench("readiness", &[&["--report-times", &*file.to_string_lossy()], args].concat())
}

/// The row `xds-against-go` needs a server that is written in Go. Without it, the harness reports the row as not measured.
fn scale(args: &[&str]) -> Result<()> {
    let names_peer = args.iter().any(|arg| arg.starts_with("--go-peer"));
    if names_peer || !includes_row(args, "xds-against-go") {
        return release_bench("scale", args);
    }
    if !succeeds("go", &["version"]) {
        eprintln!("Go is not installed, so `xds-against-go` will not be measured");
        return release_bench("scale", args);
    }
    let peer = root().join(target_dir()).join("go-xds").display().to_string();
    if let Err(error) = run("go", &["build", "-C", "tests/go-xds", "-o", &peer]) {
        eprintln!("the Go server does not build, so `xds-against-go` will not be measured: {error:#}");
        return release_bench("scale", args);
    }
    release_bench("scale", &[&["--go-peer", peer.as_str()], args].concat())
}

/// Whether a benchmark with these arguments measures `row`.
fn includes_row(args: &[&str], row: &str) -> bool {
    let selects_rows = args.iter().any(|arg| arg.starts_with("--only"));
    !selects_rows || args.iter().any(|arg| arg.ends_with(row))
}

/// Runs a benchmark with optimized programs.
fn release_bench(name: &str, args: &[&str]) -> Result<()> {
    let programs = [PROGRAMS.as_slice(), &[STAGE]].concat();
    let stage = optimised_dir(&programs)?.join(STAGE);
    run(&stage.to_string_lossy(), &[&["bench", name], args].concat())
}
