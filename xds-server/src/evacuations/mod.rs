//! Evacuations: the one account of what a drain, a drill or residency has yet to take out of a location.
//!
//! In each round the leader takes an inventory of the [`Holder`]s of data, and observes the proxies and the traffic.
//! `drains` and `residency` turn those into items, and `EvacuationResult::of` derives the result from the items. The
//! CLI, the console, cells, drills, alerts and the residency report all read that.
//!
//! An item is gone only if it was seen to be gone, or an admin attested it. So the `ledger` remembers each holder that
//! has left the configuration, and `proxies` each proxy that has fallen silent. Both are stored with the evacuations.

mod conditions;
mod drains;
mod holder;
mod ledger;
mod proxies;
mod record;
mod residency;
mod storage;
mod switchovers;
#[cfg(test)]
mod tests;
mod tracker;

pub(crate) use holder::{Holder, Identity, MemberRef, PodSighting, Sighting, pool_id};
pub(crate) use ledger::Ledger;
pub(crate) use proxies::ProxyEvidence;
pub(crate) use storage::{read_drains, write};
pub(crate) use tracker::{Observation, Tracker};

use crate::runtime::{EvacuationWatch, EvacuationsById, ModelWatch, clock, lock};
use holder::Classes;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, Mutex};
use std::time::Duration;
use switchovers::DueSwitchover;
use tidegate_api::evacuations::{Evacuation, EvacuationItem, RESIDENCY};
use tidegate_api::{ApiError, Code};
use tidegate_controller::{ConnectedEdges, Model};
use tidegate_domain::{Drain, Fleet, Mono, PolicyMask};
use tokio::sync::watch;

/// How long a request waits for a round that has seen the latest configuration.
const ROUND_TIMEOUT: Duration = Duration::from_secs(2);

/// The basis of the leader's last round.
#[derive(Debug)]
pub(crate) struct Inventory {
    model: Arc<Model>,
    holders: Vec<Holder>,
    due_switchovers: Vec<DueSwitchover>,
}

#[derive(Debug)]
pub(crate) struct Evacuations {
    model: ModelWatch,
    /// `None` on a follower. It is held during a round, and during an attestation.
    pub(crate) tracker: tokio::sync::Mutex<Option<Tracker>>,
    published: watch::Sender<EvacuationsById>,
    inventory: watch::Sender<Option<Arc<Inventory>>>,
    /// The start of the last round whose uses have gone to the journal.
    journaled: watch::Sender<Mono>,
    /// By database: why a drain's last switchover was refused.
    refusals: Mutex<BTreeMap<String, String>>,
}

impl Evacuations {
    pub(crate) fn new(model: ModelWatch) -> Self {
        Self {
            model,
            tracker: tokio::sync::Mutex::default(),
            published: watch::Sender::default(),
            inventory: watch::Sender::default(),
            journaled: watch::Sender::default(),
            refusals: Mutex::default(),
        }
    }

    pub(crate) fn watch(&self) -> EvacuationWatch {
        EvacuationWatch::new(&self.published)
    }

    /// A follower has no inventory.
    pub(crate) fn publish(&self, evacuations: EvacuationsById, inventory: Option<Inventory>) {
        self.published.send_replace(evacuations);
        self.inventory.send_replace(inventory.map(Arc::new));
    }

    /// Shows the effect of an attestation, and has the next round begin at once.
    pub(crate) fn republish(&self, tracker: &Tracker) {
        self.publish(tracker.evacuations(), None);
    }

    pub(crate) fn note_journaled(&self, round_start: Mono) {
        self.journaled.send_replace(round_start);
    }

    /// Waits until the journal has the present uses, so that a report from now on shows no attested item.
    pub(crate) async fn await_journal(&self) {
        let now = clock::mono();
        let mut rounds = self.journaled.subscribe();
        let _ = tokio::time::timeout(ROUND_TIMEOUT, rounds.wait_for(|started| *started > now)).await;
    }

    pub(crate) fn refusals(&self) -> BTreeMap<String, String> {
        lock(&self.refusals).clone()
    }

    /// Whether a round has seen the configuration and the drains of `model`.
    pub(crate) fn has_seen(&self, model: &Model) -> bool {
        self.inventory.borrow().as_ref().is_some_and(|last| is_same_basis(&last.model, model))
    }

    /// Waits for a round that has seen the latest configuration and drains. `None` on a follower.
    async fn current_inventory(&self) -> Option<Arc<Inventory>> {
        self.model.leader_term()?;
        let is_current = |inventory: &Option<Arc<Inventory>>| {
            let latest = self.model.latest();
            inventory.as_ref().zip(latest).is_some_and(|(last, model)| is_same_basis(&last.model, &model))
        };
        let mut rounds = self.inventory.subscribe();
        let found = tokio::time::timeout(ROUND_TIMEOUT, rounds.wait_for(is_current)).await.ok()?.ok()?;
        found.clone()
    }

    /// The drains' evacuations, and then that of residency. Only the leader has them.
    pub(crate) async fn current(&self) -> Result<Vec<Evacuation>, Box<ApiError>> {
        if self.current_inventory().await.is_none() {
            let why = "the leader has not observed the fleet since its last change";
            return Err(Box::new(ApiError::new(Code::NotReady, why, "try again in a moment").retryable()));
        }
        Ok(self.published.borrow().values().map(|evacuation| (**evacuation).clone()).collect())
    }

    /// The items that a drain has, or would have.
    pub(crate) fn preview_drain(&self, drain: impl FnOnce(&Model) -> Option<Drain>) -> Vec<EvacuationItem> {
        let Some(inventory) = self.inventory.borrow().clone() else { return Vec::new() };
        let model = &*inventory.model;
        let Some(drain) = drain(model) else { return Vec::new() };
        let progress = model.drain_progress(&drain, &ConnectedEdges::default(), clock::mono());
        let mut items = drains::traffic_items(&progress);
        let record = record::Record::default();
        let refusals = BTreeMap::new();
        let rules = drains::DrainRules::new(model, &drain, &record, &refusals);
        items.extend(inventory.holders.iter().filter_map(|holder| rules.item(holder)));
        items.sort_by_key(|item| item.state);
        items
    }

    /// One line for each further holder that would have to leave under `fleet`, which has its policy and denies applied.
    pub(crate) fn preview_narrowing(&self, fleet: &Fleet, mask: &PolicyMask) -> Vec<String> {
        let Some(inventory) = self.inventory.borrow().clone() else { return Vec::new() };
        let active = Classes::new(&inventory.model.fleet, &inventory.model.mask);
        let classes = Classes::new(fleet, mask);
        let listed = |holder: &Holder| BTreeSet::from_iter(active.forbidding(&holder.identity));
        let mut lines = Vec::new();
        for holder in &inventory.holders {
            if let Some(item) = residency::item(holder, &classes)
                && item.classes.iter().any(|class| !listed(holder).contains(class))
            {
                lines.push(format!("must leave: {}: {}", item.id, item.detail));
            }
        }
        lines
    }

    fn residency(&self) -> Option<Arc<Evacuation>> {
        self.published.borrow().get(RESIDENCY).cloned()
    }
}

fn is_same_basis(one: &Model, other: &Model) -> bool {
    one.term == other.term && Arc::ptr_eq(&one.fleet, &other.fleet) && one.intents.drains == other.intents.drains
}
