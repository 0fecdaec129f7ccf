//! Backtesting: replays traces through the real controller in virtual time, under any policy, and compares it with
//! baseline policies and the hindsight optimum (`docs/how-to/backtest.md`).
//!
//! The controller keeps accounts of its own, but a bug in them would then hide in its score too. Costs and moves are
//! therefore computed here, from the plans that it published.
//!
//! A *player* is anything that is scored: the controller (the *product*), a baseline, or an *oracle* that knows the
//! future. A *case* is one fleet over one period, and a *cell* is one class in one case. A *game* is the choice of
//! layouts and their costs that a cell offers to baselines and oracles.

pub mod baseline;
pub mod case;
mod cell;
mod diff;
pub mod fleets;
mod generate;
mod html;
mod layouts;
mod market;
pub mod oracle;
mod plots;
mod policy;
pub mod recipe;
pub mod replay;
pub mod score;
pub mod study;
pub mod summary;
pub mod tables;
pub mod traces;

pub use diff::{Difference, Permission, PolicyDiff, diff};
pub use policy::Policy;
pub use recipe::Options;
pub use study::{Against, Report, backtest};
pub use traces::Traces;

use tidegate_domain::{Millis, PicoDollars};

pub const DAY: Millis = Millis(24 * Millis::HOUR.0);
/// Version of the JSON output.
const FORMAT: &str = "tidegate-backtest/v1";

/// Backtest error. Nothing was changed, and retrying helps only after fixing the cause.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum BacktestError {
    /// A trace, a fleet or a name is wrong.
    #[error("{location}: {what}")]
    Input {
        /// File, line and column, as far as known.
        location: String,
        what: String,
        hint: String,
    },
    /// A policy fails to compile or evaluate.
    #[error("{0}")]
    Policy(String),
}

fn input_error(location: impl std::fmt::Display, what: impl std::fmt::Display, hint: &str) -> BacktestError {
    BacktestError::Input { location: location.to_string(), what: what.to_string(), hint: hint.to_owned() }
}

/// Joins names with commas. Only the first twenty are shown.
fn listed(names: impl IntoIterator<Item = impl std::fmt::Display>) -> String {
    let mut names = names.into_iter();
    let shown = names.by_ref().take(20).map(|name| name.to_string()).collect::<Vec<_>>().join(", ");
    match names.count() {
        0 => shown,
        more => format!("{shown} and {more} more"),
    }
}

/// The median; for an even count, the lower of the two middle values.
fn median<T: Ord + Copy>(values: impl IntoIterator<Item = T>) -> Option<T> {
    let mut all: Vec<T> = values.into_iter().collect();
    all.sort_unstable();
    all.get(all.len().checked_sub(1)? / 2).copied()
}

/// Converts dollars to `PicoDollars`, rounded to a billionth of a dollar.
#[must_use]
pub fn from_dollars(dollars: f64) -> PicoDollars {
    PicoDollars((dollars * 1e9).round() as i128).mul_div(1_000, 1)
}

/// Converts to floating-point dollars. Only for reports, never for decisions.
#[must_use]
pub fn dollars(amount: PicoDollars) -> f64 {
    i64::try_from(amount.0).map_or_else(|_| amount.0 as f64, |small| small as f64) / 1e12
}

/// A random generator that gives the same sequence on every platform and `rand` version.
#[must_use]
pub fn seeded(seed: u64) -> impl rand::Rng {
    <rand::rngs::Xoshiro256PlusPlus as rand::SeedableRng>::seed_from_u64(seed)
}
