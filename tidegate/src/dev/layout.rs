//! Chooses the loopback address of everything that `dev` starts, and checks that each is free.

use crate::args::dev::Dev;
use crate::failure::Failure;
use std::collections::BTreeMap;
use std::io::{self, ErrorKind};
use std::net::{IpAddr, Ipv4Addr, SocketAddr, TcpListener, UdpSocket};
use tidegate_domain::{EdgeLocation, Endpoint, Fleet, PublicAddress, ReferenceHost, UpstreamProtocol, Vantage};

const LOCALHOST: IpAddr = IpAddr::V4(Ipv4Addr::LOCALHOST);
const API_PORT: u16 = 8400;
const FREE_PORT_ATTEMPTS: usize = 20;

pub(super) struct Layout {
    pub(super) api: SocketAddr,
    pub(super) xds: SocketAddr,
    pub(super) gossip: SocketAddr,
    pub(super) vantages: Vec<(String, SocketAddr)>,
    pub(super) edges: Vec<Edge>,
    /// The instances of `dns-server` that the zones list, by name.
    pub(super) dns_servers: BTreeMap<String, SocketAddr>,
    /// Sample backends and their regions. Those that stand in for reference hosts have the region `reference/NAME`.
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

/// Where an edge's listeners go.
#[derive(Clone, Copy)]
enum ListenerPlacement {
    Configured,
    /// The configured ports, on the loopback address that the group declares, so that probers and DNS answers reach it.
    OwnAddress(IpAddr),
    FreePorts,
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

    /// Gossip and DNS use one port for both TCP and UDP.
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
        let edges = edges(fleet, args, &mut ports)?;
        let mut backends = if args.no_backends {
            Vec::new()
        } else {
            fleet.endpoints.iter().filter_map(|endpoint| backend(fleet, endpoint, &mut ports)).collect()
        };
        backends.extend(fleet.references.iter().filter_map(|host| reference(host, &mut ports)));
        let api = match args.api_port {
            Some(port) => ports.take((LOCALHOST, port).into()).map_err(|error| {
                Failure::new(format!("cannot listen on port {port} for the API: {error}"), "pass another --api-port")
            })?,
            None if args.free_ports => ports.any()?,
            None => ports.take((LOCALHOST, API_PORT).into()).or_else(|_| ports.any())?,
        };
        let mut dns_servers = BTreeMap::new();
        for server in fleet.ingress.zones.iter().flat_map(|zone| &zone.servers) {
            dns_servers.insert(server.name.to_string(), ports.any()?);
        }
        Ok(Self { api, xds: ports.any()?, gossip: ports.any()?, vantages, edges, dns_servers, backends })
    }
}

fn edges(fleet: &Fleet, args: &Dev, ports: &mut Reservations) -> Result<Vec<Edge>, Failure> {
    let mut declared = fleet.ingress.edges.iter().filter_map(|edge| edge.public.as_ref());
    let has_own_addresses = declared.any(|public| loopback_address(public).is_some());
    let mut edges = Vec::new();
    for (i, group) in fleet.groups.iter().enumerate() {
        let public = fleet.edge_of(i.into()).and_then(|edge| fleet.ingress.edges[edge.at()].public.as_ref());
        let placement = match public.and_then(loopback_address) {
            _ if args.free_ports => ListenerPlacement::FreePorts,
            Some(ip) => ListenerPlacement::OwnAddress(ip),
            // Only one edge can have the configured address, and a group may have declared that as its own.
            None if i == 0 && !has_own_addresses => ListenerPlacement::Configured,
            None => ListenerPlacement::FreePorts,
        };
        let listeners = listeners(fleet, placement, ports)?;
        let edge = Edge { group: group.name.to_string(), admin: ports.any()?, listeners };
        if let Some(public) = public {
            warn_if_not_probed(&edge, public);
        }
        edges.push(edge);
    }
    Ok(edges)
}

