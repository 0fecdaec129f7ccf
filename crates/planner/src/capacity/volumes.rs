//! Names the cluster that should be the next holder of a workload's managed volumes. The planner sets no replicas for
//! such a workload, because those follow the steps of a move.

use crate::context::PlanningContext;
use crate::context::carbon::{CarbonRank, ceiling_of};

use crate::context::pauses::{drains_of_pool, steps_paused};

use tidegate_domain::{GroupIx, MoveKind, PoolIx, PoolReport, PoolStatus, ProblemKind, RegionIx, VolumeSite};

/// Marks the pool to which each workload's volumes should move. A holder that waits for a drain is marked too.
pub(super) fn advise(cx: &PlanningContext, reports: &mut [PoolReport]) {
    for site in &cx.q.view.pods.volumes {
        let holder = &cx.pods.supply[site.holder.at()];
        let is_drained = is_drained(cx, site.holder);
        let kind = match holder.fixed {
            Some(PoolStatus::Forbidden) => MoveKind::Safety,
            // A cluster whose agent reports is alive. Its pods have a problem that a restore would not solve.
            Some(PoolStatus::Down) if !holder.observed.fresh && cx.safety_on => MoveKind::Safety,
            Some(PoolStatus::HoldsVolumes) if is_drained && steps_paused(cx).is_none() => MoveKind::Voluntary,
            Some(PoolStatus::HoldsVolumes) if !is_drained => MoveKind::Economic,
            _ => continue,
        };
        if kind == MoveKind::Voluntary {
            reports[site.holder.at()].status = PoolStatus::AwaitingMove;
        }
        if let Some(pool) = destination(cx, site, kind) {
            reports[pool.at()].status = PoolStatus::WantsVolumes;
        }
    }
}

fn is_drained(cx: &PlanningContext, pool: PoolIx) -> bool {
    drains_of_pool(cx, pool).next().is_some()
}

/// The nearest and cheapest usable pool or, for an economic move, one in the region that the cost model chose.
fn destination(cx: &PlanningContext, site: &VolumeSite, kind: MoveKind) -> Option<PoolIx> {
    let fleet = cx.q.fleet;
    let classes = &fleet.placement_of(site.holder).classes;
    let class = classes[0];
    let groups = (0..cx.groups).map(GroupIx::from).filter(|group| fleet.permits_group(class, *group));
    // `max_by_key` returns the last of equals, so reversing makes the first group win a tie.
    let busiest = groups.rev().max_by_key(|group| cx.demand[class.at() * cx.groups + group.at()]);
    let regions: Vec<RegionIx> = match (kind, busiest) {
        (MoveKind::Economic, _) => {
            let decision = cx.q.view.cost.decision(class, busiest?)?;
            let is_due = decision.stay.is_none() && decision.until > cx.q.view.wall;
            let goal = decision.goal.iter().map(|weight| weight.region);
            goal.filter(|region| is_due && *region != fleet.cluster_of(site.holder).region).collect()
        }
        (_, Some(group)) => cx.displacement_order(class.at() * cx.groups + group.at()).to_vec(),
        (_, None) => {
            let mut regions: Vec<RegionIx> = cx.all_regions().collect();
            if cx.q.view.cost.has_price_feed && fleet.is_cost_managed(class) {
                regions.sort_by_key(|region| cx.q.view.cost.cheapest.iter().position(|other| other == region));
            }
            regions.sort_by_key(|r| CarbonRank::of(&cx.q.view.cost.intensities, ceiling_of(fleet, class), *r));
            regions
        }
    };
    let is_usable = |pool: &PoolIx| {
        let supply = &cx.pods.supply[pool.at()];
        let region = fleet.cluster_of(*pool).region;
        supply.fixed == Some(PoolStatus::NoVolumes)
            && !supply.observed.has(ProblemKind::Missing)
            && !is_drained(cx, *pool)
            && classes.iter().all(|class| cx.class_may(*class, region, kind))
    };
    let usable = || fleet.pools_of(site.placement).filter(is_usable);
    regions.into_iter().find_map(|region| usable().find(|pool| fleet.cluster_of(*pool).region == region))
}
