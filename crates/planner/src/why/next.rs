//! What would change a verdict, in sentences. Owns words, decides nothing.

use crate::health::{self, PRESUMED_WELL, Quorum, blame_ends};
use tidegate_domain::{Accused, Blame, Fleet, Health, Millis, Mono, RegionIx, State, Verdict, VoteKind};

/// What would make the verdict another one, each as a sentence without full stop. `state` is what the cycle that found it remembers.
#[must_use]
pub fn would_change(verdict: &Verdict, state: &State, fleet: &Fleet, now: Mono) -> Vec<String> {
    let mut out: Vec<String> = blames(verdict.accused, state, fleet).map(|b| blamed(b, fleet, now)).collect();
    let by_edges = !out.is_empty() && !verdict.is_by_probers();
    if let Some(why) = never_told(verdict.accused, fleet) {
        out.push(format!(
            "no verdict of the probers can come of so few: {why}; `tidegate config check DIR` says which losses can be told"
        ));
        return out;
    }
    let Verdict { electorate, eligible, .. } = *verdict;
    // Two providers must agree, so fewer than two are never enough.
    let enough = part(electorate, Quorum::RULE.eligible).max(Quorum::RULE.providers);
    let agreeing = part(eligible, Quorum::RULE.agreeing).max(Quorum::RULE.providers);
    let from = format!("{agreeing} of its {eligible} eligible vantages, of two providers at least,");
    if eligible < enough {
        out.push(format!(
            "for any other verdict {enough} of its {electorate} vantages must be fit to vote, and {eligible} are: \
             `tidegate members` says why"
        ));
        return out;
    }
    let votes = |kind| verdict.votes.iter().filter(|v| v.kind == kind).count();
    match verdict.health {
        Health::Healthy => out.push(format!("it is down when {from} see it failing{}", now_do(votes(VoteKind::Down)))),
        Health::Unknown => {
            let (down, up) = (votes(VoteKind::Down), votes(VoteKind::Up));
            out.push(format!("it is known when {from} say the same: {down} see it failing now, {up} see it well"));
        }
        Health::Degraded | Health::Down if by_edges => {}
        Health::Degraded | Health::Down => {
            let lasts = fleet.rules.up_after;
            let left = well_for(verdict.accused, state).map(|since| lasts.0.saturating_sub(now.since(since).0));
            let left = left.map_or_else(String::new, |left| format!("; they do, and must for {} more", Millis(left)));
            out.push(format!("it is healthy when {from} have seen it well for {lasts} without a break{left}"));
        }
    }
    out.extend(by_its_parts(verdict, fleet));
    out
}

/// What the fleet lacks, where no votes of its vantages could ever make a verdict on it.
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

/// The least number that is such a part of `n`.
fn part(n: u16, (of, whole): (u32, u32)) -> u16 {
    u16::try_from((u32::from(n) * of).div_ceil(whole)).unwrap_or(u16::MAX)
}

fn now_do(n: usize) -> String {
    if n == 0 { String::new() } else { format!("; {n} do now") }
}

/// A place falls and rises with what stands there.
fn by_its_parts(verdict: &Verdict, fleet: &Fleet) -> Option<String> {
    let bears = |r: RegionIx| fleet.endpoints.iter().any(|e| e.region == r);
    match verdict.accused {
        Accused::Endpoint(e) => {
            let region = &fleet.regions[fleet.endpoints[e.at()].region.at()].name;
            (verdict.health == Health::Healthy).then(|| format!("it is down with its region, {region}, too"))
        }
        Accused::Region(r) => {
            let provider = &fleet.providers[fleet.provider_of(r).at()].name;
            (verdict.health == Health::Healthy).then(|| format!("it is down with its provider, {provider}, too"))
        }
        Accused::Provider(p) => {
            let own = (0..fleet.regions.len()).map(RegionIx::from).filter(|r| fleet.provider_of(*r) == p && bears(*r));
            let regions = own.count().min(2);
            let regions = if regions == 1 { "its region is".to_owned() } else { "two of its regions are".to_owned() };
            Some(format!("a provider is down when {regions}"))
        }
    }
}

/// Since when a single endpoint answers again; none: it does not, or need not prove it.
fn well_for(accused: Accused, state: &State) -> Option<Mono> {
    let Accused::Endpoint(e) = accused else { return None };
    state.endpoints.get(e.at())?.well_since.filter(|since| *since != PRESUMED_WELL)
}

/// What the edges blame there, and what they leave out alone.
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
    let left = Millis(blame_ends(b).0.saturating_sub(now.0) / 1_000_000);
    format!("what the edges say of {service} in {region} ends in {left} if they do not find it so again")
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
