//! The ledger of load by split and region, and the passes that fill it.
//!
//! This module does the arithmetic of shares, headroom and shedding. The tiers decide when and why to use it.

use crate::place::{Case, Ground, Place, Stand};
use crate::pods::Load;
use crate::previous::comes_back;
use std::collections::BTreeSet;
use tidegate_domain::{Bps, ClassSplit, Health, MoveKind, Plan, RegionIx, Serving, Weight, apportion};

/// A shed class is refilled only if it gains at least this many basis points. Smaller gains would flap with rounding.
const WORTH_FILLING: u16 = 100;
/// The share that an extra region gets when `minRegionsOn` requires more regions than the load alone would use.
pub(crate) const FOOTHOLD: u16 = 500;

/// Basis points of each split's *demand* per region, and the part that no region takes.
#[derive(Debug, Clone)]
pub(crate) struct Ledger {
    regions: usize,
    /// Split × region.
    bps: Vec<u16>,
    /// Per split: the unplaced share. After the safety tier, this is what is shed.
    pub(crate) loose: Vec<u16>,
    /// Per region, all services.
    load: Vec<Load>,
    /// Backend × region.
    backend_load: Vec<Load>,
    /// A goal may count on pods that have yet to start.
    is_goal: bool,
}

/// Selects the regions that a pass may fill.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Pass {
    pub(crate) kind: MoveKind,
    /// Respect the class's maximum provider share.
    pub(crate) capped: bool,
    pub(crate) to: Receivers,
}

/// The kinds of region that may receive load.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Receivers {
    /// Healthy regions that need no ramp.
    Settled,
    /// Healthy regions that must be filled by a ramp.
    Returning,
    /// All healthy regions.
    Fit,
    /// All healthy regions. For those that an operator restored, a voluntary move is enough, even if an economic one is
    /// not allowed.
    Goal,
    /// Like [`Self::Goal`], but ignoring API impairments, to find out which moves they block.
    Thawed,
    /// Healthy and Unknown regions, for a first plan.
    Unjudged,
    /// Degraded regions.
    Slow,
    /// Any undrained region, as a last resort.
    Any,
}

