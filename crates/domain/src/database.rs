//! One replicated database: its members, positions in its log, and the record by which the store says who may write.
//!
//! Owns plain data. Who becomes primary is the kernel's decision, who obeys is the agent's (`crates/promotion`).

use crate::choice::Choice;
use crate::obstacle::Obstacle;
use crate::time::Wall;
use std::fmt;

/// Which life of the store a record belongs to. Rises with every restore; what was known before is void.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Default)]
pub struct Incarnation(pub u64);

/// Fencing token of one database. It only rises; one epoch has at most one primary.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Default)]
pub struct Epoch(pub u64);
impl Epoch {
    /// The next higher one.
    #[must_use]
    pub fn next(self) -> Self {
        Self(self.0.saturating_add(1))
    }
}
impl fmt::Display for Epoch {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.fmt(f)
    }
}

/// What every effect and every message about a database carries.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Default)]
pub struct Stamp {
    /// The store's life.
    pub incarnation: Incarnation,
    /// The database's epoch in it.
    pub epoch: Epoch,
}
impl Stamp {
    /// Not older than `other` in either number. Two stamps of which neither follows the other mean that somebody was not
    /// heard after a restore: nobody obeys then.
    #[must_use]
    pub fn follows(self, other: Self) -> bool {
        self.incarnation >= other.incarnation && self.epoch >= other.epoch
    }
}

/// A member's number within its database, 0 to 63: given when it joins, and not to another node later.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct MemberId(pub u8);
impl fmt::Display for MemberId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "member {}", self.0)
    }
}

/// A set of members.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Default)]
pub struct Members(u64);
impl Members {
    /// Nobody.
    pub const NONE: Self = Self(0);

    /// This one alone.
    #[must_use]
    pub fn only(member: MemberId) -> Self {
        Self(1_u64.checked_shl(u32::from(member.0)).unwrap_or(0))
    }
    /// Whether `member` is in it.
    #[must_use]
    pub fn has(self, member: MemberId) -> bool {
        self.0 & Self::only(member).0 != 0
    }
    /// All who are in either.
    #[must_use]
    pub fn and(self, other: Self) -> Self {
        Self(self.0 | other.0)
    }
    /// All who are in both.
    #[must_use]
    pub fn both(self, other: Self) -> Self {
        Self(self.0 & other.0)
    }
    /// All who are not in `other`.
    #[must_use]
    pub fn but(self, other: Self) -> Self {
        Self(self.0 & !other.0)
    }
    /// Whether everybody here is in `other`.
    #[must_use]
    pub fn within(self, other: Self) -> bool {
        self.but(other).is_empty()
    }
    /// A bit for each, the lowest for member 0.
    #[must_use]
    pub fn bits(self) -> u64 {
        self.0
    }
    /// The set with these bits.
    #[must_use]
    pub fn of_bits(bits: u64) -> Self {
        Self(bits)
    }
    /// Nobody is in it.
    #[must_use]
    pub fn is_empty(self) -> bool {
        self.0 == 0
    }
    /// How many are in it.
    #[must_use]
    pub fn len(self) -> u32 {
        self.0.count_ones()
    }
    /// Everybody, by rising number.
    pub fn iter(self) -> impl Iterator<Item = MemberId> {
        (0..64).map(MemberId).filter(move |m| self.has(*m))
    }
}
impl FromIterator<MemberId> for Members {
    fn from_iter<I: IntoIterator<Item = MemberId>>(members: I) -> Self {
        members.into_iter().fold(Self::NONE, |all, m| all.and(Self::only(m)))
    }
}
impl fmt::Debug for Members {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_set().entries(self.iter().map(|m| m.0)).finish()
    }
}
impl fmt::Display for Members {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let names: Vec<String> = self.iter().map(|m| m.to_string()).collect();
        f.write_str(&names.join(", "))
    }
}

/// A byte's place in PostgreSQL's log.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Default)]
pub struct Lsn(pub u64);
impl Lsn {
    /// How many bytes of log lie between; zero when `earlier` is not earlier.
    #[must_use]
    pub fn beyond(self, earlier: Self) -> u64 {
        self.0.saturating_sub(earlier.0)
    }
}
impl fmt::Display for Lsn {
    /// As PostgreSQL writes it: `0/65B8A90`.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:X}/{:X}", self.0 >> 32, self.0 & 0xffff_ffff)
    }
}

/// Where a log stands. Ordered as a failover judges it: first the timeline, then the place on it.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Default)]
pub struct Position {
    /// PostgreSQL's timeline: rises with every promotion.
    pub timeline: u32,
    /// The place on it.
    pub lsn: Lsn,
}
impl fmt::Display for Position {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} on timeline {}", self.lsn, self.timeline)
    }
}

