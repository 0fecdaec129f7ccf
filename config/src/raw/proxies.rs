//! The keys that configure proxies: listeners, routes, connections to endpoints and sidecars.

use super::{AddressListsSpec, At, ClientLimitsSpec, DurationText, HeaderSpec, SizeText, TimeoutText};
use schemars::JsonSchema;
use serde::Deserialize;

/// The address on which edges listen. Services that name the same listener share it, and must give it the same settings
/// apart from their certificates.
#[derive(Debug, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields, rename_all = "camelCase")]
pub(crate) struct ListenerSpec {
    /// Name of the listener.
    pub(crate) name: At<String>,
    /// IP address.
    pub(crate) address: At<String>,
    /// TCP port.
    pub(crate) port: At<u16>,
    /// Defaults to `HTTPS` if `tls` is set, and to `HTTP` otherwise.
    pub(crate) protocol: Option<At<ListenerProtocolSpec>>,
    /// Terminates TLS.
    pub(crate) tls: Option<At<ListenerTlsSpec>>,
    /// Addresses of the gateways in front of the proxies, in CIDR notation. Only they may send forwarding headers, such
    /// as `X-Forwarded-Proto`, and class headers. Defaults to none.
    pub(crate) trusted_hops: Option<Vec<At<String>>>,
    /// Lets every client send a class header, and not only the `trustedHops`. Defaults to `true` if `trustedHops` is
    /// omitted and the listener's header classes have `clientCanSet: true`, and to `false` otherwise.
    pub(crate) clients_set_class: Option<At<bool>>,
    /// With `false`, paths reach the endpoints as they were sent, which signed requests such as those of S3 need. No
    /// route or class may then depend on the path. Defaults to `true`: `.` and `..` are resolved, and needless escapes
    /// decoded.
    pub(crate) normalize_path: Option<At<bool>>,
    /// Requests pass several `trustedHops` in a row, such as a CDN and a load balancer. The client is then the last entry of
    /// `X-Forwarded-For` that is no trusted hop. Defaults to `false`: the client is the last entry.
    pub(crate) chained_hops: Option<At<bool>>,
    /// Requires a PROXY protocol header (version 1 or 2) on every connection.
    pub(crate) proxy_protocol: Option<ProxyProtocolSpec>,
    /// Absolute path of a file on each proxy, such as `/dev/stdout`, that gets one line of JSON per request.
    pub(crate) access_log: Option<At<String>>,
    /// Largest request line and headers, from 1 KB to 1 MB. Defaults to 60 KB.
    pub(crate) max_header_size: Option<At<SizeText>>,
    /// Time allowed from the first byte of a request to the end of its headers. Defaults to 10s.
    pub(crate) headers_timeout: Option<At<DurationText>>,
    /// How long a client's connection may stay unused. Defaults to 1h.
    pub(crate) idle_timeout: Option<At<DurationText>>,
    /// A port on which edges answer only the health URLs, in plain HTTP. Probers and DNS providers need it if the
    /// listener relays TCP, or requires a client certificate or the PROXY protocol.
    pub(crate) health_port: Option<At<u16>>,
    /// Limits for each client address, on each proxy.
    pub(crate) client_limits: Option<At<ClientLimitsSpec>>,
    /// The client addresses that may use the listener.
    pub(crate) addresses: Option<AddressListsSpec>,
}

/// What a listener's clients speak.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Deserialize, JsonSchema)]
#[serde(rename_all = "UPPERCASE")]
pub(crate) enum ListenerProtocolSpec {
    /// HTTP/1 and HTTP/2 in plain text.
    #[serde(alias = "http")]
    Http,
    /// HTTP/1 and HTTP/2 over TLS.
    #[serde(alias = "https")]
    Https,
    /// Any protocol, relayed as bytes. The service has one class, and no domains or routes.
    #[serde(alias = "tcp")]
    Tcp,
}

