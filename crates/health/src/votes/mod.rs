//! Stage 2: counts the votes on each endpoint, and applies the quorum rule.

pub(crate) mod idle;
pub(crate) mod panel;
pub(crate) mod tally;
pub(crate) mod views;
pub(crate) mod visibility;

use crate::inputs::Inputs;
use crate::voters::{Voters, own_probers};
use panel::{EndpointVotes, RegionVoters};
use tally::{Quorum, VoteOutcome};
use visibility::FleetVisibility;

/// The result of this stage.
#[derive(Debug)]
pub(crate) struct Votes<'a> {
    /// By region: its voters.
    pub(crate) panels: Vec<RegionVoters<'a>>,
    /// Indexed by endpoint.
    pub(crate) endpoints: Vec<EndpointVotes>,
    /// By pool: it has no ready pod and no traffic.
    pub(crate) idle_pools: Vec<bool>,
    pub(crate) visibility: FleetVisibility,
}

pub(crate) fn count<'a>(inputs: &'a Inputs<'a>, voters: &Voters<'a>, rule: &Quorum) -> Votes<'a> {
    let Inputs { fleet, view, before, .. } = *inputs;
    let panel = |region: usize| RegionVoters::of(inputs, region.into(), &voters.all, rule);
    let mut panels: Vec<RegionVoters<'a>> = (0..fleet.regions.len()).map(panel).collect();
    let mut endpoints = Vec::with_capacity(fleet.endpoints.len());
    for (index, is_swept) in inputs.swept.iter().enumerate() {
        endpoints.push(panels[inputs.region_of(index).at()].count(index.into(), *is_swept, rule));
    }
    confirm_by_own_probers(voters, &mut endpoints);

    let idle_pools = idle::pools(fleet, view, before, &endpoints);
    for endpoint in idle::endpoints(fleet, &idle_pools) {
        endpoints[endpoint].idle = true;
    }
    for endpoint in idle::without_address(fleet, view) {
        endpoints[endpoint].withdrawn = endpoints[endpoint].outside_region.is_down();
    }

    let visibility = FleetVisibility::of(inputs, &voters.all, &endpoints);
    visibility.gate(fleet, &mut endpoints);
    visibility.hold_after_partition(inputs, &mut endpoints);
    // The gate and the hold may have withdrawn a quorum.
    confirm_by_own_probers(voters, &mut endpoints);
    Votes { panels, endpoints, idle_pools, visibility }
}

/// In a cell, counts an endpoint without a quorum as healthy if the cell's own probers reach it.
fn confirm_by_own_probers(voters: &Voters<'_>, endpoints: &mut [EndpointVotes]) {
    if voters.own.is_empty() {
        return;
    }
    for (index, votes) in endpoints.iter_mut().enumerate() {
        let is_undecided = matches!(votes.outside_region, VoteOutcome::NoQuorum | VoteOutcome::Unconfirmed);
        if is_undecided && own_probers::reach(&voters.own, index.into()) {
            votes.outside_region = VoteOutcome::Healthy;
        }
    }
}
