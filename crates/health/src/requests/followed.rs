//! Detects failures that followed the traffic to another region. The requests or the load then cause the failure, and
//! moving again would only carry it from region to region.
//!
//! The *origin* is the region that the traffic left, and a *receiver* is one that took it over.
//!
//! This module moves nothing itself; the planner moves the traffic back.
//!
//! Two independent failures within a minute or two can look like one that follows the traffic. The second region then
//! keeps its traffic until the first has been tried again.

use super::passive::{OBSERVATION_TIME, hold};
use super::stats::{ERRORS_MIN, EdgeStats, RegionStats};
use crate::inputs::Inputs;
use tidegate_domain::{
    Diversion, FollowedFailure, Health, Millis, Mono, PassiveFailure, RegionIx, ServiceIx, TrafficStats,
};

/// How long new passive failures of a service are suppressed after a failure last followed its traffic.
const SUPPRESSION_TIME: Millis = Millis(60_000);
/// A receiver is healthy if its excess error rate is less than the origin's divided by this.
const HEALTHY_DIVISOR: u64 = 8;

/// The result of comparing one receiver with the origin.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum ReceiverStatus {
    /// It shows at least half of the origin's excess error rate.
    Affected,
    /// It shows almost none of it.
    Healthy,
    /// Too early to tell, or in between.
    Undecided,
}

/// Returns the current followed failures.
pub(crate) fn evaluate(inputs: &Inputs<'_>, sums: &RegionStats) -> Vec<FollowedFailure> {
    let Inputs { before, now, .. } = *inputs;
    let mut found: Vec<FollowedFailure> = Vec::new();
    // If the origin carries traffic again and is healthy, failures at the receivers are their own.
    let is_healthy = |service, from| sums.get(&(service, from)).is_some_and(EdgeStats::is_healthy);
    for f in before.followed_failures.iter().filter(|f| f.until > now) {
        if is_healthy(f.service, f.from) {
            continue;
        }
        let rate = u64::from(f.origin_rate.get());
        let origin = Origin { service: f.service, region: f.from, since: None, rate };
        match origin.worst(sums, &before.diversions, now) {
            Some((to, sum)) => {
                found.push(FollowedFailure { to, rate: sum.rate(), until: f.until.max(now + SUPPRESSION_TIME), ..*f })
            }
            None => found.push(*f),
        }
    }
    for failure in before.passive_failures.iter().filter(|f| matches!(f.health, Health::Degraded | Health::Down)) {
        let known = found.iter().any(|f| (f.service, f.from) == (failure.service, failure.region));
        let origin = Origin::of(failure, sums);
        if known || is_healthy(failure.service, failure.region) {
            continue;
        }
        let Some((to, sum)) = origin.worst(sums, &before.diversions, now) else { continue };
        found.push(FollowedFailure {
            service: failure.service,
            from: failure.region,
            to,
            since: now,
            until: now + hold(failure),
            origin_rate: failure.rate,
            rate: sum.rate(),
        });
    }
    found.sort_unstable();
    let observed_at = before.diversions.iter().flat_map(|r| [r.since + OBSERVATION_TIME, r.at + OBSERVATION_TIME]);
    for time in found.iter().map(|f| f.until).chain(observed_at) {
        inputs.wake_at(time);
    }
    found
}

/// The region that the traffic left.
struct Origin {
    service: ServiceIx,
    region: RegionIx,
    /// When its failure began. Diversions from before then are unrelated.
    since: Option<Mono>,
    /// Its error rate in basis points.
    rate: u64,
}

impl Origin {
    /// Uses the current error rate if one is measured, because this same evaluation will update the failure with it.
    fn of(failure: &PassiveFailure, sums: &RegionStats) -> Self {
        let measured = sums.get(&(failure.service, failure.region)).map(EdgeStats::rate);
        let current = measured.filter(|rate| *rate >= TrafficStats::DEGRADED_RATE);
        let rate = u64::from(current.unwrap_or(failure.rate).get());
        Self { service: failure.service, region: failure.region, since: Some(failure.since), rate }
    }

    /// The receiver where the failure is most visible. Returns `None` if any receiver is healthy, since failures at the
    /// others are then their own.
    fn worst<'a>(&self, sums: &'a RegionStats, received: &[Diversion], now: Mono) -> Option<(RegionIx, &'a EdgeStats)> {
        let mut worst: Option<(RegionIx, &EdgeStats)> = None;
        let is_own = |r: &&Diversion| {
            (r.service, r.from) == (self.service, self.region) && self.since.is_none_or(|since| r.at >= since)
        };
        for r in received.iter().filter(is_own) {
            let Some(sum) = sums.get(&(r.service, r.to)) else { continue };
            match self.receiver_status(r, sum, now) {
                ReceiverStatus::Affected if worst.is_none_or(|(_, w)| w.rate() < sum.rate()) => {
                    worst = Some((r.to, sum))
                }
                ReceiverStatus::Affected | ReceiverStatus::Undecided => {}
                ReceiverStatus::Healthy => return None,
            }
        }
        worst
    }

    fn receiver_status(&self, diversion: &Diversion, sum: &EdgeStats, now: Mono) -> ReceiverStatus {
        let observed_since = self.since.map_or(diversion.since, |since| since.max(diversion.since));
        if sum.edges == 0 || observed_since + OBSERVATION_TIME > now {
            return ReceiverStatus::Undecided;
        }
        let baseline = u64::from(diversion.baseline.get());
        let excess = u64::from(sum.rate().get()).saturating_sub(baseline);
        let origin = self.rate.saturating_sub(baseline);
        if origin > 0 && sum.errors >= ERRORS_MIN && excess * 2 >= origin {
            ReceiverStatus::Affected
        } else if excess * HEALTHY_DIVISOR < origin {
            ReceiverStatus::Healthy
        } else {
            ReceiverStatus::Undecided
        }
    }
}
