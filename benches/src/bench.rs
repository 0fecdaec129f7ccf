//! Runs the benchmarks and checks their rows against targets, using the counts from `summary`.
//!
//! - `failover`: the four outages, repeated, alongside the baseline Envoy.
//! - `everyday`: deploys, blips and mistakes, compared with HAProxy.
//! - `stories`: the effect on requests of operator actions and of a server failure.
//! - `latency`: a provider's outage when regions are continents apart.
//! - `outlive`: an outage of the provider that hosts the leader.
//! - `detection`: time to detect a killed gossip member.
//! - `promotion`: database faults, compared with Patroni.
//! - `mysql`: faults in a MySQL group, compared with MySQL's defaults.
//! - `chaos`: random actions against each database engine, which must lose no acknowledged row.
//! - `edge`: the proxy's CPU and memory, compared with Envoy, nginx and haproxy.
//! - `xds`: the server's CPU and memory with many streams.
//! - `scale`: outages and the server's cost in a fleet of 100,000 endpoints.
//! - `batch`: runs of CronJobs, which must start once and soon.
//! - `cells`: partitions between cells, and the takeover of a lock.
//! - `dns`: moving clients off a dead or drained edge, and `dns-server` compared with gdnsd.
//! - `readiness`: predictions compared with the losses that they predict, a drill, and the residency report.
//! - `soak`: growth of memory and descriptors in 90 minutes of load and everyday trouble.
//!
//! `failover` compares Tidegate with a static Envoy. Only the two proxies with its location and classes are compared,
//! and requests in flight at the fault are left out.
//!
//! `failover --tls` adds the TLS rows. Those use HTTPS, mTLS to the backends and the derived connect timeout, which is
//! 250 ms here. With unoptimised programs, `--tls` saturates two cores: Envoy then falls seconds behind, and GETs fail.
//!
//! In the recorded runs of `stories`, no request reached a drained or forbidden region. With two providers dead, no
//! top-priority GET failed, none failed after the ACK, and no limit was exceeded. The returning server sent nothing
//! empty or older.
//!
//! `cargo xtask bench timings` judges ten times that end-to-end tests measure, such as a new leader's takeover and the
//! response to a dead etcd member. It uses the development profile, and has no recorded result.
//!
//! `failover` runs two `edge-proxy` instances, Envoy and 200 synthetic subscribers in network namespaces, at 200
//! requests/s per proxy and a probe every 500 ms. Backends refuse, hang, are black-holed or return errors.
//!
//! The recorded runs of `stories` had no path-failure, gray-failure or load-report detection, and other ejection
//! settings. With the 2 s wait for a shared slowdown, `gray` and `shallow-check` lose all weight after 13.6 and 14.5 s.

mod batch;
mod cells;
mod chaos;
mod detection;
mod dns;
mod edge;
mod entry;
mod everyday;
mod kubernetes;
mod latency;
mod mysql;
mod outlive;
mod promotion;
mod readiness;
mod scale;
mod soak;
mod testbed;
mod xds;

use crate::schema::{BenchHost, BenchJson, BenchRow};
use anyhow::{Context, Result, bail, ensure};
use std::collections::{BTreeMap, BTreeSet};
use std::os::unix::process::CommandExt;
use std::path::{Path, PathBuf};
use tidegate_harness::backend::BASELINE_PROXY;
use tidegate_harness::deployment::{DeploymentOptions, TestDeployment};
use tidegate_harness::runner::ScenarioRunner;
use tidegate_harness::scenarios::{self, DemoScenario, FailureMode};
use tidegate_harness::schema::{DegradedMeasures, Measures, ProxyCount, ScenarioRow};
use tidegate_harness::summary::RunRecords;
use tidegate_harness::timeline::{Icon, Timeline, plain_table};

/// Number of synthetic subscribers in addition to the proxies.
const SUBSCRIBERS: usize = 200;
/// Set in the process that runs inside a benchmark's network namespace.
const ISOLATED: &str = "TIDEGATE_BENCH_ISOLATED";

/// Proxies that share the baseline's location and traffic classes, so that the comparison is fair.
const COMPARABLE_PROXIES: [&str; 2] = ["envoy", "edge"];
/// Scenarios of `bench stories`: drain and restore, configuration reloads, degraded regions that pass health checks,
/// two simultaneous provider outages, and a server failure.
const BENCH_SCENARIOS: [&str; 6] =
    ["operator-drain", "forbidden-cheapest", "gray", "shallow-check", "two-providers", "control-plane-death"];

