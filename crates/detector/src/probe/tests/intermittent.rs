//! Targets that fail intermittently, and targets that die while doing so.

use super::world::http_check;
use crate::probe::tracker::{Outcome, TargetTracker, Tuning};
use tidegate_domain::TargetState::{self, Failing, Ok, Slow};
use tidegate_domain::{HealthCheck, Millis};

const OK: Outcome = Outcome::Answered { rtt_us: 2_000 };
const BAD: Outcome = Outcome::Failed;
const LOST: Outcome = Outcome::Silent;

fn check(unhealthy_after: u8) -> HealthCheck {
    HealthCheck { interval: Millis(500), timeout: Millis(400), unhealthy_after, healthy_after: 3, ..http_check() }
}

/// Marsaglia's xorshift (2003): the same numbers on every machine.
struct Xorshift(u64);
impl Xorshift {
    fn of(seed: u64) -> Self {
        let mut rng = Self((seed + 1).wrapping_mul(0x9e37_79b9_7f4a_7c15));
        (0..20).for_each(|_| _ = rng.below_hundred());
        rng
    }
    fn below_hundred(&mut self) -> u64 {
        self.0 ^= self.0 << 13;
        self.0 ^= self.0 >> 7;
        self.0 ^= self.0 << 17;
        (self.0 >> 32) % 100
    }
    fn result(&mut self, percent: u64) -> Outcome {
        if self.below_hundred() < percent { BAD } else { OK }
    }
}

struct Target {
    tracker: TargetTracker,
    check: HealthCheck,
}
impl Target {
    /// A target with a clean history.
    fn new(unhealthy_after: u8) -> Self {
        let mut new = Self { tracker: TargetTracker::default(), check: check(unhealthy_after) };
        (0..64).for_each(|_| _ = new.take(OK));
        new
    }
    fn take(&mut self, outcome: Outcome) -> TargetState {
        self.tracker.record(outcome, &self.check, &Tuning::default());
        self.tracker.state()
    }

    /// Records one result per character: `x` is an error, `-` a timeout, and `.` a success.
    fn all(&mut self, outcomes: &str) -> Vec<TargetState> {
        let outcome = |c| match c {
            'x' => BAD,
            '-' => LOST,
            _ => OK,
        };
        outcomes.chars().map(|c| self.take(outcome(c))).collect()
    }
    /// The number of consecutive failures until it is marked failing.
    fn failures_until_failing(&mut self) -> usize {
        (1..).find(|_| self.take(BAD) == Failing).unwrap_or(usize::MAX)
    }
}

/// Over 20 × 1,000 results, counts transitions to failing, transitions a plain streak rule would make, and results in
/// the slow state.
fn false_failures(unhealthy_after: u8, percent: u64) -> (u32, u32, u32) {
    let (mut false_failures, mut streaks, mut slow) = (0, 0, 0);
    for seed in 0..20 {
        let (mut target, mut rng) = (Target::new(unhealthy_after), Xorshift::of(seed));
        let (mut before, mut streak) = (Ok, 0);
        for _ in 0..1_000 {
            let outcome = rng.result(percent);
            streak = if outcome == BAD { streak + 1 } else { 0 };
            streaks += u32::from(streak == u32::from(unhealthy_after));
            let state = target.take(outcome);
            false_failures += u32::from(state == Failing && before != Failing);
            slow += u32::from(state == Slow);
            before = state;
        }
    }
    (false_failures, streaks, slow)
}

#[test]
fn intermittent_target_is_not_marked_failing() {
    for unhealthy_after in [2, 3] {
        for percent in [5, 10, 20, 30, 45] {
            let (false_failures, streaks, slow) = false_failures(unhealthy_after, percent);
            println!(
                "{unhealthy_after} in a row, {percent} %: {false_failures} of {streaks} streaks, slow {slow} of 20000"
            );
            assert!(false_failures <= 40, "{unhealthy_after}, {percent} %: {false_failures} calls, {streaks} streaks");
            assert!(percent < 20 || slow > 16_000, "{unhealthy_after}, {percent} %: slow in {slow}");
            assert!(percent > 5 || slow < 5_000, "{unhealthy_after}, {percent} %: slow in {slow}");
        }
    }
    // A plain streak rule would mark the same target failing over a thousand times.
    assert!(false_failures(2, 30).1 > 1_000);
}

#[test]
fn mostly_failing_target_is_marked_failing() {
    let (mut target, mut rng) = (Target::new(2), Xorshift::of(7));
    let failing = (0..2_000).filter(|_| target.take(rng.result(80)) == Failing).count();
    assert!(failing > 1_200, "{failing} of 2,000");
}

