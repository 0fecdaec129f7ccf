//! The `demo`, `rehearse` and `verify-run` subcommands: start a deployment, run scenarios, and report the results.

use crate::cost_scenarios;
use crate::databases::scenarios::{DatabaseScenario, outcome};
use crate::deployment::{DeploymentOptions, TestDeployment};
use crate::fleet_dir;
use crate::pod_scenarios::real_pods::{self, PODS_MOVE};
use crate::runner::ScenarioRunner;
use crate::scenarios::{self, DemoScenario, FailureMode};
use crate::schema::{
    CostMeasures, DatabaseMeasures, DegradedMeasures, DemoJson, EvictionMeasures, RolloutMeasures, ScenarioRow,
    ServerMeasures,
};
use crate::summary::{self, RunRecords, SEVERAL_SERVERS_DIR};
use crate::timeline::{Icon, Timeline};
use crate::topology::ControlPlane;
use std::path::{Path, PathBuf};
use tidegate_domain::PicoDollars;

#[derive(Debug, Clone)]
pub(crate) struct DemoOptions {
    pub deployment: DeploymentOptions,
    pub all: bool,
    pub scenarios: Vec<String>,
    /// Failure mode of the provider that hosts the leader.
    pub failure_mode: Option<FailureMode>,
    /// Requests per second per proxy. The default depends on the control plane.
    pub rate: Option<u64>,
    pub stay: bool,
    pub headless: bool,
    pub json: Option<PathBuf>,
    pub keep_runs: bool,
}

/// Whether the scenarios passed. Set once only `--stay` keeps the demo running; Ctrl-C is then a normal exit.
pub(crate) static STAY_RESULT: std::sync::OnceLock<bool> = std::sync::OnceLock::new();

/// The scenarios selected by `options`.
fn selected_scenarios(options: &DemoOptions, network: Option<&str>) -> anyhow::Result<Vec<DemoScenario>> {
    let mut all = scenarios::all(network == Some("loopback"));
    if options.deployment.links.is_some() {
        all.insert(0, scenarios::far());
    }
    if let Some(mode) = options.failure_mode {
        for scenario in all.iter_mut().filter(|s| s.name == scenarios::DEAD_CLOUD) {
            *scenario = scenarios::dead_cloud(mode, true);
        }
    }
    if options.scenarios.is_empty() {
        return Ok(all.into_iter().filter(|s| options.all || s.short).collect());
    }
    let names = all.iter().map(|s| s.name).chain(DatabaseScenario::ALL.map(DatabaseScenario::name));
    let names: Vec<&str> = names.chain(cost_scenarios::NAMES).chain([PODS_MOVE]).collect();
    for requested in &options.scenarios {
        anyhow::ensure!(
            names.contains(&requested.as_str()),
            "unknown scenario `{requested}`; expected one of: {}",
            names.join(", ")
        );
    }
    Ok(all.into_iter().filter(|s| options.scenarios.iter().any(|n| n == s.name)).collect())
}

/// Runs the demo. Returns true if every invariant held.
pub(crate) async fn demo(options: DemoOptions) -> anyhow::Result<bool> {
    let started = crate::clock::now_ns();
    // Reject invalid selections before starting anything.
    let wanted = selected_scenarios(&options, None)?;
    let mut databases = DatabaseScenario::ALL.to_vec();
    let requested =
        |name: &str| options.scenarios.iter().any(|n| n == name) || (options.all && options.scenarios.is_empty());
    databases.retain(|s| requested(s.name()));
    // Each of these runs on its own deployment.
    let separate: Vec<&str> =
        cost_scenarios::NAMES.into_iter().chain([PODS_MOVE]).filter(|name| requested(name)).collect();
    anyhow::ensure!(
        !options.stay || wanted.len() + separate.len() > 0,
        "--stay keeps proxies running, but these scenarios have none"
    );
    ensure_unused(&options.deployment.runs)?;
    let timeline = Timeline::new(options.headless);
    for scenario in &databases {
        scenario.run(&options.deployment.runs, &timeline).await?;
    }
    for name in &separate {
        let runner = match *name {
            PODS_MOVE => real_pods::run(&options.deployment, &timeline).await?,
            _ => Some(cost_scenarios::run(name, &options.deployment, &timeline).await?),
        };
        let Some(runner) = runner else { continue };
        if options.stay && wanted.is_empty() && separate.last() == Some(name) {
            let ok = report(&timeline, &options)?;
            STAY_RESULT.get_or_init(|| ok);
            stay(&runner, &timeline).await;
        }
        runner.close().await;
    }
    if !wanted.is_empty() {
        run_traffic_scenarios(&options, &wanted, &timeline).await?;
    }
    let ok = report(&timeline, &options)?;
    let took = crate::clock::ms_between(started, crate::clock::now_ns()) / 1000;
    timeline.always(&format!("{} scenarios in {took} s", wanted.len() + databases.len() + separate.len()));
    if !options.keep_runs {
        let _ = std::fs::remove_dir_all(&options.deployment.runs);
    }
    Ok(ok)
}

