//! Compares a finished plan with the load that proxies measure.
//!
//! Weights and pods are planned for the demand, which is at least the declared one. Refusing real requests for the sake
//! of declared ones that nobody sends helps no one, so this step lowers the share that proxies shed as far as the
//! measured load fits. Nor is a request refused for the sake of a guess, so limits that are marked as estimates do not
//! count here. The step adds no region to a split, and later cycles do not read its result.
//!
//! Once all proxies of a client group have reported for 12 s, a class with requests is shed only as far as they do not
//! fit in the regions that have its weight. The measured rate lags a surge, so a region can exceed its limit for those
//! seconds before shedding begins. Pods are still planned for declared demand. If a higher priority declares all of a
//! region's capacity, a lower one gets one pod there, and is shed beyond that pod's declared `perPod` although the
//! region is idle. Lower the declared demand then. The declared demand applies again when reports stop, and in
//! `tidegate plan`.

use crate::context::pods::{Counted, Load};
use crate::context::supply::is_overload;
use crate::context::{Action, PlanQuery, PlanningContext};
use crate::draft::ledger::weights;
use crate::edges::Clients;
use tidegate_domain::plan::MeasuredShed;
use tidegate_domain::{
    Alarm, Bps, ClassSplit, CycleOutput, MoveKind, Plan, PoolProblem, PoolStatus, ProblemKind, RegionIx, Serving,
    Weight,
};

/// The least gain, in basis points, that is worth a new plan unless it ends the shedding.
const GAIN_MIN: u16 = 100;

pub(crate) fn apply(q: PlanQuery, clients: &Clients, output: &mut CycleOutput) {
    let Some(plan) = &mut output.state.plan else { return };
    let has_work = !q.fleet.kubernetes.pools.is_empty() || plan.splits.iter().any(|split| shed_of(split) > 0);
    if !has_work || (q.view.measured_load.is_empty() && !has_estimates(q)) {
        return;
    }
    let cx = PlanningContext::build(q);
    let capacities = cx.pod_capacities(Counted::Ready);
    plan.measured_shed = measured_shed(&cx, clients, plan, &capacities);
    let alarms = &mut output.report.alarms;
    alarms.retain_mut(|alarm| {
        let Alarm::Shedding { class, group, shed } = alarm else { return true };
        if let Ok(at) = plan.measured_shed.binary_search_by_key(&(*class, *group), |m| (m.class, m.group)) {
            *shed = plan.measured_shed[at].shed;
        }
        *shed > Bps::ZERO
    });
    alarms.extend(overloads(&cx, plan, &capacities));
    alarms.sort();
}

fn has_estimates(q: PlanQuery) -> bool {
    q.fleet.regions.iter().any(|region| region.is_estimated)
        || q.fleet.kubernetes.placements.iter().any(|placement| placement.is_estimated)
}

/// Whether the limit of the split's pods is a guess, and some of them are ready in `region`.
fn has_estimated_pods(cx: &PlanningContext, split: usize, region: RegionIx) -> bool {
    let Some(placement) = cx.backends.placement(cx.backend_of(split)) else { return false };
    let mut supplies = cx.serving_pools(placement, region).map(|pool| &cx.pods.supply[pool.at()]);
    cx.q.fleet.kubernetes.placements[placement.at()].is_estimated
        && supplies.any(|supply| supply.ready > 0 && !supply.lacks_follower())
}

/// Whether a limit of the split in `region` is a guess.
fn is_estimated(cx: &PlanningContext, split: usize, region: RegionIx) -> bool {
    cx.q.fleet.regions[region.at()].is_estimated || has_estimated_pods(cx, split, region)
}

fn shed_of(split: &ClassSplit) -> u16 {
    match split.serving {
        Serving::Routed { shed } => shed.get(),
        Serving::WrongJurisdiction | Serving::NoRegion => 0,
    }
}

/// The demand of a split in milli-rps, lowered to its measured load if that is known and clearly less.
///
/// Clients that DNS has just moved are not measured yet. They count already, or their capacity would be given to other
/// classes, and a group that had no requests before would go on shedding them.
fn actual_demand(cx: &PlanningContext, clients: &Clients, split: usize) -> u64 {
    let demand = cx.demand[split];
    let class = cx.class_of(split);
    let group = cx.group_of(split);
    let Some(measured) = cx.q.view.load_of(class, group) else { return demand };
    let expected = clients.expected_load.get(&(class, group)).map_or(0, |load| load.0);
    let load = measured.0.max(expected);
    if load <= demand - demand / 8 { load } else { demand }
}

