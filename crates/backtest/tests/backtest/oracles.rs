//! Oracles against brute force, and baselines against their rules.

use crate::TICK;
use rand::RngExt;
use tidegate_backtest::baseline::Baseline;
use tidegate_backtest::oracle::{Game, Oracle, Route};
use tidegate_backtest::seeded;
use tidegate_backtest::summary::Spread;
use tidegate_domain::Millis;

#[test]
fn no_sequence_of_moves_beats_an_oracle() {
    let mut rng = seeded(7);
    for round in 0..120 {
        let mut game = Game::uniform(3, rng.random_range(0..6), TICK);
        game.costs = (0..18).map(|_| rng.random_range(0..9)).collect();
        game.open = (0..3).map(|_| rng.random_bool(0.8)).collect();
        (game.home, game.dwell_time) = (round % 3, Millis(rng.random_range(0..4 * TICK.0)));
        let frozen = rng.random_range(0..9);
        game.frozen.push(Millis(frozen * TICK.0)..Millis((frozen + 1) * TICK.0));
        for (a, b) in [(0, 1), (1, 0), (2, 1), (0, 2)].into_iter().filter(|_| round % 2 == 0) {
            game.moves[a][b] = rng.random_range(0..9);
        }
        let route = |code: usize| -> Route {
            let at = |tick: usize| (code * 3 + game.home) / 3_usize.pow(tick as u32) % 3;
            (0..6).filter(|tick| at(*tick) != at(tick + 1)).map(|tick| (tick, at(tick + 1))).collect()
        };
        let (all, free) =
            ((0..729).map(route).collect::<Vec<_>>(), Game { moves: vec![vec![0; 3]; 3], ..game.clone() });
        for oracle in Oracle::ALL {
            let allowed = |route: &&Route| {
                let keeps_dwell_time =
                    route.windows(2).all(|pair| (pair[1].0 - pair[0].0) as u64 * TICK.0 >= game.dwell_time.0);
                (oracle == Oracle::NoCompliance || route.iter().all(|hop| game.open[hop.1]))
                    && (oracle != Oracle::SameRules
                        || (keeps_dwell_time && route.iter().all(|hop| hop.0 as u64 != frozen)))
            };
            let (billed, found) = (if oracle == Oracle::FreeMoves { &free } else { &game }, oracle.route(&game));
            assert!(all.contains(&found) && allowed(&&found), "{oracle:?} {found:?} {game:?}");
            let cheapest = all.iter().filter(allowed).map(|r| billed.cost(r)).min();
            assert_eq!(cheapest, Some(billed.cost(&found)), "{oracle:?} {game:?}");
        }
    }
}

#[test]
fn each_baseline_moves_when_its_rule_says() {
    // The other site saves 1, then 30, loses 30, and saves 30 from then on. A move costs 50.
    let costs = [99, 70, 130, 70, 70, 70, 70, 70].into_iter().flat_map(|other| [100, other]).collect();
    let game = Game { costs, ..Game::uniform(2, 50, TICK) };
    let ticks = Baseline::ALL.map(|rule| rule.route(&game).iter().map(|hop| hop.0).collect::<Vec<_>>());
    assert_eq!(ticks, [vec![], vec![0], vec![0, 2, 3], vec![1, 2, 3], vec![1], vec![1], vec![4], vec![6]]);
}

#[test]
fn a_spread_is_by_nearest_rank() {
    let spread = Spread::of((1..=40).rev().map(f64::from));
    assert_eq!(spread, Some(Spread { cells: 40, mean: 20.5, p95: 38.0, worst: 40.0 }));
    assert_eq!(Spread::of([]), None);
}
