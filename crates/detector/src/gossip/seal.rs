//! Datagram encryption, and the reasons a datagram is dropped.
//!
//! Format version 2: version (1 byte), key hint (2), receiver hint (2), sender hash (8) and counter (4), then the
//! content under ChaCha20-Poly1305. The sender hash and counter form the nonce. The receiver's full hash is
//! authenticated but not sent. Nonces never repeat: the sender hash covers 32 bits that are random per process, and the
//! identity changes before the counter wraps. Replay is checked in [`crate::gossip::peer_table`].

use crate::gossip::identity::first_eight;
use crate::gossip::keyring::Keyring;
use aws_lc_rs::aead::{Aad, NONCE_LEN, Nonce};

/// Maximum datagram size in bytes. Fits one Ethernet frame with room for tunnel headers.
pub const MAX_DATAGRAM: usize = 1400;
/// Maximum size of a sealed envelope in bytes. Fits a full report, the longest certificate chain and a signed digest.
pub const MAX_ENVELOPE: usize = 16 * 1024;
/// Takes the place of the receiver's hash in an envelope, so that envelopes and datagrams cannot pass for each other.
const ANY_SERVER: u64 = u64::from_be_bytes(*b"envelope");

/// The only version sent and accepted.
const VERSION: u8 = 2;
/// Length of the authenticated header before the nonce.
const HEAD: usize = 1 + 2 + 2;
/// Length of everything before the encrypted content.
const OUTER: usize = HEAD + NONCE_LEN;
const TAG: usize = 16;
/// Bytes added by sealing.
pub(crate) const OVERHEAD: usize = OUTER + TAG;
/// The part of the overhead that identifies sender and receiver, which is needed even without encryption.
pub(crate) const ADDRESSING_BYTES: usize = 8 + 2;
/// Counter value at which a sender takes a new identity, well before wraparound.
const COUNTER_LIMIT: u32 = u32::MAX - (1 << 20);

/// Why a datagram was dropped.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum DropReason {
    /// Longer than [`MAX_DATAGRAM`].
    Oversized,
    /// Too short to hold the header and tag.
    Truncated,
    /// Another version of the format.
    Version,
    /// Sealed by a key that the keyring does not hold.
    UnknownKey,
    /// For another member, or for an earlier start of this one.
    Misaddressed,
    /// Authentication failed: modified, truncated or forged.
    Forged,
    /// The sender, or the member it refers to, is an unknown hash.
    UnknownMember,
    /// Already seen, outside the replay window, or from an earlier generation of the sender.
    Replayed,
    /// The first datagram from a sender whose clock is off by over 15 minutes.
    Clock,
    /// Decrypted but not a valid message, or sent by ourselves.
    Malformed,
    /// Rate limited: too many datagrams from this source failed to decrypt.
    Flood,
    /// An outgoing datagram was dropped because the socket buffer was full.
    NotSent,
}
impl DropReason {
    /// Whether the datagram was not proven to come from a key holder.
    pub(crate) fn is_unauthenticated(self) -> bool {
        match self {
            Self::Oversized | Self::Truncated | Self::Version | Self::UnknownKey => true,
            Self::Misaddressed | Self::Forged => true,
            // A captured datagram decrypts too, no matter who resends it.
            Self::UnknownMember | Self::Replayed | Self::Clock => true,
            Self::Malformed | Self::Flood | Self::NotSent => false,
        }
    }
    /// All reasons, in the order of their counters.
    pub const ALL: [Self; 12] = [
        Self::Oversized,
        Self::Truncated,
        Self::Version,
        Self::UnknownKey,
        Self::Misaddressed,
        Self::Forged,
        Self::UnknownMember,
        Self::Replayed,
        Self::Clock,
        Self::Malformed,
        Self::Flood,
        Self::NotSent,
    ];
    /// The metric label value.
    #[must_use]
    pub fn as_str(self) -> &'static str {
        match self {
            Self::Oversized => "oversized",
            Self::Truncated => "truncated",
            Self::Version => "version",
            Self::UnknownKey => "unknown_key",
            Self::Misaddressed => "misaddressed",
            Self::Forged => "forged",
            Self::UnknownMember => "unknown_member",
            Self::Replayed => "replayed",
            Self::Clock => "clock",
            Self::Malformed => "malformed",
            Self::Flood => "flood",
            Self::NotSent => "not_sent",
        }
    }
}

/// A decrypted datagram.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Opened {
    /// The sender's hash.
    pub(crate) from: u64,
    pub(crate) counter: u32,
    /// The hash of ours that it was addressed to.
    pub(crate) to: u64,
    pub(crate) content: Vec<u8>,
}

/// Encrypts outgoing and decrypts incoming datagrams.
#[derive(Debug)]
pub(crate) struct Sealer {
    keyring: Keyring,
    from: u64,
    counter: u32,
}

impl Sealer {
    /// `from` is the hash of the sender's identity.
    pub(crate) fn new(keyring: Keyring, from: u64) -> Self {
        Self { keyring, from, counter: 0 }
    }

