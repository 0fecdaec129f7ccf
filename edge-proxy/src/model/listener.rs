//! Parses an LDS listener: an address, how connections are accepted, and its route configurations or TCP cluster.
//!
//! Rejects any filter or setting that the edge does not implement.

use super::assignment::socket_address;
use super::limits::{ListenerLimits, listener_limits};
use super::{InvalidResourceError, decode, duration, field, only_fields, refused, text, tls};
use crate::jwt::TokenVerifier;
use envoy_types::pb::envoy::config::accesslog::v3::{AccessLog, access_log};
use envoy_types::pb::envoy::config::core::v3::{CidrRange, TypedExtensionConfig};
use envoy_types::pb::envoy::config::listener::v3::{FilterChain, Listener, filter};
use envoy_types::pb::envoy::extensions::filters::network::http_connection_manager::v3::{
    HttpConnectionManager, HttpFilter, http_connection_manager::RouteSpecifier, http_filter,
};
use envoy_types::pb::envoy::extensions::filters::network::tcp_proxy::v3::{TcpProxy, tcp_proxy::ClusterSpecifier};
use envoy_types::pb::google::protobuf::Any;
use http::HeaderName;
use ipnet::IpNet;
use prost::Name;
use std::collections::BTreeMap;
use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;
use std::time::Duration;
use tidegate_identity::traffic::ListenerTls;
use tidegate_proto::limits::{ADDRESS_FILTER, CLASS_RATE_FILTER, CLIENT_RATE_FILTER, REFUSED_CHAIN};
use tidegate_proto::{extensions, metadata, secrets};
use tidegate_xds::typed_struct;

/// Envoy's default for how long a connection may stay unused.
const IDLE_DEFAULT: Duration = Duration::from_secs(3_600);
/// The HTTP filters and early header mutations that the edge implements.
const KNOWN_EXTENSIONS: &[&str] = &[
    extensions::ROUTER,
    extensions::JWT,
    extensions::BUFFER,
    extensions::CORS,
    extensions::PRIVATE_CONNECTIONS,
    ADDRESS_FILTER,
    CLIENT_RATE_FILTER,
    CLASS_RATE_FILTER,
    extensions::CLIENT_NAMES,
    extensions::CHAINED_HOPS,
];

#[derive(Debug, Clone, PartialEq)]
pub(crate) struct ListenerSpec {
    pub(crate) name: String,
    pub(crate) address: SocketAddr,
    pub(crate) kind: ListenerKind,
}

#[derive(Debug, Clone, PartialEq)]
pub(crate) enum ListenerKind {
    Service(Arc<ServiceListener>),
    /// Database sessions. Writer sessions belong to an epoch.
    Database {
        cluster: String,
        epoch: Option<u64>,
    },
}

#[derive(Debug, PartialEq)]
pub(crate) struct ServiceListener {
    pub(crate) name: String,
    pub(crate) tls: Option<ListenerTls>,
    /// If not empty, only these may connect, and they send a PROXY protocol header.
    pub(crate) load_balancers: Vec<IpNet>,
    /// Time allowed for that header and the TLS handshake.
    pub(crate) handshake_timeout: Duration,
    pub(crate) access_log: Option<Arc<str>>,
    pub(crate) limits: ListenerLimits,
    pub(crate) protocol: Protocol,
}

#[derive(Debug, PartialEq)]
pub(crate) enum Protocol {
    Http(Arc<HttpSettings>),
    Tcp(TcpSettings),
}

#[derive(Debug, PartialEq)]
pub(crate) struct TcpSettings {
    pub(crate) cluster: String,
    pub(crate) idle_timeout: Option<Duration>,
    pub(crate) attempts: u32,
}

#[derive(Debug, PartialEq)]
pub(crate) struct HttpSettings {
    /// Name of the route configuration.
    pub(crate) routes: String,
    pub(crate) trusted: Option<TrustedHops>,
    /// Time allowed from the first byte of a request to the end of its headers.
    pub(crate) headers_timeout: Duration,
    pub(crate) idle_timeout: Duration,
    /// Largest request line and headers, in bytes.
    pub(crate) head_max: usize,
    /// The host of an HTTP/1.0 request that names none. If `None`, such a request is refused.
    pub(crate) default_host: Option<String>,
    /// Paths are forwarded as they were sent.
    pub(crate) keeps_paths: bool,
    /// The headers that only trusted hops may send, such as `Forwarded`.
    pub(crate) forwarding_headers: Vec<HeaderName>,
    /// The token verifiers come from ECDS, so `token_verifiers` is empty.
    pub(crate) discovers_tokens: bool,
    /// By the name with which a virtual host requires it.
    pub(crate) token_verifiers: BTreeMap<String, TokenVerifier>,
}

