//! `dns records`: the records and health checks that an operator creates at a DNS provider.
//!
//! Tidegate never calls a provider's API. There is one record for each address of a permitted edge, with a weight from
//! 1 to 100. The health URL answers 200 while the edge has a share or is held in reserve, and otherwise 503, for any
//! `Host`. Providers cannot check a private address, and Route 53 and Azure poll every 10 s at best.

use crate::args::Output;
use crate::config_files::{bundle, load};
use crate::failure::{DENIED, Failure};
use crate::ui::{out, print_marked, show, table};
use serde::Serialize;
use std::collections::BTreeSet;
use std::net::IpAddr;
use std::path::Path;
use tidegate_api::{Dns, DnsNameLine, DnsZoneLine, EdgeProbe, NameEdgeLine, PublicEdgeLine, render};
use tidegate_domain::SERVE_PATH;

/// The TTL of NS records and their addresses.
const DELEGATION_TTL_SECONDS: u64 = 3_600;
/// The TTL of a host's CNAME. It plays no part in a failover, because the CNAME does not change.
const HOST_TTL_SECONDS: u64 = 300;
/// The weights of a tier add up to about this. Route 53 takes up to 255, Azure Traffic Manager up to 1,000, and
/// Cloudflare takes hundredths.
const TIER_WEIGHT: u64 = 100;

/// JSON output of `dns records`.
#[derive(Debug, Serialize)]
struct Records {
    api_version: &'static str,
    zones: Vec<Delegation>,
    /// The names that a DNS provider serves.
    names: Vec<ProviderName>,
    /// The CNAME of each host that differs from its name.
    hosts: Vec<Record>,
}

/// The records that delegate a zone to `dns-server`.
#[derive(Debug, Serialize)]
struct Delegation {
    zone: String,
    records: Vec<Record>,
}

#[derive(Debug, Serialize)]
struct Record {
    name: String,
    ttl_seconds: u64,
    #[serde(rename = "type")]
    kind: &'static str,
    value: String,
}

#[derive(Debug, Serialize)]
struct ProviderName {
    name: String,
    ttl_seconds: u64,
    /// Only for permitted edges. A provider whose health checks all fail answers with any record that it has.
    records: Vec<WeightedRecord>,
    warnings: Vec<String>,
}

#[derive(Debug, Serialize)]
struct WeightedRecord {
    /// Counted from 1, without gaps.
    tier: u32,
    /// Relative to the other records of the same tier and type.
    weight: u64,
    group: String,
    #[serde(rename = "type")]
    kind: &'static str,
    value: String,
    health_check: HealthCheck,
}

#[derive(Debug, Serialize)]
struct HealthCheck {
    url: String,
    protocol: &'static str,
    port: u16,
    path: String,
    expected_status: u16,
}

/// Prints the records for configuration files, with their policy applied.
pub(super) fn offline(out: Output, dir: &Path) -> Result<u8, Failure> {
    let loaded = load(dir)?;
    let mask = bundle(&loaded)?.mask(&loaded.fleet, None).mask;
    let fleet = loaded.fleet.restricted(&mask, &[]);
    records(out, &render::dns::dns(&fleet, None, None))
}

/// Prints the records. Exits with [`DENIED`] if a name has no permitted edge, because its clients would get no answer.
pub(super) fn records(out: Output, dns: &Dns) -> Result<u8, Failure> {
    let records = Records {
        api_version: tidegate_api::VERSION,
        zones: dns.zones.iter().map(delegation).collect(),
        names: dns.names.iter().filter(|name| name.zone.is_none()).map(|name| provider_name(dns, name)).collect(),
        hosts: dns.names.iter().filter(|name| name.host != name.name).map(host_record).collect(),
    };
    show(out, &records, print_records)?;
    let mut code = 0;
    for name in dns.names.iter().filter(|name| name.state == "forbidden") {
        let classes = name.classes.join(", ");
        eprintln!("{} has no edge that is permitted for {classes}: list a client group that is", name.name);
        code = DENIED;
    }
    Ok(code)
}

fn address_type(address: &str) -> &'static str {
    if address.contains(':') { "AAAA" } else { "A" }
}

