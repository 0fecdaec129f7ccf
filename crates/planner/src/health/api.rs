//! Detects providers whose control-plane API is impaired, even if their traffic is fine.
//!
//! An impairment starts immediately and ends slowly. It is not a verdict on any region; its only effect is that nothing
//! but safety moves may change anything at that provider.

use super::quorum::{PROBE_FROM, PROBE_FROM_ALL, Quorum, VoteOutcome, VoteTally, Voter, ranked};
use tidegate_domain::{
    ApiCause, ApiImpairment, Fleet, Mono, Observations, PlannerState, ProviderIx, RegionIx, TargetState, VantageIx,
};

/// The vantages that probe the API of `provider`, sorted by index: all those outside it. In a fleet larger than
/// [`PROBE_FROM_ALL`], only as many as probe a region, starting with the top-ranked vantage of three different
/// providers.
#[must_use]
pub fn api_probers(fleet: &Fleet, provider: ProviderIx) -> Vec<VantageIx> {
    let name = format!("api {}", fleet.providers[provider.at()].name);
    let outside = ranked(fleet, &name, |r| fleet.provider_of(r) != provider);
    let mut chosen: Vec<(VantageIx, ProviderIx)> = Vec::new();
    for (vantage, host) in &outside {
        let is_new_provider = chosen.iter().all(|(_, other)| other != host);
        if chosen.len() < 3 && is_new_provider {
            chosen.push((*vantage, *host));
        }
    }
    let enough = if fleet.vantages.len() <= PROBE_FROM_ALL { PROBE_FROM_ALL } else { PROBE_FROM };
    for candidate in outside {
        if chosen.len() < enough && !chosen.contains(&candidate) {
            chosen.push(candidate);
        }
    }
    let mut vantages: Vec<VantageIx> = chosen.into_iter().map(|(vantage, _)| vantage).collect();
    vantages.sort_unstable();
    vantages
}

/// The targets assigned to `vantage`: flags by region, and by position in [`Fleet::apis`].
#[must_use]
pub fn probe_assignments(fleet: &Fleet, vantage: VantageIx) -> (Vec<bool>, Vec<bool>) {
    let region = |r| super::assigned(fleet, RegionIx::from(r)).contains(&vantage);
    let api = |a: &tidegate_domain::ProviderApi| api_probers(fleet, a.provider).contains(&vantage);
    ((0..fleet.regions.len()).map(region).collect(), fleet.apis.iter().map(api).collect())
}

/// Returns the current impairments, and the next time at which they could change without new input.
///
/// INVARIANT: without an operator override, an API is impaired only if a quorum of the probers outside its provider
/// sees it failing (test `api_is_impaired_only_by_an_outside_quorum`).
pub(super) fn evaluate(
    fleet: &Fleet,
    view: &Observations,
    voters: &[Voter<'_>],
    before: &PlannerState,
    now: Mono,
) -> (Vec<ApiImpairment>, Option<Mono>) {
    let mut found = Vec::new();
    let mut wake = None;
    for provider in (0..fleet.providers.len()).map(ProviderIx::from) {
        let previous = before.apis.iter().find(|t| t.provider == provider);
        let since = previous.map_or(now, |t| t.since);
        let overridden = view.intents.api_overrides.iter().find(|w| w.provider == provider && w.until > view.wall);
        let cause = match overridden {
            Some(overridden) if overridden.impaired => {
                Some(ApiCause::Override { by: overridden.by.0.clone(), reason: overridden.reason.clone() })
            }
            Some(_) => None,
            None => probed(fleet, provider, voters, previous, now),
        };
        if let Some(ApiCause::Probed { healthy_since: Some(recovering_since), .. }) = cause {
            wake = wake.into_iter().chain([recovering_since + fleet.rules.up_after]).min();
        }
        found.extend(cause.map(|cause| ApiImpairment { provider, since, cause }));
    }
    (found, wake)
}

/// The impairment that the probes of the provider's API show, if any. It outlasts the failures by `up_after`.
fn probed(
    fleet: &Fleet,
    provider: ProviderIx,
    voters: &[Voter<'_>],
    previous: Option<&ApiImpairment>,
    now: Mono,
) -> Option<ApiCause> {
    // In a report, the APIs follow the endpoints.
    let target = fleet.endpoints.len() + fleet.apis.iter().position(|a| a.provider == provider)?;
    let mut members: Vec<Voter<'_>> = api_probers(fleet, provider).iter().map(|v| voters[v.at()]).collect();
    members.sort_by_key(|voter| (voter.provider, voter.vantage));
    let sees = |voter: &Voter<'_>| voter.targets.and_then(|t| t.get(target)).copied().unwrap_or_default();
    let mut tally = VoteTally::default();
    tally.add(&members, &sees);
    let count = |counts: &dyn Fn(&Voter<'_>) -> bool| {
        u16::try_from(members.iter().filter(|v| counts(v)).count()).unwrap_or(u16::MAX)
    };
    let cause = |healthy_since| ApiCause::Probed {
        healthy_since,
        failing: count(&|voter| sees(voter) == TargetState::Failing),
        eligible: count(&|voter| voter.targets.is_some()),
        voters: count(&|_| true),
    };
    let before = previous.map(|t| &t.cause);
    match (tally.outcome(&Quorum::RULE), before) {
        (VoteOutcome::Down { .. }, _) => Some(cause(None)),
        // When an override expires, only the probes count.
        (_, None | Some(ApiCause::Override { .. })) => None,
        (VoteOutcome::Healthy | VoteOutcome::Slow, Some(ApiCause::Probed { healthy_since, .. })) => {
            let since = healthy_since.unwrap_or(now);
            (since + fleet.rules.up_after > now).then(|| cause(Some(since)))
        }
        // There is no quorum, so the impairment continues.
        (VoteOutcome::NoQuorum | VoteOutcome::Unconfirmed, Some(ApiCause::Probed { .. })) => Some(cause(None)),
    }
}
