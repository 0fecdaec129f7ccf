//! `bench chaos --kind evacuate`: compares what Tidegate claims about drains and narrowings with what the backends,
//! clusters and database members show. [`tidegate_harness::evacuation`] describes the fleet and its faults.
//!
//! - `false-done`: evacuations that the API or `--wait` called done while something that they did not list as staying
//!   served, ran, wrote or held data there.
//! - `false-within`: reports that said `within` of a period in which a forbidden country had the class's data.
//! - `unfinished`: evacuations that, once every fault was repaired, left a primary, a run or forbidden pods behind, did
//!   not end, or were not followed by `within` after the copy was deleted and attested.
//! - `left-after`: the longest time from the command of a narrowing without faults until the last request, byte of a
//!   stream or row in that country.
//! - `evacuation-rows-lost`: acknowledged rows that the primary lacked after an evacuation.
//! - `evacuations`, `evacuations-with-traffic`, `evacuation-faults`, `claims-of-done`, `claims-of-within`: the
//!   denominators. The API is read twice a second, and each answer of `done` is one claim.
//! - `evacuation-rounds-stalled`: rounds whose fleet did not start or recover. Each fails the run.

use super::super::{BenchRunner, host_info, load_average, row};
use crate::schema::BenchRow;
use anyhow::Result;
use std::path::Path;
use std::time::{Duration, Instant};
use tidegate_harness::evacuation::{RoundOutcome, Verdict, play};

pub(super) async fn run(
    runner: &mut BenchRunner,
    first_seed: u64,
    duration: Duration,
    failures_dir: &Path,
) -> Result<Vec<BenchRow>> {
    runner.machine.get_or_insert_with(|| host_info(load_average(), "namespaces"));
    let began = Instant::now();
    let mut rounds = Vec::new();
    while rounds.is_empty() || began.elapsed() < duration {
        let seed = first_seed.wrapping_add(rounds.len() as u64);
        let round = Box::pin(play(seed, failures_dir)).await?;
        runner.invariants_held &= !round.has_failed();
        runner.timeline.always(&format!("--kind evacuate --seed {seed}: {round}"));
        rounds.push(round);
    }
    Ok(rows(&rounds))
}

/// The samples of a row with a target are the cases that could have missed it, so a run without any misses it.
fn rows(rounds: &[RoundOutcome]) -> Vec<BenchRow> {
    let verdicts = Vec::from_iter(rounds.iter().flat_map(|round| &round.verdicts));
    let sum = |get: fn(&Verdict) -> usize| verdicts.iter().copied().map(get).sum::<usize>();
    let sum_rounds = |get: fn(&RoundOutcome) -> usize| rounds.iter().map(get).sum::<usize>();
    let count = |id: &str, unit: &str, value: usize, samples: usize| {
        row(id.to_owned(), vec![value as f64], unit, None).with_samples(samples)
    };
    let evacuations = verdicts.len();
    let done_claims = sum(|verdict| verdict.done_claims);
    let within_claims = sum(|verdict| verdict.within_claims);
    let left_after = verdicts.iter().filter_map(|verdict| verdict.left_after).map(|time| time.as_secs_f64());
    vec![
        count("false-done", "evacuations", sum(|verdict| verdict.false_done.is_some().into()), done_claims),
        count("false-within", "reports", sum(|verdict| verdict.false_within.len()), within_claims),
        count("unfinished", "evacuations", sum(|verdict| verdict.unfinished.is_some().into()), evacuations),
        row("left-after".to_owned(), left_after.collect(), "s", None),
        count("evacuation-rows-lost", "rows", sum_rounds(|round| round.lost), sum_rounds(|round| round.acknowledged)),
        count("evacuations", "evacuations", evacuations, rounds.len()),
        count("evacuations-with-traffic", "evacuations", sum(|verdict| verdict.had_traffic.into()), evacuations),
        count("evacuation-faults", "faults", sum_rounds(|round| round.faults), evacuations),
        count("claims-of-done", "claims", done_claims, evacuations),
        count("claims-of-within", "claims", within_claims, sum(|verdict| verdict.reports)),
        count("evacuation-rounds-stalled", "rounds", sum_rounds(|round| round.stall.is_some().into()), rounds.len()),
    ]
}
