//! Measures demand from the edges' load reports: the request rate of each class at each client group.
//!
//! The level given to the planner is smoothed. It applies only when it exceeds declared demand by a margin, rises
//! immediately, falls after a delay, and moves in steps.
//!
//! The *load* is smoothed in the same way, but is known below the declared demand too. It decides how much is shed.
//!
//! The rate is smoothed, and counts only when it is at least an eighth above the declared demand, so a rise changes
//! weights after 5 to 12 s, or 10 s later if the class is so small that chance could explain it.

use crate::observe::names::NameIndex;
use crate::protocol::input::{ClassLoad, RegionLoad};
use std::collections::BTreeMap;
use tidegate_domain::{ClassIx, Fleet, GroupIx, MilliRps, Millis, Mono};

/// Width of a bucket.
const BUCKET_MS: u64 = 1_000;
/// Number of buckets that a rate is averaged over.
const WINDOW: u64 = 10;
/// Number of newest buckets that are still incomplete. Edges report each second on the previous second.
const INCOMPLETE_BUCKETS: u64 = 2;
/// A level falls only after demand has stayed below it for this long.
const FALL_DELAY: Millis = Millis(10_000);
/// Maximum (class, group) pairs measured.
const PAIRS_MAX: usize = 20_000;
/// Minimum excess over declared demand that counts, in thousandths of a request per second.
const MIN_EXCESS: u64 = 1_000;
/// An excess within this many standard deviations of random arrivals is noise.
const NOISE_DEVIATIONS: u64 = 4;
/// A group's load is known once it has reported for a whole window.
const WARM_UP: Millis = Millis((WINDOW + INCOMPLETE_BUCKETS) * BUCKET_MS);
/// A proxy that has no host for a class refuses its requests without counting them. The first pods to start would then
/// get everything, so a load that stops altogether keeps its level for this long.
const PAUSE_MAX: Millis = Millis(30_000);
/// Within this time of a server's start, its edges have reconnected and reported for a whole window.
const STARTUP: Millis = Millis(2 * WARM_UP.0);

/// The demand of one class at one client group.
#[derive(Debug, Clone, Default)]
struct PairDemand {
    /// Thousandths of a request, by the number of the bucket since the clock's start.
    buckets: BTreeMap<u64, u64>,
    /// The level given to the planner. `None` while declared demand applies.
    level: Option<u64>,
    /// When the rate dropped below the level, and the highest rate since then.
    lower: Option<(Mono, u64)>,
    /// Since when the rate has been above the floor without a level.
    above_since: Option<Mono>,
    /// The end of the last report that counted a request.
    counted: Mono,
}

/// Measured demand by class and group, indexed by the current fleet.
#[derive(Debug, Clone, Default)]
pub(crate) struct Demand {
    pairs: BTreeMap<(ClassIx, GroupIx), PairDemand>,
    /// Like `pairs`, but with the failed requests, so that an outage does not look like a lull.
    loads: BTreeMap<(ClassIx, GroupIx), PairDemand>,
    /// The groups whose edges all report their load, and since when.
    reporting_since: BTreeMap<GroupIx, Mono>,
    /// When this server first looked at the reports.
    started: Option<Mono>,
}

impl Demand {
    /// Counts one edge's report. Failed requests are excluded, because retries would make an outage look like extra
    /// demand. Shed requests count as demand.
    pub(crate) fn record(&mut self, names: &NameIndex, group: &str, classes: &[ClassLoad], now: Mono) {
        let Some(group) = names.group(group) else { return };
        for load in classes {
            let sum = |count: fn(&RegionLoad) -> u64| load.regions.iter().map(count).fold(0, u64::saturating_add);
            let issued = sum(|p| p.issued);
            let all = issued.saturating_add(load.dropped);
            if all == 0 {
                continue;
            }
            let Some(class) = names.class(&load.class) else { continue };
            let not_failed = issued.saturating_sub(sum(|p| p.errors)).saturating_add(load.dropped);
            for (pairs, count) in [(&mut self.pairs, not_failed), (&mut self.loads, all)] {
                if count > 0 && (pairs.len() < PAIRS_MAX || pairs.contains_key(&(class, group))) {
                    pairs.entry((class, group)).or_default().count(count, load.interval, now);
                }
            }
        }
    }

