//! The head, its documents and the workers' layouts in the global store. Every function blocks for a bounded time.

use crate::codec::{self, DecodeError};
use crate::head::{Configuration, Head, HeadChange};
use crate::rules::Rule;
use crate::state::{CellState, Phase};
use crate::workers::Layout;
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};
use tidegate_domain::{Incarnation, Wall};
use tidegate_global::lock::Guard;
use tidegate_global::{GlobalStore, incarnation, incarnation_is};
use tidegate_store::{Condition, Op, StoreError, Txn};

const HEAD: &str = "cells/head";
/// The store's identity. A restore writes keys in order, so this one is in place before any cell can see the head.
const IDENTITY: &str = "cells/fleet-id";
/// The prefix of the documents' keys, which continue with the sequence that brought them, their digest, and the number
/// of the chunk. Documents are written before their head, and the digest keeps two cells that race for one sequence
/// from overwriting each other's chunks.
const DOCUMENTS: &str = "cells/documents/";
/// The prefix of the files that an operator gave to a restore. The keys continue with the store's incarnation, because
/// a backup brings back those of earlier restores, and with the number of the chunk.
const RESTORE_FILES: &str = "cells/restore-files/";
const LAYOUTS: &str = "cells/layouts/";
/// Documents can be larger than the store's limit of 64 KiB for one value, so they are stored in chunks.
const CHUNK_BYTES: usize = 60 * 1024;
/// A restored store may have lost heads that only an evicted cell still holds. If their sequences were used again, that
/// cell would take its own head for the newer one when it returns. So the first change after a restore raises the
/// sequence by this much.
const RESTORE_GAP: u64 = 100_000;

