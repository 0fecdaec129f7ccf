//! Managed databases: loads their files, starts and stops their failover coordinators, and reports their status.
//!
//! The fleet's leader also coordinates its databases. A brief overlap of two leaders is harmless, because every step is
//! a compare-and-swap on the record. The fleet determines which members are eligible, and the planner chooses the
//! primary.

mod commands;
mod follow;
mod inputs;
mod metrics;
mod render;
mod risks;
mod routes;
#[cfg(test)]
mod tests;
mod timeline;
mod what_if;

pub(crate) use commands::DatabaseHandle;
pub(crate) use routes::Routes;

use crate::cluster::Peers;
use crate::lock;
use anyhow::{Result, ensure};
use inputs::{current_input, warn_of_unknown_names};
use nix::time::{ClockId, clock_gettime};
use std::path::Path;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex};
use std::time::Duration;
use tidegate_api::{self as api, ApiError, Code};
use tidegate_config::{Database, load_databases};
use tidegate_controller::{Input, Model};
use tidegate_domain::{FailoverPhase, Mono};
use tidegate_failover::core::coordinator::CoordinatorInput;
use tidegate_failover::core::{FailoverLimits, LeaseTimes};
use tidegate_failover::{
    AgentAddress, Agents, CoordinatorTask, DatabaseRecordStore, DatabaseSnapshot, TransitionEvent,
};
use tidegate_identity::Identity;
use tidegate_store::Store;
use tidegate_xds::server::Engine;
use tokio::sync::{mpsc, watch};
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
    /// Whether any databases are configured.
    configured: AtomicBool,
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
        let databases = self.snapshots().iter().map(line).collect();
        Ok(api::Databases { api_version: api::VERSION.to_owned(), databases })
    }

    /// Adds each database's outcome to a what-if result; one that would stop taking writes goes in `gaps`. Fails on a
    /// follower that has databases.
    pub(crate) fn what_if(&self, model: &Model, mut plan: api::WhatIf) -> Result<api::WhatIf, Box<ApiError>> {
        if !model.is_leader && self.configured.load(Ordering::Relaxed) {
            if model.leader.is_some() {
                require_leader(model)?;
            }
            plan.gaps.push("no leader is known: no database would get a new primary".to_owned());
        }
        for (database, snapshot) in self.snapshots() {
            match what_if::what_if(&database, &snapshot, &plan.lost) {
                Ok(covered) => plan.databases.push(format!("database {} {covered}", database.name)),
                Err(gap) => plan.gaps.push(format!("database {} {gap}", database.name)),
            }
        }
        Ok(plan)
    }

    /// Returns the handle used to send commands to a database. Fails on a follower.
    pub(crate) fn named(&self, model: &Model, name: &str) -> Result<DatabaseHandle, Box<ApiError>> {
        require_leader(model)?;
        let all = lock(&self.handles);
        all.iter().find(|handle| handle.database.name.as_str() == name).cloned().ok_or_else(|| {
            let why = format!("database `{name}` is not managed by Tidegate");
            Box::new(ApiError::new(Code::NotFound, why, "`tidegate replicas` lists them"))
        })
    }

    /// One message per database that is not accepting writes.
    #[must_use]
    pub(crate) fn outages(&self) -> Vec<String> {
        self.snapshots().iter().filter_map(|(database, snapshot)| risks::outage(database, snapshot)).collect()
    }

    /// Messages for all outages and risks.
    #[must_use]
    pub(crate) fn alarms(&self, model: &Model) -> Vec<String> {
        let mut all = self.outages();
        all.extend(self.routes.alarms(&model.fleet));
        for (database, snapshot) in self.snapshots() {
            all.extend(follow::colocation_alarm(&database, &snapshot, model));
            let risks = risks::risks(&database, &snapshot);
            all.extend(risks.iter().map(|risk| format!("database {}: {risk}", database.name)));
        }
        all
    }

    /// Renders the database metrics in Prometheus text format.
    #[must_use]
    pub(crate) fn page(&self) -> String {
        metrics::page(&self.snapshots()).unwrap_or_else(|error| format!("# databases: {error}\n"))
    }

    fn input_for(&self, database: &Database, model: &Model) -> CoordinatorInput {
        CoordinatorInput { proxies: self.routes.proxies(database), ..current_input(database, model) }
    }

    fn snapshots(&self) -> Vec<(Arc<Database>, DatabaseSnapshot)> {
        let all = lock(&self.handles);
        all.iter().map(|handle| (Arc::clone(&handle.database), handle.snapshot.borrow().clone())).collect()
    }

    fn set(&self, all: Vec<DatabaseHandle>) {
        *lock(&self.handles) = all;
    }
}

