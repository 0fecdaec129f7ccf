//! The check that every plan must pass before it is acted on.

use crate::lint::{self, Violation};
use tidegate_domain::{CycleInput, CycleOutput};

/// A value that passed [`authorize`], which is the only way to construct one.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Authorized<T>(T);

impl<T> Authorized<T> {
    #[must_use]
    pub fn get(&self) -> &T {
        &self.0
    }
    #[must_use]
    pub fn into_inner(self) -> T {
        self.0
    }
}

/// A plan was rejected, and the previous plan stays active. Retrying with the same input fails again.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("the plan is refused ({} violations){}", .violations.len(), first_three(.violations))]
pub struct PlanRejectedError {
    /// All violations, sorted. Never empty.
    pub violations: Vec<Violation>,
}

/// Checks `output` against `input`, independently of the planner: permitted set, policy mask, limits and safety rules.
/// On failure the active plan stays, and the caller raises `Alarm::PlanRefused`.
pub fn authorize(input: &CycleInput, output: CycleOutput) -> Result<Authorized<CycleOutput>, PlanRejectedError> {
    let violations = lint::check(input, &output);
    if violations.is_empty() { Ok(Authorized(output)) } else { Err(PlanRejectedError { violations }) }
}

/// The first three violations, each preceded by a semicolon.
fn first_three(violations: &[Violation]) -> String {
    violations.iter().take(3).map(|violation| format!("; {violation}")).collect()
}
