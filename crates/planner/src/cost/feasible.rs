//! Determines where an economic move may put load: regions that are permitted, healthy, near enough and have headroom.
//! It checks whether prices are fresh, but never reads their values. A carbon ceiling only ranks these regions (I7).
//!
//! A class fills the regions within its `carbonCeiling` first. Leaving a region above the ceiling needs neither regret
//! nor payback, but is still an economic move, which the other rules can hold. For failovers, see `context::carbon`.
//! A region whose intensity is unknown is avoided but not left, and the class returns to a nearer region only once that
//! is 10% below the ceiling, or the return pays.
//!
//! Economic moves never fill a pool's `spare` instances.

use super::CostContext;
use super::model::RemoteDatabase;
use super::moves::share;
use super::prices::InstancePrice;
use crate::context::LocationStatus;
use crate::context::carbon::dead_band;
use crate::context::pods::Load;
use crate::draft::ledger::{FillPass, MIN_REGION_SHARE, Receivers, quantum, receives};
use tidegate_domain::{Bps, ClassIx, CostTerm, CostTerms, GroupIx, Millis, MoveKind, PicoDollars, RegionIx, Weight};

/// Headroom is rounded down to multiples of this many basis points, so that it does not change with every request.
const GRAIN: u16 = 100;

/// Σ `coefficients[region]` × basis points ≤ `bound`.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct LinearConstraint {
    pub coefficients: Vec<u64>,
    pub bound: u64,
}

/// A linear program for a solver: find the cheapest shares by region that sum to 10,000 basis points.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct LayoutProblem {
    /// The class and group that it is for.
    pub of: (ClassIx, Option<GroupIx>),
    /// By region: the hourly cost of the entire load there.
    pub hourly: Vec<PicoDollars>,
    /// By region: the maximum share.
    pub max_share: Vec<Bps>,
    /// Constraints on provider shares, far rings, carbon and mean round-trip time.
    pub limits: Vec<LinearConstraint>,
}

/// A solver's solution. It is rounded and validated here, then evaluated like any other layout.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct LayoutProposal {
    /// [`LayoutProblem::of`].
    pub of: (ClassIx, Option<GroupIx>),
    /// By region, in any unit.
    pub amounts: Vec<u64>,
}

/// The reason a region may not receive more load.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum BarReason {
    /// Residency, policy, health, a drain or its provider's API excludes it for this split.
    Closed(usize),
    Evicted,
    Stale,
    Unmeasured,
    Slow(Millis),
    Ring(u16),
    /// Its carbon intensity is above the ceiling or unknown, and other regions can carry the load.
    Carbon,
    Full,
}

impl BarReason {
    /// Whether the region could take load, but preferred regions can take all of it.
    pub(super) fn is_outranked(self) -> bool {
        matches!(self, Self::Ring(_) | Self::Carbon)
    }
}

/// A region's place in the order in which regions are filled. Lower ranks come first, and `is_avoided` counts most.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord)]
struct Rank {
    /// It is avoided for its carbon intensity.
    is_avoided: bool,
    ring: u16,
}

/// The unit of cost evaluation: one split, or all splits of a single-site class.
#[derive(Debug)]
pub(super) struct CostSubject<'a> {
    pub(super) key: (ClassIx, Option<GroupIx>),
    /// Never empty.
    pub(super) splits: Vec<usize>,
    pub(super) model: super::CostModel<'a>,
    /// One for each split whose client group declares its region.
    pub(super) edges: Vec<super::EdgeLoad>,
    pub(super) databases: Vec<RemoteDatabase>,
    pub(super) current: Vec<Weight>,
}

