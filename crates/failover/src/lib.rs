//! The I/O side of database failover: the record in the store, calls to agents, and the coordinator's loop.
//!
//! Shared by coordinators and agents. The planner decides which member becomes primary, and each agent decides when its
//! member serves.

mod asking;
mod calls;
pub mod core;
mod drive;
mod kept;
pub mod wire;

pub use calls::{AgentAddress, Agents};
pub use drive::{CoordinatorTask, DatabaseSnapshot, FailoverRequest, FailoverRequestError, TransitionEvent};
pub use kept::{DatabaseRecordError, DatabaseRecordStore, StoredDatabaseRecord};
