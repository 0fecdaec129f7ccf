//! Costs in every tick, using the planner's own cost terms, either as known at the time or as they turned out.

use crate::case::Case;
use crate::dollars;
use crate::replay::{Replay, Step, class_of};
use std::collections::{BTreeMap, BTreeSet};
use tidegate_domain::{
    Bps, ClassIx, CostTerm, FeedFact, FeedReading, Fleet, GroupIx, MilliRps, Millis, PicoDollars, Quote, RegionIx,
    Wall, Weight, Workload, apportion,
};
use tidegate_planner::cost::{CostModel, EdgeLoad, InstancePrice, accept_reading};

/// Pairs of a tick and a value, which form a step function: each value applies from its tick on, and the first from
/// tick 0.
pub(crate) type Changes<T> = Vec<(usize, T)>;

/// The position of the value that applies in `tick`.
pub(crate) fn position_at<T>(changes: &Changes<T>, tick: usize) -> usize {
    changes.partition_point(|(first_tick, _)| *first_tick <= tick) - 1
}

pub(crate) fn value_at<T>(changes: &Changes<T>, tick: usize) -> &T {
    &changes[position_at(changes, tick)].1
}

fn push_if_changed<T: PartialEq>(changes: &mut Changes<T>, tick: usize, value: T) {
    if changes.last().is_none_or(|(_, last_value)| *last_value != value) {
        changes.push((tick, value));
    }
}

/// The prices and demand of every tick of a case.
#[derive(Debug, PartialEq)]
pub(crate) struct Market {
    /// By region. `None` if the region has no pool.
    pub(crate) prices: Vec<Changes<Option<InstancePrice>>>,
    /// Total ticks, across all pools, in which a value was stale or missing.
    stale: usize,
    /// Demand readings, for the splits that have any.
    demand: BTreeMap<(ClassIx, GroupIx), Changes<MilliRps>>,
}

/// The latest feed readings at some point of a case.
struct FeedState<'a> {
    fleet: &'a Fleet,
    classes: BTreeMap<String, ClassIx>,
    /// The capacity of all regions together. A higher demand reading is ignored.
    capacity: u64,
    /// By region.
    quotes: Vec<Quote>,
    /// The end of each eviction notice, by region and endpoint.
    evicting: BTreeMap<(usize, usize), Wall>,
    demands: BTreeMap<(ClassIx, GroupIx), DemandReading>,
}

struct DemandReading {
    load: MilliRps,
    fresh_until: Wall,
}

impl<'a> FeedState<'a> {
    fn new(fleet: &'a Fleet) -> Self {
        Self {
            fleet,
            classes: (0..fleet.classes.len()).map(|c| (fleet.class_name(c.into()), c.into())).collect(),
            capacity: fleet.regions.iter().fold(0, |sum, r| r.capacity.0.saturating_add(sum)),
            quotes: vec![Quote::default(); fleet.regions.len()],
            evicting: BTreeMap::new(),
            demands: BTreeMap::new(),
        }
    }

    fn apply(&mut self, reading: &FeedReading, now: Wall) {
        match &reading.fact {
            FeedFact::Region(..) => {
                // The controller rejects an implausible price, so billing it would charge for a figure that no decision
                // used. The same check leaves it out here. The replay counts the rejections.
                if let Ok(arrived) = reading.clone().arrive(reading.available_at) {
                    let _ = accept_reading(self.fleet, &mut self.quotes, &arrived);
                }
            }
            FeedFact::Eviction { endpoint } => {
                for (at, known) in self.fleet.endpoints.iter().enumerate() {
                    if known.name.as_str() == endpoint || known.host == *endpoint {
                        self.evicting.insert((known.region.at(), at), reading.fresh_until.min(now + Millis::HOUR));
                    }
                }
            }
            FeedFact::Demand { class, group, load } => {
                if let Some(class) = self.classes.get(class)
                    && let Some(group) = self.fleet.group(group)
                    && load.0 <= self.capacity
                {
                    self.demands
                        .insert((*class, group), DemandReading { load: *load, fresh_until: reading.fresh_until });
                }
            }
        }
    }

