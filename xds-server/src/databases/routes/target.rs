//! Derives routes from a database's record. Pure, so that all servers with the same record serve identical bytes.
//!
//! INVARIANT (I5): writers are routed only to a member that the store has granted a lease in the current epoch.

use crate::databases::external::history::History;
use std::cmp::Ordering;
use tidegate_config::{Database, DatabaseMember};
use tidegate_domain::{DatabaseRecord, Epoch, EpochStamp, Incarnation, MemberId, MemberSet};
use tidegate_failover::core::RecordSummary;
use tidegate_proto::v1::PeerRoute;
use tidegate_translate::databases::{DatabaseRoute, Role, Upstream};

/// The writer route's target. Ordered by age: an epoch starts without a primary and has at most one.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Default)]
pub(crate) struct WriterTarget {
    pub(crate) stamp: EpochStamp,
    pub(crate) primary: Option<MemberId>,
}

/// The parts of a record that routes depend on.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub(crate) struct Target {
    pub(crate) writer: WriterTarget,
    /// The standbys that the current or last primary counts.
    pub(crate) standbys: MemberSet,
    /// Empty unless the database is external.
    pub(crate) history: History,
}

impl Target {
    pub(crate) fn of(record: &DatabaseRecord, store: Incarnation) -> Self {
        let primary = RecordSummary::of(record, store).and_then(|current| current.primary);
        let staying = record.membership.acknowledged.difference(record.membership.leaving);
        let standbys = staying.difference(record.primary.into_iter().collect());
        Self { writer: WriterTarget { stamp: record.stamp, primary }, standbys, history: History::default() }
    }

    /// Converts from another server's report, without the history of an external database.
    pub(crate) fn from_report(report: &PeerRoute) -> Self {
        let stamp = EpochStamp { incarnation: Incarnation(report.incarnation), epoch: Epoch(report.epoch) };
        let primary = report.primary.and_then(|number| u8::try_from(number).ok()).map(MemberId);
        Self {
            writer: WriterTarget { stamp, primary },
            standbys: MemberSet::from_bits(report.standbys),
            history: History::default(),
        }
    }

    /// Converts from a saved copy, or from another server's report.
    pub(crate) fn read(report: &PeerRoute, database: &Database) -> Self {
        let history = if database.external.is_some() { History::from_report(report) } else { History::default() };
        Self { history, ..Self::from_report(report) }
    }

    /// The newer of two targets, with what both have seen under its route.
    pub(crate) fn merged(self, other: Self) -> Self {
        match self.writer.cmp(&other.writer) {
            Ordering::Greater => self,
            Ordering::Equal => Self { history: self.history.merged(other.history), ..self },
            // A closed route that was stored before 0.4.0 has no history.
            Ordering::Less if other.history.established.is_none() => Self { history: self.history, ..other },
            Ordering::Less => other,
        }
    }

    /// Converts to a report for other servers, without proxy counts.
    pub(crate) fn to_report(self, database: &Database) -> PeerRoute {
        PeerRoute {
            database: database.name.to_string(),
            incarnation: self.writer.stamp.incarnation.0,
            epoch: self.writer.stamp.epoch.0,
            primary: self.writer.primary.map(|id| id.0.into()),
            standbys: self.standbys.bits(),
            deposed: self.history.deposed.bits(),
            history: database.external.as_ref().map(|_| self.history.to_report()),
            ..PeerRoute::default()
        }
    }

    /// Builds the declared routes. Readers go to `permitted` standbys, or to the primary if there are none.
    pub(crate) fn routes(self, database: &Database, permitted: MemberSet) -> Vec<DatabaseRoute> {
        let primary: MemberSet = self.writer.primary.into_iter().collect();
        let among = |set: MemberSet| database.members.iter().filter(move |member| set.contains(member.id));
        let readers = |set: MemberSet| -> Vec<Upstream> {
            among(set.intersection(permitted)).filter_map(|member| upstream(member, member.reader.as_ref()?)).collect()
        };
        let route = |role, listen, upstreams| {
            let class = database.class.clone().unwrap_or_default();
            DatabaseRoute { database: database.name.clone(), class, role, listen, upstreams }
        };
        let writer = database.routes.writer.map(|listen| {
            let upstreams = among(primary).filter_map(|member| upstream(member, &member.writer)).collect();
            route(Role::Writer(self.writer.stamp.epoch), listen, upstreams)
        });
        let reader = database.routes.reader.map(|listen| {
            let standbys = readers(self.standbys);
            route(Role::Reader, listen, if standbys.is_empty() { readers(primary) } else { standbys })
        });
        writer.into_iter().chain(reader).collect()
    }
}

fn upstream(member: &DatabaseMember, address: &str) -> Option<Upstream> {
    let (host, port) = address.rsplit_once(':')?;
    let host = host.trim_matches(['[', ']']).to_owned();
    let port = port.parse().ok()?;
    Some(Upstream { member: member.name.clone(), region: member.region.clone()?, host, port })
}
