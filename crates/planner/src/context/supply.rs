//! The pods that each pool has and could get, and the load limits that follow from them.

use super::PlanningContext;
use super::pauses::drains_of_pool;
use super::pods::{Assume, Ceiling, Counted, LOAD_PER_MILLI_RPS, Load, Supply};
use tidegate_domain::{
    Bps, Fleet, Health, Millis, MoveKind, Placement, PlacementIx, Plan, PolicyMask, PoolIx, PoolObservation,
    PoolStatus, ProblemKind, RegionIx, Scaler, Serving,
};

/// An agent reports the result of a write within this time.
const WRITE_REPORTED: Millis = Millis(2_000);

/// The pods that `load` needs in a region, in addition to its listed endpoints.
pub(crate) fn pods_for(cx: &PlanningContext, placement: PlacementIx, region: RegionIx, load: Load) -> u32 {
    let per_pod = cx.q.fleet.kubernetes.placements[placement.at()].per_pod().map_or(1, |load| load.0.max(1));
    let pods = u32::try_from(load.div_ceil(Load::from(per_pod) * LOAD_PER_MILLI_RPS)).unwrap_or(u32::MAX);
    pods.saturating_sub(cx.pods.listed[cx.pod_cell(placement, region)])
}

/// Whether `load` exceeds the `capacity` of pods by more than the noise of a measurement. No capacity at all is no
/// overload: Kubernetes also reports no ready pod when it loses contact with its nodes, and probes decide then.
pub(crate) fn is_overload(load: Load, capacity: Load) -> bool {
    capacity > 0 && load > capacity.saturating_add(capacity / 8)
}

/// The replicas that a pool starts this cycle with. A pool that is scaled for the first time keeps its current count.
pub(crate) fn current(placement: &Placement, supply: &Supply) -> Option<u32> {
    let found = supply.observed.replicas.min(supply.observed.autoscaler_min.unwrap_or(u32::MAX));
    match supply.fixed {
        _ if placement.scaled_by == Scaler::Nobody || placement.volumes.is_some() => None,
        None => supply.wanted.or(Some(found)),
        Some(PoolStatus::Pinned) => None,
        Some(_) => supply.wanted,
    }
}

/// Whether residency keeps the pool's workload out of its cluster, by the configuration or by policy. It does so too
/// where the configuration forbids one of the workload's followers.
#[must_use]
pub fn is_forbidden(fleet: &Fleet, mask: &PolicyMask, pool: PoolIx) -> bool {
    let region = fleet.cluster_of(pool).region;
    forbids_region(fleet, mask, fleet.placement_of(pool), region)
        || !fleet.permits_application(fleet.kubernetes.pools[pool.at()].placement, region)
}

/// Whether residency keeps a workload and its data out of `region`.
#[must_use]
pub fn forbids_region(fleet: &Fleet, mask: &PolicyMask, placement: &Placement, region: RegionIx) -> bool {
    let country = fleet.regions[region.at()].jurisdiction;
    let allowed = |class| fleet.permits(class, region) && MoveKind::ALL.iter().any(|k| mask.allows(class, country, *k));
    !placement.classes.iter().all(|class| allowed(*class))
}

/// The replicas of all pools in one cluster.
#[derive(Debug, Clone, Copy, Default)]
struct ClusterTotals {
    claimed: u32,
    /// Claimed, but not running yet.
    unplaced: u32,
}

