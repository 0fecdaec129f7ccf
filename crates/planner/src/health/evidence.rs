//! Collects the evidence behind each verdict for `explain`: how every voter was counted. It runs after the verdicts are
//! decided and does not affect them.

use super::electorate::{Bench, Count, Member};
use super::{Judgement, memory};
use std::collections::BTreeMap;
use tidegate_domain::{
    Accused, EndpointHealth, EndpointIx, Fleet, Health, Mono, ProviderIx, RegionIx, TargetState, VantageIx, Verdict,
    Vote, VoteKind,
};

/// One voter's view of one region.
#[derive(Debug, Clone, Copy, Default)]
struct Sight {
    all: u32,
    failing: u32,
    slow: u32,
    /// The part of `slow` that is due to the user path.
    user_path: u32,
    unseen: u32,
}
impl Sight {
    fn add(&mut self, state: TargetState) {
        self.all += 1;
        match state {
            TargetState::Unseen => self.unseen += 1,
            TargetState::Ok => {}
            TargetState::Slow => self.slow += 1,
            TargetState::UserPath => (self.slow, self.user_path) = (self.slow + 1, self.user_path + 1),
            TargetState::Failing => self.failing += 1,
        }
    }
    /// Its vote on the region, using the same endpoint threshold as the region's verdict.
    fn vote(&self) -> VoteKind {
        if memory::enough(self.failing, self.all) {
            VoteKind::Down
        } else if memory::enough(self.unseen, self.all) {
            VoteKind::Unseen
        } else if memory::enough(self.user_path, self.all) {
            VoteKind::UserPath
        } else if memory::enough(self.slow, self.all) {
            VoteKind::Slow
        } else {
            VoteKind::Up
        }
    }
}

