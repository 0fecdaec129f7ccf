//! Verdicts on edges, from the probes of their public addresses. They never count towards a verdict on a region.
//!
//! Every prober probes every edge, and those outside the edge's region vote. Each address follows the quorum rule and
//! the transitions of an endpoint, including the hold-down. An edge is Down when all its addresses are.
//!
//! An edge also fails its probes while the probers' resolvers say that its `hostname` does not exist.
//!
//! Where too few providers have probers for a quorum, two probers are enough, provided that no other still reaches the
//! edge. So is one, if a prober in the edge's own region agrees, if that region's backends have failed too, or if the
//! probers in the edge's provider have been silent for 1.5 s.
//!
//! Without a verdict the plan does not change, and an edge of unknown health gains clients only if no other can take
//! them. While such an edge is in use, each `dns-server` fails over by its own probes, as it does without a leader.

use crate::inputs::{Inputs, is_region_within};
use crate::transition;
use crate::voters::NEAR_MIN;
use crate::voters::eligibility::Voter;
use crate::votes::tally::{Quorum, VoteOutcome, VoteTally};
use crate::votes::visibility::FleetVisibility;
use std::ops::Range;
use tidegate_domain::{
    Edge, EdgeIx, EdgeVerdict, EndpointHealth, Fleet, Health, Millis, Mono, PathFailure, ProviderIx, Subject,
    TargetState, Vote, VoteKind,
};

/// Probers report every second. The last report of one that died with its cloud stays eligible for longer than this,
/// and would hide the outage in a fleet that has few others.
const SILENT_AFTER: Millis = Millis(1_500);

/// The health of each edge, by index. `targets` is indexed like [`tidegate_domain::Ingress::targets`]. An edge that is
/// not probed is Unknown.
#[must_use]
pub fn edge_healths(fleet: &Fleet, targets: &[EndpointHealth]) -> Vec<Health> {
    let own_targets = |edge: usize| targets.get(fleet.ingress.target_range(edge.into())).unwrap_or_default();
    (0..fleet.ingress.edges.len()).map(|edge| combined(own_targets(edge))).collect()
}

fn combined(targets: &[EndpointHealth]) -> Health {
    let any_is = |health: Health| targets.iter().any(|target| target.health == health);
    if any_is(Health::Healthy) {
        Health::Healthy
    } else if any_is(Health::Degraded) {
        Health::Degraded
    } else if targets.is_empty() || any_is(Health::Unknown) {
        Health::Unknown
    } else {
        Health::Down
    }
}

/// Marks the addresses of the edges in `lost` as Down, for what-if queries.
pub fn mark_lost_edges(fleet: &Fleet, targets: &mut Vec<EndpointHealth>, lost: &[Subject], now: Mono) {
    targets.resize(fleet.ingress.target_count(), EndpointHealth::default());
    for (index, edge) in fleet.ingress.edges.iter().enumerate() {
        if !edge.region.is_some_and(|region| is_region_within(fleet, region, lost)) {
            continue;
        }
        for target in &mut targets[fleet.ingress.target_range(index.into())] {
            *target = EndpointHealth { health: Health::Down, since: now, healthy_since: None, ..*target };
        }
    }
}

/// The result of [`evaluate`].
#[derive(Debug)]
pub(crate) struct EdgeVerdicts {
    /// Indexed like [`tidegate_domain::Ingress::targets`].
    pub(crate) targets: Vec<EndpointHealth>,
    /// One for each edge that is probed, in index order.
    pub(crate) verdicts: Vec<EdgeVerdict>,
}

