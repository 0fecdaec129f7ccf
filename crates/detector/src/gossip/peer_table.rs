//! The table of known senders, with replay protection.
//!
//! Each (sender, counter) pair is accepted at most once, and a sender's earlier generation is rejected once a later one
//! has been seen. Unknown hashes are rejected, as are new senders whose clock is far off.

use crate::gossip::identity::Id;
use crate::gossip::seal::DropReason;
use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::sync::Arc;
use tidegate_domain::{Millis, Mono};

/// Maximum distance of a datagram's counter behind the sender's newest.
const WINDOW: u32 = 1024;
/// Capacity of the table. The least recently seen sender is evicted.
const SENDERS_MAX: usize = 4096;
/// Maximum clock skew on a sender's first datagram. Later ones are checked by counter only, so a clock step cannot cut
/// off a known member.
pub(crate) const SKEW_MAX_MS: u64 = 15 * 60_000;
/// How long a peer is assumed to know our full identity after addressing us by it.
const KNOWN_IDENTITY_TTL: Millis = Millis(600_000);

/// A sender's highest counter and which of the 1,024 before it were seen.
#[derive(Debug, Clone, Default)]
struct ReplayWindow {
    highest: u32,
    bits: [u64; (WINDOW / 64) as usize],
}

impl ReplayWindow {
    /// Marks `counter`; false when it was marked before or lies outside the window.
    fn mark(&mut self, counter: u32) -> bool {
        let (word, bit) = slot(counter);
        if counter > self.highest {
            if counter - self.highest >= WINDOW {
                self.bits = [0; (WINDOW / 64) as usize];
            } else {
                for skipped in self.highest + 1..counter {
                    let (word, bit) = slot(skipped);
                    self.bits[word] &= !bit;
                }
            }
            self.highest = counter;
            self.bits[word] |= bit;
            return true;
        }
        if self.highest - counter >= WINDOW {
            return false;
        }
        let is_new = self.bits[word] & bit == 0;
        self.bits[word] |= bit;
        is_new
    }
}

/// The index of the word that holds `counter`'s bit in the circular window, and the mask of that bit.
fn slot(counter: u32) -> (usize, u64) {
    let at = counter % WINDOW;
    ((at / 64) as usize, 1 << (at % 64))
}

#[derive(Debug)]
struct PeerEntry {
    id: Id,
    window: ReplayWindow,
    /// When the sender last addressed us by our full identity.
    addressed_us_at: Option<Mono>,
    /// [`PeerTable::admitted`] as of its last datagram, which orders senders for eviction.
    last_seen: u64,
}

/// The fields of a datagram that the replay check needs.
#[derive(Debug, Clone, Copy)]
pub(crate) struct DatagramMeta {
    /// The sender's hash.
    pub(crate) from: u64,
    pub(crate) counter: u32,
    /// Whether it is addressed to our full identity rather than just our address.
    pub(crate) addressed_by_identity: bool,
}

/// Known senders and their replay windows.
#[derive(Debug, Default)]
pub(crate) struct PeerTable {
    /// Keyed by identity hash.
    senders: BTreeMap<u64, PeerEntry>,
    /// Hash of the newest generation for each address and name.
    newest: BTreeMap<(SocketAddr, Arc<str>), u64>,
    /// Number of datagrams admitted so far.
    admitted: u64,
    /// Whether any sender was ever evicted.
    evicted: bool,
}

impl PeerTable {
    /// Admits a datagram that carries the sender's full identity. Clocks are in milliseconds since 1970.
    pub(crate) fn admit_full_identity(
        &mut self,
        meta: DatagramMeta,
        id: &Id,
        their_clock: u64,
        our_clock: u64,
        now: Mono,
    ) -> Result<(), DropReason> {
        // The nonce must be derived from this sender, or two senders could reuse one.
        if id.hash() != meta.from {
            return Err(DropReason::Malformed);
        }
        if !self.senders.contains_key(&meta.from) {
            self.check_generation(id)?;
            if their_clock.abs_diff(our_clock) > SKEW_MAX_MS {
                return Err(DropReason::Clock);
            }
            self.insert(id.clone(), meta.from);
        }
        self.admit_known(meta, now).map(|_| ())
    }

