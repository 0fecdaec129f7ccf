//! Tidegate's wire and record formats (generated code), and the constants shared by both ends of xDS.

/// Generated from `tidegate/v1/*.proto`.
#[allow(
    missing_docs,
    clippy::all,
    clippy::pedantic,
    unreachable_pub,
    missing_debug_implementations,
    reason = "generated code"
)]
pub mod v1 {
    tonic::include_proto!("tidegate.v1");
}

/// Generated from `tidegate/v1/record.proto`: everything that is persisted or replayed. Only `tidegate_store::record`
/// reads it.
#[allow(
    missing_docs,
    clippy::all,
    clippy::pedantic,
    unreachable_pub,
    missing_debug_implementations,
    reason = "generated code"
)]
pub mod record {
    tonic::include_proto!("tidegate.record.v1");
}

/// Generated from `opentelemetry/metrics_service.proto`: the service to which Envoy exports its request statistics.
#[allow(
    missing_docs,
    clippy::all,
    clippy::pedantic,
    unreachable_pub,
    missing_debug_implementations,
    reason = "generated code"
)]
pub mod otlp {
    tonic::include_proto!("opentelemetry.proto.collector.metrics.v1");
}

pub mod backend_check;

pub mod reason;

pub mod requests;

pub mod tokens;

pub mod limits;

/// Headers of responses that an edge generates instead of a backend.
pub mod refusal {
    /// Set on every such response. Its value gives the reason.
    pub const HEADER: &str = "x-tidegate-refusal";
    /// `Retry-After` for temporary refusals, in seconds.
    pub const RETRY_AFTER_SECONDS: &str = "5";
}

/// Envoy metadata keys with which the control plane describes locations and classes to an edge.
pub mod metadata {
    /// Namespace of `filter_metadata`.
    pub const NAMESPACE: &str = "tidegate";
    /// On endpoints and their locality: the country, such as `DE`.
    pub const JURISDICTION: &str = "jurisdiction";
    /// On localities: the endpoints, as `ip:port`, that are down and get no new requests. Absent if there are none.
    pub const DOWN: &str = "down";
    /// On endpoints: `aws/us-east-1`.
    pub const REGION: &str = "region";
    /// On endpoints: `aws`.
    pub const PROVIDER: &str = "provider";
    /// On clusters and routes: `payroll/eu`.
    pub const CLASS: &str = "class";
    /// On routes: how long the edge waits for a response's headers, in milliseconds as text. Envoy has no such timer,
    /// except one whose expiry it would retry.
    pub const RESPONSE_HEADERS_TIMEOUT: &str = "response_headers_timeout_ms";
    /// On clusters: the list of permitted countries, or just [`ANYWHERE`]. Required: a cluster without it is rejected.
    pub const PERMITTED: &str = "permitted";
    /// The [`PERMITTED`] entry that means every country.
    pub const ANYWHERE: &str = "*";
    /// On clusters: the regions that have endpoints of the service but are not permitted for the class. Open streams to
    /// them must end. Absent if there are none.
    pub const FORBIDDEN: &str = "forbidden";
    /// On clusters with TLS: the listed endpoints as `host:port`. The edge tries new TLS settings only on these.
    pub const TLS_ENDPOINTS: &str = "tls_endpoints";
    /// On the filter chains of services: the residency rules of the listener's classes. Envoy drains a chain that changes, which
    /// is its only way to end open streams.
    pub const RESIDENCY: &str = "residency";
    /// On clusters: [`TCP`] for databases; absent for HTTP.
    pub const PROTOCOL: &str = "protocol";
    /// The one value of [`PROTOCOL`].
    pub const TCP: &str = "tcp";
    /// On the filter chain of a database's writer route: the epoch in decimal. Such a route is never persisted.
    pub const EPOCH: &str = "epoch";
}

/// Limits and rules for requests, the same for Envoy and the edge.
pub mod request {
    /// Lists the proxies that a request has passed (RFC 8586). Unlike `Via`, it does not turn off compression in nginx.
    pub const LOOP_HEADER: &str = "cdn-loop";
    /// Headers with these prefixes never reach a backend, so a backend cannot mistake a client's for a proxy's.
    pub const RESERVED_HEADER_PREFIXES: [&str; 2] = ["x-tidegate-", "x-envoy-"];
    /// Holds the URIs and DNS names of the client's certificate for routing, with a comma before and after each.
    pub const CLIENT_NAMES_HEADER: &str = "x-tidegate-client-names";
    /// Ends the name of the route with which Envoy answers CORS preflights.
    pub const PREFLIGHT_ROUTE: &str = "!preflight";
    /// The attribute of an affinity cookie that is set over HTTPS.
    pub const SECURE_COOKIE: &str = "Secure";
    /// How long a request may pass no data, unless its route has a longer timeout or is for streams. This is Envoy's default.
    pub const IDLE_DEFAULT_MS: u64 = 300_000;
    /// On a route with a longer timeout, the idle timeout exceeds it by this much, so that the route's expires first.
    pub const IDLE_MARGIN_MS: u64 = 1_000;
    /// The schemes of `Authorization` with which a backend may sign in the connection, and not just the request.
    pub const CONNECTION_SCHEMES: [&str; 2] = ["ntlm", "negotiate"];
    /// The pattern of a route that replaces the whole path.
    pub const WHOLE_PATH: &str = "^.+$";
    /// Starts the name of every route of a withdrawn edge. A request on such a route ends its client's connection.
    pub const RECYCLING_ROUTE_PREFIX: &str = "recycle:";
}

