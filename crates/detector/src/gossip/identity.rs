//! Member identities, their hashes, and the codec for foca's headers and updates.
//!
//! Only the identity encoding reaches the network; the rest stays in the process and is converted to the compact form
//! in [`crate::gossip::wire`]. Decoding rejects truncated input, unknown tags and non-minimal integers.

use aws_lc_rs::digest::{SHA256, digest};
use bytes::{Buf, BufMut};
use foca::{Codec, Header, Identity, Member, Message, State};
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr};
use std::sync::Arc;

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Role {
    /// Probes targets and publishes reports.
    Prober,
    /// A server, which only receives reports.
    Observer,
}

/// A member's identity: one per address at a time, the higher generation wins.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Id {
    pub(crate) name: Arc<str>,
    pub(crate) addr: SocketAddr,
    /// Start of the process in milliseconds since 1970, plus one per renewal.
    pub(crate) generation: u64,
    pub(crate) role: Role,
    /// Random per process. Distinguishes two starts that have the same generation because the clock was set back.
    pub(crate) salt: u32,
}

impl Id {
    /// A placeholder identity for announcing to an address whose member is not yet known.
    pub(crate) fn at(addr: SocketAddr) -> Self {
        Self { name: Arc::from(""), addr, generation: 0, role: Role::Observer, salt: 0 }
    }

    /// The first eight bytes of the SHA-256 of the encoded identity.
    pub(crate) fn hash(&self) -> u64 {
        let mut bytes = Vec::with_capacity(128);
        bytes.extend_from_slice(b"tidegate gossip member");
        put_id(&mut bytes, self);
        first_eight(digest(&SHA256, &bytes).as_ref())
    }
}

impl Identity for Id {
    type Addr = SocketAddr;
    fn renew(&self) -> Option<Self> {
        Some(Self { generation: self.generation.saturating_add(1), ..self.clone() })
    }
    fn addr(&self) -> SocketAddr {
        self.addr
    }
    fn win_addr_conflict(&self, adversary: &Self) -> bool {
        (self.generation, &self.name) > (adversary.generation, &adversary.name)
    }
}

/// Generations reserved for each process; every renewal uses one. Each quick restart also moves the generation this many
/// milliseconds ahead of the clock, and peers ignore a successor that has lost its state and starts below it.
const RENEWALS: u64 = 2_000;

/// Returns the generation for a new process: the wall clock in milliseconds since 1970, but above any generation the
/// `last` start may have used, in case of a clock step or a quick restart. The caller persists it for the next start.
#[must_use]
pub fn next_start(last: Option<u64>, wall_ms: u64) -> u64 {
    wall_ms.max(last.map_or(0, |last| last.saturating_add(RENEWALS)))
}

/// An encoding or decoding failure.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub(crate) enum CodecError {
    #[error("the message ends early")]
    Short,
    #[error("the message has an unknown tag")]
    Tag,
    #[error("the message does not fit")]
    Full,
}
impl From<bytes::TryGetError> for CodecError {
    fn from(_: bytes::TryGetError) -> Self {
        Self::Short
    }
}

/// The codec given to foca. Numbers are big-endian.
#[derive(Debug, Clone, Copy)]
pub(crate) struct WireCodec;

/// Flags in an identity's first byte, above the name length.
const V6: u8 = 0x40;
const OBSERVER: u8 = 0x80;
const NAME_MAX: u8 = 63;

/// Writes an unsigned LEB128 varint.
pub(crate) fn put_varint(out: &mut Vec<u8>, mut number: u64) {
    while number > 0x7f {
        out.push(0x80 | (number & 0x7f) as u8);
        number >>= 7;
    }
    out.push(number as u8);
}

pub(crate) fn get_varint(buf: &mut impl Buf) -> Result<u64, CodecError> {
    let mut number = 0_u64;
    for shift in (0..64).step_by(7) {
        let byte = buf.try_get_u8()?;
        let bits = u64::from(byte & 0x7f);
        // Reject non-canonical encodings: overflow or a trailing zero byte.
        let overflows = (bits << shift) >> shift != bits;
        let is_trailing_zero = byte == 0 && shift > 0;
        if overflows || is_trailing_zero {
            return Err(CodecError::Tag);
        }
        number |= bits << shift;
        if byte & 0x80 == 0 {
            return Ok(number);
        }
    }
    Err(CodecError::Tag)
}

