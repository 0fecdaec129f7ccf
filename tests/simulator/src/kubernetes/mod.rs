//! Workloads in virtual time: the real controller, planner and store around models of clusters, probers and a proxy.
//!
//! Every run checks I6 and I17 against the modelled clusters' actual state, not the planner's view of it.

#[cfg(test)]
mod cells;
mod check;
mod cluster;
mod scenarios;
#[cfg(test)]
mod tests;
mod volumes;
mod world;

pub use scenarios::{Outcome, SCENARIOS, Scenario};
