//! One edge's unbroken failures per site, kept for longer than the traffic window.
//!
//! An edge that has ejected a site's endpoints sends them a request or two every few seconds. No window then holds
//! enough requests to evaluate the site, however long it fails.

use crate::observe::sample::{RequestCounts, Site};
use std::collections::BTreeMap;
use tidegate_domain::{Millis, Mono, TrafficStats};

/// A streak counts once it has this many failures.
const ERRORS_MIN: u64 = 3;
/// A failure after a longer gap starts a new streak, because the site may have recovered unobserved.
const GAP_MAX: Millis = Millis(60_000);

/// Consecutive reports in which every request to a site failed. Reports without requests there are skipped.
#[derive(Debug, Clone, Copy)]
struct Streak {
    errors: u64,
    first: Mono,
    last: Mono,
}

impl Streak {
    /// Whether the failures have outlasted a window, and still go on.
    fn is_lasting(self, now: Mono) -> bool {
        let is_long = self.first + TrafficStats::WINDOW <= self.last;
        let is_current = now <= self.last + TrafficStats::WINDOW;
        self.errors >= ERRORS_MIN && is_long && is_current
    }
}

#[derive(Debug, Clone, Default)]
pub(crate) struct FailureStreaks {
    by_site: BTreeMap<Site, Streak>,
}

impl FailureStreaks {
    /// Takes in the counts of one report.
    pub(crate) fn record(&mut self, sites: &[(Site, RequestCounts)], now: Mono) {
        self.by_site.retain(|_, streak| now <= streak.last + GAP_MAX);
        for (site, counts) in sites {
            if counts.issued > counts.errors {
                self.by_site.remove(site);
            } else if counts.errors > 0 {
                let streak = self.by_site.entry(*site).or_insert(Streak { errors: 0, first: now, last: now });
                streak.errors = streak.errors.saturating_add(counts.errors);
                streak.last = now;
            }
        }
    }

    /// Yields each site that has a lasting streak, with the requests of that streak.
    pub(crate) fn lasting(&self, now: Mono) -> impl Iterator<Item = (Site, RequestCounts)> {
        let lasting = self.by_site.iter().filter(move |(_, streak)| streak.is_lasting(now));
        lasting.map(|(site, streak)| (*site, RequestCounts::new(streak.errors, streak.errors)))
    }
}
