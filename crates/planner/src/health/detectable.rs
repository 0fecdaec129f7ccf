//! Determines which outages the configured vantages are able to detect. Used by `config check`.

use super::quorum::assigned;
use std::collections::BTreeSet;
use tidegate_domain::{Fleet, ProviderIx, RegionIx};

/// For each provider and region: whether a quorum could detect its loss together with all vantages in it, and a message
/// that explains why. Locations without endpoints count as detectable.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct Detectability {
    /// Indexed by provider.
    pub providers: Vec<(ProviderIx, bool, String)>,
    /// Indexed by region.
    pub regions: Vec<(RegionIx, bool, String)>,
}

/// Checks the loss of every provider and region of `fleet` against the quorum rule.
#[must_use]
pub fn detectability(fleet: &Fleet) -> Detectability {
    let regions: Vec<RegionIx> = (0..fleet.regions.len()).map(RegionIx::from).collect();
    let provider = |p: ProviderIx| {
        let own: Vec<RegionIx> =
            regions.iter().copied().filter(|r| fleet.provider_of(*r) == p && fleet.has_endpoints(*r)).collect();
        if own.is_empty() {
            return (p, true, NO_ENDPOINTS.to_owned());
        }
        let mut answers: Vec<(bool, String)> =
            own.iter().map(|r| check_quorum(fleet, *r, |v| fleet.provider_of(v) != p)).collect();
        let detectable = answers.iter().filter(|a| a.0).count();
        // Report the weakest of the regions that a provider verdict needs.
        answers.sort_by_key(|a| !a.0);
        let (_, message) = answers.swap_remove(own.len().min(2) - 1);
        (p, detectable >= own.len().min(2), message)
    };
    let region = |r: &RegionIx| {
        if !fleet.has_endpoints(*r) {
            return (*r, true, NO_ENDPOINTS.to_owned());
        }
        let (detectable, message) = check_quorum(fleet, *r, |v| v != *r);
        (*r, detectable, message)
    };
    Detectability {
        providers: (0..fleet.providers.len()).map(|p| provider(ProviderIx::from(p))).collect(),
        regions: regions.iter().map(region).collect(),
    }
}

const NO_ENDPOINTS: &str = "it has no endpoints";

/// Whether the vantages of `region` that are `outside` can form a quorum when all of them are eligible.
fn check_quorum(fleet: &Fleet, region: RegionIx, outside: impl Fn(RegionIx) -> bool) -> (bool, String) {
    let vantage_regions =
        assigned(fleet, region).into_iter().map(|v| fleet.vantages[v.at()].region).filter(|v| outside(*v));
    let providers: Vec<ProviderIx> = vantage_regions.map(|v| fleet.provider_of(v)).collect();
    let total = providers.len();
    let largest = providers.iter().map(|p| providers.iter().filter(|other| *other == p).count()).max().unwrap_or(0);
    match providers.iter().collect::<BTreeSet<_>>().len() {
        0 => (false, "no vantage probes it from outside; add vantages in two other providers".to_owned()),
        1 => {
            let name = &fleet.providers[providers[0].at()].name;
            (false, format!("it is probed from outside only by vantages in {name}; add a vantage in another provider"))
        }
        spanned => {
            let spare = (total / 2).min(total - largest - 1);
            let probed = format!("{total} vantages in {spanned} providers probe it from outside");
            match spare {
                0 => (true, format!("{probed}; an outage may go undetected if one of them stops reporting")),
                _ => (true, format!("{probed}; an outage is still detected if any {spare} of them stop reporting")),
            }
        }
    }
}
