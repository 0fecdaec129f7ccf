//! Datagram encryption: round trips and every drop reason.

use super::world::{KEY, OTHER_KEY, START_MS, World, addr, dropped, encode_header, keyring, node};
use crate::gossip::identity::{Id, Role, WireCodec};
use crate::gossip::seal::{OVERHEAD, Sealer};
use crate::gossip::transport::{ClockReading, Inbound, Transport};
use crate::gossip::wire::{Content, ContentBody, write};
use crate::gossip::{DropReason, Effect, Event, Keyring, KeyringError, MAX_DATAGRAM};
use foca::{Codec, Member, Message, State};
use proptest::prelude::*;
use std::collections::BTreeSet;
use tidegate_domain::{Millis, Mono};

pub(super) fn id(who: &str, generation: u64) -> Id {
    let addr = addr(usize::from(who.as_bytes()[0]));
    Id { name: who.into(), addr, generation, role: Role::Prober, salt: 77 }
}
fn transport(keys: &str, who: &str, generation: u64) -> Transport {
    Transport::new(keyring(keys), id(who, generation))
}
fn at(wall_ms: u64) -> ClockReading {
    ClockReading { now: Mono(9_000_000_000), wall_ms }
}
/// Encodes a message as foca would.
fn encode(src: &Id, dst: &Id, message: Message<Id>, rest: &[u8]) -> Vec<u8> {
    [&encode_header(src, 3, dst, message), rest].concat()
}
fn no_members(_: u64) -> Option<Id> {
    None
}
fn lookup_in(members: &[Id]) -> impl Fn(u64) -> Option<Id> {
    |hash| members.iter().find(|id| id.hash() == hash).cloned()
}

/// Two transports; A sends to B.
struct Pair {
    a: Transport,
    b: Transport,
    ids: (Id, Id),
}
impl Pair {
    fn new() -> Self {
        Self { a: transport(KEY, "a", 1), b: transport(KEY, "b", 1), ids: (id("a", 1), id("b", 1)) }
    }

    /// A pair after one exchange, so A sends its hash instead of its identity.
    fn acquainted() -> Self {
        let mut pair = Self::new();
        let first = pair.seal(b"x");
        assert!(pair.open(&first).is_ok());
        pair.answer();
        pair
    }
    fn seal(&mut self, rest: &[u8]) -> Vec<u8> {
        self.a.seal(&encode(&self.ids.0, &self.ids.1, Message::Broadcast, rest), at(5)).unwrap().bytes
    }
    fn open(&mut self, bytes: &[u8]) -> Result<Vec<u8>, DropReason> {
        self.b.open(bytes, &no_members, at(5)).map(|taken| taken.payload)
    }
    /// B replies to A, after which A knows that B knows it.
    fn answer(&mut self) -> usize {
        let answer = encode(&self.ids.1, &self.ids.0, Message::Ack(1), &[]);
        let sealed = self.b.seal(&answer, at(5)).unwrap().bytes;
        // A node has every peer it talks to in its member list.
        let members = [self.ids.1.clone()];
        assert_eq!(self.a.open(&sealed, &lookup_in(&members), at(5)).unwrap().payload, answer);
        sealed.len()
    }
}

#[test]
fn indirect_prober_can_read_the_reply() {
    let mut pair = Pair::new();
    let ping = encode(&pair.ids.1, &pair.ids.0, Message::IndirectPing { origin: id("c", 1), probe_number: 1 }, &[]);
    let sealed = pair.b.seal(&ping, at(5)).unwrap().bytes;
    pair.a.open(&sealed, &no_members, at(5)).unwrap();
    let answer = pair.seal(b"a report");
    assert!(pair.open(&answer).is_ok(), "B does not have A as a member");
}

