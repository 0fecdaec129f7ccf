//! Local health, and direct checks before a suspect is declared down.

use super::world::{World, addr, name, prober_id};
use crate::gossip::Counters;
use crate::gossip::identity::Id;
use crate::gossip::lifeguard::{HELD_MAX, LocalHealth, SuspectId, SuspicionOutcome, Suspicions};
use foca::Timer;
use proptest::prelude::*;
use tidegate_domain::{Millis, Mono};

fn counted(world: &World, i: usize, pick: fn(&Counters) -> u64) -> u64 {
    world.nodes[i].as_ref().map_or(0, |node| pick(node.counters()))
}
fn downs_reported_by(world: &World, i: usize) -> usize {
    world.downs().iter().filter(|(_, by, _)| *by == i).count()
}

#[test]
fn stalls_and_failed_probes_degrade_local_health_temporarily() {
    let at = |ms: u64| Mono(1_000_000_000) + Millis(ms);
    let mut health = LocalHealth::default();
    assert!(!health.is_degraded(at(0)));
    health.late(at(0));
    assert!(health.is_degraded(at(999)));
    assert!(!health.is_degraded(at(1_000)));
    // Two failures of one member do not count, failures of two members do, and one success does not clear them.
    health.probed(Some(addr(1)), Millis(500), at(1_000));
    health.probed(Some(addr(1)), Millis(500), at(1_500));
    assert!(!health.is_degraded(at(1_500)));
    health.probed(Some(addr(2)), Millis(500), at(2_000));
    assert!(health.is_degraded(at(2_000)));
    health.probed(None, Millis(500), at(2_500));
    assert!(health.is_degraded(at(2_500)));
    health.probed(None, Millis(500), at(3_000));
    assert!(!health.is_degraded(at(3_000)));
    // With no members left there are no probes, so old failures must expire.
    health.probed(Some(addr(3)), Millis(500), at(3_500));
    health.probed(Some(addr(4)), Millis(500), at(4_000));
    assert!(health.is_degraded(at(5_250)));
    assert!(!health.is_degraded(at(5_251)));
}

fn suspect_id() -> SuspectId {
    SuspectId { addr: addr(1), generation: 7, incarnation: 3 }
}
fn timer(token: u8) -> Timer<Id> {
    Timer::ChangeSuspectToDown { member_id: prober_id(1, 7), incarnation: 3, token }
}

proptest! {
    #[test]
    fn every_suspicion_ends(steps in prop::collection::vec((any::<bool>(), any::<Option<bool>>(), any::<bool>()), 64)) {
        let mut suspicions = Suspicions::default();
        prop_assert!(suspicions.raise(suspect_id(), timer(0)));
        let mut held = 0;
        let mut steps = steps.into_iter();
        loop {
            let (degraded, answer, again) = steps.next().expect("the suspicion ends well within 64 steps");
            if again {
                prop_assert!(!suspicions.raise(suspect_id(), timer(1)));
            }
            let number = suspicions.start_confirm(&suspect_id()).expect("the suspicion is pending");
            // Results for other checks are ignored.
            suspicions.answered(number + 1, true);
            suspicions.answered(number - 1, true);
            if let Some(reached) = answer {
                suspicions.answered(number, reached);
            }
            match suspicions.end(&suspect_id(), degraded) {
                SuspicionOutcome::LocallyDegraded(wait) => {
                    prop_assert!(degraded);
                    held += wait.0;
                }
                SuspicionOutcome::Reached(wait) => {
                    prop_assert_eq!(answer, Some(true));
                    held += wait.0;
                }
                SuspicionOutcome::Expired { .. } => break,
                SuspicionOutcome::Unknown => prop_assert!(false, "the suspicion disappeared"),
            }
            prop_assert!(held <= HELD_MAX.0);
        }
        prop_assert_eq!(suspicions.len(), 0);
        prop_assert!(matches!(suspicions.end(&suspect_id(), false), SuspicionOutcome::Unknown));
    }
}

#[test]
fn foca_gets_newest_suspicion_timer() {
    let mut suspicions = Suspicions::default();
    assert!(suspicions.raise(suspect_id(), timer(4)));
    assert!(!suspicions.raise(suspect_id(), timer(5)));
    let SuspicionOutcome::Expired { timer: got, .. } = suspicions.end(&suspect_id(), false) else {
        panic!("the suspicion must expire")
    };
    assert_eq!(got, timer(5));
}

