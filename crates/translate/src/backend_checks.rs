//! Lets a public edge show probers whether it reaches backends. See [`tidegate_proto::backend_check`].
//!
//! `edge-proxy` runs the checks that a route lists. Envoy gets a small cluster with an active health check for each, so
//! the results neither eject a host of the real cluster nor appear in its load reports. `public_edge.lua` reads them.
//!
//! An edge checks two backends in each permitted region, on a new connection and with the path and headers of the
//! service's health check. Any response passes, because a backend's errors are not the edge's fault. If the health
//! check has a port of its own, the edge only connects: it must reach the port that serves requests, which lacks that
//! path.
//!
//! The checks run on the edge's own timer, so a caller cannot send anything to a backend. They count as neither demand
//! nor requests.

use crate::values::{ads, header, list, millis, text, uint};
use crate::{clusters, names};
use envoy_types::pb::envoy::config::cluster::v3::circuit_breakers::Thresholds;
use envoy_types::pb::envoy::config::cluster::v3::cluster::{CommonLbConfig, EdsClusterConfig};
use envoy_types::pb::envoy::config::cluster::v3::{CircuitBreakers, Cluster};
use envoy_types::pb::envoy::config::core::v3::address::Address;
use envoy_types::pb::envoy::config::core::v3::health_check::{HealthChecker, HttpHealthCheck, TcpHealthCheck};
use envoy_types::pb::envoy::config::core::v3::{HealthCheck, HealthStatus};
use envoy_types::pb::envoy::config::endpoint::v3::endpoint::HealthCheckConfig;
use envoy_types::pb::envoy::config::endpoint::v3::lb_endpoint::HostIdentifier;
use envoy_types::pb::envoy::config::endpoint::v3::{ClusterLoadAssignment, Endpoint, LbEndpoint, LocalityLbEndpoints};
use envoy_types::pb::envoy::config::route::v3::Route;
use envoy_types::pb::envoy::config::route::v3::route_match::PathSpecifier;
use envoy_types::pb::envoy::r#type::v3::{CodecClientType, Int64Range, Percent};
use envoy_types::pb::google::protobuf::{BoolValue, Struct, Value};
use std::collections::{BTreeMap, BTreeSet};
use tidegate_domain::{CheckKind, ClassIx, DnsName, Fleet, GroupIx, RegionIx, SERVE_PATH, ServiceIx, UpstreamProtocol};
use tidegate_proto::backend_check::{self, BackendCheck};
use tidegate_xds::message;

/// The route that reports the checks of one DNS name.
pub(crate) struct CheckRoute {
    /// Probers ask for this host.
    pub(crate) host: String,
    pub(crate) route: Route,
}

/// The checks of every class that a DNS name leads to.
#[derive(Debug, Default)]
pub(crate) struct BackendChecks(BTreeMap<ClassIx, Vec<BackendCheck>>);

impl BackendChecks {
    pub(crate) fn of(fleet: &Fleet) -> Self {
        let classes = checked_classes(fleet, fleet.ingress.names.iter());
        if classes.is_empty() {
            return Self::default();
        }
        let mut regions: BTreeMap<ServiceIx, BTreeSet<RegionIx>> = BTreeMap::new();
        for endpoint in &fleet.endpoints {
            regions.entry(endpoint.service).or_default().insert(endpoint.region);
        }
        let mut checks = BTreeMap::new();
        for class in classes {
            let own = regions.get(&fleet.classes[class.at()].service).into_iter().flatten();
            let permitted = own.filter(|region| fleet.permits(class, **region));
            checks.insert(class, permitted.map(|region| check(fleet, class, *region)).collect());
        }
        Self(checks)
    }

    pub(crate) fn of_class(&self, class: ClassIx) -> &[BackendCheck] {
        self.0.get(&class).map_or(&[], Vec::as_slice)
    }

    fn of_name(&self, fleet: &Fleet, name: &DnsName) -> impl Iterator<Item = &BackendCheck> {
        checked_classes(fleet, [name].into_iter()).into_iter().flat_map(|class| self.of_class(class))
    }

