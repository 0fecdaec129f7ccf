//! The connect timeouts of clusters with TLS, from the measured distances between clients and regions.

use crate::clusters::{connect_ms, plaintext_connect_ms};
use crate::index::FleetIndex;
use std::collections::BTreeMap;
use tidegate_domain::{ClassIx, Fleet, GroupIx, Service};

/// The time allowed for TCP and TLS handshakes from the clients of an area to a region.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct ConnectTimeouts {
    /// Milliseconds, by the names of the area and the region. A pair that was never measured is absent.
    pub by_area: BTreeMap<String, BTreeMap<String, u64>>,
}

impl ConnectTimeouts {
    /// Whether the service's connect timeout follows the measurements.
    #[must_use]
    pub fn applies_to(service: &Service) -> bool {
        service.uses_upstream_tls() && service.upstream.connect_timeout.is_none()
    }

    #[must_use]
    pub fn get(&self, area: &str, region: &str) -> Option<u64> {
        self.by_area.get(area)?.get(region).copied()
    }

    pub fn set(&mut self, area: &str, region: &str, ms: u64) {
        self.by_area.entry(area.to_owned()).or_default().insert(region.to_owned(), ms);
    }

    /// By class: the timeout that replaces the default of its cluster, if any.
    ///
    /// Client groups share a cluster, so it gets the longest time from any permitted group to any permitted region with
    /// endpoints. A pair without a measurement needs the default. The result is never shorter than without TLS.
    pub(crate) fn by_class(&self, fleet: &Fleet, index: &FleetIndex) -> Vec<Option<u64>> {
        // By group, then by region.
        let mut measured: Vec<Vec<Option<u64>>> = Vec::new();
        for group in &fleet.groups {
            let area = fleet.areas[group.area.at()].name.as_str();
            measured.push(fleet.regions.iter().map(|region| self.get(area, &region.name.to_string())).collect());
        }
        let of_class = |class: ClassIx| {
            let service_index = fleet.classes[class.at()].service;
            let service = &fleet.services[service_index.at()];
            if !Self::applies_to(service) {
                return None;
            }
            let default = connect_ms(service);
            let mut longest = None;
            for group in (0..fleet.groups.len()).map(GroupIx::from).filter(|group| fleet.permits_group(class, *group)) {
                for (region, _) in index.regions(service_index).filter(|(region, _)| fleet.permits(class, *region)) {
                    let needed = measured[group.at()][region.at()].unwrap_or(default);
                    longest = longest.max(Some(needed));
                }
            }
            longest.map(|ms: u64| ms.max(plaintext_connect_ms(service)))
        };
        (0..fleet.classes.len()).map(ClassIx::from).map(of_class).collect()
    }
}