/// The Envoy extensions that the edge implements too.
pub mod extensions {
    /// Finds the client behind several trusted hops.
    pub const CHAINED_HOPS: &str = "envoy.http.original_ip_detection.xff";
    pub const ROUTER: &str = "envoy.filters.http.router";
    pub const BUFFER: &str = "envoy.filters.http.buffer";
    /// Keeps the backend connections that a client has signed in to that client.
    pub const PRIVATE_CONNECTIONS: &str = "envoy.filters.http.set_filter_state";
    pub const JWT: &str = "envoy.filters.http.jwt_authn";
    pub const JWT_TYPE: &str = "type.googleapis.com/envoy.extensions.filters.http.jwt_authn.v3.JwtAuthentication";
    /// The key under which the [`JWT`] filter's metadata holds a verified token's claims.
    pub const CLAIMS: &str = "claims";
    /// Name of the script that applies CORS policies, and of the metadata that it writes.
    pub const CORS: &str = "tidegate.cors";
    /// The type in which a virtual host gives its table to the [`CORS`] script.
    pub const CORS_TABLE_TYPE: &str = "type.googleapis.com/envoy.extensions.filters.http.lua.v3.LuaPerRoute";
    pub const PROXY_PROTOCOL: &str = "envoy.filters.listener.proxy_protocol";
    pub const ACCESS_LOG_TYPE: &str = "type.googleapis.com/envoy.extensions.access_loggers.file.v3.FileAccessLog";
    pub const EARLY_MUTATION_TYPE: &str =
        "type.googleapis.com/envoy.extensions.http.early_header_mutation.header_mutation.v3.HeaderMutation";
    /// Name of every early header mutation, such as the one that sets [`crate::request::CLIENT_NAMES_HEADER`].
    pub const CLIENT_NAMES: &str = "tidegate.client_names";
}

/// Names of SDS secrets. A name holds the paths of the secret's files on the proxy's own host.
pub mod secrets {
    /// Name of the filter chain or transport socket that exists only so that Envoy checks the files.
    pub const FILE_CHECK: &str = "check-tls-files";

    #[must_use]
    pub fn key_pair(certificate: &str, key: &str) -> String {
        format!("file-cert:{certificate}|{key}")
    }

    #[must_use]
    pub fn key_pair_paths(name: &str) -> Option<(&str, &str)> {
        name.strip_prefix("file-cert:")?.split_once('|')
    }

    #[must_use]
    pub fn ca(path: &str) -> String {
        format!("file-ca:{path}")
    }

    #[must_use]
    pub fn ca_path(name: &str) -> Option<&str> {
        name.strip_prefix("file-ca:")
    }
}

/// TCP keepalive on both sides of a database session, and from Envoy to every endpoint.
pub mod keepalive {
    /// Idle time before the first probe, and between probes, in seconds.
    pub const INTERVAL_SECONDS: u32 = 5;
    /// Unanswered probes that end the session.
    pub const PROBES: u32 = 3;
}

/// Names of `EndpointLoadMetricStats` and of node metadata in load reports.
pub mod load {
    /// The number of successful requests and their total time to response headers, in milliseconds.
    pub const RESPONSE_MS: &str = "tidegate.response_ms";
    /// The endpoints that a proxy judges in the region, and as their total those that it finds failing. In the row of an
    /// endpoint, it is present only if that one is failing.
    pub const FAILING_ENDPOINTS: &str = "tidegate.failing_endpoints";
    /// Present if the proxy puts the service's latest errors down to one client or one kind of request.
    pub const ISOLATED_ERRORS: &str = "tidegate.isolated_errors";
    /// The earliest expiry of the listeners' certificates, in Unix seconds, as text.
    pub const CERTIFICATE_ENDS: &str = "tidegate.certificate_ends";
    /// Why a proxy cannot save its state. It is absent while the proxy can.
    pub const SAVE_ERROR: &str = "tidegate.save_error";
}