    /// Lets an isolated proxy fail the health URLs of its names. See [`backend_check::IDS_KEY`].
    pub(crate) fn guard(&self, fleet: &Fleet, health_routes: &mut [Route]) {
        for route in health_routes {
            let Some(name) = served_name(fleet, route) else { continue };
            let ids: Vec<String> = self.of_name(fleet, name).map(|check| format!("{:x}", check.id)).collect();
            if !ids.is_empty() {
                show_to_script(route, backend_check::IDS_KEY, text(ids.join(",").as_str()));
            }
        }
    }

    pub(crate) fn routes(&self, fleet: &Fleet, group: GroupIx) -> Vec<CheckRoute> {
        let mut routes = Vec::new();
        for name in names_of(fleet, group) {
            let path = PathSpecifier::Path(format!("{}/{}", backend_check::PATH, name.name));
            let mut route = crate::health::response(path, 200, fleet.groups[group.at()].name.as_str());
            "!backends".clone_into(&mut route.name);
            let checks = list(self.of_name(fleet, name).map(BackendCheck::encode));
            show_to_script(&mut route, backend_check::KEY, checks);
            routes.push(CheckRoute { host: name.sample_host(), route });
        }
        routes
    }
}

fn served_name<'a>(fleet: &'a Fleet, route: &Route) -> Option<&'a DnsName> {
    let PathSpecifier::Path(path) = route.r#match.as_ref()?.path_specifier.as_ref()? else { return None };
    let served = path.strip_prefix(SERVE_PATH)?.strip_prefix('/')?;
    fleet.ingress.names.iter().find(|name| name.name == served)
}

fn show_to_script(route: &mut Route, key: &str, value: Value) {
    let fields = [(key.to_owned(), value)].into();
    let namespaces = &mut route.metadata.get_or_insert_default().filter_metadata;
    namespaces.insert(backend_check::NAMESPACE.to_owned(), message!(Struct { fields }));
    crate::values::in_key_order(namespaces);
}

/// The DNS names that may lead to the group.
pub(crate) fn names_of(fleet: &Fleet, group: GroupIx) -> impl Iterator<Item = &DnsName> {
    let own = fleet.edge_of(group);
    fleet.ingress.names.iter().enumerate().filter_map(move |(index, name)| {
        let edge = name.edges().find(|edge| Some(*edge) == own)?;
        fleet.is_eligible(index.into(), edge).then_some(name)
    })
}

pub(crate) fn checked_classes<'a>(fleet: &Fleet, names: impl Iterator<Item = &'a DnsName>) -> BTreeSet<ClassIx> {
    names.flat_map(|name| &name.classes).map(|class| fleet.checked_class(*class)).collect()
}

fn check(fleet: &Fleet, class: ClassIx, region: RegionIx) -> BackendCheck {
    let service = &fleet.services[fleet.classes[class.at()].service.at()];
    let options = &service.check.options;
    let mut check = BackendCheck {
        id: fleet.backend_check_id(class, region),
        cluster: names::cluster(fleet, class),
        region: names::locality_region(fleet, region),
        interval_ms: fleet.backend_check_interval(class).0,
        timeout_ms: clusters::connect_ms(service) + service.check.timeout.0,
        path: String::new(),
        host: String::new(),
        headers: Vec::new(),
    };
    if let CheckKind::Http { path, host, .. } = &service.check.kind
        && !service.listener.settings.tcp
        && options.port.is_none()
    {
        check.path.clone_from(path);
        check.host = host.clone().unwrap_or_default();
        check.headers = options.headers.iter().map(|extra| (extra.name.clone(), extra.value.clone())).collect();
    }
    check
}

/// It has no slash, which keeps it out of the statistics of users' requests.
fn cluster_name(check: &BackendCheck) -> String {
    format!("tidegate_check_{:x}", check.id)
}