impl CostSubject<'_> {
    /// The cost of an hour of the whole load in `region`, whose instances cost `price`.
    pub(super) fn hourly(&self, region: RegionIx, price: Option<&InstancePrice>, rtt: Option<Millis>) -> CostTerms {
        let mut terms = self.model.hourly(region, price, rtt, &self.edges);
        for database in &self.databases {
            terms[CostTerm::Egress] += self.model.database_traffic(region, *database);
        }
        terms
    }

    /// The first region of `weights` that is known to be above the carbon ceiling.
    pub(super) fn above_ceiling(&self, evaluator: &CostContext, weights: &[Weight]) -> Option<RegionIx> {
        weights.iter().map(|w| w.region).find(|r| evaluator.is_above_ceiling(self.model.workload, *r))
    }

    /// Adjusts the regions' ranks for the carbon ceiling.
    fn rank_by_carbon(&self, evaluator: &CostContext, max_share: &[Bps], ranks: &mut [Rank]) {
        let Some(ceiling) = self.model.workload.carbon_ceiling else { return };
        let is_clean =
            |r: usize| max_share[r] > Bps::ZERO && evaluator.intensity(r.into()).is_some_and(|mg| mg <= ceiling);
        let avoids_unknown = (0..ranks.len()).any(is_clean) || self.above_ceiling(evaluator, &self.current).is_some();
        let farthest_used = self.current.iter().map(|w| ranks[w.region.at()].ring).max().unwrap_or(0);
        for (region, Rank { is_avoided, ring }) in ranks.iter_mut().enumerate() {
            let intensity = evaluator.intensity(region.into());
            let is_unused = share(&self.current, region.into()) == Bps::ZERO;
            *is_avoided = intensity.map_or(is_unused && avoids_unknown, |mg| mg > ceiling);
            // Nearer rings must be filled first, so a near region whose intensity hovers around the ceiling would pull
            // the load back each time it dips below. Until it is 10% below, it ranks no nearer than the regions in use,
            // and a return has to pay for itself.
            if is_unused && intensity.is_none_or(|mg| mg > ceiling - dead_band(ceiling)) {
                *ring = farthest_used.max(*ring);
            }
        }
    }
}

/// The feasible set of one subject.
#[derive(Debug)]
pub(super) struct Feasible {
    /// By region: the maximum share.
    pub(super) max_share: Vec<Bps>,
    /// By region: the reason it may not receive more.
    pub(super) bars: Vec<Option<BarReason>>,
    limits: Vec<LinearConstraint>,
    /// The allowed number of regions with load.
    pub(super) count: std::ops::RangeInclusive<usize>,
}

impl Feasible {
    pub(super) fn of(evaluator: &CostContext, subject: &CostSubject) -> Self {
        let cx = evaluator.cx;
        let workload = subject.model.workload;
        let regions = || cx.all_regions();
        let (max_share, bars): (Vec<Bps>, _) = regions().map(|r| share_limit(evaluator, subject, r)).unzip();
        let open = max_share.iter().filter(|r| **r > Bps::ZERO).count();
        let count =
            if workload.single_site { 1..=1 } else { cx.min_regions(subject.splits[0]).min(open).max(1)..=cx.regions };
        let mut this = Self { max_share, bars, limits: Vec::new(), count };
        let providers: Vec<usize> = regions().map(|r| cx.q.fleet.provider_of(r).at()).collect();
        let configured = u64::from(cx.q.fleet.classes[subject.key.0.at()].provider_share_max.get());
        // As in the safety tier, the provider share limit applies only if other providers can carry the rest.
        let limits_providers =
            configured < 10_000 && !workload.single_site && this.capacity(&providers, configured, |_| true) >= 10_000;
        let bound = if limits_providers { configured } else { 10_000 };
        if limits_providers {
            for provider in 0..cx.q.fleet.providers.len() {
                let coefficients = providers.iter().map(|p| u64::from(*p == provider)).collect();
                this.limits.push(LinearConstraint { coefficients, bound });
            }
        }
        if let Some(mean) = workload.rtt_mean_max {
            let coefficients = regions().map(|r| evaluator.rtt(subject, r).unwrap_or_default().0).collect();
            this.limits.push(LinearConstraint { coefficients, bound: mean.0.saturating_mul(10_000) });
        }
        let by_ring = workload.rtt_mean_max.is_none() && workload.rtt_max.is_none();
        let busiest = subject.splits.iter().rev().max_by_key(|s| cx.demand[**s]).copied().unwrap_or_default();
        let ring = |region| if by_ring { cx.ring(cx.group_of(busiest), region) } else { 0 };
        let mut ranks: Vec<_> = regions().map(|r| Rank { is_avoided: false, ring: ring(r) }).collect();
        subject.rank_by_carbon(evaluator, &this.max_share, &mut ranks);
        let is_slow =
            |r: usize| workload.rtt_mean_max.is_some_and(|mean| evaluator.rtt(subject, r.into()) > Some(mean));
        this.fill_by_rank(&ranks, &providers, bound, is_slow);
        this
    }