proptest! {
    #[test]
    fn sealed_datagram_opens_once_and_rejects_tampering(
        rest in prop::collection::vec(any::<u8>(), 0..1_200), offset: prop::sample::Index, bit in 0..8_u32, known: bool,
    ) {
        let mut pair = if known { Pair::acquainted() } else { Pair::new() };
        let sealed = pair.seal(&rest);
        prop_assert!(sealed.len() <= MAX_DATAGRAM);
        let mut changed = sealed.clone();
        changed[offset.index(sealed.len())] ^= 1 << bit;
        prop_assert!(pair.open(&changed).is_err());
        let cut = &sealed[..offset.index(sealed.len())];
        let refused = pair.open(cut).unwrap_err();
        prop_assert!(matches!(refused, DropReason::Truncated | DropReason::Forged));
        prop_assert_eq!(pair.open(&sealed), Ok(encode(&pair.ids.0, &pair.ids.1, Message::Broadcast, &rest)));
        prop_assert_eq!(pair.open(&sealed), Err(DropReason::Replayed));
    }

    #[test]
    fn every_counter_passes_once_within_the_window(
        order in Just((0..1_000_usize).collect::<Vec<_>>()).prop_shuffle(),
    ) {
        let mut pair = Pair::new();
        let sealed: Vec<_> = (0..1_000).map(|_| pair.seal(b"x")).collect();
        for at in &order {
            prop_assert!(pair.open(&sealed[*at]).is_ok());
        }
        for datagram in &sealed {
            prop_assert_eq!(pair.open(datagram), Err(DropReason::Replayed));
        }
    }

    #[test]
    fn content_encoding_is_canonical(bytes in prop::collection::vec(any::<u8>(), 0..120)) {
        crate::gossip::fuzzing::codec(&bytes);
    }

    #[test]
    fn sealed_nonsense_never_breaks_a_node(content in prop::collection::vec(any::<u8>(), 0..300)) {
        crate::gossip::fuzzing::datagram(&content);
    }
}

#[test]
fn counter_behind_the_window_is_a_replay() {
    let mut pair = Pair::new();
    let sealed: Vec<_> = (0..1_026).map(|_| pair.seal(b"x")).collect();
    assert!(pair.open(&sealed[1_025]).is_ok());
    assert_eq!(pair.open(&sealed[0]), Err(DropReason::Replayed));
    assert_eq!(pair.open(&sealed[1]), Err(DropReason::Replayed));
    assert!(pair.open(&sealed[2]).is_ok());
    // A new generation starts a new window. The old one is rejected, by hash or by full identity.
    pair.answer();
    let short = pair.seal(b"x");
    pair.ids.0 = id("a", 2);
    pair.a = transport(KEY, "a", 2);
    let newer = pair.seal(b"x");
    assert!(pair.open(&newer).is_ok());
    assert_eq!(pair.open(&sealed[3]), Err(DropReason::Replayed));
    assert_eq!(pair.open(&short), Err(DropReason::UnknownMember));
    let members = [id("a", 1), id("a", 2)];
    assert_eq!(pair.b.open(&short, &lookup_in(&members), at(5)), Err(DropReason::Replayed));
}

#[test]
fn each_refusal_has_its_reason() {
    let mut to = transport(KEY, "b", 1);
    let (a, b) = (id("a", 1), id("b", 1));
    let seal = |keys: &str, from: &Id, to: &Id| {
        let mut sender = Transport::new(keyring(keys), from.clone());
        sender.seal(&encode(from, to, Message::Ping(1), &[]), at(START_MS)).unwrap().bytes
    };
    let open = |to: &mut Transport, bytes: &[u8]| to.open(bytes, &no_members, at(START_MS));
    let good = seal(KEY, &a, &b);
    assert_eq!(open(&mut to, &[0; MAX_DATAGRAM + 1]), Err(DropReason::Oversized));
    assert_eq!(open(&mut to, &good[..OVERHEAD - 1]), Err(DropReason::Truncated));
    assert_eq!(open(&mut to, &good[..good.len() - 1]), Err(DropReason::Forged));
    for version in [0, 1, 3] {
        let mut other = good.clone();
        other[0] = version;
        assert_eq!(open(&mut to, &other), Err(DropReason::Version));
    }
    let foreign = seal(OTHER_KEY, &a, &b);
    assert_eq!(open(&mut to, &foreign), Err(DropReason::UnknownKey));
    // Copying our key hint onto a foreign datagram does not make it decrypt.
    let mut disguised = foreign.clone();
    disguised[1..3].copy_from_slice(&good[1..3]);
    assert_eq!(open(&mut to, &disguised), Err(DropReason::Forged));
    // A capture from an hour ago, replayed to a node with no counters.
    assert_eq!(to.open(&good, &no_members, at(START_MS + 3_600_000)), Err(DropReason::Clock));
    assert!(open(&mut to, &good).is_ok());
    let own = seal(KEY, &b, &b);
    assert_eq!(open(&mut to, &own), Err(DropReason::Malformed));
    let mut long = Transport::new(keyring(KEY), a.clone());
    assert!(long.seal(&encode(&a, &b, Message::Broadcast, &[0; MAX_DATAGRAM]), at(1)).is_none());
    // A key holder that uses another member's nonce.
    let mut thief = Sealer::new(keyring(KEY), id("c", 1).hash());
    let (sender, rest) = (Some((id("d", 1), START_MS)), ContentBody::Updates(Vec::new()));
    let content = write(&Content { sender, incarnation: 0, tag: 0, number: 1, about: None, rest });
    let stolen = thief.seal(&content, b.hash()).unwrap();
    assert_eq!(open(&mut to, &stolen), Err(DropReason::Malformed));
}

