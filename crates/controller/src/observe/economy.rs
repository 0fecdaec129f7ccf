//! Feed readings, cost state, and the schedule of cost evaluations.
//!
//! An economic move needs regret, the cost of not having moved, which builds up over days. Followers maintain this
//! state too, so that a new leader does not start from nothing. This module resolves names and tracks time. The planner
//! decides which readings to accept and which moves pay off.

use crate::observe::names::NameIndex;
use crate::observe::solver::solve;
use crate::policy::{Bundle, EconomicsAnswer, EconomicsRule};
use crate::protocol::input::Now;
use std::collections::BTreeMap;
use std::sync::Arc;
use tidegate_domain::{
    AcceptedValue, AvailableReading, ClassIx, CostEvaluation, CostState, CycleInput, EndpointIx, FeedFact, Fleet,
    GridIntensity, GroupIx, MilliRps, Millis, Mono, PicoDollars, Quote, ReadingRejection, RegionIx, Wall,
};
use tidegate_planner::cost;
use tidegate_planner::cost::{CostInput, LayoutProblem, LayoutProposal, MovePolicy, PriceOrder};

/// Maximum lifetime of an eviction notice or demand reading. After that, probes and edges are more accurate.
const FRESH_MAX: Millis = Millis::HOUR;
/// How long the figures of a stored decision stand in for feeds that have not answered since a restart. The feeds may
/// have been removed, and every new decision records the figures again, so they would otherwise never expire.
const RECALL_TTL: Millis = Millis(24 * Millis::HOUR.0);
/// Maximum linear programs solved per evaluation. They are solved in the control loop, so a safety move has to wait for
/// them. If there are more, they take turns, and each keeps its last solution until its turn comes.
const PROGRAMS_MAX: usize = 1_000;

/// A demand figure from a feed.
#[derive(Debug, Clone, Copy)]
struct DemandReading {
    load: MilliRps,
    fresh_until: Wall,
}

/// The linear programs of the last evaluation. Both lists are sorted by the field `of`, which identifies a problem.
#[derive(Debug, Default)]
struct SolvedLayouts {
    /// The problems that need not be solved again while they stay the same.
    problems: Vec<LayoutProblem>,
    /// The last solution of each problem that has one.
    proposals: Vec<LayoutProposal>,
}

impl SolvedLayouts {
    /// Solves those of `problems` that have changed and whose turn it is in the evaluation with this number.
    fn next(&self, problems: Vec<LayoutProblem>, evaluation: u64) -> Self {
        let rounds = problems.len().div_ceil(PROGRAMS_MAX) as u64;
        let mut next = Self::default();
        for (problem, round) in problems.into_iter().zip(evaluation..) {
            if self.has_solved(&problem) {
                next.proposals.extend(self.last_proposal(&problem));
                next.problems.push(problem);
            } else if round.is_multiple_of(rounds) {
                next.proposals.extend(solve(&problem));
                next.problems.push(problem);
            } else {
                // The problem is left out, so that it still counts as changed when its turn comes.
                next.proposals.extend(self.last_proposal(&problem));
            }
        }
        next
    }

    fn has_solved(&self, problem: &LayoutProblem) -> bool {
        self.problems.binary_search_by_key(&problem.of, |known| known.of).is_ok_and(|at| self.problems[at] == *problem)
    }

    fn last_proposal(&self, problem: &LayoutProblem) -> Option<LayoutProposal> {
        let at = self.proposals.binary_search_by_key(&problem.of, |proposal| proposal.of).ok()?;
        Some(self.proposals[at].clone())
    }
}

