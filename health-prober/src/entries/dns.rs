//! Follows a host to its DNS name, and queries each of the name's servers at its public address.

use crate::local_errors::AddressFamilies;
use futures::future::join_all;
use hickory_proto::op::Message;
use hickory_proto::rr::{RData, RecordType};
use std::collections::BTreeSet;
use std::net::{IpAddr, SocketAddr};
use tidegate_detector::lookup::{ADDRESS_TYPES, DNS_PORT, Lookup, address, ns_hosts, query_authority, text};
use tidegate_domain::EntryFinding;
use tidegate_proto::v1::{EntryDnsServer, EntryName, EntryNameResult};

/// The parent zone's servers are someone else's, so they are queried only once in this many rounds.
const DELEGATION_EVERY_ROUNDS: u32 = 6;

pub(super) struct DnsProbe<'a> {
    name: &'a EntryName,
    rounds: u32,
    /// The addresses to which the parent zone delegates, if they could be found.
    delegated: Option<BTreeSet<IpAddr>>,
    /// A step that has never worked may be hidden from this prober, so it fails only once it has.
    has_resolved: bool,
    has_reached_a_server: bool,
    last_host: EntryFinding,
    /// The targets to which the host resolved in this round.
    given_out: Vec<String>,
}

fn aliases(response: &Message) -> Vec<String> {
    let targets = response.answers.iter().filter_map(|record| match &record.data {
        RData::CNAME(target) => Some(text(&target.0)),
        _ => None,
    });
    targets.collect()
}

impl<'a> DnsProbe<'a> {
    pub(super) fn new(name: &'a EntryName) -> Self {
        Self {
            name,
            rounds: 0,
            delegated: None,
            has_resolved: false,
            has_reached_a_server: false,
            last_host: EntryFinding::Unreported,
            given_out: Vec::new(),
        }
    }

    /// The result has no `targets`.
    pub(super) async fn round(&mut self) -> EntryNameResult {
        let name = self.name;
        let (host, servers) = if self.is_local() {
            (EntryFinding::Loopback, vec![EntryFinding::Loopback; name.dns_servers.len()])
        } else {
            let resolver = name.resolver.as_ref().and_then(|text| text.parse().ok());
            let lookup = Lookup::new(resolver, DNS_PORT, &name.host).await.ok();
            (self.host(lookup).await, self.servers(lookup).await)
        };
        // A resolver's bad moment must not hide a CDN, which excuses the edges' certificates.
        if host != EntryFinding::NotFound || self.last_host != EntryFinding::LeadsElsewhere {
            self.last_host = host;
        }
        let named = name.dns_servers.iter().zip(servers).map(|(server, finding)| (server.name.clone(), finding as u32));
        EntryNameResult {
            host: self.last_host as u32,
            dns_servers: named.collect(),
            given_out: std::mem::take(&mut self.given_out),
            ..EntryNameResult::default()
        }
    }

    /// A fleet on one machine has made-up names and DNS servers.
    fn is_local(&self) -> bool {
        let is_loopback = |host: &str| host == "localhost" || host.parse::<IpAddr>().is_ok_and(|ip| ip.is_loopback());
        self.name.resolver.is_none() && self.name.targets.iter().all(|target| is_loopback(&target.host))
    }

    fn is_edge(&self, host: &str) -> bool {
        self.name.targets.iter().any(|target| target.host == host)
    }

    fn leads_to_edge(&self, response: &Message) -> bool {
        let addresses: Vec<IpAddr> = response.answers.iter().filter_map(address).collect();
        let has_only_edges = !addresses.is_empty() && addresses.iter().all(|ip| self.is_edge(&ip.to_string()));
        has_only_edges || aliases(response).iter().any(|alias| self.is_edge(alias))
    }

    /// The targets that `response` names, by address or by alias.
    fn named_targets(&self, response: &Message) -> Vec<String> {
        let addresses = response.answers.iter().filter_map(address).map(|ip| ip.to_string());
        addresses.chain(aliases(response)).filter(|host| self.is_edge(host)).collect()
    }

    /// A provider's alias record gives a load balancer's addresses without its name.
    async fn load_balancer_in(&self, lookup: Lookup, response: &Message) -> Option<String> {
        for target in self.name.targets.iter().filter(|target| target.host.parse::<IpAddr>().is_err()) {
            let own = lookup.addresses(&target.host).await.unwrap_or_default();
            if response.answers.iter().filter_map(address).any(|ip| own.contains(&ip)) {
                return Some(target.host.clone());
            }
        }
        None
    }