/// Runs the scenarios that use proxies.
async fn run_traffic_scenarios(
    options: &DemoOptions,
    wanted: &[DemoScenario],
    timeline: &Timeline,
) -> anyhow::Result<()> {
    timeline.title("Tidegate", "three clouds, nine regions, real proxies, real load");
    timeline.log(Icon::Note, "demo settings: plaintext between components, and a dwell time of 20 s");
    // Each kind of control plane gets its own deployment.
    let mut planes = vec![ControlPlane::Single, ControlPlane::EachProvider];
    planes.retain(|plane| wanted.iter().any(|s| s.control() == *plane));
    let last = planes.pop().ok_or_else(|| anyhow::anyhow!("no scenario selected"))?;
    for plane in planes.clone() {
        let runner = run_on_deployment(options, plane, options.deployment.runs.clone(), timeline).await?;
        runner.deployment.close().await;
    }
    let runs = if planes.is_empty() {
        options.deployment.runs.clone()
    } else {
        options.deployment.runs.join(SEVERAL_SERVERS_DIR)
    };
    let mut runner = run_on_deployment(options, last, runs, timeline).await?;
    if options.stay {
        // Wait out the longest possible response, so that all raw lines have been written.
        tokio::time::sleep(std::time::Duration::from_millis(5_200)).await;
        let ok = report(timeline, options)?;
        if let Err(e) = runner.reset().await {
            timeline.log(Icon::Failed, &format!("not back to normal: {e:#}"));
        }
        STAY_RESULT.get_or_init(|| ok);
        stay(&runner, timeline).await;
    }
    runner.deployment.close().await;
    Ok(())
}

/// Starts a deployment with this control plane and runs the selected scenarios that use it.
async fn run_on_deployment<'a>(
    options: &DemoOptions,
    servers: ControlPlane,
    runs: PathBuf,
    timeline: &'a Timeline,
) -> anyhow::Result<ScenarioRunner<'a>> {
    let rate = options.rate.unwrap_or(servers.rate());
    let deployment = DeploymentOptions { runs, servers, rate, ..options.deployment.clone() };
    let mut deployment = TestDeployment::open(deployment, fleet_dir::example()?, timeline).await?;
    let mut scenarios = selected_scenarios(options, Some(deployment.network.name()))?;
    scenarios.retain(|s| s.control() == servers);
    deployment.write_metadata(&scenarios.iter().map(|s| s.name).collect::<Vec<_>>())?;
    timeline.log(Icon::Passed, "everything is up and serving load");
    let mut runner = ScenarioRunner::new(deployment, timeline).await?;
    for scenario in &scenarios {
        runner.run(scenario).await;
    }
    runner.replay_all().await;
    Ok(runner)
}

/// Computes the summary from the raw files, then prints and writes it.
fn report(timeline: &Timeline, options: &DemoOptions) -> anyhow::Result<bool> {
    let json = summary::summarise_dir(&options.deployment.runs)?;
    print_summary(timeline, &json);
    if let Some(path) = &options.json {
        write_json(path, &json)?;
    }
    Ok(json.ok)
}

/// Ensures that `dir` contains no files from another run.
fn ensure_unused(dir: &Path) -> anyhow::Result<()> {
    std::fs::create_dir_all(dir)?;
    let used = [summary::RUN_FILE, "marks.jsonl", outcome::FOLDER, PODS_MOVE, real_pods::SKIPPED_FILE]
        .iter()
        .chain(&cost_scenarios::NAMES)
        .any(|name| dir.join(name).exists());
    anyhow::ensure!(!used, "{} already contains a run: choose an empty directory", dir.display());
    Ok(())
}