impl Ledger {
    pub(crate) fn empty(g: &Ground) -> Self {
        Self {
            regions: g.regions,
            bps: vec![0; g.splits() * g.regions],
            loose: vec![0; g.splits()],
            load: vec![0; g.regions],
            backend_load: vec![0; g.backends.count() * g.regions],
            is_goal: false,
        }
    }
    /// An empty ledger that may count on pods that have yet to start.
    pub(crate) fn empty_goal(g: &Ground) -> Self {
        Self { is_goal: true, ..Self::empty(g) }
    }
    #[inline]
    pub(crate) fn get(&self, split: usize, region: RegionIx) -> u16 {
        self.bps[split * self.regions + region.at()]
    }
    #[inline]
    pub(crate) fn row(&self, split: usize) -> &[u16] {
        &self.bps[split * self.regions..(split + 1) * self.regions]
    }
    pub(crate) fn backend_load(&self, g: &Ground, split: usize, region: RegionIx) -> Load {
        self.backend_load[g.backend_of(split) * self.regions + region.at()]
    }
    /// Adds `amount` to a region, ignoring its limit.
    pub(crate) fn put(&mut self, g: &Ground, split: usize, region: RegionIx, amount: u16) {
        let load = quantum(g, split) * Load::from(amount);
        self.bps[split * self.regions + region.at()] += amount;
        self.load[region.at()] += load;
        self.backend_load[g.backend_of(split) * self.regions + region.at()] += load;
    }
    /// Removes up to `amount` from a region, and returns the amount removed.
    pub(crate) fn take(&mut self, g: &Ground, split: usize, region: RegionIx, amount: u16) -> u16 {
        let at = split * self.regions + region.at();
        let taken = amount.min(self.bps[at]);
        let load = quantum(g, split) * Load::from(taken);
        self.bps[at] -= taken;
        self.load[region.at()] -= load;
        self.backend_load[g.backend_of(split) * self.regions + region.at()] -= load;
        taken
    }
    /// How many basis points of the split's demand still fit in the region, up to `want`.
    #[inline]
    pub(crate) fn room(&self, g: &Ground, split: usize, region: RegionIx, want: u16) -> u16 {
        self.headroom(g, split, region, want, self.is_goal)
    }
    /// Like [`Self::room`], once every obtainable pod is ready.
    pub(crate) fn goal_room(&self, g: &Ground, split: usize, region: RegionIx, want: u16) -> u16 {
        self.headroom(g, split, region, want, true)
    }
    #[inline]
    fn headroom(&self, g: &Ground, split: usize, region: RegionIx, want: u16, goal: bool) -> u16 {
        let one = quantum(g, split);
        if one == 0 {
            return if g.pod_limit(g.backend_of(split), region, goal) == 0 { 0 } else { want };
        }
        let room = self.free_load(g, split, region, goal);
        if room >= one * Load::from(want) { want } else { (room / one) as u16 }
    }
    /// The load that the split's service may still add to the region.
    #[inline]
    pub(crate) fn free(&self, g: &Ground, split: usize, region: RegionIx) -> Load {
        self.free_load(g, split, region, self.is_goal)
    }
    #[inline]
    fn free_load(&self, g: &Ground, split: usize, region: RegionIx, goal: bool) -> Load {
        let all = g.limit[region.at()].saturating_sub(self.load[region.at()]);
        all.min(g.backend_limit(split, region, goal).saturating_sub(self.backend_load(g, split, region)))
    }
    /// Places `want`, the split's unplaced share, in one region that can hold all unplaced load of the class,
    /// preferring a region that the class already uses. Returns the amount placed: all or nothing.
    pub(crate) fn fill_one(&mut self, g: &Ground, split: usize, want: u16, pass: Pass) -> u16 {
        let class = || g.class_of(split).at() * g.groups..(g.class_of(split).at() + 1) * g.groups;
        let loose: Load = class().map(|s| quantum(g, s) * Load::from(self.loose[s])).sum();
        let holds = |r: &&RegionIx| receives(g, split, **r, pass) && self.free(g, split, **r) >= loose;
        let apart = |r: &&RegionIx| class().all(|s| self.get(s, **r) == 0);
        let Some(region) = g.filling(split, pass.kind).iter().filter(holds).min_by_key(apart) else { return 0 };
        self.put(g, split, *region, want);
        want
    }
    /// Spreads up to `want` over the nearest regions without an eviction notice, in proportion to their headroom, and
    /// returns the amount placed. Evictions come in bursts, so moving everything to the cheapest region would fill the
    /// pool that is likely to be evicted next.
    pub(crate) fn scatter(&mut self, g: &Ground, split: usize, want: u16, pass: Pass) -> u16 {
        let max = g.q.fleet.classes[g.class_of(split).at()].provider_share_max.get();
        let may = |now: &Self, r: RegionIx| now.room(g, split, r, max.saturating_sub(now.provider_share(g, split, r)));
        let open = || g.ranked(split).iter().copied().filter(|r| receives(g, split, *r, pass) && may(self, *r) > 0);
        let ring = |r: RegionIx| g.ring(g.group_of(split), r);
        let nearest = open().next().map(ring);
        let calm: Vec<RegionIx> = open().filter(|r| Some(ring(*r)) == nearest && !g.evicting[r.at()]).collect();
        let mut free: Load = calm.iter().map(|r| self.free(g, split, *r)).sum();
        let mut left = want;
        for region in calm {
            let here = self.free(g, split, region);
            let part = ((Load::from(left) * here / free.max(1)) as u16).min(may(self, region));
            self.put(g, split, region, part);
            (left, free) = (left - part, free - here);
        }
        want - left
    }
    /// The load by which a region exceeds what the split's service may keep there.
    pub(crate) fn over(&self, g: &Ground, split: usize, region: RegionIx) -> Load {
        let backend = g.backend_of(split);
        let all = self.load[region.at()].saturating_sub(g.limit[region.at()]);
        let own = self.backend_load[backend * self.regions + region.at()];
        all.max(own.saturating_sub(g.keeping_limit(backend, region)))
    }
    /// Places up to `want` in order of preference, and returns the amount placed.
    pub(crate) fn fill(&mut self, g: &Ground, split: usize, want: u16, pass: Pass) -> u16 {
        if want == 0 {
            return 0;
        }
        let fleet = g.q.fleet;
        let max = fleet.classes[g.class_of(split).at()].provider_share_max.get();
        let mut left = want;
        for region in g.filling(split, pass.kind) {
            if left == 0 {
                break;
            }
            if !receives(g, split, *region, pass) {
                continue;
            }
            let mut wish = left;
            if pass.capped && max < 10_000 {
                wish = wish.min(max.saturating_sub(self.provider_share(g, split, *region)));
            }
            let fits = self.room(g, split, *region, wish);
            self.put(g, split, *region, fits);
            left -= fits;
        }
        want - left
    }
    /// The split's total share in the region's provider.
    pub(crate) fn provider_share(&self, g: &Ground, split: usize, region: RegionIx) -> u16 {
        let regions = &g.q.fleet.regions;
        let provider = regions[region.at()].provider;
        let row = self.row(split).iter().zip(regions);
        row.filter(|(_, r)| r.provider == provider).map(|(b, _)| *b).sum()
    }
    /// Moves small shares out of the split's largest one until it uses as many regions as `minRegionsOn` requires.
    pub(crate) fn spread(&mut self, g: &Ground, split: usize, pass: Pass) {
        let stays = |p: &Place| pinned(&Place { frozen: is_frozen(p, pass), ..*p });
        for region in g.ranked(split) {
            let on = self.row(split).iter().filter(|b| **b > 0).count();
            if on >= g.keep_on(split) {
                return;
            }
            let Some(largest) = (0..g.regions).max_by_key(|r| (self.row(split)[*r], std::cmp::Reverse(*r))) else {
                return;
            };
            let largest = RegionIx::from(largest);
            let wish = FOOTHOLD.min(self.get(split, largest) / 2);
            if self.get(split, *region) == 0 && receives(g, split, *region, pass) && !stays(g.place(split, largest)) {
                let fits = self.room(g, split, *region, wish);
                self.take(g, split, largest, fits);
                self.put(g, split, *region, fits);
            }
        }
    }
    /// After filling a shed split, takes back one basis point per region so that rounding cannot exceed a limit.
    pub(crate) fn round_down(&mut self, g: &Ground, split: usize) {
        for region in (0..g.regions).map(RegionIx::from) {
            if self.loose[split] > 0 && self.get(split, region) > 0 {
                self.loose[split] += self.take(g, split, region, 1);
            }
        }
    }
    /// Existing shares are rounded up by at most one basis point, and kept if their exact load fits. When a split is
    /// rewritten, this removes that excess so that it does not become real load.
    pub(crate) fn shave(&mut self, g: &Ground, split: usize) {
        for region in (0..g.regions).map(RegionIx::from).filter(|r| g.place(split, *r).stand != Stand::Held) {
            let over = self.over(g, split, region);
            if over > 0 && over <= quantum(g, split) && self.get(split, region) > 0 {
                self.loose[split] += self.take(g, split, region, 1);
            }
        }
    }
    /// Whether an otherwise unchanged split has gained enough over `row`, out of its `loose` share, to justify a
    /// change.
    pub(crate) fn worth_filling(&self, g: &Ground, split: usize, row: &[u16], loose: u16, noise: &[Load]) -> bool {
        let gain = |r: usize| self.row(split)[r].saturating_sub(row[r]);
        let placed: u16 = (0..g.regions).map(gain).sum();
        let real = (0..g.regions).any(|r| quantum(g, split) * Load::from(gain(r)) > noise[r]);
        // Pods are sized to fit their load exactly, so what rounding has shed must be admitted too.
        let completes = placed == loose && g.backends.placement(g.backend_of(split)).is_some();
        completes || ((placed == loose || placed >= WORTH_FILLING) && (real || quantum(g, split) == 0))
    }
    /// Per region: the headroom that rounding alone may leave, up to two basis points for each shed split there.
    pub(crate) fn noise(&self, g: &Ground) -> Vec<Load> {
        let mut noise = vec![0; g.regions];
        for split in g.sequence.iter().copied().filter(|s| self.loose[*s] > 0) {
            for (noise, has) in noise.iter_mut().zip(self.row(split)) {
                *noise += if *has > 0 { 2 * quantum(g, split) } else { 0 };
            }
        }
        noise
    }
    /// Removes a split that is no longer shed from the rounding headroom in `noise`.
    pub(crate) fn quieten(&self, g: &Ground, split: usize, noise: &mut [Load]) {
        for (noise, has) in noise.iter_mut().zip(self.row(split)) {
            *noise -= if *has > 0 { 2 * quantum(g, split) } else { 0 };
        }
    }
}

