//! The voters on one region, and their votes on each of its endpoints.

use super::tally::{Quorum, VoteOutcome, VoteTally};
use crate::aggregate::RegionCounts;
use crate::inputs::Inputs;
use crate::voters::assignment::assigned;
use crate::voters::eligibility::Voter;
use std::collections::BTreeMap;
use tidegate_domain::{EndpointIx, Health, RegionIx, TargetState, Vote, VoteKind};

/// The bits of one [`TargetState`] in a [`Combination`].
const STATE_BITS: usize = 3;

/// Everything about an endpoint that its votes depend on: whether it is swept, and its state for each voter.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
struct Combination(u128);

impl Combination {
    /// `None` if the states of so many voters do not fit.
    fn of(voters: &[Voter<'_>], endpoint: EndpointIx, is_swept: bool) -> Option<Self> {
        if voters.len() * STATE_BITS >= u128::BITS as usize {
            return None;
        }
        let mut bits = u128::from(is_swept);
        for voter in voters {
            bits = (bits << STATE_BITS) | (voter.sees(endpoint) as u128);
        }
        Some(Self(bits))
    }
}

/// The vantages that probe one region: first those outside its provider, then those in the provider's other regions,
/// then those inside it.
#[derive(Debug, Clone)]
pub(crate) struct RegionVoters<'a> {
    pub(crate) members: Vec<Voter<'a>>,
    /// Number of `members` outside the provider. These are the voters on the provider.
    pub(crate) foreign: usize,
    /// Number of `members` outside the region.
    pub(crate) outside: usize,
    /// Positions in `members` of the eligible voters outside the region or, if there are none, inside it.
    eligible: Vec<usize>,
    /// The observations of the `eligible` voters.
    reports: Vec<&'a [TargetState]>,
    /// An `eligible` voter presumes that the swept endpoints fail, whatever its report says.
    presumes_failure: bool,
    /// The counts if all eligible voters see a target healthy, which is the common case.
    all_healthy: EndpointVotes,
    /// The counts if they all see it failing.
    all_failing: EndpointVotes,
    /// The counts for each other combination of states that was met. A large fleet has few different ones.
    known: BTreeMap<Combination, EndpointVotes>,
    /// Positions in `members`, sorted by vantage.
    by_vantage: Vec<usize>,
}
impl<'a> RegionVoters<'a> {
    pub(crate) fn of(inputs: &'a Inputs<'_>, region: RegionIx, all: &[Voter<'a>], rule: &Quorum) -> Self {
        let fleet = inputs.fleet;
        let own = fleet.provider_of(region);
        let mut members: Vec<Voter<'a>> = assigned(fleet, region).iter().map(|v| all[v.at()]).collect();
        for member in &mut members {
            extend_sample(inputs, region, member);
        }
        // Sorted by provider, so that counting different providers needs no set.
        members.sort_by_key(|m| (m.provider == own, m.region == region, m.provider, m.vantage));
        let foreign = members.iter().filter(|m| m.provider != own).count();
        let outside = members.iter().filter(|m| m.region != region).count();
        let last = if members[..outside].iter().any(|m| m.targets.is_some()) { outside } else { members.len() };
        let eligible: Vec<usize> = (0..last).filter(|m| members[*m].targets.is_some()).collect();
        let reports = eligible.iter().filter_map(|m| members[*m].targets).collect();
        let presumes_failure = eligible.iter().any(|m| members[*m].presumes_failure());
        let all_healthy = EndpointVotes::of(&members, foreign, outside, rule, |_| TargetState::Ok);
        let mut all_failing = EndpointVotes::of(&members, foreign, outside, rule, |_| TargetState::Failing);
        all_failing.is_only_presumed_failing = eligible.iter().all(|m| members[*m].presumes_failure());
        let mut by_vantage: Vec<usize> = (0..members.len()).collect();
        by_vantage.sort_by_key(|m| members[*m].vantage);
        Self {
            members,
            foreign,
            outside,
            eligible,
            reports,
            presumes_failure,
            all_healthy,
            all_failing,
            known: BTreeMap::new(),
            by_vantage,
        }
    }
    /// Whether enough voters are eligible now to declare the region down if its whole provider fails.
    pub(crate) fn has_quorum(&self) -> bool {
        self.all_failing.outside_provider.is_down()
    }
    /// Counts the votes on `endpoint`.
    #[inline]
    pub(crate) fn count(&mut self, endpoint: EndpointIx, is_swept: bool, rule: &Quorum) -> EndpointVotes {
        let index = endpoint.at();
        let is_presumed_failing = is_swept && self.presumes_failure;
        if !is_presumed_failing && self.reports.iter().all(|report| report.get(index) == Some(&TargetState::Ok)) {
            return self.all_healthy;
        }
        let Some(combination) = Combination::of(&self.members, endpoint, is_swept) else {
            return self.count_anew(endpoint, is_swept, rule);
        };
        if let Some(votes) = self.known.get(&combination) {
            return *votes;
        }
        let votes = self.count_anew(endpoint, is_swept, rule);
        self.known.insert(combination, votes);
        votes
    }
    fn count_anew(&self, endpoint: EndpointIx, is_swept: bool, rule: &Quorum) -> EndpointVotes {
        let sees_failure = |member: &usize| self.members[*member].sees(endpoint) == TargetState::Failing;
        if !self.all_failing.uses_inside && self.has_quorum() && self.eligible.iter().all(sees_failure) {
            return EndpointVotes { all_healthy: false, ..self.all_failing };
        }
        let votes = EndpointVotes::of(&self.members, self.foreign, self.outside, rule, |voter| voter.sees(endpoint));
        // Probers reach a swept endpoint at different times, so a missing result is no cause for suspicion.
        let sees_no_fault = |member: &Voter<'_>| matches!(member.sees(endpoint), TargetState::Ok | TargetState::Unseen);
        let all_healthy = is_swept && self.members.iter().all(sees_no_fault);
        let has_no_own_complaint = |member: &Voter<'_>| member.presumes_failure() || sees_no_fault(member);
        let is_only_presumed_failing = is_swept && self.members.iter().all(has_no_own_complaint);
        EndpointVotes { all_healthy, is_only_presumed_failing, ..votes }
    }
    /// The members that count: those outside the region and, if `uses_inside`, the rest.
    pub(crate) fn counted(&self, uses_inside: bool) -> &[Voter<'a>] {
        if uses_inside { &self.members } else { &self.members[..self.outside] }
    }
    /// The votes on `endpoint`, by vantage.
    pub(crate) fn votes(&self, endpoint: EndpointIx, uses_inside: bool) -> Vec<Vote> {
        let to_vote = |m: &usize| {
            let member = &self.members[*m];
            member.vote(match member.sees(endpoint) {
                TargetState::Unseen => VoteKind::Unseen,
                TargetState::Ok => VoteKind::Up,
                TargetState::Slow => VoteKind::Slow,
                TargetState::UserPath => VoteKind::UserPath,
                TargetState::Failing => VoteKind::Down,
            })
        };
        let counted = self.counted(uses_inside).len();
        let mut votes = Vec::with_capacity(counted);
        votes.extend(self.by_vantage.iter().filter(|m| **m < counted).map(to_vote));
        votes
    }
}

/// The votes on one endpoint, and their outcome.
#[derive(Debug, Clone, Copy)]
pub(crate) struct EndpointVotes {
    /// Every eligible voter sees it healthy or, if it is swept, has yet to probe it.
    pub(crate) all_healthy: bool,
    /// For a swept endpoint: no voter finds fault with it, except those for which its region's sample fails.
    pub(crate) is_only_presumed_failing: bool,
    /// It represents an idle pool, and counts in no verdict.
    pub(crate) idle: bool,
    /// Its probes fail because its pool has no address, and so it counts in no verdict on its region or provider.
    pub(crate) withdrawn: bool,
    /// Its probes time out as part of a slowdown that all regions share.
    stalled: bool,
    /// The outcome rests on vantages inside the region too.
    pub(crate) uses_inside: bool,
    /// The votes behind `outside_region`.
    pub(crate) tally: VoteTally,
    pub(crate) outside_region: VoteOutcome,
    pub(crate) outside_provider: VoteOutcome,
}
impl EndpointVotes {
    /// Leaves the endpoint without a verdict, unless enough voters still get a response.
    pub(crate) fn excuse_timeouts(&mut self) {
        self.stalled = true;
        for outcome in [&mut self.outside_region, &mut self.outside_provider] {
            if !matches!(outcome, VoteOutcome::Healthy | VoteOutcome::Slow) {
                *outcome = VoteOutcome::NoQuorum;
            }
        }
    }
    /// What `voter` sees of `endpoint`, which these votes are on. An excused timeout counts as no result.
    pub(crate) fn seen_by(&self, voter: &Voter<'_>, endpoint: EndpointIx) -> TargetState {
        match voter.sees(endpoint) {
            TargetState::Failing if self.stalled => TargetState::Unseen,
            state => state,
        }
    }
    /// `foreign` and `outside` divide the `members` as in [`RegionVoters`].
    fn of<'a>(
        members: &[Voter<'a>],
        foreign: usize,
        outside: usize,
        rule: &Quorum,
        sees: impl Fn(&Voter<'a>) -> TargetState,
    ) -> Self {
        let mut tally = VoteTally::default();
        tally.add(&members[..foreign], &sees);
        let outside_provider = tally.outcome(rule);
        let mut everyone = tally;
        tally.add(&members[foreign..outside], &sees);
        let outside_region = tally.outcome(rule);
        let votes = Self {
            all_healthy: true,
            is_only_presumed_failing: true,
            idle: false,
            withdrawn: false,
            stalled: false,
            uses_inside: false,
            tally,
            outside_region,
            outside_provider,
        };
        if !matches!(outside_region, VoteOutcome::NoQuorum | VoteOutcome::Unconfirmed) {
            return votes;
        }
        everyone.add(&members[foreign..], &sees);
        let outside_region = if everyone.down > tally.down && everyone.is_unanimously_down(rule) {
            // A neighbour's failed probe rules out the network between regions, which is all that a second provider's
            // vote is needed for.
            VoteOutcome::Down { strong: true }
        } else if tally.probed() == 0 && everyone.probed() > 0 {
            // A vantage inside cannot see a cut at the region's border, so it counts only when no other has a result.
            everyone.outcome_without_quorum(rule)
        } else {
            return votes;
        };
        Self { uses_inside: true, tally: everyone, outside_region, ..votes }
    }
}

/// Lets a voter presume that a region's swept endpoints fail while the region's sample fails for it. Its own results for
/// them may be minutes old, and would otherwise outvote the outage.
pub(crate) fn extend_sample<'a>(inputs: &'a Inputs<'_>, region: RegionIx, voter: &mut Voter<'a>) {
    if !inputs.fleet.probing.has_sweep() {
        return;
    }
    let mut counts = RegionCounts::default();
    for &index in inputs.sampled_in(region) {
        let endpoint = &inputs.fleet.endpoints[index];
        // A pool's pods may be absent on purpose, and so may an instance that is drained or has an eviction notice.
        if endpoint.is_discovered() || inputs.view.is_withdrawn(index.into()) {
            continue;
        }
        let health = match voter.sees(index.into()) {
            TargetState::Unseen => Health::Unknown,
            TargetState::Failing => Health::Down,
            TargetState::Ok | TargetState::Slow | TargetState::UserPath => Health::Healthy,
        };
        counts.add(endpoint.service, health, 1);
    }
    if counts.health() == Health::Down {
        voter.presumed_failing = &inputs.swept;
    }
    voter.reaches_sample = counts.all > 0 && counts.health() == Health::Healthy;
}
