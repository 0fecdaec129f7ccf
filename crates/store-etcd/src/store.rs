//! The `Store` implementation. Blocking calls run on a dedicated runtime, so that a busy caller delays no watch.

use crate::connection::{Inner, LastHealth, ONLY_RESERVE_LEFT, closed, revision_of, wait};
use crate::convert::{Keys, row};
use crate::error::EtcdCallError;
use crate::location::EtcdLocation;
use crate::members::Members;
use crate::snapshot::EtcdSnapshot;
use crate::{survey, watch};
use etcd_client::GetOptions;
use std::collections::BTreeMap;
use std::fmt;
use std::future::Future;
use std::sync::atomic::{AtomicI64, AtomicU64, Ordering};
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;
use tidegate_store::record::{BlobHash, Row};
use tidegate_store::{
    HealthMode, Snapshot, Store, StoreError, StoreHealth, StoreSurvey, Txn, TxnOutcome, UnavailableReason, Urgency,
    Watch, WatchSender, WriteEffect, check_blob, check_keys,
};
use tokio::runtime::Runtime;
use tokio::task::JoinSet;

/// Retry interval for opening an unavailable store.
const OPEN_RETRY: Duration = Duration::from_secs(1);
/// Maximum concurrent blob requests.
const BLOB_CONCURRENCY: usize = 16;

/// A store under one prefix of an etcd. Dropping it ends its watches.
pub struct Etcd {
    runtime: Option<Runtime>,
    inner: Arc<Inner>,
}
impl fmt::Debug for Etcd {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("Etcd").field(&self.inner.members.location().to_string()).finish()
    }
}
impl Drop for Etcd {
    fn drop(&mut self) {
        if let Some(runtime) = self.runtime.take() {
            runtime.shutdown_background();
        }
    }
}

impl Etcd {
    /// Opens the store, or creates an empty one if there has never been one. Fails if no majority answers within a few
    /// seconds, access is denied, or a newer build wrote it.
    pub fn open(location: EtcdLocation) -> Result<Self, StoreError> {
        let closed =
            |e: std::io::Error| StoreError::unavailable(UnavailableReason::Closed, e.to_string(), WriteEffect::No);
        let mut builder = tokio::runtime::Builder::new_multi_thread();
        let runtime = builder.worker_threads(1).thread_name("tidegate-etcd").enable_all().build().map_err(closed)?;
        let inner = Arc::new(Inner {
            keys: Keys::new(&location.prefix),
            members: Arc::new(Members::new(location)),
            fence: AtomicI64::new(0),
            required_fence: AtomicI64::new(0),
            watches: AtomicU64::new(0),
            health: Mutex::new(LastHealth { mode: HealthMode::Down, file_bytes: 0, last_error: None }),
            usage: Mutex::default(),
            cache: Mutex::default(),
        });
        let store = Self { runtime: Some(runtime), inner };
        store.run(|inner| async move { inner.check_format().await })?;
        let poller = Arc::clone(&store.inner);
        if let Some(runtime) = &store.runtime {
            runtime.spawn(async move { poller.poll_status().await });
        }
        Ok(store)
    }

    /// Opens the store, retrying and logging until it answers. Fails only on errors that need operator action.
    pub async fn wait_for(location: EtcdLocation) -> Result<Self, StoreError> {
        loop {
            let here = location.clone();
            let opened = tokio::task::spawn_blocking(move || Self::open(here)).await;
            let opened = opened.unwrap_or_else(|e| {
                Err(StoreError::Invalid { what: format!("this request, because of an internal error: {e}") })
            });
            match opened {
                Err(error) if error.retry() => tracing::warn!("waiting for {location}: {error}"),
                opened => return opened,
            }
            tokio::time::sleep(OPEN_RETRY).await;
        }
    }

    /// Runs the work on the store's runtime and blocks until it ends.
    fn run<T, F, Fut>(&self, work: F) -> Result<T, StoreError>
    where
        T: Send + 'static,
        F: FnOnce(Arc<Inner>) -> Fut,
        Fut: Future<Output = Result<T, StoreError>> + Send + 'static,
    {
        let runtime = self.runtime.as_ref().ok_or_else(closed)?;
        let answer = wait(runtime.handle(), work(Arc::clone(&self.inner)));
        self.inner.update_health(answer.as_ref().err());
        answer
    }
}

/// Runs the work with bounded concurrency and returns the results in input order.
async fn run_concurrently<A, T, F, Fut>(all: Vec<A>, work: F) -> Result<Vec<T>, StoreError>
where
    T: Send + 'static,
    F: Fn(A) -> Fut,
    Fut: Future<Output = Result<T, StoreError>> + Send + 'static,
{
    let mut waiting = all.into_iter().enumerate();
    let mut tasks = JoinSet::new();
    let mut done = BTreeMap::new();
    loop {
        while tasks.len() < BLOB_CONCURRENCY
            && let Some((at, item)) = waiting.next()
        {
            let task = work(item);
            tasks.spawn(async move { (at, task.await) });
        }
        let Some(next) = tasks.join_next().await else { return Ok(done.into_values().collect()) };
        let (at, answer) = next.map_err(|_| closed())?;
        done.insert(at, answer?);
    }
}

