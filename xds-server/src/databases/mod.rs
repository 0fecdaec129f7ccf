//! Managed databases: loads their files, starts and stops their failover coordinators, and reports their status.
//!
//! The fleet's leader also coordinates its databases. A brief overlap of two leaders is harmless, because every step is
//! a compare-and-swap on the record. The fleet determines which members are eligible, and the planner chooses the
//! primary. With a separate global store, which other groups of servers may share, the leader also needs the database's
//! lock.
//!
//! An `external` database has no coordinator. Every server polls it, and the leader reports on it.

mod commands;
mod conditions;
mod copies;
mod epochs;
mod external;
mod follow;
mod group;
mod inputs;
mod locks;
mod metrics;
mod readiness;
mod reload;
mod render;
mod residency;
mod risks;
mod routes;
#[cfg(test)]
mod tests;
mod timeline;
mod what_if;

pub(crate) use commands::DatabaseHandle;
pub(crate) use copies::{DatabaseView, Manager, MemberSighting};
pub(crate) use locks::LOCK_PREFIX;
pub(crate) use routes::{RouteExchange, Routes, forget_external_writers};

use crate::runtime::clock::boot_time;
use crate::runtime::own_secrets::OwnSecrets;
use crate::runtime::{InputSender, ModelWatch, lock, require_leader};
use anyhow::{Result, ensure};
use epochs::Epochs;
use external::naming::WriterNaming;
use external::status::ExternalStatus;
use futures::FutureExt;
use inputs::current_input;
use locks::LockStatus;
use std::collections::BTreeMap;
use std::path::Path;
use std::sync::{Arc, Mutex};
use std::time::Duration;
use tidegate_api::{self as api, ApiError, Code};
use tidegate_config::{Database, DatabaseEngine, load_databases};
use tidegate_controller::{Input, Model};
use tidegate_domain::{
    DatabaseRecord, DatabaseWriter, EpochStamp, FailoverPhase, Fleet, Health, MemberSet, Mono, RegionIx,
};
use tidegate_failover::core::coordinator::{Coordinator, CoordinatorInput};
use tidegate_failover::core::{FailoverLimits, LeaseTimes};
use tidegate_failover::{
    Agents, CoordinatorTask, DatabaseRecordStore, DatabaseSnapshot, GroupCoordinator, TransitionEvent,
};
use tidegate_global::GlobalStore;
use tidegate_global::backup::MOVED;
use tidegate_global::lock::Guard;
use tidegate_identity::Identity;
use tidegate_readiness::Loss;
use tidegate_readiness::data::{Outcome, Prediction};
use tidegate_store::{Op, Store, Txn};
use tidegate_xds::server::Engine;
use tokio::sync::{Notify, mpsc, watch};
use tokio::task::JoinSet;
use tokio::time::{MissedTickBehavior, interval};

/// Interval between checks of leadership and of location health.
const POLL_INTERVAL: Duration = Duration::from_millis(250);
/// Capacity of the queue of failover steps waiting to be journaled.
const STEP_QUEUE: usize = 64;

/// Capacity of a coordinator's command queue. Senders wait when it is full.
const COMMAND_QUEUE: usize = 8;

/// The databases that this server currently coordinates; empty on a follower.
#[derive(Debug, Default)]
pub(crate) struct Databases {
    handles: Mutex<Vec<DatabaseHandle>>,
    /// The external databases; also empty on a follower.
    external: Mutex<Vec<ExternalStatus>>,
    /// The configured databases and their locks. Empty unless the global store is separate.
    locks: Mutex<Vec<(Arc<Database>, LockStatus)>>,
    /// The databases in the files, whether or not this server coordinates them.
    configured: Mutex<Vec<Arc<Database>>>,
    /// Changes to the files that are not in effect, and why.
    ignored_changes: Mutex<Vec<String>>,
    /// By database: the members that must leave.
    evicted: Mutex<BTreeMap<String, MemberSet>>,
    /// The databases' TCP routes, which followers serve too.
    pub routes: Arc<Routes>,
}

