//! Backs up a running store to one file, and restores it into an empty store of any backend.
//!
//! A restore advances the counters past any value issued since the backup. It never overwrites existing data, and a
//! partly restored store cannot be used.
//!
//! An old copy of the store has lower generations than the proxies hold. A server detects an old directory by the file
//! `store.newest` beside it, but cannot detect a snapshot of the whole disk.
//!
//! Archive files are never changed or deleted. If an operator deletes old ones, `audit` and `replay` report those
//! entries as missing. Files from after the backup record what a restore lost, and `tidegate audit --archive FILE`
//! reads them.

pub mod layout;
pub(crate) mod residency;

use std::collections::BTreeMap;
use std::fmt;
use std::fs::File;
use std::io::{self, Read, Seek, SeekFrom, Write};
use std::path::Path;
use std::sync::Arc;
use std::time::Instant;
use tidegate_controller::history::{self, JournalReadError};
use tidegate_controller::{keys, persist};
use tidegate_domain::{Millis, Mono, Principal, Wall};
use tidegate_global::access_tokens;
use tidegate_global::backup::{GlobalBackupError, RUNS};
use tidegate_global::lock::LOCKS;
use tidegate_store::record::{
    BackupError, BackupHeader, BackupPart, BackupReader, BackupWriter, DATABASES, Entry, EntryBody, Event, EventKind,
    INCARNATION, chunk, encode_committed_plan, encode_entry,
};
use tidegate_store::{
    Condition, Embedded, OPS_MAX, Op, Options, Snapshot, Store, StoreError, TXN_MAX, Txn, Urgency, WriteEffect,
};
use tokio::sync::mpsc;

/// Rows read at a time.
const ROWS: usize = 256;
/// Blobs read at a time.
const BLOBS: usize = 8;
/// After a restore, the term and the generation resume at the Unix time in this unit. Neither rises that fast in
/// operation, so both exceed every value issued since the backup, even by an earlier restore of it.
const TICK: Millis = Millis(100);

