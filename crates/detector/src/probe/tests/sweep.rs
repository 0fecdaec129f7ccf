//! The sweep's schedule and its results.

use super::sweep_world::{Behaviour, CONNECTIONS, HEALTHY, SweepWorld, check, group, swept_list};
use super::world::{World, list, target};
use crate::probe::{Event, ProbeKind, SkipReason, Trust};
use std::collections::BTreeSet;
use tidegate_domain::{Millis, ProbeFailure, Probing, TargetState};
use tidegate_proto::v1;

/// Makes one endpoint behave in this way, and all others healthy.
fn only(endpoint: u32, behaviour: Behaviour) -> Box<dyn Fn(u32, ProbeKind) -> Behaviour> {
    Box::new(move |probed, _| if probed == endpoint { behaviour } else { HEALTHY })
}

#[test]
fn sweep_reaches_every_endpoint_within_the_budget_that_the_sample_leaves() {
    let mut list = swept_list(1, 3_000, 500);
    let check = Some(check(&mut list).clone());
    let sampled = v1::Target { host: "10.0.0.2".to_owned(), port: 80, check, assigned: true, ..Default::default() };
    list.targets = vec![sampled; 100];
    let rate = Probing::sweep_rate(500, 200) as usize;
    let mut world = SweepWorld::new(&list);

    world.run(2_000);
    assert!((2 * rate..2 * rate + rate / 10).contains(&world.started.len()), "{}", world.started.len());
    let tenths: BTreeSet<u32> = world.started[..200].iter().map(|probe| probe.endpoint / 300).collect();
    assert_eq!(tenths.len(), 10, "neighbours in the fleet are spread over the sweep");

    world.run(3_000 * 1_000 / rate as u64 - 1_900);
    assert_eq!(world.count(TargetState::Ok), 3_000);
}

#[test]
fn short_sweep_keeps_the_checks_interval() {
    let mut world = SweepWorld::new(&swept_list(1, 1, 2_000));
    world.run(2_200);
    let gaps: Vec<Millis> = world.started.windows(2).map(|pair| pair[1].at.since(pair[0].at)).collect();
    assert_eq!(gaps, [Millis(500); 4]);
}

#[test]
fn dead_suspect_fails_at_once_and_recovers_ahead_of_the_sweep() {
    let cases = [(Behaviour::Refuses, ProbeFailure::Refused), (Behaviour::DropsPackets, ProbeFailure::NoConnection)];
    for (behaviour, cause) in cases {
        let mut world = SweepWorld::new(&swept_list(1, 5_000, 100));
        world.behaviour = only(77, behaviour);
        world.suspect([77]);
        world.run(1_500);
        assert!(world.sweeper.results().iter().any(|result| result == (77, TargetState::Failing, Some(cause))));

        world.behaviour = Box::new(|_, _| HEALTHY);
        world.run(900);
        assert_eq!(world.state(77), TargetState::Failing, "it needs three answers");
        world.run(1_500);
        assert_eq!(world.state(77), TargetState::Ok);
    }
}

#[test]
fn failing_suspect_is_cleared_ahead_of_a_large_recovery() {
    let mut world = SweepWorld::new(&swept_list(1, 1_000, 400));
    world.behaviour = Box::new(|_, _| Behaviour::Refuses);
    world.run(30_000);
    let last_in_line = world.started.last().unwrap().endpoint;
    world.behaviour = Box::new(|_, _| HEALTHY);
    world.run(1_500);
    assert_eq!(world.state(last_in_line), TargetState::Failing);

    world.suspect([last_in_line]);
    world.run(1_500);
    assert_eq!(world.state(last_in_line), TargetState::Ok);
    assert!(world.count(TargetState::Failing) > 500, "most of the others still wait");
}

#[test]
fn failed_sweep_probe_is_confirmed_at_the_checks_interval() {
    let mut world = SweepWorld::new(&swept_list(1, 5_000, 100));
    world.behaviour = Box::new(|_, _| Behaviour::Refuses);
    world.run(400);
    let first = world.started[0].endpoint;
    assert_eq!(world.state(first), TargetState::Unseen);
    world.run(200);
    assert_eq!(world.state(first), TargetState::Failing);
}

