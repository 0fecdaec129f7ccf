//! Moves demand with the clients, without waiting for the proxies to measure it.
//!
//! When the clients of a class begin to move, the demand of each group is noted. From then on a group is planned for the
//! part of its earlier demand that stays, plus its part of what the others lose. That counts each request once.
//!
//! A receiver is planned for its earlier demand plus what it inherits, or for its measured demand if that is more. An
//! edge that still reports load keeps it. One that is down and silent keeps none, and does not block scale-down once it
//! is withdrawn.
//!
//! Measurements lag, so they briefly count moving clients at both edges. If that would shed requests, the planner
//! ignores them until 45 s after the TTL has passed, and removes no pods on that estimate.
//!
//! The estimate has these limits:
//!
//! - With `geography`, all of an edge's clients are assumed to be in its own area. They go to the other edges in use
//!   there, or else to all that are in use.
//! - All of a class's demand at an edge is assumed to follow DNS, including that of hosts which lead there directly.
//! - The earlier demand is noted once. A long drain that starts at a peak keeps that peak's pods until it ends.
//!
//! An edge can lose all addresses of one IP version and keep its share. Other edges are planned for the clients that
//! they get from it only once those are measured.
//!
//! A cell inherits only the declared demand of another cell's edge, and its steps wait only for its own pods.

use super::flows::Flows;
use super::shares::{Edges, home};
use std::collections::{BTreeMap, BTreeSet};
use tidegate_domain::{
    Bps, ClassIx, EdgeIx, EdgeStatus, Fleet, GroupIx, Health, MilliRps, NamePlan, Observations, PlannedDemand,
};

/// The demand of a class at an edge before clients began to move, in milli-rps.
#[derive(Debug, Clone, Copy)]
struct Earlier {
    demand: u64,
    /// The measured load, or `demand` if there was none.
    load: u64,
}

/// The demand of a class at a client group, from the earlier demands and the shares alone.
#[derive(Debug)]
pub(super) struct Estimate {
    pub(super) demand: PlannedDemand,
    /// The same calculation for the loads that were measured.
    pub(super) expected_load: MilliRps,
    edge: EdgeIx,
    has_lost_clients: bool,
}

impl Estimate {
    /// The demand, raised to what the group reports. A group that still has load keeps it, whatever its verdict.
    pub(super) fn with_reports(&self, edges: &Edges) -> PlannedDemand {
        let PlannedDemand { class, group, .. } = self.demand;
        let measured = measured_demand(edges.view, class, group);
        let reported = match edges.view.load_of(class, group) {
            // Measured demand is known only above the declared one, which no longer applies here.
            Some(load) if self.has_lost_clients => load.0.min(measured.max(edges.fleet.demand(class, group).0)),
            // The last level of a group that died lingers in the measurements.
            None if edges.health(self.edge) == Health::Down => 0,
            Some(_) | None => measured,
        };
        PlannedDemand { load: self.demand.load.max(MilliRps(reported)), ..self.demand }
    }
}

fn classes_of<'a>(fleet: &Fleet, names: impl Iterator<Item = &'a NamePlan>) -> BTreeSet<ClassIx> {
    names.flat_map(|name| fleet.ingress.names[name.name.at()].classes.iter().copied()).collect()
}

fn measured_demand(view: &Observations, class: ClassIx, group: GroupIx) -> u64 {
    let found = view.measured_demand.iter().find(|(c, g, _)| (*c, *g) == (class, group));
    found.map_or(0, |(_, _, load)| load.0)
}

/// Computes the demand for any shares of the DNS names.
#[derive(Debug)]
pub(super) struct DemandModel<'a> {
    fleet: &'a Fleet,
    view: &'a Observations,
    /// The entries of the classes whose clients are already moving.
    known: &'a [PlannedDemand],
}

impl<'a> DemandModel<'a> {
    pub(super) fn new(fleet: &'a Fleet, view: &'a Observations, known: &'a [PlannedDemand]) -> Self {
        Self { fleet, view, known }
    }