/// Load of one basis point of the split's demand.
#[inline]
pub(crate) fn quantum(g: &Ground, split: usize) -> Load {
    Load::from(g.demand[split]) * 10_000
}

/// The split's remaining share in drained regions.
pub(crate) fn drained(g: &Ground, now: &Ledger, split: usize) -> u16 {
    on(g, now, split, |p| p.drain.is_some())
}

/// The split's share in the regions that match `such`.
pub(crate) fn on(g: &Ground, now: &Ledger, split: usize, such: impl Fn(&Place) -> bool) -> u16 {
    now.row(split)
        .iter()
        .enumerate()
        .filter(|(r, b)| **b > 0 && such(g.place(split, (*r).into())))
        .map(|(_, b)| b)
        .sum()
}

/// The regions that gained share, and those that lost share.
pub(crate) fn changed(before: &[u16], after: &[u16]) -> (Vec<RegionIx>, Vec<RegionIx>) {
    let all = || before.iter().zip(after).enumerate();
    let gained = all().filter(|(_, (b, a))| a > b).map(|(r, _)| RegionIx::from(r));
    let lost = all().filter(|(_, (b, a))| a < b).map(|(r, _)| RegionIx::from(r));
    (gained.collect(), lost.collect())
}

/// Whether a region's share may be changed only by the rule that applies to its status.
pub(crate) fn pinned(place: &Place) -> bool {
    match place.stand {
        Stand::Slow | Stand::Unsure | Stand::Cut | Stand::Held | Stand::Out => true,
        Stand::Empty | Stand::Fit => place.drain.is_some() || place.frozen || place.pods_held,
    }
}

