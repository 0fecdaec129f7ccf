//! Types for one replicated database: its members, WAL positions, and the store record of which member may write.
//!
//! The planner chooses the primary, and the agent enforces that choice (`crates/failover`).

use crate::blocker::FailoverBlocker;
use crate::database_ids::{EpochStamp, MemberId, MemberSet};
use crate::ids::RegionName;
use crate::promotion::PromotionDecision;
use crate::time::Wall;
use std::fmt;

/// A byte offset in PostgreSQL's WAL.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Default)]
pub struct Lsn(pub u64);
impl Lsn {
    /// WAL bytes since `earlier`, or zero if `earlier` is ahead.
    #[must_use]
    pub fn bytes_since(self, earlier: Self) -> u64 {
        self.0.saturating_sub(earlier.0)
    }
}
impl fmt::Display for Lsn {
    /// Uses PostgreSQL's format: `0/65B8A90`.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:X}/{:X}", self.0 >> 32, self.0 & 0xffff_ffff)
    }
}

/// A WAL position. Ordered by timeline, then by LSN, as failover compares them.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Default)]
pub struct WalPosition {
    /// PostgreSQL's timeline, which increases with every promotion.
    pub timeline: u32,
    /// Offset within the timeline.
    pub lsn: Lsn,
}
impl fmt::Display for WalPosition {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} on timeline {}", self.lsn, self.timeline)
    }
}

/// The status that the primary wrote to the store with its latest lease renewal.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct PrimarySample {
    /// Its flushed WAL position.
    pub position: WalPosition,
    /// PostgreSQL's system identifier: equal for all copies of one database.
    pub system_id: u64,
    /// Sample time by the primary's own clock. It is only ever compared with heartbeat rows, which use the same clock.
    pub taken_at: Wall,
}

/// The standbys that the primary waits for before acknowledging a write: `ANY quorum (standbys)`.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Default)]
pub struct SyncMode {
    /// Number of standbys that must have a write before it is acknowledged. 0 means asynchronous replication.
    pub quorum: u8,
    /// The standbys that count towards the quorum.
    pub standbys: MemberSet,
}
impl SyncMode {
    /// Number of standbys to read so that at least one has every acknowledged write: n − k + 1.
    #[must_use]
    pub fn read_quorum(self) -> u32 {
        (self.standbys.len() + 1).saturating_sub(u32::from(self.quorum))
    }
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Default)]
pub struct DatabaseMembership {
    /// All configured members.
    pub members: MemberSet,
    /// Members that the primary has acknowledged, including itself. It polls each of them while the store is
    /// unreachable, and only they may succeed it.
    pub acknowledged: MemberSet,
    /// Members that the primary must stop counting and must not acknowledge again.
    pub leaving: MemberSet,
    /// Members that serve no client and receive no WAL, because they were removed or residency forbids them. A barred
    /// primary still sends its WAL to the other members, so that one of them can succeed it.
    pub barred: MemberSet,
}

/// The mechanism that cuts off the old primary's clients.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Default)]
pub enum FencedBy {
    /// Clients connect through the agent's gate, which is open only while it holds a lease.
    #[default]
    Lease,
    /// There is no gate (`route_fenced`). Clients connect through proxies, which must all have closed their sessions.
    Routes,
}

/// The data loss that an operator accepts when using break-glass.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum LossBound {
    /// At most the writes from this much time.
    UpTo(crate::Millis),
    /// Anything that the most advanced candidate is missing, even if the amount is unknown.
    Unbounded,
}

/// The progress of a failover.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum FailoverPhase {
    /// The primary is serving.
    Steady,
    /// The epoch was incremented. No lease is granted until the old primary is provably fenced and a candidate is
    /// found.
    Fencing,
    /// This candidate has been instructed to become primary.
    Promoting(MemberId),
    /// The new primary accepts writes, and routes are being updated.
    Routing,
    /// Routes are in place. Members that do not replicate from the new primary are being rebuilt.
    Rebuilding,
    /// No member can be promoted. The failover resumes automatically once the blocker clears.
    Blocked(FailoverBlocker),
}

/// The most standbys in [`Departures`]. Any other is judged as if it had stayed connected, which is more cautious.
const DEPARTURES_MAX: usize = 4;

/// Standbys that have disconnected from the primary, each with the last WAL position that it acknowledged.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Default)]
pub struct Departures {
    members: MemberSet,
    /// In the order of `members`.
    positions: [Lsn; DEPARTURES_MAX],
}

