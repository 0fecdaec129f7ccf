//! Managed databases: loads their files, starts and stops their failover coordinators, and reports their status.
//!
//! The fleet's leader also coordinates its databases. A brief overlap of two leaders is harmless, because every step is
//! a compare-and-swap on the record. The fleet determines which members are eligible, and the planner chooses the
//! primary.

mod follow;
mod known;
mod metrics;
mod orders;
mod risks;
mod routes;
#[cfg(test)]
mod tests;
mod timeline;
mod told;
mod what_if;

pub(crate) use orders::Handle;
pub(crate) use routes::Routes;

use crate::cluster::Peers;
use anyhow::{Result, ensure};
use known::{known_now, warn_of_strangers};
use nix::time::{ClockId, clock_gettime};
use std::path::Path;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;
use tidegate_api::{self as api, ApiError, Code};
use tidegate_config::{Database, load_databases};
use tidegate_controller::{Input, Model};
use tidegate_domain::{Mono, Phase};
use tidegate_failover::core::driver::Known;
use tidegate_failover::core::{Limits, Times};
use tidegate_failover::{Agents, Drive, Ledger, Member, Moved, Picture};
use tidegate_identity::Identity;
use tidegate_store::Store;
use tidegate_xds::server::Engine;
use tokio::sync::{mpsc, watch};
use tokio::task::JoinSet;
use tokio::time::{MissedTickBehavior, interval};

/// Interval between checks of leadership and of location health.
const LOOK: Duration = Duration::from_millis(250);
/// Capacity of the queue of failover steps waiting to be journaled.
const MOVED: usize = 64;

/// Capacity of a coordinator's command queue. Senders wait when it is full.
const ORDERS: usize = 8;

/// The databases that this server currently coordinates; empty on a follower.
#[derive(Debug, Default)]
pub(crate) struct Databases {
    driven: Mutex<Vec<Handle>>,
    /// Whether any databases are configured.
    configured: AtomicBool,
    /// The databases' TCP routes, which followers serve too.
    pub routes: Arc<Routes>,
}

impl Databases {
    /// Returns each database's status, with its latest failover taken from `events`.
    ///
    /// # Errors
    /// Fails on a follower, naming the leader.
    pub(crate) fn told(&self, model: &Model, events: &[api::EventLine]) -> Result<api::Databases, Box<ApiError>> {
        drives(model)?;
        let line = |(database, picture): &(Arc<Database>, Picture)| api::DatabaseLine {
            routes: self.routes.sentences(database, model),
            timeline: timeline::timeline(database, events),
            ..told::line(database, picture)
        };
        let databases = self.pictures().iter().map(line).collect();
        Ok(api::Databases { api_version: api::VERSION.to_owned(), databases })
    }

    /// Adds each database's outcome to a what-if result, as a gap if writes would stop.
    ///
    /// # Errors
    /// Fails on a follower that has databases configured, naming the leader.
    pub(crate) fn what_if(&self, model: &Model, mut plan: api::WhatIf) -> Result<api::WhatIf, Box<ApiError>> {
        if !model.drives && self.configured.load(Ordering::Relaxed) {
            if model.driver.is_some() {
                drives(model)?;
            }
            plan.gaps.push("no leader is known: no database would get a new primary".to_owned());
        }
        for (database, picture) in self.pictures() {
            match what_if::what_if(&database, &picture, &plan.lost) {
                Ok(covered) => plan.databases.push(format!("database {} {covered}", database.name)),
                Err(gap) => plan.gaps.push(format!("database {} {gap}", database.name)),
            }
        }
        Ok(plan)
    }

    /// Returns the handle used to send commands to a database.
    ///
    /// # Errors
    /// Fails on a follower, or if there is no such database.
    pub(crate) fn named(&self, model: &Model, name: &str) -> Result<Handle, Box<ApiError>> {
        drives(model)?;
        let all = self.driven.lock().unwrap_or_else(PoisonError::into_inner);
        all.iter().find(|one| one.database.name.as_str() == name).cloned().ok_or_else(|| {
            let why = format!("database `{name}` is not managed by Tidegate");
            Box::new(ApiError::new(Code::NotFound, why, "`tidegate replicas` lists them"))
        })
    }