    /// Whether most of the region's instances have an eviction notice. Single instances are evicted daily, and one
    /// notice must not put the whole pool at the on-demand price. The planner applies the same rule.
    fn is_mostly_evicted(&self, region: usize) -> bool {
        let noticed = self.evicting.range((region, 0)..(region + 1, 0)).count();
        noticed > 0 && 2 * noticed > self.fleet.endpoints.iter().filter(|e| e.region.at() == region).count()
    }
}

impl Market {
    /// Builds the market with each reading effective from the time that `from` returns. A price applies until the next
    /// one, however stale.
    pub(crate) fn of(case: &Case, from: fn(&FeedReading) -> Wall) -> Self {
        let economics = case.economics();
        let mut readings: Vec<&FeedReading> = case.readings.iter().collect();
        readings.sort_by_key(|r| from(r));
        let mut readings = readings.into_iter().peekable();
        let mut feeds = FeedState::new(&case.fleet);
        let mut market = Self { prices: vec![Vec::new(); case.fleet.regions.len()], stale: 0, demand: BTreeMap::new() };
        for tick in 0..case.ticks {
            let now = case.start + case.time(tick);
            while let Some(reading) = readings.next_if(|r| from(r) <= now) {
                feeds.apply(reading, now);
            }
            feeds.evicting.retain(|_, until| *until > now);
            for (at, changes) in market.prices.iter_mut().enumerate() {
                let price = economics.pool(at.into()).map(|pool| InstancePrice::of(economics, pool, &feeds.quotes[at]));
                market.stale += usize::from(price.is_some_and(|p| p.until <= now));
                let evicted = feeds.is_mostly_evicted(at);
                // The expiry is cleared, so that a reading that only renews a price does not count as a change.
                let price = price.map(|p| InstancePrice { available: p.available && !evicted, until: Wall(0), ..p });
                push_if_changed(changes, tick, price);
            }
            for (split, demand) in &feeds.demands {
                let changes = market.demand.entry(*split).or_insert_with(|| vec![(0, MilliRps(0))]);
                push_if_changed(changes, tick, if demand.fresh_until > now { demand.load } else { MilliRps(0) });
            }
        }
        market
    }

    /// A caveat giving the share of time in which stale data made the comparison unequal, if any.
    pub(crate) fn staleness(&self, case: &Case) -> Option<String> {
        if self.stale == 0 {
            return None;
        }
        let share = 100.0 * self.stale as f64 / (case.ticks * case.economics().pools.len()) as f64;
        let effect = "baselines move on stale prices, Tidegate may not";
        Some(format!("Prices were stale or missing for {share:.1} % of the pools' time: {effect}."))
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

/// Traffic that moves together: one split (a class's traffic from one client group), or all splits of a single-site
/// class.
#[derive(Debug)]
pub(crate) struct MoveUnit<'a> {
    pub(crate) case: &'a Case,
    pub(crate) groups: Vec<GroupIx>,
    /// Prices moves. Their cost depends on the demand, which varies, but a game has one cost for each move. The mean
    /// demand is used, so a move costs the same at any time and for every player.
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
            let groups_per_unit = if workload.single_site { usize::MAX } else { 1 };
            for groups in busy.chunks(groups_per_unit) {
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
            let median = *rtts.get(rtts.len() / 2)?;
            let reported = class_of(median).midpoint()?;
            Some(reported.0 * self.loads[group.at()])
        };
        let weighted_sum = self.groups.iter().map(weighted_rtt).sum::<Option<u64>>()?;
        Some(Millis(weighted_sum / self.costing.demand.0))
    }

    /// The cost of a tick in each region, which changes with its price and with the demand.
    pub(crate) fn rates(&self, market: &Market) -> Vec<Changes<Rate>> {
        let demands = market.demand.iter().filter(|((class, _), _)| *class == self.class());
        let demand_ticks: BTreeSet<usize> = demands.flat_map(|(_, changes)| changes).map(|(tick, _)| *tick).collect();
        let mut all = Vec::new();
        for (region, prices) in market.prices.iter().enumerate() {
            let region = RegionIx::from(region);
            let rtt = self.rtt(region);
            let mut ticks = demand_ticks.clone();
            ticks.extend(prices.iter().map(|(tick, _)| *tick));
            all.push(ticks.into_iter().map(|tick| (tick, self.rate(market, region, rtt, tick))).collect());
        }
        all
    }

