//! How much evidence a verdict takes, and how long it keeps requests away.

use crate::usual::POINTS_MAX;
use std::time::Duration;

/// However few failures convict an endpoint, a region takes this many of its endpoints.
const ENDPOINTS_MIN: u32 = 3;

/// The operator's settings.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Rules {
    /// How many rare failures make a verdict.
    pub failures: u32,
    /// A failing place waits for its next trial as long as its fault has lasted, but at least this long.
    pub wait_min: Duration,
    pub wait_max: Duration,
}

impl Rules {
    /// The points that make a verdict.
    pub(crate) fn points(&self) -> u32 {
        self.failures.saturating_mul(POINTS_MAX)
    }

    pub(crate) fn for_regions(self) -> Self {
        Self { failures: self.failures.max(ENDPOINTS_MIN), ..self }
    }
}
