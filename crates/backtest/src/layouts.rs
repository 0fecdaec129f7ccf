//! The layouts that baselines and oracles choose from: every region that can carry the load alone, plus the cheapest
//! mix at each moment if limits require one.
//!
//! The controller shares each region's capacity among all classes, but here each unit is played alone and gets all of
//! it. That can only help the baselines and oracles, so it never flatters the controller.

use crate::market::{Changes, MoveUnit, Rate, value_at};
use crate::oracle::{Game, Route, gains};
use crate::replay::Step;
use std::collections::{BTreeMap, BTreeSet};
use tidegate_domain::{Bps, CostTerm, CostTerms, Fleet, MoveKind, PolicyMask, Weight};

/// Maximum mixes kept: those that are cheapest most often. The work of an oracle grows with the square of the layouts.
const MIXES_MAX: usize = 24;
/// The whole load, in basis points.
const WHOLE: u64 = 10_000;

/// Cost of a move. Each region's loss is distributed proportionally over the regions that gain.
pub(crate) fn moving(subject: &MoveUnit, from: &[Weight], to: &[Weight]) -> CostTerms {
    let mut sum = CostTerms::default();
    let moved = gains(from, to).map(|w| u64::from(w.share.get())).sum();
    // The losses of a move are the gains of its reverse.
    for loss in gains(to, from) {
        for gain in gains(from, to) {
            let terms = subject.costing.moving(loss.region, gain.region);
            for term in CostTerm::ALL {
                sum[term] += terms[term].share(loss.share).mul_div(u64::from(gain.share.get()), moved);
            }
        }
    }
    sum
}

/// Builds the unit's game at these rates. Layouts that residency forbids are included, but not `open`.
pub(crate) fn game(subject: &MoveUnit, rates: &[Changes<Rate>], mask: &PolicyMask, home: &[Weight]) -> Game {
    let case = subject.case;
    let fleet = &subject.case.fleet;
    let class = subject.class();
    let is_permitted = |r: usize| {
        fleet.permits(class, r.into()) && mask.allows(class, fleet.regions[r].jurisdiction, MoveKind::Economic)
    };
    let mut permitted = layouts(subject, rates, is_permitted);
    if home.iter().all(|w| is_permitted(w.region.at())) {
        permitted.insert(home.to_vec());
    }
    let mut all = layouts(subject, rates, |_| true);
    all.extend(permitted.iter().cloned().chain([home.to_vec()]));
    let layouts: Vec<Vec<Weight>> = all.into_iter().collect();
    let mut costs = vec![0; case.ticks * layouts.len()];
    for (layout_index, layout) in layouts.iter().enumerate() {
        for weight in layout {
            // A rate applies from its first tick until the next rate's, so they are walked backwards.
            let mut end = case.ticks;
            for (first, rate) in rates[weight.region.at()].iter().rev() {
                let cost = rate.cost.share(weight.share).0;
                (*first..end).for_each(|tick| costs[tick * layouts.len() + layout_index] += cost);
                end = *first;
            }
        }
    }

    let moves_from = |from: &Vec<Weight>| layouts.iter().map(|to| moving(subject, from, to).total().0).collect();
    Game {
        tick: case.time(1),
        home: layouts.partition_point(|layout| layout.as_slice() < home),
        open: layouts.iter().map(|layout| permitted.contains(layout)).collect(),
        moves: layouts.iter().map(moves_from).collect(),
        dwell_time: fleet.rules.min_dwell,
        frozen: fleet.rules.freeze.iter().map(|f| f.from - case.start..f.until - case.start).collect(),
        costs,
        layouts,
    }
}

