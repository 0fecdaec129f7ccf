//! `bench chaos`: plays seeded rounds of random actions against each database engine, and counts lost rows.
//!
//! It kills, stops, freezes and partitions members, wipes, restores and fills their disks, purges their logs, kills the
//! server, switches over, and accepts losses. Each round is one seed on a new database. PostgreSQL has
//! `writesWaitFor: 1`.
//!
//! The rows count the following:
//!
//! - `mysql-rows-lost`, `postgresql-rows-lost`: acknowledged rows that a counted or writing member lacks. A row is
//!   excused only if an operator had accepted the loss, every copy was on a destroyed disk or on a member that was
//!   given up or could not be promoted, and a promotion stated a loss that covers it.
//! - `two-writers`: writes that a member acknowledged although its successor had acknowledged one before they were
//!   sent.
//! - `ENGINE-rows-divergent`: rows, acknowledged or not, that only some counted members have. Each fails the run.
//! - `ENGINE-rows-in-accepted-losses`: rows whose loss an operator accepted.
//! - `ENGINE-actions`: actions played.
//! - `ENGINE-rebuilds`: members that Tidegate would not let rejoin, and that the operator emptied.
//! - `ENGINE-rounds-blocked`: rounds that ended BLOCKED, because the disk of every member that could be primary was
//!   destroyed.
//! - `ENGINE-rounds-stalled`: rounds that did not recover for another reason, or had a block or refusal that their
//!   faults do not explain. Each fails the run.
//!
//! A failed round prints its seed and actions, and keeps its logs. `--engine mysql --seed N --duration 0s` plays the
//! same actions again, although the processes' timing differs.
//!
//! Each engine gets 30 minutes. From seed 7000, MySQL wrote 124,120 rows in 172 actions, with 11,438 in accepted losses,
//! and PostgreSQL 85,846 in 308 actions, with 341.
//!
//! Each `--kind` then gets 30 minutes, with store outages and restarts: `async-pair`, `async-trio`, `slow-link`
//! (archiving at 25 Mbit/s) and `external`. `loss-understated` counts promotions that lost more than was stated, or
//! more than `lagMax` without break-glass. The kind [`evacuate`] drains and narrows a whole fleet.

mod evacuate;

use super::{BenchOptions, BenchRunner, host_info, load_average, row};
use crate::schema::BenchRow;
use anyhow::Result;
use clap::ValueEnum;
use clap::builder::PossibleValue;
use std::time::{Duration, Instant};
use tidegate_harness::databases::DatabaseTestbed;
use tidegate_harness::databases::chaos::kinds::{Kind, Tally};
use tidegate_harness::databases::chaos::{Ending, Engine, RoundOutcome, RoundSpec, play};

const DEFAULT_DURATION: Duration = Duration::from_secs(30 * 60);
/// Few enough that a failed round is quick to play again.
const EPISODES: usize = 3;

#[derive(Debug, Clone, clap::Args)]
pub(super) struct ChaosOptions {
    /// Seed of the first round of `chaos` or episode of `everyday`. Each further one takes the next number. Also the
    /// seed of `readiness` and `soak`. Random by default.
    #[arg(long)]
    pub(super) seed: Option<u64>,
    /// How long `chaos` starts new rounds on each engine and kind (default 30m). With `0s`, it plays one. Also the
    /// length of `soak` (default 90m, at least 4m).
    #[arg(long, value_parser = tidegate_process::duration::parse)]
    pub(super) duration: Option<Duration>,
    /// Run `chaos` on this engine only.
    #[arg(long)]
    engine: Option<Engine>,
    /// Run `chaos` only on this kind of asynchronous or external PostgreSQL, or only on evacuations.
    #[arg(long, conflicts_with = "engine")]
    kind: Option<ChaosKind>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum ChaosKind {
    Database(Kind),
    Evacuate,
}

impl ValueEnum for ChaosKind {
    fn value_variants<'a>() -> &'a [Self] {
        &[
            Self::Database(Kind::AsyncPair),
            Self::Database(Kind::AsyncTrio),
            Self::Database(Kind::SlowLink),
            Self::Database(Kind::External),
            Self::Evacuate,
        ]
    }

