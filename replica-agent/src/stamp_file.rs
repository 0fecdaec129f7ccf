//! Persists the newest stamp that the agent has seen.

use std::fs;
use std::io;
use std::path::{Path, PathBuf};
use tidegate_domain::{Epoch, EpochStamp, Incarnation};
use tidegate_process::file::{Mode, replace_file};

/// A file with two numbers, incarnation and epoch.
#[derive(Debug, Clone)]
pub(crate) struct StampFile {
    file: PathBuf,
}

impl StampFile {
    /// Stores the file in `folder`, which must exist.
    #[must_use]
    pub(crate) fn new(folder: &Path) -> Self {
        Self { file: folder.join("seen") }
    }

    /// Reads the stamp, or zeros if none was ever written. An unreadable or malformed file is an error: refusing to
    /// start is safer than forgetting a stamp.
    pub(crate) fn read(&self) -> io::Result<EpochStamp> {
        let text = match fs::read_to_string(&self.file) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(EpochStamp::default()),
            text => text?,
        };
        let mut numbers = text.split_whitespace().map(str::parse::<u64>);
        match (numbers.next(), numbers.next(), numbers.next()) {
            (Some(Ok(incarnation)), Some(Ok(epoch)), None) => {
                Ok(EpochStamp { incarnation: Incarnation(incarnation), epoch: Epoch(epoch) })
            }
            _ => Err(io::Error::other(format!("{} does not contain two numbers", self.file.display()))),
        }
    }

    /// Writes the stamp durably. On failure the previous stamp remains.
    pub(crate) fn persist(&self, stamp: EpochStamp) -> io::Result<()> {
        replace_file(&self.file, format!("{} {}\n", stamp.incarnation.0, stamp.epoch), Mode::DEFAULT)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn stamp_round_trips_and_malformed_files_are_rejected() {
        let folder = tempfile::tempdir().unwrap();
        let stamp_file = StampFile::new(folder.path());
        assert_eq!(stamp_file.read().unwrap(), EpochStamp::default());
        let stamp = EpochStamp { incarnation: Incarnation(17), epoch: Epoch(4) };
        stamp_file.persist(stamp).unwrap();
        assert_eq!(stamp_file.read().unwrap(), stamp);
        assert_eq!(fs::read_to_string(folder.path().join("seen")).unwrap(), "17 4\n", "other versions read it");
        for wrong in ["", "17", "17 4 1", "17 x"] {
            fs::write(folder.path().join("seen"), wrong).unwrap();
            assert!(stamp_file.read().is_err(), "{wrong}");
        }
    }
}