impl PlanningContext<'_> {
    pub(crate) fn pod_cell(&self, placement: PlacementIx, region: RegionIx) -> usize {
        placement.at() * self.regions + region.at()
    }

    /// The load up to which the weights of `backend` may rise in `region`, now or in a goal.
    #[inline]
    pub(crate) fn pod_limit(&self, backend: usize, region: RegionIx, goal: bool) -> Load {
        let Some(placement) = self.backends.placement(backend) else { return Load::MAX };
        let limits = if goal { &self.pods.goal_limit } else { &self.pods.limit };
        limits[self.pod_cell(placement, region)]
    }

    /// Whether the current plan sends requests of a placement's backend to `region`.
    pub(crate) fn carries_pods(&self, backend: usize, region: RegionIx) -> bool {
        self.backends.placement(backend).is_some_and(|p| self.pods.carrying[self.pod_cell(p, region)])
    }

    /// Whether the current plan sends the backend's requests to any region.
    pub(crate) fn carries_anywhere(&self, backend: usize) -> bool {
        (0..self.regions).any(|region| self.carries_pods(backend, region.into()))
    }

    /// By cell (placement × region): the load that `plan` sends there at current demand. It is at least 1 in every cell
    /// that gets requests.
    pub(crate) fn pod_loads(&self, plan: &Plan) -> Vec<Load> {
        let fleet = self.q.fleet;
        let mut loads = vec![0; fleet.kubernetes.placements.len() * self.regions];
        for s in plan.splits.iter().filter(|s| s.class.at() < fleet.classes.len() && s.group.at() < self.groups) {
            let placement = self.backends.placement(self.backends.of_class(s.class));
            let Some(placement) = placement else { continue };
            let Serving::Routed { shed } = s.serving else { continue };
            let demand = Load::from(self.demand[s.class.at() * self.groups + s.group.at()]);
            for region in s.receivers().filter(|r| r.at() < self.regions) {
                let added = demand * Load::from(10_000 - shed.get()) * Load::from(s.share(region).get());
                let load = &mut loads[self.pod_cell(placement, region)];
                *load = (*load + added).max(1);
            }
        }
        loads
    }

    /// Fills the pod tables. Must run before the location table is built, which reads them.
    pub(super) fn build_pod_tables(&mut self) {
        let fleet = self.q.fleet;
        if fleet.kubernetes.placements.is_empty() {
            return;
        }
        let loads = self.pod_loads(self.q.state.plan.as_ref().unwrap_or(&Plan::default()));
        self.pods.carrying = loads.iter().map(|load| *load > 0).collect();
        self.link_followers();
        self.pods.active_loads.clone_from(&loads);
        self.pods.listed = vec![0; loads.len()];
        for (i, e, backend) in self.backends.members(fleet).filter(|(_, e, _)| !e.is_discovered()) {
            if let Some(placement) = self.backends.placement(backend) {
                let cell = self.pod_cell(placement, e.region);
                self.pods.listed[cell] += u32::from(self.health_of(i.into()) != Health::Down);
            }
        }
        self.pods.supply = fleet.pools().map(|(pool, _)| self.supply_of(pool)).collect();
        self.share_clusters();
        self.override_conflicts();
        self.find_reclaimable(&loads);
        self.disregard_full_nodes();
        self.find_backing();
        self.pods.goal_limit = self.load_limits(&loads, Counted::Obtainable);
        self.pods.limit = match self.q.assume {
            Assume::ReadyPods => self.load_limits(&loads, Counted::Ready),
            Assume::PodsStarted | Assume::MovesFinished => self.pods.goal_limit.clone(),
        };
    }

    fn supply_of(&self, index: PoolIx) -> Supply {
        let fleet = self.q.fleet;
        let observations = &self.q.view.pods.pools;
        let pool = fleet.kubernetes.pools[index.at()];
        let region = fleet.cluster_of(index).region;
        let mut observed = observations.get(index.at()).cloned().unwrap_or_default();
        let is_unusable = self.is_unusable_follower(index);
        if is_unusable {
            observed.ready = 0;
        }
        let health = pool.endpoint.map(|e| self.health_of(e));
        // Workers and followers are not probed, so the agent's report takes precedence over a verdict on the region.
        let down = health.map_or(self.region_is_down(region) && !observed.fresh, |health| health == Health::Down);
        let has_claims = |p: PoolIx| observations.get(p.at()).is_some_and(|o| o.has_volume_claims);
        let is_worker = fleet.placement_of(index).is_worker();
        let placed_elsewhere = is_worker && self.q.view.cell.as_ref().is_some_and(|cell| !cell.places_workers);
        let planned = self.q.state.plan.as_ref().and_then(|plan| plan.replicas_of(index));
        let wanted = if placed_elsewhere { None } else { planned };
        let volumes = self.volume_status(index);
        let placed_elsewhere = placed_elsewhere && volumes.is_none();
        // The first reason that applies is why the planner cannot scale the pool.
        let reasons = [
            (placed_elsewhere, PoolStatus::Observed),
            (is_forbidden(fleet, self.q.mask, index), PoolStatus::Forbidden),
            (down, PoolStatus::Down),
            (!observed.fresh, PoolStatus::Unreachable),
            (volumes.is_some(), volumes.unwrap_or(PoolStatus::Pinned)),
            (
                !fleet.placement_of(index).is_fixed() && fleet.pools_of(pool.placement).any(has_claims),
                PoolStatus::Pinned,
            ),
            (fleet.placement_of(index).scaled_by == Scaler::Nobody, PoolStatus::Observed),
            (is_unusable || self.has_closed_gateway(index), PoolStatus::Blocked),
            (self.is_blocked(index, &observed, wanted), PoolStatus::Blocked),
        ];
        let fixed = reasons.into_iter().find_map(|(applies, status)| applies.then_some(status));
        let backend = self.backends.of_placement(pool.placement);
        let ready = match health {
            _ if matches!(fixed, Some(PoolStatus::Forbidden | PoolStatus::Down)) => 0,
            None => observed.ready,
            // New pods wait for a probe, except in the very first plan.
            Some(Health::Unknown) if !self.carries_pods(backend, region) && self.q.state.plan.is_some() => 0,
            Some(_) => observed.reachable(),
        };
        // Once a quota has refused a pod, the pods that run are all that the pool can have.
        let quota_max = observed.has(ProblemKind::Quota).then_some(observed.running);
        let stalled = self.q.state.pools.get(index.at()).and_then(|state| state.stalled);
        // Pods beyond the wanted number are about to be removed, unless an autoscaler keeps them.
        let is_scaled_exactly = fixed.is_none() && fleet.placement_of(index).scaled_by == Scaler::Tidegate;
        let exact = if is_scaled_exactly { wanted } else { None };
        let ready = ready.min(exact.unwrap_or(u32::MAX));
        Supply {
            fixed,
            wanted,
            claimed: exact.unwrap_or(wanted.unwrap_or(0).max(observed.replicas)),
            ready: self.volume_pods(index, fixed).unwrap_or(ready),
            reclaimable: 0,
            cluster_max: 0,
            declared_max: 0,
            own_max: observed.replicas_max.into_iter().chain(quota_max).min().unwrap_or(u32::MAX),
            ceiling: Ceiling::PodsMax,
            stalled: stalled.is_some_and(|(until, wanted)| self.q.now < until && observed.ready < wanted),
            backing: None,
            observed,
        }
    }

    /// Whether the agent cannot scale the pool up.
    fn is_blocked(&self, pool: PoolIx, observed: &PoolObservation, wanted: Option<u32>) -> bool {
        // A refused scale-down does not predict the next scale-up, whose result takes a moment to be reported.
        let lowering = wanted.is_some_and(|wanted| wanted < observed.autoscaler_min.unwrap_or(observed.replicas));
        let changed = self.q.state.pools.get(pool.at()).and_then(|state| state.changed);
        let reported = changed.is_none_or(|at| self.q.now >= at + WRITE_REPORTED);
        let blockers = [ProblemKind::Missing, ProblemKind::Permission, ProblemKind::Conflict];
        blockers.iter().any(|kind| observed.has(*kind))
            || (observed.has(ProblemKind::WriteRefused) && reported && !lowering)
    }

    /// Whether the agent has withdrawn the pool's gateway because of a pod on a forbidden node. More pods would become
    /// ready there and still take no load, so a move that counted on them would wait for ever.
    pub(super) fn has_closed_gateway(&self, pool: PoolIx) -> bool {
        let Some(observed) = self.q.view.pods.pools.get(pool.at()) else { return false };
        let takes_traffic = self.q.fleet.kubernetes.pools[pool.at()].endpoint.is_some();
        takes_traffic && observed.has(ProblemKind::Forbidden) && observed.ready > 0 && !observed.has_address
    }

    /// Gives each pool the cluster capacity that is not assigned to other pools. The replicas of a label selector
    /// count once for each matching workload.
    fn share_clusters(&mut self) {
        let kubernetes = &self.q.fleet.kubernetes;
        let pending = |supply: &Supply| {
            supply.claimed.saturating_sub(supply.observed.running).saturating_mul(supply.observed.workloads())
        };
        let mut totals = vec![ClusterTotals::default(); kubernetes.clusters.len()];
        for (pool, supply) in kubernetes.pools.iter().zip(&self.pods.supply) {
            let total = &mut totals[pool.cluster.at()];
            total.claimed = total.claimed.saturating_add(supply.claimed.saturating_mul(supply.observed.workloads()));
            total.unplaced = total.unplaced.saturating_add(pending(supply));
        }
        for (pool, supply) in kubernetes.pools.iter().zip(&mut self.pods.supply) {
            let cluster = &kubernetes.clusters[pool.cluster.at()];
            let ClusterTotals { claimed, unplaced } = totals[pool.cluster.at()];
            let workloads = supply.observed.workloads();
            let declared = supply.claimed.saturating_add(cluster.pods_max.saturating_sub(claimed) / workloads);
            let headroom = if cluster.node_autoscaling { None } else { supply.observed.node_headroom };
            let on_nodes = headroom.map_or(u32::MAX, |headroom| {
                // The agent has already divided the headroom among the workloads of a selector.
                let reserved = (unplaced - pending(supply)).div_ceil(workloads);
                supply.observed.running.saturating_add(headroom.saturating_sub(reserved))
            });
            supply.cluster_max = declared.min(on_nodes);
            supply.declared_max = declared;
            supply.ceiling = if supply.own_max <= supply.cluster_max {
                Ceiling::Quota
            } else if on_nodes < declared {
                Ceiling::Nodes
            } else {
                Ceiling::PodsMax
            };
        }
    }

    /// Finds the replicas that unserved workloads may reclaim. Verdicts arrive in any order, so a lower-priority
    /// workload may have claimed the cluster a moment earlier.
    fn find_reclaimable(&mut self, loads: &[Load]) {
        let fleet = self.q.fleet;
        for placement in (0..fleet.kubernetes.placements.len()).map(PlacementIx::from) {
            let is_shedding = self.q.state.plan.as_ref().is_some_and(|plan| self.sheds(plan, placement));
            let is_unserved = is_shedding || self.has_lost_pods(placement);
            if !is_unserved {
                continue;
            }
            for pool in fleet.pools_of(placement) {
                let spare = self.lower_priorities(pool).into_iter().map(|other| {
                    let workload = fleet.kubernetes.pools[other.at()].placement;
                    let region = fleet.cluster_of(other).region;
                    let serving = pods_for(self, workload, region, loads[self.pod_cell(workload, region)]);
                    self.pods.supply[other.at()].claimed.saturating_sub(serving.max(self.reclaim_floor(other)))
                });
                let spare = spare.fold(0, u32::saturating_add);
                let supply = &mut self.pods.supply[pool.at()];
                supply.reclaimable = spare / supply.observed.workloads();
            }
        }
    }

    /// Lets a failing workload request pods for which no cluster seems to have room. That is only an estimate: the
    /// scheduler may preempt other pods, or something may add nodes. A forecast does not count on that.
    fn disregard_full_nodes(&mut self) {
        let fleet = self.q.fleet;
        let Some(plan) = &self.q.state.plan else { return };
        for placement in (0..fleet.kubernetes.placements.len()).map(PlacementIx::from) {
            let is_failing =
                self.sheds(plan, placement) || fleet.pools_of(placement).any(|pool| self.strands_traffic(plan, pool));
            if self.q.assume == Assume::PodsStarted || !is_failing {
                continue;
            }
            let mut open = fleet.pools_of(placement).filter(|pool| drains_of_pool(self, *pool).next().is_none());
            if open.any(|pool| self.pods.supply[pool.at()].obtainable() > self.pods.supply[pool.at()].claimed) {
                continue;
            }
            for pool in fleet.pools_of(placement) {
                let supply = &mut self.pods.supply[pool.at()];
                supply.cluster_max = supply.declared_max;
            }
        }
    }

    /// Whether a lost pool keeps its traffic, as it does while no other cluster has a pod.
    fn strands_traffic(&self, plan: &Plan, pool: PoolIx) -> bool {
        let fleet = self.q.fleet;
        let is_lost = matches!(self.pods.supply[pool.at()].fixed, Some(PoolStatus::Down | PoolStatus::Unreachable));
        let mut splits = plan.splits.iter().filter(|split| fleet.placement_of(pool).classes.contains(&split.class));
        is_lost && splits.any(|split| split.share(fleet.cluster_of(pool).region) > Bps::ZERO)
    }

    /// The replicas that a more important workload cannot take: the minimum, and every pod that may be getting requests.
    pub(crate) fn reclaim_floor(&self, pool: PoolIx) -> u32 {
        let fleet = self.q.fleet;
        let observed = &self.pods.supply[pool.at()].observed;
        let placement = fleet.placement_of(pool);
        let region = fleet.cluster_of(pool).region;
        let used = self.pods.carrying[self.pod_cell(fleet.kubernetes.pools[pool.at()].placement, region)]
            || placement
                .classes
                .iter()
                .any(|class| self.q.view.pods.receiving.binary_search(&(*class, region)).is_ok());
        let established = self.q.state.pools.get(pool.at()).map_or(observed.running, |state| state.established);
        let minimum = placement.min_replicas.max(observed.kept_replicas);
        minimum.max(if used { established.max(observed.ready) } else { 0 })
    }

    /// Whether `plan` sheds requests of the workload.
    pub(crate) fn sheds(&self, plan: &Plan, placement: PlacementIx) -> bool {
        let classes = &self.q.fleet.kubernetes.placements[placement.at()].classes;
        let mut splits =
            classes.iter().flat_map(|class| (0..self.groups).filter_map(|group| plan.split(*class, group.into())));
        splits.any(|split| matches!(split.serving, Serving::Routed { shed } if shed > Bps::ZERO))
    }

    /// Whether the current plan sends requests of the workload to a pool that is down.
    fn has_lost_pods(&self, placement: PlacementIx) -> bool {
        let carries = |pool: PoolIx| self.pods.carrying[self.pod_cell(placement, self.q.fleet.cluster_of(pool).region)];
        self.q.fleet.pools_of(placement).any(|p| carries(p) && self.pods.supply[p.at()].fixed == Some(PoolStatus::Down))
    }

    /// The pools in the cluster of `pool` whose spare replicas it may take, the least important first.
    pub(crate) fn lower_priorities(&self, pool: PoolIx) -> Vec<PoolIx> {
        let fleet = self.q.fleet;
        let priority = |pool: PoolIx| fleet.workload_priority(fleet.placement_of(pool));
        let cluster = fleet.kubernetes.pools[pool.at()].cluster;
        let neighbours = fleet.pools().filter(|(_, other)| other.cluster == cluster && other.endpoint.is_some());
        let scaled =
            |p: PoolIx| self.pods.supply[p.at()].fixed.is_none() && fleet.placement_of(p).scaled_by == Scaler::Tidegate;
        let mut lower: Vec<PoolIx> =
            neighbours.map(|(p, _)| p).filter(|p| scaled(*p) && priority(*p) > priority(pool)).collect();
        lower.sort_by_key(|p| std::cmp::Reverse(priority(*p)));
        lower
    }

    /// The load of one basis point of a split, as far as it is measured: zero without fresh reports.
    pub(crate) fn measured_quantum(&self, split: usize) -> Load {
        let load = self.q.view.load_of(self.class_of(split), self.group_of(split));
        Load::from(load.map_or(0, |load| load.0.min(self.demand[split]))) * 10_000
    }

    /// By cell: the load that the `counted` pods can take, whatever they are sent now.
    pub(crate) fn pod_capacities(&self, counted: Counted) -> Vec<Load> {
        self.load_limits(&vec![0; self.pods.listed.len()], counted)
    }

    /// By cell: the load that the `counted` pods can take. Never less than `current`, so that a
    /// falling pod count does not cause shedding.
    fn load_limits(&self, current: &[Load], counted: Counted) -> Vec<Load> {
        let fleet = self.q.fleet;
        let mut capacities: Vec<Option<Load>> = vec![None; current.len()];
        for (index, pool) in fleet.pools().filter(|(_, pool)| pool.endpoint.is_some()) {
            let cell = self.pod_cell(pool.placement, fleet.cluster_of(index).region);
            let Some(per_pod) = fleet.placement_of(index).per_pod() else { continue };
            let added = self.pods.supply[index.at()].capacity(counted, Load::from(per_pod.0) * LOAD_PER_MILLI_RPS);
            capacities[cell] = Some(capacities[cell].unwrap_or(0).saturating_add(added));
        }
        let limit = |(cell, of_pods): (usize, Option<Load>)| {
            // Listed endpoints that have a region to themselves are bounded by the region's capacity alone.
            let of_pods = of_pods.filter(|load| *load > 0 || self.pods.listed[cell] == 0)?;
            let listed = self.listed_capacity((cell / self.regions).into(), (cell % self.regions).into());
            Some(of_pods.saturating_add(listed).max(current[cell]))
        };
        capacities.into_iter().enumerate().map(|cell| limit(cell).unwrap_or(Load::MAX)).collect()
    }

    /// The (backend, region) pairs where only safety moves may add load, and no economic move may take any away:
    /// the state of the pods is unknown, or they are pinned by their volumes. The same goes for their followers' pods.
    pub(super) fn held_pools(&self) -> Vec<(usize, RegionIx)> {
        let fleet = self.q.fleet;
        let held = fleet.pools().filter(|(_, pool)| pool.endpoint.is_some()).filter_map(|(index, pool)| {
            let supply = &self.pods.supply[index.at()];
            let region = fleet.cluster_of(index).region;
            let backend = self.backends.of_placement(pool.placement);
            let has_pods = supply.observed.replicas > 0 || supply.observed.ready > 0;
            let none_ready = has_pods && supply.observed.ready == 0 && self.carries_pods(backend, region);
            let is_unobserved = match supply.fixed {
                Some(PoolStatus::Unreachable) => true,
                Some(PoolStatus::Down | PoolStatus::Forbidden) => false,
                Some(_) | None => supply.backing.is_some_and(|backing| backing.has_unobserved_follower),
            };
            let unknown = is_unobserved && (has_pods || self.carries_pods(backend, region));
            let is_pinned = supply.fixed == Some(PoolStatus::Pinned)
                || supply.backing.is_some_and(|backing| backing.has_pinned_follower);
            (unknown || none_ready || is_pinned).then_some((backend, region))
        });
        held.collect()
    }
}