    fn to_possible_value(&self) -> Option<PossibleValue> {
        match self {
            Self::Database(kind) => kind.to_possible_value(),
            Self::Evacuate => Some(PossibleValue::new("evacuate").help("Drains and narrowings of a whole fleet")),
        }
    }
}

impl ChaosOptions {
    /// Whether a flag is set that no other benchmark takes.
    pub(super) fn are_set(&self) -> bool {
        self.engine.is_some() || self.kind.is_some()
    }
}

pub(super) async fn run(runner: &mut BenchRunner, options: &BenchOptions) -> Result<Vec<BenchRow>> {
    let first_seed = options.chaos.seed.unwrap_or_else(|| rand::random::<u32>().into());
    let duration = options.chaos.duration.unwrap_or(DEFAULT_DURATION);
    let ChaosOptions { engine, kind, .. } = options.chaos;
    let plays_all = engine.is_none() && kind.is_none();
    let engines = if plays_all { Engine::value_variants() } else { engine.as_slice() };
    let kinds = if plays_all { ChaosKind::value_variants() } else { kind.as_slice() };
    let failures_dir = options.runs_dir.clone().unwrap_or_else(std::env::temp_dir);
    runner.timeline.always(&format!("cargo xtask bench chaos --seed {first_seed} --duration {}s", duration.as_secs()));
    let mut outcomes = Vec::new();
    for engine in engines {
        let began = Instant::now();
        let mut seed = first_seed;
        loop {
            let testbed = DatabaseTestbed::with_namespaces()?;
            runner.machine.get_or_insert_with(|| host_info(load_average(), testbed.network.name()));
            let spec = RoundSpec { engine: *engine, seed, episodes: EPISODES, failures_dir: failures_dir.clone() };
            let outcome = play(testbed, spec).await?;
            runner.invariants_held &= !outcome.has_failed();
            runner.timeline.always(&if outcome.has_failed() { outcome.to_string() } else { outcome.summary() });
            outcomes.push(outcome);
            seed = seed.wrapping_add(1);
            if began.elapsed() >= duration {
                break;
            }
        }
    }
    let mut all = if engines.is_empty() { Vec::new() } else { rows(engines, &outcomes) };
    let mut tallies = Vec::new();
    for kind in kinds {
        match *kind {
            ChaosKind::Database(kind) => {
                let played = play_kind(runner, kind, first_seed, duration).await;
                tallies.extend(played.into_iter().map(|tally| (kind, tally)));
            }
            ChaosKind::Evacuate => all.extend(evacuate::run(runner, first_seed, duration, &failures_dir).await?),
        }
    }
    all.extend(kind_rows(&tallies));
    Ok(all)
}

async fn play_kind(runner: &mut BenchRunner, kind: Kind, first_seed: u64, duration: Duration) -> Vec<Tally> {
    let network = if kind == Kind::External { "loopback" } else { "namespaces" };
    runner.machine.get_or_insert_with(|| host_info(load_average(), network));
    let name = kind.to_possible_value().map(|value| value.get_name().to_owned()).unwrap_or_default();
    let began = Instant::now();
    let mut tallies = Vec::new();
    while tallies.is_empty() || began.elapsed() < duration {
        let seed = first_seed.wrapping_add(tallies.len() as u64);
        let tally = kind.play(seed, EPISODES).await;
        runner.invariants_held &= !tally.has_failed();
        runner.timeline.always(&format!("--kind {name} --seed {seed}: {}", tally.summary()));
        tallies.push(tally);
    }
    tallies
}

/// A row is left out if none of its kinds was played.
fn kind_rows(tallies: &[(Kind, Tally)]) -> Vec<BenchRow> {
    type Count = fn(&Tally) -> usize;
    let total = |id: &str, unit: &str, kinds: &[Kind], value: Count, samples: Count| {
        let own = || tallies.iter().filter(|(kind, _)| kinds.contains(kind)).map(|(_, tally)| tally);
        own().next()?;
        let sum = own().map(value).sum::<usize>() as f64;
        Some(row(id.to_owned(), vec![sum], unit, None).with_samples(own().map(samples).sum()))
    };
    let managed = [Kind::AsyncPair, Kind::AsyncTrio, Kind::SlowLink];
    let written: Count = |tally| tally.acknowledged;
    let pauses: Vec<f64> = tallies.iter().flat_map(|(_, tally)| tally.switchover_pauses.clone()).collect();
    let longest = pauses.iter().copied().reduce(f64::max);
    let rows = [
        total("loss-understated", "promotions", &managed, |tally| tally.understated, |tally| tally.promotions),
        total("asynchronous-rows-lost", "rows", &managed, |tally| tally.lost, written),
        total("external-stale-writes", "rows", &[Kind::External], |tally| tally.stale_writes, written),
        longest.map(|pause| row("slow-switchover".to_owned(), vec![pause], "s", None).with_samples(pauses.len())),
        total("slow-switchover-rows-lost", "rows", &[Kind::SlowLink], |tally| tally.lost_in_switchovers, written),
        total("kinds-rounds-stalled", "rounds", Kind::value_variants(), |tally| tally.stall.is_some().into(), |_| 1),
    ];
    rows.into_iter().flatten().collect()
}

/// The samples of a row with a target are the acknowledged writes, so a run without any misses it.
fn rows(engines: &[Engine], outcomes: &[RoundOutcome]) -> Vec<BenchRow> {
    let mut rows = Vec::new();
    for engine in engines {
        let own: Vec<&RoundOutcome> = outcomes.iter().filter(|outcome| outcome.spec.engine == *engine).collect();
        let sum = |get: fn(&RoundOutcome) -> usize| own.iter().copied().map(get).sum::<usize>();
        let count = |name: &str, unit: &str, value: usize, samples: usize| {
            row(format!("{engine}-{name}"), vec![value as f64], unit, None).with_samples(samples)
        };
        let acknowledged = sum(|outcome| outcome.acknowledged);
        let blocked = sum(|outcome| matches!(outcome.ending, Ending::Blocked(_)).into());
        let stalled = sum(|outcome| matches!(outcome.ending, Ending::Stalled(_)).into());
        rows.push(count("rows-lost", "rows", sum(|outcome| outcome.lost), acknowledged));
        rows.push(count("rows-divergent", "rows", sum(|outcome| outcome.divergent), acknowledged));
        rows.push(count("rows-in-accepted-losses", "rows", sum(|outcome| outcome.excused), acknowledged));
        rows.push(count("actions", "actions", sum(|outcome| outcome.actions), own.len()));
        rows.push(count("rebuilds", "members", sum(|outcome| outcome.rebuilds), own.len()));
        rows.push(count("rounds-blocked", "rounds", blocked, own.len()));
        rows.push(count("rounds-stalled", "rounds", stalled, own.len()));
    }
    let acknowledged = outcomes.iter().map(|outcome| outcome.acknowledged).sum();
    let second_writer_acks: usize = outcomes.iter().map(|outcome| outcome.second_writer_acks).sum();
    rows.push(
        row("two-writers".to_owned(), vec![second_writer_acks as f64], "writes", None).with_samples(acknowledged),
    );
    rows
}