#[test]
fn suspects_of_another_revision_or_share_are_ignored() {
    let mut plain = SweepWorld::new(&swept_list(1, 5_000, 100));
    let mut world = SweepWorld::new(&swept_list(1, 5_000, 100));
    world.sweeper.suspect(&v1::Suspects { revision: vec![2; 32], endpoints: vec![77] });
    world.suspect([5_000, u32::MAX]);
    plain.run(200);
    world.run(200);
    assert_eq!(world.sweeper.results(), plain.sweeper.results());
}

#[test]
fn suspect_that_arrives_before_its_list_is_probed_first() {
    let mut world = SweepWorld::new(&swept_list(1, 5_000, 100));
    world.sweeper.suspect(&v1::Suspects { revision: vec![2; 32], endpoints: vec![77] });
    world.load(&swept_list(2, 5_000, 100));
    world.run(100);
    assert_eq!(world.started[0].endpoint, 77);
}

#[test]
fn black_holed_provider_starves_neither_the_sweep_nor_a_new_suspect() {
    let is_lost = |endpoint: u32| endpoint < 33_000;
    let mut world = SweepWorld::new(&swept_list(1, 100_000, 2_000));
    world.behaviour = Box::new(move |endpoint, _| match endpoint {
        99_999 => Behaviour::Refuses,
        _ if is_lost(endpoint) => Behaviour::DropsPackets,
        _ => HEALTHY,
    });
    world.suspect(0..33_000);
    world.run(10_000);

    assert!(world.started.len() <= 20_100, "{}", world.started.len());
    assert!(world.most_in_flight <= CONNECTIONS);
    assert!(world.count(TargetState::Ok) >= 4_500, "a quarter of the budget: {}", world.count(TargetState::Ok));
    assert!(world.count(TargetState::Failing) >= 3_000, "{}", world.count(TargetState::Failing));

    world.suspect([99_999]);
    world.run(2_000);
    assert_eq!(world.state(99_999), TargetState::Failing);
}

#[test]
fn long_timeouts_leave_connections_for_the_sweep() {
    let mut list = swept_list(1, 20_000, 2_000);
    check(&mut list).timeout_ms = 60_000;
    let mut world = SweepWorld::new(&list);
    world.behaviour = Box::new(|endpoint, _| if endpoint < 5_000 { Behaviour::DropsPackets } else { HEALTHY });
    world.suspect(0..5_000);
    world.run(10_000);
    assert!(world.most_in_flight <= CONNECTIONS);
    assert_eq!(world.count(TargetState::Ok), 15_000);
}

#[test]
fn distant_endpoint_is_not_failing_at_its_first_probe() {
    let mut world = SweepWorld::new(&swept_list(1, 1, 100));
    world.behaviour = only(0, Behaviour::Answers(600));
    for _ in 0..50 {
        world.run(100);
        assert_ne!(world.state(0), TargetState::Failing);
    }
    assert_eq!(world.state(0), TargetState::Ok);
}

#[test]
fn first_timeout_does_not_decide_alone() {
    let mut list = swept_list(1, 1, 100);
    check(&mut list).unhealthy_after = 1;
    let mut world = SweepWorld::new(&list);
    world.behaviour = only(0, Behaviour::DropsPackets);
    world.run(1_000);
    assert_eq!(world.state(0), TargetState::Unseen);
    world.run(500);
    assert_eq!(world.state(0), TargetState::Failing);
}

#[test]
fn failing_user_path_is_gray_and_never_failing() {
    let mut list = swept_list(1, 1, 100);
    let http = Some(v1::HttpCheck { path: "/pay".to_owned(), ..Default::default() });
    check(&mut list).user_path = Some(v1::UserPath { http, interval_ms: 500, timeout_ms: 400, ..Default::default() });
    let mut world = SweepWorld::new(&list);
    world.behaviour = Box::new(|_, kind| if kind == ProbeKind::UserPath { Behaviour::Refuses } else { HEALTHY });
    world.run(1_000);
    let results: Vec<_> = world.sweeper.results().iter().collect();
    assert_eq!(results, [(0, TargetState::UserPath, Some(ProbeFailure::Refused))]);

    world.behaviour = Box::new(|_, _| HEALTHY);
    world.run(2_500);
    assert_eq!(world.state(0), TargetState::Ok);
}

