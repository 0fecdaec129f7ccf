//! The prober's state machine in virtual time.

use super::world::{World, list, target};
use crate::gossip::OwnReport;
use crate::probe::{Effect, Event, ProbeKind, ProbeResult, Prober, RUNNING_MAX, Reference, SkipReason, Target, Tuning};
use proptest::prelude::*;
use std::collections::BTreeSet;
use std::net::IpAddr;
use std::sync::Arc;
use std::time::Duration;
use tidegate_domain::TargetState::{Failing, Ok, Slow, Unseen};
use tidegate_domain::{HealthCheck, Millis, Mono, ProbeFailure};

const HEALTH: ProbeKind = ProbeKind::Health;

fn report_of(effect: Effect) -> Option<OwnReport> {
    match effect {
        Effect::Report(report) => Some(report),
        _ => None,
    }
}

/// A failed connection to `target`, as the caller would report it.
fn failed(list: u64, target: usize, started: Mono) -> Event {
    let (ended, took) = (ProbeResult::Connect, Duration::from_millis(1));
    Event::Probed { list, target, kind: HEALTH, started, ended, took, opened: None }
}

fn is_probe(effect: &Effect) -> bool {
    matches!(effect, Effect::Probe { .. })
}

fn ten_targets() -> World {
    World::with(list(1, (0..10).map(|i| target(&format!("e{i}"), 500)).collect()))
}

#[test]
fn probes_keep_their_schedule() {
    let mut world = ten_targets();
    world.run(5_000);
    let starts = world.take(|effect| match effect {
        Effect::Probe { target, planned, .. } => Some((target, planned)),
        _ => None,
    });
    for index in 0..10 {
        let at: Vec<u64> = starts.iter().filter(|(_, (target, _))| *target == index).map(|(at, _)| *at).collect();
        let first = 50 * index as u64;
        let wanted: Vec<u64> = (0..).map(|round| first + 500 * round).take_while(|at| *at <= 5_000).collect();
        assert_eq!(at, wanted, "target {index}: on schedule, offset from the others");
    }
}

#[test]
fn late_tick_reports_lateness_and_keeps_the_phase() {
    let mut world = ten_targets();
    world.run(99);
    world.freeze(30);
    world.run(500);
    let starts = world.take(|effect| match effect {
        Effect::Probe { target: 2, planned, .. } => Some(planned.0 / 1_000_000 - 1_000),
        _ => None,
    });
    assert_eq!(starts, [(129, 100), (600, 600)]);
}

#[test]
fn pause_invalidates_probes_and_marks_the_vantage_unreliable() {
    let mut sensitive = target("touchy", 500);
    sensitive.check.unhealthy_after = 1;
    let mut world = World::with(list(1, vec![sensitive.clone(), target("other", 500)]));
    world.run(1_999);
    // A failing probe is in flight when the pause begins.
    world.answer = Box::new(|_| Some((ProbeResult::Connect, 40)));
    world.run(6);
    world.answer = Box::new(|_| Some((ProbeResult::Ok, 1)));
    world.take(Some);
    world.freeze(900);
    let woken = world.ms();
    world.run(3_000);
    let emitted = world.take(Some);
    assert_eq!(emitted[..2], [(woken, Effect::Paused), (woken, Effect::Skipped(HEALTH, SkipReason::Voided))]);
    let reports: Vec<_> = emitted.into_iter().filter_map(|(at, effect)| Some((at, report_of(effect)?))).collect();
    assert!(reports.iter().all(|(_, report)| report.states == [Ok; 2]), "the failure does not count");
    let (unreliable, clear): (Vec<_>, Vec<_>) = reports.iter().partition(|(_, report)| report.own.unreliable);
    assert!(unreliable.len() >= 4 && unreliable.iter().all(|(at, _)| *at < woken + 1_000), "two rounds of 500 ms");
    assert_eq!(unreliable[0].0, woken, "reported at once");
    assert!(clear.iter().all(|(at, _)| *at >= woken + 1_000));
    assert!(clear.first().is_some_and(|(at, _)| *at <= woken + 1_050), "and as soon as it ends");
}

