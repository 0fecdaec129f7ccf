//! Malicious datagrams are dropped, counted by reason, and leave no state behind.

use super::seal::id;
use super::world::{KEY, OTHER_KEY, START_MS, World, addr, dropped, encode_header, keyring, node};
use crate::gossip::identity::Id;
use crate::gossip::rate_limit::{BURST, FAILING_MAX, FloodLimiter, PER_SECOND};
use crate::gossip::seal::{OVERHEAD, Sealer};
use crate::gossip::transport::{ClockReading, Transport};
use crate::gossip::wire::{Content, ContentBody, read, write};
use crate::gossip::{DropReason, Effect, Event, MAX_DATAGRAM, MemberInfo, Node};
use foca::Message;
use proptest::prelude::*;
use std::net::{IpAddr, Ipv4Addr, SocketAddr};
use tidegate_domain::{Millis, Mono};

/// A small converged fleet, and a valid announcement from a new node that nobody has seen.
fn setup(seed: u64) -> (World, Vec<u8>) {
    let world = World::converged(4, 0, seed);
    let mut outsider = node(9, START_MS + world.now.0 / 1_000_000, seed, world.now);
    let sent = outsider.handle(Event::Tick, world.now);
    let bytes = sent.iter().find_map(|effect| match effect {
        Effect::Send { bytes, .. } => Some(bytes.clone()),
        Effect::Confirm { .. } | Effect::Output(_) => None,
    });
    (world, bytes.expect("a node announces itself"))
}

/// An announcement from `src` to node 0's address.
fn announcement(keys: &str, src: &Id, wall_ms: u64) -> Vec<u8> {
    let mut transport = Transport::new(keyring(keys), src.clone());
    let message = encode_header(src, 0, &Id::at(addr(0)), Message::Announce);
    transport.seal(&message, ClockReading { now: Mono(1), wall_ms }).unwrap().bytes
}

struct Victim<'a> {
    node: &'a mut Node,
    now: Mono,
    sent: u64,
    members: Vec<MemberInfo>,
}
impl<'a> Victim<'a> {
    fn of(world: &'a mut World) -> Self {
        let now = world.now;
        let node = world.nodes[0].as_mut().unwrap();
        // Fire due timers first, so only the test datagrams have an effect.
        node.handle(Event::Tick, now);
        let members = node.members();
        Self { node, now, sent: 0, members }
    }
    fn take(&mut self, bytes: &[u8]) -> Option<DropReason> {
        // Use a new source address each time, to avoid the rate limit.
        self.sent += 1;
        let from = SocketAddr::from((Ipv4Addr::from_bits(0x0a10_0000 + self.sent as u32), 7));
        self.take_from(from, bytes)
    }
    fn take_from(&mut self, from: SocketAddr, bytes: &[u8]) -> Option<DropReason> {
        let before = *self.node.counters();
        let effects = self.node.handle(Event::Datagram { from, bytes }, self.now);
        let after = *self.node.counters();
        let increase = |reason: &DropReason| after.dropped(*reason) - before.dropped(*reason);
        let risen: Vec<DropReason> = DropReason::ALL.into_iter().filter(|reason| increase(reason) > 0).collect();
        assert!(risen.len() <= 1 && risen.iter().all(|reason| increase(reason) == 1));
        assert_eq!(after.received - before.received, u64::from(risen.is_empty()));
        if !risen.is_empty() {
            assert_eq!(effects, Vec::new(), "no reply is sent");
            assert_eq!(self.node.members(), self.members, "membership is unchanged");
        }
        risen.first().copied()
    }
}

#[test]
fn every_truncation_is_dropped() {
    let (mut world, good) = setup(71);
    let mut victim = Victim::of(&mut world);
    for length in 0..good.len() {
        let expected = if length < OVERHEAD { DropReason::Truncated } else { DropReason::Forged };
        assert_eq!(victim.take(&good[..length]), Some(expected), "{length} bytes");
    }
    assert_eq!(victim.take(&good), None, "the full datagram is accepted");
}