    pub(super) fn known_classes(&self) -> BTreeSet<ClassIx> {
        self.known.iter().map(|entry| entry.class).collect()
    }

    /// The classes for which these shares move any demand.
    pub(super) fn moving_classes(&self, names: &[NamePlan]) -> BTreeSet<ClassIx> {
        let is_at_rest = |name: &NamePlan| {
            name.edges.iter().all(|share| share.status == EdgeStatus::Usable) && home(self.fleet, name) == *name
        };
        let mut classes = classes_of(self.fleet, names.iter().filter(|name| !is_at_rest(name)));
        classes.retain(|class| {
            let flows = Flows::of(self.fleet, *class, names);
            let mut sources = flows.arrivals.values().flat_map(BTreeMap::keys);
            sources.any(|source| self.earlier(*class, *source).demand > 0)
        });
        classes
    }

    /// An estimate for each of the `classes` at each of this fleet's groups that their names list. Sorted.
    pub(super) fn estimates(&self, classes: &BTreeSet<ClassIx>, names: &[NamePlan]) -> Vec<Estimate> {
        let mut estimates = Vec::new();
        for class in classes.iter().copied() {
            let flows = Flows::of(self.fleet, class, names);
            estimates.extend(flows.kept.keys().filter_map(|edge| self.estimate(class, *edge, &flows)));
        }
        estimates.sort_by_key(|estimate| (estimate.demand.class, estimate.demand.group));
        estimates
    }

    /// The demand of the `classes`, without regard to what the groups report now.
    pub(super) fn counted_once(&self, classes: &BTreeSet<ClassIx>, names: &[NamePlan]) -> Vec<PlannedDemand> {
        self.estimates(classes, names).into_iter().map(|estimate| estimate.demand).collect()
    }

    /// `None` for the edge of another cell.
    fn estimate(&self, class: ClassIx, edge: EdgeIx, flows: &Flows) -> Option<Estimate> {
        let group = self.fleet.group_of(edge)?;
        let kept = *flows.kept.get(&edge)?;
        let own = self.earlier(class, edge);
        let mut inherited = 0_u64;
        let mut expected_load = kept.of(own.load);
        for (source, flow) in flows.arrivals.get(&edge).into_iter().flatten() {
            let earlier = self.earlier(class, *source);
            inherited = inherited.saturating_add(flow.of(earlier.demand));
            expected_load = expected_load.saturating_add(flow.of(earlier.load));
        }
        let demand = PlannedDemand {
            class,
            group,
            load: MilliRps(kept.of(own.demand).saturating_add(inherited)),
            inherited: MilliRps(inherited),
            earlier: MilliRps(own.demand),
            earlier_load: MilliRps(own.load),
            is_estimate: false,
        };
        Some(Estimate { demand, expected_load: MilliRps(expected_load), edge, has_lost_clients: kept < Bps::FULL })
    }

    fn earlier(&self, class: ClassIx, edge: EdgeIx) -> Earlier {
        let Some(group) = self.fleet.group_of(edge) else {
            // Another cell measures this edge, so only its declared demand is known here.
            let declared = self.fleet.ingress.edges[edge.at()].demand.iter().find(|demand| demand.class == class);
            let demand = declared.map_or(0, |declared| declared.load.0);
            return Earlier { demand, load: demand };
        };
        let declared = self.fleet.demand(class, group).0;
        if let Ok(at) = self.known.binary_search_by_key(&(class, group), |entry| (entry.class, entry.group)) {
            let entry = &self.known[at];
            return Earlier { demand: entry.earlier.0.max(declared), load: entry.earlier_load.0 };
        }
        let demand = declared.max(measured_demand(self.view, class, group));
        let load = self.view.load_of(class, group).map_or(demand, |load| load.0.min(demand));
        Earlier { demand, load }
    }
}
