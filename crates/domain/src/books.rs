//! What weighing remembers. Its times are times of prices, counted from the opening of the books: no clock is in them.

use crate::ids::{ClassIx, GroupIx, RegionIx};
use crate::plan::Weight;
use crate::time::Millis;
use crate::units::PicoDollars;
use std::collections::VecDeque;

/// The whole memory, by the indexes of one fleet.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct Books {
    /// How much time is booked.
    pub clock: Millis,
    /// The calendar month of `spent`: year × 12 + month − 1.
    pub month: u32,
    /// By service.
    pub spent: Vec<Spent>,
    /// By region.
    pub spells: Vec<Spells>,
    /// The tallies of all regions together.
    pub pooled: Vec<Tally>,
    /// By class and group.
    pub accounts: Vec<Account>,
}

/// What a service has spent in the month, by the model: no bill is read.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct Spent {
    /// On moves of any kind.
    pub moves: PicoDollars,
    /// On running: the terms that are billed.
    pub running: PicoDollars,
}

/// How often something came about against how often it would have by chance, in 1/65,536 of a sample.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct Tally {
    /// It did.
    pub seen: u64,
    /// It would have.
    pub chance: u64,
}

/// What is learned of the spells in which a region has spot machines, and has none.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct Spells {
    /// It has some.
    pub up: bool,
    /// How long it has been as it is.
    pub age: Millis,
    /// Samples in which it had, against all; older ones fade.
    pub usual: Tally,
    /// State and age of the last samples, the newest first.
    pub past: VecDeque<u8>,
    /// Changes by state, age and time ahead.
    pub changes: Vec<Tally>,
}

/// A region that lost weight.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Left {
    /// Which.
    pub region: RegionIx,
    /// When.
    pub at: Millis,
}

/// What the flap budget keeps of a sequence of moves.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct Trail {
    /// Moves that returned to a region within four hours of leaving it.
    pub flaps: u32,
    /// What was left lately.
    pub left: Vec<Left>,
}

/// One way to spread a load: a state of the task system.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct Layout {
    /// By rising region, summing to 10,000.
    pub weights: Vec<Weight>,
    /// The work function: the least that being here by now could have cost, with moves a little dearer than they are.
    pub work: PicoDollars,
    /// The same with moves as they are.
    pub best: PicoDollars,
    /// Of the sequence that costs `best`.
    pub trail: Trail,
    /// When it last stood or was proposed; zero: a ramp only passed through it.
    pub wanted: Millis,
}

/// What an account has paid, and what others would have.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct Totals {
    /// How much time is booked.
    pub booked: Millis,
    /// Running and moves, every term.
    pub paid: PicoDollars,
    /// Of that, moves.
    pub moving: PicoDollars,
    /// By the best sequence of the feasible layouts that were weighed, in hindsight.
    pub best: PicoDollars,
    /// By the cheapest of every moment, if moves were free.
    pub floor: PicoDollars,
    /// By the plain work function.
    pub shadow: PicoDollars,
    /// What the guard could not prevent: stays that rules forced, moves that others made.
    pub allowance: PicoDollars,
    /// The dearest move so far.
    pub move_max: PicoDollars,
    /// The most that one tick has cost above the floor.
    pub tick_max: PicoDollars,
    /// What moves with enough evidence would have saved while rules refused them, before their cost; may be below zero.
    pub forgone: PicoDollars,
    /// Milligrams of CO₂e.
    pub carbon: u64,
    /// Of any kind.
    pub moves: u32,
}
impl Totals {
    /// The certificate: what `paid` cannot pass, whatever the forecasts said (`docs/economics.md`).
    #[must_use]
    pub fn bound(&self) -> PicoDollars {
        let reserve = self.move_max.part(4, 1) + self.tick_max.part(3, 1);
        self.floor + (self.shadow - self.floor).part(3, 2) + reserve + self.allowance
    }
}

/// The memory of one class for some clients.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Account {
    /// Class.
    pub class: ClassIx,
    /// Group; none: all together, as one site.
    pub group: Option<GroupIx>,
    /// Never empty.
    pub layouts: Vec<Layout>,
    /// The one that stands.
    pub at: usize,
    /// Where the plain work function is.
    pub shadow: usize,
    /// The guard has taken over.
    pub tracking: bool,
    /// Paid here beyond what the work function remembers.
    pub overflow: PicoDollars,
    /// What the last tick costs less if its ruling is followed.
    pub rebate: PicoDollars,
    /// Of its own moves.
    pub trail: Trail,
    /// Sums.
    pub totals: Totals,
}
