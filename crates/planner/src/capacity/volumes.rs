//! Workloads with managed volumes. Only their holder gets traffic, and the planner names the cluster that should be the
//! next holder. It sets no replicas for them, because those follow the steps of a move.

use crate::context::PlanningContext;
use crate::context::pods::Assume;
use crate::pace::steps_paused;
use std::collections::BTreeSet;
use tidegate_domain::{
    Fleet, GroupIx, MoveKind, PodView, PoolIx, PoolReport, PoolStatus, ProblemKind, RegionIx, VolumeSite,
};

/// The endpoints of the pools whose workload has its volumes in another cluster.
pub(crate) fn endpoints_without_volumes(fleet: &Fleet, pods: &PodView) -> BTreeSet<usize> {
    let others = |site: &VolumeSite| {
        let holder = site.holder;
        fleet.pools_of(site.placement).filter(move |pool| *pool != holder)
    };
    pods.volumes
        .iter()
        .flat_map(others)
        .filter_map(|pool| Some(fleet.kubernetes.pools[pool.at()].endpoint?.at()))
        .collect()
}

impl PlanningContext<'_> {
    /// The status of a pool with managed volumes, unless it is forbidden, down or unreachable.
    pub(crate) fn volume_status(&self, pool: PoolIx) -> Option<PoolStatus> {
        self.q.fleet.placement_of(pool).volumes.as_ref()?;
        Some(match self.q.view.pods.volume_site(self.q.fleet.kubernetes.pools[pool.at()].placement) {
            None => PoolStatus::Pinned,
            Some(site) if site.holder == pool => PoolStatus::HoldsVolumes,
            Some(_) => PoolStatus::NoVolumes,
        })
    }

    /// The pods that weights may count on in a pool with managed volumes. The holder gets the traffic before its pods
    /// are ready, because no other cluster can serve it.
    pub(crate) fn volume_pods(&self, pool: PoolIx, status: Option<PoolStatus>) -> Option<u32> {
        let replicas = self.q.fleet.placement_of(pool).volumes.as_ref()?.replicas;
        let site = self.q.view.pods.volume_site(self.q.fleet.kubernetes.pools[pool.at()].placement)?;
        let may_move = self.q.assume == Assume::PodsStarted && status == Some(PoolStatus::NoVolumes);
        let is_lost = matches!(status, Some(PoolStatus::Forbidden | PoolStatus::Down));
        Some(if (site.holder == pool && !is_lost) || may_move { replicas } else { 0 })
    }
}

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
    let fleet = cx.q.fleet;
    let service = fleet.classes[fleet.placement_of(pool).classes[0].at()].service;
    let region = fleet.cluster_of(pool).region;
    cx.location_of(service.at(), region).drain.is_some()
}

/// The nearest and cheapest usable pool or, for an economic move, one in the region that the cost model chose.
fn destination(cx: &PlanningContext, site: &VolumeSite, kind: MoveKind) -> Option<PoolIx> {
    let fleet = cx.q.fleet;
    let classes = &fleet.placement_of(site.holder).classes;
    let class = classes[0];
    let groups = (0..cx.groups).map(GroupIx::from).filter(|group| fleet.permits_group(class, *group));
    let busiest = groups.rev().max_by_key(|group| cx.demand[class.at() * cx.groups + group.at()]);
    let regions: Vec<RegionIx> = match (kind, busiest) {
        (MoveKind::Economic, _) => {
            let decision = cx.q.view.cost.decision(class, busiest?)?;
            let is_due = decision.stay.is_none() && decision.until > cx.q.view.wall;
            let goal = decision.goal.iter().map(|weight| weight.region);
            goal.filter(|region| is_due && *region != fleet.cluster_of(site.holder).region).collect()
        }
        (_, Some(group)) => cx.ranked(class.at() * cx.groups + group.at()).to_vec(),
        (_, None) => cx.all_regions().collect(),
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