pub(crate) fn put_id(out: &mut Vec<u8>, id: &Id) {
    // Names are limited to 63 bytes on input.
    let length = u8::try_from(id.name.len()).unwrap_or(NAME_MAX).min(NAME_MAX);
    let role = if id.role == Role::Observer { OBSERVER } else { 0 };
    let family = if id.addr.is_ipv6() { V6 } else { 0 };
    out.push(length | role | family);
    out.extend_from_slice(&id.name.as_bytes()[..usize::from(length)]);
    match id.addr.ip() {
        IpAddr::V4(ip) => out.extend_from_slice(&ip.octets()),
        IpAddr::V6(ip) => out.extend_from_slice(&ip.octets()),
    }
    out.put_u16(id.addr.port());
    put_varint(out, id.generation);
    out.put_u32(id.salt);
}

pub(crate) fn get_id(buf: &mut impl Buf) -> Result<Id, CodecError> {
    let first = buf.try_get_u8()?;
    let length = usize::from(first & NAME_MAX);
    let mut name = [0_u8; NAME_MAX as usize];
    buf.try_copy_to_slice(&mut name[..length])?;
    let name = std::str::from_utf8(&name[..length]).map_err(|_| CodecError::Tag)?;
    if tidegate_domain::Name::new(name).is_err() && !name.is_empty() {
        return Err(CodecError::Tag);
    }
    let ip = if first & V6 == 0 {
        IpAddr::V4(Ipv4Addr::from_bits(buf.try_get_u32()?))
    } else {
        IpAddr::V6(Ipv6Addr::from_bits(buf.try_get_u128()?))
    };
    let addr = SocketAddr::new(ip, buf.try_get_u16()?);
    let role = if first & OBSERVER == 0 { Role::Prober } else { Role::Observer };
    if name.is_empty() && role == Role::Prober {
        // Only a placeholder has no name, and it is always an observer.
        return Err(CodecError::Tag);
    }
    let generation = get_varint(buf)?;
    Ok(Id { name: Arc::from(name), addr, generation, role, salt: buf.try_get_u32()? })
}

/// The first eight bytes as a number.
pub(crate) fn first_eight(bytes: &[u8]) -> u64 {
    bytes.iter().take(8).fold(0, |word, b| word << 8 | u64::from(*b))
}

fn put_all(mut to: impl BufMut, bytes: &[u8]) -> Result<(), CodecError> {
    if to.remaining_mut() < bytes.len() {
        return Err(CodecError::Full);
    }
    to.put_slice(bytes);
    Ok(())
}

/// A message's tag. Below 16, so it shares a byte with flags.
pub(crate) fn tag_of(message: &Message<Id>) -> u8 {
    match message {
        Message::Ping(_) => 0,
        Message::Ack(_) => 1,
        Message::PingReq { .. } => 2,
        Message::IndirectPing { .. } => 3,
        Message::IndirectAck { .. } => 4,
        Message::ForwardedAck { .. } => 5,
        Message::Announce => FIRST_PLAIN,
        Message::Feed => 7,
        Message::Gossip => 8,
        Message::Broadcast => BROADCAST,
        Message::TurnUndead => LAST_TAG,
    }
}
/// The first tag of the messages of an indirect probe, which end before [`FIRST_PLAIN`].
const FIRST_INDIRECT: u8 = 2;
/// Messages with this tag or higher have no fields.
pub(crate) const FIRST_PLAIN: u8 = 6;
pub(crate) const BROADCAST: u8 = 9;
pub(crate) const LAST_TAG: u8 = 10;

pub(crate) fn has_probe_number(tag: u8) -> bool {
    tag < FIRST_PLAIN
}

