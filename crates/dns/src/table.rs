//! The table of one `dns-server`: its zones, their names, and the edges that each name may lead to.
//!
//! [`build`] makes the wire form on a server. [`Table`] is that form after validation.

mod from_plan;

pub use from_plan::build;

use hickory_proto::rr::Name;
use std::collections::BTreeSet;
use std::net::IpAddr;
use tidegate_domain::{Bps, CheckKind, CheckOptions, EdgeStatus, HealthCheck, Millis};
use tidegate_proto::v1;

/// The version of the wire form.
pub const FORMAT: u32 = 1;

/// Why a table cannot be served. The current one stays in use.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum TableError {
    #[error("the table has format {0}, but this program reads format {FORMAT}: upgrade dns-server")]
    Format(u32),
    #[error("{subject:?}: {problem}")]
    Invalid { subject: String, problem: String },
}

impl TableError {
    pub(crate) fn invalid(subject: &str, problem: &str) -> Self {
        Self::Invalid { subject: subject.to_owned(), problem: problem.to_owned() }
    }
}

/// The generation of a plan, and the term of a leader.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Version {
    pub generation: u64,
    pub term: u64,
}

/// A validated table.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Table {
    pub version: Version,
    pub zones: Vec<Zone>,
    pub edges: Vec<Edge>,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Zone {
    pub name: String,
    pub hostmaster: String,
    /// Never empty.
    pub name_servers: Vec<NameServer>,
    pub names: Vec<NameEntry>,
    pub geography: Vec<v1::DnsTableArea>,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub struct NameServer {
    pub host: String,
    pub addresses: Vec<IpAddr>,
}

/// A name whose answers lead to edges.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct NameEntry {
    pub name: String,
    pub ttl_seconds: u32,
    pub uses_cname: bool,
    /// Only the eligible edges.
    pub members: Vec<Member>,
}

/// An edge's part in the answers for one name.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Member {
    /// Position in [`Table::edges`].
    pub edge: usize,
    pub tier: u32,
    /// At least 1.
    pub weight: u32,
    pub share: Bps,
    /// Never [`EdgeStatus::Forbidden`].
    pub status: EdgeStatus,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Edge {
    pub group: String,
    pub area: String,
    /// Its addresses, or its one host name. Never empty.
    pub targets: Vec<Target>,
    /// The port that is probed.
    pub port: u16,
    pub check: HealthCheck,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Target {
    pub host: String,
    /// `None` if `host` is a host name.
    pub address: Option<IpAddr>,
    /// The plan omits it from answers.
    pub excluded: bool,
}

impl Edge {
    /// The name of its load balancer, if it has one instead of addresses.
    #[must_use]
    pub fn hostname(&self) -> Option<&str> {
        self.targets.iter().find(|target| target.address.is_none()).map(|target| target.host.as_str())
    }

    /// The name to which a CNAME in `zone` points for this edge.
    #[must_use]
    pub fn cname_target(&self, zone: &str) -> String {
        self.hostname().map_or_else(|| format!("{}.edge.{zone}", self.group), str::to_owned)
    }
}

impl Table {
    /// The longest time until probes find one of the edges dead.
    #[must_use]
    pub fn detection_time(&self) -> Millis {
        self.edges.iter().map(|edge| edge.check.full_rate_detection_time()).max().unwrap_or_default()
    }

    /// Whether one of its names has an edge or an address that the same name lacks in `other`.
    #[must_use]
    pub fn permits_more_than(&self, other: &Self) -> bool {
        !self.destinations().is_subset(&other.destinations())
    }

    fn destinations(&self) -> BTreeSet<Destination<'_>> {
        let mut destinations = BTreeSet::new();
        for entry in self.zones.iter().flat_map(|zone| &zone.names) {
            for edge in entry.members.iter().map(|member| &self.edges[member.edge]) {
                for target in &edge.targets {
                    destinations.insert(Destination { name: &entry.name, group: &edge.group, host: &target.host });
                }
            }
        }
        destinations
    }
}

#[derive(PartialEq, Eq, PartialOrd, Ord)]
struct Destination<'a> {
    name: &'a str,
    group: &'a str,
    host: &'a str,
}

impl TryFrom<&v1::DnsTable> for Table {
    type Error = TableError;

    /// Validates the whole table, including the edges that are only held in reserve.
    fn try_from(wire: &v1::DnsTable) -> Result<Self, TableError> {
        if wire.format != FORMAT {
            return Err(TableError::Format(wire.format));
        }
        let edges: Vec<Edge> = wire.edges.iter().map(edge).collect::<Result<_, _>>()?;
        let zones = wire.zones.iter().map(|wire| zone(wire, &edges)).collect::<Result<_, _>>()?;
        Ok(Self { version: Version { generation: wire.generation, term: wire.term }, zones, edges })
    }
}

/// Parses a DNS name that has no final dot.
pub(crate) fn dns_name(text: &str) -> Result<Name, TableError> {
    let name = Name::from_labels(text.split('.').map(str::as_bytes));
    name.map(|name| name.to_lowercase()).map_err(|_| TableError::invalid(text, "not a valid DNS name"))
}

fn zone(wire: &v1::DnsTableZone, edges: &[Edge]) -> Result<Zone, TableError> {
    dns_name(&wire.name)?;
    dns_name(&wire.hostmaster)?;
    if wire.name_servers.is_empty() {
        return Err(TableError::invalid(&wire.name, "the zone has no name server"));
    }
    Ok(Zone {
        name: wire.name.clone(),
        hostmaster: wire.hostmaster.clone(),
        name_servers: wire.name_servers.iter().map(name_server).collect::<Result<_, _>>()?,
        names: wire.names.iter().map(|name| name_entry(name, &wire.name, edges)).collect::<Result<_, _>>()?,
        geography: wire.geography.clone(),
    })
}

