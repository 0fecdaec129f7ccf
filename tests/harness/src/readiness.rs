//! Tests the word "protected" with real processes: breaks one prerequisite of a failover, reads the prediction, loses a
//! cloud, and compares. Also restarts the parts of healthy fleets, and runs drills.
//!
//! Every case starts a fleet of its own. A reused fleet would remember the last outage and delay its failback, and a
//! case would then behave differently alone than after others.

mod cases;
mod claim;
mod config;
pub mod drill;
mod faults;
mod fleet;
mod loss;
mod prediction;
mod restarts;

pub use cases::{BrokenPart, CASES, Case};
pub use claim::{Outcome, play};
pub use config::FleetKind;
pub use restarts::{RestartOutcome, restart_every_part};

/// The cloud that is lost or drilled.
const LOST: &str = "aws";
