//! Compares regions with a class's carbon ceiling, for moves that cannot wait.
//!
//! The result only orders receivers, and never excludes one (I7). It uses the last known intensity, because an outage
//! may take the feed with it.

use tidegate_domain::{ClassIx, Fleet, GridIntensity, RegionIx};

/// How a region compares with a carbon ceiling. The least is preferred.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum CarbonRank {
    Within,
    Unknown,
    Above,
}

impl CarbonRank {
    /// Without a ceiling, all regions rank the same.
    pub(crate) fn of(intensities: &[GridIntensity], ceiling: Option<u64>, region: RegionIx) -> Self {
        let Some(ceiling) = ceiling else { return Self::Within };
        match intensities.binary_search_by_key(&region, |grid| grid.region) {
            Ok(at) if intensities[at].milligrams <= ceiling => Self::Within,
            Ok(_) => Self::Above,
            Err(_) => Self::Unknown,
        }
    }
}

/// How far an intensity must pass `ceiling` before a move that could be undone by the next reading.
pub(crate) fn dead_band(ceiling: u64) -> u64 {
    ceiling / 10
}

/// The class's ceiling, in milligrams of CO₂e per kWh.
pub(crate) fn ceiling_of(fleet: &Fleet, class: ClassIx) -> Option<u64> {
    fleet.economics.as_ref()?.workload(class)?.carbon_ceiling
}
