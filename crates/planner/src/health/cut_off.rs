//! Detects probers that are cut off without knowing it, so that their votes can be ignored.
//!
//! The only effect is that such a prober becomes ineligible; no verdict on a location follows.

use super::quorum::Voter;
use std::collections::BTreeSet;
use tidegate_domain::{
    CutOffCause, CutOffProber, EndpointIx, Fleet, Mono, Observations, ProviderIx, TargetState, VantageReport, VoteKind,
};

/// Percentage of a prober's targets that it must report as failing while other probers see them healthy.
const CONTRADICTED_PERCENT: u64 = 80;
/// Those targets must span this many providers. Losing the path to a single provider says nothing about the prober.
const PROVIDERS_MIN: usize = 2;

/// Marks cut-off probers as ineligible. All are evaluated against the same voter list, so the order does not matter.
/// The result also includes probers whose report is fresh but who cannot reach the references, and the next time at
/// which an entry could expire. An entry starts immediately and ends only after `SafetyRules::up_after` without
/// evidence; otherwise a network with 20% loss would flap.
///
/// INVARIANT: a prober is excluded only for targets that two thirds of the others, from two providers, see responding.
/// None of those targets could be declared Down with its vote (test `prober_is_excluded_only_by_a_quorum`).
pub(super) fn exclude(
    fleet: &Fleet,
    view: &Observations,
    voters: &mut [Voter<'_>],
    before: &[CutOffProber],
    now: Mono,
) -> (Vec<CutOffProber>, Option<Mono>) {
    let since = |voter: &Voter<'_>| before.iter().find(|c| c.vantage == voter.vantage).map_or(now, |c| c.since);
    let sizes = std::cell::LazyCell::new(|| sizes(fleet));
    let mut found = Vec::new();
    for voter in voters.iter() {
        let report = view.reports.get(voter.vantage.at()).and_then(Option::as_ref);
        let cause = match voter.targets {
            None if voter.ineligible == VoteKind::CutOff => report.map(references),
            None => None,
            // The common case. Unlike `any`, a fold can be vectorised.
            Some(targets) if !targets.iter().fold(false, |any, t| any | (*t == TargetState::Failing)) => None,
            Some(targets) => contradicted(fleet, voters, voter, targets, sizes[voter.region.at()]),
        };
        let vantage = voter.vantage;
        let since = since(voter);
        found.extend(cause.map(|cause| CutOffProber { vantage, since, cause, healthy_since: None }));
    }
    let mut wake = None;
    for old in before {
        let eligible = voters.get(old.vantage.at()).is_some_and(|voter| voter.targets.is_some());
        let healthy_since = old.healthy_since.unwrap_or(now);
        let recovered_at = healthy_since + fleet.rules.up_after;
        // A prober that was merely the first to see an outage was never cut off.
        let listed = found.iter().any(|c| c.vantage == old.vantage);
        if eligible && now < recovered_at && !listed && !was_first(fleet, voters, old) {
            found.push(CutOffProber { healthy_since: Some(healthy_since), ..*old });
            wake = wake.into_iter().chain([recovered_at]).min();
        }
    }
    found.sort_unstable();
    for cut in &found {
        let member = &mut voters[cut.vantage.at()];
        member.targets = None;
        member.ineligible = VoteKind::CutOff;
    }
    (found, wake)
}

/// Whether a contradicted prober still reports the same failures, and the others now see fewer than half of those
/// targets healthy. In a large outage, one prober always notices before the rest.
///
/// INVARIANT: no prober loses its vote for noticing first (test `first_prober_to_notice_an_outage_keeps_its_vote`).
fn was_first(fleet: &Fleet, voters: &[Voter<'_>], old: &CutOffProber) -> bool {
    let CutOffCause::Contradicted { failing, .. } = old.cause else { return false };
    let Some(voter) = voters.get(old.vantage.at()) else { return false };
    let mut still_failing = 0_u32;
    let mut contradicting = 0_u32;
    for e in (0..fleet.endpoints.len()).filter(|e| fleet.endpoints[*e].region != voter.region).map(EndpointIx::from) {
        if voter.sees(e) == TargetState::Failing {
            still_failing += 1;
            contradicting += u32::from(healthy_votes(fleet, voters, voter, e).is_some());
        }
    }
    still_failing >= failing && contradicting * 2 < still_failing
}

fn references(report: &VantageReport) -> CutOffCause {
    CutOffCause::References { reached: report.local_health.references_reached }
}

/// Checks whether other probers outside each target's region see nearly all of the voter's failing targets as healthy.
/// Targets in its own region are ignored: it has no vote on them, and they reveal no cut at the region's border.
fn contradicted(
    fleet: &Fleet,
    voters: &[Voter<'_>],
    voter: &Voter<'_>,
    targets: &[TargetState],
    own_region_size: usize,
) -> Option<CutOffCause> {
    // Ignore provider APIs, which follow the endpoints: their reachability can differ from that of the regions.
    let targets = &targets[..targets.len().min(fleet.endpoints.len())];
    let is_own = |(i, _): &(usize, &TargetState)| fleet.endpoints.get(*i).is_none_or(|e| e.region == voter.region);
    let failing = targets.iter().filter(|t| **t == TargetState::Failing).count();
    let probed = targets.iter().filter(|t| **t != TargetState::Unseen).count();
    // A shortcut: too few targets fail, even if none of those in its own region counted.
    if failing == 0 || (failing as u64) * 100 < (probed.saturating_sub(own_region_size) as u64) * CONTRADICTED_PERCENT {
        return None;
    }
    let mut all = 0_u32;
    let mut contradicting = 0_u32;
    let mut others = u16::MAX;
    let mut providers: BTreeSet<ProviderIx> = BTreeSet::new();
    for (i, state) in targets.iter().enumerate().filter(|t| !is_own(t)) {
        all += u32::from(*state != TargetState::Unseen);
        if *state == TargetState::Failing
            && let Some(healthy) = healthy_votes(fleet, voters, voter, EndpointIx::from(i))
        {
            contradicting += 1;
            others = others.min(healthy);
            providers.insert(fleet.provider_of(fleet.endpoints[i].region));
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

/// The number of endpoints in each region.
fn sizes(fleet: &Fleet) -> Vec<usize> {
    let mut sizes = vec![0; fleet.regions.len()];
    for endpoint in &fleet.endpoints {
        sizes[endpoint.region.at()] += 1;
    }
    sizes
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
