//! Selects the endpoints that a health evaluation must examine. Almost all were healthy and still are, so they are only
//! counted.
//!
//! INVARIANT: examining only these gives the same result as examining all. Builds with debug assertions do both on
//! every evaluation and compare.

use super::EndpointEvidence;
use super::quorum::EndpointVotes;
use super::traffic::PassiveSignal;
use super::transition::{RegionCounts, Transition, reaches_threshold};
use tidegate_domain::{Fleet, Health, Mono, PlannerState};

/// The endpoints whose verdict may change, and counts of the others by region.
#[derive(Debug)]
pub(super) struct DirtyEndpoints {
    /// Sorted by index.
    pub(super) endpoints: Vec<usize>,
    /// By region: the endpoints that stay Healthy whatever happens to the others.
    pub(super) stable: Vec<RegionCounts>,
}

impl DirtyEndpoints {
    /// Every endpoint that is not idle.
    pub(super) fn all(fleet: &Fleet, counts: &[EndpointVotes]) -> Self {
        Self::all_except(fleet, counts, |_| false)
    }

    /// `counts` and `edges` are indexed by endpoint.
    pub(super) fn of(
        fleet: &Fleet,
        counts: &[EndpointVotes],
        edges: &[PassiveSignal],
        before: &PlannerState,
        now: Mono,
    ) -> Self {
        let healthy = Transition { health: Health::Healthy, healthy_since: None, wake: None };
        let is_stable = |i: usize| {
            let was =
                before.endpoints.get(i).filter(|was| was.health == Health::Healthy && was.healthy_since.is_none());
            counts[i].all_healthy
                && was.is_some_and(|was| EndpointEvidence::of(fleet, counts[i], edges[i], was, now).step == healthy)
        };
        let individually = Self::all_except(fleet, counts, is_stable);
        let mut dirty = vec![0; fleet.regions.len()];
        for i in &individually.endpoints {
            dirty[fleet.endpoints[*i].region.at()] += 1;
        }
        // A region that goes Down takes its healthy endpoints with it, and possibly those of its whole provider.
        let mut at_risk = vec![false; fleet.providers.len()];
        for ((region, stable), dirty) in fleet.regions.iter().zip(&individually.stable).zip(dirty) {
            at_risk[region.provider.at()] |= reaches_threshold(dirty, dirty + stable.all);
        }
        let mut regions = fleet.regions.iter().zip(&individually.stable);
        if regions.all(|(region, stable)| stable.all == 0 || !at_risk[region.provider.at()]) {
            return individually;
        }
        Self::all_except(fleet, counts, |i| !at_risk[fleet.provider_of(fleet.endpoints[i].region).at()] && is_stable(i))
    }

    fn all_except(fleet: &Fleet, counts: &[EndpointVotes], is_stable: impl Fn(usize) -> bool) -> Self {
        let mut endpoints = Vec::new();
        let mut stable = vec![RegionCounts::default(); fleet.regions.len()];
        for (i, e) in fleet.endpoints.iter().enumerate().filter(|(i, _)| !counts[*i].idle) {
            if is_stable(i) {
                stable[e.region.at()].add(e.service, Health::Healthy);
            } else {
                endpoints.push(i);
            }
        }
        Self { endpoints, stable }
    }
}
