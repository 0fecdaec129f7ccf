//! The planning context of one cycle, built once as dense tables.
//!
//! It holds feasibility (permitted set, policy, endpoints, the client group's jurisdiction), the status of every
//! location, and the order of preference. It places no load, and cost never affects feasibility (I7).

mod tables;

use crate::health::Judgement;
use crate::pods::{Assume, Load, Pods};
use std::cell::OnceCell;
use std::collections::BTreeSet;
use tables::{demand, leave, limit_of};
use tidegate_domain::{
    Backends, ClassIx, EndpointIx, Fleet, GroupIx, Health, Mask, Millis, Mono, MoveKind, RegionIx, Ruling, ServiceIx,
    State, View, Wall,
};

/// The status of a service in a region.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Stand {
    /// It has no endpoint there.
    Empty,
    /// Healthy: may receive traffic.
    Fit,
    /// Degraded: keeps its traffic, and receives more only if that would otherwise be shed.
    Slow,
    /// Unknown: keeps its traffic and receives no more.
    Unsure,
    /// Alive, but unreachable for the group's clients.
    Cut,
    /// Down, but not acted on, because of a mass-failure hold or because safety moves are paused.
    Held,
    Out,
}

/// One backend in one region.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Place {
    pub(crate) stand: Stand,
    pub(crate) total: u32,
    pub(crate) living: u32,
    /// The id of the drain that covers it, if any.
    pub(crate) drain: Option<u64>,
    /// Its first endpoint, if it has any.
    pub(crate) first: EndpointIx,
    /// It was also Down in the previous evaluation.
    pub(crate) was_out: bool,
    /// Degraded, and selected to be drained in steps.
    pub(crate) gray: bool,
    /// Its provider's API is impaired, so only safety moves change its share.
    pub(crate) frozen: bool,
    /// Endpoints that are still Down but respond again and are in their recovery delay.
    pub(crate) answering: u32,
    /// Endpoints with an eviction notice. They count as Down regardless of probes.
    pub(crate) evicted: u32,
    /// At least one evicted endpoint is still alive.
    pub(crate) lingers: bool,
    /// It has only pools whose pods have yet to start, or to be probed. It is fit, but its pod limit may be zero.
    pub(crate) starting: bool,
    /// The state of its pods is unknown, or they are pinned: no economic move changes it, and only safety moves fill it.
    pub(crate) pods_held: bool,
}

impl Place {
    /// A location without endpoints.
    const EMPTY: Self = Self {
        stand: Stand::Empty,
        total: 0,
        living: 0,
        drain: None,
        first: EndpointIx(0),
        was_out: true,
        answering: 0,
        evicted: 0,
        lingers: false,
        starting: false,
        pods_held: false,
        gray: false,
        frozen: false,
    };
}

/// How a split is planned.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Case {
    /// Planned by weights.
    Open,
    /// Every permitted region is down or only just recovering, so the earlier weights stay.
    AllDown,
    /// The group is in a jurisdiction that the class does not permit.
    WrongJurisdiction,
    /// No permitted region has an endpoint.
    NoPlace,
}

const CONFIG: u8 = 8;
const ANY: u8 = 7;

fn bit(kind: MoveKind) -> u8 {
    match kind {
        MoveKind::Safety => 1,
        MoveKind::Voluntary => 2,
        MoveKind::Economic => 4,
    }
}

/// The inputs of one planner run.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Question<'a> {
    pub(crate) fleet: &'a Fleet,
    pub(crate) mask: &'a Mask,
    pub(crate) state: &'a State,
    pub(crate) view: &'a View,
    pub(crate) judged: &'a Judgement,
    pub(crate) now: Mono,
    pub(crate) assume: Assume,
}