    /// One message per database that is not accepting writes.
    #[must_use]
    pub(crate) fn outages(&self) -> Vec<String> {
        self.pictures().iter().filter_map(|(database, picture)| risks::outage(database, picture)).collect()
    }

    /// Messages for all outages and risks.
    #[must_use]
    pub(crate) fn alarms(&self, model: &Model) -> Vec<String> {
        let mut all = self.outages();
        all.extend(self.routes.alarms(&model.fleet));
        for (database, picture) in self.pictures() {
            all.extend(follow::apart(&database, &picture, model));
            all.extend(
                risks::risks(&database, &picture).iter().map(|risk| format!("database {}: {risk}", database.name)),
            );
        }
        all
    }

    /// Renders the database metrics in Prometheus text format.
    #[must_use]
    pub(crate) fn page(&self) -> String {
        metrics::page(&self.pictures()).unwrap_or_else(|error| format!("# databases: {error}\n"))
    }

    fn known(&self, database: &Database, model: &Model) -> Known {
        Known { proxies: self.routes.proxies(database), ..known_now(database, model) }
    }

    fn pictures(&self) -> Vec<(Arc<Database>, Picture)> {
        let all = self.driven.lock().unwrap_or_else(PoisonError::into_inner);
        all.iter().map(|one| (Arc::clone(&one.database), one.picture.borrow().clone())).collect()
    }

    fn set(&self, all: Vec<Handle>) {
        *self.driven.lock().unwrap_or_else(PoisonError::into_inner) = all;
    }
}

/// Fails on a follower, because only the leader knows the state of databases.
fn drives(model: &Model) -> Result<(), Box<ApiError>> {
    if model.drives {
        return Ok(());
    }
    let driver = model.driver.as_ref();
    let who = driver.map_or("nobody", |driver| driver.name.as_str());
    let why = format!("this server is a follower; the leader ({who}) manages databases");
    let error = ApiError::new(Code::Follows, why, "send the request to the leader");
    Err(Box::new(error.with_elsewhere(driver.map(|driver| driver.api.clone())).retryable()))
}

/// The server components that managed databases depend on.
#[derive(Debug, Clone)]
pub(crate) struct Ground {
    /// The store that holds the database records.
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
struct Driven {
    database: Arc<Database>,
    agents: Arc<Agents>,
}

/// Tasks that run while this server is the leader.
struct Driving {
    known: Vec<watch::Sender<Known>>,
    /// Aborted on drop.
    _drivers: JoinSet<()>,
}

/// Coordinates the databases in `dir` whenever the latest `model` shows this server as the leader. Their routes are
/// served at all times.
///
/// # Errors
/// Fails if the files are invalid, or if the store is not shared with the agents or is unavailable.
pub(crate) fn drive<M: Fn() -> Option<Arc<Model>> + Clone + Send + Sync + 'static>(
    dir: Option<&Path>,
    ground: Ground,
    shown: Arc<Databases>,
    model: M,
) -> Result<impl Future<Output = ()> + Send + use<M>> {
    let all = match dir {
        Some(dir) => load(dir, &ground)?,
        None => Vec::new(),
    };
    shown.configured.store(!all.is_empty(), Ordering::Relaxed);
    let (mut routing, newest) = (JoinSet::new(), model.clone());
    for driven in all.iter().filter(|driven| driven.database.routes.ports().next().is_some()) {
        routing.spawn(shown.routes.follow(&driven.database, &ground)?);
    }
    routing.spawn(Arc::clone(&shown.routes).count(ground.clone(), move || newest().is_some_and(|model| model.drives)));
    Ok(async move {
        let _ends_with_this = routing;
        let (mut driving, mut every) = (None::<Driving>, interval(LOOK));
        every.set_missed_tick_behavior(MissedTickBehavior::Delay);
        loop {
            every.tick().await;
            let newest = model.clone();
            let Some(model) = model().filter(|model| model.drives && !all.is_empty()) else {
                if driving.take().is_some() {
                    tracing::warn!("no longer the leader: stopping database coordinators");
                    shown.set(Vec::new());
                }
                continue;
            };
            let driving = driving.get_or_insert_with(|| begin(&ground, &all, &shown, &model, &newest));
            for (driven, tell) in all.iter().zip(&driving.known) {
                let now = shown.known(&driven.database, &model);
                tell.send_if_modified(|known| std::mem::replace(known, now.clone()) != now);
            }
        }
    })
}

