//! Remembers what is usual for each kind of request: how long it takes, and how often it fails.

use crate::request::Kind;
use std::collections::BTreeMap;
use std::time::Duration;

/// The points of a failure that is rare for its kind.
pub(crate) const POINTS_MAX: u32 = 6;
const KINDS_MAX: usize = 256;
const DEADLINES: [Duration; 7] = [
    Duration::from_secs(1),
    Duration::from_secs(2),
    Duration::from_secs(4),
    Duration::from_secs(8),
    Duration::from_secs(16),
    Duration::from_secs(32),
    Duration::from_secs(64),
];
/// A kind has no deadline until this many of its requests were timed.
const TIMED_MIN: u32 = 20;
/// At this count all of a kind's times are halved, so that old ones fade.
const TIMED_MAX: u32 = 1_024;
/// At most one request in this many may miss its kind's deadline.
const LATE_ONE_IN: u32 = 50;
/// In a full table, each timed request keeps its kind for this many more results of others. So a flood of paths that
/// never recur displaces no busy kind, and a kind that is no longer requested still leaves.
const KEPT_PER_REQUEST: u64 = 64;

#[derive(Debug, Default)]
struct History {
    timed: u32,
    /// How many of them missed each of the [`DEADLINES`].
    missed: [u32; DEADLINES.len()],
    /// One bit for each of the latest results, set for a failure.
    failures: u128,
    /// The value of [`Usual::results`] at its latest result.
    used_at: u64,
}

impl History {
    /// The index of the first deadline that nearly all of its requests have met.
    fn deadline_step(&self) -> Option<usize> {
        if self.timed < TIMED_MIN {
            return None;
        }
        self.missed.iter().position(|missed| missed * LATE_ONE_IN <= self.timed)
    }

    fn deadline(&self) -> Option<Duration> {
        Some(DEADLINES[self.deadline_step()?])
    }

    fn kept_until(&self) -> u64 {
        self.used_at + u64::from(self.timed) * KEPT_PER_REQUEST
    }
}

#[derive(Debug, Default)]
pub(crate) struct Usual {
    kinds: BTreeMap<Kind, History>,
    results: u64,
}

impl Usual {
    pub(crate) fn deadline(&self, kind: Kind) -> Option<Duration> {
        self.kinds.get(&kind)?.deadline()
    }

    /// Whether a request of this kind soon shows whether a place works.
    pub(crate) fn suits_a_trial(&self, kind: Kind) -> bool {
        let shortest = self.kinds.values().filter_map(History::deadline).min();
        self.deadline(kind) == shortest && self.points_for_failing(kind) > 0
    }

    /// A kind that was never seen is assumed to work, so that a proxy which has just started can judge too.
    pub(crate) fn points_for_failing(&self, kind: Kind) -> u32 {
        let failures = self.kinds.get(&kind).map_or(0, |history| history.failures.count_ones());
        points(failures, u128::BITS)
    }

    pub(crate) fn points_for_lateness(&self, kind: Kind) -> u32 {
        let Some(history) = self.kinds.get(&kind) else { return 0 };
        history.deadline_step().map_or(0, |step| points(history.missed[step], history.timed))
    }

    /// Learns how long a request waited that did not fail.
    pub(crate) fn learn_wait(&mut self, kind: Kind, waited: Duration) {
        let history = self.history(kind);
        history.failures <<= 1;
        history.timed += 1;
        for (missed, deadline) in history.missed.iter_mut().zip(DEADLINES) {
            *missed += u32::from(waited >= deadline);
        }
        if history.timed >= TIMED_MAX {
            history.timed /= 2;
            history.missed = history.missed.map(|missed| missed / 2);
        }
    }

    pub(crate) fn learn_failure(&mut self, kind: Kind) {
        let history = self.history(kind);
        history.failures = history.failures << 1 | 1;
    }

    fn history(&mut self, kind: Kind) -> &mut History {
        if self.kinds.len() >= KINDS_MAX
            && !self.kinds.contains_key(&kind)
            && let Some((&least_used, _)) = self.kinds.iter().min_by_key(|(_, history)| history.kept_until())
        {
            self.kinds.remove(&least_used);
        }
        self.results += 1;
        let history = self.kinds.entry(kind).or_default();
        history.used_at = self.results;
        history
    }
}

/// The points of a result that came `times` times `among` earlier ones: none if half did, and one for each halving.
fn points(times: u32, among: u32) -> u32 {
    let rarity = f64::from(among + 1) / f64::from(2 * times + 1);
    rarity.log2().round().clamp(0.0, f64::from(POINTS_MAX)) as u32
}

#[cfg(test)]
mod tests {
    use super::*;

    const QUICK: Duration = Duration::from_millis(15);

    fn page(name: &str) -> Kind {
        Kind::of("GET", name)
    }

    /// A kind of its own for each number.
    fn unique(number: usize) -> Kind {
        page(&format!("{number:b}").replace('0', "a").replace('1', "b"))
    }

    #[test]
    fn ids_do_not_make_a_new_kind_but_methods_and_names_do() {
        assert_eq!(page("/orders/17/items"), page("/orders/9f3a-77/items"));
        assert_ne!(page("/orders/17"), page("/reports/17"));
        assert_ne!(page("/orders"), Kind::of("POST", "/orders"));
    }

    #[test]
    fn deadline_is_the_first_that_nearly_all_requests_met() {
        let mut usual = Usual::default();
        let search = page("/search");
        for _ in 0..19 {
            usual.learn_wait(search, QUICK);
        }
        assert_eq!(usual.deadline(search), None);
        for _ in 19..98 {
            usual.learn_wait(search, QUICK);
        }
        usual.learn_wait(search, Duration::from_secs(3));
        usual.learn_wait(search, Duration::from_secs(7));
        assert_eq!(usual.deadline(search), Some(Duration::from_secs(1)));
        usual.learn_wait(search, Duration::from_secs(7));
        assert_eq!(usual.deadline(search), Some(Duration::from_secs(4)));
    }

    #[test]
    fn failure_earns_fewer_points_the_more_usual_it_is() {
        let mut usual = Usual::default();
        let broken = page("/broken");
        assert_eq!(usual.points_for_failing(broken), POINTS_MAX);
        for _ in 0..8 {
            usual.learn_failure(broken);
        }
        assert_eq!(usual.points_for_failing(broken), 3);
        for _ in 8..64 {
            usual.learn_failure(broken);
        }
        assert_eq!(usual.points_for_failing(broken), 0);
        for _ in 0..128 {
            usual.learn_wait(broken, QUICK);
        }
        assert_eq!(usual.points_for_failing(broken), POINTS_MAX);
    }

    #[test]
    fn flood_of_paths_is_bounded_and_displaces_only_kinds_that_are_no_longer_requested() {
        let mut usual = Usual::default();
        for _ in 0..TIMED_MIN {
            usual.learn_wait(page("/busy"), QUICK);
            usual.learn_wait(page("/retired"), QUICK);
        }
        for number in 0..5_000 {
            usual.learn_wait(unique(number), QUICK);
            if number % 1_000 == 0 {
                usual.learn_wait(page("/busy"), QUICK);
            }
        }
        assert_eq!(usual.kinds.len(), KINDS_MAX);
        assert!(usual.deadline(page("/busy")).is_some());
        assert!(usual.deadline(page("/retired")).is_none());
    }
}
