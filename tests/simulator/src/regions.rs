//! Finds the regions that a scenario names for its servers and its store.

use crate::scenario::Scenario;
use anyhow::{Context, Result};
use tidegate_domain::{Fleet, RegionIx};

pub(crate) fn region_named(fleet: &Fleet, name: &str) -> Option<RegionIx> {
    fleet.regions.iter().position(|r| r.name.to_string() == name).map(RegionIx::from)
}

fn required_region(fleet: &Fleet, name: &str, key: &str) -> Result<RegionIx> {
    region_named(fleet, name).with_context(|| format!("spec.{key}: the fleet has no region `{name}`"))
}

/// The region of each server.
pub(crate) fn server_regions(scenario: &Scenario, fleet: &Fleet) -> Result<Vec<RegionIx>> {
    let spec = &scenario.spec;
    if !spec.servers.is_empty() {
        return spec.servers.iter().map(|name| required_region(fleet, name, "servers")).collect();
    }
    let outside = fleet.regions.iter().position(|r| r.vantage_only).unwrap_or(0);
    let alone = spec.server.as_ref().map(|name| required_region(fleet, name, "server")).transpose()?;
    Ok(vec![alone.unwrap_or(RegionIx::from(outside))])
}

/// The regions of the shared store's members. `None` for a single server with a local disk.
pub(crate) fn store_regions(scenario: &Scenario, fleet: &Fleet) -> Result<Option<Vec<RegionIx>>> {
    let spec = &scenario.spec;
    let named = if spec.members.is_empty() { &spec.servers } else { &spec.members };
    let regions: Result<Vec<RegionIx>> = named.iter().map(|name| required_region(fleet, name, "members")).collect();
    regions.map(|regions| Some(regions).filter(|p| !p.is_empty()))
}
