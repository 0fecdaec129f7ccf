//! Reads the journal in pages, for audits, reconnecting subscribers and replays.
//!
//! Verifies that consecutive pages chain together. Memory use does not depend on the journal's length.

use crate::storage::keys;
use std::collections::BTreeMap;
use std::ops::RangeInclusive;
use tidegate_store::record::{
    ChainLink, Decision, Entry, EntryBody, RecordError, Rollout, Row, decode_entry, decode_rollout, verify_chain_from,
};
use tidegate_store::{Store, StoreError};

/// Maximum entries per page.
pub const SLICE_MAX: usize = 1_000;
/// Keys are read in blocks that differ only in this many low bits.
const BLOCK_BITS: u32 = 8;

/// Why the journal cannot be read.
#[derive(Debug, thiserror::Error)]
pub enum JournalReadError {
    #[error(transparent)]
    Store(#[from] StoreError),
    #[error("entry {sequence} of the journal is damaged: {why}")]
    Entry { sequence: u64, why: RecordError },
    /// A restore was interrupted.
    #[error("the store is half restored: run `xds-server --restore` on it again")]
    HalfRestored,
    /// A later release has migrated the store.
    #[error(
        "the store has layout {found}, but this build supports {}: use the newer build, or restore a backup from \
         before the upgrade",
        keys::CURRENT_LAYOUT
    )]
    NewerLayout { found: u32 },
    /// The store was rolled back to an older copy while servers held newer state.
    #[error(
        "{what}: it was put back from an older copy. Save its contents with `tidegate store backup FILE`, restore that into another prefix \
        with `xds-server --restore`, and start all servers there"
    )]
    RolledBack {
        /// Description of the lost state.
        what: String,
    },
    /// A metadata value in the store is malformed.
    #[error("{what} is damaged in the store; restore a copy of the store")]
    Damaged { what: String },
}

/// Returns up to `limit` rows under `prefix` whose number is in `numbers`, in order. Gaps are cheap to skip.
fn numbered(
    store: &dyn Store,
    prefix: &str,
    numbers: RangeInclusive<u64>,
    limit: usize,
) -> Result<Vec<(u64, Row)>, JournalReadError> {
    let mut found = Vec::new();
    let mut block = *numbers.start() >> BLOCK_BITS;
    let last = *numbers.end() >> BLOCK_BITS;
    // A number has 16 hexadecimal digits, and those of one block share all but the last few.
    let digits = 16 - BLOCK_BITS as usize / 4;
    while block <= last && found.len() < limit && !numbers.is_empty() {
        let (_, rows) = store.range(&format!("{prefix}{block:0digits$x}"))?;
        for (key, row) in rows {
            let number = key.strip_prefix(prefix).and_then(|n| u64::from_str_radix(n, 16).ok());
            let number = number.ok_or_else(|| damaged(format!("the key `{key}`")))?;
            if numbers.contains(&number) && found.len() < limit {
                found.push((number, row));
            }
        }
        block += 1;
    }
    Ok(found)
}

pub(crate) fn damaged(what: impl Into<String>) -> JournalReadError {
    JournalReadError::Damaged { what: what.into() }
}

fn entry(sequence: u64, row: &Row) -> Result<Entry, JournalReadError> {
    decode_entry(&row.value).map_err(|why| JournalReadError::Entry { sequence, why })
}

/// Returns entries with the number in their key, which equals their sequence unless the journal was tampered with.
fn slice(store: &dyn Store, after: u64, last: u64, limit: usize) -> Result<Vec<(u64, Entry)>, JournalReadError> {
    let rows = numbered(store, keys::JOURNAL, after.saturating_add(1)..=last, limit.min(SLICE_MAX))?;
    rows.iter().map(|(number, row)| Ok((*number, entry(*number, row)?))).collect()
}

/// Returns the end of the journal.
pub fn end(store: &dyn Store) -> Result<ChainLink, JournalReadError> {
    let row = store.get(keys::END)?;
    let (end, _revision) = end_of(row.as_ref())?;
    Ok(end)
}

/// Decodes the journal end and its revision from a row.
pub(crate) fn end_of(row: Option<&Row>) -> Result<(ChainLink, u64), JournalReadError> {
    let Some(row) = row else { return Ok((ChainLink::default(), 0)) };
    let end = keys::decode_end(&row.value).ok_or_else(|| damaged("the end of the journal"))?;
    Ok((end, row.modified))
}

