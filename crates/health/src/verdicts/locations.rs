//! Verdicts on regions and providers, from the endpoints of the sample.
//!
//! Only current votes take a location down. Once it is Down, endpoints that are still recovering keep it so.
//!
//! A workload whose agent reports no address is not counted towards its region.

use super::own::OwnEvidence;
use crate::aggregate::{PROVIDER_FAILURE_SPREAD, RegionCounts, provider_health};
use crate::inputs::Inputs;
use crate::votes::tally::VoteOutcome;
use tidegate_domain::{Fleet, Health, Mono};

/// The health of regions and providers, by index.
#[derive(Debug, Clone)]
pub(super) struct LocationHealth {
    pub(super) regions: Vec<Health>,
    pub(super) providers: Vec<Health>,
}

/// The locations that were Down and still are.
#[derive(Debug)]
pub(super) struct StillDown {
    /// By its own endpoints, whatever its provider's verdict.
    pub(super) regions: Vec<bool>,
    pub(super) providers: Vec<bool>,
}

fn was_down(before: &[(Health, Mono)], location: usize) -> bool {
    before.get(location).is_some_and(|(health, _)| *health == Health::Down)
}

impl StillDown {
    pub(super) fn of(evidence: &OwnEvidence<'_>) -> Self {
        let Inputs { fleet, before, .. } = *evidence.inputs;
        let mut regions: Vec<bool> = (0..fleet.regions.len()).map(|r| was_down(&before.regions, r)).collect();
        let mut providers: Vec<bool> = (0..fleet.providers.len()).map(|p| was_down(&before.providers, p)).collect();
        let own = |endpoint: usize| region_part(evidence, endpoint, evidence.health[endpoint], true);
        if regions.contains(&true) {
            for (is_down, counts) in regions.iter_mut().zip(count(evidence, own)) {
                *is_down &= counts.health() == Health::Down;
            }
        }
        if providers.contains(&true) {
            let counts = count(evidence, |endpoint| provider_part(evidence, endpoint, own(endpoint), true));
            for (provider, is_down) in providers.iter_mut().enumerate() {
                *is_down &= health_of_provider(evidence.inputs, &counts, provider) == Health::Down;
            }
        }
        Self { regions, providers }
    }

    /// Each region's health by its own endpoints. A vote for Down counts only if `is_admitted` accepts its endpoint.
    pub(super) fn region_health(&self, evidence: &OwnEvidence<'_>, is_admitted: impl Fn(usize) -> bool) -> Vec<Health> {
        let counts =
            count(evidence, |endpoint| match region_part(evidence, endpoint, evidence.health[endpoint], false) {
                Health::Down if !is_admitted(endpoint) => Health::Unknown,
                health => health,
            });
        let health = |(counts, is_down): (&RegionCounts, &bool)| if *is_down { Health::Down } else { counts.health() };
        counts.iter().zip(&self.regions).map(health).collect()
    }

    /// Adds the providers to the result of [`Self::region_health`]. A Down provider's regions are Down.
    pub(super) fn with_providers(
        &self,
        evidence: &OwnEvidence<'_>,
        mut regions: Vec<Health>,
        is_admitted: impl Fn(usize) -> bool,
    ) -> LocationHealth {
        let fleet = evidence.inputs.fleet;
        let counts = count(evidence, |endpoint| {
            let is_region_down = regions[evidence.region_of(endpoint).at()] == Health::Down;
            let mut health = evidence.health[endpoint];
            if is_region_down && health != Health::Down {
                let taken_down = evidence.apply(endpoint, evidence.step_in_down_region(endpoint));
                health = evidence.step_from(endpoint, &taken_down).health;
            }
            let own = region_part(evidence, endpoint, health, is_region_down);
            match provider_part(evidence, endpoint, own, false) {
                Health::Down if !is_admitted(endpoint) => Health::Unknown,
                health => health,
            }
        });
        let health = |provider: usize| {
            if self.providers[provider] { Health::Down } else { health_of_provider(evidence.inputs, &counts, provider) }
        };
        let providers: Vec<Health> = (0..fleet.providers.len()).map(health).collect();
        for ((health, region), counts) in regions.iter_mut().zip(&fleet.regions).zip(&counts) {
            if providers[region.provider.at()] == Health::Down && counts.all > 0 {
                *health = Health::Down;
            }
        }
        LocationHealth { regions, providers }
    }
}

