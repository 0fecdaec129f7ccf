//! The storage under the embedded database: files in a directory, or a test's simulated disk.
//!
//! The *reserve* is a file that only occupies disk space. When the disk is full, the store shrinks it to make room for
//! recording a safety move.

use crate::error::{StoreError, UnavailableReason, WriteEffect};
use redb::backends::FileBackend;
use redb::{BackendError, StorageBackend};
use std::fmt;
use std::fs::{File, OpenOptions, TryLockError};
use std::io::{self, Read, Seek, Write};
use std::ops::Bound;
use std::path::{Path, PathBuf};

/// Storage for one database and its reserve. Owned by the store's thread.
pub trait Medium: fmt::Debug + Send {
    /// The database's name in errors.
    fn name(&self) -> String;
    /// Whether a database exists. Fails with [`StoreError::Corrupt`] if there was one and it is gone.
    fn exists(&self) -> Result<bool, StoreError>;
    /// Creates a scratch database, which [`Medium::open`] does not see until [`Medium::publish`].
    fn scratch(&mut self) -> io::Result<Backend>;
    /// Atomically moves the finished scratch database into place.
    fn publish(&mut self) -> io::Result<()>;
    fn open(&mut self) -> io::Result<Backend>;
    /// Size of the database in bytes.
    fn size(&self) -> io::Result<u64>;
    /// Grows or shrinks the reserve to `bytes`, allocated on disk. If the disk is too full to grow it, it keeps the
    /// space that it has.
    fn fill_reserve(&mut self, bytes: u64) -> io::Result<()>;
    /// Shrinks the reserve to `to` bytes, freeing the rest.
    fn cut_reserve(&mut self, to: u64) -> io::Result<()>;
    /// Bytes that the reserve holds.
    fn reserve_len(&self) -> u64;
    /// Records the latest revision outside the database, so that a restored old copy can be recognised. Best effort: it
    /// may lag by some writes, and failures are ignored.
    fn record_revision(&mut self, revision: u64);
    /// Returns the last recorded revision, or 0 if there is none. An unreadable record is [`StoreError::Corrupt`],
    /// because an old copy could then go unnoticed.
    fn recorded_revision(&self) -> Result<u64, StoreError>;
}

/// A redb backend of any kind.
#[derive(Debug)]
pub struct Backend(pub Box<dyn StorageBackend>);
impl StorageBackend for Backend {
    fn len(&self) -> Result<u64, BackendError> {
        self.0.len()
    }
    fn read(&self, offset: u64, out: &mut [u8]) -> Result<(), BackendError> {
        self.0.read(offset, out)
    }
    fn set_len(&self, len: u64) -> Result<(), BackendError> {
        self.0.set_len(len)
    }
    fn sync_data(&self) -> Result<(), BackendError> {
        self.0.sync_data()
    }
    fn write(&self, offset: u64, data: &[u8]) -> Result<(), BackendError> {
        self.0.write(offset, data)
    }
    fn close(&self) -> Result<(), BackendError> {
        self.0.close()
    }
    fn try_lock_range(&self, start: Bound<u64>, end: Bound<u64>) -> Result<bool, BackendError> {
        self.0.try_lock_range(start, end)
    }
    fn try_lock_shared_range(&self, start: Bound<u64>, end: Bound<u64>) -> Result<bool, BackendError> {
        self.0.try_lock_shared_range(start, end)
    }
    fn lock_range(&self, start: Bound<u64>, end: Bound<u64>) -> Result<(), BackendError> {
        self.0.lock_range(start, end)
    }
    fn lock_shared_range(&self, start: Bound<u64>, end: Bound<u64>) -> Result<(), BackendError> {
        self.0.lock_shared_range(start, end)
    }
    fn unlock_range(&self, start: Bound<u64>, end: Bound<u64>) -> Result<(), BackendError> {
        self.0.unlock_range(start, end)
    }
    fn query_lock_range(&self, start: Bound<u64>, end: Bound<u64>) -> Result<bool, BackendError> {
        self.0.query_lock_range(start, end)
    }
}

