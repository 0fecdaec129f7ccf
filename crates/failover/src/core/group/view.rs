//! The agents' reports on a MySQL group, and what follows from them.

use super::GtidSet;
use super::data::{DataReport, DataVerdict};
use crate::core::coordinator::{CoordinatorInput, MemberInfo};
use crate::core::elect::lacks_capacity;
use std::collections::{BTreeMap, BTreeSet};
use tidegate_domain::{
    CandidateRejection, DatabaseRecord, EpochStamp, Health, MemberId, MemberSet, Millis, Mono, Wall,
};

/// A report older than this is not evidence.
const REPORT_TTL: Millis = Millis(2_500);

/// A MySQL server's own state.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub enum GroupState {
    /// MySQL is not running.
    #[default]
    Stopped,
    /// It is in no group.
    Offline,
    /// It is joining or leaving a group, or catching up.
    Joining,
    Online,
}

/// The reason why a primary that was opened commits nothing.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum WriteBlock {
    /// An administrator has made it read-only.
    Frozen,
    /// Its heartbeat has been waiting for seconds, for an unknown reason.
    Stalled,
    /// Its commits wait for space for the binary log. A standby reports this too.
    DiskFull,
}

/// The transactions of an offline member that the group lacks.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Errant {
    pub count: u64,
    /// `None` if the group has used their GTIDs again. They are then the member's newest transactions.
    pub gtids: Option<GtidSet>,
}

/// One MySQL server's view of its group. Servers are named by `server_uuid`.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct GroupStatus {
    pub state: GroupState,
    /// Empty if MySQL is stopped.
    pub uuid: String,
    /// `None` unless it is online and reaches a majority of its view.
    pub primary: Option<String>,
    /// Every server in its view, and whether that one is online.
    pub view: BTreeMap<String, bool>,
    pub writable: bool,
    /// The transactions that it has executed or received.
    pub transactions: GtidSet,
    /// The newest heartbeat that it has applied. A primary omits it while it cannot write new ones.
    pub heartbeat: Option<Wall>,
    /// The group refused to elect it in the current epoch.
    pub election_failed: bool,
    /// The number of transactions that it has committed. Unlike those that it has only received, they survive a crash.
    pub executed: Option<u64>,
    pub data: Option<DataReport>,
    pub write_block: Option<WriteBlock>,
    /// A session that is running DDL. The agent looks for one only when it is asked for its status alone.
    pub ddl_session: Option<u64>,
    /// The transactions that its binary logs do not hold.
    pub purged: Option<GtidSet>,
    /// The others may lack some of its rows: its binary log leaves out schemas, or it has tables that a clone copies empty.
    pub has_unshared_rows: bool,
}

impl GroupStatus {
    #[must_use]
    pub fn is_primary(&self) -> bool {
        self.primary.as_ref() == Some(&self.uuid)
    }

    pub(super) fn is_disk_full(&self) -> bool {
        self.write_block == Some(WriteBlock::DiskFull)
    }
}

/// An agent's latest report.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct GroupReport {
    pub status: GroupStatus,
    /// The newest stamp that the agent has persisted.
    pub seen: EpochStamp,
    /// When the request was sent, by the coordinator's clock.
    pub sent_at: Mono,
}

/// Everything known about a group at one moment.
#[derive(Debug, Clone, Copy)]
pub struct GroupView<'a> {
    pub record: &'a DatabaseRecord,
    pub input: &'a CoordinatorInput,
    pub reports: &'a BTreeMap<MemberId, GroupReport>,
    /// The largest lag of a switchover's target.
    pub lag_max: Millis,
    pub now: Mono,
}

