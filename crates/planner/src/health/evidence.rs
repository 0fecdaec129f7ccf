//! Collects the evidence behind each verdict for `explain`: how every voter was counted. It does not affect the
//! verdicts.

use super::quorum::{EndpointVotes, RegionVoters, Voter};
use super::{HealthAssessment, transition};
use std::collections::BTreeMap;
use tidegate_domain::{
    EndpointHealth, EndpointIx, Fleet, Health, Mono, ProviderIx, RegionIx, Subject, TargetState, VantageIx, Verdict,
    Vote, VoteKind,
};

/// One voter's view of one region, or of one service in it.
#[derive(Debug, Clone, Copy, Default)]
pub(super) struct RegionView {
    all: u32,
    failing: u32,
    slow: u32,
    /// The part of `slow` that is due to the user path.
    user_path: u32,
    unseen: u32,
}
impl RegionView {
    pub(super) fn add(&mut self, state: TargetState) {
        self.all += 1;
        match state {
            TargetState::Unseen => self.unseen += 1,
            TargetState::Ok => {}
            TargetState::Slow => self.slow += 1,
            TargetState::UserPath => {
                self.slow += 1;
                self.user_path += 1;
            }
            TargetState::Failing => self.failing += 1,
        }
    }
    /// Its vote on the region, using the same endpoint threshold as the region's verdict.
    pub(super) fn vote(&self) -> VoteKind {
        if transition::reaches_threshold(self.failing, self.all) {
            VoteKind::Down
        } else if transition::reaches_threshold(self.unseen, self.all) {
            VoteKind::Unseen
        } else if transition::reaches_threshold(self.user_path, self.all) {
            VoteKind::UserPath
        } else if transition::reaches_threshold(self.slow, self.all) {
            VoteKind::Slow
        } else {
            VoteKind::Up
        }
    }
}

/// Every voter's view of every region that it votes on.
#[derive(Debug)]
pub(super) struct RegionViews {
    /// Indexed by region, then by position among the region's voters.
    views: Vec<Vec<RegionView>>,
    /// By region: it has at least one endpoint.
    has_endpoints: Vec<bool>,
    /// By region: the verdict on one of its endpoints rests on vantages inside it.
    uses_inside: Vec<bool>,
    /// By region: an eligible voter sees at least one of its endpoints as not healthy.
    pub(super) suspect: Vec<bool>,
}
impl RegionViews {
    pub(super) fn views(fleet: &Fleet, panels: &[RegionVoters<'_>], counts: &[EndpointVotes]) -> Self {
        let mut views: Vec<Vec<RegionView>> =
            panels.iter().map(|b| vec![RegionView::default(); b.members.len()]).collect();
        let mut has_endpoints = vec![false; panels.len()];
        let mut suspect = has_endpoints.clone();
        let mut uses_inside = has_endpoints.clone();
        let mut healthy = vec![0_u32; panels.len()];
        for (i, e) in fleet.endpoints.iter().enumerate().filter(|(i, _)| !counts[*i].idle) {
            let r = e.region.at();
            has_endpoints[r] = true;
            uses_inside[r] |= counts[i].uses_inside;
            if counts[i].all_healthy {
                healthy[r] += 1;
                continue;
            }
            suspect[r] = true;
            for (member, view) in panels[r].members.iter().zip(&mut views[r]) {
                view.add(counts[i].seen_by(member, i.into()));
            }
        }
        for (views, healthy) in views.iter_mut().zip(&healthy) {
            for view in views {
                view.all += healthy;
            }
        }
        Self { views, has_endpoints, uses_inside, suspect }
    }
    /// The vote on the region by the voter at `position`.
    pub(super) fn vote(&self, region: usize, position: usize) -> VoteKind {
        self.views[region][position].vote()
    }
}

/// Verdicts on providers, regions and endpoints, each in index order.
pub(super) fn verdicts(
    fleet: &Fleet,
    panels: &[RegionVoters<'_>],
    counts: &[EndpointVotes],
    views: &RegionViews,
    assessment: &HealthAssessment,
) -> Vec<Verdict> {
    let HealthAssessment { endpoints, regions, providers, .. } = assessment;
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
        let panel = &panels[fleet.endpoints[i].region.at()];
        endpoint_verdict(EndpointIx::from(i), panel, &counts[i], *current)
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

/// The verdict on one endpoint. Healthy ones get no votes, since a large fleet has sixty thousand of them.
fn endpoint_verdict(
    endpoint: EndpointIx,
    panel: &RegionVoters<'_>,
    count: &EndpointVotes,
    current: EndpointHealth,
) -> Verdict {
    let tally = &count.tally;
    let EndpointHealth { health, since, .. } = current;
    let voters = tally.voters;
    let eligible = tally.eligible;
    let (agreeing, agreeing_providers) = tally.agreeing(health);
    let votes = if health == Health::Healthy { Vec::new() } else { panel.votes(endpoint, count.uses_inside) };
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