fn loopback_address(public: &PublicAddress) -> Option<IpAddr> {
    match &public.location {
        EdgeLocation::Addresses(addresses) => addresses.iter().copied().find(IpAddr::is_loopback),
        EdgeLocation::Hostname(_) => None,
    }
}

/// Probers check the address that a group declares, so their verdict is about this proxy only if it listens there.
fn warn_if_not_probed(edge: &Edge, public: &PublicAddress) {
    let probed = loopback_address(public).map(|ip| SocketAddr::new(ip, public.port));
    if edge.listeners.iter().any(|listener| Some(listener.address) == probed) {
        return;
    }
    eprintln!(
        "Probers check {} on port {} of {}, which is not the proxy that `dev` starts. To change that, give the group \
         an address such as 127.0.0.2 and omit --free-ports.",
        edge.group,
        public.port,
        public.location.hosts().join(", ")
    );
}

fn gossip(Vantage { name, gossip, .. }: &Vantage, ports: &mut Reservations) -> Result<(String, SocketAddr), Failure> {
    let Some(address) = gossip.parse::<SocketAddr>().ok().filter(|address| address.ip().is_loopback()) else {
        let what = format!("prober `{name}` has the gossip address {gossip}, but `dev` listens only on loopback");
        return Err(Failure::usage(what, "in a copy of the fleet, give each prober its own port on 127.0.0.1"));
    };
    let taken = |error| {
        let what = format!("cannot listen on {address} for prober `{name}`: {error}");
        Failure::new(what, "stop the program that uses the port, or change the prober's `gossip`")
    };
    Ok((name.to_string(), ports.take_gossip(address).map_err(taken)?))
}

fn listeners(fleet: &Fleet, placement: ListenerPlacement, ports: &mut Reservations) -> Result<Vec<Listener>, Failure> {
    let mut configured = BTreeMap::new();
    for listener in fleet.services.iter().map(|service| &service.listener) {
        let ip = listener.address.parse::<IpAddr>().ok().filter(IpAddr::is_loopback);
        configured.insert(listener.name.to_string(), (ip, listener.port));
        if let Some(port) = listener.settings.tls.as_ref().and_then(|tls| tls.redirect_port) {
            configured.insert(format!("{}/redirect", listener.name), (ip, port));
        }
        if let Some(port) = listener.settings.health_port {
            configured.insert(format!("{}/health", listener.name), (ip, port));
        }
    }
    let mut listeners = Vec::new();
    for (name, (ip, port)) in configured {
        let wanted = match placement {
            ListenerPlacement::OwnAddress(own) => SocketAddr::new(own, port),
            ListenerPlacement::Configured | ListenerPlacement::FreePorts => {
                SocketAddr::new(ip.unwrap_or(LOCALHOST), port)
            }
        };
        let taken = |error| {
            let what = format!("cannot listen on {wanted} for listener `{name}`: {error}");
            Failure::new(what, "pass --free-ports, or change the listener's `port`")
        };
        let address = match placement {
            ListenerPlacement::FreePorts => ports.any()?,
            ListenerPlacement::Configured | ListenerPlacement::OwnAddress(_) => ports.take(wanted).map_err(taken)?,
        };
        let is_moved = Some(address.ip()) != ip || address.port() != port;
        listeners.push(Listener { name, address, is_moved });
    }
    Ok(listeners)
}

/// The address of a reference host, if it is on this machine.
pub(super) fn local_reference(host: &ReferenceHost) -> Option<SocketAddr> {
    let address: SocketAddr = match host.address.strip_prefix("localhost:") {
        Some(port) => SocketAddr::new(LOCALHOST, port.parse().ok()?),
        None => host.address.parse().ok()?,
    };
    address.ip().is_loopback().then_some(address)
}

/// The stand-in for a loopback reference host at which nothing listens. A prober that reaches too few references takes
/// itself for cut off and does not vote, so nothing would fail over without them.
fn reference(host: &ReferenceHost, ports: &mut Reservations) -> Option<(SocketAddr, String)> {
    let address = ports.take(local_reference(host)?).ok()?;
    Some((address, format!("reference/{}", host.name)))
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