impl Databases {
    /// Returns each database's status, with its latest failover taken from `events`. Fails on a follower.
    pub(crate) fn status(&self, model: &Model, events: &[api::EventLine]) -> Result<api::Databases, Box<ApiError>> {
        require_leader(model)?;
        let line = |(database, snapshot): &(Arc<Database>, DatabaseSnapshot)| api::DatabaseLine {
            routes: self.routes.descriptions(database, model),
            timeline: timeline::timeline(database, events),
            ..render::line(database, snapshot)
        };
        let mut databases: Vec<api::DatabaseLine> = self.snapshots().iter().map(line).collect();
        for external in self.external() {
            let routes = self.routes.descriptions(external.database(), model);
            databases.push(api::DatabaseLine { routes, ..external.line_in(model, boot_time()) });
        }
        Ok(api::Databases { api_version: api::VERSION.to_owned(), databases, elsewhere: self.elsewhere() })
    }

    /// A message for each database whose lock this server does not hold.
    fn elsewhere(&self) -> BTreeMap<String, String> {
        let describe = |(database, status): &(Arc<Database>, LockStatus)| {
            let name = &database.name;
            let why = status.guard.as_ref().err()?;
            Some((name.to_string(), format!("database {name} {why}")))
        };
        lock(&self.locks).iter().filter_map(describe).collect()
    }

    /// Why the last call for some lock failed.
    pub(crate) fn lock_error(&self) -> Option<String> {
        lock(&self.locks).iter().find_map(|(_, status)| Some(status.error.as_ref()?.to_string()))
    }

    /// What blocks the failover of the database `name`.
    pub(crate) fn blocker(&self, name: &str, record: &DatabaseRecord) -> Option<String> {
        let FailoverPhase::Blocked(why) = &record.phase else { return None };
        let all = lock(&self.locks);
        let known = all.iter().find(|(database, _)| database.name.as_str() == name);
        Some(known.map_or_else(|| why.to_string(), |(database, _)| render::blocker_message(database, why)))
    }

    /// Adds each database's outcome to a what-if result; one that would stop taking writes goes in `gaps`. Fails on a
    /// follower that has databases.
    pub(crate) fn what_if(&self, model: &Model, mut plan: api::WhatIf) -> Result<api::WhatIf, Box<ApiError>> {
        if !model.is_leader && self.is_any_configured() {
            if model.leader.is_some() {
                require_leader(model)?;
            }
            plan.gaps.push("no leader is known: no database would get a new primary".to_owned());
        }
        let lost = plan.lost.clone();
        let mut add = |database: &Database, outcome: Result<String>| match outcome {
            Ok(covered) => plan.databases.push(format!("database {} {covered}", database.name)),
            Err(gap) => plan.gaps.push(format!("database {} {gap}", database.name)),
        };
        for (database, snapshot) in self.snapshots() {
            add(&database, what_if::what_if(&database, &snapshot, &lost));
        }
        for external in self.external() {
            add(external.database(), external.what_if(&lost));
        }
        if model.is_leader {
            let lines = if self.lock_error().is_some() { &mut plan.gaps } else { &mut plan.databases };
            lines.extend(self.elsewhere().into_values().map(|why| format!("{why}, so it is not planned here")));
        }
        Ok(plan)
    }

    /// The regions that have members.
    pub(crate) fn regions(&self, fleet: &Fleet) -> Vec<RegionIx> {
        let configured = lock(&self.configured);
        let members = configured.iter().flat_map(|database| &database.members);
        members.filter_map(|member| readiness::region_of(fleet, member)).collect()
    }

    /// The effect of `loss` on each configured database.
    pub(crate) fn predictions(&self, model: &Model, loss: &Loss<'_>, now: Mono) -> Vec<Prediction> {
        let configured = lock(&self.configured).clone();
        let snapshots = self.snapshots();
        let external = self.external();
        let outcome = |database: &Database| {
            if let Some(outcome) = readiness::declared_outcome(database, loss) {
                return outcome;
            }
            if let Some(status) = external.iter().find(|status| status.database().name == database.name) {
                return status.outcome(&readiness::lost_names(loss));
            }
            match snapshots.iter().find(|(coordinated, _)| coordinated.name == database.name) {
                Some((coordinated, snapshot)) => readiness::outcome(coordinated, snapshot, loss, now),
                None => self.uncoordinated_outcome(model, database.name.as_str()),
            }
        };
        let predict =
            |database: &Arc<Database>| Prediction { name: database.name.to_string(), outcome: outcome(database) };
        configured.iter().map(predict).collect()
    }

