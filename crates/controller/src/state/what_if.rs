//! Predicts the plan that would follow from losing locations or from price changes.
//!
//! Works on the read snapshot, not in the control loop, so it answers while the store is unavailable and never delays a
//! safety move.

use crate::observe::economy::Economy;
use crate::protocol::effect::{Denial, DenialKind};
use crate::protocol::input::Now;
use crate::state::intents;
use crate::state::model::Model;
use std::sync::Arc;
use tidegate_domain::{
    AcceptedValue, Bps, CostBreakdown, CostDecision, CycleInput, DatabaseWriter, Economics, InstancePool, Millis, Move,
    Observations, PicoDollars, Plan, PodStart, Quote, Reason, RegionIx, Scope, ServiceIx, Subject, Wall,
};
use tidegate_planner::cost::{self, CostInput};
use tidegate_planner::{Contingency, Gap, GapKind};

/// The predicted effect of a loss.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct WhatIf {
    /// The current plan.
    pub before: Arc<Plan>,
    /// The resulting plan. `None` if the checker would reject it, in which case the weights would stay.
    pub after: Option<Plan>,
    /// Everything that would go unserved or exceed a limit. Empty if the loss is covered.
    pub gaps: Vec<Gap>,
    /// The pods that would have to start first.
    pub starts: Vec<PodStart>,
}

/// Length of a forecast, in the hours that prices refer to. Tests and demos may configure shorter hours.
const HORIZON: Millis = Millis(24 * Millis::HOUR.0);
/// A forecast advances in steps of between two hours and five minutes.
const STEPS_MIN: u64 = 12;
const STEPS_MAX: u64 = 288;
const NEVER: Wall = Wall(i64::MAX);
/// Limit on splits × regions × steps per query. Large fleets take longer steps.
const WORK_MAX: usize = 10_000_000;

/// A price change for a location's instances, both spot and on demand.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct PriceChange {
    /// `azure` or `azure/westeurope`.
    pub location: String,
    /// Percentage of the current price: 300 means three times as much.
    pub percent: u32,
}

/// An economic move that would start.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ForecastMove {
    /// Delay until the move, in the hours that prices refer to.
    pub after: Millis,
    /// The cost decision behind it.
    pub decision: CostDecision,
}

/// A one-day forecast, assuming that nothing else changes.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct WhatIfForecast {
    pub immediate: WhatIf,
    /// Economic moves, in order.
    pub moves: Vec<ForecastMove>,
    /// The plan at the end.
    pub end: Plan,
    /// Cost breakdowns at the end, with the last decision for each split.
    pub breakdowns: Vec<CostBreakdown>,
    /// Hourly cost of all cost-evaluated classes: now, after the immediate effect, and at the end.
    pub hourly: [PicoDollars; 3],
}

impl Model {
    /// Returns the plan that would follow if these providers and regions were all confirmed lost at `now`. Drains
    /// other than drills, verdicts, measured demand and automation switches stay as they are.
    pub fn what_if(&self, lose: &[String], now: Now) -> Result<WhatIf, Denial> {
        let lost = self.lost(lose)?;
        if lost.is_empty() {
            let remedy = "name a provider or a region, such as `aws` or `aws/us-east-1`";
            return Err(Denial::new(DenialKind::BadRequest, "no lost provider or region is given", remedy));
        }
        self.immediate_effect(&self.outage_input(now), &lost)
    }

    /// Returns what [`Self::what_if`] finds for each of these losses, in their order.
    pub fn what_if_each(&self, losses: &[Vec<Subject>], now: Now) -> Result<Vec<WhatIf>, Denial> {
        let input = self.outage_input(now);
        let before = self.plan_before(&input)?;
        let planned = tidegate_planner::what_if_each(&input, losses);
        Ok(planned.map(|contingency| self.effect_of(&input, Arc::clone(&before), contingency)).collect())
    }

