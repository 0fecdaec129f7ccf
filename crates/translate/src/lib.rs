//! Translates a fleet and a plan into Envoy resources, one set per client group.
//!
//! Produces all Envoy configuration: names, clusters, assignments, routes, listeners and the bootstrap. Weights, rings,
//! refusals and shedding are copied from the plan. The same fleet and plan give the same bytes in any process, so a
//! content hash can serve as the version.
//!
//! Envoy warms a changed cluster again and drains a changed listener, which a new plan must not cause. So clusters and
//! listeners depend only on the fleet, and clusters on [`ConnectTimeouts`]; routes on the fleet, the
//! [`tidegate_domain::Serving`] variant and [`Plan::dns`]; and assignments on weights, spill rings, shed share, removed
//! endpoints and [`DownEndpoints`]. Fetched token keys are in a resource of their own.

mod access_log;
mod actions;
pub mod addresses;
mod ambiguous_paths;
mod backend_checks;
mod backends;
mod body_limit;
pub mod bootstrap;
mod client_headers;
mod clusters;
mod connect_timeouts;
mod cors;
pub mod databases;
mod down_hosts;
mod encoded;
mod endpoints;
mod filters;
mod frontends;
mod health;
pub mod hosts;
mod inbound;
mod index;
mod limits;
mod listener_drains;
mod listeners;
mod matchers;
pub mod names;
mod redirect_ports;
pub mod request_stats;
mod retry_search;
mod routes;
mod secure_cookies;
mod selection;
mod snapshot;
pub mod subsets;
#[cfg(test)]
mod tests;
mod tls;
mod token_discovery;
mod tokens;
mod trial;
mod values;

use envoy_types::pb::envoy::config::cluster::v3::Cluster;
use envoy_types::pb::envoy::config::core::v3::TypedExtensionConfig;
use envoy_types::pb::envoy::config::endpoint::v3::ClusterLoadAssignment;
use envoy_types::pb::envoy::config::listener::v3::Listener;
use envoy_types::pb::envoy::config::route::v3::RouteConfiguration;
use frontends::{Frontend, Profile};
use index::FleetIndex;
use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;
use tidegate_domain::{ClassIx, Discovered, Fleet, GroupIx, Plan, Serving};

pub use connect_timeouts::ConnectTimeouts;
pub use down_hosts::DownEndpoints;
pub use encoded::{EncodeError, EncodedGroup, Encoder};
pub use listener_drains::{ListenerDrain, listener_drains};
pub use routes::Refusal;
pub use snapshot::{CanaryPlan, PlanPublishError, Publisher};
pub use tokens::TokenKeys;
pub use trial::{RESOURCE_BYTES_MAX, TrialError, try_translation};

/// All resources for the edges of one client group. Each list is sorted by name.
#[derive(Debug, Clone, PartialEq)]
pub struct GroupResources {
    pub group: GroupIx,
    /// One per class that is routed for this group, named `service/class`.
    pub clusters: Vec<(String, Cluster)>,
    /// One per cluster, of the same name.
    pub endpoints: Vec<(String, ClusterLoadAssignment)>,
    /// One per listener of the fleet.
    pub listeners: Vec<(String, Listener)>,
    /// The route configurations that the listeners name.
    pub routes: Vec<(String, RouteConfiguration)>,
    /// The filter configurations that the listeners name.
    pub extensions: Vec<(String, TypedExtensionConfig)>,
}

/// Last successful DNS results, by lowercase host name. EDS takes only addresses, so the caller resolves names and
/// keeps the previous result when a lookup fails or is empty.
pub type ResolvedHosts = BTreeMap<String, Vec<IpAddr>>;

/// Translation error. No state has changed, and the same input fails again.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum TranslateError {
    /// The plan was made for another fleet revision, so its indexes do not apply.
    #[error("the plan was made for fleet {plan}, not for {fleet}")]
    OtherFleet {
        /// Revision of the fleet that was given.
        fleet: String,
        /// Revision that the plan names.
        plan: String,
    },
    /// A host name has no resolved address. Resolve it and retry.
    #[error("endpoint `{endpoint}` has the host name `{host}`, for which no address is known")]
    Unresolved { endpoint: String, host: String },
    /// A listener's address is not an IP address.
    #[error("listener `{listener}` has the address `{address}`, which is not an IP address")]
    ListenerAddress { listener: String, address: String },
}

/// Translates `plan` for every client group, in group order. Fails on endpoints with host names; use
/// [`translate_resolved`] for those.
pub fn translate(fleet: &Fleet, plan: &Plan) -> Result<Vec<GroupResources>, TranslateError> {
    translate_resolved(fleet, plan, &ResolvedHosts::new())
}