#[derive(Debug, Clone, clap::Args)]
pub(crate) struct BenchOptions {
    /// `failover`, `stories`, `latency`, `outlive`, `promotion`, `mysql`, `chaos`, `detection`, `kubernetes`, `edge`,
    /// `xds`, `scale`, `cells`, `dns`, `readiness`, `batch`, `everyday` or `soak`.
    name: String,
    /// Number of repetitions. `failover` and `stories`: runs per scenario (default 20 and 3). `detection`: kills per
    /// loss rate (12). `outlive`: provider outages, rotating through four failure modes (20). `promotion`: instance
    /// kills (20); other faults and Patroni get a fraction of that. `mysql` and `cells`: runs per fault (5).
    /// `latency`: outages (3). `kubernetes`: samples per row (3, and 1 for `application-move`). `edge` and `xds`:
    /// interleaved rounds (7 and 21). `dns`: outages of each kind, and interleaved rounds (3). `scale`: outages of
    /// each kind (3), after one more lost endpoint. `everyday`: episodes (40). `batch`: samples per row (20, and at
    /// most 3 for `rerun` and `batch-overhead`).
    #[arg(long)]
    runs: Option<u32>,
    /// Keep each run's raw files in a subdirectory of this one, for `verify-run`. `chaos` keeps the logs of failed
    /// rounds here, or else in the temporary directory. `scale` keeps its fleets and the processes' logs here.
    /// `everyday` keeps its episodes here, and does not play those again that it finds. `soak` keeps its samples
    /// and logs here, or else in the temporary directory.
    #[arg(long)]
    runs_dir: Option<PathBuf>,
    /// Write the results to this file as JSON.
    #[arg(long)]
    json: Option<PathBuf>,
    /// Write plots to this directory.
    #[arg(long)]
    plots: Option<PathBuf>,
    /// File of benchmark targets.
    #[arg(long, default_value = "benches/targets.toml")]
    targets: PathBuf,
    /// Run only this section; may be repeated. For `outlive`: `server-in-dead-cloud`, `driver-killed`,
    /// `rolling-upgrade` or `move-of-1000`. For `promotion`: `machine-killed`, `black-holed`, `gray`,
    /// `postgres-killed`, `switchover`, `pauses`, `store-dead`, `asynchronous` or `gate`. For `kubernetes`, `scale`,
    /// `batch` and `dns`: a row id. For `edge` and `xds`: a row id up to its first dot. For `cells`: `traffic` or
    /// `lock-takeover`. For `readiness`: a row id or one case, such as `etcd-member-dead`; an unknown name lists them.
    /// For `everyday`: `final-1`, `final-2`, `amplification`, `no-fault`, or a fleet or kind of event that every
    /// episode must have.
    #[arg(long = "only", value_name = "SECTION")]
    parts: Vec<String>,
    /// Provider failure mode in `outlive`. By default, rotates through all four.
    #[arg(long, value_name = "MODE", value_parser = tidegate_harness::scenarios::parse_failure_mode)]
    failure_mode: Option<FailureMode>,
    /// Divide every size in `kubernetes` by this number for a quick run. Targets are not checked in such a run.
    #[arg(long, value_name = "FACTOR", default_value_t = 1, value_parser = clap::value_parser!(u32).range(1..=50))]
    scale_down: u32,
    /// Run `failover` with HTTPS from clients and mTLS to backends, also for the baseline. The targets are the same.
    #[arg(long)]
    tls: bool,
    /// The older `xds-server` that `xds` compares with.
    #[arg(long, value_name = "PROGRAM")]
    baseline: Option<PathBuf>,
    /// The output of `cargo bench -p tidegate-report --bench report_year`, for the row `report-year` of `readiness`.
    #[arg(long, value_name = "FILE")]
    report_times: Option<PathBuf>,
    /// The size of the large fleet in `scale`, for a quick run. Targets are checked only at the default of 100000.
    #[arg(long, value_name = "COUNT", value_parser = clap::value_parser!(u32).range(5_000..=120_000))]
    endpoints: Option<u32>,
    /// The program built from `tests/go-xds`, for the row `xds-against-go` of `scale`.
    #[arg(long, value_name = "PROGRAM")]
    go_peer: Option<PathBuf>,
    #[command(flatten)]
    chaos: chaos::ChaosOptions,
}

impl BenchOptions {
    fn runs(&self) -> u32 {
        self.runs.unwrap_or(match self.name.as_str() {
            "stories" | "latency" | "kubernetes" | "dns" | "scale" => 3,
            "mysql" | "cells" => 5,
            "edge" => 7,
            "detection" => 12,
            "xds" => 21,
            _ => 20,
        })
    }

    fn includes(&self, part: &str) -> bool {
        self.parts.is_empty() || self.parts.iter().any(|wanted| wanted == part)
    }
}

