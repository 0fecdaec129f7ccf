//! Baseline policies to compare the controller with. All except static-best see one tick at a time.
//!
//! A *layout* is a placement of the load, given as an index into [`Game::layouts`]. A *row* holds the cost of one tick
//! in each layout. A *flap* is a move back to a region that was left within the last four hours.
//!
//! Each policy of the report moves as follows:
//!
//! - `static-home`: never.
//! - `static-best`: once, to the site that is cheapest in hindsight.
//! - `greedy`, `greedy-20`: to the cheapest site; `greedy-20` only if that saves 20%.
//! - `greedy-20-dwell`: like `greedy-20`, but respects `minDwell` and freezes.
//! - `four-hour`: when four hours at current prices pay for the move; respects `minDwell` and freezes.
//! - `rent-or-buy`, `work-function`: when regret reaches the move's cost, or when the plain work-function algorithm
//!   would move. Both obey all rules.
//! - `optimum`: with full knowledge of the future and no `minDwell`. Ratios are relative to this.
//! - `optimum-same-rules`, `-free-moves`, `-no-compliance`: the optimum with `minDwell` and freezes, with free moves,
//!   or with every region permitted.
//!
//! Baselines and optima move in one step, may use stale prices, and have all capacity to themselves. They ignore
//! evictions, budgets, `minRegionsOn` and `rttMeanMax`. The optimum is exact only when a class runs in one site at a
//! time. Otherwise it chooses among the 24 splits that were cheapest most often.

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
            let stay_home = Route::new();
            let open_layouts = (0..game.open.len()).filter(|layout| game.open[*layout]);
            let move_at_once = open_layouts.map(|layout| vec![(0, layout)]);
            let routes = std::iter::once(stay_home).chain(move_at_once);
            return routes.min_by_key(|route| game.cost(route)).unwrap_or_default();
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
    /// The optimum of the ticks seen so far. The player may flap only as often as it does. `None` for a player that may
    /// flap without limit.
    optimum: Option<Hindsight<'a>>,
    /// Whether dwell time, freezes and the flap budget apply.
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
        if let Some(optimum) = &mut self.optimum {
            optimum.take(row);
        }
        self.seen += 1;
    }
    fn hop(&self, to: usize) -> Hop {
        Hop { tick: self.seen - 1, from: self.at, to }
    }
    /// Whether the move is a flap that counts against the budget.
    fn spends_flap(&self, hop: Hop) -> bool {
        self.optimum.is_some() && self.game.is_flap(hop, self.hops.iter().rev().copied())
    }
    /// Whether dwell time, freezes and the flap budget allow the move now.
    #[must_use]
    pub fn can_move(&self, to: usize) -> bool {
        if !self.constrained {
            return true;
        }
        let hop = self.hop(to);
        let dwell_over =
            self.hops.last().is_none_or(|last| self.game.time(hop.tick - last.tick) >= self.game.dwell_time);
        let out_of_flaps = self.spends_flap(hop) && self.optimum.as_ref().is_some_and(|o| o.flaps() <= self.flaps);
        dwell_over && !out_of_flaps && !self.game.is_frozen(hop.tick)
    }
    /// Moves, whether allowed or not.
    pub fn move_to(&mut self, to: usize) {
        let hop = self.hop(to);
        self.flaps += u32::from(self.spends_flap(hop));
        self.hops.push(hop);
        self.at = to;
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
    /// By layout. For rent-or-buy, the regret: how much being there would have saved. For the work function, the least
    /// cost of the ticks so far for a player that ends there.
    memory: Vec<i128>,
    /// Whether every move costs the same.
    uniform: bool,
}

