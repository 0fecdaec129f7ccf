//! Beside each PostgreSQL of a replicated database: the gate before it, the guard that owns it, and the agent.
//!
//! Owns sockets, clocks, files and processes. When PostgreSQL may run as primary and when its clients are served is decided by the machine
//! of `tidegate-promotion`; who is primary is nobody's decision here.

pub mod agent;
pub mod cli;
pub mod clock;
mod epoch_trigger;
mod found;
pub mod gate;
pub mod guard;
mod metrics;
mod serve;
