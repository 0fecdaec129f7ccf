//! Vantage reports: delivery, digests, ordering and size limits.

use super::world::{START_MS, World, name};
use crate::gossip::identity::Id;
use crate::gossip::report::{REPORT_MAX, ReportBody, decode, encode_digest, encode_full};
use crate::gossip::report_cache::{ReportCache, ReportEvent};
use crate::gossip::rle::{rle_decode, rle_encode};
use crate::gossip::{GossipOutput, OwnReport, PublishError, ReceivedReport, Role};
use foca::BroadcastHandler;
use proptest::prelude::*;
use prost::Message as _;
use std::sync::mpsc::{Receiver, channel};
use tidegate_domain::{Mono, ProbeFailure, Revision, RttClass, TargetState, VantageHealth};

fn states(n: usize, state_of: impl Fn(usize) -> TargetState) -> OwnReport {
    OwnReport {
        revision_short: Revision([7; 32]).short(),
        own: VantageHealth { references_reached: 3, reference_networks: 2, unreliable: false },
        states: (0..n).map(state_of).collect(),
        rtt: (0..n).map(|i| RttClass((i % 16) as u8)).collect(),
        causes: Vec::new(),
    }
}
fn all_ok(n: usize) -> OwnReport {
    states(n, |_| TargetState::Ok)
}

fn reports_of(world: &World, vantage: usize) -> Vec<(Mono, usize, &ReceivedReport)> {
    let reports = world.outputs.iter().filter_map(|(at, receiver, output)| match output {
        GossipOutput::Report(report) if report.vantage == name(vantage) => Some((*at, *receiver, report)),
        _ => None,
    });
    reports.collect()
}

/// A converged fleet in which nodes 0 to 2 are servers and the rest are probers.
fn converged_fleet(n: usize, loss_percent: u32, seed: u64) -> World {
    let mut world = World::with_servers(n, 3, loss_percent, seed);
    world.run_until_converged(20_000);
    world
}

#[test]
fn a_change_reaches_every_server_within_half_a_second() {
    let mut slowest: Vec<u64> = Vec::new();
    for seed in 0..40 {
        let mut world = converged_fleet(32, 5, 100 + seed);
        world.keep_publishing(3..32, &all_ok(100), 2_000);
        world.outputs.clear();
        let changed = world.now;
        let worse = states(100, |t| if t % 9 == 0 { TargetState::Failing } else { TargetState::Ok });
        world.publish(4, &worse);
        world.run(1_000);
        let received = reports_of(&world, 4);
        let first = |i: usize| received.iter().find(|(_, at, r)| *at == i && r.states == worse.states).map(|h| h.0);
        let times: Vec<Option<u64>> = (0..3).map(|i| Some(first(i)?.since(changed).0)).collect();
        assert!(times.iter().all(Option::is_some), "seed {seed}: {times:?}");
        slowest.extend(times.iter().flatten().max().copied());
    }
    slowest.sort_unstable();
    eprintln!("a change was known to all three servers within, per trial: {slowest:?} ms");
    assert!(slowest[39] <= 500, "{slowest:?}");
}

/// A lost report is resent in full, since digests cannot be resolved without it.
#[test]
fn lost_change_is_retransmitted() {
    let mut world = converged_fleet(6, 0, 9);
    world.keep_publishing(3..4, &all_ok(9), 2_000);
    world.outputs.clear();
    world.cut = Box::new(|from, _| from == 3);
    let worse = states(9, |_| TargetState::Failing);
    world.publish(3, &worse);
    world.run(200);
    world.cut = Box::new(|_, _| false);
    let delivered = reports_of(&world, 3).iter().filter(|h| h.2.states == worse.states).count();
    assert_eq!(delivered, 0, "every copy was lost");
    world.keep_publishing(3..4, &worse, 1_500);
    let received: Vec<usize> =
        reports_of(&world, 3).iter().filter(|h| h.2.states == worse.states).map(|h| h.1).collect();
    assert!((0..3).all(|i| received.contains(&i)), "{received:?}");
}

