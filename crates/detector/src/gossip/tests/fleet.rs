//! Membership: detection times, false positives, recovery from zero members, partitions and stalls.

use super::world::{START_MS, World, addr, name};
use crate::gossip::Event;
use tidegate_domain::Mono;

/// Kills one of 32 members at 5 % loss. Returns when the last peer noticed, in ms.
fn kill_one(seed: u64) -> u64 {
    let mut world = World::converged(32, 5, seed);
    world.run(3_000 + seed * 37 % 500);
    let victim = 2 + seed as usize % 30;
    world.outputs.clear();
    world.nodes[victim] = None;
    let killed = world.now;
    while world.downs().len() < 31 {
        world.run(20);
        assert!(world.now.since(killed).0 < 12_000, "seed {seed}: seen by {} of 31", world.downs().len());
    }
    let downs = world.downs();
    assert!(downs.iter().all(|(_, _, who)| *who == name(victim)), "seed {seed}: a live member was declared down");
    downs[30].0.since(killed).0
}

/// 100 trials; `GOSSIP_TRIALS=1000` for the whole measurement.
#[test]
fn a_killed_member_is_seen_down_by_all() {
    let trials = std::env::var("GOSSIP_TRIALS").ok().and_then(|n| n.parse().ok()).unwrap_or(100_u64);
    let (even, odd) = std::thread::scope(|scope| {
        let half = |first| scope.spawn(move || (first..trials).step_by(2).map(kill_one).collect());
        let (even, odd): (_, std::thread::ScopedJoinHandle<'_, Vec<u64>>) = (half(0), half(1));
        (even.join().unwrap(), odd.join().unwrap())
    });
    let mut all: Vec<u64> = [even, odd].concat();
    all.sort_unstable();
    let at = |percent: usize| all[(all.len() * percent).div_ceil(100) - 1];
    let (p50, p99, max) = (at(50), at(99), at(100));
    eprintln!("kill -9 seen by all 31 at 5 % loss: p50 {p50} ms, p99 {p99} ms, max {max} ms over {trials} trials");
    assert!(p50 <= 3_500, "p50 {p50} ms");
    assert!(p99 <= 5_500, "p99 {p99} ms");
    assert!(max <= 8_000, "max {max} ms");
}

#[test]
fn a_quarter_of_the_fleet_that_dies_at_once_is_seen_by_all_others() {
    let mut slowest = 0;
    for seed in 0..3 {
        let mut world = World::converged(32, 5, 200 + seed);
        world.outputs.clear();
        (8..16).for_each(|i| world.nodes[i] = None);
        let killed = world.now;
        // Many probes go unanswered, so local health is poor for a while, but it must recover.
        while !world.is_converged() {
            world.run(20);
            assert!(world.now.since(killed).0 < 10_000, "seed {seed}");
        }
        slowest = slowest.max(world.now.since(killed).0);
        let dead: Vec<_> = (8..16).map(name).collect();
        assert!(world.downs().iter().all(|(_, _, who)| dead.contains(who)), "a live member was declared down");
    }
    eprintln!("8 of 32 dead at once: seen by all 24 within {slowest} ms");
}

#[test]
fn packet_loss_causes_no_false_downs_or_rejoins() {
    // 32 members for 45 minutes: 24 node-hours at 5 % loss.
    let mut world = World::converged(32, 5, 7);
    world.run(45 * 60_000);
    assert_eq!(world.downs(), Vec::new());
    assert_eq!(world.total(|c| c.rejoins), 0);
    assert!(world.total(|c| c.refuted) > 0, "no suspicion was refuted: the work-around was not exercised");
    let rate = |bytes: u64| bytes / 32 / 2_700;
    let sealed = rate(world.total(|c| c.sent_bytes + 28 * c.sent));
    let before = rate(world.total(|c| c.payload_bytes + 28 * c.sent));
    let refuted = world.total(|c| c.refuted);
    eprintln!("{refuted} refuted suspicions, {sealed} B/s per node with UDP and IP headers, {before} before sealing");
    assert!(sealed <= 650, "{sealed} B/s per node");
    assert!(before <= 350, "{before} B/s per node before sealing");
    assert!(world.is_converged());
}

#[test]
fn membership_recovers_after_restarts_and_from_zero_members() {
    let mut world = World::converged(5, 5, 3);
    // All but the last die; it is alone, and foca has stopped every timer.
    (0..4).for_each(|i| world.nodes[i] = None);
    world.run(15_000);
    assert_eq!(world.node(4).members(), Vec::new());
    (0..4).for_each(|i| world.restart(i));
    let healed = world.run_until_converged(15_000);
    eprintln!("from zero members to converged in {healed} ms");
    // A member that restarts before its failure is detected.
    world.restart(2);
    world.run_until_converged(15_000);
    world.run(10_000);
    assert!(world.is_converged());
}

#[test]
fn repeated_restarts_do_not_leak_identities() {
    let mut world = World::converged(4, 0, 33);
    for _ in 0..12 {
        world.restart(3);
        world.run_until_converged(20_000);
        world.run(2_000);
    }
    let known = world.nodes[0].as_mut().unwrap().transport_mut().cached_identities();
    assert!((3..=5).contains(&known), "{known} identities cached for 3 members");
}

#[test]
fn new_seeds_are_contacted_immediately() {
    let mut world = World::new(3, 0, 19);
    // Their first announcements are lost.
    world.cut = Box::new(|_, _| true);
    (0..3).for_each(|i| world.event(i, Event::Seeds(vec![])));
    world.cut = Box::new(|_, _| false);
    world.run(5_000);
    assert!(world.live().all(|(_, node)| node.members().is_empty()));
    world.event(2, Event::Seeds(vec![addr(0), addr(1)]));
    world.run(20);
    assert_eq!(world.node(2).members().len(), 2);
}

#[test]
fn member_with_wrong_clock_joins_once_it_is_corrected() {
    let mut world = World::new(5, 0, 7);
    (world.nodes[1], world.nodes[4]) = (None, None);
    world.run_until_converged(10_000);
    // One clock is reset to 1970, and one is decades ahead.
    for (i, wall_ms) in [(1, 1_000), (4, 2 * START_MS)] {
        world.restart(i);
        world.event(i, Event::Clock(wall_ms));
    }
    world.run(10_000);
    assert!(world.live().all(|(i, node)| node.members().len() == if [1, 4].contains(&i) { 0 } else { 2 }));
    let right = START_MS + world.now.0 / 1_000_000;
    [1, 4].into_iter().for_each(|i| world.event(i, Event::Clock(right)));
    world.run_until_converged(6_000);
}

#[test]
fn a_partition_heals_quickly() {
    let mut world = World::converged(12, 1, 11);
    // Both seeds are on the same side.
    world.cut = Box::new(|from, to| (from < 4) != (to < 4));
    world.run(20_000);
    assert!(!world.is_converged());
    world.cut = Box::new(|_, _| false);
    let healed = world.run_until_converged(15_000);
    eprintln!("4|8 partition of 20 s healed in {healed} ms");
}

#[test]
fn a_leaving_member_is_gone_at_once() {
    let mut world = World::converged(8, 5, 5);
    world.event(3, Event::Leave);
    assert_eq!(world.node(3).next_deadline(), None);
    world.nodes[3] = None;
    world.run(1_500);
    assert!(world.is_converged(), "a graceful leave must not wait for failure detection");
}

#[test]
fn stalled_member_declares_nobody_down() {
    let mut world = World::converged(8, 0, 9);
    world.outputs.clear();
    // Node 5 stalls for 1.5 s, then gets its overdue timers and queued datagrams at once.
    world.pause(5, 1_500);
    world.run(6_000);
    assert_eq!(world.node(5).counters().stalls, 1);
    assert_eq!(world.downs(), Vec::new());
    assert!(world.is_converged());
}

#[test]
fn idle_member_wakes_rarely_and_still_gossips_promptly() {
    let mut world = World::converged(8, 0, 21);
    world.run(20_000);
    world.ticks = 0;
    world.run(100_000);
    // Two probes a second, plus occasional announcements. An answered probe causes no further wakeup.
    let each = world.ticks as f64 / 800.0;
    assert!((1.9..2.6).contains(&each), "{each} a second");
    world.event(3, Event::Leave);
    world.nodes[3] = None;
    world.run(400);
    assert!(world.is_converged(), "the update must spread within four gossip rounds");
}

#[test]
fn the_same_seed_gives_the_same_bytes() {
    let run = |seed| {
        let mut world = World::new(6, 5, seed);
        world.run(20_000);
        world.live().map(|(_, node)| *node.counters()).collect::<Vec<_>>()
    };
    assert_eq!(run(1), run(1));
    assert_ne!(run(1), run(2));
}

#[test]
fn deadlines_never_lie_in_the_past() {
    let mut world = World::new(4, 5, 13);
    for _ in 0..200 {
        world.run(37);
        let next = world.live().filter_map(|(_, node)| node.next_deadline()).min();
        assert!(next.is_some_and(|at| at > Mono(0) && at > world.now));
    }
}
