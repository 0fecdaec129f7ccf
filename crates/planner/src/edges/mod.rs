//! Moves clients between edges: decides the answers of each DNS name, and the demand that follows them.
//!
//! This step runs before the weights are planned, so that one plan both withdraws an edge and makes space for its
//! clients. `status` and `entries` say which edges a name can use. `shares` leaves dead and forbidden ones at once, and `steps` paces
//! drains and failback, which `fit` holds back until the receivers are ready. `lockouts` undoes a step whose users
//! do not arrive. `flows` and `demand` turn the shares into demand, and `answers` lists the addresses to omit and the
//! edges whose clients must reconnect. `outlook` gives the demand for which standby pods and quotas are kept.

mod answers;
mod demand;
mod entries;
mod fit;
mod flows;
mod lockouts;
pub(crate) mod outlook;
mod shares;
mod status;
mod steps;

use crate::context::{PlanQuery, active_demand};
use demand::{DemandModel, Estimate};
use shares::Edges;
use std::collections::{BTreeMap, BTreeSet};
use steps::Pacing;
use tidegate_domain::{
    Alarm, Bps, ClassIx, CycleOutput, DnsPlan, EdgeStatus, GroupIx, Health, Lockout, MilliRps, NamePlan, PlannedDemand,
    Serving,
};

/// Plans the weights for the demand in a query.
type PlanWeights = fn(PlanQuery) -> CycleOutput;

/// The movement of clients, for the later steps of a cycle. Empty in a fleet without DNS names.
#[derive(Debug, Default)]
pub(crate) struct Clients {
    /// The demand in the plan.
    pub(crate) demand: Vec<PlannedDemand>,
    /// The shares once the running drains and failbacks have ended.
    pub(crate) goal: Vec<NamePlan>,
    /// The demand at those shares. Pods are started for it.
    pub(crate) goal_demand: Vec<PlannedDemand>,
    /// While clients are on their way: the load that will be measured once they have arrived.
    pub(crate) expected_load: BTreeMap<(ClassIx, GroupIx), MilliRps>,
}

/// A plan with DNS answers and weights, but without replicas.
#[derive(Debug)]
pub(crate) struct Traffic {
    pub(crate) output: CycleOutput,
    pub(crate) clients: Clients,
}

/// Plans the DNS names, and then the weights for the demand that results.
pub(crate) fn plan(q: PlanQuery, plan_weights: PlanWeights) -> Traffic {
    let fleet = q.fleet;
    if fleet.ingress.names.is_empty() {
        return Traffic { output: plan_weights(PlanQuery { demand: &[], ..q }), clients: Clients::default() };
    }
    let edges = Edges::of(fleet, q.view, &q.health.edge_targets);
    let model = DemandModel::new(fleet, q.view, active_demand(q.state));
    let mut names = status::names(q, &edges);
    entries::withdraw_failing(q, &edges, &model, &mut names, plan_weights);
    for name in &mut names {
        edges.leave_unusable(name);
    }
    let lockouts = lockouts::undo(q, &edges, &mut names);
    let pacing = steps::take(q, &edges, &model, &mut names, &lockouts, plan_weights);

    // A class keeps its entries until the measurements have caught up with the last move.
    let settling = pacing.settling_classes(q);
    let mut classes: BTreeSet<ClassIx> = model.known_classes().intersection(&settling).copied().collect();
    classes.extend(model.moving_classes(&names));
    classes.extend(model.moving_classes(&pacing.goal));
    let estimates = model.estimates(&classes, &names);
    let mut traffic = plan_with_arrivals(q, &edges, &estimates, &settling, plan_weights);

    let clients = &mut traffic.clients;
    clients.goal_demand =
        if pacing.goal == names { clients.demand.clone() } else { model.counted_once(&classes, &pacing.goal) };
    for estimate in estimates.iter().filter(|estimate| settling.contains(&estimate.demand.class)) {
        clients.expected_load.insert((estimate.demand.class, estimate.demand.group), estimate.expected_load);
    }
    finish(q, &edges, names, lockouts, pacing, &mut traffic);
    traffic
}

