//! A simulated disk with injectable power cuts, torn writes, lost syncs and limited space.

use redb::{BackendError, StorageBackend};
use std::collections::BTreeSet;
use std::io::{self, ErrorKind};
use std::sync::{Arc, Mutex, MutexGuard};
use tidegate_store::StoreError;
use tidegate_store::embedded::{Backend, Medium};

const BLOCK: u64 = 4096;
const SECTOR: usize = 512;

/// The fate of unsynced writes at a power cut.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Tear {
    /// All are lost.
    Lost,
    /// All are persisted, except the write in progress.
    Kept,
    /// All are persisted, and half of the write in progress.
    Half,
    /// Each sector is persisted or lost at random.
    Sectors(u64),
    /// A sync is acknowledged but skipped. Power is cut at the next operation, and all unsynced writes are lost.
    SyncSkipped,
    /// As `SyncSkipped`, but each unsynced sector is persisted or lost at random, so writes are reordered.
    SyncReordered(u64),
}

#[derive(Debug, Clone)]
enum Change {
    Write(u64, Vec<u8>),
    Len(u64),
}

#[derive(Debug, Default)]
struct Inner {
    durable: Vec<u8>,
    pending: Vec<Change>,
    view: Vec<u8>,
    published: bool,
    ops: u64,
    stop: Option<(u64, Tear)>,
    stopped: bool,
    blocks: BTreeSet<u64>,
    capacity: Option<u64>,
    reserve: u64,
    /// Whether another process takes all free space, and how much it has taken.
    has_competitor: bool,
    competitor_bytes: u64,
    reserve_cuts: u64,
    /// Bytes that were read.
    read: u64,
}

/// A handle to one shared disk.
#[derive(Debug, Clone, Default)]
pub(crate) struct Disk(Arc<Mutex<Inner>>);

fn power_off_error() -> io::Error {
    io::Error::other("the power is off")
}
fn apply(bytes: &mut Vec<u8>, change: &Change) {
    match change {
        Change::Len(len) => bytes.resize(*len as usize, 0),
        Change::Write(at, data) => {
            let end = *at as usize + data.len();
            if bytes.len() < end {
                bytes.resize(end, 0);
            }
            bytes[*at as usize..end].copy_from_slice(data);
        }
    }
}
/// Returns a seeded pseudo-random bit.
fn chance(seed: &mut u64) -> bool {
    *seed ^= *seed << 13;
    *seed ^= *seed >> 7;
    *seed ^= *seed << 17;
    *seed & 1 == 0
}

impl Inner {
    fn used(&self) -> u64 {
        self.blocks.len() as u64 * BLOCK + self.reserve + self.competitor_bytes
    }
    fn free(&self) -> u64 {
        self.capacity.map_or(u64::MAX, |capacity| capacity.saturating_sub(self.used()))
    }
    fn competitor_takes_free_space(&mut self) {
        self.competitor_bytes += self.free();
    }
    /// Counts an operation. It fails from the power cut on.
    fn step(&mut self, change: Option<&Change>) -> io::Result<()> {
        if self.stopped {
            return Err(power_off_error());
        }
        self.ops += 1;
        let Some((at, tear)) = self.stop else { return Ok(()) };
        if self.ops < at {
            return Ok(());
        }
        if let (Tear::SyncReordered(_) | Tear::SyncSkipped, None, true) = (tear, change, self.ops == at) {
            return Ok(());
        }
        self.stopped = true;
        self.power_off(tear, change);
        Err(power_off_error())
    }
    fn power_off(&mut self, tear: Tear, now: Option<&Change>) {
        let pending = std::mem::take(&mut self.pending);
        match tear {
            Tear::Lost | Tear::SyncSkipped => {}
            Tear::Kept => pending.iter().for_each(|c| apply(&mut self.durable, c)),
            Tear::Half => {
                pending.iter().for_each(|c| apply(&mut self.durable, c));
                if let Some(Change::Write(at, data)) = now {
                    apply(&mut self.durable, &Change::Write(*at, data[..data.len() / 2].to_vec()));
                }
            }
            Tear::Sectors(seed) | Tear::SyncReordered(seed) => {
                let mut seed = seed.wrapping_mul(0x9e37_79b9_7f4a_7c15) ^ self.ops.wrapping_mul(0x1234_5677) | 1;
                for change in pending.iter().chain(now) {
                    match change {
                        // Every file system journals length changes, so they persist in order.
                        Change::Len(_) => apply(&mut self.durable, change),
                        Change::Write(at, data) => {
                            for (i, sector) in data.chunks(SECTOR).enumerate() {
                                if chance(&mut seed) {
                                    apply(&mut self.durable, &Change::Write(at + (i * SECTOR) as u64, sector.to_vec()));
                                }
                            }
                        }
                    }
                }
            }
        }
    }
}

