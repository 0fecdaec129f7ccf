//! The planning context of one cycle, built once as dense tables.
//!
//! It holds feasibility (permitted set, policy, endpoints, the client group's jurisdiction), the status of every
//! location, and the order of preference. It places no load, and cost never affects feasibility (I7).
//!
//! A *split* is the traffic of one class from one client group. A *backend* is the set of endpoints that serves a
//! class: those of its service, or of its placement. A *location* is one backend in one region.

pub(crate) mod carbon;
mod conflicts;
pub(crate) mod followers;
mod missing_followers;
pub(crate) mod pauses;
pub(crate) mod pods;
pub(crate) mod previous;
mod single_cluster;
mod split_view;
pub(crate) mod supply;
mod tables;
mod unswept;
mod volumes;

use crate::health::HealthAssessment;
pub(crate) use crate::health::actions::{Action, LocationStatus};
use carbon::{CarbonRank, ceiling_of, dead_band};
use pods::{Assume, Load, Pods};
pub(crate) use split_view::SplitView;
use std::borrow::Cow;
use std::cell::OnceCell;
use std::collections::{BTreeMap, BTreeSet};
pub(crate) use tables::demand_table;
use tables::permission_bits;
use tidegate_domain::{
    Backends, ClassIx, ClassSplit, CostDecision, CycleInput, EndpointIx, Fleet, GroupIx, Health, Millis, Mono,
    MoveKind, Observations, PassiveFailure, PathFailure, PlannedDemand, PlannerState, PolicyMask, RegionIx, ServiceIx,
    Wall,
};

/// One backend in one region.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Location {
    pub(crate) status: LocationStatus,
    /// The number of its endpoints, and of those that are not Down.
    pub(crate) total: u32,
    pub(crate) living: u32,
    /// The id of the drain that covers it, if any.
    pub(crate) drain: Option<u64>,
    /// Its first endpoint, if it has any.
    pub(crate) first: EndpointIx,
    /// It was also Down in the previous evaluation.
    pub(crate) was_down: bool,
    /// Degraded, and selected to be drained in steps.
    pub(crate) gray: bool,
    /// Gray, and most of its requests fail. No freeze window or paused ramp holds those steps.
    pub(crate) fails_requests: bool,
    /// Its provider's API is impaired, so only safety moves change its share.
    pub(crate) frozen: bool,
    /// Endpoints that are still Down but respond again and are in their recovery delay.
    pub(crate) recovering: u32,
    /// Endpoints that have not failed, and are Down only because their region or provider is.
    pub(crate) spared: u32,
    /// Endpoints that are drained or have an eviction notice. They count as Down regardless of probes.
    pub(crate) evicted: u32,
    /// At least one evicted endpoint is still alive.
    pub(crate) evicted_alive: bool,
    /// All its endpoints are pools whose pods have not started or not been probed yet. The planner may choose it, but
    /// its pods may not be able to take any load yet. Also set while it has no traffic and a follower has no ready pod.
    pub(crate) starting: bool,
    /// The state of its pods is unknown, or they are pinned: no economic move changes it, and only safety moves fill it.
    pub(crate) pods_held: bool,
}

impl Location {
    /// A location without endpoints.
    const EMPTY: Self = Self {
        status: LocationStatus::Empty,
        total: 0,
        living: 0,
        drain: None,
        first: EndpointIx(0),
        was_down: true,
        recovering: 0,
        spared: 0,
        evicted: 0,
        evicted_alive: false,
        starting: false,
        pods_held: false,
        gray: false,
        fails_requests: false,
        frozen: false,
    };
}

/// How a split is planned.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum SplitMode {
    /// Planned by weights.
    Open,
    /// Every permitted region is down or only just recovering, so the earlier weights stay.
    AllDown,
    /// The group is in a jurisdiction that the class does not permit.
    WrongJurisdiction,
    /// No permitted region has an endpoint.
    NoRegion,
}