#[test]
fn every_flipped_bit_is_dropped() {
    let (mut world, good) = setup(73);
    let mut victim = Victim::of(&mut world);
    let mut seen = Vec::new();
    for bit in 0..good.len() * 8 {
        let mut bytes = good.clone();
        bytes[bit / 8] ^= 1 << (bit % 8);
        let reason = victim.take_from(addr(1), &bytes).expect("dropped");
        let expected = match bit / 8 {
            0 => DropReason::Version,
            1..3 => DropReason::UnknownKey,
            3..5 => DropReason::Misaddressed,
            _ => DropReason::Forged,
        };
        assert_eq!(reason, expected, "bit {bit}");
        seen.push(reason);
    }
    assert_eq!(seen.len(), good.len() * 8);
    assert_eq!(victim.take(&good), None, "the unmodified datagram is accepted");
}

#[test]
fn replayed_unknown_key_and_oversized_datagrams_are_dropped() {
    let (mut world, good) = setup(79);
    let mut victim = Victim::of(&mut world);
    assert_eq!(victim.take(&[good.as_slice(), &[0; MAX_DATAGRAM]].concat()), Some(DropReason::Oversized));
    assert_eq!(victim.take(&[]), Some(DropReason::Truncated));
    assert_eq!(victim.take(&[good.as_slice(), &[0]].concat()), Some(DropReason::Forged));
    let foreign = announcement(OTHER_KEY, &id("x", START_MS), START_MS);
    assert_eq!(victim.take(&foreign), Some(DropReason::UnknownKey));
    assert_eq!(victim.take(&good), None);
    victim.members = victim.node.members();
    for _ in 0..3 {
        assert_eq!(victim.take(&good), Some(DropReason::Replayed));
    }
}

#[test]
fn new_sender_with_large_clock_skew_is_dropped() {
    let (mut world, _) = setup(83);
    let mut victim = Victim::of(&mut world);
    let now_ms = START_MS + victim.now.0 / 1_000_000;
    for (i, wall) in [0, 1, now_ms - 3_600_000, now_ms + 3_600_000, u64::MAX].into_iter().enumerate() {
        let bytes = announcement(KEY, &id(&format!("x{i}"), wall), wall);
        assert_eq!(victim.take(&bytes), Some(DropReason::Clock), "wall clock {wall}");
    }
}

#[test]
fn failing_source_is_rate_limited_without_affecting_members() {
    let mut world = World::converged(4, 0, 89);
    world.run(1_000);
    let (garbage, outsider) = ([2_u8; 200], SocketAddr::from(([203, 0, 113, 9], 1)));
    let started = world.now;
    // 1,000 a second for ten seconds, half of them under a member's own address.
    for _ in 0..10_000 {
        world.event(0, Event::Datagram { from: outsider, bytes: &garbage });
        world.event(0, Event::Datagram { from: addr(1), bytes: &garbage });
        world.run(1);
    }
    let node = world.node(0);
    let tried = node.counters().dropped(DropReason::UnknownKey) - 10_000;
    let seconds = world.now.since(started).0 / 1_000 + 1;
    assert!(tried <= u64::from(BURST) + u64::from(PER_SECOND) * seconds, "{tried} tried");
    assert!(tried >= u64::from(BURST) + u64::from(PER_SECOND) * (seconds - 2), "{tried} tried");
    assert_eq!(tried + node.counters().dropped(DropReason::Flood), 10_000);
    assert!(world.is_converged());
    assert_eq!(world.downs(), Vec::new());
}

/// Spoofing addresses is free, and a node that has just started has not received anything valid yet.
#[test]
fn node_started_under_flood_receives_seed_replies() {
    let mut world = World::converged(4, 0, 101);
    world.restart(0);
    let mut forged = (0_u32..).map(|n| SocketAddr::from((Ipv4Addr::from_bits(0x0a10_0000 + n), 7)));
    let mut flood = |world: &mut World, count: usize| {
        forged.by_ref().take(count).for_each(|from| world.event(0, Event::Datagram { from, bytes: &[2; 200] }));
    };
    flood(&mut world, 2 * FAILING_MAX);
    for _ in 0..500 {
        flood(&mut world, 4);
        world.run(1);
    }
    let node = world.node(0);
    assert!(node.counters().dropped(DropReason::Flood) > 1_000);
    assert_eq!(node.members().len(), 3);
}

