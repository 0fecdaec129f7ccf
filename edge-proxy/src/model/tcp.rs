//! Parses a TCP cluster: the database members that a route forwards to, with their addresses inline.
//!
//! Rejects a member that is outside the permitted countries or has no jurisdiction.

use super::cluster::{connect_timeout, permitted};
use super::{InvalidResourceError, refused, text};
use envoy_types::pb::envoy::config::cluster::v3::Cluster;
use envoy_types::pb::envoy::config::core::v3::{address::Address, socket_address::PortSpecifier};
use envoy_types::pb::envoy::config::endpoint::v3::{LbEndpoint, lb_endpoint::HostIdentifier};
use prost::Message;
use std::time::Duration;
use tidegate_proto::metadata;

/// An IP address or a host name, and a port.
pub(crate) type HostPort = (String, u16);

#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct TcpCluster {
    pub(crate) members: Vec<HostPort>,
    pub(crate) connect_timeout: Duration,
}

/// Returns `None` if the cluster is not marked as TCP.
pub(crate) fn tcp_cluster(name: &str, value: &[u8]) -> Result<Option<TcpCluster>, InvalidResourceError> {
    let is_tcp =
        |cluster: &Cluster| text(cluster.metadata.as_ref(), metadata::PROTOCOL).as_deref() == Some(metadata::TCP);
    let Some(cluster) = Cluster::decode(value).ok().filter(is_tcp) else { return Ok(None) };
    if cluster.name != name {
        return refused(format!("cluster `{name}`: the resource is named `{}`", cluster.name));
    }
    if cluster.transport_socket.is_some() || !cluster.transport_socket_matches.is_empty() {
        return refused(format!("cluster `{name}`: TLS to endpoints is not supported"));
    }
    let permitted = permitted(name, &cluster)?;
    let mut members = Vec::new();
    for endpoint in cluster.load_assignment.iter().flat_map(|a| &a.endpoints).flat_map(|l| &l.lb_endpoints) {
        let Some((host, port)) = host_port(endpoint) else {
            return refused(format!("cluster `{name}`: an endpoint's address is not a host and a port"));
        };
        let country = text(endpoint.metadata.as_ref(), metadata::JURISDICTION);
        let country = country.as_deref().unwrap_or("an unknown jurisdiction");
        if permitted.as_ref().is_some_and(|set| !set.contains(country)) {
            return refused(format!(
                "cluster `{name}`: {host}:{port} is in {country}, where this data is not permitted"
            ));
        }
        members.push((host, port));
    }
    Ok(Some(TcpCluster { members, connect_timeout: connect_timeout(&cluster) }))
}

fn host_port(listed: &LbEndpoint) -> Option<HostPort> {
    let Some(HostIdentifier::Endpoint(endpoint)) = &listed.host_identifier else { return None };
    let Some(Address::SocketAddress(socket)) = &endpoint.address.as_ref()?.address else { return None };
    let Some(PortSpecifier::PortValue(port)) = socket.port_specifier else { return None };
    Some((socket.address.clone(), u16::try_from(port).ok()?))
}
