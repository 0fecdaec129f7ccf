//! Runs the benchmarks and checks their rows against targets, using only what `summary` counted.
//!
//! - `failover`: the four outages, repeated, alongside the baseline Envoy.
//! - `stories`: the effect on requests of operator actions and of a server failure.
//! - `outlive`: an outage of the provider that hosts the leader.
//! - `detection`: time to detect a killed gossip member.
//! - `promotion`: database faults, compared with Patroni.

mod detection;
mod kubernetes;
mod outlive;
mod promotion;

use crate::backend::BASELINE_PROXY;
use crate::deployment::{DeploymentOptions, TestDeployment};
use crate::fleet_dir;
use crate::runner::ScenarioRunner;
use crate::scenarios::{self, DemoScenario, FailureMode};
use crate::schema::{BenchHost, BenchJson, BenchRow, DegradedMeasures, Measures, ProxyCount, ScenarioRow};
use crate::summary::RunRecords;
use crate::timeline::{Icon, Timeline};
use crate::topology::ControlPlane;
use std::collections::BTreeMap;
use std::path::{Path, PathBuf};

/// Number of synthetic subscribers in addition to the proxies.
const SUBSCRIBERS: usize = 200;

/// Proxies that share the baseline's location and traffic classes, so that the comparison is fair.
const COMPARABLE_PROXIES: [&str; 2] = ["envoy", "edge"];
/// Scenarios of `bench stories`: drain and restore, configuration reloads, degraded regions that pass health checks,
/// two simultaneous provider outages, and a server failure.
const BENCH_SCENARIOS: [&str; 6] =
    ["operator-drain", "forbidden-cheapest", "gray", "shallow-check", "two-providers", "control-plane-death"];

#[derive(Debug, Clone)]
pub(crate) struct BenchOptions {
    /// `failover`, `stories`, `outlive`, `promotion`, `detection` or `kubernetes`.
    pub name: String,
    /// Runs per scenario.
    pub runs: u32,
    /// Output file for the rows.
    pub json: Option<PathBuf>,
    /// File of targets.
    pub targets: PathBuf,
    /// Output directory for plots, if the benchmark draws any.
    pub plots: Option<PathBuf>,
    /// Directory in which to keep every run's raw files. If unset, they are removed once summarised.
    pub keep: Option<PathBuf>,
    /// Parts of `outlive`, `promotion` or `kubernetes` to run. Empty means all.
    pub parts: Vec<String>,
    /// Provider failure mode in `outlive`. If unset, rotates through all four.
    pub failure_mode: Option<FailureMode>,
    /// Divisor of every size in `kubernetes`.
    pub scale_down: u32,
}

/// Runs a benchmark and reports its rows. Returns true if every target was met.
pub(crate) async fn bench(options: BenchOptions) -> anyhow::Result<bool> {
    anyhow::ensure!(
        options.failure_mode.is_none() || options.name == "outlive",
        "`--failure-mode` only applies to `bench outlive`"
    );
    let kubernetes = options.name == "kubernetes";
    anyhow::ensure!(options.scale_down == 1 || kubernetes, "`--scale-down` only applies to `bench kubernetes`");
    for part in &options.parts {
        let known: &[&str] = match options.name.as_str() {
            "outlive" => &outlive::PARTS,
            "promotion" => &promotion::PARTS,
            "kubernetes" => &kubernetes::ROWS,
            _ => anyhow::bail!("`--only` only applies to `bench outlive`, `bench promotion` and `bench kubernetes`"),
        };
        anyhow::ensure!(known.contains(&part.as_str()), "unknown part `{part}`; expected one of: {}", known.join(", "));
    }
    if options.name == "detection" {
        return detection::bench(&options).await;
    }
    let targets = read_targets(&options.targets, &options.name)?;
    let mut runner = BenchRunner::new(&options);
    let measured = match options.name.as_str() {
        "failover" => {
            let deployment = DeploymentOptions {
                baseline: true,
                subscribers: SUBSCRIBERS,
                fast_recovery: true,
                ..default_options()
            };
            measure(&runner.repeat(&deployment, &scenarios::outages(), options.runs).await?)
        }
        "stories" => {
            let selected =
                scenarios::all(false).into_iter().filter(|s| BENCH_SCENARIOS.contains(&s.name)).collect::<Vec<_>>();
            measure_scenarios(&runner.repeat(&default_options(), &selected, options.runs).await?)
        }
        "outlive" => outlive::run(&mut runner, &options).await?,
        "promotion" => promotion::run(&mut runner, &options).await?,
        "kubernetes" => kubernetes::run(&mut runner, &options).await?,
        other => {
            anyhow::bail!(
                "unknown benchmark `{other}`; expected `failover`, `stories`, `outlive`, `promotion`, `detection` or `kubernetes`"
            )
        }
    };
    let machine = runner.machine.clone().ok_or_else(|| anyhow::anyhow!("no runs were requested"))?;
    let bench = BenchJson { bench: options.name.clone(), machine, rows: check_targets(measured, &targets) };
    runner.timeline.always(&table(&bench));
    if let Some(path) = &options.json {
        std::fs::write(path, serde_json::to_string_pretty(&bench)? + "\n")?;
    }
    Ok(bench.rows.iter().all(|r| r.met != Some(false)) && runner.invariants_held)
}