    /// The outcome for a database whose coordinator does not run here.
    fn uncoordinated_outcome(&self, model: &Model, name: &str) -> Outcome {
        if !model.is_leader {
            return Outcome::Unknown { reason: format!("only the leader knows the state of database {name}") };
        }
        match self.elsewhere().remove(name) {
            Some(problem) if self.lock_error().is_some() => {
                Outcome::Stops { problem, fix: "run `tidegate explain runbook global-store-unreachable`".to_owned() }
            }
            Some(why) => Outcome::Unknown { reason: format!("{why}; ask the server that `tidegate locks` names") },
            None => Outcome::Unknown { reason: format!("this server does not coordinate database {name} yet") },
        }
    }

    /// Returns the handle used to send commands to a database. Fails on a follower.
    pub(crate) fn named(&self, model: &Model, name: &str) -> Result<DatabaseHandle, Box<ApiError>> {
        if self.definitions().iter().any(|database| database.name.as_str() == name && database.external.is_some()) {
            let why = format!("database {name} is external, so Tidegate never promotes a member");
            let remedy = "promote one with its provider's or operator's tools; if the writer route does not follow, \
                name it with `tidegate promote DB --writer MEMBER --reason WHY`";
            return Err(Box::new(ApiError::new(Code::PromotionRefused, why, remedy)));
        }
        require_leader(model)?;
        if let Some(why) = self.elsewhere().remove(name) {
            let remedy = "send the request to the server that `tidegate locks` names";
            return Err(Box::new(ApiError::new(Code::NotLeader, why, remedy).retryable()));
        }
        let all = lock(&self.handles);
        all.iter().find(|handle| handle.database.name.as_str() == name).cloned().ok_or_else(|| {
            let why = format!("database `{name}` is not managed by Tidegate");
            Box::new(ApiError::new(Code::NotFound, why, "`tidegate replicas` lists them"))
        })
    }

    /// Prepares to name the writer of a database. `None` if it is not external. Fails on a follower.
    pub(crate) fn writer_naming(&self, model: &Model, name: &str) -> Result<Option<WriterNaming>, Box<ApiError>> {
        require_leader(model)?;
        let snapshot = self.routes.polled_snapshots().into_iter().find(|found| found.database.name.as_str() == name);
        let status = snapshot.map(|snapshot| ExternalStatus::new(snapshot, model));
        Ok(status.map(|status| WriterNaming { status, routes: Arc::clone(&self.routes) }))
    }

    /// Renders the database metrics in Prometheus text format.
    #[must_use]
    pub(crate) fn page(&self) -> String {
        let mut lines = Vec::new();
        lines.extend(self.snapshots().iter().map(|(database, snapshot)| render::line(database, snapshot)));
        // No metric shows the verdict on a member's region.
        lines.extend(self.external().iter().map(|external| external.line(|_| Health::Unknown, boot_time())));
        metrics::page(&lines).unwrap_or_else(|error| format!("# databases: {error}\n"))
    }

    /// The configured databases, whether or not this server coordinates them.
    pub(crate) fn definitions(&self) -> Vec<Arc<Database>> {
        lock(&self.configured).clone()
    }

    fn input_for(&self, database: &Database, model: &Model) -> CoordinatorInput {
        let evicted = lock(&self.evicted).get(database.name.as_str()).copied().unwrap_or_default();
        CoordinatorInput { proxies: self.routes.proxies(database), evicted, ..current_input(database, model) }
    }

    fn snapshots(&self) -> Vec<(Arc<Database>, DatabaseSnapshot)> {
        let all = lock(&self.handles);
        all.iter().map(|handle| (Arc::clone(&handle.database), handle.snapshot.borrow().clone())).collect()
    }

    /// The epoch of each database whose routes this server serves, or that it coordinates.
    fn epochs(&self) -> Vec<(Arc<Database>, EpochStamp)> {
        let mut all = self.routes.epochs();
        for (database, snapshot) in self.snapshots() {
            let is_routed = all.iter().any(|(routed, _)| routed.name == database.name);
            if !is_routed && let Some(record) = snapshot.record {
                all.push((database, record.stamp));
            }
        }
        all
    }

    fn external(&self) -> Vec<ExternalStatus> {
        lock(&self.external).clone()
    }

    pub(crate) fn is_any_configured(&self) -> bool {
        !lock(&self.configured).is_empty()
    }

    /// Refuses a fleet that only observes while a database needs this server to fail over.
    pub(crate) fn check_mode(&self, fleet: &Fleet) -> Result<()> {
        for database in lock(&self.configured).iter() {
            ensure!(
                !fleet.is_observing() || database.external.is_some(),
                "with `mode: observe`, nothing would fail over the database {}; take it out of --databases",
                database.name
            );
        }
        Ok(())
    }

