//! A replayable period: a fleet, and all feed readings during it.

use crate::seeded;
use rand::seq::SliceRandom;
use serde::Serialize;
use std::sync::{Arc, LazyLock};
use tidegate_domain::{Economics, FeedFact, FeedReading, FeedValue, Fleet, Millis, RegionIx, Wall};

/// Provenance of a result's data.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize)]
pub struct Origin {
    /// The trace file. Cases from one file share their days and are resampled together.
    pub trace: String,
    /// The sites used.
    pub sites: String,
    /// Offset of the case in the file, in days.
    pub first_day: usize,
    /// `recorded` or `generated`.
    pub source: &'static str,
    /// `recorded`, or `synthetic` and how.
    pub prices: String,
    /// `recorded`, `generated` or `partly generated`; of a history also `partly recorded` or `not recorded`.
    pub carbon: &'static str,
}

/// Everything a replay needs except the policy.
#[derive(Debug, Clone)]
pub struct Case {
    pub origin: Origin,
    /// The fleet. Must have `economics` set.
    pub fleet: Arc<Fleet>,
    /// Time of the first tick.
    pub start: Wall,
    /// Number of ticks; at least one.
    pub ticks: usize,
    /// Sorted by `available_at`.
    pub readings: Vec<FeedReading>,
    /// Vantage × region.
    pub rtts: Vec<Vec<Millis>>,
    /// Caveats that its report must include.
    pub caveats: Vec<String>,
}

impl Case {
    /// An empty case starting on 2025-01-01. Round trips take 10 ms within an area and 100 ms between areas.
    #[must_use]
    pub fn new(fleet: Fleet, ticks: usize) -> Self {
        let rtts_from = |source: RegionIx| {
            let area = fleet.regions[source.at()].area;
            fleet.regions.iter().map(|region| Millis(if region.area == area { 10 } else { 100 })).collect()
        };
        let rtts = fleet.vantages.iter().map(|vantage| rtts_from(vantage.region)).collect();
        let origin = Origin::default();
        let start = Wall(1_735_689_600_000);
        Self { origin, fleet: Arc::new(fleet), start, ticks, readings: Vec::new(), rtts, caveats: Vec::new() }
    }

    pub(crate) fn economics(&self) -> &Economics {
        static NONE: LazyLock<Economics> = LazyLock::new(Economics::default);
        self.fleet.economics.as_ref().unwrap_or(&NONE)
    }

    /// Start of a tick, relative to the start of the case.
    #[must_use]
    pub fn time(&self, tick: usize) -> Millis {
        Millis(self.economics().tick.0 * tick as u64)
    }

    /// A reading available from this tick on. It never expires, because an expiry would reveal when the next one comes.
    #[must_use]
    pub fn reading(&self, tick: usize, region: RegionIx, signal: FeedValue) -> FeedReading {
        let fact = FeedFact::Region(self.fleet.regions[region.at()].name.clone(), signal);
        let at = self.start + self.time(tick);
        FeedReading { fact, at, available_at: at, fresh_until: Wall(i64::MAX) }
    }

    /// A copy that is identical up to `time`, with later readings shuffled.
    #[must_use]
    pub fn shuffled_after(&self, time: Millis, seed: u64) -> Self {
        let mut other = self.clone();
        let first_later = self.readings.partition_point(|r| r.available_at <= self.start + time);
        let future = &mut other.readings[first_later..];
        let mut facts: Vec<FeedFact> = future.iter().map(|r| r.fact.clone()).collect();
        facts.shuffle(&mut seeded(seed));
        future.iter_mut().zip(facts).for_each(|(reading, fact)| reading.fact = fact);
        other
    }
}