    /// The total basis points that the matching regions can take, with at most `bound` per provider.
    fn capacity(&self, providers: &[usize], bound: u64, matches: impl Fn(usize) -> bool) -> u64 {
        let regions = || (0..self.max_share.len()).filter(|r| matches(*r));
        let max_shares = || regions().map(|r| (providers[r], u64::from(self.max_share[r].get())));
        if *self.count.end() == 1 {
            return if max_shares().any(|(_, max_share)| max_share == 10_000) { 10_000 } else { 0 };
        }
        let mut by_provider = vec![0; providers.iter().max().map_or(0, |p| p + 1)];
        for (provider, max_share) in max_shares() {
            by_provider[provider] += max_share;
        }
        // If too few regions match for the minimum count, each missing one needs its minimum share elsewhere.
        let open_regions = max_shares().filter(|(_, max_share)| *max_share > 0).count();
        let missing = self.count.start().saturating_sub(open_regions) as u64;
        let reserved = missing * u64::from(MIN_REGION_SHARE);
        let total: u64 = by_provider.into_iter().map(|max_share| max_share.min(bound)).sum();
        total.min(10_000_u64.saturating_sub(reserved))
    }

    /// Adds constraints so that only load that does not fit within a rank goes beyond it. Slow regions add nothing
    /// to a rank's capacity, so that these constraints never force load into one.
    fn fill_by_rank(&mut self, ranks: &[Rank], providers: &[usize], bound: u64, is_slow: impl Fn(usize) -> bool) {
        let last = ranks.iter().copied().max().unwrap_or_default();
        let farthest = ranks.iter().map(|rank| rank.ring).max().unwrap_or(0);
        let all =
            [false, true].into_iter().flat_map(|is_avoided| (0..=farthest).map(move |ring| Rank { is_avoided, ring }));
        for rank in all.take_while(|rank| *rank < last) {
            let beyond = 10_000 - self.capacity(providers, bound, |r| ranks[r] <= rank && !is_slow(r));
            let coefficients = ranks.iter().map(|r| u64::from(*r > rank)).collect();
            self.limits.push(LinearConstraint { coefficients, bound: beyond });
            if beyond == 0 {
                for (bar, Rank { is_avoided, ring }) in self.bars.iter_mut().zip(ranks).filter(|(_, r)| **r > rank) {
                    bar.get_or_insert(if *is_avoided && !rank.is_avoided {
                        BarReason::Carbon
                    } else {
                        BarReason::Ring(*ring)
                    });
                }
                return;
            }
        }
    }

    /// Whether the weights satisfy every constraint, allowing `tolerance` in the worst region that they use.
    pub(super) fn admits(&self, weights: &[Weight], tolerance: Bps) -> bool {
        let satisfies = |limit: &LinearConstraint| {
            let coefficient = |w: &Weight| limit.coefficients[w.region.at()];
            let slack = weights.iter().map(coefficient).max().unwrap_or(0) * u64::from(tolerance.get());
            let sum: u64 = weights.iter().map(|w| coefficient(w) * u64::from(w.share.get())).sum();
            sum <= limit.bound.saturating_add(slack)
        };
        self.count.contains(&weights.len())
            && weights.iter().all(|w| w.share.saturating_sub(tolerance) <= self.max_share[w.region.at()])
            && self.limits.iter().all(satisfies)
    }

