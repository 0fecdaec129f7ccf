//! A probe's whole timeout for its answer, and the shorter limit for connecting.

use super::world::{World, http_check, list, target};
use crate::probe::{Effect, ProbeResult, Target};
use tidegate_domain::{HealthCheck, Millis, ProbeFailure, TargetState};

/// The time of a probe's start, after the baseline has settled.
const START: u64 = 20_000;
const NEVER: u64 = 600_000;

fn default_check() -> HealthCheck {
    HealthCheck { interval: Millis(500), timeout: Millis(1_000), unhealthy_after: 2, ..http_check() }
}

/// A target that connects within 1 ms and answers within 2 ms, just before the probe at [`START`].
fn settled(check: HealthCheck) -> World {
    let mut world = World::with(list(1, vec![Target { check, ..target("app", 500) }]));
    answer_after(&mut world, 2);
    world.run(START - 1);
    world.take(Some);
    world
}

fn answer_after(world: &mut World, ms: u64) {
    world.opens = Box::new(|_| Some(1));
    world.answer = Box::new(move |_| Some((ProbeResult::Ok, ms)));
}

fn drop_packets(world: &mut World) {
    world.opens = Box::new(|_| None);
    world.answer = Box::new(|_| Some((ProbeResult::Ok, NEVER)));
}

fn refuse(world: &mut World) {
    world.opens = Box::new(|_| None);
    world.answer = Box::new(|_| Some((ProbeResult::Refused, 1)));
}

/// Milliseconds from [`START`] until the target is failing.
fn time_to_fail(world: &mut World) -> u64 {
    world.run(10_000);
    world.times_of(|effect| matches!(effect, Effect::Counted { changed: Some(TargetState::Failing), .. }))[0] - START
}

#[test]
fn target_that_pauses_for_less_than_its_timeout_stays_healthy() {
    let mut world = settled(default_check());
    answer_after(&mut world, 900);
    world.run(800);
    answer_after(&mut world, 2);
    world.run(5_000);
    let is_failure = |effect: &Effect| matches!(effect, Effect::Counted { ended, .. } if *ended != ProbeResult::Ok);
    assert_eq!(world.times_of(is_failure), [0_u64; 0]);
    assert!(world.take_reports().iter().all(|(_, report)| report.states == [TargetState::Ok]));
}

#[test]
fn hung_target_fails_within_the_computed_time() {
    let mut world = settled(default_check());
    answer_after(&mut world, NEVER);
    // Each of the two probes also takes 1 ms to connect.
    assert_eq!(time_to_fail(&mut world), default_check().confirmation_time().0 + 2);
    assert_eq!(world.last_report().causes, [(0, ProbeFailure::NoAnswer)]);
}

/// The connect timeout is three times the baseline of 2 ms, and the margin of 250 ms.
#[test]
fn lost_network_shows_as_early_whether_or_not_a_probe_had_connected() {
    for (fault, last_probe_ms) in [(drop_packets as fn(&mut World), 256), (refuse, 1)] {
        for unhealthy_after in [2, 3] {
            let expected = 500 * u64::from(unhealthy_after - 1) + last_probe_ms;
            let check = HealthCheck { unhealthy_after, ..default_check() };

            let mut idle = settled(check.clone());
            fault(&mut idle);
            assert_eq!(time_to_fail(&mut idle), expected);

            let mut connected = settled(check);
            answer_after(&mut connected, NEVER);
            connected.run(2);
            fault(&mut connected);
            assert_eq!(time_to_fail(&mut connected), expected);
        }
    }
}

#[test]
fn probe_that_was_given_up_counts_only_once() {
    let mut world = settled(HealthCheck { unhealthy_after: 3, ..default_check() });
    answer_after(&mut world, NEVER);
    world.run(2);
    refuse(&mut world);
    world.run(600);
    answer_after(&mut world, 2);
    world.run(5_000);
    let is_failure = |effect: &Effect| matches!(effect, Effect::Counted { ended, .. } if *ended != ProbeResult::Ok);
    assert_eq!(world.times_of(is_failure), [START + 501; 2]);
    assert!(world.take_reports().iter().all(|(_, report)| report.states != [TargetState::Failing]));
}
