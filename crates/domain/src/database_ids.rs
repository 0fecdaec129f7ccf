//! The numbers that identify a database's members and epochs.

use std::fmt;

/// The store generation that a record belongs to. Every restore increments it and invalidates earlier state.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Default)]
pub struct Incarnation(pub u64);

/// Fencing token of one database. It only increases, and each epoch has at most one primary.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Default)]
pub struct Epoch(pub u64);
impl Epoch {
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

/// The incarnation and epoch carried by every effect and message about a database.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Default)]
pub struct EpochStamp {
    pub incarnation: Incarnation,
    /// The database's epoch within that incarnation.
    pub epoch: Epoch,
}
impl EpochStamp {
    /// Whether neither number is older than in `other`, so a stamp also follows itself. If neither of two stamps
    /// follows the other, some member was unreachable after a restore, and neither stamp is obeyed.
    #[must_use]
    pub fn follows(self, other: Self) -> bool {
        self.incarnation >= other.incarnation && self.epoch >= other.epoch
    }
}

/// A member's number within its database, 0 to 63. It is assigned on joining and never reused for another node.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct MemberId(pub u8);
impl fmt::Display for MemberId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "member {}", self.0)
    }
}

/// A set of the members of one database.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Default)]
pub struct MemberSet(u64);
impl MemberSet {
    pub const NONE: Self = Self(0);

    #[must_use]
    pub fn only(member: MemberId) -> Self {
        Self(1_u64.checked_shl(u32::from(member.0)).unwrap_or(0))
    }
    #[must_use]
    pub fn contains(self, member: MemberId) -> bool {
        self.0 & Self::only(member).0 != 0
    }
    #[must_use]
    pub fn union(self, other: Self) -> Self {
        Self(self.0 | other.0)
    }
    #[must_use]
    pub fn intersection(self, other: Self) -> Self {
        Self(self.0 & other.0)
    }
    #[must_use]
    pub fn difference(self, other: Self) -> Self {
        Self(self.0 & !other.0)
    }
    #[must_use]
    pub fn is_subset(self, other: Self) -> bool {
        self.difference(other).is_empty()
    }
    /// One bit per member; bit 0 is member 0.
    #[must_use]
    pub fn bits(self) -> u64 {
        self.0
    }
    /// The inverse of [`Self::bits`].
    #[must_use]
    pub fn from_bits(bits: u64) -> Self {
        Self(bits)
    }
    #[must_use]
    pub fn is_empty(self) -> bool {
        self.0 == 0
    }
    #[must_use]
    pub fn len(self) -> u32 {
        self.0.count_ones()
    }
    /// Iterates in ascending order.
    pub fn iter(self) -> impl Iterator<Item = MemberId> {
        (0..64).map(MemberId).filter(move |m| self.contains(*m))
    }
}
impl FromIterator<MemberId> for MemberSet {
    fn from_iter<I: IntoIterator<Item = MemberId>>(members: I) -> Self {
        members.into_iter().fold(Self::NONE, |all, m| all.union(Self::only(m)))
    }
}
impl fmt::Debug for MemberSet {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_set().entries(self.iter().map(|m| m.0)).finish()
    }
}
impl fmt::Display for MemberSet {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let names: Vec<String> = self.iter().map(|m| m.to_string()).collect();
        f.write_str(&names.join(", "))
    }
}
