//! Predicts a drill and observes its progress. Works on the read snapshot, not in the control loop.

use crate::observe::arrivals::{Occupancy, occupancy};
use crate::observe::loads::progress::{ConnectedEdges, DrainPhase};
use crate::protocol::effect::{Denial, DenialKind};
use crate::protocol::input::{DrillCommand, Now};
use crate::state::intents;
use crate::state::model::Model;
use std::collections::{BTreeMap, BTreeSet};
use tidegate_domain::{
    Bps, ClassIx, DnsNameIx, Drain, EdgeIx, Fleet, Millis, Mono, PicoDollars, Plan, PodStart, PodView, PoolIx,
    PoolStatus, Principal, Reason, RegionIx, Scope, Wall, WorkloadRole,
};
use tidegate_planner::DrainPreview;

/// A drill closes nothing, so it waits for no open stream.
const GRACE: Millis = Millis(0);

/// The predicted course of a drill.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct DrillForecast {
    /// The time to start the pods that the traffic needs, plus that of the paced steps.
    pub evacuation: Millis,
    /// Additional pods outside the location, standby included.
    pub pods: u32,
    pub cost: PicoDollars,
    /// Whether any requests or DNS answers would leave the location.
    pub moves_traffic: bool,
    /// The workloads that stay in the location, each with the reason.
    pub skipped: Vec<String>,
}

/// The drain that a command asks for, without its ID, reason and requester.
pub(crate) fn new_drill(fleet: &Fleet, command: &DrillCommand, wall: Wall) -> Result<Drain, Denial> {
    let (_, service) = intents::target(fleet, &command.location, command.service.as_deref())?;
    Ok(Drain {
        id: 0,
        scope: intents::scope(fleet, &command.location)?,
        service,
        until: Some(wall + command.duration),
        grace: GRACE,
        break_glass: false,
        drill: true,
        moves_databases: false,
        reason: String::new(),
        by: Principal::default(),
        at: wall,
    })
}

/// The time from the start of a drain until its last step.
pub(crate) fn last_step(preview: &DrainPreview) -> Millis {
    let of_weights = preview.steps.iter().map(|step| step.after);
    let of_names = preview.dns_steps.iter().map(|step| step.after);
    of_weights.chain(of_names).max().unwrap_or_default()
}

/// The time that clients take to follow the drill's last step in DNS.
pub(crate) fn follow_time(fleet: &Fleet, drill: &Drain, preview: &DrainPreview) -> Millis {
    if preview.dns_steps.is_empty() {
        return Millis(0);
    }
    let names = fleet.ingress.names.iter().enumerate();
    let moved = names.filter(|(index, _)| !drilled_edges(fleet, drill, (*index).into()).is_empty());
    moved.map(|(_, name)| name.follow_time()).max().unwrap_or_default()
}

impl Model {
    /// The drain of the running drill, if there is one.
    #[must_use]
    pub fn drill(&self) -> Option<&Drain> {
        self.intents.drains.iter().find(|drain| drain.drill)
    }

    /// Predicts a drill that starts now. It does not check whether the drill is allowed.
    pub fn drill_forecast(&self, command: &DrillCommand, now: Now) -> Result<DrillForecast, Denial> {
        let fleet = &*self.fleet;
        let drill = new_drill(fleet, command, now.wall)?;
        let input = self.input(now);
        let preview = tidegate_planner::drain_check(fleet, &input.mask, &input.state, &input.view, &drill, now.mono);
        let preview = preview.map_err(|refusal| Denial::new(DenialKind::Unsafe, refusal.to_string(), ""))?;
        let loss = self.what_if(std::slice::from_ref(&command.location), now)?;

        let mut pods = 0_u32;
        for wanted in loss.after.iter().flat_map(|plan| &plan.replicas) {
            let ready = self.pods.pools.get(wanted.pool.at()).map_or(0, |observed| observed.ready);
            let missing = wanted.count.saturating_sub(ready).saturating_mul(workloads(&self.pods, wanted.pool));
            if is_drilled(fleet, &drill, wanted.pool)
                && !drill.scope.covers(fleet, fleet.cluster_of(wanted.pool).region)
            {
                pods = pods.saturating_add(missing);
            }
        }
        let pod_wait = start_time(fleet, &self.pods, &loss.starts);
        let evacuation = Millis(pod_wait.0 + last_step(&preview).0 + follow_time(fleet, &drill, &preview).0);
        let before = self.hourly_cost_outside(drill.scope, &loss.before, now);
        let after = self.hourly_cost_outside(drill.scope, &preview.plan, now);
        // Each step's traffic returns as late as it left, so only the wait for pods shortens its time away.
        let time_away = Millis(command.duration.0.saturating_sub(pod_wait.0));
        let cost = (after - before).over(time_away).max(PicoDollars::ZERO);
        let moves_traffic = !preview.steps.is_empty() || !preview.dns_steps.is_empty();
        Ok(DrillForecast { evacuation, pods, cost, moves_traffic, skipped: self.skipped_workloads(&drill) })
    }

