//! Writes a service's client limits, its tokens, and its routes' backends, query matches, idle timeouts and CORS.

use super::time;
use serde_json::{Value, json};
use tidegate_domain::{IpNet, JwtProvider, ListenerSettings, QueryParam, RateLimit, RouteOptions, WeightedBackend};

pub(super) fn rate(limit: RateLimit) -> Value {
    json!({"perSecond": limit.per_second, "burst": limit.burst})
}

pub(super) fn set_client_limits(listener: &mut Value, settings: &ListenerSettings) {
    if let Some(limits) = &settings.client_limits {
        listener["clientLimits"] = json!({
            "requests": limits.requests.map(rate),
            "connections": limits.connections,
            "ipv6Prefix": limits.ipv6_prefix,
        });
    }
    if let Some(lists) = &settings.addresses {
        let texts = |ranges: &[IpNet]| ranges.iter().map(ToString::to_string).collect::<Value>();
        listener["addresses"]["deny"] = texts(&lists.deny);
        if !lists.allow.is_empty() {
            listener["addresses"]["allow"] = texts(&lists.allow);
        }
    }
}

pub(super) fn jwt(provider: &JwtProvider) -> Value {
    let mut spec = json!({
        "issuer": provider.issuer,
        "audiences": provider.audiences,
        "cookie": provider.cookie,
        "from": {"cookie": provider.from.cookie, "queryParam": provider.from.query_param},
        "allowedOrigins": provider.from.allowed_origins,
    });
    match &provider.remote_keys {
        Some(remote) => {
            spec["jwksUri"] = json!(remote.jwks_uri);
            spec["discovery"] = json!(remote.jwks_uri.is_none());
            spec["caFile"] = json!(remote.ca_file);
            spec["refreshInterval"] = json!(time(remote.refresh_interval));
        }
        None => spec["jwks"] = json!(provider.jwks),
    }
    spec
}

pub(super) fn set_route_options(route: &mut Value, options: &RouteOptions) {
    if let Some(backend) = &options.backend {
        route["backendRef"] = json!({"name": backend.as_str()});
    }
    if !options.weighted_backends.is_empty() {
        let backend = |backend: &WeightedBackend| json!({"name": backend.service.as_str(), "weight": backend.weight});
        route["backendRefs"] = options.weighted_backends.iter().map(backend).collect();
    }
    if !options.query_params.is_empty() {
        let param = |param: &QueryParam| json!({"name": param.name, "value": param.value});
        route["queryParams"] = options.query_params.iter().map(param).collect();
    }
    if let Some(timeout) = options.idle_timeout {
        route["idleTimeout"] = json!(time(timeout));
    }
    if let Some(cors) = &options.cors {
        route["cors"] = json!({
            "allowOrigins": cors.allow_origins,
            "allowMethods": cors.allow_methods,
            "allowHeaders": cors.allow_headers,
            "exposeHeaders": cors.expose_headers,
            "allowCredentials": cors.allow_credentials,
            "maxAge": cors.max_age_seconds,
        });
    }
}
