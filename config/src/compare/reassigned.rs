//! Compares what changes hands: a host or a route that another service takes over, and an endpoint that is listed in
//! another region. No permitted set changes then, but the same requests may go to other countries.

use super::{Change, FleetService, Treatment, compare_treatment, overlaps};
use crate::facts;
use crate::hosts::DomainIndex;
use std::collections::{BTreeMap, BTreeSet};
use tidegate_domain::{ClassIx, ClassMatch, Endpoint, Fleet, Name, Region, Route, Service};

/// A host name or a wildcard, at the address and port of a listener.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
struct ListenerHost<'a> {
    address: &'a str,
    port: u16,
    name: &'a str,
}

/// Compares the requests for each host that passes from one service to another.
pub(super) fn compare_hosts(old: &Fleet, new: &Fleet, change: &mut Change) {
    let mut all = hosts(old);
    all.extend(hosts(new));
    let old_domains = DomainIndex::of(old);
    let new_domains = DomainIndex::of(new);
    for host in all {
        let Some(before) = old_domains.receiver(host.address, host.port, host.name) else { continue };
        let Some(after) = new_domains.receiver(host.address, host.port, host.name) else { continue };
        if before.name == after.name {
            continue;
        }
        let before = FleetService { fleet: old, service: before };
        let after = FleetService { fleet: new, service: after };
        let mut selectors: BTreeSet<ClassMatch> = before.classes_by_selector().into_keys().collect();
        selectors.extend(after.classes_by_selector().into_keys());
        selectors.retain(|selector| !matches!(selector, ClassMatch::Host(_) | ClassMatch::All));
        for selector in selectors.iter().map(Some).chain([None]) {
            let condition = selector.map(|by| format!(" with {}", facts::matched(by))).unwrap_or_default();
            let requests = format!("requests to `{}` on port {}{condition}", host.name, host.port);
            let was = treatment_at(before, host, selector);
            let is = treatment_at(after, host, selector);
            compare_treatment(&requests, &was, &is, change);
        }
        let mut found = overlaps::find(before, after);
        found.retain(|overlap| {
            let was = treatment_at(before, host, Some(&overlap.lost));
            let is = treatment_at(after, host, Some(&overlap.remaining));
            let is_compared = selectors.contains(&overlap.lost) && selectors.contains(&overlap.remaining);
            is_compared && !is.permitted.is_within(&was.permitted)
        });
        if let Some(overlap) = found.first() {
            let requests = format!("requests to `{}` on port {}", host.name, host.port);
            change.widenings.push(overlap.describe(&requests, before, after));
        }
    }
}

/// The domains of all services, and the hosts that select classes.
fn hosts(fleet: &Fleet) -> BTreeSet<ListenerHost<'_>> {
    let mut all = BTreeSet::new();
    for service in &fleet.services {
        let mut names: Vec<&str> = service.domains.iter().map(String::as_str).collect();
        for class in &service.classes {
            if let ClassMatch::Host(name) = &fleet.classes[class.at()].matched_by {
                names.push(name);
            }
        }
        let listener = &service.listener;
        for name in names {
            all.insert(ListenerHost { address: &listener.address, port: listener.port, name });
        }
    }
    all
}

/// How `receiver` treats the requests for `host` that have this further selector, or none.
fn treatment_at(receiver: FleetService, host: ListenerHost, selector: Option<&ClassMatch>) -> Treatment {
    let FleetService { fleet, service } = receiver;
    let is_selected = |class: &ClassIx| match &fleet.classes[class.at()].matched_by {
        ClassMatch::All => true,
        ClassMatch::Host(selected) => selected.eq_ignore_ascii_case(host.name),
        other => selector.is_some_and(|selector| other.includes(selector)),
    };
    let stricter = |first: ClassIx, second: ClassIx| if fleet.is_class_within(second, first) { second } else { first };
    receiver.treatment(service.classes.iter().copied().filter(is_selected).reduce(stricter))
}

/// Compares the requests of each route that gains or loses a backend.
pub(super) fn compare_backends(old: FleetService, new: FleetService, change: &mut Change) {
    let mut compared = BTreeSet::new();
    for route in old.service.routes.iter().chain(&new.service.routes) {
        for (before, after) in transfers(&backends(old.service, route), &backends(new.service, route)) {
            if !compared.insert((&route.prefix, before, after)) {
                continue;
            }
            for own in &new.service.classes {
                let name = &new.fleet.classes[own.at()].name;
                let Some(was) = class_named(old.fleet, before, name) else { continue };
                let Some(is) = class_named(new.fleet, after, name) else { continue };
                let requests = format!("{}: requests to `{}`", new.fleet.class_name(*own), route.prefix);
                compare_treatment(&requests, &old.treatment(Some(was)), &new.treatment(Some(is)), change);
            }
        }
    }
}

/// The services whose endpoints get the requests that match `like`. Empty if they are not forwarded.
fn backends<'a>(service: &'a Service, like: &Route) -> Vec<&'a Name> {
    let Some(Route { options, .. }) = service.routes.iter().find(|route| route.covers(like)) else { return Vec::new() };
    if options.redirect.is_some() {
        Vec::new()
    } else if options.weighted_backends.is_empty() {
        vec![options.backend.as_ref().unwrap_or(&service.name)]
    } else {
        let used = options.weighted_backends.iter().filter(|backend| backend.weight > 0);
        used.map(|backend| &backend.service).collect()
    }
}

/// The pairs (from, to) of backends between which requests move because one is gone or the other is new.
fn transfers<'a>(before: &[&'a Name], after: &[&'a Name]) -> Vec<(&'a Name, &'a Name)> {
    let mut pairs = Vec::new();
    for from in before {
        for to in after {
            if !after.contains(from) || !before.contains(to) {
                pairs.push((*from, *to));
            }
        }
    }
    pairs
}

fn class_named(fleet: &Fleet, service: &Name, class: &Name) -> Option<ClassIx> {
    fleet.class_of(fleet.service(service)?, class.as_str())
}

/// Finds the addresses that are listed in a region of another country. A region whose own jurisdiction changes is
/// reported as a whole instead.
pub(super) fn compare_endpoints(old: &Fleet, new: &Fleet, change: &mut Change) {
    let address = |endpoint: &Endpoint| format!("{}:{}", endpoint.host, endpoint.port);
    let mut former_regions = BTreeMap::<String, Vec<&Region>>::new();
    for endpoint in old.endpoints.iter().filter(|endpoint| !endpoint.is_discovered()) {
        former_regions.entry(address(endpoint)).or_default().push(&old.regions[endpoint.region.at()]);
    }
    let mut lines = BTreeSet::new();
    for endpoint in &new.endpoints {
        let key = address(endpoint);
        let Some(former) = former_regions.get(&key) else { continue };
        let region = &new.regions[endpoint.region.at()];
        if former.iter().any(|was| was.name == region.name || was.jurisdiction == region.jurisdiction) {
            continue;
        }
        for was in former {
            let country = region.jurisdiction;
            lines.insert(format!("endpoint {key}: its jurisdiction is now {country} and was {}", was.jurisdiction));
        }
    }
    change.widenings.extend(lines);
}