/// Runs a benchmark and reports its rows. Returns true if every target was met.
pub(crate) async fn bench(options: BenchOptions) -> Result<bool> {
    let (outlive, kubernetes) = (options.name == "outlive", options.name == "kubernetes");
    ensure!(options.failure_mode.is_none() || outlive, "`--failure-mode` only applies to `bench outlive`");
    ensure!(options.scale_down == 1 || kubernetes, "`--scale-down` only applies to `bench kubernetes`");
    ensure!(!options.tls || options.name == "failover", "`--tls` only applies to `bench failover`");
    ensure!(options.baseline.is_none() || options.name == "xds", "`--baseline` only applies to `bench xds`");
    let has_scale_flags = options.endpoints.is_some() || options.go_peer.is_some();
    ensure!(!has_scale_flags || options.name == "scale", "`--endpoints` and `--go-peer` only apply to `bench scale`");
    let is_chaos = options.name == "chaos";
    ensure!(!options.chaos.are_set() || is_chaos, "`--engine` and `--kind` only apply to `bench chaos`");
    let is_timed = is_chaos || options.name == "soak";
    ensure!(options.chaos.duration.is_none() || is_timed, "`--duration` only applies to `bench chaos` and `soak`");
    let is_readiness = options.name == "readiness";
    let is_seeded = is_timed || is_readiness || options.name == "everyday";
    ensure!(
        options.chaos.seed.is_none() || is_seeded,
        "`--seed` only applies to `bench chaos`, `soak`, `readiness` and `everyday`"
    );
    ensure!(options.report_times.is_none() || is_readiness, "`--report-times` only applies to `bench readiness`");
    ensure!(options.runs.is_none() || !is_readiness, "`--runs` does not apply to `bench readiness`: use `--seed`");
    let readiness_parts = readiness::parts();
    let everyday_parts = everyday::parts();
    let everyday_parts: Vec<&str> = everyday_parts.iter().map(String::as_str).collect();
    ensure!(
        options.runs.is_none() || !is_timed,
        "`--runs` does not apply to `bench {}`: use `--duration`",
        options.name
    );
    for part in &options.parts {
        let known: &[&str] = match options.name.as_str() {
            "outlive" => &outlive::PARTS,
            "promotion" => &promotion::PARTS,
            "kubernetes" => &kubernetes::ROWS,
            "batch" => &batch::ROWS,
            "edge" => &edge::PARTS,
            "xds" => &xds::PARTS,
            "scale" => &scale::ROWS,
            "cells" => &cells::PARTS,
            "dns" => &dns::ROWS,
            "readiness" => &readiness_parts,
            "everyday" => &everyday_parts,
            other => bail!("`--only` does not apply to `bench {other}`"),
        };
        ensure!(known.contains(&part.as_str()), "unknown section `{part}`; expected one of: {}", known.join(", "));
    }
    if options.name == "detection" {
        return detection::bench(&options).await;
    }
    let is_resized = options.endpoints.is_some_and(|count| count != scale::ENDPOINTS);
    let mut targets = if is_resized { BTreeMap::new() } else { read_targets(&options.targets, &options.name)? };
    if options.name == "soak" {
        targets.retain(|id, _| soak::is_judged(id, &options));
    }
    let mut runner = BenchRunner::new(&options);
    let measured = match options.name.as_str() {
        "failover" => {
            let deployment = DeploymentOptions {
                baseline: true,
                subscribers: SUBSCRIBERS,
                fast_recovery: true,
                tls: options.tls,
                ..DeploymentOptions::default()
            };
            measure(&runner.repeat(&deployment, &scenarios::outages(), options.runs()).await?)
        }
        "stories" => {
            let selected =
                scenarios::all(false).into_iter().filter(|s| BENCH_SCENARIOS.contains(&s.name)).collect::<Vec<_>>();
            measure_scenarios(&runner.repeat(&DeploymentOptions::default(), &selected, options.runs()).await?)
        }
        "everyday" => everyday::run(&mut runner, &options).await?,
        "latency" => latency::run(&mut runner, &options).await?,
        "outlive" => outlive::run(&mut runner, &options).await?,
        "promotion" => promotion::run(&mut runner, &options).await?,
        "mysql" => mysql::run(&mut runner, &options).await?,
        "chaos" => chaos::run(&mut runner, &options).await?,
        "kubernetes" => kubernetes::run(&mut runner, &options).await?,
        "batch" => Box::pin(batch::run(&mut runner, &options)).await?,
        "edge" => edge::run(&mut runner, &options).await?,
        "xds" => xds::run(&mut runner, &options).await?,
        "scale" => scale::run(&mut runner, &options).await?,
        "soak" => Box::pin(soak::run(&mut runner, &options)).await?,
        "cells" => cells::run(&mut runner, &options).await?,
        "dns" => dns::run(&mut runner, &options).await?,
        "readiness" => readiness::run(&mut runner, &options).await?,
        other => bail!("unknown benchmark `{other}`; `tidegate-stage bench --help` lists the names"),
    };
    let machine = runner.machine.clone().context("no runs were requested")?;
    let bench = BenchJson { bench: options.name.clone(), machine, rows: check_targets(measured, &targets) };
    Ok(report(&bench, &options, &runner.timeline)? && runner.invariants_held)
}

