//! Scores every player the same way: what a path of weights cost, and which rules it broke.
//!
//! A *player* is the controller, a baseline policy or an oracle. Its *path* is the sequence of weights that it chose,
//! each with the time from which it applied. A *case* is the fleet and the period that are replayed.
//!
//! The report uses these terms and methods:
//!
//! - A violation disqualifies a policy. It is traffic in a region that `--policy` or the fleet forbids, or an economic
//!   move within `minDwell` (`hasty` in JSON) or a freeze.
//! - SLO minutes count each minute by the share of traffic that is refused or exceeds the class's round-trip limit
//!   (100 ms by default).
//! - The Pareto front compares dollars, carbon and SLO minutes.
//! - Confidence intervals come from resampling three-day blocks.
//! - Exported readings include neither round-trip times nor demand measured at the proxies.

use crate::layouts::moving;
use crate::market::{Changes, MoveUnit, Rate, position_at};
use crate::oracle::gains;
use crate::replay::Step;
use crate::{DAY, dollars};
use serde::{Serialize, Serializer};
use tidegate_domain::{Bps, CostTerm, Millis, MoveKind, PicoDollars, PolicyMask, Weight};
use tidegate_planner::cost::FLAP_WINDOW;

/// Upper bounds of the stay-length histogram, in minutes. The last bucket is unbounded.
const STAYS: [u64; 4] = [30, 240, 1_440, 10_080];
/// Default round-trip objective, for a class that specifies none.
const OBJECTIVE: Millis = Millis(100);

/// Score of one path, or the sum of several.
#[derive(Debug, Clone, PartialEq, Default, Serialize)]
pub struct Score {
    /// Every term; dollars in JSON.
    #[serde(serialize_with = "in_dollars")]
    pub cost: PicoDollars,
    /// Dollars by [`CostTerm`].
    #[serde(serialize_with = "by_term")]
    pub terms: [f64; CostTerm::ALL.len()],
    /// Kilograms of CO₂e.
    pub carbon_kg: f64,
    /// Moves made to save cost. A ramp counts as one.
    pub economic_moves: u32,
    /// Safety and voluntary moves.
    pub other_moves: u32,
    /// Economic moves that return to a region left within the last four hours.
    pub flaps: u32,
    /// Stays between two moves: under 30 minutes, 4 hours, a day, a week, and longer.
    #[serde(rename = "residencies")]
    pub stays: [u32; 5],
    /// Total weight moved; 1 is the whole load.
    pub weight_variation: f64,
    /// Minutes, weighted by the share of requests that were shed or exceeded the round-trip objective.
    pub slo_minutes: f64,
    /// Steps with weight where configuration or policy forbid it.
    pub forbidden: u32,
    /// Economic moves within the dwell time.
    #[serde(rename = "hasty")]
    pub dwell_violations: u32,
    /// Economic moves in a freeze.
    pub frozen: u32,
    /// Paths that start with no region to serve them. Their zero cost is not a saving.
    pub unserved: u32,
    /// Dollars by day.
    #[serde(skip)]
    pub(crate) daily: Vec<f64>,
}

fn in_dollars<S: Serializer>(cost: &PicoDollars, to: S) -> Result<S::Ok, S::Error> {
    to.serialize_f64(dollars(*cost))
}
fn by_term<S: Serializer>(terms: &[f64], to: S) -> Result<S::Ok, S::Error> {
    to.collect_map(CostTerm::ALL.map(CostTerm::as_str).into_iter().zip(terms))
}

