//! `bench readiness`: whether "protected" is true, how soon a broken prerequisite shows, whether a drill loses
//! requests, and how the residency report scales.
//!
//! Two fleets run for each core at a time. Times include the grace period in which an item is only unverified.
//! `noticed` covers servers, etcd, probers and DNS servers, `noticed.clusters` standby clusters, and `noticed.other`
//! the rest.
//!
//! With an optimised 0.4.0 on an EPYC, 35 of the 42 cases broke a prerequisite, `noticed.other` was 20.8 s, and none of
//! a drill's 806 requests failed. A year's report took 11.7 times a month's time, and 1.06 times its memory.

use super::entry::{self, DRILL_LOCKOUT, Tally, WAY_IN};
use super::{BenchOptions, BenchRunner, host_info, load_average, row};
use crate::schema::BenchRow;
use anyhow::{Context, Result, bail, ensure};
use futures::StreamExt;
use serde::Deserialize;
use std::path::Path;
use tidegate_harness::readiness::{
    BrokenPart, CASES, Case, FleetKind, Outcome, RestartOutcome, drill, play, restart_every_part,
};

const FALSE_PROTECTED: &str = "false-protected";
const FALSE_ALARMS: &str = "false-alarms";
const NOTICED: &str = "noticed";
const DRILL_FAILED: &str = "drill-failed";
const REPORT_YEAR: &str = "report-year";
const ROWS: [&str; 6] = [FALSE_PROTECTED, FALSE_ALARMS, NOTICED, DRILL_FAILED, DRILL_LOCKOUT, REPORT_YEAR];

/// The restarts of one fleet.
struct Restarts {
    name: &'static str,
    fleet: FleetKind,
}

const RESTARTS: [Restarts; 4] = [
    Restarts { name: "restarts-servers", fleet: FleetKind::Servers },
    Restarts { name: "restarts-cluster", fleet: FleetKind::Cluster },
    Restarts { name: "restarts-database", fleet: FleetKind::Database },
    Restarts { name: "restarts-dns", fleet: FleetKind::Dns },
];

/// Fleets spend most of their time waiting, so two run on each core.
const FLEETS_PER_CORE: usize = 2;
/// A fleet takes up to two of the host's sixteen address ranges.
const FLEETS_MAX: usize = 6;

/// The names that `--only` accepts.
pub(super) fn parts() -> Vec<&'static str> {
    let restarts = RESTARTS.iter().map(|restarts| restarts.name);
    ROWS.into_iter().chain([WAY_IN]).chain(restarts).chain(CASES.iter().map(|case| case.name)).collect()
}

pub(super) async fn run(runner: &mut BenchRunner, options: &BenchOptions) -> Result<Vec<BenchRow>> {
    runner.machine = Some(host_info(load_average(), "loopback and namespaces"));
    let mut rows = Vec::new();
    let outcomes = play_cases(runner, options).await?;
    let mut way_in = Tally::default();
    if options.includes(FALSE_PROTECTED) || options.includes(WAY_IN) {
        let result = entry::false_protected(runner).await;
        way_in = keep(runner, WAY_IN, result).unwrap_or_default();
    }
    if outcomes.len() + way_in.cases > 0 {
        rows.push(false_protected(&outcomes, way_in));
        rows.extend(noticed(&outcomes));
    }
    let restarted = restart_fleets(runner, options).await?;
    let mut healthy = Tally::default();
    if options.includes(FALSE_ALARMS) || options.includes(WAY_IN) {
        let result = entry::false_alarms(runner).await;
        healthy = keep(runner, WAY_IN, result).unwrap_or_default();
    }
    if restarted.len() + healthy.cases > 0 {
        rows.push(false_alarms(&restarted, healthy));
    }
    if options.includes(DRILL_LOCKOUT) {
        let result = entry::drill_lockout(runner).await;
        rows.extend(keep(runner, DRILL_LOCKOUT, result));
    }
    if options.includes(DRILL_FAILED) {
        let result = drill_failed(runner).await;
        rows.extend(keep(runner, DRILL_FAILED, result));
    }
    if options.includes(REPORT_YEAR) {
        rows.extend(keep(runner, REPORT_YEAR, report_year(options)).into_iter().flatten());
    }
    Ok(rows)
}