/// Prints the rows and writes the JSON file, if one was requested. Returns true if every target was met.
fn report(bench: &BenchJson, options: &BenchOptions, timeline: &Timeline) -> Result<bool> {
    timeline.always(&table(bench));
    for row in &bench.rows {
        if let Some(method) = &row.method {
            timeline.always(&format!(" {}: {method}", row.id));
        }
    }
    tidegate_harness::raw::write_json(options.json.as_deref(), bench)?;
    Ok(bench.rows.iter().all(|row| row.met != Some(false)))
}

/// Runs scenarios repeatedly and summarises each run's raw files.
struct BenchRunner {
    timeline: Timeline,
    /// Removed at the end, unless the files are to be kept.
    temp_dir: PathBuf,
    base: PathBuf,
    keep: bool,
    runs: u32,
    machine: Option<BenchHost>,
    /// No invariant was violated.
    invariants_held: bool,
}

impl BenchRunner {
    fn new(options: &BenchOptions) -> Self {
        let temp_dir = tidegate_harness::ledger::home().join(format!("bench-{}", std::process::id()));
        Self {
            timeline: Timeline::new(true),
            base: options.runs_dir.clone().unwrap_or_else(|| temp_dir.clone()),
            temp_dir,
            keep: options.runs_dir.is_some(),
            runs: 0,
            machine: None,
            invariants_held: true,
        }
    }

    /// Restarts this program in a network namespace of its own, after running the shell command `setup` there.
    fn isolate(&mut self, options: &BenchOptions, setup: &str) -> Result<()> {
        ensure!(options.runs() > 0, "--runs must be at least 1");
        if std::env::var_os(ISOLATED).is_some() {
            self.machine = Some(host_info(load_average(), "loopback, in a network namespace"));
            return Ok(());
        }
        let name = &options.name;
        ensure!(nix::unistd::geteuid().is_root(), "`bench {name}` needs root: it runs in its own network namespace");
        let script = format!("ulimit -n $(ulimit -Hn) && ip link set lo up && {setup} && exec \"$@\"");
        let mut command = std::process::Command::new("unshare");
        command.args(["--net", "sh", "-c", &script, "-"]).arg(std::env::current_exe()?);
        Err(command.args(std::env::args_os().skip(1)).env(ISOLATED, "1").exec()).context("cannot run unshare")
    }

    async fn repeat(
        &mut self,
        deployment: &DeploymentOptions,
        selected: &[DemoScenario],
        runs: u32,
    ) -> Result<Vec<ScenarioRow>> {
        let mut rows = Vec::new();
        for n in 0..runs {
            self.timeline.always(&format!("run {} of {runs}", n + 1));
            rows.extend(self.run_once(deployment, selected).await?);
        }
        Ok(rows)
    }

    /// Starts a deployment, runs all scenarios on it once, and returns their rows.
    async fn run_once(
        &mut self,
        deployment: &DeploymentOptions,
        selected: &[DemoScenario],
    ) -> Result<Vec<ScenarioRow>> {
        let dir = self.base.join(format!("run-{:02}", self.runs));
        self.runs += 1;
        let load = load_average();
        let deployment = DeploymentOptions { runs: dir.clone(), ..deployment.clone() };
        let deployment = TestDeployment::open(deployment, &self.timeline).await?;
        ensure!(deployment.envoy.is_some(), "Envoy not found: run `cargo xtask setup` or set TIDEGATE_ENVOY");
        self.machine.get_or_insert_with(|| host_info(load, deployment.network.name()));
        ScenarioRunner::run_all(deployment, selected, &self.timeline).await?.close().await;
        let found = RunRecords::read(&dir)?.summarise();
        let inconsistencies = found.inconsistencies.join("; ");
        ensure!(inconsistencies.is_empty(), "the run's files are inconsistent: {inconsistencies}");
        for row in &found.scenarios {
            ensure!(row.skipped.is_none(), "{} cannot run on this host, so nothing was measured", row.name);
            for violation in row.violations.iter().chain(&tidegate_harness::demo::starved_line(row)) {
                self.invariants_held = false;
                self.timeline.log(Icon::Failed, &format!("{}: {violation}", row.name));
            }
        }
        if !self.keep {
            // Twenty runs produce gigabytes of raw files, so keep only the summaries.
            let _ = std::fs::remove_dir_all(&dir);
        }
        Ok(found.scenarios)
    }
}

