//! Reads a backup into memory, where the product's decoders can use it as a global store.

use super::Release;
use anyhow::{Context, Result};
use std::collections::BTreeMap;
use std::fs;
use tidegate_global::GlobalStore;
use tidegate_store::record::{
    BackupPart, BackupReader, BlobHash, Decision, Entry, EntryBody, decode_entry, replay, verify_chain,
};
use tidegate_store::{Row, StoreError, Txn, TxnOutcome};

/// The contents of a file from `tidegate store backup` or `xds-server --backup-global`.
#[derive(Debug)]
pub(super) struct Backup {
    release: Release,
    keys: BTreeMap<String, Vec<u8>>,
    blobs: BTreeMap<BlobHash, Vec<u8>>,
}

impl Backup {
    /// Fails unless the fixture is whole and matches its checksum.
    pub(super) fn read(release: Release, name: &str) -> Result<Self> {
        let mut bytes = fs::read(release.fixture(name)).with_context(|| name.to_owned())?;
        if name.ends_with(".zst") {
            bytes = zstd::decode_all(&bytes[..])?;
        }
        let mut reader = BackupReader::begin(&bytes[..])?;
        let mut backup = Self { release, keys: BTreeMap::new(), blobs: BTreeMap::new() };
        while let Some(part) = reader.part()? {
            match part {
                BackupPart::Keys(keys) => backup.keys.extend(keys),
                BackupPart::Blob(blob) => {
                    backup.blobs.insert(BlobHash::of(&blob), blob);
                }
            }
        }
        Ok(backup)
    }

    /// The values of the keys that begin with `prefix`, in the order of the keys.
    pub(super) fn values(&self, prefix: &str) -> impl Iterator<Item = &[u8]> {
        self.keys.iter().filter(move |(key, _)| key.starts_with(prefix)).map(|(_, value)| value.as_slice())
    }

    pub(super) fn blob(&self, hash: BlobHash) -> Option<Vec<u8>> {
        self.blobs.get(&hash).cloned()
    }

    /// Checks that the journal is an unbroken chain of `length` entries, and that every decision's input decodes, can be
    /// planned, and shows as that of another release. Returns those decisions.
    pub(super) fn replay_journal(&self, length: usize) -> Result<Vec<Decision>> {
        let entries: Vec<Entry> = self.values("tidegate/v1/journal/").map(decode_entry).collect::<Result<_, _>>()?;
        assert_eq!(entries.len(), length);
        verify_chain(&entries)?;
        let mut decisions = Vec::new();
        for entry in entries {
            let EntryBody::Decision(decision) = entry.body else { continue };
            let blob = |hash| self.blob(hash);
            let outcome = replay(&decision, blob, tidegate_planner::VERSION, tidegate_planner::cycle)?;
            assert_eq!(outcome.other_planner.as_deref(), Some(self.release.planner));
            decisions.push(decision);
        }
        Ok(decisions)
    }
}

/// A backup holds no revisions, so every row looks as if it was written once.
fn row(value: &[u8]) -> Row {
    Row { value: value.to_vec(), created: 1, modified: 1, version: 1, lease: None }
}

impl GlobalStore for Backup {
    fn get(&self, key: &str) -> Result<Option<Row>, StoreError> {
        Ok(self.keys.get(key).map(|value| row(value)))
    }

    fn range(&self, prefix: &str) -> Result<Vec<(String, Row)>, StoreError> {
        let found = self.keys.iter().filter(|(key, _)| key.starts_with(prefix));
        Ok(found.map(|(key, value)| (key.clone(), row(value))).collect())
    }

    fn txn(&self, txn: Txn) -> Result<TxnOutcome, StoreError> {
        panic!("reading a record must not write: {txn:?}")
    }
}
