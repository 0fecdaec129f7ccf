//! Detects probers that are cut off without knowing it, so that their votes can be ignored.
//!
//! The only effect is that such a prober becomes ineligible; no verdict on a location follows.

use super::eligibility::Voter;
use crate::inputs::Inputs;
use std::collections::BTreeSet;
use tidegate_domain::{CutOffCause, CutOffProber, EndpointIx, Fleet, ProviderIx, TargetState, VantageReport, VoteKind};

/// Percentage of a prober's targets that it must report as failing while other probers see them healthy.
const CONTRADICTED_PERCENT: u64 = 80;
/// Those targets must span this many providers. Losing the path to a single provider says nothing about the prober.
const PROVIDERS_MIN: usize = 2;

/// Marks cut-off probers as ineligible. All are evaluated against the same voter list, so the order does not matter.
/// The result also includes probers whose report is fresh but who cannot reach the references. An entry starts
/// immediately and ends only after `SafetyRules::up_after` without evidence; otherwise a network with 20% loss would
/// flap.
///
/// INVARIANT: a prober is excluded only for targets that two thirds of the others, from two providers, see responding.
/// None of those targets could be declared Down with its vote (test `prober_is_excluded_only_by_a_quorum`).
pub(crate) fn exclude(inputs: &Inputs<'_>, voters: &mut [Voter<'_>]) -> Vec<CutOffProber> {
    let Inputs { fleet, view, now, .. } = *inputs;
    let before = &inputs.before.cut_off;
    let since = |voter: &Voter<'_>| before.iter().find(|c| c.vantage == voter.vantage).map_or(now, |c| c.since);
    let mut found = Vec::new();
    for voter in voters.iter() {
        let report = view.reports.get(voter.vantage.at()).and_then(Option::as_ref);
        let cause = match voter.targets {
            None if voter.ineligible == VoteKind::CutOff => report.map(references),
            None => None,
            Some(_) => contradicted(inputs, voters, voter),
        };
        let vantage = voter.vantage;
        let since = since(voter);
        found.extend(cause.map(|cause| CutOffProber { vantage, since, cause, healthy_since: None }));
    }
    for old in before {
        let eligible = voters.get(old.vantage.at()).is_some_and(|voter| voter.targets.is_some());
        let healthy_since = old.healthy_since.unwrap_or(now);
        let recovered_at = healthy_since + fleet.rules.up_after;
        // A prober that was merely the first to see an outage was never cut off.
        let listed = found.iter().any(|c| c.vantage == old.vantage);
        if eligible && now < recovered_at && !listed && !was_first(inputs, voters, old) {
            found.push(CutOffProber { healthy_since: Some(healthy_since), ..*old });
            inputs.wake_at(recovered_at);
        }
    }
    found.sort_unstable();
    for cut in &found {
        let member = &mut voters[cut.vantage.at()];
        member.targets = None;
        member.ineligible = VoteKind::CutOff;
    }
    found
}

/// Whether a contradicted prober still reports the same failures, and the others now see fewer than half of those
/// targets healthy. In a large outage, one prober always notices before the rest.
///
/// INVARIANT: no prober loses its vote for noticing first (test `first_prober_to_notice_an_outage_keeps_its_vote`).
fn was_first(inputs: &Inputs<'_>, voters: &[Voter<'_>], old: &CutOffProber) -> bool {
    let CutOffCause::Contradicted { failing, .. } = old.cause else { return false };
    let Some(voter) = voters.get(old.vantage.at()) else { return false };
    let mut still_failing = 0_u32;
    let mut contradicting = 0_u32;
    for e in outside_own_region(inputs, voter) {
        if voter.sees(e) == TargetState::Failing {
            still_failing += 1;
            contradicting += u32::from(healthy_votes(inputs.fleet, voters, voter, e).is_some());
        }
    }
    still_failing >= failing && contradicting * 2 < still_failing
}