/// Whether an impaired provider API or the state of its pods prevents the pass from changing the region. A first plan
/// is exempt.
fn is_frozen(place: &Place, pass: Pass) -> bool {
    let frozen = place.frozen && pass.to != Receivers::Thawed;
    (frozen || place.pods_held) && pass.kind != MoveKind::Safety && pass.to != Receivers::Unjudged
}

/// Whether a pass may fill the region.
#[inline]
pub(crate) fn receives(g: &Ground, split: usize, region: RegionIx, pass: Pass) -> bool {
    let place = g.place(split, region);
    let goal = matches!(pass.to, Receivers::Goal | Receivers::Thawed);
    let owed = || g.restored(split, region).is_some() || comes_back(g, split, region);
    let back = || goal && owed() && g.may(split, region, MoveKind::Voluntary);
    let may = g.may(split, region, pass.kind) || back();
    if place.drain.is_some() || !may || is_frozen(place, pass) || g.q.view.held_receivers.contains(&region) {
        return false;
    }
    let returning = || g.is_returning(g.backend_of(split), region);
    match place.stand {
        Stand::Empty => false,
        Stand::Fit => match pass.to {
            Receivers::Settled => !returning(),
            Receivers::Returning => returning(),
            Receivers::Slow => false,
            Receivers::Fit | Receivers::Goal | Receivers::Thawed | Receivers::Unjudged | Receivers::Any => true,
        },
        Stand::Unsure => matches!(pass.to, Receivers::Unjudged | Receivers::Any),
        Stand::Slow => matches!(pass.to, Receivers::Slow | Receivers::Any),
        Stand::Cut | Stand::Held | Stand::Out => pass.to == Receivers::Any,
    }
}

/// The active plan as basis points of demand, and which splits are fresh: absent from the plan, or without weights.
pub(crate) fn standing(g: &Ground) -> (Ledger, Vec<bool>) {
    of_plan(g, g.q.state.plan.as_ref())
}

/// Like [`standing`], for any plan.
pub(crate) fn of_plan(g: &Ground, plan: Option<&Plan>) -> (Ledger, Vec<bool>) {
    let mut ledger = Ledger::empty(g);
    let mut fresh = vec![true; g.splits()];
    let Some(plan) = plan else { return (ledger, fresh) };
    for s in &plan.splits {
        let split = s.class.at() * g.groups + s.group.at();
        let known =
            s.group.at() < g.groups && split < g.splits() && matches!(g.case[split], Case::Open | Case::AllDown);
        let Serving::Routed { shed } = s.serving else { continue };
        if !known {
            continue;
        }
        let awaits_pods = shed == Bps::FULL && g.backends.placement(g.backend_of(split)).is_some();
        fresh[split] = s.weights.is_empty() || (awaits_pods && !g.carries_anywhere(g.backend_of(split)));
        lay_weights(g, &mut ledger, split, &s.weights, shed);
    }
    (ledger, fresh)
}

