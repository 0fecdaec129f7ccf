//! Maps a validated fleet to the harness's addresses, limits and load.

use crate::network::Network;
use crate::ports::free_address;
use crate::schedule::ClassShare;
use crate::tls::Certificates;
use anyhow::{Context, Result, ensure};
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};
use std::net::SocketAddr;
use tidegate_domain::{ClassMatch, Fleet, Permitted};

/// Port of every backend, for both data and health checks.
pub(crate) const DATA_PORT: u16 = 8080;
/// Requests per second per proxy in a fleet with cells. Each client group has two proxies.
pub(crate) const CELL_RATE: u64 = 20;
/// Site of the single server, the reference hosts and the load generator.
pub(crate) const OUTSIDE: &str = "outside";

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Region {
    /// For example `aws/us-east-1`.
    pub name: String,
    /// For example `aws`.
    pub provider: String,
    /// Its site: the provider, or the region itself with emulated latency.
    #[serde(default)]
    pub site: String,
    /// For example `US`.
    pub jurisdiction: String,
    /// Declared capacity, milli-requests per second.
    pub capacity_milli_rps: u64,
    /// Capacity that weights may use, in milli-requests per second.
    pub safe_milli_rps: u64,
    /// Endpoint name → address.
    pub endpoints: BTreeMap<String, SocketAddr>,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Class {
    /// Value of the class header.
    pub name: String,
    /// Permitted jurisdictions. Empty means anywhere.
    pub permitted: BTreeSet<String>,
    /// 0 is the highest.
    pub priority: u8,
    /// Declared demand per client group, milli-requests per second.
    pub demand: BTreeMap<String, u64>,
}

impl Class {
    /// Whether the class is permitted in `jurisdiction`.
    pub(crate) fn is_permitted_in(&self, jurisdiction: &str) -> bool {
        self.permitted.is_empty() || self.permitted.contains(jurisdiction)
    }
}

/// A prober.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Vantage {
    /// For example `aws-1`.
    pub name: String,
    /// Its site: the provider, or the region with emulated latency.
    #[serde(rename = "place")]
    pub site: String,
    pub gossip: SocketAddr,
}

impl Vantage {
    pub(crate) fn metrics(&self) -> SocketAddr {
        (self.gossip.ip(), 9102).into()
    }
}

/// An `xds-server`.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct ServerAddresses {
    /// `server-1`, or for example `server-aws` with one per provider.
    pub name: String,
    #[serde(rename = "place")]
    pub site: String,
    pub api: SocketAddr,
    /// ADS, and all other gRPC.
    pub ads: SocketAddr,
    pub gossip: SocketAddr,
}

impl ServerAddresses {
    /// Reserves the ports of a fleet's only server on 127.0.0.1.
    pub fn on_loopback() -> anyhow::Result<Self> {
        Ok(Self {
            name: "server".to_owned(),
            site: String::new(),
            api: free_address()?,
            ads: free_address()?,
            gossip: free_address()?,
        })
    }
}

/// Layout of the control plane.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum ControlPlane {
    /// One server outside all providers, with a local store.
    Single,
    /// One server and one etcd member in each provider.
    EachProvider,
    /// Proxies in each provider, with addresses for both a cell and a server of a stretched etcd. `is_stretched` says
    /// which of them starts. `round_trip_ms` is added between providers.
    Cells { is_stretched: bool, round_trip_ms: u64 },
}

impl ControlPlane {
    /// Requests per second per proxy that leave enough headroom on two cores. Slow responses from an overloaded host
    /// would look like a failing region.
    pub fn rate(self) -> u64 {
        match self {
            Self::Single => 200,
            Self::EachProvider => 60,
            Self::Cells { .. } => CELL_RATE,
        }
    }
}

/// A proxy that Tidegate configures, or the static baseline Envoy.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Proxy {
    /// `envoy`, `edge`, `edge-us` or `anchor`. With cells, `envoy-GROUP` or `edge-GROUP`.
    pub name: String,
    /// The provider in which it runs, if any.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub provider: Option<String>,
    pub group: String,
    /// Jurisdiction in which it runs.
    pub jurisdiction: String,
    /// Listen address for clients.
    pub address: SocketAddr,
    /// Admin address, which serves its statistics.
    pub admin: SocketAddr,
}

