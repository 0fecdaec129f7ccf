//! The record of a promotion: the chosen member, the proof of fencing, and the possible data loss.

use crate::blocker::CandidateRejection;
use crate::database_ids::{Epoch, MemberId};
use crate::time::{Millis, Wall};

/// Proof that the old primary can no longer acknowledge writes.
///
/// An agent is *sealed* once it has stored the new epoch on disk, after which it confirms nothing older.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum FenceProof {
    /// Its agent was sealed and had dropped its lease, and its PostgreSQL had stopped.
    ConfirmedStop,
    /// Its lease had expired on every clock, and the candidate was sealed with no outstanding promise to it.
    LeaseWaitedOut,
    /// Every proxy had closed its sessions.
    RoutesCut,
    /// A majority of a MySQL group named the new primary, and a minority cannot commit.
    GroupMajority,
}
impl FenceProof {
    /// `confirmed-stop`, `lease-waited-out`, `routes-cut` or `group-majority`.
    #[must_use]
    pub fn as_str(self) -> &'static str {
        match self {
            Self::ConfirmedStop => "confirmed-stop",
            Self::LeaseWaitedOut => "lease-waited-out",
            Self::RoutesCut => "routes-cut",
            Self::GroupMajority => "group-majority",
        }
    }
}

/// Acknowledged writes that the new primary may be missing.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum DataLoss {
    /// No loss: replication was synchronous, or the old primary switched over cleanly.
    Nothing,
    /// The most recent writes may be missing.
    Bounded {
        /// Every write acknowledged before this time, by the old primary's clock, is present.
        safe_until: Wall,
        /// How long the old primary may have served after that: until it was last seen alive, plus one lease.
        span: Millis,
        /// Estimated WAL bytes: the gap to the recorded position, plus the unrecorded time at the recent peak rate. The
        /// real loss can be larger if load rose after the last record.
        bytes: u64,
    },
    /// The loss is unknown: an operator accepted that, or the bound belonged to an earlier promotion that is no longer
    /// stored.
    Unknown,
}

/// The decision behind one promotion.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct PromotionDecision {
    /// The new primary's epoch.
    pub epoch: Epoch,
    /// The old primary. `None` after the store was restored.
    pub from: Option<MemberId>,
    /// The new primary.
    pub to: MemberId,
    /// An operator requested a switchover, and the old primary handed over all of its WAL.
    pub planned: bool,
    pub proof: FenceProof,
    pub loss: DataLoss,
    /// Every other member, with the reasons it was rejected. The list is empty for a member that only ranked lower.
    pub passed_over: Vec<(MemberId, Vec<CandidateRejection>)>,
}