impl Drop for BenchRunner {
    fn drop(&mut self) {
        let _ = std::fs::remove_dir_all(&self.temp_dir);
    }
}

/// Aggregates scenario results into benchmark rows, without targets.
fn measure(rows: &[ScenarioRow]) -> Vec<BenchRow> {
    let mut out = Vec::new();
    let mut seen = BTreeSet::new();
    let names = rows.iter().filter(|row| row.skipped.is_none()).map(|row| &row.name).filter(|name| seen.insert(*name));
    for name in names {
        let runs: Vec<&ScenarioRow> = rows.iter().filter(|r| r.name == *name && r.skipped.is_none()).collect();
        out.push(worst(name, "fault_to_verdict_ms", &runs, |m| m.fault_to_verdict_ms));
        out.push(worst(name, "fault_to_all_acked_ms", &runs, |m| m.fault_to_all_acked_ms));
        let share = runs.iter().map(|r| percent(r.measures.failed_get_10s, r.measures.get_10s));
        out.push(row(format!("{name}.failed_get_share.max"), share.collect(), "%", None));
        let share = runs.iter().map(|r| percent(r.measures.over_200ms_get_10s, r.measures.get_10s));
        out.push(row(format!("{name}.over_200ms_get_share.max"), share.collect(), "%", None));
        let compare = |metric, get: CountAndTotal| compare_with_baseline(name, metric, &runs, get);
        out.push(compare("failed_get_share.sum", |p| (p.failed_get_10s, p.answerable_get_10s)));
        out.push(compare("over_200ms_get_share.sum", |p| (p.over_200ms_get_10s, p.answerable_get_10s)));
        out.push(compare("reached_dead_before_ack_share.sum", |p| (p.reached_dead_before_ack, p.answerable)));
        let shed = runs.iter().map(|r| r.measures.shed as f64);
        out.push(row(format!("{name}.shed.max"), shed.collect(), "requests", None));
        let after = runs.iter().map(|r| r.measures.reached_dead_after_ack as f64);
        out.push(row(format!("{name}.reached_dead_after_ack.max"), after.collect(), "tries", None));
    }
    for (id, get) in [
        ("double_posts.sum", (|m| m.double_posts) as fn(&Measures) -> u64),
        ("forbidden_requests.sum", |m| m.forbidden_requests),
    ] {
        let mut r = row(id.to_owned(), rows.iter().map(|r| get(&r.measures) as f64).collect(), "requests", None);
        r.value = rows.iter().map(|r| get(&r.measures)).sum::<u64>() as f64;
        out.push(r);
    }
    out
}

/// Rows of `bench stories`.
fn measure_scenarios(rows: &[ScenarioRow]) -> Vec<BenchRow> {
    let runs_of = |name: &str| rows.iter().filter(|r| r.name == name).map(|r| r.measures.clone()).collect::<Vec<_>>();
    let max_row = |id: &str, unit: &str, samples: Vec<f64>| row(id.to_owned(), samples, unit, None);
    let count = |m: &[Measures], get: fn(&Measures) -> u64| m.iter().map(|m| get(m) as f64).collect::<Vec<_>>();
    let failed = |m: &Measures| m.failed_get + m.failed_post;
    let shares = |runs: &[Measures], get: fn(&Measures) -> f64| runs.iter().map(get).collect::<Vec<_>>();
    let (drain, reload) = (runs_of("operator-drain"), runs_of("forbidden-cheapest"));
    let (two, dead) = (runs_of("two-providers"), runs_of("control-plane-death"));
    let both_dead = shares(&dead, |m| failed_share(&m.server_dead_and_fault));
    let mut out = vec![
        max_row("operator-drain.failed.max", "requests", count(&drain, failed)),
        max_row("operator-drain.reached_drained.max", "requests", count(&drain, |m| m.reached_drained)),
        max_row("config-reload.failed.max", "requests", count(&reload, failed)),
        max_row("config-reload.forbidden.max", "requests", count(&reload, |m| m.forbidden_requests)),
        max_row("two-providers.failed_share.max", "%", shares(&two, |m| percent(m.failed_10s, m.requests_10s))),
        max_row("two-providers.failed_high_get.max", "requests", count(&two, |m| m.failed_high_get + m.shed_high)),
        max_row("two-providers.failed_high_post.max", "requests", count(&two, |m| m.failed_high_post)),
        max_row("two-providers.failed_high_after_ack.max", "requests", count(&two, |m| m.failed_high_after_ack)),
        max_row("two-providers.over_limit_ms.max", "ms", count(&two, |m| m.over_limit_ms)),
        max_row("server-dead.failed_share.max", "%", shares(&dead, |m| failed_share(&m.server_dead_alone))),
        max_row("server-and-provider-dead.failed_share.max", "%", both_dead),
        max_row("server-and-provider-dead.forbidden.max", "requests", count(&dead, |m| m.forbidden_requests)),
        max_row("server-back.empty_or_older.max", "responses", count(&dead, |m| m.empty_or_older)),
    ];
    for name in ["gray", "shallow-check"] {
        out.extend(measure_degraded(name, &runs_of(name)));
    }
    out
}

