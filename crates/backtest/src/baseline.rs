//! Baseline policies to compare the controller with. All except static-best see one tick at a time.

use crate::oracle::{Game, Hindsight, Hop, Oracle, Route, UNREACHABLE_COST};
use tidegate_domain::Millis;

/// A baseline policy.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Baseline {
    /// Never moves.
    StaticHome,
    /// Moves at once to the layout that is cheapest overall in hindsight, and stays.
    StaticBest,
    /// Always moves to the cheapest layout.
    Greedy,
    /// Moves for a saving of more than 20%.
    Greedy20,
    /// Like `Greedy20`, but subject to dwell time and freezes, as are all that follow.
    Greedy20Dwell,
    /// Moves if four hours at current prices pay for the move.
    FourHour,
    /// Moves when another layout would have saved the cost of the move. Flaps no more often than the optimum.
    RentOrBuy,
    /// The work function algorithm of Borodin, Linial and Saks, JACM 39 (1992). Flaps no more often than the optimum.
    WorkFunction,
}

impl Baseline {
    pub const ALL: [Self; 8] = [
        Self::StaticHome,
        Self::StaticBest,
        Self::Greedy,
        Self::Greedy20,
        Self::Greedy20Dwell,
        Self::FourHour,
        Self::RentOrBuy,
        Self::WorkFunction,
    ];

    /// The name used in reports and `--against`.
    #[must_use]
    pub fn name(self) -> &'static str {
        match self {
            Self::StaticHome => "static-home",
            Self::StaticBest => "static-best",
            Self::Greedy => "greedy",
            Self::Greedy20 => "greedy-20",
            Self::Greedy20Dwell => "greedy-20-dwell",
            Self::FourHour => "four-hour",
            Self::RentOrBuy => "rent-or-buy",
            Self::WorkFunction => "work-function",
        }
    }

    /// The moves this baseline makes in `game`.
    #[must_use]
    pub fn route(self, game: &Game) -> Route {
        if self == Self::StaticBest {
            let others = (0..game.open.len()).filter(|k| game.open[*k]).map(|k| vec![(0, k)]);
            return [Vec::new()].into_iter().chain(others).min_by_key(|route| game.cost(route)).unwrap_or_default();
        }
        let mut player = Player::new(self, game);
        game.rows().for_each(|row| player.play(row));
        player.tracker.route()
    }
}

/// A player's current layout, and the rules that restrict its moves.
#[derive(Debug)]
pub struct MoveTracker<'a> {
    game: &'a Game,
    /// The optimum so far, whose number of flaps is the player's flap budget. `None` if there is no budget.
    optimum: Option<Hindsight<'a>>,
    constrained: bool,
    hops: Vec<Hop>,
    flaps: u32,
    /// Number of ticks seen.
    seen: usize,
    /// The current layout.
    pub at: usize,
}

impl<'a> MoveTracker<'a> {
    /// Starts at the home layout, with all rules enforced. Does not read the game's costs.
    #[must_use]
    pub fn new(game: &'a Game) -> Self {
        Self {
            game,
            optimum: Some(Hindsight::new(game, Oracle::Optimum)),
            constrained: true,
            hops: Vec::new(),
            flaps: 0,
            seen: 0,
            at: game.home,
        }
    }
    /// Begins a tick. Call before [`Self::can_move`] and [`Self::move_to`].
    pub fn begin_tick(&mut self, row: &[i128]) {
        self.optimum.iter_mut().for_each(|optimum| optimum.take(row));
        self.seen += 1;
    }
    fn hop(&self, to: usize) -> (Hop, bool) {
        let hop = Hop { tick: self.seen - 1, from: self.at, to };
        (hop, self.optimum.is_some() && self.game.is_flap(hop, self.hops.iter().rev().copied()))
    }
    /// Whether dwell time, freezes and the flap budget allow the move now.
    #[must_use]
    pub fn can_move(&self, to: usize) -> bool {
        let (hop, flap) = self.hop(to);
        let dwell_over =
            self.hops.last().is_none_or(|last| self.game.time(hop.tick - last.tick) >= self.game.dwell_time);
        let out_of_flaps = flap && self.optimum.as_ref().is_some_and(|o| o.flaps() <= self.flaps);
        !self.constrained || (dwell_over && !out_of_flaps && !self.game.is_frozen(hop.tick))
    }
    /// Moves, whether allowed or not.
    pub fn move_to(&mut self, to: usize) {
        let (hop, flap) = self.hop(to);
        self.hops.push(hop);
        (self.at, self.flaps) = (to, self.flaps + u32::from(flap));
    }
    fn route(&self) -> Route {
        self.hops.iter().map(|hop| (hop.tick, hop.to)).collect()
    }
}