impl Score {
    /// Number of rule violations. Any disqualifies the player.
    #[must_use]
    pub fn violations(&self) -> u32 {
        self.forbidden + self.dwell_violations + self.frozen
    }
    /// Dollars that providers bill.
    #[must_use]
    pub fn billed(&self) -> f64 {
        CostTerm::ALL.into_iter().zip(self.terms).filter(|(term, _)| term.is_billed()).map(|(_, cost)| cost).sum()
    }
    /// The sum of two scores. It has no `daily` costs, because each score counts days from the start of its own case.
    pub(crate) fn plus(self, other: &Self) -> Self {
        Self {
            cost: self.cost + other.cost,
            terms: std::array::from_fn(|at| self.terms[at] + other.terms[at]),
            carbon_kg: self.carbon_kg + other.carbon_kg,
            economic_moves: self.economic_moves + other.economic_moves,
            other_moves: self.other_moves + other.other_moves,
            flaps: self.flaps + other.flaps,
            stays: std::array::from_fn(|at| self.stays[at] + other.stays[at]),
            weight_variation: self.weight_variation + other.weight_variation,
            slo_minutes: self.slo_minutes + other.slo_minutes,
            forbidden: self.forbidden + other.forbidden,
            dwell_violations: self.dwell_violations + other.dwell_violations,
            frozen: self.frozen + other.frozen,
            unserved: self.unserved + other.unserved,
            daily: Vec::new(),
        }
    }
    fn pay(&mut self, at: u64, cost: PicoDollars, terms: [f64; CostTerm::ALL.len()]) {
        self.cost += cost;
        self.daily[(at / DAY.0) as usize] += dollars(cost);
        self.terms.iter_mut().zip(terms).for_each(|(sum, term)| *sum += term);
    }
}

fn fraction(share: Bps) -> f64 {
    f64::from(share.get()) / 1e4
}

/// Scores paths against actual prices and the residency rules.
pub(crate) struct PathScorer<'a> {
    /// The traffic that the paths place: the splits of one class that move together.
    pub(crate) subject: &'a MoveUnit<'a>,
    /// By region: what serving that traffic there costs, over time.
    pub(crate) rates: &'a [Changes<Rate>],
    pub(crate) mask: &'a PolicyMask,
}

