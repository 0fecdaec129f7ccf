//! CORS policies: the proxy answers a route's preflights, and adds the CORS headers to its other responses.
//!
//! Envoy's own CORS filter needs a route that forwards. But a preflight has no token or class header, so it often
//! matches a refusal, and a page must be able to read refusals too. So the policy is found without the class: each
//! virtual host has a table of its service's routes, which the script `cors.lua` and `edge-proxy` both evaluate.
//!
//! A preflight from an origin that is not allowed gets 200 without CORS headers. A preflight gets the policy of the
//! route that the announced request would take: its method counts instead of `OPTIONS`, and a header of the route
//! matches if the preflight names it. On routes without a policy, preflights are ordinary requests. Every other
//! response gets `Vary: Origin`, and the CORS headers if the origin is allowed. That includes redirects and refusals
//! such as 401.

use crate::selection::Conditions;
use crate::values::any;
use crate::{actions, filters};
use envoy_types::pb::envoy::config::route::v3::{
    DirectResponseAction, Route, RouteMatch, VirtualHost, route::Action, route_match::PathSpecifier,
};
use envoy_types::pb::envoy::extensions::filters::http::jwt_authn::v3::{
    PerRouteConfig, per_route_config::RequirementSpecifier,
};
use envoy_types::pb::envoy::extensions::filters::network::http_connection_manager::v3::HttpFilter;
use envoy_types::pb::envoy::r#type::matcher::v3::{
    MetadataMatcher, ValueMatcher,
    metadata_matcher::{PathSegment, path_segment::Segment},
    value_matcher::MatchPattern,
};
use serde_json::{Value, json};
use tidegate_domain::{Cors, Route as FleetRoute, Service};
use tidegate_proto::extensions::{CORS, CORS_TABLE_TYPE, JWT};
use tidegate_proto::request::PREFLIGHT_ROUTE;
use tidegate_xds::message;
use tidegate_xds::typed_struct;

fn has_policy(service: &Service) -> bool {
    service.routes.iter().any(|route| route.options.cors.is_some())
}

/// The filter of a listener that serves `services`. It must come before every filter that can refuse a request.
pub(crate) fn filter(services: &[&Service]) -> Option<HttpFilter> {
    if !services.iter().any(|service| has_policy(service)) {
        return None;
    }
    let script = filters::built_in_script(include_str!("cors.lua"));
    // Only the virtual hosts that have a table turn it on.
    Some(message!(HttpFilter { name: CORS.to_owned(), disabled: true, ..script }))
}

/// Adds the policies of `service` to one of its virtual hosts.
pub(crate) fn add_policies(host: &mut VirtualHost, service: &Service) {
    if !has_policy(service) {
        return;
    }
    // Routes without a policy are listed too, because they can hide a later one that has one.
    let rules: Vec<Value> = service.routes.iter().map(rule).collect();
    let table = typed_struct::encode(CORS_TABLE_TYPE, &json!({ "filter_context": { "rules": rules } }));
    host.typed_per_filter_config.insert(CORS.to_owned(), table);
    host.routes.insert(0, preflight_route(service));
}

fn rule(route: &FleetRoute) -> Value {
    let mut paths = Vec::new();
    let mut prefixes = Vec::new();
    for path in actions::matches(route, &Conditions::default()) {
        match path.matched.path_specifier {
            Some(PathSpecifier::Path(path)) => paths.push(path),
            Some(PathSpecifier::Prefix(prefix)) => prefixes.push(prefix),
            _ => {}
        }
    }
    let options = &route.options;
    let pair = |name: &str, value: &str| json!({ "name": name, "value": value });
    let headers: Vec<Value> = options.headers.iter().map(|header| pair(&header.name, &header.value)).collect();
    let query: Vec<Value> = options.query_params.iter().map(|param| pair(&param.name, &param.value)).collect();
    let mut rule =
        json!({ "paths": paths, "prefixes": prefixes, "methods": options.methods, "headers": headers, "query": query });
    if let Some(cors) = &options.cors {
        rule["policy"] = policy(cors);
    }
    rule
}

fn policy(cors: &Cors) -> Value {
    json!({
        "origins": cors.allow_origins,
        "methods": cors.allow_methods.join(", "),
        "headers": cors.allow_headers.join(", "),
        "expose": cors.expose_headers.join(", "),
        "credentials": cors.allow_credentials,
        "max_age": cors.max_age_seconds.to_string(),
    })
}

/// Answers the requests that the script has marked as preflights. The script does not answer them itself, because the
/// limits for clients must still apply.
fn preflight_route(service: &Service) -> Route {
    let is_marked = message!(MetadataMatcher {
        filter: CORS.to_owned(),
        path: vec![message!(PathSegment { segment: Some(Segment::Key("preflight".to_owned())) })],
        value: Some(message!(ValueMatcher { match_pattern: Some(MatchPattern::BoolMatch(true)) })),
        invert: false,
    });
    let matched = message!(RouteMatch {
        path_specifier: Some(PathSpecifier::Prefix("/".to_owned())),
        dynamic_metadata: vec![is_marked]
    });
    let mut route = message!(Route {
        name: PREFLIGHT_ROUTE.to_owned(),
        r#match: Some(matched),
        action: Some(Action::DirectResponse(message!(DirectResponseAction { status: 200 })))
    });
    if service.jwt.is_some() {
        // A preflight repeats the query, which may hold an expired token. The page can read only a 401 that comes later.
        let unverified = message!(PerRouteConfig { requirement_specifier: Some(RequirementSpecifier::Disabled(true)) });
        route.typed_per_filter_config.insert(JWT.to_owned(), any(&unverified));
    }
    route
}
