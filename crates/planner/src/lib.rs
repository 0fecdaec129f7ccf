//! The planner: all of Tidegate's decisions, as pure functions of complete observations.
//!
//! It covers health verdicts ([`health`]), placement, cost evaluation, pacing, the report and the plan linter. A plan
//! can only be acted on after passing [`authorize`]. The crate uses no I/O, async, clocks, randomness, floats or
//! serialisation, so the same input gives bit-identical output and every decision can be replayed.

#![deny(clippy::float_arithmetic, clippy::lossy_float_literal)]

pub mod canary;
pub mod cost;
pub mod health;
pub mod lint;
pub mod why;

mod authorize;
mod capacity;
mod context;
mod cycle;
mod draft;
mod explain;
mod pace;
mod preview;
mod remap;
mod safety;

pub use authorize::{Authorized, PlanRejectedError, authorize};
pub use context::supply::{forbids_region, is_forbidden};
pub use cycle::cycle;
pub use health::unconfirmed_failures;
pub use preview::contingency::{Contingency, contingencies, gaps, simulate_cycle, single_losses, what_if};
pub use preview::drain::{DrainError, DrainPreview, DrainStep, drain_check};
pub use remap::{remap_cost_state, remap_state};

/// The planner's version. Every decision records it, and must be replayed by the same version.
pub const VERSION: &str = concat!("kernel-", env!("CARGO_PKG_VERSION"), "+", env!("TIDEGATE_KERNEL_SOURCE"));
