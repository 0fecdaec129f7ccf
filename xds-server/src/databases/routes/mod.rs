//! Database TCP routes. Every server follows the records, publishes the routes and counts acknowledgements.
//!
//! While the store is unavailable the last routes stay active, unless another server has newer ones.

mod acks;
mod polled;
mod saved;
mod target;
#[cfg(test)]
pub(crate) mod tests;

pub(crate) use polled::PolledSnapshot;
pub(crate) use saved::forget_external_writers;

use crate::databases::residency::{permitted_members, withheld_members};
use crate::databases::{DatabaseDependencies, finding_input};
use crate::runtime::clock::boot_time;
use crate::runtime::lock;
use acks::{Acks, LATE_NAMES_MAX};
use anyhow::{Context, Result};
use polled::Polled;
use std::fmt::Debug;
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::Duration;
use target::Target;
use tidegate_config::Database;
use tidegate_controller::{Input, Model};
use tidegate_domain::FailoverPhase::{Fencing, Promoting, Routing};
use tidegate_domain::{EpochStamp, Fleet, MemberSet, Millis, Mono};
use tidegate_failover::core::ProxyConfirmations;
use tidegate_failover::{DatabaseRecordError, DatabaseRecordStore};
use tidegate_proto::v1::PeerRoute;
use tidegate_store::{Store, off_runtime};
use tidegate_translate::databases::{DatabaseRoute, listener_name};
use tidegate_xds::TypeUrl;
use tidegate_xds::server::Engine;
use tokio::time::sleep;

/// Interval between record reads and between proxy counts.
const IDLE_INTERVAL: Duration = Duration::from_millis(200);
/// The same interval during a failover, while writers are waiting.
const FAILOVER_INTERVAL: Duration = Duration::from_millis(25);
/// After this long without reading the record, a server adopts routes from other servers.
const STALE: Millis = Millis(1_000);

/// The exchange of routes with the other servers of the store.
pub(crate) trait RouteExchange: Debug + Send + Sync {
    /// Sets the routes that this server reports to the others.
    fn report(&self, routes: Vec<PeerRoute>);
    /// The routes that reachable servers have reported, each with its server's name.
    fn reported(&self) -> Vec<(String, PeerRoute)>;
}

/// The routes of one database at this server.
#[derive(Debug)]
struct RoutedDatabase {
    database: Arc<Database>,
    /// The latest known target. `read` is the time of the last successful store read.
    target: Target,
    read: Mono,
    failing_over: bool,
    /// The target last passed to the publisher.
    offered: Target,
    /// The published target, and the first publication that contained its writer route.
    published: Option<(Target, u64)>,
    acks: Acks,
    /// Stays empty unless the database is external.
    polled: Polled,
}

/// The routes of all databases whose files declare any. An external database is here even without routes, because its
/// target says which member is the writer.
#[derive(Debug, Default)]
pub(crate) struct Routes(Mutex<Vec<RoutedDatabase>>);

