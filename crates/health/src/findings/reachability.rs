//! Finds the services that a client group cannot reach in a region, where the probers give no verdict.
//!
//! Moving one group's traffic is reversible, so it needs less evidence than a verdict. This is how fleets with probers in
//! fewer than three providers fail over. A finding changes no verdict, and so promotes no database and removes no pod.
//! In a cell, the cell's own probers are enough, even if they cannot vote.
//!
//! A finding needs nearby probers to see 60% of the service's endpoints in the region fail. How many depends on the
//! group's requests:
//!
//! | The group's latest requests there | Probers needed |
//! |---|---|
//! | Fail or hang | One |
//! | None, but the health query, another group's requests or the group's requests to other services there show a failure | One |
//! | None, because the plan sends under a tenth of them there | One, and only where no quorum is possible |
//! | None | Two, one of which may be anywhere, and only where no quorum is possible |
//! | Mostly succeed, but a clear share fails | All that have a result, and at least two |
//! | Succeed | Nothing moves |
//!
//! A finding ends when the probers have reached the endpoints for `upAfter`.
//!
//! The tenth applies to all suspected regions together, for each of the service's classes. A clear share is 2% of a
//! load report's requests. A finding that covers a whole region pages after 10 s.

use super::paths::unless_recovered;
use crate::inputs::Inputs;
use crate::voters::assignment::probers_near;
use crate::voters::eligibility::Voter;
use crate::voters::own_probers::{OwnProber, Site};
use crate::voters::{NEAR_MIN, two_thirds};
use crate::votes::Votes;
use crate::votes::panel::{RegionVoters, extend_sample};
use crate::votes::tally::VoteOutcome;
use crate::votes::views::RegionView;
use std::collections::BTreeMap;
use tidegate_domain::{
    Bps, EndpointHealth, GroupIx, Health, PathFailure, PathFrom, RegionIx, Serving, SiteSignal, TargetState, VantageIx,
    VoteKind,
};

/// A site with less of each class than this many basis points may go without requests for many seconds.
const SMALL_SHARE: u64 = 1_000;

/// Each prober's view, by site.
type SuspectSites = BTreeMap<Site, Vec<RegionView>>;

