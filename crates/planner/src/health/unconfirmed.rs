//! Finds failures that probers see but cannot confirm. They inform messages to operators, and move no traffic.

use super::quorum::not_eligible;
use std::collections::BTreeSet;
use tidegate_domain::{EndpointIx, Fleet, Health, Mono, PlannerState, TargetState, VantageReport};

/// The Unknown endpoints that are failing for every eligible prober that has a result for them.
#[must_use]
pub fn unconfirmed_failures(
    fleet: &Fleet,
    state: &PlannerState,
    reports: &[Option<VantageReport>],
    now: Mono,
) -> BTreeSet<EndpointIx> {
    let is_eligible = |report: &&VantageReport| {
        let reason_to_exclude = not_eligible(fleet, Some(report), now);
        let is_cut_off = || state.cut_off.iter().any(|prober| prober.vantage == report.vantage);
        reason_to_exclude.is_none() && !is_cut_off()
    };
    let eligible: Vec<&VantageReport> = reports.iter().flatten().filter(is_eligible).collect();
    let is_failing = |i: &usize| {
        let results = eligible.iter().filter_map(|report| report.targets.get(*i));
        let mut results = results.filter(|result| **result != TargetState::Unseen).peekable();
        results.peek().is_some() && results.all(|result| *result == TargetState::Failing)
    };
    let unknown = state.endpoints.iter().enumerate().filter(|(_, e)| e.health == Health::Unknown);
    unknown.map(|(i, _)| i).filter(is_failing).map(EndpointIx::from).collect()
}
