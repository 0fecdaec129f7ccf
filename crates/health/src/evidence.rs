//! Collects the evidence behind each verdict for `explain`: how every voter was counted. It does not affect the
//! verdicts.

use crate::inputs::Inputs;
use crate::verdicts::Verdicts;
use crate::voters::eligibility::Voter;
use crate::votes::Votes;
use crate::votes::panel::{EndpointVotes, RegionVoters};
use crate::votes::views::{RegionView, RegionViews};
use std::collections::BTreeMap;
use tidegate_domain::{
    EndpointHealth, EndpointIx, Fleet, Health, Mono, ProviderIx, RegionIx, Subject, VantageIx, Verdict, Vote, VoteKind,
};

/// Verdicts on providers, regions and endpoints, each in index order.
pub(crate) fn verdicts(
    inputs: &Inputs<'_>,
    votes: &Votes<'_>,
    views: &RegionViews,
    decided: &Verdicts,
) -> Vec<Verdict> {
    let fleet = inputs.fleet;
    let Votes { panels, endpoints: counts, .. } = votes;
    let Verdicts { endpoints, regions, providers, .. } = decided;
    let RegionViews { views, has_endpoints, uses_inside, .. } = views;
    let mut all = Vec::with_capacity(providers.len() + regions.len() + endpoints.len());
    for (p, current) in providers.iter().enumerate() {
        let own: Vec<usize> =
            (0..panels.len()).filter(|r| has_endpoints[*r] && fleet.regions[*r].provider.at() == p).collect();
        if !own.is_empty() {
            let votes = provider_votes(&own, panels, views);
            all.push(location_verdict(fleet, Subject::Provider(ProviderIx::from(p)), *current, votes));
        }
    }
    for (r, current) in regions.iter().enumerate().filter(|(r, _)| has_endpoints[*r]) {
        let members = panels[r].counted(uses_inside[r]).iter().zip(&views[r]);
        let votes = members.map(|(m, view)| m.vote(view.vote())).collect();
        all.push(location_verdict(fleet, Subject::Region(RegionIx::from(r)), *current, votes));
    }
    all.extend(endpoints.iter().enumerate().map(|(i, current)| {
        let region = inputs.region_of(i).at();
        // Votes are left out where they explain nothing, since there can be a hundred thousand such endpoints.
        let is_swept_along = inputs.swept[i] && (counts[i].all_healthy || regions[region].0 == Health::Down);
        let lists_votes = current.health != Health::Healthy && !is_swept_along;
        let votes = if lists_votes { panels[region].votes(i.into(), counts[i].uses_inside) } else { Vec::new() };
        endpoint_verdict(EndpointIx::from(i), &counts[i], *current, votes)
    }));
    all
}

/// The vote of each outside vantage on the provider's regions `own`. It applies the provider rule to the regions that
/// the vantage probes, which in a large fleet is often just one.
fn provider_votes(own: &[usize], panels: &[RegionVoters<'_>], views: &[Vec<RegionView>]) -> Vec<Vote> {
    let mut by_vantage: BTreeMap<VantageIx, (Voter<'_>, Vec<VoteKind>)> = BTreeMap::new();
    for r in own {
        let panel = &panels[*r];
        for (member, view) in panel.members[..panel.foreign].iter().zip(&views[*r]) {
            let (_, votes) = by_vantage.entry(member.vantage).or_insert((*member, Vec::new()));
            votes.push(view.vote());
        }
    }
    let provider_vote = |(member, votes): &(Voter<'_>, Vec<VoteKind>)| {
        let count = |kind| votes.iter().filter(|v| **v == kind).count();
        member.vote(if count(VoteKind::Down) >= votes.len().min(2) {
            VoteKind::Down
        } else if count(VoteKind::Unseen) * 2 > votes.len() {
            VoteKind::Unseen
        } else if count(VoteKind::Up) == 0 && count(VoteKind::Slow) > 0 {
            VoteKind::Slow
        } else if count(VoteKind::Up) == 0 && count(VoteKind::UserPath) > 0 {
            VoteKind::UserPath
        } else {
            VoteKind::Up
        })
    };
    by_vantage.values().map(provider_vote).collect()
}

/// Builds the verdict on a region or provider from its votes.
fn location_verdict(fleet: &Fleet, subject: Subject, current: (Health, Mono), mut votes: Vec<Vote>) -> Verdict {
    votes.sort_by_key(|v| v.vantage);
    let (health, since) = current;
    let eligible = |v: &&Vote| v.kind.is_gray() || matches!(v.kind, VoteKind::Up | VoteKind::Down | VoteKind::Unseen);
    let agrees = |v: &&Vote| match health {
        Health::Healthy => v.kind == VoteKind::Up || v.kind.is_gray(),
        Health::Degraded => v.kind.is_gray(),
        Health::Down => v.kind == VoteKind::Down,
        Health::Unknown => false,
    };
    let mut providers: Vec<ProviderIx> =
        votes.iter().filter(agrees).map(|v| fleet.provider_of(fleet.vantages[v.vantage.at()].region)).collect();
    let agreeing = saturating_u16(providers.len());
    providers.sort_unstable();
    providers.dedup();
    Verdict {
        subject,
        health,
        since,
        voters: saturating_u16(votes.len()),
        eligible: saturating_u16(votes.iter().filter(eligible).count()),
        agreeing,
        agreeing_providers: saturating_u16(providers.len()),
        votes,
    }
}

fn endpoint_verdict(endpoint: EndpointIx, count: &EndpointVotes, current: EndpointHealth, votes: Vec<Vote>) -> Verdict {
    let tally = &count.tally;
    let EndpointHealth { health, since, .. } = current;
    let voters = tally.voters;
    let eligible = tally.eligible;
    let (agreeing, agreeing_providers) = tally.agreeing(health);
    Verdict {
        subject: Subject::Endpoint(endpoint),
        health,
        since,
        voters,
        eligible,
        agreeing,
        agreeing_providers,
        votes,
    }
}

fn saturating_u16(n: usize) -> u16 {
    u16::try_from(n).unwrap_or(u16::MAX)
}
