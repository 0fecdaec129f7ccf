//! Testbed helpers for several servers that share a store.

use crate::etcd::TestEtcd;
use crate::testbed::{TIMEOUT, Testbed};
use crate::until;
use anyhow::{Context, Result, ensure};
use std::net::SocketAddr;
use std::path::Path;
use tidegate_api::{LeaderStatus, Status, UnhealthySubject};

/// Whether the only problem is that responses are slow in every provider. All backends of a testbed share one host, so
/// servers rightly report this for as long as that host is busy. It moves no traffic.
fn has_only_shared_slowdown(status: &Status) -> bool {
    let is_shared = |subject: &UnhealthySubject| subject.health == "impaired everywhere";
    let is_slow = !status.unhealthy.is_empty() && status.unhealthy.iter().all(is_shared);
    status.summary == "degraded" && status.failing.is_empty() && is_slow
}

impl Testbed {
    /// Starts the small fleet with three servers on a real etcd, with the first as leader.
    pub async fn with_three_servers(cluster: &TestEtcd) -> Result<Self> {
        let mut testbed = Self::on_store(Path::new(&cluster.etcd.store_url("/cell"))).await?;
        testbed.add_server(2)?;
        testbed.add_server(3)?;
        until("all servers serve the first one's plan", TIMEOUT, || async {
            let first = testbed.status().await?;
            for other in &testbed.others {
                let (there, leader) = (testbed.status_at(other.api).await?, testbed.leader_at(other.api).await?);
                ensure!(there.generation == first.generation, "the follower: {there:?}\nthe leader: {first:?}");
                let is_host_busy = has_only_shared_slowdown(&there) && has_only_shared_slowdown(&first);
                ensure!(there.summary == "ok" || is_host_busy, "the follower: {there:?}\nthe leader: {first:?}");
                ensure!(!leader.here && leader.name == "server-1", "{leader:?}");
            }
            Ok(())
        })
        .await?;
        Ok(testbed)
    }

    /// The operator API of every server.
    #[must_use]
    pub fn apis(&self) -> Vec<SocketAddr> {
        [self.api].into_iter().chain(self.others.iter().map(|o| o.api)).collect()
    }

    /// `/v1/status` of the server at `api`.
    pub async fn status_at(&self, api: SocketAddr) -> Result<Status> {
        self.json_at(api, "/v1/status").await
    }

    /// The leader, according to the server at `api`. Fails if that server uses a local store.
    pub async fn leader_at(&self, api: SocketAddr) -> Result<LeaderStatus> {
        self.status_at(api).await?.leader.context("the server reports no leader, so it does not use etcd")
    }
}
