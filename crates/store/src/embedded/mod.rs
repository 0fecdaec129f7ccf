//! The single-host store: redb on a dedicated thread, with a reserve file for when the disk is full.

mod medium;
mod owner;
mod snapshot;
mod tables;

pub use medium::{Backend, Medium};

use crate::Clock;
use crate::api::{Compare, HealthMode, Snapshot, Store, StoreHealth, Txn, TxnOutcome, Urgency, check_blob, check_keys};
use crate::error::{StoreError, UnavailableReason, WriteEffect};
use crate::record::{BlobHash, Row};
use crate::watch::Watch;
use medium::Files;
use owner::DatabaseOwner;
use std::path::Path;
use std::sync::mpsc::{Receiver, RecvTimeoutError, SyncSender, sync_channel};
use std::sync::{Arc, Mutex, PoisonError};
use std::thread::JoinHandle;
use std::time::Duration;

/// Request queue length. Further callers block.
const REQUESTS: usize = 256;
/// Interval at which the idle thread records the latest revision and retries a failed disk.
const TICK: Duration = Duration::from_millis(100);

/// Sizes of an embedded store.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Options {
    /// Bytes set aside for safety moves on a full disk.
    pub reserve_bytes: u64,
    /// Revisions kept for watches.
    pub history_revisions: u64,
    /// Bytes of history kept for watches.
    pub history_bytes: u64,
    /// Bytes of redb's page cache.
    pub cache_bytes: usize,
}
impl Default for Options {
    fn default() -> Self {
        Self {
            reserve_bytes: 16 * 1024 * 1024,
            history_revisions: 4096,
            history_bytes: 16 * 1024 * 1024,
            cache_bytes: 16 * 1024 * 1024,
        }
    }
}
impl Options {
    fn builder(&self) -> redb::Builder {
        let mut builder = redb::Builder::new();
        builder.set_cache_size(self.cache_bytes);
        builder
    }
}

type Request = Box<dyn FnOnce(&mut DatabaseOwner) + Send>;

/// A store in one directory. Dropping it waits for the thread to close the file.
#[derive(Debug)]
pub struct Embedded {
    requests: Option<SyncSender<Request>>,
    health: Arc<Mutex<StoreHealth>>,
    thread: Option<JoinHandle<()>>,
}

impl Embedded {
    /// Opens the store in `dir`, or creates an empty one if there has never been one.
    pub fn open(dir: &Path, options: Options, clock: Clock) -> Result<Self, StoreError> {
        Self::open_on(Box::new(Files::lock(dir)?), options, clock)
    }

    /// Opens the store on a custom medium, for disk fault tests.
    pub fn open_on(medium: Box<dyn Medium>, options: Options, clock: Clock) -> Result<Self, StoreError> {
        let health = Arc::new(Mutex::new(StoreHealth {
            mode: HealthMode::Down,
            file_bytes: 0,
            written_bytes: 0,
            quota_bytes: 0,
            reserve_bytes: 0,
            reserve_wanted: options.reserve_bytes,
            watches: 0,
            last_error: None,
        }));
        let (requests, queue) = sync_channel::<Request>(REQUESTS);
        let (opened, answer) = sync_channel(1);
        let shared = Arc::clone(&health);
        let body = move || match DatabaseOwner::open(medium, options, clock, shared) {
            Ok(owner) => {
                let _ = opened.send(Ok(()));
                serve(owner, &queue);
            }
            Err(e) => {
                let _ = opened.send(Err(e));
            }
        };
        let spawned = std::thread::Builder::new().name("tidegate-store".to_owned()).spawn(body);
        let thread =
            spawned.map_err(|e| StoreError::unavailable(UnavailableReason::Closed, e.to_string(), WriteEffect::No))?;
        match answer.recv() {
            Ok(Ok(())) => Ok(Self { requests: Some(requests), health, thread: Some(thread) }),
            Ok(Err(e)) => {
                // The thread releases the lock before it ends.
                let _ = thread.join();
                Err(e)
            }
            Err(_) => Err(thread_ended(WriteEffect::No)),
        }
    }

