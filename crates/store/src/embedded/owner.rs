//! Owns the database on the store's thread: executes requests and handles disk failures.

use super::Options;
use super::medium::Medium;
use super::snapshot::EmbeddedSnapshot;
use super::tables::{self, HistoryLimits, TableError};
use crate::Clock;
use crate::api::{Compare, HealthMode, StoreHealth, Txn, TxnOutcome, Urgency};
use crate::error::{StoreError, UnavailableReason, WriteEffect};
use crate::record::{Batch, BlobHash, Row};
use crate::watch::{Watch, WatchHub};
use redb::{Database, Durability, ReadTransaction, ReadableDatabase, WriteTransaction};
use std::panic::AssertUnwindSafe;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex, PoisonError};
use tidegate_domain::{Millis, Mono};

/// Retry interval for a full or failing disk.
const DISK_RETRY: Millis = Millis(5_000);
/// Bytes of reserve released when a safety write finds no space, doubling on each retry of the write. Whatever filled
/// the disk takes freed space immediately, so the reserve is released in small steps.
const RESERVE_STEP: u64 = 256 * 1024;
/// Minimum interval between recordings of the latest revision. Each one syncs, and a restored copy would be older than
/// this anyway.
const RECORD_INTERVAL: Millis = Millis(1_000);
/// Free space needed beyond a full reserve to leave full mode. An intact reserve alone proves nothing.
const RECOVERY_HEADROOM: u64 = 1024 * 1024;
const CORRUPT_HINT: &str = "stop the server, move the file aside, and restore a backup";

pub(crate) fn damaged(file: &str, what: String) -> StoreError {
    StoreError::Corrupt { file: file.to_owned(), what, hint: CORRUPT_HINT }
}

pub(crate) struct DatabaseOwner {
    medium: Box<dyn Medium>,
    db: Option<Database>,
    mode: HealthMode,
    clock: Clock,
    options: Options,
    hub: WatchHub,
    disk_retry_at: Mono,
    last_error: Option<String>,
    health: Arc<Mutex<StoreHealth>>,
    /// Number of times the file was reopened.
    opened: Arc<AtomicU64>,
    written_bytes: u64,
    latest_revision: u64,
    /// The revision last passed to [`Medium::record_revision`].
    recorded_revision: u64,
    /// Earliest time of the next recording.
    record_at: Mono,
}

/// How thoroughly to check a database on opening.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Check {
    AllPages,
    /// Only redb's own repair and checks on opening.
    RepairOnly,
}

/// A write that has reached its commit, whether or not the commit succeeded.
struct PendingWrite<T> {
    /// The number that [`tables::next_serial`] gave its transaction.
    serial: u64,
    value: T,
    /// The changes to publish to watches.
    batch: Option<Batch>,
}

impl DatabaseOwner {
    pub(crate) fn open(
        medium: Box<dyn Medium>,
        options: Options,
        clock: Clock,
        health: Arc<Mutex<StoreHealth>>,
    ) -> Result<Self, StoreError> {
        let disk_retry_at = clock();
        let mut owner = Self {
            medium,
            db: None,
            mode: HealthMode::Good,
            clock,
            options,
            hub: WatchHub::default(),
            disk_retry_at,
            last_error: None,
            health,
            opened: Arc::default(),
            written_bytes: 0,
            latest_revision: 0,
            recorded_revision: 0,
            record_at: disk_retry_at,
        };
        if !owner.medium.exists()? {
            owner.create()?;
            owner.medium.record_revision(0);
        }
        owner.load_with_reserve(Check::AllPages)?;
        owner.check_not_rolled_back()?;
        if owner.mode == HealthMode::Good {
            owner.refill();
        }
        owner.update_health();
        Ok(owner)
    }

    /// Rejects a restored old copy, which would serve edges older state than they already have.
    fn check_not_rolled_back(&mut self) -> Result<(), StoreError> {
        let found = self.revision()?;
        let known = self.medium.recorded_revision()?;
        self.latest_revision = found;
        self.recorded_revision = known;
        if found < known {
            return Err(StoreError::Older { file: self.medium.name(), found, known });
        }
        Ok(())
    }
    /// Records the latest revision on the medium.
    pub(crate) fn record_revision(&mut self) {
        if self.latest_revision > self.recorded_revision {
            self.medium.record_revision(self.latest_revision);
            self.recorded_revision = self.latest_revision;
        }
    }
    pub(crate) fn snapshot(&mut self) -> Result<EmbeddedSnapshot, StoreError> {
        let Some(db) = &self.db else { return Err(self.down()) };
        let begun = db.begin_read().map_err(TableError::from).and_then(|txn| {
            let revision = tables::meta(&txn, "revision")?.unwrap_or(0);
            Ok((txn, revision))
        });
        let (txn, revision) = begun.map_err(|e| self.store_error(e, WriteEffect::No))?;
        let opened = Arc::clone(&self.opened);
        let opened_at_start = opened.load(Ordering::SeqCst);
        Ok(EmbeddedSnapshot { txn, revision, file: self.medium.name(), opened, opened_at_start })
    }