#[derive(Debug, thiserror::Error)]
pub enum GlobalError {
    /// Nothing was changed.
    #[error("the global store does not answer: {0}")]
    Store(#[from] StoreError),
    /// The change may have been committed.
    #[error("the global store did not confirm the change: {0}")]
    UnknownOutcome(StoreError),
    #[error("a record of the global store cannot be read: {0}")]
    Decode(#[from] DecodeError),
    /// Nothing was changed.
    #[error("another cell has committed a change that this cell has not applied yet")]
    Raced,
    /// Nothing was changed.
    #[error("the global store was restored, and a silent cell ({}) may know a newer configuration", .0.join(", "))]
    Restored(Vec<String>),
    /// The store has no head and was never restored, although this cell's fleet has cells. Probably the wrong store was
    /// named, and filling it would give the fleet two heads. Nothing was changed.
    #[error("it has no record of this fleet: check --global-store, or restore a backup with --restore-global")]
    Empty,
}

/// A value, with the incarnation of the global store under which it was written. A restore brings back old values and
/// raises the incarnation, so a value with another stamp may not be the newest that the cells have seen.
#[derive(Debug, Default, Serialize, Deserialize)]
struct Stamped<T> {
    value: T,
    /// `None` for a head that a cell wrote back after a restore, because another cell may hold a newer one still. Also
    /// for an eviction before [the comparison](awaits_comparison) that follows a restore.
    incarnation: Option<u64>,
}

/// One read of the head.
struct StoredHead {
    head: Head,
    /// The store revision that wrote the head, for compare-and-set. `None` if there is no head.
    modified: Option<u64>,
    incarnation: Incarnation,
    /// No change has been committed since the store was restored, so a cell may hold a newer head than this one.
    is_restored: bool,
}

impl StoredHead {
    /// Fails if the store has never been used although the cell belongs to a fleet with cells.
    fn check_used(&self, state: &CellState) -> Result<(), GlobalError> {
        let is_new = self.modified.is_none() && self.incarnation == Incarnation::default();
        if is_new && state.head.has_cells() { Err(GlobalError::Empty) } else { Ok(()) }
    }

    /// Whether the head is from a backup, and the cell knows of no other that would remember a later one.
    fn may_lack_narrowing(&self, state: &CellState) -> bool {
        self.is_restored && state.joins_without_active_peer()
    }
}

fn read(store: &dyn GlobalStore) -> Result<StoredHead, GlobalError> {
    let incarnation = incarnation(store)?;
    let row = store.get(HEAD)?;
    let stamped: Option<Stamped<Head>> = row.as_ref().map(|row| codec::decode(&row.value)).transpose()?;
    let is_restored = stamped.as_ref().is_some_and(|head| head.incarnation != Some(incarnation.0));
    Ok(StoredHead {
        head: stamped.unwrap_or_default().value,
        modified: row.map(|row| row.modified),
        incarnation,
        is_restored,
    })
}

/// The newest head. Its sequence is 0 if there is none.
pub fn head(store: &dyn GlobalStore) -> Result<Head, GlobalError> {
    Ok(read(store)?.head)
}

/// Tells one global store from another. The `id` is part of every backup, so it outlasts a move or a restore.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct StoreIdentity {
    pub id: String,
    pub incarnation: u64,
}

impl StoreIdentity {
    /// Whether a cell that has its head from `earlier` may follow this store. After a restore it may, whatever the
    /// `id`: the backup may predate it, and an operator has chosen that backup.
    #[must_use]
    pub fn continues(&self, earlier: &Self) -> bool {
        self.id == earlier.id || self.incarnation > earlier.incarnation
    }
}

/// Returns the store's identity, after giving it the ID `proposed` if it has none.
pub fn identity(store: &dyn GlobalStore, proposed: &str) -> Result<StoreIdentity, GlobalError> {
    let incarnation = incarnation(store)?.0;
    if let Some(row) = store.get(IDENTITY)? {
        return Ok(StoreIdentity { id: String::from_utf8_lossy(&row.value).into_owned(), incarnation });
    }
    let txn = Txn::of(vec![Op::put(IDENTITY, proposed)]).when(IDENTITY, Condition::Absent);
    if !store.txn(txn).map_err(GlobalError::UnknownOutcome)?.succeeded {
        return Err(GlobalError::Raced);
    }
    Ok(StoreIdentity { id: proposed.to_owned(), incarnation })
}

fn documents_prefix(head: &Head) -> String {
    format!("{DOCUMENTS}{:016x}-{}/", head.revised, head.configuration.documents)
}

fn write_chunks(store: &dyn GlobalStore, prefix: &str, documents: &[u8]) -> Result<(), StoreError> {
    for (number, chunk) in codec::compress(documents).chunks(CHUNK_BYTES).enumerate() {
        store.txn(Txn::of(vec![Op::put(format!("{prefix}{number:06}"), chunk)]))?;
    }
    Ok(())
}

/// The chunks, joined but still compressed.
fn read_chunks(store: &dyn GlobalStore, prefix: &str) -> Result<Vec<u8>, StoreError> {
    Ok(store.range(prefix)?.into_iter().flat_map(|(_, row)| row.value).collect())
}

fn restore_files_prefix(store: &dyn GlobalStore) -> Result<String, GlobalError> {
    Ok(format!("{RESTORE_FILES}{:016x}/", incarnation(store)?.0))
}

/// Stores the encoded files with which cells are to [compare](awaits_comparison) the head of this restored store.
pub fn save_restore_files(store: &dyn GlobalStore, documents: &[u8]) -> Result<(), GlobalError> {
    for (key, _) in store.range(RESTORE_FILES)? {
        store.txn(Txn::of(vec![Op::delete(key)]))?;
    }
    Ok(write_chunks(store, &restore_files_prefix(store)?, documents)?)
}

/// Reads what [`save_restore_files`] has stored since the last restore, if anything.
pub fn restore_files(store: &dyn GlobalStore) -> Result<Option<Vec<u8>>, GlobalError> {
    let bytes = read_chunks(store, &restore_files_prefix(store)?)?;
    if bytes.is_empty() {
        return Ok(None);
    }
    Ok(Some(codec::decompress(&bytes)?))
}

/// Reads the encoded documents of `head`. Fails if a later head has replaced them.
pub fn documents(store: &dyn GlobalStore, head: &Head) -> Result<Vec<u8>, GlobalError> {
    let documents = codec::decompress(&read_chunks(store, &documents_prefix(head))?)?;
    if codec::digest(&documents) != head.configuration.documents {
        return Err(DecodeError::Malformed("the documents do not match their digest".to_owned()).into());
    }
    Ok(documents)
}

/// Replaces the head that was read as `found`. New documents are written first, so that no cell ever reads a head whose
/// documents are incomplete.
fn write(
    store: &dyn GlobalStore,
    found: &StoredHead,
    head: &Stamped<&Head>,
    documents: Option<&[u8]>,
) -> Result<(), GlobalError> {
    if let Some(documents) = documents {
        write_chunks(store, &documents_prefix(head.value), documents)?;
    }
    let unchanged = found.modified.map_or(Condition::Absent, Condition::Modified);
    let mut txn = Txn::of(vec![Op::put(HEAD, codec::encode(head))]).when(HEAD, unchanged);
    txn.compares.push(incarnation_is(found.incarnation));
    let outcome = store.txn(txn).map_err(GlobalError::UnknownOutcome)?;
    if !outcome.succeeded {
        return Err(GlobalError::Raced);
    }
    if documents.is_some() {
        // Delete the documents of earlier configurations. The change is already committed, so errors are ignored; the
        // next configuration deletes whatever is left.
        let current = format!("{DOCUMENTS}{:016x}", head.value.revised);
        for (key, _) in store.range(DOCUMENTS).unwrap_or_default().into_iter().filter(|(key, _)| *key < current) {
            let _ = store.txn(Txn::of(vec![Op::delete(key)]));
        }
    }
    Ok(())
}

/// The cell that proposes a change.
#[derive(Debug, Clone, Copy)]
pub struct Proposer<'a> {
    pub state: &'a CellState,
    /// The cells that were heard just now, and have no newer head.
    pub agreeing: &'a BTreeSet<String>,
    pub wall: Wall,
}

