//! Golden bytes for every format. After an intended change, run
//! `UPDATE_GOLDEN=1 cargo test -p tidegate-detector golden`, and bump the format version if an older member could not
//! read it.

use super::world::{KEY, START_MS, name};
use crate::gossip::identity::{BROADCAST, Id, Role, WireCodec, parts_of, tag_of};
use crate::gossip::join::{JoinAttempt, JoinTokens, NONCE_BYTES, TOKEN_BYTES};
use crate::gossip::report::{DecodeReportError, ReportBody, decode, encode_digest, encode_full};
use crate::gossip::report_cache::{ReportCache, ReportEvent};
use crate::gossip::seal::Sealer;
use crate::gossip::wire::{Content, ContentBody, MemberRef, Update, read, write};
use crate::gossip::{DropReason, Keyring, OwnReport};
use foca::{BroadcastHandler, Codec, Header, Member, Message, State};
use prost::Message as _;
use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::mpsc::channel;
use tidegate_domain::{Millis, Mono, Name, ProbeFailure, RttClass, TargetState, VantageHealth};
use tidegate_proto::v1::{JoinReply, JoinRequest};

type Lines = Vec<(String, Vec<u8>)>;

fn path_of(file: &str) -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("golden").join(file)
}

/// Reads a golden file, which has a name and hexadecimal bytes on each line.
fn read_lines(file: &str) -> Lines {
    let split =
        |line: &str| line.split_once(' ').map(|(name, hex)| (name.to_owned(), hex::decode(hex).unwrap())).unwrap();
    std::fs::read_to_string(path_of(file)).unwrap().lines().map(split).collect()
}

/// Asserts that `made` matches the golden `file`, and returns its lines.
fn golden(file: &str, made: &Lines) -> Lines {
    let text: String = made.iter().map(|(name, bytes)| format!("{name} {}\n", hex::encode(bytes))).collect();
    if std::env::var_os("UPDATE_GOLDEN").is_some() {
        std::fs::write(path_of(file), &text).unwrap();
    }
    assert_eq!(text, std::fs::read_to_string(path_of(file)).unwrap(), "{file}");
    read_lines(file)
}

fn id(name: &str, addr: &str, generation: u64, role: Role) -> Id {
    Id { name: Arc::from(name), addr: addr.parse::<SocketAddr>().unwrap(), generation, role, salt: 0x0a0b_0c0d }
}
fn ids() -> [Id; 3] {
    let long = "n".repeat(63);
    [
        id("aws-1", "192.0.2.7:7946", START_MS, Role::Prober),
        id(&long, "[2001:db8::7]:8402", u64::MAX, Role::Observer),
        Id::at("198.51.100.1:1".parse().unwrap()),
    ]
}

fn headers() -> Vec<(String, Header<Id>)> {
    let [a, b, placeholder] = ids();
    let messages = [
        ("ping", Message::Ping(7)),
        ("ack", Message::Ack(255)),
        ("ping-req", Message::PingReq { target: b.clone(), probe_number: 8 }),
        ("indirect-ping", Message::IndirectPing { origin: a.clone(), probe_number: 9 }),
        ("indirect-ack", Message::IndirectAck { target: a.clone(), probe_number: 10 }),
        ("forwarded-ack", Message::ForwardedAck { origin: b.clone(), probe_number: 11 }),
        ("announce", Message::Announce),
        ("feed", Message::Feed),
        ("gossip", Message::Gossip),
        ("broadcast", Message::Broadcast),
        ("turn-undead", Message::TurnUndead),
    ];
    let header = |(at, (name, message)): (usize, (&str, Message<Id>))| {
        let (src, dst) = if at % 2 == 0 { (a.clone(), b.clone()) } else { (b.clone(), placeholder.clone()) };
        (format!("header-{name}"), Header { src, src_incarnation: 513, dst, message })
    };
    messages.into_iter().enumerate().map(header).collect()
}

fn members() -> Vec<(String, Member<Id>)> {
    let states = [("alive", State::Alive), ("suspect", State::Suspect), ("down", State::Down)];
    let build = |(id, (name, state)): (Id, (&str, State))| (format!("member-{name}"), Member::new(id, 65_534, state));
    ids().into_iter().zip(states).map(build).collect()
}

/// Every message as datagram content, alternating full identities and hashes, with and without incarnation and body.
fn contents() -> Vec<(String, Content<'static>)> {
    let build = |(at, (name, header)): (usize, (String, Header<Id>))| {
        let named = |id: &Id| if at % 2 == 0 { MemberRef::Full(id.clone()) } else { MemberRef::Hash(id.hash()) };
        let update = |(_, member): (String, Member<Id>)| Update {
            member: named(member.id()),
            incarnation: member.incarnation(),
            state: member.state(),
        };
        let (number, about) = parts_of(&header.message);
        let (tag, number, about) = (tag_of(&header.message), number.unwrap_or(0), about.map(named));
        let rest = match (tag == BROADCAST, at % 3) {
            (true, _) => ContentBody::Broadcast(&[0, 1, 0xee]),
            (false, 0) => ContentBody::Updates(members().into_iter().map(update).collect()),
            (false, _) => ContentBody::Updates(Vec::new()),
        };
        let sender = (at % 2 == 0).then_some((header.src, START_MS + 40));
        let incarnation = if at % 4 < 2 { header.src_incarnation } else { 0 };
        (name, Content { sender, incarnation, tag, number, about, rest })
    };
    headers().into_iter().enumerate().map(build).collect()
}

