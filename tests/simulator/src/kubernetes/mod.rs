//! Workloads in virtual time: the shipped controller, planner and store around models of clusters, probers and a proxy.
//!
//! Every run checks I6 and I17 against the state of the modelled clusters, not against what the planner believes.

mod check;
mod cluster;
mod scenarios;
#[cfg(test)]
mod tests;
mod world;

pub use scenarios::{Outcome, SCENARIOS, Scenario};
