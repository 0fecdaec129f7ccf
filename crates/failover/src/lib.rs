//! The I/O side of database failover: the record in the store, calls to agents, and the coordinator's loop.
//!
//! Shared by coordinators and agents. The planner decides which member becomes primary, and each agent decides when its
//! member serves.

mod calls;
mod coordinator;
pub mod core;
mod poll;
mod record_store;
pub mod wire;

pub use calls::{AgentAddress, Agents};
pub use coordinator::{CoordinatorTask, DatabaseSnapshot, FailoverRequest, FailoverRequestError, TransitionEvent};
pub use record_store::{DatabaseRecordError, DatabaseRecordStore, StoredDatabaseRecord};
