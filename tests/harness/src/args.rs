//! Command-line flags and exit codes. Each subcommand is implemented in its own module.

use crate::bench::BenchOptions;
use crate::demo::DemoOptions;
use crate::deployment::{DeploymentOptions, LinkEmulation};
use crate::scenarios::{FailureMode, PROVIDER_FAILURE_MODES};
use crate::topology::ControlPlane;
use clap::{Args, Parser, Subcommand};
use serde::de::DeserializeOwned;
use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::process::ExitCode;

#[derive(Debug, Parser)]
#[command(
    name = "tidegate-stage",
    version,
    about = "Runs outage scenarios on real processes and measures their impact"
)]
struct Cli {
    #[command(subcommand)]
    verb: Subcommands,
}

#[derive(Debug, Subcommand)]
enum Subcommands {
    /// Run scenarios. The default is `payroll-kubernetes`: a region fails, prices jump, and pods and traffic move.
    Demo(DemoArgs),
    /// Recompute a run's summary from its raw files.
    VerifyRun {
        /// Directory written by `demo --runs`.
        dir: PathBuf,
        /// Also write the summary to this file as JSON.
        #[arg(long)]
        json: Option<PathBuf>,
    },
    /// Run a benchmark.
    Bench {
        /// `failover`, `stories`, `outlive`, `promotion`, `detection` or `kubernetes`.
        name: String,
        /// Number of repetitions. `failover` and `stories`: runs per scenario (default 20 and 3). `detection`: kills
        /// per loss rate (12). `outlive`: provider outages, rotating through four failure modes (20). `promotion`:
        /// instance kills (20); other faults and Patroni get a fraction of that. `kubernetes`: samples per row (3).
        #[arg(long)]
        runs: Option<u32>,
        /// Keep each run's raw files in a subdirectory of this one, for `verify-run`.
        #[arg(long)]
        runs_dir: Option<PathBuf>,
        #[arg(long)]
        json: Option<PathBuf>,
        /// Write plots to this directory.
        #[arg(long)]
        plots: Option<PathBuf>,
        /// File of benchmark targets.
        #[arg(long, default_value = "benches/targets.toml")]
        targets: PathBuf,
        /// Run only this part; may be repeated. For `outlive`: `server-in-dead-cloud`, `driver-killed`,
        /// `rolling-upgrade` or `move-of-1000`. For `promotion`: `machine-killed`, `black-holed`, `gray`,
        /// `postgres-killed`, `switchover`, `pauses`, `store-dead`, `asynchronous` or `gate`. For `kubernetes`: a row
        /// id.
        #[arg(long = "only", alias = "part", value_name = "SECTION")]
        part: Vec<String>,
        /// Provider failure mode in `outlive`. By default, rotates through all four.
        #[arg(long = "failure-mode", alias = "way", value_name = "MODE", value_parser = parse_failure_mode)]
        way: Option<FailureMode>,
        /// Divide every size in `kubernetes` by this number for a quick run. Targets are not checked in such a run.
        #[arg(long, value_name = "FACTOR", default_value_t = 1, value_parser = clap::value_parser!(u32).range(1..=50))]
        scale_down: u32,
    },
    /// Run only the static Envoy through the four outages, to validate the harness and measure the baseline.
    Rehearse {
        #[arg(long)]
        runs: PathBuf,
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
}

#[derive(Debug, Args)]
struct DemoArgs {
    /// Run every scenario.
    #[arg(long)]
    all: bool,
    /// Four short scenarios without Kubernetes: an outage, the recovery, a drain, and a forbidden region that is cheapest.
    /// Implied by `--anchor`, `--links`, `--rate` and `--way` when no scenario is named.
    #[arg(long, conflicts_with_all = ["all", "story"])]
    short: bool,
    /// Run only this scenario; may be repeated.
    #[arg(long = "scenario", alias = "story", value_name = "SCENARIO")]
    story: Vec<String>,
    /// Provider failure mode in `server-in-dead-cloud`. Defaults to black-holed if packets can be dropped.
    #[arg(long = "failure-mode", alias = "way", value_name = "MODE", value_parser = parse_failure_mode)]
    way: Option<FailureMode>,
    /// Keep running afterwards and print commands to try.
    #[arg(long)]
    stay: bool,
    /// Print only the results, without the timeline.
    #[arg(long)]
    headless: bool,
    /// Write the measurements here.
    #[arg(long)]
    json: Option<PathBuf>,
    /// Keep the raw files here.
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
    /// Run without Tidegate's edge proxies, so that only Envoy is steered.
    #[arg(long)]
    no_edge: bool,
    /// Number of synthetic xDS subscribers. Each records every response it receives.
    #[arg(long, default_value_t = 2)]
    subscribers: usize,
    /// Requests per second per proxy. Defaults to 200, or 60 when several servers and their store share the host.
    #[arg(long)]
    rate: Option<u64>,
}

fn link_name(text: &str) -> Result<(String, String), String> {
    let (region, row) = text.split_once('=').ok_or("expected REGION=ROW, for example aws/us-east-1=US-EAST")?;
    Ok((region.to_owned(), row.to_owned()))
}

/// Parses a provider failure mode by name.
fn parse_failure_mode(text: &str) -> Result<FailureMode, String> {
    let known = PROVIDER_FAILURE_MODES.map(FailureMode::name);
    PROVIDER_FAILURE_MODES
        .into_iter()
        .find(|w| w.name() == text)
        .ok_or_else(|| format!("expected one of {}", known.join(", ")))
}

/// Parses a percentage into basis points.
fn parse_percent(text: &str) -> Result<u32, String> {
    let share = text.parse().ok().filter(|share: &f64| (0.0..=100.0).contains(share));
    share
        .map(|share| (share * 100.0).round() as u32)
        .ok_or_else(|| format!("`{text}` is not a percentage from 0 to 100"))
}

/// Runs the program. Exits with 0 on success, 1 on an invariant violation or other failure, and 2 on a usage error.
pub fn main() -> ExitCode {
    crate::install_crypto();
    let cli = Cli::parse();
    let runtime = tokio::runtime::Builder::new_multi_thread().worker_threads(2).enable_all().build();
    let Ok(runtime) = runtime else {
        eprintln!("cannot start the async runtime: no threads available");
        return ExitCode::FAILURE;
    };
    let done = runtime.block_on(async {
        let is_helper = matches!(
            cli.verb,
            Subcommands::Backend { .. }
                | Subcommands::Load { .. }
                | Subcommands::Subscribers { .. }
                | Subcommands::Reference { .. }
        );
        tokio::select! {
            // Ctrl-C reaches the whole process group at once. Helper processes ignore it so that the harness can stop
            // them in order.
            stop = interrupted(), if !is_helper => match crate::demo::STAY_RESULT.get() {
                Some(held) => Ok(*held),
                None => Err(anyhow::anyhow!("interrupted ({stop}); shutting everything down")),
            },
            done = run(cli.verb) => done,
        }
    });
    match done {
        Ok(true) => ExitCode::SUCCESS,
        Ok(false) => ExitCode::FAILURE,
        Err(e) => {
            eprintln!("tidegate-stage: {e:#}");
            ExitCode::FAILURE
        }
    }
}

async fn interrupted() -> &'static str {
    use tokio::signal::unix::{SignalKind, signal};
    let Ok(mut term) = signal(SignalKind::terminate()) else { return std::future::pending().await };
    let Ok(mut hup) = signal(SignalKind::hangup()) else { return std::future::pending().await };
    tokio::select! {
        _ = tokio::signal::ctrl_c() => "Ctrl-C",
        _ = term.recv() => "SIGTERM",
        _ = hup.recv() => "SIGHUP",
    }
}

