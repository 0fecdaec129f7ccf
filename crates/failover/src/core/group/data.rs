//! Decides whether a member's data is the group's.
//!
//! GTIDs describe only the changes since they were turned on, so two servers with equal sets can hold different rows.
//! Each member therefore stores the *origin* of its data in a table that is not replicated, but is part of every clone
//! and physical backup. Members with one origin and the same transactions have the same rows.
//!
//! Each start of the group commits an empty transaction whose GTID begins with `74696465-6761-7465`. It exposes a
//! member that has other rows under GTIDs that the group has used again.
//!
//! - A `verified` member has the group's origin, or started with the same rows and GTIDs, compared up to 1 GiB. MySQL
//!   clones it if the binary logs that it needs are purged.
//! - An `empty` member has no user tables. One is cloned at a time, with the TLS settings of the group's recovery. On
//!   another MySQL series, it needs a full dump of the primary instead.
//! - A `different` member blocks the first start.
//! - An `unverified` member was loaded from a dump, or was in the group before 0.3.0 recorded origins. It stays out if
//!   it needs purged binary logs.
//!
//! Agents compare an unverified member's tables with the primary's in the background, which concludes when no client
//! writes. A busy database, or one over 1 GiB, needs frozen writes for that. The comparison covers the rows of tables,
//! and not accounts, views or routines.

use super::{GroupState, GroupStatus, GroupView};
use tidegate_domain::MemberId;

#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub enum OriginKind {
    /// A digest of the data from which the group started, or an adopted origin that every member has come to share.
    Founded,
    /// The primary's data in a group that was running before it had an origin, or data that was loaded from a dump. Not
    /// every member has been compared with it.
    Adopted,
    /// A comparison has shown that this member's rows are not the primary's.
    Differs,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub struct DataOrigin {
    pub id: u64,
    pub kind: OriginKind,
}

/// A digest of all user tables.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct DataDigest {
    pub value: u64,
    /// The member's number of transactions, if it did not change while the tables were read.
    pub position: Option<u64>,
}

/// An agent's findings about its server's data.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct DataReport {
    /// For a server that was never in the group, the origin that a group started from it would have.
    pub origin: Option<DataOrigin>,
    /// False only if the server is offline and has no user tables.
    pub has_tables: bool,
    /// It is in the group, or has some of the group's transactions.
    pub was_member: bool,
    /// The result of the last [`DataCommand::Compare`].
    pub digest: Option<DataDigest>,
}

impl DataReport {
    /// The report while the agent is still reading the server's tables.
    pub const PENDING: Self = Self { origin: None, has_tables: true, was_member: false, digest: None };

    pub(super) fn is_pending(self) -> bool {
        self.origin.is_none() && !self.was_member
    }

    /// Whether it was in a group whose members nobody has finished comparing.
    fn is_uncompared(self) -> bool {
        self.was_member && self.origin.is_none_or(|origin| origin.kind == OriginKind::Adopted)
    }
}

/// How a member's data relates to the group's.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum DataVerdict {
    Verified,
    /// It was in the group before origins were, it was loaded from a dump, or its agent reports none. It is counted.
    Unverified,
    /// Its agent is still reading its tables.
    Pending,
    /// It has no user tables, so a clone erases nothing.
    Empty,
    /// It has tables that are not known to be the group's. It is neither counted nor erased.
    Different,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum DataCommand {
    /// Compute a digest of all user tables.
    Compare,
    SetOrigin(DataOrigin),
    /// Replace all data with a copy of this member's.
    CloneFrom(MemberId),
}

impl GroupStatus {
    pub(super) fn origin(&self) -> Option<DataOrigin> {
        self.data?.origin
    }

    pub(super) fn has_origin(&self, kind: OriginKind) -> bool {
        self.origin().is_some_and(|origin| origin.kind == kind)
    }

    /// Relates this server's data to that of `reference`, which holds the group's.
    pub(super) fn compare_data(&self, reference: &Self) -> DataVerdict {
        let Some(own) = self.data else { return DataVerdict::Unverified };
        if own.is_pending() || reference.data.is_some_and(DataReport::is_pending) {
            return DataVerdict::Pending;
        }
        if self.has_origin(OriginKind::Differs) {
            return DataVerdict::Different;
        }
        if own.origin.zip(reference.origin()).is_some_and(|(own, group)| own.id == group.id) {
            return DataVerdict::Verified;
        }
        let is_group_uncompared = reference.data.is_none_or(DataReport::is_uncompared);
        let may_be_compared = self.state == GroupState::Online || self.has_origin(OriginKind::Adopted);
        if (own.was_member && is_group_uncompared) || (may_be_compared && own.is_uncompared()) {
            return DataVerdict::Unverified;
        }
        if own.has_tables { DataVerdict::Different } else { DataVerdict::Empty }
    }
}