    fn set_configured(&self, all: &[ManagedDatabase]) {
        *lock(&self.configured) = all.iter().map(|managed| Arc::clone(&managed.database)).collect();
    }

    fn set(&self, all: Vec<DatabaseHandle>) {
        *lock(&self.handles) = all;
    }
}

/// The server components that managed databases depend on.
#[derive(Debug, Clone)]
pub(crate) struct DatabaseDependencies {
    /// What a poll must not send as its password.
    pub own_secrets: Arc<OwnSecrets>,
    /// The server's own store.
    pub store: Arc<dyn Store>,
    /// Holds the records.
    pub global: Arc<dyn GlobalStore>,
    /// Whether `--global-store` is given.
    pub is_global_separate: bool,
    /// The owner's name in locks.
    pub server_name: String,
    /// The identity presented to agents.
    pub identity: Option<Arc<Identity>>,
    /// Allows plaintext to agents on other hosts.
    pub insecure_plaintext: bool,
    /// Controller inputs, used for journal entries.
    pub inputs: InputSender,
    pub model: ModelWatch,
    /// The xDS engine that serves this server's proxies.
    pub engine: Engine,
    /// The other servers and their proxies.
    pub peers: Arc<dyn RouteExchange>,
}

/// A database, the client for its agents, and its coordinator while this server is the leader.
struct ManagedDatabase {
    database: Arc<Database>,
    agents: Arc<Agents>,
    running: Option<RunningCoordinator>,
}

struct RunningCoordinator {
    handle: DatabaseHandle,
    guard: Option<Guard>,
    input: watch::Sender<CoordinatorInput>,
    /// Aborted on drop.
    _tasks: JoinSet<()>,
}

impl ManagedDatabase {
    fn new(database: Database, deps: &DatabaseDependencies) -> Result<Self> {
        let with_agents = database.members.iter().filter(|member| !member.agent.is_empty());
        let members = with_agents.map(|member| (member.id, member.agent.as_str()));
        let agents = Agents::new(database.name.as_str(), members, deps.identity.clone(), deps.insecure_plaintext)?;
        Ok(Self { database: Arc::new(database), agents: Arc::new(agents), running: None })
    }

    /// Starts the coordinator if it is not running under this `guard`, and passes it the current input.
    fn coordinate(
        &mut self,
        deps: &DatabaseDependencies,
        guard: Option<Guard>,
        input: CoordinatorInput,
    ) -> DatabaseHandle {
        if let Some(running) = self.running.as_ref().filter(|running| running.guard == guard) {
            running.input.send_if_modified(|current| {
                let changed = *current != input;
                *current = input;
                changed
            });
            return running.handle.clone();
        }
        let database = Arc::clone(&self.database);
        let agents = Arc::clone(&self.agents);
        let (input_out, input) = watch::channel(input);
        let (snapshot, snapshot_in) = watch::channel(DatabaseSnapshot::default());
        let (requests_out, requests) = mpsc::channel(COMMAND_QUEUE);
        let (transitions, transitions_in) = mpsc::channel(STEP_QUEUE);
        let mut limits = database.lag_max.map_or(FailoverLimits::DEFAULT, FailoverLimits::with_lag);
        limits.restart_grace = database.restart_grace.unwrap_or(limits.restart_grace);
        let store = match &guard {
            Some(guard) => guard.over(Arc::clone(&deps.global)),
            None => Arc::clone(&deps.global),
        };
        let task = CoordinatorTask {
            records: DatabaseRecordStore::new(store, database.name.as_str()),
            agents: Arc::clone(&agents),
            input,
            requests,
            transitions,
            snapshot,
            protocol: match database.engine {
                DatabaseEngine::Postgresql => Box::new(Coordinator::new(LeaseTimes::DEFAULT, limits, boot_time())),
                DatabaseEngine::Mysql => Box::new(GroupCoordinator::new(limits.lag)),
            },
            clock: boot_time,
        };
        tracing::info!(database = %database.name, token = guard.as_ref().map(Guard::token), "coordinating failover");
        let mut tasks = JoinSet::new();
        tasks.spawn(task.run());
        tasks.spawn(journal_steps(deps.inputs.clone(), Arc::clone(&database), transitions_in));
        let handle = DatabaseHandle { database, agents, snapshot: snapshot_in, requests: requests_out };
        tasks.spawn(follow::follow(handle.clone(), deps.inputs.clone(), deps.model.clone()));
        self.running.insert(RunningCoordinator { handle, guard, input: input_out, _tasks: tasks }).handle.clone()
    }
}

