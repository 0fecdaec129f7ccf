//! `bench scale`: a fleet of 100,000 endpoints, beside one of a tenth of that size.
//!
//! Every service sends traffic to one region in each of three providers, so a provider's loss changes all of them. An
//! Envoy with one worker and few statistics, and an `edge-proxy`, take every service, and 200 synthetic subscribers
//! take ten each. Six probers use the default HTTP check and a `probeBudget` of 400. The first sweep is still running
//! during the measurements.
//!
//! The idle time begins soon after the start. Readiness runs, and a client makes the requests of a console that shows
//! the overview.
//!
//! `provider-lost.envoy` is Envoy's share: from the plan's first delivery until Envoy's acknowledgement.
//! `provider-lost.without-envoy` ends when all others have acknowledged.
//!
//! By `perf`, no function takes 7% of the server's time while providers fail and return. The planner takes 18%, health
//! verdicts 16%, allocating and copying 13%, the kernel 11%, and hashing 4%.
//!
//! Most of the journal's bytes are the results that the first sweep has added since the previous decision. With
//! `--only journal-bytes --runs 40`, a loss in the small fleet writes 4.3 to 9.9 kB at first, and 1.7 to 2.0 kB from the
//! 24th on. The large fleet's sweep is ten times as long, and its losses still write 7.6 kB or more at the end.
//!
//! Each outage prints the times of its verdict, decision and acknowledgements. Afterwards, requests without retries
//! check that both proxies avoid what died. `--only ROW` selects rows, `--runs N` sets the number of outages,
//! `--endpoints N` tries another size without targets, and `--runs-dir DIR` keeps the logs. Only `xds-against-go` needs
//! Go. Without it, that row is not measured and counts as missed.
//!
//! In `xds-against-go`, the peer serves copies of the same resources from go-control-plane's `LinearCache`, and neither
//! plans nor stores.
//!
//! In `endpoint-lost`, the service gets 200 requests/s through each proxy. `journal-bytes` is the median, without the
//! first loss after the start.
//!
//! In `provider-lost`, a provider refuses connections and its probers die. `server-idle-cpu` covers a minute without faults
//! or requests to the proxies.

mod go_peer;

use super::testbed::{median_row, memory_mib, ratio_row};
use super::{BenchOptions, BenchRunner, row};
use crate::schema::BenchRow;
use anyhow::{Context, Result, ensure};
use std::path::PathBuf;
use std::time::{Duration, Instant};
use tidegate_domain::HealthCheck;
use tidegate_harness::large_fleet::{ENDPOINTS_PER_SERVICE, FleetSize, LargeFleet, Layout, PROVIDERS};
use tidegate_harness::process::output;
use tidegate_harness::timeline::Timeline;
use tokio::time::sleep;

const PROVIDER_LOST: &str = "provider-lost";
const ENDPOINT_LOST: &str = "endpoint-lost";
const SERVER_MEMORY: &str = "server-memory";
const SERVER_IDLE_CPU: &str = "server-idle-cpu";
const JOURNAL_BYTES: &str = "journal-bytes";
const CONFIG_CHECK: &str = "config-check";
pub(super) const ROWS: [&str; 7] =
    [PROVIDER_LOST, ENDPOINT_LOST, SERVER_MEMORY, SERVER_IDLE_CPU, JOURNAL_BYTES, CONFIG_CHECK, go_peer::ROW];

/// The size to which the targets apply.
pub(super) const ENDPOINTS: u32 = 100_000;
/// The large fleet is this many times the small one.
const GROWTH: usize = 10;
/// Six probers share the machine with everything else, so each gets less than the default. The smallest sample takes 300
/// probes a second, and the sweep gets the rest.
const PROBE_BUDGET: u32 = 400;
/// The default of a health check.
const PROBE_INTERVAL: Duration = Duration::from_millis(500);
/// Long enough to include the checks that run once a minute.
const IDLE_TIME: Duration = Duration::from_secs(60);
/// The first request for problems makes the server parse its configuration directory, once. This time is not measured.
const CONSOLE_WARM_UP: Duration = Duration::from_secs(15);
/// Time for the server to store the events that follow a decision, such as its acknowledgement.
const JOURNAL_DELAY: Duration = Duration::from_secs(1);
const CONFIG_CHECK_ROUNDS: usize = 3;
const WRITTEN_BYTES: &str = "tidegate_store_written_bytes_total";