/// This server's market data and cost state, indexed by the current fleet.
#[derive(Debug, Clone, Default)]
pub struct Economy {
    /// Indexed by region. May be shorter than the list of regions.
    pub quotes: Vec<Quote>,
    /// The writers of external databases. They are known by name, so a new fleet changes nothing here.
    pub writers: Vec<tidegate_domain::DatabaseWriter>,
    /// State carried between cost evaluations.
    pub cost_state: Arc<CostState>,
    /// The latest cost decisions and the evicted endpoints.
    pub evaluation: CostEvaluation,
    /// The hourly cost of an instance in the regions whose prices were fresh at the last tick.
    pub instance_prices: Vec<(RegionIx, PicoDollars)>,
    /// The economics policy's answers at the last tick.
    pub policy_answers: Arc<Vec<EconomicsAnswer>>,
    /// The hash of the policy that gave those answers, and the time of that tick.
    pub policy_hash: [u8; 32],
    pub evaluated_at: Wall,
    /// Expiry of the eviction notice for each endpoint or host.
    pub notices: BTreeMap<String, Wall>,
    pub accepted: u64,
    /// Number of rejected readings, by reason.
    pub rejected: BTreeMap<ReadingRejection, u64>,
    /// Cost evaluations since startup.
    pub evaluations: u64,
    demand: BTreeMap<(ClassIx, GroupIx), DemandReading>,
    /// Carbon readings from a stored decision. Their age is unknown, so they stay out of `quotes`, which cost moves use.
    recalled: Vec<GridIntensity>,
    /// When the recalled carbon readings and price order expire.
    recalled_until: Wall,
    solved: Arc<SolvedLayouts>,
    /// A reading has arrived since the regions were last ordered by price.
    pub(crate) is_order_outdated: bool,
    /// When the next cost evaluation is due.
    pub(crate) next: Mono,
}

impl Economy {
    pub(crate) fn apply_reading(
        &mut self,
        fleet: &Fleet,
        names: &NameIndex,
        arrived: &AvailableReading,
        now: Wall,
    ) -> Result<(), ReadingRejection> {
        let reading = arrived.reading();
        let fresh_until = reading.fresh_until.min(now + FRESH_MAX);
        match &reading.fact {
            FeedFact::Region(..) => {
                cost::accept_reading(fleet, &mut self.quotes, arrived)?;
                self.is_order_outdated = true;
            }
            FeedFact::Eviction { endpoint } => {
                let is_named = |e: &tidegate_domain::Endpoint| e.name.as_str() == endpoint || e.host == *endpoint;
                if !fleet.endpoints.iter().any(is_named) {
                    return Err(ReadingRejection::Unknown);
                }
                let until = self.notices.entry(endpoint.clone()).or_insert(now);
                // A notice of zero duration is a withdrawal. Any other can only extend the eviction, so that an older
                // notice that arrives late does not shorten a newer one.
                let is_withdrawal = reading.fresh_until == reading.at;
                *until = if is_withdrawal { now } else { fresh_until.max(*until) };
                self.evaluation.evicted = self.evicted(fleet);
            }
            FeedFact::Demand { class, group, load } => {
                let class = names.class(class).ok_or(ReadingRejection::Unknown)?;
                let group = names.group(group.as_str()).ok_or(ReadingRejection::Unknown)?;
                // Reject demand above all permitted capacity, because a wrong query would shed traffic. The edges
                // measure a real surge of that size anyway.
                let permitted =
                    fleet.regions.iter().filter(|r| fleet.classes[class.at()].permitted.contains(r.jurisdiction));
                let capacity: u128 = permitted.map(|r| u128::from(r.safe_utilisation.of(r.capacity.0))).sum();
                if u128::from(load.0) > capacity {
                    return Err(ReadingRejection::Implausible);
                }
                self.demand.insert((class, group), DemandReading { load: *load, fresh_until });
            }
        }
        Ok(())
    }

    /// Failovers and new workers use the intensities, and cannot wait for the next tick.
    pub(crate) fn update_intensities(&mut self, fleet: &Fleet) {
        self.evaluation.intensities = last_intensities(fleet, &self.quotes, &self.recalled);
    }

    /// Takes over the price order and carbon readings of a stored decision. This server's own readings take precedence.
    pub(crate) fn recall(&mut self, fleet: &Fleet, input: &CycleInput, now: Wall) {
        let stored = &input.view.cost;
        let cheapest = remap_order(&input.fleet, &stored.cheapest, fleet);
        if !cheapest.is_empty() {
            self.evaluation.cheapest = cheapest;
            self.evaluation.has_price_feed = stored.has_price_feed;
        }
        self.recalled = remap_readings(&input.fleet, &stored.intensities, fleet);
        self.recalled_until = now + RECALL_TTL;
        self.update_intensities(fleet);
    }

