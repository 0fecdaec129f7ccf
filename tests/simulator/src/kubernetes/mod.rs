//! Workloads in virtual time: the real controller, planner and store around models of clusters, probers and a proxy.
//!
//! Every run checks I6 and I17 against the modelled clusters' actual state, not the planner's view of it.
//!
//! The scenarios `workloads` and `cold-12000` run the controller against models of Kubernetes clusters, and check I6,
//! I17 and I19. `volumes` checks I18 under random faults, and a model checker explores every order of events in two
//! clusters. `applications` repeats the faults of `workloads` with slow, shared and broken followers, and checks that
//! none gets more load than its ready pods support.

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
