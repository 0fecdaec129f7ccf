//! One Envoy listener and HTTP connection manager per fleet listener, with routes by RDS. Listeners depend only on the
//! fleet, so a plan never drains their connections.
//!
//! A change to a class's residency rules changes its listener on purpose: Envoy ends open streams only when it drains.

use crate::routes::Refusal;
use crate::values::{address, ads, any, ip, list, millis, string_matcher, tidegate, uint};
use crate::{TranslateError, clusters, names};
use envoy_types::pb::envoy::config::accesslog::v3::{
    AccessLogFilter, ResponseFlagFilter, access_log_filter::FilterSpecifier,
};
use envoy_types::pb::envoy::config::common::mutation_rules::v3::{
    HeaderMutation, header_mutation, header_mutation::RemoveOnMatch,
};
use envoy_types::pb::envoy::config::core::v3::{
    Address, CidrRange, Http1ProtocolOptions, address::Address as AddressKind,
};
use envoy_types::pb::envoy::config::listener::v3::{Filter, FilterChain, Listener, filter};
use envoy_types::pb::envoy::extensions::filters::http::header_mutation::v3::{
    HeaderMutation as HeaderMutationFilter, Mutations,
};
use envoy_types::pb::envoy::extensions::filters::http::router::v3::Router;
use envoy_types::pb::envoy::extensions::filters::http::upstream_codec::v3::UpstreamCodec;
use envoy_types::pb::envoy::extensions::filters::network::http_connection_manager::v3::{
    HttpConnectionManager, HttpFilter, LocalReplyConfig, Rds, ResponseMapper,
    http_connection_manager::{CodecType, InternalAddressConfig, RouteSpecifier},
    http_filter,
};
use envoy_types::pb::envoy::r#type::matcher::v3::string_matcher::MatchPattern;
use envoy_types::pb::google::protobuf::BoolValue;
use std::collections::BTreeMap;
use std::net::Ipv6Addr;
use tidegate_domain::{ClassIx, Fleet, Jurisdiction, Permitted};
use tidegate_proto::{metadata, request::RESERVED_HEADER_PREFIXES};

/// The filter that [`crate::bootstrap`] looks for when it puts routes in place of RDS.
pub(crate) const HTTP_CONNECTION_MANAGER: &str = "envoy.filters.network.http_connection_manager";

/// One per listener, by name.
pub(crate) fn all(fleet: &Fleet) -> Result<Vec<(String, Listener)>, TranslateError> {
    let hosts = clusters::endpoint_counts(fleet);
    let mut by_name = BTreeMap::new();
    for service in &fleet.services {
        let (_, rules) = by_name.entry(names::listener(&service.listener)).or_insert((&service.listener, Vec::new()));
        rules.extend(service.classes.iter().filter_map(|class| residency_rule(fleet, *class, &hosts)));
    }
    by_name.into_iter().map(|(name, (spec, rules))| Ok((name, listener(spec, rules)?))).collect()
}

/// A text that changes whenever a region becomes forbidden for `class`, or `None` if it is permitted anywhere.
fn residency_rule(fleet: &Fleet, class: ClassIx, hosts: &clusters::EndpointCounts) -> Option<String> {
    let Permitted::Only(countries) = &fleet.classes[class.at()].permitted else { return None };
    let countries: Vec<&str> = countries.iter().map(Jurisdiction::as_str).collect();
    let forbidden = clusters::forbidden_regions(fleet, class, hosts);
    Some(format!("{} in [{}], not in [{}]", fleet.class_name(class), countries.join(", "), forbidden.join(", ")))
}