#[test]
fn changes_are_reported_at_once_and_confirmed_every_250ms() {
    let mut world = ten_targets();
    world.run(2_000);
    world.take_reports();
    world.run(2_000);
    let steady = world.take_reports();
    assert!(steady.windows(2).all(|pair| pair[1].0 - pair[0].0 == 250));
    assert_eq!(steady.len(), 8);
    // The target scheduled at offset 100 ms fails twice in a row.
    world.answer =
        Box::new(|name| Some(if name == "e2" { (ProbeResult::Status(503), 7) } else { (ProbeResult::Ok, 1) }));
    world.run(1_000);
    let emitted = world.take_reports();
    let (at, report) = emitted.iter().find(|(_, report)| report.states[2] == Failing).expect("it fails");
    assert_eq!(*at, 4_607, "with the second failure, not with the next confirmation");
    assert_eq!(report.states.iter().filter(|state| **state == Ok).count(), 9);
    assert_eq!(report.rtt.len(), 10);
}

#[test]
fn report_includes_failure_causes() {
    let targets = ["ok", "refuses", "errors", "hangs", "silent", "slow"].map(|name| target(name, 500));
    let mut world = World::with(list(1, targets.to_vec()));
    world.run(20_000);
    world.take_reports();
    world.answer = Box::new(|name| match name {
        "refuses" => Some((ProbeResult::Refused, 1)),
        "errors" => Some((ProbeResult::Status(503), 1)),
        "hangs" | "silent" => Some((ProbeResult::Ok, 60_000)),
        "slow" => Some((ProbeResult::Ok, 200)),
        _ => Some((ProbeResult::Ok, 1)),
    });
    world.opens = Box::new(|name| (name != "silent" && name != "refuses").then_some(1));
    world.run(5_000);
    let last = world.last_report();
    assert_eq!(last.states, [Ok, Failing, Failing, Failing, Failing, Slow]);
    let causes = [
        (1, ProbeFailure::Refused),
        (2, ProbeFailure::Status(503)),
        (3, ProbeFailure::NoAnswer),
        (4, ProbeFailure::NoConnection),
    ];
    assert_eq!(last.causes, causes, "slow and healthy targets have no cause");
    // The cause is cleared when a target recovers.
    world.answer = Box::new(|_| Some((ProbeResult::Ok, 1)));
    world.run(20_000);
    assert!(world.last_report().causes.is_empty());
}

#[test]
fn a_hundred_results_at_once_make_one_report() {
    let mut targets: Vec<Target> = (0..100).map(|i| target(&format!("e{i}"), 500)).collect();
    targets.iter_mut().for_each(|t| t.check.unhealthy_after = 1);
    let mut world = World::with(list(1, targets));
    world.answer = Box::new(|_| None);
    world.run(600);
    let requested = world.take(|effect| match effect {
        Effect::Probe { list, target, .. } => Some((list, target)),
        _ => None,
    });
    assert_eq!(requested.len(), 100);
    for (_, (list, target)) in requested {
        world.feed(failed(list, target, world.now()));
    }
    assert!(world.take_reports().is_empty(), "results alone produce no report");
    assert!(world.prober.next_deadline() <= Some(world.now()), "but a tick is wanted now");
    world.run(0);
    let emitted = world.take_reports();
    assert_eq!(emitted.len(), 1);
    assert_eq!(emitted[0].1.states, [Failing; 100]);
}

