//! Database failover: the state machines ([`core`]), the record in the store, calls to agents, and the coordinator's
//! loop. Shared by coordinators and agents.

mod calls;
mod coordinator;
pub mod core;
mod poll;
mod protocol;
mod record_store;
mod snapshot;
pub mod wire;

pub use calls::{Agents, CallError};
pub use coordinator::{CoordinatorTask, FailoverRequest, FailoverRequestError, TransitionEvent};
pub use protocol::{FailoverProtocol, GroupCoordinator};
pub use record_store::{DatabaseRecordError, DatabaseRecordStore, StoredDatabaseRecord};
pub use snapshot::{DatabaseSnapshot, GroupMember};
