//! Checks that most of a large fleet is reporting. In a large fleet only a few vantages probe each region, and most of
//! them may be on the smaller side of a network partition. Their votes therefore count only while at least half of the
//! fleet is reporting, and has reported since the failure votes began.
//!
//! This is about liveness only: a reporting vantage need not probe the subject.
//!
//! A cell of any size also waits after a partition, because the probers that it hears again still report it failing.

use super::panel::EndpointVotes;
use super::tally::VoteOutcome;
use crate::inputs::Inputs;
use crate::voters::assignment::PROBE_FROM_ALL;
use crate::voters::eligibility::Voter;
use std::cmp::Reverse;
use tidegate_domain::{Fleet, Health, LowVisibility, Millis, Mono, ProviderIx, RegionIx};

/// Vantages report every second. If half of them have missed two reports, findings do not represent the fleet.
const SILENCE_MAX: Millis = Millis(2_000);

/// How recently half of the configured vantages outside each location sent an eligible report.
#[derive(Debug, Default)]
pub(crate) struct FleetVisibility {
    /// `None` if every vantage probes everything, or all targets are healthy. The quorum rule is then sufficient.
    reported: Option<MajorityReportTimes>,
    /// Providers for which too few outside vantages reported recently.
    pub(crate) low_visibility: Vec<LowVisibility>,
    is_large: bool,
}

/// By location: the latest time by which half of the outside vantages have reported. `None` if fewer than half are
/// reporting.
#[derive(Debug)]
struct MajorityReportTimes {
    regions: Vec<Option<Mono>>,
    providers: Vec<Option<Mono>>,
}

/// The result of [`FleetVisibility::reported_since`].
#[derive(Debug, Clone, Copy)]
pub(crate) struct MajorityReported {
    pub(crate) outside_region: bool,
    pub(crate) outside_provider: bool,
}