/// Coordinates the databases in `dir` whenever this server is the leader. Their routes are served at all times.
pub(crate) fn run_coordinators(
    dir: Option<&Path>,
    deps: DatabaseDependencies,
    databases: Arc<Databases>,
) -> Result<impl Future<Output = ()> + Send + use<>> {
    let all = match dir {
        Some(dir) => load(dir, &deps)?,
        None => Vec::new(),
    };
    databases.set_configured(&all);
    let mut tasks = JoinSet::new();
    for ManagedDatabase { database, .. } in &all {
        if database.external.is_some() || database.routes.ports().next().is_some() {
            tasks.spawn(databases.routes.follow(database, &deps)?);
        }
    }
    let mut lock_statuses = Vec::new();
    let guard_changed = Arc::new(Notify::new());
    if deps.is_global_separate {
        for managed in all.iter().filter(|managed| managed.database.external.is_none()) {
            let (status, task) = locks::contend(managed.database.name.as_str(), &deps, Arc::clone(&guard_changed));
            lock_statuses.push(status);
            tasks.spawn(task.run().map(drop));
        }
    }
    tasks.spawn(Arc::clone(&databases.routes).count(deps.clone()));
    let (changes, changed_files) = mpsc::channel(1);
    if let Some(dir) = dir {
        let loaded = all.iter().map(|managed| (*managed.database).clone()).collect();
        tasks.spawn(reload::watch(dir.to_owned(), Arc::clone(&deps.global), loaded, changes));
    }
    let priced_writers = Vec::new();
    let epochs = Epochs::default();
    let supervisor = Supervisor {
        _tasks: tasks,
        all,
        lock_statuses,
        guard_changed,
        changed_files,
        priced_writers,
        epochs,
        databases,
        deps,
    };
    Ok(supervisor.run())
}

/// Starts and stops the coordinators as leadership, locks and files change.
struct Supervisor {
    /// Aborted on drop.
    _tasks: JoinSet<()>,
    /// The external databases come last.
    all: Vec<ManagedDatabase>,
    /// In the order of `all`, without the external databases. Empty unless the global store is separate.
    lock_statuses: Vec<watch::Receiver<LockStatus>>,
    /// Notified when a lock is taken or lost.
    guard_changed: Arc<Notify>,
    changed_files: mpsc::Receiver<reload::Files>,
    /// As last sent to the controller.
    priced_writers: Vec<DatabaseWriter>,
    epochs: Epochs,
    databases: Arc<Databases>,
    deps: DatabaseDependencies,
}

impl Supervisor {
    async fn run(mut self) {
        let mut every = interval(POLL_INTERVAL);
        every.set_missed_tick_behavior(MissedTickBehavior::Delay);
        loop {
            tokio::select! {
                _ = every.tick() => {}
                () = self.guard_changed.notified() => {}
            }
            self.apply_changed_files();
            let locks: Vec<LockStatus> = self.lock_statuses.iter().map(|status| status.borrow().clone()).collect();
            let configured = self.all.iter().map(|managed| Arc::clone(&managed.database));
            *lock(&self.databases.locks) = configured.zip(locks.clone()).collect();
            match self.deps.model.latest() {
                Some(model) if model.may_coordinate() => self.coordinate_all(&model, &locks),
                _ => self.stop_all(),
            }
            self.report_external();
            self.epochs.report(self.databases.epochs(), &self.deps.inputs);
        }
    }

    /// Passes the external databases' writers to the cost model, and on the leader updates their status.
    fn report_external(&mut self) {
        let Some(model) = self.deps.model.latest() else { return };
        let routes = &self.databases.routes;
        let snapshots = if model.is_leader { routes.polled_snapshots() } else { Vec::new() };
        let statuses = snapshots.into_iter().map(|snapshot| ExternalStatus::new(snapshot, &model)).collect();
        *lock(&self.databases.external) = statuses;
        let writers = routes.priced_writers();
        if writers != self.priced_writers && self.deps.inputs.try_send(Input::DatabaseWriters(writers.clone())).is_ok()
        {
            self.priced_writers = writers;
        }
    }