    /// Updates the levels from the current rates.
    pub(crate) fn settle(&mut self, fleet: &Fleet, now: Mono) {
        for ((class, group), pair) in &mut self.pairs {
            let declared = fleet.demand(*class, *group).0;
            if !pair.may_be_chance(declared, now) {
                pair.settle(noise_floor(declared), now);
            }
        }
        for pair in self.loads.values_mut() {
            let quiet = now.since(pair.counted);
            if pair.level.is_some() && quiet > Millis(INCOMPLETE_BUCKETS * BUCKET_MS) && quiet < PAUSE_MAX {
                pair.lower = None;
            } else {
                pair.settle(0, now);
            }
        }
        for pairs in [&mut self.pairs, &mut self.loads] {
            pairs.retain(|_, p| p.level.is_some() || !p.buckets.is_empty());
        }
    }

    /// Drops the levels of a group at once, instead of letting them fall after a delay.
    pub(crate) fn forget_group(&mut self, lost: GroupIx) {
        for pairs in [&mut self.pairs, &mut self.loads] {
            pairs.retain(|(_, group), _| *group != lost);
        }
    }

    /// Notes for each group whether all its edges report their load now.
    pub(crate) fn note_reporting(&mut self, groups: &BTreeMap<GroupIx, bool>, now: Mono) {
        self.started.get_or_insert(now);
        let reporting = groups.iter().filter(|(_, reports)| **reports).map(|(group, _)| *group);
        let since = |group: GroupIx| self.reporting_since.get(&group).copied().unwrap_or(now);
        self.reporting_since = reporting.map(|group| (group, since(group))).collect();
    }

    /// Whether this server has started too recently to know the load, even where edges report it.
    pub(crate) fn is_starting(&self, now: Mono) -> bool {
        self.started.is_none_or(|at| now.since(at) < STARTUP)
    }

    /// Returns the load of each class that has or declares any, at the groups where it is known, in fleet order.
    pub(crate) fn loads(&self, fleet: &Fleet, now: Mono) -> Vec<(ClassIx, GroupIx, MilliRps)> {
        // At the limit, a pair that is missing may have traffic.
        if self.loads.len() >= PAIRS_MAX {
            return Vec::new();
        }
        let mut levels = BTreeMap::new();
        for (index, class) in fleet.classes.iter().enumerate() {
            levels.extend(class.demand.iter().map(|declared| ((ClassIx::from(index), declared.group), 0)));
        }
        levels.extend(self.loads.iter().map(|(key, pair)| (*key, pair.level.unwrap_or(0))));
        let is_known = |group: &GroupIx| self.reporting_since.get(group).is_some_and(|at| now.since(*at) >= WARM_UP);
        levels.retain(|(_, group), _| is_known(group));
        levels.into_iter().map(|((class, group), level)| (class, group, MilliRps(level))).collect()
    }

    /// Reindexes for a new fleet. Measurement restarts where declared demand changed.
    pub(crate) fn reindex(&mut self, old: &Fleet, new: &Fleet) {
        let names = NameIndex::of(new);
        let group_now = |group: GroupIx| names.group(old.groups[group.at()].name.as_str());
        let pair_now = |class, group| names.class(&old.class_name(class)).zip(group_now(group));
        let reporting = std::mem::take(&mut self.reporting_since).into_iter();
        self.reporting_since = reporting.filter_map(|(group, since)| Some((group_now(group)?, since))).collect();
        let loads = std::mem::take(&mut self.loads).into_iter();
        self.loads = loads.filter_map(|((class, group), pair)| Some((pair_now(class, group)?, pair))).collect();
        for ((class, group), pair) in std::mem::take(&mut self.pairs) {
            let Some((new_class, new_group)) = pair_now(class, group) else { continue };
            if new.demand(new_class, new_group) == old.demand(class, group) {
                self.pairs.insert((new_class, new_group), pair);
            }
        }
    }

    /// Returns the levels for the planner, in fleet order.
    pub(crate) fn measured(&self) -> Vec<(ClassIx, GroupIx, MilliRps)> {
        self.pairs.iter().filter_map(|((class, group), pair)| Some((*class, *group, MilliRps(pair.level?)))).collect()
    }
}