pub(super) async fn run(runner: &mut BenchRunner, options: &BenchOptions) -> Result<Vec<BenchRow>> {
    let services = options.endpoints.unwrap_or(ENDPOINTS) as usize / ENDPOINTS_PER_SERVICE;
    let large = fleet_size(services);
    let small = fleet_size(services / GROWTH);
    let runs_max = small.services - 1;
    ensure!(options.runs() as usize <= runs_max, "--runs is at most {runs_max}: each run takes another service");
    runner.isolate(options, "true")?;

    let mut rows = Vec::new();
    let needs_both_fleets = options.includes(SERVER_MEMORY) || options.includes(JOURNAL_BYTES);
    let needs_large_fleet = [PROVIDER_LOST, ENDPOINT_LOST, SERVER_IDLE_CPU].iter().any(|id| options.includes(id));
    if needs_large_fleet || needs_both_fleets {
        let of_large = measure_fleet(runner, options, large).await?;
        rows.extend(of_large.rows(options, ""));
        if needs_both_fleets {
            let of_small = measure_fleet(runner, options, small).await?;
            rows.extend(growth_rows(options, &of_large, &of_small, &label(small)));
            rows.extend(of_small.rows(options, ".small"));
        }
    }
    if options.includes(CONFIG_CHECK) {
        rows.extend(config_check(runner, large, small).await?);
    }
    if options.includes(go_peer::ROW) {
        rows.extend(go_peer::compare(runner, options.go_peer.as_deref()).await?);
    }
    Ok(rows)
}

fn fleet_size(services: usize) -> FleetSize {
    let endpoints = services * ENDPOINTS_PER_SERVICE;
    let mut probe_interval = PROBE_INTERVAL;
    // The small fleet of a quick run may have no sample. All its endpoints are then probed, whatever the budget.
    if endpoints <= HealthCheck::TARGETS_MAX {
        probe_interval = probe_interval.max(Duration::from_secs(endpoints as u64) / PROBE_BUDGET);
    }
    FleetSize { services, subscribers: super::SUBSCRIBERS, probe_budget: PROBE_BUDGET, probe_interval }
}

fn label(size: FleetSize) -> String {
    format!("{} endpoints", size.services * ENDPOINTS_PER_SERVICE)
}

/// The measurements of one fleet. Those that no selected row needs are empty.
#[derive(Default)]
struct Samples {
    provider_lost_ms: Vec<f64>,
    envoy_share_ms: Vec<f64>,
    without_envoy_ms: Vec<f64>,
    endpoint_lost_ms: Vec<f64>,
    /// After each step.
    memory_mib: Vec<f64>,
    idle_percent: Vec<f64>,
    journal_bytes: Vec<f64>,
}

impl Samples {
    /// The selected rows that need no second fleet, with `suffix` after each ID.
    fn rows(&self, options: &BenchOptions, suffix: &str) -> Vec<BenchRow> {
        let mut rows = Vec::new();
        for (id, part, samples, unit) in [
            (PROVIDER_LOST, "", &self.provider_lost_ms, "ms"),
            (PROVIDER_LOST, ".envoy", &self.envoy_share_ms, "ms"),
            (PROVIDER_LOST, ".without-envoy", &self.without_envoy_ms, "ms"),
            (ENDPOINT_LOST, "", &self.endpoint_lost_ms, "ms"),
            (SERVER_MEMORY, "", &self.memory_mib, "MiB"),
            (SERVER_IDLE_CPU, "", &self.idle_percent, "%"),
        ] {
            if options.includes(id) {
                rows.push(row(format!("{id}{part}{suffix}"), samples.clone(), unit, None));
            }
        }
        rows
    }

