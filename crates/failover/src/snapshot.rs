//! The state of a database as its coordinator shows it to readers.

use crate::core::AgentStatus;
use crate::core::group::{DataVerdict, Errant, GroupReport};
use crate::wire::MemberAudit;
use std::collections::{BTreeMap, BTreeSet};
use tidegate_domain::{CandidateRejection, DatabaseRecord, FailoverBlocker, Health, MemberId, Millis, Wall};

/// A snapshot of a database's state, for readers.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct DatabaseSnapshot {
    /// The record as last read. `None` before the first read.
    pub record: Option<DatabaseRecord>,
    /// The error, if the record cannot be read now.
    pub read_error: Option<String>,
    /// Why a primary that is down is not being failed over.
    pub held: Option<FailoverBlocker>,
    /// The primary's latest heartbeat, by its own clock.
    pub alive: Option<Wall>,
    /// Each configured member's verdict and its agent's last answer.
    pub members: BTreeMap<MemberId, (Health, Option<AgentStatus>)>,
    /// The reasons that each standby could not be promoted if the primary stopped now.
    pub outlook: Vec<(MemberId, Vec<CandidateRejection>)>,
    /// Whether automatic failover is paused.
    pub paused: bool,
    /// The members that may hold the data, although the policy denies a failover to them.
    pub switchover_only: tidegate_domain::MemberSet,
    /// Each agent's last findings.
    pub audits: BTreeMap<MemberId, MemberAudit>,
    /// MySQL: each agent's last report, and what follows from all of them.
    pub group: BTreeMap<MemberId, GroupMember>,
    /// MySQL: servers in the group that are no configured member.
    pub undeclared: BTreeSet<String>,
}

/// One member of a MySQL group.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct GroupMember {
    pub report: GroupReport,
    /// Whether the report is recent enough to count.
    pub is_current: bool,
    pub lag: Option<Millis>,
    /// The transactions that keep it from joining.
    pub errant: Option<Errant>,
    pub data: Option<DataVerdict>,
    /// Another member with the same `server_uuid`.
    pub duplicate: Option<MemberId>,
    /// It is offline, and the binary logs that it needs are purged.
    pub needs_clone: bool,
}
