//! What the proxies' requests say about each endpoint, and how that combines with the votes.

use super::stats::{EndpointStats, RegionStats};
use crate::votes::tally::VoteOutcome;
use tidegate_domain::{Endpoint, Fleet, Health, Outlier, PassiveFailure, RegionIx, ServiceIx};

/// The passive health check signal for one endpoint, or for its service and region.
#[derive(Debug, Clone, Copy)]
pub(crate) struct PassiveSignal {
    /// The status of its passive failure: Healthy if one has ended, `None` if none is stored.
    pub(crate) status: Option<Health>,
    /// The failure concerns only this endpoint, not its region.
    pub(crate) is_outlier: bool,
    /// Requests are getting through, so it is at worst degraded.
    through: bool,
    /// The edges do not contradict a Down.
    pub(crate) admits_down: bool,
    /// Some recent request to the region failed.
    pub(crate) has_errors: bool,
}

impl PassiveSignal {
    const NONE: Self = Self { status: None, is_outlier: false, through: false, admits_down: true, has_errors: false };
    /// Lowers Down to Degraded, for when it would be part of a mass failure, so that traffic leaves in steps. Returns
    /// `None` if nothing changes.
    pub(crate) fn softened(self) -> Option<Self> {
        (self.status == Some(Health::Down)).then_some(Self { status: Some(Health::Degraded), through: true, ..self })
    }
}

/// The signal for each endpoint, by index.
pub(crate) fn by_endpoint(
    fleet: &Fleet,
    failures: &[PassiveFailure],
    outliers: &[Outlier],
    sums: &RegionStats,
    endpoint_stats: &EndpointStats,
) -> Vec<PassiveSignal> {
    if failures.is_empty() && outliers.is_empty() && sums.is_empty() && endpoint_stats.is_empty() {
        return vec![PassiveSignal::NONE; fleet.endpoints.len()];
    }
    let site = |service: ServiceIx, region: RegionIx| service.at() * fleet.regions.len() + region.at();
    let mut by_site = vec![PassiveSignal::NONE; fleet.services.len() * fleet.regions.len()];
    for (&(service, region), sum) in sums {
        if let Some(signal) = by_site.get_mut(site(service, region)) {
            signal.through = sum.gets_through();
            signal.admits_down = sum.admits_down();
            signal.has_errors = sum.errors > 0;
        }
    }
    for failure in failures {
        if let Some(signal) = by_site.get_mut(site(failure.service, failure.region)) {
            signal.status = Some(failure.health);
        }
    }
    let of_site = |endpoint: &Endpoint| by_site[site(endpoint.service, endpoint.region)];
    let mut signals: Vec<PassiveSignal> = fleet.endpoints.iter().map(of_site).collect();
    for (endpoint, sum) in endpoint_stats {
        if let Some(signal) = signals.get_mut(endpoint.at()) {
            signal.through = sum.gets_through();
            signal.admits_down = sum.admits_down();
            signal.has_errors |= sum.errors > 0;
        }
    }
    for Outlier { endpoint, failure } in outliers {
        let Some(signal) = signals.get_mut(endpoint.at()) else { continue };
        // A region's failure applies to all of its endpoints.
        if !matches!(signal.status, Some(Health::Degraded | Health::Down)) {
            signal.status = Some(failure.health);
            signal.is_outlier = true;
        }
    }
    signals
}

/// The worse of the vote outcome and the passive signal. A passive Down is never strong, because a mass failure also
/// needs the probers. When some requests fail at random and most succeed, the probers' votes are random too and are
/// treated as Slow; otherwise a region with one third errors would flap between Down and Unknown.
#[inline]
pub(crate) fn worse(finding: VoteOutcome, edges: PassiveSignal) -> VoteOutcome {
    match (edges.status, finding) {
        (
            Some(Health::Degraded),
            VoteOutcome::Down { strong: false } | VoteOutcome::NoQuorum | VoteOutcome::Unconfirmed,
        ) if edges.through => VoteOutcome::Slow,
        (None | Some(Health::Healthy | Health::Unknown), _) | (Some(_), VoteOutcome::Down { .. }) => finding,
        (Some(Health::Down), _) => VoteOutcome::Down { strong: false },
        (Some(Health::Degraded), VoteOutcome::Healthy | VoteOutcome::Slow) => VoteOutcome::Slow,
        (Some(Health::Degraded), VoteOutcome::NoQuorum | VoteOutcome::Unconfirmed) => finding,
    }
}