/// A server that a vantage cannot reach gets its reports through relays.
#[test]
fn report_is_relayed_around_a_partition() {
    let mut world = converged_fleet(12, 0, 17);
    // Vantage 5 and server 0 cannot reach each other.
    world.cut = Box::new(|from, to| (from, to) == (5, 0) || (from, to) == (0, 5));
    world.keep_publishing(5..6, &all_ok(50), 10_000);
    world.outputs.clear();
    let start = world.now;
    world.keep_publishing(5..6, &all_ok(50), 20_000);
    let received: Vec<Mono> = reports_of(&world, 5).into_iter().filter(|(_, at, _)| *at == 0).map(|h| h.0).collect();
    let gaps = std::iter::once(&start).chain(&received).zip(&received).map(|(a, b)| b.since(*a).0);
    assert!(gaps.max().is_some_and(|gap| gap <= 1_500), "about one report per second: {received:?}");
}

/// A vantage sends its report to the servers and two probers, and relays the reports of two others.
#[test]
fn reports_cost_a_few_datagrams_a_second() {
    let mut world = converged_fleet(33, 0, 23);
    world.keep_publishing(3..33, &all_ok(100), 20_000);
    let sent =
        |world: &World| world.live().map(|(_, n)| (n.counters().sent, n.counters().sent_bytes)).collect::<Vec<_>>();
    let before = sent(&world);
    world.keep_publishing(3..33, &all_ok(100), 60_000);
    let after = sent(&world);
    let (datagrams, bytes) =
        before.iter().zip(&after).skip(3).fold((0, 0), |(n, b), (x, y)| (n + y.0 - x.0, b + y.1 - x.1));
    let (datagrams, bytes) = (datagrams as f64 / 30.0 / 60.0, bytes as f64 / 30.0 / 60.0);
    eprintln!("3 servers, 30 vantages: {datagrams:.1} datagrams/s and {bytes:.0} B/s per vantage, including SWIM");
    // Three servers and two probers, two relays to three servers, and four for SWIM.
    assert!(datagrams < 17.0, "{datagrams}");
}

#[test]
fn digests_keep_reports_fresh_and_silence_ages_them() {
    let mut world = converged_fleet(8, 5, 21);
    world.keep_publishing(4..5, &all_ok(50), 10_000);
    for i in 0..3 {
        let received: Vec<_> = reports_of(&world, 4).into_iter().filter(|(_, at, _)| *at == i).collect();
        assert!(received.iter().all(|(_, _, r)| r.states == all_ok(50).states && r.rtt == all_ok(50).rtt));
        assert!(received.windows(2).all(|w| w[0].2.sequence < w[1].2.sequence), "sequences rise");
        let settled: Vec<_> = received.iter().map(|(at, _, _)| *at).collect();
        let gap = settled.windows(2).map(|w| w[1].since(w[0]).0).max();
        assert!(gap.is_some_and(|gap| gap <= 2_200), "node {i}: a gap of {gap:?} ms");
        assert!(received.len() >= 8, "node {i} received {}", received.len());
    }
    // If the prober stalls while gossip keeps running, digests must stop.
    world.run(3_000);
    world.outputs.clear();
    world.run(5_000);
    assert_eq!(reports_of(&world, 4).len(), 0);
}

#[test]
fn a_restarted_server_gets_full_reports_again() {
    let mut world = converged_fleet(6, 5, 31);
    world.keep_publishing(3..6, &all_ok(9), 3_000);
    world.restart(0);
    world.outputs.clear();
    let start = world.now;
    world.keep_publishing(3..6, &all_ok(9), 8_000);
    for vantage in 3..6 {
        let first = reports_of(&world, vantage).into_iter().find(|(_, at, _)| *at == 0).map(|(at, _, _)| at);
        assert!(first.is_some_and(|at| at.since(start).0 <= 2_500), "vantage {vantage}: {first:?}");
    }
}

#[test]
fn five_hundred_targets_fit_and_too_many_are_refused() {
    let full = encode_full(&"n".repeat(63), u64::MAX, u64::MAX, &all_ok(500)).unwrap();
    assert!(full.len() <= REPORT_MAX);
    assert_eq!(decode(&full).unwrap().body.unwrap().rtt.len(), 500);
    // A larger fleet goes without round-trip times.
    let rtt = (0..4_000_u32).map(|i| RttClass((i * i / 3 % 16) as u8)).collect();
    let large = OwnReport { rtt, ..all_ok(4_000) };
    let large = encode_full("v1", 1, 1, &large).unwrap();
    assert_eq!(
        decode(&large).unwrap().body.unwrap(),
        ReportBody { states: all_ok(4_000).states, rtt: Vec::new(), causes: Vec::new() }
    );
    let mut node = super::world::node(0, START_MS, 1, Mono(1));
    let refused = node.publish_report(all_ok(5_000), Mono(2));
    assert_eq!(refused, Err(PublishError::TooManyTargets { targets: 5_000 }));
}

