//! The results of all players on one class of one case.

use crate::case::Origin;
use crate::oracle::Oracle;
use crate::score::Score;
use serde::Serialize;
use std::collections::BTreeMap;

/// The controller's name among the players.
pub const PRODUCT: &str = "tidegate";

/// One class in one case.
#[derive(Debug, Clone, PartialEq, Serialize)]
pub struct Cell {
    /// Provenance of the case.
    #[serde(flatten)]
    pub origin: Origin,
    /// Length of the case in days.
    pub days: f64,
    /// `service/class`, with `@group` if needed to disambiguate.
    pub class: String,
    /// Dollars that the class declares for a move.
    pub migration: f64,
    /// Limits spread the class across regions. The optimum then has different mixes than the controller, so its flap
    /// count is not a bound.
    pub shares: bool,
    /// By player.
    pub scores: BTreeMap<String, Score>,
}

impl Cell {
    /// The score of [`Oracle::Optimum`].
    #[must_use]
    pub fn optimum(&self) -> &Score {
        &self.scores[Oracle::Optimum.name()]
    }
    /// A player's cost divided by the optimum's. Infinite (`null` in JSON) if the player does not serve the class.
    #[must_use]
    pub fn ratio(&self, player: &str) -> f64 {
        if self.scores[player].unserved > 0 {
            return f64::INFINITY;
        }
        self.scores[player].cost.0.max(1) as f64 / self.optimum().cost.0.max(1) as f64
    }
}
