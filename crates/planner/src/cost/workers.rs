//! Decides the economic moves of workers to which a carbon ceiling, payback window, budget or economics policy applies.
//!
//! `capacity::workers` proposes the layouts, and carries a decision out. Replacing lost or drained replicas needs no
//! decision, but is charged to the budget too.
//!
//! - A replica is priced as one instance or, in a region without a pool, as one request a second.
//! - A move costs the class's `migrationCost`, and the time for which pods start or run twice.
//! - The saving assumes that current prices last. Workers gather no regret.
//! - Only a worker that is above its ceiling moves to a region less than 10% below it. A cheap region that hovers
//!   around the ceiling would otherwise restart the worker after every `minDwell`.
//! - The part of a move that no tick has seen before a reload or restart is not charged.

use super::CostContext;
use super::limits;
use super::model::CostModel;
use super::moves::one_way;
use super::prices::{InstancePrice, known_intensities};
use super::veto::{ProposedMove, RegionFacts};
use crate::capacity::workers::{
    Site, best_layout, by_site, decided_layout, fill, may_move_for_cost, ranked_sites, saves_margin,
};
use crate::context::carbon::{ceiling_of, dead_band};
use crate::draft::ledger::weights;
use tidegate_domain::{
    CostDecision, Fleet, GroupIx, MilliRps, Millis, MonthlySpend, MoveBasis, MoveEvidence, PicoDollars, PlacementIx,
    RegionIx, ServiceIx, StayReason, Wall, Weight, WorkerDecision, Workload, WorkloadRole,
};

/// The load that stands for one replica in the cost model.
const REPLICA: MilliRps = MilliRps(1_000);

/// A decision to stay for each worker that may not move until it has been evaluated.
#[must_use]
pub fn undecided_workers(fleet: &Fleet, has_policy: bool) -> Vec<WorkerDecision> {
    let Some(economics) = &fleet.economics else { return Vec::new() };
    let mut decisions = Vec::new();
    for (index, placement) in fleet.kubernetes.placements.iter().enumerate() {
        if !placement.is_worker() || placement.volumes.is_some() {
            continue;
        }
        let class = placement.classes[0];
        let has_budget = economics.budget(fleet.classes[class.at()].service).is_some();
        if has_policy || has_budget || economics.payback_window.is_some() || ceiling_of(fleet, class).is_some() {
            let stay = Some(StayReason::Best);
            let outcome =
                CostDecision { class, group: GroupIx(0), goal: Vec::new(), evidence: None, stay, until: Wall(0) };
            decisions.push(WorkerDecision { placement: index.into(), charged: Vec::new(), goal: Vec::new(), outcome });
        }
    }
    decisions
}

/// Charges the moves made since the last tick, and decides for each worker. `spent` and `committed` are indexed by
/// service, and the second includes moves that are decided but not finished.
pub(super) fn decide(
    evaluator: &CostContext,
    prices: &[(RegionIx, PicoDollars)],
    until: Wall,
    spent: &mut [MonthlySpend],
    committed: &mut [MonthlySpend],
) -> Vec<WorkerDecision> {
    let mut decisions = undecided_workers(evaluator.cx.q.fleet, evaluator.policy.is_some());
    // Moves that have begun come first, so that no new one is given their part of the budget.
    let mut at_rest = Vec::new();
    for decision in &mut decisions {
        let Some(worker) = Worker::of(evaluator, decision.placement, prices) else { continue };
        let last = evaluator.cx.q.view.cost.worker(decision.placement);
        let before = last.and_then(|last| by_site(&worker.sites, &last.charged));
        // Between stopping and starting, it is not known where the missing replicas will run.
        let is_placed = worker.sites.iter().map(|site| site.retained).sum::<u32>() >= worker.replicas;
        let Some(now) = is_placed.then_some(&worker.layout).or(before.as_ref()) else { continue };
        let cost = before.as_ref().map_or(PicoDollars::ZERO, |before| worker.move_cost(before, now));
        spent[worker.service.at()].moves += cost;
        committed[worker.service.at()].moves += cost;
        decision.charged = worker.by_pool(now);
        if let Some(last) = last
            && let Some(goal) = decided_layout(evaluator.cx, &worker.sites, &worker.layout, last)
            && worker.is_better(now, &goal)
        {
            committed[worker.service.at()].moves += worker.move_cost(now, &goal);
            decision.goal.clone_from(&last.goal);
            decision.outcome = CostDecision { until, ..last.outcome.clone() };
        } else if is_placed {
            at_rest.push((worker, decision));
        }
    }
    for (worker, decision) in at_rest {
        let committed = &mut committed[worker.service.at()];
        let Some(WorkerMove { goal, evidence, stay }) = worker.best_move(committed) else {
            decision.outcome.stay = Some(worker.reason_without_move());
            continue;
        };
        if stay.is_none() {
            committed.moves += evidence.cost;
        }
        decision.goal = worker.by_pool(&goal);
        decision.outcome =
            CostDecision { goal: worker.shares(&goal), evidence: Some(evidence), stay, until, ..decision.outcome };
    }
    decisions
}

