//! Checks that every split leaves a dead region while a permitted one lives.

use super::ground_truth::GroundTruth;
use crate::detection::{Detection, after_or_never};
use crate::faults::FaultTarget;
use crate::units::{MILLI, Nanos, SECOND, moment};
use std::collections::{BTreeMap, BTreeSet};
use tidegate_domain::{Bps, ClassIx, Fleet, GroupIx, Plan, RegionIx, Serving};

/// The deadline where the surviving probers give only weak evidence.
const WEAK_EVIDENCE_LIMIT: Nanos = 15 * SECOND;

type Route = (ClassIx, GroupIx, RegionIx);

/// A period in which a split sent requests to a dead region although it had an alternative.
#[derive(Debug, Clone, Copy)]
struct Exposure {
    from: Nanos,
    deadline: Nanos,
}

#[derive(Debug)]
pub(crate) struct FailoverChecker {
    limit: Nanos,
    open: BTreeMap<Route, Exposure>,
    /// Each with its end, and whether it ended because the traffic left.
    closed: Vec<(Route, Exposure, Nanos, bool)>,
}

/// Whether the product must detect the outage promptly: a surviving prober is in the group's area, the survivors span
/// two providers, or `config check` calls the only current loss detectable.
fn is_detectable(fleet: &Fleet, truth: &GroundTruth, (_, group, dead): Route) -> bool {
    let outside: Vec<RegionIx> = truth.surviving_probers(fleet).filter(|region| *region != dead).collect();
    let is_near = outside.iter().any(|region| fleet.regions[region.at()].area == fleet.groups[group.at()].area);
    let providers: BTreeSet<_> = outside.iter().map(|region| fleet.provider_of(*region)).collect();
    is_near || providers.len() >= 2 || matches!(truth.outages[..], [only] if check_detects(fleet, only))
}

/// Whether `config check` calls the loss of this provider or region detectable.
pub(super) fn check_detects(fleet: &Fleet, lost: FaultTarget) -> bool {
    let claims = tidegate_planner::health::detectability(fleet);
    match lost {
        FaultTarget::Provider(provider) => claims.providers[provider.at()].1,
        FaultTarget::Region(region) => claims.regions[region.at()].1,
        _ => false,
    }
}

impl FailoverChecker {
    pub(super) fn new(limit: Nanos) -> Self {
        Self { limit, open: BTreeMap::new(), closed: Vec::new() }
    }

    fn limit_for(&self, fleet: &Fleet, truth: &GroundTruth, route: Route) -> Nanos {
        if is_detectable(fleet, truth, route) { self.limit } else { self.limit.max(WEAK_EVIDENCE_LIMIT) }
    }

    /// Restarts the deadlines that have not passed, because the new outage may have taken away voters.
    pub(super) fn outage_began(&mut self, fleet: &Fleet, truth: &GroundTruth, now: Nanos) {
        let mut open = std::mem::take(&mut self.open);
        for (route, exposure) in open.iter_mut().filter(|(_, exposure)| exposure.deadline >= now) {
            exposure.deadline = exposure.deadline.max(now + self.limit_for(fleet, truth, *route));
        }
        self.open = open;
    }

    /// Records the plan that proxies use at `now`.
    pub(super) fn observe(&mut self, fleet: &Fleet, truth: &GroundTruth, plan: &Plan, now: Nanos) {
        let routed = plan.splits.iter().filter(|split| split.serving != Serving::Routed { shed: Bps::FULL });
        let routes: BTreeSet<Route> =
            routed.flat_map(|split| split.weights.iter().map(|w| (split.class, split.group, w.region))).collect();
        let mut before = std::mem::take(&mut self.open);
        for &route @ (class, _, region) in &routes {
            if truth.is_dead(fleet, class, region) && truth.has_fallback(fleet, class, now) {
                let new = || Exposure { from: now, deadline: now + self.limit_for(fleet, truth, route) };
                let exposure = before.remove(&route).unwrap_or_else(new);
                self.open.insert(route, exposure);
            }
        }
        self.closed
            .extend(before.into_iter().map(|(route, exposure)| (route, exposure, now, !routes.contains(&route))));
    }

    /// Every exposure of a run that ends at `end`.
    fn exposures(&self, end: Nanos) -> impl Iterator<Item = (Route, Exposure, Nanos, bool)> {
        self.closed
            .iter()
            .copied()
            .chain(self.open.iter().map(move |(route, exposure)| (*route, *exposure, end, false)))
    }

    /// For each outage that affected traffic, the time until the last split had left.
    pub(crate) fn times(&self, end: Nanos) -> Vec<Detection> {
        let mut last: BTreeMap<Nanos, (Nanos, bool)> = BTreeMap::new();
        for (_, exposure, to, left) in self.exposures(end) {
            last.entry(exposure.from).and_modify(|last| *last = (to, left).max(*last)).or_insert((to, left));
        }
        last.into_iter().map(|(from, (to, left))| Detection::between(from, to, left.then_some(to))).collect()
    }

    /// One message for each region and outage, about the first split that was late.
    pub(super) fn unmet(&self, fleet: &Fleet, end: Nanos) -> Vec<String> {
        let mut late = BTreeMap::new();
        for ((class, group, region), Exposure { from, deadline }, to, left) in self.exposures(end) {
            if to > deadline {
                late.entry((from, region)).or_insert_with(|| {
                    let (class, group) = (fleet.class_name(class), &fleet.groups[group.at()].name);
                    let (region, after) = (&fleet.regions[region.at()].name, after_or_never(left.then(|| to - from)));
                    let (at, ms) = (moment(from), (deadline - from) / MILLI);
                    format!("{at}: failover: {class} at {group} left {region} {after}, expected within {ms} ms")
                });
            }
        }
        late.into_values().collect()
    }
}
