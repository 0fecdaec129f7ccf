//! Limits the retries of error responses while they do not help.
//!
//! When every backend answers 503, retries only multiply the load on whatever has failed. But when one region does, they
//! hide it. So only the retries of a request that fails all the same are charged. Failed connections never are.

use std::sync::atomic::{AtomicU32, Ordering};

/// The cost of one wasted retry. Each failed request pays off 1, so one in ten may be retried once for ever.
const RETRY_COST: u32 = 10;
/// No error response is retried while the debt is this high.
const DEBT_LIMIT: u32 = 10 * RETRY_COST;
/// Requests that are already retrying can take the debt beyond the limit, up to this. More would hide for too long that
/// another region has recovered.
const DEBT_MAX: u32 = DEBT_LIMIT + 2 * RETRY_COST;

/// The budget of one cluster.
#[derive(Debug, Default)]
pub(crate) struct ErrorRetryBudget {
    debt: AtomicU32,
}

impl ErrorRetryBudget {
    pub(crate) fn allows_retry(&self) -> bool {
        self.debt.load(Ordering::Relaxed) < DEBT_LIMIT
    }

    /// Some backend works, so retries may help again at once.
    pub(crate) fn request_succeeded(&self) {
        if self.debt.load(Ordering::Relaxed) > 0 {
            self.update(|debt| debt.min(DEBT_LIMIT).saturating_sub(RETRY_COST));
        }
    }

    /// Charges a request that ended with an error response, after `retries` retries of earlier ones.
    pub(crate) fn request_failed(&self, retries: u32) {
        self.update(|debt| debt.saturating_add(retries.saturating_mul(RETRY_COST)).saturating_sub(1).min(DEBT_MAX));
    }

    fn update(&self, change: impl Fn(u32) -> u32) {
        let _ = self.debt.try_update(Ordering::Relaxed, Ordering::Relaxed, |debt| Some(change(debt)));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn fail(budget: &ErrorRetryBudget) -> u32 {
        let retries = if budget.allows_retry() { 2 } else { 0 };
        budget.request_failed(retries);
        retries
    }

    #[test]
    fn wasted_retries_add_a_tenth_and_one_success_allows_more() {
        let budget = ErrorRetryBudget::default();
        let retries: u32 = (0..1_000).map(|_| fail(&budget)).sum();
        assert!((100..=112).contains(&retries), "{retries}");
        budget.request_failed(500);
        budget.request_succeeded();
        assert!(budget.allows_retry());
    }

    #[test]
    fn one_broken_page_does_not_use_up_the_budget() {
        let budget = ErrorRetryBudget::default();
        for _ in 0..1_000 {
            assert_eq!(fail(&budget), 2);
            budget.request_succeeded();
            budget.request_succeeded();
        }
    }
}
