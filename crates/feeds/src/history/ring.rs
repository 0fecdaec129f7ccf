//! Size-bounded history on disk: `readings/HOUR.v1` and `costs/HOUR.v1`, with lines of `CRC-32 ROW`.
//!
//! Files are only appended to or deleted whole, and each line has its own checksum. Readers therefore need no lock, and
//! a torn write loses only one line. Duplicate lines from a retried write are read once.
//!
//! The default of 4 GiB holds 31 days at 600 readings a minute and 32,000 cost records an hour.

use super::Entry;
use crate::error::{FeedError, FeedErrorKind};
use crate::focus::CostRecord;
use crate::trace;
use std::collections::{BTreeMap, HashSet};
use std::fs::{self, File};
use std::io::{self, ErrorKind, Write};
use std::os::unix::fs::FileExt;
use std::path::{Path, PathBuf};
use tidegate_domain::{FeedReading, Wall};

const READINGS: &str = "readings";
const COSTS: &str = "costs";
/// Indexes in [`Ring::halves`].
const READINGS_HALF: usize = 0;
const COSTS_HALF: usize = 1;

fn hour(at: Wall) -> i64 {
    at.0.div_euclid(3_600_000)
}

fn file_of(directory: &Path, hour: i64) -> PathBuf {
    directory.join(format!("{hour}.v1"))
}

fn line(row: &str) -> String {
    format!("{:08x} {row}\n", crc32fast::hash(row.as_bytes()))
}

/// The line's row, if its checksum is right.
fn checked(line: &[u8]) -> Option<&str> {
    let text = std::str::from_utf8(line).ok()?;
    let (digits, row) = text.split_once(' ')?;
    let checksum = u32::from_str_radix(digits, 16).ok()?;
    (checksum == crc32fast::hash(row.as_bytes())).then_some(row)
}

fn failed(path: &Path) -> impl Fn(io::Error) -> FeedError {
    move |error| {
        let fix = match error.kind() {
            ErrorKind::StorageFull | ErrorKind::QuotaExceeded => "free space on that disk, or lower `maxSize`",
            _ => "check the history directory's path and ownership",
        };
        FeedErrorKind::Disk.error(format!("{}: {error}", path.display()), fix)
    }
}

/// Bytes by hour.
fn sizes(directory: &Path) -> Result<BTreeMap<i64, u64>, FeedError> {
    let mut sizes = BTreeMap::new();
    for entry in fs::read_dir(directory).map_err(failed(directory))? {
        let entry = entry.map_err(failed(directory))?;
        if let Some(hour) = entry.file_name().to_str().and_then(|name| name.strip_suffix(".v1")?.parse().ok()) {
            sizes.insert(hour, entry.metadata().map_or(0, |metadata| metadata.len()));
        }
    }
    Ok(sizes)
}

/// A ring that is opened on first use. Opening is retried until it succeeds.
#[derive(Debug)]
pub(super) struct LazyRing {
    directory: PathBuf,
    bytes: u64,
    ring: Option<Ring>,
}

impl LazyRing {
    pub(super) fn new(directory: &Path, bytes: u64) -> Self {
        Self { directory: directory.into(), bytes, ring: None }
    }

    pub(super) fn open(&mut self) -> Result<&mut Ring, FeedError> {
        let ring = self.ring.take().map_or_else(|| Ring::open(&self.directory, self.bytes), Ok)?;
        Ok(self.ring.insert(ring))
    }

    pub(super) fn reader(&mut self) -> Result<RingReader, FeedError> {
        self.open()?;
        Ok(RingReader::new(&self.directory))
    }
}

/// The ring's writer. Readings and costs each get half of the space, so neither evicts the other.
#[derive(Debug)]
pub(super) struct Ring {
    halves: [RingHalf; 2],
    _lock: File,
}

#[derive(Debug)]
struct RingHalf {
    directory: PathBuf,
    max_bytes: u64,
    sizes: BTreeMap<i64, u64>,
}

impl Ring {
    fn open(directory: &Path, bytes: u64) -> Result<Self, FeedError> {
        fs::create_dir_all(directory).map_err(failed(directory))?;
        let lock = File::create(directory.join("lock")).map_err(failed(directory))?;
        lock.try_lock().map_err(|error| match error {
            fs::TryLockError::Error(error) => failed(directory)(error),
            fs::TryLockError::WouldBlock => FeedErrorKind::Disk
                .error(format!("{} has a writer already", directory.display()), "give each server its own directory"),
        })?;
        let half = |name| {
            let directory = directory.join(name);
            fs::create_dir_all(&directory).map_err(failed(&directory))?;
            Ok::<_, FeedError>(RingHalf { sizes: sizes(&directory)?, directory, max_bytes: bytes / 2 })
        };
        Ok(Self { halves: [half(READINGS)?, half(COSTS)?], _lock: lock })
    }

