//! The `demo`, `rehearse` and `verify-run` subcommands: start a deployment, run scenarios, and report the results.

mod cells;
pub(crate) mod edge_lost;
mod payroll_run;
mod results;

use crate::cells::CellScenario;
use crate::cost_scenarios;
use crate::databases::scenarios::{DatabaseScenario, outcome};
use crate::deployment::{DeploymentOptions, TestDeployment};
use crate::pod_scenarios::{application, real_pods};
use crate::readiness::drill::{self, DRILL};
use crate::run_metadata::RUN_FILE;
use crate::runner::ScenarioRunner;
use crate::scenarios::application::APPLICATION_MOVE;
use crate::scenarios::pods::PODS_MOVE;
use crate::scenarios::{self, DemoScenario, FailureMode, cost};
use crate::schema::{
    CallsByClass, CostMeasures, DatabaseMeasures, DegradedMeasures, DemoJson, EvictionMeasures, GrpcMeasures,
    RolloutMeasures, ScenarioRow, ServerMeasures, TlsMeasures, VolumeMeasures,
};
use crate::summary::RunRecords;
use crate::timeline::{Icon, Timeline, plain_table};
use crate::topology::ControlPlane;
use crate::volumes::{self, VolumeScenario};
use anyhow::{Context, Result, bail, ensure};
use edge_lost::EDGE_LOST;
use payroll_run::PAYROLL_RUN;
use results::SEVERAL_SERVERS_DIR;
use std::path::{Path, PathBuf};
use tidegate_api::render::counted;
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
    pub untimed: bool,
    pub headless: bool,
    pub verbose: bool,
    pub json: Option<PathBuf>,
    pub keep_runs: bool,
}

const TRAFFIC_NOTE: &str =
    " Times count from the fault. Traffic is rerouted once every proxy has acknowledged the new routes.
 Requests that failed in flight were sent before the fault, and are not counted in the other columns.";

/// Whether the scenarios passed. Set when `--stay` starts waiting, after which Ctrl-C is a normal exit.
pub static STAY_RESULT: std::sync::OnceLock<bool> = std::sync::OnceLock::new();

fn selected_scenarios(options: &DemoOptions, network: Option<&str>) -> Result<Vec<DemoScenario>> {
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
    let names =
        names.chain(CellScenario::ALL.map(CellScenario::name)).chain(VolumeScenario::ALL.map(VolumeScenario::name));
    let names: Vec<&str> =
        names.chain(cost::NAMES).chain([PODS_MOVE, APPLICATION_MOVE, EDGE_LOST, DRILL, PAYROLL_RUN]).collect();
    if let Some(unknown) = options.scenarios.iter().find(|name| !names.contains(&name.as_str())) {
        bail!("unknown scenario `{unknown}`; expected one of: {}", names.join(", "));
    }
    Ok(all.into_iter().filter(|s| options.scenarios.iter().any(|n| n == s.name)).collect())
}

