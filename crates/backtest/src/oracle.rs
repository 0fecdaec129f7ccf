//! The hindsight optimum, by dynamic programming in integers. It shares no code with the planner's own optimum.
//!
//! In each tick, all costs are revealed, then a move may be made, then the tick is paid for. On a tie it stays put;
//! among equal moves the first wins.

use std::ops::Range;
use tidegate_domain::{Bps, Millis, Weight};
use tidegate_planner::cost::FLAP_WINDOW;

/// Cost of an unreachable state.
pub(crate) const UNREACHABLE_COST: i128 = 1 << 120;

/// Moves: in which tick, to which layout.
pub type Route = Vec<(usize, usize)>;

/// A metrical task system: the layouts to choose from, and what it costs to run in them and to move between them.
/// Costs are in pico-dollars.
#[derive(Debug, Clone)]
pub struct Game {
    /// Tick length; must be positive.
    pub tick: Millis,
    pub layouts: Vec<Vec<Weight>>,
    /// The layout in which every player starts.
    pub home: usize,
    /// By layout: whether an economic move may go there.
    pub open: Vec<bool>,
    /// Cost of a move, from × to.
    pub moves: Vec<Vec<i128>>,
    /// Minimum time between two moves, for players that follow the rules.
    pub dwell_time: Millis,
    /// Freeze windows, relative to the start, in which those players do not move.
    pub frozen: Vec<Range<Millis>>,
    /// Running cost, tick × layout.
    pub costs: Vec<i128>,
}

impl Game {
    /// A game with no ticks yet, in which all sites are open and all moves cost the same. The dwell time is 30 minutes.
    #[must_use]
    pub fn uniform(sites: usize, migration: i128, tick: Millis) -> Self {
        Self {
            tick,
            layouts: (0..sites).map(|layout| vec![Weight { region: layout.into(), share: Bps::FULL }]).collect(),
            home: 0,
            open: vec![true; sites],
            moves: (0..sites).map(|a| (0..sites).map(|b| if a == b { 0 } else { migration }).collect()).collect(),
            dwell_time: Millis(1_800_000),
            frozen: Vec::new(),
            costs: Vec::new(),
        }
    }
    /// The costs, tick by tick.
    pub fn rows(&self) -> impl Iterator<Item = &[i128]> {
        self.costs.chunks(self.layouts.len())
    }
    /// Total running and migration cost of a route.
    #[must_use]
    pub fn cost(&self, route: &Route) -> i128 {
        let mut at = self.home;
        let mut sum = 0;
        let mut moves = route.iter().peekable();
        for (tick, row) in self.rows().enumerate() {
            let due_move = moves.next_if(|(move_tick, _)| *move_tick == tick);
            let to = due_move.map_or(at, |(_, target)| *target);
            sum += self.moves[at][to] + row[to];
            at = to;
        }
        sum
    }
    pub(crate) fn time(&self, tick: usize) -> Millis {
        Millis(self.tick.0 * tick as u64)
    }
    pub(crate) fn is_frozen(&self, tick: usize) -> bool {
        self.frozen.iter().any(|window| window.contains(&self.time(tick)))
    }
    /// Whether every move costs the same.
    pub(crate) fn is_uniform(&self) -> bool {
        let mut rows = self.moves.iter().enumerate();
        rows.all(|(a, row)| row.iter().enumerate().all(|(b, cost)| a == b || *cost == self.moves[0][1]))
    }
    /// Whether a move returns to a region that one of the moves in `before` (newest first) left within four hours.
    pub(crate) fn is_flap(&self, new: Hop, before: impl Iterator<Item = Hop>) -> bool {
        let gaining = |from: usize, to: usize| gains(&self.layouts[from], &self.layouts[to]).map(|w| w.region);
        let mut recent = before.take_while(|old| self.time(new.tick - old.tick) < FLAP_WINDOW);
        // The regions that a move left are those that the reverse move would gain.
        recent.any(|old| gaining(old.to, old.from).any(|left| gaining(new.from, new.to).any(|won| won == left)))
    }
}