    /// The linear program for the subject's cheapest layout. Returns `None` if no solver is needed, because the subject
    /// must stay in one region or the cheapest region can take everything.
    pub(super) fn problem(self, subject: &CostSubject, hourly: impl Fn(usize) -> PicoDollars) -> Option<LayoutProblem> {
        let open = |r: &usize| self.max_share[*r] > Bps::ZERO && !self.bars[*r].is_some_and(BarReason::is_outranked);
        let cheapest = (0..self.max_share.len()).filter(open).min_by_key(|r| hourly(*r))?;
        if *self.count.end() == 1 || self.admits(&[Weight { region: cheapest.into(), share: Bps::FULL }], Bps::ZERO) {
            return None;
        }
        let Self { mut max_share, mut limits, count, .. } = self;
        // A linear program cannot require a minimum number of regions. Instead, cap every share so low that fewer
        // regions cannot carry the load.
        if let Some(bound) = u64::from(10_000 - MIN_REGION_SHARE).checked_div(*count.start() as u64 - 1) {
            max_share.iter_mut().for_each(|max_share| *max_share = Bps::clamped(bound).min(*max_share));
        }
        // The solver's shares are rounded to whole basis points afterwards, which could push a solution at the bound
        // over it and get it rejected. Tighten the bound by what one basis point in each region can add.
        for limit in limits.iter_mut().filter(|l| l.coefficients.iter().any(|c| *c > 1)) {
            limit.bound = limit.bound.saturating_sub(limit.coefficients.iter().sum());
        }
        Some(LayoutProblem { of: subject.key, hourly: (0..max_share.len()).map(hourly).collect(), max_share, limits })
    }
}

/// The maximum share of a region, and any reason that it may not receive more. A barred region keeps its current share
/// unless it is far too slow.
fn share_limit(evaluator: &CostContext, subject: &CostSubject, region: RegionIx) -> (Bps, Option<BarReason>) {
    let cx = evaluator.cx;
    let workload = subject.model.workload;
    let current = share(&subject.current, region);
    let pass = FillPass { kind: MoveKind::Economic, capped: true, to: Receivers::Fit };
    let location = cx.location(subject.splits[0], region);
    let is_closed = |split: usize| location.status == LocationStatus::Empty || !receives(cx, split, region, pass);
    if let Some(split) = subject.splits.iter().find(|split| is_closed(**split)) {
        return (current, Some(BarReason::Closed(*split)));
    }
    let needs_rtt =
        workload.rtt_max.is_some() || workload.rtt_mean_max.is_some() || workload.latency_price > PicoDollars::ZERO;
    if location.evicted > 0 {
        return (current, Some(BarReason::Evicted));
    }
    if evaluator.fresh_until(region) <= cx.q.view.wall {
        return (current, Some(BarReason::Stale));
    }
    match evaluator.rtt(subject, region) {
        None if needs_rtt => return (current, Some(BarReason::Unmeasured)),
        // Round-trip times are measured in powers of two, so one step over the limit may be noise. Such a region only
        // gets no more load. One at more than twice the limit must give up what it has.
        Some(rtt) if workload.rtt_max.is_some_and(|bound| rtt.0 / 2 > bound.0) => {
            return (Bps::ZERO, Some(BarReason::Slow(rtt)));
        }
        Some(rtt) if workload.rtt_max.is_some_and(|bound| rtt > bound) => return (current, Some(BarReason::Slow(rtt))),
        Some(_) | None => {}
    }
    let per_basis_point: Load = subject.splits.iter().map(|s| quantum(cx, *s)).sum();
    let own_load: Load =
        subject.splits.iter().map(|s| quantum(cx, *s) * Load::from(evaluator.ledger.get(*s, region))).sum();
    let free =
        (evaluator.ledger.free(cx, subject.splits[0], region) + own_load).saturating_sub(evaluator.spare[region.at()]);
    let fits = if free >= per_basis_point * 10_000 { 10_000 } else { (free / per_basis_point) as u16 / GRAIN * GRAIN };
    let max_share = Bps::clamped(u64::from(fits)).max(current);
    let is_full = max_share == Bps::ZERO || (workload.single_site && max_share < Bps::FULL);
    (max_share, is_full.then_some(BarReason::Full))
}