/// Runs the demo. Returns true if every invariant held.
pub(crate) async fn demo(options: DemoOptions) -> Result<bool> {
    let started = crate::clock::now_ns();
    // Reject invalid selections before starting anything.
    let wanted = selected_scenarios(&options, None)?;
    let mut databases = DatabaseScenario::ALL.to_vec();
    let requested =
        |name: &str| options.scenarios.iter().any(|n| n == name) || (options.all && options.scenarios.is_empty());
    databases.retain(|s| requested(s.name()));
    // `--all` leaves these out where packets cannot be dropped.
    let has_namespaces = nix::unistd::geteuid().is_root() && !options.deployment.loopback;
    let mut in_cells = CellScenario::ALL.to_vec();
    in_cells.retain(|s| requested(s.name()) && (has_namespaces || !options.scenarios.is_empty()));
    let mut with_volumes = VolumeScenario::ALL.to_vec();
    with_volumes.retain(|s| requested(s.name()));
    if options.scenarios.is_empty() && (!has_namespaces || volumes::unsupported().is_some()) {
        with_volumes.clear();
    }
    // Each of these runs on its own deployment.
    let separate: Vec<&str> =
        cost::NAMES.into_iter().chain([PODS_MOVE, APPLICATION_MOVE]).filter(|name| requested(name)).collect();
    let has_proxies = !wanted.is_empty() || !separate.is_empty();
    ensure!(
        has_proxies || !options.stay,
        "--stay does not apply to database, cell, volume, DNS, drill and batch scenarios: add another scenario"
    );
    ensure_unused(&options.deployment.runs)?;
    let mut timeline = Timeline::new(options.headless);
    timeline.legend();
    if !options.verbose {
        timeline.hide_tables();
        timeline.note("--verbose adds the tables of traffic, costs and pods");
    }
    for scenario in &databases {
        scenario.run(&options.deployment.runs, &timeline).await?;
    }
    cells::run(&in_cells, &options.deployment, &timeline).await?;
    volumes::run(&with_volumes, &options.deployment, options.untimed, &timeline).await?;
    let loses_edge = requested(EDGE_LOST);
    if loses_edge {
        edge_lost::run(&options, &timeline).await?;
    }
    let drills = requested(DRILL);
    if drills {
        drill::run_scenario(&options.deployment.runs, &timeline).await?;
    }
    let runs_payroll = requested(PAYROLL_RUN);
    if runs_payroll {
        payroll_run::run(&options.deployment.runs, &timeline).await?;
    }
    for name in &separate {
        let runner = match *name {
            PODS_MOVE => real_pods::run(&options.deployment, &timeline).await?,
            APPLICATION_MOVE => Some(application::lose_cloud(&options.deployment, &timeline).await?),
            _ => Some(cost_scenarios::run(name, &options.deployment, &timeline).await?),
        };
        let Some(runner) = runner else { continue };
        if options.stay && wanted.is_empty() && separate.last() == Some(name) {
            let ok = report(&timeline, &options.deployment.runs, options.json.as_deref())?;
            STAY_RESULT.get_or_init(|| ok);
            stay(&runner, &timeline).await;
        }
        runner.close().await;
    }
    if !wanted.is_empty() {
        run_traffic_scenarios(&options, &wanted, &timeline).await?;
    }
    let ok = report(&timeline, &options.deployment.runs, options.json.as_deref())?;
    let seconds = crate::clock::ms_between(started, crate::clock::now_ns()) / 1000;
    let count = wanted.len() + databases.len() + in_cells.len() + with_volumes.len() + separate.len();
    let count = counted(count + usize::from(loses_edge) + usize::from(drills) + usize::from(runs_payroll), "scenario");
    timeline.always(&format!("Ran {count} in {seconds} s."));
    if !options.keep_runs {
        let _ = std::fs::remove_dir_all(&options.deployment.runs);
    }
    Ok(ok)
}