/// Runs the outages against the baseline Envoy alone.
pub(crate) async fn rehearse(runs: PathBuf, loopback: bool) -> anyhow::Result<bool> {
    ensure_unused(&runs)?;
    let timeline = Timeline::new(false);
    timeline.title("rehearsal", "a well-tuned static Envoy alone, under the four outages");
    let options = DeploymentOptions {
        runs: runs.clone(),
        loopback,
        control: false,
        servers: ControlPlane::Single,
        same_first_server: false,
        baseline: true,
        edges: false,
        subscribers: 0,
        rate: ControlPlane::Single.rate(),
        links: None,
        fast_recovery: false,
    };
    let mut deployment = TestDeployment::open(options, fleet_dir::example()?, &timeline).await?;
    let scenarios = scenarios::rehearsal();
    deployment.write_metadata(&scenarios.iter().map(|s| s.name).collect::<Vec<_>>())?;
    let mut runner = ScenarioRunner::new(deployment, &timeline).await?;
    for scenario in &scenarios {
        runner.run(scenario).await;
    }
    runner.deployment.close().await;
    let json = RunRecords::read(&runs)?.summarise();
    for row in &json.scenarios {
        if let Some(baseline) = &row.baseline {
            timeline.always(&format!("{:<22} {}", row.name, baseline_line(baseline)));
        }
    }
    Ok(json.scenarios.iter().all(|s| s.baseline.as_ref().is_some_and(|a| a.requests > 0)))
}

fn baseline_line(m: &crate::schema::Measures) -> String {
    format!(
        "{} requests, {} GET + {} POST failed, {} GET over 200 ms, {} attempts to dead endpoints",
        m.requests, m.failed_get, m.failed_post, m.over_200ms_get, m.reached_dead_before_ack
    )
}

/// Recomputes and prints a run's summary. Returns true if every invariant held.
pub(crate) fn verify_run(dir: &Path, json: Option<&Path>) -> anyhow::Result<bool> {
    let found = summary::summarise_dir(dir)?;
    print_summary(&Timeline::new(false), &found);
    if let Some(path) = json {
        write_json(path, &found)?;
    }
    Ok(found.ok)
}

fn write_json<T: serde::Serialize>(path: &Path, value: &T) -> anyhow::Result<()> {
    let mut text = serde_json::to_string_pretty(value)?;
    text.push('\n');
    std::fs::write(path, text).map_err(|e| anyhow::anyhow!("{}: {e}", path.display()))
}

fn print_summary(timeline: &Timeline, json: &DemoJson) {
    let mut table = comfy_table::Table::new();
    table.load_style(comfy_table::presets::NOTHING);
    table.set_header(vec![
        "story",
        "verdict",
        "all acked",
        "requests",
        "failed",
        "in flight",
        "late",
        "shed",
        "double",
        "forbidden",
        "over limit",
        "",
    ]);
    table.add_rows(
        json.scenarios.iter().filter(|row| row.measures.database.is_none() || row.measures.requests > 0).map(cells),
    );
    for table in [table, database_table(&json.scenarios)].iter().filter(|table| !table.is_empty()) {
        timeline.always(&format!("\n{table}"));
    }
    for fault in &json.inconsistencies {
        timeline.always(&format!("  {} inconsistent run files: {fault}", timeline.paint("31", "!")));
    }
    for row in &json.scenarios {
        if let Some(why) = &row.skipped {
            timeline.always(&format!("  {} was skipped: {why}", row.name));
        }
        for violation in &row.violations {
            timeline.always(&format!("  {} {}: {violation}", timeline.paint("31", "!"), row.name));
        }
    }
    for row in &json.scenarios {
        let ours = row.measures.degraded.as_ref().map(|a| ("ours", a));
        let baseline = row.baseline.as_ref().and_then(|m| m.degraded.as_ref()).map(|a| ("static Envoy", a));
        for (label, degraded) in ours.into_iter().chain(baseline) {
            timeline.always(&format!("  {} · {label}: {}", row.name, degraded_line(degraded)));
        }
    }
    for row in &json.scenarios {
        let m = &row.measures;
        let lines = [
            m.servers.as_ref().map(servers_line),
            m.rollout.as_ref().map(rollout_line),
            m.cost.as_ref().map(cost_line),
            m.storm.as_ref().map(storm_line),
        ];
        for line in lines.into_iter().flatten() {
            timeline.always(&format!("  {} · {line}", row.name));
        }
    }
    let envoy =
        if json.envoy_version.is_empty() { "no Envoy".to_owned() } else { format!("Envoy {}", json.envoy_version) };
    let verdict = if json.ok { "every invariant held" } else { "an invariant was violated" };
    timeline.always(&format!("{verdict} · {envoy} · {}", json.network));
}

