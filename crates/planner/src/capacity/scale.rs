//! Moves the desired replicas towards the need: up immediately and by priority, down after a delay and in steps (I17).
//!
//! After a surplus has lasted for `scaleDownAfter`, each `settle` period removes a quarter of the pods, but at least
//! four. With `scaledBy: tidegate`, this respects PodDisruptionBudgets. Scaling down waits:
//!
//! - while a move needs pods elsewhere, even if their cluster stops reporting halfway, and during a freeze or pause;
//! - while a proxy has not acknowledged the plan, or a client group with demand reports no load;
//! - while no proxy sends requests to the workload, because its users may reach it another way;
//! - for ten minutes after proxies disconnect, if they carried more than a ninth of their client group's load;
//! - for up to five minutes while requests are unfinished.
//!
//! With `scaledBy: tidegate`, a count may rise again before the agent has reported a step down. If that happens within
//! 3 s, the removed pods do not count as ready until the report arrives, for at most 3 s.

use super::need::Needs;
use crate::context::PlanningContext;
use crate::context::followers::leader_pools;
use crate::context::pauses::{drains_of_pool, steps_paused};
use crate::context::pods::Supply;
use crate::context::supply::current;
use tidegate_domain::{
    Bps, ClassIx, GroupIx, Millis, PodPool, PoolIx, PoolReport, PoolState, PoolStatus, ProblemKind, RegionIx, Replicas,
    Scaler, Serving, WorkloadRole,
};

/// One step down removes a quarter of the pods, and at least this many.
const STEP_MIN: u32 = 4;
/// Unfinished requests delay the emptying of a pool by at most this long.
const STREAM_GRACE: Millis = Millis(300_000);
/// The same limit for a pool that residency forbids.
const FORBIDDEN_GRACE: Millis = Millis(30_000);

/// Computes the replicas for one cycle. Tables are indexed by pool unless noted.
#[derive(Debug)]
pub(super) struct Sizer<'a> {
    cx: &'a PlanningContext<'a>,
    needs: &'a Needs,
    pub(super) wanted: Vec<Option<u32>>,
    pub(super) states: Vec<PoolState>,
    status: Vec<PoolStatus>,
    /// The pool gave up replicas to a higher-priority workload in this cycle.
    reclaimed: Vec<bool>,
    /// By cluster: pods added in this cycle.
    granted: Vec<u32>,
}

/// The result of a [`Sizer`].
pub(super) struct Sizing {
    /// Only for the pools that the planner scales.
    pub(super) replicas: Vec<Replicas>,
    /// Indexed by pool.
    pub(super) states: Vec<PoolState>,
    /// Indexed by pool.
    pub(super) reports: Vec<PoolReport>,
}

impl<'a> Sizer<'a> {
    pub(super) fn new(cx: &'a PlanningContext<'a>, needs: &'a Needs) -> Self {
        let fleet = cx.q.fleet;
        let supplies = &cx.pods.supply;
        let mut states = cx.q.state.pools.clone();
        states.resize(supplies.len(), PoolState::default());
        for (i, (state, supply)) in states.iter_mut().zip(supplies).enumerate() {
            state.idle = cx.q.health.idle.get(i).copied().unwrap_or(false);
            // Without a history, every running pod may have been ready.
            let running = if state.changed.is_none() { supply.observed.running } else { 0 };
            state.established = state.established.max(supply.observed.ready).max(running);
            if supply.observed.fresh {
                state.changed.get_or_insert(cx.q.now);
            }
            if !supply.stalled {
                state.stalled = None;
            }
        }
        let wanted = fleet.pools().map(|(pool, _)| {
            let supply = &supplies[pool.at()];
            let planned = current(fleet.placement_of(pool), supply);
            // Pods that someone else has added become part of the plan, and then leave it like any surplus.
            let takes_over = supply.fixed.is_none() && supply.observed.externally_scaled;
            if takes_over { planned.max(Some(supply.observed.scaled_count())) } else { planned }
        });
        Self {
            cx,
            needs,
            wanted: wanted.collect(),
            states,
            status: supplies.iter().map(|supply| supply.fixed.unwrap_or(PoolStatus::Steady)).collect(),
            reclaimed: vec![false; supplies.len()],
            granted: vec![0; fleet.kubernetes.clusters.len()],
        }
    }

