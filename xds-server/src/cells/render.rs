//! Converts a cell's state to API responses.

use super::Cells;
use crate::runtime::clock;
use std::collections::BTreeSet;
use std::sync::atomic::Ordering;
use tidegate_api as api;
use tidegate_api::evacuations::{EvacuationItem, ItemKind, ItemState};
use tidegate_cells::{CellState, Confirmed, Enforcement, Phase};
use tidegate_controller::{CELL_REACHABLE_WITHIN, CellSnapshot, Model, region_resource, safe_limit};
use tidegate_domain::{Cell, Drain, Millis, Mono, RegionIx};

/// A server's view of a fleet that has cells.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Snapshot<'a> {
    model: &'a Model,
    cell: &'a CellSnapshot,
    pub(super) state: &'a CellState,
    now: Mono,
}

pub(super) fn rps(milli_rps: u64) -> String {
    format!("{} requests per second", milli_rps.div_ceil(1_000))
}

impl<'a> Snapshot<'a> {
    /// `None` for a fleet without cells.
    pub(crate) fn of(model: &'a Model) -> Option<Self> {
        let cell = model.cell.as_ref().filter(|cell| cell.state.phase != Phase::Standalone)?;
        Some(Self { model, cell, state: &cell.state, now: clock::mono() })
    }

    /// The time since a cell was heard, or since this server started.
    pub(super) fn silence(&self, name: &str) -> Millis {
        let heard = self.cell.heard.get(name).copied().unwrap_or(self.cell.since);
        if name == self.state.name { Millis(0) } else { self.now.since(heard) }
    }

    /// For example `aws silent for 40 s`.
    fn waiting_for(&self, name: &str) -> String {
        match self.silence(name) {
            silence if silence >= CELL_REACHABLE_WITHIN => format!("{name} silent for {} s", silence.0 / 1_000),
            _ => format!("waiting for {name}"),
        }
    }

    /// How far the cells have confirmed a change. `has_it` finds that change in one cell's confirmations.
    fn enforcement(&self, has_it: impl Fn(&Confirmed) -> bool) -> api::Enforcement {
        let Enforcement { enforced, confirmed, waiting_for } = self.state.enforcement(has_it);
        let mut missing_edges = Vec::new();
        for cell in &confirmed {
            if let Some(report) = self.state.report_of(cell) {
                missing_edges.extend(report.confirmed.missing_edges.iter().map(|edge| format!("{cell}/{edge}")));
            }
        }
        let done = confirmed.len();
        let all = confirmed.len() + waiting_for.len();
        let waits: Vec<String> = waiting_for.iter().map(|name| self.waiting_for(name)).collect();
        let summary = if !enforced {
            format!("committed; confirmed by {done} of {all} cells; {}", waits.join("; "))
        } else if all == 1 {
            "enforced in the only running cell".to_owned()
        } else {
            format!("enforced in all {all} cells")
        };
        api::Enforcement { enforced, missing_edges, confirmed, waiting_for, summary }
    }

    /// How far the cells have confirmed the active revision of the configuration.
    pub(super) fn revision(&self) -> api::Enforcement {
        self.enforcement(|confirmed| confirmed.revised == self.state.head.revised.max(1))
    }

    pub(crate) fn denies(&self) -> Vec<api::DenyLine> {
        let lines = self.state.denies().map(|(id, record, deny)| api::DenyLine {
            id: id.to_owned(),
            country: deny.country.to_string(),
            scope: deny.scope,
            by: record.author.by.clone(),
            reason: record.author.reason.clone(),
            at_ms: record.at,
            enforcement: self.enforcement(|confirmed| confirmed.denies.contains(id)),
        });
        lines.collect()
    }

    /// The other cells in which a drain is not known to be done. Any cell can end a drill, so that one also needs to
    /// hear the cells that have finished.
    pub(crate) fn drain_items(&self, drain: &Drain) -> Vec<EvacuationItem> {
        let cells = self.state.enforcement(|confirmed| confirmed.drains.contains(&drain.id));
        let silent = cells.confirmed.iter().filter(|name| drain.drill && self.is_silent(name));
        self.items(cells.waiting_for.iter().chain(silent), "not done in every cell")
    }

    /// The other cells that have not confirmed the active revision and every deny.
    pub(crate) fn narrowing_items(&self) -> Vec<EvacuationItem> {
        let mut waiting = BTreeSet::from_iter(self.revision().waiting_for);
        waiting.extend(self.denies().into_iter().flat_map(|deny| deny.enforcement.waiting_for));
        self.items(waiting.iter(), "not enforced in every cell")
    }

    fn is_silent(&self, name: &str) -> bool {
        self.silence(name) >= CELL_REACHABLE_WITHIN
    }

