//! Lookups by service, built once for each fleet, so that translating one class never visits the whole fleet.

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;
use tidegate_domain::{EndpointIx, Fleet, RegionIx, ServiceIx};

#[derive(Debug)]
pub(crate) struct FleetIndex {
    /// By service, ascending.
    endpoints: Vec<Vec<EndpointIx>>,
    /// By service: how many endpoints it has in each region.
    counts: Vec<BTreeMap<RegionIx, u64>>,
    /// The services with an endpoint that is a host name or a pool, and so has any number of addresses.
    with_unlisted_addresses: BTreeSet<ServiceIx>,
}

impl FleetIndex {
    pub(crate) fn of(fleet: &Fleet) -> Self {
        let mut endpoints: Vec<Vec<EndpointIx>> = vec![Vec::new(); fleet.services.len()];
        let mut counts: Vec<BTreeMap<RegionIx, u64>> = vec![BTreeMap::new(); fleet.services.len()];
        let mut with_unlisted_addresses = BTreeSet::new();
        for (at, endpoint) in fleet.endpoints.iter().enumerate() {
            endpoints[endpoint.service.at()].push(EndpointIx::from(at));
            *counts[endpoint.service.at()].entry(endpoint.region).or_default() += 1;
            if endpoint.host.parse::<IpAddr>().is_err() {
                with_unlisted_addresses.insert(endpoint.service);
            }
        }
        Self { endpoints, counts, with_unlisted_addresses }
    }

    pub(crate) fn endpoints(&self, service: ServiceIx) -> &[EndpointIx] {
        &self.endpoints[service.at()]
    }

    /// The regions of a service, each with its number of endpoints.
    pub(crate) fn regions(&self, service: ServiceIx) -> impl Iterator<Item = (RegionIx, u64)> {
        self.counts[service.at()].iter().map(|(region, count)| (*region, *count))
    }

    pub(crate) fn may_have_several_hosts_in_a_region(&self, service: ServiceIx) -> bool {
        self.with_unlisted_addresses.contains(&service) || self.regions(service).any(|(_, count)| count > 1)
    }
}