impl Proxy {
    /// Each proxy has a site of its own.
    pub(crate) fn site(&self) -> String {
        self.provider.as_ref().map_or_else(|| self.name.clone(), |provider| format!("{provider}/{}", self.name))
    }
}

/// The complete layout. Written to `run.json`, so that a run can be evaluated without the fleet's files.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Topology {
    /// `namespaces` or `loopback`.
    pub network: String,
    /// Regions that serve.
    pub regions: Vec<Region>,
    /// Classes of the service under load.
    pub classes: Vec<Class>,
    pub vantages: Vec<Vantage>,
    /// Reference hosts by name.
    pub references: BTreeMap<String, SocketAddr>,
    pub proxies: Vec<Proxy>,
    /// Name of the listener that clients use.
    pub listener: String,
    /// `Host` that clients send.
    pub host: String,
    /// The first server starts first and becomes leader.
    #[serde(default)]
    pub servers: Vec<ServerAddresses>,
    /// Present if clients use HTTPS and backends require mTLS.
    pub tls: Option<Certificates>,
}

/// Granularity of sites. There is no added latency within a site.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Sites {
    /// A provider with all its regions.
    Provider,
    /// One site per region. The outside location stays a single site, shared with the server, references and load.
    Region,
}

impl Sites {
    fn site(self, region: &tidegate_domain::Region) -> String {
        let provider = region.name.provider.to_string();
        if self == Self::Provider || provider == OUTSIDE { provider } else { region.name.to_string() }
    }
}

/// Last octets of addresses.
mod last {
    pub(super) const SERVER: u8 = 2;
    pub(super) const REFERENCES: u8 = 3;
    pub(super) const PROXIES: u8 = 10;
    pub(super) const VANTAGES: u8 = 20;
    pub(super) const SERVERS: u8 = 40;
    pub(super) const ENDPOINTS: u8 = 50;
    pub(super) const CELL_PROXIES: u8 = 100;
}

/// Layout options in addition to the fleet.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Layout {
    /// The client groups of the DE and the US edges. With `None`, every group has proxies in its provider.
    pub groups: Option<Groups>,
    pub site_per: Sites,
    pub control: ControlPlane,
}

/// Assigns every component of `fleet` an address on `network`.
pub(crate) fn lay_out(fleet: &Fleet, network: &Network, layout: &Layout) -> Result<Topology> {
    let Layout { groups, site_per, control } = layout;
    ensure!(fleet.endpoints.len() <= 200, "the harness has addresses for at most 200 endpoints");
    let at = |base: u8, i: usize, port: u16| -> SocketAddr {
        (network.address(base.saturating_add(u8::try_from(i).unwrap_or(u8::MAX))), port).into()
    };
    let mut regions: Vec<Region> = Vec::new();
    for region in fleet.regions.iter().filter(|region| !region.vantage_only) {
        regions.push(Region {
            name: region.name.to_string(),
            provider: region.name.provider.to_string(),
            site: site_per.site(region),
            jurisdiction: region.jurisdiction.to_string(),
            capacity_milli_rps: region.capacity.0,
            safe_milli_rps: region.safe_utilisation.of(region.capacity.0),
            endpoints: BTreeMap::new(),
        });
    }
    for (i, endpoint) in fleet.endpoints.iter().enumerate() {
        let name = fleet.regions[endpoint.region.at()].name.to_string();
        if let Some(region) = regions.iter_mut().find(|r| r.name == name) {
            region.endpoints.insert(endpoint.name.to_string(), at(last::ENDPOINTS, i, DATA_PORT));
        }
    }
    let service = fleet.services.first().context("the fleet has no service")?;
    let classes = service.classes.iter().map(|c| class(fleet, *c)).collect();
    let vantages = fleet.vantages.iter().enumerate();
    let vantages = vantages.map(|(i, v)| Vantage {
        name: v.name.to_string(),
        site: site_per.site(&fleet.regions[v.region.at()]),
        gossip: at(last::VANTAGES, i, 7946),
    });
    let references = fleet.references.iter().enumerate();
    let references = references.map(|(i, r)| (r.name.to_string(), at(last::REFERENCES, i, 9000))).collect();
    let proxy = |i: usize, name: &str, group: &(String, String)| Proxy {
        name: name.to_owned(),
        provider: None,
        group: group.0.clone(),
        jurisdiction: group.1.clone(),
        address: at(last::PROXIES, i, service.listener.port),
        admin: at(last::PROXIES, i, 9901),
    };
    Ok(Topology {
        network: network.name().to_owned(),
        classes,
        vantages: vantages.collect(),
        references,
        proxies: match groups {
            Some(Groups { de, us }) => {
                vec![proxy(0, "envoy", de), proxy(1, "edge", de), proxy(2, "edge-us", us), proxy(3, "anchor", de)]
            }
            None => proxies_in_providers(fleet, service.listener.port, at),
        },
        listener: service.listener.name.to_string(),
        host: service.domains.iter().find(|d| !d.contains('*')).cloned().unwrap_or_else(|| "payroll".to_owned()),
        servers: servers(&regions, *control, at),
        regions,
        tls: None,
    })
}