/// Every voter's view of every region that it votes on.
#[derive(Debug)]
pub(super) struct Sights {
    /// Indexed by region, then by position among the region's voters.
    of: Vec<Vec<Sight>>,
    /// By region: it has at least one endpoint.
    bears: Vec<bool>,
    /// By region: an eligible voter sees at least one of its endpoints as not healthy.
    pub(super) doubtful: Vec<bool>,
}
impl Sights {
    pub(super) fn of(fleet: &Fleet, benches: &[Bench<'_>], counts: &[Count]) -> Self {
        let mut sights: Vec<Vec<Sight>> = benches.iter().map(|b| vec![Sight::default(); b.members.len()]).collect();
        let mut bears = vec![false; benches.len()];
        let mut doubtful = bears.clone();
        let mut well = vec![0_u32; benches.len()];
        for (i, e) in fleet.endpoints.iter().enumerate().filter(|(i, _)| !counts[*i].idle) {
            let r = e.region.at();
            bears[r] = true;
            if counts[i].all_well {
                well[r] += 1;
                continue;
            }
            doubtful[r] = true;
            for (member, sight) in benches[r].members.iter().zip(&mut sights[r]) {
                sight.add(member.sees(EndpointIx::from(i)));
            }
        }
        for (sights, well) in sights.iter_mut().zip(&well) {
            sights.iter_mut().for_each(|s| s.all += well);
        }
        Self { of: sights, bears, doubtful }
    }
    /// The vote on the region by the voter at `position`.
    pub(super) fn vote(&self, region: usize, position: usize) -> VoteKind {
        self.of[region][position].vote()
    }
}

/// Verdicts on providers, regions and endpoints, each in index order.
pub(super) fn verdicts(
    fleet: &Fleet,
    benches: &[Bench<'_>],
    counts: &[Count],
    sights: &Sights,
    judged: &Judgement,
) -> Vec<Verdict> {
    let Judgement { endpoints, regions, providers, .. } = judged;
    let Sights { of: sights, bears, .. } = sights;
    let mut all = Vec::with_capacity(providers.len() + regions.len() + endpoints.len());
    for (p, standing) in providers.iter().enumerate() {
        let own: Vec<usize> =
            (0..benches.len()).filter(|r| bears[*r] && fleet.regions[*r].provider.at() == p).collect();
        if !own.is_empty() {
            let votes = provider_votes(&own, benches, sights);
            all.push(of_place(fleet, Accused::Provider(ProviderIx::from(p)), *standing, votes));
        }
    }
    for (r, standing) in regions.iter().enumerate().filter(|(r, _)| bears[*r]) {
        let members = benches[r].members.iter().zip(&sights[r]);
        let votes = members.map(|(m, sight)| m.vote(sight.vote())).collect();
        all.push(of_place(fleet, Accused::Region(RegionIx::from(r)), *standing, votes));
    }
    all.extend(endpoints.iter().enumerate().map(|(i, standing)| {
        let bench = &benches[fleet.endpoints[i].region.at()];
        of_endpoint(EndpointIx::from(i), bench, &counts[i], *standing)
    }));
    all
}

/// The vote of each outside vantage on the provider's regions `own`. It applies the provider rule to the regions that
/// the vantage probes, which in a large fleet is often just one.
fn provider_votes(own: &[usize], benches: &[Bench<'_>], sights: &[Vec<Sight>]) -> Vec<Vote> {
    let mut by_vantage: BTreeMap<VantageIx, (Member<'_>, Vec<VoteKind>)> = BTreeMap::new();
    for r in own {
        let bench = &benches[*r];
        for (member, sight) in bench.members[..bench.foreign].iter().zip(&sights[*r]) {
            by_vantage.entry(member.vantage).or_insert((*member, Vec::new())).1.push(sight.vote());
        }
    }
    let one = |(member, votes): &(Member<'_>, Vec<VoteKind>)| {
        let of = |kind| votes.iter().filter(|v| **v == kind).count();
        member.vote(if of(VoteKind::Down) >= votes.len().min(2) {
            VoteKind::Down
        } else if of(VoteKind::Unseen) * 2 > votes.len() {
            VoteKind::Unseen
        } else if of(VoteKind::Up) == 0 && of(VoteKind::Slow) > 0 {
            VoteKind::Slow
        } else if of(VoteKind::Up) == 0 && of(VoteKind::UserPath) > 0 {
            VoteKind::UserPath
        } else {
            VoteKind::Up
        })
    };
    by_vantage.values().map(one).collect()
}

/// Builds the verdict on a region or provider from its votes.
fn of_place(fleet: &Fleet, accused: Accused, standing: (Health, Mono), mut votes: Vec<Vote>) -> Verdict {
    votes.sort_by_key(|v| v.vantage);
    let (health, since) = standing;
    let eligible = |v: &&Vote| v.kind.is_gray() || matches!(v.kind, VoteKind::Up | VoteKind::Down | VoteKind::Unseen);
    let agrees = |v: &&Vote| match health {
        Health::Healthy => v.kind == VoteKind::Up || v.kind.is_gray(),
        Health::Degraded => v.kind.is_gray(),
        Health::Down => v.kind == VoteKind::Down,
        Health::Unknown => false,
    };
    let mut providers: Vec<ProviderIx> =
        votes.iter().filter(agrees).map(|v| fleet.provider_of(fleet.vantages[v.vantage.at()].region)).collect();
    let agreeing = short(providers.len());
    providers.sort_unstable();
    providers.dedup();
    Verdict {
        accused,
        health,
        since,
        electorate: short(votes.len()),
        eligible: short(votes.iter().filter(eligible).count()),
        agreeing,
        agreeing_providers: short(providers.len()),
        votes,
    }
}

/// The verdict on one endpoint. Votes are included only if it is not Healthy, since a large fleet has sixty thousand
/// healthy ones.
fn of_endpoint(endpoint: EndpointIx, bench: &Bench<'_>, count: &Count, standing: EndpointHealth) -> Verdict {
    let tally = &count.tally;
    let (agreeing, agreeing_providers) = tally.agreeing(standing.health);
    let votes = if standing.health == Health::Healthy { Vec::new() } else { bench.votes(endpoint) };
    Verdict {
        accused: Accused::Endpoint(endpoint),
        health: standing.health,
        since: standing.since,
        electorate: tally.electorate,
        eligible: tally.eligible,
        agreeing,
        agreeing_providers,
        votes,
    }
}

fn short(n: usize) -> u16 {
    u16::try_from(n).unwrap_or(u16::MAX)
}