    fn limits(&self) -> HistoryLimits {
        HistoryLimits { revisions: self.options.history_revisions, bytes: self.options.history_bytes }
    }

    fn create(&mut self) -> Result<(), StoreError> {
        let step = |owner: &mut Self| -> Result<(), TableError> {
            let backend = owner.medium.scratch().map_err(io_error)?;
            let db = owner.options.builder().create_with_backend(backend)?;
            let txn = db.begin_write()?;
            tables::create(&txn)?;
            txn.commit()?;
            drop(db);
            owner.medium.publish().map_err(io_error)
        };
        step(self).map_err(|e| self.store_error(e, WriteEffect::No))
    }

    /// Opens and checks the database.
    fn load(&mut self, check: Check) -> Result<(), StoreError> {
        let name = self.medium.name();
        let corrupt = |what: String| damaged(&name, what);
        let len = self.medium.size().map_err(|e| self.store_error(io_error(e), WriteEffect::No))?;
        // redb would initialise an empty file as a new database.
        if len == 0 {
            return Err(corrupt("the file is empty".to_owned()));
        }
        let backend = self.medium.open().map_err(|e| self.store_error(io_error(e), WriteEffect::No))?;
        let builder = self.options.builder();
        // redb panics on an inconsistent file.
        let opened = std::panic::catch_unwind(AssertUnwindSafe(|| {
            let mut db = builder.create_with_backend(backend)?;
            if check == Check::AllPages {
                db.check_integrity()?;
            }
            Ok::<_, redb::DatabaseError>(db)
        }));
        let db = match opened {
            Err(_) => return Err(corrupt("the file is internally inconsistent".to_owned())),
            Ok(Err(e)) => return Err(self.store_error(e.into(), WriteEffect::No)),
            Ok(Ok(db)) => db,
        };
        let read = |db: &Database| -> Result<_, TableError> {
            let txn = db.begin_read()?;
            tables::meta(&txn, "format")
        };
        let format = match read(&db) {
            Ok(format) => format,
            Err(TableError::Disk(redb::Error::TableDoesNotExist(what))) => {
                return Err(corrupt(format!("it has no table `{what}`")));
            }
            Err(e) => return Err(self.store_error(e, WriteEffect::No)),
        };
        match format {
            Some(tables::FORMAT) => {}
            Some(found) if found > tables::FORMAT => {
                return Err(StoreError::Newer { file: name, found, known: tables::FORMAT });
            }
            other => return Err(corrupt(format!("its format is {other:?}"))),
        }
        self.db = Some(db);
        Ok(())
    }

    /// Opening after a crash or failed commit needs to write, so release reserve if the disk is full.
    fn load_with_reserve(&mut self, check: Check) -> Result<(), StoreError> {
        let mut release_bytes = RESERVE_STEP;
        loop {
            let result = self.load(check);
            if !matches!(result, Err(StoreError::Full { .. })) {
                return result;
            }
            let has_freed_space = self.release(release_bytes);
            if !has_freed_space {
                return result;
            }
            self.disk_full("no space to open");
            release_bytes *= 2;
        }
    }

    fn store_error(&self, failure: TableError, changed: WriteEffect) -> StoreError {
        let corrupt = |what: String| damaged(&self.medium.name(), what);
        match failure {
            TableError::Refused(e) => e,
            TableError::Record(e) => corrupt(e.to_string()),
            TableError::Disk(e) if no_space(&e) => self.full(),
            TableError::Disk(redb::Error::DatabaseAlreadyOpen) => {
                StoreError::Locked { file: self.medium.name(), by: "another process".to_owned() }
            }
            TableError::Disk(redb::Error::Io(e)) if e.kind() == std::io::ErrorKind::InvalidData => {
                corrupt(e.to_string())
            }
            TableError::Disk(redb::Error::Io(e)) if e.kind() == std::io::ErrorKind::UnexpectedEof => {
                corrupt(format!("it ends too early: {e}"))
            }
            TableError::Disk(
                e @ (redb::Error::Corrupted(_) | redb::Error::UpgradeRequired(_) | redb::Error::RepairAborted),
            ) => corrupt(e.to_string()),
            TableError::Disk(e) => StoreError::unavailable(UnavailableReason::Disk, e.to_string(), changed),
        }
    }

    fn full(&self) -> StoreError {
        let works = if self.medium.reserve_len() == 0 {
            "reads still work, but the reserve for recording safety moves is used up; free some disk space"
        } else {
            "reads still work, and safety moves are recorded in the reserve; other writes fail until there is space"
        };
        StoreError::Full { works }
    }