#[test]
fn datagram_is_bound_to_receiver_identity() {
    let (a, b) = (id("a", 1), id("b", 1));
    let mut from = Transport::new(keyring(KEY), a.clone());
    let sealed = from.seal(&encode(&a, &b, Message::Ping(1), &[]), at(5)).unwrap().bytes;
    for other in [id("c", 1), id("b", 2), Id { salt: 78, ..id("b", 1) }, Id { role: Role::Observer, ..id("b", 1) }] {
        let mut to = Transport::new(keyring(KEY), other.clone());
        assert_eq!(to.open(&sealed, &no_members, at(5)), Err(DropReason::Misaddressed));
        // Changing the receiver hint does not change the authenticated receiver.
        let mut tampered = sealed.clone();
        tampered[3..5].copy_from_slice(&other.hash().to_be_bytes()[..2]);
        assert_eq!(to.open(&tampered, &no_members, at(5)), Err(DropReason::Forged));
    }
    // Only announcements may be sent to a bare address.
    let placeholder = Id::at(b.addr);
    let mut to = Transport::new(keyring(KEY), b.clone());
    let ping = from.seal(&encode(&a, &placeholder, Message::Ping(1), &[]), at(5)).unwrap().bytes;
    assert_eq!(to.open(&ping, &no_members, at(5)), Err(DropReason::Misaddressed));
    let announced = from.seal(&encode(&a, &placeholder, Message::Announce, &[]), at(5)).unwrap().bytes;
    assert_eq!(to.open(&announced, &no_members, at(5)).unwrap().payload, encode(&a, &b, Message::Announce, &[]));
}

#[test]
fn sender_includes_full_identity_until_known() {
    let mut pair = Pair::new();
    let full = pair.seal(b"x");
    assert!(pair.open(&full).is_ok());
    assert_eq!(pair.seal(b"x").len(), full.len(), "A cannot tell yet that B knows it");
    // Broadcast tag, incarnation and one byte.
    let shortest = OVERHEAD + 3;
    assert_eq!(pair.answer(), OVERHEAD + 3, "A addressed B by its full identity");
    let short = pair.seal(b"x");
    assert_eq!(short.len(), shortest);
    assert_eq!(pair.open(&short), Ok(encode(&pair.ids.0, &pair.ids.1, Message::Broadcast, b"x")));
    // A new generation of the peer gets the full identity again.
    pair.ids.1 = id("b", 2);
    assert_eq!(pair.seal(b"x").len(), full.len());
    // So does everyone after our own identity changes.
    pair.ids = (id("a", 2), id("b", 1));
    let message = encode(&pair.ids.0, &pair.ids.1, Message::Broadcast, b"x");
    assert!(pair.a.seal(&message, at(5)).is_none(), "the transport does not have the new identity yet");
    pair.a.set_own(&pair.ids.0);
    let renewed = pair.seal(b"x");
    assert_eq!(renewed.len(), full.len());
    assert!(pair.open(&renewed).is_ok());
    pair.answer();
    assert_eq!(pair.seal(b"x").len(), shortest);
    // After ten minutes of silence, assume the peer has forgotten us.
    let later = ClockReading { now: Mono(9_000_000_000) + Millis(600_000), wall_ms: 5 };
    let late = pair.a.seal(&encode(&pair.ids.0, &pair.ids.1, Message::Broadcast, b"x"), later).unwrap();
    assert_eq!(late.bytes.len(), full.len());
}