/// TLS from clients.
#[derive(Debug, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields, rename_all = "camelCase")]
pub(crate) struct ListenerTlsSpec {
    /// The client's SNI selects among the certificates of all services on the listener.
    pub(crate) certificates: Vec<KeyPairSpec>,
    /// Asks clients for a certificate.
    pub(crate) client_validation: Option<ClientValidationSpec>,
    /// A port on which plain HTTP requests are redirected to this listener.
    pub(crate) redirect_port: Option<At<u16>>,
}

/// A certificate and its key, as PEM files on each host that uses them. Replace the files to rotate them.
#[derive(Debug, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields, rename_all = "camelCase")]
pub(crate) struct KeyPairSpec {
    /// Absolute path of the certificate, followed by any intermediates.
    pub(crate) certificate_file: At<String>,
    /// Absolute path of the private key. Defaults to `certificateFile`.
    pub(crate) key_file: Option<At<String>>,
}

/// Verification of client certificates.
#[derive(Debug, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields, rename_all = "camelCase")]
pub(crate) struct ClientValidationSpec {
    /// Absolute path of the CAs that client certificates must chain to.
    pub(crate) ca_file: At<String>,
    /// Also accept clients without a certificate.
    #[serde(default)]
    pub(crate) optional: bool,
}

/// The PROXY protocol, with which a TCP load balancer passes on the client's address.
#[derive(Debug, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields, rename_all = "camelCase")]
pub(crate) struct ProxyProtocolSpec {
    /// Addresses of the load balancers, in CIDR notation. Other connections are closed.
    pub(crate) from: At<Vec<At<String>>>,
}

/// One route. Set exactly one of `prefix` and `path`.
#[derive(Debug, Default, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields, rename_all = "camelCase")]
pub(crate) struct RouteSpec {
    /// Matches paths that start with this text.
    pub(crate) prefix: Option<At<String>>,
    /// Matches exactly this path.
    pub(crate) path: Option<At<String>>,
    /// Matches only these methods.
    #[serde(default)]
    pub(crate) methods: Vec<At<String>>,
    /// Matches only requests with all of these headers.
    #[serde(default)]
    pub(crate) headers: Vec<HeaderSpec>,
    /// Matches only requests with all of these query parameters.
    #[serde(default)]
    pub(crate) query_params: Vec<QueryParamSpec>,
    /// Ends a request or WebSocket after this long without data in either direction. Defaults to 5min, or to just above
    /// a longer `timeout`. With `timeout: none` there is no default.
    pub(crate) idle_timeout: Option<At<DurationText>>,
    /// The time from the end of a request to the end of its response, or `none`. It limits only a WebSocket's handshake.
    /// By default, response headers may take 60 s and the rest any time, and a gRPC call has only its own deadline.
    pub(crate) timeout: Option<At<TimeoutText>>,
    /// How long one attempt of a GET, HEAD or OPTIONS request may wait for response headers. Other methods cannot be
    /// repeated, so only `timeout` limits them. Defaults to `none`.
    pub(crate) per_try_timeout: Option<At<TimeoutText>>,
    /// Retries after the first attempt, for requests that are safe to repeat. Defaults to 2.
    pub(crate) retries: Option<At<u8>>,
    /// The statuses after which a GET, HEAD or OPTIONS is retried, such as `[503]`. Defaults to 502, 503 and 504.
    /// Failed connections are retried even if the list is empty.
    pub(crate) retry_statuses: Option<Vec<At<u32>>>,
    /// The largest request body, up to 100 MB, that Envoy holds in memory so that it can try another endpoint after a
    /// failed connection. Defaults to 1 MiB. `edge-proxy` connects before it reads the body, and has no such limit.
    pub(crate) retry_buffer_size: Option<At<SizeText>>,
    /// Largest request body, up to 100 MB. A larger one gets 413. Proxies may hold the whole body in memory.
    pub(crate) max_body_size: Option<At<SizeText>>,
    /// Sends these requests to another service, with its class of the same name.
    pub(crate) backend_ref: Option<BackendRefSpec>,
    /// Shares these requests among up to 16 services by weight, each with its class of the same name. One may be this
    /// service.
    pub(crate) backend_refs: Option<At<Vec<WeightedBackendSpec>>>,
    /// Lets pages on other origins use the route. Proxies then answer its preflights.
    pub(crate) cors: Option<CorsSpec>,
    /// Changes the headers that the backend gets.
    pub(crate) request_header_modifier: Option<HeaderModifierSpec>,
    /// Changes the headers that the client gets.
    pub(crate) response_header_modifier: Option<HeaderModifierSpec>,
    /// Changes the URL that the backend gets.
    pub(crate) url_rewrite: Option<At<UrlRewriteSpec>>,
    /// Responds with a redirect instead of forwarding.
    pub(crate) request_redirect: Option<At<RedirectSpec>>,
}

