//! The faults of a batch testbed. Those of the server and its store are for the embedded store.

use super::BatchTestbed;
use super::setup::provider_of;
use crate::network::is_within;
use anyhow::Result;
use std::path::{Path, PathBuf};

impl BatchTestbed {
    fn provider(&self, cluster: usize) -> String {
        provider_of(&self.clusters[cluster].region).to_owned()
    }

    /// Kills the backends, probers, agents and API servers of the cluster's provider, and any server or etcd there.
    pub async fn lose_cloud(&mut self, cluster: usize) -> Result<()> {
        let provider = self.provider(cluster);
        let processes = self.tidegate.processes_at(&provider);
        self.tidegate.kill(&processes).await;
        self.tidegate.query_live_server(&[], &processes);
        for lost in self.clusters.iter_mut().filter(|other| is_within(&other.region, &provider)) {
            lost.control_plane.kill_api_server().await;
        }
        Ok(())
    }

    /// Undoes [`Self::lose_cloud`]. Its clusters return with the Jobs and pods that they had.
    pub async fn recover_cloud(&mut self, cluster: usize) -> Result<()> {
        let provider = self.provider(cluster);
        for lost in self.clusters.iter_mut().filter(|other| is_within(&other.region, &provider)) {
            lost.control_plane.restart_api_server().await?;
        }
        let processes = self.tidegate.processes_at(&provider);
        self.tidegate.restart(&processes)
    }

    /// Drops the packets between the cluster's provider and the rest. Its agent still reaches its API server.
    pub fn partition(&self, cluster: usize) -> Result<()> {
        self.tidegate.isolate(&self.provider(cluster))
    }

    pub fn heal(&self, cluster: usize) -> Result<()> {
        self.tidegate.network.drop_packets(&self.provider(cluster), false)
    }

    pub async fn kill_agent(&mut self, cluster: usize) {
        let processes = self.tidegate.cluster_processes(&self.clusters[cluster].region);
        self.tidegate.kill(&processes).await;
    }

    pub fn restart_agent(&mut self, cluster: usize) -> Result<()> {
        let processes = self.tidegate.cluster_processes(&self.clusters[cluster].region);
        self.tidegate.restart(&processes)
    }

    pub async fn kill_server(&mut self) {
        let name = self.tidegate.topology.servers[0].name.clone();
        self.tidegate.kill(&[name]).await;
    }

    pub async fn restart_server(&mut self) -> Result<()> {
        let name = self.tidegate.topology.servers[0].name.clone();
        self.tidegate.restart(&[name])?;
        self.tidegate.await_server(0).await
    }

    /// Returns the path of a new backup of the store.
    pub async fn back_up_store(&self) -> Result<PathBuf> {
        let backup = self.tidegate.paths.file(&format!("{}.backup", crate::random_hex(4)));
        self.cli(&["store", "backup", &backup.display().to_string()]).await?;
        Ok(backup)
    }

    /// Kills the server, replaces its store with `backup`, and starts it again.
    pub async fn restore_store(&mut self, backup: &Path) -> Result<()> {
        self.kill_server().await;
        let store = self.tidegate.paths.file("store").display().to_string();
        std::fs::remove_dir_all(&store)?;
        self.tidegate.store_command(&["--store", &store, "--restore", &backup.display().to_string()]).await?;
        self.restart_server().await
    }
}
