//! The check that every plan must pass before it is acted on: an output becomes `Authorized` only if the linter finds
//! no violation.

use crate::lint::{self, Fault};
use std::fmt;
use tidegate_domain::{CycleInput, CycleOutput};

/// A value that passed [`authorize`], which is the only way to construct one.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Authorized<T>(T);

impl<T> Authorized<T> {
    /// Borrows the authorised value.
    #[must_use]
    pub fn get(&self) -> &T {
        &self.0
    }
    /// Returns the authorised value.
    #[must_use]
    pub fn into_inner(self) -> T {
        self.0
    }
}

/// A plan was rejected, and the previous plan stays active. Retrying with the same input fails again.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Refusal {
    /// All violations, sorted. Never empty.
    pub faults: Vec<Fault>,
}
impl fmt::Display for Refusal {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "the plan is refused ({} violations)", self.faults.len())?;
        self.faults.iter().take(3).try_for_each(|fault| write!(f, "; {fault}"))
    }
}
impl std::error::Error for Refusal {}

/// Checks `output` against `input`, independently of the planner: permitted set, policy mask, limits and every safety
/// rule.
///
/// # Errors
/// Returns every violation found. The active plan stays, and the caller raises `Alarm::PlanRefused`.
pub fn authorize(input: &CycleInput, output: CycleOutput) -> Result<Authorized<CycleOutput>, Refusal> {
    let faults = lint::check(input, &output);
    if faults.is_empty() { Ok(Authorized(output)) } else { Err(Refusal { faults }) }
}