    pub(super) fn run(&mut self) {
        let cx = self.cx;
        let fleet = self.cx.q.fleet;
        let mut scalable: Vec<PoolIx> = Vec::new();
        for (pool, _) in fleet.pools() {
            match self.supply(pool).fixed {
                None => scalable.push(pool),
                Some(PoolStatus::Forbidden) => self.evict(pool),
                Some(_) => {
                    let state = &mut self.states[pool.at()];
                    state.surplus_since = None;
                    // Kubernetes gets the same time to replace a follower's pods as a scale-up would.
                    let waiting = state.progress.unwrap_or((cx.q.now, 0));
                    state.progress = cx.lacks_own_replicas(pool).then_some(waiting);
                }
            }
        }
        // Followers come right after their first leader. A cluster that is too small for two applications then gets all
        // parts of one, and not the leaders of both.
        scalable.sort_by_key(|pool| {
            let placement = fleet.placement_of(*pool);
            let own = fleet.kubernetes.pools[pool.at()].placement;
            let application = placement.leaders().first().map_or(own, |leader| leader.placement);
            (fleet.workload_priority(placement), application)
        });
        for pool in scalable.iter().copied() {
            self.raise(pool, self.needs.pools[pool.at()].planned.max(fleet.placement_of(pool).min_replicas));
        }
        // A cluster starts pods at a limited rate. Standby pods therefore wait until their own workload is served, and
        // until the cluster has started the pods for any other workload's unserved load.
        let mut urgent = vec![false; self.granted.len()];
        for (index, pool) in fleet.pools().filter(|(_, pool)| self.needs.workloads[pool.placement.at()].unserved) {
            let supply = self.supply(index);
            let starting = supply.fixed.is_none() && self.needs.pools[index.at()].planned > supply.ready;
            urgent[pool.cluster.at()] |= starting && !supply.stalled;
        }
        for pool in scalable {
            let PodPool { placement, cluster, .. } = fleet.kubernetes.pools[pool.at()];
            if !urgent[cluster.at()] && !self.needs.workloads[placement.at()].unserved {
                self.raise(pool, self.needs.pools[pool.at()].with_standby);
            }
            self.watch_progress(pool);
            self.status[pool.at()] = self.lower(pool);
        }
        for ((state, wanted), supply) in self.states.iter_mut().zip(&self.wanted).zip(&cx.pods.supply) {
            if *wanted != supply.wanted {
                state.changed = Some(cx.q.now);
            }
            state.established = state.established.min(wanted.unwrap_or(supply.observed.replicas));
        }
    }

    pub(super) fn finish(self) -> Sizing {
        let wanted = self.wanted.iter().enumerate();
        let replicas = wanted.filter_map(|(pool, count)| Some(Replicas { pool: pool.into(), count: (*count)? }));
        let reports = self.needs.pools.iter().zip(self.status).map(|(need, status)| PoolReport {
            serving: need.serving,
            incoming: need.planned - need.serving,
            standby: need.with_standby - need.planned,
            status,
        });
        Sizing { replicas: replicas.collect(), states: self.states, reports: reports.collect() }
    }