    fn disk_full(&mut self, why: &str) {
        self.last_error = Some(why.to_owned());
        self.mode = HealthMode::Full;
        self.disk_retry_at = (self.clock)() + DISK_RETRY;
    }

    /// Frees up to `release_bytes` bytes of the reserve. Returns whether any were freed.
    fn release(&mut self, release_bytes: u64) -> bool {
        let left = self.medium.reserve_len();
        if left == 0 {
            return false;
        }
        let cut = self.medium.cut_reserve(left.saturating_sub(release_bytes));
        if let Err(e) = &cut {
            self.last_error = Some(format!("the reserve could not be released: {e}"));
        }
        cut.is_ok()
    }

    /// Refills the reserve and, if that succeeds, returns to normal mode.
    fn refill(&mut self) {
        self.disk_retry_at = (self.clock)() + DISK_RETRY;
        let wanted = self.options.reserve_bytes;
        let headroom = if self.mode == HealthMode::Good { 0 } else { RECOVERY_HEADROOM };
        let filled = self.medium.fill_reserve(wanted + headroom);
        let trimmed = if self.medium.reserve_len() > wanted { self.medium.cut_reserve(wanted) } else { Ok(()) };
        match filled.and(trimmed) {
            Ok(()) => self.mode = HealthMode::Good,
            Err(e) => self.disk_full(&e.to_string()),
        }
    }

    /// Closes and reopens the database after a failure, because redb refuses further work otherwise.
    fn reopen(&mut self, why: String) -> Result<(), StoreError> {
        self.last_error = Some(why);
        self.opened.fetch_add(1, Ordering::SeqCst);
        self.db = None;
        // Checking every page is only for process start. Here it would block all callers.
        let opened = self.load_with_reserve(Check::RepairOnly);
        if opened.is_err() {
            self.mode = HealthMode::Down;
            self.disk_retry_at = (self.clock)() + DISK_RETRY;
        }
        opened
    }

    pub(crate) fn read<T>(
        &mut self,
        step: impl FnOnce(&ReadTransaction) -> Result<T, TableError>,
    ) -> Result<T, StoreError> {
        let Some(db) = &self.db else { return Err(self.down()) };
        let result = db.begin_read().map_err(TableError::from).and_then(|txn| step(&txn));
        result.map_err(|e| self.store_error(e, WriteEffect::No))
    }

    fn down(&self) -> StoreError {
        let why = self.last_error.clone().unwrap_or_else(|| "it is not open".to_owned());
        StoreError::unavailable(UnavailableReason::Disk, why, WriteEffect::No)
    }

    /// Performs one durable write. If a safety write finds the disk full, more and more of the reserve is released
    /// until it fits.
    fn write<T>(
        &mut self,
        urgency: Urgency,
        step: impl Fn(&WriteTransaction) -> Result<(T, Option<Batch>), TableError>,
    ) -> Result<T, StoreError> {
        if self.mode == HealthMode::Full && urgency == Urgency::Ordinary {
            return Err(self.full());
        }
        let mut release_bytes = RESERVE_STEP;
        loop {
            let result = self.attempt(&step);
            let may_use_reserve = urgency == Urgency::Safety && matches!(result, Err(StoreError::Full { .. }));
            if !may_use_reserve {
                return result;
            }
            let has_freed_space = self.release(release_bytes);
            if !has_freed_space {
                return result;
            }
            release_bytes *= 2;
        }
    }

    /// Runs `step` in one transaction and commits it. After a disk error, it reopens the database and reads the serial
    /// there to learn whether the commit took effect.
    fn attempt<T>(
        &mut self,
        step: &impl Fn(&WriteTransaction) -> Result<(T, Option<Batch>), TableError>,
    ) -> Result<T, StoreError> {
        let Some(db) = &self.db else { return Err(self.down()) };
        let mut written = None;
        let mut run = || -> Result<(), TableError> {
            let mut txn = db.begin_write()?;
            // A write must be on disk before the caller acts on it.
            let _ = txn.set_durability(Durability::Immediate);
            let serial = tables::next_serial(&txn)?;
            let (value, batch) = step(&txn)?;
            written = Some(PendingWrite { serial, value, batch });
            Ok(txn.commit()?)
        };
        let failure = match run() {
            Ok(()) => None,
            // The transaction was dropped before its commit, so nothing changed and the database is healthy.
            Err(TableError::Refused(e)) => return Err(e),
            Err(TableError::Record(e)) => return Err(self.store_error(TableError::Record(e), WriteEffect::No)),
            Err(TableError::Disk(e)) => Some(e),
        };
        if let Some(error) = failure {
            let why = error.to_string();
            let full = no_space(&error);
            if full {
                self.disk_full(&why);
            }
            if let Err(e) = self.reopen(why) {
                let changed = if written.is_some() { WriteEffect::Perhaps } else { WriteEffect::No };
                return Err(StoreError::unavailable(UnavailableReason::Disk, e.to_string(), changed));
            }
            let serial = self.read(|txn| tables::meta(txn, "serial"))?;
            let took_effect = written.as_ref().is_some_and(|write| serial == Some(write.serial));
            if !took_effect {
                return Err(if full {
                    self.full()
                } else {
                    self.store_error(TableError::Disk(error), WriteEffect::No)
                });
            }
        }
        let Some(PendingWrite { value, batch, .. }) = written else { return Err(self.down()) };
        if let Some(batch) = batch {
            self.latest_revision = batch.revision;
            self.hub.publish(&batch);
        }
        Ok(value)
    }

