//! How many hosts Envoy picks for a retry before it settles for one that the request has tried.
//!
//! A retry that has tried every host uses up all its picks, on a worker's thread. That happens to most requests of a
//! failing service with one host in each region. So only the services that need a long search get one.

use crate::index::FleetIndex;
use crate::subsets::HOSTS_COMPARED;
use envoy_types::pb::envoy::config::route::v3::{Route, route::Action};
use tidegate_domain::{ClassIx, Fleet};

/// Picks follow the weights, so finding a healthy location with a few percent of the traffic takes many.
pub(crate) const SHORT: i64 = 64;
/// Least request prefers a host that fails quickly, because it is idle. A busy host wins a pick against two of those
/// only if every draw hits it. This many picks miss it in 1 of 400 retries, and take about 0.25 ms if all are used.
/// With more than two retries, or with other regions that share the picks, a miss is more likely.
const LONG: i64 = 6 * 3_i64.pow(HOSTS_COMPARED);

/// Whether Envoy may choose among several hosts of one region by their open requests.
pub(crate) fn needs_long_search(fleet: &Fleet, index: &FleetIndex, class: ClassIx) -> bool {
    let service = fleet.classes[class.at()].service;
    fleet.services[service.at()].upstream.affinity.is_none() && index.may_have_several_hosts_in_a_region(service)
}

pub(crate) fn lengthen(route: &mut Route) {
    if let Some(Action::Route(action)) = &mut route.action
        && let Some(policy) = &mut action.retry_policy
    {
        policy.host_selection_retry_max_attempts = LONG;
    }
}