/// Runs the scenarios that use proxies.
async fn run_traffic_scenarios(options: &DemoOptions, wanted: &[DemoScenario], timeline: &Timeline) -> Result<()> {
    timeline.title("Tidegate", "Three simulated clouds with nine regions. The proxies and the requests are real.");
    timeline.note("for the demo, components use no TLS, and traffic may move for cost every 20 s");
    // Each kind of control plane gets its own deployment.
    let mut planes = vec![ControlPlane::Single, ControlPlane::EachProvider];
    planes.retain(|plane| wanted.iter().any(|s| s.control() == *plane));
    let last = planes.pop().context("no scenario selected")?;
    for plane in planes.clone() {
        let runner = run_on_deployment(options, plane, options.deployment.runs.clone(), timeline).await?;
        runner.deployment.close().await;
    }
    let runs = &options.deployment.runs;
    let runs = if planes.is_empty() { runs.clone() } else { runs.join(SEVERAL_SERVERS_DIR) };
    let mut runner = run_on_deployment(options, last, runs, timeline).await?;
    if options.stay {
        // Wait out the longest possible response, so that all raw lines have been written.
        tokio::time::sleep(std::time::Duration::from_millis(5_200)).await;
        let ok = report(timeline, &options.deployment.runs, options.json.as_deref())?;
        if let Err(e) = runner.reset().await {
            timeline.log(Icon::Failed, &format!("could not restore the initial state: {e:#}"));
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
) -> Result<ScenarioRunner<'a>> {
    let rate = options.rate.unwrap_or(servers.rate());
    let deployment = DeploymentOptions { runs, servers, rate, ..options.deployment.clone() };
    let deployment = TestDeployment::open(deployment, timeline).await?;
    let mut scenarios = selected_scenarios(options, Some(deployment.network.name()))?;
    scenarios.retain(|scenario| scenario.control() == servers);
    timeline.log(Icon::Passed, "everything is running, and requests are flowing");
    let mut runner = ScenarioRunner::run_all(deployment, &scenarios, timeline).await?;
    runner.replay_all().await;
    Ok(runner)
}

/// Computes the summary from the raw files in `runs`, then prints and writes it. Returns true if every check passed.
pub(crate) fn report(timeline: &Timeline, runs: &Path, json: Option<&Path>) -> Result<bool> {
    let summary = results::summarise_dir(runs)?;
    print_summary(timeline, &summary);
    crate::raw::write_json(json, &summary)?;
    Ok(summary.ok)
}

/// Ensures that `dir` contains no files from another run.
fn ensure_unused(dir: &Path) -> Result<()> {
    std::fs::create_dir_all(dir)?;
    let files = [
        RUN_FILE,
        "marks.jsonl",
        outcome::FOLDER,
        volumes::FOLDER,
        PODS_MOVE,
        real_pods::SKIPPED_FILE,
        APPLICATION_MOVE,
        EDGE_LOST,
        DRILL,
        PAYROLL_RUN,
    ];
    let used = files.iter().chain(&cost::NAMES).chain(&crate::cells::FOLDERS).any(|name| dir.join(name).exists());
    ensure!(!used, "{} already contains a run: choose an empty directory", dir.display());
    Ok(())
}

/// Runs the outages against the baseline Envoy alone.
pub(crate) async fn rehearse(runs: PathBuf, loopback: bool) -> Result<bool> {
    ensure_unused(&runs)?;
    let timeline = Timeline::new(false);
    timeline.title("rehearsal", "A well-tuned, statically configured Envoy faces the four outages without Tidegate");
    let options = DeploymentOptions {
        runs: runs.clone(),
        loopback,
        control: false,
        baseline: true,
        edges: false,
        subscribers: 0,
        ..DeploymentOptions::default()
    };
    let deployment = TestDeployment::open(options, &timeline).await?;
    ScenarioRunner::run_all(deployment, &scenarios::rehearsal(), &timeline).await?.close().await;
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
        "{} requests, {} failed GETs, {} failed POSTs, {} GETs over 200 ms, {} attempts to dead endpoints",
        m.requests, m.failed_get, m.failed_post, m.over_200ms_get, m.reached_dead_before_ack
    )
}