/// Counts each region's endpoints by the health that `part` gives them.
fn count(evidence: &OwnEvidence<'_>, part: impl Fn(usize) -> Health) -> Vec<RegionCounts> {
    let inputs = evidence.inputs;
    let mut counts = evidence.steady.clone();
    for &index in &evidence.changing {
        // The loss of a pool without an address, or of an instance with an eviction notice, says nothing about its region.
        let votes = &evidence.votes[index];
        let is_healthy = evidence.health[index] == Health::Healthy && !votes.outside_provider.is_down();
        if votes.withdrawn || (!is_healthy && inputs.view.cost.is_evicted(index.into())) {
            continue;
        }
        counts[inputs.region_of(index).at()].add(inputs.service_of(index), part(index), inputs.weight(index));
    }
    counts
}

/// What an endpoint whose next state is `health` counts as in its region.
///
/// A passive failure concerns one service, so only probe votes can take a region down, even while endpoints that the
/// edges ejected are recovering. A single outlier says nothing about its region.
fn region_part(evidence: &OwnEvidence<'_>, endpoint: usize, health: Health, is_region_down: bool) -> Health {
    let signal = evidence.signals[endpoint];
    let by_votes = match evidence.votes[endpoint].outside_region {
        VoteOutcome::Healthy => Health::Healthy,
        VoteOutcome::Slow => Health::Degraded,
        VoteOutcome::NoQuorum | VoteOutcome::Unconfirmed => Health::Unknown,
        VoteOutcome::Down { .. } => Health::Down,
    };
    match health {
        Health::Down | Health::Degraded if signal.is_outlier => by_votes,
        Health::Down if signal.status.is_some() && by_votes != Health::Down => Health::Degraded,
        Health::Down if !is_region_down => by_votes,
        other => other,
    }
}

/// What an endpoint that counts as `own` in its region counts as in its provider.
fn provider_part(evidence: &OwnEvidence<'_>, endpoint: usize, own: Health, is_provider_down: bool) -> Health {
    match evidence.votes[endpoint].outside_provider {
        VoteOutcome::Down { .. } => Health::Down,
        // A provider recovers no faster than its endpoints, and recovering endpoints do not take it down.
        VoteOutcome::Healthy | VoteOutcome::Slow | VoteOutcome::Unconfirmed
            if own == Health::Down && is_provider_down =>
        {
            Health::Down
        }
        // There are too few voters on the provider as a whole, but its regions are known to be healthy.
        VoteOutcome::NoQuorum | VoteOutcome::Unconfirmed if own == Health::Healthy => Health::Healthy,
        VoteOutcome::NoQuorum | VoteOutcome::Unconfirmed => Health::Unknown,
        VoteOutcome::Healthy | VoteOutcome::Slow if matches!(own, Health::Down | Health::Unknown) => Health::Unknown,
        VoteOutcome::Healthy if own != Health::Degraded => Health::Healthy,
        VoteOutcome::Healthy | VoteOutcome::Slow => Health::Degraded,
    }
}

/// `counts` is indexed by region.
fn health_of_provider(inputs: &Inputs<'_>, counts: &[RegionCounts], provider: usize) -> Health {
    let Inputs { fleet, before, now, .. } = *inputs;
    let own = fleet.regions.iter().zip(counts).filter(|(r, counts)| r.provider.at() == provider && counts.all > 0);
    // A Degraded provider counts as an old failure, so that its Down verdict does not restart every two seconds.
    let was_degraded = before.providers.get(provider).is_some_and(|(health, _)| *health == Health::Degraded);
    let has_spread = failure_spread_ends(fleet, &before.regions, provider).is_some_and(|end| end <= now);
    provider_health(own.map(|(_, counts)| counts.health()), was_degraded || has_spread)
}

/// The time by which a failure of the whole provider would have shown in all its regions, if one of them is Down.
pub(super) fn failure_spread_ends(fleet: &Fleet, regions: &[(Health, Mono)], provider: usize) -> Option<Mono> {
    let own = fleet.regions.iter().zip(regions).filter(|(r, h)| r.provider.at() == provider && h.0 == Health::Down);
    own.map(|(_, (_, since))| *since + PROVIDER_FAILURE_SPREAD).min()
}