fn database_table(rows: &[ScenarioRow]) -> comfy_table::Table {
    let mut table = comfy_table::Table::new();
    table.load_style(comfy_table::presets::NOTHING);
    table.set_header([
        "story",
        "promoted",
        "fence",
        "writes paused",
        "acked rows",
        "lost rows",
        "WAL rewound",
        "loss bound",
        "",
    ]);
    let cells = |row: &ScenarioRow, found: &DatabaseMeasures| {
        [
            row.name.clone(),
            format!("{}{}", found.promoted, if found.break_glass { " by break-glass" } else { "" }),
            found.fence_proof.clone(),
            format!("{} ms", found.writes_paused_ms),
            found.acked_rows.to_string(),
            found.lost_rows.to_string(),
            format!("{} bytes", found.diverged_bytes),
            found.bound_bytes.map_or_else(|| "unknown".to_owned(), |bytes| format!("{bytes} bytes")),
            if row.violations.is_empty() { "✓" } else { "!" }.to_owned(),
        ]
    };
    table.add_rows(rows.iter().filter_map(|row| Some(cells(row, row.measures.database.as_ref()?))));
    table
}

/// One-line summary of cost-driven moves.
fn cost_line(m: &CostMeasures) -> String {
    let [peak, end] =
        [m.hourly_peak_micros, m.hourly_end_micros].map(|micros| PicoDollars(i128::from(micros) * 1_000_000));
    let when = m.spike_to_move_ms.map_or_else(String::new, |ms| format!(", {} s into the spike", ms / 1_000));
    let (class, moves) = (cost_scenarios::CLASS, tidegate_api::render::counted(m.moves as usize, "move"));
    format!(
        "{class}: {} refusals, {moves} for cost{when}; hourly cost peaked at {peak} and ended at {end}; \
        Belgium received {} requests of `open` and {} of other classes",
        m.refusals, m.belgium_open, m.belgium_others
    )
}

/// One-line summary of evictions.
fn storm_line(s: &EvictionMeasures) -> String {
    format!(
        "{} of {} instances evicted within {} s, each drained within {} ms of its notice; no region took more than {} % of the displaced traffic",
        s.evicted,
        s.machines,
        s.within_ms / 1_000,
        s.notice_to_empty_ms,
        s.largest_gain_bps.div_ceil(100)
    )
}

/// One-line summary of leadership changes.
fn servers_line(s: &ServerMeasures) -> String {
    let mut text = match s.takeover_ms {
        Some(ms) => format!("another server took over from {} after {ms} ms", s.leader),
        None => format!("{} stayed leader throughout", s.leader),
    };
    if let Some(mode) = &s.failure_mode {
        let with = if s.store_leader_died { ", including the etcd leader" } else { "" };
        text += &format!("; {mode}{with}; that provider had served {} % of requests", s.dead_share_bps / 100);
    }
    text + &format!("; {} resources changed at subscribers", s.changed_resources)
}

/// One-line summary of rolling out a bad and then a good configuration.
fn rollout_line(r: &RolloutMeasures) -> String {
    let after = |ms: Option<i64>| ms.map_or_else(|| "never".to_owned(), |ms| format!("after {ms} ms"));
    format!(
        "canary {} got the bad configuration after {} ms, rolled back {}; {} requests failed there and {} elsewhere; \
        {} other proxies received it; the good one was accepted {} and reached every proxy {}",
        r.edge,
        r.tried_ms,
        after(r.rolled_back_ms),
        r.failed_there,
        r.failed_elsewhere,
        r.leaked_to.len(),
        after(r.taken_ms),
        after(r.all_have_ms),
    )
}