/// Reports a part that could not be measured. It fails the benchmark, but the other parts still run.
fn keep<T>(runner: &mut BenchRunner, name: &str, result: Result<T>) -> Option<T> {
    if let Err(error) = &result {
        runner.invariants_held = false;
        runner.timeline.always(&format!("! {name} could not be measured: {error:#}"));
    }
    result.ok()
}

fn fleets_at_once() -> usize {
    let cores = std::thread::available_parallelism().map_or(1, usize::from);
    (cores * FLEETS_PER_CORE).min(FLEETS_MAX)
}

/// Whether `fleet` can run here. A part that was asked for by name must.
fn is_runnable(runner: &BenchRunner, options: &BenchOptions, name: &str, fleet: FleetKind) -> Result<bool> {
    let Some(reason) = fleet.unsupported()? else { return Ok(true) };
    ensure!(!options.parts.iter().any(|part| part == name), "`{name}` cannot run on this machine: {reason}");
    runner.timeline.always(&format!("{name} is skipped: {reason}"));
    Ok(false)
}

async fn play_cases(runner: &mut BenchRunner, options: &BenchOptions) -> Result<Vec<Outcome>> {
    let seed = options.chaos.seed.unwrap_or_else(|| rand::random::<u32>().into());
    let wants_all = options.includes(FALSE_PROTECTED) || options.includes(NOTICED);
    let mut cases: Vec<Case> = Vec::new();
    for case in CASES.iter().filter(|case| wants_all || options.includes(case.name)) {
        if is_runnable(runner, options, case.name, case.fleet)? {
            cases.push(*case);
        }
    }
    if !cases.is_empty() {
        runner.timeline.always(&format!("playing {} cases with --seed {seed}", cases.len()));
    }
    let base = runner.base.clone();
    let play_one = |case: Case| {
        let runs = base.join(case.name);
        async move { (case.name, play(&case, seed, &runs).await) }
    };
    let mut played = futures::stream::iter(cases).map(play_one).buffer_unordered(fleets_at_once());
    let mut outcomes = Vec::new();
    while let Some((name, result)) = played.next().await {
        let Some(outcome) = keep(runner, name, result) else { continue };
        runner.invariants_held &= outcome.problems.is_empty();
        runner.timeline.always(&outcome.to_string());
        outcomes.push(outcome);
    }
    Ok(outcomes)
}

async fn restart_fleets(runner: &mut BenchRunner, options: &BenchOptions) -> Result<Vec<RestartOutcome>> {
    let mut selected = Vec::new();
    for Restarts { name, fleet } in RESTARTS {
        let is_wanted = options.includes(FALSE_ALARMS) || options.includes(name);
        if is_wanted && is_runnable(runner, options, name, fleet)? {
            let runs = runner.base.join(name);
            selected.push(async move { (name, restart_every_part(fleet, &runs).await) });
        }
    }
    let mut restarted = futures::stream::iter(selected).buffer_unordered(fleets_at_once());
    let mut outcomes = Vec::new();
    while let Some((name, result)) = restarted.next().await {
        let Some(outcome) = keep(runner, name, result) else { continue };
        runner.timeline.always(&format!("{name}: {outcome}"));
        outcomes.push(outcome);
    }
    Ok(outcomes)
}

/// A row that counts events among `samples`.
fn count_row(id: &str, count: usize, unit: &str, samples: usize, method: String) -> BenchRow {
    let row = row(id.to_owned(), vec![count as f64], unit, None).with_samples(samples);
    BenchRow { method: Some(method), ..row }
}

fn false_protected(outcomes: &[Outcome], way_in: Tally) -> BenchRow {
    let count = |holds: fn(&Outcome) -> bool| outcomes.iter().filter(|outcome| holds(outcome)).count();
    let broken = count(|outcome| outcome.case.breaks_prerequisite());
    let protected = count(Outcome::was_protected);
    let survived = count(|outcome| !outcome.was_protected() && outcome.has_failed_over());
    let method = format!(
        "Losses that `status` called protected, and whose failover then failed. {broken} cases broke a prerequisite, \
         and {} broke nothing that the failover needs. {protected} were called protected. Of the others, {survived} \
         failed over all the same. {} further cases are about the way in.",
        outcomes.len() - broken,
        way_in.cases
    );
    let wrong = count(|outcome| outcome.was_protected() && !outcome.has_failed_over());
    count_row(FALSE_PROTECTED, wrong + way_in.wrong, "losses", outcomes.len() + way_in.cases, method)
}