fn print_summary(timeline: &Timeline, json: &DemoJson) {
    let (traffic, databases) = (traffic_table(&json.scenarios), database_table(&json.scenarios));
    if !traffic.is_empty() {
        timeline.always(&format!("\n{}\n{traffic}\n{TRAFFIC_NOTE}", timeline.paint("1", "Traffic")));
    }
    if !databases.is_empty() {
        timeline.always(&format!("\n{}\n{databases}", timeline.paint("1", "Database")));
    }
    timeline.always("");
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
        if let Some(line) = starved_line(row) {
            timeline.always(&format!("  {} {}: {line}", timeline.paint("33", "?"), row.name));
        }
    }
    for row in &json.scenarios {
        let ours = row.measures.degraded.as_ref().map(|a| ("Tidegate", a));
        let baseline = row.baseline.as_ref().and_then(|m| m.degraded.as_ref()).map(|a| ("static Envoy", a));
        for (label, degraded) in ours.into_iter().chain(baseline) {
            timeline.always(&format!("  {} with {label}: {}", row.name, degraded_line(degraded)));
        }
    }
    for row in &json.scenarios {
        let m = &row.measures;
        let lines = [
            m.servers.as_ref().map(servers_line),
            m.rollout.as_ref().map(rollout_line),
            m.cost.as_ref().map(cost_line),
            m.storm.as_ref().map(storm_line),
            m.tls.as_ref().map(tls_line),
            m.grpc.as_ref().map(grpc_line),
            m.volumes.as_ref().map(volumes_line),
            m.dns.as_ref().map(edge_lost::summary_line),
            m.lost_outside_outages.map(|n| format!("{n} requests failed or were shed outside the stated outages")),
        ];
        for line in lines.into_iter().flatten() {
            timeline.always(&format!("  {}: {line}", row.name));
        }
    }
    let envoy =
        if json.envoy_version.is_empty() { "no Envoy".to_owned() } else { format!("Envoy {}", json.envoy_version) };
    timeline.always(&format!("{} ({envoy}, network: {}).", conclusion(json), json.network));
}

fn conclusion(json: &DemoJson) -> &'static str {
    if json.ok {
        "All checks passed"
    } else if json.is_inconclusive() {
        "INCONCLUSIVE: this machine was starved of CPU. Stop other work and run again"
    } else {
        "Some checks FAILED; see the lines marked `!`"
    }
}

/// Lists the checks that failed on a starved machine, if any.
pub fn starved_line(row: &ScenarioRow) -> Option<String> {
    let ms = row.starved_ms.filter(|_| !row.inconclusive.is_empty())?;
    Some(format!("the harness waited {ms} ms for a CPU, which may explain that {}", row.inconclusive.join("; ")))
}

fn database_table(rows: &[ScenarioRow]) -> comfy_table::Table {
    let mut table = plain_table([
        "scenario",
        "new\nprimary",
        "old primary\nfenced by",
        "writes\npaused for",
        "rows\ncommitted",
        "rows\nlost",
        "WAL\ndiscarded",
        "reported\nloss bound",
        "result",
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
            result_cell(row),
        ]
    };
    table.add_rows(rows.iter().filter_map(|row| Some(cells(row, row.measures.database.as_ref()?))));
    table
}

fn cost_line(m: &CostMeasures) -> String {
    let [peak, end] =
        [m.hourly_peak_micros, m.hourly_end_micros].map(|micros| PicoDollars(i128::from(micros) * 1_000_000));
    let when = m.spike_to_move_ms.map_or_else(String::new, |ms| format!(", {} s into the price spike", ms / 1_000));
    let (class, moves) = (cost::CLASS, counted(m.moves as usize, "time"));
    let (refusals, permitted) =
        (counted(m.refusals as usize, "evaluation"), counted(m.belgium_open as usize, "request"));
    format!(
        "{class} moved {moves} to save money{when}; {refusals} decided against moving.\n    \
         Its hourly cost peaked at {peak} and ended at {end}.\n    \
         Belgium received {permitted} of the unrestricted class `open`, and {} of restricted classes.",
        m.belgium_others
    )
}

fn volumes_line(m: &VolumeMeasures) -> String {
    let pause = m.pause.as_ref().map(|pause| format!(";\n    {pause}"));
    let loss = m.failover.as_ref().map(|loss| {
        format!(
            ", in {} ms of writes; Tidegate's bound was {} ms.\n    The old writer stopped {} ms before the new one began",
            loss.lost_ms, loss.bound_ms, loss.writer_gap_ms
        )
    });
    format!(
        "{} of {} acknowledged records were lost{}.",
        m.lost_records,
        m.acknowledged_records,
        pause.or(loss).unwrap_or_default()
    )
}

