//! The control plane after a loss: probers that notice it, a server that acts on it, and a store that records that.
//!
//! A fault makes an item *unverified* for 8 s, so that a restart fails nothing, and then *failed* for the losses whose
//! failover it would break.
//!
//! An item is verified if this holds after the loss:
//!
//! - Probers: each region keeps a prober that can vote, or two for a lost region with a TCP service. Workers and
//!   volumes move only on a verdict, which needs half of the outside probers, from two providers.
//! - Servers: a server is left that writes to the store, lists all of its members, has the current plan, and hears as
//!   many probers as this one. If this one has `--databases`, so must that one.
//! - Certificates: such a server has valid certificates. No proxy, prober or cluster agent is connected to a lost
//!   server with a certificate that has expired since.
//! - Store: a majority of etcd's members answers this server and one that survives, and etcd has raised no alarm.
//! - Global store: a majority of its members answers this server. Only a loss that moves a database or volumes needs
//!   it. With Consul, the token needs `operator:read`.
//!
//! A cell checks its own servers and store. Of another cell it knows only whether that has a leader, so ask a server of
//! each.

mod checks;
mod evidence;
mod probers;
mod servers;
mod store;
mod survivors;
#[cfg(test)]
mod tests;

pub use checks::{broken_store_members, checks};
pub use evidence::{
    ComponentHealth, ControlPlaneEvidence, DuplicateName, FaultHistory, GRACE, Member, Server, StoreEvidence,
};
pub(crate) use probers::serving_regions;
pub use survivors::region_of;

use crate::Loss;
use evidence::MAX_AGE;
use std::collections::BTreeSet;
use tidegate_api::readiness::{ItemKind, ReadinessItem};
use tidegate_domain::{Cell, Millis, Mono, RegionIx};

const STORE: &str = "the store";
const GLOBAL_STORE: &str = "the global store";
const NOT_OBSERVED: &str = "the control plane has not been observed recently";

/// The items of the kinds Probers, Servers, Store and Certificates. A loss that takes no endpoint has none, and neither
/// has one that takes all, because no traffic would move. `serving` are the fleet's [`serving_regions`].
pub(crate) fn items(
    loss: &Loss<'_>,
    evidence: &ControlPlaneEvidence,
    serving: &BTreeSet<RegionIx>,
    now: Mono,
) -> Vec<ReadinessItem> {
    let lost_regions = serving.iter().filter(|region| loss.includes(**region)).count();
    if lost_regions == 0 || lost_regions == serving.len() {
        return Vec::new();
    }
    let detection = match age(evidence, now) {
        Some(age) => probers::item(loss, evidence, serving, age.0, now),
        None => ReadinessItem::unverified(ItemKind::Probers, probers::DETECTION, NOT_OBSERVED),
    };
    let mut items = vec![detection];
    items.extend(leader_items(loss, evidence, serving, now));
    items
}

/// The part of [`items`] that any failover needs, also one that moves only a database or workers: a leader, its store,
/// and a verdict if workers or volumes wait for one.
pub(crate) fn leader_items(
    loss: &Loss<'_>,
    evidence: &ControlPlaneEvidence,
    serving: &BTreeSet<RegionIx>,
    now: Mono,
) -> Vec<ReadinessItem> {
    let fleet = loss.fleet;
    let Some(age) = age(evidence, now) else {
        return vec![
            ReadinessItem::unverified(ItemKind::Servers, servers::LEADER, NOT_OBSERVED),
            ReadinessItem::unverified(ItemKind::Store, STORE, NOT_OBSERVED),
        ];
    };
    let mut items = Vec::from_iter(probers::verdict_item(loss, evidence, serving, age.0, now));
    // A cell that loses all of its regions loses its edges too, and the other cells do not need its servers.
    let is_own_cell_lost = fleet.own_cell().is_some_and(|cell| is_lost(loss, cell));
    if !is_own_cell_lost {
        items.extend(servers::items(loss, evidence, age.0, now));
        let declared = fleet.control_plane.as_ref().map(|declared| survivors::in_own_cell(fleet, &declared.store));
        items.push(store::own_item(loss, STORE, evidence, &declared.unwrap_or_default(), now));
    }
    for observed in &evidence.cells {
        let Some(cell) = fleet.cell(&observed.name).filter(|cell| !is_lost(loss, cell)) else { continue };
        if is_own_cell_lost || starts_pods_in(loss, cell) {
            items.push(other_cell(loss, cell, &observed.condition, age.0, now));
        }
    }
    items
}

/// The item for a separate global store, which only the failover of a database or of volumes needs.
#[must_use]
pub fn global_store_item(loss: &Loss<'_>, evidence: &ControlPlaneEvidence, now: Mono) -> Option<ReadinessItem> {
    let global_store = evidence.global_store.as_ref()?;
    Some(store::item(loss, GLOBAL_STORE, Some(global_store), &[], now))
}

/// The age of the evidence, unless it is missing or too old.
fn age(evidence: &ControlPlaneEvidence, now: Mono) -> Option<Millis> {
    let age = now.since(evidence.observed?);
    (age <= MAX_AGE).then_some(age)
}

fn is_lost(loss: &Loss<'_>, cell: &Cell) -> bool {
    !cell.regions.is_empty() && cell.regions.iter().all(|region| loss.includes(*region))
}

/// Only the cell that owns a region scales its clusters.
fn starts_pods_in(loss: &Loss<'_>, cell: &Cell) -> bool {
    let kubernetes = &loss.fleet.kubernetes;
    let mut clusters = loss.starts.iter().map(|start| kubernetes.pools[start.pool.at()].cluster);
    clusters.any(|cluster| cell.regions.contains(&kubernetes.clusters[cluster.at()].region))
}

/// Checks another cell that the failover needs. Its servers and store members are not visible from here.
fn other_cell(loss: &Loss<'_>, cell: &Cell, condition: &ComponentHealth, age_ms: u64, now: Mono) -> ReadinessItem {
    let kind = ItemKind::Servers;
    let subject = format!("cell {}", cell.name);
    if let Some(problem) = condition.problem() {
        let problem = format!("{subject}: {problem}");
        if condition.has_failed(now) {
            return ReadinessItem::failed(kind, subject, problem, "run `tidegate cells`, then repair its servers");
        }
        return ReadinessItem::unverified(kind, subject, problem);
    }
    let fleet = loss.fleet;
    let Some(control_plane) = &fleet.control_plane else {
        let reason = "the fleet does not say where its servers run: add a document of kind ControlPlane";
        return ReadinessItem::unverified(kind, subject, reason);
    };
    let declared = control_plane.servers.iter().chain(&control_plane.store);
    let mut lost = declared.filter(|region| loss.includes(**region));
    if lost.any(|region| fleet.owner_of(*region).is_none_or(|owner| owner.name == cell.name)) {
        let reason = format!("the loss may take servers or store members of {subject}; ask one of its servers");
        return ReadinessItem::unverified(kind, subject, reason);
    }
    ReadinessItem::verified(kind, subject, "it has a leader, and none of its servers would be lost", age_ms)
}
