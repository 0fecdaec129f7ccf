//! Detects path failures: regions that the probers near a client group, or in one provider, cannot reach while enough
//! probers elsewhere see them healthy.
//!
//! A path failure starts immediately and ends slowly. It affects only that side and is never a global verdict
//! (docs/concepts/detection.md).
//!
//! If every region appears unreachable from a group, nothing moves, because its probers are more likely at fault.
//!
//! With more than nine probers, a path failure needs two of the region's seven near the client group. Otherwise load
//! reports move that traffic in steps.

use crate::inputs::Inputs;
use crate::short_faults::is_harmless;
use crate::transition::STABLE_FACTOR;
use crate::voters::assignment::{probers_in, probers_near};
use crate::voters::eligibility::Voter;
use crate::voters::{NEAR_MIN, two_thirds};
use crate::votes::Votes;
use crate::votes::panel::RegionVoters;
use crate::votes::views::RegionViews;
use crate::votes::visibility::FleetVisibility;
use tidegate_domain::{
    EndpointHealth, Fleet, GroupIx, Health, Millis, Mono, PassiveFailure, PathFailure, PathFrom, PlannerState,
    ProviderIx, RegionIx, SuspectedPath, VantageIx, VoteKind,
};

/// The sides from which regions are probed, with their probers.
fn sides(fleet: &Fleet) -> Vec<(PathFrom, Vec<VantageIx>)> {
    let groups = (0..fleet.groups.len()).map(GroupIx::from).map(|g| (PathFrom::Group(g), probers_near(fleet, g)));
    let hosted_by = |p: ProviderIx| probers_in(fleet, |r| fleet.provider_of(r) == p);
    let providers = (0..fleet.providers.len()).map(ProviderIx::from).map(|p| (PathFrom::Provider(p), hosted_by(p)));
    groups.chain(providers).filter(|(_, near)| near.len() >= usize::from(NEAR_MIN)).collect()
}

/// The result of [`evaluate`].
pub(crate) struct PathFailures {
    pub(crate) confirmed: Vec<PathFailure>,
    pub(crate) suspected: Vec<SuspectedPath>,
}

/// Returns the current path failures. `regions` are the current verdicts.
pub(crate) fn evaluate(
    inputs: &Inputs<'_>,
    votes: &Votes<'_>,
    views: &RegionViews,
    regions: &[(Health, Mono)],
) -> PathFailures {
    let Inputs { fleet, before, now, .. } = *inputs;
    let Votes { panels, visibility, .. } = votes;
    let is_candidate =
        |r: &usize| views.suspect[*r] || before.paths.iter().any(|p| p.to.at() == *r && p.service.is_none());
    let regions: Vec<(usize, bool)> =
        (0..panels.len()).filter(is_candidate).map(|r| (r, regions[r].0 == Health::Down)).collect();
    let mut confirmed = Vec::new();
    let mut suspected = Vec::new();
    if regions.is_empty() {
        return PathFailures { confirmed, suspected };
    }
    for (from, near) in sides(fleet) {
        for (r, is_down) in &regions {
            let to = RegionIx::from(*r);
            let previous = PathFailure::find(&before.paths, from, to, None).copied();
            let suspicion = before.suspected_paths.binary_search_by_key(&(from, to), |p| (p.from, p.to)).ok();
            let since = suspicion.map_or(now, |at| before.suspected_paths[at].since);
            let count = PathVotes::of(&panels[*r], views, *r, &near, FleetVisibility::noticed_by(inputs, to, since));
            let Some(path) = count.step(previous, from, to, *is_down, now) else { continue };
            if previous.is_none() {
                if visibility.is_low(fleet.provider_of(to)) {
                    continue;
                }
                // Probers notice a recovering region one after another, so a path can only fail to a region that was
                // healthy for all. While the path is suspected, the region's verdict may be Unknown.
                let earliest = if suspicion.is_some() { Some(since) } else { earliest_failure(fleet, before, to) };
                let Some(earliest) = earliest else { continue };
                if earliest > now {
                    inputs.wake_at(earliest);
                    continue;
                }
                // Probers elsewhere may have gone silent, leaving old healthy reports. Their next reports trigger a
                // cycle.
                if !count.is_confirmed() {
                    suspected.push(SuspectedPath { from, to, since });
                    continue;
                }
            }
            confirmed.extend(unless_recovered(inputs, path));
        }
    }
    PathFailures { confirmed, suspected }
}

