//! The stored record of one evacuation, and how a round's items continue it.

use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};
use tidegate_api::evacuations::{
    Evacuation, EvacuationItem, EvacuationResult, ItemAction, ItemAttestation, ItemKind, ItemState,
};
use tidegate_domain::Wall;

/// Stored as JSON, so only add fields.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub(super) struct Record {
    pub(super) evacuation: Evacuation,
    /// Of a drain: its traffic has been seen to leave, so a proxy that vanishes now has the new routes.
    pub(super) has_traffic_left: bool,
    /// Of a drain: the databases whose primary has been seen outside its location.
    pub(super) moved_databases: BTreeSet<String>,
    /// Of residency: a digest of the permitted sets. A new leader that finds others has missed a change.
    pub(super) basis: String,
    /// Of residency: the narrowings whose traffic has not left yet.
    pub(super) narrowing: Narrowing,
}

#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub(super) struct Narrowing {
    pub(super) classes: BTreeSet<String>,
    /// The DNS names that have lost an edge.
    pub(super) names: BTreeSet<String>,
    /// When all proxies and DNS servers had the change, in Unix milliseconds.
    pub(super) acknowledged_ms: Option<i64>,
}

impl Record {
    pub(super) fn item(&self, id: &str) -> Option<&EvacuationItem> {
        self.evacuation.items.iter().find(|item| item.id == id)
    }

    /// Replaces the items by those `observed` now. Each observer reports an item until it has seen it go, so one that
    /// is missing is gone, unless it `may_stay` now.
    pub(super) fn update(&mut self, observed: Vec<EvacuationItem>, may_stay: impl Fn(&str) -> bool, now: Wall) {
        let before = std::mem::take(&mut self.evacuation.items);
        let mut before: BTreeMap<String, EvacuationItem> =
            before.into_iter().map(|old| (old.id.clone(), old)).collect();
        let mut items = Vec::new();
        for item in observed {
            let old = before.remove(&item.id);
            items.push(continued(old, item, now));
        }
        items.extend(before.into_values().filter(|old| !may_stay(&old.id)).map(|old| gone(old, now)));
        self.evacuation.items = items;
        self.derive_result();
    }

    pub(super) fn attest(&mut self, id: &str, attestation: &ItemAttestation) {
        if let Some(item) = self.evacuation.items.iter_mut().find(|item| item.id == id) {
            item.state = ItemState::Gone;
            item.since_ms = attestation.at_ms;
            item.attestation = Some(attestation.clone());
        }
        self.derive_result();
    }

    fn derive_result(&mut self) {
        // Attestations come before the other items that are gone, because only the first items are stored.
        self.evacuation.items.sort_by_key(|item| (item.state, item.attestation.is_none(), item.kind));
        self.evacuation.result = EvacuationResult::of(&self.evacuation.items);
    }

    /// The record without the details, which change with every second and every request.
    pub(super) fn outline(&self) -> Self {
        let mut outline = self.clone();
        for item in &mut outline.evacuation.items {
            item.detail.clear();
        }
        outline
    }
}

/// An attestation holds for as long as its item is observed without a contradiction. An item that returns is new.
fn continued(old: Option<EvacuationItem>, mut item: EvacuationItem, now: Wall) -> EvacuationItem {
    item.since_ms = now.0;
    let Some(old) = old else { return item };
    let is_uncontradicted = old.action == Some(ItemAction::Attest) && item.action == old.action;
    // Attested proxies are no longer listed, so this item is about others.
    if is_uncontradicted && old.attestation.is_some() && item.kind != ItemKind::Proxies {
        item.attestation = old.attestation;
        item.state = ItemState::Gone;
    }
    if item.state == old.state {
        item.since_ms = old.since_ms;
    }
    item
}

fn gone(old: EvacuationItem, now: Wall) -> EvacuationItem {
    if old.state == ItemState::Gone {
        return EvacuationItem { action: None, ..old };
    }
    let detail = "it was seen to be gone".to_owned();
    EvacuationItem { state: ItemState::Gone, detail, since_ms: now.0, action: None, ..old }
}
