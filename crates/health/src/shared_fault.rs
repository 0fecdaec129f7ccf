//! Ends the recovery delay of endpoints that failed together with their siblings.
//!
//! In a short fault of a whole site, one endpoint may be voted Down and excluded, while its siblings only lose their
//! quorum. They serve again at once. If the first waited for `upAfter`, they would carry its load too, just when queued
//! requests and retries arrive.
//!
//! This changes a cycle's input before it is recorded.

use crate::transition::{NO_QUORUM_YET, serves};
use std::collections::{BTreeMap, BTreeSet};
use tidegate_domain::{EndpointHealth, EndpointIx, Fleet, Millis, Mono, PlannerState, RegionIx, ServiceIx};

/// Whether [`end_delays`] would change `state`.
#[must_use]
pub fn has_delays_to_end(fleet: &Fleet, state: &PlannerState, now: Mono) -> bool {
    !recovered_with_siblings(fleet, state, now).is_empty()
}

/// Lets these endpoints recover on their next healthy vote. The recovery still counts towards a hold-down.
pub fn end_delays(fleet: &Fleet, state: &mut PlannerState, now: Mono) {
    for endpoint in recovered_with_siblings(fleet, state, now) {
        state.endpoints[endpoint.at()].healthy_since = Some(start_of_full_delay(fleet, now));
    }
}

/// When a recovery delay that ends now began. It is never one of the sentinels.
fn start_of_full_delay(fleet: &Fleet, now: Mono) -> Mono {
    let Mono(delay_ns) = Mono(0) + fleet.rules.up_after;
    Mono(now.0.saturating_sub(delay_ns)).max(NO_QUORUM_YET + Millis(1))
}

/// The excluded endpoints that respond again, and whose serving siblings have all only just recovered themselves.
///
/// A site without a serving endpoint keeps its delay. Otherwise the first cloud to respond would draw the others' traffic.
fn recovered_with_siblings(fleet: &Fleet, state: &PlannerState, now: Mono) -> Vec<EndpointIx> {
    let waiting_since = |endpoint: &EndpointIx| {
        let health = state.endpoints.get(endpoint.at()).filter(|health| !health.is_held_down())?;
        let since = health.healthy_since.filter(|since| *since > start_of_full_delay(fleet, now))?;
        Some((*endpoint, since))
    };
    let excluded = state.plan.iter().flat_map(|plan| &plan.excluded_endpoints);
    let waiting: Vec<(EndpointIx, Mono)> = excluded.filter_map(waiting_since).collect();
    if waiting.is_empty() {
        return Vec::new();
    }
    let services: BTreeSet<ServiceIx> =
        waiting.iter().filter_map(|(endpoint, _)| Some(fleet.endpoints.get(endpoint.at())?.service)).collect();
    let serving_since = serving_since_by_site(fleet, &state.endpoints, &services);
    // Endpoints are probed at different times.
    let skew = Millis(fleet.rules.up_after.0 / 4);
    let is_shared = |(endpoint, responds_since): &(EndpointIx, Mono)| {
        let site = fleet.endpoints.get(endpoint.at()).map(|endpoint| (endpoint.service, endpoint.region));
        site.and_then(|site| serving_since.get(&site)).is_some_and(|since| *since + skew >= *responds_since)
    };
    waiting.into_iter().filter(is_shared).map(|(endpoint, _)| endpoint).collect()
}

/// For each site of `services` with a serving endpoint, when the one that has served longest began.
fn serving_since_by_site(
    fleet: &Fleet,
    healths: &[EndpointHealth],
    services: &BTreeSet<ServiceIx>,
) -> BTreeMap<(ServiceIx, RegionIx), Mono> {
    let mut sites = BTreeMap::new();
    for (endpoint, health) in fleet.endpoints.iter().zip(healths) {
        if services.contains(&endpoint.service) && serves(health) {
            let since = sites.entry((endpoint.service, endpoint.region)).or_insert(health.since);
            *since = health.since.min(*since);
        }
    }
    sites
}
