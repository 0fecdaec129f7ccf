//! Request counts of one service in one region, as an edge reports them.

use crate::observe::baseline::LatencySum;
use tidegate_domain::{Millis, RegionIx, ServiceIx};

/// One service in one region.
pub(crate) type Site = (ServiceIx, RegionIx);

/// One report's counts for a site or an endpoint, summed over classes.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(crate) struct RequestCounts {
    pub(crate) issued: u64,
    pub(crate) errors: u64,
    pub(crate) timed: LatencySum,
}

impl RequestCounts {
    /// A failed request may have been issued in an earlier interval, so `issued` is raised to at least `errors`.
    pub(crate) fn new(issued: u64, errors: u64, timed: u64, took: Millis) -> Self {
        Self { issued: issued.max(errors), errors, timed: (timed, took.0) }
    }
    pub(crate) fn add(&mut self, of: Self) {
        self.issued = self.issued.saturating_add(of.issued);
        self.errors = self.errors.saturating_add(of.errors);
        self.timed = (self.timed.0.saturating_add(of.timed.0), self.timed.1.saturating_add(of.timed.1));
    }
    pub(crate) fn without(self, of: Self) -> Self {
        Self {
            issued: self.issued.saturating_sub(of.issued),
            errors: self.errors.saturating_sub(of.errors),
            timed: (self.timed.0.saturating_sub(of.timed.0), self.timed.1.saturating_sub(of.timed.1)),
        }
    }
}
