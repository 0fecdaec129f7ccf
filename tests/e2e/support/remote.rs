//! A real etcd, and stores on it.

use crate::left_out;
use crate::stand::MACHINE;
use anyhow::Result;
use std::ops::{Deref, DerefMut};
use std::path::Path;
use std::sync::Arc;
use tempfile::TempDir;
use tidegate_harness::etcd::{Etcd, Guard};
use tidegate_store_etcd::Place;
use tokio::sync::RwLockReadGuard;

/// Three members on loopback.
#[derive(Debug)]
pub struct Remote {
    /// The members.
    pub etcd: Etcd,
    dir: TempDir,
}

/// A cluster with the machine shared as stands share it: not with who measures times.
#[derive(Debug)]
pub struct Shared {
    remote: Remote,
    _machine: RwLockReadGuard<'static, ()>,
}
impl Deref for Shared {
    type Target = Remote;
    fn deref(&self) -> &Remote {
        &self.remote
    }
}
impl DerefMut for Shared {
    fn deref_mut(&mut self) -> &mut Remote {
        &mut self.remote
    }
}

impl Remote {
    /// Starts it; none where there is no etcd on this machine and none is required.
    ///
    /// # Errors
    /// When it does not come up.
    pub async fn start() -> Result<Option<Shared>> {
        let machine = MACHINE.read().await;
        Ok(Self::with(None, None).await?.map(|remote| Shared { remote, _machine: machine }))
    }
    /// The same with the first member not yet started.
    ///
    /// # Errors
    /// As [`Self::start`].
    pub async fn first_away() -> Result<Option<Shared>> {
        let machine = MACHINE.read().await;
        Ok(Self::with(None, Some(0)).await?.map(|remote| Shared { remote, _machine: machine }))
    }
    /// For who holds the machine already, or is about to start a stand, which shares it.
    ///
    /// # Errors
    /// As [`Self::start`].
    pub async fn beside(guard: Option<&Guard>) -> Result<Option<Self>> {
        Self::with(guard, None).await
    }

    async fn with(guard: Option<&Guard>, away: Option<usize>) -> Result<Option<Self>> {
        let path = std::env::var_os("PATH").unwrap_or_default();
        if !std::env::split_paths(&path).any(|dir| dir.join("etcd").is_file()) {
            left_out("no etcd on PATH: `cargo xtask setup` brings it")?;
            return Ok(None);
        }
        let dir = tempfile::tempdir()?;
        let etcd = match away {
            Some(away) => Etcd::with_one_away(dir.path(), 3, away).await?,
            None => Etcd::on_loopback(dir.path(), 3, guard).await?,
        };
        Ok(Some(Self { etcd, dir }))
    }

    /// Where its data is.
    #[must_use]
    pub fn dir(&self) -> &Path {
        self.dir.path()
    }

    /// A store under `prefix`; it asks member 0 as long as that answers.
    ///
    /// # Errors
    /// When it cannot be opened.
    pub fn open(&self, prefix: &str) -> Result<Arc<tidegate_store_etcd::Etcd>> {
        self.open_at(prefix, 0)
    }
    /// The same, with member `i` asked first.
    ///
    /// # Errors
    /// When it cannot be opened.
    pub fn open_at(&self, prefix: &str, i: usize) -> Result<Arc<tidegate_store_etcd::Etcd>> {
        let mut place: Place = self.etcd.place(prefix).parse()?;
        place.members.rotate_left(i);
        Ok(Arc::new(tidegate_store_etcd::Etcd::open(place)?))
    }
    /// The same, knowing no member but `i`: cut off when that one is.
    ///
    /// # Errors
    /// When it cannot be opened.
    pub fn open_alone(&self, prefix: &str, i: usize) -> Result<Arc<tidegate_store_etcd::Etcd>> {
        let mut place: Place = self.etcd.place(prefix).parse()?;
        place.members = vec![place.members.swap_remove(i)];
        Ok(Arc::new(tidegate_store_etcd::Etcd::open(place)?))
    }

    /// A client of member `i` alone.
    ///
    /// # Errors
    /// When it has no address.
    pub async fn client(&self, i: usize) -> Result<etcd_client::Client> {
        Ok(etcd_client::Client::connect([self.etcd.clients()[i].to_string()], None).await?)
    }
}
