//! Observes who holds a copy of each database, and whether that copy still receives rows.

use super::locks::{LockStatus, NotHeld};
use super::render::with_names;
use super::{Databases, boot_time, what_if};
use crate::runtime::lock;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use tidegate_config::{Database, DatabaseEngine, DatabaseMember};
use tidegate_domain::{Fleet, MemberId, MemberSet, Millis, Name};
use tidegate_failover::DatabaseSnapshot;
use tidegate_failover::core::group::GroupState;
use tidegate_failover::core::{AgentStatus, PostgresState};
use tidegate_failover::wire::LogReceiver;

/// An agent is asked every second, so an older answer shows nothing of the present.
const ANSWER_FRESH: Millis = Millis(4_000);

/// Who can move a database's primary and end a member's replication.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum Manager {
    ThisServer(DatabaseEngine),
    /// The database is external.
    Owner,
    /// The server of another cell that holds the database's lock. The text names it.
    OtherServer(String),
    /// This server should, but has not read the database's record.
    Unread,
}

/// The present state of a member, or of one that was removed.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct MemberSighting {
    pub(crate) manager: Manager,
    pub(crate) is_primary: bool,
    /// It is the primary, and a switchover made it so.
    pub(crate) was_requested: bool,
    pub(crate) is_barred: bool,
    /// Whether new rows may reach it. `None` if that cannot be observed.
    pub(crate) is_receiving: Option<bool>,
    /// Its database server is seen to run, and so has its data.
    pub(crate) is_running: bool,
}

#[derive(Debug, Clone)]
enum Source {
    Coordinator(Box<DatabaseSnapshot>),
    Polls { writer: Option<MemberId>, answering: MemberSet },
    Lock(String),
    Nothing,
}

/// One configured database, and what this server sees of it.
#[derive(Debug, Clone)]
pub(crate) struct DatabaseView {
    pub(crate) database: Arc<Database>,
    source: Source,
}

impl DatabaseView {
    pub(crate) fn member(&self, id: MemberId) -> MemberSighting {
        let unseen = |manager| MemberSighting {
            manager,
            is_primary: false,
            was_requested: false,
            is_barred: false,
            is_receiving: None,
            is_running: false,
        };
        let snapshot = match &self.source {
            Source::Coordinator(snapshot) => snapshot,
            Source::Polls { writer, answering } => {
                let is_primary = *writer == Some(id);
                return MemberSighting { is_primary, is_running: answering.contains(id), ..unseen(Manager::Owner) };
            }
            Source::Lock(why) => return unseen(Manager::OtherServer(why.clone())),
            Source::Nothing => return unseen(Manager::Unread),
        };
        let Some(record) = &snapshot.record else { return unseen(Manager::Unread) };
        let is_primary = record.primary == Some(id);
        let was_planned = record.last_promotion.as_ref().is_some_and(|last| last.planned && last.to == id);
        let recorded = MemberSighting {
            is_primary,
            was_requested: is_primary && was_planned,
            is_barred: record.membership.barred.contains(id),
            ..unseen(Manager::ThisServer(self.database.engine))
        };
        match self.database.engine {
            DatabaseEngine::Postgresql => MemberSighting {
                is_receiving: if recorded.is_barred { is_streaming(snapshot, id) } else { Some(true) },
                is_running: fresh_status(snapshot, id).is_some_and(|status| status.postgres != PostgresState::Stopped),
                ..recorded
            },
            DatabaseEngine::Mysql => {
                let own = snapshot.group.get(&id).filter(|member| member.is_current);
                let state = own.map(|member| member.report.status.state);
                MemberSighting {
                    is_receiving: state.map(|state| matches!(state, GroupState::Online | GroupState::Joining)),
                    is_running: state.is_some_and(|state| state != GroupState::Stopped),
                    ..recorded
                }
            }
        }
    }

    /// The replication clients that any member has admitted, and the servers of a MySQL group that are no member.
    pub(crate) fn receivers(&self) -> Vec<LogReceiver> {
        let Source::Coordinator(snapshot) = &self.source else { return Vec::new() };
        let undeclared = |uuid: &String| LogReceiver {
            name: uuid.clone(),
            address: "group".to_owned(),
            member: None,
            is_connected: true,
        };
        let reported = snapshot.audits.values().flat_map(|audit| audit.receivers.iter().flatten().cloned());
        reported.chain(snapshot.undeclared.iter().map(undeclared)).collect()
    }

    /// The members that could be primary or acknowledge writes.
    fn counted(&self) -> MemberSet {
        let configured: MemberSet = self.database.members.iter().filter(|m| m.promote).map(|m| m.id).collect();
        match &self.source {
            Source::Coordinator(snapshot) if self.database.engine == DatabaseEngine::Postgresql => {
                snapshot.record.as_ref().map_or(configured, |record| record.membership.acknowledged)
            }
            Source::Polls { writer: Some(writer), .. } => MemberSet::only(*writer),
            Source::Coordinator(_) | Source::Polls { .. } | Source::Lock(_) | Source::Nothing => configured,
        }
    }

    /// Why writes would stop once the `leaving` members have handed over and are gone.
    fn stop_without(&self, leaving: MemberSet) -> Option<String> {
        let counted = self.counted();
        let left = counted.difference(leaving);
        if left == counted || left.len() > u32::from(self.database.quorum) {
            return self.lack_of_successor(leaving);
        }
        let name = &self.database.name;
        Some(if left.is_empty() {
            format!("database {name} would have no member that can take writes")
        } else {
            let quorum = self.database.quorum;
            format!(
                "writes to database {name} would wait, because it would have fewer than {quorum} synchronous standbys"
            )
        })
    }

