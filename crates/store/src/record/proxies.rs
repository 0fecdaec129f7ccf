//! Encodes the parts of the fleet that configure proxies: listeners, routes, upstream settings and sidecars.

use crate::record::codec::{mirror, unset_if_default};
use tidegate_domain::{
    AddressLists, Affinity, ClientLimits, Cors, EnvoyFilter, Header, HeaderEdits, JwtProvider, KeyPairFiles, Listener,
    ListenerSettings, ListenerTls, QueryParam, RateLimit, Redirect, RemoteKeys, RetryStatuses, Route, RouteOptions,
    Sidecar, SidecarInbound, SidecarOutbound, TokenLocations, TrustedHops, UpstreamSettings, UpstreamTls, UrlChange,
    WeightedBackend,
};
use tidegate_proto::record as w;

mirror! {
    Listener => w::Listener { name, address, port, settings }
    ListenerSettings => w::ListenerSettings { tcp, tls, trusted_hops, proxy_protocol_from, access_log, max_header_kib,
        headers_timeout as headers_timeout_ms, idle_timeout as idle_timeout_ms, health_port, client_limits, addresses,
        clients_set_class, keeps_paths }
    ClientLimits => w::ClientLimits { requests, connections, ipv6_prefix }
    RateLimit => w::RateLimit { per_second, burst }
    AddressLists => w::AddressLists { allow, deny }
    ListenerTls => w::ListenerTls { certificates, client_ca_file, client_certificate_optional, redirect_port }
    TrustedHops => w::TrustedHops { ranges, is_chained }
    KeyPairFiles => w::KeyPairFiles { certificate_file, key_file }
    Route => w::Route { prefix, timeout as timeout_ms, per_try_timeout as per_try_timeout_ms, retries, options }
    RouteOptions => w::RouteOptions { exact, methods, headers, rewrite, redirect, max_body_bytes, backend,
        weighted_backends, query_params, idle_timeout as idle_timeout_ms, cors, retry_statuses, retry_buffer_bytes,
        response_headers_timeout as response_headers_timeout_ms; request_headers, response_headers }
    RetryStatuses => w::RetryStatuses { codes }
    WeightedBackend => w::WeightedBackend { service, weight }
    QueryParam => w::HeaderMatch { name, value }
    Cors => w::Cors { allow_origins, allow_methods, allow_headers, expose_headers, allow_credentials, max_age_seconds }
    Header => w::HeaderMatch { name, value }
    HeaderEdits => w::HeaderEdits { remove, set, add }
    UrlChange => w::UrlChange { hostname, prefix, path }
    Redirect => w::Redirect { scheme, port, status; url }
    JwtProvider => w::JwtProvider { issuer, audiences, jwks, cookie, remote_keys, from }
    RemoteKeys => w::RemoteKeys { jwks_uri, ca_file, refresh_interval as refresh_interval_ms }
    TokenLocations => w::TokenLocations { cookie, query_param, allowed_origins }
    UpstreamSettings => w::UpstreamSettings { protocol, idle_timeout as idle_timeout_ms, tls, affinity,
        connect_timeout as connect_timeout_ms, max_requests, max_streams, eject_after, ejects_for_any_5xx,
        ejection_time as ejection_time_ms }
    UpstreamTls => w::UpstreamTls { disabled, ca_file, hostname, subject_alt_names, client_certificate }
    Affinity => w::Affinity { name, cookie_lifetime as cookie_lifetime_ms }
    Sidecar => w::Sidecar { name, identity, outbound, inbound, access_log }
    SidecarOutbound => w::SidecarOutbound { service, port, class, filters }
    SidecarInbound => w::SidecarInbound { service, address, port, application_port, ca_file, allowed_identities,
        filters }
    EnvoyFilter => w::EnvoyFilter { name, type_url, config }
}

unset_if_default!(ListenerSettings, RouteOptions, TokenLocations, UpstreamSettings);