impl Routes {
    fn all(&self) -> MutexGuard<'_, Vec<RoutedDatabase>> {
        lock(&self.0)
    }

    /// The epoch of each database's writer.
    pub(crate) fn epochs(&self) -> Vec<(Arc<Database>, EpochStamp)> {
        self.all().iter().map(|routed| (Arc::clone(&routed.database), routed.target.writer.stamp)).collect()
    }

    /// Returns the routes to publish. Call [`Self::published`] after publishing them.
    #[must_use]
    pub(crate) fn offer(&self, model: &Model) -> Vec<DatabaseRoute> {
        let offer = |routed: &mut RoutedDatabase| {
            routed.offered = routed.target;
            let routes = routed.routes(model);
            // An external target can change while its routes do not, as when the new writer is forbidden. Nothing is
            // published then, and this server would never count as current again.
            if let Some((published, seq)) = routed.published
                && routed.is_external()
                && routed.routes_of(published, model) == routes
            {
                routed.published = Some((routed.target, seq));
            }
            routes
        };
        self.all().iter_mut().flat_map(offer).collect()
    }

    /// Takes the members and addresses of a changed file. Returns false if the database's routes are not served.
    pub(crate) fn reconfigure(&self, database: &Arc<Database>) -> bool {
        let mut all = self.all();
        let Some(routed) = all.iter_mut().find(|routed| routed.database.name == database.name) else { return false };
        routed.database = Arc::clone(database);
        true
    }

    /// Records that `engine` now serves the last offered routes.
    pub(crate) fn published(&self, engine: &Engine) {
        let Some(newest) = engine.published() else { return };
        for routed in self.all().iter_mut() {
            // Proxies that have acknowledged this writer route in an earlier publication still count.
            let first_seq = match routed.published {
                Some((target, seq)) if target.writer == routed.offered.writer => seq,
                _ => newest.seq,
            };
            routed.published = Some((routed.offered, first_seq));
        }
    }

    /// Whether no proxy can have a newer writer route than the one published here. Blocks on `store`, and returns
    /// false if it is unavailable. A separate global store is never asked, so that traffic does not depend on it.
    #[must_use]
    pub(crate) fn are_current(&self, store: &Arc<dyn Store>, is_global_separate: bool) -> bool {
        let all: Vec<_> = self.all().iter().map(|routed| (Arc::clone(&routed.database), routed.published)).collect();
        all.into_iter().all(|(database, published)| {
            let stored = local_target(store, &database, is_global_separate).ok();
            let (Some(stored), Some((published, _))) = (stored, published) else { return false };
            published.writer >= stored.writer
        })
    }

    /// One message per declared route that cannot be served under `fleet`.
    #[must_use]
    pub(crate) fn alarms(&self, fleet: &Fleet) -> Vec<String> {
        let alarm =
            |route: DatabaseRoute| Some(format!("route {} is not served: {}", route.name(), route.problem(fleet)?));
        // A forbidden external writer is reported as an outage, with a fix that its owner can apply.
        let routes = |routed: &RoutedDatabase| {
            let target = if routed.is_external() { Target::default() } else { routed.target };
            target.routes(&routed.database, MemberSet::NONE)
        };
        self.all().iter().flat_map(routes).filter_map(alarm).collect()
    }

    /// One message per route of `database`, naming its targets.
    pub(crate) fn descriptions(&self, database: &Database, model: &Model) -> Vec<String> {
        let all = self.all();
        let Some(routed) = all.iter().find(|routed| routed.database.name == database.name) else { return Vec::new() };
        let describe = |route: DatabaseRoute| {
            let members: Vec<&str> = route.upstreams.iter().map(|upstream| upstream.member.as_str()).collect();
            let state = match route.problem(&model.fleet) {
                Some(why) => format!("is not served: {why}"),
                None if members.is_empty() => "is closed".to_owned(),
                None => format!("leads to {}", members.join(", ")),
            };
            let writes = Some(route.listen) == database.routes.writer;
            let acks = if writes { format!("; {}", routed.acks.summary()) } else { String::new() };
            format!("{} at {} {state}{acks}", route.name(), route.listen)
        };
        routed.routes(model).into_iter().map(describe).collect()
    }

    /// The proxies that the coordinator waits for in ROUTING; none if `database` has no writer route.
    pub(crate) fn proxies(&self, database: &Database) -> ProxyConfirmations {
        let has_writer =
            |routed: &&RoutedDatabase| routed.database.name == database.name && database.routes.writer.is_some();
        self.all().iter().find(has_writer).map(|routed| routed.acks.proxies()).unwrap_or_default()
    }

    /// Adds a database and returns the task that follows its record or its polls. The first read blocks here, because
    /// publishing without it would remove the routes from proxies that reconnect from another server.
    pub(crate) fn follow(
        self: &Arc<Self>,
        database: &Arc<Database>,
        deps: &DatabaseDependencies,
    ) -> Result<impl Future<Output = ()> + Send + use<>> {
        let records = DatabaseRecordStore::new(Arc::clone(&deps.global), database.name.as_str());
        let target = local_target(&deps.store, database, deps.is_global_separate)
            .with_context(|| format!("the routes of database {}", database.name))?;
        let mut all = self.all();
        let at = all.len();
        all.push(RoutedDatabase::new(Arc::clone(database), target, boot_time()));
        let routes = Arc::clone(self);
        let deps = deps.clone();
        let is_external = database.external.is_some();
        Ok(async move {
            if is_external {
                let polls = routes.poll_members(at, &deps.own_secrets);
                tokio::join!(polls, routes.follow_answers(at, &deps), routes.save(at, None, &deps));
            } else if deps.is_global_separate {
                tokio::join!(routes.follow_record(at, &records, &deps), routes.save(at, Some(&records), &deps));
            } else {
                routes.follow_record(at, &records, &deps).await;
            }
        })
    }

    async fn follow_record(&self, at: usize, records: &DatabaseRecordStore, deps: &DatabaseDependencies) {
        loop {
            let started = boot_time();
            let mut failing_over = false;
            if let Ok(persisted) = records.with(DatabaseRecordStore::read).await {
                let target = Target::of(&persisted.record, persisted.store);
                failing_over = matches!(persisted.record.phase, Fencing | Promoting(_) | Routing);
                let routed = &mut self.all()[at];
                routed.read = started;
                routed.failing_over = failing_over;
                if routed.target != target {
                    routed.target = target;
                    // Wakes the main loop. If its queue is full, it is already awake.
                    let _ = deps.inputs.try_send(Input::Tick);
                }
            }
            sleep(if failing_over { FAILOVER_INTERVAL } else { IDLE_INTERVAL }).await;
        }
    }

    /// Keeps the saved copy of a target current, and adopts a newer copy while the global store is unreachable. An
    /// external database has no `records`.
    async fn save(&self, at: usize, records: Option<&DatabaseRecordStore>, deps: &DatabaseDependencies) {
        loop {
            let (database, here, failing_over) = {
                let routed = &self.all()[at];
                (Arc::clone(&routed.database), routed.target, routed.failing_over)
            };
            let records = records.cloned();
            // A missing or damaged record must not replace the copy.
            let global = move || records?.read().ok().map(|stored| Target::of(&stored.record, stored.store));
            let update = move |store: &dyn Store| saved::update(store, &database, here, global);
            if let Ok(saved) = off_runtime(Arc::clone(&deps.store), update).await
                && self.all()[at].catch_up([saved].into_iter(), boot_time())
            {
                let _ = deps.inputs.try_send(Input::Tick);
            }
            sleep(if failing_over { FAILOVER_INTERVAL } else { IDLE_INTERVAL }).await;
        }
    }

    /// Counts proxies and exchanges the counts with other servers. The leader journals the outcome.
    pub(crate) async fn count(self: Arc<Self>, deps: DatabaseDependencies) {
        while !self.all().is_empty() {
            let elsewhere = deps.peers.reported();
            let mut own = Vec::new();
            let mut failing_over = false;
            for routed in self.all().iter_mut() {
                let name = routed.database.name.clone();
                let others = elsewhere.iter().filter(|(_, report)| report.database == name.as_str());
                let others = others.map(|(server, report)| (server.as_str(), report));
                let database = Arc::clone(&routed.database);
                if routed.catch_up(others.clone().map(|(_, report)| Target::read(report, &database)), boot_time()) {
                    if !routed.is_external() {
                        tracing::warn!(database = %name, "store unavailable: using newer routes from another server");
                    }
                    let _ = deps.inputs.try_send(Input::Tick);
                }
                failing_over |= routed.failing_over;
                let Some(here) = routed.local_report(&deps.engine) else { continue };
                if routed.acks.writer != routed.target.writer {
                    routed.acks = Acks::new(routed.target.writer, boot_time());
                }
                let mut servers: Vec<_> = others.collect();
                servers.push(("this server", &here));
                let ended = routed.acks.count(servers.into_iter(), boot_time());
                if ended
                    && routed.failing_over
                    && routed.database.routes.writer.is_some()
                    && deps.model.may_coordinate()
                {
                    // Send under the lock, so that the entry precedes the failover step it enables.
                    if deps.inputs.try_send(routed.finding()).is_err() {
                        tracing::warn!(database = %name, "journal entry dropped: {}", routed.acks.summary());
                    }
                }
                own.push(here);
            }
            deps.peers.report(own);
            sleep(if failing_over { FAILOVER_INTERVAL } else { IDLE_INTERVAL }).await;
        }
    }
}

