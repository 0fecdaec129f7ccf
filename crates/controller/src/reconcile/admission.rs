//! Decides whether an operator's command may join the queue.

use crate::protocol::effect::{Denial, DenialKind};
use crate::reconcile::committer::Committer;
use crate::reconcile::election::Election;
use crate::reconcile::transaction::PendingWrite;

/// Maximum queued commands. Further commands are rejected.
const QUEUED_COMMANDS_MAX: usize = 64;

/// Returns the reason that a command cannot be queued, if any.
pub(crate) fn rejection(election: &Election, committer: &Committer, loaded: bool, queued: usize) -> Option<Denial> {
    let remedy = "check the store in `status`, then try again";
    if election.stopped {
        let why = "another server has written to this store, so this server has stopped making decisions";
        Some(Denial::new(DenialKind::Unavailable, why, "send the request to the other server"))
    } else if !loaded {
        Some(Denial::new(DenialKind::NotReady, "the store is not loaded yet", "try again in a moment"))
    } else if committer.pending.as_ref().is_some_and(PendingWrite::outcome_unknown) {
        let why = "the store did not answer the last write, and it is not yet known whether it was persisted";
        Some(Denial::new(DenialKind::Unavailable, why, remedy))
    } else if queued >= QUEUED_COMMANDS_MAX {
        let why = format!("{QUEUED_COMMANDS_MAX} requests are waiting for the store");
        Some(Denial::new(DenialKind::Unavailable, why, remedy))
    } else {
        None
    }
}
