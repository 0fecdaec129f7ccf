//! Lease renewal: the conditions under which a primary may continue, and the state that it receives in return.
//!
//! INVARIANT: a lease is a compare-and-set on the record itself, so a renewal and a new epoch exclude each other.

use super::table::{self, Cue, Stage};
use std::fmt;
use tidegate_domain::{Incarnation, MemberId, Members, Phase, Record, Roster, Sample, Stamp, SyncMode};

/// The part of a record that a member's agent needs.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Standing {
    /// The current stamp.
    pub stamp: Stamp,
    /// The primary under that stamp. `None` while a failover has no new primary yet.
    pub primary: Option<MemberId>,
    pub roster: Roster,
    /// A switchover has begun, and the old primary is still sending its WAL.
    pub handover: bool,
    /// The number of standbys known to have each acknowledged write.
    pub quorum: u8,
}
impl Standing {
    /// Summarises `record`. Returns `None` if it belongs to another store incarnation.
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

/// A primary's request for a lease, with its current status.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Claim {
    /// The stamp under which it serves or is about to.
    pub stamp: Stamp,
    pub member: MemberId,
    /// The members that it acknowledges, including itself. From the moment it sends this claim, it needs all of them
    /// while the store is unreachable.
    pub counts: Members,
    /// The standbys that its PostgreSQL waits for.
    pub sync: SyncMode,
    /// Its WAL position.
    pub sample: Option<Sample>,
}

/// The reason a lease was denied. The record is unchanged.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Denied {
    /// The store was restored, and the record belongs to another incarnation. Retry; this does not imply a newer epoch.
    Restored,
    /// A newer stamp is current. A primary serving under an older one must stop.
    Superseded(Stamp),
    /// The record has this stamp, which is older than the claim's: the store was rolled back to a copy without knowing
    /// it. It could grant a lease to an earlier primary, so this one must stop.
    Forgotten(Stamp),
    /// Under this stamp, another member is primary or there is none yet.
    NotPrimary,
    /// The claim omits the primary itself, or standbys that it waits for.
    Miscounted(Members),
    /// Its data directory was replaced with another database's.
    OtherSystem,
    /// Its WAL ends before its recorded position: it was started from an old copy, and its standbys have more.
    WentBack,
    /// A later claim arrived first, and was granted its own lease.
    Overtaken,
}
impl fmt::Display for Denied {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Restored => f.write_str("the store was restored, and the record belongs to another incarnation of it"),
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

/// Returns the record that grants `claim` its lease, to be stored by compare-and-set. The lease runs from just before
/// the claim was sent.
///
/// # Errors
/// When the lease is denied. The record is then unchanged.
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
    // A new primary starts with the members that it has seen catch up. After that, it may drop only members marked as
    // leaving.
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
        // The loss bound depends on the later claim's sample. An old copy with a slow clock looks the same.
        return Err(Denied::Overtaken);
    }
    if !first && claim.sample.zip(record.sample).is_some_and(|(said, kept)| said.position < kept.position) {
        return Err(Denied::WentBack);
    }
    // A primary learns the membership only from its renewals. A claim based on an old membership is therefore
    // corrected; if it were denied, it would be retried forever.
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

/// The recent peak WAL rate, in bytes per second. A peak decays by half over 90 renewals.
fn peak_rate(record: &Record, now: Option<Sample>) -> u64 {
    let rate = record.sample.zip(now).map_or(0, |(before, now)| {
        // Without a minimum interval, one page written between two close renewals would look like a peak.
        let time = (now.taken - before.taken).0.max(250);
        now.position.lsn.beyond(before.position.lsn).saturating_mul(1000) / time
    });
    rate.max(record.peak_rate - record.peak_rate / 128)
}
