//! The alarms about cells, for `status`, metrics and alerts.

use super::Cells;
use super::render::{self, Snapshot};
use crate::runtime::lock;
use std::collections::BTreeSet;
use tidegate_api::QuotaLine;
use tidegate_api::conditions::{Condition, Kind};
use tidegate_cells::{DRAINS_MAX, Phase};
use tidegate_controller::{CELL_REACHABLE_WITHIN, Model};
use tidegate_domain::{Backends, ClassIx, Drain, Fleet};

/// The kinds that this module reports, each with its value of the metric's label `kind`.
pub(crate) const METRIC_LABELS: [(Kind, &str); 5] = [
    (Kind::CellSilent, "silent"),
    (Kind::NotEnforced, "not_enforced"),
    (Kind::QuotaLent, "quota_lent"),
    (Kind::DrainConflict, "drain_conflict"),
    (Kind::CellNotActive, "not_active"),
];

impl Cells {
    pub(crate) fn conditions(&self, model: &Model) -> Vec<Condition> {
        let mut problems = Vec::new();
        let mut add = |kind: Kind, message: String| problems.push(Condition::failed(kind, message));
        if let Some(why) = lock(&self.unusable).as_ref() {
            add(Kind::CellNotActive, format!("this cell cannot follow the global store: {why}"));
        }
        let Some(snapshot) = Snapshot::of(model) else { return problems };
        let state = snapshot.state;
        if let Some(why) = not_active(&snapshot) {
            add(Kind::CellNotActive, why);
        }
        for (name, _) in state.others().filter(|(name, _)| snapshot.silence(name) >= CELL_REACHABLE_WITHIN) {
            let cause = self.link_error(&model.fleet, name).unwrap_or_default();
            add(Kind::CellSilent, format!("cell {name} is silent{cause}"));
        }
        for (name, report) in state.others() {
            if report.is_some_and(|report| report.head > state.head.sequence) {
                let message = format!("cell {name} has a newer change than this cell has read in the global store");
                add(Kind::NotEnforced, message);
            }
        }
        if !state.may_publish() {
            return problems;
        }
        let own_store = self.agreement.announcement(state).store;
        for other in self.agreement.heard().iter().filter(|other| !own_store.is_empty() && other.store != own_store) {
            let (kind, effect) = if other.is_newcomer {
                (Kind::CellSilent, "it cannot join")
            } else {
                (Kind::NotEnforced, "no change of the configuration reaches it")
            };
            add(kind, format!("cell {} uses another global store, so {effect}; compare --global-store", other.cell));
        }
        for message in unenforced(&snapshot, &model.fleet) {
            add(Kind::NotEnforced, message);
        }
        for message in loans(&snapshot) {
            add(Kind::QuotaLent, message);
        }
        for message in conflicts(&model.fleet, &model.intents.drains) {
            add(Kind::DrainConflict, message);
        }
        if model.intents.drains.len() >= DRAINS_MAX {
            let message =
                format!("{DRAINS_MAX} drains are active; any more that other cells have made wait until one ends");
            add(Kind::DrainConflict, message);
        }
        problems
    }

    /// The first failing link to a server of `cell`, as ` (URL: ERROR)`.
    fn link_error(&self, fleet: &Fleet, cell: &str) -> Option<String> {
        let errors = lock(&self.link_errors);
        fleet.cell(cell)?.servers.iter().find_map(|url| Some(format!(" ({url}: {})", errors.get(url)?)))
    }
}

/// One message for each deny, and one for the revision, that some cell has not confirmed.
fn unenforced(snapshot: &Snapshot, fleet: &Fleet) -> Vec<String> {
    let revision = (format!("revision {}", fleet.revision), snapshot.revision());
    let denies =
        snapshot.denies().into_iter().map(|deny| (format!("deny {} of {}", deny.id, deny.country), deny.enforcement));
    let mut messages = Vec::new();
    for (what, enforcement) in denies.chain([revision]) {
        if !enforcement.enforced {
            messages.push(format!("{what} is not enforced: waiting for cell {}", enforcement.waiting_for.join(", ")));
        }
    }
    messages
}

/// One message for each region whose owner has lent out capacity above its safe utilisation.
fn loans(snapshot: &Snapshot) -> Vec<String> {
    let mut lent: Vec<_> = snapshot.quotas().into_iter().filter(|quota| quota.lent_milli_rps > 0).collect();
    // A region has one line for each cell, and each of them repeats the region's loan.
    lent.dedup_by(|a, b| a.region == b.region);
    let describe = |quota: QuotaLine| {
        format!("the quotas of {} exceed its safe utilisation by {}", quota.region, render::rps(quota.lent_milli_rps))
    };
    lent.into_iter().map(describe).collect()
}

/// The reason why this cell publishes no routes, if it publishes none.
fn not_active(Snapshot { state, .. }: &Snapshot) -> Option<String> {
    let awaited = state.awaited().join(", ");
    let why = match state.phase {
        _ if state.may_publish() => return None,
        Phase::Undeclared => "the committed configuration does not declare it".to_owned(),
        Phase::Joining if state.own.version.incarnation == 0 => {
            "other servers may be running under its name; check --cell and --store".to_owned()
        }
        Phase::Joining if !awaited.is_empty() => {
            format!("it has yet to hear cell {awaited}; evict a cell that is gone")
        }
        Phase::Joining => "it has yet to register in the global store".to_owned(),
        Phase::Active | Phase::Standalone => "its first plan waits for quota from the other cells".to_owned(),
    };
    Some(format!("cell {} publishes no routes: {why}", state.name))
}

/// One message for each class whose permitted regions are all drained, by more than one drain.
///
/// A cell refuses a drain that would leave a class no region, but it sees only the drains that have reached it. Two
/// cells can each accept one, and the merged set is then unsafe. The class's traffic stays where it is, so an operator
/// has to end one of them.
fn conflicts(fleet: &Fleet, drains: &[Drain]) -> Vec<String> {
    if drains.len() <= 1 {
        return Vec::new();
    }
    let backends = Backends::of(fleet);
    let mut messages = Vec::new();
    for class in (0..fleet.classes.len()).map(ClassIx::from) {
        let Some(ids) = covering_drains(fleet, &backends, drains, class) else { continue };
        if ids.len() > 1 {
            let named: Vec<String> = ids.iter().map(|id| format!("#{id}")).collect();
            messages.push(format!(
                "drains {} leave {} no region, so its traffic stays; restore one",
                named.join(" and "),
                fleet.class_name(class)
            ));
        }
    }
    messages
}

/// The IDs of drains that together cover every permitted endpoint of `class`, or `None` if one is not drained.
fn covering_drains(fleet: &Fleet, backends: &Backends, drains: &[Drain], class: ClassIx) -> Option<BTreeSet<u64>> {
    let service = fleet.classes[class.at()].service;
    let mut ids = BTreeSet::new();
    for (_, endpoint, backend) in backends.members(fleet) {
        if backend == backends.of_class(class) && fleet.permits(class, endpoint.region) {
            let drain = drains.iter().find(|drain| drain.covers(fleet, service, endpoint.region))?;
            ids.insert(drain.id);
        }
    }
    Some(ids)
}