    /// Why no other member could take over, if the primary is among the `leaving` ones.
    fn lack_of_successor(&self, leaving: MemberSet) -> Option<String> {
        let Source::Coordinator(snapshot) = &self.source else { return None };
        let primary = snapshot.record.as_ref()?.primary?;
        let others = Vec::from_iter(snapshot.outlook.iter().filter(|(id, _)| !leaving.contains(*id)));
        if !leaving.contains(primary) || others.iter().any(|(_, rejections)| rejections.is_empty()) {
            return None;
        }
        let reasons = others.iter().flat_map(|(id, all)| all.iter().map(move |why| format!("; {id} {why}")));
        let reasons = with_names(&self.database, &reasons.collect::<String>());
        Some(format!("database {} would have no member that can take writes now{reasons}", self.database.name))
    }

    fn members_where(&self, is_wanted: impl Fn(&DatabaseMember) -> bool) -> MemberSet {
        self.database.members.iter().filter(|member| is_wanted(member)).map(|member| member.id).collect()
    }
}

fn fresh_status(snapshot: &DatabaseSnapshot, id: MemberId) -> Option<AgentStatus> {
    let (_, status) = snapshot.members.get(&id)?;
    status.filter(|status| boot_time().since(status.received_at) < ANSWER_FRESH)
}

/// Whether the primary's gate has a replication session of the member.
fn is_streaming(snapshot: &DatabaseSnapshot, id: MemberId) -> Option<bool> {
    let primary = snapshot.record.as_ref()?.primary?;
    fresh_status(snapshot, primary)?;
    let receivers = snapshot.audits.get(&primary)?.receivers.as_ref()?;
    Some(receivers.iter().any(|receiver| receiver.member == Some(id) && receiver.is_connected))
}

impl Databases {
    /// A lock that is free, cannot be read, or belongs to one of `own_servers` is about to be this server's.
    fn coordinated_by_others(&self, own_servers: &BTreeSet<String>) -> BTreeMap<Name, String> {
        let describe = |(database, status): &(Arc<Database>, LockStatus)| match &status.guard {
            Err(why @ NotHeld::Owner(owner)) if !own_servers.contains(owner) => {
                Some((database.name.clone(), why.to_string()))
            }
            Ok(_) | Err(_) => None,
        };
        lock(&self.locks).iter().filter_map(describe).collect()
    }

    /// `own_servers` are the names of the servers that share this one's store.
    pub(crate) fn views(&self, own_servers: &BTreeSet<String>) -> Vec<DatabaseView> {
        let mut sources: BTreeMap<Name, Source> = BTreeMap::new();
        for (database, snapshot) in self.snapshots() {
            sources.insert(database.name.clone(), Source::Coordinator(Box::new(snapshot)));
        }
        for status in self.external() {
            let answering = status.snapshot.answers.roles().answering;
            sources.insert(status.database().name.clone(), Source::Polls { writer: status.snapshot.writer, answering });
        }
        let mut elsewhere = self.coordinated_by_others(own_servers);
        let view = |database: Arc<Database>| {
            let locked = elsewhere.remove(&database.name).map(Source::Lock);
            let unpolled =
                database.external.as_ref().map(|_| Source::Polls { writer: None, answering: MemberSet::NONE });
            let source = sources.remove(&database.name).or(unpolled).or(locked).unwrap_or(Source::Nothing);
            DatabaseView { database, source }
        };
        self.definitions().into_iter().map(view).collect()
    }

    /// Sets the members of each database that its coordinator must take out.
    pub(crate) fn set_evicted(&self, evicted: BTreeMap<String, MemberSet>) {
        *lock(&self.evicted) = evicted;
    }

    /// One message for each database whose writes would stop, because `new` forbids members that `active` permits.
    pub(crate) fn writes_stopped_by(&self, active: &Fleet, new: &Fleet) -> Vec<String> {
        let stop = |view: &DatabaseView| {
            let before = view.database.class_in(active)?;
            let Some(after) = view.database.class_in(new) else {
                let Database { name, class, .. } = &*view.database;
                let class = class.as_deref().unwrap_or_default();
                return Some(format!(
                    "database {name} would have no member that can take writes, because its class {class} is gone"
                ));
            };
            let is_lost = |member: &DatabaseMember| {
                let Some(name) = &member.region else { return false };
                let Some(region) = active.region(name) else { return false };
                let is_kept = new.region(name).is_some_and(|region| new.permits(after, region));
                active.permits(before, region) && !is_kept
            };
            view.stop_without(view.members_where(is_lost))
        };
        self.views(&BTreeSet::new()).iter().filter_map(stop).collect()
    }

    /// One message for each database whose writes would stop if the drained `location` were then lost.
    pub(crate) fn writes_stopped_without(&self, location: &str, moves_primaries: bool) -> Vec<String> {
        let stop = |view: &DatabaseView| {
            let Source::Coordinator(snapshot) = &view.source else { return None };
            let lost = view.members_where(|member| what_if::is_in(member, location));
            if lost.is_empty() {
                return None;
            }
            // The members of a MySQL group vote, so it matters how many are lost, and not where the primary is.
            if moves_primaries && view.database.engine == DatabaseEngine::Postgresql {
                return view.stop_without(lost);
            }
            let gap = what_if::what_if(&view.database, snapshot, &[location.to_owned()]).err()?;
            Some(format!("database {} {gap}", view.database.name))
        };
        let describe = |why: String| format!("if {location} is switched off, {why}");
        self.views(&BTreeSet::new()).iter().filter_map(stop).map(describe).collect()
    }
}
