//! Records the recent and the pending Downs, and names the services that are on hold.
//!
//! A wrong health check shows on one endpoint after another, so traffic can leave the first regions before the hold
//! begins. The hold then undoes those moves.

use super::proposal::{Proposal, Proposed};
use crate::inputs::Inputs;
use tidegate_domain::{EndpointHealth, EndpointIx, Health, Millis, Mono, ServiceIx, TrafficStats};

/// How long after the first Down the edges' statistics should still show the errors of a real outage.
const ONSET_MAX: Millis = Millis(TrafficStats::WINDOW.0 / 2);

#[derive(Debug)]
pub(crate) struct HoldRecord {
    /// The Downs within the window, and those that are pending. Sorted by endpoint.
    pub(crate) recent_downs: Vec<(EndpointIx, Mono)>,
    /// The services under a mass-failure hold.
    pub(crate) held_services: Vec<ServiceIx>,
    /// Those of them whose first moves are undone, each with the time of its first Down.
    pub(crate) undone_services: Vec<(ServiceIx, Mono)>,
}

impl HoldRecord {
    /// `verdicts` are the new ones. `is_softened` means that some passive failures count as Degraded instead of Down.
    pub(super) fn of(proposal: &Proposal<'_>, verdicts: &[EndpointHealth], is_softened: bool) -> Self {
        let inputs = proposal.evidence.inputs;
        let Inputs { fleet, now, .. } = *inputs;
        let mut recent_downs = Vec::new();
        let mut waiting = vec![false; fleet.services.len()];
        let mut overdue = waiting.clone();
        for (index, proposed) in proposal.endpoints.iter().enumerate() {
            let time = match proposed {
                Proposed::Nothing => None,
                Proposed::StaysDown => proposal.recently_down_at(index),
                Proposed::GoesDown if verdicts[index].health == Health::Down => Some(now),
                Proposed::GoesDown => Some(proposal.proposed_at(index)),
            };
            recent_downs.extend(time.map(|time| (EndpointIx::from(index), time)));
        }
        // Waiting for reports is no mass-failure hold, and those reports trigger a cycle themselves.
        let is_held = |e: &&usize| {
            verdicts[**e].health != Health::Down && (proposal.is_postponed(**e) || !proposal.awaits_fleet_reports(**e))
        };
        for &endpoint in proposal.new_downs.iter().filter(is_held) {
            let service = fleet.endpoints[endpoint].service.at();
            if proposal.is_postponed(endpoint) {
                inputs.wake_at(proposal.proposed_at(endpoint));
                overdue[service] = true;
                continue;
            }
            let wait_ends = proposal.wait_ends(endpoint);
            inputs.wake_at(wait_ends);
            waiting[service] |= wait_ends > now;
            overdue[service] |= wait_ends <= now;
        }
        if overdue.contains(&true) || is_softened {
            // When an earlier Down leaves the window, the held capacity may drop to half or less.
            for (_, time) in recent_downs.iter().filter(|(endpoint, _)| verdicts[endpoint.at()].health == Health::Down)
            {
                inputs.wake_after(*time + fleet.rules.mass_failure_window);
            }
        }
        let held = (0..overdue.len()).filter(|service| overdue[*service] && !waiting[*service]);
        let held_services: Vec<ServiceIx> = held.map(ServiceIx::from).collect();
        let undone = |service: &ServiceIx| Some((*service, false_alarm_onset(proposal, verdicts, *service)?));
        let undone_services = held_services.iter().filter_map(undone).collect();
        Self { recent_downs, held_services, undone_services }
    }
}

/// The time of the held service's first Down, if that has the same cause as the Downs that successful requests now
/// contradict: every endpoint fails its checks, the first did so only just now, and no request failed there.
fn false_alarm_onset(proposal: &Proposal<'_>, verdicts: &[EndpointHealth], service: ServiceIx) -> Option<Mono> {
    let evidence = &proposal.evidence;
    let now = evidence.inputs.now;
    let mut first_down: Option<Mono> = None;
    for &endpoint in evidence.inputs.endpoints_of(service).iter().filter(|e| !evidence.votes[**e].idle) {
        let is_down = verdicts[endpoint].health == Health::Down;
        let down_at = match proposal.endpoints[endpoint] {
            Proposed::Nothing => return None,
            Proposed::StaysDown => proposal.recently_down_at(endpoint),
            Proposed::GoesDown if is_down => Some(now),
            Proposed::GoesDown if evidence.votes[endpoint].outside_region.is_strong() => None,
            // Disputed votes may be the probers' own problem, and say nothing about the first Downs.
            Proposed::GoesDown => return None,
        };
        if is_down && evidence.signals[endpoint].has_errors {
            return None;
        }
        first_down = first_down.into_iter().chain(down_at).min();
    }
    first_down.filter(|time| now <= *time + ONSET_MAX)
}