/// What the primary last told the store of itself, with a renewal of its lease.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Sample {
    /// How far its log was flushed.
    pub position: Position,
    /// PostgreSQL's system identifier: equal for all copies of one database.
    pub system: u64,
    /// When, by the primary's own clock, which also dates its heartbeat rows: the two are compared with each other alone.
    pub taken: Wall,
}

/// Whom the primary waits for before it acknowledges a write: `ANY quorum (of)`.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Default)]
pub struct SyncMode {
    /// How many standbys hold a write before it is acknowledged; 0: none need to, replication is asynchronous.
    pub quorum: u8,
    /// The standbys that count.
    pub of: Members,
}
impl SyncMode {
    /// How many of them must be read so that at least one holds every acknowledged write: n − k + 1.
    #[must_use]
    pub fn enough(self) -> u32 {
        (self.of.len() + 1).saturating_sub(u32::from(self.quorum))
    }
}

/// Who belongs to the database.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Default)]
pub struct Roster {
    /// All members that the configuration names.
    pub members: Members,
    /// Those that the primary counts, itself included: it asks each of them when the store is away, and only they may follow it.
    pub acknowledged: Members,
    /// Those that the primary is to stop counting, and not to count again.
    pub leaving: Members,
}

/// What proves that the old primary's clients are cut off.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Default)]
pub enum FencedBy {
    /// Clients come through the agent's gate, which is open under a lease only.
    #[default]
    Lease,
    /// There is no gate (`route_fenced`): clients come through proxies, and each must have cut them.
    Routes,
}

/// How much a person accepts to lose, typed with the break-glass.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum LossBound {
    /// At most what was written in so long a time.
    UpTo(crate::Millis),
    /// Whatever the most advanced candidate lacks, known or not.
    Whatever,
}

/// How far a failover is.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Phase {
    /// The primary serves.
    Steady,
    /// The epoch has risen: nobody gets a lease until the old primary is proven to be cut off and a candidate is found.
    Fencing,
    /// This candidate is told to become primary.
    Promoting(MemberId),
    /// The new primary accepts writes; routes follow.
    Routing,
    /// Routes stand; the members that do not follow the new primary are rebuilt.
    Rebuilding,
    /// Nobody can be promoted. It goes on by itself when the facts allow it.
    Blocked(Obstacle),
}

/// The store's record of one database. Every change is a compare-and-set on its revision.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Record {
    /// Incarnation and epoch in force.
    pub stamp: Stamp,
    /// How far a failover is.
    pub phase: Phase,
    /// Who last held the lease; nobody after a restore of the store, whose record may name the wrong one.
    pub primary: Option<MemberId>,
    /// Who was told to become primary since then, and never held the lease.
    pub tried: Members,
    /// Who belongs to it.
    pub roster: Roster,
    /// The primary's last word of itself.
    pub sample: Option<Sample>,
    /// The synchronous mode in force.
    pub sync: SyncMode,
    /// How the old primary is cut off.
    pub fenced_by: FencedBy,
    /// The loss that a person accepted for the promotion of this epoch.
    pub glass: Option<LossBound>,
    /// Whom a person wants as the next primary: the old one hands over all that it has. Cleared with the next lease.
    pub heir: Option<MemberId>,
    /// The newest promotion, and why it was safe.
    pub choice: Option<Choice>,
    /// The fastest that the primary's log has lately grown, in bytes a second.
    pub peak_rate: u64,
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_position_reads_as_postgres_writes_it() {
        assert_eq!(Lsn(0x1_065B_8A90).to_string(), "1/65B8A90");
        let (old, new) = (Position { timeline: 1, lsn: Lsn(9) }, Position { timeline: 2, lsn: Lsn(3) });
        assert!(new > old, "a later timeline is further, wherever it stands");
    }

    #[test]
    fn enough_positions_meet_every_quorum() {
        let of = |n: u8, quorum| SyncMode { quorum, of: (0..n).map(MemberId).collect() }.enough();
        assert_eq!([of(1, 1), of(2, 1), of(3, 1), of(3, 2), of(5, 3)], [1, 2, 3, 2, 3]);
    }

    #[test]
    fn a_stamp_follows_in_both_numbers_or_not_at_all() {
        let stamp = |i, e| Stamp { incarnation: Incarnation(i), epoch: Epoch(e) };
        assert!(stamp(2, 5).follows(stamp(1, 5)));
        assert!(!stamp(2, 4).follows(stamp(1, 5)));
        assert!(!stamp(1, 6).follows(stamp(2, 5)));
    }

    #[test]
    fn a_number_beyond_the_last_is_nobody() {
        assert!(Members::only(MemberId(64)).is_empty());
        assert_eq!(Members::only(MemberId(63)).iter().collect::<Vec<_>>(), [MemberId(63)]);
    }
}