/// Returns the entries after `after` and up to `last`, in order: at most `limit`, capped at [`SLICE_MAX`].
pub fn entries(store: &dyn Store, after: u64, last: u64, limit: usize) -> Result<Vec<Entry>, JournalReadError> {
    let check_sequence = |(number, entry): (u64, Entry)| match entry.sequence {
        sequence if sequence == number => Ok(entry),
        other => Err(damaged(format!("entry {number} of the journal, which holds the sequence {other},"))),
    };
    slice(store, after, last, limit)?.into_iter().map(check_sequence).collect()
}

/// A verified page of the journal.
#[derive(Debug)]
pub struct VerifiedPage {
    pub entries: Vec<Entry>,
    /// Description of the break in the hash chain, if any.
    pub chain_error: Option<String>,
    /// Start of the next page. `None` at the end of the journal.
    pub next: Option<u64>,
}

/// Returns the page after `after`, verifying its hashes from that entry on. The last page is also compared with the
/// stored journal end, so reading all pages verifies the whole chain.
pub fn verified_page(store: &dyn Store, after: u64, limit: usize) -> Result<VerifiedPage, JournalReadError> {
    let before = match after {
        0 => Some(ChainLink::default()),
        after => slice(store, after - 1, after, 1)?.first().map(|(_, entry)| entry.link()),
    };
    verified_page_from(store, after, before, limit)
}

/// Like [`verified_page`], given the link of the entry `after`, or `None` if that entry is missing.
pub fn verified_page_from(
    store: &dyn Store,
    after: u64,
    before: Option<ChainLink>,
    limit: usize,
) -> Result<VerifiedPage, JournalReadError> {
    let end = end(store)?;
    let slice = slice(store, after, end.sequence, limit.max(1))?;
    let next = slice.last().map(|(number, _)| *number).filter(|s| *s < end.sequence);
    let entries: Vec<Entry> = slice.into_iter().map(|(_, entry)| entry).collect();
    let chain_error = match before.map(|before| verify_chain_from(before, &entries)) {
        None => Some(format!("entry {after} is missing")),
        Some(Err(broken)) => Some(broken.to_string()),
        Some(Ok(last)) if next.is_none() && last.sequence < end.sequence => {
            Some(format!("entries after {} are missing", last.sequence))
        }
        Some(Ok(last)) if last.sequence == end.sequence && last.hash != end.hash => {
            Some("the last entry was changed".to_owned())
        }
        Some(Ok(_)) => None,
    };
    Ok(VerifiedPage { entries, chain_error, next })
}

/// Returns the decision with this id, if it is recorded.
pub fn decision(store: &dyn Store, id: u64) -> Result<Option<Decision>, JournalReadError> {
    let Some(index) = store.get(&keys::decision(id))? else { return Ok(None) };
    decision_of(store, id, &index)
}

fn decision_of(store: &dyn Store, id: u64, index: &Row) -> Result<Option<Decision>, JournalReadError> {
    let bytes = index.value.as_slice().try_into().map_err(|_| damaged(format!("the index of decision {id}")))?;
    let sequence = u64::from_be_bytes(bytes);
    decision_in(sequence, store.get(&keys::journal(sequence))?)
}

/// Decodes a journal row. Returns `None` if it is missing or holds an event.
pub(crate) fn decision_in(sequence: u64, row: Option<Row>) -> Result<Option<Decision>, JournalReadError> {
    let Some(row) = row else { return Ok(None) };
    match entry(sequence, &row)?.body {
        EntryBody::Decision(decision) => Ok(Some(decision)),
        EntryBody::Event(_) => Ok(None),
    }
}

/// Returns up to `limit` decisions in order: those after the id `after`, or the newest up to the id `last`.
pub fn decisions(
    store: &dyn Store,
    after: Option<u64>,
    last: u64,
    limit: usize,
) -> Result<Vec<Decision>, JournalReadError> {
    let limit = limit.clamp(1, SLICE_MAX);
    // Ids are consecutive, so the newest are found by counting back.
    let after = after.unwrap_or(last.saturating_sub(limit as u64));
    let mut found = Vec::new();
    for (id, index) in numbered(store, keys::DECISION, after.saturating_add(1)..=last, limit)? {
        found.extend(decision_of(store, id, &index)?);
    }
    Ok(found)
}

/// Returns the rollouts with these IDs. A rollout's ID is the journal sequence at which it began.
pub fn rollouts(store: &dyn Store, ids: RangeInclusive<u64>) -> Result<BTreeMap<u64, Rollout>, JournalReadError> {
    let decode = |(id, row): (u64, Row)| {
        Ok((id, decode_rollout(&row.value).map_err(|why| damaged(format!("rollout {id} ({why})")))?))
    };
    numbered(store, keys::CONFIG, ids, usize::MAX)?.into_iter().map(decode).collect()
}