/// Returns the findings, except where one of the `region_paths` covers the whole region.
pub(crate) fn evaluate(
    inputs: &Inputs<'_>,
    votes: &Votes<'_>,
    own: &[OwnProber<'_>],
    verdicts: &[EndpointHealth],
    region_paths: &[PathFailure],
) -> Vec<PathFailure> {
    let Inputs { fleet, view, before, now, .. } = *inputs;
    let Votes { panels, visibility, .. } = votes;
    let sites = suspect_sites(inputs, votes, own, verdicts);
    let mut found = Vec::new();
    if sites.is_empty() {
        return found;
    }
    for group in (0..fleet.groups.len()).map(GroupIx::from) {
        let from = PathFrom::Group(group);
        let near = probers_near(fleet, group);
        let by_region = RegionSignals::of(&view.signals, group, fleet.regions.len());
        for (&(to, service), views) in &sites {
            if PathFailure::find(region_paths, from, to, None).is_some() {
                continue;
            }
            let witnesses = Witnesses::of(&panels[to.at()], own, views, &near, (to, service));
            let previous = PathFailure::find(&before.paths, from, to, Some(service));
            let evidence = match by_region.evidence(&view.signals, group, (to, service)) {
                Evidence::None if has_small_share(inputs, group, (to, service), &sites) => Evidence::TooFewRequests,
                evidence => evidence,
            };
            let (since, healthy_since) = match previous {
                None if witnesses.start_a_finding(evidence, visibility.is_low(fleet.provider_of(to))) => (now, None),
                None => continue,
                Some(old) if witnesses.see_recovery() => (old.since, Some(old.healthy_since.unwrap_or(now))),
                Some(old) => (old.since, None),
            };
            let Tally { failing, probed } = witnesses.strongest();
            let path = PathFailure {
                from,
                to,
                service: Some(service),
                since,
                healthy_since,
                recoveries: 0,
                failing,
                near: probed,
                healthy: 0,
                elsewhere: 0,
            };
            found.extend(unless_recovered(inputs, path));
        }
    }
    found
}

/// Whether the site has weight for the group, and all `suspects` together get less than [`SMALL_SHARE`] of each class
/// that uses it.
fn has_small_share(inputs: &Inputs<'_>, group: GroupIx, site: Site, suspects: &SuspectSites) -> bool {
    let (region, service) = site;
    let Some(plan) = &inputs.before.plan else { return false };
    let share_at_stake = |class| {
        let split = plan.split(class, group)?;
        let Serving::Routed { shed } = split.serving else { return None };
        let admitted = u64::from(Bps::FULL.get() - shed.get());
        if admitted == 0 || split.share(region) == Bps::ZERO {
            return None;
        }
        let suspected = split.weights.iter().filter(|weight| suspects.contains_key(&(weight.region, service)));
        Some(suspected.map(|weight| weight.share.of(admitted)).sum::<u64>())
    };
    let classes = inputs.fleet.services[service.at()].classes.iter().copied();
    classes.filter_map(share_at_stake).max().is_some_and(|largest| largest < SMALL_SHARE)
}

/// Each prober's view of the sites that are not Down, and that a prober sees failing or that already have a finding.
/// The views of the region's voters come first, then those of `own`.
fn suspect_sites(
    inputs: &Inputs<'_>,
    votes: &Votes<'_>,
    own: &[OwnProber<'_>],
    verdicts: &[EndpointHealth],
) -> SuspectSites {
    let Inputs { fleet, view, before, .. } = *inputs;
    let counts = &votes.endpoints;
    // Endpoints that are Down or drained are already out of the routes, so only the others count.
    let is_alive = |i: usize| !counts[i].idle && verdicts[i].health != Health::Down && !view.is_withdrawn(i.into());
    let own_by_region: Vec<Vec<Voter<'_>>> =
        (0..fleet.regions.len()).map(|r| own_voters(inputs, own, r.into())).collect();

    let mut suspects: Vec<Site> = before.paths.iter().filter_map(|p| Some((p.to, p.service?))).collect();
    for (i, endpoint) in fleet.endpoints.iter().enumerate() {
        let is_doubted =
            !counts[i].all_healthy || (counts[i].outside_region != VoteOutcome::Healthy && !inputs.swept[i]);
        let fails = |voter: &Voter<'_>| voter.sees(i.into()) == TargetState::Failing;
        if (is_doubted && is_alive(i)) || own_by_region[inputs.region_of(i).at()].iter().any(fails) {
            suspects.push((endpoint.region, endpoint.service));
        }
    }
    suspects.sort_unstable();
    suspects.dedup();

    let mut sites = SuspectSites::new();
    for (region, service) in suspects {
        for i in inputs.endpoints_at(service, region).filter(|i| is_alive(*i)) {
            let members = votes.panels[region.at()].members.iter().chain(&own_by_region[region.at()]);
            let unseen = || members.clone().map(|_| RegionView::default()).collect();
            let views = sites.entry((region, service)).or_insert_with(unseen);
            for (member, view) in members.zip(views) {
                // The sample speaks for an endpoint that the sweep has not reached. A finding could not end otherwise.
                let is_presumed_up =
                    inputs.swept[i] && member.reaches_sample && member.sees(i.into()) == TargetState::Unseen;
                view.add(if is_presumed_up { TargetState::Ok } else { counts[i].seen_by(member, i.into()) });
            }
        }
    }
    sites
}

/// The cell's own probers, as they see `region`.
fn own_voters<'a>(inputs: &'a Inputs<'_>, own: &[OwnProber<'a>], region: RegionIx) -> Vec<Voter<'a>> {
    let mut voters: Vec<Voter<'a>> = own.iter().map(|prober| prober.voter).collect();
    for voter in &mut voters {
        extend_sample(inputs, region, voter);
    }
    voters
}

/// What sources other than the probers say about a site.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Evidence {
    Confirms,
    /// Most requests succeed, but a clear share fails.
    PartlyConfirms,
    Contradicts,
    /// Nothing, and little traffic is at stake: requests would be slow to confirm a failure, and a mistake costs little.
    TooFewRequests,
    None,
}

/// The results of a group's edges in each region.
struct RegionSignals(Vec<RegionSignal>);

#[derive(Debug, Clone, Copy, Default)]
struct RegionSignal {
    /// The edges fail to reach some service there.
    fails: bool,
    /// They reach some service there.
    reaches: bool,
}

impl RegionSignals {
    fn of(signals: &[SiteSignal], group: GroupIx, regions: usize) -> Self {
        let mut by_region = vec![RegionSignal::default(); regions];
        for signal in signals.iter().filter(|s| s.group == Some(group) && s.region.at() < regions) {
            let region = &mut by_region[signal.region.at()];
            region.fails |= signal.failing;
            region.reaches |= !signal.failing;
        }
        Self(by_region)
    }

