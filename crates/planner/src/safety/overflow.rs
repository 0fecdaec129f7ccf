//! Moves load off pods that are measured to get more than they can take, and whose number will not grow.
//!
//! Weights rise only as far as pods allow, but afterwards the load can grow or pods can be lost. The excess goes to other
//! regions with spare pods. It is never shed: `perPod` is an estimate, and pods that cope would be refused work.

use crate::context::pods::{Counted, Load};
use crate::context::supply::is_overload;
use crate::context::{Action, PlanningContext, SplitMode};
use crate::draft::Draft;
use crate::draft::ledger::{FillPass, Receivers, quantum, receives};
use tidegate_domain::{MoveKind, PlacementIx, RegionIx};

/// The least move, in basis points. Anything smaller is rounding, and would change the plan in every cycle.
const MOVE_MIN: u16 = 100;
const PASS: FillPass = FillPass { kind: MoveKind::Safety, capped: true, to: Receivers::Fit };

/// Returns whether anything moved.
pub(super) fn run(cx: &PlanningContext, draft: &mut Draft) -> bool {
    let fleet = cx.q.fleet;
    // A cell sees only its quota of each pool, which follows its load by itself.
    if cx.q.view.measured_load.is_empty() || cx.q.view.cell.is_some() {
        return false;
    }
    let capacities = cx.pod_capacities(Counted::Obtainable);
    let mut has_moved = false;
    for (index, placement) in fleet.kubernetes.placements.iter().enumerate() {
        if placement.per_pod().is_none() || placement.volumes.is_some() {
            continue;
        }
        let splits: Vec<usize> = placement.classes.iter().flat_map(|class| cx.splits_of(*class)).collect();
        // A workload that is shed has no spare pods anywhere.
        if splits.iter().any(|split| draft.now.unplaced[*split] > 0) {
            continue;
        }
        for region in cx.all_regions() {
            let index = PlacementIx::from(index);
            if cx.is_replacing_follower(index, region) {
                continue;
            }
            // No capacity at all usually means that Kubernetes has lost contact with its nodes, and is ignored. If the
            // workload's own pods are ready, it means that a follower has none.
            let has_ready_pods = cx.serving_pools(index, region).any(|pool| cx.pods.supply[pool.at()].ready > 0);
            let capacity = capacities[cx.pod_cell(index, region)].max(Load::from(has_ready_pods));
            let measured = |split: &usize| cx.measured_quantum(*split) * Load::from(draft.now.get(*split, region));
            if is_overload(splits.iter().map(measured).sum(), capacity) {
                for split in &splits {
                    has_moved |= move_excess(cx, draft, *split, region, capacity);
                }
            }
        }
    }
    has_moved
}

/// Moves as much of the split out of `from` as exceeds `capacity` there and fits elsewhere. Returns whether any did.
fn move_excess(cx: &PlanningContext, draft: &mut Draft, split: usize, from: RegionIx, capacity: Load) -> bool {
    let location = cx.location(split, from);
    let is_movable = cx.mode[split] == SplitMode::Open
        && !draft.fresh[split]
        && !cx.is_held(cx.service_of(split))
        && !cx.q.fleet.is_single_site(cx.class_of(split))
        && location.status.permits(Action::ReceiveOverflow)
        && !location.pods_held;
    if !is_movable || quantum(cx, split) == 0 {
        return false;
    }
    let row = draft.now.row(split).to_vec();
    let excess = draft.now.backend_load(cx, split, from).saturating_sub(capacity);
    let wanted = excess.div_ceil(quantum(cx, split)).min(Load::from(row[from.at()])) as u16;
    let provider_max = cx.q.fleet.classes[cx.class_of(split).at()].provider_share_max.get();
    let mut left = wanted;
    for capped in [true, false] {
        for to in cx.fill_order(split, MoveKind::Safety).iter().copied() {
            if to == from || !receives(cx, split, to, PASS) {
                continue;
            }
            let below_max = provider_max.saturating_sub(draft.now.provider_share(cx, split, to));
            let allowed = if capped { left.min(below_max) } else { left };
            let fits = draft.now.headroom(cx, split, to, allowed);
            draft.now.take(cx, split, from, fits);
            draft.now.put(cx, split, to, fits);
            left -= fits;
        }
    }
    if wanted - left < MOVE_MIN {
        draft.now.restore_row(cx, split, &row);
        return false;
    }
    draft.touched[split] = true;
    true
}
