//! Which endpoints and probers work, according to the injected faults.

use crate::detection::RecentFlag;
use crate::faults::{self, FaultTarget, PlannedFault};
use crate::scenario::FaultKind;
use crate::units::Nanos;
use std::collections::BTreeMap;
use tidegate_domain::{ClassIx, EndpointIx, Fleet, RegionIx, ServiceIx};

#[derive(Debug, Clone, Copy, Default)]
struct EndpointTruth {
    down: bool,
    /// Some of its requests or probes fail.
    failing: RecentFlag,
    /// Any fault affects it, including a mere slowdown.
    disturbed: RecentFlag,
}

#[derive(Debug, Default)]
pub(super) struct GroundTruth {
    endpoints: Vec<EndpointTruth>,
    sites: BTreeMap<(ServiceIx, RegionIx), Vec<EndpointIx>>,
    /// The targets of the current outages.
    pub(super) outages: Vec<FaultTarget>,
    /// When a fault last began or ended.
    pub(super) changed: Option<Nanos>,
}

impl GroundTruth {
    pub(super) fn new(fleet: &Fleet) -> Self {
        let mut sites: BTreeMap<_, Vec<EndpointIx>> = BTreeMap::new();
        for (i, endpoint) in fleet.endpoints.iter().enumerate() {
            sites.entry((endpoint.service, endpoint.region)).or_default().push(i.into());
        }
        Self { endpoints: vec![EndpointTruth::default(); fleet.endpoints.len()], sites, ..Self::default() }
    }

    pub(super) fn update(&mut self, fleet: &Fleet, all: &[PlannedFault], now: Nanos) {
        let active = || all.iter().filter(|f| f.active);
        let is_mild = |f: &PlannedFault| match f.fault.what {
            FaultKind::Stall => !faults::times_out(f.fault.delay.0),
            FaultKind::Slow => !faults::is_hanging(f.fault.times),
            kind => kind == FaultKind::Api,
        };
        for (i, truth) in self.endpoints.iter_mut().enumerate() {
            let mut own = active().filter(|f| f.target.has_endpoint(fleet, i.into()));
            truth.down = faults::is_down(all, fleet, i.into());
            truth.disturbed.set(truth.down || own.clone().next().is_some(), now);
            truth.failing.set(truth.down || own.any(|f| !is_mild(f)), now);
        }
        self.outages = active().filter(|f| f.fault.what.is_outage()).map(|f| f.target).collect();
        self.changed = Some(now);
    }

    /// The endpoints of a class's service in a region.
    fn site(&self, fleet: &Fleet, class: ClassIx, region: RegionIx) -> impl Iterator<Item = &EndpointTruth> {
        let endpoints = self.sites.get(&(fleet.classes[class.at()].service, region));
        endpoints.into_iter().flatten().map(|endpoint| &self.endpoints[endpoint.at()])
    }

    /// The endpoints that may serve a class.
    fn permitted(&self, fleet: &Fleet, class: ClassIx) -> impl Iterator<Item = &EndpointTruth> {
        let regions = (0..fleet.regions.len()).map(RegionIx::from).filter(move |r| fleet.permits(class, *r));
        regions.flat_map(move |region| self.site(fleet, class, region))
    }

    /// Whether at least two regions have a live endpoint.
    pub(super) fn has_regions_to_compare(&self, fleet: &Fleet) -> bool {
        let mut live =
            fleet.endpoints.iter().zip(&self.endpoints).filter(|(_, truth)| !truth.down).map(|(e, _)| e.region);
        live.next().is_some_and(|first| live.any(|region| region != first))
    }

    /// Whether no endpoint in the region can serve the class.
    pub(super) fn is_dead(&self, fleet: &Fleet, class: ClassIx, region: RegionIx) -> bool {
        self.site(fleet, class, region).all(|endpoint| endpoint.down)
    }

    /// Whether a permitted endpoint has been free of faults for long enough to be known as healthy.
    pub(super) fn has_fallback(&self, fleet: &Fleet, class: ClassIx, now: Nanos) -> bool {
        self.permitted(fleet, class).any(|endpoint| !endpoint.disturbed.was(now))
    }

    /// Whether every permitted endpoint fails, or did so recently.
    pub(super) fn class_failed(&self, fleet: &Fleet, class: ClassIx, now: Nanos) -> bool {
        self.permitted(fleet, class).all(|endpoint| endpoint.failing.was(now))
    }

    /// Whether an endpoint in the region fails, or did so recently.
    pub(super) fn region_failed(&self, fleet: &Fleet, region: RegionIx, now: Nanos) -> bool {
        fleet.endpoints.iter().zip(&self.endpoints).any(|(spec, truth)| spec.region == region && truth.failing.was(now))
    }

    /// The regions of the probers that are outside every lost location.
    pub(super) fn surviving_probers(&self, fleet: &Fleet) -> impl Iterator<Item = RegionIx> {
        let regions = fleet.vantages.iter().map(|vantage| vantage.region);
        regions.filter(|region| !self.outages.iter().any(|lost| lost.has_region(fleet, *region)))
    }
}
