//! The requests to etcd, and the state that the store, its snapshots and its watches share.
//!
//! A write that times out may still take effect later. Transactions therefore also compare the version of one key, the
//! *fence*. After a write with an unknown outcome, the next call first raises that version, which makes the late write
//! fail. Blob puts and the format key are not fenced: they are written only if absent.

use crate::blob_cache::BlobCache;
use crate::convert::{Keys, end_of, row, signed, unsigned};
use crate::error::EtcdCallError;
use crate::members::{Members, RetryMode};
use crate::quota::QuotaUsage;
use etcd_client::{
    Compare, CompareOp, GetOptions, GetResponse, ResponseHeader, StatusResponse, TxnOp, TxnOpResponse, TxnResponse,
};
use std::future::Future;
use std::sync::atomic::{AtomicI64, AtomicU64, Ordering};
use std::sync::mpsc::sync_channel;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;
use tidegate_store::record::{BlobHash, Row};
use tidegate_store::{HealthMode, StoreError, Txn, TxnOutcome, UnavailableReason, WriteEffect};
use tokio::runtime::Handle;

/// Format version of the data under the prefix.
const FORMAT: u64 = 1;
/// Keys per range request: one block of the journal.
const PAGE_KEYS: i64 = 256;
/// Maximum response size, enough for a page of the largest values. tonic's default is 4 MiB.
pub(crate) const RESPONSE_MAX: usize = 64 * 1024 * 1024;
/// Larger blobs are uploaded only after checking that they are missing. A large blob is usually the fleet, which is
/// already stored.
const SMALL_BLOB_BYTES: usize = 64 * 1024;
/// Interval between status polls.
const STATUS_INTERVAL: Duration = Duration::from_secs(5);

/// The store's health as of the last call or status poll.
#[derive(Clone)]
pub(crate) struct LastHealth {
    pub(crate) mode: HealthMode,
    pub(crate) file_bytes: u64,
    pub(crate) last_error: Option<String>,
}

/// State shared by calls, watches and the status poll.
pub(crate) struct Inner {
    pub(crate) members: Arc<Members>,
    pub(crate) keys: Keys,
    /// Version of the fence as last seen. Every fenced write compares it.
    pub(crate) fence: AtomicI64,
    /// The version that the fence must reach before any read, because a write under a lower one has an unknown outcome.
    pub(crate) required_fence: AtomicI64,
    pub(crate) watches: AtomicU64,
    pub(crate) health: Mutex<LastHealth>,
    pub(crate) usage: Mutex<QuotaUsage>,
    pub(crate) cache: Mutex<BlobCache>,
}

pub(crate) fn closed() -> StoreError {
    StoreError::unavailable(UnavailableReason::Closed, "the store was closed", WriteEffect::Perhaps)
}

/// Runs the work on `runtime` and blocks until it ends.
pub(crate) fn wait<T: Send + 'static>(
    runtime: &Handle,
    work: impl Future<Output = Result<T, StoreError>> + Send + 'static,
) -> Result<T, StoreError> {
    let (send, answer) = sync_channel(1);
    runtime.spawn(async move {
        let _ = send.send(work.await);
    });
    answer.recv().unwrap_or_else(|_| Err(closed()))
}

impl Inner {
    /// Writes the format key if the store is new, and otherwise checks that this build can read the store.
    pub(crate) async fn check_format(&self) -> Result<(), StoreError> {
        let key = self.keys.format();
        let call = |mut client: etcd_client::Client| {
            let key = key.clone();
            async move {
                // At its quota etcd refuses a transaction with a put in either branch, and a server must still start
                // and serve.
                let read = client.txn(etcd_client::Txn::new().and_then([TxnOp::get(key.as_str(), None)])).await?;
                if read_of(&read).is_some_and(|read| !read.kvs().is_empty()) {
                    return Ok(read);
                }
                let none = Compare::version(key.as_str(), CompareOp::Equal, 0);
                let write = TxnOp::put(key.as_str(), FORMAT.to_string(), None);
                let txn = etcd_client::Txn::new().when([none]).and_then([write]).or_else([TxnOp::get(key, None)]);
                client.txn(txn).await
            }
        };
        let answer = self.members.call(RetryMode::Idempotent, call).await.map_err(EtcdCallError::into_store_error)?;
        let Some(found) = read_of(&answer).and_then(|read| read.kvs().first().map(|kv| kv.value().to_vec())) else {
            return Ok(());
        };
        let file = self.members.location().to_string();
        match String::from_utf8_lossy(&found).parse::<u64>() {
            Ok(FORMAT) => Ok(()),
            Ok(found) if found > FORMAT => Err(StoreError::Newer { file, found, known: FORMAT }),
            _ => Err(StoreError::Corrupt {
                file,
                what: format!("its format is `{}`", String::from_utf8_lossy(&found)),
                hint: "choose another prefix, or restore a snapshot",
            }),
        }
    }