    fn items<'b>(&self, cells: impl Iterator<Item = &'b String>, problem: &str) -> Vec<EvacuationItem> {
        let item = |name: &String| {
            let state = if self.is_silent(name) { ItemState::Unknown } else { ItemState::Moving };
            let detail = format!("{problem}: {}", self.waiting_for(name));
            EvacuationItem::new(format!("cell:{name}"), ItemKind::Cell, state, detail)
        };
        cells.filter(|name| **name != self.state.name).map(item).collect()
    }

    pub(super) fn quotas(&self) -> Vec<api::QuotaLine> {
        let fleet = &self.model.fleet;
        let mut lines = Vec::new();
        for region in (0..fleet.regions.len()).map(RegionIx::from) {
            let name = region_resource(fleet, region);
            let limit = safe_limit(fleet, region);
            let (Some(ledger), Some(owner)) = (self.state.ledger(&name, &name), fleet.owner_of(region)) else {
                continue;
            };
            let used = |cell: &str| {
                self.state.report_of(cell).and_then(|report| report.wants.get(&name)).map_or(0, |want| want.used)
            };
            for (cell, grant) in ledger.grants.iter().filter(|(_, grant)| grant.reserved > 0) {
                lines.push(api::QuotaLine {
                    region: name.clone(),
                    owner: owner.name.to_string(),
                    cell: cell.clone(),
                    quota_milli_rps: grant.amount,
                    used_milli_rps: used(cell),
                    limit_milli_rps: limit,
                    lent_milli_rps: ledger.granted().saturating_sub(limit),
                });
            }
        }
        lines
    }

    fn line(&self, cell: &Cell) -> api::CellLine {
        let name = cell.name.as_str();
        let state = self.state;
        let report = state.report_of(name);
        let is_here = name == state.name;
        let is_member = is_here || state.others().any(|(other, _)| other == name);
        let reports_active = report.is_some_and(|report| report.active);
        let status = if is_here && state.phase == Phase::Undeclared {
            "removed"
        } else if !is_member {
            if state.head.members.contains_key(name) { "evicted" } else { "not started" }
        } else if self.silence(name) >= CELL_REACHABLE_WITHIN {
            "silent"
        } else if reports_active && (!is_here || state.may_publish()) {
            "active"
        } else {
            "joining"
        };
        api::CellLine {
            name: name.to_owned(),
            state: status.to_owned(),
            leader: report.map(|report| report.leader.clone()).unwrap_or_default(),
            last_seen_ms: (is_here || self.cell.heard.contains_key(name)).then(|| self.silence(name).0),
            revision: report.map(|report| report.revision.clone()).unwrap_or_default(),
            in_sync: report.is_some_and(|report| report.shared == state.own.shared),
            client_groups: cell.groups.iter().map(ToString::to_string).collect(),
            regions: cell.regions.iter().map(|region| region_resource(&self.model.fleet, *region)).collect(),
        }
    }

    /// Lists what this cell cannot do at present.
    fn limitations(&self, is_global_store_unreachable: bool) -> Vec<String> {
        let store = is_global_store_unreachable.then(|| {
            "change the configuration, lift a deny, evict a cell, promote a database, move a worker or move traffic for cost: the global store is unreachable".to_owned()
        });
        let silent = self.state.others().filter(|(name, _)| self.silence(name) >= CELL_REACHABLE_WITHIN);
        let silent = silent.map(|(name, _)| {
            format!(
                "get more quota in the regions of {name}, or report a narrowing enforced or a drain done: {}",
                self.waiting_for(name)
            )
        });
        store.into_iter().chain(silent).collect()
    }
}

impl Cells {
    /// `GET /v1/cells`. `is_global_store_failing` is the result of the server's own probe of that store.
    pub(crate) fn status(&self, model: &Model, is_global_store_failing: bool) -> api::Cells {
        let api_version = api::VERSION.to_owned();
        let revision = model.fleet.revision.to_string();
        let Some(snapshot) = Snapshot::of(model) else {
            return api::Cells { api_version, revision, ..api::Cells::default() };
        };
        api::Cells {
            api_version,
            here: Some(snapshot.state.name.clone()),
            cells: model.fleet.cells.iter().map(|cell| snapshot.line(cell)).collect(),
            revision,
            enforcement: snapshot.revision(),
            quotas: snapshot.quotas(),
            denies: snapshot.denies(),
            limitations: snapshot.limitations(self.head_unreadable.load(Ordering::Relaxed) || is_global_store_failing),
            problems: self.conditions(model).into_iter().map(|problem| problem.evidence).collect(),
        }
    }
}