fn cache(role: Role) -> (ReportCache, Receiver<ReportEvent>) {
    let (events_tx, received) = channel();
    (ReportCache::new(name(0), role, events_tx), received)
}
fn receive(cache: &mut ReportCache, from: &str, data: &[u8]) {
    let sender = Id { name: from.into(), ..Id::at(super::world::addr(3)) };
    assert!(matches!(cache.receive_item(data, Some(&sender)), Ok(None)));
}
/// The sequence of the delivered report, if any, and the number of relay requests.
fn drain_events(received: &Receiver<ReportEvent>) -> (Option<u64>, usize) {
    let (mut delivered, mut relayed) = (None, 0);
    for received in received.try_iter() {
        match received {
            ReportEvent::Report(report) => delivered = Some(report.sequence),
            ReportEvent::Relay(_) => relayed += 1,
            ReportEvent::Received(..) | ReportEvent::Unresolved | ReportEvent::Undecodable(_) => {}
        }
    }
    (delivered, relayed)
}

#[test]
fn digest_needs_matching_full_report() {
    let (mut cache, received) = cache(Role::Prober);
    let (a, b) = (all_ok(9), states(9, |_| TargetState::Failing));
    // A digest that precedes its report is relayed, but only delivered once the report arrives.
    receive(&mut cache, "v1", &encode_digest("v1", 5, 2, &a, 1));
    assert_eq!(drain_events(&received), (None, 1));
    receive(&mut cache, "v1", &encode_full("v1", 5, 1, &a).unwrap());
    assert_eq!(drain_events(&received), (Some(2), 1));
    // A digest of other states is not delivered.
    receive(&mut cache, "v1", &encode_digest("v1", 5, 4, &b, 3));
    assert_eq!(drain_events(&received), (None, 1));
    // Stale reports, duplicates and earlier incarnations are only relayed.
    receive(&mut cache, "v1", &encode_digest("v1", 5, 2, &a, 1));
    receive(&mut cache, "v1", &encode_full("v1", 4, 9, &b).unwrap());
    assert_eq!(drain_events(&received), (None, 2));
    // A new start counts from 1.
    receive(&mut cache, "v1", &encode_full("v1", 6, 1, &b).unwrap());
    assert_eq!(drain_events(&received), (Some(1), 1));
    // Reports in our own name are ignored.
    receive(&mut cache, "v0", &encode_full("v0", 9, 9, &b).unwrap());
    assert_eq!(drain_events(&received), (None, 0));
}

/// The replacement's incarnation is lower if the old host's clock was ahead.
#[test]
fn replaced_host_is_accepted_once_the_old_one_is_silent() {
    let (mut cache, received) = cache(Role::Prober);
    let mut publish = |start, sequence| {
        receive(&mut cache, "v1", &encode_full("v1", start, sequence, &all_ok(9)).unwrap());
        drain_events(&received).0
    };
    assert_eq!(publish(5, 1), Some(1));
    assert!((1..30).all(|sequence| publish(4, sequence).is_none()), "these may just be delayed");
    assert_eq!(publish(5, 2), Some(2), "the old host is still alive");
    assert!((1..30).all(|sequence| publish(4, sequence).is_none()));
    assert!((1..100).all(|_| publish(4, 7).is_none()), "duplicates of one report do not indicate a new host");
    assert_eq!((publish(4, 30), publish(4, 31)), (Some(30), Some(31)));
    assert_eq!(publish(5, 3), Some(3), "a later start always counts");
}

