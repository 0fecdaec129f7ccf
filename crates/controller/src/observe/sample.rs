//! Request counts of one service in one region, as an edge reports them.

use tidegate_domain::{RegionIx, ServiceIx};

/// One service in one region.
pub(crate) type Site = (ServiceIx, RegionIx);

/// One report's counts for a site or an endpoint, summed over classes.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(crate) struct RequestCounts {
    pub(crate) issued: u64,
    pub(crate) errors: u64,
    /// The errors that the edge puts down to one client or one kind of request.
    pub(crate) isolated: u64,
    /// Requests that ended well, unlike those that hang. Edges report this only for a site.
    pub(crate) completed: u64,
}

impl RequestCounts {
    /// A failed request may have been issued in an earlier interval, so `issued` is raised to at least `errors`.
    pub(crate) fn new(issued: u64, errors: u64) -> Self {
        Self { issued: issued.max(errors), errors, ..Self::default() }
    }
    /// The errors that count against the place.
    pub(crate) fn failures(self) -> u64 {
        self.errors.saturating_sub(self.isolated)
    }
    /// Only the successful requests.
    pub(crate) fn successes(self) -> Self {
        Self { issued: self.issued.saturating_sub(self.errors), completed: self.completed, ..Self::default() }
    }
    pub(crate) fn add(&mut self, other: Self) {
        self.issued = self.issued.saturating_add(other.issued);
        self.errors = self.errors.saturating_add(other.errors);
        self.isolated = self.isolated.saturating_add(other.isolated);
        self.completed = self.completed.saturating_add(other.completed);
    }
    /// The counts of a site without those of one of its endpoints.
    pub(crate) fn without(self, other: Self) -> Self {
        Self {
            issued: self.issued.saturating_sub(other.issued),
            errors: self.errors.saturating_sub(other.errors),
            isolated: self.isolated.saturating_sub(other.isolated),
            // Any of the other's requests that did not fail may have completed.
            completed: self.completed.saturating_sub(other.successes().issued),
        }
    }
}
