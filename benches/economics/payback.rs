//! Measures what a payback window costs or saves, by replaying the same cases with and without one.
//!
//! These are the mean and worst ratios with seed 1, by the cost of one move. An on-demand instance costs $3.06 an hour.
//!
//! | `paybackWindow` | $0.10 | $0.50 | $2 | $8 | $24 |
//! |---|---|---|---|---|---|
//! | None | 1.030/1.16 | 1.045/1.16 | 1.058/1.26 | 1.052/1.33 | 1.065/1.42 |
//! | `4h` | 1.031/1.14 | 1.044/1.16 | 1.057/1.29 | 1.211/2.27 | 1.245/2.76 |
//! | `24h` | 1.048/1.22 | 1.048/1.18 | 1.056/1.26 | 1.050/1.35 | 1.060/1.42 |

use std::sync::Arc;
use tidegate_backtest::fleets::MIGRATIONS;
use tidegate_backtest::recipe::{self, Recipe};
use tidegate_backtest::study::{Cell, PRODUCT, Study};
use tidegate_backtest::summary::Spread;
use tidegate_backtest::tables::Table;
use tidegate_backtest::{BacktestError, Options, Policy, Traces};
use tidegate_domain::Millis;

const WINDOW_HOURS: [Option<u64>; 3] = [None, Some(4), Some(24)];

pub(crate) fn table(traces: &Traces, options: &Options, policy: &Policy) -> Result<Table, BacktestError> {
    let row = |hours: Option<u64>| {
        let window = hours.map(|hours| Millis(hours * Millis::HOUR.0));
        let recipes: Vec<Recipe> =
            recipe::spot(traces, options, &MIGRATIONS).into_iter().map(|make| with_window(make, window)).collect();
        let cells = Study::run("", &recipes, policy, &[])?.cells;
        let ratios = |filter: &dyn Fn(&&Cell) -> bool| {
            let spread = Spread::of(cells.iter().filter(filter).map(|cell| cell.ratio(PRODUCT)));
            spread.map(|spread| format!("{:.3} / {:.2}", spread.mean, spread.worst)).unwrap_or_default()
        };
        let by_cost = MIGRATIONS.map(|cost| ratios(&|cell| (cell.migration - cost).abs() < 0.005));
        let name = hours.map_or_else(|| "none".to_owned(), |hours| format!("{hours} h"));
        Ok([name, ratios(&|_| true)].into_iter().chain(by_cost).collect())
    };
    let rows: Vec<Vec<String>> = WINDOW_HOURS.into_iter().map(row).collect::<Result<_, BacktestError>>()?;
    let costs = MIGRATIONS.map(|cost| format!("${cost:.2}")).join("|");
    Ok(Table::new(
        "Cost over the optimum's, by the cost of a move: mean / worst",
        &format!("payback window|all|{costs}"),
        rows,
    ))
}

fn with_window(make: Recipe, window: Option<Millis>) -> Recipe {
    Box::new(move || {
        let mut case = make();
        Arc::make_mut(&mut case.fleet).economics.iter_mut().for_each(|economics| economics.payback_window = window);
        case
    })
}
