//! Runs one round of the evacuations on the leader, and stores its results.

use super::inventory;
use super::uses::{self, Uses};
use crate::app::App;
use crate::evacuations::{self, Observation, ProxyEvidence, Tracker};
use crate::runtime::{EvacuationsById, clock};
use anyhow::Result;
use std::cell::OnceCell;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use tidegate_controller::Model;
use tidegate_domain::{ClassIx, Mono, RegionName};
use tidegate_store::{StoreError, off_runtime};
use tokio::task::spawn_blocking;

/// Observes the fleet, and returns the uses for the journal. `None` while the previous leader's state cannot be read,
/// because a record made without it could claim too much.
pub(super) async fn lead(app: &Arc<App>, model: Arc<Model>) -> Result<Option<Uses>> {
    let mut slot = app.evacuations.tracker.lock().await;
    let term = model.term;
    let mut tracker = match slot.take().filter(|tracker| tracker.term == term) {
        Some(tracker) => tracker,
        None => match off_runtime(Arc::clone(&app.store), move |store| Tracker::load(store, term, clock::mono())).await
        {
            Ok(tracker) => tracker,
            // A store that fails has its own alarm.
            Err(_) => return Ok(None),
        },
    };
    let observer = Arc::clone(app);
    let observed = spawn_blocking(move || {
        let uses = observe(&observer, &mut tracker, &model);
        (tracker, uses)
    });
    let (tracker, uses) = observed.await?;
    *slot = Some(tracker);
    Ok(Some(uses))
}

fn observe(app: &App, tracker: &mut Tracker, model: &Arc<Model>) -> Uses {
    let evidence = Reports::of(app, model);
    let round = tracker.round(Observation {
        model: Arc::clone(model),
        holders: inventory::take(app, model, &tracker.ledger),
        peers: &app.peers,
        evidence: &evidence,
        refusals: app.evacuations.refusals(),
        now: clock::now(),
    });
    app.databases.set_evicted(round.evicted);
    app.evacuations.publish(tracker.evacuations(), Some(round.inventory));
    uses::by_class(model, round.uses)
}

/// Stores whatever has changed. After a failure, the next call writes it again.
pub(crate) async fn save(app: &App, tracker: &mut Tracker) -> Result<(), StoreError> {
    let mut writes = tracker.due_writes(clock::mono());
    let batches = std::mem::take(&mut writes.batches);
    let term = tracker.term;
    if !batches.is_empty() {
        off_runtime(Arc::clone(&app.store), move |store| evacuations::write(store, batches, term)).await?;
    }
    tracker.mark_saved(writes);
    Ok(())
}

/// A follower reads how far the active drains are.
pub(super) async fn follow(app: &App, model: &Model) {
    if app.evacuations.tracker.lock().await.take().is_some() {
        app.databases.set_evicted(BTreeMap::new());
    }
    let stored = if model.intents.drains.is_empty() {
        Ok(EvacuationsById::new())
    } else {
        off_runtime(Arc::clone(&app.store), evacuations::read_drains).await
    };
    // Without the store, an earlier `done` may no longer hold.
    app.evacuations.publish(stored.unwrap_or_default(), None);
}

/// The load reports and statistics of the proxies.
struct Reports<'a> {
    app: &'a App,
    model: &'a Model,
    /// These would restart with their earlier routes, or with none.
    unsaved: BTreeSet<String>,
    /// By name. Only a round during a narrowing needs them.
    classes: OnceCell<BTreeMap<String, ClassIx>>,
}

impl<'a> Reports<'a> {
    fn of(app: &'a App, model: &'a Model) -> Self {
        let unsaved = app.peers.save_errors().into_iter().map(|proxy| proxy.node).collect();
        Self { app, model, unsaved, classes: OnceCell::new() }
    }

    fn is_forbidden(&self, class: &str, region: &str) -> bool {
        let fleet = &self.model.fleet;
        let all = (0..fleet.classes.len()).map(ClassIx::from);
        let classes = self.classes.get_or_init(|| all.map(|index| (fleet.class_name(index), index)).collect());
        let region = RegionName::new(region).ok().and_then(|name| fleet.region(&name));
        classes.get(class).zip(region).is_none_or(|(class, region)| !fleet.permits(*class, region))
    }
}

impl ProxyEvidence for Reports<'_> {
    /// Envoy stops reporting a region that it has lost, so its streams show only in the listeners that it still drains.
    fn streams(&self, proxy: &str, is_envoy: bool) -> Option<(Mono, bool)> {
        if is_envoy {
            return self.app.impact.changing_listeners(proxy).map(|(at, count)| (at, count > 0));
        }
        let (at, used) = self.model.loads.latest_use(proxy)?;
        let sends_abroad = used.into_iter().any(|(class, region)| self.is_forbidden(class, region));
        Some((at, sends_abroad || self.unsaved.contains(proxy)))
    }

    /// A load balancer that fails closes streams too, but does not take a proxy's clients away first.
    fn has_shut_down(&self, proxy: &str, is_sidecar: bool) -> bool {
        let loads = &self.model.loads;
        let was_idle = loads.latest_use(proxy).is_some_and(|(_, used)| used.is_empty());
        loads.has_closed(proxy) && (was_idle || is_sidecar)
    }
}