#[test]
fn headers_round_trip() {
    for (name, header) in headers() {
        let mut bytes = Vec::new();
        WireCodec.encode_header(&header, &mut bytes).unwrap();
        assert_eq!(WireCodec.decode_header(&bytes[..]).unwrap(), header, "{name}");
        for length in 0..bytes.len() {
            assert!(WireCodec.decode_header(&bytes[..length]).is_err(), "{name} cut to {length}");
        }
    }
}

#[test]
fn contents_and_members_keep_their_bytes() {
    let mut made: Lines = contents().into_iter().map(|(name, content)| (name, write(&content))).collect();
    for (name, member) in members() {
        let mut bytes = Vec::new();
        WireCodec.encode_member(&member, &mut bytes).unwrap();
        made.push((name, bytes));
    }
    let stored = golden("codec.txt", &made);
    let (stored_contents, stored_members) = stored.split_at(contents().len());
    for ((name, bytes), (_, content)) in stored_contents.iter().zip(contents()) {
        let decoded = read(bytes).unwrap();
        assert_eq!((&decoded, &write(&decoded)), (&content, bytes), "{name}");
        // Any prefix either fails to decode or round-trips.
        for prefix in (0..bytes.len()).map(|length| &bytes[..length]) {
            assert!(read(prefix).ok().is_none_or(|cut| write(&cut) == prefix), "{name}");
        }
    }
    for ((name, bytes), (_, member)) in stored_members.iter().zip(members()) {
        let (mut rest, mut again) = (&bytes[..], Vec::new());
        let decoded = WireCodec.decode_member(&mut rest).unwrap();
        WireCodec.encode_member(&decoded, &mut again).unwrap();
        assert_eq!((decoded, &again, rest.len()), (member, bytes, 0), "{name}");
    }
}

fn report(targets: usize) -> OwnReport {
    let state = |i: usize| [TargetState::Ok, TargetState::Slow, TargetState::Failing, TargetState::Unseen][i % 4];
    OwnReport {
        revision_short: 0x0102_0304_0506_0708,
        own: VantageHealth { references_reached: 3, reference_networks: 2, unreliable: targets % 2 == 1 },
        states: (0..targets).map(state).collect(),
        rtt: (0..targets).map(|i| RttClass((i % 16) as u8)).collect(),
        causes: Vec::new(),
    }
}

#[test]
fn reports_keep_their_bytes() {
    let bare = OwnReport { rtt: Vec::new(), ..report(6) };
    let mut user_path = report(9);
    user_path.states[5] = TargetState::UserPath;
    let causes = vec![(2, ProbeFailure::Refused), (5, ProbeFailure::Status(503)), (6, ProbeFailure::NoAnswer)];
    let with_causes = OwnReport { causes, ..report(9) };
    let made = vec![
        ("full".to_owned(), encode_full("aws-1", START_MS, 1, &report(9)).unwrap()),
        ("full-no-rtt".to_owned(), encode_full("aws-1", START_MS, 2, &bare).unwrap()),
        ("full-no-target".to_owned(), encode_full("v", 1, u64::MAX, &report(0)).unwrap()),
        ("digest".to_owned(), encode_digest("aws-1", START_MS, 3, &report(9), 1)),
        ("full-user-path".to_owned(), encode_full("aws-1", START_MS, 4, &user_path).unwrap()),
        ("full-causes".to_owned(), encode_full("aws-1", START_MS, 5, &with_causes).unwrap()),
    ];
    let stored = golden("report.txt", &made);
    let sent = [report(9), bare, report(0), report(9), user_path, with_causes];
    for ((name, bytes), sent) in stored.iter().zip(&sent) {
        let parsed = decode(bytes).unwrap();
        let (vantage, revision_short) = (parsed.vantage.as_str(), parsed.revision);
        let again = if let Some(ReportBody { states, rtt, causes }) = parsed.body.clone() {
            let own = OwnReport { revision_short, own: parsed.own, states, rtt, causes };
            assert_eq!(&own, sent, "{name}");
            encode_full(vantage, parsed.incarnation, parsed.sequence, &own).unwrap()
        } else {
            let own = OwnReport { revision_short, own: parsed.own, ..sent.clone() };
            assert_eq!(Some(parsed.hash), decode(&stored[0].1).ok().map(|full| full.hash), "{name}");
            encode_digest(vantage, parsed.incarnation, parsed.sequence, &own, 1)
        };
        assert_eq!(&again, bytes, "{name}");
    }
}