impl Store for Etcd {
    fn revision(&self) -> Result<u64, StoreError> {
        self.run(|inner| async move {
            let read = inner.read(inner.keys.fence(), GetOptions::new().with_count_only()).await;
            read.map(|read| revision_of(read.header())).map_err(EtcdCallError::into_store_error)
        })
    }
    fn get(&self, key: &str) -> Result<Option<Row>, StoreError> {
        let key = self.inner.keys.key(key);
        self.run(|inner| async move {
            let read = inner.read(key, GetOptions::new()).await;
            read.map(|read| read.kvs().first().map(row)).map_err(EtcdCallError::into_store_error)
        })
    }
    fn get_all(&self, keys: &[&str]) -> Result<Vec<Option<Row>>, StoreError> {
        check_keys(keys)?;
        let keys: Vec<String> = keys.iter().map(|key| (*key).to_owned()).collect();
        self.run(|inner| async move { inner.get_all(&keys).await })
    }
    fn range(&self, prefix: &str) -> Result<(u64, Vec<(String, Row)>), StoreError> {
        let prefix = prefix.to_owned();
        self.run(|inner| async move { inner.range(&prefix).await })
    }
    fn txn(&self, txn: Txn) -> Result<TxnOutcome, StoreError> {
        txn.check()?;
        self.run(|inner| async move { inner.write(txn).await })
    }
    fn watch(&self, prefix: &str, from: u64) -> Result<Watch, StoreError> {
        let from = from.max(1);
        self.run(|inner| async move { watch::check_history(&inner, from).await })?;
        let (feed, watch) = WatchSender::new(0);
        let inner = Arc::clone(&self.inner);
        let prefix = prefix.to_owned();
        if let Some(runtime) = &self.runtime {
            runtime.spawn(watch::follow(inner, prefix, from, feed));
        }
        Ok(watch)
    }
    fn put_blob(&self, bytes: &[u8], urgency: Urgency) -> Result<BlobHash, StoreError> {
        let hash = BlobHash::of(bytes);
        self.put_blobs(&[(hash, bytes.to_vec())], urgency).map(|()| hash)
    }
    fn put_blobs(&self, blobs: &[(BlobHash, Vec<u8>)], urgency: Urgency) -> Result<(), StoreError> {
        blobs.iter().try_for_each(|(_, bytes)| check_blob(bytes))?;
        let blobs = blobs.to_vec();
        self.run(|inner| async move {
            if urgency == Urgency::Ordinary && inner.usage().only_reserve_left() {
                return Err(StoreError::Full { works: ONLY_RESERVE_LEFT });
            }
            // An unanswered deletion must not take effect after a blob was found to exist.
            inner.settle().await.map_err(EtcdCallError::into_store_error)?;
            run_concurrently(blobs, |(hash, bytes)| Arc::clone(&inner).put_blob(hash, bytes)).await.map(|_| ())
        })
    }
    fn get_blob(&self, hash: BlobHash) -> Result<Option<Vec<u8>>, StoreError> {
        self.run(|inner| inner.get_blob(hash))
    }
    fn get_blobs(&self, hashes: &[BlobHash]) -> Result<Vec<Option<Vec<u8>>>, StoreError> {
        let hashes = hashes.to_vec();
        self.run(|inner| async move { run_concurrently(hashes, |hash| Arc::clone(&inner).get_blob(hash)).await })
    }
    fn remove_blobs(&self, hashes: &[BlobHash], when: &[tidegate_store::Compare]) -> Result<u64, StoreError> {
        let hashes = hashes.to_vec();
        let when = when.iter().map(|c| self.inner.keys.compare(&c.key, &c.condition)).collect();
        self.run(|inner| async move { inner.remove_blobs(hashes, when).await })
    }
    fn snapshot(&self) -> Result<Box<dyn Snapshot>, StoreError> {
        let revision = self.revision()?;
        let inner = Arc::clone(&self.inner);
        let runtime = self.runtime.as_ref().ok_or_else(closed)?.handle().clone();
        Ok(Box::new(EtcdSnapshot { runtime, inner, revision }))
    }
    fn survey(&self) -> Result<StoreSurvey, StoreError> {
        // A failed survey says nothing about reads and writes, so it does not update the health as `run` would.
        let runtime = self.runtime.as_ref().ok_or_else(closed)?;
        wait(runtime.handle(), survey::survey(Arc::clone(&self.inner.members)))
    }
    fn is_shared(&self) -> bool {
        true
    }
    fn health(&self) -> StoreHealth {
        let LastHealth { mode, file_bytes, last_error } =
            self.inner.health.lock().unwrap_or_else(PoisonError::into_inner).clone();
        let usage = self.inner.usage();
        StoreHealth {
            mode,
            file_bytes,
            written_bytes: 0,
            quota_bytes: usage.quota,
            reserve_bytes: usage.reserve(),
            reserve_wanted: usage.full_reserve(),
            watches: self.inner.watches.load(Ordering::Relaxed),
            last_error,
        }
    }
}