/// Default deployment options for benchmarks.
fn default_options() -> DeploymentOptions {
    DeploymentOptions {
        runs: PathBuf::new(),
        loopback: false,
        control: true,
        servers: ControlPlane::Single,
        baseline: false,
        edges: true,
        subscribers: 2,
        same_first_server: false,
        rate: ControlPlane::Single.rate(),
        links: None,
        fast_recovery: false,
    }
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
        let temp_dir = crate::ledger::home().join(format!("bench-{}", std::process::id()));
        Self {
            timeline: Timeline::new(true),
            base: options.keep.clone().unwrap_or_else(|| temp_dir.clone()),
            temp_dir,
            keep: options.keep.is_some(),
            runs: 0,
            machine: None,
            invariants_held: true,
        }
    }

    async fn repeat(
        &mut self,
        deployment: &DeploymentOptions,
        selected: &[DemoScenario],
        runs: u32,
    ) -> anyhow::Result<Vec<ScenarioRow>> {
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
    ) -> anyhow::Result<Vec<ScenarioRow>> {
        let dir = self.base.join(format!("run-{:02}", self.runs));
        self.runs += 1;
        let load = load_average();
        let deployment = DeploymentOptions { runs: dir.clone(), ..deployment.clone() };
        let mut deployment = TestDeployment::open(deployment, fleet_dir::example()?, &self.timeline).await?;
        anyhow::ensure!(deployment.envoy.is_some(), "Envoy not found: run `cargo xtask setup` or set TIDEGATE_ENVOY");
        deployment.write_metadata(&selected.iter().map(|s| s.name).collect::<Vec<_>>())?;
        self.machine.get_or_insert_with(|| host_info(load, deployment.network.name()));
        let mut runner = ScenarioRunner::new(deployment, &self.timeline).await?;
        for scenario in selected {
            runner.run(scenario).await;
        }
        runner.deployment.close().await;
        let found = RunRecords::read(&dir)?.summarise();
        anyhow::ensure!(
            found.inconsistencies.is_empty(),
            "the run's files are inconsistent: {}",
            found.inconsistencies.join("; ")
        );
        for row in &found.scenarios {
            anyhow::ensure!(row.skipped.is_none(), "{} cannot run on this host, so nothing was measured", row.name);
            for violation in &row.violations {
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
    let mut names: Vec<&str> = Vec::new();
    for row in rows.iter().filter(|r| r.skipped.is_none()) {
        if !names.contains(&row.name.as_str()) {
            names.push(&row.name);
        }
    }
    for name in &names {
        let of: Vec<&ScenarioRow> = rows.iter().filter(|r| r.name == *name && r.skipped.is_none()).collect();
        out.push(worst(name, "fault_to_verdict_ms", &of, |m| m.fault_to_verdict_ms));
        out.push(worst(name, "fault_to_all_acked_ms", &of, |m| m.fault_to_all_acked_ms));
        let share = of.iter().map(|r| percent(r.measures.failed_get_10s, r.measures.get_10s));
        out.push(row(format!("{name}.failed_get_share.max"), share.collect(), "%", None));
        let share = of.iter().map(|r| percent(r.measures.over_200ms_get_10s, r.measures.get_10s));
        out.push(row(format!("{name}.over_200ms_get_share.max"), share.collect(), "%", None));
        out.push(compare_with_baseline(name, "failed_get_share.sum", &of, |p| {
            (p.failed_get_10s, p.answerable_get_10s)
        }));
        out.push(compare_with_baseline(name, "over_200ms_get_share.sum", &of, |p| {
            (p.over_200ms_get_10s, p.answerable_get_10s)
        }));
        out.push(compare_with_baseline(name, "reached_dead_before_ack_share.sum", &of, |p| {
            (p.reached_dead_before_ack, p.answerable)
        }));
        let shed = of.iter().map(|r| r.measures.shed as f64);
        out.push(row(format!("{name}.shed.max"), shed.collect(), "requests", None));
        let after = of.iter().map(|r| r.measures.reached_dead_after_ack as f64);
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
    let of = |name: &str| rows.iter().filter(|r| r.name == name).map(|r| r.measures.clone()).collect::<Vec<_>>();
    let max_row = |id: &str, unit: &str, samples: Vec<f64>| row(id.to_owned(), samples, unit, None);
    let count = |m: &[Measures], get: fn(&Measures) -> u64| m.iter().map(|m| get(m) as f64).collect::<Vec<_>>();
    let failed = |m: &Measures| m.failed_get + m.failed_post;
    let share = |part: &Option<ProxyCount>| part.as_ref().map_or(100.0, |p| percent(p.failed, p.requests));
    let (drain, reload) = (of("operator-drain"), of("forbidden-cheapest"));
    let (two, dead) = (of("two-providers"), of("control-plane-death"));
    let mut out = vec![
        max_row("operator-drain.failed.max", "requests", count(&drain, failed)),
        max_row("operator-drain.reached_drained.max", "requests", count(&drain, |m| m.reached_drained)),
        max_row("config-reload.failed.max", "requests", count(&reload, failed)),
        max_row("config-reload.forbidden.max", "requests", count(&reload, |m| m.forbidden_requests)),
        max_row(
            "two-providers.failed_share.max",
            "%",
            two.iter().map(|m| percent(m.failed_10s, m.requests_10s)).collect(),
        ),
        max_row("two-providers.failed_high_get.max", "requests", count(&two, |m| m.failed_high_get + m.shed_high)),
        max_row("two-providers.failed_high_post.max", "requests", count(&two, |m| m.failed_high_post)),
        max_row("two-providers.failed_high_after_ack.max", "requests", count(&two, |m| m.failed_high_after_ack)),
        max_row("two-providers.over_limit_ms.max", "ms", count(&two, |m| m.over_limit_ms)),
        max_row("server-dead.failed_share.max", "%", dead.iter().map(|m| share(&m.server_dead_alone)).collect()),
        max_row(
            "server-and-provider-dead.failed_share.max",
            "%",
            dead.iter().map(|m| share(&m.server_dead_and_fault)).collect(),
        ),
        max_row("server-and-provider-dead.forbidden.max", "requests", count(&dead, |m| m.forbidden_requests)),
        max_row("server-back.empty_or_older.max", "responses", count(&dead, |m| m.empty_or_older)),
    ];
    for name in ["gray", "shallow-check"] {
        out.extend(measure_degraded(name, &of(name)));
    }
    out
}

/// Rows for a degraded region that passes health checks. A missing value counts as infinite.
fn measure_degraded(name: &str, of: &[Measures]) -> Vec<BenchRow> {
    let max_row = |metric: &str, unit: &str, get: &dyn Fn(&DegradedMeasures) -> Option<f64>| {
        let value = |m: &Measures| m.degraded.as_ref().and_then(get).unwrap_or(f64::from(u32::MAX));
        row(format!("{name}.{metric}.max"), of.iter().map(value).collect(), unit, None)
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
fn worst(name: &str, metric: &str, of: &[&ScenarioRow], get: impl Fn(&Measures) -> Option<i64>) -> BenchRow {
    let samples = of.iter().map(|r| get(&r.measures).map_or(f64::from(u32::MAX), |v| v as f64)).collect();
    row(format!("{name}.{metric}.max"), samples, "ms", None)
}

/// Compares the comparable Tidegate proxies with the baseline over all runs, each as a percentage of the requests it
/// received and was permitted to serve.
fn compare_with_baseline(
    name: &str,
    metric: &str,
    of: &[&ScenarioRow],
    get: impl Fn(&ProxyCount) -> (u64, u64),
) -> BenchRow {
    let counts = |m: &Measures, proxies: &[&str]| {
        let found: Vec<(u64, u64)> = proxies.iter().filter_map(|p| m.by_proxy.get(*p)).map(&get).collect();
        found.into_iter().fold((0, 0), |a, b| (a.0 + b.0, a.1 + b.1))
    };
    let all = of.iter().map(|r| counts(&r.measures, &COMPARABLE_PROXIES));
    let temp_dir = all.fold((0, 0), |a, b| (a.0 + b.0, a.1 + b.1));
    let all = of.iter().filter_map(|r| r.baseline.as_ref()).map(|m| counts(m, &[BASELINE_PROXY]));
    let theirs = all.fold((0, 0), |a, b| (a.0 + b.0, a.1 + b.1));
    let peer = (theirs.1 > 0).then(|| percent(theirs.0, theirs.1));
    let mut r = row(format!("{name}.{metric}"), vec![percent(temp_dir.0, temp_dir.1)], "%", peer);
    r.samples = of.len() as u64;
    r
}

fn row(id: String, mut samples: Vec<f64>, unit: &str, peer: Option<f64>) -> BenchRow {
    samples.sort_by(f64::total_cmp);
    let at = |q: f64| samples.get(((samples.len() as f64 * q).ceil() as usize).saturating_sub(1)).copied();
    let value = samples.last().copied().unwrap_or(0.0);
    BenchRow {
        id,
        value,
        unit: unit.to_owned(),
        target: None,
        met: None,
        peer: peer.map(|_| "E-t".to_owned()),
        peer_value: peer,
        ratio: peer.filter(|p| *p > 0.0).map(|p| value / p),
        samples: samples.len() as u64,
        p50: if samples.len() > 1 { at(0.5) } else { None },
        p99: if samples.len() > 1 { at(0.99) } else { None },
    }
}

fn percent(part: u64, whole: u64) -> f64 {
    if whole == 0 { 0.0 } else { part as f64 * 100.0 / whole as f64 }
}

/// Checks rows against their targets. A target is an upper bound, or a multiple of the peer's value (`ID.times_peer`)
/// plus an allowance (`ID.plus`).
fn check_targets(mut rows: Vec<BenchRow>, targets: &BTreeMap<String, f64>) -> Vec<BenchRow> {
    for r in &mut rows {
        // `*.fault_to_verdict_ms.max` applies to every scenario.
        let general = r.id.split_once('.').map(|(_, rest)| format!("*.{rest}")).unwrap_or_default();
        let find = |suffix: &str| {
            targets.get(&format!("{}{suffix}", r.id)).or_else(|| targets.get(&format!("{general}{suffix}"))).copied()
        };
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
fn read_targets(path: &Path, section: &str) -> anyhow::Result<BTreeMap<String, f64>> {
    let text = std::fs::read_to_string(path).map_err(|e| anyhow::anyhow!("{}: {e}", path.display()))?;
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
        // The last two fields, guest time, are already included in the first two.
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
    let mut table = comfy_table::Table::new();
    table.load_style(comfy_table::presets::NOTHING);
    table.set_header(vec!["row", "value", "p50", "p99", "target", "met", "peer", "ratio", "n"]);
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
        ScenarioRow {
            name: "provider-hung".into(),
            measures: m(failed),
            baseline: Some(m(baseline_failed)),
            skipped: None,
            violations: Vec::new(),
        }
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
