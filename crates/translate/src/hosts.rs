//! Lists the host names among a fleet's endpoints and finds the services left without an address by unresolved names.
//! The caller does the DNS lookups.

use crate::ResolvedHosts;
use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;
use tidegate_domain::{Endpoint, Fleet};

/// Host names among the endpoints, lower case, each with a port to look it up by.
#[must_use]
pub fn hosts(fleet: &Fleet) -> BTreeMap<String, u16> {
    let named = fleet.endpoints.iter().filter(|e| !e.is_discovered() && e.host.parse::<IpAddr>().is_err());
    named.map(|e| (e.host.to_ascii_lowercase(), e.port)).collect()
}

/// Every host name of `fleet` with its last known addresses. Unknown names get an empty list, so only they are left
/// out.
#[must_use]
pub fn known(fleet: &Fleet, last: &ResolvedHosts) -> ResolvedHosts {
    hosts(fleet).into_keys().map(|host| (host.clone(), last.get(&host).cloned().unwrap_or_default())).collect()
}

/// Groups endpoints by `key` and returns the groups with no address at all, each with its host names.
fn groups_without_address<K: Ord>(
    fleet: &Fleet,
    resolved: &ResolvedHosts,
    key: impl Fn(&Endpoint) -> K,
) -> BTreeMap<K, String> {
    let mut all: BTreeMap<K, (bool, BTreeSet<String>)> = BTreeMap::new();
    for endpoint in &fleet.endpoints {
        let host = endpoint.host.to_ascii_lowercase();
        let literal = endpoint.is_discovered() || endpoint.host.parse::<IpAddr>().is_ok();
        let has_address = literal || resolved.get(&host).is_some_and(|found| !found.is_empty());
        let (any_address, unresolved) = all.entry(key(endpoint)).or_default();
        *any_address |= has_address;
        unresolved.extend((!has_address).then_some(host));
    }
    let missing = all.into_iter().filter(|(_, (has_address, _))| !has_address);
    missing.map(|(key, (_, hosts))| (key, hosts.into_iter().collect::<Vec<_>>().join(", "))).collect()
}

/// Alarm messages for each service and region that has no address because none of its host names resolves.
#[must_use]
pub fn unresolved_locations(fleet: &Fleet, resolved: &ResolvedHosts) -> Vec<String> {
    let locations = groups_without_address(fleet, resolved, |e| (e.service, e.region)).into_iter();
    let messages = locations.map(|((service, region), hosts)| {
        let service = &fleet.services[service.at()].name;
        let region = &fleet.regions[region.at()].name;
        format!("{service} has no address at {region}: not resolved: {hosts}")
    });
    messages.collect()
}

/// Validates the host names of `new` before it replaces `old`. Returns a warning if some are unresolved, or one error
/// per service that would be left with no address. A service that already has none does not block the change.
pub fn validate(old: &Fleet, new: &Fleet, resolved: &ResolvedHosts) -> Result<Option<String>, Vec<String>> {
    let usable = |fleet: &Fleet| crate::addresses::without_misplaced(fleet, resolved);
    let services = |fleet: &Fleet| {
        groups_without_address(fleet, &usable(fleet).0, |e| fleet.services[e.service.at()].name.clone())
    };
    let mut warnings = usable(new).1;
    let before = services(old);
    let broken = services(new).into_iter().filter(|(service, _)| !before.contains_key(service));
    let errors: Vec<String> =
        broken.map(|(service, hosts)| format!("{service} would have no address: not resolved: {hosts}")).collect();
    if !errors.is_empty() {
        return Err([errors, warnings].concat());
    }
    let names: Vec<String> =
        groups_without_address(new, resolved, |e| e.host.to_ascii_lowercase()).into_keys().collect();
    if !names.is_empty() {
        warnings.push(format!("these host names get no requests until they resolve: {}", names.join(", ")));
    }
    Ok((!warnings.is_empty()).then(|| warnings.join(". ")))
}
