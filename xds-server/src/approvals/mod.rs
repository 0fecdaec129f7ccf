//! The changes that wait for a second admin.
//!
//! The controller decides which changes need one, and refuses them without an approval. This module remembers what was
//! requested, in the store, so that any server can show a request and any later leader can carry it out.

pub(crate) mod stored;

pub(crate) use tidegate_access::approvals::{Action, Basis, Reach, Request, RequestState, RequestedRollout, Situation};