#[test]
fn sender_learned_through_gossip_resolves_by_hash() {
    let mut pair = Pair::new();
    // A and B know each other only through gossip. B sends first.
    let (a, b) = pair.ids.clone();
    let first = pair.b.seal(&encode(&b, &a, Message::Ping(1), &[]), at(5)).unwrap().bytes;
    assert!(pair.a.open(&first, &no_members, at(5)).is_ok());
    let short = pair.seal(b"x");
    assert_eq!(short.len(), OVERHEAD + 3);
    assert_eq!(pair.open(&short), Err(DropReason::UnknownMember));
    let members = [id("c", 1), id("a", 1)];
    assert!(pair.b.open(&short, &lookup_in(&members), at(5)).is_ok());
    assert_eq!(pair.b.open(&short, &lookup_in(&members), at(5)), Err(DropReason::Replayed));
}

#[test]
fn members_are_sent_by_hash_after_propagation() {
    let mut pair = Pair::acquainted();
    let (a, b, c) = (id("a", 1), id("b", 1), id("c", 1));
    let mut rest = vec![0, 2];
    for member in [Member::new(c.clone(), 7, State::Down), Member::new(b.clone(), 0, State::Suspect)] {
        WireCodec.encode_member(&member, &mut rest).unwrap();
    }
    let gossip = encode(&a, &b, Message::Gossip, &rest);
    let request = encode(&a, &b, Message::PingReq { target: c.clone(), probe_number: 9 }, &[]);
    let later = ClockReading { now: at(5).now + Millis(10_000), wall_ms: 5 };
    pair.a.mark_up(&c, at(5).now);
    pair.a.mark_up(&b, at(5).now);
    // A hash takes 9 bytes, and this identity 13 (1 + 1 + 4 + 2 + 1 + 4).
    let saved = 13 - 9;
    for (plain, shorter) in [(&gossip, 2 * saved), (&request, saved)] {
        let full = pair.a.seal(plain, at(5)).unwrap().bytes;
        let short = pair.a.seal(plain, later).unwrap().bytes;
        assert_eq!(full.len() - short.len(), shorter);
        let taken = pair.b.open(&full, &no_members, at(5)).unwrap();
        assert_eq!((&taken.payload, taken.unknown_updates), (plain, 0));
        // A hash resolves if C is known and is dropped otherwise. B always knows itself.
        let taken = pair.b.open(&short, &no_members, at(5));
        if plain == &gossip {
            let taken = taken.unwrap();
            assert_eq!(taken.unknown_updates, 1);
            assert!(taken.payload.len() < plain.len());
        } else {
            assert_eq!(taken, Err(DropReason::UnknownMember));
        }
        let again = pair.a.seal(plain, later).unwrap().bytes;
        let taken = pair.b.open(&again, &lookup_in(std::slice::from_ref(&c)), at(5));
        assert_eq!(taken, Ok(Inbound { payload: plain.clone(), unknown_updates: 0 }));
        pair.b = transport(KEY, "b", 1);
        let sealed = pair.a.seal(plain, at(5)).unwrap().bytes;
        pair.b.open(&sealed, &lookup_in(std::slice::from_ref(&a)), at(5)).unwrap();
    }
    // A new member gets full identities.
    let young = id("d", 1);
    pair.a.mark_up(&young, later.now);
    let request = |dst: &Id| encode(&a, dst, Message::IndirectPing { origin: c.clone(), probe_number: 9 }, &[]);
    let (to_young, to_old) = (request(&young), request(&id("e", 1)));
    pair.a.mark_up(&id("e", 1), at(5).now);
    let lengths = [to_young, to_old].map(|plain| pair.a.seal(&plain, later).unwrap().bytes.len());
    assert_eq!(lengths[0] - lengths[1], saved);
    let feed = encode(&a, &b, Message::Feed, &rest);
    let fed = pair.a.seal(&feed, later).unwrap().bytes;
    assert_eq!(fed.len(), OVERHEAD + 2 + 2 * 14);
}

#[test]
fn evicted_sender_must_send_full_identity() {
    let mut pair = Pair::acquainted();
    let short = pair.seal(b"x");
    let b = pair.ids.1.clone();
    for n in 0..5_000_u32 {
        let other = Id { salt: n, name: format!("c{n}").into(), ..id("c", 1) };
        let mut from = Transport::new(keyring(KEY), other.clone());
        let sealed = from.seal(&encode(&other, &b, Message::Ping(1), &[]), at(5)).unwrap().bytes;
        assert!(pair.open(&sealed).is_ok(), "{n}");
    }
    let members = [pair.ids.0.clone()];
    assert_eq!(pair.b.open(&short, &lookup_in(&members), at(5)), Err(DropReason::UnknownMember));
}

