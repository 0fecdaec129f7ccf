//! Database failover: the state machines ([`core`]), the record in the store, calls to agents, and the coordinator's
//! loop. Shared by coordinators and agents.

mod calls;
mod coordinator;
pub mod core;
mod poll;
mod record_store;
pub mod wire;

pub use calls::{AgentAddress, Agents, CallError};
pub use coordinator::{CoordinatorTask, DatabaseSnapshot, FailoverRequest, FailoverRequestError, TransitionEvent};
pub use record_store::{DatabaseRecordError, DatabaseRecordStore, StoredDatabaseRecord};
