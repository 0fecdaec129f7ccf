//! Database failover: the state machines ([`core`]), the record in the store, calls to agents, and the coordinator's
//! loop. Shared by coordinators and agents.

mod calls;
mod coordinator;
pub mod core;
mod poll;
mod protocol;
mod record_store;
pub mod wire;

pub use calls::{Agents, CallError};
pub use coordinator::{
    CoordinatorTask, DatabaseSnapshot, FailoverRequest, FailoverRequestError, GroupMember, TransitionEvent,
};
pub use protocol::{FailoverProtocol, GroupCoordinator};
pub use record_store::{DatabaseRecordError, DatabaseRecordStore, StoredDatabaseRecord};