    /// Settles a write with an unknown outcome by raising the fence that the write compares. The write may still sit in
    /// the socket of a stalled member, but after this it has either happened or never will.
    pub(crate) async fn settle(&self) -> Result<(), EtcdCallError> {
        while self.fence.load(Ordering::SeqCst) < self.required_fence.load(Ordering::SeqCst) {
            let at = self.fence.load(Ordering::SeqCst);
            match self.fenced(RetryMode::Idempotent, at, &[], &[TxnOp::put(self.keys.fence(), "", None)]).await {
                Ok(answer) if answer.succeeded() => self.fence.store(at + 1, Ordering::SeqCst),
                Ok(answer) => self.fence.store(fence_version(&answer), Ordering::SeqCst),
                // Nothing can be written now, including the late write.
                Err(EtcdCallError::Full) => return Ok(()),
                Err(error) => return Err(error),
            }
        }
        Ok(())
    }

    /// Runs `ops` if `when` holds and the fence has the version `fence`. Otherwise the response holds the fence's key.
    async fn fenced(
        &self,
        retry: RetryMode,
        fence: i64,
        when: &[Compare],
        ops: &[TxnOp],
    ) -> Result<TxnResponse, EtcdCallError> {
        let key = self.keys.fence();
        let all: Vec<Compare> =
            [Compare::version(key.as_str(), CompareOp::Equal, fence)].into_iter().chain(when.iter().cloned()).collect();
        let txn = etcd_client::Txn::new().when(all).and_then(ops).or_else([TxnOp::get(key, None)]);
        let call = |mut client: etcd_client::Client| {
            let txn = txn.clone();
            async move { client.txn(txn).await }
        };
        self.members.call(retry, call).await
    }

    /// Writes at most once, guarded by the fence.
    async fn commit(&self, when: &[Compare], ops: &[TxnOp]) -> Result<TxnResponse, EtcdCallError> {
        let retry = if ops.is_empty() { RetryMode::Read } else { RetryMode::Never };
        loop {
            self.settle().await?;
            let fence = self.fence.load(Ordering::SeqCst);
            let answer = self.fenced(retry, fence, when, ops).await;
            if let Err(EtcdCallError::Unavailable { changed: WriteEffect::Perhaps, .. }) = &answer {
                self.required_fence.fetch_max(fence + 1, Ordering::SeqCst);
            }
            let answer = answer?;
            if answer.succeeded() || fence_version(&answer) == fence {
                return Ok(answer);
            }
            // The transaction failed because the fence was raised meanwhile. Nothing was written, so retry.
            self.fence.store(fence_version(&answer), Ordering::SeqCst);
        }
    }

    pub(crate) async fn read(
        &self,
        key: impl Into<Vec<u8>>,
        options: GetOptions,
    ) -> Result<GetResponse, EtcdCallError> {
        self.settle().await?;
        let key = key.into();
        let call = |client: etcd_client::Client| {
            let key = key.clone();
            let options = options.clone();
            async move { client.kv_client().max_decoding_message_size(RESPONSE_MAX).get(key, Some(options)).await }
        };
        self.members.call(RetryMode::Read, call).await
    }

