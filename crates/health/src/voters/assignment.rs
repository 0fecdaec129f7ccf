//! Assigns probers to regions and provider APIs, and finds those near a client group.
//!
//! A prober is near a client group if it is in the group's area and country or, if fewer than two are, in its area.
//!
//! With up to nine probers, each probes everything. With more, seven probe each region. Those seven could be on the
//! small side of a partition, so a verdict also waits for reports from half of all outside probers, which adds up to a
//! second.

use super::NEAR_MIN;
use std::cmp::Reverse;
use tidegate_domain::{Fleet, GroupIx, ProviderIx, RegionIx, VantageIx};

/// With up to this many vantages, every vantage probes every endpoint.
pub const PROBE_FROM_ALL: usize = 9;
/// In a larger fleet, each region is probed by this many vantages.
pub const PROBE_FROM: usize = 7;
/// How many of a region's probers may be in other regions of the same provider.
const OWN_PROVIDER_MAX: usize = 2;

/// The vantages that probe the endpoints of `region`, sorted by index. Servers use this to assign targets to probers.
///
/// With up to [`PROBE_FROM_ALL`] configured vantages, all of them probe it. Otherwise [`PROBE_FROM`] vantages outside
/// the region are chosen by rendezvous hash of the names, so that adding or removing a vantage changes few assignments.
/// The top-ranked vantages of three other providers come first, then the rest by rank, with at most two from the
/// region's own provider unless there are too few others. With vantages in fewer than three other providers, one
/// inside the region is added, because it may be the last that can see the region. Each cell then gets two probers of
/// its own, outside the region if possible, so that it can judge the region while it is cut off.
#[must_use]
pub fn assigned(fleet: &Fleet, region: RegionIx) -> Vec<VantageIx> {
    if fleet.vantages.len() <= PROBE_FROM_ALL {
        return probers_in(fleet, |_| true);
    }
    let own = fleet.provider_of(region);
    let location = fleet.regions[region.at()].name.to_string();
    let ranked = ranked(fleet, &location, |r| r != region);
    let mut chosen: Vec<(VantageIx, ProviderIx)> = Vec::with_capacity(PROBE_FROM);
    for (vantage, provider) in &ranked {
        let is_new_provider = *provider != own && chosen.iter().all(|(_, other)| other != provider);
        if chosen.len() < 3 && is_new_provider {
            chosen.push((*vantage, *provider));
        }
    }
    let few_providers = chosen.len() < 3;
    // The second round lifts the limit on the region's own provider, in case there are too few others.
    for own_max in [OWN_PROVIDER_MAX, PROBE_FROM] {
        for (vantage, provider) in &ranked {
            let own_full = *provider == own && chosen.iter().filter(|(_, other)| *other == own).count() >= own_max;
            if chosen.len() < PROBE_FROM && !own_full && chosen.iter().all(|(other, _)| other != vantage) {
                chosen.push((*vantage, *provider));
            }
        }
    }
    if few_providers {
        chosen.extend(self::ranked(fleet, &location, |r| r == region).first());
    }
    for cell in &fleet.cells {
        let is_own = |v: VantageIx| cell.regions.contains(&fleet.vantages[v.at()].region);
        let inside = self::ranked(fleet, &location, |r| r == region && cell.regions.contains(&r));
        for candidate in ranked.iter().chain(&inside).filter(|c| is_own(c.0)) {
            let own_probers = chosen.iter().filter(|(vantage, _)| is_own(*vantage)).count();
            if own_probers < usize::from(NEAR_MIN) && !chosen.contains(candidate) {
                chosen.push(*candidate);
            }
        }
    }
    let mut vantages: Vec<VantageIx> = chosen.into_iter().map(|(vantage, _)| vantage).collect();
    vantages.sort_unstable();
    vantages
}

