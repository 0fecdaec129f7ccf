//! Warm standby: the load that each region would receive in the worst loss of one provider.

use crate::context::PlanningContext;
use crate::context::pods::Load;
use crate::draft::ledger::{self, FillPass, Receivers, quantum, receives};
use tidegate_domain::{Bps, MoveKind, PlacementIx, Plan, RegionIx, WorkloadRole};

const OUTAGE: FillPass = FillPass { kind: MoveKind::Safety, capped: false, to: Receivers::Fit };

/// A loss that leaves at most this many basis points unplaced counts as covered: the rest is rounding.
const ROUNDING: u16 = 100;

/// The standby of every workload, by cell (placement × region).
pub(super) struct StandbyLoads {
    /// The load on top of the goal for which standby pods are kept.
    pub(super) peak: Vec<Load>,
    /// An outage would need more than fits there.
    pub(super) short: Vec<bool>,
}

pub(super) fn loads(cx: &PlanningContext, goal: &Plan) -> StandbyLoads {
    let fleet = cx.q.fleet;
    let mut peak = vec![0; fleet.kubernetes.placements.len() * cx.regions];
    let mut short = vec![false; peak.len()];
    let splits: Vec<(usize, PlacementIx, Bps)> = cx.sequence.iter().filter_map(|s| covered(cx, *s)).collect();
    if splits.is_empty() {
        return StandbyLoads { peak, short };
    }
    let base = ledger::of_plan(cx, Some(goal)).ledger;
    let regions = || cx.all_regions();
    // Each outage is a provider, with the only region that it loses, or `None` if it loses all of them.
    let provider_outages = (0..fleet.providers.len()).map(|p| (p.into(), None));
    let region_outages = regions().map(|r| (fleet.provider_of(r), Some(r)));
    for (provider, only_region) in provider_outages.chain(region_outages) {
        let lost = |r: RegionIx| only_region.map_or(fleet.provider_of(r) == provider, |only| only == r);
        let mut after = base.clone();
        let mut received = vec![0; peak.len()];
        for (split, placement, standby) in splits.iter().copied() {
            let mut left: u16 = regions().filter(|r| lost(*r)).map(|r| base.get(split, r)).sum();
            let order = cx.fill_order(split, MoveKind::Safety).iter().copied();
            let survivors = order.filter(|r| !lost(*r) && receives(cx, split, *r, OUTAGE));
            // Standby at another provider covers the loss of a single region too.
            let elsewhere = |r: RegionIx| fleet.provider_of(r) != provider && base.headroom(cx, split, r, 1) > 0;
            if left == 0 || (only_region.is_some() && survivors.clone().any(elsewhere)) {
                continue;
            }
            for region in survivors.clone() {
                let fits = after.headroom(cx, split, region, left);
                after.put(cx, split, region, fits);
                left -= fits;
                let load = quantum(cx, split) * Load::from(fits) * Load::from(standby.get()) / 10_000;
                received[cx.pod_cell(placement, region)] += load;
            }
            for region in survivors {
                short[cx.pod_cell(placement, region)] |= left > ROUNDING;
            }
        }
        for (peak, received) in peak.iter_mut().zip(received) {
            *peak = received.max(*peak);
        }
    }
    StandbyLoads { peak, short }
}

/// The split with its placement and standby share, if it has one.
fn covered(cx: &PlanningContext, split: usize) -> Option<(usize, PlacementIx, Bps)> {
    let placement = cx.backends.placement(cx.backend_of(split))?;
    match cx.q.fleet.kubernetes.placements[placement.at()].role {
        WorkloadRole::Server { standby, .. } if standby > Bps::ZERO => Some((split, placement, standby)),
        WorkloadRole::Server { .. } | WorkloadRole::Worker { .. } => None,
    }
}
