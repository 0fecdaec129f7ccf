//! Runs alongside each member of a replicated database. For PostgreSQL it is the gate that proxies the clients, the
//! watchdog that supervises the server, and the agent. For MySQL it is only the agent.
//!
//! This crate does the I/O. The state machines in `tidegate-failover` decide when a member may be primary.

mod agent;
mod args;
mod bootstrap;
pub mod cli;
pub mod clock;
mod engine;
mod epoch_trigger;
pub mod gate;
mod global_store;
mod member;
mod metrics;
mod mysql;
mod postgres;
mod serve;
mod service;
mod sql;
mod stamp_file;
pub mod watchdog;
