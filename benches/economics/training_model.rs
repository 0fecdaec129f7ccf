//! A model of the guarded work function whose forecasts, unlike the controller's, can be held fixed. Adversaries train
//! against it; the reported results come from the real controller on their traces.

use crate::adversary::TICK;
use tidegate_backtest::baseline::{Baseline, MoveTracker, Player};
use tidegate_backtest::oracle::Game;
use tidegate_backtest::{dollars, from_dollars};
use tidegate_domain::{CostState, PicoDollars, SpotHistory};
use tidegate_planner::cost::{InstancePrice, forecast};

/// By tick and site: the planner's forecast penalty for being there, in pico-dollars.
pub(crate) fn advice(trace: &[Vec<InstancePrice>], migration: i128) -> Vec<Vec<i128>> {
    let mut cost_state = CostState::default();
    let tick = |prices: &Vec<InstancePrice>| {
        cost_state.spot_history.resize(prices.len(), SpotHistory::default());
        forecast::learn(&mut cost_state, prices.iter().map(Some), TICK);
        cost_state.clock.0 += TICK.0;
        let (outlooks, mut ahead) = (forecast::forecasts(&cost_state), vec![0; prices.len()]);
        for (stretch, quarters) in forecast::QUARTERS.into_iter().enumerate().rev() {
            for ((ahead, price), outlook) in ahead.iter_mut().zip(prices).zip(&outlooks) {
                let more = ((price.without_spot - price.with_spot).0 * i128::from(outlook[stretch])) >> forecast::SCALE;
                *ahead += (price.with_spot.0 + more) * i128::from(quarters) / 4;
            }
            let least = ahead.iter().copied().min().unwrap_or_default();
            ahead.iter_mut().for_each(|ahead| *ahead = (*ahead - least).min(migration));
        }
        ahead
    };
    trace.iter().map(tick).collect()
}

pub(crate) struct Model<'a> {
    walker: MoveTracker<'a>,
    shadow: Player<'a>,
    migration: i128,
    unit: i128,
    work: Vec<i128>,
    overflow: i128,
    /// The dollars paid above the cheapest site's cost, minus 1.5 times what `shadow` paid above it.
    lead: f64,
    tracking: bool,
}

impl<'a> Model<'a> {
    pub(crate) fn new(game: &'a Game) -> Self {
        let migration = game.moves[0][1];
        let unit = migration + from_dollars(0.05).0;
        let work = (0..game.open.len()).map(|k| if k == game.home { 0 } else { unit * 55 / 100 }).collect();
        let (walker, shadow) = (MoveTracker::new(game), Player::new(Baseline::WorkFunction, game).unconstrained());
        Self { walker, shadow, migration, unit, work, overflow: 0, lead: 0.0, tracking: false }
    }

    /// Plays one tick and returns the resulting site.
    pub(crate) fn play(&mut self, prices: &[InstancePrice], row: &[i128], advice: Option<&Vec<i128>>) -> usize {
        let (at, shadow_was, unit) = (self.walker.at, self.shadow.tracker.at, self.unit);
        self.walker.begin_tick(row);
        self.shadow.play(row);
        self.work.iter_mut().zip(row).for_each(|(work, cost)| *work += cost);
        let cap = self.work.iter().min().unwrap_or(&0) + unit;
        self.overflow += (self.work[at] - cap).max(0);
        self.work.iter_mut().for_each(|work| *work = cap.min(*work));
        let score =
            |k: usize| self.work[k] + advice.map_or(0, |a| a[k] / 2) + if prices[k].available { 0 } else { unit / 5 };
        let open =
            (0..row.len()).filter(|k| 100 * (self.work[at] - self.work[*k]) >= 45 * unit && self.walker.can_move(*k));
        let best = open.filter(|k| !self.tracking || *k == self.shadow.tracker.at).min_by_key(|k| score(*k));
        if let Some(to) =
            best.filter(|k| self.tracking || self.overflow >= unit || 100 * (score(at) - score(*k)) >= 115 * unit)
        {
            self.walker.move_to(to);
            self.overflow = 0;
        }
        let floor = row.iter().min().unwrap_or(&0);
        let excess =
            |was: usize, is: usize| dollars(PicoDollars(row[is] - floor + i128::from(was != is) * self.migration));
        self.lead += excess(at, self.walker.at) - 1.5 * excess(shadow_was, self.shadow.tracker.at);
        self.tracking = self.lead > if self.tracking { 0.0 } else { 2.0 * dollars(PicoDollars(self.migration)) };
        self.walker.at
    }
}