    fn highest_memory_mib(&self) -> f64 {
        self.memory_mib.iter().copied().fold(0.0, f64::max)
    }
}

fn growth_rows(options: &BenchOptions, large: &Samples, small: &Samples, peer: &str) -> Vec<BenchRow> {
    let mut rows = Vec::new();
    if options.includes(SERVER_MEMORY) {
        let ratio = ratio_row(SERVER_MEMORY, &[large.highest_memory_mib()], peer, &[small.highest_memory_mib()]);
        rows.push(BenchRow { id: format!("{SERVER_MEMORY}.growth"), ..ratio });
    }
    if options.includes(JOURNAL_BYTES) {
        let of_large = median_row(format!("{JOURNAL_BYTES}.written"), &large.journal_bytes, "bytes");
        let of_small = median_row(format!("{JOURNAL_BYTES}.written.small"), &small.journal_bytes, "bytes");
        let ratio = ratio_row(JOURNAL_BYTES, &[of_large.value], peer, &[of_small.value]);
        rows.push(BenchRow { id: JOURNAL_BYTES.to_owned(), samples: of_large.samples, ..ratio });
        rows.extend([of_large, of_small]);
    }
    rows
}

/// A directory of the run, without what an earlier run with the same `--runs-dir` left in it.
fn fresh_dir(runner: &BenchRunner, name: &str) -> PathBuf {
    let dir = runner.base.join(name);
    let _ = std::fs::remove_dir_all(&dir);
    dir
}

async fn measure_fleet(runner: &BenchRunner, options: &BenchOptions, size: FleetSize) -> Result<Samples> {
    let timeline = &runner.timeline;
    timeline.always(&format!("starting a fleet of {}", label(size)));
    let begun = Instant::now();
    let fleet = LargeFleet::start(&fresh_dir(runner, &format!("scale-{}-services", size.services)), size).await?;
    timeline.always(&format!("  settled after {:.1} s", begun.elapsed().as_secs_f64()));
    let mut run = FleetRun { fleet, timeline, samples: Samples::default() };
    run.record_memory()?;
    if options.includes(SERVER_IDLE_CPU) {
        run.idle().await?;
    }
    let runs = options.runs() as usize;
    // Endpoints come first. After a provider's outage, its endpoints can return in decisions of their own, which would
    // count as the journal's bytes.
    if options.includes(ENDPOINT_LOST) || options.includes(JOURNAL_BYTES) {
        // The first decision after a start may store the whole state, so one more endpoint is lost than the journal's
        // row counts.
        for service in 0..=runs {
            run.lose_endpoint(service).await?;
        }
        run.samples.journal_bytes.remove(0);
    }
    if options.includes(PROVIDER_LOST) {
        run.lose_providers(runs).await?;
    }
    Ok(run.samples)
}

/// A running fleet and what has been measured on it.
struct FleetRun<'a> {
    fleet: LargeFleet,
    timeline: &'a Timeline,
    samples: Samples,
}