/// Another service.
#[derive(Debug, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields, rename_all = "camelCase")]
pub(crate) struct BackendRefSpec {
    /// Name of the service.
    pub(crate) name: At<String>,
}

/// A service that gets a share of a route's requests.
#[derive(Debug, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields, rename_all = "camelCase")]
pub(crate) struct WeightedBackendSpec {
    /// Name of the service.
    pub(crate) name: At<String>,
    /// Its share, relative to the sum of the weights, from 0 to 1,000,000. Defaults to 1.
    pub(crate) weight: Option<At<u32>>,
}

/// A query parameter and its exact value. Both are compared as the client sent them, without decoding.
#[derive(Debug, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields, rename_all = "camelCase")]
pub(crate) struct QueryParamSpec {
    /// Name of the parameter.
    pub(crate) name: At<String>,
    /// Exact value.
    pub(crate) value: At<String>,
}

/// Cross-origin resource sharing, with the keys of Gateway API. Each list has up to 64 entries, or is `["*"]`.
#[derive(Debug, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields, rename_all = "camelCase")]
pub(crate) struct CorsSpec {
    /// Origins such as `https://app.example.org`. The host may start with `*.`.
    pub(crate) allow_origins: At<Vec<At<String>>>,
    /// Methods that pages may use besides GET, HEAD and POST.
    #[serde(default)]
    pub(crate) allow_methods: Vec<At<String>>,
    /// Request headers that pages may send, such as `authorization`.
    #[serde(default)]
    pub(crate) allow_headers: Vec<At<String>>,
    /// Response headers that pages may read.
    #[serde(default)]
    pub(crate) expose_headers: Vec<At<String>>,
    /// Lets pages send cookies and client certificates. No list may then be `*`.
    #[serde(default)]
    pub(crate) allow_credentials: bool,
    /// Seconds for which a browser may remember the answer to a preflight. Defaults to 5.
    pub(crate) max_age: Option<u32>,
}

/// Changes to headers.
#[derive(Debug, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields, rename_all = "camelCase")]
pub(crate) struct HeaderModifierSpec {
    /// Headers that replace those of the same name.
    #[serde(default)]
    pub(crate) set: Vec<HeaderSpec>,
    /// Headers that are added to those of the same name.
    #[serde(default)]
    pub(crate) add: Vec<HeaderSpec>,
    /// Names of headers to remove.
    #[serde(default)]
    pub(crate) remove: Vec<At<String>>,
}

/// Changes to the URL that a backend gets.
#[derive(Debug, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields, rename_all = "camelCase")]
pub(crate) struct UrlRewriteSpec {
    /// The new host.
    pub(crate) hostname: Option<At<String>>,
    /// The new path.
    pub(crate) path: Option<At<PathModifierSpec>>,
}

/// A new path. Set exactly one of the keys. The query is kept.
#[derive(Debug, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields, rename_all = "camelCase")]
pub(crate) struct PathModifierSpec {
    /// Replaces the part of the path that the route matched.
    pub(crate) replace_prefix_match: Option<At<String>>,
    /// Replaces the whole path.
    pub(crate) replace_full_path: Option<At<String>>,
}