/// The hops whose forwarded headers a listener trusts.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct TrustedHops {
    ranges: Vec<IpNet>,
    /// The name of their route configuration.
    routes: String,
    is_chained: bool,
}

impl HttpSettings {
    /// The entries of `X-Forwarded-For` that are passed over in the search for the client.
    pub(crate) fn chained_hops(&self) -> &[IpNet] {
        match &self.trusted {
            Some(hops) if hops.is_chained => &hops.ranges,
            Some(_) | None => &[],
        }
    }

    /// The route configuration for a trusted hop at `address`, if it is one.
    pub(crate) fn trusted_routes(&self, address: IpAddr) -> Option<&String> {
        let TrustedHops { ranges, routes, .. } = self.trusted.as_ref()?;
        ranges.iter().any(|range| range.contains(&address)).then_some(routes)
    }
}

impl ServiceListener {
    /// Whether a connection that was accepted under `self` may stay open under `other`.
    pub(crate) fn accepts_like(&self, other: &Self) -> bool {
        let same_protocol = std::mem::discriminant(&self.protocol) == std::mem::discriminant(&other.protocol);
        let same_counts = self.limits.counts_like(&other.limits);
        same_protocol && same_counts && self.tls == other.tls && self.load_balancers == other.load_balancers
    }
}

impl ListenerSpec {
    pub(crate) fn service(&self) -> Option<&Arc<ServiceListener>> {
        match &self.kind {
            ListenerKind::Service(service) => Some(service),
            ListenerKind::Database { .. } => None,
        }
    }

    /// Names of its route configurations.
    pub(crate) fn routes(&self) -> Vec<&String> {
        match self.service().map(|service| &service.protocol) {
            Some(Protocol::Http(http)) => http.trusted.iter().map(|hops| &hops.routes).chain([&http.routes]).collect(),
            Some(Protocol::Tcp(_)) | None => Vec::new(),
        }
    }

    /// Whether it takes its token filter from ECDS.
    pub(crate) fn discovers_tokens(&self) -> bool {
        match self.service().map(|service| &service.protocol) {
            Some(Protocol::Http(http)) => http.discovers_tokens,
            Some(Protocol::Tcp(_)) | None => false,
        }
    }

    /// Its epoch, if it is a writer route.
    pub(crate) fn epoch(&self) -> Option<u64> {
        match self.kind {
            ListenerKind::Service(_) => None,
            ListenerKind::Database { epoch, .. } => epoch,
        }
    }
}

pub(crate) fn listener(name: &str, value: &[u8]) -> Result<ListenerSpec, InvalidResourceError> {
    let listener: Listener = decode("listener", name, value)?;
    if listener.name != name {
        return refused(format!("listener `{name}`: the resource is named `{}`", listener.name));
    }
    let Some(address) = socket_address(listener.address.as_ref()) else {
        return refused(format!("listener `{name}`: its address is not an IP and a port"));
    };
    let kind = kind(&listener).or_else(|error| refused(format!("listener `{name}`: {error}")))?;
    Ok(ListenerSpec { name: listener.name, address, kind })
}