#[test]
fn other_report_format_is_dropped_with_its_own_reason() {
    let full = encode_full("v1", 5, 1, &report(3)).unwrap();
    for format in [0, 1, u32::MAX] {
        let mut wire = tidegate_proto::v1::VantageReport::decode(&full[..]).unwrap();
        wire.format = format;
        // A later format may give every field another meaning.
        wire.target_count = 77;
        let bytes = wire.encode_to_vec();
        assert_eq!(decode(&bytes), Err(DecodeReportError::OtherFormat));
        let (events_tx, events) = channel();
        let sender = ids()[0].clone();
        let mut cache = ReportCache::new(name(0), Role::Prober, events_tx);
        assert!(matches!(cache.receive_item(&bytes, Some(&sender)), Ok(None)));
        assert!(matches!(events.try_recv(), Ok(ReportEvent::Undecodable(DecodeReportError::OtherFormat))));
        assert!(events.try_recv().is_err(), "it must not be relayed");
    }
    assert_eq!(decode(&full[..full.len() - 1]), Err(DecodeReportError::Malformed));
}

#[test]
fn sealed_datagrams_keep_their_bytes() {
    let [from, _, _] = ids();
    let to = id("gcp-1", "192.0.2.8:7946", START_MS, Role::Prober);
    let payloads = [("empty", &b""[..]), ("hello", &b"hello"[..]), ("block", &[0xa5; 64][..])];
    let mut sealer = Sealer::new(Keyring::parse(KEY).unwrap(), from.hash());
    let seal = |(name, payload): (&str, &[u8])| (format!("sealed-{name}"), sealer.seal(payload, to.hash()).unwrap());
    let made: Lines = payloads.into_iter().map(seal).collect();
    let stored = golden("sealed.txt", &made);
    let receiver = Sealer::new(Keyring::parse(KEY).unwrap(), to.hash());
    for (i, ((name, bytes), (_, payload))) in stored.iter().zip(payloads).enumerate() {
        let opened = receiver.open(bytes, &[to.hash()]).unwrap();
        assert_eq!((opened.from, opened.counter), (from.hash(), i as u32 + 1), "{name}");
        assert_eq!(opened.content, payload, "{name}");
        for version in (0..=255).filter(|version| *version != bytes[0]) {
            let mut other = bytes.clone();
            other[0] = version;
            assert_eq!(receiver.open(&other, &[to.hash()]), Err(DropReason::Version));
        }
    }
}

/// `golden/keyring` exercises the keyring syntax. Key IDs must stay stable, or members of different versions could not
/// decrypt each other's datagrams.
#[test]
fn keyring_file_keeps_its_key_ids() {
    let keyring = Keyring::parse(include_str!("../../../golden/keyring")).unwrap();
    let ids: Vec<u32> = keyring.keys().map(|(id, _)| id).collect();
    assert_eq!(ids, [0x0ad8_ba6e, 0x8df3_259b, 0x8ec6_44ec]);
    assert_eq!(keyring.sealing().map(|(id, _)| id), ids.first().copied(), "the first seals");
}

/// Tokens, requests and replies may each be read by another version.
#[test]
fn join_messages_keep_their_bytes() {
    const RING: &str = include_str!("../../../golden/keyring");
    const NOW: Mono = Mono(5_000_000_000);
    let vantage = Name::new("aws-3").unwrap();
    let issued = || {
        let mut all = JoinTokens::default();
        let random: [u8; TOKEN_BYTES] = std::array::from_fn(|i| i as u8);
        let token = all.issue(vantage.clone(), Millis(60_000), random, NOW).unwrap();
        (all, token)
    };
    let new_attempt = |token: &str| JoinAttempt::new(token, &vantage, [0x5a; NONCE_BYTES]).unwrap();
    let (mut all, token) = issued();
    let request = new_attempt(&token).request();
    let (_, reply) = all.redeem(&request, RING, NOW).unwrap();
    let made = vec![
        ("token".to_owned(), token.into_bytes()),
        ("request".to_owned(), request.encode_to_vec()),
        ("reply".to_owned(), reply.encode_to_vec()),
    ];
    let stored = golden("join.txt", &made);
    let [(_, token), (_, request), (_, reply)] = &stored[..] else { panic!("three lines") };
    let (mut all, _) = issued();
    let request = JoinRequest::decode(&request[..]).unwrap();
    assert_eq!(all.redeem(&request, RING, NOW).map(|(who, _)| who), Ok(vantage.clone()));
    let attempt = new_attempt(std::str::from_utf8(token).unwrap());
    assert_eq!(attempt.open(&JoinReply::decode(&reply[..]).unwrap()).unwrap(), RING);
}
