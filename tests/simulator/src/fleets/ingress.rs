//! Draws where a fleet's edges run and which DNS names lead to them, and writes that as configuration.

use super::pick;
use super::topology::Topology;
use crate::generated_fleet::document;
use rand::RngExt;
use rand::rngs::StdRng;
use std::fmt;

const ZONE: &str = "gslb.example";

/// A group in one tier of a name.
#[derive(Debug, Clone, Copy)]
struct Member {
    group: usize,
    weight: u32,
}

#[derive(Debug)]
struct Name {
    service: usize,
    tiers: Vec<Vec<Member>>,
}

#[derive(Debug)]
struct Edge {
    /// `None` if the fleet has no region in the group's country.
    region: Option<usize>,
    addresses: u32,
}

#[derive(Debug)]
pub(super) struct Ingress {
    /// By group.
    edges: Vec<Edge>,
    names: Vec<Name>,
    /// The region of each DNS server.
    servers: Vec<usize>,
}

fn draw_edge(rng: &mut StdRng, topology: &Topology, country: &str) -> Edge {
    let regions = 0..topology.regions.len();
    let local: Vec<usize> = regions.filter(|region| topology.regions[*region].country == country).collect();
    let region = if local.is_empty() { None } else { Some(pick(rng, &local)) };
    Edge { region, addresses: rng.random_range(1..=2) }
}

/// Lists every group, the forbidden ones too, so that only the product keeps those out of the answers.
fn draw_tiers(rng: &mut StdRng, groups: usize) -> Vec<Vec<Member>> {
    let mut tiers = vec![Vec::new(); rng.random_range(1..=3)];
    for group in 0..groups {
        let tier = rng.random_range(0..tiers.len());
        tiers[tier].push(Member { group, weight: rng.random_range(1..=3) });
    }
    tiers.retain(|tier| !tier.is_empty());
    tiers
}

impl Ingress {
    pub(super) fn draw(rng: &mut StdRng, topology: &Topology) -> Self {
        let edges = topology.groups.iter().map(|group| draw_edge(rng, topology, group.country)).collect();
        let mut names = Vec::new();
        for (index, service) in topology.services.iter().enumerate() {
            // A name without a permitted group is a configuration error.
            if topology.groups.iter().any(|group| service.permits_every_class(group.country)) {
                names.push(Name { service: index, tiers: draw_tiers(rng, topology.groups.len()) });
            }
        }
        let servers = (0..2).map(|_| rng.random_range(0..topology.regions.len())).collect();
        Self { edges, names, servers }
    }

    /// The keys that the group's `spec` gains, each with a leading comma.
    pub(super) fn group_keys(&self, topology: &Topology, group: usize) -> String {
        let edge = &self.edges[group];
        let addresses: Vec<String> = (1..=edge.addresses).map(|n| format!("10.5.{group}.{n}")).collect();
        let region = edge.region.map(|region| format!(", region: {}", topology.regions[region].name));
        format!("{}, addresses: [{}]", region.unwrap_or_default(), addresses.join(", "))
    }

    pub(super) fn write_documents(&self, topology: &Topology, out: &mut String) -> fmt::Result {
        let mut servers = Vec::new();
        for (region, n) in self.servers.iter().zip(1..) {
            let region = &topology.regions[*region].name;
            servers.push(format!("{{ name: dns-{n}, host: ns{n}.{ZONE}, addresses: [10.6.0.{n}], region: {region} }}"));
        }
        document(out, "DnsZone", ZONE, &format!("{{ servers: [{}] }}", servers.join(", ")))?;
        for name in &self.names {
            let n = name.service + 1;
            let spec = format!("{{ host: s{n}.example, ttl: 5s, groups: {} }}", name.tiers_yaml());
            document(out, "DnsName", &format!("s{n}.{ZONE}"), &spec)?;
        }
        Ok(())
    }
}

impl Name {
    fn tiers_yaml(&self) -> String {
        let mut tiers = Vec::new();
        for tier in &self.tiers {
            let members: Vec<String> = tier.iter().map(|m| format!("g{}: {}", m.group + 1, m.weight)).collect();
            tiers.push(format!("{{ {} }}", members.join(", ")));
        }
        format!("[{}]", tiers.join(", "))
    }
}