impl FleetRun<'_> {
    fn record_memory(&mut self) -> Result<()> {
        let resident = memory_mib(&self.fleet.server, "VmRSS")?;
        self.timeline.always(&format!("    the server has {resident:.0} MiB resident"));
        self.samples.memory_mib.push(resident);
        Ok(())
    }

    async fn idle(&mut self) -> Result<()> {
        self.fleet.show_console(CONSOLE_WARM_UP).await?;
        self.timeline.always("  measuring the idle server");
        let begun = Instant::now();
        let before = self.fleet.server.cpu_seconds()?;
        self.fleet.show_console(IDLE_TIME).await?;
        let percent = (self.fleet.server.cpu_seconds()? - before) / begun.elapsed().as_secs_f64() * 100.0;
        self.timeline.always(&format!("  idle, the server takes {percent:.1}% of a core"));
        self.samples.idle_percent.push(percent);
        self.record_memory()
    }

    /// Kills an endpoint of `service` under traffic. It stays dead.
    async fn lose_endpoint(&mut self, service: usize) -> Result<()> {
        let _traffic = self.fleet.send_traffic(service);
        let endpoint = self.fleet.unsampled_endpoint_in_use(service).await?;
        self.fleet.settle().await?;
        let written_before = self.written_bytes().await?;
        let times = self.fleet.lose_endpoint(&endpoint).await?;
        self.timeline.always(&format!("  endpoint {} lost: {times}", endpoint.name));
        self.samples.endpoint_lost_ms.push(times.all_acked_ms as f64);
        sleep(JOURNAL_DELAY).await;
        let written = self.written_bytes().await? - written_before;
        self.timeline.always(&format!("    the server wrote {written} bytes to its store"));
        self.samples.journal_bytes.push(written);
        self.record_memory()
    }

    async fn written_bytes(&self) -> Result<f64> {
        let page = self.fleet.api.metrics().await?;
        let value = page.lines().find_map(|line| line.strip_prefix(WRITTEN_BYTES));
        Ok(value.with_context(|| format!("the server has no metric {WRITTEN_BYTES}"))?.trim().parse()?)
    }

    /// Kills the providers in turn, because one that fails again soon is held down for longer.
    async fn lose_providers(&mut self, runs: usize) -> Result<()> {
        self.fleet.settle().await?;
        for run in 0..runs {
            let provider = run % PROVIDERS.len();
            let before = self.fleet.envoy_work().await?;
            let times = self.fleet.lose_provider(provider).await?;
            self.timeline.always(&format!("  provider {} lost: {times}", PROVIDERS[provider]));
            let after = self.fleet.envoy_work().await?;
            self.timeline.always(&format!(
                "    Envoy applied {} assignments, received {} bytes and used {:.2} s of CPU",
                after.assignments - before.assignments,
                after.xds_bytes - before.xds_bytes,
                after.cpu_seconds - before.cpu_seconds
            ));
            self.samples.provider_lost_ms.push(times.all_acked_ms as f64);
            self.samples.envoy_share_ms.push(times.envoy_share_ms() as f64);
            self.samples.without_envoy_ms.push(times.without_envoy_ms() as f64);
            self.record_memory()?;
            if run + 1 < runs {
                self.fleet.restore_provider(provider).await?;
            }
        }
        Ok(())
    }
}

/// Times `config check` on both fleets in turn, while nothing else runs.
async fn config_check(runner: &BenchRunner, large: FleetSize, small: FleetSize) -> Result<[BenchRow; 3]> {
    runner.timeline.always("timing `config check`");
    let large_dir = fresh_dir(runner, "config-check-large");
    let small_dir = fresh_dir(runner, "config-check-small");
    Layout::reserve(large)?.write(&large_dir)?;
    Layout::reserve(small)?.write(&small_dir)?;
    let mut large_ms = Vec::new();
    let mut small_ms = Vec::new();
    for _ in 0..CONFIG_CHECK_ROUNDS {
        for (dir, times) in [(&large_dir, &mut large_ms), (&small_dir, &mut small_ms)] {
            let mut command = tokio::process::Command::new(tidegate_harness::paths::program("tidegate")?);
            let begun = Instant::now();
            output(command.args(["config", "check"]).arg(dir)).await?;
            times.push(begun.elapsed().as_secs_f64() * 1e3);
        }
    }
    Ok([
        BenchRow { id: CONFIG_CHECK.to_owned(), ..ratio_row(CONFIG_CHECK, &large_ms, &label(small), &small_ms) },
        median_row(format!("{CONFIG_CHECK}.time"), &large_ms, "ms"),
        median_row(format!("{CONFIG_CHECK}.time.small"), &small_ms, "ms"),
    ])
}
