//! Moves a workload's volumes between clusters, so that only one cluster can write them (I18). See
//! `docs/concepts/volumes.md`.
//!
//! A [`Coordinator`] turns a [`VolumeRecord`] and the current [`Facts`] into the next record. Agents get a new
//! [`order`] only once that is stored, so a server that takes over finds every step that they may have acted on. Nodes
//! write under a [`NodeLease`], which servers grant from the record. A node that is cut off therefore stops by itself,
//! and another cluster can safely take over. Without `csi-gate`, a reachable source proves its unmount instead.
//!
//! # Rules
//!
//! The code cites these rules by number. A *witness* is the agent of another of the workload's clusters. Rules 2 to 8
//! are the proof for `fencing: lease`, and rules 15 to 20 that for `fencing: unmount`. There, a cluster is *closed* if
//! its admission policy refuses every new pod that mounts one of the claims.
//!
//! 1. A coordinator changes the record by compare-and-set, under the lock `volume/NAMESPACE/NAME`. Agents act only on a
//!    stored record, and ignore one that is older than the newest that their cluster has seen.
//! 2. A server grants a lease only to the holder, for a claim of the current epoch. It is timed from before the
//!    request.
//! 3. A node's session is recorded before its first lease, and released only when nothing can write under it.
//! 4. A volume is mounted only under a valid lease. Only a server begins one. Confirmations from all witnesses extend
//!    it.
//! 5. An agent stores the newest epoch in its cluster, which **seals** it, and from then on confirms no older one.
//! 6. A witness counts towards a proof only if it is a witness of every lease that the holder may have. So a new
//!    witness counts once every session has reported it, and the last old one stays until then.
//! 7. No move or failover begins while a pod runs on a node without a session.
//! 8. The fence is proven when every session is released, or when the lease and the watchdog's time have passed since a
//!    witness was seen sealed. A new coordinator starts that wait again.
//! 9. The holder changes only after the proof. Restarting the source needs none, and its sessions stay on record.
//! 10. A backup is recorded only if it completes before its epoch ends, or if it is the final one. A new holder starts
//!     with the backup that it was restored from, and no other.
//! 11. Only a recorded backup is restored, so nothing that a deposed writer uploads is ever used.
//! 12. After a store restore, every permitted cluster must report. The newest holder that any of them knows continues,
//!     under an epoch above all that they have seen. Its pods restart, and its backups are forgotten.
//! 13. A claim whose volume was replaced is neither backed up nor moved until an operator decides which data counts.
//! 14. Backups do not expire. The holder deletes old ones, and only while it takes new ones in a permitted bucket. It
//!     never deletes a recovery point, or a backup that another record ordered. Other permitted clusters delete only
//!     failed backups.
//! 15. Every cluster but the running holder is closed. The annotation that closes it has its order's revision, and an
//!     older order does not change it.
//! 16. A cluster counts as closed once a dry run has shown that the policy sees this revision, and one `lease` has
//!     passed. A new revision or coordinator starts that wait again.
//! 17. The unmount is proven by finding no pod, then no VolumeAttachment, then no Node that uses a volume, under the
//!     revision that asks for it.
//! 18. The node that last used a volume must itself report the unmount, while Ready, unless the volume was since
//!     attached to another node.
//! 19. A restore begins only when no pod mounts the claims.
//! 20. Without that proof, the holder changes only on an admin's attestation, and after the target's wait.

mod adopt;
mod checks;
mod clock;
mod coordinator;
mod draft;
mod estimate;
mod facts;
mod fence;
mod grants;
mod identity;
mod location;
pub mod marks;
mod node;
mod order;
mod prerequisites;
mod record;
mod risks;
mod snapshot_limit;
mod store;
#[cfg(test)]
mod tests;
mod unmount;

pub use checks::{Request, failover_outlook};
pub use clock::AgeKeeper;
pub use coordinator::Coordinator;
pub use draft::Step;
pub use estimate::{Estimate, estimate, restore_time};
pub use facts::{Advice, Cause, ClusterFacts, Facts};
pub use fence::{Fence, LeaseError};
pub use location::LOCATION_FIX;
pub use node::NodeLease;
pub use order::order;
pub use prerequisites::{backup_delay, closing_blocker, missing_backup, stop_blocker, target_warnings};
pub use record::{Address, Backup, Claim, Migration, Outcome, Phase, Task, VolumeRecord};
pub use risks::{NOT_PRESERVED, risks};
pub use store::{LOCK_PREFIX, RecordStore, Stored};
pub use tidegate_proto::v1::WorkloadReport;