fn name_server(wire: &v1::DnsTableNameServer) -> Result<NameServer, TableError> {
    dns_name(&wire.host)?;
    let parse = |text: &String| text.parse().map_err(|_| TableError::invalid(text, "not an IP address"));
    let addresses = wire.addresses.iter().map(parse).collect::<Result<Vec<IpAddr>, _>>()?;
    Ok(NameServer { host: wire.host.clone(), addresses })
}

fn name_entry(wire: &v1::DnsTableName, zone: &str, edges: &[Edge]) -> Result<NameEntry, TableError> {
    let invalid = |problem: &str| TableError::invalid(&wire.name, problem);
    let name = dns_name(&wire.name)?;
    let apex = dns_name(zone)?;
    if !apex.zone_of(&name) {
        return Err(invalid("the name is outside its zone"));
    }
    if wire.uses_cname && name == apex {
        return Err(invalid("the apex of a zone cannot be a CNAME"));
    }
    let members: Vec<Member> = wire.members.iter().map(member).collect::<Result<_, _>>().map_err(invalid)?;
    for member in &members {
        let edge = edges.get(member.edge).ok_or_else(|| invalid("a member is not among the table's edges"))?;
        if wire.uses_cname {
            dns_name(&edge.cname_target(zone))?;
        } else if edge.hostname().is_some() {
            return Err(invalid("an edge has a host name, but the name does not use CNAMEs"));
        }
    }
    Ok(NameEntry { name: wire.name.clone(), ttl_seconds: wire.ttl_seconds, uses_cname: wire.uses_cname, members })
}

fn member(wire: &v1::DnsTableMember) -> Result<Member, &'static str> {
    let status = match wire.status() {
        v1::DnsTableStatus::Usable => EdgeStatus::Usable,
        v1::DnsTableStatus::NoRoute => EdgeStatus::NoRoute,
        v1::DnsTableStatus::Drained => EdgeStatus::Drained,
        v1::DnsTableStatus::Down => EdgeStatus::Down,
        v1::DnsTableStatus::Unspecified => return Err("a member has an unknown status"),
    };
    if wire.weight == 0 {
        return Err("a member has no weight");
    }
    let share = u16::try_from(wire.share).ok().and_then(|share| Bps::new(share).ok());
    let share = share.ok_or("a member's share is above 100%")?;
    Ok(Member { edge: wire.edge as usize, tier: wire.tier, weight: wire.weight, share, status })
}

fn edge(wire: &v1::DnsTableEdge) -> Result<Edge, TableError> {
    let invalid = |problem: &str| TableError::invalid(&wire.group, problem);
    let targets: Vec<Target> = wire.targets.iter().map(target).collect::<Result<_, _>>()?;
    let has_hostname = targets.iter().any(|target| target.address.is_none());
    if targets.is_empty() || (has_hostname && targets.len() > 1) {
        return Err(invalid("an edge needs either addresses or one host name"));
    }
    let probe = wire.probe.as_ref().ok_or_else(|| invalid("the edge has no probe"))?;
    let port = u16::try_from(probe.port).ok().filter(|port| *port != 0);
    let port = port.ok_or_else(|| invalid("the probe's port must be between 1 and 65535"))?;
    let check = health_check(probe).map_err(invalid)?;
    Ok(Edge { group: wire.group.clone(), area: wire.area.clone(), targets, port, check })
}

fn target(wire: &v1::DnsTableTarget) -> Result<Target, TableError> {
    let address: Option<IpAddr> = wire.host.parse().ok();
    if address.is_none() {
        dns_name(&wire.host)?;
    }
    if !HealthCheck::is_sendable(&wire.host) {
        return Err(TableError::invalid(&wire.host, "a host must not contain spaces or control characters"));
    }
    Ok(Target { host: wire.host.clone(), address, excluded: wire.excluded })
}

fn health_check(wire: &v1::DnsTableProbe) -> Result<HealthCheck, &'static str> {
    if !wire.path.starts_with('/') || !HealthCheck::is_sendable(&wire.path) || !HealthCheck::is_sendable(&wire.host) {
        return Err("the probe's path or host cannot be sent in a request");
    }
    let interval = Millis(u64::from(wire.interval_ms));
    let timeout = Millis(u64::from(wire.timeout_ms));
    let has_valid_interval = (HealthCheck::INTERVAL_MIN..=HealthCheck::INTERVAL_MAX).contains(&interval);
    let has_valid_timeout = (HealthCheck::TIMEOUT_MIN..=HealthCheck::TIMEOUT_MAX).contains(&timeout);
    if !has_valid_interval || !has_valid_timeout {
        return Err("the probe's interval or timeout is out of range");
    }
    let streak = |count: u32| u8::try_from(count.max(1)).map_err(|_| "the probe's thresholds must be at most 255");
    let host = if wire.host.is_empty() { None } else { Some(wire.host.clone()) };
    Ok(HealthCheck {
        kind: CheckKind::Http { path: wire.path.clone(), tls: wire.tls, host },
        interval,
        timeout,
        unhealthy_after: streak(wire.unhealthy_after)?,
        healthy_after: streak(wire.healthy_after)?,
        user_path: None,
        options: CheckOptions::default(),
    })
}
