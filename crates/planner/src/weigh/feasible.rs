//! Determines where an economic move may put load: regions that are permitted, healthy, near enough and have headroom.
//! It checks whether prices are fresh, but never reads their values (I7).

use super::Scales;
use super::moves::share;
use crate::ledger::{FOOTHOLD, Pass, Receivers, quantum, receives};
use crate::place::Stand;
use crate::pods::Load;
use tidegate_domain::{Bps, ClassIx, GroupIx, Millis, MoveKind, PicoDollars, RegionIx, Weight};

/// Headroom is rounded down to multiples of this many basis points, so that it does not change with every request.
const GRAIN: u16 = 100;

/// Σ `each[region]` × basis points ≤ `most`.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Limit {
    /// Coefficients by region.
    pub each: Vec<u64>,
    /// The upper bound of the sum.
    pub most: u64,
}

/// A linear program for a solver: find the cheapest shares by region that sum to 10,000 basis points.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Problem {
    /// The class and group that it is for.
    pub of: (ClassIx, Option<GroupIx>),
    /// By region: the hourly cost of the entire load there.
    pub hourly: Vec<PicoDollars>,
    /// By region: the maximum share.
    pub room: Vec<Bps>,
    /// Constraints on provider shares, far rings and mean round-trip time.
    pub limits: Vec<Limit>,
}

/// A solver's solution. It is rounded and validated here, then evaluated like any other layout.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Proposal {
    /// [`Problem::of`].
    pub of: (ClassIx, Option<GroupIx>),
    /// By region, in any unit.
    pub amounts: Vec<u64>,
}

/// The reason a region may not receive more load.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Bar {
    /// Residency, policy, health, a drain or its provider's API excludes it for this split.
    Closed(usize),
    Evicted,
    Stale,
    Unmeasured,
    Slow(Millis),
    Ring(u16),
    Full,
}

/// The unit of cost evaluation: one split, or all splits of a single-site class.
#[derive(Debug)]
pub(super) struct Subject<'a> {
    pub(super) of: (ClassIx, Option<GroupIx>),
    /// Never empty.
    pub(super) splits: Vec<usize>,
    pub(super) costing: super::Costing<'a>,
    pub(super) standing: Vec<Weight>,
}

/// The feasible set of one subject.
#[derive(Debug)]
pub(super) struct Feasible {
    /// By region: the maximum share.
    pub(super) room: Vec<Bps>,
    /// By region: the reason it may not receive more.
    pub(super) bars: Vec<Option<Bar>>,
    limits: Vec<Limit>,
    /// The allowed number of regions with load.
    pub(super) count: std::ops::RangeInclusive<usize>,
}

impl Feasible {
    pub(super) fn of(scales: &Scales, subject: &Subject) -> Self {
        let (g, workload) = (scales.g, subject.costing.workload);
        let regions = || (0..g.regions).map(RegionIx::from);
        let (room, bars): (Vec<Bps>, _) = regions().map(|r| room(scales, subject, r)).unzip();
        let open = room.iter().filter(|r| **r > Bps::ZERO).count();
        let count = if workload.one_site { 1..=1 } else { g.keep_on(subject.splits[0]).min(open).max(1)..=g.regions };
        let mut this = Self { room, bars, limits: Vec::new(), count };
        let providers: Vec<usize> = regions().map(|r| g.q.fleet.provider_of(r).at()).collect();
        let wished = u64::from(g.q.fleet.classes[subject.of.0.at()].provider_share_max.get());
        // As in the safety tier, the provider share limit applies only if other providers can carry the rest.
        let binds = wished < 10_000 && !workload.one_site && this.holds(&providers, wished, |_| true) >= 10_000;
        let most = if binds { wished } else { 10_000 };
        for provider in (0..g.q.fleet.providers.len()).filter(|_| binds) {
            this.limits.push(Limit { each: providers.iter().map(|p| u64::from(*p == provider)).collect(), most });
        }
        if let Some(mean) = workload.rtt_mean_max {
            let each = regions().map(|r| scales.rtt(subject, r).unwrap_or_default().0).collect();
            this.limits.push(Limit { each, most: mean.0.saturating_mul(10_000) });
        } else if workload.rtt_max.is_none() {
            let busiest = subject.splits.iter().rev().max_by_key(|s| g.demand[**s]).copied().unwrap_or_default();
            let rings: Vec<u16> = regions().map(|r| g.ring(g.group_of(busiest), r)).collect();
            this.keep_near(&rings, &providers, most);
        }
        this
    }

    /// The total basis points that the matching regions can take, with at most `most` per provider.
    fn holds(&self, providers: &[usize], most: u64, such: impl Fn(usize) -> bool) -> u64 {
        let rooms = || (0..self.room.len()).filter(|r| such(*r)).map(|r| (providers[r], u64::from(self.room[r].get())));
        if *self.count.end() == 1 {
            return if rooms().any(|(_, room)| room == 10_000) { 10_000 } else { 0 };
        }
        let mut by = vec![0; providers.iter().max().map_or(0, |p| p + 1)];
        rooms().for_each(|(provider, room)| by[provider] += room);
        let missing = self.count.start().saturating_sub(rooms().filter(|(_, room)| *room > 0).count()) as u64;
        let footholds = missing * u64::from(FOOTHOLD);
        by.into_iter().map(|room| room.min(most)).sum::<u64>().min(10_000_u64.saturating_sub(footholds))
    }