/// A redirect. Parts of the URL that are not set stay as they are.
#[derive(Debug, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields, rename_all = "camelCase")]
pub(crate) struct RedirectSpec {
    /// `http` or `https`.
    pub(crate) scheme: Option<At<String>>,
    /// The new host.
    pub(crate) hostname: Option<At<String>>,
    /// The new port.
    pub(crate) port: Option<At<u16>>,
    /// The new path.
    pub(crate) path: Option<At<PathModifierSpec>>,
    /// 301, 302, 303, 307 or 308. Defaults to 302.
    pub(crate) status_code: Option<At<u16>>,
}

/// How proxies connect to a service's endpoints.
#[derive(Debug, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields, rename_all = "camelCase")]
pub(crate) struct UpstreamSpec {
    /// Defaults to `http2` if the health check is `grpc`, and to `http1` otherwise.
    pub(crate) protocol: Option<UpstreamProtocolSpec>,
    /// Verified TLS, which probers then also use. A health check with `tls: true` implies it, with the defaults.
    pub(crate) tls: Option<At<UpstreamTlsSpec>>,
    /// How long an unused connection stays open. Keep it below the endpoints' own keep-alive time. Defaults to 1500 ms
    /// for `http1` and 60 s for `http2`.
    pub(crate) idle_timeout: Option<At<DurationText>>,
    /// Time allowed for connecting, including TLS. Defaults to the shortest per-try timeout, but at least 100 ms and at
    /// most 500 ms. With TLS it follows the measured distance to the farthest region, and is three times that default
    /// until the distance is measured.
    pub(crate) connect_timeout: Option<At<DurationText>>,
    /// Sends requests with the same cookie or header to the same endpoint, as long as the plan's weights allow.
    pub(crate) session_affinity: Option<At<AffinitySpec>>,
    /// Limits per class and proxy. Requests over a limit get 503.
    pub(crate) circuit_breaker: Option<CircuitBreakerSpec>,
    /// When a proxy stops using an endpoint that fails.
    pub(crate) ejection: Option<EjectionSpec>,
}

/// The HTTP version that proxies use towards endpoints. Clients may use either.
#[derive(Debug, Clone, Copy, Deserialize, JsonSchema)]
#[serde(rename_all = "lowercase")]
pub(crate) enum UpstreamProtocolSpec {
    /// HTTP/1.1, which WebSockets need.
    Http1,
    /// HTTP/2, which gRPC needs.
    #[serde(alias = "h2c", alias = "grpc")]
    Http2,
}

/// TLS to a service's endpoints.
#[derive(Debug, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields, rename_all = "camelCase")]
pub(crate) struct UpstreamTlsSpec {
    /// `false` makes proxies use plain text although the health check uses TLS.
    pub(crate) enabled: Option<bool>,
    /// Absolute path of the CAs that the endpoints' certificates must chain to. Defaults to
    /// `/etc/ssl/certs/ca-certificates.crt`.
    pub(crate) ca_file: Option<At<String>>,
    /// The name to send as SNI and to verify. Defaults to the health check's `host`. Without either, a certificate must
    /// name one of the service's domains or the host of a permitted endpoint.
    pub(crate) hostname: Option<At<String>>,
    /// DNS names, IP addresses or URIs to verify instead of `hostname`. One must match. A URI may end with `*`.
    #[serde(default)]
    pub(crate) subject_alt_names: Vec<At<String>>,
    /// The certificate that edges and probers present, for mTLS.
    pub(crate) client_certificate: Option<KeyPairSpec>,
}

/// Session affinity. Set exactly one of `cookie` and `header`.
#[derive(Debug, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields, rename_all = "camelCase")]
pub(crate) struct AffinitySpec {
    /// Name of a cookie. Proxies set it if it is missing.
    pub(crate) cookie: Option<At<String>>,
    /// Lifetime of the cookie. By default it lasts until the browser closes.
    pub(crate) absolute_timeout: Option<At<DurationText>>,
    /// Name of a request header, in lower case.
    pub(crate) header: Option<At<String>>,
}

