//! From a database's record to its routes. Pure, so that all servers that know the same record serve the same bytes.
//!
//! INVARIANT (I5): writers are led only to a member that the store has granted a lease under the epoch in force.

use tidegate_config::{Database, DatabaseMember};
use tidegate_domain::{Epoch, Incarnation, MemberId, Members, Record, Stamp};
use tidegate_failover::core::Standing;
use tidegate_proto::v1::ToldRoute;
use tidegate_translate::databases::{DatabaseRoute, Role, Upstream};

/// Where writers go. Ordered by age: an epoch begins without a primary, and has at most one.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Default)]
pub(crate) struct Turn {
    pub(crate) stamp: Stamp,
    pub(crate) primary: Option<MemberId>,
}

/// All that routes need of a record.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub(crate) struct Target {
    pub(crate) turn: Turn,
    /// The standbys that the primary counts, or counted last.
    pub(crate) standbys: Members,
}

impl Target {
    pub(crate) fn of(record: &Record, store: Incarnation) -> Self {
        let primary = Standing::of(record, store).and_then(|standing| standing.primary);
        let standbys = record.roster.acknowledged.but(record.roster.leaving).but(record.primary.into_iter().collect());
        Self { turn: Turn { stamp: record.stamp, primary }, standbys }
    }

    /// As another server tells it.
    pub(crate) fn heard(told: &ToldRoute) -> Self {
        let stamp = Stamp { incarnation: Incarnation(told.incarnation), epoch: Epoch(told.epoch) };
        let primary = told.primary.and_then(|number| u8::try_from(number).ok()).map(MemberId);
        Self { turn: Turn { stamp, primary }, standbys: Members::of_bits(told.standbys) }
    }

    /// As other servers are told it, without any proxy yet.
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

    /// The routes that the file declares. Readers go to `permitted` standbys, and to the primary only where there is none.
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
