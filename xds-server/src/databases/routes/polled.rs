//! Derives the routes of an external database from polls of its members.
//!
//! There is no record and no coordinator: each server takes the same steps from the same answers. A step to another
//! member first closes the route in a new epoch, and opens it once the proxies have ended their sessions. Edges refuse
//! an older epoch, so each server adopts the newest target that another reports, or that is saved in the store.
//!
//! The writer route responds to the polls as follows:
//!
//! - The writer is silent or restarts: stays with it. After a restart, or a new address of a standby, it closes for a
//!   moment.
//! - A logical subscriber or a replica is writable: stays.
//! - A member is promoted while the writer is silent or read-only, or another server has taken over the writer's
//!   address: closes, which ends its sessions. It opens to the successor once the proxies confirm that, or after 5 s.
//! - A member is promoted while the writer accepts writes: closes, until all but one are read-only, have refused
//!   connections for 5 s, or are removed from the file.
//! - Two members are promoted: closes, until one is read-only or removed, or an admin names the other.
//!
//! When a writer's name moves to another server, proxies get the polled address for a minute, because their resolvers
//! may still have the old one. `poll.splitDns` turns that off.
//!
//! The reader route leads to the permitted standbys that have not failed their polls for 5 s, and otherwise to the
//! writer. It stays open in a conflict. A standby that is behind and has replayed nothing for 10 s raises an alert.

use super::target::{Target, WriterTarget};
use super::{IDLE_INTERVAL, Routes, saved};
use crate::databases::external::answers::{Answers, Roles};
use crate::databases::external::history::{History, Verdict};
use crate::databases::external::poll::poll;
use crate::databases::{DatabaseDependencies, finding_input, render};
use crate::runtime::clock::boot_time;
use crate::runtime::own_secrets::OwnSecrets;
use std::sync::Arc;
use std::time::Duration;
use tidegate_config::{Database, DatabaseMember};
use tidegate_controller::Input;
use tidegate_domain::{DatabaseWriter, EpochStamp, MemberId, MemberSet, Millis, Mono};
use tidegate_store::{Store, StoreError, off_runtime};
use tidegate_translate::databases::{DatabaseRoute, Role};
use tokio::time::{sleep, timeout};

/// Interval between decisions.
const STEP_INTERVAL: Duration = Duration::from_millis(100);
/// A server can learn from the store that another has closed the route before it gets the answer that caused it. The
/// route stays closed for at least this long, so that it does not open it again meanwhile.
const CLOSED_MIN: Millis = Millis(500);
/// After one interval and this time, no answer from before a promotion is left at any server.
const STALE_ANSWERS_END: Millis = Millis(10_000);
/// How long a change waits to be saved. The store may be lost together with the old writer, so it goes ahead then.
const SAVE_TIMEOUT: Duration = Duration::from_secs(1);

/// The state that only an external database has.
#[derive(Debug, Default)]
pub(super) struct Polled {
    pub(super) answers: Answers,
    /// The database server that the writer route leads to, once it has answered.
    routed: Option<RoutedServer>,
    conflict_since: Option<Mono>,
}

#[derive(Debug)]
struct RoutedServer {
    writer: WriterTarget,
    identity: String,
}

/// A copy of one external database's state.
#[derive(Debug, Clone)]
pub(crate) struct PolledSnapshot {
    pub(crate) database: Arc<Database>,
    pub(crate) answers: Answers,
    pub(crate) epoch: u64,
    /// The member that the writer route leads to if residency permits it.
    pub(crate) writer: Option<MemberId>,
    pub(crate) history: History,
}

impl Polled {
    /// The target after `current`. `may_open` says whether the proxies have applied a closed route.
    fn next(&mut self, database: &Database, current: Target, may_open: bool, now: Mono) -> Target {
        let Target { mut writer, mut history, .. } = current;
        history.observe(self.answers.roles());
        let verdict = history.verdict(self.answers.roles());
        history.contested = history.contested.union(self.certain_conflict(database, verdict, now));
        let roles = self.answers.roles();
        self.routed = self.routed.take().filter(|routed| routed.writer == writer);
        let server_at = |member| roles.one_server(MemberSet::only(member));
        // Another server can take over the same address, while sessions to the old one are still open.
        let is_same_server =
            |member| self.routed.as_ref().is_none_or(|routed| server_at(member) == Some(&routed.identity));
        match (writer.primary, verdict) {
            (Some(_), Verdict::Silent) => {}
            (Some(routed), Verdict::Writer(member)) if routed == member && is_same_server(member) => {}
            (Some(_), _) => writer = closed_after(writer),
            // Until each member has been polled once, a promoted one could be among the rest.
            (None, Verdict::Writer(member)) if may_open && roles.is_complete && server_at(member).is_some() => {
                writer.primary = Some(member);
                history = history.establish(member, roles);
            }
            (None, _) => {}
        }
        if let Some(identity) = writer.primary.and_then(server_at) {
            self.routed = Some(RoutedServer { writer, identity: identity.to_owned() });
        }
        let next = Target { writer, standbys: current.standbys, history };
        Target { standbys: readers(next, roles), ..next }
    }