/// Why a store could not be backed up or restored.
#[derive(Debug, thiserror::Error)]
pub enum BackupOperationError {
    /// The backup cannot be read. Nothing was changed.
    #[error(transparent)]
    Backup(#[from] BackupError),
    /// The backup cannot be written.
    #[error(transparent)]
    Io(#[from] io::Error),
    /// The store did not answer. A restore may be partly done: no server starts on it, and the same call can be
    /// retried.
    #[error(transparent)]
    Store(#[from] StoreError),
    /// The stored data is damaged.
    #[error(transparent)]
    Read(#[from] JournalReadError),
    /// A separate global store cannot be backed up.
    #[error("the global store: {0}")]
    Global(GlobalBackupError),
    /// The store is not empty. Nothing was changed.
    #[error("the store is not empty: use a new directory or another prefix, or move the old store away first")]
    NotEmpty,
    /// The last write of a restore went unanswered, and its outcome cannot be read.
    #[error(
        "{0}. Only the last step was pending: run the same command again. If it reports that the store is not empty, the restore is complete"
    )]
    OutcomeUnknown(StoreError),
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub struct RestoreSummary {
    pub head: BackupHeader,
    /// Number of journal entries, including the one that records the restore.
    pub entries: u64,
    /// The plan's generation in the backup and after the restore. `None` if no plan was committed.
    pub generation: Option<(u64, u64)>,
    /// The term in the backup and after the restore.
    pub term: (u64, u64),
    /// Whether the backup has stored access tokens, which are now suspended.
    pub has_access_tokens: bool,
}

impl fmt::Display for RestoreSummary {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { head, entries, generation, term: (old_term, new_term), has_access_tokens } = self;
        writeln!(f, "restored a backup made by version {}: {entries} journal entries", head.version)?;
        if let Some((was, is)) = generation {
            writeln!(f, "plan {was} is now generation {is}, so that every edge accepts it")?;
        }
        if *has_access_tokens {
            writeln!(f, "{}", access_tokens::SUSPENSION_NOTICE)?;
        }
        write!(f, "terms resume at {new_term} ({old_term} in the backup); start the servers now")
    }
}

/// Whether a key is durable state, and not tied to a running server or restore. Fetched token keys are not,
/// because the issuer may have revoked them by the time of a restore.
fn is_durable(key: &str) -> bool {
    let transient_prefixes = [keys::SERVERS, keys::ARCHIVED, keys::TOKEN_KEYS, access_tokens::SERVERS];
    let is_transient = [keys::LEADER, keys::RESTORING].contains(&key)
        || transient_prefixes.iter().any(|prefix| key.starts_with(prefix));
    // A request for a second admin may have been rejected by the time of a restore.
    !is_transient && !key.starts_with(keys::APPROVALS)
}

/// Writes `snapshot` to `out`, omitting keys tied to running servers. A failed backup lacks its trailer, so readers
/// reject it.
pub fn write(snapshot: &dyn Snapshot, head: &BackupHeader, out: impl Write) -> Result<(), BackupOperationError> {
    let mut out = BackupWriter::begin(out, head)?;
    let mut after = None;
    loop {
        let blobs = snapshot.blobs(after, BLOBS)?;
        let Some((last, _)) = blobs.last() else { break };
        after = Some(*last);
        for (_, bytes) in blobs {
            out.part(&BackupPart::Blob(bytes))?;
        }
    }
    let mut after = String::new();
    loop {
        let rows = snapshot.rows(&after, ROWS)?;
        let Some((last, _)) = rows.last() else { break };
        after.clone_from(last);
        let durable = rows.into_iter().filter(|(key, _)| is_durable(key));
        for keys in batches(durable.map(|(key, row)| (key, row.value))) {
            out.part(&BackupPart::Keys(keys))?;
        }
    }
    out.end()?;
    Ok(())
}

/// Chunk size for streaming, and the number of chunks buffered for a slow reader.
const CHUNK_BYTES: usize = 64 * 1024;
const CHUNKS_BUFFERED: usize = 16;

/// Streams a backup in chunks from its own thread, at the reader's pace. An error is always the last item.
#[must_use]
pub fn stream_chunks(store: Arc<dyn Store>, head: BackupHeader) -> mpsc::Receiver<io::Result<Vec<u8>>> {
    let (send, pieces) = mpsc::channel(CHUNKS_BUFFERED);
    tokio::task::spawn_blocking(move || {
        let out = io::BufWriter::with_capacity(CHUNK_BYTES, Pipe(send.clone()));
        let written =
            store.snapshot().map_err(BackupOperationError::from).and_then(|snapshot| write(&*snapshot, &head, out));
        if let Err(error) = written {
            tracing::warn!("a backup was aborted: {error}");
            let _ = send.blocking_send(Err(io::Error::other(error)));
        }
    });
    pieces
}

struct Pipe(mpsc::Sender<io::Result<Vec<u8>>>);
impl Write for Pipe {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        let gone = |_| io::Error::new(io::ErrorKind::BrokenPipe, "the backup's reader disconnected");
        self.0.blocking_send(Ok(bytes.to_vec())).map_err(gone)?;
        Ok(bytes.len())
    }
    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

/// Splits keys into batches that each fit one transaction.
fn batches(keys: impl Iterator<Item = (String, Vec<u8>)>) -> Vec<Vec<(String, Vec<u8>)>> {
    let mut batches = vec![Vec::new()];
    let mut bytes = 0;
    for (key, value) in keys {
        let size = key.len() + value.len();
        if bytes + size > TXN_MAX || batches.last().is_some_and(|p| p.len() == OPS_MAX) {
            batches.push(Vec::new());
            bytes = 0;
        }
        bytes += size;
        if let Some(batch) = batches.last_mut() {
            batch.push((key, value));
        }
    }
    batches.retain(|batch| !batch.is_empty());
    batches
}

/// Restores a backup into an empty `store`. Changes nothing if the backup is damaged or the store is not empty.
///
/// Generation and term resume far above any value issued since the backup, so that edges accept new plans and no
/// earlier leader can write. After an interrupted restore no server starts on the store, and the restore must be run
/// again.
pub fn restore(
    mut input: impl Read + Seek,
    store: &dyn Store,
    now: Wall,
) -> Result<RestoreSummary, BackupOperationError> {
    // Verify the whole backup first, so that damage is not discovered halfway.
    let head = for_each_part(&mut input, |_| Ok(()))?;
    input.seek(SeekFrom::Start(0))?;
    begin(store)?;
    for_each_part(&mut input, |part| match part {
        BackupPart::Blob(bytes) => Ok(store.put_blob(&bytes, Urgency::Ordinary).map(|_| ())?),
        BackupPart::Keys(keys) => {
            let puts = keys.into_iter().map(|(key, value)| Op::put(key, value)).collect();
            Ok(store.txn(Txn::of(puts)).map(|_| ())?)
        }
    })?;
    advance_starts(store, now - head.at, now)?;
    crate::databases::forget_external_writers(store, advanced(0, head.at, now))?;
    finish_restore(store, head, now)
}

/// Restores from a backup file, or from a copy of an embedded store's directory. `version` is the software version.
pub fn restore_from(
    backup: &Path,
    store: &dyn Store,
    now: Wall,
    version: &str,
) -> Result<RestoreSummary, BackupOperationError> {
    if !backup.is_dir() {
        return restore(File::open(backup)?, store, now);
    }
    let started = Instant::now();
    let clock = Arc::new(move || Mono(u64::try_from(started.elapsed().as_nanos()).unwrap_or(u64::MAX)));
    let copy = Embedded::open(backup, Options::default(), clock)?;
    let mut whole = tempfile::tempfile()?;
    write(&*copy.snapshot()?, &BackupHeader { at: now, version: version.to_owned() }, &mut whole)?;
    whole.seek(SeekFrom::Start(0))?;
    restore(whole, store, now)
}

fn for_each_part(
    input: impl Read,
    mut take: impl FnMut(BackupPart) -> Result<(), BackupOperationError>,
) -> Result<BackupHeader, BackupOperationError> {
    let mut reader = BackupReader::begin(io::BufReader::new(input))?;
    while let Some(part) = reader.part()? {
        take(part)?;
    }
    Ok(reader.head().clone())
}

/// Marks the store as being restored, if the snapshot `found` is empty and no server has started on it since.
fn mark(store: &dyn Store, found: &dyn Snapshot) -> Result<(), BackupOperationError> {
    let mark = Txn::of(vec![Op::put(keys::RESTORING, "")]);
    let mark = mark.when(keys::END, Condition::Absent).when(keys::TERM, Condition::Absent);
    let marked = found.rows("", 1)?.is_empty() && store.txn(mark)?.succeeded;
    if marked { Ok(()) } else { Err(BackupOperationError::NotEmpty) }
}

/// Marks the store as being restored, and deletes leftovers of an interrupted restore.
fn begin(store: &dyn Store) -> Result<(), BackupOperationError> {
    if store.get(keys::RESTORING)?.is_none() {
        mark(store, &*store.snapshot()?)?;
    }
    loop {
        let rows = store.snapshot()?.rows("", OPS_MAX)?;
        let old: Vec<Op> =
            rows.into_iter().filter(|(key, _)| key != keys::RESTORING).map(|(key, _)| Op::delete(key)).collect();
        if old.is_empty() {
            return Ok(());
        }
        store.txn(Txn::of(old))?;
    }
}

/// The value at which a term or a generation resumes after a restore of a backup from `made`. See [`TICK`].
fn advanced(counter: u64, made: Wall, now: Wall) -> u64 {
    // A clock that was set back must not lower the counters.
    let ticks = u64::try_from(made.max(now).0).unwrap_or(0) / TICK.0;
    ticks.max(counter + 1)
}

/// Advances each server's start number by the backup's age. Otherwise two restores of one backup would reuse a start
/// number, which gossip accepts only once.
fn advance_starts(store: &dyn Store, age: Millis, now: Wall) -> Result<(), BackupOperationError> {
    for (key, row) in store.range(keys::START)?.1 {
        let Ok(start) = row.value.try_into().map(u64::from_be_bytes) else { continue };
        // The copy of a directory is dated now, so its age is zero. The wall clock is therefore a lower bound too.
        let start = start.saturating_add(age.0).max(u64::try_from(now.0).unwrap_or(0));
        store.txn(Txn::of(vec![Op::put(key, start.to_be_bytes())]))?;
    }
    Ok(())
}

/// Migrates the restored keys. Then, in one transaction, advances the counters, journals the restore and removes the
/// marker.
fn finish_restore(store: &dyn Store, head: BackupHeader, now: Wall) -> Result<RestoreSummary, BackupOperationError> {
    let old_term = layout::last_term(store)?;
    layout::migrate(store)?;
    let new_term = advanced(old_term, head.at, now);
    let mut puts = BTreeMap::from([(keys::TERM.to_owned(), new_term.to_be_bytes().to_vec())]);
    let has_rows = |prefix: &str| store.range(prefix).map(|(_, rows)| !rows.is_empty());
    let has_global_records = has_rows(DATABASES)? || has_rows(LOCKS)? || store.get(keys::CELL[0])?.is_some();
    let has_access_tokens = store.get(access_tokens::VERSION)?.is_some();
    if has_global_records || has_access_tokens || has_rows(RUNS)? {
        // The records may name former primaries, so invalidate everything that this store issued to database members,
        // lock owners and other cells. This also suspends the access tokens, which may have been revoked since.
        // It resets the mark of each batch too, because later runs may have been granted.
        puts.insert(INCARNATION.to_owned(), new_term.to_be_bytes().to_vec());
    }
    if store.get(keys::DOCUMENTS)?.is_some() {
        puts.insert(keys::UNCOMPARED_RESTORE.to_owned(), Vec::new());
    }
    let mut generation = None;
    if let Some(mut plan) = persist::committed(store)? {
        let raised = advanced(plan.generation, head.at, now);
        generation = Some((plan.generation, raised));
        plan.generation = raised;
        let chunked = chunk(&encode_committed_plan(&plan))
            .map_err(|e| JournalReadError::Damaged { what: format!("the plan ({e})") })?;
        for (_, blob) in &chunked.blobs {
            store.put_blob(blob, Urgency::Ordinary)?;
        }
        puts.insert(keys::PLAN.to_owned(), chunked.root.0.to_vec());
    }
    let outcome =
        generation.map_or("no plan had been made".to_owned(), |(was, is)| format!("plan {was} is now generation {is}"));
    let alarm =
        format!("the store was restored from a backup; {outcome}; what was decided after the backup is not on record");
    let subject = Principal("server".to_owned());
    let kind = EventKind::AlarmRaised { alarm };
    let event = Event { subject, reason: String::new(), kind, decision: None };
    let entry = Entry::following(&history::end(store)?, now, EntryBody::Event(event));
    puts.insert(keys::journal(entry.sequence), encode_entry(&entry));
    puts.insert(keys::END.to_owned(), keys::encode_end(&entry.link()));
    let mut ops: Vec<Op> = puts.into_iter().map(|(key, value)| Op::put(key, value)).collect();
    ops.push(Op::delete(keys::RESTORING));
    match store.txn(Txn::of(ops)) {
        Err(error) if error.changed() == WriteEffect::Perhaps => confirm_finished(store, new_term, error)?,
        result => _ = result?,
    }
    Ok(RestoreSummary { head, entries: entry.sequence, generation, term: (old_term, new_term), has_access_tokens })
}

/// Resolves an unanswered last write by reading. Returns `error` if the write was lost or the read fails.
fn confirm_finished(store: &dyn Store, term: u64, error: StoreError) -> Result<(), BackupOperationError> {
    let Ok(rows) = store.get_all(&[keys::TERM, keys::RESTORING]) else {
        return Err(BackupOperationError::OutcomeUnknown(error));
    };
    // The last write stores the new term and deletes the marker.
    let expected = [Some(term.to_be_bytes().to_vec()), None];
    let values = rows.into_iter().map(|row| row.map(|row| row.value));
    let is_finished = values.eq(expected);
    if is_finished { Ok(()) } else { Err(error.into()) }
}

#[cfg(test)]
mod tests;
