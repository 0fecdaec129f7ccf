//! Edges as targets: a dead one fails promptly, and says nothing about the vantage.

use super::world::{World, list, target};
use crate::probe::{Event, ProbeResult, Target};
use tidegate_domain::TargetState;

const NO_ANSWER: Option<(ProbeResult, u64)> = Some((ProbeResult::Ok, 60_000));

/// A prober that has seen `endpoints` endpoints, and then an edge with eight addresses, answer for a while.
fn world(endpoints: usize) -> World {
    let endpoints = (0..endpoints).map(|i| target(&format!("e{i}"), 500));
    let addresses = (0..8).map(|i| target(&format!("edge/de/192.0.2.{i}"), 500));
    let mut world = World::with(list(1, endpoints.chain(addresses).collect()));
    world.run(10_000);
    world.take(Some);
    world
}

#[test]
fn edge_fails_while_its_host_name_does_not_exist_but_an_endpoint_does_not() {
    let host = "lb.example".to_owned();
    let named = |name: &str| Target { host: host.clone(), ..target(name, 500) };
    let mut world = World::with(list(1, vec![named("e0"), named("edge/de/lb.example")]));
    let states_later = |world: &mut World| {
        world.run(10_000);
        world.take_reports().pop().expect("a report").1.states
    };
    let addresses = vec!["192.0.2.10".parse().unwrap()];
    world.found.clone_from(&addresses);
    assert_eq!(states_later(&mut world), [TargetState::Ok; 2]);
    world.found.clear();
    world.feed(Event::NameDenied { host: host.clone() });
    assert_eq!(states_later(&mut world), [TargetState::Ok; 2], "one denial, and lookups that fail, change nothing");
    world.feed(Event::NameDenied { host: host.clone() });
    assert_eq!(states_later(&mut world), [TargetState::Ok, TargetState::Failing]);
    world.found = addresses;
    world.run(30_000);
    assert_eq!(states_later(&mut world), [TargetState::Ok; 2]);
}

#[test]
fn dead_edge_with_most_of_the_targets_is_no_stall() {
    let mut world = world(2);
    world.answer = Box::new(|name| if name.starts_with("edge/") { NO_ANSWER } else { Some((ProbeResult::Ok, 1)) });
    world.run(4_000);
    let reports = world.take_reports();
    for (_, report) in &reports {
        assert!(!report.own.unreliable && !report.states.contains(&TargetState::Slow), "{report:?}");
    }
    let (_, last) = reports.last().unwrap();
    assert_eq!(last.states[..2], [TargetState::Ok; 2]);
    assert_eq!(last.states[2..], [TargetState::Failing; 8]);
}

#[test]
fn live_edges_do_not_hide_a_stall_of_the_endpoints() {
    let mut world = world(8);
    world.answer = Box::new(|name| if name.starts_with("edge/") { Some((ProbeResult::Ok, 1)) } else { NO_ANSWER });
    world.run(4_000);
    let reports = world.take_reports();
    let first = |state: TargetState, count: usize| {
        reports.iter().position(|(_, report)| report.states.iter().filter(|seen| **seen == state).count() >= count)
    };
    assert!(first(TargetState::Slow, 6).unwrap() < first(TargetState::Failing, 1).unwrap());
}