#[test]
fn new_list_drops_old_results_and_keeps_unchanged_targets() {
    let (a, b, c) = (target("a", 500), target("b", 500), target("c", 500));
    let mut world = World::with(list(1, vec![a.clone(), b.clone()]));
    world.run(2_000);
    world.answer = Box::new(|name| (name != "a").then_some((ProbeResult::Ok, 1)));
    world.run(600);
    let requested = |effect| match effect {
        Effect::Probe { list, target: 0, .. } => Some(list),
        _ => None,
    };
    let number = world.take(requested).last().expect("a is in flight").1;
    let elsewhere = Target { port: 81, ..a };
    world.feed(Event::List(list(2, vec![c, b, elsewhere])));
    world.run(0);
    let report = world.last_report();
    assert_eq!(report.revision_short, list(2, vec![]).revision.short());
    assert_eq!(report.states, [Unseen, Ok, Unseen], "an unchanged target keeps its state");
    // The old list's result comes in now: index 0 means another target.
    (0..3).for_each(|_| world.feed(failed(number, 0, world.now())));
    assert!(world.take(Some).is_empty(), "the stale result is ignored");
    world.run(400);
    assert_eq!(world.last_report().states, [Ok, Ok, Unseen], "a still does not answer");
}

#[test]
fn a_target_of_another_vantage_is_listed_and_not_probed() {
    let other = Target { assigned: false, ..target("b", 500) };
    let mut world = World::with(list(1, vec![target("a", 500), other]));
    world.run(2_000);
    assert!(world.emitted.iter().all(|(_, effect)| !matches!(effect, Effect::Probe { target: 1, .. })));
    assert_eq!(world.last_report().states, [Ok, Unseen]);
}

#[test]
fn one_probe_of_a_target_is_in_flight() {
    let mut world = World::with(list(1, vec![target("a", 500)]));
    world.answer = Box::new(|_| Some((ProbeResult::Ok, 800)));
    world.run(5_200);
    assert_eq!(world.times_of(is_probe), [0, 1_000, 2_000, 3_000, 4_000, 5_000], "each starts after the last ends");
    assert_eq!(world.times_of(|effect| *effect == Effect::Skipped(HEALTH, SkipReason::StillRunning)).len(), 5);
}

#[test]
fn distant_target_is_not_marked_failing() {
    let far = |name: &str| Target {
        check: HealthCheck { timeout: Millis(400), unhealthy_after: 2, ..target(name, 500).check },
        ..target(name, 500)
    };
    let mut world = World::with(list(1, vec![far("far"), far("hung"), far("near")]));
    // 210 ms away: two round trips and some work do not fit 400 ms. The hung one is as far and answers nothing.
    world.answer = Box::new(|name| match name {
        "far" => Some((ProbeResult::Ok, 430)),
        "hung" => Some((ProbeResult::Ok, 60_000)),
        _ => Some((ProbeResult::Ok, 3)),
    });
    world.opens = Box::new(|name| Some(if name == "near" { 1 } else { 210 }));
    world.run(10_000);
    let too_far = world.times_of(|effect| *effect == Effect::Skipped(HEALTH, SkipReason::TooFar));
    assert_eq!(
        too_far.len(),
        1,
        "the first probe of the hung target; the other's timeout starts when it has connected"
    );
    let states = |i: usize| {
        let change = |(at, effect): &(u64, Effect)| match effect {
            Effect::Counted { target, changed: Some(state), .. } if *target == i => Some((*at, *state)),
            _ => None,
        };
        world.emitted.iter().filter_map(change).collect::<Vec<_>>()
    };
    assert!(matches!(states(0)[..], [(_, Ok)]), "{:?}", states(0));
    assert!(matches!(states(1)[..], [(at, Failing)] if at < 2_000), "{:?}", states(1));
    assert!(matches!(states(2)[..], [(_, Ok)]), "{:?}", states(2));
}

#[test]
fn a_result_counts_once() {
    let mut world = World::with(list(1, vec![target("a", 500)]));
    world.answer = Box::new(|_| None);
    world.run(0);
    let requested = world.take(|effect| matches!(effect, Effect::Probe { .. }).then_some(()));
    assert_eq!(requested.len(), 1);
    let (started, took) = (world.now(), Duration::from_millis(1));
    let result =
        |target| Event::Probed { list: 1, target, kind: HEALTH, started, ended: ProbeResult::Ok, took, opened: None };
    world.feed(result(0));
    let counted = Effect::Counted { target: 0, kind: HEALTH, ended: ProbeResult::Ok, changed: Some(Ok) };
    assert_eq!(world.take(Some), [(0, counted)]);
    world.feed(result(0));
    world.feed(result(7));
    assert!(world.take(Some).is_empty(), "results without a probe are ignored");
}

