//! DNS names, the edges that they lead to, and the DNS servers that answer for them.

use crate::{EventLine, VoteLine};
use serde::{Deserialize, Serialize};
use std::ops::Not;

/// `GET /v1/dns`. The lists are empty for a fleet in which no client group declares a region or a public address.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
pub struct Dns {
    /// `tidegate/v1`.
    pub api_version: String,
    /// Committed generation.
    pub generation: u64,
    pub names: Vec<DnsNameLine>,
    pub edges: Vec<PublicEdgeLine>,
    /// The zones that are delegated to `dns-server`.
    pub zones: Vec<DnsZoneLine>,
    /// The instances of `dns-server` that the zones list.
    pub servers: Vec<DnsServerLine>,
}

/// One DNS name. Like all names here, it is in lower case and has no final dot.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
pub struct DnsNameLine {
    pub name: String,
    /// The host that clients ask for: the name itself, or a CNAME to it.
    pub host: String,
    pub ttl_seconds: u64,
    /// How long its DNS provider takes to act on a health URL; absent if that is not declared.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub provider_delay_ms: Option<u64>,
    /// The delegated zone that holds it; absent if a DNS provider serves it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub zone: Option<String>,
    /// The classes whose countries an edge must be in.
    pub classes: Vec<String>,
    /// `ok`; `degraded` if a permitted edge is not usable, or has a dead address; `failing-open` if none is usable, so
    /// that it answers with those that it has; `forbidden` if no edge is permitted; `unplanned` before its first plan;
    /// `unknown` if all are usable, but the probers have no verdict on one.
    pub state: String,
    /// Its edges, tier by tier.
    pub edges: Vec<NameEdgeLine>,
    /// All edges to which it must not lead, including those that it does not list.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub forbidden_groups: Vec<String>,
}

/// An edge's part in the answers for one name.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
pub struct NameEdgeLine {
    /// Client group.
    pub group: String,
    /// Counted from 1. The first tier with a usable edge answers.
    pub tier: u32,
    /// Configured weight within the tier.
    pub weight: u32,
    /// `usable`, `no-route`, `drained`, `down`, `forbidden` or `unplanned`.
    pub status: String,
    /// Planned share of the answers, in basis points.
    pub share_bps: u16,
    /// Whether the plan makes its health URL for this name answer 200: it has a share, or is held in reserve.
    pub offered: bool,
    /// A class of the name that may not enter the edge's country; absent if the edge is permitted.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub forbidden_class: Option<String>,
}

/// A client group that declares its region or its public address.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
pub struct PublicEdgeLine {
    /// Client group.
    pub group: String,
    pub jurisdiction: String,
    /// The region that hosts its proxies, if it is declared.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub region: Option<String>,
    /// Its public IP addresses; empty if it has a `hostname` or declares only its region.
    pub addresses: Vec<String>,
    /// The name of its load balancer.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub hostname: Option<String>,
    /// Where it answers the health URLs; absent if it has no public address.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub probe: Option<EdgeProbe>,
    /// `healthy`, `degraded`, `down` or `unknown`; `not probed` if it has no public address.
    pub health: String,
    /// Time in this state, in milliseconds.
    pub for_ms: u64,
    /// Summary of the votes, such as `seen by 5 of 6 eligible probers`.
    pub evidence: String,
    /// Individual votes; absent while it is healthy.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub votes: Vec<VoteLine>,
    /// Addresses that `dns-server` omits from its answers, because they are down while the edge has a live one.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub excluded_addresses: Vec<String>,
    /// Whether it asks its clients to reconnect, so that they resolve their name again; absent if not.
    #[serde(default, skip_serializing_if = "Not::not")]
    pub recycling: bool,
}

/// How probers and DNS providers reach an edge's health URLs.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
pub struct EdgeProbe {
    pub port: u16,
    pub tls: bool,
}

/// A zone that is delegated to `dns-server`.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
pub struct DnsZoneLine {
    pub name: String,
    pub name_servers: Vec<NameServerLine>,
}

/// One NS record of a zone.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
pub struct NameServerLine {
    /// The instance of `dns-server`.
    pub server: String,
    /// The target of the record.
    pub host: String,
    /// May be empty if `host` lies outside the zone.
    pub addresses: Vec<String>,
}

/// One instance of `dns-server`.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
pub struct DnsServerLine {
    /// Also the name in its certificate.
    pub name: String,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub region: Option<String>,
    pub zones: Vec<String>,
    /// `synced` if it has acknowledged the current table, `stale` if it has not, `nacked` if it has refused it, or
    /// `disconnected`. With cells, one that is not connected and runs outside this cell's regions is `not in this cell`.
    pub state: String,
    /// The servers that it is connected to.
    pub connected_to: Vec<String>,
    /// Program version; absent if it is disconnected.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub version: Option<String>,
    /// The generation that it last acknowledged; absent if none is known.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub acked_generation: Option<u64>,
    /// Its reason for refusing the table.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub error: Option<String>,
}

/// `GET /v1/explain/name/{name}`: where a DNS name leads, and why. `name` may also be its host.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
pub struct NameExplanation {
    /// `tidegate/v1`.
    pub api_version: String,
    pub name: DnsNameLine,
    /// Who answers for the name, the reasons for its shares, and the alarms and drains that concern it.
    pub messages: Vec<String>,
    /// The name's edges, with their verdicts.
    pub edges: Vec<PublicEdgeLine>,
    /// The instances of `dns-server` that answer for it.
    pub servers: Vec<DnsServerLine>,
    /// Recent events about the name and its edges, oldest first.
    pub recent_events: Vec<EventLine>,
}

impl DnsServerLine {
    /// The state of an instance that probably follows another cell, so that nothing is known about it here.
    pub const ELSEWHERE: &str = "not in this cell";
}

impl Dns {
    /// The DNS servers that should be connected to the answering server's cell.
    #[must_use]
    pub fn expected_servers(&self) -> Vec<&DnsServerLine> {
        self.servers.iter().filter(|server| server.state != DnsServerLine::ELSEWHERE).collect()
    }

    #[must_use]
    pub fn edge(&self, group: &str) -> Option<&PublicEdgeLine> {
        self.edges.iter().find(|edge| edge.group == group)
    }

    /// The name that is called `text`, or else the one whose host it is. Case and a final dot do not matter.
    #[must_use]
    pub fn name(&self, text: &str) -> Option<&DnsNameLine> {
        let text = text.strip_suffix('.').unwrap_or(text);
        let by_name = self.names.iter().find(|line| line.name.eq_ignore_ascii_case(text));
        by_name.or_else(|| self.names.iter().find(|line| line.host.eq_ignore_ascii_case(text)))
    }
}

impl DnsNameLine {
    #[must_use]
    pub fn edge(&self, group: &str) -> Option<&NameEdgeLine> {
        self.edges.iter().find(|edge| edge.group == group)
    }
}
