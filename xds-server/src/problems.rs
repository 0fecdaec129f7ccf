//! Holds the latest problems, and decides when they are determined again.
//!
//! A round reads every endpoint and every proxy's stream. Its result is therefore reused for a multiple of the
//! processor time that it took, so that a large fleet cannot keep a core busy.

use crate::runtime::lock;
use std::sync::{Arc, Mutex};
use tidegate_api::conditions::Condition;
use tidegate_api::problems::Problems;
use tidegate_conditions::problems::Continuity;
use tidegate_domain::{Millis, Mono, Revision};

/// The rest after a round while an operator is looking, or something has happened.
const BUSY_REST_FACTOR: u64 = 10;
/// The rest after a round while nothing happens.
const IDLE_REST_FACTOR: u64 = 300;
/// A round that costs less needs no rest before a request, so the answers about a small fleet are always fresh.
const NEGLIGIBLE_COST: Millis = Millis(10);
/// The slow checks run at most this often, and only while the problems are being requested.
const SLOW_CHECK_INTERVAL: Millis = Millis(60_000);
/// An older result of theirs is not used.
const SLOW_CHECK_AGE_MAX: Millis = Millis(180_000);

/// Cheap signs that the problems may have changed.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Activity {
    pub(crate) generation: u64,
    pub(crate) alarms: usize,
    pub(crate) findings: usize,
    pub(crate) failing_services: usize,
}

struct Round {
    problems: Arc<Problems>,
    activity: Activity,
    ended: Mono,
    cost: Millis,
}

/// The results of the checks that read files or call other servers.
#[derive(Debug, Clone, Default)]
pub(crate) struct SlowChecks {
    pub(crate) revision: Revision,
    pub(crate) started: Mono,
    /// How the configuration directory differs from `revision`.
    pub(crate) directory: Option<String>,
    pub(crate) lines: Vec<Condition>,
}

/// Everything on which a comparison of the configuration directory depends.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Compared {
    pub(crate) files: [u8; 32],
    pub(crate) active_revision: Revision,
    pub(crate) active_policy: [u8; 32],
}

/// The last comparison of the configuration directory. Parsing a large one takes seconds.
#[derive(Default)]
pub(crate) struct LastComparison(Mutex<Option<(Compared, Option<Revision>)>>);

impl LastComparison {
    /// Calls `compare` unless its result is known. An error is not kept, because the policy may only have timed out.
    pub(crate) fn reuse_or(
        &self,
        compared: Compared,
        compare: impl FnOnce() -> Result<Option<Revision>, String>,
    ) -> Result<Option<Revision>, String> {
        let last = *lock(&self.0);
        if let Some((known, other)) = last
            && known == compared
        {
            return Ok(other);
        }
        let other = compare()?;
        *lock(&self.0) = Some((compared, other));
        Ok(other)
    }
}

#[derive(Default)]
pub(crate) struct CurrentProblems {
    pub(crate) last_comparison: LastComparison,
    /// Held during a round, so that many requests cause only one.
    pub(crate) round_lock: Arc<tokio::sync::Mutex<()>>,
    round: Mutex<Option<Round>>,
    continuity: Mutex<Continuity>,
    slow_checks: Mutex<Option<SlowChecks>>,
    last_request: Mutex<Option<Mono>>,
}

impl CurrentProblems {
    /// `None` before the first round.
    pub(crate) fn latest(&self) -> Option<Arc<Problems>> {
        lock(&self.round).as_ref().map(|round| Arc::clone(&round.problems))
    }

    /// The latest problems, unless a new round is due.
    pub(crate) fn reusable(&self, activity: Activity, is_requested: bool, now: Mono) -> Option<Arc<Problems>> {
        let guard = lock(&self.round);
        let round = guard.as_ref()?;
        if is_requested && round.cost < NEGLIGIBLE_COST {
            return None;
        }
        let is_busy = is_requested || activity != round.activity;
        let factor = if is_busy { BUSY_REST_FACTOR } else { IDLE_REST_FACTOR };
        let rest = Millis(round.cost.0.saturating_mul(factor));
        (now.since(round.ended) < rest).then(|| Arc::clone(&round.problems))
    }

