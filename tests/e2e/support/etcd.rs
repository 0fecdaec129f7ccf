//! A real etcd, and stores on it.

use crate::process::installed;
use crate::testbed::HOST_LOCK;
use anyhow::Result;
use std::path::Path;
use std::sync::Arc;
use tempfile::TempDir;
use tidegate_harness::etcd::{Etcd, EtcdTls};
use tidegate_store_etcd::EtcdLocation;
use tokio::sync::RwLockReadGuard;

/// Three members on loopback.
#[derive(Debug)]
pub struct TestEtcd {
    pub etcd: Etcd,
    dir: TempDir,
    /// The shared host lock, which keeps tests that measure time from running meanwhile.
    _host_lock: Option<RwLockReadGuard<'static, ()>>,
}

impl TestEtcd {
    /// Starts the cluster. Returns `None` if etcd is missing and not required.
    pub async fn start() -> Result<Option<Self>> {
        let _host_lock = Some(HOST_LOCK.read().await);
        Ok(Self::with(None, None).await?.map(|cluster| Self { _host_lock, ..cluster }))
    }
    /// Like [`Self::start`], but leaves the first member stopped.
    pub async fn with_first_stopped() -> Result<Option<Self>> {
        let _host_lock = Some(HOST_LOCK.read().await);
        Ok(Self::with(None, Some(0)).await?.map(|cluster| Self { _host_lock, ..cluster }))
    }
    /// Starts the cluster without taking the host lock, for callers that already hold it or are about to start a
    /// testbed.
    pub async fn start_unlocked(tls: Option<&EtcdTls>) -> Result<Option<Self>> {
        Self::with(tls, None).await
    }

    async fn with(tls: Option<&EtcdTls>, stopped: Option<usize>) -> Result<Option<Self>> {
        if installed("etcd")?.is_none() {
            return Ok(None);
        }
        let dir = tempfile::tempdir()?;
        let etcd = match stopped {
            Some(stopped) => Etcd::with_one_stopped(dir.path(), 3, stopped).await?,
            None => Etcd::on_loopback(dir.path(), 3, tls).await?,
        };
        Ok(Some(Self { etcd, dir, _host_lock: None }))
    }

    #[must_use]
    pub fn dir(&self) -> &Path {
        self.dir.path()
    }

    /// Opens a store under `prefix`. It uses member 0 as long as that responds.
    pub fn open(&self, prefix: &str) -> Result<Arc<tidegate_store_etcd::Etcd>> {
        self.open_at(prefix, 0)
    }
    /// Opens a store that tries member `i` first.
    pub fn open_at(&self, prefix: &str, i: usize) -> Result<Arc<tidegate_store_etcd::Etcd>> {
        let mut location: EtcdLocation = self.etcd.store_url(prefix).parse()?;
        location.members.rotate_left(i);
        Ok(Arc::new(tidegate_store_etcd::Etcd::open(location)?))
    }
    /// Opens a store that knows only member `i`, and so is cut off whenever that member is.
    pub fn open_alone(&self, prefix: &str, i: usize) -> Result<Arc<tidegate_store_etcd::Etcd>> {
        let mut location: EtcdLocation = self.etcd.store_url(prefix).parse()?;
        location.members = vec![location.members.swap_remove(i)];
        Ok(Arc::new(tidegate_store_etcd::Etcd::open(location)?))
    }

    /// An etcd client for member `i` only.
    pub async fn client(&self, i: usize) -> Result<etcd_client::Client> {
        Ok(etcd_client::Client::connect([self.etcd.clients()[i].to_string()], None).await?)
    }
}
