//! Tests the controller on 15 days of prices set by an adversary that sees where the load is, with 2, 3 and 9 sites
//! and every migration cost.
//!
//! The adversaries are cruel, expensive after 30 min, break-even, near ties, and +35% for 8 h. The targets were set for
//! adversaries that were trained on a model, which do less harm than those that watch the real controller. These are
//! the cost ratios with seed 1:
//!
//! | Policy | All days, mean/p95/worst | Worst against each adversary |
//! |---|---|---|
//! | Target | | 3.63; 3.43; 2.94; 1.03; 1.76 |
//! | Tidegate | 1.050/1.148/1.418 | 3.628; 3.11; 2.06; 1.02; 1.43 |
//! | Tidegate, watched | | 4.66; 4.37; 2.39; 1.02; 1.54 |
//! | `work-function` | 1.0594/1.179/1.843 | 4.23; 3.97; 2.69; 1.03; 1.58 |
//! | `rent-or-buy` | 1.0579/1.161/1.418 | 5.49; 5.03; 3.06; 1.03; 1.68 |
//! | `four-hour` | 1.203/1.948/3.154 | |
//! | `greedy-20-dwell` | 1.702/4.313/12.371 | |
//! | `greedy` | 3.387/12.251/34.336 | |

use crate::gates::Gates;
use crate::training_model::{Model, advice};
use rand::RngExt;
use rayon::prelude::*;
use tidegate_backtest::baseline::{Baseline, Player};
use tidegate_backtest::case::Case;
use tidegate_backtest::fleets::{self, MIGRATIONS, ON_DEMAND, SPOT};
use tidegate_backtest::oracle::{Game, Oracle};
use tidegate_backtest::replay::ReplayRunner;
use tidegate_backtest::summary::Spread;
use tidegate_backtest::tables::Table;
use tidegate_backtest::{BacktestError, DAY, Policy, from_dollars, seeded};
use tidegate_domain::{FeedValue, Millis, Wall};
use tidegate_planner::cost::InstancePrice;

pub(crate) const TICK: Millis = Millis(195_000);
const TICKS: usize = (15 * DAY.0 / TICK.0) as usize;
const ROUNDS: usize = 6;
const BASELINES: [Baseline; 4] =
    [Baseline::StaticHome, Baseline::FourHour, Baseline::RentOrBuy, Baseline::WorkFunction];

#[derive(Debug, Clone, Copy)]
enum Adversary {
    /// No spot instances wherever the load is.
    Cruel,
    /// The same, starting half an hour after the load arrives.
    Late,
    /// Spot outages that cost as much as a move and end when the load leaves, separated by calm periods of the same
    /// length plus half an hour.
    BreakEven,
    /// The load's site is up to 3% more expensive than the others.
    NearTies,
    /// The load's site is 35% more expensive for eight hours after it arrives, and again if it is still there.
    Surge,
}

/// Each adversary, with its worst ratio in the model used to design the rule.
const ALL: [(Adversary, &str, f64); 5] = [
    (Adversary::Cruel, "cruel", 3.63),
    (Adversary::Late, "expensive after 30 min", 3.43),
    (Adversary::BreakEven, "break-even spells", 2.94),
    (Adversary::NearTies, "near ties", 1.03),
    (Adversary::Surge, "+35 % for 8 h", 1.76),
];

pub(crate) fn all(policy: &Policy, gates: &mut Gates) -> Result<Table, BacktestError> {
    let names = ["tidegate, 6 rounds of best response", "tidegate, watched in every tick"]
        .into_iter()
        .chain(BASELINES.map(Baseline::name));
    let mut rows: Vec<Vec<String>> = names.map(|name| vec![name.to_owned()]).collect();
    for (adversary, name, limit) in ALL {
        let matchups =
            [2, 3, 9].map(|sites| MIGRATIONS.map(|migration| Matchup { adversary, sites, migration })).concat();
        let ratios: Vec<Vec<f64>> =
            matchups.par_iter().map(|matchup| matchup.ratios(policy)).collect::<Result<_, _>>()?;
        let spreads: Vec<Spread> =
            (0..rows.len()).filter_map(|player| Spread::of(ratios.iter().map(|r| r[player]))).collect();
        gates.at_most(&format!("adversary, {name}: worst"), spreads[0].worst, limit);
        rows.iter_mut().zip(spreads).for_each(|(row, s)| row.push(format!("{:.2} / {:.2}", s.mean, s.worst)));
    }
    Ok(Table::new("Adversaries (generated): mean / worst", &format!("player|{}", ALL.map(|a| a.1).join("|")), rows))
}