/// The percentage of requests that failed, or 100 if they were not counted.
fn failed_share(count: &Option<ProxyCount>) -> f64 {
    count.as_ref().map_or(100.0, |count| percent(count.failed, count.requests))
}

/// Rows for a degraded region that passes health checks. A missing value counts as infinite.
fn measure_degraded(name: &str, runs: &[Measures]) -> Vec<BenchRow> {
    let max_row = |metric: &str, unit: &str, get: &dyn Fn(&DegradedMeasures) -> Option<f64>| {
        let value = |m: &Measures| m.degraded.as_ref().and_then(get).unwrap_or(f64::from(u32::MAX));
        row(format!("{name}.{metric}.max"), runs.iter().map(value).collect(), unit, None)
    };
    vec![
        max_row("weight_falls_ms", "ms", &|a| a.weight_falls_ms.map(|ms| ms as f64)),
        max_row("weight_gone_ms", "ms", &|a| a.weight_gone_ms.map(|ms| ms as f64)),
        max_row("reached_after_15s", "requests", &|a| Some(a.reached_after_15s as f64)),
        max_row("failed_get_share", "%", &|a| Some(percent(a.failed_get, a.get))),
        max_row("failed_post_share", "%", &|a| Some(percent(a.failed_post, a.post))),
        max_row("back_after_repair_ms", "ms", &|a| a.back_after_repair_ms.map(|ms| ms as f64)),
        max_row("falls_after_repair", "times", &|a| Some(a.falls_after_repair as f64)),
    ]
}

/// Maximum over all runs. A missing value counts as infinite.
fn worst(name: &str, metric: &str, runs: &[&ScenarioRow], get: impl Fn(&Measures) -> Option<i64>) -> BenchRow {
    let samples = runs.iter().map(|r| get(&r.measures).map_or(f64::from(u32::MAX), |v| v as f64)).collect();
    row(format!("{name}.{metric}.max"), samples, "ms", None)
}

/// Selects a count of requests, and the total that it is a share of.
type CountAndTotal = fn(&ProxyCount) -> (u64, u64);

/// Compares [`COMPARABLE_PROXIES`] with the baseline over all runs, each as a percentage of the requests it received
/// and was permitted to serve.
fn compare_with_baseline(name: &str, metric: &str, runs: &[&ScenarioRow], get: CountAndTotal) -> BenchRow {
    let add = |a: (u64, u64), b: (u64, u64)| (a.0 + b.0, a.1 + b.1);
    let ours = runs.iter().flat_map(|run| COMPARABLE_PROXIES.map(|proxy| run.measures.by_proxy.get(proxy)));
    let ours = ours.flatten().map(get).fold((0, 0), add);
    let baseline = runs.iter().filter_map(|run| run.baseline.as_ref()?.by_proxy.get(BASELINE_PROXY));
    let baseline = baseline.map(get).fold((0, 0), add);
    let peer = (baseline.1 > 0).then(|| percent(baseline.0, baseline.1));
    row(format!("{name}.{metric}"), vec![percent(ours.0, ours.1)], "%", peer).with_samples(runs.len())
}

/// A row whose value is the largest sample. `peer` is the value of the baseline Envoy, which rows call `E-t`.
fn row(id: String, mut samples: Vec<f64>, unit: &str, peer: Option<f64>) -> BenchRow {
    samples.sort_by(f64::total_cmp);
    let at = |q: f64| samples.get(((samples.len() as f64 * q).ceil() as usize).saturating_sub(1)).copied();
    let value = samples.last().copied().unwrap_or(0.0);
    BenchRow {
        id,
        value,
        unit: unit.to_owned(),
        peer: peer.map(|_| "E-t".to_owned()),
        peer_value: peer,
        ratio: peer.filter(|p| *p > 0.0).map(|p| value / p),
        samples: samples.len() as u64,
        p50: if samples.len() > 1 { at(0.5) } else { None },
        p99: if samples.len() > 1 { at(0.99) } else { None },
        ..BenchRow::default()
    }
}