/// `regions` and `paths` are the current verdicts and path failures.
pub(crate) fn evaluate(
    inputs: &Inputs<'_>,
    voters: &[Voter<'_>],
    visibility: &FleetVisibility,
    regions: &[(Health, Mono)],
    paths: &[PathFailure],
) -> EdgeVerdicts {
    let Inputs { fleet, before, now, .. } = *inputs;
    let up_after = fleet.rules.up_after;
    let mut previous = before.edges.targets.clone();
    previous.resize(fleet.ingress.target_count(), EndpointHealth::default());
    let mut panels = Vec::new();
    for (index, edge) in fleet.ingress.edges.iter().enumerate() {
        let has_second_source = has_outage_nearby(inputs, voters, regions, paths, edge);
        panels.extend(Panel::of(fleet, voters, index.into(), has_second_source));
    }
    let mut outcomes = Vec::new();
    for panel in &panels {
        outcomes.extend(panel.targets.clone().map(|target| panel.outcome(visibility, now, target, &previous[target])));
    }

    let mut wakes = hold_mass_failure(inputs, &panels, &previous, &mut outcomes);
    if panels.iter().any(Panel::sees_failure) {
        wakes.extend(voters.iter().filter_map(|voter| Some(voter.arrived? + SILENT_AFTER)));
    }
    let mut targets = Vec::new();
    for (was, outcome) in previous.iter().zip(outcomes) {
        let step = transition::step(was, outcome, now, up_after);
        wakes.extend(step.wake);
        targets.push(transition::apply(was, step, false, now, up_after));
    }
    for time in wakes {
        inputs.wake_at(time);
    }
    let verdicts = panels.iter().map(|panel| panel.verdict(&targets)).collect();
    EdgeVerdicts { targets, verdicts }
}

/// When more than half of the edges fail within the mass-failure window, the probes are suspected first. A new Down
/// then needs a strong vote, and waits one probe interval for the other edges to fail too. Returns the times at which
/// a hold may end.
fn hold_mass_failure(
    inputs: &Inputs<'_>,
    panels: &[Panel<'_>],
    previous: &[EndpointHealth],
    outcomes: &mut [VoteOutcome],
) -> Vec<Mono> {
    let Inputs { fleet, now, .. } = *inputs;
    let mut ends = Vec::new();
    let mut serving = 0;
    let mut lost = Vec::new();
    for panel in panels {
        let stays_down = |target: usize| {
            let step = transition::step(&previous[target], outcomes[target], now, fleet.rules.up_after);
            step.health == Health::Down
        };
        if !panel.targets.clone().all(stays_down) {
            serving += 1;
            continue;
        }
        let was = &previous[panel.targets.clone()];
        if combined(was) == Health::Down {
            let window_end = since(was) + fleet.rules.mass_failure_window;
            if window_end <= now {
                continue;
            }
            ends.push(window_end);
        }
        lost.push(panel);
    }
    if lost.len() <= serving {
        return Vec::new();
    }
    let mut is_holding = false;
    for panel in lost {
        for target in panel.targets.clone().filter(|target| previous[*target].health != Health::Down) {
            let was = &previous[target];
            // An address is Unknown while it is held, so that verdict dates the wait.
            let is_waiting = was.health == Health::Unknown && !transition::is_unevaluated(was);
            let wait_start = if is_waiting { was.since } else { now };
            let wait_end = wait_start + panel.interval;
            if now < wait_end || !outcomes[target].is_strong() {
                outcomes[target] = VoteOutcome::NoQuorum;
                ends.push(wait_end);
                is_holding = true;
            }
        }
    }
    if is_holding { ends } else { Vec::new() }
}

/// When the verdict on an edge with these addresses last changed.
fn since(targets: &[EndpointHealth]) -> Mono {
    let health = combined(targets);
    let times = targets.iter().filter(|target| target.health == health).map(|target| target.since);
    let changed = if health == Health::Down { times.max() } else { times.min() };
    changed.unwrap_or_default()
}

fn is_silent(voter: &Voter<'_>, now: Mono) -> bool {
    voter.arrived.is_none_or(|arrived| now >= arrived + SILENT_AFTER)
}

/// The voters on one probed edge.
struct Panel<'a> {
    edge: EdgeIx,
    provider: Option<ProviderIx>,
    /// Positions in [`tidegate_domain::Ingress::targets`].
    targets: Range<usize>,
    /// The position of the first edge target in a report.
    offset: usize,
    interval: Millis,
    /// Those outside the edge's provider, then those in the provider's other regions. Sorted by provider.
    members: Vec<Voter<'a>>,
    /// Number of `members` outside the provider.
    foreign: usize,
    /// The probers in the edge's region. They cannot see a cut at its border, so they can only confirm a failure.
    inside: Vec<Voter<'a>>,
    /// Something other than the probes of the edge shows an outage where it runs.
    has_second_source: bool,
}

impl<'a> Panel<'a> {
    fn of(fleet: &Fleet, voters: &[Voter<'a>], index: EdgeIx, has_second_source: bool) -> Option<Self> {
        let edge = &fleet.ingress.edges[index.at()];
        let interval = edge.public.as_ref()?.check.interval;
        let provider = edge.region.map(|region| fleet.provider_of(region));
        let mut members: Vec<Voter<'a>> = voters.to_vec();
        members.retain(|voter| Some(voter.region) != edge.region);
        members.sort_by_key(|voter| (Some(voter.provider) == provider, voter.provider, voter.vantage));
        Some(Self {
            edge: index,
            provider,
            targets: fleet.ingress.target_range(index),
            offset: fleet.first_edge_target(),
            interval,
            foreign: members.iter().filter(|voter| Some(voter.provider) != provider).count(),
            members,
            inside: voters.iter().copied().filter(|voter| Some(voter.region) == edge.region).collect(),
            has_second_source,
        })
    }

    fn sees(&self, voter: &Voter<'_>, target: usize) -> TargetState {
        voter.targets.and_then(|states| states.get(self.offset + target)).copied().unwrap_or_default()
    }

    fn sees_failure(&self) -> bool {
        let fails = |target: usize| self.members.iter().any(|voter| self.sees(voter, target) == TargetState::Failing);
        self.targets.clone().any(fails)
    }

    fn outcome(&self, visibility: &FleetVisibility, now: Mono, target: usize, was: &EndpointHealth) -> VoteOutcome {
        let outcome = self.count(now, target);
        // After a partition, the probers that are heard again still report what they saw during it.
        let may_be_outdated = self.provider.is_some_and(|provider| visibility.is_low(provider));
        if outcome.is_down() && may_be_outdated && was.health != Health::Down {
            return VoteOutcome::Unconfirmed;
        }
        outcome
    }

    fn count(&self, now: Mono, target: usize) -> VoteOutcome {
        let sees = |voter: &Voter<'a>| self.sees(voter, target);
        let mut tally = VoteTally::default();
        tally.add(&self.members[..self.foreign], &sees);
        // Probers that died with the edge's provider must not outvote the others with their last reports.
        let outside_provider = tally.outcome(&Quorum::RULE);
        if outside_provider.is_down() {
            return outside_provider;
        }
        tally.add(&self.members[self.foreign..], &sees);
        let outside_region = tally.outcome(&Quorum::RULE);
        if !outside_region.is_down() && self.fails_without_quorum(now, target) {
            return VoteOutcome::Down { strong: true };
        }
        outside_region
    }

    /// With probers in fewer than three providers, the loss of one leaves no quorum. Moving clients is reversible, so
    /// it needs only what a reachability finding needs: two probers, or one and a second source. No voter that is
    /// still reporting may get a response.
    fn fails_without_quorum(&self, now: Mono, target: usize) -> bool {
        let mut failing = 0;
        for voter in self.members.iter().filter(|voter| !is_silent(voter, now)) {
            match self.sees(voter, target) {
                TargetState::Unseen => {}
                TargetState::Failing => failing += 1,
                TargetState::Ok | TargetState::Slow | TargetState::UserPath => return false,
            }
        }
        let confirms = |voter: &Voter<'a>| !is_silent(voter, now) && self.sees(voter, target) == TargetState::Failing;
        let is_confirmed = self.has_second_source || self.inside.iter().any(confirms);
        let needed = if is_confirmed { 1 } else { NEAR_MIN };
        let foreign = &self.members[..self.foreign];
        let eligible = foreign.iter().filter(|voter| voter.targets.is_some()).count();
        // A server that hears less than half of the probers may be on the small side of a partition.
        if failing < needed || eligible * 2 < foreign.len() {
            return false;
        }
        let mut if_all_failed = VoteTally::default();
        if_all_failed.add(foreign, &|_: &Voter<'a>| TargetState::Failing);
        !if_all_failed.outcome(&Quorum::RULE).is_down()
    }

    /// The voter's view of the edge as a whole, which is that of its best address.
    fn view_of(&self, voter: &Voter<'_>) -> VoteKind {
        let any_is = |state: TargetState| self.targets.clone().any(|target| self.sees(voter, target) == state);
        if any_is(TargetState::Ok) {
            VoteKind::Up
        } else if any_is(TargetState::Slow) || any_is(TargetState::UserPath) {
            VoteKind::Slow
        } else if any_is(TargetState::Unseen) {
            VoteKind::Unseen
        } else {
            VoteKind::Down
        }
    }

    fn verdict(&self, all_targets: &[EndpointHealth]) -> EdgeVerdict {
        let targets = &all_targets[self.targets.clone()];
        let health = combined(targets);
        let agrees = |voter: &&Voter<'a>| match health {
            Health::Healthy => matches!(self.view_of(voter), VoteKind::Up | VoteKind::Slow),
            Health::Degraded => self.view_of(voter) == VoteKind::Slow,
            Health::Down => self.view_of(voter) == VoteKind::Down,
            Health::Unknown => false,
        };
        let mut votes: Vec<Vote> = Vec::new();
        if health != Health::Healthy {
            for voter in &self.members {
                // Without a quorum, an isolated prober's vote has counted towards a Down.
                let counted = Voter { isolated: voter.isolated && health != Health::Down, ..*voter };
                votes.push(counted.vote(self.view_of(voter)));
            }
            votes.sort_by_key(|vote| vote.vantage);
        }
        let eligible = self.members.iter().filter(|voter| voter.targets.is_some()).count();
        let agreeing = self.members.iter().filter(agrees).count();
        EdgeVerdict {
            edge: self.edge,
            health,
            since: since(targets),
            eligible: u16::try_from(eligible).unwrap_or(u16::MAX),
            agreeing: u16::try_from(agreeing).unwrap_or(u16::MAX),
            votes,
        }
    }
}

/// Whether the backends in the edge's region have failed, or every prober in its provider has stopped reporting.
fn has_outage_nearby(
    inputs: &Inputs<'_>,
    voters: &[Voter<'_>],
    regions: &[(Health, Mono)],
    paths: &[PathFailure],
    edge: &Edge,
) -> bool {
    let Some(region) = edge.region else { return false };
    let provider = inputs.fleet.provider_of(region);
    let neighbours = || voters.iter().filter(|voter| voter.provider == provider);
    // A prober that has never reported is no sign of a new outage.
    let has_fallen_silent =
        neighbours().any(|voter| voter.arrived.is_some()) && neighbours().all(|voter| is_silent(voter, inputs.now));
    let is_unreachable = paths.iter().any(|path| path.to == region && path.healthy_since.is_none());
    let (region_health, _) = regions[region.at()];
    has_fallen_silent || is_unreachable || region_health == Health::Down
}
