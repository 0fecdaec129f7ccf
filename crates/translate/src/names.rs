//! Maps Tidegate names to Envoy resource names and back. An unknown name gives `None`.
//!
//! | Resource | Name | One for each |
//! |---|---|---|
//! | Listener and route configuration | `public` | `listener` in the configuration. A TCP listener has no routes |
//! | Route configuration | `public/untrusted` | HTTP listener of edges. It serves clients that are no trusted hops |
//! | Listener and route configuration | `public/redirect` | `redirectPort` |
//! | Listener and route configuration | `public/health` | `healthPort` |
//! | Cluster and endpoint assignment | `payroll/eu` | Class |
//! | Secret | `file-cert:CERTIFICATE\|KEY`, `file-ca:PATH` | Key pair or CA bundle |
//! | Listener and route configuration | `outbound/SERVICE-PORT` | Outbound port of a sidecar |
//! | Listener and cluster | `inbound` | Sidecar with an inbound port |

use crate::ResolvedHosts;
use std::collections::{BTreeMap, BTreeSet};
use std::net::{IpAddr, SocketAddr};
use tidegate_domain::{ClassIx, EndpointIx, Fleet, Revision, Route, Service, UpstreamProtocol};

/// Name of the cluster of ADS servers. It contains no `/`, so it cannot collide with a class's cluster.
pub const ADS_CLUSTER: &str = "tidegate_ads";

/// Cluster and assignment of `class`: `payroll/eu`.
#[must_use]
pub fn cluster(fleet: &Fleet, class: ClassIx) -> String {
    fleet.class_name(class)
}

/// Looks up a class by its cluster name.
#[must_use]
pub fn class(fleet: &Fleet, cluster: &str) -> Option<ClassIx> {
    let (service, class) = cluster.split_once('/')?;
    let service = fleet.services.iter().find(|s| s.name.as_str() == service)?;
    service.classes.iter().copied().find(|c| fleet.classes[c.at()].name.as_str() == class)
}

/// The route configuration for clients that are no trusted hops. The others get the one named like the listener,
/// so a gateway's open connections keep working when `trustedHops` is first declared.
pub(crate) fn untrusted_routes(listener: &str) -> String {
    format!("{listener}/untrusted")
}

/// The listener that redirects to `listener`, and its route configuration.
pub(crate) fn redirect_listener(listener: &str) -> String {
    format!("{listener}/redirect")
}

/// The listener that serves only the health URLs for `listener`, and its route configuration.
pub(crate) fn health_listener(listener: &str) -> String {
    format!("{listener}/health")
}

/// The host that a public edge assumes for an HTTP/1.0 request without one, as some health checkers send.
pub(crate) const MISSING_HOST: &str = "missing-host.invalid";

/// Follows a client group's name and a slash in the name of the snapshot variant for gRPC clients.
pub const GRPC: &str = "grpc";

/// A sidecar's `node.cluster`. It also follows a client group's name and a slash in the name of its snapshot variant.
#[must_use]
pub fn sidecar(name: &str) -> String {
    format!("sidecar/{name}")
}

/// Whether a snapshot variant is that of edges, and not of sidecars or gRPC clients.
#[must_use]
pub fn is_edge_variant(variant: &str) -> bool {
    let is_sidecar = variant.contains(&format!("/{}", sidecar("")));
    let is_grpc = variant.ends_with(&format!("/{GRPC}"));
    !is_sidecar && !is_grpc
}

/// The names of the snapshot variants of `fleet`.
#[must_use]
pub fn variants(fleet: &Fleet) -> Vec<String> {
    let profiles = crate::frontends::Profile::all(fleet);
    fleet
        .groups
        .iter()
        .flat_map(|group| profiles.iter().map(|profile| format!("{}{}", group.name, profile.suffix())))
        .collect()
}