/// Returns the failure, unless its side has seen it healthy for long enough.
pub(crate) fn unless_recovered(inputs: &Inputs<'_>, path: PathFailure) -> Option<PathFailure> {
    let Inputs { fleet, before, now, .. } = *inputs;
    let find = |paths| PathFailure::find(paths, path.from, path.to, path.service);
    let relapse = || find(&before.ended_paths).map(|old| old.recoveries.saturating_add(1));
    let recoveries = find(&before.paths).map(|old| old.recoveries).or_else(relapse).unwrap_or(0);
    let path = PathFailure { recoveries: recoveries.min(EndpointHealth::RECOVERIES_MAX), ..path };
    let Some(since) = path.healthy_since else { return Some(path) };
    // After the usual delay, the hold-down is waived if a class needs the region.
    let delays = [fleet.rules.up_after, path.recovery_delay(fleet.rules.up_after)];
    let due = delays.into_iter().map(|delay| since + delay).find(|due| *due > now)?;
    inputs.wake_at(due);
    Some(path)
}

/// The failures that recovered recently and are not among the `current` ones. Each is remembered for one stable period
/// per recovery.
pub(crate) fn ended(inputs: &Inputs<'_>, current: &[PathFailure]) -> Vec<PathFailure> {
    let Inputs { fleet, before, now, .. } = *inputs;
    let period =
        |p: &PathFailure| Millis(fleet.rules.up_after.0.saturating_mul(STABLE_FACTOR * (u64::from(p.recoveries) + 1)));
    let earlier = before.ended_paths.iter().copied().filter(|p| now < p.since + period(p));
    let new = before.paths.iter().filter(|p| p.healthy_since.is_some()).filter_map(|p| remembered(inputs, p));
    let mut ended: Vec<PathFailure> =
        earlier.chain(new).filter(|p| PathFailure::find(current, p.from, p.to, p.service).is_none()).collect();
    ended.sort_unstable();
    ended
}

/// The entry for a failure that ends now. The next failure of the path has one more recovery than the entry, so that of
/// a harmless one has one fewer.
fn remembered(inputs: &Inputs<'_>, path: &PathFailure) -> Option<PathFailure> {
    let was_harmless = |service| is_harmless(inputs, service, path.to, path.since);
    let is_excused = match path.service {
        Some(service) => was_harmless(service),
        None => {
            let mut faults = inputs.before.short_faults.iter().filter(|fault| fault.region == path.to).peekable();
            faults.peek().is_some() && faults.all(|fault| was_harmless(fault.service))
        }
    };
    let recoveries = path.recoveries.checked_sub(u8::from(is_excused))?;
    Some(PathFailure { since: inputs.now, recoveries, ..*path })
}

/// The earliest time at which a path to the region may fail: normally once the region has been healthy for
/// `SafetyRules::up_after`, and `None` if it was not healthy.
///
/// There is no delay if only passive checks made it Degraded, since nothing changed for the probers. There is also none
/// if it is Unknown without a preceding outage, which happens when so many probers are near these clients that no
/// quorum remains.
fn earliest_failure(fleet: &Fleet, before: &PlannerState, region: RegionIx) -> Option<Mono> {
    let (health, since) = before.regions.get(region.at()).copied()?;
    let degraded_by_edges = |b: &&PassiveFailure| b.region == region && b.health == Health::Degraded;
    if health == Health::Degraded && before.passive_failures.iter().filter(degraded_by_edges).any(|b| b.since >= since)
    {
        return Some(since);
    }
    match health {
        Health::Healthy | Health::Degraded => Some(since + fleet.rules.up_after),
        Health::Unknown if !before.returning.contains(&region) => Some(since),
        Health::Unknown | Health::Down => None,
    }
}

