//! The goal that the paced tiers move towards.

use crate::ledger::{Ledger, Pass, Receivers, pinned};
use crate::place::{Case, Ground, Place};
use crate::ruled;
use tidegate_domain::{MoveKind, RegionIx};

/// The goal of the economic tier: the ideal layout for the configuration, health and demand, keeping only the pinned
/// shares of the current one.
pub(crate) fn target(g: &Ground, now: &Ledger) -> Ledger {
    target_for(g, now, Receivers::Goal)
}

/// Like [`target`], but ignoring API impairments.
pub(crate) fn thawed_target(g: &Ground, now: &Ledger) -> Ledger {
    target_for(g, now, Receivers::Thawed)
}

fn target_for(g: &Ground, now: &Ledger, to: Receivers) -> Ledger {
    let stays = |place: &Place| pinned(&Place { frozen: place.frozen && to != Receivers::Thawed, ..*place });
    let mut goal = Ledger::empty_goal(g);
    let open = || g.sequence.iter().copied();
    for split in open() {
        if g.case[split] == Case::Open && g.is_weighed(split) {
            ruled::aim(g, split, now, &mut goal);
            continue;
        }
        for region in (0..g.regions).map(RegionIx::from) {
            if now.get(split, region) > 0 && (g.case[split] == Case::AllDown || stays(g.place(split, region))) {
                goal.put(g, split, region, now.get(split, region));
            }
        }
        goal.loose[split] = 10_000 - goal.row(split).iter().sum::<u16>();
    }
    for split in open().filter(|s| g.case[*s] == Case::Open && !g.is_weighed(*s)) {
        let pass = |capped| Pass { kind: MoveKind::Economic, capped, to };
        for capped in [true, false] {
            goal.loose[split] -= goal.fill(g, split, goal.loose[split], pass(capped));
        }
        goal.spread(g, split, pass(true));
    }
    goal
}
