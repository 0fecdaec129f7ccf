//! Refuses endpoint addresses that may be in another country than the endpoint's region.
//!
//! DNS and Kubernetes supply addresses after the configuration was checked, so a wrong record could otherwise send a
//! class abroad. A refused address is left out, and an alarm names it.

use crate::ResolvedHosts;
use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;
use tidegate_domain::{Discovered, Endpoint, Fleet, Permitted, PoolIx};

/// Returns `resolved` without the addresses that `fleet` must not use, and an alarm for each of those.
#[must_use]
pub fn without_misplaced(fleet: &Fleet, resolved: &ResolvedHosts) -> (ResolvedHosts, Vec<String>) {
    let mut usable = resolved.clone();
    if resolved.is_empty() {
        return (usable, Vec::new());
    }
    let mut users: BTreeMap<IpAddr, Vec<&Endpoint>> = BTreeMap::new();
    // Each address that a host name resolved to, with the endpoint and the name.
    let mut resolutions = Vec::new();
    for endpoint in fleet.endpoints.iter().filter(|endpoint| !endpoint.is_discovered()) {
        let literal = endpoint.host.parse::<IpAddr>().ok();
        let host = endpoint.host.to_ascii_lowercase();
        let found = resolved.get(&host).into_iter().flatten().copied();
        resolutions.extend(found.clone().map(|address| (endpoint, host.clone(), address)));
        // Two endpoints in different countries that share an address can both lose it. If the ranges show which one is
        // wrong, that one is not counted as a user, so that the right one keeps the address.
        let plausible = found.filter(|address| fleet.range_violation(endpoint.region, *address).is_none());
        for address in literal.into_iter().chain(plausible) {
            users.entry(address.to_canonical()).or_default().push(endpoint);
        }
    }
    let mut alarms = BTreeSet::new();
    for (endpoint, host, address) in resolutions {
        let others = users.get(&address.to_canonical()).map_or(&[][..], Vec::as_slice);
        let violation = fleet.range_violation(endpoint.region, address);
        let Some(why) = violation.or_else(|| foreign_user(fleet, endpoint, address, others)) else { continue };
        let region = &fleet.regions[endpoint.region.at()];
        alarms.insert(format!(
            "{host}, an endpoint in {} ({}), resolves to {address}, which {why}; that address gets no requests",
            region.name, region.jurisdiction
        ));
        usable.entry(host).or_default().retain(|kept| *kept != address);
    }
    (usable, alarms.into_iter().collect())
}

/// Names an endpoint in another country among the `users` of `address`. A machine is in only one country, so one of the
/// two must be wrong. A service without residency rules is not checked: it may share an address, such as an anycast
/// one.
fn foreign_user(fleet: &Fleet, endpoint: &Endpoint, address: IpAddr, users: &[&Endpoint]) -> Option<String> {
    let classes = &fleet.services[endpoint.service.at()].classes;
    if classes.iter().all(|class| fleet.classes[class.at()].permitted == Permitted::Anywhere) {
        return None;
    }
    let country = |endpoint: &Endpoint| fleet.regions[endpoint.region.at()].jurisdiction;
    // An address is one machine, whatever the port. The exception is loopback, where each port may be a tunnel.
    let is_same_machine = |other: &Endpoint| other.port == endpoint.port || !address.to_canonical().is_loopback();
    let other = users.iter().find(|other| country(other) != country(endpoint) && is_same_machine(other))?;
    Some(format!("is also the address of endpoint {} in {}", other.name, country(other)))
}

/// One alarm for each pool with discovered addresses that the address ranges refuse.
#[must_use]
pub fn misplaced_pools(fleet: &Fleet, discovered: &Discovered) -> Vec<String> {
    let alarm = |index: PoolIx| {
        let region = fleet.cluster_of(index).region;
        let addresses = discovered.get(&fleet.pool_key(index))?.all.iter().map(|address| address.ip());
        let mut refused = addresses.filter_map(|address| Some((address, fleet.range_violation(region, address)?)));
        let (first, why) = refused.next()?;
        Some(format!(
            "{} has the address {first}, which {why}; refused addresses get no requests ({} in all)",
            fleet.pool_name(index),
            1 + refused.count()
        ))
    };
    if fleet.regions.iter().all(|region| region.address_ranges.is_empty()) {
        return Vec::new();
    }
    fleet.pools().filter_map(|(index, _)| alarm(index)).collect()
}