fn costs(prices: &[InstancePrice]) -> Vec<i128> {
    prices.iter().map(|price| price.now().over(TICK).0).collect()
}

#[derive(Debug, Clone, Copy)]
struct Matchup {
    adversary: Adversary,
    sites: usize,
    migration: f64,
}

/// Per tick: the prices, and the site the player chose after seeing them.
type Played = (Vec<Vec<InstancePrice>>, Vec<usize>);

impl Matchup {
    fn ratios(self, policy: &Policy) -> Result<Vec<f64>, BacktestError> {
        let game = Game::uniform(self.sites, from_dollars(self.migration).0, TICK);
        let ratio = |(trace, sites): Played| {
            let game = Game { costs: trace.iter().flat_map(|prices| costs(prices)).collect(), ..game.clone() };
            game.cost(&sites.into_iter().enumerate().collect()) as f64 / game.cost(&Oracle::Optimum.route(&game)) as f64
        };
        // Each round is generated against the previous round's forecasts. The controller then replays the last one like
        // any other trace.
        let trace = (0..ROUNDS).fold(Vec::new(), |before, _| {
            let (advice, mut model) = (advice(&before, game.moves[0][1]), Model::new(&game));
            self.against(|tick, prices| model.play(prices, &costs(prices), advice.get(tick))).0
        });
        let sites: Vec<_> = (0..self.sites).map(|n| fleets::site("cloud", &format!("us-{n}"))).collect();
        let case = Case::new(fleets::synthetic(&sites, 0, &[self.migration], TICK), TICKS);
        let mut fixed = product(&case, policy)?;
        let chosen = trace.iter().enumerate().map(|(tick, prices)| fixed(tick, prices)).collect();
        let baselines = BASELINES.map(|rule| {
            let mut player = Player::new(rule, &game);
            self.against(|_, prices| {
                player.play(&costs(prices));
                player.tracker.at
            })
        });
        Ok([(trace, chosen), self.against(product(&case, policy)?)].into_iter().chain(baselines).map(ratio).collect())
    }

    fn against(self, mut play: impl FnMut(usize, &[InstancePrice]) -> usize) -> Played {
        let (spot, ticks) =
            (ON_DEMAND * SPOT, |hours: f64| (hours * Millis::HOUR.0 as f64 / TICK.0 as f64).ceil() as usize);
        let calm = InstancePrice {
            with_spot: from_dollars(spot),
            without_spot: from_dollars(ON_DEMAND),
            available: true,
            carbon: 0,
            until: Wall(0),
        };
        let (gap, half_hour) = (ticks(self.migration / (ON_DEMAND - spot)), ticks(0.5));
        let (mut at, mut ticks_at_site, mut surges, mut rng) = (0, 0, vec![0; self.sites], seeded(1));
        let step = |tick: usize| {
            let mut prices = vec![calm; self.sites];
            match self.adversary {
                Adversary::Cruel => prices[at].available = false,
                Adversary::Late => prices[at].available = ticks_at_site < half_hour,
                Adversary::BreakEven => prices[at].available = ticks_at_site % (2 * gap + half_hour) < gap + half_hour,
                Adversary::NearTies => prices[at].with_spot = from_dollars(spot * rng.random_range(1.0..1.03)),
                Adversary::Surge => {
                    if ticks_at_site == 0 || surges[at] <= tick {
                        surges[at] = tick + ticks(8.0);
                    }
                    let surging = prices.iter_mut().zip(&surges).filter(|(_, until)| **until > tick);
                    surging.for_each(|(price, _)| price.with_spot = from_dollars(spot * 1.35));
                }
            }
            let to = play(tick, &prices);
            (at, ticks_at_site) = (to, if to == at { ticks_at_site + 1 } else { 0 });
            (prices, at)
        };
        (0..TICKS).map(step).unzip()
    }
}

/// The real controller as a player: given a tick's prices, it returns the site that it chooses.
fn product(case: &Case, policy: &Policy) -> Result<impl FnMut(usize, &[InstancePrice]) -> usize, BacktestError> {
    let (mut runner, mut known) = (ReplayRunner::start(case, policy)?, Vec::new());
    Ok(move |tick: usize, prices: &[InstancePrice]| {
        let new = prices.iter().enumerate().filter(|(at, price)| known.get(*at) != Some(*price));
        let readings = new.flat_map(|(at, p)| {
            [FeedValue::Spot(p.with_spot), FeedValue::Available(p.available)].map(|s| case.reading(tick, at.into(), s))
        });
        runner.advance(case.time(tick), &readings.collect::<Vec<_>>());
        prices.clone_into(&mut known);
        runner.done().paths.values().find_map(|path| path.last()).expect("a plan exists").weights[0].region.at()
    })
}
