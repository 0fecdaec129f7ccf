//! The endpoints that serve each class, whether listed or discovered.

use crate::fleet::{Endpoint, Fleet};
use crate::ids::{ClassIx, EndpointIx, PlacementIx, ServiceIx};
use std::collections::BTreeMap;

/// Groups endpoints by the classes that they serve.
///
/// Backends are numbered. First comes one per service, holding the endpoints that the configuration lists for it. Then
/// comes one per placement, holding its pools and the listed endpoints of its service. A class uses its placement's
/// backend if it has a placement, and otherwise its service's.
#[derive(Debug, Clone)]
pub struct Backends {
    services: usize,
    /// Indexed by placement.
    service_of: Vec<ServiceIx>,
    /// Indexed by class.
    of_class: Vec<usize>,
    /// Endpoints of the placements' backends, as (endpoint, backend), sorted.
    placed: Vec<(usize, usize)>,
}

impl Backends {
    #[must_use]
    pub fn of(fleet: &Fleet) -> Self {
        let services = fleet.services.len();
        let mut of_class: Vec<usize> = fleet.classes.iter().map(|c| c.service.at()).collect();
        let mut service_of = Vec::new();
        let mut placed = Vec::new();
        let mut listed_by_service: BTreeMap<ServiceIx, Vec<usize>> = BTreeMap::new();
        if !fleet.kubernetes.placements.is_empty() {
            for (index, endpoint) in fleet.endpoints.iter().enumerate().filter(|(_, e)| !e.is_discovered()) {
                listed_by_service.entry(endpoint.service).or_default().push(index);
            }
        }
        for (i, placement) in fleet.kubernetes.placements.iter().enumerate() {
            let service = fleet.classes[placement.classes[0].at()].service;
            service_of.push(service);
            if placement.per_pod().is_none() {
                continue;
            }
            let backend = services + i;
            for class in &placement.classes {
                of_class[class.at()] = backend;
            }
            let listed = listed_by_service.get(&service).into_iter().flatten().copied();
            let pools = fleet.pools_of(i.into()).filter_map(|p| fleet.kubernetes.pools[p.at()].endpoint);
            let endpoints = listed.chain(pools.map(EndpointIx::at));
            placed.extend(endpoints.map(|endpoint| (endpoint, backend)));
        }
        placed.sort_unstable();
        Self { services, service_of, of_class, placed }
    }
    #[must_use]
    pub fn count(&self) -> usize {
        self.services + self.service_of.len()
    }
    /// The backend that serves `class`.
    #[must_use]
    #[inline]
    pub fn of_class(&self, class: ClassIx) -> usize {
        self.of_class[class.at()]
    }
    #[must_use]
    pub fn of_placement(&self, placement: PlacementIx) -> usize {
        self.services + placement.at()
    }
    /// The placement of a backend; none for a service's own.
    #[must_use]
    #[inline]
    pub fn placement(&self, backend: usize) -> Option<PlacementIx> {
        backend.checked_sub(self.services).map(PlacementIx::from)
    }
    #[must_use]
    pub fn service(&self, backend: usize) -> ServiceIx {
        self.placement(backend).map_or(backend.into(), |p| self.service_of[p.at()])
    }
    /// Every (endpoint index, endpoint, backend). A listed endpoint may belong to several backends.
    pub fn members<'a>(&'a self, fleet: &'a Fleet) -> impl Iterator<Item = (usize, &'a Endpoint, usize)> {
        let listed = fleet.endpoints.iter().enumerate().filter(|(_, e)| !e.is_discovered());
        let placed = self.placed.iter().map(|(e, backend)| (*e, &fleet.endpoints[*e], *backend));
        listed.map(|(i, e)| (i, e, e.service.at())).chain(placed)
    }
}
