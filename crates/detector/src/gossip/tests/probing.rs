//! Probe timeouts follow each member's round-trip time.

use super::world::{World, addr, encode_header, prober_id};
use crate::gossip::identity::Id;
use crate::gossip::node::FocaOutput;
use crate::gossip::probing::{ProbeEnd, Probing};
use foca::{Message, Runtime, Timer};
use std::net::SocketAddr;
use tidegate_domain::{Millis, Mono};

const PERIOD: Millis = Millis(500);

fn id(i: usize) -> Id {
    prober_id(i, 1)
}
fn at(ms: u64) -> Mono {
    Mono(1_000_000_000) + Millis(ms)
}
fn encode(from: usize, to: usize, message: Message<Id>) -> Vec<u8> {
    encode_header(&id(from), 0, &id(to), message)
}
fn timers(i: usize) -> [Timer<Id>; 2] {
    [Timer::SendIndirectProbe { probed_id: id(i), token: 0 }, Timer::ProbeRandomMember(0)]
}
/// Member 0 probes `i`. Returns the serial and the delay before indirect probes, in ms.
fn probe(probing: &mut Probing, i: usize, number: u8, ms: u64) -> (u64, u64) {
    let [indirect, next] = timers(i);
    let sends: [(SocketAddr, Vec<u8>); 1] = [(addr(i), encode(0, i, Message::Ping(number)))];
    let begun = probing.begin(id(i), indirect, next, PERIOD, &sends, at(ms));
    assert_eq!(begun.over, at(ms) + PERIOD);
    (begun.serial, begun.indirect.since(at(ms)).0)
}
/// Runs a probe of `i` that is answered after `trip`.
fn answered(probing: &mut Probing, i: usize, number: u8, ms: u64, trip: u64) {
    let (serial, _) = probe(probing, i, number, ms);
    assert_eq!(probing.on_message(&encode(i, 0, Message::Ack(number)), at(ms + trip)), Some(serial));
    assert_eq!(probing.on_message(&encode(i, 0, Message::Ack(number)), at(ms + trip)), None, "an answer counts once");
    assert!(matches!(probing.over(serial, at(ms + trip.max(500))), ProbeEnd::Fire(..)));
}

#[test]
fn indirect_probe_delay_follows_measured_round_trip() {
    let mut probing = Probing::default();
    // An unknown member is assumed to be 200 ms away.
    assert_eq!(probe(&mut probing, 1, 1, 0).1, 350);
    // The first sample's variation is half of it: 200 and four times 100.
    answered(&mut probing, 1, 2, 1_000, 200);
    assert_eq!(probe(&mut probing, 1, 3, 2_000).1, 600);
    // With constant samples the variation decays, leaving a margin of half a round trip plus 50 ms.
    (0..40).for_each(|n| answered(&mut probing, 1, 10 + n, 10_000 + 1_000 * u64::from(n), 200));
    assert_eq!(probe(&mut probing, 1, 90, 60_000).1, 350);
    // A very near and a very distant member hit the limits.
    answered(&mut probing, 2, 91, 61_000, 1);
    assert_eq!(probe(&mut probing, 2, 92, 62_000).1, 150);
    answered(&mut probing, 3, 93, 63_000, 1_500);
    assert_eq!(probe(&mut probing, 3, 94, 65_000).1, 1_000);
    // The next node at that address may be elsewhere.
    assert_eq!(probing.known(), 3);
    probing.forget(addr(3));
    assert_eq!(probe(&mut probing, 3, 95, 66_000).1, 350);
}

#[test]
fn late_or_mismatched_acks_do_not_answer_the_probe() {
    let mut probing = Probing::default();
    let (first, _) = probe(&mut probing, 1, 1, 0);
    assert_eq!(probing.on_message(&encode(2, 0, Message::Ack(1)), at(10)), None);
    assert_eq!(probing.on_message(&encode(1, 0, Message::Ack(2)), at(10)), None);
    assert_eq!(probing.known(), 0);
    probing.abandon();
    let (second, _) = probe(&mut probing, 2, 2, 500);
    // Too late for its own probe, and no answer to the second.
    assert_eq!(probing.on_message(&encode(1, 0, Message::Ack(1)), at(700)), None);
    assert_eq!(probing.known(), 1);
    assert_eq!(probing.over(first, at(2_000)), ProbeEnd::Nothing);
    assert_eq!(probing.over(second, at(999)), ProbeEnd::At(at(1_000)));
    // An ack received during a stall answers the probe but is not sampled.
    probing.compensate_stall(1_000_000_000);
    assert_eq!(probing.on_message(&encode(2, 0, Message::Ack(2)), at(2_100)), Some(second));
    assert_eq!(probing.known(), 1);
}