/// `store.redb`, `reserve` and `lock` in one directory. The latest revision is in the sibling file `DIRECTORY.newest`,
/// which restoring a copy of the directory does not overwrite.
#[derive(Debug)]
pub(crate) struct Files {
    dir: PathBuf,
    /// Held, and so locked, as long as the store is open.
    _lock: File,
}

impl Files {
    /// Locks `dir`, creating it if needed.
    pub(crate) fn lock(dir: &Path) -> Result<Self, StoreError> {
        let path = dir.join("lock");
        let disk_error = |e: io::Error| {
            StoreError::unavailable(UnavailableReason::Disk, format!("{}: {e}", path.display()), WriteEffect::No)
        };
        std::fs::create_dir_all(dir).map_err(disk_error)?;
        let mut options = OpenOptions::new();
        let mut lock = options.read(true).write(true).create(true).truncate(false).open(&path).map_err(disk_error)?;
        match lock.try_lock() {
            Ok(()) => {}
            Err(TryLockError::Error(e)) => return Err(disk_error(e)),
            Err(TryLockError::WouldBlock) => {
                let mut by = String::new();
                let read = lock.read_to_string(&mut by);
                let by = if read.is_ok() && !by.trim().is_empty() { by.trim() } else { "another process" };
                return Err(StoreError::Locked { file: path.display().to_string(), by: by.to_owned() });
            }
        }
        // The pid is only for the `Locked` message. The lock holds even if this write fails on a full disk.
        let _ = lock.set_len(0).and_then(|()| lock.rewind());
        let _ = writeln!(lock, "process {}", std::process::id());
        Ok(Self { dir: dir.to_owned(), _lock: lock })
    }
    fn database(&self) -> PathBuf {
        self.dir.join("store.redb")
    }
    fn new_database(&self) -> PathBuf {
        self.dir.join("store.redb.new")
    }
    fn reserve(&self) -> PathBuf {
        self.dir.join("reserve")
    }
    fn newest(&self) -> PathBuf {
        let mut name = self.dir.file_name().unwrap_or_default().to_owned();
        name.push(".newest");
        self.dir.with_file_name(name)
    }
    fn backend(file: File) -> io::Result<Backend> {
        Ok(Backend(Box::new(FileBackend::new(file))))
    }
}

impl Medium for Files {
    fn name(&self) -> String {
        self.database().display().to_string()
    }
    fn exists(&self) -> Result<bool, StoreError> {
        // The reserve is created after the database and never removed, so a reserve alone means that the database was
        // lost.
        if self.database().exists() {
            return Ok(true);
        }
        if self.reserve().exists() {
            return Err(StoreError::Corrupt {
                file: self.name(),
                what: "the file is missing, but its reserve file exists".to_owned(),
                hint: "restore the file from a copy, or remove the `reserve` file to start with an empty store",
            });
        }
        Ok(false)
    }
    fn scratch(&mut self) -> io::Result<Backend> {
        let mut options = OpenOptions::new();
        Self::backend(options.read(true).write(true).create(true).truncate(true).open(self.new_database())?)
    }
    fn publish(&mut self) -> io::Result<()> {
        std::fs::rename(self.new_database(), self.database())?;
        File::open(&self.dir)?.sync_all()
    }
    fn open(&mut self) -> io::Result<Backend> {
        Self::backend(OpenOptions::new().read(true).write(true).open(self.database())?)
    }
    fn size(&self) -> io::Result<u64> {
        Ok(std::fs::metadata(self.database())?.len())
    }
    fn fill_reserve(&mut self, bytes: u64) -> io::Result<()> {
        let mut left = match self.reserve_len() {
            length if length < bytes => bytes - length,
            length if length == bytes => return Ok(()),
            _ => return self.cut_reserve(bytes),
        };
        // Append instead of recreating, because on a full disk another process would take any freed space immediately.
        let mut file = OpenOptions::new().append(true).create(true).open(self.reserve())?;
        let block = [0_u8; 64 * 1024];
        while left > 0 {
            let part = left.min(block.len() as u64);
            file.write_all(&block[..part as usize])?;
            left -= part;
        }
        file.sync_all()
    }
    fn cut_reserve(&mut self, to: u64) -> io::Result<()> {
        // Truncate but never remove the file, which marks that a database was created here.
        let file = OpenOptions::new().write(true).create(true).truncate(false).open(self.reserve())?;
        file.set_len(to)?;
        file.sync_all()
    }
    fn reserve_len(&self) -> u64 {
        std::fs::metadata(self.reserve()).map_or(0, |m| m.len())
    }
    fn record_revision(&mut self, revision: u64) {
        // A failure is not fatal, but the server may then not recognise an old copy that is put back. Edges still
        // would, because that copy's plans have lower generations than the ones that they hold.
        let _ = replace(&self.newest(), format!("{revision}\n").as_bytes());
    }
    fn recorded_revision(&self) -> Result<u64, StoreError> {
        let path = self.newest();
        let unreadable = |what: String| StoreError::Corrupt {
            file: path.display().to_string(),
            what,
            hint: "this file detects an old copy of the store. If the store was not replaced by a copy, remove \
                   this file and start again; otherwise restore the copy into a new store with \
                   `xds-server --restore`",
        };
        match std::fs::read_to_string(&path) {
            Ok(text) => text.trim().parse().map_err(|_| unreadable("it contains no revision number".to_owned())),
            Err(e) if e.kind() == io::ErrorKind::NotFound => Ok(0),
            Err(e) => Err(unreadable(e.to_string())),
        }
    }
}