#[test]
fn only_probers_relay_and_only_first_hand_reports() {
    let (mut prober, received) = cache(Role::Prober);
    receive(&mut prober, "v2", &encode_full("v1", 5, 1, &all_ok(9)).unwrap());
    assert_eq!(drain_events(&received), (Some(1), 0), "a relayed report is not relayed again");
    receive(&mut prober, "v1", &encode_full("v1", 5, 1, &all_ok(9)).unwrap());
    assert_eq!(drain_events(&received), (None, 1), "a second-hand copy cannot stop the first-hand one");
    receive(&mut prober, "v1", &encode_full("v1", 5, 2, &all_ok(9)).unwrap());
    assert_eq!(drain_events(&received), (Some(2), 1));
    let (mut server, received) = cache(Role::Observer);
    receive(&mut server, "v1", &encode_full("v1", 5, 1, &all_ok(9)).unwrap());
    assert_eq!(drain_events(&received), (Some(1), 0));
}

fn any_state() -> impl Strategy<Value = TargetState> {
    use TargetState::{Failing, Ok, Slow, Unseen, UserPath};
    prop_oneof![Just(Unseen), Just(Ok), Just(Slow), Just(UserPath), Just(Failing)]
}

/// With 200 vantages and 2,000 targets, each vantage probes 50.
#[test]
fn targets_that_are_not_probed_cost_little() {
    let seen = |i: usize| i.is_multiple_of(40);
    let some = states(2_000, |i| if seen(i) { TargetState::Ok } else { TargetState::Unseen });
    let rtt = (0..2_000).map(|i| RttClass(if seen(i) { (i / 40 % 7) as u8 } else { 0 })).collect();
    let report = OwnReport { rtt, ..some };
    let full = encode_full("v1", START_MS, 1, &report).unwrap();
    assert_eq!(
        decode(&full).unwrap().body.unwrap(),
        ReportBody { states: report.states, rtt: report.rtt, causes: Vec::new() }
    );
    assert!(full.len() < 500, "{} bytes", full.len());
}

/// The user-path flag costs a few bytes and only when set. A member that does not know it reads the target as slow.
#[test]
fn user_path_round_trips_and_older_members_read_slow() {
    let report_with = |cause: TargetState| states(18, move |i| if i == 2 || i == 3 { cause } else { TargetState::Ok });
    let (slow, user_path) = (report_with(TargetState::Slow), report_with(TargetState::UserPath));
    let bytes = |report| encode_full("v1", START_MS, 1, report).unwrap();
    let expected =
        Some(ReportBody { states: user_path.states.clone(), rtt: user_path.rtt.clone(), causes: Vec::new() });
    assert_eq!(decode(&bytes(&user_path)).unwrap().body, expected);
    assert_eq!(bytes(&user_path).len() - bytes(&slow).len(), 6);
    let mut wire = tidegate_proto::v1::VantageReport::decode(&bytes(&user_path)[..]).unwrap();
    wire.user_paths.clear();
    assert_eq!(wire.encode_to_vec(), bytes(&slow), "all else is the same, the hash too");
    // The bit is ignored on targets that are not slow, and a bitmap of the wrong length is rejected.
    wire.user_paths = rle_encode(&[0xff; 3]);
    assert_eq!(decode(&wire.encode_to_vec()).unwrap().body, expected);
    wire.user_paths = rle_encode(&[0xff; 4]);
    assert!(decode(&wire.encode_to_vec()).is_err());
    // The bitmap is omitted if it does not fit.
    let mix = |i: usize| [TargetState::UserPath, TargetState::Slow, TargetState::Ok][i * i % 7 % 3];
    let large = OwnReport { rtt: Vec::new(), ..states(4_000, mix) };
    let decoded = decode(&bytes(&large)).unwrap().body.unwrap().states;
    let plain = |s: &TargetState| if *s == TargetState::UserPath { TargetState::Slow } else { *s };
    assert!(decoded == large.states || decoded == large.states.iter().map(plain).collect::<Vec<_>>());
}

