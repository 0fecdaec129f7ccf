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
mod contingency;
mod cost_goal;
mod cycle;
mod draft;
mod drain;
mod explain;
mod failback;
mod follow;
mod goal;
mod hold_down;
mod ledger;
mod pace;
mod padding;
mod pid;
mod pods;
mod previous;
mod relocate;
mod remap;
mod reversals;
mod safety;
mod slowdown;
mod unconfirmed;
mod unsettled;

pub use authorize::{Authorized, PlanRejectedError, authorize};
pub use capacity::{forbids_region, is_forbidden};
pub use contingency::{Contingency, contingencies, gaps, simulate_cycle, single_losses, what_if};
pub use cycle::cycle;
pub use drain::{DrainError, DrainPreview, DrainStep, drain_check};
pub use remap::{remap_cost_state, remap_state};
pub use unconfirmed::unconfirmed_failures;

/// The planner's version. Every decision records it, and must be replayed by the same version.
pub const VERSION: &str = concat!("kernel-", env!("CARGO_PKG_VERSION"), "+", env!("TIDEGATE_KERNEL_SOURCE"));
