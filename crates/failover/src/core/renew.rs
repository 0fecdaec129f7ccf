//! The terms of a lease: what the record must say for a primary to go on, and what it learns with it.
//!
//! INVARIANT: a lease is a compare-and-set on the record itself, so that it and a new epoch exclude each other.

use super::table::{self, Cue, Stage};
use std::fmt;
use tidegate_domain::{Incarnation, MemberId, Members, Phase, Record, Roster, Sample, Stamp, SyncMode};

/// What a member's agent needs to know of a record.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Standing {
    /// The stamp in force.
    pub stamp: Stamp,
    /// Who serves under it; nobody while a failover has no new primary yet.
    pub primary: Option<MemberId>,
    /// Who belongs to the database.
    pub roster: Roster,
    /// A switchover has begun: the old primary still sends its log.
    pub handover: bool,
    /// How many standbys are known to hold each acknowledged write.
    pub quorum: u8,
}
impl Standing {
    /// What `record` says; nothing if it belongs to another life of the store.
    #[must_use]
    pub fn of(record: &Record, store: Incarnation) -> Option<Self> {
        let primary = match record.phase {
            Phase::Steady | Phase::Routing | Phase::Rebuilding => record.primary,
            Phase::Fencing | Phase::Promoting(_) | Phase::Blocked(_) => None,
        };
        let ours = record.stamp.incarnation == store;
        let handover = record.phase == Phase::Fencing && record.heir.is_some();
        ours.then_some(Self {
            stamp: record.stamp,
            primary,
            roster: record.roster,
            handover,
            quorum: record.sync.quorum,
        })
    }
}

/// What a primary says of itself when it asks for its lease.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Claim {
    /// Under which it serves, or is about to.
    pub stamp: Stamp,
    /// Who.
    pub member: MemberId,
    /// Whom it counts, itself included: from the sending of this claim it needs each of them when the store is away.
    pub counts: Members,
    /// For whom its PostgreSQL waits.
    pub sync: SyncMode,
    /// How far it is.
    pub sample: Option<Sample>,
}

/// Why there is no lease. The record stands.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Denied {
    /// The store was restored, and the record belongs to another life of it. Ask again; this says nothing of a newer epoch.
    Restored,
    /// Another stamp is in force: whoever serves under an older one stops.
    Superseded(Stamp),
    /// The record has this stamp, older than the claim's: the store was put back from a copy, and does not know it. It may give a lease to
    /// a primary of before, so that this one stops.
    Forgotten(Stamp),
    /// Under this stamp somebody else is primary, or nobody yet.
    NotPrimary,
    /// It does not count itself, or standbys that it waits for.
    Miscounted(Members),
    /// Its data was exchanged for another database's.
    OtherSystem,
    /// Its log ends before what it has recorded: it was started on an old copy, and its standbys hold more.
    WentBack,
    /// A later claim was here before it, and has its own lease.
    Overtaken,
}
impl fmt::Display for Denied {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Restored => f.write_str("the store was restored, and the record is of another life of it"),
            Self::Superseded(stamp) => write!(f, "epoch {} is in force", stamp.epoch),
            Self::Forgotten(stamp) => write!(
                f,
                "the store is back at epoch {}, and has forgotten what came since (`tidegate explain runbook restore`)",
                stamp.epoch
            ),
            Self::NotPrimary => f.write_str("the record names another primary, or none yet"),
            Self::Overtaken => f.write_str("a later claim was recorded first"),
            Self::WentBack => f.write_str("the log here ends before the recorded position: is this an old copy?"),
            Self::OtherSystem => f.write_str("the data here has another system identifier than the database"),
            Self::Miscounted(members) => write!(f, "the claim miscounts {members}"),
        }
    }
}
impl std::error::Error for Denied {}

/// The record that gives `claim` its lease, to be kept by compare-and-set. The lease runs from before the claim was sent.
///
/// # Errors
/// Says why there is none. Nothing has changed then.
pub fn renew(record: &Record, store: Incarnation, claim: &Claim) -> Result<Record, Denied> {
    if record.stamp.incarnation != store {
        return Err(Denied::Restored);
    }
    if !record.stamp.follows(claim.stamp) {
        return Err(Denied::Forgotten(record.stamp));
    }
    if record.stamp != claim.stamp {
        return Err(Denied::Superseded(record.stamp));
    }
    let first = match record.phase {
        Phase::Steady | Phase::Routing | Phase::Rebuilding if record.primary == Some(claim.member) => false,
        Phase::Promoting(candidate) if candidate == claim.member => true,
        Phase::Steady
        | Phase::Routing
        | Phase::Rebuilding
        | Phase::Promoting(_)
        | Phase::Fencing
        | Phase::Blocked(_) => return Err(Denied::NotPrimary),
    };
    let roster = record.roster;
    // A new primary begins with those that it has seen to hold all it has. Later only those may go that were asked to.
    let must = if first { Members::only(claim.member) } else { roster.acknowledged.but(roster.leaving) };
    let wrong = claim.sync.of.and(Members::only(claim.member)).but(claim.counts);
    if !wrong.is_empty() {
        return Err(Denied::Miscounted(wrong));
    }
    if claim.sample.zip(record.sample).is_some_and(|(has, wants)| has.system != wants.system) {
        return Err(Denied::OtherSystem);
    }
    let is_overtaken = |(said, kept): (Sample, Sample)| said.position < kept.position && said.taken < kept.taken;
    if !first && claim.sample.zip(record.sample).is_some_and(is_overtaken) {
        // The bound of a loss hangs on what the later one said. An old copy with a slow clock looks the same.
        return Err(Denied::Overtaken);
    }
    if !first && claim.sample.zip(record.sample).is_some_and(|(said, kept)| said.position < kept.position) {
        return Err(Denied::WentBack);
    }
    // A primary learns the roster from its renewals alone. So a claim by an old roster is put right: refused, it would come again for ever.
    let mut next = record.clone();
    next.roster.acknowledged = claim.counts.both(roster.members).and(must);
    next.roster.leaving = roster.leaving.but(Members::only(claim.member));
    let kept = record.sync.of.both(must.but(claim.counts));
    next.sync = SyncMode { of: claim.sync.of.both(roster.members).and(kept), ..claim.sync };
    next.sample = claim.sample.or(record.sample);
    next.peak_rate = peak_rate(record, claim.sample);
    if first {
        debug_assert!(table::find(Stage::Promoting, Cue::Leased).is_some_and(|r| r.to == Stage::Routing));
        next.phase = Phase::Routing;
        next.primary = Some(claim.member);
        next.tried = Members::NONE;
        next.heir = None;
    }
    Ok(next)
}

/// The fastest that the log has lately grown, in bytes a second. A peak fades by half in 90 renewals.
fn peak_rate(record: &Record, now: Option<Sample>) -> u64 {
    let rate = record.sample.zip(now).map_or(0, |(before, now)| {
        // Renewals that follow each other closely would make a peak of one page.
        let time = (now.taken - before.taken).0.max(250);
        now.position.lsn.beyond(before.position.lsn).saturating_mul(1000) / time
    });
    rate.max(record.peak_rate - record.peak_rate / 128)
}