/// The active plan's loads, without rounding.
pub(crate) struct Standing {
    load: Vec<Load>,
    backend_load: Vec<Load>,
}
impl Standing {
    pub(crate) fn of(g: &Ground) -> Self {
        let mut load = vec![0; g.regions];
        let mut backend_load = vec![0; g.backends.count() * g.regions];
        for s in g.q.state.plan.iter().flat_map(|p| &p.splits) {
            let split = s.class.at() * g.groups + s.group.at();
            let (Serving::Routed { shed }, true) = (s.serving, s.group.at() < g.groups && split < g.splits()) else {
                continue;
            };
            for w in s.weights.iter().filter(|w| w.region.at() < g.regions) {
                let carried = Load::from(10_000 - shed.get());
                let here = Load::from(g.demand[split]) * carried * Load::from(w.share.get());
                load[w.region.at()] += here;
                backend_load[g.backend_of(split) * g.regions + w.region.at()] += here;
            }
        }
        Self { load, backend_load }
    }
    /// Whether the region exceeds what the split's service may keep there.
    pub(crate) fn is_over(&self, g: &Ground, split: usize, region: RegionIx) -> bool {
        let backend = g.backend_of(split);
        let own = self.backend_load[backend * g.regions + region.at()];
        self.load[region.at()] > g.limit[region.at()] || own > g.keeping_limit(backend, region)
    }
}

/// Adds a split's weights to the ledger. Whatever rounding or invalid regions leave over is unplaced.
pub(crate) fn lay_weights(g: &Ground, ledger: &mut Ledger, split: usize, weights: &[Weight], shed: Bps) {
    let carried = 10_000 - u32::from(shed.get());
    let mut placed = 0_u16;
    for w in weights.iter().filter(|w| w.region.at() < g.regions) {
        // Round up, so that existing load is never underestimated.
        let part = (u32::from(w.share.get()) * carried).div_ceil(10_000).min(u32::from(10_000 - placed)) as u16;
        ledger.put(g, split, w.region, part);
        placed += part;
    }
    ledger.loose[split] = if weights.is_empty() { 0 } else { 10_000 - placed };
}

/// Converts one split to the form used in the plan.
pub(crate) fn shares(g: &Ground, ledger: &Ledger, split: usize) -> (Serving, Vec<Weight>) {
    let amounts: Vec<u64> = ledger.row(split).iter().map(|b| u64::from(*b)).collect();
    let mut weights: Vec<Weight> = apportion(&amounts)
        .into_iter()
        .enumerate()
        .filter(|(_, share)| *share > Bps::ZERO)
        .map(|(r, share)| Weight { region: RegionIx::from(r), share })
        .collect();
    if weights.is_empty() {
        // Everything is shed. The weights say where the first request goes once something fits again.
        let live = |r: &&RegionIx| {
            let place = g.place(split, **r);
            g.lawful(split, **r) && place.drain.is_none() && !matches!(place.stand, Stand::Out | Stand::Cut)
        };
        weights.extend(g.ranked(split).iter().find(live).map(|r| Weight { region: *r, share: Bps::FULL }));
    }
    (Serving::Routed { shed: Bps::clamped(u64::from(ledger.loose[split])) }, weights)
}

/// The regions to which the data plane may fail over on its own: the other permitted, undrained ones, grouped by ring.
pub(crate) fn spill(g: &Ground, split: usize, weights: &[Weight]) -> Vec<Vec<RegionIx>> {
    let mut order = Vec::with_capacity(g.regions);
    let plan = g.q.state.plan.as_ref().filter(|_| g.rises(g.service_of(split)));
    let standing = plan.and_then(|p| p.split(g.class_of(split), g.group_of(split)));
    let stood =
        |r: &RegionIx| standing.is_none_or(|s| s.share(*r) > Bps::ZERO || s.spill.iter().any(|ring| ring.contains(r)));
    for region in g.ranked(split) {
        let place = g.place(split, *region);
        let open = place.stand != Stand::Empty && place.drain.is_none() && !place.starting;
        let fit = !matches!(place.stand, Stand::Out | Stand::Cut) && (g.enters(split, *region) || stood(region));
        let alive = fit || g.case[split] == Case::AllDown;
        let carries = weights.iter().any(|w| w.region == *region);
        if open && alive && !carries && g.may(split, *region, MoveKind::Safety) {
            order.push(*region);
        }
    }
    let ring = |region: &RegionIx| g.ring(g.group_of(split), *region);
    order.chunk_by(|a, b| ring(a) == ring(b)).map(<[RegionIx]>::to_vec).collect()
}

