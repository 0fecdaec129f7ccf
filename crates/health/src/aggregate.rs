//! The rules by which endpoints make up a region's health, and regions a provider's.

use tidegate_domain::{Health, Millis, ServiceIx};

/// A region is Down when this percentage of its endpoints is.
pub const REGION_DOWN_PERCENT: u64 = 60;

/// Whether `n` of `all` reaches [`REGION_DOWN_PERCENT`].
pub(crate) fn reaches_threshold(n: u32, all: u32) -> bool {
    all > 0 && u64::from(n) * 100 >= u64::from(all) * REGION_DOWN_PERCENT
}

/// Counts of one region's endpoints by health.
#[derive(Debug, Clone, Copy, Default)]
pub(crate) struct RegionCounts {
    pub(crate) all: u32,
    down: u32,
    unknown: u32,
    degraded: u32,
    service: Option<ServiceIx>,
    several_services: bool,
    down_service: Option<ServiceIx>,
    several_down_services: bool,
}

impl RegionCounts {
    /// Counts an endpoint that represents `weight` endpoints.
    #[inline]
    pub(crate) fn add(&mut self, service: ServiceIx, health: Health, weight: u32) {
        self.all += weight;
        self.several_services |= *self.service.get_or_insert(service) != service;
        match health {
            Health::Down => {
                self.down += weight;
                self.several_down_services |= *self.down_service.get_or_insert(service) != service;
            }
            Health::Unknown => self.unknown += weight,
            Health::Degraded => self.degraded += weight,
            Health::Healthy => {}
        }
    }
    /// A region without endpoints has nothing that could fail: Healthy.
    pub(crate) fn health(&self) -> Health {
        let mostly_down = reaches_threshold(self.down, self.all);
        // The failure of one service among several is not a failure of the region.
        let is_one_service_only = self.several_services && !self.several_down_services;
        if mostly_down && !is_one_service_only {
            Health::Down
        } else if self.unknown > 0 && !mostly_down && reaches_threshold(self.down + self.unknown, self.all) {
            Health::Unknown
        } else if reaches_threshold(self.degraded, self.all)
            || (self.degraded > 0 && self.degraded + self.down + self.unknown == self.all)
        {
            Health::Degraded
        } else {
            Health::Healthy
        }
    }
}

/// How far apart the regions of a failing provider may be detected.
pub(crate) const PROVIDER_FAILURE_SPREAD: Millis = Millis(2_000);

/// The health of a provider, from its regions that have endpoints. It is Down if two of them are, or all. Once the
/// failure is older than [`PROVIDER_FAILURE_SPREAD`] (`is_old`), a region that still responds keeps the provider up.
pub(crate) fn provider_health(regions: impl Iterator<Item = Health>, is_old: bool) -> Health {
    let mut all = 0_u32;
    let mut down = 0_u32;
    let mut unknown = 0_u32;
    let mut degraded = 0_u32;
    for h in regions {
        all += 1;
        match h {
            Health::Down => down += 1,
            Health::Unknown => unknown += 1,
            Health::Degraded => degraded += 1,
            Health::Healthy => {}
        }
    }
    if down > 0 && down >= all.min(2) {
        if is_old && down + unknown < all { Health::Degraded } else { Health::Down }
    } else if unknown * 2 > all || (unknown > 0 && unknown + down == all) {
        Health::Unknown
    } else if degraded > 0 && degraded + down + unknown == all {
        Health::Degraded
    } else {
        Health::Healthy
    }
}