fn tls_line(m: &TlsMeasures) -> String {
    let responses: Vec<String> = m.https_responses.iter().map(|(proxy, n)| format!("{n} from {proxy}")).collect();
    format!(
        "clients verified the proxies' certificate and got their responses over HTTPS: {}.\n    \
         Backends verified a client certificate (mTLS) for {} and at least {} health checks.\n    \
         {} crossed the network in plain text or with the wrong certificate.",
        responses.join(", "),
        counted(m.mtls_requests as usize, "request"),
        m.mtls_health_checks,
        counted(m.unprotected as usize, "request"),
    )
}

fn grpc_line(m: &GrpcMeasures) -> String {
    let answers = |calls: &CallsByClass| {
        let each =
            calls.iter().flat_map(|(class, at)| at.iter().map(move |(region, n)| format!("{n} `{class}` in {region}")));
        each.collect::<Vec<_>>().join(", ")
    };
    format!(
        "a client made {} through its Envoy sidecar; {} failed, and {} reached a forbidden region.\n    \
         Answered before the outage: {}.\n    Answered after it: {}.",
        counted(m.calls as usize, "gRPC call"),
        m.failed,
        m.forbidden,
        answers(&m.before_fault),
        answers(&m.after_fault),
    )
}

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

fn servers_line(s: &ServerMeasures) -> String {
    let mut text = match s.takeover_ms {
        Some(ms) => format!("another server took over from {} after {ms} ms", s.leader),
        None => format!("{} stayed leader throughout", s.leader),
    };
    if let Some(mode) = &s.failure_mode {
        let with = if s.store_leader_died { ", including the etcd leader" } else { "" };
        text += &format!("; {mode}{with}; that provider had served {} % of requests", s.dead_share_bps / 100);
    }
    text + &format!("; subscribers saw {} xDS resources change", s.changed_resources)
}