fn references(report: &VantageReport) -> CutOffCause {
    CutOffCause::References { reached: report.local_health.references_reached }
}

/// The sampled endpoints outside the voter's region. It has no vote on the others, and they reveal no cut at the region's
/// border.
fn outside_own_region<'a>(inputs: &'a Inputs<'_>, voter: &Voter<'_>) -> impl Iterator<Item = EndpointIx> + use<'a> {
    let own_region = voter.region;
    let endpoints = &inputs.fleet.endpoints;
    inputs.sampled.iter().filter(move |e| endpoints[**e].region != own_region).map(|e| EndpointIx::from(*e))
}

/// Checks whether other probers outside each target's region see nearly all of the voter's targets as healthy, although
/// they fail for the voter.
fn contradicted(inputs: &Inputs<'_>, voters: &[Voter<'_>], voter: &Voter<'_>) -> Option<CutOffCause> {
    let fleet = inputs.fleet;
    // Usually nothing fails. Unlike `any`, a fold can be vectorised.
    let targets = voter.targets?;
    let has_failure = targets.iter().fold(false, |any, state| any | (*state == TargetState::Failing));
    if !has_failure {
        return None;
    }
    let mut all = 0_u32;
    let mut failing = Vec::new();
    // With more responses than this, the failures cannot reach their percentage whatever the other targets do.
    let failures_max = targets.iter().filter(|state| **state == TargetState::Failing).count().min(inputs.sampled.len());
    let responding_max = failures_max as u64 * (100 - CONTRADICTED_PERCENT) / CONTRADICTED_PERCENT;
    for endpoint in outside_own_region(inputs, voter) {
        let state = voter.sees(endpoint);
        all += u32::from(state != TargetState::Unseen);
        if state == TargetState::Failing {
            failing.push(endpoint);
        }
        let responding = u64::from(all) - failing.len() as u64;
        if responding > responding_max {
            return None;
        }
    }
    if (failing.len() as u64) * 100 < u64::from(all) * CONTRADICTED_PERCENT {
        return None;
    }
    let mut contradicting = 0_u32;
    let mut others = u16::MAX;
    let mut providers: BTreeSet<ProviderIx> = BTreeSet::new();
    for endpoint in failing {
        if let Some(healthy) = healthy_votes(fleet, voters, voter, endpoint) {
            contradicting += 1;
            others = others.min(healthy);
            providers.insert(fleet.provider_of(fleet.endpoints[endpoint.at()].region));
        }
    }
    let enough = contradicting > 0 && u64::from(contradicting) * 100 >= u64::from(all) * CONTRADICTED_PERCENT;
    (enough && providers.len() >= PROVIDERS_MIN).then(|| CutOffCause::Contradicted {
        failing: contradicting,
        targets: all,
        providers: u16::try_from(providers.len()).unwrap_or(u16::MAX),
        others,
    })
}

/// The number of other probers that see `target` respond, if they are two thirds of those that probed it and span two
/// providers.
fn healthy_votes(fleet: &Fleet, voters: &[Voter<'_>], voter: &Voter<'_>, target: EndpointIx) -> Option<u16> {
    let region = fleet.endpoints[target.at()].region;
    let mut probed = 0_u16;
    let mut healthy = 0_u16;
    let mut first: Option<ProviderIx> = None;
    let mut spans_two_providers = false;
    for other in voters.iter().filter(|o| o.vantage != voter.vantage && o.region != region) {
        match other.sees(target) {
            TargetState::Unseen => continue,
            TargetState::Failing => {}
            TargetState::Ok | TargetState::Slow | TargetState::UserPath => {
                healthy += 1;
                let first_provider = *first.get_or_insert(other.provider);
                spans_two_providers |= other.provider != first_provider;
            }
        }
        probed += 1;
    }
    (spans_two_providers && u32::from(healthy) * 3 >= u32::from(probed) * 2).then_some(healthy)
}
