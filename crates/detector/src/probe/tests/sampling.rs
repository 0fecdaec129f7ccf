//! Probes of discovered pods.

use super::world::{World, list, target};
use crate::probe::target::DISCOVERED_HOST;
use crate::probe::{Effect, Event, ProbeList, Target};
use std::collections::BTreeSet;
use std::net::SocketAddr;
use std::sync::Arc;
use tidegate_domain::TargetState;
use tidegate_domain::observation::NO_ADDRESS;

fn sampled(ports: &[u16]) -> Arc<ProbeList> {
    let sample = ports.iter().map(|port| SocketAddr::from(([10, 0, 0, 9], *port))).collect();
    list(1, vec![Target { host: DISCOVERED_HOST.to_owned(), sample, ..target("pool", 500) }])
}

/// When each probe started, and its port.
fn probes(world: &mut World) -> Vec<(u64, u16)> {
    world.take(|effect| match effect {
        Effect::Probe { to, .. } => Some(to.port()),
        Effect::Resolve { host } => panic!("{host} was looked up"),
        _ => None,
    })
}

#[test]
fn probes_rotate_over_the_sample() {
    let mut world = World::with(sampled(&[1, 2, 3]));
    world.run(3_000);
    let ports: BTreeSet<u16> = probes(&mut world).into_iter().map(|(_, port)| port).collect();
    assert_eq!(ports, BTreeSet::from([1, 2, 3]));
}

#[test]
fn new_sample_is_used_at_once_and_keeps_the_schedule() {
    let run = |resample: bool| {
        let mut world = World::with(sampled(&[1]));
        world.run(1_234);
        probes(&mut world);
        if resample {
            world.feed(Event::List(sampled(&[2])));
        }
        world.run(3_000);
        probes(&mut world)
    };
    let expected: Vec<(u64, u16)> = run(false).into_iter().map(|(at, _)| (at, 2)).collect();
    assert!(expected.len() >= 5);
    assert_eq!(run(true), expected);
}

#[test]
fn pool_without_addresses_fails_without_being_dialled() {
    let pool = Target { host: DISCOVERED_HOST.to_owned(), sample: vec![NO_ADDRESS], ..target("pool", 500) };
    let mut world = World::with(list(1, vec![pool]));
    world.run(3_000);
    let changes = world.take(|effect| match effect {
        Effect::Probe { to, .. } => panic!("{to} was dialled"),
        Effect::Counted { changed, .. } => changed,
        _ => None,
    });
    assert_eq!(changes.last().map(|(_, state)| *state), Some(TargetState::Failing));
}
