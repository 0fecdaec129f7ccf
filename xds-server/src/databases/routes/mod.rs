//! The TCP routes of databases, at every server: follows their records, says what to publish, and counts acknowledgements.
//!
//! Refuses to act on silence: while the store is away the last routes stand, unless another server knows newer ones.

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

/// Between two reads of a record, and two counts of the proxies.
const CALM: Duration = Duration::from_millis(200);
/// The same during a failover, when writers wait.
const SOON: Duration = Duration::from_millis(25);
/// A server that has not read a record for so long believes the other servers.
const STALE: Millis = Millis(1_000);

/// The routes of one database at this server.
#[derive(Debug)]
struct Routed {
    database: Arc<Database>,
    /// The newest that is known, and when the store was last asked with success.
    target: Target,
    read: Mono,
    /// A failover is under way.
    moving: bool,
    /// What was handed to the publisher last.
    offered: Target,
    /// What is published, and the first publication that had its writer route.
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

    /// What proxies are to be told now. Call [`Self::published`] once they are.
    #[must_use]
    pub(crate) fn offer(&self, model: &Model) -> Vec<DatabaseRoute> {
        let offer = |routed: &mut Routed| {
            routed.offered = routed.target;
            routed.routes(model)
        };
        self.all().iter_mut().flat_map(offer).collect()
    }

    /// What `engine` serves now holds the last offer.
    pub(crate) fn published(&self, engine: &Engine) {
        let Some(newest) = engine.published() else { return };
        for routed in self.all().iter_mut() {
            let same = routed.published.filter(|(target, _)| target.turn == routed.offered.turn);
            routed.published = Some((routed.offered, same.map_or(newest.seq, |(_, seq)| seq)));
        }
    }

    /// Whether no proxy can hold a newer writer route than is published here. Blocks for the store; no where that is away.
    #[must_use]
    pub(crate) fn are_current(&self, store: &Arc<dyn Store>) -> bool {
        let all: Vec<_> = self.all().iter().map(|routed| (routed.database.name.clone(), routed.published)).collect();
        all.into_iter().all(|(name, published)| {
            let stands = kept(&Ledger::new(Arc::clone(store), name.as_str())).ok();
            stands.zip(published).is_some_and(|(stands, (here, _))| here.turn >= stands.turn)
        })
    }

    /// Routes that are declared and cannot be served under `fleet`, a sentence for each.
    #[must_use]
    pub(crate) fn alarms(&self, fleet: &Fleet) -> Vec<String> {
        let alarm =
            |route: DatabaseRoute| Some(format!("route {} is not served: {}", route.name(), route.fault(fleet)?));
        self.all().iter().flat_map(|r| r.target.routes(&r.database, Members::NONE)).filter_map(alarm).collect()
    }

    /// Where the routes of `database` lead, a sentence for each.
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

    /// What the driver of `database` waits for in ROUTING: nobody, where it has no writer route.
    pub(crate) fn proxies(&self, database: &Database) -> Proxies {
        let is_it = |routed: &&Routed| routed.database.name == database.name && database.routes.writer.is_some();
        self.all().iter().find(is_it).map(|routed| routed.acks.proxies()).unwrap_or_default()
    }

    /// Adds a database, and gives the task that follows its record. The first read is done here, and blocks: a server that
    /// published without it would take their routes from proxies that come from another server.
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
                        // Wakes the server's loop; one whose queue is full is awake.
                        let _ = inputs.try_send(Input::Tick);
                    }
                }
                sleep(if moving { SOON } else { CALM }).await;
            }
        })
    }

    /// Counts proxies and exchanges the counts with the other servers. Whoever `drives` writes the outcome to the journal.
    pub(crate) async fn count(self: Arc<Self>, ground: Ground, drives: impl Fn() -> bool) {
        while !self.all().is_empty() {
            let (elsewhere, mut own, mut moving) = (ground.peers.routes_elsewhere(), Vec::new(), false);
            for routed in self.all().iter_mut() {
                let name = routed.database.name.clone();
                let others = elsewhere.iter().filter(|(_, told)| told.database == name.as_str());
                let others = others.map(|(server, told)| (server.as_str(), told));
                if routed.catch_up(others.clone().map(|(_, told)| Target::heard(told)), awake()) {
                    tracing::warn!(database = %name, "the store does not answer: newer routes are taken from another server");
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
                    // Under the lock, so that it stands in the journal before the step that it allows.
                    if ground.inputs.try_send(routed.finding()).is_err() {
                        tracing::warn!(database = %name, "not in the journal: {}", routed.acks.sentence());
                    }
                }
                own.push(here);
            }
            ground.peers.tell_routes(own);
            sleep(if moving { SOON } else { CALM }).await;
        }
    }
}

/// Where the store says that routes lead. Blocks.
fn kept(ledger: &Ledger) -> Result<Target, KeptError> {
    match ledger.read() {
        Ok(kept) => Ok(Target::of(&kept.record, kept.store)),
        // Not founded yet, or damaged: its driver says so.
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

    /// Takes the newest of what other servers serve, if the store is silent here. True: that changed something.
    fn catch_up(&mut self, others: impl Iterator<Item = Target>, now: Mono) -> bool {
        let newer = others.max_by_key(|other| other.turn).filter(|other| other.turn > self.target.turn);
        let Some(newer) = newer.filter(|_| now.since(self.read) >= STALE) else { return false };
        self.target = newer;
        true
    }

    /// What this server serves, and which of its own proxies hold that.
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
