//! How proxies accept a service's connections: TLS, trusted hops, limits and the access log.

use crate::{AddressLists, ClientLimits, IpNet, Millis, Name};

/// The address on which edges listen for a service.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Listener {
    /// Name of the listener; services that share it share the port.
    pub name: Name,
    /// IP address or `0.0.0.0`.
    pub address: String,
    /// TCP port, not 0.
    pub port: u16,
    pub settings: ListenerSettings,
}

/// A listener's optional settings. Services that share the listener have the same ones, except for certificates.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct ListenerSettings {
    /// Connections are relayed without reading them as HTTP.
    pub tcp: bool,
    pub tls: Option<ListenerTls>,
    /// If `None`, every client may send class and forwarding headers. Among the HTTP listeners of edges, only those of
    /// a revision that release 0.4.0 or an earlier one stored have no value.
    pub trusted_hops: Option<TrustedHops>,
    /// Every client may send a class header, and not only the trusted hops.
    pub clients_set_class: bool,
    /// Paths are forwarded as they were sent, instead of normalised.
    pub keeps_paths: bool,
    /// If not empty, only these addresses may connect, and they must send a PROXY protocol header.
    pub proxy_protocol_from: Vec<IpNet>,
    /// Absolute path of the JSON access log on each proxy.
    pub access_log: Option<String>,
    /// Largest request line and headers, in KiB.
    pub max_header_kib: Option<u32>,
    pub headers_timeout: Option<Millis>,
    pub idle_timeout: Option<Millis>,
    /// A port on which edges answer only the health URLs, in plain HTTP. A listener needs one if probers and DNS
    /// providers cannot send it a request: it relays TCP, or requires a client certificate or the PROXY protocol.
    pub health_port: Option<u16>,
    pub client_limits: Option<ClientLimits>,
    pub addresses: Option<AddressLists>,
}

impl ListenerSettings {
    /// Whether a client that is no trusted hop may send a class header.
    #[must_use]
    pub fn lets_anyone_set_class(&self) -> bool {
        self.trusted_hops.is_none() || self.clients_set_class
    }
}

/// The gateways whose class header and `X-Forwarded-*` headers are trusted.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct TrustedHops {
    /// Sorted, and possibly empty.
    pub ranges: Vec<IpNet>,
    /// The client is the last entry of `X-Forwarded-For` that is no trusted hop, and not just the last.
    pub is_chained: bool,
}

#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct ListenerTls {
    /// At least one. The client's SNI selects among them, and the first is the default.
    pub certificates: Vec<KeyPairFiles>,
    /// The CA bundle that client certificates must chain to. If `None`, none is requested.
    pub client_ca_file: Option<String>,
    pub client_certificate_optional: bool,
    /// A port on which plain HTTP requests are redirected to this listener.
    pub redirect_port: Option<u16>,
}

/// Absolute paths of a certificate chain and its key, on the host that uses them. The control plane never reads them.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct KeyPairFiles {
    pub certificate_file: String,
    pub key_file: String,
}
