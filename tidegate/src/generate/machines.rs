//! Decides which machines run the servers and the probers.

use crate::failure::Failure;
use std::net::{Ipv4Addr, SocketAddrV4};
use tidegate_domain::{Fleet, Vantage};

/// Three etcd members are the fewest that survive the loss of one.
const DEFAULT_SERVERS: usize = 3;

pub(super) struct Prober<'a> {
    pub(super) vantage: &'a Vantage,
    pub(super) ip: Ipv4Addr,
}

pub(super) struct Machines<'a> {
    pub(super) servers: Vec<Ipv4Addr>,
    pub(super) probers: Vec<Prober<'a>>,
}

impl<'a> Machines<'a> {
    pub(super) fn of(fleet: &'a Fleet, named_servers: &[Ipv4Addr]) -> Result<Self, Failure> {
        let probers = probers(fleet)?;
        let servers = if named_servers.is_empty() { default_servers(fleet, &probers) } else { named_servers.to_vec() };
        let has_repeats = servers.iter().enumerate().any(|(i, ip)| servers[..i].contains(ip));
        if has_repeats || ![1, 3, 5].contains(&servers.len()) {
            let what = "the servers need 1, 3 or 5 different machines; nothing was written";
            return Err(Failure::usage(what, "list them with --address"));
        }
        Ok(Self { servers, probers })
    }

    /// Every machine once, with the servers' first.
    pub(super) fn all(&self) -> Vec<Ipv4Addr> {
        let others = self.probers.iter().map(|prober| prober.ip).filter(|ip| !self.servers.contains(ip));
        self.servers.iter().copied().chain(others).collect()
    }
}

fn probers(fleet: &Fleet) -> Result<Vec<Prober<'_>>, Failure> {
    let next = "give each prober's `gossip` the IPv4 address of a machine of its own, as `init --address` does";
    let mut probers: Vec<Prober<'_>> = Vec::new();
    for vantage in &fleet.vantages {
        let Ok(address) = vantage.gossip.parse::<SocketAddrV4>() else {
            return Err(Failure::usage(format!("prober {} has no IPv4 address to listen on", vantage.name), next));
        };
        let ip = *address.ip();
        if let Some(other) = probers.iter().find(|other| other.ip == ip) {
            let what = format!("probers {} and {} are both on {ip}", other.vantage.name, vantage.name);
            return Err(Failure::usage(what, next));
        }
        probers.push(Prober { vantage, ip });
    }
    Ok(probers)
}

/// The machines of probers in three regions, of different providers where possible. With fewer regions, etcd could not
/// survive the loss of every one, so there is one server, in the region that is filled last.
fn default_servers(fleet: &Fleet, probers: &[Prober<'_>]) -> Vec<Ipv4Addr> {
    let provider = |prober: &Prober<'_>| fleet.provider_of(prober.vantage.region);
    let mut chosen: Vec<&Prober<'_>> = Vec::new();
    while chosen.len() < DEFAULT_SERVERS {
        let unused = probers.iter().filter(|new| chosen.iter().all(|old| old.vantage.region != new.vantage.region));
        let best = unused.min_by_key(|new| chosen.iter().any(|old| provider(old) == provider(new)));
        let Some(best) = best else {
            let cost = |prober: &&Prober<'_>| fleet.regions[prober.vantage.region.at()].cost_per_million;
            return probers.iter().max_by_key(cost).map(|prober| prober.ip).into_iter().collect();
        };
        chosen.push(best);
    }
    chosen.iter().map(|prober| prober.ip).collect()
}