    pub(crate) fn evicted(&self, fleet: &Fleet) -> Vec<EndpointIx> {
        let noticed = |name: &str| self.notices.contains_key(name);
        let all = fleet.endpoints.iter().enumerate().filter(|(_, e)| noticed(e.name.as_str()) || noticed(&e.host));
        all.map(|(at, _)| at.into()).collect()
    }

    /// Merges demand measured by the edges with demand read from feeds. Where both have a figure, the higher one
    /// counts.
    pub(crate) fn with_demand(
        &self,
        mut all: Vec<(ClassIx, GroupIx, MilliRps)>,
        now: Wall,
    ) -> Vec<(ClassIx, GroupIx, MilliRps)> {
        for ((class, group), reading) in &self.demand {
            if reading.fresh_until > now {
                all.push((*class, *group, reading.load));
            }
        }
        all.sort_by_key(|(class, group, load)| (*class, *group, std::cmp::Reverse(*load)));
        all.dedup_by_key(|(class, group, _)| (*class, *group));
        all
    }

    /// Raises each measured load to the fresh reading of a demand feed, which may know of traffic that proxies do not
    /// report.
    pub(crate) fn with_load(
        &self,
        mut loads: Vec<(ClassIx, GroupIx, MilliRps)>,
        now: Wall,
    ) -> Vec<(ClassIx, GroupIx, MilliRps)> {
        for (class, group, load) in &mut loads {
            if let Some(reading) = self.demand.get(&(*class, *group))
                && reading.fresh_until > now
            {
                *load = reading.load.max(*load);
            }
        }
        loads
    }

    /// Runs one cost evaluation, with the quotes stored here and the bundle's economics rule.
    pub(crate) fn evaluate(&mut self, input: CostInput, bundle: &Bundle, tick: Millis) {
        self.policy_hash = bundle.hash();
        self.evaluated_at = input.view.wall;
        if self.evaluated_at >= self.recalled_until && !self.recalled.is_empty() {
            self.recalled.clear();
            self.update_intensities(input.fleet);
        }
        let rule = EconomicsRule::of(bundle);
        let policy = rule.as_ref().map(|rule| rule as &dyn MovePolicy);
        let input = CostInput { quotes: &self.quotes, writers: &self.writers, policy, ..input };
        let result = cost::evaluate(&input, Arc::make_mut(&mut self.cost_state), &self.solved.proposals, tick);
        self.policy_answers = Arc::new(rule.map(EconomicsRule::into_answers).unwrap_or_default());
        self.solved = Arc::new(self.solved.next(result.problems, self.evaluations));
        self.evaluation.decisions = Arc::new(result.decisions);
        self.set_order(
            PriceOrder { cheapest: result.cheapest, has_price_feed: result.has_price_feed },
            self.evaluated_at,
        );
        self.evaluation.workers = result.workers;
        self.instance_prices = result.instance_prices;
        self.evaluations += 1;
    }

    /// Orders the regions by the latest prices, because a failover cannot wait for the next tick. Returns whether the
    /// order has changed.
    pub(crate) fn update_order(&mut self, input: CostInput) -> bool {
        let order = cost::order_by_price(&CostInput { quotes: &self.quotes, writers: &self.writers, ..input });
        let before = self.evaluation.cheapest.clone();
        self.set_order(order, input.view.wall);
        self.evaluation.cheapest != before
    }

    fn set_order(&mut self, order: PriceOrder, now: Wall) {
        self.is_order_outdated = false;
        // Until a feed answers, the order is that of the list prices. The standby would move there and back.
        if now < self.recalled_until && self.evaluation.has_price_feed && !order.has_price_feed {
            return;
        }
        self.evaluation.cheapest = order.cheapest;
        self.evaluation.has_price_feed = order.has_price_feed;
    }