    /// Admits a datagram that identifies its sender by hash only, and returns the sender. `find` looks up members that
    /// have never contacted us directly. No clock check is needed: the datagram is sealed for our full identity, so it
    /// is newer than our own start.
    pub(crate) fn admit_known_or(
        &mut self,
        meta: DatagramMeta,
        find: impl FnOnce() -> Option<Id>,
        now: Mono,
    ) -> Result<Id, DropReason> {
        if !self.senders.contains_key(&meta.from) {
            // An evicted sender could be replayed, so after an eviction we require the full identity and clock.
            if !meta.addressed_by_identity || self.evicted {
                return Err(DropReason::UnknownMember);
            }
            let id = find().ok_or(DropReason::UnknownMember)?;
            self.check_generation(&id)?;
            self.insert(id, meta.from);
        }
        self.admit_known(meta, now)
    }

    fn admit_known(&mut self, meta: DatagramMeta, now: Mono) -> Result<Id, DropReason> {
        let sender = self.senders.get_mut(&meta.from).ok_or(DropReason::UnknownMember)?;
        if !sender.window.mark(meta.counter) {
            return Err(DropReason::Replayed);
        }
        self.admitted += 1;
        sender.last_seen = self.admitted;
        if meta.addressed_by_identity {
            sender.addressed_us_at = Some(now);
        }
        Ok(sender.id.clone())
    }

    /// Rejects an identity if a sender with the same address and name is known in the same or a later generation.
    fn check_generation(&self, id: &Id) -> Result<(), DropReason> {
        let before = self.newest.get(&(id.addr, Arc::clone(&id.name))).and_then(|hash| self.senders.get(hash));
        let superseded = before.is_some_and(|before| before.id.generation >= id.generation);
        if superseded { Err(DropReason::Replayed) } else { Ok(()) }
    }

    fn insert(&mut self, id: Id, hash: u64) {
        if let Some(before) = self.newest.insert((id.addr, Arc::clone(&id.name)), hash) {
            self.senders.remove(&before);
        }
        if self.senders.len() >= SENDERS_MAX {
            let oldest = self.senders.iter().min_by_key(|(_, s)| s.last_seen).map(|(hash, _)| *hash);
            if let Some(gone) = oldest.and_then(|hash| self.senders.remove(&hash)) {
                self.newest.remove(&(gone.id.addr, gone.id.name));
                self.evicted = true;
            }
        }
        let sender = PeerEntry { id, window: ReplayWindow::default(), addressed_us_at: None, last_seen: self.admitted };
        self.senders.insert(hash, sender);
    }

    pub(crate) fn get(&self, hash: u64) -> Option<&Id> {
        self.senders.get(&hash).map(|sender| &sender.id)
    }

    /// Whether the peer knows our identity. It does if it recently addressed us by it, because a member never evicts a
    /// peer it is talking to.
    pub(crate) fn knows_us(&self, hash: u64, now: Mono) -> bool {
        let named = self.senders.get(&hash).and_then(|sender| sender.addressed_us_at);
        named.is_some_and(|at| now.since(at) < KNOWN_IDENTITY_TTL)
    }

    /// Makes the next datagram to this peer carry our full identity.
    pub(crate) fn may_not_know_us(&mut self, hash: u64) {
        if let Some(sender) = self.senders.get_mut(&hash) {
            sender.addressed_us_at = None;
        }
    }

    /// Records that our identity has changed, so no peer knows it yet.
    pub(crate) fn identity_changed(&mut self) {
        self.senders.values_mut().for_each(|sender| sender.addressed_us_at = None);
    }
}