/// Permission bit: the configuration permits the region.
const CONFIG: u8 = 8;
/// Permission bits: policy allows a safety, voluntary or economic move there.
const ANY_MOVE: u8 = 7;

fn bit(kind: MoveKind) -> u8 {
    match kind {
        MoveKind::Safety => 1,
        MoveKind::Voluntary => 2,
        MoveKind::Economic => 4,
    }
}

/// The inputs of one planner run.
#[derive(Debug, Clone, Copy)]
pub(crate) struct PlanQuery<'a> {
    pub(crate) fleet: &'a Fleet,
    pub(crate) mask: &'a PolicyMask,
    pub(crate) state: &'a PlannerState,
    pub(crate) view: &'a Observations,
    pub(crate) health: &'a HealthAssessment,
    pub(crate) now: Mono,
    pub(crate) assume: Assume,
    /// The demand of the groups between which clients have moved. It replaces their own.
    pub(crate) demand: &'a [PlannedDemand],
}

/// The demand that the active plan has moved between groups.
pub(crate) fn active_demand(state: &PlannerState) -> &[PlannedDemand] {
    state.plan.as_ref().map(|plan| plan.dns.demand.as_slice()).unwrap_or_default()
}

impl<'a> PlanQuery<'a> {
    pub(crate) fn new(input: &'a CycleInput, health: &'a HealthAssessment, assume: Assume) -> Self {
        let CycleInput { fleet, mask, state, view, now } = input;
        Self { fleet, mask, state, view, health, now: *now, assume, demand: active_demand(state) }
    }
}

/// The objects that a split belongs to.
#[derive(Debug, Clone, Copy)]
struct SplitKey {
    class: ClassIx,
    group: GroupIx,
    service: ServiceIx,
    backend: u32,
}

/// A split that is recovering from all-down.
#[derive(Debug, Clone, Copy)]
pub(crate) struct ResumingSplit {
    pub(crate) split: usize,
    /// The latest time until which it may keep its earlier weights.
    pub(crate) until: Mono,
}

/// Dense tables over one fleet revision; splits are numbered class × groups + group.
#[derive(Debug)]
pub(crate) struct PlanningContext<'a> {
    pub(crate) q: PlanQuery<'a>,
    pub(crate) regions: usize,
    pub(crate) groups: usize,
    pub(crate) backends: Backends,
    pub(crate) pods: Pods,
    /// Backend × region.
    locations: Vec<Location>,
    /// Backend × region: when an operator last restored it. Empty if there are no restores.
    restored: Vec<Option<Wall>>,
    /// Backend × region: since when an endpoint there has served without interruption. Computed only during recovery.
    serves_since: OnceCell<Vec<Option<Mono>>>,
    /// Every endpoint, sorted by service, region and index. Computed only if a location is Degraded.
    endpoints_by_service: OnceCell<Vec<(ServiceIx, RegionIx, EndpointIx)>>,
    /// Per region: it or its provider is Down.
    down_regions: Vec<bool>,
    /// By split. Precomputed because a cycle looks these up millions of times.
    split_keys: Vec<SplitKey>,
    /// Class × region: permission bits from the configuration and policy.
    permissions: Vec<u8>,
    /// Split × region: alive, but unreachable from the group's side. Empty if no path has failed.
    cut: Vec<bool>,
    /// `locations` as seen by a split that cannot reach them.
    cut_locations: Vec<Location>,
    /// By backend and region: the locations that are planned as empty, because another cluster has the local data.
    pub(crate) hidden_locations: BTreeMap<(usize, RegionIx), Location>,
    /// Per split, in milli-rps.
    pub(crate) demand: Vec<u64>,
    /// Per group: all regions that may have endpoints, sorted by ring, cost and index.
    pub(crate) order: Vec<Vec<RegionIx>>,
    /// Like `order`, but by ring and current prices. Empty if no class is cost-managed.
    priced: Vec<Vec<RegionIx>>,
    /// By carbon ceiling and group: the regions by ring, carbon rank and current prices. Empty without intensities.
    by_carbon: BTreeMap<(u64, GroupIx), Vec<RegionIx>>,
    /// Per region: an instance there has an eviction notice.
    pub(crate) evicting: Vec<bool>,
    /// Group × region.
    rings: Vec<u16>,
    /// Per region: capacity × safe utilisation, or this cell's quota.
    pub(crate) limit: Vec<Load>,
    /// Splits in planning order: by priority, then fewest usable regions, then index.
    pub(crate) sequence: Vec<usize>,
    /// Per split: the number of usable regions, which is the second key of `sequence`.
    pub(crate) width: Vec<u16>,
    pub(crate) mode: Vec<SplitMode>,
    /// Services under a mass-failure hold, whose Down verdicts are not acted on.
    pub(crate) held_services: BTreeSet<ServiceIx>,
    /// Safety moves are allowed.
    pub(crate) safety_on: bool,
    /// Regions that may be filled only by a ramp.
    pub(crate) returning: Vec<bool>,
    /// Backend × region: the active plan has weight there. Empty if no region is returning.
    carries: Vec<bool>,
    /// Splits that are recovering from all-down, sorted by split.
    pub(crate) resuming: Vec<ResumingSplit>,
    /// Services with recovering endpoints.
    recovering: BTreeSet<ServiceIx>,
    /// No endpoint is Down.
    pub(crate) all_up: bool,
    /// Some location is Down and was also Down in the previous evaluation.
    any_still_down: bool,
    /// Some location is Down, Unknown, drained or frozen.
    pub(crate) any_unavailable: bool,
    /// Some location is Degraded.
    pub(crate) any_slow: bool,
    /// Some location is frozen.
    pub(crate) any_frozen: bool,
    /// Services for which a whole location is recovering.
    recovering_locations: BTreeSet<ServiceIx>,
    /// Per region: an endpoint there is recovering.
    recovering_regions: Vec<bool>,
}

