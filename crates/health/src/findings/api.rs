//! Detects providers whose control-plane API is impaired, even if their traffic is fine.
//!
//! An impairment starts immediately and ends slowly. It is not a verdict on any region; its only effect is that nothing
//! but safety moves may change anything at that provider.

use crate::inputs::Inputs;
use crate::voters::assignment::api_probers;
use crate::voters::eligibility::Voter;
use crate::votes::tally::{Quorum, VoteOutcome, VoteTally};
use tidegate_domain::{ApiCause, ApiImpairment, Fleet, Mono, ProviderIx, TargetState};

/// Returns the current impairments.
///
/// INVARIANT: without an operator override, an API is impaired only if a quorum of the probers outside its provider
/// sees it failing (test `api_is_impaired_only_by_an_outside_quorum`).
pub(crate) fn evaluate(inputs: &Inputs<'_>, voters: &[Voter<'_>]) -> Vec<ApiImpairment> {
    let Inputs { fleet, view, before, now, .. } = *inputs;
    let mut found = Vec::new();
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
            inputs.wake_at(recovering_since + fleet.rules.up_after);
        }
        found.extend(cause.map(|cause| ApiImpairment { provider, since, cause }));
    }
    found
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
