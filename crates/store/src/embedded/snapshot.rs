//! A snapshot of the embedded store at one revision, read outside the store's thread.

use super::tables::{self, TableError};
use crate::api::Snapshot;
use crate::error::{StoreError, UnavailableReason, WriteEffect};
use crate::record::{BlobHash, Row};
use redb::ReadTransaction;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

/// Holds a read transaction. Later writes go to other pages.
pub(crate) struct EmbeddedSnapshot {
    pub(crate) txn: ReadTransaction,
    pub(crate) revision: u64,
    pub(crate) file: String,
    /// How often the file has been reopened, shared with the store's thread.
    pub(crate) opened: Arc<AtomicU64>,
    /// The value of `opened` when the snapshot began.
    pub(crate) opened_at_start: u64,
}

impl EmbeddedSnapshot {
    fn read<T>(&self, step: impl FnOnce(&ReadTransaction) -> Result<T, TableError>) -> Result<T, StoreError> {
        let read = step(&self.txn);
        // A database reopened after a disk failure does not know of this reader and may overwrite its pages.
        if self.opened.load(Ordering::SeqCst) != self.opened_at_start {
            let why = "the disk failed while the store was being read";
            return Err(StoreError::unavailable(UnavailableReason::Disk, why, WriteEffect::No));
        }
        read.map_err(|fail| match fail {
            TableError::Refused(e) => e,
            TableError::Record(e) => super::owner::damaged(&self.file, e.to_string()),
            TableError::Disk(e) => StoreError::unavailable(UnavailableReason::Disk, e.to_string(), WriteEffect::No),
        })
    }
}

impl Snapshot for EmbeddedSnapshot {
    fn revision(&self) -> u64 {
        self.revision
    }
    fn rows(&self, after: &str, limit: usize) -> Result<Vec<(String, Row)>, StoreError> {
        self.read(|txn| tables::rows(txn, after, limit))
    }
    fn blobs(&self, after: Option<BlobHash>, limit: usize) -> Result<Vec<(BlobHash, Vec<u8>)>, StoreError> {
        let found = self.read(|txn| tables::blobs(txn, after, limit, |hash, bytes| (hash, bytes.to_vec())))?;
        match found.iter().find(|(hash, bytes)| BlobHash::of(bytes) != *hash) {
            Some((hash, _)) => Err(super::owner::damaged(&self.file, format!("blob {hash} does not match its hash"))),
            None => Ok(found),
        }
    }
    fn blob_hashes(&self, after: Option<BlobHash>, limit: usize) -> Result<Vec<BlobHash>, StoreError> {
        self.read(|txn| tables::blobs(txn, after, limit, |hash, _| hash))
    }
}
