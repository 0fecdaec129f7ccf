//! The Downs that the evidence calls for, before the mass-failure hold.

use super::locations::{LocationHealth, StillDown};
use super::own::OwnEvidence;
use tidegate_domain::{Health, Mono, ProbeFailure};

/// What the evidence would do to one endpoint.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Proposed {
    Nothing,
    /// It was Down, and has not recovered.
    StaysDown,
    /// It would go Down, by its own evidence or with its region.
    GoesDown,
}

#[derive(Debug)]
pub(super) struct Proposal<'a> {
    pub(super) evidence: OwnEvidence<'a>,
    pub(super) still_down: StillDown,
    pub(super) locations: LocationHealth,
    /// Indexed by endpoint.
    pub(super) endpoints: Vec<Proposed>,
    /// The endpoints that would go Down, ascending.
    pub(super) new_downs: Vec<usize>,
    /// By endpoint: when it went Down within the window, or when its pending Down was first proposed.
    recorded: Vec<Option<Mono>>,
}

impl<'a> Proposal<'a> {
    pub(super) fn of(evidence: OwnEvidence<'a>) -> Self {
        let inputs = evidence.inputs;
        let still_down = StillDown::of(&evidence);
        let regions = still_down.region_health(&evidence, |_| true);
        let locations = still_down.with_providers(&evidence, regions, |_| true);

        let mut endpoints = vec![Proposed::Nothing; inputs.fleet.endpoints.len()];
        let mut new_downs = Vec::new();
        for (index, proposed) in endpoints.iter_mut().enumerate() {
            let region = evidence.region_of(index);
            let fails = evidence.health[index] == Health::Down;
            if evidence.votes[index].idle || (!fails && locations.regions[region.at()] != Health::Down) {
                continue;
            }
            let provider = inputs.fleet.provider_of(region);
            let has_old_cause = fails || still_down.regions[region.at()] || still_down.providers[provider.at()];
            if has_old_cause && inputs.was(index).health == Health::Down {
                *proposed = Proposed::StaysDown;
            } else {
                *proposed = Proposed::GoesDown;
                new_downs.push(index);
            }
        }

        let recent_downs = &inputs.before.recent_downs;
        let mut recorded = vec![None; recent_downs.iter().map(|(endpoint, _)| endpoint.at() + 1).max().unwrap_or(0)];
        for (endpoint, time) in recent_downs {
            recorded[endpoint.at()] = Some(*time);
        }
        Self { evidence, still_down, locations, endpoints, new_downs, recorded }
    }

    /// When the endpoint's Down was first proposed, or now if it is new.
    pub(super) fn proposed_at(&self, endpoint: usize) -> Mono {
        self.recorded.get(endpoint).copied().flatten().unwrap_or(self.evidence.inputs.now)
    }

    /// When an endpoint that stays Down went Down, if that was within the mass-failure window.
    pub(super) fn recently_down_at(&self, endpoint: usize) -> Option<Mono> {
        let inputs = self.evidence.inputs;
        let time = self.recorded.get(endpoint).copied().flatten()?;
        (inputs.now <= time + inputs.fleet.rules.mass_failure_window).then_some(time)
    }

    /// When the endpoint's proposed Down will have waited one probe period.
    pub(super) fn wait_ends(&self, endpoint: usize) -> Mono {
        let fleet = self.evidence.inputs.fleet;
        self.proposed_at(endpoint) + fleet.services[fleet.endpoints[endpoint].service.at()].check.interval
    }

    /// Gives an endpoint that a hold has protected for some time one more probe, by dating its Down in the future.
    ///
    /// Probers see a shared fault end on one endpoint after another. The hold ends halfway through, and the other half
    /// would go Down just as it recovers.
    pub(super) fn postpone_after_hold(&mut self, endpoint: usize) {
        let inputs = self.evidence.inputs;
        let check = &inputs.fleet.services[inputs.service_of(endpoint).at()].check;
        let signal = self.evidence.signals[endpoint];
        let was_held =
            self.wait_ends(endpoint) + check.interval < inputs.now && inputs.was(endpoint).health == Health::Unknown;
        let fails_requests = signal.has_errors && signal.admits_down;
        if was_held && !fails_requests && self.has_recovering_sibling(endpoint) {
            self.postpone(endpoint);
        }
    }

    /// The same for a fault that left the probers without a vote. Without references, one that reaches nothing is taken to
    /// be cut off. Its first success restores its vote, while its other results are still failures.
    pub(super) fn postpone_after_blindness(&mut self, endpoint: usize) {
        let inputs = self.evidence.inputs;
        let check = &inputs.fleet.services[inputs.service_of(endpoint).at()].check;
        let region = inputs.before.regions.get(self.evidence.region_of(endpoint).at());
        let was_blind = region.is_some_and(|(health, since)| {
            *health == Health::Unknown && *since + check.interval + check.timeout < inputs.now
        });
        let is_new = self.recorded.get(endpoint).is_none_or(Option::is_none);
        if was_blind && is_new && !self.evidence.signals[endpoint].admits_down {
            self.postpone(endpoint);
        }
    }

    fn postpone(&mut self, endpoint: usize) {
        let inputs = self.evidence.inputs;
        let check = &inputs.fleet.services[inputs.service_of(endpoint).at()].check;
        self.recorded.resize(self.recorded.len().max(endpoint + 1), None);
        self.recorded[endpoint] = Some(inputs.now + check.interval + check.timeout);
    }

    /// Whether another endpoint of the service had a pending Down, and now has none.
    fn has_recovering_sibling(&self, endpoint: usize) -> bool {
        let inputs = self.evidence.inputs;
        inputs.endpoints_of(inputs.service_of(endpoint)).iter().any(|sibling| {
            let was_pending = self.recorded.get(*sibling).is_some_and(Option::is_some);
            was_pending && self.endpoints[*sibling] == Proposed::Nothing
        })
    }

    /// Whether [`Self::postpone`] still protects the endpoint.
    pub(super) fn is_postponed(&self, endpoint: usize) -> bool {
        self.evidence.inputs.now < self.proposed_at(endpoint)
    }

    /// Whether the endpoint's Down waits for the other regions' next probes. A 4xx from a region where no request fails
    /// suggests a wrong health check, and that shows in one region after another.
    pub(super) fn awaits_other_regions(&self, endpoint: usize) -> bool {
        let inputs = self.evidence.inputs;
        let mut causes = inputs.view.reports.iter().flatten().filter_map(|report| report.cause(endpoint));
        inputs.now < self.wait_ends(endpoint)
            && !self.evidence.signals[endpoint].has_errors
            && causes.any(|cause| matches!(cause, ProbeFailure::Status(400..500)))
    }

    /// INVARIANT: in a large fleet, a quorum's Down takes effect only after half of all outside vantages have reported
    /// since it was first proposed. Otherwise, until they go stale, reports from before a partition would count as the
    /// fleet's current view (test `down_waits_for_newer_reports_from_half_the_fleet`). Passive health checks need no
    /// such confirmation.
    pub(super) fn awaits_fleet_reports(&self, endpoint: usize) -> bool {
        let evidence = &self.evidence;
        let region = evidence.region_of(endpoint);
        let reported = evidence.visibility.reported_since(evidence.inputs.fleet, region, self.proposed_at(endpoint));
        !reported.outside_region && evidence.signals[endpoint].status != Some(Health::Down)
    }
}
