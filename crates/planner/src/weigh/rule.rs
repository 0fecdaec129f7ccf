//! Move or stay: the guarded work function, over the layouts of one account.
//!
//! The work function is that of Borodin, Linial and Saks, "An optimal on-line algorithm for metrical task system", JACM 39
//! (1992). Forecasts only advise, and a guard falls back on the plain rule when they have cost too much. `docs/economics.md`
//! has the bound and its proof. Owns the parameters; knows nothing of regions, feeds or clocks.

use super::forecast::QUARTERS;
use super::moves::{Moves, returns, walk};
use crate::padding::padded;
use std::cmp::Reverse;
use tidegate_domain::{Account, Basis, Bps, Evidence, Millis, PicoDollars, Stay};

/// Regret and advice together, in per cent of a move.
const EVIDENCE: u64 = 115;
/// Past regret alone, which no forecast can stand in for.
const REGRET: u64 = 45;
/// What counts against a layout whose spot machines are not to be had now.
const UNAVAILABLE: u64 = 20;
/// The lead with which the first layout starts: no price chose it. With [`REGRET`] it makes one move, as in ski rental.
pub(super) const HEAD_START: u64 = 100 - REGRET;
/// A saving is told over so many quarters of an hour at least, and over a stay of so many at most.
const HORIZON: (u64, u64) = (16, 256);
/// Of a layout that is not feasible.
const NEVER: PicoDollars = PicoDollars(1 << 120);

/// One layout in one tick.
#[derive(Debug, Clone, Copy, Default)]
pub(super) struct Task {
    /// It is feasible, or it stands.
    pub(super) open: bool,
    /// It is not, but was a moment ago and nothing there has failed: its regret stands still and is not forgotten.
    pub(super) resting: bool,
    /// Of the tick.
    pub(super) cost: PicoDollars,
    /// The part of it that is without spot machines.
    pub(super) unavailable: Bps,
    /// Of an hour in each stretch of the forecast.
    pub(super) expected: [PicoDollars; 10],
}

/// The best other layout, and what keeps the account from it.
#[derive(Debug, Clone)]
pub(super) struct Choice {
    pub(super) to: usize,
    pub(super) evidence: Evidence,
    pub(super) stay: Option<Stay>,
}

/// One tick of one account.
#[derive(Debug)]
pub(super) struct Round<'a> {
    /// By layout.
    pub(super) tasks: &'a [Task],
    pub(super) moves: &'a Moves,
    pub(super) now: Millis,
    /// By which a free move must be cheaper.
    pub(super) margin: Bps,
    /// What stands breaks a limit of the class.
    pub(super) astray: bool,
}