/// Describes rolling out a bad and then a good configuration.
fn rollout_line(r: &RolloutMeasures) -> String {
    let after = |ms: Option<i64>| ms.map_or_else(|| "never".to_owned(), |ms| format!("after {ms} ms"));
    format!(
        "the canary {} got the bad configuration after {} ms, and was rolled back {}.\n    \
         {} requests failed there and {} elsewhere, and {} other proxies received it.\n    \
         The good configuration was accepted {}, and reached every proxy {}.",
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

/// Describes a degraded region's effect on one set of proxies.
fn degraded_line(m: &DegradedMeasures) -> String {
    let seconds =
        |ms: Option<i64>| ms.map_or_else(|| "never".to_owned(), |ms| format!("{}.{:02} s", ms / 1000, ms % 1000 / 10));
    let ms = |us: Option<u64>| us.map_or_else(|| "-".to_owned(), |us| format!("{}.{} ms", us / 1000, us % 1000 / 100));
    let all = 100.0 * (m.failed_get + m.failed_post) as f64 / (m.get + m.post).max(1) as f64;
    format!(
        "{} began to lose weight after {}, and had none after {}.\n    \
         In {}.{} s, {} of {} GETs and {} of {} POSTs failed ({all:.2} % overall).\n    \
         {} requests reached it later than 15 s after the fault, and its p99 latency went from {} to {}.\n    \
         Its weight was back {} after the repair, and dropped again {} times.",
        m.region,
        seconds(m.weight_falls_ms),
        seconds(m.weight_gone_ms),
        m.window_ms / 1000,
        m.window_ms % 1000 / 100,
        m.failed_get,
        m.get,
        m.failed_post,
        m.post,
        m.reached_after_15s,
        ms(m.p99_before_us),
        ms(m.p99_during_us),
        seconds(m.back_after_repair_ms),
        m.falls_after_repair,
    )
}

fn traffic_table(rows: &[ScenarioRow]) -> comfy_table::Table {
    let mut table = plain_table([
        "scenario",
        "detected\nafter",
        "rerouted\nafter",
        "requests",
        "failed",
        "failed\nin flight",
        "GETs over\n200 ms",
        "shed",
        "POSTs\nrun twice",
        "residency\nviolations",
        "overload\ntime",
        "result",
    ]);
    let ms = |time: Option<i64>| time.map_or_else(|| "-".to_owned(), |ms| format!("{ms} ms"));
    let has_load = |row: &&ScenarioRow| {
        row.name != EDGE_LOST
            && row.name != PAYROLL_RUN
            && VolumeScenario::ALL.iter().all(|scenario| scenario.name() != row.name)
    };
    for row in rows.iter().filter(has_load).filter(|row| row.measures.database.is_none() || row.measures.requests > 0) {
        let (m, failed) = (&row.measures, row.measures.failed_get + row.measures.failed_post);
        let counts =
            [m.requests, failed, m.failed_in_flight, m.over_200ms_get, m.shed, m.double_posts, m.forbidden_requests];
        let mut cells = vec![row.name.clone(), ms(m.fault_to_verdict_ms), ms(m.fault_to_all_acked_ms)];
        cells.extend(counts.map(|count| count.to_string()));
        cells.extend([format!("{} ms", m.over_limit_ms), result_cell(row)]);
        table.add_row(cells);
    }
    table
}

fn result_cell(row: &ScenarioRow) -> String {
    let unbroken = if row.inconclusive.is_empty() { "passed" } else { "starved" };
    let result = if row.violations.is_empty() { unbroken } else { "FAILED" };
    if row.skipped.is_some() { "skipped" } else { result }.to_owned()
}

/// Prints commands to try and waits until interrupted.
async fn stay(runner: &ScenarioRunner<'_>, timeline: &Timeline) {
    let deployment = &runner.deployment;
    let bin = deployment.paths.bin.join("tidegate");
    let remote = deployment.topology.servers.iter().any(|s| !s.api.ip().is_loopback());
    let tidegate = format!("{}{}", bin.display(), if remote { " --insecure-plaintext" } else { "" });
    let apis: Vec<String> = deployment.topology.servers.iter().map(|s| format!("http://{}", s.api)).collect();
    let host = &deployment.topology.host;
    let edge = deployment.topology.proxy("edge").map(|p| p.address.to_string()).unwrap_or_default();
    let request = match &deployment.topology.tls {
        Some(certificates) => format!("--cacert {} --connect-to ::{edge} https://{host}/", certificates.ca_file()),
        None => format!("-H 'host: {host}' http://{edge}/"),
    };
    timeline.always(&format!(
        "\nEverything keeps running until you press Ctrl-C. Try these in another terminal:\n\n  \
         export TIDEGATE_SERVER={apis} TIDEGATE_TOKEN_FILE={token}\n  \
         {tidegate} status\n  {tidegate} edges\n  {tidegate} explain region {region}\n  \
         {tidegate} drain azure --reason 'trying it out' --wait\n  {tidegate} restore azure --reason 'done'\n  \
         {tidegate} events --follow\n  curl -H 'x-residency-class: eu' -i {request}",
        apis = apis.join(","),
        token = deployment.secrets.token_file.display(),
        region = deployment.topology.regions[0].name,
    ));
    if !runner.clusters.is_empty() {
        timeline.always(&format!("  {tidegate} clusters\n  {tidegate} workloads"));
    }
    for cluster in &runner.clusters {
        timeline.always(&format!("  {}     # {}", cluster.kubectl_command("get deployments,pods"), cluster.name));
    }
    for server in &deployment.topology.servers {
        if let Some(pid) = deployment.pid(&server.name) {
            timeline.always(&format!("  kill -9 {pid}     # kills {}; the proxies keep serving", server.name));
        }
    }
    timeline.always("\nOpen the console in a browser on this machine:\n");
    for api in &apis {
        timeline.always(&format!("  {api}/console/#token={}", deployment.secrets.token.trim()));
    }
    timeline.always(&format!("\nLogs are in {}", deployment.paths.work.join("logs").display()));
    std::future::pending::<()>().await;
}
