//! Summarises cells into one row per player: cost ratios, confidence intervals and Pareto dominance.

use crate::score::Score;
use crate::seeded;
use crate::study::{Cell, PRODUCT};
use rand::RngExt;
use serde::Serialize;
use std::collections::BTreeMap;

const RESAMPLES: usize = 500;
/// Bootstrap block length in days. Availability periods and regret span midnight.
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
    values.get((values.len() * per_mille).div_ceil(1_000).checked_sub(1)?).copied()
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
    let mut migrations: Vec<f64> = cells.iter().map(|cell| cell.migration).collect();
    migrations.sort_by(f64::total_cmp);
    migrations.dedup();
    let draws = draws(cells);
    let product = resampled(cells, &draws, PRODUCT);
    let interval = |mut means: Vec<f64>| Some([quantile(&mut means, 25)?, quantile(&mut means, 975)?]);
    let row = |(player, role): (String, Role)| {
        let at =
            |m: &f64| Some((*m, Spread::of(cells.iter().filter(|c| c.migration == *m).map(|c| c.ratio(&player)))?));
        let total = cells.iter().map(|cell| &cell.scores[&player]).fold(Score::default(), Score::plus);
        let means = if total.unserved > 0 { Vec::new() } else { resampled(cells, &draws, &player) };
        let above = |shares: bool| {
            let cells = cells.iter().filter(|c| c.shares == shares);
            cells.map(|c| c.scores[&player].flaps.saturating_sub(c.optimum().flaps)).sum()
        };
        Some(Row {
            role,
            ratio: Spread::of(cells.iter().map(|cell| cell.ratio(&player)))?,
            above_product: interval(means.iter().zip(&product).map(|(own, product)| own - product).collect()),
            interval: interval(means),
            by_migration: migrations.iter().filter_map(at).collect(),
            flaps_above_optimum: above(false),
            flaps_above_with_shares: above(true),
            disqualified: role != Role::Hindsight && total.violations() > 0,
            pareto: false,
            total,
            player,
        })
    };
    let mut rows: Vec<Row> = players.into_iter().filter_map(row).collect();
    // Round to thousandths, so that float summation order cannot decide dominance.
    let point = |row: &Row| {
        let figures =
            [row.total.billed(), row.total.carbon_kg, row.total.slo_minutes].map(|f| (f * 1e3).round() as i64);
        (row.role != Role::Hindsight && !row.disqualified && row.total.unserved == 0).then_some(figures)
    };
    let points: Vec<[i64; 3]> = rows.iter().filter_map(point).collect();
    for row in &mut rows {
        row.pareto =
            point(row).is_some_and(|own| !points.iter().any(|p| *p != own && p.iter().zip(own).all(|(a, b)| *a <= b)));
    }
    rows
}

/// How often each day is drawn, by trace, resample and day: the circular block bootstrap of Politis and Romano (1992).
/// Cells of one trace share their draws, or a thousand cells would count as a thousand independent months.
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
    let mut sums = vec![(0.0, 0.0); RESAMPLES];
    for cell in cells {
        let scores = [&cell.scores[player], cell.optimum()];
        for (sum, counts) in sums.iter_mut().zip(draws.get(cell.origin.trace.as_str()).into_iter().flatten()) {
            let [own, best] = scores
                .map(|s| s.daily.iter().zip(&counts[cell.origin.first_day..]).map(|(cost, n)| cost * n).sum::<f64>());
            // A short run is weighted by how much of it was drawn.
            let whole = crate::dollars(scores[1].cost).max(1e-12);
            *sum = (sum.0 + own / whole, sum.1 + best / whole);
        }
    }
    sums.into_iter().filter(|sum| sum.1 > 0.0).map(|(own, best)| own / best).collect()
}
