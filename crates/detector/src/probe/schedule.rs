//! The probe schedule. Starts are spread evenly over the interval, and those missed during a pause are skipped.

use std::collections::BTreeSet;
use tidegate_domain::{Millis, Mono};

/// One start that is due.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Start {
    /// Index of the target.
    pub(crate) target: usize,
    /// When it should have started.
    pub(crate) planned: Mono,
}

/// Planned starts of all assigned targets.
#[derive(Debug, Default)]
pub(crate) struct Schedule {
    queue: BTreeSet<(Mono, usize)>,
    intervals: Vec<Millis>,
}

impl Schedule {
    /// Plans the first start of every target that has an interval, evenly over that interval from `now` on.
    pub(crate) fn new(intervals: &[Option<Millis>], now: Mono) -> Self {
        let assigned = intervals.iter().filter(|i| i.is_some()).count().max(1) as u64;
        let probed = intervals.iter().enumerate().filter_map(|(target, interval)| Some((target, (*interval)?)));
        let first_start = |(rank, (target, interval)): (u64, (usize, Millis))| {
            let spacing_ns = interval.0.saturating_mul(1_000_000) / assigned;
            (Mono(now.0 + spacing_ns * rank), target)
        };
        let queue = (0..).zip(probed).map(first_start).collect();
        // An interval of 0 would never let `due` end.
        let non_zero = |interval: &Option<Millis>| interval.unwrap_or_default().max(Millis(1));
        Self { queue, intervals: intervals.iter().map(non_zero).collect() }
    }

    /// The earliest planned start.
    pub(crate) fn next(&self) -> Option<Mono> {
        self.queue.first().map(|(at, _)| *at)
    }

    /// Removes all starts due at `now` and schedules each target's next one after `now`, keeping its phase.
    pub(crate) fn due(&mut self, now: Mono) -> Vec<Start> {
        let mut starts = Vec::new();
        while let Some((planned, target)) = self.queue.first().copied().filter(|(at, _)| *at <= now) {
            self.queue.remove(&(planned, target));
            starts.push(Start { target, planned });
            let period = self.intervals[target].0 * 1_000_000;
            let missed = (now.0 - planned.0) / period;
            self.queue.insert((Mono(planned.0 + (missed + 1) * period), target));
        }
        starts
    }
}
