//! The cost of moving between the layouts of an account, which is the metric of the task system.

use super::model::CostModel;
use tidegate_domain::{Bps, Departure, Layout, Millis, MoveHistory, PicoDollars, RegionIx, Weight};

/// A move that returns to a region within this time is a flap.
pub const FLAP_WINDOW: Millis = Millis(4 * Millis::HOUR.0);

/// The costs of moving between layouts. Real costs differ by direction, but the work function algorithm's bound
/// assumes symmetric ones, so the more expensive direction counts for both.
#[derive(Debug)]
pub(super) enum MoveCosts {
    /// Every move costs the same.
    Uniform(PicoDollars),
    /// The number of layouts, and a layout × layout matrix.
    Matrix(usize, Vec<PicoDollars>),
}

impl MoveCosts {
    pub(super) fn of(model: &CostModel, layouts: &[Layout]) -> Self {
        if let Some(flat) = model.flat()
            && layouts.iter().all(|l| l.weights.len() == 1)
        {
            return Self::Uniform(flat);
        }
        let n = layouts.len();
        let mut each = vec![PicoDollars::ZERO; n * n];
        for (a, b) in (0..n).flat_map(|a| (0..a).map(move |b| (a, b))) {
            each[a * n + b] = distance(model, &layouts[a].weights, &layouts[b].weights);
            each[b * n + a] = each[a * n + b];
        }
        Self::Matrix(n, each)
    }
    pub(super) fn cost(&self, from: usize, to: usize) -> PicoDollars {
        match self {
            Self::Uniform(_) if from == to => PicoDollars::ZERO,
            Self::Uniform(cost) => *cost,
            Self::Matrix(n, each) => each[from * n + to],
        }
    }
    pub(super) fn max_cost(&self) -> PicoDollars {
        match self {
            Self::Uniform(cost) => *cost,
            Self::Matrix(_, each) => each.iter().copied().max().unwrap_or_default(),
        }
    }
    /// Lowers each value to another value plus the cost of moving from there, if that is less, and calls `taken` with
    /// (from, to). A tie keeps the current value; among equal sources, the first wins.
    pub(super) fn relax(
        &self,
        values: &mut [PicoDollars],
        price: impl Fn(PicoDollars) -> PicoDollars,
        mut taken: impl FnMut(usize, usize),
    ) {
        let least = (0..values.len()).min_by_key(|k| values[*k]).unwrap_or(0);
        for to in 0..values.len() {
            let value_via = |from: usize| values[from] + price(self.cost(from, to));
            let from = match self {
                Self::Uniform(_) => least,
                Self::Matrix(n, _) => (0..*n).min_by_key(|from| value_via(*from)).unwrap_or(to),
            };
            if value_via(from) < values[to] {
                values[to] = value_via(from);
                taken(from, to);
            }
        }
    }
}

pub(super) fn share(weights: &[Weight], region: RegionIx) -> Bps {
    weights.iter().find(|w| w.region == region).map_or(Bps::ZERO, |w| w.share)
}

/// The shares that `to` gains over `from`.
pub(super) fn gains<'a>(from: &'a [Weight], to: &'a [Weight]) -> impl Iterator<Item = Weight> + 'a {
    let more = |w: &Weight| Weight { share: w.share.saturating_sub(share(from, w.region)), ..*w };
    to.iter().map(more).filter(|w| w.share > Bps::ZERO)
}

/// The cost of a move in one direction. Each region's loss is divided proportionally among the regions that gain.
pub(super) fn one_way(model: &CostModel, from: &[Weight], to: &[Weight]) -> PicoDollars {
    let moved: u64 = gains(from, to).map(|w| u64::from(w.share.get())).sum();
    if let Some(flat) = model.flat() {
        return flat.mul_div(moved, 10_000);
    }
    let flows = gains(to, from).flat_map(|lost| gains(from, to).map(move |won| (lost, won)));
    let cost = |(lost, won): (Weight, Weight)| {
        model.moving(lost.region, won.region).total().share(lost.share).mul_div(u64::from(won.share.get()), moved)
    };
    flows.map(cost).sum()
}

/// The cost of a move in its more expensive direction.
pub(super) fn distance(model: &CostModel, a: &[Weight], b: &[Weight]) -> PicoDollars {
    one_way(model, a, b).max(one_way(model, b, a))
}

/// How much longer this move would count as a flap, or `None` if it is not one.
pub(super) fn flap_time_left(history: &MoveHistory, from: &[Weight], to: &[Weight], now: Millis) -> Option<Millis> {
    let returns = history.departures.iter().filter(|d| share(to, d.region) > share(from, d.region));
    let time_left = |departure: &Departure| Millis((departure.at.0 + FLAP_WINDOW.0).saturating_sub(now.0));
    returns.map(time_left).max().filter(|left| left.0 > 0)
}

/// Adds a move to a history.
pub(super) fn push_move(history: &mut MoveHistory, from: &[Weight], to: &[Weight], now: Millis) {
    history.flaps += u32::from(flap_time_left(history, from, to, now).is_some());
    history.departures.retain(|departure| {
        let is_recent = departure.at.0 + FLAP_WINDOW.0 > now.0;
        let departs_again = share(from, departure.region) > share(to, departure.region);
        is_recent && !departs_again
    });
    history.departures.extend(gains(to, from).map(|lost| Departure { region: lost.region, at: now }));
}
