//! Where may what be: the ground that a cycle stands on, laid out once as dense tables.
//!
//! Owns feasibility (permitted set, policy, endpoints, client group's law), the fitness of every place and the order of
//! preference. Refuses to weigh: no load is placed here. A cost never enters a feasibility test (I7).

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

/// How a service stands in a region.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Stand {
    /// No endpoint there.
    Empty,
    /// May receive.
    Fit,
    /// Degraded: keeps what it has; receives only what would else be refused.
    Slow,
    /// Unknown: keeps what it has, receives nothing.
    Unsure,
    /// Alive, but not reached from where the group's clients are.
    Cut,
    /// Down, but not acted upon: the senses are doubted or safety moves are switched off.
    Held,
    /// Down.
    Out,
}

/// One backend in one region.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Place {
    pub(crate) stand: Stand,
    pub(crate) total: u32,
    pub(crate) living: u32,
    /// The drain that asks it to carry nothing.
    pub(crate) drain: Option<u64>,
    /// Its first endpoint, where it has any.
    pub(crate) first: EndpointIx,
    /// It was Down in the judgement before this one as well.
    pub(crate) was_out: bool,
    /// Degraded, and to be left step by step.
    pub(crate) gray: bool,
    /// Its provider's own API is in trouble: its share changes for safety only.
    pub(crate) frozen: bool,
    /// Endpoints there that are Down, but answer again and only have to stay well for a time.
    pub(crate) answering: u32,
    /// Endpoints there under a notice of eviction: they count as Down, whatever the probes see.
    pub(crate) evicted: u32,
    /// One of them is not dead yet.
    pub(crate) lingers: bool,
    /// It has only pools whose pods have yet to start, or to be probed. It is fit, but its pod limit may be zero.
    pub(crate) starting: bool,
    /// The state of its pods is unknown, or they are pinned: no economic move changes it, and only safety moves fill it.
    pub(crate) pods_held: bool,
}

