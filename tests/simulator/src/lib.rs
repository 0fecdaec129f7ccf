//! Deterministic simulation of a cell in virtual time: network, processes, backends, injected faults, and checkers that
//! watch every step.
//!
//! It runs the real gossip, prober, controller and planner code with no real time or I/O, so a violation found here is
//! a bug in the product.

pub mod apis;
mod bytes;
mod caught;
pub mod check;
mod clock;
pub mod databases;
pub mod described;
mod driving;
mod edges;
mod faults;
mod findings;
mod hits;
pub mod judged;
pub mod kubernetes;
mod lighter;
mod matrix;
pub mod model;
mod network;
mod prober;
mod quorum;
mod recovery;
pub mod run;
pub mod scenario;
mod server;
mod servers;
mod shelf;
mod steps;
mod subscribers;
#[cfg(test)]
mod tests;
mod trace;
pub mod units;
mod watch;
mod weather;
mod world;

pub use trace::LEGEND;

/// Directory of the built-in scenarios.
pub const SHIPPED: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/scenarios");