    pub(super) fn append(&mut self, entries: &[Entry]) -> Result<(), FeedError> {
        let mut texts = BTreeMap::<(usize, i64), String>::new();
        for entry in entries {
            let (half, at, row) = match entry {
                Entry::Reading(reading) => (READINGS_HALF, reading.available_at, trace::row(reading)),
                Entry::Cost(record) => (COSTS_HALF, record.end, record.row()),
            };
            texts.entry((half, hour(at))).or_default().push_str(&line(&row));
        }
        // Attempt every write, so that one full half does not block the other.
        let results: Vec<_> = texts.iter().map(|((half, hour), text)| self.halves[*half].append(*hour, text)).collect();
        results.into_iter().collect()
    }
}

impl RingHalf {
    fn append(&mut self, hour: i64, text: &str) -> Result<(), FeedError> {
        let path = file_of(&self.directory, hour);
        // One extra byte for the newline that may be needed after a torn line.
        let needed = text.len() as u64 + 1;
        if self.sizes.get(&hour).unwrap_or(&0) + needed > self.max_bytes {
            return Err(FeedErrorKind::Refused
                .error(format!("{} alone would fill the ring", path.display()), "raise `maxSize`"));
        }
        while self.sizes.values().sum::<u64>() + needed > self.max_bytes
            && let Some(oldest) = self.sizes.keys().copied().find(|other| *other != hour)
        {
            match fs::remove_file(file_of(&self.directory, oldest)) {
                Err(error) if error.kind() != ErrorKind::NotFound => return Err(failed(&self.directory)(error)),
                _ => self.sizes.remove(&oldest),
            };
        }
        let written = self.write(&path, text);
        self.sizes.insert(hour, fs::metadata(&path).map_or(0, |metadata| metadata.len()));
        written.map_err(failed(&path))
    }

    fn write(&self, path: &Path, text: &str) -> io::Result<()> {
        let mut file = File::options().read(true).append(true).create(true).open(path)?;
        let mut last = *b"\n";
        match file.metadata()?.len() {
            // The file is new, so make its directory entry durable.
            0 => File::open(&self.directory)?.sync_all()?,
            length => file.read_exact_at(&mut last, length - 1)?,
        }
        // An earlier write was torn. End its line, or it would also damage the first new one.
        if last != *b"\n" {
            file.write_all(b"\n")?;
        }
        file.write_all(text.as_bytes())?;
        file.sync_data()
    }
}

/// Reads a ring, even while a server writes to it. Blocking and read-only.
#[derive(Debug, Clone)]
pub struct RingReader(PathBuf);

impl RingReader {
    #[must_use]
    pub fn new(directory: &Path) -> Self {
        Self(directory.into())
    }

    /// Like [`History::readings`](crate::History::readings). Damaged lines are skipped, with a warning in the log.
    pub fn readings(&self, from: Wall, to: Wall) -> Result<Vec<FeedReading>, FeedError> {
        let mut all = self.rows(READINGS, from, to, trace::from_row)?;
        all.retain(|reading| (from..to).contains(&reading.available_at));
        all.sort_by_key(|reading| reading.available_at);
        Ok(all)
    }

    /// Like [`History::costs`](crate::History::costs).
    pub fn costs(&self, from: Wall, to: Wall) -> Result<Vec<CostRecord>, FeedError> {
        let mut all = self.rows(COSTS, from, to, CostRecord::from_row)?;
        all.retain(|record| from < record.end && record.end <= to);
        all.sort();
        Ok(all)
    }

    fn rows<T>(&self, half: &str, from: Wall, to: Wall, read: fn(&str) -> Option<T>) -> Result<Vec<T>, FeedError> {
        let directory = self.0.join(half);
        let mut all = Vec::new();
        for at in sizes(&directory)?.into_keys().filter(|at| (hour(from)..=hour(to)).contains(at)) {
            let path = file_of(&directory, at);
            let bytes = match fs::read(&path) {
                // The file was evicted since the directory was listed.
                Err(error) if error.kind() == ErrorKind::NotFound => continue,
                other => other.map_err(failed(&path))?,
            };
            let mut seen = HashSet::new();
            let mut damaged = 0;
            let lines = bytes.split_inclusive(|byte| *byte == b'\n').filter_map(|line| line.strip_suffix(b"\n"));
            for line in lines.filter(|line| seen.insert(*line)) {
                match checked(line).and_then(read) {
                    Some(record) => all.push(record),
                    None => damaged += 1,
                }
            }
            if damaged > 0 {
                tracing::warn!(file = %path.display(), damaged, "skipped damaged lines of history");
            }
        }
        Ok(all)
    }
}