/// Commits `change` on top of the proposer's head. A new configuration comes with its encoded documents.
pub fn commit(
    store: &dyn GlobalStore,
    proposer: Proposer,
    change: HeadChange,
    documents: Option<&[u8]>,
) -> Result<Head, GlobalError> {
    let Proposer { state, agreeing, wall } = proposer;
    let found = read(store)?;
    found.check_used(state)?;
    // Servers without cells may replace a head without cells, whatever it holds: no cell depends on it.
    let is_unused = state.phase == Phase::Standalone && !found.head.has_cells();
    // The change was checked against the proposer's head, so it must not be applied to another. A peer that reports a
    // higher sequence shows that the store has lost a head.
    let no_peer_is_ahead = state.peers.values().all(|report| report.head <= state.head.sequence);
    let is_parent = (found.head == state.head || is_unused) && no_peer_is_ahead;
    if !is_parent && state.rules.has(Rule::CompareParent) {
        return Err(GlobalError::Raced);
    }
    // After a restore, a silent cell may hold a head that the store has lost. Evicting that cell must stay possible,
    // because nothing else ends the wait for it.
    let is_evicted = |name: &str| matches!(&change, HeadChange::Evict { cell, .. } if cell == name);
    let silent = state.others().map(|(name, _)| name).filter(|name| !agreeing.contains(*name) && !is_evicted(name));
    let silent: Vec<String> = silent.map(str::to_owned).collect();
    if found.is_restored && !is_unused && !silent.is_empty() && state.rules.has(Rule::HearAllAfterRestore) {
        return Err(GlobalError::Restored(silent));
    }
    let increase = if found.is_restored { RESTORE_GAP } else { 1 };
    let sequence = found.head.sequence.max(state.head.sequence) + increase;
    // An eviction ends the wait for a lost cell, and must not skip the comparison that comes after that wait.
    let stays_restored = found.may_lack_narrowing(state) && matches!(change, HeadChange::Evict { .. });
    let stamp = if stays_restored { None } else { Some(found.incarnation.0) };
    let head = state.next_head(change, sequence, wall);
    write(store, &found, &Stamped { value: &head, incarnation: stamp }, documents)?;
    Ok(head)
}

