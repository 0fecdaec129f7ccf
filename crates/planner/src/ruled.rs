//! The goal of a cost-managed split: the shares that it lost to a drain, the layout of its cost decision, or its
//! current layout.
//!
//! The paced tiers step towards this goal. Whether a move pays off is decided in `cost`.

use crate::ledger::{Ledger, Pass, Receivers, pinned, receives};
use crate::place::Ground;
use crate::previous::{comes_back, displaced_share, ramp};
use tidegate_domain::{Millis, MoveKind, RegionIx, Weight};

/// Writes the split's goal into `goal`, whose row for it must be empty.
pub(crate) fn aim(g: &Ground, split: usize, now: &Ledger, goal: &mut Ledger) {
    let back = coming_back(g, split, now);
    let ruled = g.ruling(split).filter(|r| back.is_empty() && r.stay.is_none() && is_open(g, split, now, &r.goal));
    if let Some(ruling) = ruled {
        return ruling.goal.iter().for_each(|w| goal.put(g, split, w.region, w.share.get()));
    }
    let order = g.filling(split, MoveKind::Voluntary);
    order.iter().filter(|r| now.get(split, **r) > 0).for_each(|r| goal.put(g, split, *r, now.get(split, *r)));
    for (region, owed) in &back {
        let mut left = *owed;
        for giver in order.iter().rev().filter(|r| back.iter().all(|b| b.0 != **r) && !pinned(g.place(split, **r))) {
            left -= goal.take(g, split, *giver, left);
        }
        goal.put(g, split, *region, owed - left);
    }
}

/// Shares that return regardless of cost, as far as headroom allows: an operator restored the region, or leaving it did
/// not help.
pub(crate) fn coming_back(g: &Ground, split: usize, now: &Ledger) -> Vec<(RegionIx, u16)> {
    if g.q.state.displaced.is_empty() {
        return Vec::new();
    }
    let pass = Pass { kind: MoveKind::Voluntary, capped: false, to: Receivers::Fit };
    let asked = |r: &RegionIx| g.restored(split, *r).is_some() || comes_back(g, split, *r);
    let owed = |r: RegionIx| {
        let missing = displaced_share(g, split, r)?.get().saturating_sub(now.get(split, r));
        Some((r, now.goal_room(g, split, r, missing))).filter(|(_, owed)| *owed > 0 && receives(g, split, r, pass))
    };
    g.ranked(split).iter().copied().filter(asked).filter_map(owed).collect()
}

/// A cost decision can be one tick old, so check that the regions it would fill can still receive load.
fn is_open(g: &Ground, split: usize, now: &Ledger, goal: &[Weight]) -> bool {
    let pass = Pass { kind: MoveKind::Economic, capped: true, to: Receivers::Fit };
    let fit = |r: RegionIx| receives(g, split, r, pass) && g.place(split, r).evicted == 0;
    goal.iter().all(|w| w.region.at() < g.regions && (w.share.get() <= now.get(split, w.region) || fit(w.region)))
}

/// Whether the split's economic ramp has stepped within the last two ticks. During that time its decision is renewed
/// automatically, and the ramp waits for a new one after a reload, restart or leader change.
pub(crate) fn is_stepping(g: &Ground, split: usize, tick: Millis) -> bool {
    ramp(g, split, MoveKind::Economic).is_some_and(|r| r.stepped + g.q.fleet.rules.settle + tick + tick > g.q.now)
}
