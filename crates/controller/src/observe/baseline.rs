//! Learns the baseline latency of successful responses per client group, service and region, and compares current
//! latency with it.
//!
//! Baselines adapt slowly and are not used until enough windows were seen. They are not persisted, so a restarted
//! server learns them again. The planner makes the verdicts.
//!
//! A region is slow when its mean response time is both three times its baseline and 50 ms above it. Beside a slow
//! region, twice the baseline and half of that region's delay are enough.

use std::collections::BTreeMap;
use tidegate_domain::{Fleet, GroupIx, Millis, Mono, RegionIx, ServiceIx, TrafficStats};

/// Windows needed before a baseline is used.
const LEARNED_MIN: u64 = 6;
/// The baseline is a running mean over at most this many windows.
const WINDOWS_MAX: u64 = 64;
/// A window's mean is capped at this multiple of the baseline plus `CAP_MARGIN_US` microseconds, so that a brief
/// slowdown is not learned at once.
const CAP_FACTOR: u64 = 2;
const CAP_MARGIN_US: u64 = 10_000;

/// Client group, service and region.
pub(crate) type Key = (GroupIx, ServiceIx, RegionIx);

/// The latency of the successful responses that were timed.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(crate) struct LatencySum {
    pub(crate) requests: u64,
    pub(crate) total_ms: u64,
}

impl LatencySum {
    pub(crate) fn plus(self, other: Self) -> Self {
        Self {
            requests: self.requests.saturating_add(other.requests),
            total_ms: self.total_ms.saturating_add(other.total_ms),
        }
    }

    pub(crate) fn minus(self, other: Self) -> Self {
        Self {
            requests: self.requests.saturating_sub(other.requests),
            total_ms: self.total_ms.saturating_sub(other.total_ms),
        }
    }

    /// Mean latency in microseconds, or `None` with too few samples.
    pub(crate) fn mean_us(self) -> Option<u64> {
        let mean = u128::from(self.total_ms) * 1_000 / u128::from(self.requests.max(1));
        (self.requests >= TrafficStats::SAMPLES_MIN).then(|| u64::try_from(mean).unwrap_or(u64::MAX))
    }
}

/// The baseline latency of one site.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
struct LatencyBaseline {
    us: u64,
    /// Windows learned, capped at `WINDOWS_MAX`.
    windows: u64,
}

impl LatencyBaseline {
    fn learn(&mut self, mean_us: u64) {
        let cap = self.us.saturating_mul(CAP_FACTOR).saturating_add(CAP_MARGIN_US);
        let sample_us = if self.windows < LEARNED_MIN { mean_us } else { mean_us.min(cap) };
        self.windows = (self.windows + 1).min(WINDOWS_MAX);
        let windows = u128::from(self.windows);
        let total_us = u128::from(self.us) * (windows - 1) + u128::from(sample_us);
        self.us = u64::try_from(total_us / windows).unwrap_or(u64::MAX);
    }
    fn known(self) -> Option<u64> {
        (self.windows >= LEARNED_MIN).then_some(self.us)
    }
}

/// The latency of a slow site or endpoint, as seen by one edge.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Slowness {
    pub(crate) requests: u64,
    /// The total time that these requests took, and the total that they would have taken at the baseline.
    pub(crate) took: Millis,
    pub(crate) baseline: Millis,
}

/// Returns the slowness if these samples are slow compared with the baseline `baseline_us`.
pub(crate) fn slow(baseline_us: Option<u64>, sum: LatencySum) -> Option<Slowness> {
    let baseline_us = baseline_us?;
    TrafficStats::is_slow(sum.mean_us()?, baseline_us).then(|| Slowness::of(baseline_us, sum))
}

impl Slowness {
    pub(crate) fn of(baseline_us: u64, sum: LatencySum) -> Self {
        let LatencySum { requests, total_ms } = sum;
        let baseline = u128::from(baseline_us) * u128::from(requests) / 1_000;
        Self { requests, took: Millis(total_ms), baseline: Millis(u64::try_from(baseline).unwrap_or(u64::MAX)) }
    }
}

/// Baselines by site and client group, indexed by the current fleet.
#[derive(Debug, Clone, Default)]
pub(crate) struct LatencyBaselines {
    baselines: BTreeMap<Key, LatencyBaseline>,
    learned: Option<Mono>,
}

impl LatencyBaselines {
    /// Whether a window has passed since the last update.
    pub(crate) fn is_due(&self, now: Mono) -> bool {
        self.learned.is_none_or(|at| now >= at + TrafficStats::WINDOW)
    }

    /// Learns from a window's sums.
    pub(crate) fn learn(&mut self, sums: &BTreeMap<Key, LatencySum>, now: Mono) {
        self.learned = Some(now);
        for (key, sum) in sums {
            if let Some(mean) = sum.mean_us() {
                self.baselines.entry(*key).or_default().learn(mean);
            }
        }
    }

    /// The baseline in microseconds, or `None` if too few windows were learned.
    pub(crate) fn known(&self, key: Key) -> Option<u64> {
        self.baselines.get(&key)?.known()
    }

    /// Keeps the baselines of the sites that still exist in the new fleet.
    pub(crate) fn reindex(&mut self, old: &Fleet, new: &Fleet) {
        let mut reindexed = BTreeMap::new();
        for ((group, service, region), baseline) in &self.baselines {
            let group = old.groups.get(group.at()).and_then(|was| new.groups.iter().position(|is| is.name == was.name));
            let service =
                old.services.get(service.at()).and_then(|was| new.services.iter().position(|is| is.name == was.name));
            let region =
                old.regions.get(region.at()).and_then(|was| new.regions.iter().position(|is| is.name == was.name));
            if let (Some(group), Some(service), Some(region)) = (group, service, region) {
                reindexed.insert((GroupIx::from(group), ServiceIx::from(service), RegionIx::from(region)), *baseline);
            }
        }
        *self = Self { baselines: reindexed, ..Self::default() };
    }
}

#[cfg(test)]
#[path = "baseline_tests.rs"]
mod tests;
