//! Datagram content, version 2: a compact form of foca's header, followed by updates or a broadcast.
//!
//! The envelope identifies the receiver, and also the sender if the receiver knows it. Non-canonical encodings are
//! rejected.
//!
//! The first byte holds the message tag and four flags: [`FULL_IDENTITY`] (the sender's identity and wall clock follow),
//! [`INCARNATION`] (foca's incarnation follows; omitted if 0), [`REST`] (updates or a broadcast follow), and one
//! unused. Updates run to the end of the content, with no count.

use crate::gossip::identity::{
    BROADCAST, CodecError, Id, LAST_TAG, get_id, get_varint, has_probe_number, has_third_member, put_id, put_varint,
    state_of, state_tag,
};
use bytes::{Buf, BufMut};
use foca::State;

const TAG: u8 = 0x0f;
const FULL_IDENTITY: u8 = 0x10;
const INCARNATION: u8 = 0x20;
const REST: u8 = 0x40;
/// Marks a hash in place of an identity. It would encode a nameless IPv4 prober, which is invalid.
const BY_HASH: u8 = 0;

/// A reference to a member.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum MemberRef {
    Full(Id),
    /// [`Id::hash`], for receivers that know the member.
    Hash(u64),
}

/// A membership update.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Update {
    pub(crate) member: MemberRef,
    pub(crate) incarnation: u16,
    pub(crate) state: State,
}

/// The data after the message header.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum ContentBody<'a> {
    Updates(Vec<Update>),
    /// In foca's encoding.
    Broadcast(&'a [u8]),
}

/// A datagram's content.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Content<'a> {
    /// The sender and its wall clock in milliseconds since 1970, for a receiver that may not know it.
    pub(crate) sender: Option<(Id, u64)>,
    /// The sender's foca incarnation.
    pub(crate) incarnation: u16,
    /// See [`crate::gossip::identity::tag_of`].
    pub(crate) tag: u8,
    /// A probe's number; 0 in a message that has none.
    pub(crate) number: u8,
    /// The third member in an indirect probe.
    pub(crate) about: Option<MemberRef>,
    pub(crate) rest: ContentBody<'a>,
}

fn put_member_ref(out: &mut Vec<u8>, named: &MemberRef) {
    match named {
        MemberRef::Full(id) => put_id(out, id),
        MemberRef::Hash(hash) => {
            out.push(BY_HASH);
            out.put_u64(*hash);
        }
    }
}

fn get_member_ref(bytes: &mut &[u8]) -> Result<MemberRef, CodecError> {
    if bytes.first() == Some(&BY_HASH) {
        bytes.advance(1);
        return Ok(MemberRef::Hash(bytes.try_get_u64()?));
    }
    get_id(bytes).map(MemberRef::Full)
}

pub(crate) fn write(content: &Content<'_>) -> Vec<u8> {
    let Content { sender, incarnation, tag, number, about, rest } = content;
    let mut out = Vec::with_capacity(256);
    out.push(*tag);
    if let Some((id, wall_ms)) = sender {
        out[0] |= FULL_IDENTITY;
        put_id(&mut out, id);
        put_varint(&mut out, *wall_ms);
    }
    if *incarnation != 0 {
        out[0] |= INCARNATION;
        put_varint(&mut out, u64::from(*incarnation));
    }
    if has_probe_number(*tag) {
        out.push(*number);
    }
    if let Some(about) = about {
        put_member_ref(&mut out, about);
    }
    let header_len = out.len();
    match rest {
        ContentBody::Broadcast(bytes) => out.extend_from_slice(bytes),
        ContentBody::Updates(updates) => {
            for Update { member, incarnation, state } in updates {
                put_member_ref(&mut out, member);
                put_varint(&mut out, u64::from(*incarnation) << 2 | state_tag(*state));
            }
        }
    }
    if out.len() > header_len {
        out[0] |= REST;
    }
    out
}

pub(crate) fn read(mut bytes: &[u8]) -> Result<Content<'_>, CodecError> {
    let first = bytes.try_get_u8()?;
    let tag = first & TAG;
    if first & !(TAG | FULL_IDENTITY | INCARNATION | REST) != 0 || tag > LAST_TAG {
        return Err(CodecError::Tag);
    }
    let sender = match first & FULL_IDENTITY {
        0 => None,
        _ => Some((get_id(&mut bytes)?, get_varint(&mut bytes)?)),
    };
    let mut incarnation = 0;
    if first & INCARNATION != 0 {
        let number = get_varint(&mut bytes)?;
        incarnation = u16::try_from(number).map_err(|_| CodecError::Tag)?;
        // The canonical encoding omits a zero.
        if incarnation == 0 {
            return Err(CodecError::Tag);
        }
    }
    let number = if has_probe_number(tag) { bytes.try_get_u8()? } else { 0 };
    let about = if has_third_member(tag) { Some(get_member_ref(&mut bytes)?) } else { None };
    let announces_rest = first & REST != 0;
    let has_rest = !bytes.is_empty();
    if announces_rest != has_rest {
        return Err(CodecError::Tag);
    }
    let rest = if tag == BROADCAST { ContentBody::Broadcast(bytes) } else { ContentBody::Updates(get_updates(bytes)?) };
    Ok(Content { sender, incarnation, tag, number, about, rest })
}

fn get_updates(mut bytes: &[u8]) -> Result<Vec<Update>, CodecError> {
    let mut updates = Vec::new();
    while !bytes.is_empty() {
        let member = get_member_ref(&mut bytes)?;
        let number = get_varint(&mut bytes)?;
        let incarnation = u16::try_from(number >> 2).map_err(|_| CodecError::Tag)?;
        updates.push(Update { member, incarnation, state: state_of(number)? });
    }
    Ok(updates)
}
