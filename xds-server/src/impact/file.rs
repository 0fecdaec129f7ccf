//! The file in which a server keeps its charts: one JSON record on each line.
//!
//! New records are appended. Once the file has doubled, it is replaced by one with only the records that are still in
//! memory. A line that a crash or a later version has made unreadable is skipped. Nothing else depends on the file, so
//! it is in neither the store nor its backups.

use serde::{Deserialize, Serialize};
use std::fs::{self, File};
use std::io::{self, BufRead, BufReader, BufWriter, Read, Write};
use std::path::{Path, PathBuf};
use tidegate_api::{ImpactPoint, ServiceSample};
use tidegate_incidents::impact::SavedOutages;
use tidegate_process::file::{Mode, replace_file_with};

/// A file is not replaced while it is smaller than this.
const REWRITE_BYTES_MIN: u64 = 1 << 20;
/// Bytes that are read at the start. The rest of a larger file is ignored.
const READ_BYTES_MAX: u64 = 256 << 20;

#[derive(Debug, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub(super) enum Record {
    /// The service is empty for the whole fleet.
    Requests {
        service: String,
        point: ImpactPoint,
    },
    Shares {
        service: String,
        sample: ServiceSample,
    },
    /// Replaces the previous record of its kind.
    Outages(SavedOutages),
}

#[derive(Debug)]
pub(super) struct ChartFile {
    pub(super) path: PathBuf,
    bytes: u64,
    /// The size at which the file is replaced. It is 0 while the file may end in half a line.
    rewrite_at: u64,
}

impl ChartFile {
    pub(super) fn new(dir: &Path, server: &str) -> Self {
        Self { path: dir.join(format!("{server}.jsonl")), bytes: 0, rewrite_at: 0 }
    }

    /// Calls `visit` for each readable record. A missing file has none.
    pub(super) fn read(&self, mut visit: impl FnMut(Record)) -> io::Result<()> {
        let file = match File::open(&self.path) {
            Ok(file) => file,
            Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(()),
            Err(error) => return Err(error),
        };
        for line in BufReader::new(file.take(READ_BYTES_MAX)).split(b'\n') {
            if let Ok(record) = serde_json::from_slice::<Record>(&line?) {
                visit(record);
            }
        }
        Ok(())
    }

    pub(super) fn needs_rewrite(&self) -> bool {
        self.bytes >= self.rewrite_at
    }

    pub(super) fn append(&mut self, records: Vec<Record>) -> io::Result<()> {
        if records.is_empty() {
            return Ok(());
        }
        let rewrite_at = std::mem::take(&mut self.rewrite_at);
        let file = File::options().append(true).open(&self.path)?;
        self.bytes = write_records(&file, records)?;
        self.rewrite_at = rewrite_at;
        Ok(())
    }

    /// Replaces the file atomically. Creates its directory.
    pub(super) fn rewrite(&mut self, records: impl IntoIterator<Item = Record>) -> io::Result<()> {
        if let Some(dir) = self.path.parent().filter(|dir| !dir.exists()) {
            fs::create_dir_all(dir)?;
        }
        self.bytes = replace_file_with(&self.path, Mode::DEFAULT, |file| write_records(file, records))?;
        self.rewrite_at = (2 * self.bytes).max(REWRITE_BYTES_MIN);
        Ok(())
    }
}

/// Returns the file's size afterwards.
fn write_records(file: &File, records: impl IntoIterator<Item = Record>) -> io::Result<u64> {
    let mut writer = BufWriter::new(file);
    for record in records {
        serde_json::to_writer(&mut writer, &record)?;
        writer.write_all(b"\n")?;
    }
    writer.flush()?;
    Ok(file.metadata()?.len())
}
