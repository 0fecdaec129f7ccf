//! How user-path probes combine with health checks.

use super::world::{World, list, target};
use crate::probe::{Asked, Effect, Ended, Skip, Target};
use tidegate_domain::TargetState::{self, Failing, Ok, Slow, Unseen, UserPath};
use tidegate_domain::{Millis, UserPath as Page};

fn page(interval: u64, timeout: u64) -> Page {
    let (interval, timeout) = (Millis(interval), Millis(timeout));
    Page { path: "/ping".to_owned(), tls: false, host: None, header: None, interval, timeout }
}

/// A target with a health check every 500 ms and a user path every two seconds.
fn asked(name: &str) -> Target {
    let mut target = target(name, 500);
    target.check.user_path = Some(page(2_000, 1_000));
    target
}

fn starts(world: &mut World, of: Asked) -> Vec<u64> {
    let start = |effect| matches!(effect, Effect::Probe { asked, .. } if asked == of).then_some(());
    world.take(start).into_iter().map(|(at, ())| at).collect()
}

/// The sequence of distinct states reported for the first target.
fn story(world: &mut World) -> Vec<TargetState> {
    let mut states: Vec<TargetState> = world.take_reports().into_iter().map(|(_, r)| r.states[0]).collect();
    states.dedup();
    states
}

type Answer = Option<(Ended, u64)>;

/// The reported states over 20 s of each combination of answers, after 20 s of health.
#[test]
fn liveness_alone_decides_that_a_target_fails() {
    const WELL: Answer = Some((Ended::Ok, 2));
    const ERRS: Answer = Some((Ended::Status(503), 2));
    const HANGS: Answer = Some((Ended::Ok, 60_000));
    const LATE: Answer = Some((Ended::Ok, 200));
    let cases: [(&str, Answer, Answer, &[TargetState]); 10] = [
        ("both healthy", WELL, WELL, &[Ok]),
        ("the user path returns errors", WELL, ERRS, &[Ok, UserPath]),
        ("the user path hangs", WELL, HANGS, &[Ok, UserPath]),
        ("the user path refuses", WELL, Some((Ended::Connect, 1)), &[Ok, UserPath]),
        ("the user path is slow", WELL, LATE, &[Ok, UserPath]),
        ("the health path returns errors", ERRS, WELL, &[Ok, Failing]),
        ("both return errors", ERRS, ERRS, &[Ok, Failing]),
        ("both hang", HANGS, HANGS, &[Ok, Failing]),
        ("the health path is slow", LATE, WELL, &[Ok, Slow]),
        ("both are slow", LATE, LATE, &[Ok, Slow]),
    ];
    for (what, health, user_path, expected) in cases {
        let mut world = World::with(list(1, vec![asked("a")]));
        world.run(20_000);
        assert_eq!(story(&mut world), [Unseen, Ok], "{what}: before");
        world.answer = Box::new(move |_| health);
        world.user_path = Box::new(move |_| user_path);
        world.run(20_000);
        assert_eq!(story(&mut world), expected, "{what}");
        world.answer = Box::new(|_| WELL);
        world.user_path = Box::new(|_| WELL);
        world.run(60_000);
        assert_eq!(story(&mut world).last(), Some(&Ok), "{what}: after");
    }
}

/// After a full outage the target returns to Ok, unless its user path keeps failing.
#[test]
fn an_outage_is_not_held_against_the_user_path() {
    for (still, expected) in [(false, &[Failing, Ok][..]), (true, &[Failing, Ok, UserPath])] {
        let mut world = World::with(list(1, vec![asked("a")]));
        world.run(20_000);
        world.answer = Box::new(|_| Some((Ended::Connect, 1)));
        world.user_path = Box::new(|_| Some((Ended::Connect, 1)));
        world.run(20_000);
        world.take(Some);
        world.answer = Box::new(|_| Some((Ended::Ok, 2)));
        world.user_path = Box::new(move |_| Some((if still { Ended::Status(503) } else { Ended::Ok }, 20)));
        world.run(5_200);
        assert_eq!(story(&mut world), expected, "{still}");
    }
}