    /// Like `what_if`, with price changes (either list may be empty), and with the next day's economic moves that the
    /// planner would make from the current cost state. Takes up to a few seconds for a large fleet.
    pub fn forecast(&self, lose: &[String], prices: &[PriceChange], now: Now) -> Result<WhatIfForecast, Denial> {
        let Some(economics) = &self.fleet.economics else {
            let remedy = "declare pools and workloads: docs/concepts/cost.md";
            return Err(Denial::new(DenialKind::BadRequest, "this fleet has no prices to change", remedy));
        };
        let lost = self.lost(lose)?;
        let mut input = self.input(now);
        let mut economy = self.economy.as_ref().clone();
        let before = hourly(&cost_breakdowns(&input, &economy));
        economy.quotes = self.repriced(economics, prices, now.wall)?;
        // The immediate effect needs only the cheapest regions at the new prices.
        let order = cost::order_by_price(&cost_input(&input, &economy.quotes, &economy.writers));
        input.view.cost.cheapest = order.cheapest;
        input.view.cost.has_price_feed = order.has_price_feed;
        let immediate = self.immediate_effect(&input, &lost)?;
        input.state = tidegate_planner::simulate_cycle(&input, &lost).state;
        let at_once = hourly(&cost_breakdowns(&input, &economy));
        let size = self.fleet.classes.len() * self.fleet.groups.len() * self.fleet.regions.len();
        let steps = ((WORK_MAX / size.max(1)) as u64).clamp(STEPS_MIN, STEPS_MAX);
        let tick = Millis(economics.hour.0 * (HORIZON.0 / Millis::HOUR.0) / steps).max(Millis(1));
        let mut moves = Vec::new();
        for step in 0..steps {
            economy.evaluate(cost_input(&input, &[], &[]), &self.bundle, tick);
            input.view.cost = economy.evaluation.clone();
            let output = tidegate_planner::simulate_cycle(&input, &lost);
            let continues =
                |m: &Move| input.state.ramps.iter().any(|r| (r.class, r.group, r.kind) == (m.class, m.group, m.kind));
            for begun in output.report.moves.into_iter().filter(|m| !continues(m)) {
                if let Reason::Cost(decision) = begun.cause {
                    moves.push(ForecastMove { after: Millis(HORIZON.0 * step / steps), decision: *decision });
                }
            }
            input.state = output.state;
            input.now = input.now + tick;
            input.view.wall = input.view.wall + tick;
            // No report arrives in a forecast. The last ones move along with the clock, or they would all go stale.
            for report in input.view.reports.iter_mut().flatten() {
                report.arrived = report.arrived + tick;
            }
        }
        let breakdowns = cost_breakdowns(&input, &economy);
        let end = input.state.plan.unwrap_or_default();
        let hourly = [before, at_once, hourly(&breakdowns)];
        Ok(WhatIfForecast { immediate, moves, end, hourly, breakdowns })
    }

    /// Returns the cost breakdown by region, for one service or all.
    #[must_use]
    pub fn cost_breakdowns(&self, service: Option<ServiceIx>, now: Now) -> Vec<CostBreakdown> {
        let Economy { quotes, writers, cost_state, .. } = &*self.economy;
        cost::breakdowns(&cost_input(&self.input(now), quotes, writers), cost_state, service)
    }

    /// Resolves the names of providers and regions.
    pub fn lost(&self, lose: &[String]) -> Result<Vec<Subject>, Denial> {
        let mut lost = Vec::new();
        for location in lose {
            lost.extend(intents::scope(&self.fleet, location)?.subject());
        }
        Ok(lost)
    }

    /// An outage ends a drill, and the drilled location has kept its pods, so it can take traffic again at once.
    fn outage_input(&self, now: Now) -> CycleInput {
        let mut input = self.input(now);
        input.view.intents.drains.retain(|drain| !drain.drill);
        if self.fleet.is_observing() {
            tidegate_planner::start_from_pods(&mut input, |_| true);
        }
        input
    }

    fn immediate_effect(&self, input: &CycleInput, lost: &[Subject]) -> Result<WhatIf, Denial> {
        let before = self.plan_before(input)?;
        Ok(self.effect_of(input, before, tidegate_planner::what_if(input, lost)))
    }

    /// The plan with which a prediction is compared.
    fn plan_before(&self, input: &CycleInput) -> Result<Arc<Plan>, Denial> {
        let Some(before) = self.plan.clone() else {
            let remedy = "the first plan comes with the first cycle; try again in a moment";
            return Err(Denial::new(DenialKind::NotReady, "no plan is committed yet", remedy));
        };
        match &input.state.plan {
            Some(measured) if self.fleet.is_observing() => Ok(Arc::new(measured.clone())),
            Some(_) | None => Ok(before),
        }
    }

