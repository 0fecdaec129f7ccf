//! Detects path failures: regions that the probers near a client group, or in one provider, cannot reach while enough
//! probers elsewhere see them healthy.
//!
//! A path failure starts immediately and ends slowly. It affects only that side and is never a global verdict
//! (docs/concepts/detection.md).
//!
//! If every region appears unreachable from a group, nothing moves, because its probers are more likely at fault.

use super::evidence::RegionViews;
use super::quorum::{RegionVoters, Voter, probers_in};
use super::transition::STABLE_FACTOR;
use super::visibility::FleetVisibility;
use tidegate_domain::{
    EndpointHealth, Fleet, GroupIx, Health, Millis, Mono, PassiveFailure, PathFailure, PathFrom, PlannerState,
    ProviderIx, RegionIx, SuspectedPath, VantageIx, VoteKind,
};

/// A single prober's report never moves traffic on its own.
pub(super) const NEAR_MIN: u16 = 2;

/// The probers near the clients of `group`, sorted by index: those in its area and jurisdiction or, if there are fewer
/// than two, all in its area.
#[must_use]
pub fn probers_near(fleet: &Fleet, group: GroupIx) -> Vec<VantageIx> {
    let clients = &fleet.groups[group.at()];
    let in_area = |r: RegionIx| fleet.regions[r.at()].area == clients.area;
    let nearest = probers_in(fleet, |r| in_area(r) && fleet.regions[r.at()].jurisdiction == clients.jurisdiction);
    if nearest.len() >= usize::from(NEAR_MIN) { nearest } else { probers_in(fleet, in_area) }
}

/// The sides from which regions are probed, with their probers.
fn sides(fleet: &Fleet) -> Vec<(PathFrom, Vec<VantageIx>)> {
    let groups = (0..fleet.groups.len()).map(GroupIx::from).map(|g| (PathFrom::Group(g), probers_near(fleet, g)));
    let hosted_by = |p: ProviderIx| probers_in(fleet, |r| fleet.provider_of(r) == p);
    let providers = (0..fleet.providers.len()).map(ProviderIx::from).map(|p| (PathFrom::Provider(p), hosted_by(p)));
    groups.chain(providers).filter(|(_, near)| near.len() >= usize::from(NEAR_MIN)).collect()
}

/// The result of [`evaluate`].
pub(super) struct PathFailures {
    pub(super) confirmed: Vec<PathFailure>,
    pub(super) suspected: Vec<SuspectedPath>,
    /// The next time at which they could change without new input.
    pub(super) wake: Option<Mono>,
}

/// Returns the current path failures. `regions` are the current verdicts.
pub(super) fn evaluate(
    fleet: &Fleet,
    panels: &[RegionVoters<'_>],
    views: &RegionViews,
    visibility: &FleetVisibility,
    before: &PlannerState,
    regions: &[(Health, Mono)],
    now: Mono,
) -> PathFailures {
    let is_candidate =
        |r: &usize| views.suspect[*r] || before.paths.iter().any(|p| p.to.at() == *r && p.service.is_none());
    let regions: Vec<(usize, bool)> =
        (0..panels.len()).filter(is_candidate).map(|r| (r, regions[r].0 == Health::Down)).collect();
    let mut confirmed = Vec::new();
    let mut suspected = Vec::new();
    let mut wake = None;
    if regions.is_empty() {
        return PathFailures { confirmed, suspected, wake };
    }
    for (from, near) in sides(fleet) {
        for (r, is_down) in &regions {
            let to = RegionIx::from(*r);
            let previous = PathFailure::find(&before.paths, from, to, None).copied();
            let suspicion = before.suspected_paths.binary_search_by_key(&(from, to), |p| (p.from, p.to)).ok();
            let since = suspicion.map_or(now, |at| before.suspected_paths[at].since);
            let count = PathVotes::of(&panels[*r], views, *r, &near, FleetVisibility::noticed_by(fleet, to, since));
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
                    wake = wake.into_iter().chain(Some(earliest)).min();
                    continue;
                }
                // Probers elsewhere may have gone silent, leaving old healthy reports. Their next reports trigger a
                // cycle.
                if !count.is_confirmed() {
                    suspected.push(SuspectedPath { from, to, since });
                    continue;
                }
            }
            confirmed.extend(unless_recovered(fleet, before, path, now, &mut wake));
        }
    }
    PathFailures { confirmed, suspected, wake }
}

/// Returns the failure, unless its side has seen it healthy for long enough. Lowers `wake` to when that will be.
pub(super) fn unless_recovered(
    fleet: &Fleet,
    before: &PlannerState,
    path: PathFailure,
    now: Mono,
    wake: &mut Option<Mono>,
) -> Option<PathFailure> {
    let find = |paths| PathFailure::find(paths, path.from, path.to, path.service);
    let relapse = || find(&before.ended_paths).map(|old| old.recoveries.saturating_add(1));
    let recoveries = find(&before.paths).map(|old| old.recoveries).or_else(relapse).unwrap_or(0);
    let path = PathFailure { recoveries: recoveries.min(EndpointHealth::RECOVERIES_MAX), ..path };
    let Some(since) = path.healthy_since else { return Some(path) };
    // After the usual delay, the hold-down is waived if a class needs the region.
    let delays = [fleet.rules.up_after, path.recovery_delay(fleet.rules.up_after)];
    let due = delays.into_iter().map(|delay| since + delay).find(|due| *due > now)?;
    *wake = wake.iter().copied().chain([due]).min();
    Some(path)
}

/// The failures that recovered recently and are not among the `current` ones. Each is remembered for one stable period
/// per recovery.
pub(super) fn ended(fleet: &Fleet, before: &PlannerState, current: &[PathFailure], now: Mono) -> Vec<PathFailure> {
    let period =
        |p: &PathFailure| Millis(fleet.rules.up_after.0.saturating_mul(STABLE_FACTOR * (u64::from(p.recoveries) + 1)));
    let earlier = before.ended_paths.iter().copied().filter(|p| now < p.since + period(p));
    let new = before.paths.iter().filter(|p| p.healthy_since.is_some()).map(|p| PathFailure { since: now, ..*p });
    let mut ended: Vec<PathFailure> =
        earlier.chain(new).filter(|p| PathFailure::find(current, p.from, p.to, p.service).is_none()).collect();
    ended.sort_unstable();
    ended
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

pub(super) fn two_thirds(count: u16, total: u16) -> bool {
    count > 0 && u32::from(count) * 3 >= u32::from(total) * 2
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