    /// Adds constraints so that only load that does not fit within a ring goes beyond it.
    fn keep_near(&mut self, rings: &[u16], providers: &[usize], most: u64) {
        for ring in 0..rings.iter().copied().max().unwrap_or(0) {
            let beyond = 10_000 - self.holds(providers, most, |r| rings[r] <= ring);
            self.limits.push(Limit { each: rings.iter().map(|r| u64::from(*r > ring)).collect(), most: beyond });
            if beyond == 0 {
                for (bar, far) in self.bars.iter_mut().zip(rings).filter(|(_, r)| **r > ring) {
                    bar.get_or_insert(Bar::Ring(*far));
                }
                return;
            }
        }
    }

    /// Whether the weights satisfy every constraint, with a tolerance of `give` in the worst region that they use.
    pub(super) fn admits(&self, weights: &[Weight], give: Bps) -> bool {
        let keeps = |limit: &Limit| {
            let each = || weights.iter().map(|w| (limit.each[w.region.at()], u64::from(w.share.get())));
            let slack = each().map(|(each, _)| each).max().unwrap_or(0) * u64::from(give.get());
            each().map(|(each, share)| each * share).sum::<u64>() <= limit.most.saturating_add(slack)
        };
        self.count.contains(&weights.len())
            && weights.iter().all(|w| w.share.saturating_sub(give) <= self.room[w.region.at()])
            && self.limits.iter().all(keeps)
    }

    /// Returns `None` if the cheapest region can take everything, so that no solver is needed.
    pub(super) fn problem(self, subject: &Subject, hourly: impl Fn(usize) -> PicoDollars) -> Option<Problem> {
        let open = |r: &usize| self.room[*r] > Bps::ZERO && !matches!(self.bars[*r], Some(Bar::Ring(_)));
        let cheapest = (0..self.room.len()).filter(open).min_by_key(|r| hourly(*r))?;
        if *self.count.end() == 1 || self.admits(&[Weight { region: cheapest.into(), share: Bps::FULL }], Bps::ZERO) {
            return None;
        }
        let Self { mut room, mut limits, count, .. } = self;
        // A minimum region count is not a linear constraint. Instead, cap each region so that one region fewer cannot
        // carry everything.
        if let Some(most) = u64::from(10_000 - FOOTHOLD).checked_div(*count.start() as u64 - 1) {
            room.iter_mut().for_each(|room| *room = Bps::clamped(most).min(*room));
        }
        // The solution need not be in whole basis points, so leave a margin for rounding.
        for limit in limits.iter_mut().filter(|l| l.each.iter().any(|each| *each > 1)) {
            limit.most = limit.most.saturating_sub(limit.each.iter().sum());
        }
        Some(Problem { of: subject.of, hourly: (0..room.len()).map(hourly).collect(), room, limits })
    }
}

/// The maximum share of a region, and any reason that it may not receive more. A barred region keeps its current share
/// unless it is far too slow.
fn room(scales: &Scales, subject: &Subject, region: RegionIx) -> (Bps, Option<Bar>) {
    let (g, w) = (scales.g, subject.costing.workload);
    let has = share(&subject.standing, region);
    let pass = Pass { kind: MoveKind::Economic, capped: true, to: Receivers::Fit };
    let place = g.place(subject.splits[0], region);
    if let Some(split) = subject.splits.iter().find(|s| place.stand == Stand::Empty || !receives(g, **s, region, pass))
    {
        return (has, Some(Bar::Closed(*split)));
    }
    let counts = w.rtt_max.is_some() || w.rtt_mean_max.is_some() || w.latency_price > PicoDollars::ZERO;
    match scales.rtt(subject, region) {
        _ if place.evicted > 0 => return (has, Some(Bar::Evicted)),
        _ if scales.fresh_until(region) <= g.q.view.wall => return (has, Some(Bar::Stale)),
        None if counts => return (has, Some(Bar::Unmeasured)),
        // Round-trip times are measured in powers of two, so one step over the limit may be noise and is no reason to
        // leave.
        Some(rtt) if w.rtt_max.is_some_and(|most| rtt.0 / 2 > most.0) => return (Bps::ZERO, Some(Bar::Slow(rtt))),
        Some(rtt) if w.rtt_max.is_some_and(|most| rtt > most) => return (has, Some(Bar::Slow(rtt))),
        Some(_) | None => {}
    }
    let one: Load = subject.splits.iter().map(|s| quantum(g, *s)).sum();
    let own: Load = subject.splits.iter().map(|s| quantum(g, *s) * Load::from(scales.ledger.get(*s, region))).sum();
    let free = (scales.ledger.free(g, subject.splits[0], region) + own).saturating_sub(scales.spare[region.at()]);
    let fits = if free >= one * 10_000 { 10_000 } else { (free / one) as u16 / GRAIN * GRAIN };
    let room = Bps::clamped(u64::from(fits)).max(has);
    (room, (room == Bps::ZERO || (w.one_site && room < Bps::FULL)).then_some(Bar::Full))
}
