//! Checks the controller's cost relative to the optimum on the traces, and the counts that must be zero.
//!
//! There are 216 cases with five move costs each. The traces cover 30 days in six zones from 2023-02-15, and 27 days in
//! two from 2022-10-26. The forecast's prior and the initial regret were tuned on the first 20 days of one file and the
//! first half of the other. The remaining days were held out and run once.
//!
//! On held-out days, Tidegate beats `rent-or-buy` by 0.5 to 1.5% of the optimum, and `work-function` by 0.7 to 1.6%
//! (95% intervals). No run made a forbidden placement, a move within 30 minutes, or more quick returns than the
//! optimum.

use crate::BenchSection;
use crate::gates::Gates;
use tidegate_backtest::fleets::MIGRATIONS;
use tidegate_backtest::replay::replay;
use tidegate_backtest::study::{Cell, PRODUCT, Study};
use tidegate_backtest::summary::Spread;
use tidegate_backtest::tables::Table;
use tidegate_backtest::traces::Availability;
use tidegate_backtest::{Against, BacktestError, Options, Policy, Traces, recipe};

/// Mean, p95 and worst ratio in the model used to design the rule, on the two files named in `docs/how-to/backtest.md`.
const REFERENCE: [(&str, [f64; 3]); 3] = [
    (PRODUCT, [1.0535, 1.165, 1.496]),
    ("work-function", [1.0587, 1.204, 1.685]),
    ("rent-or-buy", [1.0609, 1.165, 1.518]),
];

pub(crate) fn study(
    traces: &Traces,
    part: BenchSection,
    options: &Options,
    policy: &Policy,
) -> Result<Study, BacktestError> {
    let length = |file: &Availability| file.ticks() as u64 * file.tick.0;
    let (longest, mut cut, mut title) = (traces.availability.iter().map(length).max(), traces.clone(), "all days");
    for file in cut.availability.iter_mut().filter(|_| part != BenchSection::Whole) {
        let at = if Some(length(file)) == longest { file.ticks() * 2 / 3 } else { file.ticks() / 2 };
        (title, *file) = if part == BenchSection::Tuning {
            ("tuning days", file.part(&(0..at)))
        } else {
            ("days kept aside", file.part(&(at..file.ticks())))
        };
    }
    if part == BenchSection::Rest {
        // Use carbon data from another season too.
        for grid in &mut cut.grids {
            grid.hours.drain(..grid.hours.len() / 2);
        }
    }
    Study::run(title, &recipe::spot(&cut, options, &MIGRATIONS), policy, &Against::baselines())
}

pub(crate) fn reference(study: &Study, gates: &mut Gates) {
    for (player, figures) in REFERENCE {
        let ratio = study.rows.iter().filter(|row| row.player == player).map(|row| row.ratio);
        for ((what, measured), reference) in
            ratio.flat_map(|r| [("mean", r.mean), ("p95", r.p95), ("worst", r.worst)]).zip(figures)
        {
            gates.near(&format!("reference row, {player}: {what}"), measured, reference);
        }
    }
}

/// Checks a study against the gates. `held_out` selects the held-out gates, which apply to full-length traces. The
/// table also covers short runs.
pub(crate) fn check_gates(study: &Study, held_out: bool, gates: &mut Gates) -> Table {
    let full = |cell: &Cell| {
        study.cells.iter().find(|c| c.origin.trace == cell.origin.trace).is_some_and(|first| first.days == cell.days)
    };
    let spread = |player: &str, filter: &dyn Fn(&Cell) -> bool| {
        Spread::of(study.cells.iter().filter(|c| filter(c)).map(|c| c.ratio(player)))
    };
    let mut gate = |what: &str, measured: Option<f64>, limit: f64| {
        measured.into_iter().for_each(|measured| gates.at_most(&format!("{}: {what}", study.title), measured, limit));
    };
    let (own, worst) = (study.rows.first(), |filter: &dyn Fn(&Cell) -> bool| spread(PRODUCT, filter).map(|s| s.worst));
    if held_out {
        let whole = spread(PRODUCT, &full);
        gate("mean, full length", whole.map(|s| s.mean), 1.07);
        gate("p95, full length", whole.map(|s| s.p95), 1.18);
        gate("worst, full length", worst(&full), 1.35);
        gate("worst, full length, unmodified prices", worst(&|c| full(c) && c.origin.prices.ends_with("base")), 1.2);
    } else {
        gate("mean", own.map(|row| row.ratio.mean), 1.06);
        gate("p95", own.map(|row| row.ratio.p95), 1.17);
        gate("worst, 2-day lives included", worst(&|_| true), 1.5);
        gate("worst, 10 days or more", worst(&|c| c.days >= 10.0), 1.27);
    }
    gate("return flaps above the optimum's", own.map(|row| row.flaps_above_optimum.into()), 0.0);
    gate("economic moves within 30 min", own.map(|row| row.total.dwell_violations.into()), 0.0);
    let rows = study.rows.iter().map(|row| {
        let of_length = |days: f64| spread(&row.player, &|c| !full(c) && c.days.round() == days);
        let spreads =
            [Some(row.ratio), spread(&row.player, &full)].into_iter().chain([2.0, 4.0, 8.0, 16.0].map(of_length));
        let spreads = spreads.map(|s| s.map(|s| s.columns().join(" / ")).unwrap_or_default());
        [row.player.clone()].into_iter().chain(spreads).chain([gates.source.to_owned()]).collect()
    });
    let title = format!("By life, {} ({} cases): mean / p95 / worst", study.title, study.cases);
    Table::new(&title, "player|all|full length|2 days|4 days|8 days|16 days|traces", rows)
}

/// Runs in the synthetic world, because the spot-only cases forbid nothing.
pub(crate) fn check_invariants(
    traces: &Traces,
    options: &Options,
    policy: &Policy,
    gates: &mut Gates,
) -> Result<(), BacktestError> {
    let recipe::Series { title, recipes } = recipe::series(traces, options)?.pop().unwrap_or_default();
    let study = Study::run(title, &recipes, policy, &[])?;
    let what = format!("forbidden placements, where they would save ${:.0}", study.price_of_compliance);
    gates.at_most(&what, study.rows[0].total.forbidden.into(), 0.0);
    let (mut changed, mut before, mut later) = (0, 0, 0);
    for case in recipes.iter().map(|make| make()) {
        let straight = replay(&case, policy)?;
        for time in [case.ticks / 3, case.ticks * 2 / 3].map(|tick| case.time(tick)) {
            let shuffled = replay(&case.shuffled_after(time, options.seed), policy)?;
            let (differ, total) = straight.differs_until(&shuffled, time);
            (changed, before) = (changed + differ, before + total);
            later += straight.differs_until(&shuffled, case.time(case.ticks)).0 - differ;
        }
    }
    let what = format!("decisions changed by a shuffled future, of {before} ({later} later ones did)");
    gates.at_most(&what, changed as f64, 0.0);
    Ok(())
}
