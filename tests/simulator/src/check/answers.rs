//! I6 for DNS: an answer leads only to edges in permitted countries, and health never empties it.

use std::net::IpAddr;
use tidegate_domain::{ClassIx, DnsNameIx, Edge, EdgeIx, EdgeLocation, Fleet};

/// The response to a query for a name's IPv4 addresses.
#[derive(Debug, Clone)]
pub struct SeenAnswer {
    pub is_error: bool,
    pub addresses: Vec<IpAddr>,
}

/// The edge that has this address.
#[must_use]
pub fn edge_at(fleet: &Fleet, address: IpAddr) -> Option<EdgeIx> {
    let has_address = |edge: &Edge| match edge.public.as_ref().map(|public| &public.location) {
        Some(EdgeLocation::Addresses(addresses)) => addresses.contains(&address),
        Some(EdgeLocation::Hostname(_)) | None => false,
    };
    fleet.ingress.edges.iter().position(has_address).map(EdgeIx::from)
}

/// The name's edges whose country all classes of its host's service permit. Generated fleets select classes by header, so
/// a host can select each of them. The name's own list is not used, because the product derived it.
#[must_use]
pub fn permitted_edges(fleet: &Fleet, name: DnsNameIx) -> Vec<EdgeIx> {
    let name = &fleet.ingress.names[name.at()];
    let services = fleet.services.iter().filter(|service| service.domains.contains(&name.host));
    let classes: Vec<ClassIx> = services.flat_map(|service| service.classes.iter().copied()).collect();
    let is_permitted = |edge: &EdgeIx| {
        let country = fleet.ingress.edges[edge.at()].jurisdiction;
        classes.iter().all(|class| fleet.classes[class.at()].permitted.contains(country))
    };
    name.edges().filter(is_permitted).collect()
}

pub fn permitted_and_not_empty(fleet: &Fleet, name: DnsNameIx, answer: &SeenAnswer) -> Result<(), String> {
    let permitted = permitted_edges(fleet, name);
    let name = &fleet.ingress.names[name.at()].name;
    for address in &answer.addresses {
        if !edge_at(fleet, *address).is_some_and(|edge| permitted.contains(&edge)) {
            return Err(format!("forbidden answer: {name} resolves to {address}"));
        }
    }
    if answer.is_error || (answer.addresses.is_empty() && !permitted.is_empty()) {
        return Err(format!("empty answer: {name} has {} permitted edges", permitted.len()));
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::fleets::GeneratedCase;

    #[test]
    fn forbidden_and_empty_answers_are_violations() {
        let mut forbidden_addresses = 0;
        for seed in 0..30 {
            let text = GeneratedCase::with_edges(seed).configuration().unwrap();
            let fleet = tidegate_config::load_documents(vec![("fleet.yaml".to_owned(), text)]).unwrap().fleet;
            for name in (0..fleet.ingress.names.len()).map(DnsNameIx::from) {
                let check =
                    |addresses| permitted_and_not_empty(&fleet, name, &SeenAnswer { is_error: false, addresses });
                assert!(check(Vec::new()).unwrap_err().starts_with("empty answer"));
                for target in fleet.ingress.targets() {
                    let result = check(vec![target.host.parse().unwrap()]);
                    assert_eq!(result.is_ok(), fleet.is_eligible(name, target.edge), "seed {seed}: {result:?}");
                    forbidden_addresses += usize::from(result.is_err());
                }
            }
        }
        assert!(forbidden_addresses > 0);
    }
}