impl PathScorer<'_> {
    /// Scores a path, including its migration costs.
    pub(crate) fn score(&self, path: &[Step]) -> Score {
        let mut score = self.score_without_migration(path);
        for pair in path.windows(2) {
            let migration = moving(self.subject, &pair[0].weights, &pair[1].weights);
            score.pay(pair[1].at.0, migration.total(), CostTerm::ALL.map(|term| dollars(migration[term])));
        }
        score
    }

    /// Scores a path without its migration costs.
    pub(crate) fn score_without_migration(&self, path: &[Step]) -> Score {
        let case = self.subject.case;
        let end = case.time(case.ticks).0;
        let objective = self.subject.costing.workload.rtt_max.unwrap_or(OBJECTIVE);
        let is_slow = |region: usize| self.subject.rtt(region.into()).is_some_and(|rtt| rtt > objective);
        let slow: Vec<bool> = (0..self.rates.len()).map(is_slow).collect();
        let mut score = Score { daily: vec![0.0; end.div_ceil(DAY.0) as usize], ..Score::default() };
        let step_ends = path.iter().skip(1).map(|next| next.at.0).chain([end]);
        for (step, until) in path.iter().zip(step_ends) {
            let slow_share: f64 = step.weights.iter().filter(|w| slow[w.region.at()]).map(|w| fraction(w.share)).sum();
            let shed_share = fraction(step.shed);
            let shed_or_slow = shed_share + (1.0 - shed_share) * slow_share;
            score.slo_minutes += shed_or_slow * (until - step.at.0) as f64 / 60e3;
            step.weights.iter().for_each(|w| self.stay(&mut score, *w, step.at.0, until));
        }
        score.unserved = u32::from(path.first().is_none_or(|step| step.weights.is_empty()));
        self.count_violations(&mut score, path);
        self.count_moves(&mut score, path);
        score
    }

    /// Bills a stay in one region, in pieces that end where its rate changes or a day ends.
    fn stay(&self, score: &mut Score, weight: Weight, mut from: u64, until: u64) {
        let rates = &self.rates[weight.region.at()];
        let tick = self.subject.case.time(1).0;
        while from < until {
            let position = position_at(rates, (from / tick) as usize);
            let (_first_tick, rate) = &rates[position];
            let rate_ends = rates.get(position + 1).map_or(until, |(first_tick, _)| *first_tick as u64 * tick);
            let next_day = (from / DAY.0 + 1) * DAY.0;
            let to = until.min(rate_ends).min(next_day);
            let ticks = fraction(weight.share) * (to - from) as f64 / tick as f64;
            // Players cut the same stay at different times, and rounding each piece would give them different bills.
            // The difference of two rounded totals since the start adds up to the same, wherever the cuts are.
            let upto = |time: u64| rate.cost.share(weight.share).mul_div(time, tick);
            score.pay(from, upto(to) - upto(from), rate.terms.map(|term| term * ticks));
            score.carbon_kg += rate.kilograms * ticks;
            from = to;
        }
    }

    /// Counts forbidden placements, moves in a freeze and the weight moved. Every step of a ramp counts.
    fn count_violations(&self, score: &mut Score, path: &[Step]) {
        let case = self.subject.case;
        let fleet = &self.subject.case.fleet;
        let class = self.subject.class();
        let is_allowed = |w: &Weight, kind| {
            fleet.permits(class, w.region) && self.mask.allows(class, fleet.regions[w.region.at()].jurisdiction, kind)
        };
        let is_ever_allowed = |w: &Weight| MoveKind::ALL.into_iter().any(|kind| is_allowed(w, kind));
        let is_forbidden = |step: &Step| !step.weights.iter().all(is_ever_allowed);
        score.forbidden = u32::from(path.first().is_some_and(is_forbidden));
        for (previous, step) in path.iter().zip(path.iter().skip(1)) {
            let gained = || gains(&previous.weights, &step.weights);
            score.forbidden += u32::from(is_forbidden(step) || gained().any(|w| !is_allowed(&w, step.kind)));
            score.weight_variation += gained().map(|w| fraction(w.share)).sum::<f64>();
            let frozen = fleet.rules.freeze.iter().any(|f| (f.from..f.until).contains(&(case.start + step.at)));
            score.frozen += u32::from(frozen && step.kind == MoveKind::Economic && gained().next().is_some());
        }
    }

    /// Counts moves, stays, flaps and moves within the dwell time. A whole ramp counts as one move.
    fn count_moves(&self, score: &mut Score, path: &[Step]) {
        let fleet = &self.subject.case.fleet;
        let Some((mut previous, steps)) = path.split_first() else { return };
        let mut last_move_end: Option<u64> = None;
        // By region: when an economic move last took weight from it.
        let mut left = vec![None; fleet.regions.len()];
        for ramp in steps.chunk_by(|_, next| next.continues) {
            let first = &ramp[0];
            let last = &ramp[ramp.len() - 1];
            if previous.weights == last.weights {
                continue;
            }
            let stay_ms = last_move_end.map(|then| first.at.0 - then);
            last_move_end = Some(last.at.0);
            if let Some(stay_ms) = stay_ms {
                score.stays[STAYS.partition_point(|end| end * 60_000 <= stay_ms)] += 1;
            }
            if first.kind == MoveKind::Economic {
                score.economic_moves += 1;
                score.dwell_violations += u32::from(stay_ms.is_some_and(|stay_ms| stay_ms < fleet.rules.min_dwell.0));
                let recently_left =
                    |w: Weight| left[w.region.at()].is_some_and(|then: u64| first.at.0 - then < FLAP_WINDOW.0);
                score.flaps += u32::from(gains(&previous.weights, &last.weights).any(recently_left));
                // The losses of a move are the gains of its reverse.
                for loss in gains(&last.weights, &previous.weights) {
                    left[loss.region.at()] = Some(first.at.0);
                }
            } else {
                score.other_moves += 1;
            }
            previous = last;
        }
    }
}