fn kind(listener: &Listener) -> Result<ListenerKind, InvalidResourceError> {
    // Only Envoy needs these two. The edge checks its files itself, and has the address lists from the metadata.
    let is_for_envoy = |chain: &FilterChain| chain.name == secrets::FILE_CHECK || chain.name == REFUSED_CHAIN;
    let chains: Vec<&FilterChain> = listener.filter_chains.iter().filter(|chain| !is_for_envoy(chain)).collect();
    let limits = listener_limits(listener.metadata.as_ref())?;
    let (chain, trusted) = match chains[..] {
        [only] => (only, None),
        [others, trusted] if others.transport_socket == trusted.transport_socket => (others, Some(trusted)),
        _ => return refused("exactly one filter chain is required, and at most one more for trusted hops"),
    };
    only_fields!(listener; name, address, metadata, filter_chains, listener_filters,
        per_connection_buffer_limit_bytes, tcp_keepalive)?;
    let config = network_filter(chain)?;
    let SourceRanges { load_balancers, clients } = sources(chain)?;
    let filters: Vec<&str> = listener.listener_filters.iter().map(|filter| filter.name.as_str()).collect();
    // Load balancers send a PROXY protocol header, so its filter must be present exactly if there are any.
    let expected_filters: &[&str] = if load_balancers.is_empty() { &[] } else { &[extensions::PROXY_PROTOCOL] };
    if !clients.is_empty() || filters != expected_filters {
        return refused("the setting `Listener.listener_filters` is not supported, except for the PROXY protocol");
    }
    let (protocol, logs) = if config.type_url == TcpProxy::type_url() && trusted.is_none() {
        let proxy: TcpProxy = decode("filter", "tcp_proxy", &config.value)?;
        let settings = tcp(&proxy)?;
        // Services and databases both use the TCP proxy filter. Only a service's listener carries residency rules.
        if field(chain.metadata.as_ref(), metadata::RESIDENCY).is_none() {
            return database(chain, settings.cluster);
        }
        (Protocol::Tcp(settings), proxy.access_log)
    } else {
        let (manager, routes) = connection_manager(chain)?;
        let trusted = match trusted {
            Some(chain) => {
                let ranges = sources(chain)?.clients;
                let (manager, routes) = connection_manager(chain)?;
                let is_chained = !manager.original_ip_detection_extensions.is_empty();
                Some(TrustedHops { ranges, routes, is_chained })
            }
            None => None,
        };
        (Protocol::Http(Arc::new(http(&manager, routes, trusted)?)), manager.access_log)
    };
    Ok(ListenerKind::Service(Arc::new(ServiceListener {
        name: listener.name.clone(),
        tls: chain.transport_socket.as_ref().map(tls::downstream).transpose()?,
        load_balancers,
        handshake_timeout: duration(chain.transport_socket_connect_timeout.as_ref()).unwrap_or(Duration::from_secs(15)),
        access_log: access_log_path(&logs)?,
        limits,
        protocol,
    })))
}

fn network_filter(chain: &FilterChain) -> Result<&Any, InvalidResourceError> {
    only_fields!(chain; name, filters, metadata, filter_chain_match, transport_socket, transport_socket_connect_timeout)?;
    let [filter] = chain.filters.as_slice() else { return refused("exactly one network filter is required") };
    match &filter.config_type {
        Some(filter::ConfigType::TypedConfig(config))
            if [TcpProxy::type_url(), HttpConnectionManager::type_url()].contains(&config.type_url) =>
        {
            Ok(config)
        }
        Some(filter::ConfigType::TypedConfig(_)) => refused(format!("filter `{}` is not supported", filter.name)),
        _ => refused(format!("filter `{}` has no configuration", filter.name)),
    }
}

/// The load balancers and the clients that a chain is limited to.
struct SourceRanges {
    load_balancers: Vec<IpNet>,
    clients: Vec<IpNet>,
}

fn sources(chain: &FilterChain) -> Result<SourceRanges, InvalidResourceError> {
    let matched = chain.filter_chain_match.clone().unwrap_or_default();
    only_fields!(&matched; direct_source_prefix_ranges, source_prefix_ranges)?;
    let parse = |range: &CidrRange| {
        let text = format!("{}/{}", range.address_prefix, range.prefix_len.map_or(0, |length| length.value));
        text.parse().or_else(|_| refused(format!("`{text}` is not an address range")))
    };
    let all = |ranges: &[CidrRange]| ranges.iter().map(parse).collect::<Result<Vec<_>, _>>();
    let load_balancers = all(&matched.direct_source_prefix_ranges)?;
    let clients = all(&matched.source_prefix_ranges)?;
    Ok(SourceRanges { load_balancers, clients })
}

fn tcp(proxy: &TcpProxy) -> Result<TcpSettings, InvalidResourceError> {
    let (Some(ClusterSpecifier::Cluster(cluster)), None) = (proxy.cluster_specifier.clone(), &proxy.tunneling_config)
    else {
        return refused("only plain TCP to one cluster is supported");
    };
    only_fields!(proxy; stat_prefix, cluster_specifier, idle_timeout, max_connect_attempts, access_log)?;
    let idle_timeout = duration(proxy.idle_timeout.as_ref()).unwrap_or(IDLE_DEFAULT);
    let idle_timeout = if idle_timeout.is_zero() { None } else { Some(idle_timeout) };
    Ok(TcpSettings {
        cluster,
        idle_timeout,
        attempts: proxy.max_connect_attempts.map_or(1, |count| count.value.min(16)),
    })
}

fn database(chain: &FilterChain, cluster: String) -> Result<ListenerKind, InvalidResourceError> {
    only_fields!(chain; name, filters, metadata)?;
    let epoch = text(chain.metadata.as_ref(), metadata::EPOCH).map(|digits| digits.parse()).transpose();
    Ok(ListenerKind::Database { cluster, epoch: epoch.or_else(|_| refused("its epoch is not a number"))? })
}

