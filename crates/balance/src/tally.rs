//! Follows a run of failures at one place, from the counts in one proxy's reports.
//!
//! A proxy sends little to a place that fails, so a window of a few seconds holds too few requests to judge it, and
//! earlier successes hide the failures. A tally therefore ages by requests: like a score, it gains points for failures
//! and loses one for each success, and it ends when none is left. Counts name no kinds or clients, so a verdict takes
//! more failures here than in a [`crate::Judge`].

use crate::usual::POINTS_MAX;
use std::time::Duration;

/// This many successes in a row end a tally.
const POINTS_LIMIT: u64 = 3 * POINTS_MAX as u64;
/// A longer pause between failures ends it too, because the place may have recovered unobserved.
const GAP_MAX: Duration = Duration::from_secs(20);
/// While the proxy has a verdict, only its trials fail, and those may be rarer.
const TRIAL_GAP_MAX: Duration = Duration::from_secs(60);
/// Beyond this many requests, the earlier counts are halved.
const REQUESTS_KEPT: u64 = 256;
/// Fewer failures say nothing, however long they go on.
const FAILURES_MIN: u64 = 3;
/// This many failures are a verdict, if they are most of the requests.
const VERDICT_FAILURES: u64 = 20;
/// The proxy's own verdict is lasting once its trials have failed for this long. Until then its detours serve the users.
const VERDICT_LASTS: Duration = Duration::from_secs(30);
/// A proxy acquits a place that fails only some requests now and then. A new verdict within this time continues the last.
const RELAPSE: Duration = Duration::from_secs(5);

/// What a proxy itself says about a place.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord)]
pub enum Opinion {
    /// It does not judge places.
    #[default]
    None,
    Serving,
    Failing,
}

/// One report of one proxy on one place.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Results {
    pub successes: u64,
    pub failures: u64,
    pub opinion: Opinion,
}

/// When a proxy first and last reported its verdict.
#[derive(Debug, Clone, Copy)]
struct Reported {
    first: Duration,
    last: Duration,
}

#[derive(Debug, Clone, Copy)]
pub struct Tally {
    points: u64,
    requests: u64,
    failures: u64,
    began: Duration,
    last_failure: Duration,
    opinion: Opinion,
    verdict: Option<Reported>,
}

impl Tally {
    /// The tally after one more report, or `None` if the place is not suspect.
    #[must_use]
    pub fn after(earlier: Option<Self>, results: Results, now: Duration) -> Option<Self> {
        let earlier = earlier.filter(|tally| !tally.has_lapsed(now));
        let mut tally = earlier.or_else(|| (results.failures > 0).then(|| Self::new(now)))?;
        tally.count(results, now);
        tally.hear(results.opinion, now);
        (tally.points > 0 || tally.verdict.is_some()).then_some(tally)
    }

    fn new(now: Duration) -> Self {
        Self {
            points: 0,
            requests: 0,
            failures: 0,
            began: now,
            last_failure: now,
            opinion: Opinion::None,
            verdict: None,
        }
    }

    fn count(&mut self, Results { successes, failures, .. }: Results, now: Duration) {
        let gained = self.points.saturating_add(failures.saturating_mul(POINTS_MAX.into()));
        self.points = gained.saturating_sub(successes).min(POINTS_LIMIT);
        if self.requests > REQUESTS_KEPT {
            self.requests = self.requests.div_ceil(2);
            self.failures = self.failures.div_ceil(2);
        }
        self.requests = self.requests.saturating_add(successes).saturating_add(failures);
        self.failures = self.failures.saturating_add(failures);
        if failures > 0 {
            self.last_failure = now;
        }
    }

    fn hear(&mut self, opinion: Opinion, now: Duration) {
        // A proxy reports nothing about a place between its trials, so only a report without the verdict ends it.
        let was_failing = self.opinion == Opinion::Failing;
        let earlier = self.verdict.filter(|verdict| was_failing || now <= verdict.last + RELAPSE);
        let first = earlier.map_or(now, |verdict| verdict.first);
        let is_or_was_failing = opinion == Opinion::Failing || was_failing;
        self.verdict = if is_or_was_failing { Some(Reported { first, last: now }) } else { earlier };
        if was_failing && opinion == Opinion::Serving {
            // Its trials have succeeded, so the counts describe a fault that is over.
            self.requests = 0;
            self.failures = 0;
            self.began = now;
        }
        self.opinion = opinion;
    }

    #[must_use]
    pub fn has_lapsed(&self, now: Duration) -> bool {
        now > self.last_failure + if self.opinion == Opinion::Failing { TRIAL_GAP_MAX } else { GAP_MAX }
    }

    /// What the proxy said in its last report on the place.
    #[must_use]
    pub fn opinion(&self) -> Opinion {
        self.opinion
    }

    #[must_use]
    pub fn requests(&self) -> u64 {
        self.requests
    }

    #[must_use]
    pub fn failures(&self) -> u64 {
        self.failures
    }