/// A running baseline.
#[derive(Debug)]
pub struct Player<'a> {
    rule: Baseline,
    pub tracker: MoveTracker<'a>,
    /// By layout: the regret, or the work function.
    memory: Vec<i128>,
    uniform: bool,
}

impl<'a> Player<'a> {
    /// Starts at the home layout. Does not read the game's costs, so static-best stays there.
    #[must_use]
    pub fn new(rule: Baseline, game: &'a Game) -> Self {
        let mut tracker = MoveTracker::new(game);
        let mut memory = vec![0; game.open.len()];
        tracker.optimum.take_if(|_| !matches!(rule, Baseline::RentOrBuy | Baseline::WorkFunction));
        if rule == Baseline::WorkFunction {
            memory = (0..memory.len())
                .map(|k| if game.open[k] || k == game.home { game.moves[game.home][k] } else { UNREACHABLE_COST })
                .collect();
        }
        Self { rule, tracker, memory, uniform: game.is_uniform() }
    }

    /// Removes the dwell time, freezes and flap budget.
    #[must_use]
    pub fn unconstrained(self) -> Self {
        Self { tracker: MoveTracker { optimum: None, constrained: false, ..self.tracker }, ..self }
    }

    /// Sees the costs of a tick by layout, and moves or stays.
    pub fn play(&mut self, row: &[i128]) {
        self.tracker.begin_tick(row);
        let game = self.tracker.game;
        let at = self.tracker.at;
        let memory = &mut self.memory;
        let moves = &game.moves[at];
        let tracker = &self.tracker;
        let others = (0..row.len()).filter(|k| *k != at && game.open[*k]);
        let cheapest = || others.clone().filter(|k| row[*k] < row[at]).min_by_key(|k| row[*k]);
        let much_cheaper = || cheapest().filter(|k| 5 * row[*k] < 4 * row[at]);
        let pays = |k: usize| (row[at] - row[k]) * i128::from(4 * Millis::HOUR.0) > moves[k] * i128::from(game.tick.0);
        let to = match self.rule {
            Baseline::StaticHome | Baseline::StaticBest => None,
            Baseline::Greedy => cheapest(),
            Baseline::Greedy20 => much_cheaper(),
            Baseline::Greedy20Dwell => much_cheaper().filter(|k| tracker.can_move(*k)),
            Baseline::FourHour => cheapest().filter(|k| pays(*k) && tracker.can_move(*k)),
            Baseline::RentOrBuy => {
                memory.iter_mut().zip(row).for_each(|(regret, cost)| *regret = (*regret + row[at] - cost).max(0));
                let to = others
                    .filter(|k| memory[*k] >= moves[*k].max(1) && tracker.can_move(*k))
                    .min_by_key(|k| moves[*k] - memory[*k]);
                to.inspect(|_| memory.fill(0))
            }
            Baseline::WorkFunction => {
                memory.iter_mut().zip(row).for_each(|(work, cost)| *work += cost);
                let least = (0..row.len()).min_by_key(|k| memory[*k]).unwrap_or(at);
                for to in (0..row.len()).filter(|k| game.open[*k]) {
                    let sources = if self.uniform { least..least + 1 } else { 0..row.len() };
                    memory[to] = sources.map(|from| memory[from] + game.moves[from][to]).fold(memory[to], i128::min);
                }
                let supports =
                    |k: usize| memory[k] + game.moves[k][at] <= memory[at] && (moves[k] > 0 || row[k] < row[at]);
                others.filter(|k| supports(*k) && tracker.can_move(*k)).min_by_key(|k| (memory[*k], row[*k]))
            }
        };
        if let Some(to) = to {
            self.tracker.move_to(to);
        }
    }
}