/// The load that each region and location gets at the actual demand.
struct ActualLoads<'a> {
    cx: &'a PlanningContext<'a>,
    /// By split: the actual demand.
    demand: &'a [u64],
    /// By cell (placement × region): what the ready pods can take.
    capacities: &'a [Load],
    /// By region: the usage of all backends.
    usage: Vec<Load>,
    /// Backend × region.
    by_backend: Vec<Load>,
}

impl ActualLoads<'_> {
    /// The load that admitting one more basis point of a split adds to `region`.
    fn step(&self, index: usize, split: &ClassSplit, region: RegionIx) -> Load {
        Load::from(self.demand[index]) * Load::from(split.share(region).get())
    }

    fn admit(&mut self, index: usize, split: &ClassSplit, amount: u16) {
        for region in split.weights.iter().map(|weight| weight.region) {
            self.add(index, region, self.step(index, split, region) * Load::from(amount));
        }
    }

    fn add(&mut self, index: usize, region: RegionIx, load: Load) {
        let backend = self.cx.backend_of(index);
        self.usage[region.at()] += self.cx.usage(backend, region, load);
        self.by_backend[backend * self.cx.regions + region.at()] += load;
    }

    /// The load of the split's backend that still fits in `region`, by the limits that are no guesses.
    fn free(&self, index: usize, region: RegionIx) -> Load {
        let cx = self.cx;
        let location = cx.location(index, region);
        // A region whose health is in doubt keeps its weight, and a guess must not shed there either.
        let is_alive = location.status.permits(Action::ReceiveOverflow)
            || (is_estimated(cx, index, region) && !location.status.permits(Action::LeaveAtOnce));
        if !is_alive || location.drain.is_some() || !cx.may(index, region, MoveKind::Safety) {
            return 0;
        }
        self.free_on_pods(index, region).min(self.free_in_region(index, region))
    }

    fn free_on_pods(&self, index: usize, region: RegionIx) -> Load {
        let cx = self.cx;
        let backend = cx.backend_of(index);
        let Some(placement) = cx.backends.placement(backend) else { return Load::MAX };
        if has_estimated_pods(cx, index, region) {
            return Load::MAX;
        }
        let shared = cx.shared_limit(backend, region, false, |other| self.by_backend[other * cx.regions + region.at()]);
        let limit = self.capacities[cx.pod_cell(placement, region)].min(shared);
        limit.saturating_sub(self.by_backend[backend * cx.regions + region.at()])
    }

    fn free_in_region(&self, index: usize, region: RegionIx) -> Load {
        let cx = self.cx;
        if cx.q.fleet.regions[region.at()].is_estimated {
            return Load::MAX;
        }
        let backend = cx.backend_of(index);
        let own_free =
            cx.living_limit(backend, region).saturating_sub(self.by_backend[backend * cx.regions + region.at()]);
        let unused = cx.limit[region.at()].saturating_sub(self.usage[region.at()]);
        own_free.min(cx.load_for(backend, region, unused))
    }

    /// Admits the whole split, although a declared limit stops some of its regions from taking more. The rest goes to a
    /// region whose limit is a guess. Returns the weights for that, or `None` if no such region has the room.
    fn admit_unevenly(&mut self, index: usize, split: &ClassSplit) -> Option<Vec<Weight>> {
        let cx = self.cx;
        let shed = u64::from(shed_of(split));
        let mut amounts = vec![0; cx.regions];
        for weight in &split.weights {
            // Rounding down keeps the other regions within their limits.
            amounts[weight.region.at()] = weight.share.of(10_000 - shed);
        }
        let rest = 10_000 - amounts.iter().sum::<u64>();
        let load = Load::from(self.demand[index]) * 10_000 * Load::from(rest);
        let mut regions = split.weights.iter().map(|weight| weight.region);
        let receiver = regions.find(|region| is_estimated(cx, index, *region) && self.free(index, *region) > load)?;
        self.add(index, receiver, load);
        amounts[receiver.at()] += rest;
        Some(weights(&amounts))
    }

    /// How many of the basis points that the split sheds would fit, in the proportions of its weights.
    fn admissible(&self, index: usize, split: &ClassSplit) -> u16 {
        let fits = |region: RegionIx| self.free(index, region) / self.step(index, split, region).max(1);
        let least = split.weights.iter().map(|weight| fits(weight.region)).min().unwrap_or(0);
        least.min(Load::from(shed_of(split))) as u16
    }
}