/// A run of targets with one cause costs three bytes, and a healthy fleet costs none.
#[test]
fn causes_are_encoded_for_failing_targets() {
    let unhealthy = |i: usize| (100..400).contains(&i);
    let plain = states(500, |i| if unhealthy(i) { TargetState::Failing } else { TargetState::Ok });
    let with_causes = |cause_of: &dyn Fn(u32) -> ProbeFailure| OwnReport {
        causes: (100..400).map(|at| (at, cause_of(at))).collect(),
        ..plain.clone()
    };
    let bytes = |report: &OwnReport| encode_full("v1", START_MS, 1, report).unwrap();
    let one_cause = with_causes(&|_| ProbeFailure::Status(503));
    assert_eq!(decode(&bytes(&one_cause)).unwrap().body.unwrap().causes, one_cause.causes);
    assert_eq!(bytes(&one_cause).len() - bytes(&plain).len(), 6, "a tag, a length, 503 and 300");
    let mut wire = tidegate_proto::v1::VantageReport::decode(&bytes(&one_cause)[..]).unwrap();
    wire.causes.clear();
    assert_eq!(wire.encode_to_vec(), bytes(&plain), "all else is the same, the hash too");
    // Runs must cover exactly the failing targets. Unknown cause codes are ignored.
    for (runs, taken) in [
        (vec![1, 299], None),
        (vec![1, 301], None),
        (vec![1, 300, 2], None),
        (vec![1, 0, 2, 300], Some(300)),
        (vec![99, 299, 1, 1], Some(1)),
        (vec![u32::MAX, u32::MAX], None),
    ] {
        wire.causes = runs.clone();
        let read = decode(&wire.encode_to_vec()).ok().map(|parsed| parsed.body.unwrap().causes.len());
        assert_eq!(read, taken, "{runs:?}");
    }
    // With a different cause per target, round-trip times are dropped to make room. In a larger fleet the causes go
    // too.
    let many = with_causes(&|at| ProbeFailure::Status(100 + (at * 7 % 900) as u16));
    let decoded = decode(&bytes(&many)).unwrap().body.unwrap();
    assert!(decoded.causes == many.causes && decoded.rtt.is_empty());
    let all = states(1_000, |_| TargetState::Failing);
    let all =
        OwnReport { causes: (0..1_000).map(|at| (at, ProbeFailure::Status(100 + (at % 900) as u16))).collect(), ..all };
    assert!(decode(&bytes(&all)).unwrap().body.unwrap().causes.is_empty());
}

#[test]
fn change_from_slow_to_user_path_is_sent_at_once() {
    let mut world = converged_fleet(6, 0, 9);
    let report_with = |cause: TargetState| states(9, move |i| if i == 2 { cause } else { TargetState::Ok });
    world.keep_publishing(3..4, &report_with(TargetState::Slow), 2_000);
    world.outputs.clear();
    world.publish(3, &report_with(TargetState::UserPath));
    world.run(500);
    let received = reports_of(&world, 3);
    let delivered = |i: usize| received.iter().any(|h| h.1 == i && h.2.states[2] == TargetState::UserPath);
    assert!((0..3).all(delivered), "{received:?}");
}

/// A changed cause is delivered soon, and a flapping cause still costs only one report a second.
#[test]
fn changed_failure_cause_is_sent_with_the_next_report() {
    let mut world = converged_fleet(6, 0, 9);
    let with_causes = |cause: ProbeFailure| OwnReport {
        causes: vec![(2, cause)],
        ..states(9, |i| if i == 2 { TargetState::Failing } else { TargetState::Ok })
    };
    let mut publish = |ms: u64, cause: &dyn Fn(u64) -> ProbeFailure| {
        world.outputs.clear();
        for round in 0..ms / 250 {
            world.publish(3, &with_causes(cause(round)));
            world.run(250);
        }
        let received = reports_of(&world, 3);
        let by = |server: usize| received.iter().filter(move |h| h.1 == server).map(|h| h.2.causes.clone());
        [0, 1, 2].map(|server| by(server).collect::<Vec<_>>())
    };
    // Long enough for the three copies of the change, and well before the next periodic full report.
    publish(5_000, &|_| ProbeFailure::Refused);
    let delivered = publish(2_000, &|_| ProbeFailure::NoAnswer);
    assert!(delivered.iter().all(|by| by.contains(&vec![(2, ProbeFailure::NoAnswer)])), "{delivered:?}");
    let delivered =
        publish(6_000, &|round| if round % 2 == 0 { ProbeFailure::Refused } else { ProbeFailure::NoAnswer });
    assert!(delivered.iter().all(|by| by.len() <= 7), "{delivered:?}");
}

