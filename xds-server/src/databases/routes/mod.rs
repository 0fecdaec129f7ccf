//! Database TCP routes. Every server follows the records, publishes the routes and counts acknowledgements.
//!
//! While the store is unavailable the last routes stay active, unless another server has newer ones.

mod acks;
mod target;
#[cfg(test)]
pub(crate) mod tests;

use crate::databases::known::known;
use crate::databases::{Ground, awake};
use acks::{Acks, NAMED};
use anyhow::{Context, Result};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;
use target::Target;
use tidegate_config::Database;
use tidegate_controller::{Input, Model};
use tidegate_domain::{Fleet, Members, Millis, Mono, Phase};
use tidegate_failover::core::Proxies;
use tidegate_failover::{KeptError, Ledger};
use tidegate_proto::v1::ToldRoute;
use tidegate_store::Store;
use tidegate_translate::databases::{DatabaseRoute, listener_name};
use tidegate_xds::TypeUrl;
use tidegate_xds::server::Engine;
use tokio::time::sleep;

/// Interval between record reads and between proxy counts.
const CALM: Duration = Duration::from_millis(200);
/// The same interval during a failover, while writers are waiting.
const SOON: Duration = Duration::from_millis(25);
/// After this long without reading the record, a server adopts routes from other servers.
const STALE: Millis = Millis(1_000);

/// The routes of one database at this server.
#[derive(Debug)]
struct Routed {
    database: Arc<Database>,
    /// The latest known target. `read` is the time of the last successful store read.
    target: Target,
    read: Mono,
    /// A failover is under way.
    moving: bool,
    /// The target last passed to the publisher.
    offered: Target,
    /// The published target, and the first publication that contained its writer route.
    published: Option<(Target, u64)>,
    acks: Acks,
}

/// The routes of all databases whose files declare any.
#[derive(Debug, Default)]
pub(crate) struct Routes(Mutex<Vec<Routed>>);

impl Routes {
    fn all(&self) -> MutexGuard<'_, Vec<Routed>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Returns the routes to publish. Call [`Self::published`] after publishing them.
    #[must_use]
    pub(crate) fn offer(&self, model: &Model) -> Vec<DatabaseRoute> {
        let offer = |routed: &mut Routed| {
            routed.offered = routed.target;
            routed.routes(model)
        };
        self.all().iter_mut().flat_map(offer).collect()
    }

    /// Records that `engine` now serves the last offered routes.
    pub(crate) fn published(&self, engine: &Engine) {
        let Some(newest) = engine.published() else { return };
        for routed in self.all().iter_mut() {
            let same = routed.published.filter(|(target, _)| target.turn == routed.offered.turn);
            routed.published = Some((routed.offered, same.map_or(newest.seq, |(_, seq)| seq)));
        }
    }

    /// Whether no proxy can have a newer writer route than the one published here. Blocks on the store, and returns
    /// false if it is unavailable.
    #[must_use]
    pub(crate) fn are_current(&self, store: &Arc<dyn Store>) -> bool {
        let all: Vec<_> = self.all().iter().map(|routed| (routed.database.name.clone(), routed.published)).collect();
        all.into_iter().all(|(name, published)| {
            let stands = kept(&Ledger::new(Arc::clone(store), name.as_str())).ok();
            stands.zip(published).is_some_and(|(stands, (here, _))| here.turn >= stands.turn)
        })
    }

    /// One message per declared route that cannot be served under `fleet`.
    #[must_use]
    pub(crate) fn alarms(&self, fleet: &Fleet) -> Vec<String> {
        let alarm =
            |route: DatabaseRoute| Some(format!("route {} is not served: {}", route.name(), route.fault(fleet)?));
        self.all().iter().flat_map(|r| r.target.routes(&r.database, Members::NONE)).filter_map(alarm).collect()
    }

    /// One message per route of `database`, naming its targets.
    pub(crate) fn sentences(&self, database: &Database, model: &Model) -> Vec<String> {
        let all = self.all();
        let Some(routed) = all.iter().find(|routed| routed.database.name == database.name) else { return Vec::new() };
        let sentence = |route: DatabaseRoute| {
            let members: Vec<&str> = route.upstreams.iter().map(|upstream| upstream.member.as_str()).collect();
            let state = match route.fault(&model.fleet) {
                Some(why) => format!("is not served: {why}"),
                None if members.is_empty() => "is closed".to_owned(),
                None => format!("leads to {}", members.join(", ")),
            };
            let writes = Some(route.listen) == database.routes.writer;
            let acks = if writes { format!("; {}", routed.acks.sentence()) } else { String::new() };
            format!("{} at {} {state}{acks}", route.name(), route.listen)
        };
        routed.routes(model).into_iter().map(sentence).collect()
    }

    /// The proxies that the coordinator waits for in ROUTING; none if `database` has no writer route.
    pub(crate) fn proxies(&self, database: &Database) -> Proxies {
        let is_it = |routed: &&Routed| routed.database.name == database.name && database.routes.writer.is_some();
        self.all().iter().find(is_it).map(|routed| routed.acks.proxies()).unwrap_or_default()
    }