fn load(dir: &Path, ground: &Ground) -> Result<Vec<Driven>> {
    let all = load_databases(dir).map_err(|faults| anyhow::anyhow!("--databases {}: {faults}", dir.display()))?;
    ensure!(!all.is_empty(), "--databases {}: no .yaml files found", dir.display());
    let alone = "--databases requires a store that the agents can also reach: --store etcd://HOST:2379/PREFIX";
    ensure!(ground.store.is_shared(), "{alone}");
    let driven = |database: Database| {
        let member = |m: &tidegate_config::DatabaseMember| Member { id: m.id, agent: m.agent.clone() };
        let members: Vec<Member> = database.members.iter().map(member).collect();
        let (identity, plain) = (ground.identity.clone(), ground.insecure_plaintext);
        let agents = Arc::new(Agents::new(database.name.as_str(), &members, identity, plain)?);
        Ok(Driven { database: Arc::new(database), agents })
    };
    all.into_iter().map(driven).collect()
}

fn begin(
    ground: &Ground,
    all: &[Driven],
    databases: &Databases,
    model: &Model,
    newest: &(impl Fn() -> Option<Arc<Model>> + Clone + Send + Sync + 'static),
) -> Driving {
    let (mut drivers, mut tell, mut shown) = (JoinSet::new(), Vec::new(), Vec::new());
    for Driven { database, agents } in all {
        warn_of_strangers(database, &model.fleet);
        let (known_out, known) = watch::channel(databases.known(database, model));
        let (picture, picture_in) = watch::channel(Picture::default());
        let (requests_out, requests) = mpsc::channel(ORDERS);
        let (moved, moved_in) = mpsc::channel(MOVED);
        let drive = Drive {
            ledger: Ledger::new(Arc::clone(&ground.store), database.name.as_str()),
            agents: Arc::clone(agents),
            known,
            requests,
            moved,
            picture,
            times: Times::DEFAULT,
            limits: database.lag_max.map_or(Limits::DEFAULT, Limits::with_lag),
            clock: awake,
        };
        tracing::info!(database = %database.name, "coordinating failover");
        drivers.spawn(drive.run());
        drivers.spawn(write_down(ground.inputs.clone(), Arc::clone(database), moved_in));
        tell.push(known_out);
        let (database, agents) = (Arc::clone(database), Arc::clone(agents));
        let handle = Handle { database, agents, picture: picture_in, requests: requests_out };
        drivers.spawn(follow::follow(handle.clone(), ground.inputs.clone(), newest.clone()));
        shown.push(handle);
    }
    databases.set(shown);
    Driving { known: tell, _drivers: drivers }
}

/// Journals each failover step.
async fn write_down(inputs: mpsc::Sender<Input>, database: Arc<Database>, mut moved: mpsc::Receiver<Moved>) {
    while let Some(Moved { record, sentence }) = moved.recv().await {
        let primary = record.primary.and_then(|id| database.member(id)).map_or("nobody", |m| m.name.as_str());
        let found = Input::Found {
            about: format!("database {}", database.name),
            finding: phase(&record.phase).to_owned(),
            evidence: format!(
                "epoch {}, primary {primary}: {sentence}{}",
                record.stamp.epoch,
                told::detail(&database, &record)
            ),
        };
        if inputs.send(found).await.is_err() {
            return;
        }
    }
}

/// The display name of a phase.
fn phase(phase: &Phase) -> &'static str {
    match phase {
        Phase::Steady => "steady",
        Phase::Fencing => "fencing",
        Phase::Promoting(_) => "promoting",
        Phase::Routing => "routing",
        Phase::Rebuilding => "rebuilding",
        Phase::Blocked(_) => "blocked",
    }
}

/// `CLOCK_BOOTTIME`, which like a lease keeps running during suspend. Returns zero on failure, so that no wait ever
/// ends.
fn awake() -> Mono {
    let read = clock_gettime(ClockId::CLOCK_BOOTTIME).ok();
    let nanos = read.and_then(|at| Some((u64::try_from(at.tv_sec()).ok()?, u64::try_from(at.tv_nsec()).ok()?)));
    Mono(nanos.map_or(0, |(seconds, nanos)| seconds.saturating_mul(1_000_000_000).saturating_add(nanos)))
}
