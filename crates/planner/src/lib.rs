//! `tidegate-kernel`: every decision, as pure functions over whole views.
//!
//! Owns verdicts ([`health`]), placing, weighing, pacing, the report, the plan linter and the only door to acting
//! ([`authorize`]). Refuses IO, async, clocks, chance, floats and formats: the same input gives the same output, bit for
//! bit, which is what makes a decision replayable.

#![deny(clippy::float_arithmetic, clippy::lossy_float_literal)]

pub mod health;
pub mod lint;
pub mod trial;
pub mod weigh;
pub mod why;

mod authorize;
mod capacity;
mod carry;
mod contingency;
mod cycle;
mod drain;
mod explain;
mod failback;
mod follow;
mod goal;
mod ledger;
mod pace;
mod padding;
mod pid;
mod place;
mod pods;
mod previous;
mod relocate;
mod ruled;
mod safety;
mod unrest;
mod work;

pub use authorize::{Authorized, Refusal, authorize};
pub use capacity::is_forbidden;
pub use carry::{carry_books, carry_over};
pub use contingency::{Contingency, contingencies, gaps, single_losses, suppose, what_if};
pub use cycle::cycle;
pub use drain::{DrainPreview, DrainRefusal, DrainStep, drain_check};

/// The kernel's version, named by every decision: a replay is by the same version.
pub const VERSION: &str = concat!("kernel-", env!("CARGO_PKG_VERSION"), "+", env!("TIDEGATE_KERNEL_SOURCE"));
