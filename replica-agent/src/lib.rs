//! Runs alongside each PostgreSQL of a replicated database: the gate that proxies its clients, the watchdog that
//! supervises it, and the agent.
//!
//! This crate does the I/O. The state machine in `tidegate-promotion` decides when PostgreSQL may run as primary and
//! serve clients. The choice of primary is not made here.

pub mod agent;
pub mod cli;
pub mod clock;
mod epoch_trigger;
mod found;
pub mod gate;
pub mod guard;
mod metrics;
mod serve;
