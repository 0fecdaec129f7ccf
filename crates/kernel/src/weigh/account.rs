//! An account kept in step with the world: the layouts that it weighs, and the moves that happened since the last tick.

use super::cost::Costing;
use super::feasible::Subject;
use super::moves::{distance, one_way, padded, walk};
use tidegate_domain::{Account, Basis, Layout, Millis, PicoDollars, Ruling, Totals, Trail, Weight};

/// Layouts over several regions that are remembered; the one that was not wanted for longest makes way.
const MIXED_MAX: usize = 8;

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
pub(super) fn want(account: &mut Account, costing: &Costing, weights: &[Weight], now: Millis) -> usize {
    if let Ok(at) = account.layouts.binary_search_by(|l| l.weights.as_slice().cmp(weights)) {
        account.layouts[at].wanted = now;
        return at;
    }
    let ways = || account.layouts.iter().map(|l| (l, distance(costing, &l.weights, weights)));
    let mut new = Layout { weights: weights.to_vec(), wanted: now, ..Layout::default() };
    new.work = ways().map(|(l, cost)| l.work + padded(cost)).min().unwrap_or_default();
    if let Some((from, cost)) = ways().min_by_key(|(l, cost)| l.best + *cost) {
        (new.best, new.trail) = (from.best + cost, from.trail.clone());
        walk(&mut new.trail, &from.weights, weights, now);
    }
    if weights.len() > 1 {
        forget(account);
    }
    let at = account.layouts.partition_point(|l| l.weights.as_slice() < weights);
    account.layouts.insert(at, new);
    for index in [&mut account.at, &mut account.shadow] {
        *index += usize::from(*index >= at);
    }
    at
}

fn forget(account: &mut Account) {
    let mixed = || account.layouts.iter().enumerate().filter(|(_, l)| l.weights.len() > 1);
    let optimum = (0..account.layouts.len()).min_by_key(|k| account.layouts[*k].best).unwrap_or(0);
    let idle = mixed().filter(|(k, _)| ![account.at, account.shadow, optimum].contains(k));
    if let Some((gone, _)) = idle.min_by_key(|(_, l)| l.wanted).filter(|_| mixed().count() >= MIXED_MAX) {
        account.layouts.remove(gone);
        for index in [&mut account.at, &mut account.shadow] {
            *index -= usize::from(*index > gone);
        }
    }
}

/// The account is at layout `to` now. Books the move, if that is one, at `then`, and returns its cost. `ruled`: the last
/// ruling, where it said go.
pub(super) fn arrive(
    account: &mut Account,
    costing: &Costing,
    to: usize,
    ruled: Option<&Ruling>,
    then: Millis,
) -> PicoDollars {
    let rebate = std::mem::take(&mut account.rebate);
    let (was, is) = (&account.layouts[account.at].weights, &account.layouts[to].weights);
    let totals = &mut account.totals;
    let followed = ruled.filter(|r| r.goal == *is).and_then(|r| r.evidence);
    match followed {
        Some(_) => totals.paid = totals.paid - rebate,
        None => totals.allowance += rebate.max(PicoDollars::ZERO),
    }
    if to == account.at {
        return PicoDollars::ZERO;
    }
    let cost = one_way(costing, was, is);
    match followed.map(|e| e.basis) {
        // What was left in need may be returned to: that is failback, and no flap.
        None => totals.allowance += cost + totals.move_max,
        Some(Basis::Limits) => totals.allowance += cost + totals.move_max + totals.tick_max,
        Some(_) => walk(&mut account.trail, was, is, then),
    }
    totals.paid += cost;
    totals.moving += cost;
    totals.moves += 1;
    (account.at, account.overflow) = (to, PicoDollars::ZERO);
    cost
}