#[test]
fn concurrency_is_bounded() {
    let targets: Vec<_> = (0..3_000).map(|i| target(&format!("e{i}"), 500)).collect();
    let mut world = World::with(list(1, targets));
    world.reached = false;
    world.answer = Box::new(|_| Some((ProbeResult::Ok, 1_000)));
    world.run(499);
    let probes = world.times_of(is_probe).len();
    assert_eq!(probes + world.times_of(|effect| matches!(effect, Effect::Reference { .. })).len(), RUNNING_MAX);
    let skipped = world.times_of(|effect| *effect == Effect::Skipped(HEALTH, SkipReason::TooMany)).len();
    assert_eq!(probes + skipped, 2_995, "every due probe is either started or skipped");
    // Slots are released as results come in.
    world.answer = Box::new(|_| Some((ProbeResult::Ok, 1)));
    world.run(2_000);
    world.take(Some);
    world.run(500);
    assert_eq!(world.times_of(is_probe).len(), 3_000);
    assert!(world.times_of(|effect| matches!(effect, Effect::Skipped(..))).is_empty());
}

#[test]
fn names_are_looked_up_and_a_failed_answer_keeps_the_last_set() {
    let addresses: Vec<IpAddr> = vec!["10.0.0.1".parse().unwrap(), "10.0.0.2".parse().unwrap()];
    let named = Target { host: "a.example".to_owned(), ..target("a", 500) };
    let mut world = World::with(list(1, vec![named]));
    world.found = addresses.clone();
    let to = |effect| match effect {
        Effect::Probe { to, .. } => Some(to.ip()),
        _ => None,
    };
    world.run(100);
    assert_eq!(world.emitted[0], (0, Effect::Skipped(HEALTH, SkipReason::Unresolved)));
    world.take(Some);
    world.run(2_000);
    let used: Vec<IpAddr> = world.take(to).into_iter().map(|(_, ip)| ip).collect();
    assert_eq!(used, [addresses[0], addresses[1], addresses[0], addresses[1]], "round-robin");
    world.found = Vec::new();
    world.run(20_000);
    let emitted = world.take(Some);
    let requested = emitted.iter().filter(|(_, effect)| matches!(effect, Effect::Resolve { .. })).count();
    assert_eq!(requested, 9, "5 s after the good answer, then every 2 s");
    assert!(emitted.iter().all(|(_, effect)| !matches!(effect, Effect::Skipped(..))), "the addresses stay");
}

#[test]
fn hanging_lookup_is_not_repeated() {
    let named = Target { host: "a.example".to_owned(), ..target("a", 500) };
    let mut prober = Prober::new(Tuning::default());
    let mut now = Mono(1_000_000_000);
    let mut requested = prober.handle(Event::List(list(1, vec![named])), now);
    for _ in 0..1_000 {
        requested.extend(prober.handle(Event::Tick, now));
        now = now + Millis(50);
    }
    assert_eq!(requested.iter().filter(|effect| matches!(effect, Effect::Resolve { .. })).count(), 1);
}

#[test]
fn unsent_probe_does_not_change_target_state() {
    let mut world = World::with(list(1, vec![target("a", 500)]));
    world.answer = Box::new(|_| None);
    world.run(0);
    world.take(Some);
    world.feed(Event::NotSent { list: 1, target: 0, kind: HEALTH, why: SkipReason::BadName });
    assert_eq!(world.take(Some), [(0, Effect::Skipped(HEALTH, SkipReason::BadName))]);
    world.run(500);
    assert_eq!(world.times_of(is_probe), [500], "its slot is released");
    world.feed(Event::NotSent { list: 1, target: 0, kind: HEALTH, why: SkipReason::BadName });
    world.run(300);
    assert_eq!(world.last_report().states, [Unseen]);
}

