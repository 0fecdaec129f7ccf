//! The inputs that every stage reads, and the time at which the evaluation must be repeated.

use std::cell::{Cell, OnceCell};
use tidegate_domain::{
    EndpointHealth, EndpointIx, Fleet, Mono, Observations, PlannerState, PolicyMask, RegionIx, ServiceIx, Subject,
};

/// The inputs of one evaluation.
#[derive(Debug)]
pub(crate) struct Inputs<'a> {
    pub(crate) fleet: &'a Fleet,
    pub(crate) mask: &'a PolicyMask,
    pub(crate) view: &'a Observations,
    /// The state after the last evaluation.
    pub(crate) before: &'a PlannerState,
    pub(crate) now: Mono,
    /// By endpoint: it is outside the fleet's sample.
    pub(crate) swept: Vec<bool>,
    /// The endpoints that are probed at the full rate. Only they are evidence about a region, a provider or a prober,
    /// because a result of the sweep may be minutes old.
    pub(crate) sampled: Vec<usize>,
    /// By endpoint: its service and region. Most passes need nothing else, and this list fits in the processor's cache.
    sites: Vec<(ServiceIx, RegionIx)>,
    /// `sampled`, by region. Built on first use.
    sampled_by_region: OnceCell<Vec<Vec<usize>>>,
    /// By region: the listed endpoints for each one in the sample. Empty without a sweep.
    weights: Vec<u32>,
    /// Built on first use, which only a failure causes.
    by_service: OnceCell<Vec<Vec<usize>>>,
    wake: Cell<Option<Mono>>,
}

impl<'a> Inputs<'a> {
    pub(crate) fn new(
        fleet: &'a Fleet,
        mask: &'a PolicyMask,
        view: &'a Observations,
        before: &'a PlannerState,
        now: Mono,
    ) -> Self {
        let has_sweep = fleet.probing.has_sweep();
        let sampled: Vec<usize> = if has_sweep {
            fleet.probing.sample.iter().map(|endpoint| endpoint.at()).collect()
        } else {
            (0..fleet.endpoints.len()).collect()
        };
        let swept = swept_flags(fleet);
        let weights = if has_sweep { sample_weights(fleet, &swept) } else { Vec::new() };
        Self {
            fleet,
            mask,
            view,
            before,
            now,
            swept,
            sampled,
            sites: fleet.endpoints.iter().map(|endpoint| (endpoint.service, endpoint.region)).collect(),
            sampled_by_region: OnceCell::new(),
            weights,
            by_service: OnceCell::new(),
            wake: Cell::new(None),
        }
    }

    /// How many endpoints a sampled one represents. Every pool is in the sample, so a few pools would otherwise outvote
    /// thousands of listed endpoints.
    #[inline]
    pub(crate) fn weight(&self, endpoint: usize) -> u32 {
        match self.weights.get(self.region_of(endpoint).at()) {
            Some(weight) if !self.fleet.endpoints[endpoint].is_discovered() => *weight,
            _ => 1,
        }
    }

    #[inline]
    pub(crate) fn region_of(&self, endpoint: usize) -> RegionIx {
        let (_, region) = self.sites[endpoint];
        region
    }

    #[inline]
    pub(crate) fn service_of(&self, endpoint: usize) -> ServiceIx {
        let (service, _) = self.sites[endpoint];
        service
    }

    /// The part of [`Self::sampled`] that is in the region, in the same order.
    pub(crate) fn sampled_in(&self, region: RegionIx) -> &[usize] {
        let by_region = self.sampled_by_region.get_or_init(|| {
            let mut all = vec![Vec::new(); self.fleet.regions.len()];
            for &endpoint in &self.sampled {
                all[self.region_of(endpoint).at()].push(endpoint);
            }
            all
        });
        by_region.get(region.at()).map_or(&[], Vec::as_slice)
    }

    /// The endpoint's last verdict.
    #[inline]
    pub(crate) fn was(&self, endpoint: usize) -> EndpointHealth {
        self.before.endpoints.get(endpoint).copied().unwrap_or_default()
    }

    /// The indexes of a service's endpoints, ascending.
    pub(crate) fn endpoints_of(&self, service: ServiceIx) -> &[usize] {
        let by_service = self.by_service.get_or_init(|| {
            let mut all = vec![Vec::new(); self.fleet.services.len()];
            for (index, endpoint) in self.fleet.endpoints.iter().enumerate() {
                all[endpoint.service.at()].push(index);
            }
            all
        });
        by_service.get(service.at()).map_or(&[], Vec::as_slice)
    }

    /// The indexes of a service's endpoints in one region.
    pub(crate) fn endpoints_at(&self, service: ServiceIx, region: RegionIx) -> impl Iterator<Item = usize> + Clone {
        let endpoints = &self.fleet.endpoints;
        self.endpoints_of(service).iter().copied().filter(move |index| endpoints[*index].region == region)
    }

    /// Notes that the same observations could give another result at `time`. A time that has passed is ignored.
    pub(crate) fn wake_at(&self, time: Mono) {
        if time > self.now && self.wake.get().is_none_or(|earliest| time < earliest) {
            self.wake.set(Some(time));
        }
    }

    /// Like [`Self::wake_at`], for a period that includes its last moment.
    pub(crate) fn wake_after(&self, last_moment: Mono) {
        self.wake_at(Mono(last_moment.0.saturating_add(1)));
    }

    pub(crate) fn earliest_wake(&self) -> Option<Mono> {
        self.wake.get()
    }
}

/// By endpoint: whether it is swept. A pass over all endpoints should not search the sample for each.
#[must_use]
pub fn swept_flags(fleet: &Fleet) -> Vec<bool> {
    let mut swept = vec![fleet.probing.has_sweep(); fleet.endpoints.len()];
    for endpoint in &fleet.probing.sample {
        swept[endpoint.at()] = false;
    }
    swept
}

fn sample_weights(fleet: &Fleet, swept: &[bool]) -> Vec<u32> {
    let mut listed = vec![0_u32; fleet.regions.len()];
    let mut sampled = listed.clone();
    for (endpoint, is_swept) in fleet.endpoints.iter().zip(swept) {
        if *is_swept || !endpoint.is_discovered() {
            listed[endpoint.region.at()] += 1;
            sampled[endpoint.region.at()] += u32::from(!is_swept);
        }
    }
    listed.iter().zip(sampled).map(|(listed, sampled)| listed.div_ceil(sampled.max(1))).collect()
}

/// Whether the endpoint is, or is located in, one of these subjects.
#[must_use]
pub fn is_within(fleet: &Fleet, endpoint: EndpointIx, subjects: &[Subject]) -> bool {
    let region = fleet.endpoints[endpoint.at()].region;
    subjects.contains(&Subject::Endpoint(endpoint)) || is_region_within(fleet, region, subjects)
}

/// Whether the region, or its provider, is one of these subjects.
#[must_use]
pub fn is_region_within(fleet: &Fleet, region: RegionIx, subjects: &[Subject]) -> bool {
    subjects.contains(&Subject::Region(region)) || subjects.contains(&Subject::Provider(fleet.provider_of(region)))
}