impl Departures {
    /// The `members` for which `acknowledged` has a position.
    #[must_use]
    pub fn among(members: MemberSet, acknowledged: impl Fn(MemberId) -> Option<Lsn>) -> Self {
        let mut departures = Self::default();
        let known = members.iter().filter_map(|member| Some((member, acknowledged(member)?)));
        for (slot, (member, position)) in departures.positions.iter_mut().zip(known) {
            departures.members = departures.members.union(MemberSet::only(member));
            *slot = position;
        }
        departures
    }

    #[must_use]
    pub fn members(self) -> MemberSet {
        self.members
    }

    pub fn iter(self) -> impl Iterator<Item = (MemberId, Lsn)> {
        self.members.iter().zip(self.positions)
    }

    #[must_use]
    pub fn position(self, member: MemberId) -> Option<Lsn> {
        self.iter().find(|(departed, _)| *departed == member).map(|(_, position)| position)
    }
}

/// Part of a database's record. Each lease renewal replaces all of it.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Default)]
pub struct FailoverNotes {
    /// These standbys have acknowledged no later write, because the primary had stopped waiting for them.
    pub departures: Departures,
    /// When the primary was last seen alive after its last renewal, by its own clock.
    pub alive: Option<Wall>,
    /// The stamp of the failover that an operator started with `promote --to`.
    pub manual_failover: Option<EpochStamp>,
}

/// The store's record of one database. Every change is a compare-and-set on its revision.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct DatabaseRecord {
    pub stamp: EpochStamp,
    pub phase: FailoverPhase,
    /// The last lease holder. `None` after a store restore, because the restored record may name the wrong member.
    pub primary: Option<MemberId>,
    /// Members that were instructed to succeed `primary` but never held the lease.
    pub tried: MemberSet,
    pub membership: DatabaseMembership,
    /// The primary's last reported status.
    pub sample: Option<PrimarySample>,
    pub sync: SyncMode,
    pub fenced_by: FencedBy,
    /// The data loss that an operator accepted for this epoch's promotion.
    pub accepted_loss: Option<LossBound>,
    /// The member that an operator requested as the next primary; the old primary hands over all of its WAL first.
    /// Cleared with the next lease.
    pub switchover_target: Option<MemberId>,
    /// The latest promotion, and why it was safe.
    pub last_promotion: Option<PromotionDecision>,
    /// The primary's recent peak WAL rate, in bytes per second.
    pub peak_rate: u64,
    pub notes: FailoverNotes,
}
impl DatabaseRecord {
    /// Whether the phase is one in which `primary` may accept writes.
    #[must_use]
    pub fn is_serving(&self) -> bool {
        matches!(self.phase, FailoverPhase::Steady | FailoverPhase::Routing | FailoverPhase::Rebuilding)
    }
}

/// The bytes between an application and its database, for each request that the application serves.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct DatabaseTraffic {
    /// To the database.
    pub query_bytes: u64,
    /// From the database.
    pub result_bytes: u64,
}

/// The writable member of an external database. It does not follow its class, so serving the class in another region
/// costs the traffic between the two.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct DatabaseWriter {
    /// The class that uses it, such as `shop/eu`.
    pub class: String,
    pub region: RegionName,
    pub traffic: DatabaseTraffic,
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::database_ids::{Epoch, Incarnation};

    #[test]
    fn position_uses_postgres_format_and_order() {
        assert_eq!(Lsn(0x1_065B_8A90).to_string(), "1/65B8A90");
        let (old, new) = (WalPosition { timeline: 1, lsn: Lsn(9) }, WalPosition { timeline: 2, lsn: Lsn(3) });
        assert!(new > old, "a later timeline is ahead, regardless of the LSN");
    }

    #[test]
    fn read_quorum_intersects_every_write_quorum() {
        let reads = |n: u8, quorum| SyncMode { quorum, standbys: (0..n).map(MemberId).collect() }.read_quorum();
        assert_eq!([reads(1, 1), reads(2, 1), reads(3, 1), reads(3, 2), reads(5, 3)], [1, 2, 3, 2, 3]);
    }

    #[test]
    fn stamp_follows_only_if_neither_number_is_older() {
        let stamp = |i, e| EpochStamp { incarnation: Incarnation(i), epoch: Epoch(e) };
        assert!(stamp(2, 5).follows(stamp(1, 5)));
        assert!(!stamp(2, 4).follows(stamp(1, 5)));
        assert!(!stamp(1, 6).follows(stamp(2, 5)));
    }

    #[test]
    fn out_of_range_member_id_gives_empty_set() {
        assert!(MemberSet::only(MemberId(64)).is_empty());
        assert_eq!(MemberSet::only(MemberId(63)).iter().collect::<Vec<_>>(), [MemberId(63)]);
    }
}
