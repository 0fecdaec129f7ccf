//! Break-glass drains: traffic leaves in one step.
//!
//! Freeze windows, paused ramps, impaired provider APIs, the share cap, the settle time and `minRegionsOn` do not apply,
//! and regions of unknown health may receive the traffic. The permitted set, policy and capacity limits still do.

use crate::context::PlanningContext;
use crate::context::pauses::has_break_glass;
use crate::draft::Draft;
use crate::draft::ledger::{FillPass, Receivers};
use tidegate_domain::{Millis, MoveKind, RegionIx};

/// Minimum size of a partial step, in basis points. Smaller ones would follow every change in demand.
const PARTIAL_STEP_MIN: u16 = 100;

/// Moves as much as fits out of the split's break-glass locations. Returns whether anything moved.
pub(super) fn evacuate(cx: &PlanningContext, draft: &mut Draft, split: usize) -> bool {
    if !cx.q.view.intents.drains.iter().any(|d| d.break_glass) {
        return false;
    }
    let before = draft.now.row(split).to_vec();
    let leaves = |r: &RegionIx| before[r.at()] > 0 && has_break_glass(cx, cx.class_of(split), *r);
    let sources: Vec<RegionIx> = cx.ranked(split).iter().copied().filter(leaves).collect();
    if sources.is_empty() {
        return false;
    }
    if draft.was_moved(split) {
        // A split makes one kind of move per cycle.
        draft.wake_at(Some(cx.q.now + Millis(1)));
        return false;
    }
    let mut taken = 0_u16;
    for region in &sources {
        taken += draft.now.take(cx, split, *region, 10_000);
    }
    let mut left = taken;
    for to in [Receivers::Settled, Receivers::Fit, Receivers::FitOrUnknown, Receivers::Slow] {
        for capped in [true, false] {
            left -= draft.now.fill(cx, split, left, FillPass { kind: MoveKind::Voluntary, capped, to });
        }
    }
    let placed = taken - left;
    if left > 0 && placed < PARTIAL_STEP_MIN {
        draft.now.restore_row(cx, split, &before);
        return false;
    }
    for region in sources {
        let stays = left.min(before[region.at()]);
        draft.now.put(cx, split, region, stays);
        left -= stays;
    }
    draft.stepped(cx, split, MoveKind::Voluntary, None);
    true
}
