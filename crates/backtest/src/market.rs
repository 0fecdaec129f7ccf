//! Costs in every tick, using the planner's own cost terms, either as known at the time or as they turned out.

use crate::case::Case;
use crate::dollars;
use crate::replay::{Replay, Step, class_of};
use std::collections::{BTreeMap, BTreeSet};
use tidegate_domain::{
    Bps, ClassIx, CostTerm, FeedFact, FeedReading, GroupIx, MilliRps, Millis, PicoDollars, Quote, RegionIx, Wall,
    Weight, Workload, apportion,
};
use tidegate_planner::cost::{CostModel, InstancePrice, accept_reading};

/// A step function: each value applies from its tick on, and the first from tick 0.
pub(crate) type Changes<T> = Vec<(usize, T)>;

pub(crate) fn index<T>(changes: &Changes<T>, tick: usize) -> usize {
    changes.partition_point(|change| change.0 <= tick) - 1
}

fn push_if_changed<T: PartialEq>(changes: &mut Changes<T>, tick: usize, value: T) {
    if changes.last().is_none_or(|last| last.1 != value) {
        changes.push((tick, value));
    }
}

#[derive(Debug, PartialEq)]
pub(crate) struct Market {
    /// By region. `None` if the region has no pool.
    pub(crate) prices: Vec<Changes<Option<InstancePrice>>>,
    /// Total ticks, across all pools, in which a value was stale or missing.
    stale: usize,
    /// Demand readings, for the splits that have any.
    demand: BTreeMap<(ClassIx, GroupIx), Changes<MilliRps>>,
}

impl Market {
    /// Builds the market with each reading effective from the time that `from` returns. A value applies until the next
    /// one, however stale.
    pub(crate) fn of(case: &Case, from: fn(&FeedReading) -> Wall) -> Self {
        let fleet = &*case.fleet;
        let economics = case.economics();
        let regions = case.fleet.regions.len();
        let classes: BTreeMap<String, ClassIx> =
            (0..fleet.classes.len()).map(|c| (fleet.class_name(c.into()), c.into())).collect();
        let capacity = fleet.regions.iter().fold(0, |sum, r| r.capacity.0.saturating_add(sum));
        let mut readings: Vec<&FeedReading> = case.readings.iter().collect();
        readings.sort_by_key(|r| from(r));
        let mut readings = readings.into_iter().peekable();
        let mut quotes = vec![Quote::default(); regions];
        let mut evicting = BTreeMap::new();
        let mut demands = BTreeMap::new();
        let mut market = Self { prices: vec![Vec::new(); regions], stale: 0, demand: BTreeMap::new() };
        for tick in 0..case.ticks {
            let now = case.start + case.time(tick);
            while let Some(reading) = readings.next_if(|r| from(r) <= now) {
                match &reading.fact {
                    // Readings that the controller rejects are not billed; the replay counts them.
                    FeedFact::Region(..) => drop(
                        reading.clone().arrive(reading.available_at).map(|r| accept_reading(fleet, &mut quotes, &r)),
                    ),
                    FeedFact::Eviction { endpoint } => {
                        let all = fleet.endpoints.iter().enumerate();
                        for (at, e) in all.filter(|(_, e)| e.name.as_str() == endpoint || e.host == *endpoint) {
                            evicting.insert((e.region.at(), at), reading.fresh_until.min(now + Millis::HOUR));
                        }
                    }
                    FeedFact::Demand { class, group, load } => {
                        let split = classes.get(class).copied().zip(fleet.group(group)).filter(|_| load.0 <= capacity);
                        demands.extend(split.map(|split| (split, (*load, reading.fresh_until))));
                    }
                }
            }
            evicting.retain(|_, until| *until > now);
            for (at, changes) in market.prices.iter_mut().enumerate() {
                let price = economics.pool(at.into()).map(|pool| InstancePrice::of(economics, pool, &quotes[at]));
                market.stale += usize::from(price.is_some_and(|p| p.until <= now));
                // As in the planner: single instances are evicted daily, so the pool is billed at the on-demand price
                // only while most of its instances have an eviction notice.
                let noticed = evicting.range((at, 0)..(at + 1, 0)).count();
                let gone = noticed > 0 && 2 * noticed > fleet.endpoints.iter().filter(|e| e.region.at() == at).count();
                let price = price.map(|p| InstancePrice { available: p.available && !gone, until: Wall(0), ..p });
                push_if_changed(changes, tick, price);
            }
            for (split, (load, until)) in &demands {
                let changes = market.demand.entry(*split).or_insert_with(|| vec![(0, MilliRps(0))]);
                push_if_changed(changes, tick, if *until > now { *load } else { MilliRps(0) });
            }
        }
        market
    }