    /// Describes the workloads that have pods in the drill's location, and that the drill leaves there.
    #[must_use]
    pub fn skipped_workloads(&self, drill: &Drain) -> Vec<String> {
        let fleet = &*self.fleet;
        let mut skipped = Vec::new();
        for (index, service) in fleet.services.iter().enumerate() {
            if let Some(gap) = fleet.accepted_gap(index.into(), |region| drill.scope.covers(fleet, region)) {
                skipped.push(format!("{} accepts the loss of {}: {}", service.name, gap.location, gap.reason));
            }
        }
        for (index, edge) in fleet.ingress.edges.iter().enumerate() {
            let is_moved = (0..fleet.ingress.names.len())
                .any(|name| drilled_edges(fleet, drill, name.into()).contains(&index.into()));
            if !is_moved && drill.scope.contains(fleet, Scope::Edge(index.into())) {
                skipped.push(format!(
                    "group {} keeps its clients, because no DNS name moves them in this drill",
                    edge.group
                ));
            }
        }
        for (index, pool) in fleet.pools() {
            let has_pods = self.pods.pools.get(index.at()).is_some_and(|observed| observed.replicas > 0);
            let is_inside = drill.scope.covers(fleet, fleet.cluster_of(index).region);
            if !has_pods || !is_inside || !is_drilled(fleet, drill, index) {
                continue;
            }
            let workload = fleet.placement_of(index);
            if !drill.skips(fleet, &self.pods, pool.placement) {
                let is_observed =
                    self.report.pools.get(index.at()).is_some_and(|report| report.status == PoolStatus::Observed);
                if is_observed && workload.is_worker() {
                    skipped.push(format!("{} is a worker that this server does not scale", fleet.pool_name(index)));
                }
                continue;
            }
            let stops_first = matches!(workload.role, WorkloadRole::Worker { safe_to_run_twice: false, .. });
            let is_application = workload.is_follower() || fleet.followers_of(pool.placement).next().is_some();
            let why = if is_application {
                "belongs to an application that has volumes or local data"
            } else if stops_first && workload.volumes.is_none() {
                "is not safe to run twice"
            } else {
                "has volumes"
            };
            skipped.push(format!("{} {why}", fleet.pool_name(index)));
        }
        skipped
    }

    /// Whether every proxy has a plan that sends nothing to the drill's location, and its workers run elsewhere.
    #[must_use]
    pub fn is_evacuated(&self, drill: &Drain, now: Mono) -> bool {
        // The connected edges only decide between the last two phases.
        let phase = self.drain_progress(drill, &ConnectedEdges::default(), now).phase;
        if matches!(phase, DrainPhase::Stepping | DrainPhase::Acking) {
            return false;
        }
        let fleet = &*self.fleet;
        let mut workers = fleet.pools().filter(|(index, pool)| {
            fleet.placement_of(*index).is_worker()
                && is_drilled(fleet, drill, *index)
                && !drill.skips(fleet, &self.pods, pool.placement)
        });
        workers.all(|(index, _)| {
            let Some(report) = self.report.pools.get(index.at()) else { return false };
            let is_inside = drill.scope.covers(fleet, fleet.cluster_of(index).region);
            let ready = self.pods.pools.get(index.at()).map_or(0, |observed| observed.ready);
            if is_inside {
                // A worker that is only observed is reported as not drilled.
                report.serving == 0 || report.status == PoolStatus::Observed
            } else {
                ready >= report.serving || !report.status.is_scaled()
            }
        })
    }

    /// Describes the load that is still measured in the drill's location, or why that is unknown.
    #[must_use]
    pub fn remaining_load(&self, drill: &Drain, now: Mono) -> Option<String> {
        let fleet = &*self.fleet;
        let group = |edge: EdgeIx| &fleet.ingress.edges[edge.at()].group;
        let mut idle_name = None;
        let mut has_moved_name = false;
        for (index, config) in fleet.ingress.names.iter().enumerate() {
            let name = &config.name;
            let edges = drilled_edges(fleet, drill, index.into());
            if edges.is_empty() {
                continue;
            }
            match occupancy(fleet, index.into(), &edges, &self.edge_rates) {
                Occupancy::Empty => has_moved_name = true,
                Occupancy::TooLittleTraffic => idle_name = Some(name),
                Occupancy::Unmeasured(edge) => return Some(format!("group {} sent no load reports", group(edge))),
                Occupancy::InUse { edge, rps } => {
                    return Some(format!("group {} still had {rps:.1} requests per second for {name}", group(edge)));
                }
            }
        }
        if let Some(name) = self.awaited_names.first() {
            return Some(format!("too few of the users of {name} were seen at other edges"));
        }
        if !has_moved_name && let Some(name) = idle_name {
            return Some(format!("{name} had too little traffic to tell whether its users moved"));
        }
        match self.drain_progress(drill, &ConnectedEdges::default(), now).milli_rps {
            Some(0) => None,
            Some(rate) => Some(format!("its backends still had {} requests per second", rate.div_ceil(1_000))),
            None => Some("no proxy had reported a request".to_owned()),
        }
    }

