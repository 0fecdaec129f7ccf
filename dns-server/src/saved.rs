//! The saved table: a SHA-256, followed by the table as protobuf.

use crate::metrics::Metrics;
use anyhow::{Context, ensure};
use aws_lc_rs::digest::{SHA256, SHA256_OUTPUT_LEN, digest};
use prost::Message;
use std::fs::{self, File};
use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;
use tidegate_dns::table::Table;
use tidegate_process::file::{Mode, replace_file, temporary_path};
use tidegate_proto::v1::DnsTable;
use tokio::sync::watch;

/// The pause before a failed save is tried again.
const RETRY_PAUSE: Duration = Duration::from_secs(5);

/// The content of the file, as far as the instance knows.
#[derive(Debug, Default)]
pub(crate) struct OnDisk {
    /// The table from which a restart would answer.
    pub(crate) table: Option<Table>,
    /// The last attempt to replace it failed.
    pub(crate) has_failed: bool,
}

#[derive(Debug, Clone)]
pub(crate) struct SavedTable {
    directory: PathBuf,
}

impl SavedTable {
    /// Creates the directory. An unwritable one is an error now, unless it holds a table to answer from.
    pub(crate) fn open(directory: &Path) -> io::Result<Self> {
        let saved = Self { directory: directory.to_owned() };
        if !saved.path().exists() {
            fs::create_dir_all(directory)?;
            let temporary = temporary_path(&saved.path());
            File::create(&temporary)?;
            fs::remove_file(&temporary)?;
        }
        Ok(saved)
    }

    pub(crate) fn path(&self) -> PathBuf {
        self.directory.join("table.bin")
    }

    /// `None` if no table has been saved.
    pub(crate) fn load(&self) -> anyhow::Result<Option<DnsTable>> {
        let bytes = match fs::read(self.path()) {
            Ok(bytes) => bytes,
            Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(None),
            Err(error) => return Err(error.into()),
        };
        let (checksum, body) = bytes.split_at_checked(SHA256_OUTPUT_LEN).context("the file is truncated")?;
        ensure!(digest(&SHA256, body).as_ref() == checksum, "the file does not match its checksum");
        Ok(Some(DnsTable::decode(body)?))
    }

    /// Replaces the file atomically. If that fails, the old file stays for a restart to answer from, unless it would
    /// bring back an edge that has been removed or forbidden since.
    pub(crate) fn save(&self, table: &DnsTable) -> io::Result<()> {
        let result = self.replace(&table.encode_to_vec());
        let path = self.path();
        if result.is_err()
            && !self.is_within(table).unwrap_or(false)
            && let Err(error) = fs::remove_file(&path)
        {
            tracing::error!(
                %error,
                ?path,
                "the saved table may hold a forbidden edge and cannot be removed; delete it before the next start"
            );
        }
        result
    }

    /// Whether `newer` permits everything that the saved table does.
    fn is_within(&self, newer: &DnsTable) -> anyhow::Result<bool> {
        let Some(saved) = self.load()? else { return Ok(true) };
        Ok(!Table::try_from(&saved)?.permits_more_than(&Table::try_from(newer)?))
    }

    fn replace(&self, body: &[u8]) -> io::Result<()> {
        replace_file(&self.path(), [digest(&SHA256, body).as_ref(), body].concat(), Mode::DEFAULT)
    }

    /// Saves the latest of `tables` until their sender is dropped. It is a task of its own, so that a slow disk delays
    /// no change of the answers.
    pub(crate) async fn follow(
        self,
        mut tables: watch::Receiver<Option<DnsTable>>,
        on_disk: watch::Sender<OnDisk>,
        metrics: Arc<Metrics>,
    ) {
        let mut must_retry = false;
        loop {
            tokio::select! {
                changed = tables.changed() => if changed.is_err() { return },
                () = tokio::time::sleep(RETRY_PAUSE), if must_retry => {}
            }
            let Some(table) = tables.borrow_and_update().clone() else { continue };
            let validated = Table::try_from(&table).ok();
            let saved = self.clone();
            let result = tokio::task::spawn_blocking(move || saved.save(&table)).await;
            let result = result.map_err(io::Error::from).flatten();
            must_retry = result.is_err();
            let is_removed = matches!(self.path().try_exists(), Ok(false));
            on_disk.send_modify(|on_disk| {
                on_disk.has_failed = must_retry;
                if !must_retry {
                    on_disk.table = validated;
                } else if is_removed {
                    on_disk.table = None;
                }
            });
            if let Err(error) = result {
                metrics.save_failures.inc();
                let path = self.path();
                tracing::error!(%error, ?path, "cannot save the table, so a restart would have an older one or none");
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn table() -> DnsTable {
        DnsTable { format: 1, server: "a".to_owned(), term: 2, generation: 3, ..DnsTable::default() }
    }

    #[test]
    fn file_format_is_stable() {
        let directory = tempfile::tempdir().unwrap();
        let saved = SavedTable::open(directory.path()).unwrap();
        assert_eq!(saved.load().unwrap(), None);
        saved.save(&table()).unwrap();
        let hex: Vec<String> = fs::read(saved.path()).unwrap().iter().map(|byte| format!("{byte:02x}")).collect();
        assert_eq!(hex.concat(), "5442868483498a06bdce8ed97196c7053af64a56263bc949dc09da30a962ffbc080112016118022003");
        assert_eq!(saved.load().unwrap(), Some(table()));
    }

    #[test]
    fn every_truncation_and_changed_byte_is_detected() {
        let directory = tempfile::tempdir().unwrap();
        let saved = SavedTable::open(directory.path()).unwrap();
        saved.save(&table()).unwrap();
        let whole = fs::read(saved.path()).unwrap();
        for position in 0..whole.len() {
            fs::write(saved.path(), &whole[..position]).unwrap();
            assert!(saved.load().is_err(), "cut at {position}");
            let mut changed = whole.clone();
            changed[position] ^= 1;
            fs::write(saved.path(), changed).unwrap();
            assert!(saved.load().is_err(), "changed at {position}");
        }
    }
}
