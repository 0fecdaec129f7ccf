//! One Envoy listener and HTTP connection manager per fleet listener, with routes by RDS. Listeners depend only on the
//! fleet, so a plan never drains their connections.
//!
//! Addresses must be IPs. Clients' `x-envoy-*` headers are stripped, because they could widen the retry policy.

use crate::routes::Refusal;
use crate::values::{address, ads, any, ip, millis, uint};
use crate::{TranslateError, names};
use envoy_types::pb::envoy::config::accesslog::v3::{
    AccessLogFilter, ResponseFlagFilter, access_log_filter::FilterSpecifier,
};
use envoy_types::pb::envoy::config::listener::v3::{Filter, FilterChain, Listener, filter};
use envoy_types::pb::envoy::extensions::filters::http::router::v3::Router;
use envoy_types::pb::envoy::extensions::filters::network::http_connection_manager::v3::{
    HttpConnectionManager, HttpFilter, LocalReplyConfig, Rds, ResponseMapper,
    http_connection_manager::{CodecType, InternalAddressConfig, RouteSpecifier},
    http_filter,
};
use envoy_types::pb::google::protobuf::BoolValue;
use std::collections::BTreeMap;
use tidegate_domain::Fleet;

/// The filter that [`crate::bootstrap`] looks for when it puts routes in place of RDS.
pub(crate) const HTTP_CONNECTION_MANAGER: &str = "envoy.filters.network.http_connection_manager";

/// One per listener, by name.
pub(crate) fn all(fleet: &Fleet) -> Result<Vec<(String, Listener)>, TranslateError> {
    let mut by_name = BTreeMap::new();
    for service in &fleet.services {
        by_name.entry(names::listener(&service.listener)).or_insert(&service.listener);
    }
    by_name.into_iter().map(|(name, settings)| Ok((name, listener(settings)?))).collect()
}

fn listener(settings: &tidegate_domain::Listener) -> Result<Listener, TranslateError> {
    let Some(bind) = ip(&settings.address) else {
        let (listener, address) = (settings.name.to_string(), settings.address.clone());
        return Err(TranslateError::ListenerAddress { listener, address });
    };
    let filter = Filter {
        name: HTTP_CONNECTION_MANAGER.to_owned(),
        config_type: Some(filter::ConfigType::TypedConfig(any(&connection_manager(settings)))),
    };
    Ok(Listener {
        name: names::listener(settings),
        address: address(&bind.to_string(), settings.port),
        filter_chains: vec![FilterChain { filters: vec![filter], ..FilterChain::default() }],
        // Also the largest body that can be retried after a failed connection. This is Envoy's default, set explicitly.
        per_connection_buffer_limit_bytes: uint(1024 * 1024),
        ..Listener::default()
    })
}

fn connection_manager(settings: &tidegate_domain::Listener) -> HttpConnectionManager {
    let enabled = Some(BoolValue { value: true });
    let router = HttpFilter {
        name: "envoy.filters.http.router".to_owned(),
        config_type: Some(http_filter::ConfigType::TypedConfig(any(&Router::default()))),
        ..HttpFilter::default()
    };
    let rds = Rds { config_source: ads(), route_config_name: names::listener(settings) };
    HttpConnectionManager {
        codec_type: CodecType::Auto as i32,
        stat_prefix: names::listener(settings),
        route_specifier: Some(RouteSpecifier::Rds(rds)),
        http_filters: vec![router],
        server_name: "tidegate".to_owned(),
        use_remote_address: enabled,
        // No address counts as internal, so `x-envoy-retry-on` and similar headers are stripped from all clients.
        internal_address_config: Some(InternalAddressConfig::default()),
        generate_request_id: enabled,
        normalize_path: enabled,
        // Limits clients that send their headers slowly. Bodies and streams are bounded by their route's timeout.
        request_headers_timeout: millis(10_000),
        local_reply_config: Some(LocalReplyConfig { mappers: vec![shed_reply()], ..LocalReplyConfig::default() }),
        ..HttpConnectionManager::default()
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