    pub(crate) async fn get_all(&self, keys: &[String]) -> Result<Vec<Option<Row>>, StoreError> {
        if keys.is_empty() {
            return Ok(Vec::new());
        }
        self.settle().await.map_err(EtcdCallError::into_store_error)?;
        let reads: Vec<TxnOp> = keys.iter().map(|key| TxnOp::get(self.keys.key(key), None)).collect();
        // A read-only transaction is linearizable too, and reads everything at one revision.
        let txn = etcd_client::Txn::new().and_then(reads);
        let call = |client: etcd_client::Client| {
            let txn = txn.clone();
            async move { client.kv_client().max_decoding_message_size(RESPONSE_MAX).txn(txn).await }
        };
        let answer = self.members.call(RetryMode::Read, call).await.map_err(EtcdCallError::into_store_error)?;
        let found = answer.op_responses().into_iter().map(|done| match done {
            TxnOpResponse::Get(read) => read.kvs().first().map(row),
            TxnOpResponse::Put(_) | TxnOpResponse::Delete(_) | TxnOpResponse::Txn(_) => None,
        });
        Ok(found.collect())
    }

    pub(crate) async fn range(&self, prefix: &str) -> Result<(u64, Vec<(String, Row)>), StoreError> {
        let from = self.keys.key(prefix);
        let mut options = GetOptions::new().with_range(end_of(&from)).with_limit(PAGE_KEYS);
        let mut from = from.into_bytes();
        let mut first_revision = None;
        let mut rows = Vec::new();
        loop {
            let page = self.read(from, options.clone()).await.map_err(EtcdCallError::into_store_error)?;
            // Read all pages at the first page's revision.
            let revision = *first_revision.get_or_insert(revision_of(page.header()));
            options = options.with_revision(signed(revision));
            for found in page.kvs() {
                rows.push((self.keys.strip_prefix(found.key())?, row(found)));
            }
            match page.kvs().last() {
                Some(last) if page.more() => from = [last.key(), &[0]].concat(),
                _ => return Ok((revision, rows)),
            }
        }
    }

    pub(crate) fn usage(&self) -> QuotaUsage {
        *self.usage.lock().unwrap_or_else(PoisonError::into_inner)
    }

    pub(crate) async fn write(&self, txn: Txn) -> Result<TxnOutcome, StoreError> {
        if self.usage().refuses(&txn) {
            return Err(StoreError::Full { works: ONLY_RESERVE_LEFT });
        }
        let when: Vec<Compare> = txn.compares.iter().map(|c| self.keys.compare(&c.key, &c.condition)).collect();
        let ops: Vec<TxnOp> = txn.ops.into_iter().map(|op| self.keys.op(op)).collect();
        let answer = self.commit(&when, &ops).await.map_err(EtcdCallError::into_store_error)?;
        Ok(TxnOutcome { revision: revision_of(answer.header()), succeeded: answer.succeeded() })
    }

