//! The one definition of an endpoint that is failing, with or without a verdict. Warnings, refusals and alerts use it.
//! It moves no traffic.

use crate::transition::PRESUMED_HEALTHY;
use crate::voters::eligibility::not_eligible;
use std::collections::{BTreeMap, BTreeSet};
use tidegate_domain::{
    ClassIx, EndpointIx, Fleet, GroupIx, Health, Mono, PathFailure, PlannerState, RegionIx, ServiceIx, TargetState,
    VantageReport,
};

/// Why requests to an endpoint are expected to fail.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Failure {
    /// It or its region is Down.
    Down,
    /// It has no verdict, but fails for every eligible prober that has a result for it.
    Unconfirmed,
    /// A path failure keeps the client group from it.
    Unreachable,
}

/// The failures that a planner's state and the latest reports show.
#[derive(Debug)]
pub struct Failures<'a> {
    fleet: &'a Fleet,
    state: &'a PlannerState,
    /// The reports of the probers that may vote.
    reports: Vec<&'a VantageReport>,
}

impl<'a> Failures<'a> {
    #[must_use]
    pub fn of(fleet: &'a Fleet, state: &'a PlannerState, reports: &'a [Option<VantageReport>], now: Mono) -> Self {
        let is_eligible = |report: &&VantageReport| {
            let is_cut_off = state.cut_off.iter().any(|prober| prober.vantage == report.vantage);
            not_eligible(fleet, Some(report), now).is_none() && !is_cut_off
        };
        Self { fleet, state, reports: reports.iter().flatten().filter(is_eligible).collect() }
    }

    /// Why the endpoint fails for the clients of `group`, if it does.
    #[must_use]
    pub fn for_group(&self, endpoint: EndpointIx, group: GroupIx) -> Option<Failure> {
        self.by_probes(endpoint).or_else(|| self.is_cut(endpoint, group).then_some(Failure::Unreachable))
    }

    /// Why the endpoint fails for all clients, if it does.
    #[must_use]
    pub fn for_all(&self, endpoint: EndpointIx) -> Option<Failure> {
        let is_cut = |group: usize| self.is_cut(endpoint, group.into());
        let is_cut_for_all = || !self.state.paths.is_empty() && (0..self.fleet.groups.len()).all(is_cut);
        self.by_probes(endpoint).or_else(|| is_cut_for_all().then_some(Failure::Unreachable))
    }

    /// The endpoints whose failure is [`Failure::Unconfirmed`], ascending.
    pub fn unconfirmed(&self) -> impl Iterator<Item = EndpointIx> {
        let all = (0..self.state.endpoints.len()).map(EndpointIx::from);
        all.filter(|endpoint| self.by_probes(*endpoint) == Some(Failure::Unconfirmed))
    }

    fn by_probes(&self, endpoint: EndpointIx) -> Option<Failure> {
        let region = self.fleet.endpoints.get(endpoint.at())?.region;
        let health = self.state.endpoints.get(endpoint.at())?.health;
        let is_region_down = self.state.regions.get(region.at()).is_some_and(|(health, _)| *health == Health::Down);
        if health == Health::Down || is_region_down {
            return Some(Failure::Down);
        }
        if health != Health::Unknown {
            return None;
        }
        let results = self.reports.iter().filter_map(|report| report.targets.get(endpoint.at()));
        let mut results = results.filter(|result| **result != TargetState::Unseen).peekable();
        let fails = results.peek().is_some() && results.all(|result| *result == TargetState::Failing);
        fails.then_some(Failure::Unconfirmed)
    }

    fn is_cut(&self, endpoint: EndpointIx, group: GroupIx) -> bool {
        let endpoint = &self.fleet.endpoints[endpoint.at()];
        PathFailure::blocking(&self.state.paths, group, endpoint.service, endpoint.region).is_some()
    }
}

/// The classes whose traffic all goes to endpoints that pass their checks, and are Down only with their region or
/// provider. Their requests succeed, although no permitted region is up.
#[must_use]
pub fn spared_classes(fleet: &Fleet, state: &PlannerState) -> BTreeSet<ClassIx> {
    let mut is_spared: BTreeMap<(ServiceIx, RegionIx), bool> = BTreeMap::new();
    let excluded = state.plan.as_ref().map(|plan| plan.excluded_endpoints.as_slice()).unwrap_or_default();
    for (index, (endpoint, verdict)) in fleet.endpoints.iter().zip(&state.endpoints).enumerate() {
        if verdict.health != Health::Down || excluded.binary_search(&index.into()).is_ok() {
            continue;
        }
        let passes_checks = verdict.healthy_since == Some(PRESUMED_HEALTHY);
        *is_spared.entry((endpoint.service, endpoint.region)).or_insert(true) &= passes_checks;
    }
    let mut served = BTreeSet::new();
    let mut failing = BTreeSet::new();
    for split in state.plan.iter().flat_map(|plan| &plan.splits) {
        let service = fleet.classes[split.class.at()].service;
        for region in split.receivers() {
            let is_cut = PathFailure::blocking(&state.paths, split.group, service, region).is_some();
            let works = is_spared.get(&(service, region)) == Some(&true) && !is_cut;
            let classes = if works { &mut served } else { &mut failing };
            classes.insert(split.class);
        }
    }
    &served - &failing
}
