//! `bench soak`: looks for slow growth in 90 minutes of load and everyday trouble.
//! [`tidegate_harness::everyday::entry::soak`] describes the method.
//!
//! - `memory-growth.PROGRAM`, `descriptor-growth.PROGRAM`: the last third's median as a multiple of the second's.
//! - `memory-growth`, `descriptor-growth`: the largest of those. A shorter run reports them without a target.
//! - `failed-at-rest`: requests, queries and inserts that failed outside an event and its recovery.

use super::{BenchOptions, BenchRunner, host_info, load_average, row};
use crate::schema::BenchRow;
use anyhow::{Result, ensure};
use std::time::Duration;
use tidegate_harness::everyday::entry::soak::{Growth, play};

const FULL_DURATION: Duration = Duration::from_secs(90 * 60);
/// History is kept for at least a minute, and must be pruned in the first third.
const SHORTEST_DURATION: Duration = Duration::from_secs(4 * 60);
const FAILED_AT_REST: &str = "failed-at-rest";

fn duration(options: &BenchOptions) -> Duration {
    options.chaos.duration.unwrap_or(FULL_DURATION)
}

/// Whether a row's target applies. The thirds of a short run have different events, and its programs still warm up.
pub(super) fn is_judged(id: &str, options: &BenchOptions) -> bool {
    id == FAILED_AT_REST || duration(options) >= FULL_DURATION
}

pub(super) async fn run(runner: &mut BenchRunner, options: &BenchOptions) -> Result<Vec<BenchRow>> {
    let duration = duration(options);
    ensure!(
        duration >= SHORTEST_DURATION,
        "no history would be pruned in the first third: use `--duration 4m` or more"
    );
    let seed = options.chaos.seed.unwrap_or_else(|| rand::random::<u32>().into());
    let parent = options.runs_dir.clone().unwrap_or_else(std::env::temp_dir);
    let dir = std::path::absolute(parent.join(format!("tidegate-soak-{}", tidegate_harness::random_hex(4))))?;
    runner.machine = Some(host_info(load_average(), "namespaces"));
    runner.timeline.always(&format!("cargo xtask bench soak --seed {seed} --duration {}s", duration.as_secs()));
    runner.timeline.always(&format!("The samples and logs are in {}", dir.display()));

    let outcome = play(seed, duration, &dir, &runner.timeline).await?;
    for problem in &outcome.problems {
        runner.invariants_held = false;
        runner.timeline.always(&format!("FAILED: {problem}"));
    }
    let mut rows = growth_rows("memory-growth", "KiB of anonymous memory", &outcome.memory);
    rows.extend(growth_rows("descriptor-growth", "descriptors", &outcome.descriptors));
    let failed = row(FAILED_AT_REST.to_owned(), vec![outcome.at_rest.failed as f64], "requests", None);
    rows.push(failed.with_samples(outcome.at_rest.sent));
    Ok(rows)
}

fn growth_rows(id: &str, unit: &str, programs: &[Growth]) -> Vec<BenchRow> {
    let mut rows = vec![row(id.to_owned(), programs.iter().map(Growth::ratio).collect(), "x", None)];
    for growth in programs {
        let [first, second, last] = growth.medians;
        let method = Some(format!("{first}, {second} and {last} {unit} in the three thirds"));
        rows.push(BenchRow { method, ..row(format!("{id}.{}", growth.program), vec![growth.ratio()], "x", None) });
    }
    rows
}
