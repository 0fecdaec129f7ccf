//! Single endpoints that the edges' own requests find worse than their siblings: each is left out alone, and its place stays.
//!
//! Owns that rule (decision 0073) and its memory; what an accusation takes, how long it stands and when it is tried again is
//! `traffic`'s. Refuses verdicts on places: what fails here counts for no region or provider, and not in the sum by which the
//! place is blamed.

use super::electorate::Count;
use super::traffic::{Accusation, EndpointSums, Sum, Sums, faded};
use std::collections::BTreeMap;
use tidegate_domain::{Blame, EndpointIx, Fleet, Health, Mono, Outlier, RegionIx, ServiceIx, State, Traffic};

/// The endpoints of one service in one region.
#[derive(Debug, Clone, Copy, Default)]
struct Siblings {
    all: u32,
    /// Accused by the edges, or called failing by the probers.
    ill: u32,
}

impl Siblings {
    /// Most of the others than an ill one are well.
    fn mostly_well(self) -> bool {
        (self.all - self.ill) * 2 > self.all.saturating_sub(1)
    }
}

/// Who is left out now, and when time alone would change it.
///
/// INVARIANT: no endpoint is left out anew but by two edges and most of those that sent it anything, far above chance, and
/// beside siblings of which most are well (`tests/outliers.rs`, `an_outlier_needs_its_rule`).
pub(super) fn judge(
    fleet: &Fleet,
    (places, single): (&Sums, &EndpointSums),
    counts: &[Count],
    before: &State,
    now: Mono,
) -> (Vec<Outlier>, Option<Mono>) {
    if single.is_empty() && before.outliers.is_empty() {
        return (Vec::new(), None);
    }
    // What the probers see failing too they will also see well again: it need not wait for a trial.
    let is_dead = |e: EndpointIx| counts.get(e.at()).is_none_or(|c| c.outside_region.is_strong());
    let stood = before.outliers.iter().filter(|o| !is_dead(o.endpoint));
    // Who is over now stands in nobody's way any more: judging again finds the same.
    let mut found: BTreeMap<EndpointIx, Blame> =
        stood.filter_map(|o| Some((o.endpoint, faded(o.blame, now, &mut None)?))).collect();
    let siblings = siblings(fleet, single, &found, counts);
    for (endpoint, sum) in single.iter().filter(|(e, _)| !is_dead(**e)) {
        let (Some(of), Some(accusation)) = (fleet.endpoints.get(endpoint.at()), sum.against()) else { continue };
        let place = (of.service, of.region);
        let beside_well = siblings.get(&place).is_some_and(|s| s.mostly_well());
        if !beside_well || !places.get(&place).is_some_and(|rest| is_worse(&accusation, sum, rest)) {
            continue;
        }
        if let Some(blame) = accusation.renew(found.get(endpoint), place, sum, now) {
            found.insert(*endpoint, blame);
        }
    }
    // Who still answers some is better than nobody.
    for b in found.values_mut().filter(|b| b.health == Health::Degraded) {
        if siblings.get(&(b.service, b.region)).is_none_or(|s| s.ill >= s.all) {
            b.health = Health::Healthy;
        }
    }
    let mut wake = None;
    let kept = found
        .into_iter()
        .filter_map(|(endpoint, blame)| Some(Outlier { endpoint, blame: faded(blame, now, &mut wake)? }));
    (kept.collect(), wake)
}

/// Whether the siblings do what this endpoint does not: they are well, and chance does not explain the difference.
fn is_worse(accusation: &Accusation, sum: &Sum, rest: &Sum) -> bool {
    let slow = accusation.slowness.is_some();
    let apart = || Traffic::stands_out((sum.issued, sum.errors), (rest.issued, rest.errors));
    rest.is_well(slow) && (slow || apart())
}

/// Of each place with an endpoint that is accused now or was.
fn siblings(
    fleet: &Fleet,
    single: &EndpointSums,
    found: &BTreeMap<EndpointIx, Blame>,
    counts: &[Count],
) -> BTreeMap<(ServiceIx, RegionIx), Siblings> {
    let named = single.keys().chain(found.keys()).filter_map(|e| fleet.endpoints.get(e.at()));
    let mut all: BTreeMap<(ServiceIx, RegionIx), Siblings> =
        named.map(|e| ((e.service, e.region), Siblings::default())).collect();
    for (i, e) in fleet.endpoints.iter().enumerate() {
        let Some(place) = all.get_mut(&(e.service, e.region)) else { continue };
        let endpoint = EndpointIx::from(i);
        let left = found.get(&endpoint).is_some_and(|b| b.health != Health::Healthy);
        let down = counts[i].outside_region.is_down();
        place.all += 1;
        place.ill += u32::from(left || down || single.contains_key(&endpoint));
    }
    all
}