fn delegation(zone: &DnsZoneLine) -> Delegation {
    let record = |name: &str, kind, value: &str| Record {
        name: name.to_owned(),
        ttl_seconds: DELEGATION_TTL_SECONDS,
        kind,
        value: value.to_owned(),
    };
    let mut records: Vec<Record> =
        zone.name_servers.iter().map(|server| record(&zone.name, "NS", &server.host)).collect();
    for server in &zone.name_servers {
        records.extend(server.addresses.iter().map(|address| record(&server.host, address_type(address), address)));
    }
    Delegation { zone: zone.name.clone(), records }
}

fn host_record(name: &DnsNameLine) -> Record {
    Record { name: name.host.clone(), ttl_seconds: HOST_TTL_SECONDS, kind: "CNAME", value: name.name.clone() }
}

fn provider_name(dns: &Dns, name: &DnsNameLine) -> ProviderName {
    let permitted: Vec<&NameEdgeLine> = name.edges.iter().filter(|edge| edge.forbidden_class.is_none()).collect();
    let mut records = Vec::new();
    for (tier, members) in (1..).zip(permitted.chunk_by(|a, b| a.tier == b.tier)) {
        for kind in ["A", "AAAA", "CNAME"] {
            records.extend(weighted_records(dns, &name.name, tier, members, kind));
        }
    }
    let mut warnings = Vec::new();
    for edge in &name.edges {
        if let Some(class) = &edge.forbidden_class {
            warnings.push(format!("{} is forbidden for {class}: create no record for it, and delete any", edge.group));
        }
    }
    warnings.extend(provider_limits(&records));
    warnings.extend(name_limits(name, &records));
    ProviderName { name: name.name.clone(), ttl_seconds: name.ttl_seconds, records, warnings }
}

/// The values of an edge's records of one type.
fn values<'a>(edge: &'a PublicEdgeLine, kind: &str) -> Vec<&'a String> {
    if kind == "CNAME" {
        return edge.hostname.iter().collect();
    }
    edge.addresses.iter().filter(|address| address_type(address) == kind).collect()
}

/// The records of one tier and type. Each address gets a record, so that it has a health check of its own, and so an
/// edge's weight is divided among its addresses.
fn weighted_records(
    dns: &Dns,
    name: &str,
    tier: u32,
    members: &[&NameEdgeLine],
    kind: &'static str,
) -> Vec<WeightedRecord> {
    let total: u64 = members.iter().map(|member| u64::from(member.weight)).sum();
    let mut records = Vec::new();
    for member in members {
        let Some(edge) = dns.edge(&member.group) else { continue };
        let Some(probe) = &edge.probe else { continue };
        let targets = values(edge, kind);
        let divisor = (total * targets.len() as u64).max(1);
        let rounded = (u64::from(member.weight) * TIER_WEIGHT + divisor / 2) / divisor;
        records.extend(targets.into_iter().map(|value| WeightedRecord {
            tier,
            // Providers give the weight 0 a meaning of its own.
            weight: rounded.max(1),
            group: member.group.clone(),
            kind,
            value: value.clone(),
            health_check: health_check(name, value, probe),
        }));
    }
    records
}

fn health_check(name: &str, target: &str, probe: &EdgeProbe) -> HealthCheck {
    let protocol = if probe.tls { "https" } else { "http" };
    let host = if target.contains(':') { format!("[{target}]") } else { target.to_owned() };
    let path = format!("{SERVE_PATH}/{name}");
    let url = format!("{protocol}://{host}:{}{path}", probe.port);
    HealthCheck { url, protocol, port: probe.port, path, expected_status: 200 }
}

/// Whether a provider's health checkers, which are on the internet, cannot reach the address.
fn is_private(address: IpAddr) -> bool {
    match address {
        IpAddr::V4(address) => {
            let is_shared = matches!(address.octets(), [100, 64..=127, ..]);
            address.is_private() || address.is_loopback() || address.is_link_local() || is_shared
        }
        IpAddr::V6(address) => address.is_loopback() || address.is_unique_local() || address.is_unicast_link_local(),
    }
}