/// An Envoy and an edge for each client group. A group's name ends in that of its provider.
fn proxies_in_providers(fleet: &Fleet, port: u16, at: impl Fn(u8, usize, u16) -> SocketAddr) -> Vec<Proxy> {
    let all = fleet.groups.iter().flat_map(|group| ["envoy", "edge"].map(|kind| (kind, group)));
    let proxy = |(i, (kind, group)): (usize, (&str, &tidegate_domain::ClientGroup))| Proxy {
        name: format!("{kind}-{}", group.name),
        provider: group.name.as_str().rsplit('-').next().map(str::to_owned),
        group: group.name.to_string(),
        jurisdiction: group.jurisdiction.to_string(),
        address: at(last::CELL_PROXIES, i, port),
        admin: at(last::CELL_PROXIES, i, 9901),
    };
    all.enumerate().map(proxy).collect()
}

/// One server outside, or one at the first site of each provider that serves.
fn servers(
    regions: &[Region],
    control: ControlPlane,
    at: impl Fn(u8, usize, u16) -> SocketAddr,
) -> Vec<ServerAddresses> {
    let server = |name: String, site: &str, (base, i): (u8, usize)| ServerAddresses {
        name,
        site: site.to_owned(),
        api: at(base, i, 8600),
        ads: at(base, i, 18000),
        gossip: at(base, i, 7946),
    };
    if control == ControlPlane::Single {
        return vec![server("server-1".to_owned(), OUTSIDE, (last::SERVER, 0))];
    }
    let mut out: Vec<ServerAddresses> = Vec::new();
    let kinds: &[&str] = if control == ControlPlane::EachProvider { &["server"] } else { &["server", "stretched"] };
    for (kind, region) in kinds.iter().flat_map(|kind| regions.iter().map(move |region| (kind, region))) {
        let name = format!("{kind}-{}", region.provider);
        if !out.iter().any(|s| s.name == name) {
            out.push(server(name, &region.site, (last::SERVERS, out.len())));
        }
    }
    out
}

fn class(fleet: &Fleet, ix: tidegate_domain::ClassIx) -> Class {
    let class = &fleet.classes[ix.at()];
    let name = match &class.matched_by {
        ClassMatch::Header { value, .. } => value.clone(),
        _ => class.name.to_string(),
    };
    let permitted = match &class.permitted {
        Permitted::Anywhere => BTreeSet::new(),
        Permitted::Only(set) => set.iter().map(ToString::to_string).collect(),
    };
    let demand = class.demand.iter().map(|d| (fleet.groups[d.group.at()].name.to_string(), d.load.0)).collect();
    Class { name, permitted, priority: class.priority, demand }
}