impl<'a> Player<'a> {
    /// Starts at the home layout. Does not read the game's costs, so static-best stays there.
    #[must_use]
    pub fn new(rule: Baseline, game: &'a Game) -> Self {
        let mut tracker = MoveTracker::new(game);
        let mut memory = vec![0; game.open.len()];
        if !matches!(rule, Baseline::RentOrBuy | Baseline::WorkFunction) {
            tracker.optimum = None;
        }
        if rule == Baseline::WorkFunction {
            memory = (0..memory.len())
                .map(|layout| {
                    if game.open[layout] || layout == game.home {
                        game.moves[game.home][layout]
                    } else {
                        UNREACHABLE_COST
                    }
                })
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
        let to = match self.rule {
            Baseline::StaticHome | Baseline::StaticBest => None,
            Baseline::Greedy => self.cheapest(row),
            Baseline::Greedy20 => self.much_cheaper(row),
            Baseline::Greedy20Dwell => self.much_cheaper(row).filter(|layout| self.tracker.can_move(*layout)),
            Baseline::FourHour => self
                .cheapest(row)
                .filter(|layout| self.pays_in_four_hours(row, *layout) && self.tracker.can_move(*layout)),
            Baseline::RentOrBuy => self.rent_or_buy(row),
            Baseline::WorkFunction => self.work_function(row),
        };
        if let Some(to) = to {
            self.tracker.move_to(to);
        }
    }

    /// The open layouts other than the current one.
    fn others(&self) -> impl Iterator<Item = usize> {
        let open = &self.tracker.game.open;
        (0..open.len()).filter(|layout| *layout != self.tracker.at && open[*layout])
    }

    /// The cheapest layout, if it is cheaper than the current one.
    fn cheapest(&self, row: &[i128]) -> Option<usize> {
        self.others().filter(|layout| row[*layout] < row[self.tracker.at]).min_by_key(|layout| row[*layout])
    }

    /// The cheapest layout, if it saves more than a fifth.
    fn much_cheaper(&self, row: &[i128]) -> Option<usize> {
        self.cheapest(row).filter(|layout| 5 * row[*layout] < 4 * row[self.tracker.at])
    }

    fn pays_in_four_hours(&self, row: &[i128], to: usize) -> bool {
        let MoveTracker { game, at, .. } = self.tracker;
        let saving_per_tick = row[at] - row[to];
        saving_per_tick * i128::from(4 * Millis::HOUR.0) > game.moves[at][to] * i128::from(game.tick.0)
    }

    /// Updates the regrets, and chooses the layout whose regret exceeds the cost of moving there by the most.
    fn rent_or_buy(&mut self, row: &[i128]) -> Option<usize> {
        let MoveTracker { game, at, .. } = self.tracker;
        for (regret, cost) in self.memory.iter_mut().zip(row) {
            *regret = (*regret + row[at] - cost).max(0);
        }
        let moves = &game.moves[at];
        let paid_for = self
            .others()
            .filter(|layout| self.memory[*layout] >= moves[*layout].max(1) && self.tracker.can_move(*layout));
        let to = paid_for.min_by_key(|layout| moves[*layout] - self.memory[*layout])?;
        self.memory.fill(0);
        Some(to)
    }

    /// Updates the work function, and chooses a layout through which the cheapest way to the current one leads.
    fn work_function(&mut self, row: &[i128]) -> Option<usize> {
        let MoveTracker { game, at, .. } = self.tracker;
        let work = &mut self.memory;
        for (total, cost) in work.iter_mut().zip(row) {
            *total += cost;
        }
        let least = (0..row.len()).min_by_key(|layout| work[*layout]).unwrap_or(at);
        for to in (0..row.len()).filter(|layout| game.open[*layout]) {
            // If every move costs the same, the best source is the same for every target.
            let sources = if self.uniform { least..least + 1 } else { 0..row.len() };
            work[to] = sources.map(|from| work[from] + game.moves[from][to]).fold(work[to], i128::min);
        }
        let work = &self.memory;
        let leads_here = |layout: usize| work[layout] + game.moves[layout][at] <= work[at];
        // A free move is made only to a layout that is cheaper in this tick.
        let is_worthwhile = |layout: usize| game.moves[at][layout] > 0 || row[layout] < row[at];
        let candidates = self
            .others()
            .filter(|layout| leads_here(*layout) && is_worthwhile(*layout) && self.tracker.can_move(*layout));
        candidates.min_by_key(|layout| (work[*layout], row[*layout]))
    }
}
