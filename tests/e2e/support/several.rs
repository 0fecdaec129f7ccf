//! Testbed helpers for several servers that share a store.

use crate::remote::Remote;
use crate::stand::{PATIENCE, Stand};
use crate::until;
use anyhow::{Context, Result, ensure};
use std::net::SocketAddr;
use std::path::Path;
use tidegate_api::{DriverState, Status};

impl Stand {
    /// Starts the small fleet with three servers on a real etcd, with the first as leader.
    ///
    /// # Errors
    /// If a component does not start in time.
    pub async fn several(remote: &Remote) -> Result<Self> {
        let mut stand = Self::on_store(Path::new(&remote.etcd.place("/cell"))).await?;
        stand.add_server(2)?;
        stand.add_server(3)?;
        until("all servers serve the first one's plan", PATIENCE, || async {
            let first = stand.status().await?;
            for other in &stand.others {
                let (there, driver) = (stand.status_at(other.api).await?, stand.driver_at(other.api).await?);
                ensure!(there.generation == first.generation && there.summary == "ok", "{there:?}");
                ensure!(!driver.here && driver.name == "server-1", "{driver:?}");
            }
            Ok(())
        })
        .await?;
        Ok(stand)
    }

    /// The operator API of every server.
    #[must_use]
    pub fn apis(&self) -> Vec<SocketAddr> {
        [self.api].into_iter().chain(self.others.iter().map(|o| o.api)).collect()
    }

    /// `/v1/status` of the server at `api`.
    ///
    /// # Errors
    /// If the request fails.
    pub async fn status_at(&self, api: SocketAddr) -> Result<Status> {
        Ok(serde_json::from_str(&self.get_at(api, "/v1/status").await?)?)
    }

    /// The leader, according to the server at `api`.
    ///
    /// # Errors
    /// If the request fails or that server uses a local store.
    pub async fn driver_at(&self, api: SocketAddr) -> Result<DriverState> {
        self.status_at(api).await?.driver.context("a server on etcd reports its leader")
    }
}