/// Plans the weights for the estimated or the measured demand, whichever is larger at each group.
///
/// Measurements lag, so for a while they count the clients that move at both ends. That does no harm as long
/// as everything fits. If it would shed requests, the classes that are `settling` use the estimate alone until they
/// have settled.
fn plan_with_arrivals(
    q: PlanQuery,
    edges: &Edges,
    estimates: &[Estimate],
    settling: &BTreeSet<ClassIx>,
    plan_weights: PlanWeights,
) -> Traffic {
    let plan_for = |estimated: &BTreeSet<ClassIx>| {
        let choose = |estimate: &Estimate| {
            if estimated.contains(&estimate.demand.class) {
                PlannedDemand { is_estimate: true, ..estimate.demand }
            } else {
                estimate.with_reports(edges)
            }
        };
        let demand: Vec<PlannedDemand> = estimates.iter().map(choose).collect();
        let output = plan_weights(PlanQuery { demand: &demand, ..q });
        Traffic { output, clients: Clients { demand, ..Clients::default() } }
    };
    let was_estimated = active_demand(q.state).iter().filter(|entry| entry.is_estimate).map(|entry| entry.class);
    let mut estimated: BTreeSet<ClassIx> = was_estimated.filter(|class| settling.contains(class)).collect();
    let traffic = plan_for(&estimated);
    let mut splits = traffic.output.state.plan.iter().flat_map(|plan| &plan.splits);
    let sheds = splits.any(|split| matches!(split.serving, Serving::Routed { shed } if shed > Bps::ZERO));
    if !sheds {
        return traffic;
    }
    let mut has_changed = false;
    for estimate in estimates.iter().filter(|estimate| settling.contains(&estimate.demand.class)) {
        if estimate.with_reports(edges).load > estimate.demand.load {
            has_changed |= estimated.insert(estimate.demand.class);
        }
    }
    if has_changed { plan_for(&estimated) } else { traffic }
}

/// Writes the names into the plan, with their alarms, waits and wake time.
fn finish(
    q: PlanQuery,
    edges: &Edges,
    names: Vec<NamePlan>,
    lockouts: Vec<Lockout>,
    pacing: Pacing,
    traffic: &mut Traffic,
) {
    let output = &mut traffic.output;
    output.report.alarms.extend(alarms(edges, &names));
    output.report.alarms.sort();
    let mut dns = DnsPlan {
        excluded_targets: answers::excluded_targets(q),
        recycling: answers::recycling(q, &names, &pacing),
        demand: traffic.clients.demand.clone(),
        names,
        lockouts,
    };
    for name in &mut dns.names {
        status::delay_returns(q, edges, name, &dns.lockouts);
    }
    let mut wakes = pacing.wakes.clone();
    if !dns.demand.is_empty() || !dns.recycling.is_empty() {
        wakes.extend(dns.names.iter().map(|name| pacing.settles_at(q, name.name)));
    }
    output.wake = wakes.into_iter().filter(|wake| *wake > q.now).chain(output.wake).min();
    if let Some(plan) = &mut output.state.plan {
        plan.dns = dns;
    }
    output.state.edges.steps = pacing.last_changes;
    output.report.name_waits = pacing.waits;
    traffic.clients.goal = pacing.goal;
}

fn alarms(edges: &Edges, names: &[NamePlan]) -> BTreeSet<Alarm> {
    let mut alarms = BTreeSet::new();
    for name in names {
        if name.edges.iter().all(|share| share.status == EdgeStatus::Forbidden) {
            alarms.insert(Alarm::NameForbidden { name: name.name });
        } else if name.edges.iter().all(|share| share.status != EdgeStatus::Usable) {
            alarms.insert(Alarm::NameFailsOpen { name: name.name });
        }
        for share in &name.edges {
            if share.status == EdgeStatus::Down || edges.health(share.edge) == Health::Down {
                alarms.insert(Alarm::EdgeDown { edge: share.edge });
            }
        }
    }
    alarms
}
