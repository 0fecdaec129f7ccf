//! The subcommands of `tidegate-stage` other than `bench`, and their flags. Each is implemented in its own module.

use crate::demo::DemoOptions;
use crate::deployment::{DeploymentOptions, LinkEmulation};
use crate::scenarios::{FailureMode, parse_failure_mode};
use crate::timeline::Timeline;
use crate::topology::ControlPlane;
use anyhow::{Context, Result};
use clap::{Args, Subcommand};
use serde::de::DeserializeOwned;
use std::net::SocketAddr;
use std::path::{Path, PathBuf};

#[derive(Debug, Subcommand)]
pub enum Subcommands {
    /// Run scenarios. By default, a cloud dies with its edge (`edge-lost`). Then a region fails, prices jump, and pods
    /// and traffic move (`payroll-kubernetes`).
    Demo(DemoArgs),
    /// Recompute a run's summary from its raw files.
    VerifyRun {
        /// Directory written by `demo --runs`.
        dir: PathBuf,
        /// Also write the summary to this file as JSON.
        #[arg(long)]
        json: Option<PathBuf>,
    },
    /// Run only the static Envoy through the four outages, to validate the harness and measure the baseline.
    Rehearse {
        /// Directory for the raw records.
        #[arg(long)]
        runs: PathBuf,
        /// Use loopback addresses even if network namespaces are available.
        #[arg(long)]
        loopback: bool,
    },
    /// A region's backends.
    #[command(hide = true)]
    Backend { spec: PathBuf },
    /// The load generator.
    #[command(hide = true)]
    Load { spec: PathBuf },
    /// A reference host.
    #[command(hide = true)]
    Reference { address: SocketAddr },
    /// Synthetic subscribers.
    #[command(hide = true)]
    Subscribers { spec: PathBuf },
    /// The fake CSI driver. It registers the socket `endpoint` with the kubelet, if there is one.
    #[command(hide = true)]
    FakeCsi { disks: PathBuf, endpoint: Option<String> },
    /// The application of the volume scenarios.
    #[command(hide = true)]
    Ledger { cluster: String },
}

impl Subcommands {
    /// Whether it is a hidden subcommand, which another run starts as a child process.
    #[must_use]
    pub fn is_helper(&self) -> bool {
        !matches!(self, Self::Demo(_) | Self::VerifyRun { .. } | Self::Rehearse { .. })
    }
}

#[derive(Debug, Args)]
pub struct DemoArgs {
    /// Run every scenario.
    #[arg(long)]
    all: bool,
    /// Run four short scenarios without Kubernetes: an outage, the recovery, a drain, and a forbidden region that is
    /// cheapest. Implied by `--anchor`, `--links`, `--rate` and `--failure-mode` when no scenario is named.
    #[arg(long, conflicts_with_all = ["all", "scenarios"])]
    short: bool,
    /// Run only this scenario; may be repeated.
    #[arg(long = "scenario", value_name = "SCENARIO")]
    scenarios: Vec<String>,
    /// Provider failure mode in `server-in-dead-cloud`. Defaults to black-holed if packets can be dropped.
    #[arg(long = "failure-mode", value_name = "MODE", value_parser = parse_failure_mode)]
    failure_mode: Option<FailureMode>,
    /// Keep running afterwards and print commands to try.
    #[arg(long)]
    stay: bool,
    /// Do not fail if `volume-move` or `edge-lost` misses its time target, as it may on a shared machine.
    #[arg(long)]
    untimed: bool,
    /// Print only the results, without the timeline.
    #[arg(long)]
    headless: bool,
    /// Also print the tables of traffic, costs and pods, and the output of each command.
    #[arg(long, conflicts_with = "headless")]
    verbose: bool,
    /// Write the results to this file as JSON.
    #[arg(long)]
    json: Option<PathBuf>,
    /// Keep the raw records in this directory, for `verify-run`.
    #[arg(long)]
    runs: Option<PathBuf>,
    /// Use loopback addresses even if network namespaces are available.
    #[arg(long)]
    loopback: bool,
    /// Delay links by the round-trip times in this CSV, with one site per region. Needs root.
    #[arg(long, value_name = "FILE", conflicts_with = "loopback")]
    links: Option<PathBuf>,
    /// Map a region of the fleet to its name in the CSV; may be repeated.
    #[arg(long, value_name = "REGION=ROW", requires = "links", value_parser = link_name)]
    link_name: Vec<(String, String)>,
    /// UDP packet loss on every link, in percent.
    #[arg(long, value_name = "PERCENT", requires = "links", default_value = "0", value_parser = parse_percent)]
    loss: u32,
    /// Also run a statically configured Envoy as a baseline, under the same load and faults.
    #[arg(long)]
    anchor: bool,
    /// Run without Tidegate's edge proxies, so that Envoy is the only proxy.
    #[arg(long)]
    no_edge: bool,
    /// Number of synthetic xDS subscribers. Each records every response it receives.
    #[arg(long, default_value_t = 2)]
    subscribers: usize,
    /// Keep only the first endpoint of each region, which halves the probes that a small machine must carry.
    #[arg(long, requires = "links")]
    single_endpoints: bool,
    /// Requests per second per proxy. Defaults to 200, or 60 when several servers and their store share the host.
    #[arg(long)]
    rate: Option<u64>,
}