    /// Reindexes for a new fleet or policy. Cost decisions are dropped and recomputed under the new rules.
    pub(crate) fn reindexed(&self, old: &Fleet, new: &Fleet, bundle: &Bundle) -> Self {
        let method = |f: &Fleet| f.economics.as_ref().map(|e| e.carbon_method);
        let mut quotes = Vec::new();
        for region in &new.regions {
            let mut quote = old.region(&region.name).and_then(|r| self.quotes.get(r.at())).copied().unwrap_or_default();
            // Carbon figures of different methods cannot be compared, so those of the old method are dropped.
            if method(old) != method(new) {
                quote.carbon = None;
            }
            quotes.push(quote);
        }
        let names = NameIndex::of(new);
        let mut demand = BTreeMap::new();
        for ((class, group), reading) in &self.demand {
            let Some(class) = names.class(&old.class_name(*class)) else { continue };
            let Some(group) = new.group(&old.groups[group.at()].name) else { continue };
            demand.insert((class, group), *reading);
        }
        let recalled = remap_readings(old, &self.recalled, new);
        let intensities = last_intensities(new, &quotes, &recalled);
        let cheapest = remap_order(old, &self.evaluation.cheapest, new);
        let workers = cost::undecided_workers(new, bundle.has_economics());
        Self {
            quotes,
            cost_state: Arc::new(tidegate_planner::remap_cost_state(old, &self.cost_state, new)),
            evaluation: CostEvaluation {
                evicted: self.evicted(new),
                has_price_feed: self.evaluation.has_price_feed && !cheapest.is_empty(),
                cheapest,
                intensities,
                workers,
                ..CostEvaluation::default()
            },
            demand,
            recalled,
            solved: Arc::default(),
            instance_prices: Vec::new(),
            ..self.clone()
        }
    }

    /// Runs the evaluation that was due at `due`, and schedules the next.
    pub(crate) fn tick(&mut self, input: CostInput, bundle: &Bundle, due: Mono, tick: Millis, now: Now) {
        // After a stall, several ticks may have passed. Catching up would count today's prices for times at which
        // nobody observed them, so the schedule starts again from now.
        let is_on_schedule = self.evaluations > 0 && due + tick > now.mono;
        self.next = if is_on_schedule { due + tick } else { now.mono + tick };
        self.evaluate(input, bundle, tick);
    }
}

/// Each region's reading, or else its recalled reading, or else its pool's value.
fn last_intensities(fleet: &Fleet, quotes: &[Quote], recalled: &[GridIntensity]) -> Vec<GridIntensity> {
    let mut quotes = quotes.to_vec();
    quotes.resize(fleet.regions.len(), Quote::default());
    for grid in recalled {
        let stale = AcceptedValue { value: grid.milligrams, at: Wall(0), fresh_until: Wall(0) };
        let quote = &mut quotes[grid.region.at()];
        // A value that was never fresh is the pool's own, standing in for a file that has not been read.
        quote.carbon = quote.carbon.filter(|own| own.fresh_until > own.at).or(Some(stale));
    }
    cost::known_intensities(fleet, &quotes)
}

/// The intensities in the indexes of `new`. Changing the method or a pool's declared value discards what was recalled.
fn remap_readings(old: &Fleet, intensities: &[GridIntensity], new: &Fleet) -> Vec<GridIntensity> {
    let (Some(before), Some(after)) = (&old.economics, &new.economics) else { return Vec::new() };
    if before.carbon_method != after.carbon_method {
        return Vec::new();
    }
    let remap = |grid: &GridIntensity| {
        let region = new.region(&old.regions.get(grid.region.at())?.name)?;
        let is_unchanged = before.pool(grid.region)?.carbon == after.pool(region)?.carbon;
        is_unchanged.then_some(GridIntensity { region, milligrams: grid.milligrams })
    };
    intensities.iter().filter_map(remap).collect()
}

/// The same price order in the indexes of `new`. Added regions come last until a tick prices them.
fn remap_order(old: &Fleet, order: &[RegionIx], new: &Fleet) -> Vec<RegionIx> {
    if order.is_empty() || new.economics.is_none() {
        return Vec::new();
    }
    let mut regions: Vec<RegionIx> = (0..new.regions.len()).map(RegionIx::from).collect();
    regions.sort_by_cached_key(|region| {
        let before = old.region(&new.regions[region.at()].name);
        order.iter().position(|other| Some(*other) == before).unwrap_or(usize::MAX)
    });
    regions
}