impl Disk {
    fn inner(&self) -> MutexGuard<'_, Inner> {
        self.0.lock().unwrap()
    }
    /// Operations so far.
    pub(crate) fn ops(&self) -> u64 {
        self.inner().ops
    }
    /// Cuts the power at operation `at`.
    pub(crate) fn stop_at(&self, at: u64, tear: Tear) {
        self.inner().stop = Some((at, tear));
    }
    /// Sets the disk's capacity, including the reserve.
    pub(crate) fn set_capacity(&self, capacity: u64) {
        self.inner().capacity = Some(capacity);
    }
    /// Bytes in use.
    pub(crate) fn used(&self) -> u64 {
        self.inner().used()
    }
    /// Simulates another process that takes all free space after every sync, and after every second release of reserve
    /// before the store can write. Call `set_capacity` first.
    pub(crate) fn compete(&self) {
        let mut inner = self.inner();
        inner.has_competitor = true;
        inner.competitor_takes_free_space();
    }
    /// Bytes that were read so far.
    pub(crate) fn bytes_read(&self) -> u64 {
        self.inner().read
    }
    /// Returns a new disk with only this one's durable bytes, as after a power cut.
    pub(crate) fn after_power_cut(&self) -> Disk {
        let inner = self.inner();
        let fresh = Inner {
            durable: inner.durable.clone(),
            view: inner.durable.clone(),
            published: inner.published,
            ..Inner::default()
        };
        Disk(Arc::new(Mutex::new(fresh)))
    }
    /// Modifies the durable bytes.
    pub(crate) fn damage(&self, with: impl Fn(&mut Vec<u8>)) {
        let mut inner = self.inner();
        with(&mut inner.durable);
        inner.view = inner.durable.clone();
    }
    /// Durable bytes.
    pub(crate) fn durable_len(&self) -> usize {
        self.inner().durable.len()
    }
}

impl StorageBackend for Disk {
    fn len(&self) -> Result<u64, BackendError> {
        Ok(self.inner().view.len() as u64)
    }
    fn read(&self, offset: u64, out: &mut [u8]) -> Result<(), BackendError> {
        let mut inner = self.inner();
        if inner.stopped {
            return Err(power_off_error().into());
        }
        inner.read += out.len() as u64;
        let from = inner.view.get(offset as usize..offset as usize + out.len());
        out.copy_from_slice(from.ok_or(io::Error::from(ErrorKind::UnexpectedEof))?);
        Ok(())
    }
    fn set_len(&self, len: u64) -> Result<(), BackendError> {
        let mut inner = self.inner();
        let change = Change::Len(len);
        inner.step(Some(&change))?;
        apply(&mut inner.view, &change);
        inner.pending.push(change);
        Ok(())
    }
    fn sync_data(&self) -> Result<(), BackendError> {
        let mut inner = self.inner();
        inner.step(None)?;
        if matches!(inner.stop, Some((at, Tear::SyncReordered(_) | Tear::SyncSkipped)) if inner.ops >= at) {
            return Ok(());
        }
        let pending = std::mem::take(&mut inner.pending);
        pending.iter().for_each(|c| apply(&mut inner.durable, c));
        if inner.has_competitor {
            inner.competitor_takes_free_space();
        }
        Ok(())
    }
    fn write(&self, offset: u64, data: &[u8]) -> Result<(), BackendError> {
        let mut inner = self.inner();
        let touched: Vec<u64> = (offset / BLOCK..=(offset + data.len() as u64 - 1) / BLOCK).collect();
        let new = touched.iter().filter(|b| !inner.blocks.contains(b)).count() as u64;
        if new > 0 && new * BLOCK > inner.free() {
            return Err(io::Error::from(ErrorKind::StorageFull).into());
        }
        inner.blocks.extend(touched);
        let change = Change::Write(offset, data.to_vec());
        inner.step(Some(&change))?;
        apply(&mut inner.view, &change);
        inner.pending.push(change);
        Ok(())
    }
}

impl Medium for Disk {
    fn name(&self) -> String {
        "disk".into()
    }
    fn exists(&self) -> Result<bool, StoreError> {
        Ok(self.inner().published)
    }
    fn scratch(&mut self) -> io::Result<Backend> {
        let mut inner = self.inner();
        inner.view.clear();
        inner.durable.clear();
        inner.pending.clear();
        drop(inner);
        Ok(Backend(Box::new(self.clone())))
    }
    fn publish(&mut self) -> io::Result<()> {
        let mut inner = self.inner();
        inner.step(None)?;
        inner.published = true;
        Ok(())
    }
    fn open(&mut self) -> io::Result<Backend> {
        Ok(Backend(Box::new(self.clone())))
    }
    fn size(&self) -> io::Result<u64> {
        Ok(StorageBackend::len(self)?)
    }
    fn fill_reserve(&mut self, bytes: u64) -> io::Result<()> {
        let mut inner = self.inner();
        let free = inner.free();
        let wanted = bytes.saturating_sub(inner.reserve);
        inner.reserve += wanted.min(free);
        if wanted > free { Err(ErrorKind::StorageFull.into()) } else { Ok(()) }
    }
    fn cut_reserve(&mut self, to: u64) -> io::Result<()> {
        let mut inner = self.inner();
        inner.reserve = inner.reserve.min(to);
        inner.reserve_cuts += 1;
        if inner.has_competitor && inner.reserve_cuts % 2 == 1 {
            inner.competitor_takes_free_space();
        }
        Ok(())
    }
    fn reserve_len(&self) -> u64 {
        self.inner().reserve
    }
    fn record_revision(&mut self, _: u64) {}
    fn recorded_revision(&self) -> Result<u64, StoreError> {
        Ok(0)
    }
}