/// Limits per class and proxy.
#[derive(Debug, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields, rename_all = "camelCase")]
pub(crate) struct CircuitBreakerSpec {
    /// Requests in flight. Defaults to two seconds of the permitted regions' capacity, and at least 10,000.
    pub(crate) max_requests: Option<At<u32>>,
    /// WebSockets and open requests on routes with `timeout: none`, or TCP sessions. The default is at least 10,000.
    pub(crate) max_streams: Option<At<u32>>,
}

/// Ejection of endpoints that fail.
#[derive(Debug, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields, rename_all = "camelCase")]
pub(crate) struct EjectionSpec {
    /// Consecutive failures that eject an endpoint; 0 for never. At `edge-proxy`, unusual failures of different clients
    /// that make a verdict. Defaults to 3.
    pub(crate) consecutive_failures: Option<u32>,
    /// Count every 5xx response as a failure. By default, Envoy counts only failed connections, timeouts, and the statuses
    /// 502 to 504, and with `sessionAffinity` no status. `edge-proxy` counts any 5xx that is unusual for its page.
    #[serde(default)]
    pub(crate) any5xx: bool,
    /// How long a first ejection lasts, or at `edge-proxy` the first wait for a trial. Repeated ones last twice as long.
    /// Defaults to 5s.
    pub(crate) duration: Option<At<DurationText>>,
}

/// The Envoys that run beside one application. A bootstrap generated with `--sidecar NAME` selects this document.
#[derive(Debug, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields, rename_all = "camelCase")]
pub(crate) struct SidecarSpec {
    /// The application's certificate, with its SPIFFE ID. The sidecar presents it to callers and to TLS backends.
    pub(crate) identity: Option<KeyPairSpec>,
    /// The services that the application calls. The sidecar learns about no others.
    #[serde(default)]
    pub(crate) outbound: Vec<OutboundSpec>,
    /// Accepts mTLS connections for the application.
    pub(crate) inbound: Option<InboundSpec>,
    /// Absolute path of a file that gets one line of JSON per outbound request.
    pub(crate) access_log: Option<At<String>>,
}

/// A port on 127.0.0.1 at which the application reaches a service.
#[derive(Debug, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields, rename_all = "camelCase")]
pub(crate) struct OutboundSpec {
    /// Name of the service.
    pub(crate) service: At<String>,
    /// TCP port.
    pub(crate) port: At<u16>,
    /// The class of all requests that do not select a stricter one.
    pub(crate) class: Option<At<String>>,
    /// Envoy HTTP filters that run before routing.
    #[serde(default)]
    pub(crate) filters: Vec<FilterSpec>,
}

/// An mTLS port that forwards to the application.
#[derive(Debug, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields, rename_all = "camelCase")]
pub(crate) struct InboundSpec {
    /// The service that the application serves. Its endpoints point to this port.
    pub(crate) service: At<String>,
    /// IP address. Defaults to `0.0.0.0`.
    pub(crate) address: Option<At<String>>,
    /// TCP port.
    pub(crate) port: At<u16>,
    /// The application's port on 127.0.0.1.
    pub(crate) application_port: At<u16>,
    /// Absolute path of the CAs that callers' certificates must chain to.
    pub(crate) ca_file: At<String>,
    /// SPIFFE IDs of the permitted callers, including edges and probers. An ID may end with `/*`.
    pub(crate) allowed_identities: At<Vec<At<String>>>,
    /// Envoy HTTP filters that run before the application.
    #[serde(default)]
    pub(crate) filters: Vec<FilterSpec>,
}

/// An Envoy HTTP filter, as in Envoy's own configuration.
#[derive(Debug, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields, rename_all = "camelCase")]
pub(crate) struct FilterSpec {
    /// Name of the filter, such as `envoy.filters.http.local_ratelimit`.
    pub(crate) name: At<String>,
    /// Its configuration, including `@type`.
    #[serde(alias = "typed_config")]
    pub(crate) typed_config: At<serde_json::Map<String, serde_json::Value>>,
}