/// A better layout, and the reason not to move there, if any.
struct WorkerMove {
    goal: Vec<u32>,
    evidence: MoveEvidence,
    stay: Option<StayReason>,
}

/// One worker in one tick. Every layout has the replicas of each of `sites`.
struct Worker<'a> {
    evaluator: &'a CostContext<'a>,
    service: ServiceIx,
    workload: Workload,
    replicas: u32,
    sites: Vec<Site>,
    /// The layout without an economic move.
    layout: Vec<u32>,
}

impl<'a> Worker<'a> {
    fn of(evaluator: &'a CostContext<'a>, index: PlacementIx, prices: &[(RegionIx, PicoDollars)]) -> Option<Self> {
        let cx = evaluator.cx;
        let fleet = cx.q.fleet;
        let placement = &fleet.kubernetes.placements[index.at()];
        let WorkloadRole::Worker { replicas, safe_to_run_twice } = placement.role else { return None };
        let class = placement.classes[0];
        let runs_twice = if safe_to_run_twice { placement.scale_down_after.0 } else { 0 };
        let workload = Workload {
            overlap: Millis(placement.start_time.0.saturating_add(runs_twice)),
            carbon_ceiling: ceiling_of(fleet, class),
            ..Workload::compute_only(class, REPLICA)
        };
        let intensities = known_intensities(fleet, evaluator.quotes);
        let mut sites = ranked_sites(cx, index, safe_to_run_twice, prices, &intensities);
        // A goal below a pool's minimum would never be reached, and its decision would be renewed for ever.
        for site in &mut sites {
            site.floor = placement.min_replicas.max(cx.pods.supply[site.pool.at()].observed.kept_replicas);
        }
        let layout = fill(&sites, replicas);
        Some(Self { evaluator, service: fleet.classes[class.at()].service, workload, replicas, sites, layout })
    }

    /// The best move that is allowed, or else the best that is refused.
    fn best_move(&self, committed: &MonthlySpend) -> Option<WorkerMove> {
        let is_known = |site: &Site| self.evaluator.intensity(site.region).is_some();
        let avoids_unknown = self.workload.carbon_ceiling.is_some() && self.sites.iter().any(is_known);
        let is_compliant = self.above_ceiling(&self.layout) == 0;
        let mut open = self.sites.clone();
        for (site, count) in open.iter_mut().zip(&self.layout) {
            if (avoids_unknown && !is_known(site)) || (is_compliant && self.lacks_carbon_margin(site)) {
                site.limit = site.limit.min(Some(*count));
            }
        }
        let mut refused = None;
        while let Some(goal) = best_layout(self.evaluator.cx, &open, &self.layout, self.replicas) {
            let Some(evidence) = self.evidence(&goal) else { break };
            let Some(receiver) = goal.iter().zip(&self.layout).position(|(to, from)| to > from) else { break };
            let stay = self.stay_reason(&goal, evidence, committed);
            let found = WorkerMove { goal, evidence, stay };
            if found.stay.is_none() {
                return Some(found);
            }
            refused = refused.or(Some(found));
            open[receiver].limit = Some(self.layout[receiver]);
        }
        refused
    }

    /// `None` unless the move takes replicas below the ceiling, or saves the margin.
    fn evidence(&self, goal: &[u32]) -> Option<MoveEvidence> {
        let basis = if self.above_ceiling(goal) < self.above_ceiling(&self.layout) {
            MoveBasis::CarbonCeiling
        } else if self.is_better(&self.layout, goal) && saves_margin(self.evaluator.cx, &self.sites, &self.layout, goal)
        {
            // As for a free move of traffic, the margin is all the evidence that is needed.
            MoveBasis::Free
        } else {
            return None;
        };
        let horizon = self.evaluator.economics.payback_window.unwrap_or(Millis::HOUR);
        Some(MoveEvidence {
            basis,
            accumulated: PicoDollars::ZERO,
            required: PicoDollars::ZERO,
            regret: PicoDollars::ZERO,
            cost: self.move_cost(&self.layout, goal),
            saving: (self.hourly(&self.layout) - self.hourly(goal)).over(horizon),
            horizon,
        })
    }