/// Replaces a file atomically, even across a crash. The directory is not synced, because requests wait for this thread
/// and an earlier revision in the file does no harm.
fn replace(path: &Path, bytes: &[u8]) -> io::Result<()> {
    let mut draft = path.as_os_str().to_owned();
    draft.push(".new");
    let mut file = File::create(&draft)?;
    file.write_all(bytes)?;
    file.sync_all()?;
    std::fs::rename(&draft, path)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn recorded_revision_is_replaced_atomically() {
        let dir = tempfile::tempdir().unwrap();
        let mut files = Files::lock(&dir.path().join("store")).unwrap();
        assert_eq!(files.recorded_revision(), Ok(0));
        files.record_revision(7);
        assert_eq!(files.recorded_revision(), Ok(7));
        // If the next revision cannot be written, the previous one remains.
        let draft = dir.path().join("store.newest.new");
        std::fs::create_dir(&draft).unwrap();
        files.record_revision(8);
        assert_eq!(files.recorded_revision(), Ok(7));
        std::fs::remove_dir(&draft).unwrap();
        files.record_revision(9);
        assert_eq!(files.recorded_revision(), Ok(9));
        // An empty file, as a power cut during an in-place write would leave it.
        std::fs::write(dir.path().join("store.newest"), "").unwrap();
        let message = files.recorded_revision().unwrap_err().to_string();
        assert!(
            message.contains("store.newest is damaged (it contains no revision number)")
                && message.contains("remove this"),
            "{message}"
        );
    }

    #[test]
    fn reserve_shrinks_and_refills_without_freeing_the_rest() {
        let dir = tempfile::tempdir().unwrap();
        let mut files = Files::lock(dir.path()).unwrap();
        files.fill_reserve(300_000).unwrap();
        files.cut_reserve(100_000).unwrap();
        // Mark the contents to verify that the same space is retained.
        std::fs::write(files.reserve(), vec![7; 100_000]).unwrap();
        files.fill_reserve(200_000).unwrap();
        let bytes = std::fs::read(files.reserve()).unwrap();
        assert_eq!((bytes.len(), bytes.iter().filter(|b| **b == 7).count()), (200_000, 100_000));
        files.fill_reserve(50_000).unwrap();
        assert_eq!(files.reserve_len(), 50_000);
        files.cut_reserve(0).unwrap();
        assert!(files.reserve().exists(), "the file marks that a database was created here");
    }
}