#[test]
fn late_prober_discards_the_timeouts_in_flight() {
    let mut world = SweepWorld::new(&swept_list(1, 1, 100));
    world.behaviour = only(0, Behaviour::DropsPackets);
    for _ in 0..20 {
        world.run(200);
        world.now = world.now + Millis(300);
    }
    assert_eq!(world.state(0), TargetState::Unseen);
    world.run(2_500);
    assert_eq!(world.state(0), TargetState::Failing);
}

#[test]
fn cut_off_prober_withdraws_its_failures_and_waits() {
    let mut world = SweepWorld::new(&swept_list(1, 50, 2_000));
    world.behaviour = Box::new(|_, _| Behaviour::DropsPackets);
    world.run(2_000);
    assert_eq!(world.count(TargetState::Failing), 50);

    world.sweeper.set_trust(Trust::CutOff, world.now);
    let started = world.started.len();
    world.run(5_000);
    assert_eq!((world.sweeper.results().iter().count(), world.started.len()), (0, started));

    world.behaviour = Box::new(|_, _| HEALTHY);
    world.sweeper.set_trust(Trust::Trusted, world.now);
    world.run(200);
    assert_eq!(world.count(TargetState::Ok), 50);
}

#[test]
fn probes_that_are_not_sent_fail_nothing() {
    let mut world = SweepWorld::new(&swept_list(1, 1, 100));
    world.run(100);
    world.behaviour = only(0, Behaviour::NotSent(SkipReason::Exhausted));
    world.run(5_000);
    assert_eq!(world.state(0), TargetState::Ok);

    world.behaviour = only(0, Behaviour::NotSent(SkipReason::Unresolved));
    world.run(2_500);
    assert_eq!(world.state(0), TargetState::Unseen, "a result that cannot be renewed lapses");
}

#[test]
fn trust_follows_descriptors_and_references() {
    let mut world = World::with(list(1, vec![target("e0", 500)]));
    assert_eq!(world.prober.trust(), Trust::Unreliable, "no reference is reached yet");
    world.run(2_000);
    assert_eq!(world.prober.trust(), Trust::Trusted);

    world.feed(Event::NotSent { list: 1, target: 0, kind: ProbeKind::Health, why: SkipReason::Exhausted });
    world.run(10);
    assert!(world.last_report().own.unreliable);
    assert_eq!(world.prober.trust(), Trust::Unreliable);

    world.reached = false;
    world.run(4_000);
    assert_eq!(world.prober.trust(), Trust::CutOff);
}

#[test]
fn frequent_reloads_keep_the_position_and_the_probes_in_flight() {
    let mut world = SweepWorld::new(&swept_list(0, 1_000, 200));
    world.behaviour = only(77, Behaviour::DropsPackets);
    for revision in 1..=40 {
        world.run(200);
        world.load(&swept_list(revision, 1_000, 200));
    }
    assert_eq!((world.count(TargetState::Ok), world.state(77)), (999, TargetState::Failing));
}

#[test]
fn state_follows_an_endpoint_to_its_new_index_unless_it_changed() {
    let mut world = SweepWorld::new(&swept_list(1, 3, 100));
    world.behaviour = only(0, Behaviour::Refuses);
    world.run(1_000);

    let mut next = swept_list(2, 3, 100);
    group(&mut next).endpoints = vec![5, 6, 7];
    group(&mut next).ports[2] = 81;
    world.load(&next);
    let results: Vec<_> = world.sweeper.results().iter().collect();
    assert_eq!(results, [(5, TargetState::Failing, Some(ProbeFailure::Refused)), (6, TargetState::Ok, None)]);
}
