//! The changes that wait for a second admin.
//!
//! The controller decides which changes need one, and refuses them without an approval. This module remembers what was
//! requested, in the store, so that any server can show a request and any later leader can carry it out.
//!
//! An approval uses the requester's files and flags. The audit log and the residency report name both admins. With a
//! canary, the audit shows the approval twice: when the canary gets the change, and when all edges do. Any other
//! rollout makes a request outdated, even one that is rolled back. At most 32 can wait. Requests survive restarts and
//! changes of leader, but backups leave them out.

pub(crate) mod stored;

pub(crate) use tidegate_access::approvals::{Action, Basis, Reach, Request, RequestState, RequestedRollout, Situation};