    pub(crate) fn txn(&mut self, txn: &Txn) -> Result<TxnOutcome, StoreError> {
        let limits = self.limits();
        let outcome = self.write(txn.urgency, |w| tables::apply(w, txn, limits))?;
        if outcome.succeeded {
            self.written_bytes += txn.ops.iter().map(|op| op.bytes() as u64).sum::<u64>();
        }
        Ok(outcome)
    }
    pub(crate) fn revision(&mut self) -> Result<u64, StoreError> {
        Ok(self.read(|txn| tables::meta(txn, "revision"))?.unwrap_or(0))
    }
    pub(crate) fn range(&mut self, prefix: &str) -> Result<(u64, Vec<(String, Row)>), StoreError> {
        self.read(|txn| Ok((tables::meta(txn, "revision")?.unwrap_or(0), tables::range(txn, prefix)?)))
    }
    pub(crate) fn watch(&mut self, prefix: &str, from: u64) -> Result<Watch, StoreError> {
        let from = from.max(1);
        let compacted = self.read(|txn| tables::meta(txn, "compacted"))?.unwrap_or(0);
        if from <= compacted {
            return Err(StoreError::Compacted { oldest: compacted + 1 });
        }
        let history = self.read(|txn| tables::history(txn, from))?;
        Ok(self.hub.add(prefix, from, &history))
    }

    pub(crate) fn put_blob(&mut self, hash: BlobHash, bytes: &[u8], urgency: Urgency) -> Result<(), StoreError> {
        if self.read(|txn| tables::get_blob(txn, hash))?.is_some() {
            return Ok(());
        }
        self.write(urgency, |w| Ok((tables::put_blob(w, hash, bytes)?, None)))?;
        self.written_bytes += bytes.len() as u64;
        Ok(())
    }
    pub(crate) fn get_blob(&mut self, hash: BlobHash) -> Result<Option<Vec<u8>>, StoreError> {
        let bytes = self.read(|txn| tables::get_blob(txn, hash))?;
        if bytes.as_ref().is_some_and(|b| BlobHash::of(b) != hash) {
            return Err(damaged(&self.medium.name(), format!("blob {hash} does not match its hash")));
        }
        Ok(bytes)
    }
    /// Frees space, so it may use the reserve.
    pub(crate) fn remove_blobs(&mut self, hashes: &[BlobHash], when: &[Compare]) -> Result<u64, StoreError> {
        self.write(Urgency::Safety, |w| Ok((tables::remove_blobs(w, hashes, when)?, None)))
    }

    /// Records the latest revision and checks whether a failed disk has recovered, each when it is due. Also runs
    /// before every request, because a busy thread is never idle.
    pub(crate) fn tick(&mut self) {
        let now = (self.clock)();
        if now >= self.record_at {
            self.record_at = now + RECORD_INTERVAL;
            self.record_revision();
        }
        if self.mode != HealthMode::Good && now >= self.disk_retry_at {
            if self.db.is_none() {
                let why = self.last_error.clone().unwrap_or_default();
                let _ = self.reopen(why);
            }
            if self.db.is_some() {
                self.refill();
            }
        }
    }

    pub(crate) fn update_health(&self) {
        let health = StoreHealth {
            mode: self.mode,
            file_bytes: self.medium.size().unwrap_or(0),
            written_bytes: self.written_bytes,
            quota_bytes: 0,
            reserve_bytes: self.medium.reserve_len(),
            reserve_wanted: self.options.reserve_bytes,
            watches: self.hub.len(),
            last_error: self.last_error.clone(),
        };
        *self.health.lock().unwrap_or_else(PoisonError::into_inner) = health;
    }
}

fn io_error(e: std::io::Error) -> TableError {
    TableError::Disk(redb::Error::Io(e))
}
fn no_space(e: &redb::Error) -> bool {
    use std::io::ErrorKind::{QuotaExceeded, StorageFull};
    matches!(e, redb::Error::Io(e) if matches!(e.kind(), StorageFull | QuotaExceeded))
}