/// Builds the complete plan from a ledger. A split whose row did not change keeps exactly its current weights.
pub(crate) fn write(g: &Ground, before: &Ledger, after: &Ledger, rewrite: &[bool]) -> Plan {
    let mut splits = Vec::with_capacity(g.splits());
    for (split, rewrite) in rewrite.iter().enumerate() {
        let (class, group) = (g.class_of(split), g.group_of(split));
        let closed = |serving| ClassSplit { class, group, serving, weights: Vec::new(), spill: Vec::new() };
        splits.push(match g.case[split] {
            Case::WrongJurisdiction => closed(Serving::WrongJurisdiction),
            Case::NoPlace => closed(Serving::NoPlace),
            Case::Open | Case::AllDown => {
                let same =
                    !rewrite && before.row(split) == after.row(split) && before.loose[split] == after.loose[split];
                let old = g.q.state.plan.as_ref().and_then(|p| p.split(class, group)).filter(|_| same);
                let (serving, weights) =
                    old.map_or_else(|| shares(g, after, split), |s| (s.serving, s.weights.clone()));
                let spill = spill(g, split, &weights);
                ClassSplit { class, group, serving, weights, spill }
            }
        });
    }
    let endpoints_out = endpoints_out(g, &splits);
    Plan { fleet: g.q.fleet.revision, splits, endpoints_out, replicas: Vec::new() }
}

/// The endpoints to exclude in regions that the plan uses: those that are Down or ejected as outliers while siblings
/// are alive.
///
/// During a mass-failure hold, only endpoints that were already excluded stay so. An endpoint that responds again is
/// not newly excluded. An excluded endpoint stays excluded while it is Unknown. The last endpoint of a region is never
/// excluded.
fn endpoints_out(g: &Ground, splits: &[ClassSplit]) -> Vec<tidegate_domain::EndpointIx> {
    let f = g.q.fleet;
    let before = g.q.state.plan.as_ref().map(|p| p.endpoints_out.as_slice()).unwrap_or_default();
    if g.all_up && before.is_empty() {
        return Vec::new();
    }
    let mut used = vec![false; g.backends.count() * g.regions];
    for s in splits {
        let backend = g.backends.of_class(s.class);
        for r in s.weights.iter().map(|w| w.region).chain(s.spill.iter().flatten().copied()) {
            used[backend * g.regions + r.at()] = true;
        }
    }
    let is = |i: usize, health: Health| g.health_of(i.into()) == health;
    let out = |i: &usize| before.binary_search(&(*i).into()).is_ok();
    let idle = g.q.judged.idle_endpoints(f);
    let members = || g.backends.members(f).filter(|(i, ..)| !idle.contains(i));
    let mut all: Vec<usize> = members()
        .filter(|(i, ..)| !is(*i, Health::Healthy))
        .filter(|(i, e, backend)| {
            let place = g.place_of(*backend, e.region);
            let beside_living = !matches!(place.stand, Stand::Out | Stand::Held | Stand::Empty);
            let answers = g.q.judged.endpoints.get(*i).is_some_and(|h| h.well_since.is_some());
            let acted = !(g.is_held(e.service) || answers)
                || out(i)
                || (g.safety_on && g.q.view.weighed.is_evicted((*i).into()));
            let worse = g.q.judged.is_left_alone((*i).into()) && (!g.is_held(e.service) || out(i));
            let goes = (is(*i, Health::Down) && acted || worse) && beside_living;
            let untold = is(*i, Health::Unknown) || (is(*i, Health::Down) && place.stand == Stand::Held);
            let stays = untold && out(i) && !matches!(place.stand, Stand::Out | Stand::Empty);
            used[backend * g.regions + e.region.at()] && (goes || stays)
        })
        .map(|(i, ..)| i)
        .collect();
    all.sort_unstable();
    all.dedup();
    if all.iter().any(|i| !is(*i, Health::Down)) {
        let sites = || members().map(|(i, e, backend)| (i, backend * g.regions + e.region.at()));
        let mut remains = vec![false; used.len()];
        sites().filter(|(i, _)| all.binary_search(i).is_err()).for_each(|(_, site)| remains[site] = true);
        let last: BTreeSet<usize> =
            sites().filter(|(_, site)| used[*site] && !remains[*site]).map(|(i, _)| i).collect();
        all.retain(|i| is(*i, Health::Down) || !last.contains(i));
    }
    all.into_iter().map(Into::into).collect()
}