    fn apply_changed_files(&mut self) {
        let Ok(files) = self.changed_files.try_recv() else { return };
        let ignored = reload::apply(files, &mut self.all, &self.databases.routes, &self.deps);
        for why in &ignored {
            tracing::error!("{why}");
        }
        *lock(&self.databases.ignored_changes) = ignored;
        self.databases.set_configured(&self.all);
    }

    /// Runs the coordinator of each database whose lock is held, or that needs none, and stops the others.
    fn coordinate_all(&mut self, model: &Model, locks: &[LockStatus]) {
        let mut handles = Vec::new();
        let coordinated = self.all.iter_mut().filter(|managed| managed.database.external.is_none());
        for (index, managed) in coordinated.enumerate() {
            let name = &managed.database.name;
            let guard = match locks.get(index).map(|status| &status.guard) {
                None => None,
                Some(Ok(guard)) => Some(guard.clone()),
                Some(Err(why)) => {
                    let was_running = managed.running.take().is_some();
                    if was_running {
                        tracing::warn!("stopping the coordinator: database {name} {why}");
                    }
                    continue;
                }
            };
            if managed.running.is_none() {
                for (what, hint) in managed.database.residency_errors(&model.fleet) {
                    tracing::error!("database {name}: {what}; {hint}");
                }
            }
            let input = self.databases.input_for(&managed.database, model);
            handles.push(managed.coordinate(&self.deps, guard, input));
        }
        self.databases.set(handles);
    }

    fn stop_all(&mut self) {
        let stopped = self.all.iter_mut().filter_map(|managed| managed.running.take()).count();
        if stopped > 0 {
            tracing::warn!("no longer the leader: stopping database coordinators");
            self.databases.set(Vec::new());
        }
    }
}

fn load(dir: &Path, deps: &DatabaseDependencies) -> Result<Vec<ManagedDatabase>> {
    let unusable = |errors| anyhow::anyhow!("--databases {}: {errors}", dir.display());
    let (mut all, skipped) = load_databases(dir).map_err(unusable)?;
    for warning in skipped {
        tracing::warn!("--databases: {warning}");
    }
    ensure!(!all.is_empty(), "--databases {}: no .yaml files found", dir.display());
    all.sort_by_key(|database| database.external.is_some());
    if all.iter().any(|database| database.external.is_none()) {
        check_record_store(deps)?;
    }
    all.into_iter().map(|database| ManagedDatabase::new(database, deps)).collect()
}

/// Checks that the agents can reach the store that has the current records.
fn check_record_store(deps: &DatabaseDependencies) -> Result<()> {
    ensure!(
        deps.store.is_shared() || deps.is_global_separate,
        "--databases requires a store that the agents can also reach: --store etcd://HOST:2379/PREFIX, or --global-store"
    );
    // The key `MOVED` records that these servers have used a global store. A server that started without the flag
    // would otherwise act on outdated records in its own store.
    let has_moved = deps.store.get(MOVED)?.is_some();
    ensure!(
        deps.is_global_separate || !has_moved,
        "--global-store is missing: these servers keep their database records there. If the records in --store are the \
         current ones, delete its key `{MOVED}`"
    );
    if deps.is_global_separate && !has_moved {
        deps.store.txn(Txn::of(vec![Op::put(MOVED, [])]).urgent())?;
    }
    Ok(())
}

/// Journals each failover step.
async fn journal_steps(inputs: InputSender, database: Arc<Database>, mut transitions: mpsc::Receiver<TransitionEvent>) {
    while let Some(TransitionEvent { record, message }) = transitions.recv().await {
        let primary = record.primary.and_then(|id| database.member(id)).map_or("nobody", |m| m.name.as_str());
        let detail = render::detail(&database, &record);
        let evidence = format!("epoch {}, primary {primary}: {message}{detail}", record.stamp.epoch);
        if inputs.send(finding_input(&database, phase(&record.phase), evidence)).await.is_err() {
            return;
        }
    }
}

/// A journal entry about a database. `timeline` parses these entries.
fn finding_input(database: &Database, finding: &str, evidence: String) -> Input {
    Input::Finding { about: format!("database {}", database.name), finding: finding.to_owned(), evidence }
}

/// The display name of a phase.
fn phase(phase: &FailoverPhase) -> &'static str {
    match phase {
        FailoverPhase::Steady => "steady",
        FailoverPhase::Fencing => "fencing",
        FailoverPhase::Promoting(_) => "promoting",
        FailoverPhase::Routing => "routing",
        FailoverPhase::Rebuilding => "rebuilding",
        FailoverPhase::Blocked(_) => "blocked",
    }
}