/// A fault that never showed counts as infinite.
fn noticed(outcomes: &[Outcome]) -> Vec<BenchRow> {
    let mut rows = Vec::new();
    for part in [BrokenPart::ControlPlane, BrokenPart::Cluster, BrokenPart::Other] {
        let id = match part {
            BrokenPart::ControlPlane => NOTICED.to_owned(),
            BrokenPart::Cluster => format!("{NOTICED}.clusters"),
            BrokenPart::Other => format!("{NOTICED}.other"),
        };
        let own = outcomes.iter().filter(|outcome| outcome.case.breaks_prerequisite() && outcome.case.part() == part);
        let ms = |outcome: &Outcome| outcome.noticed.map_or(f64::from(u32::MAX), |time| time.as_millis() as f64);
        let samples: Vec<f64> = own.map(ms).collect();
        if !samples.is_empty() {
            rows.push(row(id, samples, "ms", None));
        }
    }
    rows
}

fn false_alarms(outcomes: &[RestartOutcome], way_in: Tally) -> BenchRow {
    let restarts: usize = outcomes.iter().map(|outcome| outcome.restarts).sum();
    let readings: usize = outcomes.iter().map(|outcome| outcome.readings).sum();
    let alarms: usize = outcomes.iter().map(|outcome| outcome.alarms.len()).sum();
    let method = format!(
        "Losses that any server called unprotected during {restarts} restarts and rollouts. The samples are readings \
         of `status`, and {} fleets with entry probes, whose alarms count too.",
        way_in.cases
    );
    count_row(FALSE_ALARMS, alarms + way_in.wrong, "alarms", readings + way_in.cases, method)
}

async fn drill_failed(runner: &BenchRunner) -> Result<BenchRow> {
    if let Some(reason) = FleetKind::Drill.unsupported()? {
        bail!("{reason}");
    }
    let measured = drill::measure(&runner.base.join(DRILL_FAILED), &runner.timeline).await?;
    let method = format!(
        "Requests that failed or were shed from the start of a drill until its traffic was back. Clients never retry. \
         The database's switchovers paused writes for at most {} ms, and lost no acknowledged row.",
        measured.write_pause_ms
    );
    Ok(count_row(DRILL_FAILED, measured.unserved.len(), "requests", measured.requests, method))
}

/// The output of the report crate's benchmark `report_year`.
#[derive(Deserialize)]
struct ReportTimes {
    month_ms: f64,
    year_ms: f64,
    month_peak_kib: f64,
    year_peak_kib: f64,
    month_entries: u64,
    year_entries: u64,
}

fn read_report_times(path: &Path) -> Result<ReportTimes> {
    serde_json::from_slice(&std::fs::read(path)?).with_context(|| path.display().to_string())
}

/// The harness shares no code with the store, so another program generates the journals and measures the report.
fn report_year(options: &BenchOptions) -> Result<Vec<BenchRow>> {
    let path = options.report_times.as_deref().context("run it through `cargo xtask bench readiness`")?;
    let times = read_report_times(path)?;
    let method = format!(
        "The residency report took {:.0} ms for a simulated year of {} journal entries, and {:.0} ms for a month of {}.",
        times.year_ms, times.year_entries, times.month_ms, times.month_entries
    );
    let time = row(REPORT_YEAR.to_owned(), vec![times.year_ms / times.month_ms], "x", None);
    let memory_method =
        format!("Peak memory: {} KiB for the year, {} KiB for the month.", times.year_peak_kib, times.month_peak_kib);
    let memory = row(format!("{REPORT_YEAR}.memory"), vec![times.year_peak_kib / times.month_peak_kib], "x", None);
    Ok(vec![BenchRow { method: Some(method), ..time }, BenchRow { method: Some(memory_method), ..memory }])
}