/// Fails on a follower, because only the leader knows the state of databases.
fn require_leader(model: &Model) -> Result<(), Box<ApiError>> {
    if model.is_leader {
        return Ok(());
    }
    let leader = model.leader.as_ref();
    let who = leader.map_or("nobody", |leader| leader.name.as_str());
    let why = format!("this server is a follower; the leader ({who}) manages databases");
    let error = ApiError::new(Code::NotLeader, why, "send the request to the leader");
    Err(Box::new(error.with_redirect(leader.map(|leader| leader.api.clone())).retryable()))
}

/// The server components that managed databases depend on.
#[derive(Debug, Clone)]
pub(crate) struct DatabaseDependencies {
    pub store: Arc<dyn Store>,
    /// The identity presented to agents.
    pub identity: Option<Arc<Identity>>,
    /// Allows plaintext to agents on other hosts.
    pub insecure_plaintext: bool,
    /// Controller inputs, used for journal entries.
    pub inputs: mpsc::Sender<Input>,
    /// The xDS engine that serves this server's proxies.
    pub engine: Engine,
    /// The other servers and their proxies.
    pub peers: Arc<Peers>,
}

/// A database and the client for its agents.
struct ManagedDatabase {
    database: Arc<Database>,
    agents: Arc<Agents>,
}

/// Tasks that run while this server is the leader.
struct RunningCoordinators {
    inputs: Vec<watch::Sender<CoordinatorInput>>,
    /// Aborted on drop.
    _coordinators: JoinSet<()>,
}

/// Coordinates the databases in `dir` whenever the latest `model` shows this server as the leader. Their routes are
/// served at all times.
pub(crate) fn run_coordinators<M: Fn() -> Option<Arc<Model>> + Clone + Send + Sync + 'static>(
    dir: Option<&Path>,
    deps: DatabaseDependencies,
    databases: Arc<Databases>,
    model: M,
) -> Result<impl Future<Output = ()> + Send + use<M>> {
    let all = dir.map(|dir| load(dir, &deps)).transpose()?.unwrap_or_default();
    databases.configured.store(!all.is_empty(), Ordering::Relaxed);
    let (mut routing, newest) = (JoinSet::new(), model.clone());
    for managed in all.iter().filter(|managed| managed.database.routes.ports().next().is_some()) {
        routing.spawn(databases.routes.follow(&managed.database, &deps)?);
    }
    routing.spawn(
        Arc::clone(&databases.routes).count(deps.clone(), move || newest().is_some_and(|model| model.is_leader)),
    );
    Ok(async move {
        let _abort_on_drop = routing;
        let (mut running, mut every) = (None::<RunningCoordinators>, interval(POLL_INTERVAL));
        every.set_missed_tick_behavior(MissedTickBehavior::Delay);
        loop {
            every.tick().await;
            let newest = model.clone();
            let Some(model) = model().filter(|model| model.is_leader && !all.is_empty()) else {
                if running.take().is_some() {
                    tracing::warn!("no longer the leader: stopping database coordinators");
                    databases.set(Vec::new());
                }
                continue;
            };
            let running = running.get_or_insert_with(|| start_coordinators(&deps, &all, &databases, &model, &newest));
            for (managed, senders) in all.iter().zip(&running.inputs) {
                let now = databases.input_for(&managed.database, &model);
                senders.send_if_modified(|input| std::mem::replace(input, now.clone()) != now);
            }
        }
    })
}

