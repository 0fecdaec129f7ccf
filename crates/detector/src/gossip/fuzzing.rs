//! Entry points for fuzzers and corpus tests. Only built with the `fuzzing` feature, which no program enables.
//!
//! Each accepts arbitrary bytes, returns whether they were accepted, and panics on failure.

use crate::gossip::events::{Config, Event};
use crate::gossip::identity::{Id, Role, WireCodec, tag_of};
use crate::gossip::join::{JoinAttempt, JoinTokens, NONCE_BYTES, TOKEN_BYTES};
use crate::gossip::keyring::Keyring;
use crate::gossip::node::Node;
use crate::gossip::report::{OwnReport, ReportBody, decode, encode_full};
use crate::gossip::seal::{DropReason, MAX_DATAGRAM, OVERHEAD, Sealer};
use crate::gossip::wire::{self, Content, ContentBody};
use foca::Codec;
use prost::Message;
use std::net::SocketAddr;
use std::sync::Arc;
use tidegate_domain::{Millis, Mono, Name};
use tidegate_proto::v1::{JoinReply, JoinRequest};

const KEY: &str = "00112233445566778899aabbccddeeff00112233445566778899aabbccddeeff";
const START_MS: u64 = 1_790_000_000_000;
const NOW: Mono = Mono(1_000_000_000);

fn address(last: u8) -> SocketAddr {
    SocketAddr::from(([192, 0, 2, last], 7946))
}

fn node(keyring: Keyring, name: Name) -> Node {
    let advertise = address(1);
    Node::new(
        Config {
            name,
            incarnation: START_MS,
            wall_ms: START_MS,
            advertise,
            seeds: vec![],
            keyring,
            role: Role::Prober,
            seed: [7; 32],
        },
        NOW,
    )
}

/// The key-holding peer. Every corpus entry that names a sender names this one.
fn sender() -> Id {
    Id { name: Arc::from("fuzz"), addr: address(3), generation: START_MS + 1, role: Role::Prober, salt: 9 }
}

/// A member's first message.
fn announcement(sender: &Id) -> Vec<u8> {
    let sender = Some((sender.clone(), START_MS + 2));
    let rest = ContentBody::Updates(Vec::new());
    let tag = tag_of(&foca::Message::Announce);
    wire::write(&Content { sender, incarnation: 0, tag, number: 0, about: None, rest })
}

/// Feeds `data` as a raw datagram (an unauthenticated peer) and as sealed content (a key holder). The node must keep
/// running.
pub fn datagram(data: &[u8]) -> bool {
    let (Ok(keyring), Ok(own), Ok(name)) = (Keyring::parse(KEY), Keyring::parse(KEY), Name::new("v1")) else {
        return false;
    };
    let mut node = node(own, name);
    node.handle(Event::Datagram { from: address(2), bytes: data }, NOW);
    let forged = node.counters().dropped(DropReason::Forged);
    let mut accepted = node.counters().received > 0;
    let truncated = &data[..data.len().min(MAX_DATAGRAM - OVERHEAD)];
    let sender = sender();
    let mut sealer = Sealer::new(keyring, sender.hash());
    let own = node.foca().identity().clone();
    let by_address = Id::at(own.addr);
    let announce = announcement(&sender);
    // Send to our address and to our full identity, then again after the sender has announced itself.
    let sends = [(truncated, &by_address), (truncated, &own), (&announce[..], &by_address), (truncated, &own)];
    for (content, to) in sends {
        let Some(sealed) = sealer.seal(content, to.hash()) else { continue };
        let counted = |node: &Node| (node.counters().received, node.counters().dropped(DropReason::Malformed));
        let before = counted(&node);
        node.handle(Event::Datagram { from: sender.addr, bytes: &sealed }, NOW);
        let once = counted(&node);
        // Decrypted, and foca did not reject it.
        accepted |= content == truncated && once == (before.0 + 1, before.1);
        node.handle(Event::Datagram { from: sender.addr, bytes: &sealed }, NOW);
        assert!(once.0 <= before.0 + 1 && node.counters().received == once.0, "a replay must be dropped");
        assert_eq!(node.counters().dropped(DropReason::Forged), forged, "a datagram sealed with the key must decrypt");
    }
    let mut now = NOW;
    for _ in 0..8 {
        now = now + Millis(700);
        node.handle(Event::Tick, now);
        assert!(node.next_deadline().is_some_and(|at| at > now));
    }
    assert!(node.members().len() <= 65, "only a key holder can add members");
    accepted
}

/// Decodes `data` as a vantage report. Accepted input must round-trip to an equal report.
pub fn report(data: &[u8]) -> bool {
    let Ok(parsed) = decode(data) else { return false };
    // A digest has no body; it refers to a full report.
    let Some(ReportBody { states, rtt, causes }) = parsed.body.clone() else { return true };
    let own = OwnReport { revision_short: parsed.revision, own: parsed.own, states, rtt, causes };
    // A report in a non-canonical encoding may be too long when re-encoded.
    let Some(again) = encode_full(parsed.vantage.as_str(), parsed.incarnation, parsed.sequence, &own) else {
        return true;
    };
    assert_eq!(decode(&again).map(|read| read.body), Ok(parsed.body), "the report must round-trip");
    true
}

/// Decodes `data` as datagram content and as a member list. Accepted input must re-encode to the same bytes. Returns
/// true if either decoding consumes all of it.
pub fn codec(data: &[u8]) -> bool {
    let content = wire::read(data);
    if let Ok(content) = &content {
        assert_eq!(wire::write(content), data);
    }
    let mut rest = data;
    while !rest.is_empty() {
        let left = rest;
        let Ok(member) = WireCodec.decode_member(&mut rest) else { return content.is_ok() };
        let mut again = Vec::new();
        assert!(WireCodec.encode_member(&member, &mut again).is_ok());
        assert_eq!(again, left[..left.len() - rest.len()]);
    }
    content.is_ok() || !data.is_empty()
}

/// Parses `data` as a keyring.
pub fn keyring(data: &[u8]) -> bool {
    let keyring = Keyring::parse(&String::from_utf8_lossy(data));
    if let Ok(keyring) = &keyring {
        assert!(keyring.sealing().is_some(), "an accepted keyring must have a sealing key");
    }
    keyring.is_ok()
}

/// Uses `data` as a join token, a join request and a join reply. Forged input must never be admitted. Returns true if
/// it was admitted.
pub fn join(data: &[u8]) -> bool {
    let Ok(name) = Name::new("v1") else { return false };
    let token = format!("tgj_{}", "07".repeat(TOKEN_BYTES));
    let Ok(own) = JoinAttempt::new(&token, &name, [1; NONCE_BYTES]) else { return false };
    assert!(own.open(&JoinReply { sealed: data.to_vec() }).is_err(), "a forged reply must be rejected");
    let mut tokens = JoinTokens::default();
    assert!(tokens.issue(name.clone(), Millis(60_000), [7; TOKEN_BYTES], NOW).is_ok());
    if let Ok(request) = JoinRequest::decode(data) {
        let admitted = tokens.redeem(&request, KEY, NOW).is_ok();
        assert_eq!(admitted, request == own.request(), "the keyring requires a valid proof");
        if admitted {
            return true;
        }
    }
    let text = String::from_utf8_lossy(data);
    let Ok(other) = JoinAttempt::new(&text, &name, [1; NONCE_BYTES]) else { return false };
    let admitted = tokens.redeem(&other.request(), KEY, NOW).is_ok();
    assert_eq!(admitted, text.trim() == token || other.request() == own.request());
    admitted
}