/// Dense tables over one fleet revision; splits are numbered class × groups + group.
#[derive(Debug)]
pub(crate) struct Ground<'a> {
    pub(crate) q: Question<'a>,
    pub(crate) regions: usize,
    pub(crate) groups: usize,
    pub(crate) backends: Backends,
    pub(crate) pods: Pods,
    /// Backend × region.
    places: Vec<Place>,
    /// Backend × region: when an operator last restored it. Empty if there are no restores.
    restored: Vec<Option<Wall>>,
    /// Backend × region: since when an endpoint there has served without interruption. Computed only while something is
    /// recovering.
    serves_since: OnceCell<Vec<Option<Mono>>>,
    /// By split: its class, group, service and backend. Precomputed because a cycle looks these up millions of times.
    whose: Vec<(ClassIx, GroupIx, ServiceIx, u32)>,
    /// Class × region: permission bits from the configuration and policy.
    leave: Vec<u8>,
    /// Split × region: alive, but unreachable from the group's side. Empty if no path has failed.
    cut: Vec<bool>,
    /// `places` as seen by a split that cannot reach them.
    cut_places: Vec<Place>,
    /// Per split, in milli-rps.
    pub(crate) demand: Vec<u64>,
    /// Per group: all regions that may have endpoints, sorted by ring, cost and index.
    pub(crate) order: Vec<Vec<RegionIx>>,
    /// Like `order`, but by ring and current prices. Empty if no class is cost-managed.
    priced: Vec<Vec<RegionIx>>,
    /// Per region: an instance there has an eviction notice.
    pub(crate) evicting: Vec<bool>,
    /// Group × region.
    rings: Vec<u16>,
    /// Per region: capacity × safe utilisation.
    pub(crate) limit: Vec<Load>,
    /// Splits in planning order: by priority, then fewest usable regions, then index.
    pub(crate) sequence: Vec<usize>,
    /// Per split: the number of usable regions, which is the second key of `sequence`.
    pub(crate) width: Vec<u16>,
    pub(crate) case: Vec<Case>,
    /// Services under a mass-failure hold, whose Down verdicts are not acted on.
    pub(crate) doubted: BTreeSet<ServiceIx>,
    /// Safety moves are allowed.
    pub(crate) safety_on: bool,
    /// Regions that may be filled only by a ramp.
    pub(crate) returning: Vec<bool>,
    /// Backend × region: the active plan has weight there. Empty if no region is returning.
    carries: Vec<bool>,
    /// Splits that are recovering from all-down, and the latest time until which they may be held.
    pub(crate) waking: Vec<(usize, Mono)>,
    /// Services with recovering endpoints.
    rising: BTreeSet<ServiceIx>,
    /// No endpoint is Down.
    pub(crate) all_up: bool,
    /// Some location is Down and was also Down in the previous evaluation.
    long_out: bool,
    /// Some location is Down, Unknown, drained or frozen.
    pub(crate) any_away: bool,
    /// Some location is Degraded.
    any_slow: bool,
    /// Some location is frozen.
    pub(crate) any_frozen: bool,
    /// Services for which a whole location is recovering.
    service_rising: BTreeSet<ServiceIx>,
    /// Per region: an endpoint there is recovering.
    region_rising: Vec<bool>,
}

impl<'a> Ground<'a> {
    pub(crate) fn lay(q: Question<'a>) -> Self {
        let f = q.fleet;
        let (regions, groups) = (f.regions.len(), f.groups.len());
        let mut returning = vec![false; regions];
        for r in &q.state.returning {
            returning[r.at()] = true;
        }
        let backends = Backends::of(f);
        let owner =
            |c: usize, group: usize| (c.into(), group.into(), f.classes[c].service, backends.of_class(c.into()) as u32);
        let mut ground = Self {
            q,
            regions,
            groups,
            places: Vec::new(),
            restored: Vec::new(),
            serves_since: OnceCell::new(),
            whose: (0..f.classes.len()).flat_map(|c| (0..groups).map(move |group| owner(c, group))).collect(),
            backends,
            pods: Pods::default(),
            leave: leave(f, q.mask),
            cut: Vec::new(),
            cut_places: Vec::new(),
            demand: demand(f, q.view),
            order: Vec::new(),
            priced: Vec::new(),
            evicting: vec![false; regions],
            rings: Vec::new(),
            limit: f.regions.iter().map(|r| limit_of(r.capacity.0, r.safe_utilisation.get())).collect(),
            sequence: Vec::new(),
            width: Vec::new(),
            case: Vec::new(),
            doubted: q.judged.doubted.iter().copied().collect(),
            safety_on: q.view.intents.automation.safety.is_on(q.view.wall),
            returning,
            carries: Vec::new(),
            waking: Vec::new(),
            rising: BTreeSet::new(),
            all_up: true,
            long_out: false,
            any_away: false,
            any_slow: false,
            any_frozen: false,
            service_rising: BTreeSet::new(),
            region_rising: vec![false; regions],
        };
        ground.lay_carries();
        ground.lay_order();
        ground.lay_pods();
        ground.lay_places();
        ground.lay_intents();
        ground.lay_frozen();
        ground.lay_gray();
        ground.lay_paths();
        ground.lay_cases();
        ground
    }

