//! The layouts that baselines and oracles choose from: every region that can carry the load alone, plus the cheapest
//! mix at each moment if limits require one. Each unit gets the fleet's whole capacity here, which favours baselines
//! and oracles.

use crate::market::{Changes, MoveUnit, Rate, index};
use crate::oracle::{Game, Route};
use crate::replay::Step;
use std::collections::{BTreeMap, BTreeSet};
use tidegate_domain::{Bps, CostTerm, CostTerms, MoveKind, PolicyMask, Weight};

/// Maximum mixes kept: those that are cheapest most often.
const MIXES_MAX: usize = 24;

/// The share that each region gains going from `from` to `to`.
pub(crate) fn gains<'a>(from: &'a [Weight], to: &'a [Weight]) -> impl Iterator<Item = Weight> + 'a {
    let had = |w: &Weight| from.iter().find(|f| f.region == w.region).map_or(Bps::ZERO, |f| f.share);
    to.iter().map(move |w| Weight { share: w.share.saturating_sub(had(w)), ..*w }).filter(|w| w.share > Bps::ZERO)
}

/// Cost of a move. Each region's loss is distributed proportionally over the regions that gain.
pub(crate) fn moving(subject: &MoveUnit, from: &[Weight], to: &[Weight]) -> CostTerms {
    let mut sum = CostTerms::default();
    let moved = gains(from, to).map(|w| u64::from(w.share.get())).sum();
    for (lost, won) in gains(to, from).flat_map(|lost| gains(from, to).map(move |won| (lost, won))) {
        let terms = subject.costing.moving(lost.region, won.region);
        for term in CostTerm::ALL {
            sum[term] += terms[term].share(lost.share).mul_div(u64::from(won.share.get()), moved);
        }
    }
    sum
}

/// Builds the unit's game at these rates. Layouts that residency forbids are included, but not `open`.
pub(crate) fn game(subject: &MoveUnit, rates: &[Changes<Rate>], mask: &PolicyMask, home: &[Weight]) -> Game {
    let case = subject.case;
    let fleet = &subject.case.fleet;
    let class = subject.class();
    let may = |r: usize| {
        fleet.permits(class, r.into()) && mask.allows(class, fleet.regions[r].jurisdiction, MoveKind::Economic)
    };
    let mut permitted = layouts(subject, rates, may);
    if home.iter().all(|w| may(w.region.at())) {
        permitted.insert(home.to_vec());
    }
    let mut all = layouts(subject, rates, |_| true);
    all.extend(permitted.iter().cloned().chain([home.to_vec()]));
    let layouts: Vec<Vec<Weight>> = all.into_iter().collect();
    let mut costs = vec![0; case.ticks * layouts.len()];
    for (k, w) in layouts.iter().enumerate().flat_map(|(k, layout)| layout.iter().map(move |w| (k, w))) {
        let mut end = case.ticks;
        for (first, rate) in rates[w.region.at()].iter().rev() {
            let cost = rate.cost.share(w.share).0;
            (*first..end).for_each(|tick| costs[tick * layouts.len() + k] += cost);
            end = *first;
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

fn layouts(subject: &MoveUnit, rates: &[Changes<Rate>], may: impl Fn(usize) -> bool) -> BTreeSet<Vec<Weight>> {
    let fleet = &subject.case.fleet;
    let w = subject.costing.workload;
    let class = &fleet.classes[w.class.at()];
    let capacity_bps = |r: usize| {
        let limit = fleet.regions[r].safe_utilisation.of(fleet.regions[r].capacity.0);
        (limit.saturating_mul(10_000) / subject.costing.demand.0).min(10_000)
    };
    let near = |r: usize| w.rtt_max.is_none_or(|most| subject.rtt(r.into()).is_some_and(|rtt| rtt <= most));
    let serves = |r: usize| fleet.endpoints.iter().any(|e| e.service == class.service && e.region.at() == r);
    let usable = |r: &usize| may(*r) && serves(*r) && near(*r) && (!w.single_site || capacity_bps(*r) == 10_000);
    let mut order: Vec<usize> = (0..fleet.regions.len()).filter(usable).collect();
    let ring =
        |r: usize| if w.rtt_max.or(w.rtt_mean_max).is_some() { 0 } else { fleet.ring(subject.busiest(), r.into()) };
    let fill = |order: &[usize], most: u64| {
        let mut left = 10_000;
        let mut free = vec![most; fleet.providers.len()];
        let mut weights = Vec::new();
        for r in order {
            let free = &mut free[fleet.regions[*r].provider.at()];
            let share = capacity_bps(*r).min(left).min(*free);
            (left, *free) = (left - share, *free - share);
            weights.extend((share > 0).then(|| Weight { region: (*r).into(), share: Bps::clamped(share) }));
        }
        weights.sort();
        (left == 0).then_some(weights)
    };
    // A provider's share cap applies only if the other providers can carry the rest.
    let most =
        Some(u64::from(class.provider_share_max.get())).filter(|most| !w.single_site && fill(&order, *most).is_some());
    let most = most.unwrap_or(10_000);
    let nearest = order.iter().map(|r| ring(*r)).min();
    let alone: Vec<_> = order.iter().filter(|r| Some(ring(**r)) == nearest).map(|r| fill(&[*r], most)).collect();
    let mut mixes: BTreeMap<Vec<Weight>, usize> = BTreeMap::new();
    if alone.contains(&None) {
        for tick in rates.iter().flatten().map(|rate| rate.0).collect::<BTreeSet<_>>() {
            order.sort_by_cached_key(|r| (ring(*r), rates[*r][index(&rates[*r], tick)].1.cost, *r));
            if let Some(mix) = fill(&order, most) {
                *mixes.entry(mix).or_default() += 1;
            }
        }
    }
    let mut mixes: Vec<_> = mixes.into_iter().collect();
    mixes.sort_by_key(|(_, count)| std::cmp::Reverse(*count));
    mixes.into_iter().take(MIXES_MAX).map(|(mix, _)| mix).chain(alone.into_iter().flatten()).collect()
}

/// Converts a route to steps, as if it had been published.
pub(crate) fn path(game: &Game, route: &Route) -> Vec<Step> {
    let step = |(tick, k): &(usize, usize)| Step {
        at: game.time(*tick),
        weights: game.layouts[*k].clone(),
        shed: Bps::ZERO,
        kind: MoveKind::Economic,
        continues: false,
        cause: None,
    };
    [(0, game.home)].iter().chain(route).map(step).collect()
}
