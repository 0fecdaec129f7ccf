//! Compares where DNS names lead: the countries of their permitted edges, and the classes that they disregard.

use super::Change;
use crate::facts;
use crate::hosts::omitted_classes;
use std::collections::{BTreeMap, BTreeSet};
use tidegate_domain::{DnsNameIx, Edge, Fleet, Jurisdiction, Permitted};

pub(super) fn compare_names(old: &Fleet, new: &Fleet, change: &mut Change) {
    for (index, name) in new.ingress.names.iter().enumerate() {
        // Clients know only the host, so a renamed name is compared with the one that had its host.
        let with_same_host = old.ingress.names.iter().position(|earlier| earlier.host == name.host);
        let with_same_host = with_same_host.map(DnsNameIx::from);
        let omitted_before = with_same_host.map(|earlier| omitted(old, earlier)).unwrap_or_default();
        let omitted_after = omitted(new, index.into());
        let newly_omitted: Vec<&str> = omitted_after.difference(&omitted_before).map(String::as_str).collect();
        if !newly_omitted.is_empty() {
            change.widenings.push(format!(
                "{}: `classes` leaves out {}, whose requests to `{}` may now reach any of the name's edges",
                name.name,
                newly_omitted.join(", "),
                name.host
            ));
        }
        let Some(earlier) = with_same_host.or_else(|| old.ingress.name(&name.name)) else { continue };
        let before = countries(old, earlier);
        let after = countries(new, index.into());
        if let Some(added) = difference(&after, &before) {
            change.widenings.push(format!("{}: now leads to edges in {added} too", name.name));
        }
        if let Some(removed) = difference(&before, &after) {
            change.narrowings.push(format!("{}: no longer leads to edges in {removed}", name.name));
        }
    }
}

/// See [`Change::dropped_dns_names`].
pub(super) fn dropped_names(old: &Fleet, new: &Fleet) -> Vec<String> {
    let mut dropped = Vec::new();
    for (index, name) in old.ingress.names.iter().enumerate() {
        let had_zone = old.ingress.zone_of(index.into()).is_some();
        let is_served = match new.ingress.name(&name.name) {
            Some(same) => !had_zone || new.ingress.zone_of(same).is_some(),
            None => false,
        };
        if !is_served {
            dropped.push(name.name.clone());
        }
    }
    dropped
}

fn omitted(fleet: &Fleet, name: DnsNameIx) -> BTreeSet<String> {
    let classes = omitted_classes(fleet, &fleet.ingress.names[name.at()]);
    classes.into_iter().map(|class| fleet.class_name(class)).collect()
}

/// The countries of the name's permitted edges.
fn countries(fleet: &Fleet, name: DnsNameIx) -> BTreeSet<Jurisdiction> {
    let eligible = fleet.ingress.names[name.at()].edges().filter(|edge| fleet.is_eligible(name, *edge));
    eligible.map(|edge| fleet.ingress.edges[edge.at()].jurisdiction).collect()
}

/// The countries that only `first` has, as text. `None` if there are none.
fn difference(first: &BTreeSet<Jurisdiction>, second: &BTreeSet<Jurisdiction>) -> Option<String> {
    let only_first: BTreeSet<Jurisdiction> = first.difference(second).copied().collect();
    if only_first.is_empty() { None } else { Some(facts::permitted(&Permitted::Only(only_first))) }
}

/// Finds the addresses that pass to a client group in another country. A group whose own jurisdiction changes is
/// reported as a whole instead.
pub(super) fn compare_edge_addresses(old: &Fleet, new: &Fleet, change: &mut Change) {
    let before = edges_by_address(old);
    for (address, edge) in edges_by_address(new) {
        let Some(earlier) = before.get(&address) else { continue };
        if earlier.group != edge.group && earlier.jurisdiction != edge.jurisdiction {
            let country = edge.jurisdiction;
            let line = format!("edge {address}: its jurisdiction is now {country} and was {}", earlier.jurisdiction);
            change.widenings.push(line);
        }
    }
}

fn edges_by_address(fleet: &Fleet) -> BTreeMap<String, &Edge> {
    let targets = fleet.ingress.targets().into_iter();
    targets.map(|target| (target.host, &fleet.ingress.edges[target.edge.at()])).collect()
}
