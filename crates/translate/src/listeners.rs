//! Envoy listeners, with routes by RDS. Listeners depend only on the fleet, so a plan never drains their connections.
//!
//! A stream that is open to a region must end when residency forbids that region, and Envoy ends open streams only when
//! it drains their listener. So each filter chain carries its classes' residency rules as metadata, and changes with
//! them.

use crate::cors;
use crate::frontends::Frontend;
use crate::index::FleetIndex;
use crate::limits;
use crate::redirect_ports;
use crate::routes::Refusal;
use crate::tls::{self, SecretNames};
use crate::values::cidr_range;
use crate::values::{address, ads, any, ip, list, millis, tidegate, uint};
use crate::{TranslateError, access_log, client_headers, clusters, filters, names};
use envoy_types::pb::envoy::config::accesslog::v3::{
    AccessLogFilter, ResponseFlagFilter, access_log_filter::FilterSpecifier,
};
use envoy_types::pb::envoy::config::core::v3::{
    Address, CidrRange, Http1ProtocolOptions, HttpProtocolOptions, address::Address as AddressKind,
};
use envoy_types::pb::envoy::config::listener::v3::{
    ApiListener, Filter, FilterChain, FilterChainMatch, Listener, ListenerFilter, filter, listener_filter,
};
use envoy_types::pb::envoy::extensions::filters::http::router::v3::Router;
use envoy_types::pb::envoy::extensions::filters::listener::proxy_protocol::v3::ProxyProtocol;
use envoy_types::pb::envoy::extensions::filters::network::http_connection_manager::v3::{
    HttpConnectionManager, LocalReplyConfig, Rds, ResponseMapper,
    http_connection_manager::{CodecType, InternalAddressConfig, RouteSpecifier},
};
use envoy_types::pb::envoy::extensions::filters::network::tcp_proxy::v3::{TcpProxy, tcp_proxy::ClusterSpecifier};
use envoy_types::pb::google::protobuf::{Any, BoolValue, Duration};
use std::net::Ipv6Addr;
use tidegate_domain::{ClassIx, ClassMatch, Fleet, IpNet, Jurisdiction, ListenerSettings, Permitted, Service};
use tidegate_proto::limits::REFUSED_CHAIN;
use tidegate_proto::{extensions, metadata, secrets};
use tidegate_xds::message;

/// The filter that [`crate::bootstrap`] looks for when it puts routes in place of RDS.
pub(crate) const HTTP_CONNECTION_MANAGER: &str = "envoy.filters.network.http_connection_manager";
pub(crate) const HTTP_ALPN: &[&str] = &["h2", "http/1.1"];