    async fn host(&mut self, lookup: Option<Lookup>) -> EntryFinding {
        let Some(lookup) = lookup else { return EntryFinding::NotFound };
        let name = self.name;
        for kind in ADDRESS_TYPES {
            let Ok(response) = lookup.resolve(&name.host, kind).await else { return EntryFinding::NotFound };
            if response.answers.iter().all(|record| address(record).is_none()) {
                continue;
            }
            self.has_resolved = true;
            self.given_out = self.named_targets(&response);
            // Resolvers rotate their answers, which must not count as a change.
            self.given_out.sort();
            if !self.leads_to_edge(&response) {
                let Some(balancer) = self.load_balancer_in(lookup, &response).await else {
                    return EntryFinding::LeadsElsewhere;
                };
                self.given_out.push(balancer);
            }
            let follows_name = name.host == name.name || aliases(&response).contains(&name.name);
            if follows_name {
                return EntryFinding::Passed;
            }
            // An apex cannot have a CNAME, so providers copy the name's addresses to it.
            let may_be_apex = name.name.ends_with(&format!(".{}", name.host));
            return if may_be_apex { EntryFinding::MayBeFlattened } else { EntryFinding::BypassesName };
        }
        if self.has_resolved || name.resolver.is_some() { EntryFinding::Unresolved } else { EntryFinding::NotFound }
    }

    async fn servers(&mut self, lookup: Option<Lookup>) -> Vec<EntryFinding> {
        if self.rounds.is_multiple_of(DELEGATION_EVERY_ROUNDS)
            && let Some(lookup) = lookup
        {
            self.delegated = self.delegation(lookup).await;
        }
        self.rounds = self.rounds.wrapping_add(1);
        let mut findings = join_all(self.name.dns_servers.iter().map(|server| self.server(server, lookup))).await;
        self.has_reached_a_server |=
            findings.iter().any(|finding| matches!(finding, EntryFinding::Passed | EntryFinding::NotDelegated));
        if !self.has_reached_a_server {
            findings.fill(EntryFinding::DnsBlocked);
        }
        findings
    }

    /// Every address that this machine can reach must answer, because some resolvers have only one IP version.
    async fn server(&self, server: &EntryDnsServer, lookup: Option<Lookup>) -> EntryFinding {
        let mut addresses: BTreeSet<IpAddr> = server.addresses.iter().filter_map(|text| text.parse().ok()).collect();
        if addresses.is_empty()
            && let Some(lookup) = lookup
        {
            addresses = lookup.addresses(&server.host).await.unwrap_or_default();
        }
        let families = AddressFamilies::now();
        let queries = addresses.iter().filter(|ip| families.can_reach(**ip)).map(|ip| self.answer_of(*ip));
        let worst = join_all(queries).await.into_iter().max().unwrap_or(EntryFinding::NotFound);
        let is_left_out = self.delegated.as_ref().is_some_and(|delegated| delegated.is_disjoint(&addresses));
        if worst == EntryFinding::Passed && is_left_out { EntryFinding::NotDelegated } else { worst }
    }

    async fn answer_of(&self, server: IpAddr) -> EntryFinding {
        for kind in ADDRESS_TYPES {
            match query_authority(SocketAddr::new(server, DNS_PORT), &self.name.name, kind).await {
                Ok(response) if response.metadata.authoritative && self.leads_to_edge(&response) => {
                    return EntryFinding::Passed;
                }
                Ok(_) => {}
                Err(_) => return EntryFinding::NoAnswer,
            }
        }
        EntryFinding::WrongAnswer
    }

    async fn delegation(&self, lookup: Lookup) -> Option<BTreeSet<IpAddr>> {
        let zone = &self.name.zone;
        let (_, parent) = zone.split_once('.')?;
        let server = *lookup.name_servers(parent).await.first()?;
        let referral = lookup.query_server(server, zone, RecordType::NS).await.ok()?;
        let mut delegated = BTreeSet::new();
        for host in ns_hosts(&referral.authorities, zone) {
            let glue = referral.additionals.iter().filter(|record| text(&record.name) == host);
            let glue: BTreeSet<IpAddr> = glue.filter_map(address).collect();
            delegated.extend(if glue.is_empty() { lookup.addresses(&host).await.ok()? } else { glue });
        }
        (!delegated.is_empty()).then_some(delegated)
    }
}