impl<'a> GroupView<'a> {
    pub(super) fn ids(&self) -> impl Iterator<Item = MemberId> + use<'a> {
        self.input.members.iter().map(|info| info.id)
    }

    pub(super) fn info(&self, id: MemberId) -> Option<&'a MemberInfo> {
        self.input.members.iter().find(|info| info.id == id)
    }

    /// The member's status, if it is recent.
    #[must_use]
    pub fn status(&self, id: MemberId) -> Option<&'a GroupStatus> {
        self.reports.get(&id).filter(|report| self.now.since(report.sent_at) < REPORT_TTL).map(|report| &report.status)
    }

    pub(super) fn state(&self, id: MemberId) -> Option<GroupState> {
        self.status(id).map(|status| status.state)
    }

    /// The member's last known `server_uuid`.
    pub(super) fn uuid(&self, id: MemberId) -> Option<&'a str> {
        self.reports.get(&id).map(|report| report.status.uuid.as_str()).filter(|uuid| !uuid.is_empty())
    }

    /// The member with this `server_uuid`. A copied disk can give it to two, of which only one can be online.
    pub(super) fn member(&self, uuid: &str) -> Option<MemberId> {
        let named = self.ids().filter(|id| self.uuid(*id) == Some(uuid));
        named.min_by_key(|id| self.state(*id) != Some(GroupState::Online))
    }

    /// Another running member with the same `server_uuid`.
    #[must_use]
    pub fn duplicate(&self, id: MemberId) -> Option<MemberId> {
        let running_uuid = |id| self.status(id).filter(|own| own.state != GroupState::Stopped).map(|own| &own.uuid);
        let uuid = running_uuid(id)?;
        self.ids().find(|other| *other != id && running_uuid(*other) == Some(uuid))
    }

    /// The configured members, except those that are attested as destroyed and do not run, or are kept out of the group
    /// for residency.
    pub(super) fn voters(&self) -> MemberSet {
        let is_evicted = |info: &MemberInfo| !info.permitted && self.state(info.id) == Some(GroupState::Offline);
        let others = self.input.members.iter().filter(|info| !is_evicted(info)).map(|info| info.id);
        let is_gone = |id: &MemberId| self.state(*id).is_none_or(|state| state == GroupState::Stopped);
        others.collect::<MemberSet>().difference(self.record.membership.leaving.iter().filter(is_gone).collect())
    }

    pub(super) fn is_majority(&self, members: MemberSet) -> bool {
        members.intersection(self.voters()).len() * 2 > self.voters().len()
    }

    /// Whether it is in a group that can commit, and not in a second one beside that of the majority.
    pub(super) fn works(&self, status: &GroupStatus) -> bool {
        status.primary.is_some() && self.elected().is_none_or(|elected| status.view.contains_key(elected))
    }

    /// The statuses of the members for which [`Self::works`] holds.
    pub(super) fn working(self) -> impl Iterator<Item = &'a GroupStatus> {
        self.ids().filter_map(move |id| self.status(id)).filter(move |status| self.works(status))
    }

    /// The member's own report. A majority that names a primary outweighs an agent that only cannot find its MySQL.
    fn own_report(&self, id: MemberId) -> Option<&'a GroupStatus> {
        self.status(id).filter(|own| own.state != GroupState::Stopped || self.elected().is_none())
    }

    /// The server that a majority of the configured members names as primary.
    pub(super) fn elected(&self) -> Option<&'a str> {
        let named_by = |id| self.status(id)?.primary.as_deref();
        let votes = |uuid: &str| self.ids().filter(|id| named_by(*id) == Some(uuid)).collect();
        self.ids().filter_map(named_by).find(|uuid| self.is_majority(votes(uuid)))
    }

    /// Whether there is evidence that the member is not the primary. Silence is none.
    pub(super) fn is_deposed(&self, id: MemberId) -> bool {
        let is_another = |elected: &str| match self.uuid(id) {
            Some(own) => own != elected,
            None => self.member(elected).is_some(),
        };
        self.elected().is_some_and(is_another) || self.own_report(id).is_some_and(|own| !own.is_primary())
    }

    /// Whether there is evidence that the member does not accept writes, and not because an administrator froze them.
    pub(super) fn is_lost(&self, id: MemberId) -> bool {
        let is_closed = |own: &GroupStatus| !own.writable && own.write_block != Some(WriteBlock::Frozen);
        self.is_deposed(id) || self.own_report(id).is_some_and(is_closed)
    }

    /// Whether the member is online in a group that can commit. `None` if that is unknown.
    pub(super) fn is_online(&self, id: MemberId) -> Option<bool> {
        if let Some(own) = self.status(id) {
            return Some(self.works(own));
        }
        let uuid = self.uuid(id)?;
        let peer = self.working().next()?;
        Some(peer.view.get(uuid) == Some(&true))
    }

    /// Whether most servers in this member's view report that they are in no group. MySQL can miss that for good, and
    /// the member then stays online in a group that can neither commit nor admit anybody.
    pub(super) fn is_deserted(&self, own: &GroupStatus) -> bool {
        let state_of = |uuid: &str| self.state(self.member(uuid)?);
        let has_left = |uuid: &&String| matches!(state_of(uuid), Some(GroupState::Offline | GroupState::Stopped));
        own.view.keys().filter(has_left).count() * 2 > own.view.len()
    }

    /// Whether a member is joining or unreachable. MySQL refuses to elect a requested primary meanwhile.
    pub(super) fn is_changing(&self) -> bool {
        self.working().any(|peer| peer.view.values().any(|is_online| !is_online))
    }

    /// Whether the member's agent has persisted the record's stamp, and so ignores older commands.
    pub(super) fn is_sealed(&self, id: MemberId) -> bool {
        self.reports.get(&id).is_some_and(|report| report.seen == self.record.stamp)
    }

    /// The members that do not run, or if all do, those that are not online.
    pub(super) fn absent(&self) -> MemberSet {
        let select = |is_absent: &dyn Fn(&GroupStatus) -> bool| -> MemberSet {
            self.voters().iter().filter(|id| self.status(*id).is_none_or(is_absent)).collect()
        };
        let down = select(&|own| own.state == GroupState::Stopped);
        if down.is_empty() { select(&|own| !self.works(own)) } else { down }
    }

    /// The age of the member's newest heartbeat, measured against the primary's.
    #[must_use]
    pub fn lag(&self, id: MemberId) -> Option<Millis> {
        let primary = self.status(self.record.primary?).filter(|primary| primary.is_primary())?;
        let written = primary.heartbeat?;
        let applied = self.status(id)?.heartbeat?;
        Some(written - applied)
    }

    /// The transactions of an offline member that the group lacks.
    #[must_use]
    pub fn errant(&self, id: MemberId) -> Option<Errant> {
        let own = &self.status(id).filter(|own| own.state == GroupState::Offline)?.transactions;
        // Without a working member, there is nothing to compare with.
        let overrun = self.working().map(|peer| own.overrun(&peer.transactions)).max()?;
        let rest = self.working().fold(own.clone(), |rest, peer| rest.difference(&peer.transactions));
        if overrun > rest.len() {
            return Some(Errant { count: overrun, gtids: None });
        }
        (!rest.is_empty()).then(|| Errant { count: rest.len(), gtids: Some(rest) })
    }

    /// Whether MySQL would replace this offline member's data by a clone, because no donor has the binary logs that it
    /// needs. A donor that does not report which it has is left out.
    #[must_use]
    pub fn needs_clone(&self, id: MemberId) -> bool {
        let Some(own) = self.status(id).filter(|own| own.state == GroupState::Offline) else { return false };
        let purged_by_donor: Vec<&GtidSet> = self.working().filter_map(|donor| donor.purged.as_ref()).collect();
        let has_donor = purged_by_donor.iter().any(|purged| purged.difference(&own.transactions).is_empty());
        !purged_by_donor.is_empty() && !has_donor
    }

    /// Servers in the group that are no configured member. Empty until every member's identity is known.
    #[must_use]
    pub fn undeclared(&self) -> BTreeSet<String> {
        let Some(known) = self.ids().map(|id| self.uuid(id)).collect::<Option<Vec<_>>>() else {
            return BTreeSet::new();
        };
        self.working()
            .flat_map(|peer| peer.view.keys())
            .filter(|uuid| !known.contains(&uuid.as_str()))
            .cloned()
            .collect()
    }

    #[must_use]
    pub fn health(&self, id: MemberId) -> Health {
        let is_lost = self.record.is_serving() && self.record.primary == Some(id) && self.is_lost(id);
        match self.status(id) {
            _ if is_lost => Health::Down,
            Some(own) if own.is_disk_full() => Health::Down,
            Some(own) if self.works(own) => Health::Healthy,
            Some(own) if own.state == GroupState::Joining => Health::Degraded,
            None if self.is_online(id) == Some(true) => Health::Degraded,
            None if !self.reports.contains_key(&id) => Health::Unknown,
            Some(_) | None => Health::Down,
        }
    }

    /// The reasons why the member may not be primary, apart from its lag.
    pub(super) fn rejections(&self, info: &MemberInfo) -> Vec<CandidateRejection> {
        let state = match (self.status(info.id), self.errant(info.id)) {
            (None, _) => Some(CandidateRejection::Unhealthy(Health::Down)),
            (_, Some(errant)) => Some(CandidateRejection::Errant(errant.count)),
            (Some(own), None) if own.is_disk_full() => Some(CandidateRejection::Unhealthy(Health::Down)),
            (Some(own), None) if self.data_verdict(info.id) == Some(DataVerdict::Different) => {
                let origin_id = |status: &GroupStatus| status.origin().map_or(0, |origin| origin.id);
                let expected = self.reference().and_then(|id| self.status(id)).map_or(0, origin_id);
                Some(CandidateRejection::OtherSystem { actual: origin_id(own), expected })
            }
            (Some(own), None) => (!self.works(own)).then_some(CandidateRejection::NotInGroup),
        };
        let is_permitted = self.input.permits_as_primary(self.record, info);
        let found = [
            (!is_permitted).then_some(CandidateRejection::Forbidden(info.jurisdiction)),
            (!info.promotable).then_some(CandidateRejection::NeverPromoted),
            lacks_capacity(info.capacity, self.input.load),
            state,
        ];
        found.into_iter().flatten().collect()
    }

    /// Every member but the primary, with the reasons why a switchover to it would be refused.
    #[must_use]
    pub fn outlook(&self) -> Vec<(MemberId, Vec<CandidateRejection>)> {
        let evaluate = |info: &MemberInfo| {
            let mut reasons = self.rejections(info);
            let limit = self.lag_max;
            reasons.extend(match self.lag(info.id) {
                _ if !reasons.is_empty() => None,
                None => Some(CandidateRejection::LagUnknown),
                Some(lag) => (lag > limit).then_some(CandidateRejection::Lagging { lag, limit, bytes: 0 }),
            });
            (info.id, reasons)
        };
        self.input.members.iter().filter(|info| Some(info.id) != self.record.primary).map(evaluate).collect()
    }
}