    /// A caveat giving the share of time in which stale data made the comparison unequal, if any.
    pub(crate) fn staleness(&self, case: &Case) -> Option<String> {
        (self.stale > 0).then(|| {
let share = 100.0 * self.stale as f64 / (case.ticks * case.economics().pools.len()) as f64;
format!("Prices were stale or missing for {share:.1} % of the pools' time: baselines move on stale prices, Tidegate may not.")
})
    }
}

/// Cost of one tick with the whole unit in one region.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Rate {
    pub(crate) cost: PicoDollars,
    /// Dollars by [`CostTerm`].
    pub(crate) terms: [f64; CostTerm::ALL.len()],
    pub(crate) kilograms: f64,
}

/// Traffic that moves together: one split, or all splits of a single-site class.
#[derive(Debug)]
pub(crate) struct MoveUnit<'a> {
    pub(crate) case: &'a Case,
    pub(crate) groups: Vec<GroupIx>,
    /// Uses the mean demand, so a move costs the same at any time and for every player.
    pub(crate) costing: CostModel<'a>,
    /// By group of the fleet: the mean demand of the class.
    loads: Vec<u64>,
}

impl<'a> MoveUnit<'a> {
    /// All units that have demand.
    pub(crate) fn all(case: &'a Case, market: &Market) -> Vec<Self> {
        let fleet = &*case.fleet;
        let economics = case.economics();
        let mut all = Vec::new();
        for workload in &economics.workloads {
            let sum = |group: usize| {
                (0..case.ticks).map(|tick| load(case, market, workload, group.into(), tick)).sum::<u64>()
            };
            let loads: Vec<u64> = (0..fleet.groups.len()).map(|group| sum(group).div_ceil(case.ticks as u64)).collect();
            let busy: Vec<GroupIx> = (0..loads.len()).filter(|g| loads[*g] > 0).map(GroupIx::from).collect();
            for groups in busy.chunks(if workload.single_site { usize::MAX } else { 1 }) {
                let demand = MilliRps(groups.iter().map(|g| loads[g.at()]).sum());
                let class_demand = MilliRps(loads.iter().sum());
                let costing = CostModel { fleet, economics, workload, demand, class_demand };
                all.push(Self { case, groups: groups.to_vec(), costing, loads: loads.clone() });
            }
        }
        all
    }

    pub(crate) fn class(&self) -> ClassIx {
        self.costing.workload.class
    }

    pub(crate) fn name(&self) -> String {
        let fleet = &self.case.fleet;
        let class = self.case.fleet.class_name(self.class());
        match self.groups[..] {
            [one] if fleet.groups.len() > 1 => format!("{class}@{}", fleet.groups[one.at()].name),
            _ => class,
        }
    }

    pub(crate) fn busiest(&self) -> GroupIx {
        self.groups.iter().rev().copied().max_by_key(|g| self.loads[g.at()]).unwrap_or(self.groups[0])
    }

    /// Round-trip time as probers report it, averaged over the unit's requests.
    pub(crate) fn rtt(&self, region: RegionIx) -> Option<Millis> {
        let weighted_rtt = |group: &GroupIx| {
            let near = tidegate_planner::health::probers_near(&self.case.fleet, *group);
            let mut rtts: Vec<Millis> = near.iter().map(|v| self.case.rtts[v.at()][region.at()]).collect();
            rtts.sort();
            Some(class_of(*rtts.get(rtts.len() / 2)?).midpoint()?.0 * self.loads[group.at()])
        };
        Some(Millis(self.groups.iter().map(weighted_rtt).sum::<Option<u64>>()? / self.costing.demand.0))
    }

