//! Outlier detection: ejects individual endpoints that perform worse than their siblings on real requests, while their
//! region keeps serving.
//!
//! The failure thresholds, ejection time and retries are defined in `traffic`. An outlier's errors count towards no
//! region or provider verdict, and are excluded from the region's passive health statistics.

use super::electorate::Count;
use super::traffic::{Accusation, EndpointSums, Sum, Sums, faded};
use std::collections::BTreeMap;
use tidegate_domain::{Blame, EndpointIx, Fleet, Health, Mono, Outlier, RegionIx, ServiceIx, State, Traffic};

/// The endpoints of one service in one region.
#[derive(Debug, Clone, Copy, Default)]
struct Siblings {
    all: u32,
    /// Endpoints reported as bad by edges or as failing by probers.
    ill: u32,
}

impl Siblings {
    /// Whether, for one unhealthy endpoint, most of the others are healthy.
    fn mostly_well(self) -> bool {
        (self.all - self.ill) * 2 > self.all.saturating_sub(1)
    }
}

/// Returns the current outliers, and the next time at which they could change without new input.
///
/// INVARIANT: an endpoint is newly ejected only if at least two edges and most of those that used it report it, the
/// difference is far beyond chance, and most of its siblings are healthy (`tests/outliers.rs`,
/// `ejection_requires_all_outlier_conditions`).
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
    // If probers also see it failing, they will see it recover too, so it need not wait out an ejection.
    let is_dead = |e: EndpointIx| counts.get(e.at()).is_none_or(|c| c.outside_region.is_strong());
    let stood = before.outliers.iter().filter(|o| !is_dead(o.endpoint));
    // Expire old ejections first, so that they do not block new ones and a repeated evaluation gives the same result.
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
    // If every endpoint is unhealthy, one that serves some requests is better than none.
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

/// Whether the siblings are healthy and chance does not explain the difference from this endpoint.
fn is_worse(accusation: &Accusation, sum: &Sum, rest: &Sum) -> bool {
    let slow = accusation.slowness.is_some();
    let apart = || Traffic::stands_out((sum.issued, sum.errors), (rest.issued, rest.errors));
    rest.is_well(slow) && (slow || apart())
}

/// Sibling counts for each service and region with a current or previous outlier.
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
