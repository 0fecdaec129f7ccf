//! Maps Tidegate names to Envoy resource names and back. An unknown name gives `None`.

use crate::ResolvedHosts;
use std::collections::BTreeMap;
use std::net::{IpAddr, SocketAddr};
use tidegate_domain::{ClassIx, EndpointIx, Fleet, Listener, Revision, ServiceIx};

/// Cluster and assignment of `class`: `payroll/eu`.
#[must_use]
pub fn cluster(fleet: &Fleet, class: ClassIx) -> String {
    fleet.class_name(class)
}

/// Looks up a class by its cluster name.
#[must_use]
pub fn class(fleet: &Fleet, cluster: &str) -> Option<ClassIx> {
    let (service, class) = cluster.split_once('/')?;
    let service = fleet.services.iter().find(|s| s.name.as_str() == service)?;
    service.classes.iter().copied().find(|c| fleet.classes[c.at()].name.as_str() == class)
}

/// The name of an Envoy listener and of its route configuration, which is the name of the fleet's listener.
#[must_use]
pub fn listener(listener: &Listener) -> String {
    listener.name.to_string()
}

/// Index of endpoints by socket address, for fast lookups from load reports.
#[derive(Debug, Clone, Default)]
pub struct EndpointAddressIndex {
    /// The fleet revision that the indexes refer to.
    pub revision: Revision,
    by_service: BTreeMap<String, BTreeMap<SocketAddr, EndpointIx>>,
}

impl EndpointAddressIndex {
    /// Indexes the endpoints of `fleet`, including resolved host names. An address shared by two endpoints of a service
    /// is left out, because its requests cannot be attributed.
    #[must_use]
    pub fn of(fleet: &Fleet, resolved: &ResolvedHosts) -> Self {
        let mut by_service: BTreeMap<String, BTreeMap<SocketAddr, Option<EndpointIx>>> = BTreeMap::new();
        for (i, e) in fleet.endpoints.iter().enumerate() {
            let known = by_service.entry(fleet.services[e.service.at()].name.to_string()).or_default();
            let literal: Option<IpAddr> = e.host.parse().ok();
            let named = literal.is_none().then(|| resolved.get(&e.host.to_ascii_lowercase())).flatten();
            for ip in literal.iter().chain(named.into_iter().flatten()) {
                let own = known.entry(SocketAddr::new(*ip, e.port)).or_insert(Some(i.into()));
                *own = own.filter(|known| known.at() == i);
            }
        }
        let unambiguous = |addresses: BTreeMap<SocketAddr, Option<EndpointIx>>| {
            addresses.into_iter().filter_map(|(address, endpoint)| Some((address, endpoint?))).collect()
        };
        let by_service = by_service.into_iter().map(|(service, all)| (service, unambiguous(all))).collect();
        Self { revision: fleet.revision, by_service }
    }

    /// The endpoint behind a cluster at `address`.
    #[must_use]
    pub fn endpoint(&self, cluster: &str, address: SocketAddr) -> Option<EndpointIx> {
        let (service, _) = cluster.split_once('/')?;
        self.by_service.get(service)?.get(&address).copied()
    }
}

/// `locality.region` for a region: its full name, such as `aws/us-east-1`.
#[must_use]
pub fn locality_region(fleet: &Fleet, region: tidegate_domain::RegionIx) -> String {
    fleet.regions[region.at()].name.to_string()
}

/// The class for requests that match none. This is the configured class, or else one whose permitted set is a subset of
/// that of every class of the service. Such a set equals the intersection of all permitted sets, so no request goes
/// anywhere that some class forbids. `None` means 451. That includes a non-empty intersection that is no class's own
/// set, since no plan has a split for it.
#[must_use]
pub fn unmatched(fleet: &Fleet, service: ServiceIx) -> Option<ClassIx> {
    use tidegate_domain::Permitted;
    let service = &fleet.services[service.at()];
    let within = |a: ClassIx, b: ClassIx| match (&fleet.classes[a.at()].permitted, &fleet.classes[b.at()].permitted) {
        (_, Permitted::Anywhere) => true,
        (Permitted::Anywhere, Permitted::Only(_)) => false,
        (Permitted::Only(a), Permitted::Only(b)) => a.is_subset(b),
    };
    let strictest = || service.classes.iter().copied().find(|a| service.classes.iter().all(|b| within(*a, *b)));
    service.unmatched.or_else(strictest)
}
