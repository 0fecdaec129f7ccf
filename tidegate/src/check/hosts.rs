//! Checks that a host leads only to edges that are declared and permitted.
//!
//! A weighted name gives one edge at a time, and a resolver repeats it until its TTL ends. So each name on the way is
//! also queried many times at its authoritative servers. A record that they hold in reserve is still never seen.
//!
//! Each name is queried 48 times for each address type, so the authoritative servers must be reachable. The check also
//! fails if the host has no address, or leads to a `hostname` that does not resolve.
//!
//! An alias record hides a load balancer's name, and its addresses can vary. So an unknown address is only a warning if
//! the name lists a group with a `hostname`, and no forbidden group has one.

use super::findings::{Findings, joined};
use futures::future::join_all;
use hickory_proto::op::Message;
use hickory_proto::rr::RData;
use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;
use tidegate_api::render::counted;
use tidegate_api::{CheckLine, Dns, DnsNameLine, PublicEdgeLine};
use tidegate_detector::lookup::{ADDRESS_TYPES, Lookup, address, is_conclusive, text};

pub(super) const CHECK: &str = "hosts lead to permitted edges";

/// The queries for each address type of a name, divided among its authoritative servers. They miss a record that has
/// a tenth of the weight about once in 150 checks.
const SAMPLES: usize = 48;
/// The most names that are followed from one host.
const NAMES_MAX: usize = 32;

const CREATE_RECORDS: &str = "create the records that `tidegate dns records` prints";

/// Everything that the answers for a host contained.
#[derive(Debug, Default)]
struct Seen {
    addresses: BTreeSet<IpAddr>,
    /// The targets of CNAME records.
    aliases: BTreeSet<String>,
    /// The number of responses from authoritative servers.
    authoritative: usize,
    /// The names for which no authoritative server responded.
    unsampled: Vec<String>,
    /// Why the resolver gave no result for a name.
    errors: Vec<String>,
}

impl Seen {
    /// Takes the records that `owner` has. Those of its CNAME's target are taken when that is queried.
    fn add(&mut self, owner: &str, response: &Message) {
        for record in response.answers.iter().filter(|record| text(&record.name) == owner) {
            self.addresses.extend(address(record));
            if let RData::CNAME(target) = &record.data {
                self.aliases.insert(text(&target.0));
            }
        }
    }
}

/// The client groups at each address: those that declare it, and those whose `hostname` resolves to it.
pub(super) async fn edge_addresses(lookup: Lookup, dns: &Dns) -> BTreeMap<IpAddr, Vec<&PublicEdgeLine>> {
    let mut edges: BTreeMap<IpAddr, Vec<&PublicEdgeLine>> = BTreeMap::new();
    for edge in &dns.edges {
        let mut addresses: BTreeSet<IpAddr> = edge.addresses.iter().filter_map(|text| text.parse().ok()).collect();
        if let Some(hostname) = &edge.hostname {
            addresses.extend(lookup.addresses(hostname).await.unwrap_or_default());
        }
        for address in addresses {
            edges.entry(address).or_default().push(edge);
        }
    }
    edges
}

pub(super) async fn check(
    lookup: Lookup,
    dns: &Dns,
    name: &DnsNameLine,
    edge_addresses: &BTreeMap<IpAddr, Vec<&PublicEdgeLine>>,
) -> Vec<CheckLine> {
    let mut findings = Findings::new(CHECK, &name.host);
    let seen = follow(lookup, dns, &name.host, &mut findings).await;
    let is_alias = |edge: &&PublicEdgeLine| edge.hostname.as_ref().is_some_and(|host| seen.aliases.contains(host));
    let mut reached: Vec<&PublicEdgeLine> = dns.edges.iter().filter(is_alias).collect();
    let mut unknown = Vec::new();
    for address in &seen.addresses {
        match edge_addresses.get(address) {
            Some(edges) => reached.extend(edges.iter().copied()),
            None => unknown.push(*address),
        }
    }
    for edge in &reached {
        check_edge(name, edge, &mut findings);
        if let Some(hostname) = &edge.hostname
            && !edge_addresses.values().flatten().any(|known| known.group == edge.group)
        {
            let found = format!("leads to {} at {hostname}, which did not resolve", edge.group);
            findings.fail(&found, "correct the group's `hostname`, or restore its load balancer");
        }
    }
    if !unknown.is_empty() {
        report_unknown(dns, name, &unknown, &mut findings);
    }
    if reached.is_empty() && unknown.is_empty() {
        report_no_address(name, &seen, &mut findings);
    } else {
        report_limits(name, &seen, &mut findings);
    }
    let groups: BTreeSet<&String> = reached.iter().map(|edge| &edge.group).collect();
    findings.or_ok(&format!("saw {} in {}", joined(groups), counted(seen.authoritative, "authoritative answer")))
}