/// The layouts that use only regions for which `is_permitted` holds.
fn layouts(subject: &MoveUnit, rates: &[Changes<Rate>], is_permitted: impl Fn(usize) -> bool) -> BTreeSet<Vec<Weight>> {
    let limits = RegionLimits { subject, fleet: &subject.case.fleet };
    let mut regions: Vec<usize> =
        (0..limits.fleet.regions.len()).filter(|r| is_permitted(*r) && limits.is_usable(*r)).collect();
    let provider_cap = limits.provider_cap(&regions);
    let nearest = regions.iter().map(|r| limits.ring(*r)).min();
    let in_nearest_ring = regions.iter().filter(|r| Some(limits.ring(**r)) == nearest);
    let alone: Vec<Option<Vec<Weight>>> = in_nearest_ring.map(|r| limits.fill(&[*r], provider_cap)).collect();
    // If some region cannot carry the load alone, count how often each mix is the cheapest after a change of rates.
    let mut mixes: BTreeMap<Vec<Weight>, usize> = BTreeMap::new();
    if alone.contains(&None) {
        let change_ticks: BTreeSet<usize> = rates.iter().flatten().map(|(tick, _)| *tick).collect();
        for tick in change_ticks {
            regions.sort_by_cached_key(|r| (limits.ring(*r), value_at(&rates[*r], tick).cost, *r));
            if let Some(mix) = limits.fill(&regions, provider_cap) {
                *mixes.entry(mix).or_default() += 1;
            }
        }
    }
    let mut mixes: Vec<_> = mixes.into_iter().collect();
    mixes.sort_by_key(|(_, count)| std::cmp::Reverse(*count));
    let commonest_mixes = mixes.into_iter().take(MIXES_MAX).map(|(mix, _)| mix);
    commonest_mixes.chain(alone.into_iter().flatten()).collect()
}

/// The limits on where one unit can run. Regions are indexes, and shares are basis points of the unit's load.
struct RegionLimits<'a> {
    subject: &'a MoveUnit<'a>,
    fleet: &'a Fleet,
}

impl RegionLimits<'_> {
    /// The largest share that the region can carry within its safe utilisation.
    fn capacity(&self, region: usize) -> u64 {
        let region = &self.fleet.regions[region];
        let limit = region.safe_utilisation.of(region.capacity.0);
        (limit.saturating_mul(WHOLE) / self.subject.costing.demand.0).min(WHOLE)
    }

    /// Whether the region has an endpoint and is near enough. A single-site class must also fit there whole.
    fn is_usable(&self, region: usize) -> bool {
        let workload = self.subject.costing.workload;
        let service = self.fleet.classes[workload.class.at()].service;
        self.fleet.endpoints.iter().any(|e| e.service == service && e.region.at() == region)
            && workload.rtt_max.is_none_or(|most| self.subject.rtt(region.into()).is_some_and(|rtt| rtt <= most))
            && (!workload.single_site || self.capacity(region) == WHOLE)
    }

    /// The region's distance from the busiest client group. For a class with a round-trip limit, all are equally near.
    fn ring(&self, region: usize) -> usize {
        let workload = self.subject.costing.workload;
        let has_rtt_limit = workload.rtt_max.is_some() || workload.rtt_mean_max.is_some();
        if has_rtt_limit { 0 } else { self.fleet.ring(self.subject.busiest(), region.into()) }
    }

    /// The largest share at one provider. The class's cap applies only if `regions` can carry the whole load under it.
    fn provider_cap(&self, regions: &[usize]) -> u64 {
        let workload = self.subject.costing.workload;
        let cap = u64::from(self.fleet.classes[workload.class.at()].provider_share_max.get());
        if !workload.single_site && self.fill(regions, cap).is_some() { cap } else { WHOLE }
    }

    /// Gives each of `regions` in turn as much as it can take. `None` if some load is left over.
    fn fill(&self, regions: &[usize], provider_cap: u64) -> Option<Vec<Weight>> {
        let mut left = WHOLE;
        let mut free_by_provider = vec![provider_cap; self.fleet.providers.len()];
        let mut weights = Vec::new();
        for &region in regions {
            let free = &mut free_by_provider[self.fleet.regions[region].provider.at()];
            let share = self.capacity(region).min(left).min(*free);
            left -= share;
            *free -= share;
            if share > 0 {
                weights.push(Weight { region: region.into(), share: Bps::clamped(share) });
            }
        }
        weights.sort();
        (left == 0).then_some(weights)
    }
}

/// Converts a route to steps, as if it had been published.
pub(crate) fn path(game: &Game, route: &Route) -> Vec<Step> {
    let step = |(tick, layout_index): &(usize, usize)| Step {
        at: game.time(*tick),
        weights: game.layouts[*layout_index].clone(),
        shed: Bps::ZERO,
        kind: MoveKind::Economic,
        continues: false,
        cause: None,
    };
    [(0, game.home)].iter().chain(route).map(step).collect()
}
