//! A snapshot that reads at one revision, which etcd retains until it compacts.

use crate::connection::{Inner, wait};
use crate::convert::{end_of, row, signed};
use etcd_client::{GetOptions, GetResponse};
use std::sync::Arc;
use tidegate_store::record::{BlobHash, Row};
use tidegate_store::{Snapshot, StoreError};
use tokio::runtime::Handle;

pub(crate) struct EtcdSnapshot {
    pub(crate) runtime: Handle,
    pub(crate) inner: Arc<Inner>,
    pub(crate) revision: u64,
}

impl EtcdSnapshot {
    /// Keys from `from` on that begin with `prefix`.
    fn page(&self, from: Vec<u8>, prefix: &str, limit: usize, options: GetOptions) -> Result<GetResponse, StoreError> {
        let limit = i64::try_from(limit).unwrap_or(i64::MAX);
        let options = options.with_range(end_of(prefix)).with_limit(limit).with_revision(signed(self.revision));
        let inner = Arc::clone(&self.inner);
        wait(&self.runtime, async move { inner.read(from, options).await.map_err(|error| error.into_store_error()) })
    }

    fn blob_page(&self, after: Option<BlobHash>, limit: usize, options: GetOptions) -> Result<GetResponse, StoreError> {
        let prefix = self.inner.keys.blob("");
        let from = after.map_or(prefix.clone().into_bytes(), |hash| successor(self.inner.keys.blob(hash)));
        self.page(from, &prefix, limit, options)
    }
}

/// The first key after this one.
fn successor(key: String) -> Vec<u8> {
    [key.into_bytes(), vec![0]].concat()
}

impl Snapshot for EtcdSnapshot {
    fn revision(&self) -> u64 {
        self.revision
    }
    fn rows(&self, after: &str, limit: usize) -> Result<Vec<(String, Row)>, StoreError> {
        let page =
            self.page(successor(self.inner.keys.key(after)), &self.inner.keys.key(""), limit, GetOptions::new())?;
        page.kvs().iter().map(|found| Ok((self.inner.keys.strip_prefix(found.key())?, row(found)))).collect()
    }
    fn blobs(&self, after: Option<BlobHash>, limit: usize) -> Result<Vec<(BlobHash, Vec<u8>)>, StoreError> {
        let page = self.blob_page(after, limit, GetOptions::new())?;
        let verified = |found: &etcd_client::KeyValue| {
            let hash = BlobHash::of(found.value());
            if found.key() != self.inner.keys.blob(hash).as_bytes() {
                return Err(self.inner.damaged(&String::from_utf8_lossy(found.key())));
            }
            Ok((hash, found.value().to_vec()))
        };
        page.kvs().iter().map(verified).collect()
    }
    fn blob_hashes(&self, after: Option<BlobHash>, limit: usize) -> Result<Vec<BlobHash>, StoreError> {
        let page = self.blob_page(after, limit, GetOptions::new().with_keys_only())?;
        let prefix = self.inner.keys.blob("");
        let hash = |found: &etcd_client::KeyValue| {
            let key = String::from_utf8_lossy(found.key());
            key.strip_prefix(&prefix).and_then(BlobHash::parse).ok_or_else(|| self.inner.damaged(&key))
        };
        page.kvs().iter().map(hash).collect()
    }
}