    pub(crate) fn splits(&self) -> usize {
        self.case.len()
    }
    #[inline]
    pub(crate) fn class_of(&self, split: usize) -> ClassIx {
        self.whose[split].0
    }
    #[inline]
    pub(crate) fn group_of(&self, split: usize) -> GroupIx {
        self.whose[split].1
    }
    #[inline]
    pub(crate) fn service_of(&self, split: usize) -> ServiceIx {
        self.whose[split].2
    }
    #[inline]
    pub(crate) fn backend_of(&self, split: usize) -> usize {
        self.whose[split].3 as usize
    }
    pub(crate) fn priority(&self, split: usize) -> u8 {
        self.q.fleet.classes[self.class_of(split).at()].priority
    }
    #[inline]
    pub(crate) fn place(&self, split: usize, region: RegionIx) -> &Place {
        let at = self.backend_of(split) * self.regions + region.at();
        if self.is_cut(split, region) { &self.cut_places[at] } else { &self.places[at] }
    }
    /// Whether the region is alive but unreachable for the split's clients.
    #[inline]
    pub(crate) fn is_cut(&self, split: usize, region: RegionIx) -> bool {
        self.cut.get(split * self.regions + region.at()).copied().unwrap_or(false)
    }
    #[inline]
    pub(crate) fn place_of(&self, backend: usize, region: RegionIx) -> &Place {
        &self.places[backend * self.regions + region.at()]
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
    /// The order in which this kind of move fills regions. Forced moves of a cost-managed class prefer the currently
    /// cheapest ones.
    pub(crate) fn filling(&self, split: usize, kind: MoveKind) -> &[RegionIx] {
        let priced = self.priced.get(self.group_of(split).at());
        priced
            .filter(|_| kind != MoveKind::Economic && self.is_weighed(split))
            .map_or(self.ranked(split), |order| order)
    }
    pub(crate) fn is_weighed(&self, split: usize) -> bool {
        self.q.fleet.is_weighed(self.class_of(split))
    }
    /// The split's cost decision, if it is still fresh.
    pub(crate) fn ruling(&self, split: usize) -> Option<&'a Ruling> {
        let view = self.q.view;
        view.weighed.ruling(self.class_of(split), self.group_of(split)).filter(|r| r.until > view.wall)
    }
    /// Permitted by the configuration, ignoring policy.
    #[inline]
    pub(crate) fn configured(&self, split: usize, region: RegionIx) -> bool {
        self.leave[self.class_of(split).at() * self.regions + region.at()] & CONFIG != 0
    }
    /// Permitted by the configuration and by policy for this kind of move.
    #[inline]
    pub(crate) fn may(&self, split: usize, region: RegionIx, kind: MoveKind) -> bool {
        let leave = self.leave[self.class_of(split).at() * self.regions + region.at()];
        leave & CONFIG != 0 && leave & bit(kind) != 0
    }
    /// Whether the region may have weight: some kind of move is permitted, and the service has an endpoint there.
    #[inline]
    pub(crate) fn lawful(&self, split: usize, region: RegionIx) -> bool {
        let leave = self.leave[self.class_of(split).at() * self.regions + region.at()];
        leave & CONFIG != 0 && leave & ANY != 0 && self.place(split, region).stand != Stand::Empty
    }
    /// The load that the split's backend may put on a region: the region's limit, less the share of its endpoints that is
    /// down, and no more than its pods can take, now or in a goal.
    #[inline]
    pub(crate) fn backend_limit(&self, split: usize, region: RegionIx, goal: bool) -> Load {
        let (backend, all) = (self.backend_of(split), self.limit[region.at()]);
        let Place { living, total, .. } = *self.place_of(backend, region);
        let alive = if living >= total { all } else { all * Load::from(living) / Load::from(total.max(1)) };
        alive.min(self.pod_limit(backend, region, goal))
    }
    /// The load that the backend may keep in a region. Recovering endpoints count, so that after all-down a region does
    /// not lose load because one endpoint recovers slightly before another.
    pub(crate) fn keeping_limit(&self, backend: usize, region: RegionIx) -> Load {
        let place = self.place_of(backend, region);
        let living = (place.living + place.answering).min(place.total);
        let all = self.limit[region.at()];
        if living > 0 && living == place.total {
            all
        } else {
            all * Load::from(living) / Load::from(place.total.max(1))
        }
    }
    /// Whether the service's verdicts are currently not acted on.
    pub(crate) fn is_held(&self, service: ServiceIx) -> bool {
        !self.safety_on || self.doubted.contains(&service)
    }
    /// How many serving regions the split must keep through voluntary and economic moves.
    pub(crate) fn keep_on(&self, split: usize) -> usize {
        usize::from(self.q.fleet.rules.min_regions_on).min(usize::from(self.width[split]))
    }
    /// When the class may take its next paced step, if it must still wait.
    pub(crate) fn next_step(&self, split: usize) -> Option<Mono> {
        let moved = self.q.state.moved.get(self.class_of(split).at()).copied().flatten()?;
        Some(moved + self.q.fleet.rules.settle).filter(|at| *at > self.q.now && self.q.assume != Assume::MovesFinished)
    }
    /// The most that one paced step moves, in basis points.
    pub(crate) fn step_cap(&self) -> u16 {
        if self.q.assume == Assume::MovesFinished { 10_000 } else { self.q.fleet.rules.share_cap.get() }
    }

