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
/// Followed by the sequence that brought the documents, their digest, and the number of the chunk.
const DOCUMENTS: &str = "cells/documents/";
const LAYOUTS: &str = "cells/layouts/";
const CHUNK_BYTES: usize = 60 * 1024;
/// The first change after a restore raises the sequence by this much, above any head that an evicted cell may hold.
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
    /// Nothing was changed. Filling a store that was named by mistake would give the fleet two heads.
    #[error("it has no record of this fleet: check --global-store, or restore a backup with --restore-global")]
    Empty,
}

/// A value with the incarnation of the global store in which it was the newest. A backup's may not be.
#[derive(Debug, Default, Serialize, Deserialize)]
struct Stamped<T> {
    value: T,
    incarnation: Option<u64>,
}

/// One read of the head.
struct Found {
    head: Head,
    modified: Option<u64>,
    incarnation: Incarnation,
    is_restored: bool,
}

impl Found {
    fn check_used(&self, state: &CellState) -> Result<(), GlobalError> {
        let is_new = self.modified.is_none() && self.incarnation == Incarnation::default();
        if is_new && state.head.has_cells() { Err(GlobalError::Empty) } else { Ok(()) }
    }
}

fn read(store: &dyn GlobalStore) -> Result<Found, GlobalError> {
    let incarnation = incarnation(store)?;
    let row = store.get(HEAD)?;
    let stamped: Option<Stamped<Head>> = row.as_ref().map(|row| codec::decode(&row.value)).transpose()?;
    let is_restored = stamped.as_ref().is_some_and(|head| head.incarnation != Some(incarnation.0));
    Ok(Found {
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

fn documents_prefix(head: &Head) -> String {
    format!("{DOCUMENTS}{:016x}-{}/", head.revised, head.configuration.documents)
}

/// Reads the encoded documents of `head`. Fails if a later head has replaced them.
pub fn documents(store: &dyn GlobalStore, head: &Head) -> Result<Vec<u8>, GlobalError> {
    let bytes: Vec<u8> = store.range(&documents_prefix(head))?.into_iter().flat_map(|(_, row)| row.value).collect();
    let documents = codec::decompress(&bytes)?;
    if codec::digest(&documents) != head.configuration.documents {
        return Err(DecodeError::Malformed("the documents do not match their digest".to_owned()).into());
    }
    Ok(documents)
}

fn write(
    store: &dyn GlobalStore,
    found: &Found,
    head: &Stamped<&Head>,
    documents: Option<&[u8]>,
) -> Result<(), GlobalError> {
    let prefix = documents_prefix(head.value);
    for (number, chunk) in documents.map(codec::compress).unwrap_or_default().chunks(CHUNK_BYTES).enumerate() {
        store.txn(Txn::of(vec![Op::put(format!("{prefix}{number:06}"), chunk)]))?;
    }
    let unchanged = found.modified.map_or(Condition::Absent, Condition::Modified);
    let mut txn = Txn::of(vec![Op::put(HEAD, codec::encode(head))]).when(HEAD, unchanged);
    txn.compares.push(incarnation_is(found.incarnation));
    if !store.txn(txn).map_err(GlobalError::UnknownOutcome)?.succeeded {
        return Err(GlobalError::Raced);
    }
    if documents.is_some() {
        // A failure leaves garbage for the next configuration to remove.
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
    Proposer { state, agreeing, wall }: Proposer,
    change: HeadChange,
    documents: Option<&[u8]>,
) -> Result<Head, GlobalError> {
    let found = read(store)?;
    found.check_used(state)?;
    let is_unused = state.phase == Phase::Standalone && !found.head.has_cells();
    let is_parent =
        (found.head == state.head || is_unused) && state.peers.values().all(|r| r.head <= state.head.sequence);
    if !is_parent && state.rules.has(Rule::CompareParent) {
        return Err(GlobalError::Raced);
    }
    let is_evicted = |name: &str| matches!(&change, HeadChange::Evict { cell, .. } if cell == name);
    let silent = state.others().map(|(name, _)| name).filter(|name| !agreeing.contains(*name) && !is_evicted(name));
    let silent: Vec<String> = silent.map(str::to_owned).collect();
    if found.is_restored && !is_unused && !silent.is_empty() && state.rules.has(Rule::HearAllAfterRestore) {
        return Err(GlobalError::Restored(silent));
    }
    let sequence = found.head.sequence.max(state.head.sequence) + if found.is_restored { RESTORE_GAP } else { 1 };
    let head = state.next_head(change, sequence, wall);
    write(store, &found, &Stamped { value: &head, incarnation: Some(found.incarnation.0) }, documents)?;
    Ok(head)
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
    if state.message().is_none() || found.head.sequence > state.head.sequence {
        return Ok(found.head);
    }
    if found.head.sequence < state.head.sequence {
        let (configuration, documents) = running()?;
        if configuration.documents != state.head.configuration.documents {
            return Err(GlobalError::Raced);
        }
        write(store, &found, &Stamped { value: &state.head, incarnation: None }, Some(&documents))?;
        Ok(state.head.clone())
    } else if found.head.sequence == 0 {
        let (configuration, documents) = running()?;
        commit(store, proposer, HeadChange::Configure(configuration), Some(&documents))
    } else if state.is_registered() {
        Ok(found.head)
    } else {
        commit(store, proposer, HeadChange::Join, None)
    }
}

/// The layouts by worker, without those from before a restore, and the store's incarnation.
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
    (state, guard): (&CellState, &Guard),
    (worker, layout): (&str, &Layout),
    incarnation: Incarnation,
) -> Result<bool, StoreError> {
    let stamped = Stamped { value: layout, incarnation: Some(incarnation.0) };
    let txn = Txn::of(vec![Op::put(format!("{LAYOUTS}{worker}"), codec::encode(&stamped))]);
    Ok(store.txn(if state.rules.has(Rule::FenceByToken) { guard.apply(txn) } else { txn })?.succeeded)
}
