//! What if: what would follow if places were lost or prices changed now, made from the picture that readers have.
//!
//! Owns the names of what is lost. Refuses to ask the loop: the question is answered while the store is away too, and costs
//! no safety move any time.

use crate::observe::economy::Economy;
use crate::protocol::effect::{Denial, DenialKind};
use crate::protocol::input::Now;
use crate::state::intents;
use crate::state::model::Model;
use std::sync::Arc;
use tidegate_domain::{
    Accused, CycleInput, Economics, Figure, Millis, Move, PicoDollars, Plan, PodStart, Pool, Quote, Reason, Ruling,
    Scope, ServiceIx, Sheet, View, Wall,
};
use tidegate_planner::weigh::{self, Scene};

/// The answer.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct WhatIf {
    /// What stands.
    pub before: Arc<Plan>,
    /// What would follow; none: the checker found a fault in it, and the weights would stay.
    pub after: Option<Plan>,
    /// What would then not be served, or run over a limit, in sentences. Empty: the loss is covered.
    pub gaps: Vec<String>,
    /// The pods that would have to start first.
    pub starts: Vec<PodStart>,
}

/// How far ahead other prices are followed, in time of prices, and in how many steps at most.
const AHEAD: (Millis, u64) = (Millis(24 * Millis::HOUR.0), 288);
/// Splits × regions × steps of one question at most: a large fleet takes longer steps.
const WORK_MAX: usize = 10_000_000;

/// Machines of a place at another price, spot and on demand alike.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Repriced {
    /// `azure` or `azure/westeurope`.
    pub place: String,
    /// Of the price now: 300 is three times as much.
    pub per_cent: u32,
}

/// A move for money that would begin.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Later {
    /// In time of prices.
    pub after: Millis,
    /// Where, and on what evidence.
    pub ruling: Ruling,
}

/// What would come of it within a day, if nothing else changed.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Foreseen {
    /// What follows at once.
    pub at_once: WhatIf,
    /// In order.
    pub moves: Vec<Later>,
    /// What stands at the end.
    pub end: Plan,
    /// Then, with the last word on every split.
    pub sheets: Vec<Sheet>,
    /// An hour of all weighed classes: now, after what follows at once, and at the end.
    pub hourly: [PicoDollars; 3],
}

impl Model {
    /// The plan that would follow if these providers and regions were lost at `now`, all at once and beyond doubt. Drains,
    /// verdicts, measured demand and switches are as they stand.
    ///
    /// # Errors
    /// When nothing is named, a name is no place of the fleet, or no plan stands yet.
    pub fn what_if(&self, lose: &[String], now: Now) -> Result<WhatIf, Denial> {
        let lost = self.lost(lose)?;
        if lost.is_empty() {
            let lift = "name a provider or a region, such as `aws` or `aws/us-east-1`";
            return Err(Denial::new(DenialKind::BadRequest, "it is not said what is lost", lift));
        }
        self.at_once(&self.input(now), &lost)
    }

    /// The same with other prices, either of which may be empty, and what money would do in the day that follows: by the rule
    /// that ships, from the books as they stand. Takes up to some seconds for a large fleet.
    ///
    /// # Errors
    /// When a name is no place of the fleet or has no pool, nothing is weighed, or no plan stands yet.
    pub fn foresee(&self, lose: &[String], prices: &[Repriced], now: Now) -> Result<Foreseen, Denial> {
        let Some(economics) = &self.fleet.economics else {
            let lift = "declare pools and workloads: docs/economics.md";
            return Err(Denial::new(DenialKind::BadRequest, "this fleet has no prices to change", lift));
        };
        let (lost, mut input) = (self.lost(lose)?, self.input(now));
        let mut economy = self.economy.as_ref().clone();
        let before = hourly(&sheets(&input, &economy));
        economy.quotes = self.repriced(economics, prices, now.wall)?;
        let mut books = economy.books.as_ref().clone();
        input.view.weighed.cheapest =
            weigh::weigh(&scene(&input, &economy.quotes), &mut books, &[], Millis(0)).cheapest;
        let at_once = self.at_once(&input, &lost)?;
        input.state = tidegate_planner::suppose(&input, &lost).state;
        let then = hourly(&sheets(&input, &economy));
        let size = self.fleet.classes.len() * self.fleet.groups.len() * self.fleet.regions.len();
        let steps = ((WORK_MAX / size.max(1)) as u64).clamp(12, AHEAD.1);
        let tick = Millis(economics.hour.0 * (AHEAD.0.0 / Millis::HOUR.0) / steps).max(Millis(1));
        let mut moves = Vec::new();
        for step in 0..steps {
            economy.weigh(scene(&input, &[]), tick);
            input.view.weighed = economy.weighed.clone();
            let output = tidegate_planner::suppose(&input, &lost);
            let goes_on =
                |m: &Move| input.state.ramps.iter().any(|r| (r.class, r.group, r.kind) == (m.class, m.group, m.kind));
            for begun in output.report.moves.into_iter().filter(|m| !goes_on(m)) {
                if let Reason::Weighed(ruling) = begun.cause {
                    moves.push(Later { after: Millis(AHEAD.0.0 * step / steps), ruling: *ruling });
                }
            }
            (input.state, input.now, input.view.wall) = (output.state, input.now + tick, input.view.wall + tick);
            input.view.reports.iter_mut().flatten().for_each(|report| report.arrived = report.arrived + tick);
        }
        let sheets = sheets(&input, &economy);
        Ok(Foreseen {
            at_once,
            moves,
            end: input.state.plan.unwrap_or_default(),
            hourly: [before, then, hourly(&sheets)],
            sheets,
        })
    }

