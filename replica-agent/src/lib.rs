//! Runs alongside each PostgreSQL of a replicated database: the gate that proxies its clients, the watchdog that
//! supervises it, and the agent.
//!
//! This crate does the I/O. The state machine in `tidegate-failover` decides when PostgreSQL may run as primary and
//! serve clients. The choice of primary is not made here.

pub mod agent;
mod bootstrap;
pub mod cli;
pub mod clock;
mod epoch_trigger;
pub mod gate;
mod metrics;
mod serve;
pub mod watchdog;
