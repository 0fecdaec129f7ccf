//! Unit tests for streaks, timeouts, the schedule and the self-check.

use super::world::http_check;
use crate::probe::schedule::Schedule;
use crate::probe::selfcheck::{ConnectivityChange, SelfCheck};
use crate::probe::tracker::{Outcome, TargetTracker, Tuning};
use tidegate_domain::{CheckKind, HealthCheck, Millis, Mono, RttClass, TargetState};

const OK: Outcome = Outcome::Answered { rtt_us: 2_000 };
const SLOW: Outcome = Outcome::Answered { rtt_us: 90_000 };
const BAD: Outcome = Outcome::Failed;

fn states(outcomes: &[Outcome]) -> Vec<TargetState> {
    let mut tracker = TargetTracker::default();
    let tuning = Tuning::default();
    let take = |outcome: &Outcome| {
        tracker.record(*outcome, &http_check(), &tuning);
        tracker.state()
    };
    outcomes.iter().map(take).collect()
}

#[test]
fn state_follows_streaks_and_first_answer() {
    use TargetState::{Failing, Ok, Slow, Unseen};
    assert_eq!(states(&[OK, BAD, BAD, OK, BAD, BAD, BAD]), [Ok, Ok, Ok, Ok, Ok, Ok, Failing]);
    assert_eq!(states(&[BAD, OK, BAD, BAD, BAD, OK, OK]), [Unseen, Ok, Ok, Ok, Failing, Failing, Ok]);
    // At startup, too, failing takes exactly the full streak.
    assert_eq!(states(&[BAD, BAD, BAD, BAD]), [Unseen, Unseen, Failing, Failing]);
    let mut slow = vec![OK; 10];
    slow.extend([SLOW, SLOW, SLOW, OK, OK]);
    assert_eq!(states(&slow)[9..], [Ok, Ok, Ok, Slow, Slow, Ok]);
    // Not slow before there is a baseline, nor below the floor.
    assert_eq!(states(&[OK, SLOW, SLOW, SLOW]), [Ok; 4]);
    let mut quick = vec![Outcome::Answered { rtt_us: 300 }; 10];
    quick.extend([Outcome::Answered { rtt_us: 40_000 }; 5]);
    assert_eq!(states(&quick).last(), Some(&Ok));
}

fn answers(tracker: &mut TargetTracker, count: u32, rtt_us: u64) {
    for _ in 0..count {
        tracker.record(Outcome::Answered { rtt_us }, &http_check(), &Tuning::default());
    }
}

#[test]
fn time_outs_follow_the_targets_own_round_trip() {
    let (mut tracker, tuning) = (TargetTracker::default(), Tuning::default());
    assert_eq!(tracker.connect_timeout(&http_check(), &tuning), Millis(1_000));
    assert_eq!(tracker.rtt_class(), RttClass(15));
    answers(&mut tracker, 50, 40_000);
    assert_eq!(tracker.connect_timeout(&http_check(), &tuning), Millis(370));
    assert_eq!(tracker.rtt_class(), RttClass(6), "40 ms lies below 64");
    // A hundred slow answers do not make slow the norm.
    answers(&mut tracker, 100, 300_000);
    assert_eq!(tracker.state(), TargetState::Slow);
    // Never over the check's own limit.
    answers(&mut tracker, 5_000, 900_000);
    assert_eq!(tracker.connect_timeout(&http_check(), &tuning), Millis(1_000));
}

#[test]
fn timeout_allows_for_network_distance() {
    let tuning = Tuning::default();
    let tight = |kind: CheckKind| HealthCheck { kind, timeout: Millis(400), ..http_check() };
    let http = |tls| tight(CheckKind::Http { path: "/up".to_owned(), tls, host: None });
    let far = |check: &HealthCheck, opened_us| {
        let mut tracker = TargetTracker::default();
        (tracker.record_connect(opened_us, check, &tuning), tracker.connect_timeout(check, &tuning))
    };
    // Two round trips of 210 ms leave no time in 400 ms; the margin is added to them.
    assert_eq!(far(&http(false), 210_000), (true, Millis(670)));
    assert_eq!(far(&http(true), 210_000), (true, Millis(880)));
    assert_eq!(far(&tight(CheckKind::Tcp), 210_000), (true, Millis(460)));
    assert_eq!(far(&http(false), 300), (false, Millis(400)), "a nearby target uses the check's timeout");
    let hasty = HealthCheck { timeout: Millis(20), ..http(false) };
    assert_eq!(far(&hasty, 300), (false, Millis(20)), "the margin does not lengthen a short limit");
    // A target that moves further away is relearned even though its probes time out.
    let mut tracker = TargetTracker::default();
    let (check, mut probes) = (http(false), 0);
    tracker.record_connect(1_000, &check, &tuning);
    (0..50).for_each(|_| _ = tracker.record(Outcome::Answered { rtt_us: 2_500 }, &check, &tuning));
    assert_eq!(tracker.connect_timeout(&check, &tuning), Millis(257));
    while tracker.connect_timeout(&check, &tuning) < Millis(430) {
        assert!(!tracker.record_connect(210_000, &check, &tuning), "only the first probe is discarded");
        probes += 1;
        assert!(probes < 30, "not learned");
    }
}