#[test]
fn repeatedly_skipped_target_becomes_unseen() {
    let mut world = World::with(list(1, vec![target("e0", 500)]));
    world.run(1_200);
    assert_eq!(world.last_report().states, [Ok]);
    // The target never answers, so its slot stays in use until the test releases it.
    world.answer = Box::new(|_| None);
    let mut states = Vec::new();
    for _ in 0..2 {
        world.run(500);
        world.feed(Event::NotSent { list: 1, target: 0, kind: HEALTH, why: SkipReason::LocalError });
        world.run(1);
        states.extend(world.take_reports().last().map(|(_, report)| report.states[0]));
    }
    assert_eq!(states, [Ok, Unseen], "one skipped probe keeps the state; two reset it");
    world.answer = Box::new(|_| Some((ProbeResult::Ok, 1)));
    world.run(1_000);
    assert_eq!(world.last_report().states, [Ok]);
}

#[test]
fn references_are_checked_every_second_and_loss_is_reported() {
    let mut world = ten_targets();
    world.run(10);
    assert_eq!(world.last_report().own.references_reached, 2);
    world.reached = false;
    world.run(1_900);
    let emitted = world.take_reports();
    assert!(emitted.iter().all(|(_, report)| report.own.references_reached == 2), "one failure is not a loss");
    world.run(1_000);
    let emitted = world.take_reports();
    let cut = emitted.iter().find(|(_, report)| report.own.references_reached < 2).expect("report");
    assert_eq!((cut.0, cut.1.own.references_reached, cut.1.own.reference_networks), (2_800, 0, 0));
}

/// Otherwise a vantage that regains connectivity would vote against healthy targets until each had recovered.
#[test]
fn failures_seen_while_disconnected_are_cleared() {
    for from_the_start in [false, true] {
        let mut targets: Vec<Target> = (0..10).map(|i| target(&format!("e{i}"), 500)).collect();
        targets[3].check.unhealthy_after = 1;
        let mut world = World::with(list(1, targets));
        world.reached = !from_the_start;
        world.run(if from_the_start { 0 } else { 5_000 });
        world.reached = false;
        world.answer = Box::new(|_| Some((ProbeResult::Timeout, 900)));
        world.run(8_000);
        let cut = world.last_report();
        assert_eq!((cut.own.references_reached, cut.states), (0, vec![Failing; 10]));
        world.reached = true;
        let reached =
            |world: &mut World| world.take_reports().pop().is_some_and(|(_, r)| r.own.references_reached == 2);
        let waited = (0..1_100).find(|_| {
            world.run(1);
            reached(&mut world)
        });
        let again = world.ms();
        assert!(waited.is_some(), "the references are reached again");
        world.answer =
            Box::new(|name| Some((if name == "e7" { ProbeResult::Status(503) } else { ProbeResult::Ok }, 1)));
        world.run(4_000);
        let emitted = world.take_reports();
        // Probes already in flight are discarded, and no healthy target is reported as bad.
        let is_clean = |report: &OwnReport| (0..10).all(|e| e == 7 || matches!(report.states[e], Ok | Unseen));
        assert!(emitted.iter().all(|(_, report)| is_clean(report)), "{emitted:#?}");
        let (unreliable, clear): (Vec<_>, Vec<_>) = emitted.iter().partition(|(_, r)| r.own.unreliable);
        assert!(unreliable.iter().all(|(at, _)| *at < again + 1_000), "two rounds");
        let (at, first) = clear.first().expect("it becomes reliable again");
        assert!((again + 1_000..=again + 1_050).contains(at), "{at}");
        assert!((0..10).all(|e| first.states[e] == if e == 7 { Failing } else { Ok }), "{first:?}");
    }
}

#[test]
fn reference_outage_alone_does_not_mark_the_vantage_unreliable() {
    let mut world = ten_targets();
    world.run(2_000);
    world.reached = false;
    world.run(4_000);
    world.reached = true;
    world.take_reports();
    world.run(4_000);
    let emitted = world.take_reports();
    assert!(emitted.iter().any(|(_, r)| r.own.references_reached == 0), "connectivity was lost");
    assert!(emitted.iter().all(|(_, r)| r.states == [Ok; 10] && !r.own.unreliable), "{emitted:#?}");
}

