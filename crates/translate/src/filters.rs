//! Envoy's HTTP filters and other extensions: the router, token verification, body limits and the reuse of connections.

use crate::body_limit;
use crate::tokens::{self, TokenKeys};
use crate::values::{any, string_matcher, uint};
use envoy_types::pb::envoy::config::common::mutation_rules::v3::{
    HeaderMutation, header_mutation, header_mutation::RemoveOnMatch,
};
use envoy_types::pb::envoy::config::core::v3::TypedExtensionConfig;
use envoy_types::pb::envoy::extensions::filters::http::buffer::v3::Buffer;
use envoy_types::pb::envoy::extensions::filters::http::header_mutation::v3::{
    HeaderMutation as HeaderMutationFilter, Mutations,
};
use envoy_types::pb::envoy::extensions::filters::http::jwt_authn::v3::{
    PerRouteConfig, per_route_config::RequirementSpecifier,
};
use envoy_types::pb::envoy::extensions::filters::http::router::v3::Router;
use envoy_types::pb::envoy::extensions::filters::http::upstream_codec::v3::UpstreamCodec;
use envoy_types::pb::envoy::extensions::filters::network::http_connection_manager::v3::{HttpFilter, http_filter};
use envoy_types::pb::envoy::r#type::matcher::v3::string_matcher::MatchPattern;
use envoy_types::pb::google::protobuf::Any;
use serde_json::json;
use tidegate_domain::{EnvoyFilter, Service};
use tidegate_proto::extensions::{BUFFER, CLIENT_NAMES, EARLY_MUTATION_TYPE, JWT, PRIVATE_CONNECTIONS, ROUTER};
use tidegate_proto::request::{
    CLIENT_NAMES_HEADER, CONNECTION_SCHEMES, RECYCLING_ROUTE_PREFIX, RESERVED_HEADER_PREFIXES,
};
use tidegate_xds::message;
use tidegate_xds::typed_struct;

pub(crate) fn http_filter(name: &str, config: Any) -> HttpFilter {
    message!(HttpFilter { name: name.to_owned(), config_type: Some(http_filter::ConfigType::TypedConfig(config)) })
}

/// The filters of a listener that serves `services`. The user's own come first, and the router last.
pub(crate) fn chain(services: &[&Service], own: &[EnvoyFilter]) -> Vec<HttpFilter> {
    let raw = |filter: &EnvoyFilter| {
        // The `config` crate serialised this JSON itself, so parsing cannot fail.
        let config = serde_json::from_str(&filter.config).unwrap_or_default();
        http_filter(&filter.name, typed_struct::encode(&filter.type_url, &config))
    };
    let mut filters: Vec<HttpFilter> = own.iter().map(raw).collect();
    filters.extend(tokens::names_script(services).map(built_in_script));
    filters.extend(jwt(services));
    if body_limit::is_used(services) {
        // The filter buffers whole bodies, which only routes with a limit need. So it is off by default, and each of
        // those turns it on with its own limit.
        let buffer = http_filter(BUFFER, any(&message!(Buffer { max_request_bytes: uint(1) })));
        filters.push(message!(HttpFilter { disabled: true, ..buffer }));
        filters.push(built_in_script(&body_limit::script()));
    }
    filters.push(private_connections());
    filters.push(http_filter(ROUTER, any(&router())));
    filters
}

/// Gives the requests that use NTLM or Negotiate a connection pool for each client. A backend takes every later request
/// on such a connection for the user who signed in.
///
/// Envoy keeps a pool for each value of a hashable object that is shared with the upstream connection. The value has the
/// client's address too, because a gateway sends many clients' requests on one connection.
fn private_connections() -> HttpFilter {
    const SENT: &str = "request.headers['authorization']";
    let schemes = CONNECTION_SCHEMES.join("|");
    let signs_in = format!(r"'authorization' in request.headers && {SENT}.matches(r'(?i)(^|,)[ \t]*({schemes})[ \t]')");
    let if_signing_in = |value: &str| format!("%CEL({signs_in} ? {value} : '')%");
    // Envoy's CEL cannot join strings, and it would hash two objects in either order.
    let address_and_space = if_signing_in(r"re.extract(source.address, '(.+)', r'\1 ')");
    let client = address_and_space + &if_signing_in("connection.id");
    let object = json!({
        "object_key": "tidegate.signed_in_client",
        "factory_key": "envoy.hashable_string",
        "format_string": { "text_format_source": { "inline_string": client } },
        "skip_if_empty": true,
        "shared_with_upstream": "ONCE",
    });
    let type_url = "type.googleapis.com/envoy.extensions.filters.http.set_filter_state.v3.Config";
    http_filter(PRIVATE_CONNECTIONS, typed_struct::encode(type_url, &json!({ "on_request_headers": [object] })))
}

