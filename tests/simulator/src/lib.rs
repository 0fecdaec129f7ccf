//! Deterministic simulation of a fleet in virtual time: network, processes, backends, injected faults, and checkers that
//! watch every step.
//!
//! It runs the real gossip, prober, controller and planner code with no real time or I/O, so a violation found here is
//! a bug in the product.
//!
//! The model simplifies these things:
//!
//! - Probes are four-packet exchanges with Linux's retransmission times. A paused process buffers 400 datagrams.
//! - Proxies acknowledge after 40 ms, eject an endpoint for 5 s, and do not report open requests.
//! - A single server's store answers after 8 ms. The simulated etcd elects a leader in 1 to 2 s, and its members fail
//!   only with their region.
//!
//! Probes are not real TCP, and the simulated etcd has one copy of the data and never compacts. There are no operator
//! commands, reloads, price feeds, graceful shutdowns or mixed versions, and proxies are not rebalanced.

mod apis;
mod bandwidth;
mod burst_loss;
pub mod check;
mod clock;
pub mod coverage;
pub mod databases;
mod detection;
mod edges;
mod faults;
mod findings;
#[cfg(test)]
mod fixtures;
pub mod fleets;
pub mod generated_fleet;
pub mod kubernetes;
mod leadership;
mod matrix;
pub mod model;
mod monitor;
mod network;
mod outcomes;
mod panics;
mod prober;
mod quorum;
mod recovery;
mod regions;
pub mod run;
pub mod scenario;
mod server;
mod servers;
mod steps;
mod store;
mod subscribers;
#[cfg(test)]
mod tests;
mod trace;
mod traffic_reduction;
pub mod units;
mod volumes;
mod world;

pub use trace::LEGEND;

/// Directory of the built-in scenarios.
pub const SHIPPED: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/scenarios");