    /// Whether the location has got back the shares that the planner will give it.
    #[must_use]
    pub fn has_returned(&self, scope: Scope) -> bool {
        let is_owed = self.state.displaced.iter().any(|share| scope.covers(&self.fleet, share.region));
        let mut name_waits = self.report.name_waits.iter();
        let clients_move =
            name_waits.any(|wait| matches!(wait.reason, Reason::ShareCap { .. } | Reason::Unsettled { .. }));
        !is_owed && !clients_move
    }

    /// The ready pods of each pool outside the location that has a current report, by the pool's name.
    #[must_use]
    pub fn ready_pods_outside(&self, scope: Scope) -> BTreeMap<String, u32> {
        let fleet = &*self.fleet;
        let mut ready = BTreeMap::new();
        for ((index, _), observed) in fleet.pools().zip(&self.pods.pools) {
            if observed.fresh && !scope.covers(fleet, fleet.cluster_of(index).region) {
                ready.insert(fleet.pool_name(index), observed.ready);
            }
        }
        ready
    }

    /// The hourly cost of the demand that `plan` serves outside the location. A class with a cost model is priced by
    /// that, and any other by its regions' `costPerMillion`.
    #[must_use]
    pub fn hourly_cost_outside(&self, scope: Scope, plan: &Plan, now: Now) -> PicoDollars {
        let fleet = &*self.fleet;
        let is_outside = |region: RegionIx| region.at() < fleet.regions.len() && !scope.covers(fleet, region);
        let mut total = PicoDollars::ZERO;
        let mut modelled: BTreeSet<ClassIx> = BTreeSet::new();
        for breakdown in self.cost_breakdowns(None, now) {
            modelled.insert(breakdown.class);
            let mut routed = plan.splits.iter().filter(|split| !split.weights.is_empty());
            // All groups of a single-site class have the same weights.
            let split = match breakdown.group {
                Some(group) => plan.split(breakdown.class, group),
                None => routed.find(|split| split.class == breakdown.class),
            };
            for line in breakdown.lines.iter().filter(|line| is_outside(line.region)) {
                total += line.hourly.total().share(split.map_or(Bps::ZERO, |split| split.share(line.region)));
            }
        }
        for split in plan.splits.iter().filter(|split| !modelled.contains(&split.class)) {
            let milli_requests_per_hour = fleet.demand(split.class, split.group).0.saturating_mul(3_600);
            for weight in split.weights.iter().filter(|weight| is_outside(weight.region)) {
                let per_million = fleet.regions[weight.region.at()].cost_per_million;
                total += per_million.mul_div(milli_requests_per_hour, 1_000_000_000).share(weight.share);
            }
        }
        total
    }
}

fn is_drilled(fleet: &Fleet, drill: &Drain, pool: PoolIx) -> bool {
    fleet.placement_of(pool).classes.iter().any(|class| drill.applies_to(fleet, fleet.classes[class.at()].service))
}

/// The permitted edges that the drill takes away from a name.
fn drilled_edges(fleet: &Fleet, drill: &Drain, name: DnsNameIx) -> Vec<EdgeIx> {
    let edges = fleet.ingress.names[name.at()].edges();
    edges.filter(|edge| fleet.is_eligible(name, *edge) && drill.covers_edge(fleet, name, *edge)).collect()
}

/// The number of workloads that each get the pool's replicas.
fn workloads(pods: &PodView, pool: PoolIx) -> u32 {
    pods.pools.get(pool.at()).map_or(1, |observed| observed.workloads())
}

/// The time until the last of these pods is ready. The workloads of a cluster share its start rate.
fn start_time(fleet: &Fleet, pods: &PodView, starts: &[PodStart]) -> Millis {
    let cluster_of = |pool: PoolIx| fleet.kubernetes.pools[pool.at()].cluster;
    let times = starts.iter().map(|start| {
        let same_cluster = starts.iter().filter(|other| cluster_of(other.pool) == cluster_of(start.pool));
        let queue: u64 = same_cluster.map(|other| u64::from(other.pods) * u64::from(workloads(pods, other.pool))).sum();
        let rate = u64::from(fleet.cluster_of(start.pool).start_rate.max(1));
        Millis((queue * 1_000).div_ceil(rate) + fleet.placement_of(start.pool).start_time.0)
    });
    times.max().unwrap_or_default()
}