    fn rate(&self, market: &Market, region: RegionIx, rtt: Option<Millis>, tick: usize) -> Rate {
        let span = self.case.time(1);
        let hours = span.0 as f64 / Millis::HOUR.0 as f64;
        let load = |group: GroupIx| load(self.case, market, self.costing.workload, group, tick);
        let demand = MilliRps(self.groups.iter().copied().map(load).sum());
        let class_demand = MilliRps((0..self.loads.len()).map(|g| load(g.into())).sum());
        let costing = CostModel { demand, class_demand, ..self.costing };
        let price = value_at(&market.prices[region.at()], tick).as_ref();
        let edge_load = |group: &GroupIx| EdgeLoad::of(costing.fleet, *group, MilliRps(load(*group)));
        let edges: Vec<EdgeLoad> = self.groups.iter().filter_map(edge_load).collect();
        let hourly = costing.hourly(region, price, rtt, &edges);
        Rate {
            cost: hourly.total().over(span),
            terms: CostTerm::ALL.map(|term| dollars(hourly[term]) * hours),
            kilograms: price.map_or(0, |p| costing.carbon(p)) as f64 / 1e6 * hours,
        }
    }

    /// Merges the paths of the unit's splits into one.
    pub(crate) fn path(&self, replay: &Replay) -> Vec<Step> {
        let mut paths = Vec::new();
        let mut loads = Vec::new();
        for group in &self.groups {
            if let Some(path) = replay.paths.get(&(self.class(), *group)) {
                paths.push(path);
                loads.push(self.loads[group.at()]);
            }
        }
        if paths.len() < 2 {
            return paths.pop().cloned().unwrap_or_default();
        }
        let mut later_steps = Vec::new();
        for (split, path) in paths.iter().enumerate() {
            later_steps.extend(path[1..].iter().map(|step| (split, step)));
        }
        later_steps.sort_by_key(|(_, step)| step.at);
        let mut current: Vec<&Step> = paths.iter().map(|path| &path[0]).collect();
        let mut merged = vec![self.merge(&current, &loads, current[0])];
        for at_once in later_steps.chunk_by(|(_, a), (_, b)| a.at == b.at) {
            for (split, step) in at_once {
                current[*split] = step;
            }
            let (_, first) = at_once[0];
            merged.push(self.merge(&current, &loads, first));
        }
        merged
    }

    /// Averages the splits' `current` steps, weighted by their `loads`. The time, kind and cause come from `latest`.
    fn merge(&self, current: &[&Step], loads: &[u64], latest: &Step) -> Step {
        let mut amounts = vec![0; self.case.fleet.regions.len()];
        let mut shed = 0;
        for (step, load) in current.iter().zip(loads) {
            for weight in &step.weights {
                amounts[weight.region.at()] += load * u64::from(weight.share.get());
            }
            shed += load * u64::from(step.shed.get());
        }
        let shares = apportion(&amounts).into_iter().enumerate();
        let shares = shares.filter(|(at, share)| amounts[*at] > 0 && *share > Bps::ZERO);
        let weights = shares.map(|(at, share)| Weight { region: at.into(), share }).collect();
        Step { weights, shed: Bps::clamped(shed / self.costing.demand.0), ..latest.clone() }
    }
}

/// Milli-requests a second: the larger of what is declared and what was read.
fn load(case: &Case, market: &Market, workload: &Workload, group: GroupIx, tick: usize) -> u64 {
    let read = market.demand.get(&(workload.class, group)).map_or(0, |changes| value_at(changes, tick).0);
    if case.fleet.permits_group(workload.class, group) {
        read.max(case.fleet.demand(workload.class, group).0)
    } else {
        0
    }
}