#[test]
fn member_receiving_nothing_extends_its_suspicions() {
    let mut world = World::converged(8, 0, 41);
    world.outputs.clear();
    // Nothing reaches node 5, neither datagrams nor answers.
    world.cut = Box::new(|_, to| to == 5);
    let cut = world.now;
    let mut degraded_after = None;
    while downs_reported_by(&world, 5) < 7 {
        world.run(20);
        let since = world.now.since(cut).0;
        if world.nodes[5].as_ref().is_some_and(|node| node.is_locally_degraded(world.now)) {
            degraded_after.get_or_insert(since);
        }
        // Seven probes of half a second, a suspicion, and its maximum extension.
        let downs = downs_reported_by(&world, 5);
        assert!(since <= 8 * 500 + 2_000 + HELD_MAX.0, "only {downs} of 7 suspicions expired");
    }
    assert!(degraded_after.is_some_and(|after| after <= 1_600), "{degraded_after:?}");
    assert!(counted(&world, 5, |c| c.held_for_local_health) > 0);
    assert_eq!(counted(&world, 5, |c| c.held_reached), 0);
    let first = world.downs().iter().find(|(_, by, _)| *by == 5).map(|(at, ..)| at.since(cut).0);
    assert!(first.is_some_and(|at| at >= 4_000), "its first Down came after {first:?} ms");
    // The others stay healthy, since only one member fails their probes.
    assert!((0..8).filter(|i| *i != 5).all(|i| counted(&world, i, |c| c.held_for_local_health) == 0));
    world.cut = Box::new(|_, _| false);
    world.run_until_converged(15_000);
}

#[test]
fn three_seconds_of_inbound_loss_declares_nobody_down() {
    let mut world = World::converged(8, 0, 43);
    world.outputs.clear();
    world.cut = Box::new(|_, to| to == 5);
    world.run(3_000);
    world.cut = Box::new(|_, _| false);
    world.run(6_000);
    assert!(counted(&world, 5, |c| c.held_for_local_health) > 0, "no suspicion was held: the test shows nothing");
    assert_eq!(downs_reported_by(&world, 5), 0);
}

/// Datagrams to and from node 3 are cut for `ms`, TCP is not.
fn datagrams_cut(ms: u64) -> World {
    let mut world = World::converged(6, 0, 47);
    world.outputs.clear();
    world.tcp_passes = true;
    world.cut = Box::new(|from, to| from == 3 || to == 3);
    world.run(ms);
    world.cut = Box::new(|_, _| false);
    world
}

#[test]
fn suspect_reachable_over_tcp_gets_an_extension() {
    // Longer than a plain suspicion, shorter than an extended one.
    let mut world = datagrams_cut(3_500);
    world.run(8_000);
    let by_others =
        |pick: fn(&Counters) -> u64| (0..6).filter(|i| *i != 3).map(|i| counted(&world, i, pick)).sum::<u64>();
    assert!(by_others(|c| c.held_reached) > 0);
    assert_eq!(world.downs(), Vec::new(), "it recovered within the extension");
}

#[test]
fn tcp_extension_is_bounded() {
    let world = datagrams_cut(10_000);
    let down = world.downs();
    assert!((0..6).filter(|i| *i != 3).all(|i| down.iter().any(|(_, by, who)| *by == i && *who == name(3))));
}

/// A refutation goes to three random members; the suspecting node gets it in the ack.
#[test]
fn live_suspect_refutes_to_the_suspecting_node() {
    const SUSPECT: usize = 9;
    for seed in 60..65 {
        let mut world = World::converged(32, 0, seed);
        world.run(5_000);
        let before: Vec<u64> = (0..32).map(|i| counted(&world, i, |c| c.suspicions)).collect();
        let cut = world.now;
        world.cut = Box::new(|from, to| from == SUSPECT || to == SUSPECT);
        let suspecter = loop {
            world.run(10);
            let suspects = |i: &usize| *i != SUSPECT && counted(&world, *i, |c| c.suspicions) > before[*i];
            if let Some(first) = (0..32).find(suspects) {
                break first;
            }
            assert!(world.now.since(cut).0 < 5_000, "nobody suspects it");
        };
        // The direct check comes 1,500 ms after the suspicion. Just before it, restore the path between these two only.
        let confirms = counted(&world, suspecter, |c| c.confirms);
        world.run(1_450);
        world.cut = Box::new(move |from, to| {
            let involves_suspect = from == SUSPECT || to == SUSPECT;
            involves_suspect && from != suspecter && to != suspecter
        });
        let suspected = |world: &World| {
            let members = world.node(suspecter).members();
            members.iter().any(|member| member.name == name(SUSPECT) && member.suspect)
        };
        assert!(suspected(&world), "seed {seed}");
        world.run(55);
        assert_eq!(counted(&world, suspecter, |c| c.confirms), confirms + 1, "seed {seed}");
        assert!(!suspected(&world), "seed {seed}: the check did not bring a refutation");
    }
}

#[test]
fn direct_check_does_not_delay_detection() {
    // The odd node never answers; the even one refuses the connection.
    for (victim, seed) in [(4, 51), (5, 52)] {
        let mut world = World::converged(8, 0, seed);
        world.outputs.clear();
        world.nodes[victim] = None;
        let killed = world.now;
        while world.downs().is_empty() {
            world.run(10);
        }
        // At worst seven probes plus the 2 s suspicion; the direct check adds nothing.
        let first = world.downs()[0].0.since(killed).0;
        assert!(first <= 8 * 500 + 2_000, "{first} ms");
        assert!(world.total(|c| c.confirms) > 0, "no direct check was made");
    }
}