    /// Adds a database and returns the task that follows its record. The first read blocks here, because publishing
    /// without it would remove the routes from proxies that reconnect from another server.
    pub(crate) fn follow(
        self: &Arc<Self>,
        database: &Arc<Database>,
        ground: &Ground,
    ) -> Result<impl Future<Output = ()> + Send + use<>> {
        let ledger = Ledger::new(Arc::clone(&ground.store), database.name.as_str());
        let target = kept(&ledger).with_context(|| format!("the routes of database {}", database.name))?;
        let mut all = self.all();
        let (routes, at, inputs) = (Arc::clone(self), all.len(), ground.inputs.clone());
        all.push(Routed::new(Arc::clone(database), target, awake()));
        Ok(async move {
            loop {
                let (asked, mut moving) = (awake(), false);
                if let Ok(kept) = ledger.with(Ledger::read).await {
                    let target = Target::of(&kept.record, kept.store);
                    moving = matches!(kept.record.phase, Phase::Fencing | Phase::Promoting(_) | Phase::Routing);
                    let routed = &mut routes.all()[at];
                    (routed.read, routed.moving) = (asked, moving);
                    if std::mem::replace(&mut routed.target, target) != target {
                        // Wakes the main loop. If its queue is full, it is already awake.
                        let _ = inputs.try_send(Input::Tick);
                    }
                }
                sleep(if moving { SOON } else { CALM }).await;
            }
        })
    }

    /// Counts proxies and exchanges the counts with other servers. The leader journals the outcome.
    pub(crate) async fn count(self: Arc<Self>, ground: Ground, drives: impl Fn() -> bool) {
        while !self.all().is_empty() {
            let (elsewhere, mut own, mut moving) = (ground.peers.routes_elsewhere(), Vec::new(), false);
            for routed in self.all().iter_mut() {
                let name = routed.database.name.clone();
                let others = elsewhere.iter().filter(|(_, told)| told.database == name.as_str());
                let others = others.map(|(server, told)| (server.as_str(), told));
                if routed.catch_up(others.clone().map(|(_, told)| Target::heard(told)), awake()) {
                    tracing::warn!(database = %name, "store unavailable: using newer routes from another server");
                    let _ = ground.inputs.try_send(Input::Tick);
                }
                moving |= routed.moving;
                let Some(here) = routed.here(&ground.engine) else { continue };
                if routed.acks.turn != routed.target.turn {
                    routed.acks = Acks::new(routed.target.turn, awake());
                }
                let mut servers: Vec<_> = others.collect();
                servers.push(("this server", &here));
                let ended = routed.acks.count(servers.into_iter(), awake());
                if ended && routed.moving && routed.database.routes.writer.is_some() && drives() {
                    // Send under the lock, so that the entry precedes the failover step it enables.
                    if ground.inputs.try_send(routed.finding()).is_err() {
                        tracing::warn!(database = %name, "journal entry dropped: {}", routed.acks.sentence());
                    }
                }
                own.push(here);
            }
            ground.peers.tell_routes(own);
            sleep(if moving { SOON } else { CALM }).await;
        }
    }
}

/// Reads the route target from the store. Blocks.
fn kept(ledger: &Ledger) -> Result<Target, KeptError> {
    match ledger.read() {
        Ok(kept) => Ok(Target::of(&kept.record, kept.store)),
        // The record is missing or damaged, which the coordinator reports.
        Err(KeptError::Unknown(_) | KeptError::Record { .. }) => Ok(Target::default()),
        Err(error) => Err(error),
    }
}

impl Routed {
    fn new(database: Arc<Database>, target: Target, now: Mono) -> Self {
        let acks = Acks::new(target.turn, now);
        Self { database, target, read: now, moving: false, offered: target, published: None, acks }
    }

    fn routes(&self, model: &Model) -> Vec<DatabaseRoute> {
        let members = known(&self.database, &model.fleet, &model.mask, &[]).members;
        let permitted = members.iter().filter(|seen| seen.permitted).map(|seen| seen.id).collect();
        self.target.routes(&self.database, permitted)
    }

    /// Adopts the newest target among other servers if the store is unavailable here. Returns whether the target
    /// changed.
    fn catch_up(&mut self, others: impl Iterator<Item = Target>, now: Mono) -> bool {
        let newer = others.max_by_key(|other| other.turn).filter(|other| other.turn > self.target.turn);
        let Some(newer) = newer.filter(|_| now.since(self.read) >= STALE) else { return false };
        self.target = newer;
        true
    }

    /// Reports this server's published route and which of its proxies have acknowledged it.
    fn here(&self, engine: &Engine) -> Option<ToldRoute> {
        let (target, seq) = self.published?;
        let progress = engine.holders(TypeUrl::Lds, &listener_name(&self.database.name, "writer"), seq);
        let count = |n: usize| u32::try_from(n).unwrap_or(u32::MAX);
        let (proxies, acked) = (count(progress.acked + progress.outstanding.len()), count(progress.acked));
        let late = progress.outstanding.into_iter().take(NAMED).collect();
        Some(ToldRoute { proxies, acked, late, ..target.told(&self.database) })
    }

    fn finding(&self) -> Input {
        let turn = self.acks.turn;
        let (finding, route) = match turn.primary.and_then(|id| self.database.member(id)) {
            Some(primary) => ("routed", format!("leads to {}", primary.name)),
            None => ("unrouted", "is closed".to_owned()),
        };
        Input::Found {
            about: format!("database {}", self.database.name),
            finding: finding.to_owned(),
            evidence: format!("epoch {}: the writer route {route}; {}", turn.stamp.epoch, self.acks.sentence()),
        }
    }
}
