//! Feed readings, cost state, and the schedule of cost evaluations.
//!
//! Followers maintain this state too, so a new leader has the regret of the last few days. This module resolves names
//! and tracks time. The planner decides which readings to accept and which moves pay off.

use crate::observe::names::NameIndex;
use crate::observe::solver::solve;
use crate::policy::{Bundle, EconomicsAnswer, EconomicsRule};
use crate::protocol::input::Now;
use std::collections::BTreeMap;
use std::sync::Arc;
use tidegate_domain::{
    AvailableReading, ClassIx, CostEvaluation, CostState, EndpointIx, FeedFact, Fleet, GroupIx, MilliRps, Millis, Mono,
    PicoDollars, Quote, ReadingRejection, RegionIx, Wall,
};
use tidegate_planner::cost;
use tidegate_planner::cost::{CostInput, LayoutProblem, LayoutProposal, MovePolicy};

/// Maximum lifetime of an eviction notice or demand reading. After that, probes and edges are more accurate.
const FRESH_MAX: Millis = Millis::HOUR;
/// Maximum linear programs solved per evaluation, because a safety move has to wait for them. Any excess is solved
/// round-robin.
const PROGRAMS_MAX: usize = 1_000;

/// This server's market data and cost state, indexed by the current fleet.
#[derive(Debug, Clone, Default)]
pub struct Economy {
    /// Indexed by region. May be shorter than the list of regions.
    pub quotes: Vec<Quote>,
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
    /// Demand readings from feeds, with their expiry.
    demand: BTreeMap<(ClassIx, GroupIx), (MilliRps, Wall)>,
    /// The latest problems and the solutions of those that have one.
    solved: Arc<(Vec<LayoutProblem>, Vec<LayoutProposal>)>,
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
            FeedFact::Region(..) => cost::accept_reading(fleet, &mut self.quotes, arrived)?,
            FeedFact::Eviction { endpoint } => {
                let is_named = |e: &&tidegate_domain::Endpoint| e.name.as_str() == endpoint || e.host == *endpoint;
                fleet.endpoints.iter().find(is_named).ok_or(ReadingRejection::Unknown)?;
                let until = self.notices.entry(endpoint.clone()).or_insert(now);
                // An older notice never shortens a newer one. A notice of zero duration is a withdrawal.
                *until = if reading.fresh_until == reading.at { now } else { fresh_until.max(*until) };
                self.evaluation.evicted = self.evicted(fleet);
            }
            FeedFact::Demand { class, group, load } => {
                let key = names.class(class).zip(names.group(group.as_str())).ok_or(ReadingRejection::Unknown)?;
                // Reject demand above all permitted capacity, because a wrong query would shed traffic. The edges
                // measure a real surge of that size anyway.
                let permitted =
                    fleet.regions.iter().filter(|r| fleet.classes[key.0.at()].permitted.contains(r.jurisdiction));
                if u128::from(load.0) > permitted.map(|r| u128::from(r.safe_utilisation.of(r.capacity.0))).sum() {
                    return Err(ReadingRejection::Implausible);
                }
                self.demand.insert(key, (*load, fresh_until));
            }
        }
        Ok(())
    }

    pub(crate) fn evicted(&self, fleet: &Fleet) -> Vec<EndpointIx> {
        let noticed = |name: &str| self.notices.contains_key(name);
        let all = fleet.endpoints.iter().enumerate().filter(|(_, e)| noticed(e.name.as_str()) || noticed(&e.host));
        all.map(|(at, _)| at.into()).collect()
    }

    /// Merges demand measured by the edges with demand read from feeds.
    pub(crate) fn with_demand(
        &self,
        mut all: Vec<(ClassIx, GroupIx, MilliRps)>,
        now: Wall,
    ) -> Vec<(ClassIx, GroupIx, MilliRps)> {
        all.extend(self.demand.iter().filter(|(_, read)| read.1 > now).map(|(key, read)| (key.0, key.1, read.0)));
        all.sort_by_key(|(class, group, load)| (*class, *group, std::cmp::Reverse(*load)));
        all.dedup_by_key(|(class, group, _)| (*class, *group));
        all
    }

    /// Runs one cost evaluation, with the quotes stored here and the bundle's economics rule.
    pub(crate) fn evaluate(&mut self, input: CostInput, bundle: &Bundle, tick: Millis) {
        let (previous, answers) = &*self.solved;
        self.policy_hash = bundle.hash();
        self.evaluated_at = input.view.wall;
        let rule = EconomicsRule::of(bundle);
        let policy = rule.as_ref().map(|rule| rule as &dyn MovePolicy);
        let input = CostInput { quotes: &self.quotes, policy, ..input };
        let result = cost::evaluate(&input, Arc::make_mut(&mut self.cost_state), answers, tick);
        self.policy_answers = Arc::new(rule.map(EconomicsRule::into_answers).unwrap_or_default());
        let rounds = result.problems.len().div_ceil(PROGRAMS_MAX) as u64;
        let mut solved = (Vec::new(), Vec::new());
        for (problem, round) in result.problems.into_iter().zip(self.evaluations..) {
            let same = previous.binary_search_by_key(&problem.of, |p| p.of).is_ok_and(|at| previous[at] == problem);
            let last = answers.binary_search_by_key(&problem.of, |a| a.of).ok().map(|at| &answers[at]);
            let resolve = !same && round.is_multiple_of(rounds);
            solved.1.extend(if resolve { solve(&problem) } else { last.cloned() });
            solved.0.extend((same || resolve).then_some(problem));
        }
        self.solved = Arc::new(solved);
        self.evaluation.decisions = Arc::new(result.decisions);
        self.evaluation.cheapest = result.cheapest;
        self.instance_prices = result.instance_prices;
        self.evaluations += 1;
    }

    /// Reindexes for a new fleet or policy. Cost decisions are dropped and recomputed under the new rules.
    pub(crate) fn reindexed(&self, old: &Fleet, new: &Fleet) -> Self {
        let method = |f: &Fleet| f.economics.as_ref().map(|e| e.carbon_method);
        let quote = |name| old.region(name).and_then(|r| self.quotes.get(r.at())).copied().unwrap_or_default();
        let keep_comparable_carbon = |q: Quote| Quote { carbon: q.carbon.filter(|_| method(old) == method(new)), ..q };
        let names = NameIndex::of(new);
        let demand = self.demand.iter().filter_map(|((class, group), read)| {
            Some(((names.class(&old.class_name(*class))?, new.group(&old.groups[group.at()].name)?), *read))
        });
        Self {
            quotes: new.regions.iter().map(|r| keep_comparable_carbon(quote(&r.name))).collect(),
            cost_state: Arc::new(tidegate_planner::remap_cost_state(old, &self.cost_state, new)),
            evaluation: CostEvaluation { evicted: self.evicted(new), ..CostEvaluation::default() },
            demand: demand.collect(),
            solved: Arc::default(),
            instance_prices: Vec::new(),
            ..self.clone()
        }
    }

    /// Runs the evaluation that was due at `due`, and schedules the next.
    pub(crate) fn tick(&mut self, input: CostInput, bundle: &Bundle, due: Mono, tick: Millis, now: Now) {
        // Missed ticks are skipped, because their prices were never observed.
        self.next = if self.evaluations > 0 && due + tick > now.mono { due + tick } else { now.mono + tick };
        self.evaluate(input, bundle, tick);
    }
}