impl PairDemand {
    /// Spreads a count over the time that it covers.
    fn count(&mut self, count: u64, interval: Millis, now: Mono) {
        self.counted = self.counted.max(now);
        let end = now.0 / 1_000_000;
        let longest = (WINDOW + INCOMPLETE_BUCKETS) * BUCKET_MS;
        let length = interval.0.clamp(1, end.max(1));
        let begin = end - length;
        let from = begin.max(end.saturating_sub(longest));
        for bucket in from / BUCKET_MS..=end / BUCKET_MS {
            let overlap_start = begin.max(bucket * BUCKET_MS);
            let overlap_end = end.min((bucket + 1) * BUCKET_MS);
            // Count in thousandths to avoid rounding losses.
            let part =
                u128::from(count) * 1_000 * u128::from(overlap_end.saturating_sub(overlap_start)) / u128::from(length);
            let sum = self.buckets.entry(bucket).or_default();
            *sum = sum.saturating_add(u64::try_from(part).unwrap_or(u64::MAX));
        }
    }

    /// Requests per second in thousandths, over the full buckets of the window.
    fn rate(&mut self, now: Mono) -> u64 {
        let end = (now.0 / 1_000_000 / BUCKET_MS).saturating_sub(INCOMPLETE_BUCKETS);
        let from = end.saturating_sub(WINDOW);
        self.buckets = self.buckets.split_off(&from);
        self.buckets.range(from..end).map(|(_, count)| *count).fold(0, u64::saturating_add) / WINDOW
    }

    /// Whether a first excess over the floor is still too brief to count. A small class passes its floor by chance now
    /// and then, but not for a whole window.
    fn may_be_chance(&mut self, declared: u64, now: Mono) -> bool {
        let rate = self.rate(now);
        if self.level.is_some() || rate <= noise_floor(declared) {
            self.above_since = None;
            return false;
        }
        let since = *self.above_since.get_or_insert(now);
        rate <= declared.saturating_add(noise(declared)) && now.since(since) < Millis(WINDOW * BUCKET_MS)
    }

    /// Updates the level. A rate up to `floor` has none.
    fn settle(&mut self, floor: u64, now: Mono) {
        let rate = self.rate(now);
        let wanted = (rate > floor).then(|| step_up(rate));
        let Some(level) = self.level else {
            self.level = wanted;
            self.lower = None;
            return;
        };
        // Small changes are ignored: the level rises for a rate 1/32 above it, and falls for one 1/16 below it.
        let has_risen = rate > level.saturating_add(level / 32);
        let is_near_level = step_up(rate).saturating_add(level / 16) >= level;
        if has_risen {
            self.level = wanted;
            self.lower = None;
        } else if is_near_level && wanted.is_some() {
            self.lower = None;
        } else {
            let (since, peak) = self.lower.unwrap_or((now, 0));
            let peak = peak.max(rate);
            if now.since(since) >= FALL_DELAY {
                self.level = (peak > floor).then(|| step_up(peak));
                self.lower = None;
            } else {
                self.lower = Some((since, peak));
            }
        }
    }
}

/// The highest rate that does not count as more than the `declared` demand.
fn noise_floor(declared: u64) -> u64 {
    // A small class is noisy, but many can rise together, and a quarter more fills a region at the default safe
    // utilisation. So at most a quarter of the declared demand is dismissed as noise.
    let margin = noise(declared).clamp(declared / 8, declared / 4).max(MIN_EXCESS);
    declared.saturating_add(margin)
}

/// The excess over `declared` that random arrivals can cause. The standard deviation of their count is its square root.
fn noise(declared: u64) -> u64 {
    NOISE_DEVIATIONS * (declared.saturating_mul(1_000) / WINDOW).isqrt()
}

/// Rounds up to a scale with sixteen steps per doubling.
fn step_up(rate: u64) -> u64 {
    let unit = 1_u64 << rate.max(1).ilog2().saturating_sub(4);
    rate.checked_next_multiple_of(unit).unwrap_or(rate)
}

#[cfg(test)]
#[path = "demand_tests.rs"]
mod tests;