#[test]
fn ack_to_non_probe_ping_is_ignored() {
    let mut probing = Probing::default();
    for number in 0..=u8::MAX {
        let (serial, _) = probe(&mut probing, 1, number, 1_000 * u64::from(number));
        let ack = Message::Ack(probing.unused_number());
        assert_eq!(probing.on_message(&encode(1, 0, ack), at(1_000 * u64::from(number) + 5)), None);
        assert_eq!(probing.known(), 0, "the ack is not sampled");
        assert!(matches!(probing.over(serial, at(1_000 * u64::from(number) + 500)), ProbeEnd::Fire(..)));
    }
}

#[test]
fn probe_deadline_covers_the_indirect_path() {
    let mut probing = Probing::default();
    (0..40).for_each(|n| answered(&mut probing, 1, n, 1_000 * u64::from(n), 300));
    (0..40).for_each(|n| answered(&mut probing, 2, n, 100_000 + 1_000 * u64::from(n), 100));
    let (serial, delay) = probe(&mut probing, 1, 50, 200_000);
    assert_eq!(delay, 500);
    // A probe never ends before its indirect probes, or foca would discard it.
    assert_eq!(probing.over(serial, at(200_500)), ProbeEnd::At(at(200_550)));
    assert_eq!(probing.take_indirect_timer(serial), Some(timers(1)[0].clone()));
    assert_eq!(probing.take_indirect_timer(serial), None);
    // 500 ms, plus twice the helper's round trip (200), the member's (300) and the margin (50).
    probing.extend_for_indirect(&[addr(2)], at(200_500));
    assert_eq!(probing.over(serial, at(200_550)), ProbeEnd::At(at(201_050)));
    let forwarded = |origin| encode(2, 0, Message::ForwardedAck { origin: id(origin), probe_number: 50 });
    assert_eq!(probing.on_message(&forwarded(3), at(200_600)), None);
    assert_eq!(probing.on_message(&forwarded(1), at(200_700)), Some(serial));
    assert_eq!(probing.over(serial, at(200_700)), ProbeEnd::Fire(Millis(700), vec![timers(1)[1].clone()]));
    assert_eq!(probing.over(serial, at(200_700)), ProbeEnd::Nothing);
    // However distant the helpers, a probe takes at most two seconds.
    answered(&mut probing, 3, 60, 300_000, 1_500);
    let (serial, delay) = probe(&mut probing, 1, 61, 310_000);
    assert!(probing.take_indirect_timer(serial).is_some());
    probing.extend_for_indirect(&[addr(3)], at(310_000 + delay));
    assert_eq!(probing.over(serial, at(311_999)), ProbeEnd::At(at(312_000)));
    assert_eq!(probing.over(serial, at(312_000)), ProbeEnd::Fire(Millis(2_000), vec![timers(1)[1].clone()]));
}

#[test]
fn latency_adds_no_traffic_or_suspicions() {
    // Bytes that eight members send in a minute at the given one-way latency.
    let sent = |ms: u64| {
        let mut world = World::new(8, 0, 61);
        world.one_way = Some(Millis(ms));
        world.run_until_converged(30_000);
        world.run(60_000);
        let (bytes, suspicions) = (world.total(|c| c.sent_bytes), world.total(|c| c.suspicions));
        world.run(60_000);
        assert_eq!(world.total(|c| c.suspicions), suspicions, "suspicions at {ms} ms one way");
        world.total(|c| c.sent_bytes) - bytes
    };
    let near = sent(1);
    for ms in [78, 150, 260] {
        let far = sent(ms);
        assert!(far <= near * 11 / 10, "{far} bytes at {ms} ms one way, {near} at 1 ms");
    }
}

#[test]
fn second_probe_cycle_replaces_the_first() {
    let mut world = World::converged(3, 0, 7);
    // One of these has foca's current token, as a timer from 256 identities ago does.
    let mut output = FocaOutput::default();
    (0..=u8::MAX).for_each(|token| output.submit_after(Timer::ProbeRandomMember(token), std::time::Duration::ZERO));
    let (now, node) = (world.now, world.nodes[0].as_mut().unwrap());
    node.process_output(output, now, &mut Vec::new());
    world.run(1_000);
    assert!(world.is_converged());
}
