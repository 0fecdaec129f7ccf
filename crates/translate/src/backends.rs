//! Decides which services get the requests of a route, among those that it names.
//!
//! A request that is passed to another service belongs to that service's class of the same name. A weighted backend
//! that is down, or cannot serve the client group, leaves its share to the others.
//! A retry stays with the backend that was picked.
//!
//! A backend with weight 0 gets nothing. If all backends are down they keep their shares, and if none has a location
//! the request is refused. The access log names the request's class, not the backend's. With session affinity, a
//! session stays with one backend until the weights change. The route uses the affinity of the first backend that has
//! one, so give all of them the same.

use crate::index::FleetIndex;
use crate::values::uint;
use crate::{RouteOutcome, actions, names, retry_search, serving};
use envoy_types::pb::envoy::config::route::v3::{
    Route, WeightedCluster,
    route::Action,
    route_action::ClusterSpecifier,
    weighted_cluster::{ClusterWeight, RandomValueSpecifier},
};
use envoy_types::pb::google::protobuf::BoolValue;
use tidegate_domain::{ClassIx, Fleet, GroupIx, Name, Plan, Route as FleetRoute};
use tidegate_xds::message;

/// A class that gets `weight` parts of a route's requests.
#[derive(Debug, Clone, Copy)]
struct Share {
    class: ClassIx,
    weight: u32,
}

/// Where a route sends the requests of one class from one client group.
#[derive(Debug)]
pub(crate) struct Backends {
    /// The class under which the requests are logged or refused.
    pub(crate) class: ClassIx,
    /// The weighted backends that can serve the group. If there are none, `class` decides what happens.
    shares: Vec<Share>,
}

impl Backends {
    pub(crate) fn of(fleet: &Fleet, plan: &Plan, group: GroupIx, selected: ClassIx, route: &FleetRoute) -> Self {
        let class_name = fleet.classes[selected.at()].name.as_str();
        let class_in = |service: &Name| fleet.class_of(fleet.service(service)?, class_name);
        if let Some(backend) = &route.options.backend {
            return Self { class: class_in(backend).unwrap_or(selected), shares: Vec::new() };
        }
        let mut available = Vec::new();
        let mut unavailable = None;
        for backend in route.options.weighted_backends.iter().filter(|backend| backend.weight > 0) {
            // `config check` refuses a wider class, but residency must not depend on that alone.
            let Some(class) = class_in(&backend.service).filter(|class| fleet.is_class_within(*class, selected)) else {
                continue;
            };
            match serving(fleet, plan, class, group) {
                RouteOutcome::Routed => available.push(Share { class, weight: backend.weight }),
                // If none is available, 503 is preferred to 451, because that backend may come back.
                RouteOutcome::NoLocation => unavailable = Some(class),
                RouteOutcome::WrongJurisdiction => unavailable = unavailable.or(Some(class)),
            }
        }
        // If all are down, the health check may be wrong, so all keep their shares.
        if available.iter().any(|share| !plan.down_backends.contains(&share.class)) {
            available.retain(|share| !plan.down_backends.contains(&share.class));
        }
        let class = if available.is_empty() { unavailable.unwrap_or(selected) } else { selected };
        Self { class, shares: available }
    }

    /// Whether some weighted backend serves the requests, even if [`Self::class`] itself is unavailable.
    pub(crate) fn is_shared(&self) -> bool {
        !self.shares.is_empty()
    }

    /// Makes a route that forwards to [`Self::class`] forward to the weighted backends instead, if there are any.
    /// Its retries search as long as any of the backends needs.
    pub(crate) fn apply(&self, fleet: &Fleet, index: &FleetIndex, mut route: Route) -> Route {
        let needs_long_search = |class| retry_search::needs_long_search(fleet, index, class);
        if needs_long_search(self.class) || self.shares.iter().any(|share| needs_long_search(share.class)) {
            retry_search::lengthen(&mut route);
        }
        if self.is_shared()
            && let Some(Action::Route(action)) = &mut route.action
        {
            // A route has one session key, which picks both the backend and its endpoint.
            let service = |share: &Share| &fleet.services[fleet.classes[share.class.at()].service.at()];
            if let Some(affinity) = self.shares.iter().find_map(|share| service(share).upstream.affinity.as_ref()) {
                action.hash_policy = vec![actions::hash_policy(affinity)];
            }
            let cluster = |share: &Share| {
                message!(ClusterWeight { name: names::cluster(fleet, share.class), weight: uint(share.weight) })
            };
            let mut weighted = message!(WeightedCluster { clusters: self.shares.iter().map(cluster).collect() });
            if !action.hash_policy.is_empty() {
                weighted.random_value_specifier =
                    Some(RandomValueSpecifier::UseHashPolicy(message!(BoolValue { value: true })));
            }
            action.cluster_specifier = Some(ClusterSpecifier::WeightedClusters(weighted));
        }
        route
    }
}
