//! How user-path probes combine with health checks.

use super::world::{World, list, target};
use crate::probe::{Effect, ProbeKind, ProbeResult, SkipReason, Target};
use tidegate_domain::TargetState::{self, Failing, Ok, Slow, Unseen, UserPath};
use tidegate_domain::{Millis, UserPath as UserPathCheck};

fn user_path_check(interval: u64, timeout: u64) -> UserPathCheck {
    let (interval, timeout) = (Millis(interval), Millis(timeout));
    UserPathCheck { path: "/ping".to_owned(), tls: false, host: None, header: None, interval, timeout }
}

/// A target with a health check every 500 ms and a user path every two seconds.
fn with_user_path(name: &str) -> Target {
    let mut target = target(name, 500);
    target.check.user_path = Some(user_path_check(2_000, 1_000));
    target
}

fn starts(world: &World, wanted: ProbeKind) -> Vec<u64> {
    world.times_of(|effect| matches!(effect, Effect::Probe { kind, .. } if *kind == wanted))
}

/// The sequence of distinct states reported for the first target.
fn reported_states(world: &mut World) -> Vec<TargetState> {
    let mut states: Vec<TargetState> = world.take_reports().into_iter().map(|(_, r)| r.states[0]).collect();
    states.dedup();
    states
}

type Answer = Option<(ProbeResult, u64)>;

/// The reported states over 20 s of each combination of answers, after 20 s of health.
#[test]
fn only_the_health_check_makes_a_target_failing() {
    const HEALTHY: Answer = Some((ProbeResult::Ok, 2));
    const ERROR: Answer = Some((ProbeResult::Status(503), 2));
    const HANGS: Answer = Some((ProbeResult::Ok, 60_000));
    const LATE: Answer = Some((ProbeResult::Ok, 200));
    let cases: [(&str, Answer, Answer, &[TargetState]); 10] = [
        ("both healthy", HEALTHY, HEALTHY, &[Ok]),
        ("the user path returns errors", HEALTHY, ERROR, &[Ok, UserPath]),
        ("the user path hangs", HEALTHY, HANGS, &[Ok, UserPath]),
        ("the user path refuses", HEALTHY, Some((ProbeResult::Connect, 1)), &[Ok, UserPath]),
        ("the user path is slow", HEALTHY, LATE, &[Ok, UserPath]),
        ("the health path returns errors", ERROR, HEALTHY, &[Ok, Failing]),
        ("both return errors", ERROR, ERROR, &[Ok, Failing]),
        ("both hang", HANGS, HANGS, &[Ok, Failing]),
        ("the health path is slow", LATE, HEALTHY, &[Ok, Slow]),
        ("both are slow", LATE, LATE, &[Ok, Slow]),
    ];
    for (what, health, user_path, expected) in cases {
        let mut world = World::with(list(1, vec![with_user_path("a")]));
        world.run(20_000);
        assert_eq!(reported_states(&mut world), [Unseen, Ok], "{what}: before");
        world.answer = Box::new(move |_| health);
        world.user_path = Box::new(move |_| user_path);
        world.run(20_000);
        assert_eq!(reported_states(&mut world), expected, "{what}");
        world.answer = Box::new(|_| HEALTHY);
        world.user_path = Box::new(|_| HEALTHY);
        world.run(60_000);
        assert_eq!(reported_states(&mut world).last(), Some(&Ok), "{what}: after");
    }
}

/// After a full outage the target returns to Ok, unless its user path keeps failing.
#[test]
fn recovery_from_an_outage_resets_the_user_path() {
    for (keeps_failing, expected) in [(false, &[Failing, Ok][..]), (true, &[Failing, Ok, UserPath])] {
        let mut world = World::with(list(1, vec![with_user_path("a")]));
        world.run(20_000);
        world.answer = Box::new(|_| Some((ProbeResult::Connect, 1)));
        world.user_path = Box::new(|_| Some((ProbeResult::Connect, 1)));
        world.run(20_000);
        world.take(Some);
        world.answer = Box::new(|_| Some((ProbeResult::Ok, 2)));
        world.user_path =
            Box::new(move |_| Some((if keeps_failing { ProbeResult::Status(503) } else { ProbeResult::Ok }, 20)));
        world.run(5_200);
        assert_eq!(reported_states(&mut world), expected, "{keeps_failing}");
    }
}

