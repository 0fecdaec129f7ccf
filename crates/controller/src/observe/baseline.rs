//! How long good answers take, against what is usual there: for the kernel, counts and times, not verdicts.
//!
//! Owns what is usual by client group, service and region, learned slowly. Refuses to judge before it has learned enough, and
//! to keep reports: `window` does. What is usual is not persisted: a server that begins to decide learns anew.

use std::collections::BTreeMap;
use tidegate_domain::{Fleet, GroupIx, Millis, Mono, RegionIx, ServiceIx, Traffic};

/// Windows that must have been learned before anything is judged.
const LEARNED_MIN: u64 = 6;
/// A window's part of what is usual, at the least: one in so many.
const WEIGHT_MAX: u64 = 64;
/// A window counts as so many times the usual and so much more at the most, in microseconds: what is slow for a moment is not
/// learned at once.
const PULL_TIMES: u64 = 2;
const PULL_FLOOR_US: u64 = 10_000;

/// Whose edges, which service, where.
pub(crate) type Key = (GroupIx, ServiceIx, RegionIx);
/// Good answers that were timed, and what they took together, in milliseconds.
pub(crate) type Timed = (u64, u64);

/// What is usual at one place.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
struct Usual {
    us: u64,
    /// Windows that were learned, counted up to the weight.
    windows: u64,
}

impl Usual {
    fn learn(&mut self, mean_us: u64) {
        let pull = self.us.saturating_mul(PULL_TIMES).saturating_add(PULL_FLOOR_US);
        let mean = u128::from(if self.windows < LEARNED_MIN { mean_us } else { mean_us.min(pull) });
        self.windows = (self.windows + 1).min(WEIGHT_MAX);
        let n = u128::from(self.windows);
        self.us = u64::try_from((u128::from(self.us) * (n - 1) + mean) / n).unwrap_or(u64::MAX);
    }
    fn known(self) -> Option<u64> {
        (self.windows >= LEARNED_MIN).then_some(self.us)
    }
}

/// How slow a place or an endpoint is to one edge.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Slow {
    pub(crate) requests: u64,
    pub(crate) took: Millis,
    pub(crate) usual: Millis,
}

/// In microseconds; none of too few.
fn mean_us((requests, millis): Timed) -> Option<u64> {
    let mean = u128::from(millis) * 1_000 / u128::from(requests.max(1));
    (requests >= Traffic::SAMPLES_MIN).then(|| u64::try_from(mean).unwrap_or(u64::MAX))
}

/// How slow a place is to an edge that timed this within the window, if it is, where `usual_us` is usual.
pub(crate) fn slow(usual_us: Option<u64>, of: Timed) -> Option<Slow> {
    let (usual_us, (requests, took)) = (usual_us?, of);
    if !Traffic::is_slow(mean_us(of)?, usual_us) {
        return None;
    }
    let usual = u128::from(usual_us) * u128::from(requests) / 1_000;
    Some(Slow { requests, took: Millis(took), usual: Millis(u64::try_from(usual).unwrap_or(u64::MAX)) })
}

/// By place and client group. Indexes are of the fleet that stands.
#[derive(Debug, Clone, Default)]
pub(crate) struct Times {
    usual: BTreeMap<Key, Usual>,
    learned: Option<Mono>,
}

impl Times {
    /// Once per window there is something to learn.
    pub(crate) fn is_due(&self, now: Mono) -> bool {
        self.learned.is_none_or(|at| now >= at + Traffic::WINDOW)
    }

    /// Learns from a window's sums.
    pub(crate) fn learn(&mut self, sums: &BTreeMap<Key, Timed>, now: Mono) {
        self.learned = Some(now);
        for (key, of) in sums {
            if let Some(mean) = mean_us(*of) {
                self.usual.entry(*key).or_default().learn(mean);
            }
        }
    }

    /// What good answers usually take there, in microseconds; none: not enough was learned.
    pub(crate) fn known(&self, key: Key) -> Option<u64> {
        self.usual.get(&key)?.known()
    }

    /// Keeps what is usual at the places that a new fleet has too.
    pub(crate) fn turn(&mut self, old: &Fleet, new: &Fleet) {
        let mut kept = BTreeMap::new();
        for ((group, service, region), usual) in &self.usual {
            let names = (old.groups.get(group.at()), old.services.get(service.at()), old.regions.get(region.at()));
            let (Some(group), Some(service), Some(region)) = names else { continue };
            let group = new.groups.iter().position(|g| g.name == group.name);
            let service = new.services.iter().position(|s| s.name == service.name);
            let region = new.regions.iter().position(|r| r.name == region.name);
            if let (Some(group), Some(service), Some(region)) = (group, service, region) {
                kept.insert((GroupIx::from(group), ServiceIx::from(service), RegionIx::from(region)), *usual);
            }
        }
        *self = Self { usual: kept, ..Self::default() };
    }
}

#[cfg(test)]
#[path = "baseline_tests.rs"]
mod tests;
