//! A sidecar's inbound listener, which verifies the caller's SPIFFE ID, and the cluster of its application.

use crate::listeners::{self, HTTP_ALPN};
use crate::tls::{self, SecretNames};
use crate::values::{lb_endpoint, millis, uint};
use crate::{TranslateError, clusters, filters};
use envoy_types::pb::envoy::config::cluster::v3::{CircuitBreakers, Cluster, circuit_breakers::Thresholds};
use envoy_types::pb::envoy::config::endpoint::v3::{ClusterLoadAssignment, LocalityLbEndpoints};
use envoy_types::pb::envoy::config::listener::v3::{FilterChain, Listener};
use envoy_types::pb::envoy::config::route::v3::{
    Route, RouteAction, RouteConfiguration, RouteMatch, VirtualHost, route::Action, route_action,
    route_match::PathSpecifier,
};
use envoy_types::pb::envoy::extensions::filters::network::http_connection_manager::v3::{
    HttpConnectionManager,
    http_connection_manager::{ForwardClientCertDetails, RouteSpecifier, SetCurrentClientCertDetails, UpgradeConfig},
};
use envoy_types::pb::envoy::extensions::filters::network::tcp_proxy::v3::{TcpProxy, tcp_proxy};
use tidegate_domain::{Fleet, ListenerSettings, ListenerTls, Sidecar, SidecarInbound};
use tidegate_xds::message;

/// Name of the listener and of the cluster.
const NAME: &str = "inbound";
/// The limit on connections and requests to the application. It is this high so that the callers' own circuit breakers
/// apply first.
const IN_FLIGHT_MAX: u32 = 100_000;

pub(crate) fn resources(
    fleet: &Fleet,
    sidecar: &Sidecar,
    inbound: &SidecarInbound,
    used: &mut SecretNames,
) -> Result<(Listener, Cluster), TranslateError> {
    let service = &fleet.services[inbound.service.at()];
    let is_tcp = service.listener.settings.tcp;
    let max_header_kib = service.listener.settings.max_header_kib;
    let settings = ListenerSettings { max_header_kib, ..ListenerSettings::default() };
    let mutual = ListenerTls {
        certificates: Vec::from_iter(sidecar.identity.clone()),
        client_ca_file: Some(inbound.ca_file.clone()),
        ..ListenerTls::default()
    };
    let filter = if is_tcp {
        let cluster_specifier = Some(tcp_proxy::ClusterSpecifier::Cluster(NAME.to_owned()));
        listeners::tcp_filter(&message!(TcpProxy {
            stat_prefix: NAME.to_owned(),
            cluster_specifier,
            idle_timeout: millis(0)
        }))
    } else {
        listeners::http_filter(&connection_manager(inbound, &settings))
    };
    let socket = tls::downstream(&mutual, &inbound.allowed_identities, if is_tcp { &[] } else { HTTP_ALPN }, used);
    let chain = message!(FilterChain { filters: vec![filter], transport_socket: Some(socket) });
    let lb_endpoints = vec![lb_endpoint("127.0.0.1", inbound.application_port, String::new(), None)];
    let limit = uint(IN_FLIGHT_MAX);
    let limits = message!(Thresholds { max_connections: limit, max_pending_requests: limit, max_requests: limit });
    let cluster = message!(Cluster {
        name: NAME.to_owned(),
        load_assignment: Some(message!(ClusterLoadAssignment {
            cluster_name: NAME.to_owned(),
            endpoints: vec![message!(LocalityLbEndpoints { lb_endpoints })]
        })),
        circuit_breakers: Some(message!(CircuitBreakers { thresholds: vec![limits] })),
        typed_extension_protocol_options: clusters::protocol_options(service)
    });
    Ok((listeners::listener(NAME, &inbound.address, inbound.port, &settings, vec![chain])?, cluster))
}

/// Forwards everything without timeouts or retries, which are the caller's job.
fn connection_manager(inbound: &SidecarInbound, settings: &ListenerSettings) -> HttpConnectionManager {
    let cluster_specifier = Some(route_action::ClusterSpecifier::Cluster(NAME.to_owned()));
    let route = message!(Route {
        r#match: Some(message!(RouteMatch { path_specifier: Some(PathSpecifier::Prefix("/".to_owned())) })),
        action: Some(Action::Route(message!(RouteAction {
            cluster_specifier,
            timeout: millis(0),
            idle_timeout: millis(0)
        })))
    });
    let host = message!(VirtualHost { name: NAME.to_owned(), domains: vec!["*".to_owned()], routes: vec![route] });
    let routes = message!(RouteConfiguration { name: NAME.to_owned(), virtual_hosts: vec![host] });
    message!(HttpConnectionManager {
        http_filters: filters::chain(&[], &inbound.filters),
        upgrade_configs: vec![message!(UpgradeConfig { upgrade_type: "websocket".to_owned() })],
        // The caller is a proxy that has already set the forwarding headers, so it counts as a trusted hop.
        xff_num_trusted_hops: 1,
        // The application learns the caller's SPIFFE ID from `X-Forwarded-Client-Cert`.
        forward_client_cert_details: ForwardClientCertDetails::SanitizeSet as i32,
        set_current_client_cert_details: Some(message!(SetCurrentClientCertDetails { uri: true })),
        ..listeners::basic_manager(NAME, RouteSpecifier::RouteConfig(routes), settings)
    })
}
