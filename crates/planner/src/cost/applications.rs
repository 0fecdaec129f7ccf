//! The part of a class's price that depends on its pods: the followers that run beside them, and the share of all of
//! them that is on spot nodes.
//!
//! The size of a follower's pods is not known, so each counts as much as a pod of the workload that it follows.
//!
//! Agents report how many of each workload's pods are on spot nodes, and that share replaces the pool's `spotShare`.
//! After a workload has left a cluster, its last share applies for a day, or until the agent restarts. `spotShare`
//! applies where no share is known.
//!
//! Spot counts as unavailable in a region when a workload that uses spot nodes has had unschedulable pods for three
//! minutes. The whole region is then priced on demand, until that workload gets a spot node or 30 minutes after its
//! last such pod.

use std::borrow::Cow;
use tidegate_domain::{
    Bps, Economics, Fleet, FollowerSize, MilliRps, PlacementIx, PodView, PoolIx, PoolObservation, RegionIx, SpotUse,
};

/// Pods are counted in thousandths.
pub(super) const POD: u64 = FollowerSize::RATIO_UNIT as u64;

/// One workload of an application.
#[derive(Debug, Clone, Copy)]
pub(super) struct Component {
    pub(super) placement: PlacementIx,
    /// Its pods for each pod of the first workload, in thousandths.
    pub(super) pods: u64,
}

/// The workload `first`, and then its followers.
pub(super) fn components(fleet: &Fleet, view: &PodView, first: PlacementIx) -> Vec<Component> {
    let first_per_pod = fleet.kubernetes.placements[first.at()].per_pod().unwrap_or_default();
    let mut components = vec![Component { placement: first, pods: POD }];
    for (placement, size) in fleet.followers_of(first) {
        let each = match size {
            FollowerSize::PerPod(per_pod) => first_per_pod.0.saturating_mul(POD) / per_pod.0.max(1),
            FollowerSize::Ratio(ratio) => u64::from(ratio),
        };
        // Every member of a label selector gets the count. A cluster that has not reported yet knows of none.
        let observed = fleet.pools_of(placement).filter_map(|pool| view.pools.get(pool.at()));
        let members = observed.map(|observed| observed.workloads()).max().unwrap_or(1);
        components.push(Component { placement, pods: each.saturating_mul(u64::from(members)) });
    }
    components
}

/// The pods of a whole application for each pod of its first workload, in thousandths.
fn total_pods(components: &[Component]) -> u64 {
    components.iter().map(|component| component.pods).fold(0, u64::saturating_add)
}

/// The workloads that take traffic.
pub(super) fn servers(fleet: &Fleet) -> impl Iterator<Item = PlacementIx> {
    let placements = fleet.kubernetes.placements.iter().enumerate();
    placements.filter(|(_, placement)| placement.per_pod().is_some()).map(|(index, _)| PlacementIx::from(index))
}

/// Lowers the load per instance of each class with followers, so that its instances include theirs.
pub(super) fn add_followers(fleet: &Fleet, view: &PodView, economics: &mut Cow<Economics>) {
    for first in servers(fleet).filter(|first| fleet.followers_of(*first).next().is_some()) {
        let pods = total_pods(&components(fleet, view, first));
        let classes = &fleet.kubernetes.placements[first.at()].classes;
        for workload in economics.to_mut().workloads.iter_mut().filter(|w| classes.contains(&w.class)) {
            workload.per_instance = MilliRps((workload.per_instance.0.saturating_mul(POD) / pods).max(1));
        }
    }
}

/// The use of spot nodes by those of `pools` that are in `region`.
pub(super) fn spot_use(
    fleet: &Fleet,
    view: &PodView,
    pools: impl Iterator<Item = PoolIx>,
    region: RegionIx,
) -> SpotUse {
    let here = pools.filter(|pool| fleet.cluster_of(*pool).region == region);
    here.filter_map(|pool| view.pools.get(pool.at())).map(current_spot_use).fold(SpotUse::default(), SpotUse::merged)
}

/// The use of spot nodes by all workloads in `region`.
#[must_use]
pub fn region_spot_use(fleet: &Fleet, view: &PodView, region: RegionIx) -> SpotUse {
    spot_use(fleet, view, fleet.pools().map(|(pool, _)| pool), region)
}

/// The last counts remain the best estimate while an agent is unreachable. A shortage passes, so it must be current.
fn current_spot_use(observed: &PoolObservation) -> SpotUse {
    SpotUse { unavailable: observed.fresh && observed.spot.unavailable, ..observed.spot }
}

/// The share of an application's pods in `region` that is on spot nodes, over the components for which it is known.
pub(super) fn spot_share(fleet: &Fleet, view: &PodView, components: &[Component], region: RegionIx) -> Option<Bps> {
    let mut known: u64 = 0;
    let mut on_spot: u64 = 0;
    for component in components {
        if let Some(share) = spot_use(fleet, view, fleet.pools_of(component.placement), region).share() {
            known = known.saturating_add(component.pods);
            on_spot = on_spot.saturating_add(component.pods.saturating_mul(u64::from(share.get())));
        }
    }
    on_spot.checked_div(known).map(Bps::clamped)
}