impl Round<'_> {
    /// Books the tick as if nothing moved.
    pub(super) fn book(&self, account: &mut Account) {
        self.hindsight(account);
        let mut work: Vec<PicoDollars> = account
            .layouts
            .iter()
            .zip(self.tasks)
            .map(|(l, t)| served(l.work, if t.resting { &self.tasks[account.at] } else { t }))
            .collect();
        let uncapped = work[account.at];
        self.moves.relax(&mut work, padded, |_, _| {});
        account.overflow += uncapped - work[account.at];
        account.layouts.iter_mut().zip(work).for_each(|(layout, work)| layout.work = work);
        self.guard(account);
    }

    /// The offline optimum up to now, for every layout in which it could end.
    fn hindsight(&self, account: &mut Account) {
        let layouts = &mut account.layouts;
        let mut best: Vec<PicoDollars> = layouts.iter().map(|l| l.best).collect();
        self.moves.relax(
            &mut best,
            |cost| cost,
            |from, to| {
                if let Ok([from, to]) = layouts.get_disjoint_mut([from, to]) {
                    to.trail.flaps = from.trail.flaps;
                    to.trail.left.clone_from(&from.trail.left);
                    walk(&mut to.trail, &from.weights, &to.weights, self.now);
                }
            },
        );
        for ((layout, best), task) in layouts.iter_mut().zip(best).zip(self.tasks) {
            layout.best = served(best, task);
        }
        account.totals.best = layouts.iter().map(|l| l.best).min().unwrap_or_default();
    }

    /// Lets the plain work function play beside the account, and take over while the account is half again as far above the floor.
    fn guard(&self, account: &mut Account) {
        let (was, totals) = (account.shadow, &mut account.totals);
        let by = |k: &usize| account.layouts[*k].best + self.moves.cost(*k, was);
        let next = self.others(was).min_by_key(by).filter(|k| by(k) <= account.layouts[was].best);
        account.shadow = next.unwrap_or(was);
        let open = || self.tasks.iter().filter(|t| t.open).map(|t| t.cost);
        let floor = open().min().unwrap_or_default();
        totals.shadow += self.moves.cost(was, account.shadow) + self.tasks[account.shadow].cost;
        totals.paid += self.tasks[account.at].cost;
        totals.floor += floor;
        totals.tick_max = totals.tick_max.max(open().max().unwrap_or_default() - floor);
        totals.move_max = totals.move_max.max(self.moves.dearest());
        let lead = (totals.paid - totals.floor) - (totals.shadow - totals.floor).part(3, 2);
        account.tracking = lead > if account.tracking { PicoDollars::ZERO } else { totals.move_max.part(2, 1) };
    }

    fn others(&self, than: usize) -> impl Iterator<Item = usize> {
        (0..self.tasks.len()).filter(move |k| *k != than && self.tasks[*k].open)
    }

    /// None: there is no other feasible layout.
    pub(super) fn choose(&self, account: &Account) -> Option<Choice> {
        let (at, layouts) = (account.at, &account.layouts);
        let ahead = self.potential();
        // The optimum passes through some layout now, whatever comes: it will have flapped as often as the least of them.
        let allowed = layouts.iter().zip(self.tasks).filter(|(_, t)| t.open).map(|(l, _)| l.trail.flaps).min();
        let spent = allowed.is_none_or(|flaps| flaps <= account.trail.flaps) && !self.astray;
        let judged = self.others(at).map(|to| {
            let (mut choice, rank) = self.judge(account, to, ahead[at] - ahead[to]);
            let pays = choice.stay.is_none();
            let left = || returns(&account.trail, &layouts[at].weights, &layouts[to].weights, self.now);
            if pays && spent {
                choice.stay = left().map(Stay::ReturnBudget);
            }
            // A ramp to one site that has lost its ruling is astray too: it goes on, though the way back is shorter.
            let back = self.astray && left().is_some();
            ((choice.stay.is_some(), !pays, choice.stay == Some(Stay::Best), back, Reverse(rank)), choice)
        });
        let mut choice = judged.min_by_key(|(key, _)| *key)?.1;
        (choice.evidence.saving, choice.evidence.horizon) = self.saving(at, choice.to);
        Some(choice)
    }

    /// One move but for the flap budget, and its rank among the others. `advised`: what the forecast has for it.
    fn judge(&self, account: &Account, to: usize, advised: PicoDollars) -> (Choice, PicoDollars) {
        let (here, there) = (&self.tasks[account.at], &self.tasks[to]);
        let cost = self.moves.cost(account.at, to);
        let unit = padded(cost);
        let regret = account.layouts[account.at].work - account.layouts[to].work;
        let lacking = |task: &Task| unit.share(task.unavailable).part(UNAVAILABLE, 100);
        let score = regret + PicoDollars(advised.0 >> 1) + lacking(here) - lacking(there);
        let enough = unit.part(EVIDENCE, 100);
        let (basis, has, needs) = if self.astray {
            (Basis::Limits, PicoDollars::ZERO, PicoDollars::ZERO)
        } else if cost == PicoDollars::ZERO {
            (Basis::Free, here.cost - there.cost, here.cost.share(self.margin).max(PicoDollars(1)))
        } else if account.tracking {
            let lead = account.totals.paid - account.totals.shadow;
            (Basis::Guard, if to == account.shadow { lead } else { PicoDollars::ZERO }, unit)
        } else if score < enough && account.overflow >= unit {
            (Basis::Overflow, account.overflow, unit)
        } else {
            (Basis::Advice, score, enough)
        };
        let stay = match basis {
            _ if has < needs && has <= PicoDollars::ZERO && here.cost <= there.cost => Some(Stay::Best),
            _ if has < needs => Some(Stay::Evidence),
            Basis::Limits | Basis::Free => None,
            Basis::Advice | Basis::Overflow | Basis::Guard => {
                Some(unit.part(REGRET, 100)).filter(|least| regret < *least).map(Stay::Regret)
            }
        };
        let rank = match basis {
            Basis::Free | Basis::Guard => has,
            Basis::Limits => (here.expected[0] - there.expected[0]).part(HORIZON.0, 4) - cost,
            Basis::Advice | Basis::Overflow => score - enough,
        };
        let evidence = Evidence { basis, has, needs, regret, cost, saving: PicoDollars::ZERO, horizon: Millis(0) };
        (Choice { to, evidence, stay }, rank)
    }

    /// By layout: the least that the future costs from there if it comes as expected.
    fn potential(&self) -> Vec<PicoDollars> {
        let mut ahead = vec![PicoDollars::ZERO; self.tasks.len()];
        for (stretch, quarters) in QUARTERS.into_iter().enumerate().rev() {
            for (ahead, task) in ahead.iter_mut().zip(self.tasks) {
                *ahead = if task.open { *ahead + lasting(task.expected[stretch], quarters) } else { NEVER };
            }
            self.moves.relax(&mut ahead, |cost| cost, |_, _| {});
        }
        ahead
    }

    /// Over four hours, and on for as long as `to` is expected to be the cheaper.
    fn saving(&self, from: usize, to: usize) -> (PicoDollars, Millis) {
        let (mut saving, mut stay) = (PicoDollars::ZERO, 0);
        for (stretch, quarters) in QUARTERS.into_iter().enumerate() {
            let hourly = self.tasks[from].expected[stretch] - self.tasks[to].expected[stretch];
            if stay >= HORIZON.1 || (stay >= HORIZON.0 && hourly <= PicoDollars::ZERO) {
                break;
            }
            saving += lasting(hourly, quarters);
            stay += quarters;
        }
        (saving, Millis(stay * Millis::HOUR.0 / 4))
    }
}

fn served(before: PicoDollars, task: &Task) -> PicoDollars {
    if task.open { before + task.cost } else { NEVER }
}

/// No overflow: an hour is weighed at `HOURLY_MAX` at most.
fn lasting(hourly: PicoDollars, quarters: u64) -> PicoDollars {
    PicoDollars((hourly.0 * i128::from(quarters)) >> 2)
}