fn listener(spec: &tidegate_domain::Listener, residency_rules: Vec<String>) -> Result<Listener, TranslateError> {
    let Some(bind) = ip(&spec.address) else {
        return Err(TranslateError::ListenerAddress { listener: spec.name.to_string(), address: spec.address.clone() });
    };
    let mut address = address(&bind.to_string(), spec.port);
    if let Some(Address { address: Some(AddressKind::SocketAddress(socket)) }) = &mut address {
        // `::` also accepts IPv4 clients.
        socket.ipv4_compat = bind == Ipv6Addr::UNSPECIFIED;
    }
    let filter = Filter {
        name: HTTP_CONNECTION_MANAGER.to_owned(),
        config_type: Some(filter::ConfigType::TypedConfig(any(&connection_manager(spec)))),
    };
    let metadata = tidegate([(metadata::RESIDENCY, list(residency_rules))]);
    Ok(Listener {
        name: names::listener(spec),
        address,
        filter_chains: vec![FilterChain { filters: vec![filter], metadata, ..FilterChain::default() }],
        // Also the largest body that can be retried after a failed connection. This is Envoy's default, set explicitly.
        per_connection_buffer_limit_bytes: uint(1024 * 1024),
        ..Listener::default()
    })
}

fn connection_manager(spec: &tidegate_domain::Listener) -> HttpConnectionManager {
    let yes = Some(BoolValue { value: true });
    let rds = Rds { config_source: ads(), route_config_name: names::listener(spec) };
    // Envoy obeys `x-envoy-retry-on` and similar headers from internal clients. Without any range, it counts all private
    // addresses as internal, so name one that no client can have.
    let nobody = CidrRange { address_prefix: "0.0.0.0".to_owned(), prefix_len: uint(32) };
    HttpConnectionManager {
        codec_type: CodecType::Auto as i32,
        stat_prefix: names::listener(spec),
        route_specifier: Some(RouteSpecifier::Rds(rds)),
        http_filters: vec![http_filter("router", &router())],
        http_protocol_options: Some(Http1ProtocolOptions { accept_http_10: true, ..Http1ProtocolOptions::default() }),
        server_name: "tidegate".to_owned(),
        use_remote_address: yes,
        internal_address_config: Some(InternalAddressConfig { unix_sockets: false, cidr_ranges: vec![nobody] }),
        generate_request_id: yes,
        preserve_external_request_id: true,
        normalize_path: yes,
        // `eu.example.org.` is `eu.example.org`, and must select the same class.
        strip_trailing_host_dot: true,
        // Limits clients that send their headers slowly. Bodies and streams are limited by their route.
        request_headers_timeout: millis(10_000),
        local_reply_config: Some(LocalReplyConfig { mappers: vec![shed_reply()], ..LocalReplyConfig::default() }),
        ..HttpConnectionManager::default()
    }
}

/// A router that removes reserved headers. It does so after routing, because one of them may be a class header.
fn router() -> Router {
    let remove = |prefix: &str| {
        let key_matcher = Some(string_matcher(MatchPattern::Prefix(prefix.to_owned()), false));
        HeaderMutation { action: Some(header_mutation::Action::RemoveOnMatch(RemoveOnMatch { key_matcher })) }
    };
    let mutations =
        Mutations { request_mutations: RESERVED_HEADER_PREFIXES.map(remove).to_vec(), ..Mutations::default() };
    let removal = HeaderMutationFilter { mutations: Some(mutations), ..HeaderMutationFilter::default() };
    let filters = vec![http_filter("header_mutation", &removal), http_filter("upstream_codec", &UpstreamCodec {})];
    Router { upstream_http_filters: filters, ..Router::default() }
}

fn http_filter(name: &str, config: &impl prost::Name) -> HttpFilter {
    HttpFilter {
        name: format!("envoy.filters.http.{name}"),
        config_type: Some(http_filter::ConfigType::TypedConfig(any(config))),
        ..HttpFilter::default()
    }
}

/// Adds `retry-after` and the reason to the bare 503 that Envoy returns for a request dropped by `drop_overloads`.
fn shed_reply() -> ResponseMapper {
    let flags = ResponseFlagFilter { flags: vec!["DO".to_owned()] };
    ResponseMapper {
        filter: Some(AccessLogFilter { filter_specifier: Some(FilterSpecifier::ResponseFlagFilter(flags)) }),
        headers_to_add: Refusal::Shed.headers(),
        ..ResponseMapper::default()
    }
}
