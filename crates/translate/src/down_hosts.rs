//! Names the hosts that are down in an assignment, so that `edge-proxy` closes their silent streams.
//!
//! The assignment alone does not show this. A drained host and a dead one are both DRAINING or missing, and the streams
//! of a drained host must be left to finish.
//!
//! A host is named only once it gets no new requests. During a pause or a mass-failure hold it still does, and a client
//! that reconnected would only reach it again.

use crate::values::{in_key_order, list};
use crate::{ResolvedHosts, endpoints, names};
use envoy_types::pb::envoy::config::endpoint::v3::ClusterLoadAssignment;
use std::collections::{BTreeMap, BTreeSet};
use std::net::SocketAddr;
use tidegate_domain::{Discovered, EndpointIx, Fleet, Health, Name, PathFrom, Plan, PlannerState};
use tidegate_proto::metadata;

/// The endpoints that fail their health checks at this moment. Names stay valid in a canary's fleet.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct DownEndpoints(BTreeSet<Name>);

impl DownEndpoints {
    /// An endpoint that responds again stays Down for a while, but its streams work, so it is left out. A fleet of two
    /// clouds has no quorum for a verdict, so a region that a client group cannot reach counts too.
    #[must_use]
    pub fn of(fleet: &Fleet, state: &PlannerState) -> Self {
        let of_groups = state.paths.iter().filter(|path| matches!(path.from, PathFrom::Group(_)));
        let failing_paths = of_groups.filter(|path| path.healthy_since.is_none());
        let unreachable: BTreeSet<_> = failing_paths.map(|path| (path.to, path.service)).collect();
        let mut names = BTreeSet::new();
        for (endpoint, verdict) in fleet.endpoints.iter().zip(&state.endpoints) {
            let is_down = verdict.health == Health::Down && verdict.healthy_since.is_none();
            // A path without a service has failed for all of them.
            let is_unreachable = unreachable.contains(&(endpoint.region, None))
                || unreachable.contains(&(endpoint.region, Some(endpoint.service)));
            if is_down || is_unreachable {
                names.insert(endpoint.name.clone());
            }
        }
        Self(names)
    }

    pub(crate) fn in_fleet(&self, fleet: &Fleet) -> BTreeSet<EndpointIx> {
        let all = fleet.endpoints.iter().enumerate();
        all.filter(|(_, endpoint)| self.0.contains(&endpoint.name)).map(|(at, _)| EndpointIx::from(at)).collect()
    }
}

/// One address of an endpoint that is down.
struct DownHost {
    address: SocketAddr,
    /// The plan leaves the endpoint out, even where its region has traffic.
    is_excluded: bool,
}

/// The hosts of one service that are down, by the name of their locality's region.
pub(crate) struct DownHosts(BTreeMap<String, Vec<DownHost>>);

impl DownHosts {
    pub(crate) fn of(
        fleet: &Fleet,
        plan: &Plan,
        resolved: &ResolvedHosts,
        discovered: &Discovered,
        down: &BTreeSet<EndpointIx>,
    ) -> Self {
        let mut by_region: BTreeMap<String, Vec<DownHost>> = BTreeMap::new();
        let mut add = |endpoint: EndpointIx, address: SocketAddr| {
            let region = names::locality_region(fleet, fleet.endpoints[endpoint.at()].region);
            let is_excluded = plan.excluded_endpoints.binary_search(&endpoint).is_ok();
            by_region.entry(region).or_default().push(DownHost { address, is_excluded });
        };
        let mut has_pools = false;
        for at in down {
            let endpoint = &fleet.endpoints[at.at()];
            has_pools |= endpoint.is_discovered();
            // A pool has no host of its own, and a name that was never resolved has had no streams.
            for (ip, _) in endpoints::addresses(endpoint, resolved).unwrap_or_default() {
                add(*at, SocketAddr::new(ip, endpoint.port));
            }
        }
        if has_pools {
            for (pool, spec) in fleet.pools() {
                let Some(endpoint) = spec.endpoint.filter(|endpoint| down.contains(endpoint)) else { continue };
                for address in discovered.get(&fleet.pool_key(pool)).iter().flat_map(|addresses| &addresses.all) {
                    add(endpoint, *address);
                }
            }
        }
        Self(by_region)
    }

    pub(crate) fn mark(&self, assignment: &mut ClusterLoadAssignment) {
        for locality in &mut assignment.endpoints {
            let Some(hosts) = locality.locality.as_ref().and_then(|name| self.0.get(&name.region)) else { continue };
            let is_draining = locality.load_balancing_weight.is_none();
            let unused = hosts.iter().filter(|host| is_draining || host.is_excluded);
            let addresses: Vec<String> = unused.map(|host| host.address.to_string()).collect();
            if addresses.is_empty() {
                continue;
            }
            let namespaces = &mut locality.metadata.get_or_insert_default().filter_metadata;
            let fields = &mut namespaces.entry(metadata::NAMESPACE.to_owned()).or_default().fields;
            fields.insert(metadata::DOWN.to_owned(), list(addresses));
            in_key_order(fields);
        }
    }
}