/// Ends the client's connection after a request on a route that is marked for it: with `Connection: close` on HTTP/1,
/// and with GOAWAY on HTTP/2. No route setting does that, and Envoy removes a `Connection` header that a route adds.
///
/// Released versions of `edge-proxy` would reject a route that enables a filter, so it runs for every request and reads
/// the mark from the route's name.
///
/// It also reports the results of the edge's checks of backends.
pub(crate) fn public_edge() -> HttpFilter {
    let script = include_str!("public_edge.lua")
        .replace("RECYCLING_ROUTE_PREFIX", RECYCLING_ROUTE_PREFIX)
        .replace("ADS_CLUSTER", crate::names::ADS_CLUSTER)
        .replace("ISOLATED", tidegate_proto::backend_check::ISOLATED);
    built_in_script(&script)
}

/// A Lua filter for behaviour that `edge-proxy` has built in. Envoy selects a filter by its type and ignores its name.
/// Released versions of `edge-proxy` reject a filter with an unknown name, so this one has the router's.
pub(crate) fn built_in_script(script: &str) -> HttpFilter {
    let config = json!({ "default_source_code": { "inline_string": script } });
    http_filter(ROUTER, typed_struct::encode("type.googleapis.com/envoy.extensions.filters.http.lua.v3.Lua", &config))
}

/// A router that removes reserved headers. It does so after routing, because one of them may be a class header.
fn router() -> Router {
    let remove = |prefix: &str| {
        let key_matcher = Some(string_matcher(MatchPattern::Prefix(prefix.to_owned()), false));
        message!(HeaderMutation {
            action: Some(header_mutation::Action::RemoveOnMatch(message!(RemoveOnMatch { key_matcher })))
        })
    };
    let mutations = message!(Mutations { request_mutations: RESERVED_HEADER_PREFIXES.map(remove).to_vec() });
    let removal = message!(HeaderMutationFilter { mutations: Some(mutations) });
    let upstream_http_filters = vec![
        http_filter("envoy.filters.http.header_mutation", any(&removal)),
        http_filter("envoy.filters.http.upstream_codec", any(&message!(UpstreamCodec {}))),
    ];
    message!(Router { upstream_http_filters })
}

/// Verifies the tokens that a request has, if any.
fn jwt(services: &[&Service]) -> Option<HttpFilter> {
    if let Some(discovered) = crate::token_discovery::filter(services) {
        return Some(discovered);
    }
    let config = tokens::config(services, &TokenKeys::default())?;
    Some(http_filter(JWT, config))
}

/// The entry of a virtual host's `typed_per_filter_config` that applies the token verification of `service`.
pub(crate) fn token_requirement(service: &Service) -> Option<(String, Any)> {
    let requirement_specifier = Some(RequirementSpecifier::RequirementName(service.name.to_string()));
    service.jwt.is_some().then(|| (JWT.to_owned(), any(&message!(PerRouteConfig { requirement_specifier }))))
}

/// Puts the names of the client's certificate into a header before routing, so that routes can match them. It replaces
/// whatever the client sent in that header, or a client could claim any name.
pub(crate) fn client_names() -> TypedExtensionConfig {
    let header =
        json!({ "key": CLIENT_NAMES_HEADER, "value": ",%DOWNSTREAM_PEER_URI_SAN%,%DOWNSTREAM_PEER_DNS_SAN%," });
    early_mutation(&[json!({ "append": { "header": header, "append_action": "OVERWRITE_IF_EXISTS_OR_ADD" } })])
}

/// Changes a request's headers before Envoy adds its own and picks a route. Released versions of `edge-proxy` accept
/// only one name for this extension, so every mutation has that name.
pub(crate) fn early_mutation(mutations: &[serde_json::Value]) -> TypedExtensionConfig {
    let config = typed_struct::encode(EARLY_MUTATION_TYPE, &json!({ "mutations": mutations }));
    message!(TypedExtensionConfig { name: CLIENT_NAMES.to_owned(), typed_config: Some(config) })
}