impl Place {
    /// No endpoint stands there.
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

/// What a split can be at all.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Case {
    /// Planned by weights.
    Open,
    /// Everything permitted is down, or was and is only coming back: weights from before stay.
    AllDown,
    /// The group stands under a law that the class forbids.
    WrongJurisdiction,
    /// No permitted place has an endpoint.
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

/// The question of one cycle.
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
    /// The same: when a person last gave leave to fill it again. Empty where nobody has.
    restored: Vec<Option<Wall>>,
    /// The same: since when an endpoint there serves without a break. Asked only while something is on its way up.
    serves_since: OnceCell<Vec<Option<Mono>>>,
    /// By split: looked up, because that is done some millions of times in a cycle.
    whose: Vec<(ClassIx, GroupIx, ServiceIx, u32)>,
    /// Class × region.
    leave: Vec<u8>,
    /// Split × region: alive, but not reached from the group's side. Empty where no path fails.
    cut: Vec<bool>,
    /// `places` as they stand for a split that does not reach them.
    cut_places: Vec<Place>,
    /// Per split, in milli-rps.
    pub(crate) demand: Vec<u64>,
    /// Per group: all regions that may hold endpoints, by ring, cost, index.
    pub(crate) order: Vec<Vec<RegionIx>>,
    /// The same by ring and the prices of now; empty where nothing is weighed.
    priced: Vec<Vec<RegionIx>>,
    /// Per region: a machine there is under a notice of eviction.
    pub(crate) evicting: Vec<bool>,
    /// Group × region.
    rings: Vec<u16>,
    /// Per region: capacity × safe utilisation.
    pub(crate) limit: Vec<Load>,
    /// Splits in the order of planning: priority, fewest places, index.
    pub(crate) sequence: Vec<usize>,
    /// Per split: number of places, the second key of `sequence`.
    pub(crate) width: Vec<u16>,
    pub(crate) case: Vec<Case>,
    /// Services whose Down verdicts are not acted upon, by index.
    pub(crate) doubted: BTreeSet<ServiceIx>,
    /// Safety moves are allowed.
    pub(crate) safety_on: bool,
    /// Regions that fill only by a ramp.
    pub(crate) returning: Vec<bool>,
    /// Backend × region: the standing plan has weight there. Empty where no region is returning.
    carries: Vec<bool>,
    /// Splits that are coming back from an all-down, and until when at most they may be held.
    pub(crate) waking: Vec<(usize, Mono)>,
    /// Services with endpoints that answer again.
    rising: BTreeSet<ServiceIx>,
    /// No endpoint is Down.
    pub(crate) all_up: bool,
    /// Some place is Down and was so before.
    long_out: bool,
    /// Some place is lost, not known, drained or frozen.
    pub(crate) any_away: bool,
    /// Some place is Degraded.
    any_slow: bool,
    /// Some place is frozen.
    pub(crate) any_frozen: bool,
    /// Services of which a whole place is on its way up.
    service_rising: BTreeSet<ServiceIx>,
    /// Per region: an endpoint there is on its way up.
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
    /// Alive, but not reached from where the split's clients are.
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
    /// When a person last gave leave to fill the place again.
    pub(crate) fn restored(&self, split: usize, region: RegionIx) -> Option<Wall> {
        self.restored.get(self.backend_of(split) * self.regions + region.at()).copied().flatten()
    }
    /// Regions in the split's order of preference.
    #[inline]
    pub(crate) fn ranked(&self, split: usize) -> &[RegionIx] {
        &self.order[self.group_of(split).at()]
    }
    /// The order in which a move of this kind fills them: what must move goes where it is cheap now, if it is weighed.
    pub(crate) fn filling(&self, split: usize, kind: MoveKind) -> &[RegionIx] {
        let priced = self.priced.get(self.group_of(split).at());
        priced
            .filter(|_| kind != MoveKind::Economic && self.is_weighed(split))
            .map_or(self.ranked(split), |order| order)
    }
    pub(crate) fn is_weighed(&self, split: usize) -> bool {
        self.q.fleet.is_weighed(self.class_of(split))
    }
    /// What money says of the split, while that is fresh.
    pub(crate) fn ruling(&self, split: usize) -> Option<&'a Ruling> {
        let view = self.q.view;
        view.weighed.ruling(self.class_of(split), self.group_of(split)).filter(|r| r.until > view.wall)
    }
    /// Permitted by the configuration, whatever policy says.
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
    /// Permitted for some kind of move, and the service has an endpoint there: weight may stand there.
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
    /// What this service may keep there: endpoints that answer again count, so that after an all-down a place is not
    /// thinned out because one of its endpoints is a moment ahead of the other.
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
    /// A service's verdicts are not acted upon.
    pub(crate) fn is_held(&self, service: ServiceIx) -> bool {
        !self.safety_on || self.doubted.contains(&service)
    }
    /// How many serving regions the split must keep through voluntary and economic moves.
    pub(crate) fn keep_on(&self, split: usize) -> usize {
        usize::from(self.q.fleet.rules.min_regions_on).min(usize::from(self.width[split]))
    }
    /// What one voluntary step moves at most, and when the class may take its next.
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
    /// The service has left the region, or never came: only a ramp fills it. Another service may go on there.
    pub(crate) fn is_returning(&self, backend: usize, region: RegionIx) -> bool {
        let carries = || self.carries.get(backend * self.regions + region.at()).copied().unwrap_or(false);
        self.returning[region.at()] && !carries()
    }

    /// Takes up what this cycle did so far: a region that is not in `returning` any more needs no ramp, nor does a service that
    /// has come back to one. Says whether there was any such thing.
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

    /// Until when a split that is coming back from an all-down keeps the weights from before, at most; none: it is not.
    ///
    /// That it is coming back is read off the standing plan: weight on a place that is Down and was so before stands
    /// only after an all-down. (It may stand after a pause or a doubt too; then what lives has lived for long, and the
    /// time is over.)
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
    /// A place that lives enters the spill order when nothing else of its service is on its way up any more, so that
    /// what comes back together enters together; at the latest when it has lived as long as the slow way up takes.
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
    /// When the next place would enter by time alone.
    pub(crate) fn next_entry(&self) -> Option<Mono> {
        let regions = || (0..self.regions).map(RegionIx::from);
        let rising = (0..self.backends.count()).filter(|b| self.rises(self.backends.service(*b)));
        let each = rising.flat_map(|b| regions().filter_map(move |r| self.enters_at(b, r)));
        each.filter(|at| *at > self.q.now).min()
    }
    /// Something of the service is on its way up.
    pub(crate) fn rises(&self, service: ServiceIx) -> bool {
        self.rising.contains(&service)
    }
    /// A whole place of the service is on its way up: where it would go is known in a moment.
    pub(crate) fn service_is_rising(&self, service: ServiceIx) -> bool {
        self.service_rising.contains(&service)
    }
    /// Endpoints in the region are on their way up: what it can take is known in a moment.
    pub(crate) fn region_is_rising(&self, region: RegionIx) -> bool {
        self.region_rising[region.at()]
    }
    /// Splits that come back from an all-down are planned by what lives.
    pub(crate) fn release(&mut self) {
        for (split, _) in &self.waking {
            self.case[*split] = Case::Open;
        }
    }
    /// Some place under them does not even answer: it will not be back soon.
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
    /// They keep the weights from before after all.
    pub(crate) fn hold(&mut self) {
        for (split, _) in &self.waking {
            self.case[*split] = Case::AllDown;
        }
    }
}

/// By this many times the slow way up a class is held after the first place came back from an all-down: as long again
/// as the places that came back with it may still need.
const WAKING_TIMES: u64 = 2;