async fn run(verb: Subcommands) -> anyhow::Result<bool> {
    match verb {
        Subcommands::Demo(demo) => crate::demo::demo(demo_options(demo)).await,
        Subcommands::VerifyRun { dir, json } => crate::demo::verify_run(&dir, json.as_deref()),
        Subcommands::Bench { name, runs, runs_dir, json, plots, targets, part, way: failure_mode, scale_down } => {
            let runs = runs.unwrap_or(match name.as_str() {
                "stories" | "kubernetes" => 3,
                "detection" => 12,
                _ => 20,
            });
            let (keep, is_helper) = (runs_dir, part);
            crate::bench::bench(BenchOptions {
                name,
                runs,
                json,
                targets,
                plots,
                keep,
                parts: is_helper,
                failure_mode,
                scale_down,
            })
            .await
        }
        Subcommands::Rehearse { runs, loopback } => crate::demo::rehearse(runs, loopback).await,
        Subcommands::Backend { spec } => crate::backend::serve(read_spec(&spec)?).await.map(|()| true),
        Subcommands::Load { spec } => crate::load::run(read_spec(&spec)?).await.map(|()| true),
        Subcommands::Reference { address } => crate::reference::serve(address).await.map(|()| true),
        Subcommands::Subscribers { spec } => crate::subscribers::run(read_spec(&spec)?).await.map(|()| true),
    }
}

fn read_spec<T: DeserializeOwned>(path: &Path) -> anyhow::Result<T> {
    let text = std::fs::read(path).map_err(|e| anyhow::anyhow!("{}: {e}", path.display()))?;
    serde_json::from_slice(&text).map_err(|e| anyhow::anyhow!("{}: {e}", path.display()))
}

fn demo_options(mut demo: DemoArgs) -> DemoOptions {
    let short = demo.short || demo.anchor || demo.links.is_some() || demo.rate.is_some() || demo.way.is_some();
    if demo.story.is_empty() && !demo.all && !short {
        demo.story.push(crate::pod_scenarios::payroll::PAYROLL_KUBERNETES.to_owned());
    }
    let keep_runs = demo.runs.is_some();
    let runs = demo.runs.unwrap_or_else(|| crate::ledger::home().join(format!("run-{}", std::process::id())));
    let names = demo.link_name.into_iter().collect();
    let links = demo.links.map(|matrix| LinkEmulation { matrix, names, loss_bps: demo.loss });
    DemoOptions {
        deployment: DeploymentOptions {
            runs,
            loopback: demo.loopback,
            control: true,
            // Each scenario chooses its own control plane, which determines the request rate.
            servers: ControlPlane::Single,
            same_first_server: false,
            baseline: demo.anchor,
            edges: !demo.no_edge,
            subscribers: demo.subscribers,
            rate: demo.rate.unwrap_or(ControlPlane::Single.rate()),
            links,
            fast_recovery: false,
        },
        rate: demo.rate,
        all: demo.all,
        scenarios: demo.story,
        failure_mode: demo.way,
        stay: demo.stay,
        headless: demo.headless,
        json: demo.json,
        keep_runs,
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use clap::CommandFactory;

    #[test]
    fn cli_definition_is_valid() {
        Cli::command().debug_assert();
    }
    #[test]
    fn demo_defaults_to_kubernetes_unless_a_flag_needs_the_short_scenarios() {
        let scenarios = |flags: &[&str]| match Cli::parse_from([&["stage", "demo"], flags].concat()).verb {
            Subcommands::Demo(demo) => demo_options(demo).scenarios,
            other => panic!("{other:?}"),
        };
        assert_eq!(scenarios(&["--stay"]), ["payroll-kubernetes"]);
        assert_eq!(scenarios(&["--story", "gray"]), ["gray"]);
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
