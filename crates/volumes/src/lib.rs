//! Moves a workload's volumes between clusters, so that only one cluster can write them (I18). See
//! `docs/concepts/volumes.md`, whose rules the code cites by number.
//!
//! A [`Coordinator`] turns a [`VolumeRecord`] and the current [`Facts`] into the next record. Agents get a new
//! [`order`] only once that is stored, so a server that takes over finds every step that they may have acted on. Nodes
//! write under a [`NodeLease`], which servers grant from the record. A node that is cut off therefore stops by itself,
//! and another cluster can safely take over.

mod adopt;
mod checks;
mod coordinator;
mod draft;
mod facts;
mod fence;
pub mod marks;
mod node;
mod order;
mod record;
mod store;
#[cfg(test)]
mod tests;

pub use checks::{Estimate, Request, estimate, failover_outlook};
pub use coordinator::{Coordinator, Step};
pub use facts::{Advice, ClusterFacts, Facts};
pub use fence::{Fence, LeaseError};
pub use node::NodeLease;
pub use order::order;
pub use record::{Backup, Cause, Claim, Migration, Outcome, Phase, Task, VolumeRecord};
pub use store::{LOCK_PREFIX, RecordStore, Stored};
pub use tidegate_proto::v1::WorkloadReport;
