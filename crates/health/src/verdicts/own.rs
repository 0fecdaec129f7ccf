//! Each endpoint's next state by its own votes and requests, before its region or the mass-failure hold has a say.

use crate::aggregate::RegionCounts;
use crate::inputs::Inputs;
use crate::requests::signal::{self, PassiveSignal};
use crate::short_faults::is_harmless;
use crate::transition::{self, PRESUMED_HEALTHY, Transition};
use crate::votes::Votes;
use crate::votes::panel::EndpointVotes;
use crate::votes::tally::VoteOutcome;
use crate::votes::visibility::FleetVisibility;
use tidegate_domain::{EndpointHealth, Health, RegionIx};

/// The evidence on every endpoint. Almost all of them keep their verdict, and those are only counted.
#[derive(Debug)]
pub(super) struct OwnEvidence<'a> {
    pub(super) inputs: &'a Inputs<'a>,
    pub(super) visibility: &'a FleetVisibility,
    /// Indexed by endpoint, like the next three.
    pub(super) votes: &'a [EndpointVotes],
    pub(super) signals: &'a [PassiveSignal],
    /// The health of [`Self::step`].
    pub(super) health: Vec<Health>,
    /// Nothing speaks against it, and only its region's failure can change its verdict.
    pub(super) is_steady: Vec<bool>,
    /// By region: the steady endpoints of the sample.
    pub(super) steady: Vec<RegionCounts>,
    /// The other endpoints of the sample, except those of idle pools.
    pub(super) changing: Vec<usize>,
}

impl<'a> OwnEvidence<'a> {
    pub(super) fn of(inputs: &'a Inputs<'a>, votes: &'a Votes<'a>, signals: &'a [PassiveSignal]) -> Self {
        let endpoints = &inputs.fleet.endpoints;
        let mut evidence = Self {
            inputs,
            visibility: &votes.visibility,
            votes: &votes.endpoints,
            signals,
            health: vec![Health::Unknown; endpoints.len()],
            is_steady: vec![false; endpoints.len()],
            steady: vec![RegionCounts::default(); inputs.fleet.regions.len()],
            changing: Vec::new(),
        };
        for index in (0..endpoints.len()).filter(|index| !votes.endpoints[*index].idle) {
            let was = inputs.was(index);
            let step = evidence.step_from(index, &was);
            let is_unchanged = step == Transition { health: was.health, healthy_since: was.healthy_since, wake: None };
            let awaits_sweep = || inputs.swept[index] && transition::never_had_quorum(&was);
            let is_unsuspected =
                votes.endpoints[index].all_healthy && (was.health == Health::Healthy || awaits_sweep());
            let is_steady = is_unchanged && is_unsuspected;
            evidence.health[index] = step.health;
            evidence.is_steady[index] = is_steady;
            match (inputs.swept[index], is_steady) {
                (true, _) => {}
                (false, true) => {
                    let counts = &mut evidence.steady[inputs.region_of(index).at()];
                    counts.add(inputs.service_of(index), Health::Healthy, inputs.weight(index));
                }
                (false, false) => evidence.changing.push(index),
            }
        }
        evidence
    }

    #[inline]
    pub(super) fn region_of(&self, endpoint: usize) -> RegionIx {
        self.inputs.region_of(endpoint)
    }

    /// The endpoint's next state.
    pub(super) fn step(&self, endpoint: usize) -> Transition {
        self.step_from(endpoint, &self.inputs.was(endpoint))
    }

    /// The state that follows `was` on this endpoint's evidence.
    #[inline]
    pub(super) fn step_from(&self, endpoint: usize, was: &EndpointHealth) -> Transition {
        let votes = self.votes[endpoint].outside_region;
        let signal = self.signals[endpoint];
        let outcome = signal::worse(votes, signal);
        let is_undecided = matches!(outcome, VoteOutcome::NoQuorum | VoteOutcome::Unconfirmed);
        if is_undecided && was.health == Health::Down && self.failed_only_by_presumption(endpoint) {
            return Transition::UNPROBED;
        }
        let mut step = transition::step(was, outcome, self.inputs.now, self.inputs.fleet.rules.up_after);
        // Probers see it healthy, so it recovers as soon as the passive failure ends.
        if signal.is_outlier && step.health == Health::Degraded && votes == VoteOutcome::Healthy {
            step.healthy_since = Some(PRESUMED_HEALTHY);
        }
        step
    }

    /// Whether a swept endpoint is Down with its region, and no prober has a result for it. It returns with the region.
    ///
    /// Probers see a region return at different times, and its verdict can leave Down while the last of them still presume
    /// a failure. If that counted against the endpoint, it would get no traffic until the sweep reaches it.
    fn failed_only_by_presumption(&self, endpoint: usize) -> bool {
        let region = self.inputs.before.regions.get(self.region_of(endpoint).at());
        let is_region_down = region.is_some_and(|(health, _)| *health == Health::Down);
        self.inputs.swept[endpoint] && self.votes[endpoint].is_only_presumed_failing && is_region_down
    }

    /// The endpoint's next state if its region is Down, which makes it Down too.
    pub(super) fn step_in_down_region(&self, endpoint: usize) -> Transition {
        let own = self.step(endpoint);
        if own.health == Health::Down {
            return own;
        }
        // If its own votes say healthy, it skips the recovery delay when its region returns.
        let is_spared = own.health == Health::Healthy && !self.votes[endpoint].outside_provider.is_down();
        let down =
            Transition { health: Health::Down, healthy_since: is_spared.then_some(PRESUMED_HEALTHY), wake: None };
        // Otherwise that delay starts now, if it responds.
        let recovering = self.step_from(endpoint, &self.apply(endpoint, down));
        if recovering.health == Health::Down { recovering } else { down }
    }

    /// The verdict to store if the endpoint takes `step`.
    pub(super) fn apply(&self, endpoint: usize, step: Transition) -> EndpointHealth {
        let Inputs { fleet, now, .. } = *self.inputs;
        let is_passive = self.signals[endpoint].status.is_some();
        let was = self.inputs.was(endpoint);
        let is_excused = is_passive
            || self.returns_with_region(endpoint)
            || is_harmless(self.inputs, self.inputs.service_of(endpoint), self.region_of(endpoint), was.since);
        transition::apply(&was, step, is_excused, now, fleet.rules.up_after)
    }

    /// Whether a swept endpoint's verdict dates from its region's outage. It then returns without results, or on ones
    /// from before the outage, and may have been dead all along.
    fn returns_with_region(&self, endpoint: usize) -> bool {
        let region = self.inputs.before.regions.get(self.region_of(endpoint).at());
        let Some((health, since)) = region else { return false };
        self.inputs.swept[endpoint] && (*health == Health::Down || self.inputs.was(endpoint).since <= *since)
    }
}
