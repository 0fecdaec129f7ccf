//! The planner: all of Tidegate's decisions, as pure functions of complete observations.
//!
//! The crate uses no I/O, async, clocks, randomness, floats or serialisation, so the same input gives bit-identical
//! output and every decision can be replayed. Start reading at [`cycle()`], which runs the steps of one decision. Its
//! plan can only be acted on after passing [`authorize()`].
//!
//! # Layers
//!
//! Lowest first. Each module imports only earlier ones, and `cargo xtask tidy` refuses a cycle.
//!
//! | Module | Step |
//! |---|---|
//! | [`health`] | A crate of its own. Turns probers' votes and edges' statistics into verdicts |
//! | [`why`] | Words reasons, alarms and findings as messages |
//! | `context` | Builds the tables that the later steps read: permissions, the status of each location, pods and pauses |
//! | `draft` | Holds the plan under construction, and does the arithmetic of shares and headroom |
//! | `safety` | Moves traffic at once out of regions that are down, forbidden or overloaded |
//! | `pace` | Moves traffic in steps: drains, restores, failback and economic moves |
//! | `edges` | Moves clients between edges through DNS, and their demand with them |
//! | `explain` | Reports the reason for each share and move, and raises alarms |
//! | `capacity` | Derives replicas from the weights |
//! | `measured` | Sheds no more than the measured load needs, and reports pods that get too much |
//! | `cycle` | Runs the steps above, and builds the state for the next cycle |
//! | [`lint`] | Checks a finished plan. It imports none of the above, so that one bug cannot hide on both sides |
//! | `authorize` | Admits only a plan that passes the linter |
//! | `preview` | Plans a drain or an outage before it happens |
//!
//! Five modules run outside the cycle, and no other module imports them:
//!
//! | Module | Purpose |
//! |---|---|
//! | [`cost`] | Decides once per tick which moves pay off. Later cycles get its decisions as observations |
//! | [`canary`] | Detects that an edge's requests get worse under a new configuration |
//! | `remap` | Carries state over to a new fleet revision |
//! | `layout` | Derives a plan from the pods that run, for the start and the end of observing |
//! | `assumed` | While the fleet observes, changes the observations as if the plan had been carried out |

#![deny(clippy::float_arithmetic, clippy::lossy_float_literal)]

pub mod canary;
pub mod cost;
pub mod lint;
pub mod why;

mod assumed;
mod authorize;
mod capacity;
mod context;
mod cycle;
mod draft;
mod edges;
mod explain;
mod layout;
mod measured;
mod pace;
mod preview;
mod remap;
mod safety;

pub use assumed::assume_plan_followed;
pub use authorize::{Authorized, PlanRejectedError, authorize};
pub use context::supply::{forbids_region, is_forbidden};
pub use cycle::cycle;
pub use edges::outlook::{demand_after_loss, planned_demand};
pub use layout::start_from_pods;
pub use preview::contingency::{
    Contingency, contingencies, declared_gaps, gaps, simulate_cycle, single_losses, what_if, what_if_each,
};
pub use preview::drain::{DnsStep, DrainError, DrainPreview, DrainStep, drain_check};
pub use preview::gap::{DeclaredGap, Gap, GapKind};
pub use remap::{remap_cost_state, remap_state};
pub use tidegate_health as health;

/// The planner's version. Every decision records it, and must be replayed by the same version.
pub const VERSION: &str = concat!("kernel-", env!("CARGO_PKG_VERSION"), "+", env!("TIDEGATE_KERNEL_SOURCE"));