impl FleetVisibility {
    pub(crate) fn of(inputs: &Inputs<'_>, voters: &[Voter<'_>], counts: &[EndpointVotes]) -> Self {
        let Inputs { fleet, before, now, .. } = *inputs;
        let is_large = fleet.vantages.len() > PROBE_FROM_ALL;
        let is_cell = fleet.own_cell().is_some();
        if !is_large && !is_cell {
            return Self::default();
        }
        let any_suspect = !counts.iter().all(|c| c.all_healthy);
        let reported = (any_suspect || is_cell).then(|| MajorityReportTimes::of(fleet, voters));
        let low_visibility = (0..fleet.providers.len()).map(ProviderIx::from).filter_map(|provider| {
            let was = before.low_visibility.iter().find(|u| u.provider == provider);
            let quiet = |s: &MajorityReportTimes| s.providers[provider.at()].is_none_or(|at| at + SILENCE_MAX < now);
            let outside = || voters.iter().filter(|m| m.provider != provider);
            // A small fleet has as few as two voters per provider, so the cell's own may be half of them.
            let silent = outside().filter(|m| m.age.is_none_or(|age| age > SILENCE_MAX)).count();
            let is_quiet = if is_large {
                reported.as_ref().is_some_and(quiet)
            } else {
                silent > 0 && silent * 2 >= outside().count()
            };
            let until = match was.map(|u| u.until) {
                _ if is_quiet => None,
                // Vantages that were cut off keep reporting their old observations for this long.
                Some(None) => Some(now + fleet.rules.up_after),
                Some(Some(until)) if until > now => Some(until),
                _ => return None,
            };
            Some(LowVisibility { provider, until })
        });
        let low_visibility = low_visibility.collect();
        let reported = if is_large && any_suspect { reported } else { None };
        Self { reported, low_visibility, is_large }
    }

    /// Whether too few vantages outside the provider are, or recently were, reporting. Votes on it may date from that
    /// period. In a small fleet, only the time after the others are heard again counts.
    pub(crate) fn is_low(&self, provider: ProviderIx) -> bool {
        self.low_visibility.iter().any(|u| u.provider == provider && (self.is_large || u.until.is_some()))
    }

    /// In a cell, lets no quorum make anything newly Down while its votes may date from a partition.
    pub(crate) fn hold_after_partition(&self, inputs: &Inputs<'_>, counts: &mut [EndpointVotes]) {
        let Inputs { fleet, before, .. } = *inputs;
        if fleet.own_cell().is_none() {
            return;
        }
        let Some(ends) = self.low_visibility.iter().filter_map(|u| u.until).min() else { return };
        inputs.wake_at(ends);
        for (i, (e, count)) in fleet.endpoints.iter().zip(counts).enumerate() {
            let was_down = before.endpoints.get(i).is_some_and(|was| was.health == Health::Down);
            if !was_down && self.is_low(fleet.provider_of(e.region)) {
                let outcomes = [&mut count.outside_region, &mut count.outside_provider];
                for outcome in outcomes {
                    if outcome.is_down() {
                        *outcome = VoteOutcome::Unconfirmed;
                    }
                }
            }
        }
    }

    /// INVARIANT: in a large fleet, a quorum makes nothing newly Down or Degraded while fewer than half of all outside
    /// vantages are reporting (test `minority_side_of_a_partition_marks_nothing_unhealthy`).
    pub(crate) fn gate(&self, fleet: &Fleet, counts: &mut [EndpointVotes]) {
        let Some(reported) = &self.reported else { return };
        for (e, count) in fleet.endpoints.iter().zip(counts).filter(|(_, c)| !c.all_healthy) {
            if reported.regions[e.region.at()].is_none() {
                count.outside_region = downgrade(count.outside_region);
            }
            if reported.providers[fleet.provider_of(e.region).at()].is_none() {
                count.outside_provider = downgrade(count.outside_provider);
            }
        }
    }

    /// The time from which a report on the region can confirm a suspicion that began at `since`. On the smaller side of
    /// a partition, probers notice the lost targets one after another, and all have noticed after one probe period.
    /// With up to nine vantages, the smaller side never has enough votes.
    ///
    /// INVARIANT: in a large fleet, no path failure starts on reports from probers that may not have noticed yet (test
    /// `minority_side_of_a_partition_finds_no_path_failure`).
    pub(crate) fn noticed_by(inputs: &Inputs<'_>, region: RegionIx, since: Mono) -> Mono {
        let fleet = inputs.fleet;
        if fleet.vantages.len() <= PROBE_FROM_ALL {
            return since;
        }
        let sampled = inputs.sampled_in(region).iter().map(|index| &fleet.endpoints[*index]);
        let checks = sampled.map(|e| &fleet.services[e.service.at()].check);
        since + Millis(checks.map(|c| c.interval.0 + c.timeout.0).max().unwrap_or(0))
    }

    /// Whether half of the vantages outside the region, and half of those outside its provider, have reported at or
    /// after `since`. Both are false shortly after a period of low visibility.
    pub(crate) fn reported_since(&self, fleet: &Fleet, region: RegionIx, since: Mono) -> MajorityReported {
        let Some(reported) = &self.reported else {
            return MajorityReported { outside_region: true, outside_provider: true };
        };
        let provider = fleet.provider_of(region);
        if self.is_low(provider) {
            return MajorityReported { outside_region: false, outside_provider: false };
        }
        MajorityReported {
            outside_region: reported.regions[region.at()] >= Some(since),
            outside_provider: reported.providers[provider.at()] >= Some(since),
        }
    }
}

impl MajorityReportTimes {
    fn of(fleet: &Fleet, voters: &[Voter<'_>]) -> Self {
        let mut reporting: Vec<&Voter<'_>> = voters.iter().filter(|m| m.targets.is_some()).collect();
        reporting.sort_by_key(|m| Reverse(m.arrived));
        let half = |outside: &dyn Fn(&Voter<'_>) -> bool| -> Option<Mono> {
            let needed = voters.iter().filter(|m| outside(m)).count().div_ceil(2);
            // Reports are sorted newest first, so the one that completes the half gives the time.
            let position = needed.checked_sub(1)?;
            reporting.iter().filter(|m| outside(m)).nth(position)?.arrived
        };
        Self {
            regions: (0..fleet.regions.len()).map(|r| half(&|m| m.region != RegionIx::from(r))).collect(),
            providers: (0..fleet.providers.len()).map(|p| half(&|m| m.provider != ProviderIx::from(p))).collect(),
        }
    }
}

/// Downgrades a quorum's finding while most of the fleet is silent, so that it marks nothing as unhealthy. A slow
/// response still proves liveness.
fn downgrade(finding: VoteOutcome) -> VoteOutcome {
    match finding {
        VoteOutcome::Down { .. } => VoteOutcome::Unconfirmed,
        VoteOutcome::Slow => VoteOutcome::Healthy,
        VoteOutcome::NoQuorum | VoteOutcome::Unconfirmed | VoteOutcome::Healthy => finding,
    }
}
