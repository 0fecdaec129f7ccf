//! Detects providers whose control-plane API is impaired, even if their traffic is fine.
//!
//! An impairment starts immediately and ends slowly. It is not a verdict on any region; its only effect is that nothing
//! but safety moves may change anything at that provider.

use super::electorate::{Finding, Member, PROBE_FROM, PROBE_FROM_ALL, Quorum, Tally, ranked};
use tidegate_domain::{ApiCause, ApiTrouble, Fleet, Mono, ProviderIx, RegionIx, State, TargetState, VantageIx, View};

/// The vantages that probe the API of `provider`, sorted by index: all those outside it. In a fleet larger than
/// [`PROBE_FROM_ALL`], only as many as probe a region, starting with the top-ranked vantage of three different
/// providers.
#[must_use]
pub fn asks_api(fleet: &Fleet, provider: ProviderIx) -> Vec<VantageIx> {
    let name = format!("api {}", fleet.providers[provider.at()].name);
    let outside = ranked(fleet, &name, |r| fleet.provider_of(r) != provider);
    let mut chosen: Vec<(VantageIx, ProviderIx)> = Vec::new();
    for (v, p) in &outside {
        if chosen.len() < 3 && chosen.iter().all(|c| c.1 != *p) {
            chosen.push((*v, *p));
        }
    }
    let enough = if fleet.vantages.len() <= PROBE_FROM_ALL { PROBE_FROM_ALL } else { PROBE_FROM };
    for one in outside {
        if chosen.len() < enough && !chosen.contains(&one) {
            chosen.push(one);
        }
    }
    let mut vantages: Vec<VantageIx> = chosen.into_iter().map(|c| c.0).collect();
    vantages.sort_unstable();
    vantages
}

/// The targets assigned to `vantage`: flags by region, and by position in [`Fleet::apis`].
#[must_use]
pub fn duties(fleet: &Fleet, vantage: VantageIx) -> (Vec<bool>, Vec<bool>) {
    let region = |r| super::assigned(fleet, RegionIx::from(r)).contains(&vantage);
    let api = |a: &tidegate_domain::ProviderApi| asks_api(fleet, a.provider).contains(&vantage);
    ((0..fleet.regions.len()).map(region).collect(), fleet.apis.iter().map(api).collect())
}

/// Returns the current impairments, and the next time at which they could change without new input.
///
/// INVARIANT: without an operator override, an API is impaired only if a quorum of the probers outside its provider
/// says so (`tests/api.rs`, `api_is_impaired_only_by_an_outside_quorum`).
pub(super) fn judge(
    fleet: &Fleet,
    view: &View,
    roll: &[Member<'_>],
    before: &State,
    now: Mono,
) -> (Vec<ApiTrouble>, Option<Mono>) {
    let (mut found, mut wake) = (Vec::new(), None);
    for provider in (0..fleet.providers.len()).map(ProviderIx::from) {
        let stood = before.apis.iter().find(|t| t.provider == provider);
        let since = stood.map_or(now, |t| t.since);
        let word = view.intents.api_words.iter().find(|w| w.provider == provider && w.until > view.wall);
        let cause = match word {
            Some(word) if word.trouble => Some(ApiCause::Told { by: word.by.0.clone(), reason: word.reason.clone() }),
            Some(_) => None,
            None => probed(fleet, provider, roll, stood, now),
        };
        if let Some(ApiCause::Probed { well_since: Some(well), .. }) = cause {
            wake = wake.into_iter().chain([well + fleet.rules.up_after]).min();
        }
        found.extend(cause.map(|cause| ApiTrouble { provider, since, cause }));
    }
    (found, wake)
}

fn probed(
    fleet: &Fleet,
    provider: ProviderIx,
    roll: &[Member<'_>],
    stood: Option<&ApiTrouble>,
    now: Mono,
) -> Option<ApiCause> {
    let target = fleet.endpoints.len() + fleet.apis.iter().position(|a| a.provider == provider)?;
    let mut members: Vec<Member<'_>> = asks_api(fleet, provider).iter().map(|v| roll[v.at()]).collect();
    members.sort_by_key(|m| (m.provider, m.vantage));
    let sees = |m: &Member<'_>| m.targets.and_then(|t| t.get(target)).copied().unwrap_or_default();
    let mut tally = Tally::default();
    tally.add(&members, &sees);
    let count =
        |of: &dyn Fn(&Member<'_>) -> bool| u16::try_from(members.iter().filter(|m| of(m)).count()).unwrap_or(u16::MAX);
    let of = |well_since| ApiCause::Probed {
        well_since,
        failing: count(&|m| sees(m) == TargetState::Failing),
        eligible: count(&|m| m.targets.is_some()),
        electorate: count(&|_| true),
    };
    let before = stood.map(|t| &t.cause);
    match (tally.finding(&Quorum::RULE), before) {
        (Finding::Down { .. }, _) => Some(of(None)),
        // When an override expires, only the probes count.
        (_, None | Some(ApiCause::Told { .. })) => None,
        (Finding::Well | Finding::Slow, Some(ApiCause::Probed { well_since, .. })) => {
            let since = well_since.unwrap_or(now);
            (since + fleet.rules.up_after > now).then(|| of(Some(since)))
        }
        // There is no quorum, so the impairment continues.
        (Finding::Open | Finding::Thin, Some(ApiCause::Probed { .. })) => Some(of(None)),
    }
}