    fn effect_of(&self, input: &CycleInput, before: Arc<Plan>, contingency: Contingency) -> WhatIf {
        let Contingency { lost, plan, report, mut gaps, starts } = contingency;
        let notes = intents::drain_notes(&report.alarms, &self.fleet, &input.view.intents.drains);
        for (alarm, note) in report.alarms.into_iter().zip(notes).filter(|(_, note)| !note.is_empty()) {
            let kind = GapKind::Alarm(alarm);
            if let Some(gap) = gaps.iter_mut().find(|gap| gap.kind == kind) {
                gap.kind = GapKind::Drained;
                gap.message.push_str(&note);
            }
        }
        let is_lost = |r: RegionIx| {
            lost.contains(&Subject::Region(r)) || lost.contains(&Subject::Provider(self.fleet.provider_of(r)))
        };
        let mut weights = plan.iter().flat_map(|plan| &plan.splits).flat_map(|split| &split.weights);
        let answers = plan.iter().flat_map(|plan| &plan.dns.names).flat_map(|name| &name.edges);
        let answered = answers.filter(|answer| answer.share > Bps::ZERO);
        let mut edge_regions = answered.filter_map(|answer| self.fleet.ingress.edges[answer.edge.at()].region);
        let stranded = weights.any(|weight| is_lost(weight.region)) || edge_regions.any(is_lost);
        if stranded && !self.intents.automation.safety.is_on(input.view.wall) {
            let remedy = "run `tidegate automation resume --reason \"...\"`";
            let message = format!("safety automation is paused, so the traffic would stay there; {remedy}");
            gaps.push(Gap { kind: GapKind::AutomationPaused, message });
        }
        WhatIf { before, after: plan, gaps, starts }
    }

    /// Returns the quotes with these price changes applied.
    ///
    /// No feed delivers readings during a forecast, and the planner makes no economic move on stale figures. So those
    /// that are fresh now are made to stay fresh.
    fn repriced(&self, economics: &Economics, prices: &[PriceChange], now: Wall) -> Result<Vec<Quote>, Denial> {
        let mut quotes = self.economy.quotes.clone();
        quotes.resize(self.fleet.regions.len(), Quote::default());
        for Quote { on_demand, spot, available, carbon } in &mut quotes {
            keep_fresh(on_demand, now);
            keep_fresh(spot, now);
            keep_fresh(available, now);
            keep_fresh(carbon, now);
        }
        for PriceChange { location, percent } in prices {
            let scope = intents::scope(&self.fleet, location)?;
            let within = |p: &&InstancePool| {
                [Scope::Region(p.region), Scope::Provider(self.fleet.provider_of(p.region))].contains(&scope)
            };
            if !economics.pools.iter().any(|p| within(&p)) {
                let why = format!("{location} has no pool of instances, and so no price to change");
                return Err(Denial::new(DenialKind::BadRequest, why, "declare one: docs/concepts/cost.md"));
            }
            for pool in economics.pools.iter().filter(within) {
                let quote = &mut quotes[pool.region.at()];
                let list_price = AcceptedValue { value: pool.list_price, at: now, fresh_until: NEVER };
                let listed = quote.on_demand.get_or_insert(list_price);
                for figure in quote.spot.iter_mut().chain([listed]) {
                    figure.value = figure.value.mul_div(u64::from(*percent), 100);
                }
            }
        }
        Ok(quotes)
    }

    pub(crate) fn input(&self, now: Now) -> CycleInput {
        let view = Observations {
            reports: self.reports.as_ref().clone(),
            measured_demand: self.edge_measurements.demand.clone(),
            // A preview asks whether the demand would fit, whatever the load is at this moment.
            measured_load: Vec::new(),
            traffic: self.edge_measurements.traffic.clone(),
            endpoints: self.edge_measurements.endpoints.clone(),
            needed_outliers: Vec::new(),
            signals: Vec::new(),
            lost_members: self.lost_members.clone(),
            moved_primaries: Vec::new(),
            held_receivers: Vec::new(),
            entries: self.edge_measurements.entries.clone(),
            pods: self.pods.as_ref().clone(),
            cost: self.economy.evaluation.clone(),
            cell: self.edge_measurements.cell.clone(),
            intents: self.intents.as_ref().clone(),
            wall: now.wall,
        };
        CycleInput {
            fleet: Arc::clone(&self.fleet),
            mask: Arc::clone(&self.mask),
            state: self.state.as_ref().clone(),
            view,
            now: now.mono,
        }
    }
}

/// Makes a figure that is fresh at `now` stay so.
fn keep_fresh<T>(figure: &mut Option<AcceptedValue<T>>, now: Wall) {
    if let Some(figure) = figure
        && figure.fresh_until > now
    {
        figure.fresh_until = NEVER;
    }
}

fn cost_input<'a>(input: &'a CycleInput, quotes: &'a [Quote], writers: &'a [DatabaseWriter]) -> CostInput<'a> {
    let CycleInput { fleet, mask, state, view, now } = input;
    CostInput { fleet, mask, state, view, quotes, writers, policy: None, now: *now }
}

fn cost_breakdowns(input: &CycleInput, economy: &Economy) -> Vec<CostBreakdown> {
    cost::breakdowns(&cost_input(input, &economy.quotes, &economy.writers), &economy.cost_state, None)
}

fn hourly(breakdowns: &[CostBreakdown]) -> PicoDollars {
    breakdowns.iter().flat_map(|s| &s.lines).map(|line| line.hourly.total().share(line.share)).sum()
}
