//! Feed readings, cost state, and the schedule of cost evaluations.
//!
//! Followers maintain this state too, so a new leader has the regret of the last few days. This module resolves names
//! and tracks time. The planner decides which readings to accept and which moves pay off.

use crate::observe::names::Names;
use crate::observe::solver::solve;
use crate::protocol::input::Now;
use std::collections::BTreeMap;
use std::sync::Arc;
use tidegate_domain::{
    Arrived, Books, ClassIx, EndpointIx, Fact, Fleet, GroupIx, MilliRps, Millis, Mono, PicoDollars, Quote, RegionIx,
    Unbelieved, Wall, Weighed,
};
use tidegate_planner::weigh;
use tidegate_planner::weigh::{Problem, Proposal, Scene};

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
    pub books: Arc<Books>,
    /// The latest cost decisions and the evicted endpoints.
    pub weighed: Weighed,
    /// The hourly cost of an instance in the regions whose prices were fresh at the last tick.
    pub instance_prices: Vec<(RegionIx, PicoDollars)>,
    /// Expiry of the eviction notice for each endpoint or host.
    pub notices: BTreeMap<String, Wall>,
    /// Number of accepted readings.
    pub believed: u64,
    /// Number of rejected readings, by reason.
    pub unbelieved: BTreeMap<Unbelieved, u64>,
    /// Cost evaluations since startup.
    pub weighings: u64,
    /// Demand readings from feeds, with their expiry.
    demand: BTreeMap<(ClassIx, GroupIx), (MilliRps, Wall)>,
    /// The latest problems and the solutions of those that have one.
    solved: Arc<(Vec<Problem>, Vec<Proposal>)>,
    pub(crate) next: Mono,
}

impl Economy {
    pub(crate) fn take(
        &mut self,
        fleet: &Fleet,
        names: &Names,
        arrived: &Arrived,
        now: Wall,
    ) -> Result<(), Unbelieved> {
        let reading = arrived.reading();
        let fresh_until = reading.fresh_until.min(now + FRESH_MAX);
        match &reading.fact {
            Fact::Region(..) => weigh::believe(fleet, &mut self.quotes, arrived)?,
            Fact::Eviction { endpoint } => {
                let meant = |e: &&tidegate_domain::Endpoint| e.name.as_str() == endpoint || e.host == *endpoint;
                fleet.endpoints.iter().find(meant).ok_or(Unbelieved::Unknown)?;
                let until = self.notices.entry(endpoint.clone()).or_insert(now);
                // An older notice never shortens a newer one. A notice of zero duration is a withdrawal.
                *until = if reading.fresh_until == reading.at { now } else { fresh_until.max(*until) };
                self.weighed.evicted = self.evicted(fleet);
            }
            Fact::Demand { class, group, load } => {
                let key = names.class(class).zip(names.group(group.as_str())).ok_or(Unbelieved::Unknown)?;
                // A wrong query would shed all traffic. A real surge of that size is also measured by the edges.
                let permitted =
                    fleet.regions.iter().filter(|r| fleet.classes[key.0.at()].permitted.holds(r.jurisdiction));
                if u128::from(load.0) > permitted.map(|r| u128::from(r.safe_utilisation.of(r.capacity.0))).sum() {
                    return Err(Unbelieved::Absurd);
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

    /// Runs one cost evaluation, replacing the scene's quotes with the ones stored here.
    pub(crate) fn weigh(&mut self, scene: Scene, tick: Millis) {
        let (asked, answers) = &*self.solved;
        let scene = Scene { quotes: &self.quotes, ..scene };
        let said = weigh::weigh(&scene, Arc::make_mut(&mut self.books), answers, tick);
        let turns = said.problems.len().div_ceil(PROGRAMS_MAX) as u64;
        let mut solved = (Vec::new(), Vec::new());
        for (problem, turn) in said.problems.into_iter().zip(self.weighings..) {
            let same = asked.binary_search_by_key(&problem.of, |p| p.of).is_ok_and(|at| asked[at] == problem);
            let last = answers.binary_search_by_key(&problem.of, |a| a.of).ok().map(|at| &answers[at]);
            let anew = !same && turn.is_multiple_of(turns);
            solved.1.extend(if anew { solve(&problem) } else { last.cloned() });
            solved.0.extend((same || anew).then_some(problem));
        }
        self.solved = Arc::new(solved);
        (self.weighed.rulings, self.weighed.cheapest) = (Arc::new(said.rulings), said.cheapest);
        self.instance_prices = said.instance_prices;
        self.weighings += 1;
    }

    /// Reindexes for a new fleet or policy. Cost decisions are dropped and recomputed under the new rules.
    pub(crate) fn turned(&self, old: &Fleet, new: &Fleet) -> Self {
        let method = |f: &Fleet| f.economics.as_ref().map(|e| e.carbon_method);
        let quote = |name| old.region(name).and_then(|r| self.quotes.get(r.at())).copied().unwrap_or_default();
        let counted = |q: Quote| Quote { carbon: q.carbon.filter(|_| method(old) == method(new)), ..q };
        let names = Names::of(new);
        let demand = self.demand.iter().filter_map(|((class, group), read)| {
            Some(((names.class(&old.class_name(*class))?, new.group(&old.groups[group.at()].name)?), *read))
        });
        Self {
            quotes: new.regions.iter().map(|r| counted(quote(&r.name))).collect(),
            books: Arc::new(tidegate_planner::carry_books(old, &self.books, new)),
            weighed: Weighed { evicted: self.evicted(new), ..Weighed::default() },
            demand: demand.collect(),
            solved: Arc::default(),
            instance_prices: Vec::new(),
            ..self.clone()
        }
    }

    /// Runs the evaluation that was due at `due`, and schedules the next.
    pub(crate) fn tick(&mut self, scene: Scene, due: Mono, tick: Millis, now: Now) {
        // Missed ticks are skipped, because their prices were never observed.
        self.next = if self.weighings > 0 && due + tick > now.mono { due + tick } else { now.mono + tick };
        self.weigh(scene, tick);
    }
}
