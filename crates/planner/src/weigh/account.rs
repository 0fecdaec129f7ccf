//! Keeps a cost account up to date: the layouts that it tracks, and the moves made since the last tick.

use super::cost::Costing;
use super::feasible::Subject;
use super::moves::{distance, one_way, walk};
use crate::padding::padded;
use tidegate_domain::{Account, Basis, Layout, Millis, PicoDollars, Ruling, Totals, Trail, Weight};

/// Maximum number of multi-region layouts to keep. The least recently used one is dropped first.
const MIXED_MAX: usize = 8;
/// How long an unused multi-region layout is kept.
const MIXED_FOR: Millis = Millis(24 * Millis::HOUR.0);

pub(super) fn open(subject: &Subject) -> Account {
    Account {
        class: subject.of.0,
        group: subject.of.1,
        layouts: vec![Layout { weights: subject.standing.clone(), ..Layout::default() }],
        at: 0,
        shadow: 0,
        tracking: false,
        overflow: PicoDollars::ZERO,
        rebate: PicoDollars::ZERO,
        trail: Trail::default(),
        totals: Totals::default(),
    }
}

/// Returns the index of a layout. A new one is inserted as if it had just been reached by the cheapest move, and its
/// work function counts `lead` per cent of that move. Layouts stay sorted by their weights.
pub(super) fn want(account: &mut Account, costing: &Costing, weights: &[Weight], now: Millis, lead: u64) -> usize {
    if let Ok(at) = account.layouts.binary_search_by(|l| l.weights.as_slice().cmp(weights)) {
        account.layouts[at].wanted = now;
        return at;
    }
    let ways = || account.layouts.iter().map(|l| (l, distance(costing, &l.weights, weights)));
    let mut new = Layout { weights: weights.to_vec(), wanted: now, ..Layout::default() };
    new.work = ways().map(|(l, cost)| l.work + padded(cost).part(lead, 100)).min().unwrap_or_default();
    if let Some((from, cost)) = ways().min_by_key(|(l, cost)| l.best + *cost) {
        (new.best, new.trail) = (from.best + cost, from.trail.clone());
        walk(&mut new.trail, &from.weights, weights, now);
    }
    let at = account.layouts.partition_point(|l| l.weights.as_slice() < weights);
    account.layouts.insert(at, new);
    for index in [&mut account.at, &mut account.shadow] {
        *index += usize::from(*index >= at);
    }
    at
}

/// Drops multi-region layouts that are no longer useful.
pub(super) fn forget(account: &mut Account, now: Millis) {
    loop {
        let mixed = || account.layouts.iter().enumerate().filter(|(_, l)| l.weights.len() > 1);
        let optimum = || (0..account.layouts.len()).min_by_key(|k| account.layouts[*k].best).unwrap_or(0);
        let idle = mixed().filter(|(k, _)| ![account.at, account.shadow, optimum()].contains(k));
        let useless =
            |l: &Layout| l.wanted == Millis(0) || l.wanted.0 + MIXED_FOR.0 < now.0 || mixed().count() > MIXED_MAX;
        let Some((gone, _)) = idle.min_by_key(|(_, l)| l.wanted).filter(|(_, l)| useless(l)) else { return };
        account.layouts.remove(gone);
        for index in [&mut account.at, &mut account.shadow] {
            *index -= usize::from(*index > gone);
        }
    }
}

/// Describes how an account reached its current layout.
#[derive(Debug, Clone, Copy)]
pub(super) struct Arrival<'a> {
    /// The index of the layout.
    pub(super) to: usize,
    /// The earliest time at which the move can have begun.
    pub(super) then: Millis,
    /// The last cost decision, if it was to move. A follower may see a move that it has not decided on yet.
    pub(super) ruled: Option<&'a Ruling>,
    /// The move was forced. Returning after a forced move is failback, not a flap.
    pub(super) fled: bool,
    /// A ramp is still in progress.
    pub(super) passing: bool,
}

/// Records the move, if there was one, and returns its cost. A ramp is charged for its progress so far.
pub(super) fn arrive(account: &mut Account, costing: &Costing, arrival: Arrival) -> PicoDollars {
    let Arrival { to, then, ruled, fled, passing } = arrival;
    let rebate = std::mem::take(&mut account.rebate);
    let (was, is) = (&account.layouts[account.at].weights, &account.layouts[to].weights);
    let totals = &mut account.totals;
    let there = ruled.is_some_and(|r| r.goal == *is);
    if there {
        totals.paid = totals.paid - rebate;
    } else if account.tracking {
        totals.allowance += rebate.max(PicoDollars::ZERO);
    }
    if to == account.at {
        return PicoDollars::ZERO;
    }
    let cost = one_way(costing, was, is);
    if ruled.filter(|_| there || passing).and_then(|r| r.evidence).is_none_or(|e| e.basis == Basis::Limits) {
        // The cost algorithm did not choose this move, and may have to undo it.
        totals.allowance += distance(costing, was, is).part(2, 1) - rebate.min(PicoDollars::ZERO);
    }
    if !fled {
        let flaps = account.trail.flaps;
        walk(&mut account.trail, was, is, then);
        account.trail.flaps = if passing { flaps } else { account.trail.flaps };
    }
    totals.paid += cost;
    totals.moving += cost;
    totals.moves += u32::from(!passing);
    (account.at, account.overflow) = (to, PicoDollars::ZERO);
    cost
}
