//! Any month under any policy: the controller that ships, in virtual time, beside simpler rules and the best in hindsight.
//!
//! Owns traces, rivals, oracles, the bill and its reports (`docs/backtest.md`). Refuses to decide for the product, and to
//! believe its books: what it paid and how it moved is counted here, from the plans that it published.

pub mod baseline;
pub mod case;
pub(crate) mod command;
mod diff;
pub mod fleets;
mod generate;
mod html;
mod market;
mod menu;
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

pub use diff::{Diff, Difference, Permission, diff};
pub use policy::Policy;
pub use recipe::Options;
pub use study::{Against, Report, backtest};
pub use traces::Traces;

use tidegate_domain::{Millis, PicoDollars};

/// Twenty-four hours.
pub const DAY: Millis = Millis(24 * Millis::HOUR.0);
/// Of the JSON that is written here.
const FORMAT: &str = "tidegate-backtest/v1";

/// Why there is no result. Nothing was changed; trying again helps only after the mend.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum Error {
    /// A trace, a fleet or a name is wrong.
    #[error("{place}: {what}")]
    Input {
        /// File, line and column, as far as known.
        place: String,
        /// What is wrong there.
        what: String,
        /// What to do.
        mend: String,
    },
    /// A policy does not compile, or fails to answer.
    #[error("{0}")]
    Policy(String),
}

fn wrong(place: impl std::fmt::Display, what: impl std::fmt::Display, mend: &str) -> Error {
    Error::Input { place: place.to_string(), what: what.to_string(), mend: mend.to_owned() }
}

/// Of two in the middle, the lower.
fn median<T: Ord + Copy>(values: impl IntoIterator<Item = T>) -> Option<T> {
    let mut all: Vec<T> = values.into_iter().collect();
    all.sort_unstable();
    all.get(all.len().checked_sub(1)? / 2).copied()
}

/// So many dollars, to a billionth of one.
#[must_use]
pub fn money(dollars: f64) -> PicoDollars {
    PicoDollars((dollars * 1e9).round() as i128).part(1_000, 1)
}

/// For reports: no decision is made in floats.
#[must_use]
pub fn dollars(amount: PicoDollars) -> f64 {
    i64::try_from(amount.0).map_or_else(|_| amount.0 as f64, |small| small as f64) / 1e12
}

/// Chance that is the same on every machine, and in every version of `rand`.
#[must_use]
pub fn seeded(seed: u64) -> impl rand::Rng {
    <rand::rngs::Xoshiro256PlusPlus as rand::SeedableRng>::seed_from_u64(seed)
}
