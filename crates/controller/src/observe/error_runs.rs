//! One edge's requests to each site since many of them began to fail, kept for longer than the traffic window.
//!
//! An edge soon ejects endpoints that fail most requests, and then tries them in a short burst every few seconds. One
//! window has too few requests to tell 60% errors from 40%. Several bursts together have enough.

use crate::observe::sample::{RequestCounts, Site};
use std::collections::BTreeMap;
use tidegate_domain::{Bps, Millis, Mono, TrafficStats};

/// A run starts with a report that has this error rate, and ends when its whole rate is lower.
const RATE_MIN: Bps = Bps::clamped(2_500);
/// A run also ends after this many requests without an error, so that old errors do not outlast a repair.
const SUCCESSES_MAX: u64 = 10;
/// A run starts again after this time, for the same reason.
const LENGTH_MAX: Millis = Millis(30_000);

#[derive(Debug, Clone, Copy)]
struct ErrorRun {
    issued: u64,
    errors: u64,
    began: Mono,
    last_error: Mono,
    /// Requests in the reports after `last_error`.
    successes: u64,
}

#[derive(Debug, Clone, Default)]
pub(crate) struct ErrorRuns {
    by_site: BTreeMap<Site, ErrorRun>,
}

impl ErrorRuns {
    /// Takes in the counts of one report.
    pub(crate) fn record(&mut self, sites: &[(Site, RequestCounts)], now: Mono) {
        self.by_site.retain(|_, run| now <= run.began + LENGTH_MAX);
        for (site, counts) in sites {
            if counts.errors == 0 && !self.by_site.contains_key(site) {
                continue;
            }
            let new = ErrorRun { issued: 0, errors: 0, began: now, last_error: now, successes: 0 };
            let run = self.by_site.entry(*site).or_insert(new);
            run.issued = run.issued.saturating_add(counts.issued);
            run.errors = run.errors.saturating_add(counts.errors);
            if counts.errors > 0 {
                run.last_error = now;
                run.successes = 0;
            } else {
                run.successes = run.successes.saturating_add(counts.issued);
            }
            if run.successes >= SUCCESSES_MAX || TrafficStats::rate(run.issued, run.errors) < RATE_MIN {
                self.by_site.remove(site);
            }
        }
    }

    /// Yields each site whose run has outlasted a window and still goes on, with the requests of that run.
    pub(crate) fn lasting(&self, now: Mono) -> impl Iterator<Item = (Site, RequestCounts)> {
        let is_lasting = move |run: &ErrorRun| {
            run.began + TrafficStats::WINDOW <= run.last_error && now <= run.last_error + TrafficStats::WINDOW
        };
        let lasting = self.by_site.iter().filter(move |(_, run)| is_lasting(run));
        lasting.map(|(site, run)| (*site, RequestCounts::new(run.issued, run.errors)))
    }
}