/// Reads the route target from the server's own store. Blocks.
fn local_target(
    store: &Arc<dyn Store>,
    database: &Database,
    is_global_separate: bool,
) -> Result<Target, DatabaseRecordError> {
    let name = database.name.as_str();
    if database.external.is_some() {
        return Ok(saved::read(&**store, database)?.unwrap_or_default());
    }
    // Before the first copy, the record is still here if this store has been the global one so far.
    if is_global_separate && let Some(saved) = saved::read(&**store, database)? {
        return Ok(saved);
    }
    stored_target(&DatabaseRecordStore::new(tidegate_global::over(Arc::clone(store)), name))
}

/// Reads the route target from the record. Blocks.
fn stored_target(records: &DatabaseRecordStore) -> Result<Target, DatabaseRecordError> {
    match records.read() {
        Ok(persisted) => Ok(Target::of(&persisted.record, persisted.store)),
        // The record is missing or damaged, which the coordinator reports.
        Err(DatabaseRecordError::Unknown(_) | DatabaseRecordError::Record { .. }) => Ok(Target::default()),
        Err(error) => Err(error),
    }
}

impl RoutedDatabase {
    fn new(database: Arc<Database>, target: Target, now: Mono) -> Self {
        let acks = Acks::new(target.writer, now);
        let polled = Polled::default();
        Self { database, target, read: now, failing_over: false, offered: target, published: None, acks, polled }
    }