    /// The group's own requests to the site count first. Without any, it follows the health query, other groups' requests,
    /// or its requests to the other services that probers see failing there.
    fn evidence(&self, signals: &[SiteSignal], group: GroupIx, site: Site) -> Evidence {
        let first = signals.partition_point(|s| (s.region, s.service) < site);
        let mut here = signals[first..].iter().take_while(|s| (s.region, s.service) == site);
        let region = self.0[site.0.at()];
        match here.clone().find(|s| s.group == Some(group)) {
            Some(own) if own.failing => Evidence::Confirms,
            Some(own) if own.partly_failing => Evidence::PartlyConfirms,
            Some(_) => Evidence::Contradicts,
            None if here.any(|s| s.failing) || (region.fails && !region.reaches) => Evidence::Confirms,
            None => Evidence::None,
        }
    }
}

/// The probers that have a result for a site, and how many of them see it failing.
#[derive(Debug, Clone, Copy, Default)]
struct Tally {
    probed: u16,
    failing: u16,
}

impl Tally {
    fn of<'a>(votes: impl Iterator<Item = (&'a Voter<'a>, &'a RegionView)>) -> Self {
        let seen = votes.map(|(_, view)| view.vote()).filter(|vote| *vote != VoteKind::Unseen);
        seen.fold(Self::default(), |sum, vote| Self {
            probed: sum.probed + 1,
            failing: sum.failing + u16::from(vote == VoteKind::Down),
        })
    }
    fn fails(self) -> bool {
        two_thirds(self.failing, self.probed)
    }
    fn responds(self) -> bool {
        two_thirds(self.probed - self.failing, self.probed)
    }
}

/// The probers that speak for one group about one site.
struct Witnesses {
    /// Those near the group and outside the region. Failing that, all outside the region, and then those inside it.
    near: Tally,
    /// Those outside the region's provider, if they are no quorum. The last reports of probers that died with the
    /// provider stay fresh for some seconds, and must not outvote them.
    foreign: Tally,
    /// The cell's own probers, if at least two have a result.
    own: Option<Tally>,
    /// All voters, wherever they are.
    everyone: Tally,
    has_quorum: bool,
}

impl Witnesses {
    fn of(
        panel: &RegionVoters<'_>,
        own: &[OwnProber<'_>],
        views: &[RegionView],
        near: &[VantageIx],
        site: Site,
    ) -> Self {
        let own = own.iter().zip(&views[panel.members.len()..]);
        let own = own.filter(|(p, view)| p.only_site != Some(site) || view.vote() != VoteKind::Down);
        let first = |count: usize| panel.members.iter().zip(views).take(count);
        let nearby = Tally::of(first(panel.outside).filter(|(member, _)| near.binary_search(&member.vantage).is_ok()));
        let outside = Tally::of(first(panel.outside));
        let everyone = Tally::of(first(panel.members.len()));
        let own = Tally::of(own.map(|(prober, view)| (&prober.voter, view)));
        let has_quorum = panel.has_quorum();
        Self {
            near: [nearby, outside, everyone].into_iter().find(|tally| tally.probed > 0).unwrap_or_default(),
            foreign: if has_quorum { Tally::default() } else { Tally::of(first(panel.foreign)) },
            own: (own.probed >= NEAR_MIN).then_some(own),
            everyone,
            has_quorum,
        }
    }

    /// INVARIANT: a finding needs a prober and a second source, two probers where no quorum is possible, or two of the
    /// cell's own. One prober alone moves only a small share. Successful requests from the group prevent it (tests
    /// `finding_needs_two_sources_and_no_successful_requests` and `one_prober_alone_moves_only_a_small_share`).
    fn start_a_finding(&self, evidence: Evidence, low_visibility: bool) -> bool {
        match evidence {
            Evidence::Contradicts => false,
            // With a quorum, the same probes lead to a verdict.
            Evidence::PartlyConfirms => !self.has_quorum && self.everyone.failing >= self.everyone.probed.max(NEAR_MIN),
            _ if self.own.is_some_and(Tally::fails) => true,
            Evidence::Confirms => self.near.fails() || self.foreign.fails(),
            _ if self.own.is_some_and(Tally::responds) || self.has_quorum => false,
            Evidence::TooFewRequests => self.near.fails(),
            Evidence::None => !low_visibility && self.near.fails() && self.everyone.failing >= NEAR_MIN,
        }
    }

    fn see_recovery(&self) -> bool {
        self.own.map_or(self.near.responds() && !self.foreign.fails(), Tally::responds)
    }

    /// The tally to report.
    fn strongest(&self) -> Tally {
        let failing = self.own.into_iter().chain([self.near, self.foreign]).find(|tally| tally.fails());
        failing.or(self.own).unwrap_or(self.near)
    }
}
