//! Parses an LDS listener: an address, and its route configuration or TCP cluster.
//!
//! Rejects TLS and any filter or setting that the edge does not implement.

use super::assignment::socket_address;
use super::{InvalidResourceError, decode, duration, only_fields, refused, text};
use envoy_types::pb::envoy::config::listener::v3::{FilterChain, Listener, filter};
use envoy_types::pb::envoy::extensions::filters::network::http_connection_manager::v3::{
    HttpConnectionManager, http_connection_manager::RouteSpecifier,
};
use envoy_types::pb::envoy::extensions::filters::network::tcp_proxy::v3::{TcpProxy, tcp_proxy::ClusterSpecifier};
use prost::Name;
use std::net::SocketAddr;
use std::time::Duration;
use tidegate_proto::metadata;

#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct ListenerSpec {
    pub(crate) name: String,
    pub(crate) address: SocketAddr,
    pub(crate) kind: ListenerKind,
}

/// The kind of traffic a listener serves.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum ListenerKind {
    Http(HttpSettings),
    /// Database sessions. Writer sessions belong to an epoch.
    Tcp {
        cluster: String,
        epoch: Option<u64>,
    },
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct HttpSettings {
    /// Name of the route configuration.
    pub(crate) routes: String,
    /// Time allowed from the first byte of a request to the end of its headers.
    pub(crate) headers_timeout: Option<Duration>,
}

impl ListenerSpec {
    /// Name of its route configuration, if it serves HTTP.
    pub(crate) fn routes(&self) -> Option<&String> {
        match &self.kind {
            ListenerKind::Http(http) => Some(&http.routes),
            ListenerKind::Tcp { .. } => None,
        }
    }

    /// Its epoch, if it is a writer route.
    pub(crate) fn epoch(&self) -> Option<u64> {
        match self.kind {
            ListenerKind::Http(_) => None,
            ListenerKind::Tcp { epoch, .. } => epoch,
        }
    }
}

fn tcp(name: &str, chain: &FilterChain, config: &[u8]) -> Result<ListenerKind, InvalidResourceError> {
    let proxy: TcpProxy = decode("listener", name, config)?;
    let (Some(ClusterSpecifier::Cluster(cluster)), None) = (proxy.cluster_specifier.clone(), &proxy.tunneling_config)
    else {
        return refused(format!("listener `{name}`: only plain TCP to one cluster is supported"));
    };
    let prefix = format!("listener `{name}`: ");
    only_fields!(prefix, &proxy; stat_prefix, cluster_specifier, idle_timeout, max_connect_attempts)?;
    let epoch = text(chain.metadata.as_ref(), metadata::EPOCH).map(|digits| digits.parse()).transpose();
    let epoch = epoch.map_err(|_| InvalidResourceError(format!("listener `{name}`: its epoch is not a number")))?;
    Ok(ListenerKind::Tcp { cluster, epoch })
}

pub(crate) fn listener(name: &str, value: &[u8]) -> Result<ListenerSpec, InvalidResourceError> {
    let listener: Listener = decode("listener", name, value)?;
    if listener.name != name {
        return refused(format!("listener `{name}`: the resource is named `{}`", listener.name));
    }
    let Some(address) = socket_address(listener.address.as_ref()) else {
        return refused(format!("listener `{name}`: its address is not an IP and a port"));
    };
    let [chain] = listener.filter_chains.as_slice() else {
        return refused(format!("listener `{name}`: exactly one filter chain is required"));
    };
    if chain.transport_socket.is_some() {
        return refused(format!("listener `{name}`: TLS is not supported"));
    }
    let [filter] = chain.filters.as_slice() else {
        return refused(format!("listener `{name}`: exactly one network filter is required"));
    };
    let Some(filter::ConfigType::TypedConfig(config)) = &filter.config_type else {
        return refused(format!("listener `{name}`: filter `{}` has no configuration", filter.name));
    };
    let prefix = format!("listener `{name}`: ");
    only_fields!(prefix, &listener; name, address, filter_chains, per_connection_buffer_limit_bytes, tcp_keepalive)?;
    only_fields!(prefix, chain; name, filters, metadata)?;
    if config.type_url == TcpProxy::type_url() {
        return Ok(ListenerSpec { kind: tcp(name, chain, &config.value)?, name: listener.name, address });
    }
    if config.type_url != HttpConnectionManager::type_url() {
        return refused(format!("listener `{name}`: filter `{}` is not supported", filter.name));
    }
    let manager: HttpConnectionManager = decode("listener", name, &config.value)?;
    let Some(RouteSpecifier::Rds(rds)) = &manager.route_specifier else {
        return refused(format!("listener `{name}`: only routes from RDS are supported"));
    };
    if let Some(other) = manager.http_filters.iter().find(|f| f.name != "envoy.filters.http.router") {
        return refused(format!("listener `{name}`: HTTP filter `{}` is not supported", other.name));
    }
    // The edge always behaves as Tidegate's values of the other listed fields specify.
    only_fields!(prefix, &manager; route_specifier, request_headers_timeout, http_filters, stat_prefix, server_name,
        http_protocol_options, use_remote_address, internal_address_config, generate_request_id,
        preserve_external_request_id, normalize_path, strip_trailing_host_dot, local_reply_config)?;
    let headers_timeout = duration(manager.request_headers_timeout.as_ref()).filter(|limit| !limit.is_zero());
    let settings = HttpSettings { routes: rds.route_config_name.clone(), headers_timeout };
    Ok(ListenerSpec { name: listener.name, address, kind: ListenerKind::Http(settings) })
}