/// Index of endpoints by socket address, for fast lookups from load reports.
#[derive(Debug, Clone, Default)]
pub struct EndpointAddressIndex {
    /// The fleet revision that the indexes refer to.
    pub revision: Revision,
    by_service: BTreeMap<String, BTreeMap<SocketAddr, EndpointIx>>,
    /// The services for which [`Self::expects_answers`] holds.
    answering: BTreeSet<String>,
    /// The services for which [`Self::has_comparable_pods`] holds.
    with_pods: BTreeSet<String>,
}

impl EndpointAddressIndex {
    /// Indexes the endpoints of `fleet`, including resolved host names. An address shared by two endpoints of a service
    /// is left out, because its requests cannot be attributed.
    #[must_use]
    pub fn of(fleet: &Fleet, resolved: &ResolvedHosts) -> Self {
        // `None` marks an address that several endpoints have.
        let mut by_service: BTreeMap<String, BTreeMap<SocketAddr, Option<EndpointIx>>> = BTreeMap::new();
        for (index, endpoint) in fleet.endpoints.iter().enumerate() {
            let owners = by_service.entry(fleet.services[endpoint.service.at()].name.to_string()).or_default();
            let literal: Option<IpAddr> = endpoint.host.parse().ok();
            let named = if literal.is_none() { resolved.get(&endpoint.host.to_ascii_lowercase()) } else { None };
            for ip in literal.iter().chain(named.into_iter().flatten()) {
                let owner = owners.entry(SocketAddr::new(*ip, endpoint.port)).or_insert(Some(index.into()));
                if *owner != Some(EndpointIx::from(index)) {
                    *owner = None;
                }
            }
        }
        let unambiguous = |addresses: BTreeMap<SocketAddr, Option<EndpointIx>>| {
            addresses.into_iter().filter_map(|(address, endpoint)| Some((address, endpoint?))).collect()
        };
        let by_service = by_service.into_iter().map(|(service, all)| (service, unambiguous(all))).collect();
        let is_answering = |service: &&Service| {
            let is_http1 = !service.listener.settings.tcp && service.upstream_protocol() == UpstreamProtocol::Http1;
            is_http1 && !service.routes.iter().any(Route::is_for_streams)
        };
        let answering = fleet.services.iter().filter(is_answering).map(|service| service.name.to_string()).collect();
        let pools = fleet.endpoints.iter().filter(|endpoint| endpoint.is_discovered());
        let services = pools.map(|pool| &fleet.services[pool.service.at()]);
        let judged = services.filter(|service| service.upstream.eject_after != Some(0));
        let comparable = judged.filter(|service| service.upstream.affinity.is_none());
        let with_pods = comparable.map(|service| service.name.to_string()).collect();
        Self { revision: fleet.revision, by_service, answering, with_pods }
    }

    /// Whether a request to the cluster that Envoy has not counted as a success still waits for its response. That is not
    /// so for a TCP session or a gRPC stream, and on a route with `timeout: none` the wait means nothing.
    #[must_use]
    pub fn expects_answers(&self, cluster: &str) -> bool {
        cluster.split_once('/').is_some_and(|(service, _)| self.answering.contains(service))
    }

    /// Whether the cluster may have discovered pods that all get the same requests, and that may be ejected. With session
    /// affinity, one user's errors all reach one pod.
    #[must_use]
    pub fn has_comparable_pods(&self, cluster: &str) -> bool {
        cluster.split_once('/').is_some_and(|(service, _)| self.with_pods.contains(service))
    }

    /// The endpoint behind a cluster at `address`.
    #[must_use]
    pub fn endpoint(&self, cluster: &str, address: SocketAddr) -> Option<EndpointIx> {
        let (service, _) = cluster.split_once('/')?;
        self.by_service.get(service)?.get(&address).copied()
    }
}

/// `locality.region` for a region: its full name, such as `aws/us-east-1`.
#[must_use]
pub fn locality_region(fleet: &Fleet, region: tidegate_domain::RegionIx) -> String {
    fleet.regions[region.at()].name.to_string()
}