    /// Replaces the keys. The counter continues, because it belongs to the sender.
    pub(crate) fn set_keyring(&mut self, keyring: Keyring) {
        self.keyring = keyring;
    }

    /// Switches to a new sender hash, which must never have been used.
    pub(crate) fn become_sender(&mut self, from: u64) {
        self.from = from;
        self.counter = 0;
    }

    pub(crate) fn sender(&self) -> u64 {
        self.from
    }

    /// Whether it is time for a new identity.
    pub(crate) fn is_exhausted(&self) -> bool {
        self.counter >= COUNTER_LIMIT
    }
    #[cfg(test)]
    pub(crate) fn skip_to(&mut self, counter: u32) {
        self.counter = self.counter.max(counter);
    }

    /// Seals `content` for the receiver with hash `to`. Returns `None` if it exceeds [`MAX_DATAGRAM`] minus
    /// [`OVERHEAD`] or the counter is exhausted.
    pub(crate) fn seal(&mut self, content: &[u8], to: u64) -> Option<Vec<u8>> {
        self.seal_within(MAX_DATAGRAM, content, to)
    }

    /// Seals `content` for all servers.
    pub(crate) fn seal_envelope(&mut self, content: &[u8]) -> Option<Vec<u8>> {
        self.seal_within(MAX_ENVELOPE, content, ANY_SERVER)
    }

    fn seal_within(&mut self, limit: usize, content: &[u8], to: u64) -> Option<Vec<u8>> {
        if content.len() + OVERHEAD > limit {
            return None;
        }
        let (id, key) = self.keyring.sealing()?;
        self.counter = self.counter.checked_add(1)?;
        let mut out = Vec::with_capacity(content.len() + OVERHEAD);
        out.push(VERSION);
        out.extend_from_slice(&hint(id).to_be_bytes());
        out.extend_from_slice(&to.to_be_bytes()[..2]);
        out.extend_from_slice(&self.from.to_be_bytes());
        out.extend_from_slice(&self.counter.to_be_bytes());
        out.extend_from_slice(content);
        let (head, body) = out.split_at_mut(OUTER);
        let nonce = Nonce::try_assume_unique_for_key(&head[HEAD..]).ok()?;
        let tag = key.seal_in_place_separate_tag(nonce, associated_data(head, to), body).ok()?;
        out.extend_from_slice(tag.as_ref());
        Some(out)
    }

    /// Opens a datagram for one of `ours`, our own hashes.
    pub(crate) fn open(&self, datagram: &[u8], ours: &[u64]) -> Result<Opened, DropReason> {
        self.open_within(MAX_DATAGRAM, datagram, ours)
    }

    pub(crate) fn open_envelope(&self, sealed: &[u8]) -> Result<Opened, DropReason> {
        self.open_within(MAX_ENVELOPE, sealed, &[ANY_SERVER])
    }

    fn open_within(&self, limit: usize, datagram: &[u8], ours: &[u64]) -> Result<Opened, DropReason> {
        if datagram.len() > limit {
            return Err(DropReason::Oversized);
        }
        if datagram.len() < OVERHEAD {
            return Err(DropReason::Truncated);
        }
        if datagram[0] != VERSION {
            return Err(DropReason::Version);
        }
        let key_hint = u16::from_be_bytes([datagram[1], datagram[2]]);
        let keys = || self.keyring.keys().filter(|(id, _)| hint(*id) == key_hint).map(|(_, key)| key);
        if keys().next().is_none() {
            return Err(DropReason::UnknownKey);
        }
        let receiver_hint = &datagram[3..HEAD];
        let receivers = || ours.iter().copied().filter(|own| own.to_be_bytes().starts_with(receiver_hint));
        if receivers().next().is_none() {
            return Err(DropReason::Misaddressed);
        }
        let from = first_eight(&datagram[HEAD..]);
        let counter = datagram[HEAD + 8..OUTER].iter().fold(0, |word, b| word << 8 | u32::from(*b));
        // Hints are short: two keys or two of our hashes may share one.
        for (key, to) in keys().flat_map(|key| receivers().map(move |to| (key, to))) {
            let mut content = datagram[OUTER..].to_vec();
            let nonce = Nonce::try_assume_unique_for_key(&datagram[HEAD..OUTER]).map_err(|_| DropReason::Truncated)?;
            let opened = key.open_in_place(nonce, associated_data(datagram, to), &mut content).map(|plain| plain.len());
            if let Ok(length) = opened {
                content.truncate(length);
                return Ok(Opened { from, counter, to, content });
            }
        }
        Err(DropReason::Forged)
    }
}

/// The part of a key's id that is sent.
fn hint(key: u32) -> u16 {
    (key >> 16) as u16
}

/// The associated data: the header before the nonce, and the receiver's full hash.
fn associated_data(datagram: &[u8], to: u64) -> Aad<[u8; HEAD + 8]> {
    let mut all = [0; HEAD + 8];
    all[..HEAD].copy_from_slice(&datagram[..HEAD]);
    all[HEAD..].copy_from_slice(&to.to_be_bytes());
    Aad::from(all)
}
