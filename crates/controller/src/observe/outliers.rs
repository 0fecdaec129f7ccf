//! Selects outlier endpoints: those that fail while others at the same site do not.
//!
//! Only outliers get their own rows in the planner's view, which keeps the view small. The planner decides whether to
//! eject them.

use crate::observe::sample::{RequestCounts, Site};
use std::collections::{BTreeMap, BTreeSet};
use tidegate_domain::{Bps, EndpointIx, EndpointTraffic, TrafficStats};

/// Minimum errors at a site before its endpoints are checked for outliers.
const ERRORS_MIN: u64 = 5;

/// An endpoint that fails this share of its requests is seldom busy, so Envoy prefers it to its siblings.
const STARVING_RATE: Bps = Bps::clamped(9_000);
/// The requests that such an endpoint must leave to its siblings.
const STARVED_SAMPLES_MIN: u64 = 3;

/// Traffic of a site that has outlier endpoints.
#[derive(Debug)]
pub(crate) struct OutlierSplit {
    /// Traffic by group, excluding the outliers.
    pub(crate) rest: Vec<TrafficStats>,
    /// Outlier traffic by endpoint and group.
    pub(crate) rows: Vec<EndpointTraffic>,
}

/// Returns the sites with enough errors to check for outliers.
pub(crate) fn suspect_sites<'a>(rows: impl Iterator<Item = &'a TrafficStats>) -> BTreeSet<Site> {
    let mut errors: BTreeMap<Site, u64> = BTreeMap::new();
    let mut suspects = BTreeSet::new();
    for row in rows {
        let site = (row.service, row.region);
        let sum = errors.entry(site).or_default();
        *sum = sum.saturating_add(row.errors);
        if *sum >= ERRORS_MIN {
            suspects.insert(site);
        }
    }
    suspects
}

/// Returns a site's outlier endpoints, sorted. Returns `None` if there are none, or if they are more than half of the
/// endpoints that received traffic, in which case the whole site is at fault.
pub(crate) fn find_outliers(endpoints: &BTreeMap<EndpointIx, RequestCounts>) -> Option<Vec<EndpointIx>> {
    let with_traffic = endpoints.values().filter(|totals| totals.issued > 0).count();
    let outliers_max = (with_traffic / 2).min(EndpointTraffic::PER_REGION_MAX);
    let mut found = failing(endpoints, outliers_max);
    found.sort_unstable();
    (!found.is_empty()).then_some(found)
}

/// Whether the outliers `found`, together with those `ejected` earlier, outnumber the other endpoints with traffic. The
/// planner would then eject no more, and separate rows would only hide the site's errors.
pub(crate) fn are_majority(
    found: &[EndpointIx],
    ejected: &[EndpointIx],
    endpoints: &BTreeMap<EndpointIx, RequestCounts>,
) -> bool {
    let outliers: BTreeSet<&EndpointIx> = found.iter().chain(ejected).collect();
    let others = endpoints.iter().filter(|(endpoint, totals)| totals.issued > 0 && !outliers.contains(endpoint));
    outliers.len() > others.count()
}

/// Returns the largest set of worst endpoints whose error rates are significantly above the rest, provided the rest are
/// healthy.
fn failing(endpoints: &BTreeMap<EndpointIx, RequestCounts>, outliers_max: usize) -> Vec<EndpointIx> {
    let mut worst: Vec<(&EndpointIx, &RequestCounts)> =
        endpoints.iter().filter(|(_, totals)| totals.errors > 0).collect();
    worst.sort_by_key(|(endpoint, totals)| {
        (std::cmp::Reverse(TrafficStats::rate(totals.issued, totals.errors)), **endpoint)
    });
    worst.truncate(outliers_max);
    let all = sum_counts(endpoints.values());
    while !worst.is_empty() {
        let rest = all.without(sum_counts(worst.iter().map(|(_, totals)| *totals)));
        let is_healthy = TrafficStats::rate(rest.issued, rest.errors) < TrafficStats::DEGRADED_RATE;
        let stands_out = |totals: &RequestCounts| {
            TrafficStats::is_high_outlier((totals.issued, totals.errors), (rest.issued, rest.errors))
        };
        if is_healthy && worst.iter().all(|(_, totals)| stands_out(totals)) {
            break;
        }
        worst.pop();
    }
    worst.into_iter().map(|(endpoint, _)| *endpoint).collect()
}

/// Returns how many requests a site's only edge must send to the `siblings` of the outliers. `site` includes both.
///
/// Outliers that fail at once can leave slow siblings only a few requests. Those suffice if none fails. Several edges
/// need no such exception, because they can take traffic from the whole site.
pub(crate) fn sibling_samples_min(site: RequestCounts, siblings: RequestCounts) -> u64 {
    let outliers = site.without(siblings);
    let are_starved = siblings.errors == 0 && TrafficStats::rate(outliers.issued, outliers.errors) >= STARVING_RATE;
    if are_starved { STARVED_SAMPLES_MIN } else { TrafficStats::SAMPLES_MIN }
}

fn sum_counts<'a>(endpoints: impl Iterator<Item = &'a RequestCounts>) -> RequestCounts {
    let mut sum = RequestCounts::default();
    for endpoint in endpoints {
        sum.add(*endpoint);
    }
    sum
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn outliers_are_found_by_error_rate() {
        /// (issued, errors) per endpoint, and the expected outliers.
        type Case = (&'static [(u64, u64)], &'static [u32]);
        let cases: [Case; 11] = [
            (&[(100, 0), (100, 30), (100, 0), (100, 1)], &[1]),
            (&[(100, 30), (100, 0), (100, 20), (100, 0)], &[0, 2]),
            (&[(100, 30), (100, 20), (100, 20), (100, 0)], &[]),
            (&[(100, 12), (100, 9), (100, 15), (100, 12)], &[]),
            (&[(9, 9), (300, 0)], &[0]),
            (&[(4, 4), (300, 0)], &[]),
            (&[(100, 100)], &[]),
            (&[(100, 100), (0, 0)], &[]),
            // With a 1% baseline error rate, 8 of 75 is significant and 7 of 75 is not.
            (&[(75, 8), (750, 7), (750, 8)], &[0]),
            (&[(75, 7), (750, 7), (750, 8)], &[]),
            (&[], &[]),
        ];
        for (counts, found) in cases {
            let totals = counts.iter().map(|&(issued, errors)| RequestCounts::new(issued, errors));
            let endpoints = (0..).map(EndpointIx).zip(totals).collect();
            let worse: Vec<u32> = find_outliers(&endpoints).unwrap_or_default().into_iter().map(|e| e.0).collect();
            assert_eq!(worse, found, "{counts:?}");
        }
    }

    #[test]
    fn outliers_are_capped() {
        let outliers = |all: u32, bad: u32| {
            let endpoints = (0..all).map(|e| (EndpointIx(e), RequestCounts::new(50, if e < bad { 40 } else { 0 })));
            find_outliers(&endpoints.collect()).map_or(0, |found| found.len())
        };
        assert_eq!((outliers(100, 5), outliers(100, 16)), (5, 16));
        assert_eq!(outliers(100, 30), 0, "with too many, the whole site is reported");
    }
}