/// The chain's connection manager, and the name of its routes.
fn connection_manager(chain: &FilterChain) -> Result<(HttpConnectionManager, String), InvalidResourceError> {
    let manager: HttpConnectionManager = decode("filter", "http_connection_manager", &network_filter(chain)?.value)?;
    let Some(RouteSpecifier::Rds(rds)) = manager.route_specifier.clone() else {
        return refused("only routes from RDS are supported");
    };
    let filters = manager.http_filters.iter().map(|filter| &filter.name);
    let others = manager.early_header_mutation_extensions.iter().chain(&manager.original_ip_detection_extensions);
    let mut added = filters.chain(others.map(|extension| &extension.name));
    if let Some(other) = added.find(|name| !KNOWN_EXTENSIONS.contains(&name.as_str())) {
        return refused(format!("HTTP filter `{other}` is not supported"));
    }
    // The fields from `stat_prefix` on are allowed but not read. Tidegate always sends the same values for them, and
    // the edge has that behaviour built in.
    only_fields!(&manager; route_specifier, request_headers_timeout, http_filters, common_http_protocol_options,
        max_request_headers_kb, access_log, early_header_mutation_extensions, http_protocol_options,
        original_ip_detection_extensions, normalize_path, stat_prefix,
        server_name, use_remote_address, xff_num_trusted_hops, internal_address_config, generate_request_id,
        preserve_external_request_id, strip_trailing_host_dot, local_reply_config)?;
    Ok((manager, rds.route_config_name))
}

fn http(
    manager: &HttpConnectionManager,
    routes: String,
    trusted: Option<TrustedHops>,
) -> Result<HttpSettings, InvalidResourceError> {
    let common = manager.common_http_protocol_options.unwrap_or_default();
    only_fields!(&common; idle_timeout)?;
    let limit = |time| duration(time).filter(|limit| !limit.is_zero()).unwrap_or(IDLE_DEFAULT);
    let jwt = manager.http_filters.iter().find(|filter| filter.name == extensions::JWT);
    let jwt_config = jwt.and_then(|filter| filter.config_type.as_ref());
    let discovers_tokens = matches!(jwt_config, Some(http_filter::ConfigType::ConfigDiscovery(_)));
    let jwt = if discovers_tokens { None } else { jwt };
    let default_host = manager.http_protocol_options.as_ref().map(|options| options.default_host_for_http_10.clone());
    Ok(HttpSettings {
        routes,
        trusted,
        headers_timeout: limit(manager.request_headers_timeout.as_ref()),
        idle_timeout: limit(common.idle_timeout.as_ref()),
        head_max: manager.max_request_headers_kb.map_or(60, |kib| kib.value.min(1024)) as usize * 1024,
        default_host: default_host.filter(|host| !host.is_empty()),
        keeps_paths: manager.normalize_path.is_some_and(|normalises| !normalises.value),
        forwarding_headers: manager.early_header_mutation_extensions.iter().flat_map(removed_headers).collect(),
        discovers_tokens,
        token_verifiers: jwt.map(token_verifiers).transpose()?.unwrap_or_default(),
    })
}

fn token_verifiers(filter: &HttpFilter) -> Result<BTreeMap<String, TokenVerifier>, InvalidResourceError> {
    match &filter.config_type {
        Some(http_filter::ConfigType::TypedConfig(config)) => super::token_verifiers(config),
        _ => refused(format!("HTTP filter `{}` is not supported in this form", filter.name)),
    }
}

/// The headers that an early header mutation removes.
fn removed_headers(extension: &TypedExtensionConfig) -> Vec<HeaderName> {
    let Some(config) = &extension.typed_config else { return Vec::new() };
    let config = typed_struct::decode(extensions::EARLY_MUTATION_TYPE, config).unwrap_or_default();
    let mutations = config["mutations"].as_array().into_iter().flatten();
    mutations.filter_map(|mutation| mutation["remove"].as_str()?.parse().ok()).collect()
}

/// The edge always writes Tidegate's format, so only the path is read.
fn access_log_path(logs: &[AccessLog]) -> Result<Option<Arc<str>>, InvalidResourceError> {
    let config = match logs {
        [] => return Ok(None),
        [AccessLog { config_type: Some(access_log::ConfigType::TypedConfig(config)), filter: None, .. }] => {
            typed_struct::decode(extensions::ACCESS_LOG_TYPE, config)
        }
        _ => None,
    };
    let path = config.as_ref().and_then(|config| config["path"].as_str());
    match path {
        Some(path) => Ok(Some(path.into())),
        None => refused("the setting `access_log` is not supported in this form"),
    }
}
