//! A cell in virtual time, seeded: network, processes, backends, faults, and checkers that watch every step.
//!
//! Owns the world in which the shipped gossip machine, prober, controller and kernel run. Refuses real time, real IO and
//! copies of what ships: a fault that is found here is a fault of the product.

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

/// The scenarios that are shipped, by file name.
pub const SHIPPED: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/scenarios");
