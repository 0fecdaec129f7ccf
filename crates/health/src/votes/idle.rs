//! Finds pools that intentionally have no pods. Their endpoints do not respond, which says nothing about their region.

use super::panel::EndpointVotes;
use super::tally::VoteOutcome;
use tidegate_domain::{Fleet, Health, Observations, PlannerState, PodPool, PoolIx, PoolObservation};

/// By pool index: whether it is idle.
///
/// A pool with traffic is never idle just because no pod is ready. Kubernetes also reports that when it loses contact
/// with its nodes, and the probes must decide whether the pods still serve.
pub(crate) fn pools(fleet: &Fleet, view: &Observations, before: &PlannerState, counts: &[EndpointVotes]) -> Vec<bool> {
    let unobserved = PoolObservation::default();
    let is_idle = |(index, pool): (PoolIx, &PodPool)| {
        let observed = view.pods.pools.get(index.at()).unwrap_or(&unobserved);
        let Some(endpoint) = pool.endpoint else { return false };
        let site = view.pods.volume_site(pool.placement);
        if site.is_some_and(|site| site.holder != index || (site.stopped && observed.reachable() == 0)) {
            return true;
        }
        if observed.reachable() > 0 {
            // Its first pods must not make their region unknown: it stays idle until the probers agree on it.
            let undecided =
                matches!(counts[endpoint.at()].outside_region, VoteOutcome::NoQuorum | VoteOutcome::Unconfirmed);
            return undecided && before.pools.get(index.at()).is_some_and(|state| state.idle);
        }
        let own = &fleet.endpoints[endpoint.at()];
        let splits = fleet.placement_of(index).classes.iter().flat_map(|class| {
            (0..fleet.groups.len()).filter_map(|group| before.plan.as_ref()?.split(*class, group.into()))
        });
        if !splits.flat_map(|split| split.receivers()).any(|region| region == own.region) {
            // Pods that should run and have failed keep their verdict until they answer again.
            let down = before.endpoints.get(endpoint.at()).is_some_and(|e| e.health == Health::Down);
            return !(down && observed.replicas > 0);
        }
        // The region has traffic, but it may all be meant for other clusters or listed endpoints there.
        let is_ready = |p: PoolIx| view.pods.pools.get(p.at()).is_some_and(|o| o.reachable() > 0);
        let shared = fleet.pools_of(pool.placement).any(|p| fleet.cluster_of(p).region == own.region && is_ready(p))
            || fleet.endpoints.iter().any(|e| (e.service, e.region) == (own.service, own.region) && !e.is_discovered());
        shared && (observed.replicas == 0 || !observed.has_address)
    };
    fleet.pools().map(is_idle).collect()
}

/// The endpoint indexes of the idle pools.
pub(crate) fn endpoints<'a>(fleet: &'a Fleet, idle: &'a [bool]) -> impl Iterator<Item = usize> + 'a {
    let pools = fleet.kubernetes.pools.iter().zip(idle).filter(|(_, idle)| **idle);
    pools.filter_map(|(pool, _)| Some(pool.endpoint?.at()))
}

/// The endpoint indexes of the pools that have no address, by a current report of their agents.
pub(crate) fn without_address<'a>(fleet: &'a Fleet, view: &'a Observations) -> impl Iterator<Item = usize> + 'a {
    let pools = fleet.kubernetes.pools.iter().zip(&view.pods.pools);
    let without_address = pools.filter(|(_, observed)| observed.fresh && !observed.has_address);
    without_address.filter_map(|(pool, _)| Some(pool.endpoint?.at()))
}
