//! Checks whether the errors for which a canary was rolled back have ended with it.
//!
//! A fault of the application that begins during a canary fails it too. Only the requests after the rollback show which
//! of the two was the cause.

use crate::observe::canary::request_stats;
use crate::protocol::input::ClassLoad;
use std::slice;
use tidegate_planner::canary::{RequestStats, error_regression};

/// A rollback that this server carried out.
#[derive(Debug)]
pub(crate) struct RollbackCheck {
    pub(crate) rollout: u64,
    pub(crate) edge: String,
    /// `None` if it was rolled back for something other than failed requests.
    pub(crate) errors: Option<CanaryErrors>,
}

/// The requests among which a canary's errors rose, and the same requests after the rollback.
#[derive(Debug)]
pub(crate) struct CanaryErrors {
    /// `None` stands for all of the edge's requests.
    class: Option<String>,
    during: RequestStats,
    after: RequestStats,
}

impl CanaryErrors {
    pub(crate) fn new(class: Option<String>, during: RequestStats) -> Self {
        Self { class, during, after: RequestStats::default() }
    }

    /// Counts a report from after the rollback. Only the first ones count, because any fault ends in time.
    pub(crate) fn record(&mut self, classes: &[ClassLoad]) {
        if self.has_enough_requests() {
            return;
        }
        let Some(class) = &self.class else {
            self.after.append(request_stats(classes));
            return;
        };
        for load in classes.iter().filter(|load| load.class == *class) {
            self.after.append(request_stats(slice::from_ref(load)));
        }
    }

    /// Fewer requests than the canary had could miss a rare error by chance.
    fn has_enough_requests(&self) -> bool {
        self.after.is_significant() && self.after.issued >= self.during.issued
    }

    pub(crate) fn have_ended(&self) -> bool {
        self.has_enough_requests() && error_regression(&self.after, &self.during).is_some()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::protocol::input::RegionLoad;
    use tidegate_domain::Millis;

    fn stats(issued: u64, failed: u64) -> RequestStats {
        RequestStats { issued, failed, period: Millis(1_000) }
    }

    fn load(class: &str, issued: u64, errors: u64) -> ClassLoad {
        let regions = vec![RegionLoad { issued, errors, ..RegionLoad::default() }];
        ClassLoad { class: class.to_owned(), interval: Millis(1_000), dropped: 0, regions }
    }

    #[test]
    fn rare_errors_need_as_many_requests_as_showed_them() {
        for (later_errors, have_ended) in [(0, true), (1, true), (6, false)] {
            let mut errors = CanaryErrors::new(None, stats(200, 6));
            errors.record(&[load("shop", 20, 0)]);
            assert!(!errors.have_ended());
            errors.record(&[load("shop", 180, later_errors)]);
            assert_eq!(errors.have_ended(), have_ended, "{later_errors} errors");
        }
    }

    #[test]
    fn large_class_does_not_hide_that_a_small_one_still_fails() {
        for (later_errors, have_ended) in [(0, true), (20, false)] {
            let mut errors = CanaryErrors::new(Some("small".to_owned()), stats(20, 20));
            errors.record(&[load("large", 10_000, 0), load("small", 20, later_errors)]);
            assert_eq!(errors.have_ended(), have_ended, "{later_errors} errors");
        }
    }

    #[test]
    fn errors_that_end_later_did_not_end_with_the_rollback() {
        let mut errors = CanaryErrors::new(None, stats(20, 20));
        errors.record(&[load("shop", 20, 20)]);
        errors.record(&[load("shop", 1_000, 0)]);
        assert!(!errors.have_ended());
    }
}