/// Gives the capacity that the actual demand leaves unused to the splits that are shed, by priority.
fn measured_shed(cx: &PlanningContext, clients: &Clients, plan: &Plan, capacities: &[Load]) -> Vec<MeasuredShed> {
    let mut lowered = Vec::new();
    let demand: Vec<u64> = (0..cx.splits()).map(|split| actual_demand(cx, clients, split)).collect();
    if !has_estimates(cx.q) && cx.sequence.iter().all(|index| demand[*index] == cx.demand[*index]) {
        return lowered;
    }
    let usage = vec![0; cx.regions];
    let by_backend = vec![0; cx.backends.count() * cx.regions];
    let mut loads = ActualLoads { cx, demand: &demand, capacities, usage, by_backend };
    for (index, split) in plan.splits.iter().enumerate() {
        loads.admit(index, split, 10_000 - shed_of(split));
    }
    for index in cx.sequence.iter().copied() {
        let split = &plan.splits[index];
        let shed = shed_of(split);
        // A split without requests loses none, and stays protected against their sudden return.
        let is_guess = split.weights.iter().any(|weight| is_estimated(cx, index, weight.region));
        if shed == 0 || (demand[index] == 0 && !is_guess) {
            continue;
        }
        let gain = loads.admissible(index, split);
        if gain < shed
            && let Some(weights) = loads.admit_unevenly(index, split)
        {
            lowered.push(MeasuredShed { class: split.class, group: split.group, shed: Bps::ZERO, weights });
        } else if gain == shed || gain >= GAIN_MIN {
            loads.admit(index, split, gain);
            let shed = Bps::clamped(u64::from(shed - gain));
            lowered.push(MeasuredShed { class: split.class, group: split.group, shed, weights: Vec::new() });
        }
    }
    lowered.sort_by_key(|entry| (entry.class, entry.group));
    lowered
}

/// An alarm for each pool that gets more than its pods can take, and that Tidegate does not scale. One that it scales
/// gets more pods, or an alarm that says why it cannot.
fn overloads(cx: &PlanningContext, plan: &Plan, capacities: &[Load]) -> Vec<Alarm> {
    let fleet = cx.q.fleet;
    let mut alarms = Vec::new();
    for (pool, spec) in fleet.pools().filter(|(_, pool)| pool.endpoint.is_some()) {
        let supply = &cx.pods.supply[pool.at()];
        let is_unscaled = matches!(supply.fixed, Some(PoolStatus::Observed | PoolStatus::Pinned | PoolStatus::Blocked));
        // A follower that is scarcer is scaled up, or has an alarm of its own.
        let has_scarcer_follower = supply.backing.is_some_and(|backing| backing.ready_pods < supply.ready);
        if !is_unscaled || supply.ready == 0 || has_scarcer_follower {
            continue;
        }
        let placement = fleet.placement_of(pool);
        let region = fleet.cluster_of(pool).region;
        let measured = |index: usize| {
            let split = &plan.splits[index];
            let shed = if placement.is_estimated { 0 } else { shed_of(split) };
            let part = Load::from(10_000 - shed) * Load::from(split.share(region).get());
            cx.measured_quantum(index) * part / 10_000
        };
        let load = placement.classes.iter().flat_map(|class| cx.splits_of(*class)).map(measured).sum();
        if is_overload(load, capacities[cx.pod_cell(spec.placement, region)]) {
            let workload = format!("{} {}", placement.kind(), placement.deployment);
            let cause = "gets more requests than its ready pods can take, and the excess cannot move to another region";
            let message = format!("{workload} {cause}. Add pods, or raise `perPod`");
            alarms.push(Alarm::Workload { pool, problem: PoolProblem { kind: ProblemKind::Unplaced, message } });
        }
    }
    alarms
}