/// Queries `host` and every name that it leads to, up to the edges' own host names.
async fn follow(lookup: Lookup, dns: &Dns, host: &str, findings: &mut Findings) -> Seen {
    let mut seen = Seen::default();
    let mut done: BTreeSet<String> = dns.edges.iter().filter_map(|edge| edge.hostname.clone()).collect();
    let mut owner = host.to_owned();
    for _ in 0..NAMES_MAX {
        query_name(lookup, &owner, &mut seen).await;
        done.insert(owner);
        let Some(next) = seen.aliases.difference(&done).next() else { return seen };
        owner = next.clone();
    }
    findings.warn(&format!("followed only its first {NAMES_MAX} names"), "shorten its chain of CNAME records");
    seen
}

async fn query_name(lookup: Lookup, owner: &str, seen: &mut Seen) {
    for kind in ADDRESS_TYPES {
        match lookup.resolve(owner, kind).await {
            Ok(response) if is_conclusive(&response) => seen.add(owner, &response),
            Ok(response) => seen.errors.push(format!("{} for {owner}", response.metadata.response_code)),
            Err(error) => seen.errors.push(format!("{error:#}")),
        }
    }
    let servers = lookup.name_servers(owner).await;
    let rounds = SAMPLES.div_ceil(servers.len().max(1));
    let samples = join_all(servers.iter().map(|server| sample(lookup, *server, owner, rounds))).await;
    let responses: Vec<Message> = samples.into_iter().flatten().collect();
    if responses.is_empty() {
        seen.unsampled.push(owner.to_owned());
    }
    seen.authoritative += responses.len();
    responses.iter().for_each(|response| seen.add(owner, response));
}

/// Queries one server repeatedly, until it fails to give an authoritative response.
async fn sample(lookup: Lookup, server: IpAddr, owner: &str, rounds: usize) -> Vec<Message> {
    let mut responses = Vec::new();
    for _ in 0..rounds {
        for kind in ADDRESS_TYPES {
            match lookup.query_server(server, owner, kind).await {
                Ok(response) if response.metadata.authoritative && is_conclusive(&response) => responses.push(response),
                Ok(_) | Err(_) => return responses,
            }
        }
    }
    responses
}

fn check_edge(name: &DnsNameLine, edge: &PublicEdgeLine, findings: &mut Findings) {
    let group = &edge.group;
    if name.forbidden_groups.contains(group) {
        let found = format!("leads to {group} in {}, which is forbidden for {}", edge.jurisdiction, name.name);
        findings.fail(&found, &format!("delete every record that leads it to {group}, and {CREATE_RECORDS}"));
    } else if name.edge(group).is_none() {
        let found = format!("leads to {group}, which {} does not list, so no drain or failover covers it", name.name);
        findings.warn(&found, &format!("add {group} to the name's groups, or delete its records"));
    }
}

fn report_unknown(dns: &Dns, name: &DnsNameLine, unknown: &[IpAddr], findings: &mut Findings) {
    let found = format!("leads to {}, which is no declared edge", joined(unknown));
    // A provider's alias record gives a load balancer's addresses without its name, and those can vary by query.
    let is_balanced = |group: &String| dns.edge(group).is_some_and(|edge| edge.hostname.is_some());
    let may_be_alias = name.zone.is_none() && name.edges.iter().any(|edge| is_balanced(&edge.group));
    if !may_be_alias {
        findings.fail(&found, "delete the record, or add the address to its ClientGroup");
    } else if let Some(group) = name.forbidden_groups.iter().find(|group| is_balanced(group)) {
        let hint =
            "delete the record; if it is an alias of a permitted load balancer, use a CNAME, which can be checked";
        findings.fail(&format!("{found}, and may belong to the forbidden {group}"), hint);
    } else {
        findings.warn(&found, "delete the record, unless it is an alias of a load balancer whose addresses vary");
    }
}

fn report_no_address(name: &DnsNameLine, seen: &Seen, findings: &mut Findings) {
    if let Some(error) = seen.errors.first() {
        findings.fail(&format!("does not resolve: {error}"), "check its zone's name servers, and the resolver");
    } else if name.state == "forbidden" {
        findings.warn("has no address, because no edge is permitted", "list a permitted client group in the name");
    } else {
        findings.fail("has no address", CREATE_RECORDS);
    }
}

/// Reports what keeps a host that resolves from failing over, or from being checked in full.
fn report_limits(name: &DnsNameLine, seen: &Seen, findings: &mut Findings) {
    if name.host != name.name && !seen.aliases.contains(&name.name) {
        findings.warn(&format!("is no CNAME to {}, so it may not follow that name", name.name), CREATE_RECORDS);
    }
    if let Some(error) = seen.errors.first() {
        findings.warn(&format!("a query failed: {error}"), "check its zone's name servers, and the resolver");
    }
    if !seen.unsampled.is_empty() {
        let found = format!("saw only the resolver's answer for {}", joined(&seen.unsampled));
        findings.warn(&found, "run the check on a machine that reaches authoritative servers, to see other answers");
    }
}
