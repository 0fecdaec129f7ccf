//! An account kept in step with the world: the layouts that it weighs, and the moves that happened since the last tick.

use super::cost::Costing;
use super::feasible::Subject;
use super::moves::{distance, one_way, walk};
use crate::padding::padded;
use tidegate_domain::{Account, Basis, Layout, Millis, PicoDollars, Ruling, Totals, Trail, Weight};

/// Layouts over several regions that are remembered; the one that was not wanted for longest makes way.
const MIXED_MAX: usize = 8;
/// And for so long.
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

/// Finds a layout, or lets it join as if it had just been moved to in the best way. Layouts stay sorted by their weights.
/// The work function counts `lead` per cent of that move.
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

/// Drops the layouts over several regions that are of no use any more.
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

/// How an account came to where it is.
#[derive(Debug, Clone, Copy)]
pub(super) struct Arrival<'a> {
    /// The layout.
    pub(super) to: usize,
    /// When the move began, at the earliest.
    pub(super) then: Millis,
    /// The last ruling, where it said go. A server that follows may see a move that it had not ruled yet.
    pub(super) ruled: Option<&'a Ruling>,
    /// It had to leave. What was left in need may be returned to: that is failback, and no flap.
    pub(super) fled: bool,
    /// A ramp goes on.
    pub(super) passing: bool,
}

/// Books the move, if there was one, and returns its cost: a ramp is paid for as far as it has come.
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
        // The rule did not choose it, and may have to undo it.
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