/// Whether a message with this tag names a member besides its sender and receiver.
pub(crate) fn has_third_member(tag: u8) -> bool {
    (FIRST_INDIRECT..FIRST_PLAIN).contains(&tag)
}

/// A message's probe number and the member it refers to, if any.
pub(crate) fn parts_of(message: &Message<Id>) -> (Option<u8>, Option<&Id>) {
    match message {
        Message::Ping(n) | Message::Ack(n) => (Some(*n), None),
        Message::PingReq { target: member, probe_number }
        | Message::IndirectPing { origin: member, probe_number }
        | Message::IndirectAck { target: member, probe_number }
        | Message::ForwardedAck { origin: member, probe_number } => (Some(*probe_number), Some(member)),
        Message::Announce | Message::Feed | Message::Gossip | Message::Broadcast | Message::TurnUndead => (None, None),
    }
}

/// Builds a message from its parts, ignoring those it does not use.
pub(crate) fn message_of(tag: u8, number: u8, member: Option<Id>) -> Result<Message<Id>, CodecError> {
    let member = || member.ok_or(CodecError::Short);
    Ok(match tag {
        0 => Message::Ping(number),
        1 => Message::Ack(number),
        2 => Message::PingReq { probe_number: number, target: member()? },
        3 => Message::IndirectPing { probe_number: number, origin: member()? },
        4 => Message::IndirectAck { probe_number: number, target: member()? },
        5 => Message::ForwardedAck { probe_number: number, origin: member()? },
        FIRST_PLAIN => Message::Announce,
        7 => Message::Feed,
        8 => Message::Gossip,
        BROADCAST => Message::Broadcast,
        LAST_TAG => Message::TurnUndead,
        _ => return Err(CodecError::Tag),
    })
}

/// A state in two bits.
pub(crate) fn state_tag(state: State) -> u64 {
    match state {
        State::Alive => 0,
        State::Suspect => 1,
        State::Down => 2,
    }
}
/// The state in the two lowest bits.
pub(crate) fn state_of(number: u64) -> Result<State, CodecError> {
    match number & 3 {
        0 => Ok(State::Alive),
        1 => Ok(State::Suspect),
        2 => Ok(State::Down),
        _ => Err(CodecError::Tag),
    }
}

impl Codec<Id> for WireCodec {
    type Error = CodecError;

    fn encode_header(&mut self, header: &Header<Id>, buf: impl BufMut) -> Result<(), CodecError> {
        let mut out = Vec::with_capacity(128);
        put_id(&mut out, &header.dst);
        put_id(&mut out, &header.src);
        out.put_u16(header.src_incarnation);
        out.push(tag_of(&header.message));
        let (number, member) = parts_of(&header.message);
        out.extend(number);
        if let Some(member) = member {
            put_id(&mut out, member);
        }
        put_all(buf, &out)
    }

    fn decode_header(&mut self, mut buf: impl Buf) -> Result<Header<Id>, CodecError> {
        let dst = get_id(&mut buf)?;
        let src = get_id(&mut buf)?;
        let src_incarnation = buf.try_get_u16()?;
        let tag = buf.try_get_u8()?;
        let number = if has_probe_number(tag) { buf.try_get_u8()? } else { 0 };
        let member = if has_third_member(tag) { Some(get_id(&mut buf)?) } else { None };
        let message = message_of(tag, number, member)?;
        Ok(Header { src, src_incarnation, dst, message })
    }

    fn encode_member(&mut self, member: &Member<Id>, buf: impl BufMut) -> Result<(), CodecError> {
        let mut out = Vec::with_capacity(64);
        put_id(&mut out, member.id());
        put_varint(&mut out, u64::from(member.incarnation()) << 2 | state_tag(member.state()));
        put_all(buf, &out)
    }

    fn decode_member(&mut self, mut buf: impl Buf) -> Result<Member<Id>, CodecError> {
        let id = get_id(&mut buf)?;
        let number = get_varint(&mut buf)?;
        let incarnation = u16::try_from(number >> 2).map_err(|_| CodecError::Tag)?;
        Ok(Member::new(id, incarnation, state_of(number)?))
    }
}