/// Envoy's cluster for a check of the cluster `real`. Its circuit breaker admits no request.
pub(crate) fn cluster(fleet: &Fleet, class: ClassIx, check: &BackendCheck, real: &Cluster) -> Cluster {
    let codec = match fleet.services[fleet.classes[class.at()].service.at()].upstream_protocol() {
        UpstreamProtocol::Http1 => CodecClientType::Http1,
        UpstreamProtocol::Http2 => CodecClientType::Http2,
    };
    let checker = if check.path.is_empty() {
        HealthChecker::TcpHealthCheck(TcpHealthCheck::default())
    } else {
        let mut headers = vec![header("user-agent", backend_check::USER_AGENT)];
        // Envoy would read a single `%` as the start of a variable.
        headers.extend(check.headers.iter().map(|(name, value)| header(name, &value.replace('%', "%%"))));
        HealthChecker::HttpHealthCheck(message!(HttpHealthCheck {
            path: check.path.clone(),
            request_headers_to_add: headers,
            expected_statuses: vec![message!(Int64Range { start: 100, end: 600 })],
            codec_client_type: codec as i32
        }))
    };
    let health_check = message!(HealthCheck {
        timeout: millis(check.timeout_ms),
        interval: millis(check.interval_ms),
        no_traffic_interval: millis(check.interval_ms),
        unhealthy_threshold: uint(1),
        healthy_threshold: uint(1),
        // Firewalls and new certificates spare open connections.
        reuse_connection: Some(message!(BoolValue { value: false })),
        health_checker: Some(checker)
    });
    let closed = message!(Thresholds { max_pending_requests: uint(0), max_requests: uint(0) });
    let no_panic = message!(CommonLbConfig {
        healthy_panic_threshold: Some(message!(Percent { value: 0.0 })),
        update_merge_window: millis(0)
    });
    message!(Cluster {
        name: cluster_name(check),
        cluster_discovery_type: real.cluster_discovery_type.clone(),
        eds_cluster_config: Some(message!(EdsClusterConfig { eds_config: ads(), service_name: String::new() })),
        transport_socket: real.transport_socket.clone(),
        health_checks: vec![health_check],
        ignore_health_on_host_removal: true,
        circuit_breakers: Some(message!(CircuitBreakers { thresholds: vec![closed], per_host_thresholds: Vec::new() })),
        common_lb_config: Some(no_panic)
    })
}

/// The first serving hosts that the assignment `real` has in the check's region.
pub(crate) fn assignment(check: &BackendCheck, real: &ClusterLoadAssignment) -> ClusterLoadAssignment {
    let in_region = |hosts: &&LocalityLbEndpoints| hosts.locality.as_ref().is_some_and(|at| at.region == check.region);
    let hosts = real.endpoints.iter().filter(in_region).flat_map(|hosts| &hosts.lb_endpoints);
    let serving = hosts.filter(|host| host.health_status != HealthStatus::Draining as i32);
    let lb_endpoints = serving.take(backend_check::HOSTS).filter_map(|host| checked_host(check, host)).collect();
    message!(ClusterLoadAssignment {
        cluster_name: cluster_name(check),
        endpoints: vec![message!(LocalityLbEndpoints { lb_endpoints })]
    })
}

/// Names the host to send. Envoy would otherwise send the cluster's name, which applications log as an attack.
fn checked_host(check: &BackendCheck, host: &LbEndpoint) -> Option<LbEndpoint> {
    let HostIdentifier::Endpoint(endpoint) = host.host_identifier.as_ref()? else { return None };
    let Address::SocketAddress(socket) = endpoint.address.as_ref()?.address.as_ref()? else { return None };
    let address = if socket.address.contains(':') { format!("[{}]", socket.address) } else { socket.address.clone() };
    let hostname = [&check.host, &endpoint.hostname, &address].into_iter().find(|name| !name.is_empty())?.clone();
    let health_check_config = Some(message!(HealthCheckConfig { hostname }));
    let endpoint = message!(Endpoint { health_check_config, ..endpoint.clone() });
    Some(message!(LbEndpoint { host_identifier: Some(HostIdentifier::Endpoint(endpoint)) }))
}
