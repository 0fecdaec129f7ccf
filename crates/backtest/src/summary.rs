//! Summarises cells into one row per player: cost ratios, confidence intervals and Pareto dominance.

use crate::cell::{Cell, PRODUCT};
use crate::score::Score;
use crate::{dollars, seeded};
use rand::RngExt;
use serde::Serialize;
use std::collections::BTreeMap;

const RESAMPLES: usize = 500;
/// Bootstrap block length in days. Availability periods and regret span midnight, so neighbouring days are not
/// independent, and are drawn together.
const BLOCK: usize = 3;

/// The kind of player.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize)]
#[serde(rename_all = "snake_case")]
pub enum Role {
    /// The controller under the policy.
    Product,
    /// A policy that could run instead.
    #[serde(rename = "rival")]
    Alternative,
    /// Knows the future. A reference, not a contestant.
    Hindsight,
}

/// Distribution of cost ratios to the optimum.
#[derive(Debug, Clone, Copy, PartialEq, Serialize)]
pub struct Spread {
    pub cells: usize,
    /// Unweighted mean.
    pub mean: f64,
    /// By nearest rank.
    pub p95: f64,
    pub worst: f64,
}

impl Spread {
    /// Returns `None` if there are no ratios.
    pub fn of(ratios: impl IntoIterator<Item = f64>) -> Option<Self> {
        let mut all: Vec<f64> = ratios.into_iter().collect();
        let p95 = quantile(&mut all, 950)?;
        let worst = quantile(&mut all, 1_000)?;
        Some(Self { cells: all.len(), mean: all.iter().sum::<f64>() / all.len() as f64, p95, worst })
    }
}

/// Nearest-rank quantile, in per mille. Sorts `values`.
pub fn quantile(values: &mut [f64], per_mille: usize) -> Option<f64> {
    values.sort_by(f64::total_cmp);
    let rank = (values.len() * per_mille).div_ceil(1_000);
    values.get(rank.checked_sub(1)?).copied()
}

/// One player in all cells of a study.
#[derive(Debug, Clone, PartialEq, Serialize)]
pub struct Row {
    pub player: String,
    pub role: Role,
    /// Cost ratio to the optimum.
    pub ratio: Spread,
    /// 95% confidence interval of the mean. `None` if no trace has two blocks of days.
    pub interval: Option<[f64; 2]>,
    /// 95% confidence interval of the mean minus the controller's, on the same days.
    pub above_product: Option<[f64; 2]>,
    /// Ratios by migration cost in dollars, ascending.
    pub by_migration: Vec<(f64, Spread)>,
    /// Sum over all cells.
    pub total: Score,
    /// Return flaps beyond the optimum's, cell by cell, on single sites.
    pub flaps_above_optimum: u32,
    /// The same in cells with [`Cell::shares`].
    pub flaps_above_with_shares: u32,
    /// A contestant that broke a rule.
    pub disqualified: bool,
    /// No other contestant that kept the rules is as good in billed dollars, carbon and SLO minutes, and better in one.
    pub pareto: bool,
}

pub(crate) fn summarise(cells: &[Cell], players: Vec<(String, Role)>) -> Vec<Row> {
    let draws = draws(cells);
    let product_means = resampled(cells, &draws, PRODUCT);
    let mut rows = Vec::new();
    for (player, role) in players {
        let Some(ratio) = Spread::of(cells.iter().map(|cell| cell.ratio(&player))) else { continue };
        let total = cells.iter().map(|cell| &cell.scores[&player]).fold(Score::default(), Score::plus);
        let means = if total.unserved > 0 { Vec::new() } else { resampled(cells, &draws, &player) };
        let above_product = means.iter().zip(&product_means).map(|(own, product)| own - product).collect();
        rows.push(Row {
            role,
            ratio,
            above_product: confidence_interval(above_product),
            interval: confidence_interval(means),
            by_migration: by_migration(cells, &player),
            flaps_above_optimum: excess_flaps(cells.iter().filter(|cell| !cell.shares), &player),
            flaps_above_with_shares: excess_flaps(cells.iter().filter(|cell| cell.shares), &player),
            disqualified: role != Role::Hindsight && total.violations() > 0,
            pareto: false,
            total,
            player,
        });
    }
    let points: Vec<[i64; 3]> = rows.iter().filter_map(pareto_point).collect();
    for row in &mut rows {
        row.pareto = pareto_point(row).is_some_and(|own| !points.iter().any(|other| dominates(*other, own)));
    }
    rows
}

