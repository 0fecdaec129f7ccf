//! Warm standby: the load that each region would receive in the worst loss of one provider.
//!
//! That is the load of the lost regions, and that of the clients of the lost edges.

use crate::context::pods::Load;
use crate::context::{PlanQuery, PlanningContext};
use crate::draft::ledger::{self, FillPass, Ledger, Receivers, quantum, receives};
use crate::edges::outlook::standby_demand;
use tidegate_domain::{Bps, MoveKind, NamePlan, PlacementIx, Plan, RegionIx, WorkloadRole};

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

pub(super) fn loads(cx: &PlanningContext, goal: &Plan, names: &[NamePlan]) -> StandbyLoads {
    let fleet = cx.q.fleet;
    let mut peak = vec![0; fleet.kubernetes.placements.len() * cx.regions];
    let mut short = vec![false; peak.len()];
    let splits: Vec<(usize, PlacementIx, Bps)> = cx.sequence.iter().filter_map(|s| covered(cx, *s)).collect();
    if splits.is_empty() {
        return StandbyLoads { peak, short };
    }
    let base = ledger::of_plan(cx, Some(goal)).ledger;
    let loads_before = covered_loads(cx, &base, &splits);
    let mut orders = Vec::with_capacity(splits.len());
    for (split, placement, _) in splits.iter().copied() {
        orders.push(cx.standby_order(split, |region| exceeds_minimum(cx, placement, region)));
    }
    let regions = || cx.all_regions();
    // Each outage is a provider, with the only region that it loses, or `None` if it loses all of them.
    let provider_outages = (0..fleet.providers.len()).map(|p| (p.into(), None));
    let region_outages = regions().map(|r| (fleet.provider_of(r), Some(r)));
    for (provider, only_region) in provider_outages.chain(region_outages) {
        let lost = |r: RegionIx| only_region.map_or(fleet.provider_of(r) == provider, |only| only == r);
        let demand = standby_demand(cx.q, names, lost);
        let moved_cx = demand.as_deref().map(|demand| PlanningContext::build(PlanQuery { demand, ..cx.q }));
        let outage_cx = moved_cx.as_ref().unwrap_or(cx);
        let mut after = match &moved_cx {
            Some(moved_cx) => ledger::of_plan(moved_cx, Some(goal)).ledger,
            None => base.clone(),
        };
        for ((split, placement, _), order) in splits.iter().copied().zip(&orders) {
            let mut left: u16 = regions().filter(|r| lost(*r)).map(|r| base.get(split, r)).sum();
            let survivors = order.iter().copied().filter(|r| !lost(*r) && receives(cx, split, *r, OUTAGE));
            if outage_cx.demand[split] > cx.demand[split] {
                for region in regions().filter(|r| !lost(*r)) {
                    left += take_excess(outage_cx, &mut after, split, region);
                }
            }
            // Standby at another provider covers the loss of a single region too, unless clients move.
            let elsewhere = |r: RegionIx| fleet.provider_of(r) != provider && base.headroom(cx, split, r, 1) > 0;
            if left == 0 || (only_region.is_some() && moved_cx.is_none() && survivors.clone().any(elsewhere)) {
                continue;
            }
            for region in survivors.clone() {
                let fits = after.headroom(outage_cx, split, region, left);
                after.put(outage_cx, split, region, fits);
                left -= fits;
            }
            for region in survivors {
                short[cx.pod_cell(placement, region)] |= left > ROUNDING;
            }
        }
        let loads_after = covered_loads(outage_cx, &after, &splits);
        for (cell, peak) in peak.iter_mut().enumerate() {
            if !lost(RegionIx::from(cell % cx.regions)) {
                *peak = loads_after[cell].saturating_sub(loads_before[cell]).max(*peak);
            }
        }
    }
    StandbyLoads { peak, short }
}

/// Whether the workload has more pods in `region` than it would keep there without load or standby.
fn exceeds_minimum(cx: &PlanningContext, placement: PlacementIx, region: RegionIx) -> bool {
    cx.serving_pools(placement, region).any(|pool| {
        let observed = &cx.pods.supply[pool.at()].observed;
        observed.replicas > cx.q.fleet.placement_of(pool).min_replicas.max(observed.kept_replicas)
    })
}

/// Removes as much of the split from `region` as is over the region's limit, and returns that share.
fn take_excess(cx: &PlanningContext, ledger: &mut Ledger, split: usize, region: RegionIx) -> u16 {
    let excess = ledger.over(cx, split, region).div_ceil(quantum(cx, split).max(1));
    ledger.take(cx, split, region, excess.min(10_000) as u16)
}

/// By cell: the part of the load of `splits` for which standby is kept.
fn covered_loads(cx: &PlanningContext, ledger: &Ledger, splits: &[(usize, PlacementIx, Bps)]) -> Vec<Load> {
    let mut loads = vec![0; cx.q.fleet.kubernetes.placements.len() * cx.regions];
    for (split, placement, standby) in splits.iter().copied() {
        let per_basis_point = quantum(cx, split) / 10_000 * Load::from(standby.get());
        for (region, share) in ledger.row(split).iter().enumerate().filter(|(_, share)| **share > 0) {
            loads[cx.pod_cell(placement, region.into())] += per_basis_point * Load::from(*share);
        }
    }
    loads
}

/// The split with its placement and standby share, if it has one.
fn covered(cx: &PlanningContext, split: usize) -> Option<(usize, PlacementIx, Bps)> {
    let placement = cx.backends.placement(cx.backend_of(split))?;
    match cx.q.fleet.kubernetes.placements[placement.at()].role {
        WorkloadRole::Server { standby, .. } if standby > Bps::ZERO => Some((split, placement, standby)),
        WorkloadRole::Server { .. } | WorkloadRole::Worker { .. } | WorkloadRole::Follower { .. } => None,
    }
}