/// The votes of both sides on one region.
#[derive(Debug, Default)]
struct PathVotes {
    /// Probers on that side, eligible or not.
    near_all: u16,
    /// The eligible ones among them.
    near: u16,
    failing: u16,
    near_healthy: u16,
    /// Probers elsewhere, eligible or not.
    far_all: u16,
    /// The eligible ones among them.
    far: u16,
    far_healthy: u16,
    far_healthy_providers: u16,
    /// Probers elsewhere that have reported since the suspicion began.
    fresh: u16,
    fresh_healthy: u16,
    fresh_healthy_providers: u16,
}

impl PathVotes {
    /// Reports that arrived at or after `from` count as confirmation.
    fn of(panel: &RegionVoters<'_>, views: &RegionViews, region: usize, near: &[VantageIx], from: Mono) -> Self {
        let mut votes = Self::default();
        let mut last: Option<ProviderIx> = None;
        let mut last_fresh: Option<ProviderIx> = None;
        for (at, member) in panel.counted(false).iter().enumerate() {
            let vote = Voter::vote(member, views.vote(region, at)).kind;
            let eligible = member.targets.is_some();
            let healthy = eligible && (vote == VoteKind::Up || vote.is_gray());
            if near.binary_search(&member.vantage).is_ok() {
                votes.near_all += 1;
                votes.near += u16::from(eligible);
                votes.failing += u16::from(eligible && vote == VoteKind::Down);
                votes.near_healthy += u16::from(healthy);
            } else {
                votes.far_all += 1;
                votes.far += u16::from(eligible);
                votes.far_healthy += u16::from(healthy);
                // Members are sorted by provider.
                if healthy && last != Some(member.provider) {
                    last = Some(member.provider);
                    votes.far_healthy_providers += 1;
                }
                if eligible && member.arrived >= Some(from) {
                    votes.fresh += 1;
                    votes.fresh_healthy += u16::from(healthy);
                    if healthy && last_fresh != Some(member.provider) {
                        last_fresh = Some(member.provider);
                        votes.fresh_healthy_providers += 1;
                    }
                }
            }
        }
        votes
    }

    /// Whether the reports from elsewhere since the suspicion began form a healthy quorum on their own.
    fn is_confirmed(&self) -> bool {
        let enough = self.fresh > 0 && self.fresh * 2 >= self.far_all;
        enough && two_thirds(self.fresh_healthy, self.fresh) && self.fresh_healthy_providers >= 2
    }

    /// INVARIANT: a path fails only if half of that side is eligible, at least two probers and two thirds of the side
    /// see the failure, a quorum elsewhere sees the region healthy, and the region is not Down (test
    /// `path_failure_requires_all_conditions`).
    fn step(
        &self,
        previous: Option<PathFailure>,
        from: PathFrom,
        to: RegionIx,
        is_down: bool,
        now: Mono,
    ) -> Option<PathFailure> {
        let enough_eligible = self.near > 0 && self.near * 2 >= self.near_all;
        let failing = enough_eligible && self.failing >= NEAR_MIN && two_thirds(self.failing, self.near);
        let elsewhere =
            self.far * 2 >= self.far_all && two_thirds(self.far_healthy, self.far) && self.far_healthy_providers >= 2;
        let (since, healthy_since) = match previous {
            None if failing && elsewhere && !is_down => (now, None),
            None => return None,
            Some(previous) if enough_eligible && two_thirds(self.near_healthy, self.near) => {
                (previous.since, Some(previous.healthy_since.unwrap_or(now)))
            }
            // Still failing, or no quorum: the failure continues.
            Some(previous) => (previous.since, None),
        };
        let Self { near, failing, far_healthy: healthy, far: elsewhere, .. } = *self;
        Some(PathFailure {
            from,
            to,
            service: None,
            since,
            healthy_since,
            recoveries: 0,
            failing,
            near,
            healthy,
            elsewhere,
        })
    }
}
