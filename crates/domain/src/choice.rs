//! What is kept of a promotion: who was chosen, what proved the fence, and what may be lost.

use crate::database::{Epoch, MemberId};
use crate::obstacle::Refusal;
use crate::time::{Millis, Wall};

/// What proved that the old primary could acknowledge nothing any more.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Proof {
    /// Its agent was sealed, had dropped its lease, and its PostgreSQL was gone.
    ConfirmedStop,
    /// Its lease had run out by any clock, and the candidate was sealed and owed it nothing.
    LeaseWaitedOut,
    /// Every proxy had closed its sessions.
    RoutesCut,
}
impl Proof {
    /// `confirmed-stop`, `lease-waited-out` or `routes-cut`.
    #[must_use]
    pub fn word(self) -> &'static str {
        match self {
            Self::ConfirmedStop => "confirmed-stop",
            Self::LeaseWaitedOut => "lease-waited-out",
            Self::RoutesCut => "routes-cut",
        }
    }
}

/// Which acknowledged writes the new primary may lack.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Loss {
    /// None: writes waited for standbys, or the old primary handed over.
    Nothing,
    /// The newest ones.
    Bounded {
        /// It holds all that was acknowledged before, by the old primary's clock.
        safe_until: Wall,
        /// For so long after that the old primary may have served: to its last sign of life, and one lease more.
        span: Millis,
        /// Bytes of log: what it lacks of the recorded position, and the unrecorded time at the recent peak rate. A load that rose
        /// after the last record can exceed it.
        bytes: u64,
    },
    /// Nobody can say: a person accepted that, or the bound was that of a choice before the last, which is not kept.
    Unknown,
}

/// One promotion, as it was decided.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Choice {
    /// Of the new primary.
    pub epoch: Epoch,
    /// The old primary; none after a restore of the store.
    pub from: Option<MemberId>,
    /// The new one.
    pub to: MemberId,
    /// A person asked for it, and the old primary handed over all that it had.
    pub planned: bool,
    /// Of the fence.
    pub proof: Proof,
    /// What may be missing.
    pub loss: Loss,
    /// Every other member, with all that spoke against it; nothing where it only ranked lower.
    pub passed_over: Vec<(MemberId, Vec<Refusal>)>,
}
