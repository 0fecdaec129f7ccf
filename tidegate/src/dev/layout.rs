//! Chooses the loopback address of everything that `dev` starts, and checks that each is free.

use super::Dev;
use crate::failure::Failure;
use std::collections::BTreeMap;
use std::io::{self, ErrorKind};
use std::net::{IpAddr, Ipv4Addr, SocketAddr, TcpListener, UdpSocket};
use tidegate_domain::{Endpoint, Fleet, UpstreamProtocol, Vantage};

const LOCALHOST: IpAddr = IpAddr::V4(Ipv4Addr::LOCALHOST);
const API_PORT: u16 = 8400;
const FREE_PORT_ATTEMPTS: usize = 20;

pub(super) struct Layout {
    pub(super) api: SocketAddr,
    pub(super) xds: SocketAddr,
    pub(super) gossip: SocketAddr,
    pub(super) vantages: Vec<(String, SocketAddr)>,
    pub(super) edges: Vec<Edge>,
    /// Sample backends and their regions.
    pub(super) backends: Vec<(SocketAddr, String)>,
}

pub(super) struct Edge {
    pub(super) group: String,
    pub(super) admin: SocketAddr,
    pub(super) listeners: Vec<Listener>,
}

pub(super) struct Listener {
    pub(super) name: String,
    pub(super) address: SocketAddr,
    /// The address differs from the configured one.
    pub(super) is_moved: bool,
}

/// Holds each address until all are chosen, so that none is chosen twice.
#[derive(Default)]
struct Reservations(Vec<TcpListener>);

impl Reservations {
    fn take(&mut self, address: SocketAddr) -> io::Result<SocketAddr> {
        let socket = TcpListener::bind(address)?;
        let address = socket.local_addr();
        self.0.push(socket);
        address
    }

    /// Gossip uses one port for both TCP and UDP.
    fn take_gossip(&mut self, address: SocketAddr) -> io::Result<SocketAddr> {
        let tcp_address = self.take(address)?;
        UdpSocket::bind(tcp_address)?.local_addr()
    }

    fn any(&mut self) -> Result<SocketAddr, Failure> {
        let found = (0..FREE_PORT_ATTEMPTS).find_map(|_| self.take_gossip((LOCALHOST, 0).into()).ok());
        found.ok_or_else(|| Failure::new("found no free port on 127.0.0.1", "check the limit on open files"))
    }
}

impl Layout {
    pub(super) fn choose(fleet: &Fleet, args: &Dev) -> Result<Self, Failure> {
        let mut ports = Reservations::default();
        let vantages = fleet.vantages.iter().map(|vantage| gossip(vantage, &mut ports)).collect::<Result<_, _>>()?;
        let mut edges = Vec::new();
        for (i, group) in fleet.groups.iter().enumerate() {
            // Only one edge can have the configured ports.
            let on_free_ports = args.free_ports || i > 0;
            let listeners = listeners(fleet, on_free_ports, &mut ports)?;
            edges.push(Edge { group: group.name.to_string(), admin: ports.any()?, listeners });
        }
        let backends = if args.no_backends {
            Vec::new()
        } else {
            fleet.endpoints.iter().filter_map(|endpoint| backend(fleet, endpoint, &mut ports)).collect()
        };
        let api = match args.api_port {
            Some(port) => ports.take((LOCALHOST, port).into()).map_err(|error| {
                Failure::new(format!("cannot listen on port {port} for the API: {error}"), "pass another --api-port")
            })?,
            None if args.free_ports => ports.any()?,
            None => ports.take((LOCALHOST, API_PORT).into()).or_else(|_| ports.any())?,
        };
        Ok(Self { api, xds: ports.any()?, gossip: ports.any()?, vantages, edges, backends })
    }
}

fn gossip(Vantage { name, gossip, .. }: &Vantage, ports: &mut Reservations) -> Result<(String, SocketAddr), Failure> {
    let Some(address) = gossip.parse::<SocketAddr>().ok().filter(|address| address.ip().is_loopback()) else {
        let what = format!("vantage `{name}` has the gossip address {gossip}, but `dev` listens only on loopback");
        return Err(Failure::usage(what, "in a copy of the fleet, give each vantage its own port on 127.0.0.1"));
    };
    let taken = |error| {
        let what = format!("cannot listen on {address} for vantage `{name}`: {error}");
        Failure::new(what, "stop the program that uses the port, or change the vantage's `gossip`")
    };
    Ok((name.to_string(), ports.take_gossip(address).map_err(taken)?))
}

fn listeners(fleet: &Fleet, on_free_ports: bool, ports: &mut Reservations) -> Result<Vec<Listener>, Failure> {
    let mut configured = BTreeMap::new();
    for listener in fleet.services.iter().map(|service| &service.listener) {
        let ip = listener.address.parse::<IpAddr>().ok().filter(IpAddr::is_loopback);
        configured.insert(listener.name.to_string(), (ip, listener.port));
        if let Some(port) = listener.settings.tls.as_ref().and_then(|tls| tls.redirect_port) {
            configured.insert(format!("{}/redirect", listener.name), (ip, port));
        }
    }
    let mut listeners = Vec::new();
    for (name, (ip, port)) in configured {
        let wanted = SocketAddr::new(ip.unwrap_or(LOCALHOST), port);
        let taken = |error| {
            let what = format!("cannot listen on {wanted} for listener `{name}`: {error}");
            Failure::new(what, "pass --free-ports, or change the listener's `port`")
        };
        let address = if on_free_ports { ports.any()? } else { ports.take(wanted).map_err(taken)? };
        listeners.push(Listener { name, address, is_moved: on_free_ports || ip.is_none() });
    }
    Ok(listeners)
}

/// The sample backend for a loopback endpoint at which nothing listens.
fn backend(fleet: &Fleet, endpoint: &Endpoint, ports: &mut Reservations) -> Option<(SocketAddr, String)> {
    let ip = if endpoint.host == "localhost" { LOCALHOST } else { endpoint.host.parse().ok()? };
    let address = SocketAddr::new(ip, endpoint.port);
    let service = &fleet.services[endpoint.service.at()];
    if !ip.is_loopback() {
        return None;
    }
    let is_plain_http = !service.uses_upstream_tls() && service.upstream_protocol() == UpstreamProtocol::Http1;
    let why = match ports.take(address) {
        Ok(_) if is_plain_http => return Some((address, fleet.regions[endpoint.region.at()].name.to_string())),
        Ok(_) => "its service needs TLS or HTTP/2".to_owned(),
        Err(error) if error.kind() == ErrorKind::AddrInUse => "another program listens there".to_owned(),
        Err(error) => error.to_string(),
    };
    eprintln!("No sample backend for {} at {address}: {why}.", endpoint.name);
    None
}