/// Name and jurisdiction of the client groups that the demo's edges belong to.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Groups {
    /// The group of the Envoy and of the edge in Germany.
    pub de: (String, String),
    /// The group of the edge in the United States.
    pub us: (String, String),
}

impl Groups {
    /// The first group in DE and the first in US.
    pub(crate) fn of(fleet: &Fleet) -> Result<Self> {
        let find = |jurisdiction: &str| {
            let found = fleet.groups.iter().find(|g| g.jurisdiction.as_str() == jurisdiction);
            let found = found.with_context(|| format!("the fleet has no client group in {jurisdiction}"))?;
            Ok::<_, anyhow::Error>((found.name.to_string(), found.jurisdiction.to_string()))
        };
        Ok(Self { de: find("DE")?, us: find("US")? })
    }
}

impl Topology {
    /// Providers that serve, in order of first appearance.
    pub(crate) fn providers(&self) -> Vec<String> {
        let mut out: Vec<String> = Vec::new();
        for region in &self.regions {
            if !out.contains(&region.provider) {
                out.push(region.provider.clone());
            }
        }
        out
    }
    /// The region whose matrix row applies to `site`: the site's own region, the first region in an edge's
    /// jurisdiction, or the only region of the outside location.
    pub(crate) fn row_of(&self, site: &str, fleet: &Fleet) -> Option<String> {
        let jurisdiction = self.proxy(site).map(|p| p.jurisdiction.clone());
        let near = |r: &&tidegate_domain::Region| match &jurisdiction {
            Some(jurisdiction) => r.jurisdiction.as_str() == jurisdiction,
            None => crate::network::is_within(&r.name.to_string(), site),
        };
        fleet.regions.iter().find(near).map(|r| r.name.to_string())
    }
    /// All sites of the network.
    pub(crate) fn sites(&self) -> BTreeMap<String, Vec<u8>> {
        let mut out: BTreeMap<String, Vec<u8>> = BTreeMap::new();
        let mut put = |site: &str, address: SocketAddr| {
            let std::net::IpAddr::V4(ip) = address.ip() else { return };
            let octets = out.entry(site.to_owned()).or_default();
            if !octets.contains(&ip.octets()[3]) {
                octets.push(ip.octets()[3]);
            }
        };
        for region in &self.regions {
            region.endpoints.values().for_each(|a| put(&region.site, *a));
        }
        self.vantages.iter().for_each(|v| put(&v.site, v.gossip));
        self.proxies.iter().for_each(|p| put(&p.site(), p.address));
        self.servers.iter().for_each(|s| put(&s.site, s.api));
        self.references.values().for_each(|a| put(OUTSIDE, *a));
        out
    }
    pub fn proxy(&self, name: &str) -> Option<&Proxy> {
        self.proxies.iter().find(|p| p.name == name)
    }
    pub(crate) fn region_of(&self, endpoint: &str) -> Option<&Region> {
        self.regions.iter().find(|r| r.endpoints.contains_key(endpoint))
    }
    pub(crate) fn class(&self, name: &str) -> Option<&Class> {
        self.classes.iter().find(|c| c.name == name)
    }
    /// One proxy's class mix, proportional to its group's declared demand. Classes forbidden there get one request in
    /// forty, to exercise their rejection.
    pub(crate) fn class_shares(&self, proxy: &Proxy) -> Vec<ClassShare> {
        let demand = |c: &Class| c.demand.get(&proxy.group).copied().unwrap_or(0);
        let allowed = |c: &&Class| c.is_permitted_in(&proxy.jurisdiction);
        let total: u64 = self.classes.iter().filter(allowed).map(demand).sum();
        let mut parts = Vec::new();
        for class in &self.classes {
            let refused = !class.is_permitted_in(&proxy.jurisdiction);
            let weight = if refused { (total / 40).max(1) } else { demand(class) };
            // The baseline does not enforce jurisdictions, so sending it forbidden classes measures nothing.
            if weight > 0 && !(refused && proxy.name == "anchor") {
                parts.push(ClassShare { class: class.name.clone(), weight, refused });
            }
        }
        parts
    }
}

#[cfg(test)]
pub(crate) mod tests;
