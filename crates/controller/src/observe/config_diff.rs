//! Finds the requests that a configuration change affects. A canary proves nothing about a change that none of its
//! requests exercise.
//!
//! Compares two fleets by name. Ignores settings that only shift weight between sites already serving (prices,
//! capacities, rules, the policy) and settings that only probers use.

use crate::observe::sample::Site;
use std::collections::{BTreeMap, BTreeSet};
use tidegate_domain::{Class, ClassIx, Fleet, Service, ServiceIx, Sidecar};

/// A subset of an edge's requests, indexed by the current fleet.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum AffectedRequests {
    /// Requests of one class.
    Class(ClassIx),
    /// Requests to one service in one region.
    Site(Site),
}

/// One changed item.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct ChangedItem {
    /// For example `class payroll/eu`.
    pub(crate) what: String,
    /// `None` if the item is new and has received no requests yet.
    pub(crate) exercised_by: Option<AffectedRequests>,
}

/// Returns the classes that are matched, permitted or routed differently, and the sites with a new address.
pub(crate) fn between(old: &Fleet, new: &Fleet) -> Vec<ChangedItem> {
    let before = classes(old);
    let after = classes(new);
    let names: BTreeSet<&String> = before.keys().chain(after.keys()).collect();
    let mut all = Vec::new();
    for name in names {
        let was = before.get(name).copied();
        let is = after.get(name).copied();
        if was.map(|c| handling(old, c)) != is.map(|c| handling(new, c)) {
            all.push(ChangedItem { what: format!("class {name}"), exercised_by: was.map(AffectedRequests::Class) });
        }
    }
    let before = sites(old);
    for (name, (_, addresses)) in sites(new) {
        let was = before.get(&name);
        if was.is_none_or(|(_, known)| !addresses.is_subset(known)) {
            let exercised_by = was.map(|(site, _)| AffectedRequests::Site(*site));
            all.push(ChangedItem { what: format!("the endpoints of {name}"), exercised_by });
        }
    }
    all
}

/// The profiles (`sidecar/NAME`) of the sidecars that both fleets have, each with whether its document changed.
pub(crate) fn sidecars(old: &Fleet, new: &Fleet) -> BTreeMap<String, bool> {
    // Indexes shift when services are added, so compare what they refer to.
    let by_name = |fleet: &Fleet, sidecar: &Sidecar| {
        let mut sidecar = sidecar.clone();
        let mut names = Vec::new();
        let mut resolve = |service: &mut ServiceIx| {
            names.push(fleet.services[std::mem::replace(service, ServiceIx(0)).at()].name.clone())
        };
        sidecar.outbound.iter_mut().for_each(|outbound| resolve(&mut outbound.service));
        sidecar.inbound.iter_mut().for_each(|inbound| resolve(&mut inbound.service));
        let classes: Vec<_> =
            sidecar.outbound.iter_mut().map(|outbound| outbound.class.take().map(|c| fleet.class_name(c))).collect();
        (sidecar, names, classes)
    };
    let compare = |is: &Sidecar| {
        let was = old.sidecars.iter().find(|was| was.name == is.name)?;
        Some((format!("sidecar/{}", is.name), by_name(old, was) != by_name(new, is)))
    };
    new.sidecars.iter().filter_map(compare).collect()
}

fn classes(fleet: &Fleet) -> BTreeMap<String, ClassIx> {
    (0..fleet.classes.len()).map(|c| (fleet.class_name(c.into()), c.into())).collect()
}

/// The settings that determine whether a request of the class is accepted and how it is forwarded.
fn handling(fleet: &Fleet, class: ClassIx) -> impl PartialEq {
    let Class { service, permitted, matched_by, client_can_set, .. } = &fleet.classes[class.at()];
    let Service { listener, domains, routes, unmatched, upstream, jwt, .. } = &fleet.services[service.at()];
    (
        permitted,
        matched_by,
        client_can_set,
        listener,
        domains,
        routes,
        upstream,
        jwt,
        fleet.upstream_tls(class).is_some(),
        *unmatched == Some(class),
    )
}

/// Hosts and ports.
type Addresses<'a> = BTreeSet<(&'a str, u16)>;

/// Keyed by names such as `payroll in aws/us-east-1`.
fn sites(fleet: &Fleet) -> BTreeMap<String, (Site, Addresses<'_>)> {
    let mut all = BTreeMap::new();
    for e in &fleet.endpoints {
        let name = format!("{} in {}", fleet.services[e.service.at()].name, fleet.regions[e.region.at()].name);
        let (_, addresses) = all.entry(name).or_insert(((e.service, e.region), Addresses::new()));
        addresses.insert((e.host.as_str(), e.port));
    }
    all
}
