//! The demand that client groups may get next: from a drain or failback that has steps left, or from an outage.

use super::demand::DemandModel;
use super::shares::Edges;
use super::status::without_delays;
use crate::context::{PlanQuery, demand_table};
use std::collections::BTreeMap;
use tidegate_domain::{
    ClassIx, DnsPlan, EdgeIx, EdgeStatus, Fleet, GroupIx, MilliRps, NamePlan, Observations, PlannedDemand,
    PlannerState, ProviderIx, RegionIx,
};

/// The demand for which a cell needs quota, by class and client group. A pair that is missing has none.
///
/// It is the declared or measured demand, or that in the active plan where clients have moved between edges. It also
/// covers the clients that a drain or a failback has yet to move, because their step waits until they would fit.
#[must_use]
pub fn planned_demand(
    fleet: &Fleet,
    state: &PlannerState,
    view: &Observations,
) -> BTreeMap<(ClassIx, GroupIx), MilliRps> {
    let Some(dns) = active_dns(fleet, state) else { return by_pair(fleet, view, &[]) };
    let edges = Edges::of(fleet, view, &state.edges.targets);
    let goal: Vec<NamePlan> = dns.names.iter().map(|name| edges.goal(&without_delays(&edges, name))).collect();
    let model = DemandModel::new(fleet, view, &dns.demand);
    let mut demand = by_pair(fleet, view, &dns.demand);
    for entry in model.counted_once(&model.known_classes(), &goal).iter().filter(|entry| entry.load.0 > 0) {
        let load = demand.entry((entry.class, entry.group)).or_default();
        *load = entry.load.max(*load);
    }
    demand
}

/// Like [`planned_demand`], but the demand once the clients of the edges in `provider` have moved to others.
#[must_use]
pub fn demand_after_loss(
    fleet: &Fleet,
    state: &PlannerState,
    view: &Observations,
    provider: ProviderIx,
) -> BTreeMap<(ClassIx, GroupIx), MilliRps> {
    let after = active_dns(fleet, state).and_then(|dns| {
        let edges = Edges::of(fleet, view, &state.edges.targets);
        let names = names_after_loss(&edges, &dns.names, |region| fleet.provider_of(region) == provider)?;
        Some(demand_at(fleet, view, &dns.demand, &names))
    });
    after.map_or_else(|| planned_demand(fleet, state, view), |entries| by_pair(fleet, view, &entries))
}

/// The demand if the edges in the `lost` regions failed while the names had these shares. `None` if no name uses one.
pub(crate) fn standby_demand(
    q: PlanQuery,
    names: &[NamePlan],
    lost: impl Fn(RegionIx) -> bool,
) -> Option<Vec<PlannedDemand>> {
    let edges = Edges::of(q.fleet, q.view, &q.health.edge_targets);
    let names = names_after_loss(&edges, names, lost)?;
    Some(demand_at(q.fleet, q.view, q.demand, &names))
}

fn names_after_loss(edges: &Edges, names: &[NamePlan], lost: impl Fn(RegionIx) -> bool) -> Option<Vec<NamePlan>> {
    let is_lost = |edge: EdgeIx| edges.fleet.ingress.edges[edge.at()].region.is_some_and(&lost);
    let mut shares = names.iter().flat_map(|name| &name.edges);
    if !shares.any(|share| share.is_offered() && is_lost(share.edge)) {
        return None;
    }
    let mut after = names.to_vec();
    for name in &mut after {
        for share in name.edges.iter_mut().filter(|share| is_lost(share.edge)) {
            share.status = share.status.max(EdgeStatus::Down);
        }
        *name = edges.goal(name);
    }
    Some(after)
}

fn demand_at(fleet: &Fleet, view: &Observations, known: &[PlannedDemand], names: &[NamePlan]) -> Vec<PlannedDemand> {
    let model = DemandModel::new(fleet, view, known);
    let mut classes = model.known_classes();
    classes.extend(model.moving_classes(names));
    model.counted_once(&classes, names)
}

/// The indexes in a plan for another revision do not fit `fleet`.
fn active_dns<'a>(fleet: &Fleet, state: &'a PlannerState) -> Option<&'a DnsPlan> {
    state.plan.as_ref().filter(|plan| plan.fleet == fleet.revision).map(|plan| &plan.dns)
}

fn by_pair(fleet: &Fleet, view: &Observations, planned: &[PlannedDemand]) -> BTreeMap<(ClassIx, GroupIx), MilliRps> {
    let groups = fleet.groups.len();
    let mut demand = BTreeMap::new();
    for (split, load) in demand_table(fleet, view, planned).into_iter().enumerate().filter(|(_, load)| *load > 0) {
        demand.insert((ClassIx::from(split / groups), GroupIx::from(split % groups)), MilliRps(load));
    }
    demand
}
