//! How proxies connect to a service's endpoints.

use crate::{KeyPairFiles, Millis};

/// The HTTP version that proxies use towards endpoints.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum UpstreamProtocol {
    Http1,
    /// HTTP/2 with prior knowledge, which gRPC needs.
    Http2,
}

/// A service's connection settings, as written. [`crate::Service`] supplies the defaults.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct UpstreamSettings {
    pub protocol: Option<UpstreamProtocol>,
    pub idle_timeout: Option<Millis>,
    pub tls: Option<UpstreamTls>,
    pub affinity: Option<Affinity>,
    pub connect_timeout: Option<Millis>,
    /// Requests in flight per class and proxy, apart from streams.
    pub max_requests: Option<u32>,
    /// WebSockets and open requests on routes for streams, or TCP sessions, per class and proxy.
    pub max_streams: Option<u32>,
    /// Consecutive failures that eject an endpoint. 0 turns ejection off.
    pub eject_after: Option<u32>,
    /// Every 5xx response counts as such a failure.
    pub ejects_for_any_5xx: bool,
    pub ejection_time: Option<Millis>,
}

/// TLS to a service's endpoints, as written.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct UpstreamTls {
    /// Use plain text, even if the health check uses TLS.
    pub disabled: bool,
    pub ca_file: Option<String>,
    /// The SNI to send, and the name to verify unless there are `subject_alt_names`.
    pub hostname: Option<String>,
    pub subject_alt_names: Vec<String>,
    pub client_certificate: Option<KeyPairFiles>,
}

/// TLS to the endpoints of one class, with the defaults filled in.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct VerifiedTls {
    pub ca_file: String,
    /// If `None`, the endpoint's host name is sent, if it has one.
    pub sni: Option<String>,
    /// The endpoint's certificate must have one of these DNS names, URIs or IP addresses. A URI may end with `*`.
    pub names: Vec<String>,
    pub client_certificate: Option<KeyPairFiles>,
}

impl VerifiedTls {
    /// Where Debian, Ubuntu, Alpine and Envoy's own images keep the public CAs.
    pub const SYSTEM_CA_FILE: &str = "/etc/ssl/certs/ca-certificates.crt";
}

/// Sends requests with the same cookie or header value to the same endpoint.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Affinity {
    /// Name of the cookie or header.
    pub name: String,
    /// The lifetime of the cookie, which proxies set if it is missing; 0 for a session cookie. `None` for a header.
    pub cookie_lifetime: Option<Millis>,
}