#[test]
fn member_address_is_exempt_under_flood() {
    let (mut world, _) = setup(103);
    let mut victim = Victim::of(&mut world);
    let wall = START_MS + victim.now.0 / 1_000_000;
    let at = SocketAddr::from(([10, 9, 9, 9], 7));
    let message = announcement(KEY, &Id { addr: at, ..id("x", wall) }, wall);
    assert_eq!(victim.take(&message), None);
    victim.members = victim.node.members();
    while victim.take(&[2; 200]) != Some(DropReason::Flood) {}
    assert_eq!(victim.take(&message), Some(DropReason::Flood), "from anywhere else");
    assert_eq!(victim.take_from(at, &message), Some(DropReason::Replayed), "it was decrypted");
}

#[test]
fn source_table_is_bounded_and_evicts_idle_sources() {
    let ip = |n: u32| IpAddr::V4(Ipv4Addr::from_bits(n));
    let at = |ms: u64| Mono(1_000_000_000) + Millis(ms);
    let mut flood = FloodLimiter::new(at(0));
    let mut tried = 0;
    // Every datagram from another address, 100 a millisecond.
    for n in 0..100_000 {
        let now = at(u64::from(n) / 100);
        if flood.may_try(ip(n), now) {
            tried += 1;
            flood.failed(ip(n), now);
        }
    }
    assert!(flood.table_sizes().0 <= FAILING_MAX);
    assert!(tried <= FAILING_MAX + BURST as usize + PER_SECOND as usize + 1, "{tried} tried");
    // An address that sent a valid datagram is exempt for one minute.
    flood.trust(ip(7), at(2_000));
    assert!((0..1_000).all(|_| {
        flood.failed(ip(7), at(2_000));
        flood.may_try(ip(7), at(2_000))
    }));
    (0..1_000).for_each(|_| flood.failed(ip(7), at(62_000)));
    assert!(!flood.may_try(ip(7), at(62_000)));
    // Idle addresses are swept to make room.
    flood.failed(ip(200_000), at(120_000));
    assert!(flood.table_sizes().0 <= 2, "{:?}", flood.table_sizes());
    for n in 0..10_000 {
        flood.trust(ip(n), at(120_000));
    }
    assert!(flood.table_sizes().1 <= 4096);
}

proptest! {
    /// A misbehaving key holder: a valid message, mutated and truncated, but correctly sealed.
    #[test]
    fn sealed_pieces_of_messages_never_break_a_node(
        at: prop::sample::Index, cut: prop::sample::Index, flip: u8, grow in prop::collection::vec(any::<u8>(), 0..40),
        head: bool,
    ) {
        let mut world = World::new(2, 0, 97);
        world.run(2_000);
        let own = world.node(0).foca().identity().hash();
        // Capture and decrypt node 1's next messages.
        let mut contents = Vec::new();
        for effect in world.nodes[1].as_mut().unwrap().handle(Event::Leave, world.now) {
            if let Effect::Send { bytes, .. } = effect {
                let spy = Sealer::new(keyring(KEY), 1);
                contents.push(spy.open(&bytes, &[own]).unwrap().content);
            }
        }
        prop_assert!(!contents.is_empty());
        let content = read(&contents[0]).unwrap();
        prop_assert!(matches!(&content.rest, ContentBody::Updates(updates) if !updates.is_empty()), "a leave is sent as an update");
        let mallory = id("mallory", START_MS + 9_000);
        let head_length = write(&Content { rest: ContentBody::Updates(Vec::new()), sender: Some((mallory.clone(), START_MS)), ..content.clone() }).len();
        let mut bytes = write(&Content { sender: Some((mallory.clone(), START_MS)), ..content });
        // Mutate anywhere, or only the updates.
        let begins = if head { 0 } else { head_length };
        let offset = begins + at.index(bytes.len() - begins);
        bytes[offset] ^= flip;
        bytes.truncate(begins + cut.index(bytes.len() - begins + 1));
        bytes.extend(&grow);
        let sealed = Sealer::new(keyring(KEY), mallory.hash()).seal(&bytes, own).unwrap();
        let victim = world.nodes[0].as_mut().unwrap();
        let counted = |node: &Node| (node.counters().received, dropped(node.counters()));
        let before = counted(victim);
        victim.handle(Event::Datagram { from: addr(7), bytes: &sealed }, world.now);
        let after = counted(victim);
        prop_assert!(after.0 == before.0 + 1 || after.1 == before.1 + 1);
        world.nodes[1] = None;
        world.run(10_000);
        prop_assert!(world.node(0).next_deadline().is_some());
    }
}