    fn stay_reason(&self, goal: &[u32], evidence: MoveEvidence, committed: &MonthlySpend) -> Option<StayReason> {
        let economics = self.evaluator.economics;
        let must_pay_back = economics.payback_window.is_some() && !evidence.basis.is_limit();
        if must_pay_back && let Some(stay) = limits::payback(evidence.saving, evidence.cost) {
            return Some(stay);
        }
        if !may_move_for_cost(self.evaluator.cx, &self.sites) {
            return Some(StayReason::Held("the dwell time, a pause, a freeze or the mode holds the move".to_owned()));
        }
        limits::budget(economics, self.service, committed, evidence.cost).or_else(|| self.veto(goal, evidence))
    }

    fn veto(&self, goal: &[u32], evidence: MoveEvidence) -> Option<StayReason> {
        let policy = self.evaluator.policy?;
        let query = self.evaluator.cx.q;
        let proposed = ProposedMove {
            class: self.workload.class,
            group: None,
            wall: query.view.wall,
            volume: 0,
            evidence,
            from: self.facts(&self.layout),
            to: self.facts(goal),
        };
        policy.veto(query.fleet, &proposed).map(StayReason::Vetoed)
    }

    fn reason_without_move(&self) -> StayReason {
        let mut sites = self.sites.iter().zip(&self.layout);
        match sites.find(|(site, count)| **count > 0 && site.limit.is_some() && self.is_above_ceiling(site)) {
            Some((site, _)) if site.price.is_none() => StayReason::Stale(site.region),
            Some((site, _)) => StayReason::AboveCeiling(site.region),
            None => StayReason::Best,
        }
    }

    fn is_better(&self, from: &[u32], to: &[u32]) -> bool {
        (self.above_ceiling(to), self.hourly(to)) < (self.above_ceiling(from), self.hourly(from))
    }

    fn is_above_ceiling(&self, site: &Site) -> bool {
        self.evaluator.is_above_ceiling(&self.workload, site.region)
    }

    /// Whether the site is known to be above the ceiling, or only just below it.
    fn lacks_carbon_margin(&self, site: &Site) -> bool {
        let Some(ceiling) = self.workload.carbon_ceiling else { return false };
        self.evaluator.intensity(site.region).is_some_and(|mg| mg > ceiling - dead_band(ceiling))
    }

    /// The replicas in regions that are known to be above the ceiling.
    fn above_ceiling(&self, layout: &[u32]) -> u32 {
        self.sites.iter().zip(layout).filter(|(site, _)| self.is_above_ceiling(site)).map(|(_, count)| *count).sum()
    }

    fn model(&self) -> CostModel<'_> {
        let demand = MilliRps(REPLICA.0 * u64::from(self.replicas));
        let fleet = self.evaluator.cx.q.fleet;
        CostModel { fleet, economics: self.evaluator.economics, workload: &self.workload, demand, class_demand: demand }
    }

    fn move_cost(&self, from: &[u32], to: &[u32]) -> PicoDollars {
        one_way(&self.model(), &self.shares(from), &self.shares(to))
    }

    fn hourly(&self, layout: &[u32]) -> PicoDollars {
        self.facts(layout).iter().map(|facts| facts.hourly).sum()
    }

    fn facts(&self, layout: &[u32]) -> Vec<RegionFacts> {
        let evaluator = self.evaluator;
        let facts = |Weight { region, share }: Weight| {
            let price = evaluator.price_at(region, evaluator.spot[region.at()].share());
            let hourly = self.model().hourly(region, price.as_ref(), None, &[]).total().share(share);
            let instance_price = price.as_ref().map(InstancePrice::now);
            RegionFacts { region, share, instance_price, hourly, intensity: evaluator.intensity(region) }
        };
        self.shares(layout).into_iter().map(facts).collect()
    }

    fn shares(&self, layout: &[u32]) -> Vec<Weight> {
        let mut by_region = vec![0_u64; self.evaluator.cx.regions];
        for (site, count) in self.sites.iter().zip(layout) {
            by_region[site.region.at()] += u64::from(*count);
        }
        weights(&by_region)
    }

    /// The inverse of [`by_site`].
    fn by_pool(&self, layout: &[u32]) -> Vec<u32> {
        let mut counts: Vec<(&Site, &u32)> = self.sites.iter().zip(layout).collect();
        counts.sort_by_key(|(site, _)| site.pool);
        counts.into_iter().map(|(_, count)| *count).collect()
    }
}
