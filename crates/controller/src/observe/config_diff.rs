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
    let mut changes = Vec::new();
    for name in names {
        let old_item = before.get(name).copied();
        let new_item = after.get(name).copied();
        if old_item.map(|c| handling(old, c)) != new_item.map(|c| handling(new, c)) {
            changes.push(ChangedItem {
                what: format!("class {name}"),
                exercised_by: old_item.map(AffectedRequests::Class),
            });
        }
    }
    let before = sites(old);
    for (name, (_, addresses)) in sites(new) {
        let old_item = before.get(&name);
        if old_item.is_none_or(|(_, known)| !addresses.is_subset(known)) {
            let exercised_by = old_item.map(|(site, _)| AffectedRequests::Site(*site));
            changes.push(ChangedItem { what: format!("the endpoints of {name}"), exercised_by });
        }
    }
    changes
}

/// The profiles (`sidecar/NAME`) of the sidecars that both fleets have, each with whether its document changed.
pub(crate) fn sidecars(old: &Fleet, new: &Fleet) -> BTreeMap<String, bool> {
    // Indexes shift when services are added, so an unchanged sidecar could look changed. Its indexes are therefore
    // blanked, and the names that they refer to are compared instead.
    let by_name = |fleet: &Fleet, sidecar: &Sidecar| {
        let mut sidecar = sidecar.clone();
        let mut names = Vec::new();
        let mut resolve = |service: &mut ServiceIx| {
            names.push(fleet.services[service.at()].name.clone());
            *service = ServiceIx(0);
        };
        sidecar.outbound.iter_mut().for_each(|outbound| resolve(&mut outbound.service));
        sidecar.inbound.iter_mut().for_each(|inbound| resolve(&mut inbound.service));
        let classes: Vec<_> =
            sidecar.outbound.iter_mut().map(|outbound| outbound.class.take().map(|c| fleet.class_name(c))).collect();
        (sidecar, names, classes)
    };
    let compare = |new_sidecar: &Sidecar| {
        let old_sidecar = old.sidecars.iter().find(|old_sidecar| old_sidecar.name == new_sidecar.name)?;
        Some((format!("sidecar/{}", new_sidecar.name), by_name(old, old_sidecar) != by_name(new, new_sidecar)))
    };
    new.sidecars.iter().filter_map(compare).collect()
}

fn classes(fleet: &Fleet) -> BTreeMap<String, ClassIx> {
    (0..fleet.classes.len()).map(|c| (fleet.class_name(c.into()), c.into())).collect()
}

/// The settings that determine whether a request of the class is accepted and how it is forwarded.
fn handling(fleet: &Fleet, class: ClassIx) -> impl PartialEq {
    let Class { service, permitted, matched_by, client_can_set, rate_limit, .. } = &fleet.classes[class.at()];
    let Service { listener, domains, routes, unmatched, upstream, jwt, .. } = &fleet.services[service.at()];
    (
        permitted,
        matched_by,
        client_can_set,
        rate_limit,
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
    for endpoint in &fleet.endpoints {
        let name =
            format!("{} in {}", fleet.services[endpoint.service.at()].name, fleet.regions[endpoint.region.at()].name);
        let (_, addresses) = all.entry(name).or_insert(((endpoint.service, endpoint.region), Addresses::new()));
        addresses.insert((endpoint.host.as_str(), endpoint.port));
    }
    all
}