    /// The time of its first failure.
    #[must_use]
    pub fn began(&self) -> Duration {
        self.began
    }

    /// Whether the place has failed within `period`, or the proxy still avoids it.
    #[must_use]
    pub fn is_current(&self, period: Duration, now: Duration) -> bool {
        now <= self.last_failure + if self.opinion == Opinion::Failing { GAP_MAX } else { period }
    }

    /// Whether it has more than a stray failure.
    #[must_use]
    pub(crate) fn is_notable(&self) -> bool {
        self.failures >= FAILURES_MIN
    }

    /// Whether a proxy that does not judge has seen most requests fail for `period`, however few they were.
    #[must_use]
    pub fn keeps_failing(&self, period: Duration) -> bool {
        self.opinion == Opinion::None && self.mostly_fails(FAILURES_MIN, period)
    }

    /// Whether the proxy's own verdict is lasting.
    #[must_use]
    pub fn has_lasting_verdict(&self) -> bool {
        let is_lasting = |verdict: Reported| verdict.first + VERDICT_LASTS <= self.last_failure;
        self.opinion == Opinion::Failing && self.verdict.is_some_and(is_lasting)
    }

    /// Whether many requests, and most of them, have failed for `period`.
    #[must_use]
    pub fn has_verdict_by_counts(&self, period: Duration) -> bool {
        self.mostly_fails(VERDICT_FAILURES, period)
    }

    fn mostly_fails(&self, failures_min: u64, period: Duration) -> bool {
        let is_majority = self.failures.saturating_mul(2) >= self.requests;
        self.failures >= failures_min && is_majority && self.began + period <= self.last_failure
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const PERIOD: Duration = Duration::from_secs(5);

    /// The tally after these reports of (second, successes, failures, opinion).
    fn after(reports: impl IntoIterator<Item = (u64, u64, u64, Opinion)>) -> Option<Tally> {
        reports.into_iter().fold(None, |tally, (second, successes, failures, opinion)| {
            Tally::after(tally, Results { successes, failures, opinion }, Duration::from_secs(second))
        })
    }

    fn has_verdict(reports: impl IntoIterator<Item = (u64, u64, u64, Opinion)>) -> bool {
        after(reports).is_some_and(|tally| tally.has_lasting_verdict() || tally.has_verdict_by_counts(PERIOD))
    }

    fn each_second(seconds: u64, successes: u64, failures: u64) -> Vec<(u64, u64, u64, Opinion)> {
        (0..seconds).map(|second| (second, successes, failures, Opinion::None)).collect()
    }

    #[test]
    fn usual_errors_open_no_tally_and_successes_end_one() {
        assert!(after(each_second(60, 95, 5)).is_none());
        let outage = each_second(60, 0, 100);
        assert!(after([outage.clone(), vec![(60, 17, 0, Opinion::None)]].concat()).is_some());
        assert!(after([outage, vec![(60, 18, 0, Opinion::None)]].concat()).is_none());
    }

    #[test]
    fn verdict_from_counts_takes_twenty_failures_that_go_on_and_are_most_requests() {
        assert!(has_verdict(each_second(20, 0, 1)), "one request a second adds up");
        assert!(!has_verdict(each_second(19, 0, 1)));
        assert!(has_verdict(each_second(6, 0, 20)));
        assert!(!has_verdict(each_second(5, 0, 20)), "a short burst");
        assert!(!has_verdict(each_second(60, 6, 4)), "most succeed");
        assert!(!has_verdict((0..30).map(|minute| (minute * 60, 0, 1, Opinion::None))), "rare failures");
    }

    #[test]
    fn verdict_of_the_proxy_counts_once_its_trials_have_failed_for_thirty_seconds() {
        // Only writes fail, so most requests succeed.
        let trials = |last: u64| (0..=last).map(|second| (second, 100, u64::from(second % 10 == 0), Opinion::Failing));
        assert!(!has_verdict(trials(29)));
        assert!(has_verdict(trials(30)));
        assert!(!has_verdict(trials(30).chain([(31, 100, 0, Opinion::Serving)])), "its trials succeeded");
        let acquitted = (0..8).map(|second| (second, 0, 10, Opinion::Failing)).chain([(8, 1, 0, Opinion::Serving)]);
        assert!(!has_verdict(acquitted), "nor do the earlier counts last");
        assert!(has_verdict([0, 40].map(|second| (second, 0, 1, Opinion::Failing))), "rare trials");
        let unrenewed = (0..=34).map(|second| (second, 100, u64::from(second == 0), Opinion::Failing));
        assert!(!has_verdict(unrenewed));
    }

    #[test]
    fn quick_relapses_continue_a_verdict_but_repeated_short_faults_do_not() {
        let failing_for = |length: u64, every: u64| {
            (0..=120).map(move |second| match second % every < length {
                true => (second, 30, 1, Opinion::Failing),
                false => (second, 30, 0, Opinion::Serving),
            })
        };
        assert!(has_verdict(failing_for(8, 10)));
        assert!(!has_verdict(failing_for(8, 20)));
    }
}