/// The vantages in regions that are `outside`, with their providers, by rendezvous rank for `location`.
fn ranked(fleet: &Fleet, location: &str, outside: impl Fn(RegionIx) -> bool) -> Vec<(VantageIx, ProviderIx)> {
    let mut vantages = probers_in(fleet, outside);
    vantages.sort_by_cached_key(|v| (Reverse(rank(location, fleet.vantages[v.at()].name.as_str())), *v));
    vantages.into_iter().map(|v| (v, fleet.provider_of(fleet.vantages[v.at()].region))).collect()
}

/// The vantages in the matching regions, sorted by index.
pub(crate) fn probers_in(fleet: &Fleet, matches: impl Fn(RegionIx) -> bool) -> Vec<VantageIx> {
    (0..fleet.vantages.len()).map(VantageIx::from).filter(|v| matches(fleet.vantages[v.at()].region)).collect()
}

/// Rendezvous rank: FNV-1a over both names, then a finaliser that spreads the last bytes over the high bits.
fn rank(location: &str, vantage: &str) -> u64 {
    let bytes = location.bytes().chain([0xff]).chain(vantage.bytes());
    let mut h = bytes.fold(0xcbf2_9ce4_8422_2325_u64, |h, b| (h ^ u64::from(b)).wrapping_mul(0x0100_0000_01b3));
    h = (h ^ (h >> 30)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
    h = (h ^ (h >> 27)).wrapping_mul(0x94d0_49bb_1331_11eb);
    h ^ (h >> 31)
}

/// The vantages that probe the API of `provider`, sorted by index: all those outside it. In a fleet larger than
/// [`PROBE_FROM_ALL`], only as many as probe a region, starting with the top-ranked vantage of three different
/// providers.
#[must_use]
pub fn api_probers(fleet: &Fleet, provider: ProviderIx) -> Vec<VantageIx> {
    let name = format!("api {}", fleet.providers[provider.at()].name);
    let outside = ranked(fleet, &name, |r| fleet.provider_of(r) != provider);
    let mut chosen: Vec<(VantageIx, ProviderIx)> = Vec::new();
    for (vantage, host) in &outside {
        let is_new_provider = chosen.iter().all(|(_, other)| other != host);
        if chosen.len() < 3 && is_new_provider {
            chosen.push((*vantage, *host));
        }
    }
    let enough = if fleet.vantages.len() <= PROBE_FROM_ALL { PROBE_FROM_ALL } else { PROBE_FROM };
    for candidate in outside {
        if chosen.len() < enough && !chosen.contains(&candidate) {
            chosen.push(candidate);
        }
    }
    let mut vantages: Vec<VantageIx> = chosen.into_iter().map(|(vantage, _)| vantage).collect();
    vantages.sort_unstable();
    vantages
}

/// The targets assigned to `vantage`: flags by region, and by position in [`Fleet::apis`].
#[must_use]
pub fn probe_assignments(fleet: &Fleet, vantage: VantageIx) -> (Vec<bool>, Vec<bool>) {
    let region = |r| assigned(fleet, RegionIx::from(r)).contains(&vantage);
    let api = |a: &tidegate_domain::ProviderApi| api_probers(fleet, a.provider).contains(&vantage);
    ((0..fleet.regions.len()).map(region).collect(), fleet.apis.iter().map(api).collect())
}

/// The probers near the clients of `group`, sorted by index: those in its area and jurisdiction or, if there are fewer
/// than two, all in its area.
#[must_use]
pub fn probers_near(fleet: &Fleet, group: GroupIx) -> Vec<VantageIx> {
    let clients = &fleet.groups[group.at()];
    let in_area = |r: RegionIx| fleet.regions[r.at()].area == clients.area;
    let nearest = probers_in(fleet, |r| in_area(r) && fleet.regions[r.at()].jurisdiction == clients.jurisdiction);
    if nearest.len() >= usize::from(NEAR_MIN) { nearest } else { probers_in(fleet, in_area) }
}