    fn is_external(&self) -> bool {
        self.database.external.is_some()
    }

    fn routes(&self, model: &Model) -> Vec<DatabaseRoute> {
        self.routes_of(self.target, model)
    }

    fn routes_of(&self, mut target: Target, model: &Model) -> Vec<DatabaseRoute> {
        let permitted = permitted_members(&self.database, &model.fleet, &model.mask);
        // No coordinator keeps an external writer inside the permitted set. Each server closes the route by its own
        // fleet, and not in the shared target, where a server with an older fleet would open it again.
        if self.is_external() {
            target.writer.primary = target.writer.primary.filter(|member| permitted.contains(*member));
        }
        let withheld = withheld_members(&self.database, &model.fleet, &model.mask);
        target.writer.primary = target.writer.primary.filter(|member| !withheld.contains(*member));
        let mut routes = target.routes(&self.database, permitted);
        self.polled.bypass_moved_name(&self.database, &mut routes, boot_time());
        routes
    }

    /// Adopts the newest target among other servers if the store is unavailable here, or the database has no record.
    /// Returns whether the target changed.
    fn catch_up(&mut self, others: impl Iterator<Item = Target>, now: Mono) -> bool {
        if !self.is_external() && now.since(self.read) < STALE {
            return false;
        }
        let before = self.target;
        self.target = others.fold(before, Target::merged);
        self.target != before
    }

    /// Reports this server's published route and which of its proxies have acknowledged it.
    fn local_report(&self, engine: &Engine) -> Option<PeerRoute> {
        let (target, seq) = self.published?;
        let progress = engine.holders(TypeUrl::Lds, &listener_name(&self.database.name, "writer"), seq);
        let count = |n: usize| u32::try_from(n).unwrap_or(u32::MAX);
        let proxies = count(progress.acked + progress.outstanding.len());
        let acked = count(progress.acked);
        let late = progress.outstanding.into_iter().take(LATE_NAMES_MAX).collect();
        let polls = self.polled.answers.report();
        Some(PeerRoute { proxies, acked, late, polls, ..target.to_report(&self.database) })
    }

    /// The journal entry for the end of the wait for acknowledgements.
    fn finding(&self) -> Input {
        let writer = self.acks.writer;
        let (finding, route) = match writer.primary.and_then(|id| self.database.member(id)) {
            Some(primary) => ("routed", format!("leads to {}", primary.name)),
            None => ("unrouted", "is closed".to_owned()),
        };
        let evidence = format!("epoch {}: the writer route {route}; {}", writer.stamp.epoch, self.acks.summary());
        finding_input(&self.database, finding, evidence)
    }
}