/// One-line summary of a degraded region's effect on one set of proxies.
fn degraded_line(a: &DegradedMeasures) -> String {
    let s =
        |ms: Option<i64>| ms.map_or_else(|| "never".to_owned(), |ms| format!("{}.{:02} s", ms / 1000, ms % 1000 / 10));
    let ms = |us: Option<u64>| us.map_or_else(|| "-".to_owned(), |us| format!("{}.{} ms", us / 1000, us % 1000 / 100));
    let all = 100.0 * (a.failed_get + a.failed_post) as f64 / (a.get + a.post).max(1) as f64;
    format!(
        "{} starts losing weight after {}, reaches zero after {}; in {}.{} s, {} of {} GETs and {} of {} POSTs failed ({all:.2} % overall); \
        {} requests reached it after 15 s; its p99 {} → {}; weight restored {} after the repair, dropped again {} times",
        a.region,
        s(a.weight_falls_ms),
        s(a.weight_gone_ms),
        a.window_ms / 1000,
        a.window_ms % 1000 / 100,
        a.failed_get,
        a.get,
        a.failed_post,
        a.post,
        a.reached_after_15s,
        ms(a.p99_before_us),
        ms(a.p99_during_us),
        s(a.back_after_repair_ms),
        a.falls_after_repair,
    )
}

fn cells(row: &ScenarioRow) -> Vec<String> {
    let m = &row.measures;
    let ms = |v: Option<i64>| v.map_or_else(|| "-".to_owned(), |v| format!("{v} ms"));
    let state = match (&row.skipped, row.violations.is_empty()) {
        (Some(_), _) => "skipped",
        (None, true) => "✓",
        (None, false) => "!",
    };
    vec![
        row.name.clone(),
        ms(m.fault_to_verdict_ms),
        ms(m.fault_to_all_acked_ms),
        m.requests.to_string(),
        (m.failed_get + m.failed_post).to_string(),
        m.failed_in_flight.to_string(),
        m.over_200ms_get.to_string(),
        m.shed.to_string(),
        m.double_posts.to_string(),
        m.forbidden_requests.to_string(),
        format!("{} ms", m.over_limit_ms),
        state.to_owned(),
    ]
}

/// Prints commands to try and waits until interrupted.
async fn stay(runner: &ScenarioRunner<'_>, timeline: &Timeline) {
    let deployment = &runner.deployment;
    let bin = deployment.paths.bin.join("tidegate");
    let remote = deployment.topology.servers.iter().any(|s| !s.api.ip().is_loopback());
    let tidegate = format!("{}{}", bin.display(), if remote { " --insecure-plaintext" } else { "" });
    let apis: Vec<String> = deployment.topology.servers.iter().map(|s| format!("http://{}", s.api)).collect();
    timeline.always(&format!(
        "\nEverything stays up until Ctrl-C. In another terminal:\n\n  \
         export TIDEGATE_SERVER={apis} TIDEGATE_TOKEN_FILE={token}\n  \
         {tidegate} status\n  {tidegate} edges\n  {tidegate} explain region {region}\n  \
         {tidegate} drain azure --reason 'trying it out' --wait\n  {tidegate} restore azure --reason 'done'\n  \
         {tidegate} events --follow\n  curl -H 'host: {host}' -H 'x-residency-class: eu' -i http://{edge}/\n\n  \
         logs: {logs}",
        apis = apis.join(","),
        token = deployment.secrets.token_file.display(),
        host = deployment.topology.host,
        region = deployment.topology.regions[0].name,
        edge = deployment.topology.proxy("edge").map(|p| p.address.to_string()).unwrap_or_default(),
        logs = deployment.paths.work.join("logs").display(),
    ));
    if !runner.clusters.is_empty() {
        timeline.always(&format!("  {tidegate} clusters\n  {tidegate} workloads"));
    }
    for cluster in &runner.clusters {
        timeline.always(&format!("  {}     # {}", cluster.kubectl_command("get deployments,pods"), cluster.name));
    }
    for server in &deployment.topology.servers {
        if let Some(pid) = deployment.pid(&server.name) {
            timeline.always(&format!("  kill -9 {pid}     # {}: the edges keep serving", server.name));
        }
    }
    std::future::pending::<()>().await;
}