#[test]
fn target_count_over_limit_is_rejected() {
    let full = encode_full("v1", 1, 1, &all_ok(9)).unwrap();
    let with = |count: u32, states: Vec<u8>| {
        let mut wire = tidegate_proto::v1::VantageReport::decode(&full[..]).unwrap();
        let hash = crate::gossip::report::states_hash(wire.revision, count, &vec![0; count.div_ceil(4) as usize]);
        (wire.target_count, wire.states, wire.states_hash, wire.rtt) = (count, states, hash, Vec::new());
        decode(&wire.encode_to_vec())
    };
    let zeros = |bytes: usize| rle_encode(&vec![0; bytes]);
    assert!(with(4_400, zeros(1_100)).is_ok());
    assert!(with(4_404, zeros(1_101)).is_err());
    assert!(with(4_400, zeros(1_099)).is_err());
    assert!(with(u32::MAX, zeros(1_100)).is_err());
}

proptest! {
    #[test]
    fn rle_round_trips_and_rejects_wrong_length(
        parts in prop::collection::vec((any::<u8>(), 1..300_usize), 0..12), mixed in prop::collection::vec(0..3_u8, 0..400),
    ) {
        let runs = parts.into_iter().flat_map(|(byte, times)| std::iter::repeat_n(byte, times));
        let bytes: Vec<u8> = runs.chain(mixed).collect();
        let small = rle_encode(&bytes);
        prop_assert!(small.len() <= bytes.len() + bytes.len() / 128 + 1);
        prop_assert_eq!(rle_decode(&small, bytes.len()), Some(bytes.clone()));
        prop_assert_eq!(rle_decode(&small, bytes.len() + 1), None);
        if !bytes.is_empty() {
            prop_assert_eq!(rle_decode(&small, bytes.len() - 1), None);
            prop_assert_eq!(rle_decode(&small[..small.len() - 1], bytes.len()), None);
        }
    }

    #[test]
    fn rle_output_has_expected_length(text in prop::collection::vec(any::<u8>(), 0..200), length in 0..600_usize) {
        prop_assert!(rle_decode(&text, length).is_none_or(|bytes| bytes.len() == length));
    }

    #[test]
    fn reports_round_trip(
        targets in prop::collection::vec((any_state(), 0..16_u8), 0..600),
        revision: u64, incarnation: u64, sequence in 1..u64::MAX, references: u8, networks: u8, unreliable: bool,
        causes in prop::collection::vec(prop_oneof![0..9_u32, Just(503)], 0..600),
    ) {
        let own = VantageHealth { references_reached: references, reference_networks: networks, unreliable };
        let (states, rtt): (Vec<_>, Vec<_>) = targets.into_iter().map(|(s, r)| (s, RttClass(r))).unzip();
        let bad = |s: &TargetState| matches!(s, TargetState::Slow | TargetState::UserPath | TargetState::Failing);
        let bad = (0..).zip(&states).filter(|(_, s)| bad(s)).map(|(at, _): (u32, _)| at);
        let causes = bad.zip(causes).filter_map(|(at, code)| Some((at, ProbeFailure::from_code(code)?))).collect();
        let report = OwnReport { revision_short: revision, own, states, rtt, causes };
        let parsed = decode(&encode_full("v1", incarnation, sequence, &report).unwrap()).unwrap();
        prop_assert_eq!((parsed.incarnation, parsed.sequence, parsed.revision), (incarnation, sequence, revision));
        prop_assert_eq!(parsed.own, own);
        // If a large report does not fit, round-trip times are dropped first, then causes.
        let ReportBody { rtt, causes: decoded_causes, .. } = parsed.body.clone().unwrap_or_default();
        prop_assert!(rtt == report.rtt || rtt.is_empty());
        prop_assert!(decoded_causes == report.causes || decoded_causes.is_empty() && rtt.is_empty());
        prop_assert_eq!(parsed.body, Some(ReportBody { states: report.states.clone(), rtt, causes: decoded_causes }));
        let digest = decode(&encode_digest("v1", incarnation, sequence, &report, 1)).unwrap();
        prop_assert_eq!((digest.hash, digest.body), (parsed.hash, None));
    }

    #[test]
    fn decode_never_panics(bytes in prop::collection::vec(any::<u8>(), 0..200)) {
        let _ = decode(&bytes);
    }
}