/// Like [`translate`], with resolved host names. Each address becomes an endpoint. If a name has both IPv4 and IPv6
/// addresses, only IPv4 is used. Services whose token keys are fetched get none.
pub fn translate_resolved(
    fleet: &Fleet,
    plan: &Plan,
    resolved: &ResolvedHosts,
) -> Result<Vec<GroupResources>, TranslateError> {
    same_fleet(fleet, plan)?;
    let by_region = endpoints::EndpointsByRegion::of(fleet, plan, resolved, &Discovered::new(), |_| true)?;
    let frontends = Profile::Edge.frontends(fleet);
    let index = FleetIndex::of(fleet);
    let FleetResources { listeners, clusters, .. } = FleetResources::of(fleet, &index, Profile::Edge, &frontends)?;
    let listeners: Vec<_> = listeners.into_iter().map(|listener| (listener.name.clone(), listener)).collect();
    let extension = token_discovery::resource(fleet, &frontends, &TokenKeys::default());
    let extensions = Vec::from_iter(extension.map(|extension| (extension.name.clone(), extension)));
    let for_group = |group| {
        let mut group_clusters = Vec::new();
        let mut endpoints = Vec::new();
        for class in routed_classes(fleet, plan, group) {
            let name = names::cluster(fleet, class);
            let assignment = plan.split(class, group).map(|split| endpoints::assignment(fleet, split, &by_region));
            endpoints.extend(assignment.map(|assignment| (name.clone(), assignment)));
            group_clusters.push((name, clusters[&class].clone()));
        }
        group_clusters.sort_by(|a, b| a.0.cmp(&b.0));
        endpoints.sort_by(|a, b| a.0.cmp(&b.0));
        let routes = routes::all(fleet, &index, plan, group, Profile::Edge, &frontends)
            .into_iter()
            .map(|r| (r.name.clone(), r))
            .collect();
        GroupResources {
            group,
            clusters: group_clusters,
            endpoints,
            listeners: listeners.clone(),
            routes,
            extensions: extensions.clone(),
        }
    };
    Ok((0..fleet.groups.len()).map(GroupIx::from).map(for_group).collect())
}

/// The resources of one profile that depend only on the fleet.
struct FleetResources {
    listeners: Vec<Listener>,
    /// A group gets only those of its routed classes.
    clusters: BTreeMap<ClassIx, Cluster>,
    /// The cluster of a sidecar's application.
    application: Option<Cluster>,
    secrets: tls::SecretNames,
}

impl FleetResources {
    fn of(
        fleet: &Fleet,
        index: &FleetIndex,
        profile: Profile<'_>,
        frontends: &[Frontend<'_>],
    ) -> Result<Self, TranslateError> {
        let mut secrets = tls::SecretNames::new();
        let mut listeners = match profile {
            Profile::Grpc => frontends.iter().map(listeners::for_grpc).collect(),
            Profile::Edge | Profile::Sidecar(_) => listeners::all(fleet, index, frontends, &mut secrets)?,
        };
        let mut application = None;
        if let Profile::Sidecar(sidecar) = profile
            && let Some(inbound) = &sidecar.inbound
        {
            let (listener, cluster) = inbound::resources(fleet, sidecar, inbound, &mut secrets)?;
            listeners.push(listener);
            application = Some(cluster);
        }
        let classes: BTreeSet<ClassIx> = frontends.iter().flat_map(|frontend| frontend.classes(fleet)).collect();
        let clusters = classes
            .into_iter()
            .map(|class| (class, clusters::cluster(fleet, class, profile, index, &mut secrets)))
            .collect();
        Ok(Self { listeners, clusters, application, secrets })
    }
}

fn same_fleet(fleet: &Fleet, plan: &Plan) -> Result<(), TranslateError> {
    if plan.fleet == fleet.revision {
        return Ok(());
    }
    Err(TranslateError::OtherFleet { fleet: fleet.revision.to_string(), plan: plan.fleet.to_string() })
}

/// The classes routed for `group`. A group in a jurisdiction that is not permitted gets no cluster, regardless of the
/// plan, so its edges never learn the addresses.
fn routed_classes(fleet: &Fleet, plan: &Plan, group: GroupIx) -> Vec<ClassIx> {
    let classes = (0..fleet.classes.len()).map(ClassIx::from);
    classes.filter(|class| serving(fleet, plan, *class, group) == RouteOutcome::Routed).collect()
}

/// How requests of a class are handled for a client group.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum RouteOutcome {
    /// Forwarded to the class's cluster.
    Routed,
    /// Refused with 451: the class may not be served from the group's jurisdiction.
    WrongJurisdiction,
    /// Refused with 503: no permitted region is available.
    NoLocation,
}

/// A class without a split is treated as having no location (503), so a missing entry never permits traffic.
pub(crate) fn serving(fleet: &Fleet, plan: &Plan, class: ClassIx, group: GroupIx) -> RouteOutcome {
    if !fleet.permits_group(class, group) {
        return RouteOutcome::WrongJurisdiction;
    }
    match plan.split(class, group).map(|split| split.serving) {
        Some(Serving::Routed { .. }) => RouteOutcome::Routed,
        Some(Serving::WrongJurisdiction) => RouteOutcome::WrongJurisdiction,
        Some(Serving::NoRegion) | None => RouteOutcome::NoLocation,
    }
}