    /// By region.
    pub(crate) fn rates(&self, market: &Market) -> Vec<Changes<Rate>> {
        let span = self.case.time(1);
        let workload = self.costing.workload;
        let hours = span.0 as f64 / Millis::HOUR.0 as f64;
        let read = market.demand.iter().filter(|(split, _)| split.0 == self.class()).flat_map(|(_, changes)| changes);
        let region_rates = |(region, prices): (usize, &Changes<Option<InstancePrice>>)| {
            let ticks: BTreeSet<usize> = prices.iter().map(|p| p.0).chain(read.clone().map(|d| d.0)).collect();
            let rtt = self.rtt(region.into());
            let rate = |tick: usize| {
                let load = |group: GroupIx| load(self.case, market, workload, group, tick);
                let demand = MilliRps(self.groups.iter().copied().map(load).sum());
                let class_demand = MilliRps((0..self.loads.len()).map(|g| load(g.into())).sum());
                let costing = CostModel { demand, class_demand, ..self.costing };
                let price = prices[index(prices, tick)].1.as_ref();
                let hourly = costing.hourly(region.into(), price, rtt);
                let kilograms = price.map_or(0, |p| costing.carbon(p)) as f64 / 1e6 * hours;
                let terms = CostTerm::ALL.map(|t| dollars(hourly[t]) * hours);
                (tick, Rate { cost: hourly.total().over(span), terms, kilograms })
            };
            ticks.into_iter().map(rate).collect()
        };
        market.prices.iter().enumerate().map(region_rates).collect()
    }

    /// Merges the paths of the unit's splits into one.
    pub(crate) fn path(&self, replay: &Replay) -> Vec<Step> {
        let path_and_load = |g: &GroupIx| Some((replay.paths.get(&(self.class(), *g))?, self.loads[g.at()]));
        let paths: Vec<(&Vec<Step>, u64)> = self.groups.iter().filter_map(path_and_load).collect();
        if paths.len() < 2 {
            return paths.first().map(|only| only.0.clone()).unwrap_or_default();
        }
        let mut current: Vec<&Step> = paths.iter().map(|(path, _)| &path[0]).collect();
        let together = |current: &[&Step], step: &Step| {
            let mut amounts = vec![0; self.case.fleet.regions.len()];
            let mut shed = 0;
            for (step, (_, load)) in current.iter().zip(&paths) {
                step.weights.iter().for_each(|w| amounts[w.region.at()] += load * u64::from(w.share.get()));
                shed += load * u64::from(step.shed.get());
            }
            let shares = apportion(&amounts).into_iter().enumerate();
            let shares = shares.filter(|(at, share)| amounts[*at] > 0 && *share > Bps::ZERO);
            let weights = shares.map(|(at, share)| Weight { region: at.into(), share }).collect();
            Step { weights, shed: Bps::clamped(shed / self.costing.demand.0), ..step.clone() }
        };
        let mut steps: Vec<_> =
            paths.iter().enumerate().flat_map(|(split, (path, _))| path[1..].iter().map(move |s| (split, s))).collect();
        steps.sort_by_key(|(_, step)| step.at);
        let mut path = vec![together(&current, current[0])];
        for at_once in steps.chunk_by(|a, b| a.1.at == b.1.at) {
            at_once.iter().for_each(|(split, step)| current[*split] = step);
            path.push(together(&current, at_once[0].1));
        }
        path
    }
}

/// Milli-requests a second: the larger of what is declared and what was read.
fn load(case: &Case, market: &Market, workload: &Workload, group: GroupIx, tick: usize) -> u64 {
    let read = market.demand.get(&(workload.class, group)).map_or(0, |changes| changes[index(changes, tick)].1.0);
    if case.fleet.permits_group(workload.class, group) {
        read.max(case.fleet.demand(workload.class, group).0)
    } else {
        0
    }
}