fn percent(part: u64, whole: u64) -> f64 {
    if whole == 0 { 0.0 } else { part as f64 * 100.0 / whole as f64 }
}

/// Checks rows against their targets. A target is an upper bound, or a multiple of the peer's value (`ID.times_peer`)
/// plus an allowance (`ID.plus`). `ID.at_least` is a lower bound.
fn check_targets(mut rows: Vec<BenchRow>, targets: &BTreeMap<String, f64>) -> Vec<BenchRow> {
    for r in &mut rows {
        // `*.fault_to_verdict_ms.max` applies to every scenario.
        let general = r.id.split_once('.').map(|(_, rest)| format!("*.{rest}")).unwrap_or_default();
        let find = |suffix: &str| {
            targets.get(&format!("{}{suffix}", r.id)).or_else(|| targets.get(&format!("{general}{suffix}"))).copied()
        };
        if let Some(minimum) = find(".at_least") {
            r.target = Some(minimum);
            r.met = Some(r.value >= minimum && r.samples > 0);
            continue;
        }
        let factor = find(".times_peer");
        r.target = match (factor, r.peer_value) {
            (Some(f), Some(peer)) => Some(peer * f + find(".plus").unwrap_or(0.0)),
            (Some(_), None) => None,
            (None, _) => find(""),
        };
        // A relative target without a peer value counts as missed.
        r.met = match (factor, r.target) {
            (_, Some(target)) => Some(r.value <= target && r.samples > 0),
            (Some(_), None) => Some(false),
            (None, None) => None,
        };
    }
    rows
}

/// Reads one table from a TOML file of plain numbers: `[section]` and `"key" = 1.5`.
fn read_targets(path: &Path, section: &str) -> Result<BTreeMap<String, f64>> {
    let text = std::fs::read_to_string(path).with_context(|| path.display().to_string())?;
    let mut out = BTreeMap::new();
    let mut in_section = false;
    for (n, line) in text.lines().enumerate() {
        let line = line.split('#').next().unwrap_or("").trim();
        if let Some(name) = line.strip_prefix('[').and_then(|l| l.strip_suffix(']')) {
            in_section = name.trim().trim_matches('"') == section;
        } else if in_section && !line.is_empty() {
            let bad = || anyhow::anyhow!("{} line {}: `{line}` is not `\"key\" = number`", path.display(), n + 1);
            let (key, value) = line.split_once('=').ok_or_else(bad)?;
            let value = value.trim().replace('_', "").parse().map_err(|_| bad())?;
            out.insert(key.trim().trim_matches('"').to_owned(), value);
        }
    }
    Ok(out)
}

fn load_average() -> f64 {
    let text = std::fs::read_to_string("/proc/loadavg").unwrap_or_default();
    text.split_whitespace().next().and_then(|w| w.parse().ok()).unwrap_or(0.0)
}

/// CPU steal time (`steal` in `/proc/stat`, see proc(5)). Measurements taken while it is high understate performance.
struct StealTime([f64; 2]);
impl StealTime {
    fn since_now() -> Self {
        Self(Self::read())
    }
    /// Returns stolen and total ticks.
    fn read() -> [f64; 2] {
        let text = std::fs::read_to_string("/proc/stat").unwrap_or_default();
        let all: Vec<f64> = text.lines().next().unwrap_or("").split_whitespace().skip(1).flat_map(str::parse).collect();
        // The last two fields count guest time, which is already included in the first two.
        [all.get(7).copied().unwrap_or(0.0), all.iter().take(8).sum()]
    }
    fn percent(&self) -> f64 {
        let ([stolen, all], [was_stolen, was_all]) = (Self::read(), self.0);
        (stolen - was_stolen) / (all - was_all).max(1.0) * 100.0
    }
}

fn host_info(load: f64, network: &str) -> BenchHost {
    let cpu = std::fs::read_to_string("/proc/cpuinfo").unwrap_or_default();
    let model = cpu.lines().find_map(|l| l.strip_prefix("model name")).and_then(|l| l.split_once(':'));
    BenchHost {
        cores: std::thread::available_parallelism().map_or(0, |n| n.get() as u64),
        kernel: std::fs::read_to_string("/proc/sys/kernel/osrelease").unwrap_or_default().trim().to_owned(),
        cpu: model.map(|m| m.1.trim().to_owned()).unwrap_or_default(),
        load,
        network: network.to_owned(),
        profile: if cfg!(debug_assertions) { "debug" } else { "release" }.to_owned(),
    }
}