/// The share that each region gains going from `from` to `to`.
pub(crate) fn gains<'a>(from: &'a [Weight], to: &'a [Weight]) -> impl Iterator<Item = Weight> + 'a {
    let old_share = |new: &Weight| from.iter().find(|old| old.region == new.region).map_or(Bps::ZERO, |old| old.share);
    let increases = to.iter().map(move |new| Weight { share: new.share.saturating_sub(old_share(new)), ..*new });
    increases.filter(|increase| increase.share > Bps::ZERO)
}

/// A move between two layouts.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Hop {
    pub(crate) tick: usize,
    pub(crate) from: usize,
    pub(crate) to: usize,
}

/// A player that knows the future.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Oracle {
    /// Has the controller's permitted locations and migration costs, but may move at any time. Ratios are relative to
    /// this one.
    Optimum,
    /// Also subject to dwell time and freezes.
    SameRules,
    /// As the optimum, if moves cost nothing.
    FreeMoves,
    /// As the optimum, if everything were permitted.
    NoCompliance,
}

impl Oracle {
    pub const ALL: [Self; 4] = [Self::Optimum, Self::SameRules, Self::FreeMoves, Self::NoCompliance];

    /// The name used in reports.
    #[must_use]
    pub fn name(self) -> &'static str {
        match self {
            Self::Optimum => "optimum",
            Self::SameRules => "optimum-same-rules",
            Self::FreeMoves => "optimum-free-moves",
            Self::NoCompliance => "optimum-no-compliance",
        }
    }

    /// The moves this oracle makes in `game`.
    #[must_use]
    pub fn route(self, game: &Game) -> Route {
        let mut table = Hindsight::new(game, self);
        game.rows().for_each(|row| table.take(row));
        // A move counts only once its dwell time is over, so one shortly before the end would be overlooked. Ticks that
        // cost nothing are appended until every such move has been counted.
        let nothing = vec![0; game.layouts.len()];
        (1..table.held.len()).for_each(|_| table.take(&nothing));
        let last_move = table.last[table.cheapest_layout()];
        let mut route: Route = table.hops(last_move).map(|hop| (hop.tick, hop.to)).collect();
        route.reverse();
        route
    }
}

/// A move, the one before it, and the flaps up to it.
#[derive(Debug, Clone, Copy)]
struct Link {
    hop: Hop,
    before: Option<usize>,
    flaps: u32,
}

/// A move whose dwell time is not over, so that no other move may follow it yet.
#[derive(Debug, Clone, Copy)]
struct HeldMove {
    hop: Hop,
    /// The move before it, as an index into `Hindsight::links`.
    before: Option<usize>,
    /// The cost of the path up to the move, minus the target's entry in `Hindsight::sums` at that time. Adding that
    /// entry later gives the cost including the stay, so a held move needs no update in each tick.
    cost_offset: i128,
}

/// For each layout, the cheapest path so far that ends there and whose dwell time is over. It uses only the past, so
/// baselines may query it too.
#[derive(Debug)]
pub(crate) struct Hindsight<'a> {
    game: &'a Game,
    oracle: Oracle,
    /// Whether every move costs the same, so that the cheapest layout is the best source for every target.
    uniform: bool,
    tick: usize,
    /// By layout: the cost of that path.
    best: Vec<i128>,
    /// By layout: the last move of that path, as an index into `links`.
    last: Vec<Option<usize>>,
    links: Vec<Link>,
    /// By layout: cumulative running cost.
    sums: Vec<i128>,
    /// Ring buffer by tick: moves still within their dwell time.
    held: Vec<Vec<HeldMove>>,
}

