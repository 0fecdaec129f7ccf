//! Lists the host names among a fleet's endpoints and finds the services left without an address by unresolved names.
//! The caller does the DNS lookups.

use crate::ResolvedHosts;
use crate::addresses::without_misplaced;
use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;
use tidegate_domain::{Endpoint, Fleet, Name};

/// Host names among the endpoints, lower case, each with a port to look it up by.
#[must_use]
pub fn hosts(fleet: &Fleet) -> BTreeMap<String, u16> {
    let named = fleet.endpoints.iter().filter(|e| !e.is_discovered() && e.host.parse::<IpAddr>().is_err());
    named.map(|e| (e.host.to_ascii_lowercase(), e.port)).collect()
}

/// Every host name of `fleet` with its last known addresses. A name that is missing would fail the whole translation,
/// so an unknown one gets an empty list, which leaves out only its own endpoints.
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
    let mut with_address = BTreeSet::new();
    let mut unresolved: BTreeMap<K, BTreeSet<String>> = BTreeMap::new();
    for endpoint in &fleet.endpoints {
        let host = endpoint.host.to_ascii_lowercase();
        let literal = endpoint.is_discovered() || endpoint.host.parse::<IpAddr>().is_ok();
        if literal || resolved.get(&host).is_some_and(|found| !found.is_empty()) {
            with_address.insert(key(endpoint));
        } else {
            unresolved.entry(key(endpoint)).or_default().insert(host);
        }
    }
    unresolved.retain(|key, _| !with_address.contains(key));
    unresolved.into_iter().map(|(key, hosts)| (key, Vec::from_iter(hosts).join(", "))).collect()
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

fn services_without_address(fleet: &Fleet, resolved: &ResolvedHosts) -> BTreeMap<Name, String> {
    groups_without_address(fleet, resolved, |endpoint| fleet.services[endpoint.service.at()].name.clone())
}

/// Validates the host names of `new` before it replaces `old`. Returns a warning if some are unresolved, or one error
/// per service that would be left with no address. A service that already has none is no error, or one broken DNS name
/// would block every other change.
pub fn validate(old: &Fleet, new: &Fleet, resolved: &ResolvedHosts) -> Result<Option<String>, Vec<String>> {
    let (usable_before, _) = without_misplaced(old, resolved);
    let (usable, mut warnings) = without_misplaced(new, resolved);
    let before = services_without_address(old, &usable_before);
    let broken =
        services_without_address(new, &usable).into_iter().filter(|(service, _)| !before.contains_key(service));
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
