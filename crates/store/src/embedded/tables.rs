//! The redb tables and the transactions on them.

use crate::api::{Compare, Op, Txn, TxnOutcome};
use crate::error::StoreError;
use crate::record::{Batch, BlobHash, RecordError, Row, decode_batch, decode_row, encode_batch, encode_row};
use redb::{ReadTransaction, ReadableTable, TableDefinition, WriteTransaction};
use std::ops::Bound;

/// Schema version of these tables, separate from redb's file format.
pub(crate) const FORMAT: u64 = 1;

const META: TableDefinition<&str, u64> = TableDefinition::new("meta");
const KEYS: TableDefinition<&str, &[u8]> = TableDefinition::new("keys");
const HISTORY: TableDefinition<u64, &[u8]> = TableDefinition::new("history");
const BLOBS: TableDefinition<&[u8], &[u8]> = TableDefinition::new("blobs");

/// How much history is kept for watches.
#[derive(Debug, Clone, Copy)]
pub(crate) struct HistoryLimits {
    pub(crate) revisions: u64,
    pub(crate) bytes: u64,
}

/// A failed table operation.
#[derive(Debug, thiserror::Error)]
pub(crate) enum TableError {
    #[error(transparent)]
    Disk(redb::Error),
    #[error(transparent)]
    Record(#[from] RecordError),
    #[error(transparent)]
    Refused(#[from] StoreError),
}
macro_rules! disk {
    ($($error:ty),*) => {$(
        impl From<$error> for TableError {
            fn from(e: $error) -> Self {
                Self::Disk(e.into())
            }
        }
    )*};
}
disk!(redb::StorageError, redb::TableError, redb::TransactionError, redb::CommitError, redb::DatabaseError);
type TableResult<T> = Result<T, TableError>;

/// Creates every table, so that readers find them, and sets the format.
pub(crate) fn create(txn: &WriteTransaction) -> TableResult<()> {
    txn.open_table(KEYS)?;
    txn.open_table(HISTORY)?;
    txn.open_table(BLOBS)?;
    let mut meta = txn.open_table(META)?;
    for (key, value) in [("format", FORMAT), ("revision", 0), ("serial", 0), ("compacted", 0)] {
        meta.insert(key, value)?;
    }
    Ok(())
}

pub(crate) fn meta(txn: &ReadTransaction, key: &str) -> TableResult<Option<u64>> {
    Ok(txn.open_table(META)?.get(key)?.map(|v| v.value()))
}
fn meta_or_zero(txn: &WriteTransaction, key: &str) -> TableResult<u64> {
    Ok(txn.open_table(META)?.get(key)?.map_or(0, |v| v.value()))
}
fn set_meta(txn: &WriteTransaction, key: &str, value: u64) -> TableResult<()> {
    txn.open_table(META)?.insert(key, value)?;
    Ok(())
}
/// Counts every write transaction. After a failed commit, the counter shows whether it took effect.
pub(crate) fn next_serial(txn: &WriteTransaction) -> TableResult<u64> {
    let serial = meta_or_zero(txn, "serial")? + 1;
    set_meta(txn, "serial", serial)?;
    Ok(serial)
}

pub(crate) fn get(txn: &ReadTransaction, key: &str) -> TableResult<Option<Row>> {
    let keys = txn.open_table(KEYS)?;
    let stored = keys.get(key)?;
    let row = stored.map(|bytes| decode_row(bytes.value())).transpose()?;
    Ok(row)
}

pub(crate) fn range(txn: &ReadTransaction, prefix: &str) -> TableResult<Vec<(String, Row)>> {
    let keys = txn.open_table(KEYS)?;
    let mut hits = Vec::new();
    for entry in keys.range(prefix..)? {
        let (key, value) = entry?;
        if !key.value().starts_with(prefix) {
            break;
        }
        hits.push((key.value().to_owned(), decode_row(value.value())?));
    }
    Ok(hits)
}

/// Up to `limit` rows whose keys follow `after`.
pub(crate) fn rows(txn: &ReadTransaction, after: &str, limit: usize) -> TableResult<Vec<(String, Row)>> {
    let keys = txn.open_table(KEYS)?;
    let rest = keys.range((Bound::Excluded(after), Bound::Unbounded))?;
    let row = |entry: Result<_, redb::StorageError>| -> TableResult<(String, Row)> {
        let (key, value): (redb::AccessGuard<'_, &str>, redb::AccessGuard<'_, &[u8]>) = entry?;
        Ok((key.value().to_owned(), decode_row(value.value())?))
    };
    rest.take(limit).map(row).collect()
}

/// Up to `limit` blobs whose hashes follow `after`, each converted by `take`.
pub(crate) fn blobs<T>(
    txn: &ReadTransaction,
    after: Option<BlobHash>,
    limit: usize,
    take: impl Fn(BlobHash, &[u8]) -> T,
) -> TableResult<Vec<T>> {
    let blobs = txn.open_table(BLOBS)?;
    let start = after.as_ref().map_or(Bound::Unbounded, |hash| Bound::Excluded(hash.0.as_slice()));
    let mut found = Vec::new();
    for entry in blobs.range((start, Bound::Unbounded))?.take(limit) {
        let (hash, bytes) = entry?;
        let hash = hash.value().try_into().map(BlobHash);
        let hash = hash.map_err(|_| RecordError::Malformed("a blob's key is not a hash".to_owned()))?;
        found.push(take(hash, bytes.value()));
    }
    Ok(found)
}

pub(crate) fn history(txn: &ReadTransaction, from: u64) -> TableResult<Vec<Batch>> {
    let mut batches = Vec::new();
    for entry in txn.open_table(HISTORY)?.range(from..)? {
        let (_, bytes) = entry?;
        batches.push(decode_batch(bytes.value())?);
    }
    Ok(batches)
}

pub(crate) fn get_blob(txn: &ReadTransaction, hash: BlobHash) -> TableResult<Option<Vec<u8>>> {
    Ok(txn.open_table(BLOBS)?.get(hash.0.as_slice())?.map(|v| v.value().to_vec()))
}
pub(crate) fn put_blob(txn: &WriteTransaction, hash: BlobHash, bytes: &[u8]) -> TableResult<()> {
    txn.open_table(BLOBS)?.insert(hash.0.as_slice(), bytes)?;
    Ok(())
}
pub(crate) fn remove_blobs(txn: &WriteTransaction, hashes: &[BlobHash], when: &[Compare]) -> TableResult<u64> {
    if !all_hold(txn, when)? {
        return Ok(0);
    }
    let mut blobs = txn.open_table(BLOBS)?;
    let mut deleted = 0;
    for hash in hashes {
        deleted += u64::from(blobs.remove(hash.0.as_slice())?.is_some());
    }
    Ok(deleted)
}

fn all_hold(txn: &WriteTransaction, compares: &[Compare]) -> TableResult<bool> {
    let keys = txn.open_table(KEYS)?;
    for Compare { key, condition } in compares {
        let stored = keys.get(key.as_str())?;
        let row = stored.map(|bytes| decode_row(bytes.value())).transpose()?;
        if !condition.holds(row.as_ref()) {
            return Ok(false);
        }
    }
    Ok(true)
}

pub(crate) fn apply(
    txn: &WriteTransaction,
    request: &Txn,
    limits: HistoryLimits,
) -> TableResult<(TxnOutcome, Option<Batch>)> {
    let revision = meta_or_zero(txn, "revision")?;
    if !all_hold(txn, &request.compares)? {
        return Ok((TxnOutcome { revision, succeeded: false }, None));
    }
    let mut changes = Vec::new();
    {
        let keys = txn.open_table(KEYS)?;
        let row =
            |key: &str| -> TableResult<Option<Row>> { Ok(keys.get(key)?.map(|v| decode_row(v.value())).transpose()?) };
        for op in &request.ops {
            let old = row(op.key())?;
            match op {
                Op::Put { key, value } => {
                    let (created, version) = old.map_or((revision + 1, 1), |r| (r.created, r.version + 1));
                    let row = Row { value: value.clone(), created, modified: revision + 1, version, lease: None };
                    changes.push((key.clone(), Some(row)));
                }
                Op::Delete { key } if old.is_some() => changes.push((key.clone(), None)),
                Op::Delete { .. } => {}
            }
        }
    }
    let (revision, batch) = write_batch(txn, changes, limits)?;
    Ok((TxnOutcome { revision, succeeded: true }, batch))
}

fn write_batch(
    txn: &WriteTransaction,
    changes: Vec<(String, Option<Row>)>,
    limits: HistoryLimits,
) -> TableResult<(u64, Option<Batch>)> {
    let revision = meta_or_zero(txn, "revision")?;
    if changes.is_empty() {
        return Ok((revision, None));
    }
    let batch = Batch { revision: revision + 1, changes };
    let mut keys = txn.open_table(KEYS)?;
    for (key, row) in &batch.changes {
        match row {
            Some(row) => keys.insert(key.as_str(), encode_row(row).as_slice())?,
            None => keys.remove(key.as_str())?,
        };
    }
    set_meta(txn, "revision", batch.revision)?;
    append_history(txn, &batch, limits)?;
    Ok((batch.revision, Some(batch)))
}

/// Appends to the history and compacts it to the limits. The newest batch always stays.
fn append_history(txn: &WriteTransaction, batch: &Batch, limits: HistoryLimits) -> TableResult<()> {
    let bytes = encode_batch(batch);
    let mut history_bytes = meta_or_zero(txn, "history_bytes")? + bytes.len() as u64;
    let mut compacted = meta_or_zero(txn, "compacted")?;
    let mut history = txn.open_table(HISTORY)?;
    history.insert(batch.revision, bytes.as_slice())?;
    while compacted + 1 < batch.revision {
        let is_within_limits = batch.revision - compacted <= limits.revisions.max(1) && history_bytes <= limits.bytes;
        if is_within_limits {
            break;
        }
        compacted += 1;
        if let Some(old) = history.remove(compacted)? {
            history_bytes -= (old.value().len() as u64).min(history_bytes);
        }
    }
    set_meta(txn, "history_bytes", history_bytes)?;
    set_meta(txn, "compacted", compacted)
}