/// The listener of each frontend, and those of their redirect and health ports.
pub(crate) fn all(
    fleet: &Fleet,
    index: &FleetIndex,
    frontends: &[Frontend<'_>],
    used: &mut SecretNames,
) -> Result<Vec<Listener>, TranslateError> {
    let mut all = Vec::new();
    for frontend in frontends {
        let Frontend { name, address, port, settings, .. } = frontend;
        let rules = frontend.classes(fleet).into_iter().filter_map(|class| residency_rule(fleet, class, index));
        let alpn = if settings.tcp { &[] } else { HTTP_ALPN };
        let base = message!(FilterChain {
            metadata: tidegate([(metadata::RESIDENCY, list(rules))]),
            transport_socket: settings.tls.as_ref().map(|tls| tls::downstream(tls, &[], alpn, used))
        });
        let chain = |filter: Filter, sources: &[IpNet]| {
            message!(FilterChain {
                filters: vec![filter],
                filter_chain_match: chain_match(settings, sources),
                ..base.clone()
            })
        };
        let mut chains = Vec::new();
        if settings.tcp {
            chains.push(chain(tcp_filter(&tcp_proxy(fleet, frontend)), &[]));
        } else {
            let routes = if settings.trusted_hops.is_some() { names::untrusted_routes(name) } else { name.clone() };
            let mut manager = connection_manager(fleet, frontend, routes);
            if settings.trusted_hops.is_some() {
                manager.early_header_mutation_extensions.push(client_headers::forwarding_removal(fleet, frontend));
            }
            chains.push(chain(http_filter(&manager), &[]));
        }
        if let Some(hops) = &settings.trusted_hops
            && frontend.has_trusted_hops()
        {
            let mut manager = connection_manager(fleet, frontend, name.clone());
            manager.early_header_mutation_extensions.push(client_headers::port_removal());
            limits::refuse_unnamed_clients(&mut manager.http_filters);
            if hops.is_chained {
                // Envoy accepts the extension only in place of its built-in rule.
                manager.use_remote_address = None;
                manager
                    .original_ip_detection_extensions
                    .push(client_headers::last_untrusted_entry(&limits::with_mapped_forms(&hops.ranges)));
            } else {
                manager.xff_num_trusted_hops = 1;
            }
            chains.push(chain(http_filter(&manager), &hops.ranges));
        }
        chains.extend(refused_chain(settings));
        let metadata = limits::listener_metadata(fleet, frontend);
        all.push(message!(Listener { metadata, ..listener(name, address, *port, settings, chains)? }));
        if let Some(port) = frontend.redirect_port() {
            all.push(plain_listener(frontend, &names::redirect_listener(name), port, settings)?);
        }
        if let Some(port) = settings.health_port {
            // Health checkers connect directly, so the listener's PROXY protocol must not apply.
            all.push(plain_listener(frontend, &names::health_listener(name), port, &ListenerSettings::default())?);
        }
    }
    Ok(all)
}

/// The chain for the clients that a TCP listener refuses. It has no filter, so Envoy closes their connections.
fn refused_chain(settings: &ListenerSettings) -> Option<FilterChain> {
    let clients = limits::refused_tcp_clients(settings);
    if clients.is_empty() {
        return None;
    }
    let filter_chain_match = chain_match(settings, &clients);
    Some(message!(FilterChain { name: REFUSED_CHAIN.to_owned(), filter_chain_match }))
}

/// A listener without TLS on another `port` of the frontend's address. Its routes have the same `name`.
fn plain_listener(
    frontend: &Frontend<'_>,
    name: &str,
    port: u16,
    settings: &ListenerSettings,
) -> Result<Listener, TranslateError> {
    let mut manager = message!(HttpConnectionManager {
        http_protocol_options: http1_options(frontend.is_public),
        ..basic_manager(name, rds(name.to_owned()), settings)
    });
    if frontend.is_public {
        manager.http_filters.insert(0, filters::public_edge());
    }
    let filters = vec![http_filter(&manager)];
    let chain = message!(FilterChain { filters, filter_chain_match: chain_match(settings, &[]) });
    let metadata = limits::extra_port_metadata(frontend);
    Ok(message!(Listener { metadata, ..listener(name, frontend.address, port, settings, vec![chain])? }))
}

/// The listener that a gRPC client asks for when it dials the frontend's name.
pub(crate) fn for_grpc(frontend: &Frontend<'_>) -> Listener {
    let manager = message!(HttpConnectionManager {
        route_specifier: Some(rds(frontend.name.clone())),
        http_filters: vec![filters::http_filter(extensions::ROUTER, any(&Router::default()))]
    });
    let api_listener = Some(message!(ApiListener { api_listener: Some(any(&manager)) }));
    message!(Listener { name: frontend.name.clone(), api_listener })
}

/// A text that changes whenever a region becomes forbidden for `class`, or `None` if it is permitted anywhere.
fn residency_rule(fleet: &Fleet, class: ClassIx, index: &FleetIndex) -> Option<String> {
    let Permitted::Only(countries) = &fleet.classes[class.at()].permitted else { return None };
    let countries: Vec<&str> = countries.iter().map(Jurisdiction::as_str).collect();
    let forbidden = clusters::forbidden_regions(fleet, class, index);
    Some(format!("{} in [{}], not in [{}]", fleet.class_name(class), countries.join(", "), forbidden.join(", ")))
}

pub(crate) fn listener(
    name: &str,
    host: &str,
    port: u16,
    settings: &ListenerSettings,
    mut chains: Vec<FilterChain>,
) -> Result<Listener, TranslateError> {
    let Some(bind) = ip(host) else {
        return Err(TranslateError::ListenerAddress { listener: name.to_owned(), address: host.to_owned() });
    };
    let mut address = address(&bind.to_string(), port);
    if let Some(Address { address: Some(AddressKind::SocketAddress(socket)), .. }) = &mut address {
        // `::` also accepts IPv4 clients.
        socket.ipv4_compat = bind == Ipv6Addr::UNSPECIFIED;
    }
    for chain in chains.iter_mut().filter(|chain| chain.transport_socket.is_some()) {
        chain.transport_socket_connect_timeout = headers_timeout(settings);
    }
    if let Some(socket) = chains.first().and_then(|chain| chain.transport_socket.as_ref()) {
        // This chain matches another port, so no connection uses it. It names the TLS files directly, so that Envoy
        // rejects the listener if they are unusable; see `crate::tls`.
        let other_port = uint(if port == 1 { 2 } else { 1 });
        chains.push(message!(FilterChain {
            name: secrets::FILE_CHECK.to_owned(),
            filter_chain_match: Some(message!(FilterChainMatch { destination_port: other_port })),
            transport_socket: Some(tls::without_sds(socket))
        }));
    }
    let proxy_protocol = (!settings.proxy_protocol_from.is_empty()).then(|| {
        message!(ListenerFilter {
            name: extensions::PROXY_PROTOCOL.to_owned(),
            config_type: Some(listener_filter::ConfigType::TypedConfig(any(&ProxyProtocol::default())))
        })
    });
    Ok(message!(Listener {
        name: name.to_owned(),
        address,
        filter_chains: chains,
        listener_filters: Vec::from_iter(proxy_protocol),
        // Also the largest body that can be retried after a failed connection. This is Envoy's default, set explicitly.
        per_connection_buffer_limit_bytes: uint(1024 * 1024)
    }))
}

/// Matches the clients in `sources`, or all if it is empty. With the PROXY protocol, the source is the address that the
/// header names, and the direct source is the load balancer.
fn chain_match(settings: &ListenerSettings, sources: &[IpNet]) -> Option<FilterChainMatch> {
    let matched = message!(FilterChainMatch {
        direct_source_prefix_ranges: settings.proxy_protocol_from.iter().map(cidr_range).collect(),
        source_prefix_ranges: sources.iter().map(cidr_range).collect()
    });
    (matched != FilterChainMatch::default()).then_some(matched)
}

fn network_filter(name: &str, config: Any) -> Filter {
    message!(Filter { name: name.to_owned(), config_type: Some(filter::ConfigType::TypedConfig(config)) })
}

pub(crate) fn http_filter(manager: &HttpConnectionManager) -> Filter {
    network_filter(HTTP_CONNECTION_MANAGER, any(manager))
}

pub(crate) fn tcp_filter(proxy: &TcpProxy) -> Filter {
    network_filter("envoy.filters.network.tcp_proxy", any(proxy))
}

/// Forwards a TCP service's connections to its class. TCP has no refusals: a group that may not serve the class does
/// not get the cluster, and Envoy then closes each connection at once.
fn tcp_proxy(fleet: &Fleet, frontend: &Frontend<'_>) -> TcpProxy {
    let class = frontend.classes(fleet).first().map(|class| names::cluster(fleet, *class)).unwrap_or_default();
    let log = |path: &String| access_log::tcp(path, &frontend.name, &class);
    message!(TcpProxy {
        stat_prefix: frontend.name.clone(),
        idle_timeout: millis(frontend.settings.idle_timeout.map_or(3_600_000, |time| time.0)),
        // A connection may pick the same dead host again until that is ejected, which by default takes three failures.
        // Seven attempts therefore get past two dead hosts.
        max_connect_attempts: uint(7),
        access_log: frontend.settings.access_log.iter().map(log).collect(),
        cluster_specifier: Some(ClusterSpecifier::Cluster(class))
    })
}

fn rds(route_config_name: String) -> RouteSpecifier {
    RouteSpecifier::Rds(message!(Rds { config_source: ads(), route_config_name }))
}

fn connection_manager(fleet: &Fleet, frontend: &Frontend<'_>, routes: String) -> HttpConnectionManager {
    let services: Vec<&Service> = frontend.services.iter().map(|service| &fleet.services[service.at()]).collect();
    let mut classes = services.iter().flat_map(|service| &service.classes).map(|class| &fleet.classes[class.at()]);
    let by_certificate = classes.any(|class| matches!(class.matched_by, ClassMatch::ClientCertificate(_)));
    let mut http_filters = filters::chain(&services, frontend.filters);
    if frontend.settings.tls.as_ref().is_some_and(|tls| tls.client_ca_file.is_some()) {
        http_filters.insert(0, client_headers::certificate());
    }
    limits::add_filters(&mut http_filters, fleet, frontend);
    if frontend.is_public {
        // It comes first, because a later filter may answer the request.
        http_filters.insert(0, filters::public_edge());
    }
    // Neither of these answers a request, but both must see the responses of the filters that do.
    http_filters.splice(..0, cors::filter(&services).into_iter().chain(redirect_ports::filter(&services)));
    let mut early_mutations = Vec::from_iter(by_certificate.then(filters::client_names));
    early_mutations.push(crate::tokens::filters_header(&services));
    let mut basic = basic_manager(&frontend.name, rds(routes), &frontend.settings);
    if services.iter().any(|service| service.jwt.is_some()) {
        basic.local_reply_config.get_or_insert_default().mappers.push(token_reply());
    }
    if crate::body_limit::is_used(&services) {
        basic.local_reply_config.get_or_insert_default().mappers.push(too_large_reply());
    }
    message!(HttpConnectionManager {
        http_filters,
        http_protocol_options: http1_options(frontend.is_public),
        early_header_mutation_extensions: early_mutations,
        ..basic
    })
}

/// Without a default host, Envoy refuses an HTTP/1.0 request that has none before it looks for a route.
fn http1_options(has_default_host: bool) -> Option<Http1ProtocolOptions> {
    let default_host = if has_default_host { names::MISSING_HOST } else { "" };
    Some(message!(Http1ProtocolOptions {
        accept_http_10: true,
        default_host_for_http_10: default_host.to_owned(),
        ignore_http_11_upgrade: client_headers::unknown_upgrades()
    }))
}

/// Limits clients that send their headers or their TLS handshake slowly. Bodies and streams are limited by their route.
fn headers_timeout(settings: &ListenerSettings) -> Option<Duration> {
    millis(settings.headers_timeout.map_or(10_000, |time| time.0))
}

pub(crate) fn basic_manager(name: &str, routes: RouteSpecifier, settings: &ListenerSettings) -> HttpConnectionManager {
    let yes = Some(message!(BoolValue { value: true }));
    // Envoy obeys `x-envoy-retry-on` and similar headers from internal clients. Without any range, it counts all private
    // addresses as internal, so name one that no client can have.
    let nobody = message!(CidrRange { address_prefix: "0.0.0.0".to_owned(), prefix_len: uint(32) });
    let idle = settings.idle_timeout.map(|time| message!(HttpProtocolOptions { idle_timeout: millis(time.0) }));
    let mappers = limits::address_reply(settings).into_iter().chain([shed_reply()]).collect();
    message!(HttpConnectionManager {
        codec_type: CodecType::Auto as i32,
        stat_prefix: name.to_owned(),
        route_specifier: Some(routes),
        http_filters: filters::chain(&[], &[]),
        http_protocol_options: http1_options(false),
        common_http_protocol_options: idle,
        server_name: "tidegate".to_owned(),
        use_remote_address: yes,
        internal_address_config: Some(message!(InternalAddressConfig {
            unix_sockets: false,
            cidr_ranges: vec![nobody]
        })),
        generate_request_id: yes,
        preserve_external_request_id: true,
        normalize_path: Some(message!(BoolValue { value: !settings.keeps_paths })),
        // `eu.example.org.` is `eu.example.org`, and must select the same class.
        strip_trailing_host_dot: true,
        request_headers_timeout: headers_timeout(settings),
        max_request_headers_kb: settings.max_header_kib.and_then(uint),
        access_log: settings.access_log.iter().map(|path| access_log::http(path, name)).collect(),
        local_reply_config: Some(message!(LocalReplyConfig { mappers }))
    })
}

/// Adds the reason to a refusal of the token filter, and replaces its `WWW-Authenticate`. That quotes the request's URL,
/// which may hold the token.
fn token_reply() -> ResponseMapper {
    message!(ResponseMapper {
        filter: Some(limits::details_start_with("jwt_authn_access_denied")),
        headers_to_add: Refusal::Token.headers()
    })
}

/// Adds the reason to a refusal of the buffer filter.
fn too_large_reply() -> ResponseMapper {
    message!(ResponseMapper {
        filter: Some(limits::details_start_with("request_payload_too_large")),
        headers_to_add: vec![crate::values::header(tidegate_proto::refusal::HEADER, crate::body_limit::TOO_LARGE)]
    })
}

/// Adds `retry-after` and the reason to the bare 503 that Envoy returns for a request dropped by `drop_overloads`.
fn shed_reply() -> ResponseMapper {
    // `DO` is Envoy's response flag for such a drop.
    let flags = message!(ResponseFlagFilter { flags: vec!["DO".to_owned()] });
    message!(ResponseMapper {
        filter: Some(message!(AccessLogFilter { filter_specifier: Some(FilterSpecifier::ResponseFlagFilter(flags)) })),
        headers_to_add: Refusal::Shed.headers()
    })
}