    /// The full cost of one service, or of all, region by region.
    #[must_use]
    pub fn sheets(&self, service: Option<ServiceIx>, now: Now) -> Vec<Sheet> {
        weigh::sheets(&scene(&self.input(now), &self.economy.quotes), &self.economy.books, service)
    }

    fn lost(&self, lose: &[String]) -> Result<Vec<Accused>, Denial> {
        lose.iter().map(|place| intents::scope(&self.fleet, place).map(Accused::from)).collect()
    }

    fn at_once(&self, input: &CycleInput, lost: &[Accused]) -> Result<WhatIf, Denial> {
        let Some(before) = self.plan.clone() else {
            let lift = "the first plan comes with the first cycle; try again in a moment";
            return Err(Denial::new(DenialKind::NotReady, "no plan is committed yet", lift));
        };
        let found = tidegate_planner::what_if(input, lost);
        Ok(WhatIf { before, after: found.plan, gaps: found.gaps, starts: found.starts })
    }

    /// The quotes under these prices. What is fresh now stays so.
    fn repriced(&self, economics: &Economics, prices: &[Repriced], now: Wall) -> Result<Vec<Quote>, Denial> {
        let mut quotes = self.economy.quotes.clone();
        quotes.resize(self.fleet.regions.len(), Quote::default());
        let ever = Wall(i64::MAX);
        for Quote { on_demand, spot, available, carbon } in &mut quotes {
            let prices = [on_demand, spot].map(|price| price.as_mut().map(|f| &mut f.fresh_until));
            let others = [available.as_mut().map(|f| &mut f.fresh_until), carbon.as_mut().map(|f| &mut f.fresh_until)];
            prices.into_iter().chain(others).flatten().filter(|until| **until > now).for_each(|until| *until = ever);
        }
        for Repriced { place, per_cent } in prices {
            let scope = intents::scope(&self.fleet, place)?;
            let within = |p: &&Pool| {
                [Scope::Region(p.region), Scope::Provider(self.fleet.provider_of(p.region))].contains(&scope)
            };
            if !economics.pools.iter().any(|p| within(&p)) {
                let why = format!("{place} has no pool of machines, and so no price to change");
                return Err(Denial::new(DenialKind::BadRequest, why, "declare one: docs/economics.md"));
            }
            for pool in economics.pools.iter().filter(within) {
                let quote = &mut quotes[pool.region.at()];
                let listed =
                    quote.on_demand.get_or_insert(Figure { value: pool.list_price, at: now, fresh_until: ever });
                for figure in quote.spot.iter_mut().chain([listed]) {
                    figure.value = figure.value.part(u64::from(*per_cent), 100);
                }
            }
        }
        Ok(quotes)
    }

    fn input(&self, now: Now) -> CycleInput {
        let view = View {
            reports: self.reports.as_ref().clone(),
            measured_demand: self.at_edges.demand.clone(),
            traffic: self.at_edges.traffic.clone(),
            endpoints: self.at_edges.endpoints.clone(),
            lost_members: self.lost_members.clone(),
            held_receivers: Vec::new(),
            pods: self.pods.as_ref().clone(),
            weighed: self.economy.weighed.clone(),
            intents: self.intents.as_ref().clone(),
            wall: now.wall,
        };
        let (fleet, mask, state) = (Arc::clone(&self.fleet), Arc::clone(&self.mask), self.state.as_ref().clone());
        CycleInput { fleet, mask, state, view, now: now.mono }
    }
}

fn scene<'a>(CycleInput { fleet, mask, state, view, now }: &'a CycleInput, quotes: &'a [Quote]) -> Scene<'a> {
    Scene { fleet, mask, state, view, quotes, now: *now }
}

fn sheets(input: &CycleInput, economy: &Economy) -> Vec<Sheet> {
    weigh::sheets(&scene(input, &economy.quotes), &economy.books, None)
}

fn hourly(sheets: &[Sheet]) -> PicoDollars {
    sheets.iter().flat_map(|s| &s.lines).map(|line| line.hourly.total().share(line.share)).sum()
}