impl GroupView<'_> {
    /// The working member whose data counts as the group's: the last primary, or else one with a proven origin.
    pub(super) fn reference(&self) -> Option<MemberId> {
        let rank = |id: MemberId| {
            let own = self.status(id).filter(|own| self.works(own) && !own.has_origin(OriginKind::Differs))?;
            let is_last_primary = self.record.sample.is_some() && self.record.primary == Some(id);
            Some([is_last_primary, own.has_origin(OriginKind::Founded), own.is_primary()])
        };
        let ranked = self.ids().filter_map(|id| Some((rank(id)?, id)));
        ranked.max().map(|(_, id)| id)
    }

    /// `None` if the member is silent, stopped or joining, or if there is no group to compare it with.
    #[must_use]
    pub fn data_verdict(&self, id: MemberId) -> Option<DataVerdict> {
        let own = self.status(id).filter(|own| matches!(own.state, GroupState::Offline | GroupState::Online))?;
        if own.has_origin(OriginKind::Differs) {
            return Some(DataVerdict::Different);
        }
        Some(own.compare_data(self.status(self.reference()?)?))
    }

    /// Whether the member is known to have started from the same rows as the last primary, and to get all its writes.
    pub(super) fn is_copy_of_primary(&self, id: MemberId) -> bool {
        let Some(own) = self.status(id) else { return false };
        // The report of a primary that has died is old, but its origin does not expire.
        let primary = self.record.primary.and_then(|primary| self.reports.get(&primary));
        if primary.is_some_and(|report| report.status.has_unshared_rows) {
            return false;
        }
        match primary.and_then(|report| report.status.origin()) {
            Some(origin) => own.origin().is_some_and(|own| own.id == origin.id),
            None => own.has_origin(OriginKind::Founded),
        }
    }

    /// The next step in comparing an online member with the serving primary.
    pub(super) fn comparison_step(&self, id: MemberId) -> Option<DataCommand> {
        let own = self.status(id).filter(|own| self.record.is_serving() && self.works(own))?.data?;
        let primary_id = self.reference().filter(|reference| self.record.primary == Some(*reference))?;
        if id == primary_id {
            return self.primary_comparison_step(id);
        }
        let primary = self.status(primary_id)?.data?;
        let origin = primary.origin?;
        let verdict = self.data_verdict(id)?;
        if verdict == DataVerdict::Verified {
            let is_outdated = origin.kind == OriginKind::Founded && own.origin != Some(origin);
            return is_outdated.then_some(DataCommand::SetOrigin(origin));
        }
        // The primary of a large database has a digest only while its writes are frozen. Until then, nobody scans.
        let primary = primary.digest?;
        let Some(own) = own.digest else { return Some(DataCommand::Compare) };
        // Equal digests prove equal rows whenever they were taken. Unequal ones prove a difference only at one position.
        let is_same_position = own.position.is_some() && own.position == primary.position;
        Some(if own.value == primary.value {
            DataCommand::SetOrigin(origin)
        } else if is_same_position && verdict == DataVerdict::Unverified {
            DataCommand::SetOrigin(DataOrigin { kind: OriginKind::Differs, ..origin })
        } else {
            DataCommand::Compare
        })
    }

    fn primary_comparison_step(&self, id: MemberId) -> Option<DataCommand> {
        let Some(origin) = self.status(id)?.origin() else {
            // The hash of the primary's `server_uuid` tells this origin from one that another primary was given.
            let id = self.record.sample?.system_id ^ self.record.stamp.epoch.0;
            return Some(DataCommand::SetOrigin(DataOrigin { id, kind: OriginKind::Adopted }));
        };
        let is_verified = |peer| self.data_verdict(peer) == Some(DataVerdict::Verified);
        if self.ids().all(is_verified) {
            let founded = DataOrigin { kind: OriginKind::Founded, ..origin };
            return (origin != founded).then_some(DataCommand::SetOrigin(founded));
        }
        let can_compare = |peer| self.status(peer).is_some_and(|own| self.works(own) && own.data.is_some());
        self.ids().any(|peer| can_compare(peer) && !is_verified(peer)).then_some(DataCommand::Compare)
    }
}