#[test]
fn round_trip_classes_are_powers_of_two() {
    let cases = [(100, 0), (999, 0), (1_000, 1), (1_999, 1), (2_000, 2), (3_999, 2), (4_000, 3), (60_000_000, 14)];
    for (rtt_us, class) in cases {
        let mut tracker = TargetTracker::default();
        tracker.record(Outcome::Answered { rtt_us }, &http_check(), &Tuning::default());
        assert_eq!(tracker.rtt_class(), RttClass(class), "{rtt_us} us");
    }
}

#[test]
fn starts_are_spread_and_missed_ones_are_skipped() {
    let mut intervals = vec![Some(Millis(500)); 500];
    intervals[7] = None;
    let start = Mono(1_000_000_000);
    let mut schedule = Schedule::new(&intervals, start);
    let mut seen = vec![0; 500];
    for ms in 0..1_000 {
        let due = schedule.due(start + Millis(ms));
        assert!(due.len() <= 2, "{} starts in one millisecond", due.len());
        due.iter().for_each(|s| seen[s.target] += 1);
    }
    assert_eq!(seen[7], 0);
    assert!(seen.iter().enumerate().all(|(i, n)| *n == 2 || i == 7));
    // After a pause of 10 s each target starts once, keeping its phase, not twenty times.
    let late = schedule.due(start + Millis(11_000));
    assert_eq!(late.len(), 499);
    assert!(schedule.next() > Some(start + Millis(11_000)));
}

#[test]
fn pause_invalidates_probes_and_marks_the_vantage_unreliable() {
    let mut self_check = SelfCheck::default();
    let at = |ms| Mono(1_000_000_000) + Millis(ms);
    assert!(!self_check.on_event(at(0), Millis(500)));
    assert!(!self_check.on_event(at(400), Millis(500)));
    assert!(self_check.on_event(at(1_400), Millis(500)));
    assert!(self_check.own().unreliable);
    assert!(!self_check.counts(at(390)) && self_check.counts(at(1_400)));
    (0..49).for_each(|i| assert!(!self_check.on_event(at(1_400 + i * 20), Millis(500))));
    assert!(self_check.own().unreliable, "two rounds are not over");
    self_check.on_event(at(2_400), Millis(500));
    assert!(!self_check.own().unreliable);
    // A ten-minute probe interval does not make the vantage unreliable for twenty minutes.
    assert!(self_check.on_event(at(4_000), Millis(600_000)));
    (1..=150).for_each(|i| assert!(!self_check.on_event(at(4_000 + i * 20), Millis(600_000))));
    assert!(!self_check.own().unreliable);
}

#[test]
fn connectivity_returns_with_two_references_in_two_networks() {
    use ConnectivityChange::{Established, Restored, Unchanged};
    let mut self_check = SelfCheck::default();
    self_check.set_references(vec!["a".to_owned(), "a".to_owned(), "b".to_owned()]);
    let mut check = |index, reached| self_check.reference(index, reached);
    // Two references in one network are not enough.
    assert_eq!(
        [check(0, true), check(1, true), check(2, true), check(2, true)],
        [Unchanged, Unchanged, Established, Unchanged]
    );
    assert_eq!([check(2, false), check(2, true)], [Unchanged; 2], "one failure is not a loss");
    assert_eq!([check(2, false), check(2, false), check(2, true)], [Unchanged, Unchanged, Restored]);
    // One reference per network is enough.
    assert_eq!([check(0, false), check(0, false), check(0, true)], [Unchanged; 3]);
    // New references reset whether connectivity was ever established.
    self_check.reference(2, false);
    self_check.reference(2, false);
    self_check.set_references(vec!["c".to_owned()]);
    assert_eq!([self_check.reference(0, true), self_check.reference(0, true)], [Established, Unchanged]);
    // A connected vantage stays connected with new references, unless one of them fails first.
    self_check.set_references(vec!["d".to_owned()]);
    assert_eq!([self_check.reference(0, true), self_check.reference(0, true)], [Unchanged; 2]);
    self_check.set_references(vec!["e".to_owned()]);
    assert_eq!([self_check.reference(0, false), self_check.reference(0, true)], [Unchanged, Established]);
}

#[test]
fn references_count_by_network_and_tolerate_one_failure() {
    let mut self_check = SelfCheck::default();
    self_check.set_references(vec!["a".to_owned(), "a".to_owned(), "b".to_owned()]);
    let counts = |self_check: &SelfCheck| (self_check.own().references_reached, self_check.own().reference_networks);
    assert_eq!(counts(&self_check), (0, 0));
    assert!(self_check.own().unreliable, "no results yet");
    (0..3).for_each(|i| _ = self_check.reference(i, true));
    assert_eq!(counts(&self_check), (3, 2));
    assert!(!self_check.own().unreliable);
    self_check.reference(2, false);
    assert_eq!(counts(&self_check), (3, 2));
    self_check.reference(2, false);
    assert_eq!(counts(&self_check), (2, 1));
    self_check.reference(9, true);
    // At startup one lost packet leaves the reference unknown until the next attempt.
    self_check.set_references(vec!["a".to_owned()]);
    self_check.reference(0, false);
    assert_eq!((counts(&self_check), self_check.own().unreliable), ((0, 0), true));
    self_check.reference(0, false);
    assert_eq!((counts(&self_check), self_check.own().unreliable), ((0, 0), false));
    self_check.set_references(vec!["b".to_owned()]);
    self_check.reference(0, false);
    self_check.reference(0, true);
    assert_eq!((counts(&self_check), self_check.own().unreliable), ((1, 1), false));
}