/// The range that holds the middle 95% of the resampled means.
fn confidence_interval(mut means: Vec<f64>) -> Option<[f64; 2]> {
    Some([quantile(&mut means, 25)?, quantile(&mut means, 975)?])
}

fn by_migration(cells: &[Cell], player: &str) -> Vec<(f64, Spread)> {
    let mut migrations: Vec<f64> = cells.iter().map(|cell| cell.migration).collect();
    migrations.sort_by(f64::total_cmp);
    migrations.dedup();
    let spread = |migration: f64| {
        let ratios = cells.iter().filter(|cell| cell.migration == migration).map(|cell| cell.ratio(player));
        Some((migration, Spread::of(ratios)?))
    };
    migrations.into_iter().filter_map(spread).collect()
}

fn excess_flaps<'a>(cells: impl Iterator<Item = &'a Cell>, player: &str) -> u32 {
    cells.map(|cell| cell.scores[player].flaps.saturating_sub(cell.optimum().flaps)).sum()
}

/// Billed dollars, carbon and SLO minutes of a contestant that served every class and kept the rules. Equal totals can
/// differ in their last bits by the order of summation, so they are rounded to thousandths before they are compared.
fn pareto_point(row: &Row) -> Option<[i64; 3]> {
    if row.role == Role::Hindsight || row.disqualified || row.total.unserved > 0 {
        return None;
    }
    Some([row.total.billed(), row.total.carbon_kg, row.total.slo_minutes].map(|figure| (figure * 1e3).round() as i64))
}

/// Whether `a` is at least as good as `b` in every figure, and better in one.
fn dominates(a: [i64; 3], b: [i64; 3]) -> bool {
    a != b && a.into_iter().zip(b).all(|(a, b)| a <= b)
}

/// How often each day is drawn, by trace, resample and day: the circular block bootstrap of Politis and Romano (1992).
/// Cells of one trace replay the same days. Drawn separately, a thousand cells would count as a thousand independent
/// months and give too narrow an interval, so they share their draws.
fn draws(cells: &[Cell]) -> BTreeMap<&str, Vec<Vec<f64>>> {
    let mut lengths = BTreeMap::<&str, usize>::new();
    let mut rng = seeded(0);
    for cell in cells {
        let days = lengths.entry(&cell.origin.trace).or_default();
        *days = (cell.origin.first_day + cell.optimum().daily.len()).max(*days);
    }
    if lengths.values().all(|days| *days < 2 * BLOCK) {
        return BTreeMap::new();
    }
    let mut draw = |days: usize| {
        let mut counts = vec![0.0; days];
        let blocks = std::iter::repeat_with(|| rng.random_range(0..days)).flat_map(|first| first..first + BLOCK);
        blocks.take(days).for_each(|day| counts[day % days] += 1.0);
        counts
    };
    lengths.into_iter().map(|(trace, days)| (trace, (0..RESAMPLES).map(|_| draw(days)).collect())).collect()
}

/// The mean ratio in each resample.
fn resampled(cells: &[Cell], draws: &BTreeMap<&str, Vec<Vec<f64>>>, player: &str) -> Vec<f64> {
    let mut own = vec![0.0; RESAMPLES];
    let mut best = vec![0.0; RESAMPLES];
    for cell in cells {
        let Some(resamples) = draws.get(cell.origin.trace.as_str()) else { continue };
        let score = &cell.scores[player];
        let optimum = cell.optimum();
        // A resample may draw few of a short run's days, or none, so the cell has no reliable ratio of its own.
        // Dividing by the optimum's cost over all its days weights the cell by how much of it was drawn.
        let whole = dollars(optimum.cost).max(1e-12);
        for (i, counts) in resamples.iter().enumerate() {
            let counts = &counts[cell.origin.first_day..];
            own[i] += drawn_cost(score, counts) / whole;
            best[i] += drawn_cost(optimum, counts) / whole;
        }
    }
    own.into_iter().zip(best).filter(|(_, best)| *best > 0.0).map(|(own, best)| own / best).collect()
}

/// The cost of each day, times how often that day was drawn.
fn drawn_cost(score: &Score, counts: &[f64]) -> f64 {
    score.daily.iter().zip(counts).map(|(cost, count)| cost * count).sum()
}