fn load(dir: &Path, deps: &DatabaseDependencies) -> Result<Vec<ManagedDatabase>> {
    let (all, skipped) =
        load_databases(dir).map_err(|errors| anyhow::anyhow!("--databases {}: {errors}", dir.display()))?;
    for warning in skipped {
        tracing::warn!("--databases: {warning}");
    }
    ensure!(!all.is_empty(), "--databases {}: no .yaml files found", dir.display());
    let needs_etcd = "--databases requires a store that the agents can also reach: --store etcd://HOST:2379/PREFIX";
    ensure!(deps.store.is_shared(), "{needs_etcd}");
    let managed = |database: Database| {
        let member = |m: &tidegate_config::DatabaseMember| AgentAddress { id: m.id, agent: m.agent.clone() };
        let members: Vec<AgentAddress> = database.members.iter().map(member).collect();
        let (identity, plain) = (deps.identity.clone(), deps.insecure_plaintext);
        let agents = Arc::new(Agents::new(database.name.as_str(), &members, identity, plain)?);
        Ok(ManagedDatabase { database: Arc::new(database), agents })
    };
    all.into_iter().map(managed).collect()
}

fn start_coordinators(
    deps: &DatabaseDependencies,
    all: &[ManagedDatabase],
    databases: &Databases,
    model: &Model,
    newest: &(impl Fn() -> Option<Arc<Model>> + Clone + Send + Sync + 'static),
) -> RunningCoordinators {
    let (mut coordinators, mut senders, mut handles) = (JoinSet::new(), Vec::new(), Vec::new());
    for ManagedDatabase { database, agents } in all {
        warn_of_unknown_names(database, &model.fleet);
        let (input_out, input) = watch::channel(databases.input_for(database, model));
        let (snapshot, snapshot_in) = watch::channel(DatabaseSnapshot::default());
        let (requests_out, requests) = mpsc::channel(COMMAND_QUEUE);
        let (transitions, transitions_in) = mpsc::channel(STEP_QUEUE);
        let task = CoordinatorTask {
            records: DatabaseRecordStore::new(Arc::clone(&deps.store), database.name.as_str()),
            agents: Arc::clone(agents),
            input,
            requests,
            transitions,
            snapshot,
            times: LeaseTimes::DEFAULT,
            limits: database.lag_max.map_or(FailoverLimits::DEFAULT, FailoverLimits::with_lag),
            clock: boot_time,
        };
        tracing::info!(database = %database.name, "coordinating failover");
        coordinators.spawn(task.run());
        coordinators.spawn(journal_steps(deps.inputs.clone(), Arc::clone(database), transitions_in));
        senders.push(input_out);
        let (database, agents) = (Arc::clone(database), Arc::clone(agents));
        let handle = DatabaseHandle { database, agents, snapshot: snapshot_in, requests: requests_out };
        coordinators.spawn(follow::follow(handle.clone(), deps.inputs.clone(), newest.clone()));
        handles.push(handle);
    }
    databases.set(handles);
    RunningCoordinators { inputs: senders, _coordinators: coordinators }
}

/// Journals each failover step.
async fn journal_steps(
    inputs: mpsc::Sender<Input>,
    database: Arc<Database>,
    mut transitions: mpsc::Receiver<TransitionEvent>,
) {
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

/// `CLOCK_BOOTTIME`, which like a lease keeps running during suspend. Returns zero on failure, so that no wait ever
/// ends.
fn boot_time() -> Mono {
    let read = clock_gettime(ClockId::CLOCK_BOOTTIME).ok();
    let nanos = read.and_then(|at| Some((u64::try_from(at.tv_sec()).ok()?, u64::try_from(at.tv_nsec()).ok()?)));
    Mono(nanos.map_or(0, |(seconds, nanos)| seconds.saturating_mul(1_000_000_000).saturating_add(nanos)))
}
