//! Derives routes from a database's record. Pure, so that all servers with the same record serve identical bytes.
//!
//! INVARIANT (I5): writers are routed only to a member that the store has granted a lease in the current epoch.

use tidegate_config::{Database, DatabaseMember};
use tidegate_domain::{Epoch, Incarnation, MemberId, Members, Record, Stamp};
use tidegate_failover::core::Standing;
use tidegate_proto::v1::ToldRoute;
use tidegate_translate::databases::{DatabaseRoute, Role, Upstream};

/// The writer route's target. Ordered by age: an epoch starts without a primary and has at most one.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Default)]
pub(crate) struct Turn {
    pub(crate) stamp: Stamp,
    pub(crate) primary: Option<MemberId>,
}

/// The parts of a record that routes depend on.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub(crate) struct Target {
    pub(crate) turn: Turn,
    /// The standbys that the current or last primary counts.
    pub(crate) standbys: Members,
}

impl Target {
    pub(crate) fn of(record: &Record, store: Incarnation) -> Self {
        let primary = Standing::of(record, store).and_then(|standing| standing.primary);
        let standbys = record.roster.acknowledged.but(record.roster.leaving).but(record.primary.into_iter().collect());
        Self { turn: Turn { stamp: record.stamp, primary }, standbys }
    }

    /// Converts from another server's report.
    pub(crate) fn heard(told: &ToldRoute) -> Self {
        let stamp = Stamp { incarnation: Incarnation(told.incarnation), epoch: Epoch(told.epoch) };
        let primary = told.primary.and_then(|number| u8::try_from(number).ok()).map(MemberId);
        Self { turn: Turn { stamp, primary }, standbys: Members::of_bits(told.standbys) }
    }

    /// Converts to a report for other servers, without proxy counts.
    pub(crate) fn told(self, database: &Database) -> ToldRoute {
        ToldRoute {
            database: database.name.to_string(),
            incarnation: self.turn.stamp.incarnation.0,
            epoch: self.turn.stamp.epoch.0,
            primary: self.turn.primary.map(|id| id.0.into()),
            standbys: self.standbys.bits(),
            ..ToldRoute::default()
        }
    }

    /// Builds the declared routes. Readers go to `permitted` standbys, or to the primary if there are none.
    pub(crate) fn routes(self, database: &Database, permitted: Members) -> Vec<DatabaseRoute> {
        let primary: Members = self.turn.primary.into_iter().collect();
        let among = |set: Members| database.members.iter().filter(move |member| set.has(member.id));
        let readers = |set: Members| -> Vec<Upstream> {
            among(set.both(permitted)).filter_map(|member| upstream(member, member.reader.as_ref()?)).collect()
        };
        let route = |role, listen, upstreams| {
            let class = database.class.clone().unwrap_or_default();
            DatabaseRoute { database: database.name.clone(), class, role, listen, upstreams }
        };
        let writer = database.routes.writer.map(|listen| {
            let upstreams = among(primary).filter_map(|member| upstream(member, &member.writer)).collect();
            route(Role::Writer(self.turn.stamp.epoch), listen, upstreams)
        });
        let reader = database.routes.reader.map(|listen| {
            let standbys = readers(self.standbys);
            route(Role::Reader, listen, if standbys.is_empty() { readers(primary) } else { standbys })
        });
        writer.into_iter().chain(reader).collect()
    }
}

fn upstream(member: &DatabaseMember, door: &str) -> Option<Upstream> {
    let (host, port) = door.rsplit_once(':')?;
    let (host, port) = (host.trim_matches(['[', ']']).to_owned(), port.parse().ok()?);
    Some(Upstream { member: member.name.clone(), region: member.region.clone()?, host, port })
}
