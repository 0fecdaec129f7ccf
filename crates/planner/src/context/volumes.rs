//! The supply of workloads with managed volumes: only the pool that holds the volumes gets traffic.

use super::PlanningContext;
use super::pods::Assume;
use std::collections::BTreeSet;
use tidegate_domain::{Fleet, PodView, PoolIx, PoolStatus, VolumeSite};

/// The endpoints of the pools whose workload has its volumes in another cluster.
pub(super) fn endpoints_without_volumes(fleet: &Fleet, pods: &PodView) -> BTreeSet<usize> {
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
    pub(super) fn volume_status(&self, pool: PoolIx) -> Option<PoolStatus> {
        self.q.fleet.placement_of(pool).volumes.as_ref()?;
        Some(match self.q.view.pods.volume_site(self.q.fleet.kubernetes.pools[pool.at()].placement) {
            None => PoolStatus::Pinned,
            Some(site) if site.holder == pool => PoolStatus::HoldsVolumes,
            Some(_) => PoolStatus::NoVolumes,
        })
    }

    /// The pods that weights may count on in a pool with managed volumes. The holder gets the traffic before its pods
    /// are ready, because no other cluster can serve it.
    pub(super) fn volume_pods(&self, pool: PoolIx, status: Option<PoolStatus>) -> Option<u32> {
        let replicas = self.q.fleet.placement_of(pool).volumes.as_ref()?.replicas;
        let site = self.q.view.pods.volume_site(self.q.fleet.kubernetes.pools[pool.at()].placement)?;
        let may_move = self.q.assume == Assume::PodsStarted && status == Some(PoolStatus::NoVolumes);
        let is_lost = matches!(status, Some(PoolStatus::Forbidden | PoolStatus::Down));
        Some(if (site.holder == pool && !is_lost) || may_move { replicas } else { 0 })
    }
}