#[test]
fn clean_target_fails_at_configured_threshold() {
    for after in [1, 2, 3, 5] {
        assert_eq!(Target::new(after).failures_until_failing(), usize::from(after));
        // One earlier outage, long or short, does not delay detecting the next.
        for outage in [usize::from(after), 10, 60] {
            let mut target = Target::new(after);
            target.all(&"x".repeat(outage));
            assert_eq!(target.all("......").last(), Some(&Ok), "it recovers as healthy");
            assert_eq!(target.failures_until_failing(), usize::from(after), "after an outage of {outage}");
        }
        // A few results do not establish a rate.
        let mut young = Target { tracker: TargetTracker::default(), check: check(after) };
        young.all(".x.x..");
        assert_eq!(young.failures_until_failing(), usize::from(after));
    }
    // After one stray failure, a threshold of two needs one more result.
    let stray = |after| {
        let mut target = Target::new(after);
        target.all("x..........");
        target.failures_until_failing()
    };
    assert_eq!((stray(2), stray(3)), (3, 3));
}

#[test]
fn outage_is_detected_on_intermittent_target() {
    for (percent, median, most) in [(10, 4, 8), (30, 7, 10), (45, 10, 10)] {
        let mut took: Vec<usize> = Vec::new();
        for seed in 0..200 {
            let (mut target, mut rng) = (Target::new(2), Xorshift::of(seed));
            (0..200).for_each(|_| _ = target.take(rng.result(percent)));
            target.take(OK);
            if target.tracker.state() != Failing {
                took.push(target.failures_until_failing());
            }
        }
        took.sort_unstable();
        let (n, found) = (took.len(), (took[took.len() / 2], took[took.len() - 1]));
        println!("{percent} %: of {n} deaths half within {} results, all within {}", found.0, found.1);
        assert!(n > 180 && found.0 <= median && found.1 <= most, "{percent} %: {found:?}, {n}");
    }
}

#[test]
fn intermittent_begins_at_three_of_twenty_and_ends_at_one() {
    let mut target = Target::new(2);
    assert_eq!(target.all("x...x").last(), Some(&Ok));
    assert_eq!(target.all("...x").last(), Some(&Slow));
    // The last twenty hold two, then one.
    assert_eq!(target.all("...............").last(), Some(&Slow));
    assert_eq!(target.all("....").last(), Some(&Ok));
    // A failing target that partly answers becomes intermittent on its first answer, not after three in a row.
    let mut half = Target::new(2);
    assert_eq!(half.all("xx.x.").last(), Some(&Slow), "marked failing, then intermittent");
    assert!(half.all("x.x.xx.x").iter().all(|s| *s == Slow));
    // Forgetting clears the history.
    assert!(half.tracker.forget());
    assert_eq!(half.all("..........").last(), Some(&Ok));
    assert_eq!(half.failures_until_failing(), 2);
}

#[test]
fn timeouts_do_not_mark_target_intermittent() {
    let mut target = Target::new(2);
    assert!(target.all(&"-..-.-....".repeat(10)).iter().all(|s| *s == Ok), "one in three is lost");
    // Timeouts lengthen the required streak, so loss does not mark it failing, but a real outage is still detected.
    assert_eq!(target.all("--..----.....").last(), Some(&Ok));
    let timeouts_until_failing = target.all(&"-".repeat(10)).iter().take_while(|state| **state != Failing).count() + 1;
    assert!((5..=10).contains(&timeouts_until_failing));
    // Timeouts on a clean target are an outage, not loss.
    let mut hung = Target::new(2);
    assert_eq!(hung.all("--"), [Ok, Failing]);
}

#[test]
fn hung_pod_does_not_delay_detecting_that_all_pods_refuse() {
    let mut target = Target::new(2);
    target.all(&"-..".repeat(5));
    assert_eq!(target.failures_until_failing(), 2);
}

#[test]
fn per_target_state_is_bounded() {
    assert!(size_of::<TargetTracker>() <= 64, "{}", size_of::<TargetTracker>());
    let mut target = Target::new(255);
    assert_eq!(target.failures_until_failing(), 255, "a streak longer than the history");
}

#[test]
fn earlier_outages_do_not_delay_detecting_the_next() {
    let mut target = Target::new(2);
    target.all("xxxxxxxxxx......xxxxxxxxxx......");
    assert_eq!(target.failures_until_failing(), 2);
}

#[test]
fn two_timeouts_make_a_lossy_target_slow() {
    let mut target = Target::new(2);
    target.all("-..-..-..-...");
    assert_eq!(target.all("--"), [Ok, Slow]);
}