    fn supply(&self, pool: PoolIx) -> &'a Supply {
        &self.cx.pods.supply[pool.at()]
    }

    /// Raises the pool to `count`, as far as its cluster has capacity left.
    fn raise(&mut self, pool: PoolIx, count: u32) {
        let supply = self.supply(pool);
        let before = self.wanted[pool.at()].unwrap_or(0);
        let cluster = self.cx.q.fleet.kubernetes.pools[pool.at()].cluster.at();
        if self.reclaimed[pool.at()] {
            return;
        }
        let assigned = before.max(supply.claimed);
        // Each replica of a label selector is one pod of every matching workload.
        let workloads = supply.observed.workloads();
        let granted_to_itself = (assigned - supply.claimed).saturating_mul(workloads);
        let granted_to_others = self.granted[cluster].saturating_sub(granted_to_itself).div_ceil(workloads);
        // Neither limit takes away replicas that the pool has been assigned already.
        let own_max = supply.own_max.max(assigned);
        let cluster_max = supply.cluster_max.saturating_sub(granted_to_others).max(assigned);
        let count = count.min(own_max);
        let fits = count.min(cluster_max);
        let added = fits.saturating_sub(assigned).saturating_mul(workloads);
        self.granted[cluster] = self.granted[cluster].saturating_add(added);
        let reclaimed = self.reclaim(pool, (count - fits).saturating_mul(workloads)) / workloads;
        self.wanted[pool.at()] = Some((fits + reclaimed).max(before));
    }

    /// For an unserved workload, takes up to `missing` replicas that carry no load from less important ones.
    fn reclaim(&mut self, pool: PoolIx, missing: u32) -> u32 {
        let fleet = self.cx.q.fleet;
        let mut left = missing;
        let is_unserved = self.needs.workloads[fleet.kubernetes.pools[pool.at()].placement.at()].unserved;
        if missing == 0 || !is_unserved || !self.cx.safety_on {
            return 0;
        }
        for other in self.cx.lower_priorities(pool) {
            let need = self.needs.pools[other.at()];
            let wanted = self.wanted[other.at()].unwrap_or(0);
            let floor = need.serving.max(self.cx.reclaim_floor(other));
            let spare = if self.has_unusable_pods(other) { 0 } else { wanted.saturating_sub(floor) };
            let taken = left.min(spare);
            // The agent lowers nothing until the plan has taken over another's count.
            if taken > 0 && !need.short && !self.supply(other).observed.externally_scaled {
                self.wanted[other.at()] = Some(wanted - taken);
                self.reclaimed[other.at()] = true;
                left -= taken;
            }
        }
        missing - left
    }

    /// Abandons a scale-up whose pods do not become ready, so that the next plan looks elsewhere.
    fn watch_progress(&mut self, pool: PoolIx) {
        let fleet = self.cx.q.fleet;
        let now = self.cx.q.now;
        let supply = self.supply(pool);
        let wanted = self.wanted[pool.at()].unwrap_or(0);
        let ready = supply.observed.ready;
        let state = &mut self.states[pool.at()];
        if ready >= wanted || state.stalled.is_some() {
            state.progress = None;
            return;
        }
        // The timeout starts again whenever more pods are ready than ever before in this scale-up.
        let since = match state.progress {
            Some((since, most_ready)) if ready <= most_ready => since,
            Some(_) | None => {
                state.progress = Some((now, ready));
                now
            }
        };
        let timeout = fleet.placement_of(pool).ready_timeout;
        // While load is unserved there is no time to wait for an image that is known to be broken.
        let unserved = self.needs.workloads[fleet.kubernetes.pools[pool.at()].placement.at()].unserved;
        let broken = unserved && ready == 0 && supply.observed.has(ProblemKind::NotStarting);
        if broken || now >= since + timeout {
            let retry_at = now + timeout + timeout;
            state.stalled = Some((retry_at, wanted));
            state.progress = None;
        }
    }

    /// Whether pods on a forbidden node are missing from the pool's ready ones. They are ready to Kubernetes, so a lower
    /// count could remove the permitted pods in their place.
    fn has_unusable_pods(&self, pool: PoolIx) -> bool {
        let observed = &self.supply(pool).observed;
        observed.has(ProblemKind::Forbidden) && self.wanted[pool.at()] > Some(observed.ready)
    }

    /// Removes one step of the pool's surplus unless something blocks it.
    fn lower(&mut self, pool: PoolIx) -> PoolStatus {
        let fleet = self.cx.q.fleet;
        let now = self.cx.q.now;
        let supply = self.supply(pool);
        let placement = fleet.placement_of(pool);
        let need = self.needs.pools[pool.at()];
        let workload = self.needs.workloads[fleet.kubernetes.pools[pool.at()].placement.at()];
        let minimum = placement.min_replicas.max(supply.observed.kept_replicas);
        let needed = need.with_standby.max(placement.min_replicas).max(self.cover_for_siblings(pool));
        let floor = needed.max(minimum);
        let since = self.states[pool.at()].surplus_since.take().unwrap_or(now);
        if supply.observed.externally_scaled && !need.short {
            // Surplus pods that someone else has removed are not started again.
            let remaining = supply.observed.scaled_count().max(needed);
            self.wanted[pool.at()] = self.wanted[pool.at()].min(Some(remaining));
        }
        let wanted = self.wanted[pool.at()].unwrap_or(0);
        if floor > 0 && self.has_unusable_pods(pool) {
            return if supply.stalled { PoolStatus::Stalled } else { PoolStatus::Starting };
        }
        if supply.stalled && wanted > supply.observed.ready {
            // Remove only pods that never became ready, and keep even those while nothing else can take the load.
            let has_no_alternative = need.short || (workload.unserved && workload.out_of_capacity);
            if !has_no_alternative && self.cx.safety_on && !supply.observed.externally_scaled {
                self.wanted[pool.at()] = Some(floor.max(self.states[pool.at()].established).min(wanted));
            }
            return PoolStatus::Stalled;
        }
        if wanted <= floor || need.short {
            return if wanted > supply.observed.ready {
                PoolStatus::Starting
            } else if supply.stalled {
                PoolStatus::Stalled
            } else if wanted > need.with_standby.max(minimum) && !need.short {
                PoolStatus::AwaitingMove
            } else {
                PoolStatus::Steady
            };
        }
        let callers = self.traffic_pools(pool);
        if let Some(status) = self.surplus_blocker(pool, &callers) {
            return status;
        }
        if supply.observed.externally_scaled {
            // The wait starts once the agent has seen that the plan has this count.
            return PoolStatus::ScalingDown;
        }
        self.states[pool.at()].surplus_since = Some(since);
        let due = since + placement.scale_down_after;
        let pods = &self.cx.q.view.pods;
        let is_draining = |pool: &PoolIx| !self.carries(*pool) && self.is_used(*pool, &pods.in_flight);
        let has_open_requests = callers.iter().any(is_draining) && now < due + STREAM_GRACE;
        if !placement.is_worker() && (has_open_requests || !pods.plan_acknowledged) {
            return PoolStatus::AwaitingDrain;
        }
        let settled = self.states[pool.at()].changed.is_none_or(|at| now >= at + fleet.rules.settle);
        // The Service may also select pods of another workload, such as a canary. They are ready, but not the pool's.
        let own_ready = supply.observed.ready.min(supply.observed.running);
        let applied = match supply.observed.autoscaler_min {
            Some(floor) => floor <= wanted.max(1),
            None => supply.observed.replicas.max(own_ready) <= wanted,
        };
        if now < due || !settled || !applied {
            return PoolStatus::ScalingDown;
        }
        // Kubernetes does not consult disruption budgets when replicas fall. It removes unready pods first.
        let budget = if placement.scaled_by == Scaler::Tidegate { supply.observed.disruptions_allowed } else { None };
        let unready = wanted.saturating_sub(own_ready);
        let allowed = budget.map_or(u32::MAX, |disruptions| disruptions.saturating_add(unready));
        let step = (wanted / 4).max(STEP_MIN).min(allowed).min(wanted - floor);
        self.wanted[pool.at()] = Some(wanted - step);
        if step == 0 { PoolStatus::AwaitingBudget } else { PoolStatus::ScalingDown }
    }

    /// The pools whose traffic the pods of `pool` serve: itself or, for a follower, its leaders' that are in use.
    fn traffic_pools(&self, pool: PoolIx) -> Vec<PoolIx> {
        let fleet = self.cx.q.fleet;
        if !fleet.placement_of(pool).is_follower() {
            return vec![pool];
        }
        let is_in_use = |leader: &PoolIx| {
            let supply = self.supply(*leader);
            supply.claimed > 0 || supply.observed.running > 0 || self.carries(*leader)
        };
        leader_pools(fleet, pool).into_iter().map(|leader| leader.pool).filter(is_in_use).collect()
    }

    /// The reason the surplus of `pool` must be kept, if any. Whatever would keep the surplus of one of its `callers`
    /// does so. The wait for the first step restarts afterwards.
    fn surplus_blocker(&mut self, pool: PoolIx, callers: &[PoolIx]) -> Option<PoolStatus> {
        if steps_paused(self.cx).is_some() || !self.cx.safety_on {
            return Some(PoolStatus::Paused);
        }
        for caller in callers.iter().copied() {
            // A leader that is down or unobserved keeps its replicas, and could not recover without its followers.
            let is_lost = matches!(self.supply(caller).fixed, Some(PoolStatus::Down | PoolStatus::Unreachable));
            if caller != pool && is_lost {
                return Some(PoolStatus::AwaitingMove);
            }
            if let Some(status) = self.traffic_blocker(caller) {
                return Some(status);
            }
            if !self.gets_requests(caller) {
                return Some(PoolStatus::AwaitingDemand);
            }
        }
        None
    }

    /// Whether proxies send requests to the workload, in any region. If they send none, its users may reach it by
    /// another way, and Tidegate has no measure of the pods that they need.
    fn gets_requests(&mut self, pool: PoolIx) -> bool {
        let q = self.cx.q;
        let placement = q.fleet.placement_of(pool);
        // A worker is sized by its `replicas`, and a cell without client groups by what the other cells want.
        if placement.per_pod().is_none() || self.cx.groups == 0 {
            return true;
        }
        let state = &mut self.states[pool.at()];
        let receives = |class: &ClassIx| q.view.pods.receiving.binary_search_by_key(class, |(c, _)| *c).is_ok();
        if placement.classes.iter().any(receives) {
            state.requests_seen = Some(q.now);
        }
        // Light traffic has gaps. A single request must still not outlast the wait before the first step down.
        let longest_gap = Millis(placement.scale_down_after.0 / 2);
        state.requests_seen.is_some_and(|at| q.now <= at + longest_gap)
    }

    /// The pods that the pool's region needs, and that its other clusters do not have ready.
    fn cover_for_siblings(&self, pool: PoolIx) -> u32 {
        let fleet = self.cx.q.fleet;
        let placement = fleet.placement_of(pool);
        let region = fleet.cluster_of(pool).region;
        let pools = fleet.pools_of(fleet.kubernetes.pools[pool.at()].placement);
        let pools = pools.filter(|other| placement.per_pod().is_some() && fleet.cluster_of(*other).region == region);
        let needed = pools.clone().map(|other| self.needs.pools[other.at()].with_standby).fold(0, u32::saturating_add);
        let ready = pools.filter(|other| *other != pool && self.supply(*other).observed.fresh).map(|other| {
            let exact = if placement.scaled_by == Scaler::Tidegate { self.wanted[other.at()] } else { None };
            self.supply(other).ready.min(exact.unwrap_or(u32::MAX))
        });
        ready.fold(needed, u32::saturating_sub)
    }

    /// The reason that the pool's traffic, or a worker's move, gives for keeping a surplus.
    fn traffic_blocker(&self, pool: PoolIx) -> Option<PoolStatus> {
        let placement = self.cx.q.fleet.placement_of(pool);
        let moving = self.needs.workloads[self.cx.q.fleet.kubernetes.pools[pool.at()].placement.at()].moving;
        // A real drain of the same cluster still empties it.
        let mut drains = drains_of_pool(self.cx, pool).peekable();
        if drains.peek().is_some() && drains.all(|drain| drain.drill) {
            return Some(PoolStatus::KeptForDrill);
        }
        // A finding that clients cannot reach the region is too weak a reason to remove pods.
        let region = self.cx.q.fleet.cluster_of(pool).region;
        let mut splits = placement.classes.iter().flat_map(|class| self.cx.splits_of(*class));
        if moving || splits.any(|split| self.cx.failed_path(split, region).is_some()) {
            return Some(PoolStatus::AwaitingMove);
        }
        let WorkloadRole::Server { standby, .. } = placement.role else { return None };
        let drained = self.cx.location_of(self.cx.backends.of_class(placement.classes[0]), region).drain.is_some();
        let is_sized_by_demand = self.carries(pool) || (standby > Bps::ZERO && !drained);
        if is_sized_by_demand && !self.demand_is_known(&placement.classes) {
            return Some(PoolStatus::AwaitingDemand);
        }
        let still_gets_requests = !self.carries(pool) && self.is_used(pool, &self.cx.q.view.pods.receiving);
        still_gets_requests.then_some(PoolStatus::AwaitingDrain)
    }

    /// Whether every client group that may have demand for these classes reports its load. The controller counts
    /// a group that is dead, silent and withdrawn as reporting none.
    fn demand_is_known(&self, classes: &[ClassIx]) -> bool {
        let q = self.cx.q;
        let pods = &self.cx.q.view.pods;
        let is_estimated = |class: &ClassIx| {
            let start = q.demand.partition_point(|entry| entry.class < *class);
            q.demand[start..].iter().take_while(|entry| entry.class == *class).any(|entry| entry.is_estimate)
        };
        if classes.iter().any(is_estimated) {
            return false;
        }
        let routed = |&(class, group): &(ClassIx, GroupIx)| {
            let split = q.state.plan.as_ref().and_then(|plan| plan.split(class, group));
            split.is_some_and(|s| matches!(s.serving, Serving::Routed { .. }))
        };
        let groups = || (0..self.cx.groups).map(GroupIx::from);
        let splits = || classes.iter().flat_map(|class| groups().map(|group| (*class, group))).filter(routed);
        let measured = |group: GroupIx| pods.measured_groups.contains(&group);
        let unused = |class, group| q.fleet.demand(class, group).0 == 0 && !pods.silent_groups.contains(&group);
        splits().any(|(_, group)| measured(group))
            && splits().all(|(class, group)| measured(group) || unused(class, group))
    }

    /// Whether a forbidden pool has replicas that the planner did not ask for, and may remove.
    fn has_removable_strays(&self, pool: PoolIx) -> bool {
        let q = self.cx.q;
        let placement = q.fleet.placement_of(pool);
        let observed = &self.supply(pool).observed;
        // The count of a workload with volumes follows its volume order, or stays its owner's.
        let has_volumes = placement.volumes.is_some() || observed.has_volume_claims;
        let owns_count = placement.scaled_by != Scaler::Nobody && !has_volumes;
        // After a restore, the country may turn out to be permitted.
        let is_withheld = q.mask.withholds_pool(q.fleet, pool);
        owns_count && !is_withheld && observed.fresh && observed.replicas > 0
    }

    /// Empties a pool that residency forbids (I6). The planner's own pods may first finish their requests. Those that
    /// someone else has started get none, so they go at once.
    fn evict(&mut self, pool: PoolIx) {
        let q = self.cx.q;
        let observed = &self.supply(pool).observed;
        let since = self.states[pool.at()].surplus_since.unwrap_or(q.now);
        let used = self.is_used(pool, &q.view.pods.receiving) || self.is_used(pool, &q.view.pods.in_flight);
        let drained = q.view.pods.plan_acknowledged && !used && q.now >= since + q.fleet.rules.settle;
        let worker = q.fleet.placement_of(pool).is_worker();
        // KEDA stays paused only while the plan asks for zero replicas, so its entry is never dropped.
        let keda = q.fleet.placement_of(pool).scaled_by == Scaler::Keda;
        let has_strays = self.has_removable_strays(pool);
        let wanted = &mut self.wanted[pool.at()];
        match *wanted {
            Some(0) if !keda && observed.fresh && observed.replicas == 0 && observed.running == 0 => *wanted = None,
            Some(_) if worker || drained || q.now >= since + FORBIDDEN_GRACE => *wanted = Some(0),
            None if has_strays => *wanted = Some(0),
            Some(_) | None => {}
        }
        let surplus_since = wanted.is_some_and(|count| count > 0).then_some(since);
        self.states[pool.at()] = PoolState { surplus_since, progress: None, stalled: None, ..self.states[pool.at()] };
    }

    /// Whether the current plan sends the workload's requests to the pool's region.
    fn carries(&self, pool: PoolIx) -> bool {
        let fleet = self.cx.q.fleet;
        let placement = fleet.kubernetes.pools[pool.at()].placement;
        let region = fleet.cluster_of(pool).region;
        self.cx.pods.carrying[self.cx.pod_cell(placement, region)]
    }

    /// Whether `reported` names the pool's region for one of its classes.
    fn is_used(&self, pool: PoolIx, reported: &[(ClassIx, RegionIx)]) -> bool {
        let placement = self.cx.q.fleet.placement_of(pool);
        let region = self.cx.q.fleet.cluster_of(pool).region;
        !placement.is_worker() && placement.classes.iter().any(|c| reported.binary_search(&(*c, region)).is_ok())
    }
}