fn link_name(text: &str) -> Result<(String, String), String> {
    let (region, row) = text.split_once('=').ok_or("expected REGION=ROW, for example aws/us-east-1=US-EAST")?;
    Ok((region.to_owned(), row.to_owned()))
}

/// Parses a percentage into basis points.
fn parse_percent(text: &str) -> Result<u32, String> {
    match text.parse::<f64>() {
        Ok(percent) if (0.0..=100.0).contains(&percent) => Ok((percent * 100.0).round() as u32),
        _ => Err(format!("`{text}` is not a percentage from 0 to 100")),
    }
}

/// Returns true if every check passed.
pub async fn run(verb: Subcommands) -> Result<bool> {
    match verb {
        Subcommands::Demo(demo) => crate::demo::demo(demo_options(demo)).await,
        Subcommands::VerifyRun { dir, json } => crate::demo::report(&Timeline::new(false), &dir, json.as_deref()),
        Subcommands::Rehearse { runs, loopback } => crate::demo::rehearse(runs, loopback).await,
        Subcommands::Backend { spec } => crate::backend::serve(read_spec(&spec)?).await.map(|()| true),
        Subcommands::Load { spec } => crate::load::run(read_spec(&spec)?).await.map(|()| true),
        Subcommands::FakeCsi { disks, endpoint } => {
            crate::volumes::fake_csi::serve(disks, endpoint).await.map(|()| true)
        }
        Subcommands::Ledger { cluster } => crate::volumes::app::serve(cluster).await.map(|()| true),
        Subcommands::Reference { address } => crate::reference::serve(address).await.map(|()| true),
        Subcommands::Subscribers { spec } => crate::subscribers::run(read_spec(&spec)?).await.map(|()| true),
    }
}

fn read_spec<T: DeserializeOwned>(path: &Path) -> Result<T> {
    let text = std::fs::read(path).with_context(|| path.display().to_string())?;
    serde_json::from_slice(&text).with_context(|| path.display().to_string())
}

fn demo_options(mut demo: DemoArgs) -> DemoOptions {
    let short = demo.short || demo.anchor || demo.links.is_some() || demo.rate.is_some() || demo.failure_mode.is_some();
    if demo.scenarios.is_empty() && !demo.all && !short {
        demo.scenarios.push(crate::demo::edge_lost::EDGE_LOST.to_owned());
        demo.scenarios.push(crate::scenarios::cost::PAYROLL_KUBERNETES.to_owned());
    }
    let keep_runs = demo.runs.is_some();
    let runs = demo.runs.unwrap_or_else(|| crate::ledger::home().join(format!("run-{}", std::process::id())));
    let names = demo.link_name.into_iter().collect();
    let single_endpoints = demo.single_endpoints;
    let links = demo.links.map(|matrix| LinkEmulation { matrix, names, loss_bps: demo.loss, single_endpoints });
    DemoOptions {
        deployment: DeploymentOptions {
            runs,
            loopback: demo.loopback,
            baseline: demo.anchor,
            edges: !demo.no_edge,
            subscribers: demo.subscribers,
            rate: demo.rate.unwrap_or(ControlPlane::Single.rate()),
            links,
            // Each scenario chooses its own control plane, which determines the request rate.
            ..DeploymentOptions::default()
        },
        rate: demo.rate,
        all: demo.all,
        scenarios: demo.scenarios,
        failure_mode: demo.failure_mode,
        stay: demo.stay,
        untimed: demo.untimed,
        headless: demo.headless,
        verbose: demo.verbose,
        json: demo.json,
        keep_runs,
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use clap::Parser;

    #[derive(Parser)]
    struct Cli {
        #[command(subcommand)]
        verb: Subcommands,
    }

    #[test]
    fn demo_defaults_to_kubernetes_unless_a_flag_needs_the_short_scenarios() {
        let scenarios = |flags: &[&str]| match Cli::parse_from([&["stage", "demo"], flags].concat()).verb {
            Subcommands::Demo(demo) => demo_options(demo).scenarios,
            other => panic!("{other:?}"),
        };
        assert_eq!(scenarios(&["--stay"]), ["edge-lost", "payroll-kubernetes"]);
        assert_eq!(scenarios(&["--scenario", "gray"]), ["gray"]);
        assert_eq!(scenarios(&["--scenario", "gray"]), ["gray"]);
        for flag in ["--short", "--anchor", "--all", "--rate=50"] {
            assert!(scenarios(&[flag]).is_empty(), "{flag}");
        }
    }
    #[test]
    fn parses_percentages_as_basis_points() {
        assert_eq!((parse_percent("1"), parse_percent("0.5"), parse_percent("100")), (Ok(100), Ok(50), Ok(10_000)));
        for bad in ["-1", "101", "nan", "x"] {
            assert!(parse_percent(bad).is_err(), "{bad}");
        }
        assert!(link_name("aws/x").is_err());
    }
}
