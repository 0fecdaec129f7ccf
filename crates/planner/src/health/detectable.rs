//! Determines which outages the configured vantages are able to detect. Used by `config check`.

use super::quorum::assigned;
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
    let has_endpoints = |r: &RegionIx| fleet.endpoints.iter().any(|e| e.region == *r);
    let regions: Vec<RegionIx> = (0..fleet.regions.len()).map(RegionIx::from).collect();
    let provider = |p: ProviderIx| {
        let own: Vec<RegionIx> =
            regions.iter().copied().filter(|r| fleet.provider_of(*r) == p && has_endpoints(r)).collect();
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
        if !has_endpoints(r) {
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
    let all = providers.len();
    let of = |p: &ProviderIx| providers.iter().filter(|q| *q == p).count();
    let largest = providers.iter().map(of).max().unwrap_or(0);
    let mut distinct = providers.clone();
    distinct.sort_unstable();
    distinct.dedup();
    match distinct.len() {
        0 => (false, "no vantage is outside it: add two, in two other providers".to_owned()),
        1 => {
            let name = &fleet.providers[distinct[0].at()].name;
            let subject = if all == 1 { "the only vantage outside is" } else { "all vantages outside are" };
            (false, format!("{subject} in {name}: place one in another provider"))
        }
        n => {
            let spare = (all / 2).min(all - largest - 1);
            (true, format!("{all} vantages of {n} providers outside; any {spare} of them may be silent"))
        }
    }
}
