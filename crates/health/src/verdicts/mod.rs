//! Stage 4: gives each endpoint, region and provider its verdict.
//!
//! The steps run once, in this order:
//!
//! 1. `own`: each endpoint's next state by its own evidence.
//! 2. `proposal`: what stays Down, and what the evidence would newly take Down.
//! 3. `mass_failure`: which of the new Downs must wait. Endpoints are admitted first, then regions, then providers.
//! 4. A region or provider that is Down takes all its endpoints with it.
//!
//! INVARIANT: each step builds on the results of those before it, and not on the earlier verdicts that they replace. So
//! evaluating the result again changes nothing (test `repeated_evaluation_changes_nothing`).

mod hold_record;
mod locations;
mod mass_failure;
mod own;
mod proposal;

use crate::inputs::Inputs;
use crate::requests::signal::PassiveSignal;
use crate::transition::{self, PRESUMED_HEALTHY};
use crate::votes::Votes;
use hold_record::HoldRecord;
use locations::{LocationHealth, failure_spread_ends};
use mass_failure::{Hold, MassFailure};
use own::OwnEvidence;
use proposal::Proposal;
use tidegate_domain::{EndpointHealth, Health, Mono, RegionIx};

/// The result of this stage.
#[derive(Debug)]
pub(crate) struct Verdicts {
    pub(crate) endpoints: Vec<EndpointHealth>,
    /// By region: the verdict and when it last changed.
    pub(crate) regions: Vec<(Health, Mono)>,
    /// By provider, like `regions`.
    pub(crate) providers: Vec<(Health, Mono)>,
    pub(crate) hold: HoldRecord,
}

pub(crate) fn decide(inputs: &Inputs<'_>, votes: &Votes<'_>, signals: &[PassiveSignal]) -> Verdicts {
    let (proposal, mass) = propose(OwnEvidence::of(inputs, votes, signals));
    let Some(softened) = mass.soften_signals(&proposal) else { return confirm(&proposal, &mass, false) };
    // Softening only withdraws Downs, so the smaller proposal has nothing left to soften.
    let (proposal, mass) = propose(OwnEvidence::of(inputs, votes, &softened));
    confirm(&proposal, &mass, true)
}

fn propose(evidence: OwnEvidence<'_>) -> (Proposal<'_>, MassFailure) {
    let inputs = evidence.inputs;
    let mut proposal = Proposal::of(evidence);
    let mass = MassFailure::measure(&proposal);
    for endpoint in proposal.new_downs.clone() {
        proposal.postpone_after_blindness(endpoint);
        if !mass.includes(inputs, endpoint) {
            proposal.postpone_after_hold(endpoint);
        }
    }
    (proposal, mass)
}

/// Applies as much of the proposal as the hold admits.
fn confirm(proposal: &Proposal<'_>, mass: &MassFailure, is_softened: bool) -> Verdicts {
    let evidence = &proposal.evidence;
    let inputs = evidence.inputs;
    let Inputs { fleet, before, .. } = *inputs;
    let hold = Hold::of(proposal, mass);
    let locations = hold.admitted_locations();
    let endpoints = endpoint_verdicts(evidence, &hold, &locations);
    let regions = with_times(evidence, &locations.regions, &before.regions, RegionIx::at);
    let providers = with_times(evidence, &locations.providers, &before.providers, |r| fleet.provider_of(r).at());

    // A provider that is Down with a region that still responds recovers when the spread ends.
    for provider in (0..providers.len()).filter(|p| providers[*p].0 == Health::Down) {
        let is_spared = |endpoint: &usize| {
            let is_own = fleet.provider_of(evidence.region_of(*endpoint)).at() == provider;
            is_own && endpoints[*endpoint].healthy_since == Some(PRESUMED_HEALTHY)
        };
        if inputs.sampled.iter().any(is_spared)
            && let Some(ends) = failure_spread_ends(fleet, &regions, provider)
        {
            inputs.wake_at(ends);
        }
    }
    let hold = HoldRecord::of(proposal, &endpoints, is_softened);
    Verdicts { endpoints, regions, providers, hold }
}

fn endpoint_verdicts(evidence: &OwnEvidence<'_>, hold: &Hold<'_>, locations: &LocationHealth) -> Vec<EndpointHealth> {
    let inputs = evidence.inputs;
    let mut endpoints = inputs.before.endpoints.clone();
    endpoints.resize(inputs.fleet.endpoints.len(), EndpointHealth::default());
    for (index, verdict) in endpoints.iter_mut().enumerate() {
        let is_region_down = locations.regions[evidence.region_of(index).at()] == Health::Down;
        if evidence.votes[index].idle {
            *verdict = EndpointHealth::default();
        } else if is_region_down || !evidence.is_steady[index] {
            let step = if is_region_down { evidence.step_in_down_region(index) } else { hold.admitted_step(index) };
            if let Some(time) = step.wake {
                inputs.wake_at(time);
            }
            *verdict = evidence.apply(index, step);
        }
    }
    endpoints
}

/// Pairs each location's health with the time it last changed. `location_of` maps a region to its location.
fn with_times(
    evidence: &OwnEvidence<'_>,
    healths: &[Health],
    before: &[(Health, Mono)],
    location_of: impl Fn(RegionIx) -> usize,
) -> Vec<(Health, Mono)> {
    let inputs = evidence.inputs;
    // By location: whether all its endpoints are new, or `None` if it has none. The first verdict on them dates from now.
    let mut is_new: Vec<Option<bool>> = vec![None; healths.len()];
    for (region, _) in evidence.steady.iter().enumerate().filter(|(_, counts)| counts.all > 0) {
        is_new[location_of(region.into())] = Some(false);
    }
    for &endpoint in &evidence.changing {
        let location = location_of(evidence.region_of(endpoint));
        *is_new[location].get_or_insert(true) &= transition::is_unevaluated(&inputs.was(endpoint));
    }
    let with_time = |(location, health): (usize, &Health)| match before.get(location) {
        Some((was, since)) if was == health && is_new[location] != Some(true) => (*health, *since),
        _ => (*health, inputs.now),
    };
    healths.iter().enumerate().map(with_time).collect()
}