#[test]
fn keys_rotate_without_a_gap() {
    let both = format!("# new first\n{OTHER_KEY}\n{KEY} # old\n");
    let (a, b, c) = (id("a", 1), id("b", 1), id("c", 1));
    let mut rotated = Transport::new(keyring(&both), b.clone());
    let mut from = transport(KEY, "a", 1);
    let old = from.seal(&encode(&a, &b, Message::Ping(1), &[]), at(5)).unwrap().bytes;
    assert!(rotated.open(&old, &no_members, at(5)).is_ok());
    let new = rotated.seal(&encode(&b, &c, Message::Ping(1), &[]), at(5)).unwrap().bytes;
    assert!(transport(OTHER_KEY, "c", 1).open(&new, &no_members, at(5)).is_ok());
    assert_eq!(transport(KEY, "c", 1).open(&new, &no_members, at(5)), Err(DropReason::UnknownKey));
}

#[test]
fn keyrings_are_checked() {
    assert!(matches!(Keyring::parse("# none\n"), Err(KeyringError::Empty)));
    assert!(matches!(Keyring::parse("\nabc"), Err(KeyringError::Line { line: 2 })));
    assert!(matches!(Keyring::parse(&format!("{KEY}\n{KEY}")), Err(KeyringError::Repeated { line: 2 })));
    assert!(!format!("{:?}", keyring(KEY)).contains("0011"), "no key in a log");
}

/// The nonces a node uses in its first seconds.
fn nonces(seed: u64) -> Vec<Vec<u8>> {
    let mut all = Vec::new();
    let mut lone = node(5, START_MS, seed, Mono(1));
    for second in 0..20 {
        for effect in lone.handle(Event::Tick, Mono(1 + second * 1_000_000_000)) {
            if let Effect::Send { bytes, .. } = effect {
                all.push(bytes[5..17].to_vec());
            }
        }
    }
    all
}

#[test]
fn nonces_are_unique_across_starts_in_the_same_millisecond() {
    let (first, second) = (nonces(1), nonces(2));
    assert!(first.len() >= 20);
    let distinct: BTreeSet<_> = first.iter().chain(&second).collect();
    assert_eq!(distinct.len(), first.len() + second.len());
}

#[test]
fn exhausted_counter_renews_identity_without_wrapping() {
    let mut sealer = Sealer::new(keyring(KEY), 1);
    sealer.skip_to(u32::MAX - 1);
    assert!(sealer.seal(b"x", 2).is_some());
    assert!(sealer.seal(b"x", 2).is_none());
    let mut world = World::converged(4, 0, 91);
    world.run(10_000);
    world.outputs.clear();
    let before = world.node(2).foca().identity().clone();
    world.nodes[2].as_mut().unwrap().transport_mut().sealer_mut().skip_to(u32::MAX - (1 << 19));
    world.run(30_000);
    let node = world.node(2);
    assert_eq!(node.foca().identity().generation, before.generation + 1);
    assert_eq!(node.counters().rejoins, 0);
    assert!(world.is_converged());
    assert_eq!(world.downs(), Vec::new(), "nobody treats the renewal as a failure");
}

#[test]
fn node_counts_and_survives_bad_datagrams() {
    let mut world = World::converged(3, 0, 17);
    let now = world.now + Millis(1);
    let mut outsider = node(9, START_MS, 1, now);
    let sends = outsider.handle(Event::Tick, now);
    let Some(Effect::Send { bytes, .. }) = sends.first() else { panic!("a node announces itself") };
    let mut forged = bytes.clone();
    forged[40] ^= 1;
    let victim = world.nodes[0].as_mut().unwrap();
    for bytes in [&forged[..], &bytes[..20], &[0; 1401], bytes, bytes] {
        victim.handle(Event::Datagram { from: addr(9), bytes }, now);
    }
    let reasons = [DropReason::Forged, DropReason::Truncated, DropReason::Oversized, DropReason::Replayed];
    assert_eq!(reasons.map(|reason| victim.counters().dropped(reason)), [1; 4]);
    assert_eq!(dropped(victim.counters()), 4);
    world.run(1_000);
    assert!(world.live().all(|(_, node)| node.members().len() >= 2));
}