    /// Stores the result of a round that took `cost`.
    pub(crate) fn publish(&self, mut problems: Problems, activity: Activity, cost: Millis, now: Mono) -> Arc<Problems> {
        lock(&self.continuity).apply(&mut problems.problems, now);
        let problems = Arc::new(problems);
        *lock(&self.round) = Some(Round { problems: Arc::clone(&problems), activity, ended: now, cost });
        problems
    }

    pub(crate) fn note_request(&self, now: Mono) {
        *lock(&self.last_request) = Some(now);
    }

    /// Whether to run the slow checks: their result is old, and someone has asked since.
    pub(crate) fn are_slow_checks_due(&self, revision: Revision, now: Mono) -> bool {
        let Some(requested) = *lock(&self.last_request) else { return false };
        lock(&self.slow_checks).as_ref().is_none_or(|slow| {
            let is_old = slow.revision != revision || now.since(slow.started) >= SLOW_CHECK_INTERVAL;
            is_old && requested > slow.started && now.since(requested) < SLOW_CHECK_INTERVAL
        })
    }

    pub(crate) fn set_slow_checks(&self, slow: SlowChecks) {
        *lock(&self.slow_checks) = Some(slow);
    }

    /// The latest slow checks, unless they are outdated.
    pub(crate) fn slow_checks(&self, revision: Revision, now: Mono) -> Option<SlowChecks> {
        let slow = lock(&self.slow_checks).clone()?;
        (slow.revision == revision && now.since(slow.started) < SLOW_CHECK_AGE_MAX).then_some(slow)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use tidegate_api::problems::Problem;

    const QUIET: Activity = Activity { generation: 1, alarms: 0, findings: 0, failing_services: 0 };

    fn problems(ids: &[&str], since_ms: i64) -> Problems {
        let problem = |id: &&str| Problem { id: (*id).to_owned(), since_ms, ..Problem::default() };
        Problems { problems: ids.iter().map(problem).collect(), ..Problems::default() }
    }

    #[test]
    fn problem_keeps_its_start_until_it_ends() {
        let current = CurrentProblems::default();
        let starts = |ids: &[&str], now_ms| -> Vec<i64> {
            let published = current.publish(problems(ids, now_ms), QUIET, Millis(0), Mono(0));
            published.problems.iter().map(|problem| problem.since_ms).collect()
        };
        assert_eq!(starts(&["a"], 1), [1]);
        assert_eq!(starts(&["a", "b"], 2), [1, 2]);
        assert_eq!(starts(&["b"], 3), [2]);
        assert_eq!(starts(&["a", "b"], 4), [4, 2]);
    }

    #[test]
    fn directory_is_compared_again_only_after_a_change_or_an_error() {
        let last = LastComparison::default();
        let compared = Compared { files: [1; 32], active_revision: Revision::default(), active_policy: [1; 32] };
        let fail = || Err("compared".to_owned());
        assert!(last.reuse_or(compared, fail).is_err());
        assert_eq!(last.reuse_or(compared, || Ok(None)), Ok(None));
        assert_eq!(last.reuse_or(compared, fail), Ok(None));
        assert!(last.reuse_or(Compared { files: [2; 32], ..compared }, fail).is_err());
        assert!(last.reuse_or(Compared { active_policy: [2; 32], ..compared }, fail).is_err());
    }

    #[test]
    fn request_or_activity_shortens_the_rest() {
        let current = CurrentProblems::default();
        current.publish(problems(&[], 0), QUIET, Millis(20), Mono(0));
        let after = |ms| Mono(0) + Millis(ms);
        assert!(current.reusable(QUIET, true, after(199)).is_some());
        assert!(current.reusable(QUIET, true, after(200)).is_none());
        assert!(current.reusable(Activity { alarms: 1, ..QUIET }, false, after(200)).is_none());
        assert!(current.reusable(QUIET, false, after(5_999)).is_some());
        assert!(current.reusable(QUIET, false, after(6_000)).is_none());
    }
}