    /// The members of a conflict, once it is certain. A promotion also looks like one until the old writer's poll fails.
    fn certain_conflict(&mut self, database: &Database, verdict: Verdict, now: Mono) -> MemberSet {
        let Verdict::Conflict(members) = verdict else {
            self.conflict_since = None;
            return MemberSet::NONE;
        };
        let since = *self.conflict_since.get_or_insert(now);
        let interval = database.external.as_ref().map_or(Millis(0), |external| external.interval);
        let has_lasted = now >= since + interval + STALE_ANSWERS_END;
        let answered_since = |id| self.answers.member(id).is_some_and(|member| member.answered_at > Some(since));
        if has_lasted || members.iter().all(answered_since) { members } else { MemberSet::NONE }
    }

    /// Gives proxies the address that was polled, if the writer's name has just moved. A session that they opened to
    /// the old address would stay on a read-only server.
    pub(super) fn bypass_moved_name(&self, database: &Database, routes: &mut [DatabaseRoute], now: Mono) {
        if database.external.as_ref().is_none_or(|external| external.has_split_dns) {
            return;
        }
        let writers = routes.iter_mut().filter(|route| route.role != Role::Reader);
        for upstream in writers.flat_map(|route| &mut route.upstreams) {
            let member = database.named(upstream.member.as_str());
            if let Some(address) = member.and_then(|member| self.answers.moved_to(member.id, now)) {
                upstream.host = address.to_string();
            }
        }
    }
}

fn closed_after(writer: WriterTarget) -> WriterTarget {
    WriterTarget { stamp: EpochStamp { epoch: writer.stamp.epoch.next(), ..writer.stamp }, primary: None }
}

/// A follower's new address may lead to an empty server, which must not look promoted. Servers merge the histories of
/// one epoch, so forgetting takes a new one.
fn after_new_address(target: Target, member: MemberId) -> Target {
    let history = target.history.without_follower(member);
    if history == target.history { target } else { Target { writer: closed_after(target.writer), history, ..target } }
}

/// The members for the reader route. If there are none, it leads where the writer route does.
fn readers(target: Target, roles: &Roles) -> MemberSet {
    // If no member answers, the fault is more likely in the polls, so a silent standby then stays.
    let lost = if roles.answering.is_empty() { roles.stopped } else { roles.unresponsive };
    let known = target.standbys.difference(lost).union(roles.read_only);
    let standbys = known.difference(roles.writable).difference(target.history.outdated());
    if !standbys.is_empty() || target.writer.primary.is_some() {
        return standbys;
    }
    let established = target.history.established;
    let candidate = target.history.independent(roles).difference(target.history.outdated()).iter().next();
    let answering = established.filter(|writer| roles.answering.contains(*writer));
    answering.or(candidate).or(established).into_iter().collect()
}

impl Routes {
    /// The state of each external database.
    pub(crate) fn polled_snapshots(&self) -> Vec<PolledSnapshot> {
        let mut snapshots = Vec::new();
        for routed in self.all().iter().filter(|routed| routed.is_external()) {
            snapshots.push(PolledSnapshot {
                database: Arc::clone(&routed.database),
                answers: routed.polled.answers.clone(),
                epoch: routed.target.writer.stamp.epoch.0,
                writer: routed.target.writer.primary,
                history: routed.target.history,
            });
        }
        snapshots
    }

    /// The writers whose traffic is priced. A closed route keeps its last one, so that a failover does not make
    /// distance look free for a moment.
    pub(crate) fn priced_writers(&self) -> Vec<DatabaseWriter> {
        let all = self.all();
        all.iter().filter_map(|routed| priced_writer(&routed.database, routed.target.history.established?)).collect()
    }

    /// Polls the members of the database at this index for ever, and starts again whenever its file changes.
    pub(super) async fn poll_members(&self, at: usize, secrets: &Arc<OwnSecrets>) {
        loop {
            let database = self.database(at);
            let polls = database.members.iter().map(|member| self.poll_member(at, &database, member, secrets));
            let polls = futures::future::join_all(polls);
            let changed = async {
                while self.database(at) == database {
                    sleep(IDLE_INTERVAL).await;
                }
            };
            tokio::select! {
                _ = polls => return,
                () = changed => {}
            }
            let routed = &mut self.all()[at];
            for old in &database.members {
                if routed.database.member(old.id).is_none_or(|new| new.writer != old.writer) {
                    routed.polled.answers.forget(old.id);
                }
                if routed.database.member(old.id).is_some_and(|new| new.writer != old.writer) {
                    routed.target = after_new_address(routed.target, old.id);
                }
            }
        }
    }