#[test]
fn it_is_asked_on_its_own_beat_and_told_by_its_own_streak() {
    let mut world = World::with(list(1, vec![asked("a"), target("b", 500)]));
    world.run(8_100);
    let told = std::mem::take(&mut world.told);
    world.told.clone_from(&told);
    assert_eq!(starts(&mut world, Asked::UserPath), [0, 2_000, 4_000, 6_000, 8_000], "and `b` has none");
    world.told = told;
    assert_eq!(starts(&mut world, Asked::Health).len(), 33, "the health checks keep their schedule");
    world.user_path = Box::new(|_| Some((Ended::Status(503), 5)));
    world.run(10_000);
    let reports = world.take_reports();
    let gray = reports.iter().find(|(_, r)| r.states == [UserPath, Ok]).expect("told");
    assert_eq!(gray.0, 12_005, "with its second failure, at once");
}

/// User-path timeouts allow for network distance too.
#[test]
fn a_user_path_across_the_world_is_not_accused_for_it() {
    let mut far = asked("far");
    far.check.timeout = Millis(400);
    far.check.user_path = Some(page(2_000, 400));
    let mut world = World::with(list(1, vec![far]));
    world.answer = Box::new(|_| Some((Ended::Ok, 430)));
    world.user_path = Box::new(|_| Some((Ended::Ok, 440)));
    world.opens = Box::new(|_| Some(210));
    world.run(20_000);
    let told = world.take(Some);
    let too_far = |of| told.iter().filter(|(_, e)| *e == Effect::Skipped(of, Skip::TooFar)).count();
    assert_eq!((too_far(Asked::Health), too_far(Asked::UserPath)), (1, 1), "the first probe of each");
    let states = told.iter().filter_map(|(_, e)| match e {
        Effect::Counted { changed, .. } => *changed,
        _ => None,
    });
    assert_eq!(states.collect::<Vec<_>>(), [Ok]);
}

#[test]
fn what_was_seen_of_it_while_cut_off_is_forgotten() {
    let mut world = World::with(list(1, vec![asked("a")]));
    world.run(10_000);
    world.reached = false;
    // The vantage's own network is impaired, and the health probes happen to get through.
    world.user_path = Box::new(|_| Some((Ended::Timeout, 900)));
    world.run(10_000);
    assert_eq!(story(&mut world).last(), Some(&UserPath));
    world.reached = true;
    world.user_path = Box::new(|_| Some((Ended::Ok, 20)));
    world.run(1_100);
    let told = world.take_reports();
    let (_, back) = told.iter().find(|(_, r)| r.own.references_reached == 2).expect("reached again");
    assert_eq!((back.states[0], back.own.self_doubt), (Ok, true), "its health check never failed");
    world.run(20_000);
    assert_eq!(story(&mut world), [Ok]);
}

#[test]
fn a_list_that_adds_a_user_path_forgets_no_health() {
    let mut world = World::with(list(1, vec![target("a", 500)]));
    world.answer = Box::new(|_| Some((Ended::Status(503), 2)));
    world.run(5_000);
    world.take(Some);
    world.feed(crate::probe::Event::List(list(2, vec![asked("a")])));
    world.run(0);
    assert_eq!(story(&mut world), [Failing]);
    // A different header makes it a different check, so the old state is dropped.
    world.answer = Box::new(|_| Some((Ended::Ok, 2)));
    world.user_path = Box::new(|_| Some((Ended::Status(503), 2)));
    world.run(10_000);
    assert_eq!(story(&mut world).last(), Some(&UserPath));
    let mut other = asked("a");
    other.check.user_path.as_mut().expect("it has one").header = Some(("x-class".to_owned(), "eu".to_owned()));
    world.feed(crate::probe::Event::List(list(3, vec![other])));
    world.run(0);
    assert_eq!(story(&mut world), [Ok]);
}