impl<'a> Hindsight<'a> {
    pub(crate) fn new(game: &'a Game, oracle: Oracle) -> Self {
        let layouts = game.layouts.len();
        let dwell_ticks = if oracle == Oracle::SameRules { game.dwell_time.0.div_ceil(game.tick.0).max(1) } else { 1 };
        Self {
            game,
            oracle,
            uniform: oracle == Oracle::FreeMoves || game.is_uniform(),
            tick: 0,
            best: (0..layouts).map(|layout| if layout == game.home { 0 } else { UNREACHABLE_COST }).collect(),
            last: vec![None; layouts],
            links: Vec::new(),
            sums: vec![0; layouts],
            held: vec![Vec::new(); dwell_ticks as usize],
        }
    }

    fn cheapest_layout(&self) -> usize {
        (0..self.best.len()).min_by_key(|layout| self.best[*layout]).unwrap_or_default()
    }

    /// The moves of the path that ends with the link `last`, newest first.
    fn hops(&self, last: Option<usize>) -> impl Iterator<Item = Hop> {
        std::iter::successors(last, |at| self.links[*at].before).map(|at| self.links[at].hop)
    }

    /// Advances by one tick, whose cost by layout is `row`.
    pub(crate) fn take(&mut self, row: &[i128]) {
        let frozen = self.oracle == Oracle::SameRules && self.game.is_frozen(self.tick);
        if !frozen {
            self.hold_useful_moves();
        }
        for ((best, sum), cost) in self.best.iter_mut().zip(&mut self.sums).zip(row) {
            *best += cost;
            *sum += cost;
        }
        self.tick += 1;
        self.release_moves();
    }

    /// The cost of the best path to `from`, followed by a move to `to`.
    fn cost_via(&self, from: usize, to: usize) -> i128 {
        self.best[from] + if self.oracle == Oracle::FreeMoves { 0 } else { self.game.moves[from][to] }
    }

    /// Finds the cheapest move to each layout in this tick, and holds it if it beats the path that is already there.
    fn hold_useful_moves(&mut self) {
        let layouts = self.best.len();
        let cheapest_layout = self.cheapest_layout();
        let slot = self.tick % self.held.len();
        for to in 0..layouts {
            if !self.game.open[to] && self.oracle != Oracle::NoCompliance {
                continue;
            }
            let from = if self.uniform {
                cheapest_layout
            } else {
                (0..layouts).min_by_key(|from| self.cost_via(*from, to)).unwrap_or(to)
            };
            let cost = self.cost_via(from, to);
            if cost < self.best[to] {
                let hop = Hop { tick: self.tick, from, to };
                self.held[slot].push(HeldMove { hop, before: self.last[from], cost_offset: cost - self.sums[to] });
            }
        }
    }

    /// Makes each move whose dwell time has just ended the best path to its target, unless a cheaper one is there.
    fn release_moves(&mut self) {
        let slot = self.tick % self.held.len();
        while let Some(HeldMove { hop, before, cost_offset }) = self.held[slot].pop() {
            let cost = cost_offset + self.sums[hop.to];
            if cost < self.best[hop.to] {
                let flap = self.oracle == Oracle::Optimum && self.game.is_flap(hop, self.hops(before));
                let flaps = before.map_or(0, |at| self.links[at].flaps) + u32::from(flap);
                self.best[hop.to] = cost;
                self.last[hop.to] = Some(self.links.len());
                self.links.push(Link { hop, before, flaps });
            }
        }
    }

    /// Lower bound on the optimum's flap count, whatever the future holds. The optimum of the whole game continues one
    /// of the best paths so far, but which one is not known yet, so this takes the fewest flaps among them.
    pub(crate) fn flaps(&self) -> u32 {
        let reached = self.last.iter().zip(&self.best).filter(|(_, best)| **best < UNREACHABLE_COST);
        reached.map(|(last, _)| last.map_or(0, |at| self.links[at].flaps)).min().unwrap_or_default()
    }
}