    fn database(&self, at: usize) -> Arc<Database> {
        Arc::clone(&self.all()[at].database)
    }

    async fn poll_member(&self, at: usize, database: &Database, member: &DatabaseMember, secrets: &Arc<OwnSecrets>) {
        let Some(external) = &database.external else { return };
        let mut was_failing = false;
        loop {
            let started = boot_time();
            let result = poll(database.engine, external, &member.writer, secrets).await;
            if let Err(error) = &result
                && !was_failing
            {
                tracing::warn!(database = %database.name, member = %member.name, "poll failed: {}", error.message);
            }
            was_failing = result.is_err();
            self.all()[at].polled.answers.record(member.id, started, result);
            sleep(Duration::from_millis(external.interval.0)).await;
        }
    }

    /// Moves the routes of the database at this index as the answers change. The leader journals each change.
    pub(super) async fn follow_answers(&self, at: usize, deps: &DatabaseDependencies) {
        let mut journaled = self.all()[at].target.writer;
        loop {
            sleep(STEP_INTERVAL).await;
            let database = self.database(at);
            if let Some(next) = self.next_target(at, deps) {
                let for_store = Arc::clone(&database);
                let save = move |store: &dyn Store| saved::update(store, &for_store, next, || None);
                // A save that fails is repeated by the task that keeps the copy current.
                let _ = timeout(SAVE_TIMEOUT, off_runtime(Arc::clone(&deps.store), save)).await;
                self.advance(at, next);
                // Wakes the main loop. If its queue is full, it is already awake.
                let _ = deps.inputs.try_send(Input::Tick);
            }
            let writer = self.all()[at].target.writer;
            if writer != journaled {
                let entry = journal_entry(&database, writer, self.all()[at].polled.answers.roles());
                let is_done = !deps.model.may_coordinate() || deps.inputs.try_send(entry).is_ok();
                if is_done {
                    journaled = writer;
                }
            }
        }
    }

    /// The new target, if the latest answers change it.
    fn next_target(&self, at: usize, deps: &DatabaseDependencies) -> Option<Target> {
        let reports = deps.peers.reported();
        let now = boot_time();
        let routed = &mut self.all()[at];
        let about_database = reports.into_iter().filter(|(_, report)| report.database == routed.database.name.as_str());
        let others = about_database.flat_map(|(_, report)| report.polls).collect();
        routed.polled.answers.combine(&routed.database, others);
        if let Some(writer) = routed.target.writer.primary {
            routed.polled.answers.compare_with(writer, now);
        }
        let may_open = routed.acks.is_settled(routed.target.writer, CLOSED_MIN, now);
        let next = routed.polled.next(&routed.database, routed.target, may_open, now);
        (next != routed.target).then_some(next)
    }

    /// Makes `next` the target, unless a newer one was adopted while it was being saved.
    fn advance(&self, at: usize, next: Target) {
        let routed = &mut self.all()[at];
        routed.target = next.merged(routed.target);
    }

    /// Makes `member` the established writer, and returns the epoch in which the route opens to it. `None` means that
    /// the route changed meanwhile, and that nothing was stored.
    pub(crate) async fn name_writer(
        &self,
        store: Arc<dyn Store>,
        name: &str,
        member: MemberId,
    ) -> Result<Option<u64>, StoreError> {
        let Some(at) = self.all().iter().position(|routed| routed.database.name.as_str() == name) else {
            return Ok(None);
        };
        let named = {
            let routed = &self.all()[at];
            // Skipping an epoch outranks a step that another server takes at the same moment.
            let writer = closed_after(closed_after(routed.target.writer));
            let history = routed.target.history.establish(member, routed.polled.answers.roles());
            Target { writer, history, ..routed.target }
        };
        let database = self.database(at);
        let stored = off_runtime(store, move |store| saved::update(store, &database, named, || None)).await?;
        self.advance(at, stored);
        Ok((stored == named).then_some(named.writer.stamp.epoch.0))
    }
}

fn priced_writer(database: &Database, writer: MemberId) -> Option<DatabaseWriter> {
    Some(DatabaseWriter {
        class: database.class.clone()?,
        region: database.member(writer)?.region.clone()?,
        traffic: database.external.as_ref()?.traffic?,
    })
}

fn journal_entry(database: &Database, writer: WriterTarget, roles: &Roles) -> Input {
    let epoch = writer.stamp.epoch;
    if let Some(member) = writer.primary {
        let evidence = format!("epoch {epoch}: {} is the writer", render::name(database, member));
        return finding_input(database, "routed", evidence);
    }
    let names: Vec<String> = roles.writable.iter().map(|id| render::name(database, id)).collect();
    let writable = if names.is_empty() { "none".to_owned() } else { names.join(", ") };
    let evidence = format!("epoch {epoch}: the writer route is closed; writable members: {writable}");
    finding_input(database, "unrouted", evidence)
}

#[cfg(test)]
mod tests;
