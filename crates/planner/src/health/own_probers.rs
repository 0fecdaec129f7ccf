//! The probers in a cell's own regions, which tell the cell what it can reach even while it is cut off.
//!
//! Their reports count here although they may be ineligible to vote. They make nothing Down.

use super::paths::{NEAR_MIN, two_thirds};
use super::quorum::{EndpointVotes, VoteOutcome, Voter, reaches_references};
use super::reachability::Site;
use tidegate_domain::{Fleet, Mono, Observations, TargetState, VantageIx};

/// A prober of this cell with a fresh report in which some endpoint responds.
#[derive(Debug)]
pub(super) struct OwnProber<'a> {
    /// Has the report's targets, whether or not it is eligible.
    pub(super) voter: Voter<'a>,
    /// Set if endpoints respond at only this site. Failures there may then be the prober's own.
    pub(super) only_site: Option<Site>,
}

fn responds(state: TargetState) -> bool {
    !matches!(state, TargetState::Unseen | TargetState::Failing)
}

/// Returns the probers, none outside a cell's fleet, and the time at which the first of their reports goes stale.
pub(super) fn of<'a>(
    fleet: &Fleet,
    view: &'a Observations,
    voters: &[Voter<'a>],
    now: Mono,
) -> (Vec<OwnProber<'a>>, Option<Mono>) {
    let prober = |vantage: VantageIx| {
        let report = view.reports.get(vantage.at())?.as_ref()?;
        let is_current = now <= report.arrived + fleet.rules.report_max_age && report.revision == fleet.revision;
        if !is_current || (report.local_health.unreliable && reaches_references(fleet, report)) {
            return None;
        }
        let responding = fleet.endpoints.iter().zip(&report.targets).filter(|(_, state)| responds(**state));
        let mut sites = responding.map(|(e, _)| (e.region, e.service));
        let first = sites.next()?;
        let voter = Voter { targets: Some(&report.targets), ..voters[vantage.at()] };
        Some(OwnProber { voter, only_site: sites.all(|site| site == first).then_some(first) })
    };
    let own: Vec<_> = fleet.own_cell().into_iter().flat_map(|cell| fleet.probers_of(cell)).filter_map(prober).collect();
    let oldest = own.iter().filter_map(|prober| prober.voter.arrived).min();
    (own, oldest.map(|at| Mono((at + fleet.rules.report_max_age).0.saturating_add(1))))
}

/// Counts an endpoint without a quorum as healthy if two thirds of the cell's probers, at least two, get a response.
pub(super) fn confirm_healthy(own: &[OwnProber<'_>], counts: &mut [EndpointVotes]) {
    if own.is_empty() {
        return;
    }
    for (endpoint, count) in counts.iter_mut().enumerate() {
        if matches!(count.outside_region, VoteOutcome::NoQuorum | VoteOutcome::Unconfirmed) {
            let seen = own.iter().map(|p| p.voter.sees(endpoint.into())).filter(|s| *s != TargetState::Unseen);
            let mut healthy = 0;
            let mut probed = 0;
            for state in seen {
                healthy += u16::from(responds(state));
                probed += 1;
            }
            if healthy >= NEAR_MIN && two_thirds(healthy, probed) {
                count.outside_region = VoteOutcome::Healthy;
            }
        }
    }
}
