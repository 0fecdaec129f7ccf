//! A deployment for the volume scenarios: mutual TLS between all components, and one edge without generated load.

use super::TestDeployment;
use crate::kubernetes::Cluster;
use crate::process::output;
use crate::programs;
use crate::server_api::ApiClient;
use crate::timeline::Timeline;
use anyhow::{Context, Result};
use std::net::SocketAddr;
use tokio::process::Command;

impl TestDeployment {
    /// Issues certificates as an operator would. Every component that starts afterwards uses them.
    pub(crate) async fn secure(&mut self, clusters: &[&str]) -> Result<()> {
        let topology = &self.topology;
        let servers = topology.servers.iter().map(|at| format!("issue server {} --san {}", at.name, at.api.ip()));
        let mut commands: Vec<String> = ["init".to_owned()].into_iter().chain(servers).collect();
        commands.extend(topology.vantages.iter().map(|vantage| format!("issue prober {}", vantage.name)));
        commands.extend(self.groups().iter().map(|group| format!("issue edge {group}")));
        commands.extend(clusters.iter().map(|cluster| format!("issue cluster {cluster}")));
        for command in commands {
            let mut tidegate = Command::new(self.paths.program("tidegate")?);
            output(tidegate.arg("pki").args(command.split(' ')).current_dir(&self.paths.work)).await?;
        }
        let apis: Vec<_> = topology.servers.iter().map(|at| at.api).collect();
        self.server = ApiClient::with_ca(&apis, &self.secrets.token, &self.paths.ca().context("no CA was created")?)?;
        Ok(())
    }

    /// Arranges for the cluster's agent to start after the server, beside its node, as a witness at `witness`.
    pub(crate) fn attach_with_witness(&mut self, cluster: &Cluster, witness: SocketAddr) -> Result<()> {
        let (name, kubeconfig) = (&cluster.name, &cluster.agent_kubeconfig);
        let mut agent = programs::cluster_agent(&self.paths, &self.topology, name, name, kubeconfig)?;
        agent.args.extend(["--witness".to_owned(), witness.to_string()]);
        self.agents.push(agent);
        Ok(())
    }

    /// Starts the control plane and the proxies.
    pub(crate) async fn start_without_load(&mut self, timeline: &Timeline) -> Result<()> {
        self.start_references()?;
        self.start_control(&[], timeline).await?;
        self.start_proxies(timeline).await
    }
}