fn name_limits(name: &DnsNameLine, records: &[WeightedRecord]) -> Vec<String> {
    let mut warnings = Vec::new();
    for record in records {
        // AWS starts the names of some internal load balancers this way.
        if record.value.parse().is_ok_and(is_private) || record.value.starts_with("internal-") {
            let fix = format!("give {} a public address, or use dns-server", record.group);
            warnings.push(format!("{} is private, so a DNS provider cannot check it: {fix}", record.value));
        }
    }
    // Only a DNS query could tell whether a name such as `shop.co.uk` is an apex.
    if name.host == name.name && records.iter().any(|record| record.kind == "CNAME") {
        let fix = "use your provider's alias records, or give the groups `addresses`";
        warnings.push(format!("if {} is the apex of its zone, it cannot have CNAME records: {fix}", name.name));
    }
    if name.provider_delay_ms.is_none() && !records.is_empty() {
        let fix = "set it to your provider's polling interval times the failures that it waits for";
        warnings.push(format!("without `providerDelay`, a drain assumes that your provider needs 2 minutes: {fix}"));
    }
    warnings
}

/// Warnings about records that providers cannot take as they are.
fn provider_limits(records: &[WeightedRecord]) -> Vec<String> {
    let groups_with = |kind: &str| -> BTreeSet<&String> {
        records.iter().filter(|record| record.kind == kind).map(|record| &record.group).collect()
    };
    let ipv4 = groups_with("A");
    let ipv6 = groups_with("AAAA");
    let has_addresses = !ipv4.is_empty() || !ipv6.is_empty();
    let urls: BTreeSet<_> =
        records.iter().map(|record| (record.health_check.protocol, record.health_check.port)).collect();
    let mut warnings = Vec::new();
    if has_addresses && !groups_with("CNAME").is_empty() {
        warnings.push(
            "a name cannot have both CNAME and address records: give each address a host name of its own, and use a \
             CNAME to that",
        );
    }
    if !ipv4.is_empty() && !ipv6.is_empty() && ipv4 != ipv6 {
        warnings.push(
            "some edges lack an IPv4 or an IPv6 address, and providers fail over each type by itself: give every \
             edge an address of each type that you create",
        );
    }
    if urls.len() > 1 {
        warnings.push(
            "the health checks differ in port or protocol, which an Azure profile or a Cloudflare pool shares: use \
             one profile or pool for each",
        );
    }
    warnings.into_iter().map(str::to_owned).collect()
}

fn print_records(records: &Records) {
    if records.zones.is_empty() && records.names.is_empty() {
        return out!("nothing to create: this fleet has no document of kind DnsName");
    }
    for delegation in &records.zones {
        out!("Delegate {} in its parent zone. Create no DS record, because dns-server does not sign.", delegation.zone);
        out!("{}\n", record_table(&delegation.records));
    }
    for name in &records.names {
        print_provider_name(name);
    }
    if !records.hosts.is_empty() {
        out!("Then point each host at its name. A zone's apex cannot be a CNAME: make it a DnsName of its own.");
        out!("{}\n", record_table(&records.hosts));
    }
    eprintln!("once the records exist, verify them with `tidegate check`");
}

/// Names have their final dot, without which a zone file would append its origin.
fn record_table(records: &[Record]) -> String {
    let rows = records.iter().map(|record| {
        let dot = if matches!(record.kind, "NS" | "CNAME") { "." } else { "" };
        let value = format!("{}{dot}", record.value);
        vec![format!("{}.", record.name), record.ttl_seconds.to_string(), record.kind.to_owned(), value]
    });
    table(&["NAME", "TTL", "TYPE", "VALUE"], rows)
}

fn print_provider_name(name: &ProviderName) {
    if name.records.is_empty() {
        out!("Create no record for {}.", name.name);
    } else {
        out!(
            "Create {} with a TTL of {} s. The first tier with a healthy record answers.",
            name.name,
            name.ttl_seconds
        );
        let rows = name.records.iter().map(|record| {
            vec![
                record.tier.to_string(),
                record.weight.to_string(),
                record.group.clone(),
                record.kind.to_owned(),
                record.value.clone(),
                record.health_check.url.clone(),
                record.health_check.expected_status.to_string(),
            ]
        });
        out!("{}", table(&["TIER", "WEIGHT", "EDGE", "TYPE", "VALUE", "HEALTH CHECK", "EXPECT"], rows));
    }
    print_marked("warning", &name.warnings);
    out!("");
}