#[test]
fn dns_outage_keeps_vote_while_other_references_suffice() {
    let mut known = Arc::into_inner(list(1, vec![target("e0", 500)])).expect("not shared");
    let host = "slow.example.com".to_owned();
    known.references.push(Reference { host, port: 53, network: "n3".to_owned() });
    let mut world = World::with(Arc::new(known));
    world.lookup_ms = 30_000;
    world.run(1_500);
    let own = world.last_report().own;
    assert_eq!((own.references_reached, own.unreliable), (2, false));
    (world.found, world.lookup_ms) = (vec!["192.0.2.3".parse().expect("an address")], 3);
    world.run(40_000);
    assert_eq!(world.last_report().own.references_reached, 3);
}

#[test]
fn idle_prober_does_nothing_but_requests_ticks() {
    let mut world = World::new();
    assert_eq!(world.prober.next_deadline(), None);
    world.run(3_000);
    assert!(world.emitted.is_empty(), "the requested ticks prevent a pause");
}

/// One step of a misbehaving caller: results for any list and target, stale start times and long gaps.
fn arbitrary_event(step: (u8, u64, usize, u64), now: Mono) -> Event {
    let (kind, list, target, back) = step;
    let started = Mono(now.0.saturating_sub(back * 1_000_000));
    let took = Duration::from_millis(back);
    match kind {
        0 => Event::List(super::world::list(1, (0..target).map(|i| self::target(&format!("e{i}"), 50)).collect())),
        1 | 2 => Event::Probed { list, target, kind: HEALTH, started, ended: ProbeResult::Ok, took, opened: None },
        3 => Event::Probed { list, target, kind: HEALTH, started, ended: ProbeResult::Timeout, took, opened: None },
        4 => Event::NotSent { list, target, kind: HEALTH, why: SkipReason::LocalError },
        5 => Event::Reference { list, index: target, started, reached: back % 2 == 0 },
        6 => Event::Resolved { host: format!("h{target}"), addresses: Vec::new() },
        _ => Event::Tick,
    }
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(256))]
    #[test]
    fn any_event_order_keeps_one_probe_per_target_and_a_near_deadline(
        steps in prop::collection::vec(((0_u8..12, 0_u64..6, 0_usize..5, 0_u64..600), 0_u64..60), 1..200),
    ) {
        let mut prober = Prober::new(Tuning::default());
        let (mut now, mut lists) = (Mono(1_000_000_000), 0);
        let mut in_flight = BTreeSet::new();
        for (step, pass) in steps {
            now = now + Millis(pass);
            let event = arbitrary_event(step, now);
            match &event {
                Event::List(_) => lists += 1,
                Event::Probed { list, target, .. } | Event::NotSent { list, target, kind: HEALTH, .. } => {
                    in_flight.remove(&(*list, *target));
                }
                _ => {}
            }
            for effect in prober.handle(event, now) {
                if let Effect::Probe { list, target, .. } = effect {
                    prop_assert_eq!(list, lists);
                    prop_assert!(in_flight.insert((list, target)), "a second probe of {} in flight", target);
                }
            }
            let soon = Millis(if lists == 0 { 250 } else { 100 });
            prop_assert!(prober.next_deadline().is_some_and(|at| at <= now + soon));
        }
    }
}

/// Half of the targets are new, so they have no baseline and a longer timeout.
#[test]
fn stall_shows_on_most_targets_before_any_fails() {
    let targets = |count| (0..count).map(|i| target(&format!("e{i}"), 500)).collect();
    let mut world = World::with(list(1, targets(4)));
    world.run(5_000);
    world.feed(Event::List(list(2, targets(8))));
    world.run(1_000);
    world.take(Some);
    world.answer = Box::new(|_| Some((ProbeResult::Ok, 60_000)));
    world.run(4_000);
    let reports = world.take_reports();
    let first =
        |state, count| reports.iter().position(|(_, r)| r.states.iter().filter(|s| **s == state).count() >= count);
    assert!(first(Slow, 6).unwrap() < first(Failing, 1).unwrap());
}