    pub(crate) async fn put_blob(self: Arc<Self>, hash: BlobHash, bytes: Vec<u8>) -> Result<(), StoreError> {
        let key = self.keys.blob(hash);
        if bytes.len() > SMALL_BLOB_BYTES {
            let existing = self
                .read(key.as_str(), GetOptions::new().with_count_only())
                .await
                .map_err(EtcdCallError::into_store_error)?;
            if existing.count() > 0 {
                return Ok(());
            }
        }
        // Write only if missing, because every rewrite would stay in etcd's history.
        let missing = Compare::version(key.as_str(), CompareOp::Equal, 0);
        let txn = etcd_client::Txn::new().when([missing]).and_then([TxnOp::put(key, bytes.clone(), None)]);
        let call = |mut client: etcd_client::Client| {
            let txn = txn.clone();
            async move { client.txn(txn).await }
        };
        self.members.call(RetryMode::Idempotent, call).await.map_err(EtcdCallError::into_store_error)?;
        self.cache().insert(hash, bytes);
        Ok(())
    }
    pub(crate) async fn get_blob(self: Arc<Self>, hash: BlobHash) -> Result<Option<Vec<u8>>, StoreError> {
        let cached = self.cache().get(hash);
        if cached.is_some() {
            return Ok(cached);
        }
        let found =
            self.read(self.keys.blob(hash), GetOptions::new()).await.map_err(EtcdCallError::into_store_error)?;
        let Some(found) = found.kvs().first() else { return Ok(None) };
        if BlobHash::of(found.value()) != hash {
            return Err(self.damaged(&hash.to_string()));
        }
        self.cache().insert(hash, found.value().to_vec());
        Ok(Some(found.value().to_vec()))
    }
    fn cache(&self) -> MutexGuard<'_, BlobCache> {
        self.cache.lock().unwrap_or_else(PoisonError::into_inner)
    }
    pub(crate) fn damaged(&self, blob: &str) -> StoreError {
        StoreError::Corrupt {
            file: self.members.location().to_string(),
            what: format!("blob {blob} does not match its hash"),
            hint: "stop the servers and restore a backup",
        }
    }
    pub(crate) async fn remove_blobs(&self, hashes: Vec<BlobHash>, when: Vec<Compare>) -> Result<u64, StoreError> {
        let mut removed = 0;
        for hash in &hashes {
            self.cache().remove(*hash);
        }
        let unique: std::collections::BTreeSet<BlobHash> = hashes.into_iter().collect();
        let deletes: Vec<TxnOp> = unique.into_iter().map(|hash| TxnOp::delete(self.keys.blob(hash), None)).collect();
        for chunk in deletes.chunks(tidegate_store::OPS_MAX) {
            let answer = self.commit(&when, chunk).await.map_err(EtcdCallError::into_store_error)?;
            removed += answer.op_responses().iter().map(deleted).sum::<u64>();
        }
        Ok(removed)
    }

    /// Polls member status periodically, so that health is known without a call.
    pub(crate) async fn poll_status(&self) {
        loop {
            let call = |mut client: etcd_client::Client| async move { client.status().await };
            match self.members.call(RetryMode::Read, call).await {
                Ok(status) => {
                    let usage = self.measure(&status);
                    let full = usage.only_reserve_left() || status.errors().iter().any(|e| e.contains("NOSPACE"));
                    let has_leader = status.leader() != 0;
                    let mut health = self.health.lock().unwrap_or_else(PoisonError::into_inner);
                    health.file_bytes = unsigned(status.db_size());
                    health.mode = if !has_leader {
                        HealthMode::Down
                    } else if full {
                        HealthMode::Full
                    } else {
                        HealthMode::Good
                    };
                }
                Err(error) => self.update_health(Some(&error.into_store_error())),
            }
            tokio::time::sleep(STATUS_INTERVAL).await;
        }
    }
    /// Updates quota usage from a member's status.
    fn measure(&self, status: &StatusResponse) -> QuotaUsage {
        // etcd reports used bytes only from 3.4, and the quota only from 3.6.
        let reported = status.raft_used_db_size();
        let used = if reported > 0 { reported } else { status.db_size() };
        let quota = self.members.location().access.quota.unwrap_or(unsigned(status.db_size_quota()));
        let usage = QuotaUsage { used: unsigned(used), quota };
        *self.usage.lock().unwrap_or_else(PoisonError::into_inner) = usage;
        usage
    }
    pub(crate) fn update_health(&self, error: Option<&StoreError>) {
        let mut health = self.health.lock().unwrap_or_else(PoisonError::into_inner);
        match error {
            Some(StoreError::Unavailable { .. }) => health.mode = HealthMode::Down,
            Some(StoreError::Full { .. }) => health.mode = HealthMode::Full,
            // A full database still answers reads.
            _ if health.mode == HealthMode::Down => health.mode = HealthMode::Good,
            _ => {}
        }
        if let Some(error @ (StoreError::Unavailable { .. } | StoreError::Full { .. })) = error {
            health.last_error = Some(error.to_string());
        }
    }
}

pub(crate) fn revision_of(header: Option<&ResponseHeader>) -> u64 {
    header.map_or(0, |header| unsigned(header.revision()))
}
/// Returns the read in a transaction's response, such as that of its failure branch.
fn read_of(answer: &TxnResponse) -> Option<GetResponse> {
    answer.op_responses().into_iter().find_map(|done| match done {
        TxnOpResponse::Get(read) => Some(read),
        _ => None,
    })
}
fn deleted(done: &TxnOpResponse) -> u64 {
    match done {
        TxnOpResponse::Delete(done) => unsigned(done.deleted()),
        TxnOpResponse::Put(_) | TxnOpResponse::Get(_) | TxnOpResponse::Txn(_) => 0,
    }
}
fn fence_version(answer: &TxnResponse) -> i64 {
    read_of(answer).and_then(|read| read.kvs().first().map(|fence| fence.version())).unwrap_or(0)
}

/// Message for when only the reserve is left.
pub(crate) const ONLY_RESERVE_LEFT: &str = "reads still work, but the rest of etcd's quota is reserved for safety moves; \
                                 free space or raise the quota (`tidegate explain runbook store-full`)";