fn table(bench: &BenchJson) -> String {
    let mut table = plain_table(["row", "value", "p50", "p99", "target", "met", "peer", "ratio", "samples"]);
    let number = |v: Option<f64>| v.map_or_else(|| "-".to_owned(), |v| format!("{v:.3}"));
    for r in &bench.rows {
        table.add_row(vec![
            r.id.clone(),
            format!("{:.3} {}", r.value, r.unit),
            number(r.p50),
            number(r.p99),
            number(r.target),
            r.met.map_or("-", |m| if m { "yes" } else { "NO" }).to_owned(),
            number(r.peer_value),
            number(r.ratio),
            r.samples.to_string(),
        ]);
    }
    table.to_string()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn scenario_row(verdict: i64, failed: u64, baseline_failed: u64) -> ScenarioRow {
        let m = |failed| {
            let count = ProxyCount { answerable_get_10s: 1_600, failed_get_10s: failed, ..ProxyCount::default() };
            Measures {
                fault_to_verdict_ms: Some(verdict),
                requests: 2_000,
                get_10s: 1_600,
                failed_get_10s: failed,
                by_proxy: [("edge", count.clone()), (BASELINE_PROXY, count)].map(|(n, c)| (n.to_owned(), c)).into(),
                ..Measures::default()
            }
        };
        let (measures, baseline) = (m(failed), Some(m(baseline_failed)));
        ScenarioRow { name: "provider-hung".into(), measures, baseline, ..Default::default() }
    }

    #[test]
    fn checks_absolute_and_relative_targets() {
        let dir = tempfile::tempdir().expect("dir");
        let path = dir.path().join("targets.toml");
        let text = "[other]\nx = 1\n[failover] # ours\n\"*.fault_to_verdict_ms.max\" = 3_000\n\
                    \"*.failed_get_share.sum.times_peer\" = 1.0\n\"*.failed_get_share.sum.plus\" = 0.02\n";
        std::fs::write(&path, text).expect("write");
        let targets = read_targets(&path, "failover").expect("targets");
        let rows = check_targets(measure(&[scenario_row(1_500, 0, 1), scenario_row(2_900, 1, 0)]), &targets);
        let find = |id: &str| rows.iter().find(|r| r.id == id).expect(id);
        let verdict = find("provider-hung.fault_to_verdict_ms.max");
        assert_eq!((verdict.value, verdict.p50, verdict.met, verdict.samples), (2_900.0, Some(1_500.0), Some(true), 2));
        assert_eq!(find("provider-hung.failed_get_share.sum").met, Some(true));
        let worse = check_targets(measure(&[scenario_row(3_100, 4, 0)]), &targets);
        let met = |id: &str| worse.iter().find(|r| r.id == id).expect(id).met;
        assert_eq!(met("provider-hung.fault_to_verdict_ms.max"), Some(false));
        assert_eq!(met("provider-hung.failed_get_share.sum"), Some(false));
        assert!(read_targets(&path, "other").is_ok_and(|t| t.len() == 1));
    }
    #[test]
    fn a_lower_bound_is_met_from_its_value_on() {
        let targets = BTreeMap::from([("share.at_least".to_owned(), 90.0)]);
        for (value, is_met) in [(89.9, false), (90.0, true), (100.0, true)] {
            let rows = check_targets(vec![row("share".to_owned(), vec![value], "%", None)], &targets);
            assert_eq!(rows[0].met, Some(is_met), "{value}");
        }
    }
    #[test]
    fn a_target_without_a_peer_is_not_met() {
        let mut alone = scenario_row(1_000, 0, 0);
        alone.baseline = None;
        let targets = BTreeMap::from([("*.failed_get_share.sum.times_peer".to_owned(), 1.0)]);
        let rows = check_targets(measure(&[alone]), &targets);
        let sum = rows.iter().find(|r| r.id == "provider-hung.failed_get_share.sum").expect("row");
        assert_eq!((sum.met, sum.target), (Some(false), None));
    }
    #[test]
    fn a_run_without_a_verdict_fails_its_target() {
        let mut without = scenario_row(0, 0, 0);
        without.measures.fault_to_verdict_ms = None;
        let targets = BTreeMap::from([("*.fault_to_verdict_ms.max".to_owned(), 3_000.0)]);
        let rows = check_targets(measure(&[scenario_row(1_000, 0, 0), without]), &targets);
        assert_eq!(rows[0].met, Some(false));
    }
}