impl<'a> PlanningContext<'a> {
    pub(crate) fn build(q: PlanQuery<'a>) -> Self {
        let fleet = q.fleet;
        let regions = fleet.regions.len();
        let groups = fleet.groups.len();
        let mut returning = vec![false; regions];
        for r in &q.state.returning {
            returning[r.at()] = true;
        }
        let backends = Backends::of(fleet);
        let key = |c: usize, group: usize| SplitKey {
            class: c.into(),
            group: group.into(),
            service: fleet.classes[c].service,
            backend: backends.of_class(c.into()) as u32,
        };
        let mut context = Self {
            q,
            regions,
            groups,
            locations: Vec::new(),
            restored: Vec::new(),
            serves_since: OnceCell::new(),
            endpoints_by_service: OnceCell::new(),
            down_regions: tables::down_regions(&q),
            split_keys: (0..fleet.classes.len()).flat_map(|c| (0..groups).map(move |group| key(c, group))).collect(),
            backends,
            pods: Pods::default(),
            permissions: permission_bits(fleet, q.mask),
            cut: Vec::new(),
            cut_locations: Vec::new(),
            hidden_locations: BTreeMap::new(),
            demand: demand_table(fleet, q.view, q.demand),
            order: Vec::new(),
            priced: Vec::new(),
            by_carbon: BTreeMap::new(),
            evicting: vec![false; regions],
            rings: Vec::new(),
            limit: (0..regions).map(|r| q.view.limit(fleet, r.into()) * 10_000).collect(),
            sequence: Vec::new(),
            width: Vec::new(),
            mode: Vec::new(),
            held_services: q.health.held_services.iter().copied().collect(),
            safety_on: q.view.intents.automation.safety.is_on(q.view.wall),
            returning,
            carries: Vec::new(),
            resuming: Vec::new(),
            recovering: BTreeSet::new(),
            all_up: true,
            any_still_down: false,
            any_unavailable: false,
            any_slow: false,
            any_frozen: false,
            recovering_locations: BTreeSet::new(),
            recovering_regions: vec![false; regions],
        };
        context.build_carries();
        context.build_order();
        context.build_carbon_order();
        context.build_pod_tables();
        context.build_locations();
        context.apply_intents();
        context.mark_frozen();
        context.mark_gray();
        context.mark_unreachable();
        context.confine_to_one_cluster();
        context.set_split_modes();
        context
    }

