//! Selects the endpoints that a health evaluation must examine. Almost all were healthy and still are, so they are only
//! counted.
//!
//! INVARIANT: examining only these gives the same result as examining all. Builds with debug assertions do both on
//! every evaluation and compare.

use super::Seen;
use super::electorate::Count;
use super::memory::{Census, Step, enough};
use super::traffic::EdgeWord;
use tidegate_domain::{Fleet, Health, Mono, State};

/// The endpoints whose verdict may change, and counts of the others by region.
#[derive(Debug)]
pub(super) struct Stirred {
    /// Sorted by index.
    pub(super) endpoints: Vec<usize>,
    /// By region: the endpoints that stay Healthy whatever happens to the others.
    pub(super) calm: Vec<Census>,
}

impl Stirred {
    /// Every endpoint that is not idle.
    pub(super) fn all(fleet: &Fleet, counts: &[Count]) -> Self {
        Self::but(fleet, counts, |_| false)
    }

    /// `counts` and `edges` are indexed by endpoint.
    pub(super) fn of(fleet: &Fleet, counts: &[Count], edges: &[EdgeWord], before: &State, now: Mono) -> Self {
        let well = Step { health: Health::Healthy, well_since: None, wake: None };
        let is_calm = |i: usize| {
            let was = before.endpoints.get(i).filter(|was| was.health == Health::Healthy && was.well_since.is_none());
            counts[i].all_well && was.is_some_and(|was| Seen::of(fleet, counts[i], edges[i], was, now).step == well)
        };
        let own = Self::but(fleet, counts, is_calm);
        let mut stirred = vec![0; fleet.regions.len()];
        own.endpoints.iter().for_each(|i| stirred[fleet.endpoints[*i].region.at()] += 1);
        // A region that goes Down takes its healthy endpoints with it, and possibly those of its whole provider.
        let mut shaken = vec![false; fleet.providers.len()];
        for ((region, calm), stirred) in fleet.regions.iter().zip(&own.calm).zip(stirred) {
            shaken[region.provider.at()] |= enough(stirred, stirred + calm.all);
        }
        if fleet.regions.iter().zip(&own.calm).all(|(region, calm)| calm.all == 0 || !shaken[region.provider.at()]) {
            return own;
        }
        Self::but(fleet, counts, |i| !shaken[fleet.provider_of(fleet.endpoints[i].region).at()] && is_calm(i))
    }

    fn but(fleet: &Fleet, counts: &[Count], is_calm: impl Fn(usize) -> bool) -> Self {
        let (mut endpoints, mut calm) = (Vec::new(), vec![Census::default(); fleet.regions.len()]);
        for (i, e) in fleet.endpoints.iter().enumerate().filter(|(i, _)| !counts[*i].idle) {
            if is_calm(i) {
                calm[e.region.at()].add(e.service, Health::Healthy);
            } else {
                endpoints.push(i);
            }
        }
        Self { endpoints, calm }
    }
}