    fn lay_carries(&mut self) {
        let f = self.q.fleet;
        if !self.returning.contains(&true) {
            return;
        }
        self.carries = vec![false; self.backends.count() * self.regions];
        for s in self.q.state.plan.iter().flat_map(|p| &p.splits).filter(|s| s.class.at() < f.classes.len()) {
            for w in s.weights.iter().filter(|w| w.region.at() < self.regions) {
                self.carries[self.backends.of_class(s.class) * self.regions + w.region.at()] = true;
            }
        }
    }
    /// Whether the service has left the region or never used it, so that only a ramp may fill it. Other services may
    /// still be running there.
    pub(crate) fn is_returning(&self, backend: usize, region: RegionIx) -> bool {
        let carries = || self.carries.get(backend * self.regions + region.at()).copied().unwrap_or(false);
        self.returning[region.at()] && !carries()
    }

    /// Applies this cycle's progress: a region no longer in `returning` needs no ramp, and neither does a service that
    /// has returned to one. Returns whether anything changed.
    pub(crate) fn have_returned<'r>(&mut self, returning: &[RegionIx], row: impl Fn(usize) -> &'r [u16]) -> bool {
        let mut any = false;
        for split in 0..self.splits() {
            let backend = self.backend_of(split);
            for (r, _) in row(split).iter().enumerate().filter(|(r, b)| **b > 0 && self.returning[*r]) {
                any |= !std::mem::replace(&mut self.carries[backend * self.regions + r], true);
            }
        }
        for (r, mark) in self.returning.iter_mut().enumerate().filter(|(_, mark)| **mark) {
            *mark = returning.binary_search(&RegionIx::from(r)).is_ok();
            any |= !*mark;
        }
        any
    }

    /// The latest time until which a split recovering from all-down keeps its earlier weights, or `None` if it is not
    /// recovering.
    ///
    /// Recovery is inferred from the active plan: only all-down leaves weight on a region that is Down and already was.
    /// A pause or a mass-failure hold can do so too, but then the live regions have been up for long and the time has
    /// passed.
    fn waking_until(&self, split: usize) -> Option<Mono> {
        if !self.long_out {
            return None;
        }
        let standing = self.q.state.plan.as_ref()?.split(self.class_of(split), self.group_of(split))?;
        let mut on = standing.weights.iter().map(|w| w.region).filter(|r| r.at() < self.regions);
        let still_out = |r: RegionIx| {
            let place = self.place(split, r);
            place.stand == Stand::Out && place.was_out
        };
        if self.is_held(self.service_of(split)) || !on.any(still_out) {
            return None;
        }
        let places =
            self.ranked(split).iter().filter(|r| self.lawful(split, **r) && self.place(split, **r).drain.is_none());
        let first = places.filter_map(|r| self.serves_since(self.backend_of(split), *r)).min()?;
        let until = first + Millis(self.q.fleet.rules.up_after.0 * WAKING_TIMES);
        Some(until).filter(|u| *u > self.q.now)
    }
    /// Whether a live region may join the spill order. It waits until nothing else of its service is recovering, so
    /// that regions that recover together join together, but at most for `Rules::up_after`.
    #[inline]
    pub(crate) fn enters(&self, split: usize, region: RegionIx) -> bool {
        !self.rises(self.service_of(split))
            || self.enters_at(self.backend_of(split), region).is_none_or(|at| at <= self.q.now)
    }
    fn enters_at(&self, backend: usize, region: RegionIx) -> Option<Mono> {
        self.serves_since(backend, region).map(|since| since + self.q.fleet.rules.up_after)
    }
    fn serves_since(&self, backend: usize, region: RegionIx) -> Option<Mono> {
        let serves = |e: EndpointIx, _| matches!(self.health_of(e), Health::Healthy | Health::Degraded);
        self.serves_since.get_or_init(|| self.since(serves))[backend * self.regions + region.at()]
    }
    /// The next time at which a region's wait to join the spill order expires.
    pub(crate) fn next_entry(&self) -> Option<Mono> {
        let regions = || (0..self.regions).map(RegionIx::from);
        let rising = (0..self.backends.count()).filter(|b| self.rises(self.backends.service(*b)));
        let each = rising.flat_map(|b| regions().filter_map(move |r| self.enters_at(b, r)));
        each.filter(|at| *at > self.q.now).min()
    }
    /// Whether any endpoint of the service is recovering.
    pub(crate) fn rises(&self, service: ServiceIx) -> bool {
        self.rising.contains(&service)
    }
    /// Whether a whole location of the service is recovering, so that its goal is about to change.
    pub(crate) fn service_is_rising(&self, service: ServiceIx) -> bool {
        self.service_rising.contains(&service)
    }
    /// Whether endpoints in the region are recovering, so that its capacity is about to change.
    pub(crate) fn region_is_rising(&self, region: RegionIx) -> bool {
        self.region_rising[region.at()]
    }
    /// Plans the splits that are recovering from all-down using only live regions.
    pub(crate) fn release(&mut self) {
        for (split, _) in &self.waking {
            self.case[*split] = Case::Open;
        }
    }
    /// Whether a recovering split has weight on a region that does not even respond, and so will not be back soon.
    pub(crate) fn waits_in_vain(&self) -> bool {
        let under = |split: usize| {
            let plan = self.q.state.plan.as_ref();
            let standing = plan.and_then(|p| p.split(self.class_of(split), self.group_of(split)));
            standing.into_iter().flat_map(|s| &s.weights).map(|w| w.region).filter(|r| r.at() < self.regions)
        };
        let dead = |split: usize, r: RegionIx| {
            let place = self.place(split, r);
            place.stand == Stand::Out && place.answering == 0
        };
        self.waking.iter().any(|(split, _)| under(*split).any(|r| dead(*split, r)))
    }
    /// Makes the recovering splits keep their earlier weights.
    pub(crate) fn hold(&mut self) {
        for (split, _) in &self.waking {
            self.case[*split] = Case::AllDown;
        }
    }
}

/// After the first region recovers from all-down, a class is held for this multiple of `Rules::up_after`, to allow for
/// regions that are recovering at the same time.
const WAKING_TIMES: u64 = 2;