    pub(crate) fn all_regions(&self) -> impl Iterator<Item = RegionIx> + Clone + use<> {
        (0..self.regions).map(RegionIx::from)
    }
    /// The split as it is in the active plan.
    pub(crate) fn active_split(&self, split: usize) -> Option<&'a ClassSplit> {
        self.q.state.plan.as_ref()?.split(self.class_of(split), self.group_of(split))
    }
    /// The regions with weight in the active plan, including those with zero load.
    pub(crate) fn weighted_regions(&self, split: usize) -> impl Iterator<Item = RegionIx> {
        self.active_split(split).into_iter().flat_map(|s| &s.weights).map(|w| w.region)
    }
    /// The splits of a class, one for each client group.
    pub(crate) fn splits_of(&self, class: ClassIx) -> std::ops::Range<usize> {
        class.at() * self.groups..(class.at() + 1) * self.groups
    }

    /// The number of splits.
    pub(crate) fn splits(&self) -> usize {
        self.mode.len()
    }
    #[inline]
    pub(crate) fn class_of(&self, split: usize) -> ClassIx {
        self.split_keys[split].class
    }
    #[inline]
    pub(crate) fn group_of(&self, split: usize) -> GroupIx {
        self.split_keys[split].group
    }
    #[inline]
    pub(crate) fn service_of(&self, split: usize) -> ServiceIx {
        self.split_keys[split].service
    }
    #[inline]
    pub(crate) fn backend_of(&self, split: usize) -> usize {
        self.split_keys[split].backend as usize
    }
    pub(crate) fn priority(&self, split: usize) -> u8 {
        self.q.fleet.classes[self.class_of(split).at()].priority
    }
    #[inline]
    pub(crate) fn location(&self, split: usize, region: RegionIx) -> &Location {
        let at = self.backend_of(split) * self.regions + region.at();
        if self.is_cut(split, region) { &self.cut_locations[at] } else { &self.locations[at] }
    }
    /// Whether the region is alive but unreachable for the split's clients.
    #[inline]
    pub(crate) fn is_cut(&self, split: usize, region: RegionIx) -> bool {
        self.cut.get(split * self.regions + region.at()).copied().unwrap_or(false)
    }
    /// The finding that the split's clients cannot reach the region, whether or not they can go elsewhere.
    pub(crate) fn failed_path(&self, split: usize, region: RegionIx) -> Option<&'a PathFailure> {
        PathFailure::blocking(&self.q.health.paths, self.group_of(split), self.service_of(split), region)
    }
    /// The service's passive health check failures, sorted by region.
    pub(crate) fn passive_failures(&self, service: ServiceIx) -> &'a [PassiveFailure] {
        let all = self.q.health.passive_failures.as_slice();
        let start = all.partition_point(|failure| failure.service < service);
        let end = all.partition_point(|failure| failure.service <= service);
        &all[start..end]
    }
    /// The service's endpoints in a region, in index order.
    pub(crate) fn endpoints_in(&self, service: ServiceIx, region: RegionIx) -> impl Iterator<Item = EndpointIx> {
        let all = self.endpoints_by_service.get_or_init(|| {
            let endpoints = self.q.fleet.endpoints.iter().enumerate();
            let mut all: Vec<_> = endpoints.map(|(i, e)| (e.service, e.region, EndpointIx::from(i))).collect();
            all.sort_unstable();
            all
        });
        let start = all.partition_point(|(s, r, _)| (*s, *r) < (service, region));
        let end = all.partition_point(|(s, r, _)| (*s, *r) <= (service, region));
        all[start..end].iter().map(|(_, _, endpoint)| *endpoint)
    }
    /// Whether the active plan sends the split's requests where they are known to fail, or may no longer go. A region
    /// that is merely Unknown does not count.
    pub(crate) fn is_stranded(&self, split: usize) -> bool {
        self.weighted_regions(split).any(|r| {
            if r.at() >= self.regions || !self.is_candidate(split, r) || self.failed_path(split, r).is_some() {
                return true;
            }
            let location = self.location(split, r);
            location.drain.is_some() || matches!(location.status, LocationStatus::Down | LocationStatus::Held)
        })
    }
    #[inline]
    pub(crate) fn location_of(&self, backend: usize, region: RegionIx) -> &Location {
        &self.locations[backend * self.regions + region.at()]
    }
    #[inline]
    pub(crate) fn ring(&self, group: GroupIx, region: RegionIx) -> u16 {
        self.rings[group.at() * self.regions + region.at()]
    }
    /// When an operator last restored the location.
    pub(crate) fn restored(&self, split: usize, region: RegionIx) -> Option<Wall> {
        self.restored.get(self.backend_of(split) * self.regions + region.at()).copied().flatten()
    }
    /// Regions in the split's order of preference.
    #[inline]
    pub(crate) fn ranked(&self, split: usize) -> &[RegionIx] {
        &self.order[self.group_of(split).at()]
    }
    /// Like [`Self::ranked`], but a class with a carbon ceiling orders each ring by carbon rank and current prices.
    pub(crate) fn ranked_by_carbon(&self, split: usize) -> &[RegionIx] {
        self.carbon_order(split).unwrap_or_else(|| self.ranked(split))
    }
    /// The order of a failover for volumes, and for load that must displace other load. List prices alone do not
    /// change it.
    pub(crate) fn displacement_order(&self, split: usize) -> &[RegionIx] {
        if self.q.view.cost.has_price_feed {
            return self.fill_order(split, MoveKind::Safety);
        }
        self.ranked_by_carbon(split)
    }
    fn carbon_order(&self, split: usize) -> Option<&[RegionIx]> {
        let ceiling = ceiling_of(self.q.fleet, self.class_of(split))?;
        self.by_carbon.get(&(ceiling, self.group_of(split))).map(Vec::as_slice)
    }
    pub(crate) fn carbon_rank(&self, split: usize, region: RegionIx) -> CarbonRank {
        let ceiling = ceiling_of(self.q.fleet, self.class_of(split));
        CarbonRank::of(&self.q.view.cost.intensities, ceiling, region)
    }
    /// The order in which this kind of move fills regions. Within a ring, forced moves of a cost-managed class prefer
    /// those within its carbon ceiling, and then the currently cheapest ones.
    pub(crate) fn fill_order(&self, split: usize, kind: MoveKind) -> &[RegionIx] {
        if kind != MoveKind::Economic
            && let Some(by_carbon) = self.carbon_order(split)
        {
            return by_carbon;
        }
        if kind != MoveKind::Economic
            && let Some(by_price) = self.priced.get(self.group_of(split).at())
            && self.is_cost_managed(split)
        {
            return by_price;
        }
        self.ranked(split)
    }
    /// The order of a failover, except that a region that `has_pods` may be slightly above the carbon ceiling. A grid
    /// that hovers around the ceiling would otherwise move the standby with every reading.
    pub(crate) fn standby_order(&self, split: usize, has_pods: impl Fn(RegionIx) -> bool) -> Cow<'_, [RegionIx]> {
        let intensities = &self.q.view.cost.intensities;
        let Some(ceiling) = ceiling_of(self.q.fleet, self.class_of(split)).filter(|_| !intensities.is_empty()) else {
            return Cow::Borrowed(self.fill_order(split, MoveKind::Safety));
        };
        let group = self.group_of(split);
        let mut order = self.priced.get(group.at()).unwrap_or(&self.order[group.at()]).clone();
        order.sort_by_cached_key(|region| {
            let limit = if has_pods(*region) { ceiling.saturating_add(dead_band(ceiling)) } else { ceiling };
            (self.ring(group, *region), CarbonRank::of(intensities, Some(limit), *region))
        });
        Cow::Owned(order)
    }
    pub(crate) fn is_cost_managed(&self, split: usize) -> bool {
        self.q.fleet.is_cost_managed(self.class_of(split))
    }
    /// The split's cost decision, if it is still fresh.
    pub(crate) fn cost_decision(&self, split: usize) -> Option<&'a CostDecision> {
        let view = self.q.view;
        view.cost.decision(self.class_of(split), self.group_of(split)).filter(|r| r.until > view.wall)
    }
    /// Permitted by the configuration, ignoring policy.
    #[inline]
    pub(crate) fn configured(&self, split: usize, region: RegionIx) -> bool {
        self.permissions[self.class_of(split).at() * self.regions + region.at()] & CONFIG != 0
    }
    /// Permitted by the configuration and by policy for this kind of move.
    #[inline]
    pub(crate) fn may(&self, split: usize, region: RegionIx, kind: MoveKind) -> bool {
        self.class_may(self.class_of(split), region, kind)
    }
    /// Like [`Self::may`], by class. A cell without client groups has no splits.
    #[inline]
    pub(crate) fn class_may(&self, class: ClassIx, region: RegionIx, kind: MoveKind) -> bool {
        let bits = self.permissions[class.at() * self.regions + region.at()];
        bits & CONFIG != 0 && bits & bit(kind) != 0
    }
    /// Whether the region may have weight: some kind of move is permitted, and the service has an endpoint there.
    #[inline]
    pub(crate) fn is_candidate(&self, split: usize, region: RegionIx) -> bool {
        let bits = self.permissions[self.class_of(split).at() * self.regions + region.at()];
        bits & CONFIG != 0 && bits & ANY_MOVE != 0 && self.location(split, region).status != LocationStatus::Empty
    }
    /// The load that the split's backend may put on a region: the region's limit, less the share of its endpoints that is
    /// down, and no more than its pods can take. With `goal`, every obtainable pod counts, not only the ready ones.
    #[inline]
    pub(crate) fn backend_limit(&self, split: usize, region: RegionIx, goal: bool) -> Load {
        let backend = self.backend_of(split);
        self.living_limit(backend, region).min(self.pod_limit(backend, region, goal))
    }
    /// The region's limit, less the share of the backend's endpoints that is down.
    #[inline]
    pub(crate) fn living_limit(&self, backend: usize, region: RegionIx) -> Load {
        let all = self.limit[region.at()];
        let Location { living, total, .. } = *self.location_of(backend, region);
        if living >= total { all } else { all * Load::from(living) / Load::from(total.max(1)) }
    }
    /// How much of a region's limit `load` uses. A backend that has lost half of its endpoints there has lost half of
    /// the capacity behind them, so its load counts twice. A class that fails open to dead endpoints uses none, and
    /// must not make a live one shed.
    #[inline]
    pub(crate) fn usage(&self, backend: usize, region: RegionIx, load: Load) -> Load {
        let is_dead = |location: &Location| {
            location.status == LocationStatus::Down && location.recovering == 0 && !location.evicted_alive
        };
        if !self.all_up && is_dead(self.location_of(backend, region)) {
            return 0;
        }
        self.reduced(backend, region).map_or(load, |(living, total)| load * total / living)
    }
    /// The inverse of [`Self::usage`]: the backend's load that uses this much of the region's limit.
    #[inline]
    pub(crate) fn load_for(&self, backend: usize, region: RegionIx, usage: Load) -> Load {
        self.reduced(backend, region).map_or(usage, |(living, total)| usage * living / total)
    }
    /// The backend's living and total endpoints in a region, if it has lost some but not all. Recovering ones count as
    /// living.
    #[inline]
    fn reduced(&self, backend: usize, region: RegionIx) -> Option<(Load, Load)> {
        if self.all_up {
            return None;
        }
        let Location { living, recovering, total, .. } = *self.location_of(backend, region);
        let remaining = living + recovering;
        (1..total).contains(&remaining).then(|| (Load::from(remaining), Load::from(total)))
    }
    /// The load that the backend may keep in a region. Recovering endpoints count, so that after all-down a region does
    /// not lose load because one endpoint recovers slightly before another.
    pub(crate) fn keeping_limit(&self, backend: usize, region: RegionIx) -> Load {
        let location = self.location_of(backend, region);
        if location.living + location.recovering == 0 {
            0
        } else {
            self.load_for(backend, region, self.limit[region.at()])
        }
    }
    /// Whether the service's verdicts are currently not acted on.
    pub(crate) fn is_held(&self, service: ServiceIx) -> bool {
        !self.safety_on || self.held_services.contains(&service)
    }
    /// How many serving regions the split must keep through voluntary and economic moves.
    pub(crate) fn min_regions(&self, split: usize) -> usize {
        usize::from(self.q.fleet.rules.min_serving_regions).min(usize::from(self.width[split]))
    }
    /// When the class may take its next paced step, if it must still wait.
    pub(crate) fn next_step(&self, split: usize) -> Option<Mono> {
        let moved = self.q.state.moved.get(self.class_of(split).at()).copied().flatten()?;
        let settled = moved + self.q.fleet.rules.settle;
        let must_wait = settled > self.q.now && self.q.assume != Assume::MovesFinished;
        must_wait.then_some(settled)
    }
    /// The most that one paced step moves, in basis points.
    pub(crate) fn step_cap(&self) -> u16 {
        if self.q.assume == Assume::MovesFinished { 10_000 } else { self.q.fleet.rules.share_cap.get() }
    }

    fn build_carries(&mut self) {
        let fleet = self.q.fleet;
        if !self.returning.contains(&true) {
            return;
        }
        self.carries = vec![false; self.backends.count() * self.regions];
        let active_splits = self.q.state.plan.iter().flat_map(|plan| &plan.splits);
        for split in active_splits.filter(|split| split.class.at() < fleet.classes.len()) {
            for weight in split.weights.iter().filter(|weight| weight.region.at() < self.regions) {
                self.carries[self.backends.of_class(split.class) * self.regions + weight.region.at()] = true;
            }
        }
    }
    /// Whether the service has left the region or never used it, so that only a ramp may fill it. Other services may
    /// still be running there.
    pub(crate) fn is_returning(&self, backend: usize, region: RegionIx) -> bool {
        let carries = || self.carries.get(backend * self.regions + region.at()).copied().unwrap_or(false);
        self.returning[region.at()] && !carries()
    }

    /// Applies this cycle's progress. A region that has left `returning` no longer needs a ramp. In a region that is
    /// still returning, a service that already has weight there needs none either. Returns whether anything changed.
    pub(crate) fn update_returning<'r>(&mut self, returning: &[RegionIx], row: impl Fn(usize) -> &'r [u16]) -> bool {
        let mut changed = false;
        for split in 0..self.splits() {
            let backend = self.backend_of(split);
            for (region, share) in row(split).iter().enumerate() {
                if *share > 0 && self.returning[region] {
                    let carries = &mut self.carries[backend * self.regions + region];
                    changed |= !*carries;
                    *carries = true;
                }
            }
        }
        for (region, is_returning) in self.returning.iter_mut().enumerate() {
            if *is_returning && returning.binary_search(&RegionIx::from(region)).is_err() {
                *is_returning = false;
                changed = true;
            }
        }
        changed
    }

    /// The latest time until which a split recovering from all-down keeps its earlier weights, or `None` if it is not
    /// recovering or no further endpoint is on its way back.
    ///
    /// A split counts as recovering if the active plan has weight on a region that is Down now and was Down in the
    /// previous evaluation. A pause or a mass-failure hold can also leave such weight. In those cases the live regions
    /// have been up for so long that the time limit has already passed, and the result is `None`.
    fn resuming_until(&self, split: usize) -> Option<Mono> {
        if !self.any_still_down {
            return None;
        }
        let mut weighted = self.weighted_regions(split).filter(|r| r.at() < self.regions);
        let still_down = |r: RegionIx| {
            let location = self.location(split, r);
            location.status == LocationStatus::Down && location.was_down
        };
        let is_recovering = |r: &RegionIx| self.location(split, *r).recovering > 0;
        if self.is_held(self.service_of(split))
            || !weighted.any(still_down)
            || !self.ranked(split).iter().any(is_recovering)
        {
            return None;
        }
        let usable = |r: &&RegionIx| self.is_candidate(split, **r) && self.location(split, **r).drain.is_none();
        let regions = self.ranked(split).iter().filter(usable);
        let first = regions.filter_map(|r| self.serves_since(self.backend_of(split), *r)).min()?;
        let until = first + Millis(self.q.fleet.rules.up_after.0 * RESUME_HOLD_FACTOR);
        (until > self.q.now).then_some(until)
    }
    /// Whether a live region may join the spill order. It waits until nothing else of its service is recovering, so
    /// that regions that recover together join together, but at most for `SafetyRules::up_after`.
    #[inline]
    pub(crate) fn may_join_spill(&self, split: usize, region: RegionIx) -> bool {
        !self.has_recovering_endpoint(self.service_of(split))
            || self.joins_spill_at(self.backend_of(split), region).is_none_or(|at| at <= self.q.now)
    }
    fn joins_spill_at(&self, backend: usize, region: RegionIx) -> Option<Mono> {
        self.serves_since(backend, region).map(|since| since + self.q.fleet.rules.up_after)
    }
    fn serves_since(&self, backend: usize, region: RegionIx) -> Option<Mono> {
        let serves = |e: EndpointIx, _| matches!(self.health_of(e), Health::Healthy | Health::Degraded);
        self.serves_since.get_or_init(|| self.since(serves))[backend * self.regions + region.at()]
    }
    /// The next time at which a region's wait to join the spill order expires.
    pub(crate) fn next_spill_join(&self) -> Option<Mono> {
        let recovering = (0..self.backends.count()).filter(|b| self.has_recovering_endpoint(self.backends.service(*b)));
        let join_times = recovering.flat_map(|b| self.all_regions().filter_map(move |r| self.joins_spill_at(b, r)));
        join_times.filter(|at| *at > self.q.now).min()
    }
    /// Whether any endpoint of the service is recovering.
    pub(crate) fn has_recovering_endpoint(&self, service: ServiceIx) -> bool {
        self.recovering.contains(&service)
    }
    /// Whether a whole location of the service is recovering, so that its goal is about to change.
    pub(crate) fn has_recovering_location(&self, service: ServiceIx) -> bool {
        self.recovering_locations.contains(&service)
    }
    /// Whether endpoints in the region are recovering, so that its capacity is about to change.
    pub(crate) fn region_is_recovering(&self, region: RegionIx) -> bool {
        self.recovering_regions[region.at()]
    }
    /// Plans the splits that are recovering from all-down using only live regions.
    pub(crate) fn release(&mut self) {
        for resuming in &self.resuming {
            self.mode[resuming.split] = SplitMode::Open;
        }
    }
    /// Whether a recovering split has weight on a region that does not even respond, and so will not be back soon.
    pub(crate) fn awaits_dead_region(&self) -> bool {
        let dead = |split: usize, r: RegionIx| {
            let location = self.location(split, r);
            location.status == LocationStatus::Down && location.recovering == 0
        };
        let awaits = |split: usize| self.weighted_regions(split).any(|r| r.at() < self.regions && dead(split, r));
        self.resuming.iter().any(|resuming| awaits(resuming.split))
    }
    /// Makes the recovering splits keep their earlier weights.
    pub(crate) fn hold(&mut self) {
        for resuming in &self.resuming {
            self.mode[resuming.split] = SplitMode::AllDown;
        }
    }
}

/// After the first region recovers from all-down, a class is held for this multiple of `SafetyRules::up_after`, to allow for
/// regions that are recovering at the same time.
const RESUME_HOLD_FACTOR: u64 = 2;