#[test]
fn user_path_has_its_own_schedule_and_streak() {
    let mut world = World::with(list(1, vec![with_user_path("a"), target("b", 500)]));
    world.run(8_100);
    assert_eq!(starts(&world, ProbeKind::UserPath), [0, 2_000, 4_000, 6_000, 8_000], "only `a` has a user path");
    assert_eq!(starts(&world, ProbeKind::Health).len(), 33, "the health checks keep their schedule");
    world.emitted.clear();
    world.user_path = Box::new(|_| Some((ProbeResult::Status(503), 5)));
    world.run(10_000);
    let reports = world.take_reports();
    let gray = reports.iter().find(|(_, r)| r.states == [UserPath, Ok]).expect("report");
    assert_eq!(gray.0, 12_005, "with its second failure, at once");
}

/// User-path timeouts allow for network distance too.
#[test]
fn distant_user_path_is_not_marked_failing() {
    let mut far = with_user_path("far");
    far.check.timeout = Millis(400);
    far.check.user_path = Some(user_path_check(2_000, 400));
    let mut world = World::with(list(1, vec![far]));
    world.answer = Box::new(|_| Some((ProbeResult::Ok, 430)));
    // After the connection has opened, the page takes longer than its timeout: a round trip and 200 ms of work.
    world.user_path = Box::new(|_| Some((ProbeResult::Ok, 620)));
    world.opens = Box::new(|_| Some(210));
    world.run(20_000);
    let emitted = world.take(Some);
    let too_far = |kind| emitted.iter().filter(|(_, e)| *e == Effect::Skipped(kind, SkipReason::TooFar)).count();
    assert_eq!((too_far(ProbeKind::Health), too_far(ProbeKind::UserPath)), (0, 1), "only the page's first probe");
    let states = emitted.iter().filter_map(|(_, e)| match e {
        Effect::Counted { changed, .. } => *changed,
        _ => None,
    });
    assert_eq!(states.collect::<Vec<_>>(), [Ok]);
}

#[test]
fn user_path_failures_while_disconnected_are_cleared() {
    let mut world = World::with(list(1, vec![with_user_path("a")]));
    world.run(10_000);
    world.reached = false;
    // The vantage's own network is impaired, and the health probes happen to get through.
    world.user_path = Box::new(|_| Some((ProbeResult::Timeout, 900)));
    world.run(10_000);
    assert_eq!(reported_states(&mut world).last(), Some(&UserPath));
    world.reached = true;
    world.user_path = Box::new(|_| Some((ProbeResult::Ok, 20)));
    world.run(1_100);
    let emitted = world.take_reports();
    let (_, back) = emitted.iter().find(|(_, r)| r.own.references_reached == 2).expect("reached again");
    assert_eq!((back.states[0], back.own.unreliable), (Ok, true), "its health check never failed");
    world.run(20_000);
    assert_eq!(reported_states(&mut world), [Ok]);
}

#[test]
fn adding_a_user_path_keeps_health_state() {
    let mut world = World::with(list(1, vec![target("a", 500)]));
    world.answer = Box::new(|_| Some((ProbeResult::Status(503), 2)));
    world.run(5_000);
    world.take(Some);
    world.feed(crate::probe::Event::List(list(2, vec![with_user_path("a")])));
    world.run(0);
    assert_eq!(reported_states(&mut world), [Failing]);
    // A different header makes it a different check, so the old state is dropped.
    world.answer = Box::new(|_| Some((ProbeResult::Ok, 2)));
    world.user_path = Box::new(|_| Some((ProbeResult::Status(503), 2)));
    world.run(10_000);
    assert_eq!(reported_states(&mut world).last(), Some(&UserPath));
    let mut other = with_user_path("a");
    other.check.user_path.as_mut().expect("it has one").header = Some(("x-class".to_owned(), "eu".to_owned()));
    world.feed(crate::probe::Event::List(list(3, vec![other])));
    world.run(0);
    assert_eq!(reported_states(&mut world), [Ok]);
}

#[test]
fn hanging_user_paths_leave_room_for_health_checks() {
    let targets = Vec::from_iter((0..3_000).map(|i| with_user_path(&format!("e{i}"))));
    let mut world = World::with(list(1, targets));
    world.user_path = Box::new(|_| None);
    world.run(4_000);
    let skipped = |kind| world.times_of(|effect| *effect == Effect::Skipped(kind, SkipReason::TooMany)).len();
    assert!(skipped(ProbeKind::UserPath) > 0);
    assert_eq!(skipped(ProbeKind::Health), 0);
}