    fn call<T, F>(&self, request: F) -> Result<T, StoreError>
    where
        T: Send + 'static,
        F: FnOnce(&mut DatabaseOwner) -> Result<T, StoreError> + Send + 'static,
    {
        let (send, answer) = sync_channel(1);
        let work: Request = Box::new(move |owner| {
            let answer = request(owner);
            // Update health before replying, so that the caller's next health check reflects this request.
            owner.update_health();
            let _ = send.send(answer);
        });
        let requests = self.requests.as_ref().ok_or_else(|| thread_ended(WriteEffect::No))?;
        requests.send(work).map_err(|_| thread_ended(WriteEffect::No))?;
        answer.recv().unwrap_or_else(|_| Err(thread_ended(WriteEffect::Perhaps)))
    }
}

fn thread_ended(changed: WriteEffect) -> StoreError {
    StoreError::unavailable(UnavailableReason::Closed, "the store's thread has ended", changed)
}

fn serve(mut owner: DatabaseOwner, queue: &Receiver<Request>) {
    loop {
        let request = match queue.recv_timeout(TICK) {
            Ok(request) => Some(request),
            Err(RecvTimeoutError::Timeout) => None,
            Err(RecvTimeoutError::Disconnected) => {
                owner.record_revision();
                return;
            }
        };
        owner.tick();
        match request {
            Some(request) => request(&mut owner),
            None => owner.update_health(),
        }
    }
}

impl Drop for Embedded {
    fn drop(&mut self) {
        drop(self.requests.take());
        if let Some(thread) = self.thread.take() {
            let _ = thread.join();
        }
    }
}

impl Store for Embedded {
    fn revision(&self) -> Result<u64, StoreError> {
        self.call(DatabaseOwner::revision)
    }
    fn get(&self, key: &str) -> Result<Option<Row>, StoreError> {
        let key = key.to_owned();
        self.call(move |owner| owner.read(|txn| tables::get(txn, &key)))
    }
    fn get_all(&self, keys: &[&str]) -> Result<Vec<Option<Row>>, StoreError> {
        check_keys(keys)?;
        let keys: Vec<String> = keys.iter().map(|key| (*key).to_owned()).collect();
        self.call(move |owner| owner.read(|txn| keys.iter().map(|key| tables::get(txn, key)).collect()))
    }
    fn range(&self, prefix: &str) -> Result<(u64, Vec<(String, Row)>), StoreError> {
        let prefix = prefix.to_owned();
        self.call(move |owner| owner.range(&prefix))
    }
    fn txn(&self, txn: Txn) -> Result<TxnOutcome, StoreError> {
        txn.check()?;
        self.call(move |owner| owner.txn(&txn))
    }
    fn watch(&self, prefix: &str, from: u64) -> Result<Watch, StoreError> {
        let prefix = prefix.to_owned();
        self.call(move |owner| owner.watch(&prefix, from))
    }
    fn put_blob(&self, bytes: &[u8], urgency: Urgency) -> Result<BlobHash, StoreError> {
        check_blob(bytes)?;
        let hash = BlobHash::of(bytes);
        let bytes = bytes.to_vec();
        self.call(move |owner| owner.put_blob(hash, &bytes, urgency)).map(|()| hash)
    }
    fn get_blob(&self, hash: BlobHash) -> Result<Option<Vec<u8>>, StoreError> {
        self.call(move |owner| owner.get_blob(hash))
    }
    fn remove_blobs(&self, hashes: &[BlobHash], when: &[Compare]) -> Result<u64, StoreError> {
        let hashes = hashes.to_vec();
        let when = when.to_vec();
        self.call(move |owner| owner.remove_blobs(&hashes, &when))
    }
    fn snapshot(&self) -> Result<Box<dyn Snapshot>, StoreError> {
        self.call(|owner| owner.snapshot().map(|snapshot| Box::new(snapshot) as Box<dyn Snapshot>))
    }
    fn health(&self) -> StoreHealth {
        self.health.lock().unwrap_or_else(PoisonError::into_inner).clone()
    }
}
