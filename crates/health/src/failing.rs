//! The one definition of an endpoint that is failing, with or without a verdict. Warnings, refusals and alerts use it.
//! It moves no traffic.

use crate::voters::eligibility::not_eligible;
use tidegate_domain::{
    EndpointIx, Fleet, GroupIx, Health, Mono, PathFailure, PlannerState, TargetState, VantageReport,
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
