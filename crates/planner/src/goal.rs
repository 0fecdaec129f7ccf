//! The goal that the paced tiers move towards.

use crate::context::{Location, PlanningContext, SplitMode};
use crate::cost_goal;
use crate::ledger::{FillPass, Ledger, Receivers, pinned};
use tidegate_domain::MoveKind;

/// The goal of the economic tier: the ideal layout for the configuration, health and demand, keeping only the pinned
/// shares of the current one.
pub(crate) fn target(cx: &PlanningContext, now: &Ledger) -> Ledger {
    target_for(cx, now, Receivers::Goal)
}

/// Like [`target`], but ignoring API impairments.
pub(crate) fn target_ignoring_apis(cx: &PlanningContext, now: &Ledger) -> Ledger {
    target_for(cx, now, Receivers::GoalIgnoringApis)
}

fn target_for(cx: &PlanningContext, now: &Ledger, to: Receivers) -> Ledger {
    let stays = |location: &Location| {
        pinned(&Location { frozen: location.frozen && to != Receivers::GoalIgnoringApis, ..*location })
    };
    let mut goal = Ledger::empty_goal(cx);
    let open = || cx.sequence.iter().copied();
    for split in open() {
        if cx.mode[split] == SplitMode::Open && cx.is_cost_managed(split) {
            cost_goal::set_goal(cx, split, now, &mut goal);
            continue;
        }
        for region in cx.all_regions() {
            if now.get(split, region) > 0 && (cx.mode[split] == SplitMode::AllDown || stays(cx.location(split, region)))
            {
                goal.put(cx, split, region, now.get(split, region));
            }
        }
        goal.unplaced[split] = 10_000 - goal.row(split).iter().sum::<u16>();
    }
    for split in open().filter(|s| cx.mode[*s] == SplitMode::Open && !cx.is_cost_managed(*s)) {
        let pass = |capped| FillPass { kind: MoveKind::Economic, capped, to };
        for capped in [true, false] {
            goal.unplaced[split] -= goal.fill(cx, split, goal.unplaced[split], pass(capped));
        }
        goal.spread(cx, split, pass(true));
    }
    goal
}
