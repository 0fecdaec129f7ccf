//! Describes what would change a verdict.

use crate::health::{self, PRESUMED_WELL, Quorum, passive_failure_ends};
use tidegate_domain::{Accused, Blame, Fleet, Health, Millis, Mono, RegionIx, State, Verdict, VoteKind};

/// The conditions that would change the verdict, each as a sentence without a full stop. `state` is the output of the
/// cycle that produced it.
#[must_use]
pub fn would_change(verdict: &Verdict, state: &State, fleet: &Fleet, now: Mono) -> Vec<String> {
    let mut out: Vec<String> = blames(verdict.accused, state, fleet).map(|b| blamed(b, fleet, now)).collect();
    let by_edges = !out.is_empty() && !verdict.is_by_probers();
    if let Some(why) = never_told(verdict.accused, fleet) {
        out.push(format!(
            "too few probers for a verdict: {why}; `tidegate config check DIR` shows which outages can be detected"
        ));
        return out;
    }
    let Verdict { electorate, eligible, .. } = *verdict;
    // Two providers must agree, so fewer than two are never enough.
    let enough = part(electorate, Quorum::RULE.eligible).max(Quorum::RULE.providers);
    let agreeing = part(eligible, Quorum::RULE.agreeing).max(Quorum::RULE.providers);
    let from = format!("{agreeing} of its {eligible} eligible vantages, from at least two providers,");
    if eligible < enough {
        out.push(format!(
            "any other verdict needs {enough} of its {electorate} vantages to be eligible, but only {eligible} are: \
             `tidegate members` says why"
        ));
        return out;
    }
    let votes = |kind| verdict.votes.iter().filter(|v| v.kind == kind).count();
    match verdict.health {
        Health::Healthy => out.push(format!("it is down when {from} see it failing{}", now_do(votes(VoteKind::Down)))),
        Health::Unknown => {
            let (down, up) = (votes(VoteKind::Down), votes(VoteKind::Up));
            out.push(format!("it is known when {from} agree: {down} see it failing now, {up} see it healthy"));
        }
        Health::Degraded | Health::Down if by_edges => {}
        Health::Degraded | Health::Down => {
            let lasts = fleet.rules.up_after;
            let left = well_for(verdict.accused, state).map(|since| lasts.0.saturating_sub(now.since(since).0));
            let left = left.map_or_else(String::new, |left| format!("; they do, and must for {} more", Millis(left)));
            out.push(format!("it is healthy when {from} have seen it healthy for {lasts} without a break{left}"));
        }
    }
    out.extend(by_its_parts(verdict, fleet));
    out
}

/// Describes what the fleet lacks, if its vantages could never form a quorum on the subject.
fn never_told(accused: Accused, fleet: &Fleet) -> Option<String> {
    let can = health::tellable(fleet);
    let region = |r: RegionIx| can.regions.get(r.at()).map(|(_, told, why)| (*told, why));
    let (told, why) = match accused {
        Accused::Provider(p) => can.providers.get(p.at()).map(|(_, told, why)| (*told, why)),
        Accused::Region(r) => region(r),
        Accused::Endpoint(e) => region(fleet.endpoints.get(e.at())?.region),
    }?;
    (!told).then(|| why.clone())
}

/// The smallest number that is at least the given fraction of `n`.
fn part(n: u16, (of, whole): (u32, u32)) -> u16 {
    u16::try_from((u32::from(n) * of).div_ceil(whole)).unwrap_or(u16::MAX)
}

fn now_do(n: usize) -> String {
    if n == 0 { String::new() } else { format!("; {n} do now") }
}

/// Describes how the verdict depends on enclosing or contained locations.
fn by_its_parts(verdict: &Verdict, fleet: &Fleet) -> Option<String> {
    let bears = |r: RegionIx| fleet.endpoints.iter().any(|e| e.region == r);
    match verdict.accused {
        Accused::Endpoint(e) => {
            let region = &fleet.regions[fleet.endpoints[e.at()].region.at()].name;
            (verdict.health == Health::Healthy).then(|| format!("it is also down when its region, {region}, is down"))
        }
        Accused::Region(r) => {
            let provider = &fleet.providers[fleet.provider_of(r).at()].name;
            (verdict.health == Health::Healthy).then(|| format!("it is also down when its provider, {provider}, is down"))
        }
        Accused::Provider(p) => {
            let own = (0..fleet.regions.len()).map(RegionIx::from).filter(|r| fleet.provider_of(*r) == p && bears(*r));
            let regions = own.count().min(2);
            let regions = if regions == 1 { "its region is".to_owned() } else { "two of its regions are".to_owned() };
            Some(format!("a provider is down when {regions}"))
        }
    }
}

/// When an endpoint began responding again. `None` if it has not, or has no recovery delay.
fn well_for(accused: Accused, state: &State) -> Option<Mono> {
    let Accused::Endpoint(e) = accused else { return None };
    state.endpoints.get(e.at())?.well_since.filter(|since| *since != PRESUMED_WELL)
}

/// The active passive failures that affect the subject, including outlier ejections.
fn blames<'a>(accused: Accused, state: &'a State, fleet: &'a Fleet) -> impl Iterator<Item = &'a Blame> {
    let here = move |b: &&Blame| match accused {
        Accused::Endpoint(e) => {
            fleet.endpoints.get(e.at()).is_some_and(|e| (e.service, e.region) == (b.service, b.region))
        }
        Accused::Region(r) => r == b.region,
        Accused::Provider(p) => fleet.provider_of(b.region) == p,
    };
    let alone = state.outliers.iter().filter(move |o| accused == Accused::Endpoint(o.endpoint)).map(|o| &o.blame);
    state.blamed.iter().filter(here).chain(alone).filter(|b| matches!(b.health, Health::Degraded | Health::Down))
}

fn blamed(b: &Blame, fleet: &Fleet, now: Mono) -> String {
    let (service, region) = (&fleet.services[b.service.at()].name, &fleet.regions[b.region.at()].name);
    let left = Millis(passive_failure_ends(b).0.saturating_sub(now.0) / 1_000_000);
    format!("the passive health check failure of {service} in {region} ends in {left} unless edges see it again")
}

#[cfg(test)]
mod tests {
    use super::part;

    #[test]
    fn a_quorum_is_rounded_up() {
        let two_thirds = |n| part(n, super::Quorum::RULE.agreeing);
        assert_eq!([1, 2, 3, 4, 6, 7].map(two_thirds), [1, 2, 2, 3, 4, 5]);
    }
}