/// Whether the store was restored, and all cells have answered that they are joining too. Nobody then knows whether a
/// later head narrowed residency, so [`poll`] registers no cell and none publishes. The caller ends that by committing
/// the head's configuration again, limited to what the operator's files permit.
pub fn awaits_comparison(store: &dyn GlobalStore, state: &CellState) -> Result<bool, GlobalError> {
    let has_heard_all = state.joins_without_active_peer() && state.message().is_some() && state.awaited().is_empty();
    if !has_heard_all {
        return Ok(false);
    }
    let found = read(store)?;
    Ok(found.may_lack_narrowing(state) && found.head == state.head)
}

/// Returns the newest head, after making the writes that need no operator: the first head, this cell's registration, and
/// its own head if a restored store has lost it. `running` returns the configuration that the cell runs.
pub fn poll(
    store: &dyn GlobalStore,
    proposer: Proposer,
    running: impl FnOnce() -> Result<(Configuration, Vec<u8>), GlobalError>,
) -> Result<Head, GlobalError> {
    let found = read(store)?;
    let state = proposer.state;
    found.check_used(state)?;
    let has_no_report = state.message().is_none();
    if has_no_report || found.head.sequence > state.head.sequence {
        return Ok(found.head);
    }
    if found.head.sequence < state.head.sequence {
        // The store has lost this cell's head. Write it back, together with its documents.
        let (configuration, documents) = running()?;
        if configuration.documents != state.head.configuration.documents {
            return Err(GlobalError::Raced);
        }
        write(store, &found, &Stamped { value: &state.head, incarnation: None }, Some(&documents))?;
        Ok(state.head.clone())
    } else if found.head.sequence == 0 {
        let (configuration, documents) = running()?;
        commit(store, proposer, HeadChange::Configure(configuration), Some(&documents))
    } else if state.is_registered() || found.may_lack_narrowing(state) {
        Ok(found.head)
    } else {
        commit(store, proposer, HeadChange::Join, None)
    }
}

/// Reads the layouts by worker, and the store's incarnation. Layouts from before a restore are left out: workers may
/// have moved since the backup, so those layouts prove nothing about what runs.
pub fn layouts(store: &dyn GlobalStore) -> Result<(BTreeMap<String, Layout>, Incarnation), GlobalError> {
    let incarnation = incarnation(store)?;
    let mut layouts = BTreeMap::new();
    for (key, row) in store.range(LAYOUTS)? {
        let stamped: Stamped<Layout> = codec::decode(&row.value)?;
        if stamped.incarnation == Some(incarnation.0) {
            layouts.insert(key[LAYOUTS.len()..].to_owned(), stamped.value);
        }
    }
    Ok((layouts, incarnation))
}

/// Records a worker's layout. Returns false if the lock has been lost. After an error, read the layouts again.
pub fn record_layout(
    store: &dyn GlobalStore,
    state: &CellState,
    guard: &Guard,
    worker: &str,
    layout: &Layout,
    incarnation: Incarnation,
) -> Result<bool, StoreError> {
    let stamped = Stamped { value: layout, incarnation: Some(incarnation.0) };
    let txn = Txn::of(vec![Op::put(format!("{LAYOUTS}{worker}"), codec::encode(&stamped))]);
    let txn = if state.rules.has(Rule::FenceByToken) { guard.apply(txn) } else { txn };
    Ok(store.txn(txn)?.succeeded)
}
